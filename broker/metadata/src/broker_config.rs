//! The broker settings that Ringlog uses, with the names, defaults and checks of Kafka 4.3, and
//! Ringlog's own, whose names begin with `ringlog.`.
//!
//! The table was taken from `KafkaConfig` and `DynamicBrokerConfig` of a running Kafka 4.3.1.
//! Replication factors default to 1 unless the broker joins a cluster, and listeners cannot change
//! while the broker runs. Kafka's remaining settings are in [`super::unused_config`].
//!
//! Invariant: every broker setting that is the default of a topic setting is listed here.

use std::sync::LazyLock;

use rustc_hash::FxHashMap;

use std::collections::BTreeMap;

use crate::config_value::{
    CODECS, ConfigType, DURABILITIES, INT_MAX, LONG_MAX, LONG_MAX_TEXT, POLICIES, TIMESTAMPS,
    VALIDATIONS, check_size, check_value, retired, trim,
};
use crate::{InvalidSetting, unused_config};

/// When a setting can be changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigUpdateMode {
    /// At the start only.
    Static,
    /// While the broker runs: for one broker or for all.
    Dynamic,
}

/// One setting.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct BrokerSetting {
    /// Kafka's name.
    pub name: &'static str,
    /// Its type and valid values.
    pub kind: ConfigType,
    /// Its default, if it has one.
    pub default: Option<&'static str>,
    /// When it can be changed.
    pub mode: ConfigUpdateMode,
}

/// The longest name that an unknown setting may have, in bytes.
pub const NAME_BYTES_MAX: usize = 1000;
/// The most unknown settings that one broker, or the cluster default, may have. A limit is needed
/// because they never expire.
pub const UNKNOWN_MAX: usize = 1000;

