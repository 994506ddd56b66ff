//! Admission to a cluster, the retention check of the other brokers' settings, and the deletions
//! that are suspended because of that retention check.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_storage::LogConfig;
use ringlog_wire::api::describe_configs::{
    DescribeConfigsResourceResult, DescribeConfigsResponse, DescribeConfigsResult,
};
use ringlog_wire::records::{
    BrokerEndpoint, ConfigRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord,
};

use super::*;
use crate::cluster::admission::{self, JoiningBroker};
use crate::cluster::holds::{GuardedRetentionSetting, RetentionHolds};
use crate::cluster::retention_check::{RetentionCheck, RetentionReports};
use crate::defaults::BrokerDefaults;
use crate::image::{DIRECTORY_MIGRATING, RESOURCE_BROKER, RESOURCE_TOPIC};
use crate::internal_topics::CoordinatorKind;
use crate::quota::{ClientQuotas, IP, QuotaEntity};
use crate::rules;
use crate::topic_config::ConfigSources;

const PEER: i32 = 1;
const OTHER_DIRECTORY: Uuid = Uuid([0xd2; 16]);

fn broker(broker_id: i32, log_dirs: &[Uuid]) -> RegisterBrokerRecord {
    let endpoint = BrokerEndpoint { name: "PLAINTEXT".into(), ..Default::default() };
    let end_points = vec![endpoint];
    let log_dirs = log_dirs.to_vec();
    RegisterBrokerRecord { broker_id, end_points, log_dirs, fenced: false, ..Default::default() }
}

/// The topic `t`, whose only replica is on `broker` in `directory`.
fn replica(broker: i32, directory: Uuid) -> [MetadataRecord; 2] {
    let topic_id = Uuid([7; 16]);
    let partition = PartitionRecord {
        topic_id,
        partition_id: 0,
        replicas: vec![broker],
        directories: vec![directory],
        ..Default::default()
    };
    [TopicRecord { name: "t".into(), topic_id }.into(), partition.into()]
}

fn config(resource_type: i8, resource: &str, name: &str, value: &str) -> MetadataRecord {
    let resource_name = resource.into();
    let name = name.into();
    let value = Some(value.into());
    ConfigRecord { resource_type, resource_name, name, value }.into()
}

fn applicant() -> JoiningBroker {
    let listener = "PLAINTEXT".into();
    JoiningBroker {
        node_id: NODE,
        directories: vec![DIRECTORY],
        listener,
        ..JoiningBroker::default()
    }
}

#[test]
fn a_missing_replica_is_refused_if_it_may_be_in_another_directory() {
    let one = &[DIRECTORY][..];
    let two = &[DIRECTORY, OTHER_DIRECTORY][..];
    // Columns: case, registered directories, replica's directory, is first start, is refused.
    for (case, registered, recorded, is_takeover, is_refused) in [
        ("one of two log.dirs", two, OTHER_DIRECTORY, true, true),
        ("Ringlog has run here before Kafka got a second disk", two, OTHER_DIRECTORY, false, true),
        ("the metadata.log.dir", &[OTHER_DIRECTORY], OTHER_DIRECTORY, true, true),
        ("a cluster that records no directories", &[], DIRECTORY_MIGRATING, true, true),
        ("a topic that was created while the broker was down", one, DIRECTORY, true, false),
        ("a new disk", &[OTHER_DIRECTORY, Uuid([0xd3; 16])], OTHER_DIRECTORY, false, false),
        ("a restart of Ringlog in an old cluster", &[], DIRECTORY_MIGRATING, false, false),
    ] {
        let records = [&[broker(NODE, registered).into()][..], &replica(NODE, recorded)].concat();
        let image = image_of(&records);
        let applicant = JoiningBroker { is_takeover, ..applicant() };
        assert_eq!(admission::check(&image, &applicant).is_err(), is_refused, "{case}");
        let complete = JoiningBroker { partitions: [("t".into(), 0)].into(), ..applicant };
        assert_eq!(admission::check(&image, &complete), Ok(()), "{case}, with the replica");
    }
}

#[test]
fn all_reasons_for_a_refusal_are_told_at_once() {
    let mut peer =
        RegisterBrokerRecord { is_migrating_zk_broker: true, ..broker(PEER, &[DIRECTORY]) };
    peer.end_points[0].security_protocol = 1;
    let image = image_of(&[feature("share.version", 3), peer.into()]);
    for words in [
        "share.version=3",
        "downgrade --feature share.version=2",
        "ZooKeeper",
        "the protocol PLAINTEXT",
        "a copy of a directory of broker 1",
    ] {
        assert_fails(admission::check(&image, &applicant()), words);
    }
    assert_eq!(admission::check(&image_of(&[broker(PEER, &[]).into()]), &applicant()), Ok(()));
}

