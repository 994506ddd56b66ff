//! Streams groups (KIP-1071): the coordinator places the tasks of a Kafka Streams application.
//!
//! ```text
//! heartbeat ── validate ─ topology ─ group epoch ─ target ─ reconcile ─→ records, answer
//!                            └─ internal topics missing ─→ creation
//! leave/timers ── fence ─→ records
//! records ── replay ─→ the group's state
//! ```
//!
//! The three epochs work as in a [consumer group](super::consumer). The group epoch advances when a
//! member comes, goes or changes, when a topic of the topology changes, and when the number of
//! standby replicas changes.
//!
//! Invariants:
//! * The records define the state: a step applies its own records through
//!   [`StreamsGroup::replay`], as a restart does. Timers, the initial delay, a request to shut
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

use std::collections::BTreeMap;

use creation::Creation;
pub use creation::TopicCreation;
pub(super) use describe::described_bytes;
use member::Member;
pub(super) use records::group_of;
use ringlog_metadata::access::Subject;
use ringlog_metadata::group_config::StreamsSettings;
use ringlog_wire::api::streams_group_heartbeat::StreamsGroupHeartbeatRequest;
use ringlog_wire::records::group::{GroupRecord, StreamsGroupMetadataValue};
use tasks::{Holders, Target};
use topology::{Configured, Topology};

use super::consumer::GroupError;
use super::deadlines::Deadlines;
use super::{Client, rules};
use crate::{Ticket, TopicsView};

/// An input to the streams groups of one partition.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// StreamsGroupHeartbeat, with the ticket to answer.
    Heartbeat(Ticket, Box<Heartbeat>),
    /// One group of a StreamsGroupDescribe: the ticket to answer, and the group id.
    Describe(Ticket, String),
    /// A [`TopicCreation`] has ended. This event gets no reply.
    TopicsCreated {
        /// The group that has asked for the topics.
        group_id: String,
        /// The name of each topic that was not created, and the reason.
        failures: Vec<(String, String)>,
    },
}

/// A StreamsGroupHeartbeat, and who sent it.
#[derive(Clone, Debug, PartialEq)]
pub struct Heartbeat {
    /// The sender.
    pub client: Client,
    /// The sender's principal and address, under which internal topics are created.
    pub subject: Subject,
    /// The request.
    pub request: StreamsGroupHeartbeatRequest,
}

/// The time, metadata and limits that a step works with.
#[derive(Clone, Copy)]
struct Context<'a> {
    /// The steady clock, in milliseconds.
    now_ms: i64,
    topics: &'a dyn TopicsView,
    /// The settings of this group.
    settings: StreamsSettings,
    /// The maximum size in bytes of a batch in the offsets topic.
    batch_bytes_max: usize,
    /// The bytes by which a heartbeat of a known member may grow the group.
    room: usize,
    /// The same for a new member.
    room_for_new: usize,
}

/// What a step wants done. The group has already applied the records.
#[derive(Default)]
struct Effects {
    records: Vec<GroupRecord>,
    creation: Option<TopicCreation>,
}

/// The state machine of one streams group.
#[derive(Debug)]
pub(crate) struct StreamsGroup {
    id: String,
    /// The group epoch, and the hash and settings for which it began.
    metadata: StreamsGroupMetadataValue,
    /// Only a log that was cut or written by a client leaves a group without a topology.
    topology: Option<Topology>,
    target_epoch: i32,
    /// When the target assignment was computed, in milliseconds. 0 means never.
    target_ms: i64,
    members: BTreeMap<String, Member>,
    target: BTreeMap<String, Target>,

    // Derived from the members.
    holders: Holders,
    /// The wrapping sum of [`endpoints::hash`] over the members.
    endpoints_hash: u64,
    /// The approximate memory use of the members, targets and indexes, in bytes.
    bytes: usize,

    // State that is not stored in the log.
    /// The topology as it fits the topics that have `metadata`'s hash.
    configured: Option<Configured>,
    /// The version of the topic metadata against which that hash was last checked.
    compared_version: Option<i64>,
    /// The end of the initial rebalance delay, in milliseconds.
    delayed_until_ms: i64,
    /// Until this time no tasks are assigned, because the last attempt has exceeded this limit.
    held_back: Option<(i64, String)>,
    /// The member that has asked all members to shut down.
    shutdown_by: Option<String>,
    creation: Creation,
    deadlines: Deadlines,
}

impl StreamsGroup {
    /// Creates an empty group that has no records in the log yet.
    fn new(id: &str) -> StreamsGroup {
        StreamsGroup {
            id: id.to_owned(),
            metadata: StreamsGroupMetadataValue { epoch: 1, ..Default::default() },
            topology: None,
            target_epoch: 1,
            target_ms: 0,
            members: BTreeMap::new(),
            target: BTreeMap::new(),
            holders: Holders::default(),
            endpoints_hash: 0,
            bytes: 0,
            configured: None,
            compared_version: None,
            delayed_until_ms: i64::MIN,
            held_back: None,
            shutdown_by: None,
            creation: Creation::default(),
            deadlines: Deadlines::default(),
        }
    }

    /// The group id.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The group epoch.
    pub fn epoch(&self) -> i32 {
        self.metadata.epoch
    }

    /// The number of members.
    pub fn member_count(&self) -> usize {
        self.members.len()
    }

    /// The time at which the next member's session or rebalance timeout ends.
    pub fn next_deadline_ms(&self) -> Option<i64> {
        self.deadlines.next_ms()
    }

    /// The stored state as text, to compare a group with its replay.
    #[cfg(test)]
    pub fn durable(&self) -> String {
        let StreamsGroup { metadata, topology, target_epoch, target_ms, members, target, .. } =
            self;
        let derived = (&self.holders, self.endpoints_hash, self.bytes);
        format!("{:?}", (metadata, topology, target_epoch, target_ms, members, target, derived))
    }

    fn member(&self, id: &str) -> Result<&Member, GroupError> {
        self.members.get(id).ok_or_else(|| rules::unknown_member(&self.id, id))
    }
}
