//! Runs `ringlog` with configurations written for Apache Kafka: `server.properties` files and a
//! container's environment variables. The translation rules are tested in `broker/config`.

use std::fs;
use std::io::Read;
use std::net::{SocketAddr, TcpListener, TcpStream};

use ringlog_client::requests;
use ringlog_wire::api::describe_cluster::{self, DescribeClusterRequest, DescribeClusterResponse};
use ringlog_wire::api::describe_configs::{self, DescribeConfigsResponse};
use ringlog_wire::api::find_coordinator::{self, FindCoordinatorRequest, FindCoordinatorResponse};
use ringlog_wire::api::metadata::{self, MetadataRequest, MetadataResponse};

use crate::common::cli::{Cli, outputs, ringlog};
use crate::common::process::Program;
use crate::common::records::batch;
use crate::common::tls::{self, Authority};
use crate::common::{Client, Dir, TIMEOUT, eventually, free_ports};
use crate::configs::{BROKER, alter};

/// The settings common to all 3 sample files of Kafka 4.3, with `log.dirs` changed for the test.
const SAMPLE_COMMON: &str = "controller.quorum.bootstrap.servers=localhost:$CONTROLLER
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,\
SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL
num.network.threads=3
num.io.threads=8
socket.send.buffer.bytes=102400
socket.receive.buffer.bytes=102400
socket.request.max.bytes=104857600
log.dirs=data
num.partitions=1
num.recovery.threads.per.data.dir=2
offsets.topic.replication.factor=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
log.retention.hours=168
log.segment.bytes=1073741824
log.retention.check.interval.ms=300000
";

/// A working directory, and the free ports that `$ONE`, `$TWO` and `$CONTROLLER` stand for.
struct ConfigFixture {
    dir: Dir,
    one: u16,
    two: u16,
    controller: u16,
}

impl ConfigFixture {
    fn new() -> ConfigFixture {
        let dir = Dir::empty();
        let one = free_ports(3).port();
        ConfigFixture { dir, one, two: one + 1, controller: one + 2 }
    }

    /// Runs `ringlog` with a `server.properties` (if not empty), variables and arguments.
    fn run(&self, file: &str, variables: &str, arguments: &[&str]) -> Program {
        let ports = [("$ONE", self.one), ("$TWO", self.two), ("$CONTROLLER", self.controller)];
        let fill = |text: &str| {
            ports
                .iter()
                .fold(text.to_string(), |text, (name, port)| text.replace(name, &port.to_string()))
        };
        let mut command = ringlog("");
        command.current_dir(self.dir.path()).args(arguments.iter().map(|it| fill(it)));
        command.args("--shards 2 --cpus none --memory 128Mi --http-listen none".split(' '));
        if !file.is_empty() {
            fs::write(self.dir.path().join("server.properties"), fill(file)).unwrap();
            command.args(["--config", "server.properties"]);
        }
        command.envs(fill(variables).split_whitespace().map(|it| it.split_once('=').unwrap()));
        Program::spawn(&mut command, &self.dir.path().join("log"))
    }

    /// Like [`ConfigFixture::run`], and waits until the broker serves.
    fn serve(&self, file: &str, variables: &str, arguments: &[&str]) -> Program {
        let mut running = self.run(file, variables, arguments);
        running.await_logged("serving");
        running
    }

    /// Like [`ConfigFixture::run`], and returns what the program prints before it fails.
    fn refusal(&self, file: &str, variables: &str, arguments: &[&str]) -> String {
        self.run(file, variables, arguments).refusal()
    }

    /// Writes a file below the working directory.
    fn write(&self, path: &str, text: &str) {
        let path = self.dir.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text.replace("$ONE", &self.one.to_string())).unwrap();
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap()
    }
}

fn client(port: u16) -> Client {
    Client::connect(SocketAddr::from(([127, 0, 0, 1], port)))
}

fn all_metadata(port: u16) -> MetadataResponse {
    client(port).call(&metadata::API, 12, &MetadataRequest { topics: None, ..Default::default() })
}

