//! Runs the coordinators whose partitions are on one shard. Each request leads to a *decision*:
//! records to append to the coordinator's log, and commands (replies, markers) to run once those
//! records are durable.
//!
//! Invariants: a coordinator decides only after its log has been read to the end. A decision's
//! records form one batch. Commands run in the order of their decisions, once everything up to that
//! batch is durable. Every request is answered exactly once, with NOT_COORDINATOR if the
//! coordinator is unloaded meanwhile. `stalls.rs` bounds the wait for replicas.

mod backups;
mod busiest_group;
pub mod calls;
pub mod creations;
mod loading;
mod offsets;
mod panics;
mod pressure;
mod producer_ids;
mod pruning;
pub mod share_calls;
mod share_groups;
mod share_offsets;
mod stalls;
mod summaries;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlog_api::MetadataCache;
use ringlog_api::partitions::{PartitionOperation, PartitionResponses, WriteMarker};
use ringlog_budgets::turn::TurnTask;
use ringlog_config::random_uuid;
use ringlog_coordinators::memory::{CoordinatorMemory, Owner};
use ringlog_coordinators::{
    ClockReadings, CoordinatorCommand, CoordinatorEvent, CoordinatorMachine, CoordinatorRequest,
    CoordinatorResponse, CoordinatorResult, ImageView, RequestTicket, StepContext, TxnMarkers,
    group, txn,
};
use ringlog_ids::ShardId;
use ringlog_metadata::internal_topics::CoordinatorKind;
use ringlog_metadata::{MetadataDelta, TopicPartition};
use ringlog_metrics::groups::ProgressCall;
use ringlog_partition::replica::TopicName;
use ringlog_partition::slab::{
    CallerKey, GroupCallKey, LogKey, OffsetCommitKey, ProgressCallKey, Slab,
};
use ringlog_partition::topics::PartitionLocation;
use ringlog_shard::panics::contain;
use ringlog_storage::transaction::TxnMarker;
use ringlog_store::{CoordinatorIncarnation, PoolMemory};
use ringlog_wire::batch::{Batch, BatchBuilder, BatchOptions, Codecs, Compression};
use ringlog_wire::error::ErrorCode;
use rustc_hash::FxHashMap;

use self::producer_ids::ProducerIdPool;
use crate::context::{Context, work};
use crate::message::{BusMessage, CoordinatorCaller, event};
use ringlog_budgets::account::{MemoryCategory, MemoryCharge};

/// Bytes of the pool that are freed before a coordinator handles a request: enough for a full
/// batch (`max.message.bytes`) plus a margin.
const HEADROOM_BYTES: usize = (1 << 20) + (256 << 10);
/// The largest batch that one decision may write, in bytes. The coordinator is reloaded if a
/// decision is larger.
const BATCH_BYTES_MAX: usize = 64 << 20;
/// A request that has waited this long is handled even if the turn has no time left. Heartbeats
/// wait in the same queue as commits, and the shortest usual session lasts 6 seconds.
const REQUEST_WAIT_MAX: Duration = Duration::from_secs(2);

/// One coordinator.
struct Coordinator {
    topic_partition: TopicPartition,
    /// Distinguishes this coordinator from earlier ones of the same log.
    incarnation: CoordinatorIncarnation,
    machine: CoordinatorMachine,
    /// The codec of the batches that it writes.
    compression: Compression,
    /// The clock readings with which the log's timestamps were converted during the load.
    loaded_at: ClockReadings,
    /// The state machine's memory use, as last measured.
    charge: MemoryCharge,
    /// Present until the log has been replayed.
    reader: Option<CoordinatorLoader>,
    /// Commands that run once everything below their offset is durable, in ascending order of
    /// offset.
    held: VecDeque<(i64, Vec<CoordinatorCommand>)>,
    /// The coordinator's next deadline as stored in `deadlines`, in steady-clock milliseconds.
    deadline_ms: Option<i64>,
    /// The oldest records that wait for other replicas, as of the last tick.
    unreplicated: Option<stalls::UnreplicatedRecords>,
    /// The next log start offset of a share coordinator, while it waits for a flush.
    pruning: Option<pruning::PendingLogStart>,
}

