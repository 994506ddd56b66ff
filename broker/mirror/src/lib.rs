//! The part of a mirror that is a blocking Kafka client. The records are copied elsewhere, by the
//! leaders of the partitions. `broker/docs/reference/mirroring.md` has the whole design.
//!
//! One broker of the cluster runs an *agent* for each mirror. It works in rounds:
//!
//! | step | rules | requests |
//! |--|--|--|
//! | Ask all brokers how far the copies are. | [`status`] | [`cluster`] |
//! | Save that progress, and finish the promotion of sealed topics. | [`plan`] | |
//! | Keep the registry away from the source's schema ids. | `schemas` | `log_reader` |
//! | Create new topics and partitions, and copy their settings. | [`plan`], `settings` | `topics` |
//! | Copy the groups' offsets. | `offsets` | `groups` |
//! | Compare records, for a check, for a promotion or if a leader asks. | `records` | `verifier` |
//! | For a check or a promotion, list all differences. | [`compare`] | [`rights`], `schemas` |
//! | Seal the draining topics once there is none. | [`drain`] | |
//! | Look for producers that still write to the source. | `promoted` | [`way_back`] |
//!
//! `agent` runs these steps, and [`Agents`] owns the threads. They wait only through
//! `ringlog_shard::blocking`, so the simulator runs all of this as it is.
//!
//! Invariants:
//! - An agent keeps nothing that the next agent would need. Each step can be repeated, and two
//!   agents at once do no harm.
//! - No request to the source changes anything there.
#![forbid(unsafe_code)]

mod agent;
pub mod cluster;
pub mod compare;
pub mod drain;
pub mod group_settings;
mod groups;
mod log_reader;
mod node;
mod offsets;
pub mod plan;
mod promoted;
mod records;
pub mod rights;
pub mod schemas;
mod settings;
pub mod source;
pub mod status;
mod threads;
mod topics;
mod verifier;
pub mod way_back;

pub use threads::Agents;
