//! The console over HTTP: who gets in, with which rights, and what bad input does. The browser's
//! side is tested in `broker/tests/browser`.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Instant;

use ringlog_config::{
    Config, ConfigError, ConsoleAccess, ConsoleFlag, Flags, ListenerId, MachineResources,
};
use ringlog_shard::MaybeTlsStream;
use ringlog_shard::tls::ClientTls;
use ringlog_wire::batch::{BatchBuilder, BatchOptions};
use serde_json::{Value, json};

use crate::common::cli::Cli;
use crate::common::client::fetch_request;
use crate::common::now_ms;
use crate::common::process::Launch;
use crate::common::records::batch;
use crate::common::tls::Authority;
use crate::common::{Client, Dir, Embedded, TIMEOUT, eventually, free_ports};

const OWN: &str = "Host: localhost\r\nX-Ringlog-Console: user";
/// PLAIN with the super user `root`, and `bob`, who has no rights.
const SASL: [&str; 5] = [
    "sasl.enabled.mechanisms=PLAIN",
    "listener.name.in.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.\
     PlainLoginModule required user_root=\"root-secret\" user_bob=\"bob-secret\";",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:root;User:CN=node",
    "listener.security.protocol.map=IN:SASL_PLAINTEXT",
];

fn configure(flags: Flags) -> Result<Config, ConfigError> {
    let cpus = Some("none".into());
    let memory = Some("512M".into());
    let weaker = Flags { cpus, memory, shards: Some(1), ..Flags::default() };
    let machine = MachineResources {
        cpus: vec![0],
        siblings: vec![],
        limits: Default::default(),
        memory_bytes: 4 << 30,
        dirty_bytes_max: u64::MAX,
    };
    Config::resolve(flags, weaker, &machine)
}

fn settings(lines: &[&str]) -> Flags {
    Flags { set: lines.iter().map(|it| it.to_string()).collect(), ..Flags::default() }
}

/// A broker whose one listener is named `IN`.
struct Node {
    /// Absent if the broker is another process.
    _server: Option<Embedded>,
    /// The HTTP port.
    port: u16,
    kafka: SocketAddr,
    /// What a browser trusts, if the HTTP port has TLS.
    tls: Option<ClientTls>,
    _dir: Dir,
}

struct Response {
    status: u16,
    head: String,
    json: Value,
}

impl Node {
    fn start(mut flags: Flags) -> Node {
        let dir = Dir::fresh();
        flags.set.insert(0, "listener.security.protocol.map=IN:PLAINTEXT".into());
        flags.http_listen.get_or_insert("127.0.0.1:0".into());
        flags.data_dir = Some(dir.path().into());
        let (server, config) = Embedded::start(|| {
            let listen = Some(format!("IN://{}", free_ports(1)));
            configure(Flags { listen, ..flags.clone() }).unwrap()
        });
        let port = server.http().port();
        let kafka = config.listeners[0].address;
        Node { _server: Some(server), port, kafka, tls: None, _dir: dir }
    }

    fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(("127.0.0.1", self.port)).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream
    }

    /// `line` is a method and a path.
    fn send(&self, line: &str, headers: &str, body: &str) -> Response {
        let mut stream =
            MaybeTlsStream::open(self.connect(), "localhost:1", self.tls.as_ref()).unwrap();
        let length = body.len();
        let head = format!("{line} HTTP/1.1\r\n{headers}\r\nContent-Length: {length}\r\n");
        stream.write_all(format!("{head}Connection: close\r\n\r\n{body}").as_bytes()).unwrap();
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).unwrap();
        let text = String::from_utf8_lossy(&bytes);
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        let json = serde_json::from_str(body).unwrap_or(body.into());
        Response { status: head[9..12].parse().unwrap(), head: head.into(), json }
    }

    fn get(&self, headers: &str, name: &str) -> Response {
        self.send(&format!("GET /api/{name}"), headers, "")
    }

    fn post(&self, headers: &str, name: &str, body: Value) -> Response {
        self.send(&format!("POST /api/{name}"), headers, &body.to_string())
    }

    fn try_login(&self, user: &str, password: &str) -> Response {
        self.post(OWN, "login", json!({"mechanism": "PLAIN", "user": user, "password": password}))
    }

    /// Returns the headers of the new session's requests.
    fn log_in(&self, user: &str) -> String {
        let response = self.try_login(user, &format!("{user}-secret"));
        let cookie = response.head.lines().find_map(|line| line.strip_prefix("Set-Cookie: "));
        let (cookie, attributes) = cookie.and_then(|it| it.split_once("; ")).expect("a cookie");
        let secure = if self.tls.is_some() { "; Secure" } else { "" };
        assert_eq!(attributes, format!("HttpOnly; SameSite=Strict{secure}"));
        let key = response.json["key"].as_str().expect("a key");
        format!("{OWN}\r\nCookie: other=1; {cookie}\r\nX-Ringlog-Key: {key}")
    }
}

