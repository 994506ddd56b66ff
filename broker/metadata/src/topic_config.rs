//! Topic settings: Kafka 4.4's names, defaults and checks, plus Ringlog's own `ringlog.durability`
//! and `ringlog.validation`.
//!
//! The table and the error messages were printed from Kafka 4.3.1's running `LogConfig` class.
//! Invariant: a value in the metadata image has passed [`check`], so it can always be parsed.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::config_value::{
    CODECS, ConfigType, DURABILITIES, INT_MAX, LONG_MAX, LONG_MAX_TEXT, POLICIES, TIMESTAMPS,
    VALIDATIONS, check_size, check_value, is_true, list_items, trim,
};
use crate::image::{Configs, MetadataImage, RESOURCE_BROKER, RESOURCE_TOPIC};
use crate::tiering::{AS_TOTAL, SYSTEM_ENABLE};
use crate::{InvalidSetting, broker_config};

/// The setting that chooses when a record of the topic counts as acknowledged.
pub const DURABILITY: &str = "ringlog.durability";
/// The setting that chooses how thoroughly compressed batches are validated.
pub const VALIDATION: &str = "ringlog.validation";
/// The setting whose topic-level change clears eligible leader replicas.
pub const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

/// The definition of one topic setting.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct TopicConfigDef {
    /// The setting's name on a topic.
    pub name: &'static str,
    /// The setting's type and valid values.
    pub kind: ConfigType,
    /// The value that applies if no source sets one.
    pub default: &'static str,
    /// The broker-level synonyms, highest precedence first. Each has the factor that converts its
    /// value to this setting's unit.
    pub brokers: &'static [(&'static str, i64)],
}

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;

macro_rules! settings {
    ($($name:literal, $kind:expr, $default:expr, [$($broker:literal * $unit:expr),*];)*) => {
        &[$(TopicConfigDef {
            name: $name,
            kind: $kind,
            default: $default,
            brokers: &[$(($broker, $unit)),*],
        }),*]
    };
}

use ConfigType::*;

