//! Today's broker opens what each release has stored. `data/stored/README.md` describes the
//! samples, and says how to add one.
//!
//! The functions `write_…` make a sample, and `check_…` read it. The stored samples never change,
//! so whatever is added to both needs a condition on the [`Release`].

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use ringlog_client::Connection;
use ringlog_client::requests;
use ringlog_client_core::Greeting;
use ringlog_partition::tier::backup::{Backup, METADATA_KEY, offsets_key, schemas_key};
use ringlog_testkit::http;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};
use ringlog_wire::api::create_delegation_token::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse,
};
use ringlog_wire::api::describe_delegation_token::{
    DescribeDelegationTokenRequest, DescribeDelegationTokenResponse,
};
use ringlog_wire::api::end_txn::{EndTxnRequest, EndTxnResponse};
use ringlog_wire::api::find_coordinator::{KEY_GROUP, KEY_TRANSACTION};
use ringlog_wire::api::init_producer_id::InitProducerIdResponse;
use ringlog_wire::api::join_group::{
    JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse,
};
use ringlog_wire::api::produce::ProduceResponse;
use ringlog_wire::api::share_fetch::{ACK_ACCEPT, ACK_REJECT, ACK_RELEASE};
use ringlog_wire::api::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
    TxnOffsetCommitResponse,
};
use ringlog_wire::api::{self, Api};
use ringlog_wire::batch::{Batch, BatchOptions};
use ringlog_wire::message::Message;
use ringlog_wire::sasl::SaslMechanism;
use ringlog_wire::sasl::login::SaslCredentials;
use ringlog_wire::sasl::scram::ScramHash;
use serde_json::{Value, json};

use crate::common::cli::{Cli, printed, ringlog};
use crate::common::client::{Topic, produce_request};
use crate::common::process::{Program, Signal};
use crate::common::records::{batch, batch_at, build, idempotent};
use crate::common::rest::Rest;
use crate::common::{Broker, Client, Dir, eventually, free_ports, now_ms, wait_until};
use crate::share_fetching::{Worker, delivery};
use crate::{groups, streams_groups};

/// The three numbers of a version.
type Release = [u32; 3];

const HAS_REGISTRY: Release = [0, 3, 0];
const HAS_SHARD_MOVES: Release = [0, 5, 0];
const HAS_FIRST_USERS: Release = [0, 5, 0];
const HAS_MIRRORS: Release = [0, 6, 0];
const HAS_IDENTITY: Release = [0, 6, 0];
const HAS_SCHEMA_BACKUP: Release = [0, 7, 0];
const HAS_MAINTENANCE: Release = [0, 7, 0];

/// The settings of every node. With them, records, offsets and tokens last for 100 years, members
/// outlast a test, and the broker's periodic work is prompt.
const SETTINGS: &str = "log.retention.hours=-1 offsets.retention.minutes=52560000
    log.cleaner.delete.retention.ms=3153600000000 delegation.token.secret.key=key
    delegation.token.expiry.time.ms=3153600000000 delegation.token.max.lifetime.ms=3153600000000
    group.consumer.session.timeout.ms=600000 group.consumer.max.session.timeout.ms=600000
    group.streams.session.timeout.ms=600000 group.streams.max.session.timeout.ms=600000
    group.initial.rebalance.delay.ms=0 group.streams.initial.rebalance.delay.ms=0
    group.streams.assignment.interval.ms=0 log.initial.task.delay.ms=0 log.cleaner.backoff.ms=100
    log.retention.check.interval.ms=100 remote.log.manager.task.interval.ms=100
    offsets.topic.num.partitions=1 transaction.state.log.num.partitions=1
    share.coordinator.state.topic.num.partitions=1
    metadata.log.max.record.bytes.between.snapshots=4096
    sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512 super.users=User:ANONYMOUS;User:alice
    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const PASSWORD: &str = "a-long-password";
