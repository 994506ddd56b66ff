//! The state of the active controller, and how it writes records.
//!
//! In a cluster, [`super::ControllerNode`] replicates the records and its caller holds the replies
//! back. A single node has no quorum, so there the controller does both itself.
//!
//! Invariants:
//! - `staged` is the image after every appended record, and `durable` the image after every record
//!   that the log has reported durable. Decisions use `staged`. Shards see only `durable`.
//! - A reply waits until every record that was staged at the time of its decision is durable. This
//!   holds even if the request changed nothing, because the reply may depend on those records.
//! - Appends are issued in offset order. Each is one batch, so a crash keeps all of it or none.
//! - After a failed append nothing more is written, because the log's contents are unknown until it
//!   is opened again.

use std::collections::VecDeque;

use ringlog_wire::records::{
    AbortTransactionRecord, ControlRecord, MetadataRecord, PartitionChangeRecord, ProducerIdsRecord,
};
use ringlog_wire::{ErrorCode, Uuid};

use super::command::{Append, Command, ProducerIds, Reply, Settings, StartError};
use super::sessions::Sessions;
use crate::metadata::batches::{self, BATCH_BYTES_MAX, BATCH_RECORDS_MAX, Stamp};
use crate::metadata::bootstrap::{self, Node};
use crate::metadata::features;
use crate::metadata::fold::Fold;
use crate::metadata::image::{BrokerImage, FeatureRange, Image, Position};
use crate::metadata::topic_config::MIN_INSYNC_REPLICAS;

/// The most replies that may wait for their records to commit. Further requests are rejected.
pub const WAITING_MAX: usize = 4096;
/// The number of producer ids that one ProducerIds record allocates.
pub const PRODUCER_IDS_BLOCK: i64 = 1000;

enum Records {
    Control(Vec<ControlRecord>),
    Data(Vec<MetadataRecord>),
}

struct Pending {
    at: Stamp,
    next_offset: i64,
    records: Records,
}

struct Waiting {
    /// The reply is sent once all records below this offset are durable.
    below: i64,
    token: u64,
    reply: Reply,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Serving,
    Stopping,
    Stopped,
    Failed,
}

/// The active controller, which validates metadata changes and writes the metadata log.
pub struct Controller {
    pub(super) node: Node,
    pub(crate) settings: Settings,
    pub(crate) staged: Fold,
    /// The committed metadata, which only a single node's controller tracks and publishes.
    durable: Option<Fold>,
    pub(super) sessions: Sessions,
    durable_end: i64,
    next_offset: i64,
    epoch: i32,
    broker_epoch: i64,
    pending: VecDeque<Pending>,
    waiting: VecDeque<Waiting>,
    state: State,
}

/// A batch over [`BATCH_BYTES_MAX`] or [`BATCH_RECORDS_MAX`].
pub(super) struct TooLarge;

impl Controller {
    /// Starts a single node's controller on a log that `fold` has replayed to its end (`fold` is
    /// empty for a new log). `epoch` must be a raft epoch that no record and no vote has used. The
    /// caller must store it durably in `quorum-state` before it executes the returned commands.
    ///
    /// # Errors
    /// Fails if the log belongs to another quorum, or has an unsupported `kraft.version` or
    /// `metadata.version`.
    pub fn start(
        now_ms: i64,
        node: Node,
        settings: Settings,
        fold: Fold,
        epoch: i32,
    ) -> Result<(Controller, Vec<Command>), StartError> {
        check_quorum(&node, fold.staged())?;
        assert!(epoch > fold.staged().applied.epoch, "a start is a new epoch");
        let durable = Some(fold.clone().with_deltas());
        let mut controller = Controller { durable, ..Controller::new(node, settings, fold, epoch) };
        let commands = controller.begin(now_ms);
        Ok((controller, commands))
    }

    /// A controller that continues the log after the records in `fold`, which are all committed.
    pub(super) fn new(node: Node, settings: Settings, fold: Fold, epoch: i32) -> Controller {
        let next_offset = fold.staged().applied.offset + 1;
        Controller {
            node,
            settings,
            durable: None,
            sessions: Sessions::default(),
            staged: fold,
            durable_end: next_offset,
            next_offset,
            epoch,
            broker_epoch: -1,
            pending: VecDeque::new(),
            waiting: VecDeque::new(),
            state: State::Serving,
        }
    }

    /// The metadata on which the controller decides. It includes uncommitted records.
    pub fn image(&self) -> &Image {
        self.staged.staged()
    }