/// Returns the only broker as `ID@HOST:PORT`. Asserts that Metadata, DescribeCluster and
/// FindCoordinator agree on it.
fn advertised(port: u16) -> String {
    let brokers = all_metadata(port).brokers;
    let [broker] = &brokers[..] else { panic!("{brokers:?}") };
    let expected = (broker.node_id, &broker.host, broker.port);
    let told: DescribeClusterResponse =
        client(port).call(&describe_cluster::API, 2, &DescribeClusterRequest::default());
    assert_eq!((told.brokers[0].broker_id, &told.brokers[0].host, told.brokers[0].port), expected);
    let request = FindCoordinatorRequest { key: "group".into(), ..Default::default() };
    let told: FindCoordinatorResponse = client(port).call(&find_coordinator::API, 3, &request);
    assert_eq!((told.node_id, &told.host, told.port), expected);
    format!("{}@{}:{}", broker.node_id, broker.host, broker.port)
}

/// Creates a topic with the broker's defaults. Returns its partition count and `retention.ms`.
fn new_topic(port: u16) -> (usize, String) {
    let topic = client(port).create("new", -1);
    assert_eq!(client(port).append(&topic, 0, batch(&[b"v"])), 0);
    let request = requests::describe_configs(2, &["new"], Some(&["retention.ms"]));
    let told: DescribeConfigsResponse = client(port).call(&describe_configs::API, 4, &request);
    let described = all_metadata(port).topics.into_iter().find(|it| it.topic_id == topic.id);
    (described.unwrap().partitions.len(), told.results[0].configs[0].value.clone().unwrap())
}

#[test]
fn a_server_properties_with_two_listeners_serves_both() {
    let file = "# SSL is named, but no listener uses it.
        process.roles=broker,controller
        node.id=7
        broker.rack=east
        controller.quorum.voters=7@localhost:$CONTROLLER
        controller.listener.names=CONTROLLER
        listeners=INSIDE://127.0.0.1:$ONE,\\
            OUTSIDE://:$TWO,\\
            CONTROLLER://127.0.0.1:$CONTROLLER
        advertised.listeners=INSIDE://127.0.0.1:$ONE,OUTSIDE://outside.example:443
        inter.broker.listener.name : INSIDE
        listener.security.protocol.map=CONTROLLER:PLAINTEXT,INSIDE:PLAINTEXT,\
        OUTSIDE:PLAINTEXT,SSL:SSL
        log.dirs=data/kafka
        num.io.threads=8
        log.retention.hours=336";
    let place = ConfigFixture::new();
    let _running = place.serve(file, "", &[]);
    assert_eq!(advertised(place.one), format!("7@127.0.0.1:{}", place.one));
    assert_eq!(advertised(place.two), "7@outside.example:443");
    assert_eq!(all_metadata(place.one).brokers[0].rack.as_deref(), Some("east"));
    assert_eq!(new_topic(place.two), (1, "1209600000".into()));
    assert!(place.dir.path().join("data/kafka/new-0").is_dir());
    assert!(place.log().contains("server.properties:14: num.io.threads: has no effect"));
}

#[test]
fn the_variables_of_a_container_configure_the_broker() {
    let variables = "KAFKA_NODE_ID=3 KAFKA_PROCESS_ROLES=broker,controller
        KAFKA_CONTROLLER_QUORUM_VOTERS=3@localhost:$CONTROLLER
        KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER
        KAFKA_LISTENERS=PLAINTEXT://:$ONE,CONTROLLER://:$CONTROLLER
        KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:$ONE
        KAFKA_LOG_DIRS=data/kafka KAFKA_LOG_RETENTION_HOURS=-1 KAFKA_NUM_PARTITIONS=6
        KAFKA_HEAP_OPTS=-Xmx1G KAFKA_PORT=tcp://127.0.0.1:9092 CLUSTER_ID=4L6g3nShT-eMCtK--X86sw";
    let place = ConfigFixture::new();
    let running = place.serve("", variables, &[]);
    assert_eq!(advertised(place.one), format!("3@localhost:{}", place.one));
    assert_eq!(new_topic(place.one), (6, "-1".into()));
    assert_eq!(all_metadata(place.one).cluster_id.as_deref(), Some("4L6g3nShT-eMCtK--X86sw"));
    assert!(place.dir.path().join("data/kafka/new-5").is_dir());
    assert!(!place.log().contains("KAFKA_"), "{}", place.log());
    drop(running);

    let log = place.refusal("", &variables.replace("=4L6g", "=5L6g"), &[]);
    assert!(log.contains("KAFKA_LOG_DIRS data/kafka: it belongs to cluster 4L6g"), "{log}");
}

