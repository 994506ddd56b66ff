//! Group commit, allocation, flushes and sealing. Each test checks the exact ops after an event.

use super::*;
use crate::Durability;

/// A log that has written one record of 5000 bytes, so that its last block is partly filled.
pub(super) fn started(config: LogConfig) -> Bench {
    let segment_bytes = config.segment_bytes;
    let mut bench = Bench::new(config);
    bench.append(1, 5000);
    assert_eq!(bench.ops(), [format!("1 create .log {}", 262_144.min(segment_bytes))]);
    assert_eq!(bench.ops(), [""; 0], "nothing before the file is there");
    bench.done(1);
    assert_eq!(bench.ops(), ["2 write 0+8192"]);
    assert_eq!(bench.log().written_offset(), 0);
    bench.done(2);
    assert_eq!(bench.log().written_offset(), 1);
    bench
}

#[test]
fn a_lone_batch_goes_at_once() {
    started(config());
}

#[test]
fn the_tail_block_is_rewritten_alone_and_fresh_blocks_go_beside_it() {
    let mut bench = started(config());
    bench.append(1, 6000);
    assert_eq!(bench.ops(), ["3 write 4096+4096", "4 write 8192+4096"]);
    bench.done(4);
    assert_eq!(bench.log().written_offset(), 1, "there is a hole before it");
    bench.done(3);
    assert_eq!(bench.log().written_offset(), 2);
}

#[test]
fn arrivals_gather_while_a_write_is_in_flight() {
    let mut bench = started(config());
    bench.append(1, 100);
    assert_eq!(bench.ops(), ["3 write 4096+4096"]);
    bench.append(3, 100);
    assert_eq!(bench.ops(), [""; 0]);
    bench.done(3);
    assert_eq!(bench.log().written_offset(), 2);
    assert_eq!(bench.ops(), ["4 write 4096+4096"]);
}

#[test]
fn whole_blocks_join_once_enough_gathered_and_the_tail_block_waits_its_turn() {
    let mut bench = started(config());
    bench.append(1, 100);
    assert_eq!(bench.ops(), ["3 write 4096+4096"]);
    bench.append(1, 30_000);
    assert_eq!(bench.ops(), ["4 write 8192+8192", "5 write 16384+16384"]);
    bench.done(4);
    bench.done(5);
    assert_eq!(bench.log().written_offset(), 1);
    assert_eq!(bench.ops(), [""; 0]);
    bench.done(3);
    assert_eq!(bench.log().written_offset(), 2);
    assert_eq!(bench.ops(), ["6 write 4096+4096"]);
    bench.done(6);
    assert_eq!(bench.log().written_offset(), 2, "the batch ends in the unfinished block");
    assert_eq!(bench.ops(), ["7 write 32768+4096"]);
    bench.done(7);
    assert_eq!(bench.log().written_offset(), 3);
}

#[test]
fn space_is_allocated_ahead_and_writes_wait_for_it() {
    let mut bench = started(config());
    bench.append(2, 150_000);
    assert_eq!(
        bench.ops(),
        [
            "3 allocate 262144..524288",
            "4 write 4096+4096",
            "5 write 8192+8192",
            "6 write 16384+65536",
            "7 write 81920+65536"
        ]
    );
    for id in 4..=7 {
        bench.done(id);
    }
    assert_eq!(
        bench.ops(),
        ["8 write 147456+65536", "9 write 212992+49152"],
        "up to the size that the file has"
    );
    bench.done(3);
    bench.done(8);
    bench.done(9);
    assert_eq!(bench.ops(), ["10 write 262144+16384", "11 write 278528+28672"], "chunk by chunk");
}

#[test]
fn a_large_file_has_less_than_half_as_much_spare_room_as_records() {
    let mut bench = Bench::new(LogConfig::default());
    bench.append(8, 500_000);
    for _ in 0..20 {
        bench.append(1, 500_000);
        bench.settle();
        let records = bench.log().active().size;
        let name = bench.log().active().log_name();
        let file = bench.file(&name).len() as u64;
        assert!(records < file && file < records + records / 2, "{records} bytes take {file}");
    }
}

