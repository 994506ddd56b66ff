//! The invariants that clients cannot see, checked in the brokers' files:
//! - Every replica that the controller could elect has what is committed.
//! - In the end, all replicas of a partition have the same bytes.

use std::collections::BTreeMap;
use std::convert::Infallible;

use ringlog_dirs::blocking::BlockingDisk;
use ringlog_metadata::names::SHARE_STATE_TOPIC;
use ringlog_shard::fs::DataDir;
use ringlog_shard::sim;
use ringlog_storage::checkpoint::partition::{PARTITION_METADATA, PartitionMetadata};
use ringlog_storage::journal::{self, JournalFiles};
use ringlog_wire::batch::{Batch, BatchHeader};

use super::Cluster;
use super::broker::{Broker, DATA_DIR};
use crate::history::{History, Partition};
use crate::tier::bucket;

/// Enough bytes for a batch's header.
const HEADER_BYTES: usize = 61;

/// What the journals have for the directory `name`: each segment's base offset, a position, and
/// the bytes there.
fn journaled(name: &str) -> Option<Vec<(i64, usize, Vec<u8>)>> {
    let root = DataDir::create("/").expect("it exists");
    let metadata = root.read_file(format!("{DATA_DIR}/{name}/{PARTITION_METADATA}")).ok()?;
    let topic = PartitionMetadata::parse(&metadata).ok()?.topic_id.parse().ok()?;
    let log = (topic, name.rsplit_once('-')?.1.parse().ok()?);
    let data = DataDir::create(format!("/{DATA_DIR}")).expect("it exists");
    let files = JournalFiles::find(&mut BlockingDisk(data.clone())).ok()?;
    let snapshots = data.list(name).ok()?.into_iter();
    let flushed = snapshots.filter_map(|it| it.name.strip_suffix(".snapshot")?.parse().ok()).max();
    let mut found = Vec::new();
    for (name, paths) in files.journals {
        let read_at = |path: &str, at, into: &mut [u8]| data.read_at(path, at, into).or(Ok(0));
        let Ok(_) = journal::read::<Infallible>(name, &paths, &files.fences, read_at, |portion| {
            for it in portion.get(&log).into_iter().flatten() {
                if Some(it.end_offset) > flushed {
                    found.push((it.base_offset, it.position as usize, it.bytes.to_vec()));
                }
            }
            Ok(())
        });
    }
    Some(found)
}

/// Reads the batches at or after offset `from` in a broker's directory `name`, by base offset.
/// They include those that a replay of the journals would add.
pub fn read_log(broker: &Broker, name: &str, from: i64) -> BTreeMap<i64, (BatchHeader, Vec<u8>)> {
    broker.machine.inspect(|| {
        let root = DataDir::create("/").expect("it exists");
        let dir = format!("{DATA_DIR}/{name}");
        let mut batches = BTreeMap::new();
        let journaled = journaled(name).unwrap_or_default();
        for entry in root.list(&dir).unwrap_or_default().iter().rev() {
            let Some(base_offset) = entry.name.strip_suffix(".log") else { continue };
            let base_offset: i64 = base_offset.parse().expect("a segment's name");
            let mut file =
                root.read_file(format!("{dir}/{}", entry.name)).expect("no fault strikes");
            for (_, at, bytes) in journaled.iter().filter(|it| it.0 == base_offset) {
                file.resize(file.len().max(at + bytes.len()), 0);
                file[*at..][..bytes.len()].copy_from_slice(bytes);
            }
            let mut rest = &file[..];
            while let Ok((batch, after)) = Batch::parse(rest) {
                let header = *batch.header();
                if header.base_offset >= from && batch.verify_crc().is_ok() {
                    batches.insert(header.base_offset, (header, rest[..header.size()].to_vec()));
                }
                rest = after;
            }
            if base_offset <= from {
                break;
            }
        }
        batches
    })
}

/// The offset and checksum of each partition's last batch that was acknowledged or read.
fn last_committed(history: &History) -> BTreeMap<Partition, (i64, u32)> {
    let acknowledged = history
        .batches
        .iter()
        .filter_map(|it| Some((it.partition, (it.acknowledged.as_ref()?.0, it.header.crc))));
    let read = history.reads.iter().filter_map(|(partition, reads)| {
        let header = reads.iter().rev().find_map(|read| read.batches.last())?.header;
        Some((*partition, (header.base_offset, header.crc)))
    });
    let mut last = BTreeMap::new();
    for (partition, batch) in acknowledged.chain(read) {
        last.entry(partition).and_modify(|it| *it = batch.max(*it)).or_insert(batch);
    }
    last
}

