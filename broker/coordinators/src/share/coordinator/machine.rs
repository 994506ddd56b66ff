//! The share coordinator's requests and timers.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use ringlog_metadata::internal_topics::CoordinatorKind;
use ringlog_wire::records::share::ShareRecord;
use ringlog_wire::{ErrorCode, Uuid};

use super::batches::StateBatches;
use super::stored::{ShareStateUpdate, StoredShareState, key_of, tombstone};
use crate::memory::{AllocationPurpose, CoordinatorMemory, MemoryMeter};
use crate::share::state::{
    NO_START_OFFSET, ShareKey, StateBatch, StateError, StateRequest, StateResult, StoredState,
};
use crate::{ClockReadings, TopicsView};

/// The most state batches of one share partition. Each takes 20 bytes in a snapshot, which must fit
/// into the 1 MiB that an Apache broker allows for a batch of records.
pub(super) const BATCHES_MAX: usize = 50_000;
/// How many batches are counted for every share partition. It can use them when the memory is
/// full, so other groups cannot stop its acknowledgements.
pub(super) const BATCHES_RESERVED: usize = 32;
/// The bytes that a share partition takes besides its batches and its group id.
const ENTRY_BYTES: usize = 200;
/// The timer writes no further record once it has this many bytes, and goes on in its next step.
const UPKEEP_BYTES: usize = 512 << 10;
/// An epoch in a request that is not to be checked.
const ANY_EPOCH: i32 = -1;

/// The `share.coordinator.*` settings.
#[derive(Clone, Copy, Debug)]
pub struct ShareCoordinatorConfig {
    /// How many updates follow a snapshot before the next one is written.
    pub updates_per_snapshot: u32,
    /// How often the log is pruned, in milliseconds.
    pub prune_interval_ms: i64,
    /// How often share partitions without a recent snapshot get one, in milliseconds.
    pub cold_snapshot_interval_ms: i64,
}

/// What a step of the coordinator needs to know.
#[derive(Clone, Copy)]
pub struct ShareCoordinatorContext<'a> {
    /// What time it is.
    pub clock: ClockReadings,
    /// The offset that the step's first record gets.
    pub end_offset: i64,
    /// The topics.
    pub topics: &'a dyn TopicsView,
}

/// What the timer has decided.
#[derive(Debug, Default)]
pub struct MaintenanceActions {
    /// The records to append.
    pub records: Vec<ShareRecord>,
    /// The log may start at this offset, once all of its present records and these are durable.
    pub prune_before: Option<i64>,
}

/// The record that a request has caused, and its response.
type Served = Result<(Option<ShareRecord>, StoredState), StateError>;

/// The coordinator of one partition of `__share_group_state`.
#[derive(Debug)]
pub struct ShareCoordinator {
    config: ShareCoordinatorConfig,
    pub(super) states: BTreeMap<ShareKey, StoredShareState>,
    pub(super) meter: MemoryMeter,
    /// The log end offset after the last round of cold snapshots. A snapshot below it is cold.
    cold_below: i64,
    /// When the next round of cold snapshots is due, on the steady clock.
    cold_at_ms: i64,
    /// When the log is pruned next, on the steady clock.
    prune_at_ms: i64,
}

fn refusal(code: ErrorCode, message: &str) -> StateError {
    StateError { code, message: Some(message.into()) }
}

fn out_of_memory() -> StateError {
    refusal(ErrorCode::CoordinatorNotAvailable, "The share coordinator has no memory left.")
}

fn uninitialized(operation: &str) -> StateError {
    let message = format!("{operation} operation on uninitialized share partition not allowed.");
    refusal(ErrorCode::InvalidRequest, &message)
}

fn check_leader_epoch(stored: &StoredShareState, epoch: i32) -> Result<(), StateError> {
    if epoch != ANY_EPOCH && epoch < stored.leader_epoch {
        let message = "The leader epoch in the request is older than the epoch on the broker.";
        return Err(refusal(ErrorCode::FencedLeaderEpoch, message));
    }
    Ok(())
}

fn check_state_epoch(epoch: i32, allowed: RangeInclusive<i32>) -> Result<(), StateError> {
    if epoch != ANY_EPOCH && !allowed.contains(&epoch) {
        let message = "The share coordinator rejected the request because the share-group state \
                       epoch did not match.";
        return Err(refusal(ErrorCode::FencedStateEpoch, message));
    }
    Ok(())
}

