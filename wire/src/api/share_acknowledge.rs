//! ShareAcknowledge · key 79 · v1–2 (KIP-932)
//!
//! v2: a member can renew its locks (KIP-1222).

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;
use crate::uuid::Uuid;

pub use super::leader::{LeaderIdAndEpoch, NodeEndpoint};

/// The API's key and versions.
pub const API: Api =
    Api { key: 79, name: "ShareAcknowledge", min: 1, max: 2, advertised_min: 1, flexible_from: 0 };

/// The session epoch with which a ShareFetch request opens a share session.
pub const SESSION_OPEN: i32 = 0;
/// The session epoch with which a request closes its share session.
pub const SESSION_CLOSE: i32 = -1;

/// The acknowledge type of an offset that has no record.
pub const ACK_GAP: i8 = 0;
/// The acknowledge type of a record that was processed.
pub const ACK_ACCEPT: i8 = 1;
/// The acknowledge type of a record that should be delivered again.
pub const ACK_RELEASE: i8 = 2;
/// The acknowledge type of a record that cannot be processed, and must not be delivered again.
pub const ACK_REJECT: i8 = 3;
/// The acknowledge type of a record whose lock should start anew. Since v2.
pub const ACK_RENEW: i8 = 4;

messages! {
    /// Tells a partition's leader what became of acquired records, without fetching more.
    ShareAcknowledgeRequest, flexible 0 {
        /// The group id.
        group_id: Option<String> => 0+, null 0+;
        /// The member id.
        member_id: Option<String> => 0+, null 0+;
        /// The request's number in its session, or `SESSION_OPEN` or `SESSION_CLOSE`.
        share_session_epoch: i32 => 0+;
        /// Whether some acknowledgements have the type `ACK_RENEW`.
        is_renew_ack: bool => 2+;
        /// One entry for each topic.
        topics: Vec<AcknowledgeTopic> => 0+;
    }

    /// The acknowledgements for a topic.
    AcknowledgeTopic, flexible 0 {
        /// The topic's id.
        topic_id: Uuid => 0+;
        /// The topic's partitions.
        partitions: Vec<AcknowledgePartition> => 0+;
    }

    /// The acknowledgements for a partition.
    AcknowledgePartition, flexible 0 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// The acknowledgements, in ascending order of offsets.
        acknowledgement_batches: Vec<AcknowledgementBatch> => 0+;
    }

    /// What became of a range of offsets.
    AcknowledgementBatch, flexible 0 {
        /// The first offset.
        first_offset: i64 => 0+;
        /// The last offset, inclusive.
        last_offset: i64 => 0+;
        /// One `ACK_*` type for the whole range, or one for each offset.
        acknowledge_types: Vec<i8> => 0+;
    }

    /// The result for each partition.
    ShareAcknowledgeResponse, flexible 0 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// The error code.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+;
        /// For how many milliseconds acquired records stay locked.
        acquisition_lock_timeout_ms: i32 => 2+ ignorable;
        /// One entry for each topic.
        responses: Vec<ShareAcknowledgeTopicResponse> => 0+;
        /// The addresses of the leaders that the response names.
        node_endpoints: Vec<NodeEndpoint> => 0+;
    }

    /// The results for a topic.
    ShareAcknowledgeTopicResponse, flexible 0 {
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
        /// The partition's leader, if the error says that it is another broker.
        current_leader: LeaderIdAndEpoch => 0+;
    }
}
