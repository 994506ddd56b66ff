//! Compaction's rules, case by case.

use ringlog_ids::WallTime;
use ringlog_wire::batch::{Codecs, Compression, TimestampType};

use super::*;
use crate::cleaner::{CleanError, Cleaner, CleanerLimits, CleanerProgress, SegmentSwap};
use crate::sim::compaction::consumer::{Consumed, consume};
use crate::transaction::TxnMarker;
use crate::{
    AbortedTxnSearch, CleanupPolicy, CompactionConfig, TimestampLookupStep, TimestampReadPlan,
};

const ROOMY: CleanerLimits =
    CleanerLimits { map_bytes: 1 << 20, load_factor: 0.9, step_bytes: 1 << 20 };
const EAGER: CompactionConfig = CompactionConfig {
    dirty_ratio_min: 0.0,
    lag_ms_min: 0,
    lag_ms_max: i64::MAX,
    delete_retention_ms: 100,
};

fn compacted(compaction: CompactionConfig) -> LogConfig {
    LogConfig { cleanup: CleanupPolicy { delete: false, compact: true }, compaction, ..config() }
}

/// A batch of `key=value` words; a bare key is a tombstone.
fn keyed(options: BatchOptions, timestamp: i64, records: &str) -> Vec<u8> {
    let mut builder = BatchBuilder::new(options);
    for word in records.split(' ') {
        let mut parts = word.split('=').map(str::as_bytes);
        builder.push(timestamp, parts.next(), parts.next(), &[]);
    }
    builder.finish()
}

fn path(name: &str) -> PathBuf {
    let (base, suffix) = name.split_once('.').unwrap();
    Path::new(DIR).join(format!("{base:0>20}.{suffix}"))
}

impl Bench {
    fn put_as(&mut self, options: BatchOptions, records: &str) {
        self.append_bytes(&keyed(options, self.now_ms, records), 0).unwrap();
    }

    /// Appends a batch and closes its segment.
    fn put_segment(&mut self, records: &str) {
        self.put_as(BatchOptions::default(), records);
        self.log().roll_now();
        self.settle();
    }

    fn cleaner(&mut self, limits: CleanerLimits) -> Option<Cleaner> {
        let now_ms = self.now_ms;
        let end = self.log().end_offset();
        Some(Cleaner::new(
            self.log().begin_cleaning(WallTime::from_millis(now_ms), end)?,
            limits,
            &[0; 16],
        ))
    }

    /// Runs a cleaning round if one is due, and returns the offset up to which the log is clean.
    fn clean(&mut self, limits: CleanerLimits) -> Result<Option<i64>, CleanError> {
        let Some(mut cleaner) = self.cleaner(limits) else { return Ok(None) };
        self.finish_round(&mut cleaner).map(Some)
    }

    fn finish_round(&mut self, cleaner: &mut Cleaner) -> Result<i64, CleanError> {
        loop {
            match cleaner.step(&mut self.disk)? {
                CleanerProgress::More => {}
                CleanerProgress::Swap(swap) => self.swap(&swap),
                CleanerProgress::Done(offset) => {
                    self.log().end_cleaning(Some(offset));
                    return Ok(offset);
                }
            }
        }
    }

    fn swap(&mut self, swap: &SegmentSwap) {
        if !self.log().begin_swap(swap) {
            self.settle();
        }
        assert!(self.log().begin_swap(swap));
        let deleted = swap.run(&mut self.disk);
        self.log().finish_swap(swap, deleted).unwrap();
    }

    fn consumed(&mut self) -> Consumed {
        consume(self.log.as_mut().unwrap(), &self.disk)
    }

    fn offsets_left(&mut self) -> Vec<i64> {
        self.consumed().records.into_keys().collect()
    }
}

