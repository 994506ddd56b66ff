//! Decides whether a log may leave its shard.
//!
//! What a component knows about a log either lives in the log's entry of the store and moves with
//! it, or can be found again on the new shard, or keeps the log here. This file names every
//! component, without `..`, so a new one does not compile until it has said which.

use ringlog_metadata::TopicPartition;
use ringlog_partition::slab::LogKey;

use super::Components;
use crate::context::Context;
use crate::replication::ReplicationState;
use crate::tier::TierComponents;

impl Components {
    /// Checks that a partition can leave this shard, and returns the key of its log.
    ///
    /// # Errors
    /// Why the partition has to stay.
    pub fn check_movable(
        &self,
        cx: &Context<'_>,
        partition: TopicPartition,
    ) -> Result<LogKey, &'static str> {
        let Components {
            // These can keep the log here.
            lifecycle,
            shares,
            replication,
            // The handover waits for their work on the log, and passes the refused batches on.
            produces: _,
            partition_calls: _,
            handover: _,
            // Their requests name the partition, and ask its new shard when the log wakes them.
            fetches: _,
            offsets: _,
            // The new shard begins to follow or to mirror when the log gets its role there.
            peers: _,
            mirroring: _,
            // They have only an index of what the entry says, and the new shard adopts the log.
            flushes: _,
            tier: TierComponents { replicas: _, upkeep: _, backups: _ },
            // They go over the logs of their shard in rounds, and skip a key that has left.
            retention: _,
            cleaner: _,
            producers: _,
            pulse: _,
            usage: _,
            balancer: _,
            // Shard 0 keeps the offsets of all shards by partition.
            checkpoints: _,
            // The logs of the coordinators never move.
            coordinators: _,
            // They know no log.
            coordinator_calls: _,
            long_requests: _,
            response_jobs: _,
            forwarded: _,
            auto_creations: _,
            publisher: _,
            advanced: _,
        } = self;
        // A follower starts its stream anew when the old shard has ended it.
        let ReplicationState { repairs, lag_checks: _, growing_lag: _, links: _, pushing: _ } =
            replication;
        let log_key = lifecycle.check_movable(cx, partition)?;
        // The locks of its records would be lost, and the records would be delivered again.
        if shares.partitions.reads(log_key) {
            return Err("a share group reads it");
        }
        if repairs.concerns(log_key) {
            return Err("it is being repaired");
        }
        // Only this shard knows of the damage, and `/health` must go on reporting it.
        if cx.downloads.has_damage(partition) {
            return Err("an object in its bucket is damaged");
        }
        Ok(log_key)
    }
}