#[test]
fn one_flush_covers_all_that_is_written_when_it_is_asked_for() {
    let mut bench = started(LogConfig { durability: Durability::Synced, ..config() });
    assert_eq!(bench.ops(), ["3 sync"]);
    bench.append(1, 100);
    assert_eq!(bench.ops(), ["4 write 4096+4096"]);
    bench.done(4);
    bench.append(1, 100);
    assert_eq!(bench.ops(), ["5 write 4096+4096"], "one flush at a time");
    bench.done(3);
    assert_eq!((bench.log().flushed_offset(), bench.log().durable_offset()), (1, 1));
    assert_eq!(bench.ops(), ["6 sync"]);
    bench.done(5);
    bench.done(6);
    assert_eq!(bench.log().flushed_offset(), 2);
    assert_eq!(bench.ops(), ["7 sync"]);
    bench.done(7);
    assert_eq!(bench.log().flushed_offset(), 3);
}

#[test]
fn a_recovery_point_is_flushed_before_it_is_told() {
    let mut bench = started(config());
    bench.append(1, 10_000);
    bench.log().checkpoint();
    assert_eq!(
        bench.ops(),
        ["3 write 4096+4096", "4 write 8192+8192", "5 replace leader-epoch-checkpoint 8, names"]
    );
    bench.done(3);
    bench.done(4);
    assert_eq!(bench.ops(), ["6 sync with its entry"]);
    bench.done(6);
    assert_eq!(bench.ops(), [""; 0], "it vouches for the epochs' file, too");
    bench.done(5);
    assert_eq!(
        bench.ops(),
        ["7 replace .index 8, replace .timeindex 12, names, replace 2.snapshot 10, names"]
    );
    assert_eq!(bench.log().recovery_point(), 0);
    bench.done(7);
    assert_eq!(bench.log().recovery_point(), 2);
    assert_eq!(bench.ops(), [""; 0]);
}

#[test]
fn sealing_cuts_flushes_and_files_while_the_next_segment_is_written() {
    let mut bench = started(LogConfig { segment_bytes: 16 << 10, ..config() });
    bench.append(1, 15_000);
    assert_eq!(
        bench.ops(),
        ["3 truncate 5070", "4 create 1.log 16384", "5 replace leader-epoch-checkpoint 8, names"]
    );
    bench.done(4);
    bench.done(5);
    assert_eq!(bench.ops(), ["6 write 0+16384"]);
    bench.done(6);
    assert_eq!(bench.log().written_offset(), 2, "the first segment is written");
    bench.done(3);
    assert_eq!(bench.ops(), ["7 sync with its entry"]);
    bench.done(7);
    assert_eq!(bench.log().flushed_offset(), 1);
    assert_eq!(
        bench.ops(),
        ["8 replace .index 0, replace .timeindex 12, names, replace 1.snapshot 10, names"],
        "the snapshot comes after what names the aborted transactions before it"
    );
    assert_eq!(bench.log().recovery_point(), 0);
    bench.done(8);
    assert_eq!(bench.log().recovery_point(), 1);
    assert_eq!(bench.ops(), ["9 close"]);
    bench.done(9);
    assert_eq!(bench.ops(), [""; 0]);
}

#[test]
fn the_first_error_latches() {
    let mut bench = started(config());
    bench.append(1, 100);
    assert_eq!(bench.ops(), ["3 write 4096+4096"]);
    bench.failed(3);
    let failure = bench.log().failure().copied().expect("failed");
    assert_eq!(
        failure.to_string(),
        "a write of segment 00000000000000000000 failed: input/output error"
    );
    let bytes = batch(BatchOptions::default(), 1, 10, 5);
    assert_eq!(bench.append_bytes(&bytes, 0), Err(AppendError::Failed));
    assert_eq!(bench.ops(), [""; 0]);
    assert_eq!(bench.log().written_offset(), 1);
    assert_eq!(bench.read(0, 1, 1 << 20, true).expect("readable").len(), 5070);
    let log = bench.log.take().expect("open");
    assert!(log.close(&mut bench.disk).is_err());
}

