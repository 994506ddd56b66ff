//! The acceptance suites. They check with real processes that Ringlog keeps its promises, and fail
//! if it does not. The benchmarks, which measure speed, are in `bench`.
//!
//! Each public module is a subcommand of `cargo perf`. The private modules are their helpers.

pub mod clients;
pub mod cluster;
pub mod commands;
pub mod compaction;
pub mod crash;
pub mod documents;
pub mod equality;
pub mod exactly_once;
pub mod hostile;
pub mod queues;
pub mod soak;
pub mod tier;

mod authority;
mod broker;
mod connection;
mod data_dir;
mod dump;
mod kcat;
mod promises;
mod s3;
mod updates;
