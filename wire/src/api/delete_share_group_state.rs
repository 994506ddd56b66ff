//! DeleteShareGroupState · key 86 · v0 (KIP-932)

use super::Api;
use crate::message::messages;
use crate::uuid::Uuid;

pub use super::share_state::StateResponse as DeleteShareGroupStateResponse;

/// The API's key and versions.
pub const API: Api = Api {
    key: 86,
    name: "DeleteShareGroupState",
    min: 0,
    max: 0,
    advertised_min: 0,
    flexible_from: 0,
};

messages! {
    /// Asks the share coordinator to delete the state of share partitions.
    DeleteShareGroupStateRequest, flexible 0 {
        /// The group id.
        group_id: String => 0+;
        /// One entry for each topic.
        topics: Vec<DeleteStateData> => 0+;
    }

    /// The partitions of a topic.
    DeleteStateData, flexible 0 {
        /// The topic's id.
        topic_id: Uuid => 0+;
        /// The topic's partitions.
        partitions: Vec<PartitionData> => 0+;
    }

    /// A partition whose state is to be deleted.
    PartitionData, flexible 0 {
        /// The partition index.
        partition: i32 => 0+;
    }
}
