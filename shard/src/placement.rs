//! Chooses the CPUs for pinned threads: the broker's shards and the load generator's workers.
//!
//! glommio reads the machine's topology and orders the cores. Without glommio, or without a
//! readable `/sys`, every CPU counts as a core, in the order of their numbers.

/// The CPUs that a process may use, in the order in which to give them to threads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cpus {
    /// One CPU of each physical core. The first N of them are spread as evenly as possible over
    /// the NUMA nodes and the L3 caches, for every N.
    pub cores: Vec<usize>,
    /// The other hyperthreads of those cores.
    pub siblings: Vec<usize>,
}

impl Cpus {
    /// The CPUs in the calling thread's affinity mask. Empty if the mask cannot be read.
    pub fn allowed() -> Cpus {
        let allowed = core_affinity::get_core_ids().unwrap_or_default();
        Cpus::among(allowed.iter().map(|cpu| cpu.id).collect())
    }

    /// Sorts the CPUs with these numbers into cores and siblings.
    pub fn among(mut cpus: Vec<usize>) -> Cpus {
        let cores = spread(&cpus).filter(|cores| !cores.is_empty()).unwrap_or_else(|| cpus.clone());
        cpus.retain(|cpu| !cores.contains(cpu));
        Cpus { cores, siblings: cpus }
    }
}

/// Pins the calling thread to `cpu`. Returns `false` if the kernel refuses.
pub fn pin(cpu: usize) -> bool {
    core_affinity::set_for_current(core_affinity::CoreId { id: cpu })
}

/// The first of `cpus` on each physical core, in the order of glommio's `MaxSpread`.
#[cfg(feature = "glommio")]
fn spread(cpus: &[usize]) -> Option<Vec<usize>> {
    use glommio::{CpuSet, PoolPlacement};

    let online = CpuSet::online().ok()?;
    let mut seen = std::collections::BTreeSet::new();
    // `MaxSpread` alone would pick a sibling on one NUMA node while another has a free core.
    let cores: CpuSet = (cpus.iter())
        .filter_map(|cpu| online.iter().find(|location| location.cpu == *cpu))
        .filter(|location| seen.insert((location.package, location.core)))
        .cloned()
        .collect();
    let count = cores.len();
    let mut order = PoolPlacement::MaxSpread(count, Some(cores)).generate_cpu_set().ok()?;
    Some((0..count).flat_map(|_| order.next()).map(|location| location.cpu).collect())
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
