//! The share partitions of the logs that one shard leads, from their first fetch until the
//! leadership ends or nobody uses them.
//!
//! Invariants: a share partition has at most one request at the share coordinator. Every
//! acknowledgement is answered exactly once. When a share partition is dropped, its waiting fetches
//! are woken.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlog_api::fetch::FetchedPartition;
use ringlog_api::partitions::{OffsetLookup, OffsetLookupResult};
use ringlog_coordinators::share::partition::{DeliveryCounts, Refusal, SharePartition};
use ringlog_coordinators::share::session::{SessionMemory, ShareSession};
use ringlog_coordinators::share::state::{ShareKey, StateError, StateResult};
use ringlog_ids::ShardId;
use ringlog_metadata::group_config::{OffsetReset, ShareSettings};
use ringlog_metadata::{IsolationLevel, TopicPartition};
use ringlog_metrics::shares::ShareMetrics;
use ringlog_partition::slab::{LogKey, SharePartitionKey, ShareRequestKey, Slab, next_key};
use ringlog_partition::topics::PartitionLocation;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::list_offsets::{EARLIEST, LATEST};
use rustc_hash::FxHashMap;

use super::memory::ShareMemoryByClient;
use super::share_partition::{
    BROKEN, DeadLetterError, DeadLetterState, DiskRead, LocalSharePartition, ShareInitStage,
    ShareRequestEntryId,
};
use crate::context::Context;
use crate::message::event::ShareEvent;
use crate::message::share::{AcquireAttempt, ShareMessage, SharePartitionChange};
use crate::requests::fetch::PendingFetches;
use crate::requests::offsets::OffsetLookups;

/// The memory of a share partition without its group's id and its state machine, in bytes.
const SHARE_PARTITION_BYTES: usize = 1 << 10;
/// After how many milliseconds without a fetch a share partition is dropped from memory.
const IDLE_MS: i64 = 60_000;
/// The shortest time between two searches for locks that have run out, in milliseconds. A search
/// looks at every share partition.
const EXPIRY_INTERVAL_MS: i64 = 50;

/// After how many ticks with failures, dead letters are reported as stuck. A new topic or a new
/// leader needs less time.
const STUCK_TICKS: u32 = 10;

const NOT_LEADER: Refusal = (ErrorCode::NotLeaderOrFollower, "");

/// The share partitions of one shard.
#[derive(Default)]
pub struct SharePartitions {
    all: Slab<SharePartitionKey, LocalSharePartition>,
    /// Their keys, by log and group.
    by_log: FxHashMap<LogKey, BTreeMap<Arc<str>, SharePartitionKey>>,
    /// No lock runs out before this time on the steady clock, in milliseconds.
    expiry_ms: Option<i64>,
    /// The share partitions that wait for their turn to write dead letters.
    with_letters: VecDeque<SharePartitionKey>,
    tally: DeliveryCounts,
    state_errors: u64,
    /// Who holds the memory of these share partitions, and of this shard's share sessions.
    pub holders: ShareMemoryByClient,
}

/// The log of a partition that this shard leads.
fn log_key_of(cx: &Context<'_>, topic_partition: TopicPartition) -> Result<LogKey, ErrorCode> {
    match cx.metadata.location(topic_partition) {
        Some(PartitionLocation::Leader(log_key)) if cx.logs.live(log_key).is_some() => {
            let partition = cx.logs.get(log_key).expect("it was just found").partition();
            if partition.log.is_failed() {
                Err(ErrorCode::KafkaStorageError)
            } else {
                partition.check_epoch(-1).map(|()| log_key)
            }
        }
        Some(PartitionLocation::Failed) => Err(ErrorCode::KafkaStorageError),
        Some(_) => Err(ErrorCode::NotLeaderOrFollower),
        None => Err(ErrorCode::UnknownTopicOrPartition),
    }
}

/// What a client is told when a request to the share coordinator has failed with this error.
fn for_client(code: ErrorCode) -> ErrorCode {
    use ErrorCode::*;
    match code {
        FencedLeaderEpoch | FencedStateEpoch => NotLeaderOrFollower,
        GroupIdNotFound | UnknownTopicOrPartition => code,
        NotCoordinator
        | CoordinatorNotAvailable
        | CoordinatorLoadInProgress
        | RequestTimedOut
        | NetworkException => CoordinatorNotAvailable,
        _ => UnknownServerError,
    }
}