impl Response {
    #[track_caller]
    fn ok(self) -> Value {
        assert_eq!(self.status, 200, "{}", self.json);
        self.json
    }
}

fn new_topic(name: &str) -> Value {
    json!({ "name": name, "partitions": 1 })
}

#[test]
fn the_address_and_the_listeners_decide_who_gets_in() {
    use ConsoleAccess::{Login, Off, Open};
    let plain = "PLAINTEXT://127.0.0.1:1";
    let both = "PLAINTEXT://127.0.0.1:1,IN://127.0.0.1:2";
    let access = |listen: &str, http: &str, console| {
        let map = "listener.security.protocol.map=IN:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT";
        let has_sasl = listen.contains("IN:");
        let flags = if has_sasl { settings(&[SASL[0], SASL[1], map]) } else { Flags::default() };
        let listen = Some(listen.into());
        let http_listen = Some(http.into());
        configure(Flags { listen, http_listen, console, ..flags }).map(|it| it.console.access)
    };
    let first = ListenerId(0);
    let second = ListenerId(1);
    assert_eq!(access(plain, "127.0.0.1:3", None), Ok(Open(first)));
    assert_eq!(access(both, "127.0.0.1:3", None), Ok(Login(second)));
    assert_eq!(access(both, "127.0.0.1:3", Some(ConsoleFlag::Open)), Ok(Open(first)));
    assert_eq!(access(both, ":3", None), Ok(Login(second)));
    assert_eq!(access("IN://127.0.0.1:2", "127.0.0.1:3", None), Ok(Login(first)));
    assert_eq!(access(both, "127.0.0.1:3", Some(ConsoleFlag::Login)), Ok(Login(second)));
    assert_eq!(access(plain, ":3", Some(ConsoleFlag::Open)), Ok(Open(first)));
    assert_eq!(access(plain, ":3", Some(ConsoleFlag::Off)), Ok(Off));
    assert!(
        access(plain, ":3", Some(ConsoleFlag::Login)).unwrap_err().to_string().contains("SASL")
    );
    assert!(access("IN://127.0.0.1:2", ":3", Some(ConsoleFlag::Open)).is_err());
    assert!(
        access(plain, "https://:3", None).unwrap_err().to_string().contains("needs a key store")
    );
}

#[test]
fn away_from_loopback_the_console_is_closed_and_says_what_to_set() {
    let node = Node::start(Flags { http_listen: Some("0.0.0.0:0".into()), ..Flags::default() });
    assert!(node.get(OWN, "session").ok()["why"].to_string().contains("--console open"));
    assert_eq!(node.get(OWN, "topics").status, 401);
    assert_eq!(node.try_login("root", "root-secret").status, 400);
    assert_eq!(node.send("GET /ready", "Host: anything", "").status, 200);
    let off = Node::start(Flags { console: Some(ConsoleFlag::Off), ..Flags::default() });
    assert_eq!([off.send("GET /", OWN, "").status, off.get(OWN, "topics").status], [404; 2]);
}

