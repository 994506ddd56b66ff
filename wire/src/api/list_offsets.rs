//! ListOffsets · key 2 · v1–11
//!
//! v2: isolation level, throttle time.  v4: leader epochs.  v6: flexible.  v7: [`MAX_TIMESTAMP`].
//! v8: [`EARLIEST_LOCAL`].  v9: [`LATEST_TIERED`].  v10: timeout, for reads from tiered storage.
//! v11: [`EARLIEST_PENDING_UPLOAD`].

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 2, name: "ListOffsets", min: 1, max: 11, advertised_min: 1, flexible_from: 6 };

/// The `replica_id` of a debugging tool, which a follower answers too.
pub const DEBUGGING_REPLICA: i32 = -2;

/// The `timestamp` that asks for the high watermark, or the last stable offset with read_committed.
pub const LATEST: i64 = -1;
/// The `timestamp` that asks for the log start offset.
pub const EARLIEST: i64 = -2;
/// The `timestamp` that asks for the record with the largest timestamp. Since v7.
pub const MAX_TIMESTAMP: i64 = -3;
/// The `timestamp` that asks for the first offset on the local disk. Since v8.
pub const EARLIEST_LOCAL: i64 = -4;
/// The `timestamp` that asks for the last offset in tiered storage. Since v9.
pub const LATEST_TIERED: i64 = -5;
/// The `timestamp` that asks for the first offset that is not in tiered storage yet. Since v11.
pub const EARLIEST_PENDING_UPLOAD: i64 = -6;

messages! {
    /// Asks for offsets by time.
    ListOffsetsRequest, flexible 6 {
        /// The id of the requesting broker, -1 for clients, or -2 for debugging tools.
        replica_id: i32 => 0+;
        /// The isolation level: 0 is read_uncommitted, 1 is read_committed.
        isolation_level: i8 => 2+;
        /// One entry for each topic.
        topics: Vec<ListOffsetsTopic> => 0+;
        /// The most milliseconds to wait for tiered storage.
        timeout_ms: i32 => 10+ ignorable;
    }

    /// One topic of the request.
    ListOffsetsTopic, flexible 6 {
        /// The topic's name.
        name: String => 0+;
        /// The topic's partitions.
        partitions: Vec<ListOffsetsPartition> => 0+;
    }

    /// One partition of the request.
    ListOffsetsPartition, flexible 6 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// The leader's epoch as the client knows it, or -1.
        current_leader_epoch: i32 => 4+ ignorable, default -1;
        /// The time to look up in milliseconds since 1970, or a constant such as `LATEST`.
        timestamp: i64 => 0+;
    }

    /// The offsets.
    ListOffsetsResponse, flexible 6 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 2+ ignorable;
        /// One entry for each topic.
        topics: Vec<ListOffsetsTopicResponse> => 0+;
    }

    /// A topic's offsets.
    ListOffsetsTopicResponse, flexible 6 {
        /// The topic's name.
        name: String => 0+;
        /// The topic's partitions.
        partitions: Vec<ListOffsetsPartitionResponse> => 0+;
    }

    /// A partition's offset.
    ListOffsetsPartitionResponse, flexible 6 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// The partition's error.
        error_code: ErrorCode => 0+;
        /// The timestamp of the record that was found, or -1.
        timestamp: i64 => 1+, default -1;
        /// The offset, or -1.
        offset: i64 => 1+, default -1;
        /// The epoch in which the found record was appended, or -1.
        leader_epoch: i32 => 4+, default -1;
    }
}
