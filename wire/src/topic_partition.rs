//! Identifies a partition by its topic's id and its index.

use crate::Uuid;
use crate::link::StreamId;

/// One partition of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// The topic's id.
    pub topic: Uuid,
    /// The partition's index.
    pub index: i32,
}

impl TopicPartition {
    /// The id of this partition's stream with the number `serial` on a peer link.
    pub fn stream(self, serial: u32) -> StreamId {
        StreamId { topic: self.topic.0, index: self.index, serial }
    }
}

impl From<StreamId> for TopicPartition {
    fn from(stream: StreamId) -> TopicPartition {
        TopicPartition { topic: Uuid(stream.topic), index: stream.index }
    }
}

/// Groups neighbouring partitions of one topic, as requests list them.
pub fn by_topic<P, T>(
    partitions: impl IntoIterator<Item = (TopicPartition, P)>,
    topic: impl Fn(Uuid, Vec<P>) -> T,
) -> Vec<T> {
    let mut groups: Vec<(Uuid, Vec<P>)> = Vec::new();
    for (of, partition) in partitions {
        match groups.last_mut() {
            Some((id, group)) if *id == of.topic => group.push(partition),
            _ => groups.push((of.topic, vec![partition])),
        }
    }
    groups.into_iter().map(|(id, group)| topic(id, group)).collect()
}
