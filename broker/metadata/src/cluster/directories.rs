//! Keeps the directory assignments of this broker's replicas up to date in the metadata
//! (`broker/KRAFT.md` A6, C8).
//!
//! The controller elects a replica only if it is recorded in a directory that its broker has. So
//! replicas on a replaced disk are reported anew. And a replica whose log keeps failing is reported
//! as lost until it works again. The controller then takes it out of the ISR, and moves the
//! leadership if it led. Otherwise producers with acks=all would wait `replica.lag.time.max.ms`.
//!
//! A directory that [cannot be written](WriteHealth) has its replicas reported as lost too, but
//! only where that makes the partition more available. So nothing moves when most disks are slow or
//! full.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use ringlog_ids::DirIndex;
use ringlog_wire::Uuid;
use ringlog_wire::api::assign_replicas_to_dirs::{Directory, Partition, Topic};

use super::write_health::WriteHealth;
use crate::broker_config::MOVE_RATE;
use crate::image::NO_LEADER;
use crate::topic_config::ConfigSources;
use crate::{
    InvalidSetting, MetadataImage, PartitionImage, TopicPartition, by_topic, names, tiering,
};

/// Kafka's id for the directory of a replica that cannot be used.
pub const DIRECTORY_LOST: Uuid = Uuid(2u128.to_be_bytes());

/// The first metadata version that records directories: 3.7-IV2.
pub(super) const METADATA_VERSION_MIN: i16 = 17;

/// The most partitions that a controller takes in one request.
const PARTITIONS_MAX: usize = 2250;

/// How many milliseconds a log must be offline before its replica leaves the ISR. This allows 2
/// attempts to reopen the log.
const RESIGN_AFTER_MS: i64 = 3000;

/// After this many milliseconds, a stalled or full leader hands over even if the ISR becomes too
/// small for acks=all. By default, Kafka gives a follower as long (`replica.lag.time.max.ms`).
const LASTING_MS: i64 = 30_000;

/// The setting that names the directories which get no new replicas (KIP-1066).
pub const CORDONED: &str = "cordoned.log.dirs";

fn setting<'a>(sources: ConfigSources<'a>, name: &str) -> Option<&'a str> {
    let ConfigSources { image, statics, node_id } = sources;
    let dynamic = image.broker_config(node_id, name).or_else(|| image.cluster_config(name));
    dynamic.or_else(|| statics.get(name).map(String::as_str))
}

