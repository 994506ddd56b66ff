//! The machine's cores and memory, and how the shards share them.

use std::collections::BTreeSet;

use ringlog_shard::cgroup::CgroupLimits;

use crate::error::{InvalidValue, invalid};
use crate::memory::{MEMORY_PER_DEFAULT_SHARD, MEMORY_PER_SHARD_MIN};
use crate::origin::ConfigReport;
use crate::sources::ConfigInputs;
use crate::{Flags, SHARDS_MAX, memory};

/// The machine's cores and memory. `main` supplies them, because this module must not read the
/// environment.
#[derive(Clone, Debug)]
pub struct MachineResources {
    /// One CPU of each physical core that this process may run on, in the order in which shards
    /// get them.
    pub cpus: Vec<usize>,
    /// The other hyperthreads that this process may run on.
    pub siblings: Vec<usize>,
    /// The physical memory, in bytes.
    pub memory_bytes: u64,
    /// With more dirty bytes than this in the page cache, Linux begins to write them back.
    pub dirty_bytes_max: u64,
    /// The limits of the process's control groups.
    pub limits: CgroupLimits,
}

impl MachineResources {
    /// The bytes of `--memory`.
    pub(crate) fn memory(&self, flag: Option<&str>) -> Result<u64, InvalidValue> {
        let usable = self.usable_bytes();
        let default = (usable / 4).max(MEMORY_PER_SHARD_MIN);
        let bytes = flag.map_or(Ok(default), memory::parse_size)?;
        memory::check_machine(bytes, usable)?;
        Ok(bytes)
    }

    /// The bytes of `--spare-memory`. An operator who gives `--memory` expects the process to stay
    /// within that.
    pub(crate) fn spare_memory(&self, flags: &Flags) -> Result<u64, InvalidValue> {
        let usable = self.usable_bytes();
        let default = if flags.memory.is_some() { 0 } else { usable / 2 };
        let bytes = flags.spare_memory.as_deref().map_or(Ok(default), memory::parse_size)?;
        if bytes > usable {
            return Err(invalid!(
                "expected at most the {} MiB of this machine or container, found {} MiB",
                usable >> 20,
                bytes.div_ceil(1 << 20)
            ));
        }
        // Such a value has most likely lost its unit.
        if flags.spare_memory.is_some() && (1..MEMORY_PER_SHARD_MIN).contains(&bytes) {
            let least = MEMORY_PER_SHARD_MIN >> 20;
            return Err(invalid!("expected 0 or at least {least}M, found {bytes} bytes"));
        }
        Ok(bytes)
    }

    fn usable_bytes(&self) -> u64 {
        self.memory_bytes.min(self.limits.memory_bytes.unwrap_or(u64::MAX))
    }

    /// The number of shards that share `memory` bytes, and the cores to pin them to.
    pub(crate) fn shards(
        &self,
        sources: &ConfigInputs,
        memory: u64,
        report: &mut ConfigReport,
    ) -> (usize, Option<Vec<usize>>) {
        let ConfigInputs { flags, origins, .. } = sources;
        let allowed = [&self.cpus[..], &self.siblings].concat();
        let listed = flags.cpus.as_deref().filter(|list| *list != "none");
        let listed =
            listed.and_then(|list| report.check(origins.of("--cpus"), parse_cpus(list, &allowed)));
        let usable = listed.as_ref().map_or(self.cpus.len(), Vec::len);
        let quota = self.limits.cpu.as_ref().map_or(usize::MAX, |it| it.cpus().ceil() as usize);
        let mut shards = flags.shards.unwrap_or(usable.min(quota));
        let fitting = (memory / MEMORY_PER_DEFAULT_SHARD).max(1) as usize;
        if flags.shards.is_none() && listed.is_none() && fitting < shards {
            let why = format!(
                "with {} MiB, the node runs shards on only {fitting} of its {shards} cores. It \
                 uses all of them with --memory {}M",
                memory >> 20,
                (MEMORY_PER_DEFAULT_SHARD >> 20) * shards as u64
            );
            report.warn(origins.of("--memory"), why);
            shards = fitting;
        }
        if shards == 0 || shards > SHARDS_MAX {
            let why = format!("expected 1 to {SHARDS_MAX}, found {shards}");
            report.problem(origins.of("--shards"), why);
            return (1, None);
        }
        // With spare cores, pin only if `--cpus` was given: other processes may also pick the first
        // cores. A quota is no cpuset, so what it leaves over belongs to other containers.
        let is_shared = quota < allowed.len();
        let takes_all_cores = flags.cpus.is_none() && shards >= self.cpus.len() && !is_shared;
        // Two shards are pinned to one CPU only if `--cpus` leaves no choice.
        (shards, listed.or((takes_all_cores && shards <= allowed.len()).then_some(allowed)))
    }
}

fn parse_cpus(text: &str, allowed: &[usize]) -> Result<Vec<usize>, InvalidValue> {
    let cpus = parse_list(text)?;
    match cpus.iter().find(|cpu| !allowed.contains(cpu)) {
        Some(cpu) => {
            Err(invalid!("this process may only run on the CPUs {allowed:?}, found {cpu}"))
        }
        None => Ok(cpus),
    }
}

/// Reads a list of cores as `0,2,4-7`.
///
/// # Errors
/// The text is not such a list. The message shows what was found.
pub fn parse_list(text: &str) -> Result<Vec<usize>, InvalidValue> {
    let mut cpus = Vec::new();
    for part in text.split(',') {
        let (low, high) = part.split_once('-').unwrap_or((part, part));
        let parse = |s: &str| {
            s.trim()
                .parse::<usize>()
                .map_err(|_| invalid!("expected a list such as 0,2,4-7, or none, found {text:?}"))
        };
        let low = parse(low)?;
        let high = parse(high)?;
        if low > high || high >= 1 << 16 {
            return Err(invalid!("expected a range from low to high, found {part:?}"));
        }
        cpus.extend(low..=high);
    }
    let mut seen = BTreeSet::new();
    cpus.retain(|cpu| seen.insert(*cpu));
    Ok(cpus)
}
