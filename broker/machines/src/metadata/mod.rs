//! The node's metadata: a fold over Kafka's metadata log, and the controller of a quorum of one
//! that writes it.
//!
//! ```text
//! log bytes ──replay──▶ Fold ──▶ Delta ──▶ DeltaQueue ──▶ every shard
//! request ──▶ Controller ──▶ Append ──▶ log ──committed(offset)──▶ Controller ──▶ Publish, Reply
//! ```
//!
//! Invariants:
//! - Everything here is pure: time and random ids are arguments; what is to be done comes back as
//!   [`Command`]s.
//! - An [`Image`] is the fold of the log's records up to its position, and of nothing else. What
//!   the log does not say (which shard owns a partition) is computed ([`placement`]).
//! - A change costs what it changes: images share their entries, and a [`Delta`] lists the rest.
//! - A request is answered after its records are durable and folded, never before.

pub mod alter;
mod apply;
pub mod batches;
pub mod bootstrap;
pub mod broker_config;
pub mod command;
mod config_docs;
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
