//! The producers' batches that a snapshot omits. Kafka's format stores only each producer's last
//! batch, but a producer may have [`BATCHES_MAX`] in flight, and resends all of
//! them if it gets no replies. A clean stop writes the earlier batches of all logs into one file,
//! which Kafka ignores. Without that file, they have to be read again from the logs.
//!
//! Version 1, big endian:
//!
//! ```text
//! file:     | 0 version i16 | 2 crc32c of all that follows u32 | 6 logs |
//! log:      | 0 topic id 16 B | 16 partition i32 | 20 the snapshot's offset i64 | 28 its crc u32
//!           | 32 bytes of producers u32 | 36 producers |
//! producer: | 0 producer id i64 | 8 batches u8 | 9 batches of 24 B, oldest first |
//! batch:    | 0 last offset i64 | 8 last sequence i32 | 12 offset delta i32 | 16 timestamp i64 |
//! ```
//!
//! Invariant: a log's history is used only with the snapshot it was written for, identified by
//! offset and CRC. So an old file does no harm, even if another broker has written to the log
//! since.

use std::collections::HashMap;

use ringlog_wire::Uuid;

use super::snapshot::checksum;
use super::{BATCHES_MAX, BatchEntry, ProducerTable};
use crate::transaction::FieldReader;

const VERSION: i16 = 1;

/// The earlier batches of one log's producers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerHistory {
    snapshot_offset: i64,
    snapshot_crc: u32,
    producers: Vec<u8>,
}

impl ProducerTable {
    /// The batches that this table's snapshot at `offset` will omit. `None` if the table is empty.
    pub(crate) fn history(&self, offset: i64) -> Option<ProducerHistory> {
        if self.producers.is_empty() {
            return None;
        }
        let snapshot_crc = checksum(&self.encode_snapshot())?;
        let mut producers = Vec::new();
        for (id, entry) in self.iter() {
            let Some((_, earlier)) = entry.batches().split_last() else { continue };
            if earlier.is_empty() {
                continue;
            }
            producers.extend_from_slice(&id.to_be_bytes());
            producers.push(earlier.len() as u8);
            for batch in earlier {
                producers.extend_from_slice(&batch.last_offset.to_be_bytes());
                producers.extend_from_slice(&batch.last_sequence.to_be_bytes());
                producers.extend_from_slice(&batch.offset_delta.to_be_bytes());
                producers.extend_from_slice(&batch.timestamp.to_be_bytes());
            }
        }
        Some(ProducerHistory { snapshot_offset: offset, snapshot_crc, producers })
    }

    /// Adds the history's earlier batches to a table that was loaded from the matching snapshot.
    pub(crate) fn remember(&mut self, history: &ProducerHistory) {
        let mut reader = FieldReader { bytes: &history.producers };
        while let Some((id, earlier)) = decode_producer(&mut reader) {
            if let Some(entry) = self.producers.get_mut(&id) {
                entry.put_before(&earlier);
            }
        }
    }
}

impl ProducerHistory {
    /// Whether this history was written for the given snapshot.
    pub(crate) fn is_of(&self, offset: i64, snapshot: &[u8]) -> bool {
        self.snapshot_offset == offset && checksum(snapshot) == Some(self.snapshot_crc)
    }
}

fn decode_producer(reader: &mut FieldReader<'_>) -> Option<(i64, Vec<BatchEntry>)> {
    let id = i64::from_be_bytes(reader.take()?);
    let [count] = reader.take()?;
    let mut batches = Vec::with_capacity(BATCHES_MAX);
    for _ in 0..count {
        batches.push(BatchEntry {
            last_offset: i64::from_be_bytes(reader.take()?),
            last_sequence: i32::from_be_bytes(reader.take()?),
            offset_delta: i32::from_be_bytes(reader.take()?),
            timestamp: i64::from_be_bytes(reader.take()?),
        });
    }
    Some((id, batches))
}

/// The file's bytes.
pub fn encode(histories: &[(Uuid, i32, ProducerHistory)]) -> Vec<u8> {
    let mut logs = Vec::new();
    for (topic, partition, history) in histories {
        // A history that is too large is skipped, and will be read from the log instead.
        let Ok(bytes) = u32::try_from(history.producers.len()) else { continue };
        logs.extend_from_slice(&topic.0);
        logs.extend_from_slice(&partition.to_be_bytes());
        logs.extend_from_slice(&history.snapshot_offset.to_be_bytes());
        logs.extend_from_slice(&history.snapshot_crc.to_be_bytes());
        logs.extend_from_slice(&bytes.to_be_bytes());
        logs.extend_from_slice(&history.producers);
    }
    let crc = crc32c::crc32c(&logs);
    [&VERSION.to_be_bytes()[..], &crc.to_be_bytes(), &logs].concat()
}

/// Decodes the file into histories by topic and partition. The result is empty if the file is
/// damaged or has another version.
pub fn decode(bytes: &[u8]) -> HashMap<(Uuid, i32), ProducerHistory> {
    let mut reader = FieldReader { bytes };
    let version = reader.take().map(i16::from_be_bytes);
    let crc = reader.take();
    if version != Some(VERSION) || crc != Some(crc32c::crc32c(reader.bytes).to_be_bytes()) {
        return HashMap::new();
    }
    std::iter::from_fn(|| decode_log(&mut reader)).collect()
}

fn decode_log(reader: &mut FieldReader<'_>) -> Option<((Uuid, i32), ProducerHistory)> {
    let topic = Uuid(reader.take()?);
    let partition = i32::from_be_bytes(reader.take()?);
    let snapshot_offset = i64::from_be_bytes(reader.take()?);
    let snapshot_crc = u32::from_be_bytes(reader.take()?);
    let bytes = u32::from_be_bytes(reader.take()?) as usize;
    let (producers, rest) = reader.bytes.split_at_checked(bytes)?;
    reader.bytes = rest;
    let producers = producers.to_vec();
    Some(((topic, partition), ProducerHistory { snapshot_offset, snapshot_crc, producers }))
}
