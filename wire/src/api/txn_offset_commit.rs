//! TxnOffsetCommit · key 28 · v0–6
//!
//! v1: the broker responds before it throttles.  v2: leader epochs. v3: flexible; the member, so
//! that its group fences it (KIP-447).  v4: TRANSACTION_ABORTABLE. v5: the commit itself adds the
//! group to the transaction (KIP-890). v6: topic ids in place of names.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;
use crate::uuid::Uuid;

/// The API's key and versions.
pub const API: Api =
    Api { key: 28, name: "TxnOffsetCommit", min: 0, max: 6, advertised_min: 0, flexible_from: 3 };

/// The first version in which the commit itself adds the group to the transaction, so that clients
/// send no AddOffsetsToTxn.
pub const VERSION_THAT_ADDS_MIN: i16 = 5;

messages! {
    /// Commits a group's offsets as part of a transaction.
    TxnOffsetCommitRequest, flexible 3 {
        /// The transactional id.
        transactional_id: String => 0+;
        /// The group id.
        group_id: String => 0+;
        /// The producer id.
        producer_id: i64 => 0+;
        /// The producer epoch.
        producer_epoch: i16 => 0+;
        /// The generation or the member's epoch, or -1.
        generation_id_or_member_epoch: i32 => 3+, default -1;
        /// The member id, or empty.
        member_id: String => 3+;
        /// The `group.instance.id` of a static member, or null.
        group_instance_id: Option<String> => 3+, null 3+;
        /// One entry for each topic.
        topics: Vec<TxnOffsetCommitRequestTopic> => 0+;
    }

    /// The offsets to commit for one topic.
    TxnOffsetCommitRequestTopic, flexible 3 {
        /// The topic's name.
        name: String => 0-5 ignorable;
        /// The topic's id.
        topic_id: Uuid => 6+ ignorable;
        /// The topic's partitions.
        partitions: Vec<TxnOffsetCommitRequestPartition> => 0+;
    }

    /// The offset to commit for one partition.
    TxnOffsetCommitRequestPartition, flexible 3 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// The offset of the next record to read.
        committed_offset: i64 => 0+;
        /// The leader epoch of the last record read, or -1.
        committed_leader_epoch: i32 => 2+ ignorable, default -1;
        /// A string that the client stores with the offset.
        committed_metadata: Option<String> => 0+, null 0+, default Some(String::new());
    }

    /// The response to a TxnOffsetCommit request.
    TxnOffsetCommitResponse, flexible 3 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// One entry for each topic.
        topics: Vec<TxnOffsetCommitResponseTopic> => 0+;
    }

    /// The result for one topic.
    TxnOffsetCommitResponseTopic, flexible 3 {
        /// The topic's name.
        name: String => 0-5 ignorable;
        /// The topic's id.
        topic_id: Uuid => 6+ ignorable;
        /// The topic's partitions.
        partitions: Vec<TxnOffsetCommitResponsePartition> => 0+;
    }

    /// The result for one partition.
    TxnOffsetCommitResponsePartition, flexible 3 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// The partition's error.
        error_code: ErrorCode => 0+;
    }
}
