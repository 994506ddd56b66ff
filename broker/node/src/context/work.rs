//! Estimates the CPU time that partitions and connections cost, in nanoseconds.
//!
//! The shards are [balanced](ringlog_metadata::placement::balance) by this work, and not by their
//! clocks. A shard that has little to do is less efficient, and a shard that waits for its core
//! seems to work. So only counted work says what a partition would cost on another shard.

/// Appending `bytes` with this many `records`, and writing them to a journal and a segment. A
/// follower does not look at the records.
pub fn of_append(bytes: usize, records: u64) -> u64 {
    2000 + 10 * records + bytes as u64 / 2
}

/// Finding the records for one fetch or push. The connection pays for sending them.
pub const OF_READ: u64 = 1000;

/// Receiving and answering `requests`, which have `bytes` together with their responses.
pub fn of_connection(requests: u64, bytes: u64, has_tls: bool) -> u64 {
    5000 * requests + bytes * if has_tls { 3 } else { 1 } / 4
}
