//! One replica of a partition as a state machine: its log, its [`ReplicaRole`], its high watermark
//! and the requests that wait for them.
//!
//! All rules of replication are in this folder. `leader.rs` and `follower.rs` have the rules for
//! one replica, and [`schedule`] decides which partitions a follower asks about. Two transports
//! carry the records: Kafka's Fetch ([`session`]), and peer links ([`pusher`] and [`receiver`]).
//! [`lifecycle`] tracks the logs that are being opened, truncated or removed.
//!
//! Invariants: only the owning shard touches a partition. Only a leader accepts writes. The high
//! watermark is the smallest durable offset of the in-sync replicas, and goes back only when a
//! follower truncates. A write is acknowledged when it is durable here (acks = 1) or below the high
//! watermark (acks = all). A single broker is a leader whose list of followers is empty.

pub mod catch_up;
mod follower;
pub mod isr_changes;
mod leader;
pub mod lifecycle;
mod mirrored;
pub mod pusher;
pub mod receiver;
pub mod schedule;
pub mod session;
#[cfg(test)]
mod tests;
mod tiered;
mod verification;

use std::collections::VecDeque;
use std::sync::Arc;

use follower::FollowerState;
pub use follower::{FetchPosition, FollowerError, WRITE_WAIT_MAX};
pub use leader::{FollowerFetch, IsrChange, LeaderState, RemoteReplica};
pub use mirrored::READ_ONLY;
use ringlog_ids::{ShardId, WallTime};
use ringlog_metadata::image::NO_LEADER;
use ringlog_metadata::rules::TopicRules;
use ringlog_metadata::{IsolationLevel, PartitionImage};
use ringlog_storage::producer::{AppendOrigin, ProducerError};
use ringlog_storage::transaction::TxnMarker;
use ringlog_storage::{
    AppendError, AppendInfo, Chunk, ChunkAllocator, ExpiredSegments, Log, LogConfig, ReadError,
    ReadPlan,
};
use ringlog_wire::Uuid;
use ringlog_wire::api::delete_records::HIGH_WATERMARK;
use ringlog_wire::batch::{Batch, BatchHeader, HEADER_BYTES};
use ringlog_wire::error::ErrorCode;
pub use verification::{
    ClaimedTransactionalId, TxnVerifications, VERIFICATIONS_MAX, VerificationGuard,
};

use crate::datadir::assignments::LogExtent;
use crate::slab::{
    FetchKey, PartitionCallKey, ProduceKey, SessionKey, VerificationKey, is_later, place_of,
};
use crate::tier::replica::TieringState;

/// A topic's name and id.
#[derive(Debug, PartialEq, Eq)]
pub struct TopicName {
    /// The topic's name.
    pub name: Box<str>,
    /// The topic's id (KIP-516).
    pub id: Uuid,
}

/// A node's role for one partition, according to the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaRole {
    /// The node leads the partition, and serves clients and followers.
    Leader,
    /// The node has a replica, but another node leads or there is no leader.
    Follower,
    /// The node has no replica, and therefore no log.
    NoReplica,
}

impl ReplicaRole {
    /// The role of node `node_id`.
    pub fn of(node_id: i32, metadata: &PartitionImage) -> ReplicaRole {
        if !metadata.replicas.contains(&node_id) {
            ReplicaRole::NoReplica
        } else if metadata.leader == node_id {
            ReplicaRole::Leader
        } else {
            ReplicaRole::Follower
        }
    }
}

/// The part of a replica's state that is replaced with every leader epoch.
enum RoleState {
    Leader(LeaderState),
    Follower(FollowerState),
}

/// Which acknowledgement a producer asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// `acks=0`: the producer gets no acknowledgement.
    None,
    /// `acks=1`: the write must be durable on the leader.
    Leader,
    /// `acks=-1`: the write must be durable on every in-sync replica.
    All,
}

/// The request that waits for an acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckRecipient {
    /// A part of a Produce request.
    Produce(ProduceKey),
    /// A transaction marker, requested by this shard.
    Marker(PartitionCallKey),
}

