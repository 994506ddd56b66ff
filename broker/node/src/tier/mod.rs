//! Runs tiered storage on a shard. The rules are in [`ringlog_partition::tier`].

pub mod backups;
pub mod downloads;
mod log_copy;
pub mod reads;
pub mod replicas;
pub mod upkeep;

/// The parts of a shard that use the bucket. Downloads are a part of the shard's context, because
/// fetches, lookups and pushes all need them.
#[derive(Default)]
pub struct TierComponents {
    pub upkeep: upkeep::BucketMaintenance,
    pub replicas: replicas::TieredReplicas,
    pub backups: backups::StateBackups,
}
