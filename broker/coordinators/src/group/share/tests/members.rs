//! Members, their epochs and their assignments.

use ringlog_wire::api::join_group::JoinGroupRequest;
use ringlog_wire::api::offset_delete::OffsetDeleteRequest;

use super::*;
use crate::group::tests::{commits, consumers};
use crate::group::{
    CommitOffsets, ConsumerDescribe, ConsumerHeartbeat, DeleteOffsets, DescribeGroup, JoinGroup,
};

#[test]
fn partitions_are_assigned_once_their_states_exist() {
    let mut it = Fixture::new();
    let joined = it.beat("m", 0, &["a", "missing"]);
    assert_eq!((joined.member_epoch, joined.heartbeat_interval_ms), (2, 5_000));
    assert_eq!(assigned(&joined), Some(vec![]));
    assert_eq!(it.types_since(0), [10, 11, 13, 12, 14, 15], "Kafka's records in Kafka's order");
    assert_eq!(assigned(&it.beat("m", 2, &[])), None);
    it.finish(&[]);
    assert_eq!(it.states[&a(3)], (2, -1));

    let told = it.beat("m", 2, &[]);
    assert_eq!((told.member_epoch, assigned(&told)), (3, Some((0..4).map(a).collect())));
    it.restart_unchanged();
    let written = it.log.len();
    assert_eq!(assigned(&it.beat("m", 3, &[])), None);
    assert_eq!((it.log.len(), &it.call), (written, &None), "a restart changes nothing");

    assert_eq!(it.beat("m", -1, &[]).member_epoch, -1);
    assert_eq!(it.types_since(written), [-14, -13, -10, 11]);
}

#[test]
fn bad_heartbeats_get_kafkas_errors() {
    use ErrorCode::*;
    let mut it = Fixture::new();
    it.topics.share.max_size = 2;
    let mut refusal = |request| {
        let response = it.beat_with(request);
        (response.error_code, response.error_message.unwrap_or_default())
    };
    let topics = Some(vec!["a".to_owned()]);
    let join = |id| ShareGroupHeartbeatRequest {
        subscribed_topic_names: topics.clone(),
        ..heartbeat(id, 0)
    };
    let invalid = [
        (heartbeat(" ", 1), "MemberId can't be empty."),
        (
            ShareGroupHeartbeatRequest { group_id: "".into(), ..join("m") },
            "GroupId can't be empty.",
        ),
        (
            ShareGroupHeartbeatRequest { rack_id: Some("".into()), ..join("m") },
            "RackId can't be empty.",
        ),
        (heartbeat("m", 0), "SubscribedTopicNames must be set in first request."),
        (
            ShareGroupHeartbeatRequest { member_id: "m".repeat(1025), ..join("m") },
            "MemberId can't be longer than 1024 bytes.",
        ),
        (heartbeat("m", -2), "MemberEpoch is invalid."),
    ];
    for (request, message) in invalid {
        assert_eq!(refusal(request), (InvalidRequest, message.into()));
    }
    assert_eq!(refusal(heartbeat("m", 1)), (GroupIdNotFound, "Share group g not found.".into()));
    assert_eq!(refusal(heartbeat("m", -1)), (GroupIdNotFound, "Group g not found.".into()));
    assert_eq!(refusal(join("m")).0, None);
    assert_eq!(refusal(heartbeat("x", 1)).0, UnknownMemberId);
    assert_eq!(refusal(heartbeat("x", -1)).0, UnknownMemberId);
    assert_eq!(refusal(heartbeat("m", 1)).0, FencedMemberEpoch);
    assert_eq!(refusal(heartbeat("m", 3)).0, FencedMemberEpoch);
    assert_eq!(refusal(join("n")).0, None);
    assert_eq!(refusal(join("x")).0, GroupMaxSizeReached);
    assert_eq!(refusal(join("m")).0, None, "a member of a full group may join again");
}

#[test]
fn a_member_that_missed_a_response_gets_its_assignment_again() {
    let mut it = Fixture::new();
    it.beat("m", 0, &["b"]);
    it.finish(&[]);
    let lost = it.beat("m", 2, &[]);
    assert_eq!((lost.member_epoch, assigned(&lost)), (3, Some(vec![b()])));
    assert_eq!(it.beat("m", 2, &[]), lost);
}

#[test]
fn a_silent_member_loses_its_partitions_after_its_session() {
    let mut it = Fixture::new();
    it.beat("m", 0, &["a"]);
    it.finish(&[]);
    let epoch = it.beat("n", 0, &["a"]).member_epoch;
    it.pass(30_000);
    it.restart_unchanged();
    it.pass(44_999);
    assert_eq!(assigned(&it.beat("n", epoch, &["a"])).map(|it| it.len()), Some(2));
    it.pass(1);
    assert_eq!(assigned(&it.beat("n", epoch, &[])).map(|it| it.len()), Some(4));
    assert_eq!(it.beat("m", 2, &[]).error_code, ErrorCode::UnknownMemberId);
    it.pass(30 * 24 * 3_600_000);
    assert_eq!(it.group().map(|it| it.members.len()), Some(0), "an empty group stays");
}

