//! A partition as consumers see it, in a form that can be compared between brokers.
//!
//! The view omits everything that depends on a broker's clock, compressor or restarts: marker
//! timestamps, the value of a delete horizon (but not its flag), sizes, CRCs and leader epochs.

use std::fmt::Debug;
use std::hash::{DefaultHasher, Hash, Hasher};

use ringlog_loadgen::options::IsolationLevel;
use ringlog_testkit::Failure;
use ringlog_wire::batch::{Batch, BatchHeader, Codecs, Compression};

use crate::connection::{Connection, keep_committed};

/// The size of a `read_committed` fetch. It is small, so many fetches begin inside a transaction.
const COMMITTED_FETCH_BYTES: i32 = 4096;

#[derive(Debug, PartialEq)]
pub struct Record {
    offset: i64,
    timestamp: Option<i64>,
    pub has_key: bool,
    pub has_value: bool,
    /// A hash of the key, the value and the headers.
    content: u64,
}

#[derive(Debug, PartialEq)]
pub struct ReadBatch {
    pub header: BatchHeader,
    pub records: Vec<Record>,
}

pub struct View {
    /// The log start offset, the last stable offset and the high watermark.
    bounds: [i64; 3],
    /// What a `read_uncommitted` consumer is sent.
    pub batches: Vec<ReadBatch>,
    /// What a `read_committed` consumer returns to its application.
    committed: Vec<Record>,
}

impl View {
    /// Reads a topic from its beginning, at both isolation levels.
    pub fn read(connection: &mut Connection, topic: &str) -> Result<Self, Failure> {
        let bounds = [
            connection.start_offset(topic)?,
            connection.end_offset(topic, IsolationLevel::ReadCommitted)?,
            connection.end_offset(topic, IsolationLevel::ReadUncommitted)?,
        ];
        let mut view = View { bounds, batches: Vec::new(), committed: Vec::new() };
        let mut codecs = Codecs::new();
        connection.read(topic, IsolationLevel::ReadUncommitted, 1 << 20, |batches, _| {
            for batch in batches {
                view.batches.push(ReadBatch::of(batch, &mut codecs)?);
            }
            Ok(())
        })?;
        let isolation = IsolationLevel::ReadCommitted;
        connection.read(topic, isolation, COMMITTED_FETCH_BYTES, |batches, aborted| {
            for batch in keep_committed(batches, aborted) {
                view.committed.extend(ReadBatch::of(batch, &mut codecs)?.records);
            }
            Ok(())
        })?;
        Ok(view)
    }

    /// Describes the first difference from `expected`, if there is one.
    pub fn difference(&self, expected: &View) -> Option<String> {
        difference("start, stable and end offsets", &[self.bounds], &[expected.bounds])
            .or_else(|| difference("batches", &self.batches, &expected.batches))
            .or_else(|| difference("committed records", &self.committed, &expected.committed))
    }
}

impl ReadBatch {
    fn of(batch: &Batch<'_>, codecs: &mut Codecs) -> Result<Self, Failure> {
        let mut header = *batch.header();
        let plain = match header.compression()? {
            Compression::None => Batch::from_parts(header, batch.body()),
            _ => Batch::from_parts(batch.open(codecs, usize::MAX)?, codecs.body()),
        };
        let mut records = Vec::new();
        for record in plain.records() {
            let record = record?;
            let mut hasher = DefaultHasher::new();
            (record.key, record.value, record.headers_count, record.headers).hash(&mut hasher);
            let timestamp = header.base_timestamp + record.timestamp_delta;
            records.push(Record {
                offset: header.base_offset + i64::from(record.offset_delta),
                timestamp: (!header.is_control()).then_some(timestamp),
                has_key: record.key.is_some(),
                has_value: record.value.is_some(),
                content: hasher.finish(),
            });
        }
        header.batch_length = 0;
        header.crc = 0;
        header.partition_leader_epoch = 0;
        if header.is_control() || header.has_delete_horizon() {
            header.base_timestamp = 0;
        }
        if header.is_control() {
            header.max_timestamp = 0;
        }
        Ok(Self { header, records })
    }
}

/// Describes the first position at which two lists differ.
pub fn difference<T: Debug + PartialEq>(what: &str, found: &[T], expected: &[T]) -> Option<String> {
    let at = (0..found.len().max(expected.len())).find(|&at| found.get(at) != expected.get(at))?;
    let found = found.get(at);
    let expected = expected.get(at);
    Some(format!("{what} differ\n    expected {expected:?}\n    found    {found:?}"))
}