/// The progress of loading a coordinator's log.
#[derive(Default)]
struct CoordinatorLoader {
    next: i64,
    /// A read is under way.
    reading: bool,
    /// Whether a client has asked for one of this coordinator's groups or transactions.
    is_awaited: bool,
    /// The time since which every read has failed, in steady-clock milliseconds.
    failing_since_ms: Option<i64>,
}

impl Coordinator {
    fn is_serving(&self) -> bool {
        self.reader.is_none()
    }
}

/// A request that waits for a coordinator's answer.
struct PendingCaller {
    shard: ShardId,
    caller: CoordinatorCaller,
    requester: Option<Owner>,
    /// The coordinator's log.
    log_key: LogKey,
    /// A copy of the request, if it is a query whose answer waits for replicas.
    query: Option<Box<CoordinatorEvent>>,
}

/// A share group's call that waits for results.
struct GroupCall {
    /// The log and the incarnation of the group's coordinator.
    log_key: LogKey,
    incarnation: CoordinatorIncarnation,
    group_id: Arc<str>,
    outstanding: usize,
    results: group::share::StateResults,
}

/// The coordinators whose partitions are on this shard.
#[derive(Default)]
pub struct Coordinators {
    by_log: BTreeMap<LogKey, Coordinator>,
    /// Who holds the coordinators' memory, and who may take more.
    memory: CoordinatorMemory,
    /// Whether the log has said that this memory is filling up.
    has_warned: bool,
    deadlines: BTreeSet<(i64, LogKey)>,
    callers: Slab<CallerKey, PendingCaller>,
    /// Transactional commits that wait for their transaction's coordinator.
    verifying: Slab<OffsetCommitKey, offsets::UnverifiedCommit>,
    /// The calls of share groups that wait for share coordinators.
    group_calls: Slab<GroupCallKey, GroupCall>,
    /// The calls to share coordinators that the metrics wait for.
    progress_calls: Slab<ProgressCallKey, ProgressCall>,
    /// Producer ids for transactional and idempotent producers.
    pub producer_ids: ProducerIdPool,
    /// The transactional InitProducerId requests that wait for the next block of ids.
    initialising: Vec<(RequestTicket, CoordinatorEvent)>,
    /// The requests for which the last turn had no time, each with the time of its arrival.
    requests: VecDeque<(Instant, RequestTicket, CoordinatorEvent)>,
    /// The lists that wait for their turn, and other requests that visit the whole state.
    lists: VecDeque<(RequestTicket, CoordinatorEvent)>,
    /// Responses that wait for a later turn, because their decision has answered many members.
    unsent: VecDeque<(ShardId, BusMessage)>,
    /// The metadata offset of the last change to any topic.
    topics_version: i64,
    /// The metadata offset at which a topic was last created.
    topics_created_version: i64,

    /// The last refusal to create the topic of each kind of coordinator.
    refused_topics: FxHashMap<CoordinatorKind, creations::RefusedTopic>,
    failing_marker: stalls::FailingMarker,
    /// Finds the group whose commits fill this shard, if there is one.
    pub busiest_group: busiest_group::BusiestGroup,

    /// Compresses and decompresses the batches of the coordinators' logs.
    codecs: Codecs,
    /// Logs whose coordinators are to be rebuilt.
    opened: Vec<LogKey>,
    /// Logs whose loads wait for the next turn, or for the reads of other loads.
    paused: BTreeSet<LogKey>,
    /// When each disk read of a load began, in steady-clock milliseconds.
    reads: FxHashMap<CoordinatorIncarnation, i64>,
    /// Logs that could not be read or whose coordinators have panicked, and when they are loaded
    /// again, on the steady clock, milliseconds.
    unread: Vec<(i64, LogKey)>,
    incarnations: u64,
}

impl Coordinators {
    /// Creates an empty set of coordinators for a shard whose metadata is applied up to `offset`.
    pub fn new(offset: i64) -> Coordinators {
        Coordinators {
            topics_version: offset,
            topics_created_version: offset,

            ..Coordinators::default()
        }
    }

    /// Schedules the log's coordinator, if it has one, to be loaded at the end of the turn.
    pub fn schedule_load(&mut self, log_key: LogKey) {
        self.opened.push(log_key);
    }