const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];
/// The groups that commit offsets, with their types and their offsets in the topic `archive`.
const GROUPS: [(&str, &str, i64); 4] = [
    ("billing", "classic", 1),
    ("shipping", "consumer", 3),
    (streams_groups::APP, "streams", 4),
    ("checkout", "classic", 2),
];
/// Topics with each durability. They get their only record just before the broker ends.
const LAST_TOPICS: [&str; 2] = ["synced", "written"];
const LAST_VALUE: &str = "the last record";
const SCHEMAS: [(&str, &str); 3] = [
    ("AVRO", r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"}]}"#),
    ("JSON", r#"{"type":"object"}"#),
    ("PROTOBUF", "syntax = \"proto3\";\n\nmessage Order {\n  int64 id = 1;\n}\n"),
];

/// A node whose data directory and bucket are `data` and `bucket` in one folder.
struct Node {
    program: Program,
    address: SocketAddr,
    cli: Cli,
}

impl Node {
    /// `ringlog` with these first words and the node's options. It takes 3 ports from `address` on.
    fn command(words: &str, folder: &Path, address: SocketAddr) -> Command {
        let mut command = ringlog(&format!(
            "{words} --shards 2 --cpus none --memory 128M --journal-size 1M --http-listen {} \
             --listen PLAINTEXT://{address},SASL_PLAINTEXT://{}",
            http_address(address),
            sasl_address(address),
        ));
        command.arg("--data-dir").arg(folder.join("data"));
        command.args(["--remote-storage", &bucket_url(folder)]);
        for setting in SETTINGS.split_whitespace() {
            command.args(["--set", setting]);
        }
        command
    }

    fn start(folder: &Path) -> Node {
        fs::create_dir_all(folder.join("bucket")).unwrap();
        let address = free_ports(3);
        let log = folder.with_extension("out");
        let mut program = Program::spawn(&mut Node::command("", folder, address), &log);
        wait_until("readiness", || {
            assert_eq!(program.exit_status().unwrap(), None);
            http::get(http_address(address), "/ready").is_ok_and(|(status, _)| status == 200)
        });
        Node { program, address, cli: Cli(address.to_string()) }
    }

    fn client(&self) -> Client {
        Client::connect(self.address)
    }

    fn log_in(&self, user: &str, hash: ScramHash) -> Client {
        let user = SaslCredentials::of_password(SaslMechanism::Scram(hash), user, PASSWORD.into());
        let stream = Client::connect(sasl_address(self.address)).stream;
        let login = Some(ringlog_client::login(Arc::new(user)));
        let greeting = Greeting { login, ..Greeting::default() };
        Client::over(Connection::open(stream, greeting, Default::default()).unwrap().stream)
    }

    fn registry(&self) -> Rest {
        Rest::with_login(http_address(self.address), &format!("alice:{PASSWORD}"))
    }

    /// Repeats a request until its response has no error, because coordinators need time to load.
    fn call<R: Message>(&self, api: &Api, version: i16, request: &impl Message) -> R {
        let mut client = self.client();
        eventually(api.name, || {
            let response: R = client.call(api, version, request);
            response.errors().is_empty().then_some(response)
        })
    }

    fn topic(&self, name: &str) -> Topic {
        let described = self.cli.out(&format!("topic describe {name}"));
        let id = described.split_whitespace().nth(3).unwrap().parse().unwrap();
        Topic { name: name.into(), id }
    }

    fn init_producer(&self, transactional_id: Option<&str>) -> InitProducerIdResponse {
        let request = requests::init_producer_id(transactional_id, 600_000);
        self.call(&api::init_producer_id::API, 4, &request)
    }

    /// The id of the producer that has written the first batch of a topic.
    fn first_producer(&self, topic: &Topic) -> i64 {
        let records = self.client().fetch(topic, 0, 0).records.unwrap();
        Batch::parse(&records).unwrap().0.header().producer_id
    }

    /// The lines that a command prints, with one space between their words.
    #[track_caller]
    fn lines(&self, words: &str) -> Vec<String> {
        let text = self.cli.attempt(words).unwrap();
        text.lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" ")).collect()
    }

    #[track_caller]
    fn assert_prints(&self, words: &str, expected: &[&str]) {
        let lines = self.lines(words);
        for start in expected {
            assert!(lines.iter().any(|line| line.starts_with(start)), "no {start} in {lines:#?}");
        }
    }
}

fn sasl_address(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip(), address.port() + 1)
}

fn http_address(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip(), address.port() + 2)
}

fn bucket_url(folder: &Path) -> String {
    format!("file://{}", folder.join("bucket").display())
}

