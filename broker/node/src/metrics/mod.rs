//! Metrics. Each shard keeps its own counters. On a scrape, the HTTP thread collects a copy from
//! each shard and renders the copies in Prometheus' format.
//!
//! ```text
//! shard: Counters ──Message::Snapshot──► Snapshot ──► HTTP thread: report ──► text
//! ```
//!
//! Invariants: a counter is a plain number that only its shard touches. A request costs a few
//! additions and no clock call. The clock is read once at the end of a turn, for all responses that
//! leave then. Named limits bound the number of series.

mod backups;
pub mod bucket;
mod connections;
pub mod counters;
mod exporter_names;
pub mod groups;
pub mod histogram;
pub mod internal_errors;
mod log_dirs;
pub mod quorum;
pub mod recent;
pub mod replication;
pub mod report;
pub mod share_state;
pub mod shares;
pub mod snapshot;
pub mod text;
pub mod tier;
pub mod tier_reads;
mod tls;

pub use counters::{Closed, Counters, DiskBegun, DiskKindOf, Refused, TopicCounters};
pub use histogram::Histogram;
pub use snapshot::{Detail, PartitionFigures, Snapshot, TopicFigures, Totals};
