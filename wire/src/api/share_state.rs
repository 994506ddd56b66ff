//! The structs that several of the share coordinator's five APIs have in common (KIP-932).

use crate::error::ErrorCode;
use crate::message::messages;
use crate::uuid::Uuid;

messages! {
    /// Asks for the state of share partitions, or for its summary.
    ReadRequest, flexible 0 {
        /// The group id.
        group_id: String => 0+;
        /// One entry for each topic.
        topics: Vec<ReadStateData> => 0+;
    }

    /// The partitions of a topic.
    ReadStateData, flexible 0 {
        /// The topic's id.
        topic_id: Uuid => 0+;
        /// The topic's partitions.
        partitions: Vec<ReadPartition> => 0+;
    }

    /// A partition whose state is wanted.
    ReadPartition, flexible 0 {
        /// The partition index.
        partition: i32 => 0+;
        /// The leader epoch of the partition.
        leader_epoch: i32 => 0+;
    }

    /// The response to a request that initializes, writes or deletes state.
    StateResponse, flexible 0 {
        /// One entry for each topic.
        results: Vec<StateResult> => 0+;
    }

    /// The results for a topic.
    StateResult, flexible 0 {
        /// The topic's id.
        topic_id: Uuid => 0+;
        /// The topic's partitions.
        partitions: Vec<PartitionResult> => 0+;
    }

    /// The result for a share partition.
    PartitionResult, flexible 0 {
        /// The partition index.
        partition: i32 => 0+;
        /// The error code.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+;
    }

    /// The stored state of a range of offsets.
    StateBatch, flexible 0 {
        /// The first offset.
        first_offset: i64 => 0+;
        /// The last offset, inclusive.
        last_offset: i64 => 0+;
        /// 0 for available, 2 for acknowledged, or 4 for archived records.
        delivery_state: i8 => 0+;
        /// How often each of the records was delivered.
        delivery_count: i16 => 0+;
    }
}
