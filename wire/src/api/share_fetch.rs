//! ShareFetch · key 78 · v1–2 (KIP-932)
//!
//! v2: a strict limit on the number of records (KIP-1206); a member can renew its locks (KIP-1222).
//!
//! Brokers write responses with [`ResponseWriter`], which does not copy the records.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;
use crate::uuid::Uuid;

mod write;

pub use super::consumer_group_heartbeat::TopicPartitions as ForgottenTopic;
pub use super::leader::{LeaderIdAndEpoch, NodeEndpoint};
pub use super::share_acknowledge::{
    ACK_ACCEPT, ACK_GAP, ACK_REJECT, ACK_RELEASE, ACK_RENEW,
    AcknowledgePartition as FetchPartition, AcknowledgeTopic as FetchTopic, AcknowledgementBatch,
    SESSION_CLOSE, SESSION_OPEN,
};
pub use write::{PartitionResult, ResponseWriter};

/// The API's key and versions.
pub const API: Api =
    Api { key: 78, name: "ShareFetch", min: 1, max: 2, advertised_min: 1, flexible_from: 0 };

/// The acquire mode in which the broker may exceed `max_records` to finish a batch.
pub const ACQUIRE_BATCH_OPTIMIZED: i8 = 0;
/// The acquire mode in which the broker never exceeds `max_records`.
pub const ACQUIRE_RECORD_LIMIT: i8 = 1;

messages! {
    /// Acquires records for a member of a share group, and acknowledges earlier ones.
    ShareFetchRequest, flexible 0 {
        /// The group id.
        group_id: Option<String> => 0+, null 0+;
        /// The member id.
        member_id: Option<String> => 0+, null 0+;
        /// The request's number in its session, or `SESSION_OPEN` or `SESSION_CLOSE`.
        share_session_epoch: i32 => 0+;
        /// For how many milliseconds the broker may wait for records.
        max_wait_ms: i32 => 0+;
        /// How many bytes the broker should wait for.
        min_bytes: i32 => 0+;
        /// The most bytes of records that the client wants.
        max_bytes: i32 => 0+, default i32::MAX;
        /// The most records that the client wants. See `share_acquire_mode`.
        max_records: i32 => 1+;
        /// How many records the client would like in each acquired range.
        batch_size: i32 => 1+;
        /// [`ACQUIRE_BATCH_OPTIMIZED`] or [`ACQUIRE_RECORD_LIMIT`].
        share_acquire_mode: i8 => 2+ ignorable;
        /// Whether some acknowledgements have the type `ACK_RENEW`.
        is_renew_ack: bool => 2+;
        /// One entry for each topic.
        topics: Vec<FetchTopic> => 0+;
        /// The partitions that leave the session.
        forgotten_topics_data: Vec<ForgottenTopic> => 0+;
    }

    /// The acquired records, and the results of the acknowledgements.
    ShareFetchResponse, flexible 0 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// The error code.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+;
        /// For how many milliseconds acquired records stay locked.
        acquisition_lock_timeout_ms: i32 => 1+;
        /// One entry for each topic.
        responses: Vec<ShareFetchableTopicResponse> => 0+;
        /// The addresses of the leaders that the response names.
        node_endpoints: Vec<NodeEndpoint> => 0+;
    }

    /// The results for a topic.
    ShareFetchableTopicResponse, flexible 0 {
        /// The topic's id.
        topic_id: Uuid => 0+;
        /// The topic's partitions.
        partitions: Vec<PartitionData> => 0+;
    }

    /// The result for a partition.
    PartitionData, flexible 0 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// The error code.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+;
        /// The error code of the partition's acknowledgements.
        acknowledge_error_code: ErrorCode => 0+;
        /// The error message of the acknowledgements, if any.
        acknowledge_error_message: Option<String> => 0+, null 0+;
        /// The partition's leader, if the error says that it is another broker.
        current_leader: LeaderIdAndEpoch => 0+;
        /// Whole record batches. They may hold records that were not acquired.
        records: Vec<u8> => 0+;
        /// The ranges of offsets that are now locked for the member.
        acquired_records: Vec<AcquiredRecords> => 0+;
    }

    /// A range of offsets that are locked for the member.
    AcquiredRecords, flexible 0 {
        /// The first offset.
        first_offset: i64 => 0+;
        /// The last offset, inclusive.
        last_offset: i64 => 0+;
        /// How often each of the records was delivered.
        delivery_count: i16 => 0+;
    }
}
