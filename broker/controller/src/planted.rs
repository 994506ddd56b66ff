//! Bugs that are planted on purpose, to show that the simulators of this crate find such bugs.
//! Outside this crate's tests, [`Bug::is_planted`] is always `false`.

/// One planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    /// A voter gives a second candidate its vote in the same epoch.
    VoteTwice,
    /// A voter compares only the lengths of the logs, and not their last epochs.
    IgnoreLastEpoch,
    /// A vote is sent before it is on the disk.
    SendBeforeStore,
    /// A follower acknowledges records that it has not flushed.
    AcknowledgeUnflushed,
    /// A leader counts its own records before it has flushed them.
    CountOwnUnflushed,
    /// A leader commits records of earlier epochs without a record of its own.
    CommitOldEpoch,
    /// A leader counts the fetch offset of a follower whose log has diverged.
    CountDiverged,
    /// A voter with a damaged log votes by what is left of it.
    ForgetLostRecords,
    /// Half of the voters count as a majority.
    HalfIsMajority,
    /// A leader that has removed itself from the voters does not campaign after a restart.
    RemovedNeverCampaigns,
    /// The controller lets a replica into the ISR that has restarted since the leader saw it.
    AdmitRestartedReplica,
    /// The controller accepts an ISR that was proposed before the partition's last change.
    AcceptStaleIsr,
    /// A replica that may have lost records stays an eligible leader.
    UncleanStaysEligible,
    /// The eligible leader replicas stay eligible when the ISR has its minimum size again.
    KeepEligibleReplicas,
    /// A clean election may pick any running replica.
    ElectOutsideIsr,
}

#[cfg(test)]
thread_local! {
    pub(crate) static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

impl Bug {
    #[cfg(test)]
    pub(crate) fn is_planted(self) -> bool {
        PLANTED.get() == Some(self)
    }

    #[cfg(not(test))]
    pub(crate) fn is_planted(self) -> bool {
        false
    }

    /// Returns `right`, or `wrong` if this bug is planted.
    pub(crate) fn corrupt<T>(self, right: T, wrong: T) -> T {
        if self.is_planted() { wrong } else { right }
    }
}

/// What the simulators share.
#[cfg(test)]
pub(crate) mod seeds {
    use super::{Bug, PLANTED};

    /// A planted bug must be found within this many seeds.
    const SEEDS_PLANTED_MAX: u64 = 500;

    fn fails(simulate: fn(u64), seed: u64) -> bool {
        std::panic::catch_unwind(|| simulate(seed)).is_err()
    }

    /// Runs the seeds that the environment selects. `test` is the name of the calling test.
    pub fn run(simulate: fn(u64), test: &str) {
        let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
        let count = number("RINGLOG_SEEDS").unwrap_or(300);
        let seeds = number("RINGLOG_SEED").map_or(0..count, |it| it..it + 1);
        let failed: Vec<u64> = seeds.filter(|seed| fails(simulate, *seed)).take(10).collect();
        assert!(failed.is_empty(), "replay {failed:?} with RINGLOG_SEED=… cargo test --lib {test}");
    }

    /// Asserts that some seed fails with each of the bugs.
    pub fn find(simulate: fn(u64), bugs: &[Bug]) {
        let is_missed = |bug: &&Bug| {
            PLANTED.set(Some(**bug));
            let seed = (0..SEEDS_PLANTED_MAX).find(|seed| fails(simulate, *seed));
            println!("{bug:?} is found by seed {seed:?}");
            seed.is_none()
        };
        let missed: Vec<_> = bugs.iter().filter(is_missed).collect();
        assert!(missed.is_empty(), "not found within {SEEDS_PLANTED_MAX} seeds: {missed:?}");
    }
}
