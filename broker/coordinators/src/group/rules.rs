//! The errors and the checks of requests that consumer, share and streams groups have in common.

use std::collections::BTreeSet;

use ringlog_metadata::access::{AclOperation, Resource, RightsSnapshot};
use ringlog_wire::api::consumer_group_describe::{Assignment, TopicPartitions};
use ringlog_wire::{ErrorCode, Uuid};

use super::assignor::Partitions;
use super::config::MEMBER_ID_BYTES_MAX;
use super::records::{self, GroupRecord};
use crate::TopicsView;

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

/// The retriable error of a heartbeat that does not fit into the coordinator's memory.
pub(super) fn no_memory() -> GroupError {
    let message = "The group coordinator has reached its memory limit.";
    GroupError::new(ErrorCode::CoordinatorNotAvailable, message)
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

/// Checks that a step's records fit into one batch, because an applied step cannot be undone.
/// Fails with UNKNOWN_SERVER_ERROR, which is also Kafka's answer to RECORD_LIST_TOO_LARGE.
pub(super) fn check_batch(records: &[GroupRecord], bytes_max: usize) -> Result<(), GroupError> {
    if records::fit(records, bytes_max) {
        return Ok(());
    }
    let message = "The records for this group change exceed the maximum batch size.";
    Err(GroupError::new(ErrorCode::UnknownServerError, message))
}

/// Whether a client with these `rights` may describe the topic.
pub(super) fn may_see(rights: Option<&RightsSnapshot>, topic: &str) -> bool {
    rights.is_none_or(|it| it.allows(AclOperation::Describe, Resource::topic(topic)))
}

/// Checks that a member may be sent an assignment of these topics. Fails with
/// TOPIC_AUTHORIZATION_FAILED.
pub(super) fn may_see_all(
    rights: Option<&RightsSnapshot>,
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
    let of_topic = |(id, indexes): (&Uuid, &BTreeSet<i32>)| {
        let (name, _) = topics.with_id(*id)?;
        let partitions = indexes.iter().copied().collect();
        Some(TopicPartitions { topic_id: *id, topic_name: name.into(), partitions })
    };
    Assignment { topic_partitions: partitions.iter().filter_map(of_topic).collect() }
}

/// The approximate memory use of a described assignment, in bytes.
pub(super) fn assignment_bytes(assignment: &Assignment) -> usize {
    let topics = assignment.topic_partitions.iter();
    topics.map(|t| size_of_val(t) + t.topic_name.len() + 4 * t.partitions.len()).sum()
}