impl SharePartitions {
    /// Whether a share group reads this log.
    pub fn reads(&self, log_key: LogKey) -> bool {
        self.by_log.get(&log_key).is_some_and(|groups| !groups.is_empty())
    }

    fn find(&self, log_key: LogKey, group: &str) -> Option<SharePartitionKey> {
        self.by_log.get(&log_key)?.get(group).copied()
    }

    /// The share partition of a session's group. One that is not in memory begins to load.
    fn find_or_load(
        &mut self,
        cx: &mut Context<'_>,
        ShareSession { group, client, .. }: &ShareSession,
        settings: ShareSettings,
        topic_partition: TopicPartition,
    ) -> Result<SharePartitionKey, ErrorCode> {
        let log_key = log_key_of(cx, topic_partition)?;
        if let Some(key) = self.find(log_key, group) {
            return Ok(key);
        }
        let mut memory = self.holders.holding(cx, client);
        if !memory.try_set(SHARE_PARTITION_BYTES + group.len()) {
            self.holders.refused(cx, client);
            return Err(ErrorCode::UnknownServerError);
        }
        let key = next_key(&mut self.all);
        let mut share_partition = LocalSharePartition {
            key,
            name: ShareKey {
                group: Arc::clone(group),
                topic: topic_partition.topic,
                partition: topic_partition.index,
            },
            log_key,
            leader_epoch: cx.logs.get(log_key).map_or(-1, |it| it.partition().leader_epoch),
            settings,
            stage: ShareInitStage::Loading,
            queue: VecDeque::new(),
            is_woken: false,
            is_backlog_awaited: false,
            unconfirmed: VecDeque::new(),
            disk_read: DiskRead::None,
            is_stalled: false,
            visited_ms: cx.reactor.steady_ms(),
            dead_letter_state: DeadLetterState::Idle,
            dead_letter_error: None,
            oversized_letters: Vec::new(),
            memory,
        };
        share_partition.load(cx);
        self.by_log.entry(log_key).or_default().insert(Arc::clone(group), key);
        Ok(self.all.insert(share_partition))
    }

    /// Drops a share partition. Its unconfirmed acknowledgements fail with `refusal`.
    fn remove(&mut self, cx: &mut Context<'_>, key: SharePartitionKey, refusal: Refusal) {
        let Some(share_partition) = self.all.remove(key) else { return };
        if let Some(groups) = self.by_log.get_mut(&share_partition.log_key) {
            groups.remove(&share_partition.name.group);
            if groups.is_empty() {
                self.by_log.remove(&share_partition.log_key);
            }
        }
        for (_, entry_id) in &share_partition.unconfirmed {
            entry_id.acknowledged(cx, Some(refusal));
        }
        for entry_id in &share_partition.queue {
            entry_id.wake(cx);
        }
    }

    /// Does what a change of a share partition may have made due.
    pub fn settle(&mut self, cx: &mut Context<'_>, key: SharePartitionKey) {
        let Some(share_partition) = self.all.get_mut(key) else { return };
        // An acknowledgement does not wait for the tick.
        if !share_partition.is_stalled || !share_partition.unconfirmed.is_empty() {
            share_partition.write(cx);
        }
        share_partition.wake_first(cx);
        if let ShareInitStage::Ready(machine) = &share_partition.stage {
            self.expiry_ms = self.expiry_ms.into_iter().chain(machine.expiry_ms()).min();
            share_partition
                .memory
                .set(SHARE_PARTITION_BYTES + share_partition.name.group.len() + machine.bytes());
        }
        if matches!(share_partition.dead_letter_state, DeadLetterState::Idle) {
            match share_partition.letters(cx, 1).map(|due| due.is_empty()) {
                Some(false) => {
                    share_partition.dead_letter_state = DeadLetterState::Busy;
                    self.with_letters.push_back(key);
                    cx.emit(ShareEvent::DeadLettersDue);
                }
                Some(true) => share_partition.dead_letter_error = None,
                None => {}
            }
        }
    }

    /// The share partition whose turn it is to write dead letters.
    pub fn next_with_letters(&mut self) -> Option<&mut LocalSharePartition> {
        let mut keys = std::iter::from_fn(|| self.with_letters.pop_front());
        let key = keys.find(|key| self.all.get(*key).is_some())?;
        self.all.get_mut(key)
    }

