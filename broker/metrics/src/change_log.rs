//! Writes log lines about the cluster's brokers, leaders and in-sync replicas as they change.
//!
//! Invariant: at most [`LINES_PER_TICK_MAX`] lines about partitions are written in a second. The
//! changes beyond that are counted, and one more line gives the counts.

use std::collections::BTreeMap;

use ringlog_metadata::MetadataDelta;
use ringlog_metadata::cluster::availability::PartitionList;
use ringlog_metadata::cluster::changes::{PartitionEvent, summarize};
use ringlog_metadata::image::NO_LEADER;
use ringlog_metadata::topic_config::ConfigSources;

use crate::status::{LeaderChange, SharedStatus};

/// The most changes of leaders that are kept for the console.
const ELECTIONS_MAX: usize = 200;
/// The most lines about partitions in one second. The death of one broker of ten needs about 12.
const LINES_PER_TICK_MAX: usize = 20;

/// Counts the log lines written in the current second, to limit their rate.
#[derive(Default)]
pub struct ChangeLog {
    written: usize,
    /// The number of partitions whose change was not logged, by kind of change.
    withheld: BTreeMap<&'static str, usize>,
}

impl ChangeLog {
    /// Logs what `delta` does to partitions. `sources` has the delta's new image.
    pub fn write(&mut self, delta: &MetadataDelta, sources: ConfigSources<'_>) {
        for (change, partitions) in summarize(delta, sources) {
            if self.written < LINES_PER_TICK_MAX {
                self.written += 1;
                log_partitions(&change, &partitions);
            } else {
                *self.withheld.entry(kind(&change)).or_default() += partitions.count();
            }
        }
    }

    /// Begins the next second, and logs the counts of the changes that had no line.
    pub fn tick(&mut self) {
        let ChangeLog { withheld, .. } = std::mem::take(self);
        if !withheld.is_empty() {
            let counts = withheld.iter().map(|(kind, count)| format!("{kind}: {count}"));
            let counts = counts.collect::<Vec<_>>().join(", ");
            tracing::warn!(counts, "more partitions have changed in the last second");
        }
    }
}

/// Keeps the changes of leaders in `delta` for the console. `at_ms` is the time since 1970.
pub fn record_elections(delta: &MetadataDelta, at_ms: i64, status: &SharedStatus) {
    let broker = |leader| Some(leader).filter(|id| *id != NO_LEADER);
    let found = delta.changed_topics().flat_map(|(topic, indexes)| {
        indexes.iter().filter_map(move |&partition| {
            let from = broker(delta.old.partition(topic.id, partition)?.leader);
            let to = broker(topic.partitions.get(&partition)?.leader);
            (from != to).then(|| LeaderChange {
                at_ms,
                topic: topic.name.clone(),
                partition,
                from,
                to,
            })
        })
    });
    let found: Vec<_> = found.take(ELECTIONS_MAX).collect();
    if !found.is_empty() {
        let elections = &mut status.lock().elections;
        elections.extend(found);
        elections.drain(..elections.len().saturating_sub(ELECTIONS_MAX));
    }
}

/// Logs which brokers `delta` fences and unfences. `is_stopping` says whether this broker has asked
/// to shut down.
pub fn log_brokers(delta: &MetadataDelta, node_id: i32, is_stopping: bool) {
    for (&broker, now) in &delta.new.brokers {
        let was_fenced = delta.old.brokers.get(&broker).is_none_or(|before| before.fenced);
        match (now.fenced, broker == node_id) {
            _ if now.fenced == was_fenced => {}
            (false, true) => tracing::info!("this broker is unfenced and may lead partitions"),
            (false, false) => tracing::info!(broker, "a broker has joined the cluster"),
            (true, true) if is_stopping => {}
            (true, true) => tracing::warn!(
                "this broker is fenced, because the controller has missed its heartbeats"
            ),
            // The metadata does not tell a death from the shutdown of a broker that led nothing.
            (true, false) => tracing::info!(broker, "a broker has left the cluster"),
        }
    }
}

fn log_partitions(change: &PartitionEvent, list: &PartitionList) {
    let count = list.count();
    let partitions = list.to_string();
    match change {
        PartitionEvent::LeaderLost { from } => tracing::warn!(
            last_leader = from,
            count,
            partitions,
            "partitions have no leader and cannot be read or written"
        ),
        PartitionEvent::UnderMinIsr => tracing::warn!(
            count,
            partitions,
            "partitions are below min.insync.replicas and refuse writes with acks=all"
        ),
        PartitionEvent::LeaderFound { to } => {
            tracing::info!(leader = to, count, partitions, "partitions have a leader again")
        }
        PartitionEvent::MinIsrReached => tracing::info!(
            count,
            partitions,
            "partitions have reached min.insync.replicas again and accept writes with acks=all"
        ),
        PartitionEvent::LeaderMoved { from, to } => {
            tracing::info!(from, to, count, partitions, "partitions have a new leader")
        }
        PartitionEvent::IsrShrunk { left } => {
            tracing::info!(brokers = ?left, count, partitions, "replicas have left the ISR")
        }
        PartitionEvent::IsrExpanded { joined } => {
            tracing::info!(brokers = ?joined, count, partitions, "replicas have joined the ISR")
        }
    }
}

fn kind(change: &PartitionEvent) -> &'static str {
    match change {
        PartitionEvent::LeaderLost { .. } => "no leader",
        PartitionEvent::UnderMinIsr => "below min.insync.replicas",
        PartitionEvent::LeaderFound { .. } => "a leader again",
        PartitionEvent::MinIsrReached => "min.insync.replicas reached again",
        PartitionEvent::LeaderMoved { .. } => "new leader",
        PartitionEvent::IsrShrunk { .. } => "smaller ISR",
        PartitionEvent::IsrExpanded { .. } => "larger ISR",
    }
}
