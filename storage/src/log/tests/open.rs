//! Tests of opening a log after a clean stop, after a crash, and with unexpected files.

use super::*;
use crate::TruncationReason;

fn reopened(bench: &mut Bench, hint: RecoveryHint) {
    bench.log = None;
    bench.open(config(), hint).expect("opens");
}

fn path(name: &str) -> PathBuf {
    Path::new(DIR).join(name)
}

const LOG: &str = "00000000000000000000.log";

#[test]
fn an_empty_log_leaves_what_kafka_leaves() {
    let mut bench = Bench::new(config());
    bench.close();
    assert_eq!(
        bench.files(),
        [
            ".index 0",
            ".log 0",
            ".timeindex 0",
            "leader-epoch-checkpoint 4",
            "partition.metadata 43"
        ]
    );
    reopened(&mut bench, CLEAN);
    assert_eq!(bench.log().end_offset(), 0);
    assert!(bench.report.clean);
}

#[test]
fn a_clean_stop_opens_without_a_scan() {
    let mut bench = Bench::new(config());
    bench.append_bytes(&batch(producer(5, 1, 0), 4, 100, 7), 3).expect("appended");
    bench.append_bytes(&batch(BatchOptions::default(), 400, 1500, 7), 3).expect("appended");
    for _ in 0..900 {
        bench.append_bytes(&batch(BatchOptions::default(), 1, 1500, 7), 3).expect("appended");
    }
    let before = bench.read_all(0, 1 << 20);
    bench.close();
    let files = bench.files();
    reopened(&mut bench, RecoveryHint { recovery_point: 1304, ..CLEAN });
    assert_eq!(bench.log().end_offset(), 1304);
    assert!(bench.report.clean && bench.report.rebuilt_indexes.is_empty());
    assert!(bench.report.scanned_bytes < 8192, "{:?}", bench.report);
    assert!(bench.read_all(0, 1 << 20) == before);
    assert_eq!(bench.log().producers().count(), 1);
    assert_eq!(bench.log().epochs().latest().map(|e| e.epoch), Some(3));
    bench.close();
    assert_eq!(bench.files(), files, "opening and closing changes nothing");
}

#[test]
fn five_batches_in_flight_are_recognised_after_any_reopen() {
    // The batches are all in one segment, or three in each segment.
    for value_bytes in [100, 150_000] {
        recognises_five_batches(value_bytes);
    }
}

fn recognises_five_batches(value_bytes: usize) {
    let mut bench = Bench::new(config());
    let sent: Vec<_> = (0..7).map(|n| batch(producer(5, 1, n * 2), 2, value_bytes, 7)).collect();
    for bytes in &sent {
        bench.append_bytes(bytes, 0).expect("appended");
    }
    bench.settle();
    // Reopen after a crash, a second crash (recovery left a snapshot at the end) and a clean stop.
    for hint in [CRASHED, RecoveryHint { recovery_point: 14, ..CRASHED }, CLEAN] {
        if hint.clean {
            bench.close();
        }
        reopened(&mut bench, hint);
        for (n, bytes) in sent.iter().enumerate() {
            let again = bench.append_bytes(bytes, 0);
            match n {
                0 | 1 => assert!(matches!(again, Err(AppendError::Producer(_))), "{n}"),
                _ => {
                    let again = again.expect("recognised");
                    assert!(again.duplicate, "{n} after {hint:?}");
                    assert_eq!(again.base_offset, n as i64 * 2);
                }
            }
        }
    }
    assert_eq!(bench.log().end_offset(), 14);
}

#[test]
fn after_a_reopen_the_tail_block_goes_on() {
    let mut bench = Bench::new(config());
    for round in 0..30 {
        bench.append(1 + round % 3, 700 * (round as usize % 4));
        bench.close();
        reopened(&mut bench, CLEAN);
    }
    let end = bench.log().end_offset();
    bench.append(3, 5000);
    bench.settle();
    bench.log().evict(u64::MAX);
    bench.read_all(0, 9000);
    assert_eq!(bench.log().end_offset(), end + 3);
}

#[test]
fn a_crash_keeps_what_was_written_and_cuts_the_rest() {
    let mut bench = Bench::new(config());
    bench.append(50, 1000);
    bench.settle();
    let written = bench.read_all(0, 1 << 20);
    reopened(&mut bench, CRASHED);
    assert_eq!(bench.log().end_offset(), 50);
    let cut = bench.report.cut.expect("the allocated space is cut");
    assert_eq!((cut.offset, cut.reason), (50, TruncationReason::Unwritten));
    assert!(!bench.report.is_loss());
    assert!(bench.read_all(0, 1 << 20) == written);
    assert_eq!(bench.log().recovery_point(), 50);
    reopened(&mut bench, RecoveryHint { recovery_point: 50, ..CRASHED });
    assert!(bench.report.scanned_bytes < 8192, "{:?}", bench.report);
    assert_eq!(bench.report.snapshot, Some(50));
}

