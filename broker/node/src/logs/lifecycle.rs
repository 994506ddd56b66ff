//! Opens and removes logs while the shard runs, and reopens those that have failed. This file runs
//! the steps. [`LogState`] decides those of an open log, and [`ClosedLogs`] those of a closed one.
//!
//! Invariant: a failed or deleted log is not reopened or removed until all its disk operations have
//! ended. Other logs are not affected.

mod moves;
mod shards;
mod tiered;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use ringlog_api::MetadataCache;
use ringlog_cluster::membership::handle::MembershipMessage;
use ringlog_config::random_uuid;
use ringlog_dirs::blocking::{disk_error, partition_dir};
use ringlog_dirs::log_dirs::LogDir;
use ringlog_ids::{DirIndex, ShardId};
use ringlog_metadata::TopicPartition;
use ringlog_metadata::image::NO_LEADER;
use ringlog_metrics::offline::OfflineCause;
use ringlog_partition::datadir;
use ringlog_partition::datadir::PartitionEnd;
use ringlog_partition::replica::lifecycle::{
    ClosedLogs, LogOpenAttempt, REOPEN_AFTER_MS, retry_time,
};
use ringlog_partition::replica::{Partition, PartitionProgress, ReplicaRole, TopicName};
use ringlog_partition::slab::LogKey;
use ringlog_partition::topics::PartitionLocation;
use ringlog_shard::JobQueue;
use ringlog_storage::{
    AppendError, Disk, DiskError, Durability, Log, LogConfig, LookBack, OpenError, RecoveryHint,
    RecoveryReport, Truncation, journal,
};
use ringlog_store::{
    FailedLogAction, LocalReplica, LogDeparture, LogFacts, LogMemory, LogSet, LogState, PoolMemory,
};
use ringlog_wire::Uuid;
use ringlog_wire::error::ErrorCode;

use self::moves::LogDirMoves;
use crate::context::Context;
use crate::context::shared::ClosedLog;
use crate::logs::checkpoints::OffsetCheckpoints;
use crate::logs::outages::DiskOutages;
use crate::message::event::ShardEvent;
use crate::message::{AfterCheckpoint, BusMessage, JobCompletion, Opened};

/// A log that was opened before its shard started.
pub struct OpenedLog {
    /// The partition that the log belongs to.
    pub topic_partition: TopicPartition,
    /// The log directory. It is `None` if the replica may be in one that is absent.
    pub dir: Option<DirIndex>,
    /// The checkpointed offsets, kept for a retry if opening failed.
    pub hint: RecoveryHint,
    /// The log, or why there is none. `None`: it was not opened, because it is tiered.
    pub opened: Option<Opened>,
    /// The records that have to be written before a stranded log is opened.
    pub leftover: Option<Arc<journal::LeftoverEntries>>,
    /// Whether the log may have lost records, because a journal was damaged.
    pub is_suspect: bool,
}

/// Tracks the logs of a shard that are being opened or removed.
#[derive(Default)]
pub struct LogManager {
    /// By log directory.
    closed: Vec<ClosedLogs<LogMemory>>,
    /// The new replicas that wait for a directory which takes logs.
    unplaced: BTreeSet<TopicPartition>,
    moves: LogDirMoves,
    /// The logs with [`OpenedLog::is_suspect`] that have not been opened yet.
    suspects: BTreeSet<TopicPartition>,
    /// The partitions that take no writes.
    pub outages: DiskOutages,
}

impl LogManager {
    /// No logs yet, for this many log directories.
    pub fn new(dirs: usize) -> LogManager {
        let closed = (0..dirs).map(|_| ClosedLogs::default()).collect();
        LogManager { closed, ..LogManager::default() }
    }

    /// Takes in a log that was opened before the shard started.
    pub fn adopt(&mut self, cx: &mut Context<'_>, log: OpenedLog) {
        let OpenedLog { topic_partition, dir, hint, opened, leftover, is_suspect } = log;
        let Some(dir) = dir else {
            return self.leave_without_dir(cx, topic_partition, OfflineCause::DirectoryAbsent);
        };
        if is_suspect {
            self.suspects.insert(topic_partition);
        }
        if matches!(opened, Some(Err(OpenError::Stranded))) {
            cx.logs.fences(dir).stranded.insert(topic_partition, leftover);
        }
        let Some(opened) = opened else { return self.withhold(cx, dir, topic_partition, hint) };
        self.place_opened(cx, dir, topic_partition, hint, opened);
    }

    fn leave_without_dir(
        &mut self,
        cx: &mut Context<'_>,
        topic_partition: TopicPartition,
        cause: OfflineCause,
    ) {
        self.outages.went_offline(cx, topic_partition, cause, &"the replica has no log directory");
        cx.metadata.set_location(topic_partition, PartitionLocation::Failed);
    }

