//! The schema registry on real brokers: its topic, its one writer and its HTTP port. Its logins and
//! rights are tested in `logins/registry.rs`.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};

use ringlog_partition::condition::AppendCondition;
use ringlog_testkit::http;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::join_group::{
    self, JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse,
};
use ringlog_wire::api::leave_group::{self, LeaveGroupRequest, LeaveGroupResponse};
use ringlog_wire::api::metadata::{self, MetadataResponse};
use ringlog_wire::batch::{BatchBuilder, BatchOptions, Compression};
use serde_json::{Value, json};

use crate::common::cli::{Cli, outputs, ringlog};
use crate::common::client::Topic;
use crate::common::cluster::Cluster;
use crate::common::process::{Launch, Signal};
use crate::common::records::{build, compressed};
use crate::common::rest::Rest;
use crate::common::{Broker, Dir, Options, eventually, now_ms, wait_until};

const TOPIC: &str = "_schemas";
const COMPACT: (&str, &str) = ("cleanup.policy", "compact");
/// The body of a change that needs no parser, which a broker in the test's process lacks.
const FULL: &str = r#"{"compatibility": "FULL"}"#;

fn start() -> Broker {
    let set = vec!["log.cleaner.backoff.ms=10", "group.initial.rebalance.delay.ms=0"];
    Broker::start_with(Options { http: "127.0.0.1:0", set, ..Options::two_shards() })
}

fn create(broker: &Broker, settings: &[(&str, &str)]) -> Topic {
    broker.client().try_create_with(TOPIC, 1, settings).unwrap()
}

/// A batch in which another registry stores version 1 of a subject. Without an id, it deletes it.
fn stored(subject: &str, id: Option<i32>) -> Vec<u8> {
    stored_as(subject, id.map(|id| json!({"id": id, "schema": fixed(subject)})))
}

