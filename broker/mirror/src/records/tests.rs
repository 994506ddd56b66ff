//! Two logs in memory are compared through the real readers.

use std::collections::BTreeMap;

use ringlog_wire::api::Api;
use ringlog_wire::api::fetch::{
    AbortedTransaction, FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData,
};
use ringlog_wire::batch::{BatchBuilder, BatchOptions, TransactionEnd, encode_offset_and_epoch};
use ringlog_wire::message::Message;

use super::*;
use crate::cluster::Cluster;

const VERSION: i16 = 11;
const PRODUCER: i64 = 7;

/// A partition whose leader sends two batches in each response.
#[derive(Clone, Default)]
struct Log {
    batches: Vec<Vec<u8>>,
    aborted_from: Vec<i64>,
}

fn header_of(batch: &[u8]) -> BatchHeader {
    BatchHeader::parse(batch).unwrap()
}

impl Log {
    /// Each word is a batch: `k=v` is a value, `k=` a tombstone, and `_` a gap. `!k=v` is followed
    /// by its ABORT. Commas join the records of one batch.
    fn of(text: &str) -> Log {
        let mut log = Log::default();
        let mut offset = 0;
        for word in text.split_whitespace() {
            let aborted = word.strip_prefix('!');
            let options = match aborted {
                Some(_) => BatchOptions::transactional(PRODUCER, 0, 0),
                None => BatchOptions::default(),
            };
            let mut builder = BatchBuilder::new(BatchOptions { base_offset: offset, ..options });
            for record in aborted.unwrap_or(word).split(',') {
                let (key, value) = record.split_once('=').unwrap_or_default();
                let value = Some(value.as_bytes()).filter(|value| !value.is_empty());
                builder.push(1000, Some(key.as_bytes()), value, &[]);
            }
            offset += i64::from(builder.count());
            if word != "_" {
                log.batches.push(builder.finish());
            }
            if aborted.is_some() {
                let end = TransactionEnd {
                    producer_id: PRODUCER,
                    producer_epoch: 0,
                    committed: false,
                    coordinator_epoch: 0,
                    timestamp: 1000,
                };
                let mut marker = end.to_batch();
                encode_offset_and_epoch(marker.first_chunk_mut().unwrap(), offset, 0);
                log.batches.push(marker);
                log.aborted_from.push(offset - 1);
                offset += 1;
            }
        }
        log
    }

    fn end(&self) -> i64 {
        self.batches.last().map_or(0, |batch| header_of(batch).next_offset())
    }

    /// Removes the records at the offsets that `is_removed` chooses, as compaction does.
    fn without(mut self, is_removed: impl Fn(i64) -> bool) -> Log {
        for bytes in &mut self.batches {
            let (batch, _) = Batch::parse(bytes).unwrap();
            let header = *batch.header();
            let records = batch.records().map(|record| record.unwrap());
            let kept =
                records.filter(|it| !is_removed(header.base_offset + i64::from(it.offset_delta)));
            let mut codecs = Codecs::default();
            let header = header.with_records(kept, None, &mut codecs).unwrap();
            *bytes = [&header.encode()[..], codecs.body()].concat();
        }
        let end = self.end();
        self.batches
            .retain(|it| header_of(it).records_count > 0 || header_of(it).next_offset() == end);
        self
    }
}

impl Cluster for Log {
    fn broker_ids(&mut self) -> Result<Vec<i32>> {
        Ok(vec![1])
    }

    fn ask<R: Message>(&mut self, _: Option<i32>, _: &Api, request: &impl Message) -> Result<R> {
        let mut bytes = Vec::new();
        request.write(VERSION, &mut bytes);
        let from =
            FetchRequest::read(VERSION, &bytes).unwrap().topics[0].partitions[0].fetch_offset;
        let batches = self.batches.iter().filter(|batch| header_of(batch).next_offset() > from);
        let aborted = self.aborted_from.iter().filter(|first| **first + 1 >= from);
        let aborted =
            aborted.map(|first| AbortedTransaction { producer_id: PRODUCER, first_offset: *first });
        let partitions = vec![PartitionData {
            high_watermark: self.end(),
            last_stable_offset: self.end(),
            log_start_offset: 0,
            aborted_transactions: Some(aborted.collect()),
            records: Some(batches.take(2).flatten().copied().collect()),
            ..Default::default()
        }];
        let responses = vec![FetchableTopicResponse { partitions, ..Default::default() }];
        bytes.clear();
        FetchResponse { responses, ..Default::default() }.write(VERSION, &mut bytes);
        Ok(R::read(VERSION, &bytes).unwrap())
    }
}

/// The result in words, or an empty text if the logs have the same records.
fn compare(mut logs: [Log; 2], start: i64) -> Result<String> {
    let end = logs[Side::Copy as usize].end();
    let range = ComparedRange { topic: "t".into(), index: 0, start, end, silent_until: None };
    let mut comparison = RecordComparison::new(range);
    loop {
        match comparison.step()? {
            Step::Fetch(side, reader) => _ = reader.fetch(&mut logs[side as usize], 1)?,
            Step::Equal(None) => return Ok(String::new()),
            Step::Equal(Some(gap)) => return Ok(format!("compacted from {gap}")),
            Step::Different(how) => return Ok(how),
        }
    }
}

