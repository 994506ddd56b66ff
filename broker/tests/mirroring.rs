//! One Ringlog mirrors another, through the commands. The simulator has the faults
//! (`sim/stories/mirroring`), and `cargo acceptance mirror` has Apache Kafka as the source.

use std::time::{Duration, Instant};

use ringlog_client::requests;
use ringlog_metadata::mirror::PRODUCER_ID_RANGE;
use ringlog_wire::api::init_producer_id::{self, InitProducerIdRequest, InitProducerIdResponse};
use ringlog_wire::api::offset_commit::{self, OffsetCommitResponse};
use ringlog_wire::message::Message;
use ringlog_wire::{ErrorCode, mirror};
use serde_json::{Value, json};

use crate::common::cli::Cli;
use crate::common::client::Topic;
use crate::common::cluster::Cluster;
use crate::common::process::{Launch, Process, Signal};
use crate::common::records::{batch_of_size, idempotent};
use crate::common::tls::Authority;
use crate::common::{Broker, Client, Dir, Options, eventually, free_ports, wait_until};

const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const SMALL: [&str; 3] = [
    "offsets.topic.num.partitions=2",
    "transaction.state.log.num.partitions=1",
    "group.initial.rebalance.delay.ms=0",
];

pub fn start() -> (Broker, Cli) {
    let options = Options { set: SMALL.into(), http: "127.0.0.1:0", ..Options::two_shards() };
    let broker = Broker::start_with(options);
    let cli = Cli::of(&broker);
    (broker, cli)
}

/// Starts a source whose topic `orders` has the records a, b and c.
pub fn start_source() -> (Broker, Cli) {
    let (broker, cli) = start();
    cli.out("topic create orders --partitions 1");
    cli.feed("produce orders", b"a\nb\nc\n");
    (broker, cli)
}

pub fn create(target: &Cli, source: &Cli) {
    target.out(&format!("mirror create old --source {} --topics orders.*", source.0));
    assert_eq!(target.run("mirror status old --wait", b"").0, 0);
}

/// The status of the mirror, also if it has stopped.
pub fn status(cli: &Cli) -> Value {
    serde_json::from_str(&cli.run("mirror status old --json", b"").1).expect("JSON")
}

pub fn await_status(cli: &Cli, field: &str, text: &str) {
    wait_until(text, || status(cli)[field].to_string().contains(text));
}

fn await_output(cli: &Cli, words: &str, text: &str) {
    wait_until(text, || cli.attempt(words).is_ok_and(|out| out.contains(text)));
}

/// The offset of the group `billing` in the first partition of `orders`.
pub fn committed(cli: &Cli) -> Value {
    let described = cli.attempt("group describe billing --json").unwrap_or("null".into());
    serde_json::from_str::<Value>(&described).unwrap()[0]["partitions"][0]["committed"].clone()
}

pub fn commit(cli: &Cli, offset: i64) {
    cli.out(&format!("group reset billing --topic orders --to-offset {offset} --yes"));
}

#[test]
fn a_cluster_follows_topics_settings_and_offsets_and_is_promoted() {
    let (_source, old) = start_source();
    old.out("topic create other");
    commit(&old, 2);
    let cluster = Cluster::of_three();
    let new = cluster.cli(2);
    create(&new, &old);
    assert_eq!(new.out("consume orders --json"), old.out("consume orders --json"));
    wait_until("the offset", || committed(&new) == 2);
    new.fails("produce orders", 7, "read-only");

    old.out("topic create orders-eu --partitions 2");
    old.out("topic alter orders --partitions 3 --config retention.bytes=987654321");
    old.feed("produce orders --partition 2", b"d\n");
    await_output(&new, "consume orders --partition 2", "d");
    await_output(&new, "settings list --topic orders", "987654321");
    await_output(&new, "topic list", "orders-eu");
    assert!(!new.out("topic list").contains("other"));

    commit(&old, 3);
    let (code, _, _) = new.run("mirror promote old", b"");
    assert_eq!((code, &status(&new)["state"]), (9, &json!("mirroring")), "nobody has agreed");
    new.out("mirror promote old --yes");
    assert_eq!(committed(&new), 3);
    new.feed("produce orders --partition 0", b"e\n");
    assert_eq!(new.out("consume orders --partition 0"), "a\nb\nc\ne\n");
    new.out("mirror promote old --yes");

    old.feed("produce orders", b"forgotten\n");
    await_status(&new, "warnings", "has got records in the source after its promotion");
    new.out("mirror delete old");
    assert_eq!(new.json("mirror list"), json!([]));
    assert!(!new.out("settings list --topic orders").contains("ringlog.mirror"));
    let logs = String::from_iter((1..=3).map(|id| cluster.log(id)));
    for action in ["create-mirror", "promote-mirror", "delete-mirror"] {
        assert!(logs.contains(action), "no audit line has {action}");
    }
}

