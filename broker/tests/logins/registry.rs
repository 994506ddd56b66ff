//! Who may use the schema registry, and with which rights.

use std::io::{Read, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringlog_client::open_stream;
use ringlog_config::Flags;
use ringlog_testkit::http;
use serde_json::json;

use super::{Node, OAUTH, Provider, configure};
use crate::common::cli::Cli;
use crate::common::rest::Rest;
use crate::common::tls::Authority;
use crate::common::{Dir, Embedded, TIMEOUT, free_ports, now_ms, wait_until};

const FULL: &str = r#"{"compatibility": "FULL"}"#;

#[test]
fn the_port_offers_no_more_than_a_listener_that_is_as_reachable() {
    let files = Dir::fresh();
    let key_store = files.write("keystore", Authority::new("test").issue("node", 3000));
    let key_store = key_store.display();
    let trust_store = files.write("truststore", Authority::new("clients").pem());
    let trust_store = trust_store.display();
    // The codes are those for a client without a login, and for one with a login.
    for (listeners, http, expected) in [
        ("OPEN://0.0.0.0", "0.0.0.0", [200, 200]),
        ("OPEN://127.0.0.1", "0.0.0.0", [40301, 40301]),
        ("IN://0.0.0.0 OPEN://127.0.0.1", "0.0.0.0", [40301, 40301]),
        ("OPEN://0.0.0.0 IN://0.0.0.0", "0.0.0.0", [40101, 200]),
        ("SECURE://0.0.0.0", "0.0.0.0", [40301, 40301]),
        ("SECURE://0.0.0.0", "127.0.0.1", [40101, 200]),
        ("MUTUAL://0.0.0.0", "127.0.0.1", [40301, 40301]),
    ] {
        let dir = Dir::fresh();
        let first = listeners.split(':').next().unwrap();
        let file = format!(
            "ssl.keystore.location={key_store}
             listener.security.protocol.map=OPEN:PLAINTEXT,IN:SASL_PLAINTEXT,SECURE:SASL_SSL,\
             MUTUAL:SSL
             ssl.truststore.location={trust_store}
             ssl.client.auth=required
             sasl.enabled.mechanisms=SCRAM-SHA-512
             inter.broker.listener.name={first}"
        );
        let (server, _) = Embedded::start(|| {
            let with_port = |listener| format!("{listener}:{}", free_ports(1).port());
            let flags = Flags {
                data_dir: Some(dir.path().into()),
                listen: Some(Vec::from_iter(listeners.split(' ').map(with_port)).join(",")),
                advertised_host: Some("localhost".into()),
                http_listen: Some(format!("{http}:0")),
                add_user: Some("first".into()),
                ..Flags::default()
            };
            configure(&file, &[("RINGLOG_ADD_USER_PASSWORD", "secret")], flags).unwrap()
        });
        let clients =
            [Rest::connect(server.http()), Rest::with_login(server.http(), "first:secret")];
        assert_eq!(
            clients.map(|mut it| it.code("GET /subjects", "")),
            expected,
            "{listeners} {http}"
        );
    }
}

/// Starts a node with the ACLs, which each begin with a topic and a user.
fn start_with_acls(settings: &str, acls: &[&str]) -> (Dir, Node) {
    let (dir, node) = Node::start(&format!(
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
         super.users=User:root
         {settings}"
    ));
    let files = Dir::empty();
    let root = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config=\
                org.apache.kafka.common.security.plain.PlainLoginModule required \
                username=\"root\" password=\"root-secret\";";
    let file = files.write("root.properties", root);
    for (topic, rest) in acls.iter().filter_map(|it| it.split_once(' ')) {
        let words = format!("acl add --topic {topic} --allow-principal {rest} --command-config");
        Cli(node.address.to_string()).attempt(&format!("{words} {}", file.display())).unwrap();
    }
    (dir, node)
}

fn code_for(node: &Node, user: &str, line: &str, body: &str) -> u64 {
    Rest::with_login(node.server.http(), &format!("{user}:{user}-secret")).code(line, body)
}

#[test]
fn a_default_that_lets_everyone_in_does_not_get_past_the_acls_of_the_topic() {
    let open = "allow.everyone.if.no.acl.found=true";
    let (_dir, node) = start_with_acls(open, &[]);
    assert_eq!(code_for(&node, "bob", "PUT /config/other-value", FULL), 200);

    let acls = [
        "_schemas User:first --operation All",
        "orders User:alice --operation All",
        "acme-common.Money User:alice --operation All",
    ];
    let (_dir, node) = start_with_acls(open, &acls);
    let mut root = node.as_user("root");
    let topic = root.try_create_with("_schemas", 1, &[("cleanup.policy", "compact")]).unwrap();
    for (user, line, body, expected) in [
        ("bob", "PUT /config/other-value", FULL, 40301),
        ("bob", "DELETE /subjects/other-value", "", 40301),
        ("bob", "PUT /config", FULL, 40301),
        ("first", "PUT /config/other-value", FULL, 200),
        ("bob", "GET /config/other-value", "", 200),
        ("alice", "PUT /config/orders-shop.Row", FULL, 200),
        ("bob", "GET /config/orders-shop.Row", "", 40301),
        ("alice", "PUT /config/acme-common.Money", FULL, 200),
        ("bob", "GET /config/acme-common.Money", "", 40301),
    ] {
        assert_eq!(code_for(&node, user, line, body), expected, "{user}: {line}");
    }
    // Each node learns from the records whose share of the registry they take.
    let records = root.fetch(&topic, 0, 0).records.unwrap();
    assert!(String::from_utf8_lossy(&records).contains("User:alice"));
}

#[test]
fn users_have_the_rights_of_their_topics_from_their_own_address() {
    let acls = [
        "orders User:first --operation AlterConfigs --host 127.0.0.1",
        "orders User:alice --operation Read",
        "orders User:bob --operation All --host 192.0.2.1",
    ];
    let (_dir, node) = start_with_acls("", &acls);
    for (user, line, body, expected) in [
        // This creates `_schemas`, on which the user has no right.
        ("first", "PUT /config/orders-value", FULL, 200),
        ("first", "PUT /config", FULL, 40301),
        ("root", "PUT /config", FULL, 200),
        ("alice", "GET /config/orders-value", "", 200),
        ("alice", "PUT /config/orders-value", FULL, 40301),
        ("alice", "POST /subjects/orders-value/versions", r#"{"schema": "\"int\""}"#, 40301),
        ("alice", "DELETE /subjects/orders-value", "", 40301),
        ("bob", "GET /config/orders-value", "", 40301),
        ("nobody", "GET /subjects", "", 40101),
    ] {
        assert_eq!(code_for(&node, user, line, body), expected, "{user}: {line}");
    }
}

#[test]
fn a_certificate_gives_what_it_gives_at_the_listener_that_trusts_it() {
    let files = Dir::fresh();
    let [right, with_sasl, other] = ["right", "with SASL", "other"].map(Authority::new);
    let key_store = files.write("keystore", right.issue("root", 3000));
    let trust_store = files.write("truststore", right.pem());
    let file = format!(
        "listener.security.protocol.map=INNER:SSL,MUTUAL:SSL,BOTH:SASL_SSL,LOGIN:SASL_SSL
         inter.broker.listener.name=INNER
         ssl.keystore.location={}
         ssl.client.auth=required
         listener.name.inner.ssl.truststore.location={}
         listener.name.mutual.ssl.truststore.location={}
         listener.name.mutual.ssl.principal.mapping.rules=RULE:^CN=([a-z]+)$/$1/
         listener.name.both.ssl.truststore.location={}
         listener.name.both.ssl.client.auth=required
         listener.name.login.sasl.enabled.mechanisms=PLAIN
         listener.name.login.plain.sasl.jaas.config=\
         org.apache.kafka.common.security.plain.PlainLoginModule required user_eve=\"eve-secret\";
         sasl.enabled.mechanisms=SCRAM-SHA-512
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
         super.users=User:root;User:CN=root;User:first",
        key_store.display(),
        files.write("inner", right.pem() + &other.pem()).display(),
        trust_store.display(),
        files.write("both", with_sasl.pem()).display(),
    );
    let dir = Dir::fresh();
    let (server, config) = Embedded::start(|| {
        let listener = |name| format!("{name}://0.0.0.0:{}", free_ports(1).port());
        let flags = Flags {
            data_dir: Some(dir.path().into()),
            listen: Some(["MUTUAL", "BOTH", "LOGIN", "INNER"].map(listener).join(",")),
            advertised_host: Some("localhost".into()),
            http_listen: Some("https://127.0.0.1:0".into()),
            add_user: Some("first".into()),
            ..Flags::default()
        };
        configure(&file, &[("RINGLOG_ADD_USER_PASSWORD", "secret")], flags).unwrap()
    });
    let root = format!(
        "security.protocol=SSL\nssl.keystore.location={}\nssl.truststore.location={}",
        key_store.display(),
        trust_store.display()
    );
    let root = files.write("root.properties", root);
    let cli = Cli(format!("localhost:{}", config.listeners[0].address.port()));
    let run = |words| cli.attempt(&format!("{words} --command-config {}", root.display())).unwrap();
    run("acl add --topic orders --allow-principal User:alice --operation Read");
    assert_eq!(run("schema compatibility orders-value --set full"), "FULL\n");

    let user = |issuer: &Authority, name| right.client(Some(&issuer.issue(name, 3000)));
    let read = "GET /config/orders-value";
    let plain = "Host: localhost";
    let login = &*format!("Authorization: Basic {}", STANDARD.encode("first:secret"));
    for (case, tls, header, expected) in [
        ("right authority", user(&right, "alice"), plain, 200),
        ("no ACL", user(&right, "bob"), plain, 40301),
        ("no mapping rule", user(&right, "4711"), plain, 40101),
        ("other authority", user(&other, "alice"), plain, 40101),
        ("expired", right.client(Some(&right.issue("alice", 2001))), plain, 40101),
        ("no certificate", right.client(None), plain, 40101),
        ("proxy", user(&right, "alice"), "X-Forwarded-For: 192.0.2.1", 40101),
        ("certificate and login", user(&with_sasl, "alice"), login, 200),
        ("only that certificate", user(&with_sasl, "alice"), plain, 40101),
        ("only that login", right.client(None), login, 40101),
        ("another listener's certificate", user(&right, "bob"), login, 40101),
    ] {
        let code = Rest::open(server.http(), Some(&tls), header).code(read, "");
        assert_eq!(code, expected, "{case}");
        let mut probe = open_stream(server.http(), "localhost", Some(&tls), TIMEOUT).unwrap();
        probe.write_all(b"GET /metrics HTTP/1.1\r\n\r\n").unwrap();
        let mut status = [0; 12];
        probe.read_exact(&mut status).unwrap();
        assert_eq!(&status, b"HTTP/1.1 200", "{case}");
    }

    files.write("truststore", other.pem());
    let code =
        |issuer| Rest::open(server.http(), Some(&user(issuer, "alice")), plain).code(read, "");
    wait_until("the new trust store is used", || code(&other) == 200);
    assert_eq!(code(&right), 40101);
}

#[test]
fn guesses_are_delayed_and_a_right_password_is_never_refused() {
    let (_dir, node) = Node::start("connection.failed.authentication.delay.ms=1000");
    let begin = |password: &str| {
        let mut rest = Rest::with_login(node.server.http(), &format!("first:{password}"));
        rest.send("GET /subjects", "");
        rest
    };
    for mut rest in ["first-secret"; 30].map(begin) {
        assert_eq!(rest.receive(), json!([]));
    }
    let began = std::time::Instant::now();
    for mut rest in Vec::from_iter((0..9).map(|guess| begin(&guess.to_string()))) {
        assert_eq!(rest.receive()["error_code"], 40101);
    }
    assert!(began.elapsed().as_secs() >= 3, "an address has 4 guesses at a user at a time");
    assert_eq!(begin("first-secret").receive(), json!([]));
    // Behind a load balancer, all users have one address.
    assert_eq!(code_for(&node, "alice", "GET /subjects", ""), 200);
}

#[test]
fn a_stranger_at_the_same_address_delays_nobody_and_displaces_nobody() {
    // A failed guess keeps its attempt for longer than this test waits for anything.
    let (_dir, node) = Node::start("connection.failed.authentication.delay.ms=600000");
    let begin = |login: &str| {
        let mut rest = Rest::with_login(node.server.http(), login);
        rest.send("GET /subjects", "");
        rest
    };
    let mut running = begin("first:first-secret");
    assert_eq!(running.receive(), json!([]));
    let failures = || {
        let (_, page) = http::get(node.server.http(), "/metrics").unwrap();
        let name = "kafka_server_socketservermetrics_failed_authentication_total";
        page.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u32>().ok()).unwrap()
    };

    // An application with an outdated password makes only one guess, however often it tries.
    let mut strangers = vec![begin("first:outdated")];
    wait_until("the first failure", || failures() == 1);
    strangers.extend((0..60).map(|_| begin("first:outdated")));
    wait_until("a warning", || {
        http::get(node.server.http(), "/health").unwrap().1.contains("failing_logins")
    });
    assert_eq!(begin("first:first-secret").receive(), json!([]));

    strangers.extend((0..4).map(|guess| begin(&format!("alice:{guess}"))));
    wait_until("the guesses at alice", || failures() == 61 + 4);
    // These guesses wait, and are more than the port has room for.
    for guess in 4..1100 {
        drop(begin(&format!("alice:{guess}")));
    }
    assert_eq!(begin("first:first-secret").receive(), json!([]));
    assert_eq!(running.code("GET /subjects", ""), 200);

    // Made-up names get the few attempts that the guesses at alice have left, and no more.
    strangers.extend((0..100).map(|name| begin(&format!("{name}:guess"))));
    wait_until("the guesses at made-up names", || failures() >= 61 + 8);
    assert_eq!(begin("first:first-secret").receive(), json!([]));
    assert_eq!(failures(), 61 + 8);
}

#[test]
fn a_bearer_token_is_checked_as_at_the_listener() {
    let provider = Provider::new();
    let files = Dir::empty();
    let keys = files.write("keys", provider.key_set());
    let (_dir, node) =
        Node::start(&format!("{OAUTH}sasl.oauthbearer.jwks.endpoint.url=file:{}", keys.display()));
    let later = now_ms() / 1000 + 3600;
    for (token, expected) in [
        (provider.token(later), 200),
        (provider.token(1), 40101),
        (Provider::new().token(later), 40101),
    ] {
        let header = format!("Authorization: Bearer {token}");
        let code = Rest::with_headers(node.server.http(), &header).code("GET /subjects", "");
        assert_eq!(code, expected);
    }
}

#[test]
fn commands_give_their_login_only_to_the_port_that_the_broker_names() {
    let files = Dir::fresh();
    let authority = Authority::new("test");
    let key_store = files.write("keystore", authority.issue("node", 3000));
    let trust_store = files.write("truststore", authority.pem());
    for (protocol, scheme) in [("SASL_SSL", "https://"), ("SASL_PLAINTEXT", "")] {
        let dir = Dir::fresh();
        let file = format!(
            "ssl.keystore.location={}\nsasl.enabled.mechanisms=SCRAM-SHA-512",
            key_store.display()
        );
        let (server, config) = Embedded::start(|| {
            let flags = Flags {
                data_dir: Some(dir.path().into()),
                listen: Some(format!("{protocol}://127.0.0.1:{}", free_ports(1).port())),
                http_listen: Some(format!("{scheme}127.0.0.1:0")),
                add_user: Some("first".into()),
                ..Flags::default()
            };
            configure(&file, &[("RINGLOG_ADD_USER_PASSWORD", "se/cret")], flags).unwrap()
        });
        let client = format!(
            "security.protocol={protocol}\nssl.truststore.location={}\n\
             sasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config=org.apache.kafka.common.security.scram.\
             ScramLoginModule required username=\"first\" password=\"se/cret\";",
            trust_store.display()
        );
        let client = files.write("client.properties", client);
        let words =
            format!("schema compatibility --set full --command-config {}", client.display());
        let at = |host: &str| Cli(format!("{host}:{}", config.listeners[0].address.port()));
        let cli = at("localhost");
        assert_eq!(cli.attempt(&words).unwrap(), "FULL\n");
        if scheme.is_empty() {
            // This address leads to the same machine, but does not look so.
            at("0.0.0.0").fails(&words, 3, "has no TLS, so it does not get the login");
        } else {
            let given = format!("{words} --schema-registry https://");
            cli.fails(&format!("{given}{}", server.http()), 4, "");
            cli.attempt(&format!("{given}first:se%2Fcret@{}", server.http())).unwrap();
            let untrusted = format!("schema list --schema-registry https://{}", server.http());
            cli.fails(&untrusted, 3, "the TLS handshake failed");
        }
    }
}