    /// The feature levels that this controller supports.
    pub(super) fn supported_features(&self) -> Vec<FeatureRange> {
        match self.durable {
            Some(_) => features::supported(),
            None => features::supported_as_controller(),
        }
    }

    /// Aborts a metadata transaction that the previous controller left open. In a new cluster, it
    /// writes the `initial` records.
    pub(super) fn prepare_log(
        &mut self,
        now_ms: i64,
        initial: Vec<MetadataRecord>,
        out: &mut Vec<Command>,
    ) {
        let min_insync = self.settings.statics.get(MIN_INSYNC_REPLICAS);
        let min_insync = min_insync.map_or("1", String::as_str).trim();
        let mut records = Vec::new();
        if self.staged.in_transaction() {
            let reason = Some("a new controller found the transaction open".into());
            records.push(MetadataRecord::AbortTransaction(AbortTransactionRecord { reason }));
        }
        if self.staged.published().metadata_version().is_none() {
            records.extend(bootstrap::bootstrap_transaction(initial, min_insync));
        }
        self.append_split(now_ms, records, out);
    }

    fn begin(&mut self, now_ms: i64) -> Vec<Command> {
        let mut out = Vec::new();
        let (id, voters) = (self.node.id, [self.node.as_voter()]);
        let mut control = vec![bootstrap::leader_change(id, &[id], [id].into_iter())];
        let quorum = &self.staged.staged().quorum;
        if quorum.kraft_version.is_none() {
            control.extend([bootstrap::kraft_version(), bootstrap::voters(&voters)]);
        } else if quorum.voters != voters {
            control.push(bootstrap::voters(&voters));
        }
        self.append_control(now_ms, control, &mut out);
        self.prepare_log(now_ms, bootstrap::feature_levels().collect(), &mut out);
        let controller = bootstrap::register_controller(&self.node, features::supported());
        self.append_split(now_ms, vec![controller], &mut out);
        self.broker_epoch = self.next_offset;
        let broker = bootstrap::register_broker(&self.node, self.broker_epoch);
        self.append_split(now_ms, vec![broker], &mut out);
        let unfence = bootstrap::unfence(&self.node, self.broker_epoch, self.staged.staged());
        self.append_split(now_ms, unfence, &mut out);
        out
    }

    /// The epoch of this node's registration.
    pub fn broker_epoch(&self) -> i64 {
        self.broker_epoch
    }

    /// The raft epoch.
    pub fn epoch(&self) -> i32 {
        self.epoch
    }

    /// The log end offset.
    pub(super) fn next_offset(&self) -> i64 {
        self.next_offset
    }

    /// The offset after the last durable record.
    pub(super) fn durable_end(&self) -> i64 {
        self.durable_end
    }

    /// True once this node's registration is durable and unfenced: shards may serve.
    pub fn is_serving(&self) -> bool {
        let durable = self.durable.as_ref();
        durable
            .and_then(|fold| fold.published().brokers.get(&self.node.id))
            .is_some_and(|broker| broker.epoch == self.broker_epoch && !broker.fenced)
    }

    /// Notes that the records below `end` are durable: publishes them and releases their replies.
    pub fn committed(&mut self, end: i64) -> Vec<Command> {
        assert!(end <= self.next_offset, "the log is ahead of its only writer");
        self.durable_end = self.durable_end.max(end);
        let mut out = Vec::new();
        if let Some(durable) = &mut self.durable {
            while let Some(pending) = pop_if(&mut self.pending, |next| next.next_offset <= end) {
                apply(durable, pending.at, &pending.records);
            }
            out.extend(durable.take_delta().map(Command::Publish));
        }
        while let Some(next) = pop_if(&mut self.waiting, |next| next.below <= end) {
            out.push(Command::Reply(next.token, next.reply));
        }
        self.finish_stop(&mut out);
        out
    }

    /// Notes that an append failed: pending requests get an error, and nothing is written again.
    pub fn failed(&mut self) -> Vec<Command> {
        self.state = State::Failed;
        self.pending.clear();
        let told = |waiting: Waiting| {
            let reply = waiting.reply.refused(ErrorCode::KafkaStorageError);
            Command::Reply(waiting.token, reply)
        };
        self.waiting.drain(..).map(told).collect()
    }