#[test]
fn a_failover_caps_the_offsets_at_the_end_of_the_copy() {
    let (source, old) = start_source();
    let (_target, new) = start();
    create(&new, &old);
    // The first response uses the rate up for a long time, so the copy stays behind the group.
    new.out("mirror alter old --rate 1");
    let mut client = source.client();
    let topic = Topic { name: "orders".into(), id: Default::default() };
    for _ in 0..20 {
        client.append(&topic, 0, batch_of_size(100_000));
    }
    commit(&old, 23);
    let copied = eventually("the offset", || committed(&new).as_i64());
    drop(source);
    new.out("mirror failover old --yes");
    let end = new.out("consume orders --print offset").lines().count() as i64;
    assert!(copied < 23 && committed(&new).as_i64() <= Some(end), "{copied}, {end}");
}

/// A helper thread builds the status of so many topics.
#[test]
fn a_large_mirror_reports_each_topic_and_fails_over() {
    let (source, old) = start_source();
    let names = Vec::from_iter((0..150).map(|number| format!("orders-{number}")));
    let mut client = source.client();
    for name in &names {
        client.create(name, 1);
    }
    let (_target, new) = start();
    create(&new, &old);
    let reported = status(&new).to_string();
    for name in &names {
        assert!(reported.contains(&format!("\"{name}\"")), "{name} is missing");
    }
    new.out("mirror failover old --yes");
    for name in &names {
        new.feed(&format!("produce {name}"), b"after the failover\n");
    }
}

#[test]
fn a_promotion_refuses_a_topic_that_cannot_be_created() {
    let (_source, old) = start_source();
    let (_target, new) = start();
    create(&new, &old);
    new.out("mirror alter old --replication-factor 2");
    old.out("topic create orders-late");
    let (code, out, _) = new.run("mirror promote old --yes", b"");
    assert!(code == 7 && out.contains("topic orders-late does not follow the source"), "{out}");
}

#[test]
fn a_late_agent_cannot_commit_after_the_promotion() {
    let (_source, old) = start_source();
    let (target, new) = start();
    create(&new, &old);
    let mut agent = target.client().coordinator(0, "billing");
    let mut commit_as_agent = |offset| {
        let request = requests::offset_commit("billing", "orders", [0], offset, "");
        let id = agent.send_as(mirror::CLIENT_ID, &offset_commit::API, 8, &request);
        agent.receive::<OffsetCommitResponse>(&offset_commit::API, 8, id).errors().is_empty()
    };
    wait_until("a commit", || commit_as_agent(2));
    new.out("mirror failover old --yes");
    assert!(!commit_as_agent(1));
    assert_eq!(committed(&new), 2);
}

