//! Opens and removes logs while the shard runs, and reopens those that have failed.
//!
//! Invariant: a failed or deleted log is not reopened or removed until all its disk operations have
//! ended. Other logs are not affected.

mod tiered;

use std::collections::VecDeque;
use std::sync::Arc;

use ringlog_machines::datadir;
use ringlog_machines::datadir::PartitionEnd;
use ringlog_machines::partition::{Advanced, Leader, Partition, Role, TopicName, TopicPartition};
use ringlog_machines::slab::Key;
use ringlog_machines::topics::Place;
use ringlog_storage::{Disk, Log, LogConfig, OpenError, RecoveryHint, RecoveryReport, Truncation};
use ringlog_wire::Uuid;
use ringlog_wire::error::ErrorCode;
use rustc_hash::FxHashMap;

use crate::node::context::{Context, random_uuid};
use crate::node::disk::blocking::{BlockingDisk, disk_error, partition_dir};
use crate::node::disk::deleted_dirs::DeletedDirs;
use crate::node::event::Event;
use crate::node::logs::outages::Outages;
use crate::node::logs::table::Hosted;
use crate::node::memory::LogMemory;
use crate::node::message::{AfterCheckpoint, Completion, Message, Opened};
use crate::node::own_controller::BrokerMessage;
use crate::node::shared::ClosedLog;
use crate::offline::Cause;
use crate::planted::Bug;

/// How many logs a shard opens or truncates concurrently: half of the helper threads. Other helper
/// jobs, such as segment rolls, queue behind them.
const OPENS_MAX: usize = 8;

/// The delay before a failed log is reopened, in milliseconds.
const REOPEN_AFTER_MS: i64 = 1000;

/// The retry time of a log that only a restart opens again.
const NEVER_MS: i64 = i64::MAX;

/// A log that was opened before its shard started.
pub struct OpenedLog {
    /// The partition that the log belongs to.
    pub of: TopicPartition,
    /// The checkpointed offsets, kept for a retry if opening failed.
    pub hint: RecoveryHint,
    /// The log, or why there is none. `None`: it was not opened, because it is tiered.
    pub opened: Option<Opened>,
}

/// A log that is being opened on a helper thread, or that waits for another attempt.
#[derive(Default)]
struct OpeningLog {
    hint: RecoveryHint,
    /// The offset up to which other replicas may rely on this one's records.
    promised_offset: i64,
    /// Whether the current metadata delta counts as applied only after this attempt to open the
    /// log.
    of_image: bool,
    /// When opening failed, in steady-clock milliseconds. `NEVER_MS` means that there is no retry.
    failed_ms: Option<i64>,
    /// Whether the hint has been reported to shard 0.
    told: bool,
    /// Whether it stays closed because it is tiered.
    is_withheld: bool,
    /// The state of a leader whose log has failed.
    leader: Option<Leader>,
    /// A follower's log, which is truncated instead of being opened from its files alone.
    truncating: Option<Box<(Log<LogMemory>, Truncation)>>,
}

/// Tracks the logs of a shard that are being opened or removed.
#[derive(Default)]
pub struct Lifecycle {
    /// Logs that are being opened, or that the disk refused to open.
    opening: FxHashMap<TopicPartition, OpeningLog>,
    /// The logs that wait for a helper thread.
    to_open: VecDeque<TopicPartition>,
    /// The logs that helper threads are opening. If such a log is deleted meanwhile, its entry
    /// stores the topic, and the directory is removed when the helper thread has finished.
    in_flight: FxHashMap<TopicPartition, Option<Arc<TopicName>>>,
    /// The number of logs that a metadata change has added or dropped and that are not yet open or
    /// removed.
    changing: usize,
    /// The partitions that take no writes.
    pub outages: Outages,
}

impl Lifecycle {
    /// Takes in a log that was opened before the shard started.
    pub fn adopt(&mut self, cx: &mut Context<'_>, OpenedLog { of, hint, opened }: OpenedLog) {
        let Some(opened) = opened else { return self.withhold(cx, of, hint) };
        if let Err(error) = &opened {
            let failed_ms = Some(tried_again_from(error, cx.core.steady_ms()));
            let promised_offset = hint.high_watermark.max(hint.recovery_point);
            let opening = OpeningLog { hint, promised_offset, failed_ms, ..OpeningLog::default() };
            self.opening.insert(of, opening);
        }
        self.place_opened(cx, of, hint, opened);
    }