    /// Chooses a directory for a new replica, and has its log created.
    fn create(&mut self, cx: &mut Context<'_>, topic_partition: TopicPartition) {
        let Some(dir) =
            cx.shared.dirs.choose(topic_partition, cx.metadata.shard, cx.metadata.config_sources())
        else {
            self.unplaced.insert(topic_partition);
            return self.leave_without_dir(cx, topic_partition, OfflineCause::NoDirectory);
        };
        cx.metadata.set_location(topic_partition, PartitionLocation::Opening);
        self.closed[dir].create(topic_partition);
        self.open_next(cx, dir);
    }

    /// Brings a partition in line with the metadata image. A new replica gets a log, an open log
    /// gets its role, and a replica that has left this node is deleted. A log that is being opened
    /// gets its role once it is open.
    pub fn apply_role(&mut self, cx: &mut Context<'_>, topic_partition: TopicPartition) {
        match cx.metadata.location(topic_partition) {
            Some(PartitionLocation::NoReplica)
                if cx.metadata.role(topic_partition) != ReplicaRole::NoReplica =>
            {
                self.create(cx, topic_partition)
            }
            Some(location) if cx.metadata.role(topic_partition) == ReplicaRole::NoReplica => {
                self.drop_replica(cx, topic_partition, location)
            }
            Some(PartitionLocation::Leader(log_key) | PartitionLocation::Follower(log_key)) => {
                lead_or_follow(cx, log_key)
            }
            _ => {}
        }
    }

    /// Whether every new log of a directory is open or known to be unusable, and every deleted
    /// log's name is free.
    pub fn is_settled(&self, dir: DirIndex) -> bool {
        self.closed[dir].is_settled()
    }

    /// Adds an open log to the table of logs, and gives it its role as leader or follower.
    ///
    /// # Errors
    /// The log has failed before, and now refuses the records that it had pushed to followers.
    fn host(
        &mut self,
        cx: &mut Context<'_>,
        dir: DirIndex,
        topic_partition: TopicPartition,
        log: Log<LogMemory>,
        report: RecoveryReport,
        name: Arc<TopicName>,
        high_watermark: i64,
    ) -> Result<(), AppendError> {
        // A power cut may tear or take whatever was not flushed, so that is no damage.
        let is_synced = log.config().durability == Durability::Synced;
        let has_lost_records =
            report.lost_below_recovery_point || is_synced && log.end_offset() < high_watermark;
        // The settings may have changed while the log was being opened.
        let (rules, config) = cx.metadata.settings_of(&name.name);
        let mut partition = Partition::new(name, topic_partition.index, rules, log, high_watermark);
        partition.log.reconfigure(config);
        partition.is_recovered = !report.clean && partition.log.end_offset() > 0;
        if let Some(leader) = self.closed[dir].leader(topic_partition) {
            cx.store().reclaim_for_records(leader.unwritten_bytes());
            let wall_time = cx.reactor.wall_time();
            let epoch = cx.metadata.leader_epoch(topic_partition.topic, topic_partition.index);
            partition.restore_pushed(
                wall_time,
                &mut PoolMemory(cx.reactor.pool()),
                leader,
                epoch,
            )?;
        }
        if let Some(leader) = self.closed[dir].forget(topic_partition) {
            partition.resume(leader);
        }
        // The report of a stranded log does not say whether its journal was intact.
        let was_stranded = cx.logs.fences(dir).stranded.remove(&topic_partition).is_some();
        let is_suspect = self.suspects.remove(&topic_partition);
        let is_damaged = has_lost_records || was_stranded || is_suspect;
        let replica = LocalReplica::new(topic_partition, dir, partition, is_damaged);
        let log_key = cx.store().insert(replica);
        lead_or_follow(cx, log_key);
        if report.may_lack_segment {
            cx.emit(ShardEvent::Verify(log_key));
        }
        Ok(())
    }

    /// Puts a log into service, or reports why it stays offline.
    fn place_opened(
        &mut self,
        cx: &mut Context<'_>,
        dir: DirIndex,
        topic_partition: TopicPartition,
        hint: RecoveryHint,
        opened: Opened,
    ) {
        let Some(topic) = cx.metadata.topics.with_id(topic_partition.topic) else {
            return drop(self.closed[dir].forget(topic_partition));
        };
        let name = Arc::clone(&topic.name);
        let now_ms = cx.reactor.steady_ms();
        let retry_ms = match opened {
            Ok((log, report)) => {
                let partition = partition_dir(&name.name, topic_partition.index);
                log_recovery(&partition, &report, self.outages.contains(topic_partition));
                log_missing_records(&partition, log.end_offset()..hint.high_watermark);
                let replica =
                    self.host(cx, dir, topic_partition, log, report, name, hint.high_watermark);
                let Err(error) = replica else { return };
                self.outages.went_offline(cx, topic_partition, OfflineCause::Io, &error);
                Some(now_ms + REOPEN_AFTER_MS)
            }
            Err(error) => {
                self.outages.went_offline(
                    cx,
                    topic_partition,
                    OfflineCause::of_open_error(&error),
                    &error,
                );
                retry_time(now_ms, &error)
            }
        };
        self.closed[dir].fail(topic_partition, hint, retry_ms);
        cx.metadata.set_location(topic_partition, PartitionLocation::Failed);
    }

