//! Divides the limit of locked memory (`ulimit -l`) in the order of need: the shards' own rings,
//! zero-copy sends, and glommio's idle rings.

use rustix::process::Resource;
use rustix::thread::{CapabilitySet, capabilities};

use crate::config::{EventLoopHost, ShardConfig};
use crate::probe::{self, HostFinding, Severity};
use crate::uring::ring_bytes;

/// Shards keep 1/4 of the limit locked. Zero-copy sends need the rest, and so do the user's other
/// nodes, because all processes of a user count against the limit together.
const PERMANENT_SHARE: usize = 4;
/// The smallest ring. A turn with more operations than its ring has entries submits several times.
const RING_ENTRIES_MIN: u32 = 128;
/// What a glommio executor locks, in bytes: three rings, each with its registered buffers.
const GLOMMIO_BYTES: usize = 256 << 10;

/// The bytes that this process may lock, or `None` if there is no limit.
fn limit() -> Option<usize> {
    probe::raise_to_hard_limit(Resource::Memlock)
        .filter(|_| !is_exempt())
        .map(|bytes| bytes as usize)
}

/// Whether the process has CAP_IPC_LOCK on the host. A rootless container's does not count.
fn is_exempt() -> bool {
    let is_whole = |map: String| map.split_whitespace().eq(["0", "0", "4294967295"]);
    capabilities(None).is_ok_and(|sets| sets.effective.contains(CapabilitySet::IPC_LOCK))
        && std::fs::read_to_string("/proc/self/uid_map").map_or(true, is_whole)
}

/// Makes `config` fit into the limit, after raising the soft limit to the hard one. The finding
/// says what the shards have to do without.
pub fn fit(config: &mut ShardConfig) -> HostFinding {
    fit_into(limit(), config)
}

fn fit_into(limit: Option<usize>, config: &mut ShardConfig) -> HostFinding {
    let glommio = if config.host == EventLoopHost::Glommio { GLOMMIO_BYTES } else { 0 };
    let wanted = ring_bytes(config.ring_entries) + glommio;
    let per_shard = limit.map_or(wanted, |bytes| bytes / PERMANENT_SHARE / config.shards);

    let mut lacking = Vec::new();
    let entries = config.ring_entries;
    while ring_bytes(config.ring_entries) > per_shard && config.ring_entries > RING_ENTRIES_MIN {
        config.ring_entries /= 2;
    }
    lacking.extend((config.ring_entries < entries).then_some("smaller rings"));
    if per_shard.saturating_sub(ring_bytes(config.ring_entries)) < glommio {
        config.host = EventLoopHost::Bare;
        lacking.push("no glommio executors");
    }

    let remedy = format!(
        "the shards work with {}, which can take more CPU time at full load: set `ulimit -l \
         unlimited` (LimitMEMLOCK=infinity under systemd, --ulimit memlock=-1 in Docker)",
        lacking.join(", ")
    );
    probe::finding(
        "locked memory (RLIMIT_MEMLOCK)",
        limit.map_or("unlimited".into(), |bytes| format!("{} KiB", bytes >> 10)),
        "unlimited",
        lacking.is_empty(),
        Severity::Slow,
        &remedy,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fitted(limit: Option<usize>, shards: usize) -> (ShardConfig, HostFinding) {
        let mut config = ShardConfig { shards, host: EventLoopHost::Glommio, ..Default::default() };
        let finding = fit_into(limit, &mut config);
        (config, finding)
    }

    #[test]
    fn the_rings_come_first_and_leave_most_of_the_usual_limit() {
        for (shards, entries, host, level) in [
            (2, 1024, EventLoopHost::Glommio, Severity::Ok),
            (8, 1024, EventLoopHost::Bare, Severity::Slow),
            (64, 128, EventLoopHost::Bare, Severity::Slow),
        ] {
            let (config, finding) = fitted(Some(8 << 20), shards);
            assert_eq!((config.ring_entries, config.host, finding.level), (entries, host, level));
        }
    }

    #[test]
    fn a_high_limit_takes_nothing_away() {
        assert_eq!(fitted(Some(64 << 30), 32).1.level, Severity::Ok);
        assert_eq!(fitted(None, 32).1.level, Severity::Ok);
    }
}
