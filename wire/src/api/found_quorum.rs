//! FoundQuorum · key 10000 · v0
//!
//! Ringlog's own API, which Kafka does not have. Controllers with empty data directories use it to
//! form a new cluster. A controller serves it only until it belongs to a cluster.

use super::Api;
use crate::message::messages;
use crate::uuid::Uuid;

/// The API's key and versions.
pub const API: Api =
    Api { key: 10000, name: "FoundQuorum", min: 0, max: 0, advertised_min: 0, flexible_from: 0 };

messages! {
    /// Asks a controller who it is.
    FoundQuorumRequest, flexible 0 {
        /// The sender's node id.
        node_id: i32 => 0+;
    }

    /// Describes a controller that belongs to no cluster yet.
    FoundQuorumResponse, flexible 0 {
        /// Its node id.
        node_id: i32 => 0+;
        /// The id that its data directory will get.
        directory_id: Uuid => 0+;
        /// The voters that it was configured with, as `ID@HOST:PORT,…` in the order of their ids.
        voters: String => 0+;
        /// The cluster id that it was configured with.
        cluster_id: Option<String> => 0+, null 0+;
    }
}
