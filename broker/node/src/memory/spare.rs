//! How much of the host's spare memory a shard's caches may use.
//!
//! Linux takes that memory back by itself, so nothing here has to be quick for the host to be safe.
//! The limit only keeps the caches from filling pages that they would lose at once.

use ringlog_config::Config;
use ringlog_shard::buf::is_address_space_free;

use crate::memory::loans::borrowed_bytes_max;

/// The caches leave 1/4 of what is available to the page cache, which takes bursts of writes.
const PAGE_CACHE_SHARE: u64 = 4;

/// The most spare bytes of the node. Each pool reserves addresses for its part at the start, so
/// there are none if Linux counts unused addresses as memory.
pub fn spare_bytes_max(config: &Config) -> u64 {
    if is_address_space_free() { config.spare_memory } else { 0 }
}

/// The addresses that a shard's pool needs, in bytes.
pub fn pool_address_bytes(config: &Config) -> usize {
    let borrowed = borrowed_bytes_max(config);
    let budget_max = config.memory_per_shard as usize + borrowed;
    config.pool_capacity() + borrowed + config.spare_bytes_for(budget_max, spare_bytes_max(config))
}

/// The bytes that a node with `memory` bytes can spare. The host has `available` bytes, including
/// the node's spare memory, and the node's container may have a `limit`.
pub fn spare_bytes_of_host(memory: u64, available: u64, limit: Option<u64>) -> u64 {
    let free = limit.map_or(available, |limit| available.min(limit.saturating_sub(memory)));
    free - free / PAGE_CACHE_SHARE
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_and_the_container_both_limit_spare_memory() {
        for (available, limit, spare) in
            [(800, None, 600), (800, Some(500), 300), (40, Some(500), 30), (800, Some(50), 0)]
        {
            assert_eq!(spare_bytes_of_host(100, available, limit), spare, "{available}, {limit:?}");
        }
    }
}
