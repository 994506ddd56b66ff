//! ListConfigResources · key 74 · v0–1
//!
//! v0: client metrics subscriptions only, as ListClientMetricsResources.  v1: every kind.

use super::Api;
use crate::CompactString;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api = Api {
    key: 74,
    name: "ListConfigResources",
    min: 0,
    max: 1,
    advertised_min: 0,
    flexible_from: 0,
};

messages! {
    /// Asks for the resources that have settings.
    ListConfigResourcesRequest, flexible 0 {
        /// The resource types to list. An empty list means all types.
        resource_types: Vec<i8> => 1+;
    }

    /// The resources that have settings.
    ListConfigResourcesResponse, flexible 0 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// The error code of the whole request.
        error_code: ErrorCode => 0+;
        /// The resources.
        config_resources: Vec<ConfigResource> => 0+;
    }

    /// A resource that has settings.
    ConfigResource, flexible 0 {
        /// The resource's name.
        resource_name: CompactString => 0+;
        /// The resource type: 2 topic, 4 broker, 8 broker logger, 16 client metrics, 32 group.
        resource_type: i8 => 1+ ignorable, default 16;
    }
}
