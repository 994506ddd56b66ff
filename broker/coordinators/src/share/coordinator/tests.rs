//! Written cases for the share coordinator, and the bench that the simulator shares with them.

use ringlog_ids::WallTime;
use ringlog_wire::ErrorCode::{
    self, CoordinatorNotAvailable, FencedLeaderEpoch, FencedStateEpoch, InvalidRequest,
    UnknownServerError, UnknownTopicOrPartition,
};
use ringlog_wire::Uuid;
use ringlog_wire::records::share::ShareRecord;

use super::batches::StateBatches;
use super::machine::{BATCHES_MAX, BATCHES_RESERVED, weight};
use super::{ShareCoordinator, ShareCoordinatorConfig, ShareCoordinatorContext};
use crate::share::state::StateRequest::{self, Delete, Initialize, Read, Summary, Write};
use crate::share::state::{
    ACKNOWLEDGED, ARCHIVED, AVAILABLE, ShareKey, StateBatch, StateResult, StoredState,
};
use crate::test_topics::TestTopics;
use crate::{ClockReadings, partition_of};

/// The interval of both timers, in milliseconds.
pub const INTERVAL_MS: i64 = 1000;
pub const TOPICS: [Uuid; 2] = [Uuid([1; 16]), Uuid([2; 16])];
const OK: ErrorCode = ErrorCode::None;

/// A coordinator with its log.
pub struct Bench {
    config: ShareCoordinatorConfig,
    pub machine: ShareCoordinator,
    pub log: Vec<ShareRecord>,
    pub topics: TestTopics,
    now_ms: i64,
}

impl Bench {
    pub fn new(updates_per_snapshot: u32) -> Bench {
        let config = ShareCoordinatorConfig {
            updates_per_snapshot,
            prune_interval_ms: INTERVAL_MS,
            cold_snapshot_interval_ms: INTERVAL_MS,
        };
        let machine = ShareCoordinator::new(config, &Default::default());
        let mut topics = TestTopics::default();
        for id in &TOPICS {
            topics.put(&id.to_string(), *id, 100);
        }
        let mut bench = Bench { config, machine, log: Vec::new(), topics, now_ms: 0 };
        bench.load(0);
        bench
    }

    pub fn end(&self) -> i64 {
        self.log.len() as i64
    }

