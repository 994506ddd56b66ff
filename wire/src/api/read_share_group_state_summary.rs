//! ReadShareGroupStateSummary · key 87 · v0–1 (KIP-932)
//!
//! v1: the number of records that are done (KIP-1226).

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;
use crate::uuid::Uuid;

pub use super::share_state::ReadRequest as ReadShareGroupStateSummaryRequest;

/// The API's key and versions.
pub const API: Api = Api {
    key: 87,
    name: "ReadShareGroupStateSummary",
    min: 0,
    max: 1,
    advertised_min: 0,
    flexible_from: 0,
};

messages! {
    /// The stored state of share partitions, without its batches.
    ReadShareGroupStateSummaryResponse, flexible 0 {
        /// One entry for each topic.
        results: Vec<ReadStateSummaryResult> => 0+;
    }

    /// The results for a topic.
    ReadStateSummaryResult, flexible 0 {
        /// The topic's id.
        topic_id: Uuid => 0+;
        /// The topic's partitions.
        partitions: Vec<PartitionResult> => 0+;
    }

    /// The summary of a share partition.
    PartitionResult, flexible 0 {
        /// The partition index.
        partition: i32 => 0+;
        /// The error code.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+;
        /// The state epoch, which rises when the state is initialized or reset.
        state_epoch: i32 => 0+;
        /// The leader epoch of the partition.
        leader_epoch: i32 => 0+;
        /// The offset below which all records are done, or -1 if there is none yet.
        start_offset: i64 => 0+;
        /// How many records from the start offset on are done, or -1 if that is unknown.
        delivery_complete_count: i32 => 1+ ignorable, default -1;
    }
}