/// A write that waits to be acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AckWaiter {
    /// The request.
    pub what: AckRecipient,
    /// The shard on which the request waits.
    pub shard: ShardId,
    /// The partition's index among the entries of that request.
    pub entry: u32,
    /// The offset of the first record of the write.
    pub base_offset: i64,
    /// The log append time in milliseconds, or -1 if the topic uses create time.
    pub log_append_time: i64,
}

/// A fetch on some shard that wants to know when the high watermark moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchWatcher {
    /// The shard on which the fetch waits.
    pub shard: ShardId,
    /// The request's key on that shard.
    pub request: FetchKey,
}

/// An entry of a fetch session, to be marked as changed when the partition changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionWatcher {
    /// The shard that has the session.
    pub shard: ShardId,
    /// The session's key on that shard.
    pub session: SessionKey,
    /// The partition's slot in the session.
    pub session_index: u32,
}

/// Events that [`Partition::advance`] found.
#[derive(Debug, Default)]
pub struct PartitionProgress {
    /// The writes that are complete, each with its error code.
    pub acknowledged: Vec<(AckWaiter, ErrorCode)>,
    /// The waiting fetches to wake.
    pub woken: Vec<FetchWatcher>,
    /// Fetch session entries to mark as changed.
    pub moved: Vec<SessionWatcher>,
    /// Markers just appended, with their offsets, in log order. A coordinator that owns this log
    /// must apply them before anything else is appended.
    pub ended: Vec<(TxnMarker, i64)>,
}

/// A replica on this node whose log is open.
pub struct Partition<M: ChunkAllocator> {
    /// The topic's name and id.
    pub topic: Arc<TopicName>,
    /// The partition index.
    pub index: i32,
    /// The leader epoch in the metadata last applied, -1 before the first.
    pub leader_epoch: i32,
    /// The topic's settings for validating and replicating writes.
    pub rules: TopicRules,
    /// The replica's log.
    pub log: Log<M>,
    /// Present if the topic uses tiered storage, once the replica has a role.
    pub tier: Option<Box<TieringState>>,
    /// Whether the log was recovered after a crash, and was not compared with a leader's since.
    pub is_recovered: bool,
    /// Compaction may have removed tombstones and transaction markers below this offset.
    pub purged_below: i64,
    /// The log start offset that a crash cannot undo. A follower reports only this one.
    pub saved_log_start: i64,
    /// How often tiering was switched on while this log was open.
    tiers_made: u32,
    /// How often readers were woken because something has arrived from the bucket.
    bucket_wakes: u32,
    /// On a leader, the offset below which the log has the batches of a mirror's source.
    copied_end: i64,
    state: RoleState,
    high_watermark: i64,
    /// The durable offset at the last `advance`. Waiting followers are woken when it grows.
    announced: i64,
    /// Writes with acks = 1 and with acks = all, sorted by their exclusive end offsets.
    leader_waiters: VecDeque<(i64, AckWaiter)>,
    all_waiters: VecDeque<(i64, AckWaiter)>,
    watchers: Vec<FetchWatcher>,
    session_watchers: Vec<SessionWatcher>,
    verifications: TxnVerifications,
}

type SliceOf<M> = <<M as ChunkAllocator>::Chunk as Chunk>::Slice;

impl<M: ChunkAllocator> Partition<M> {
    /// A replica that follows nobody until [`Partition::apply_metadata`] gives it a role.
    /// `high_watermark` is the last one known, from the checkpoint file, or 0.
    pub fn new(
        topic: Arc<TopicName>,
        index: i32,
        rules: TopicRules,
        log: Log<M>,
        high_watermark: i64,
    ) -> Partition<M> {
        let high_watermark = high_watermark.min(log.durable_offset()).max(log.local_start_offset());
        Partition {
            topic,
            index,
            leader_epoch: -1,
            rules,
            purged_below: log.cleaner_offset(),
            saved_log_start: log.log_start_offset(),
            log,
            tier: None,
            is_recovered: false,
            tiers_made: 0,
            bucket_wakes: 0,
            copied_end: 0,
            state: RoleState::Follower(FollowerState::new(NO_LEADER)),
            high_watermark,
            announced: 0,
            leader_waiters: VecDeque::new(),
            all_waiters: VecDeque::new(),
            watchers: Vec::new(),
            session_watchers: Vec::new(),
            verifications: TxnVerifications::default(),
        }
    }

