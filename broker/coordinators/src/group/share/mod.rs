//! Share groups (KIP-932): members, their assignments, and which share partitions have a state in
//! the share coordinator. The delivery of records is in [`crate::share`].
//!
//! ```text
//! heartbeat ── subscribe ─ group epoch ─ target ─ member epoch ─→ records, response
//!     └─ a partition has no state ─→ "initializing" ─ a call ─→ "initialized" ─→ assignable
//! ```
//!
//! Several members may read one partition, so a member revokes nothing: it moves to the target
//! assignment with its next heartbeat.
//!
//! Invariants:
//! * The records define the state. A decision changes nothing until its records are applied with
//!   `ShareGroup::replay`. Only deadlines and the [`ShareStateCall`] in flight are not stored.
//! * A partition is assigned only after its state was initialized.
//! * A group has at most one [`ShareStateCall`] in flight. If an operator has caused it, the group
//!   has no members until it ends.
//! * An initialization that follows an unfinished one has a higher state epoch. So the share
//!   coordinator refuses the earlier one if it arrives late, and keeps the members' progress.

mod assignor;
mod event;
mod heartbeat;
mod offsets;
mod records;
mod replay;
mod routing;
mod states;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

pub use event::{
    AlterOffsets, DeleteOffsets, DescribeShareGroup, ListInitializedPartitions, ShareGroupEvent,
    ShareGroupResponse, ShareHeartbeat, ShareStateCall, StateResults,
};
use ringlog_metadata::TopicPartition;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::share_group_describe::{DescribedGroup, Member as DescribedMember};
use states::StatePartitionMetadata;

use super::any::{AnyGroup, OffsetCommitter, RetentionStart};
use super::assignor::Partitions;
use super::counts::NameCounts;
use super::membership::ModernGroup;
use super::records::ModernGroupKind;
use super::{GroupRecord, rules};
use crate::{RequestTicket, TopicsView};

/// What a member has told the coordinator about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct MemberMetadata {
    rack_id: Option<String>,
    client_id: String,
    client_host: String,
    topics: BTreeSet<String>,
}

/// What the coordinator has told a member.
#[derive(Clone, Debug, PartialEq, Eq)]
struct CurrentAssignment {
    epoch: i32,
    /// A heartbeat with this epoch is accepted too, because a response may have been lost.
    previous_epoch: i32,
    assigned: Partitions,
}

impl Default for CurrentAssignment {
    fn default() -> CurrentAssignment {
        CurrentAssignment { epoch: 0, previous_epoch: -1, assigned: Partitions::new() }
    }
}

/// A member. Each of the two parts is one record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ShareGroupMember {
    metadata: MemberMetadata,
    current: CurrentAssignment,
}

/// The reason for a [`ShareStateCall`], with the request that waits for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StateCallPurpose {
    /// Members have subscribed to partitions that have no state.
    Subscription,
    AlterOffsets(RequestTicket),
    DeleteOffsets(RequestTicket),
    DeleteGroup(RequestTicket),
}

/// The state machine of one share group.
pub(super) type ShareGroup = ModernGroup<ShareGroupData>;

/// The state that only a share group has.
#[derive(Debug, Default)]
pub(super) struct ShareGroupData {
    states: StatePartitionMetadata,
    /// The number of members that subscribe to each topic.
    subscribers: NameCounts,

    // State that is not stored in the log.
    in_flight: Option<StateCallPurpose>,
    /// The number of initializations that have failed in a row.
    failures: u32,
    /// After a failure, the earliest time of the next initialization, in milliseconds.
    retry_ms: Option<i64>,
}

impl ShareGroup {
    /// The existing partitions for which the group has state, in order.
    pub fn partitions(&self, view: &dyn TopicsView) -> Vec<TopicPartition> {
        self.own.states.existing(view)
    }

    /// The request that waits for the share coordinator, if there is one.
    pub fn waiting(&self) -> Option<RequestTicket> {
        match self.own.in_flight? {
            StateCallPurpose::Subscription => None,
            StateCallPurpose::AlterOffsets(to)
            | StateCallPurpose::DeleteOffsets(to)
            | StateCallPurpose::DeleteGroup(to) => Some(to),
        }
    }

    fn describe(&self, topics: &dyn TopicsView) -> DescribedGroup {
        let described =
            |(id, ShareGroupMember { metadata, current }): (&String, &ShareGroupMember)| {
                DescribedMember {
                    member_id: id.clone(),
                    rack_id: metadata.rack_id.clone(),
                    member_epoch: current.epoch,
                    client_id: metadata.client_id.clone(),
                    client_host: metadata.client_host.clone(),
                    subscribed_topic_names: metadata.topics.iter().cloned().collect(),
                    assignment: rules::described_assignment(&current.assigned, topics),
                }
            };
        DescribedGroup {
            group_id: self.id.to_string(),
            group_state: self.state_name().to_owned(),
            group_epoch: self.epoch,
            assignment_epoch: self.target_epoch,
            assignor_name: assignor::NAME.to_owned(),
            members: self.members.iter().map(described).collect(),
            ..DescribedGroup::default()
        }
    }
}

/// A share group has no committed offsets, and it never expires.
impl AnyGroup for ShareGroup {
    fn kind(&self) -> &'static str {
        ModernGroupKind::Share.name()
    }

    fn state_name(&self) -> &'static str {
        if self.members.is_empty() { "Empty" } else { "Stable" }
    }

    fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    fn reads(&self, topic: &str) -> bool {
        self.own.subscribers.of(topic) > 0
    }

    fn check_commit(&self, _: OffsetCommitter) -> Result<(), ErrorCode> {
        Err(ErrorCode::GroupIdNotFound)
    }

    fn check_delete_offsets(&self) -> Result<(), ErrorCode> {
        Err(ErrorCode::GroupIdNotFound)
    }

    fn tombstones(&self) -> Vec<GroupRecord> {
        records::remove_group(self)
    }

    fn retention(&self) -> Option<RetentionStart> {
        None
    }

    fn bytes(&self) -> usize {
        self.bytes + size_of::<ShareGroup>() + replay::NODES_BYTES + 3 * self.id.len()
    }
}
