//! The clients of the consumer group simulation.

use ringlog_wire::api::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use ringlog_wire::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicPartition,
};

use super::*;

pub(super) type Owned = BTreeSet<(Uuid, i32)>;

/// A simulated client.
#[derive(Debug, Default)]
pub(super) struct Actor {
    pub id: String,
    pub instance: Option<String>,
    pub classic: bool,
    pub topics: Vec<String>,
    pub regex: String,
    /// The member epoch, or 0 if the client has to join.
    pub epoch: i32,
    pub owned: Owned,
    /// The last assignment that the client received.
    pub told: Owned,
    /// The next heartbeat carries all fields, because a response was lost or a field has changed.
    pub full: bool,
    /// A classic member has to send JoinGroup (`rejoin`) or SyncGroup (`sync`) next.
    pub rejoin: bool,
    pub sync: bool,
    pub dead: bool,
    /// The group has fenced this member. A classic member may rejoin without knowing that.
    pub fenced: bool,
    pub silent_until_ms: i64,
}

impl Actor {
    pub fn reset(&mut self) {
        self.epoch = 0;
        self.owned.clear();
        self.told.clear();
        self.full = true;
        self.rejoin = true;
        self.sync = false;
        self.fenced = false;
    }
}

pub(super) fn pairs<'a>(target: impl Iterator<Item = (&'a Uuid, &'a BTreeSet<i32>)>) -> Owned {
    target.flat_map(|(topic, of)| of.iter().map(|partition| (*topic, *partition))).collect()
}

pub(super) fn lists(owned: &Owned) -> Vec<TopicPartitions> {
    let mut topics: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
    for (topic, partition) in owned {
        topics.entry(*topic).or_default().push(*partition);
    }
    let one = |(topic_id, partitions)| TopicPartitions { topic_id, partitions };
    topics.into_iter().map(one).collect()
}

pub(super) fn classic_join(actor: &Actor, world: &TestTopics) -> JoinGroupRequest {
    let owned = lists(&actor.owned).into_iter().filter_map(|topic| {
        let (name, _) = world.with_id(topic.topic_id)?;
        Some(TopicPartition { topic: name.to_string(), partitions: topic.partitions })
    });
    let subscription = ConsumerProtocolSubscription {
        topics: actor.topics.clone(),
        owned_partitions: owned.collect(),
        ..Default::default()
    };
    let metadata = subscription.to_bytes(1);
    JoinGroupRequest {
        group_id: "g".to_string(),
        member_id: actor.id.clone(),
        session_timeout_ms: 30_000,
        rebalance_timeout_ms: 20_000,
        protocol_type: "consumer".to_string(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".to_string(), metadata }],
        ..Default::default()
    }
}

pub(super) fn told_classic(assignment: &[u8], world: &TestTopics) -> Owned {
    let assignment = ConsumerProtocolAssignment::from_bytes(assignment).expect("an assignment");
    let mut told = Owned::new();
    for topic in assignment.assigned_partitions {
        let (id, _) = world.named(&topic.topic).expect("topics that exist");
        told.extend(topic.partitions.iter().map(|partition| (id, *partition)));
    }
    told
}