    /// Gives the helper threads of a directory the next logs to open.
    fn open_next(&mut self, cx: &mut Context<'_>, dir: DirIndex) {
        while let Some(topic_partition) = self.closed[dir].next_queued() {
            let closed = &mut self.closed[dir];
            let Some(name) =
                cx.metadata.topics.with_id(topic_partition.topic).map(|it| Arc::clone(&it.name))
            else {
                // Its topic was deleted meanwhile.
                closed.forget(topic_partition);
                continue;
            };
            let Some(hint) = closed.hint(topic_partition) else { continue };
            if tiered::is_withheld(cx, topic_partition) {
                // A new replica has no files that would need recovery.
                let clean = closed.is_new(topic_partition);
                self.withhold(cx, dir, topic_partition, RecoveryHint { clean, ..hint });
                continue;
            }
            let open: Box<dyn FnOnce(&LogDir) -> Opened + Send> =
                match closed.begin_attempt(topic_partition) {
                    Some(LogOpenAttempt::Truncate(it)) => {
                        Box::new(move |log_dir| it.0.truncate(&mut log_dir.blocking(), it.1))
                    }
                    Some(LogOpenAttempt::Open { hint, promised_offset }) => {
                        Box::new(opening(cx, &name, topic_partition, hint, promised_offset))
                    }
                    Some(LogOpenAttempt::Switch(log)) => {
                        self.moves.switch(cx, topic_partition, *log);
                        continue;
                    }
                    None => continue,
                };
            let fence = fence(
                cx,
                dir,
                topic_partition,
                partition_dir(&name.name, topic_partition.index),
                hint.recovery_point,
            );
            let dirs = Arc::clone(&cx.shared.dirs);
            let moved = self.moves.decided(topic_partition);
            cx.spawn(dir, JobQueue::Unordered, move || {
                let log_dir = &dirs.open[dir];
                let prepared = log_dir.check_mounted();
                let prepared = prepared.and_then(|()| moved.map_or(Ok(()), |it| it.promote(&dirs)));
                let prepared = prepared.map_err(|error| OpenError::Disk {
                    path: log_dir.path.clone().into(),
                    error: disk_error(&error),
                });
                let opened = prepared.and_then(|()| fence()).and_then(|()| open(log_dir));
                JobCompletion::LogOpened(dir, topic_partition, Box::new(opened))
            });
        }
    }

    /// An attempt to open a log has ended.
    pub fn log_opened(
        &mut self,
        cx: &mut Context<'_>,
        dir: DirIndex,
        topic_partition: TopicPartition,
        opened: Opened,
    ) {
        self.end_attempt(cx, dir, topic_partition);
        // The replica may have been taken from this node meanwhile.
        let Some(hint) = self.closed[dir].hint(topic_partition) else { return };
        if opened.is_ok() {
            self.moves.opened(cx, topic_partition);
        }
        if tiered::is_withheld(cx, topic_partition) {
            self.withhold(cx, dir, topic_partition, RecoveryHint { clean: false, ..hint })
        } else {
            self.place_opened(cx, dir, topic_partition, hint, opened)
        }
    }

    fn end_attempt(
        &mut self,
        cx: &mut Context<'_>,
        dir: DirIndex,
        topic_partition: TopicPartition,
    ) {
        if let Some(deleted) = self.closed[dir].end_attempt(topic_partition) {
            remove_dir(cx, dir, &deleted, topic_partition);
        }
        self.open_next(cx, dir);
    }

    /// After a commit: reports a log that has failed, and takes out a log whose time has come.
    pub fn after_commit(&mut self, cx: &mut Context<'_>, log_key: LogKey) {
        let Some(replica) = cx.logs.get(log_key) else { return };
        let partition = replica.partition();
        if partition.log.is_failed() {
            self.note_failure(cx, log_key);
        } else if replica.state() == LogState::Serving && partition.requested_truncation().is_none()
        {
            // Nearly every commit ends here, and need not gather the facts.
            return;
        }
        let replica = cx.logs.get(log_key).expect("a failure does not take a log out");
        match replica.state().departure(self.facts(cx.metadata, replica)) {
            None => {}
            Some(LogDeparture::Remove) => self.remove_log(cx, log_key),
            Some(LogDeparture::Strand) => {
                let (dir, topic_partition) = (replica.dir(), replica.topic_partition());
                cx.logs.fences(dir).stranded.insert(topic_partition, None);
                self.remove_log(cx, log_key);
            }
            Some(LogDeparture::Truncate(truncation)) => self.truncate(cx, log_key, truncation),
            Some(LogDeparture::SwitchDirectory) => self.begin_switch(cx, log_key),
        }
    }

