//! AlterClientQuotas · key 49 · v0–1
//!
//! KIP-546.  v1: flexible.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 49, name: "AlterClientQuotas", min: 0, max: 1, advertised_min: 0, flexible_from: 1 };

messages! {
    /// Sets and removes quotas.
    AlterClientQuotasRequest, flexible 1 {
        /// One entry for each entity.
        entries: Vec<EntryData> => 0+;
        /// Whether to only validate the request, without making any change.
        validate_only: bool => 0+;
    }

    /// An entity and its quotas.
    EntryData, flexible 1 {
        /// The parts that identify the entity.
        entity: Vec<EntityData> => 0+;
        /// The changes to the entity's quotas.
        ops: Vec<OpData> => 0+;
    }

    /// One part of an entity.
    EntityData, flexible 1 {
        /// The entity type: `user`, `client-id` or `ip`.
        entity_type: String => 0+;
        /// The name; null is the default entity of the type.
        entity_name: Option<String> => 0+, null 0+, default Some(String::new());
    }

    /// A change to one quota.
    OpData, flexible 1 {
        /// The quota's name, such as `producer_byte_rate`.
        key: String => 0+;
        /// The limit, in the quota's own unit.
        value: f64 => 0+;
        /// Remove the quota instead of setting it.
        remove: bool => 0+;
    }

    /// The answer to an [`AlterClientQuotasRequest`].
    AlterClientQuotasResponse, flexible 1 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// One entry for each entity.
        entries: Vec<EntryResult> => 0+;
    }

    /// Whether an entity's quotas were changed.
    EntryResult, flexible 1 {
        /// The error, if any.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+, default Some(String::new());
        /// The parts that identify the entity.
        entity: Vec<EntityData> => 0+;
    }
}
