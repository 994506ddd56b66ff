//! Runs Produce requests.
//!
//! The request is parsed in place, and each batch goes through these methods of
//! [`PendingProduces`]:
//!
//! 1. `begin` and `produce_topic` refuse what the client may not write, or what does not exist.
//! 2. `produce_partition` forwards the batch if another shard owns its log ([`crossing`]), or
//!    holds it while the log is [`moving`].
//! 3. `append_or_queue` queues it if its log cannot take it at once ([`waiting`]).
//! 4. `append_if_leader` finds the log, and `check_and_append` validates and appends the batch.
//!    One that begins a transaction in its partition first waits for the coordinator ([`verify`]).
//! 5. `acknowledged` and `produced` collect the results, and the last one sends the response.
//!
//! A request with acks = 0 gets no response, and an error closes its connection (rule 11 of
//! `wire/PROTOCOL.md`). The bytes that the shard decompresses for a request count against the
//! connection's share of the turn, and [`slow`] bounds them.

mod crossing;
mod moving;
mod prefetch;
mod slow;
mod verify;
mod waiting;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use std::vec;

use bytes::Bytes;
use ringlog_api::produce::{
    ProduceResponseEntry, RECORD_ERRORS_MAX, acks_of, refuse_all, refuse_transaction,
};
use ringlog_api::{PARTITIONS_MAX, Request, ResponseTarget, produce};
use ringlog_dirs::log_dirs::LogDir;
use ringlog_dirs::space::SpaceAccount;
use ringlog_ids::{ShardId, WallTime};
use ringlog_metadata::access::{AclOperation, Resource};
use ringlog_metadata::rules::TopicRules;
use ringlog_metadata::{TopicPartition, names};
use ringlog_metrics::DisconnectReason;
use ringlog_metrics::refusals::ResponsibleParty;
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_partition::condition::AppendCondition;
use ringlog_partition::gather::FanOutRequests;
use ringlog_partition::refused::{Overflow, ProducerOrder, RequestedTopic};
use ringlog_partition::replica::{
    AckRecipient, AckWaiter, Acks, Partition, ReplicaRole, TopicName, VerificationGuard,
};
use ringlog_partition::slab::{LogKey, ProduceKey, SharePartitionKey, Slab, VerificationKey};
use ringlog_partition::topics::{PartitionLocation, Topic};
use ringlog_partition::validate;
use ringlog_partition::validate::{BatchContext, ProduceError};
use ringlog_shard::ConnId;
use ringlog_shard::buf::ReceiveChunk;
use ringlog_storage::AppendInfo;
use ringlog_wire::Uuid;
use ringlog_wire::api::produce::{RequestView, TopicView};
use ringlog_wire::batch::{Batch, Codecs, HEADER_BYTES};
use ringlog_wire::error::ErrorCode;
use ringlog_wire::header::RequestHeader;
use smallvec::SmallVec;

pub use self::crossing::PooledProduceData;
use self::slow::{CodecAllowance, REQUEST_WORK};
use self::verify::{PendingVerification, UnverifiedBatch, origin_of};
use self::waiting::AppendQueues;
use crate::context::log_state::LogState;
use crate::context::logs::LocalReplica;
use crate::context::outbox::ConnectionAction;
use crate::context::turn_budget::TurnTask;
use crate::context::{Context, work};
use crate::memory::account::MemoryCategory;
use crate::memory::congestion;
use crate::memory::pool::{LogChunk, LogMemory, PoolMemory};
use crate::message::event::{DEAD_LETTERS_TIMEOUT, DeadLetters, ShareEvent};
use crate::message::{ForwardedProduce, ProduceOrigin, ProducePart, ProducedPartition};
use crate::requests::opening::will_lead;

/// Who gets the results of a produce request.
#[derive(Clone, Copy, Debug)]
enum ProduceRequester {
    Client(ResponseTarget),
    /// The share partition with this key, which writes dead letters.
    Share(SharePartitionKey),
}

/// A produce request that waits for its partitions; each waiting entry is one part. Most requests
/// have one partition and need no extra allocation.
#[derive(Debug)]
struct PendingProduce {
    to: ProduceRequester,
    acks: Acks,
    /// Each topic, with the number of entries that belong to it.
    topics: SmallVec<[(Arc<TopicName>, usize); 1]>,
    entries: SmallVec<[ProduceResponseEntry; 1]>,
}

/// How far a batch has come on its way to the log.
#[derive(Clone, Copy)]
enum BatchStage {
    /// The batch is as its client has sent it.
    Received,
    /// The batch is valid, and has the form in which it is stored.
    Checked,
    /// The batch is checked, and its transaction was verified for the log with this key.
    Verified(LogKey, VerificationGuard),
}

impl BatchStage {
    /// Whether a batch in this stage may go into the log `log_key`. A verification is void once the
    /// log has been opened again, because the new log knows nothing of it.
    fn holds_for(self, log_key: LogKey) -> bool {
        match self {
            BatchStage::Received | BatchStage::Checked => true,
            BatchStage::Verified(verified_for, _) => verified_for == log_key,
        }
    }
}

/// A batch on its way to a partition of this shard, without its bytes.
#[derive(Clone, Copy)]
struct IncomingBatch {
    to: TopicPartition,
    /// Who is notified when the batch is durable.
    waiter: AckWaiter,
    stage: BatchStage,
}

