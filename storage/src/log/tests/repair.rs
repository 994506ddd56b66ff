//! Checking segments, and patching them with another replica's batches.

use super::*;
use crate::{CHECK_STEP_BYTES, SegmentCheck, SegmentCheckResult};

const SEGMENT: &str = "00000000000000000000.log";

/// A log with one sealed segment of `count` batches of equal size. Returns that segment's bytes.
fn sealed(count: i64, value_bytes: usize) -> (Bench, Vec<u8>) {
    let mut bench = Bench::new(LogConfig { segment_bytes: 64 << 20, ..config() });
    bench.append(count, value_bytes);
    bench.log().roll_now();
    bench.settle();
    let bytes = bench.file(SEGMENT.as_ref());
    (bench, bytes)
}

fn overwrite(bench: &mut Bench, at: usize, bytes: &[u8]) {
    bench.disk.write_at(&Path::new(DIR).join(SEGMENT), at as u64, bytes).expect("written");
}

fn check_from(bench: &mut Bench, offset: i64) -> (SegmentCheck, SegmentCheckResult) {
    let mut check = bench.log().check_from(offset).expect("a segment");
    loop {
        match check.step(&mut bench.disk).expect("read") {
            SegmentCheckResult::More => {}
            end => return (check, end),
        }
    }
}

fn patch(bench: &mut Bench, check: &mut SegmentCheck, copy: &[u8]) -> bool {
    assert!(bench.log().begin_patch(check) && bench.log().is_cleaning());
    let before = check.clone();
    let is_patched = check.patch(&mut bench.disk, copy).expect("no fault strikes");
    bench.log().end_patch(check);
    assert!(bench.log().is_check_stale(&before) && !bench.log().is_check_stale(check));
    is_patched
}

#[test]
fn every_flipped_bit_outside_the_leader_epoch_is_found_and_repaired() {
    const LEADER_EPOCH: std::ops::Range<usize> = 12..16;
    let (mut bench, good) = sealed(3, 4);
    let size = good.len() / 3;
    for bit in (0..good.len() * 8).filter(|bit| !LEADER_EPOCH.contains(&(bit / 8 % size))) {
        overwrite(&mut bench, bit / 8, &[good[bit / 8] ^ (1 << (bit % 8))]);
        let (mut check, found) = check_from(&mut bench, 0);
        let batch = bit / 8 / size;
        assert_eq!(
            (found, check.offset()),
            (SegmentCheckResult::Damaged, batch as i64),
            "bit {bit}"
        );
        assert!(patch(&mut bench, &mut check, &good[batch * size..]), "bit {bit}");
        assert!(bench.file(SEGMENT.as_ref()) == good, "bit {bit}");
    }
    assert_eq!(check_from(&mut bench, 0).1, SegmentCheckResult::Intact);
}

#[test]
fn a_zeroed_block_across_many_batches_is_repaired() {
    let (mut bench, good) = sealed(300, 100);
    overwrite(&mut bench, 16384, &[0; 4096]);
    // The check begins at an index entry inside the damage, where it can trust no offset.
    let (mut check, found) = check_from(&mut bench, 130);
    assert_eq!(
        (found, check.offset()),
        (SegmentCheckResult::Damaged, 16384 / (good.len() as i64 / 300))
    );
    let copy = &good[check.position() as usize..];
    assert!(!patch(&mut bench, &mut check, &copy[..2000]), "the copy ends inside the damage");
    assert!(patch(&mut bench, &mut check, copy));
    assert!(bench.file(SEGMENT.as_ref()) == good);
}

#[test]
fn batches_that_are_larger_than_a_step_are_checked() {
    let (mut bench, good) = sealed(3, CHECK_STEP_BYTES + 1000);
    assert_eq!(check_from(&mut bench, 0).1, SegmentCheckResult::Intact);
    overwrite(&mut bench, good.len() - 10, b"rot");
    let (check, found) = check_from(&mut bench, 0);
    assert_eq!((found, check.offset()), (SegmentCheckResult::Damaged, 2));
}

#[test]
fn a_copy_that_is_damaged_or_compacted_differently_changes_nothing() {
    let (mut bench, good) = sealed(5, 4);
    let batches: Vec<&[u8]> = good.chunks(good.len() / 5).collect();
    overwrite(&mut bench, batches[0].len() + 65, b"!");
    let damaged = bench.file(SEGMENT.as_ref());
    let (mut check, _) = check_from(&mut bench, 0);
    for copy in [&batches[2..].concat(), &good, &damaged[batches[0].len()..], &[]] {
        assert!(!patch(&mut bench, &mut check, copy));
        assert!(bench.file(SEGMENT.as_ref()) == damaged);
    }
}

#[test]
fn batches_of_another_leader_epoch_are_no_copy() {
    let (mut bench, mut copy) = sealed(3, 4);
    let size = copy.len() / 3;
    ringlog_wire::batch::encode_offset_and_epoch(copy[size..].first_chunk_mut().unwrap(), 1, 7);
    assert_eq!(bench.log().shared_batches(&copy).len(), size);
}

#[test]
fn an_active_segment_is_sealed_before_its_patch() {
    let mut bench = Bench::new(config());
    bench.append(3, 4);
    bench.settle();
    let (check, found) = check_from(&mut bench, 0);
    assert_eq!(found, SegmentCheckResult::Intact);
    assert!(!bench.log().begin_patch(&check));
    bench.settle();
    assert!(bench.log().begin_patch(&check));
    assert_eq!(bench.log().segments_count(), 2);
}
