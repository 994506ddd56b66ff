//! ApiVersions · key 18 · v0–4
//!
//! v1: throttle time.  v3: flexible; the client's software; features as tagged fields.
//! v4: a feature whose smallest version is 0 may be listed.
//!
//! The response's header is v0 in every version. A request of any other version is answered in
//! version 0 with UNSUPPORTED_VERSION and the entry for key 18 alone; its body is not read.
//! Not done: v5 (cluster id and node id, for clients that reconnect elsewhere).

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 18, name: "ApiVersions", min: 0, max: 4, advertised_min: 0, flexible_from: 3 };

messages! {
    /// Asks which APIs and versions the broker supports.
    ApiVersionsRequest, flexible 3 {
        /// The name of the client library.
        client_software_name: String => 3+ ignorable;
        /// The version of the client library.
        client_software_version: String => 3+ ignorable;
        /// Only Ringlog has this field: the cluster that a node expects to have reached.
        expected_cluster_id: String => 3+ ignorable, tag 10030;
    }

    /// The APIs, versions and features that the broker supports.
    ApiVersionsResponse, flexible 3 {
        /// UNSUPPORTED_VERSION, INVALID_REQUEST, INCONSISTENT_CLUSTER_ID or none.
        error_code: ErrorCode => 0+;
        /// The supported APIs with their version ranges.
        api_keys: Vec<ApiVersion> => 0+;
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 1+ ignorable;
        /// The features that the broker supports.
        supported_features: Vec<SupportedFeature> => 3+ ignorable, tag 0;
        /// Increases with each change of the finalized features. -1 means unknown.
        finalized_features_epoch: i64 => 3+ ignorable, tag 1, default -1;
        /// The features that are enabled in the cluster.
        finalized_features: Vec<FinalizedFeature> => 3+ ignorable, tag 2;
        /// A flag from the migration from ZooKeeper (KIP-866).
        zk_migration_ready: bool => 3+ ignorable, tag 3;
        /// Only Ringlog has this field: the id of the answering node, if the request has named its
        /// cluster.
        node_id: i32 => 3+ ignorable, tag 10030, default -1;
    }

    /// One API's versions.
    ApiVersion, flexible 3 {
        /// The API key.
        api_key: i16 => 0+;
        /// The first version.
        min_version: i16 => 0+;
        /// The last version.
        max_version: i16 => 0+;
    }

    /// A feature that the broker supports.
    SupportedFeature, flexible 3 {
        /// The feature's name.
        name: String => 3+;
        /// The smallest level.
        min_version: i16 => 3+;
        /// The largest level.
        max_version: i16 => 3+;
    }

    /// A feature that is enabled in the cluster.
    FinalizedFeature, flexible 3 {
        /// The feature's name.
        name: String => 3+;
        /// The largest level in force.
        max_version_level: i16 => 3+;
        /// The smallest level in force.
        min_version_level: i16 => 3+;
    }
}

/// The entries that are advertised for everything in [`super::API_LIST`].
pub fn advertised() -> Vec<ApiVersion> {
    let entry = |api: &Api| ApiVersion {
        api_key: api.key,
        min_version: api.advertised_min,
        max_version: api.max,
    };
    super::API_LIST.iter().map(entry).collect()
}
