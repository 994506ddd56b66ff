//! Tests of a single replica, with one log on a simulated disk.
//!
//! Numbered rules are those of `wire/PROTOCOL.md`.

mod isr;
mod pushing;
mod replication;
mod tiered;

use ringlog_ids::WallTime;
use ringlog_storage::sim::{Fault, FaultPoint, SimDisk, SimMemory};
use ringlog_storage::{DiskErrorKind, Durability, LogConfig, RecoveryHint};
use ringlog_wire::batch::{BatchBuilder, BatchOptions};

use super::*;

const OWN: ClaimedTransactionalId<'_> = ClaimedTransactionalId(Some("own"));

/// A partition with its simulated disk and memory.
struct Bench {
    disk: SimDisk,
    memory: SimMemory,
    partition: Partition<SimMemory>,
}

impl Bench {
    fn new(durability: Durability) -> Bench {
        let mut bench = Bench::open(SimDisk::new(1), durability, 0);
        bench.partition.apply_metadata(
            1,
            &PartitionImage::single(1, 3),
            &mut PartitionProgress::default(),
        );
        bench
    }

    fn open(mut disk: SimDisk, durability: Durability, high_watermark: i64) -> Bench {
        let config = LogConfig {
            segment_bytes: 1 << 20,
            allocate_bytes: 64 << 10,
            durability,
            ..LogConfig::default()
        };
        let hint = RecoveryHint::default();
        let id = Uuid([1; 16]);
        let (log, _) = Log::open(&mut disk, "t-0", config, hint, id).expect("a new log");
        disk.attach(log.dir());
        let name = Arc::new(TopicName { name: "t".into(), id });
        let partition = Partition::new(name, 0, TopicRules::default(), log, high_watermark);
        Bench { disk, memory: SimMemory::new(1 << 20), partition }
    }

    /// Appends `count` records of an idempotent producer.
    fn append(&mut self, sequence: i32, count: i32) -> Result<AppendInfo, ErrorCode> {
        let mut builder = BatchBuilder::new(BatchOptions {
            producer_id: 9,
            producer_epoch: 1,
            base_sequence: sequence,
            ..BatchOptions::default()
        });
        for _ in 0..count {
            builder.push(1000, None, Some(b"v"), &[]);
        }
        let bytes = builder.finish();
        let (batch, _) = Batch::parse(&bytes).expect("a good batch");
        self.partition.append(WallTime::from_millis(1000), &mut self.memory, &batch)
    }

    /// Runs the log's disk operations until none are left.
    fn settle(&mut self) {
        loop {
            let mut ops = Vec::new();
            self.partition.log.take_ops(&mut ops);
            for op in ops {
                self.disk.submit(op);
            }
            match self.disk.step() {
                Some(done) => self.partition.log.done(done),
                None => return,
            }
        }
    }

    fn advance(&mut self) -> (Vec<(u32, ErrorCode)>, usize) {
        let mut out = PartitionProgress::default();
        self.partition.advance(&mut out);
        let told = out.acknowledged.iter().map(|(waiter, code)| (waiter.entry, *code));
        (told.collect(), out.woken.len())
    }
}

fn waiter(entry: u32) -> AckWaiter {
    AckWaiter {
        what: AckRecipient::Produce(ProduceKey::default()),
        shard: ShardId(0),
        entry,
        base_offset: 0,
        log_append_time: -1,
    }
}

fn watcher(request: u64) -> FetchWatcher {
    FetchWatcher { shard: ShardId(0), request: FetchKey::from_u64(request) }
}

/// A transactional batch with one record from producer 9.
fn transactional(sequence: i32) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchOptions {
        producer_id: 9,
        producer_epoch: 1,
        base_sequence: sequence,
        transactional: true,
        ..BatchOptions::default()
    });
    builder.push(1000, None, Some(b"v"), &[]);
    builder.finish()
}

