//! Runs client programs as processes that the experiment can kill.
//!
//! Invariant: no client outlives the experiment. For this to hold, clients are started from the
//! main thread; see [`process`].

use std::fs::{self, File, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use ringlog_testkit::{Failure, process};

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A running program. Its stdout goes to one file and its stderr to a log file. A restarted program
/// with the same name appends to that log file.
pub struct Client {
    name: String,
    child: Child,
    output: PathBuf,
    log: PathBuf,
}

impl Client {
    /// Starts a program; `folder` gets the files `NAME.out` and `NAME.log`.
    pub fn start(name: &str, command: &[String], folder: &Path) -> Result<Self, Failure> {
        let output = folder.join(format!("{name}.out"));
        let log = folder.join(format!("{name}.log"));
        let child = Command::new("setpriv")
            .args(["--pdeathsig", "KILL"])
            .args(command)
            .stdin(Stdio::null())
            .stdout(File::create(&output)?)
            .stderr(OpenOptions::new().create(true).append(true).open(&log)?)
            .spawn()?;
        Ok(Self { name: name.to_string(), child, output, log })
    }

    /// The file that receives the program's stdout.
    pub fn output(&self) -> &Path {
        &self.output
    }

    /// Whether the program is still running.
    pub fn is_alive(&mut self) -> Result<bool, Failure> {
        Ok(self.child.try_wait()?.is_none())
    }

    /// Fails with the end of the program's log if the program has exited.
    pub fn check_alive(&mut self) -> Result<(), Failure> {
        match self.child.try_wait()? {
            None => Ok(()),
            Some(status) => Err(self.failure(&format!("ended ({status})"))),
        }
    }

    /// Kills the program with `kill -9`.
    pub fn kill(mut self) -> Result<(), Failure> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Sends SIGTERM, waits for a successful exit, and returns the program's output.
    pub fn stop(self, wait_max: Duration) -> Result<String, Failure> {
        process::run("kill", ["-TERM", &self.child.id().to_string()])?;
        self.finish(wait_max)
    }

    /// Waits for the program to exit successfully, and returns its output.
    pub fn finish(mut self, wait_max: Duration) -> Result<String, Failure> {
        let started = Instant::now();
        loop {
            match self.child.try_wait()? {
                Some(status) if status.success() => return Ok(fs::read_to_string(&self.output)?),
                Some(status) => return Err(self.failure(&format!("ended ({status})"))),
                None if started.elapsed() > wait_max => {
                    return Err(self.failure(&format!("has not ended after {wait_max:?}")));
                }
                None => sleep(POLL_INTERVAL),
            }
        }
    }

    fn failure(&self, what: &str) -> Failure {
        let text = fs::read_to_string(&self.log).unwrap_or_default();
        format!("{} {what}; the end of its log:\n{}", self.name, process::tail(&text)).into()
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