    /// Advances the versions by which consumer groups notice that topics have changed.
    pub fn note_topics_version(&mut self, delta: &MetadataDelta) {
        // A deletion that is sent ahead of its name's reuse does not advance the image's offset.
        let version = delta.new.applied.offset.max(self.topics_version + 1);
        if delta.creates_topics() {
            self.topics_version = version;
            self.topics_created_version = version;
        } else if delta.deleted_topics().next().is_some()
            || delta.old.partition_count() != delta.new.partition_count()
        {
            self.topics_version = version;
        }
    }

    /// A number that distinguishes the log's current coordinator from earlier ones. Returns `None`
    /// if the log has no coordinator.
    pub fn incarnation_of(&self, log_key: LogKey) -> Option<CoordinatorIncarnation> {
        self.by_log.get(&log_key).map(|coordinator| coordinator.incarnation)
    }

    /// Whether this coordinator has not been unloaded.
    pub fn is_running(&self, incarnation: CoordinatorIncarnation) -> bool {
        self.incarnation_of(incarnation.log_key) == Some(incarnation)
    }

    /// The kind of the log's coordinator. Returns `None` if the log has no coordinator.
    fn kind_of(&self, log_key: LogKey) -> Option<CoordinatorKind> {
        self.by_log.get(&log_key).map(|coordinator| coordinator.machine.kind())
    }

    /// Updates the memory count of a coordinator.
    fn weigh(&mut self, log_key: LogKey) {
        let Some(coordinator) = self.by_log.get_mut(&log_key) else { return };
        coordinator.charge.set(coordinator.machine.bytes());
    }

    /// Asserts that the indexes agree with the coordinators. A deadline that is missing there would
    /// never end a session or a transaction.
    pub fn check_invariants(&self) {
        let mut deadlines = 0;
        for (log_key, coordinator) in &self.by_log {
            if let Some(due_ms) = coordinator.deadline_ms {
                assert!(self.deadlines.contains(&(due_ms, *log_key)), "each deadline is indexed");
                deadlines += 1;
            }
            let ends = coordinator.held.iter().map(|(end, _)| end);
            assert!(ends.is_sorted(), "responses leave in the order of their records");
        }
        assert_eq!(self.deadlines.len(), deadlines, "a deadline ends with its coordinator");
        for incarnation in self.reads.keys() {
            let reader = self.by_log.get(&incarnation.log_key);
            let is_current = reader.is_some_and(|reader| reader.incarnation == *incarnation);
            assert!(is_current, "a dropped coordinator keeps no other load from reading");
        }
    }

    /// Takes a coordinator out; says whether there was one.
    fn remove(&mut self, log_key: LogKey) -> bool {
        self.set_deadline(log_key, None);
        self.reads.retain(|incarnation, _| incarnation.log_key != log_key);
        self.by_log.remove(&log_key).is_some()
    }

    fn set_deadline(&mut self, log_key: LogKey, at: Option<i64>) {
        let Some(coordinator) = self.by_log.get_mut(&log_key) else { return };
        let before = std::mem::replace(&mut coordinator.deadline_ms, at);
        if before != at {
            if let Some(before) = before {
                self.deadlines.remove(&(before, log_key));
            }
            if let Some(at) = at {
                self.deadlines.insert((at, log_key));
            }
        }
    }
}

/// Whether the coordinator `log_key` may write records. It overdraws a pool that producers or
/// consumers have filled, unless its own records pile up, as they do on a disk that hangs.
fn may_append(cx: &mut Context<'_>, log_key: LogKey) -> bool {
    cx.store().reclaim_memory(HEADROOM_BYTES)
        || cx
            .logs
            .get(log_key)
            .is_some_and(|it| it.partition().log.held_bytes() < 2 * HEADROOM_BYTES as u64)
}

/// Returns the batch in `bytes` with this codec, unless that would make it larger.
fn compress(bytes: Vec<u8>, compression: Compression, codecs: &mut Codecs) -> Vec<u8> {
    /// The shard does this itself, so it takes the fastest level.
    const LEVEL: i32 = 1;
    if compression == Compression::None {
        return bytes;
    }
    let (batch, _) = Batch::parse(&bytes).expect("it was just built");
    codecs.allow(u64::MAX);
    match batch.recompress(codecs, compression, LEVEL, batch.body().len()) {
        Ok((_, header)) => [&header.encode()[..], codecs.body()].concat(),
        Err(_) => bytes,
    }
}