#[test]
fn a_loopback_address_is_refused_if_another_broker_is_elsewhere() {
    let loopback_address = Some(ringlog_wire::Address { host: "127.0.0.1".into(), port: 9092 });
    let applicant = JoiningBroker { loopback_address, ..applicant() };
    let beside = |broker_id, host: &str| {
        let mut other = broker(broker_id, &[]);
        other.end_points[0].host = host.into();
        admission::check(&image_of(&[other.into()]), &applicant)
    };
    assert_fails(beside(PEER, "node-1"), "advertises 127.0.0.1:9092");
    // The last one is the applicant's own registration from before its restart.
    for (id, host) in [(PEER, "localhost"), (PEER, "127.0.0.2"), (PEER, "::1"), (NODE, "node-4")] {
        assert_eq!(beside(id, host), Ok(()), "{host}");
    }
}

#[test]
fn what_does_not_work_is_warned_about() {
    let others = [
        config(RESOURCE_TOPIC, "t", "remote.storage.enable", " True"),
        config(RESOURCE_BROKER, "", "num.io.threads", "5"),
        ClientQuotas::record(
            &QuotaEntity::new([(IP, Some("db"))]),
            "connection_creation_rate",
            Some(1.0),
        )
        .into(),
    ];
    let image = Arc::new(image_of(&[&replica(NODE, DIRECTORY)[..], &others].concat()));
    let lines = admission::warnings(&image, NODE, false).join("\n");
    for words in ["kind of it: t", "num.io.threads", "host names: db"] {
        assert!(lines.contains(words), "{lines}");
    }
    assert_eq!(image.acls.count(), 0);
}

/// The retention check after [`PEER`] has answered with these settings.
fn surveyed(settings: &[(&str, &str)]) -> RetentionCheck {
    let entry = |(name, value): &(&str, &str)| DescribeConfigsResourceResult {
        name: name.to_string(),
        value: Some(value.to_string()),
        ..Default::default()
    };
    answered_with(settings.iter().map(entry).collect())
}

fn answered_with(configs: Vec<DescribeConfigsResourceResult>) -> RetentionCheck {
    let result =
        DescribeConfigsResult { resource_name: PEER.to_string(), configs, ..Default::default() };
    let response = DescribeConfigsResponse { results: vec![result], ..Default::default() };
    let mut retention_check = RetentionCheck::new(NODE, RetentionReports::default());
    assert!(retention_check.answered(PEER, 0, &response));
    retention_check
}

/// Returns whether each kind of deletion still runs for topic `t` under `holds`: retention,
/// compaction, and the expiration of producers, groups and transactions.
fn running(holds: &RetentionHolds, sources: ConfigSources<'_>) -> [bool; 5] {
    let mut log: LogConfig = rules::log_config(sources, &BrokerDefaults::default(), "t");
    holds.restrain(sources, "t", &mut log);
    [
        log.cleanup.delete && log.retention.ms.is_some(),
        log.compaction.lag_ms_min < i64::MAX,
        log.producer_expiration_ms < i64::MAX,
        !holds.suspends_expiration(sources, CoordinatorKind::Groups),
        !holds.suspends_expiration(sources, CoordinatorKind::Transactions),
    ]
}

