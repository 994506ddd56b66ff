//! Streams groups (KIP-1071): the coordinator places the tasks of a Kafka Streams application.
//!
//! ```text
//! heartbeat ── validate ─ topology ─ group epoch ─ target ─ reconcile ─→ records, answer
//!                            └─ internal topics missing ─→ creation
//! leave/timers ── fence ─→ records
//! records ── replay ─→ the group's state
//! ```
//!
//! The [group epoch](super::membership) advances when a member comes, goes or changes, when a topic
//! of the topology changes, and when the number of standby replicas changes.
//!
//! Invariants:
//! * The records define the state: a step applies its own records through
//!   `StreamsGroup::replay`, as a restart does. Timers, the initial delay, a request to shut
//!   down, and the creation of topics are not stored, as in Kafka.
//! * No two members have one active task (`assigned` or `revoking`). No member is given a task of
//!   which another member of its process has a copy, because the two would share a directory.
//! * A step that is refused changes nothing that is stored.

pub mod assignor;
mod check;
mod creation;
mod describe;
mod endpoints;
mod fence;
mod heartbeat;
mod kind;
mod member;
mod reconcile;
mod records;
mod replay;
mod routing;
mod target;
mod tasks;
#[cfg(test)]
mod tests;
pub mod topology;

use creation::InternalTopicCreation;
pub use creation::TopicCreation;
pub(super) use describe::described_bytes;
use ringlog_metadata::access::AclSubject;
use ringlog_metadata::group_config::StreamsSettings;
use ringlog_wire::api::streams_group_heartbeat::{KeyValue, StreamsGroupHeartbeatRequest};
use ringlog_wire::records::group::{GroupRecord, StreamsGroupMetadataValue};
use tasks::TaskHolders;
use topology::{ConfiguredTopology, Topology};

use super::ClientInfo;
use super::membership::ModernGroup;
use crate::memory::{AllocationPurpose, MemoryMeter};
use crate::{RequestTicket, TopicsView};

/// An input to the streams groups of one partition.
#[derive(Clone, Debug, PartialEq)]
pub enum StreamsGroupEvent {
    /// StreamsGroupHeartbeat, with the ticket to answer.
    Heartbeat(RequestTicket, Box<StreamsHeartbeat>),
    /// One group of a StreamsGroupDescribe, with the ticket to answer.
    Describe(RequestTicket, DescribeStreamsGroup),
    /// A [`TopicCreation`] has ended. This event gets no reply.
    TopicsCreated {
        /// The group that has asked for the topics.
        group_id: String,
        /// The name of each topic that was not created, and the reason.
        failures: Vec<(String, String)>,
    },
}

/// One group of a StreamsGroupDescribe.
#[derive(Clone, Debug, PartialEq)]
pub struct DescribeStreamsGroup {
    /// The group id.
    pub group_id: String,
}

/// A StreamsGroupHeartbeat, and who sent it.
#[derive(Clone, Debug, PartialEq)]
pub struct StreamsHeartbeat {
    /// The sender.
    pub client: ClientInfo,
    /// The sender's principal and address, under which internal topics are created.
    pub subject: AclSubject,
    /// The request.
    pub request: StreamsGroupHeartbeatRequest,
}

/// The time, metadata and limits that a step works with.
#[derive(Clone, Copy)]
struct StreamsGroupContext<'a> {
    /// The steady clock, in milliseconds.
    now_ms: i64,
    topics: &'a dyn TopicsView,
    /// The settings of this group.
    settings: StreamsSettings,
    /// The maximum size in bytes of a batch in the offsets topic.
    batch_bytes_max: usize,
    meter: &'a MemoryMeter,
    /// Whether the coordinator has a group with this id already.
    claim: AllocationPurpose,
}

/// What a step wants done. The group has already applied the records.
#[derive(Default)]
struct StreamsEffects {
    records: Vec<GroupRecord>,
    creation: Option<TopicCreation>,
}

/// The state machine of one streams group.
pub(super) type StreamsGroup = ModernGroup<StreamsGroupData>;

/// The state that only a streams group has.
#[derive(Debug, Default)]
pub(super) struct StreamsGroupData {
    /// The epoch of the topology, if its topics were ready when the group epoch began.
    validated_topology_epoch: Option<i32>,
    /// The settings for which the group epoch began.
    assignment_configs: Option<Vec<KeyValue>>,
    /// Only a log that was cut or written by a client leaves a group without a topology.
    topology: Option<Topology>,

    // Derived from the members.
    holders: TaskHolders,
    /// The wrapping sum of [`endpoints::hash`] over the members.
    endpoints_hash: u64,

    // State that is not stored in the log.
    /// The topology as it fits the topics that have the group's hash.
    configured: Option<ConfiguredTopology>,
    /// The end of the initial rebalance delay, in milliseconds.
    delayed_until_ms: Option<i64>,
    backoff: Option<AssignmentBackoff>,
    /// The member that has asked all members to shut down.
    shutdown_by: Option<String>,
    creation: InternalTopicCreation,
}

/// A pause in which no tasks are assigned, because the last attempt has exceeded a limit.
#[derive(Debug)]
struct AssignmentBackoff {
    until_ms: i64,
    /// The message that names the limit.
    reason: String,
}

impl StreamsGroup {
    /// The value of the record of the group epoch.
    fn metadata(&self) -> StreamsGroupMetadataValue {
        StreamsGroupMetadataValue {
            epoch: self.epoch,
            metadata_hash: self.metadata_hash,
            validated_topology_epoch: self.own.validated_topology_epoch.unwrap_or(-1),
            last_assignment_configs: self.own.assignment_configs.clone(),
        }
    }
}