impl IncomingBatch {
    /// The batch at position `entry` of a `request` that waits on `shard`.
    fn received(
        to: TopicPartition,
        shard: ShardId,
        request: ProduceKey,
        entry: u32,
    ) -> IncomingBatch {
        let what = AckRecipient::Produce(request);
        let waiter = AckWaiter { what, shard, entry, base_offset: -1, log_append_time: -1 };
        IncomingBatch { to, waiter, stage: BatchStage::Received }
    }
}

/// What has become of a batch that was not refused.
enum AppendOutcome {
    /// The batch is in the log, or the log has it from an earlier attempt.
    Appended,
    /// The batch begins a transaction in its partition, so the coordinator has to be asked first.
    NeedsVerification(UnverifiedBatch),
    /// The batch has to be tried again when this resource is available.
    Wait(ExhaustedResource),
}

/// The parameters and state shared by all appends of one request.
struct AppendParams {
    on_behalf: ProduceOrigin,
    allowance: CodecAllowance,
    acks: Acks,
    version: i16,
    /// How many more record errors the response may list.
    problems_left: usize,
    transactional_id: Option<Arc<str>>,
    /// The batches that wait for the transaction coordinator.
    unverified: Vec<UnverifiedBatch>,
    /// [`ProducePart::is_overtaking`] for the records that are being appended.
    is_overtaking: bool,
    /// The records of the request's only partition, if they were received into a separate chunk.
    pooled: Option<ReceiveChunk>,
}

impl AppendParams {
    fn new(
        on_behalf: ProduceOrigin,
        version: i16,
        transactional_id: Option<Arc<str>>,
    ) -> AppendParams {
        AppendParams {
            on_behalf,
            allowance: CodecAllowance::WHOLE,
            acks: match on_behalf {
                ProduceOrigin::Request(_, acks) => acks,
                ProduceOrigin::AcksZero(_) => Acks::None,
            },
            version,
            problems_left: RECORD_ERRORS_MAX,
            transactional_id,
            unverified: Vec::new(),
            is_overtaking: false,
            pooled: None,
        }
    }

    /// Splits off the parameters of one batch that has to wait.
    fn for_later(&mut self) -> AppendParams {
        let problems_left = self.problems_left.min(validate::RECORD_PROBLEMS_MAX);
        self.problems_left -= problems_left;
        AppendParams {
            problems_left,
            is_overtaking: self.is_overtaking,
            ..AppendParams::new(self.on_behalf, self.version, self.transactional_id.clone())
        }
    }

    fn context<'a>(&self, rules: &'a TopicRules, wall_time: WallTime) -> BatchContext<'a> {
        BatchContext {
            rules,
            produce_version: self.version,
            wall_time,
            problems_max: self.problems_left,
        }
    }

    /// A partition's records, from the request itself or from the separate chunk.
    fn records<'a>(&'a self, of_request: Option<&'a [u8]>) -> Option<&'a [u8]> {
        of_request.or(self.pooled.as_deref())
    }
}

/// Why all batches of a request are refused.
enum RequestError {
    /// Its transaction is denied or malformed. This takes precedence over all other errors.
    Transaction(ProduceError),
    /// The request is invalid. A denied topic or an unknown partition takes precedence.
    Invalid(ProduceError),
}

/// The state of a request while its partitions are being processed.
struct RequestState<'a> {
    /// The request's body.
    body: &'a [u8],
    /// The same bytes in a form that other shards can hold, once one of them needs it.
    shared_body: Option<Bytes>,
    pending: PendingProduce,
    /// The key under which the request will wait.
    key: ProduceKey,
    params: AppendParams,
    error: Option<RequestError>,
    /// Whether the client may write to the coordinators' topics.
    is_admin: bool,
}

/// Closes the connection after a produce with acks = 0 has failed. The client has no other way to
/// learn of the error.
pub fn fail_unacked(cx: &mut Context<'_>, conn: ConnId, error: ErrorCode) {
    cx.counters.error(ringlog_wire::api::produce::API.key, error);
    let why = format!("a produce with acks = 0 failed: {}", error.name());
    cx.outbox
        .to_clients
        .push_back((conn, ConnectionAction::Close(DisconnectReason::UnackedFailed, why)));
}

/// The first version of Produce that names topics by their ids (KIP-516).
const TOPIC_ID_VERSION: i16 = 13;

fn topic_of<'a>(cx: &'a Context<'_>, view: &TopicView<'_>, version: i16) -> Option<&'a Arc<Topic>> {
    if version >= TOPIC_ID_VERSION {
        cx.metadata.topics.with_id(view.topic_id)
    } else {
        cx.metadata.topics.named(view.name)
    }
}

/// The first [congested](crate::memory::congestion) topic that a Produce request names.
/// `pooled_body` is the request's body if that is not in its `frame`.
#[cold]
pub fn congested_topic(cx: &Context<'_>, frame: &[u8], pooled_body: Option<&[u8]>) -> Option<Uuid> {
    let api = &ringlog_wire::api::produce::API;
    let (header, body) = RequestHeader::parse(api, frame).ok()?;
    let version = header.version;
    if !api.serves(version) {
        return None;
    }
    let view = RequestView::parse(version, pooled_body.unwrap_or(body)).ok()?;
    let topics =
        view.topics().take(PARTITIONS_MAX).filter_map(|topic| topic_of(cx, &topic, version));
    cx.shared.pressure.congestion.first_of(topics.map(|topic| topic.name.id))
}

