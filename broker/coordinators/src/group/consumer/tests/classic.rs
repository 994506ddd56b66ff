//! Members of the classic protocol in a consumer group.
//!
//! Numbered rules are those of `wire/PROTOCOL.md`.

use ringlog_wire::api::heartbeat::HeartbeatRequest;
use ringlog_wire::api::join_group::{
    JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse,
};
use ringlog_wire::api::leave_group::MemberIdentity;
use ringlog_wire::api::sync_group::SyncGroupRequest;
use ringlog_wire::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicPartition,
};

use super::*;
use crate::group::consumer::{DowngradedGroup, GroupError, MigrationPolicy};

pub(super) fn subscription(topics: &[&str], owned: &[(&str, &[i32])]) -> Vec<u8> {
    let topics = topics.iter().map(|topic| topic.to_string()).collect();
    let owned_partitions = named(owned);
    let subscription =
        ConsumerProtocolSubscription { topics, owned_partitions, ..Default::default() };
    subscription.to_bytes(1)
}

pub(super) fn named(topics: &[(&str, &[i32])]) -> Vec<TopicPartition> {
    let one = |(topic, partitions): &(&str, &[i32])| TopicPartition {
        topic: topic.to_string(),
        partitions: partitions.to_vec(),
    };
    topics.iter().map(one).collect()
}

fn classic(member: &str, topics: &[&str], owned: &[(&str, &[i32])]) -> JoinGroupRequest {
    JoinGroupRequest {
        group_id: "g".to_string(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 20_000,
        member_id: member.to_string(),
        protocol_type: "consumer".to_string(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "range".to_string(),
            metadata: subscription(topics, owned),
        }],
        ..Default::default()
    }
}

