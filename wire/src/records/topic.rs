//! Metadata records about topics, settings, features, and the log's own transactions.

use crate::message::messages;
use crate::uuid::Uuid;

/// The value of [`PartitionChangeRecord::leader`] that keeps the leader and its epoch.
pub const LEADER_KEEP: i32 = -2;

messages! {
    /// A topic is created.
    TopicRecord, flexible 0 {
        /// The topic's name.
        name: String => 0+;
        /// The topic's id.
        topic_id: Uuid => 0+;
    }

    /// A partition is created. v1: directories. v2: eligible leader replicas.
    PartitionRecord, flexible 0 {
        /// The partition index.
        partition_id: i32 => 0+, default -1;
        /// The id of the partition's topic.
        topic_id: Uuid => 0+;
        /// The broker ids of the replicas, with the preferred leader first.
        replicas: Vec<i32> => 0+;
        /// The in-sync replicas.
        isr: Vec<i32> => 0+;
        /// The replicas that a reassignment is removing.
        removing_replicas: Vec<i32> => 0+;
        /// The replicas that a reassignment is adding.
        adding_replicas: Vec<i32> => 0+;
        /// The leader's broker id, or -1.
        leader: i32 => 0+, default -1;
        /// 1 while the leader recovers from an unclean election.
        leader_recovery_state: i8 => 0+, tag 0;
        /// The leader epoch, which increases with every election.
        leader_epoch: i32 => 0+, default -1;
        /// The partition epoch, which increases with every change to the partition.
        partition_epoch: i32 => 0+, default -1;
        /// The log directory of each replica, in the order of `replicas`.
        directories: Vec<Uuid> => 1+;
        /// Replicas outside the ISR that can become leader without data loss (KIP-966).
        eligible_leader_replicas: Option<Vec<i32>> => 2+, null 2+, tag 1;
        /// The last known eligible leader replicas.
        last_known_elr: Option<Vec<i32>> => 2+, null 2+, tag 2;
    }

    /// A partition changes. Null fields keep their values. v1: directories. v2: eligible leader
    /// replicas.
    PartitionChangeRecord, flexible 0 {
        /// The partition index.
        partition_id: i32 => 0+, default -1;
        /// The id of the partition's topic.
        topic_id: Uuid => 0+;
        /// The in-sync replicas.
        isr: Option<Vec<i32>> => 0+, null 0+, tag 0;
        /// The leader; any number but [`LEADER_KEEP`] begins a new epoch.
        leader: i32 => 0+, tag 1, default LEADER_KEEP;
        /// The broker ids of the replicas.
        replicas: Option<Vec<i32>> => 0+, null 0+, tag 2;
        /// The replicas that a reassignment is removing.
        removing_replicas: Option<Vec<i32>> => 0+, null 0+, tag 3;
        /// The replicas that a reassignment is adding.
        adding_replicas: Option<Vec<i32>> => 0+, null 0+, tag 4;
        /// The leader's recovery state: -1 unchanged, 0 recovered, 1 recovering.
        leader_recovery_state: i8 => 0+, tag 5, default -1;
        /// Replicas outside the ISR that can become leader without data loss (KIP-966).
        eligible_leader_replicas: Option<Vec<i32>> => 2+, null 2+, tag 6;
        /// The last known eligible leader replicas.
        last_known_elr: Option<Vec<i32>> => 2+, null 2+, tag 7;
        /// The replicas' directories.
        directories: Option<Vec<Uuid>> => 1+, null 1+, tag 8;
    }

    /// A topic is deleted, together with its settings.
    RemoveTopicRecord, flexible 0 {
        /// The topic's id.
        topic_id: Uuid => 0+;
    }

    /// Clears the eligible leader replicas of one topic or of all topics.
    ClearElrRecord, flexible 0 {
        /// The topic; empty means all topics.
        topic_name: String => 0+;
    }

    /// A setting of a resource is set or deleted.
    ConfigRecord, flexible 0 {
        /// The resource type: 2 topic, 4 broker, 8 broker logger, 16 client metrics, 32 group.
        resource_type: i8 => 0+;
        /// The resource's name. For brokers, "" means the default for all brokers.
        resource_name: String => 0+;
        /// The setting's name.
        name: String => 0+;
        /// The setting's value. Null deletes the setting.
        value: Option<String> => 0+, null 0+, default Some(String::new());
    }

    /// A feature's level.
    FeatureLevelRecord, flexible 0 {
        /// The feature's name.
        name: String => 0+;
        /// The new level. 0 disables the feature.
        feature_level: i16 => 0+;
    }

    /// A block of producer ids is allocated.
    ProducerIdsRecord, flexible 0 {
        /// The id of the broker that requested the block.
        broker_id: i32 => 0+;
        /// The broker epoch.
        broker_epoch: i64 => 0+, default -1;
        /// The first producer id that has not been allocated.
        next_producer_id: i64 => 0+;
    }

    /// A record without effect, which shows that the quorum's leader is alive.
    NoOpRecord, flexible 0 {}

    /// The state of a migration from ZooKeeper (KIP-866).
    ZkMigrationStateRecord, flexible 0 {
        /// Kafka's number for the phase of the migration.
        zk_migration_state: i8 => 0+;
    }

    /// Begins a metadata transaction, whose records are published together.
    BeginTransactionRecord, flexible 0 {
        /// A description of the transaction.
        name: Option<String> => 0+, null 0+, tag 0;
    }

    /// Commits the open metadata transaction, which publishes its records.
    EndTransactionRecord, flexible 0 {}

    /// Aborts the open metadata transaction, which discards its records.
    AbortTransactionRecord, flexible 0 {
        /// Why the transaction was aborted.
        reason: Option<String> => 0+, null 0+, tag 0;
    }
}