/// Stands for the default of a setting that has none.
pub(crate) const NONE: &str = "\0";
const MIGRATIONS: &[&str] = &["bidirectional", "disabled", "downgrade", "upgrade"];
const GROUP_PROTOCOLS: &[&str] = &["classic", "consumer", "share", "streams"];
const AUTHORIZERS: &[&str] = &["", crate::access::STANDARD_AUTHORIZER];
const PROTOCOLS: &[&str] = &["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];

macro_rules! settings {
    ($($name:literal, $kind:expr, $default:expr, $mode:ident;)*) => {
        &[$(BrokerSetting {
            name: $name,
            kind: $kind,
            default: match $default.as_bytes() {
                [0] => None,
                _ => Some($default),
            },
            mode: ConfigUpdateMode::$mode,
        }),*]
    };
}
pub(crate) use settings;

use ConfigType::*;

/// The limit on new connections per second. A listener can have its own (KIP-612).
pub const CREATION_RATE: &str = "max.connection.creation.rate";
/// The setting that limits the copying between a broker's log directories.
pub const MOVE_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

/// The default of the cluster in which the schema registry keeps the highest id that it has given
/// out, so that the id survives the topic `_schemas`.
pub const HIGHEST_SCHEMA_ID: &str = "ringlog.registry.highest.id";
/// The setting of one broker that puts it into maintenance. Only the metadata log can have it.
pub const MAINTENANCE: &str = "ringlog.maintenance";

/// The settings that have an effect only on a controller of a cluster.
pub const OF_CONTROLLERS: [&str; 7] = [
    "auto.leader.rebalance.enable",
    "broker.session.timeout.ms",
    "controller.quorum.auto.join.enable",
    "controller.quorum.election.timeout.ms",
    "controller.quorum.fetch.timeout.ms",
    "leader.imbalance.check.interval.seconds",
    "ringlog.auto.balance.bytes.per.second",
];

/// Every broker setting that Ringlog uses, ascending by name.
#[rustfmt::skip]
pub const SETTINGS: &[BrokerSetting] = settings! {
    "advertised.listeners", List, NONE, Static;
    "allow.everyone.if.no.acl.found", Boolean, "false", Static;
    "authorizer.class.name", Word(AUTHORIZERS), "", Static;
    "auto.create.topics.enable", Boolean, "true", Static;
    "auto.leader.rebalance.enable", Boolean, "true", Static;
    "broker.heartbeat.interval.ms", Int(1, INT_MAX), "2000", Static;
    "broker.id", Int(-1, INT_MAX), "-1", Static;
    "broker.rack", Text, NONE, Static;
    "broker.session.timeout.ms", Int(1, INT_MAX), "9000", Static;
    "compression.gzip.level", GzipLevel, "-1", Dynamic;
    "compression.lz4.level", Int(1, 17), "9", Dynamic;
    "compression.type", Word(CODECS), "producer", Dynamic;
    "compression.zstd.level", Int(-131_072, 22), "3", Dynamic;
    "connections.max.idle.ms", Long(-1, LONG_MAX), "600000", Static;
    "controlled.shutdown.enable", Boolean, "true", Static;
    "controller.listener.names", List, NONE, Static;
    "controller.quorum.auto.join.enable", Boolean, "false", Static;
    "controller.quorum.bootstrap.servers", List, "", Static;
    "controller.quorum.election.timeout.ms", Int(10, INT_MAX), "1000", Static;
    "controller.quorum.fetch.timeout.ms", Int(100, INT_MAX), "2000", Static;
    "controller.quorum.voters", List, "", Static;
    "controller.quota.window.num", Int(1, INT_MAX), "11", Static;
    "controller.quota.window.size.seconds", Int(1, INT_MAX), "1", Static;
    "cordoned.log.dirs", List, "", Dynamic;
    "default.replication.factor", Int(1, 32_767), "1", Static;
    "delete.topic.enable", Boolean, "true", Static;
    "errors.deadletterqueue.auto.create.topics.enable", Boolean, "false", Dynamic;
    "errors.deadletterqueue.topic.name.prefix", Text, "dlq.", Dynamic;
    "fetch.max.bytes", Int(1024, INT_MAX), "57671680", Static;
    "group.consumer.assignment.interval.ms", Int(0, INT_MAX), "1000", Dynamic;
    "group.consumer.assignors", List, "uniform,range", Static;
    "group.consumer.heartbeat.interval.ms", Int(1, INT_MAX), "5000", Static;
    "group.consumer.max.assignment.interval.ms", Int(0, INT_MAX), "15000", Static;
    "group.consumer.max.heartbeat.interval.ms", Int(1, INT_MAX), "15000", Static;
    "group.consumer.max.session.timeout.ms", Int(1, INT_MAX), "60000", Static;
    "group.consumer.max.size", Int(1, INT_MAX), "2147483647", Static;
    "group.consumer.migration.policy", Word(MIGRATIONS), "bidirectional", Static;
    "group.consumer.min.assignment.interval.ms", Int(0, INT_MAX), "0", Static;
    "group.consumer.min.heartbeat.interval.ms", Int(1, INT_MAX), "5000", Static;
    "group.consumer.min.session.timeout.ms", Int(1, INT_MAX), "45000", Static;
    "group.consumer.regex.refresh.interval.ms", Int(10_000, INT_MAX), "600000", Static;
    "group.consumer.session.timeout.ms", Int(1, INT_MAX), "45000", Static;
    "group.coordinator.rebalance.protocols",
        Words(GROUP_PROTOCOLS), "classic,consumer,streams", Static;
    "group.initial.rebalance.delay.ms", Int(i32::MIN, INT_MAX), "3000", Static;
    "group.max.session.timeout.ms", Int(i32::MIN, INT_MAX), "1800000", Static;
    "group.max.size", Int(1, INT_MAX), "2147483647", Static;
    "group.min.session.timeout.ms", Int(i32::MIN, INT_MAX), "6000", Static;
    "group.share.assignment.interval.ms", Int(0, INT_MAX), "1000", Dynamic;
    "group.share.assignors", List, "simple", Static;
    "group.share.delivery.count.limit", Int(2, 10), "5", Static;
    "group.share.heartbeat.interval.ms", Int(1, INT_MAX), "5000", Static;
    "group.share.initialize.retry.interval.ms", Int(1, INT_MAX), "30000", Static;
    "group.share.max.assignment.interval.ms", Int(0, INT_MAX), "15000", Static;
    "group.share.max.delivery.count.limit", Int(5, 25), "10", Static;
    "group.share.max.heartbeat.interval.ms", Int(1, INT_MAX), "15000", Static;
    "group.share.max.partition.max.record.locks", Int(2000, 10_000), "4000", Static;
    "group.share.max.record.lock.duration.ms", Int(30_000, 3_600_000), "60000", Static;
    "group.share.max.session.timeout.ms", Int(1, INT_MAX), "60000", Static;
    "group.share.max.share.sessions", Int(1, INT_MAX), "2000", Static;
    "group.share.max.size", Int(1, 1000), "200", Static;
    "group.share.min.assignment.interval.ms", Int(0, INT_MAX), "0", Static;
    "group.share.min.delivery.count.limit", Int(2, 5), "2", Static;
    "group.share.min.heartbeat.interval.ms", Int(1, INT_MAX), "5000", Static;
    "group.share.min.partition.max.record.locks", Int(100, 2000), "100", Static;
    "group.share.min.record.lock.duration.ms", Int(1000, 30_000), "15000", Static;
    "group.share.min.session.timeout.ms", Int(1, INT_MAX), "45000", Static;
    "group.share.partition.max.record.locks", Int(100, 10_000), "2000", Static;
    "group.share.record.lock.duration.ms", Int(1000, 3_600_000), "30000", Static;
    "group.share.session.timeout.ms", Int(1, INT_MAX), "45000", Static;
    "group.streams.assignment.interval.ms", Int(0, INT_MAX), "1000", Dynamic;
    "group.streams.heartbeat.interval.ms", Int(1, INT_MAX), "5000", Static;
    "group.streams.initial.rebalance.delay.ms", Int(0, INT_MAX), "3000", Static;
    "group.streams.max.assignment.interval.ms", Int(0, INT_MAX), "15000", Static;
    "group.streams.max.heartbeat.interval.ms", Int(1, INT_MAX), "15000", Static;
    "group.streams.max.session.timeout.ms", Int(1, INT_MAX), "60000", Static;
    "group.streams.max.size", Int(1, INT_MAX), "2147483647", Static;
    "group.streams.max.standby.replicas", Int(0, INT_MAX), "2", Static;
    "group.streams.min.assignment.interval.ms", Int(0, INT_MAX), "0", Static;
    "group.streams.min.heartbeat.interval.ms", Int(1, INT_MAX), "5000", Static;
    "group.streams.min.session.timeout.ms", Int(1, INT_MAX), "45000", Static;
    "group.streams.num.standby.replicas", Int(0, INT_MAX), "0", Static;
    "group.streams.session.timeout.ms", Int(1, INT_MAX), "45000", Static;
    "inter.broker.listener.name", Text, NONE, Static;
    "leader.imbalance.check.interval.seconds", Long(1, LONG_MAX), "300", Static;
    "listener.security.protocol.map",
        Text,
        "SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT", Static;
    "listeners", List, NONE, Static;
    "log.cleaner.backoff.ms", Long(0, LONG_MAX), "15000", Dynamic;
    "log.cleaner.dedupe.buffer.size", Long(i64::MIN, LONG_MAX), "134217728", Dynamic;
    "log.cleaner.delete.retention.ms", Long(0, LONG_MAX), "86400000", Dynamic;
    "log.cleaner.enable", Boolean, "true", Static;
    "log.cleaner.io.buffer.load.factor", Double, "0.9", Dynamic;
    "log.cleaner.io.buffer.size", Int(0, INT_MAX), "524288", Dynamic;
    "log.cleaner.io.max.bytes.per.second", Double, "1.7976931348623157E308", Dynamic;
    "log.cleaner.max.compaction.lag.ms", Long(1, LONG_MAX), LONG_MAX_TEXT, Dynamic;
    "log.cleaner.min.cleanable.ratio", Ratio, "0.5", Dynamic;
    "log.cleaner.min.compaction.lag.ms", Long(0, LONG_MAX), "0", Dynamic;
    "log.cleanup.policy", Words(POLICIES), "delete", Dynamic;
    "log.dir", List, NONE, Static;
    "log.dirs", List, NONE, Static;
    "log.flush.interval.messages", Long(1, LONG_MAX), LONG_MAX_TEXT, Dynamic;
    "log.flush.interval.ms", Long(i64::MIN, LONG_MAX), NONE, Dynamic;
    "log.flush.offset.checkpoint.interval.ms", Int(100, INT_MAX), "60000", Static;
    "log.flush.scheduler.interval.ms", Long(i64::MIN, LONG_MAX), LONG_MAX_TEXT, Static;
    "log.index.interval.bytes", Int(0, INT_MAX), "4096", Dynamic;
    "log.index.size.max.bytes", Int(4, INT_MAX), "10485760", Dynamic;
    "log.initial.task.delay.ms", Long(0, LONG_MAX), "30000", Static;
    "log.local.retention.bytes", Long(-2, LONG_MAX), "-2", Dynamic;
    "log.local.retention.ms", Long(-2, LONG_MAX), "-2", Dynamic;
    "log.message.timestamp.after.max.ms", Long(0, LONG_MAX), "3600000", Dynamic;
    "log.message.timestamp.before.max.ms", Long(0, LONG_MAX), LONG_MAX_TEXT, Dynamic;
    "log.message.timestamp.type", Word(TIMESTAMPS), "CreateTime", Dynamic;
    "log.preallocate", Boolean, "false", Dynamic;
    "log.remote.copy.lag.bytes", Long(-1, LONG_MAX), "-1", Dynamic;
    "log.remote.copy.lag.ms", Long(-1, LONG_MAX), "0", Dynamic;
    "log.retention.bytes", Long(i64::MIN, LONG_MAX), "-1", Dynamic;
    "log.retention.check.interval.ms", Long(1, LONG_MAX), "300000", Static;
    "log.retention.hours", Int(i32::MIN, INT_MAX), "168", Static;
    "log.retention.minutes", Int(i32::MIN, INT_MAX), NONE, Static;
    "log.retention.ms", Long(i64::MIN, LONG_MAX), NONE, Dynamic;
    "log.roll.hours", Int(1, INT_MAX), "168", Static;
    "log.roll.jitter.hours", Int(0, INT_MAX), "0", Static;
    "log.roll.jitter.ms", Long(0, LONG_MAX), NONE, Dynamic;
    "log.roll.ms", Long(1, LONG_MAX), NONE, Dynamic;
    "log.segment.bytes", Int(1_048_576, INT_MAX), "1073741824", Dynamic;
    "log.segment.delete.delay.ms", Long(0, LONG_MAX), "60000", Dynamic;
    "max.connection.creation.rate", Int(0, INT_MAX), "2147483647", Dynamic;
    "max.connections", Int(1, 1_000_000), "16384", Dynamic;
    "max.connections.per.ip", Int(0, INT_MAX), "2147483647", Dynamic;
    "max.connections.per.ip.overrides", AddressLimits, "", Dynamic;
    "max.decompressed.message.bytes", Int(1, 2_147_483_639), "2147483639", Dynamic;
    "max.incremental.fetch.session.cache.slots", Int(0, INT_MAX), "1000", Static;
    "message.max.bytes", Int(0, INT_MAX), "1048588", Dynamic;
    "metadata.log.dir", Text, NONE, Static;
    "metadata.log.max.record.bytes.between.snapshots", Long(1, LONG_MAX), "20971520", Static;
    "metadata.log.max.snapshot.interval.ms", Long(0, LONG_MAX), "3600000", Static;
    "metadata.log.segment.bytes", Int(8 << 20, INT_MAX), "1073741824", Static;
    "metadata.log.segment.ms", Long(1, LONG_MAX), "604800000", Static;
    "metadata.max.retention.bytes", Long(i64::MIN, LONG_MAX), "104857600", Static;
    "metadata.max.retention.ms", Long(i64::MIN, LONG_MAX), "604800000", Static;
    "min.insync.replicas", Int(1, INT_MAX), "1", Dynamic;
    "node.id", Int(0, INT_MAX), NONE, Static;
    "num.partitions", Int(1, INT_MAX), "1", Static;
    "offset.metadata.max.bytes", Int(i32::MIN, INT_MAX), "4096", Static;
    "offsets.commit.timeout.ms", Int(1, INT_MAX), "5000", Static;
    "offsets.retention.check.interval.ms", Long(1, LONG_MAX), "600000", Static;
    "offsets.retention.minutes", Int(1, INT_MAX), "10080", Static;
    "offsets.topic.compression.codec", Int(0, 4), "0", Static;
    "offsets.topic.num.partitions", Int(1, INT_MAX), "50", Static;
    "offsets.topic.replication.factor", Int(1, 32_767), "1", Static;
    "offsets.topic.segment.bytes", Int(1, INT_MAX), "104857600", Static;
    "process.roles", List, NONE, Static;
    "producer.id.expiration.ms", Int(1, INT_MAX), "86400000", Dynamic;
    "quota.window.num", Int(1, INT_MAX), "11", Static;
    "quota.window.size.seconds", Int(1, INT_MAX), "1", Static;
    "remote.log.manager.copy.max.bytes.per.second", Long(1, LONG_MAX), LONG_MAX_TEXT, Dynamic;
    "remote.log.manager.fetch.max.bytes.per.second", Long(1, LONG_MAX), LONG_MAX_TEXT, Dynamic;
    "remote.log.manager.task.interval.ms", Long(1, LONG_MAX), "30000", Static;
    "remote.log.storage.system.enable", Boolean, "false", Static;
    "replica.alter.log.dirs.io.max.bytes.per.second", Long(0, LONG_MAX), LONG_MAX_TEXT, Dynamic;
    "replica.fetch.max.bytes", Int(0, INT_MAX), "1048576", Static;
    "replica.fetch.response.max.bytes", Int(0, INT_MAX), "10485760", Static;
    "replica.fetch.wait.max.ms", Int(1, INT_MAX), "500", Static;
    "replica.lag.time.max.ms", Long(1, LONG_MAX), "30000", Static;
    "replica.selector.class", Text, NONE, Static;
    "replica.socket.timeout.ms", Int(1, INT_MAX), "30000", Static;
    "ringlog.auto.balance.bytes.per.second", Long(0, LONG_MAX), "0", Dynamic;
    "ringlog.auto.balance.pending", Boolean, "false", Dynamic;
    "ringlog.auto.balance.plan", Text, NONE, Dynamic;
    "ringlog.auto.balance.throttled.rate", Long(1, LONG_MAX), NONE, Dynamic;
    "ringlog.durability", Word(DURABILITIES), "written", Dynamic;
    "ringlog.maintenance", Boolean, "false", Dynamic;
    "ringlog.registry.highest.id", Int(0, INT_MAX), "0", Dynamic;
    "ringlog.remote.storage", Text, NONE, Static;
    "ringlog.validation", Word(VALIDATIONS), "records", Dynamic;
    "security.inter.broker.protocol", Word(PROTOCOLS), "PLAINTEXT", Static;
    "share.coordinator.cold.partition.snapshot.interval.ms", Int(1, INT_MAX), "300000", Static;
    "share.coordinator.snapshot.update.records.per.snapshot", Int(0, 500), "500", Static;
    "share.coordinator.state.topic.compression.codec", Int(0, 4), "0", Static;
    "share.coordinator.state.topic.min.isr", Int(1, 32_767), "1", Static;
    "share.coordinator.state.topic.num.partitions", Int(1, INT_MAX), "50", Static;
    "share.coordinator.state.topic.prune.interval.ms", Int(1, INT_MAX), "300000", Static;
    "share.coordinator.state.topic.replication.factor", Int(1, 32_767), "1", Static;
    "share.coordinator.state.topic.segment.bytes", Int(1, INT_MAX), "104857600", Static;
    "share.coordinator.write.timeout.ms", Int(1, INT_MAX), "5000", Static;
    "socket.receive.buffer.bytes", Int(-1, INT_MAX), "-1", Static;
    "socket.request.max.bytes", Int(1024, INT_MAX), "104857600", Static;
    "socket.send.buffer.bytes", Int(-1, INT_MAX), "262144", Static;
    "super.users", Text, "", Static;
    "transaction.abort.timed.out.transaction.cleanup.interval.ms", Int(1, INT_MAX), "10000", Static;
    "transaction.max.timeout.ms", Int(1, INT_MAX), "900000", Static;
    "transaction.partition.verification.enable", Boolean, "true", Dynamic;
    "transaction.remove.expired.transaction.cleanup.interval.ms",
        Int(1, INT_MAX), "3600000", Static;
    "transaction.state.log.min.isr", Int(1, 32_767), "1", Static;
    "transaction.state.log.num.partitions", Int(1, INT_MAX), "50", Static;
    "transaction.state.log.replication.factor", Int(1, 32_767), "1", Static;
    "transaction.state.log.segment.bytes", Int(1, INT_MAX), "104857600", Static;
    "transactional.id.expiration.ms", Int(1, INT_MAX), "604800000", Static;
    "unclean.leader.election.enable", Boolean, "false", Dynamic;
};

/// Groups of synonyms, highest precedence first (Kafka's `brokerConfigSynonyms`).
const GROUPS: &[&[&str]] = &[
    &["log.flush.interval.ms", "log.flush.scheduler.interval.ms"],
    &["log.retention.ms", "log.retention.minutes", "log.retention.hours"],
    &["log.roll.jitter.ms", "log.roll.jitter.hours"],
    &["log.roll.ms", "log.roll.hours"],
];

/// The subset of `configs` that Ringlog uses.
pub fn known(configs: &BTreeMap<String, String>) -> BTreeMap<&'static str, String> {
    let known = configs.iter().filter_map(|(name, value)| Some((find(name)?.name, value.clone())));
    known.collect()
}