/// The description of an invalid JoinGroup request, and the edit that makes it invalid.
type Edit = (&'static str, fn(&mut JoinGroupRequest));

impl Fixture {
    /// Sends a classic JoinGroup. Returns the response, and the group's downgrade if there is one.
    fn classic(
        &mut self,
        request: &JoinGroupRequest,
    ) -> Result<(JoinGroupResponse, Option<DowngradedGroup>), GroupError> {
        let mut refused = Ok(());
        let response = self.step(|group, at, ids| {
            group.classic_join(at, &client(), 9, request, ids).unwrap_or_else(|refusal| {
                refused = Err(refusal);
                GroupOutcome::only(Default::default())
            })
        });
        refused.map(|()| (response.response, response.downgrade))
    }

    fn joined(&mut self, request: &JoinGroupRequest) -> JoinGroupResponse {
        let (response, downgrade) = self.classic(request).expect("a join that is taken");
        assert_eq!(downgrade, None);
        assert_eq!(response.error_code, ErrorCode::None);
        response
    }

    /// Sends a SyncGroup for a classic member and returns its assignment.
    fn synced(&mut self, member: &str, epoch: i32) -> Result<Vec<TopicPartition>, ErrorCode> {
        let request = SyncGroupRequest {
            group_id: "g".to_string(),
            generation_id: epoch,
            member_id: member.to_string(),
            protocol_type: Some("consumer".to_string()),
            protocol_name: Some("range".to_string()),
            ..Default::default()
        };
        let at =
            ConsumerGroupContext { now_ms: self.now_ms, topics: &self.world, config: &self.config };
        let response = self.group.classic_sync(&at, &request).map_err(|refusal| refusal.code)?;
        let assignment = ConsumerProtocolAssignment::from_bytes(&response.assignment);
        Ok(assignment.expect("an assignment").assigned_partitions)
    }

    fn classic_beat(&mut self, member: &str, epoch: i32) -> ErrorCode {
        let request = HeartbeatRequest {
            group_id: "g".to_string(),
            generation_id: epoch,
            member_id: member.to_string(),
            ..Default::default()
        };
        let at =
            ConsumerGroupContext { now_ms: self.now_ms, topics: &self.world, config: &self.config };
        match self.group.classic_heartbeat(&at, &request) {
            Ok(response) => response.error_code,
            Err(refusal) => refusal.code,
        }
    }
}

#[test]
fn rule_75_a_classic_member_joins_syncs_and_is_asked_to_join_again() {
    let mut fixture = Fixture::new();
    fixture.good(&join("m", &["a"]));
    // A member without an id is first given one.
    let (told, _) = fixture.classic(&classic("", &["a"], &[])).expect("an id");
    let id = Uuid([1; 16]).to_string();
    assert_eq!((told.error_code, &told.member_id), (ErrorCode::MemberIdRequired, &id));
    assert_eq!(fixture.group.members.len(), 1);

    let joined = fixture.joined(&classic("c", &["a"], &[]));
    assert_eq!((joined.generation_id, joined.protocol_name.as_deref()), (3, Some("range")));
    assert_eq!(joined.protocol_type.as_deref(), Some("consumer"));
    assert_eq!(fixture.synced("c", 3), Ok(vec![]));
    assert_eq!(fixture.classic_beat("c", 3), ErrorCode::None, "it waits for the other");
    assert_eq!(fixture.classic_beat("c", 2), ErrorCode::IllegalGeneration);

    // The other member releases partitions, so the classic member is asked to rejoin.
    fixture.good(&alive("m", 2));
    fixture.good(&owning("m", 2, fixture.list(&[("a", &[0, 1])])));
    assert_eq!(fixture.classic_beat("c", 3), ErrorCode::RebalanceInProgress);
    fixture.joined(&classic("c", &["a"], &[]));
    assert_eq!(fixture.synced("c", 3), Ok(named(&[("a", &[2, 3])])));
    assert_eq!(fixture.classic_beat("c", 3), ErrorCode::None);
    check_owners(&fixture.group);

    // The classic member releases the partitions that its JoinGroup no longer lists.
    fixture.good(&join("n", &["a"]));
    fixture.good(&join("o", &["a"]));
    assert_eq!(fixture.synced("c", 3), Err(ErrorCode::RebalanceInProgress));
    assert_eq!(fixture.classic_beat("c", 3), ErrorCode::RebalanceInProgress);
    let again = fixture.joined(&classic("c", &["a"], &[("a", &[2, 3])]));
    let kept = fixture.synced("c", again.generation_id).expect("an assignment");
    assert_eq!((again.generation_id, kept), (3, named(&[("a", &[2])])));
    let again = fixture.joined(&classic("c", &["a"], &[("a", &[2])]));
    assert_eq!(again.generation_id, 5);
}

#[test]
fn rule_75_classic_joins_that_do_not_fit_are_refused() {
    let mut fixture = Fixture::new();
    fixture.good(&join("m", &["a"]));
    let edits: &[Edit] = &[
        ("connect", |r| r.protocol_type = "connect".to_string()),
        ("no protocols", |r| r.protocols.clear()),
        ("malformed", |r| r.protocols[0].metadata = vec![0]),
    ];
    for (what, edit) in edits {
        let mut request = classic("c", &["a"], &[]);
        edit(&mut request);
        let refused = fixture.classic(&request).expect_err(what);
        assert_eq!(refused.code, ErrorCode::InconsistentGroupProtocol, "{what}");
    }
    // All classic members must have one protocol in common.
    fixture.joined(&classic("c", &["a"], &[]));
    let mut request = classic("d", &["a"], &[]);
    request.protocols[0].name = "sticky".to_string();
    let refused = fixture.classic(&request).expect_err("another protocol");
    assert_eq!(refused.message, "Member d's protocols are not supported.");
    let unknown = [MemberIdentity { member_id: "x".to_string(), ..Default::default() }];
    let response =
        fixture.step(|group, at, _| group.classic_leave(at, &unknown).expect("an answer"));
    assert_eq!(response.response[0].error_code, ErrorCode::UnknownMemberId);
    // A member of the consumer protocol is unknown to the classic Heartbeat API.
    assert_eq!(fixture.classic_beat("m", 2), ErrorCode::UnknownMemberId);
    fixture.config.migration_policy = MigrationPolicy::Disabled;
    let refused = fixture.classic(&classic("d", &["a"], &[])).expect_err("disabled");
    assert_eq!(refused.code, ErrorCode::InconsistentGroupProtocol);
}

#[test]
fn rule_75_classic_members_that_do_not_sync_or_join_again_are_fenced() {
    let mut fixture = Fixture::new();
    fixture.good(&join("m", &["a"]));
    let mut request = classic("c", &["a"], &[]);
    request.session_timeout_ms = 30_000;
    fixture.joined(&request);
    assert_eq!(fixture.group.next_deadline_ms(), Some(fixture.now_ms + 20_000), "the sync");
    assert_eq!(fixture.synced("c", 3), Ok(vec![]));
    assert_eq!(fixture.group.next_deadline_ms(), Some(fixture.now_ms + 30_000), "the session");
    // The rebalance timeout starts when the member is first asked to rejoin.
    fixture.good(&alive("m", 2));
    fixture.good(&owning("m", 2, fixture.list(&[("a", &[0, 1])])));
    for _ in 0..2 {
        fixture.now_ms += 10_000;
        fixture.good(&alive("m", 3));
        assert_eq!(fixture.classic_beat("c", 3), ErrorCode::RebalanceInProgress);
    }
    assert_eq!(fixture.timer(), []);
    fixture.now_ms += 10_000;
    assert_eq!(kinds(&fixture.timer()), ["-current", "-target", "-member", "epoch"]);
    assert_eq!(fixture.classic_beat("c", 3), ErrorCode::UnknownMemberId);
}

/// The policy forbids a downgrade, and no member is left whose ConsumerGroupHeartbeat would trigger
/// a new target assignment.
#[test]
fn rule_75_classic_members_that_are_left_get_what_is_free() {
    let mut fixture = Fixture::new();
    fixture.config.migration_policy = MigrationPolicy::Upgrade;
    fixture.good(&join("m", &["a"]));
    fixture.joined(&classic("c", &["a"], &[]));
    fixture.good(&alive("m", 2));
    fixture.good(&owning("m", 2, fixture.list(&[("a", &[0, 1])])));
    fixture.joined(&classic("c", &["a"], &[]));
    assert_eq!(fixture.synced("c", 3), Ok(named(&[("a", &[2, 3])])));
    assert_eq!(fixture.classic_beat("c", 3), ErrorCode::None);

    fixture.config.assignment_interval_ms = 1_000;
    fixture.good(&alive("m", -1));
    assert_eq!(fixture.classic_beat("c", 3), ErrorCode::None, "it is too soon for another target");
    fixture.now_ms += 1_000;
    assert_eq!(fixture.classic_beat("c", 3), ErrorCode::RebalanceInProgress);
    fixture.joined(&classic("c", &["a"], &[("a", &[2, 3])]));
    assert_eq!(fixture.synced("c", 4), Ok(named(&[("a", &[0, 1, 2, 3])])));
    assert_eq!(fixture.classic_beat("c", 4), ErrorCode::None);
    assert_eq!(fixture.group.state(), "Stable");
}

#[test]
fn rule_75_a_member_may_change_its_protocol() {
    let mut fixture = Fixture::new();
    fixture.good(&join("m", &["a"]));
    fixture.joined(&classic("c", &["a"], &[]));
    assert!(fixture.group.members["c"].is_classic());
    fixture.good(&join("c", &["a"]));
    assert!(!fixture.group.members["c"].is_classic());
    assert_eq!(fixture.synced("c", 3), Err(ErrorCode::UnknownMemberId));
}

#[test]
fn rule_75_a_static_member_that_comes_back_as_a_classic_one_ends_the_consumer_group() {
    let mut fixture = Fixture::new();
    let mut request = join("m", &["a"]);
    request.instance_id = Some("i".to_string());
    fixture.good(&request);
    let mut request = classic("", &["a"], &[]);
    request.group_instance_id = Some("i".to_string());
    let (response, downgrade) = fixture.classic(&request).expect("a join that is taken");
    let DowngradedGroup { group, rebalance } = downgrade.expect("nobody speaks the new protocol");
    assert!(!rebalance);
    assert_eq!((response.generation_id, group.generation), (2, 2));
    let [member] = &group.members[..] else { panic!("one member") };
    assert_eq!(member.member_id, response.member_id);
    let assignment = ConsumerProtocolAssignment::from_bytes(&member.assignment);
    let expected = named(&[("a", &[0, 1, 2, 3])]);
    assert_eq!(assignment.expect("an assignment").assigned_partitions, expected);
    // Replaying the log shows that the consumer group no longer exists.
    let left = read_back(&fixture.log);
    assert!(!fixture.is_recorded() && left.is_empty() && left.target.is_empty());
}
