//! Encodes records as batches of the metadata log (`broker/KRAFT.md` B1, B2).
//!
//! Invariants: batches are uncompressed, have no producer and use CreateTime.
//! `partition_leader_epoch` is the raft epoch. Control records never share a batch with other
//! records. Every record is written in the version that the metadata version requires, except
//! that BrokerRegistrationChange uses the lowest version that can hold its fields.

use ringlog_wire::batch::{BatchBuilder, BatchOptions};
use ringlog_wire::records::{ControlRecord, MetadataRecord, PartitionRecord};

use crate::features::{CORDONS_FROM, DIRECTORIES_FROM, ELR_FROM, METADATA_VERSION_LEVEL};

/// The maximum size in bytes of a batch in the metadata log, which is what a Kafka node accepts.
pub const BATCH_BYTES_MAX: usize = 8 << 20;
/// Most records written as one atomic batch, as in Kafka's controller.
pub const BATCH_RECORDS_MAX: usize = 10_000;

/// The offset, epoch and timestamp of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchStamp {
    /// The first record's offset.
    pub base_offset: i64,
    /// The raft epoch.
    pub epoch: i32,
    /// The wall-clock time, in milliseconds since 1970.
    pub timestamp_ms: i64,
}

/// Metadata version 3.4-IV0, from which a registration says if the broker migrates from ZooKeeper.
const ZK_MIGRATION_FROM: i16 = 8;

/// The version in which a record is written at this metadata version (`broker/KRAFT.md` B6).
pub fn version_of(record: &MetadataRecord, metadata_version: i16) -> i16 {
    // Entry i is the first metadata version that writes record version i + 1.
    let steps: &[i16] = match record {
        MetadataRecord::RegisterBroker(_) => {
            &[0, ZK_MIGRATION_FROM, DIRECTORIES_FROM, CORDONS_FROM]
        }
        MetadataRecord::Partition(_) | MetadataRecord::PartitionChange(_) => {
            &[DIRECTORIES_FROM, ELR_FROM]
        }
        MetadataRecord::BrokerRegistrationChange(_) => return record.version_lowest(),
        _ => &[],
    };
    steps.partition_point(|from| *from <= metadata_version) as i16
}

/// One batch of metadata records, at the metadata version of a new cluster.
pub fn data_batch(stamp: BatchStamp, records: &[MetadataRecord]) -> Vec<u8> {
    data_batch_at(METADATA_VERSION_LEVEL, stamp, records)
}

/// One batch of metadata records, at the given metadata version.
pub fn data_batch_at(
    metadata_version: i16,
    stamp: BatchStamp,
    records: &[MetadataRecord],
) -> Vec<u8> {
    let mut batch = builder(stamp, false);
    let mut value = Vec::new();
    for record in records {
        value.clear();
        match (record, version_of(record, metadata_version)) {
            // The image has a placeholder for each replica's directory, but version 0 has no field.
            (MetadataRecord::Partition(record), 0) => {
                let record = PartitionRecord { directories: Vec::new(), ..record.clone() };
                MetadataRecord::Partition(record).encode_value(0, &mut value);
            }
            (record, version) => record.encode_value(version, &mut value),
        }
        batch.push(stamp.timestamp_ms, None, Some(&value), &[]);
    }
    finish(batch)
}

/// One batch of control records.
pub fn control_batch(stamp: BatchStamp, records: &[ControlRecord]) -> Vec<u8> {
    let mut batch = builder(stamp, true);
    let mut value = Vec::new();
    for record in records {
        value.clear();
        record.encode_value(&mut value);
        batch.push(stamp.timestamp_ms, Some(&record.key().encode()), Some(&value), &[]);
    }
    finish(batch)
}

fn builder(stamp: BatchStamp, control: bool) -> BatchBuilder {
    assert!(stamp.base_offset >= 0, "a batch has a place");
    BatchBuilder::new(BatchOptions {
        base_offset: stamp.base_offset,
        partition_leader_epoch: stamp.epoch,
        control,
        ..BatchOptions::default()
    })
}

fn finish(batch: BatchBuilder) -> Vec<u8> {
    assert!(batch.count() > 0, "a batch has a record");
    batch.finish()
}