    fn step<T>(
        &mut self,
        step: impl FnOnce(&mut ShareCoordinator, ShareCoordinatorContext<'_>) -> T,
    ) -> T {
        let clock = ClockReadings {
            now_ms: self.now_ms,
            wall_time: WallTime::from_millis(self.now_ms + 7),
        };
        let env = ShareCoordinatorContext { clock, end_offset: self.end(), topics: &self.topics };
        step(&mut self.machine, env)
    }

    /// Replaces the coordinator with one that has read the log's bytes from offset `from` on.
    pub fn load(&mut self, from: i64) {
        self.machine = ShareCoordinator::new(self.config, &Default::default());
        for (offset, record) in (from..).zip(&self.log[from as usize..]) {
            let mut key = Vec::new();
            let mut value = Vec::new();
            let has_value = record.encode(&mut key, &mut value);
            let read = ShareRecord::decode(&key, has_value.then_some(&value[..]));
            self.machine.replay(read.expect("it was just encoded"), offset);
        }
        self.step(|machine, env| machine.loaded(env));
    }

    pub fn ask(&mut self, key: &ShareKey, request: StateRequest) -> StateResult {
        let (record, result) = self.step(|machine, env| machine.request(env, key, request));
        assert!(result.is_ok() || record.is_none(), "a refusal writes nothing");
        self.log.extend(record);
        result
    }

    fn code(&mut self, key: &ShareKey, request: StateRequest) -> ErrorCode {
        self.ask(key, request).map_or_else(|error| error.code, |_| OK)
    }

    /// Lets time pass. Returns the offset to which the log may be pruned, if the timer has said so.
    pub fn wait(&mut self, ms: i64) -> Option<i64> {
        self.now_ms += ms;
        let mut prune_before = None;
        while self.machine.next_deadline_ms().is_some_and(|at| at <= self.now_ms) {
            let upkeep = self.step(|machine, env| machine.timer(env));
            self.log.extend(upkeep.records);
            prune_before = upkeep.prune_before.or(prune_before);
        }
        prune_before
    }

    /// One letter for each record: S for a snapshot, u for an update, and x for a tombstone.
    fn kinds(&self) -> String {
        let kind = |record: &ShareRecord| match record {
            ShareRecord::ShareSnapshot { value: Some(_), .. } => 'S',
            ShareRecord::ShareSnapshot { .. } => 'x',
            _ => 'u',
        };
        self.log.iter().map(kind).collect()
    }
}

fn key(partition: i32) -> ShareKey {
    ShareKey { group: "g".into(), topic: TOPICS[0], partition }
}

pub fn batch(first_offset: i64, last_offset: i64, state: i8, count: i16) -> StateBatch {
    StateBatch { first_offset, last_offset, delivery_state: state, delivery_count: count }
}

fn init(state_epoch: i32, start_offset: i64) -> StateRequest {
    Initialize { state_epoch, start_offset }
}

/// A write with the state epoch and the leader epoch.
fn write(state_epoch: i32, leader_epoch: i32, start: i64, new: &[StateBatch]) -> StateRequest {
    let start_offset = start;
    let delivery_complete_count = new.len() as i32;
    let batches = new.to_vec();
    Write(StoredState { state_epoch, leader_epoch, start_offset, delivery_complete_count, batches })
}

/// So many batches that do not touch, from `first` on.
fn scattered(first: i64, count: usize) -> Vec<StateBatch> {
    (0..count as i64).map(|at| batch(first + 2 * at, first + 2 * at, ACKNOWLEDGED, 1)).collect()
}

#[test]
fn the_higher_count_wins_and_then_the_higher_state() {
    let merged = StateBatches::new(vec![
        batch(8, 12, ACKNOWLEDGED, 1),
        batch(0, 9, AVAILABLE, 1),
        batch(3, 4, AVAILABLE, 2),
        batch(4, 5, ARCHIVED, 1),
        batch(13, i64::MAX, ACKNOWLEDGED, 1),
        batch(7, 6, ARCHIVED, 9),
    ]);
    let expected = [
        batch(0, 2, AVAILABLE, 1),
        batch(3, 4, AVAILABLE, 2),
        batch(5, 5, ARCHIVED, 1),
        batch(6, 7, AVAILABLE, 1),
        batch(8, i64::MAX, ACKNOWLEDGED, 1),
    ];
    assert_eq!(merged.as_slice(), expected);
}

#[test]
fn a_key_has_kafkas_text_and_partition() {
    let key = ShareKey { group: "a:ü".into(), topic: TOPICS[0], partition: 12 };
    let text = "a:ü:AQEBAQEBAQEBAQEBAQEBAQ:12";
    assert_eq!((key.to_string().as_str(), text.parse()), (text, Ok(key.clone())));
    assert_eq!(partition_of(&key, 50), partition_of(text, 50));
    for bad in ["", "g:0", " :AQEBAQEBAQEBAQEBAQEBAQ:0", "g:AQEBAQEBAQEBAQEBAQEBAQ:x", "g:x:0"] {
        assert_eq!(bad.parse::<ShareKey>(), Err(InvalidRequest), "{bad}");
    }
}

#[test]
fn refusals_come_in_kafkas_order() {
    let mut bench = Bench::new(500);
    assert_eq!(bench.code(&key(0), init(5, 0)), OK);
    assert_eq!(bench.code(&key(0), Read { leader_epoch: 3 }), OK);
    for (partition, request, code) in [
        (-1, Summary, InvalidRequest),
        (100, Summary, UnknownTopicOrPartition),
        (100, Delete, UnknownTopicOrPartition),
        (100, init(0, 0), UnknownTopicOrPartition),
        (100, Read { leader_epoch: 0 }, InvalidRequest),
        (1, write(5, 3, 0, &[]), InvalidRequest),
        (1, Delete, OK),
        (0, init(4, 0), FencedStateEpoch),
        (0, Read { leader_epoch: 2 }, FencedLeaderEpoch),
        (0, Read { leader_epoch: -1 }, OK),
        (0, write(4, 2, 0, &[]), FencedLeaderEpoch),
        (0, write(4, 3, 0, &[]), FencedStateEpoch),
        (0, write(6, 3, 0, &[]), FencedStateEpoch),
    ] {
        assert_eq!(bench.code(&key(partition), request.clone()), code, "{request:?}");
    }
    assert_eq!(bench.kinds(), "Su");
    let unknown = bench.ask(&key(1), Summary).unwrap();
    assert_eq!((unknown.start_offset, unknown.delivery_complete_count), (-1, -1));
}

#[test]
fn a_late_write_does_not_move_the_start_offset_back() {
    let mut bench = Bench::new(500);
    bench.code(&key(0), init(1, 0));
    bench.code(&key(0), write(1, 0, 10, &[]));
    assert_eq!(bench.code(&key(0), write(1, 0, 5, &[batch(5, 11, AVAILABLE, 1)])), OK);
    bench.load(0);
    let summary = bench.ask(&key(0), Summary).unwrap();
    assert_eq!((summary.start_offset, summary.delivery_complete_count), (10, 0));
    let read = bench.ask(&key(0), Read { leader_epoch: 0 }).unwrap();
    assert_eq!(read.batches, [batch(10, 11, AVAILABLE, 1)]);
}

#[test]
fn an_old_leader_stays_fenced_after_a_reset_and_pruning() {
    let mut bench = Bench::new(500);
    bench.code(&key(0), init(1, 0));
    bench.code(&key(0), Read { leader_epoch: 3 });
    bench.code(&key(0), init(2, 40));
    bench.load(2);
    assert_eq!(bench.code(&key(0), Read { leader_epoch: 2 }), FencedLeaderEpoch);
}

#[test]
fn snapshots_let_the_log_be_pruned_and_an_idle_log_stops_growing() {
    let mut bench = Bench::new(2);
    bench.code(&key(0), init(1, 0));
    bench.code(&key(1), init(1, 0));
    for start in 1..8 {
        bench.code(&key(1), write(1, 0, start, &[]));
    }
    assert_eq!(bench.kinds(), "SSuuSuuSu");
    assert_eq!(bench.wait(INTERVAL_MS), Some(0), "no snapshot has been idle for an interval");
    assert_eq!(bench.wait(INTERVAL_MS), Some(9));
    assert_eq!(bench.wait(INTERVAL_MS), Some(9));
    assert_eq!(bench.kinds(), "SSuuSuuSuSS");
    bench.load(9);
    assert_eq!(bench.ask(&key(1), Summary).unwrap().start_offset, 7);
}

#[test]
fn the_states_of_a_deleted_topic_go_also_if_its_deletion_was_missed() {
    let mut bench = Bench::new(500);
    for topic in TOPICS {
        bench.code(&ShareKey { topic, ..key(0) }, init(1, 0));
    }
    bench.topics.by_name.clear();
    bench.log.extend(bench.machine.topics_deleted(&TOPICS[..1]));
    assert_eq!(bench.kinds(), "SSx");
    assert_eq!(bench.wait(INTERVAL_MS), Some(3));
    assert_eq!((bench.kinds().as_str(), bench.machine.bytes()), ("SSxx", 0));
    assert_eq!(bench.wait(INTERVAL_MS), Some(4));
}

#[test]
fn cold_snapshots_are_written_in_batches_of_bounded_size() {
    let mut bench = Bench::new(500);
    for partition in 0..5 {
        bench.code(&key(partition), init(1, 0));
        bench.code(&key(partition), write(1, 0, 0, &scattered(0, 10_000)));
    }
    bench.load(0);
    bench.now_ms += INTERVAL_MS;
    assert_eq!(bench.step(|machine, env| machine.timer(env)).records.len(), 2);
    bench.load(0);
    bench.wait(INTERVAL_MS);
    assert_eq!(bench.wait(INTERVAL_MS), Some(10));
    assert_eq!(bench.end(), 15);
}

#[test]
fn without_memory_a_share_partition_still_makes_progress() {
    let mut bench = Bench::new(500);
    bench.code(&key(0), init(1, 0));
    bench.machine.meter.memory.set_limit(100_000);
    bench.machine.meter.resize(&key(0).group, 0, 100_000 - weight(&key(0), 0));
    assert_eq!(bench.code(&key(1), init(1, 0)), CoordinatorNotAvailable);
    assert_eq!(bench.code(&key(0), write(1, 0, 0, &scattered(0, 100))), OK);
    assert_eq!(bench.code(&key(0), init(1, 0)), OK);
    bench.machine.meter.resize(&key(0).group, 100_000 - weight(&key(0), 0), 0);
    bench.machine.meter.memory.set_limit(0);
    assert_eq!(bench.code(&key(0), write(1, 0, 0, &scattered(0, BATCHES_RESERVED))), OK);
    assert_eq!(bench.code(&key(0), write(1, 0, 0, &scattered(900, 1))), CoordinatorNotAvailable);
    assert_eq!(bench.code(&key(0), write(1, 0, 1, &scattered(900, 1))), OK);
    assert_eq!(bench.machine.bytes(), weight(&key(0), 0));
}

#[test]
fn the_largest_snapshot_fits_into_a_batch_of_an_apache_broker() {
    let mut bench = Bench::new(0);
    let key = ShareKey { group: "g".repeat(32_767).into(), ..key(0) };
    bench.code(&key, init(1, 0));
    assert_eq!(bench.code(&key, write(1, 0, 0, &scattered(2, BATCHES_MAX))), OK);
    assert_eq!(bench.code(&key, write(1, 0, 0, &scattered(0, 1))), UnknownServerError);
    let mut key_bytes = Vec::new();
    let mut value = Vec::new();
    bench.log[1].encode(&mut key_bytes, &mut value);
    assert!((1_000_000..(1 << 20) - 100).contains(&(key_bytes.len() + value.len())));
}
