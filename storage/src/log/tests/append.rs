//! Tests of the results of appends, and of what an append leaves unchanged.

use super::*;
use crate::producer::ProducerError;
use crate::sim::Crash;

#[test]
fn offsets_are_dense_and_stamped() {
    let mut bench = Bench::new(config());
    let bytes = batch(BatchOptions::default(), 3, 10, 5);
    let first = bench.append_bytes(&bytes, 4).expect("appended");
    let second = bench.append_bytes(&bytes, 4).expect("appended");
    assert_eq!((first.base_offset, first.last_offset, first.duplicate), (0, 2, false));
    assert_eq!((second.base_offset, second.last_offset), (3, 5));
    let stored = bench.read_all(0, 1 << 20);
    let (_, rest) = Batch::parse(&stored).expect("whole");
    let (stored, _) = Batch::parse(rest).expect("whole");
    assert_eq!(stored.header().base_offset, 3);
    assert_eq!(stored.header().partition_leader_epoch, 4);
    assert_eq!(stored.body(), Batch::parse(&bytes).expect("whole").0.body());
}

#[test]
fn a_repeated_batch_is_answered_and_not_appended() {
    let mut bench = Bench::new(config());
    let bytes = batch(producer(9, 0, 0), 2, 10, 5);
    bench.append(3, 10);
    let first = bench.append_bytes(&bytes, 0).expect("appended");
    let again = bench.append_bytes(&bytes, 0).expect("known");
    let stored = AppendInfo { duplicate: true, log_append_time: 6, ..first };
    assert_eq!(again, stored, "the original's timestamp, as Kafka tells it");
    assert_eq!(bench.log().end_offset(), 5);
    let gap = batch(producer(9, 0, 3), 1, 10, 5);
    let expected = ProducerError::OutOfOrderSequence { expected: 2, found: 3 };
    assert_eq!(bench.append_bytes(&gap, 0), Err(AppendError::Producer(expected)));
}

#[test]
fn refusals_change_nothing() {
    let mut bench = Bench::new(config());
    bench.append(1, 10);
    bench.log().begin_epoch(7);
    let bytes = batch(BatchOptions::default(), 1, 10, 5);
    assert_eq!(bench.append_bytes(&bytes, 6), Err(AppendError::StaleEpoch { latest: 7 }));
    let large = batch(BatchOptions::default(), 1, 1 << 20, 5);
    let refused = Err(AppendError::TooLarge { segment_bytes: 1 << 20 });
    assert_eq!(bench.append_bytes(&large, 7), refused);
    assert_eq!(bench.log().end_offset(), 1);
}

#[test]
fn without_memory_nothing_changes_and_later_it_goes_on() {
    let mut bench = Bench::new(config());
    bench.memory = SimMemory::new(16 << 10);
    bench.append(1, 10_000);
    let bytes = batch(producer(9, 0, 0), 1, 10_000, 5);
    assert_eq!(bench.append_bytes(&bytes, 0), Err(AppendError::NoMemory));
    assert_eq!(bench.log().producers().count(), 0);
    bench.settle();
    assert_eq!(bench.log().evict(u64::MAX), 16 << 10);
    assert_eq!(bench.append_bytes(&bytes, 0).expect("appended").base_offset, 1);
    bench.settle();
    assert_eq!(bench.read_all(0, 1 << 20).len(), 20_144);
}

#[test]
fn a_batch_that_does_not_fit_rolls() {
    let mut bench = Bench::new(config());
    for _ in 0..3 {
        bench.append(1, 500_000);
    }
    assert_eq!(bench.log().segments_count(), 2);
    bench.settle();
    assert_eq!(bench.log().recovery_point(), 2);
    let files = bench.files();
    assert!(files.contains(&"2.snapshot 10".to_owned()), "{files:?}");
    assert!(files.contains(&".log 1000144".to_owned()), "{files:?}");
}

/// A segment is written before its directory entry is durable, so its first flush must sync both.
#[test]
fn a_later_segments_entry_goes_with_its_first_flush() {
    let mut bench = Bench::new(config());
    for _ in 0..3 {
        bench.append(1, 500_000);
    }
    let mut flush = || {
        bench.append(1, 10);
        bench.settle();
        bench.log().checkpoint();
        let ops = bench.take();
        let words: Vec<_> = ops.iter().map(|op| describe(&op.kind)).collect();
        for op in ops {
            bench.disk.submit(op);
        }
        bench.settle();
        words.into_iter().find(|word| word.starts_with("sync"))
    };
    assert_eq!(flush().as_deref(), Some("sync with its entry"));
    assert_eq!(flush().as_deref(), Some("sync"));
}

/// After a restart, and in a new topic, thousands of logs open their files at the same time.
#[test]
fn a_log_opens_its_file_without_a_flush_of_its_directory() {
    for (batches, hint) in [(0, CLEAN), (0, CRASHED), (1, CLEAN), (1, CRASHED)] {
        let mut bench = Bench::new(config());
        for _ in 0..batches {
            bench.append(1, 10);
        }
        bench.close();
        bench.open(config(), hint).expect("the log opens");
        bench.append(1, 10);
        let kind = &bench.take()[0].kind;
        assert!(
            matches!(kind, DiskOpKind::Create { durable: false, ordered: false, .. }),
            "{hint:?}"
        );
    }
}

/// Recovery would take a log without its first segment for the work of retention.
#[test]
fn a_power_loss_never_leaves_the_second_segment_without_the_first() {
    let config = || LogConfig { segment_bytes: 4096, ..config() };
    // The seed decides which of the unflushed names survive.
    for seed in 0..200 {
        let mut bench = Bench::new(config());
        bench.disk = SimDisk::new(seed);
        bench.open(config(), CRASHED).expect("a new log opens");
        bench.append(2, 3000);
        // Only the files are created, so no flush of records makes a name durable.
        for _ in 0..2 {
            let is_create = |op: &DiskOp<_>| matches!(op.kind, DiskOpKind::Create { .. });
            let create = bench.take().into_iter().find(is_create).expect("a file is missing");
            bench.disk.submit(create);
            let done = bench.disk.step().expect("the op is waiting");
            bench.log().done(done);
        }
        bench.disk.crash(Crash::Power);
        let files = bench.files();
        let has = |name| files.iter().any(|file| file.starts_with(name));
        assert!(has(".log") || !has("1.log"), "seed {seed}: {files:?}");
    }
}

#[test]
fn a_segment_rolls_when_its_batches_are_old() {
    let mut bench = Bench::new(LogConfig { segment_ms: 100, ..config() });
    for timestamp in [1000, 1100, 1101, 1150] {
        let bytes = batch(BatchOptions::default(), 1, 10, timestamp);
        bench.append_bytes(&bytes, 0).expect("appended");
    }
    let bases: Vec<_> = bench.log().segments.iter().map(|s| s.base_offset).collect();
    assert_eq!(bases, [0, 2]);
}

/// Each unsealed segment keeps a producer snapshot in memory, so their number must be bounded.
#[test]
fn segments_that_are_not_sealed_are_bounded() {
    let mut bench = Bench::new(config());
    let segment_ms = config().segment_ms + 1;
    let append = |bench: &mut Bench, day: i64| {
        let bytes = batch(BatchOptions::default(), 1, 10, day * segment_ms);
        bench.append_bytes(&bytes, 0).err()
    };
    let refused = (0..1000).find_map(|day| append(&mut bench, day).map(|error| (day, error)));
    assert_eq!(refused, Some((64, AppendError::NoMemory)));
    bench.settle();
    assert_eq!(append(&mut bench, 64), None);
}