    /// Takes role, leader epoch, replicas and ISR from the metadata. Returns whether the role or
    /// the leader epoch has changed. A deposed leader fails its waiting writes with
    /// NOT_LEADER_OR_FOLLOWER: the next leader may or may not have them. A leader that still
    /// [reconciles](crate::tier::replica::ManifestReconciliation) behaves like a follower without a
    /// leader.
    pub fn apply_metadata(
        &mut self,
        node_id: i32,
        metadata: &PartitionImage,
        out: &mut PartitionProgress,
    ) -> bool {
        let role = ReplicaRole::of(node_id, metadata);
        let leads = self.apply_tier_role(node_id, metadata) && role == ReplicaRole::Leader;
        let has_changed = leads != self.is_leader() || metadata.leader_epoch != self.leader_epoch;
        self.leader_epoch = metadata.leader_epoch;
        self.copied_end = self.find_copied_end();
        let leader_id = if role == ReplicaRole::Follower { metadata.leader } else { NO_LEADER };
        let follows_it =
            matches!(&self.state, RoleState::Follower(it) if it.leader_id == leader_id);
        if has_changed && leads {
            let start = self.log.log_start_offset();
            let end = self.log.end_offset();
            self.state = RoleState::Leader(LeaderState::new(self.leader_epoch, start, end));
        } else if !leads && (has_changed || !follows_it) {
            self.state = RoleState::Follower(FollowerState::new(leader_id));
            self.verifications.clear();
            self.fail(ErrorCode::NotLeaderOrFollower, out);
        }
        match &mut self.state {
            RoleState::Leader(leader) => leader.set_replicas(metadata),
            RoleState::Follower(follower) => follower.is_in_sync = metadata.isr.contains(&node_id),
        }
        // Waiting fetches must be checked against the new epoch and ISR, on a follower too.
        self.wake_all(out);
        self.advance(out);
        has_changed
    }

    /// Whether this node leads the partition.
    pub fn is_leader(&self) -> bool {
        matches!(self.state, RoleState::Leader(_))
    }

    /// Whether this node leads in an older epoch than its log ends in, so that the log refuses all
    /// writes. That can happen after the metadata was restored from a backup.
    pub fn leads_in_outdated_epoch(&self) -> bool {
        self.is_leader()
            && self.log.epochs().latest().is_some_and(|it| it.epoch > self.leader_epoch)
    }

    fn check_leader(&self) -> Result<(), ErrorCode> {
        if self.is_leader() { Ok(()) } else { Err(ErrorCode::NotLeaderOrFollower) }
    }

    /// Applies changed topic settings.
    pub fn reconfigure(&mut self, rules: TopicRules, config: LogConfig) {
        self.rules = rules;
        self.log.reconfigure(config);
    }

    /// The offset below which every in-sync replica holds everything.
    pub fn high_watermark(&self) -> i64 {
        self.high_watermark
    }

    /// The last stable offset: below it every transaction has a replicated marker.
    pub fn last_stable_offset(&self) -> i64 {
        self.log.last_stable_offset(self.high_watermark)
    }

    /// The offset below which a reader may see everything.
    pub fn readable_offset(&self, isolation: IsolationLevel) -> i64 {
        match isolation {
            IsolationLevel::Uncommitted => self.high_watermark,
            IsolationLevel::Committed => self.last_stable_offset(),
            IsolationLevel::Replica => self.log.durable_offset(),
        }
    }

    /// How much the log has.
    pub fn extent(&self) -> LogExtent {
        LogExtent { bytes: self.log.size_bytes(), end_offset: self.log.end_offset() }
    }

    /// Whether a batch belongs to a transaction that its coordinator has to confirm (rule 33 of
    /// `wire/PROTOCOL.md`). Transaction version 2 cannot disable that, because the same request
    /// adds the partition to the transaction (rule 34).
    fn is_subject_to_verification(&self, header: &BatchHeader, origin: AppendOrigin) -> bool {
        let is_asked = self.rules.verifies_transactions || origin == AppendOrigin::ClientOfVersion2;
        header.is_transactional() && header.has_producer_id() && is_asked
    }

