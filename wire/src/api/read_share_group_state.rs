//! ReadShareGroupState · key 84 · v0 (KIP-932)

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;
use crate::uuid::Uuid;

pub use super::share_state::{ReadRequest as ReadShareGroupStateRequest, StateBatch};

/// The API's key and versions.
pub const API: Api = Api {
    key: 84,
    name: "ReadShareGroupState",
    min: 0,
    max: 0,
    advertised_min: 0,
    flexible_from: 0,
};

messages! {
    /// The stored state of share partitions.
    ReadShareGroupStateResponse, flexible 0 {
        /// One entry for each topic.
        results: Vec<ReadStateResult> => 0+;
    }

    /// The results for a topic.
    ReadStateResult, flexible 0 {
        /// The topic's id.
        topic_id: Uuid => 0+;
        /// The topic's partitions.
        partitions: Vec<PartitionResult> => 0+;
    }

    /// The stored state of a share partition.
    PartitionResult, flexible 0 {
        /// The partition index.
        partition: i32 => 0+;
        /// The error code.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+;
        /// The state epoch, which rises when the state is initialized or reset.
        state_epoch: i32 => 0+;
        /// The offset below which all records are done, or -1 if there is none yet.
        start_offset: i64 => 0+;
        /// The states of ranges of offsets.
        state_batches: Vec<StateBatch> => 0+;
    }
}
