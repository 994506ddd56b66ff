//! Kernel counters of a server: CPU time, context switches, memory, disk bytes and system calls.

use std::fs;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, Instant};

use ringlog_testkit::process::{Child, Server, Signal};
use ringlog_testkit::procfs::number_after;
use ringlog_testkit::{Failure, process};

use super::figures::{Figures, Moved};

const MIB: f64 = 1024.0 * 1024.0;
/// This tracepoint's path exists if tracefs is mounted.
const TRACEPOINTS: &str = "/sys/kernel/tracing/events/raw_syscalls/sys_enter";

/// The counts of a process so far.
#[derive(Clone, Copy, Debug)]
pub struct Counters {
    at: Instant,
    cpu: Duration,
    switches: u64,
    disk_bytes: Option<u64>,
    read_bytes: Option<u64>,
    stolen: Option<Duration>,
}

impl Counters {
    /// Reads a server's current counters.
    pub fn read(server: &Server) -> Result<Self, Failure> {
        let task = server.task();
        Ok(Self {
            at: Instant::now(),
            cpu: task.cpu_time()?,
            switches: task.threads()?.iter().map(|it| switches_of(&it.read("status"))).sum(),
            read_bytes: task.number("io", "read_bytes:").ok(),
            disk_bytes: task.number("io", "write_bytes:").ok(),
            stolen: stolen_of(&fs::read_to_string("/proc/stat")?),
        })
    }

    /// Computes the figures for the time since `before`, in which `moved` was transferred.
    /// `produces` selects whether disk writes or disk reads are reported.
    pub fn since(&self, before: &Self, moved: Option<Moved>, produces: bool) -> Figures {
        let cpu = self.cpu.saturating_sub(before.cpu).as_secs_f64();
        let elapsed = self.at.duration_since(before.at).as_secs_f64();
        let mut found = Figures::new();
        let mut keep = |name: &str, value: f64| {
            if value.is_finite() {
                found.insert(name.to_string(), value);
            }
        };
        keep("cpu_percent", cpu / elapsed * 100.0);
        if let (Some(old), Some(new)) = (before.stolen, self.stolen) {
            let stolen = new.saturating_sub(old).as_secs_f64();
            keep("stolen_percent", stolen / elapsed * 100.0);
        }
        let Some(moved) = moved else { return found };
        let switches = self.switches.saturating_sub(before.switches) as f64;
        keep("cpu_seconds_per_gb", cpu / (moved.bytes / 1e9));
        keep("switches_per_thousand", switches / (moved.messages / 1e3));
        keep("switches_per_request", switches / moved.requests);
        if let (true, Some(old), Some(new)) = (produces, before.disk_bytes, self.disk_bytes) {
            keep("disk_bytes_per_byte", new.saturating_sub(old) as f64 / moved.written);
        }
        if let (false, Some(old), Some(new)) = (produces, before.read_bytes, self.read_bytes) {
            keep("disk_read_percent", new.saturating_sub(old) as f64 / moved.bytes * 100.0);
        }
        found
    }
}

/// Resident memory now, in MiB.
pub fn resident_mib(server: &Server) -> Result<f64, Failure> {
    Ok(server.task().resident_bytes()? as f64 / MIB)
}

/// The voluntary and involuntary context switches of a thread.
fn switches_of(status: &str) -> u64 {
    ["voluntary_ctxt_switches:", "nonvoluntary_ctxt_switches:"]
        .iter()
        .filter_map(|name| number_after(status, name))
        .sum()
}

/// The steal time of all cores since boot, from `/proc/stat`. It is the CPU time that the
/// hypervisor withheld from this virtual machine. `None` if it is 0.
fn stolen_of(stat: &str) -> Option<Duration> {
    let ticks: u64 = stat.lines().next()?.split_whitespace().nth(8)?.parse().ok()?;
    let a_second = rustix::param::clock_ticks_per_second();
    (ticks > 0).then(|| Duration::from_secs_f64(ticks as f64 / a_second as f64))
}

/// Counts a server's system calls with `perf stat`. Counting slows every call, so no other figure
/// is taken from such a run.
pub struct SyscallCount {
    child: Child,
    output: PathBuf,
}

