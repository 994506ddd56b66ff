//! A broker with logins and ACLs tells no name and no id to somebody who has not logged in.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use regex::Regex;
use serde_json::json;

use crate::common::cli::Cli;
use crate::common::process::{Launch, Process};
use crate::common::rest::Rest;
use crate::common::{Dir, TIMEOUT, eventually, free_ports, wait_until};

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
/// Every name that the broker's users have chosen begins with this.
const MARK: &str = "hush";
/// The name of a topic, a group, a user and a subject. The requests of the walk ask for it, and an
/// answer may repeat it.
const GUESSED: &str = "guessed";

struct Secured {
    node: Process,
    dir: Dir,
}

impl Secured {
    fn start(flags: &str) -> Secured {
        let dir = Dir::fresh();
        let settings = format!(
            "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT\n\
             sasl.enabled.mechanisms=PLAIN\n\
             listener.name.plaintext.plain.sasl.jaas.config={PLAIN} user_root=\"secret\" \
             user_prometheus=\"secret\";\n\
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
             super.users=User:root\n\
             offsets.topic.num.partitions=1\n"
        );
        let login = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n\
             sasl.jaas.config={PLAIN} username=\"root\" password=\"secret\";\n"
        );
        dir.write("root", login);
        let file = dir.write("server.properties", settings);
        let flags = format!("--shards 1 --memory 128M --config {} {flags}", file.display()).leak();
        Secured { node: Launch { flags, ..Launch::default() }.start(), dir }
    }

    #[track_caller]
    fn run(&self, words: &str) -> String {
        let words = format!("{words} --command-config {}/root", self.dir.path().display());
        let (code, out, err) = Cli(self.node.address.to_string()).run(&words, b"a long line\n");
        assert_eq!(code, 0, "{words}: {err}");
        out
    }

    /// Makes a topic, a group, a user, an ACL, a quota and a subject of this name.
    fn populate(&self, name: &str) {
        self.run(&format!("topic create {name} --partitions 1"));
        self.run(&format!("produce {name}"));
        self.run(&format!("group reset {name} --topic {name} --to-earliest --yes"));
        self.run(&format!("user add {name}"));
        self.run(&format!("acl add --allow-principal User:{name} --producer --topic {name}"));
        self.run(&format!("quota set --user {name} producer_byte_rate=1000000"));
        let schema = json!({"type": "fixed", "name": format!("{MARK}_schema"), "size": 1});
        let body = json!({"schema": schema.to_string()}).to_string();
        eventually("the registration", || {
            let mut rest = Rest::with_login(self.node.http(), "root:secret");
            rest.call(&format!("POST /subjects/{name}/versions"), &body)["id"].as_u64()
        });
    }

    /// The whole response, with its head. The request passes for one of the console's own page.
    fn ask(&self, line: &str, login: Option<&str>) -> String {
        let mut socket = TcpStream::connect(self.node.http()).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let login =
            login.map(|login| format!("Authorization: Basic {}\r\n", STANDARD.encode(login)));
        let request = format!(
            "{line} HTTP/1.1\r\nHost: localhost\r\nX-Ringlog-Console: user\r\nConnection: close\r\n\
             {}Content-Type: application/json\r\nContent-Length: 2\r\n\r\n{{}}",
            login.unwrap_or_default()
        );
        socket.write_all(request.as_bytes()).unwrap();
        let mut response = Vec::new();
        // A server that has not read the body may reset the connection after its response.
        let _ = socket.read_to_end(&mut response);
        assert!(response.starts_with(b"HTTP/1.1 "), "{line} got no response");
        String::from_utf8_lossy(&response).into()
    }
}

fn read_sources(dir: &Path, text: &mut String) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            read_sources(&path, text);
        } else {
            *text += &fs::read_to_string(path).unwrap();
        }
    }
}

