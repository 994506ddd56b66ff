//! Moves logs between the broker's log directories (KIP-113).
//!
//! A log stays in service while helper threads [copy](LogCopy) its segments. When the copy has
//! nearly caught up, the log is closed, the rest is copied, and the copy is opened in its place.
//! New batches wait for that moment, and the earlier ones are acknowledged before it, so that no
//! producer has to retry. [`LogMoveNames`] shows the steps on the two disks.
//!
//! Invariants:
//! - The renaming of the log's directory decides a move. Before that, any failure leaves the log
//!   where it is. After that, the move is only ever completed.
//! - The target's checkpoint files have the log's offsets, and the journals of both directories
//!   have a fence for the log, before the move is decided.
//! - A copy belongs to one opening of its log. It begins anew after a truncation or a failure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlog_cluster::membership::handle::MembershipMessage;
use ringlog_config::random_uuid;
use ringlog_dirs::blocking::disk_error;
use ringlog_dirs::log_dirs::{CrossDiskPermit, LogDirs};
use ringlog_ids::ShardId;
use ringlog_metadata::TopicPartition;
use ringlog_metadata::cluster::directories::move_rate;
use ringlog_metrics::offline::OfflineCause;
use ringlog_partition::datadir::assignments::{DirAssignment, FutureReplica};
use ringlog_partition::datadir::several::LogMoveNames;
use ringlog_partition::slab::LogKey;
use ringlog_partition::topics::PartitionLocation;
use ringlog_shard::JobQueue;
use ringlog_storage::{CopyError, Disk, DiskError, DiskErrorKind, Log, LogCopy, StoredBatches};
use ringlog_store::{LogMemory, LogMoveStep};
use ringlog_wire::ErrorCode;

use super::{LogManager, REOPEN_AFTER_MS, fence, take_out};
use crate::context::Context;
use crate::message::event::ShardEvent;
use crate::message::{AfterCheckpoint, BusMessage, JobCompletion, LogMovePaths, MoveJob};

/// The most bytes that one step copies. The log is closed when its copy lacks less than a step.
const STEP_BYTES_MAX: u64 = 4 << 20;
/// The fewest bytes of a step, however low the throttle is.
const STEP_BYTES_MIN: u64 = 16 << 10;
/// How many steps a shard runs at a time. The other moves wait, so that some end early.
const STEPS_MAX: usize = 2;
/// How soon a throttled shard looks again whether it may copy.
const THROTTLE_POLL: Duration = Duration::from_millis(20);
/// How long a move waits for acknowledgements. Producers have given up on them by then.
const SETTLING_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LogMoveStage {
    /// The log is in service, and no job runs.
    Idle,
    /// The log is in service, and a job copies some of it.
    Copying,
    /// The log takes no new batches, and waits for acknowledgements until this time at most.
    Settling(Instant),
    /// The log is in service until it has no operation in flight.
    Draining,
    /// The log is out of service. It waits for the target's checkpoints, or else has their result.
    Saving(Option<bool>),
    /// A job closes the log, and completes the copy.
    Switching,
    /// The copy is the log now, but has not been opened yet.
    Decided,
    /// The log could not be flushed, or it is unknown whether the move is decided. The next start
    /// finds that out, so everything stays as it is.
    Stuck,
}

impl LogMoveStage {
    fn is_switching(self) -> bool {
        matches!(self, LogMoveStage::Saving(_) | LogMoveStage::Switching | LogMoveStage::Decided)
    }
}

struct LogDirMove {
    route: LogMovePaths,
    log_key: LogKey,
    copy: LogCopy,
    stage: LogMoveStage,
    /// Present while a helper of one directory works, or is about to work, in the other one.
    visit: Option<CrossDiskPermit>,
}

/// The moves of one shard.
#[derive(Default)]
pub(super) struct LogDirMoves {
    /// The replicas that are not in the directory that was asked for them.
    wanted: BTreeSet<TopicPartition>,
    /// The number of requests that `wanted` reflects.
    requests_seen: u64,
    running: BTreeMap<TopicPartition, LogDirMove>,
    throttled_until: Option<Instant>,
}

