//! The one account of a shard's memory. `broker/docs/operating/limits.md` explains it to operators.
//!
//! Whatever takes memory holds a [`MemoryCharge`], and the caches get what is left. There are two
//! rules:
//!
//! - The *state* that clients create may take half of the memory.
//! - Each kind of *work in progress* may hold as much as it leaves free. So one kind alone gets
//!   half of what the state leaves, and no kind can starve another.
//!
//! A charge never fails, because some memory is needed without asking, as when a coordinator loads.
//! Whoever can wait or refuse asks [`MemoryAccount::limit`] or [`MemoryAccount::has_capacity`]
//! first.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// What memory is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryCategory {
    /// State: groups with their offsets, transactional ids, and share coordinators.
    Coordinators,
    /// State: fetch sessions, share sessions and share partitions.
    Sessions,
    /// State: the last batches of idempotent producers.
    Producers,
    /// State: the replicas and their metadata. The controller places them, so none is refused.
    Partitions,
    /// Work: requests that are incomplete, or that wait on their connection.
    Requests,
    /// Work: produced batches that wait for their partition.
    Batches,
    /// Work: produced batches on their way to another shard.
    Bus,
    /// Work: requests that coordinators or long-running handlers are answering.
    Calls,
    /// Work: responses that clients have not read, without their records.
    Responses,
    /// Work: copies of the records that slow consumers have not read.
    SlowReaders,
    /// Work: reads of batches that are larger than a chunk of the pool.
    LargeReads,
    /// Work: compaction, and transfers to and from the bucket.
    Background,
    /// Cache: the indexes of segments.
    Indexes,
}

impl MemoryCategory {
    /// Every use.
    pub const ALL: [MemoryCategory; 13] = [
        MemoryCategory::Coordinators,
        MemoryCategory::Sessions,
        MemoryCategory::Producers,
        MemoryCategory::Partitions,
        MemoryCategory::Requests,
        MemoryCategory::Batches,
        MemoryCategory::Bus,
        MemoryCategory::Calls,
        MemoryCategory::Responses,
        MemoryCategory::SlowReaders,
        MemoryCategory::LargeReads,
        MemoryCategory::Background,
        MemoryCategory::Indexes,
    ];

    /// The label in the metrics.
    pub fn name(self) -> &'static str {
        match self {
            MemoryCategory::Coordinators => "coordinators",
            MemoryCategory::Sessions => "sessions",
            MemoryCategory::Producers => "producers",
            MemoryCategory::Partitions => "partitions",
            MemoryCategory::Requests => "requests",
            MemoryCategory::Batches => "batches",
            MemoryCategory::Bus => "bus",
            MemoryCategory::Calls => "calls",
            MemoryCategory::Responses => "responses",
            MemoryCategory::SlowReaders => "slow_readers",
            MemoryCategory::LargeReads => "large_reads",
            MemoryCategory::Background => "background",
            MemoryCategory::Indexes => "indexes",
        }
    }
}

#[derive(Debug)]
struct MemoryCounters {
    total: usize,
    used: [AtomicUsize; MemoryCategory::ALL.len()],
}

/// The account of one shard. All amounts are bytes, and a clone refers to the same account.
#[derive(Clone, Debug)]
pub struct MemoryAccount(Arc<MemoryCounters>);

impl MemoryAccount {
    /// An empty account for a shard with `total` bytes.
    pub fn new(total: usize) -> MemoryAccount {
        MemoryAccount(Arc::new(MemoryCounters { total, used: Default::default() }))
    }

    /// The shard's part of `--memory`.
    pub fn total(&self) -> usize {
        self.0.total
    }

    /// The sum of the charges for `purpose`.
    pub fn used(&self, purpose: MemoryCategory) -> usize {
        self.0.used[purpose as usize].load(Relaxed)
    }

    /// The sum of all charges.
    pub fn charged(&self) -> usize {
        MemoryCategory::ALL.into_iter().map(|purpose| self.used(purpose)).sum()
    }

