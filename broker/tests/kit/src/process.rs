//! Starts and stops child processes.
//!
//! Invariant: no child outlives its test, because `Drop` kills it. A command from [`tethered`] also
//! ends if this program crashes. That signal fires when the *thread* that spawned the child ends,
//! so the thread must outlive the child.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

pub use rustix::process::Signal;
use rustix::process::{Pid, kill_process};

use crate::procfs::Task;
use crate::time::WAIT_MAX;
use crate::{Failure, retry};

/// The broker's core, in experiments that measure latency.
pub const SERVER_CPU: &str = "0";
/// The core of the load and of the experiment itself.
pub const LOAD_CPU: usize = 1;

/// How long a clean stop may take.
const STOP_WAIT_MAX: Duration = Duration::from_secs(60);
/// How often a starting server is polled. This is also the resolution of start-up times.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// How often a process is polled for its exit.
const EXIT_INTERVAL: Duration = Duration::from_millis(10);
const CONNECT_WAIT_MAX: Duration = Duration::from_millis(200);
/// How many lines of its log a process shows when a test fails.
const FAILURE_LINES: usize = 30;

/// A wrapper to which the caller adds a program and its arguments. The program is killed if this
/// one crashes. It runs on `cpus`, as `taskset -c` takes them, or on all cores if that is empty.
/// The wrapper execs the program, so the child's process id is the program's.
pub fn tethered(cpus: &str) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL"]).stdin(Stdio::null());
    if !cpus.is_empty() {
        command.args(["taskset", "-c", cpus]);
    }
    command
}

/// The words of a wrapper that execs programs as a new user, who has Linux's usual 8 MiB of locked
/// memory for all of them. They may still use root's files, so a test need not give those away.
pub fn as_ordinary_user() -> String {
    static USERS: AtomicU32 = AtomicU32::new(0);
    let id = (1 << 30) + (std::process::id() << 7) + USERS.fetch_add(1, Relaxed) % (1 << 7);
    format!(
        "prlimit --memlock=8388608 setpriv --reuid {id} --regid {id} --clear-groups \
         --inh-caps +dac_override --ambient-caps +dac_override --pdeathsig KILL"
    )
}

/// A child process that is killed when this is dropped.
pub struct Child(pub std::process::Child);

