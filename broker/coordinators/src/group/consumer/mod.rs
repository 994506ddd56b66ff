//! Consumer groups (KIP-848): membership, the target assignment, and reconciliation.
//!
//! ```text
//! heartbeat ── validate ─ subscribe ─ group epoch ─ target ─ reconcile ─→ records, answer
//! leave/timers ── fence ────────────→ records
//! records ── replay ─→ the group's state
//! ```
//!
//! Three epochs only ever increase. The group epoch advances when a subscription or a topic
//! changes. The target epoch follows when the assignor has run. A member's epoch follows when it
//! has revoked the partitions that the target takes from it. A partition that moves is given to its
//! new owner only after the old owner's heartbeat no longer lists it.
//!
//! Invariants:
//! * The records define the state: a step applies its own records through
//!   [`ConsumerGroup::replay`], as a restart does. Only timers, regex resolution in progress and
//!   the freshness of the topic hash are not stored; a restart resets them.
//! * No two members have one partition (`assigned` or `revoking`).
//! * A step that is refused changes nothing.
//!
//! Not done: there are no rebalance metrics, and the assignor runs inside the step instead of on
//! another thread (Kafka's `group.consumer.assignor.offload.enable`).

mod check;
mod classic;
mod config;
mod describe;
mod fence;
mod heartbeat;
mod kind;
mod member;
mod migrate;
mod reconcile;
mod records;
pub mod regex;
mod replay;
mod resolve;
mod resolving;
mod routing;
mod snapshot;
mod step;
mod subscription;
mod target;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use ringlog_wire::Uuid;

use super::assignor::Partitions;
use super::deadlines::Deadlines;
use super::rules;
use super::{Client, GroupError};
use resolving::Resolving;

pub use config::{ConsumerGroupConfig, MigrationPolicy};
pub use kind::CommitCheck;
pub use member::{Epochs, LEAVE_GROUP_EPOCH, LEAVE_GROUP_STATIC_EPOCH, Member, MemberState};
pub(super) use routing::HeartbeatCall;
pub use snapshot::{ClassicMember, ClassicSnapshot, Downgrade};
pub use step::{Answer, Context};

/// The topics that a regular expression matched when it was last resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Resolved {
    topics: BTreeSet<String>,
    version: i64,
    timestamp: i64,
}

/// How many members subscribe to a topic by name, and how many regular expressions match it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Subscribers {
    by_name: usize,
    by_regex: usize,
}

/// Counts of the members that use the classic protocol.
#[derive(Debug, Default)]
struct ClassicCounts {
    members: usize,
    /// The number of classic members that support each protocol, by protocol name.
    protocols: BTreeMap<String, usize>,
}

/// The state machine of one consumer group.
#[derive(Debug)]
pub struct ConsumerGroup {
    id: String,
    /// Whether any record of this group has been applied.
    recorded: bool,
    epoch: i32,
    metadata_hash: i64,
    target_epoch: i32,
    /// When the target assignment was computed, in milliseconds since 1970. 0 means never.
    target_ms: i64,
    members: BTreeMap<String, Member>,
    target: BTreeMap<String, Partitions>,
    resolved: BTreeMap<String, Resolved>,
    /// Whether the log has a partition metadata record from Kafka before 4.1, which must be
    /// deleted.
    has_partition_metadata: bool,

    // Indexes derived from the members.
    static_members: BTreeMap<String, String>,
    /// The member that owns each partition, including partitions pending revocation.
    owners: HashMap<Uuid, BTreeMap<i32, Arc<str>>>,
    topics: BTreeMap<String, Subscribers>,
    regexes: BTreeMap<String, usize>,
    assignors: BTreeMap<String, usize>,
    classic: ClassicCounts,
    /// The approximate memory use of the members, targets and indexes, in bytes.
    bytes: usize,

    // State that is not stored in the log.
    /// The version of the topic metadata against which `metadata_hash` was last checked.
    compared_version: Option<i64>,
    resolving: Option<Resolving>,
    timers: Deadlines,
}

/// A group's state, as DescribeGroups and ListGroups name it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupState {
    /// The group has no members.
    Empty,
    /// The target assignment is older than the group epoch.
    Assigning,
    /// Some members have not reached their target assignment yet.
    Reconciling,
    /// Every member has its target assignment.
    Stable,
}

impl GroupState {
    /// Kafka's name for the state.
    pub const fn name(self) -> &'static str {
        match self {
            GroupState::Empty => "Empty",
            GroupState::Assigning => "Assigning",
            GroupState::Reconciling => "Reconciling",
            GroupState::Stable => "Stable",
        }
    }
}

impl ConsumerGroup {
    /// Creates an empty group that has no records in the log yet.
    pub fn new(id: &str) -> ConsumerGroup {
        ConsumerGroup {
            id: id.to_string(),
            recorded: false,
            epoch: 1,
            metadata_hash: 0,
            target_epoch: 1,
            target_ms: 0,
            members: BTreeMap::new(),
            target: BTreeMap::new(),
            resolved: BTreeMap::new(),
            has_partition_metadata: false,
            static_members: BTreeMap::new(),
            owners: HashMap::new(),
            topics: BTreeMap::new(),
            regexes: BTreeMap::new(),
            assignors: BTreeMap::new(),
            classic: ClassicCounts::default(),
            bytes: 0,
            compared_version: None,
            resolving: None,
            timers: Deadlines::default(),
        }
    }

    /// The group id.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Whether the group has records in the log. A group that was created for a refused heartbeat
    /// has none, and the caller must drop it.
    pub fn is_recorded(&self) -> bool {
        self.recorded
    }

    /// The group epoch.
    pub fn epoch(&self) -> i32 {
        self.epoch
    }

    /// The epoch of the target assignment.
    pub fn target_epoch(&self) -> i32 {
        self.target_epoch
    }

    /// The members, by member id.
    pub fn members(&self) -> &BTreeMap<String, Member> {
        &self.members
    }

    /// The target assignment, by member id.
    pub fn target(&self) -> &BTreeMap<String, Partitions> {
        &self.target
    }

    /// Whether the group has no members.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Whether a member is subscribed to a topic, by name or expression. Offsets of such topics
    /// are not deleted (GROUP_SUBSCRIBED_TO_TOPIC) and do not expire.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        self.topics.contains_key(topic)
    }

    /// The approximate memory use in bytes, mostly member metadata.
    pub fn memory_bytes(&self) -> usize {
        self.bytes + size_of::<ConsumerGroup>() + self.id.len()
    }

    /// The group's state, derived from its members and epochs.
    pub fn state(&self) -> GroupState {
        if self.members.is_empty() {
            GroupState::Empty
        } else if self.epoch > self.target_epoch {
            GroupState::Assigning
        } else if self.members.values().all(|member| member.is_reconciled_to(self.target_epoch)) {
            GroupState::Stable
        } else {
            GroupState::Reconciling
        }
    }

    /// The owner of a partition, if a member has it.
    fn owner(&self, topic: Uuid, partition: i32) -> Option<&str> {
        self.owners.get(&topic)?.get(&partition).map(|id| &**id)
    }

    fn member(&self, id: &str) -> Result<&Member, GroupError> {
        self.members.get(id).ok_or_else(|| rules::unknown_member(&self.id, id))
    }

    fn static_member(&self, instance_id: &str) -> Option<&Member> {
        let id = self.static_members.get(instance_id)?;
        Some(self.members.get(id).expect("a static member is a member"))
    }
}
