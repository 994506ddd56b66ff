//! The state that all components of a shard use. Each component owns its own state and gets the
//! rest through a [`Context`]. It reaches components that it does not import through the
//! [`Outbox`].

pub mod caches;
pub mod disk;
pub mod log_sets;
pub mod log_state;
pub mod logs;
pub mod outbox;
pub mod prefetch;
pub mod shared;
pub mod turn_budget;
pub mod work;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ringlog_api::pieces::PIECE;
use ringlog_api::{EncodedResponse, MetadataCache, ResponseTarget};
use ringlog_coordinators::{CoordinatorRequest, TypedRequest, txn};
use ringlog_dirs::log_dirs::LogDir;
use ringlog_dirs::scheduler::{IoClass, IoTicket};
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
use ringlog_shard::buf::{CHUNK_BYTES_MAX, Slice};
use ringlog_shard::panics::contain;
use ringlog_shard::{ConnId, JobQueue};
use ringlog_wire::{ErrorCode, Uuid};

use crate::context::disk::{DiskState, QueuedIo};
use crate::context::logs::OpenLogs;
use crate::context::outbox::{ConnectionAction, Outbox, Responder};
use crate::context::shared::ProcessState;
use crate::context::turn_budget::TurnBudget;
use crate::memory::account::MemoryAccount;
use crate::memory::pool::piece_sizes;
use crate::memory::readers::{RecordsSize, UnreadRecords};
use crate::message::event::{ShardEvent, TxnVerification};
use crate::message::{BusMessage, CoordinatorCaller, JobCompletion, ShardMessage, ShardReactor};

/// Bytes of memory that a request may need beyond its own size: a new chunk of the largest size for
/// each of a few partitions.
pub const MEMORY_RESERVE: usize = 4 << 20;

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
    pub logs: OpenLogs,
    pub disk: DiskState,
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
            logs: OpenLogs::new(shared.dirs.open.len()),
            disk: DiskState::new(&shared.dirs.open),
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
            disk: &mut self.disk,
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
    pub logs: &'a mut OpenLogs,
    /// The disk scheduler, open files and disk operations in flight.
    pub disk: &'a mut DiskState,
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
        match contain(|| handler(self.metadata)) {
            Ok(result) => Some(result),
            Err(panic) => {
                let now = self.reactor.now();
                self.shared.status.lock().internal_errors.add_request(now, to.api.name, &panic);
                self.close(to.conn, format!("its {} request has met a defect", to.api.name));
                None
            }
        }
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

    /// Reserves the file descriptors that this many open logs need.
    pub fn reserve_descriptors(&mut self, logs: usize) {
        self.disk.handles.reserve(&self.shared.connections, self.shared.config.shards, logs);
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

    /// Runs a `job` that needs no log directory on any of the process's helper threads.
    pub fn spawn_unordered(&mut self, job: impl FnOnce() -> JobCompletion + Send + 'static) {
        self.reactor.blocking_unordered(Box::new(|| ShardMessage::Completed(Box::new(job()))));
    }

    /// Runs a short blocking `job` with the lowest disk and CPU priority. `bytes` estimates how
    /// much it reads and writes in `dir`. Jobs run in order, and jobs that have not started when
    /// the shard stops are dropped.
    pub fn run_background(
        &mut self,
        dir: DirIndex,
        bytes: u64,
        job: impl FnOnce() -> JobCompletion + Send + 'static,
    ) {
        let job = QueuedIo::Background(bytes, Box::new(job));
        self.disk.dirs[dir].scheduler.push(self.reactor.now(), IoClass::Background, job);
    }

    /// Tells a directory's scheduler that a request has ended after it has moved `bytes`.
    pub fn end_ticket(&mut self, ticket: IoTicket, bytes: u64) {
        self.disk.dirs[ticket.dir].scheduler.end(self.reactor.now(), ticket, bytes);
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
        let producers = self.logs.get(log_key).map(|it| it.partition.log.producers());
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

    /// Frees `bytes` of the pool's budget by evicting cached records. Says whether enough is free
    /// now. The caches fill the budget, so this must be called before every allocation. Work that
    /// must not wait, such as a transaction marker, ignores the result and overdraws the budget.
    pub fn reclaim_memory(&mut self, bytes: usize) -> bool {
        while !self.reactor.pool().has_capacity(bytes) {
            if !self.evict() {
                self.disk.is_short_of_memory = true;
                return self.reactor.pool().free_bytes() >= bytes;
            }
        }
        true
    }

    /// Evicts one chunk from the caches of written and of read records. Says whether they had one.
    pub fn evict(&mut self) -> bool {
        let budget = self.reactor.pool().budget_bytes();
        let reads = &mut self.disk.read_cache;
        reads.evict(budget, self.logs.oldest_serial())
            || self.logs.evict_oldest()
            || reads.evict(budget, None)
            || self.downloads.evict(self.reactor.steady_ms())
    }

    /// Frees memory for a request with `bytes` of records. Returns whether the request may begin.
    ///
    /// A large request needs no more free memory than one of a megabyte, and overdraws the budget
    /// with the rest. So it gets through any shard, and small requests cannot starve it.
    pub fn reclaim_for_records(&mut self, bytes: usize) -> bool {
        let wanted = bytes + MEMORY_RESERVE;
        caches::avoid_page_faults(self, wanted);
        let has_capacity = self.reclaim_memory(wanted) || {
            let pool = self.reactor.pool();
            pool.free_bytes() >= (CHUNK_BYTES_MAX + MEMORY_RESERVE).min(pool.budget_bytes() / 2)
        };
        has_capacity && !self.has_backlogged_dir()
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

    /// The part of the pool that the unwritten records of one log directory may take, in bytes.
    pub fn memory_per_dir(&mut self) -> u64 {
        (self.reactor.pool().budget_bytes() / self.shared.dirs.open.len()) as u64
    }

    /// Whether producers have to wait for one of several disks. Otherwise a disk that hangs would
    /// keep all memory. Once that disk is down, its records are refused, and the others go on.
    fn has_backlogged_dir(&mut self) -> bool {
        self.shared.dirs.are_several() && {
            let limit = self.memory_per_dir() / 4 * 3;
            let mut dirs = self.logs.by_dir.iter().zip(&self.shared.dirs.open);
            dirs.any(|(sums, dir)| sums.held_bytes > limit && !dir.is_down())
        }
    }

    /// The counters to update for a topic: those of the leader's log if it is open here, otherwise
    /// those kept per topic or for deleted topics.
    pub fn topic_counts(&mut self, location: PartitionLocation, topic: Uuid) -> &mut TopicCounters {
        if let PartitionLocation::Leader(log_key) = location
            && let Some(replica) = self.logs.get_mut(log_key)
        {
            return &mut replica.counts;
        }
        if self.metadata.topics.with_id(topic).is_some() {
            self.counters.apart.entry(topic).or_default()
        } else {
            &mut self.counters.gone
        }
    }
}
