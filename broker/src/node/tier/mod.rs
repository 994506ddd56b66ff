//! Runs tiered storage on a shard. The rules are in [`ringlog_machines::tier`].

pub mod downloads;
pub mod reads;
pub mod backups;
pub mod replicas;
pub mod upkeep;
