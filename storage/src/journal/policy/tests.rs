//! Drives a policy as a shard does, with real logs on simulated disks.

mod gathering;

use std::time::Duration;

use ringlog_ids::WallTime;
use ringlog_wire::batch::{Batch, BatchBuilder, BatchOptions};
use ringlog_wire::{TopicPartition, Uuid};

use super::*;
use crate::sim::{SimDisk, SimMemory};
use crate::{DiskError, DiskErrorKind, DiskOpCompletion, Durability, LogConfig, RecoveryHint};

const SIZE: u64 = 1 << 20;
const SECOND: Duration = Duration::from_secs(1);
/// The worst conditions in which a journal still takes records.
const TOLERABLE: JournalConditions = JournalConditions {
    is_stopping: false,
    has_stranded_logs: false,
    spare_disk_bytes: 6 * SIZE + 1,
    is_volume_behind: false,
    has_queued_writes: false,
    waiting_input_bytes: 0,
    has_other_disks: false,
    shards: 3,
    is_short_of_memory: false,
};

struct LocalReplica {
    topic_partition: TopicPartition,
    log: Log<SimMemory>,
    usage: JournalUsage,
    disk: SimDisk,
    is_woken: bool,
}

impl LogTable for Vec<LocalReplica> {
    type Key = usize;
    type Dir = ();
    type Memory = SimMemory;

    fn log(&self, key: usize, _: JournalKind) -> Option<(&Log<SimMemory>, &JournalUsage)> {
        self.get(key).map(|it| (&it.log, &it.usage))
    }

    fn log_mut(&mut self, key: usize, _: JournalKind) -> Option<LogMut<'_, SimMemory>> {
        self.get_mut(key).map(|LocalReplica { topic_partition, log, usage, .. }| LogMut {
            topic_partition,
            log,
            usage,
        })
    }

    fn keys_in(&self, (): ()) -> impl Iterator<Item = usize> {
        0..self.len()
    }

    fn wake(&mut self, key: usize) {
        self[key].is_woken = true;
    }
}

struct Bench {
    policy: JournalPolicy<Vec<LocalReplica>>,
    logs: Vec<LocalReplica>,
    fences: JournalFences,
    memory: SimMemory,
    conditions: JournalConditions,
    now: Instant,
}

impl Bench {
    /// An open journal, and `count` logs that have stored one record each.
    fn new(kind: JournalKind, count: usize) -> Bench {
        let mut bench = Bench {
            policy: JournalPolicy::new((), kind, SIZE, u64::MAX),
            logs: Vec::new(),
            fences: JournalFences::default(),
            memory: SimMemory::new(64 << 20),
            conditions: TOLERABLE,
            #[expect(clippy::disallowed_methods, reason = "only differences from it matter")]
            now: Instant::now(),
        };
        for key in 0..count {
            bench.open_log(match kind {
                JournalKind::Cached => Durability::Written,
                JournalKind::Flushed => Durability::Synced,
            });
            bench.append(key, 1);
            bench.store(key);
        }
        bench.turn(Duration::ZERO);
        bench
    }

    fn open_log(&mut self, durability: Durability) {
        let topic_partition =
            TopicPartition { topic: Uuid([1; 16]), index: self.logs.len() as i32 };
        let config = LogConfig { durability, ..LogConfig::default() };
        let mut disk = SimDisk::new(1);
        let hint = RecoveryHint::default();
        let (log, _) = Log::open(&mut disk, "t-0", config, hint, topic_partition.topic).unwrap();
        disk.attach(log.dir());
        self.logs.push(LocalReplica {
            topic_partition,
            log,
            usage: JournalUsage::default(),
            disk,
            is_woken: false,
        });
    }

    fn turn(&mut self, later: Duration) {
        self.now += later;
        self.policy.begin_turn(self.now, &mut self.logs, &self.conditions);
        self.policy.check_invariants(&self.logs);
    }

