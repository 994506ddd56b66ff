//! Starts, stops and queries the processes of a cluster.
//!
//! Node N listens on address N of the run's own /24 network, so that runs can go in parallel.
//! Broker ids start at 1 and controller ids at 101. Set `PERF_KEEP=1` to keep the nodes' files.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use ringlog_testkit::kafka::{CLUSTER_ID, Kafka};
use ringlog_testkit::load::Loadgen;
use ringlog_testkit::process::{Plan, Server};
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, http, kafka, process};
use ringlog_wire::Uuid;
use serde_json::{Value, json};

use super::cable::PeerNetwork;
use super::relay;
use super::sandbox::{self, Disk, Sandbox};
use super::secured::{self, Secrets};
use super::tools::{self, Tools};
use crate::prober::Prober;
use crate::s3;

/// The node id of the first controller.
pub const FIRST_CONTROLLER: u8 = 101;
const PORT: u16 = 9092;
/// The port of a controller that shares its process with a broker.
const COMBINED_PORT: u16 = 9093;
/// With [`Options::peer_network`], the port of a broker's listener for other brokers, and of the
/// relay through which they reach it.
const PEERS_PORT: u16 = 9094;
const RELAY_PORT: u16 = 9095;
/// With [`Options::has_distant_listener`], the port of that listener, and the one it advertises.
pub const DISTANT_PORT: u16 = 9096;
pub const DISTANT_RELAY_PORT: u16 = 9097;
/// The port of `/metrics`, `/health` and `/ready`.
const HTTP_PORT: u16 = 9644;
/// How long any awaited condition may take, on a machine that is busy with other runs.
const WAIT_MAX: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Kafka's default retention. Ringlog needs it set explicitly to take over an Apache directory.
pub const RETENTION: &str = "log.retention.hours=168";
/// Settings of all nodes.
const SETTINGS: [&str; 5] = [
    RETENTION,
    "default.replication.factor=3",
    "min.insync.replicas=2",
    "offsets.topic.num.partitions=3",
    "transaction.state.log.num.partitions=3",
];
/// Settings of controllers. Leaders move only when an experiment moves them, and metadata snapshots
/// come early.
const CONTROLLER_SETTINGS: [&str; 2] =
    ["auto.leader.rebalance.enable=false", "metadata.log.max.record.bytes.between.snapshots=5000"];
/// Settings of Apache nodes.
const APACHE_SETTINGS: [&str; 4] = [
    "controller.listener.names=CONTROLLER",
    "log.cleaner.dedupe.buffer.size=4194304",
    "controller.quorum.fetch.timeout.ms=6000",
    "initial.broker.registration.timeout.ms=120000",
];
/// JVM options for a quick start and a small memory footprint.
pub const SMALL_JVM: &str = "java -Xms128m -Xmx512m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 \
    -XX:-UsePerfData -XX:+UnlockDiagnosticVMOptions -XX:-BytecodeVerificationRemote";
const JVM_LOGGING: [&str; 3] =
    ["defaultLogLevel=warn", "showDateTime=true", "dateTimeFormat=HH:mm:ss.SSS"];

/// Which program a broker is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Kind {
    Ringlog,
    Kafka,
}

/// Where the controllers run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Quorum {
    /// In Apache Kafka processes of their own
    Apache,
    /// In Ringlog processes of their own
    Ringlog,
    /// In the processes of the brokers. The metadata log names the voters (kraft.version 1)
    Combined,
    /// In the processes of the brokers. The configuration names the voters (kraft.version 0)
    CombinedStatic,
}

impl Quorum {
    /// Whether each broker is also a controller.
    pub fn is_combined(self) -> bool {
        matches!(self, Quorum::Combined | Quorum::CombinedStatic)
    }
}

/// The nodes that a cluster starts with.
#[derive(Clone, clap::Args)]
pub struct Topology {
    /// Where the controllers run
    #[arg(long, default_value = "apache")]
    pub quorum: Quorum,
    /// The number of controllers, if they have processes of their own
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=9))]
    pub controllers: u8,
    /// The brokers, with ids from 1; topics have three replicas
    #[arg(long, value_delimiter = ',', default_value = "ringlog,ringlog,ringlog")]
    pub brokers: Vec<Kind>,
}

impl Topology {
    /// These brokers and one Apache controller.
    pub fn of(brokers: &[Kind]) -> Self {
        Self { quorum: Quorum::Apache, controllers: 1, brokers: brokers.to_vec() }
    }
}

/// What each broker may use.
#[derive(Clone, Copy)]
pub struct Resources {
    /// Ringlog's `--memory`, and Apache Kafka's heap.
    pub memory_mib: u32,
    /// Ringlog's `--shards`.
    pub shards: u8,
}

