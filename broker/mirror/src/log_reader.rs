//! Reads the batches of one partition from either cluster, which need not be trusted.

use std::collections::BTreeSet;
use std::ops::Range;

use ringlog_client::{Error, ErrorKind, Result, check, requests};
use ringlog_wire::api::Api;
use ringlog_wire::api::fetch::{self, FetchRequest, FetchResponse};
use ringlog_wire::api::list_offsets::{self, EARLIEST, ListOffsetsResponse};
use ringlog_wire::batch::{Batch, BatchError, BatchHeader, Codecs, Record};

use crate::cluster::Cluster;

/// The version that knows zstd, and in which a leader cannot send its client to another replica.
const FETCH: Api = Api { min: 10, max: 10, ..fetch::API };
const FETCH_BYTES: i32 = 4 << 20;
/// How long a leader may take to find the records, which may be in a bucket.
const FETCH_WAIT_MS: i32 = 500;
/// After so many responses without a batch before the log's end, the read fails.
const EMPTY_RESPONSES_MAX: u32 = 10;
/// The most bytes of a decompressed batch. A compacted topic has the same limit.
const INFLATED_BYTES_MAX: usize = 100 << 20;
/// The most records of a batch. Each takes 72 bytes here, but may have only 7 in the batch.
const RECORDS_MAX: i32 = 1_000_000;
/// No log reaches this offset. Sums of lower offsets cannot overflow.
const OFFSET_MAX: i64 = 1 << 62;

/// Which records a reader gets.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// All batches up to the high watermark.
    Everything,
    /// The batches with committed records, up to the first open transaction.
    Committed,
}

/// What a reader has next.
pub enum Next<'a> {
    Batch(Batch<'a>),
    /// Call [`LogReader::fetch`].
    Unknown,
    /// The log ended here in the last response.
    End,
}

pub struct LogReader {
    topic: String,
    index: i32,
    isolation: Isolation,
    /// The offset after the batches that were passed.
    pub position: i64,
    /// The log's start in the last response.
    pub start: i64,
    /// The log's end in the last response.
    end: Option<i64>,
    /// The last offsets of the log, if its leader is known to send no batch for them.
    pub silent_end: Option<Range<i64>>,
    bytes: Vec<u8>,
    /// How many of those bytes were passed.
    passed: usize,
    empty_responses: u32,
    /// The first offset and the producer id of each aborted transaction that has not begun yet.
    aborted_ahead: BTreeSet<(i64, i64)>,
    /// The producers whose aborted transaction has begun, and has not reached its marker.
    aborting: BTreeSet<i64>,
}

impl LogReader {
    pub fn new(topic: &str, index: i32, position: i64, isolation: Isolation) -> LogReader {
        LogReader {
            topic: topic.into(),
            index,
            isolation,
            position,
            start: 0,
            end: None,
            silent_end: None,
            bytes: Vec::new(),
            passed: 0,
            empty_responses: 0,
            aborted_ahead: BTreeSet::new(),
            aborting: BTreeSet::new(),
        }
    }

    /// Asks the partition's `leader` for the next batches. Returns how many bytes have come.
    pub fn fetch(&mut self, cluster: &mut impl Cluster, leader: i32) -> Result<usize> {
        let request = FetchRequest {
            // A log may end exactly here, and a fetch that waits would then cost half a second.
            max_wait_ms: if self.empty_responses > 0 { FETCH_WAIT_MS } else { 0 },
            min_bytes: 1,
            max_bytes: FETCH_BYTES,
            isolation_level: i8::from(self.isolation == Isolation::Committed),
            ..requests::fetch(&self.topic, [(self.index, self.position)], FETCH_BYTES)
        };
        let response: FetchResponse = cluster.ask(Some(leader), &FETCH, &request)?;
        check(response.error_code, &None)?;
        let data = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
        self.bytes.clear();
        self.passed = 0;
        // A response that a quota has throttled has no partition.
        if let Some(data) = data {
            check(data.error_code, &None)?;
            self.start = data.log_start_offset;
            let end = match self.isolation {
                Isolation::Everything => data.high_watermark,
                Isolation::Committed => data.last_stable_offset,
            };
            let silent = self.silent_end.as_ref().filter(|silent| silent.end == end);
            self.end = Some(silent.map_or(end, |silent| silent.start));
            let aborted = data.aborted_transactions.into_iter().flatten();
            self.aborted_ahead = aborted.map(|it| (it.first_offset, it.producer_id)).collect();
            self.aborting.clear();
            self.bytes = data.records.unwrap_or_default();
        }
        self.check_batches()?;
        let is_empty = matches!(self.next(), Next::Unknown);
        self.empty_responses = if is_empty { self.empty_responses + 1 } else { 0 };
        if self.empty_responses >= EMPTY_RESPONSES_MAX {
            let why = format!("the leader sends no records at offset {}", self.position);
            return Err(Error::new(ErrorKind::Unavailable, why));
        }
        Ok(self.bytes.len())
    }

