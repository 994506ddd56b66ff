//! The static broker settings that take effect, under Kafka's names.
//!
//! [`broker_config`] lists them with their types and defaults. The broker's `config` module gathers
//! them from flags, variables and files, and reports those that have no effect.
//!
//! Invariant: every field has the value from `set`, or else the default from the table of settings.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;

use crate::config_value::parse_overrides;
use crate::{InvalidSetting, broker_config};

const ASSIGNORS: &str = "group.consumer.assignors";
const SHARE_ASSIGNORS: &str = "group.share.assignors";
const SIMPLE_ASSIGNOR: &str = "org.apache.kafka.coordinator.group.assignor.SimpleAssignor";
const GROUP_PROTOCOLS: &str = "group.coordinator.rebalance.protocols";
const OVERRIDES: &str = "max.connections.per.ip.overrides";

/// The broker settings that are read at the start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerDefaults {
    /// `num.partitions`: the default number of partitions of a new topic, at least 1.
    pub num_partitions: i32,
    /// `default.replication.factor`: the default number of replicas, which is 1 on a single node.
    pub default_replication_factor: i16,
    /// `auto.create.topics.enable`.
    pub auto_create_topics_enable: bool,
    /// `delete.topic.enable`.
    pub delete_topic_enable: bool,
    /// `socket.request.max.bytes`: largest request, bytes.
    pub socket_request_max_bytes: i32,
    /// `max.connections`: the connection limit for the whole process.
    pub max_connections: i32,
    /// `max.connections.per.ip`: the connection limit for each address that has no override.
    pub max_connections_per_ip: i32,
    /// `max.connections.per.ip.overrides`: the connection limits for specific addresses.
    pub max_connections_per_ip_overrides: HashMap<IpAddr, usize>,
    /// `connections.max.idle.ms`: an idle connection is closed after this, milliseconds; -1 =
    /// never.
    pub connections_max_idle_ms: i64,
    /// `producer.id.expiration.ms`: how long an idle producer is remembered, milliseconds, unless
    /// it is changed while the broker runs.
    pub producer_id_expiration_ms: i64,
    /// `log.flush.offset.checkpoint.interval.ms`: how often recovery points are written,
    /// milliseconds.
    pub log_flush_offset_checkpoint_interval_ms: i64,
    /// `fetch.max.bytes`: the most bytes in one fetch response, whatever the client asks for.
    pub fetch_max_bytes: i32,
    /// What the user set, by name.
    pub set: BTreeMap<String, String>,
}

impl Default for BrokerDefaults {
    fn default() -> BrokerDefaults {
        BrokerDefaults::new(BTreeMap::new())
    }
}

impl BrokerDefaults {
    /// The value of a numeric setting that is read at the start.
    pub fn number(&self, name: &str) -> i64 {
        self.text(name).parse().expect("the setting was checked")
    }

    /// The value of a setting that is read at the start.
    pub fn text(&self, name: &str) -> String {
        text(&self.set, name)
    }

    /// Whether `group.coordinator.rebalance.protocols` allows `consumer` or `streams`.
    pub fn allows_group_protocol(&self, protocol: &str) -> bool {
        self.set.get(GROUP_PROTOCOLS).is_none_or(|list| has_item(list, protocol))
    }