fn count_refusal(cx: &mut Context<'_>, to: TopicPartition) {
    let location = cx.metadata.location(to).unwrap_or(PartitionLocation::Failed);
    cx.topic_counts(location, to.topic).refused();
}

/// What a batch of `bytes` has to wait for before the log `log_key` can take it. This first
/// tries to free memory for the batch.
fn transient_wait(
    cx: &mut Context<'_>,
    log_key: LogKey,
    stage: BatchStage,
    bytes: usize,
) -> Option<ExhaustedResource> {
    // Each partition of a request may begin a chunk, however small its batch is.
    let has_memory = cx.reclaim_for_records(bytes) || cx.reactor.pool().free_bytes() > 0;
    let replica = cx.logs.get(log_key)?;
    let is_moving = match stage {
        // A verification holds only for this opening of the log.
        BatchStage::Verified(..) => replica.state.is_switching(),
        BatchStage::Received | BatchStage::Checked => matches!(replica.state, LogState::Moving(_)),
    };
    let reason = if is_moving {
        ExhaustedResource::OpenLog
    } else if replica.partition.log.has_many_unsealed_segments() {
        ExhaustedResource::SegmentRoll
    } else if !has_memory {
        ExhaustedResource::RecordMemory
    } else {
        return None;
    };
    let is_lasting = replica.state.is_removing()
        || replica.partition.log.is_failed()
        || cx.log_dir(log_key).is_down();
    // Waiting would not help such a log, so the batch goes on and is refused.
    (!is_lasting).then_some(reason)
}

fn send_response(cx: &mut Context<'_>, pending: &PendingProduce) {
    let to = match pending.to {
        ProduceRequester::Client(to) => to,
        ProduceRequester::Share(key) => {
            return cx.emit(ShareEvent::DeadLettersWritten(key, pending.entries[0].error));
        }
    };
    for entry in pending.entries.iter().filter(|entry| !entry.error.is_none()) {
        cx.counters.error(to.api.key, entry.error);
    }
    let bytes = produce::build_response(cx.metadata, to, &pending.topics, &pending.entries);
    cx.respond(to, bytes.into());
}

/// Whether a client's request needs no follower, and no disk that hangs. As in Kafka, its timeout
/// does not apply then. The producer would repeat the batches, and add to the disk's load.
fn waits_only_for_working_disks(cx: &Context<'_>, pending: &PendingProduce) -> bool {
    if !matches!(pending.to, ProduceRequester::Client(_))
        || cx.metadata.offline.write_health().is_down()
    {
        return false;
    }
    let ids = pending.topics.iter().flat_map(|(name, count)| std::iter::repeat_n(name.id, *count));
    ids.zip(&pending.entries).filter(|(_, entry)| !entry.done).all(|(topic, entry)| {
        let Some(partition) = cx.metadata.image.partition(topic, entry.index) else { return false };
        let needs_followers = pending.acks == Acks::All && partition.replicas.len() != 1;
        let dir = cx.shared.dirs.dir_of(TopicPartition { topic, index: entry.index });
        !needs_followers && dir.is_some_and(|dir| !cx.shared.dirs.open[dir].is_down())
    })
}

/// Queues the answer for an appended batch until the partition has what `acks` asks for.
fn wait_for_acks(
    partition: &mut Partition<LogMemory>,
    acks: Acks,
    appended: &AppendInfo,
    waiter: AckWaiter,
) {
    let AppendInfo { base_offset, last_offset, log_append_time, .. } = *appended;
    partition.wait(acks, last_offset + 1, AckWaiter { base_offset, log_append_time, ..waiter });
}

/// Whether a batch was received into a separate chunk at exactly the position that its log needs,
/// so that the log can adopt the chunk without a copy.
fn was_received_in_place(
    partition: &Partition<LogMemory>,
    wall_time: WallTime,
    batch: &Batch<'_>,
    pooled: Option<&ReceiveChunk>,
) -> bool {
    pooled.is_some_and(|chunk| {
        std::ptr::eq(batch.body(), &chunk[HEADER_BYTES..])
            // Copy a batch that fits the log's last chunk, or that chunk would be cached mostly
            // empty.
            && partition.log.chunk_space() < batch.header().size()
            && partition.log.position_in_block(wall_time, batch.header()) == Some(chunk.start())
    })
}

/// Refuses a conditional batch unless the log is as its producer has seen it.
#[cold]
fn check_condition(
    partition: &Partition<LogMemory>,
    condition: AppendCondition,
) -> Result<(), ProduceError> {
    partition.check_epoch(condition.leader_epoch).map_err(|code| ProduceError::new(code, ""))?;
    if partition.log.end_offset() != condition.end_offset {
        return Err(ProduceError::new(AppendCondition::UNMET, "The log ends at another offset."));
    }
    Ok(())
}

/// Makes room for `bytes` in `account`, or says why the log directory does not take it.
fn reserve_disk_space(
    dir: &LogDir,
    account: &mut SpaceAccount,
    bytes: usize,
) -> Result<(), &'static str> {
    if dir.is_down() {
        return Err("The broker's disk hangs or fails.");
    }
    if !account.admit(&dir.space, bytes as u64) {
        return Err("The broker's disk is nearly full.");
    }
    Ok(())
}

