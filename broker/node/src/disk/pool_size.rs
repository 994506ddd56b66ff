//! Gives the pool the memory that the shard's [account](crate::memory::account) leaves.
//!
//! The pool shrinks at once, by evicting cached records and returning their pages to the system. It
//! grows only after [`GROWTH_PAUSE`], because faulting pages in again is expensive.

use std::time::{Duration, Instant};

use ringlog_shard::buf::trim_heap;
use ringlog_storage::producer::PRODUCER_BYTES;

use crate::context::Context;
use crate::memory::account::{MemoryAccount, MemoryCategory, MemoryCharge};
use crate::message::JobCompletion;

/// How long memory must have been unused before the pool takes it back.
const GROWTH_PAUSE: Duration = Duration::from_secs(5);
/// The most bytes that one step evicts and returns, which keeps a turn short.
const STEP_BYTES: usize = 8 << 20;
/// The time between two steps.
const STEP_PAUSE: Duration = Duration::from_millis(10);
/// How many bytes the pool may keep beyond its budget. It can return only whole huge pages.
const SLACK_BYTES: usize = 4 << 20;

/// About the bytes of an idle replica with its metadata, as measured by the resident memory.
const PARTITION_BYTES: usize = 7 << 10;

/// The bytes of the parts that keep their own sum, because it changes with nearly every request.
pub struct MemoryLevels {
    /// Incomplete and waiting requests.
    pub requests: usize,
    /// Unread responses.
    pub responses: usize,
    /// The parts of uploads to the bucket.
    pub uploads: usize,
}

/// The size of one shard's pool.
pub struct PoolSize {
    requests: MemoryCharge,
    responses: MemoryCharge,
    producers: MemoryCharge,
    partitions: MemoryCharge,
    indexes: MemoryCharge,
    bucket: MemoryCharge,
    /// The least that the account has left since the pool could last grow.
    least_left: usize,
    grows_at: Option<Instant>,
    /// The time of the next step, while the pool has too many pages.
    shrinks_at: Option<Instant>,
}

impl PoolSize {
    /// The state for a shard with this account.
    pub fn new(account: &MemoryAccount) -> PoolSize {
        PoolSize {
            requests: account.charge(MemoryCategory::Requests, 0),
            responses: account.charge(MemoryCategory::Responses, 0),
            producers: account.charge(MemoryCategory::Producers, 0),
            partitions: account.charge(MemoryCategory::Partitions, 0),
            indexes: account.charge(MemoryCategory::Indexes, 0),
            bucket: account.charge(MemoryCategory::Background, 0),
            least_left: usize::MAX,
            grows_at: None,
            shrinks_at: None,
        }
    }

    /// When [`PoolSize::adjust`] has something to do even if nothing happens.
    pub fn deadline(&self) -> Option<Instant> {
        self.shrinks_at
    }

    /// At the end of a turn: brings the account up to date, and lets the pool follow it.
    pub fn adjust(&mut self, cx: &mut Context<'_>, levels: MemoryLevels) {
        self.requests.set(levels.requests);
        self.responses.set(levels.responses);
        self.producers.set(cx.logs.producers_count * PRODUCER_BYTES);
        self.partitions.set(cx.logs.len() * PARTITION_BYTES);
        self.indexes.set(cx.logs.index_bytes);
        self.bucket.set(levels.uploads + cx.downloads.heap_bytes());
        cx.account.check_invariants();

        let now = cx.reactor.now();
        let left = cx.account.left_for_records();
        let budget = cx.reactor.pool().budget_bytes();
        if left < self.least_left {
            self.least_left = left;
            cx.reactor.pool().set_budget(left.min(budget));
        }
        if self.grows_at.is_none_or(|at| at <= now) {
            self.grows_at = Some(now + GROWTH_PAUSE);
            let unused = std::mem::replace(&mut self.least_left, left);
            cx.reactor.pool().set_budget(unused);
            if unused > budget + cx.account.total() / 16 {
                cx.spawn_unordered(|| {
                    trim_heap();
                    JobCompletion::HeapTrimmed
                });
            }
        }
        if self.shrinks_at.is_none_or(|at| at <= now) {
            self.shrinks_at = shrink(cx).then(|| now + STEP_PAUSE);
        }
    }
}

/// Returns some pages to the system, if the pool has too many. Says whether it had.
fn shrink(cx: &mut Context<'_>) -> bool {
    let resident = cx.reactor.pool().resident_bytes();
    let excess = resident.saturating_sub(cx.reactor.pool().budget_bytes());
    if excess <= SLACK_BYTES {
        return false;
    }
    let step = excess.min(STEP_BYTES);
    cx.reactor.release_memory(step);
    if cx.reactor.pool().resident_bytes() >= resident {
        let kept = cx.reactor.pool().used_bytes().saturating_sub(step);
        while cx.reactor.pool().used_bytes() > kept && cx.evict() {}
    }
    true
}
