//! The state that all components of a shard use. Each component owns its own state and gets the
//! rest through a [`Context`]. It reaches components that it does not import through the
//! [`Outbox`].

pub mod outbox;
pub mod shared;
pub mod work;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ringlog_api::pieces::PIECE;
use ringlog_api::{EncodedResponse, MetadataCache, ResponseTarget};
use ringlog_budgets::account::MemoryAccount;
use ringlog_budgets::turn::TurnBudget;
use ringlog_coordinators::{CoordinatorRequest, TypedRequest, txn};
use ringlog_dirs::log_dirs::LogDir;
use ringlog_ids::{DirIndex, ShardId};
use ringlog_metadata::cluster::holds::RetentionHolds;
use ringlog_metadata::internal_topics::CoordinatorKind;
use ringlog_metadata::{MetadataImage, TopicPartition};
use ringlog_metrics::bucket::BucketRequestInfo;
use ringlog_metrics::limiter::{CommonProblem, LogLimiter};
use ringlog_metrics::refusals::ResponsibleParty;
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_metrics::{DisconnectReason, ShardCounters, TopicCounters};
use ringlog_partition::slab::LogKey;
use ringlog_partition::tier::bucket::{BucketRequest, BucketResult};
use ringlog_partition::tier::read_cache::{CacheLimits, RemoteReadCache};
use ringlog_partition::topics::{PartitionLocation, Topics};
use ringlog_shard::buf::Slice;
use ringlog_shard::panics::{CaughtPanic, contain};
use ringlog_shard::{ConnId, JobQueue};
use ringlog_store::{StoreHost, StoreIo, StoreSettings, piece_sizes};
use ringlog_wire::{ErrorCode, Uuid};

use crate::context::outbox::{ConnectionAction, Outbox, Responder};
use crate::context::shared::ProcessState;
use crate::memory::readers::{RecordsSize, UnreadRecords};
use crate::message::event::{ShardEvent, TxnVerification};
use crate::message::{BusMessage, CoordinatorCaller, JobCompletion, ShardMessage, ShardReactor};

/// The store of a shard's open logs.
pub type LogStore = ringlog_store::LogStore<ShardMessage>;

/// Unread responses may pin 1/8 of the pool. That leaves room for reads even if the pool shrinks.
const PINNED_SHARE: usize = 8;

/// The interval of a shard's housekeeping, such as produce timeouts, idle connections and
/// checkpoints.
pub const TICK: Duration = Duration::from_secs(1);

/// Owns the state that a [`Context`] borrows.
pub struct ContextState {
    shared: Arc<ProcessState>,
    account: MemoryAccount,
    turn: TurnBudget,
    pub metadata: MetadataCache,
    pub logs: LogStore,
    downloads: RemoteReadCache<Slice>,
    readers: UnreadRecords,
    outbox: Outbox,
    counters: ShardCounters,
    log_limiter: LogLimiter,
}

impl ContextState {
    /// The state of a shard that knows `image` and has no log yet.
    pub fn new(
        shared: Arc<ProcessState>,
        account: MemoryAccount,
        shard: ShardId,
        image: Arc<MetadataImage>,
    ) -> ContextState {
        let config = shared.config.clone();
        let offline = Arc::clone(&shared.offline);
        let limits = CacheLimits {
            chunk_bytes: config.download_cache_bytes(),
            index_bytes: config.download_index_bytes(),
            in_flight_bytes: config.download_in_flight_bytes(),
            weight: |bytes| piece_sizes(bytes).sum(),
        };
        let settings = StoreSettings {
            io: config.io,
            has_journal: config.journal_size > 0,
            shards: config.shards,
        };
        ContextState {
            readers: UnreadRecords::new(&account),
            account,
            turn: TurnBudget::default(),
            downloads: RemoteReadCache::new(limits),
            outbox: Outbox::new(config.shards),
            metadata: MetadataCache {
                config,
                shard,
                image,
                stalled_image: None,
                topics: Topics::default(),
                moving: None,
                offline,
                dirs: Arc::clone(&shared.dirs),
                holds: Arc::new(RetentionHolds::before_check()),
                stopping: false,
                audit: Default::default(),
                status: Arc::clone(&shared.status),
            },
            logs: LogStore::new(Arc::clone(&shared.dirs), settings),
            shared,
            counters: ShardCounters::default(),
            log_limiter: LogLimiter::default(),
        }
    }