#[test]
fn a_tombstone_stays_until_its_delete_horizon_in_every_codec() {
    use Compression::{Gzip, Lz4, Snappy, Zstd};
    for codec in [Compression::None, Gzip, Snappy, Lz4, Zstd] {
        let mut bench = Bench::new(compacted(EAGER));
        let mut codecs = Codecs::new();
        let plain = keyed(BatchOptions::default(), 7, "a=1 b=1 a");
        let (plain, _) = Batch::parse(&plain).unwrap();
        let (_, header) = plain.recompress(&mut codecs, codec, 1, usize::MAX).unwrap();
        bench.append_bytes(&[&header.encode(), codecs.body()].concat(), 0).unwrap();
        for (now_ms, offsets) in [(1000, &[1, 2, 3][..]), (1099, &[1, 2, 4]), (1100, &[1, 5])] {
            bench.now_ms = now_ms;
            bench.put_segment("z=1");
            bench.clean(ROOMY).unwrap();
            assert_eq!(bench.offsets_left(), offsets, "{codec:?} at {now_ms}");
            let Consumed { batches, records, .. } = bench.consumed();
            assert_eq!(batches[0].delete_horizon(), Some(1100));
            assert_eq!(batches[0].compression(), Ok(codec));
            assert_eq!(records[&1].timestamp, 7);
        }
    }
}

#[test]
fn headers_of_an_epochs_markers_stay_while_it_has_no_batch() {
    let mut bench = Bench::new(compacted(EAGER));
    let commit =
        TxnMarker { producer_id: 9, producer_epoch: 1, committed: true, coordinator_epoch: 0 };
    for now_ms in 1000..1003 {
        let log = bench.log.as_mut().unwrap();
        log.append_marker(WallTime::from_millis(now_ms), &mut bench.memory, &commit, 1, 0).unwrap();
    }
    for _ in 0..2 {
        bench.now_ms += 1000;
        bench.put_segment("z=1");
        bench.clean(ROOMY).unwrap();
    }
    assert_eq!(bench.consumed().batches.iter().filter(|batch| batch.is_control()).count(), 3);
}

#[test]
fn an_aborted_transaction_goes_in_three_rounds() {
    let mut bench = Bench::new(compacted(EAGER));
    bench.put_as(BatchOptions::transactional(9, 0, 0), "a=1");
    let abort =
        TxnMarker { producer_id: 9, producer_epoch: 1, committed: false, coordinator_epoch: 0 };
    bench
        .log
        .as_mut()
        .unwrap()
        .append_marker(WallTime::from_millis(1000), &mut bench.memory, &abort, 2, 0)
        .unwrap();
    let mut round = || {
        bench.now_ms += 1000;
        bench.put_segment("z=1");
        bench.clean(ROOMY).unwrap();
        let first = bench.consumed().batches[0];
        assert!(first.is_control(), "the records go at once");
        (first, bench.disk.content(&path("0.txnindex")).is_some())
    };
    let (marker, is_indexed) = round();
    assert!(is_indexed && marker.delete_horizon().is_none());
    let (marker, is_indexed) = round();
    assert!(!is_indexed && marker.delete_horizon() == Some(3100));
    let (marker, _) = round();
    assert_eq!((marker.records_count, marker.producer_epoch), (0, 1), "only the epoch stays");
}

#[test]
fn a_batch_with_more_keys_than_the_map_is_cleaned_in_passes() {
    let mut bench = Bench::new(compacted(EAGER));
    bench.put_segment("a=1 b=1 c=1 a=2 b=2");
    let two_keys = CleanerLimits { map_bytes: 3 * 24, ..ROOMY };
    let passes: Vec<_> = std::iter::from_fn(|| bench.clean(two_keys).unwrap()).collect();
    assert_eq!(passes, [2, 4, 5]);
    assert_eq!(bench.offsets_left(), [2, 3, 4]);
}

#[test]
fn every_record_of_a_long_batch_is_judged() {
    let mut bench = Bench::new(compacted(EAGER));
    bench.put_segment(&Vec::from_iter((0..200).map(|it| format!("{}=1", it % 90))).join(" "));
    bench.clean(ROOMY).unwrap();
    assert_eq!(bench.offsets_left(), Vec::from_iter(110..200));
}

#[test]
fn batches_of_which_nothing_stays_are_read_only_once() {
    let mut bench = Bench::new(compacted(EAGER));
    for records in ["a=1", "b=1", "a=2"] {
        bench.put_as(BatchOptions::default(), records);
    }
    bench.put_as(producer(9, 0, 0), "a=3");
    for records in ["a=4", "a=5", "a=6"] {
        bench.put_segment(records);
    }
    let batch_bytes = keyed(BatchOptions::default(), 0, "a=1").len();
    let mut cleaner = bench.cleaner(CleanerLimits { step_bytes: batch_bytes, ..ROOMY }).unwrap();
    bench.finish_round(&mut cleaner).unwrap();
    assert_eq!(bench.offsets_left(), [1, 6]);
    assert_eq!(bench.consumed().batches.len(), 3, "the producer's header stays too");
    assert_eq!(cleaner.take_traffic().read, (7 + 3) * batch_bytes as u64);
}