#[test]
fn other_sites_can_neither_read_nor_change() {
    let node = Node::start(Flags { console_hosts: Some("Kafka.test".into()), ..Flags::default() });
    for headers in [
        "Host: localhost".to_string(),
        format!("{OWN}\r\nOrigin: http://evil.test"),
        format!("{OWN}\r\nOrigin: http://localhost:8080"),
        format!("{OWN}\r\nOrigin: null"),
        format!("{OWN}\r\nSec-Fetch-Site: same-site"),
        // DNS rebinding.
        "Host: evil.test\r\nOrigin: http://evil.test\r\nX-Ringlog-Console: user".into(),
        "Host: localhost.evil.test\r\nX-Ringlog-Console: user".into(),
        "X-Ringlog-Console: user".into(),
    ] {
        assert_eq!(node.post(&headers, "topic/create", new_topic("bad")).status, 403, "{headers}");
        assert_eq!(node.get(&headers, "topics").status, 403, "{headers}");
    }
    let preflight = node.send("OPTIONS /api/topics", "Host: localhost\r\nOrigin: http://a", "");
    assert!(!preflight.head.contains("Access-Control"), "{}", preflight.head);
    assert_eq!(node.send("GET /api/topic/create", OWN, &new_topic("bad").to_string()).status, 404);
    for host in ["kafka.test:80", "10.1.2.3:9644", "[::1]:9644"] {
        let headers = format!("Host: {host}\r\nOrigin: https://{host}\r\nX-Ringlog-Console: user");
        assert_eq!(node.get(&headers, "topics").ok(), json!([]));
    }
    let page = node.send("GET /", OWN, "").head;
    assert!(page.contains("script-src 'self';") && page.contains("frame-ancestors 'none'"));
    let metrics = node.send("GET /metrics", OWN, "").json.to_string();
    assert!(metrics.contains("ringlog_console_refusals_total 17"));
}

#[test]
fn every_file_of_the_pages_is_served() {
    fn check(node: &Node, path: &str) {
        let on_disk = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("console/web{path}"));
        let Ok(entries) = on_disk.read_dir() else {
            let status = node.send(&format!("GET /console{path}"), OWN, "").status;
            return assert_eq!(
                status == 200,
                !path.ends_with(".md") && !path.ends_with(".d.ts"),
                "{path}"
            );
        };
        for entry in entries {
            check(node, &format!("{path}/{}", entry.unwrap().file_name().display()));
        }
    }
    let node = Node::start(Flags::default());
    check(&node, "");
    assert_eq!(node.send("GET /console/../Cargo.toml", OWN, "").status, 404);
}

#[test]
fn a_user_has_exactly_their_own_rights() {
    let node = Node::start(settings(&SASL));
    let forged = format!("{OWN}\r\nCookie: ringlog_1_0=");
    assert_eq!([OWN, &forged].map(|headers| node.get(headers, "topics").status), [401; 2]);
    let root = node.log_in("root");
    let bob = node.log_in("bob");
    node.post(&root, "topic/create", new_topic("secret")).ok();
    node.post(&root, "produce", json!({"topic": "secret", "value": "x"})).ok();
    assert_eq!(node.get(&bob, "topics").ok(), json!([]));
    let about = json!({
        "name": "secret", "topic": "secret", "scope": {"topic": "secret"}, "delete": [],
        "set": {"retention.ms": "1"}, "plan": [{"partition": 0, "start": 0, "before": 1}],
        "partition": 0, "start_offset": 0, "password": "p", "is_new": false,
    });
    let of_topics = ["topic/create", "topic/delete", "topic/trim", "messages", "produce"];
    let others = ["settings/change", "transaction/abort", "user/save", "user/delete"];
    for name in of_topics.into_iter().chain(others) {
        assert_eq!(node.post(&bob, name, about.clone()).status, 403, "{name}");
    }
    let of_topic = ["topic?name=secret", "topic/consumers?name=secret"];
    let settings =
        ["settings?scope=%7B%22topic%22:%22secret%22%7D", "settings?scope=%22cluster%22"];
    let of_cluster = ["overview?minutes=5", "users", "acls", "quotas"];
    for name in [&of_topic[..], &settings, &of_cluster].concat() {
        assert_eq!(node.get(&bob, name).status, 403, "{name}");
        node.get(&root, name).ok();
    }
    node.post(&root, "logout", json!({})).ok();
    assert_eq!(node.get(&root, "topics").status, 401);
    assert_eq!(node.get(&bob, "session").ok()["user"], "bob");
}

#[test]
fn guessing_passwords_locks_nobody_out() {
    let node = Node::start(settings(&SASL));
    let root = node.log_in("root");
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                (0..5).for_each(|_| assert_eq!(node.try_login("root", "guess").status, 401))
            });
        }
        (0..5).for_each(|_| drop(node.log_in("root")));
    });
    node.log_in("root");
    assert_eq!(node.try_login("root", &"x".repeat(40_000)).status, 413);
    assert_eq!(node.send("POST /api/login", OWN, "{").status, 400);
    node.get(&root, "topics").ok();
}

