//! OffsetCommit · key 8 · v2–10
//!
//! v3: throttle time.  v4: the broker responds before it throttles.  v5: no retention time any
//! more.  v6: leader epochs.  v7: static members.  v8: flexible. v9: member epochs of the new
//! consumer protocol (KIP-848).  v10: topic ids in place of names.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;
use crate::uuid::Uuid;

/// The API's key and versions.
pub const API: Api =
    Api { key: 8, name: "OffsetCommit", min: 2, max: 10, advertised_min: 2, flexible_from: 8 };

messages! {
    /// Commits a group's offsets.
    OffsetCommitRequest, flexible 8 {
        /// The group id.
        group_id: String => 0+;
        /// The generation or the member epoch, or -1 from a client that is not a member.
        generation_id_or_member_epoch: i32 => 1+ ignorable, default -1;
        /// The member id, or empty.
        member_id: String => 1+ ignorable;
        /// The `group.instance.id` of a static member, or null.
        group_instance_id: Option<String> => 7+, null 7+;
        /// For how long the offsets are kept, in milliseconds; -1 leaves it to the broker.
        retention_time_ms: i64 => 2-4 ignorable, default -1;
        /// One entry for each topic.
        topics: Vec<OffsetCommitRequestTopic> => 0+;
    }

    /// The offsets to commit for one topic.
    OffsetCommitRequestTopic, flexible 8 {
        /// The topic's name.
        name: String => 0-9 ignorable;
        /// The topic's id.
        topic_id: Uuid => 10+ ignorable;
        /// The topic's partitions.
        partitions: Vec<OffsetCommitRequestPartition> => 0+;
    }

    /// The offset to commit for one partition.
    OffsetCommitRequestPartition, flexible 8 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// The offset of the next record to read.
        committed_offset: i64 => 0+;
        /// The leader epoch of the last record read, or -1.
        committed_leader_epoch: i32 => 6+ ignorable, default -1;
        /// A string that the client stores with the offset.
        committed_metadata: Option<String> => 0+, null 0+, default Some(String::new());
    }

    /// The response to an OffsetCommit request.
    OffsetCommitResponse, flexible 8 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 3+ ignorable;
        /// One entry for each topic.
        topics: Vec<OffsetCommitResponseTopic> => 0+;
    }

    /// The result for one topic.
    OffsetCommitResponseTopic, flexible 8 {
        /// The topic's name.
        name: String => 0-9 ignorable;
        /// The topic's id.
        topic_id: Uuid => 10+ ignorable;
        /// The topic's partitions.
        partitions: Vec<OffsetCommitResponsePartition> => 0+;
    }

    /// The result for one partition.
    OffsetCommitResponsePartition, flexible 8 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// The partition's error.
        error_code: ErrorCode => 0+;
    }
}