    /// Brings a partition in line with the metadata image. A new replica gets a log, an open log
    /// gets its role, and a replica that has left this node is deleted. A log that is being opened
    /// gets its role once it is open.
    pub fn apply_role(&mut self, cx: &mut Context<'_>, of: TopicPartition) {
        match cx.world.place(of) {
            Some(Place::NoReplica) if cx.world.role(of) != Role::NoReplica => {
                cx.world.set_place(of, Place::Opening);
                self.changing += 1;
                self.open_log(cx, of, RecoveryHint::default(), true);
            }
            Some(place) if cx.world.role(of) == Role::NoReplica => self.drop_replica(cx, of, place),
            Some(Place::Leader(slot) | Place::Follower(slot)) => lead_or_follow(cx, slot),
            _ => {}
        }
    }

    /// Whether every new log is open or known to be unusable, and every deleted log's name is free.
    pub fn is_settled(&self) -> bool {
        self.changing == 0
    }

    /// Adds an open log to the table of logs, and gives it its role as leader or follower.
    fn host(
        &mut self,
        cx: &mut Context<'_>,
        of: TopicPartition,
        log: Log<LogMemory>,
        name: Arc<TopicName>,
        high_watermark: i64,
    ) {
        // The settings may have changed while the log was being opened.
        let (rules, config) = cx.world.settings_of(&name.name);
        let mut partition = Partition::new(name, of.index, rules, log, high_watermark);
        partition.log.reconfigure(config);
        if let Some(leader) = self.opening.get_mut(&of).and_then(|opening| opening.leader.take()) {
            partition.resume(leader);
        }

        let slot = cx.logs.insert(Hosted::new(of, partition));
        cx.disk.handles.reserve(cx.shared, cx.logs.len());
        lead_or_follow(cx, slot);
    }

    fn place_opened(
        &mut self,
        cx: &mut Context<'_>,
        of: TopicPartition,
        hint: RecoveryHint,
        opened: Opened,
    ) {
        let Some(topic) = cx.world.topics.with_id(of.topic) else { return };
        let name = Arc::clone(&topic.name);
        let dir = partition_dir(&name.name, of.index);
        match opened {
            Ok((log, report)) => {
                log_recovery(&dir, &report, self.outages.contains(of));
                self.host(cx, of, log, name, hint.high_watermark);
            }
            Err(error) => {
                self.outages.went_offline(cx, of, Cause::of_open_error(&error), &error);
                cx.world.set_place(of, Place::Failed);
            }
        }
    }

    /// Queues a log to be opened on a helper thread. `of_image` is true if a metadata delta waits
    /// for the log.
    fn open_log(
        &mut self,
        cx: &mut Context<'_>,
        of: TopicPartition,
        hint: RecoveryHint,
        of_image: bool,
    ) {
        let opening = self.opening.entry(of).or_default();
        (opening.hint, opening.of_image) = (hint, of_image);
        (opening.failed_ms, opening.told) = (None, false);
        self.to_open.push_back(of);
        self.open_next(cx);
    }

    /// Gives the helper threads the next logs to open.
    fn open_next(&mut self, cx: &mut Context<'_>) {
        while self.in_flight.len() < OPENS_MAX
            && let Some(of) = self.to_open.pop_front()
        {
            let Some(topic) = cx.world.topics.with_id(of.topic) else {
                // Its topic was deleted meanwhile.
                if self.opening.remove(&of).is_some_and(|opening| opening.of_image) {
                    self.changing -= 1;
                }
                continue;
            };
            let Some(opening) = self.opening.get_mut(&of) else { continue };
            if tiered::is_tiered(cx, of) {
                // A new replica has no files that would need recovery.
                let hint = RecoveryHint { clean: opening.of_image, ..opening.hint };
                self.withhold(cx, of, hint);
                continue;
            }
            let (hint, truncating) = (opening.hint, opening.truncating.take());
            let is_alone = self.in_flight.insert(of, None).is_none();
            assert!(is_alone, "only one helper thread works on a log at a time");
            // If a replica that has lost records became leader, the other replicas would truncate
            // their copies.
            let is_checked = !cx.shared.config.is_single_node();
            let expected = if is_checked { opening.promised_offset } else { 0 };
            let check = move |(log, report): (Log<LogMemory>, _)| match log.end_offset() {
                end if end < expected => Err(OpenError::RecordsLost { end, expected }),
                _ => Ok((log, report)),
            };
            let name = Arc::clone(&topic.name);
            let (_, config) = cx.world.settings_of(&topic.name.name);
            let mut disk = BlockingDisk(cx.shared.data.clone());
            let deleted = Arc::clone(&cx.shared.deleted_dirs);
            cx.spawn_unordered(move || {
                let opened = match truncating.map(|boxed| *boxed) {
                    Some((log, truncation)) => log.truncate(&mut disk, truncation),
                    None => open_or_replace(disk, &deleted, &name, of.index, config, hint)
                        .and_then(check),
                };
                Completion::LogOpened(of, Box::new(opened))
            });
        }
    }

