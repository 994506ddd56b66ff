//! Sums up what a pass has found, above all whether that is enough for a response (rules 45 and 46
//! of `wire/PROTOCOL.md`).

use std::time::{Duration, Instant};

use ringlog_api::fetch::{FetchedPartition, PartitionFetch, RecordTier};
use ringlog_metadata::IsolationLevel;
use ringlog_partition::slab::FetchKey;
use ringlog_partition::tier::read_cache::EXPECTED_MS;
use ringlog_partition::topics::PartitionLocation;
use ringlog_wire::ErrorCode;
use ringlog_wire::batch::end_offset;

use super::state::{FetchPassSummary, MissedLogs};
use super::{FetchOrigin, FetchSessionMode, PendingFetch, PendingFetches};
use crate::context::Context;
use crate::requests::opening;

impl PendingFetches {
    /// What the complete pass of the fetch `key` has found.
    pub(super) fn summarize(&mut self, cx: &Context<'_>, key: FetchKey) -> FetchPassSummary {
        let missed_logs = self.pending[key].find_missed_logs(cx);
        let pending = &self.pending[key];
        let has_session = match pending.session_mode {
            FetchSessionMode::Session(session) => self.sessions.get(session).is_some(),
            FetchSessionMode::Sessionless | FetchSessionMode::New { .. } => false,
        };
        let is_enough = (pending.fetches.is_empty() && !has_session) || pending.is_enough();
        let awaits_bucket = self.awaits_bucket(pending);
        let mut entries = pending.fetches.iter().zip(&pending.results);
        // Only a fetch that may wait needs this look at all its logs.
        let is_stale = (awaits_bucket || !is_enough)
            && entries.any(|((_, location), result)| !self.is_as_seen(cx.logs, *location, result));
        let has_content = pending.results.iter().any(|it| it.is_urgent() || it.bytes() > 0);
        FetchPassSummary { missed_logs, has_content, is_enough, awaits_bucket, is_stale }
    }

    /// Whether a fetch waits for the bucket even if it has other records. Only a slow consumer
    /// waits, because the cache may evict the download before that consumer's next fetch.
    fn awaits_bucket(&self, pending: &PendingFetch) -> bool {
        let FetchOrigin::Client(to) = pending.origin else { return false };
        let is_due = |it: &FetchedPartition| {
            it.is_urgent() || (it.tiered == RecordTier::Bucket && it.bytes() > 0)
        };
        let began_at = pending.machine.began_at();
        let is_recent = |at: &Instant| began_at < *at + Duration::from_millis(EXPECTED_MS as u64);
        pending.results.iter().any(|it| it.tiered == RecordTier::Awaited)
            && pending.isolation != IsolationLevel::Replica
            && !pending.results.iter().any(is_due)
            && !self.bucket_readers.get(&to.conn).is_some_and(is_recent)
    }
}

impl PendingFetch {
    /// Looks up the logs again that were being [opened](opening) or moved during the pass.
    fn find_missed_logs(&mut self, cx: &Context<'_>) -> MissedLogs {
        let is_of_client = matches!(self.origin, FetchOrigin::Client(_));
        // Producers of other partitions wait for a follower's fetch, and opening a log takes long.
        let is_of_consumer = self.isolation != IsolationLevel::Replica
            && !matches!(self.origin, FetchOrigin::Share(_));
        let mut missed = MissedLogs::None;
        for ((fetch, location), result) in self.fetches.iter_mut().zip(&self.results) {
            if result.error == ErrorCode::NotLeaderOrFollower
                && ((is_of_client && opening::follow_move(cx.metadata, fetch.from, location))
                    || (opening::refresh_location(cx, fetch.from, location) && is_of_consumer))
            {
                let is_away = *location == Ok(PartitionLocation::Opening)
                    || (is_of_client && cx.metadata.moving == Some(fetch.from));
                missed = missed.max(if is_away { MissedLogs::Opening } else { MissedLogs::Open });
            }
        }
        missed
    }

    /// Whether the results are enough for a response. The cheap checks come first.
    fn is_enough(&self) -> bool {
        let bytes: usize = self.results.iter().map(FetchedPartition::bytes).sum();
        if bytes >= self.bytes_min || self.results.iter().any(FetchedPartition::is_urgent) {
            return true;
        }
        if self.isolation == IsolationLevel::Replica {
            // Bytes that a throttle holds back do not count towards `min_bytes`.
            return false;
        }
        let counted = self.fetches.iter().zip(&self.results);
        let bytes: usize =
            counted.map(|((fetch, _), it)| bytes_available(fetch, it, self.isolation)).sum();
        bytes >= self.bytes_min
    }
}

/// The bytes of a partition that count towards `min_bytes`: those available, up to its limit. This
/// can exceed `fetched`, which holds only whole batches, so a consumer never waits for bytes that
/// would not fit.
fn bytes_available(
    fetch: &PartitionFetch,
    fetched: &FetchedPartition,
    isolation: IsolationLevel,
) -> usize {
    let bytes = fetched.bytes();
    let upto = end_of(fetched).unwrap_or(fetch.offset);
    let is_readable = fetched.error.is_none() && fetched.tiered != RecordTier::Awaited;
    if is_readable && upto < fetched.readable(isolation) {
        bytes.max(fetch.bytes_max)
    } else {
        bytes
    }
}

/// The offset after the last batch that was fetched.
pub(super) fn end_of(fetched: &FetchedPartition) -> Option<i64> {
    end_offset(fetched.slices.iter().map(|slice| &slice[..]))
}