#[test]
fn a_mirror_topic_refuses_what_the_mirror_would_undo() {
    let (_source, old) = start_source();
    old.out("topic create orders-own");
    let (_target, new) = start();
    new.out("topic create orders-own");
    new.feed("produce orders-own", b"mine\n");
    create(&new, &old);
    await_status(&new, "warnings", "this cluster has a topic of that name");
    new.fails("topic alter orders --partitions 2", 7, "mirror");
    new.fails("topic alter orders --config retention.ms=1", 2, "follows the source");
    new.fails("topic alter orders --delete-config ringlog.mirror", 2, "ringlog mirror");
    assert_ne!(new.run("topic delete-records orders --all --yes", b"").0, 0);
    assert_eq!(new.out("consume orders"), "a\nb\nc\n");
    new.fails("mirror delete old", 2, "is not promoted");
    new.out("topic alter orders --config min.insync.replicas=1");
    new.fails("produce orders", 7, "read-only");

    new.out("mirror delete old --delete-topics --yes");
    assert!(!new.out("topic list").lines().any(|name| name == "orders"));
    assert_eq!(new.out("consume orders-own"), "mine\n");
    assert_eq!(old.out("consume orders"), "a\nb\nc\n");
}

#[test]
fn a_mistake_leaves_no_mirror_behind() {
    let (_target, new) = start();
    let create = |flags: &str| format!("mirror create old --topics .* {flags}");
    new.fails(&create(&format!("--source {}", free_ports(1))), 7, "was not created");
    new.fails(&create(&format!("--source {}", new.0)), 7, "this very cluster");
    assert_ne!(new.run("mirror create old --source a:1 --topics (", b"").0, 0);
    assert_eq!(new.json("mirror list"), json!([]));
    assert_ne!(new.run("mirror status old", b"").0, 0);
}