#[test]
fn ringlogs_flags_and_variables_win_over_kafkas() {
    let place = ConfigFixture::new();
    let file = "node.id=1\nlog.dirs=file\nlisteners=PLAINTEXT://:$TWO";
    let variables = "KAFKA_NODE_ID=2 RINGLOG_NODE_ID=3 KAFKA_LOG_DIRS=variable";
    let _running = place.serve(file, variables, &["--listen", ":$ONE", "--advertised-host", "h"]);
    assert_eq!(advertised(place.one), format!("3@h:{}", place.one));
    assert!(place.dir.path().join("variable").is_dir());
}

#[test]
fn kafkas_sample_of_a_combined_node_starts_a_single_node() {
    let file = "process.roles=broker,controller\nnode.id=1\ninter.broker.listener.name=PLAINTEXT
        listeners=PLAINTEXT://:$ONE,CONTROLLER://:$CONTROLLER
        advertised.listeners=PLAINTEXT://localhost:$ONE,CONTROLLER://localhost:$CONTROLLER";
    let place = ConfigFixture::new();
    let _running = place.serve(&format!("{SAMPLE_COMMON}{file}"), "", &[]);
    assert_eq!(advertised(place.one), format!("1@localhost:{}", place.one));
}

#[test]
fn a_broker_joins_a_combined_node_that_is_the_only_voter() {
    for quorum in ["voters=1@", "bootstrap.servers="] {
        let common = format!(
            "controller.quorum.{quorum}127.0.0.1:$CONTROLLER\ncontroller.listener.names=CONTROLLER
            log.dirs=data\ndefault.replication.factor=2\n"
        );
        let combined = format!(
            "{common}process.roles=broker,controller\nnode.id=1
            listeners=PLAINTEXT://127.0.0.1:$ONE,CONTROLLER://127.0.0.1:$CONTROLLER"
        );
        let broker = "process.roles=broker\nnode.id=2\nlisteners=PLAINTEXT://127.0.0.1:$ONE";
        let first = ConfigFixture::new();
        let second = ConfigFixture { controller: first.controller, ..ConfigFixture::new() };
        let running = first.serve(&combined, "", &[]);
        let _running = second.serve(&format!("{common}{broker}"), "", &[]);
        eventually("a topic", || client(first.one).try_create("t", 1).ok());
        drop(running);
        let running = first.serve(&combined, "", &[]);
        assert_eq!(all_metadata(first.one).topics[0].partitions[0].replica_nodes.len(), 2);
        drop(running);

        fs::remove_dir_all(first.dir.path().join("data/__cluster_metadata-0")).unwrap();
        assert!(first.refusal(&combined, "", &[]).contains("is missing or has no records"));
    }
}

#[test]
fn kafkas_sample_of_a_broker_asks_the_controller_and_does_not_serve_alone() {
    let file = "process.roles=broker\nnode.id=2\ninter.broker.listener.name=PLAINTEXT
        listeners=PLAINTEXT://localhost:$ONE\nadvertised.listeners=PLAINTEXT://localhost:$ONE";
    let place = ConfigFixture::new();
    let controller = TcpListener::bind(("127.0.0.1", place.controller)).unwrap();
    controller.set_nonblocking(true).unwrap();
    let _running = place.run(&format!("{SAMPLE_COMMON}{file}"), "", &[]);
    let (mut connection, _) = eventually("a call to the controller", || controller.accept().ok());
    connection.set_read_timeout(Some(TIMEOUT)).unwrap();
    connection.read_exact(&mut [0; 8]).expect("a request");
    assert!(TcpStream::connect(("127.0.0.1", place.one)).is_err(), "{}", place.log());
}

#[test]
fn kafkas_sample_of_a_controller_runs_once_it_names_its_voters() {
    let file = "process.roles=controller\nnode.id=1\nlisteners=CONTROLLER://:$CONTROLLER
        advertised.listeners=CONTROLLER://localhost:$CONTROLLER\n";
    let place = ConfigFixture::new();
    let file = format!("{file}{SAMPLE_COMMON}");
    let _running = place.run(&file, "", &[]);
    eventually("the advice", || place.log().contains("To found a new cluster, give").then_some(()));

    let place = ConfigFixture::new();
    let _running =
        place.serve(&file, "KAFKA_CONTROLLER_QUORUM_VOTERS=1@localhost:$CONTROLLER", &[]);
    eventually("the election", || place.log().contains("is the active controller").then_some(()));
}

