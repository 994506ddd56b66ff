//! AllocateProducerIds · key 67 · v0
//!
//! Broker to controller (KIP-730).

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api = Api {
    key: 67,
    name: "AllocateProducerIds",
    min: 0,
    max: 0,
    advertised_min: 0,
    flexible_from: 0,
};

messages! {
    /// Asks for a block of unused producer ids.
    AllocateProducerIdsRequest, flexible 0 {
        /// The id of the broker that sends the request.
        broker_id: i32 => 0+;
        /// The broker epoch of the sender's registration.
        broker_epoch: i64 => 0+, default -1;
    }

    /// The allocated block of producer ids.
    AllocateProducerIdsResponse, flexible 0 {
        /// For how many milliseconds the sender is throttled.
        throttle_time_ms: i32 => 0+;
        /// The error of the whole request.
        error_code: ErrorCode => 0+;
        /// The first producer id of the block.
        producer_id_start: i64 => 0+;
        /// The number of producer ids in the block.
        producer_id_len: i32 => 0+;
    }
}