    /// Whether a batch would open a transaction here that its coordinator has to confirm.
    fn opens_transaction(&self, header: &BatchHeader, origin: AppendOrigin) -> bool {
        self.is_subject_to_verification(header, origin)
            && !self.log.has_open_transaction(header.producer_id, header.producer_epoch)
    }

    /// Whether the producer's transaction is open here, and was verified under this claim.
    fn continues_transaction(
        &self,
        id: i64,
        epoch: i16,
        claim: ClaimedTransactionalId<'_>,
    ) -> bool {
        self.log.has_open_transaction(id, epoch) && self.verifications.is_confirmed(id, claim)
    }

    /// Whether a batch must wait for the transaction coordinator. That holds for a transaction's
    /// first batch, and for one whose claim this leader has not seen confirmed.
    pub fn needs_verification(
        &self,
        header: &BatchHeader,
        origin: AppendOrigin,
        claim: ClaimedTransactionalId<'_>,
    ) -> bool {
        self.is_subject_to_verification(header, origin)
            && !self.continues_transaction(header.producer_id, header.producer_epoch, claim)
    }

    /// Starts verifying a batch's transaction; returns the guard that the append must present.
    ///
    /// # Errors
    /// NOT_ENOUGH_REPLICAS, which clients retry, when too many verifications are pending.
    pub fn begin_verification(
        &mut self,
        header: &BatchHeader,
        claim: ClaimedTransactionalId<'_>,
    ) -> Result<VerificationGuard, ErrorCode> {
        self.verifications.begin(header, claim).ok_or(ErrorCode::NotEnoughReplicas)
    }

    /// The verification request in flight for this producer and the claim of `guard`, if any.
    pub fn verifying(
        &self,
        producer_id: i64,
        epoch: i16,
        guard: VerificationGuard,
    ) -> Option<VerificationKey> {
        self.verifications.in_flight(producer_id, epoch, guard)
    }

    /// Whether any batch waits for a verification.
    pub fn is_verifying(&self) -> bool {
        self.verifications.has_in_flight()
    }

    /// Records the verification request in flight under `guard`; `None` once it is answered.
    pub fn set_verifying(
        &mut self,
        producer_id: i64,
        epoch: i16,
        guard: VerificationGuard,
        request: Option<VerificationKey>,
    ) {
        self.verifications.set_in_flight(producer_id, epoch, guard, request);
    }

    /// Appends a client's checked batch under the present leader epoch. The caller has asked
    /// [`Partition::needs_verification`].
    ///
    /// # Errors
    /// Returns Kafka's error code, and nothing was appended. A batch that would open a
    /// transaction without verification gets INVALID_TXN_STATE.
    pub fn append(
        &mut self,
        wall_time: WallTime,
        memory: &mut impl ChunkAllocator<Chunk = M::Chunk>,
        batch: &Batch<'_>,
    ) -> Result<AppendInfo, ErrorCode> {
        if self.opens_transaction(batch.header(), AppendOrigin::Client) {
            return Err(ErrorCode::InvalidTxnState);
        }
        self.append_from(AppendOrigin::Client, wall_time, memory, batch)
    }

    /// Appends a client's batch without a copy: it was received into a chunk, at the position given
    /// by [`Log::position_in_block`].
    ///
    /// # Errors
    /// As [`Partition::append`].
    pub fn append_in_place(
        &mut self,
        wall_time: WallTime,
        header: &BatchHeader,
        make: impl FnOnce(&[u8], &[u8; HEADER_BYTES]) -> M::Chunk,
    ) -> Result<AppendInfo, ErrorCode> {
        if self.opens_transaction(header, AppendOrigin::Client) {
            return Err(ErrorCode::InvalidTxnState);
        }
        self.check_writable(header)?;
        let appended = self.log.append_in_place(wall_time, header, self.leader_epoch, make);
        self.appended(header, appended)
    }

