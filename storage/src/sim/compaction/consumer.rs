//! Reads a whole log through its public interface, as a read_committed consumer would.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use ringlog_wire::batch::{Batch, BatchHeader, Codecs};

use crate::sim::{SimDisk, SimMemory};
use crate::transaction::{AbortedTxn, TxnMarker};
use crate::{AbortedTxnSearch, Log, ReadError, ReadPlan};

/// The size of a fetch in bytes. It is small, so that most fetches begin inside a segment and use
/// its indexes.
const FETCH_BYTES: usize = 1500;

/// A record's content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Content {
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<u8>,
    pub timestamp: i64,
}

/// The log's contents from its start offset to its end.
#[derive(Default)]
pub struct Consumed {
    pub batches: Vec<BatchHeader>,
    pub records: BTreeMap<i64, Content>,
    /// The offsets of the records that the consumer skips as aborted.
    pub skipped: BTreeSet<i64>,
}

/// A batch's records by offset.
pub fn contents(batch: &Batch<'_>, codecs: &mut Codecs) -> Vec<(i64, Content)> {
    let header = batch.open(codecs, usize::MAX).expect("the batch decompresses");
    let records = Batch::from_parts(header, codecs.body()).records().map(|record| {
        let record = record.expect("the record is well formed");
        let content = Content {
            key: record.key.map(<[u8]>::to_vec),
            value: record.value.map(<[u8]>::to_vec),
            headers: record.headers.to_vec(),
            timestamp: header.timestamp_of(&record),
        };
        (header.base_offset + i64::from(record.offset_delta), content)
    });
    records.collect()
}

/// Fetches from the log's start to its end. The reads do not count as disk operations.
pub fn consume(log: &mut Log<SimMemory>, disk: &SimDisk) -> Consumed {
    let mut consumed = Consumed::default();
    let mut codecs = Codecs::new();
    let mut from = log.log_start_offset();
    while from < log.end_offset() {
        let bytes = fetch(log, disk, from);
        let mut rest = &bytes[..];
        let mut batches = Vec::new();
        while !rest.is_empty() {
            let (batch, after) = Batch::parse(rest).expect("a fetch has whole batches");
            batch.verify_crc().expect("the CRC is right");
            batches.push(batch);
            rest = after;
        }
        let upto = batches.last().expect("a consumer reaches the end").header().next_offset();
        let mut aborted = aborted(log, disk, from, upto);
        let mut aborting = BTreeSet::new();
        for batch in batches {
            let header = *batch.header();
            assert!(header.last_offset() >= from, "offsets ascend");
            let begun = aborted.extract_if(.., |txn| txn.first_offset <= header.last_offset());
            aborting.extend(begun.map(|txn| txn.producer_id));
            if TxnMarker::decode(&batch).is_some_and(|marker| !marker.committed) {
                aborting.remove(&header.producer_id);
            }
            let mut records = contents(&batch, &mut codecs);
            records.retain(|(offset, _)| *offset >= from && !header.is_control());
            if header.is_transactional() && aborting.contains(&header.producer_id) {
                consumed.skipped.extend(records.iter().map(|(offset, _)| offset));
            }
            consumed.records.extend(records);
            consumed.batches.push(header);
            from = header.next_offset();
        }
    }
    consumed
}

fn file<'a>(log: &Log<SimMemory>, disk: &'a SimDisk, name: &Path) -> &'a [u8] {
    disk.content(&log.dir().join(name)).expect("a plan names a file that exists")
}

fn fetch(log: &mut Log<SimMemory>, disk: &SimDisk, from: i64) -> Vec<u8> {
    let mut plan = match log.read(from, i64::MAX, FETCH_BYTES, true).expect("it is in range") {
        ReadPlan::Empty => return Vec::new(),
        ReadPlan::Memory { slices, .. } => return slices.concat(),
        ReadPlan::Disk(plan) => plan,
        ReadPlan::Index(plan) => {
            let [index, time] = [plan.index, plan.timeindex].map(|name| file(log, disk, &name));
            log.load_index(plan.file, index, time);
            return fetch(log, disk, from);
        }
    };
    loop {
        let raw = &file(log, disk, &plan.path)[plan.at as usize..];
        let raw = &raw[..plan.bytes.min(raw.len())];
        match log.finish_read(&plan, from, i64::MAX, FETCH_BYTES, true, raw) {
            Ok(found) => return raw[found.range].to_vec(),
            Err(ReadError::NeedMore(more)) => plan = more,
            Err(ReadError::Continue { from }) => return fetch(log, disk, from),
            Err(error) => panic!("offset {from} cannot be read: {error:?}"),
        }
    }
}

fn aborted(log: &mut Log<SimMemory>, disk: &SimDisk, from: i64, upto: i64) -> Vec<AbortedTxn> {
    let mut search = AbortedTxnSearch::new(from, upto);
    while let Some(plan) = log.find_aborted(&mut search).expect("it is in range") {
        let bytes = file(log, disk, &plan.path);
        if log.load_aborted(&mut search, &plan, bytes).expect("the index is well formed") {
            break;
        }
    }
    search.found()
}
