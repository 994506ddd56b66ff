//! AssignReplicasToDirs · key 73 · v0
//!
//! Broker to controller (KIP-858).

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;
use crate::uuid::Uuid;

/// The API's key and versions.
pub const API: Api = Api {
    key: 73,
    name: "AssignReplicasToDirs",
    min: 0,
    max: 0,
    advertised_min: 0,
    flexible_from: 0,
};

messages! {
    /// Tells the controller which log directory holds each of a broker's replicas.
    AssignReplicasToDirsRequest, flexible 0 {
        /// The id of the broker that sends the request.
        broker_id: i32 => 0+;
        /// The broker epoch of the sender's registration.
        broker_epoch: i64 => 0+, default -1;
        /// One entry for each log directory.
        directories: Vec<Directory> => 0+;
    }

    /// A log directory and its replicas.
    Directory, flexible 0 {
        /// The directory's id.
        id: Uuid => 0+;
        /// One entry for each topic.
        topics: Vec<Topic> => 0+;
    }

    /// A topic's replicas in a directory.
    Topic, flexible 0 {
        /// The topic's id.
        topic_id: Uuid => 0+;
        /// The topic's partitions.
        partitions: Vec<Partition> => 0+;
    }

    /// A replica.
    Partition, flexible 0 {
        /// The partition index.
        partition_index: i32 => 0+;
    }

    /// The results.
    AssignReplicasToDirsResponse, flexible 0 {
        /// For how many milliseconds the sender is throttled.
        throttle_time_ms: i32 => 0+;
        /// The error of the whole request.
        error_code: ErrorCode => 0+;
        /// One entry for each log directory.
        directories: Vec<DirectoryResult> => 0+;
    }

    /// The results for a directory.
    DirectoryResult, flexible 0 {
        /// The directory's id.
        id: Uuid => 0+;
        /// One entry for each topic.
        topics: Vec<TopicResult> => 0+;
    }

    /// The results for a topic.
    TopicResult, flexible 0 {
        /// The topic's id.
        topic_id: Uuid => 0+;
        /// The topic's partitions.
        partitions: Vec<PartitionResult> => 0+;
    }

    /// The result for a replica.
    PartitionResult, flexible 0 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// Why the replica was not assigned to the directory, if it was not.
        error_code: ErrorCode => 0+;
    }
}