#[test]
fn the_lags_and_the_ratio_decide_when_a_round_is_due() {
    let compaction =
        CompactionConfig { dirty_ratio_min: 0.5, lag_ms_min: 10, lag_ms_max: 500, ..EAGER };
    let mut bench = Bench::new(compacted(compaction));
    bench.put_segment("a=1 b=1");
    assert_eq!(bench.clean(ROOMY), Ok(None), "younger than the minimum lag");
    bench.now_ms += 10;
    assert_eq!(
        bench.log().needs_cleaning(WallTime::from_millis(1010), 1),
        None,
        "above the high watermark"
    );
    assert_eq!(bench.clean(ROOMY), Ok(Some(2)));
    bench.put_segment("a=2");
    bench.put_as(BatchOptions::default(), "a=3");
    bench.now_ms += 500;
    assert_eq!(bench.clean(ROOMY), Ok(None), "less than half is dirty");
    bench.now_ms += 1;
    assert_eq!(bench.clean(ROOMY), Ok(Some(3)), "older than the maximum lag");
    bench.put_as(BatchOptions::default(), "a=4");
    assert_eq!(bench.log().segment_offsets().collect::<Vec<_>>(), [0, 3, 4], "merged, and rolled");
}

#[test]
fn segments_are_not_merged_beyond_32_bit_offsets() {
    let mut bench = Bench::new(compacted(EAGER));
    for base_offset in [1 << 30, 1 << 31] {
        let options = BatchOptions { base_offset, partition_leader_epoch: 0, ..Default::default() };
        let bytes = keyed(options, 1000, "a=1");
        let log = bench.log.as_mut().unwrap();
        let (batch, _) = Batch::parse(&bytes).unwrap();
        log.append_as_follower(WallTime::from_millis(1000), &mut bench.memory, &batch).unwrap();
    }
    bench.put_segment("b=1");
    bench.clean(ROOMY).unwrap();
    assert_eq!(bench.disk.content(&path("0.log")), Some(&[][..]));
    assert_eq!(bench.offsets_left(), [1 << 31, (1 << 31) + 1]);
}

#[test]
fn a_follower_copies_gaps_empty_batches_and_delete_horizons() {
    let mut leader = Bench::new(compacted(EAGER));
    let mut follower = Bench::new(compacted(EAGER));
    leader.put_segment("a=1");
    leader.put_as(producer(9, 0, 0), "a=2 a=3");
    leader.put_segment("a");
    leader.clean(ROOMY).unwrap();
    let mut rest = leader.disk.content(&path("0.log")).unwrap();
    while let Ok((batch, after)) = Batch::parse(rest) {
        follower
            .log
            .as_mut()
            .unwrap()
            .append_as_follower(WallTime::from_millis(0), &mut follower.memory, &batch)
            .unwrap();
        rest = after;
    }
    follower.settle();
    follower.open(compacted(EAGER), CRASHED).unwrap();
    assert_eq!(follower.consumed().batches, leader.consumed().batches);
    assert_eq!(follower.log().producers().get(9).unwrap().last().unwrap().last_sequence, 1);
}

#[test]
fn reads_that_were_planned_before_a_swap_are_stale() {
    let mut bench = Bench::new(compacted(EAGER));
    bench.put_segment("a=1 a=2");
    bench.log().evict(u64::MAX);
    let Ok(ReadPlan::Disk(plan)) = bench.log().read(0, 2, 1000, true) else { panic!("on disk") };
    let mut search = AbortedTxnSearch::new(0, 2);
    bench.log().find_aborted(&mut search).unwrap();
    bench.clean(ROOMY).unwrap();
    let raw = bench.file(&plan.path);
    assert_eq!(bench.log().finish_read(&plan, 0, 2, 1000, true, &raw), Err(ReadError::Stale));
    assert!(bench.log().is_outdated(&search));
}