/// The produce requests in flight on one shard.
#[derive(Default)]
pub struct PendingProduces {
    pending: FanOutRequests<ProduceKey, PendingProduce>,
    /// Verifications sent to transaction coordinators, with the records that wait for them.
    verifications: Slab<VerificationKey, PendingVerification>,
    /// Records of other shards that wait for memory, oldest first. They count in their senders'
    /// accounts, which bounds this queue and holds their producers back.
    forwarded: VecDeque<(ShardId, vec::IntoIter<ProducePart>)>,
    /// The batches of this shard's clients for the partition that is changing its shard. They count
    /// like those on the bus.
    held: Vec<ProducePart>,
    /// The batches that were refused.
    pub order: ProducerOrder,
    /// Decompresses batches, one at a time.
    codecs: Codecs,
    queues: AppendQueues,
}

impl PendingProduces {
    /// Appends the batches of a client's request. Returns how many bytes were decompressed.
    pub fn begin(
        &mut self,
        cx: &mut Context<'_>,
        request: &Request<'_>,
        view: &RequestView<'_>,
        pooled: Option<PooledProduceData>,
    ) -> usize {
        let (pooled, shared_body) = match pooled {
            Some(PooledProduceData::Records(records)) => (Some(records), None),
            Some(PooledProduceData::Body(body)) => (None, Some(body)),
            None => (None, None),
        };
        let pending = PendingProduce {
            to: ProduceRequester::Client(request.response_target()),
            acks: acks_of(view.acks()).unwrap_or(Acks::Leader),
            topics: SmallVec::with_capacity(view.topics().len()),
            entries: SmallVec::new(),
        };

        let authorizer = cx.metadata.policy().guard(request);
        let error = match refuse_transaction(&authorizer, view, pooled.as_deref()) {
            Some(refusal) => Some(RequestError::Transaction(refusal)),
            None => refuse_all(view).map(RequestError::Invalid),
        };
        let transactional_id = view.transactional_id().map(Arc::from);
        // Each batch needs the key under which its request will wait, before it is known whether
        // the request has to wait at all. `park` checks that the key is still free.
        let on_behalf = match pending.acks {
            Acks::None => ProduceOrigin::AcksZero(request.conn),
            acks => ProduceOrigin::Request(self.pending.next_key(), acks),
        };
        let mut state = RequestState {
            body: request.body,
            shared_body,
            params: AppendParams {
                pooled,
                ..AppendParams::new(on_behalf, request.version, transactional_id)
            },
            pending,
            key: self.pending.next_key(),
            is_admin: produce::may_write_internal(&authorizer, request.client_id),
            error,
        };
        prefetch::for_request(cx, view, request.version);
        for topic in view.topics() {
            self.produce_topic(cx, request, &mut state, &topic);
        }
        let RequestState { pending, key, mut params, .. } = state;
        let timeout = Duration::from_millis(u64::try_from(view.timeout_ms()).unwrap_or(0));
        self.park(cx, pending, key, timeout);
        // This comes last, because a refusal looks for the waiting request.
        self.verify(cx, &mut params);
        cx.turn.spend(TurnTask::ClientBatches, (REQUEST_WORK - params.allowance.work) as usize);
        params.allowance.inflated as usize
    }

    /// Appends dead letters to a partition that this broker leads, like a client's batch.
    pub fn write_letters(&mut self, cx: &mut Context<'_>, letters: DeadLetters) {
        let DeadLetters { sender, to, batch, .. } = letters;
        let key = self.pending.next_key();
        let acks = Acks::All;
        let pending = PendingProduce {
            to: ProduceRequester::Share(sender),
            acks,
            topics: SmallVec::new(),
            entries: [ProduceResponseEntry::waiting(to.index)].into(),
        };
        self.park(cx, pending, key, DEAD_LETTERS_TIMEOUT);
        let owner = match cx.metadata.location(to) {
            Some(PartitionLocation::OtherShard(shard)) => shard,
            _ => cx.metadata.shard,
        };
        let request = ForwardedProduce {
            on_behalf: ProduceOrigin::Request(key, acks),
            version: TOPIC_ID_VERSION,
            transactional_id: None,
        };
        let part =
            ProducePart { request, entry: 0, to, records: batch.into(), is_overtaking: false };
        self.forward(cx, owner, part);
    }

    /// Whether a client's request with `bytes` of records may begin. This frees memory for it.
    pub fn admits(&self, cx: &mut Context<'_>, bytes: usize) -> bool {
        cx.turn.has_time(TurnTask::ClientBatches)
            && cx.account.has_capacity(MemoryCategory::Bus, 0)
            && self.try_free_memory(cx, bytes)
    }

    fn try_free_memory(&self, cx: &mut Context<'_>, bytes: usize) -> bool {
        let is_full = !cx.account.has_capacity(MemoryCategory::Batches, 0)
            && congestion::is_full(&self.queues.backlog, cx.account.limit(MemoryCategory::Batches));
        !is_full && cx.reclaim_for_records(bytes)
    }

