//! The life cycle of a replica's log while it is not in service: opening, truncating, waiting for a
//! retry, and removal. The caller runs the blocking steps, and keeps the logs that are in service.
//!
//! ```text
//! a new replica ─────────────────────────────────────► opening ──► in service
//! a failed write ──► one second later ───────────────► opening ──► in service
//! a divergence ────► the checkpoints are lowered ────► truncating ──► in service
//! a move ──────────► the checkpoints are saved ──────► switching ──► opening
//! a failed attempt ► one second later, or a restart ─► opening
//! ```
//!
//! Invariants: only one attempt works on a log at a time, and a directory is removed only when no
//! attempt works on it. A reopened log must have every record that other replicas rely on.

use std::collections::VecDeque;
use std::sync::Arc;

use ringlog_metadata::TopicPartition;
use ringlog_storage::{ChunkAllocator, Log, OpenError, RecoveryHint, Truncation};
use rustc_hash::FxHashMap;

use super::{LeaderState, Partition, TopicName};
use crate::datadir::PartitionEnd;

/// How many logs a shard opens or truncates at a time. Other jobs of the helper threads, such as
/// segment rolls, queue behind them.
const ATTEMPTS_MAX: usize = 8;

/// The delay before a failed log is opened again, in milliseconds.
pub const REOPEN_AFTER_MS: i64 = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LogOpenState {
    /// An attempt is running or queued, or it waits for its checkpoints.
    Opening,
    /// The next attempt begins at this time, or only after a restart.
    Failed { retry_ms: Option<i64> },
    /// The log stays closed, because its topic is tiered.
    Withheld,
}

struct ClosedLog<M: ChunkAllocator> {
    state: LogOpenState,
    hint: RecoveryHint,
    /// The offset up to which other replicas may rely on this one's records.
    promised_offset: i64,
    /// Whether this is a new replica, whose first attempt a change of metadata waits for.
    is_new: bool,
    /// Whether [`ClosedLogs::take_unreported`] has returned the hint since the last attempt.
    is_reported: bool,
    /// Whether a [`LogOpenAttempt::Switch`] has closed the log since the last attempt to open it.
    was_switched: bool,
    /// The state of a leader whose log has failed.
    leader: Option<LeaderState>,
    /// The attempt that has the log, and waits for the checkpoints.
    prepared: Option<LogOpenAttempt<M>>,
}

impl<M: ChunkAllocator> ClosedLog<M> {
    /// A log of which only the checkpoints are known.
    fn new(state: LogOpenState, hint: RecoveryHint) -> ClosedLog<M> {
        ClosedLog {
            state,
            hint,
            promised_offset: hint.high_watermark.max(hint.recovery_point),
            is_new: false,
            is_reported: false,
            was_switched: false,
            leader: None,
            prepared: None,
        }
    }

    /// A log that leaves its service, and will return with all of its records.
    fn of(partition: Partition<M>) -> (ClosedLog<M>, Log<M>) {
        let hint = RecoveryHint {
            clean: false,
            cleaner_offset: partition.log.cleaner_offset(),
            recovery_point: partition.log.recovery_point(),
            log_start: partition.log.log_start_offset(),
            high_watermark: partition.high_watermark(),
        };
        let promised_offset = partition.promised_offset();
        let (log, leader) = partition.into_parts();
        (ClosedLog { promised_offset, leader, ..ClosedLog::new(LogOpenState::Opening, hint) }, log)
    }
}

/// One attempt to open a log, which the caller runs on a helper thread.
pub enum LogOpenAttempt<M: ChunkAllocator> {
    /// Open the log from its files. It must reach `promised_offset` if it has other replicas.
    Open {
        /// What the checkpoints say about the files.
        hint: RecoveryHint,
        /// The offset up to which other replicas may rely on this one's records.
        promised_offset: i64,
    },
    /// Truncate this follower's log, which also reopens it.
    Truncate(Box<(Log<M>, Truncation)>),
    /// Close this log, and complete its copy in another directory. That does not reopen it.
    Switch(Box<Log<M>>),
}

