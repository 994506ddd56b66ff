//! The partitions of the model source, and the check of a copy against all that they ever had.
//!
//! Every batch remembers the batch after which it was written. A truncation or a new topic so
//! begins a new branch of a tree. A copy is right if it is one path of that tree, and lacks only
//! batches that compaction has removed.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_ids::WallTime;
use ringlog_shard::sim;
use ringlog_storage::transaction::TxnMarker;
use ringlog_wire::api::fetch::AbortedTransaction;
use ringlog_wire::batch::{
    Batch, BatchBuilder, BatchHeader, BatchOptions, encode_offset_and_epoch,
};

/// A batch that the source has written at some time.
struct Written {
    /// The index of the batch before it in [`SourceLog::written`].
    parent: Option<usize>,
    /// Its bytes, and then those that compaction has made of them.
    versions: Vec<Vec<u8>>,
    is_compacted_away: bool,
}

#[derive(Default)]
pub struct SourceLog {
    /// The id of the broker that leads.
    pub leader: i32,
    pub epoch: i32,
    pub start: i64,
    pub end: i64,
    /// The present batches by base offset, as indexes of `written`.
    present: BTreeMap<i64, usize>,
    /// The first offset of each leader epoch.
    epoch_starts: BTreeMap<i32, i64>,
    written: Vec<Written>,
    /// The batch that ends at `end`, even if it was deleted.
    last: Option<usize>,
}

pub fn header_of(batch: &[u8]) -> BatchHeader {
    BatchHeader::parse(batch).expect("a batch")
}

impl SourceLog {
    fn bytes(&self, index: usize) -> &Vec<u8> {
        self.written[index].versions.last().expect("it was written")
    }

    pub fn append(&mut self, mut batch: Vec<u8>) {
        encode_offset_and_epoch(batch.first_chunk_mut().expect("a batch"), self.end, self.epoch);
        self.epoch_starts.entry(self.epoch).or_insert(self.end);
        self.present.insert(self.end, self.written.len());
        self.end = header_of(&batch).next_offset();
        let parent = self.last.replace(self.written.len());
        self.written.push(Written { parent, versions: vec![batch], is_compacted_away: false });
    }

    /// A batch of `count` records whose values no other batch has.
    fn batch(&self, options: BatchOptions, key: &str, count: usize) -> Vec<u8> {
        let value = format!("source {}", self.written.len());
        let mut builder = BatchBuilder::new(options);
        for _ in 0..count {
            builder.push(sim::wall_ms(), Some(key.as_bytes()), Some(value.as_bytes()), &[]);
        }
        builder.finish()
    }

    /// Writes `batches` of three records each.
    pub fn write(&mut self, batches: usize) {
        for _ in 0..batches {
            self.append(self.batch(BatchOptions::default(), "key", 3));
        }
    }

    /// Writes one record. The same key and value always give the same batch.
    pub fn write_keyed(&mut self, key: &str, value: Option<&str>) {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        let timestamp = sim::wall_ms() - sim::elapsed().as_millis() as i64;
        builder.push(timestamp, Some(key.as_bytes()), value.map(str::as_bytes), &[]);
        self.append(builder.finish());
    }

    /// Uses up offsets for a batch that no consumer gets, as Redpanda does.
    pub fn hide(&mut self, offsets: i64) {
        self.end += offsets;
    }

    pub fn bounds(&self) -> (i64, i64) {
        (self.start, self.end)
    }

    /// The aborted transactions that reach `from`, and where the first open one begins.
    pub fn transactions(&self, from: i64) -> (Vec<AbortedTransaction>, i64) {
        let mut aborted = Vec::new();
        let mut open = BTreeMap::new();
        for bytes in self.batches_from(0) {
            let (batch, _) = Batch::parse(bytes).expect("a batch");
            let BatchHeader { producer_id, base_offset, .. } = *batch.header();
            if batch.header().is_control() {
                let is_abort = TxnMarker::decode(&batch).is_some_and(|marker| !marker.committed);
                if let Some(first_offset) =
                    open.remove(&producer_id).filter(|_| is_abort && base_offset >= from)
                {
                    aborted.push(AbortedTransaction { producer_id, first_offset });
                }
            } else if batch.header().is_transactional() {
                open.entry(producer_id).or_insert(base_offset);
            }
        }
        (aborted, open.into_values().min().unwrap_or(self.end))
    }

    /// Writes a record in the transaction of this producer, which it opens if necessary.
    pub fn write_in_transaction(&mut self, producer_id: i64) {
        let sequence = self.written.len() as i32;
        self.append(self.batch(
            BatchOptions::transactional(producer_id, 0, sequence),
            "transactional",
            1,
        ));
    }

    pub fn end_transaction(&mut self, producer_id: i64, committed: bool) {
        // The coordinator's epoch makes each marker unique.
        let coordinator_epoch = self.written.len() as i32;
        let marker = TxnMarker { producer_id, producer_epoch: 0, committed, coordinator_epoch };
        self.append(marker.encode(WallTime::from_millis(sim::wall_ms())));
    }

    /// Makes the other broker the leader.
    pub fn elect(&mut self) {
        self.leader = 1 - self.leader;
        self.epoch += 1;
    }

    /// Elects a leader that lacks the last `batches`.
    pub fn elect_uncleanly(&mut self, batches: usize) {
        self.restore(batches);
        self.elect();
    }

