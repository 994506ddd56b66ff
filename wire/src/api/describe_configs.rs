//! DescribeConfigs · key 32 · v1–4
//!
//! v1: sources and synonyms.  v3: types and documentation.  v4: flexible.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 32, name: "DescribeConfigs", min: 1, max: 4, advertised_min: 1, flexible_from: 4 };

/// The resource type of a topic, in requests about settings and in `Config` records.
pub const RESOURCE_TOPIC: i8 = 2;

messages! {
    /// Asks for the effective settings of resources.
    DescribeConfigsRequest, flexible 4 {
        /// The resources to describe.
        resources: Vec<DescribeConfigsResource> => 0+;
        /// Whether to list every source that has a value, highest precedence first.
        include_synonyms: bool => 1+;
        /// Whether to return each setting's documentation.
        include_documentation: bool => 3+;
    }

    /// A resource and the settings to describe.
    DescribeConfigsResource, flexible 4 {
        /// The resource type: 2 topic, 4 broker, 8 broker logger, 16 client metrics, 32 group.
        resource_type: i8 => 0+;
        /// The resource's name.
        resource_name: String => 0+;
        /// The names of the settings to describe. Null or empty means all.
        configuration_keys: Option<Vec<String>> => 0+, null 0+, default Some(Vec::new());
    }

    /// The settings.
    DescribeConfigsResponse, flexible 4 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// One result for each resource.
        results: Vec<DescribeConfigsResult> => 0+;
    }

    /// One resource's settings.
    DescribeConfigsResult, flexible 4 {
        /// The resource's error.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+, default Some(String::new());
        /// The resource type, as in the request.
        resource_type: i8 => 0+;
        /// The resource's name, as in the request.
        resource_name: String => 0+;
        /// The settings.
        configs: Vec<DescribeConfigsResourceResult> => 0+;
    }

    /// One setting in force.
    DescribeConfigsResourceResult, flexible 4 {
        /// The setting's name.
        name: String => 0+;
        /// The setting's value, or null if it is unset or secret.
        value: Option<String> => 0+, null 0+, default Some(String::new());
        /// Whether the setting cannot be changed while the broker runs.
        read_only: bool => 0+;
        /// The source of the value: 1 topic, 2 broker, 3 all brokers, 4 static, 5 default, 6
        /// logger, 7 client metrics, 8 group.
        config_source: i8 => 1+ ignorable, default -1;
        /// Whether the value is secret, and therefore left out.
        is_sensitive: bool => 0+;
        /// Every source that has a value, highest precedence first.
        synonyms: Vec<DescribeConfigsSynonym> => 1+ ignorable;
        /// The value's type: 0 unknown, 1 boolean, 2 string, 3 int, 4 short, 5 long, 6 double, 7
        /// list, 8 class, 9 password.
        config_type: i8 => 3+ ignorable;
        /// The setting's documentation.
        documentation: Option<String> => 3+ ignorable, null 0+, default Some(String::new());
    }

    /// The value of a setting in one source.
    DescribeConfigsSynonym, flexible 4 {
        /// The setting's name in this source.
        name: String => 1+;
        /// The value in this source.
        value: Option<String> => 1+, null 0+, default Some(String::new());
        /// The source, with the same numbers as `config_source`.
        source: i8 => 1+;
    }
}