fn producer_id(client: &mut Client, transactional_id: Option<&str>) -> i64 {
    let request = InitProducerIdRequest {
        transactional_id: transactional_id.map(String::from),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    eventually("a producer id", || {
        let response: InitProducerIdResponse = client.call(&init_producer_id::API, 4, &request);
        response.error_code.is_none().then_some(response.producer_id)
    })
}

#[test]
fn producers_here_get_ids_that_the_source_does_not_have() {
    let (source, old) = start();
    let topic = source.client().create("orders", 1);
    source.client().append(&topic, 0, idempotent(0, 0, 0, 1));
    let (target, new) = start();
    let mut client = target.client().coordinator(1, "early");
    assert!(producer_id(&mut client, None) < PRODUCER_ID_RANGE);
    assert!(producer_id(&mut client, Some("early")) < PRODUCER_ID_RANGE);

    create(&new, &old);
    assert!(producer_id(&mut client, None) >= PRODUCER_ID_RANGE);
    assert!(producer_id(&mut client, Some("early")) >= PRODUCER_ID_RANGE);
    let refused = client.produce(&topic, 0, idempotent(0, 0, 0, 1));
    assert_eq!(refused.error_code, ErrorCode::PolicyViolation);
}

#[test]
fn a_rate_holds_the_copy_back() {
    let (source, old) = start();
    let topic = source.client().create("orders", 4);
    for _ in 0..20 {
        source.client().append_to_all(&topic, 0..4, &batch_of_size(50_000));
    }
    let (_target, new) = start();
    let began = Instant::now();
    new.out(&format!("mirror create old --source {} --topics orders --rate 1M", old.0));
    wait_until("the copy", || status(&new)["copied"] == 80);
    // A slow machine only takes longer.
    assert!(began.elapsed() > Duration::from_secs(2), "{:?}", began.elapsed());
}

#[test]
fn batches_that_take_seconds_at_the_rate_are_all_copied() {
    let (source, old) = start();
    let topic = source.client().create("orders", 1);
    for _ in 0..3 {
        source.client().append(&topic, 0, batch_of_size(900_000));
    }
    let (_target, new) = start();
    new.out(&format!("mirror create old --source {} --topics orders --rate 300K", old.0));
    wait_until("the copy", || status(&new)["copied"] == 3);
}

/// A node with TLS, logins and ACLs. Its users are `root`, who is a super user, and `alice`.
struct Secured {
    node: Process,
    dir: Dir,
}

impl Secured {
    /// Starts a node, which may mirror the `source` as alice.
    fn start(source: Option<&Secured>) -> Secured {
        let authority = Authority::new("test");
        let dir = Dir::fresh();
        let path = |name: &str, text: &str| dir.write(name, text).display().to_string();
        let users = "user_root=\"root-secret\" user_alice=\"alice-secret\"";
        let settings = [
            "listener.security.protocol.map=PLAINTEXT:SASL_SSL".into(),
            "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512".into(),
            format!("listener.name.plaintext.plain.sasl.jaas.config={PLAIN} {users};"),
            format!("ssl.keystore.location={}", path("key", &authority.issue("broker", 3000))),
            format!("authorizer.class.name={AUTHORIZER}"),
            "super.users=User:root".into(),
            SMALL.join("\n"),
        ];
        let file = path("server.properties", &settings.join("\n"));
        let flags = format!("--shards 1 --memory 128M --config {file}").leak();
        let listed = source.map(|source| ("RINGLOG_MIRROR_CONFIGS", source.login("alice")));
        let data = Some(dir.path().join("data"));
        let node = Launch { flags, environment: Vec::from_iter(listed), data, ..Launch::default() }
            .start();
        let trusted = path("trust", &authority.pem());
        for user in ["root", "alice"] {
            let login = format!(
                "bootstrap.servers={}\nsecurity.protocol=SASL_SSL\n\
                 ssl.truststore.location={trusted}\nsasl.mechanism=PLAIN\n\
                 sasl.jaas.config={PLAIN} username=\"{user}\" password=\"{user}-secret\";\n",
                node.address
            );
            path(user, &login);
        }
        Secured { node, dir }
    }

    fn login(&self, user: &str) -> String {
        self.dir.path().join(user).display().to_string()
    }

    /// Runs a command as this user. Returns the exit code, and all that it has printed.
    fn run(&self, user: &str, words: &str) -> (i32, String) {
        let words = format!("{words} --command-config {}", self.login(user));
        let (code, out, err) = Cli(self.node.address.to_string()).run(&words, b"a\n");
        (code, out + &err)
    }

    #[track_caller]
    fn as_root(&self, words: &str) -> String {
        let (code, text) = self.run("root", words);
        assert_eq!(code, 0, "{words}: {text}");
        text
    }

    fn await_status(&self, text: &str) {
        wait_until(text, || self.run("root", "mirror status old").1.contains(text));
    }
}

#[test]
fn a_mirror_names_the_rights_that_it_lacks_and_never_its_password() {
    let old = Secured::start(None);
    let mut new = Secured::start(Some(&old));
    old.as_root("topic create orders --partitions 1");
    old.as_root("produce orders");
    old.as_root("group reset billing --topic orders --to-latest --yes");
    let allow = |right: &str| old.as_root(&format!("acl add --allow-principal User:alice {right}"));
    let create = format!(
        "mirror create old --source {} --topics orders --source-config {}",
        old.node.address,
        old.login("alice")
    );
    for words in [create.as_str(), "mirror list"] {
        let (code, text) = new.run("alice", words);
        assert!(code != 0 && text.contains("on the cluster"), "{words}: {text}");
    }
    new.as_root("acl add --allow-principal User:alice --cluster --operation Describe");
    assert_eq!(new.run("alice", "mirror list").0, 0);
    assert_ne!(new.run("alice", &create).0, 0);

    assert!(new.as_root(&create).contains("no topic matches"));
    allow("--topic orders --operation Describe");
    new.await_status("lacks the right Read");
    assert!(new.node.get("/health").1.contains("stopped"));
    allow("--topic orders --operation Read");
    new.await_status("lacks DescribeConfigs");
    new.await_status("lacks Describe on the group");
    allow("--group * --operation Describe");
    new.await_status("The offsets of 1 group follow");
    assert!(new.as_root("consume orders").starts_with("a\nringlog: "));

    old.as_root("acl add --deny-principal User:eve --topic orders --operation Read");
    old.as_root("acl add --allow-principal User:eve --topic other --operation Read");
    assert!(new.run("root", "mirror copy-acls old --yes").1.contains("lacks Describe"));
    new.as_root(&format!("mirror copy-acls old --yes --source-config {}", old.login("root")));
    let acls = new.as_root("acl list");
    assert!(acls.contains("deny") && !acls.contains("other"), "{acls}");

    let printed = new.as_root("mirror status old --json") + &new.node.get("/metrics").1;
    new.node.stop(Signal::TERM);
    assert!(!(printed + &new.node.log_text()).contains("alice-secret"));
}

#[test]
fn a_user_moves_with_its_password_its_quota_and_every_denial() {
    let old = Secured::start(None);
    let new = Secured::start(Some(&old));
    old.as_root("topic create orders --partitions 1");
    // The password of these users is the commands' input.
    for words in ["user add eve", "user add gone", "user delete gone"] {
        old.as_root(words);
    }
    old.as_root("acl add --allow-principal User:broker --cluster --operation All");
    old.as_root("quota set --user eve producer_byte_rate=5000");
    old.as_root("acl add --allow-principal User:eve --topic * --operation All");
    let prefix = "--topic secret --resource-pattern-type prefixed";
    old.as_root(&format!("acl add --deny-principal User:eve {prefix} --operation All"));
    for right in
        ["--topic * --operation Read --operation DescribeConfigs", "--group * --operation Describe"]
    {
        old.as_root(&format!("acl add --allow-principal User:alice {right}"));
    }
    let source = format!("--source {} --source-config {}", old.node.address, old.login("alice"));
    new.as_root(&format!("mirror create old --topics orders {source}"));
    let assert_refused = |names: &[&str]| {
        let (code, text) = new.run("root", "mirror promote old --yes");
        assert!(code == 7 && names.iter().all(|name| text.contains(name)), "{text}");
    };
    assert_refused(&["[acls] ", "[quotas] ", "[users] ", "lacks Describe on the source's cluster"]);
    let rights = "--operation Describe --operation DescribeConfigs";
    old.as_root(&format!("acl add --allow-principal User:alice --cluster {rights}"));
    assert_refused(&["[acl:User:eve] ", "[quota:user=eve] ", "[user:eve] "]);

    let role = "--deny-principal RedpandaRole:interns --topic orders --operation Read";
    old.as_root(&format!("acl add {role}"));
    let (code, text) = new.run("root", "mirror copy-access old --yes");
    assert!(code == 7 && text.contains("a denial for RedpandaRole:interns"), "{text}");
    assert!(!new.as_root("acl list").contains("eve"));
    old.as_root(&format!("acl delete {role}"));

    let (code, text) = new.run("root", "mirror copy-access old --yes");
    assert!(code == 7 && text.contains("need --users-from"), "{text}");
    let files = old.dir.path().join("data");
    let text =
        new.as_root(&format!("mirror copy-access old --yes --users-from {}", files.display()));
    assert!(text.contains("added 1 user\n"), "{text}");
    new.as_root("mirror promote old --yes");

    let scram = "org.apache.kafka.common.security.scram.ScramLoginModule required";
    let login = std::fs::read_to_string(new.login("root")).unwrap();
    let (tls, _) = login.split_once("sasl.mechanism").unwrap();
    let jaas = format!("{scram} username=\"eve\" password=\"a\";");
    let login = format!("{tls}sasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config={jaas}\n");
    new.dir.write("eve", &login);
    assert_eq!(new.run("eve", "produce orders").0, 0);
    assert_eq!(new.run("eve", "topic create secret-plans").0, 5);
    assert!(new.as_root("quota list").contains("5000"));
    let rights = new.as_root("acl list --principal User:broker");
    assert!(
        rights.contains("Alter") && !rights.contains("ClusterAction") && !rights.contains("All")
    );
}
