//! Chooses the logs that get a checkpoint in a round.
//!
//! A checkpoint costs about ten flushes, however little its log has grown. Its purpose is to
//! shorten the scan after a crash. So the logs that have grown most get one, and the others take
//! turns. All shards use the same disks, so they divide the limits.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use ringlog_partition::slab::LogKey;

/// The most bytes that a round leaves above the recovery points of a broker's logs.
const SCAN_BYTES_MAX: u64 = 256 << 20;
/// This many bytes of each log do not count. Scanning them takes no longer than opening the log.
const FREE_BYTES: u64 = 32 << 10;
/// How many of the other logs have their turn in each round, but at least one of each shard.
const TURNS_PER_ROUND: usize = 16;

/// Remembers whose turn it is.
#[derive(Debug, Default)]
pub struct CheckpointChoice {
    last_turn: Option<LogKey>,
}

impl CheckpointChoice {
    /// Chooses among the `logs` that have grown, each given with its bytes since its checkpoint.
    /// They belong to one of this many `shards`.
    pub fn next_round(&mut self, shards: usize, mut logs: Vec<(LogKey, u64)>) -> BTreeSet<LogKey> {
        let mut chosen = BTreeSet::new();
        let mut others = Vec::new();
        let cost = |bytes: u64| bytes.saturating_sub(FREE_BYTES);
        let mut scan_bytes: u64 = logs.iter().map(|(_, bytes)| cost(*bytes)).sum();
        logs.sort_by_key(|(_, bytes)| Reverse(cost(*bytes)));
        for (log_key, bytes) in logs {
            if scan_bytes > SCAN_BYTES_MAX / shards as u64 {
                scan_bytes -= cost(bytes);
                chosen.insert(log_key);
            } else {
                others.push(log_key);
            }
        }
        others.sort_by_key(|log_key| (Some(*log_key) <= self.last_turn, *log_key));
        others.truncate(TURNS_PER_ROUND.div_ceil(shards));
        self.last_turn = others.last().copied();
        chosen.extend(others);
        chosen
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn logs(count: u64, bytes: u64) -> Vec<(LogKey, u64)> {
        (0..count).map(|number| (LogKey::from_u64(number), bytes)).collect()
    }

    #[test]
    fn slow_logs_take_turns_beside_a_busy_one() {
        let mut logs = logs(161, 500);
        logs[70].1 = 1 << 30;
        let mut choice = CheckpointChoice::default();
        let mut served = BTreeSet::new();
        for _ in 0..10 {
            let chosen = choice.next_round(1, logs.clone());
            assert!(chosen.contains(&logs[70].0) && chosen.len() == 17);
            served.extend(chosen);
        }
        assert_eq!(served.len(), 161);
    }

    #[test]
    fn tiny_logs_only_take_turns_however_many_there_are() {
        assert_eq!(CheckpointChoice::default().next_round(1, logs(50_000, 20_000)).len(), 16);
    }

    #[test]
    fn many_shards_together_flush_and_leave_as_much_as_one() {
        let chosen = CheckpointChoice::default().next_round(8, logs(125, FREE_BYTES + (1 << 20)));
        assert_eq!(8 * (125 - chosen.len()), 256 - 16);
    }

    #[test]
    fn many_small_logs_do_not_add_up_to_a_long_scan() {
        let chosen = CheckpointChoice::default().next_round(1, logs(1000, FREE_BYTES + (1 << 20)));
        assert_eq!(1000 - chosen.len(), 256 - 16);
    }
}