#[test]
fn a_short_scan_changes_no_file_unless_something_lies_behind_the_end() {
    let config = LogConfig { rescan_bytes: 256 << 10, ..config() };
    let mut bench = Bench::new(config.clone());
    bench.append(5, 1000);
    bench.settle();
    let files = bench.files();
    bench.log = None;
    bench.open(config.clone(), CRASHED).expect("opens");
    assert_eq!(bench.files(), files);
    assert_eq!((bench.log().recovery_point(), bench.log().end_offset()), (0, 5));

    bench.disk.write_at(&path(LOG), 200_000, b"a write that has overtaken another").unwrap();
    bench.log = None;
    bench.open(config, CRASHED).expect("opens");
    let size = bench.log().size_bytes();
    assert_eq!(bench.disk.size(&path(LOG)), Ok(size));
}

#[test]
fn a_resumed_log_without_new_records_closes_like_one_that_has_not_crashed() {
    let config = LogConfig { rescan_bytes: 256 << 10, ..config() };
    let [undisturbed, resumed] = [false, true].map(|crashes| {
        let mut bench = Bench::new(config.clone());
        bench.append(20, 1000);
        bench.settle();
        if crashes {
            bench.log = None;
            bench.open(config.clone(), CRASHED).expect("opens");
            assert_eq!(bench.log().recovery_point(), 0);
        }
        bench.close();
        let files = bench.disk.files().into_iter();
        Vec::from_iter(files.map(|(path, _)| (bench.disk.read_file(&path), path)))
    });
    assert!(resumed == undisturbed);
}

#[test]
fn a_bad_batch_ends_the_log_and_is_reported() {
    let mut bench = Bench::new(config());
    bench.append(50, 1000);
    bench.settle();
    let size = bench.read(0, 1, 1, true).expect("hot").len() as u64;
    bench.disk.write_at(&path(LOG), 20 * size + 500, b"not what it was").expect("written");
    reopened(&mut bench, CRASHED);
    let cut = bench.report.cut.expect("cut");
    assert_eq!((cut.offset, cut.position, cut.reason), (20, 20 * size, TruncationReason::Crc));
    assert!(bench.report.is_loss());
    assert_eq!(bench.log().end_offset(), 20);
    bench.append(1, 10);
    bench.settle();
    bench.read_all(0, 1 << 20);
}

#[test]
fn bit_rot_after_a_clean_stop_costs_no_other_batch() {
    for rotten in 0..3 {
        let mut bench = Bench::new(config());
        bench.append(3, 100);
        let size = bench.read(0, 1, 1, true).expect("hot").len() as u64;
        bench.close();
        bench.disk.write_at(&path(LOG), rotten as u64 * size + 90, b"rot").expect("written");
        reopened(&mut bench, RecoveryHint { recovery_point: 3, ..CLEAN });
        assert_eq!((bench.log().end_offset(), bench.report.cut), (3, None));
        for offset in 0..3 {
            let read = bench.read(offset, 3, 1, true);
            assert_eq!(read.is_err(), offset == rotten, "{offset}: {read:?}");
        }
    }
}

#[test]
fn a_damaged_base_offset_below_the_recovery_point_is_corrected() {
    let places =
        (0..3).flat_map(|batch| [(batch, 7, 1), (batch, 7, 4), (batch, 2, 8), (batch, 0, 128)]);
    for (hint, (batch, byte, bit)) in places.flat_map(|it| [(CLEAN, it), (CRASHED, it)]) {
        let mut bench = Bench::new(config());
        bench.append(3, 100);
        let written = bench.read_all(0, 1 << 20);
        bench.close();
        let at = batch * written.len() / 3 + byte;
        bench.disk.write_at(&path(LOG), at as u64, &[written[at] ^ bit]).expect("written");
        reopened(&mut bench, RecoveryHint { recovery_point: 3, ..hint });
        assert_eq!(bench.report.corrected_offsets, [batch as i64], "byte {at}");
        assert!(!bench.report.is_loss() && bench.read_all(0, 1 << 20) == written, "byte {at}");
    }
}

#[test]
fn a_bad_batch_in_an_older_segment_removes_the_later_ones() {
    let mut bench = Bench::new(config());
    bench.append(3, 500_000);
    bench.settle();
    bench.disk.write_at(&path(LOG), 700_000, b"not what it was").expect("written");
    reopened(&mut bench, CRASHED);
    assert_eq!(bench.log().end_offset(), 1);
    assert_eq!(bench.report.removed_segments, [2]);
    assert!(!bench.files().iter().any(|file| file.starts_with("2.")), "{:?}", bench.files());
}

