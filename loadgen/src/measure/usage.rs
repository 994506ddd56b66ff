//! What the generator, the brokers on this machine and all other programs use, from `/proc`.
//!
//! A broker's process is the one that holds the file `.lock` in the log directory that the broker
//! has named. That is true of Ringlog and of Apache Kafka.

use std::collections::BTreeSet;
use std::fs;
use std::net::{ToSocketAddrs, UdpSocket};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{major, minor};
use rustix::process::Pid;
use rustix::thread::{CpuSet, sched_getaffinity};
use serde::{Deserialize, Serialize};

use crate::cluster::watch::Directory;

/// Counters of the kernel, or their growth during the measurement.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
pub struct Usage {
    /// The generator's CPU time.
    pub own_cpu_seconds: f64,
    /// The CPU time of all brokers, if they run on this machine. It lacks what the kernel's own
    /// threads do for them, such as writing back the page cache.
    pub broker_cpu_seconds: Option<f64>,
    /// The CPU time of other programs outside the kernel, and what a hypervisor has taken away.
    pub other_cpu_seconds: f64,
    /// The completed writes of the block devices that hold the brokers' directories.
    pub disk_writes: Option<f64>,
    /// The bytes of those writes.
    pub disk_bytes: Option<f64>,
}

impl Usage {
    /// The growth since an earlier reading.
    pub(crate) fn since(self, before: Usage) -> Usage {
        let minus = |after: Option<f64>, before: Option<f64>| Some(after? - before?);
        Usage {
            own_cpu_seconds: self.own_cpu_seconds - before.own_cpu_seconds,
            broker_cpu_seconds: minus(self.broker_cpu_seconds, before.broker_cpu_seconds),
            other_cpu_seconds: (self.other_cpu_seconds - before.other_cpu_seconds).max(0.0),
            disk_writes: minus(self.disk_writes, before.disk_writes),
            disk_bytes: minus(self.disk_bytes, before.disk_bytes),
        }
    }
}

/// The brokers' folders in `/proc`, and their devices' files in `/sys`. Both are empty unless all
/// brokers were found on this machine.
#[derive(Default)]
pub(crate) struct Probe {
    processes: BTreeSet<PathBuf>,
    devices: BTreeSet<PathBuf>,
}

impl Probe {
    /// Looks for the owners of these directories.
    pub fn find(directories: &[Directory]) -> Probe {
        let locate = |directory: &Directory| {
            // Only an address of this machine can be bound.
            UdpSocket::bind((directory.broker.to_socket_addrs().ok()?.next()?.ip(), 0)).ok()?;
            let lock = Path::new(&directory.path).join(".lock").canonicalize().ok()?;
            let holds_lock = |process: &PathBuf| {
                entries(&process.join("fd")).any(|fd| fs::read_link(fd).is_ok_and(|it| it == lock))
            };
            let device = fs::metadata(&lock).ok()?.dev();
            let device = format!("/sys/dev/block/{}:{}/stat", major(device), minor(device));
            Some((entries(Path::new("/proc")).find(holds_lock)?, PathBuf::from(device)))
        };
        let found: Option<(_, _)> = directories.iter().map(locate).collect();
        found.map(|(processes, devices)| Probe { processes, devices }).unwrap_or_default()
    }

    /// Whether the brokers' directories are known to be on one device.
    pub fn has_one_device(&self) -> bool {
        self.devices.len() == 1
    }

    /// The CPUs on which the brokers may run.
    pub fn cpus(&self) -> BTreeSet<usize> {
        self.cpus_of_each().collect()
    }

    /// Whether two brokers may run on the same CPU.
    pub fn has_shared_cpu(&self) -> bool {
        self.cpus_of_each().count() > self.cpus().len()
    }

    /// Lists a CPU once for each broker that may run on it.
    fn cpus_of_each(&self) -> impl Iterator<Item = usize> {
        let allowed = |process: &PathBuf| {
            let id = Pid::from_raw(process.file_name()?.to_str()?.parse().ok()?)?;
            sched_getaffinity(Some(id)).ok()
        };
        let sets = self.processes.iter().filter_map(allowed);
        sets.flat_map(|set| (0..CpuSet::MAX_CPU).filter(move |cpu| set.is_set(*cpu)))
    }

    /// Reads the counters. The positions of the fields are in proc(5), and in the kernel's
    /// `Documentation/block/stat.rst`.
    pub fn read(&self) -> Usage {
        let tick = 1.0 / rustix::param::clock_ticks_per_second() as f64;
        let total = |files: &mut dyn Iterator<Item = PathBuf>, fields: &[usize]| {
            files.map(|file| sum(&file, fields)).reduce(|one, other| Some(one? + other?))?
        };
        let brokers = |fields| total(&mut self.processes.iter().map(|it| it.join("stat")), fields);
        let disks = |field| total(&mut self.devices.iter().cloned(), &[field]);
        let own = |fields| sum(Path::new("/proc/self/stat"), fields).unwrap_or(0.0);
        let user = &[11][..];
        let user_and_system = &[11, 12][..];
        let user_nice_and_stolen = sum(Path::new("/proc/stat"), &[1, 2, 8]).unwrap_or(0.0);
        let other = user_nice_and_stolen - own(user) - brokers(user).unwrap_or(0.0);
        Usage {
            own_cpu_seconds: own(user_and_system) * tick,
            broker_cpu_seconds: brokers(user_and_system).map(|ticks| ticks * tick),
            other_cpu_seconds: other * tick,
            disk_writes: disks(4),
            disk_bytes: disks(6).map(|sectors| sectors * 512.0),
        }
    }
}

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Adds up some of a file's numbers. They are counted from 0, after a name in parentheses.
fn sum(file: &Path, fields: &[usize]) -> Option<f64> {
    let text = fs::read_to_string(file).ok()?;
    let words = text.rsplit(')').next()?.split_whitespace();
    fields.iter().map(|field| words.clone().nth(*field)?.parse::<f64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cpu_is_shared_only_if_two_processes_may_use_it() {
        let mut probe = Probe::default();
        probe.processes.insert(format!("/proc/{}", std::process::id()).into());
        assert!(!probe.cpus().is_empty() && !probe.has_shared_cpu());

        // A new thread inherits the CPUs, and has a folder like a process.
        let thread = std::thread::spawn(move || {
            probe.processes.insert(fs::canonicalize("/proc/thread-self").unwrap());
            probe.has_shared_cpu()
        });
        assert!(thread.join().unwrap());
    }
}
