//! BeginQuorumEpoch · key 53 · v1
//!
//! From a leader to the other voters (KIP-595). The response is [`super::quorum::EpochResponse`].

use super::Api;
use super::quorum::{Listener, SharedCommit};
use crate::message::messages;
use crate::uuid::Uuid;

/// The API's key and versions.
pub const API: Api =
    Api { key: 53, name: "BeginQuorumEpoch", min: 1, max: 1, advertised_min: 1, flexible_from: 1 };

messages! {
    /// Announces a leader.
    BeginQuorumEpochRequest, flexible 1 {
        /// The cluster's id.
        cluster_id: Option<String> => 0+, null 0+;
        /// The node id of the voter that is told.
        voter_id: i32 => 1+, default -1;
        /// The metadata topic.
        topics: Vec<BeginTopic> => 0+;
        /// The leader's addresses.
        leader_endpoints: Vec<Listener> => 1+;
        /// Ringlog's own field, which Kafka ignores.
        shared_commit: SharedCommit => 1+ ignorable, tag 10020, default SharedCommit::default();
    }

    /// The metadata topic in a request.
    BeginTopic, flexible 0 {
        /// The topic's name.
        topic_name: String => 0+;
        /// Its only partition.
        partitions: Vec<Begin> => 0+;
    }

    /// The leader and its epoch.
    Begin, flexible 0 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// The directory id of the voter that is told.
        voter_directory_id: Uuid => 1+;
        /// The leader's node id.
        leader_id: i32 => 0+;
        /// The epoch.
        leader_epoch: i32 => 0+;
    }
}
