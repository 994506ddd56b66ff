//! One partition as a state machine: its log, its leader epoch, its high watermark and who waits
//! for them.
//!
//! Invariants: touched by its shard alone; the high watermark is kept apart from the log's end and
//! never goes back; an acknowledgement is given only when the offset it stands for is durable (acks
//! = 1) or below the high watermark (acks = all). With one replica the two move together; the seam
//! between them is [`Partition::advance`].

pub mod early;
#[cfg(test)]
mod tests;
mod verification;

use std::collections::VecDeque;
use std::sync::Arc;

use ringlog_storage::epochs::EpochEnd;
use ringlog_storage::producer::{Origin, ProducerError};
use ringlog_storage::transaction::Marker;
use ringlog_storage::{AppendError, Appended, Chunk, Log, LogConfig, Memory, ReadError, ReadPlan};
use ringlog_wire::Uuid;
use ringlog_wire::api::delete_records::HIGH_WATERMARK;
use ringlog_wire::batch::{Batch, BatchHeader, HEADER_BYTES};
use ringlog_wire::error::ErrorCode;

use crate::rules::TopicRules;
use crate::slab::Key;

pub use verification::{Guard, VERIFICATIONS_MAX, Verifications};

/// A topic's two names.
#[derive(Debug, PartialEq, Eq)]
pub struct TopicName {
    /// Its name.
    pub name: Box<str>,
    /// Its id (KIP-516).
    pub id: Uuid,
}

/// One partition of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// The topic's id.
    pub topic: Uuid,
    /// The partition's index.
    pub index: i32,
}

/// Which acknowledgement a producer asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// 0: none.
    None,
    /// 1: the leader's.
    Leader,
    /// -1: every in-sync replica's.
    All,
}

/// Which records a reader wants to see.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// Everything that is replicated.
    #[default]
    Uncommitted,
    /// What is decided, and with it which transactions were aborted.
    Committed,
}

impl Isolation {
    /// What a request's level means: 1 is committed.
    pub fn of(level: i8) -> Isolation {
        if level == 1 { Isolation::Committed } else { Isolation::Uncommitted }
    }
}

/// What someone who waits has asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitsFor {
    /// A part of a Produce request.
    Produce,
    /// A question of this very shard, about a marker.
    Marker,
}

/// Someone on some shard who waits for an offset; given back when it is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Waiter {
    /// What for.
    pub what: WaitsFor,
    /// The shard on which the request waits.
    pub shard: usize,
    /// The request there.
    pub request: Key,
    /// The partition's place in that request.
    pub entry: u32,
    /// The first offset of what it wrote.
    pub base_offset: i64,
    /// The broker's time of it, where the topic takes that, else -1.
    pub log_append_time: i64,
}

/// A fetch on some shard that wants to know when the high watermark moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Watcher {
    /// The shard on which the fetch waits.
    pub shard: usize,
    /// The fetch there.
    pub request: Key,
}

/// A place in a fetch session on some shard, to be looked at when the partition moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionWatcher {
    /// The shard that has the session.
    pub shard: usize,
    /// The session there.
    pub session: Key,
    /// The partition's place in it.
    pub place: u32,
}

/// Events that [`Partition::advance`] found.
#[derive(Debug, Default)]
pub struct Advanced {
    /// Waiters whose offset is reached, or which fail with the code.
    pub acknowledged: Vec<(Waiter, ErrorCode)>,
    /// Watchers to wake.
    pub woken: Vec<Watcher>,
    /// Places in sessions to look at.
    pub moved: Vec<SessionWatcher>,
    /// Transactions that have just been ended here, in the order of the log, each with its marker's
    /// offset: a coordinator whose log this is hears of them before anything else is appended.
    pub ended: Vec<(Marker, i64)>,
}

/// See the module's head.
pub struct Partition<M: Memory> {
    /// Whose partition.
    pub topic: Arc<TopicName>,
    /// Which one.
    pub index: i32,
    /// The leader epoch under which this broker leads it.
    pub leader_epoch: i32,
    /// Its topic's rules.
    pub rules: TopicRules,
    /// Its records.
    pub log: Log<M>,
    high_watermark: i64,
    /// (exclusive end offset, who), ascending.
    leader_waiters: VecDeque<(i64, Waiter)>,
    all_waiters: VecDeque<(i64, Waiter)>,
    watchers: Vec<Watcher>,
    session_watchers: Vec<SessionWatcher>,
    verifications: Verifications,
}