#[track_caller]
fn run(command: &mut Command) -> String {
    let result = printed(command);
    assert_eq!(result.code, 0, "{}", result.text);
    result.text
}

fn write_sample(sample: &Path, release: Release) {
    write_node(&sample.join("stopped"), release, Signal::TERM);
    write_node(&sample.join("killed"), release, Signal::KILL);
    if release >= HAS_FIRST_USERS {
        let user = format!("SCRAM-SHA-256=[name=first,password={PASSWORD}]");
        let mut format =
            ringlog(&format!("kafka-script kafka-storage format -t id -c - -S {user}"));
        run(format.env("KAFKA_LOG_DIRS", sample.join("formatted/data")));
    }
}

fn write_node(folder: &Path, release: Release, signal: Signal) {
    let mut node = Node::start(folder);
    write_definitions(&node);
    // After a mirror, new schemas get ids above a million.
    if release >= HAS_REGISTRY {
        write_schemas(&node);
    }
    // The mirror comes next, because it makes the cluster replace its earlier producer ids.
    if release >= HAS_MIRRORS {
        write_mirror(&node);
    }
    write_records(&node);
    write_transactions(&node);
    write_groups(&node);
    if release >= HAS_SHARD_MOVES {
        node.cli.out("cluster move-to-shard orders 0 1");
        node.cli.out("cluster move-to-shard orders 1 1");
    }
    if release >= HAS_MAINTENANCE {
        node.cli.out("settings set --broker 1 ringlog.maintenance=true");
    }
    let mut client = node.client();
    let last_topics = LAST_TOPICS
        .map(|name| client.try_create_with(name, 1, &[("ringlog.durability", name)]).unwrap());
    wait_until("the compaction", || node.lines("consume prices --print offset")[0] == "2");
    let has_segment =
        |offset: i64| folder.join(format!("data/archive-0/{offset:020}.log")).exists();
    wait_until("the tiering", || has_segment(5) && !has_segment(4));
    let backup = |key: &str| Backup::decode(&fs::read(folder.join("bucket").join(key)).ok()?);
    eventually("the backups", || {
        backup(METADATA_KEY)?.image().unwrap().topic_named(LAST_TOPICS[1])?;
        (backup(&offsets_key(0))?.offsets()?.len() == GROUPS.len()).then_some(())
    });
    if release >= HAS_SCHEMA_BACKUP {
        let file = folder.join("bucket").join(schemas_key(node.topic("_schemas").id));
        // The compatibility is the last thing that `write_schemas` sets.
        wait_until("the backup of the schemas", || {
            fs::read(&file).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains("FULL"))
        });
    }
    for topic in &last_topics {
        client.append(topic, 0, batch(&[LAST_VALUE.as_bytes()]));
    }
    assert_eq!(node.program.stop(signal).success(), signal == Signal::TERM);
}

fn write_definitions(node: &Node) {
    for words in [
        "topic create orders --partitions 1 --config max.message.bytes=5000",
        "topic alter orders --partitions 2 --config retention.bytes=1000000",
        "topic create prices --config cleanup.policy=compact --config segment.ms=1 \
         --config min.cleanable.dirty.ratio=0",
        "topic create archive --config remote.storage.enable=true --config segment.ms=1 \
         --config local.retention.bytes=1",
        "settings set --cluster message.max.bytes=500000",
        "settings set --broker 1 log.cleaner.io.buffer.size=65536",
        "settings set --group workers share.delivery.count.limit=7",
        "acl add --allow-principal User:bob --operation Read --topic ord \
         --resource-pattern-type prefixed",
        "acl add --deny-principal User:bob --operation All --group billing --host 192.0.2.1",
        "quota set --user bob --client shop producer_byte_rate=1000000",
        "quota set --ip 192.0.2.1 connection_creation_rate=10",
    ] {
        node.cli.attempt(words).unwrap();
    }
    node.cli.feed("user add alice", PASSWORD.as_bytes());
    node.cli.feed("user add deleted", PASSWORD.as_bytes());
    node.cli.out("user delete deleted");
    let request = CreateDelegationTokenRequest {
        owner_principal_type: None,
        owner_principal_name: None,
        renewers: Vec::new(),
        max_lifetime_ms: -1,
    };
    let mut alice = node.log_in("alice", ScramHash::Sha256);
    let token: CreateDelegationTokenResponse =
        alice.call(&api::create_delegation_token::API, 3, &request);
    assert_eq!(token.error_code, ErrorCode::None);
}