    /// An attempt to open a log has ended.
    pub fn log_opened(&mut self, cx: &mut Context<'_>, of: TopicPartition, opened: Opened) {
        if let Some(Some(deleted)) = self.in_flight.remove(&of) {
            self.remove_dir(cx, &deleted, of.index);
        }
        self.open_next(cx);
        // The replica may have been taken from this node meanwhile.
        let Some(opening) = self.opening.get_mut(&of) else { return };
        let hint = opening.hint;
        if tiered::is_tiered(cx, of) {
            return self.withhold(cx, of, RecoveryHint { clean: false, ..hint });
        }
        let failed_ms =
            opened.as_ref().err().map(|error| tried_again_from(error, cx.core.steady_ms()));
        self.place_opened(cx, of, hint, opened);
        let Some(mut opening) = self.opening.remove(&of) else { return };
        if std::mem::take(&mut opening.of_image) {
            self.changing -= 1;
        }
        if failed_ms.is_some() && cx.world.topics.with_id(of.topic).is_some() {
            opening.failed_ms = failed_ms;
            self.opening.insert(of, opening);
        }
    }

    /// Retries the logs whose opening failed at or before `before_ms`.
    fn open_failed_again(&mut self, cx: &mut Context<'_>, before_ms: i64) {
        let topics = &cx.world.topics;
        // Keep the entry of a log that is still being opened, even if its topic was deleted.
        self.opening.retain(|of, opening| {
            opening.failed_ms.is_none() || topics.with_id(of.topic).is_some()
        });
        let is_due = |opening: &OpeningLog| opening.failed_ms.is_some_and(|at| at <= before_ms);
        let due: Vec<_> = self
            .opening
            .iter()
            .filter(|(_, opening)| is_due(opening))
            .map(|(of, opening)| (*of, opening.hint))
            .collect();
        for (of, hint) in due {
            self.open_log(cx, of, hint, false);
        }
    }

    /// After a commit, reports a failed log or removes a deleted one.
    pub fn after_commit(&mut self, cx: &mut Context<'_>, slot: Key) {
        let now_ms = cx.core.steady_ms();
        let Some(hosted) = cx.logs.get_mut(slot) else { return };
        let quiet = hosted.partition.log.ops_in_flight() == 0;
        if quiet && hosted.partition.log.is_failed() {
            hosted.files.clear();
        }
        if let (Some(&failure), None) = (hosted.partition.log.failure(), hosted.failed_ms) {
            hosted.failed_ms = Some(now_ms);
            let of = hosted.of;
            let known = cx.world.image.partition(of.topic, of.index);
            hosted.failed_epoch = known.map_or(0, |partition| partition.leader_epoch);
            self.outages.went_offline(cx, of, Cause::of_failure(&failure), &failure);
            cx.emit(Event::LogFailed(slot));
            cx.emit(Event::Resigned(slot));
        }
        let Some(hosted) = cx.logs.get_mut(slot) else { return };
        let log = &hosted.partition.log;
        match hosted.partition.requested_truncation() {
            _ if !quiet || log.is_cleaning() => {}
            _ if hosted.deleted => self.remove_log(cx, slot),
            Some(truncation) if !log.is_failed() && !cx.world.stopping => {
                self.truncate(cx, slot, truncation)
            }
            _ => {}
        }
    }

