//! Finds the partitions whose last stable offset is held by a transaction that should have ended.
//!
//! A partition does not know a transaction's own timeout, so the longest permitted one applies. The
//! time counts from when this shard first saw the transaction, because clients choose timestamps.

use std::collections::BTreeMap;

use ringlog_coordinators::transaction_config;
use ringlog_partition::slab::Key;
use ringlog_partition::topics::Place;

use crate::context::Context;

/// The milliseconds between two looks at all logs.
const LOOK_INTERVAL_MS: i64 = 5000;
/// How many milliseconds the markers of an aborted transaction may take.
const MARKERS_MS: i64 = 15_000;

#[derive(Clone, Copy, Debug)]
struct Oldest {
    first_offset: i64,
    seen_ms: i64,
}

/// The oldest open transaction of each of a shard's logs.
#[derive(Debug, Default)]
pub struct OpenTransactions {
    by_log: BTreeMap<Key, Oldest>,
    next_look_ms: i64,
}

impl OpenTransactions {
    /// Call it once a second. Followers count too, so that a new leader knows the age.
    pub fn tick(&mut self, cx: &Context<'_>) {
        let now_ms = cx.core.steady_ms();
        if now_ms < self.next_look_ms {
            return;
        }
        self.next_look_ms = now_ms + LOOK_INTERVAL_MS;
        let open = cx.logs.keys().filter_map(|slot| {
            let log = &cx.logs.get(slot)?.partition.log;
            let first_offset = log.producers().first_unstable_offset()?;
            let known = self.by_log.get(&slot).filter(|it| it.first_offset == first_offset);
            Some((slot, known.copied().unwrap_or(Oldest { first_offset, seen_ms: now_ms })))
        });
        self.by_log = open.collect();
    }

    /// The partitions with an overdue transaction that this shard leads, each with its offset.
    pub fn hanging(&self, cx: &Context<'_>) -> Vec<String> {
        if self.by_log.is_empty() {
            return Vec::new();
        }
        let config = transaction_config(&cx.shared.config.defaults);
        let limit_ms = i64::from(config.transaction_max_timeout_ms)
            + config.transaction_abort_timed_out_transaction_cleanup_interval_ms
            + MARKERS_MS;
        let overdue =
            self.by_log.iter().filter(|(_, it)| cx.core.steady_ms() - it.seen_ms > limit_ms);
        let named = overdue.filter_map(|(slot, oldest)| {
            let hosted = cx.logs.get(*slot)?;
            let name = hosted.partition.log.dir().display();
            let leads = cx.world.place(hosted.of) == Some(Place::Leader(*slot));
            leads.then(|| format!("{name} at offset {}", oldest.first_offset))
        });
        named.collect()
    }
}