/// Every topic setting, ascending by name.
#[rustfmt::skip]
pub const SETTINGS: &[TopicConfigDef] = settings! {
    "cleanup.policy", Words(POLICIES), "delete", ["log.cleanup.policy" * 1];
    "compression.gzip.level", GzipLevel, "-1", ["compression.gzip.level" * 1];
    "compression.lz4.level", Int(1, 17), "9", ["compression.lz4.level" * 1];
    "compression.type", Word(CODECS), "producer", ["compression.type" * 1];
    "compression.zstd.level", Int(-131_072, 22), "3", ["compression.zstd.level" * 1];
    "delete.retention.ms", Long(0, LONG_MAX), "86400000", ["log.cleaner.delete.retention.ms" * 1];
    "errors.deadletterqueue.group.enable", Boolean, "false", [];
    "file.delete.delay.ms", Long(0, LONG_MAX), "60000", ["log.segment.delete.delay.ms" * 1];
    "flush.messages", Long(1, LONG_MAX), LONG_MAX_TEXT, ["log.flush.interval.messages" * 1];
    "flush.ms", Long(0, LONG_MAX), LONG_MAX_TEXT,
        ["log.flush.interval.ms" * 1, "log.flush.scheduler.interval.ms" * 1];
    "follower.replication.throttled.replicas", ThrottledReplicas, "", [];
    "index.interval.bytes", Int(0, INT_MAX), "4096", ["log.index.interval.bytes" * 1];
    "leader.replication.throttled.replicas", ThrottledReplicas, "", [];
    "local.retention.bytes", Long(-2, LONG_MAX), "-2", ["log.local.retention.bytes" * 1];
    "local.retention.ms", Long(-2, LONG_MAX), "-2", ["log.local.retention.ms" * 1];
    "max.compaction.lag.ms", Long(1, LONG_MAX), LONG_MAX_TEXT,
        ["log.cleaner.max.compaction.lag.ms" * 1];
    "max.decompressed.message.bytes", Int(1, 2_147_483_639), "2147483639",
        ["max.decompressed.message.bytes" * 1];
    "max.message.bytes", Int(0, INT_MAX), "1048588", ["message.max.bytes" * 1];
    "message.timestamp.after.max.ms", Long(0, LONG_MAX), "3600000",
        ["log.message.timestamp.after.max.ms" * 1];
    "message.timestamp.before.max.ms", Long(0, LONG_MAX), LONG_MAX_TEXT,
        ["log.message.timestamp.before.max.ms" * 1];
    "message.timestamp.type", Word(TIMESTAMPS), "CreateTime", ["log.message.timestamp.type" * 1];
    "min.cleanable.dirty.ratio", Ratio, "0.5", ["log.cleaner.min.cleanable.ratio" * 1];
    "min.compaction.lag.ms", Long(0, LONG_MAX), "0", ["log.cleaner.min.compaction.lag.ms" * 1];
    "min.insync.replicas", Int(1, INT_MAX), "1", ["min.insync.replicas" * 1];
    "preallocate", Boolean, "false", ["log.preallocate" * 1];
    "remote.copy.lag.bytes", Long(-1, LONG_MAX), "-1", ["log.remote.copy.lag.bytes" * 1];
    "remote.copy.lag.ms", Long(-1, LONG_MAX), "0", ["log.remote.copy.lag.ms" * 1];
    "remote.log.copy.disable", Boolean, "false", [];
    "remote.log.delete.on.disable", Boolean, "false", [];
    "remote.storage.enable", Boolean, "false", [];
    "retention.bytes", Long(i64::MIN, LONG_MAX), "-1", ["log.retention.bytes" * 1];
    "retention.ms", Long(-1, LONG_MAX), "604800000",
        ["log.retention.ms" * 1, "log.retention.minutes" * MINUTE_MS,
         "log.retention.hours" * HOUR_MS];
    "ringlog.durability", Word(DURABILITIES), "written", ["ringlog.durability" * 1];
    "ringlog.validation", Word(VALIDATIONS), "records", ["ringlog.validation" * 1];
    "segment.bytes", Int(1 << 20, INT_MAX), "1073741824", ["log.segment.bytes" * 1];
    "segment.index.bytes", Int(4, INT_MAX), "10485760", ["log.index.size.max.bytes" * 1];
    "segment.jitter.ms", Long(0, LONG_MAX), "0",
        ["log.roll.jitter.ms" * 1, "log.roll.jitter.hours" * HOUR_MS];
    "segment.ms", Long(1, LONG_MAX), "604800000", ["log.roll.ms" * 1, "log.roll.hours" * HOUR_MS];
    "unclean.leader.election.enable", Boolean, "false", ["unclean.leader.election.enable" * 1];
};

/// Takes the place of `segment.bytes` and may be smaller than 1 MiB; test suites use it. It is
/// internal in Kafka: it has no default, and is shown only for topics that set it.
pub const INTERNAL_SEGMENT_BYTES: TopicConfigDef = TopicConfigDef {
    name: "internal.segment.bytes",
    kind: Int(i32::MIN, INT_MAX),
    default: "",
    brokers: &[],
};

/// The settings to show for a topic whose own configs are `own`.
pub fn shown(
    own: Option<&BTreeMap<String, String>>,
) -> impl Iterator<Item = &'static TopicConfigDef> {
    let is_set = own.is_some_and(|own| own.contains_key(INTERNAL_SEGMENT_BYTES.name));
    SETTINGS.iter().chain(is_set.then_some(&INTERNAL_SEGMENT_BYTES))
}

/// The topic setting whose default the broker setting `name` gives.
pub fn with_broker_name(name: &str) -> Option<&'static TopicConfigDef> {
    SETTINGS.iter().find(|setting| setting.brokers.iter().any(|(broker, _)| *broker == name))
}

/// Where a value comes from. The numbers are Kafka's `ConfigSource` codes in DescribeConfigs and
/// CreateTopics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum ConfigSource {
    /// A Config record of the topic.
    Topic = 1,
    /// A Config record of this broker.
    Broker = 2,
    /// A Config record of the whole cluster.
    Cluster = 3,
    /// The broker's own configuration.
    Static = 4,
    /// The built-in default.
    Default = 5,
    /// A Config record of the group.
    Group = 8,
}

