//! Offsets of streams groups, the end of a group, and changes of its type.

use ringlog_wire::api::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use ringlog_wire::api::list_groups::ListGroupsRequest;
use ringlog_wire::api::offset_commit::OffsetCommitRequest;
use ringlog_wire::api::offset_fetch::OffsetFetchRequestGroup;
use ringlog_wire::api::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};

use super::*;
use crate::group::Filters;
use crate::group::tests::{asks, commits};

const TO: Ticket = Ticket(0);
const NOBODY: (&str, i32) = ("", -1);

impl Bench {
    /// Commits offset 7 in topic `a`, or in `b` if `partition` is -1.
    fn commit(&mut self, version: i16, (id, epoch): (&str, i32), partition: i32) -> ErrorCode {
        let request = OffsetCommitRequest {
            member_id: id.into(),
            generation_id_or_member_epoch: epoch,
            ..commits(if partition < 0 { "b" } else { "a" }, &[(partition.max(0), 7)])
        };
        match self.step(group::Event::Commit { to: TO, version, request }) {
            Some(Response::Commit(told)) => told.topics[0].partitions[0].error_code,
            other => panic!("{other:?}"),
        }
    }

    fn commit_in_transaction(&mut self, (id, epoch): (&str, i32), partition: i32) -> ErrorCode {
        let partitions = vec![TxnOffsetCommitRequestPartition {
            partition_index: partition,
            ..Default::default()
        }];
        let topic =
            TxnOffsetCommitRequestTopic { name: "a".into(), partitions, ..Default::default() };
        let request = TxnOffsetCommitRequest {
            group_id: "g".into(),
            member_id: id.into(),
            generation_id_or_member_epoch: epoch,
            topics: vec![topic],
            ..Default::default()
        };
        match self.step(group::Event::TxnCommit { to: TO, version: 5, request }) {
            Some(Response::TxnCommit(told)) => told.topics[0].partitions[0].error_code,
            other => panic!("{other:?}"),
        }
    }

    /// The topics in which the group has offsets.
    fn fetch(
        &mut self,
        member_id: Option<&str>,
        member_epoch: i32,
    ) -> Result<Vec<String>, ErrorCode> {
        let (group_id, member_id) = ("g".into(), member_id.map(String::from));
        let group = OffsetFetchRequestGroup { group_id, member_id, member_epoch, topics: None };
        match self.step(group::Event::Fetch { to: TO, version: 9, require_stable: false, group }) {
            Some(Response::Fetch(told)) if !told.error_code.is_none() => Err(told.error_code),
            Some(Response::Fetch(told)) => Ok(told.topics.into_iter().map(|it| it.name).collect()),
            other => panic!("{other:?}"),
        }
    }

    fn delete(&mut self) -> ErrorCode {
        match self.step(group::Event::Delete { to: TO, group_id: "g".into() }) {
            Some(Response::Delete(told)) => told.error_code,
            other => panic!("{other:?}"),
        }
    }

