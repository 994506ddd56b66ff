//! Keeps the metadata true about where this broker's replicas are (`broker/KRAFT.md` A6, C8).
//!
//! The controller elects a replica only if it is recorded in a directory that its broker has. So
//! replicas on a replaced disk are reported anew. And a leader whose log keeps failing reports that
//! replica as lost until it works again, which moves the leadership of this partition alone.

use std::collections::BTreeMap;

use ringlog_wire::Uuid;
use ringlog_wire::api::assign_replicas_to_dirs::{Directory, Partition, Topic};

use super::by_topic;
use crate::metadata::Image;
use crate::partition::TopicPartition;

/// Kafka's id for the directory of a replica that cannot be used.
pub const DIRECTORY_LOST: Uuid = Uuid(2u128.to_be_bytes());

/// The first metadata version that records directories: 3.7-IV2.
const METADATA_VERSION_MIN: i16 = 17;

/// The most partitions that a controller takes in one request.
const PARTITIONS_MAX: usize = 2250;

/// How long a leader's log is offline before it gives way: two attempts to reopen it.
const RESIGN_AFTER_MS: i64 = 3000;

/// The replicas whose recorded directory may have to change.
pub struct Directories {
    node_id: i32,
    directory: Uuid,
    /// Each with the time since which it is offline.
    watched: BTreeMap<TopicPartition, Option<i64>>,
}

impl Directories {
    /// For the broker `node_id`, whose only log directory is `directory`.
    pub fn new(node_id: i32, directory: Uuid) -> Directories {
        Directories { node_id, directory, watched: BTreeMap::new() }
    }

    /// Notes a partition that has changed or is offline.
    pub fn watch(&mut self, of: TopicPartition) {
        self.watched.entry(of).or_default();
    }

    /// The assignments that the image lacks. They are returned until it has them.
    pub fn missing(
        &mut self,
        now_ms: i64,
        image: &Image,
        is_offline: impl Fn(TopicPartition) -> bool,
    ) -> Vec<Directory> {
        let (mut here, mut lost) = (Vec::new(), Vec::new());
        self.watched.retain(|&of, offline_since_ms| {
            let Some(partition) = image.partition(of.topic, of.index) else { return false };
            let replica = partition.replicas.iter().position(|id| *id == self.node_id);
            let Some(recorded) = replica.map(|at| partition.directories[at]) else { return false };
            if !is_offline(of) {
                *offline_since_ms = None;
                here.extend((recorded != self.directory).then_some(of));
                return recorded != self.directory;
            }
            let is_lasting = now_ms - *offline_since_ms.get_or_insert(now_ms) >= RESIGN_AFTER_MS;
            if is_lasting && partition.leader == self.node_id && partition.isr.len() > 1 {
                lost.push(of);
            }
            true
        });
        if image.metadata_version() < Some(METADATA_VERSION_MIN) {
            return Vec::new();
        }
        let directory = |(id, replicas): (Uuid, Vec<TopicPartition>)| {
            let replicas = replicas.into_iter().take(PARTITIONS_MAX / 2);
            let partitions = replicas.map(|of| (of, Partition { partition_index: of.index }));
            let topics =
                by_topic(partitions, |topic_id, partitions| Topic { topic_id, partitions });
            (!topics.is_empty()).then_some(Directory { id, topics })
        };
        [(self.directory, here), (DIRECTORY_LOST, lost)].into_iter().filter_map(directory).collect()
    }
}