/// All paths that the code behind the HTTP port could mean. A route has to be written down
/// somewhere, either as a string or as a pattern of segments such as `["subjects", name]`. So this
/// finds a new route too, beside many paths that are none.
fn candidate_paths() -> BTreeSet<String> {
    let mut code = String::new();
    for dir in ["client/src/http", "console/src", "registry/src", "tools/src/registry"] {
        read_sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join(dir), &mut code);
    }
    let string = Regex::new(r#""([a-z0-9/._-]+)""#).unwrap();
    let mut paths = BTreeSet::new();
    for found in string.captures_iter(&code) {
        let text = found[1].trim_start_matches('/');
        paths.extend(["", "/api", "/console"].map(|prefix| format!("{prefix}/{text}")));
    }
    // A pattern that ends with `rest @ ..` goes on with one of the others.
    let pattern =
        Regex::new(r#"\[("[a-z-]+"(?:, (?:"[a-z-]+"|[a-z]+))*)(, rest @ \.\.)?\]"#).unwrap();
    let mut heads = BTreeSet::from([String::new()]);
    let mut tails = BTreeSet::from([String::new(), format!("/{GUESSED}")]);
    for found in pattern.captures_iter(&code) {
        let path = String::from_iter(found[1].split(", ").map(|segment| match segment {
            "name" => format!("/{GUESSED}"),
            _ if segment.starts_with('"') => format!("/{}", segment.trim_matches('"')),
            _ => "/1".into(),
        }));
        if found.get(2).is_some() { &mut heads } else { &mut tails }.insert(path);
    }
    for head in heads {
        paths.extend(tails.iter().map(|tail| format!("{head}{tail}")));
    }
    paths.remove("");
    paths
}

#[test]
#[ignore = "takes seconds"]
fn no_path_of_the_http_port_tells_a_stranger_a_name_or_an_id() {
    let broker = Secured::start("");
    broker.populate(GUESSED);
    broker.populate(MARK);
    // A mirror that has lost its source gives `/health` something to say about a topic.
    let source = crate::common::Broker::start();
    source.client().create(&format!("{MARK}-copy"), 1);
    broker.run(&format!("mirror create {MARK} --source {} --topics .*", source.address()));
    wait_until("the copy", || broker.run("topic list").contains("-copy"));
    broker.run(&format!("mirror alter {MARK} --source {}", free_ports(1)));
    wait_until("a name in /health", || {
        broker.ask("GET /health", Some("root:secret")).contains(MARK)
    });

    let cluster_id = broker.ask("GET /cluster-id", Some("root:secret"));
    let cluster_id = cluster_id.trim_end().lines().last().unwrap().to_string();
    let described = broker.run("topic list --json");
    let id = Regex::new(r#""id":"([\w-]{22})""#).unwrap();
    let mut secrets =
        Vec::from_iter(id.captures_iter(&described).map(|found| found[1].to_string()));
    assert!(secrets.len() > 2, "{described}");
    secrets.extend([MARK.into(), cluster_id]);

    let paths = candidate_paths();
    for route in ["/metrics", "/cluster-id", "/api/topics", "/schemas/ids/1/subjects"] {
        assert!(paths.contains(route), "the walk misses {route}");
    }
    let mut leaks = Vec::new();
    for path in &paths {
        for method in ["GET", "POST"] {
            let response = broker.ask(&format!("{method} {path}?name={GUESSED}"), None);
            let told = secrets.iter().filter(|secret| response.contains(*secret));
            leaks.extend(told.map(|secret| format!("{method} {path} tells {secret}")));
        }
    }
    assert!(leaks.is_empty(), "{leaks:#?}");
}

#[test]
fn a_scraper_gets_names_with_the_right_to_describe_the_cluster() {
    let broker = Secured::start("");
    broker.populate(MARK);
    let nameless = broker.ask("GET /metrics", None);
    assert!(nameless.contains("\nringlog_metrics_names_hidden 1\n"), "{nameless}");
    assert!(nameless.contains("\nringlog_sent_bytes_total{") && !nameless.contains(MARK));
    assert!(broker.ask("GET /ready", None).starts_with("HTTP/1.1 200"));

    assert!(broker.ask("GET /metrics", Some("prometheus:wrong")).starts_with("HTTP/1.1 401"));
    assert!(broker.ask("GET /metrics", Some("prometheus:secret")).starts_with("HTTP/1.1 403"));
    broker.run("acl add --allow-principal User:prometheus --cluster --operation Describe");
    wait_until("the names", || {
        let page = broker.ask("GET /metrics", Some("prometheus:secret"));
        ["topic", "group"].iter().all(|label| page.contains(&format!("{label}=\"{MARK}\"")))
            && page.contains("\nringlog_metrics_names_hidden 0\n")
    });
}

#[test]
fn an_operator_can_open_the_metrics_to_everyone() {
    let broker = Secured::start("--metrics open");
    broker.run(&format!("produce {MARK}"));
    wait_until("the name", || broker.ask("GET /metrics", None).contains(MARK));
}
