//! The parts of a shard's memory that its users may take.

use crate::{Config, memory};

/// A shard borrows at most what this many others can lend. Its pool needs address space for that.
const LENDERS_MAX: usize = 14;
/// The parts of uploads to the bucket may use 1/8 of a shard's memory.
const UPLOAD_MEMORY_SHARE: u64 = 8;
/// The most parts that a shard uploads at a time. One connection to S3 carries about 80 MB/s.
const UPLOAD_PARTS_MAX: usize = 8;
/// The downloads in flight may use 1/16 of a shard's memory, and at most 64 MiB.
const DOWNLOAD_MEMORY_SHARE: u64 = 16;
const DOWNLOAD_BYTES_MAX: u64 = 64 << 20;
/// Downloaded records may use 1/6 of a shard's memory. They are evicted like other cached records.
const DOWNLOAD_CACHE_SHARE: usize = 6;
/// The allocator may keep 1/16 of a shard's memory for later requests.
const FREED_HEAP_SHARE: usize = 16;

impl Config {
    /// The schema registry's limit in bytes. It is half of `--memory`, and comes on top of it.
    pub fn registry_bytes_max(&self) -> usize {
        self.memory_per_shard as usize * self.shards / 2
    }

    /// The most bytes in a shard's pool, apart from borrowed ones. Beyond the shard's memory, it
    /// has room for one batch of the largest size in each direction.
    pub fn pool_capacity(&self) -> usize {
        // A log or a leader may have batches that came in under Kafka's default limit.
        let batch_bytes_max = (self.defaults.socket_request_max_bytes as usize).max(100 << 20);
        self.memory_per_shard as usize + 2 * batch_bytes_max
    }

    /// The most bytes that a shard's cache may borrow from the other shards, which lend up to half
    /// of their memory.
    pub fn borrowed_bytes_max(&self) -> usize {
        self.memory_per_shard as usize * (self.shards - 1).min(LENDERS_MAX) / 2
    }

    /// The part of the node's `spare` bytes for a pool with this `budget`. So spare memory follows
    /// the loans to the busy shards.
    pub fn spare_bytes_for(&self, budget: usize, spare: u64) -> usize {
        let memory = self.memory_per_shard * self.shards as u64;
        (u128::from(spare) * budget as u128 / u128::from(memory)) as usize
    }

    /// How many bytes of freed heap the allocator may keep for each thread.
    pub fn freed_heap_bytes(&self) -> usize {
        self.memory_per_shard as usize / FREED_HEAP_SHARE
    }

    /// Bytes of a shard's memory for the downloads in flight.
    pub fn download_in_flight_bytes(&self) -> usize {
        (self.memory_per_shard / DOWNLOAD_MEMORY_SHARE).min(DOWNLOAD_BYTES_MAX) as usize
    }

    /// Bytes of a shard's memory for the cached indexes of segments in the bucket.
    pub fn download_index_bytes(&self) -> usize {
        self.download_in_flight_bytes() / 4
    }

    /// Bytes of a shard's pool for the cached records from the bucket.
    pub fn download_cache_bytes(&self) -> usize {
        self.memory_per_shard as usize / DOWNLOAD_CACHE_SHARE
    }

    /// The size in bytes of an upload's parts, and how many of them a shard may hold.
    pub fn upload_parts(&self) -> (usize, usize) {
        let bytes_max = (self.memory_per_shard / UPLOAD_MEMORY_SHARE) as usize;
        let part_bytes = self.tier.part_bytes.min(bytes_max / 2);
        (part_bytes, (bytes_max / part_bytes).min(UPLOAD_PARTS_MAX))
    }

    /// The most bytes of records that one window of replication may hold, on a leader and on a
    /// follower, whatever the settings or the peer ask for.
    pub fn window_bytes_max(&self) -> u64 {
        self.memory_per_shard / memory::WINDOW_MEMORY_SHARE
    }
}
