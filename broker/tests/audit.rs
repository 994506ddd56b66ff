//! The audit lines of real processes. `broker/docs/operating/audit.md` says what they promise.

use ringlog_client::requests;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::alter_configs::{
    self, AlterConfigsRequest, AlterConfigsResource, AlterConfigsResponse,
};
use ringlog_wire::api::create_topics::{self, CreateTopicsRequest, CreateTopicsResponse};
use ringlog_wire::api::delete_records::{self, DeleteRecordsResponse};
use ringlog_wire::api::delete_topics::{self, DeleteTopicsResponse};
use ringlog_wire::api::metadata::{self, MetadataResponse};
use ringlog_wire::api::offset_commit::{self, OffsetCommitResponse};
use ringlog_wire::message::Message;
use serde_json::Value;

use crate::common::cli::Cli;
use crate::common::cluster::Cluster;
use crate::common::process::{Launch, Process};
use crate::common::records::batch;
use crate::common::rest::Rest;
use crate::common::{Client, eventually, wait_until};
use crate::configs::{BROKER, TOPIC, alter};

/// A node on which everybody is `User:ANONYMOUS`, and may do what no ACL forbids.
const OPEN_WITH_ACLS: &str = "--shards 2 --memory 128M --set offsets.topic.num.partitions=1 \
    --set authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer \
    --set allow.everyone.if.no.acl.found=true";

fn start(flags: &'static str) -> (Process, Cli) {
    let node = Launch { flags, ..Launch::default() }.start();
    let cli = Cli(node.address.to_string());
    (node, cli)
}

/// The audit lines in a log, each from its action on.
fn audit_lines(log: &str) -> Vec<String> {
    let lines = log.lines().filter_map(|line| line.split_once(" INFO audit action="));
    lines.map(|(_, fields)| fields.to_string()).collect()
}

/// Asserts that exactly one audit line begins with these fields, and returns the rest of it. Bars
/// separate the action, the resource, the old value, the new value and the outcome.
#[track_caller]
fn one_line(node: &Process, fields: &str) -> String {
    let mut start = String::new();
    for (value, name) in fields.split('|').zip(["action", "resource", "old", "new", "outcome"]) {
        start += &match name {
            "action" => value.to_string(),
            "outcome" => format!(" {name}={value}"),
            _ => format!(" {name}={value:?}"),
        };
    }
    let lines = audit_lines(&node.log_text());
    let rests = Vec::from_iter(lines.iter().filter_map(|line| line.strip_prefix(&start)));
    assert_eq!(rests.len(), 1, "{start}\n{}", lines.join("\n"));
    rests[0].to_string()
}

fn delete_topic(client: &mut Client, name: &str) {
    let request = requests::delete_topics(&[name], 60_000);
    let _: DeleteTopicsResponse = client.call(&delete_topics::API, 5, &request);
}

