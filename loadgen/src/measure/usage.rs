//! What the generator, the brokers on this machine and all other programs use, from `/proc`.
//!
//! A broker's process is the one that holds the file `.lock` in the log directory that the broker
//! has named. That is true of Ringlog and of Apache Kafka. Other Ringlog nodes are asked for their
//! [metrics](super::metrics).

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::Pid;
use rustix::thread::{CpuSet, sched_getaffinity};
use serde::{Deserialize, Serialize};

use super::disk::{BlockDevice, DiskCost, DiskCounters};
use super::metrics::MetricsEndpoints;
use crate::cluster::Cluster;
use crate::cluster::watch::LogDirectory;
use crate::machine::is_local;

/// Counters of the kernel, or their growth during the measurement.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
pub struct ResourceUsage {
    /// The generator's CPU time.
    pub own_cpu_seconds: f64,
    /// The CPU time of all brokers, if they run on this machine or tell it. It lacks what the
    /// kernel's own threads do for them, such as writing back the page cache.
    pub broker_cpu_seconds: Option<f64>,
    /// The CPU time of other programs outside the kernel, and what a hypervisor has taken away.
    pub other_cpu_seconds: f64,
    /// The completed writes of the block devices that hold the brokers' directories.
    pub disk_writes: Option<f64>,
    /// The bytes of those writes.
    pub disk_bytes: Option<f64>,
}

impl ResourceUsage {
    /// The growth since an earlier reading.
    pub(crate) fn since(self, before: ResourceUsage) -> ResourceUsage {
        // A counter that has fallen belongs to a broker that was restarted.
        let minus = |after: Option<f64>, before: Option<f64>| {
            Some(after? - before?).filter(|it| *it >= 0.0)
        };
        ResourceUsage {
            own_cpu_seconds: self.own_cpu_seconds - before.own_cpu_seconds,
            broker_cpu_seconds: minus(self.broker_cpu_seconds, before.broker_cpu_seconds),
            other_cpu_seconds: (self.other_cpu_seconds - before.other_cpu_seconds).max(0.0),
            disk_writes: minus(self.disk_writes, before.disk_writes),
            disk_bytes: minus(self.disk_bytes, before.disk_bytes),
        }
    }
}

/// The brokers' folders in `/proc`, and their disks by device number. Both are empty unless all
/// brokers were found on this machine.
#[derive(Default)]
pub(crate) struct UsageProbe {
    processes: BTreeSet<PathBuf>,
    devices: BTreeMap<u64, BlockDevice>,
    metrics: Option<MetricsEndpoints>,
    /// Why the metrics of Ringlog nodes whose processes were not found cannot be read.
    pub metrics_failure: Option<String>,
}

impl UsageProbe {
    /// Looks for the owners of the cluster's `directories`, and otherwise for their metrics.
    pub fn find(cluster: &Cluster, directories: &[LogDirectory], port: Option<u16>) -> UsageProbe {
        if let Some(probe) = UsageProbe::local(directories).filter(|it| !it.processes.is_empty()) {
            return probe;
        }
        match MetricsEndpoints::find(cluster, port) {
            Ok(metrics) => UsageProbe { metrics, ..UsageProbe::default() },
            Err(why) => UsageProbe { metrics_failure: Some(why), ..UsageProbe::default() },
        }
    }

    fn local(directories: &[LogDirectory]) -> Option<UsageProbe> {
        let locate = |directory: &LogDirectory| {
            if !is_local(&directory.broker) {
                return None;
            }
            let lock = Path::new(&directory.path).join(".lock").canonicalize().ok()?;
            let holds_lock = |process: &PathBuf| {
                entries(&process.join("fd")).any(|fd| fs::read_link(fd).is_ok_and(|it| it == lock))
            };
            let disk = BlockDevice::of(lock.parent()?)?;
            Some((entries(Path::new("/proc")).find(holds_lock)?, (disk.device, disk)))
        };
        let found: Option<(_, _)> = directories.iter().map(locate).collect();
        found.map(|(processes, devices)| UsageProbe { processes, devices, ..UsageProbe::default() })
    }

    /// The shards of all brokers together. It is 0 if they are unknown, and for Apache Kafka.
    pub fn shards(&self) -> usize {
        let of_process = |process: &PathBuf| {
            let threads = entries(&process.join("task"));
            let names = threads.filter_map(|thread| fs::read_to_string(thread.join("comm")).ok());
            let number = |name: String| name.strip_prefix("shard-")?.trim().parse::<u16>().ok();
            names.filter_map(number).collect::<BTreeSet<_>>().len()
        };
        match &self.metrics {
            Some(metrics) => metrics.shards,
            None => self.processes.iter().map(of_process).sum(),
        }
    }

    /// Whether a reading makes work for the brokers.
    pub fn asks_brokers(&self) -> bool {
        self.metrics.is_some()
    }

    /// Whether the brokers' directories are known to be on one device.
    pub fn has_one_device(&self) -> bool {
        self.devices.len() == 1
    }

    /// Whether a broker is known to keep data in the file system of `path`.
    pub fn uses_disk_of(&self, path: &Path) -> bool {
        BlockDevice::of(path).is_some_and(|disk| self.devices.contains_key(&disk.device))
    }

    /// Flushes the brokers' file systems, and returns the counters for [`UsageProbe::disk_cost`].
    pub fn flush(&self) -> Option<Vec<DiskCounters>> {
        self.devices.values().map(BlockDevice::flush).collect()
    }

    /// Flushes the file systems again, and returns what the disks have done since the `start`.
    pub fn disk_cost(&self, start: Vec<DiskCounters>) -> Option<DiskCost> {
        let costs = self.devices.values().zip(start).map(|(disk, start)| disk.cost_since(start));
        costs.reduce(|one, other| Some(one?.plus(other?)))?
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

    /// Reads the counters. The positions of the fields are in proc(5).
    pub fn read(&self) -> ResourceUsage {
        let tick = 1.0 / rustix::param::clock_ticks_per_second() as f64;
        let brokers = |fields| total(self.processes.iter().map(|it| sum(&it.join("stat"), fields)));
        let disks: Vec<_> = self.devices.values().map(BlockDevice::counters).collect();
        let own = |fields| sum(Path::new("/proc/self/stat"), fields).unwrap_or(0.0);
        let user = &[11][..];
        let user_and_system = &[11, 12][..];
        let user_nice_and_stolen = sum(Path::new("/proc/stat"), &[1, 2, 8]).unwrap_or(0.0);
        let other = user_nice_and_stolen - own(user) - brokers(user).unwrap_or(0.0);
        ResourceUsage {
            own_cpu_seconds: own(user_and_system) * tick,
            broker_cpu_seconds: match &self.metrics {
                Some(metrics) => metrics.cpu_seconds(),
                None => brokers(user_and_system).map(|ticks| ticks * tick),
            },
            other_cpu_seconds: other * tick,
            disk_writes: total(disks.iter().map(|disk| disk.map(|it| it.writes))),
            disk_bytes: total(disks.iter().map(|disk| disk.map(|it| it.written_bytes))),
        }
    }
}

/// The sum, if there are values and all of them are known.
fn total(values: impl Iterator<Item = Option<f64>>) -> Option<f64> {
    values.reduce(|one, other| Some(one? + other?))?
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
        let mut probe = UsageProbe::default();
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