    fn append(&mut self, key: usize, value_bytes: u64) {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.push(0, None, Some(&vec![7; value_bytes as usize]), &[]);
        let bytes = builder.finish();
        let (batch, _) = Batch::parse(&bytes).unwrap();
        self.logs[key].log.append(WallTime::from_millis(0), &mut self.memory, &batch, 0).unwrap();
    }

    fn route(&mut self, key: usize) -> WriteRoute {
        let LocalReplica { log, usage, .. } = &mut self.logs[key];
        let route = self.policy.route(key, log, usage, true);
        log.write_behind(route.is_write_behind());
        route
    }

    fn produce(&mut self, key: usize, value_bytes: u64) -> WriteRoute {
        self.append(key, value_bytes);
        self.route(key)
    }

    /// Runs the disk operations that a log asks for.
    fn store(&mut self, key: usize) {
        let LocalReplica { log, disk, .. } = &mut self.logs[key];
        loop {
            let mut ops = Vec::new();
            log.take_ops(&mut ops);
            for op in ops {
                disk.submit(op);
            }
            let Some(done) = disk.step() else { return };
            log.done(done);
        }
    }

    fn fail_log(&mut self, key: usize) {
        let log = &mut self.logs[key].log;
        let mut ops = Vec::new();
        log.write_all();
        log.take_ops(&mut ops);
        for op in ops {
            log.done(DiskOpCompletion {
                id: op.id,
                result: Err(DiskError::new(DiskErrorKind::Io)),
            });
        }
    }

    /// Begins a group, and adds the waiting logs.
    fn begin_group(&mut self) {
        assert!(self.policy.begin_group(self.now));
        for key in self.policy.waiting.clone() {
            self.policy.add_log(&mut self.logs, &mut self.fences, key, &mut Vec::new());
        }
    }

    /// Writes a group whose frames have `bytes` together, and returns their places.
    fn write(&mut self, bytes: u64) -> Vec<FramePlacement> {
        self.begin_group();
        let mut places = Vec::new();
        for start in (0..bytes as usize).step_by(FRAME_BYTES_MAX) {
            let size = FRAME_BYTES_MAX.min(bytes as usize - start);
            let Some(place) = self.policy.place_frame(&self.fences, size) else { break };
            self.policy.frame_issued(size);
            places.push(place);
        }
        self.seal();
        places
    }

    /// Journals a small record in a group of `bytes`, as if other logs had added the rest.
    fn journal(&mut self, key: usize, bytes: u64) -> Vec<FramePlacement> {
        assert_eq!(self.produce(key, 1), WriteRoute::Journal);
        self.write(bytes)
    }

    fn seal(&mut self) {
        self.policy.seal_group(self.now, &mut self.logs);
    }

    fn done(&mut self) -> JournalGroupProgress {
        self.policy.operation_done(self.now, &mut self.logs)
    }

    /// Lets a second pass, and returns the jobs on the journal's files, which succeed.
    fn tick(&mut self) -> Vec<FileJob> {
        self.policy.tick(self.now + SECOND, &mut self.logs);
        self.turn(SECOND);
        let jobs = Vec::from_iter(std::iter::from_fn(|| self.policy.next_file_job(self.now)));
        for job in &jobs {
            self.policy.file_job_done(*job, true);
        }
        self.policy.rotate(self.now);
        jobs
    }

    fn is_durable(&self, key: usize) -> bool {
        self.logs[key].log.durable_offset() == self.logs[key].log.end_offset()
    }

    /// The logs that want to write their segments.
    fn writers(&self) -> Vec<usize> {
        (0..self.logs.len()).filter(|key| self.logs[*key].log.has_writes()).collect()
    }

    /// Asserts that log 0 was not journaled, and bypasses the journal for exactly `pause`.
    #[track_caller]
    fn assert_paused(&mut self, reason: BypassReason, pause: Duration) {
        let moment = Duration::from_nanos(1);
        assert!(self.logs[0].is_woken);
        assert!(!self.is_durable(0));
        assert_eq!(self.route(0), WriteRoute::Segment(reason));
        self.turn(pause - moment);
        assert_eq!(self.route(0), WriteRoute::Segment(reason));
        self.turn(moment);
        assert_eq!(self.route(0), WriteRoute::Journal);
    }
}

