//! Runs `ringlog-loadgen` as a child process, optionally pinned to a core.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Failure;
use crate::process::{self, Child, Signal};

/// What producers do unless a suite says otherwise. Suites write to their own topics, and fill
/// disks on purpose.
const PRODUCER_DEFAULTS: &str = "--topic loadgen --append --keep-free 0 --partitions 4 \
    --replication-factor 1 --batch-messages 640 --idempotent=false --drain 120";

/// Whether a run has come to its end. Code 3 only says that the broker was slower than the rate.
fn has_succeeded(status: ExitStatus) -> bool {
    matches!(status.code(), Some(0 | 3))
}

/// Percentiles in microseconds.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
pub struct Latency {
    /// The median.
    pub p50_us: f64,
    /// The 99th percentile.
    pub p99_us: f64,
    /// The 99.9th percentile.
    pub p999_us: f64,
}

/// The fields of the load generator's JSON report that the experiments use.
#[derive(Clone, Debug, Deserialize)]
pub struct Report {
    /// Messages acknowledged or read while measuring.
    pub messages: u64,
    /// Messages, the warm-up included.
    pub messages_total: u64,
    /// The message rate during the measurement.
    pub messages_per_second: f64,
    /// Millions of bytes of record batches a second.
    pub megabytes_per_second: f64,
    /// Response latency.
    pub latency: Option<Latency>,
    /// Connections made again after one was lost.
    pub reconnections: u64,
    /// Batches sent again.
    pub retries: u64,
    /// The request count of the least served connection. Only producers report it.
    pub served_least: Option<u64>,
    /// The request count of the most served connection.
    pub served_most: Option<u64>,
    /// What `--verify` found.
    pub verification: Option<Value>,
    /// The complete JSON report.
    #[serde(skip)]
    pub raw: Value,
}

impl Report {
    fn parse(text: &str) -> Result<Self, Failure> {
        let unreadable = |error| format!("the load generator's JSON: {error}\n{text}");
        let raw: Value = serde_json::from_str(text.trim()).map_err(unreadable)?;
        let mut report: Self = serde_json::from_value(raw.clone()).map_err(unreadable)?;
        report.raw = raw;
        Ok(report)
    }
}

/// Runs the load generator, which must already be built.
#[derive(Clone, Debug)]
pub struct Loadgen {
    program: PathBuf,
    cpu: Option<usize>,
}

impl Loadgen {
    /// `binaries` is the folder that holds the program, and `cpu` is the core to pin it to.
    pub fn new(binaries: &Path, cpu: Option<usize>) -> Self {
        Self { program: binaries.join("ringlog-loadgen"), cpu }
    }

    /// The command that runs the subcommand `workload` with the common options and `arguments`.
    pub fn command(&self, workload: &str, bootstrap: impl ToString, arguments: &[&str]) -> Command {
        let mut command = process::tethered("");
        command.arg(&self.program).arg(workload);
        command.args(["--bootstrap-server", &bootstrap.to_string(), "--json"]);
        if let Some(cpu) = self.cpu {
            command.args(["--cpus", &cpu.to_string()]);
        }
        command
            .args(PRODUCER_DEFAULTS.split(' ').filter(|_| workload != "consume"))
            .args(arguments);
        command
    }

    /// Runs a workload to its end.
    pub fn run(
        &self,
        workload: &str,
        bootstrap: SocketAddr,
        arguments: &[&str],
    ) -> Result<Report, Failure> {
        match self.run_checked(workload, bootstrap, arguments)? {
            (true, report) => Ok(report),
            (false, report) => {
                Err(format!("{workload} {arguments:?} failed: {}", report.raw).into())
            }
        }
    }

    /// Runs a workload. Returns whether it succeeded, and its report even if a check failed.
    pub fn run_checked(
        &self,
        workload: &str,
        bootstrap: SocketAddr,
        arguments: &[&str],
    ) -> Result<(bool, Report), Failure> {
        let mut command = self.command(workload, bootstrap, arguments);
        let output = command.stdin(Stdio::null()).output()?;
        let text = String::from_utf8_lossy(&output.stdout);
        let reported = String::from_utf8_lossy(&output.stderr);
        let report = Report::parse(&text).map_err(|error| format!("{error}\n{reported}"))?;
        Ok((has_succeeded(output.status), report))
    }
}

/// A load generator process that runs in the background.
pub struct Running {
    child: Child,
}

impl Running {
    /// Starts the process. Call this from the main thread only; see [`process`].
    pub fn start(command: &mut Command) -> Result<Self, Failure> {
        let command = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        Ok(Self { child: Child(command.spawn()?) })
    }

    /// Whether the process has exited.
    pub fn is_over(&mut self) -> Result<bool, Failure> {
        Ok(self.child.0.try_wait()?.is_some())
    }

    /// Ends the workload early, as Ctrl-C does; it still reports.
    pub fn interrupt(&self) -> Result<(), Failure> {
        self.child.signal(Signal::INT)
    }

    /// Interrupts the workload, and reads the report as [`Running::finish`] does.
    pub fn stop(self) -> Result<Option<Report>, Failure> {
        self.interrupt()?;
        self.finish()
    }

    /// Waits for the process to exit and reads its report. Returns `None` if it failed without a
    /// report, for example because the broker was down when it requested the topic's metadata.
    pub fn finish(mut self) -> Result<Option<Report>, Failure> {
        use std::io::Read as _;
        let mut text = String::new();
        let mut reported = String::new();
        if let Some(stdout) = &mut self.child.0.stdout {
            stdout.read_to_string(&mut text)?;
        }
        if let Some(stderr) = &mut self.child.0.stderr {
            stderr.read_to_string(&mut reported)?;
        }
        let status = self.child.0.wait()?;
        if !status.success() && text.is_empty() {
            return Ok(None);
        }
        if !has_succeeded(status) {
            let text = process::tail(&text);
            let reported = process::tail(&reported);
            return Err(format!("a producer ended with {status}:\n{text}{reported}").into());
        }
        Report::parse(&text).map(Some)
    }
}