#[test]
fn a_marker_over_a_bad_tail_is_not_believed() {
    let mut bench = Bench::new(config());
    bench.append(50, 1000);
    bench.close();
    let size = bench.disk.size(&path(LOG)).expect("there");
    bench.disk.write_at(&path(LOG), size, &[0; 4096]).expect("written");
    reopened(&mut bench, RecoveryHint { recovery_point: 50, ..CLEAN });
    assert!(!bench.report.clean);
    assert_eq!(bench.log().end_offset(), 50);
    assert_eq!(bench.disk.size(&path(LOG)), Ok(size));
}

#[test]
fn missing_files_are_rebuilt() {
    let mut bench = Bench::new(config());
    bench.append_bytes(&batch(producer(5, 1, 0), 4, 100, 7), 3).expect("appended");
    for _ in 0..1200 {
        bench.append_bytes(&batch(BatchOptions::default(), 1, 1500, 7), 3).expect("appended");
    }
    bench.close();
    let files = bench.files();
    for (file, _) in bench.disk.files() {
        let name = file.file_name().and_then(|name| name.to_str()).expect("text");
        if !name.ends_with(".log") && name != "partition.metadata" {
            bench.disk.remove(&file).expect("removed");
        }
    }
    reopened(&mut bench, CLEAN);
    assert_eq!(bench.log().producers().count(), 1, "replayed from the first batch");
    assert_eq!(bench.log().epochs().latest().map(|e| e.epoch), Some(3));
    bench.read_all(0, 1 << 20);
    bench.close();
    let at_bases = |name: &String| !name.ends_with(".snapshot 56") || name.starts_with("1204");
    let expected: Vec<_> = files.into_iter().filter(at_bases).collect();
    assert_eq!(bench.files(), expected);
}

#[test]
fn another_topics_directory_is_refused() {
    let mut bench = Bench::new(config());
    let opened: Result<(Log<SimMemory>, _), _> =
        Log::open(&mut bench.disk, DIR, config(), CLEAN, Uuid([8; 16]));
    assert!(matches!(opened, Err(OpenError::TopicId { .. })));
}

/// Without that snapshot, truncating the log to its start would lose the producer state of the
/// deleted segments.
#[test]
fn a_segment_goes_when_the_start_has_a_snapshot_of_the_producers() {
    let mut bench = Bench::new(LogConfig { segment_bytes: 16 << 10, ..config() });
    bench.append(3, 15_000);
    bench.close();
    bench.disk.remove(&path("00000000000000000001.snapshot")).expect("it was there");
    reopened(&mut bench, RecoveryHint { recovery_point: 3, ..CLEAN });
    let segments = |bench: &mut Bench, log_start| {
        bench.log().advance_log_start(log_start);
        bench.settle();
        bench.log().segments_count()
    };
    assert_eq!(segments(&mut bench, 1), 3, "only a later segment has one");
    assert_eq!(segments(&mut bench, 2), 1);
}

#[test]
fn truncation_takes_whole_batches_and_all_that_knew_of_them() {
    let mut bench = Bench::new(config());
    bench.append(100, 1000);
    bench.append_bytes(&batch(producer(5, 1, 0), 4, 100, 7), 3).expect("appended");
    bench.append_bytes(&batch(BatchOptions::default(), 1, 10, 7), 3).expect("appended");
    bench.settle();
    let whole = bench.read_all(0, 1 << 20);
    let mut log = bench.log.take().expect("open");
    bench.disk.attach(Path::new(DIR));
    let report = log.truncate_to(&mut bench.disk, 102).expect("truncated");
    assert!(!report.is_loss());
    bench.log = Some(log);
    assert_eq!(bench.log().end_offset(), 100, "the batch that holds it goes");
    assert_eq!(bench.log().epochs().latest().map(|e| e.epoch), Some(0));
    assert_eq!(bench.log().producers().count(), 0);
    let rest = bench.read_all(0, 1 << 20);
    assert!(whole.starts_with(&rest));
    bench.append(5, 100);
    bench.settle();
    bench.read_all(0, 1 << 20);
}

/// A power loss has left only records below the log start offset, so the log restarts there.
#[test]
fn a_log_that_begins_anew_at_its_start_remembers_it() {
    let mut bench = Bench::new(config());
    bench.append(3, 100);
    bench.settle();
    for log_start in [7, 0] {
        bench.log = None;
        bench.open(config(), RecoveryHint { log_start, ..CRASHED }).expect("opened");
        assert_eq!((bench.log().log_start_offset(), bench.log().end_offset()), (7, 7));
    }
    assert_eq!(bench.append(1, 100).base_offset, 7);
}