/// The setting of that name.
pub fn find(name: &str) -> Option<&'static BrokerSetting> {
    static BY_NAME: LazyLock<SettingsByName> = LazyLock::new(|| by_name(SETTINGS));
    BY_NAME.get(name).copied()
}

/// An index of a table of settings. To describe a broker takes thousands of lookups.
pub(crate) type SettingsByName = FxHashMap<&'static str, &'static BrokerSetting>;

pub(crate) fn by_name(settings: &'static [BrokerSetting]) -> SettingsByName {
    settings.iter().map(|setting| (setting.name, setting)).collect()
}

/// The type of a setting, used or unused; `None` for names that are not Kafka's.
pub fn kind_of(name: &str) -> Option<ConfigType> {
    let name = without_listener(name).unwrap_or(name);
    find(name).map(|setting| setting.kind).or_else(|| unused_config::dynamic(name))
}

/// The synonyms of `name`, itself included, highest precedence first.
pub fn synonyms_of(name: &str) -> Vec<&str> {
    static BY_NAME: LazyLock<FxHashMap<&str, &[&str]>> = LazyLock::new(|| {
        GROUPS.iter().flat_map(|group| group.iter().map(|name| (*name, *group))).collect()
    });
    match BY_NAME.get(name) {
        // The scheduler interval is a synonym of `log.flush.interval.ms`, but not the other way
        // round.
        Some(group) if name != "log.flush.scheduler.interval.ms" => group.to_vec(),
        _ => vec![name],
    }
}