fn check_definitions(node: &Node) {
    let orders = ["max.message.bytes=5000", "retention.bytes=1000000", "0 1 1 1", "1 1 1 1"];
    node.assert_prints("topic describe orders", &orders);
    node.assert_prints("topic describe prices", &["cleanup.policy=compact"]);
    node.assert_prints("topic describe synced", &["ringlog.durability=synced"]);
    node.assert_prints("settings list --cluster", &["message.max.bytes cluster at once 500000"]);
    let limit = "share.delivery.count.limit group at once 7";
    node.assert_prints("settings list --group workers", &[limit]);
    let acls = [
        "Topic ord prefixed User:bob * Read allow",
        "Group billing literal User:bob 192.0.2.1 All deny",
    ];
    node.assert_prints("acl list", &acls);
    let quotas =
        ["bob shop - producer_byte_rate 1000000", "- - 192.0.2.1 connection_creation_rate 10"];
    node.assert_prints("quota list", &quotas);
    assert_eq!(node.lines("user list")[1..], ["alice SCRAM-SHA-256, SCRAM-SHA-512"]);
    let request = DescribeDelegationTokenRequest { owners: None };
    let mut alice = node.log_in("alice", ScramHash::Sha512);
    let described: DescribeDelegationTokenResponse =
        alice.call(&api::describe_delegation_token::API, 3, &request);
    assert_eq!(Vec::from_iter(described.tokens.iter().map(|it| &it.principal_name)), ["alice"]);
}

/// A record of `orders`, as `ringlog consume --json` prints it. Its value is easy to compress.
fn order(offset: usize) -> Value {
    json!({
        "partition": 1, "offset": offset, "timestamp": 1000 + offset, "key": CODECS[offset],
        "value": "tea ".repeat(50), "headers": [{"name": "shop", "value": "north"}],
    })
}

fn write_records(node: &Node) {
    for (offset, codec) in CODECS.iter().enumerate() {
        let words = format!("produce orders --input json --compression {codec}");
        node.cli.feed(&words, order(offset).to_string().as_bytes());
    }
    node.cli.feed("produce orders --partition 0", b"deleted\nkept\n");
    node.cli.out("topic delete-records orders --partition 0 --before-offset 1 --yes");

    // Each record is 10 ms younger than the last, and so begins a segment.
    let prices = [("tea", Some("1")), ("rice", Some("2")), ("tea", Some("3")), ("rice", None)];
    for (index, (key, value)) in prices.into_iter().chain([("milk", Some("4"))]).enumerate() {
        let record = json!({"key": key, "value": value, "timestamp": 10 * index});
        node.cli.feed("produce prices --input json", record.to_string().as_bytes());
    }

    let mut client = node.client();
    let deleted = client.create("again", 1);
    client.append(&deleted, 0, batch(&[b"old", b"old"]));
    client.delete("again");
    let again = client.create("again", 1);
    client.append(&again, 0, batch(&[b"new"]));

    let once = client.create("once", 1);
    let producer = node.init_producer(None).producer_id;
    for sequence in 0..3 {
        client.append(&once, 0, idempotent(producer, 0, sequence, 1));
    }
}

fn check_records(node: &Node) {
    let orders = node.cli.out("consume orders --partition 1 --json");
    let orders: Vec<Value> = orders.lines().map(|line| line.parse().unwrap()).collect();
    assert_eq!(orders, Vec::from_iter((0..CODECS.len()).map(order)));
    assert_eq!(node.lines("consume orders --partition 0 --print offset,value"), ["1 kept"]);
    let prices = node.lines("consume prices --print offset,key,value");
    assert_eq!(prices, ["2 tea 3", "3 rice null", "4 milk 4"]);
    assert_eq!(node.lines("consume again"), ["new"]);
    for topic in LAST_TOPICS {
        assert_eq!(node.lines(&format!("consume {topic}")), [LAST_VALUE]);
    }

    // The producer sends its three batches again, and then a fourth.
    let once = node.topic("once");
    let producer = node.first_producer(&once);
    for sequence in 0..4 {
        let offset = node.client().append(&once, 0, idempotent(producer, 0, sequence, 1));
        assert_eq!(offset, i64::from(sequence));
    }
    assert!(node.init_producer(None).producer_id > producer);
}