    fn facts(&self, metadata: &MetadataCache, replica: &LocalReplica) -> LogFacts {
        LogFacts {
            is_quiet: replica.partition().is_quiet(),
            needs_journal: replica.partition().log.needs_journal(),
            keeps_files: self.closed[replica.dir()].is_withheld(replica.topic_partition()),
            truncation: replica.partition().requested_truncation(),
            is_stopping: metadata.stopping,
        }
    }

    /// Closes the files of a failed log when it can. The first call also takes the log offline.
    fn note_failure(&mut self, cx: &mut Context<'_>, log_key: LogKey) {
        let now_ms = cx.reactor.steady_ms();
        let replica = cx.logs.get_mut(log_key).expect("the log was just committed");
        let log = &replica.partition().log;
        let failure = *log.failure().expect("the log has failed");
        let unflushed = log.flushed_offset()..log.end_offset();
        if !replica.begin_recovery(now_ms) {
            return;
        }
        let topic_partition = replica.topic_partition();
        let cause = OfflineCause::of_failure(&failure);
        let error = format_args!("{failure}; the offsets {unflushed:?} are not flushed");
        self.outages.went_offline(cx, topic_partition, cause, &error);
        // With this in the checkpoint files, even a start after a kill can tell what is lost.
        OffsetCheckpoints::report_high_watermarks(cx, vec![log_key]);
        cx.emit(ShardEvent::LogFailed(log_key));
        cx.emit(ShardEvent::Resigned(log_key));
    }

    /// Takes a log out of service to truncate it, and saves its lowered checkpoints.
    fn truncate(&mut self, cx: &mut Context<'_>, log_key: LogKey, truncation: Truncation) {
        let Some(mut replica) = take_out(cx, log_key, ErrorCode::NotLeaderOrFollower) else {
            return;
        };
        let offset = truncation.offset();
        let dir = replica.dir();
        let (topic_partition, mut end) = replica.report_offsets();
        let log = &replica.partition().log;
        let partition = log.dir().display();
        let log_end = log.end_offset();
        match offset < end.high_watermark && log.size_bytes() > 0 {
            _ if matches!(truncation, Truncation::Resume(_)) => {
                cx.counters.tier.resumes += 1;
                let what = "replacing the log with one that continues after the bucket's records";
                tracing::info!(%partition, log_end, ?truncation, "{what}")
            }
            _ if replica.partition().is_leader() && log.size_bytes() == 0 => {}
            _ if replica.partition().is_leader() => {
                let what =
                    "dropping a mirror's records, to go on after those that its source lacks";
                tracing::warn!(%partition, log_end, ?truncation, "{what}")
            }
            true => {
                let why = "the leader lacks them (an unclean election) or has deleted them";
                tracing::warn!(%partition, log_end, ?truncation, why, "dropping committed records")
            }
            false if cx.log_limiter.allow() => {
                tracing::info!(%partition, log_end, ?truncation, "truncating to follow the leader")
            }
            false => {}
        }
        self.closed[dir].truncate(topic_partition, replica.into_partition(), truncation, &mut end);
        cx.post(ShardId::FIRST, BusMessage::RecoveryPoints(vec![(topic_partition, end)]));
        cx.post(
            ShardId::FIRST,
            BusMessage::SaveCheckpoints(dir, AfterCheckpoint::Truncation(dir, topic_partition)),
        );
    }

    /// Continues a truncation or a move after the checkpoint write.
    pub fn checkpoints_saved(
        &mut self,
        cx: &mut Context<'_>,
        dir: DirIndex,
        topic_partition: TopicPartition,
        is_saved: bool,
    ) {
        self.closed[dir].checkpoints_saved(cx.reactor.steady_ms(), topic_partition, is_saved);
        self.open_next(cx, dir);
    }

