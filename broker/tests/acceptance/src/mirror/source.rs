//! A cluster of Apache Kafka in any release, to be mirrored.
//!
//! Each broker has a plain listener for the suite's own clients, which are super users. The mirror
//! has to use the other listener, with TLS and a login.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use ringlog_client::{Admin, BootstrapServers};
use ringlog_testkit::kafka::{self, Kafka};
use ringlog_testkit::process::{self, Plan, Server};
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, eventually, free_ports};

use super::Tools;
use crate::authority::Authority;
use crate::cluster::harness::{SMALL_JVM, comma_separated, require, words};

/// The password of the user `mirror`, which must appear nowhere in Ringlog.
pub const PASSWORD: &str = "a-very-secret-word";
const KEYS_FOLDER: &str = "source-keys";
const LOGIN_FILE: &str = "mirror.properties";
const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const CLUSTER_ID: &str = "c291cmNlLW9mLW1pcnJvcg";

/// The ports of a node, counted from its first.
#[derive(Clone, Copy)]
enum Port {
    Clients,
    Secured,
    /// For the controller, or for ZooKeeper.
    Quorum,
}
const PORTS_PER_NODE: u16 = 3;

/// What a source is like.
pub struct SourcePlan<'a> {
    pub release: &'a str,
    pub nodes: u16,
    pub ip: IpAddr,
    /// Whether the brokers get the JVM that Kafka recommends, and not a small one.
    pub is_measured: bool,
}

impl SourcePlan<'_> {
    /// One small node of the current release.
    pub const SINGLE: SourcePlan<'static> = SourcePlan {
        release: kafka::VERSION,
        nodes: 1,
        ip: IpAddr::V4(std::net::Ipv4Addr::LOCALHOST),
        is_measured: false,
    };

    fn has_zookeeper(&self) -> bool {
        self.release.starts_with("2.")
    }
}

pub struct Source<'a> {
    brokers: BTreeMap<u16, Server>,
    zookeeper: Option<Server>,
    plan: SourcePlan<'a>,
    kafka: Kafka,
    first_port: u16,
    authority: Authority,
    folder: TemporaryFolder,
}

/// The path of the file into which [`Source::flags`] writes the mirror's login.
pub fn login_file(workspace: &Workspace) -> Result<String, Failure> {
    let folder = TemporaryFolder::path_in(&std::path::absolute(workspace.work())?, KEYS_FOLDER);
    Ok(folder.join(LOGIN_FILE).display().to_string())
}

pub fn admin(at: &str) -> Result<Admin, Failure> {
    Ok(Admin::connect(&BootstrapServers::new(at))?)
}