/// One producer commits a transaction, aborts the next, and leaves a third open. Each of them also
/// has an offset of the group `checkout`.
fn write_transactions(node: &Node) {
    let id = "cashier";
    let payments = node.client().create("payments", 1);
    let archive = node.topic("archive");
    node.client().coordinator(KEY_TRANSACTION, id);
    node.client().coordinator(KEY_GROUP, "checkout");
    let InitProducerIdResponse { producer_id, mut producer_epoch, .. } =
        node.init_producer(Some(id));
    for (outcome, committed_offset) in [("committed", 2), ("aborted", 3), ("open", 4)] {
        // An open transaction would keep the segments of `archive` out of the bucket.
        let topics = if outcome == "open" { vec![&payments] } else { vec![&payments, &archive] };
        for topic in topics {
            let options = BatchOptions::transactional(producer_id, producer_epoch, 0);
            let records = build(options, now_ms(), &[outcome.as_bytes()]);
            let mut request = produce_request(-1, topic, 0, records);
            request.transactional_id = Some(id.into());
            node.call::<ProduceResponse>(&api::produce::API, 12, &request);
        }
        let partitions =
            vec![TxnOffsetCommitRequestPartition { committed_offset, ..Default::default() }];
        let name = archive.name.clone();
        let request = TxnOffsetCommitRequest {
            transactional_id: id.into(),
            group_id: "checkout".into(),
            producer_id,
            producer_epoch,
            topics: vec![TxnOffsetCommitRequestTopic { name, partitions, ..Default::default() }],
            ..Default::default()
        };
        node.call::<TxnOffsetCommitResponse>(&api::txn_offset_commit::API, 5, &request);
        if outcome != "open" {
            let committed = outcome == "committed";
            let request = EndTxnRequest {
                transactional_id: id.into(),
                producer_id,
                producer_epoch,
                committed,
            };
            let ended: EndTxnResponse = node.call(&api::end_txn::API, 5, &request);
            producer_epoch = ended.producer_epoch;
        }
    }
    // Each of these records begins a segment, so only the last one stays out of the bucket.
    let mut client = node.client();
    assert_eq!(client.append(&archive, 0, batch_at(now_ms() + 1000, &[b"tiered"])), 4);
    client.append(&archive, 0, batch_at(now_ms() + 2000, &[b"local"]));
}

/// The open transaction is aborted by its timeout, or else by the producer's new start. That is so
/// on any date. Only a coordinator that has read the transaction still knows the producer's id.
fn check_transactions(node: &Node) {
    let payments = node.topic("payments");
    assert_eq!(node.lines("consume payments"), ["committed", "aborted", "open"]);
    assert_eq!(node.init_producer(Some("cashier")).producer_id, node.first_producer(&payments));
    node.client().append(&payments, 0, batch(&[b"later"]));
    // The log has three transactions with their markers, and the later record.
    wait_until("the abort", || node.client().fetch(&payments, 0, 0).last_stable_offset == 7);
    assert_eq!(node.lines("consume payments --read-committed"), ["committed", "later"]);
    assert_eq!(node.lines("consume archive --read-committed"), ["committed", "tiered", "local"]);
}