/// The logs of one shard that are not in service.
pub struct ClosedLogs<M: ChunkAllocator> {
    logs: FxHashMap<TopicPartition, ClosedLog<M>>,
    /// The logs that wait for their attempt.
    queue: VecDeque<TopicPartition>,
    /// The logs with a running attempt. If such a log is deleted meanwhile, its entry has the
    /// topic.
    attempts: FxHashMap<TopicPartition, Option<Arc<TopicName>>>,
    /// How many logs a change of metadata has added or dropped that are not yet open or removed.
    changing: usize,
}

impl<M: ChunkAllocator> Default for ClosedLogs<M> {
    fn default() -> ClosedLogs<M> {
        ClosedLogs {
            logs: FxHashMap::default(),
            queue: VecDeque::new(),
            attempts: FxHashMap::default(),
            changing: 0,
        }
    }
}

/// When to try again after `error`. Only disk errors may go away by themselves.
pub fn retry_time(now_ms: i64, error: &OpenError) -> Option<i64> {
    matches!(error, OpenError::Disk { .. } | OpenError::Stranded)
        .then_some(now_ms + REOPEN_AFTER_MS)
}

impl<M: ChunkAllocator> Partition<M> {
    /// Whether the log may be taken out of service, because no disk operation and no job uses it.
    pub fn is_quiet(&self) -> bool {
        self.log.ops_in_flight() == 0 && !self.log.is_cleaning()
    }

    /// Whether the log has failed, and may be reopened now. A failed flush is never retried,
    /// because the kernel may have dropped the dirty pages. Only a restart reopens such a log.
    pub fn may_reopen(&self) -> bool {
        self.is_quiet() && self.log.failure().is_some_and(|failure| !failure.is_flush())
    }
}

impl<M: ChunkAllocator> ClosedLogs<M> {
    /// Whether every new log is open or known to be unusable, and every deleted log's name is free.
    pub fn is_settled(&self) -> bool {
        self.changing == 0
    }

    /// What the checkpoints say about a closed log's files.
    pub fn hint(&self, topic_partition: TopicPartition) -> Option<RecoveryHint> {
        self.logs.get(&topic_partition).map(|log| log.hint)
    }

    /// Whether this is a new replica, which has no files yet.
    pub fn is_new(&self, topic_partition: TopicPartition) -> bool {
        self.logs.get(&topic_partition).is_some_and(|log| log.is_new)
    }

    /// Whether a log stays closed because its topic is tiered.
    pub fn is_withheld(&self, topic_partition: TopicPartition) -> bool {
        self.logs.get(&topic_partition).is_some_and(|log| log.state == LogOpenState::Withheld)
    }

    /// The state of the leader whose failed log this is.
    pub fn leader(&self, topic_partition: TopicPartition) -> Option<&LeaderState> {
        self.logs.get(&topic_partition)?.leader.as_ref()
    }

    fn queue_attempt(&mut self, topic_partition: TopicPartition, log: ClosedLog<M>) {
        self.logs.insert(
            topic_partition,
            ClosedLog { state: LogOpenState::Opening, is_reported: false, ..log },
        );
        self.queue.push_back(topic_partition);
    }

    /// Queues the log of a new replica.
    pub fn create(&mut self, topic_partition: TopicPartition) {
        self.changing += 1;
        let log = ClosedLog::new(LogOpenState::Opening, RecoveryHint::default());
        self.queue_attempt(topic_partition, ClosedLog { is_new: true, ..log });
    }

    /// Queues a failed log, which [may be reopened](Partition::may_reopen).
    pub fn reopen(&mut self, topic_partition: TopicPartition, partition: Partition<M>) {
        self.queue_attempt(topic_partition, ClosedLog::of(partition).0);
    }

    /// Takes a log for the last step of its move. The caller must save the checkpoints of the
    /// directory that gets it, and then call [`ClosedLogs::checkpoints_saved`].
    pub fn switch(&mut self, topic_partition: TopicPartition, partition: Partition<M>) {
        let (closed, log) = ClosedLog::of(partition);
        self.logs.insert(
            topic_partition,
            ClosedLog { prepared: Some(LogOpenAttempt::Switch(Box::new(log))), ..closed },
        );
    }