#[test]
fn a_dropped_topic_is_taken_away_before_the_next_target_is_due() {
    let mut it = Fixture::new();
    it.beat("m", 0, &["a", "b"]);
    it.finish(&[]);
    it.beat("m", 2, &[]);
    it.topics.share.assignment_interval_ms = 1_000;
    let told = it.beat("m", 3, &["b"]);
    assert_eq!((told.member_epoch, assigned(&told)), (3, Some(vec![b()])));
    it.pass(1_000);
    assert_eq!(it.beat("m", 3, &[]).member_epoch, 4);
}

#[test]
fn memory_is_bounded_and_known_members_go_on() {
    let mut it = Fixture::new();
    it.groups.meter.memory.set_limit(64 << 10);
    let code = |n| it.beat(&format!("m{n}"), 0, &["missing"]).error_code;
    assert_eq!((0..100).map(code).find(|code| !code.is_none()), Some(UNAVAILABLE));
    assert!(it.groups.bytes() <= crate::memory::with_reserve(64 << 10));
    assert_eq!(it.beat("m0", 0, &["missing"]).error_code, NONE);
    it.groups.meter.memory.set_limit(96 << 10);
    assert_eq!(it.beat("m0", 0, &["a"]).error_code, NONE);
    it.set_topic("huge", 10_000);
    it.finish(&[]);
    assert_eq!(it.beat("m0", 0, &["huge"]).error_code, UNAVAILABLE);

    it.groups.meter.memory.set_limit(usize::MAX);
    it.groups.config.batch_bytes_max = 60_000;
    assert_eq!(it.beat("m0", 0, &["huge"]).error_code, ErrorCode::UnknownServerError);
}

#[test]
fn a_long_id_cannot_fill_the_share_coordinator() {
    let mut it = Fixture::new();
    for (partitions, code) in [(257, ErrorCode::InvalidRequest), (256, NONE)] {
        it.set_topic("a", partitions);
        let group_id = "g".repeat(16 << 10);
        let subscribed_topic_names = Some(vec!["a".into()]);
        let request =
            ShareGroupHeartbeatRequest { group_id, subscribed_topic_names, ..heartbeat("m", 0) };
        assert_eq!(it.beat_with(request).error_code, code);
    }
}

#[test]
fn an_id_belongs_to_one_kind_of_group() {
    use group::{GroupEvent, GroupResponse};
    let mut it = Fixture::new();
    it.beat("m", 0, &["missing"]);
    it.beat("m", -1, &[]);
    let written = it.log.len();
    let group_id = || "g".to_owned();

    let request =
        JoinGroupRequest { group_id: group_id(), session_timeout_ms: 9_000, ..Default::default() };
    let join =
        it.ask(|to| GroupEvent::JoinGroup(to, JoinGroup { client: client(), version: 5, request }));
    let expected = ErrorCode::InconsistentGroupProtocol;
    assert!(matches!(join, GroupResponse::JoinGroup(it) if it.error_code == expected));
    let request = consumers::first("c", &[]);
    let delete = OffsetDeleteRequest { group_id: group_id(), topics: vec![] };
    for response in [
        it.ask(|to| {
            GroupEvent::ConsumerHeartbeat(
                to,
                ConsumerHeartbeat { client: client(), version: 1, request },
            )
        }),
        it.ask(|to| GroupEvent::ConsumerDescribe(to, ConsumerDescribe { group_id: group_id() })),
        it.ask(|to| {
            GroupEvent::DescribeGroup(to, DescribeGroup { version: 6, group_id: group_id() })
        }),
        it.ask(|to| {
            GroupEvent::CommitOffsets(
                to,
                CommitOffsets { version: 8, request: commits("a", &[(0, 7)]) },
            )
        }),
        it.ask(|to| GroupEvent::DeleteOffsets(to, DeleteOffsets { request: delete })),
    ] {
        assert!(format!("{response:?}").contains("GroupIdNotFound"), "{response:?}");
    }
    assert_eq!(it.log.len(), written);

    let deleted = it.delete_group();
    assert_eq!(it.outcome(deleted), Some(NONE));
    it.ask(|to| {
        GroupEvent::CommitOffsets(
            to,
            CommitOffsets { version: 8, request: commits("a", &[(0, 7)]) },
        )
    });
    let refused = it.beat("m", 0, &["a"]);
    assert_eq!(refused.error_message.as_deref(), Some("Group g is not a share group."));
    for ticket in [it.alter(&[(a(0), 1)]), it.delete_offsets(&[a(0).topic])] {
        assert_eq!(it.outcome(ticket), Some(ErrorCode::GroupIdNotFound));
    }
}
