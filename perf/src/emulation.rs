//! Runs a command on the machine that people rent: with a cloud volume, and a network with delay.
//!
//! Mounts and network devices exist only in private namespaces, files have no names, and the loop
//! device detaches itself. So the kernel removes them all, however this process ends.

mod backing;
mod budget;
mod disk;
mod log;
mod network;
mod volume;

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitCode, ExitStatus};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use ringlog_loadgen::measure::emulation::LOG_VARIABLE;
use ringlog_loadgen::options::parse_seconds;
use ringlog_testkit::Failure;
use ringlog_testkit::process::{self, Child, LOAD_CPU, Signal};
use signal_hook::consts::{SIGCHLD, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use self::log::EmulationLog;
use self::volume::{Volume, VolumeOptions};

/// About how long the emulation measures its own overhead at the start.
const CALIBRATION_TIME: Duration = Duration::from_millis(500);

/// The arguments of `cargo perf emulate`.
#[derive(clap::Args)]
pub struct EmulateArguments {
    #[command(flatten)]
    volume: VolumeOptions,
    /// Delay each packet to 127.0.0.1 by this time, one way. No other host can be reached
    #[arg(long, value_name = "TIME", value_parser = parse_delay)]
    network_delay: Option<Duration>,
    /// The program and its arguments
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

impl EmulateArguments {
    /// Runs the command, and returns its exit code as a shell would.
    ///
    /// The process should exit afterwards, because the calling thread stays in the private
    /// namespaces, and the emulation keeps its threads and its disk space.
    ///
    /// # Errors
    /// Fails if the setup fails or is interrupted. A later failure of the emulation, such as a full
    /// real disk, ends the process with status 1 and kills the command.
    pub fn run(&self) -> Result<ExitCode, Failure> {
        if self.volume.folder.is_none() && self.network_delay.is_none() {
            return Err("give --volume, --network-delay or both".into());
        }
        if !rustix::process::geteuid().is_root() {
            return Err("the emulation needs root".into());
        }
        let mut signals = Signals::new([SIGINT, SIGTERM, SIGCHLD])?;
        let log = Arc::new(EmulationLog::create()?);
        let folder = self.volume.folder.as_deref();
        let volume = folder.map(|folder| Volume::create(folder, &self.volume, &log)).transpose()?;
        if let Some(delay) = self.network_delay {
            network::enter(delay, &log)?;
        }
        if signals.pending().any(|signal| signal != SIGCHLD) {
            return Err("a signal has interrupted the setup of the emulation".into());
        }

        let mut wrapper = Command::new("setpriv");
        wrapper.args(["--pdeathsig", "KILL"]);
        if let Some(volume) = &volume {
            volume.add_mount(&mut wrapper);
        }
        wrapper.args(&self.command).env(LOG_VARIABLE, log.path());
        let status = wait(Child(wrapper.spawn()?), &mut signals)?;
        let code = status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default());
        Ok(ExitCode::from(code as u8))
    }
}

/// Waits for the child, and passes SIGTERM on to it. It gets Ctrl-C from the terminal, and would
/// take another SIGINT from us for a second Ctrl-C.
fn wait(mut child: Child, signals: &mut Signals) -> Result<ExitStatus, Failure> {
    loop {
        if let Some(status) = child.0.try_wait()? {
            return Ok(status);
        }
        if signals.wait().any(|signal| signal == SIGTERM) {
            child.signal(Signal::TERM)?;
        }
    }
}

/// Starts a thread with real-time priority on [`LOAD_CPU`]. Its own threads inherit both. If `work`
/// fails, the process exits, because the command would wait for this thread forever.
fn spawn_real_time(
    name: &'static str,
    work: impl FnOnce() -> Result<(), Failure> + Send + 'static,
) -> io::Result<()> {
    let run = || {
        let id = rustix::thread::gettid().as_raw_nonzero().to_string();
        process::run("taskset", ["-pc", &LOAD_CPU.to_string(), &id])?;
        process::run("chrt", ["--fifo", "--pid", "1", &id])?;
        work()
    };
    thread::Builder::new().name(name.into()).spawn(move || {
        if let Err(failure) = run() {
            eprintln!("perf: the emulation's thread {name} has failed: {failure}");
            std::process::exit(1);
        }
    })?;
    Ok(())
}

fn sleep_until(time: Instant) {
    thread::sleep(time.saturating_duration_since(Instant::now()));
}

/// Sums up a calibration, or returns zero without samples. On a busy machine, the median would
/// overstate the overhead, and the emulation would later be faster than its settings.
fn lowest_decile(mut samples: Vec<Duration>) -> Duration {
    samples.sort();
    samples.get(samples.len() / 10).copied().unwrap_or_default()
}

fn milliseconds(time: Duration) -> f64 {
    time.as_micros() as f64 / 1e3
}

/// The path by which other processes can open a file of ours that has no name.
fn path_of(file: &impl std::os::fd::AsRawFd) -> String {
    format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd())
}

fn parse_delay(text: &str) -> Result<Duration, &'static str> {
    match parse_seconds(text) {
        Ok(seconds) if seconds < 1.0 => Ok(Duration::from_secs_f64(seconds)),
        _ => Err("expected a time below one second, such as 500us or 2ms"),
    }
}