#[test]
fn one_blocking_write_makes_the_records_of_all_logs_durable() {
    let mut bench = Bench::new(JournalKind::Cached, 2);
    assert!(!bench.policy.is_group_due());
    for key in [1, 0, 1] {
        assert_eq!(bench.produce(key, 10), WriteRoute::Journal);
        assert!(!bench.is_durable(key));
    }
    assert_eq!(bench.policy.waiting(), [1, 0]);
    bench.write(400);
    assert!((0..2).all(|key| bench.is_durable(key) && bench.logs[key].is_woken));
    assert!(bench.writers().is_empty());
    assert!(
        bench.fences.next(bench.logs[0].topic_partition).is_some(),
        "a truncation now needs a fence"
    );
}

#[test]
fn a_flush_follows_the_last_write_and_the_next_group_waits_for_it() {
    let mut bench = Bench::new(JournalKind::Flushed, 2);
    bench.journal(0, FRAME_BYTES_MAX as u64 + 100);
    assert_eq!(bench.produce(1, 10), WriteRoute::Journal);
    for step in
        [JournalGroupProgress::Wait, JournalGroupProgress::Flush, JournalGroupProgress::Ended]
    {
        assert!(!bench.is_durable(0));
        assert!(!bench.policy.is_group_due());
        assert_eq!(bench.done(), step);
    }
    assert!(bench.is_durable(0));
    assert!(!bench.is_durable(1));
    assert!(bench.policy.is_group_due());
}

#[test]
fn a_cached_journal_of_one_of_several_disks_has_no_overlapping_writes_and_no_flush() {
    let mut bench = Bench::new(JournalKind::Cached, 1);
    bench.policy = JournalPolicy::new((), JournalKind::Cached, SIZE, u64::MAX);
    bench.conditions.has_other_disks = true;
    assert_eq!(bench.produce(0, 1), WriteRoute::Segment(BypassReason::NoJournal));
    bench.turn(Duration::ZERO);
    bench.journal(0, 200);
    assert_eq!(bench.done(), JournalGroupProgress::Ended);
    assert!(bench.is_durable(0));
    assert_eq!(bench.journal(0, FRAME_BYTES_MAX as u64 + 100)[0].padding, 0);
}

#[test]
fn bad_conditions_close_and_empty_the_journal() {
    for (conditions, reason) in [
        (JournalConditions { has_stranded_logs: true, ..TOLERABLE }, BypassReason::StrandedLog),
        (
            JournalConditions { spare_disk_bytes: 6 * SIZE, ..TOLERABLE },
            BypassReason::DiskNearlyFull,
        ),
        (JournalConditions { is_short_of_memory: true, ..TOLERABLE }, BypassReason::NoMemory),
    ] {
        let mut bench = Bench::new(JournalKind::Cached, 1);
        bench.journal(0, 200);
        bench.policy.begin_turn(bench.now, &mut bench.logs, &conditions);
        assert_eq!(bench.route(0), WriteRoute::Journal, "nobody waits for the old records");
        assert_eq!(bench.writers(), [0], "{reason:?}");
        assert_eq!(bench.produce(0, 1), WriteRoute::Segment(reason));
        bench.turn(Duration::ZERO);
        assert_eq!(bench.route(0), WriteRoute::Journal);
    }
}

#[test]
fn a_stop_closes_the_journal_and_leaves_its_records_to_the_closing_of_the_logs() {
    let mut bench = Bench::new(JournalKind::Cached, 1);
    bench.journal(0, 200);
    let conditions = JournalConditions { is_stopping: true, ..TOLERABLE };
    bench.policy.begin_turn(bench.now, &mut bench.logs, &conditions);
    assert_eq!(bench.route(0), WriteRoute::Journal);
    assert!(bench.writers().is_empty());
    assert_eq!(bench.produce(0, 1), WriteRoute::Segment(BypassReason::Stopping));
}