impl LogDirMoves {
    /// Once a second: finds the new requests, and goes on with all moves.
    pub(super) fn tick(&mut self, cx: &mut Context<'_>) {
        let assignments = cx.shared.dirs.assignments();
        if self.requests_seen != assignments.requests {
            self.requests_seen = assignments.requests;
            let own = assignments.all().filter(|(_, it)| it.shard == cx.metadata.shard);
            self.wanted.extend(
                own.filter(|(_, it)| it.wanted != it.dir)
                    .map(|(topic_partition, _)| topic_partition),
            );
        }
        drop(assignments);
        self.poll(cx);
    }

    fn poll(&mut self, cx: &mut Context<'_>) {
        self.throttled_until = None;
        if cx.metadata.stopping {
            return;
        }
        let wanted: Vec<_> = self.wanted.iter().copied().collect();
        // A job on a disk that is down may never end, and must not hold up the other moves.
        let is_working = |it: &&LogDirMove| {
            !matches!(it.stage, LogMoveStage::Idle | LogMoveStage::Stuck)
                && it.route.is_up(&cx.shared.dirs)
        };
        let mut free_steps =
            STEPS_MAX.saturating_sub(self.running.values().filter(is_working).count());
        // Every move first gets its directories, by which a restart knows of it.
        for topic_partition in &wanted {
            free_steps -= usize::from(self.reconcile(cx, *topic_partition, free_steps > 0));
        }
        for topic_partition in wanted {
            free_steps -= usize::from(free_steps > 0 && self.advance(cx, topic_partition));
            self.settle(cx, topic_partition);
        }
    }

    /// Lets a log drain once its batches are verified and acknowledged.
    fn settle(&mut self, cx: &mut Context<'_>, topic_partition: TopicPartition) {
        let Some(it) = self.running.get_mut(&topic_partition) else { return };
        let LogMoveStage::Settling(until) = it.stage else { return };
        let replica = cx.logs.get_mut(it.log_key).expect("it was just reconciled");
        let is_busy = replica.partition().has_waiters() || replica.partition().is_verifying();
        if is_busy && cx.reactor.now() < until {
            self.throttled_until = Some(cx.reactor.now() + THROTTLE_POLL);
            return;
        }
        it.stage = LogMoveStage::Draining;
        replica.advance_move(LogMoveStep::Switching);
        cx.logs.touch(it.log_key);
    }

    /// Gives up a move that no longer fits its request or its log, and begins one that is missing.
    /// Returns whether that has started a job.
    fn reconcile(
        &mut self,
        cx: &mut Context<'_>,
        topic_partition: TopicPartition,
        may_begin: bool,
    ) -> bool {
        let assignment =
            cx.shared.dirs.assignments().get(topic_partition).filter(|it| it.wanted != it.dir);
        let log_key = match cx.metadata.location(topic_partition) {
            Some(PartitionLocation::Leader(log_key) | PartitionLocation::Follower(log_key)) => {
                Some(log_key)
            }
            _ => None,
        };
        let log_key = log_key.filter(|it| cx.logs.get(*it).is_some_and(|it| !it.is_failed()));
        match self.running.get(&topic_partition) {
            Some(it) if it.stage.is_switching() || it.stage == LogMoveStage::Stuck => return false,
            Some(it)
                if log_key == Some(it.log_key)
                    && assignment.is_some_and(|h| h.wanted == it.route.target) =>
            {
                return false;
            }
            _ => self.abandon(cx, topic_partition),
        }
        match (assignment, log_key) {
            (None, _) => _ = self.wanted.remove(&topic_partition),
            (Some(assignment), Some(log_key)) if may_begin => {
                return self.begin(cx, topic_partition, assignment, log_key);
            }
            _ => {}
        }
        false
    }

    fn begin(
        &mut self,
        cx: &mut Context<'_>,
        topic_partition: TopicPartition,
        assignment: DirAssignment,
        log_key: LogKey,
    ) -> bool {
        let topic = &cx.logs.get(log_key).expect("it is in service").partition().topic;
        let names = LogMoveNames::new(&topic.name, topic_partition.index, random_uuid());
        let names = names.expect("a request for a topic with so long a name is refused");
        let route = LogMovePaths {
            topic_partition,
            source: assignment.dir,
            target: assignment.wanted,
            names,
        };
        if !route.is_up(&cx.shared.dirs) {
            return false;
        }
        let LogMoveNames { live, discarded, .. } = &route.names;
        let copy = LogCopy::new(live.into(), discarded.into());
        cx.shared.dirs.assignments().set_future(
            topic_partition,
            Some(FutureReplica { dir: route.target, ..FutureReplica::default() }),
        );
        start_step(cx, &route, copy.clone(), None, 0);
        self.running.insert(
            topic_partition,
            LogDirMove { route, log_key, copy, stage: LogMoveStage::Copying, visit: None },
        );
        true
    }

