//! InitializeShareGroupState · key 83 · v0 (KIP-932)

use super::Api;
use crate::message::messages;
use crate::uuid::Uuid;

pub use super::share_state::StateResponse as InitializeShareGroupStateResponse;

/// The API's key and versions.
pub const API: Api = Api {
    key: 83,
    name: "InitializeShareGroupState",
    min: 0,
    max: 0,
    advertised_min: 0,
    flexible_from: 0,
};

messages! {
    /// Asks the share coordinator to create or reset the state of share partitions.
    InitializeShareGroupStateRequest, flexible 0 {
        /// The group id.
        group_id: String => 0+;
        /// One entry for each topic.
        topics: Vec<InitializeStateData> => 0+;
    }

    /// The partitions of a topic.
    InitializeStateData, flexible 0 {
        /// The topic's id.
        topic_id: Uuid => 0+;
        /// The topic's partitions.
        partitions: Vec<PartitionData> => 0+;
    }

    /// The new state of a share partition.
    PartitionData, flexible 0 {
        /// The partition index.
        partition: i32 => 0+;
        /// The state epoch, which rises when the state is initialized or reset.
        state_epoch: i32 => 0+;
        /// The offset below which all records are done, or -1 if there is none yet.
        start_offset: i64 => 0+;
    }
}