#[test]
fn leaving_and_failed_logs_bypass_the_journal() {
    let mut bench = Bench::new(JournalKind::Cached, 1);
    bench.journal(0, 200);
    let LocalReplica { log, usage, .. } = &mut bench.logs[0];
    assert_eq!(
        bench.policy.route(0, log, usage, false),
        WriteRoute::Segment(BypassReason::NotAwaited)
    );
    bench.fail_log(0);
    assert_eq!(bench.route(0), WriteRoute::Segment(BypassReason::LogFailed));
}

#[test]
fn a_write_that_has_become_large_leaves_its_group() {
    for (kind, bytes_max) in [(JournalKind::Cached, SIZE / 16), (JournalKind::Flushed, 256 << 10)] {
        let mut bench = Bench::new(kind, 1);
        assert_eq!(bench.produce(0, bytes_max - 100), WriteRoute::Journal);
        assert_eq!(bench.produce(0, 100), WriteRoute::Segment(BypassReason::LargeWrite));
        bench.write(0);
        assert!(bench.logs[0].is_woken);
        assert!(!bench.is_durable(0));
    }
}

#[test]
fn the_flushed_journal_needs_a_durable_file_and_all_unflushed_bytes() {
    let mut bench = Bench::new(JournalKind::Flushed, 0);
    bench.open_log(Durability::Written);
    assert_eq!(bench.produce(0, 1), WriteRoute::Segment(BypassReason::NewSegment));
    bench.logs[0].log.flush();
    bench.store(0);
    for _ in 0..10 {
        bench.append(0, 10_000);
    }
    bench.store(0);
    assert_eq!(bench.route(0), WriteRoute::Journal);
    bench.logs[0].log.evict(1 << 20);
    assert_eq!(bench.route(0), WriteRoute::Segment(BypassReason::Evicted));
}

#[test]
fn a_full_journal_goes_on_when_the_segment_is_stored() {
    let mut bench = Bench::new(JournalKind::Cached, 1);
    let full = SIZE / 16 * 15;
    bench.journal(0, full);
    bench.turn(Duration::ZERO);
    assert_eq!(bench.produce(0, 1), WriteRoute::Segment(BypassReason::JournalFull));
    bench.store(0);
    bench.tick();
    assert_eq!(bench.policy.used_bytes(), 0);
    let places = bench.journal(0, SIZE / 2);
    assert_eq!(places[1].at, FRAME_BYTES_MAX as u64);
    assert_eq!(places[1].header.needed_from, full);
}

#[test]
fn a_group_without_room_or_memory_pauses_the_journal() {
    let mut bench = Bench::new(JournalKind::Cached, 1);
    assert_eq!(bench.journal(0, SIZE).len(), 3, "the fourth frame would take the reserve");
    bench.assert_paused(BypassReason::JournalFull, SHORTAGE_PAUSE);
    bench.begin_group();
    bench.policy.frame_lacks_memory();
    bench.seal();
    bench.assert_paused(BypassReason::NoMemory, SHORTAGE_PAUSE);
    assert!(!bench.policy.has_failed());
}

#[test]
fn the_cached_journal_recovers_from_errors_and_reports_only_the_first() {
    let mut bench = Bench::new(JournalKind::Cached, 1);
    bench.produce(0, 1);
    for is_first in [true, false] {
        bench.begin_group();
        assert_eq!(bench.policy.operation_failed(), is_first);
        bench.seal();
        bench.assert_paused(BypassReason::JournalFailed, ERROR_PAUSE);
        assert!(bench.policy.has_failed());
    }
    bench.write(200);
    assert!(!bench.policy.has_failed());
}

