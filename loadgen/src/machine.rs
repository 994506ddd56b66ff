//! The machine and the build that a report comes from.

use std::net::{ToSocketAddrs, UdpSocket};

use ringlog_shard::placement::Cpus;
use rustix::thread::{CpuSet, sched_setaffinity};
use serde::{Deserialize, Serialize};

use crate::error::Error;

/// What `--version` says.
pub const VERSION: &str =
    concat!(env!("CARGO_PKG_VERSION"), " (commit ", env!("RINGLOG_COMMIT"), ")");

/// The machine of this process.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct HostInfo {
    /// The kernel's release.
    pub kernel: String,
    /// The processor's model.
    pub cpu: String,
    /// The number of logical processors, whether this process may use them or not.
    pub cpus: usize,
}

impl HostInfo {
    /// Reads the host's description from `/proc`. Values that are unavailable are empty or 0.
    pub fn here() -> HostInfo {
        let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
        HostInfo::parse(&read("/proc/sys/kernel/osrelease"), &read("/proc/cpuinfo"))
    }

    fn parse(release: &str, cpuinfo: &str) -> HostInfo {
        let of = |name: &'static str| {
            let lines = cpuinfo.lines().filter_map(|line| line.split_once(':'));
            lines.filter(move |(key, _)| key.trim() == name).map(|(_, value)| value.trim())
        };
        // On ARM64, Linux has only numbers for the model.
        let numbers = || {
            let implementer = of("CPU implementer").next()?;
            let part = of("CPU part").next()?;
            Some(format!("ARM64, implementer {implementer}, part {part}"))
        };
        HostInfo {
            kernel: release.trim().to_owned(),
            cpu: of("model name").next().map(str::to_owned).or_else(numbers).unwrap_or_default(),
            cpus: of("processor").count(),
        }
    }
}

/// The CPUs on which the calling thread may run.
pub fn allowed_cpus() -> Vec<usize> {
    let Cpus { cores, siblings } = Cpus::allowed();
    [cores, siblings].concat()
}

/// Whether the host of a `HOST:PORT` is this machine. Only such an address can be bound.
pub(crate) fn is_local(address: &str) -> bool {
    let resolved = address.to_socket_addrs();
    resolved.is_ok_and(|mut all| all.any(|it| UdpSocket::bind((it.ip(), 0)).is_ok()))
}

/// How many of this machine's `cores` the load takes by default. It leaves most to local brokers.
pub(crate) fn load_cores(cores: usize, has_local_brokers: bool) -> usize {
    if has_local_brokers { cores.div_ceil(4) } else { cores }
}

/// Calls `action` with the calling thread restricted to `cpus`. The threads and processes that it
/// starts keep the restriction.
///
/// # Errors
/// The thread's CPU affinity cannot be read or set, or `action` fails.
pub fn on_cpus<T>(cpus: &[usize], action: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
    let failed = |error: rustix::io::Errno| Error::io(format!("use CPUs {cpus:?}"), error.into());
    let before = rustix::thread::sched_getaffinity(None).map_err(failed)?;
    let mut set = CpuSet::new();
    for cpu in cpus {
        set.set(*cpu);
    }
    sched_setaffinity(None, &set).map_err(failed)?;
    let result = action();
    sched_setaffinity(None, &before).map_err(failed)?;
    result
}

#[cfg(test)]
mod tests {
    use super::HostInfo;

    #[test]
    fn the_processor_is_named_on_both_architectures() {
        let cpu = |cpuinfo| HostInfo::parse("6.1.0", cpuinfo).cpu;
        assert_eq!(cpu("model\t\t: 1\nmodel name\t: AMD EPYC\n"), "AMD EPYC");
        let cortex = "CPU implementer\t: 0x41\nCPU part\t: 0xd03\n";
        assert_eq!(cpu(cortex), "ARM64, implementer 0x41, part 0xd03");
    }
}
