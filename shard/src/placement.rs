//! Chooses the CPUs for pinned threads: the broker's shards and the load generator's workers.
//!
//! glommio reads the machine's topology and orders the cores. Without glommio, or without a
//! readable `/sys`, every CPU counts as a core, in the order of their numbers.

/// The CPUs that a process may use, in the order in which to give them to threads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cpus {
    /// One CPU of each physical core. The NUMA nodes and the L3 caches take turns, so the first N
    /// cores are spread over them for every N.
    pub cores: Vec<usize>,
    /// The other hyperthreads of those cores.
    pub siblings: Vec<usize>,
}

impl Cpus {
    /// The CPUs in the calling thread's affinity mask. Empty if the mask cannot be read.
    pub fn allowed() -> Cpus {
        Cpus::among(allowed_cpus())
    }

    /// Sorts the CPUs with these numbers into cores and siblings.
    pub fn among(mut cpus: Vec<usize>) -> Cpus {
        let cores = spread(&cpus).filter(|cores| !cores.is_empty()).unwrap_or_else(|| cpus.clone());
        cpus.retain(|cpu| !cores.contains(cpu));
        Cpus { cores, siblings: cpus }
    }
}

/// The numbers of the CPUs in the calling thread's affinity mask. Empty if it cannot be read.
pub fn allowed_cpus() -> Vec<usize> {
    core_affinity::get_core_ids().unwrap_or_default().iter().map(|cpu| cpu.id).collect()
}

/// Pins the calling thread to `cpu`. Returns `false` if the kernel refuses.
pub fn pin(cpu: usize) -> bool {
    core_affinity::set_for_current(core_affinity::CoreId { id: cpu })
}

/// The first of `cpus` on each physical core. The L3 caches take turns, in the order of glommio's
/// `MaxSpread`. glommio gets only one CPU of each cache, because it reads the whole topology again
/// for each CPU that it is given: for 64 cores that delayed the start by 0.7 s.
#[cfg(feature = "glommio")]
fn spread(cpus: &[usize]) -> Option<Vec<usize>> {
    use std::collections::{BTreeMap, BTreeSet};

    use glommio::{CpuLocation, CpuSet, PoolPlacement};

    let online = CpuSet::online().ok()?;
    let cache_of = |it: &CpuLocation| (it.numa_node, it.package, it.cache_domain);
    let mut seen = BTreeSet::new();
    let mut caches = BTreeMap::<_, Vec<&CpuLocation>>::new();
    for location in cpus.iter().filter_map(|cpu| online.iter().find(|it| it.cpu == *cpu)) {
        if seen.insert((location.package, location.core)) {
            caches.entry(cache_of(location)).or_default().push(location);
        }
    }
    let firsts = caches.values().map(|cores| cores[0].clone()).collect();
    let mut next = PoolPlacement::MaxSpread(caches.len(), Some(firsts)).generate_cpu_set().ok()?;
    let order = (0..caches.len()).flat_map(|_| next.next());
    // glommio renumbers the caches in what it returns, so only the CPU identifies one.
    let cores_of = |first: CpuLocation| caches.values().find(|cores| cores[0].cpu == first.cpu);
    let order: Vec<_> = order.filter_map(cores_of).collect();
    let turn = |turn: usize| order.iter().filter_map(move |cores| cores.get(turn));
    Some((0..seen.len()).flat_map(turn).map(|location| location.cpu).collect())
}

#[cfg(not(feature = "glommio"))]
fn spread(_: &[usize]) -> Option<Vec<usize>> {
    None
}

#[cfg(all(test, feature = "glommio", not(miri)))]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_core_is_chosen_once_and_the_numa_nodes_take_turns() {
        let online = glommio::CpuSet::online().unwrap();
        let all: BTreeSet<usize> = online.iter().map(|location| location.cpu).collect();
        let Cpus { cores, siblings } = Cpus::among(all.iter().copied().collect());
        assert_eq!(cores.len() + siblings.len(), all.len());
        // The kernel's own list of a CPU's hyperthreads names its core.
        let core_of = |cpu: &usize| {
            let path = format!("/sys/devices/system/cpu/cpu{cpu}/topology/thread_siblings_list");
            std::fs::read_to_string(path).unwrap()
        };
        let chosen: BTreeSet<String> = cores.iter().map(core_of).collect();
        assert_eq!(chosen.len(), cores.len(), "two CPUs of one core: {cores:?}");
        assert_eq!(chosen, all.iter().map(core_of).collect());
        let node_of = |cpu: &usize| online.iter().find(|it| it.cpu == *cpu).unwrap().numa_node;
        let nodes: BTreeSet<usize> = all.iter().map(node_of).collect();
        assert_eq!(cores[..nodes.len()].iter().map(node_of).collect::<BTreeSet<_>>(), nodes);
    }

    #[test]
    fn only_the_given_cpus_are_used() {
        assert_eq!(Cpus::among(vec![0]), Cpus { cores: vec![0], siblings: Vec::new() });
    }
}