    /// Checks that the batches are intact and move forwards. The last one may be cut off.
    fn check_batches(&self) -> Result<()> {
        let mut rest = &self.bytes[..];
        let mut position = self.position;
        loop {
            let batch;
            (batch, rest) = match Batch::parse(rest) {
                Err(BatchError::Truncated { .. }) => return Ok(()),
                parsed => parsed.map_err(damaged)?,
            };
            batch.verify_crc().map_err(damaged)?;
            let header = batch.header();
            if !(0..OFFSET_MAX).contains(&header.base_offset) || header.next_offset() <= position {
                return Err(Error::refused("a batch has an invalid offset"));
            }
            position = header.next_offset();
        }
    }

    pub fn next(&self) -> Next<'_> {
        match Batch::parse(&self.bytes[self.passed..]) {
            Ok((batch, _)) => Next::Batch(batch),
            Err(_) if self.end.is_some_and(|end| self.position >= end) => Next::End,
            Err(_) => Next::Unknown,
        }
    }

    /// Moves behind the next batch, which has this `header`.
    pub fn pass(&mut self, header: &BatchHeader) {
        self.passed += header.size();
        self.position = header.next_offset();
    }

    /// Calls `each` with the offsets and the committed records of the batches that have come.
    /// Returns whether the log has ended.
    pub fn read_committed(
        &mut self,
        codecs: &mut Codecs,
        mut each: impl FnMut(i64, &Record<'_>),
    ) -> Result<bool> {
        while let Ok((batch, _)) = Batch::parse(&self.bytes[self.passed..]) {
            let header = *batch.header();
            while self.aborted_ahead.first().is_some_and(|it| it.0 <= header.last_offset()) {
                self.aborting.extend(self.aborted_ahead.pop_first().map(|(_, producer)| producer));
            }
            if header.is_control() {
                self.aborting.remove(&header.producer_id);
            } else if !(header.is_transactional() && self.aborting.contains(&header.producer_id)) {
                for (offset, record) in records(&batch, codecs)? {
                    if offset >= self.position {
                        each(offset, &record);
                    }
                }
            }
            self.pass(&header);
        }
        Ok(matches!(self.next(), Next::End))
    }
}

/// The first offset of a partition, according to its `leader`.
pub fn log_start(cluster: &mut impl Cluster, leader: i32, topic: &str, index: i32) -> Result<i64> {
    offset_at(cluster, leader, topic, index, EARLIEST)
}

/// The offset of a partition at a `timestamp` of ListOffsets, according to its `leader`.
pub fn offset_at(
    cluster: &mut impl Cluster,
    leader: i32,
    topic: &str,
    index: i32,
    timestamp: i64,
) -> Result<i64> {
    let request = requests::list_offsets(topic, [(index, timestamp)]);
    let response: ListOffsetsResponse = cluster.ask(Some(leader), &list_offsets::API, &request)?;
    let found = response.topics.iter().flat_map(|topic| &topic.partitions).next();
    let found = found.ok_or("the response lacks the partition")?;
    check(found.error_code, &None).map(|()| found.offset)
}

/// A batch's records with their offsets.
pub fn records<'a>(batch: &Batch<'_>, codecs: &'a mut Codecs) -> Result<Vec<(i64, Record<'a>)>> {
    let header = *batch.header();
    // A batch that compaction has emptied may still name a codec.
    if header.records_count == 0 {
        return Ok(Vec::new());
    }
    if header.records_count > RECORDS_MAX {
        return Err(Error::refused(format!("a batch has more than {RECORDS_MAX} records")));
    }
    let opened = batch.open(codecs, INFLATED_BYTES_MAX).map_err(damaged)?;
    let mut records = Vec::new();
    for record in Batch::from_parts(opened, codecs.body()).records() {
        let record = record.map_err(damaged)?;
        records.push((header.base_offset + i64::from(record.offset_delta), record));
    }
    Ok(records)
}

fn damaged(error: BatchError) -> Error {
    Error::refused(format!("a batch is damaged or too large: {error}"))
}
