//! ControllerRegistration · key 70 · v0
//!
//! From every controller to the active one (KIP-919). The response is
//! [`super::quorum::StatusResponse`].

use super::Api;
use super::broker_registration::{Feature, Listener};
use crate::message::messages;
use crate::uuid::Uuid;

/// The API's key and versions.
pub const API: Api = Api {
    key: 70,
    name: "ControllerRegistration",
    min: 0,
    max: 0,
    advertised_min: 0,
    flexible_from: 0,
};

messages! {
    /// Tells the cluster a controller's addresses and features.
    ControllerRegistrationRequest, flexible 0 {
        /// The controller's node id.
        controller_id: i32 => 0+;
        /// A random id that changes with every start of the process.
        incarnation_id: Uuid => 0+;
        /// Whether the controller is configured for a migration from ZooKeeper.
        zk_migration_ready: bool => 0+;
        /// The controller's addresses.
        listeners: Vec<Listener> => 0+;
        /// The feature levels that it supports.
        features: Vec<Feature> => 0+;
    }
}