type SliceOf<M> = <<M as Memory>::Chunk as Chunk>::Slice;

impl<M: Memory> Partition<M> {
    /// A partition whose log is open; all that the log holds is replicated, for there is one
    /// replica.
    pub fn new(
        topic: Arc<TopicName>,
        index: i32,
        leader_epoch: i32,
        rules: TopicRules,
        log: Log<M>,
    ) -> Partition<M> {
        let high_watermark = log.durable_offset();
        Partition {
            topic,
            index,
            leader_epoch,
            rules,
            log,
            high_watermark,
            leader_waiters: VecDeque::new(),
            all_waiters: VecDeque::new(),
            watchers: Vec::new(),
            session_watchers: Vec::new(),
            verifications: Verifications::default(),
        }
    }

    /// The topic's rules, the log's settings or the leader epoch have changed.
    pub fn reconfigure(&mut self, leader_epoch: i32, rules: TopicRules, config: LogConfig) {
        self.leader_epoch = leader_epoch;
        self.rules = rules;
        self.log.reconfigure(config);
    }

    /// The offset below which every in-sync replica holds everything.
    pub fn high_watermark(&self) -> i64 {
        self.high_watermark
    }

    /// The offset below which everything is decided: what a reader of committed records may see.
    pub fn last_stable_offset(&self) -> i64 {
        self.log.last_stable_offset(self.high_watermark)
    }

    /// The offset below which a reader may see everything.
    pub fn readable_offset(&self, isolation: Isolation) -> i64 {
        match isolation {
            Isolation::Uncommitted => self.high_watermark,
            Isolation::Committed => self.last_stable_offset(),
        }
    }

    /// Whether a batch may be appended without asking its transaction's coordinator: it is in none,
    /// or that is open here already, or the topic does not ask (rule 33 of `wire/PROTOCOL.md`).
    /// With version 2 of transactions it always does: nobody else tells the coordinator of the
    /// partition (rule 34).
    pub fn transaction_is_verified(&self, header: &BatchHeader, origin: Origin) -> bool {
        let is_asked = self.rules.verifies_transactions || origin == Origin::ClientOfVersion2;
        !header.is_transactional()
            || !header.has_producer_id()
            || !is_asked
            || self.log.has_open_transaction(header.producer_id, header.producer_epoch)
    }

    /// A batch's transaction is to be verified: under this guard.
    ///
    /// # Errors
    /// NOT_ENOUGH_REPLICAS when too many are: the client tries again.
    pub fn begin_verification(&mut self, header: &BatchHeader) -> Result<Guard, ErrorCode> {
        self.verifications.begin(header).ok_or(ErrorCode::NotEnoughReplicas)
    }

    /// The question that is on its way for that producer's transaction.
    pub fn verifying(&self, producer_id: i64, epoch: i16) -> Option<Key> {
        self.verifications.asked(producer_id, epoch)
    }

    /// The question under that guard is on its way, or answered.
    pub fn set_verifying(&mut self, producer: (i64, i16), guard: Guard, asked: Option<Key>) {
        self.verifications.set_asked(producer, guard, asked);
    }

    /// Appends a client's checked batch under the present leader epoch.
    ///
    /// # Errors
    /// Kafka's code; nothing was appended. INVALID_TXN_STATE for a batch whose transaction is to be
    /// verified first.
    pub fn append(
        &mut self,
        now_ms: i64,
        memory: &mut impl Memory<Chunk = M::Chunk>,
        batch: &Batch<'_>,
    ) -> Result<Appended, ErrorCode> {
        if !self.transaction_is_verified(batch.header(), Origin::Client) {
            return Err(ErrorCode::InvalidTxnState);
        }
        self.append_from(Origin::Client, now_ms, memory, batch)
    }

