//! The coordinators' settings, from Kafka's names.

use ringlog_metadata::defaults::BrokerDefaults;

use crate::group::GroupConfig;
use crate::group::assignor::Assignor;
use crate::group::consumer::{ConsumerGroupConfig, MigrationPolicy};
use crate::share::coordinator::ShareCoordinatorConfig;
use crate::txn::TxnConfig;

/// The group coordinator's settings.
pub fn group_config(defaults: &BrokerDefaults) -> GroupConfig {
    let int = |name| i32::try_from(defaults.number(name)).unwrap_or(i32::MAX);
    let size = |name| usize::try_from(defaults.number(name)).unwrap_or(0);
    GroupConfig {
        session_timeout_ms_min: int("group.min.session.timeout.ms"),
        session_timeout_ms_max: int("group.max.session.timeout.ms"),
        initial_rebalance_delay_ms: int("group.initial.rebalance.delay.ms"),
        members_max: size("group.max.size"),
        offset_metadata_max: size("offset.metadata.max.bytes"),
        offsets_retention_ms: defaults.number("offsets.retention.minutes") * 60_000,
        offsets_retention_check_ms: defaults.number("offsets.retention.check.interval.ms"),
        consumer: consumer_config(defaults),
        ..GroupConfig::default()
    }
}

/// The default settings of consumer groups, which a group may override.
fn consumer_config(defaults: &BrokerDefaults) -> ConsumerGroupConfig {
    let int = |name| i32::try_from(defaults.number(name)).unwrap_or(i32::MAX);
    let size = |name| usize::try_from(defaults.number(name)).unwrap_or(0);
    let policy = defaults.text("group.consumer.migration.policy");
    let assignors = defaults.text("group.consumer.assignors");
    let assignors = assignors.split(',').filter_map(|name| Assignor::named(name.trim()));
    ConsumerGroupConfig {
        session_timeout_ms: int("group.consumer.session.timeout.ms"),
        heartbeat_interval_ms: int("group.consumer.heartbeat.interval.ms"),
        members_max: size("group.consumer.max.size"),
        classic_members_max: size("group.max.size"),
        assignment_interval_ms: int("group.consumer.assignment.interval.ms"),
        regex_refresh_interval_ms: defaults.number("group.consumer.regex.refresh.interval.ms"),
        assignors: assignors.collect(),
        migration_policy: MigrationPolicy::named(&policy).expect("the setting was checked"),
        ..ConsumerGroupConfig::default()
    }
}

/// The share coordinator's settings.
pub fn share_config(defaults: &BrokerDefaults) -> ShareCoordinatorConfig {
    let number = |name| defaults.number(&format!("share.coordinator.{name}"));
    let updates = number("snapshot.update.records.per.snapshot");
    ShareCoordinatorConfig {
        updates_per_snapshot: u32::try_from(updates).expect("the setting was checked"),
        prune_interval_ms: number("state.topic.prune.interval.ms"),
        cold_snapshot_interval_ms: number("cold.partition.snapshot.interval.ms"),
    }
}

/// The transaction coordinator's settings.
pub fn transaction_config(defaults: &BrokerDefaults) -> TxnConfig {
    let int = |name| i32::try_from(defaults.number(name)).unwrap_or(i32::MAX);
    TxnConfig {
        transaction_max_timeout_ms: int("transaction.max.timeout.ms"),
        transactional_id_expiration_ms: defaults.number("transactional.id.expiration.ms"),
        transaction_abort_timed_out_transaction_cleanup_interval_ms: defaults
            .number("transaction.abort.timed.out.transaction.cleanup.interval.ms"),
        transaction_remove_expired_transaction_cleanup_interval_ms: defaults
            .number("transaction.remove.expired.transaction.cleanup.interval.ms"),
        ..TxnConfig::default()
    }
}