    /// Appends a client's batch after the coordinator has verified its transaction under `guard`.
    /// `origin` gives the transaction version.
    ///
    /// # Errors
    /// Returns Kafka's error code. Nothing was appended.
    pub fn append_verified(
        &mut self,
        guard: VerificationGuard,
        origin: AppendOrigin,
        wall_time: WallTime,
        memory: &mut impl ChunkAllocator<Chunk = M::Chunk>,
        batch: &Batch<'_>,
    ) -> Result<AppendInfo, ErrorCode> {
        self.check_leader()?;
        let header = batch.header();
        if self.opens_transaction(header, origin) {
            // A producer fenced meanwhile gets the epoch error, which is not fatal (KAFKA-19690).
            self.check_producer_epoch(header.producer_id, header.producer_epoch)?;
            self.verifications.check(header, guard)?;
        }
        self.verifications.confirm(header.producer_id, guard);
        self.append_from(origin, wall_time, memory, batch)
    }

    /// Appends a checked batch of any origin. The caller has verified its transaction, if any.
    ///
    /// # Errors
    /// Returns Kafka's error code. Nothing was appended.
    pub fn append_from(
        &mut self,
        origin: AppendOrigin,
        wall_time: WallTime,
        memory: &mut impl ChunkAllocator<Chunk = M::Chunk>,
        batch: &Batch<'_>,
    ) -> Result<AppendInfo, ErrorCode> {
        self.check_writable(batch.header())?;
        let appended = self.log.append_from(origin, wall_time, memory, batch, self.leader_epoch);
        self.appended(batch.header(), appended)
    }

    fn appended(
        &mut self,
        header: &BatchHeader,
        appended: Result<AppendInfo, AppendError>,
    ) -> Result<AppendInfo, ErrorCode> {
        let appended = appended.map_err(append_error)?;
        if appended.duplicate && self.is_false_duplicate(header, &appended) {
            // The client then begins a new epoch, and sends the batch again.
            return Err(ErrorCode::OutOfOrderSequenceNumber);
        }
        if header.is_transactional() && !appended.duplicate {
            self.verifications.end(header.producer_id);
        }
        Ok(appended)
    }

    /// Appends a local coordinator's records. Transactional ones have passed
    /// [`Partition::begin_offsets_verification`].
    ///
    /// # Errors
    /// Returns Kafka's error code. Nothing was appended.
    pub fn append_as_coordinator(
        &mut self,
        wall_time: WallTime,
        memory: &mut impl ChunkAllocator<Chunk = M::Chunk>,
        batch: &Batch<'_>,
    ) -> Result<AppendInfo, ErrorCode> {
        self.append_from(AppendOrigin::Coordinator, wall_time, memory, batch)
    }