/// The value of `name` among a broker's or the cluster's dynamic `configs`. Apache Kafka's
/// controllers store these unchecked, and brokers ignore invalid ones.
pub(crate) fn valid_value<'a>(
    configs: &'a BTreeMap<String, String>,
    name: &str,
) -> Option<&'a str> {
    let value = configs.get(name)?;
    (!is_static(name) && check_one(name, value).is_ok()).then_some(value)
}

/// True for settings that the broker reads at its start only.
pub fn is_static(name: &str) -> bool {
    match find(name) {
        Some(setting) => setting.mode == ConfigUpdateMode::Static,
        None => unused_config::is_static(name),
    }
}

/// True for the name of any broker setting, whether it is used here or not.
pub fn is_known(name: &str) -> bool {
    find(name).is_some() || unused_config::find(name).is_some()
}

/// Returns `X` from `listener.name.LISTENER.X`, Kafka's form for a per-listener setting.
pub fn without_listener(name: &str) -> Option<&str> {
    name.strip_prefix("listener.name.")?.split_once('.').map(|(_, rest)| rest)
}

/// Checks that dynamic settings may be set for this broker id, or with `""` for the whole cluster.
///
/// # Errors
/// A message for the user that lists the settings that need a listener prefix, one in lower
/// case, a broker id or none.
pub fn check_scope(broker: &str, asked: &[&str]) -> Result<(), InvalidSetting> {
    let refuse = |text: &str, is_refused: fn(&str) -> bool| {
        let names: Vec<&str> = asked.iter().copied().filter(|name| is_refused(name)).collect();
        if names.is_empty() {
            Ok(())
        } else {
            Err(InvalidSetting(format!("{text}: [{}]", names.join(", "))))
        }
    };
    refuse("These configs can be updated only with a listener's prefix", is_per_listener)?;
    refuse("These configs need their listener's name in lower case", has_listener_in_capitals)?;
    if broker.is_empty() {
        refuse("These configs need a broker id, they have no cluster default", is_per_broker)?;
    } else {
        refuse("These configs apply only to the whole cluster", is_for_cluster)?;
    }
    Ok(())
}