#[test]
fn with_tls_the_console_logs_in_but_never_shows_the_nodes_certificate() {
    let authority = Authority::new("test");
    let stores = Dir::fresh();
    let store = |name, text| format!("ssl.{name}.location={}", stores.write(name, text).display());
    let key = store("keystore", authority.issue("node", 3000));
    let lines = [&SASL[..4], &["listener.security.protocol.map=IN:SASL_SSL", &key]].concat();
    let https = Some("https://127.0.0.1:0".into());
    let mut node = Node::start(Flags { http_listen: https, ..settings(&lines) });
    node.tls = Some(authority.client(None));
    node.post(&node.log_in("root"), "topic/create", new_topic("orders")).ok();
    assert_eq!(node.send("GET /ready", OWN, "").status, 200);

    // The node's certificate would make every visitor a super user.
    let trust = store("truststore", authority.pem());
    let ssl = ["listener.security.protocol.map=IN:SSL", "ssl.client.auth=requested", &key, &trust];
    let flags = settings(&[&SASL[2..4], &ssl].concat());
    let node = Node::start(Flags { console: Some(ConsoleFlag::Open), ..flags });
    assert_eq!(node.post(OWN, "topic/create", new_topic("orders")).status, 403);
}

#[test]
fn schemas_are_read_with_the_rights_of_the_user() {
    let node = Node::start(settings(&SASL));
    let status = |user| node.get(&node.log_in(user), "subject?name=orders-value").status;
    assert_eq!(["root", "bob"].map(status), [404, 403]);
}

#[test]
fn pages_of_messages_miss_none_and_repeat_none() {
    // Nothing answers at the advertised port, as inside a container.
    let node = Node::start(Flags { advertised_port: Some(1), ..Flags::default() });
    let mut client = Client::connect(node.kafka);
    let topic = client.create("orders", 3);
    for first in (0..450).step_by(50) {
        let values: Vec<_> = (first..first + 50).map(|n| format!("Order {n}.")).collect();
        let values: Vec<_> = values.iter().map(String::as_bytes).collect();
        client.append(&topic, first / 50 % 3, batch(&values));
    }
    let search = |mut body: Value| {
        body["topic"] = "orders".into();
        let found = node.post(OWN, "messages", body).ok();
        let texts =
            found["messages"].as_array().unwrap().iter().map(|it| it["value"]["text"].to_string());
        (texts.collect::<Vec<_>>(), found["next"].clone(), found["is_complete"] == true)
    };
    let mut all = Vec::new();
    let mut start = json!("beginning");
    for page in 1..=5 {
        let (texts, next, is_complete) = search(json!({ "start": start }));
        assert_eq!(is_complete, page == 5);
        all.extend(texts);
        start = json!({ "offsets": next });
    }
    let distinct: std::collections::BTreeSet<_> = all.iter().collect();
    assert_eq!((all.len(), distinct.len()), (450, 450));
    let (newest, next, _) = search(json!({ "partitions": [2] }));
    assert_eq!(
        (newest.len(), &*newest[0], &*newest[99]),
        (100, "\"Order 250.\"", "\"Order 449.\"")
    );
    client.append(&topic, 2, batch(&[b"live"]));
    assert_eq!(search(json!({ "partitions": [2], "after": next })).0, ["\"live\""]);
    assert_eq!(search(json!({ "text": "oRDER 7." })).0, ["\"Order 7.\""]);
    search(json!({ "after": { "0": i64::MIN, "1": i64::MAX, "-5": 1 } }));
    assert_eq!(node.post(OWN, "messages", json!({ "topic": "mistyped" })).status, 404);
    assert_eq!(node.get(OWN, "topics").ok().as_array().unwrap().len(), 1);
}

