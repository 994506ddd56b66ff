//! Loads a coordinator from its log.
//!
//! Invariant: a coordinator decides only after its whole log has been replayed. The log is read by
//! offset, as a consumer reads it, so the cleaner may replace segments meanwhile. Like a consumer,
//! a load has to end within `delete.retention.ms`, or it may miss tombstones and markers.
//!
//! Loads that shared the core evenly would all end at the last moment. So only a few run at a time:
//! first those that a client waits for, and among those the ones with the least left to read.

use std::collections::VecDeque;

use ringlog_budgets::turn::TurnTask;
use ringlog_coordinators::{CoordinatorMachine, ReplaySummary, RequestTicket};
use ringlog_metadata::internal_topics::CoordinatorKind;
use ringlog_partition::slab::LogKey;
use ringlog_shard::buf::Slice;
use ringlog_shard::panics::contain;
use ringlog_storage::ReadPlan;
use ringlog_store::{ColdRead, CoordinatorIncarnation, ReadPurpose, within_a_read};
use ringlog_wire::error::ErrorCode;

use super::{Coordinator, CoordinatorLoader, Coordinators};
use crate::context::{Context, LogStore};
use crate::message::event::ShardEvent;
use ringlog_budgets::account::MemoryCategory;

/// How many loads of a shard read from the disk at a time.
const READS_MAX: usize = 4;
/// A tick stops counting the reads that are older than this many milliseconds. So a hung disk
/// delays other loads only by about a second for every [`READS_MAX`] of its logs.
const READ_COUNTS_MS: i64 = 500;
/// How long a failing read is retried, once per tick, before the load fails, in milliseconds.
const READ_RETRY_MS: i64 = 10_000;
/// The delay in milliseconds before an unreadable log is loaded again. The disk may have recovered.
pub(super) const RELOAD_MS: i64 = 30_000;

impl Coordinators {
    /// Continues the paused loads, and begins the scheduled ones. Call it once in each turn.
    pub fn continue_loads(&mut self, cx: &mut Context<'_>) {
        if cx.metadata.stopping {
            return;
        }
        while cx.turn.has_time(TurnTask::CoordinatorLoads)
            && self.may_resume_load()
            && let Some(log_key) = self.most_urgent_load(cx.logs)
        {
            self.paused.remove(&log_key);
            self.read_on(cx, log_key);
        }
        for log_key in std::mem::take(&mut self.opened) {
            self.load(cx, log_key);
        }
    }

    /// Whether a paused load waits only for its turn, and not for the reads of other loads.
    pub(super) fn may_resume_load(&self) -> bool {
        !self.paused.is_empty() && self.reads.len() < READS_MAX
    }

    /// The paused load that goes on next.
    fn most_urgent_load(&self, logs: &LogStore) -> Option<LogKey> {
        self.paused.iter().copied().min_by_key(|log_key| {
            let reader = self.by_log.get(log_key)?.reader.as_ref()?;
            let end = logs.get(*log_key)?.partition().log.end_offset();
            Some((!reader.is_awaited, end - reader.next))
        })
    }

    /// Begins to load the coordinator of a log, if it has one and this node leads it.
    pub(super) fn load(&mut self, cx: &mut Context<'_>, log_key: LogKey) {
        let Some(replica) = cx.logs.get(log_key) else { return };
        let Some(kind) = CoordinatorKind::of_topic(&replica.partition().topic.name) else { return };
        if replica.state().is_removing() || !replica.partition().is_leader() || replica.is_failed()
        {
            return;
        }
        let topic_partition = replica.topic_partition();
        let next = replica.partition().log.log_start_offset();
        let defaults = &cx.shared.config.defaults;
        let loaded_at = super::clock(cx);
        let machine =
            match contain(|| CoordinatorMachine::new(kind, defaults, loaded_at, &self.memory)) {
                Ok(machine) => machine,
                Err(why) => return self.panicked(cx, log_key, None, &why),
            };
        self.incarnations += 1;
        let coordinator = Coordinator {
            topic_partition,
            incarnation: CoordinatorIncarnation { log_key, number: self.incarnations },
            machine,
            compression: kind.compression(&cx.shared.config.defaults),
            loaded_at,
            charge: cx.account.charge(MemoryCategory::Coordinators, 0),
            reader: Some(CoordinatorLoader { next, ..CoordinatorLoader::default() }),
            held: VecDeque::new(),
            deadline_ms: None,
            unreplicated: None,
            pruning: None,
        };
        self.remove(log_key);
        self.by_log.insert(log_key, coordinator);
        self.read_on(cx, log_key);
    }