#[test]
fn a_failed_flush_outranks_a_failed_write() {
    let mut bench = started(LogConfig { durability: Durability::Synced, ..config() });
    assert_eq!(bench.ops(), ["3 sync"]);
    bench.append(1, 100);
    assert_eq!(bench.ops(), ["4 write 4096+4096"]);
    bench.failed(4);
    assert!(!bench.log().failure().expect("failed").is_flush());
    bench.failed(3);
    assert!(bench.log().failure().expect("failed").is_flush(), "it must not be opened again");
}

#[test]
fn a_log_takes_new_settings_in_mid_life() {
    let small = LogConfig { segment_bytes: 8192, ..config() };
    let mut bench = Bench::new(config());
    bench.append(1, 20_000);
    assert_eq!(bench.log().segments_count(), 1);
    // The segment is larger than the new limit already: it is written whole, and the next append
    // rolls.
    bench.log().reconfigure(small.clone());
    bench.settle();
    assert_eq!(bench.log().written_offset(), 1);
    let large = batch(BatchOptions::default(), 1, 9000, 5);
    let refused = Err(AppendError::TooLarge { segment_bytes: 8192 });
    assert_eq!(bench.append_bytes(&large, 0), refused);
    bench.append(1, 100);
    assert_eq!(bench.log().segments_count(), 2);
    // Raising the durability flushes the data that was written under the weaker setting.
    bench.settle();
    assert_eq!((bench.log().durable_offset(), bench.log().written_offset()), (2, 2));
    bench.log().reconfigure(LogConfig { durability: Durability::Synced, ..small.clone() });
    bench.settle();
    assert_eq!((bench.log().durable_offset(), bench.log().flushed_offset()), (2, 2));
    // After the segment size is raised, the segment grows past its old limit.
    bench.log().reconfigure(config());
    bench.append(1, 50_000);
    bench.settle();
    assert_eq!((bench.log().segments_count(), bench.log().written_offset()), (2, 3));
    assert_eq!(bench.read_all(0, 1 << 20).len() as u64, bench.log().size_bytes());
    // Settings that determine the file layout keep their values from when the log was opened.
    let allocate_bytes = config().allocate_bytes * 2;
    bench.log().reconfigure(LogConfig { allocate_bytes, ..config() });
    assert_eq!(bench.log().config().allocate_bytes, config().allocate_bytes);
    bench.close();
}

/// The disk is full only while a checkpoint is written. Appends succeed before and after it.
#[test]
fn a_recovery_point_that_cannot_be_written_is_tried_with_the_next() {
    let mut bench = Bench::new(config());
    for _ in 0..2 {
        bench.append(1, 100);
        bench.settle();
        let before = bench.log().recovery_point();
        bench.log().checkpoint();
        let replaced = bench.settle_failing(0);
        assert!(replaced > 0, "first the epochs, and later the indexes with the snapshot");
        assert_eq!((bench.log().failure().copied(), bench.log().ops_in_flight()), (None, 0));
        assert_eq!(bench.log().recovery_point(), before);
        bench.log().checkpoint();
        bench.settle();
        assert_eq!(bench.log().recovery_point(), bench.log().end_offset());
    }
}

/// A leader needs these batches again if the earlier write fails.
#[test]
fn nothing_after_an_unwritten_batch_is_evicted() {
    let mut bench = Bench::new(config());
    bench.append(1, 100);
    bench.settle();
    bench.append(1, 100);
    let held = bench.take();
    assert!(!held.is_empty());
    bench.log().roll_now();
    bench.append(3, 100_000);
    while let ops @ [_, ..] = &bench.take()[..] {
        for op in ops {
            bench.done(op.id);
        }
    }
    assert_eq!((bench.log().written_offset(), bench.log().unwritten_bytes() < 200), (1, true));
    bench.log().evict(u64::MAX);
    assert!(matches!(bench.log().read(2, 5, 1 << 20, true), Ok(ReadPlan::Memory { .. })));
}
