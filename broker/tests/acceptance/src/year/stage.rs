//! A cluster, and the Java program that plays episodes against it.
//!
//! The program reads its settings as a line of JSON, and then the name of one episode at a time. It
//! answers each with a [`Report`]. Before that it may print `restart SHARDS`, and wait for a line.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::process::{ChildStdin, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use ringlog_testkit::process::{self, Child};
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, http};
use serde_json::json;

use super::Arguments;
use super::report::Report;
use crate::clients::install;
use crate::cluster::harness::{
    Cluster, DISTANT_PORT, DISTANT_RELAY_PORT, Kind, Options, Quorum, Resources, Topology, require,
};

/// The program gives up on an episode after this time, and gets a little more to report that.
const EPISODE_TIME_MAX: Duration = Duration::from_secs(600);
const REPORT_TIME_MAX: Duration = Duration::from_secs(30);
const HEALTH_INTERVAL: Duration = Duration::from_millis(500);
/// The first three restore defaults that the harness changes. The others speed the year up.
const SETTINGS: [&str; 5] = [
    "offsets.topic.num.partitions=50",
    "transaction.state.log.num.partitions=50",
    "metadata.log.max.record.bytes.between.snapshots=20971520",
    "group.initial.rebalance.delay.ms=0",
    "log.segment.delete.delay.ms=5000",
];
const SINGLE_NODE_SETTINGS: [&str; 5] = [
    "default.replication.factor=1",
    "min.insync.replicas=1",
    "offsets.topic.replication.factor=1",
    "transaction.state.log.replication.factor=1",
    "transaction.state.log.min.isr=1",
];

/// The running Java program.
struct Clients {
    _child: Child,
    input: ChildStdin,
    output: Receiver<String>,
}

/// A cluster with its clients.
pub struct Stage<'a> {
    /// A failed episode may leave clients running, so the program does not outlive it.
    clients: Option<Clients>,
    cluster: Cluster<'a>,
    arguments: &'a Arguments,
    kind: Kind,
    memory_mib: u32,
}

impl<'a> Stage<'a> {
    /// Starts a cluster with the memory that `episode` needs, and the steady clients.
    pub fn start(
        workspace: &'a Workspace,
        arguments: &'a Arguments,
        kind: Kind,
        episode: &str,
    ) -> Result<Self, Failure> {
        let memory_mib = arguments.memory_mib(kind, episode);
        let single = SINGLE_NODE_SETTINGS.into_iter().filter(|_| arguments.nodes == 1);
        let options = Options {
            settings: single.chain(SETTINGS).collect(),
            apache_settings: SETTINGS.into(),
            further_log_dirs: 1,
            resources: Some(Resources { memory_mib, shards: arguments.shards() }),
            has_distant_listener: true,
            ..arguments.hosts.options()
        };
        let brokers = vec![kind; arguments.nodes];
        let topology = Topology { quorum: Quorum::Combined, ..Topology::of(&brokers) };
        let cluster = Cluster::start(workspace, &topology, options)?;
        let mut stage = Self { clients: None, cluster, arguments, kind, memory_mib };
        stage.start_clients()?;
        Ok(stage)
    }

    /// Starts the clients again if an episode has failed. Returns whether the cluster serves them.
    pub fn recover(&mut self) -> bool {
        let complain = |why: &Failure| println!("  The cluster is replaced by a new one: {why}");
        self.clients.is_some() || self.start_clients().inspect_err(complain).is_ok()
    }

    fn start_clients(&mut self) -> Result<(), Failure> {
        require(self.cluster.ids().len() == self.arguments.nodes, "a node is not running")?;
        self.await_health()?;
        let log = self.cluster.folder().join("clients.log");
        let mut command = process::tethered("");
        command.args(install::year(self.cluster.workspace, &self.cluster.kafka)?);
        command.stderr(File::options().create(true).append(true).open(log)?);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let input = child.stdin.take().expect("it is piped");
        let lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
        let (sender, output) = mpsc::channel();
        std::thread::spawn(move || lines.map_while(Result::ok).try_for_each(|it| sender.send(it)));
        self.clients = Some(Clients { _child: Child(child), input, output });
        let settings = json!({
            "bootstrap": self.cluster.bootstrap(),
            "distantPort": DISTANT_PORT,
            "relayPort": DISTANT_RELAY_PORT,
            "memoryMib": self.memory_mib,
            "shards": self.arguments.shards(),
            "isQuick": self.arguments.quick,
            "isKafka": self.kind == Kind::Kafka,
            "episodeSeconds": EPISODE_TIME_MAX.as_secs(),
        });
        self.ask(&settings.to_string())?.failure.map_or(Ok(()), |why| Err(why.into()))
    }

    /// Plays an episode, and watches the nodes meanwhile.
    pub fn play(&mut self, episode: &str) -> Report {
        let report = self.ask(episode).unwrap_or_else(|why| Report::failed(why.to_string()));
        self.clients.take_if(|_| report.failure.is_some());
        report
    }

    fn ask(&mut self, request: &str) -> Result<Report, Failure> {
        let mut clients = self.clients.take().ok_or("the clients are not running")?;
        writeln!(clients.input, "{request}")?;
        let deadline = Instant::now() + EPISODE_TIME_MAX + REPORT_TIME_MAX;
        // The reasons contain figures that change, so only the first one is kept.
        let mut sickness = None;
        let mut report: Report = loop {
            let received = clients.output.recv_timeout(HEALTH_INTERVAL);
            self.cluster.check_alive()?;
            sickness = sickness.or_else(|| self.sickness());
            match received {
                Ok(line) => match line.strip_prefix("restart ") {
                    Some(shards) => {
                        self.restart(shards.parse()?)?;
                        writeln!(clients.input)?;
                    }
                    None => break serde_json::from_str(&line)?,
                },
                Err(RecvTimeoutError::Timeout) if Instant::now() < deadline => {}
                Err(why) => return Err(format!("the clients have not reported: {why}").into()),
            }
        };
        if let Some(why) = sickness {
            report.symptoms.insert("/health fails".into(), BTreeMap::from([(why, 1)]));
        }
        self.cluster
            .ids()
            .into_iter()
            .try_for_each(|id| self.cluster.server(id).check_no_panic())?;
        self.clients = Some(clients);
        Ok(report)
    }

    /// Restarts one node after another, as a careful operator does.
    fn restart(&mut self, shards: u8) -> Result<(), Failure> {
        self.cluster.use_resources(Resources { memory_mib: self.memory_mib, shards });
        for id in self.cluster.ids() {
            self.cluster.stop_broker(id)?;
            self.cluster.start_broker(id, self.kind)?;
            self.cluster.await_full_isrs()?;
        }
        self.cluster.elect_preferred()?;
        self.await_health()
    }

    /// Why a node is unhealthy. A quick run ignores a late shard, which a busy machine can cause.
    fn sickness(&self) -> Option<String> {
        let why = check_health(&self.cluster).err()?.to_string();
        let is_ignored = self.arguments.quick && why.contains("does not answer");
        (!is_ignored).then_some(why)
    }

    fn await_health(&mut self) -> Result<(), Failure> {
        self.cluster.wait_until("all nodes are healthy", |it| check_health(it)).map(drop)
    }
}

fn check_health(cluster: &Cluster<'_>) -> Result<(), Failure> {
    cluster.ids().into_iter().filter(|id| cluster.kind(*id) == Kind::Ringlog).try_for_each(|id| {
        let (status, body) = http::get(cluster.http_address(id), "/health")?;
        require(status == 200, format!("node {id}: {}", body.trim()))
    })
}
