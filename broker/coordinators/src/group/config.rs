//! Group settings, with Kafka's names and defaults.

use super::consumer::ConsumerGroupConfig;

/// The maximum length in bytes of a member id or an instance id. These ids are copied into many
/// tables and into each record of the member. Kafka's own ids have 36 bytes, or 37 bytes plus the
/// client id.
pub(crate) const MEMBER_ID_BYTES_MAX: usize = 1 << 10;

/// Kafka's default of `max.message.bytes`.
pub(crate) const BATCH_BYTES_DEFAULT: usize = 1_048_588;

/// Settings of all groups of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupConfig {
    /// `group.min.session.timeout.ms`.
    pub session_timeout_ms_min: i32,
    /// `group.max.session.timeout.ms`.
    pub session_timeout_ms_max: i32,
    /// `group.initial.rebalance.delay.ms`: how long an empty group waits for more members.
    pub initial_rebalance_delay_ms: i32,
    /// `group.max.size`: the most members that a classic group may have.
    pub members_max: usize,
    /// `offset.metadata.max.bytes`: the maximum length of a commit's metadata. As in Kafka, it is
    /// counted in UTF-16 units.
    pub offset_metadata_max: usize,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`.
    pub offsets_retention_check_ms: i64,
    /// The maximum size in bytes of a batch in the offsets topic (`max.message.bytes`). A commit or
    /// assignment that would not fit is refused in advance, because a decision cannot be undone.
    pub batch_bytes_max: usize,
    /// Settings of consumer groups.
    pub consumer: ConsumerGroupConfig,
}

impl Default for GroupConfig {
    fn default() -> GroupConfig {
        GroupConfig {
            session_timeout_ms_min: 6_000,
            session_timeout_ms_max: 1_800_000,
            initial_rebalance_delay_ms: 3_000,
            members_max: i32::MAX as usize,
            offset_metadata_max: 4_096,
            offsets_retention_ms: 7 * 24 * 60 * 60 * 1_000,
            offsets_retention_check_ms: 600_000,
            batch_bytes_max: BATCH_BYTES_DEFAULT,
            consumer: ConsumerGroupConfig::default(),
        }
    }
}

impl GroupConfig {
    /// Milliseconds that a new member may wait for its first rebalance before it is removed. Such a
    /// member sends no heartbeats yet, so its session timeout does not apply.
    pub const NEW_MEMBER_TIMEOUT_MS: i64 = 5 * 60 * 1_000;
}