#[test]
fn rule_33_a_transaction_begins_when_its_coordinator_knows_of_it() {
    let mut bench = Bench::new(Durability::Written);
    let first = transactional(0);
    let second = transactional(1);
    let parse = |bytes| Batch::parse(bytes).expect("a good batch").0;
    let first = parse(&first);
    let second = parse(&second);
    let Bench { memory, partition, .. } = &mut bench;
    let refused = partition.append(WallTime::from_millis(1), memory, &first);
    assert_eq!(refused, Err(ErrorCode::InvalidTxnState));
    let guard = partition.begin_verification(first.header(), OWN).expect("room");
    let origin = AppendOrigin::ClientOfVersion2;
    let early = partition.append_verified(guard, origin, WallTime::from_millis(1), memory, &second);
    assert_eq!(early, Err(ErrorCode::OutOfOrderSequenceNumber));
    assert!(
        partition.append_verified(guard, origin, WallTime::from_millis(1), memory, &first).is_ok()
    );
    let origin = AppendOrigin::ClientOfVersion2;
    assert!(!partition.needs_verification(second.header(), origin, OWN), "it is open now");
    assert!(partition.append(WallTime::from_millis(1), memory, &second).is_ok());
    // The marker ends the transaction, which invalidates the verification guard.
    let marker =
        TxnMarker { producer_id: 9, producer_epoch: 1, committed: true, coordinator_epoch: 0 };
    let mut out = PartitionProgress::default();
    partition
        .append_marker(WallTime::from_millis(1), memory, &marker, 1, &mut out)
        .expect("appended");
    assert_eq!(out.ended, [(marker, 2)]);
    let third = transactional(2);
    let late =
        partition.append_verified(guard, origin, WallTime::from_millis(1), memory, &parse(&third));
    assert_eq!(late, Err(ErrorCode::InvalidTxnState));
    partition.rules.verifies_transactions = false;
    assert!(partition.needs_verification(parse(&third).header(), origin, OWN), "rule 34");
    assert!(
        partition.append(WallTime::from_millis(1), memory, &parse(&third)).is_ok(),
        "nobody asks"
    );
}

#[test]
fn an_open_transaction_is_verified_again_under_another_id_and_by_a_new_leader() {
    let mut bench = Bench::new(Durability::Written);
    let Bench { memory, partition, .. } = &mut bench;
    let bytes = transactional(0);
    let (batch, _) = Batch::parse(&bytes).expect("a good batch");
    let mut verify_and_append = |partition: &mut Partition<SimMemory>| {
        let guard = partition.begin_verification(batch.header(), OWN).expect("room");
        partition
            .append_verified(guard, AppendOrigin::Client, WallTime::from_millis(1), memory, &batch)
            .expect("appended")
    };
    let needs = |partition: &Partition<SimMemory>| {
        [OWN, ClaimedTransactionalId(Some("other")), ClaimedTransactionalId(None)]
            .map(|claim| partition.needs_verification(batch.header(), AppendOrigin::Client, claim))
    };
    verify_and_append(partition);
    assert_eq!(needs(partition), [false, true, false]);
    for (leader, epoch) in [(2, 4), (1, 5)] {
        partition.apply_metadata(
            1,
            &PartitionImage::single(leader, epoch),
            &mut PartitionProgress::default(),
        );
    }
    assert_eq!(needs(partition), [true, true, false]);
    assert!(verify_and_append(partition).duplicate, "the client has retried its batch");
    assert_eq!(needs(partition), [false, true, false]);
}

/// In transaction version 2, a marker carries the epoch of the producer's next transaction.
#[test]
fn rule_35_a_late_marker_leaves_the_next_transaction_its_verification() {
    let mut bench = Bench::new(Durability::Written);
    let Bench { memory, partition, .. } = &mut bench;
    let bytes = transactional(0);
    let (batch, _) = Batch::parse(&bytes).expect("a good batch");
    let mut append = |epoch_of_marker| {
        let guard = partition.begin_verification(batch.header(), OWN).expect("room");
        let marker = TxnMarker {
            producer_id: 9,
            producer_epoch: epoch_of_marker,
            committed: true,
            coordinator_epoch: 0,
        };
        let mut out = PartitionProgress::default();
        partition
            .append_marker(WallTime::from_millis(1), memory, &marker, 2, &mut out)
            .expect("appended");
        partition.append_verified(
            guard,
            AppendOrigin::ClientOfVersion2,
            WallTime::from_millis(1),
            memory,
            &batch,
        )
    };
    assert!(append(1).is_ok());
    // A marker with a later epoch comes from a newer instance, so the batch is fenced.
    assert_eq!(append(2).err(), Some(ErrorCode::InvalidProducerEpoch));
}