/// A setting and its effective value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectiveSetting {
    /// The setting's name.
    pub name: &'static str,
    /// The effective value.
    pub value: String,
    /// The source of the value.
    pub source: ConfigSource,
}

/// The topic setting with this name.
pub fn find(name: &str) -> Option<&'static TopicConfigDef> {
    if name == INTERNAL_SEGMENT_BYTES.name {
        return Some(&INTERNAL_SEGMENT_BYTES);
    }
    let at = SETTINGS.binary_search_by(|setting| setting.name.cmp(name)).ok()?;
    SETTINGS.get(at)
}

/// Validates a topic's settings together with the defaults that it inherits. The error is a message
/// for the user.
pub fn check(
    sources: ConfigSources<'_>,
    configs: &BTreeMap<&str, &str>,
) -> Result<(), InvalidSetting> {
    if let Some(name) = configs.keys().find(|name| find(name).is_none()) {
        return Err(InvalidSetting(format!("Unknown topic config name: {name}")));
    }
    for (name, value) in configs {
        let setting = find(name).expect("looked up above");
        check_size(value)?;
        check_value(name, setting.kind, value)?;
    }
    check_together(sources, configs)
}

/// Checks the rules that involve several settings.
fn check_together(
    sources: ConfigSources<'_>,
    configs: &BTreeMap<&str, &str>,
) -> Result<(), InvalidSetting> {
    let text = |name: &str| {
        let outside = || find(name).map(|setting| sources.effective(None, setting).value);
        configs.get(name).map(|text| text.to_string()).or_else(outside)
    };
    let long = |name: &str| text(name).and_then(|text| trim(&text).parse::<i64>().ok());
    if let (Some(low), Some(high)) = (long("min.compaction.lag.ms"), long("max.compaction.lag.ms"))
        && low > high
    {
        return Err(InvalidSetting(format!(
            "conflict topic config setting min.compaction.lag.ms ({low}) > max.compaction.lag.ms \
             ({high})"
        )));
    }
    if !text("remote.storage.enable").is_some_and(|it| is_true(&it)) {
        return Ok(());
    }
    if !sources.statics.get(SYSTEM_ENABLE).is_some_and(|it| is_true(it)) {
        return Err(InvalidSetting(
            "Tiered Storage functionality is disabled in the broker. Topic cannot be \
                    configured with remote log storage."
                .into(),
        ));
    }
    if list_items(&text("cleanup.policy").unwrap_or_default()).iter().any(|it| it == "compact") {
        return Err(InvalidSetting(
            "Remote log storage only supports topics with cleanup.policy=delete or \
                    cleanup.policy being an empty list."
                .into(),
        ));
    }
    let limits = ["retention.bytes", "retention.ms"].map(|name| {
        (name, long(&format!("local.{name}")).unwrap_or(AS_TOTAL), long(name).unwrap_or(-1))
    });
    check_local_limits(limits, text("remote.log.copy.disable").is_some_and(|it| is_true(&it)))
}

/// Checks the limits of a tiered topic. Each has the name of a `retention.*` setting, the value of
/// its local counterpart, and its own value.
fn check_local_limits(
    limits: [(&str, i64, i64); 2],
    is_paused: bool,
) -> Result<(), InvalidSetting> {
    let mut limits = limits.into_iter().filter(|(_, local, _)| *local != AS_TOTAL);
    for (name, local, total) in limits.clone().filter(|(_, _, total)| *total >= 0) {
        let why = match local {
            -1 => format!("Value must not be -1 as {name} value is set as {total}."),
            _ if local > total => {
                format!("Value must not be more than {name} property value: {total}")
            }
            _ => continue,
        };
        return Err(InvalidSetting::value(&format!("local.{name}"), local, why));
    }
    match limits.find(|(_, local, total)| is_paused && local != total) {
        Some((name, ..)) => Err(InvalidSetting(format!(
            "When `remote.log.copy.disable` is set to true, the `local.{name}` and `{name}` must \
             be set to the identical value because there will be no more logs copied to the \
             remote storage."
        ))),
        None => Ok(()),
    }
}