    /// Lets the request wait, or answers it when nothing is left to wait for.
    fn park(
        &mut self,
        cx: &mut Context<'_>,
        pending: PendingProduce,
        key: ProduceKey,
        timeout: Duration,
    ) {
        let waiting = pending.entries.iter().filter(|entry| !entry.done).count();
        if pending.acks == Acks::None
            && let ProduceRequester::Client(ResponseTarget { conn, sequence, .. }) = pending.to
        {
            match pending.entries.iter().find(|entry| !entry.error.is_none()) {
                Some(entry) => fail_unacked(cx, conn, entry.error),
                None => cx
                    .outbox
                    .to_clients
                    .push_back((conn, ConnectionAction::Respond(sequence, None))),
            }
        } else if waiting == 0 {
            send_response(cx, &pending);
        } else {
            let inserted = self.pending.insert(pending);
            assert!(inserted == key, "nothing was parked while the request was taken apart");
            self.pending.add_parts(key, waiting);
            self.pending.set_deadline(key, cx.reactor.now() + timeout);
        }
    }

    /// The topic of which most bytes wait at their partitions.
    pub fn largest_backlog(&self, cx: &Context<'_>) -> Option<String> {
        let (id, _) = self.queues.backlog.largest()?;
        Some(format!("the topic {}", cx.metadata.topics.with_id(*id)?.name.name))
    }

    /// Whether no request of this shard's clients waits, and no batch for its partitions.
    pub fn is_empty(&self) -> bool {
        self.pending.is_empty() && self.queues.is_empty()
    }

    fn produce_topic(
        &mut self,
        cx: &mut Context<'_>,
        request: &Request<'_>,
        state: &mut RequestState<'_>,
        view: &TopicView<'_>,
    ) {
        let by_id = state.params.version >= TOPIC_ID_VERSION;
        let topic = topic_of(cx, view, state.params.version).cloned();
        let name = match &topic {
            Some(topic) => Arc::clone(&topic.name),
            None => Arc::new(TopicName { name: view.name.into(), id: view.topic_id }),
        };
        let to = |index| TopicPartition { topic: name.id, index };
        let is_unknown_id = by_id && topic.is_none();
        let is_protected = !state.is_admin && names::is_internal(&name.name);
        state.pending.topics.push((Arc::clone(&name), view.partitions().len()));
        state.pending.entries.reserve(view.partitions().len());
        // An unknown id has no name to judge, and is unknown for every client.
        if !matches!(state.error, Some(RequestError::Transaction(_)))
            && !is_unknown_id
            && let Err(code) = cx
                .metadata
                .policy()
                .guard(request)
                .check(AclOperation::Write, Resource::topic(&name.name))
        {
            let refused = view
                .partitions()
                .map(|partition| ProduceResponseEntry::refused(partition.index, code));
            state.pending.entries.extend(refused);
            return;
        }
        for partition in view.partitions() {
            let index = partition.index;
            let location = topic.as_ref().and_then(|topic| topic.location(index));
            let named =
                RequestedTopic { name: view.name, id: view.topic_id, principal: request.principal };
            let records = state.params.records(partition.records).unwrap_or_default();
            state.params.is_overtaking = self.order.on_received(
                named,
                index,
                location.is_some(),
                records,
                cx.reactor.steady_ms(),
            );
            // The errors are in their order of precedence.
            let entry = match (location, &state.error) {
                (_, Some(RequestError::Transaction(refusal))) => {
                    ProduceResponseEntry::refused_for(index, refusal.clone())
                }
                (None, _) if is_unknown_id => {
                    ProduceResponseEntry::refused(index, ErrorCode::UnknownTopicId)
                }
                (None, _) => {
                    ProduceResponseEntry::refused(index, ErrorCode::UnknownTopicOrPartition)
                }
                (Some(_), Some(RequestError::Invalid(refusal))) => {
                    ProduceResponseEntry::refused_for(index, refusal.clone())
                }
                (Some(_), None) if is_protected => {
                    let why = "Clients may not write to this topic.";
                    let refusal = ProduceError::new(ErrorCode::InvalidTopicException, why);
                    ProduceResponseEntry::refused_for(index, refusal)
                }
                (Some(location), None) => {
                    self.produce_partition(cx, state, location, to(index), partition.records)
                }
            };
            state.pending.entries.push(entry);
        }
    }

    /// Appends one partition's records, forwards them to the owning shard, or refuses them.
    fn produce_partition(
        &mut self,
        cx: &mut Context<'_>,
        state: &mut RequestState<'_>,
        location: PartitionLocation,
        to: TopicPartition,
        records: Option<&[u8]>,
    ) -> ProduceResponseEntry {
        let entry = state.pending.entries.len() as u32;
        let owner = match location {
            PartitionLocation::OtherShard(shard) => shard,
            _ => cx.metadata.shard,
        };
        if owner != cx.metadata.shard || cx.metadata.moving == Some(to) {
            let records = Self::records_for_shard(cx, state, records);
            let AppendParams { on_behalf, version, is_overtaking, .. } = state.params;
            let transactional_id = state.params.transactional_id.clone();
            let request = ForwardedProduce { on_behalf, version, transactional_id };
            let part = ProducePart { request, entry, to, records, is_overtaking };
            self.forward(cx, owner, part);
        } else {
            let incoming = IncomingBatch::received(to, cx.metadata.shard, state.key, entry);
            if let Err(refusal) =
                self.append_or_queue(cx, incoming, Some(location), &mut state.params, records)
            {
                count_refusal(cx, to);
                return ProduceResponseEntry::refused_for(to.index, refusal);
            }
        }
        match state.pending.acks {
            Acks::None => ProduceResponseEntry::done(to.index),
            Acks::Leader | Acks::All => ProduceResponseEntry::waiting(to.index),
        }
    }

