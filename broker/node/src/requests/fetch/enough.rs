//! Helps to decide whether a fetch has enough data to be answered (rules 45 and 46 of
//! `wire/PROTOCOL.md`).

use std::time::{Duration, Instant};

use ringlog_api::fetch::{Fetched, PartitionFetch, Tiered};
use ringlog_metadata::Isolation;
use ringlog_partition::tier::read_cache::EXPECTED_MS;
use ringlog_wire::batch::end_offset;

use super::{Fetches, Origin, PASS_WAIT_MIN, PendingFetch};

impl Fetches {
    /// Until when a fetch waits for the bucket even if it has other records. Only a slow consumer
    /// waits, because the cache may evict the download before that consumer's next fetch.
    pub(super) fn bucket_wait(&self, pending: &PendingFetch, now: Instant) -> Option<Instant> {
        let Origin::Client(to) = pending.origin else { return None };
        let is_due =
            |it: &Fetched| it.is_urgent() || (it.tiered == Tiered::Bucket && it.bytes() > 0);
        let is_recent =
            |at: &Instant| pending.began < *at + Duration::from_millis(EXPECTED_MS as u64);
        let waits = pending.results.iter().any(|it| it.tiered == Tiered::Awaited)
            && pending.isolation != Isolation::Replica
            && !pending.results.iter().any(is_due)
            && !self.bucket_readers.get(&to.conn).is_some_and(is_recent);
        waits.then(|| pending.deadline.min(pending.began + PASS_WAIT_MIN)).filter(|at| now < *at)
    }
}

/// The bytes of a partition that count towards `min_bytes`: those available, up to its limit. This
/// can exceed `fetched`, which holds only whole batches, so a consumer never waits for bytes that
/// would not fit.
pub(super) fn bytes_available(
    fetch: &PartitionFetch,
    fetched: &Fetched,
    isolation: Isolation,
) -> usize {
    let bytes = fetched.bytes();
    let upto = end_of(fetched).unwrap_or(fetch.offset);
    let is_readable = fetched.error.is_none() && fetched.tiered != Tiered::Awaited;
    if is_readable && upto < fetched.readable(isolation) {
        bytes.max(fetch.bytes_max)
    } else {
        bytes
    }
}

/// The offset after the last batch that was fetched.
pub(super) fn end_of(fetched: &Fetched) -> Option<i64> {
    end_offset(fetched.slices.iter().map(|slice| &slice[..]))
}