    /// The same for a batch that is in memory of its own already, where the log says
    /// ([`Log::lands_at`]); see [`Log::append_landed`].
    ///
    /// # Errors
    /// As [`Partition::append`].
    pub fn append_landed(
        &mut self,
        now_ms: i64,
        header: &BatchHeader,
        make: impl FnOnce(&[u8], &[u8; HEADER_BYTES]) -> M::Chunk,
    ) -> Result<Appended, ErrorCode> {
        if !self.transaction_is_verified(header, Origin::Client) {
            return Err(ErrorCode::InvalidTxnState);
        }
        let appended = self.log.append_landed(now_ms, header, self.leader_epoch, make);
        self.appended(header, appended)
    }

    /// The same for a batch whose coordinator has answered, under that guard, that the partition is
    /// part of the transaction; `origin` says of which version.
    ///
    /// # Errors
    /// Kafka's code; nothing was appended.
    pub fn append_verified(
        &mut self,
        (guard, origin): (Guard, Origin),
        now_ms: i64,
        memory: &mut impl Memory<Chunk = M::Chunk>,
        batch: &Batch<'_>,
    ) -> Result<Appended, ErrorCode> {
        let header = batch.header();
        if !self.transaction_is_verified(header, origin) {
            // One that was fenced meanwhile is told that, which is less final (KAFKA-19690).
            self.check_producer_epoch(header.producer_id, header.producer_epoch)?;
            self.verifications.check(header, guard)?;
        }
        self.append_from(origin, now_ms, memory, batch)
    }

    /// Appends a checked batch of whatever origin; whether it may begin a transaction is the
    /// caller's to know.
    ///
    /// # Errors
    /// Kafka's code; nothing was appended.
    pub fn append_from(
        &mut self,
        origin: Origin,
        now_ms: i64,
        memory: &mut impl Memory<Chunk = M::Chunk>,
        batch: &Batch<'_>,
    ) -> Result<Appended, ErrorCode> {
        let appended = self.log.append_from(origin, now_ms, memory, batch, self.leader_epoch);
        self.appended(batch.header(), appended)
    }

    fn appended(
        &mut self,
        header: &BatchHeader,
        appended: Result<Appended, AppendError>,
    ) -> Result<Appended, ErrorCode> {
        let appended = appended.map_err(append_error)?;
        if header.is_transactional() && !appended.duplicate {
            self.verifications.end(header.producer_id);
        }
        Ok(appended)
    }

    /// Appends a decision of a coordinator of this broker; a transaction that it is part of was
    /// verified ([`Partition::begin_own`]).
    ///
    /// # Errors
    /// Kafka's code; nothing was appended.
    pub fn append_own(
        &mut self,
        now_ms: i64,
        memory: &mut impl Memory<Chunk = M::Chunk>,
        batch: &Batch<'_>,
    ) -> Result<Appended, ErrorCode> {
        self.append_from(Origin::Coordinator, now_ms, memory, batch)
    }