impl SyscallCount {
    /// Starts counting. Returns `None` if the kernel or missing permissions prevent it. Call this
    /// from the main thread only; see [`process`].
    pub fn start(server: &Server, folder: &std::path::Path) -> Option<Self> {
        let output = folder.join("syscalls.csv");
        let _ = fs::remove_file(&output);
        let perf = format!(
            "exec perf stat -x, -e raw_syscalls:sys_enter -o {} -p {}",
            output.display(),
            server.id()
        );
        let mut command = process::tethered("");
        if fs::exists(TRACEPOINTS).unwrap_or(false) {
            command.args(["sh", "-c", &perf]);
        } else {
            // Mount tracefs in a private namespace, so that the machine's mounts do not change.
            let mounted = format!("mount -t tracefs none /sys/kernel/tracing && {perf}");
            command.args(["unshare", "--mount", "sh", "-c", &mounted]);
        }
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut child = command.spawn().ok()?;
        std::thread::sleep(Duration::from_millis(300));
        match child.try_wait() {
            Ok(None) => Some(Self { child: Child(child), output }),
            _ => None,
        }
    }

    /// Stops counting and returns the count, if there is one.
    pub fn finish(mut self) -> Option<f64> {
        self.child.signal(Signal::INT).ok()?;
        self.child.0.wait().ok()?;
        count_of(&fs::read_to_string(&self.output).ok()?)
    }
}

/// The count in the CSV of `perf stat`; `None` for `<not counted>` and the like.
fn count_of(text: &str) -> Option<f64> {
    let line = text.lines().find(|line| line.contains("raw_syscalls:sys_enter"))?;
    line.split(',').next()?.trim().parse().ok()
}

/// The figures of a counting run.
pub fn of_syscalls(count: f64, moved: Moved) -> Figures {
    let mut found = Figures::new();
    found.insert("syscalls_per_thousand".into(), count / (moved.messages / 1e3));
    if moved.requests > 0.0 {
        found.insert("syscalls_per_request".into(), count / moved.requests);
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn switches_are_both_kinds() {
        let status = "Name:\tx\nvoluntary_ctxt_switches:\t40\nnonvoluntary_ctxt_switches:\t2\n";
        assert_eq!(switches_of(status), 42);
        assert_eq!(switches_of(""), 0);
    }

    #[test]
    fn the_host_takes_time_from_virtual_machines() {
        let ticks = rustix::param::clock_ticks_per_second();
        let stat = |stolen| format!("cpu  219 0 516 1566 51 0 62 {stolen} 0 0\ncpu0 1 0 1\n");
        assert_eq!(stolen_of(&stat(3 * ticks)), Some(Duration::from_secs(3)));
        assert_eq!(stolen_of(&stat(0)), None);
        assert_eq!(stolen_of(""), None);
    }

    #[test]
    fn counts_of_perf_stat() {
        let text = "# started on Sat\n\n12345,,raw_syscalls:sys_enter,100,100.00,,\n";
        assert_eq!(count_of(text), Some(12345.0));
        assert_eq!(count_of("<not counted>,,raw_syscalls:sys_enter,0,100.00,,\n"), None);
        assert_eq!(count_of(""), None);
    }

    #[test]
    fn counts_become_figures() {
        let at = Instant::now();
        let ms = Duration::from_millis;
        let before = Counters {
            at,
            cpu: ms(100),
            switches: 10,
            disk_bytes: Some(1000),
            read_bytes: Some(0),
            stolen: Some(ms(500)),
        };
        let after = Counters {
            at: at + ms(2000),
            cpu: ms(1100),
            switches: 210,
            disk_bytes: Some(2_000_001_000),
            read_bytes: Some(250_000_000),
            stolen: Some(ms(600)),
        };
        let moved = Moved { messages: 10_000.0, bytes: 1e9, written: 1e9, requests: 100.0 };
        let found = after.since(&before, Some(moved), true);
        let expected = [
            ("cpu_percent", 50.0),
            ("cpu_seconds_per_gb", 1.0),
            ("disk_bytes_per_byte", 2.0),
            ("stolen_percent", 5.0),
            ("switches_per_request", 2.0),
            ("switches_per_thousand", 20.0),
        ];
        assert_eq!(found, expected.map(|(name, value)| (name.to_string(), value)).into());
        assert!(!after.since(&before, Some(moved), false).contains_key("disk_bytes_per_byte"));
        assert_eq!(after.since(&before, Some(moved), false)["disk_read_percent"], 25.0);
    }
}