    /// Once a second: repeats what has failed, and looks after the moves.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        self.reopen_failed_logs(cx);
        if !cx.metadata.stopping {
            for topic_partition in std::mem::take(&mut self.unplaced) {
                self.create(cx, topic_partition);
            }
        }
        self.leave_failed_targets(cx);
        self.moves.tick(cx);
    }

    /// Reopens logs that failed at least `REOPEN_AFTER_MS` ago and have no operation in flight.
    /// The records that such a log has only in a journal are written first.
    fn reopen_failed_logs(&mut self, cx: &mut Context<'_>) {
        for log_key in cx.logs.in_set(LogSet::Failed) {
            let Some(replica) = cx.logs.get(log_key) else { continue };
            if !replica.partition().may_reopen() {
                continue;
            }
            match replica
                .state()
                .after_failure(cx.reactor.steady_ms(), &self.facts(cx.metadata, replica))
            {
                FailedLogAction::Wait => {}
                FailedLogAction::Rescue => begin_rescue(cx, log_key),
                FailedLogAction::Reopen => self.reopen(cx, log_key),
            }
        }
        for dir in DirIndex::all(self.closed.len()) {
            let exists = |topic_partition: TopicPartition| {
                cx.metadata.topics.with_id(topic_partition.topic).is_some()
            };
            self.closed[dir].retry(cx.reactor.steady_ms(), exists);
            self.open_next(cx, dir);
        }
    }

    fn reopen(&mut self, cx: &mut Context<'_>, log_key: LogKey) {
        if cx.logs.live(log_key).is_some()
            && let Some(replica) = take_out(cx, log_key, ErrorCode::KafkaStorageError)
        {
            self.closed[replica.dir()].reopen(replica.topic_partition(), replica.into_partition());
        }
    }

    /// The rescue of a failed log has ended. `flush` is `None` if a write has failed before it.
    pub fn rescued(
        &mut self,
        cx: &mut Context<'_>,
        log_key: LogKey,
        flush: Option<Result<(), DiskError>>,
    ) {
        cx.logs.touch(log_key);
        let replica = cx.logs.get_mut(log_key).expect("a log stays while it is rescued");
        replica.set_rescue(false);
        let Some(flush) = flush else { return };
        replica.partition_mut().log.rescued(flush);
        if flush.is_ok() && replica.partition().may_reopen() && !cx.metadata.stopping {
            let dir = replica.dir();
            self.reopen(cx, log_key);
            self.open_next(cx, dir);
        }
    }

    /// Handles a topic's deletion. Each of its logs is removed once it has no operation in flight.
    pub fn drop_topic(&mut self, cx: &mut Context<'_>, id: Uuid) {
        let Some(topic) = cx.metadata.topics.remove(id) else { return };
        for dir in DirIndex::all(self.closed.len()) {
            cx.logs.fences(dir).forget(id);
        }
        if let Some(counts) = cx.counters.apart.remove(&id) {
            cx.counters.gone.add(&counts);
        }
        for (index, location) in (0..).zip(&topic.locations) {
            let topic_partition = TopicPartition { topic: id, index };
            let code = ErrorCode::UnknownTopicOrPartition;
            if !matches!(location, PartitionLocation::OtherShard(_) | PartitionLocation::NoReplica)
                && let Some(dir) = self.unassign_dir(cx, topic_partition)
            {
                self.drop_log(cx, dir, topic_partition, &topic.name, *location, code);
            }
        }
    }

    /// A reassignment has taken a replica from this node.
    fn drop_replica(
        &mut self,
        cx: &mut Context<'_>,
        topic_partition: TopicPartition,
        location: PartitionLocation,
    ) {
        let topic =
            cx.metadata.topics.with_id(topic_partition.topic).map(|topic| Arc::clone(&topic.name));
        let Some(topic) = topic else { return };
        if matches!(location, PartitionLocation::OtherShard(_) | PartitionLocation::NoReplica) {
            return;
        }
        if let Some(dir) = self.unassign_dir(cx, topic_partition) {
            self.closed[dir].forget_replica(topic_partition);
            self.drop_log(
                cx,
                dir,
                topic_partition,
                &topic,
                location,
                ErrorCode::NotLeaderOrFollower,
            );
        }
        cx.metadata.set_location(topic_partition, PartitionLocation::NoReplica);
    }

    /// Forgets where a replica is that leaves this node, and returns its directory if it has one.
    fn unassign_dir(
        &mut self,
        cx: &mut Context<'_>,
        topic_partition: TopicPartition,
    ) -> Option<DirIndex> {
        self.unplaced.remove(&topic_partition);
        self.moves.abandon(cx, topic_partition);
        cx.shared.dirs.assignments().remove(topic_partition).map(|assignment| assignment.dir)
    }

    /// Schedules a log for removal once it has no operation in flight. Requests that wait for the
    /// log fail with `code`.
    fn drop_log(
        &mut self,
        cx: &mut Context<'_>,
        dir: DirIndex,
        topic_partition: TopicPartition,
        topic: &Arc<TopicName>,
        location: PartitionLocation,
        code: ErrorCode,
    ) {
        let log_key = match location {
            PartitionLocation::OtherShard(_) | PartitionLocation::NoReplica => return,
            PartitionLocation::Leader(log_key) | PartitionLocation::Follower(log_key) => log_key,
            PartitionLocation::Opening | PartitionLocation::Failed => {
                if self.closed[dir].begin_removal(topic_partition, topic) {
                    remove_dir(cx, dir, topic, topic_partition);
                }
                return;
            }
        };
        let Some(replica) = cx.logs.get_mut(log_key) else { return };
        replica.begin_removal();
        self.closed[dir].begin_removal(topic_partition, topic);
        let mut advanced = PartitionProgress::default();
        replica.partition_mut().fail(code, &mut advanced);
        cx.emit(ShardEvent::Advanced(log_key, advanced));
        cx.emit(ShardEvent::Resigned(log_key));
        cx.logs.touch(log_key);
    }

    /// Removes a deleted log with nothing in flight.
    fn remove_log(&mut self, cx: &mut Context<'_>, log_key: LogKey) {
        let Some(replica) = cx.store().remove(log_key) else { return };
        cx.counters.gone.add(replica.counts());
        if self.closed[replica.dir()].is_withheld(replica.topic_partition()) {
            LogManager::close_withheld(cx, replica)
        } else {
            remove_dir(cx, replica.dir(), &replica.partition().topic, replica.topic_partition())
        }
    }

    /// The name of a deleted partition in `dir` may be used again.
    pub fn log_removed(&mut self, dir: DirIndex) {
        self.closed[dir].end_removal();
    }

    /// Partitions of this shard without an open log: the directory is not clean with them, unless
    /// they were left closed in a clean state.
    pub fn unopened_logs(&self, cx: &Context<'_>) -> Vec<ClosedLog> {
        let topics = cx.metadata.topics.ids().filter_map(|id| cx.metadata.topics.with_id(id));
        let unopened = topics.flat_map(|topic| {
            let locations = topic.locations.iter().zip(0..);
            let unopened = locations.filter(|(location, _)| {
                matches!(location, PartitionLocation::Opening | PartitionLocation::Failed)
            });
            unopened.filter_map(|(_, index)| {
                let topic_partition = TopicPartition { topic: topic.name.id, index };
                let dir = cx.shared.dirs.dir_of(topic_partition)?;
                let hint = self.closed[dir].hint(topic_partition).unwrap_or_default();
                let end = PartitionEnd::unopened(&topic.name.name, index, hint);
                let clean = hint.clean && self.closed[dir].is_withheld(topic_partition);
                let needs_journal = cx.logs.is_stranded(dir, topic_partition);
                Some(ClosedLog { topic_partition, end, clean, needs_journal, history: None })
            })
        });
        unopened.collect()
    }

    /// Takes the checkpoint offsets of logs that could not be opened, unless they were already
    /// reported.
    pub fn take_unreported(&mut self, cx: &Context<'_>) -> Vec<(TopicPartition, PartitionEnd)> {
        let end = |(topic_partition, hint): (TopicPartition, _)| {
            let topic = cx.metadata.topics.with_id(topic_partition.topic)?;
            Some((
                topic_partition,
                PartitionEnd::unopened(&topic.name.name, topic_partition.index, hint),
            ))
        };
        self.closed.iter_mut().flat_map(ClosedLogs::take_unreported).filter_map(end).collect()
    }
}