/// The machines that the Ringlog brokers seem to run on.
#[derive(Clone, Copy, Default, clap::Args)]
pub struct HostArguments {
    /// The shards of each broker [default: 1 or 2]
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=64))]
    pub shards: Option<u8>,
    /// Run all brokers as one ordinary user, with 8 MiB of locked memory (needs root)
    #[arg(long)]
    without_root: bool,
    /// Delay the packets between the brokers by this many milliseconds, one way
    #[arg(long)]
    delay_ms: Option<u64>,
}

impl HostArguments {
    /// The default options, with this user and this network.
    pub fn options(&self) -> Options {
        let delay = self.delay_ms.map(Duration::from_millis);
        Options {
            user: self.without_root.then(process::as_ordinary_user),
            peer_network: delay.map(|delay| PeerNetwork { delay, bottleneck: None }),
            ..Options::default()
        }
    }
}

/// How the nodes are run.
#[derive(Default)]
pub struct Options {
    /// Further settings of all nodes, as `key=value`.
    pub settings: Vec<&'static str>,
    /// Further flags of Ringlog nodes.
    pub flags: Vec<String>,
    /// Further settings of Apache nodes.
    pub apache_settings: Vec<&'static str>,
    /// The jars of the Apache nodes, if they differ from the tools' [`kafka::VERSION`].
    pub apache: Option<Kafka>,
    /// The release to format the cluster for, such as `3.3-IV3`. `None` means the newest.
    pub release: Option<&'static str>,
    /// The number of log directories that each broker has beside its data directory.
    pub further_log_dirs: usize,
    /// Each node has a `metadata.log.dir` that is none of its log directories.
    pub has_metadata_dir: bool,
    /// Each broker has a network namespace and a file system of its own.
    pub is_sandboxed: bool,
    /// Whether clients without a login may change the schema registry from other addresses.
    pub is_registry_open: bool,
    /// The combined Ringlog nodes of a sandbox reach each other by [`sandbox::name`]. Clients
    /// keep using fixed addresses.
    pub uses_names: bool,
    /// Brokers are set up for speed and not for a small footprint.
    pub is_benchmark: bool,
    /// What each broker may use, if the experiment depends on that.
    pub resources: Option<Resources>,
    /// Each broker has a second listener for clients, which advertises a relay of the caller's.
    pub has_distant_listener: bool,
    /// The Ringlog brokers that replicate with Fetch requests, and not over peer links.
    pub fetching: Vec<u8>,
    /// The distance between the brokers. Clients are not delayed. Without a sandbox, a relay delays
    /// their connections, but not those to the controllers.
    pub peer_network: Option<PeerNetwork>,
    /// The wrapper that runs the Ringlog nodes as another user.
    pub user: Option<String>,
    /// With these, all listeners of a sandboxed cluster use SASL_SSL and ACLs.
    pub secrets: Option<Rc<Secrets>>,
    /// The `ringlog` program that nodes start with, in place of the one under test.
    pub program: Option<PathBuf>,
    /// The S3 server whose bucket the Ringlog nodes use. They then choose their own cluster id, as
    /// a restore does.
    pub s3: Option<SocketAddr>,
    /// The folder that the Ringlog nodes use as their bucket, in place of an S3 server.
    pub bucket_folder: Option<PathBuf>,
    /// The size of a file system that only broker 1 gets. It needs [`sandbox::enter`].
    pub first_disk_bytes: Option<u64>,
}

/// A partition as a broker's Metadata response shows it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Partition {
    pub topic: String,
    pub index: u64,
    pub leader: Option<u8>,
    pub replicas: Vec<u8>,
    pub isr: Vec<u8>,
}

/// A running cluster. Its fields are dropped in this order: processes, mounts, files.
pub struct Cluster<'a> {
    /// The probing client, from [`Cluster::probe`] until the replicas are compared to their ends.
    pub prober: Option<Prober>,
    brokers: BTreeMap<u8, (Kind, Server)>,
    controllers: Vec<Server>,
    tools: Tools,
    sandbox: Option<Sandbox>,
    first_disk: Option<Disk>,
    folder: TemporaryFolder,
    quorum: Quorum,
    controller_ids: Vec<u8>,
    pub options: Options,
    /// The number of tool calls so far, used to pick the bootstrap broker round-robin.
    tool_calls: usize,
    pub workspace: &'a Workspace,
    pub kafka: Kafka,
    pub loadgen: Loadgen,
}