fn stored_as(subject: &str, value: Option<Value>) -> Vec<u8> {
    let key = json!({"keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1});
    let value = value.map(|mut value| {
        value["subject"] = subject.into();
        value["version"] = 1.into();
        value
    });
    record(&key, value.as_ref())
}

fn record(key: &Value, value: Option<&Value>) -> Vec<u8> {
    let value = value.map(|it| it.to_string().into_bytes());
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.push(now_ms(), Some(key.to_string().as_bytes()), value.as_deref(), &[]);
    batch.finish()
}

pub fn fixed(name: &str) -> String {
    json!({"type": "fixed", "name": name, "size": 1}).to_string()
}

/// Sends a request again while the answer says that this may help.
fn insist(to: SocketAddr, line: &str, body: &str) -> Value {
    let is_final = |it: &Value| !matches!(it["error_code"].as_u64(), Some(50301 | 50002));
    eventually(line, || Some(Rest::connect(to).call(line, body)).filter(is_final))
}

pub fn register(to: SocketAddr, subject: &str, schema: &str) -> u64 {
    let body = json!({ "schema": schema }).to_string();
    let response = insist(to, &format!("POST /subjects/{subject}/versions"), &body);
    response["id"].as_u64().unwrap_or_else(|| panic!("{response}"))
}

#[track_caller]
fn assert_has(response: &Value, text: &str) {
    assert!(response.to_string().contains(text), "{response}");
}

fn await_health(broker: &Broker, status: u16, text: &str) {
    wait_until(text, || {
        let health = http::get(broker.http(), "/health").unwrap();
        health.0 == status && health.1.contains(text)
    });
}

#[test]
fn the_leader_appends_a_conditional_batch_only_at_its_offset_and_in_its_epoch() {
    let broker = start();
    let mut client = broker.client();
    let other = client.create("other", 1);
    // With this level, each batch waits for a helper thread before it is appended.
    let slow = [("compression.type", "zstd"), ("compression.zstd.level", "9")];
    for settings in [&[][..], &slow] {
        let schemas = create(&broker, settings);
        for (topic, end_offset, leader_epoch, expected) in [
            (&other, 0, 0, ErrorCode::InvalidRecord),
            (&schemas, 1, 0, AppendCondition::UNMET),
            (&schemas, i64::MAX, 0, AppendCondition::UNMET),
            (&schemas, 0, 1, ErrorCode::UnknownLeaderEpoch),
            (&schemas, 0, 0, ErrorCode::None),
            (&schemas, 0, 0, AppendCondition::UNMET),
            (&schemas, 2, 0, ErrorCode::None),
        ] {
            let condition = AppendCondition { end_offset, leader_epoch };
            let batch = build(condition.batch_options(), now_ms(), &[b"a", b"b"]);
            assert_eq!(client.produce(topic, 0, batch).error_code, expected, "{condition:?}");
        }
        assert_eq!(client.fetch(&schemas, 0, 0).high_watermark, 4);
        client.delete(TOPIC);
    }
}

#[test]
fn only_a_write_creates_the_topic_and_ids_survive_a_kill() {
    let flags = "--shards 2 --memory 128M --console off --registry open";
    let mut node = Launch { flags, ..Launch::default() }.start();
    assert_eq!(insist(node.http(), "GET /subjects", ""), json!([]));
    assert!(!Cli(node.address.to_string()).out("topic list").contains(TOPIC));
    let doc = "long ".repeat(150_000);
    let large = json!({"type": "record", "name": "a", "doc": doc, "fields": []}).to_string();
    assert_eq!(register(node.http(), "a", &large), 1);
    assert_eq!(register(node.http(), "b", &fixed("b")), 2);
    let mut rest = Rest::connect(node.http());
    assert_eq!(rest.code("DELETE /subjects/b", ""), 200);
    assert_eq!(rest.code("DELETE /subjects/b?permanent=true", ""), 200);
    assert_eq!(rest.code("GET /schemas/ids/2", ""), 40403);
    assert!(!node.lines_with("action=delete-subject").is_empty());

    node.restart(Signal::KILL);
    assert_has(&insist(node.http(), "GET /schemas/ids/1", ""), &doc);
    assert_eq!(register(node.http(), "c", &fixed("c")), 3);
    assert_eq!(node.metrics().sum("ringlog_registry_versions", &[]), 2.0);
}

#[test]
#[ignore = "takes seconds"]
fn three_nodes_give_out_each_id_once_and_serve_it_at_once() {
    let mut cluster = Cluster::of_three();
    let mut names = BTreeMap::new();
    let mut register_everywhere = |cluster: &Cluster| {
        let nodes = Vec::from_iter(cluster.running.keys().map(|id| cluster.http_address(*id)));
        let register_one = |number: usize| {
            let name = format!("n{number}_");
            let id = register(nodes[number % nodes.len()], &name, &fixed(&name));
            for node in &nodes {
                assert_has(&insist(*node, &format!("GET /schemas/ids/{id}"), ""), &name);
            }
            (id, name)
        };
        std::thread::scope(|scope| {
            let begin = |number| scope.spawn(move || register_one(number));
            for thread in Vec::from_iter((names.len()..names.len() + 12).map(begin)) {
                let (id, name) = thread.join().unwrap();
                assert_eq!(names.insert(id, name), None);
            }
        });
    };
    let leader = |cluster: &Cluster| {
        let any = *cluster.running.keys().next().unwrap();
        let topic = cluster.cli(any).json("topic describe --topic _schemas");
        topic[0]["partitions"][0]["leader"].as_u64().unwrap_or_else(|| panic!("{topic}")) as u16
    };
    register_everywhere(&cluster);
    cluster.kill(leader(&cluster));
    register_everywhere(&cluster);
    cluster.kill(leader(&cluster));

    let last = *cluster.running.keys().next().unwrap();
    let mut rest = Rest::connect(cluster.http_address(last));
    for (id, name) in &names {
        assert_has(&rest.get(&format!("/schemas/ids/{id}")), name);
    }
    assert!(!cluster.log(last).contains("lacks a record"));
}

#[test]
fn a_topic_that_could_lose_schemas_is_refused() {
    let broker = start();
    let mut rest = Rest::connect(broker.http());
    let unclean = [COMPACT, ("unclean.leader.election.enable", "true")];
    for (partitions, settings, read, write, health, text) in [
        (1, &[("retention.ms", "86400000")][..], 50001, 50001, 503, "cleanup.policy=compact"),
        (2, &[COMPACT], 50001, 50001, 503, "more than 1 partition"),
        (1, &unclean, 200, 42205, 200, "unclean.leader.election.enable=false"),
        (1, &[("retention.ms", "-1")], 200, 200, 200, "healthy"),
    ] {
        broker.client().try_create_with(TOPIC, partitions, settings).unwrap();
        assert_eq!(rest.code("GET /subjects", ""), read, "{text}");
        assert_eq!(rest.code("PUT /config", FULL), write, "{text}");
        await_health(&broker, health, text);
        broker.client().delete(TOPIC);
    }
}

#[test]
fn a_new_topic_of_the_same_name_replaces_all_ids() {
    let broker = start();
    let mut rest = Rest::connect(broker.http());
    for name in ["older", "newer"] {
        let batch = compressed(&stored(name, Some(7)), Compression::Gzip, 1);
        broker.client().append(&create(&broker, &[COMPACT]), 0, batch);
        assert_has(&rest.get("/schemas/ids/7"), name);
        broker.client().delete(TOPIC);
    }
    assert_eq!(rest.code("GET /schemas/ids/7", ""), 40403);
}

#[test]
fn an_id_is_not_given_out_again_after_the_topic_was_deleted() {
    let mut node = Launch { flags: "--shards 1 --memory 128M", ..Launch::default() }.start();
    assert_eq!(register(node.http(), "first", &fixed("first")), 1);
    node.client().delete(TOPIC);
    assert_eq!(register(node.http(), "second", &fixed("second")), 2);
    node.client().delete(TOPIC);
    node.restart(Signal::KILL);
    assert_eq!(register(node.http(), "third", &fixed("third")), 3);
}

#[test]
fn an_id_of_another_registry_is_not_given_out_again_after_the_topic_was_deleted() {
    let node = Launch { flags: "--shards 1 --memory 128M", ..Launch::default() }.start();
    let mut client = node.client();
    let topic = client.try_create_with(TOPIC, 1, &[COMPACT]).unwrap();
    client.append(&topic, 0, stored("foreign", Some(7)));
    assert_has(&insist(node.http(), "GET /schemas/ids/7", ""), "foreign");
    client.delete(TOPIC);
    assert_eq!(register(node.http(), "own", &fixed("own")), 8);
}

#[test]
#[ignore = "takes seconds"]
fn a_tombstone_counts_although_compaction_has_removed_it_unread() {
    let broker = start();
    let mut rest = Rest::connect(broker.http());
    let mut client = broker.client();
    let ratio = ("min.cleanable.dirty.ratio", "0");
    let topic =
        create(&broker, &[COMPACT, ratio, ("delete.retention.ms", "0"), ("segment.ms", "1")]);
    client.append(&topic, 0, stored("gone", Some(1)));
    assert_eq!(rest.get("/subjects"), json!(["gone"]));
    // The registry reads nothing while it refuses the topic.
    let alter = "topic alter --topic _schemas --config cleanup.policy";
    Cli::of(&broker).out(&format!("{alter}=compact,delete"));
    client.append(&topic, 0, stored("gone", None));
    wait_until("the compaction", || {
        client.append(&topic, 0, stored("kept", Some(2)));
        !String::from_utf8_lossy(&client.fetch(&topic, 0, 0).records.unwrap()).contains("gone")
    });
    Cli::of(&broker).out(&format!("{alter}=compact"));
    assert_eq!(rest.get("/subjects"), json!(["kept"]));
}

#[test]
fn beside_another_registry_this_one_only_reads() {
    let broker = start();
    let mut rest = Rest::connect(broker.http());
    let group = "schema-registry";
    let mut outside = broker.client().coordinator(0, group);
    let join = JoinGroupRequest {
        group_id: group.into(),
        session_timeout_ms: 300_000,
        rebalance_timeout_ms: 300_000,
        protocol_type: "sr".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "v0".into(), metadata: b"{}".into() }],
        ..Default::default()
    };
    let member_id = eventually("the join", || {
        let joined: JoinGroupResponse = outside.call(&join_group::API, 3, &join);
        joined.error_code.is_none().then_some(joined.member_id)
    });
    outside.append(&create(&broker, &[COMPACT]), 0, stored("theirs", Some(7)));
    assert_has(&rest.get("/schemas/ids/7"), "theirs");
    assert_has(&rest.call("PUT /config", FULL), "another registry is running");
    await_health(&broker, 200, "another registry is running");

    let leave = LeaveGroupRequest { group_id: group.into(), member_id, ..Default::default() };
    let _: LeaveGroupResponse = outside.call(&leave_group::API, 2, &leave);
    assert_eq!(rest.code("PUT /config", FULL), 200);
}