    /// Begins a clean stop: the partitions lose their leader and the broker is fenced.
    /// [`Command::Stopped`] follows when these records are durable.
    pub fn stop(&mut self, now_ms: i64) -> Vec<Command> {
        let mut out = Vec::new();
        if self.state != State::Serving {
            return out;
        }
        self.state = State::Stopping;
        let records = bootstrap::shut_down(&self.node, self.broker_epoch, self.staged.staged());
        self.append_split(now_ms, records, &mut out);
        let fence = bootstrap::fence(&self.node, self.broker_epoch);
        self.append_split(now_ms, vec![fence], &mut out);
        out
    }

    fn finish_stop(&mut self, out: &mut Vec<Command>) {
        if self.state == State::Stopping && self.pending.is_empty() {
            self.state = State::Stopped;
            out.push(Command::Stopped(self.broker_epoch));
        }
    }

    /// Allocates a block of producer ids. The reply carries `token`.
    pub fn allocate_producer_ids(&mut self, now_ms: i64, token: u64) -> Vec<Command> {
        let mut out = Vec::new();
        if let Some(code) = self.refusal() {
            let code = if code == ErrorCode::RequestTimedOut {
                ErrorCode::CoordinatorLoadInProgress
            } else {
                code
            };
            return vec![Command::Reply(token, Reply::ProducerIds(Err(code)))];
        }
        let ids = self.producer_ids(now_ms, self.node.id, self.broker_epoch, &mut out);
        self.reply(token, Reply::ProducerIds(ids), &mut out);
        out
    }

    /// Allocates a block of producer ids to a registered broker.
    ///
    /// # Errors
    /// STALE_BROKER_EPOCH, or UNKNOWN_SERVER_ERROR if all ids are used up.
    pub fn producer_ids(
        &mut self,
        now_ms: i64,
        broker_id: i32,
        broker_epoch: i64,
        out: &mut Vec<Command>,
    ) -> Result<ProducerIds, ErrorCode> {
        self.registration(broker_id, broker_epoch)?;
        let first = self.image().next_producer_id;
        let next_producer_id =
            first.checked_add(PRODUCER_IDS_BLOCK).ok_or(ErrorCode::UnknownServerError)?;
        let record = ProducerIdsRecord { broker_id, broker_epoch, next_producer_id };
        self.append_split(now_ms, vec![MetadataRecord::ProducerIds(record)], out);
        Ok(ProducerIds { first, count: PRODUCER_IDS_BLOCK })
    }

    /// The broker's registration, if it has this broker epoch.
    pub(super) fn registration(&self, id: i32, epoch: i64) -> Result<&BrokerImage, ErrorCode> {
        self.image()
            .brokers
            .get(&id)
            .filter(|it| it.epoch == epoch)
            .ok_or(ErrorCode::StaleBrokerEpoch)
    }

    /// Starts a new leader epoch for a partition whose log lost records, so that consumers who read
    /// them detect the truncation.
    pub fn lead_again(
        &mut self,
        now_ms: i64,
        token: u64,
        topic: Uuid,
        partition: i32,
    ) -> Vec<Command> {
        let mut out = Vec::new();
        let known = self.staged.staged().partition(topic, partition);
        let change =
            known.and_then(|known| bootstrap::lead_again(&self.node, topic, partition, known));
        if let (Some(change), None) = (change, self.refusal()) {
            self.append_split(now_ms, vec![MetadataRecord::PartitionChange(change)], &mut out);
        }
        self.reply(token, Reply::PartitionChanged, &mut out);
        out
    }

    /// Writes a partition change that the caller has decided. A change that does not apply to the
    /// image, for example because the partition was deleted, is dropped.
    pub fn change_partition(
        &mut self,
        now_ms: i64,
        token: u64,
        change: PartitionChangeRecord,
    ) -> Vec<Command> {
        let (mut out, record) = (Vec::new(), MetadataRecord::PartitionChange(change));
        let at = Position { offset: self.next_offset, epoch: self.epoch };
        if self.refusal().is_none() && self.staged.clone().apply(&record, at).is_ok() {
            self.append_split(now_ms, vec![record], &mut out);
        }
        self.reply(token, Reply::PartitionChanged, &mut out);
        out
    }

    /// The error for new requests, if the controller accepts none now.
    pub(super) fn refusal(&self) -> Option<ErrorCode> {
        match self.state {
            State::Serving if self.waiting.len() < WAITING_MAX => None,
            State::Serving => Some(ErrorCode::RequestTimedOut),
            State::Stopping | State::Stopped => Some(ErrorCode::NotController),
            State::Failed => Some(ErrorCode::KafkaStorageError),
        }
    }