    /// Takes a follower's log out of service to truncate it. Its checkpoints are lowered first.
    /// Otherwise, after a crash, they would mark records as flushed that were written later and
    /// never flushed.
    fn truncate(&mut self, cx: &mut Context<'_>, slot: Key, truncation: Truncation) {
        let Some(mut hosted) = take_out(cx, slot, ErrorCode::NotLeaderOrFollower) else { return };
        let (Truncation::To(offset) | Truncation::RestartAt(offset)) = truncation;
        let ((of, mut end), log) = (hosted.report_offsets(), hosted.partition.log);
        let (partition, log_end) = (log.dir().display(), log.end_offset());
        match offset < end.high_watermark && log.size_bytes() > 0 {
            true => {
                let why = "the leader lacks them (an unclean election) or has deleted them";
                tracing::warn!(%partition, log_end, ?truncation, why, "dropping committed records")
            }
            false if cx.lines.allow() => {
                tracing::info!(%partition, log_end, ?truncation, "truncating to follow the leader")
            }
            false => {}
        }
        // `promised_offset` is checked if the truncation fails and the log is reopened. The leader
        // relies on everything that was durable here, which is more than this replica's high
        // watermark.
        let keeps_committed =
            matches!(truncation, Truncation::To(_)) && offset >= end.high_watermark;
        let promised_offset = if keeps_committed { offset.min(log.durable_offset()) } else { 0 };
        let hint = end.lower_to(offset);
        let truncating = Some(Box::new((log, truncation)));
        self.opening
            .insert(of, OpeningLog { hint, promised_offset, truncating, ..OpeningLog::default() });
        cx.post(0, Message::RecoveryPoints(vec![(of, end)]));
        cx.post(0, Message::SaveCheckpoints(AfterCheckpoint::Truncation(of)));
    }

    /// Continues a truncation after the checkpoint write. If that write failed, the log is only
    /// reopened, and its leader asks for the truncation again.
    pub fn checkpoints_saved(&mut self, cx: &mut Context<'_>, of: TopicPartition, is_saved: bool) {
        let Some(opening) = self.opening.get_mut(&of).filter(|it| it.truncating.is_some()) else {
            return;
        };
        if is_saved {
            self.to_open.push_back(of);
            self.open_next(cx);
        } else {
            (opening.truncating, opening.failed_ms) = (None, Some(cx.core.steady_ms()));
        }
    }

    /// Whether a failed log needs a new leader epoch before it reopens. With `durability=memory` it
    /// may have lost records that consumers saw, and new ones would reuse their offsets in that
    /// epoch. Only a single node has that durability, so its own controller is the active one.
    fn must_lead_again(&mut self, cx: &mut Context<'_>, slot: Key) -> bool {
        let Some(hosted) = cx.logs.get(slot) else { return false };
        let (partition, of) = (&hosted.partition, hosted.of);
        let has_lost = partition.has_exposed_unwritten() && !Bug::ReopenInSameEpoch.is_planted();
        if !has_lost || cx.world.leader_epoch(of.topic, of.index) > hosted.failed_epoch {
            return false;
        }
        // On a full disk the log would fail again, and each new epoch would use up the reserve.
        let message = BrokerMessage::LeadAgain(of, hosted.failed_epoch);
        if self.outages.has_space(cx) {
            cx.shared.cluster.tell_own_controller(message);
        }
        true
    }

    /// Reopens logs that failed at least `REOPEN_AFTER_MS` ago and have no operation in flight.
    pub fn reopen_failed_logs(&mut self, cx: &mut Context<'_>) {
        let before = cx.core.steady_ms() - REOPEN_AFTER_MS;
        let due = |hosted: &Hosted| {
            hosted.failed_ms.is_some_and(|at| at <= before)
                && hosted.partition.log.ops_in_flight() == 0
                && !hosted.partition.log.is_cleaning()
                && !hosted.deleted
                // A failed flush is never retried, because the kernel may have dropped the dirty
                // pages. Only a restart reopens such a log.
                && !hosted.partition.log.failure().is_some_and(|failure| failure.is_flush())
        };
        let slots: Vec<Key> = cx.logs.keys().collect();
        for slot in slots {
            if !cx.logs.get(slot).is_some_and(due) || self.must_lead_again(cx, slot) {
                continue;
            }
            let Some(hosted) = take_out(cx, slot, ErrorCode::KafkaStorageError) else { continue };
            let log = &hosted.partition.log;
            let hint = RecoveryHint {
                clean: false,
                cleaner_offset: log.cleaner_offset(),
                recovery_point: log.recovery_point(),
                log_start: log.log_start_offset(),
                high_watermark: hosted.partition.high_watermark(),
            };
            let opening = self.opening.entry(hosted.of).or_default();
            opening.promised_offset = log.durable_offset();
            opening.leader = hosted.partition.into_leader();
            self.open_log(cx, hosted.of, hint, false);
        }
        self.open_failed_again(cx, before);
    }