#[test]
fn pages_of_other_sites_and_proxies_to_a_local_broker_are_refused() {
    let broker = start();
    for (headers, expected) in [
        ("Host: localhost\r\nOrigin: http://evil.test", 40301),
        ("Host: localhost\r\nOrigin: null", 40301),
        ("Host: localhost\r\nSec-Fetch-Site: cross-site", 40301),
        ("Host: evil.test\r\nOrigin: http://evil.test\r\nUser-Agent: Mozilla/5.0", 40301),
        ("Host: localhost\r\nX-Forwarded-For: 192.0.2.1", 40301),
        ("Host: localhost\r\nSec-Fetch-Site: none\r\nUser-Agent: Mozilla/5.0", 200),
        // Node's `fetch`, and a page that tries to look like it.
        ("Host: service\r\nAccept-Language: *\r\nSec-Fetch-Mode: cors\r\nUser-Agent: node", 200),
        ("Host: evil.test\r\nAccept-Language: *\r\nUser-Agent: node", 40301),
        ("Host: any.test\r\nAuthorization: Basic YTpi", 200),
    ] {
        let code = Rest::with_headers(broker.http(), headers).code("GET /subjects", "");
        assert_eq!(code, expected, "{headers}");
    }
}

#[test]
fn anonymous_clients_make_changes_only_where_the_operator_has_let_them_in() {
    for (flags, said, read, write) in [
        ("--shards 1 --memory 64M", "takes changes without a login", 200, 200),
        ("--shards 1 --memory 64M --console off", "only with a login", 200, 40301),
        ("--shards 1 --memory 64M --registry login", "only with a login", 200, 40301),
        ("--shards 1 --memory 64M --registry off", "the schema registry is off", 40301, 40301),
    ] {
        let node = Launch { flags, ..Launch::default() }.start();
        let mut client = node.client();
        let topic = client.try_create_with(TOPIC, 1, &[COMPACT]).unwrap();
        client.append(&topic, 0, stored("a", Some(1)));
        assert_eq!(node.lines_with(said).len(), 1, "{flags}");
        let mut rest = Rest::connect(node.http());
        // A producer whose schema is registered changes nothing.
        let known = json!({ "schema": fixed("a") }).to_string();
        assert_eq!(rest.code("POST /subjects/a/versions", &known), read, "{flags}");
        assert_eq!(rest.code("POST /subjects/b/versions", &known), write, "{flags}");
        assert_eq!(rest.code("DELETE /subjects/a", ""), write, "{flags}");
        if write != 200 {
            assert_has(&rest.call("PUT /config", FULL), "--registry o");
        }
    }
}