#[test]
fn both_logs_have_the_same_record_wherever_both_have_one() {
    for (copy, source, start, expected) in [
        ("a=1 b=2,c=3 d=4", "a=1 b=2,c=3 d=4", 0, ""),
        ("a=1 b=2", "a=1 b=2 c=3", 0, ""),
        ("a=1 b=2,c=3 d=4", "a=1 b=2,c=9 d=4", 0, "they differ at offset 2"),
        ("a=1 b=2,c=3 d=4", "a=9 b=9,c=3 d=4", 2, ""),
        ("a=1 b=2 c=3", "a=1 b=2,c=3", 0, "they differ at offset 1"),
        ("a=1 _ a=3", "a=1 a=2 a=3", 0, "compacted from 1"),
        ("a=1 a=2 a=3", "_ a=2 a=3", 0, "compacted from 0"),
    ] {
        let found = compare([Log::of(copy), Log::of(source)], start).unwrap();
        assert_eq!(found, expected, "{copy} | {source}");
    }
}

#[test]
fn compacted_logs_have_the_same_latest_record_of_each_key() {
    let equal = "compacted from";
    let one = "1 key has another latest record";
    for (copy, source, expected) in [
        ("a=1 a=2 z=0", "_ a=2 z=0", equal),
        ("a=1 a= z=0", "_ _ z=0", equal),
        ("a=1 _ z=0", "_ _ z=0", one),
        ("a=1 a= z=0", "a=1 _ z=0", one),
        ("_ z=0", "a=1 z=0", one),
        ("a=1 z=0", "_ z=0 a=2", equal),
        ("a=1 z=0", "_ z=0 a=", equal),
        ("a=1 !a=2 z=0", "a=1 _ _ z=0", equal),
        ("a=1 !a=2 z=0", "_ !a=2 z=0", one),
        ("a=1 b=2 z=0", "_ c=2 z=0", "they differ at offset 1"),
    ] {
        let found = compare([Log::of(copy), Log::of(source)], 0).unwrap();
        assert!(found.starts_with(expected), "{copy} | {source}: {found}");
    }
}

#[test]
fn a_source_that_ends_early_or_sends_a_damaged_batch_gives_no_verdict() {
    assert!(compare([Log::of("a=1 b=2"), Log::of("a=1")], 0).unwrap_err().is_transient());
    let mut damaged = Log::of("a=1");
    *damaged.batches[0].last_mut().unwrap() ^= 1;
    assert!(compare([Log::of("a=1"), damaged], 0).is_err());
}

/// Each side is compacted up to an offset of its own. One record is then lost from the source.
#[test]
fn any_two_compactions_are_equal_until_a_latest_value_is_lost() {
    for seed in 0..300 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut text = String::new();
        let mut latest = BTreeMap::new();
        let mut keys = Vec::new();
        for offset in 0..40 {
            let key = random.u8(..8);
            let value = if random.u8(..5) == 0 { String::new() } else { offset.to_string() };
            text += &format!("{key}={value}{}", random.choice([" ", ","]).unwrap());
            latest.insert(key, (offset, !value.is_empty()));
            keys.push(key);
        }
        let whole = Log::of(&(text + "end=end"));
        let [copy, source] = [(); 2].map(|()| {
            let cleaned = random.i64(0..=40);
            whole.clone().without(|offset| {
                let Some(key) = keys.get(offset as usize) else { return false };
                let (last, has_value) = latest[key];
                last < cleaned && (offset < last || !has_value)
            })
        });
        let found = compare([copy.clone(), source.clone()], 0).unwrap();
        assert!(found.is_empty() || found.starts_with("compacted"), "seed {seed}: {found}");
        let values = latest.values().filter(|(_, has_value)| *has_value);
        let (lost, _) = *random.choice(Vec::from_iter(values)).unwrap();
        let source = source.without(|offset| offset == lost);
        let found = compare([copy, source], 0).unwrap();
        assert_eq!(found, "1 key has another latest record", "seed {seed}");
    }
}

#[test]
fn a_key_that_is_deleted_and_compacted_away_during_the_reading_is_no_difference() {
    let mut logs = [Log::of("b=1 a=1 b=2"), Log::of("_ a=1 b=2")];
    let mut comparison = RecordComparison::new(ComparedRange {
        topic: "t".into(),
        index: 0,
        start: 0,
        end: 3,
        silent_until: None,
    });
    loop {
        let reads_keys = comparison.keys.is_some();
        match comparison.step().unwrap() {
            Step::Fetch(side, reader) => {
                if reads_keys && side == Side::Source {
                    logs = [Log::of("b=1 a=1 b=2 a= b=3"), Log::of("_ _ b=2 _ b=3")];
                }
                reader.fetch(&mut logs[side as usize], 1).unwrap();
            }
            Step::Equal(_) => return,
            Step::Different(how) => panic!("{how}"),
        }
    }
}
