//! The rules of a KRaft controller, as state machines that do no I/O.
//!
//! - [`quorum`]: the KRaft protocol, which replicates the metadata log among the controllers.
//! - [`decisions`]: what the active controller writes to that log.
//! - [`plan`]: where replicas should be, by racks, disks, topics and load.
#![forbid(unsafe_code)]

pub mod decisions;
pub mod plan;
pub mod quorum;
#[cfg(test)]
mod tests;