fn check_exists(env: ShareCoordinatorContext<'_>, key: &ShareKey) -> Result<(), StateError> {
    if env.topics.with_id(key.topic).is_none_or(|(_, partitions)| partitions <= key.partition) {
        let message = "This server does not host this topic-partition.";
        return Err(refusal(ErrorCode::UnknownTopicOrPartition, message));
    }
    Ok(())
}

/// The bytes of memory that are counted for a share partition with so many batches.
pub(super) fn weight(key: &ShareKey, batches: usize) -> usize {
    ENTRY_BYTES + key.group.len() + batches.max(BATCHES_RESERVED) * size_of::<StateBatch>()
}

impl ShareCoordinator {
    /// An empty coordinator, ready to replay its log.
    pub fn new(config: ShareCoordinatorConfig, memory: &CoordinatorMemory) -> ShareCoordinator {
        ShareCoordinator {
            config,
            states: BTreeMap::new(),
            meter: MemoryMeter::new(CoordinatorKind::Shares, memory),
            cold_below: 0,
            cold_at_ms: i64::MAX,
            prune_at_ms: i64::MAX,
        }
    }

    /// The approximate memory use, in bytes.
    pub fn bytes(&self) -> usize {
        self.meter.bytes()
    }

    /// Applies the record at `offset` of the log. A pruned log can begin with updates whose
    /// snapshot is gone. A later snapshot or tombstone replaces what they build.
    pub fn replay(&mut self, record: ShareRecord, offset: i64) {
        match record {
            ShareRecord::ShareSnapshot { key, value: Some(value) } => {
                self.change(&key_of(key), offset, |it| it.replace(&value, offset));
            }
            ShareRecord::ShareSnapshot { key, value: None } => drop(self.remove(&key_of(key))),
            ShareRecord::ShareUpdate { key, value: Some(value) } => {
                self.change(&key_of(key), offset, |it| it.apply(&mut ShareStateUpdate::of(&value)));
            }
            ShareRecord::ShareUpdate { value: None, .. } | ShareRecord::Unknown { .. } => {}
        }
    }

    /// Ends the replay, and starts the timers.
    pub fn loaded(&mut self, env: ShareCoordinatorContext<'_>) {
        self.meter.loaded();
        self.cold_below = env.end_offset;
        self.cold_at_ms = env.clock.now_ms + self.config.cold_snapshot_interval_ms;
        self.prune_at_ms = env.clock.now_ms + self.config.prune_interval_ms;
    }

    /// Changes a share partition's state, which the record at `offset` creates if there is none.
    fn change<T>(
        &mut self,
        key: &ShareKey,
        offset: i64,
        how: impl FnOnce(&mut StoredShareState) -> T,
    ) -> T {
        let stored = self.states.entry(key.clone()).or_insert_with(|| {
            self.meter.insert(&key.group, weight(key, 0));
            StoredShareState::empty(offset)
        });
        let before = weight(key, stored.batches.len());
        let result = how(stored);
        self.meter.resize(&key.group, before, weight(key, stored.batches.len()));
        result
    }

    /// Removes a share partition. Returns its tombstone if it had a state.
    fn remove(&mut self, key: &ShareKey) -> Option<ShareRecord> {
        self.meter.remove(&key.group, weight(key, self.states.remove(key)?.batches.len()));
        Some(tombstone(key))
    }

    /// Handles a request. The response may be sent once the record, if there is one, and all
    /// earlier records are durable. The checks come in Kafka's order.
    pub fn request(
        &mut self,
        env: ShareCoordinatorContext<'_>,
        key: &ShareKey,
        request: StateRequest,
    ) -> (Option<ShareRecord>, StateResult) {
        let served = match request {
            _ if key.partition < 0 => {
                let message = "The partition id cannot be a negative number.";
                Err(refusal(ErrorCode::InvalidRequest, message))
            }
            StateRequest::Initialize { state_epoch, start_offset } => {
                self.initialize(env, key, state_epoch, start_offset)
            }
            StateRequest::Read { leader_epoch } => self.read(env, key, leader_epoch),
            StateRequest::Write(change) => self.write(env, key, change),
            StateRequest::Summary => check_exists(env, key).map(|()| {
                (None, self.states.get(key).unwrap_or(&StoredShareState::empty(0)).summary())
            }),
            StateRequest::Delete => {
                check_exists(env, key).map(|()| (self.remove(key), StoredState::default()))
            }
        };
        served.map_or_else(|error| (None, Err(error)), |(record, state)| (record, Ok(state)))
    }

