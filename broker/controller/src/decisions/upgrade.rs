//! UpdateFeatures: changes feature levels within the ranges that this build supports. The error
//! codes, messages and order of checks are those observed on a running Kafka 4.3.1 controller.
//!
//! Invariants: all updates of a request are applied, or none. Only supported levels are written, so
//! the broker can always start on its own log. As in Kafka, `metadata.version` is lowered only to a
//! level that has the same records. `kraft.version` never changes.

use std::collections::BTreeMap;

use ringlog_metadata::features;
use ringlog_metadata::features::{ELR_FROM, ELR_VERSION, KRAFT_VERSION, METADATA_VERSION};
use ringlog_metadata::image::{FeatureRange, MetadataImage, RESOURCE_BROKER};
use ringlog_metadata::topic_config::MIN_INSYNC_REPLICAS;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::update_features::{
    UpdatableFeatureResult, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use ringlog_wire::records::{ConfigRecord, FeatureLevelRecord, MetadataRecord};

use super::machine::{Batches, Controller};

/// The kind of level change that a request allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FeatureUpgradeType {
    Up,
    DownWithoutLoss,
    DownWithLoss,
    Unknown,
}

/// Why a feature cannot get a level, in the words of Kafka's response.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct InvalidUpdate(String);

impl Controller {
    /// Sets feature levels. `version` is the request's API version.
    pub fn update_features(
        &mut self,
        now_ms: i64,
        version: i16,
        request: &UpdateFeaturesRequest,
        out: &mut Batches,
    ) -> UpdateFeaturesResponse {
        match self.plan_features(version, request) {
            Err(why) => refused(
                ErrorCode::InvalidUpdateVersion,
                format!(
                    "The update failed for all features since the following feature had an \
                     error: {why}"
                ),
            ),
            Ok(records) => {
                let done = request.validate_only
                    || records.is_empty()
                    || self.append_atomic(now_ms, records, out).is_ok();
                if done {
                    updated(version, request)
                } else {
                    refused(
                        ErrorCode::PolicyViolation,
                        "The update changes too many settings.".into(),
                    )
                }
            }
        }
    }

    /// The records that set every feature to its requested level, or the reason why an update
    /// fails.
    fn plan_features(
        &self,
        version: i16,
        request: &UpdateFeaturesRequest,
    ) -> Result<Vec<MetadataRecord>, InvalidUpdate> {
        let image = self.image();
        // If a feature is listed twice, the last entry counts, as in Kafka.
        let updates: BTreeMap<&str, (i16, FeatureUpgradeType)> = request
            .feature_updates
            .iter()
            .map(|update| {
                let direction = match (version, update.allow_downgrade, update.upgrade_type) {
                    (0, true, _) => FeatureUpgradeType::DownWithLoss,
                    (0, false, _) | (_, _, 1) => FeatureUpgradeType::Up,
                    (_, _, 2) => FeatureUpgradeType::DownWithoutLoss,
                    (_, _, 3) => FeatureUpgradeType::DownWithLoss,
                    _ => FeatureUpgradeType::Unknown,
                };
                (update.feature.as_str(), (update.max_version_level, direction))
            })
            .collect();
        let mut records = Vec::new();
        for (&feature, &(level, direction)) in &updates {
            let current = level_of(image, feature);
            if direction == FeatureUpgradeType::Unknown {
                let why = "The controller does not support the given upgrade type.";
                invalid(feature, level, why)?;
            }
            check_level(self.node.id, &features::supported(), feature, level)?;
            check_nodes(image, feature, level)?;
            check_direction(feature, current, level, direction)?;
            let metadata_version = match updates.get(METADATA_VERSION) {
                Some((level, _)) => *level,
                None => level_of(image, METADATA_VERSION),
            };
            if feature == ELR_VERSION && level > 0 && metadata_version < ELR_FROM {
                return Err(InvalidUpdate(format!(
                    "{feature} could not be set to {level} because it depends on \
                     {METADATA_VERSION} level {ELR_FROM}"
                )));
            }
            if level == current {
                continue;
            }
            if feature == ELR_VERSION && level > 0 {
                self.settle_min_insync(image, &mut records);
            }
            let name = feature.to_string();
            let record = FeatureLevelRecord { name, feature_level: level };
            records.push(MetadataRecord::FeatureLevel(record));
        }
        Ok(records)
    }

    /// Adds the records that make `min.insync.replicas` a cluster-wide config without per-broker
    /// values, as eligible leader replicas require.
    fn settle_min_insync(&self, image: &MetadataImage, records: &mut Vec<MetadataRecord>) {
        let setting = |resource_name: &str, value: Option<String>| {
            MetadataRecord::Config(ConfigRecord {
                resource_type: RESOURCE_BROKER,
                resource_name: resource_name.to_string(),
                name: MIN_INSYNC_REPLICAS.into(),
                value,
            })
        };
        if image.cluster_config(MIN_INSYNC_REPLICAS).is_none() {
            let value = self.settings.statics.get(MIN_INSYNC_REPLICAS);
            records.push(setting("", Some(value.map_or("1".to_string(), String::clone))));
        }
        for ((kind, name), settings) in &image.configs {
            let own = *kind == RESOURCE_BROKER && !name.is_empty();
            if own && settings.contains_key(MIN_INSYNC_REPLICAS) {
                records.push(setting(name, None));
            }
        }
    }
}

