//! Tests of reads from memory, from disk, across the boundary between them, and by timestamp.

use ringlog_wire::batch::BatchHeader;

use super::*;
use crate::log::{DiskReadPlan, ReadBatches};
use crate::{TimestampAndOffset, TimestampLookupStep, TimestampReadPlan};

#[test]
fn memory_and_disk_give_the_same_bytes() {
    let mut bench = Bench::new(config());
    for value_bytes in [10, 100, 3000, 70, 9000, 20_000, 1, 150_000, 40] {
        bench.append(20, value_bytes);
        bench.settle();
    }
    assert!(bench.log().segments_count() > 2);
    for bytes_max in [1, 100, 5000, 50_000, 1 << 20] {
        let hot = bench.read_all(0, bytes_max);
        let mut cold = Bench::new(config());
        std::mem::swap(&mut cold, &mut bench);
        cold.log().evict(u64::MAX);
        assert_eq!(cold.log().clean_bytes(), 0);
        assert!(cold.read_all(0, bytes_max) == hot, "at most {bytes_max} bytes");
        std::mem::swap(&mut cold, &mut bench);
    }
}

#[test]
fn bounds_are_kafkas() {
    let mut bench = Bench::new(config());
    bench.append(10, 1000);
    let size = 1070;
    let out_of_range = Err(ReadError::OutOfRange { log_start: 0, end: 10 });
    assert_eq!(bench.read(11, 10, 1 << 20, true), out_of_range);
    assert_eq!(bench.read(10, 10, 1 << 20, true).map(|b| b.len()), Ok(0));
    assert_eq!(bench.read(5, 3, 1 << 20, true).map(|b| b.len()), Ok(0));
    let first = bench.read(0, 10, size - 1, false).map(|b| b.len());
    assert_eq!(first, Ok(0), "no batch fits");
    let one = bench.read(0, 10, 1, true).expect("one at least").len();
    assert_eq!(bench.read(0, 10, one, false).map(|b| b.len()), Ok(one));
    assert_eq!(bench.read(0, 10, 2 * one - 1, false).map(|b| b.len()), Ok(one));
    assert_eq!(bench.read(2, 7, 1 << 20, false).map(|b| b.len()), Ok(5 * one));
}

#[test]
fn the_first_batch_may_begin_before_the_offset() {
    let mut bench = Bench::new(config());
    let bytes = batch(BatchOptions::default(), 10, 10, 0);
    bench.append_bytes(&bytes, 0).expect("appended");
    assert_eq!(bench.read(7, 10, 1 << 20, true).map(|b| b.len()), Ok(bytes.len()));
    bench.settle();
    bench.log().evict(u64::MAX);
    assert_eq!(bench.read(7, 10, 1 << 20, true).map(|b| b.len()), Ok(bytes.len()));
}

/// The plan for a cold read of the batch at `from`.
fn disk_plan(bench: &mut Bench, from: i64) -> DiskReadPlan {
    let upto = bench.log().end_offset();
    match bench.log().read(from, upto, 1 << 20, true).expect("in range") {
        ReadPlan::Disk(plan) => plan,
        plan => panic!("it is on disk: {plan:?}"),
    }
}

#[test]
fn a_file_that_lacks_what_was_written_is_corrupt_and_not_read_for_ever() {
    let mut bench = Bench::new(config());
    bench.append(20, 1000);
    bench.settle();
    bench.log().evict(u64::MAX);
    let plan = disk_plan(&mut bench, 0);
    let raw = bench.file(&plan.path);
    for left in [0, 30, 500, 1100] {
        let found = bench.log().finish_read(&plan, 5, 20, 1 << 20, true, &raw[..left]);
        assert!(matches!(found, Err(ReadError::Corrupt { .. })), "{left} bytes: {found:?}");
    }
}

#[test]
fn what_is_read_again_fits_a_read_if_it_can() {
    const READ_BYTES: usize = 1 << 20;
    let mut bench = Bench::new(LogConfig { segment_bytes: 8 << 20, ..config() });
    bench.append(5, 900_000);
    bench.settle();
    bench.log().evict(u64::MAX);
    let mut plan = disk_plan(&mut bench, 0);
    plan.bytes = READ_BYTES;
    let raw = bench.file(&plan.path);
    let found = bench.log().finish_read(&plan, 1, 5, READ_BYTES, true, &raw[..READ_BYTES]);
    let Err(ReadError::NeedMore(next)) = found else { panic!("only a part came: {found:?}") };
    assert_eq!(next.bytes, READ_BYTES);
    let part = &raw[next.at as usize..][..next.bytes];
    assert!(bench.log().finish_read(&next, 1, 5, READ_BYTES, true, part).is_ok());
}