#[test]
#[ignore = "takes seconds"]
fn a_takeover_reports_what_it_skips_and_never_serves_another_contexts_schema() {
    let dir = Dir::fresh();
    let data = Some(dir.path().into());
    let mut node = Launch { flags: "--shards 1 --memory 64M", data, ..Launch::default() }.start();
    let mut client = node.client();
    let topic = client.try_create_with(TOPIC, 1, &[COMPACT]).unwrap();
    for batch in [
        stored_as("a-value", Some(json!({"id": 1, "schema": "\"int\""}))),
        stored_as(":.eu:b-value", Some(json!({"id": 1, "schema": "\"boolean\""}))),
        record(&json!({"keytype": "CONFIG"}), Some(&json!({"validateFields": true}))),
        stored_as("c-value", Some(json!({"id": 2, "schema": "{"}))),
        record(&json!({"keytype": "ASSOC"}), Some(&json!({}))),
    ] {
        client.append(&topic, 0, compressed(&batch, Compression::Gzip, 1));
    }
    let findings = [
        "skips the contexts",
        "of an unknown kind",
        "does not obey some settings",
        "cannot parse some",
    ];
    let has_all = |text: &str| findings.iter().all(|it| text.contains(it));
    // No client has used the registry yet.
    wait_until("/health has the findings", || has_all(&node.get("/health").1));
    assert!(has_all(&node.lines_with("the schema registry is restricted").concat()));

    let mut rest = Rest::connect(node.http());
    assert_eq!(rest.code("GET /schemas/ids/1?subject=b-value", ""), 42205);
    let cli = Cli(node.address.to_string());
    for (topic, is_decoded) in [("a", true), ("b", false)] {
        cli.feed(&format!("produce {topic} --input json"), br#"{"value_base64": "AAAAAAEA"}"#);
        let message = cli.json(&format!("consume {topic}"));
        assert_eq!(message.to_string().contains("value_decoded"), is_decoded, "{message}");
    }

    node.stop(Signal::TERM);
    let check = format!("check --shards 1 --memory 64M --data-dir {}", dir.path().display());
    let (_, printed, _) = outputs(&mut ringlog(&check));
    assert!(has_all(&printed), "{printed}");
}

#[test]
fn what_javas_serializers_and_connect_send_is_accepted_and_found() {
    let node = Launch { flags: "--shards 1 --memory 64M", ..Launch::default() }.start();
    let avro = |text: &str| json!({ "schema": text.replace('\'', "\"") });
    let record_of = |name: &str, fields: &str| {
        format!("{{'type':'record','name':'{name}','fields':[{fields}]}}")
    };
    let order =
        |address: &str| avro(&record_of("Order", &format!("{{'name':'to','type':{address}}}")));
    let protobuf = |body: &str| {
        let text = format!("syntax = 'proto3'; {body}");
        json!({"schemaType": "PROTOBUF", "schema": text})
    };
    let with_id = |mut schema: Value, id: i32| {
        schema["id"] = id.into();
        Some(schema)
    };
    let flawed = "{'name':'a','type':'string','default':null}";
    let validated = "import 'validate/validate.proto';
        message M { int32 a = 1 [(validate.rules).int32.gt = 0]; }";
    let mut client = node.client();
    let topic = client.try_create_with(TOPIC, 1, &[COMPACT]).unwrap();
    for batch in [
        stored_as("flawed", with_id(avro(&record_of("R", flawed)), 1)),
        stored_as("validated", with_id(protobuf(validated), 2)),
        record(&json!({"keytype": "CONFIG"}), Some(&json!({"compatibilityGroup": "major"}))),
    ] {
        client.append(&topic, 0, batch);
    }

    let address = record_of("Address", "");
    let mut with_reference = order("'Address'");
    with_reference["references"] = json!([{"name": "Address", "subject": "address", "version": 1}]);
    let next = avro(&record_of("R", &format!("{flawed},{{'name':'b','type':'int','default':0}}")));
    let choice = r#""oneOf":[{"type":["string","null"]},{"type":"integer"}]"#;
    let json_schema =
        |more: &str| json!({"schemaType": "JSON", "schema": format!("{{{choice}{more}}}")});
    let event = "message Event { repeated TagsEntry tags = 1;
        message TagsEntry { option map_entry = true; string key = 1; string value = 2; }
        message Paid {} message Refunded {} }";
    let mut rest = Rest::connect(node.http());
    for (line, body, expected) in [
        ("POST /subjects/address/versions", avro(&address), r#""version":1"#),
        ("POST /subjects/order/versions", with_reference, r#""version":1"#),
        ("POST /subjects/order", order(&address), r#""version":1"#),
        ("POST /subjects/order/versions", order(&address), r#""version":1"#),
        ("GET /subjects/order/versions/1?format=resolved", Value::Null, r#"\"name\":\"Address\""#),
        (
            "POST /subjects/price/versions",
            avro("{'type':'bytes','logicalType':'decimal','precision':4,'scale':2}"),
            r#""version":1"#,
        ),
        (
            "POST /subjects/price",
            avro("{'type':'bytes','scale':2,'precision':4,'logicalType':'decimal'}"),
            r#""version":1"#,
        ),
        ("POST /subjects/flawed", avro(&record_of("R", &format!(" {flawed} "))), r#""id":1"#),
        ("POST /subjects/flawed/versions", next.clone(), "42201"),
        (
            "PUT /config/flawed",
            json!({"validateNewSchemas": false, "compatibilityGroup": ""}),
            "false",
        ),
        ("POST /subjects/flawed/versions", next, r#""version":2"#),
        (
            "POST /subjects/row/versions",
            protobuf(
                "package my-db.public; message M { int32 id = 1 [(pii) = true]; int32 _id = 2; }",
            ),
            r#""version":1"#,
        ),
        ("POST /subjects/new/versions", protobuf(validated), "(validate.rules).int32.gt"),
        ("GET /schemas/ids/2?format=serialized", Value::Null, r#""schema":"CgdkZWZhdWx0"#),
        (
            "POST /subjects/validated/versions",
            protobuf("message M { int32 a = 1; }"),
            r#""version":2"#,
        ),
        ("POST /subjects/event/versions", protobuf(event), "message TagsEntry"),
        ("POST /subjects/choice/versions", json_schema(""), r#""version":1"#),
        ("POST /subjects/choice/versions", json_schema(r#","description":"a""#), r#""version":2"#),
    ] {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let response = rest.call(line, &body).to_string();
        assert!(response.contains(expected), "{line} {body}: {response}");
    }
    let mut head = TcpStream::connect(node.http()).unwrap();
    head.write_all(b"HEAD /subjects HTTP/1.1\r\nConnection: close\r\n\r\n").unwrap();
    let response = std::io::read_to_string(head).unwrap();
    assert!(response.starts_with("HTTP/1.1 200") && response.ends_with("\r\n\r\n"), "{response}");
}

#[test]
fn hundreds_of_clients_keep_their_connections_and_a_probe_gets_in_at_the_limit() {
    let flags = "--shards 1 --memory 64M";
    let node = Launch { flags, descriptors: Some(8 * 300), ..Launch::default() }.start();
    register(node.http(), "a", &fixed("wanted"));
    let connect = |_| {
        let mut client = Rest::connect(node.http());
        client.send("GET /subjects/a/versions/latest", "");
        client
    };
    let mut clients = Vec::from_iter((0..300).map(connect));
    for client in &mut clients {
        assert_has(&client.receive(), "wanted");
        assert_has(&client.get("/schemas/ids/1"), "wanted");
    }
    assert_eq!(node.get("/ready").0, 200);
    assert!(clients[0].is_closed(), "the longest idle connection gives way");
}

#[test]
fn a_client_that_asks_for_the_topic_before_the_first_schema_does_no_harm() {
    let set = vec!["num.partitions=3"];
    let broker = Broker::start_with(Options { http: "127.0.0.1:0", set, ..Options::default() });
    let request = ringlog_client::requests::metadata(&[TOPIC], true);
    wait_until("the topic", || {
        let response: MetadataResponse = broker.client().call(&metadata::API, 12, &request);
        response.topics[0].error_code.is_none()
    });
    assert_eq!(Rest::connect(broker.http()).call("PUT /config", FULL)["compatibility"], "FULL");
}
