//! Settings of single groups (KIP-848): Kafka 4.4's names, defaults and checks.
//!
//! They are `Config` records of the metadata log, so they can be set before their group exists and
//! outlive it. Most take their default from the broker setting of the same name with `group.` in
//! front, and must lie between that setting's `min` and `max`.

use std::collections::BTreeMap;

use ConfigType::*;

use crate::broker_config::ConfigUpdateMode;
use crate::config_value::{ConfigType, INT_MAX, LONG_MAX, check_size, check_value, is_true, trim};
use crate::features::{DEAD_LETTERS_FROM, SHARE_VERSION};
use crate::image::{MetadataImage, RESOURCE_GROUP};
pub use crate::offset_reset::OffsetReset;
use crate::topic_config::ConfigSources;
use crate::{InvalidSetting, IsolationLevel, broker_config};

/// Milliseconds without a heartbeat after which a member of a consumer group is removed.
pub const SESSION_TIMEOUT: &str = "consumer.session.timeout.ms";
/// Milliseconds between the heartbeats of a member of a consumer group.
pub const HEARTBEAT_INTERVAL: &str = "consumer.heartbeat.interval.ms";
/// The minimum milliseconds between two target assignments of a consumer group.
pub const ASSIGNMENT_INTERVAL: &str = "consumer.assignment.interval.ms";

/// The most groups that may have settings of their own. Settings never expire, so they need a
/// limit.
pub const GROUPS_MAX: usize = 10_000;
/// The maximum length in bytes of the id of a group with settings. Together with [`GROUPS_MAX`], it
/// limits the ids to 10 MB.
pub const ID_BYTES_MAX: usize = 1000;

/// One setting of a group.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct GroupSetting {
    /// Kafka's name for the setting.
    pub name: &'static str,
    /// The setting's type and valid values.
    pub kind: ConfigType,
    /// The value that applies if neither the group nor the broker sets one.
    pub default: &'static str,
}

impl GroupSetting {
    /// The broker setting that gives groups their default, if Kafka has one.
    pub fn broker_name(&self) -> Option<String> {
        Some(format!("group.{}", self.name)).filter(|name| broker_config::is_known(name))
    }
}

const fn setting(name: &'static str, kind: ConfigType, default: &'static str) -> GroupSetting {
    GroupSetting { name, kind, default }
}

const DEAD_LETTER_COPIES: &str = "errors.deadletterqueue.copy.record.enable";
const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
const OFFSET_RESET: &str = "share.auto.offset.reset";
const ISOLATION_LEVEL: &str = "share.isolation.level";
const RENEW_ENABLE: &str = "share.renew.acknowledge.enable";
const ISOLATION_LEVELS: &[&str] = &["read_committed", "read_uncommitted"];

/// Every group setting that has an effect, ascending by name.
pub const SETTINGS: &[GroupSetting] = &[
    setting(ASSIGNMENT_INTERVAL, Int(0, INT_MAX), "1000"),
    setting(HEARTBEAT_INTERVAL, Int(1, INT_MAX), "5000"),
    setting(SESSION_TIMEOUT, Int(1, INT_MAX), "45000"),
    setting(DEAD_LETTER_COPIES, Boolean, "false"),
    setting(DEAD_LETTER_TOPIC, Text, ""),
    setting("share.assignment.interval.ms", Int(0, INT_MAX), "1000"),
    setting(OFFSET_RESET, Text, "latest"),
    setting("share.delivery.count.limit", Int(2, INT_MAX), "5"),
    setting("share.heartbeat.interval.ms", Int(1, INT_MAX), "5000"),
    setting(ISOLATION_LEVEL, Word(ISOLATION_LEVELS), "read_uncommitted"),
    setting("share.partition.max.record.locks", Int(100, INT_MAX), "2000"),
    setting("share.record.lock.duration.ms", Int(1000, INT_MAX), "30000"),
    setting(RENEW_ENABLE, Boolean, "true"),
    setting("share.session.timeout.ms", Int(1, INT_MAX), "45000"),
    setting("streams.assignment.interval.ms", Int(0, INT_MAX), "1000"),
    setting("streams.heartbeat.interval.ms", Int(1, INT_MAX), "5000"),
    setting("streams.initial.rebalance.delay.ms", Int(0, INT_MAX), "3000"),
    setting("streams.num.standby.replicas", Int(0, INT_MAX), "0"),
    setting("streams.session.timeout.ms", Int(1, INT_MAX), "45000"),
];

