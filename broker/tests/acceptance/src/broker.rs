//! Starts and stops Ringlog or Apache Kafka through one interface.

use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use ringlog_testkit::kafka::Kafka;
use ringlog_testkit::process::{Plan, Server};
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, free_ports};

use crate::prober::Prober;

/// How many consecutive ports a broker gets for its listeners. The last one is for HTTP.
const PORTS: usize = 6;

/// Which broker to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Apache Kafka on its defaults.
    Kafka,
    /// Ringlog with this many shards.
    Ringlog {
        /// Each shard is one pinned thread.
        shards: u16,
    },
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Kind::Kafka => write!(f, "Apache Kafka {}", ringlog_testkit::kafka::VERSION),
            Kind::Ringlog { shards } => {
                let plural = if *shards == 1 { "" } else { "s" };
                write!(f, "{shards} shard{plural}")
            }
        }
    }
}

/// How to start a broker. Starting twice with the same setup restarts it on the same data.
pub struct Setup<'a> {
    /// Where the programs are.
    pub workspace: &'a Workspace,
    /// Which broker.
    pub kind: Kind,
    /// Its folder: configuration, log file and `data`.
    pub folder: &'a Path,
    /// Its first port.
    pub port: u16,
    /// The cores to pin the broker to, in `taskset` syntax. Empty means no pinning.
    pub cpus: &'a str,
    /// Broker settings with Kafka's names, as `key=value`.
    pub settings: &'a [&'a str],
    /// Further arguments of `ringlog`.
    pub arguments: &'a [&'a str],
    /// Whether Apache Kafka is tuned for speed, and not for a quick start.
    pub is_measured: bool,
}

impl<'a> Setup<'a> {
    /// A broker with its default settings on free ports.
    pub fn new(workspace: &'a Workspace, kind: Kind, folder: &'a Path) -> Self {
        let port = free_ports(PORTS).port();
        Self {
            workspace,
            kind,
            folder,
            port,
            cpus: "",
            settings: &[],
            arguments: &[],
            is_measured: true,
        }
    }

    /// Starts the broker, and returns when it accepts connections.
    pub fn start(&self) -> Result<Server, Failure> {
        let kafka = match self.kind {
            Kind::Ringlog { shards } => return start_ringlog(self, shards),
            Kind::Kafka if self.is_measured => Kafka::fetch(self.workspace)?,
            Kind::Kafka => Kafka::fetch(self.workspace)?.unmeasured(),
        };
        kafka.start(self.folder, self.port, self.cpus, self.settings)
    }

    /// Starts the probing client of a running Ringlog whose arguments do not set `--http-listen`.
    pub fn probe(&self, properties: Option<&str>) -> Result<Prober, Failure> {
        Prober::start(&[self.address()], vec![self.http_address()], properties)
    }

    /// The address of the HTTP port, unless the arguments set `--http-listen`.
    pub fn http_address(&self) -> SocketAddr {
        ([127, 0, 0, 1], self.port + PORTS as u16 - 1).into()
    }

    /// The data directory.
    pub fn data(&self) -> PathBuf {
        self.folder.join("data")
    }

    /// The address that clients are given.
    pub fn address(&self) -> SocketAddr {
        ([127, 0, 0, 1], self.port).into()
    }
}

fn start_ringlog(setup: &Setup<'_>, shards: u16) -> Result<Server, Failure> {
    let mut command = vec![setup.workspace.binaries().join("ringlog").display().to_string()];
    command.extend(["--shards".to_string(), shards.to_string()]);
    let is_set = |prefix| setup.settings.iter().any(|setting| setting.starts_with(prefix));
    if !is_set("log.dirs=") {
        command.extend(["--data-dir".to_string(), setup.data().display().to_string()]);
    }
    if !is_set("listeners=") {
        command.extend(["--listen".to_string(), setup.address().to_string()]);
    }
    if !setup.arguments.contains(&"--http-listen") {
        command.extend(["--http-listen".to_string(), setup.http_address().to_string()]);
    }
    if !setup.cpus.is_empty() {
        command.extend(["--cpus".to_string(), setup.cpus.to_string()]);
    }
    for setting in setup.settings {
        command.extend(["--set".to_string(), (*setting).to_string()]);
    }
    command.extend(setup.arguments.iter().map(|text| (*text).to_string()));
    Server::start(Plan {
        name: "ringlog",
        command,
        cpus: setup.cpus,
        address: setup.address(),
        log: setup.folder.join("ringlog.log"),
    })
}
