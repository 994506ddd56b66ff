//! The one account of a shard's memory. `broker/docs/operating/limits.md` explains it to operators.
//!
//! Whatever takes memory holds a [`Charge`], and the caches get what is left. There are two rules:
//!
//! - The *state* that clients create may take half of the memory.
//! - Each kind of *work in progress* may hold as much as it leaves free. So one kind alone gets
//!   half of what the state leaves, and no kind can starve another.
//!
//! A charge never fails, because some memory is needed without asking, as when a coordinator loads.
//! Whoever can wait or refuse asks [`Account::limit`] or [`Account::has_room`] first.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// What memory is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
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

impl Use {
    /// Every use.
    pub const ALL: [Use; 13] = [
        Use::Coordinators,
        Use::Sessions,
        Use::Producers,
        Use::Partitions,
        Use::Requests,
        Use::Batches,
        Use::Bus,
        Use::Calls,
        Use::Responses,
        Use::SlowReaders,
        Use::LargeReads,
        Use::Background,
        Use::Indexes,
    ];

    /// The label in the metrics.
    pub fn name(self) -> &'static str {
        match self {
            Use::Coordinators => "coordinators",
            Use::Sessions => "sessions",
            Use::Producers => "producers",
            Use::Partitions => "partitions",
            Use::Requests => "requests",
            Use::Batches => "batches",
            Use::Bus => "bus",
            Use::Calls => "calls",
            Use::Responses => "responses",
            Use::SlowReaders => "slow_readers",
            Use::LargeReads => "large_reads",
            Use::Background => "background",
            Use::Indexes => "indexes",
        }
    }
}

#[derive(Debug)]
struct Sums {
    total: usize,
    used: [AtomicUsize; Use::ALL.len()],
}

/// The account of one shard. All amounts are bytes, and a clone refers to the same account.
#[derive(Clone, Debug)]
pub struct Account(Arc<Sums>);

impl Account {
    /// An empty account for a shard with `total` bytes.
    pub fn new(total: usize) -> Account {
        Account(Arc::new(Sums { total, used: Default::default() }))
    }

    /// The shard's part of `--memory`.
    pub fn total(&self) -> usize {
        self.0.total
    }

    /// The sum of the charges for `purpose`.
    pub fn used(&self, purpose: Use) -> usize {
        self.0.used[purpose as usize].load(Relaxed)
    }

    /// The sum of all charges.
    pub fn charged(&self) -> usize {
        Use::ALL.into_iter().map(|purpose| self.used(purpose)).sum()
    }

    /// How much `purpose` may hold, given what the other uses hold now.
    pub fn limit(&self, purpose: Use) -> usize {
        let state = self.total() / 2;
        // Each kind of state keeps a little, however much the others have.
        let state_beside = |others: usize| state.saturating_sub(others).max(state / 8);
        match purpose {
            // Idle producers are forgotten to make room, so they do not limit the other state.
            Use::Coordinators => state_beside(self.used(Use::Sessions)),
            Use::Sessions => state_beside(self.used(Use::Coordinators)) / 2,
            Use::Producers => {
                state_beside(self.used(Use::Coordinators) + self.used(Use::Sessions)) / 2
            }
            Use::Partitions => state,
            // More would make nothing faster, and would only displace cached records.
            Use::Bus | Use::Indexes => self.total() / 16,
            Use::Requests
            | Use::Batches
            | Use::Calls
            | Use::Responses
            | Use::SlowReaders
            | Use::LargeReads
            | Use::Background => {
                let others = self.charged().saturating_sub(self.used(purpose));
                self.left_by(others) / 2
            }
        }
    }

    /// How much more `purpose` may hold.
    pub fn room(&self, purpose: Use) -> usize {
        self.limit(purpose).saturating_sub(self.used(purpose))
    }

    /// Whether `purpose` may take `bytes` more. A use that holds nothing always may, so that the
    /// largest request gets through alone.
    pub fn has_room(&self, purpose: Use, bytes: usize) -> bool {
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

    /// Counts `bytes` for `purpose` until the charge is dropped.
    pub fn charge(&self, purpose: Use, bytes: usize) -> Charge {
        let mut charge = Charge { account: self.clone(), purpose, bytes: 0 };
        charge.set(bytes);
        charge
    }
}

/// Memory that an [`Account`] counts for as long as this value lives, on any thread.
#[derive(Debug)]
#[must_use]
pub struct Charge {
    account: Account,
    purpose: Use,
    bytes: usize,
}

impl Charge {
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

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_charge_counts_until_it_is_dropped() {
        let account = Account::new(1000);
        let mut charge = account.charge(Use::Requests, 300);
        assert_eq!(account.left_for_records(), 700);
        charge.set(100);
        assert_eq!(account.left_for_records(), 900);
        drop(charge);
        assert_eq!(account.charged(), 0);
    }

    #[test]
    fn a_kind_of_work_holds_as_much_as_it_leaves_free() {
        let account = Account::new(1000);
        let _state = account.charge(Use::Coordinators, 200);
        let _responses = account.charge(Use::Responses, 400);
        assert!(!account.has_room(Use::Responses, 1));
        assert_eq!(account.limit(Use::Requests), 200);
        assert!(account.has_room(Use::Requests, 5000), "the largest request gets through alone");
        assert_eq!(account.limit(Use::Coordinators), 500, "work never displaces state");
    }

    #[test]
    fn state_that_exceeds_the_memory_leaves_room_to_work() {
        let account = Account::new(1000);
        let _loaded = account.charge(Use::Coordinators, 3000);
        assert_eq!(account.left_for_records(), 250);
        assert!(Use::ALL.into_iter().all(|purpose| account.limit(purpose) > 0));
    }
}
