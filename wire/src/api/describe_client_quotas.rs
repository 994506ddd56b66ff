//! DescribeClientQuotas · key 48 · v0–1
//!
//! KIP-546.  v1: flexible.

use super::Api;
use crate::CompactString;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api = Api {
    key: 48,
    name: "DescribeClientQuotas",
    min: 0,
    max: 1,
    advertised_min: 0,
    flexible_from: 1,
};

/// The match type for the entity with the given name.
pub const MATCH_EXACT: i8 = 0;
/// The match type for the default entity.
pub const MATCH_DEFAULT: i8 = 1;
/// The match type for every entity of a type.
pub const MATCH_ANY: i8 = 2;

messages! {
    /// Lists the quotas of the entities that match a filter.
    DescribeClientQuotasRequest, flexible 1 {
        /// Conditions that an entity must all meet.
        components: Vec<ComponentData> => 0+;
        /// Leave out entities that have further types.
        strict: bool => 0+;
    }

    /// A condition on one part of an entity.
    ComponentData, flexible 1 {
        /// The entity type: `user`, `client-id` or `ip`.
        entity_type: String => 0+;
        /// How to match the name: 0 the given name, 1 the default entity, 2 any name.
        match_type: i8 => 0+;
        /// The name for match type 0, otherwise null.
        r#match: Option<String> => 0+, null 0+, default Some(String::new());
    }

    /// The answer to a [`DescribeClientQuotasRequest`].
    DescribeClientQuotasResponse, flexible 1 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// The error, if any.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+, default Some(String::new());
        /// One entry for each entity.
        entries: Option<Vec<EntryData>> => 0+, null 0+, default Some(Vec::new());
    }

    /// An entity and its quotas.
    EntryData, flexible 1 {
        /// The parts that identify the entity.
        entity: Vec<EntityData> => 0+;
        /// The entity's quotas.
        values: Vec<ValueData> => 0+;
    }

    /// One part of an entity.
    EntityData, flexible 1 {
        /// The entity type: `user`, `client-id` or `ip`.
        entity_type: CompactString => 0+;
        /// The name; null is the default entity of the type.
        entity_name: Option<String> => 0+, null 0+, default Some(String::new());
    }

    /// A quota.
    ValueData, flexible 1 {
        /// The quota's name, such as `producer_byte_rate`.
        key: CompactString => 0+;
        /// The limit, in the quota's own unit.
        value: f64 => 0+;
    }
}
