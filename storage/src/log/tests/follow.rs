//! Tests of a follower's appends, for cases that the simulator does not generate.

use ringlog_ids::WallTime;
use ringlog_wire::batch::encode_offset_and_epoch;

use super::*;

/// Appends one record as a follower. Returns the batch as the leader stores it.
fn replicate(bench: &mut Bench, offset: i64, epoch: i32) -> Result<Vec<u8>, AppendError> {
    let mut bytes = batch(BatchOptions::default(), 1, 10, 1000);
    encode_offset_and_epoch(bytes.first_chunk_mut().expect("a header"), offset, epoch);
    let (batch, _) = Batch::parse(&bytes).expect("a good batch");
    let log = bench.log.as_mut().expect("the log is open");
    log.append_as_follower(WallTime::from_millis(1000), &mut bench.memory, &batch)?;
    Ok(bytes)
}

#[test]
fn a_follower_refuses_overlaps_and_older_epochs() {
    let mut bench = Bench::new(config());
    replicate(&mut bench, 0, 5).expect("appended");
    for found in [i64::MIN, 0] {
        let refused = Err(AppendError::UnexpectedOffset { expected: 1, found });
        assert_eq!(replicate(&mut bench, found, 5), refused);
    }
    assert_eq!(replicate(&mut bench, i64::MAX, 5), Err(AppendError::Malformed));
    assert_eq!(replicate(&mut bench, 1, 4), Err(AppendError::StaleEpoch { latest: 5 }));
    assert_eq!(bench.log().end_offset(), 1);
}

#[test]
fn a_follower_takes_the_odd_producers_that_an_apache_leader_stores() {
    for (producer_id, producer_epoch) in [(-2, 0), (7, -1)] {
        let mut bench = Bench::new(config());
        let options = BatchOptions {
            producer_id,
            producer_epoch,
            base_sequence: 0,
            ..BatchOptions::default()
        };
        let mut bytes = batch(options, 1, 10, 1000);
        encode_offset_and_epoch(bytes.first_chunk_mut().expect("a header"), 0, 1);
        let (batch, _) = Batch::parse(&bytes).expect("a good batch");
        let log = bench.log.as_mut().expect("the log is open");
        log.append_as_follower(WallTime::from_millis(1000), &mut bench.memory, &batch)
            .expect("appended");
        bench.settle();
        bench.open(config(), CRASHED).expect("it opens");
        assert_eq!(bench.read(0, 1, 1, true), Ok(bytes));
    }
}

#[test]
fn a_follower_keeps_the_gaps_of_a_compacted_log_through_a_crash() {
    let config =
        LogConfig { cleanup: crate::CleanupPolicy { delete: false, compact: true }, ..config() };
    let mut bench = Bench::new(config.clone());
    let far = i64::from(i32::MAX) + 5;
    let batches = [3, 10, far].map(|offset| replicate(&mut bench, offset, 1).expect("appended"));
    assert_eq!(bench.log().segments_count(), 2, "the last is too far for the first's index");
    let check = |bench: &mut Bench| {
        for (in_gap, next_batch) in [0, 4, 11].into_iter().zip(&batches) {
            assert_eq!(bench.read(in_gap, far + 1, 1, true).as_ref(), Ok(next_batch));
        }
    };
    check(&mut bench);
    bench.settle();
    bench.open(config, CRASHED).expect("it opens");
    check(&mut bench);
}

#[test]
fn a_follower_drops_an_epoch_in_which_it_led_and_wrote_nothing() {
    let mut bench = Bench::new(config());
    replicate(&mut bench, 0, 1).expect("appended");
    bench.log().begin_epoch(2);
    let log = bench.log.as_mut().expect("the log is open");
    let offset = log.truncation_offset(crate::epochs::EpochEnd { epoch: 1, end_offset: 2 });
    log.truncate_to(&mut bench.disk, offset).expect("truncated");
    replicate(&mut bench, 1, 1).expect("the new leader has more of epoch 1");
}