/// Corrupts the first batch of the broker's last non-empty segment in each partition in use.
pub fn rot(cluster: &Cluster, broker: &Broker) {
    for of in last_committed(&cluster.history.borrow()).keys() {
        rot_log(broker, &format!("{}-{}", of.topic, of.index));
    }
}

/// Corrupts the first batch in the last segment of a replica such as `orders-0`.
pub fn rot_log(broker: &Broker, name: &str) {
    broker.machine.inspect(|| {
        let root = DataDir::create("/").expect("it exists");
        let dir = format!("{DATA_DIR}/{name}");
        let files = root.list(&dir).unwrap_or_default();
        if let Some(file) = files.iter().rfind(|it| it.name.ends_with(".log") && it.bytes > 0) {
            let path = format!("{dir}/{}", file.name);
            root.write_at(&path, HEADER_BYTES as u64, b"rot")
                .and_then(|()| root.sync_file(&path))
                .expect("no fault strikes");
        }
    });
}

/// The base offset of the first segment in a broker's directory `name`, if there is one.
pub fn first_segment(broker: &Broker, name: &str) -> Option<i64> {
    broker.machine.inspect(|| {
        let files = DataDir::create("/").ok()?.list(format!("{DATA_DIR}/{name}")).ok()?;
        files.iter().find_map(|file| file.name.strip_suffix(".log")?.parse().ok())
    })
}

/// The state in which each replica was last checked: the committed offset, the partition epoch and
/// the broker's process. The replica's files are read again only when one of these changes.
pub type Verified = BTreeMap<(Partition, i32), (i64, i32, u64)>;

pub fn check_electable(cluster: &Cluster) {
    let history = cluster.history.borrow();
    let controller = cluster.controller.borrow();
    if history.may_have_lost(sim::elapsed()) {
        return;
    }
    for (of, (offset, crc)) in last_committed(&history) {
        let Some(topic) = controller.topics.get(&of.topic_id) else { continue };
        let partition = &topic.partitions[of.index as usize];
        for &id in partition.isr.iter().chain(partition.eligible_leader_replicas.iter().flatten()) {
            let broker = cluster.broker(id);
            let state = (offset, partition.partition_epoch, broker.machine.crashes());
            if cluster.is_damage_unreported(broker)
                || cluster.verified.borrow_mut().insert((of, id), state) == Some(state)
            {
                continue;
            }
            let name = format!("{}-{}", of.topic, of.index);
            let log = read_log(broker, &name, offset);
            // `tier::disks` checks that the bucket has these records.
            let is_left_to_bucket =
                || bucket::is_present() && first_segment(broker, &name) > Some(offset);
            assert!(
                log.get(&offset).is_some_and(|(header, _)| header.crc == crc)
                    || offset < history.deleted_before(of.topic, of.index)
                    || is_left_to_bucket(),
                "replicas: broker {id} lacks the committed offset {offset} of {} at {:?}",
                controller.describe(partition),
                sim::elapsed()
            );
        }
    }
}

/// Describes a difference between two replicas of a partition, if there is one.
pub fn difference(cluster: &Cluster) -> Option<String> {
    let history = cluster.history.borrow();
    let controller = cluster.controller.borrow();
    for partition in controller.partitions() {
        let topic = &controller.topics[&partition.topic_id].name;
        let index = partition.partition_id;
        let name = format!("{topic}-{index}");
        let from = history.deleted_before(topic, index);
        // Each replica of the share coordinator's log deletes pruned segments at its own pace.
        let firsts = partition.replicas.iter().filter(|_| topic == SHARE_STATE_TOPIC);
        let from =
            firsts.filter_map(|id| first_segment(cluster.broker(*id), &name)).fold(from, i64::max);
        let is_compacted = controller.topics[&partition.topic_id].is_compacted();
        let logs: Vec<_> = partition
            .replicas
            .iter()
            .map(|id| read_log(cluster.broker(*id), &name, from))
            .collect();
        for (log, id) in logs.iter().zip(&partition.replicas).skip(1) {
            let mut offsets = log.keys().chain(logs[0].keys());
            let last = offsets.clone().max();
            let differs = |offset: &&i64| match (log.get(offset), logs[0].get(offset)) {
                (one, other) if !is_compacted || Some(*offset) == last => one != other,
                // Each replica is compacted at its own pace.
                (Some((one, _)), Some((other, _))) => {
                    one.partition_leader_epoch != other.partition_leader_epoch
                }
                _ => false,
            };
            if let Some(offset) = offsets.find(differs) {
                let partition = controller.describe(partition);
                return Some(format!(
                    "broker {id} and the first of {partition} differ at {offset}"
                ));
            }
        }
    }
    None
}
