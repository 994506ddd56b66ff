//! UnregisterBroker · key 64 · v0
//!
//! To the active controller (KIP-631).

use super::Api;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 64, name: "UnregisterBroker", min: 0, max: 0, advertised_min: 0, flexible_from: 0 };

/// The response: an error code and a message.
pub type UnregisterBrokerResponse = super::quorum::StatusResponse;

messages! {
    /// Removes a broker from the cluster's metadata.
    UnregisterBrokerRequest, flexible 0 {
        /// The broker's node id.
        broker_id: i32 => 0+;
    }
}
