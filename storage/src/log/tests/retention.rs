//! Tests of retention, jitter and flush settings, for cases that the simulator does not generate.

use ringlog_ids::WallTime;

use super::*;
use crate::sim::{Crash, Fault, FaultPoint};
use crate::{CleanupPolicy, EPOCHS_NAME, FlushPolicy, RetentionConfig, mark_lost_start};

fn one_second() -> LogConfig {
    LogConfig {
        retention: RetentionConfig { ms: Some(1000), ..RetentionConfig::default() },
        ..config()
    }
}

#[test]
fn a_segment_without_timestamps_ages_from_its_last_change() {
    let mut bench = Bench::new(one_second());
    bench.now_ms = 5000;
    bench.append_bytes(&batch(BatchOptions::default(), 1, 10, -1), 0).expect("appended");
    assert_eq!(bench.log().apply_retention(WallTime::from_millis(6000), 1), None);
    bench.close();
    bench.disk.modified_ms = 5000;
    bench.open(one_second(), CLEAN).expect("it opens");
    assert_eq!(bench.log().apply_retention(WallTime::from_millis(6000), 1), None);
    assert!(bench.log().apply_retention(WallTime::from_millis(6001), 1).is_some());
    bench.settle();
    assert_eq!(bench.log().segment_offsets().collect::<Vec<_>>(), [1]);
    assert_eq!(
        bench.log().apply_retention(WallTime::from_millis(i64::MAX), 1),
        None,
        "an empty log does not roll"
    );
}

/// A log with four closed segments of one record each.
fn four_segments() -> Bench {
    let mut bench = Bench::new(config());
    for _ in 0..4 {
        bench.append(1, 10);
        bench.log().roll_now();
        bench.settle();
    }
    bench
}

#[test]
fn retiring_a_closed_segment_takes_one_flush_and_the_epochs_are_written_after_the_last() {
    let mut bench = four_segments();
    bench.log().advance_log_start(3);
    let retirement = bench.complete_one();
    assert_eq!(retirement.matches(".log, names").count(), 3, "{retirement}");
    assert_eq!(retirement.matches("names").count(), 3, "{retirement}");
    assert_eq!(bench.log().take_deleted_files().len(), 0);
    assert_eq!(bench.complete_one(), "replace leader-epoch-checkpoint 8, names");
    assert_eq!(bench.log().take_deleted_files().len(), 3);
    assert_eq!(bench.file(Path::new(EPOCHS_NAME)), b"0\n1\n0 3\n");
}

#[test]
fn the_epochs_of_deleted_segments_are_written_again_after_a_failure() {
    let mut bench = four_segments();
    bench.log().advance_log_start(3);
    bench.settle_failing(1);
    assert_eq!(bench.log().take_deleted_files().len(), 3, "the disk may need their space");
    assert!(bench.log().needs_retry());
    bench.log().retry();
    bench.settle();
    assert!(!bench.log().needs_retry());
    assert_eq!(bench.file(Path::new(EPOCHS_NAME)), b"0\n1\n0 3\n");
}

#[test]
fn no_crash_of_a_start_makes_deleted_segments_look_lost() {
    for stop_at in 0.. {
        let mut bench = four_segments();
        bench.log().advance_log_start(3);
        bench.complete_one();
        bench.log = None;
        bench.disk.crash(Crash::Process);
        bench.disk.inject(FaultPoint::Call(bench.disk.calls_count() + stop_at), Fault::Stop);
        let has_opened = bench.open(config(), CRASHED).is_ok();
        bench.disk.crash(Crash::Process);
        let lost = mark_lost_start(&mut bench.disk, Path::new(DIR), TOPIC_ID, CRASHED);
        assert_eq!(lost, Ok(None), "stopped at call {stop_at}");
        if has_opened {
            break;
        }
    }
}

#[test]
fn an_expired_active_segment_loses_its_outdated_indexes_and_gets_no_new_ones() {
    let mut bench = Bench::new(one_second());
    bench.append(1, 10);
    bench.log().checkpoint();
    bench.settle();
    bench.append(1, 10);
    bench.settle();
    assert!(bench.log().apply_retention(WallTime::from_millis(i64::MAX), 2).is_some());
    let ops = [(); 3].map(|()| bench.complete_one());
    assert_eq!(ops[2], "remove .index, remove .timeindex, names, replace 2.snapshot 10, names");

    // A crash undoes the deletion, and the indexes are rebuilt.
    bench.log = None;
    bench.disk.crash(Crash::Power);
    bench.open(config(), CRASHED).expect("it opens");
    assert_eq!(bench.report.rebuilt_indexes, [0]);
    assert_eq!((bench.log().log_start_offset(), bench.log().end_offset()), (0, 2));
}

#[test]
fn nothing_expires_unless_the_policy_deletes() {
    for compact in [true, false] {
        let cleanup = CleanupPolicy { delete: false, compact };
        let mut bench = Bench::new(LogConfig { cleanup, ..one_second() });
        bench.append(1, 10);
        assert_eq!(bench.log().apply_retention(WallTime::from_millis(i64::MAX), 1), None);
    }
}

#[test]
fn jitter_shortens_each_segment_by_another_amount() {
    let mut bench = Bench::new(LogConfig { segment_ms: 100, segment_jitter_ms: 50, ..config() });
    // Each record is one millisecond younger than the one before.
    bench.append(1000, 1);
    let bases: Vec<i64> = bench.log().segment_offsets().collect();
    let spans: Vec<i64> = bases.windows(2).map(|pair| pair[1] - pair[0] - 1).collect();
    assert!(spans.iter().all(|span| (51..=100).contains(span)), "{spans:?}");
    assert!(spans.iter().any(|span| *span != spans[0]), "{spans:?}");
}

#[test]
fn the_batch_that_reaches_flush_messages_waits_for_a_flush() {
    let flush = FlushPolicy { messages: Some(3), ms: None };
    let mut bench = Bench::new(LogConfig { flush, ..config() });
    for flushed in [0, 3] {
        bench.append(2, 10);
        bench.settle();
        assert_eq!(bench.log().flushed_offset(), flushed);
        bench.append(1, 10);
        while bench.log().written_offset() < flushed + 3 {
            for op in bench.take() {
                bench.disk.submit(op);
            }
            let done = bench.disk.step().expect("a write is in flight");
            bench.log().done(done);
        }
        assert_eq!(bench.log().durable_offset(), flushed + 2);
        bench.settle();
        assert_eq!(bench.log().durable_offset(), flushed + 3);
    }
}

#[test]
fn a_requested_flush_reopens_a_released_file() {
    let mut bench = Bench::new(config());
    bench.append(1, 10);
    bench.settle();
    let file = bench.log().release_file().expect("the log is idle");
    bench.disk.release(file);
    bench.log().flush();
    bench.settle();
    assert_eq!(bench.log().flushed_offset(), 1);
}

#[test]
fn the_leader_epochs_of_deleted_segments_leave_their_file_at_once() {
    let mut bench = Bench::new(one_second());
    bench.append(3, 10);
    assert!(bench.log().apply_retention(WallTime::from_millis(i64::MAX), 3).is_some());
    bench.settle();
    let file = bench.file(Path::new("leader-epoch-checkpoint"));
    let epochs = crate::epochs::EpochCache::parse(&file).expect("a valid file");
    assert!(epochs.entries().iter().all(|epoch| epoch.start_offset == 3), "{epochs:?}");
}