/// Starting and stopping.
impl<'a> Cluster<'a> {
    /// Starts all nodes and waits until the brokers serve clients.
    pub fn start(
        workspace: &'a Workspace,
        topology: &Topology,
        options: Options,
    ) -> Result<Self, Failure> {
        if topology.brokers.len() >= FIRST_CONTROLLER.into() {
            return Err("--brokers: too many".into());
        }
        let kafka = Kafka::fetch(workspace)?;
        let loadgen = Loadgen::new(workspace.binaries(), None);
        let folder = TemporaryFolder::new(&std::path::absolute(workspace.work())?, "cluster")?;
        let controller_ids = if topology.quorum.is_combined() {
            (1..).take(topology.brokers.len())
        } else {
            (FIRST_CONTROLLER..).take(topology.controllers.into())
        };
        let mut cluster = Self {
            prober: None,
            brokers: BTreeMap::new(),
            controllers: Vec::new(),
            tools: Tools::start(workspace, &kafka, folder.path())?,
            sandbox: options.is_sandboxed.then(Sandbox::new).transpose()?,
            first_disk: None,
            folder,
            quorum: topology.quorum,
            controller_ids: controller_ids.collect(),
            options,
            tool_calls: 0,
            workspace,
            kafka,
            loadgen,
        };
        let mount = |bytes| Disk::mount(&cluster.disk(1), bytes);
        cluster.first_disk = cluster.options.first_disk_bytes.map(mount).transpose()?;
        for id in cluster.controller_ids.clone().into_iter().filter(|id| *id >= FIRST_CONTROLLER) {
            if let Some(sandbox) = &cluster.sandbox {
                sandbox.add_controller(id)?;
            }
            let command = match topology.quorum {
                Quorum::Ringlog => cluster.ringlog_command(id),
                _ => cluster.apache_command(id)?,
            };
            cluster.controllers.push(cluster.spawn(id, command)?);
        }
        // Apache controllers need formatted directories, and so do the Ringlogs that vote with
        // them.
        let is_formatted = topology.quorum == Quorum::CombinedStatic
            || topology.quorum == Quorum::Combined && topology.brokers.contains(&Kind::Kafka);
        for (id, kind) in (1..).zip(&topology.brokers) {
            let disk = cluster.disk(id);
            if let Some(sandbox) = &mut cluster.sandbox {
                sandbox.add_broker(id, &disk, cluster.options.peer_network)?;
            }
            if is_formatted {
                cluster.apache_command(id)?;
            }
            if let (Some(delay), ip) = (cluster.relay_delay(), cluster.address(id).ip()) {
                relay::start((ip, RELAY_PORT).into(), (ip, PEERS_PORT).into(), delay)?;
            }
            cluster.spawn_broker(id, *kind)?;
        }
        for id in cluster.ids() {
            cluster.await_serving(id)?;
        }
        Ok(cluster)
    }

    /// Starts the probing client, unless no broker has a `/health`.
    pub fn probe(&mut self) -> Result<(), Failure> {
        let brokers = Vec::from_iter(self.ids().into_iter().map(|id| self.address(id)));
        let mut ringlogs = self.ids();
        ringlogs.retain(|id| self.kind(*id) == Kind::Ringlog);
        if ringlogs.is_empty() {
            return Ok(());
        }
        if self.quorum == Quorum::Ringlog {
            ringlogs.extend(&self.controller_ids);
        }
        let nodes = ringlogs.into_iter().map(|id| self.http_address(id)).collect();
        let properties = self.options.secrets.as_ref().map(|secrets| secrets.client("admin"));
        self.prober = Some(Prober::start(&brokers, nodes, properties.as_deref())?);
        Ok(())
    }

    /// Starts a broker on its existing directory. Returns the time until it serves clients.
    pub fn start_broker(&mut self, id: u8, kind: Kind) -> Result<Duration, Failure> {
        self.spawn_broker(id, kind)?;
        self.await_serving(id)
    }

    /// Sets the program of the Ringlog nodes that start from now on.
    pub fn use_program(&mut self, program: &Path) {
        self.options.program = Some(program.into());
    }

    /// Sets the resources of the brokers that start from now on.
    pub fn use_resources(&mut self, resources: Resources) {
        self.options.resources = Some(resources);
    }

    /// Sets the address at which the Ringlog nodes that start from now on reach the S3 server.
    pub fn use_s3(&mut self, endpoint: SocketAddr) {
        self.options.s3 = Some(endpoint);
    }

    /// Starts a broker without waiting for it.
    pub fn spawn_broker(&mut self, id: u8, kind: Kind) -> Result<(), Failure> {
        let mut command = self.sandbox.as_ref().map_or(Vec::new(), |it| it.command_prefix(id));
        command.extend(match kind {
            Kind::Ringlog => self.ringlog_command(id),
            Kind::Kafka => self.apache_command(id)?,
        });
        let server = self.spawn(id, command)?;
        self.brokers.insert(id, (kind, server));
        Ok(())
    }