/// Has a helper thread write the records that a failed log has only in a journal.
fn begin_rescue(cx: &mut Context<'_>, log_key: LogKey) {
    let replica = cx.logs.get_mut(log_key).expect("the log was just looked at");
    replica.set_rescue(true);
    let rescue = replica.partition().log.rescue();
    let dir = replica.dir();
    let mut disk = cx.shared.dirs.open[dir].blocking();
    let job = move || JobCompletion::Rescued(log_key, rescue.run(&mut disk));
    cx.spawn(dir, JobQueue::Unordered, job);
}

fn remove_dir(
    cx: &mut Context<'_>,
    dir: DirIndex,
    topic: &TopicName,
    topic_partition: TopicPartition,
) {
    let name = partition_dir(&topic.name, topic_partition.index);
    let marked = datadir::delete_dir(&topic.name, topic_partition.index, random_uuid());
    let log_dir = &cx.shared.dirs.open[dir];
    let deleted = Arc::clone(&log_dir.deleted);
    let mut disk = log_dir.blocking();
    // The replica may return to another directory, whose log does not need these entries.
    let fence =
        cx.logs.fences(dir).for_removal(topic_partition).filter(|_| cx.shared.dirs.are_several());
    cx.spawn(dir, JobQueue::Ordered, move || {
        if let Some(Err(error)) = fence.map(|(fence, previous)| fence.write(&mut disk, previous)) {
            tracing::warn!(partition = name, %error, "a removed log's records stay in the journal");
        }
        deleted.remove(&name, marked);
        JobCompletion::LogRemoved(dir)
    });
}

/// Returns the blocking step that opens a log, which other replicas may rely on up to `expected`.
fn opening(
    cx: &Context<'_>,
    name: &Arc<TopicName>,
    topic_partition: TopicPartition,
    hint: RecoveryHint,
    expected: i64,
) -> impl FnOnce(&LogDir) -> Opened + use<> {
    // If a replica that has lost records became leader, the others would truncate their copies.
    let is_checked = !cx.shared.config.is_single_node();
    let partition = cx.metadata.image.partition(topic_partition.topic, topic_partition.index);
    let has_copies = partition.is_some_and(|it| it.replicas.len() > 1);
    let name = Arc::clone(name);
    let (_, config) = cx.metadata.settings_of(&name.name);
    move |log_dir| {
        // A new replica has promised nothing, and has no files to check.
        if has_copies && expected > 0 {
            let dir = partition_dir(&name.name, topic_partition.index);
            check_start(&mut log_dir.blocking(), &dir, &config, hint, name.id)?;
        }
        let opened = open_or_replace(log_dir, &name, topic_partition.index, config, hint)?;
        match opened.0.end_offset() {
            end if is_checked && end < expected => Err(OpenError::RecordsLost { end, expected }),
            _ => Ok(opened),
        }
    }
}