    /// The batch of letters for these offsets was too large, so a smaller one is tried at once.
    pub fn shrink_letters(
        &mut self,
        cx: &mut Context<'_>,
        key: SharePartitionKey,
        offsets: Vec<i64>,
    ) {
        let Some(share_partition) = self.all.get_mut(key) else { return };
        share_partition.oversized_letters = offsets;
        share_partition.dead_letter_state = DeadLetterState::Idle;
        self.settle(cx, key);
    }

    /// The dead letters for these offsets are written, or their write has failed for this reason.
    pub fn letters_written(
        &mut self,
        cx: &mut Context<'_>,
        key: SharePartitionKey,
        result: Result<Vec<i64>, DeadLetterError>,
    ) {
        self.tally.dead_lettered += result.as_ref().map_or(0, Vec::len) as u64;
        let Some(share_partition) = self.all.get_mut(key) else { return };
        share_partition.oversized_letters = Vec::new();
        match result {
            Ok(offsets) => {
                share_partition.call(cx, |machine, _| machine.letters_done(&offsets));
                share_partition.dead_letter_state = DeadLetterState::Idle;
                share_partition.dead_letter_error = None;
                self.settle(cx, key);
            }
            Err(why) => share_partition.dead_letter_state = DeadLetterState::Paused(why),
        }
    }

    /// The group of a share partition whose dead letters keep failing, with the reason.
    pub fn stuck_letters(&self) -> Option<(String, String)> {
        self.all.keys().find_map(|key| {
            let share_partition = self.all.get(key)?;
            let (why, ticks) = share_partition.dead_letter_error.as_ref()?;
            (*ticks >= STUCK_TICKS).then(|| (share_partition.name.group.to_string(), why.clone()))
        })
    }

    /// Applies a change that a member has sent from shard `from`.
    pub fn change(
        &mut self,
        cx: &mut Context<'_>,
        from: ShardId,
        session: &ShareSession,
        settings: ShareSettings,
        topic_partition: TopicPartition,
        change: SharePartitionChange,
    ) {
        let found = log_key_of(cx, topic_partition).and_then(|log_key| {
            self.find(log_key, &session.group).ok_or(ErrorCode::UnknownTopicOrPartition)
        });
        let (key, share_partition) = match (found, &change) {
            (Ok(key), _) => (key, self.all.get_mut(key).expect("the index is current")),
            (Err(code), &SharePartitionChange::Acknowledge { request, entry, .. }) => {
                return ShareRequestEntryId { shard: from, request, entry }
                    .acknowledged(cx, Some((code, "")));
            }
            (Err(_), _) => return,
        };
        share_partition.settings = settings;
        match change {
            // The group may have been empty, and its offset may have been reset meanwhile.
            SharePartitionChange::Join if share_partition.is_at_rest() => share_partition.load(cx),
            SharePartitionChange::Join => {}
            SharePartitionChange::Release => {
                share_partition
                    .run(cx, &mut self.tally, |it, turn| it.release_session(turn, &session.holder));
            }
            SharePartitionChange::Acknowledge { request, entry, acknowledgements } => {
                let entry_id = ShareRequestEntryId { shard: from, request, entry };
                let write = share_partition.run(cx, &mut self.tally, |machine, turn| {
                    let write =
                        machine.acknowledge(turn, &session.holder.member, &acknowledgements)?;
                    Ok(Some(write).filter(|write| !machine.is_stored(*write)))
                });
                let not_held = (ErrorCode::InvalidRecordState, "The member holds no records.");
                let is_broken = matches!(share_partition.stage, ShareInitStage::Broken { .. });
                match write.unwrap_or(Err(if is_broken { BROKEN } else { not_held })) {
                    Ok(Some(write)) => share_partition.unconfirmed.push_back((write, entry_id)),
                    response => entry_id.acknowledged(cx, response.err()),
                }
            }
        }
        self.settle(cx, key);
    }

