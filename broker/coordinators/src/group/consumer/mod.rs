//! Consumer groups (KIP-848): membership, the target assignment, and reconciliation.
//!
//! ```text
//! heartbeat ── validate ─ subscribe ─ group epoch ─ target ─ reconcile ─→ records, answer
//! leave/timers ── fence ────────────→ records
//! records ── replay ─→ the group's state
//! ```
//!
//! The [group epoch](super::membership) advances when a subscription or a topic changes. A
//! partition that moves is given to its new owner only after the old owner's heartbeat no longer
//! lists it.
//!
//! Invariants:
//! * The records define the state: a step applies its own records through
//!   `ConsumerGroup::replay`, as a restart does. Only timers, regex resolution in progress and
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
mod target;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use ringlog_wire::Uuid;

use super::counts::NameCounts;
use super::membership::ModernGroup;
use super::{ClientInfo, GroupError};
use resolving::RegexResolution;

pub use config::{ConsumerGroupConfig, MigrationPolicy};
pub(super) use member::{ConsumerGroupMember, MemberState};
pub(super) use routing::refused;
pub(super) use snapshot::{ClassicMember, ClassicSnapshot, DowngradedGroup};
pub(super) use step::{ConsumerGroupContext, GroupOutcome};

/// The topics that a regular expression matched when it was last resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ResolvedRegex {
    topics: BTreeSet<String>,
    version: i64,
    timestamp: i64,
}

/// The state machine of one consumer group.
pub(super) type ConsumerGroup = ModernGroup<ConsumerGroupData>;

/// The state that only a consumer group has.
#[derive(Debug, Default)]
pub(super) struct ConsumerGroupData {
    resolved: BTreeMap<String, ResolvedRegex>,
    /// Whether the log has a partition metadata record from Kafka before 4.1, which must be
    /// deleted.
    has_partition_metadata: bool,

    // Indexes derived from the members.
    static_members: BTreeMap<String, String>,
    /// The member that owns each partition, including partitions pending revocation.
    owners: HashMap<Uuid, BTreeMap<i32, Arc<str>>>,
    /// For each topic, the members that name it plus the regular expressions that match it.
    topics: NameCounts,
    regexes: NameCounts,
    assignors: NameCounts,
    classic_members: usize,
    /// The number of classic members that support each protocol.
    classic_protocols: NameCounts,

    // State that is not stored in the log.
    resolving: Option<RegexResolution>,
}

impl ConsumerGroup {
    /// The owner of a partition, if a member has it.
    fn owner(&self, topic: Uuid, partition: i32) -> Option<&str> {
        self.own.owners.get(&topic)?.get(&partition).map(|id| &**id)
    }

    fn static_member(&self, instance_id: &str) -> Option<&ConsumerGroupMember> {
        let id = self.own.static_members.get(instance_id)?;
        Some(self.members.get(id).expect("a static member is a member"))
    }
}