    /// Continues to load a coordinator's log, until it has to wait for the disk or the next turn.
    pub fn read_on(&mut self, cx: &mut Context<'_>, log_key: LogKey) {
        // All reads can end in the same turn.
        let bytes_max = TurnTask::CoordinatorLoads.units_per_turn() / READS_MAX;
        loop {
            let Some(coordinator) = self.by_log.get_mut(&log_key) else { return };
            let Some(reader) = &mut coordinator.reader else { return };
            let Some(replica) = cx.logs.get(log_key) else { return };
            if reader.reading {
                return;
            }
            if !cx.turn.has_time(TurnTask::CoordinatorLoads) {
                self.paused.insert(log_key);
                return;
            }
            let log = &replica.partition().log;
            let from = reader.next.max(log.log_start_offset());
            let end = log.end_offset();
            if from >= end {
                return self.read_to_the_end(cx, log_key);
            }
            let upto = replica.partition().high_watermark();
            if from >= upto {
                // Reading resumes when the log advances.
                return;
            }
            match log.read(from, upto, bytes_max, true) {
                Ok(ReadPlan::Memory { slices, .. }) => {
                    if !self.replay(cx, log_key, from, &slices) {
                        return;
                    }
                }
                Ok(ReadPlan::Empty) => return,
                Ok(_) if self.reads.len() >= READS_MAX => {
                    self.paused.insert(log_key);
                    return;
                }
                Ok(plan) => {
                    reader.reading = true;
                    let incarnation = coordinator.incarnation;
                    self.reads.insert(incarnation, cx.reactor.steady_ms());
                    let purpose = ReadPurpose::Load { incarnation, from, upto, bytes_max };
                    let plan = within_a_read(plan);
                    return cx.emit(ShardEvent::Read(ColdRead { log_key, purpose, plan }));
                }
                Err(error) => return self.loading_failed(cx, log_key, &format!("{error:?}")),
            }
        }
    }

    /// Handles a completed disk read of a coordinator's log. An empty result means that memory ran
    /// out. The next tick then retries, as it does after an I/O error or a lack of file
    /// descriptors.
    pub fn load_read_done(
        &mut self,
        cx: &mut Context<'_>,
        incarnation: CoordinatorIncarnation,
        from: i64,
        slices: Result<Vec<Slice>, ErrorCode>,
    ) {
        self.reads.remove(&incarnation);
        let log_key = incarnation.log_key;
        let coordinator = self.by_log.get_mut(&log_key);
        // Ignore a read for an unloaded coordinator: its successor reads the log from the start.
        let coordinator = coordinator.filter(|it| it.incarnation == incarnation);
        let Some(coordinator) = coordinator else { return };
        let Some(reader) = &mut coordinator.reader else { return };
        reader.next = from;
        reader.reading = false;
        let now_ms = cx.reactor.steady_ms();
        let since_ms = reader.failing_since_ms.take().unwrap_or(now_ms);
        match slices {
            Ok(slices) if slices.is_empty() => {}
            Ok(slices) => {
                if self.replay(cx, log_key, from, &slices) {
                    self.paused.insert(log_key);
                }
            }
            Err(ErrorCode::KafkaStorageError) if now_ms - since_ms < READ_RETRY_MS => {
                reader.failing_since_ms = Some(since_ms);
            }
            Err(code) => self.loading_failed(cx, log_key, &format!("{code:?}")),
        }
    }

    /// Replays the batches from offset `from` on. Returns whether the load should read on at once.
    /// It must not after a read without batches, which happens when the high watermark lies in a
    /// gap that compaction has left. The same read would be repeated for ever.
    fn replay(
        &mut self,
        cx: &mut Context<'_>,
        log_key: LogKey,
        from: i64,
        slices: &[Slice],
    ) -> bool {
        let Some(coordinator) = self.by_log.get_mut(&log_key) else { return false };
        let Some(reader) = &mut coordinator.reader else { return false };
        // A batch may lie across the log's chunks.
        let bytes = slices.iter().map(|slice| &slice[..]).collect::<Vec<&[u8]>>().concat();
        cx.turn.spend(TurnTask::CoordinatorLoads, bytes.len());
        self.codecs.allow(u64::MAX);
        let machine = &mut coordinator.machine;
        let codecs = &mut self.codecs;
        match contain(|| ringlog_coordinators::replay(machine, codecs, &bytes, from)) {
            Ok(Ok(replayed)) => {
                reader.next = replayed.next;
                self.weigh(log_key);
                self.log_skipped(cx.logs, log_key, &replayed);
                replayed.next > from
            }
            Ok(Err(error)) => {
                self.loading_failed(cx, log_key, &format!("a batch cannot be read: {error}"));
                false
            }
            Err(why) => {
                self.panicked(cx, log_key, None, &why);
                false
            }
        }
    }