#[test]
fn a_search_by_append_time_finds_a_record_that_is_left() {
    let mut bench = Bench::new(compacted(EAGER));
    let timestamp_type = TimestampType::LogAppendTime;
    bench.put_as(BatchOptions { timestamp_type, ..producer(9, 0, 0) }, "a=1");
    bench.put_as(BatchOptions { timestamp_type, ..Default::default() }, "a=2 a=3");
    bench.put_segment("z=1");
    bench.clean(ROOMY).unwrap();
    assert_eq!(bench.offsets_left(), [2, 3]);
    let TimestampReadPlan::Disk(plan) = bench.log().offset_for_timestamp(5, 0, 4) else {
        panic!("on disk")
    };
    let raw = bench.file(&plan.path);
    let step = bench.log().finish_offset_for_timestamp(&plan, 5, 0, 4, &raw);
    assert!(
        matches!(step, Ok(TimestampLookupStep::Found(response)) if response.offset == 2),
        "{step:?}"
    );
}

#[test]
fn damage_to_any_byte_that_the_cleaner_uses_makes_the_log_uncleanable() {
    const LEADER_EPOCH: std::ops::Range<usize> = 12..16;
    let size = keyed(BatchOptions::default(), 0, "a=1 a=2").len();
    for at in (0..size).filter(|at| !LEADER_EPOCH.contains(at)) {
        let mut bench = Bench::new(compacted(EAGER));
        bench.put_segment("a=1 a=2");
        let byte = bench.disk.content(&path("0.log")).unwrap()[at];
        bench.disk.write_at(&path("0.log"), at as u64, &[byte ^ 0x41]).unwrap();
        let result = bench.clean(ROOMY);
        assert!(matches!(result, Err(CleanError::Uncleanable { position: 0, .. })), "byte {at}");
    }
}

#[test]
fn a_power_loss_during_the_first_roll_leaves_no_gap() {
    for seed in 0..500 {
        let mut bench = Bench::new(compacted(EAGER));
        bench.disk = SimDisk::new(seed);
        bench.open(compacted(EAGER), CRASHED).unwrap();
        bench.put_as(BatchOptions::default(), "a=1");
        bench.log().roll_now();
        bench.put_as(BatchOptions::default(), "b=1");
        for _ in 0..seed % 16 {
            for op in bench.take() {
                bench.disk.submit(op);
            }
            let Some(done) = bench.disk.step() else { break };
            bench.log().done(done);
        }
        bench.disk.crash(crate::sim::Crash::Power);
        bench.open(compacted(EAGER), CRASHED).unwrap();
        assert_eq!(bench.offsets_left(), Vec::from_iter(0..bench.log().end_offset()), "{seed}");
    }
}

#[test]
fn opening_decides_a_swap_that_kafka_left_after_any_rename() {
    let all = |base, from, to| {
        let kinds = ["log", "index", "timeindex"];
        kinds.map(|kind| [from, to].map(|suffix: &str| path(&format!("{base}.{kind}{suffix}"))))
    };
    let commit = all(0, ".cleaned", ".swap");
    let finish = all(0, ".swap", "");
    let renames = [commit, all(0, "", ".deleted"), all(2, "", ".deleted"), finish].concat();
    for count in 0..=renames.len() {
        let mut bench = Bench::new(compacted(EAGER));
        bench.put_segment("a=1 b=1");
        bench.put_segment("a=2");
        let mut cleaner = bench.cleaner(ROOMY).unwrap();
        while matches!(cleaner.step(&mut bench.disk), Ok(CleanerProgress::More)) {}
        for [from, to] in &renames[..count] {
            bench.disk.rename(from, to).unwrap();
        }
        // Recovery must accept offset gaps without a hint from the policy or a recovery point.
        bench.open(config(), CRASHED).unwrap();
        let expected = if count < 3 { &[0, 1, 2][..] } else { &[1, 2] };
        assert_eq!(bench.offsets_left(), expected, "after {count} renames");
    }
}

#[test]
fn segments_that_expire_during_a_round_go_before_the_next() {
    let mut bench = Bench::new(compacted(EAGER));
    for records in ["a=1", "b=1", "c=1"] {
        bench.put_segment(records);
    }
    assert!(bench.cleaner(ROOMY).is_some());
    bench.log().advance_log_start(2);
    bench.log().end_cleaning(None);
    assert!(bench.cleaner(ROOMY).is_none());
    bench.settle();
    assert_eq!(bench.log().first_segment_offset(), 2);
    assert_eq!(bench.clean(ROOMY), Ok(Some(3)));
}