    /// Starts verifying a transactional offset commit. Returns `None` if the transaction is open
    /// here under this claim, else the guard for [`Partition::check_offsets_verification`].
    ///
    /// # Errors
    /// INVALID_PRODUCER_EPOCH if this partition has fenced the producer.
    /// COORDINATOR_LOAD_IN_PROGRESS if the table of producers or of verifications is full.
    pub fn begin_offsets_verification(
        &mut self,
        producer_id: i64,
        producer_epoch: i16,
        claim: ClaimedTransactionalId<'_>,
    ) -> Result<Option<VerificationGuard>, ErrorCode> {
        self.check_producer_epoch(producer_id, producer_epoch)?;
        if self.continues_transaction(producer_id, producer_epoch, claim) {
            return Ok(None);
        }
        if !self.log.producers().may_take(producer_id) {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        let guard =
            self.verifications.begin_offsets_verification(producer_id, producer_epoch, claim);
        guard.map(Some).ok_or(ErrorCode::CoordinatorLoadInProgress)
    }

    /// Checks that a transactional offset commit, verified under `guard`, may still be appended,
    /// and notes that its claim is confirmed.
    ///
    /// # Errors
    /// INVALID_TXN_STATE if the transaction has ended since, because no marker would follow the
    /// commit. INVALID_PRODUCER_EPOCH if this partition has fenced the producer.
    pub fn check_offsets_verification(
        &mut self,
        producer_id: i64,
        producer_epoch: i16,
        guard: VerificationGuard,
    ) -> Result<(), ErrorCode> {
        self.check_producer_epoch(producer_id, producer_epoch)?;
        if !self.log.has_open_transaction(producer_id, producer_epoch) {
            self.verifications.check_offsets_verification(producer_id, guard)?;
        }
        self.verifications.confirm(producer_id, guard);
        Ok(())
    }

    fn check_producer_epoch(&self, producer_id: i64, producer_epoch: i16) -> Result<(), ErrorCode> {
        let known = self.log.producers().get(producer_id);
        if known.is_some_and(|known| known.epoch > producer_epoch) {
            Err(ErrorCode::InvalidProducerEpoch)
        } else {
            Ok(())
        }
    }

    /// Appends the marker that ends a producer's transaction. `version` is the coordinator's
    /// transaction version (rule 35 of `wire/PROTOCOL.md`).
    ///
    /// # Errors
    /// Returns Kafka's error code. Nothing was appended.
    pub fn append_marker(
        &mut self,
        wall_time: WallTime,
        memory: &mut impl ChunkAllocator<Chunk = M::Chunk>,
        marker: &TxnMarker,
        version: i8,
        out: &mut PartitionProgress,
    ) -> Result<AppendInfo, ErrorCode> {
        self.check_leader()?;
        if self.rules.is_read_only {
            return Err(READ_ONLY);
        }
        if self.is_under_min_isr() {
            return Err(ErrorCode::NotEnoughReplicas);
        }
        let appended =
            self.log.append_marker(wall_time, memory, marker, version, self.leader_epoch);
        let appended = appended.map_err(append_error)?;
        self.verifications.end_by_marker(marker, version);
        out.ended.push((*marker, appended.base_offset));
        Ok(appended)
    }

    /// Registers a write. [`Partition::advance`] returns `waiter` once everything below `end` is
    /// acknowledged.
    pub fn wait(&mut self, acks: Acks, end: i64, waiter: AckWaiter) {
        let queue = match acks {
            Acks::None => return,
            Acks::Leader => &mut self.leader_waiters,
            Acks::All => &mut self.all_waiters,
        };
        // A new waiter nearly always goes last. Only a duplicate batch waits for an earlier offset.
        let before = queue.iter().rposition(|(other, _)| *other <= end);
        queue.insert(before.map_or(0, |at| at + 1), (end, waiter));
    }

    /// Whether an appended batch or marker has not been acknowledged yet.
    pub fn has_waiters(&self) -> bool {
        !self.leader_waiters.is_empty() || !self.all_waiters.is_empty()
    }

    /// Registers a fetch. [`Partition::advance`] returns `watcher` when the high watermark next
    /// moves.
    pub fn watch(&mut self, watcher: FetchWatcher) {
        // A fetch that reuses the slot of an earlier one replaces its watcher.
        let same = |other: &&mut FetchWatcher| {
            other.shard == watcher.shard && place_of(other.request) == place_of(watcher.request)
        };
        match self.watchers.iter_mut().find(same) {
            // A delayed message from the earlier fetch.
            Some(other) if is_later(other.request, watcher.request) => {}
            Some(other) => *other = watcher,
            None => self.watchers.push(watcher),
        }
    }

    /// Registers a fetch session's entry for the next change. It is never unregistered: a closed
    /// session ignores the notification, and one that reuses its slot replaces the watcher.
    pub fn watch_session(&mut self, watcher: SessionWatcher) {
        let same = |other: &&mut SessionWatcher| {
            other.shard == watcher.shard && place_of(other.session) == place_of(watcher.session)
        };
        match self.session_watchers.iter_mut().find(same) {
            Some(other) if is_later(other.session, watcher.session) => {}
            Some(other) => *other = watcher,
            None => self.session_watchers.push(watcher),
        }
    }

    fn wake_all(&mut self, out: &mut PartitionProgress) {
        out.woken.append(&mut self.watchers);
        out.moved.append(&mut self.session_watchers);
    }

    /// Prepares the replica for another shard. Its waiting writes go with it, but the fetches are
    /// woken, because they have to find it there.
    pub fn leave_shard(&mut self, out: &mut PartitionProgress) {
        self.wake_all(out);
        if let RoleState::Leader(leader) = &mut self.state {
            leader.repeat_proposal();
        }
    }

    /// Unregisters `watcher`.
    pub fn unwatch(&mut self, watcher: FetchWatcher) {
        self.watchers.retain(|other| *other != watcher);
    }

    /// Recomputes the high watermark, and collects the writes and fetches that this completes.
    pub fn advance(&mut self, out: &mut PartitionProgress) {
        if self.log.is_failed() {
            return self.fail(ErrorCode::KafkaStorageError, out);
        }
        let durable = self.log.durable_offset();
        let replicated = match &self.state {
            RoleState::Leader(leader) => leader.replicated_offset(durable, self.rules.min_isr),
            RoleState::Follower(follower) => follower.replicated_offset(durable),
        };
        // The durable offset goes back when a topic gets a stronger durability, and a follower's
        // offset is unknown in a new epoch. The high watermark must not go back in either case.
        let high_watermark = replicated.max(self.high_watermark);
        release(&mut self.leader_waiters, durable, out);
        release(&mut self.all_waiters, high_watermark, out);
        if self.is_under_min_isr() {
            // Fail waiting markers: they have no timeout, and their coordinator may have other
            // markers to retry.
            self.all_waiters.retain(|&(_, waiter)| {
                let is_marker = matches!(waiter.what, AckRecipient::Marker(_));
                if is_marker {
                    out.acknowledged.push((waiter, ErrorCode::NotEnoughReplicasAfterAppend));
                }
                !is_marker
            });
        }
        if high_watermark > self.high_watermark {
            self.high_watermark = high_watermark;
            self.log.replicated(high_watermark);
            self.wake_all(out);
        }
        let has_advanced = self.announced < durable;
        self.announced = durable;
        if has_advanced && !self.followers().is_empty() {
            self.wake_all(out);
        }
        if let RoleState::Follower(follower) = &self.state {
            self.log.advance_log_start(follower.leader_log_start.min(high_watermark));
        }
        self.check_high_watermark();
    }

    /// Asserts the invariant that is cheap enough for every commit.
    #[inline]
    fn check_high_watermark(&self) {
        assert!(self.high_watermark <= self.log.end_offset(), "only records that exist commit");
    }

    /// Asserts all invariants of the replica and of its log. This visits every segment and every
    /// waiting write, so it is for the simulators.
    ///
    /// # Panics
    /// If an invariant is broken, which is a bug.
    pub fn check_invariants(&self) {
        self.log.check_invariants();
        self.check_high_watermark();
        assert!(self.last_stable_offset() <= self.high_watermark, "only commits are stable");
        for queue in [&self.leader_waiters, &self.all_waiters] {
            let mut previous_end = 0;
            for &(end, waiter) in queue {
                assert!(previous_end <= end, "writes are acknowledged in order");
                assert!(waiter.base_offset < end, "a write waits for its own records");
                assert!(end <= self.log.end_offset(), "a write waits for records that exist");
                previous_end = end;
            }
        }
        match &self.state {
            RoleState::Leader(leader) => {
                leader.check_invariants(self.leader_epoch, &self.rules, &self.log)
            }
            RoleState::Follower(_) => assert!(!self.has_waiters(), "only a leader takes writes"),
        }
    }

    /// Fails every waiting write with `code`, and wakes every waiting fetch.
    pub fn fail(&mut self, code: ErrorCode, out: &mut PartitionProgress) {
        for (_, waiter) in self.leader_waiters.drain(..).chain(self.all_waiters.drain(..)) {
            out.acknowledged.push((waiter, code));
        }
        self.wake_all(out);
    }

    /// The error for an offset outside the log. A follower serves consumers too (KIP-392), but
    /// leaves it to the leader to say what is out of range.
    pub fn out_of_range(&self) -> ErrorCode {
        self.check_leader().err().unwrap_or(ErrorCode::OffsetOutOfRange)
    }

    /// Plans a read of the local segments from offset `from`: whole batches that the isolation
    /// level allows.
    ///
    /// # Errors
    /// Kafka's code (rule 48 of `wire/PROTOCOL.md`).
    pub fn read(
        &self,
        from: i64,
        isolation: IsolationLevel,
        bytes_max: usize,
        min_one: bool,
    ) -> Result<ReadPlan<SliceOf<M>>, ErrorCode> {
        if self.log.is_failed() {
            return Err(ErrorCode::KafkaStorageError);
        }
        if from > self.log.end_offset() || from < self.log.log_start_offset() {
            return Err(self.out_of_range());
        }
        let upto = self.readable_offset(isolation);
        if from >= upto {
            return Ok(ReadPlan::Empty);
        }
        self.log.read(from, upto, bytes_max, min_one).map_err(read_error)
    }

    /// Deletes the segments that have expired at wall clock time `wall_time`, on a leader or a
    /// follower. Waiting fetches are woken, because their offset may be gone.
    pub fn apply_retention(
        &mut self,
        wall_time: WallTime,
        out: &mut PartitionProgress,
    ) -> Option<ExpiredSegments> {
        let expired = self.log.apply_retention(wall_time, self.high_watermark)?;
        self.wake_all(out);
        Some(expired)
    }

    /// Deletes every record below `before`, where -1 means the high watermark. Returns the new log
    /// start offset. Waiting fetches are woken, because their offset may be gone (rule 64 of
    /// `wire/PROTOCOL.md`).
    ///
    /// # Errors
    /// POLICY_VIOLATION for a log that is compacted only or is a mirror's copy, OFFSET_OUT_OF_RANGE
    /// above the high watermark, KAFKA_STORAGE_ERROR for a log that failed.
    pub fn delete_records(
        &mut self,
        before: i64,
        out: &mut PartitionProgress,
    ) -> Result<i64, ErrorCode> {
        self.check_leader()?;
        if self.log.is_failed() {
            return Err(ErrorCode::KafkaStorageError);
        }
        let cleanup = self.log.config().cleanup;
        if self.rules.is_read_only || cleanup.compact && !cleanup.delete {
            return Err(ErrorCode::PolicyViolation);
        }
        let before = match before {
            HIGH_WATERMARK => self.high_watermark,
            before => before,
        };
        if before < 0 || before > self.high_watermark {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        if before > self.log.log_start_offset() {
            self.log.advance_log_start(before);
            if let RoleState::Leader(leader) = &mut self.state {
                leader.deleting_below = before;
            }
            self.wake_all(out);
        }
        Ok(self.log.log_start_offset())
    }

    /// Checks that this node leads, in the epoch that a client names (KIP-320). An epoch of -1
    /// matches any (rule 51 of `wire/PROTOCOL.md`).
    ///
    /// # Errors
    /// The epoch is older or newer than this replica's, or this node does not lead.
    pub fn check_epoch(&self, epoch: i32) -> Result<(), ErrorCode> {
        match epoch {
            -1 => self.check_leader(),
            e if e < self.leader_epoch => Err(ErrorCode::FencedLeaderEpoch),
            e if e > self.leader_epoch => Err(ErrorCode::UnknownLeaderEpoch),
            _ => self.check_leader(),
        }
    }
}

fn release(queue: &mut VecDeque<(i64, AckWaiter)>, reached: i64, out: &mut PartitionProgress) {
    while queue.front().is_some_and(|(end, _)| *end <= reached) {
        let (_, waiter) = queue.pop_front().expect("just seen");
        out.acknowledged.push((waiter, ErrorCode::None));
    }
    if queue.is_empty() {
        // This rewinds the queue, so that the next waiters use memory that may still be cached.
        queue.clear();
    }
}

/// Maps the log's append errors to Kafka's error codes.
fn append_error(error: AppendError) -> ErrorCode {
    match error {
        AppendError::Producer(ProducerError::OutOfOrderSequence { .. }) => {
            ErrorCode::OutOfOrderSequenceNumber
        }
        AppendError::Producer(ProducerError::InvalidEpoch { .. }) => {
            ErrorCode::InvalidProducerEpoch
        }
        AppendError::Producer(ProducerError::InvalidTxnState) => ErrorCode::InvalidTxnState,
        AppendError::Producer(ProducerError::CoordinatorFenced { .. }) => {
            ErrorCode::TransactionCoordinatorFenced
        }
        AppendError::TooLarge { .. } => ErrorCode::RecordListTooLarge,
        AppendError::Malformed => ErrorCode::InvalidRecord,
        // Nothing was appended: retriable, and no metadata refresh would help.
        AppendError::NoMemory => ErrorCode::RequestTimedOut,
        _ => ErrorCode::KafkaStorageError,
    }
}

/// Maps the log's read errors to Kafka's error codes.
pub fn read_error(error: ReadError) -> ErrorCode {
    match error {
        ReadError::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        ReadError::Corrupt { .. } | ReadError::BadBatch { .. } => ErrorCode::CorruptMessage,
        _ => ErrorCode::KafkaStorageError,
    }
}
