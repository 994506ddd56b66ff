//! Tests which values apply to share groups and streams groups.

use std::collections::BTreeMap;

use super::describe::image;
use crate::IsolationLevel;
use crate::group_config::{
    OffsetReset, ShareSettings, StreamsSettings, share_settings, streams_settings,
};
use crate::image::{RESOURCE_BROKER as BROKER, RESOURCE_GROUP as GROUP};
use crate::topic_config::ConfigSources;

#[test]
fn a_groups_own_value_wins_within_the_brokers_bounds() {
    let image = image(&[
        (GROUP, "g", "share.record.lock.duration.ms", "20000"),
        (GROUP, "g", "share.delivery.count.limit", "99"),
        (GROUP, "g", "share.session.timeout.ms", "1"),
        (GROUP, "g", "share.heartbeat.interval.ms", "junk"),
        (GROUP, "g", "share.isolation.level", "read_committed"),
        (GROUP, "g", "share.auto.offset.reset", "by_duration:PT1M"),
        (GROUP, "g", "share.renew.acknowledge.enable", "FALSE"),
        (GROUP, "g", "streams.num.standby.replicas", "3"),
        (GROUP, "g", "streams.initial.rebalance.delay.ms", "0"),
        (BROKER, "", "group.streams.assignment.interval.ms", "7"),
    ]);
    let statics = BTreeMap::from([("group.share.record.lock.duration.ms".into(), "40000".into())]);
    let sources = ConfigSources { image: &image, statics: &statics, node_id: 1 };
    let share = ShareSettings { record_lock_duration_ms: 40_000, ..ShareSettings::default() };
    assert_eq!(share_settings(sources, "other"), share);
    let own = ShareSettings {
        record_lock_duration_ms: 20_000,
        delivery_count_limit: 10,
        session_timeout_ms: 45_000,
        heartbeat_interval_ms: 5000,
        isolation_level: IsolationLevel::Committed,
        auto_offset_reset: OffsetReset::ByDuration(60_000),
        renew_acknowledge_enable: false,
        ..share
    };
    assert_eq!(share_settings(sources, "g"), own);
    let streams = StreamsSettings { assignment_interval_ms: 7, ..StreamsSettings::default() };
    assert_eq!(streams_settings(sources, "other"), streams);
    let own = StreamsSettings { num_standby_replicas: 2, initial_rebalance_delay_ms: 0, ..streams };
    assert_eq!(streams_settings(sources, "g"), own);
}
