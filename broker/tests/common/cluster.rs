//! Runs a cluster of `ringlog` processes.

use std::collections::BTreeMap;
use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;

use super::cli::{Cli, Printed, printed, ringlog};
use super::process::{Program, Signal};
use super::{Client, Dir, TIMEOUT, eventually, free_ports, wait_until};

/// The highest node id.
const NODES_MAX: u16 = 6;
/// Each node has a port for clients, one for controllers and one for HTTP.
const PORTS: usize = 3 * NODES_MAX as usize;

/// The nodes of a cluster, which are killed when this is dropped.
pub struct Cluster {
    pub running: BTreeMap<u16, Program>,
    pub dir: Dir,
    first_port: u16,
    /// The session of brokers. It is long, so that a slow machine gets no healthy node fenced.
    pub session_ms: u32,
    /// The next node's `--listen`, if it has more than its usual listener.
    pub listen: Option<String>,
    /// The next node's `--data-dir`, if it is not the usual one.
    pub log_dirs: Option<PathBuf>,
    /// Further settings of the next node, as `name=value`.
    pub settings: Vec<String>,
    /// The flags that set the next node's retention.
    pub retention: &'static str,
}

impl Cluster {
    pub fn new() -> Cluster {
        Cluster {
            running: BTreeMap::new(),
            dir: Dir::empty(),
            first_port: free_ports(PORTS).port(),
            session_ms: 15_000,
            listen: None,
            log_dirs: None,
            settings: Vec::new(),
            retention: "--set log.retention.ms=-1",
        }
    }

    pub fn of_three() -> Cluster {
        let mut cluster = Cluster::new();
        for id in 1..=3 {
            cluster.start(id, &[1, 2, 3]);
        }
        cluster.await_healthy(3);
        cluster
    }

    pub fn address(&self, id: u16) -> SocketAddr {
        ([127, 0, 0, 1], self.first_port + id - 1).into()
    }

    pub fn controller_address(&self, id: u16) -> SocketAddr {
        self.address(id + NODES_MAX)
    }

    pub fn http_address(&self, id: u16) -> SocketAddr {
        self.address(id + 2 * NODES_MAX)
    }

    /// Gives all nodes other addresses for their next start.
    pub fn change_ports(&mut self) {
        self.first_port = free_ports(PORTS).port();
    }

    pub fn client(&self, id: u16) -> Client {
        Client::connect(self.address(id))
    }

    pub fn cli(&self, id: u16) -> Cli {
        Cli(self.address(id).to_string())
    }

    pub fn data(&self, id: u16) -> PathBuf {
        self.dir.path().join(id.to_string())
    }

    pub fn log(&self, id: u16) -> String {
        fs::read_to_string(self.data(id).with_extension("log")).unwrap_or_default()
    }

    /// `ringlog` with these first words and a node's options. Without voters, it is a single node.
    pub fn command(&self, words: &str, id: u16, voters: &[u16]) -> Command {
        let flags = format!(
            "{words} --node-id {id} --listen {} --http-listen {} --shards {} --cpus none \
             --memory 128M --spin-micros 0 {}",
            self.listen.clone().unwrap_or(self.address(id).to_string()),
            self.http_address(id),
            1 + id % 2,
            self.retention
        );
        let mut command = ringlog(&flags);
        command.arg("--data-dir").arg(self.log_dirs.clone().unwrap_or(self.data(id)));
        command.args(self.settings.iter().map(|setting| format!("--set={setting}")));
        let listed: Vec<_> =
            voters.iter().map(|id| format!("{id}@{}", self.controller_address(*id))).collect();
        if !listed.is_empty() {
            command.args(["--voters", &listed.join(",")]);
            command.arg(format!("--set=broker.session.timeout.ms={}", self.session_ms));
        }
        command
    }

    pub fn start(&mut self, id: u16, voters: &[u16]) {
        self.spawn("", id, voters);
    }

    /// Starts a node with further flags.
    pub fn spawn(&mut self, words: &str, id: u16, voters: &[u16]) {
        let log = self.data(id).with_extension("log");
        self.running.insert(id, Program::spawn(&mut self.command(words, id, voters), &log));
    }

    /// Starts a node that is only a broker, and waits until the cluster has `id` brokers.
    pub fn start_broker(&mut self, id: u16) {
        self.spawn("--roles broker", id, &[1]);
        self.expect(&format!("status --brokers {id} --wait {}", TIMEOUT.as_secs()), "is healthy");
    }

    pub fn pause(&self, id: u16) {
        self.running[&id].signal(Signal::STOP).unwrap();
    }

    pub fn kill(&mut self, id: u16) {
        self.running.remove(&id).expect("the node runs").stop(Signal::KILL);
        // The kernel closes an io_uring's sockets some time after its process has ended.
        for address in [self.address(id), self.controller_address(id)] {
            wait_until("the end", || TcpStream::connect(address).is_err());
        }
    }

    /// Runs `ringlog cluster …`. Returns whether it has succeeded, and what it has printed.
    pub fn tool(&self, words: &str) -> (bool, String) {
        let all: Vec<_> = self.running.keys().map(|id| self.address(*id).to_string()).collect();
        let Printed { code, text } =
            printed(&mut Cli(all.join(",")).command(&format!("cluster {words}")));
        (code == 0, text)
    }

    #[track_caller]
    pub fn expect(&self, words: &str, expected: &str) {
        let (is_success, text) = self.tool(words);
        assert!(is_success && text.contains(expected), "{words}: {text}");
    }

    pub fn await_status(&self, what: &str, check: impl Fn(&Value) -> bool) {
        eventually(what, || {
            serde_json::from_str(&self.tool("status --json").1).ok().filter(&check).map(drop)
        });
    }

    /// Waits until the cluster is healthy, with this many brokers and as many voters.
    pub fn await_healthy(&self, nodes: usize) {
        self.expect(
            &format!("status --brokers {nodes} --wait {}", TIMEOUT.as_secs()),
            "is healthy",
        );
        self.await_status("a whole quorum", |it| {
            it["is_healthy"] == true
                && it["quorum"]["voters"].as_array().is_some_and(|all| all.len() == nodes)
        });
    }

    /// Tries `attempt` on every node, until it has succeeded on one.
    pub fn on_any<T>(&self, what: &str, attempt: impl Fn(&mut Client) -> Option<T>) -> T {
        eventually(what, || self.running.keys().find_map(|id| attempt(&mut self.client(*id))))
    }
}
