//! Starts a real broker in the test's process, and provides a client that talks to it over TCP.
//!
//! Every wait is bounded: a test fails if a response does not arrive within [`TIMEOUT`].
#![allow(dead_code, reason = "each test file uses its own part of this")]
#![allow(clippy::disallowed_methods, reason = "a test stands outside: it has a clock and sockets")]

pub mod client;
pub mod exposition;
pub mod oracle;
pub mod process;
pub mod records;
pub mod schema;
pub mod tls;

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant, SystemTime};

pub use client::Client;
use ringlog_broker::serve::{self, Clocks, Server};
use ringlog_config::{Config, Flags, Io, Machine};

/// How long a test waits for anything before it fails. The timeout is meant to detect hangs, and is
/// long enough for a slow machine.
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// A value for `max_wait_ms` that is longer than [`TIMEOUT`]. If a test receives the response to
/// such a fetch, the broker must have answered before the wait expired.
pub const LONG_MS: i32 = 240_000;

/// A test's private directory, which is removed on drop.
#[derive(Debug)]
pub struct Dir(PathBuf);

impl Dir {
    /// Picks an unused temporary path. The directory is not created.
    pub fn fresh() -> Dir {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name = format!(
            "ringlog-test-{}-{}",
            std::process::id(),
            COUNT.fetch_add(1, Ordering::Relaxed)
        );
        Dir::at(std::env::temp_dir().join(name))
    }

    /// Uses `path`, and removes any directory that is already there.
    pub fn at(path: PathBuf) -> Dir {
        let _ = std::fs::remove_dir_all(&path);
        Dir(path)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// The relative path and size of every file in the directory tree, sorted by path.
    pub fn files(&self) -> Vec<(String, u64)> {
        let mut found = Vec::new();
        collect(&self.0, &self.0, &mut found);
        found.sort();
        found
    }
}

fn collect(root: &Path, dir: &Path, found: &mut Vec<(String, u64)>) {
    // The broker may remove a directory during this walk.
    for entry in std::fs::read_dir(dir).into_iter().flatten() {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            collect(root, &path, found);
        } else {
            let name = path.strip_prefix(root).expect("below the root").display().to_string();
            found.push((name, path.metadata().map_or(0, |metadata| metadata.len())));
        }
    }
}

impl Drop for Dir {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// Delays the first retention check by a day. Most tests' records have timestamps in 1970, and must
/// not expire when a test runs slowly.
const NO_RETENTION_CHECK: &str = "log.initial.task.delay.ms=86400000";

/// How a broker is to be started.
#[derive(Clone, Debug)]
pub struct Options {
    pub shards: usize,
    /// The value of `--memory`. If it is empty, the broker has the default of a 4 GiB machine.
    pub memory: &'static str,
    pub set: Vec<&'static str>,
    pub http: &'static str,
    pub io: Io,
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
            io: Io::Auto,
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

/// A broker that serves until it is dropped.
pub struct Broker {
    server: Option<Server>,
    dir: Option<Dir>,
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
        for _ in 0..20 {
            let mut config = resolve(dir.path(), &options);
            change(&mut config);
            match serve::start(config.clone(), clocks()) {
                Ok(server) => {
                    eventually("the unfencing", || server.has_served().then_some(()));
                    return Broker { server: Some(server), dir: Some(dir), options, config };
                }
                // Another test took the port after it was chosen. Retry with a new port.
                Err(why) if why.contains("cannot listen") => {}
                Err(why) => panic!("the broker does not start: {why}"),
            }
        }
        panic!("no free ports");
    }

    /// Asserts that a broker refuses to start on `path`, and returns the error message.
    pub fn refusal(path: &Path) -> String {
        match serve::start(resolve(path, &Options::default()), clocks()) {
            Ok(_) => panic!("a broker starts on {}", path.display()),
            Err(why) => why,
        }
    }

    /// Asserts that a broker refuses to start with `options`, and returns the error message.
    pub fn refusal_of(options: &Options) -> String {
        let dir = Dir::fresh();
        match serve::start(resolve(dir.path(), options), clocks()) {
            Ok(_) => panic!("a broker starts with {options:?}"),
            Err(why) => why,
        }
    }

    pub fn server(&self) -> &Server {
        self.server.as_ref().expect("it runs")
    }

    pub fn dir(&self) -> &Dir {
        self.dir.as_ref().expect("it runs")
    }

    /// The address of the broker's first listener.
    pub fn address(&self) -> SocketAddr {
        self.config.listeners[0].address
    }

    /// The address of the broker's HTTP server. Panics unless [`Options::http`] enabled the server.
    pub fn http(&self) -> SocketAddr {
        let server = self.server.as_ref().expect("it runs");
        server.http_address().expect("it listens")
    }

    /// Connects a new client. Any shard may accept the connection.
    pub fn client(&self) -> Client {
        Client::connect(self.address())
    }

    /// Stops the broker cleanly and returns its directory.
    pub fn stop(mut self) -> Dir {
        self.end().expect("a clean stop");
        self.dir.take().expect("it ran")
    }

    /// Stops the broker cleanly and starts it again on the same directory.
    pub fn restart(self) -> Broker {
        let options = self.options.clone();
        Broker::start_on(self.stop(), options)
    }

    fn end(&mut self) -> Result<(), String> {
        let Some(server) = self.server.take() else { return Ok(()) };
        server.stop();
        server.wait()
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        let ended = self.end();
        if !std::thread::panicking() {
            ended.expect("no shard died, and the stop was clean");
        }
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
        io: Some(options.io),
        node_id: options.controller.map(|_| 1),
        voters: options.controller.map(|address| format!("1@{address}")),
        set: [NO_RETENTION_CHECK].iter().chain(&options.set).map(|line| line.to_string()).collect(),
        ..Flags::default()
    };
    let machine =
        Machine { cpus: vec![0, 1], siblings: vec![], cpu_quota: None, memory_bytes: 4 << 30 };
    Config::resolve(flags, Flags::default(), &machine).expect("a good configuration")
}

fn clocks() -> Clocks {
    Clocks { wall_ms: now_ms, now: Instant::now }
}

/// Milliseconds since 1970.
pub fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("after 1970");
    since.as_millis() as i64
}

/// Finds `count` consecutive free ports below the ephemeral range, and returns the first address.
pub fn free_ports(count: usize) -> SocketAddr {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    for _ in 0..1000 {
        let step = NEXT.fetch_add(count as u32, Ordering::Relaxed);
        let base = 12_000 + ((std::process::id() * 97 + step) % 20_000) as u16;
        let address = |port: usize| SocketAddr::from(([127, 0, 0, 1], base + port as u16));
        let held: Result<Vec<_>, _> =
            (0..count).map(|port| TcpListener::bind(address(port))).collect();
        if held.is_ok() {
            return address(0);
        }
    }
    panic!("no free ports");
}

/// Polls `check` until it returns a value. Fails after [`TIMEOUT`].
pub fn eventually<T>(what: &str, check: impl FnMut() -> Option<T>) -> T {
    eventually_within(TIMEOUT, what, check)
}

/// Like [`eventually`], but with a custom timeout.
pub fn eventually_within<T>(
    timeout: Duration,
    what: &str,
    mut check: impl FnMut() -> Option<T>,
) -> T {
    let begun = Instant::now();
    loop {
        if let Some(found) = check() {
            return found;
        }
        assert!(begun.elapsed() < timeout, "{what} did not happen");
        std::thread::sleep(Duration::from_millis(10));
    }
}