fn level_of(image: &MetadataImage, feature: &str) -> i16 {
    match feature {
        KRAFT_VERSION => image.quorum.kraft_version.unwrap_or(0),
        _ => image.features.get(feature).copied().unwrap_or(0),
    }
}

fn invalid(feature: &str, level: i16, why: &str) -> Result<(), InvalidUpdate> {
    Err(InvalidUpdate(format!("Invalid update version {level} for feature {feature}. {why}")))
}

/// Every registered node must support the level, even one that is fenced or gone.
fn check_nodes(image: &MetadataImage, feature: &str, level: i16) -> Result<(), InvalidUpdate> {
    let brokers = image.brokers.values().map(|it| ("Broker", it.id, &it.features));
    let controllers = image.controllers.values().map(|it| ("Controller", it.id, &it.features));
    for (kind, id, ranges) in brokers.chain(controllers) {
        let range = ranges.iter().find(|range| range.name == feature);
        let (min, max) = range.map_or((0, 0), |range| (range.min, range.max));
        if !(min..=max).contains(&level) {
            invalid(feature, level, &format!("{kind} {id} only supports versions {min}-{max}"))?;
        }
    }
    Ok(())
}

fn check_level(
    node_id: i32,
    supported: &[FeatureRange],
    feature: &str,
    level: i16,
) -> Result<(), InvalidUpdate> {
    if level < 0 {
        return invalid(feature, level, "A feature version cannot be less than 0.");
    }
    match supported.iter().find(|range| range.name == feature) {
        Some(FeatureRange { min, max, .. }) if (*min..=*max).contains(&level) => Ok(()),
        Some(FeatureRange { min, max, .. }) => {
            let why = format!("Local controller {node_id} only supports versions {min}-{max}");
            invalid(feature, level, &why)
        }
        None if level == 0 => invalid(feature, level, &format!("Feature {feature} not found.")),
        None => {
            let why = format!("Local controller {node_id} does not support this feature.");
            invalid(feature, level, &why)
        }
    }
}

fn check_direction(
    feature: &str,
    current: i16,
    level: i16,
    direction: FeatureUpgradeType,
) -> Result<(), InvalidUpdate> {
    if level > current && direction != FeatureUpgradeType::Up {
        return invalid(feature, level, "Can't downgrade to a newer version.");
    }
    if level > current && feature == KRAFT_VERSION {
        return invalid(feature, level, "A Ringlog controller cannot make static voters dynamic.");
    }
    if level >= current {
        return Ok(());
    }
    let is_lossless =
        !features::RECORDS_CHANGED_IN.iter().any(|it| (level + 1..=current).contains(it));
    let why = match (feature, direction) {
        (_, FeatureUpgradeType::Up) => {
            return invalid(
                feature,
                level,
                "Can't downgrade the version of this feature without setting the upgrade type to \
                 either safe or unsafe downgrade.",
            );
        }
        (METADATA_VERSION, _) if is_lossless => return Ok(()),
        (METADATA_VERSION, FeatureUpgradeType::DownWithoutLoss) => {
            "Refusing to perform the requested downgrade because it might delete metadata \
             information."
        }
        (METADATA_VERSION, _) => "Unsafe metadata downgrade is not supported in this version.",
        (KRAFT_VERSION, _) => {
            return invalid(feature, level, "Can't downgrade the version of this feature.");
        }
        _ => return Ok(()),
    };
    Err(InvalidUpdate(format!(
        "Unsupported {METADATA_VERSION} downgrade from {current} to {level}. {why}"
    )))
}

fn refused(error_code: ErrorCode, text: String) -> UpdateFeaturesResponse {
    let error_message = Some(text);
    UpdateFeaturesResponse { error_code, error_message, ..UpdateFeaturesResponse::default() }
}

/// Up to v1 the response has a result for each feature, with Kafka's name for "no error" as its
/// message.
fn updated(version: i16, request: &UpdateFeaturesRequest) -> UpdateFeaturesResponse {
    let result = |feature: &str| UpdatableFeatureResult {
        feature: feature.to_string(),
        error_code: ErrorCode::None,
        error_message: Some(ErrorCode::None.name().into()),
    };
    let told = request.feature_updates.iter().filter(|_| version < 2);
    UpdateFeaturesResponse {
        error_message: None,
        results: told.map(|update| result(&update.feature)).collect(),
        ..UpdateFeaturesResponse::default()
    }
}