    /// Whether [`Partition::append_own`] takes this producer's transactional records. With a guard:
    /// when the transaction's coordinator has answered under it ([`Partition::check_own`]).
    ///
    /// # Errors
    /// INVALID_PRODUCER_EPOCH for one that is fenced here, COORDINATOR_LOAD_IN_PROGRESS when too
    /// many are being verified.
    pub fn begin_own(
        &mut self,
        producer_id: i64,
        producer_epoch: i16,
    ) -> Result<Option<Guard>, ErrorCode> {
        self.check_producer_epoch(producer_id, producer_epoch)?;
        if self.log.has_open_transaction(producer_id, producer_epoch) {
            return Ok(None);
        }
        if !self.log.producers().may_take(producer_id) {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        let guard = self.verifications.begin_own(producer_id, producer_epoch);
        guard.map(Some).ok_or(ErrorCode::CoordinatorLoadInProgress)
    }

    /// Whether it takes them now that the transaction's coordinator has said yes under that guard.
    ///
    /// # Errors
    /// INVALID_TXN_STATE when the transaction has ended since: nobody would end what came now.
    /// INVALID_PRODUCER_EPOCH for one that is fenced here.
    pub fn check_own(
        &self,
        producer_id: i64,
        producer_epoch: i16,
        guard: Guard,
    ) -> Result<(), ErrorCode> {
        self.check_producer_epoch(producer_id, producer_epoch)?;
        match self.log.has_open_transaction(producer_id, producer_epoch) {
            true => Ok(()),
            false => self.verifications.check_own(producer_id, guard),
        }
    }

    fn check_producer_epoch(&self, producer_id: i64, producer_epoch: i16) -> Result<(), ErrorCode> {
        let known = self.log.producers().get(producer_id);
        match known.is_some_and(|known| known.epoch > producer_epoch) {
            true => Err(ErrorCode::InvalidProducerEpoch),
            false => Ok(()),
        }
    }

    /// Ends a producer's transaction here, for a coordinator of that transaction version (rule 35
    /// of `wire/PROTOCOL.md`).
    ///
    /// # Errors
    /// Kafka's code; nothing was appended.
    pub fn append_marker(
        &mut self,
        now_ms: i64,
        memory: &mut impl Memory<Chunk = M::Chunk>,
        marker: &Marker,
        version: i8,
        out: &mut Advanced,
    ) -> Result<Appended, ErrorCode> {
        let appended = self.log.append_marker(now_ms, memory, marker, version, self.leader_epoch);
        let appended = appended.map_err(append_error)?;
        self.verifications.end_by_marker(marker, version);
        out.ended.push((*marker, appended.base_offset));
        Ok(appended)
    }

    /// `waiter` is given back by [`Partition::advance`] once everything below `end` is
    /// acknowledged.
    pub fn wait(&mut self, acks: Acks, end: i64, waiter: Waiter) {
        let queue = match acks {
            Acks::None => return,
            Acks::Leader => &mut self.leader_waiters,
            Acks::All => &mut self.all_waiters,
        };
        // Nearly always the last. A duplicate waits for an offset that others already passed.
        let before = queue.iter().rposition(|(other, _)| *other <= end);
        queue.insert(before.map_or(0, |at| at + 1), (end, waiter));
    }

    /// `watcher` is given back by [`Partition::advance`] when the high watermark next moves.
    pub fn watch(&mut self, watcher: Watcher) {
        // A fetch that took the place of an earlier one takes over what that one left behind.
        let same = |other: &&mut Watcher| {
            other.shard == watcher.shard && other.request.place() == watcher.request.place()
        };
        match self.watchers.iter_mut().find(same) {
            // A late word of the earlier one.
            Some(other) if other.request > watcher.request => {}
            Some(other) => *other = watcher,
            None => self.watchers.push(watcher),
        }
    }

    /// The same for a place in a session. Nobody takes it back: a session that is gone does not
    /// hear of it, and the one that takes its place in the table takes this over.
    pub fn watch_session(&mut self, watcher: SessionWatcher) {
        let same = |other: &&mut SessionWatcher| {
            other.shard == watcher.shard && other.session.place() == watcher.session.place()
        };
        match self.session_watchers.iter_mut().find(same) {
            Some(other) if other.session > watcher.session => {}
            Some(other) => *other = watcher,
            None => self.session_watchers.push(watcher),
        }
    }

    fn wake_all(&mut self, out: &mut Advanced) {
        out.woken.append(&mut self.watchers);
        out.moved.append(&mut self.session_watchers);
    }

    /// `watcher` no longer cares.
    pub fn unwatch(&mut self, watcher: Watcher) {
        self.watchers.retain(|other| *other != watcher);
    }

    /// Takes note of what the log has made durable, and says who is served by it.
    pub fn advance(&mut self, out: &mut Advanced) {
        if self.log.is_failed() {
            return self.fail(ErrorCode::KafkaStorageError, out);
        }
        let durable = self.log.durable_offset();
        // The in-sync set is this broker: what it holds durably, every replica holds. What was
        // given out under a weaker durability than the topic has now stays given out.
        let high_watermark = durable.max(self.high_watermark);
        release(&mut self.leader_waiters, durable, out);
        release(&mut self.all_waiters, high_watermark, out);
        if high_watermark > self.high_watermark {
            self.high_watermark = high_watermark;
            self.log.replicated(high_watermark);
            self.wake_all(out);
        }
    }

    /// Everyone who waits is told `code`.
    pub fn fail(&mut self, code: ErrorCode, out: &mut Advanced) {
        for (_, waiter) in self.leader_waiters.drain(..).chain(self.all_waiters.drain(..)) {
            out.acknowledged.push((waiter, code));
        }
        self.wake_all(out);
    }

    /// What a fetch of `from` may be given now: whole batches below what it may see.
    ///
    /// # Errors
    /// Kafka's code (rule 48 of `wire/PROTOCOL.md`).
    pub fn read(
        &self,
        from: i64,
        isolation: Isolation,
        bytes_max: usize,
        min_one: bool,
    ) -> Result<ReadPlan<SliceOf<M>>, ErrorCode> {
        if self.log.is_failed() {
            return Err(ErrorCode::KafkaStorageError);
        }
        if from > self.log.end_offset() || from < self.log.log_start_offset() {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        let upto = self.readable_offset(isolation);
        if from >= upto {
            return Ok(ReadPlan::Empty);
        }
        self.log.read(from, upto, bytes_max, min_one).map_err(read_error)
    }

    /// Deletes every record before `before`, -1 = the high watermark; gives back the first offset
    /// that is left. Whoever waits for more is woken: its offset may be gone (rule 64 of
    /// `wire/PROTOCOL.md`).
    ///
    /// # Errors
    /// POLICY_VIOLATION for a log that is compacted only, OFFSET_OUT_OF_RANGE above the high
    /// watermark, KAFKA_STORAGE_ERROR for a log that failed.
    pub fn delete_records(&mut self, before: i64, out: &mut Advanced) -> Result<i64, ErrorCode> {
        if self.log.is_failed() {
            return Err(ErrorCode::KafkaStorageError);
        }
        if self.rules.compacted && !self.rules.deletes {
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
            self.wake_all(out);
        }
        Ok(self.log.log_start_offset())
    }

    /// Deletes what lies before `offset`, which has been written again behind it.
    pub fn drop_before(&mut self, offset: i64, out: &mut Advanced) {
        if !self.log.is_failed() && offset > self.log.log_start_offset() {
            assert!(offset <= self.high_watermark, "only what is durable stands for what was");
            self.log.advance_log_start(offset);
            self.wake_all(out);
        }
    }

    /// Where a follower whose last record is of `epoch` must cut its log before it fetches `offset`
    /// (KIP-595): (epoch, end offset). -1 is not checked.
    pub fn diverging(&self, epoch: i32, offset: i64) -> Option<(i32, i64)> {
        if epoch < 0 {
            return None;
        }
        let end = self.end_of_epoch(epoch)?;
        (end.epoch < epoch || end.end_offset < offset).then_some((end.epoch, end.end_offset))
    }

    /// Where the largest epoch at or below `epoch` ends; `None` when there is none, or none that
    /// new (rule 52 of `wire/PROTOCOL.md`). The present epoch is known from its first moment,
    /// before its first batch.
    pub fn end_of_epoch(&self, epoch: i32) -> Option<EpochEnd> {
        let end_offset = self.log.end_offset();
        let written = self.log.epochs().latest().map_or(-1, |latest| latest.epoch);
        match epoch {
            e if e == self.leader_epoch => Some(EpochEnd { epoch, end_offset }),
            // The present one has no batch yet: the one before it ends where the log does.
            e if (written + 1..self.leader_epoch).contains(&e) => {
                Some(EpochEnd { epoch: if written < 0 { e } else { written }, end_offset })
            }
            e => self.log.end_offset_for_epoch(e),
        }
    }

    /// Checks the leader epoch that a client believes in (KIP-320); -1 is not checked (rule 51 of
    /// `wire/PROTOCOL.md`).
    pub fn check_epoch(&self, epoch: i32) -> Result<(), ErrorCode> {
        match epoch {
            -1 => Ok(()),
            e if e < self.leader_epoch => Err(ErrorCode::FencedLeaderEpoch),
            e if e > self.leader_epoch => Err(ErrorCode::UnknownLeaderEpoch),
            _ => Ok(()),
        }
    }
}

fn release(queue: &mut VecDeque<(i64, Waiter)>, reached: i64, out: &mut Advanced) {
    while queue.front().is_some_and(|(end, _)| *end <= reached) {
        let (_, waiter) = queue.pop_front().expect("just seen");
        out.acknowledged.push((waiter, ErrorCode::None));
    }
}

/// The place where the log's errors get their Kafka codes.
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

/// The place where the log's read errors get their Kafka codes.
pub fn read_error(error: ReadError) -> ErrorCode {
    match error {
        ReadError::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        _ => ErrorCode::KafkaStorageError,
    }
}
