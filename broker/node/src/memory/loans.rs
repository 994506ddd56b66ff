//! Lets the cache of a busy shard use memory that the other shards do not need.
//!
//! A shard's *intake* is the bytes that it has lately appended or read from the disk. Shards with
//! less than half the mean intake lend, and those with more than the mean borrow. So an even load
//! changes nothing, and the node as a whole keeps about its newest records.
//!
//! Invariant: a shard borrows only memory for which no other shard has pages. A lender begins to
//! give its pages up at its next tick.

use std::sync::{Mutex, PoisonError};

use ringlog_config::Config;
use ringlog_ids::ShardId;
use ringlog_shard::buf::is_address_space_free;

/// A lender keeps this share of its own budget, and at least [`KEPT_BYTES_MIN`].
const KEPT_SHARE: f64 = 0.5;
/// A smaller pool would make the shard's own producers wait, if its load came back.
const KEPT_BYTES_MIN: f64 = (32 << 20) as f64;
/// A shard lends while its intake is below this share of the mean. The gap between this share and
/// the mean keeps a shard from changing between lending and borrowing.
const LENDER_INTAKE: f64 = 0.5;
/// A shard borrows only once its intake exceeds this share of its own budget. Until then, its own
/// pool has room for all of it.
const BORROWER_INTAKE: f64 = 0.5;
/// The intakes age when their sum exceeds this many times the memory of all pools.
const AGING_AFTER_FILLS: usize = 4;
/// Each intake then loses one part in this many.
const AGING_DIVISOR: usize = 4;

/// What a shard tells the others about its pool, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct PoolReport {
    /// What the shard's other uses of memory now leave for the pool, without a loan.
    pub own: usize,
    /// The pages that the pool has.
    pub resident: usize,
    /// The intake. A report has what is new since the last one.
    pub intake: usize,
}

impl PoolReport {
    /// The bytes that the shard could lend. An idle shard offers all that it need not keep. The
    /// offer falls linearly, to nothing at [`LENDER_INTAKE`] of the mean intake.
    fn offer(&self, mean_intake: f64) -> f64 {
        let own = self.own as f64;
        let kept = (own * KEPT_SHARE).max(KEPT_BYTES_MIN);
        let spare = (own - kept).max(0.0);
        // The mean is 0 until the first record arrives.
        let activity = self.intake as f64 / (LENDER_INTAKE * mean_intake.max(1.0));
        spare * (1.0 - activity).max(0.0)
    }

    /// The bytes that the shard would borrow: what it has taken in beyond an average shard.
    fn demand(&self, mean_intake: f64, borrowed_max: f64) -> f64 {
        let threshold = mean_intake.max(self.own as f64 * BORROWER_INTAKE);
        (self.intake as f64 - threshold).clamp(0.0, borrowed_max)
    }
}

/// The loans between the shards of a node.
pub struct MemoryLoans {
    /// Each shard's last report, with the aged sum of all its intakes.
    pools: Mutex<Vec<PoolReport>>,
    /// See [`borrowed_bytes_max`].
    borrowed_max: f64,
}

/// The most bytes that one shard may borrow. Each pool reserves addresses for them at the start, so
/// there are no loans if Linux counts unused addresses as memory.
pub fn borrowed_bytes_max(config: &Config) -> usize {
    if is_address_space_free() { config.borrowed_bytes_max() } else { 0 }
}

impl MemoryLoans {
    /// No loans yet.
    pub fn new(config: &Config) -> MemoryLoans {
        let pool = PoolReport { own: config.memory_per_shard as usize, ..PoolReport::default() };
        let borrowed_max = borrowed_bytes_max(config) as f64;
        MemoryLoans { pools: vec![pool; config.shards].into(), borrowed_max }
    }

