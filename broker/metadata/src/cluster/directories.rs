//! Keeps the directory assignments of this broker's replicas up to date in the metadata
//! (`broker/KRAFT.md` A6, C8).
//!
//! The controller elects a replica only if it is recorded in a directory that its broker has. So
//! replicas on a replaced disk are reported anew. And a replica whose log keeps failing is reported
//! as lost until it works again. The controller then takes it out of the ISR, and moves the
//! leadership if it led. Otherwise producers with acks=all would wait `replica.lag.time.max.ms`.
//!
//! A broker that [cannot write](Fitness) reports its replicas as lost too, but only those that have
//! a fit broker in their ISR. So nothing moves when all disks are slow or full.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_wire::Uuid;
use ringlog_wire::api::assign_replicas_to_dirs::{Directory, Partition, Topic};

use super::fitness::Fitness;
use crate::image::NO_LEADER;
use crate::{Image, TopicPartition, by_topic, names, tiering};

/// Kafka's id for the directory of a replica that cannot be used.
pub const DIRECTORY_LOST: Uuid = Uuid(2u128.to_be_bytes());

/// The first metadata version that records directories: 3.7-IV2.
const METADATA_VERSION_MIN: i16 = 17;

/// The most partitions that a controller takes in one request.
const PARTITIONS_MAX: usize = 2250;

/// How many milliseconds a log must be offline before its replica leaves the ISR. This allows 2
/// attempts to reopen the log.
const RESIGN_AFTER_MS: i64 = 3000;

/// Why a replica is watched.
#[derive(Clone, Copy, Default, PartialEq)]
enum Watch {
    /// The replica's metadata has changed.
    #[default]
    Changed,
    /// Its log has been offline since this time, in milliseconds.
    OfflineSince(i64),
    /// The replica was reported to be in this broker's directory.
    Reported,
}

/// The replicas whose recorded directory may have to change.
pub struct Directories {
    node_id: i32,
    directory: Uuid,
    has_bucket: bool,
    watched: BTreeMap<TopicPartition, Watch>,
    fitness: Fitness,
    /// The other brokers that are known to be fit, while this one cannot write.
    fit_brokers: BTreeSet<i32>,
}

impl Directories {
    /// For the broker `node_id`, whose only log directory is `directory`. `has_bucket` says whether
    /// it has `--remote-storage`.
    pub fn new(node_id: i32, directory: Uuid, has_bucket: bool) -> Directories {
        let (watched, fitness, fit_brokers) = Default::default();
        Directories { node_id, directory, has_bucket, watched, fitness, fit_brokers }
    }

    /// Notes whether this broker can write, and which other brokers can.
    pub fn set_fitness(&mut self, image: &Image, fitness: Fitness, fit_brokers: BTreeSet<i32>) {
        if fitness != self.fitness && fitness.problem().is_some() {
            for topic in image.topics.values() {
                for &index in topic.partitions.keys() {
                    self.watch(TopicPartition { topic: topic.id, index });
                }
            }
        }
        (self.fitness, self.fit_brokers) = (fitness, fit_brokers);
    }

    /// Notes a partition that has changed or is offline.
    pub fn watch(&mut self, of: TopicPartition) {
        self.watched.entry(of).or_default();
    }

    /// The directory assignments that the image lacks. Each is returned again until the image has
    /// it.
    pub fn missing(
        &mut self,
        now_ms: i64,
        image: &Image,
        is_offline: impl Fn(TopicPartition) -> bool,
    ) -> Vec<Directory> {
        let (mut here, mut again, mut lost) = (Vec::new(), Vec::new(), Vec::new());
        self.watched.retain(|&of, watch| {
            let Some(partition) = image.partition(of.topic, of.index) else { return false };
            let replica = partition.replicas.iter().position(|id| *id == self.node_id);
            let Some(recorded) = replica.map(|at| partition.directories[at]) else { return false };
            let is_withheld = |name| tiering::is_withheld(image, name, self.has_bucket);
            let is_tiered = || image.topic(of.topic).is_some_and(|it| is_withheld(&it.name));
            let can_write = self.fitness.problem().is_none();
            let is_successor =
                |id: &i32| *id != self.node_id && (can_write || self.fit_brokers.contains(id));
            let can_leave =
                partition.isr.contains(&self.node_id) && partition.isr.iter().any(is_successor);
            let stands_back = match self.fitness {
                Fitness::Fit => false,
                Fitness::Stalled => true,
                // A leader that serves only reads is better than none.
                _ if partition.leader == NO_LEADER => false,
                Fitness::Doubtful => recorded == DIRECTORY_LOST,
                // The coordinators go on writing into the margin of the disk.
                Fitness::Full => {
                    image.topic(of.topic).is_some_and(|it| !names::is_internal(&it.name))
                }
            };
            match (is_offline(of), *watch) {
                // It will not come back, so it must not be elected from outside the ISR either. The
                // last eligible replica stays, or nobody would be elected when it is usable again.
                (true, _) if is_tiered() => {
                    let mut eligible = partition.isr.iter().chain(&partition.elr);
                    let has_successor = eligible.any(|id| *id != self.node_id);
                    lost.extend((has_successor && recorded != DIRECTORY_LOST).then_some(of));
                }
                (true, Watch::OfflineSince(since_ms)) => {
                    lost.extend((can_leave && now_ms - since_ms >= RESIGN_AFTER_MS).then_some(of));
                }
                (true, _) => *watch = Watch::OfflineSince(now_ms),
                // An Apache leader takes a lost replica back while its partition is idle. To report
                // it again would change the ISR every second.
                (false, _) if stands_back => {
                    lost.extend((can_leave && recorded != DIRECTORY_LOST).then_some(of));
                }
                (false, _) if recorded != self.directory => {
                    *watch = Watch::Reported;
                    here.push(of);
                }
                // Kafka's controller elects by the directory that it had before the request, so
                // only a repeated report makes this replica the leader.
                (false, Watch::Reported) if partition.leader == NO_LEADER => again.push(of),
                (false, _) => return false,
            }
            true
        });
        here.append(&mut again);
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
