//! A broker's side of a KRaft cluster (`broker/KRAFT.md` C and D). Each machine makes requests and
//! takes responses; the node carries them. The rules of replication are in [`crate::partition`].

pub mod admission;
pub mod availability;
pub mod changes;
pub mod directories;
pub mod fair_queue;
pub mod fitness;
pub mod holds;
pub mod isr_changes;
pub mod membership;
pub mod observer;
pub mod survey;
#[cfg(test)]
mod tests;
pub mod throttle;

use ringlog_wire::Uuid;

use crate::partition::TopicPartition;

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
