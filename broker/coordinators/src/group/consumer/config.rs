//! Consumer group settings, with Kafka's names and defaults.

use ringlog_metadata::group_config::{ASSIGNMENT_INTERVAL, HEARTBEAT_INTERVAL, SESSION_TIMEOUT};

use crate::TopicsView;
use crate::group::assignor::Assignor;
use crate::group::config::BATCH_BYTES_DEFAULT;

/// `group.consumer.migration.policy`: in which directions a group with members may convert between
/// a classic group and a consumer group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MigrationPolicy {
    /// Groups may convert in both directions. This is Kafka's default.
    Bidirectional,
    /// Classic groups may become consumer groups.
    Upgrade,
    /// Consumer groups may become classic groups.
    Downgrade,
    /// Groups may not convert in either direction.
    Disabled,
}

impl MigrationPolicy {
    /// The policy with this name, ignoring case.
    pub fn named(name: &str) -> Option<MigrationPolicy> {
        match name.to_ascii_lowercase().as_str() {
            "bidirectional" => Some(MigrationPolicy::Bidirectional),
            "upgrade" => Some(MigrationPolicy::Upgrade),
            "downgrade" => Some(MigrationPolicy::Downgrade),
            "disabled" => Some(MigrationPolicy::Disabled),
            _ => None,
        }
    }

    /// Whether a classic group may become a consumer group.
    pub fn allows_upgrade(self) -> bool {
        matches!(self, MigrationPolicy::Bidirectional | MigrationPolicy::Upgrade)
    }

    /// Whether a consumer group may become a classic group.
    pub fn allows_downgrade(self) -> bool {
        matches!(self, MigrationPolicy::Bidirectional | MigrationPolicy::Downgrade)
    }
}

/// The timeouts, limits and policies of consumer groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroupConfig {
    /// `group.consumer.session.timeout.ms`, or the group's `consumer.session.timeout.ms`.
    pub session_timeout_ms: i32,
    /// `group.consumer.heartbeat.interval.ms`, or the group's `consumer.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: i32,
    /// `group.consumer.max.size`: the most members that a consumer group may have.
    pub members_max: usize,
    /// `group.consumer.assignors`: at least 1 assignor. The first is the default.
    pub assignors: Vec<Assignor>,
    /// `group.consumer.migration.policy`.
    pub migration_policy: MigrationPolicy,
    /// `group.consumer.assignment.interval.ms`: the minimum time between two computations of the
    /// target assignment. 0 means no minimum.
    pub assignment_interval_ms: i32,
    /// `group.consumer.regex.refresh.interval.ms`: after this time, regular expressions are
    /// resolved again, even if no topic was created.
    pub regex_refresh_interval_ms: i64,
    /// The maximum size in bytes of a batch in the offsets topic (`max.message.bytes`).
    pub batch_bytes_max: usize,
    /// `group.max.size`: a group with more members does not become a classic group.
    pub classic_members_max: usize,
}

impl ConsumerGroupConfig {
    /// These settings with the group's own overrides from the current metadata applied.
    pub fn for_group(&self, group_id: &str, metadata: &dyn TopicsView) -> ConsumerGroupConfig {
        let millis = |name, default| metadata.group_millis(group_id, name).unwrap_or(default);
        ConsumerGroupConfig {
            session_timeout_ms: millis(SESSION_TIMEOUT, self.session_timeout_ms),
            heartbeat_interval_ms: millis(HEARTBEAT_INTERVAL, self.heartbeat_interval_ms),
            assignment_interval_ms: millis(ASSIGNMENT_INTERVAL, self.assignment_interval_ms),
            ..self.clone()
        }
    }
}

impl Default for ConsumerGroupConfig {
    fn default() -> ConsumerGroupConfig {
        ConsumerGroupConfig {
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5_000,
            members_max: i32::MAX as usize,
            assignors: Assignor::ALL.to_vec(),
            migration_policy: MigrationPolicy::Bidirectional,
            assignment_interval_ms: 1_000,
            regex_refresh_interval_ms: 10 * 60 * 1_000,
            batch_bytes_max: BATCH_BYTES_DEFAULT,
            classic_members_max: i32::MAX as usize,
        }
    }
}
