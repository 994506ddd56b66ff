//! Settings of single groups (KIP-848): Kafka 4.3.1's names, defaults and checks.
//!
//! They are `Config` records of the metadata log, so they can be set before their group exists and
//! outlive it. Consumer groups obey the three `consumer.*` settings. Those of share and streams
//! groups are checked for their type and stored, and have no effect.

use std::collections::BTreeMap;

use super::broker_config;
use super::config_value::{INT_MAX, Kind, check_size, check_value, trim};
use super::image::{Image, RESOURCE_GROUP};
use super::topic_config::ConfigSources;

use Kind::*;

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
    pub kind: Kind,
    /// The value that applies if neither the group nor the broker sets one.
    pub default: &'static str,
}

impl GroupSetting {
    /// The broker setting that gives groups their default, if Kafka has one.
    pub fn broker_name(&self) -> Option<String> {
        Some(format!("group.{}", self.name)).filter(|name| broker_config::is_known(name))
    }
}

const fn setting(name: &'static str, kind: Kind, default: &'static str) -> GroupSetting {
    GroupSetting { name, kind, default }
}

const ISOLATION_LEVELS: &[&str] = &["read_committed", "read_uncommitted"];

/// Every group setting, ascending by name.
pub const SETTINGS: &[GroupSetting] = &[
    setting(ASSIGNMENT_INTERVAL, Int(0, INT_MAX), "1000"),
    setting(HEARTBEAT_INTERVAL, Int(1, INT_MAX), "5000"),
    setting(SESSION_TIMEOUT, Int(1, INT_MAX), "45000"),
    setting("share.assignment.interval.ms", Int(0, INT_MAX), "1000"),
    setting("share.auto.offset.reset", Text, "latest"),
    setting("share.delivery.count.limit", Int(2, INT_MAX), "5"),
    setting("share.heartbeat.interval.ms", Int(1, INT_MAX), "5000"),
    setting("share.isolation.level", Word(ISOLATION_LEVELS), "read_uncommitted"),
    setting("share.partition.max.record.locks", Int(100, INT_MAX), "2000"),
    setting("share.record.lock.duration.ms", Int(1000, INT_MAX), "30000"),
    setting("share.renew.acknowledge.enable", Boolean, "true"),
    setting("share.session.timeout.ms", Int(1, INT_MAX), "45000"),
    setting("streams.assignment.interval.ms", Int(0, INT_MAX), "1000"),
    setting("streams.heartbeat.interval.ms", Int(1, INT_MAX), "5000"),
    setting("streams.initial.rebalance.delay.ms", Int(0, INT_MAX), "3000"),
    setting("streams.num.standby.replicas", Int(0, INT_MAX), "0"),
    setting("streams.session.timeout.ms", Int(1, INT_MAX), "45000"),
];

/// The group setting with this name.
pub fn find(name: &str) -> Option<&'static GroupSetting> {
    SETTINGS.iter().find(|setting| setting.name == name)
}

/// The ids of the groups that have settings of their own, ascending.
pub fn configured_groups(image: &Image) -> impl Iterator<Item = &str> {
    let groups = (RESOURCE_GROUP, String::new())..(RESOURCE_GROUP + 1, String::new());
    image.configs.range(groups).map(|((_, id), _)| id.as_str())
}

/// Checks all the settings that a group is to have.
///
/// # Errors
/// Returns a message for the user that says which name or value is wrong.
pub fn check(sources: ConfigSources<'_>, configs: &BTreeMap<&str, &str>) -> Result<(), String> {
    for (name, value) in configs {
        let setting = find(name).ok_or_else(|| format!("Unknown group config name: {name}"))?;
        check_size(value)?;
        check_value(name, setting.kind, value)?;
        check_bounds(sources, name, value)?;
    }
    let millis = |name: &str| match configs.get(name) {
        Some(value) => number(value),
        None => broker_number(sources, &format!("group.{name}")),
    };
    let sets_either =
        configs.contains_key(SESSION_TIMEOUT) || configs.contains_key(HEARTBEAT_INTERVAL);
    if sets_either && millis(SESSION_TIMEOUT) <= millis(HEARTBEAT_INTERVAL) {
        return Err(format!("{SESSION_TIMEOUT} must be greater than {HEARTBEAT_INTERVAL}"));
    }
    Ok(())
}

/// Checks a group's `consumer.*` setting, or the broker's default for it, against the broker's
/// minimum and maximum. Settings without such bounds pass.
///
/// # Errors
/// Returns a message for the user that names the exceeded bound.
pub fn check_bounds(sources: ConfigSources<'_>, name: &str, value: &str) -> Result<(), String> {
    match (number(value), bound(sources, name, "min"), bound(sources, name, "max")) {
        (Some(value), Some((bound, min)), _) if value < min => {
            Err(format!("{name} must be greater than or equal to {bound}"))
        }
        (Some(value), _, Some((bound, max))) if value > max => {
            Err(format!("{name} must be less than or equal to {bound}"))
        }
        _ => Ok(()),
    }
}

/// A group's value of a `consumer.*` setting in milliseconds, or else the broker's value. Returns
/// `None` if neither sets it. The group's value is clamped to the broker's bounds, which may have
/// been narrowed since the value was set.
pub fn millis(sources: ConfigSources<'_>, group_id: &str, name: &str) -> Option<i32> {
    let own = sources.image.configs_of(RESOURCE_GROUP, group_id).and_then(|own| own.get(name));
    let Some(own) = own else { return number(sources.broker_value(&format!("group.{name}"))?) };
    let ((_, min), (_, max)) = (bound(sources, name, "min")?, bound(sources, name, "max")?);
    Some(number(own)?.min(max).max(min))
}

/// The name and value of a setting's bound. For example, `consumer.X` with `side` "min" gives
/// `group.consumer.min.X`.
fn bound(sources: ConfigSources<'_>, name: &str, side: &str) -> Option<(String, i32)> {
    let rest = name.strip_prefix("group.").unwrap_or(name).strip_prefix("consumer.")?;
    let bound = format!("group.consumer.{side}.{rest}");
    broker_number(sources, &bound).map(|value| (bound, value))
}

fn broker_number(sources: ConfigSources<'_>, name: &str) -> Option<i32> {
    let setting = broker_config::find(name)?;
    number(sources.broker_value(name).or(setting.default)?)
}

fn number(value: &str) -> Option<i32> {
    trim(value).parse().ok()
}