    /// One partition's records, for the shard that owns it.
    fn records_for_shard(
        cx: &mut Context<'_>,
        state: &mut RequestState<'_>,
        records: Option<&[u8]>,
    ) -> Bytes {
        // A lent request is charged by its length, which does not cover a part that is larger than
        // its records. Such records are copied, because a copy's charge includes the part.
        let Some(records) = records.filter(|records| records.len() >= size_of::<ProducePart>())
        else {
            return crossing::copy(cx, state.params.records(records).unwrap_or_default());
        };
        if state.shared_body.is_none() {
            state.shared_body = crossing::lend(cx, state.body);
        }
        let start = records.as_ptr().addr() - state.body.as_ptr().addr();
        match &state.shared_body {
            Some(body) => body.slice(start..start + records.len()),
            None => crossing::copy(cx, records),
        }
    }

    /// Validates and appends one partition's records, now or after they have waited. Records whose
    /// transaction needs verification are stored in `params` instead.
    fn append_or_queue(
        &mut self,
        cx: &mut Context<'_>,
        incoming: IncomingBatch,
        location: Option<PartitionLocation>,
        params: &mut AppendParams,
        records: Option<&[u8]>,
    ) -> Result<(), ProduceError> {
        // A batch never overtakes those that wait for the same partition.
        let outcome = match self.queues.reason(incoming.to) {
            Some(reason) => AppendOutcome::Wait(reason),
            None => self.append_if_leader(cx, incoming, location, params, records)?,
        };
        match outcome {
            AppendOutcome::Appended => Ok(()),
            AppendOutcome::NeedsVerification(batch) => {
                // The caller asks the coordinator once for all batches of the request.
                params.unverified.push(batch);
                Ok(())
            }
            AppendOutcome::Wait(reason) => {
                let pooled = params.pooled.take();
                let records = records.or(pooled.as_deref()).unwrap_or_default();
                self.hold(cx, incoming, params, records, reason)
            }
        }
    }

    /// Tries to append records that no earlier batch is ahead of. Each refusal is noted in
    /// [`ProducerOrder`], so that the producer's next batch cannot overtake the refused one.
    fn append_if_leader(
        &mut self,
        cx: &mut Context<'_>,
        incoming: IncomingBatch,
        location: Option<PartitionLocation>,
        params: &mut AppendParams,
        records: Option<&[u8]>,
    ) -> Result<AppendOutcome, ProduceError> {
        let now_ms = cx.reactor.steady_ms();
        let log_key = match location {
            Some(PartitionLocation::Leader(log_key)) if incoming.stage.holds_for(log_key) => {
                log_key
            }
            Some(PartitionLocation::Opening) if will_lead(cx, incoming.to) => {
                return Ok(AppendOutcome::Wait(ExhaustedResource::OpenLog));
            }
            _ => {
                let has_failed_as_leader = location == Some(PartitionLocation::Failed)
                    && cx.metadata.role(incoming.to) == ReplicaRole::Leader;
                let code = if has_failed_as_leader {
                    ErrorCode::KafkaStorageError
                } else {
                    ErrorCode::NotLeaderOrFollower
                };
                // This node may be the leader by the time that the next batch arrives.
                let records = params.records(records).unwrap_or_default();
                let refusal = ProduceError::new(code, "");
                return Err(self.order.on_refused(incoming.to, records, refusal, None, now_ms));
            }
        };
        let allowance_before = params.allowance.work;
        let outcome = self.check_and_append(cx, incoming, log_key, params, records);
        params.allowance.settle(&self.codecs);
        // A valid batch without compression has used no codec, and needs none of this.
        let codec_work = allowance_before - params.allowance.work;
        if codec_work > 0 || matches!(outcome, Ok(AppendOutcome::Wait(_)) | Err(_)) {
            cx.logs.add_work(log_key, codec_work);
            self.codecs.trim();
        }
        let Err(refusal) = outcome else { return outcome };
        params.problems_left -= refusal.records.len();
        let records = params.records(records).unwrap_or_default();
        // A failed log may have lost batches that its producer state still knows.
        let log = cx.logs.get(log_key).map(|replica| &replica.partition.log);
        let producers = log.filter(|log| !log.is_failed()).map(|log| log.producers());
        Err(self.order.on_refused(incoming.to, records, refusal, producers, now_ms))
    }