    /// Logs the records that the replay skipped.
    fn log_skipped(&self, logs: &LogStore, log_key: LogKey, replayed: &ReplaySummary) {
        let ReplaySummary { unknown, unreadable, why, .. } = replayed;
        if *unknown == 0 && *unreadable == 0 {
            return;
        }
        let dir = logs.get(log_key).map(|replica| replica.partition().log.dir().display());
        let dir = dir.map(|dir| dir.to_string()).unwrap_or_default();
        if *unknown > 0 {
            tracing::warn!(dir, unknown, "skipped coordinator records of unknown types");
        }
        if *unreadable > 0 {
            let why = why.join("; ");
            tracing::error!(dir, unreadable, why, "skipped unreadable coordinator records");
        }
    }

    /// Finishes the load, so that the coordinator starts serving.
    fn read_to_the_end(&mut self, cx: &mut Context<'_>, log_key: LogKey) {
        let Some(coordinator) = self.by_log.get_mut(&log_key) else { return };
        let topic_partition = coordinator.topic_partition;
        coordinator.reader = None;
        // The last step looks at the whole state once more.
        cx.turn.spend(TurnTask::CoordinatorLoads, coordinator.machine.bytes());
        let epoch = cx.metadata.leader_epoch(topic_partition.topic, topic_partition.index);
        self.decide(cx, log_key, |machine, context| machine.loaded(context, epoch));
    }

    /// Retries loads that failed or lacked memory, and looks for logs that are stalled.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        self.log_pressure(cx);
        let now_ms = cx.reactor.steady_ms();
        self.reads.retain(|_, began_ms| now_ms - *began_ms < READ_COUNTS_MS);
        let due = self.unread.extract_if(.., |(again_ms, _)| *again_ms <= now_ms);
        let due: Vec<_> = due.map(|(_, log_key)| log_key).collect();
        for log_key in due {
            if !cx.metadata.stopping && !self.by_log.contains_key(&log_key) {
                self.schedule_load(log_key);
            }
        }
        for log_key in self.by_log.keys().copied().collect::<Vec<_>>() {
            let is_stale = |it: &Coordinator| super::clock(cx).was_set_back_since(it.loaded_at);
            if self.by_log.get(&log_key).is_some_and(is_stale) {
                self.unload(cx, log_key);
                self.schedule_load(log_key);
            }
            self.watch_replication(cx, log_key);
            self.reload_if_stalled(cx, log_key);
            if !self.paused.contains(&log_key) {
                self.read_on(cx, log_key);
            }
        }
    }

    fn loading_failed(&mut self, cx: &mut Context<'_>, log_key: LogKey, why: &str) {
        let dir = cx.logs.get(log_key).map(|replica| replica.partition().log.dir().to_path_buf());
        tracing::error!(partition = ?dir, why, "a coordinator's log cannot be read");
        self.unload(cx, log_key);
        self.unread.push((cx.reactor.steady_ms() + RELOAD_MS, log_key));
    }

    /// Unloads a coordinator, and answers its pending requests with NOT_COORDINATOR.
    pub fn unload(&mut self, cx: &mut Context<'_>, log_key: LogKey) {
        if !self.remove(log_key) {
            return;
        }
        for ticket in self.waiting_for(log_key) {
            self.respond_to_caller(cx, ticket, Err(ErrorCode::NotCoordinator));
        }
    }

    /// The requests that wait for the coordinator of a log.
    pub(super) fn waiting_for(&self, log_key: LogKey) -> Vec<RequestTicket> {
        let callers = &self.callers;
        let waiting =
            callers.keys().filter(|key| callers.get(*key).is_some_and(|a| a.log_key == log_key));
        waiting.map(|key| RequestTicket(key.to_u64())).collect()
    }

    /// Unloads all coordinators, at shutdown.
    pub fn unload_all(&mut self, cx: &mut Context<'_>) {
        for log_key in self.by_log.keys().copied().collect::<Vec<_>>() {
            self.unload(cx, log_key);
        }
    }
}
