//! Which shard owns a partition.
//!
//! The metadata log assigns replicas to nodes, never to shards. The log therefore keeps Kafka's
//! format, and the number of shards may change between two starts. A partition's shard is computed
//! and never stored.
//!
//! Invariants:
//! - [`shard_of`] depends only on its arguments, so all shards compute the same owner.
//! - Consecutive partitions of a topic are on consecutive shards, so a topic of `shards × k`
//!   partitions puts exactly `k` on each. A hash of the topic id selects the shard of partition 0,
//!   so topics with a single partition are spread too.

use ringlog_wire::Uuid;

/// The shard that owns a partition, on a node with `shards` shards.
///
/// # Panics
/// If `shards` is 0 or `partition` is negative. Callers have validated both.
pub fn shard_of(topic_id: Uuid, partition: i32, shards: usize) -> usize {
    assert!(shards > 0, "a node has at least one shard");
    assert!(partition >= 0, "a partition's number is not negative");
    (first_shard(topic_id, shards) + partition as usize % shards) % shards
}

/// The shard that owns partition 0 of a topic.
fn first_shard(topic_id: Uuid, shards: usize) -> usize {
    let bits = u128::from_be_bytes(topic_id.0);
    let mixed = mix((bits >> 64) as u64 ^ mix(bits as u64));
    // The high half of a multiplication spreads evenly over any number of shards, where a remainder
    // of the low bits would follow the id's own structure.
    ((u128::from(mixed) * shards as u128) >> 64) as usize
}

/// A bijection on 64 bits whose every output bit depends on every input bit (the finaliser of
/// SplitMix64).
fn mix(word: u64) -> u64 {
    let word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_go_round_the_shards() {
        for shards in [1usize, 2, 3, 7, 16] {
            let id = Uuid(7u128.to_be_bytes());
            let first = shard_of(id, 0, shards);
            for partition in 0..64 {
                assert_eq!(shard_of(id, partition, shards), (first + partition as usize) % shards);
            }
        }
        assert!(shard_of(Uuid::ZERO, i32::MAX, 1024) < 1024);
    }

    #[test]
    fn topics_of_one_partition_spread() {
        for shards in [2usize, 3, 8, 12] {
            let mut homes = vec![0usize; shards];
            for id in 0..12_000u128 {
                homes[shard_of(Uuid(id.to_be_bytes()), 0, shards)] += 1;
            }
            let fair = 12_000 / shards;
            for home in homes {
                assert!(home.abs_diff(fair) < fair / 6, "{home} of {fair} over {shards} shards");
            }
        }
    }
}