fn items(list: &str) -> impl Iterator<Item = &str> + Clone {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

fn is_same_path(one: &Path, other: &Path) -> bool {
    std::path::absolute(one).ok() == std::path::absolute(other).ok()
}

/// Whether the log directory at `path` is cordoned.
pub fn is_cordoned(sources: ConfigSources<'_>, path: &str) -> bool {
    let mut cordoned = items(setting(sources, CORDONED).unwrap_or_default());
    cordoned.any(|item| item == "*" || is_same_path(item.as_ref(), path.as_ref()))
}

/// Checks a value of [`CORDONED`] for a broker that has these `log_dirs`.
///
/// # Errors
/// A sentence that says what is wrong.
pub fn check_cordoned(value: &str, log_dirs: &[PathBuf]) -> Result<(), InvalidSetting> {
    let is_known = |item: &&str| log_dirs.iter().any(|dir| is_same_path(dir, item.as_ref()));
    match items(value).find(|item| !is_known(item)) {
        Some("*") if items(value).count() == 1 => Ok(()),
        Some(item) => Err(InvalidSetting(format!(
            "{CORDONED} must be * or a part of log.dirs, which lacks {item}."
        ))),
        None => Ok(()),
    }
}

/// A line for the log if the cordon names a path that is not among the broker's `log_dirs`. That
/// happens when a cordoned directory gets another path.
pub fn cordon_warning(sources: ConfigSources<'_>, log_dirs: &[PathBuf]) -> Option<String> {
    let why = check_cordoned(setting(sources, CORDONED)?, log_dirs).err()?;
    Some(format!(
        "{why} If that directory has a new path, it is no longer cordoned: set the cordon again. \
         Otherwise remove the path from the setting"
    ))
}

/// The most bytes per second that a broker may copy between its directories, if there is a limit.
pub fn move_rate(sources: ConfigSources<'_>) -> Option<i64> {
    let rate = setting(sources, MOVE_RATE)?;
    rate.trim().parse().ok().filter(|rate| *rate < i64::MAX).map(|rate: i64| rate.max(1))
}

/// Why a replica is watched.
#[derive(Clone, Copy, Default, PartialEq)]
enum ReplicaWatchReason {
    /// The replica's metadata has changed.
    #[default]
    Changed,
    /// Its log has been offline since this time, in milliseconds.
    OfflineSince(i64),
    /// The replica was reported to be in one of this broker's directories.
    Reported,
}

/// The other brokers that can write, each with the ids of its log directories that cannot.
pub type FitBrokers = BTreeMap<i32, Vec<Uuid>>;

/// How well one log directory works.
#[derive(Clone, Copy, Default)]
struct LogDirCondition {
    write_health: WriteHealth,
    /// Since when the directory has had this write health, in milliseconds.
    since_ms: i64,
}

impl LogDirCondition {
    /// Whether a partition becomes more available if its replica in this directory leaves the ISR.
    /// `successors` counts the other in-sync replicas that can write.
    fn is_worth_leaving(
        self,
        now_ms: i64,
        duty: ReplicaDuty,
        successors: usize,
        min_isr: usize,
    ) -> bool {
        let needed = match (self.write_health, duty) {
            // The replica is broken, so any other one serves at least the consumers better.
            (WriteHealth::Fit | WriteHealth::Doubtful | WriteHealth::Failed, _)
            | (_, ReplicaDuty::OfflineLeader) => 1,
            (_, ReplicaDuty::Leader) if now_ms - self.since_ms >= LASTING_MS => 1,
            // With too small an ISR, the writes that now wait for the disk would be refused.
            (
                WriteHealth::Full | WriteHealth::Stalled,
                ReplicaDuty::Leader | ReplicaDuty::Follower,
            ) => min_isr,
        };
        successors >= needed
    }
}

/// What an in-sync replica does for its partition.
#[derive(Clone, Copy)]
enum ReplicaDuty {
    Follower,
    Leader,
    /// It leads, but its log has failed.
    OfflineLeader,
}

/// The replicas whose recorded directory may have to change.
pub struct DirAssignmentTracker {
    node_id: i32,
    ids: Vec<Uuid>,
    has_bucket: bool,
    watched: BTreeMap<TopicPartition, ReplicaWatchReason>,
    /// For each of `ids`.
    conditions: Vec<LogDirCondition>,
    /// They are known only while this broker cannot write.
    fit_brokers: FitBrokers,
}

impl DirAssignmentTracker {
    /// For the broker `node_id`, whose log directories have these `ids`. `has_bucket` says whether
    /// it has `--remote-storage`.
    pub fn new(node_id: i32, ids: Vec<Uuid>, has_bucket: bool) -> DirAssignmentTracker {
        DirAssignmentTracker {
            node_id,
            conditions: vec![LogDirCondition::default(); ids.len()],
            ids,
            has_bucket,
            watched: BTreeMap::new(),
            fit_brokers: FitBrokers::new(),
        }
    }

    /// Notes which directories can be written, and which other brokers can write.
    pub fn set_write_health(
        &mut self,
        now_ms: i64,
        image: &MetadataImage,
        of_dirs: impl Iterator<Item = WriteHealth>,
        fit_brokers: FitBrokers,
    ) {
        self.fit_brokers = fit_brokers;
        for (dir, write_health) in of_dirs.enumerate() {
            let before = self.conditions[dir].write_health;
            if write_health == before {
                continue;
            }
            self.conditions[dir] = LogDirCondition { write_health, since_ms: now_ms };
            if write_health.problem().is_some() {
                for topic in image.topics.values() {
                    for &index in topic.partitions.keys() {
                        self.watch(TopicPartition { topic: topic.id, index });
                    }
                }
            } else if before == WriteHealth::Failed {
                // The logs get time to reopen on the disk that works again.
                for watch in self.watched.values_mut() {
                    if let ReplicaWatchReason::OfflineSince(since_ms) = watch {
                        *since_ms = now_ms;
                    }
                }
            }
        }
    }

    /// Notes a partition that has changed or is offline.
    pub fn watch(&mut self, topic_partition: TopicPartition) {
        self.watched.entry(topic_partition).or_default();
    }

    /// The directory assignments that the image lacks. Each is returned again until the image has
    /// it. `dir_of` gives the position of a replica's directory, if the replica has one.
    pub fn missing(
        &mut self,
        now_ms: i64,
        sources: ConfigSources<'_>,
        is_offline: impl Fn(TopicPartition) -> bool,
        dir_of: impl Fn(TopicPartition) -> Option<DirIndex>,
    ) -> Vec<Directory> {
        let image = sources.image;
        let mut here = Vec::new();
        let mut again = Vec::new();
        let mut lost = Vec::new();
        self.watched.retain(|&topic_partition, watch| {
            let Some(topic) = image.topic(topic_partition.topic) else { return false };
            let Some(partition) = topic.partitions.get(&topic_partition.index) else {
                return false;
            };
            let replica = partition.replicas.iter().position(|id| *id == self.node_id);
            let Some(recorded) = replica.map(|at| partition.directories[at]) else { return false };
            let is_tiered = || tiering::is_withheld(image, &topic.name, self.has_bucket);
            let dir = dir_of(topic_partition);
            let condition = dir.map(|dir| self.conditions[dir]).unwrap_or_default();
            let is_successor = |(id, directory): &(&i32, &Uuid)| {
                let is_fit = self.fit_brokers.get(id).is_some_and(|it| !it.contains(directory));
                **id != self.node_id
                    && partition.isr.contains(id)
                    && (is_fit || condition.write_health.problem().is_none())
            };
            let should_leave = || {
                let duty = if partition.leader != self.node_id {
                    ReplicaDuty::Follower
                } else if is_offline(topic_partition) {
                    ReplicaDuty::OfflineLeader
                } else {
                    ReplicaDuty::Leader
                };
                let replicas = partition.replicas.iter().zip(&partition.directories);
                let successors = replicas.filter(is_successor).count();
                let min_isr = sources.min_isr(&topic.name, partition.replicas.len());
                partition.isr.contains(&self.node_id)
                    && condition.is_worth_leaving(now_ms, duty, successors, min_isr)
            };
            let stands_back = stands_back(condition.write_health, &topic.name, partition, recorded);
            match (is_offline(topic_partition), *watch) {
                // It will not come back, so it must not be elected from outside the ISR either. The
                // last eligible replica stays, or nobody would be elected when it is usable again.
                (true, _) if is_tiered() => {
                    let mut eligible = partition.isr.iter().chain(&partition.elr);
                    let has_successor = eligible.any(|id| *id != self.node_id);
                    if has_successor && recorded != DIRECTORY_LOST {
                        lost.push(topic_partition);
                    }
                }
                (true, ReplicaWatchReason::OfflineSince(since_ms)) => {
                    let is_overdue = now_ms - since_ms >= RESIGN_AFTER_MS;
                    if is_overdue && should_leave() {
                        lost.push(topic_partition);
                    }
                }
                (true, _) => *watch = ReplicaWatchReason::OfflineSince(now_ms),
                // An Apache leader takes a lost replica back while its partition is idle. To report
                // it again would change the ISR every second.
                (false, _) if stands_back => {
                    if recorded != DIRECTORY_LOST && should_leave() {
                        lost.push(topic_partition);
                    }
                }
                // Its shard has yet to create it.
                (false, _) if dir.is_none() => {}
                (false, _) if dir.is_some_and(|dir| recorded != self.ids[dir]) => {
                    *watch = ReplicaWatchReason::Reported;
                    here.extend(dir.map(|dir| (dir, topic_partition)));
                }
                // Kafka's controller elects by the directory that it had before the request, so
                // only a repeated report makes this replica the leader.
                (false, ReplicaWatchReason::Reported) if partition.leader == NO_LEADER => {
                    again.extend(dir.map(|dir| (dir, topic_partition)))
                }
                (false, _) => return false,
            }
            true
        });
        here.append(&mut again);
        if image.metadata_version() < Some(METADATA_VERSION_MIN) {
            return Vec::new();
        }
        let mut by_id = BTreeMap::<_, Vec<_>>::new();
        let here = here
            .into_iter()
            .map(|(dir, topic_partition)| (self.ids[dir], topic_partition))
            .take(PARTITIONS_MAX / 2);
        let lost = lost
            .into_iter()
            .map(|topic_partition| (DIRECTORY_LOST, topic_partition))
            .take(PARTITIONS_MAX / 2);
        for (id, topic_partition) in here.chain(lost) {
            by_id
                .entry(id)
                .or_default()
                .push((topic_partition, Partition { partition_index: topic_partition.index }));
        }
        let directory = |(id, partitions): (Uuid, Vec<_>)| {
            let topic = |topic_id, partitions| Topic { topic_id, partitions };
            Directory { id, topics: by_topic(partitions, topic) }
        };
        by_id.into_iter().rev().map(directory).collect()
    }
}

/// Whether a replica should leave its partition to the others, because of its directory's
/// `write_health`.
fn stands_back(
    write_health: WriteHealth,
    topic: &str,
    partition: &PartitionImage,
    recorded: Uuid,
) -> bool {
    match write_health {
        WriteHealth::Fit => false,
        WriteHealth::Stalled | WriteHealth::Failed => true,
        // A leader that serves only reads is better than none.
        _ if partition.leader == NO_LEADER => false,
        WriteHealth::Doubtful => recorded == DIRECTORY_LOST,
        // The coordinators go on writing into the margin of the disk.
        WriteHealth::Full => !names::is_internal(topic),
    }
}
