//! Starts a real broker in the test's process, and provides a client that talks to it over TCP.
//!
//! Every wait is bounded: a test fails if a response does not arrive within [`TIMEOUT`].
#![allow(dead_code, reason = "each test file uses its own part of this")]
#![allow(clippy::disallowed_methods, reason = "a test stands outside: it has a clock and sockets")]

pub mod cli;
pub mod client;
pub mod cluster;
pub mod exposition;
pub mod oracle;
pub mod process;
pub mod records;
pub mod rest;
pub mod tls;

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

pub use client::Client;
use ringlog_broker::serve::{self, Clocks, Server};
use ringlog_config::{Config, Flags, MachineResources};
pub use ringlog_testkit::{TemporaryFolder as Dir, free_ports, now_ms};

/// How long a test waits for anything before it fails. The timeout is meant to detect hangs, and is
/// long enough for a slow machine.
pub const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A value for `max_wait_ms` that is longer than [`TIMEOUT`]. If a test receives the response to
/// such a fetch, the broker must have answered before the wait expired.
pub const LONG_MS: i32 = 240_000;

/// Delays the first retention check by a day. Most tests' records have timestamps in 1970, and must
/// not expire when a test runs slowly.
pub const NO_RETENTION_CHECK: &str = "log.initial.task.delay.ms=86400000";

/// How a broker is to be started.
#[derive(Clone, Debug)]
pub struct Options {
    pub shards: usize,
    /// The value of `--memory`. If it is empty, the broker has the default of a 4 GiB machine.
    pub memory: &'static str,
    pub set: Vec<&'static str>,
    pub http: &'static str,
    pub has_journal: bool,
    /// The address of a controller listener, which makes the node a cluster with 1 voter.
    pub controller: Option<SocketAddr>,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            shards: 1,
            memory: "64M",
            set: Vec::new(),
            http: "none",
            has_journal: true,
            controller: None,
        }
    }
}

impl Options {
    /// The default options, but with 2 shards.
    pub fn two_shards() -> Options {
        Options { shards: 2, ..Options::default() }
    }
}

/// A node in this process, which is stopped cleanly when this is dropped.
pub struct Embedded(Option<Server>);

impl Embedded {
    /// Starts a node and waits until it serves. `configure` must choose new ports in each call.
    pub fn start(configure: impl Fn() -> Config) -> (Embedded, Config) {
        for _ in 0..20 {
            let config = configure();
            match serve::start(config.clone(), clocks()) {
                Ok(server) => {
                    wait_until("the unfencing", || server.has_served());
                    return (Embedded(Some(server)), config);
                }
                // Another test took the port after it was chosen. Retry with a new port.
                Err(why) if format!("{why:#}").contains("cannot listen") => {}
                Err(why) => panic!("the broker does not start: {why:#}"),
            }
        }
        panic!("no free ports");
    }

    /// The address of the node's HTTP server, which must be enabled.
    pub fn http(&self) -> SocketAddr {
        self.0.as_ref().and_then(Server::http_address).expect("it listens")
    }
}

impl Drop for Embedded {
    fn drop(&mut self) {
        let server = self.0.take().expect("it runs");
        server.stop();
        let ended = server.wait();
        if !std::thread::panicking() {
            ended.expect("no shard died, and the stop was clean");
        }
    }
}

/// A broker that serves until it is dropped. It stops before its directory is removed.
pub struct Broker {
    node: Embedded,
    dir: Dir,
    pub options: Options,
    pub config: Config,
}

impl Broker {
    /// Starts a broker with 1 shard on a new directory.
    pub fn start() -> Broker {
        Broker::start_with(Options::default())
    }

    /// Starts a broker on a new directory.
    pub fn start_with(options: Options) -> Broker {
        Broker::start_on(Dir::fresh(), options)
    }

    /// Starts a broker on `dir`.
    pub fn start_on(dir: Dir, options: Options) -> Broker {
        Broker::start_changed(dir, options, |_| {})
    }