    /// How much `purpose` may hold, given what the other uses hold now.
    pub fn limit(&self, purpose: MemoryCategory) -> usize {
        let state = self.total() / 2;
        // Each kind of state keeps a little, however much the others have.
        let state_beside = |others: usize| state.saturating_sub(others).max(state / 8);
        match purpose {
            // Idle producers are forgotten to make room, so they do not limit the other state.
            MemoryCategory::Coordinators => state_beside(self.used(MemoryCategory::Sessions)),
            MemoryCategory::Sessions => state_beside(self.used(MemoryCategory::Coordinators)) / 2,
            MemoryCategory::Producers => {
                state_beside(
                    self.used(MemoryCategory::Coordinators) + self.used(MemoryCategory::Sessions),
                ) / 2
            }
            MemoryCategory::Partitions => state,
            // More would make nothing faster, and would only displace cached records.
            MemoryCategory::Bus | MemoryCategory::Indexes => self.total() / 16,
            MemoryCategory::Requests
            | MemoryCategory::Batches
            | MemoryCategory::Calls
            | MemoryCategory::Responses
            | MemoryCategory::SlowReaders
            | MemoryCategory::LargeReads
            | MemoryCategory::Background => {
                let others = self.charged().saturating_sub(self.used(purpose));
                self.left_by(others) / 2
            }
        }
    }

    /// How much more `purpose` may hold.
    pub fn available(&self, purpose: MemoryCategory) -> usize {
        self.limit(purpose).saturating_sub(self.used(purpose))
    }

    /// Whether `purpose` may take `bytes` more. A use that holds nothing always may, so that the
    /// largest request gets through alone.
    pub fn has_capacity(&self, purpose: MemoryCategory, bytes: usize) -> bool {
        let used = self.used(purpose);
        used == 0 || used + bytes <= self.limit(purpose)
    }

    /// The memory that the charges leave to the pool, which has the records.
    pub fn left_for_records(&self) -> usize {
        self.left_by(self.charged())
    }

    /// A shard goes on working with a quarter of its memory even if its account is overdrawn.
    fn left_by(&self, charged: usize) -> usize {
        self.total().saturating_sub(charged).max(self.total() / 4)
    }

    /// Asserts that no holder has given back more than it took. Such a holder's sum wraps around,
    /// and would leave the shard at its smallest limits for ever. This is cheap enough for every
    /// turn.
    pub fn check_invariants(&self) {
        // A mistake of a coordinator or of a share partition must not end the process.
        let contained = [MemoryCategory::Coordinators, MemoryCategory::Sessions];
        for purpose in MemoryCategory::ALL.into_iter().filter(|it| !contained.contains(it)) {
            assert!(self.used(purpose) <= isize::MAX as usize, "{purpose:?} holds a negative sum");
        }
    }

    /// Counts `bytes` for `purpose` until the charge is dropped.
    pub fn charge(&self, purpose: MemoryCategory, bytes: usize) -> MemoryCharge {
        let mut charge = MemoryCharge { account: self.clone(), purpose, bytes: 0 };
        charge.set(bytes);
        charge
    }
}

/// Memory that a [`MemoryAccount`] counts for as long as this value lives, on any thread.
#[derive(Debug)]
#[must_use]
pub struct MemoryCharge {
    account: MemoryAccount,
    purpose: MemoryCategory,
    bytes: usize,
}

impl MemoryCharge {
    /// The bytes that are counted.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Changes the amount, for a holder that has grown or shrunk.
    pub fn set(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        if bytes != before {
            let sum = &self.account.0.used[self.purpose as usize];
            sum.fetch_add(bytes.wrapping_sub(before), Relaxed);
        }
    }
}

impl Drop for MemoryCharge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_charge_counts_until_it_is_dropped() {
        let account = MemoryAccount::new(1000);
        let mut charge = account.charge(MemoryCategory::Requests, 300);
        assert_eq!(account.left_for_records(), 700);
        charge.set(100);
        assert_eq!(account.left_for_records(), 900);
        drop(charge);
        assert_eq!(account.charged(), 0);
    }

    #[test]
    fn a_kind_of_work_holds_as_much_as_it_leaves_free() {
        let account = MemoryAccount::new(1000);
        let _state = account.charge(MemoryCategory::Coordinators, 200);
        let _responses = account.charge(MemoryCategory::Responses, 400);
        assert!(!account.has_capacity(MemoryCategory::Responses, 1));
        assert_eq!(account.limit(MemoryCategory::Requests), 200);
        assert!(
            account.has_capacity(MemoryCategory::Requests, 5000),
            "the largest request gets through alone"
        );
        assert_eq!(account.limit(MemoryCategory::Coordinators), 500, "work never displaces state");
    }

    #[test]
    fn state_that_exceeds_the_memory_leaves_room_to_work() {
        let account = MemoryAccount::new(1000);
        let _loaded = account.charge(MemoryCategory::Coordinators, 3000);
        assert_eq!(account.left_for_records(), 250);
        assert!(MemoryCategory::ALL.into_iter().all(|purpose| account.limit(purpose) > 0));
    }
}