impl Child {
    /// Sends a signal to the process.
    pub fn signal(&self, signal: Signal) -> Result<(), Failure> {
        Ok(kill_process(Pid::from_child(&self.0), signal)?)
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// A [`Child`] whose output goes to files. Its errors and failed tests show the end of its log.
pub struct Subprocess {
    name: String,
    child: Child,
    output: PathBuf,
    /// The file to which the process's stderr is appended.
    pub log: PathBuf,
}

impl Subprocess {
    /// Starts a command, and appends its stdout to `output` and its stderr to `log`.
    pub fn spawn(
        name: &str,
        command: &mut Command,
        output: &Path,
        log: &Path,
    ) -> Result<Self, Failure> {
        let open = |path| File::options().create(true).append(true).open(path);
        command.stdin(Stdio::null()).stdout(open(output)?).stderr(open(log)?);
        let child = Child(command.spawn().map_err(|error| named(command, error))?);
        Ok(Self { name: name.into(), child, output: output.into(), log: log.into() })
    }

    /// Starts a [`tethered`] program. `folder` gets the files `NAME.out` and `NAME.log`. A restart
    /// with the same name empties the first, and appends to the second.
    pub fn start(name: &str, words: &[impl AsRef<OsStr>], folder: &Path) -> Result<Self, Failure> {
        let [output, log] = ["out", "log"].map(|ending| folder.join(format!("{name}.{ending}")));
        File::create(&output)?;
        Self::spawn(name, tethered("").args(words), &output, &log)
    }

    /// The process id.
    pub fn id(&self) -> u32 {
        self.child.0.id()
    }

    /// The process in `/proc`.
    pub fn task(&self) -> Task {
        Task::of(self.id())
    }

    /// Sends a signal to the process.
    pub fn signal(&self, signal: Signal) -> Result<(), Failure> {
        self.child.signal(signal)
    }

    /// The file that receives the process's stdout.
    pub fn output(&self) -> &Path {
        &self.output
    }

    /// What the process has logged so far.
    pub fn log_text(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// The exit status, or `None` while the process is running.
    pub fn exit_status(&mut self) -> Result<Option<ExitStatus>, Failure> {
        Ok(self.child.0.try_wait()?)
    }

    /// Fails if the process has exited.
    pub fn check_alive(&mut self) -> Result<(), Failure> {
        match self.exit_status()? {
            None => Ok(()),
            Some(status) => Err(self.failure(&format!("has ended ({status})"))),
        }
    }

    /// Fails if the log shows a panic. Ringlog survives a panic in a coordinator.
    pub fn check_no_panic(&self) -> Result<(), Failure> {
        let log = self.log_text();
        let from_panic = log.lines().skip_while(|line| !line.contains("panicked at"));
        match &from_panic.take(FAILURE_LINES).collect::<Vec<_>>()[..] {
            [] => Ok(()),
            lines => Err(format!("{} has panicked:\n{}", self.name, lines.join("\n")).into()),
        }
    }

    /// Repeats `attempt` with pauses of `interval` until it succeeds. Fails after two minutes, or
    /// at once when the process exits.
    pub fn wait_for<T>(
        &mut self,
        interval: Duration,
        mut attempt: impl FnMut() -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let outcome = retry(WAIT_MAX, interval, || match self.check_alive() {
            Ok(()) => attempt().map(Ok),
            Err(ended) => Ok(Err(ended)),
        });
        outcome.map_err(|why| self.failure(&format!("is not ready after {WAIT_MAX:?}: {why}")))?
    }

    /// Waits for the process to exit.
    pub fn await_exit(&mut self, timeout: Duration) -> Result<ExitStatus, Failure> {
        let exit = || self.exit_status().transpose().ok_or(());
        let status = retry(timeout, EXIT_INTERVAL, exit);
        status.map_err(|()| self.failure(&format!("has not ended after {timeout:?}")))?
    }

    /// Waits for the process to exit successfully, and returns its output.
    pub fn finish(mut self, timeout: Duration) -> Result<String, Failure> {
        match self.await_exit(timeout)? {
            status if status.success() => Ok(fs::read_to_string(&self.output)?),
            status => Err(self.failure(&format!("has ended ({status})"))),
        }
    }

    /// Sends SIGTERM, and waits for the process to exit.
    pub fn terminate(&mut self) -> Result<ExitStatus, Failure> {
        self.check_alive()?;
        self.signal(Signal::TERM)?;
        self.await_exit(STOP_WAIT_MAX)
    }

    /// Kills the process with `kill -9`. Fails if it has panicked before.
    pub fn kill(mut self) -> Result<(), Failure> {
        self.child.0.kill()?;
        self.child.0.wait()?;
        self.check_no_panic()
    }

    /// An error that names the process and shows the end of its log.
    pub fn failure(&self, what: &str) -> Failure {
        let end = last_lines(&self.log_text(), FAILURE_LINES);
        format!("{} {what}; the end of {}:\n{end}", self.name, self.log.display()).into()
    }
}

impl Drop for Subprocess {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}", self.failure("was part of a failed test"));
        }
    }
}

/// What to run and where.
pub struct Plan<'a> {
    /// The server's name in error messages.
    pub name: &'a str,
    /// The program and its arguments.
    pub command: Vec<String>,
    /// The cores it may use, as `taskset -c` takes them; empty: all.
    pub cpus: &'a str,
    /// Where it listens; the server counts as started once this accepts a connection.
    pub address: SocketAddr,
    /// Where its output goes.
    pub log: PathBuf,
}

/// A [`Subprocess`] that listens on a port.
pub struct Server {
    process: Subprocess,
    is_java: bool,
    /// Where it listens.
    pub address: SocketAddr,
    /// From the spawn to the first accepted connection.
    pub start_time: Duration,
}

impl Server {
    /// Starts a server and returns once it accepts connections.
    pub fn start(plan: Plan<'_>) -> Result<Self, Failure> {
        let started = Instant::now();
        let mut server = Self::spawn(plan)?;
        server.await_port()?;
        server.start_time = started.elapsed();
        Ok(server)
    }

    /// Waits until the server accepts connections.
    pub fn await_port(&mut self) -> Result<(), Failure> {
        let address = self.address;
        let connect = || Ok(TcpStream::connect_timeout(&address, CONNECT_WAIT_MAX)?);
        self.wait_for(POLL_INTERVAL, connect).map(drop)
    }

    /// Starts a server without waiting for it.
    pub fn spawn(plan: Plan<'_>) -> Result<Self, Failure> {
        let Plan { name, command, cpus, address, log } = plan;
        let process = Subprocess::spawn(name, tethered(cpus).args(&command), &log, &log)?;
        let is_java = command.iter().any(|word| word == "java");
        Ok(Self { process, is_java, address, start_time: Duration::ZERO })
    }

    /// Kills the server with `kill -9`.
    pub fn kill(self) -> Result<(), Failure> {
        self.process.kill()
    }