#[test]
fn each_default_that_keeps_less_is_held_until_it_is_set() {
    let image = image_of(&[]);
    let none = BTreeMap::new();
    let sources = ConfigSources { image: &image, statics: &none, node_id: NODE };
    // Columns: setting, a value that retains more data than the default, a value that does not, and
    // the index in `running` of the deletion that is suspended.
    for (name, more, not_more, held) in [
        ("log.retention.hours", "336", "168", Some(0)),
        ("log.retention.minutes", "10081", "10080", Some(0)),
        ("log.retention.ms", "-1", "1000", Some(0)),
        ("log.cleanup.policy", "compact", "compact, delete", Some(0)),
        ("log.cleanup.policy", "", "delete", Some(0)),
        ("log.cleaner.enable", "false", "true", Some(1)),
        ("log.cleaner.delete.retention.ms", "86400001", "86400000", Some(1)),
        ("log.cleaner.min.compaction.lag.ms", "1", "0", Some(1)),
        ("producer.id.expiration.ms", "86400001", "86400000", Some(2)),
        ("offsets.retention.minutes", "20160", "10080", Some(3)),
        ("transactional.id.expiration.ms", "2147483647", "604800000", Some(4)),
        ("log.message.timestamp.type", "LogAppendTime", "CreateTime", None),
        ("min.insync.replicas", "2", "1", None),
    ] {
        assert_eq!(
            surveyed(&[(name, not_more)]).holds(0, &image),
            RetentionHolds::default(),
            "{name}"
        );
        let mut retention_check = surveyed(&[(name, more)]);
        let saved = RetentionReports::parse(retention_check.reports().render().as_bytes());
        assert_eq!(saved.as_ref(), Ok(retention_check.reports()), "{name}");

        let holds = retention_check.holds(0, &image);
        assert_eq!(running(&holds, sources), std::array::from_fn(|at| Some(at) != held), "{name}");
        let problems = holds.problems(sources);
        assert!(problems[0].starts_with(&format!("Broker 1 has {name}={more},")), "{problems:?}");

        let statics = BTreeMap::from([(name.to_string(), not_more.to_string())]);
        let set = ConfigSources { statics: &statics, ..sources };
        assert_eq!((running(&holds, set), holds.problems(set)), ([true; 5], vec![]), "{name}");
    }
}

#[test]
fn the_first_synonym_with_a_value_counts() {
    let mut retention_check =
        surveyed(&[("log.retention.hours", "336"), ("log.retention.ms", "1000")]);
    assert_eq!(retention_check.holds(0, &image_of(&[])), RetentionHolds::default());
}

#[test]
fn a_cluster_wide_value_is_not_remembered_but_a_static_one_behind_it_is() {
    use ringlog_wire::api::describe_configs::DescribeConfigsSynonym;
    let name = || "log.retention.ms".to_string();
    let forever = || Some("-1".to_string());
    let synonym = |source| DescribeConfigsSynonym { name: name(), value: forever(), source };
    for (synonyms, is_held) in [(vec![synonym(3)], false), (vec![synonym(3), synonym(4)], true)] {
        let mut retention_check = answered_with(vec![DescribeConfigsResourceResult {
            name: name(),
            value: forever(),
            config_source: 3,
            synonyms,
            ..Default::default()
        }]);
        let findings = retention_check.holds(0, &image_of(&[])).findings;
        assert_eq!(findings.contains_key(&GuardedRetentionSetting::RetentionTime), is_held);
    }
}

#[test]
fn a_topics_setting_and_a_dynamic_default_are_not_held() {
    let holds = surveyed(&[("log.retention.hours", "336")]).holds(0, &image_of(&[]));
    assert!(holds.findings.contains_key(&GuardedRetentionSetting::RetentionTime));
    for setting in [
        config(RESOURCE_TOPIC, "t", "retention.ms", "1000"),
        config(RESOURCE_BROKER, "", "log.retention.ms", "1000"),
    ] {
        let image = image_of(&[&replica(NODE, DIRECTORY)[..], &[setting]].concat());
        let sources = ConfigSources { image: &image, statics: &BTreeMap::new(), node_id: NODE };
        assert_eq!(running(&holds, sources), [true; 5]);
    }
}

#[test]
fn brokers_take_turns_and_silent_ones_are_waited_for() {
    let fenced = |id| RegisterBrokerRecord { fenced: true, ..broker(id, &[]) }.into();
    let brokers = [broker(1, &[]).into(), broker(2, &[]).into(), fenced(3), fenced(5)];
    let image = image_of(&[&brokers[..], &replica(3, OTHER_DIRECTORY)].concat());
    let mut retention_check = RetentionCheck::new(NODE, RetentionReports::default());
    assert_eq!(
        [0; 3].map(|now_ms| retention_check.choose(now_ms, &image).map(|it| it.id)),
        [1, 2, 1].map(Some)
    );
    assert_eq!(retention_check.holds(0, &image), RetentionHolds::before_check());

    let refusal = DescribeConfigsResult {
        resource_name: "2".into(),
        error_code: ErrorCode::ClusterAuthorizationFailed,
        ..Default::default()
    };
    let response = DescribeConfigsResponse { results: vec![refusal], ..Default::default() };
    assert!(!retention_check.answered(2, 0, &response));
    let holds = retention_check.holds(30_000, &image);
    assert_eq!(holds.overdue, [1, 2, 3], "broker 5 has no replicas");
    let sources = ConfigSources { image: &image, statics: &BTreeMap::new(), node_id: NODE };
    assert_eq!((running(&holds, sources), holds.problems(sources).len()), ([false; 5], 3));
}