    /// Queues a log that a [`LogOpenAttempt::Switch`] has closed. If it has moved, `target` has
    /// the logs of its new directory.
    pub fn switched(
        &mut self,
        topic_partition: TopicPartition,
        target: Option<&mut ClosedLogs<M>>,
    ) {
        if let Some(mut log) = self.logs.remove(&topic_partition) {
            log.hint.clean = true;
            log.was_switched = true;
            target.unwrap_or(self).queue_attempt(topic_partition, log);
        }
    }

    /// Takes a follower's log for a truncation, and lowers its `checkpoints`. The caller must save
    /// them, and then call [`ClosedLogs::checkpoints_saved`]. Otherwise, after a crash, they would
    /// mark records as flushed that were written later and never flushed.
    pub fn truncate(
        &mut self,
        topic_partition: TopicPartition,
        partition: Partition<M>,
        truncation: Truncation,
        checkpoints: &mut PartitionEnd,
    ) {
        // The only leader that truncates is that of a mirror's partition. It stays in its epoch.
        let (log, leader) = partition.into_parts();
        // The promise is checked if the truncation fails and the log is reopened. The leader relies
        // on everything that was durable here, which is more than this replica's high watermark.
        let offset = truncation.offset();
        let keeps_committed =
            matches!(truncation, Truncation::To(_)) && offset >= checkpoints.high_watermark;
        let promised_offset = if keeps_committed { offset.min(log.durable_offset()) } else { 0 };
        let closed = ClosedLog::new(LogOpenState::Opening, checkpoints.lower_to(offset));
        let prepared = Some(LogOpenAttempt::Truncate(Box::new((log, truncation))));
        self.logs
            .insert(topic_partition, ClosedLog { promised_offset, prepared, leader, ..closed });
    }

    /// Queues an attempt whose checkpoints are saved. If they could not be saved, a log that was to
    /// be truncated is only reopened, and its leader asks for the truncation again. A log that was
    /// to be moved still has to be closed.
    pub fn checkpoints_saved(
        &mut self,
        now_ms: i64,
        topic_partition: TopicPartition,
        is_saved: bool,
    ) {
        let Some(log) = self.logs.get_mut(&topic_partition).filter(|it| it.prepared.is_some())
        else {
            return;
        };
        if is_saved || matches!(log.prepared, Some(LogOpenAttempt::Switch(_))) {
            self.queue.push_back(topic_partition);
        } else {
            log.prepared = None;
            log.state = LogOpenState::Failed { retry_ms: Some(now_ms + REOPEN_AFTER_MS) };
        }
    }

    /// Takes the next queued log, if another attempt may run. The caller must then call
    /// [`ClosedLogs::begin_attempt`], [`ClosedLogs::withhold`] or [`ClosedLogs::forget`].
    pub fn next_queued(&mut self) -> Option<TopicPartition> {
        (self.attempts.len() < ATTEMPTS_MAX).then(|| self.queue.pop_front())?
    }

    /// Begins the attempt of a log from [`ClosedLogs::next_queued`].
    pub fn begin_attempt(&mut self, topic_partition: TopicPartition) -> Option<LogOpenAttempt<M>> {
        let log = self.logs.get_mut(&topic_partition)?;
        let is_alone = self.attempts.insert(topic_partition, None).is_none();
        assert!(is_alone, "only one attempt works on a log at a time");
        let open = LogOpenAttempt::Open { hint: log.hint, promised_offset: log.promised_offset };
        Some(log.prepared.take().unwrap_or(open))
    }

    /// Ends an attempt. If the log was deleted meanwhile, returns its topic: the caller must remove
    /// its directory now.
    pub fn end_attempt(&mut self, topic_partition: TopicPartition) -> Option<Arc<TopicName>> {
        self.attempts.remove(&topic_partition).flatten()
    }

