//! Makes room in the caches, and keeps indexes within their share of `--memory`.
//!
//! The first access to a page can cost more CPU than producing into it, so a thread pre-faults the
//! pool while the core is idle. If the operator has set `--memory`, that memory is claimed from the
//! start. The default is only a guess at what the machine can spare, so then the pool is claimed as
//! the caches grow. On a core without idle time, the cache of written records grows only to a part
//! of the pool; see [`avoid_page_faults`].
//!
//! Spare memory grows in the same way. What moves there leaves a hole in the pool. Either the
//! thread fills that hole with new pages, or the shard takes the pages of other spare records.

use std::cmp::Reverse;

use ringlog_budgets::account::MemoryCategory;
use ringlog_metrics::DiskOpCategory;
use ringlog_partition::slab::LogKey;
use ringlog_shard::buf::LARGE_PAGE_BYTES;
use ringlog_storage::ReadPlan;

use crate::context::Context;
use crate::files::misses::MISS_COUNTS_FOR;
use crate::files::read::{ColdRead, READ_BYTES_MAX, READING_SHARE};
use crate::message::StoreMessage;
use crate::replica::LocalReplica;

/// A pool of at most this many bytes is always claimed as it is used. Its page faults add up to a
/// fraction of a second, and small brokers often share their machine.
pub const SMALL_POOL_BYTES: usize = 256 << 20;

/// While consumers miss the cache, written records may take up to one in this many bytes of the
/// pool, even if that costs page faults.
const BUSY_SHARE: usize = 4;

/// With spare memory, 1/16 of the pool is kept free, so that the pre-faulting thread can work
/// ahead.
const HEADROOM_SHARE: usize = 16;
/// The most headroom, in bytes. A full shard fills this much while the thread waits for the core.
const HEADROOM_BYTES_MAX: usize = 64 << 20;

/// Spare records that Linux cannot take, because their page has other contents too, may take 1/8 of
/// the pool. More would displace the newest records, which most consumers read.
const STRANDED_SHARE: usize = 8;
/// They may always take this many bytes, because each page is stranded while its chunks are
/// evicted.
const STRANDED_BYTES_MIN: usize = 2 * LARGE_PAGE_BYTES;

/// A segment is rolled to free index memory only if its indexes take at least this many bytes. At
/// Kafka's default index interval, such a segment has at least 5 MiB. Without this minimum, a shard
/// with many logs would create tiny files.
const ROLL_INDEX_BYTES_MIN: usize = 64 << 10;

/// Evicts one chunk or run from the pool. Says whether the caches had one.
pub fn evict(cx: &mut Context<'_, impl StoreMessage>) -> bool {
    evict_local(cx)
        || cx.downloads.evict(cx.reactor.steady_ms())
        || cx.disk.read_cache.evict_stranded(cx.reactor.pool())
}

/// Evicts the chunk or the run whose turn it is, into spare memory if the shard has any.
fn evict_local(cx: &mut Context<'_, impl StoreMessage>) -> bool {
    let pool = cx.reactor.pool();
    let runs = &mut cx.disk.read_cache;
    let stranded_max = STRANDED_BYTES_MIN.max(pool.budget_bytes() / STRANDED_SHARE);
    (pool.stranded_bytes() > stranded_max && runs.evict_stranded(pool))
        || runs.evict(pool, cx.logs.oldest_serial())
        || cx.logs.evict_oldest(|log_key, log| {
            if runs.spare_bytes_max > 0
                && let Some(batches) = log.next_evicted()
            {
                runs.insert_written(pool, log_key, batches);
            }
        })
        || runs.evict(pool, None)
}

/// Lets spare memory grow as far as the core's idle time or [`SMALL_POOL_BYTES`] allow. Beyond
/// that, it gives up records, until `bytes` of pre-faulted memory are free.
#[inline]
fn recycle_spare_memory(cx: &mut Context<'_, impl StoreMessage>, bytes: usize) {
    if cx.disk.read_cache.spare_bytes_max == 0 {
        return;
    }
    let budget = cx.reactor.pool().budget_bytes();
    let headroom = (budget / HEADROOM_SHARE).clamp(LARGE_PAGE_BYTES, HEADROOM_BYTES_MAX);
    // A large request overdraws the budget, and must not empty the caches first.
    let bytes = bytes.min(budget / READING_SHARE);
    while !cx.reactor.pool().has_capacity(bytes + headroom) && evict_local(cx) {}
    let pool = cx.reactor.pool();
    // A pool whose budget has no room would return the pages to the system, and gain nothing.
    while !pool.has_touched_capacity(bytes)
        && pool.used_bytes() + pool.parked_bytes() > SMALL_POOL_BYTES
        && pool.has_capacity(bytes + LARGE_PAGE_BYTES)
        && cx.disk.read_cache.evict_spare(pool)
    {}
}

/// Evicts written records until `bytes` of pre-faulted memory are free. It always keeps
/// [`SMALL_POOL_BYTES`] of them, and as many more as were lately read from the disk, up to
/// [`BUSY_SHARE`] of the pool. So the page faults cost about what the misses have cost already.
///
/// Pre-faulted memory runs out only if the core has no idle time. A shard that then takes the page
/// faults itself writes at 0.4 of its rate on a virtual machine (`perf/DECISIONS.md`).
pub fn avoid_page_faults(cx: &mut Context<'_, impl StoreMessage>, bytes: usize) {
    recycle_spare_memory(cx, bytes);
    let missed = cx.disk.misses.bytes(cx.reactor.now());
    let pool = cx.reactor.pool();
    let growth_max = (pool.budget_bytes() / BUSY_SHARE).saturating_sub(SMALL_POOL_BYTES);
    let kept = SMALL_POOL_BYTES + missed.min(growth_max) + cx.logs.held_bytes as usize;
    while !pool.has_touched_capacity(bytes)
        && pool.used_bytes() - pool.reading_bytes() > kept
        && cx.logs.evict_oldest(|_, _| {})
    {}
}