#[test]
fn the_flushed_journal_stays_closed_after_a_failed_write_or_flush() {
    for write_succeeds in [false, true] {
        let mut bench = Bench::new(JournalKind::Flushed, 1);
        bench.journal(0, 200);
        if write_succeeds {
            assert_eq!(bench.done(), JournalGroupProgress::Flush);
        }
        assert!(bench.policy.operation_failed());
        assert_eq!(bench.done(), JournalGroupProgress::Ended);
        assert!(!bench.is_durable(0));
        bench.turn(1000 * ERROR_PAUSE);
        assert_eq!(bench.route(0), WriteRoute::Segment(BypassReason::JournalFailed));
    }
}

#[test]
fn padding_completes_a_new_page_or_grows_the_flushed_file() {
    let mut bench = Bench::new(JournalKind::Cached, 1);
    assert_eq!(bench.journal(0, 200)[0].padding, 4096 - 200);
    assert_eq!(bench.journal(0, 200)[0].padding, 0);
    let mut bench = Bench::new(JournalKind::Flushed, 1);
    for written in [64 << 10, 4096] {
        assert_eq!(bench.journal(0, 200)[0].padding, written - 200);
        assert_eq!(
            [bench.done(), bench.done()],
            [JournalGroupProgress::Flush, JournalGroupProgress::Ended]
        );
    }
}

#[test]
fn a_log_stores_what_lies_half_a_journal_back() {
    let mut bench = Bench::new(JournalKind::Cached, 2);
    bench.journal(0, SIZE / 2);
    bench.turn(Duration::ZERO);
    assert!(bench.writers().is_empty());
    bench.journal(1, 200);
    bench.turn(Duration::ZERO);
    assert_eq!(bench.writers(), [0]);
}

#[test]
fn a_short_slowness_of_the_volume_is_bridged_each_time() {
    let mut bench = Bench::new(JournalKind::Cached, 1);
    for _ in 0..2 {
        bench.conditions.is_volume_behind = true;
        bench.turn(Duration::ZERO);
        bench.turn(SECOND);
        for _ in 0..2 {
            assert_eq!(bench.produce(0, 50_000), WriteRoute::Journal);
            bench.write(50_200);
            assert_eq!(bench.done(), JournalGroupProgress::Ended);
        }
        bench.conditions.is_volume_behind = false;
        bench.turn(3 * SECOND);
    }
}

#[test]
fn in_a_stall_the_last_room_is_for_a_quiet_log_whose_direct_write_is_caught() {
    let mut bench = Bench::new(JournalKind::Cached, 3);
    bench.journal(0, 200);
    for _ in 0..6 {
        assert_eq!(bench.produce(1, 50_000), WriteRoute::Journal);
        bench.write(SIZE / 10);
    }
    for caught in [0, 1] {
        bench.logs[caught].log.write_all();
        bench.logs[caught].log.take_ops(&mut Vec::new());
    }
    bench.journal(2, SIZE / 10);
    bench.conditions.is_volume_behind = true;
    bench.turn(Duration::ZERO);
    let full = WriteRoute::Segment(BypassReason::JournalFull);
    assert_eq!(bench.produce(2, 200), full, "it can use the page cache");
    assert_eq!(bench.produce(1, 200), WriteRoute::Journal);
    bench.policy.space.advance(SIZE / 7);
    assert_eq!(bench.produce(1, 200), full, "it has had its share");
    assert_eq!(bench.produce(0, 200), WriteRoute::Journal);
}

#[test]
fn in_an_overload_a_busy_log_waits_for_the_page_cache_and_a_quiet_one_does_not() {
    let mut bench = Bench::new(JournalKind::Cached, 2);
    bench.conditions.is_volume_behind = true;
    bench.turn(Duration::ZERO);
    bench.turn(BRIDGED_SPAN);
    assert_eq!(bench.produce(0, 50_000), WriteRoute::Journal);
    bench.write(50_200);
    assert_eq!(bench.done(), JournalGroupProgress::Ended, "the shard does not write by itself");
    assert_eq!(bench.produce(0, 25_000), WriteRoute::Segment(BypassReason::LargeWrite));
    assert_eq!(bench.produce(1, 25_000), WriteRoute::Journal);
    // A stalled device keeps the log from the page cache, so the journal has to bridge that.
    bench.logs[0].log.take_ops(&mut Vec::new());
    bench.policy.space.size = 16 * SIZE;
    assert_eq!(bench.produce(0, 1), WriteRoute::Journal);
}