#[test]
#[ignore = "takes seconds"]
fn a_search_from_the_newest_messages_goes_on_to_the_oldest() {
    let node = Node::start(Flags::default());
    let mut client = Client::connect(node.kafka);
    let topic = client.create("orders", 3);
    // The timestamps do not follow the offsets, and one search reads only a part of the bytes.
    for number in 0..660 {
        let padding = " ".repeat(if number < 60 { 900_000 } else { 0 });
        let value = format!("{} {number}{padding}", ["needle", "hay"][usize::from(number % 7 > 0)]);
        let mut batch = BatchBuilder::new(BatchOptions::default());
        batch.push(now_ms() - i64::from(number * 7919 % 1000), None, Some(value.as_bytes()), &[]);
        client.append(&topic, number % 3, batch.finish());
    }
    for (text, expected) in [("", 660), ("needle", 95)] {
        let mut search = json!({ "topic": "orders", "text": text });
        let mut all = Vec::new();
        let mut pages = 0;
        loop {
            let found = node.post(OWN, "messages", search.clone()).ok();
            let place = |it: &Value| (it["partition"].as_i64(), it["offset"].as_i64());
            all.extend(found["messages"].as_array().unwrap().iter().map(place));
            pages += 1;
            if found["is_complete"] == true {
                break;
            }
            assert_ne!(search["before"], found["older"]);
            search["before"] = found["older"].clone();
        }
        let distinct: std::collections::BTreeSet<_> = all.iter().collect();
        assert_eq!((all.len(), distinct.len(), pages > 1), (expected, expected, true));
    }
}

#[test]
fn only_the_beginning_of_a_huge_message_reaches_the_browser() {
    const BYTES: usize = 20 << 20;
    let node = Node::start(settings(&["message.max.bytes=30000000"]));
    let mut client = Client::connect(node.kafka);
    let topic = client.create("huge", 1);
    client.append(&topic, 0, batch(&[&vec![b'x'; BYTES]]));
    let listed = node.post(OWN, "messages", json!({ "topic": "huge" })).ok()["messages"][0].take();
    let opened = node.get(OWN, "message?topic=huge&partition=0&offset=0").ok();
    for (message, shown) in [(listed, 512), (opened, 256 << 10)] {
        assert_eq!(message["value"]["size"], BYTES);
        assert_eq!(message["value"]["text"].as_str().unwrap().len(), shown);
    }
}

#[test]
fn the_history_has_the_traffic_and_its_latency() {
    let node = Node::start(Flags::default());
    let mut client = Client::connect(node.kafka);
    let topic = client.create("orders", 1);
    let read = || node.get(OWN, "overview?minutes=60").ok()["history"].take();
    let numbers = |column: &Value| {
        Vec::from_iter(column.as_array().unwrap().iter().filter_map(Value::as_f64))
    };
    // The first sample gives the time at which the second one begins.
    eventually("a sample", || numbers(&read()["at_ms"]).pop());
    let sent = batch(&[b"a".as_slice(); 100]);
    let began = Instant::now();
    client.append(&topic, 0, sent.clone());
    let produce_us = began.elapsed().as_micros() as f64;
    let mut poll = fetch_request(&topic, &[(0, 0)]);
    poll.max_wait_ms = 300;
    poll.min_bytes = 100_000;
    client.fetch_as(12, &poll);
    let both_us = began.elapsed().as_micros() as f64;
    let has_fetch = |history: &Value| !numbers(&history["fetch"]["p50"]).is_empty();
    let history = eventually("a sample with the traffic", || Some(read()).filter(has_fetch));
    let times = numbers(&history["at_ms"]);
    for (name, expected) in
        [("messages_in", 100), ("bytes_in", sent.len()), ("bytes_out", sent.len())]
    {
        let rates = numbers(&history[name]);
        let amounts = times.windows(2).zip(&rates[1..]).map(|(at, rate)| (at[1] - at[0]) * rate);
        let share = amounts.sum::<f64>() / 1e3 / expected as f64;
        assert!((0.7..1.3).contains(&share), "{name}: {share}");
    }
    // A percentile may be off by the width of its bucket.
    let median = |kind: &str| numbers(&history[kind]["p50"])[0];
    assert!((1.0..1.5 * produce_us).contains(&median("produce")), "{history}");
    assert!((200_000.0..1.5 * both_us).contains(&median("fetch")), "{history}");
    assert_eq!(history["shards"].as_array().unwrap().len(), 1);
}

