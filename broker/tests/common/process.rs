//! Runs the broker as a separate process, for tests of limits, clocks, kills and log lines.
//!
//! Every such process is a [`Program`]. [`Launch`] makes the command line of a single node, and
//! [`Cluster`](super::cluster::Cluster) those of several.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

use ringlog_testkit::http;
use ringlog_testkit::metrics::Page;
pub use ringlog_testkit::process::Signal;
use ringlog_testkit::process::Subprocess;
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};

use super::{Client, Dir, TIMEOUT, cli, eventually, free_ports, wait_until};

/// A `ringlog` that runs in the background, and is killed when this is dropped.
///
/// The test fails if the process has logged a panic. If the test fails for any reason, it shows the
/// end of the process's log, and what its threads were doing.
pub struct Program(Subprocess);

impl Program {
    /// Starts a command of `ringlog`. Its output replaces the file `log`.
    pub fn spawn(command: &mut Command, log: &Path) -> Program {
        fs::write(log, "").expect("a file");
        Program(Subprocess::spawn("ringlog", command, log, log).unwrap())
    }

    /// Waits until the process has logged `text`. Fails at once if the process exits.
    pub fn await_logged(&mut self, text: &str) {
        wait_until(text, || {
            assert_eq!(self.exit_status().unwrap(), None);
            self.log_text().contains(text)
        });
    }

    /// Waits until the process has refused to run, and returns its log.
    pub fn refusal(&mut self) -> String {
        assert_eq!(self.await_exit(TIMEOUT).unwrap().code(), Some(1));
        self.log_text()
    }

    /// Sends `signal` to the process and waits for it to exit.
    pub fn stop(&mut self, signal: Signal) -> ExitStatus {
        self.signal(signal).unwrap();
        self.await_exit(TIMEOUT).unwrap()
    }

    /// The logged lines that contain `text`.
    pub fn lines_with(&self, text: &str) -> Vec<String> {
        self.log_text().lines().filter(|line| line.contains(text)).map(str::to_owned).collect()
    }

    /// Fails if the process has panicked, even if it has survived that.
    pub fn assert_no_panic(&self) {
        self.check_no_panic().unwrap_or_else(|why| panic!("{why}"));
    }

    /// What each thread is doing now.
    pub fn stacks(&self) -> String {
        ringlog_testkit::stacks::describe(self.id())
    }
}

impl Deref for Program {
    type Target = Subprocess;

    fn deref(&self) -> &Subprocess {
        &self.0
    }
}

impl DerefMut for Program {
    fn deref_mut(&mut self) -> &mut Subprocess {
        &mut self.0
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.assert_no_panic();
        } else if let Ok(None) = self.exit_status() {
            // A hang may never happen again, so the evidence is taken before the process is killed.
            println!("{}", self.stacks());
        }
    }
}

/// How a [`Process`] is started.
#[derive(Clone, Debug, Default)]
pub struct Launch {
    /// Flags, separated by spaces.
    pub flags: &'static str,
    /// A command that executes the broker under its own process id, separated by spaces.
    pub wrapper: &'static str,
    /// The limit of open files.
    pub descriptors: Option<u64>,
    pub environment: Vec<(&'static str, String)>,
    /// The data directory, if not a temporary one.
    pub data: Option<PathBuf>,
}

/// A single node, with its ports and its directory.
pub struct Process {
    child: Program,
    launch: Launch,
    scratch: Dir,
    pub address: SocketAddr,
}

fn http_of(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip(), address.port() + 1)
}

impl Launch {
    pub fn start(self) -> Process {
        let process = self.start_unready();
        process.await_ready();
        process
    }

    /// Starts the broker and waits for its HTTP port to open, but not for readiness.
    pub fn start_unready(self) -> Process {
        let process = self.begin();
        eventually("the HTTP port", || TcpStream::connect(process.http()).ok());
        process
    }

    /// Starts a broker that must refuse to run, and returns its log.
    pub fn refusal(self) -> String {
        self.begin().refusal()
    }

    fn begin(self) -> Process {
        let scratch = Dir::empty();
        let address = free_ports(2);
        Process { child: self.spawn(&scratch, address), launch: self, scratch, address }
    }

    fn spawn(&self, scratch: &Dir, address: SocketAddr) -> Program {
        let limit = self.descriptors.map_or(String::new(), |count| format!("ulimit -n {count} &&"));
        let mut command = cli::clean_command("sh");
        command
            .args(["-c", &format!("{limit} exec {} \"$@\"", self.wrapper), "sh", &cli::program()])
            .args(["--cpus", "none", "--data-dir"])
            .arg(self.data.clone().unwrap_or(scratch.path().join("data")))
            .args(["--listen", &address.to_string()])
            .args(["--http-listen", &http_of(address).to_string()])
            .args(["--set", super::NO_RETENTION_CHECK])
            .args(self.flags.split_whitespace())
            .envs(self.environment.clone());
        Program::spawn(&mut command, &scratch.path().join("log"))
    }
}

impl Process {
    /// Waits until the broker serves.
    pub fn await_ready(&self) {
        eventually("the start", || TcpStream::connect(self.address).ok());
        eventually("readiness", || (self.get("/ready").0 == 200).then_some(()));
    }

    pub fn http(&self) -> SocketAddr {
        http_of(self.address)
    }

    pub fn client(&self) -> Client {
        Client::connect(self.address)
    }

    /// Stops the process with `signal` and starts it again. Returns how long the start took.
    pub fn restart(&mut self, signal: Signal) -> Duration {
        self.stop(signal);
        self.start_again()
    }

    /// Starts the process again after [`Program::stop`]. Returns how long the start took.
    pub fn start_again(&mut self) -> Duration {
        self.assert_no_panic();
        // Use new ports: the kernel releases an io_uring's sockets some time after the exit.
        self.address = free_ports(2);
        let begun = Instant::now();
        self.child = self.launch.spawn(&self.scratch, self.address);
        self.await_ready();
        begun.elapsed()
    }

    /// Sets the soft limit of open files.
    pub fn limit_descriptors(&self, count: u64) {
        let maximum = self.launch.descriptors.or(getrlimit(Resource::Nofile).maximum);
        let limit = Rlimit { current: Some(count), maximum };
        prlimit(Pid::from_raw(self.child.id() as i32), Resource::Nofile, limit).unwrap();
    }

    /// Sends an HTTP GET request, and returns the status code and the body.
    pub fn get(&self, path: &str) -> (u16, String) {
        http::get(self.http(), path).expect("an answer")
    }

    pub fn metrics(&self) -> Page {
        super::exposition::scrape_at(self.http())
    }
}

impl Deref for Process {
    type Target = Program;

    fn deref(&self) -> &Program {
        &self.child
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Program {
        &mut self.child
    }
}