/// The sources of the settings that a topic does not set itself.
#[derive(Clone, Copy, Debug)]
pub struct ConfigSources<'a> {
    /// The cluster's and the broker's Config records.
    pub image: &'a MetadataImage,
    /// The broker's own configuration, under the broker's names.
    pub statics: &'a BTreeMap<String, String>,
    /// The broker whose dynamic settings apply.
    pub node_id: i32,
}

/// What a topic inherits from the broker and the cluster. Finding these maps takes longer than a
/// lookup in them, so code that needs many settings finds them once.
#[derive(Clone, Copy)]
pub(crate) struct InheritedValues<'a> {
    broker: Option<&'a Configs>,
    cluster: Option<&'a Configs>,
    statics: &'a Configs,
}

impl<'a> InheritedValues<'a> {
    /// See [`ConfigSources::effective`].
    pub fn effective(
        self,
        topic: Option<&'a Configs>,
        setting: &TopicConfigDef,
    ) -> (Cow<'a, str>, ConfigSource) {
        if let Some(value) = topic.and_then(|topic| topic.get(setting.name)) {
            return (value.into(), ConfigSource::Topic);
        }
        for (name, unit) in setting.brokers {
            let dynamic = |configs: Option<&'a Configs>| broker_config::valid_value(configs?, name);
            let found = [
                (dynamic(self.broker), ConfigSource::Broker),
                (dynamic(self.cluster), ConfigSource::Cluster),
                (self.statics.get(*name).map(String::as_str), ConfigSource::Static),
            ];
            let set = found.into_iter().find_map(|(value, source)| value.zip(Some(source)));
            if let Some((value, source)) = set {
                return (in_units(value, *unit), source);
            }
        }
        (setting.default.into(), ConfigSource::Default)
    }

    fn effective_setting(
        self,
        topic: Option<&Configs>,
        setting: &TopicConfigDef,
    ) -> EffectiveSetting {
        let (value, source) = self.effective(topic, setting);
        EffectiveSetting { name: setting.name, value: value.into_owned(), source }
    }
}

impl<'a> ConfigSources<'a> {
    /// The settings in the metadata log for this broker, and those for all brokers.
    pub(crate) fn all_dynamic(&self) -> [Option<&'a Configs>; 2] {
        let of = |broker| self.image.configs_of(RESOURCE_BROKER, broker).map(|it| &**it);
        [&self.node_id.to_string(), ""].map(of)
    }

    pub(crate) fn inherited(&self) -> InheritedValues<'a> {
        let [broker, cluster] = self.all_dynamic();
        InheritedValues { broker, cluster, statics: self.statics }
    }

    /// The effective value of a topic setting and its source. In order of precedence: the topic,
    /// this broker, the cluster, the static configuration, the default.
    pub fn effective(&self, topic: Option<&Configs>, setting: &TopicConfigDef) -> EffectiveSetting {
        self.inherited().effective_setting(topic, setting)
    }

    /// How many in-sync replicas a commit needs in a partition that has this many `replicas`.
    pub fn min_isr(&self, topic: &str, replicas: usize) -> usize {
        let own = self.image.configs_of(RESOURCE_TOPIC, topic).map(|it| &**it);
        let setting = find(MIN_INSYNC_REPLICAS).expect("Kafka has this topic setting");
        trim(&self.effective(own, setting).value).parse().unwrap_or(1).clamp(1, replicas.max(1))
    }

    /// Every effective setting of a topic, as CreateTopics (v5+) returns them.
    pub fn effective_all(&self, topic: Option<&BTreeMap<String, String>>) -> Vec<EffectiveSetting> {
        let inherited = self.inherited();
        shown(topic).map(|setting| inherited.effective_setting(topic, setting)).collect()
    }
}

/// Converts a broker setting in hours or minutes to milliseconds. A value that is negative or not a
/// number is returned unchanged.
fn in_units(value: &str, unit: i64) -> Cow<'_, str> {
    match trim(value).parse::<i64>() {
        Ok(number) if unit > 1 && number >= 0 => number.saturating_mul(unit).to_string().into(),
        _ => value.into(),
    }
}
