//! AlterReplicaLogDirs · key 34 · v1–2
//!
//! v2: flexible.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api = Api {
    key: 34,
    name: "AlterReplicaLogDirs",
    min: 1,
    max: 2,
    advertised_min: 1,
    flexible_from: 2,
};

messages! {
    /// Asks for partitions to move between this broker's directories.
    AlterReplicaLogDirsRequest, flexible 2 {
        /// One entry for each log directory.
        dirs: Vec<AlterReplicaLogDir> => 0+;
        /// Ringlog's own field: the shard that should get the partitions, or -1. With a shard, the
        /// partitions stay in their directories.
        shard: i32 => 2+, tag 10014, default -1;
    }

    /// A log directory and the partitions to move into it.
    AlterReplicaLogDir, flexible 2 {
        /// The directory's absolute path.
        path: String => 0+;
        /// The partitions to move into the directory, by topic.
        topics: Vec<AlterReplicaLogDirTopic> => 0+;
    }

    /// Partitions of a topic.
    AlterReplicaLogDirTopic, flexible 2 {
        /// The topic's name.
        name: String => 0+;
        /// The partition indexes.
        partitions: Vec<i32> => 0+;
    }

    /// The response to an AlterReplicaLogDirs request.
    AlterReplicaLogDirsResponse, flexible 2 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// One entry for each topic.
        results: Vec<AlterReplicaLogDirTopicResult> => 0+;
    }

    /// The result for one topic.
    AlterReplicaLogDirTopicResult, flexible 2 {
        /// The topic's name.
        topic_name: String => 0+;
        /// One entry for each partition.
        partitions: Vec<AlterReplicaLogDirPartitionResult> => 0+;
    }

    /// The result for one partition.
    AlterReplicaLogDirPartitionResult, flexible 2 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// Why the replica cannot be moved, if it cannot.
        error_code: ErrorCode => 0+;
    }
}