/// Returns the blocking step that makes a closed log's entries in the journals of `dir` void. A
/// stranded log first gets its records, in its directory `name`.
fn fence(
    cx: &mut Context<'_>,
    dir: DirIndex,
    topic_partition: TopicPartition,
    name: String,
    recovery_point: i64,
) -> impl FnOnce() -> Result<(), OpenError> + use<> {
    let fences = cx.logs.fences(dir);
    let mut disk = cx.shared.dirs.open[dir].blocking();
    let fence = fences.next(topic_partition);
    let stranded = fences.stranded.get(&topic_partition).cloned();
    move || {
        if let Some(leftover) = stranded {
            let restored =
                leftover.and_then(|it| it.restore(&mut disk, name.as_ref(), recovery_point).ok());
            restored.ok_or(OpenError::Stranded)?;
        }
        let written = fence.map_or(Ok(()), |(fence, previous)| fence.write(&mut disk, previous));
        written.map_err(|error| OpenError::Disk { path: journal::DIR.into(), error })
    }
}

/// Removes a log from the table until it is reopened. Requests that wait for the log fail with
/// `code`.
fn take_out(cx: &mut Context<'_>, log_key: LogKey, code: ErrorCode) -> Option<LocalReplica> {
    let mut replica = remove_from_table(cx, log_key, PartitionLocation::Opening)?;
    let mut advanced = PartitionProgress::default();
    replica.partition_mut().fail(code, &mut advanced);
    cx.emit(ShardEvent::Advanced(log_key, advanced));
    cx.shared
        .dirs
        .assignments()
        .set_closed(replica.topic_partition(), replica.partition().extent());
    Some(replica)
}

/// Removes a log that goes on to exist. Requests find its partition at `location` from now on.
fn remove_from_table(
    cx: &mut Context<'_>,
    log_key: LogKey,
    location: PartitionLocation,
) -> Option<LocalReplica> {
    let replica = cx.store().remove(log_key)?;
    cx.counters.apart.entry(replica.topic_partition().topic).or_default().add(replica.counts());
    cx.metadata.set_location(replica.topic_partition(), location);
    Some(replica)
}

/// Gives an open partition its role, leader epoch and replicas from the image. A coordinator lasts
/// for one leader epoch: another leader may have written to its log between two of them.
fn lead_or_follow(cx: &mut Context<'_>, log_key: LogKey) {
    let Some(replica) = cx.logs.get_mut(log_key) else { return };
    let topic_partition = replica.topic_partition();
    let Some(metadata) = cx.metadata.image.partition(topic_partition.topic, topic_partition.index)
    else {
        return;
    };
    replica.note_metadata(metadata);
    let is_damaged = replica.is_damaged();
    let partition = replica.partition_mut();
    let led = partition.is_leader();
    let mut advanced = PartitionProgress::default();
    let in_sync_before = 1 + partition.followers().iter().filter(|it| it.is_in_sync).count();
    let has_changed = partition.apply_metadata(cx.shared.config.node_id, metadata, &mut advanced);
    let leads = partition.is_leader();
    let followed = partition.followed();
    if leads && !has_changed {
        cx.counters.replication.isr_shrinks += u64::from(metadata.isr.len() < in_sync_before);
        cx.counters.replication.isr_expands += u64::from(metadata.isr.len() > in_sync_before);
    }
    if metadata.leader == NO_LEADER && metadata.replicas.len() > 1 {
        let log_end = partition.log_end(is_damaged);
        cx.shared.cluster.post(MembershipMessage::LogEnd(log_end));
    }
    let is_tiered = partition.tier.is_some();
    // A leader that resumes with a reopened log has lost its coordinator.
    let is_new = has_changed
        || cx.metadata.location(topic_partition) != Some(PartitionLocation::Leader(log_key));
    cx.metadata.set_location(
        topic_partition,
        if leads {
            PartitionLocation::Leader(log_key)
        } else {
            PartitionLocation::Follower(log_key)
        },
    );
    if is_tiered {
        cx.emit(ShardEvent::TierRole(log_key));
    }
    if has_changed && led {
        cx.emit(ShardEvent::Resigned(log_key));
    }
    if let Some(leader) = followed.filter(|_| has_changed) {
        cx.emit(ShardEvent::Follow(topic_partition, leader));
    }
    if is_new && leads {
        cx.emit(ShardEvent::Elected(log_key));
    }
    cx.emit(ShardEvent::Advanced(log_key, advanced));
    cx.logs.touch(log_key);
}