/// Whether a setting, with or without prefixes, is about SASL logins. A Ringlog node reads those
/// only at its start, although Kafka takes some of them while it runs.
pub fn is_for_sasl(name: &str) -> bool {
    name.contains("sasl.") || name.ends_with("connections.max.reauth.ms")
}

fn is_for_cluster(name: &str) -> bool {
    name.starts_with("ringlog.auto.balance.") || name == HIGHEST_SCHEMA_ID
}

/// Neither Ringlog nor Kafka would ever read such a setting.
fn has_listener_in_capitals(name: &str) -> bool {
    let prefix = without_listener(name).and_then(|base| name.strip_suffix(base));
    prefix.is_some_and(|prefix| prefix.contains(char::is_uppercase))
}

/// Key and trust stores belong to one listener.
fn is_per_listener(name: &str) -> bool {
    let stores = ["ssl.key.", "ssl.keystore.", "ssl.truststore."];
    is_known(name) && stores.iter().any(|store| name.starts_with(store))
}

/// Security, directories and most of a listener's settings belong to one broker.
fn is_per_broker(name: &str) -> bool {
    if name == MAINTENANCE {
        return true;
    }
    let prefixes = ["cordoned.", "principal.", "sasl.", "ssl."];
    match without_listener(name) {
        Some(CREATION_RATE | "max.connections" | "num.network.threads") => false,
        Some(_) => true,
        None => is_known(name) && prefixes.iter().any(|prefix| name.starts_with(prefix)),
    }
}

