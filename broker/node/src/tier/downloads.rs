//! Runs the downloads that the shard's cache of the bucket asks for. The shard only takes memory
//! from its pool. The store's thread verifies the bytes and copies them there, so no write waits
//! for that work.

use std::time::{Duration, Instant};

use ringlog_metadata::TopicPartition;
use ringlog_partition::replica::PartitionProgress;
use ringlog_partition::tier::bucket::BucketError;
use ringlog_partition::tier::read_cache::{DownloadFault, RemoteDownload};
use ringlog_partition::tier::settings::TierSettings;
use ringlog_partition::topics::PartitionLocation;
use ringlog_shard::buf::{AppendChunk, Slice};
use ringlog_store::piece_sizes;

use crate::context::Context;
use crate::message::event::ShardEvent;
use crate::message::{Downloaded, JobCompletion};

/// How often queued downloads look for memory, or at the throttle.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// When [`start`] may have something to do even if nothing arrives.
pub fn deadline(cx: &Context<'_>) -> Option<Instant> {
    (cx.downloads.has_queue() && !cx.metadata.stopping).then(|| cx.reactor.now() + RETRY_PAUSE)
}

/// At the end of a turn, begins the queued downloads as far as memory and the throttle allow.
pub fn start(cx: &mut Context<'_>) {
    if !cx.downloads.has_queue() || cx.metadata.stopping {
        return;
    }
    let rate = TierSettings::of(cx.metadata.config_sources()).download_rate;
    let throttle = &cx.shared.tier.download_throttle;
    let now_ms = cx.reactor.steady_ms();
    while rate.is_none_or(|rate| !throttle.is_exceeded(now_ms, rate))
        && let Some(bytes) = cx.downloads.reclaim_memory(now_ms)
    {
        let is_too_large = bytes > cx.shared.config.pool_capacity() / 2;
        let Some(pieces) = (if is_too_large { Some(Vec::new()) } else { allocate(cx, bytes) })
        else {
            return;
        };
        let mut download = cx.downloads.begin_download();
        if is_too_large {
            let error = BucketError::Failed(format!("--memory is too small for {bytes} bytes"));
            ended(cx, download, Err(DownloadFault::Unavailable(error)));
            continue;
        }
        if let Some(rate) = rate {
            throttle.record(now_ms, bytes, rate);
        }
        cx.counters.tier_reads.requests += 1;
        cx.ask_bucket(download.request(), move |response| {
            let is_missing = matches!(response, Err(BucketError::NotFound));
            let result = download.verify(response, |bytes| fill(pieces, bytes));
            JobCompletion::Download(download, (!is_missing).then_some(result))
        });
    }
}

fn allocate(cx: &mut Context<'_>, bytes: usize) -> Option<Vec<AppendChunk>> {
    let total = piece_sizes(bytes).sum();
    if total > 0 && !cx.store().reclaim_for_read(total) {
        return None;
    }
    piece_sizes(bytes).map(|size| cx.reactor.pool().take_for_reading(size)).collect()
}

fn fill(pieces: Vec<AppendChunk>, mut bytes: &[u8]) -> Vec<Slice> {
    let fill_one = |mut piece: AppendChunk| {
        let part = bytes.split_off(..piece.available().min(bytes.len())).unwrap_or_default();
        piece.append(part);
        piece.slice(0..part.len())
    };
    pieces.into_iter().map(fill_one).collect()
}

/// The bucket has answered. Without a `result`, it has no such object.
pub fn answered(cx: &mut Context<'_>, download: Box<RemoteDownload>, result: Option<Downloaded>) {
    match result {
        Some(result) => ended(cx, download, result),
        None => cx.ask_bucket(download.manifest_request(), move |response| {
            let fault = download.explain(response);
            JobCompletion::Download(download, Some(Err(fault)))
        }),
    }
}

fn ended(cx: &mut Context<'_>, download: Box<RemoteDownload>, result: Downloaded) {
    let object = &download.key;
    match &result {
        Ok(_) => cx.counters.tier_reads.downloaded_bytes += download.bytes() as u64,
        Err(DownloadFault::Expired) => {}
        Err(DownloadFault::Unavailable(error)) => {
            cx.counters.tier_reads.errors += 1;
            if cx.downloads.should_report_failure(cx.reactor.steady_ms()) {
                tracing::warn!(object, %error, "a read from the bucket has failed; readers wait");
            }
        }
        Err(DownloadFault::Damaged) => {
            cx.counters.tier_reads.errors += 1;
            if !cx.downloads.damaged().any(|known| known == object) && cx.log_limiter.allow() {
                tracing::error!(
                    object,
                    offsets = ?download.offsets,
                    "an object in the bucket is missing or damaged; readers get CORRUPT_MESSAGE"
                );
            }
        }
    }
    if cx.downloads.ended(cx.reactor.steady_ms(), &download, result) {
        wake(cx, download.id.topic_partition);
    }
}

/// Once a second, frees what the cache no longer needs, and lets readers repeat failed downloads.
pub fn tick(cx: &mut Context<'_>) {
    for topic_partition in cx.downloads.expire(cx.reactor.steady_ms()) {
        wake(cx, topic_partition);
    }
    let metadata = &*cx.metadata;
    let logs = &*cx.logs;
    cx.downloads.forget_damage_below(|topic_partition| match metadata.location(topic_partition) {
        Some(PartitionLocation::Leader(log_key) | PartitionLocation::Follower(log_key)) => {
            logs.get(log_key).map_or(i64::MAX, |replica| replica.partition().earliest_offset())
        }
        _ => i64::MAX,
    });
}

/// Wakes the fetches, the searches and the streams of a partition.
fn wake(cx: &mut Context<'_>, topic_partition: TopicPartition) {
    let Some(PartitionLocation::Leader(log_key) | PartitionLocation::Follower(log_key)) =
        cx.metadata.location(topic_partition)
    else {
        return;
    };
    let Some(replica) = cx.logs.get_mut(log_key) else { return };
    let mut advanced = PartitionProgress::default();
    replica.partition_mut().wake_bucket_readers(&mut advanced);
    cx.emit(ShardEvent::Advanced(log_key, advanced));
    cx.logs.touch(log_key);
}