    /// Lets a fetch from shard `from` acquire records, or puts it into the queues.
    pub fn visit(
        &mut self,
        cx: &mut Context<'_>,
        fetches: &mut PendingFetches,
        from: ShardId,
        settings: ShareSettings,
        mut visit: AcquireAttempt,
    ) {
        let AcquireAttempt { request, session, budget, portions } = &mut visit;
        let mut visited = Vec::new();
        let mut changed = Vec::new();
        for (at, portion) in portions.iter_mut().enumerate() {
            if budget.is_full() {
                break;
            } else if budget.stops_for_disk() && portion.queue.is_none() {
                continue;
            }
            let entry_id =
                ShareRequestEntryId { shard: from, request: *request, entry: portion.entry };
            match self.find_or_load(cx, session, settings, portion.topic_partition) {
                Ok(key) => {
                    let share_partition = self.all.get_mut(key).expect("it was just found");
                    share_partition.settings = settings;
                    share_partition.visited_ms = cx.reactor.steady_ms();
                    if share_partition.stage.error().is_none()
                        && share_partition.queue.front().is_none_or(|first| *first == entry_id)
                    {
                        share_partition.is_woken = false;
                        let holder = &session.holder;
                        if share_partition.deliver(
                            cx,
                            fetches,
                            &mut self.tally,
                            holder,
                            budget,
                            portion,
                        ) {
                            changed.push(key);
                        }
                    }
                    let is_loading = matches!(share_partition.stage, ShareInitStage::Loading)
                        && !share_partition.is_stalled;
                    if is_loading && portion.is_first && budget.is_slow {
                        budget.awaits_disk = true;
                        share_partition.is_backlog_awaited = true;
                    }
                    if let Some(code) = share_partition.stage.error() {
                        // After a panic, nobody holds the records that this visit has acquired.
                        portion.error = code;
                        portion.acquired = vec![];
                        portion.slices = vec![];
                    }
                    visited.push((at, key, entry_id));
                }
                Err(code) => portion.error = code,
            }
            if !portion.error.is_none() {
                budget.bytes_missing = 0;
            }
        }
        for (at, key, entry_id) in visited {
            let (portion, Some(share_partition)) = (&mut portions[at], self.all.get_mut(key))
            else {
                continue;
            };
            portion.awaits_backlog = budget.is_satisfied()
                && !budget.is_served()
                && portion.error.is_none()
                && share_partition.may_have_backlog(cx);
            share_partition.is_backlog_awaited |= portion.awaits_backlog;
            let waits = !budget.is_satisfied() || portion.awaits_backlog;
            let mut is_queued = portion.queue == Some(key);
            // A fetch that has got records lets the others go first.
            if is_queued && (!waits || !portion.acquired.is_empty()) {
                share_partition.leave(from, entry_id.request);
                changed.push(key);
                is_queued = false;
            }
            if !is_queued && waits {
                share_partition.queue.push_back(entry_id);
            }
            portion.queue = waits.then_some(key);
        }
        cx.post(from, ShareMessage::Visited(visit).into());
        for key in changed {
            self.settle(cx, key);
        }
    }

    /// Takes a fetch, given by its shard and key, out of these queues.
    pub fn leave(
        &mut self,
        cx: &mut Context<'_>,
        shard: ShardId,
        request: ShareRequestKey,
        queues: &[SharePartitionKey],
    ) {
        for key in queues {
            if let Some(share_partition) = self.all.get_mut(*key) {
                share_partition.leave(shard, request);
                share_partition.wake_first(cx);
            }
        }
    }

    /// The share coordinator has answered the request of this share partition.
    pub fn state_answered(
        &mut self,
        cx: &mut Context<'_>,
        offsets: &mut OffsetLookups,
        key: SharePartitionKey,
        result: StateResult,
    ) {
        let Some(share_partition) = self.all.get_mut(key) else { return };
        let error = result.as_ref().err().map(|error| for_client(error.code));
        share_partition.is_stalled = error == Some(ErrorCode::CoordinatorNotAvailable);
        if let Err(error) = &result {
            self.state_errors += 1;
            log_failure(cx, share_partition, error);
        }
        match (&share_partition.stage, result) {
            (ShareInitStage::Broken { .. }, _) => {}
            (ShareInitStage::Ready(_), _) if error.is_none() || share_partition.is_stalled => {
                let ended =
                    share_partition.call(cx, |machine, _| machine.end_write(error.is_none()));
                let Some(ended) = ended else { return };
                let why = "The share coordinator is not available. The outcome is unknown.";
                while let Some(&(write, entry_id)) = share_partition.unconfirmed.front()
                    && write <= ended
                {
                    share_partition.unconfirmed.pop_front();
                    entry_id.acknowledged(cx, error.map(|code| (code, why)));
                }
            }
            (ShareInitStage::Ready(_), _) => {
                let why = "The group's offsets were changed, or the partition has a new leader.";
                return self.remove(cx, key, error.map_or(NOT_LEADER, |code| (code, why)));
            }
            // Java's consumer would throw COORDINATOR_NOT_AVAILABLE from `poll`.
            (_, Err(_)) => {
                share_partition.stage =
                    ShareInitStage::Failed(error.filter(|_| !share_partition.is_stalled))
            }
            (_, Ok(state)) if state.start_offset >= 0 => {
                share_partition.start(cx, || SharePartition::load(&state));
            }
            (_, Ok(state)) => seek(cx, offsets, share_partition, state.state_epoch),
        }
        self.settle(cx, key);
    }