#[test]
fn probes_answer_while_the_console_is_full() {
    let node = Node::start(Flags::default());
    // Each of these requests holds its place until its body arrives, which it never does.
    let mut stalled = Vec::new();
    eventually("a full console", || {
        let head = format!("POST /api/messages HTTP/1.1\r\n{OWN}\r\nContent-Length: 9\r\n\r\n");
        stalled.push(node.connect());
        stalled.last().unwrap().write_all(head.as_bytes()).unwrap();
        (node.get(OWN, "topics").status == 429).then_some(())
    });
    for path in ["GET /ready", "GET /health", "GET /metrics"] {
        assert_eq!(node.send(path, OWN, "").status, 200);
    }
    drop(stalled);
    eventually("room", || (node.get(OWN, "topics").status == 200).then_some(()));
}

#[test]
fn by_itself_the_console_opens_no_way_around_acls_or_a_firewall() {
    let secured = configure(settings(&SASL[2..3])).unwrap().console.access;
    assert!(matches!(secured, ConsoleAccess::Closed(why) if why.contains("--console open")));
    let map = "listener.security.protocol.map=IN:SASL_PLAINTEXT,OUT:SASL_PLAINTEXT";
    let of_clients = SASL[1].replace(".in.", ".out.");
    let flags = settings(&[SASL[0], SASL[1], &of_clients, map, "inter.broker.listener.name=IN"]);
    let listen = Some("IN://127.0.0.1:1,OUT://127.0.0.1:2".into());
    let access = configure(Flags { listen, ..flags }).unwrap().console.access;
    assert_eq!(access, ConsoleAccess::Login(ListenerId(1)));
    let only_brokers_log_in = |console| {
        let map = "listener.security.protocol.map=IN:SASL_PLAINTEXT,OUT:PLAINTEXT";
        let flags = settings(&[SASL[0], SASL[1], map, "inter.broker.listener.name=IN"]);
        let listen = Some("IN://127.0.0.1:1,OUT://127.0.0.1:2".into());
        configure(Flags { listen, console, ..flags }).unwrap().console.access
    };
    assert!(matches!(only_brokers_log_in(None), ConsoleAccess::Closed(_)));
    assert_eq!(only_brokers_log_in(Some(ConsoleFlag::Login)), ConsoleAccess::Login(ListenerId(0)));

    let proxied = format!("{OWN}\r\nX-Forwarded-For: 10.0.0.7");
    for (console, status) in [(None, 401), (Some(ConsoleFlag::Open), 200)] {
        let node = Node::start(Flags { console, ..Flags::default() });
        assert_eq!(node.get(&proxied, "topics").status, status);
    }
}

#[test]
fn an_acl_with_a_host_closes_the_console_unless_the_operator_has_chosen_it() {
    let dir = Dir::empty();
    let file = dir.path().join("root.properties");
    let properties = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config=\
        org.apache.kafka.common.security.plain.PlainLoginModule required username=\"root\" \
        password=\"root-secret\";";
    std::fs::write(&file, properties).unwrap();
    for (console, status) in [(None, 401), (Some(ConsoleFlag::Login), 200)] {
        let node = Node::start(Flags { console, ..settings(&SASL) });
        let bob = node.log_in("bob");
        let cli = Cli(node.kafka.to_string());
        let acl = format!(
            "--deny-principal User:bob --host 10.0.0.7 --operation All --topic t \
             --command-config {}",
            file.display()
        );
        cli.fails(&format!("acl add {acl}"), 0, "closes the console");
        assert_eq!(node.get(&bob, "topics").status, status);
        assert_eq!(node.try_login("bob", "bob-secret").status == 200, status == 200);
        cli.out(&format!("acl delete {acl}"));
        node.get(&bob, "topics").ok();
    }
}

#[test]
fn a_browser_gets_the_metrics_only_under_a_known_host_name() {
    let node = Node::start(Flags { console: Some(ConsoleFlag::Off), ..Flags::default() });
    for (headers, status) in [
        ("Host: evil.test\r\nUser-Agent: Mozilla/5.0", 403),
        ("Host: evil.test\r\nUser-Agent: Prometheus/3\r\nAccept-Language: en", 403),
        ("Host: any.test\r\nUser-Agent: Prometheus/3", 200),
        ("Host: localhost\r\nUser-Agent: Mozilla/5.0", 200),
    ] {
        for line in ["GET /metrics", "GET /health"] {
            assert_eq!(node.send(line, headers, "").status, status, "{headers}");
        }
    }
}

