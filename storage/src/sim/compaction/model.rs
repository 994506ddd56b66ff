//! A model that holds every batch ever appended, and checks a compacted log against them. It knows
//! nothing of segments, rounds or offset maps.

use std::collections::BTreeMap;

use ringlog_wire::batch::BatchHeader;

use super::consumer::{Consumed, Content};
use crate::Log;
use crate::sim::SimMemory;

/// A batch as it was appended.
pub struct Entry {
    pub header: BatchHeader,
    pub records: Vec<(i64, Content)>,
    /// For a marker, whether it commits.
    pub commits: Option<bool>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Committed,
    Aborted,
    Open,
}

#[derive(Default)]
pub struct Model {
    pub entries: Vec<Entry>,
}

impl Model {
    pub fn end_offset(&self) -> i64 {
        self.entries.last().map_or(0, |entry| entry.header.next_offset())
    }

    fn of_producer(&self, producer: i64) -> impl Iterator<Item = &BatchHeader> {
        let newest_first = self.entries.iter().rev().map(|entry| &entry.header);
        newest_first.filter(move |header| header.producer_id == producer)
    }

    pub fn last_data_batch(&self, producer: i64) -> Option<&BatchHeader> {
        self.of_producer(producer).find(|header| !header.is_control())
    }

    /// The records from `start` on, newest first.
    fn records(&self, start: i64) -> Vec<(i64, &Content, Outcome)> {
        let mut next_marker = BTreeMap::new();
        let mut records = Vec::new();
        for entry in self.entries.iter().rev() {
            next_marker.extend(entry.commits.map(|commits| (entry.header.producer_id, commits)));
            let outcome = match next_marker.get(&entry.header.producer_id) {
                Some(false) => Outcome::Aborted,
                None if entry.header.is_transactional() => Outcome::Open,
                _ => Outcome::Committed,
            };
            let live = entry.records.iter().rev().filter(|(offset, _)| *offset >= start);
            records.extend(live.map(|(offset, content)| (*offset, content, outcome)));
        }
        records
    }

    /// Checks the invariants that must hold at any time.
    pub fn check(&self, log: &Log<SimMemory>, consumed: &Consumed, now_ms: i64) {
        let config = log.config().compaction;
        // Maps each key to whether its latest committed record is still in the log.
        let mut has_latest = BTreeMap::new();
        let mut found = 0;
        for (offset, content, outcome) in self.records(log.log_start_offset()) {
            let read = consumed.records.get(&offset);
            let age_ms = now_ms - content.timestamp;
            let is_aborted = outcome == Outcome::Aborted;
            if let Some(read) = read {
                found += 1;
                assert_eq!(read, content, "record {offset} has changed");
                assert_eq!(consumed.skipped.contains(&offset), is_aborted, "{offset} is skipped");
            } else {
                assert!(outcome != Outcome::Open, "record {offset} of an open transaction is lost");
                assert!(age_ms >= config.lag_ms_min, "record {offset} was removed too early");
            }
            if outcome != Outcome::Committed || content.key.is_none() {
                continue;
            }
            if let Some(&has_latest) = has_latest.get(&content.key) {
                assert!(has_latest || read.is_none(), "record {offset} outlives its tombstone");
            } else {
                let may_expire = content.value.is_none() && age_ms >= config.delete_retention_ms;
                assert!(read.is_some() || may_expire, "record {offset}, its key's latest, is lost");
                has_latest.insert(&content.key, read.is_some());
            }
        }
        assert_eq!(found, consumed.records.len(), "there are records that nobody appended");
    }

    /// Checks that the log has a producer's state, and that a replica could rebuild it from the
    /// batches.
    pub fn check_producer(&self, producer: i64, log: &Log<SimMemory>, consumed: &Consumed) {
        let is_open = |header: &&BatchHeader| header.is_transactional() && !header.is_control();
        let open = self.of_producer(producer).take_while(is_open).last().map(|it| it.base_offset);
        assert_eq!(log.open_transaction(producer), open, "the transaction of producer {producer}");
        let Some(last) = self.last_data_batch(producer) else { return };
        let known = log.producers().get(producer).and_then(|entry| entry.last());
        assert_eq!(known.map(|it| it.last_offset), Some(last.last_offset()), "producer {producer}");
        let identity = |it: &BatchHeader| (it.producer_id, it.base_sequence, it.last_offset());
        let is_there = consumed.batches.iter().any(|header| identity(header) == identity(last));
        let is_deleted = last.last_offset() < log.log_start_offset();
        assert!(is_there || is_deleted, "the last batch of producer {producer} is gone");
    }

    /// Returns the offsets of the latest committed values. Only these survive a complete cleaning.
    pub fn latest_values(&self, start: i64) -> Vec<i64> {
        let mut latest = BTreeMap::new();
        for (offset, content, outcome) in self.records(start) {
            if outcome == Outcome::Committed && content.key.is_some() {
                latest.entry(&content.key).or_insert(content.value.as_ref().map(|_| offset));
            }
        }
        let mut offsets: Vec<_> = latest.into_values().flatten().collect();
        offsets.sort_unstable();
        offsets
    }
}