/// This happens after an unclean election. Truncating only to the log start offset would not remove
/// the divergence, so the leader would ask for the truncation forever.
#[test]
fn a_follower_that_has_diverged_below_its_log_start_begins_anew() {
    let mut bench = Bench::new(config());
    for (offset, epoch) in [(0, 3), (1, 5), (2, 5), (3, 5)] {
        replicate(&mut bench, offset, epoch).expect("appended");
    }
    bench.settle();
    let diverging = crate::epochs::EpochEnd { epoch: 3, end_offset: 9 };
    bench.log().advance_log_start(1);
    assert_eq!(bench.log().truncation_for(diverging), crate::Truncation::To(1));
    bench.log().advance_log_start(2);
    bench.settle();
    let truncation = bench.log().truncation_for(diverging);
    let truncated = bench.log.take().expect("open").truncate(&mut bench.disk, truncation);
    bench.log = Some(truncated.expect("truncated").0);
    replicate(&mut bench, 2, 3).expect("the leader's record of the older epoch fits");
}

#[test]
fn gaps_in_a_log_that_is_no_longer_compacted_survive_a_crash() {
    let mut bench = Bench::new(config());
    let far = 5 * i64::from(i32::MAX);
    let batches = [0, 10, far, far + 7].map(|at| replicate(&mut bench, at, 1).expect("appended"));
    bench.settle();
    assert_eq!(bench.log().durable_offset(), far + 8);
    for source in ["memory", "disk"] {
        for (in_gap, next_batch) in [0, 1, 11, far + 1].into_iter().zip(&batches) {
            assert_eq!(bench.read(in_gap, far + 8, 1, true).as_ref(), Ok(next_batch), "{source}");
        }
        bench.open(config(), CRASHED).expect("it opens");
    }
}

#[test]
fn a_gap_awaits_another_checkpoint_when_one_fails() {
    let mut bench = Bench::new(config());
    for offset in [0, 10] {
        replicate(&mut bench, offset, 1).expect("appended");
    }
    bench.settle_failing(0);
    assert_eq!((bench.log().awaits_checkpoint(), bench.log().durable_offset()), (true, 1));
    bench.log().checkpoint();
    bench.settle();
    assert_eq!((bench.log().awaits_checkpoint(), bench.log().durable_offset()), (false, 11));
}

