//! The rules that consumer, share and streams groups have in common. The members of all three
//! send one kind of heartbeat, and the coordinator computes their assignments.

use std::collections::BTreeSet;

use ringlog_metadata::access::{KeptRights, Operation, Resource};
use ringlog_wire::api::consumer_group_describe::{Assignment, TopicPartitions};
use ringlog_wire::{ErrorCode, Uuid};

use super::any::Committer;
use super::assignor::Partitions;
use super::config::MEMBER_ID_BYTES_MAX;
use super::records::{self, GroupRecord};
use crate::TopicsView;

/// The first OffsetCommit version that carries a member epoch.
pub(super) const COMMIT_WITH_EPOCH_VERSION: i16 = 9;

/// Why a request is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupError {
    /// The error code of the response.
    pub code: ErrorCode,
    /// The error message, for responses that can carry one.
    pub message: String,
}

impl GroupError {
    pub(crate) fn new(code: ErrorCode, message: impl Into<String>) -> GroupError {
        GroupError { code, message: message.into() }
    }
}

/// An INVALID_REQUEST.
pub(super) fn invalid(message: &str) -> GroupError {
    GroupError::new(ErrorCode::InvalidRequest, message)
}

/// A GROUP_ID_NOT_FOUND.
pub(super) fn not_found(message: String) -> GroupError {
    GroupError::new(ErrorCode::GroupIdNotFound, message)
}

/// The UNKNOWN_MEMBER_ID for a member that the group does not have.
pub(super) fn unknown_member(group: &str, member: &str) -> GroupError {
    let message = format!("Member {member} is not a member of group {group}.");
    GroupError::new(ErrorCode::UnknownMemberId, message)
}

/// The retriable error of a heartbeat that does not fit into the coordinator's memory.
pub(super) fn no_memory() -> GroupError {
    let message = "The group coordinator has reached its memory limit.";
    GroupError::new(ErrorCode::CoordinatorNotAvailable, message)
}

/// The GROUP_MAX_SIZE_REACHED of a group of this `kind`, such as "consumer".
pub(super) fn full(kind: &str, members_max: impl std::fmt::Display) -> GroupError {
    let message =
        format!("The {kind} group has reached its maximum capacity of {members_max} members.");
    GroupError::new(ErrorCode::GroupMaxSizeReached, message)
}

/// Fails with INVALID_REQUEST if the field is present but blank.
pub(super) fn not_blank(value: Option<&str>, field: &str) -> Result<(), GroupError> {
    match value {
        Some(text) if text.trim().is_empty() => Err(invalid(&format!("{field} can't be empty."))),
        _ => Ok(()),
    }
}

/// Fails with INVALID_REQUEST if an id is longer than [`MEMBER_ID_BYTES_MAX`].
pub(super) fn not_long(value: Option<&str>, field: &str) -> Result<(), GroupError> {
    match value {
        Some(text) if text.len() > MEMBER_ID_BYTES_MAX => {
            Err(invalid(&format!("{field} can't be longer than {MEMBER_ID_BYTES_MAX} bytes.")))
        }
        _ => Ok(()),
    }
}

/// Checks the epoch of a heartbeat to a group of this `kind`. The member's previous epoch is
/// accepted if the heartbeat `lists_only_own` partitions or tasks, because the response with the
/// new epoch may have been lost. Fails with FENCED_MEMBER_EPOCH.
pub(super) fn check_epoch(
    kind: &str,
    received: i32,
    (epoch, previous_epoch): (i32, i32),
    lists_only_own: impl FnOnce() -> bool,
) -> Result<(), GroupError> {
    let missed_a_response = || received < epoch && received == previous_epoch && lists_only_own();
    if received == 0 || received == epoch || missed_a_response() {
        return Ok(());
    }
    let compared = if received > epoch { "greater" } else { "smaller" };
    let message = format!(
        "The {kind} group member has a {compared} member epoch ({received}) than the one known \
         by the group coordinator ({epoch}). The member must abandon all its partitions and rejoin."
    );
    Err(GroupError::new(ErrorCode::FencedMemberEpoch, message))
}

/// Checks that a step's records fit into one batch, because an applied step cannot be undone.
/// Fails with UNKNOWN_SERVER_ERROR, which is also Kafka's answer to RECORD_LIST_TOO_LARGE.
pub(super) fn check_batch(records: &[GroupRecord], bytes_max: usize) -> Result<(), GroupError> {
    if records::fit(records, bytes_max) {
        return Ok(());
    }
    let message = "The records for this group change exceed the maximum batch size.";
    Err(GroupError::new(ErrorCode::UnknownServerError, message))
}

/// Whether the assignment interval has not yet passed since a target assignment was computed at
/// `target_ms`, where 0 means never.
pub(super) fn is_target_fresh(now_ms: i64, target_ms: i64, interval_ms: i32) -> bool {
    // A timestamp in the future came from a process with a wrong clock.
    target_ms != 0 && (0..i64::from(interval_ms)).contains(&now_ms.saturating_sub(target_ms))
}

/// Whether a commit is accepted although no member sends it. That is so while the group is empty,
/// and for a transaction that does not name its member.
pub(super) fn needs_no_member(who: Committer, is_empty: bool) -> bool {
    let is_nameless = who.generation == -1 && who.member_id.is_empty() && who.instance_id.is_none();
    (who.generation < 0 && is_empty) || (who.transactional && is_nameless)
}

/// Whether a client with these `rights` may describe the topic.
pub(super) fn may_see(rights: Option<&KeptRights>, topic: &str) -> bool {
    rights.is_none_or(|it| it.allows(Operation::Describe, Resource::topic(topic)))
}

/// Checks that a member may be sent an assignment of these topics. Fails with
/// TOPIC_AUTHORIZATION_FAILED.
pub(super) fn may_see_all(
    rights: Option<&KeptRights>,
    topics: &BTreeSet<String>,
) -> Result<(), GroupError> {
    if topics.iter().all(|name| may_see(rights, name)) {
        return Ok(());
    }
    let message = "The member may not describe all topics of its subscription.";
    Err(GroupError::new(ErrorCode::TopicAuthorizationFailed, message))
}

/// An assignment as the description of a group shows it. Topics that are gone are left out.
pub(super) fn described_assignment(partitions: &Partitions, topics: &dyn TopicsView) -> Assignment {
    let of_topic = |(id, of): (&Uuid, &BTreeSet<i32>)| {
        let (name, _) = topics.with_id(*id)?;
        let partitions = of.iter().copied().collect();
        Some(TopicPartitions { topic_id: *id, topic_name: name.to_string(), partitions })
    };
    Assignment { topic_partitions: partitions.iter().filter_map(of_topic).collect() }
}

/// The approximate memory use of a described assignment, in bytes.
pub(super) fn assignment_bytes(assignment: &Assignment) -> usize {
    let topics = assignment.topic_partitions.iter();
    topics.map(|t| size_of_val(t) + t.topic_name.len() + 4 * t.partitions.len()).sum()
}
