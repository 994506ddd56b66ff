//! BrokerRegistration · key 62 · v0–4
//!
//! Broker to controller (KIP-631).  v2: log directories.  v3: the previous epoch (KIP-966).
//! v4: features whose lowest level is 0.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;
use crate::uuid::Uuid;

/// The API's key and versions.
pub const API: Api = Api {
    key: 62,
    name: "BrokerRegistration",
    min: 0,
    max: 4,
    advertised_min: 0,
    flexible_from: 0,
};

messages! {
    /// Registers a broker.
    BrokerRegistrationRequest, flexible 0 {
        /// The broker's node id.
        broker_id: i32 => 0+;
        /// The id of the cluster that the broker expects to join.
        cluster_id: String => 0+;
        /// Distinguishes this process from other processes with the same node id.
        incarnation_id: Uuid => 0+;
        /// The addresses of the broker's listeners.
        listeners: Vec<Listener> => 0+;
        /// The feature levels that the broker supports.
        features: Vec<Feature> => 0+;
        /// The broker's rack, or null.
        rack: Option<String> => 0+, null 0+;
        /// Whether the broker is still migrating from ZooKeeper.
        is_migrating_zk_broker: bool => 1+;
        /// The ids of the broker's log directories.
        log_dirs: Vec<Uuid> => 2+ ignorable;
        /// The broker's previous epoch if it has lost no data since, or else -1.
        previous_broker_epoch: i64 => 3+ ignorable, default -1;
    }

    /// An address of a broker.
    Listener, flexible 0 {
        /// The listener's name.
        name: String => 0+;
        /// Host name or address.
        host: String => 0+;
        /// Port.
        port: u16 => 0+;
        /// The listener's security protocol. 0 is PLAINTEXT.
        security_protocol: i16 => 0+;
    }

    /// The supported levels of a feature.
    Feature, flexible 0 {
        /// The feature's name.
        name: String => 0+;
        /// Lowest level.
        min_supported_version: i16 => 0+;
        /// Highest level.
        max_supported_version: i16 => 0+;
    }

    /// The result of a registration.
    BrokerRegistrationResponse, flexible 0 {
        /// For how many milliseconds the sender is throttled.
        throttle_time_ms: i32 => 0+;
        /// The error of the whole request.
        error_code: ErrorCode => 0+;
        /// The epoch that the broker names in later requests.
        broker_epoch: i64 => 0+, default -1;
    }
}