    /// On a single node, replies as soon as all staged records are durable. Otherwise replies now.
    pub(super) fn reply(&mut self, token: u64, reply: Reply, out: &mut Vec<Command>) {
        if self.durable.is_none() || self.durable_end == self.next_offset {
            out.push(Command::Reply(token, reply));
        } else {
            self.waiting.push_back(Waiting { below: self.next_offset, token, reply });
        }
    }

    pub(super) fn append_control(
        &mut self,
        now_ms: i64,
        records: Vec<ControlRecord>,
        out: &mut Vec<Command>,
    ) {
        let at = self.stamp(now_ms);
        let batch = batches::control_batch(at, &records);
        self.stage(at, records.len(), Records::Control(records), batch, out);
    }

    /// Appends records that need not be atomic together, in as many batches as it takes.
    pub(super) fn append_split(
        &mut self,
        now_ms: i64,
        mut records: Vec<MetadataRecord>,
        out: &mut Vec<Command>,
    ) {
        while !records.is_empty() {
            let mut count = records.len().min(BATCH_RECORDS_MAX);
            while self.append_atomic(now_ms, records[..count].to_vec(), out).is_err() {
                assert!(count > 1, "the size of a single record was checked");
                count /= 2;
            }
            records.drain(..count);
        }
    }

    /// Appends records as one batch, or not at all.
    pub(super) fn append_atomic(
        &mut self,
        now_ms: i64,
        records: Vec<MetadataRecord>,
        out: &mut Vec<Command>,
    ) -> Result<(), TooLarge> {
        if records.len() > BATCH_RECORDS_MAX {
            return Err(TooLarge);
        }
        let at = self.stamp(now_ms);
        let batch = batches::data_batch_at(self.image().written_version(), at, &records);
        if batch.len() > BATCH_BYTES_MAX {
            return Err(TooLarge);
        }
        self.stage(at, records.len(), Records::Data(records), batch, out);
        Ok(())
    }

    fn stamp(&self, now_ms: i64) -> Stamp {
        Stamp { base_offset: self.next_offset, epoch: self.epoch, now_ms }
    }

    fn stage(
        &mut self,
        at: Stamp,
        count: usize,
        records: Records,
        batch: Vec<u8>,
        out: &mut Vec<Command>,
    ) {
        apply(&mut self.staged, at, &records);
        let next_offset = at.base_offset + count as i64;
        assert!(self.staged.staged().applied.offset + 1 == next_offset, "every record is folded");
        self.next_offset = next_offset;
        if self.durable.is_some() {
            self.pending.push_back(Pending { at, next_offset, records });
        }
        out.push(Command::Append(Append {
            base_offset: at.base_offset,
            next_offset,
            epoch: at.epoch,
            batch,
        }));
    }
}

fn pop_if<T>(queue: &mut VecDeque<T>, ready: impl Fn(&T) -> bool) -> Option<T> {
    if queue.front().is_some_and(ready) { queue.pop_front() } else { None }
}

fn apply(fold: &mut Fold, at: Stamp, records: &Records) {
    let position =
        |index: usize| Position { offset: at.base_offset + index as i64, epoch: at.epoch };
    let applied = match records {
        Records::Control(records) => records
            .iter()
            .enumerate()
            .try_for_each(|(index, record)| fold.apply_control(record, position(index))),
        Records::Data(records) => records
            .iter()
            .enumerate()
            .try_for_each(|(index, record)| fold.apply(record, position(index))),
    };
    if let Err(error) = applied {
        panic!("the controller wrote a record that does not fold: {error}");
    }
}

fn check_quorum(node: &Node, image: &Image) -> Result<(), StartError> {
    if let Some(level) =
        image.metadata_version().filter(|it| *it > features::METADATA_VERSION_LEVEL)
    {
        return Err(StartError::MetadataVersion(level));
    }
    let quorum = &image.quorum;
    match quorum.kraft_version {
        None if image.applied == Position::START => return Ok(()),
        Some(1) => {}
        version => return Err(StartError::KraftVersion(version.unwrap_or(0))),
    }
    let own = node.as_voter();
    match quorum.voters.as_slice() {
        [voter] if (voter.id, voter.directory) == (own.id, own.directory) => Ok(()),
        voters => Err(StartError::Voters { voters: voters.to_vec(), node: own }),
    }
}
