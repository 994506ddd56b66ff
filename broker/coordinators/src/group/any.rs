//! The interface that all group types offer to offset commits, fetches, listing, deletion and
//! expiration, and the sender that all of their requests have.

use std::sync::Arc;

use ringlog_metadata::access::RightsSnapshot;
use ringlog_wire::{ErrorCode, Uuid};

use super::records::GroupRecord;

/// The sender of a request.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClientInfo {
    /// The header's client id; empty for null.
    pub id: String,
    /// The address as Kafka writes it: a slash and the IP address.
    pub host: String,
    /// The sender's rights, if the broker has an authorizer.
    pub rights: Option<Arc<RightsSnapshot>>,
}

/// The identity that an offset commit claims.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OffsetCommitter<'a> {
    /// The member's id; empty for none.
    pub member_id: &'a str,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<&'a str>,
    /// The classic generation or the member epoch. A negative value means none.
    pub generation: i32,
    /// Whether the commit is part of a transaction.
    pub transactional: bool,
    /// The request's version.
    pub version: i16,
}

/// The time at which an offset's retention period starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetentionStart {
    /// The period starts when the offset is committed.
    SinceCommit,
    /// The period starts at this time, in milliseconds since 1970.
    Since(i64),
}

/// The operations common to all group types.
pub(crate) trait AnyGroup {
    /// Kafka's name for the group type.
    fn kind(&self) -> &'static str;
    /// Kafka's name of the state.
    fn state_name(&self) -> &'static str;
    /// The protocol type; empty without one.
    fn protocol_type(&self) -> &str {
        self.kind()
    }
    /// Whether the group has no members.
    fn is_empty(&self) -> bool;
    /// Whether any member subscribes to the topic.
    fn reads(&self, topic: &str) -> bool;
    /// Checks that the client may commit to this group.
    fn check_commit(&self, who: OffsetCommitter) -> Result<(), ErrorCode>;
    /// Checks that the client may commit this partition of the topic with this name and id.
    fn check_commit_of(
        &self,
        _who: OffsetCommitter,
        _topic: &str,
        _topic_id: Uuid,
        _partition: i32,
    ) -> Result<(), ErrorCode> {
        Ok(())
    }
    /// Checks that the client may fetch offsets. `epoch` is -1 for a classic-protocol member.
    fn check_fetch(&self, _member_id: Option<&str>, _epoch: i32) -> Result<(), ErrorCode> {
        Ok(())
    }
    /// Checks that individual offsets of the group may be deleted.
    fn check_delete_offsets(&self) -> Result<(), ErrorCode> {
        Ok(())
    }
    /// The tombstones that delete the group, excluding its offsets.
    fn tombstones(&self) -> Vec<GroupRecord>;
    /// When the retention of the group's offsets starts, or `None` if they cannot expire now.
    /// The offsets of subscribed topics never expire.
    fn retention(&self) -> Option<RetentionStart> {
        Some(RetentionStart::SinceCommit)
    }
    /// The approximate memory use of the group, in bytes.
    fn bytes(&self) -> usize;
}