#[test]
fn rule_33_offsets_of_a_transaction_that_has_ended_meanwhile_open_no_other() {
    let mut bench = Bench::new(Durability::Written);
    let Bench { memory, partition, .. } = &mut bench;
    let guard =
        partition.begin_offsets_verification(9, 1, OWN).expect("it may").expect("nothing is open");
    assert_eq!(partition.check_offsets_verification(9, 1, guard), Ok(()));
    // The transaction ends under the same epoch before the coordinator's confirmation arrives.
    let marker =
        TxnMarker { producer_id: 9, producer_epoch: 1, committed: false, coordinator_epoch: 0 };
    let mut out = PartitionProgress::default();
    partition
        .append_marker(WallTime::from_millis(1), memory, &marker, 1, &mut out)
        .expect("appended");
    assert_eq!(partition.check_offsets_verification(9, 1, guard), Err(ErrorCode::InvalidTxnState));
    // The next transaction needs a new verification, but only until it is open.
    let guard =
        partition.begin_offsets_verification(9, 1, OWN).expect("it may").expect("nothing is open");
    assert_eq!(partition.check_offsets_verification(9, 1, guard), Ok(()));
    let bytes = transactional(0);
    let (batch, _) = Batch::parse(&bytes).expect("a good batch");
    partition.append_as_coordinator(WallTime::from_millis(1), memory, &batch).expect("appended");
    assert_eq!(partition.begin_offsets_verification(9, 1, OWN), Ok(None));
    assert_eq!(partition.check_offsets_verification(9, 1, guard), Ok(()));
    assert_eq!(
        partition.begin_offsets_verification(9, 0, OWN),
        Err(ErrorCode::InvalidProducerEpoch)
    );
}

#[test]
fn rule_38_committed_readers_stop_where_something_is_undecided() {
    let mut bench = Bench::new(Durability::Written);
    bench.partition.rules.verifies_transactions = false;
    let bytes = transactional(0);
    let (batch, _) = Batch::parse(&bytes).expect("a good batch");
    bench
        .partition
        .append(WallTime::from_millis(1000), &mut bench.memory, &batch)
        .expect("appended");
    bench.settle();
    bench.advance();
    let both = [IsolationLevel::Uncommitted, IsolationLevel::Committed];
    assert_eq!(both.map(|it| bench.partition.readable_offset(it)), [1, 0]);
    let read = bench.partition.read(0, IsolationLevel::Committed, 1000, true);
    assert!(matches!(read, Ok(ReadPlan::Empty)));
    let marker =
        TxnMarker { producer_id: 9, producer_epoch: 1, committed: false, coordinator_epoch: 0 };
    let memory = &mut bench.memory;
    let out = &mut PartitionProgress::default();
    bench
        .partition
        .append_marker(WallTime::from_millis(1), memory, &marker, 1, out)
        .expect("appended");
    assert_eq!(bench.partition.last_stable_offset(), 0, "the marker may still be lost");
    bench.partition.watch(watcher(1));
    bench.settle();
    assert_eq!(bench.advance(), (vec![], 1), "its reader is woken");
    assert_eq!(both.map(|it| bench.partition.readable_offset(it)), [2, 2]);
}

#[test]
fn acknowledged_when_written_and_not_before() {
    for acks in [Acks::Leader, Acks::All] {
        let mut bench = Bench::new(Durability::Written);
        let appended = bench.append(0, 2).expect("appended");
        assert_eq!((appended.base_offset, appended.last_offset), (0, 1));
        bench.partition.wait(acks, 2, waiter(0));
        bench.partition.watch(watcher(1));
        assert_eq!(bench.advance(), (vec![], 0));
        assert_eq!(bench.partition.high_watermark(), 0);
        assert!(matches!(
            bench.partition.read(0, IsolationLevel::Uncommitted, 1000, true),
            Ok(ReadPlan::Empty)
        ));
        bench.settle();
        assert_eq!(bench.advance(), (vec![(0, ErrorCode::None)], 1), "{acks:?}");
        assert_eq!(bench.partition.high_watermark(), 2);
        assert!(matches!(
            bench.partition.read(0, IsolationLevel::Uncommitted, 1000, true),
            Ok(ReadPlan::Memory { .. })
        ));
        // Each waiter is answered only once.
        assert_eq!(bench.advance(), (vec![], 0));
    }
}

#[test]
fn acks_0_is_never_acknowledged() {
    let mut bench = Bench::new(Durability::Written);
    bench.append(0, 1).expect("appended");
    bench.settle();
    bench.partition.wait(Acks::None, 1, waiter(0));
    bench.partition.wait(Acks::All, 1, waiter(1));
    assert_eq!(bench.advance(), (vec![(1, ErrorCode::None)], 0));
}