#[test]
fn a_truncation_tells_damage_from_a_gap() {
    for damaged in [None, Some(0), Some(299)] {
        let mut bench = Bench::new(config());
        let sizes =
            (0..300).chain([400]).map(|at| replicate(&mut bench, at, 1).expect("appended").len());
        let size = sizes.max().expect("a batch") as u64;
        bench.settle();
        if let Some(batch) = damaged {
            let path = Path::new(DIR).join("00000000000000000000.log");
            bench.disk.write_at(&path, batch * size + 70, b"rot").expect("written");
        }
        let truncated =
            bench.log.take().expect("open").truncate(&mut bench.disk, crate::Truncation::To(400));
        match (truncated.map(|(log, report)| (log.end_offset(), report.is_loss())), damaged) {
            (Ok((300, false)), None) => {}
            (Err(OpenError::RecordsLost { end, .. }), Some(batch)) => assert_eq!(end as u64, batch),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn adopted_batches_are_read_and_recovered_like_copied_ones() {
    use crate::{Chunk, ChunkAllocator};
    let mut leader = Bench::new(config());
    let batches = [0, 1, 2, 3].map(|at| replicate(&mut leader, at, 1).expect("appended"));
    let headers = [1, 2].map(|at| *Batch::parse(&batches[at]).expect("a batch").0.header());
    let mut bench = Bench::new(config());
    replicate(&mut bench, 0, 1).expect("appended");
    let start = batches[0].len();
    assert!(
        !bench.log().can_adopt(WallTime::from_millis(1000), &headers, start + 1),
        "misplaced in the chunk"
    );
    assert!(!bench.log().can_adopt(WallTime::from_millis(1000), &headers[1..], start), "a gap");
    assert!(bench.log().can_adopt(WallTime::from_millis(1000), &headers, start));
    let mut chunk = bench.memory.take(crate::CHUNK_SIZES[0]).expect("memory");
    bench.log().adopt_as_follower(WallTime::from_millis(1000), &headers, |before| {
        chunk.append(&[before, &batches[1], &batches[2]].concat());
        chunk
    });
    replicate(&mut bench, 3, 1).expect("appended");
    assert_eq!(bench.read(2, 4, 1 << 20, true), Ok(batches[2..].concat()));
    bench.settle();
    bench.open(config(), CRASHED).expect("it opens");
    assert_eq!(bench.read(0, 4, 1 << 20, true), Ok(batches.concat()));
}

#[test]
fn a_restarted_log_is_empty_at_its_new_start_after_a_crash() {
    let mut bench = Bench::new(config());
    replicate(&mut bench, 0, 3).expect("appended");
    for (truncation, start) in
        [(crate::Truncation::RestartAt(90), 90), (crate::Truncation::To(40), 40)]
    {
        bench.settle();
        bench.log.take().expect("open").truncate(&mut bench.disk, truncation).expect("truncated");
        bench.open(config(), CRASHED).expect("it opens");
        assert_eq!((bench.log().log_start_offset(), bench.log().end_offset()), (start, start));
        replicate(&mut bench, start, 1).expect("the old epochs are gone");
    }
}

#[test]
fn a_wide_gap_behind_an_empty_segment_is_crossed_after_a_truncation() {
    let mut bench = Bench::new(config());
    let found = 5 * i64::from(i32::MAX);
    replicate(&mut bench, 0, 1).expect("appended");
    bench.log().roll_now();
    bench.settle();
    assert_eq!(
        replicate(&mut bench, found, 1),
        Err(AppendError::UnexpectedOffset { expected: 1, found })
    );
    bench.log.as_mut().expect("open").truncate_to(&mut bench.disk, 0).expect("truncated");
    for offset in [0, found] {
        replicate(&mut bench, offset, 1).expect("appended");
    }
}

/// Recovery takes a time index with entries as proof that its segment was flushed.
#[test]
fn a_truncation_empties_the_indexes_of_a_closed_segment_that_it_empties() {
    let mut bench = Bench::new(config());
    for offset in 0..3 {
        replicate(&mut bench, offset, 1).expect("appended");
        bench.log().roll_now();
        bench.settle();
    }
    bench.open(config(), RecoveryHint { recovery_point: 3, ..CRASHED }).expect("it opens");
    assert!(bench.log().segments[1].loaded().is_none(), "its indexes are only on the disk");
    let timeindex = Path::new(DIR).join("00000000000000000001.timeindex");
    assert_eq!(bench.disk.size(&timeindex), Ok(12));

    bench.log.as_mut().expect("open").truncate_to(&mut bench.disk, 1).expect("truncated");
    assert_eq!(bench.disk.size(&timeindex), Ok(0));
}

#[test]
fn a_truncation_that_drops_no_batch_reports_damage_too() {
    let mut bench = Bench::new(config());
    replicate(&mut bench, 0, 1).expect("appended");
    bench.settle();
    bench
        .disk
        .write_at(&Path::new(DIR).join("00000000000000000000.log"), 14, b"rot")
        .expect("written");
    let truncated =
        bench.log.take().expect("open").truncate(&mut bench.disk, crate::Truncation::To(1));
    assert_eq!(truncated.err(), Some(OpenError::RecordsLost { end: 0, expected: 1 }));
}

#[test]
fn a_compacted_log_that_is_cut_during_its_first_roll_goes_on_writing() {
    let cleanup = crate::CleanupPolicy { delete: false, compact: true };
    let mut bench = Bench::new(LogConfig { cleanup, ..config() });
    replicate(&mut bench, 0, 1).expect("appended");
    bench.log().roll_now();
    for offset in [1, 2] {
        replicate(&mut bench, offset, 1).expect("appended");
    }
    let log = bench.log.as_mut().expect("the log is open");
    log.truncate_to(&mut bench.disk, 2).expect("truncated");
    replicate(&mut bench, 2, 2).expect("appended");
    bench.settle();
    assert_eq!(bench.log().written_offset(), 3);
}