/// Kafka's other group settings. They are stored, reported, and described while they are set.
pub const WITHOUT_EFFECT: &[GroupSetting] = &[
    setting("consumer.assignor.offload.enable", Boolean, "true"),
    setting("share.assignor.offload.enable", Boolean, "true"),
    setting("streams.acceptable.recovery.lag", Long(0, LONG_MAX), "10000"),
    setting("streams.assignor.name", Word(&["sticky"]), "sticky"),
    setting("streams.assignor.offload.enable", Boolean, "true"),
    setting("streams.num.warmup.replicas", Int(0, INT_MAX), "2"),
    setting("streams.rack.aware.assignment.tags", List, ""),
    setting("streams.task.offset.interval.ms", Int(1, INT_MAX), "60000"),
];

/// The group setting with this name.
pub fn find(name: &str) -> Option<&'static GroupSetting> {
    SETTINGS.iter().chain(WITHOUT_EFFECT).find(|setting| setting.name == name)
}

/// The ids of the groups that have settings of their own, ascending.
pub fn configured_groups(image: &MetadataImage) -> impl Iterator<Item = &str> {
    let groups = (RESOURCE_GROUP, String::new())..(RESOURCE_GROUP + 1, String::new());
    image.configs.range(groups).map(|((_, id), _)| id.as_str())
}

/// Checks all the settings that a group is to have.
///
/// # Errors
/// Returns a message for the user that says which name or value is wrong.
pub fn check(
    sources: ConfigSources<'_>,
    configs: &BTreeMap<&str, &str>,
) -> Result<(), InvalidSetting> {
    for (name, value) in configs {
        let setting = find(name)
            .ok_or_else(|| InvalidSetting(format!("Unknown group config name: {name}")))?;
        check_size(value)?;
        check_value(name, setting.kind, value)?;
        check_bounds(sources, name, value)?;
    }
    if let Some(value) = configs.get(OFFSET_RESET).filter(|it| OffsetReset::parse(it).is_none()) {
        return Err(InvalidSetting(format!(
            "Invalid value {value} for configuration {OFFSET_RESET}: expected earliest, latest, or \
             by_duration: with a duration in ISO 8601, such as by_duration:P1DT2H"
        )));
    }
    if configs.get(DEAD_LETTER_TOPIC).is_some_and(|name| trim(name).starts_with("__")) {
        return Err(InvalidSetting(format!(
            "{DEAD_LETTER_TOPIC}: DLQ topic name must not start with '__'"
        )));
    }
    let millis = |name: &str| match configs.get(name) {
        Some(value) => number(value),
        None => broker_number(sources, &format!("group.{name}")),
    };
    for kind in ["consumer", "share", "streams"] {
        let session = format!("{kind}.session.timeout.ms");
        let heartbeat = format!("{kind}.heartbeat.interval.ms");
        let sets_either = configs.contains_key(&*session) || configs.contains_key(&*heartbeat);
        if sets_either && millis(&session) <= millis(&heartbeat) {
            return Err(InvalidSetting(format!("{session} must be greater than {heartbeat}")));
        }
    }
    Ok(())
}

/// Checks a group's setting, or the broker's default for it, against the broker's minimum and
/// maximum. Settings without such bounds pass.
///
/// # Errors
/// Returns a message for the user that names the exceeded bound.
pub fn check_bounds(
    sources: ConfigSources<'_>,
    name: &str,
    value: &str,
) -> Result<(), InvalidSetting> {
    match (number(value), bound(sources, name, "min"), bound(sources, name, "max")) {
        (Some(value), Some((bound, min)), _) if value < min => {
            Err(InvalidSetting(format!("{name} must be greater than or equal to {bound}")))
        }
        (Some(value), _, Some((bound, max))) if value > max => {
            Err(InvalidSetting(format!("{name} must be less than or equal to {bound}")))
        }
        _ => Ok(()),
    }
}

/// A group's value of a `consumer.*` setting in milliseconds, or else the broker's value. Returns
/// `None` if neither sets it.
pub fn millis(sources: ConfigSources<'_>, group_id: &str, name: &str) -> Option<i32> {
    let own = GroupConfigValues::of(sources, group_id).own_number(name);
    own.or_else(|| number(sources.broker_value(&format!("group.{name}"))?))
}