    /// The search for the first start offset of this share partition has ended.
    pub fn start_found(
        &mut self,
        cx: &mut Context<'_>,
        key: SharePartitionKey,
        found: OffsetLookupResult,
    ) {
        let Some(share_partition) = self.all.get_mut(key) else { return };
        let ShareInitStage::Seeking { state_epoch, end } = share_partition.stage else {
            return;
        };
        let start = if found.offset >= 0 { found.offset } else { end };
        let wants_old_records = share_partition.settings.auto_offset_reset != OffsetReset::Latest;
        share_partition.stage = match found.error {
            ErrorCode::None
                if wants_old_records && share_partition.may_come_back(cx, start - 1) =>
            {
                ShareInitStage::Failed(None)
            }
            ErrorCode::None => {
                ShareInitStage::Ready(Box::new(SharePartition::starting_at(state_epoch, start)))
            }
            code @ ErrorCode::CorruptMessage => ShareInitStage::Failed(Some(code)),
            _ => ShareInitStage::Failed(None),
        };
        self.settle(cx, key);
    }

    /// A read from the disk that began at offset `from` has ended.
    pub fn read_done(
        &mut self,
        cx: &mut Context<'_>,
        key: SharePartitionKey,
        from: i64,
        fetched: Box<FetchedPartition>,
    ) {
        if let Some(share_partition) = self.all.get_mut(key) {
            share_partition.read_done(from, fetched);
            // After a read without batches, a fetch would only repeat it. The tick wakes that one.
            if matches!(share_partition.disk_read, DiskRead::Done { .. }) {
                if matches!(share_partition.dead_letter_state, DeadLetterState::Reading) {
                    share_partition.dead_letter_state = DeadLetterState::Idle;
                }
                self.settle(cx, key);
            }
        }
    }

    /// The log `log_key` may have more to read.
    pub fn log_changed(&mut self, cx: &mut Context<'_>, log_key: LogKey) {
        for key in self.by_log.get(&log_key).into_iter().flat_map(BTreeMap::values) {
            self.all.get_mut(*key).expect("the index is current").wake_first(cx);
        }
    }

    /// This broker no longer leads the log `log_key`.
    pub fn resigned(&mut self, cx: &mut Context<'_>, log_key: LogKey) {
        for key in self.by_log.remove(&log_key).unwrap_or_default().into_values() {
            self.remove(cx, key, NOT_LEADER);
        }
    }

    /// When the next lock may run out.
    pub fn deadline(&self, cx: &Context<'_>) -> Option<Instant> {
        let wait_ms = u64::try_from(self.expiry_ms? - cx.reactor.steady_ms()).unwrap_or(0);
        Some(cx.reactor.now() + Duration::from_millis(wait_ms))
    }

    /// Releases the records whose locks have run out.
    pub fn expire_locks(&mut self, cx: &mut Context<'_>) {
        let now_ms = cx.reactor.steady_ms();
        if self.expiry_ms.take_if(|at| *at <= now_ms).is_none() {
            return;
        }
        for key in self.all.keys().collect::<Vec<_>>() {
            let Some(share_partition) = self.all.get_mut(key) else { continue };
            let ShareInitStage::Ready(machine) = &share_partition.stage else { continue };
            let Some(at) = machine.expiry_ms() else { continue };
            if at <= now_ms {
                share_partition.run(cx, &mut self.tally, SharePartition::expire);
            }
            self.settle(cx, key);
        }
        self.expiry_ms = self.expiry_ms.map(|at| at.max(now_ms + EXPIRY_INTERVAL_MS));
    }

