//! UpdateFeatures and the records that it writes. Each check expects the code and message that
//! Kafka 4.3.1 returned. A node must be able to start on each resulting log.

use ringlog_wire::ErrorCode;
use ringlog_wire::api::update_features::{
    FeatureUpdateKey, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use ringlog_wire::records::FeatureLevelRecord;

use super::*;

const UP: i8 = 1;
const SAFE: i8 = 2;
const UNSAFE: i8 = 3;

fn request(updates: &[(&str, i16, i8)]) -> UpdateFeaturesRequest {
    let update = |&(feature, max_version_level, upgrade_type): &(&str, i16, i8)| FeatureUpdateKey {
        feature: feature.into(),
        max_version_level,
        allow_downgrade: false,
        upgrade_type,
    };
    UpdateFeaturesRequest {
        feature_updates: updates.iter().map(update).collect(),
        ..Default::default()
    }
}

/// Sends the request. Returns the response and the records that were written.
fn update_as(
    controller: &mut Controller,
    version: i16,
    request: &UpdateFeaturesRequest,
) -> (UpdateFeaturesResponse, Vec<String>) {
    let (response, log) = decide(|out| controller.update_features(NOW_MS, version, request, out));
    (response, log)
}

#[test]
fn refusals() {
    let down = "Can't downgrade the version of this feature without setting the upgrade type to \
                either safe or unsafe downgrade.";
    let newer = "Can't downgrade to a newer version.";
    let kind = "The controller does not support the given upgrade type.";
    let negative = "A feature version cannot be less than 0.";
    let range = |range: &str| format!("Local controller 1 only supports versions {range}");
    for (feature, level, direction, why) in [
        ("metadata.version", 6, UP, range("7-33")),
        ("metadata.version", 34, UP, range("7-33")),
        ("metadata.version", 0, UNSAFE, range("7-33")),
        ("metadata.version", 29, UP, down.into()),
        ("metadata.version", -1, UP, negative.into()),
        ("transaction.version", 3, UP, range("0-2")),
        ("transaction.version", 1, UP, down.into()),
        ("transaction.version", -1, UNSAFE, negative.into()),
        ("group.version", 2, SAFE, range("0-1")),
        ("group.version", 0, UP, down.into()),
        ("group.version", 0, 0, kind.into()),
        ("group.version", 9, 4, kind.into()),
        ("eligible.leader.replicas.version", 2, UP, range("0-1")),
        ("kraft.version", 2, UP, range("0-1")),
        ("kraft.version", 0, UP, down.into()),
        ("kraft.version", 0, SAFE, "Can't downgrade the version of this feature.".into()),
        ("kraft.version", 0, UNSAFE, "Can't downgrade the version of this feature.".into()),
        ("nope", 0, UP, "Feature nope not found.".into()),
        ("nope", 1, UP, "Local controller 1 does not support this feature.".into()),
        ("share.version", 3, UP, range("0-2")),
        ("streams.version", 2, UP, range("0-1")),
    ] {
        let (mut controller, _) = serving();
        let (told, log) = update_as(&mut controller, 2, &request(&[(feature, level, direction)]));
        assert_eq!(told.error_code, ErrorCode::InvalidUpdateVersion);
        let words = format!(
            "The update failed for all features since the following feature had an error: Invalid \
             update version {level} for feature {feature}. {why}"
        );
        assert_eq!(told.error_message, Some(words));
        assert!(log.is_empty() && told.results.is_empty());
    }
    let (mut controller, _) = serving();
    update_as(&mut controller, 2, &request(&[("group.version", 0, SAFE)]));
    let (told, _) = update_as(&mut controller, 2, &request(&[("group.version", 1, SAFE)]));
    assert!(told.error_message.is_some_and(|words| words.ends_with(newer)));
    for (direction, why) in [
        (SAFE, "Refusing to perform the requested downgrade because it might delete metadata"),
        (UNSAFE, "Unsafe metadata downgrade is not supported in this version."),
    ] {
        let (told, log) =
            update_as(&mut controller, 2, &request(&[("metadata.version", 29, direction)]));
        assert_eq!(told.error_code, ErrorCode::InvalidUpdateVersion);
        let words = told.error_message.expect("words");
        let head = "Unsupported metadata.version downgrade from 33 to 29. ";
        assert!(words.contains(&format!("{head}{why}")), "{words}");
        assert!(log.is_empty());
    }
}

#[test]
fn the_metadata_version_is_lowered_unless_a_level_in_between_has_changed_the_records() {
    for (from, lowest) in [(29, 23), (22, 17), (16, 15), (12, 11), (10, 8)] {
        let level = FeatureLevelRecord { name: "metadata.version".into(), feature_level: from };
        let at = ringlog_metadata::batches::BatchStamp {
            base_offset: 0,
            epoch: 1,
            timestamp_ms: NOW_MS,
        };
        let mut fold = ImageBuilder::new(MetadataImage::new("cluster"));
        fold.apply_batches(&ringlog_metadata::batches::data_batch(at, &[level.into()])).unwrap();
        for direction in [SAFE, UNSAFE] {
            let mut controller = Controller::new(node(), settings(), fold.clone(), 1);
            for (level, expected) in [(lowest - 1, from), (lowest, lowest)] {
                let down = request(&[("metadata.version", level, direction)]);
                let (told, _) = update_as(&mut controller, 2, &down);
                assert_eq!(told.error_code.is_none(), level == expected, "{from}: {told:?}");
                assert_eq!(controller.staged.staged().metadata_version(), Some(expected));
            }
        }
    }
}

#[test]
fn all_or_nothing() {
    let (mut controller, mut bytes) = serving();
    let both = request(&[("group.version", 0, SAFE), ("nope", 1, UP)]);
    let (told, log) = update_as(&mut controller, 2, &both);
    assert_eq!((told.error_code, log.len()), (ErrorCode::InvalidUpdateVersion, 0));
    let both = request(&[("transaction.version", 1, SAFE), ("group.version", 0, UNSAFE)]);
    let check = UpdateFeaturesRequest { validate_only: true, ..both.clone() };
    let (told, log) = update_as(&mut controller, 2, &check);
    assert_eq!((told.error_code, told.error_message, log.len()), (ErrorCode::None, None, 0));
    let mut out = Batches::new();
    controller.update_features(NOW_MS, 2, &both, &mut out);
    bytes.extend(out.concat());
    let features = &controller.staged.staged().features;
    assert_eq!(features.get("transaction.version"), Some(&1));
    assert_eq!(features.get("group.version"), None, "level 0 is not told");
    // Setting a feature to its current level writes nothing.
    let (told, log) = update_as(&mut controller, 2, &request(&[("transaction.version", 1, UP)]));
    assert_eq!((told.error_code, log.len()), (ErrorCode::None, 0));
    let (again, _) = start(&bytes, 2);
    assert_eq!(again.staged.staged().features.get("transaction.version"), Some(&1));
}

#[test]
fn every_version_says_it_in_its_own_way() {
    let (mut controller, _) = serving();
    let mut down = request(&[("group.version", 0, SAFE)]);
    let (told, _) = update_as(&mut controller, 0, &down);
    assert_eq!(told.error_code, ErrorCode::InvalidUpdateVersion, "v0 knows no kinds");
    down.feature_updates[0].allow_downgrade = true;
    let (told, log) = update_as(&mut controller, 0, &down);
    assert_eq!((told.error_code, log.len()), (ErrorCode::None, 2));
    assert_eq!(told.results[0].error_message.as_deref(), Some("NONE"));
    let (told, log) = update_as(&mut controller, 1, &request(&[("group.version", 1, UP)]));
    assert_eq!((told.results[0].feature.as_str(), log.len()), ("group.version", 2));
    let (told, _) = update_as(&mut controller, 2, &request(&[("group.version", 1, UP)]));
    assert!(told.results.is_empty());
}

#[test]
fn eligible_leaders_need_their_metadata_version_and_a_setting() {
    let (mut controller, mut bytes) = serving();
    let off = request(&[("eligible.leader.replicas.version", 0, SAFE)]);
    let mut out = Batches::new();
    controller.update_features(NOW_MS, 2, &off, &mut out);
    bytes.extend(out.concat());
    // The cluster has an older metadata version, and its cluster-level setting was removed.
    let level = FeatureLevelRecord { name: "metadata.version".into(), feature_level: 20 };
    let records = [MetadataRecord::from(level), setting("", None), setting("1", Some("2"))];
    let at = ringlog_metadata::batches::BatchStamp {
        base_offset: controller.next_offset(),
        epoch: 1,
        timestamp_ms: NOW_MS,
    };
    bytes.extend(ringlog_metadata::batches::data_batch(at, &records));
    let (mut controller, _) = start(&bytes, 2);
    let on = ("eligible.leader.replicas.version", 1, UP);
    let (told, log) = update_as(&mut controller, 2, &request(&[on]));
    let words = told.error_message.expect("words");
    assert!(words.ends_with("because it depends on metadata.version level 23"), "{words}");
    assert!(log.is_empty());
    let both = request(&[on, ("metadata.version", 30, UP)]);
    let (told, log) = update_as(&mut controller, 2, &both);
    assert_eq!(told.error_code, ErrorCode::None);
    let written: Vec<_> = log.iter().filter_map(|line| line.split_once("v0 ")).collect();
    let written: Vec<_> = written.into_iter().map(|(_, record)| record).collect();
    let expected = [
        "Config 4: min.insync.replicas=Some(\"1\")",
        "Config 4:1 min.insync.replicas=None",
        "FeatureLevel eligible.leader.replicas.version 1",
        "FeatureLevel metadata.version 30",
    ];
    assert_eq!(written, expected);
}

fn setting(resource_name: &str, value: Option<&str>) -> MetadataRecord {
    MetadataRecord::from(ringlog_wire::records::ConfigRecord {
        resource_type: 4,
        resource_name: resource_name.into(),
        name: "min.insync.replicas".into(),
        value: value.map(str::to_string),
    })
}