#[test]
fn messages_of_an_old_format_are_refused_and_not_cut() {
    let message = b"\0\0\0\0\0\0\0\0\0\0\0\x0f\xd2\x0c\xbf\xf5\0\0\xff\xff\xff\xff\0\0\0\x01\x76";
    for (batches_before, hint) in [(0, CLEAN), (0, CRASHED), (3, CLEAN), (3, CRASHED)] {
        let mut bench = Bench::new(config());
        (0..batches_before).for_each(|_| _ = bench.append(1, 10));
        let position = bench.log().size_bytes();
        bench.close();
        bench.disk.write_at(&path(LOG), position, &message.repeat(5)).expect("written");
        let files = bench.files();
        assert_eq!(bench.open(config(), hint), Err(OpenError::OldFormat(path(LOG))));
        assert_eq!(bench.files(), files);
        bench.disk.write_at(&path(LOG), position + 20, b"torn").expect("written");
        reopened(&mut bench, hint);
        assert_eq!(bench.log().end_offset(), batches_before);
    }
}

/// A closed log with leader epoch 3, and with 2 batches in each of the segments 0, 2 and 4.
fn three_segments() -> Bench {
    let mut bench = Bench::new(LogConfig { segment_bytes: 16 << 10, ..config() });
    for timestamp in 1..=6 {
        bench
            .append_bytes(&batch(BatchOptions::default(), 1, 7000, timestamp), 3)
            .expect("appended");
    }
    bench.close();
    bench
}

/// Opens the log, checks that no segment is cut or removed, and returns the refusal, if any.
fn open_without_loss(bench: &mut Bench, hint: RecoveryHint) -> Option<OpenError> {
    let segments = |bench: &mut Bench| {
        Vec::from_iter(bench.files().into_iter().filter(|it| it.contains(".log")))
    };
    let before = segments(bench);
    let refusal = bench.open(config(), hint).err();
    assert_eq!(segments(bench), before, "{hint:?}");
    refusal
}

#[test]
fn a_segment_under_a_wrong_name_costs_no_record() {
    let segment = |base_offset: i64| path(&format!("{base_offset:020}.log"));
    for (source, target) in [0, 2, 4].into_iter().flat_map(|it| [1, 3, 5, 99].map(|to| (it, to))) {
        for (hint, is_copy) in [(CLEAN, true), (CLEAN, false), (CRASHED, true), (CRASHED, false)] {
            if hint == CRASHED && is_copy && target == 99 {
                // A crash can leave that too, and no record is lost with the copy.
                continue;
            }
            let mut bench = three_segments();
            let bytes = bench.disk.read_file(&segment(source)).unwrap();
            bench.disk.replace(&segment(target), &bytes).unwrap();
            if !is_copy {
                bench.disk.remove(&segment(source)).unwrap();
            }
            assert!(open_without_loss(&mut bench, hint).is_some(), "{source} as {target}");
        }
    }
}

#[test]
fn too_high_a_leader_epoch_costs_no_record() {
    let epochs = path("leader-epoch-checkpoint");
    for hint in [CLEAN, CRASHED].map(|it| RecoveryHint { recovery_point: 6, ..it }) {
        let mut bench = three_segments();
        bench.disk.replace(&epochs, b"0\n1\n9 0\n").unwrap();
        let refusal = open_without_loss(&mut bench, hint);
        assert!(
            matches!(refusal, Some(OpenError::EpochOrder { latest: 9, found: 3, .. })),
            "{hint:?}: {refusal:?}"
        );
        bench.disk.replace(&epochs, b"").unwrap();
        assert_eq!(open_without_loss(&mut bench, hint), None);
    }
    let mut bench = three_segments();
    bench.disk.write_at(&path(LOG), 12, &9_i32.to_be_bytes()).unwrap();
    assert!(matches!(open_without_loss(&mut bench, CRASHED), Some(OpenError::EpochOrder { .. })));
}

#[test]
fn only_a_crash_explains_a_start_after_the_end() {
    let mut bench = three_segments();
    for hint in [CLEAN, CRASHED] {
        let refusal = open_without_loss(&mut bench, RecoveryHint { log_start: 7, ..hint });
        assert_eq!(refusal, Some(OpenError::StartAfterEnd { start: 7, end: 6 }));
    }
    assert_eq!(open_without_loss(&mut bench, CRASHED), None);
    reopened(&mut bench, RecoveryHint { log_start: 7, ..CRASHED });
    assert_eq!(bench.report.restarted_at, Some(7));
}
