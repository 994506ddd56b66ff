//! Busy logs do without the journal while input waits, and nobody else notices.

use super::*;
use crate::journal::policy::limits::{
    GATHERING_INPUT_BYTES_MIN, GATHERING_PAUSE, GATHERING_REVIEW, GATHERING_WAIT_MAX,
    PIECE_TIME_MAX,
};

const PIECE_BYTES: u64 = 256 << 10;
const BUSY: usize = 0;
const QUIET: usize = 1;

/// Has a log fill a piece, and store all that it has.
fn fill_piece(bench: &mut Bench, key: usize) {
    bench.produce(key, PIECE_BYTES);
    bench.logs[key].log.write_all();
    bench.store(key);
    if bench.policy.is_group_due() {
        bench.write(0);
    }
}

/// A journal of 64 MiB whose first `busy` logs fill their pieces quickly. One more log is quiet.
fn with_busy_logs(kind: JournalKind, busy: usize) -> Bench {
    let mut bench = Bench::new(kind, busy + 1);
    bench.policy = JournalPolicy::new((), kind, 64 * SIZE, u64::MAX);
    bench.conditions.spare_disk_bytes = u64::MAX;
    bench.turn(Duration::ZERO);
    for _ in 0..2 {
        (0..busy).for_each(|key| fill_piece(&mut bench, key));
    }
    bench
}

/// One busy log, which gathers a small record.
fn gathering() -> Bench {
    let mut bench = with_busy_logs(JournalKind::Cached, 1);
    bench.conditions.waiting_input_bytes = GATHERING_INPUT_BYTES_MIN;
    bench.turn(GATHERING_REVIEW);
    assert_eq!(bench.produce(BUSY, 10), WriteRoute::Gathering);
    bench.logs[BUSY].is_woken = false;
    bench
}

/// Asserts that the busy log was woken, and that the journal now acknowledges its records.
#[track_caller]
fn assert_released(bench: &mut Bench) {
    assert!(bench.logs[BUSY].is_woken && !bench.is_durable(BUSY));
    assert_eq!(bench.route(BUSY), WriteRoute::Journal);
    bench.write(400);
    if bench.policy.mode() == JournalWriteMode::Submitted {
        assert_eq!(bench.done(), JournalGroupProgress::Ended);
    }
    assert!(bench.is_durable(BUSY));
}

#[test]
fn logs_begin_to_gather_when_the_waiting_input_would_fill_their_pieces() {
    const MIN: u64 = GATHERING_INPUT_BYTES_MIN;
    for (kind, busy, waiting_input_bytes, has_queued_writes, route) in [
        (JournalKind::Cached, 1, MIN, false, WriteRoute::Gathering),
        (JournalKind::Cached, 1, MIN - 1, false, WriteRoute::Journal),
        (JournalKind::Cached, 1, MIN, true, WriteRoute::Journal),
        (JournalKind::Cached, 40, 20 * PIECE_BYTES, false, WriteRoute::Gathering),
        (JournalKind::Cached, 40, 20 * PIECE_BYTES - 1, false, WriteRoute::Journal),
        (JournalKind::Flushed, 1, MIN, false, WriteRoute::Journal),
    ] {
        let mut bench = with_busy_logs(kind, busy);
        bench.turn(GATHERING_REVIEW);
        bench.conditions =
            JournalConditions { waiting_input_bytes, has_queued_writes, ..bench.conditions };
        bench.turn(GATHERING_REVIEW);
        assert_eq!(bench.produce(BUSY, 10), route, "{kind:?}, {busy}, {waiting_input_bytes}");
    }
}

#[test]
fn the_write_of_a_piece_acknowledges_gathered_records_and_a_quiet_log_does_not_wait() {
    let mut bench = gathering();
    let offset = bench.logs[BUSY].log.end_offset();
    assert!(!bench.policy.is_group_due() && bench.writers().is_empty());
    bench.journal(QUIET, 400);
    assert!(bench.is_durable(QUIET) && !bench.is_durable(BUSY));

    for _ in 0..8 {
        assert_eq!(bench.produce(BUSY, PIECE_BYTES / 4), WriteRoute::Gathering);
    }
    assert_eq!(bench.writers(), [BUSY]);
    bench.store(BUSY);
    assert!(bench.logs[BUSY].log.durable_offset() > offset);
    assert!(!bench.policy.is_group_due());
}

#[test]
fn gathered_records_go_into_the_journal_when_the_conditions_change() {
    for (waiting_input_bytes, has_queued_writes, is_volume_behind, goes_on) in [
        (0, false, false, false),
        (0, true, false, true),
        (GATHERING_INPUT_BYTES_MIN, false, true, false),
    ] {
        let mut bench = gathering();
        bench.conditions = JournalConditions {
            waiting_input_bytes,
            has_queued_writes,
            is_volume_behind,
            ..bench.conditions
        };
        bench.turn(Duration::ZERO);
        assert_eq!(bench.policy.is_gathering(), goes_on);
        if !goes_on {
            assert_released(&mut bench);
        }
    }
}

#[test]
fn at_a_stop_gathered_records_are_written_at_once() {
    let mut bench = gathering();
    bench.conditions.is_stopping = true;
    bench.turn(Duration::ZERO);
    assert!(bench.logs[BUSY].is_woken);
    assert_eq!(bench.route(BUSY), WriteRoute::Segment(BypassReason::Stopping));
}

#[test]
fn a_log_that_goes_quiet_stops_gathering_although_input_still_waits() {
    let mut bench = gathering();
    assert_eq!(bench.policy.deadline(bench.now), Some(bench.now + GATHERING_REVIEW));
    bench.turn(PIECE_TIME_MAX - 2 * GATHERING_REVIEW);
    assert!(!bench.logs[BUSY].is_woken);
    bench.turn(GATHERING_REVIEW);
    assert_released(&mut bench);
    assert!(!bench.policy.is_gathering(), "nobody waits for the volume");
}

#[test]
fn no_log_gathers_while_the_records_of_others_fill_the_journal() {
    let mut bench = gathering();
    bench.journal(QUIET, 48 * SIZE);
    bench.turn(Duration::ZERO);
    assert_released(&mut bench);
}

#[test]
fn a_volume_that_takes_too_long_pauses_the_gathering() {
    let mut bench = gathering();
    bench.produce(BUSY, 2 * PIECE_BYTES);
    bench.turn(GATHERING_WAIT_MAX - GATHERING_REVIEW);
    assert!(bench.policy.is_gathering() && !bench.logs[BUSY].is_woken);
    bench.turn(GATHERING_REVIEW);
    assert_released(&mut bench);

    for (later, is_gathering) in [(GATHERING_PAUSE / 2, false), (GATHERING_PAUSE / 2, true)] {
        bench.turn(later);
        (0..2).for_each(|_| fill_piece(&mut bench, BUSY));
        bench.turn(GATHERING_REVIEW);
        assert_eq!(bench.policy.is_gathering(), is_gathering);
    }
}