    /// Stops a server that must still be running. It must exit with status 0, unless it is a JVM,
    /// whose status reports the signal.
    pub fn stop(mut self) -> Result<(), Failure> {
        match self.terminate()? {
            status if status.success() || self.is_java => self.check_no_panic(),
            status => Err(self.failure(&format!("did not stop cleanly ({status})"))),
        }
    }
}

impl Deref for Server {
    type Target = Subprocess;

    fn deref(&self) -> &Subprocess {
        &self.process
    }
}

impl DerefMut for Server {
    fn deref_mut(&mut self) -> &mut Subprocess {
        &mut self.process
    }
}

/// Runs a command and returns its standard output. If the command fails, the error contains the end
/// of its output.
pub fn run<S: AsRef<OsStr>>(
    program: &str,
    arguments: impl IntoIterator<Item = S>,
) -> Result<String, Failure> {
    output_of(Command::new(program).args(arguments))
}

/// Shuts an ext4 file system down without a flush. It loses what a power cut would take, and
/// answers EIO until it is mounted again. This needs root and `python3`.
pub fn shut_down_file_system(mount_point: &Path) -> Result<(), Failure> {
    // This is EXT4_IOC_SHUTDOWN with EXT4_GOING_FLAGS_NOLOGFLUSH.
    let script = "import fcntl, os, struct, sys; \
        fcntl.ioctl(os.open(sys.argv[1], os.O_RDONLY), 0x8004587d, struct.pack('I', 2))";
    output_of(Command::new("python3").args(["-c", script]).arg(mount_point)).map(drop)
}

/// Pins the main thread to one core. Threads and processes that it starts later inherit this.
pub fn pin_to(cpu: usize) -> Result<(), Failure> {
    let arguments = ["-pc".to_string(), cpu.to_string(), std::process::id().to_string()];
    run("taskset", arguments).map(|_| ())
}

/// Wraps a command so that it runs only when its core is otherwise idle.
pub fn at_idle_priority(command: &Command) -> Command {
    let mut idle = Command::new("chrt");
    idle.args(["--idle", "0"]).arg(command.get_program()).args(command.get_args());
    idle
}

/// Gives the calling thread idle priority.
pub fn yield_to_others() -> Result<(), Failure> {
    let link = fs::read_link("/proc/thread-self")?;
    let id = link.file_name().ok_or("/proc/thread-self has no name")?.to_owned();
    run("chrt", ["--idle".into(), "--pid".into(), "0".into(), id]).map(|_| ())
}

/// As [`run`], for a command that was prepared before.
pub fn output_of(command: &mut Command) -> Result<String, Failure> {
    let output = command.stdin(Stdio::null()).output().map_err(|error| named(command, error))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        return Ok(text);
    }
    let reported = String::from_utf8_lossy(&output.stderr);
    Err(format!("{command:?} failed ({}):\n{}{}", output.status, tail(&text), tail(&reported))
        .into())
}

/// Runs a command. Returns whether it succeeded, and its stdout followed by its stderr.
pub fn everything_of(command: &mut Command) -> Result<(bool, String), Failure> {
    let output = command.stdin(Stdio::null()).output().map_err(|error| named(command, error))?;
    let mut text = String::from_utf8_lossy(&output.stdout).into_owned();
    text.push_str(&String::from_utf8_lossy(&output.stderr));
    Ok((output.status.success(), text))
}

fn named(command: &Command, error: io::Error) -> Failure {
    format!("cannot run {:?}: {error}", command.get_program()).into()
}

/// The last lines of a text: enough for an error message.
pub fn tail(text: &str) -> String {
    last_lines(text, 12)
}

fn last_lines(text: &str, count: usize) -> String {
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(count)..].iter().map(|line| format!("  {line}\n")).collect()
}

/// Creates or replaces a file with these bytes.
pub fn write_file(path: &Path, bytes: &[u8]) -> Result<(), Failure> {
    Ok(fs::write(path, bytes).map_err(|error| format!("{}: {error}", path.display()))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_ends_is_reported_with_its_last_words() {
        let folder = crate::TemporaryFolder::empty();
        let mut command = Command::new("sh");
        let log = folder.path().join("log");
        command.args(["-c", "echo goodbye; exit 3"]);
        let mut talker = Subprocess::spawn("talker", &mut command, &log, &log).unwrap();
        let result = talker.wait_for::<()>(POLL_INTERVAL, || Err("it does not listen".into()));
        let text = result.unwrap_err().to_string();
        assert!(text.contains("goodbye"), "{text}");
    }
}
