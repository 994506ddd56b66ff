//! Keeps the producer state of a shard's logs within a memory budget, and spreads its periodic work
//! (expiration and snapshots) over many turns.
//!
//! Invariant: after each turn the tables of all logs together are within the budget. Only producers
//! with an open transaction may go beyond it, and these are bounded by their coordinators' memory.

use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use ringlog_budgets::account::MemoryCategory;
use ringlog_budgets::turn::TurnTask;
use ringlog_metrics::refusals::ResponsibleParty;
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_partition::slab::LogKey;
use ringlog_storage::producer::PRODUCER_BYTES;

use crate::context::{Context, LogStore, TICK};
use crate::logs::checkpoint_choice::CheckpointChoice;
use crate::logs::checkpoints::OffsetCheckpoints;

/// The most producer snapshots in progress at once. Each holds a copy of its log's producer state.
const SNAPSHOTS_MAX: usize = 4;
/// A log evicts 1/16 of its producers at a time, which keeps the cost per evicted producer low.
const EVICTED_SHARE: usize = 16;
/// The most high watermarks that a round reports in one tick, which keeps that tick short.
const REPORTS_PER_TICK: usize = 2048;

/// The state of eviction, expiry and snapshots.
#[derive(Debug, Default)]
pub struct ProducerStateMaintenance {
    /// When the last round of checkpoints began, on the steady clock, milliseconds.
    pub round_ms: i64,
    /// The logs that evict producers next, in rotation.
    to_evict: VecDeque<LogKey>,
    /// The logs that this round has not reached yet.
    due: VecDeque<LogKey>,
    /// Those whose recovery points move in this round.
    chosen: BTreeSet<LogKey>,
    choice: CheckpointChoice,
    /// The logs whose high watermarks are still to be reported.
    unreported: Vec<LogKey>,
    /// When the next log's checkpoint begins, and the time between two checkpoints. Each checkpoint
    /// takes several flushes, and writes would queue behind a burst of them.
    next_at: Option<Instant>,
    spacing: Duration,
    /// Logs that are taking a snapshot of many producers.
    encoding: Vec<LogKey>,
}

impl ProducerStateMaintenance {
    /// When [`ProducerStateMaintenance::step`] has something to do.
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        if self.encoding.is_empty() {
            self.next_at.filter(|_| !self.due.is_empty())
        } else {
            Some(now)
        }
    }

    /// Counts a log's producers after something was done with it.
    pub fn count_producers(&mut self, cx: &mut Context<'_>, log_key: LogKey) {
        let Some(replica) = cx.logs.get_mut(log_key) else { return };
        let log = &mut replica.partition_mut().log;
        let evicted = log.take_evicted_producers();
        if evicted > 0 {
            cx.counters.producers_evicted += evicted;
            let whom = format_args!("the idle producers of {}", log.dir().display());
            let now_ms = cx.reactor.steady_ms();
            cx.counters.refusals.note(
                now_ms,
                ExhaustedResource::ProducerMemory,
                ResponsibleParty::Client,
                &whom,
            );
        }
        cx.logs.count_producers(log_key);
    }

    /// Remembers a log that is taking a producer snapshot, so that the snapshot continues in the
    /// next turn.
    pub fn note_encoding(&mut self, logs: &LogStore, log_key: LogKey) {
        let is_encoding =
            logs.get(log_key).is_some_and(|replica| replica.partition().log.is_taking_snapshot());
        if is_encoding && !self.encoding.contains(&log_key) {
            self.encoding.push(log_key);
        }
    }

    /// Evicts the longest-idle producers from the largest producer tables until the shard is within
    /// its budget.
    pub fn evict_producers(&mut self, cx: &mut Context<'_>) {
        let budget = cx.account.limit(MemoryCategory::Producers) / PRODUCER_BYTES;
        let mut before_round = usize::MAX;
        while cx.logs.producers_count() > budget {
            let Some(log_key) = self.to_evict.pop_front() else {
                if cx.logs.producers_count() >= before_round {
                    return;
                }
                before_round = cx.logs.producers_count();
                let known = cx.logs.keys().filter(|log_key| {
                    cx.logs.get(*log_key).is_some_and(|replica| replica.producers_counted() > 0)
                });
                self.to_evict = known.collect();
                continue;
            };
            let mean = cx.logs.producers_count() / cx.logs.count().max(1);
            let Some(replica) = cx.logs.get_mut(log_key) else { continue };
            let count = replica.producers_counted();
            if count >= mean {
                replica.partition_mut().log.evict_producers(count.div_ceil(EVICTED_SHARE));
            }
            self.count_producers(cx, log_key);
        }
    }

    /// Starts a round over all logs. It is spread over half the interval, so that its flushes do
    /// not stall producers.
    fn begin_checkpoints(&mut self, cx: &mut Context<'_>) {
        self.due = cx.logs.keys().collect();
        let growth = |log_key| {
            Some((log_key, cx.logs.get(log_key)?.partition().log.bytes_since_checkpoint()?))
        };
        let grown = cx.logs.keys().filter_map(growth).collect();
        self.chosen = self.choice.next_round(cx.shared.config.shards, grown);
        // By its high watermark, a start notices the loss of a log that has had no checkpoint.
        if self.unreported.is_empty() {
            self.unreported.extend(&self.due);
        }
    }

    /// Once a tick: begins a round of checkpoints when it is due.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        let now_ms = cx.reactor.steady_ms();
        let interval_ms = cx.shared.config.defaults.log_flush_offset_checkpoint_interval_ms;
        if now_ms - self.round_ms >= interval_ms {
            self.round_ms = now_ms;
            self.begin_checkpoints(cx);
            let span = Duration::from_millis(interval_ms.max(0) as u64 / 2);
            self.spacing = TICK.min(span / self.due.len().max(1) as u32);
            self.next_at = Some(cx.reactor.now());
        }
        let left = self.unreported.len().saturating_sub(REPORTS_PER_TICK);
        OffsetCheckpoints::report_high_watermarks(cx, self.unreported.split_off(left));
    }

    /// Once a turn, continues the snapshots, producer expiry and checkpoints that are spread over
    /// turns.
    pub fn step(&mut self, cx: &mut Context<'_>) {
        let logs = &cx.logs;
        let is_encoding = |log_key: &LogKey| {
            logs.get(*log_key).is_some_and(|replica| replica.partition().log.is_taking_snapshot())
        };
        self.encoding.retain(is_encoding);
        for &log_key in &self.encoding {
            cx.logs.touch(log_key);
        }
        let wall_time = cx.reactor.wall_time();
        while cx.turn.has_time(TurnTask::ProducerExpiry)
            && let Some(at) = self.next_at.filter(|at| *at <= cx.reactor.now())
            && self.encoding.len() < SNAPSHOTS_MAX
            && let Some(log_key) = self.due.pop_front()
        {
            let Some(replica) = cx.logs.get_mut(log_key) else { continue };
            let log = &mut replica.partition_mut().log;
            let is_through =
                log.expire_producers(wall_time, cx.turn.units_left(TurnTask::ProducerExpiry));
            cx.turn.spend(TurnTask::ProducerExpiry, 1 + log.producers().count());
            if !is_through {
                self.due.push_front(log_key);
                break;
            }
            if self.chosen.remove(&log_key) {
                log.checkpoint();
            } else {
                log.write_all();
            }
            self.next_at = Some(at + self.spacing);
            cx.logs.touch(log_key);
        }
    }
}