/// Validates the dynamic settings of a broker or of the cluster. The error is a message for the
/// user.
pub fn check(configs: &BTreeMap<&str, &str>, asked: &[&str]) -> Result<(), InvalidSetting> {
    let is_fixed = |name: &&str| {
        is_static(name) || without_listener(name) == Some("ssl.principal.mapping.rules")
    };
    let fixed: Vec<&str> = asked.iter().copied().filter(is_fixed).collect();
    if !fixed.is_empty() {
        return Err(InvalidSetting(format!(
            "Cannot update these configs dynamically: [{}]",
            fixed.join(", ")
        )));
    }
    check_unknown(configs, asked)?;
    for (name, value) in configs {
        check_size(value)?;
        // A value that an earlier version has stored must not prevent other changes.
        if retired(name, value).is_none() || asked.contains(name) {
            check_one(name, value)?;
        }
    }
    Ok(())
}

/// Limits the number and the name length of unknown settings. An older metadata log may already
/// exceed the limit. Unknown settings can then be deleted, but not added.
fn check_unknown(configs: &BTreeMap<&str, &str>, asked: &[&str]) -> Result<(), InvalidSetting> {
    let is_unknown = |name: &&str| !is_known(name);
    let Some(longest) = asked.iter().copied().filter(is_unknown).map(str::len).max() else {
        return Ok(());
    };
    if longest > NAME_BYTES_MAX {
        return Err(InvalidSetting(format!(
            "The name of a config is longer than {NAME_BYTES_MAX} bytes."
        )));
    }
    match configs.keys().copied().filter(is_unknown).count() {
        ..=UNKNOWN_MAX => Ok(()),
        _ => Err(InvalidSetting(format!(
            "There are more than {UNKNOWN_MAX} unknown broker configs."
        ))),
    }
}