    /// Handles a topic's deletion. Each of its logs is removed once it has no operation in flight.
    pub fn drop_topic(&mut self, cx: &mut Context<'_>, id: Uuid) {
        let Some(topic) = cx.world.topics.remove(id) else { return };
        if let Some(counts) = cx.counters.apart.remove(&id) {
            cx.counters.gone.add(&counts);
        }
        for (index, place) in (0..).zip(&topic.places) {
            self.drop_log(cx, &topic.name, index, *place, ErrorCode::UnknownTopicOrPartition);
        }
    }

    /// A reassignment has taken a replica from this node.
    fn drop_replica(&mut self, cx: &mut Context<'_>, of: TopicPartition, place: Place) {
        let topic = cx.world.topics.with_id(of.topic).map(|topic| Arc::clone(&topic.name));
        let (Some(topic), false) =
            (topic, matches!(place, Place::OtherShard(_) | Place::NoReplica))
        else {
            return;
        };
        self.opening.remove(&of);
        self.to_open.retain(|other| *other != of);
        self.drop_log(cx, &topic, of.index, place, ErrorCode::NotLeaderOrFollower);
        cx.world.set_place(of, Place::NoReplica);
    }

    /// Schedules a log for removal once it has no operation in flight. Requests that wait for the
    /// log fail with `code`.
    fn drop_log(
        &mut self,
        cx: &mut Context<'_>,
        topic: &Arc<TopicName>,
        index: i32,
        place: Place,
        code: ErrorCode,
    ) {
        let slot = match place {
            Place::OtherShard(_) | Place::NoReplica => return,
            Place::Leader(slot) | Place::Follower(slot) => slot,
            Place::Opening | Place::Failed => {
                self.changing += 1;
                return match self.in_flight.get_mut(&TopicPartition { topic: topic.id, index }) {
                    Some(deleted) => *deleted = Some(Arc::clone(topic)),
                    None => self.remove_dir(cx, topic, index),
                };
            }
        };
        let Some(hosted) = cx.logs.get_mut(slot) else { return };
        hosted.deleted = true;
        self.changing += 1;
        let mut advanced = Advanced::default();
        hosted.partition.fail(code, &mut advanced);
        cx.emit(Event::Advanced(slot, advanced));
        cx.emit(Event::Resigned(slot));
        cx.logs.touch(slot);
    }

    /// Removes a deleted log with nothing in flight.
    fn remove_log(&mut self, cx: &mut Context<'_>, slot: Key) {
        let Some(hosted) = cx.logs.remove(slot) else { return };

        cx.disk.handles.close_readers(slot);
        cx.counters.gone.add(&hosted.counts);
        match self.is_withheld(hosted.of) {
            true => Lifecycle::close_withheld(cx, hosted),
            false => self.remove_dir(cx, &hosted.partition.topic, hosted.of.index),
        }
    }

    fn remove_dir(&self, cx: &mut Context<'_>, topic: &TopicName, index: i32) {
        let dir = partition_dir(&topic.name, index);
        let marked = datadir::delete_dir(&topic.name, index, random_uuid());
        let deleted = Arc::clone(&cx.shared.deleted_dirs);
        cx.spawn(move || {
            deleted.remove(&dir, marked);
            Completion::LogRemoved
        });
    }

    /// A deleted partition's name may be used again.
    pub fn log_removed(&mut self) {
        self.changing -= 1;
    }

    /// Partitions of this shard without an open log: the directory is not clean with them, unless
    /// they were left closed in a clean state.
    pub fn unopened_logs(&self, cx: &Context<'_>) -> Vec<ClosedLog> {
        let topics = cx.world.topics.ids().filter_map(|id| cx.world.topics.with_id(id));
        let unopened = topics.flat_map(|topic| {
            let places = topic.places.iter().zip(0..);
            let unopened =
                places.filter(|(place, _)| matches!(place, Place::Opening | Place::Failed));
            unopened.map(|(_, index)| {
                let of = TopicPartition { topic: topic.name.id, index };
                let hint = self.opening.get(&of).map(|opening| opening.hint);
                let hint = hint.unwrap_or_default();
                let end = PartitionEnd::unopened(&topic.name.name, index, hint);
                ClosedLog { end, clean: hint.clean && self.is_withheld(of), history: None }
            })
        });
        unopened.collect()
    }

    /// Takes the checkpoint offsets of logs that could not be opened, unless they were already
    /// reported.
    pub fn take_unreported(&mut self, cx: &Context<'_>) -> Vec<(TopicPartition, PartitionEnd)> {
        let mut ends = Vec::new();
        let untold = self.opening.iter_mut().filter(|(_, it)| it.failed_ms.is_some() && !it.told);
        for (of, opening) in untold {
            let Some(topic) = cx.world.topics.with_id(of.topic) else { continue };
            opening.told = true;
            ends.push((*of, PartitionEnd::unopened(&topic.name.name, of.index, opening.hint)));
        }
        ends
    }
}

