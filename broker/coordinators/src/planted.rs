//! Bugs that are planted on purpose, to show that the simulators of this crate find such bugs.
//! Outside this crate's tests, [`Bug::is_planted`] is always `false`.

/// One planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    /// A share partition lets a member acknowledge the records of another.
    AnyMemberAcknowledges,
    /// A share partition moves its start offset past a record that was released.
    StartPassesReleased,
    /// A share partition delivers a released record before its delivery count is stored.
    RedeliverBeforeWrite,
    /// A share partition takes a write that has failed for stored.
    BelieveFailedWrite,
    /// A new share partition delivers records before its start offset is stored.
    DeliverBeforeStart,
    /// A share partition loads its state without the delivery counts.
    ForgetDeliveryCount,
    /// The share coordinator prunes its log up to the newest snapshot of any share partition.
    PruneToNewestSnapshot,
    /// The share coordinator writes no record when a new leader reads the state.
    ForgetLeaderEpoch,
    /// A late write of a share partition's state replaces a higher delivery count.
    LaterStateWins,
    /// A share group assigns partitions whose state is still being initialized.
    AssignInitializing,
    /// A share group repeats an initialization with the same state epoch.
    RepeatStateEpoch,
    /// A member of a streams group counts as having given up a task that it still reports.
    ReleaseUnrevokedTask,
    /// A member of a streams group gets a task of which another member of its process has a copy.
    TaskTwiceInProcess,
    /// A member of a streams group is not told its tasks again after it has missed a response.
    AssignmentSentOnce,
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