    /// Takes the next step of an idle move. Returns whether it has.
    fn advance(&mut self, cx: &mut Context<'_>, topic_partition: TopicPartition) -> bool {
        let dirs = &cx.shared.dirs;
        let now_ms = cx.reactor.steady_ms();
        let is_ready =
            |it: &&mut LogDirMove| it.stage == LogMoveStage::Idle && it.route.is_up(dirs);
        let Some(it) = self.running.get_mut(&topic_partition).filter(is_ready) else {
            return false;
        };
        let rate = move_rate(cx.metadata.config_sources());
        if rate.is_some_and(|rate| dirs.move_throttle.is_exceeded(now_ms, rate)) {
            self.throttled_until = Some(cx.reactor.now() + THROTTLE_POLL);
            return false;
        }
        let replica = cx.logs.get_mut(it.log_key).expect("it was just reconciled");
        let segments = replica.partition().log.stored_segments();
        let missing = replica.partition().log.size_bytes().saturating_sub(it.copy.bytes(&segments));
        if missing >= dirs.open[it.route.target].space.available() {
            let route = it.route.clone();
            self.cancel(cx, &route, &"the target has too little free space");
            return false;
        }
        let step_bytes =
            rate.map_or(u64::MAX, |rate| rate as u64 / 4).clamp(STEP_BYTES_MIN, STEP_BYTES_MAX);
        let is_last = it.copy.is_nearly_complete(&segments, step_bytes);
        it.visit = dirs.open[if is_last { it.route.target } else { it.route.source }].visit();
        if it.visit.is_none() {
            self.throttled_until = Some(cx.reactor.now() + THROTTLE_POLL);
            return false;
        }
        if let Some(rate) = rate {
            dirs.move_throttle.record(now_ms, missing.min(step_bytes) as usize, rate);
        }
        if is_last {
            it.stage = LogMoveStage::Settling(cx.reactor.now() + SETTLING_MAX);
            replica.advance_move(LogMoveStep::Settling);
            return true;
        }
        it.stage = LogMoveStage::Copying;
        start_step(cx, &it.route, it.copy.clone(), it.copy.next(&segments), step_bytes);
        true
    }

    fn copied(
        &mut self,
        cx: &mut Context<'_>,
        route: &LogMovePaths,
        segment: Option<StoredBatches>,
        result: Result<LogCopy, CopyError>,
    ) {
        let Some(it) = self.running.get_mut(&route.topic_partition).filter(|it| it.route == *route)
        else {
            return discard(cx, route.clone());
        };
        it.stage = LogMoveStage::Idle;
        it.visit = None;
        // Without its log, the next poll gives the move up.
        let Some(log) = cx.logs.get(it.log_key).map(|replica| &replica.partition().log) else {
            return;
        };
        let segments = log.stored_segments();
        match result {
            Ok(copy) => it.copy = copy,
            // Retention or compaction has taken the file away, or is just replacing it.
            Err(_) if segment.is_some_and(|it| LogCopy::is_outdated(it, &segments)) => {}
            Err(_) if segment.is_some_and(|it| log.is_retired(it.file) || log.is_cleaning()) => {}
            Err(error) => return self.cancel(cx, route, &error),
        }
        let bytes = it.copy.bytes(&segments);
        let end_offset = it.copy.end_offset;
        let future = FutureReplica { dir: route.target, bytes, end_offset };
        cx.shared.dirs.assignments().set_future(route.topic_partition, Some(future));
    }

    /// Gives up a move that has failed, and its request.
    fn cancel(&mut self, cx: &mut Context<'_>, route: &LogMovePaths, why: &dyn Display) {
        let partition = &route.names.live;
        let to = &cx.shared.dirs.open[route.target].path;
        tracing::error!(partition, to, %why, "the replica cannot be moved, and stays where it is");
        cx.counters.faults.moves_failed += 1;
        self.abandon(cx, route.topic_partition);
        let mut assignments = cx.shared.dirs.assignments();
        if assignments
            .get(route.topic_partition)
            .is_some_and(|assignment| assignment.wanted == route.target)
        {
            assignments.request(route.topic_partition, route.source);
        }
    }