    /// Takes settings whose values have passed [`check`].
    pub fn new(set: BTreeMap<String, String>) -> BrokerDefaults {
        let text = |name: &str| text(&set, name);
        let long = |name: &str| text(name).parse::<i64>().expect("the setting was checked");
        let int = |name: &str| i32::try_from(long(name)).expect("the setting was checked");
        BrokerDefaults {
            num_partitions: int("num.partitions"),
            default_replication_factor: i16::try_from(int("default.replication.factor"))
                .expect("the setting was checked"),
            auto_create_topics_enable: text("auto.create.topics.enable") == "true",
            delete_topic_enable: text("delete.topic.enable") == "true",
            socket_request_max_bytes: int("socket.request.max.bytes"),
            max_connections: int("max.connections"),
            max_connections_per_ip: int("max.connections.per.ip"),
            max_connections_per_ip_overrides: parse_overrides(&text(OVERRIDES))
                .expect("the setting was checked"),
            connections_max_idle_ms: long("connections.max.idle.ms"),
            producer_id_expiration_ms: long("producer.id.expiration.ms"),
            log_flush_offset_checkpoint_interval_ms: long(
                "log.flush.offset.checkpoint.interval.ms",
            ),
            fetch_max_bytes: int("fetch.max.bytes"),
            set,
        }
    }
}

fn text(set: &BTreeMap<String, String>, name: &str) -> String {
    let setting = broker_config::find(name).expect("the table has all that is read");
    let value = set.get(name).map(String::as_str).or(setting.default);
    setting.kind.normal(value.expect("what is read at the start has a default"))
}

/// Checks the value of a setting.
///
/// # Errors
/// Tells the user what was expected.
pub fn check(name: &str, value: &str) -> Result<(), InvalidSetting> {
    broker_config::check_one(name, value)?;
    match name {
        ASSIGNORS => check_assignors(value),
        SHARE_ASSIGNORS if !["simple", SIMPLE_ASSIGNOR].contains(&value.trim()) => {
            Err(InvalidSetting("the only assignor of share groups is simple".into()))
        }
        GROUP_PROTOCOLS if !has_item(value, "classic") => Err(InvalidSetting(
            "the list must contain classic, which cannot be switched off".into(),
        )),
        _ => Ok(()),
    }
}

fn has_item(list: &str, item: &str) -> bool {
    list.split(',').any(|it| it.trim() == item)
}

/// The names of the server-side assignors of consumer groups, with Kafka's default first.
pub const CONSUMER_ASSIGNORS: [&str; 2] = ["uniform", "range"];

/// Checks that the list names only built-in assignors.
fn check_assignors(value: &str) -> Result<(), InvalidSetting> {
    let mut names = value.split(',').map(str::trim);
    match names.find(|name| !CONSUMER_ASSIGNORS.contains(name)) {
        Some(name) => Err(InvalidSetting(format!("{name:?} is not one of uniform, range"))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_the_tables() {
        let defaults = BrokerDefaults::default();
        assert_eq!(defaults.num_partitions, 1);
        assert_eq!(defaults.max_connections, 16_384);
        assert_eq!(defaults.socket_request_max_bytes, 100 << 20);
        assert_eq!(defaults.fetch_max_bytes, 55 << 20);
        assert!(defaults.auto_create_topics_enable);
        assert!(defaults.set.is_empty());
    }

    #[test]
    fn what_stands_behind_a_topics_setting_is_taken() {
        for setting in crate::topic_config::SETTINGS {
            for (name, _) in setting.brokers {
                let kind = broker_config::find(name).map(|found| found.kind);
                assert!(kind.is_some(), "{name} of {}", setting.name);
                let value = broker_config::find(name).and_then(|found| found.default);
                assert_eq!(check(name, value.unwrap_or("7")), Ok(()));
            }
        }
    }

    #[test]
    fn refusals_say_why() {
        for (line, why) in [
            ("num.partitions=0", "num.partitions: Value must be at least 1"),
            ("log.roll.ms=x", "Not a number of type LONG"),
            ("log.retention.ms=0", "log.retention.ms must be unlimited"),
            ("log.cleanup.policy=foo", "String must be one of: compact, delete"),
            ("default.replication.factor=0", "Value must be at least 1"),
            ("auto.create.topics.enable=maybe", "true or false"),
        ] {
            let (name, value) = line.split_once('=').expect("a pair");
            let refused = check(name, value).expect_err(line);
            assert!(refused.0.contains(why), "{line}: {refused}");
        }
    }
}