fn clock(cx: &Context<'_>) -> ClockReadings {
    ClockReadings { now_ms: cx.reactor.steady_ms(), wall_time: cx.reactor.wall_time() }
}

impl Coordinators {
    /// Handles a request from shard `from` to a coordinator on this shard.
    pub fn asked(
        &mut self,
        cx: &mut Context<'_>,
        from: ShardId,
        caller: CoordinatorCaller,
        requester: Option<Owner>,
        topic_partition: TopicPartition,
        subrequest: CoordinatorRequest,
    ) {
        let log_key = match self.find(cx.metadata, topic_partition) {
            Ok(log_key) => log_key,
            Err(code) => {
                return cx.post(from, BusMessage::Coordinated { caller, response: Err(code) });
            }
        };
        self.reload_if_stalled(cx, log_key);
        let pending = PendingCaller { shard: from, caller, requester, log_key, query: None };
        let ticket = RequestTicket(self.callers.insert(pending).to_u64());
        self.requests.push_back((cx.reactor.now(), ticket, subrequest.event(ticket)));
        self.continue_requests(cx);
    }

    /// Handles requests for as long as the turn has time. So a flood of commits does not hold up
    /// the shard's partitions and connections.
    pub fn continue_requests(&mut self, cx: &mut Context<'_>) {
        while let Some((arrived_at, ..)) = self.requests.front() {
            let is_overdue = *arrived_at + REQUEST_WAIT_MAX <= cx.reactor.now();
            if !is_overdue && !cx.turn.has_time(TurnTask::CoordinatorDecisions) {
                return;
            }
            let (_, ticket, event) = self.requests.pop_front().expect("the queue is not empty");
            // A coordinator that has ended meanwhile has answered all of its requests.
            let Some(pending) = self.callers.get(CallerKey::from_u64(ticket.0)) else { continue };
            if event.visits_everything() {
                self.lists.push_back((ticket, event));
            } else {
                self.dispatch(cx, pending.log_key, ticket, event);
            }
        }
    }

    /// Once a turn: answers the next requests for lists.
    pub fn continue_lists(&mut self, cx: &mut Context<'_>) {
        while cx.turn.has_time(TurnTask::CoordinatorLists)
            && let Some((ticket, event)) = self.lists.pop_front()
        {
            if let Some(&PendingCaller { log_key, .. }) =
                self.callers.get(CallerKey::from_u64(ticket.0))
            {
                let bytes = self.by_log.get(&log_key).map_or(0, |it| it.machine.bytes());
                cx.turn.spend(TurnTask::CoordinatorLists, bytes);
                self.dispatch(cx, log_key, ticket, event);
            }
        }
    }

    /// Whether a load, a request or a list waits only for the next turn.
    pub fn has_work(&self) -> bool {
        let has_requests = !self.requests.is_empty() || !self.lists.is_empty();
        has_requests || !self.opened.is_empty() || self.may_resume_load()
    }

    /// Handles the requests that have waited for producer ids, unless they have to wait on.
    pub fn resume_initialising(&mut self, cx: &mut Context<'_>) {
        for (ticket, event) in std::mem::take(&mut self.initialising) {
            // A coordinator that has ended meanwhile has answered all of its requests.
            if let Some(pending) = self.callers.get(CallerKey::from_u64(ticket.0)) {
                self.dispatch(cx, pending.log_key, ticket, event);
            }
        }
    }

