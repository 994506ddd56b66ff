//! What the parts of `cargo perf exactly-once` share.

use fastrand::Rng;

use super::programs::Programs;
use crate::Failure;
use crate::acceptance::broker::{Brokers, Kind};
use crate::acceptance::promises::Promises;
use crate::place::Place;
use crate::process::TemporaryFolder;

/// The counts of one kind of run.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    pub is_quick: bool,
    /// Kills of the broker under transfers, each tenth with a processor.
    pub transfer_kills: u32,
    /// Kills under Kafka Streams: of an instance, and each third of the broker.
    pub streams_kills: u32,
    /// Kills under Kafka Connect: of a worker, and each third of the broker.
    pub connect_kills: u32,
    pub members: u32,
    pub partitions: u32,
}

/// What the parts share.
pub struct Harness<'a> {
    pub place: &'a Place,
    pub brokers: &'a Brokers<'a>,
    pub kind: Kind,
    pub programs: Programs,
    pub pace: Pace,
    pub random: Rng,
    pub promises: Promises,
}

impl Harness<'_> {
    pub fn folder(&self) -> Result<TemporaryFolder, Failure> {
        let name = format!("exactly-once-{}", self.promises.part);
        TemporaryFolder::new(self.place.work(), &name)
    }

    pub fn chance(&mut self, milliseconds: u64) -> std::time::Duration {
        std::time::Duration::from_millis(self.random.u64(..milliseconds))
    }
}
