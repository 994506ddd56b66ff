//! The limit on the bytes of a fetch's response, and its metrics.

use ringlog_api::fetch::{FetchRequester, FetchedPartition, PartitionFetch, RecordTier};
use ringlog_ids::ShardId;
use ringlog_partition::topics::PartitionLocation;
use ringlog_shard::ConnId;
use ringlog_wire::error::ErrorCode;
use smallvec::SmallVec;

use super::PendingFetch;
use crate::context::Context;
use crate::memory::readers::RecordsSize;

/// The least that a shard may read for a fetch, in bytes. A fetch with a lower limit is filled in
/// the order of its request, as in Kafka, however many shards it has.
const SHARD_BYTES_MIN: usize = 1 << 20;

/// How many bytes each shard may read. The shards of a fetch read at the same time, so they divide
/// its limit `bytes_max`. Otherwise most of what they read would be dropped.
pub(super) fn bytes_per_shard(
    fetches: &[(PartitionFetch, Result<PartitionLocation, ErrorCode>)],
    bytes_max: usize,
) -> usize {
    let mut shards = SmallVec::<Option<ShardId>, 8>::new();
    for (_, location) in fetches {
        let other = match location {
            Ok(PartitionLocation::OtherShard(shard)) => Some(*shard),
            Ok(_) => None,
            Err(_) => continue,
        };
        if !shards.contains(&other) {
            shards.push(other);
        }
    }
    (bytes_max / shards.len().max(1)).max(SHARD_BYTES_MIN).min(bytes_max)
}

/// Trims the response to `bytes_max`, in request order. The first partition with records keeps at
/// least one batch (rule 47 of `wire/PROTOCOL.md`). A pass can exceed the limit when several shards
/// read in parallel, and the limit can fall during the pass.
fn trim(
    results: &mut [FetchedPartition],
    fetches: &[(PartitionFetch, Result<PartitionLocation, ErrorCode>)],
    bytes_max: usize,
) {
    let mut left = bytes_max;
    let mut found = false;
    for (result, (fetch, _)) in results.iter_mut().zip(fetches) {
        let bytes = result.bytes();
        if found && bytes > left.min(fetch.bytes_max) {
            result.clear();
            continue;
        }
        if bytes > left {
            result.truncate(left);
        }
        found |= bytes > 0;
        left = left.saturating_sub(bytes);
    }
}

impl PendingFetch {
    /// Trims the results to what the client on `conn` may [hold](crate::memory::readers) now.
    ///
    /// # Errors
    /// There is no room for the records, so they were dropped. The error is their size.
    pub(super) fn fit(&mut self, cx: &mut Context<'_>, conn: ConnId) -> Result<(), usize> {
        let pinnable = cx.pinnable_bytes();
        self.bytes_max = self.bytes_max.min(cx.response_records_max(conn, self.bytes_min));
        self.bytes_min = self.bytes_min.min(self.bytes_max);
        trim(&mut self.results, &self.fetches, self.bytes_max);
        let records = RecordsSize::of(self.results.iter().flat_map(|result| &result.slices));
        // Producers wait for followers, so slow consumers must not hold those up.
        let is_follower = matches!(self.requester, FetchRequester::Follower(..));
        if is_follower || cx.readers.admit(cx.reactor.now(), conn, records, pinnable) {
            return Ok(());
        }
        self.results.iter_mut().for_each(FetchedPartition::clear);
        Err(records.bytes)
    }
}

/// Adds the answer to a fetch to the metrics.
pub(super) fn count_fetched(
    cx: &mut Context<'_>,
    requester: FetchRequester,
    fetches: &[(PartitionFetch, Result<PartitionLocation, ErrorCode>)],
    results: &[FetchedPartition],
) {
    let from_bucket = results.iter().filter(|result| result.tiered == RecordTier::Bucket);
    cx.counters.tier_reads.served_bytes +=
        from_bucket.map(FetchedPartition::bytes).sum::<usize>() as u64;
    if let FetchRequester::Follower(..) = requester {
        cx.counters.replication.bytes_out +=
            results.iter().map(FetchedPartition::bytes).sum::<usize>() as u64;
        return;
    }
    for ((fetch, location), result) in fetches.iter().zip(results) {
        let is_error = !result.error.is_none();
        let bytes = result.bytes() as u64;
        let counts =
            cx.topic_counts(location.unwrap_or(PartitionLocation::Failed), fetch.from.topic);
        counts.fetch_requests += 1;
        counts.fetch_failed += u64::from(is_error);
        counts.bytes_out += bytes;
        cx.counters.traffic.bytes_out += bytes;
        if is_error || bytes > 0 {
            cx.count_partition_request(fetch.from, bytes, is_error);
        }
        if is_error {
            cx.counters.error(ringlog_wire::api::fetch::API.key, result.error);
        }
    }
}
