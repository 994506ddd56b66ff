//! Gives the pool the memory that the shard's [account](ringlog_budgets::account) leaves, and adds
//! or takes away its [loan](crate::memory::loans). The caches also get their part of the host's
//! [spare memory](crate::memory::spare).
//!
//! The pool shrinks at once, by evicting cached records and returning their pages to the system. It
//! grows only after [`GROWTH_PAUSE`], because faulting pages in again is expensive.

use std::time::{Duration, Instant};

use ringlog_budgets::account::{MemoryAccount, MemoryCategory, MemoryCharge};
use ringlog_config::Config;
use ringlog_metrics::DiskOpCategory;
use ringlog_shard::buf::trim_heap;
use ringlog_storage::producer::PRODUCER_BYTES;
use ringlog_store::SMALL_POOL_BYTES;

use crate::context::{Context, TICK};
use crate::memory::loans::PoolReport;
use crate::memory::spare::spare_bytes_max;
use crate::message::JobCompletion;

/// How long memory must have been unused before the pool takes it back.
const GROWTH_PAUSE: Duration = Duration::from_secs(5);
/// The most bytes that one step evicts and returns, which keeps a turn short.
const STEP_BYTES: usize = 8 << 20;
/// The time between two steps.
const STEP_PAUSE: Duration = Duration::from_millis(10);
/// How many bytes the pool may keep beyond its budget. It can return only whole huge pages.
const SLACK_BYTES: usize = 4 << 20;
/// It may also keep 1/64 of its spare memory. Spare pages count against the budget while they are
/// being sent, and returning others each time would cost page faults.
const SPARE_SLACK_SHARE: usize = 64;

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
    /// The pool's budget without the loan.
    own: usize,
    loan: isize,
    /// The bytes of other shards that the pool may have.
    borrowed: usize,
    /// The shard's intake when the loan was last settled, and that time.
    settled: Option<(u64, Instant)>,
    /// The most spare bytes that the configuration allows the node.
    spare_max: u64,
    /// The part of them that the host can spare now.
    spare: u64,
    /// The budget that the pool was last given.
    budget: usize,
    /// The least that the account has left since the pool could last grow.
    least_left: usize,
    grows_at: Option<Instant>,
    /// The time of the next step, while the pool has too many pages.
    shrinks_at: Option<Instant>,
}

impl PoolSize {
    /// The state for a shard with this account.
    pub fn new(config: &Config, account: &MemoryAccount) -> PoolSize {
        let spare_max = spare_bytes_max(config);
        PoolSize {
            requests: account.charge(MemoryCategory::Requests, 0),
            responses: account.charge(MemoryCategory::Responses, 0),
            producers: account.charge(MemoryCategory::Producers, 0),
            partitions: account.charge(MemoryCategory::Partitions, 0),
            indexes: account.charge(MemoryCategory::Indexes, 0),
            bucket: account.charge(MemoryCategory::Background, 0),
            own: account.total(),
            loan: 0,
            borrowed: 0,
            settled: None,
            spare_max,
            spare: spare_max,
            budget: account.total(),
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
        self.producers.set(cx.logs.producers_count() * PRODUCER_BYTES);
        self.partitions.set(cx.logs.count() * PARTITION_BYTES);
        self.indexes.set(cx.logs.index_bytes());
        self.bucket.set(levels.uploads + cx.downloads.heap_bytes());
        cx.account.check_invariants();

        let now = cx.reactor.now();
        // Pages that local consumers hold have left the pool, but not the process. They must fit
        // beside the smallest budget, and must not depend on a loan.
        let budget_min = cx.account.total() / 4;
        let left = cx.account.left_for_records();
        cx.reactor.pool().set_spliced_bytes_max(left.saturating_sub(budget_min));
        let left = left.saturating_sub(cx.reactor.pool().held_bytes());
        self.least_left = self.least_left.min(left);
        self.own = self.own.min(left);
        if self.grows_at.is_none_or(|at| at <= now) {
            self.grows_at = Some(now + GROWTH_PAUSE);
            let unused = std::mem::replace(&mut self.least_left, left);
            if unused > std::mem::replace(&mut self.own, unused) + cx.account.total() / 16 {
                cx.spawn_unordered(|| {
                    trim_heap();
                    JobCompletion::HeapTrimmed
                });
            }
        }
        self.settle_loan(cx);
        let budget = self.own.saturating_add_signed(self.loan).max(budget_min);
        if std::mem::replace(&mut self.budget, budget) != budget {
            cx.reactor.pool().set_budget(budget);
        }
        if self.shrinks_at.is_none_or(|at| at <= now) {
            let spare = cx.shared.config.spare_bytes_for(budget, self.spare);
            let has_excess = cx.store().limit_spare_memory(spare, STEP_BYTES);
            self.shrinks_at = (shrink(cx) || has_excess).then(|| now + STEP_PAUSE);
        }
    }

    /// Reports to the other shards after each 1/16 of the memory, and about once a tick.
    fn settle_loan(&mut self, cx: &mut Context<'_>) {
        let counters = &cx.counters;
        let read = counters.disk[DiskOpCategory::Read as usize].bytes;
        let all = counters.traffic.bytes_in + counters.replication.bytes_in + read;
        let now = cx.reactor.now();
        let (before, at) = *self.settled.get_or_insert((0, now));
        let intake = (all - before) as usize;
        if intake >= cx.account.total() / 16 || at + TICK / 2 <= now {
            self.settled = Some((all, now));
            let of_host = cx.shared.status.lock().spare_memory_bytes;
            self.spare = self.spare_max.min(of_host.unwrap_or(u64::MAX));
            cx.reactor.pool().check_held_pages();
            let resident = cx.reactor.pool().resident_bytes();
            let report = PoolReport { own: self.own, resident, intake };
            self.loan = cx.shared.loans.settle(cx.metadata.shard, report);
            // A loan that has ended may still hold unwritten records, and they are no overdraft.
            let unreturned = self.borrowed.min(resident.saturating_sub(self.own));
            self.borrowed = unreturned.max(self.loan.max(0) as usize);
            cx.reactor.pool().set_capacity(cx.shared.config.pool_capacity() + self.borrowed);
        }
    }
}

/// At the start: gives the pool its budget, and begins to pre-fault all of it if the operator has
/// set `--memory`.
pub fn claim_granted_memory(cx: &mut Context<'_>) {
    let pool = cx.reactor.pool();
    pool.set_capacity(cx.shared.config.pool_capacity());
    pool.set_budget(cx.account.total());
    if cx.shared.config.is_memory_granted && pool.budget_bytes() > SMALL_POOL_BYTES {
        pool.touch_all();
    }
}

/// Returns some pages to the system, if the pool has too many. Says whether it had.
fn shrink(cx: &mut Context<'_>) -> bool {
    let resident = cx.reactor.pool().resident_bytes();
    let excess = resident.saturating_sub(cx.reactor.pool().budget_bytes());
    if excess <= SLACK_BYTES + cx.logs.spare_bytes_max() / SPARE_SLACK_SHARE {
        return false;
    }
    let step = excess.min(STEP_BYTES);
    cx.reactor.pool().release(step);
    if cx.reactor.pool().resident_bytes() >= resident {
        let kept = cx.reactor.pool().used_bytes().saturating_sub(step);
        while cx.reactor.pool().used_bytes() > kept && cx.store().evict() {}
    }
    true
}