#[test]
fn an_idle_journal_empties_its_file_after_a_frame_has_released_it() {
    let mut bench = Bench::new(JournalKind::Cached, 1);
    bench.journal(0, 200);
    bench.turn(15 * SECOND);
    assert_eq!(bench.tick(), [FileJob { index: 1, action: JournalFileAction::Renew }]);
    assert!(bench.tick().is_empty() && !bench.policy.is_group_due(), "the log needs it");
    bench.store(0);
    assert!(bench.tick().is_empty() && bench.tick().is_empty());
    let stranded = JournalConditions { has_stranded_logs: true, ..TOLERABLE };
    bench.policy.begin_turn(bench.now, &mut bench.logs, &stranded);
    assert!(!bench.policy.is_group_due());
    bench.tick();
    assert_eq!(bench.write(40)[0].header.needed_from, 200);
    assert_eq!(bench.tick(), [FileJob { index: 0, action: JournalFileAction::Empty }]);
    assert!((0..100).all(|_| bench.tick().is_empty() && !bench.policy.is_group_due()));
}

#[test]
fn many_slow_logs_are_written_before_the_write_back_only_if_that_saves_bytes() {
    for (bytes, seconds) in [(10_000, 20), (200, 75)] {
        let mut bench = Bench::new(JournalKind::Cached, 200);
        bench.policy = JournalPolicy::new((), JournalKind::Cached, 8 * SIZE, u64::MAX);
        bench.conditions.spare_disk_bytes = u64::MAX;
        bench.turn(Duration::ZERO);
        for key in 0..200 {
            bench.journal(key, bytes);
        }
        let first = (1..100).find(|_| {
            bench.tick();
            !bench.writers().is_empty()
        });
        assert_eq!(first, Some(seconds));
    }
}

/// A journal of 64 MiB, in which 40 logs have a record that lies just over 4 MiB back.
fn with_dirty_limit(kind: JournalKind, dirty_bytes_max: u64) -> Bench {
    let mut bench = Bench::new(kind, 41);
    bench.policy = JournalPolicy::new((), kind, 64 * SIZE, dirty_bytes_max);
    bench.conditions.spare_disk_bytes = u64::MAX;
    bench.turn(Duration::ZERO);
    for key in 0..40 {
        assert_eq!(bench.produce(key, 1), WriteRoute::Journal);
    }
    for _ in bench.write(4 * SIZE + 1) {
        if kind == JournalKind::Flushed && bench.done() == JournalGroupProgress::Flush {
            assert_eq!(bench.done(), JournalGroupProgress::Ended);
        }
    }
    bench
}

#[test]
fn logs_write_early_only_where_linux_would_write_the_journal_back() {
    for (kind, dirty_bytes_max, writers) in [
        (JournalKind::Cached, 10 * SIZE, 16),
        (JournalKind::Cached, 0, 16),
        (JournalKind::Cached, 11 * SIZE, 0),
        (JournalKind::Cached, u64::MAX, 0),
        (JournalKind::Flushed, 8 * SIZE, 0),
    ] {
        let mut bench = with_dirty_limit(kind, dirty_bytes_max);
        bench.turn(SECOND);
        assert_eq!(bench.writers(), Vec::from_iter(0..writers), "{kind:?}, {dirty_bytes_max}");
    }
}