    /// Starts a broker on `dir`, with a configuration that no option can express.
    pub fn start_changed(dir: Dir, options: Options, change: impl Fn(&mut Config)) -> Broker {
        let (node, config) = Embedded::start(|| {
            let mut config = resolve(dir.path(), &options);
            change(&mut config);
            config
        });
        Broker { node, dir, options, config }
    }

    /// Asserts that a broker refuses to start on `path`, and returns the error message.
    pub fn refusal(path: &Path) -> String {
        match serve::start(resolve(path, &Options::default()), clocks()) {
            Ok(_) => panic!("a broker starts on {}", path.display()),
            Err(why) => format!("{why:#}"),
        }
    }

    /// Asserts that a broker refuses to start with `options`, and returns the error message.
    pub fn refusal_of(options: &Options) -> String {
        let dir = Dir::fresh();
        match serve::start(resolve(dir.path(), options), clocks()) {
            Ok(_) => panic!("a broker starts with {options:?}"),
            Err(why) => format!("{why:#}"),
        }
    }

    pub fn server(&self) -> &Server {
        self.node.0.as_ref().expect("it runs")
    }

    pub fn dir(&self) -> &Dir {
        &self.dir
    }

    /// The address of the broker's first listener.
    pub fn address(&self) -> SocketAddr {
        self.config.listeners[0].address
    }

    /// The address of the broker's HTTP server. Panics unless [`Options::http`] enabled the server.
    pub fn http(&self) -> SocketAddr {
        self.node.http()
    }

    /// Connects a new client. Any shard may accept the connection.
    pub fn client(&self) -> Client {
        Client::connect(self.address())
    }

    /// Stops the broker cleanly and returns its directory.
    pub fn stop(self) -> Dir {
        self.dir
    }

    /// Stops the broker cleanly and starts it again on the same directory.
    pub fn restart(self) -> Broker {
        let options = self.options.clone();
        Broker::start_on(self.stop(), options)
    }
}

fn resolve(path: &Path, options: &Options) -> Config {
    let flags = Flags {
        data_dir: Some(path.to_path_buf()),
        listen: Some(free_ports(1).to_string()),
        shards: Some(options.shards),
        cpus: Some("none".into()),
        http_listen: Some(options.http.into()),
        memory: (!options.memory.is_empty()).then(|| options.memory.into()),
        journal_size: (!options.has_journal).then(|| "0".into()),
        node_id: options.controller.map(|_| 1),
        voters: options.controller.map(|address| format!("1@{address}")),
        set: [NO_RETENTION_CHECK].iter().chain(&options.set).map(|line| line.to_string()).collect(),
        ..Flags::default()
    };
    let machine = MachineResources {
        cpus: vec![0, 1],
        siblings: vec![],
        limits: Default::default(),
        memory_bytes: 4 << 30,
        dirty_bytes_max: u64::MAX,
    };
    Config::resolve(flags, Flags::default(), &machine).expect("a good configuration")
}

fn clocks() -> Clocks {
    Clocks { wall_ms: now_ms, now: Instant::now }
}

/// Polls `check` until it returns a value. Fails after [`TIMEOUT`].
pub fn eventually<T>(what: &str, check: impl FnMut() -> Option<T>) -> T {
    eventually_within(TIMEOUT, what, check)
}

/// Polls `condition` until it holds. Fails after [`TIMEOUT`].
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    eventually(what, || condition().then_some(()));
}

/// Like [`eventually`], but with a custom timeout.
pub fn eventually_within<T>(
    timeout: Duration,
    what: &str,
    mut check: impl FnMut() -> Option<T>,
) -> T {
    let found = ringlog_testkit::retry(timeout, POLL_INTERVAL, || check().ok_or(()));
    found.unwrap_or_else(|()| panic!("{what} did not happen"))
}