/// The settings of a share group: its own, else the broker's (KIP-932). Durations are in
/// milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareSettings {
    /// A member is removed after this long without a heartbeat.
    pub session_timeout_ms: i32,
    /// The time between a member's heartbeats.
    pub heartbeat_interval_ms: i32,
    /// The minimum time between two target assignments.
    pub assignment_interval_ms: i32,
    /// After this long, the group coordinator asks again for a partition's state to be created.
    pub initialize_retry_interval_ms: i32,
    /// The most members of the group.
    pub max_size: usize,
    /// The most share sessions of the broker, for all groups together.
    pub max_share_sessions: usize,
    /// How long an acquired record stays locked.
    pub record_lock_duration_ms: i32,
    /// How often a record is delivered before it is archived, from 2 to 25.
    pub delivery_count_limit: i16,
    /// The most records in flight in one share partition, from 100 to 10,000.
    pub partition_max_record_locks: usize,
    /// Whether members may renew their locks (KIP-1222).
    pub renew_acknowledge_enable: bool,
    /// Which records the group sees. It is never [`IsolationLevel::Replica`].
    pub isolation_level: IsolationLevel,
    /// Where the group begins in a partition for which it has no start offset.
    pub auto_offset_reset: OffsetReset,
    /// Whether the group has a [`dead_letter_topic`].
    pub has_dead_letters: bool,
}

/// The settings of a streams group: its own, else the broker's (KIP-1071). Durations are in
/// milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamsSettings {
    /// A member is removed after this long without a heartbeat.
    pub session_timeout_ms: i32,
    /// The time between a member's heartbeats.
    pub heartbeat_interval_ms: i32,
    /// The minimum time between two target assignments.
    pub assignment_interval_ms: i32,
    /// How long an empty group waits for more members before its first assignment.
    pub initial_rebalance_delay_ms: i32,
    /// The most members of the group.
    pub max_size: usize,
    /// The number of standby tasks for each task that has state.
    pub num_standby_replicas: usize,
}

impl Default for ShareSettings {
    fn default() -> ShareSettings {
        GroupConfigValues::default().share()
    }
}

impl Default for StreamsSettings {
    fn default() -> StreamsSettings {
        GroupConfigValues::default().streams()
    }
}

/// The settings that apply to the share group with this id now.
pub fn share_settings(sources: ConfigSources<'_>, group_id: &str) -> ShareSettings {
    GroupConfigValues::of(sources, group_id).share()
}

/// The name of a share group's dead-letter topic (KIP-1191), and whether the letters have the keys
/// and values of their records. Below `share.version` 2, no group has such a topic.
pub fn dead_letter_topic<'a>(
    sources: ConfigSources<'a>,
    group_id: &str,
) -> Option<(&'a str, bool)> {
    let values = GroupConfigValues::of(sources, group_id);
    Some((values.dead_letter_topic()?, values.own(DEAD_LETTER_COPIES).is_some_and(is_true)))
}

/// The settings that apply to the streams group with this id now.
pub fn streams_settings(sources: ConfigSources<'_>, group_id: &str) -> StreamsSettings {
    GroupConfigValues::of(sources, group_id).streams()
}

/// Where one group's values are looked up. The default has no source, and gives Kafka's defaults.
#[derive(Clone, Copy, Default)]
struct GroupConfigValues<'a> {
    sources: Option<ConfigSources<'a>>,
    own: Option<&'a BTreeMap<String, String>>,
}

impl<'a> GroupConfigValues<'a> {
    fn of(sources: ConfigSources<'a>, group_id: &str) -> GroupConfigValues<'a> {
        let own = sources.image.configs_of(RESOURCE_GROUP, group_id).map(|own| &**own);
        GroupConfigValues { sources: Some(sources), own }
    }

    /// The group's own value. Apache controllers store values unchecked, so an invalid one counts
    /// as absent.
    fn own(self, name: &str) -> Option<&'a str> {
        let value = self.own?.get(name)?;
        check_value(name, find(name)?.kind, value).is_ok().then(|| trim(value))
    }

    /// The group's own number, clamped to the broker's bounds, which may have been narrowed since
    /// the number was set.
    fn own_number(self, name: &str) -> Option<i32> {
        let value = number(self.own(name)?)?;
        let sources = self.sources?;
        let value = bound(sources, name, "max").map_or(value, |(_, max)| value.min(max));
        Some(bound(sources, name, "min").map_or(value, |(_, min)| value.max(min)))
    }

    /// The effective value of the broker setting `name`, which the group may override.
    fn int(self, name: &str) -> i32 {
        let own = name.strip_prefix("group.").and_then(|name| self.own_number(name));
        own.or_else(|| broker_number(self.sources?, name))
            .or_else(|| number(broker_config::find(name)?.default?))
            .expect("the table has a default for each number that is read")
    }

