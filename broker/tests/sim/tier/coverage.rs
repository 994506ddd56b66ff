//! Counts the seeds that reach each interesting path, so that a passing run means something. The
//! paths are recognised from outside the brokers, in the bucket and on the disks.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Path {
    /// A manifest has got a segment.
    Upload,
    /// A replica has deleted records that are still part of the log.
    Free,
    /// A broker has read batches from the bucket.
    RemoteRead,
    /// A manifest has got a page.
    Page,
    /// An object was deleted after it had left its manifest.
    Expiry,
    /// An object was deleted that no manifest has ever named.
    Sweep,
    /// An object of a deleted topic was deleted.
    TopicRemoved,
    /// A manifest was emptied because tiering was switched off.
    GivenUp,
    /// A follower has read the producers with which it skips ahead.
    SkipAhead,
    /// A leader has read the producers with which it continues after the bucket's records.
    ResumeAtGate,
    /// A leader has ended a transaction whose marker was lost.
    LostMarker,
}

/// Each path, and a number of seeds among which some must reach it.
const EXPECTED: [(Path, usize); 11] = [
    (Path::Upload, 10),
    (Path::Free, 10),
    (Path::RemoteRead, 10),
    (Path::Page, 10),
    (Path::Expiry, 50),
    (Path::Sweep, 50),
    (Path::TopicRemoved, 50),
    (Path::GivenUp, 200),
    (Path::SkipAhead, 200),
    (Path::ResumeAtGate, 500),
    (Path::LostMarker, 2000),
];

thread_local! {
    /// The paths that the present seed has reached.
    static REACHED: RefCell<BTreeSet<Path>> = const { RefCell::new(BTreeSet::new()) };
    /// How many earlier seeds of this thread have reached each path.
    static SEEDS: RefCell<BTreeMap<Path, usize>> = const { RefCell::new(BTreeMap::new()) };
}

pub fn reach(path: Path) {
    REACHED.with_borrow_mut(|reached| reached.insert(path));
}

/// Counts the paths of the seed that has just run.
pub fn end_seed() {
    for path in REACHED.take() {
        SEEDS.with_borrow_mut(|seeds| *seeds.entry(path).or_default() += 1);
    }
}

/// Prints the counts of a run of `count` seeds, and fails if it has missed a path.
pub fn report(count: usize) {
    let seeds = SEEDS.take();
    println!("Of {count} seeds, so many have reached each path: {seeds:?}");
    for (path, within) in EXPECTED {
        assert!(count < within || seeds.contains_key(&path), "no seed has reached {path:?}");
    }
}