    /// Unlike Kafka's, the snapshot keeps the leader epoch. Otherwise pruning would lift the fence.
    fn initialize(
        &mut self,
        env: ShareCoordinatorContext<'_>,
        key: &ShareKey,
        state_epoch: i32,
        start_offset: i64,
    ) -> Served {
        let known = self.states.get(key);
        known.map_or(Ok(()), |it| check_state_epoch(state_epoch, it.state_epoch..=i32::MAX))?;
        check_exists(env, key)?;
        if known.is_none() && !self.meter.admit(&key.group, AllocationPurpose::New, weight(key, 0))
        {
            return Err(out_of_memory());
        }
        let state_epoch = known.map_or(state_epoch, |it| it.state_epoch.max(state_epoch));
        let record = self.change(key, env.end_offset, |stored| {
            stored.state_epoch = state_epoch;
            stored.start_offset = start_offset;
            stored.delivery_complete_count = if start_offset == NO_START_OFFSET { -1 } else { 0 };
            stored.batches = StateBatches::default();
            stored.create_timestamp = env.clock.wall_time.millis();
            stored.snapshot(key, env.end_offset, env.clock.wall_time)
        });
        Ok((Some(record), StoredState::default()))
    }

    fn read(
        &mut self,
        env: ShareCoordinatorContext<'_>,
        key: &ShareKey,
        leader_epoch: i32,
    ) -> Served {
        let stored = self.states.get(key).ok_or_else(|| uninitialized("Read"))?;
        check_leader_epoch(stored, leader_epoch)?;
        check_exists(env, key)?;
        // The response of an Apache broker has neither the leader epoch nor the count.
        let state = StoredState {
            leader_epoch: 0,
            delivery_complete_count: -1,
            batches: stored.batches.as_slice().to_vec(),
            ..stored.summary()
        };
        if leader_epoch <= stored.leader_epoch {
            return Ok((None, state));
        }
        let update = ShareStateUpdate {
            leader_epoch,
            start_offset: stored.start_offset,
            delivery_complete_count: stored.delivery_complete_count,
            batches: StateBatches::default(),
        };
        Ok((Some(self.update(env, key, update)), state))
    }

    /// As in Kafka, a write raises neither epoch. Unlike in Kafka, a write that arrives late cannot
    /// move the start offset back, which would deliver finished records again.
    fn write(
        &mut self,
        env: ShareCoordinatorContext<'_>,
        key: &ShareKey,
        change: StoredState,
    ) -> Served {
        let stored = self.states.get(key).ok_or_else(|| uninitialized("Write"))?;
        check_leader_epoch(stored, change.leader_epoch)?;
        // Kafka accepts a higher epoch. But a leader has only the epoch that it has read, so a
        // higher one belongs to a group of the same id that was deleted since.
        check_state_epoch(change.state_epoch, stored.state_epoch..=stored.state_epoch)?;
        check_exists(env, key)?;
        let mut update = ShareStateUpdate {
            leader_epoch: stored.leader_epoch,
            start_offset: change.start_offset,
            delivery_complete_count: change.delivery_complete_count,
            batches: StateBatches::new(change.batches),
        };
        if update.start_offset != NO_START_OFFSET && update.start_offset < stored.start_offset {
            update.start_offset = stored.start_offset;
            update.delivery_complete_count = stored.delivery_complete_count;
        }
        self.check_capacity(key, stored, &mut update)?;
        Ok((Some(self.update(env, key, update)), StoredState::default()))
    }

    /// Refuses an update that would take a share partition beyond its limit or the memory.
    fn check_capacity(
        &self,
        key: &ShareKey,
        stored: &StoredShareState,
        update: &mut ShareStateUpdate,
    ) -> Result<(), StateError> {
        let held = stored.batches.len();
        let new = update.batches.len();
        let size = weight(key, held);
        let growth = |count| weight(key, count).saturating_sub(size);
        let claim = AllocationPurpose::Existing(size);
        // Each batch has two ends, and a merged batch begins at one of those.
        let most = 2 * (held + new);
        if most <= BATCHES_MAX && self.meter.has_capacity(&key.group, claim, growth(most)) {
            return Ok(());
        }
        let mut trial = stored.clone();
        trial.apply(update);
        match trial.batches.len() {
            count if new > BATCHES_MAX || count > BATCHES_MAX.max(held) => {
                let message = format!("A share partition has at most {BATCHES_MAX} state batches.");
                Err(refusal(ErrorCode::UnknownServerError, &message))
            }
            count if !self.meter.admit(&key.group, claim, growth(count)) => Err(out_of_memory()),
            _ => Ok(()),
        }
    }

