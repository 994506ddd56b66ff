//! OffsetForLeaderEpoch · key 23 · v2–4
//!
//! v2: the leader's epoch as the client knows it.  v3: replica id, -2 for debugging.  v4: flexible.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api = Api {
    key: 23,
    name: "OffsetForLeaderEpoch",
    min: 2,
    max: 4,
    advertised_min: 2,
    flexible_from: 4,
};

messages! {
    /// Asks where leader epochs end.
    OffsetForLeaderEpochRequest, flexible 4 {
        /// The follower's broker id, -1 for consumers, or -2 for debugging tools.
        replica_id: i32 => 3+ ignorable, default -2;
        /// One entry for each topic.
        topics: Vec<OffsetForLeaderTopic> => 0+;
    }

    /// One topic of the request.
    OffsetForLeaderTopic, flexible 4 {
        /// The topic's name.
        topic: String => 0+;
        /// The topic's partitions.
        partitions: Vec<OffsetForLeaderPartition> => 0+;
    }

    /// One partition of the request.
    OffsetForLeaderPartition, flexible 4 {
        /// The partition index.
        partition: i32 => 0+;
        /// The leader's epoch as the client knows it, or -1.
        current_leader_epoch: i32 => 2+ ignorable, default -1;
        /// The epoch whose end is wanted.
        leader_epoch: i32 => 0+;
    }

    /// The end offsets of the requested leader epochs.
    OffsetForLeaderEpochResponse, flexible 4 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 2+ ignorable;
        /// One entry for each topic.
        topics: Vec<OffsetForLeaderTopicResult> => 0+;
    }

    /// The epoch end offsets of one topic's partitions.
    OffsetForLeaderTopicResult, flexible 4 {
        /// The topic's name.
        topic: String => 0+;
        /// The topic's partitions.
        partitions: Vec<EpochEndOffset> => 0+;
    }

    /// Where an epoch ends in a partition.
    EpochEndOffset, flexible 4 {
        /// The partition's error.
        error_code: ErrorCode => 0+;
        /// The partition index.
        partition: i32 => 0+;
        /// The largest epoch at or below the one asked for, or -1.
        leader_epoch: i32 => 1+ ignorable, default -1;
        /// The offset after that epoch's last record, or -1.
        end_offset: i64 => 0+, default -1;
    }
}