    /// Borrows this state as a context, together with the shard's reactor.
    pub fn context<'a>(&'a mut self, reactor: &'a mut ShardReactor) -> Context<'a> {
        Context {
            reactor,
            shared: &self.shared,
            account: &self.account,
            turn: &mut self.turn,
            metadata: &mut self.metadata,
            logs: &mut self.logs,
            downloads: &mut self.downloads,
            readers: &mut self.readers,
            outbox: &mut self.outbox,
            counters: &mut self.counters,
            log_limiter: &mut self.log_limiter,
        }
    }
}

/// The shared state that a component of a shard may use during one call.
pub struct Context<'a> {
    /// The ring, the clocks and the memory pool.
    pub reactor: &'a mut ShardReactor,
    /// The state of the process.
    pub shared: &'a ProcessState,
    /// The account of this shard's memory.
    pub account: &'a MemoryAccount,
    /// The time that long tasks may still take in this turn.
    pub turn: &'a mut TurnBudget,
    /// Metadata, and where partitions are.
    pub metadata: &'a mut MetadataCache,
    /// This shard's open logs.
    pub logs: &'a mut LogStore,
    /// What this shard has read from the bucket.
    pub downloads: &'a mut RemoteReadCache<Slice>,
    /// The records that this shard's consumers have not read.
    pub readers: &'a mut UnreadRecords,
    /// Replies, messages and events on their way.
    pub outbox: &'a mut Outbox,
    /// Metrics.
    pub counters: &'a mut ShardCounters,
    /// Limits the log lines that clients can cause.
    pub log_limiter: &'a mut LogLimiter,
}