    /// Takes a shard's report. Returns how many bytes it may borrow, or must lend if negative.
    pub(crate) fn settle(&self, shard: ShardId, report: PoolReport) -> isize {
        let mut pools = self.pools.lock().unwrap_or_else(PoisonError::into_inner);
        pools[shard] = PoolReport { intake: pools[shard].intake + report.intake, ..report };
        age_intakes(&mut pools);

        let mean_intake = sum(&pools, |pool| pool.intake as f64) / pools.len() as f64;
        let offered = sum(&pools, |pool| pool.offer(mean_intake));
        let demanded = sum(&pools, |pool| pool.demand(mean_intake, self.borrowed_max));
        // All lenders give the same share of their offers, and all borrowers get the same share of
        // their demands. At most one of `lent` and `borrowed` is above 0.
        let traded = offered.min(demanded);
        let pool = &pools[shard];
        let lent = pool.offer(mean_intake) * traded / offered.max(1.0);
        let borrowed = pool.demand(mean_intake, self.borrowed_max) * traded / demanded.max(1.0);

        // A lender may not have given its pages up yet. Until it has, the borrower waits.
        let unused = sum(&pools, |pool| pool.own as f64 - pool.resident as f64);
        let available = (pool.resident as f64 + unused - pool.own as f64).max(0.0);
        borrowed.min(available) as isize - lent as isize
    }
}

fn sum(pools: &[PoolReport], bytes_of: impl Fn(&PoolReport) -> f64) -> f64 {
    pools.iter().map(bytes_of).sum()
}

/// Lets old intake count less. Records age by what follows them, and not by the time, so a node
/// that has gone quiet keeps the cache of its last busy shard.
fn age_intakes(pools: &mut [PoolReport]) {
    let own: usize = pools.iter().map(|pool| pool.own).sum();
    let intake: usize = pools.iter().map(|pool| pool.intake).sum();
    if intake > AGING_AFTER_FILLS * own {
        for pool in pools {
            pool.intake -= pool.intake / AGING_DIVISOR;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: usize = 100 << 20;

    fn node() -> MemoryLoans {
        let pools = vec![PoolReport { own: OWN, ..PoolReport::default() }; 4].into();
        MemoryLoans { pools, borrowed_max: (2 * OWN) as f64 }
    }

    /// Each shard reports its pages and its intake, in MiB. Returns the loans after that.
    fn settle(loans: &MemoryLoans, resident: [usize; 4], intake: [usize; 4]) -> [isize; 4] {
        let round = |intake: [usize; 4]| {
            [0, 1, 2, 3].map(|at| {
                let (resident, intake) = (resident[at] << 20, intake[at] << 20);
                loans.settle(ShardId::at(at), PoolReport { own: OWN, resident, intake }) / (1 << 20)
            })
        };
        round(intake);
        round([0; 4])
    }

    #[test]
    fn an_even_or_small_load_lends_nothing() {
        assert_eq!(settle(&node(), [100; 4], [400, 300, 250, 350]), [0; 4]);
        assert_eq!(settle(&node(), [40, 0, 0, 0], [40, 0, 0, 0]), [0; 4]);
    }

    #[test]
    fn a_busy_shard_borrows_the_pages_that_the_others_have_given_up() {
        let loans = node();
        assert_eq!(settle(&loans, [100; 4], [1000, 0, 0, 0]), [0, -50, -50, -50]);
        assert_eq!(settle(&loans, [100, 50, 50, 100], [0; 4]), [100, -50, -50, -50]);
        assert_eq!(settle(&loans, [200, 50, 50, 50], [0; 4]), [150, -50, -50, -50]);
    }

    #[test]
    fn the_loan_follows_the_load() {
        let loans = node();
        settle(&loans, [250, 50, 50, 50], [1000, 0, 0, 0]);
        let rounds = (0..50).map(|_| settle(&loans, [50; 4], [0, 100, 0, 0]));
        let [first, second, ..] = rounds.last().unwrap();
        assert!(first < -25 && second > 125, "{first} and {second}");
    }
}