    /// Starts a process with the log file of node `id`. The caller must stop the process.
    pub fn spawn(&self, id: u8, command: Vec<String>) -> Result<Server, Failure> {
        let log = self.folder().join(format!("node-{id}.log"));
        let name = &format!("node {id}");
        Server::spawn(Plan { name, command, cpus: "", address: self.address(id), log })
    }

    /// The command line of a Ringlog node. By default, even ids get two shards.
    pub fn ringlog_command(&self, id: u8) -> Vec<String> {
        let Resources { memory_mib, shards } = match self.options.resources {
            Some(resources) => resources,
            None if self.options.is_benchmark => Resources { memory_mib: 2048, shards: 1 },
            None => Resources { memory_mib: 512, shards: 2 - id % 2 },
        };
        let mut flags = format!("--node-id {id} --http-listen {}", self.http_address(id));
        if self.options.is_registry_open {
            flags += " --registry open";
        }
        if self.controller_ids.contains(&id) {
            let mut listen = self.controller_address(id);
            if self.options.uses_names {
                listen.set_ip(self.sandbox().named_address(id).into());
            }
            flags += &format!(" --voters {} --controller-listen {listen}", self.voters());
            flags.extend(CONTROLLER_SETTINGS.map(|it| format!(" --set {it}")));
        } else {
            flags += &format!(" --join {}", self.controller_addresses());
        }
        flags += &if id < FIRST_CONTROLLER {
            let has_one = self.listeners(id).len() == 1;
            let listen =
                if has_one { self.address(id).to_string() } else { self.bound_listeners(id) };
            format!(
                " --listen {listen} --shards {shards} --memory {memory_mib}M --cpus none \
                 --spin-micros 0"
            )
        } else {
            " --roles controller".into()
        };
        if self.options.fetching.contains(&id) {
            flags += " --replication fetch";
        }
        if self.options.s3.is_some() {
            flags += &format!(" --remote-storage {}", s3::URL);
        } else if self.options.release.is_some() || self.quorum != Quorum::Apache {
            flags += &format!(" --cluster-id {CLUSTER_ID}");
        }
        let mut command = self.options.s3.map_or(Vec::new(), s3::command_prefix);
        command.extend(self.options.user.iter().flat_map(|it| words(it)).map(String::from));
        command.push(self.program());
        command.extend(flags.split(' ').map(String::from).chain(self.options.flags.clone()));
        if let Some(folder) = &self.options.bucket_folder {
            command.extend(["--remote-storage".into(), format!("file://{}", folder.display())]);
        }
        command.extend(["--data-dir".into(), self.log_dirs(id).join(",")]);
        command.extend(self.settings(id).into_iter().flat_map(|it| ["--set".into(), it]));
        command
    }

    /// The path of the program that the Ringlog nodes run.
    pub fn program(&self) -> String {
        let under_test = self.workspace.binaries().join("ringlog");
        self.options.program.as_ref().unwrap_or(&under_test).display().to_string()
    }

    fn relay_delay(&self) -> Option<Duration> {
        self.options.peer_network.filter(|_| !self.options.is_sandboxed).map(|it| it.delay)
    }

    /// The listeners of a broker, as it binds them and as it advertises them.
    fn listeners(&self, id: u8) -> Vec<(&'static str, String, String)> {
        let address = self.address(id);
        let at = |port| format!("{}:{port}", address.ip());
        let name = if self.options.secrets.is_some() { secured::LISTENER } else { "PLAINTEXT" };
        let mut all = vec![(name, at(PORT), at(PORT))];
        if self.options.uses_names {
            let bound = format!("{}:{PEERS_PORT}", self.sandbox().named_address(id));
            all.push(("PEERS", bound, format!("{}:{PEERS_PORT}", sandbox::name(id))));
        } else if self.relay_delay().is_some() {
            all.push(("PEERS", at(PEERS_PORT), at(RELAY_PORT)));
        }
        if self.options.has_distant_listener {
            all.push(("DISTANT", at(DISTANT_PORT), at(DISTANT_RELAY_PORT)));
        }
        all
    }

    /// The value of `listeners`, without the controller's.
    fn bound_listeners(&self, id: u8) -> String {
        let all = self.listeners(id);
        comma_separated(all.iter().map(|(name, bound, _)| format!("{name}://{bound}")))
    }