    /// Ends a move, and has what it leaves removed. A decided move may only end once its log is
    /// open or deleted.
    pub(super) fn abandon(&mut self, cx: &mut Context<'_>, topic_partition: TopicPartition) {
        let Some(LogDirMove { route, log_key, stage, .. }) = self.running.remove(&topic_partition)
        else {
            return;
        };
        cx.shared.dirs.assignments().set_future(topic_partition, None);
        if let Some(replica) = cx.logs.get_mut(log_key) {
            replica.abandon_move();
            cx.logs.touch(log_key);
        }
        // A job that is running does that when it has ended.
        if !matches!(stage, LogMoveStage::Copying | LogMoveStage::Switching) {
            discard(cx, route);
        }
    }

    /// Starts the job that closes a log, completes its copy and decides its move.
    pub(super) fn switch(
        &mut self,
        cx: &mut Context<'_>,
        topic_partition: TopicPartition,
        mut log: Log<LogMemory>,
    ) {
        let it =
            self.running.get_mut(&topic_partition).expect("a log that is dropped leaves the queue");
        let is_saved = std::mem::replace(&mut it.stage, LogMoveStage::Switching)
            == LogMoveStage::Saving(Some(true));
        let route = it.route.clone();
        let mut copy = it.copy.clone();
        let dirs = Arc::clone(&cx.shared.dirs);
        let fences = [route.target, route.source]
            .map(|dir| fence(cx, dir, topic_partition, route.names.live.clone(), 0));
        cx.spawn(route.source, JobQueue::Unordered, move || {
            let source = &dirs.open[route.source];
            let segments = log.segments_when_closed();
            let mut disk = source.blocking();
            source.space.release_if_short();
            let closed = log.try_close(&mut disk);
            // A failed flush is never repeated.
            let may_reopen = !log.failure().is_some_and(|it| it.is_flush());
            let result = closed.map_err(|error| (error, may_reopen)).and_then(|()| {
                let mut target = dirs.open[route.target].blocking();
                let decided = if is_saved && fences.into_iter().all(|it| it().is_ok()) {
                    copy.finish(&mut disk, &mut target, &segments)
                } else {
                    Err(DiskError::new(DiskErrorKind::Io).into())
                };
                let decided =
                    decided.and_then(|()| Ok(route.decide(&dirs).map_err(|it| disk_error(&it))?));
                // A rename can take effect and still report an error.
                if decided.is_err() {
                    disk.size(route.names.live.as_ref()).map_err(|error| (error, false))?;
                }
                Ok(decided)
            });
            JobCompletion::Move(Box::new(MoveJob::Switched(route, result)))
        });
    }

    /// The move whose copy has to be given the log's name before the log is opened, if any.
    pub(super) fn decided(&self, topic_partition: TopicPartition) -> Option<LogMovePaths> {
        self.running
            .get(&topic_partition)
            .filter(|it| it.stage == LogMoveStage::Decided)
            .map(|it| it.route.clone())
    }

    /// A log has been opened. That completes its move, if one was decided.
    pub(super) fn opened(&mut self, cx: &mut Context<'_>, topic_partition: TopicPartition) {
        let Some(LogMovePaths { target, names, .. }) = self.decided(topic_partition) else {
            return;
        };
        tracing::info!(
            partition = names.live,
            to = cx.shared.dirs.open[target].path,
            "moved a replica"
        );
        self.abandon(cx, topic_partition);
        // The next move may begin at once.
        self.throttled_until = Some(cx.reactor.now());
    }
}

impl LogManager {
    /// When [`LogManager::resume_moves`] has something to do.
    pub fn moves_deadline(&self) -> Option<Instant> {
        self.moves.throttled_until
    }

    /// Whether a log is out of service for its move. A stop waits for that, to close it cleanly.
    pub fn is_switching(&self) -> bool {
        self.moves.running.values().any(|it| it.stage.is_switching())
    }

    /// Goes on with the moves that the throttle has held back.
    pub fn resume_moves(&mut self, cx: &mut Context<'_>) {
        if self.moves.throttled_until.is_some_and(|until| until <= cx.reactor.now()) {
            self.moves.poll(cx);
        }
    }