#[test]
fn a_start_and_a_check_report_all_problems_and_create_nothing() {
    let place = ConfigFixture::new();
    let file = "listeners=TLS://:$ONE\nlog.dirs=a,a";
    for arguments in [&[][..], &["check"]] {
        let log = place.refusal(file, "KAFKA_NUM_PARTITIONS=0 RINGLOG_LOG=a=[", arguments);
        let mut places: Vec<_> = log.lines().map(|line| line.split(": ").nth(1).unwrap()).collect();
        places.sort();
        let file = ["server.properties:1", "server.properties:2"];
        assert_eq!(places, ["KAFKA_NUM_PARTITIONS", "RINGLOG_LOG", file[0], file[1]], "{log}");
        let log = place.refusal("", "", &[arguments, &["--data-dir", "a,a"]].concat());
        assert!(log.starts_with("ringlog: --data-dir: ") && log.contains("twice"), "{log}");
    }
    assert_eq!(fs::read_dir(place.dir.path()).unwrap().count(), 2, "only the file and the log");
}

#[test]
fn settings_of_share_and_streams_groups_that_kafka_refuses_are_refused() {
    for (file, problem) in [
        ("group.share.session.timeout.ms=10000", "min.session.timeout.ms must not exceed"),
        ("group.streams.num.standby.replicas=3", "exceed group.streams.max.standby.replicas"),
        ("group.share.max.share.sessions=10", "group.share.max.size must not exceed"),
        ("group.share.assignors=sticky", "simple"),
        ("group.coordinator.rebalance.protocols=consumer", "must contain classic"),
        (
            "group.streams.min.session.timeout.ms=1\ngroup.streams.session.timeout.ms=5000",
            "heartbeat.interval.ms must be below",
        ),
    ] {
        let log = ConfigFixture::new().refusal(file, "", &[]);
        assert!(log.contains(problem), "{file}: {log}");
    }
}

#[test]
fn a_lower_limit_above_its_upper_limit_is_refused() {
    let log = ConfigFixture::new().refusal("group.max.session.timeout.ms=10", "", &[]);
    let problem = "group.min.session.timeout.ms must not exceed group.max.session.timeout.ms";
    assert!(log.contains("server.properties:1") && log.contains(problem), "{log}");
}

#[test]
fn a_node_with_a_bucket_refuses_the_encryption_of_a_plugin() {
    let place = ConfigFixture::new();
    let bucket = place.dir.path().join("bucket");
    fs::create_dir(&bucket).unwrap();
    let common = format!(
        "listeners=PLAINTEXT://127.0.0.1:$ONE\nlog.dirs=data\nringlog.remote.storage=file://{}\n",
        bucket.display()
    );
    for asked in [
        "rsm.config.encryption.enabled=true",
        "rsm.config.storage.s3.sse.kms.key.id=key",
        "own.encryption.enabled=true\nremote.log.storage.manager.impl.prefix=own.",
    ] {
        let log = place.refusal(&format!("{common}{asked}"), "", &[]);
        assert!(log.contains("server.properties:4") && log.contains("does not encrypt"), "{log}");
    }
    let _running = place.serve(&format!("{common}rsm.config.encryption.enabled=false"), "", &[]);
    let told = alter(&mut client(place.one), BROKER, "", &["rsm.config.encryption.enabled=true"]);
    assert!(!told.0.is_none());
}

/// The variables of Ringlog's image, with the working directory as its root.
const IMAGE: &str = concat!(
    "RINGLOG_KAFKA_IMAGE_ROOT=. RINGLOG_CONFIG=",
    env!("CARGO_MANIFEST_DIR"),
    "/deploy/container.toml"
);
const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

/// Asserts that only `ann` can write, and that her records are kept for ever.
fn assert_protected(place: &ConfigFixture) {
    let login = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN
        sasl.jaas.config={PLAIN_MODULE} username=\"ann\" password=\"secret\";"
    );
    place.write("ann.properties", &login);
    let as_ann = format!("--command-config {}/ann.properties", place.dir.path().display());
    let cli = Cli(format!("127.0.0.1:{}", place.one));
    cli.feed(&format!("produce t {as_ann}"), b"ann\n");
    assert_ne!(cli.run("produce t", b"stranger\n").0, 0);
    assert_eq!(cli.out(&format!("consume t {as_ann}")), "ann\n");
    let settings =
        cli.out(&format!("kafka-script kafka-configs --describe --all --topic t {as_ann}"));
    assert!(settings.contains("  retention.ms=-1 "), "{settings}");
}