    /// The settings for a broker's further listeners.
    fn listener_settings(&self, id: u8) -> Vec<String> {
        let all = if id < FIRST_CONTROLLER { self.listeners(id) } else { Vec::new() };
        if all.len() < 2 {
            return Vec::new();
        }
        let advertised = all.iter().map(|(name, _, advertised)| format!("{name}://{advertised}"));
        let names = all.iter().map(|(name, ..)| *name).chain(["CONTROLLER"]);
        let protocols = names.map(|name| format!("{name}:PLAINTEXT"));
        let mut settings = vec![
            format!("advertised.listeners={}", comma_separated(advertised)),
            format!("listener.security.protocol.map={}", comma_separated(protocols)),
        ];
        if all.iter().any(|(name, ..)| *name == "PEERS") {
            settings.push("inter.broker.listener.name=PEERS".into());
        }
        settings
    }

    fn settings(&self, id: u8) -> Vec<String> {
        let shared = SETTINGS.iter().chain(&self.options.settings).map(ToString::to_string);
        let secured = self.options.secrets.iter().flat_map(|secrets| secrets.settings());
        let metadata = format!("metadata.log.dir={}", self.disk(id).join("metadata").display());
        let metadata = self.options.has_metadata_dir.then_some(metadata);
        let mut settings = Vec::from_iter(shared.chain(secured).chain(metadata));
        settings.push(format!("broker.rack=rack-{id}"));
        settings.extend(self.listener_settings(id));
        settings
    }

    /// Writes an Apache node's configuration, formats its directory if it is new, and returns its
    /// command.
    fn apache_command(&mut self, id: u8) -> Result<Vec<String>, Failure> {
        let is_broker = id < FIRST_CONTROLLER;
        let mut roles = Vec::new();
        let mut listeners = Vec::new();
        if is_broker {
            roles.push("broker");
            listeners.push(self.bound_listeners(id));
        }
        if self.controller_ids.contains(&id) {
            roles.push("controller");
            listeners.push(format!("CONTROLLER://{}", self.controller_address(id)));
        }
        let is_dynamic = matches!(self.quorum, Quorum::Ringlog | Quorum::Combined);
        let mut settings = self.settings(id);
        settings.extend([
            format!("process.roles={}", roles.join(",")),
            format!("node.id={id}"),
            format!("listeners={}", listeners.join(",")),
            if is_dynamic {
                format!("controller.quorum.bootstrap.servers={}", self.controller_addresses())
            } else {
                format!("controller.quorum.voters={}", self.voters())
            },
            format!("log.dirs={}", self.log_dirs(id).join(",")),
        ]);
        settings.extend(
            APACHE_SETTINGS
                .iter()
                .chain(&CONTROLLER_SETTINGS)
                .chain(&self.options.apache_settings)
                .map(ToString::to_string),
        );
        let name = format!("node-{id}.properties");
        let file = self.folder().join(&name);
        process::write_file(&file, settings.join("\n").as_bytes())?;
        if !self.data(id).join("meta.properties").exists() {
            let mut flags = format!("-t {CLUSTER_ID} -c {name}");
            if let Some(release) = self.options.release {
                flags += &format!(" --release-version {release}");
            }
            if is_dynamic && self.controller_ids.contains(&id) {
                let voter =
                    |id: &u8| format!("{id}@{}:{}", self.controller_address(*id), Uuid([*id; 16]));
                flags += &format!(
                    " --initial-controllers {}",
                    comma_separated(self.controller_ids.iter().map(voter))
                );
            }
            let line = format!("format {flags}");
            match self.options.apache.as_ref().map(|it| it.tool(tools::STORAGE)) {
                Some(mut it) => {
                    process::output_of(it.current_dir(self.folder()).args(words(&line)))
                }
                None => self.tools.call(tools::STORAGE, &line),
            }?;
        }
        let mut command = match self.options.resources {
            Some(it) => vec!["java".into(), format!("-Xmx{}m", it.memory_mib)],
            None if is_broker && self.options.is_benchmark => kafka::broker_words(3)?,
            None => SMALL_JVM.split(' ').map(String::from).collect(),
        };
        command.extend(JVM_LOGGING.map(|it| format!("-Dorg.slf4j.simpleLogger.{it}")));
        let jars = self.options.apache.as_ref().unwrap_or(&self.kafka).class_path();
        command.extend(["-cp".into(), jars, "kafka.Kafka".into()]);
        command.push(file.display().to_string());
        Ok(command)
    }

    /// Waits until a broker serves clients, and returns how long that took.
    pub fn await_serving(&mut self, id: u8) -> Result<Duration, Failure> {
        self.wait_until(&format!("broker {id} serves"), |cluster| {
            TcpStream::connect_timeout(&cluster.address(id), POLL_INTERVAL)?;
            require(cluster.kind(id) == Kind::Kafka || cluster.is_ready(id), "/ready says no")?;
            require(node_ids(&cluster.metadata(id)?["brokers"]).contains(&id), "it is fenced")
        })
    }