    /// Validates a batch, admits it to the disk, and appends it.
    fn check_and_append(
        &mut self,
        cx: &mut Context<'_>,
        incoming: IncomingBatch,
        log_key: LogKey,
        params: &mut AppendParams,
        records: Option<&[u8]>,
    ) -> Result<AppendOutcome, ProduceError> {
        let stage = incoming.stage;
        let records = records.or(params.pooled.as_deref()).unwrap_or_default();
        if let Some(reason) = transient_wait(cx, log_key, stage, records.len()) {
            return Ok(AppendOutcome::Wait(reason));
        }
        let Some(replica) = cx.logs.live_mut(log_key) else {
            let why = "The partition is being closed.";
            return Err(ProduceError::new(ErrorCode::NotLeaderOrFollower, why));
        };
        let wall_time = cx.reactor.wall_time();
        let context = params.context(&replica.partition.rules, wall_time);
        let batch = match stage {
            BatchStage::Received => {
                match params.allowance.check(records, context, &mut self.codecs)? {
                    Some(checked) => checked,
                    // Decompressing this batch would hold the shard up, so a helper does it.
                    None => return Ok(AppendOutcome::Wait(ExhaustedResource::CodecThread)),
                }
            }
            BatchStage::Checked | BatchStage::Verified(..) => {
                validate::checked_earlier(records, context)
            }
        };
        let header = *batch.header();
        // A batch that has to wait passes here again, so the log cannot change before the append.
        if let Some(condition) = AppendCondition::of(&header) {
            check_condition(&replica.partition, condition)?;
        }

        let log_dir = &cx.shared.dirs.open[replica.dir];
        let space = &mut cx.disk.dirs[replica.dir].space;
        let reserved = reserve_disk_space(log_dir, space, header.size());
        if reserved.is_err() && log_dir.space.is_full() {
            let whom = format_args!("the producers of {}", replica.partition.topic.name);
            cx.counters.refusals.note(
                cx.reactor.steady_ms(),
                ExhaustedResource::DiskSpace,
                ResponsibleParty::Broker,
                &whom,
            );
        }
        reserved.map_err(|why| ProduceError::new(ErrorCode::KafkaStorageError, why))?;
        // The log checks a producer's sequences. This also covers batches that it has never seen.
        let producers = replica.partition.log.producers();
        self.order.admit(incoming.to, &header, params.is_overtaking, producers)?;

        let partition = &mut replica.partition;
        let origin = origin_of(params.version);
        let claim = cx.metadata.claim(params.transactional_id.as_deref().unwrap_or_default());
        let memory = &mut PoolMemory(cx.reactor.pool());
        let mut copied = header.size();
        let appended = if params.acks == Acks::All && partition.is_under_min_isr() {
            Err(ErrorCode::NotEnoughReplicas)
        } else if let BatchStage::Verified(_, guard) = stage {
            partition.append_verified(guard, origin, wall_time, memory, &batch)
        } else if partition.needs_verification(&header, origin, claim) {
            let why = "Too many transactions are being verified.";
            let guard = partition
                .begin_verification(&header, claim)
                .map_err(|code| ProduceError::new(code, why))?;
            let unverified = UnverifiedBatch::new(cx, log_key, incoming, guard, &batch);
            return Ok(AppendOutcome::NeedsVerification(unverified));
        } else if was_received_in_place(partition, wall_time, &batch, params.pooled.as_ref()) {
            partition.append_in_place(wall_time, &header, |before, head| {
                copied = before.len() + head.len();
                LogChunk::adopt(
                    params.pooled.take().expect("the batch is in pool memory"),
                    before,
                    head,
                )
            })
        } else {
            partition.append(wall_time, memory, &batch)
        };
        let appended = appended
            .map_err(|error| ProduceError::new(error, "The log did not take the batch."))?;

        if !appended.duplicate {
            cx.disk.dirs[replica.dir].space.appended(header.size() as u64);
        }
        let record_count = (appended.last_offset + 1 - appended.base_offset) as u64;
        replica.counts.appended(record_count, header.size());
        cx.counters.traffic.messages_in += record_count;
        cx.counters.traffic.bytes_in += header.size() as u64;
        cx.counters.copied.to_log += copied as u64;
        // A duplicate waits too, because its original may not be committed yet.
        wait_for_acks(partition, params.acks, &appended, incoming.waiter);
        cx.logs.add_work(log_key, work::of_append(header.size(), record_count));
        // The commit at the end of the turn writes the batches of all requests together.
        cx.logs.touch(log_key);
        Ok(AppendOutcome::Appended)
    }

    /// Handles records that another shard has forwarded for partitions of this shard.
    pub fn serve_shard(&mut self, cx: &mut Context<'_>, from: ShardId, parts: Vec<ProducePart>) {
        if self.forwarded.is_empty() {
            prefetch::for_parts(cx, &parts);
        }
        self.forwarded.push_back((from, parts.into_iter()));
        self.resume_backlog(cx);
    }

    /// Appends other shards' records as far as there is memory for them. At a stop, it passes all
    /// of them on to their partitions.
    pub fn resume_backlog(&mut self, cx: &mut Context<'_>) {
        while let Some((from, mut parts)) = self.forwarded.pop_front() {
            while let Some(of_request) =
                parts.as_slice().chunk_by(ProducePart::is_continued_by).next()
            {
                let bytes = of_request.iter().map(|part| part.records.len()).sum();
                let must_wait = !cx.turn.has_time(TurnTask::ForwardedBatches)
                    || !self.try_free_memory(cx, bytes);
                if must_wait && !cx.metadata.stopping {
                    self.forwarded.push_front((from, parts));
                    return;
                }
                let request = of_request[0].request.clone();
                let count = of_request.len();
                self.append_forwarded(cx, from, request, parts.by_ref().take(count));
            }
            if let Some((_, next)) = self.forwarded.front() {
                prefetch::for_parts(cx, next.as_slice());
            }
        }
    }

    /// Whether records of other shards wait for memory or for the next turn, or a batch waits for
    /// its partition.
    pub fn has_backlog(&self) -> bool {
        !self.forwarded.is_empty() || self.queues.needs_polling()
    }

