//! UpdateFeatures · key 57 · v0–2
//!
//! v1: `validate_only` and the upgrade type.  v2: a single error code for all features.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 57, name: "UpdateFeatures", min: 0, max: 2, advertised_min: 0, flexible_from: 0 };

messages! {
    /// Changes feature levels.
    UpdateFeaturesRequest, flexible 0 {
        /// The most milliseconds that the broker may wait before it responds.
        timeout_ms: i32 => 0+, default 60_000;
        /// One entry for each feature.
        feature_updates: Vec<FeatureUpdateKey> => 0+;
        /// Whether to only validate the request, without making any change.
        validate_only: bool => 1+;
    }

    /// A level for a feature.
    FeatureUpdateKey, flexible 0 {
        /// The feature's name.
        feature: String => 0+;
        /// The new level. A level below 1 disables the feature.
        max_version_level: i16 => 0+;
        /// Whether the level may be lowered.
        allow_downgrade: bool => 0-0;
        /// The kind of change: 1 upgrade, 2 safe downgrade, 3 downgrade that may lose metadata.
        upgrade_type: i8 => 1+, default 1;
    }

    /// The response to an UpdateFeatures request.
    UpdateFeaturesResponse, flexible 0 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// The error code of the whole request.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+, default Some(String::new());
        /// One result for each feature, up to v1.
        results: Vec<UpdatableFeatureResult> => 0-1 ignorable;
    }

    /// The result for one feature.
    UpdatableFeatureResult, flexible 0 {
        /// The feature's name.
        feature: String => 0+;
        /// The feature's error.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+, default Some(String::new());
    }
}