    /// Shuts a broker down cleanly and returns how long that took. Ringlog must exit with status 0.
    pub fn stop_broker(&mut self, id: u8) -> Result<Duration, Failure> {
        self.check_alive()?;
        let began = Instant::now();
        self.brokers.remove(&id).expect("the broker runs").1.stop()?;
        Ok(began.elapsed())
    }

    /// Kills a broker with `kill -9`.
    pub fn kill_broker(&mut self, id: u8) -> Result<(), Failure> {
        self.check_alive()?;
        self.brokers.remove(&id).expect("the broker runs").1.kill()
    }

    /// Fails if a node has exited unexpectedly.
    pub fn check_alive(&mut self) -> Result<(), Failure> {
        let brokers = self.brokers.values_mut().map(|(_, server)| server);
        brokers.chain(&mut self.controllers).try_for_each(|server| server.check_alive())
    }

    /// Repeats `check` until it succeeds, and returns how long that took. Fails with its last error
    /// after [`WAIT_MAX`], or at once when a node dies.
    pub fn wait_until(
        &mut self,
        what: &str,
        mut check: impl FnMut(&mut Self) -> Result<(), Failure>,
    ) -> Result<Duration, Failure> {
        let began = Instant::now();
        loop {
            self.check_alive()?;
            match check(self) {
                Ok(()) => return Ok(began.elapsed()),
                Err(why) if began.elapsed() > WAIT_MAX => {
                    TemporaryFolder::keep_as_evidence();
                    return Err(format!("waited {WAIT_MAX:?} until {what}: {why}").into());
                }
                Err(_) => sleep(POLL_INTERVAL.max(began.elapsed() / 20)),
            }
        }
    }
}

/// Addresses, paths and processes of the nodes.
impl Cluster<'_> {
    /// The ids of the running brokers.
    pub fn ids(&self) -> Vec<u8> {
        self.brokers.keys().copied().collect()
    }

    /// Which program a running broker is.
    pub fn kind(&self, id: u8) -> Kind {
        self.brokers[&id].0
    }

    /// The process of a running broker or controller.
    pub fn server(&self, id: u8) -> &Server {
        match id.checked_sub(FIRST_CONTROLLER) {
            Some(index) => &self.controllers[usize::from(index)],
            None => &self.brokers[&id].1,
        }
    }

    /// Where a node listens.
    pub fn address(&self, id: u8) -> SocketAddr {
        let [.., high, low] = std::process::id().to_be_bytes();
        let host =
            if self.options.is_sandboxed { sandbox::host(id) } else { [127, high, low, id].into() };
        (host, PORT).into()
    }

    /// The address of one running broker.
    pub fn any_address(&self) -> SocketAddr {
        self.address(self.ids()[0])
    }

    /// The addresses of all running brokers.
    pub fn bootstrap(&self) -> String {
        comma_separated(self.brokers.keys().map(|id| self.address(*id)))
    }

    /// The value of `--join`.
    pub fn controller_addresses(&self) -> String {
        comma_separated(self.controller_ids.iter().map(|id| self.controller_address(*id)))
    }

    /// Where a node listens as a controller.
    pub fn controller_address(&self, id: u8) -> SocketAddr {
        (self.address(id).ip(), if self.quorum.is_combined() { COMBINED_PORT } else { PORT }).into()
    }

    /// The value of `--voters`.
    fn voters(&self) -> String {
        let voter = |id: &u8| {
            if self.options.uses_names {
                format!("{id}@{}:{COMBINED_PORT}", sandbox::name(*id))
            } else {
                format!("{id}@{}", self.controller_address(*id))
            }
        };
        comma_separated(self.controller_ids.iter().map(voter))
    }

    /// Where the controllers run.
    pub fn quorum(&self) -> Quorum {
        self.quorum
    }

    /// Whether the brokers have a bucket.
    pub fn is_tiered(&self) -> bool {
        self.options.s3.is_some() || self.options.bucket_folder.is_some()
    }

    /// The folder of all files of this run; the tools' working directory.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    fn disk(&self, id: u8) -> PathBuf {
        self.folder().join(format!("disk-{id}"))
    }

    /// A node's data directory.
    pub fn data(&self, id: u8) -> PathBuf {
        self.disk(id).join("data")
    }

    /// The paths of a node's log directories. The first is its data directory.
    pub fn log_dirs(&self, id: u8) -> Vec<String> {
        let count = if id < FIRST_CONTROLLER { self.options.further_log_dirs } else { 0 };
        let further = (1..=count).map(|number| self.disk(id).join(format!("further-{number}")));
        [self.data(id)].into_iter().chain(further).map(|it| it.display().to_string()).collect()
    }

    /// The network and the disks of a cluster with [`Options::is_sandboxed`].
    pub fn sandbox(&self) -> &Sandbox {
        self.sandbox.as_ref().expect("the cluster is sandboxed")
    }

    /// Like [`Cluster::sandbox`], for changing addresses.
    pub fn sandbox_mut(&mut self) -> &mut Sandbox {
        self.sandbox.as_mut().expect("the cluster is sandboxed")
    }
}

