//! AlterConfigs · key 33 · v0–2
//!
//! v2: flexible.  Replaces all the settings of a resource; IncrementalAlterConfigs changes some.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 33, name: "AlterConfigs", min: 0, max: 2, advertised_min: 0, flexible_from: 2 };

messages! {
    /// Asks for settings to be replaced.
    AlterConfigsRequest, flexible 2 {
        /// The resources and their new settings.
        resources: Vec<AlterConfigsResource> => 0+;
        /// Whether to only validate the request, without making any change.
        validate_only: bool => 0+;
    }

    /// One resource's new settings.
    AlterConfigsResource, flexible 2 {
        /// The resource type, such as 2 for a topic or 4 for a broker.
        resource_type: i8 => 0+;
        /// The resource's name.
        resource_name: String => 0+;
        /// All settings of the resource. Settings that are not listed are deleted.
        configs: Vec<AlterableConfig> => 0+;
    }

    /// One setting.
    AlterableConfig, flexible 2 {
        /// The setting's name.
        name: String => 0+;
        /// The setting's value.
        value: Option<String> => 0+, null 0+, default Some(String::new());
    }

    /// The response to an AlterConfigs request.
    AlterConfigsResponse, flexible 2 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// One result for each resource.
        responses: Vec<AlterConfigsResourceResponse> => 0+;
    }

    /// The result for one resource.
    AlterConfigsResourceResponse, flexible 2 {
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
