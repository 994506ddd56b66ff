//! Compares Ringlog's tables of settings with the full lists of Apache Kafka 4.4.0.

use crate::config_value::ConfigType;
use crate::describe::RequestedConfigs;
use crate::topic_config::ConfigSources;
use crate::{broker_config, group_config, topic_config, unused_config};

/// Kafka's names for the types of settings, indexed by their codes in DescribeConfigs.
const TYPES: [&str; 10] =
    ["UNKNOWN", "BOOLEAN", "STRING", "INT", "SHORT", "LONG", "DOUBLE", "LIST", "CLASS", "PASSWORD"];

/// Name and type of each of Kafka's settings in a scope.
fn kafka(scope: &str) -> Vec<(&'static str, &'static str)> {
    let lines = include_str!("data/kafka-4.4.0-settings.txt").lines();
    let found: Vec<_> =
        lines.filter_map(|line| line.strip_prefix(scope)?.trim().split_once(' ')).collect();
    assert!(!found.is_empty(), "no settings of scope {scope}");
    found
}

fn type_of(kind: Option<ConfigType>) -> &'static str {
    TYPES[kind.map_or(0, ConfigType::config_type) as usize]
}

#[test]
fn every_topic_and_group_setting_is_known_with_its_type() {
    for (name, kind) in kafka("topic") {
        assert_eq!(type_of(topic_config::find(name).map(|setting| setting.kind)), kind, "{name}");
    }
    for (name, kind) in kafka("group") {
        assert_eq!(type_of(group_config::find(name).map(|setting| setting.kind)), kind, "{name}");
    }
}

#[test]
fn every_static_broker_setting_is_known_as_static() {
    for (name, _) in kafka("static") {
        assert!(broker_config::is_static(name), "{name}");
    }
}

#[test]
fn every_dynamic_broker_setting_but_the_listeners_can_be_changed_in_kafkas_scope() {
    for scope in ["cluster", "broker", "listener"] {
        for (name, kind) in kafka(scope) {
            assert_eq!(type_of(broker_config::kind_of(name)), kind, "{name}");
            if ["listeners", "listener.security.protocol.map"].contains(&name) {
                assert!(broker_config::is_static(name), "{name}");
                continue;
            }
            assert!(!broker_config::is_static(name), "{name}");
            let allowed = |broker, name: &str| broker_config::check_scope(broker, &[name]).is_ok();
            assert_eq!(allowed("", name), scope == "cluster", "{name}");
            assert_eq!(allowed("1", name), scope != "listener", "{name}");
            assert!(allowed("1", &format!("listener.name.plaintext.{name}")), "{name}");
        }
    }
}

#[test]
fn every_broker_setting_but_the_throttles_is_described_and_every_password_is_hidden() {
    let image = &super::describe::image(&[]);
    let sources = ConfigSources { image, statics: &Default::default(), node_id: 1 };
    let entries = sources.describe_broker(&RequestedConfigs::new(None));
    for (name, kind) in ["static", "cluster", "broker", "listener"].into_iter().flat_map(kafka) {
        let entry = entries.iter().find(|entry| entry.name == name);
        let is_throttle = name.ends_with(".throttled.rate") || name == broker_config::MOVE_RATE;
        assert_eq!(entry.is_none(), is_throttle, "{name}");
        let Some(entry) = entry else { continue };
        assert_eq!(entry.is_sensitive, kind == "PASSWORD" || name.ends_with(".url"), "{name}");
        if unused_config::find(name).is_some() {
            assert_eq!(TYPES[entry.config_type as usize], kind, "{name}");
        }
    }
}
