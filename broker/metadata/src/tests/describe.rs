//! DescribeConfigs: values, sources and synonyms as Kafka 4.3.1 returned them.
//!
//! Numbered rules are those of `wire/PROTOCOL.md`.

use super::*;
use crate::broker_config::ConfigUpdateMode;
use crate::config_value::{ConfigType, LONG_MAX_TEXT};
use crate::describe::{ConfigEntry, RequestedConfigs};
use crate::image::{RESOURCE_BROKER, RESOURCE_TOPIC};
use crate::topic_config::ConfigSources;
use crate::{broker_config, unused_config};

/// Kind, resource, name and value of Config records.
type Configs<'a> = &'a [(i8, &'a str, &'a str, &'a str)];

pub(super) fn image(configs: Configs<'_>) -> MetadataImage {
    let mut image = MetadataImage::new("cluster");
    for (kind, resource, name, value) in configs {
        image.set_config(*kind, resource, name, Some(value));
    }
    image
}

/// Formats an entry as `value source [source:name=value;…]`, like the output recorded from Kafka.
fn line(entry: &ConfigEntry) -> String {
    let synonyms = entry.synonyms.iter().map(|synonym| {
        let value = synonym.value.as_deref().unwrap_or("null");
        format!("{}:{}={value};", synonym.source as i8, synonym.name)
    });
    let synonyms: String = synonyms.collect();
    let value = entry.value.as_deref().unwrap_or("null");
    format!("{value} {} [{synonyms}]", entry.source as i8)
}

fn told(configs: Configs<'_>, statics: &[(&str, &str)], topic: bool, name: &str) -> String {
    let image = image(configs);
    let statics = statics.iter().map(|(name, value)| (name.to_string(), value.to_string()));
    let statics = statics.collect();
    let around = ConfigSources { image: &image, statics: &statics, node_id: 1 };
    let names = [name.to_string()];
    let wanted = RequestedConfigs::new(Some(&names));
    let entries = if topic {
        around.describe_topic("t", &wanted, &mut Default::default())
    } else {
        around.describe_broker(&wanted)
    };
    entries.first().map_or("none".into(), line)
}

#[test]
fn rule_63_sources_and_synonyms() {
    const T: i8 = RESOURCE_TOPIC;
    const B: i8 = RESOURCE_BROKER;
    let topic = |configs: Configs<'_>, name: &str| told(configs, &[], true, name);
    let broker = |configs: Configs<'_>, name: &str| told(configs, &[], false, name);
    assert_eq!(topic(&[], "compression.type"), "producer 5 [5:compression.type=producer;]");
    assert_eq!(topic(&[], "retention.ms"), "604800000 5 []");
    assert_eq!(topic(&[(T, "t", "retention.ms", "1")], "retention.ms"), "1 1 [1:retention.ms=1;]");
    assert_eq!(
        topic(&[(T, "t", "cleanup.policy", "")], "cleanup.policy"),
        " 1 [1:cleanup.policy=;5:log.cleanup.policy=delete;]"
    );
    let both = [(B, "1", "log.retention.ms", "5000"), (B, "", "log.retention.ms", "6000")];
    let expected = "5000 2 [2:log.retention.ms=5000;3:log.retention.ms=6000;\
                    5:log.retention.hours=168;]";
    assert_eq!(topic(&both, "retention.ms"), expected);
    assert_eq!(broker(&both, "log.retention.ms"), expected);
    assert_eq!(broker(&both, "log.retention.hours"), "168 5 [5:log.retention.hours=168;]");
    assert_eq!(broker(&both, "log.retention.minutes"), "null 5 []");
    assert_eq!(
        topic(&both[1..], "retention.ms"),
        "6000 3 [3:log.retention.ms=6000;5:log.retention.hours=168;]"
    );
    assert_eq!(
        topic(&[(B, "1", "log.flush.interval.ms", "500")], "flush.ms"),
        format!(
            "500 2 [2:log.flush.interval.ms=500;5:log.flush.scheduler.interval.ms={LONG_MAX_TEXT};]"
        )
    );
    assert_eq!(
        told(&[], &[("num.partitions", "4")], false, "num.partitions"),
        "4 4 [4:num.partitions=4;5:num.partitions=1;]"
    );
    // The value comes from log.retention.hours, but Kafka reports the default as its source.
    assert_eq!(told(&[], &[("log.retention.hours", "1")], true, "retention.ms"), "3600000 5 []");
    // The value of an unknown setting is hidden, because it may be a secret.
    assert_eq!(broker(&[(B, "1", "nope", "9")], "nope"), "null 2 [2:nope=null;]");
    assert_eq!(broker(&[], "nope"), "none");
    // Another broker's settings do not apply to this broker.
    let other = [(B, "2", "log.retention.ms", "9")];
    assert_eq!(broker(&other, "log.retention.ms"), "null 5 []");
}

#[test]
fn all_brokers_at_once_have_only_what_was_set() {
    let configs = [(4, "", "log.retention.ms", "6000"), (4, "", "nope", "1")];
    let image = image(&configs);
    let statics = BTreeMap::new();
    let around = ConfigSources { image: &image, statics: &statics, node_id: 1 };
    let entries = around.describe_brokers(&RequestedConfigs::new(None));
    let lines: Vec<_> = entries.iter().map(line).collect();
    assert_eq!(lines, ["6000 3 [3:log.retention.ms=6000;]", "null 3 [3:nope=null;]"]);
    let flags: Vec<_> = entries.iter().map(|entry| (entry.read_only, entry.is_sensitive)).collect();
    assert_eq!(flags, [(false, false), (true, true)]);
}

#[test]
fn values_are_shown_as_kafka_shows_them() {
    for (kind, value, shown) in [
        (ConfigType::Boolean, "TRUE", "true"),
        (ConfigType::Long(0, 9999), " 5000 ", "5000"),
        (ConfigType::Int(0, 9999), "+5", "5"),
        (ConfigType::Ratio, ".25", "0.25"),
        (ConfigType::Ratio, "1", "1.0"),
        (ConfigType::Ratio, "0.0001", "1.0E-4"),
        (ConfigType::Double, "12500000", "1.25E7"),
        (ConfigType::List, "delete, compact, delete", "delete,compact"),
        (ConfigType::List, "", ""),
        (ConfigType::Text, " x ", "x"),
        (ConfigType::Int(0, 1), "what cannot be read", "what cannot be read"),
    ] {
        assert_eq!(kind.normal(value), shown, "{value}");
    }
}

#[test]
fn the_tables_of_broker_settings_are_sound() {
    assert!(broker_config::SETTINGS.is_sorted_by(|left, right| left.name < right.name));
    assert!(unused_config::SETTINGS.is_sorted_by(|left, right| left.name < right.name));
    for setting in broker_config::SETTINGS {
        assert_eq!(broker_config::find(setting.name), Some(setting));
        assert_eq!(
            broker_config::is_static(setting.name),
            setting.mode == ConfigUpdateMode::Static
        );
        assert!(!unused_config::is_static(setting.name), "{}", setting.name);
        assert!(unused_config::dynamic(setting.name).is_none(), "{}", setting.name);
        if let Some(default) = setting.default
            && setting.name != "broker.id"
        {
            assert_eq!(broker_config::check_one(setting.name, default), Ok(()));
        }
    }
    // Nine of the settings exist only in Ringlog, and two belong to Kafka's authorizer.
    let all = broker_config::SETTINGS.len() - 11 + unused_config::SETTINGS.len();
    assert_eq!(all, KAFKA_SETTINGS);
}

/// The number of settings in `KafkaConfig`, plus the three rates that only `DynamicConfig` has.
const KAFKA_SETTINGS: usize = 382;

#[test]
fn the_settings_of_one_topic_do_not_reach_the_next_topic_of_the_request() {
    let image = image(&[
        (RESOURCE_TOPIC, "own", "retention.ms", "5"),
        (RESOURCE_BROKER, "", "log.retention.ms", "7"),
    ]);
    let sources = ConfigSources { image: &image, statics: &Default::default(), node_id: 1 };
    let names = ["retention.ms".to_string()];
    for (has_synonyms, of_own, of_plain) in [
        (false, "5 1 []", "7 3 []"),
        (
            true,
            "5 1 [1:retention.ms=5;3:log.retention.ms=7;5:log.retention.hours=168;]",
            "7 3 [3:log.retention.ms=7;5:log.retention.hours=168;]",
        ),
    ] {
        let wanted = RequestedConfigs::new(Some(&names)).with_synonyms(has_synonyms);
        let inherited = &mut Default::default();
        let lines = ["own", "plain", "own"]
            .map(|topic| line(&sources.describe_topic(topic, &wanted, inherited)[0]));
        assert_eq!(lines, [of_own, of_plain, of_own]);
    }
}