#[test]
fn the_cookie_alone_is_no_session() {
    let node = Node::start(settings(&SASL));
    let root = node.log_in("root");
    let bob = node.log_in("bob");
    let cookie = root.rsplit_once("\r\n").unwrap().0;
    let key = bob.rsplit_once("\r\n").unwrap().1;
    for headers in [cookie.to_string(), format!("{cookie}\r\n{key}")] {
        assert_eq!(node.get(&headers, "topics").status, 401);
    }
    assert_eq!(node.get(&root, "session").ok()["key"], Value::Null);
}

#[test]
fn requests_without_their_bodies_lock_out_neither_other_users_nor_probes() {
    let node = Node::start(settings(&SASL));
    let root = node.log_in("root");
    let bob = node.log_in("bob");
    let stall = |name: &str, headers: &str| {
        let head = format!("POST /api/{name} HTTP/1.1\r\n{headers}\r\nContent-Length: 9\r\n\r\n");
        let mut stream = node.connect();
        stream.write_all(head.as_bytes()).unwrap();
        stream
    };
    let mut stalled = Vec::new();
    eventually("the end of bob's share", || {
        stalled.push(stall("messages", &bob));
        (node.get(&bob, "topics").status == 429).then_some(())
    });
    node.get(&root, "topics").ok();
    stalled.extend((0..ringlog_console::connections_max(u64::MAX)).map(|_| stall("login", OWN)));
    // A probe that is slow to send its request outlasts the next connections.
    eventually("the answer to a probe", || {
        let mut probe = node.connect();
        let mut response = String::new();
        stalled.extend((0..3).map(|_| stall("login", OWN)));
        node.send("GET /ready", OWN, "");
        probe.write_all(b"GET /ready HTTP/1.1\r\n\r\n").ok()?;
        probe.read_to_string(&mut response).ok()?;
        response.starts_with("HTTP/1.1 200").then_some(())
    });
}

#[test]
fn a_failed_login_is_logged_with_the_address_and_without_the_name_also_after_many_refusals() {
    let value = |setting: &str| setting.split_once('=').unwrap().1.to_string();
    let environment = vec![
        ("KAFKA_SECURITY_INTER_BROKER_PROTOCOL", "SASL_PLAINTEXT".into()),
        ("KAFKA_SASL_ENABLED_MECHANISMS", value(SASL[0])),
        ("KAFKA_LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG", value(SASL[1])),
        ("KAFKA_AUTHORIZER_CLASS_NAME", value(SASL[2])),
    ];
    let node =
        Launch { flags: "--shards 1 --memory 64M", environment, ..Launch::default() }.start();
    let kafka = node.address;
    let port = node.address.port() + 1;
    let browser = Node { _server: None, port, kafka, tls: None, _dir: Dir::fresh() };
    let bob = browser.log_in("bob");
    for _ in 0..30 {
        assert_eq!(browser.get(&bob, "overview?minutes=5").status, 403);
    }
    assert_eq!(browser.try_login("hunter2", "x").status, 401);
    let line = eventually("the line", || node.lines_with("login failed").pop());
    assert!(line.contains("WARN") && line.contains("127.0.0.1"), "{line}");
    assert_eq!(node.lines_with("hunter2"), [""; 0]);
}

#[test]
fn a_user_without_rights_sees_only_its_own_clients() {
    let node = Node::start(settings(&SASL));
    let [root, bob] = ["root", "bob"].map(|user| node.log_in(user));
    let users = |headers: &str| {
        let response = node.get(headers, "connections");
        let is_marked = response.head.contains("Other+users");
        let users: BTreeSet<String> =
            response.ok().as_array().unwrap().iter().map(|it| it["user"].to_string()).collect();
        (users, is_marked)
    };
    let both = BTreeSet::from([r#""root""#, r#""bob""#].map(String::from));
    eventually("both users", || users(&root).0.is_superset(&both).then_some(()));
    assert!(!users(&root).1);
    assert_eq!(users(&bob), ([r#""bob""#.to_string()].into(), true));
    assert_eq!(node.get(&bob, "capacity").status, 403);
}
