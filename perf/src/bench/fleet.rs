//! Starts and stops the brokers of an experiment.
//!
//! Ringlog and the ceiling (the bare server) start in an empty folder for each run. Apache Kafka is
//! kept between runs, because a JVM is slow until its JIT compiler has warmed up; only its topics
//! are deleted. Kafka brokers that the current workload does not use are shut down. Between its
//! runs, Kafka is paused with SIGSTOP: an idle controller flushes its log twice a second, which
//! could delay the other brokers' disk writes.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use ringlog_testkit::kafka::Kafka;
use ringlog_testkit::place::Place;
use ringlog_testkit::process::{Plan, Server, Signal};
use ringlog_testkit::{Failure, TemporaryFolder, free_ports, process};

use super::spec::{Broker, Kind};

/// Removes deleted logs before the next run (default: after 60 s). It does not affect producing.
const KAFKA_DELETE_SOON: &str = "log.segment.delete.delay.ms=1000";
/// A long session timeout, so that Kafka's controller does not fence the broker after a pause.
const KAFKA_SESSION: &str = "broker.session.timeout.ms=86400000";
/// The wait after SIGCONT, in which Kafka's threads handle their expired timers.
const KAFKA_WAKES: Duration = Duration::from_millis(500);
/// The wait for Kafka to remove a deleted topic's files, which it does after 1 s.
const KAFKA_DELETE_WAIT: Duration = Duration::from_millis(1500);
/// The pause between runs, in which the disk's queue drains and a JVM finishes garbage collection.
const PEACE: Duration = Duration::from_millis(500);
/// The ports that are kept free for one broker and for a Kafka controller beside it.
const PORTS: usize = 10;

/// A running broker.
pub struct Served {
    /// The broker's process, or `None` for an external broker.
    pub server: Option<Server>,
    /// The address that clients connect to.
    pub address: SocketAddr,
    /// The command line.
    pub command: String,
    folder: PathBuf,
}

/// Starts brokers, and holds those that are kept between runs.
pub struct Fleet<'a> {
    place: &'a Place,
    kafka: &'a Kafka,
    folder: TemporaryFolder,
    kept: BTreeMap<String, Served>,
}

impl<'a> Fleet<'a> {
    /// Creates a fleet without brokers. The programs must already be built.
    pub fn new(place: &'a Place, kafka: &'a Kafka) -> Result<Self, Failure> {
        let folder = TemporaryFolder::new(place.work(), "bench")?;
        Ok(Self { place, kafka, folder, kept: BTreeMap::new() })
    }

    /// The folder that holds the brokers' data.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Whether this broker was kept from an earlier run.
    pub fn is_kept(&self, broker: &Broker) -> bool {
        self.kept.contains_key(&process_of(broker))
    }

    /// Resumes the broker if it was kept, and otherwise starts a new one.
    pub fn obtain(&mut self, broker: &Broker) -> Result<Served, Failure> {
        if let Some(mut served) = self.kept.remove(&process_of(broker)) {
            if let Some(server) = &mut served.server {
                server.check_alive()?;
                server.signal(Signal::CONT)?;
                sleep(KAFKA_WAKES);
            }
            return Ok(served);
        }
        let folder = self.folder.path().join(&broker.name);
        if folder.exists() {
            fs::remove_dir_all(&folder)?;
        }
        fs::create_dir_all(folder.join("data"))?;
        self.start(broker, folder, free_ports(PORTS))
    }

    /// Stops a broker cleanly and restarts it on the same data.
    pub fn restart(&mut self, broker: &Broker, served: Served) -> Result<Served, Failure> {
        let Some(server) = served.server else {
            return Err(format!("{}: an external broker cannot be restarted", broker.name).into());
        };
        server.stop()?;
        self.start(broker, served.folder, served.address)
    }

    fn start(
        &self,
        broker: &Broker,
        folder: PathBuf,
        address: SocketAddr,
    ) -> Result<Served, Failure> {
        let cpus = broker.cpus.as_deref().unwrap_or_default();
        let served = |server, command| Served { server, address, command, folder: folder.clone() };
        let settings: Vec<&str> = broker.settings.iter().map(String::as_str).collect();
        match broker.kind {
            Kind::Kafka => {
                let settings = [&settings[..], &[KAFKA_DELETE_SOON, KAFKA_SESSION]].concat();
                let server = self.kafka.start(&folder, address.port(), cpus, &settings)?;
                let command = format!("{} · {}", self.kafka.command_text()?, settings.join(" "));
                Ok(served(Some(server), command))
            }
            Kind::Ringlog | Kind::Ceiling => {
                let words = self.words(broker, cpus, &folder, address);
                let command = words.join(" ");
                let name = &broker.name;
                let log = folder.join("log");
                let plan = Plan { name, command: words, cpus, address, log };
                Ok(served(Some(Server::start(plan)?), command))
            }
            Kind::Address => {
                let address = broker.address.ok_or("a broker of kind address needs `address`")?;
                let command = format!("(whatever listens at {address})");
                Ok(Served { server: None, address, command, folder })
            }
        }
    }

