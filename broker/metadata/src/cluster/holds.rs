//! Keeps a broker from deleting by a built-in default when its cluster keeps data for longer.
//!
//! Kafka's static settings are not in the metadata log, so a new broker does not know them. If it
//! deletes by its own default and then leads, the other replicas follow. The [`retention_check`]
//! therefore asks the other brokers. A *hold* suspends the deletions that one default governs. It
//! applies while another broker may keep more, and it ends when the operator gives the setting a
//! value.
//!
//! `log.retention.bytes` and `log.cleaner.max.compaction.lag.ms` need no hold, because their
//! defaults already keep the most.
//!
//! [`retention_check`]: super::retention_check

use std::collections::BTreeMap;

use ringlog_storage::LogConfig;

use crate::config_value::{is_true, trim};
use crate::internal_topics::CoordinatorKind;
use crate::topic_config::ConfigSources;
use crate::{broker_config, topic_config};

/// A broker setting whose default may keep less than another broker's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GuardedRetentionSetting {
    /// `log.retention.ms` and its synonyms.
    RetentionTime,
    /// `log.cleanup.policy`.
    CleanupPolicy,
    /// `log.cleaner.enable`.
    Cleaner,
    /// `log.cleaner.delete.retention.ms`.
    Tombstones,
    /// `log.cleaner.min.compaction.lag.ms`.
    CompactionLag,
    /// `offsets.retention.minutes`.
    Offsets,
    /// `transactional.id.expiration.ms`.
    TransactionalIds,
    /// `producer.id.expiration.ms`.
    ProducerIds,
    /// `log.message.timestamp.type`. It deletes nothing by itself, so it is only reported.
    TimestampType,
    /// `min.insync.replicas`. It deletes nothing by itself, so it is only reported.
    MinIsr,
}

impl GuardedRetentionSetting {
    /// Every guarded setting.
    pub const ALL: [GuardedRetentionSetting; 10] = [
        GuardedRetentionSetting::RetentionTime,
        GuardedRetentionSetting::CleanupPolicy,
        GuardedRetentionSetting::Cleaner,
        GuardedRetentionSetting::Tombstones,
        GuardedRetentionSetting::CompactionLag,
        GuardedRetentionSetting::Offsets,
        GuardedRetentionSetting::TransactionalIds,
        GuardedRetentionSetting::ProducerIds,
        GuardedRetentionSetting::TimestampType,
        GuardedRetentionSetting::MinIsr,
    ];

    /// Kafka's names for the setting. The first one that has a value applies.
    pub fn names(self) -> Vec<&'static str> {
        broker_config::synonyms_of(match self {
            GuardedRetentionSetting::RetentionTime => "log.retention.ms",
            GuardedRetentionSetting::CleanupPolicy => "log.cleanup.policy",
            GuardedRetentionSetting::Cleaner => "log.cleaner.enable",
            GuardedRetentionSetting::Tombstones => "log.cleaner.delete.retention.ms",
            GuardedRetentionSetting::CompactionLag => "log.cleaner.min.compaction.lag.ms",
            GuardedRetentionSetting::Offsets => "offsets.retention.minutes",
            GuardedRetentionSetting::TransactionalIds => "transactional.id.expiration.ms",
            GuardedRetentionSetting::ProducerIds => "producer.id.expiration.ms",
            GuardedRetentionSetting::TimestampType => "log.message.timestamp.type",
            GuardedRetentionSetting::MinIsr => "min.insync.replicas",
        })
    }

    /// Whether `value`, given under `name`, keeps more than the built-in default. A number that
    /// cannot be read counts as more.
    pub(super) fn keeps_more(self, name: &str, value: &str) -> bool {
        match self {
            GuardedRetentionSetting::CleanupPolicy => {
                !value.split(',').any(|word| trim(word) == "delete")
            }
            GuardedRetentionSetting::Cleaner => !is_true(value),
            GuardedRetentionSetting::TimestampType => trim(value) == "LogAppendTime",
            _ => {
                let (default, unit) = default_and_unit(name);
                let number = trim(value).parse::<i64>();
                !number.is_ok_and(|number| (0..=default).contains(&number.saturating_mul(unit)))
            }
        }
    }

    /// What this broker does while it lacks the setting.
    fn consequence(self) -> &'static str {
        match self {
            GuardedRetentionSetting::RetentionTime => {
                "it expires records only in topics that set retention.ms"
            }
            GuardedRetentionSetting::CleanupPolicy => {
                "it expires records only in topics that set cleanup.policy"
            }
            GuardedRetentionSetting::Cleaner => "it compacts nothing",
            GuardedRetentionSetting::Tombstones => {
                "it compacts only topics that set delete.retention.ms"
            }
            GuardedRetentionSetting::CompactionLag => {
                "it compacts only topics that set min.compaction.lag.ms"
            }
            GuardedRetentionSetting::Offsets => "it expires no committed offsets",
            GuardedRetentionSetting::TransactionalIds => "it expires no transactional ids",
            GuardedRetentionSetting::ProducerIds => "it expires no producer ids",
            GuardedRetentionSetting::TimestampType => {
                "it keeps the producers' timestamps, so records with old timestamps expire early"
            }
            GuardedRetentionSetting::MinIsr => "it acknowledges writes that only one replica has",
        }
    }

    /// Whether the built-in default applies on this broker.
    fn is_default(self, sources: ConfigSources<'_>) -> bool {
        self.names().iter().all(|name| sources.broker_value(name).is_none())
    }
}

