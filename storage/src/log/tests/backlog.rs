//! Writes through the page cache, and their write-back. Each test checks the exact ops.

use super::write::started;
use super::*;

/// A log that has 100,000 more bytes in the page cache, and has not begun their write-back.
fn with_backlog() -> Bench {
    let mut bench = started(config());
    bench.append(1, 100_000);
    bench.log().buffer_writes();
    assert_eq!(bench.ops(), ["3 buffer 4096+65536"]);
    bench.done(3);
    assert_eq!(without_device(&mut bench), ["4 buffer 69632+36864"]);
    bench.done(4);
    assert_eq!(bench.log().written_offset(), 2);
    bench
}

/// The ops of a log that waits for its turn at the device.
fn without_device(bench: &mut Bench) -> Vec<String> {
    let mut ops = Vec::new();
    bench.log().take_ops_within(0, &mut ops);
    ops.iter().map(|op| format!("{} {}", op.id, describe(&op.kind))).collect()
}

#[test]
fn a_buffered_write_waits_for_the_direct_ones_and_no_further_one_begins() {
    let mut bench = started(config());
    bench.append(1, 100);
    assert_eq!(bench.ops(), ["3 write 4096+4096"]);
    bench.append(1, 40_000);
    bench.log().buffer_writes();
    assert!(bench.ops().is_empty() && !bench.log().has_writes());
    bench.done(3);
    assert_eq!(bench.ops(), ["4 buffer 4096+40960"]);
}

#[test]
fn a_backlog_frees_its_memory_and_direct_writes_resume_when_it_is_written_back() {
    let mut bench = with_backlog();
    assert_eq!(bench.log().held_bytes(), 0);
    bench.append(1, 100);
    assert_eq!(bench.ops(), ["5 write back 4096..69632", "6 write back 69632..106496"]);
    bench.done(6);
    assert_eq!(bench.ops(), [""; 0]);
    bench.done(5);
    assert_eq!(bench.ops(), ["7 write 102400+4096"]);
}

#[test]
fn records_are_read_from_the_page_cache_until_their_write_back_has_ended() {
    let mut bench = with_backlog();
    let file = bench.log().segments[0].file;
    let cached =
        |bench: &mut Bench| [10_000, 100_000].map(|at| bench.log().is_in_backlog(file, at));
    assert_eq!(cached(&mut bench), [true, true]);
    assert_eq!(bench.ops(), ["5 write back 4096..69632", "6 write back 69632..106496"]);
    assert_eq!(cached(&mut bench), [true, true]);
    bench.done(5);
    assert_eq!(cached(&mut bench), [false, true]);
    bench.done(6);
    assert_eq!(cached(&mut bench), [false, false]);
}

#[test]
fn a_backlog_keeps_its_file_open() {
    let mut bench = with_backlog();
    assert_eq!(bench.log().release_file(), None);
    assert_eq!(bench.ops().len(), 2);
    [5, 6].into_iter().for_each(|id| bench.done(id));
    assert!(bench.log().release_file().is_some());
}

#[test]
fn a_requested_flush_stands_for_the_write_back_and_a_checkpoint_waits_for_it() {
    let mut bench = with_backlog();
    bench.log().checkpoint();
    assert!(!without_device(&mut bench).iter().any(|op| op.contains("sync")));
    bench.log().flush();
    assert_eq!(bench.ops(), ["6 sync with its entry"]);
    bench.done(6);
    assert!(!bench.log().has_backlog());
}

#[test]
fn a_rolled_segment_is_sealed_only_when_its_backlog_is_written_back() {
    let mut bench = with_backlog();
    bench.log().roll_now();
    assert!(!without_device(&mut bench).iter().any(|op| op.contains("truncate")));
    assert_eq!(bench.ops().len(), 2);
    [6, 7].into_iter().for_each(|id| bench.done(id));
    assert_eq!(bench.ops(), ["8 truncate 105142"]);
}

#[test]
fn a_failed_write_back_counts_as_a_failed_flush() {
    for failed_before in [false, true] {
        let mut bench = with_backlog();
        bench.append(1, 100);
        bench.log().buffer_writes();
        assert_eq!(bench.ops().len(), 3);
        if failed_before {
            bench.failed(5);
            assert!(bench.log().failure().is_some_and(|it| !it.is_flush()));
        }
        bench.failed(6);
        assert!(bench.log().failure().is_some_and(|it| it.is_flush()));
    }
}