    fn append_forwarded(
        &mut self,
        cx: &mut Context<'_>,
        from: ShardId,
        forwarded: ForwardedProduce,
        parts: impl Iterator<Item = ProducePart>,
    ) {
        let ForwardedProduce { on_behalf, version, transactional_id } = forwarded;
        let request = match on_behalf {
            ProduceOrigin::Request(request, _) => request,
            ProduceOrigin::AcksZero(_) => ProduceKey::default(),
        };
        let mut params = AppendParams::new(on_behalf, version, transactional_id);
        let mut has_refused = false;
        for ProducePart { entry, to, records, is_overtaking, .. } in parts {
            params.is_overtaking = is_overtaking;
            let location = cx.metadata.location(to);
            let incoming = IncomingBatch::received(to, from, request, entry);
            if let Err(refusal) =
                self.append_or_queue(cx, incoming, location, &mut params, Some(&records))
            {
                // With acks=0, the first refusal closes the connection.
                match on_behalf {
                    ProduceOrigin::AcksZero(_) if has_refused => count_refusal(cx, to),
                    _ => self.refuse_later(cx, on_behalf, incoming, refusal),
                }
                has_refused = true;
            }
        }
        self.verify(cx, &mut params);
        cx.turn.spend(TurnTask::ForwardedBatches, (REQUEST_WORK - params.allowance.work) as usize);
    }

    /// The partition `log_key` has acknowledged a batch, or has failed with `error`.
    pub fn acknowledged(
        &mut self,
        cx: &mut Context<'_>,
        log_key: LogKey,
        request: ProduceKey,
        waiter: AckWaiter,
        error: ErrorCode,
    ) {
        let AckWaiter { shard, entry, base_offset, log_append_time, .. } = waiter;
        let log_start =
            cx.logs.get(log_key).map_or(-1, |replica| replica.partition.log.log_start_offset());
        let result = if error.is_none() {
            ProducedPartition {
                entry,
                error,
                refusal: None,
                base_offset,
                log_append_time,
                log_start,
            }
        } else {
            ProducedPartition::failed(entry, error, None)
        };
        self.respond(cx, shard, request, result);
    }

    /// Gives a partition's result to the request that waits on `shard`.
    fn respond(
        &mut self,
        cx: &mut Context<'_>,
        shard: ShardId,
        request: ProduceKey,
        result: ProducedPartition,
    ) {
        if shard == cx.metadata.shard {
            self.produced(cx, request, result)
        } else {
            cx.outbox.produced.push(shard, (request, result))
        }
    }

    /// Records the result for a partition of a waiting request, and sends the response once all
    /// partitions have one.
    pub fn produced(
        &mut self,
        cx: &mut Context<'_>,
        request: ProduceKey,
        result: ProducedPartition,
    ) {
        let Some(pending) = self.pending.get_mut(request) else { return };
        let entry = &mut pending.entries[result.entry as usize];
        assert!(!entry.done, "a partition is acknowledged once");
        entry.done = true;
        entry.error = result.error;
        entry.refusal = result.refusal;
        entry.base_offset = result.base_offset;
        entry.log_append_time = result.log_append_time;
        entry.log_start = result.log_start;
        if self.pending.part_done(request) {
            self.respond_to_produce(cx, request);
        }
    }

    fn respond_to_produce(&mut self, cx: &mut Context<'_>, request: ProduceKey) {
        let Some(pending) = self.pending.remove(request) else { return };
        send_response(cx, &pending);
    }

    /// The log `log_key` has failed: the retries of its unacknowledged batches must not be
    /// overtaken.
    pub fn log_failed(&mut self, cx: &Context<'_>, log_key: LogKey) {
        let Some(LocalReplica { topic_partition, partition, .. }) = cx.logs.get(log_key) else {
            return;
        };
        let producers = partition.log.producers();
        let now_ms = cx.reactor.steady_ms();
        self.order.on_log_failed(*topic_partition, producers, partition.high_watermark(), now_ms);
    }

    /// Forgets old refusals, and reports who has made their tables overflow.
    fn expire_refusals(&mut self, cx: &mut Context<'_>) {
        for overflow in self.order.expire(cx.reactor.steady_ms()) {
            let whom = match overflow {
                Overflow::Topic(id) => {
                    let topic = cx.metadata.topics.with_id(id);
                    format!(
                        "the producers of {}",
                        topic.map_or("a deleted topic", |topic| &topic.name.name)
                    )
                }
                Overflow::Principal(principal) => principal.to_string(),
            };
            cx.refused(ExhaustedResource::RefusedBatches, ResponsibleParty::Client, &whom);
        }
    }

    /// Answers requests whose timeout has passed. Their unacknowledged records may still become
    /// durable.
    pub fn expire(&mut self, cx: &mut Context<'_>) {
        if self.queues.has_client_caused_wait(cx.reactor.now()) {
            cx.shared.outcomes().excuse_producers(cx.reactor.now());
        }
        self.expire_refusals(cx);
        for key in self.pending.overdue(cx.reactor.now()) {
            let Some(pending) = self.pending.get_mut(key) else { continue };
            if waits_only_for_working_disks(cx, pending) {
                // The next tick looks again, because the disk may hang by then.
                self.pending.set_deadline(key, cx.reactor.now());
                continue;
            }
            for entry in pending.entries.iter_mut().filter(|entry| !entry.done) {
                entry.error = ErrorCode::RequestTimedOut;
                entry.done = true;
            }
            self.respond_to_produce(cx, key);
        }
    }
}