    fn dispatch(
        &mut self,
        cx: &mut Context<'_>,
        log_key: LogKey,
        ticket: RequestTicket,
        event: CoordinatorEvent,
    ) {
        let Some(coordinator) = self.by_log.get(&log_key).filter(|it| it.is_serving()) else {
            return self.respond_while_loading(cx, log_key, ticket, event);
        };
        let needs_confirmation = coordinator.machine.needs_confirmed_leadership(&event);
        if !may_append(cx, log_key) {
            return self.respond_to_caller(cx, ticket, Err(ErrorCode::CoordinatorLoadInProgress));
        }
        self.keep_query(cx.logs, ticket, &event);
        self.busiest_group.count(&event);
        let partition = cx.logs.get(log_key).map(|it| it.partition());
        let is_under_min_isr = partition.is_some_and(|it| it.is_under_min_isr());
        let is_replicated = partition.is_some_and(|it| !it.followers().is_empty());
        match event {
            // The records of these would stall the log, and so the heartbeats of all its groups.
            CoordinatorEvent::Group(
                group::GroupEvent::CommitOffsets(..) | group::GroupEvent::TxnCommit(..),
            ) if is_under_min_isr => {
                self.respond_to_caller(cx, ticket, Err(ErrorCode::CoordinatorNotAvailable))
            }
            _ if needs_confirmation && is_under_min_isr => {
                self.respond_to_caller(cx, ticket, Err(ErrorCode::CoordinatorNotAvailable))
            }
            // A replaced coordinator's offsets would make a consumer repeat committed transactions.
            _ if needs_confirmation && is_replicated => {
                let confirmation = CoordinatorEvent::Group(group::GroupEvent::ConfirmLeadership);
                self.decide(cx, log_key, |it, at| it.step(confirmation, at));
                self.decide_for(cx, log_key, Some(ticket), |it, at| it.step(event, at));
            }
            CoordinatorEvent::Share(..) if is_under_min_isr && event.query().is_none() => {
                self.respond_to_caller(cx, ticket, Err(ErrorCode::CoordinatorNotAvailable))
            }
            CoordinatorEvent::Transaction(txn::TxnEvent::InitProducerId(..))
                if self.producer_ids.awaits_block(cx) =>
            {
                self.initialising.push((ticket, event))
            }
            CoordinatorEvent::Group(group::GroupEvent::TxnCommit(_, commit)) => {
                self.verify_offsets(cx, log_key, ticket, commit);
            }
            event => self.decide_for(cx, log_key, Some(ticket), |it, at| it.step(event, at)),
        }
    }

    /// The key of the log of a partition's coordinator. The coordinator may still be loading.
    fn find(
        &self,
        metadata: &MetadataCache,
        topic_partition: TopicPartition,
    ) -> Result<LogKey, ErrorCode> {
        match metadata.location(topic_partition) {
            _ if metadata.stopping => Err(ErrorCode::NotCoordinator),
            Some(PartitionLocation::Leader(log_key)) if self.by_log.contains_key(&log_key) => {
                Ok(log_key)
            }
            Some(PartitionLocation::Leader(_)) => Err(ErrorCode::NotCoordinator),
            Some(PartitionLocation::Opening) => Err(ErrorCode::CoordinatorLoadInProgress),
            Some(PartitionLocation::Failed) => Err(ErrorCode::CoordinatorNotAvailable),
            Some(
                PartitionLocation::OtherShard(_)
                | PartitionLocation::Follower(_)
                | PartitionLocation::NoReplica,
            )
            | None => Err(ErrorCode::NotCoordinator),
        }
    }

    /// The topics as coordinators see them.
    fn topics<'a>(&self, cx: &'a Context<'_>) -> ImageView<'a> {
        ImageView {
            metadata: cx.metadata.config_sources(),
            version: self.topics_version,
            created_version: self.topics_created_version,
        }
    }

