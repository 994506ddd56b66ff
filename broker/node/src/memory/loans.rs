//! Lets the cache of a busy shard use memory that the other shards do not need.
//!
//! A shard's *intake* is the bytes that it has lately appended or read from the disk. Shards with
//! less than half the mean intake lend, and those with more than the mean borrow. So an even load
//! changes nothing, and the node as a whole keeps about its newest records.
//!
//! Invariant: a shard borrows only memory for which no other shard has pages. A lender gives its
//! pages up within a tick.

use std::sync::{Mutex, PoisonError};

use ringlog_config::Config;
use ringlog_ids::ShardId;
use ringlog_shard::buf::is_address_space_free;

/// A lender keeps half of its pool, and at least this many bytes.
const KEPT_BYTES_MIN: f64 = (32 << 20) as f64;

/// What a shard tells the others about its pool, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct PoolReport {
    /// The budget without a loan.
    pub own: usize,
    /// The pages that the pool has.
    pub resident: usize,
    /// The intake. A report has what is new since the last one.
    pub intake: usize,
}

/// The loans between the shards of a node.
pub struct MemoryLoans {
    pools: Mutex<Vec<PoolReport>>,
    borrowed_max: f64,
}

/// The most bytes that one shard may borrow.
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
        let own: usize = pools.iter().map(|it| it.own).sum();
        // Records age by what follows them, and not by the time.
        if pools.iter().map(|it| it.intake).sum::<usize>() > 4 * own {
            pools.iter_mut().for_each(|it| it.intake -= it.intake / 4);
        }
        let mean = pools.iter().map(|it| it.intake as f64).sum::<f64>() / pools.len() as f64;
        let offer = |it: &PoolReport| {
            let spare = (it.own as f64 / 2.0).min(it.own as f64 - KEPT_BYTES_MIN).max(0.0);
            spare * (1.0 - 2.0 * it.intake as f64 / mean.max(1.0)).max(0.0)
        };
        let demand = |it: &PoolReport| {
            (it.intake as f64 - mean.max(it.own as f64 / 2.0)).clamp(0.0, self.borrowed_max)
        };
        let offered: f64 = pools.iter().map(offer).sum();
        let demanded: f64 = pools.iter().map(demand).sum();
        let lent = offered.min(demanded);
        let unclaimed = own as isize - pools.iter().map(|it| it.resident as isize).sum::<isize>();
        let possible = report.resident as isize + unclaimed - report.own as isize;
        let borrowed = (demand(&pools[shard]) * lent / demanded.max(1.0)) as isize;
        borrowed.min(possible.max(0)) - (offer(&pools[shard]) * lent / offered.max(1.0)) as isize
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