    /// The error of a JoinGroup. An accepted one gets MEMBER_ID_REQUIRED.
    fn classic_join(&mut self) -> ErrorCode {
        let (client, request) = (Client::default(), asks("").request);
        match self.step(group::Event::Join { to: TO, client, version: 9, request }) {
            Some(Response::Join(told)) => told.error_code,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_member_commits_with_an_old_epoch_only_what_it_has_held_since() {
    let (mut bench, mut all) = (Bench::new(), ["x", "y"].map(Thread::new));
    bench.settle(&mut all);
    bench.restart();
    let (kept, lost) = (all[0].active()[0], all[1].active()[0]);
    use ErrorCode::{IllegalGeneration, StaleMemberEpoch, UnknownMemberId};
    for (who, partition, plain, transactional) in [
        (("x", 3), lost, ErrorCode::None, ErrorCode::None),
        (("x", 2), kept, ErrorCode::None, ErrorCode::None),
        (("x", 2), lost, StaleMemberEpoch, IllegalGeneration),
        (("y", 2), lost, StaleMemberEpoch, IllegalGeneration),
        (("x", 4), kept, StaleMemberEpoch, IllegalGeneration),
        (("z", 3), kept, UnknownMemberId, UnknownMemberId),
        (NOBODY, kept, UnknownMemberId, ErrorCode::None),
    ] {
        let codes = (bench.commit(9, who, partition), bench.commit_in_transaction(who, partition));
        assert_eq!(codes, (plain, transactional), "{who:?} {partition}");
    }
    assert_eq!(bench.commit(9, ("x", 2), -1), StaleMemberEpoch);
    assert_eq!(bench.commit(8, ("x", 3), kept), ErrorCode::UnsupportedVersion);
    assert_eq!(bench.fetch(Some("x"), 3), Ok(vec!["a".into()]));
    assert_eq!(bench.fetch(Some("x"), 2), Err(StaleMemberEpoch));
    assert_eq!(bench.fetch(Some("z"), 3), Err(UnknownMemberId));
}

#[test]
fn offsets_of_source_topics_expire_only_with_the_empty_group() {
    let (offsets_retention_ms, offsets_retention_check_ms) = (10_000, 1_000);
    let config =
        GroupConfig { offsets_retention_ms, offsets_retention_check_ms, ..Default::default() };
    let (mut bench, mut x) = (Bench::with(config), Thread::new("x"));
    bench.beat(&mut x);
    assert_eq!([0, -1].map(|at| bench.commit(9, ("x", 2), at)), [ErrorCode::None; 2]);
    bench.pass(11_000);
    assert_eq!(bench.fetch(None, -1), Ok(vec!["a".into()]));
    bench.send(x.leave());
    bench.pass(1_000);
    assert_eq!(
        (bench.describe().error_code, bench.groups.bytes()),
        (ErrorCode::GroupIdNotFound, 0)
    );
    bench.restart();
}

#[test]
fn an_empty_group_can_be_deleted_and_begun_with_another_topology() {
    let (mut bench, mut x, mut y) = (Bench::new(), Thread::new("x"), Thread::new("y"));
    y.topology.subtopologies[0].state_changelog_topics.clear();
    bench.beat(&mut x);
    assert_eq!(bench.delete(), ErrorCode::NonEmptyGroup);
    bench.send(x.leave());
    assert_eq!(bench.refusal(y.request()).0, ErrorCode::InvalidRequest);
    assert_eq!(bench.delete(), ErrorCode::None);
    bench.restart();
    bench.beat(&mut y);
    assert_eq!((y.epoch, y.active().len()), (2, 4));
    bench.restart();
}

#[test]
fn only_an_empty_group_changes_its_type_and_it_keeps_its_offsets() {
    let (mut bench, mut x) = (Bench::new(), Thread::new("x"));
    // A restore from the bucket also commits the offsets before any member has joined.
    assert_eq!(bench.commit(8, NOBODY, 0), ErrorCode::None);
    bench.beat(&mut x);
    bench.restart();
    assert_eq!(bench.classic_join(), ErrorCode::InconsistentGroupProtocol);
    bench.send(x.leave());
    let request = ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "c".into(),
        rebalance_timeout_ms: REBALANCE_MS,
        subscribed_topic_names: Some(Vec::new()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let client = Client::default();
    let told = bench.step(group::Event::ConsumerHeartbeat { to: TO, client, version: 1, request });
    let Some(Response::ConsumerHeartbeat(told)) = told else { panic!("{told:?}") };
    assert_eq!(told.error_code, ErrorCode::GroupIdNotFound);

    assert_eq!(bench.classic_join(), ErrorCode::MemberIdRequired);
    assert_eq!(bench.describe().error_message.unwrap(), "Group g is not a streams group.");
    bench.restart();
    bench.beat(&mut Thread::new("x"));
    bench.restart();
    assert_eq!(bench.fetch(None, -1), Ok(vec!["a".into()]));
}

#[test]
fn a_classic_group_with_members_is_not_taken_over() {
    let mut bench = Bench::new();
    let (client, request) = (Client::default(), asks("").request);
    bench.step(group::Event::Join { to: TO, client, version: 3, request });
    assert_eq!(bench.refusal(Thread::new("x").request()).0, ErrorCode::GroupIdNotFound);
}

#[test]
fn lists_metrics_and_backups_include_the_group() {
    let (mut bench, mut x) = (Bench::new(), Thread::new("x"));
    bench.metadata.topics.0.remove("store");
    bench.beat(&mut x);
    bench.commit(9, ("x", x.epoch), 1);
    for state in ["NotReady", "not_ready"] {
        let (states_filter, types_filter) = (vec![state.into()], vec!["Streams".into()]);
        let filters = Filters::of(&ListGroupsRequest { states_filter, types_filter }).into();
        let told = bench.step(group::Event::List { to: TO, filters });
        let Some(Response::List(told)) = told else { panic!("{told:?}") };
        assert_eq!(told.groups[0].protocol_type, "streams");
    }
    let summary = bench.groups.summaries(bench.now_ms, None, &bench.metadata).next().unwrap();
    assert_eq!((summary.state, summary.members, summary.epoch), ("NotReady", 1, 2));
    assert_eq!(summary.topics[0].offsets, [(1, 7)]);
    let (page, _) = bench.groups.page_of_offsets(None, 100, &bench.metadata);
    assert_eq!(page[0].partitions, [(1, 7, String::new())]);
}