    /// Applies an update. Returns its record, or a snapshot if enough updates have been written.
    fn update(
        &mut self,
        env: ShareCoordinatorContext<'_>,
        key: &ShareKey,
        mut update: ShareStateUpdate,
    ) -> ShareRecord {
        let updates_max = self.config.updates_per_snapshot;
        self.change(key, env.end_offset, |stored| {
            stored.apply(&mut update);
            if stored.updates > updates_max {
                stored.create_timestamp = env.clock.wall_time.millis();
                return stored.snapshot(key, env.end_offset, env.clock.wall_time);
            }
            stored.update_record(key, &update)
        })
    }

    /// Deletes the share partitions of these topics, and returns their tombstones. If there are too
    /// many for one batch, the next round of cold snapshots deletes the rest.
    pub fn topics_deleted(&mut self, topics: &[Uuid]) -> Vec<ShareRecord> {
        let states = topics.iter().flat_map(|&topic| {
            let first = ShareKey { topic, partition: i32::MIN, group: Arc::default() };
            self.states.range(first..).take_while(move |(key, _)| key.topic == topic)
        });
        let (keys, _) = page(states);
        keys.iter().filter_map(|key| self.remove(key)).collect()
    }

    /// When [`ShareCoordinator::timer`] has something to do, on the steady clock, in milliseconds.
    pub fn next_deadline_ms(&self) -> Option<i64> {
        Some(self.cold_at_ms.min(self.prune_at_ms)).filter(|at| *at < i64::MAX)
    }

    /// Writes cold snapshots and prunes the log, as far as these are due.
    pub fn timer(&mut self, env: ShareCoordinatorContext<'_>) -> MaintenanceActions {
        let mut upkeep = MaintenanceActions::default();
        if self.cold_at_ms <= env.clock.now_ms {
            upkeep.records = self.snapshot_cold(env);
        }
        if self.prune_at_ms <= env.clock.now_ms {
            self.prune_at_ms = env.clock.now_ms + self.config.prune_interval_ms;
            upkeep.prune_before = Some(self.first_needed(env));
        }
        upkeep
    }

    /// The offset of the first record that a load needs.
    fn first_needed(&self, env: ShareCoordinatorContext<'_>) -> i64 {
        self.states.values().map(|it| it.snapshot_offset).min().unwrap_or(env.end_offset)
    }

    /// Repeats old snapshots, which would keep the log from being pruned. It also deletes the share
    /// partitions whose topics were deleted while no coordinator was loaded.
    fn snapshot_cold(&mut self, env: ShareCoordinatorContext<'_>) -> Vec<ShareRecord> {
        let has_garbage = env.end_offset - self.first_needed(env) > self.states.len() as i64;
        let is_gone = |key: &ShareKey| env.topics.with_id(key.topic).is_none();
        let (keys, is_all) = page(self.states.iter().filter(|(key, stored)| {
            is_gone(key) || (has_garbage && stored.snapshot_offset < self.cold_below)
        }));
        let mut records = Vec::new();
        for (offset, key) in (env.end_offset..).zip(&keys) {
            records.extend(if is_gone(key) {
                self.remove(key)
            } else {
                Some(self.change(key, offset, |stored| {
                    stored.snapshot(key, offset, env.clock.wall_time)
                }))
            });
        }
        if is_all {
            self.cold_below = env.end_offset + records.len() as i64;
            self.cold_at_ms = env.clock.now_ms + self.config.cold_snapshot_interval_ms;
        }
        records
    }
}

/// The keys of the first states whose records fit into one batch. Also says whether these are all.
fn page<'a>(
    states: impl Iterator<Item = (&'a ShareKey, &'a StoredShareState)>,
) -> (Vec<ShareKey>, bool) {
    let mut keys = Vec::new();
    let mut bytes = 0;
    for (key, stored) in states {
        bytes += weight(key, stored.batches.len());
        if bytes > UPKEEP_BYTES && !keys.is_empty() {
            return (keys, false);
        }
        keys.push(key.clone());
    }
    (keys, true)
}
