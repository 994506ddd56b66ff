//! A simulated disk, and the simulator that drives the log over it.
//!
//! [`SimDisk`] implements both of the log's disk interfaces. It is the blocking
//! [`Disk`](crate::Disk) for opening, closing and truncation. It also runs the
//! [`DiskOp`](crate::DiskOp)s of a running log, and completes them in an order that a seed decides.
//!
//! The disk tracks which data is synced, so the same seed can decide what survives a crash.
//! [`Crash::Process`] keeps completed writes, as the page cache does for Kafka. [`Crash::Power`]
//! keeps synced data and any part of the rest, torn at sectors of 512 bytes. The disk can also fail
//! or stop at any operation and fill new space with stale batches. It checks that the log's ops
//! obey the rules in `ops.rs`.
//!
//! The simulator itself (`world`) exists in tests only: one seed decides settings, workload, faults
//! and crashes.
//!
//! Two things are deliberately not simulated. One is bit rot of synced data and misdirected writes,
//! which no single copy of a log survives. The other is time: ops have an order, but no duration.

mod disk;
mod memory;
mod queue;

pub use disk::{Crash, Fault, FaultPoint, SimDisk};
pub use memory::{SimChunk, SimMemory, SimWrite};
use ringlog_simulation::Random;

#[cfg(test)]
pub(crate) mod compaction;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod world;