    /// Takes a drained log out of service, and saves its offsets in the directory that gets it.
    pub(super) fn begin_switch(&mut self, cx: &mut Context<'_>, log_key: LogKey) {
        cx.emit(ShardEvent::Resigned(log_key));
        let Some(mut replica) = take_out(cx, log_key, ErrorCode::NotLeaderOrFollower) else {
            return;
        };
        let (topic_partition, end) = replica.report_offsets();
        let it = self.moves.running.get_mut(&topic_partition).expect("only a move drains a log");
        it.stage = LogMoveStage::Saving(None);
        self.closed[replica.dir()].switch(topic_partition, replica.into_partition());
        cx.post(ShardId::FIRST, BusMessage::RecoveryPoints(vec![(topic_partition, end)]));
        cx.post(
            ShardId::FIRST,
            BusMessage::SaveCheckpoints(it.route.target, AfterCheckpoint::Move(log_key)),
        );
    }

    /// Takes the result of the checkpoint write for which the log that had `log_key` has waited. If
    /// that has failed, the log is closed and opened again where it is.
    pub fn move_prepared(&mut self, cx: &mut Context<'_>, log_key: LogKey, is_saved: bool) {
        let waits =
            |it: &&mut LogDirMove| it.log_key == log_key && it.stage == LogMoveStage::Saving(None);
        let Some(it) = self.moves.running.values_mut().find(waits) else { return };
        it.stage = LogMoveStage::Saving(Some(is_saved));
        let LogMovePaths { topic_partition, source, .. } = it.route;
        self.checkpoints_saved(cx, source, topic_partition, is_saved);
    }

    /// Keeps the logs from waiting for a target that is down. A stop does not wait for any target.
    pub(super) fn leave_failed_targets(&mut self, cx: &mut Context<'_>) {
        let is_down = |it: &&LogDirMove| cx.shared.dirs.open[it.route.target].is_down();
        let affected = self.moves.running.values().filter(|it| cx.metadata.stopping || is_down(it));
        let affected: Vec<_> =
            affected.map(|it| (it.route.topic_partition, it.log_key, it.stage)).collect();
        for (topic_partition, log_key, stage) in affected {
            match stage {
                LogMoveStage::Settling(_) | LogMoveStage::Draining => {
                    self.moves.abandon(cx, topic_partition)
                }
                LogMoveStage::Saving(None) => self.move_prepared(cx, log_key, false),
                // The job cannot be taken back, so another broker has to lead.
                LogMoveStage::Switching if !cx.metadata.stopping => {
                    self.outages.went_offline(
                        cx,
                        topic_partition,
                        OfflineCause::Io,
                        &"the target of its move hangs",
                    );
                }
                _ => {}
            }
        }
    }

    /// Whether a log has left its service for a move, and has not been closed yet.
    pub fn has_unclosed_logs(&self) -> bool {
        self.moves
            .running
            .values()
            .any(|it| matches!(it.stage, LogMoveStage::Saving(_) | LogMoveStage::Switching))
    }

    /// A job of a move has ended.
    pub fn move_job_done(&mut self, cx: &mut Context<'_>, job: MoveJob) {
        match job {
            MoveJob::Copied(route, segment, result) => {
                self.moves.copied(cx, &route, segment, result)
            }
            MoveJob::Switched(route, result) => self.switched(cx, route, result),
            MoveJob::Discarded => return,
        }
        self.moves.poll(cx);
    }