#[test]
fn waiters_are_told_in_the_order_of_their_offsets() {
    let mut bench = Bench::new(Durability::Written);
    bench.append(0, 1).expect("appended");
    bench.append(1, 1).expect("appended");
    bench.partition.wait(Acks::All, 1, waiter(0));
    bench.partition.wait(Acks::All, 2, waiter(1));
    // A duplicate of the first batch arrives while both are pending. It waits for the same offset.
    let again = bench.append(0, 1).expect("a duplicate");
    assert_eq!((again.base_offset, again.duplicate), (0, true));
    bench.partition.wait(Acks::All, again.last_offset + 1, waiter(2));
    bench.settle();
    let none = ErrorCode::None;
    assert_eq!(bench.advance().0, [(0, none), (2, none), (1, none)]);
    // A waiter for an offset that is already written is acknowledged by the next `advance`.
    bench.partition.wait(Acks::Leader, 1, waiter(3));
    assert_eq!(bench.advance().0, [(3, none)]);
}

#[test]
fn a_watcher_is_woken_once_and_may_leave() {
    let mut bench = Bench::new(Durability::Written);
    for request in [1, 1, 2, 3] {
        bench.partition.watch(watcher(request));
    }
    bench.partition.unwatch(watcher(2));
    assert_eq!(bench.advance().1, 0, "nothing moved");
    bench.append(0, 1).expect("appended");
    bench.settle();
    assert_eq!(bench.advance().1, 2);
    bench.append(1, 1).expect("appended");
    bench.settle();
    assert_eq!(bench.advance().1, 0);
}

#[test]
fn a_closed_session_does_not_replace_the_watcher_of_its_successor() {
    let mut bench = Bench::new(Durability::Written);
    let watcher = |generation: u64| {
        let session = SessionKey::from_u64(generation << 33 | 5);
        SessionWatcher { shard: ShardId(0), session, session_index: 0 }
    };
    for generation in [1, 3, 2] {
        bench.partition.watch_session(watcher(generation));
    }
    bench.append(0, 1).expect("appended");
    bench.settle();
    let mut advanced = PartitionProgress::default();
    bench.partition.advance(&mut advanced);
    assert_eq!(advanced.moved, [watcher(3)]);
}

#[test]
fn a_failed_write_is_told_to_all_and_latches() {
    let mut bench = Bench::new(Durability::Written);
    bench.append(0, 1).expect("appended");
    bench.settle();
    bench.advance();
    let next = bench.disk.ops_count();
    for op in next..next + 9 {
        bench.disk.inject(FaultPoint::Op(op), Fault::Fail(DiskErrorKind::NoSpace));
    }
    bench.append(1, 1).expect("appended");
    bench.partition.wait(Acks::Leader, 2, waiter(0));
    bench.partition.wait(Acks::All, 2, waiter(1));
    bench.partition.watch(watcher(1));
    bench.settle();
    let failed = ErrorCode::KafkaStorageError;
    assert_eq!(bench.advance(), (vec![(0, failed), (1, failed)], 1));
    assert_eq!(bench.partition.high_watermark(), 1, "what was acknowledged stays");
    assert_eq!(bench.append(2, 1).err(), Some(failed));
    assert_eq!(
        bench.partition.read(0, IsolationLevel::Uncommitted, 1000, true).err(),
        Some(failed)
    );
}

#[test]
fn producers_are_refused_with_kafkas_codes() {
    let mut bench = Bench::new(Durability::Written);
    assert_eq!(bench.append(0, 1).map(|a| a.base_offset), Ok(0));
    assert_eq!(bench.append(2, 1).err(), Some(ErrorCode::OutOfOrderSequenceNumber));
    assert_eq!(bench.append(1, 1).map(|a| a.base_offset), Ok(1));
}

#[test]
fn offsets_and_epochs_have_bounds() {
    let mut bench = Bench::new(Durability::Written);
    bench.append(0, 2).expect("appended");
    bench.settle();
    bench.advance();
    let cases = [(-1, true), (0, false), (2, false), (3, true)];
    for (from, out_of_range) in cases {
        let refused = bench.partition.read(from, IsolationLevel::Uncommitted, 1000, true).err();
        assert_eq!(refused, out_of_range.then_some(ErrorCode::OffsetOutOfRange), "{from}");
    }
    let check = |epoch| bench.partition.check_epoch(epoch);
    assert_eq!(check(-1), Ok(()));
    assert_eq!(check(3), Ok(()));
    assert_eq!(check(2), Err(ErrorCode::FencedLeaderEpoch));
    assert_eq!(check(4), Err(ErrorCode::UnknownLeaderEpoch));
}
