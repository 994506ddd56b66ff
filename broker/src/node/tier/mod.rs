//! Runs tiered storage on a shard. The rules are in [`ringlog_machines::tier`].

pub mod downloads;
pub mod reads;
pub mod replicas;
pub mod upkeep;