/// The built-in default of a numeric setting, and the factor that converts a value under `name` to
/// the unit of that default.
fn default_and_unit(name: &str) -> (i64, i64) {
    let of_topic = topic_config::with_broker_name(name).and_then(|setting| {
        let (_, unit) = setting.brokers.iter().find(|(broker_name, _)| *broker_name == name)?;
        Some((setting.default, *unit))
    });
    let of_broker = || Some((broker_config::find(name)?.default?, 1));
    let (default, unit) = of_topic.or_else(of_broker).expect("a guarded setting has a default");
    (default.parse().expect("the default is a number"), unit)
}

/// Another broker's setting that keeps more than the built-in default.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetentionMismatch {
    /// The broker that has reported it.
    pub broker: i32,
    /// The name under which that broker has it.
    pub name: &'static str,
    /// Its value there.
    pub value: String,
}

/// What a broker knows about the settings of the others. The default value holds nothing back.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetentionHolds {
    /// The settings in which another broker keeps more.
    pub findings: BTreeMap<GuardedRetentionSetting, RetentionMismatch>,
    /// Whether some broker has not told its settings yet. All defaults are then held.
    pub is_incomplete: bool,
    /// The brokers whose answer is so late that the operator has to know.
    pub overdue: Vec<i32>,
}

impl RetentionHolds {
    /// The holds of a member of a cluster that has not heard from its retention check yet.
    pub fn before_check() -> RetentionHolds {
        RetentionHolds { is_incomplete: true, ..RetentionHolds::default() }
    }

    fn applies(&self, guarded: GuardedRetentionSetting, sources: ConfigSources<'_>) -> bool {
        (self.is_incomplete || self.findings.contains_key(&guarded)) && guarded.is_default(sources)
    }

    /// Switches off the deletions in a log of `topic` that a held default would cause. The topic's
    /// own settings stay in force.
    pub fn restrain(&self, sources: ConfigSources<'_>, topic: &str, config: &mut LogConfig) {
        let is_held = |guarded, name| {
            self.applies(guarded, sources) && sources.image.topic_config(topic, name).is_none()
        };
        if is_held(GuardedRetentionSetting::RetentionTime, "retention.ms") {
            config.retention.ms = None;
        }
        if is_held(GuardedRetentionSetting::CleanupPolicy, "cleanup.policy") {
            config.cleanup.delete = false;
        }
        // Compaction waits as a whole, because a round writes the time at which a tombstone may go
        // into its batch.
        if self.applies(GuardedRetentionSetting::Cleaner, sources)
            || is_held(GuardedRetentionSetting::Tombstones, "delete.retention.ms")
            || is_held(GuardedRetentionSetting::CompactionLag, "min.compaction.lag.ms")
        {
            config.compaction.lag_ms_min = i64::MAX;
        }
        if self.applies(GuardedRetentionSetting::ProducerIds, sources) {
            config.producer_expiration_ms = i64::MAX;
        }
    }

    /// Whether coordinators of this kind must keep what has been idle for long.
    pub fn suspends_expiration(&self, sources: ConfigSources<'_>, kind: CoordinatorKind) -> bool {
        match kind {
            CoordinatorKind::Groups => self.applies(GuardedRetentionSetting::Offsets, sources),
            CoordinatorKind::Transactions => {
                self.applies(GuardedRetentionSetting::TransactionalIds, sources)
            }
            CoordinatorKind::Shares => false,
        }
    }

    /// The findings about settings that this broker still lacks.
    pub fn unresolved<'a>(
        &'a self,
        sources: ConfigSources<'a>,
    ) -> impl Iterator<Item = (GuardedRetentionSetting, &'a RetentionMismatch)> {
        let findings = self.findings.iter().map(|(guarded, finding)| (*guarded, finding));
        findings.filter(move |(guarded, _)| guarded.is_default(sources))
    }

    /// What the operator has to do, for the log and for `/health`.
    pub fn problems(&self, sources: ConfigSources<'_>) -> Vec<String> {
        let describe = |(guarded, RetentionMismatch { broker, name, value }): (
            GuardedRetentionSetting,
            &RetentionMismatch,
        )| {
            format!(
                "Broker {broker} has {name}={value}, which keeps more than this broker's built-in \
                 default. Give this broker a value for {name}; until then, {}.",
                guarded.consequence()
            )
        };
        let silent = self.overdue.iter().map(|broker| {
            format!(
                "Broker {broker} has not reported its retention settings, so this broker deletes \
                 nothing by its built-in defaults. Start broker {broker}, or move its replicas \
                 away. If it runs, check that it answers DescribeConfigs."
            )
        });
        self.unresolved(sources).map(describe).chain(silent).collect()
    }
}
