//! Compares the brokers' disks with the bucket.

use std::collections::BTreeMap;

use ringlog_shard::fs::DataDir;
use ringlog_shard::sim;
use ringlog_wire::batch::BatchHeader;

use super::Tiered;
use super::audit::PartitionId;
use super::coverage::{Path, reach};
use crate::clients::Target;
use crate::cluster::broker::{Broker, DATA_DIR};
use crate::cluster::replicas::{first_segment, read_log};
use crate::history::{History, Partition};

/// A directory of one of the clients' partitions.
struct Replica<'a> {
    broker: &'a Broker,
    of: Partition,
    dir: String,
}

impl Replica<'_> {
    fn id(&self) -> PartitionId {
        (self.of.topic_id, self.of.index)
    }

    fn describe(&self) -> String {
        format!("{} on broker {}", self.dir, self.broker.id)
    }
}

/// The replicas of the partitions that were written to, unless their topics are to be deleted.
fn replicas<'a>(cluster: &'a Tiered, history: &History) -> Vec<Replica<'a>> {
    let mut partitions: Vec<_> = history.batches.iter().map(|batch| batch.partition).collect();
    partitions.sort();
    partitions.dedup();
    partitions.retain(|of| !history.topics[&of.topic_id].delete_requested);
    let replica = |broker: &'a Broker, of: Partition| {
        let dir = format!("{}-{}", of.topic, of.index);
        let path = format!("{DATA_DIR}/{dir}/partition.metadata");
        let text = broker.machine.inspect(|| DataDir::create("/")?.read_file(&path)).ok()?;
        let is_own = String::from_utf8_lossy(&text).contains(&of.topic_id.to_string());
        is_own.then_some(Replica { broker, of, dir })
    };
    let of_broker = |broker| partitions.iter().filter_map(move |of| replica(broker, *of));
    cluster.brokers().iter().flat_map(of_broker).collect()
}

/// Rule T3: no replica has deleted records that the manifest lacks, unless they have left the log.
pub fn check_freed(cluster: &Tiered) {
    let history = cluster.history().borrow();
    let audit = cluster.bucket.audit.borrow();
    for replica in replicas(cluster, &history) {
        let Some(first) = first_segment(replica.broker, &replica.dir) else { continue };
        let uploaded = audit.partitions.get(&replica.id());
        let (start, end) = uploaded.map_or((0, 0), |it| (it.manifest.log_start, it.highest_end));
        assert!(
            first <= end.max(history.deleted_before(replica.of.topic, replica.of.index))
                || (history.has_retention() && cluster.may_expire_locally.get()),
            "disks: {} begins at {first} at {:?}, and the manifest ends at {end}",
            replica.describe(),
            sim::elapsed()
        );
        if (start + 1..=end).contains(&first) {
            reach(Path::Free);
        }
    }
}

/// Describes a replica that still has records which could leave its disk, if there is one. Each
/// partition must have been read to its end.
pub fn excess(cluster: &Tiered) -> Option<String> {
    let history = cluster.history().borrow();
    replicas(cluster, &history).into_iter().find_map(|replica| {
        let read = history.reads.get(&replica.of)?.last()?;
        // After an allowed loss a transaction can stay open for ever, and that stops the uploads.
        let end = Some(read.high_watermark).filter(|end| *end == read.last_stable)?;
        let first = first_segment(replica.broker, &replica.dir).unwrap_or(end);
        (first < end).then(|| format!("{} still has {first}..{end}", replica.describe()))
    })
}

/// The batches that the replicas had on their disks at one moment.
pub struct Copies(Vec<(PartitionId, String, BTreeMap<i64, BatchHeader>)>);

impl Copies {
    /// All replicas must be in sync.
    pub fn take(cluster: &Tiered) -> Copies {
        let history = cluster.history().borrow();
        let copy = |replica: Replica<'_>| {
            let log = read_log(replica.broker, &replica.dir, 0).into_iter();
            (replica.id(), replica.describe(), log.map(|(at, (header, _))| (at, header)).collect())
        };
        Copies(replicas(cluster, &history).into_iter().map(copy).collect())
    }

    /// Rule T4: the replicas had the same batches as the bucket has now.
    pub fn compare(&self, cluster: &Tiered) {
        let audit = cluster.bucket.audit.borrow();
        for (of, replica, batches) in &self.0 {
            let Some(uploaded) = audit.partitions.get(of) else { continue };
            let offsets = uploaded.manifest.log_start..uploaded.manifest.end_offset;
            for (offset, header) in batches.range(offsets) {
                let is_same = uploaded.batches.get(offset) == Some(header);
                assert!(is_same, "disks: {replica} and the bucket differ at offset {offset}");
            }
        }
    }
}
