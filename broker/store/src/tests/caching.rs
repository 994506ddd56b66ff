//! What serves a read once its records have left their chunks: spare memory, or the disk and then
//! the read cache.

use std::ops::Range;

use ringlog_metrics::DiskOpCategory::Read;
use ringlog_partition::slab::LogKey;
use ringlog_wire::batch::Batch;

use super::harness::{Journals, POOL_BYTES, Shard, run};
use crate::READ_BYTES_MAX;

const MIB: usize = 1 << 20;
const BUDGET_BYTES: usize = 6 * MIB;
const SPARE_BYTES: usize = 8 * MIB;

fn value(offset: i64, bytes: usize) -> String {
    let letter = char::from(b'a' + (offset % 26) as u8);
    letter.to_string().repeat(bytes)
}

async fn allow_spare(shard: &Shard, bytes: usize) {
    shard
        .step(move |turn| {
            turn.reactor.pool().set_budget(BUDGET_BYTES);
            while turn.io().limit_spare_memory(bytes, MIB) {}
        })
        .await;
}

/// Appends one batch with a value of `bytes` for each of the offsets.
async fn write(shard: &Shard, log_key: LogKey, offsets: Range<i64>, bytes: usize) {
    for offset in offsets {
        let append = shard.step(move |turn| {
            turn.io().reclaim_memory(bytes + MIB);
            turn.append(log_key, &value(offset, bytes))
        });
        assert_eq!(append.await, Ok(offset));
    }
}

/// Reads the offsets in fetches of `bytes_max`, and checks each batch. Returns how many reads the
/// ring has got.
async fn consume(
    shard: &Shard,
    log_key: LogKey,
    offsets: Range<i64>,
    bytes: usize,
    bytes_max: usize,
) -> u64 {
    let reads_before = shard.count(Read).await;
    let mut next = offsets.start;
    while next < offsets.end {
        let response = shard.read_range(log_key, next..offsets.end, bytes_max).await.unwrap();
        assert!(!response.is_empty() && response.len() <= bytes_max.max(bytes + 100));
        let mut rest = &response[..];
        while !rest.is_empty() {
            let (batch, after) = Batch::parse(rest).unwrap();
            batch.verify_crc().unwrap();
            assert_eq!(batch.header().base_offset, next);
            // Only the count of the headers follows the value.
            assert!(batch.body().ends_with(&[value(next, bytes).as_bytes(), &[0]].concat()));
            next += 1;
            rest = after;
        }
    }
    assert_eq!(next, offsets.end);
    shard.count(Read).await - reads_before
}

#[test]
fn written_records_beyond_the_budget_are_served_from_spare_memory() {
    run(Journals::Off, |shard, _| async move {
        const BYTES: usize = 300_000;
        allow_spare(&shard, SPARE_BYTES).await;
        let log_key = shard.log_with(0, &[]).await;
        write(&shard, log_key, 0..32, BYTES).await;
        let discardable = shard.step(|turn| turn.reactor.pool().discardable_bytes()).await;
        assert!(discardable >= 2 * MIB, "{discardable}");

        for (offsets, bytes_max) in [(0..32, READ_BYTES_MAX), (1..12, 1), (5..9, 2 * BYTES + 200)] {
            assert_eq!(consume(&shard, log_key, offsets, BYTES, bytes_max).await, 0);
        }
        assert!(shard.step(|turn| turn.store().spare_counters().served_bytes).await > 0);
    });
}

#[test]
fn spare_memory_keeps_the_newest_records_within_its_limit() {
    run(Journals::Off, |shard, _| async move {
        const BYTES: usize = 500_000;
        allow_spare(&shard, SPARE_BYTES).await;
        let log_key = shard.log_with(0, &[]).await;
        write(&shard, log_key, 0..50, BYTES).await;
        let parked = || shard.step(|turn| turn.reactor.pool().parked_bytes());
        assert!((SPARE_BYTES / 2..=SPARE_BYTES).contains(&parked().await));
        assert_eq!(consume(&shard, log_key, 36..50, BYTES, READ_BYTES_MAX).await, 0);

        allow_spare(&shard, 0).await;
        assert_eq!(parked().await, 0);
        assert!(shard.step(|turn| turn.reactor.pool().resident_bytes()).await <= 8 * MIB);
        assert!(consume(&shard, log_key, 0..50, BYTES, READ_BYTES_MAX).await > 0);
    });
}

#[test]
fn a_scan_that_does_not_fit_finds_a_part_again_and_displaces_nothing_that_was_reused() {
    run(Journals::Off, |shard, _| async move {
        const BYTES: usize = 500_000;
        allow_spare(&shard, 0).await;
        let [old, popular] = [shard.log_with(0, &[]).await, shard.log_with(1, &[]).await];
        write(&shard, old, 0..50, BYTES).await;
        write(&shard, popular, 0..4, BYTES).await;
        shard.step(|turn| while turn.io().evict() {}).await;
        allow_spare(&shard, SPARE_BYTES).await;
        for _ in 0..2 {
            consume(&shard, popular, 0..4, BYTES, READ_BYTES_MAX).await;
        }

        let first_scan = consume(&shard, old, 0..50, BYTES, READ_BYTES_MAX).await;
        assert_eq!(consume(&shard, popular, 0..4, BYTES, READ_BYTES_MAX).await, 0);
        let second_scan = consume(&shard, old, 0..50, BYTES, READ_BYTES_MAX).await;
        assert!(second_scan + 4 <= first_scan, "{first_scan} and {second_scan} reads");
    });
}

#[test]
fn a_batch_that_is_larger_than_a_read_buffer_is_read_once() {
    run(Journals::Off, |shard, _| async move {
        const BYTES: usize = MIB + 70_000;
        let log_key = shard.log_with(0, &[]).await;
        write(&shard, log_key, 0..3, BYTES).await;
        shard.step(|turn| while turn.io().evict() {}).await;
        assert!(consume(&shard, log_key, 0..3, BYTES, 1).await > 0);
        assert_eq!(consume(&shard, log_key, 0..3, BYTES, 1).await, 0);
    });
}

#[test]
fn a_full_pool_leaves_spare_memory_alone() {
    run(Journals::Off, |shard, _| async move {
        const BYTES: usize = 500_000;
        allow_spare(&shard, SPARE_BYTES).await;
        let log_key = shard.log_with(0, &[]).await;
        write(&shard, log_key, 0..16, BYTES).await;
        let discardable = shard.step(|turn| {
            let before = turn.reactor.pool().discardable_bytes();
            assert!(!turn.io().reclaim_memory(2 * BUDGET_BYTES));
            (before, turn.reactor.pool().discardable_bytes())
        });
        let (before, after) = discardable.await;
        assert!(0 < before && before <= after, "{before} and {after}");
    });
}

#[test]
fn a_damaged_length_that_claims_more_than_the_pool_has_is_reported() {
    run(Journals::Off, |shard, _| async move {
        let log_key = shard.log_with(0, &[]).await;
        write(&shard, log_key, 0..20, MIB - 1000).await;
        shard.step(|turn| while turn.io().evict() {}).await;
        // The most significant byte of the first batch's length.
        shard.overwrite_segment(0, 8, &[(POOL_BYTES >> 24) as u8]);
        shard.step(move |turn| turn.begin_read(log_key)).await;
        assert!(shard.step(|turn| turn.has_found_damage()).await);
    });
}
