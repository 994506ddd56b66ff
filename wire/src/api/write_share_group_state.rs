//! WriteShareGroupState · key 85 · v0–1 (KIP-932)
//!
//! v1: the number of records that are done (KIP-1226).

use super::Api;
use crate::message::messages;
use crate::uuid::Uuid;

pub use super::share_state::{StateBatch, StateResponse as WriteShareGroupStateResponse};

/// The API's key and versions.
pub const API: Api = Api {
    key: 85,
    name: "WriteShareGroupState",
    min: 0,
    max: 1,
    advertised_min: 0,
    flexible_from: 0,
};

messages! {
    /// Asks the share coordinator to merge changes into the state of share partitions.
    WriteShareGroupStateRequest, flexible 0 {
        /// The group id.
        group_id: String => 0+;
        /// One entry for each topic.
        topics: Vec<WriteStateData> => 0+;
    }

    /// The changes for a topic.
    WriteStateData, flexible 0 {
        /// The topic's id.
        topic_id: Uuid => 0+;
        /// The topic's partitions.
        partitions: Vec<PartitionData> => 0+;
    }

    /// The changes for a share partition.
    PartitionData, flexible 0 {
        /// The partition index.
        partition: i32 => 0+;
        /// The state epoch, which rises when the state is initialized or reset.
        state_epoch: i32 => 0+;
        /// The leader epoch of the partition.
        leader_epoch: i32 => 0+;
        /// The new start offset, or -1 to keep the stored one.
        start_offset: i64 => 0+;
        /// How many records from the start offset on are done, or -1 if that is unknown.
        delivery_complete_count: i32 => 1+ ignorable, default -1;
        /// The states of ranges of offsets.
        state_batches: Vec<StateBatch> => 0+;
    }
}
