//! Serves reads below the local start offset from the shard's [`RemoteReadCache`] of the bucket.
//! Nothing here waits: a miss queues a download, and [`downloads`](super::downloads) wakes the
//! partition later.

use std::ops::Range;

use ringlog_partition::slab::LogKey;
use ringlog_partition::tier::read_cache::{
    CacheMiss, DownloadFault, ReadingReplica, RemoteReadCache,
};
use ringlog_shard::buf::Slice;
use ringlog_storage::OpenBatch;
use ringlog_storage::transaction::AbortedTxn;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::list_offsets::{LATEST_TIERED, MAX_TIMESTAMP};

use crate::context::{Context, LogStore};

/// Why the bucket gives nothing now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemoteReadObstacle {
    /// A download or the manifest is on its way.
    Loading,
    /// The bucket has failed, and is asked again later.
    Unavailable,
    /// The reader gets this error.
    Refused(ErrorCode),
}

/// The result of a read.
pub enum RemoteReadResult {
    /// Whole batches with their aborted transactions. There are none if the first does not fit.
    Records(Vec<Slice>, Vec<AbortedTxn>),
    /// Read the local segments from this offset on.
    Local(i64),
}

/// The next step of a search by time.
pub enum TimestampSearchStep {
    /// Look for a record with at least this timestamp in the batch.
    Batch(i64, OpenBatch),
    /// Search the local segments for this timestamp.
    Local(i64),
    /// The answer is this offset, without a timestamp, or that there is none.
    Offset(Option<i64>),
}

/// Runs `read` on the cache, for the replica `log_key`.
fn with_source<T>(
    cx: &mut Context<'_>,
    log_key: LogKey,
    read: impl FnOnce(&mut RemoteReadCache<Slice>, &ReadingReplica<'_>) -> Result<T, CacheMiss>,
) -> Result<T, RemoteReadObstacle> {
    let replica = cx
        .logs
        .get_mut(log_key)
        .ok_or(RemoteReadObstacle::Refused(ErrorCode::NotLeaderOrFollower))?;
    let topic_partition = replica.topic_partition();
    let local_start = replica.partition().log.local_start_offset();
    let tier =
        replica.partition_mut().tier.as_deref_mut().ok_or(RemoteReadObstacle::Unavailable)?;
    let keys = tier.keys();
    let now_ms = cx.reactor.steady_ms();
    let source = tier.manifest().map(|manifest| ReadingReplica {
        topic_partition,
        keys,
        manifest,
        local_start,
        now_ms,
    });
    let result = source.ok_or(CacheMiss::Outdated).and_then(|source| read(cx.downloads, &source));
    result.map_err(|miss| match miss {
        CacheMiss::Loading => RemoteReadObstacle::Loading,
        CacheMiss::Failed(DownloadFault::Unavailable(_)) => RemoteReadObstacle::Unavailable,
        CacheMiss::Failed(DownloadFault::Damaged) => {
            RemoteReadObstacle::Refused(ErrorCode::CorruptMessage)
        }
        CacheMiss::Outdated | CacheMiss::Failed(DownloadFault::Expired) => {
            tier.refresh_manifest();
            if tier.problem().is_some() {
                RemoteReadObstacle::Unavailable
            } else {
                RemoteReadObstacle::Loading
            }
        }
    })
}

/// Reads batches at these `offsets` of the replica `log_key`, if the first of them is only in the
/// bucket. The limits are those of [`Log::read`](ringlog_storage::Log::read).
///
/// # Errors
/// The first batch is not in the cache.
pub fn read(
    cx: &mut Context<'_>,
    log_key: LogKey,
    offsets: Range<i64>,
    bytes_max: usize,
    min_one: bool,
) -> Result<RemoteReadResult, RemoteReadObstacle> {
    let partition = cx.logs.get(log_key).map(|replica| replica.partition());
    let Some(partition) = partition.filter(|it| it.is_only_in_bucket(offsets.start)) else {
        return Ok(RemoteReadResult::Local(offsets.start));
    };
    if offsets.start < partition.earliest_offset() {
        return Err(RemoteReadObstacle::Refused(partition.out_of_range()));
    }
    if bytes_max == 0 && !min_one {
        return Ok(RemoteReadResult::Records(Vec::new(), Vec::new()));
    }
    let local_start = partition.log.local_start_offset();
    let records =
        with_source(cx, log_key, |cache, it| cache.read(it, offsets, bytes_max, min_one))?;
    if records.bytes == 0 && records.next_offset >= local_start {
        // Compaction had removed all records from there to the local segments.
        return Ok(RemoteReadResult::Local(local_start));
    }
    let slices = records.parts.into_iter().map(|(piece, part)| piece.slice(part));
    Ok(RemoteReadResult::Records(slices.collect(), records.aborted))
}

/// Takes one step of a ListOffsets lookup from offset `from` on. `target` is a timestamp, or one of
/// the special values that only the bucket can answer.
///
/// # Errors
/// Something is not in the cache.
pub fn search(
    cx: &mut Context<'_>,
    log_key: LogKey,
    target: i64,
    from: i64,
) -> Result<TimestampSearchStep, RemoteReadObstacle> {
    let replica =
        cx.logs.get(log_key).ok_or(RemoteReadObstacle::Refused(ErrorCode::NotLeaderOrFollower))?;
    let partition = replica.partition();
    let log = &replica.partition().log;
    let from = from.max(partition.earliest_offset());
    let is_remote = partition.is_only_in_bucket(from);
    let target = match target {
        0.. => target,
        MAX_TIMESTAMP => {
            // Take the largest timestamp of all replicated records, whatever the isolation level.
            // If an open transaction hides that record, the search finds nothing, as in Kafka.
            let local = log.max_timestamp(log.local_start_offset(), partition.high_watermark());
            let local = local.unwrap_or(-1);
            if is_remote {
                with_source(cx, log_key, |cache, it| cache.max_timestamp(it, from, local))?
            } else {
                local
            }
        }
        _ => {
            return upload_offset(cx.logs, log_key, target == LATEST_TIERED)
                .map(TimestampSearchStep::Offset);
        }
    };
    if target < 0 {
        return Ok(TimestampSearchStep::Offset(None));
    }
    let batch = if is_remote {
        with_source(cx, log_key, |cache, it| cache.batch_for_timestamp(it, target, from))?
    } else {
        None
    };
    Ok(batch.map_or(TimestampSearchStep::Local(target), |batch| {
        TimestampSearchStep::Batch(target, batch)
    }))
}

/// The last offset that was uploaded, or else the first offset that waits for its upload.
fn upload_offset(
    logs: &LogStore,
    log_key: LogKey,
    wants_last: bool,
) -> Result<Option<i64>, RemoteReadObstacle> {
    let partition = logs.get(log_key).map(|replica| replica.partition());
    let Some((partition, tier)) = partition.and_then(|it| Some((it, it.tier.as_deref()?))) else {
        return Ok(None);
    };
    // Until its claim, a new leader may have the outdated manifest of a follower.
    let manifest = match (tier.manifest(), tier.problem().is_some()) {
        (Some(manifest), has_failed) if tier.has_claim() || has_failed => manifest,
        (_, true) => return Err(RemoteReadObstacle::Unavailable),
        (_, false) => return Err(RemoteReadObstacle::Loading),
    };
    let pending = manifest.end_offset.max(partition.earliest_offset());
    Ok(if wants_last {
        manifest.last_uploaded
    } else {
        (pending < partition.log.end_offset()).then_some(pending)
    })
}
