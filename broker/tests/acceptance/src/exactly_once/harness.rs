//! What the parts of `cargo acceptance exactly-once` share.

use fastrand::Rng;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder};

use super::programs::Programs;
use crate::broker::Kind;
use crate::promises::Promises;

/// The sizes of a run, which differ between quick and full runs.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// Broker kills in the part `transfer`. Every tenth also kills a processor.
    pub transfer_kills: u32,
    /// Kills in the part `streams`. Every third hits the broker, the others a Streams instance.
    pub streams_kills: u32,
    /// Kills in the part `connect`. Every third hits the broker, the others a Connect worker.
    pub connect_kills: u32,
    pub members: u32,
    pub partitions: u32,
}

/// What the parts share.
pub struct Harness<'a> {
    pub workspace: &'a Workspace,
    pub kind: Kind,
    pub programs: Programs,
    pub pace: Pace,
    pub random: Rng,
    pub promises: Promises,
}

impl Harness<'_> {
    pub fn folder(&self) -> Result<TemporaryFolder, Failure> {
        let name = format!("exactly-once-{}", self.promises.part);
        TemporaryFolder::new(self.workspace.work(), &name)
    }

    pub fn chance(&mut self, milliseconds: u64) -> std::time::Duration {
        std::time::Duration::from_millis(self.random.u64(..milliseconds))
    }
}