impl<'a> Context<'a> {
    /// The log directory of the log `log_key`.
    pub fn log_dir(&self, log_key: LogKey) -> &'a LogDir {
        &self.shared.dirs.open[self.logs.dir_of(log_key)]
    }

    /// Sends a message to a shard, which may be this one.
    pub fn post(&mut self, to: ShardId, message: BusMessage) {
        self.outbox.post(self.reactor, to, message);
    }

    /// Queues an event for another component of this shard.
    pub fn emit(&mut self, event: impl Into<ShardEvent>) {
        self.outbox.events.push_back(event.into());
    }

    /// Answers a client's request.
    pub fn respond(&mut self, to: ResponseTarget, response: EncodedResponse<Slice>) {
        if to.sequence == PIECE {
            return self.emit(ShardEvent::PieceAnswered(to.conn, Box::new(response)));
        }
        if !response.splices.is_empty() {
            let records = RecordsSize::of(response.splices.iter().map(|(_, slice)| slice));
            let pinnable = self.pinnable_bytes();
            self.readers.add(to.conn, records, pinnable);
        }
        self.outbox
            .to_clients
            .push_back((to.conn, ConnectionAction::Respond(to.sequence, Some(response))));
    }

    /// Answers a client's request with the response that it builds from `responses`.
    pub fn build_and_respond<A>(&mut self, client: Responder<A>, responses: A) {
        let Responder { to, respond } = client;
        if let Some(response) = self.run_handler(to, |metadata| respond(metadata, responses)) {
            self.respond(to, response);
        }
    }

    /// Runs code of [`ringlog_api`] for the request `to`. Such code only reads the shard's state,
    /// so its panic costs only the request's connection. The result is then `None`.
    pub fn run_handler<T>(
        &mut self,
        to: ResponseTarget,
        handler: impl FnOnce(&MetadataCache) -> T,
    ) -> Option<T> {
        contain(|| handler(self.metadata)).map_err(|panic| self.handler_panicked(to, &panic)).ok()
    }

    /// Reports the panic of a request's handler, and closes the request's connection.
    pub fn handler_panicked(&mut self, to: ResponseTarget, panic: &CaughtPanic) {
        let now = self.reactor.now();
        self.shared.status.lock().internal_errors.add_request(now, to.api.name, panic);
        self.close(to.conn, format!("its {} request has met a defect", to.api.name));
    }

    /// Closes the connection of a client that broke the protocol or a limit, and logs why.
    pub fn close(&mut self, conn: ConnId, why: String) {
        self.outbox
            .to_clients
            .push_back((conn, ConnectionAction::Close(DisconnectReason::Protocol, why)));
    }

    /// Reports that `whom` was refused for lack of a resource.
    pub fn refused(
        &mut self,
        resource: ExhaustedResource,
        fault: ResponsibleParty,
        whom: &dyn std::fmt::Display,
    ) {
        self.counters.refusals.note(self.reactor.steady_ms(), resource, fault, whom);
    }

    /// Reports that a request exceeds a fixed limit. The line about its closed connection names the
    /// client.
    pub fn report_too_large(&mut self, why: &dyn std::fmt::Display) {
        self.refused(
            ExhaustedResource::FixedLimit,
            ResponsibleParty::Client,
            &format_args!("a request ({why})"),
        );
    }

    /// Whether this shard is the one that logs a problem of the whole node.
    pub fn reports(&self, problem: CommonProblem) -> bool {
        self.shared.common_lines.allow(self.reactor.steady_ms(), self.metadata.shard, problem)
    }

    /// The store of logs, for what needs the disk or the pool's memory.
    #[inline(always)]
    pub fn store(&mut self) -> StoreIo<'_, ShardMessage> {
        self.logs.io(StoreHost {
            reactor: self.reactor,
            account: self.account,
            turn: self.turn,
            descriptors: &self.shared.connections,
            downloads: self.downloads,
            events: &mut self.outbox.events,
            counters: self.counters,
            log_limiter: self.log_limiter,
            is_stopping: self.metadata.stopping,
        })
    }

    /// Runs `job` on a helper thread of the log directory `dir`.
    pub fn spawn(
        &mut self,
        dir: DirIndex,
        queue: JobQueue,
        job: impl FnOnce() -> JobCompletion + Send + 'static,
    ) {
        let job = Box::new(|| ShardMessage::Completed(Box::new(job())));
        self.reactor.blocking_on_disk(self.shared.dirs.open[dir].disk, queue, job);
    }

    /// Runs a `job` that needs no log directory on a helper thread. No disk can hold it up.
    pub fn spawn_unordered(&mut self, job: impl FnOnce() -> JobCompletion + Send + 'static) {
        self.reactor.blocking_unordered(Box::new(|| ShardMessage::Completed(Box::new(job()))));
    }

    /// Like [`Context::spawn_unordered`], but in order, and on a thread of low CPU priority.
    pub fn spawn_in_background(&mut self, job: impl FnOnce() -> JobCompletion + Send + 'static) {
        self.reactor.blocking_in_background(Box::new(|| ShardMessage::Completed(Box::new(job()))));
    }

    /// See [`StoreIo::run_background`].
    pub fn run_background(
        &mut self,
        dir: DirIndex,
        bytes: u64,
        job: impl FnOnce() -> JobCompletion + Send + 'static,
    ) {
        self.store().run_background(dir, bytes, |of_store| {
            let completion = JobCompletion::Background(of_store, Box::new(job()));
            ShardMessage::Completed(Box::new(completion))
        });
    }

    /// Sends a request to the bucket, which the broker must have. `then` runs on another thread,
    /// and must not block.
    pub fn ask_bucket(
        &mut self,
        request: BucketRequest,
        then: impl FnOnce(BucketResult) -> JobCompletion + Send + 'static,
    ) {
        let store = self.shared.config.tier.store.as_ref().expect("the broker has a bucket");
        let post = self.reactor.return_address();
        let traffic = Arc::clone(&self.shared.tier.traffic);
        let asked = BucketRequestInfo::of(&request);
        let done = move |response: BucketResult| {
            traffic.count(asked, &response);
            post(ShardMessage::Completed(Box::new(then(response))))
        };
        store.send(request, Box::new(done));
    }

    /// Sends a verification to the transaction's coordinator, on this broker or another.
    pub fn verify_transaction(&mut self, verification: TxnVerification) {
        let topic_partition = self
            .metadata
            .coordinator_of(CoordinatorKind::Transactions, &verification.transactional_id);
        if let Some(broker) = topic_partition.ok().and_then(|it| self.metadata.remote_leader(it)) {
            return self.emit(ShardEvent::SendVerification(broker, verification));
        }
        let TxnVerification { caller, transactional_id, producer, partitions, add } = verification;
        let (producer_id, producer_epoch) = producer;
        let request = txn::VerifyPartitions {
            transactional_id,
            producer_id,
            producer_epoch,
            partitions,
            add,
        };
        self.call_coordinator(caller, None, topic_partition, request.untyped());
    }

    /// Whether a verified write has to wait, because the log `log_key` has lost the marker of the
    /// producer's previous transaction. The write would make both transactions one. This starts to
    /// settle the previous one.
    pub fn must_settle_first(&mut self, log_key: LogKey, producer_id: i64, epoch: i16) -> bool {
        let producers = self.logs.get(log_key).map(|it| it.partition().log.producers());
        let is_open = producers.is_some_and(|it| it.is_open_before(producer_id, epoch));
        if is_open {
            self.emit(ShardEvent::Superseded { log_key, producer_id, epoch });
        }
        is_open
    }

    /// Sends a request to the coordinator of `topic_partition`, on whichever shard it
    /// runs. `caller` gets the response, or the error if `topic_partition` is one.
    pub fn call_coordinator(
        &mut self,
        caller: CoordinatorCaller,
        requester: Option<ringlog_coordinators::memory::Owner>,
        topic_partition: Result<TopicPartition, ErrorCode>,
        subrequest: CoordinatorRequest,
    ) {
        let shard = match topic_partition.ok().and_then(|it| self.metadata.location(it)) {
            Some(PartitionLocation::OtherShard(shard)) => shard,
            _ => self.metadata.shard,
        };
        let message = match topic_partition {
            Ok(topic_partition) => {
                BusMessage::Coordinate { caller, requester, topic_partition, subrequest }
            }
            Err(code) => BusMessage::Coordinated { caller, response: Err(code) },
        };
        self.post(shard, message);
    }

    /// How many bytes the unread responses of this shard may [pin](crate::memory::readers). They
    /// may have records of any shard, so they pin nothing new while any shard is short of memory.
    pub fn pinnable_bytes(&mut self) -> usize {
        match self.shared.pressure.short_shards.load(Relaxed) {
            0 => self.reactor.pool().budget_bytes() / PINNED_SHARE,
            _ => 0,
        }
    }

    /// The most bytes of records for the next response to `conn`, which wants at least `bytes_min`.
    pub fn response_records_max(&mut self, conn: ConnId, bytes_min: usize) -> usize {
        let pinnable = self.pinnable_bytes();
        self.readers.bytes_max(conn, pinnable, bytes_min)
    }

    /// Adds a request to the traffic of a partition. It has read `bytes`, or it `has_failed`.
    pub fn count_partition_request(
        &mut self,
        partition: TopicPartition,
        bytes: u64,
        has_failed: bool,
    ) {
        // Clients can name any partition, and only those that exist may get an entry.
        if has_failed && self.metadata.location(partition).is_none() {
            return;
        }
        let traffic = self.counters.partition_traffic.entry(partition).or_default();
        traffic.requests += 1;
        traffic.bytes_out += bytes;
        traffic.errors += u64::from(has_failed);
    }

    /// The counters to update for a topic: those of the leader's log if it is open here, otherwise
    /// those kept per topic or for deleted topics.
    pub fn topic_counts(&mut self, location: PartitionLocation, topic: Uuid) -> &mut TopicCounters {
        if let PartitionLocation::Leader(log_key) = location
            && let Some(replica) = self.logs.get_mut(log_key)
        {
            return replica.counts_mut();
        }
        if self.metadata.topics.with_id(topic).is_some() {
            self.counters.apart.entry(topic).or_default()
        } else {
            &mut self.counters.gone
        }
    }
}
