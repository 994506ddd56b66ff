//! Starts and stops Ringlog or Apache Kafka through one interface.

use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use ringlog_testkit::kafka::Kafka;
use ringlog_testkit::place::Place;
use ringlog_testkit::process::{Plan, Server};
use ringlog_testkit::{Failure, process};

/// Which broker to run.
#[derive(Clone, Debug, PartialEq, Eq)]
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
}

/// What is needed to start brokers: Kafka's jars and the built `ringlog`.
pub struct Brokers<'a> {
    /// Kafka's jars and tools.
    pub kafka: &'a Kafka,
    /// The folder with our own programs.
    pub binaries: &'a Path,
}

impl<'a> Brokers<'a> {
    /// Builds `ringlog` if `kinds` includes it.
    pub fn build(place: &'a Place, kafka: &'a Kafka, kinds: &[Kind]) -> Result<Self, Failure> {
        let is_ours = |kind: &Kind| matches!(kind, Kind::Ringlog { .. });
        let binaries = if kinds.iter().any(is_ours) { place.binaries() } else { place.binaries() };
        Ok(Self { kafka, binaries })
    }

    /// Starts a broker; returns when it accepts connections.
    pub fn start(&self, setup: &Setup<'_>) -> Result<Server, Failure> {
        match &setup.kind {
            Kind::Kafka => self.kafka.start(setup.folder, setup.port, setup.cpus, setup.settings),
            Kind::Ringlog { shards } => start_ringlog(self.binaries, setup, *shards),
        }
    }
}

impl Setup<'_> {
    /// The data directory.
    pub fn data(&self) -> PathBuf {
        self.folder.join("data")
    }

    /// The address that clients are given.
    pub fn address(&self) -> SocketAddr {
        ([127, 0, 0, 1], self.port).into()
    }

    /// Stops the broker cleanly. Ringlog must exit with status 0; a JVM's status is not checked.
    pub fn stop(&self, server: Server) -> Result<(), Failure> {
        let log = server.log.clone();
        let status = server.stop()?;
        if matches!(self.kind, Kind::Ringlog { .. }) && !status.success() {
            let text = std::fs::read_to_string(&log).unwrap_or_default();
            let end = process::tail(&text);
            return Err(format!("a clean stop ended with {status}; its log:\n{end}").into());
        }
        Ok(())
    }
}

fn start_ringlog(binaries: &Path, setup: &Setup<'_>, shards: u16) -> Result<Server, Failure> {
    let mut command = vec![binaries.join("ringlog").display().to_string()];
    let options =
        [("--data-dir", setup.data().display().to_string()), ("--shards", shards.to_string())];
    for (flag, value) in options {
        command.extend([flag.to_string(), value]);
    }
    if !setup.settings.iter().any(|setting| setting.starts_with("listeners=")) {
        command.extend(["--listen".to_string(), setup.address().to_string()]);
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
