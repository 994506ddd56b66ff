//! The node's metadata: the image built by replaying Kafka's metadata log, and the single-voter
//! controller that writes the log.
//!
//! ```text
//! log bytes ──replay──▶ Fold ──▶ Delta ──▶ DeltaQueue ──▶ every shard
//! request ──▶ Controller ──▶ Append ──▶ log ──committed(offset)──▶ Controller ──▶ Publish, Reply
//! ```
//!
//! Invariants:
//! - Everything here is pure. Time and random ids are arguments, and actions are returned as
//!   [`Command`]s.
//! - An [`Image`] depends only on the log's records up to its position. Which shard owns a
//!   partition is not in the log, and is computed instead ([`placement`]).
//! - The cost of a change is proportional to its size: images share their unchanged entries, and a
//!   [`Delta`] lists the changed ones.
//! - A request is answered only after its records are durable and applied.

pub mod alter;
mod apply;
pub mod batches;
pub mod bootstrap;
pub mod broker_config;
pub mod command;
pub mod config_docs;
pub mod config_value;
pub mod controller;
mod create;
mod delete;
mod delta;
mod delta_queue;
pub mod describe;
pub mod features;
pub mod fold;
pub mod format;
pub mod group_config;
mod grow;
pub mod ids;
pub mod image;
pub mod map;
pub mod names;
pub mod no_effect;
pub mod placement;
mod quorum;
pub mod reassign;
pub mod request;
pub mod security;
pub mod snapshot;
pub mod snapshot_schedule;
pub mod tiering;
pub mod topic_config;
pub mod unused_config;
mod upgrade;

pub use bootstrap::Node;
pub use command::{Append, Command, ProducerIds, Reply, Settings, StartError};
pub use controller::Controller;
pub use delta::Delta;
pub use delta_queue::DeltaQueue;
pub use fold::{Fold, FoldError};
pub use image::{BrokerImage, Endpoint, Image, PartitionImage, Position, TopicImage};

#[cfg(test)]
mod tests;