    /// Repeats what has failed, and frees what nobody uses. Call it once a second.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        let now_ms = cx.reactor.steady_ms();
        for key in self.all.keys().collect::<Vec<_>>() {
            let Some(share_partition) = self.all.get_mut(key) else { continue };
            if let DiskRead::Done { is_used, .. } = &mut share_partition.disk_read
                && !std::mem::take(is_used)
            {
                share_partition.disk_read = DiskRead::None;
            }
            let has_failed = matches!(share_partition.stage, ShareInitStage::Failed(_));
            let is_idle = share_partition.visited_ms < now_ms - IDLE_MS
                && share_partition.is_at_rest()
                && matches!(share_partition.dead_letter_state, DeadLetterState::Idle);
            let may_retry = match share_partition.stage {
                ShareInitStage::Broken { until_ms } => until_ms <= now_ms,
                _ => false,
            };
            if may_retry || (share_partition.queue.is_empty() && (has_failed || is_idle)) {
                self.remove(cx, key, NOT_LEADER);
            } else if has_failed {
                share_partition.load(cx);
            } else {
                share_partition.write(cx);
                // Stuck letters cause no write, so only a load tells of a reset or a deletion.
                let ticks =
                    share_partition.dead_letter_error.as_ref().map_or(0, |(_, ticks)| *ticks);
                if ticks % STUCK_TICKS == STUCK_TICKS - 1 && share_partition.is_at_rest() {
                    share_partition.load(cx);
                }
                share_partition.retry_dead_letters();
                log_stuck_letters(cx, share_partition);
                self.settle(cx, key);
            }
        }
    }

    /// How many share partitions cannot reach their share coordinator.
    pub fn stalled(&self) -> usize {
        self.all.keys().filter(|key| self.all.get(*key).is_some_and(|it| it.is_stalled)).count()
    }

    /// The metrics.
    pub fn metrics(&self, cx: &Context<'_>) -> ShareMetrics {
        let in_flight = self.all.keys().filter_map(|key| match &self.all.get(key)?.stage {
            ShareInitStage::Ready(machine) => {
                Some(machine.in_flight().end - machine.in_flight().start)
            }
            _ => None,
        });
        ShareMetrics {
            records: self.tally,
            partitions: self.all.len() as u64,
            in_flight: in_flight.fold(0, i64::saturating_add) as u64,
            state_errors: self.state_errors,
            sessions: if cx.metadata.shard == ShardId::FIRST {
                cx.shared.share_sessions.count() as u64
            } else {
                0
            },
        }
    }
}

/// Begins the search for the offset that `share.auto.offset.reset` chooses.
fn seek(
    cx: &mut Context<'_>,
    offsets: &mut OffsetLookups,
    share_partition: &mut LocalSharePartition,
    state_epoch: i32,
) {
    let end = cx.logs.get(share_partition.log_key).map_or(0, |it| it.partition().high_watermark());
    share_partition.stage = ShareInitStage::Seeking { state_epoch, end };
    let lookup = OffsetLookup {
        entry: 0,
        topic_partition: share_partition.of(),
        leader_epoch: share_partition.leader_epoch,
        timestamp: match share_partition.settings.auto_offset_reset {
            OffsetReset::Earliest => EARLIEST,
            OffsetReset::Latest => LATEST,
            OffsetReset::ByDuration(ms) => {
                cx.reactor.wall_time().millis().saturating_sub(ms).max(0)
            }
        },
        isolation: IsolationLevel::Uncommitted,
        is_for_any_replica: false,
        timeout: None,
    };
    offsets.find_for_share(cx, share_partition.key, lookup, share_partition.log_key);
}

fn log_failure(
    cx: &mut Context<'_>,
    share_partition: &LocalSharePartition,
    StateError { code, message }: &StateError,
) {
    if cx.log_limiter.allow() {
        let topic =
            cx.metadata.topics.with_id(share_partition.name.topic).map_or("", |it| &it.name.name);
        let group: String = share_partition.name.group.chars().take(200).collect();
        let action =
            if let ShareInitStage::Ready(_) = share_partition.stage { "write" } else { "read" };
        let partition = share_partition.name.partition;
        let why = message.as_deref().unwrap_or_default();
        let line = format!("cannot {action} a share partition's state");
        tracing::warn!(group, topic, partition, %code, why, "{line}");
    }
}

/// Warns when dead letters have become stuck, and then once a minute.
fn log_stuck_letters(cx: &mut Context<'_>, share_partition: &LocalSharePartition) {
    if let Some((why, ticks)) = &share_partition.dead_letter_error
        && ticks % 60 == STUCK_TICKS
        && cx.log_limiter.allow()
    {
        let group: String = share_partition.name.group.chars().take(200).collect();
        tracing::warn!(group, why, "cannot write dead letters, so their records wait");
    }
}