/// Opens and recovers a log before the shards start. It blocks. `has_copies` says that the log
/// exists and has other replicas, from which lost segments can be fetched again.
///
/// # Errors
/// Those of [`Log::open_with`].
pub fn open_at_start(
    disk: &mut dyn Disk,
    dir: &str,
    config: LogConfig,
    hint: RecoveryHint,
    topic_id: ringlog_wire::Uuid,
    look_back: LookBack<'_>,
    has_copies: bool,
) -> Opened {
    if has_copies {
        check_start(disk, dir, &config, hint, topic_id)?;
    }
    Log::open_with(disk, dir, config, hint, topic_id, look_back)
}

/// Notes the loss of a log's first segments, so that they are fetched again. Call this before
/// opening an existing log that has other replicas. It blocks, and fails if it cannot tell.
fn check_start(
    disk: &mut dyn Disk,
    dir: &str,
    config: &LogConfig,
    hint: RecoveryHint,
    topic_id: ringlog_wire::Uuid,
) -> Result<(), OpenError> {
    if config.tiering.is_some() {
        return Ok(());
    }
    match ringlog_storage::mark_lost_start(disk, dir.as_ref(), topic_id, hint) {
        Ok(Some(offsets)) => {
            let what = "the first segments of a log are missing: check this disk";
            tracing::error!(partition = dir, ?offsets, "{what}");
            Ok(())
        }
        // The opening deals with the directory of another topic.
        Ok(None) | Err(OpenError::TopicId { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Opens a partition's log. If a directory with that name belongs to another topic, the directory
/// is removed if that topic was deleted. Otherwise it is renamed to `-stray`, as at startup.
fn open_or_replace(
    log_dir: &LogDir,
    topic: &TopicName,
    index: i32,
    config: LogConfig,
    hint: RecoveryHint,
) -> Opened {
    let dir = partition_dir(&topic.name, index);
    let mut disk = log_dir.blocking();
    let freed = log_dir.deleted.free_name(&dir);
    freed
        .map_err(|error| OpenError::Disk { path: dir.clone().into(), error: disk_error(&error) })?;
    match Log::open(&mut disk, &dir, config.clone(), hint, topic.id) {
        Err(OpenError::TopicId { found, .. }) => {
            let stray = datadir::stray_dir(&topic.name, index, random_uuid());
            tracing::warn!(
                dir,
                found,
                stray,
                "the partition's directory has another topic id: renaming it to *-stray"
            );
            let renamed = disk.rename(dir.as_ref(), stray.as_ref());
            renamed.map_err(|error| OpenError::Disk { path: dir.clone().into(), error })?;
            Log::open(&mut disk, &dir, config, hint, topic.id)
        }
        opened => opened,
    }
}

/// Logs the offsets between the end of a log that was just opened and its last known high
/// watermark, if there are any. Lost writes leave zeros, which recovery takes for unused space, so
/// nothing else may show this loss.
fn log_missing_records(dir: &str, missing: Range<i64>) {
    if !missing.is_empty() {
        tracing::warn!(
            partition = dir,
            offsets = ?missing,
            "committed records are missing from this replica, and are lost unless another replica \
             has them: unless the machine has lost power, check the disk"
        );
    }
}

/// Logs what recovery found. `is_offline` means that the log is reopened after a failed write, so a
/// truncated tail is expected.
fn log_recovery(dir: &str, report: &RecoveryReport, is_offline: bool) {
    if let Some(cut) = report.cut.filter(|_| !is_offline) {
        let offset = cut.offset;
        let bytes = cut.bytes;
        let reason = cut.reason;
        if report.is_loss() {
            tracing::warn!(
                partition = dir,
                offset,
                bytes,
                ?reason,
                "recovery truncated the log after its last valid batch"
            )
        } else {
            tracing::debug!(partition = dir, offset, bytes, "recovery ended at unwritten space")
        }
    }
    if !report.corrected_offsets.is_empty() {
        tracing::warn!(
            partition = dir,
            offsets = ?report.corrected_offsets,
            "recovery corrected the damaged base offsets of batches: check the disk"
        );
    }
    if report.lost_below_recovery_point {
        tracing::error!(partition = dir, "flushed records are missing: check the disk");
    }
    if let Some(log_start) = report.restarted_at {
        let what = "the log ended before its saved start offset, so recovery deleted its records";
        tracing::warn!(partition = dir, log_start, "{what}");
    }
    if !report.lost_compacted_segments.is_empty() {
        tracing::error!(
            partition = dir,
            segments = ?report.lost_compacted_segments,
            "segments of a compacted log are missing, and readers skip them: move this replica to \
             another broker while another replica leads"
        );
    }
    if !report.removed_segments.is_empty() {
        // On a busy disk, a log creates its next segments before it has written the earlier ones.
        // So this is no sign of damage, unless flushed records are missing too.
        let segments = &report.removed_segments;
        tracing::warn!(
            partition = dir,
            ?segments,
            "recovery removed the segments after the last valid batch"
        );
    }
}