#[test]
fn a_mounted_file_protects_the_broker_although_a_variable_names_the_directory() {
    let file = format!(
        "listeners=SASL_PLAINTEXT://127.0.0.1:$ONE\nsasl.enabled.mechanisms=PLAIN
        listener.name.sasl_plaintext.plain.sasl.jaas.config={PLAIN_MODULE} user_ann=\"secret\";
        log.retention.hours=-1\n"
    );
    let variables = format!("{IMAGE} KAFKA_LOG_DIRS=data");
    let place = ConfigFixture::new();
    place.write("mnt/shared/config/server.properties", &file);
    let _running = place.serve("", &variables, &[]);
    assert_protected(&place);
    assert!(place.dir.path().join("data/t-0").is_dir());

    // At the other places the start is refused, and the remedy keeps the protection.
    let place = ConfigFixture::new();
    place.write("etc/kafka/kafka.properties", &file);
    let log = place.refusal("", &variables, &[]);
    let remedy = log.split([' ', ',']).find(|word| word.starts_with("RINGLOG_CONFIG=")).unwrap();
    let _running = place.serve("", &format!("{variables} {remedy}"), &[]);
    assert_protected(&place);

    let place = ConfigFixture::new();
    place.write("bitnami/kafka/config/server.properties", &file);
    assert!(place.refusal("", &variables, &[]).contains("put that into the file first"));
    place.write("bitnami/kafka/config/server.properties", &format!("{file}log.dirs=data"));
    let _running = place.serve("", IMAGE, &[]);
    assert_protected(&place);
}

#[test]
fn bitnamis_users_stop_the_start_until_they_are_in_a_jaas_file() {
    let variables = format!(
        "{IMAGE} KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://127.0.0.1:$ONE KAFKA_CFG_LOG_DIRS=data
        KAFKA_CFG_LOG_RETENTION_HOURS=-1 KAFKA_CFG_SASL_ENABLED_MECHANISMS=PLAIN"
    );
    let place = ConfigFixture::new();
    let users = "KAFKA_CLIENT_USERS=ann KAFKA_CLIENT_PASSWORDS=secret";
    let log = place.refusal("", &format!("{variables} {users}"), &[]);
    assert!(log.contains("/bitnami/kafka/config/kafka_jaas.conf") && !log.contains("secret"));
    let jaas = format!("KafkaServer {{ {PLAIN_MODULE} user_ann=\"secret\"; }};");
    place.write("bitnami/kafka/config/kafka_jaas.conf", &jaas);
    let _running = place.serve("", &variables, &[]);
    assert_protected(&place);
}

#[test]
fn tls_that_would_accept_more_than_in_kafkas_image_stops_the_start() {
    let place = ConfigFixture::new();
    let authority = Authority::new("authority");
    let keys = authority.issue("broker", 2200);
    place.write("keys.pem", &keys);
    place.write("trust.pem", &authority.pem());
    let variables = "KAFKA_CFG_LISTENERS=SSL://127.0.0.1:$ONE KAFKA_CFG_LOG_DIRS=data
        KAFKA_CFG_SSL_KEYSTORE_LOCATION=keys.pem KAFKA_CFG_SSL_KEYSTORE_TYPE=PEM
        KAFKA_CFG_SSL_TRUSTSTORE_LOCATION=trust.pem KAFKA_CFG_SSL_TRUSTSTORE_TYPE=PEM";
    let log = place.refusal("", variables, &[]);
    assert!(log.starts_with("ringlog: KAFKA_CFG_SSL_CLIENT_AUTH: "), "{log}");
    let variables = format!("{variables} KAFKA_CFG_SSL_CLIENT_AUTH=required");
    let option = "JAVA_TOOL_OPTIONS=-Djavax.net.ssl.trustStorePassword=hush";
    let log = place.refusal("", &format!("{variables} {option}"), &[]);
    assert!(log.contains("-Djavax.net.ssl.trustStorePassword ") && !log.contains("hush"), "{log}");

    let _running = place.serve("", &variables, &[]);
    let address = SocketAddr::from(([127, 0, 0, 1], place.one));
    tls::connect(address, &authority.client(Some(&keys))).create("t", 1);
    place.write(
        "stranger.properties",
        "security.protocol=SSL\nssl.truststore.type=PEM\nssl.truststore.location=trust.pem",
    );
    let mut stranger =
        Cli(address.to_string()).command("topic list --command-config stranger.properties");
    let (code, _, error) = outputs(stranger.current_dir(place.dir.path()));
    assert!(code != 0 && error.to_lowercase().contains("certificate"), "{error}");
}
