//! IncrementalAlterConfigs · key 44 · v0–1
//!
//! v1: flexible.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api = Api {
    key: 44,
    name: "IncrementalAlterConfigs",
    min: 0,
    max: 1,
    advertised_min: 0,
    flexible_from: 1,
};

messages! {
    /// Asks for settings to be changed.
    IncrementalAlterConfigsRequest, flexible 1 {
        /// The resources and the changes to their settings.
        resources: Vec<AlterConfigsResource> => 0+;
        /// Whether to only validate the request, without making any change.
        validate_only: bool => 0+;
    }

    /// One resource's changes.
    AlterConfigsResource, flexible 1 {
        /// The resource type: 2 topic, 4 broker, 8 broker logger, 16 client metrics, 32 group.
        resource_type: i8 => 0+;
        /// The resource's name.
        resource_name: String => 0+;
        /// The changes.
        configs: Vec<AlterableConfig> => 0+;
    }

    /// One change.
    AlterableConfig, flexible 1 {
        /// The setting's name.
        name: String => 0+;
        /// The operation: 0 set, 1 delete, 2 append to the list, 3 remove from the list.
        config_operation: i8 => 0+;
        /// The value to set, or the list items to append or remove.
        value: Option<String> => 0+, null 0+, default Some(String::new());
    }

    /// The response to an IncrementalAlterConfigs request.
    IncrementalAlterConfigsResponse, flexible 1 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// One result for each resource.
        responses: Vec<AlterConfigsResourceResponse> => 0+;
    }

    /// The result for one resource.
    AlterConfigsResourceResponse, flexible 1 {
        /// The resource's error.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+, default Some(String::new());
        /// The resource type, as in the request.
        resource_type: i8 => 0+;
        /// The resource's name, as in the request.
        resource_name: String => 0+;
    }
}
