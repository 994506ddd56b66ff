//! Configuration APIs: settings are described, altered, kept across a restart, and applied to open
//! partitions immediately. Codes, messages and flags are those of Kafka 4.3.1.
//!
//! Numbered rules are those of `wire/PROTOCOL.md`.

use ringlog_client::requests;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::alter_configs as replaced;
use ringlog_wire::api::create_topics::{
    self, CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
    CreateTopicsResponse,
};
use ringlog_wire::api::describe_configs::{
    self, DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
    DescribeConfigsResponse, DescribeConfigsResult,
};
use ringlog_wire::api::incremental_alter_configs::{
    self, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use ringlog_wire::api::list_config_resources::{
    self, ListConfigResourcesRequest, ListConfigResourcesResponse,
};
use ringlog_wire::message::Message as _;

use crate::common::client::Topic;
use crate::common::process::{Launch, Signal};
use crate::common::records::{batch, batch_of_size, read};
use crate::common::{Broker, Client, Options, eventually};

pub const TOPIC: i8 = 2;
pub const BROKER: i8 = 4;
const BROKER_LOGGER: i8 = 8;
const CLIENT_METRICS: i8 = 16;
pub const GROUP: i8 = 32;

/// Sets each `name=value` and deletes each `-name`. Returns the error code and message.
pub fn alter(
    client: &mut Client,
    kind: i8,
    name: &str,
    changes: &[&str],
) -> (ErrorCode, Option<String>) {
    let changes = changes.iter().map(|text| match text.split_once('=') {
        Some((name, value)) => (name, Some(value)),
        None => (text.trim_start_matches('-'), None),
    });
    let request = requests::alter_configs(kind, &[name], changes);
    let mut response: IncrementalAlterConfigsResponse =
        client.call(&incremental_alter_configs::API, 1, &request);
    let response = response.responses.remove(0);
    assert_eq!((response.resource_type, response.resource_name.as_str()), (kind, name));
    (response.error_code, response.error_message)
}

/// Like [`alter`], but asserts success.
pub fn set(client: &mut Client, kind: i8, name: &str, changes: &[&str]) {
    assert_eq!(alter(client, kind, name, changes), (ErrorCode::None, None), "{changes:?}");
}

fn describe(
    client: &mut Client,
    version: i16,
    kind: i8,
    name: &str,
    keys: Option<&[&str]>,
) -> DescribeConfigsResult {
    let mut request = requests::describe_configs(kind, &[name], keys);
    request.include_synonyms = true;
    request.include_documentation = version >= 3;
    let mut response: DescribeConfigsResponse =
        client.call(&describe_configs::API, version, &request);
    response.results.remove(0)
}

fn one(client: &mut Client, kind: i8, name: &str, key: &str) -> DescribeConfigsResourceResult {
    let mut result = describe(client, 4, kind, name, Some(&[key]));
    assert_eq!(result.error_code, ErrorCode::None);
    result.configs.remove(0)
}

/// Returns a setting's value and its config source code.
fn value(client: &mut Client, kind: i8, name: &str, key: &str) -> (String, i8) {
    let entry = one(client, kind, name, key);
    (entry.value.unwrap_or("null".into()), entry.config_source)
}

#[test]
fn rule_63_described_in_every_version() {
    let broker = Broker::start();
    let mut client = broker.client();
    client.create("t", 1);
    set(&mut client, TOPIC, "t", &["retention.ms=5"]);
    for version in describe_configs::API.versions() {
        let result = describe(&mut client, version, TOPIC, "t", None);
        assert_eq!((result.error_code, result.configs.len()), (ErrorCode::None, 39));
        assert_eq!(result.error_message.as_deref(), Some(""));
        let found = result.configs.iter().find(|entry| entry.name == "retention.ms");
        let found = found.expect("every setting is told");
        assert_eq!((found.value.as_deref(), found.config_source), (Some("5"), 1));
        assert_eq!((found.read_only, found.is_sensitive), (false, false));
        assert_eq!(found.synonyms.len(), 1);
        assert_eq!(found.config_type, if version >= 3 { 5 } else { 0 });
        let documentation = found.documentation.as_deref().unwrap_or_default();
        assert_eq!(documentation.contains("milliseconds"), version >= 3);
    }
    // An empty list of keys selects all keys. Unknown keys are ignored.
    assert_eq!(describe(&mut client, 4, TOPIC, "t", Some(&[])).configs.len(), 39);
    assert_eq!(describe(&mut client, 4, TOPIC, "t", Some(&["nope"])).configs.len(), 0);
}

#[test]
fn rule_63_what_is_not_there_is_not_described() {
    let broker = Broker::start();
    let mut client = broker.client();
    use ErrorCode::{InvalidRequest, InvalidTopicException, UnknownTopicOrPartition};
    for (kind, name, code, text) in [
        (TOPIC, "no", UnknownTopicOrPartition, ""),
        (TOPIC, "", InvalidTopicException, "the empty string is not allowed"),
        (TOPIC, "a/b", InvalidTopicException, "'a/b' contains"),
        (TOPIC, "__cluster_metadata", UnknownTopicOrPartition, ""),
        (BROKER, "7", InvalidRequest, "expected 1 or empty string, but received 7"),
        (BROKER, "abc", InvalidRequest, "Broker id must be an integer, but it is: abc"),
        (BROKER_LOGGER, "2", InvalidRequest, "expected 1 but received 2"),
        (BROKER_LOGGER, "", InvalidRequest, "Broker id must not be empty"),
        (CLIENT_METRICS, "", InvalidRequest, "Client metrics subscription name must not be empty"),
        (GROUP, "", InvalidRequest, "Group name must not be empty"),
        (99, "x", InvalidRequest, "Unknown resource type 99"),
    ] {
        let result = describe(&mut client, 4, kind, name, None);
        assert_eq!(result.error_code, code, "{kind} {name}");
        assert!(result.error_message.is_some_and(|message| message.contains(text)), "{name}");
        assert!(result.configs.is_empty());
    }
    for (kind, name, count) in [
        (CLIENT_METRICS, "x", 0),
        (GROUP, "x", 19),
        // Kafka's settings without the throttles, which are not set, and 11 others.
        (BROKER, "01", 379 + 11),
    ] {
        let result = describe(&mut client, 4, kind, name, None);
        assert_eq!(
            (result.error_code, result.configs.len()),
            (ErrorCode::None, count),
            "{kind} {name}"
        );
    }
    let refused: &[(i8, &str, &[&str], ErrorCode, &str)] = &[
        (BROKER, "7", &["log.roll.ms=1"], InvalidRequest, "expected 1, but received 7"),
        (BROKER, "x", &["log.roll.ms=1"], InvalidRequest, "Node id must be an integer"),
        (BROKER_LOGGER, "2", &["root=INFO"], InvalidRequest, "Expected 1, but received 2"),
        (CLIENT_METRICS, "x", &["interval.ms=1000"], InvalidRequest, "client metrics"),
        (GROUP, "", &["consumer.session.timeout.ms=50000"], InvalidRequest, "Default group"),
        (TOPIC, "no", &["retention.ms=1"], UnknownTopicOrPartition, "does not exist"),
    ];
    for (kind, name, changes, code, text) in refused {
        let (found, message) = alter(&mut client, *kind, name, changes);
        assert_eq!(found, *code, "{kind} {name}");
        assert!(message.is_some_and(|message| message.contains(text)), "{kind} {name}");
    }
}

#[test]
fn the_level_of_a_logger_changes_what_is_logged() {
    use ErrorCode::{InvalidConfig, InvalidRequest};
    const SERVE: &str = "ringlog_broker::serve";
    let flags = "--shards 1 --memory 64M --log info";
    let mut broker = Launch { flags, ..Launch::default() }.start();
    let mut client = broker.client();
    for (changes, code) in [
        (&["root=ERROR", "kafka.controller=DEBUG"][..], InvalidConfig),
        (&["root=debug"], InvalidConfig),
        (&["-root"], InvalidRequest),
    ] {
        assert_eq!(alter(&mut client, BROKER_LOGGER, "1", changes).0, code, "{changes:?}");
    }
    assert_eq!(value(&mut client, BROKER_LOGGER, "1", "root"), ("INFO".into(), 6));

    set(&mut client, BROKER_LOGGER, "1", &["root=ERROR", "ringlog_broker=TRACE"]);
    assert_eq!(value(&mut client, BROKER_LOGGER, "1", SERVE).0, "TRACE");
    set(&mut client, BROKER_LOGGER, "1", &["-ringlog_broker"]);
    assert_eq!(value(&mut client, BROKER_LOGGER, "1", SERVE).0, "ERROR");
    set(&mut client, BROKER_LOGGER, "1", &[&format!("{SERVE}=INFO")]);
    broker.stop(Signal::TERM);
    assert_eq!(broker.lines_with("stopped cleanly").len(), 1);
    assert_eq!(broker.lines_with("stopping"), Vec::<String>::new(), "that line is root's");
}

#[test]
fn loggers_select_the_lines_of_all_crates_and_name_them_in_json() {
    let flags = "--shards 1 --memory 64M --log-format json \
                 --log ringlog=info,ringlog_broker::node=off,ringlog_broker::node::cluster=info";
    let mut broker = Launch { flags, ..Launch::default() }.start();
    broker.stop(Signal::TERM);
    let count = |name| broker.lines_with(&format!(r#""target":"ringlog_broker::{name}"#)).len();
    assert!(count("control") > 0 && count("node::cluster") > 0);
    assert_eq!(count("node"), count("node::cluster"));
}

#[test]
fn kafkas_other_broker_settings_are_described_without_their_secrets() {
    let set = vec![
        "queued.max.requests=7",
        "delegation.token.expiry.time.ms=5000",
        "delegation.token.secret.key=hunter2",
    ];
    let broker = Broker::start_with(Options { set, ..Options::default() });
    let mut client = broker.client();
    for (name, shown, source, is_without_effect) in [
        ("ssl.client.auth", "none", 5, false),
        ("num.io.threads", "8", 5, true),
        ("queued.max.requests", "7", 4, true),
        ("delegation.token.expiry.time.ms", "5000", 4, false),
        ("delegation.token.secret.key", "null", 4, false),
    ] {
        assert_eq!(value(&mut client, BROKER, "1", name), (shown.into(), source), "{name}");
        let text = one(&mut client, BROKER, "1", name).documentation.unwrap_or_default();
        assert_eq!(text.contains("has no effect"), is_without_effect, "{name}");
    }
    assert!(!format!("{:?}", describe(&mut client, 4, BROKER, "1", None)).contains("hunter2"));
}

#[test]
fn local_retention_beyond_the_total_is_refused() {
    let broker = Broker::start();
    let mut client = broker.client();
    set(&mut client, BROKER, "", &["log.local.retention.bytes=9"]);
    for change in ["log.retention.bytes=5", "log.local.retention.ms=-1"] {
        let (code, _) = alter(&mut client, BROKER, "1", &[change]);
        assert_eq!(code, ErrorCode::InvalidRequest, "{change}");
    }
    set(&mut client, BROKER, "1", &["log.retention.ms=-1", "log.local.retention.ms=-1"]);
}

#[test]
fn broker_defaults_for_keys_and_timestamps_reach_existing_topics() {
    use crate::common::now_ms;
    use crate::common::records::batch_at;
    let broker = Broker::start();
    let mut client = broker.client();
    let topic = client.create("t", 1);
    for (default, ahead_ms, refusal) in [
        ("log.message.timestamp.before.max.ms=60000", -600_000, ErrorCode::InvalidTimestamp),
        ("log.message.timestamp.after.max.ms=60000", 600_000, ErrorCode::InvalidTimestamp),
        ("log.cleanup.policy=compact", 0, ErrorCode::InvalidRecord),
    ] {
        let keyless = batch_at(now_ms() + ahead_ms, &[b"v"]);
        client.append(&topic, 0, keyless.clone());
        set(&mut client, BROKER, "", &[default]);
        assert_eq!(client.produce(&topic, 0, keyless).error_code, refusal, "{default}");
    }
}

#[test]
fn a_default_that_takes_several_turns_has_reached_every_topic_when_it_is_confirmed() {
    let broker = Broker::start_with(Options { shards: 1, ..Options::default() });
    let mut client = broker.client();
    // A turn has time for 250 topics.
    let count = 800;
    let topics = Vec::from_iter((0..count).map(|number| topic(&format!("t{number}"), 1, 1, &[])));
    let request = CreateTopicsRequest { topics, timeout_ms: 60_000, ..Default::default() };
    let created: CreateTopicsResponse = client.call(&create_topics::API, 7, &request);
    assert_eq!(created.topics.len(), count);

    set(&mut client, BROKER, "", &["log.cleanup.policy=compact"]);
    for created in created.topics {
        let topic = Topic { name: created.name, id: created.topic_id };
        let response = client.produce(&topic, 0, batch(&[b"without a key"]));
        assert_eq!(response.error_code, ErrorCode::InvalidRecord, "{}", topic.name);
    }
}

#[test]
fn rule_63_settings_are_replaced_in_every_version() {
    let broker = Broker::start();
    let mut client = broker.client();
    client.create("t", 1);
    set(&mut client, TOPIC, "t", &["retention.ms=5"]);
    for version in replaced::API.versions() {
        let config = replaced::AlterableConfig {
            name: "segment.ms".into(),
            value: Some(format!("{}", 100 + version)),
        };
        let request = replaced::AlterConfigsRequest {
            resources: vec![replaced::AlterConfigsResource {
                resource_type: TOPIC,
                resource_name: "t".into(),
                configs: vec![config],
            }],
            validate_only: false,
        };
        let response: replaced::AlterConfigsResponse =
            client.call(&replaced::API, version, &request);
        assert_eq!(response.responses[0].error_code, ErrorCode::None);
        let expected = (format!("{}", 100 + version), 1);
        assert_eq!(value(&mut client, TOPIC, "t", "segment.ms"), expected);
        assert_eq!(value(&mut client, TOPIC, "t", "retention.ms").1, 5, "forgotten");
    }
    for version in incremental_alter_configs::API.versions() {
        let request = IncrementalAlterConfigsRequest::default();
        let response: IncrementalAlterConfigsResponse =
            client.call(&incremental_alter_configs::API, version, &request);
        assert!(response.responses.is_empty());
    }
}

#[test]
fn what_has_settings_is_listed() {
    let broker = Broker::start_with(Options::two_shards());
    let mut client = broker.client();
    client.create("a", 1);
    let mut list = |version, types: &[i8]| {
        let request = ListConfigResourcesRequest { resource_types: types.to_vec() };
        let response: ListConfigResourcesResponse =
            client.call(&list_config_resources::API, version, &request);
        let resources = response.config_resources.into_iter();
        let named =
            resources.map(|found| format!("{}:{}", found.resource_type, found.resource_name));
        (response.error_code, named.collect::<Vec<_>>().join(" "))
    };
    let all = "8:1 4:1 2:a";
    assert_eq!(list(1, &[]), (ErrorCode::None, all.into()));
    assert_eq!(list(1, &[2, 2, 32]), (ErrorCode::None, "2:a".into()));
    assert_eq!(list(1, &[2, 99]), (ErrorCode::UnsupportedVersion, String::new()));
    assert_eq!(list(0, &[]), (ErrorCode::None, String::new()));
}

#[test]
fn a_broker_is_named_by_its_node_id() {
    let broker = Broker::start_with(Options::two_shards());
    let mut client = broker.client();
    client.create("t", 2);
    set(&mut client, BROKER, "1", &["log.roll.ms=7000"]);
    assert_eq!(value(&mut client, BROKER, "1", "log.roll.ms"), ("7000".into(), 2));
    assert_eq!(value(&mut client, BROKER, "1", "node.id"), ("1".into(), 4));
    let listeners = value(&mut client, BROKER, "1", "listeners").0;
    assert_eq!(listeners, format!("PLAINTEXT://{}", broker.address()));
    assert_eq!(value(&mut client, TOPIC, "t", "segment.ms"), ("7000".into(), 2));
    let (code, message) = alter(&mut client, BROKER, "2", &["log.roll.ms=1"]);
    assert_eq!(code, ErrorCode::InvalidRequest);
    assert_eq!(message.as_deref(), Some("Unexpected broker id, expected 1, but received 2"));
}

/// The batch size limit is taken from the first of these levels that sets it: topic, broker,
/// cluster, `--set`, built-in default.
#[test]
fn the_strongest_place_wins_at_once() {
    let broker = Broker::start_with(Options {
        set: vec!["message.max.bytes=5000"],
        ..Options::two_shards()
    });
    let mut client = broker.client();
    let topic = client.create("t", 4);
    let fits = |client: &mut Client, bytes: usize| -> bool {
        // Produce to every partition, so that both shards are checked.
        let codes =
            (0..4).map(|index| client.produce(&topic, index, batch_of_size(bytes)).error_code);
        let codes: Vec<ErrorCode> = codes.collect();
        assert!(codes.iter().all(|code| *code == codes[0]), "{codes:?}");
        assert!(matches!(codes[0], ErrorCode::None | ErrorCode::MessageTooLarge), "{codes:?}");
        codes[0] == ErrorCode::None
    };
    let steps: &[(i8, &str, &str, usize, i8)] = &[
        (TOPIC, "t", "-max.message.bytes", 5000, 4),
        (BROKER, "", "message.max.bytes=6000", 6000, 3),
        (BROKER, "1", "message.max.bytes=7000", 7000, 2),
        (TOPIC, "t", "max.message.bytes=3000", 3000, 1),
        (TOPIC, "t", "-max.message.bytes", 7000, 2),
        (BROKER, "1", "-message.max.bytes", 6000, 3),
        (BROKER, "", "-message.max.bytes", 5000, 4),
    ];
    for (kind, name, change, bytes_max, source) in steps {
        set(&mut client, *kind, name, &[change]);
        let expected = (bytes_max.to_string(), *source);
        assert_eq!(value(&mut client, TOPIC, "t", "max.message.bytes"), expected);
        assert!(fits(&mut client, bytes_max - 200), "{change}");
        assert!(!fits(&mut client, *bytes_max), "{change}");
    }
}

#[test]
fn settings_outlive_a_restart() {
    let broker = Broker::start();
    let mut client = broker.client();
    let topic = client.create("t", 1);
    set(&mut client, TOPIC, "t", &["max.message.bytes=300", "retention.ms=77"]);
    set(&mut client, BROKER, "1", &["log.retention.bytes=99"]);
    set(&mut client, BROKER, "", &["min.insync.replicas=2"]);
    let broker = broker.restart();
    let mut client = broker.client();
    assert_eq!(value(&mut client, TOPIC, "t", "retention.ms"), ("77".into(), 1));
    assert_eq!(value(&mut client, BROKER, "1", "log.retention.bytes"), ("99".into(), 2));
    assert_eq!(value(&mut client, TOPIC, "t", "min.insync.replicas"), ("2".into(), 3));
    let refused = client.produce(&topic, 0, batch_of_size(400)).error_code;
    assert_eq!(refused, ErrorCode::MessageTooLarge);
    client.append(&topic, 0, batch(&[b"a"]));
}

/// Counts the `.log` files of partition 0.
fn segments(broker: &Broker, topic: &Topic) -> usize {
    let dir = format!("{}-0/", topic.name);
    let files = broker.dir().files();
    files.iter().filter(|(name, _)| name.contains(&dir) && name.ends_with(".log")).count()
}

#[test]
fn an_open_log_takes_other_settings() {
    let broker = Broker::start();
    let mut client = broker.client();
    let topic = client.create("t", 1);
    let mut sent = 0i64;
    let mut send = |client: &mut Client, count: i64| {
        for _ in 0..count {
            assert_eq!(client.append(&topic, 0, batch_of_size(300_000)), sent);
            sent += 1;
        }
    };
    send(&mut client, 5);
    assert_eq!(segments(&broker, &topic), 1);
    set(&mut client, TOPIC, "t", &["segment.bytes=1048576"]);
    send(&mut client, 4);
    let rolled = eventually("a roll", || Some(segments(&broker, &topic)).filter(|n| *n > 1));
    assert_eq!(rolled, 3, "5, then 3 of 300,000 bytes, then 1");
    for durability in ["synced", "written", "synced", "written"] {
        set(&mut client, TOPIC, "t", &[&format!("ringlog.durability={durability}")]);
        send(&mut client, 2);
    }
    let count = (0..sent).filter(|offset| {
        let fetched = client.fetch(&topic, 0, *offset);
        let records = read(&fetched.records.unwrap_or_default());
        records.first().is_some_and(|record| record.offset == *offset)
    });
    assert_eq!(count.count() as i64, sent);
}

#[test]
#[ignore = "takes seconds"]
fn a_small_request_gets_no_huge_answer() {
    let broker = Broker::start();
    let mut client = broker.client();
    client.create("t", 1);
    let resource = |resource_type, resource_name| DescribeConfigsResource {
        resource_type,
        resource_name,
        configuration_keys: None,
    };
    let request = |resources| DescribeConfigsRequest {
        resources,
        include_synonyms: true,
        include_documentation: true,
    };
    let often = request(vec![resource(TOPIC, "t".into()); 100_000]);
    let told: DescribeConfigsResponse = client.call(&describe_configs::API, 4, &often);
    assert_eq!(told.results.len(), 1, "what is asked for twice is told once");
    // The names "1", "01", "001" and so on are distinct, but all refer to broker 1.
    let names = (0..3000).map(|zeros| format!("{}1", "0".repeat(zeros)));
    let brokers = names.map(|name| resource(BROKER, name)).collect();
    client.send(&describe_configs::API, 4, &request(brokers));
    assert!(client.is_closed());
    assert_eq!(value(&mut broker.client(), TOPIC, "t", "retention.ms").1, 5, "and it serves on");
}

#[test]
fn rule_62_what_kafka_refuses_to_create() {
    let broker = Broker::start();
    let mut client = broker.client();
    client.create("t1", 1);
    client.create("d.e", 1);
    use ErrorCode::{
        InvalidPartitions, InvalidReplicationFactor, InvalidRequest, InvalidTopicException,
        PolicyViolation, TopicAlreadyExists,
    };
    let long = "a".repeat(250);
    let counts: &[(&str, i32, i16, ErrorCode, &str)] = &[
        ("a", 0, 1, InvalidPartitions, "invalid non-positive value"),
        ("a", -2, 1, InvalidPartitions, "invalid non-positive value"),
        ("a", 1, 0, InvalidReplicationFactor, "must be larger than 0"),
        ("a", 1, -2, InvalidReplicationFactor, "must be larger than 0"),
        ("a", 1, 2, InvalidReplicationFactor, "cannot be reached"),
        ("a", 10_001, 1, PolicyViolation, "Excessively large number of partitions"),
        ("a", i32::MAX, 1, PolicyViolation, "Excessively large number of partitions"),
        (".", 1, 1, InvalidTopicException, "'.' is not allowed"),
        ("..", 1, 1, InvalidTopicException, "'..' is not allowed"),
        ("", 1, 1, InvalidTopicException, "the empty string is not allowed"),
        (&long, 1, 1, InvalidTopicException, "the length of"),
        ("a/b", 1, 1, InvalidTopicException, "'a/b' contains one or more characters"),
        ("a b", 1, 1, InvalidTopicException, "'a b' contains one or more characters"),
        ("d_e", 1, 1, InvalidTopicException, "'d_e' collides with a topic that differs"),
        ("__cluster_metadata", 1, 1, InvalidRequest, "prohibited"),
        ("t1", 1, 1, TopicAlreadyExists, "already exists"),
    ];
    for (name, partitions, replicas, code, text) in counts {
        refuse(&mut client, topic(name, *partitions, *replicas, &[]), *code, text);
    }
}

#[test]
fn rule_63_settings_that_kafka_refuses_to_create_with() {
    let broker = Broker::start();
    let mut client = broker.client();
    for (config, text) in [
        ("nope=1", "Unknown topic config name: nope"),
        ("retention.ms=x", "Not a number of type LONG"),
        ("retention.ms=-2", "Value must be at least -1"),
        ("segment.bytes=100", "Value must be at least 1048576"),
        ("segment.ms=0", "Value must be at least 1"),
        ("cleanup.policy=x", "String must be one of: compact, delete"),
        ("cleanup.policy=delete,,compact", "values must not be empty"),
        ("compression.type=none", "String must be one of: uncompressed"),
        ("message.timestamp.type=x", "String must be one of: CreateTime"),
        ("min.insync.replicas=0", "Value must be at least 1"),
        ("min.cleanable.dirty.ratio=2", "Invalid value 2.0"),
        ("max.message.bytes=-1", "Value must be at least 0"),
        ("preallocate=x", "either true or false"),
        ("remote.storage.enable=true", "Tiered Storage functionality is disabled"),
        ("flush.messages=0", "Value must be at least 1"),
        ("index.interval.bytes=-1", "Value must be at least 0"),
        ("leader.replication.throttled.replicas=x", "must be the literal '*'"),
        ("compression.gzip.level=10", "between 1 and 9 or equal to -1"),
        ("segment.index.bytes=3", "Value must be at least 4"),
    ] {
        refuse(&mut client, topic("a", 1, 1, &[config]), ErrorCode::InvalidConfig, text);
    }
}

#[test]
fn rule_62_assignments_that_kafka_refuses() {
    use ErrorCode::{InvalidReplicaAssignment, InvalidRequest};
    let broker = Broker::start();
    let mut client = broker.client();
    for (partitions, replicas, assignments, code, text) in [
        (-1, 1, vec![(0, vec![1])], InvalidRequest, "replication factor was not set to -1"),
        (1, -1, vec![(0, vec![1])], InvalidRequest, "numPartitions was not set to -1"),
        (-1, -1, vec![(0, vec![7])], InvalidReplicaAssignment, "no such broker is registered"),
        (-1, -1, vec![(1, vec![1])], InvalidReplicaAssignment, "consecutive 0-based"),
        (-1, -1, vec![(0, vec![1, 1])], InvalidReplicaAssignment, "more than once"),
        (-1, -1, vec![(0, vec![])], InvalidReplicaAssignment, "an empty replica list"),
    ] {
        let assignment = |(partition_index, broker_ids)| CreatableReplicaAssignment {
            partition_index,
            broker_ids,
        };
        let assignments = assignments.into_iter().map(assignment).collect();
        let topic = CreatableTopic { assignments, ..topic("a", partitions, replicas, &[]) };
        refuse(&mut client, topic, code, text);
    }
}

fn topic(name: &str, partitions: i32, replicas: i16, configs: &[&str]) -> CreatableTopic {
    let config = |text: &&str| {
        let (name, value) = text.split_once('=').expect("name=value");
        CreatableTopicConfig { name: name.into(), value: Some(value.into()) }
    };
    CreatableTopic {
        name: name.into(),
        num_partitions: partitions,
        replication_factor: replicas,
        configs: configs.iter().map(config).collect(),
        ..CreatableTopic::default()
    }
}

fn refuse(client: &mut Client, topic: CreatableTopic, code: ErrorCode, text: &str) {
    let request = CreateTopicsRequest { topics: vec![topic], ..CreateTopicsRequest::default() };
    let mut response: CreateTopicsResponse = client.call(&create_topics::API, 7, &request);
    let result = response.topics.remove(0);
    assert_eq!(result.error_code, code, "{text}");
    let message = result.error_message.unwrap_or_default();
    assert!(message.contains(text), "{text}: {message}");
}

#[test]
fn a_groups_settings_are_described_listed_and_kept_over_a_restart() {
    const SESSION: &str = "consumer.session.timeout.ms";
    let from_cluster = 3;
    let from_default = 5;
    let from_group = 8;
    let listed = |client: &mut Client| -> Vec<String> {
        let request = ListConfigResourcesRequest { resource_types: vec![GROUP] };
        let response: ListConfigResourcesResponse =
            client.call(&list_config_resources::API, 1, &request);
        response
            .config_resources
            .into_iter()
            .map(|resource| resource.resource_name.into())
            .collect()
    };
    let broker = Broker::start();
    set(&mut broker.client(), GROUP, "g", &["consumer.session.timeout.ms=50000"]);
    set(&mut broker.client(), BROKER, "", &["group.consumer.assignment.interval.ms=500"]);
    let broker = broker.restart();
    let mut client = broker.client();
    assert_eq!(value(&mut client, GROUP, "g", SESSION), ("50000".into(), from_group));
    assert_eq!(value(&mut client, GROUP, "other", SESSION), ("45000".into(), from_default));
    let interval = value(&mut client, GROUP, "g", "consumer.assignment.interval.ms");
    assert_eq!(interval, ("500".into(), from_cluster));
    assert_eq!(listed(&mut client), ["g"]);
    set(&mut client, GROUP, "g", &["-consumer.session.timeout.ms"]);
    assert_eq!(value(&mut client, GROUP, "g", SESSION), ("45000".into(), from_default));
    assert!(listed(&mut client).is_empty());
}

#[test]
fn wrong_group_and_broker_settings_are_refused() {
    let set = vec!["group.consumer.min.session.timeout.ms=1000"];
    let broker = Broker::start_with(Options { set, ..Options::default() });
    for (kind, name, change, why) in [
        (GROUP, "g", "nope=1", "Unknown group config name: nope"),
        (GROUP, "g", "consumer.session.timeout.ms=x", "Not a number of type INT"),
        (GROUP, "g", "consumer.session.timeout.ms=999", "group.consumer.min.session"),
        (GROUP, "g", "consumer.session.timeout.ms=5000", "greater than consumer.heartbeat"),
        (GROUP, "g", "consumer.heartbeat.interval.ms=15001", "group.consumer.max.heartbeat"),
        (GROUP, "g", "share.record.lock.duration.ms=14999", "group.share.min.record.lock"),
        (GROUP, "g", "share.delivery.count.limit=11", "group.share.max.delivery.count"),
        (GROUP, "g", "share.auto.offset.reset=none", "expected earliest, latest"),
        (GROUP, "g", "streams.num.standby.replicas=3", "group.streams.max.standby.replicas"),
        (BROKER, "", "group.share.assignment.interval.ms=15001", "group.share.max.assignment"),
        (BROKER, "", "group.consumer.assignment.interval.ms=15001", "max.assignment"),
        (BROKER, "", "sasl.kerberos.min.time.before.relogin=5", "need a broker id"),
        (BROKER, "1", "sasl.login.refresh.buffer.seconds=40000", "type SHORT"),
        (BROKER, "1", "sasl.enabled.mechanisms=PLAIN", "and restart it"),
        (BROKER, "1", "listener.name.plaintext.plain.sasl.jaas.config=x", "and restart it"),
        (BROKER, "1", "listener.name.plaintext.connections.max.reauth.ms=5", "and restart it"),
        (BROKER, "1", "ssl.keystore.type=JKS", "listener's prefix"),
        (BROKER, "1", "log.initial.task.delay.ms=5", "dynamically"),
        (BROKER, "1", "max.connections.per.ip=0", "overrides is set"),
        (BROKER, "1", "max.connections.per.ip.overrides=x", "expected addresses"),
    ] {
        let code = if kind == GROUP { ErrorCode::InvalidConfig } else { ErrorCode::InvalidRequest };
        let (found, message) = alter(&mut broker.client(), kind, name, &[change]);
        assert_eq!(found, code, "{change}");
        assert!(message.as_ref().is_some_and(|text| text.contains(why)), "{change}: {message:?}");
    }
}

#[test]
fn groups_with_settings_are_bounded() {
    const CHANGE: &[&str] = &["consumer.session.timeout.ms=50000"];
    let broker = Broker::start();
    let mut client = broker.client();
    assert_eq!(alter(&mut client, GROUP, &"g".repeat(1001), CHANGE).0, ErrorCode::PolicyViolation);
    set(&mut client, GROUP, "first", CHANGE);
    let groups = Vec::from_iter((0..10_000).map(|number| format!("g{number}")));
    let request =
        requests::alter_configs(GROUP, &groups, [("consumer.session.timeout.ms", Some("55000"))]);
    let response: IncrementalAlterConfigsResponse =
        client.call(&incremental_alter_configs::API, 1, &request);
    assert_eq!(response.errors(), [ErrorCode::PolicyViolation], "one too many");
    set(&mut client, GROUP, "g0", CHANGE);
}

#[test]
fn internal_and_security_settings_are_taken_and_passwords_are_not_shown() {
    let internal =
        vec!["producer.id.expiration.check.interval.ms=1", "log.initial.task.delay.ms=0"];
    let broker = Broker::start_with(Options { set: internal, ..Options::default() });
    let mut client = broker.client();
    for (name, shown) in [
        ("listener.name.plaintext.ssl.keystore.location", Some("5")),
        ("listener.name.plaintext.ssl.key.password", None),
    ] {
        set(&mut client, BROKER, "1", &[&format!("{name}=5")]);
        let entry = one(&mut client, BROKER, "1", name);
        assert_eq!(
            (entry.value.as_deref(), entry.is_sensitive),
            (shown, shown.is_none()),
            "{name}"
        );
        assert_eq!(entry.synonyms[0].value.as_deref(), shown, "{name}");
    }
}

#[test]
fn internal_segment_bytes_makes_small_segments() {
    let broker = Broker::start();
    let mut client = broker.client();
    let topic = client.create("small", 1);
    set(&mut client, TOPIC, "small", &["internal.segment.bytes=5000"]);
    assert_eq!(value(&mut client, TOPIC, "small", "internal.segment.bytes").0, "5000");
    for _ in 0..3 {
        client.append(&topic, 0, batch(&[&[7; 3000]]));
    }
    let files = broker.stop().files();
    let segments =
        files.iter().filter(|(name, _)| name.contains("small-0") && name.ends_with(".log"));
    assert_eq!(segments.count(), 3, "{files:?}");
}

#[test]
fn a_generous_batch_limit_is_accepted_and_obeyed_with_little_memory() {
    let generous = "message.max.bytes=2147483647";
    let options = Options { memory: "32M", set: vec![generous], ..Options::default() };
    let broker = Broker::start_with(options);
    let mut client = broker.client();
    set(&mut client, BROKER, "", &[generous]);
    let topic = client.try_create_with("t", 1, &[("max.message.bytes", "99000000")]).unwrap();
    set(&mut client, TOPIC, "t", &["max.message.bytes=2147483647"]);
    client.append(&topic, 0, batch(&[&vec![7; 40 << 20]]));
    assert!(client.fetch(&topic, 0, 0).records.unwrap().len() > 40 << 20);
}

#[test]
fn the_throttle_of_moves_is_listed_only_while_it_is_set() {
    use ringlog_metadata::broker_config::MOVE_RATE;
    let broker = Broker::start();
    let mut client = broker.client();
    for (change, count) in [(format!("{MOVE_RATE}=5"), 1), (format!("-{MOVE_RATE}"), 0)] {
        set(&mut client, BROKER, "1", &[&change]);
        assert_eq!(describe(&mut client, 4, BROKER, "1", Some(&[MOVE_RATE])).configs.len(), count);
    }
}