fn write_groups(node: &Node) {
    for (group, _, offset) in &GROUPS[..3] {
        let place = format!("--topic archive --to-offset {offset}");
        node.cli.out(&format!("group reset --group {group} {place} --yes"));
    }
    let request = JoinGroupRequest {
        group_id: "billing".into(),
        session_timeout_ms: 600_000,
        rebalance_timeout_ms: 600_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), metadata: Vec::new() }],
        ..Default::default()
    };
    let joined: JoinGroupResponse = node.call(&api::join_group::API, 3, &request);
    assert_eq!(groups::sync(&mut node.client(), "billing", &joined).error_code, ErrorCode::None);

    let request = ConsumerGroupHeartbeatRequest {
        group_id: "shipping".into(),
        member_id: "ann".into(),
        rebalance_timeout_ms: 600_000,
        subscribed_topic_names: Some(vec!["archive".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    node.call::<ConsumerGroupHeartbeatResponse>(&api::consumer_group_heartbeat::API, 1, &request);

    let mut client = node.client();
    client.create("text", 1);
    let next = streams_groups::joining("ann", "compact");
    let mut member = streams_groups::Member { client: node.client(), next };
    wait_until("the tasks", || member.beat().error_code.is_none() && member.counts() == [2, 0]);

    let jobs = client.create("jobs", 1);
    client.append(&jobs, 0, batch(&[&b"job"[..]; 5]));
    node.cli.out("group reset --group workers --share --topic jobs --to-earliest --yes");
    let mut worker = Worker::over(client, "ann", &jobs, 1);
    assert_eq!(worker.take(4), delivery(1, 0..4));
    let verdicts = [ACK_ACCEPT, ACK_RELEASE, ACK_REJECT, ACK_ACCEPT];
    assert_eq!(worker.acknowledge(&[(0..4, &verdicts)]), ErrorCode::None);
}

fn check_offsets(node: &Node) {
    for (name, _, offset) in GROUPS {
        node.assert_prints(&format!("group describe {name}"), &[&format!("archive 0 {offset} ")]);
    }
}

fn check_groups(node: &Node) {
    for (name, kind, _) in GROUPS {
        let group = &node.cli.json(&format!("group describe {name}"))[0];
        assert_eq!(group["kind"], kind);
        assert_eq!(group["members"].as_array().unwrap().len(), usize::from(name != "checkout"));
    }
    // The released job comes for the second time, and the fifth job for the first time.
    let mut worker = Worker::over(node.client(), "bob", &node.topic("jobs"), 1);
    assert_eq!(worker.take(2), [(0, 1, 2), (0, 4, 1)]);
}

fn write_schemas(node: &Node) {
    let mut registry = node.registry();
    for (format, schema) in SCHEMAS {
        let body = json!({"schemaType": format, "schema": schema}).to_string();
        assert_eq!(registry.code(&format!("POST /subjects/{format}/versions"), &body), 200);
    }
    assert_eq!(registry.code("DELETE /subjects/JSON", ""), 200);
    assert_eq!(registry.code("PUT /config/AVRO", r#"{"compatibility":"FULL"}"#), 200);
}

fn check_schemas(node: &Node) {
    let mut registry = node.registry();
    let subjects = eventually("the registry", || registry.get("/subjects").as_array().cloned());
    assert_eq!(subjects, ["AVRO", "PROTOBUF"]);
    for (index, (_, schema)) in SCHEMAS.into_iter().enumerate() {
        assert_eq!(registry.get(&format!("/schemas/ids/{}", index + 1))["schema"], schema);
    }
    assert_eq!(registry.get("/config/AVRO")["compatibilityLevel"], "FULL");
}

fn write_mirror(node: &Node) {
    let source = Broker::start();
    for name in ["copied", "promoted"] {
        let topic = source.client().try_create_with(name, 1, &[("retention.ms", "-1")]).unwrap();
        source.client().append(&topic, 0, batch(&[b"from the source"]));
    }
    node.cli.out(&format!("mirror create old --source {} --topics .*ed", source.address()));
    node.cli.attempt("mirror status old --wait").unwrap();
    node.cli.attempt("mirror failover old --topics promoted --yes").unwrap();
    // A paused mirror never connects to the source's port, which may be another's by then.
    node.cli.out("mirror pause old");
}

fn check_mirror(node: &Node) {
    node.assert_prints("mirror status old", &["old: paused", "copied paused", "promoted promoted"]);
    node.cli.feed("produce promoted", b"from here");
    assert_eq!(node.lines("consume promoted"), ["from the source", "from here"]);
    assert_eq!(node.lines("consume copied"), ["from the source"]);
    let refusal = node.client().produce(&node.topic("copied"), 0, batch(&[b"from here"]));
    assert_eq!(refusal.error_code, ErrorCode::PolicyViolation);
}

fn check_node(folder: &Path, release: Release) {
    run(ringlog("log verify").arg(folder.join("data")).arg(bucket_url(folder)));
    let mut node = Node::start(folder);
    check_definitions(&node);
    let own = "log.cleaner.io.buffer.size broker at once 65536";
    node.assert_prints("settings list --broker 1 io.buffer.size", &[own]);
    check_records(&node);
    check_transactions(&node);
    check_offsets(&node);
    check_groups(&node);
    if release >= HAS_REGISTRY {
        check_schemas(&node);
    }
    if release >= HAS_MIRRORS {
        check_mirror(&node);
    }
    if release >= HAS_MAINTENANCE {
        let maintenance = "ringlog.maintenance broker at once true";
        node.assert_prints("settings list --broker 1 maintenance", &[maintenance]);
    }
    assert!(node.program.stop(Signal::TERM).success());
    // The second is what the broker logs if it cannot use `ringlog.shards`.
    for complaint in ["ERROR", "placed anew"] {
        assert_eq!(node.program.lines_with(complaint), [""; 0]);
    }
}

/// Restores a node from a folder that has only a bucket.
fn check_restore(folder: &Path, release: Release) {
    run(&mut Node::command("restore --yes", folder, free_ports(3)));
    let node = Node::start(folder);
    check_definitions(&node);
    check_offsets(&node);
    assert_eq!(node.lines("consume archive --read-committed"), ["committed", "tiered"]);
    if release >= HAS_SCHEMA_BACKUP {
        check_schemas(&node);
    }
}

fn check_sample(sample: &Path, release: Release) {
    let restored = sample.join("restored");
    fs::create_dir(&restored).unwrap();
    run(Command::new("cp").arg("-R").arg(sample.join("killed/bucket")).arg(&restored));
    if release >= HAS_IDENTITY {
        // Only `ringlog.identity` then says whose directory this is.
        fs::remove_file(sample.join("stopped/data/meta.properties")).unwrap();
    }
    check_node(&sample.join("stopped"), release);
    check_node(&sample.join("killed"), release);
    check_restore(&restored, release);
    if release >= HAS_FIRST_USERS {
        Node::start(&sample.join("formatted")).log_in("first", ScramHash::Sha256);
    }
}

fn archive_of([major, minor, patch]: Release) -> PathBuf {
    let name = format!("tests/data/stored/{major}.{minor}.{patch}.tar.gz");
    Path::new(env!("CARGO_MANIFEST_DIR")).join(name)
}

fn check_stored(release: Release) {
    let sample = Dir::empty();
    run(Command::new("tar").arg("-xzf").arg(archive_of(release)).current_dir(sample.path()));
    for topic in LAST_TOPICS {
        let segment = format!("killed/data/{topic}-0/00000000000000000000.log");
        let bytes = fs::read(sample.path().join(segment)).unwrap();
        let is_in_segment = String::from_utf8_lossy(&bytes).contains(LAST_VALUE);
        assert!(!is_in_segment, "only the journal may have this record, so save the sample again");
    }
    check_sample(sample.path(), release);
}

#[test]
fn release_0_2_0() {
    check_stored([0, 2, 0]);
}

#[test]
fn release_0_3_0() {
    check_stored([0, 3, 0]);
}

#[test]
fn release_0_4_0() {
    check_stored([0, 4, 0]);
}

#[test]
fn release_0_5_0() {
    check_stored([0, 5, 0]);
}

#[test]
fn release_0_6_0() {
    check_stored([0, 6, 0]);
}

#[test]
fn release_0_7_0() {
    check_stored([0, 7, 0]);
}

/// Makes a sample and checks it. With `RINGLOG_SAVE_SAMPLE`, it saves the sample instead.
#[test]
#[ignore = "takes seconds"]
fn a_new_sample() {
    let version = run(&mut ringlog("--version"));
    let numbers = version.split_whitespace().nth(1).unwrap().split(['.', '-']).take(3);
    let release = Vec::from_iter(numbers.map(|number| number.parse().unwrap())).try_into().unwrap();
    let sample = Dir::empty();
    write_sample(sample.path(), release);
    if std::env::var_os("RINGLOG_SAVE_SAMPLE").is_none() {
        return check_sample(sample.path(), release);
    }
    // The copy has holes in place of preallocated zeros, which `tar` then leaves out.
    let copy = Dir::fresh();
    run(Command::new("cp").args(["-R", "--sparse=always"]).arg(sample.path()).arg(copy.path()));
    let options = "--sparse --sort=name --owner=0 --group=0 --numeric-owner --exclude=*.out -czf";
    let mut tar = Command::new("tar");
    run(tar.args(options.split(' ')).arg(archive_of(release)).arg(".").current_dir(copy.path()));
}