    fn count(self, name: &str) -> usize {
        usize::try_from(self.int(name)).unwrap_or(0)
    }

    fn dead_letter_topic(self) -> Option<&'a str> {
        let is_enabled = self.sources?.image.feature_level(SHARE_VERSION) >= DEAD_LETTERS_FROM;
        self.own(DEAD_LETTER_TOPIC).filter(|name| is_enabled && !name.is_empty())
    }

    fn share(self) -> ShareSettings {
        let retry_ms = self.int("group.share.initialize.retry.interval.ms");
        let deliveries = self.int("group.share.delivery.count.limit");
        let reset = self.own(OFFSET_RESET).and_then(OffsetReset::parse);
        ShareSettings {
            session_timeout_ms: self.int("group.share.session.timeout.ms"),
            heartbeat_interval_ms: self.int("group.share.heartbeat.interval.ms"),
            assignment_interval_ms: self.int("group.share.assignment.interval.ms"),
            initialize_retry_interval_ms: retry_ms.max(self.int("offsets.commit.timeout.ms")),
            max_size: self.count("group.share.max.size"),
            max_share_sessions: self.count("group.share.max.share.sessions"),
            record_lock_duration_ms: self.int("group.share.record.lock.duration.ms"),
            delivery_count_limit: i16::try_from(deliveries).unwrap_or(i16::MAX),
            partition_max_record_locks: self.count("group.share.partition.max.record.locks"),
            renew_acknowledge_enable: self.own(RENEW_ENABLE).is_none_or(is_true),
            isolation_level: match self.own(ISOLATION_LEVEL) {
                Some("read_committed") => IsolationLevel::Committed,
                _ => IsolationLevel::Uncommitted,
            },
            auto_offset_reset: reset.unwrap_or(OffsetReset::Latest),
            has_dead_letters: self.dead_letter_topic().is_some(),
        }
    }

    fn streams(self) -> StreamsSettings {
        StreamsSettings {
            session_timeout_ms: self.int("group.streams.session.timeout.ms"),
            heartbeat_interval_ms: self.int("group.streams.heartbeat.interval.ms"),
            assignment_interval_ms: self.int("group.streams.assignment.interval.ms"),
            initial_rebalance_delay_ms: self.int("group.streams.initial.rebalance.delay.ms"),
            max_size: self.count("group.streams.max.size"),
            num_standby_replicas: self.count("group.streams.num.standby.replicas"),
        }
    }
}

/// The pairs of broker settings of share and streams groups in which the first must not exceed the
/// second. Kafka does not start otherwise.
pub fn ordered_pairs() -> Vec<(String, String)> {
    let mut pairs = vec![("group.share.max.size".into(), "group.share.max.share.sessions".into())];
    let settings = SETTINGS.iter().filter(|setting| !setting.name.starts_with("consumer."));
    for name in settings.filter_map(GroupSetting::broker_name) {
        pairs.extend(bound_name(&name, "min").map(|min| (min, name.clone())));
        pairs.extend(bound_name(&name, "max").map(|max| (name.clone(), max)));
    }
    pairs
}

/// The broker setting that bounds a setting, if there is one. For example, `share.X` and
/// `group.share.X` with `side` "min" give `group.share.min.X`.
fn bound_name(name: &str, side: &str) -> Option<String> {
    let (kind, rest) = name.strip_prefix("group.").unwrap_or(name).split_once('.')?;
    // The bound of `num.standby.replicas` is `max.standby.replicas`.
    let bound = format!("group.{kind}.{side}.{}", rest.strip_prefix("num.").unwrap_or(rest));
    broker_config::find(&bound).is_some().then_some(bound)
}

/// The name and value of a setting's bound.
fn bound(sources: ConfigSources<'_>, name: &str, side: &str) -> Option<(String, i32)> {
    let bound = bound_name(name, side)?;
    broker_number(sources, &bound).map(|value| (bound, value))
}

fn broker_number(sources: ConfigSources<'_>, name: &str) -> Option<i32> {
    let setting = broker_config::find(name)?;
    let value = match setting.mode {
        ConfigUpdateMode::Static => sources.statics.get(name).map(String::as_str),
        ConfigUpdateMode::Dynamic => sources.broker_value(name),
    };
    number(value.or(setting.default)?)
}

fn number(value: &str) -> Option<i32> {
    trim(value).parse().ok()
}