    /// Goes back to a backup that lacks the last `batches`, and keeps the leader epoch.
    pub fn restore(&mut self, batches: usize) {
        for _ in 0..batches {
            let Some(entry) = self.present.last_entry().filter(|entry| *entry.key() >= self.start)
            else {
                break;
            };
            self.end = *entry.key();
            self.last = self.written[entry.remove()].parent;
        }
        self.epoch_starts.retain(|_, start| *start < self.end);
    }

    /// Like [`SourceLog::restore`], and then reaches the old end with other records. With
    /// `keeps_last`, the old last batch is written again at its offset.
    pub fn rewrite(&mut self, batches: usize, keeps_last: bool) {
        let Some(last) = self.batches_from(0).last().cloned() else { return };
        self.restore(batches);
        while self.end < header_of(&last).base_offset {
            self.write_keyed("restored", Some(&self.written.len().to_string()));
        }
        if keeps_last || header_of(&last).is_control() {
            self.append(last);
        }
        // The backup may have ended inside a transaction.
        if self.transactions(0).1 < self.end {
            self.end_transaction(7, false);
        }
    }

    /// Deletes the records before `offset`, which may lie inside a batch.
    pub fn delete_before(&mut self, offset: i64) {
        self.start = offset.clamp(self.start, self.end);
        let first = self.batches_from(self.start).next().map(|batch| header_of(batch).base_offset);
        self.present = self.present.split_off(&first.unwrap_or(self.end));
    }

    /// Removes some batches outside of transactions whose key has a later one, and some records of
    /// others. A tombstone goes as soon as it hides nothing. Like Kafka, it keeps the last batch.
    pub fn compact(&mut self, percent: u64) {
        let latest =
            BTreeMap::from_iter(self.present.values().map(|it| (self.first_record(*it).0, *it)));
        let mut kept_keys = BTreeSet::new();
        for (offset, index) in self.present.clone() {
            let bytes = self.bytes(index).clone();
            let (key, is_tombstone) = self.first_record(index);
            let is_obsolete = latest[&key] != index || (is_tombstone && !kept_keys.contains(&key));
            let may_go =
                is_obsolete && !header_of(&bytes).is_transactional() && self.last != Some(index);
            if may_go && sim::random().percent(percent) {
                self.present.remove(&offset);
                self.written[index].is_compacted_away = true;
                continue;
            }
            kept_keys.insert(key);
            if may_go && sim::random().percent(percent) {
                self.written[index].versions.push(with_first_record_only(&bytes));
            }
        }
    }

    /// The key that all records of a batch have, and whether the first is a tombstone.
    fn first_record(&self, index: usize) -> (Vec<u8>, bool) {
        let (batch, _) = Batch::parse(self.bytes(index)).expect("a batch");
        let record = batch.records().next().expect("a record").expect("a valid record");
        (record.key.unwrap_or_default().into(), record.value.is_none())
    }

    /// Makes this a partition of a new topic.
    pub fn recreate(&mut self) {
        *self = SourceLog { written: std::mem::take(&mut self.written), ..SourceLog::default() };
    }

    /// The batch that has `offset`, or else the next one, and all later ones.
    pub fn batches_from(&self, offset: i64) -> impl Iterator<Item = &Vec<u8>> {
        let batches = self.present.values().map(|index| self.bytes(*index));
        batches.filter(move |batch| header_of(batch).next_offset() > offset)
    }

    /// The highest epoch up to `epoch`, and where it ends (KIP-320).
    pub fn end_of_epoch(&self, epoch: i32) -> (i32, i64) {
        let found =
            self.epoch_starts.range(..=epoch).next_back().map_or(epoch, |(found, _)| *found);
        let next = self.epoch_starts.range(epoch + 1..).next();
        (found, next.map_or(self.end, |(_, start)| *start))
    }

    fn find(&self, batch: &[u8]) -> Option<usize> {
        self.written.iter().position(|written| written.versions.iter().any(|bytes| bytes == batch))
    }

    /// Checks that `copy` begins with a path of the source's batches. Returns the length of that.
    pub fn check_copy(&self, copy: &[Vec<u8>]) -> usize {
        let copied = Vec::from_iter(copy.iter().map_while(|batch| self.find(batch)));
        for (position, pair) in copied.windows(2).enumerate() {
            let offset = header_of(&copy[position + 1]).base_offset;
            let mut before = self.written[pair[1]].parent;
            while before != Some(pair[0]) {
                let skipped = before.map(|index| &self.written[index]);
                let skipped = skipped.filter(|skipped| skipped.is_compacted_away);
                before = skipped
                    .unwrap_or_else(|| panic!("the batch at {offset} does not continue the copy"))
                    .parent;
            }
        }
        let late = copy[copied.len()..].iter().find(|batch| self.find(batch).is_some());
        assert_eq!(late.map(|batch| header_of(batch)), None, "it was copied after another batch");
        copied.len()
    }

    /// Whether the `copy` ends with the source's last batch.
    pub fn is_last(&self, copy: &[Vec<u8>]) -> bool {
        copy.last().and_then(|batch| self.find(batch)) == self.last
    }
}

/// The batch as compaction leaves it: with fewer records, and with its old range of offsets.
fn with_first_record_only(bytes: &[u8]) -> Vec<u8> {
    let (batch, _) = Batch::parse(bytes).expect("a batch");
    let record = batch.records().next().expect("a record").expect("a valid record");
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.push(batch.header().base_timestamp, record.key, record.value, &[]);
    let shorter = builder.finish();
    let body = Batch::parse(&shorter).expect("a batch").0.body();
    let header = BatchHeader { records_count: 1, ..*batch.header() }.sealed(body);
    [&header.encode()[..], body].concat()
}
