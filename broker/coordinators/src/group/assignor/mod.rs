//! The server-side assignors of KIP-848, which compute a consumer group's target assignment.
//!
//! An assignor is a deterministic function of the members, their subscriptions, the previous
//! assignment and the partition counts. Members and topics are visited in id order. Kafka visits
//! members in hash order, so it may give a leftover partition to a different member.
//!
//! Invariants of every assignment: each partition of each topic with a subscriber has exactly one
//! member; no member has a partition of a topic that it is not subscribed to.

mod heterogeneous;
mod homogeneous;
mod range;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use ringlog_wire::Uuid;

/// Partition indexes by topic id. A topic without partitions has no entry.
pub type Partitions = BTreeMap<Uuid, BTreeSet<i32>>;

/// What an assignor knows of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberSpec {
    /// A static member's instance id.
    pub instance_id: Option<String>,
    /// The existing topics that the member subscribes to.
    pub subscribed: BTreeSet<Uuid>,
    /// The member's previous target assignment.
    pub assigned: Partitions,
}

/// What an assignor knows of a group.
#[derive(Clone, Debug, Default)]
pub struct GroupSpec {
    /// The members, by id.
    pub members: BTreeMap<String, MemberSpec>,
    /// The partition count of each topic that a member subscribes to.
    pub topics: BTreeMap<Uuid, i32>,
}

impl GroupSpec {
    /// Whether all members subscribe to the same topics.
    fn is_homogeneous(&self) -> bool {
        let mut subscriptions = self.members.values().map(|member| &member.subscribed);
        subscriptions.next().is_none_or(|first| subscriptions.all(|other| other == first))
    }
}

/// A server-side strategy for assigning partitions to members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assignor {
    /// Spreads partitions evenly over the members, and moves as few partitions as possible.
    Uniform,
    /// Gives each member a range of each topic's partitions. A member gets the same range of topics
    /// that have the same partition count and subscribers.
    Range,
}

impl Assignor {
    /// All assignors, with Kafka's default first.
    pub const ALL: [Assignor; 2] = [Assignor::Uniform, Assignor::Range];

    /// The name that clients and `group.consumer.assignors` use.
    pub const fn name(self) -> &'static str {
        ringlog_metadata::defaults::CONSUMER_ASSIGNORS[self as usize]
    }

    /// The assignor with this name, if there is one.
    pub fn named(name: &str) -> Option<Assignor> {
        Assignor::ALL.into_iter().find(|assignor| assignor.name() == name)
    }

    /// Computes the target assignment, with an entry (possibly empty) for every member.
    pub fn assign(self, group: &GroupSpec) -> BTreeMap<String, Partitions> {
        let subscribed = group.members.values().flat_map(|member| &member.subscribed);
        assert!(subscribed.clone().all(|topic| group.topics.contains_key(topic)));
        if group.members.is_empty() {
            return BTreeMap::new();
        }
        match (self, group.is_homogeneous()) {
            (Assignor::Range, _) => range::assign(group),
            (Assignor::Uniform, true) => homogeneous::assign(group),
            (Assignor::Uniform, false) => heterogeneous::assign(group),
        }
    }
}

/// The member's previous target, without unsubscribed topics and partitions that no longer exist.
fn still_subscribed(group: &GroupSpec, member: &MemberSpec) -> Partitions {
    let mut kept = Partitions::new();
    for (topic, partitions) in &member.assigned {
        let Some(&count) = group.topics.get(topic) else { continue };
        if member.subscribed.contains(topic) {
            let partitions: BTreeSet<i32> = partitions.range(0..count).copied().collect();
            if !partitions.is_empty() {
                kept.insert(*topic, partitions);
            }
        }
    }
    kept
}