#[test]
fn a_batch_in_several_buffers_is_verified_as_a_whole() {
    const BUFFER_BYTES: usize = 8192;
    let mut bench = Bench::new(config());
    bench.append(3, 20_000);
    bench.settle();
    bench.log().evict(u64::MAX);
    let plan = DiskReadPlan { bytes: BUFFER_BYTES, ..disk_plan(&mut bench, 0) };
    let file = bench.file(&plan.path);
    let size = BatchHeader::parse(&file).expect("a batch").size();
    let plan = plan.continuing(size as u64, 1, BUFFER_BYTES).expect("a second batch");
    let first = &file[plan.at as usize..][..plan.bytes];
    let found = bench.log().finish_read(&plan, 1, 3, 1, true, first);
    let Err(ReadError::NeedMore(plan)) = found else { panic!("only a part came: {found:?}") };
    let raw = &file[plan.at as usize..][..plan.bytes];
    let mut finish = |raw: &[u8]| {
        bench.log().finish_large_read(&plan, 1, &Vec::from_iter(raw.chunks(BUFFER_BYTES)))
    };
    let range = plan.skip..plan.skip + size;
    assert_eq!(finish(raw), Ok(ReadBatches { range: range.clone(), next_offset: 2 }));

    assert!(matches!(finish(&raw[..range.end - 1]), Err(ReadError::Corrupt { .. })));
    // The bit in the base offset makes it 3, which no checksum covers.
    for at in [range.start + 7, range.start + 30, BUFFER_BYTES, range.end - 1] {
        let mut damaged = raw.to_vec();
        damaged[at] ^= 2;
        assert!(matches!(finish(&damaged), Err(ReadError::BadBatch { .. })), "at {at}");
    }
}

#[test]
fn the_batches_of_evicted_chunks_add_up_to_the_log() {
    let mut bench = Bench::new(config());
    for value_bytes in [10, 100, 3000, 70, 9000, 20_000, 1, 150_000, 40] {
        bench.append(20, value_bytes);
        bench.settle();
    }
    let expected = bench.read_all(0, 1 << 20);
    let mut kept = Vec::new();
    let mut next_offset = 0;
    while bench.log().oldest_chunk().is_some() {
        if let Some(batches) = bench.log().next_evicted() {
            assert_eq!(batches.offsets.start, next_offset);
            next_offset = batches.offsets.end;
            batches.slices.iter().for_each(|slice| kept.extend_from_slice(slice.as_ref()));
        }
        assert!(bench.log().evict(1) > 0);
    }
    assert!(kept == expected && next_offset == bench.log().end_offset());

    bench.append(1, 100);
    assert!(bench.log().next_evicted().is_none(), "the chunk is not written yet");
}

#[test]
fn a_read_that_continues_another_knows_the_offset_of_its_first_batch() {
    let mut bench = Bench::new(config());
    bench.append(20, 1000);
    bench.settle();
    bench.log().evict(u64::MAX);
    let plan = disk_plan(&mut bench, 0);
    let mut raw = bench.file(&plan.path);
    let first = bench.log().finish_read(&plan, 0, 5, 1 << 20, true, &raw).expect("five batches");
    let next = plan.continuing(first.range.end as u64, 5, 8192).expect("more follows");
    assert_eq!((next.position(), next.bytes), (first.range.end as u64, 8192));
    assert_eq!(plan.continuing(plan.end_position, 20, 8192), None);
    let mut finish = |raw: &[u8]| {
        bench.log().finish_read(&next, 5, 6, 1 << 20, true, &raw[next.at as usize..][..next.bytes])
    };
    assert_eq!(finish(&raw).map(|found| found.next_offset), Ok(6));
    // No checksum covers the base offset. This batch must not be skipped as an earlier one.
    raw[first.range.end + 7] = 1;
    assert!(matches!(finish(&raw), Err(ReadError::BadBatch { .. })));
}

#[test]
fn a_slice_outlives_the_chunk() {
    let mut bench = Bench::new(config());
    bench.append(1, 100);
    let ReadPlan::Memory { slices, .. } = bench.log().read(0, 1, 1 << 20, true).expect("hot")
    else {
        panic!("it is in memory");
    };
    bench.settle();
    bench.log().evict(u64::MAX);
    bench.log = None;
    assert!(Batch::parse(slices[0].as_ref()).is_ok());
}