#[test]
fn early_writes_keep_to_their_rate_and_leave_a_busy_volume_alone() {
    let mut bench = with_dirty_limit(JournalKind::Cached, 8 * SIZE);
    // Three shards share 8,000 writes in a second.
    let interval = Duration::from_micros(375);
    for (later, has_queued_writes, is_volume_behind, writers) in [
        (SECOND, true, false, 0),
        (SECOND, false, true, 0),
        (SECOND, false, false, 16),
        (interval / 2, false, false, 16),
        (interval / 2, false, false, 17),
        (3 * interval, false, false, 20),
        (SECOND, false, false, 36),
    ] {
        bench.conditions =
            JournalConditions { has_queued_writes, is_volume_behind, ..bench.conditions };
        bench.turn(later);
        assert_eq!(bench.writers().len(), writers);
    }
    // The rest of the journal still takes records.
    bench.journal(40, 40 * SIZE);
    assert!(bench.is_durable(40));
}

#[test]
fn files_are_small_unless_the_journal_stays_above_its_working_size() {
    let mut early_writes = EarlyWrites::new(64 * SIZE, 8 * SIZE).unwrap();
    let used = [7, 6, 7, 7, 7, 7, 6, 7, 6, 6];
    let working_sizes = used.map(|used| early_writes.review(used * SIZE, 64 * SIZE) / SIZE);
    assert_eq!(working_sizes, [6, 6, 6, 64, 64, 64, 64, 64, 64, 6]);

    for (dirty_bytes_max, is_file_full) in [(8 * SIZE, true), (u64::MAX, false)] {
        let mut bench = with_dirty_limit(JournalKind::Cached, dirty_bytes_max);
        let job = bench.policy.next_file_job(bench.now).expect("the file is at least half full");
        bench.policy.file_job_done(job, true);
        assert_eq!(bench.policy.rotate(bench.now), is_file_full);
    }
}

#[test]
fn a_tick_has_the_oldest_logs_written_unless_too_many_wait() {
    for (count, written) in [(128, 16), (129, 0)] {
        let mut bench = Bench::new(JournalKind::Cached, count);
        for key in 0..count {
            bench.journal(key, 200);
        }
        bench.tick();
        assert_eq!(bench.writers(), Vec::from_iter(0..written));
    }
}

#[test]
fn a_failed_log_frees_its_old_entries_only_when_their_copy_is_written() {
    let mut bench = Bench::new(JournalKind::Cached, 1);
    let all_but_the_reserve = SIZE / 16 * 15;
    bench.journal(0, all_but_the_reserve);
    bench.fail_log(0);
    bench.turn(Duration::ZERO);
    bench.begin_group();
    bench.policy.operation_failed();
    bench.seal();
    bench.turn(ERROR_PAUSE);
    assert_eq!(bench.policy.used_bytes(), all_but_the_reserve);
    bench.write(200);
    bench.turn(Duration::ZERO);
    assert_eq!(bench.policy.used_bytes(), 200);
}

#[test]
fn a_failed_log_with_too_many_records_holds_the_journal_until_it_leaves() {
    let mut bench = Bench::new(JournalKind::Cached, 1);
    bench.produce(0, SIZE / 32);
    bench.write(SIZE / 16 * 15);
    bench.fail_log(0);
    bench.turn(Duration::ZERO);
    assert!(!bench.policy.is_group_due());
    bench.logs.clear();
    bench.turn(Duration::ZERO);
    assert_eq!(bench.policy.used_bytes(), 0);
}

#[test]
fn logs_do_not_wait_for_a_late_write_to_the_page_cache() {
    let mut bench = Bench::new(JournalKind::Cached, 2);
    bench.conditions.has_other_disks = true;
    bench.turn(Duration::ZERO);
    bench.journal(0, 1000);
    assert_eq!(bench.produce(1, 1), WriteRoute::Journal);
    bench.turn(2 * GROUP_TIME_MAX);
    for key in 0..2 {
        assert!(bench.logs[key].is_woken);
        assert_eq!(bench.route(key), WriteRoute::Segment(BypassReason::JournalSlow));
        bench.store(key);
        assert!(bench.is_durable(key));
    }
    assert_eq!(bench.done(), JournalGroupProgress::Ended);
    bench.turn(Duration::ZERO);
    assert_eq!(bench.produce(0, 1), WriteRoute::Journal);
}