/// Queries and administration.
impl Cluster<'_> {
    /// Calls one of [`tools`] against the cluster.
    pub fn tool(&mut self, class: &str, arguments: &str) -> Result<String, Failure> {
        self.tool_calls += 1;
        let address = self.address(self.ids()[self.tool_calls % self.brokers.len()]);
        let file = self.options.secrets.as_ref().map(|secrets| secrets.client("admin"));
        let login = file.map_or(String::new(), |file| format!(" --command-config {file}"));
        self.tools.call(class, &format!("--bootstrap-server {address}{login} {arguments}"))
    }

    /// Calls one of [`tools`] with only these arguments.
    pub fn plain_tool(&mut self, class: &str, arguments: &str) -> Result<String, Failure> {
        self.tools.call(class, arguments)
    }

    /// Calls one of [`tools`] against the controllers. `command` comes first, as some tools demand.
    pub fn controller_tool(
        &mut self,
        class: &str,
        command: &str,
        arguments: &str,
    ) -> Result<String, Failure> {
        let line =
            format!("{command} --bootstrap-controller {} {arguments}", self.controller_addresses());
        self.tools.call(class, line.trim())
    }

    /// The active controller and its epoch, once every voter has caught up with it.
    pub fn await_quorum(&mut self) -> Result<(u8, u32), Failure> {
        let mut found = (0, 0);
        self.wait_until("all voters have caught up", |cluster| {
            let text = cluster.tool(tools::QUORUM, "describe --status")?;
            let field = |name: &str| {
                text.lines().find_map(|it| it.strip_prefix(name)).map_or("", str::trim)
            };
            found = (field("LeaderId:").parse()?, field("LeaderEpoch:").parse()?);
            require(field("MaxFollowerLag:") == "0", text.as_str())
        })?;
        Ok(found)
    }

    /// Whether a Ringlog broker answers `/ready` with 200.
    pub fn is_ready(&self, id: u8) -> bool {
        matches!(http::get(self.http_address(id), "/ready"), Ok((200, _)))
    }

    /// Where a Ringlog node serves HTTP.
    pub fn http_address(&self, id: u8) -> SocketAddr {
        (self.address(id).ip(), HTTP_PORT).into()
    }

    fn metadata(&self, id: u8) -> Result<Value, Failure> {
        let text = process::run("kcat", ["-L", "-J", "-b", &self.address(id).to_string()])?;
        Ok(serde_json::from_str(&text)?)
    }

    /// All partitions, those of internal topics included, as broker `id` knows them; sorted.
    pub fn partitions_at(&self, id: u8) -> Result<Vec<Partition>, Failure> {
        let mut all = Vec::new();
        for topic in self.metadata(id)?["topics"].as_array().ok_or("kcat lists no topics")? {
            for partition in topic["partitions"].as_array().into_iter().flatten() {
                all.push(Partition {
                    topic: topic["topic"].as_str().ok_or("a topic has no name")?.into(),
                    index: partition["partition"].as_u64().ok_or("a partition has no index")?,
                    leader: partition["leader"].as_u64().map(|id| id as u8),
                    replicas: node_ids(&partition["replicas"]),
                    isr: node_ids(&partition["isrs"]),
                });
            }
        }
        all.sort();
        Ok(all)
    }

    /// Waits until all brokers show the same partitions, each with a leader and a full ISR, and
    /// `condition` holds for them. Returns them.
    pub fn await_partitions(
        &mut self,
        what: &str,
        condition: impl Fn(&[Partition]) -> bool,
    ) -> Result<Vec<Partition>, Failure> {
        let mut all = Vec::new();
        self.wait_until(what, |cluster| {
            let ids = cluster.ids();
            all = cluster.partitions_at(ids[0])?;
            if let Some(it) =
                all.iter().find(|it| it.leader.is_none() || it.isr.len() < it.replicas.len())
            {
                return Err(format!("not in sync: {it:?}").into());
            }
            require(condition(&all), "the metadata does not show it")?;
            ids[1..].iter().try_for_each(|id| {
                require(
                    cluster.partitions_at(*id)? == all,
                    format!("broker {id} has other metadata"),
                )
            })
        })?;
        Ok(all)
    }

    /// Waits until every replica is in sync, and returns all partitions.
    pub fn await_full_isrs(&mut self) -> Result<Vec<Partition>, Failure> {
        self.await_partitions("all ISRs are full", |_| true)
    }

    /// Creates a topic with these arguments of `kafka-topics`, and returns its partitions once
    /// their leaders serve them.
    pub fn create_topic(
        &mut self,
        topic: &str,
        arguments: &str,
    ) -> Result<Vec<Partition>, Failure> {
        self.tool(tools::TOPICS, &format!("--create --topic {topic} {arguments}"))?;
        let mut all =
            self.await_partitions("a topic exists", |all| all.iter().any(|it| it.topic == topic))?;
        self.tool(tools::OFFSETS, &format!("--topic {topic}"))?;
        all.retain(|it| it.topic == topic);
        Ok(all)
    }

    /// Calls `kafka-reassign-partitions` with `action` and the replicas that `targets` name.
    pub fn reassignment(&mut self, action: &str, targets: &[Partition]) -> Result<String, Failure> {
        let entry = |partition: &Partition| {
            let Partition { topic, index, replicas, .. } = partition;
            json!({"topic": topic, "partition": index, "replicas": replicas})
        };
        let plan =
            json!({"version": 1, "partitions": targets.iter().map(entry).collect::<Vec<_>>()});
        process::write_file(&self.folder().join("plan.json"), plan.to_string().as_bytes())?;
        self.tool(tools::REASSIGN, &format!("--reassignment-json-file plan.json {action}"))
    }

    /// Applies `change` to every partition and reassigns those whose replicas have changed. Then
    /// waits for the reassignment to finish and elects the preferred leaders.
    pub fn reassign(&mut self, change: impl Fn(&mut Partition)) -> Result<(), Failure> {
        let mut targets = self.await_full_isrs()?;
        targets.retain_mut(|it| {
            let before = it.replicas.clone();
            change(it);
            it.replicas != before
        });
        self.reassignment("--execute", &targets)?;
        self.await_partitions("a reassignment ends", |all| {
            targets.iter().all(|it| it.is_assigned_in(all))
        })?;
        self.elect_preferred()
    }

    /// Waits for full ISRs and makes each partition's first replica its leader.
    pub fn elect_preferred(&mut self) -> Result<(), Failure> {
        let is_preferred = |it: &Partition| it.leader == it.replicas.first().copied();
        self.wait_until("the preferred replicas lead", |cluster| {
            if cluster.await_full_isrs()?.iter().all(is_preferred) {
                return Ok(());
            }
            Err(cluster
                .tool(tools::ELECTION, "--election-type PREFERRED --all-topic-partitions")?
                .into())
        })
        .map(drop)
    }

    /// The `earliest` or `latest` offset of each partition whose topic matches a pattern.
    pub fn offsets(
        &mut self,
        topics: &str,
        time: &str,
    ) -> Result<BTreeMap<(String, u64), i64>, Failure> {
        let text = self.tool(tools::OFFSETS, &format!("--topic {topics} --time {time}"))?;
        let entry = |line: &str| match line.split(':').collect::<Vec<_>>()[..] {
            [topic, index, offset] => {
                Some(((topic.into(), index.parse().ok()?), offset.parse().ok()?))
            }
            _ => None,
        };
        text.lines()
            .map(|line| entry(line).ok_or_else(|| format!("kafka-get-offsets: {line}").into()))
            .collect()
    }
}

impl Partition {
    /// Whether `all` shows this partition with these replicas.
    pub fn is_assigned_in(&self, all: &[Partition]) -> bool {
        all.iter().any(|it| {
            it.topic == self.topic && it.index == self.index && it.replicas == self.replicas
        })
    }
}

/// Returns the error `otherwise` if the condition is false.
pub fn require(condition: bool, otherwise: impl Into<Failure>) -> Result<(), Failure> {
    if condition { Ok(()) } else { Err(otherwise.into()) }
}

/// The items with commas between them.
pub fn comma_separated(items: impl Iterator<Item = impl ToString>) -> String {
    items.map(|it| it.to_string()).collect::<Vec<_>>().join(",")
}

/// Splits a text into arguments at spaces.
pub fn words(text: &str) -> Vec<&str> {
    text.split(' ').collect()
}

fn node_ids(list: &Value) -> Vec<u8> {
    list.as_array().into_iter().flatten().filter_map(|it| Some(it["id"].as_u64()? as u8)).collect()
}
