//! Runs the broker as a separate process, for tests of limits, clocks, kills and log lines. Set
//! `RINGLOG_BINARY` to test a different binary, such as a release build.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use super::exposition::{Page, exchange};
use super::{Client, Dir, eventually, free_ports};

/// How a [`Process`] is started.
#[derive(Clone, Debug, Default)]
pub struct Launch {
    /// Flags, separated by spaces.
    pub flags: &'static str,
    /// A command that executes the broker under its own process id, separated by spaces.
    pub wrapper: &'static str,
    /// The limit of open files.
    pub descriptors: Option<usize>,
    pub environment: Vec<(&'static str, String)>,
    /// The data directory, if not a temporary one.
    pub data: Option<PathBuf>,
}

/// A running `ringlog`, killed when dropped.
pub struct Process {
    child: Child,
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
        let (scratch, address) = (Dir::fresh(), free_ports(2));
        fs::create_dir_all(scratch.path()).expect("a directory");
        let process =
            Process { child: self.spawn(&scratch, address), launch: self, scratch, address };
        eventually("the HTTP port", || TcpStream::connect(http_of(address)).ok());
        process
    }

    /// Starts a broker that must refuse to run, and returns its log.
    pub fn refusal(self) -> String {
        let (scratch, address) = (Dir::fresh(), free_ports(2));
        fs::create_dir_all(scratch.path()).expect("a directory");
        let mut process =
            Process { child: self.spawn(&scratch, address), launch: self, scratch, address };
        let status = eventually("the refusal", || process.child.try_wait().expect("our child"));
        assert!(!status.success());
        process.lines_with("").join("\n")
    }

    fn spawn(&self, scratch: &Dir, address: SocketAddr) -> Child {
        let binary = std::env::var("RINGLOG_BINARY");
        let log = fs::File::create(scratch.path().join("log")).expect("a file");
        Command::new("prlimit")
            .args(self.descriptors.map(|count| format!("--nofile={count}")))
            .arg("--")
            .args(self.wrapper.split_whitespace())
            .arg(binary.as_deref().unwrap_or(env!("CARGO_BIN_EXE_ringlog")))
            .args(["--cpus", "none", "--data-dir"])
            .arg(self.data.clone().unwrap_or(scratch.path().join("data")))
            .args(["--listen", &address.to_string()])
            .args(["--http-listen", &http_of(address).to_string()])
            .args(["--set", super::NO_RETENTION_CHECK])
            .args(self.flags.split_whitespace())
            .envs(self.environment.clone())
            .stdout(log.try_clone().expect("a handle"))
            .stderr(log)
            .spawn()
            .expect("prlimit (util-linux) is installed")
    }
}

impl Process {
    fn await_ready(&self) {
        eventually("the start", || TcpStream::connect(self.address).ok());
        eventually("readiness", || (self.get("/ready").0 == 200).then_some(()));
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    pub fn client(&self) -> Client {
        Client::connect(self.address)
    }

    /// Stops the process with `signal` and starts it again. Returns how long the start took.
    pub fn restart(&mut self, signal: &str) -> Duration {
        self.stop(signal);
        self.start_again()
    }

    /// Sends `signal` to the process and waits for it to exit.
    pub fn stop(&mut self, signal: &str) {
        let kill = format!("kill -{signal} {}", self.child.id());
        assert!(Command::new("sh").args(["-c", &kill]).status().expect("a shell").success());
        eventually("the stop", || self.child.try_wait().expect("it is our child"));
    }

    /// Starts the process again after [`Process::stop`]. Returns how long the start took.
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
    pub fn limit_descriptors(&self, count: usize) {
        let arguments = [format!("--pid={}", self.child.id()), format!("--nofile={count}:")];
        assert!(Command::new("prlimit").args(arguments).status().expect("prlimit").success());
    }

    /// The process's directory in `/proc`.
    pub fn proc_dir(&self) -> PathBuf {
        format!("/proc/{}", self.child.id()).into()
    }

    pub fn open_descriptors(&self) -> usize {
        fs::read_dir(format!("/proc/{}/fd", self.child.id())).expect("it runs").count()
    }

    /// The number that follows `key` in `/proc/PID/file`.
    pub fn proc_number(&self, file: &str, key: &str) -> u64 {
        let text = fs::read_to_string(format!("/proc/{}/{file}", self.child.id())).unwrap();
        let line = text.lines().find_map(|line| line.strip_prefix(key)).expect("the key");
        line.split_whitespace().next().unwrap().parse().expect("a number")
    }

    /// The lines logged since the last start that contain `text`.
    pub fn lines_with(&self, text: &str) -> Vec<String> {
        let log = fs::read_to_string(self.scratch.path().join("log")).unwrap_or_default();
        log.lines().filter(|line| line.contains(text)).map(str::to_owned).collect()
    }

    /// Fails if the broker has panicked since its last start, even if it has survived that.
    pub fn assert_no_panic(&self) {
        let log = self.lines_with("");
        if let Some(at) = log.iter().position(|line| line.contains("panicked at")) {
            panic!("the broker has panicked:\n{}", log[at..log.len().min(at + 40)].join("\n"));
        }
    }

    /// Sends an HTTP GET request, and returns the status code and the body.
    pub fn get(&self, path: &str) -> (u16, String) {
        let request = format!("GET {path} HTTP/1.1\r\n\r\n");
        let (head, body) = exchange(http_of(self.address), request.as_bytes());
        (head.split(' ').nth(1).and_then(|code| code.parse().ok()).expect("a status"), body)
    }

    pub fn metrics(&self) -> Page {
        Page::read(&self.get("/metrics").1)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            let log = self.lines_with("");
            log[log.len().saturating_sub(30)..].iter().for_each(|line| println!("{line}"));
        } else {
            self.assert_no_panic();
        }
    }
}