impl<'a> Source<'a> {
    /// Starts the cluster, and gives the user `mirror` the rights that the guide lists.
    pub fn start(tools: &Tools<'_>, plan: SourcePlan<'a>) -> Result<Source<'a>, Failure> {
        let work = tools.workspace.work();
        let mut source = Source {
            brokers: BTreeMap::new(),
            zookeeper: None,
            kafka: Kafka::fetch_version(tools.workspace, plan.release)?,
            first_port: free_ports((plan.nodes * PORTS_PER_NODE).into()).port(),
            authority: Authority::new(work, KEYS_FOLDER)?,
            folder: TemporaryFolder::new(work, "source")?,
            plan,
        };
        source.authority.issue("source", &format!("IP:{}", source.plan.ip))?;
        if source.plan.has_zookeeper() {
            source.start_zookeeper()?;
        }
        for id in 1..=source.plan.nodes {
            source.spawn(id)?;
        }
        source.await_brokers()?;
        let allow = "acl add --allow-principal User:mirror";
        let at = &source.bootstrap();
        tools.ringlog(at, &format!("{allow} --topic * --operation Read"))?;
        tools.ringlog(at, &format!("{allow} --topic * --operation DescribeConfigs"))?;
        tools.ringlog(at, &format!("{allow} --group * --operation Describe"))?;
        tools.ringlog(at, &format!("{allow} --group * --operation DescribeConfigs"))?;
        tools.ringlog(at, &format!("{allow} --cluster --operation Describe"))?;
        tools.ringlog(at, &format!("{allow} --cluster --operation DescribeConfigs"))?;
        Ok(source)
    }

    fn address(&self, id: u16, port: Port) -> SocketAddr {
        (self.plan.ip, self.first_port + (id - 1) * PORTS_PER_NODE + port as u16).into()
    }

    /// The addresses of the running brokers, for the suite's own clients.
    pub fn bootstrap(&self) -> String {
        comma_separated(self.brokers.keys().map(|id| self.address(*id, Port::Clients)))
    }

    /// The address of the first broker, for the suite's own clients.
    pub fn first_address(&self) -> SocketAddr {
        self.address(1, Port::Clients)
    }

    /// The first broker's listener with TLS and a login.
    pub fn secured_address(&self) -> SocketAddr {
        self.address(1, Port::Secured)
    }

    /// The lines of a client's properties file that trust this listener.
    pub fn tls_settings(&self) -> String {
        format!(
            "security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location={}\n",
            self.authority.file("ca.pem")
        )
    }

    /// The PEM file with the listener's key and certificate.
    pub fn key_file(&self) -> String {
        self.authority.file("source.pem")
    }

    /// The flags of `ringlog mirror create` that lead here.
    pub fn flags(&self) -> Result<String, Failure> {
        let address = self.secured_address();
        let login = format!(
            "bootstrap.servers={address}\n{}sasl.mechanism=PLAIN\n\
             sasl.jaas.config={PLAIN} username=\"mirror\" password=\"{PASSWORD}\";\n",
            self.tls_settings()
        );
        let file = self.authority.write(LOGIN_FILE, &login)?;
        Ok(format!("--source {address} --source-config {file}"))
    }

    /// Runs `kafka-configs` on the users in ZooKeeper, and returns what it prints.
    pub fn configure_users(&self, flags: &str) -> Result<String, Failure> {
        let zookeeper = self.address(1, Port::Quorum);
        let line = format!("--zookeeper {zookeeper} --entity-type users {flags}");
        process::output_of(self.kafka.tool("kafka.admin.ConfigCommand").args(words(&line)))
    }

    pub fn release(&self) -> &str {
        self.plan.release
    }

    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub fn data(&self, id: u16) -> PathBuf {
        self.folder().join(format!("data-{id}"))
    }

    /// Starts a class of Kafka's jars, without waiting for it.
    fn java(&self, name: &str, arguments: &[&str], address: SocketAddr) -> Result<Server, Failure> {
        let mut command = if self.plan.is_measured {
            kafka::broker_words(self.plan.nodes.into())?
        } else {
            words(SMALL_JVM).into_iter().map(String::from).collect()
        };
        command.push("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn".into());
        command.extend(["-cp".into(), self.kafka.class_path()]);
        command.extend(arguments.iter().map(ToString::to_string));
        let log = self.folder().join(format!("{name}.log"));
        Server::spawn(Plan { name, command, cpus: "", address, log })
    }

    fn start_zookeeper(&mut self) -> Result<(), Failure> {
        let address = self.address(1, Port::Quorum);
        let arguments = format!(
            "-Dzookeeper.admin.enableServer=false org.apache.zookeeper.server.ZooKeeperServerMain \
             {} {}/zookeeper",
            address.port(),
            self.folder().display()
        );
        let server = self.java("zookeeper", &words(&arguments), address)?;
        self.zookeeper.insert(server).await_port()
    }

    fn settings(&self, id: u16) -> Result<String, Failure> {
        // Kafka 2.8 reads a key without a password only from the settings themselves.
        let inline = |name| -> Result<String, Failure> {
            Ok(std::fs::read_to_string(self.authority.file(name))?.replace('\n', "\\n"))
        };
        let replicas = self.plan.nodes;
        let listeners = format!(
            "PLAINTEXT://{},SASL_SSL://{}",
            self.address(id, Port::Clients),
            self.address(id, Port::Secured)
        );
        let mut lines = vec![
            format!("log.dirs={}", self.data(id).display()),
            format!("advertised.listeners={listeners}"),
            "ssl.keystore.type=PEM".into(),
            format!("ssl.keystore.key={}", inline("new.key")?),
            format!("ssl.keystore.certificate.chain={}", inline("new.crt")?),
            "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512".into(),
            "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=\
             org.apache.kafka.common.security.scram.ScramLoginModule required;"
                .into(),
            format!(
                "listener.name.sasl_ssl.plain.sasl.jaas.config={PLAIN} user_mirror=\"{PASSWORD}\";"
            ),
            "super.users=User:ANONYMOUS".into(),
            format!("default.replication.factor={replicas}"),
            format!("offsets.topic.replication.factor={replicas}"),
            format!("transaction.state.log.replication.factor={replicas}"),
            "transaction.state.log.min.isr=1".into(),
            format!("share.coordinator.state.topic.replication.factor={replicas}"),
            "share.coordinator.state.topic.min.isr=1".into(),
            "share.coordinator.state.topic.num.partitions=1".into(),
            "offsets.topic.num.partitions=3".into(),
            "transaction.state.log.num.partitions=3".into(),
            "group.initial.rebalance.delay.ms=0".into(),
            "log.cleaner.backoff.ms=500".into(),
            "log.cleaner.dedupe.buffer.size=4194304".into(),
        ];
        if self.plan.has_zookeeper() {
            lines.extend([
                format!("broker.id={id}"),
                format!("listeners={listeners}"),
                format!("zookeeper.connect={}", self.address(1, Port::Quorum)),
                "authorizer.class.name=kafka.security.authorizer.AclAuthorizer".into(),
            ]);
        } else {
            let voter = |id| format!("{id}@{}", self.address(id, Port::Quorum));
            lines.extend([
                format!("node.id={id}"),
                format!("listeners={listeners},CONTROLLER://{}", self.address(id, Port::Quorum)),
                format!("controller.quorum.voters={}", comma_separated((1..=replicas).map(voter))),
                "process.roles=broker,controller".into(),
                "controller.listener.names=CONTROLLER".into(),
                "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,\
                 CONTROLLER:PLAINTEXT"
                    .into(),
                "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
                    .into(),
            ]);
        }
        Ok(lines.join("\n"))
    }

    /// Starts a broker on its directory, without waiting for it.
    pub fn spawn(&mut self, id: u16) -> Result<(), Failure> {
        let file = self.folder().join(format!("{id}.properties"));
        process::write_file(&file, self.settings(id)?.as_bytes())?;
        let file = file.display().to_string();
        if !self.plan.has_zookeeper() && !self.data(id).exists() {
            let mut format = self.kafka.tool("kafka.tools.StorageTool");
            process::output_of(format.args(["format", "-t", CLUSTER_ID, "-c", &file]))?;
        }
        let address = self.address(id, Port::Clients);
        let server = self.java(&format!("kafka-{id}"), &["kafka.Kafka", &file], address)?;
        self.brokers.insert(id, server);
        Ok(())
    }

    /// Waits until all running brokers serve.
    pub fn await_brokers(&mut self) -> Result<(), Failure> {
        self.brokers.values_mut().try_for_each(Server::await_port)?;
        eventually(|| {
            let running = admin(&self.bootstrap())?.running_brokers()?;
            require(running.len() == self.brokers.len(), format!("only {running:?} serve"))
        })
    }

    pub fn kill(&mut self, id: u16) -> Result<(), Failure> {
        self.brokers.remove(&id).expect("the broker runs").kill()
    }
}