/// Validates one value. Names that are not Kafka's may have any value.
///
/// # Errors
/// The value has the wrong type for the setting, or is not one that it allows.
pub fn check_one(name: &str, value: &str) -> Result<(), InvalidSetting> {
    let Some(kind) = kind_of(name) else { return Ok(()) };
    let number = trim(value).parse::<i64>();
    let required = match (name, number) {
        // Kafka also accepts values below -1 as "unlimited".
        ("log.retention.ms" | "log.retention.minutes" | "log.retention.hours", Ok(0)) => {
            Some("unlimited (-1) or, greater than or equal to 1")
        }
        ("log.roll.ms", Ok(n)) if n < 1 => Some("greater than or equal to 1"),
        ("log.roll.jitter.ms", Ok(n)) if n < 0 => Some("greater than or equal to 0"),
        _ => None,
    };
    match required {
        Some(bound) => Err(InvalidSetting(format!("requirement failed: {name} must be {bound}"))),
        None => check_value(name, kind, value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_no_broker_knows_is_bounded() {
        let long = "x".repeat(NAME_BYTES_MAX + 1);
        let longest = "x".repeat(NAME_BYTES_MAX);
        assert_eq!(check(&[(longest.as_str(), "1")].into(), &[&longest]), Ok(()));
        assert!(check(&[(long.as_str(), "1")].into(), &[&long]).is_err());
        // Whoever has it already may still set others.
        assert_eq!(check(&[(long.as_str(), "1")].into(), &["log.preallocate"]), Ok(()));

        let names: Vec<String> = (0..=UNKNOWN_MAX).map(|number| format!("x{number}")).collect();
        let configs: BTreeMap<&str, &str> = names.iter().map(|name| (name.as_str(), "1")).collect();
        assert!(check(&configs, &["x0"]).is_err());
        assert_eq!(check(&configs, &[]), Ok(()));
        let fewer = configs.into_iter().skip(1).collect();
        assert_eq!(check(&fewer, &["x1"]), Ok(()));
    }
}