    fn words(
        &self,
        broker: &Broker,
        cpus: &str,
        folder: &Path,
        address: SocketAddr,
    ) -> Vec<String> {
        let (name, directory, pin) = match broker.kind {
            Kind::Ceiling => ("ceiling", "--dir", "--cpu"),
            _ => ("ringlog", "--data-dir", "--cpus"),
        };
        let beside = || self.place.binaries().join(name);
        let program = broker.program.clone().unwrap_or_else(beside);
        let mut words = vec![program.display().to_string(), "--listen".into()];
        words.extend([address.to_string(), directory.into()]);
        words.push(folder.join("data").display().to_string());
        if !cpus.is_empty() {
            words.extend([pin.into(), cpus.into()]);
        }
        for setting in &broker.settings {
            words.extend(["--set".into(), setting.clone()]);
        }
        words.extend(broker.flags.iter().cloned());
        words
    }

    /// Ends a run. Kafka and external brokers have the topic deleted; others are killed and wiped.
    pub fn give_back(
        &mut self,
        broker: &Broker,
        served: Served,
        topic: &str,
    ) -> Result<(), Failure> {
        match broker.kind {
            Kind::Kafka => {
                self.delete_topic(served.address, topic);
                sleep(KAFKA_DELETE_WAIT);
                settle()?;
                if let Some(server) = &served.server {
                    server.signal(Signal::STOP)?;
                }
                self.kept.insert(process_of(broker), served);
                return Ok(());
            }
            Kind::Address => self.delete_topic(served.address, topic),
            _ => self.end(served)?,
        }
        settle()
    }

    /// Kills a broker and removes its data.
    pub fn end(&mut self, served: Served) -> Result<(), Failure> {
        let folder = served.folder.clone();
        drop(served);
        fs::remove_dir_all(&folder)?;
        settle()
    }

    /// Shuts down the kept brokers that are not among `brokers`.
    pub fn keep_only(&mut self, brokers: &[Broker]) -> Result<(), Failure> {
        let names: Vec<String> = brokers.iter().map(process_of).collect();
        let is_idle = |name: &&String| !names.contains(name);
        let idle: Vec<String> = self.kept.keys().filter(is_idle).cloned().collect();
        for name in idle {
            if let Some(served) = self.kept.remove(&name) {
                self.end(served)?;
            }
        }
        Ok(())
    }

    /// Creates a topic on any kind of broker with `ringlog topic`.
    pub fn create_topic(
        &self,
        address: SocketAddr,
        topic: &str,
        partitions: u32,
    ) -> Result<(), Failure> {
        let mut command = self.topic_tool("create", address, topic);
        process::output_of(command.args(["--partitions", &partitions.to_string()]))?;
        Ok(())
    }

    /// Deletes a topic. A failure is only printed, since the run may not have created the topic.
    fn delete_topic(&self, address: SocketAddr, topic: &str) {
        let outcome = process::output_of(&mut self.topic_tool("delete", address, topic));
        if let Err(failure) = outcome {
            eprintln!("  topic {topic} was not deleted: {failure}");
        }
    }

    fn topic_tool(&self, what: &str, address: SocketAddr, topic: &str) -> Command {
        let mut command = Command::new(self.place.binaries().join("ringlog"));
        command.args(["topic", what, "--bootstrap-server", &address.to_string()]);
        command.args(["--topic", topic]);
        command
    }
}

/// The key under which a broker's process is kept. Brokers that differ only in their load share it.
fn process_of(broker: &Broker) -> String {
    format!("{:?} {:?} {:?}", broker.kind, broker.cpus, broker.settings)
}

/// Flushes all dirty pages, so that one run's writes do not slow down the next run.
pub fn settle() -> Result<(), Failure> {
    process::run::<&str>("sync", [])?;
    sleep(PEACE);
    Ok(())
}

/// Drops the page cache. This needs root.
pub fn drop_page_cache() -> Result<(), Failure> {
    settle()?;
    let refused = |error| format!("cold reads need permission to drop the page cache: {error}");
    Ok(fs::write("/proc/sys/vm/drop_caches", "1").map_err(refused)?)
}