    fn switched(
        &mut self,
        cx: &mut Context<'_>,
        route: LogMovePaths,
        result: Result<Result<(), CopyError>, (DiskError, bool)>,
    ) {
        let LogMovePaths { topic_partition, source, target, .. } = route;
        self.end_attempt(cx, source, topic_partition);
        let Some(it) = self.moves.running.get_mut(&topic_partition).filter(|it| it.route == route)
        else {
            // The replica has left this node meanwhile.
            self.closed[source].forget(topic_partition);
            return discard(cx, route);
        };
        it.stage = LogMoveStage::Idle;
        it.visit = None;
        match result {
            Ok(Ok(())) => {
                it.stage = LogMoveStage::Decided;
                let both = self.closed.get_disjoint_mut([source.index(), target.index()]);
                let [from, to] = both.expect("a move has two directories");
                from.switched(topic_partition, Some(to));
                cx.shared.dirs.assignments().moved(topic_partition, target);
                cx.shared.cluster.post(MembershipMessage::Moved(topic_partition));
                self.open_next(cx, target);
            }
            Ok(Err(error)) => {
                self.moves.cancel(cx, &route, &error);
                self.closed[source].switched(topic_partition, None);
                self.open_next(cx, source);
            }
            Err((error, true)) => {
                self.moves.cancel(cx, &route, &error);
                self.outages.went_offline(
                    cx,
                    topic_partition,
                    OfflineCause::of_error(error),
                    &error,
                );
                let retry_ms = cx.reactor.steady_ms() + REOPEN_AFTER_MS;
                self.closed[source].fail(topic_partition, Default::default(), Some(retry_ms));
                cx.metadata.set_location(topic_partition, PartitionLocation::Failed);
            }
            Err((error, false)) => {
                it.stage = LogMoveStage::Stuck;
                cx.counters.faults.moves_failed += 1;
                self.outages.went_offline(cx, topic_partition, OfflineCause::FlushFailed, &error);
                self.closed[source].fail(topic_partition, Default::default(), None);
                cx.metadata.set_location(topic_partition, PartitionLocation::Failed);
            }
        }
    }
}

/// Starts a job that copies from `segment`. Without a segment, it makes the move's directories.
fn start_step(
    cx: &mut Context<'_>,
    route: &LogMovePaths,
    mut copy: LogCopy,
    segment: Option<StoredBatches>,
    bytes: u64,
) {
    let route = route.clone();
    let dirs = Arc::clone(&cx.shared.dirs);
    cx.spawn(route.target, JobQueue::Unordered, move || {
        let [mut source, mut target] =
            [route.source, route.target].map(|it| dirs.open[it].blocking());
        let result = match segment {
            Some(segment) => copy.step(&mut source, &mut target, segment, bytes),
            None => route.prepare(&dirs).map_err(|error| disk_error(&error).into()),
        };
        JobCompletion::Move(Box::new(MoveJob::Copied(route, segment, result.map(|()| copy))))
    });
}

/// Has the directories removed that a move leaves: the copy of one that was given up, and the old
/// log of one that was decided.
fn discard(cx: &mut Context<'_>, route: LogMovePaths) {
    let dirs = Arc::clone(&cx.shared.dirs);
    cx.spawn(route.target, JobQueue::Ordered, move || {
        let names = &route.names;
        let target = &dirs.open[route.target];
        target.deleted.remove(&names.future, names.given_up(random_uuid()));
        target.deleted.sweep(names.discarded.clone());
        dirs.open[route.source].deleted.sweep(names.discarded.clone());
        JobCompletion::Move(Box::new(MoveJob::Discarded))
    });
}

/// The steps on the disks, which all block. [`LogMoveNames`] numbers them.
impl LogMovePaths {
    fn is_up(&self, dirs: &LogDirs) -> bool {
        !dirs.open[self.source].is_down() && dirs.open[self.target].takes_logs()
    }

    /// Step 1.
    fn prepare(&self, dirs: &LogDirs) -> io::Result<()> {
        let target = &dirs.open[self.target];
        target.check_mounted()?;
        target.data.create_dir(&self.names.future)?;
        target.data.create_dir(&self.names.discarded)?;
        target.data.sync_dir("")
    }

    /// The end of step 2, and step 3.
    fn decide(&self, dirs: &LogDirs) -> io::Result<()> {
        let source = &dirs.open[self.source];
        let target = &dirs.open[self.target];
        let LogMoveNames { live, future, discarded } = &self.names;
        target.deleted.free_name(live)?;
        if target.data.exists(live)? {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        target.data.rename(discarded, future)?;
        target.data.sync_dir("")?;
        source.space.with_reserve(|| source.data.rename(live, discarded))
    }

    /// Step 4. It may be repeated.
    pub(super) fn promote(&self, dirs: &LogDirs) -> io::Result<()> {
        let target = &dirs.open[self.target].data;
        let LogMoveNames { live, future, .. } = &self.names;
        if target.exists(future)? {
            // Otherwise a power loss could leave two logs.
            dirs.open[self.source].data.sync_dir("")?;
            target.rename(future, live)?;
        }
        target.size(live)?;
        target.sync_dir("")
    }
}
