//! AssignReplicasToDirs · key 73 · v0
//!
//! Broker to controller (KIP-858).

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;
use crate::uuid::Uuid;

/// Key and versions.
pub const API: Api = Api {
    key: 73,
    name: "AssignReplicasToDirs",
    min: 0,
    max: 0,
    advertised_min: 0,
    flexible_from: 0,
};

messages! {
    /// Says in which log directories replicas are.
    AssignReplicasToDirsRequest, flexible 0 {
        /// The broker that asks.
        broker_id: i32 => 0+;
        /// The epoch of its registration.
        broker_epoch: i64 => 0+, default -1;
        /// The directories.
        directories: Vec<Directory> => 0+;
    }

    /// A log directory and its replicas.
    Directory, flexible 0 {
        /// The directory.
        id: Uuid => 0+;
        /// The topics.
        topics: Vec<Topic> => 0+;
    }

    /// A topic's replicas in a directory.
    Topic, flexible 0 {
        /// The topic.
        topic_id: Uuid => 0+;
        /// Its partitions.
        partitions: Vec<Partition> => 0+;
    }

    /// A replica.
    Partition, flexible 0 {
        /// The partition.
        partition_index: i32 => 0+;
    }

    /// The results.
    AssignReplicasToDirsResponse, flexible 0 {
        /// For how long the sender is throttled.
        throttle_time_ms: i32 => 0+;
        /// The error of the whole request.
        error_code: ErrorCode => 0+;
        /// The directories.
        directories: Vec<DirectoryResult> => 0+;
    }

    /// The results for a directory.
    DirectoryResult, flexible 0 {
        /// The directory.
        id: Uuid => 0+;
        /// The topics.
        topics: Vec<TopicResult> => 0+;
    }

    /// The results for a topic.
    TopicResult, flexible 0 {
        /// The topic.
        topic_id: Uuid => 0+;
        /// Its partitions.
        partitions: Vec<PartitionResult> => 0+;
    }

    /// The result for a replica.
    PartitionResult, flexible 0 {
        /// The partition.
        partition_index: i32 => 0+;
        /// Why it was not assigned.
        error_code: ErrorCode => 0+;
    }
}
