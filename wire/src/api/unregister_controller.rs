//! UnregisterController · key 94 · v0
//!
//! To the active controller, from Kafka 4.4 on.

use super::Api;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api = Api {
    key: 94,
    name: "UnregisterController",
    min: 0,
    max: 0,
    advertised_min: 0,
    flexible_from: 0,
};

/// The response: an error code and a message.
pub type UnregisterControllerResponse = super::quorum::StatusResponse;

messages! {
    /// Removes a controller's registration from the cluster's metadata.
    UnregisterControllerRequest, flexible 0 {
        /// The controller's node id.
        controller_id: i32 => 0+;
    }
}