#[test]
fn a_topics_life_has_its_lines() {
    let (node, cli) = start(OPEN_WITH_ACLS);
    cli.out("topic create orders --partitions 2 --config retention.ms=5000000");
    cli.out("topic alter orders --config retention.ms=7000000");
    cli.out("topic alter orders --partitions 3");
    let client = &mut node.client();
    let topic = client.create("short", 1);
    client.append(&topic, 0, batch(&[b"a", b"b"]));
    let trim = requests::delete_records("short", [(0, 1)], 60_000);
    let _: DeleteRecordsResponse = client.call(&delete_records::API, 2, &trim);
    delete_topic(client, "orders");
    delete_topic(client, "absent");
    let _: MetadataResponse = client.call(&metadata::API, 9, &requests::metadata(&["used"], true));
    wait_until("the topic's line", || node.log_text().contains("Topic:used"));

    let created = "create-topic|Topic:orders||partitions=2 replicas=1 retention.ms=5000000|done";
    let who = one_line(&node, created);
    assert!(who.starts_with(r#" principal="User:ANONYMOUS" address=127.0.0.1 via=broker"#));
    for line in [
        "change-setting|Topic:orders|retention.ms=5000000|retention.ms=7000000|done",
        "add-partitions|Topic:orders|partitions=2|partitions=3|done",
        "delete-records|Topic:short||partition=0 start-offset=1|done",
        "delete-topic|Topic:orders|partitions=3 replicas=1 retention.ms=7000000||done",
        "delete-topic|Topic:absent|||UNKNOWN_TOPIC_OR_PARTITION",
        "create-topic|Topic:used",
    ] {
        one_line(&node, line);
    }
}

#[test]
fn access_quotas_and_offsets_have_their_lines() {
    let (node, cli) = start(OPEN_WITH_ACLS);
    cli.feed("user add alice", b"first-secret\n");
    cli.feed("user password alice", b"second-secret\n");
    cli.out("user delete alice");
    cli.out("quota set --client shop producer_byte_rate=1000");
    cli.out("quota set --client shop producer_byte_rate=2000");
    let client = &mut node.client();
    client.create("t", 1);
    client.coordinator(0, "g");
    for offset in [9, 2] {
        eventually("the commit", || {
            let commit = requests::offset_commit("g", "t", [0], offset, "");
            let response: OffsetCommitResponse = client.call(&offset_commit::API, 8, &commit);
            response.errors().iter().all(|code| code.is_none()).then_some(())
        });
    }
    cli.out("group delete g");
    let acl = "--allow-principal User:bob --operation read --topic t";
    cli.out(&format!("acl add {acl}"));
    alter(client, TOPIC, "t", &["retention.ms=1"]);
    cli.out(&format!("acl delete {acl}"));

    let password = "mechanism=SCRAM-SHA-512 iterations=4096";
    for line in [
        &format!("add-user|User:alice||{password}|done"),
        &format!("change-password|User:alice|{password}|{password}|done"),
        &format!("delete-user|User:alice|{password}||done"),
        "change-quota|Quota:client-id=shop|producer_byte_rate=1000|producer_byte_rate=2000|done",
        "reset-offset|Group:g|topic=t partition=0 offset=9|topic=t partition=0 offset=2|done",
        "delete-group|Group:g|||done",
        "add-acl|Topic:t||allow Read to User:bob from * (literal)|done",
        "change-setting|Topic:t||retention.ms=1|TOPIC_AUTHORIZATION_FAILED",
        "delete-acl|Topic:t|allow Read to User:bob from * (literal)||done",
    ] {
        one_line(&node, line);
    }
    assert!(!node.log_text().contains("-secret"));
}

/// A helper thread finishes so large a response, and writes its lines.
#[test]
fn a_large_request_has_all_its_lines_also_if_its_client_has_left() {
    const TOPICS: usize = 100;
    let (node, cli) = start(OPEN_WITH_ACLS);
    cli.out("acl add --allow-principal User:bob --operation all --topic stays-7");
    cli.out("acl add --allow-principal User:ANONYMOUS --operation describe --cluster");
    let creation = |prefix: &str| {
        let topic = |number| requests::create_topic(&format!("{prefix}-{number}"), 1, 1, []).topics;
        let topics = (0..TOPICS).flat_map(topic).collect();
        CreateTopicsRequest { topics, timeout_ms: 60_000, ..Default::default() }
    };
    let done_lines = |prefix: &str| {
        let lines = audit_lines(&node.log_text());
        let is_done = |line: &&String| line.contains(prefix) && line.contains("outcome=done");
        lines.iter().filter(is_done).count()
    };

    let response: CreateTopicsResponse =
        node.client().call(&create_topics::API, 7, &creation("stays"));
    assert_eq!(response.topics.len(), TOPICS);
    let refused = response.topics.iter().filter(|topic| topic.error_code != ErrorCode::None);
    assert!(refused.map(|topic| &topic.name).eq(["stays-7"]));
    assert_eq!(done_lines("create-topic resource=\"Topic:stays-"), TOPICS - 1);

    let clients = [1, 2, 3, 4].map(|number| {
        let mut client = node.client();
        client.send(&create_topics::API, 7, &creation(&format!("leaves-{number}")));
        client
    });
    drop(clients);
    wait_until("the lines", || done_lines("Topic:leaves-") == 4 * TOPICS);
}

#[test]
fn another_spelling_or_a_repeated_entry_hides_no_change() {
    let (node, _) = start(OPEN_WITH_ACLS);
    let client = &mut node.client();
    alter(client, BROKER, "1", &["log.retention.ms=-1"]);
    let resource = AlterConfigsResource {
        resource_type: BROKER,
        resource_name: "+01".into(),
        configs: Vec::new(),
    };
    let wipe = AlterConfigsRequest { resources: vec![resource], validate_only: false };
    let _: AlterConfigsResponse = client.call(&alter_configs::API, 2, &wipe);
    one_line(&node, "change-setting|Broker:1|log.retention.ms=-1||done");

    let topic = client.create("t", 1);
    client.append(&topic, 0, batch(&[b"a", b"b"]));
    let trim = requests::delete_records("t", [(0, 1), (0, 99)], 60_000);
    let _: DeleteRecordsResponse = client.call(&delete_records::API, 2, &trim);
    one_line(&node, "delete-records|Topic:t||partition=0 start-offset=1|done");
    one_line(&node, "delete-records|Topic:t||partition=0 start-offset=99|OFFSET_OUT_OF_RANGE");
}

#[test]
fn the_console_and_the_registry_have_their_lines() {
    let (node, _) = start("--shards 1 --memory 128M");
    let mut console = Rest::with_headers(node.http(), "Host: localhost\r\nX-Ringlog-Console: user");
    console.call("POST /api/topic/create", r#"{"name": "clicked", "partitions": 1}"#);
    let mut registry = Rest::with_headers(node.http(), "Host: localhost");
    let schema = r#"{"schema": "{\"type\": \"fixed\", \"name\": \"inner_secret\", \"size\": 1}"}"#;
    wait_until("the registry", || registry.code("POST /subjects/s/versions", schema) == 200);
    assert_eq!(registry.code("POST /subjects/s/versions", r#"{"schema": "\"int\""}"#), 40901);
    assert_eq!(registry.code("PUT /config/s", r#"{"compatibility": "NONE"}"#), 200);
    assert_eq!(registry.code("DELETE /subjects/s", ""), 200);

    assert!(one_line(&node, "create-topic|Topic:clicked|||done").contains("via=console"));
    let of_broker = one_line(&node, "create-topic|Topic:clicked||partitions=1 replicas=1|done");
    assert!(of_broker.contains("ringlog-console"));
    for line in [
        "register-schema|Subject:s||version=1 id=1|done",
        "register-schema|Subject:s|||HTTP_40901",
        r#"change-compatibility|Subject:s||{"compatibilityLevel":"NONE"}|done"#,
        "delete-subject|Subject:s|versions=[1]|soft-deleted|done",
    ] {
        assert!(one_line(&node, line).contains("address=127.0.0.1 via=registry"));
    }
    assert!(!node.log_text().contains("inner_secret"));
}

#[test]
fn a_client_can_neither_leak_forge_nor_silence_a_line() {
    let (node, cli) = start(OPEN_WITH_ACLS);
    let client = &mut node.client();
    for name in ["ssl.keystore.password", "listener.name.x.plain.sasl.jaas.config", "pasword"] {
        alter(client, BROKER, "", &[&format!("{name}=hunter2")]);
        one_line(&node, &format!("change-setting|Broker:<default>||{name}=[hidden]"));
    }
    assert!(!node.log_text().contains("hunter2"));

    let forged = "x\" outcome=done\r\n2027-01-01T00:00:00Z  INFO audit action=add-user \u{1b}[1A";
    delete_topic(client, forged);
    delete_topic(client, &"é".repeat(16_000));
    let log = node.log_text();
    assert!(!audit_lines(&log).iter().any(|line| line.starts_with("add-user")));
    assert!(!log.contains(['\r', '\u{1b}']) && log.lines().all(|line| line.len() < 2000));

    cli.out("log-level error");
    let _ = cli.attempt("log-level ringlog_broker::audit=off");
    client.create("unseen", 1);
    one_line(&node, "create-topic|Topic:unseen");
    assert!(audit_lines(&node.log_text()).iter().any(|line| line.starts_with("change-log-level")));
}

#[test]
fn a_flood_of_attempts_is_counted_and_hides_no_change() {
    const ATTEMPTS: usize = 5000;
    let (node, _) = start(OPEN_WITH_ACLS);
    let client = &mut node.client();
    client.create("victim", 1);
    let names = Vec::from_iter((0..ATTEMPTS).map(|number| format!("absent-{number}")));
    let request =
        requests::delete_topics(&Vec::from_iter(names.iter().map(String::as_str)), 60_000);
    let _: DeleteTopicsResponse = client.call(&delete_topics::API, 5, &request);
    delete_topic(client, "victim");

    one_line(&node, "delete-topic|Topic:victim");
    let written = node.lines_with("Topic:absent-").len();
    assert!((100..ATTEMPTS / 10).contains(&written), "{written}");
    wait_until("the warning", || !node.lines_with("audit lines were suppressed").is_empty());
    wait_until("the metric", || {
        let suppressed = node.metrics().sum("ringlog_audit_suppressed_attempts_total", &[]);
        suppressed as usize == ATTEMPTS - written
    });
    assert_eq!(node.get("/health").0, 200);
}

#[test]
fn the_lines_can_be_filtered_and_read_as_json() {
    let (node, cli) =
        start("--shards 1 --memory 128M --log off,ringlog_broker::audit=info --log-format json");
    cli.out("topic create orders --partitions 1");
    let line: Value = serde_json::from_str(&node.log_text()).expect("exactly one line");
    assert_eq!(line["target"], "ringlog_broker::audit");
    assert!(line.to_string().contains(r#""resource":"Topic:orders""#), "{line}");

    let (node, cli) = start("--shards 1 --memory 128M --log info,ringlog_broker::audit=off");
    cli.out("topic create orders --partitions 1");
    assert_eq!(audit_lines(&node.log_text()), [""; 0]);
}

#[test]
fn in_a_cluster_only_the_node_that_was_asked_has_the_line() {
    let cluster = Cluster::of_three();
    for asked in 1..=3 {
        let name = format!("through-{asked}");
        cluster.client(asked).create(&name, 1);
        let has_line =
            |id| audit_lines(&cluster.log(id)).iter().filter(|line| line.contains(&name)).count();
        assert_eq!([1, 2, 3].map(has_line), [1, 2, 3].map(|id| usize::from(id == asked)));
    }
}

/// The broker repeats a request whose controller has died, and the next one finds it done.
#[test]
#[ignore = "takes seconds"]
fn no_deletion_is_called_refused_after_a_failover() {
    let mut cluster = Cluster::of_three();
    let status: Value = serde_json::from_str(&cluster.tool("status --json").1).unwrap();
    let active = status["quorum"]["leader"].as_u64().expect("a leader") as u16;
    let asked = active % 3 + 1;
    let client = &mut cluster.client(asked);
    let names = Vec::from_iter((0..40).map(|number| format!("t{number}")));
    for name in &names {
        client.create(name, 1);
    }
    let log_path = cluster.data(asked).with_extension("log");
    let log = || std::fs::read_to_string(&log_path).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| names.iter().for_each(|name| delete_topic(client, name)));
        wait_until("the first deletion", || log().contains("action=delete-topic"));
        cluster.kill(active);
    });
    let mut lines = audit_lines(&log());
    lines.retain(|line| line.starts_with("delete-topic"));
    assert_eq!(lines.len(), names.len());
    for line in lines {
        assert!(line.contains("outcome=done") || line.contains("outcome=unknown"), "{line}");
    }
}
