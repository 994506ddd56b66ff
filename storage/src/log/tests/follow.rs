//! A follower's append, in the cases that the simulator does not draw.

use ringlog_wire::batch::encode_offset_and_epoch;

use super::*;

/// Appends one record as a follower; returns the batch as the leader has it.
fn replicate(bench: &mut Bench, offset: i64, epoch: i32) -> Result<Vec<u8>, AppendError> {
    let mut bytes = batch(BatchOptions::default(), 1, 10, 1000);
    encode_offset_and_epoch(bytes.first_chunk_mut().expect("a header"), offset, epoch);
    let (batch, _) = Batch::parse(&bytes).expect("a good batch");
    let log = bench.log.as_mut().expect("the log is open");
    log.append_as_follower(1000, &mut bench.memory, &batch)?;
    Ok(bytes)
}

#[test]
fn a_follower_refuses_overlaps_gaps_and_older_epochs() {
    let mut bench = Bench::new(config());
    replicate(&mut bench, 0, 5).expect("appended");
    for found in [i64::MIN, 0, 2] {
        let refused = Err(AppendError::UnexpectedOffset { expected: 1, found });
        assert_eq!(replicate(&mut bench, found, 5), refused);
    }
    assert_eq!(replicate(&mut bench, i64::MAX, 5), Err(AppendError::Malformed));
    assert_eq!(replicate(&mut bench, 1, 4), Err(AppendError::StaleEpoch { latest: 5 }));
    assert_eq!(bench.log().end_offset(), 1);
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
