//! Validation of heartbeats, and the errors for invalid ones.
//!
//! Numbered rules are those of `wire/PROTOCOL.md`.

use super::*;
use crate::group::assignor::Assignor;

/// The reason for rejecting a heartbeat, and the edit that makes the heartbeat invalid.
type Edit = (&'static str, fn(&mut ConsumerGroupHeartbeatRequest));

#[test]
fn rule_75_malformed_heartbeats_are_refused() {
    let base = || join("m", &["a"]);
    let edits: &[Edit] = &[
        ("MemberId can't be empty.", |r| r.member_id = " ".to_string()),
        ("GroupId can't be empty.", |r| r.group_id = String::new()),
        ("InstanceId can't be empty.", |r| r.instance_id = Some(String::new())),
        ("RackId can't be empty.", |r| r.rack_id = Some(String::new())),
        ("RebalanceTimeoutMs must be provided in first request.", |r| {
            r.rebalance_timeout_ms = -1;
        }),
        ("TopicPartitions must be empty when (re-)joining.", |r| r.topic_partitions = None),
        ("TopicPartitions must be empty when (re-)joining.", |r| {
            r.topic_partitions = Some(vec![TopicPartitions::default()]);
        }),
        (
            "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when \
             (re-)joining.",
            |r| r.subscribed_topic_names = None,
        ),
        ("InstanceId can't be null.", |r| r.member_epoch = -2),
        ("MemberEpoch is invalid.", |r| r.member_epoch = -3),
    ];
    let mut fixture = Fixture::new();
    for (message, edit) in edits {
        let mut request = base();
        edit(&mut request);
        assert_eq!(fixture.bad(&request), (ErrorCode::InvalidRequest, message.to_string()));
    }
    let mut request = base();
    request.server_assignor = Some("sticky".to_string());
    let message = "ServerAssignor sticky is not supported. Supported assignors: uniform, range.";
    assert_eq!(fixture.bad(&request), (ErrorCode::UnsupportedAssignor, message.to_string()));
    assert!(!fixture.is_recorded());
}

#[test]
fn rule_75_version_0_gets_its_member_id_from_the_broker() {
    let mut fixture = Fixture::new();
    let request = join("", &["a"]);
    let response = fixture.heartbeat(0, &request);
    assert_eq!(response.response.error_code, ErrorCode::None);
    assert_eq!(response.response.member_id, Some(Uuid([1; 16]).to_string()));
    assert!(fixture.group.members.contains_key(&Uuid([1; 16]).to_string()));
}

#[test]
fn rule_75_a_join_writes_kafkas_records_and_is_answered_in_full() {
    let mut fixture = Fixture::new();
    let request = join("m", &["a", "b"]);
    let outcome = fixture.heartbeat(1, &request);
    assert_eq!(kinds(&outcome.records), ["member", "epoch", "target", "target epoch", "current"]);
    let expected = fixture.list(&[("a", &[0, 1, 2, 3]), ("b", &[0, 1])]);
    let response = outcome.response;
    assert_eq!(assigned(&response), expected);
    // A new group starts in epoch 1, and the first join raises it to 2.
    assert_eq!((response.member_epoch, response.heartbeat_interval_ms), (2, 5_000));
    assert_eq!(response.member_id.as_deref(), Some("m"));
    assert_eq!(fixture.group.state(), "Stable");

    // If nothing has changed, the response has no assignment and no record is written.
    let written = fixture.log.len();
    assert_eq!(fixture.good(&alive("m", 2)).assignment, None);
    assert_eq!(fixture.log.len(), written);
    // A heartbeat with all fields set gets the full assignment.
    let mut full = join("m", &["a", "b"]);
    full.member_epoch = 2;
    full.topic_partitions = Some(expected.clone());
    assert_eq!(assigned(&fixture.good(&full)), expected);
    // A repeated join gets the full assignment too: the first response may have been lost.
    assert_eq!(assigned(&fixture.good(&request)), expected);
    assert_eq!(fixture.log.len(), written);
}

#[test]
fn rule_75_stale_and_unknown_members_are_told() {
    let mut fixture = Fixture::new();
    assert_eq!(
        fixture.bad(&alive("m", 5)),
        (ErrorCode::UnknownMemberId, "Member m is not a member of group g.".to_string())
    );
    fixture.good(&join("m", &["a"]));
    let fenced = |epoch, than| {
        let message = format!(
            "The consumer group member has a {than} member epoch ({epoch}) than the one known by \
             the group coordinator (2). The member must abandon all its partitions and rejoin."
        );
        (ErrorCode::FencedMemberEpoch, message)
    };
    assert_eq!(fixture.bad(&alive("m", 3)), fenced(3, "greater"));
    assert_eq!(fixture.bad(&alive("m", 1)), fenced(1, "smaller"));
    assert_eq!(fixture.bad(&alive("x", -1)).0, ErrorCode::UnknownMemberId);

    // A response may be lost, so the previous epoch is accepted if the member reports only
    // partitions that are assigned to it.
    fixture.good(&join("n", &["a"]));
    fixture.good(&alive("m", 2));
    let owned = fixture.list(&[("a", &[0, 1])]);
    let member = &fixture.group.members["m"];
    let kept: Vec<i32> = member.assigned[&owned[0].topic_id].keys().copied().collect();
    let before = fixture.list(&[("a", &kept)]);
    assert_eq!(fixture.good(&owning("m", 2, before.clone())).member_epoch, 3);
    assert_eq!(fixture.good(&owning("m", 2, before.clone())).member_epoch, 3);
    let too_much = fixture.list(&[("a", &[0, 1, 2, 3])]);
    assert_eq!(fixture.bad(&owning("m", 2, too_much)).0, ErrorCode::FencedMemberEpoch);
    assert_eq!(fixture.bad(&alive("m", 2)).0, ErrorCode::FencedMemberEpoch);
}

#[test]
fn rule_75_a_full_group_takes_nobody_in() {
    let mut fixture = Fixture::new();
    fixture.config.members_max = 1;
    fixture.good(&join("m", &["a"]));
    let message = "The consumer group has reached its maximum capacity of 1 members.";
    assert_eq!(
        fixture.bad(&join("n", &["a"])),
        (ErrorCode::GroupMaxSizeReached, message.to_string())
    );
    fixture.good(&join("m", &["a"]));
}

#[test]
fn rule_75_the_assignor_that_most_members_want() {
    let mut fixture = Fixture::new();
    let wants = |member: &str, assignor: Option<&str>| ConsumerGroupHeartbeatRequest {
        server_assignor: assignor.map(str::to_string),
        ..join(member, &["a"])
    };
    let name = |fixture: &Fixture| fixture.group.assignor_name(Assignor::Uniform).to_string();
    fixture.good(&wants("m", None));
    assert_eq!(name(&fixture), "uniform");
    fixture.good(&wants("n", Some("range")));
    assert_eq!(name(&fixture), "range");
    fixture.good(&wants("o", Some("uniform")));
    fixture.good(&wants("p", Some("uniform")));
    assert_eq!(name(&fixture), "uniform");
}

#[test]
fn rule_75_too_large_a_change_is_refused_and_changes_nothing() {
    let mut fixture = Fixture::new();
    fixture.config.batch_bytes_max = 300;
    assert_eq!(fixture.bad(&join("m", &["a"])).0, ErrorCode::UnknownServerError);
    assert!(!fixture.is_recorded());
}

#[test]
fn describe_shows_what_members_have_and_are_to_have() {
    let mut fixture = Fixture::new();
    fixture.good(&join("m", &["a"]));
    fixture.good(&join("n", &["a"]));
    let at = ConsumerGroupContext {
        now_ms: fixture.now_ms,
        topics: &fixture.world,
        config: &fixture.config,
    };
    let described = fixture.group.describe(&at);
    assert_eq!(described.group_state, "Reconciling");
    assert_eq!((described.group_epoch, described.assignment_epoch), (3, 3));
    assert_eq!(described.assignor_name, "uniform");
    let [m, n] = &described.members[..] else { panic!("two members") };
    assert_eq!(m.assignment.topic_partitions[0].partitions, [0, 1, 2, 3]);
    assert_eq!(m.assignment.topic_partitions[0].topic_name, "a");
    assert_eq!(m.target_assignment.topic_partitions[0].partitions.len(), 2);
    assert_eq!(n.target_assignment.topic_partitions[0].partitions.len(), 2);
    assert!(n.assignment.topic_partitions.is_empty());
    assert_eq!((m.member_type, n.member_epoch), (1, 3));
}