/// Notes that the caches cannot serve the next step of a read.
pub fn note_miss(cx: &mut Context<'_, impl StoreMessage>, read: &ColdRead) {
    if let ReadPlan::Disk(plan) = &read.plan {
        cx.disk.misses.note(cx.reactor.now(), plan.bytes);
    }
    let now = Some(cx.reactor.now());
    let offset = read.start().map(|start| start.offset);
    let Some(replica) = cx.logs.get_mut(read.log_key) else { return };
    replica.portable.read_at = now;
    let read_bytes = cx.counters.disk[DiskOpCategory::Read as usize].bytes;
    let saved_by = offset.and_then(|offset| replica.portable.scanned.note(offset, read_bytes));
    let share = cx.reactor.pool().budget_bytes() / READING_SHARE;
    if saved_by.is_some_and(|cache_bytes| cache_bytes <= share as u64) {
        cx.disk.reread_at = now;
    }
}

/// Makes room for the buffers of a read of `bytes`, and says whether it may begin.
pub fn may_read(cx: &mut Context<'_, impl StoreMessage>, bytes: usize) -> bool {
    let is_repeated = cx.disk.reread_at.is_some_and(|at| cx.reactor.now() < at + MISS_COUNTS_FOR);
    let pool = cx.reactor.pool();
    let runs = &mut cx.disk.read_cache;
    // What a scan has left behind is worth page faults only if readers come back, and it all fits.
    // Otherwise spare memory keeps it better than the pool, where it would be gone just before the
    // scan comes round again.
    while !is_repeated
        && runs.scanned_bytes() > SMALL_POOL_BYTES
        && (runs.spare_bytes_max > 0 || !pool.has_touched_capacity(bytes))
        && runs.evict_scanned(pool)
    {}
    recycle_spare_memory(cx, bytes);
    may_hold_read(cx, bytes)
}

/// Makes room in the budget for `bytes` that are read, and says whether there is enough. A large
/// read needs no more free memory than one read buffer, and overdraws the budget with the rest.
pub fn may_hold_read(cx: &mut Context<'_, impl StoreMessage>, bytes: usize) -> bool {
    let now_ms = cx.reactor.steady_ms();
    let pool = cx.reactor.pool();
    let share = pool.budget_bytes() / READING_SHARE;
    while pool.reading_bytes() + bytes > share
        && (cx.downloads.evict(now_ms) || cx.disk.read_cache.evict(pool, None))
    {}
    let needed = bytes.min(READ_BYTES_MAX);
    let may_begin = pool.reading_bytes() + needed <= share
        && (cx.reclaim_memory(bytes) || cx.reactor.pool().free_bytes() >= needed);
    cx.disk.has_begun_reads |= may_begin;
    cx.disk.has_delayed_reads |= !may_begin;
    may_begin
}

/// Once a tick: brings indexes back within their budget.
pub fn limit_indexes(cx: &mut Context<'_, impl StoreMessage>) {
    evict_indexes(cx, None);
    // Active segments leave a quarter of the budget to the closed ones that consumers read.
    let allowed = cx.account.limit(MemoryCategory::Indexes) / 4 * 3;
    if cx.logs.index_bytes <= allowed || cx.is_stopping {
        return;
    }
    let size =
        |(log_key, it): (LogKey, &LocalReplica)| (log_key, it.partition.log.active_index_bytes());
    let mut active: Vec<_> = partitions(cx).map(size).collect();
    let mut total: usize = active.iter().map(|(_, bytes)| bytes).sum();
    active.sort_by_key(|(_, bytes)| Reverse(*bytes));
    for (log_key, bytes) in active {
        if total <= allowed || bytes < ROLL_INDEX_BYTES_MIN {
            break;
        }
        cx.logs.get_mut(log_key).expect("it is listed").partition.log.roll_now();
        cx.logs.touch(log_key);
        total -= bytes;
    }
}

/// Counts all indexes. Beyond the budget, drops those of closed segments, beginning with the log
/// that was least recently read from the disk.
pub fn evict_indexes(cx: &mut Context<'_, impl StoreMessage>, spared: Option<LogKey>) {
    let budget = cx.account.limit(MemoryCategory::Indexes);
    cx.logs.review();
    let mut total = cx.logs.index_bytes;
    if total > budget {
        let mut logs: Vec<_> =
            partitions(cx).map(|(log_key, replica)| (replica.portable.read_at, log_key)).collect();
        logs.sort_unstable();
        for (_, log_key) in logs.into_iter().filter(|(_, log_key)| Some(*log_key) != spared) {
            total -= cx.logs.get_mut(log_key).expect("it is listed").partition.log.evict_indexes();
            // Some room is left, so that the next loads need not walk over all logs.
            if total <= budget - budget / 16 {
                break;
            }
        }
        cx.logs.review();
    }
}

fn partitions<'a>(
    cx: &'a Context<'_, impl StoreMessage>,
) -> impl Iterator<Item = (LogKey, &'a LocalReplica)> {
    let logs = &*cx.logs;
    logs.keys().filter_map(|log_key| Some((log_key, logs.live(log_key)?)))
}