/// Removes a log from the table until it is reopened. Requests that wait for the log fail with
/// `code`.
fn take_out(cx: &mut Context<'_>, slot: Key, code: ErrorCode) -> Option<Hosted> {
    let mut hosted = cx.logs.remove(slot)?;
    let mut advanced = Advanced::default();
    hosted.partition.fail(code, &mut advanced);
    cx.disk.handles.close_readers(slot);
    cx.counters.apart.entry(hosted.of.topic).or_default().add(&hosted.counts);
    cx.emit(Event::Advanced(slot, advanced));
    cx.world.set_place(hosted.of, Place::Opening);
    Some(hosted)
}

/// Gives an open partition its role, leader epoch and replicas from the image. A coordinator lasts
/// for one leader epoch: another leader may have written to its log between two of them.
fn lead_or_follow(cx: &mut Context<'_>, slot: Key) {
    let Some(hosted) = cx.logs.get_mut(slot) else { return };
    let (of, partition) = (hosted.of, &mut hosted.partition);
    let Some(metadata) = cx.world.image.partition(of.topic, of.index) else { return };
    hosted.partition_epoch = metadata.partition_epoch;
    let (led, mut advanced) = (partition.is_leader(), Advanced::default());
    let in_sync_before = 1 + partition.followers().iter().filter(|it| it.is_in_sync).count();
    let has_changed = partition.apply_metadata(cx.shared.config.node_id, metadata, &mut advanced);
    let (leads, followed) = (partition.is_leader(), partition.followed());
    if leads && !has_changed {
        cx.counters.replication.isr_shrinks += u64::from(metadata.isr.len() < in_sync_before);
        cx.counters.replication.isr_expands += u64::from(metadata.isr.len() > in_sync_before);
    }
    // A leader that resumes with a reopened log has lost its coordinator.
    let is_new = has_changed || cx.world.place(of) != Some(Place::Leader(slot));
    cx.world.set_place(of, if leads { Place::Leader(slot) } else { Place::Follower(slot) });
    if has_changed && led {
        cx.emit(Event::Resigned(slot));
    }
    if let Some(leader) = followed.filter(|_| has_changed) {
        cx.emit(Event::Follow(of, leader));
    }
    if is_new && leads {
        cx.emit(Event::Elected(slot));
    }
    cx.emit(Event::Advanced(slot, advanced));
    cx.logs.touch(slot);
}

/// The failure time from which a retry is scheduled. Only disk errors may go away by themselves, so
/// all other errors get `NEVER_MS`.
fn tried_again_from(error: &OpenError, now_ms: i64) -> i64 {
    match error {
        OpenError::Disk { .. } => now_ms,
        _ => NEVER_MS,
    }
}

/// Opens a partition's log. If a directory with that name belongs to another topic, the directory
/// is removed if that topic was deleted. Otherwise it is renamed to `-stray`, as at startup.
fn open_or_replace(
    mut disk: BlockingDisk,
    deleted: &DeletedDirs,
    topic: &TopicName,
    index: i32,
    config: LogConfig,
    hint: RecoveryHint,
) -> Opened {
    let dir = partition_dir(&topic.name, index);
    let freed = deleted.free_name(&dir);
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

/// Logs what recovery found. `is_offline` means that the log is reopened after a failed write, so a
/// truncated tail is expected.
fn log_recovery(dir: &str, report: &RecoveryReport, is_offline: bool) {
    if let Some(cut) = report.cut.filter(|_| !is_offline) {
        let (offset, bytes, reason) = (cut.offset, cut.bytes, cut.reason);
        match report.is_loss() {
            true => tracing::warn!(
                partition = dir,
                offset,
                bytes,
                ?reason,
                "recovery truncated the log after its last valid batch"
            ),
            false => tracing::info!(
                partition = dir,
                offset,
                bytes,
                ?reason,
                "recovery trimmed unwritten space"
            ),
        }
    }
    if report.lost_below_recovery_point {
        tracing::error!(partition = dir, "flushed records are missing: check the disk");
    }
    if !report.removed_segments.is_empty() {
        let segments = &report.removed_segments;
        tracing::error!(
            partition = dir,
            ?segments,
            "recovery removed the segments after a corrupt batch"
        );
    }
}
