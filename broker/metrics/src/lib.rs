//! What operators see of a node: its metrics, the facts that `/health` judges, and its log.
//!
//! | modules | what they have |
//! |--|--|
//! | [`counters`], [`histogram`], [`snapshot`] | the figures of a shard |
//! | [`activity`] | the traffic of the last seconds, by client and by partition |
//! | [`report`], [`text`] and one module for each subject | the text of `/metrics` |
//! | [`status`], [`offline`], [`outcomes`], [`refusals`], [`waits`] | the inputs of `/health` |
//! | [`loggers`], [`log_writer`], [`limiter`], [`change_log`], [`login_events`] | the log |
//!
//! Each shard keeps its own counters. On a scrape, the HTTP thread collects a copy from each shard
//! and renders the copies in Prometheus' format.
//!
//! ```text
//! shard: ShardCounters ──ShardQuery──► ShardSnapshot ──► HTTP thread: report ──► text
//! ```
//!
//! Invariants: a counter is a plain number that only its shard touches. A request costs a few
//! additions and no clock call. The clock is read once at the end of a turn, for all responses that
//! leave then. Named limits bound the number of series.
#![forbid(unsafe_code)]

pub mod activity;
pub mod audit;
mod backups;
pub mod bucket;
pub mod change_log;
pub mod clocks;
mod connections;
pub mod counters;
pub mod cpu_limit;
mod exporter_names;
pub mod groups;
pub mod histogram;
pub mod internal_errors;
pub mod limiter;
pub mod log_dirs;
pub mod log_writer;
pub mod loggers;
pub mod login_events;
pub mod mirrors;
pub mod offline;
pub mod outcomes;
mod query;
pub mod quorum;
pub mod quotas;
pub mod recent;
pub mod refusals;
pub mod registry;
pub mod replication;
pub mod report;
pub mod resources;
pub mod share_state;
pub mod shares;
pub mod snapshot;
pub mod spare_memory;
pub mod status;
pub mod text;
pub mod tier;
pub mod tier_reads;
mod tls;
mod topic_state;
pub mod waits;

pub use counters::{
    ClosedConnectionCounts, DisconnectReason, DiskOpCategory, ShardCounters, StartedDiskOp,
    TopicCounters,
};
pub use histogram::Histogram;
pub use query::ShardQuery;
pub use snapshot::{MetricsDetail, PartitionMetrics, ShardSnapshot, ShardTotals, TopicMetrics};
