//! EndQuorumEpoch · key 54 · v1
//!
//! From a leader that resigns to the other voters (KIP-595). The response is
//! [`super::quorum::EpochResponse`].

use super::Api;
use super::quorum::Listener;
use crate::message::messages;
use crate::uuid::Uuid;

/// The API's key and versions.
pub const API: Api =
    Api { key: 54, name: "EndQuorumEpoch", min: 1, max: 1, advertised_min: 1, flexible_from: 1 };

messages! {
    /// Announces that a leader has resigned.
    EndQuorumEpochRequest, flexible 1 {
        /// The cluster's id.
        cluster_id: Option<String> => 0+, null 0+;
        /// The metadata topic.
        topics: Vec<EndTopic> => 0+;
        /// The leader's addresses.
        leader_endpoints: Vec<Listener> => 1+;
    }

    /// The metadata topic in a request.
    EndTopic, flexible 0 {
        /// The topic's name.
        topic_name: String => 0+;
        /// Its only partition.
        partitions: Vec<End> => 0+;
    }

    /// The epoch that ends.
    End, flexible 0 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// The leader's node id.
        leader_id: i32 => 0+;
        /// The epoch.
        leader_epoch: i32 => 0+;
        /// The voters in the order in which they should try to become the leader.
        preferred_candidates: Vec<Candidate> => 1+;
    }

    /// A possible successor.
    Candidate, flexible 0 {
        /// Its node id.
        candidate_id: i32 => 1+;
        /// Its directory id.
        candidate_directory_id: Uuid => 1+;
    }
}
