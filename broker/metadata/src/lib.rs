//! The cluster's metadata: the image that results from replaying Kafka's metadata log.
//!
//! ```text
//! log bytes ──replay──▶ ImageBuilder ──▶ MetadataDelta ──▶ DeltaQueue ──▶ every shard
//! ```
//!
//! - [`image`], [`fold`], [`features`]: the metadata, and how records change it.
//! - [`batches`], [`bootstrap`], [`snapshot`], [`download`]: the log's batches and snapshots.
//! - [`broker_config`], [`topic_config`], [`group_config`], [`rules`]: settings and their effects.
//! - [`access`], [`security`], [`quota`]: logins, ACLs, credentials and quotas.
//! - [`cluster`]: how a broker joins its cluster and follows the log.
//!
//! Invariants:
//! - A [`MetadataImage`] depends only on the log's records up to its position. Which shard owns a
//!   partition is not in the log, and each node chooses it ([`placement`]).
//! - The cost of a change is proportional to its size: images share their unchanged entries, and a
//!   [`MetadataDelta`] lists the changed ones.
#![forbid(unsafe_code)]

pub mod access;
mod apply;
pub mod batches;
pub mod bootstrap;
pub mod broker_config;
pub mod cluster;
pub mod config_docs;
pub mod config_value;
pub mod dead_letters;
pub mod defaults;
mod delta;
mod delta_queue;
pub mod describe;
pub mod download;
mod error;
pub mod fair_share;
pub mod features;
pub mod fold;
pub mod format;
pub mod group_config;
pub mod ids;
pub mod image;
pub mod internal_topics;
mod isolation;
pub mod map;
pub mod mirror;
pub mod mistaken_names;
pub mod no_effect;
mod offset_reset;
pub mod placement;
pub mod quota;
pub mod rules;
pub mod security;
pub mod snapshot;
pub mod snapshot_schedule;
#[cfg(test)]
mod tests;
pub mod tiering;
pub mod topic_config;
pub mod unused_config;

pub use bootstrap::NodeIdentity;
pub use delta::MetadataDelta;
pub use delta_queue::DeltaQueue;
pub use error::{InvalidSetting, MetadataError};
pub use fold::{FoldError, ImageBuilder};
pub use image::{
    BrokerImage, Endpoint, MetadataImage, MetadataPosition, PartitionImage, TopicImage,
};
pub use isolation::IsolationLevel;
pub use ringlog_wire::{TopicPartition, by_topic};

pub use ringlog_wire::names;
