//! Offsets of streams groups, the end of a group, and changes of its type.

use ringlog_wire::api::list_groups::ListGroupsRequest;

use super::*;
use crate::group::GroupFilters;
use crate::group::tests::{ask, asks, commit_of, consumers};

impl Fixture {
    /// Commits offset 7 in topic `a`, or in `b` if `partition` is -1.
    fn commit(&mut self, version: i16, id: &str, epoch: i32, partition: i32) -> ErrorCode {
        let request = commit_of(id, epoch, if partition < 0 { "b" } else { "a" }, partition.max(0));
        self.0.commit(version, request)[0].1
    }

    /// The topics in which the group has offsets.
    fn fetch(&mut self, member_id: Option<&str>, epoch: i32) -> Result<Vec<String>, ErrorCode> {
        let told = self.fetch_as(member_id, epoch, false);
        match told.error_code {
            ErrorCode::None => Ok(told.topics.into_iter().map(|it| it.name).collect()),
            error => Err(error),
        }
    }
}

#[test]
fn a_member_commits_with_an_old_epoch_only_what_it_has_held_since() {
    let mut bench = Fixture::new();
    let mut all = ["x", "y"].map(Thread::new);
    bench.settle(&mut all);
    bench.restart();
    let kept = all[0].active()[0];
    let lost = all[1].active()[0];
    use ErrorCode::{IllegalGeneration, StaleMemberEpoch, UnknownMemberId};
    for (id, epoch, partition, plain, transactional) in [
        ("x", 3, lost, ErrorCode::None, ErrorCode::None),
        ("x", 2, kept, ErrorCode::None, ErrorCode::None),
        ("x", 2, lost, StaleMemberEpoch, IllegalGeneration),
        ("y", 2, lost, StaleMemberEpoch, IllegalGeneration),
        ("x", 4, kept, StaleMemberEpoch, IllegalGeneration),
        ("z", 3, kept, UnknownMemberId, UnknownMemberId),
        ("", -1, kept, UnknownMemberId, ErrorCode::None),
    ] {
        let codes = (
            bench.commit(9, id, epoch, partition),
            bench.commit_in_transaction(5, id, epoch, "a", partition),
        );
        assert_eq!(codes, (plain, transactional), "{id:?} {epoch} {partition}");
    }
    assert_eq!(bench.commit(9, "x", 2, -1), StaleMemberEpoch);
    assert_eq!(bench.commit(8, "x", 3, kept), ErrorCode::UnsupportedVersion);
    assert_eq!(bench.fetch(Some("x"), 3), Ok(vec!["a".into()]));
    assert_eq!(bench.fetch(Some("x"), 2), Err(StaleMemberEpoch));
    assert_eq!(bench.fetch(Some("z"), 3), Err(UnknownMemberId));
}

#[test]
fn offsets_of_source_topics_expire_only_with_the_empty_group() {
    let offsets_retention_ms = 10_000;
    let offsets_retention_check_ms = 1_000;
    let config =
        GroupConfig { offsets_retention_ms, offsets_retention_check_ms, ..Default::default() };
    let mut bench = Fixture::with(config);
    let mut x = Thread::new("x");
    bench.beat(&mut x);
    assert_eq!([0, -1].map(|at| bench.commit(9, "x", 2, at)), [ErrorCode::None; 2]);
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
    let mut bench = Fixture::new();
    let mut x = Thread::new("x");
    let mut y = Thread::new("y");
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
    let mut bench = Fixture::new();
    let mut x = Thread::new("x");
    // A restore from the bucket also commits the offsets before any member has joined.
    assert_eq!(bench.commit(8, "", -1, 0), ErrorCode::None);
    bench.beat(&mut x);
    bench.restart();
    assert_eq!(bench.join_error(asks("")), ErrorCode::InconsistentGroupProtocol);
    bench.send(x.leave());
    let told = bench.0.beat(&consumers::first("c", &[]));
    assert_eq!(told.error_code, ErrorCode::GroupIdNotFound);

    assert_eq!(bench.join_error(asks("")), ErrorCode::MemberIdRequired);
    assert_eq!(bench.describe().error_message.unwrap(), "Group g is not a streams group.");
    bench.restart();
    bench.beat(&mut Thread::new("x"));
    bench.restart();
    assert_eq!(bench.fetch(None, -1), Ok(vec!["a".into()]));
}

#[test]
fn a_classic_group_with_members_is_not_taken_over() {
    let mut bench = Fixture::new();
    bench.newcomer();
    assert_eq!(bench.refusal(Thread::new("x").request()).0, ErrorCode::GroupIdNotFound);
}

#[test]
fn lists_metrics_and_backups_include_the_group() {
    let mut bench = Fixture::new();
    let mut x = Thread::new("x");
    bench.topics.delete("store");
    bench.beat(&mut x);
    bench.commit(9, "x", x.epoch, 1);
    for state in ["NotReady", "not_ready"] {
        let states_filter = vec![state.into()];
        let types_filter = vec!["Streams".into()];
        let filters = GroupFilters::of(&ListGroupsRequest { states_filter, types_filter }).into();
        let told = ask!(bench, ListGroups { filters });
        assert_eq!(told.groups[0].protocol_type, "streams");
    }
    let summary = bench.groups.summaries(bench.now_ms, None, &bench.topics).next().unwrap();
    assert_eq!((summary.state, summary.members, summary.epoch), ("NotReady", 1, 2));
    assert_eq!(summary.topics[0].offsets, [(1, 7)]);
    let (page, _) = bench.groups.page_of_offsets(None, 100, &bench.topics);
    assert_eq!(page[0].partitions, [(1, 7, String::new())]);
}