    /// Runs one step of a coordinator, appends its records and queues its commands.
    fn decide(
        &mut self,
        cx: &mut Context<'_>,
        log_key: LogKey,
        event: impl FnOnce(&mut CoordinatorMachine, StepContext<'_>) -> CoordinatorResult,
    ) {
        self.decide_for(cx, log_key, None, event);
    }

    /// Like [`Coordinators::decide`], for a step that may have a request as its `cause`.
    fn decide_for(
        &mut self,
        cx: &mut Context<'_>,
        log_key: LogKey,
        cause: Option<RequestTicket>,
        event: impl FnOnce(&mut CoordinatorMachine, StepContext<'_>) -> CoordinatorResult,
    ) {
        let topics = self.topics(cx);
        let coordinator = self.by_log.get_mut(&log_key);
        let serving = coordinator.filter(|coordinator| coordinator.is_serving());
        let Some(coordinator) = serving else { return };
        let id_floor = cx.metadata.image.producer_id_floor();
        let producer_ids = &mut self.producer_ids;
        let context = StepContext {
            clock: clock(cx),
            end_offset: cx.logs.get(log_key).map_or(0, |it| it.partition().log.end_offset()),
            topics,
            new_uuid: &mut random_uuid,
            next_producer_id: &mut || producer_ids.take(id_floor),
        };
        let is_of_transactions = coordinator.machine.kind() == CoordinatorKind::Transactions;
        self.memory.set_limit(cx.account.limit(MemoryCategory::Coordinators));
        let caller = cause.and_then(|ticket| self.callers.get(CallerKey::from_u64(ticket.0)));
        self.memory.set_requester(caller.and_then(|it| it.requester.clone()));
        let batch_bytes = cx.logs.get(log_key).map_or(0, |it| {
            let segment_bytes = it.partition().log.config().segment_bytes as usize;
            // The compressed size is known only when the decision can no longer be undone. So
            // `max.message.bytes` does not limit a batch that will be compressed.
            match coordinator.compression {
                Compression::None => segment_bytes.min(it.partition().rules.message_bytes_max),
                _ => segment_bytes,
            }
        });
        coordinator.machine.limit_batches(batch_bytes.min(BATCH_BYTES_MAX / 2));
        let sources = cx.metadata.config_sources();
        let kind = coordinator.machine.kind();
        coordinator
            .machine
            .suspend_expiration(cx.metadata.holds.suspends_expiration(sources, kind));
        let machine = &mut coordinator.machine;
        let step = || (event(machine, context), machine.next_deadline_ms());
        let (decision, deadline) = match contain(step) {
            Ok(outcome) => outcome,
            Err(why) => return self.panicked(cx, log_key, cause, &why),
        };
        if cause.is_some() {
            cx.turn.spend(TurnTask::CoordinatorDecisions, 1 + decision.records.len());
        }
        // An overdue timer runs again in a later turn, not in this one.
        let deadline = deadline.map(|at| at.max(cx.reactor.steady_ms() + 1));
        self.set_deadline(log_key, deadline);
        self.weigh(log_key);
        self.report_refusal(cx);
        if is_of_transactions {
            self.producer_ids.refill(cx);
        }
        self.carry_out(cx, log_key, decision);
    }

    fn carry_out(&mut self, cx: &mut Context<'_>, log_key: LogKey, decision: CoordinatorResult) {
        let CoordinatorResult { records, transactional, commands } = decision;
        cx.logs.add_work(log_key, work::of_decision(records.len()));
        let end = if records.is_empty() {
            cx.logs.get(log_key).map(|replica| replica.partition().log.end_offset())
        } else {
            self.append_decision(cx, log_key, &records, transactional)
        };
        let Some(end) = end else {
            self.unload(cx, log_key);
            return self.schedule_load(log_key);
        };
        let Some(coordinator) = self.by_log.get_mut(&log_key) else { return };
        coordinator.held.push_back((end, commands));
        self.progress(cx, log_key);
    }

    /// Appends a decision's records as one batch, and returns the new log end offset. Returns
    /// `None` if the batch was refused.
    fn append_decision(
        &mut self,
        cx: &mut Context<'_>,
        log_key: LogKey,
        records: &[(Vec<u8>, Option<Vec<u8>>)],
        transactional: Option<(i64, i16)>,
    ) -> Option<i64> {
        let wall_time = cx.reactor.wall_time();
        // Use sequence 0, as Kafka does: its cleaner cannot rewrite a producer's batch without a
        // sequence.
        let options = transactional
            .map(|(id, epoch)| BatchOptions::transactional(id, epoch, 0))
            .unwrap_or_default();
        let mut builder = BatchBuilder::new(options);
        for (key, value) in records {
            builder.push(wall_time.millis(), Some(key), value.as_deref(), &[]);
        }
        if builder.size() > BATCH_BYTES_MAX {
            return None;
        }
        let compression = self.by_log.get(&log_key)?.compression;
        let bytes = compress(builder.finish(), compression, &mut self.codecs);
        cx.store().reclaim_memory(bytes.len() + HEADROOM_BYTES);
        let (batch, _) = Batch::parse(&bytes).expect("it was just built");
        let partition = cx.logs.get_mut(log_key)?.partition_mut();
        let mut memory = PoolMemory(cx.reactor.pool());
        match partition.append_as_coordinator(wall_time, &mut memory, &batch) {
            Ok(appended) => {
                cx.logs.touch(log_key);
                Some(appended.last_offset + 1)
            }
            Err(code) => {
                let dir = partition.log.dir().display();
                tracing::error!(
                    partition = %dir,
                    ?code,
                    "the coordinator cannot append its records to the log"
                );
                None
            }
        }
    }

    /// Runs the commands whose records have become durable.
    pub fn progress(&mut self, cx: &mut Context<'_>, log_key: LogKey) {
        self.finish_pruning(cx, log_key);
        loop {
            let Some(coordinator) = self.by_log.get_mut(&log_key) else { return };

            if !coordinator.is_serving() {
                return self.read_on(cx, log_key);
            }
            let Some(replica) = cx.logs.get(log_key) else { return };
            let durable = replica.partition().high_watermark();
            if coordinator.held.front().is_none_or(|(end, _)| *end > durable) {
                return;
            }
            let Some((_, commands)) = coordinator.held.pop_front() else { return };

            // The end of a rebalance answers thousands of members, each on its own socket.
            let is_response = |command: &&_| matches!(command, CoordinatorCommand::Respond { .. });
            let has_several = commands.iter().filter(is_response).count() > 1;
            for command in commands {
                match command {
                    CoordinatorCommand::Respond { to, response } if has_several => {
                        let addressed = self.address_response(to, Ok(response));
                        self.unsent.extend(addressed);
                        self.continue_responses(cx);
                    }
                    command => self.run_command(cx, log_key, command),
                }
            }
        }
    }

    /// Sends as many of the waiting responses as this turn has time for.
    pub fn continue_responses(&mut self, cx: &mut Context<'_>) {
        while let Some((shard, message)) =
            self.unsent.pop_front_if(|_| cx.turn.try_spend(TurnTask::GroupResponses))
        {
            cx.post(shard, message);
        }
    }

    /// Whether [`Coordinators::continue_responses`] has work.
    pub fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    fn run_command(&mut self, cx: &mut Context<'_>, log_key: LogKey, command: CoordinatorCommand) {
        match command {
            CoordinatorCommand::CreateTopics(it) => {
                cx.emit(event::ShardEvent::CreateTopics(log_key, Box::new(it)))
            }
            CoordinatorCommand::Respond { to, response } => {
                self.respond_to_caller(cx, to, Ok(response))
            }
            CoordinatorCommand::WriteMarkers(markers) => {
                let Some(incarnation) = self.incarnation_of(log_key) else { return };
                cx.emit(event::ShardEvent::WriteMarkers(incarnation, markers));
            }
            CoordinatorCommand::CallState(call) => self.call_state(cx, log_key, call),
            CoordinatorCommand::Prune(before) => self.begin_pruning(cx.logs, log_key, before),
        }
    }

    fn respond_to_caller(
        &mut self,
        cx: &mut Context<'_>,
        to: RequestTicket,
        response: Result<CoordinatorResponse, ErrorCode>,
    ) {
        if let Some((shard, message)) = self.address_response(to, response) {
            cx.post(shard, message);
        }
    }

    /// Ends the request `to`, and returns the message for its caller's shard.
    fn address_response(
        &mut self,
        to: RequestTicket,
        response: Result<CoordinatorResponse, ErrorCode>,
    ) -> Option<(ShardId, BusMessage)> {
        let pending = self.callers.remove(CallerKey::from_u64(to.0));
        let Some(PendingCaller { shard, caller, .. }) = pending else {
            tracing::error!(?to, "internal error: a coordinator answered a request twice");
            return None;
        };
        Some((shard, BusMessage::Coordinated { caller, response }))
    }

    /// Tells a group coordinator that a marker in its log has committed or aborted a transaction's
    /// offsets.
    pub fn marker_appended(&mut self, cx: &mut Context<'_>, log_key: LogKey, marker: &TxnMarker) {
        let Some(kind) = self.kind_of(log_key) else { return };
        if kind == CoordinatorKind::Groups {
            let TxnMarker { producer_id, producer_epoch, committed, .. } = *marker;
            let event =
                group::GroupEvent::EndTransaction { producer_id, producer_epoch, committed };
            let event = CoordinatorEvent::Group(event);
            self.decide(cx, log_key, |machine, context| machine.step(event, context));
        }
    }

    /// The partitions have answered for a transaction's markers.
    pub fn markers_written(
        &mut self,
        cx: &mut Context<'_>,
        incarnation: CoordinatorIncarnation,
        markers: TxnMarkers,
        responses: PartitionResponses,
    ) {
        let log_key = incarnation.log_key;
        let TxnMarkers { producer_id, producer_epoch, coordinator_epoch, .. } = markers;
        if !self.is_running(incarnation) {
            // The coordinator was reloaded meanwhile, and its successor sends the markers again.
            return;
        }
        for ((topic, partition), response) in markers.partitions.into_iter().zip(responses) {
            let fingerprint = response.map(WriteMarker::response);
            let code = fingerprint.err().unwrap_or(ErrorCode::None);
            if self.failing_marker.lasts(
                cx.reactor.steady_ms(),
                producer_id,
                partition,
                &topic,
                code,
            ) {
                tracing::warn!(
                    transactional_id = ?markers.transactional_id,
                    topic,
                    partition,
                    %code,
                    "a transaction cannot end, because a partition does not take its marker: \
                     retrying. Check that partition's leader and replicas"
                );
            }
            let event = txn::TxnEvent::MarkerWritten(txn::MarkerWritten {
                transactional_id: markers.transactional_id.clone(),
                producer_id,
                producer_epoch,
                coordinator_epoch,
                topic,
                partition,
                result: code,
                fingerprint: fingerprint.ok().flatten(),
            });
            let event = CoordinatorEvent::Transaction(event);
            self.decide(cx, log_key, |machine, context| machine.step(event, context));
        }
    }

    /// Runs the timers of the coordinators whose deadlines have passed.
    pub fn timer(&mut self, cx: &mut Context<'_>) {
        let now_ms = cx.reactor.steady_ms();
        while let Some(&(due_ms, log_key)) = self.deadlines.first()
            && due_ms <= now_ms
            && cx.turn.try_spend(TurnTask::CoordinatorTimers)
        {
            if !may_append(cx, log_key) {
                self.set_deadline(log_key, Some(now_ms + 100));
                continue;
            }
            self.decide(cx, log_key, |machine, context| machine.timer(context));
        }
    }

    /// The earliest deadline of any coordinator.
    pub fn deadline(&self, cx: &Context<'_>) -> Option<Instant> {
        let (at, _) = self.deadlines.first()?;
        let wait = u64::try_from(at - cx.reactor.steady_ms()).unwrap_or(0);
        Some(cx.reactor.now() + Duration::from_millis(wait))
    }

    /// Tells the coordinators that topics were deleted.
    pub fn topics_deleted(&mut self, cx: &mut Context<'_>, topics: &[Arc<TopicName>]) {
        let serving = self.by_log.iter().filter(|(_, it)| it.is_serving());
        let log_keys: Vec<_> = serving.map(|(log_key, it)| (*log_key, it.machine.kind())).collect();
        for (log_key, kind) in log_keys {
            let names = topics.iter().map(|topic| (topic.name.to_string(), topic.id));
            let event = match kind {
                CoordinatorKind::Groups => {
                    CoordinatorEvent::Group(group::GroupEvent::TopicsDeleted(
                        names.map(|(name, id)| group::DeletedTopic { name, id }).collect(),
                    ))
                }
                CoordinatorKind::Transactions => {
                    CoordinatorEvent::Transaction(txn::TxnEvent::TopicsDeleted {
                        topics: names.map(|(name, _)| name).collect(),
                    })
                }
                CoordinatorKind::Shares => {
                    CoordinatorEvent::SharedTopicsDeleted(topics.iter().map(|it| it.id).collect())
                }
            };
            self.decide(cx, log_key, |machine, context| machine.step(event, context));
        }
    }
}