    /// Notes that a log could not be opened. `hint` describes its files if it is not known yet.
    pub fn fail(
        &mut self,
        topic_partition: TopicPartition,
        hint: RecoveryHint,
        retry_ms: Option<i64>,
    ) {
        let log =
            self.logs.entry(topic_partition).or_insert(ClosedLog::new(LogOpenState::Opening, hint));
        log.state = LogOpenState::Failed { retry_ms };
        // The attempt may have changed the files.
        log.hint.clean &= !std::mem::take(&mut log.was_switched);
        self.changing -= usize::from(std::mem::take(&mut log.is_new));
    }

    /// Forgets a log, because it is in service or no longer belongs here. Returns the state of the
    /// leader whose log it was.
    pub fn forget(&mut self, topic_partition: TopicPartition) -> Option<LeaderState> {
        let log = self.logs.remove(&topic_partition)?;
        self.changing -= usize::from(log.is_new);
        log.leader
    }

    /// Forgets the log of a replica that a reassignment has taken from this node.
    pub fn forget_replica(&mut self, topic_partition: TopicPartition) {
        self.forget(topic_partition);
        self.queue.retain(|other| *other != topic_partition);
    }

    /// Queues the failed logs whose time has come, and forgets those whose partition is gone.
    pub fn retry(&mut self, now_ms: i64, exists: impl Fn(TopicPartition) -> bool) {
        self.logs.retain(|topic_partition, log| {
            log.state == LogOpenState::Opening || exists(*topic_partition)
        });
        for (topic_partition, log) in &mut self.logs {
            if let LogOpenState::Failed { retry_ms: Some(at_ms) } = log.state
                && at_ms <= now_ms
            {
                log.state = LogOpenState::Opening;
                log.is_reported = false;
                self.queue.push_back(*topic_partition);
            }
        }
    }

    /// Keeps a log closed until [`ClosedLogs::release`]. `hint` describes its files.
    pub fn withhold(&mut self, topic_partition: TopicPartition, hint: RecoveryHint) {
        self.forget(topic_partition);
        self.logs.insert(topic_partition, ClosedLog::new(LogOpenState::Withheld, hint));
    }

    /// Queues a withheld log. Returns false if it is not withheld.
    pub fn release(&mut self, topic_partition: TopicPartition) -> bool {
        let is_withheld = self.is_withheld(topic_partition);
        if let Some(log) = is_withheld.then(|| self.logs.remove(&topic_partition)).flatten() {
            self.queue_attempt(topic_partition, log);
        }
        is_withheld
    }

    /// Notes that a log is to be removed or closed, which [`ClosedLogs::end_removal`] ends. Returns
    /// false if an attempt works on it; [`ClosedLogs::end_attempt`] then returns `topic`.
    pub fn begin_removal(
        &mut self,
        topic_partition: TopicPartition,
        topic: &Arc<TopicName>,
    ) -> bool {
        self.changing += 1;
        self.attempts
            .get_mut(&topic_partition)
            .map(|deleted| *deleted = Some(Arc::clone(topic)))
            .is_none()
    }

    /// A deleted log's name is free.
    pub fn end_removal(&mut self) {
        self.changing -= 1;
    }

    /// Like [`ClosedLogs::end_removal`], for a withheld log that was closed. If that was not clean,
    /// the log is recovered when it is opened again.
    pub fn end_closing(&mut self, topic_partition: TopicPartition, is_clean: bool) {
        self.end_removal();
        if let Some(log) = self.logs.get_mut(&topic_partition) {
            log.hint.clean = is_clean;
        }
    }

    /// Takes the hints of the logs that stay closed, so that the checkpoint files keep their lines.
    /// Each is returned once.
    pub fn take_unreported(&mut self) -> Vec<(TopicPartition, RecoveryHint)> {
        let closed = self.logs.iter_mut().filter(|(_, log)| log.state != LogOpenState::Opening);
        let take = |(topic_partition, log): (&TopicPartition, &mut ClosedLog<M>)| {
            (!std::mem::replace(&mut log.is_reported, true)).then_some((*topic_partition, log.hint))
        };
        closed.filter_map(take).collect()
    }
}
