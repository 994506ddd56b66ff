//! Listeners with TLS: who gets in, large requests, bad input, and the change of certificates.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use ringlog_client::BootstrapServers;
use ringlog_client::requests;
use ringlog_shard::tls::ClientTls;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::api_versions::{self, ApiVersionsRequest};
use ringlog_wire::api::describe_configs::{self, DescribeConfigsResponse};
use ringlog_wire::api::fetch::{self, FetchResponse};
use ringlog_wire::client::encode_request;

use crate::common::cli::{outputs, ringlog};
use crate::common::client::fetch_request;
use crate::common::cluster::Cluster;
use crate::common::process::{Launch, Process, Signal};
use crate::common::records::{batch, values};
use crate::common::tls::{Authority, connect, handshake, offspring, version_1_and_its_offspring};
use crate::common::{Client, Dir, eventually, free_ports};
use crate::configs::{BROKER, alter};

const KEY_STORE: &str = "listener.name.ssl.ssl.keystore.location";
const REQUIRED: (&str, &str) = ("KAFKA_SSL_CLIENT_AUTH", "required");
const OPEN_HEALTH: (&str, &str) = ("RINGLOG_METRICS", "open");

/// An authority, and a directory with a broker's stores.
struct Site {
    authority: Authority,
    dir: Dir,
}