fn find(bench: &mut Bench, target: i64) -> Option<TimestampAndOffset> {
    let mut from = 0;
    let upto = bench.log().end_offset();
    let mut plan = bench.log().offset_for_timestamp(target, from, upto);
    loop {
        match plan {
            TimestampReadPlan::Found(response) => return Some(response),
            TimestampReadPlan::NotFound => return None,
            TimestampReadPlan::Open(_) => panic!("nothing here is compressed"),
            TimestampReadPlan::Index(files, next) => {
                from = next;
                let index = bench.file(&files.index);
                let time = bench.file(&files.timeindex);
                bench.log().load_index(files.file, &index, &time);
                plan = bench.log().offset_for_timestamp(target, from, upto);
            }
            TimestampReadPlan::Disk(disk) => {
                let mut raw = vec![0; disk.bytes];
                let path = Path::new(DIR).join(&disk.path);
                let read = bench.disk.read_at(&path, disk.at, &mut raw).expect("read");
                let log = bench.log.as_ref().expect("the log is open");
                let step = log.finish_offset_for_timestamp(&disk, target, from, upto, &raw[..read]);
                match step {
                    Ok(TimestampLookupStep::Found(response)) => return Some(response),
                    Ok(TimestampLookupStep::NotFound) => return None,
                    Ok(TimestampLookupStep::Open(_)) => panic!("nothing here is compressed"),
                    Ok(TimestampLookupStep::Continue { from: next }) => {
                        assert!(next > from, "the search goes on");
                        from = next;
                        plan = log.offset_for_timestamp(target, from, upto);
                    }
                    Err(ReadError::NeedMore(more)) => plan = TimestampReadPlan::Disk(more),
                    Err(other) => panic!("{other:?}"),
                }
            }
        }
    }
}

#[test]
fn the_first_record_by_time_is_found_hot_and_cold() {
    let mut bench = Bench::new(config());
    let mut stamps: Vec<i64> = Vec::new();
    for number in 0..700i64 {
        // Timestamps mostly rise, but every seventh batch is older.
        let timestamp = if number % 7 == 3 { number * 10 - 500 } else { number * 10 }.max(0);
        let bytes = batch(BatchOptions::default(), 3, 900, timestamp);
        bench.append_bytes(&bytes, 2).expect("appended");
        stamps.extend([timestamp, timestamp + 1, timestamp + 2]);
    }
    bench.settle();
    assert!(bench.log().segments_count() > 1);
    // Query ranges that need not begin at the log start or reach the log end.
    for upto in (2000..=2100).filter(|upto| upto % 3 == 0) {
        for from in [0, 300, 1000, upto - 12, upto - 3, upto] {
            let from = from / 3 * 3;
            let expected = stamps[from..upto].iter().max().copied();
            let found = bench.log().max_timestamp(from as i64, upto as i64);
            assert_eq!(found, expected, "{from}..{upto}");
        }
    }
    for round in 0..2 {
        for target in (0..7100).step_by(93).chain([0, 1, 6992, 6993]) {
            let expected = stamps.iter().position(|&timestamp| timestamp >= target);
            let found = find(&mut bench, target);
            assert_eq!(found.map(|f| f.offset as usize), expected, "{target} in round {round}");
            assert_eq!(found.map(|f| f.timestamp), expected.map(|at| stamps[at]));
            assert!(found.is_none_or(|found| found.leader_epoch == 2));
        }
        bench.log().evict(u64::MAX);
    }
    assert_eq!(bench.log().max_timestamp(0, i64::MAX), Some(6992));
}

#[test]
fn no_flipped_bit_of_a_batch_is_served_or_skipped() {
    const LEADER_EPOCH: std::ops::Range<usize> = 12..16;
    let mut bench = Bench::new(config());
    bench.append(20, 100);
    bench.settle();
    bench.log().evict(u64::MAX);
    let plan = disk_plan(&mut bench, 0);
    let sound = bench.file(&plan.path);
    let victim = bench.log().finish_read(&plan, 5, 6, 1 << 20, true, &sound).expect("sound").range;
    // The CRC does not cover the leader epoch, so those bits are skipped.
    for bit in (0..victim.len() * 8).filter(|bit| !LEADER_EPOCH.contains(&(bit / 8))) {
        let mut raw = sound.clone();
        raw[victim.start + bit / 8] ^= 1 << (bit % 8);
        let mut read = |from| bench.log().finish_read(&plan, from, 20, 1 << 20, true, &raw);
        assert_eq!(read(0).map(|found| found.range), Ok(0..victim.start), "bit {bit}");
        match read(5) {
            Err(ReadError::Corrupt { position, .. } | ReadError::BadBatch { position, .. }) => {
                assert_eq!(position, victim.start as u64, "bit {bit}");
            }
            other => panic!("bit {bit}: {other:?}"),
        }
    }
}