impl Site {
    fn new() -> Site {
        let site = Site { authority: Authority::new("test"), dir: Dir::fresh() };
        site.write("key", &site.authority.issue("broker", 3000));
        site.write("trust", &site.authority.pem());
        site
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    /// Replaces a file in one step, and returns its path.
    fn write(&self, name: &str, text: &str) -> String {
        fs::rename(self.dir.write("next", text), self.path(name)).unwrap();
        self.path(name)
    }

    fn launch(&self, more: &[(&'static str, &str)]) -> Launch {
        let mut environment = vec![
            ("KAFKA_SECURITY_INTER_BROKER_PROTOCOL", "SSL".into()),
            ("KAFKA_SSL_KEYSTORE_LOCATION", self.path("key")),
            ("KAFKA_SSL_TRUSTSTORE_LOCATION", self.path("trust")),
        ];
        environment.extend(more.iter().map(|(name, value)| (*name, value.to_string())));
        Launch { flags: "--shards 2 --memory 128M", environment, ..Launch::default() }
    }

    fn user(&self, name: &str) -> ClientTls {
        self.authority.client(Some(&self.authority.issue(name, 3000)))
    }

    /// The certificate that a listener shows now.
    fn shown(&self, at: SocketAddr) -> Vec<u8> {
        let (session, _) = handshake(at, &self.user("any")).unwrap();
        session.peer_certificates().unwrap()[0].to_vec()
    }
}

fn api_versions_frame() -> Vec<u8> {
    encode_request(&api_versions::API, 0, 1, None, |_| {})
}

fn is_served(at: SocketAddr, tls: &ClientTls) -> bool {
    let mut client = connect(at, tls);
    client.stream.write_all(&api_versions_frame()).is_ok() && !client.is_closed()
}

#[track_caller]
fn await_line(broker: &Process, text: &str) {
    eventually(text, || broker.lines_with(text).pop());
}

/// Reads until the broker has closed the connection.
fn await_close(mut client: Client) {
    let kind = client.stream.read_to_end(&mut Vec::new()).err().map(|error| error.kind());
    assert!(matches!(kind, None | Some(std::io::ErrorKind::ConnectionReset)), "{kind:?}");
}

#[test]
fn large_batches_get_through_and_a_client_that_does_not_read_is_held_back() {
    let site = Site::new();
    let broker = site.launch(&[]).start();
    let tls = site.authority.client(None);
    let mut client = connect(broker.address, &tls);
    let topic = client.create("large", 1);
    let mut random = fastrand::Rng::with_seed(1);
    let sent = [900_000, 1, 200_000, 16_384, 1_000_000]
        .map(|length| std::iter::repeat_with(|| random.u8(..)).take(length).collect::<Vec<_>>());
    for (offset, value) in (0..).zip(&sent) {
        assert_eq!(client.append(&topic, 0, batch(&[value])), offset);
        assert!(values(&client.fetch(&topic, 0, offset).records.unwrap())[0] == *value);
    }
    let request = fetch_request(&topic, &[(0, 4)]);
    let ids: Vec<_> = (0..100).map(|_| client.send(&fetch::API, 12, &request)).collect();
    let sent_bytes = || broker.metrics().sum("ringlog_sent_bytes_total", &[]);
    eventually("the first responses", || (sent_bytes() > 3e6).then_some(()));
    assert!(is_served(broker.address, &tls));
    assert!(sent_bytes() < 9e7, "the responses cannot all have left");
    for id in ids {
        let mut response: FetchResponse = client.receive(&fetch::API, 12, id);
        let records = response.responses.remove(0).partitions.remove(0).records.unwrap();
        assert!(values(&records)[0] == sent[4]);
    }
}

#[test]
fn only_a_valid_certificate_that_a_rule_maps_gets_in() {
    let site = Site::new();
    let stranger = Authority::new("test");
    let rules = ("KAFKA_SSL_PRINCIPAL_MAPPING_RULES", "RULE:^CN=(a.*)$/$1/");
    let required = site.launch(&[REQUIRED, rules]).start();
    let own = ("KAFKA_LISTENER_NAME_SSL_SSL_CLIENT_AUTH", "requested");
    let requested = site.launch(&[REQUIRED, own, rules]).start();
    let showing = |store: String| site.authority.client(Some(&store));
    for broker in [&required, &requested] {
        assert!(is_served(broker.address, &site.user("alice")));
        for (tls, line) in [
            (site.user("bob"), "no rule of ssl.principal.mapping.rules"),
            (showing(site.authority.issue("alice", 2001)), "certificate has expired"),
            (showing(stranger.issue("alice", 3000)), "not signed by an authority"),
        ] {
            assert!(!is_served(broker.address, &tls), "{line}");
            await_line(broker, line);
        }
    }
    assert!(is_served(requested.address, &site.authority.client(None)));
    assert!(!is_served(required.address, &site.authority.client(None)));
    await_line(&required, "has shown no certificate");
    eventually("the counts", || {
        let page = required.metrics();
        let labels = [("listener", "SSL")];
        let counts = ["ringlog_tls_handshakes_total", "ringlog_tls_handshake_failures_total"];
        (counts.map(|name| page.get(name, &labels)) == [Some(2.0), Some(3.0)]).then_some(())
    });
}

#[test]
fn the_mapped_subject_is_the_principal_and_no_file_is_read_without_the_right() {
    let site = Site::new();
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let launch = site.launch(&[
        ("KAFKA_SSL_CLIENT_AUTH", "requested"),
        ("KAFKA_SSL_PRINCIPAL_MAPPING_RULES", "RULE:^CN=(A.*)$/$1/L,DEFAULT"),
        ("KAFKA_AUTHORIZER_CLASS_NAME", authorizer),
        ("KAFKA_SUPER_USERS", "User:alice;User:CN=bob"),
    ]);
    let broker = launch.start();
    for (tls, code) in [
        (site.user("Alice"), ErrorCode::InvalidRequest),
        (site.user("bob"), ErrorCode::InvalidRequest),
        (site.user("alice"), ErrorCode::ClusterAuthorizationFailed),
        (site.authority.client(None), ErrorCode::ClusterAuthorizationFailed),
    ] {
        let change = format!("{KEY_STORE}={}", site.path("missing"));
        let (found, text) = alter(&mut connect(broker.address, &tls), BROKER, "1", &[&change]);
        let tells_of_file = text.is_some_and(|text| text.contains("cannot be read"));
        assert_eq!((found, tells_of_file), (code, code == ErrorCode::InvalidRequest));
    }
    await_line(&broker, "User:CN=alice");
    await_line(&broker, "User:ANONYMOUS");
}

#[test]
fn the_wrong_protocol_and_half_a_handshake_get_one_line_each() {
    let site = Site::new();
    let broker = site.launch(&[]).start();
    let tls = site.authority.client(None);
    let mut plain = broker.client();
    plain.send(&api_versions::API, 3, &ApiVersionsRequest::default());
    await_close(plain);
    await_line(&broker, "does not speak TLS");

    let mut hello = Vec::new();
    tls.connection("localhost").unwrap().write_tls(&mut hello).unwrap();
    let halves: Vec<Client> = (0..200).map(|_| broker.client()).collect();
    for (length, client) in halves.iter().enumerate() {
        (&client.stream.socket).write_all(&hello[..(2 * length).min(hello.len())]).unwrap();
    }
    assert!(is_served(broker.address, &tls));
    drop(halves);
    await_line(&broker, "during the handshake");
    eventually("199 failures besides the first", || {
        let failures = broker.metrics().sum("ringlog_tls_handshake_failures_total", &[]);
        (failures == 200.0).then_some(())
    });

    let plaintext = Launch { flags: "--shards 1 --memory 64M", ..Launch::default() }.start();
    handshake(plaintext.address, &tls).map(drop).unwrap_err();
    await_line(&plaintext, "speaks TLS, but this side does not expect it");

    let stranger = Site::new().authority.client(None);
    let bootstrap = BootstrapServers::new(&broker.address.to_string()).with_tls(Some(stranger));
    let told = ringlog_client::BrokerClient::connect(&bootstrap).unwrap_err().to_string();
    assert!(told.contains("trust store") && !told.contains("start one"), "{told}");
}

#[test]
fn a_changed_file_is_taken_in_and_a_bad_one_is_refused() {
    let site = Site::new();
    let broker = site.launch(&[REQUIRED, OPEN_HEALTH]).start();
    let first = site.shown(broker.address);
    let mut open = connect(broker.address, &site.user("a"));
    for (store, words) in [
        ("garbage".to_string(), "not a PEM file"),
        (site.authority.issue("other", 3000), "the subject would change"),
        (site.authority.issue("broker", 2001), "has expired"),
    ] {
        site.write("key", &store);
        eventually(words, || broker.get("/health").1.contains(words).then_some(()));
        assert_eq!((broker.get("/health").0, broker.get("/ready").0), (503, 200));
        await_line(&broker, words);
        assert!(site.shown(broker.address) == first);
    }
    site.write("key", &site.authority.issue("broker", 2100));
    eventually("health", || (broker.get("/health").0 == 200).then_some(()));
    assert!(site.shown(broker.address) != first);
    let expiry = "ringlog_tls_certificate_expiry_timestamp_seconds";
    eventually("the new expiry", || {
        (broker.metrics().sum(expiry, &[("store", "keystore")]) == 4_102_444_800.0).then_some(())
    });

    let user = site.user("a");
    assert!(is_served(broker.address, &user));
    site.write("trust", &Authority::new("next").pem());
    eventually("the end of the old trust", || (!is_served(broker.address, &user)).then_some(()));
    open.create("still-open", 1);
}

#[test]
fn a_request_changes_the_store_and_resolves_no_placeholder_and_shows_no_secret() {
    let site = Site::new();
    let secrets = site.write("secrets", &format!("password=hunter2\npath={}", site.path("key")));
    let password = format!("${{file:{secrets}:password}}");
    let location = format!("${{file:{secrets}:path}}");
    let variables =
        [("KAFKA_SSL_KEY_PASSWORD", &*password), ("KAFKA_SSL_KEYSTORE_LOCATION", &*location)];
    let mut broker = site.launch(&variables).start();
    let first = site.shown(broker.address);
    let mut admin = connect(broker.address, &site.user("a"));
    let mut set = |changes: &[&str]| alter(&mut admin, BROKER, "1", changes);
    let device = site.path("device");
    std::os::unix::fs::symlink("/dev/zero", &device).unwrap();
    for (path, words) in
        [(&secrets, "not a PEM"), (&device, "not a file"), (&location, "must lie beside a store")]
    {
        let (code, text) = set(&[&format!("{KEY_STORE}={path}")]);
        let text = text.unwrap();
        assert!(code == ErrorCode::InvalidRequest && text.contains(words), "{code}: {text}");
        assert!(!text.contains("hunter"));
    }
    let next = site.write("key-2", &site.authority.issue("broker", 3000));
    let changes = [&format!("{KEY_STORE}={next}"), "listener.name.ssl.ssl.key.password=hunter3"];
    assert_eq!(set(&changes).0, ErrorCode::None);
    let second =
        eventually("the change", || Some(site.shown(broker.address)).filter(|it| *it != first));

    let mut request = requests::describe_configs(BROKER, &["1"], None);
    request.include_synonyms = true;
    let told: DescribeConfigsResponse = admin.call(&describe_configs::API, 4, &request);
    let told = format!("{told:?} {} {:?}", broker.get("/metrics").1, broker.lines_with(""));
    assert!(told.contains("key-2") && !told.contains("hunter"));

    broker.restart(Signal::TERM);
    assert!(site.shown(broker.address) == second, "the setting holds from the first connection on");
}

#[test]
fn a_request_names_a_store_only_in_the_folders_that_the_node_has_chosen() {
    let [site, listed, foreign] = [(); 3].map(|()| Site::new());
    let broker = site.launch(&[("RINGLOG_TLS_DIRS", &listed.path(""))]).start();
    let mut admin = connect(broker.address, &site.user("a"));
    let store = site.authority.issue("broker", 3000);
    let outside = foreign.write("key", &store);
    let by_detour = site.path(&format!("{}{outside}", "../".repeat(20)));
    for setting in [KEY_STORE, "listener.name.ssl.ssl.truststore.location"] {
        // The refusal does not tell whether a file exists.
        for path in [&outside, &by_detour, &foreign.path("missing")] {
            let (code, text) = alter(&mut admin, BROKER, "1", &[&format!("{setting}={path}")]);
            assert!(text.is_some_and(|text| text.contains("--tls-dirs")), "{path}: {code}");
        }
    }
    let change = format!("{KEY_STORE}={}", listed.write("key", &store));
    assert_eq!(alter(&mut admin, BROKER, "1", &[&change]).0, ErrorCode::None);
}

#[test]
fn a_broker_does_not_start_without_the_store_that_a_request_has_given_it() {
    let site = Site::new();
    let launch = Launch { data: Some(site.path("data").into()), ..site.launch(&[]) };
    let mut broker = launch.clone().start();
    let store = site.authority.issue("broker", 3000);
    let change = format!("{KEY_STORE}={}", site.write("key-2", &store));
    let mut admin = connect(broker.address, &site.user("a"));
    assert_eq!(alter(&mut admin, BROKER, "1", &[&change]).0, ErrorCode::None);
    broker.stop(Signal::TERM);
    site.write("key-2", "garbage");
    let log = launch.refusal();
    assert!(log.contains("cannot use the TLS settings that were given to this broker"), "{log}");
    site.write("key-2", &store);
    broker.start_again();
}

#[test]
fn the_controller_listener_demands_a_certificate_also_while_it_founds_its_cluster() {
    let site = Site::new();
    let at = free_ports(2);
    let listeners = format!("CONTROLLER://{at}");
    let own = format!("1@{at}");
    let with_absent = format!("{own},2@127.0.0.1:{}", at.port() + 1);
    for voters in [with_absent, own] {
        let mut launch = site.launch(&[
            ("KAFKA_PROCESS_ROLES", "controller"),
            ("KAFKA_NODE_ID", "1"),
            ("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
            ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "CONTROLLER:SSL"),
            ("KAFKA_LISTENER_NAME_CONTROLLER_SSL_CLIENT_AUTH", "required"),
            ("KAFKA_LISTENERS", &listeners),
            ("KAFKA_CONTROLLER_QUORUM_VOTERS", &voters),
        ]);
        launch.flags = "";
        let node = launch.start_unready();
        await_line(&node, if voters.contains(',') { "no cluster yet" } else { "serving" });
        assert!(is_served(at, &site.user("broker")));
        assert!(!is_served(at, &site.authority.client(None)));
        await_line(&node, "has shown no certificate");
        let mut plain = Client::connect(at);
        plain.stream.write_all(&api_versions_frame()).unwrap();
        await_close(plain);
        await_line(&node, "does not speak TLS");
    }
}

#[test]
fn a_certificate_of_version_1_is_an_authority_only_if_it_is_self_signed() {
    let site = Site::new();
    let (leaf, of_leaf) = version_1_and_its_offspring("another", "eve");
    let (root, of_root) = version_1_and_its_offspring("old", "old");
    site.write("trust", &(site.authority.pem() + &leaf + &root));
    let broker = site.launch(&[REQUIRED]).start();
    assert!(is_served(broker.address, &site.authority.client(Some(&of_root))));
    assert!(!is_served(broker.address, &site.authority.client(Some(&of_leaf))));
}

#[test]
fn a_certificate_that_only_java_accepts_shows_in_health() {
    let site = Site::new();
    let broker = site.launch(&[REQUIRED, OPEN_HEALTH]).start();
    let client = site.authority.client(Some(&site.authority.subordinate("app").key_store()));
    eventually("a warning", || {
        assert!(!is_served(broker.address, &client));
        let (status, health) = broker.get("/health");
        (status == 200 && health.contains("CA:TRUE")).then_some(())
    });
}

#[test]
fn a_certificate_of_version_1_is_verified_like_any_other() {
    let site = Site::new();
    let authority = &site.authority;
    site.write("key", &authority.issue_version_1("test", "localhost"));
    let broker = site.launch(&[REQUIRED]).start();
    let eve = authority.issue_version_1("test", "eve");
    let middle = authority.subordinate("middle");
    for (case, store, is_accepted) in [
        ("signed by the authority", eve.clone(), true),
        ("through a chain", middle.issue_version_1("middle", "a") + &middle.pem(), true),
        ("signed with another key", Authority::new("test").issue_version_1("test", "a"), false),
        ("as an issuer", offspring("eve", rcgen::KeyPair::from_pem(&eve).unwrap()) + &eve, false),
    ] {
        let client = authority.client(Some(&store));
        assert_eq!(is_served(broker.address, &client), is_accepted, "{case}");
    }
    site.write("key", &authority.issue_version_1("test", "elsewhere"));
    let misnamed = site.launch(&[]).start();
    assert!(handshake(misnamed.address, &authority.client(None)).is_err());
}

#[test]
fn nodes_replicate_with_the_certificates_of_the_usual_recipes_or_do_not_start() {
    let site = Site::new();
    let mut cluster = Cluster::new();
    let prepare = |cluster: &mut Cluster, id: u16, store: String| {
        let [outside, inside] = [id, id + 3].map(|it| cluster.address(it));
        cluster.listen = Some(format!("PLAINTEXT://{outside},SSL://{inside}"));
        cluster.settings = vec![
            "listener.security.protocol.map=CONTROLLER:SSL".into(),
            "listener.name.controller.ssl.enabled.protocols=TLSv1.2".into(),
            "inter.broker.listener.name=SSL".into(),
            "ssl.client.auth=required".into(),
            "ssl.endpoint.identification.algorithm=".into(),
            format!("ssl.keystore.location={}", site.write(&id.to_string(), &store)),
            format!("ssl.truststore.location={}", site.path("trust")),
        ];
    };
    prepare(&mut cluster, 1, site.authority.subordinate("node").key_store());
    for words in ["check", ""] {
        let (code, out, error) = outputs(&mut cluster.command(words, 1, &[1, 2]));
        assert!(code != 0 && (out + &error).contains("openssl x509 -req"), "{error}");
    }
    // `openssl x509 -req` makes the first kind, and `openssl req -x509` the second.
    let stores = [site.authority.issue_version_1("test", "node"), site.authority.key_store()];
    for (id, store) in (1..).zip(stores) {
        prepare(&mut cluster, id, store);
        cluster.start(id, &[1, 2]);
    }
    cluster.await_healthy(2);
    cluster.cli(1).out("topic create t --partitions 1 --config min.insync.replicas=2");
    cluster.cli(1).feed("produce t", b"on both nodes\n");
}

#[test]
fn a_request_for_a_setting_that_no_listener_would_obey_is_refused() {
    let site = Site::new();
    let broker = site.launch(&[]).start();
    let mut admin = connect(broker.address, &site.user("a"));
    let store = format!("ssl.truststore.location={}", site.path("trust"));
    for (change, words) in [
        ("listener.name.ssl.ssl.principal.mapping.rules=DEFAULT".into(), "dynamically"),
        ("ssl.principal.mapping.rules=DEFAULT".into(), "dynamically"),
        (format!("listener.name.SSL.{store}"), "in lower case"),
        (format!("listener.name.sssl.{store}"), "names no listener with TLS. This node has: ssl."),
    ] {
        let (code, text) = alter(&mut admin, BROKER, "1", &[&change]);
        let text = text.unwrap_or_default();
        assert!(code == ErrorCode::InvalidRequest && text.contains(words), "{change}: {text}");
    }
    let change = format!("listener.name.ssl.{store}");
    assert_eq!(alter(&mut admin, BROKER, "1", &[&change]).0, ErrorCode::None);
}

#[test]
#[ignore = "takes seconds"]
fn a_restarted_controller_does_not_trust_an_authority_that_a_request_has_removed() {
    let site = Site::new();
    let removed = Authority::new("removed");
    let at = free_ports(2);
    let narrow = site.write("narrow", &site.authority.pem());
    site.write("trust", &(site.authority.pem() + &removed.pem()));
    let stranger = site.authority.client(Some(&removed.issue("admin", 3000)));
    let voters = format!("1@{at},2@127.0.0.1:{}", at.port() + 1);
    let start = |id: u8| {
        let launch = site.launch(&[
            ("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
            ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "SSL:SSL,CONTROLLER:SSL"),
            REQUIRED,
        ]);
        let flags = format!("--shards 1 --memory 64M --node-id {id} --voters {voters}").leak();
        Launch { flags, data: Some(site.path(&id.to_string()).into()), ..launch }.start_unready()
    };
    let both = [1, 2].map(start);
    eventually("a cluster", || both.iter().all(|it| it.get("/ready").0 == 200).then_some(()));
    assert!(is_served(at, &stranger));
    let change = format!("listener.name.controller.ssl.truststore.location={narrow}");
    let mut admin = connect(both[0].address, &site.user("a"));
    eventually("the change", || {
        alter(&mut admin, BROKER, "1", &[&change]).0.is_none().then_some(())
    });
    eventually("the end of the trust", || (!is_served(at, &stranger)).then_some(()));
    drop(both);

    // Without the second voter, the node's broker never registers.
    let _alone = start(1);
    eventually("the controller's port", || TcpStream::connect(at).ok());
    assert!(!is_served(at, &stranger));
    assert!(is_served(at, &site.user("a")));
}

#[test]
fn a_check_warns_of_open_listeners_and_of_old_certificates() {
    let site = Site::new();
    let check = |settings: &str| {
        let file = format!(
            "log.dirs={}\nssl.keystore.location={}\nssl.truststore.location={}\n{settings}",
            site.path("data"),
            site.path("key"),
            site.path("trust")
        );
        let file = site.write("s.properties", &file);
        let (_, out, _) = outputs(ringlog("check --shards 1 --config").arg(file));
        assert!(out.contains("would run"), "{out}");
        out.lines().filter(|line| line.starts_with("warn")).collect::<Vec<_>>().join("\n")
    };
    assert_eq!(check("listeners=PLAINTEXT://127.0.0.1:1,SSL://:2\nssl.client.auth=required"), "");
    site.write("key", &site.authority.issue("broker", 2001));
    let warnings = check("listeners=PLAINTEXT://:1,SSL://:2");
    for words in ["neither encrypts nor authenticates", "without a certificate", "has expired"] {
        assert!(warnings.contains(words), "{warnings}");
    }
}
