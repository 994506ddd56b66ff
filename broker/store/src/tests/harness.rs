//! Runs a [`LogStore`] on each shard of a simulated machine, with the least that a host has to do:
//! it passes completions on, and commits the touched logs at the end of each turn.
//!
//! A story sends *steps* to a shard, and each step runs within one turn. The store's invariants are
//! checked after every step and every turn. Nothing ticks unless the story says so. Therefore the
//! story decides when journaled records go to their segments.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use ringlog_budgets::account::MemoryAccount;
use ringlog_budgets::turn::TurnBudget;
use ringlog_config::IoMode;
use ringlog_dirs::deleted_dirs::DeletedDirs;
use ringlog_dirs::journal_files;
use ringlog_dirs::log_dirs::{FileGrowth, LogDir, LogDirs};
use ringlog_dirs::space::DiskSpace;
use ringlog_ids::{DirIndex, ShardId};
use ringlog_metadata::rules::TopicRules;
use ringlog_metadata::{PartitionImage, TopicPartition};
use ringlog_metrics::limiter::LogLimiter;
use ringlog_metrics::{DiskOpCategory, ShardCounters};
use ringlog_net::connections::{ConnectionLimits, ConnectionQuotas};
use ringlog_partition::datadir::assignments::DirAssignments;
use ringlog_partition::replica::{Partition, PartitionProgress, TopicName};
use ringlog_partition::slab::{FetchKey, LogKey};
use ringlog_partition::tier::read_cache::{CacheLimits, RemoteReadCache};
use ringlog_shard::buf::{ReadBuf, Slice};
use ringlog_shard::fs::{DataDir, FileOpenMode};
use ringlog_shard::sim::{self, Machine};
use ringlog_shard::{CloseReason, ConnId, Reactor, Service, ShardConfig, ShardSender};
use ringlog_simulation::seeds;
use ringlog_storage::journal::{self, JournalKind, JournalName};
use ringlog_storage::{Durability, Log, LogConfig, ReadPlan, RecoveryHint};
use ringlog_wire::batch::{Batch, BatchBuilder, BatchOptions};
use ringlog_wire::{ErrorCode, Uuid};

use crate::{
    ColdRead, CompletedJob, FetchEntry, LocalReplica, LogMemory, LogStore, PoolMemory,
    READ_BYTES_MAX, ReadPurpose, StoreEvent, StoreHost, StoreIo, StoreMessage, StoreSettings,
    within_a_read,
};

/// The memory of each shard's pool.
pub const POOL_BYTES: usize = 16 << 20;
const JOURNAL_BYTES: u64 = 8 << 20;
const SHARDS: usize = 2;
const DATA_DIR: &str = "/data";
const TOPIC: Uuid = Uuid([1; 16]);
const NODE_ID: i32 = 1;
const LEADER_EPOCH: i32 = 3;

/// The typical latency of the disk and of a turn. It is so short that the volume is never behind.
const LATENCY: Duration = Duration::from_micros(10);
/// After this much simulated time, all disk work that a step has caused has ended.
const SETTLING_TIME: Duration = Duration::from_millis(100);

/// Whether the shards have journals.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Journals {
    On,
    Off,
}

/// Runs a story on two shards that share a log directory. The seeds vary the order of completions.
pub fn run<F>(journals: Journals, story: fn(Shard, Shard) -> F)
where
    F: Future<Output = ()> + 'static,
{
    seeds::run(seeds::fraction(8, 10), |seed| {
        sim::run(seed, async move {
            let machine = Machine::add();
            machine.set_speed(LATENCY, LATENCY);
            let sender = machine.execute(|| start_shards(journals)).unwrap();
            let first = Shard { machine, sender: sender.clone(), id: ShardId(0) };
            let second = Shard { machine, sender, id: ShardId(1) };
            story(first, second).await;
        });
    });
}

fn start_shards(journals: Journals) -> ShardSender<Message> {
    let has_journal = journals == Journals::On;
    let data = DataDir::create(DATA_DIR).unwrap();
    let space = Arc::new(DiskSpace::new(data.clone()));
    space.measure(false);
    let dir = LogDir {
        id: Uuid([2; 16]),
        disk: 0,
        path: DATA_DIR.into(),
        volume: Arc::new(data.volume().unwrap()),
        growth: FileGrowth::Allocated,
        journal_size: if has_journal { JOURNAL_BYTES } else { 0 },
        journal_dirty_bytes_max: u64::MAX,
        deleted: Arc::new(DeletedDirs::start(data.clone(), Arc::clone(&space))),
        condition: Default::default(),
        lock: Arc::new(data.lock(".lock").unwrap().unwrap()),
        space,
        data,
    };
    if has_journal {
        let names = Vec::from_iter((0..SHARDS).flat_map(journal_names));
        journal::create(&mut dir.blocking(), &names).unwrap();
    }
    let dirs = Arc::new(LogDirs::new(vec![dir], Vec::new(), DirAssignments::new(1, SHARDS)));
    let settings = StoreSettings { io: IoMode::Auto, has_journal, shards: SHARDS };
    let config = ShardConfig { shards: SHARDS, memory: POOL_BYTES, ..ShardConfig::default() };
    ringlog_shard::run(config, move |_| Host::new(Arc::clone(&dirs), settings)).unwrap().remote()
}

fn journal_names(shard: usize) -> [JournalName; 2] {
    JournalKind::ALL.map(|kind| JournalName { shard, salt: 7, kind })
}

/// The batches that a log has after one append of each of these values.
pub fn batches(values: &[&str]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (base_offset, value) in (0..).zip(values) {
        let partition_leader_epoch = LEADER_EPOCH;
        let options = BatchOptions { base_offset, partition_leader_epoch, ..Default::default() };
        bytes.extend(batch(options, value));
    }
    bytes
}

fn batch(options: BatchOptions, value: &str) -> Vec<u8> {
    let mut builder = BatchBuilder::new(options);
    builder.push(1000, None, Some(value.as_bytes()), &[]);
    builder.finish()
}

/// A story's handle to one shard.
pub struct Shard {
    pub machine: Machine,
    sender: ShardSender<Message>,
    id: ShardId,
}

impl Shard {
    /// Runs `step` in a turn of the shard, and waits for the disk work that follows from it.
    pub async fn step<R>(&self, step: impl FnOnce(&mut Turn<'_>) -> R + Send + 'static) -> R
    where
        R: Send + 'static,
    {
        let (sender, receiver) = mpsc::channel();
        let message = Message::Step(Box::new(move |turn| sender.send(step(turn)).unwrap()));
        self.machine.execute(|| self.sender.post(self.id, message));
        sim::sleep(SETTLING_TIME).await;
        receiver.try_recv().expect("the shard has taken a turn")
    }

    /// Adds a log for a partition, and appends each of the `values` in a batch of its own.
    pub async fn log_with(&self, partition: i32, values: &'static [&'static str]) -> LogKey {
        self.step(move |turn| {
            let log_key = turn.create(partition, Durability::Written);
            for value in values {
                turn.append(log_key, value).unwrap();
            }
            log_key
        })
        .await
    }

    /// Does the store's periodic work, which includes writing the segments of a quiet shard.
    pub async fn tick(&self) {
        self.step(|turn| turn.io().tick(false)).await;
    }

    /// Has the store read all batches of a log, and asserts that this read ends exactly once.
    pub async fn read(&self, log_key: LogKey) -> Result<Vec<u8>, ErrorCode> {
        self.read_range(log_key, 0..i64::MAX, READ_BYTES_MAX).await
    }

    /// Like [`Shard::read`], for at most `bytes_max` of the batches with these offsets.
    pub async fn read_range(
        &self,
        log_key: LogKey,
        offsets: Range<i64>,
        bytes_max: usize,
    ) -> Result<Vec<u8>, ErrorCode> {
        self.step(move |turn| turn.begin_read_of(log_key, offsets, bytes_max)).await;
        let mut reads = self.step(|turn| turn.take_reads()).await;
        assert_eq!(reads.len(), 1);
        reads.remove(0)
    }

    /// How many disk operations of this kind the shard has begun.
    pub async fn count(&self, kind: DiskOpCategory) -> u64 {
        self.step(move |turn| turn.host.counters.disk[kind as usize].begun).await
    }

    /// The high watermark of a log. Producers have got the acknowledgements for all below it.
    pub async fn high_watermark(&self, log_key: LogKey) -> i64 {
        self.step(move |turn| turn.replica(log_key).partition().high_watermark()).await
    }

    /// The batches in a partition's segment file, without the zeros that follow them.
    pub fn segment(&self, partition: i32) -> Vec<u8> {
        let mut bytes = self.file(&format!("t-{partition}/00000000000000000000.log"));
        let mut end = 0;
        while let Ok((batch, _)) = Batch::parse(&bytes[end..]) {
            end += batch.header().size();
        }
        assert!(bytes.drain(end..).all(|byte| byte == 0), "only zeros follow the last batch");
        bytes
    }

    /// Changes a partition's segment file behind the store's back.
    pub fn overwrite_segment(&self, partition: i32, at: u64, bytes: &[u8]) {
        self.machine.inspect(|| {
            let path = format!("t-{partition}/00000000000000000000.log");
            let file = DataDir::at(DATA_DIR.into()).open_buffered(path, FileOpenMode::Write);
            file.unwrap().write_at(at, bytes).unwrap();
        });
    }

    /// Whether the shard's journal of this kind has a record with this value.
    pub fn journal_has(&self, kind: JournalKind, value: &str) -> bool {
        let name = journal_names(self.id.index())[kind as usize];
        self.file(&name.path(0)).windows(value.len()).any(|window| window == value.as_bytes())
    }

    fn file(&self, path: &str) -> Vec<u8> {
        self.machine.inspect(|| DataDir::at(DATA_DIR.into()).read_file(path).unwrap())
    }
}

/// What a step can use.
pub struct Turn<'a> {
    host: &'a mut Host,
    pub reactor: &'a mut Reactor<Message>,
}

impl Turn<'_> {
    pub fn store(&mut self) -> &mut LogStore<Message> {
        &mut self.host.store
    }

    pub fn io(&mut self) -> StoreIo<'_, Message> {
        self.host.io(self.reactor)
    }

    pub fn replica(&mut self, log_key: LogKey) -> &mut LocalReplica {
        self.host.store.get_mut(log_key).expect("the log is in the store")
    }

    pub fn log(&self, log_key: LogKey) -> &Log<LogMemory> {
        &self.host.store.get(log_key).expect("the log is in the store").partition().log
    }

    /// Adds an empty log, whose replica leads a partition without followers.
    pub fn create(&mut self, index: i32, durability: Durability) -> LogKey {
        let config = LogConfig { durability, ..LogConfig::default() };
        let mut disk = self.host.dirs.open[DirIndex::FIRST].blocking();
        let path = format!("t-{index}");
        let (log, _) = Log::open(&mut disk, &path, config, RecoveryHint::default(), TOPIC).unwrap();
        let name = Arc::new(TopicName { name: "t".into(), id: TOPIC });
        let mut partition = Partition::new(name, index, TopicRules::default(), log, 0);
        let metadata = PartitionImage::single(NODE_ID, LEADER_EPOCH);
        partition.apply_metadata(NODE_ID, &metadata, &mut PartitionProgress::default());
        let topic_partition = TopicPartition { topic: TOPIC, index };
        let replica = LocalReplica::new(topic_partition, DirIndex::FIRST, partition, false);
        let log_key = self.io().insert(replica);
        self.store().touch(log_key);
        log_key
    }

    /// Appends a batch with one record, and returns its offset.
    pub fn append(&mut self, log_key: LogKey, value: &str) -> Result<i64, ErrorCode> {
        let bytes = batch(BatchOptions::default(), value);
        let (batch, _) = Batch::parse(&bytes).unwrap();
        let wall_time = self.reactor.wall_time();
        self.host.store.touch(log_key);
        let partition = self.host.store.live_mut(log_key).unwrap().partition_mut();
        let appended = partition.append(wall_time, &mut PoolMemory(self.reactor.pool()), &batch)?;
        Ok(appended.base_offset)
    }

    /// Whether a log has its first batch in memory.
    pub fn is_in_memory(&self, log_key: LogKey) -> bool {
        matches!(self.log(log_key).read(0, 1, READ_BYTES_MAX, true), Ok(ReadPlan::Memory { .. }))
    }

    /// Begins a read of all batches of a log.
    pub fn begin_read(&mut self, log_key: LogKey) {
        self.begin_read_of(log_key, 0..i64::MAX, READ_BYTES_MAX);
    }

    fn begin_read_of(&mut self, log_key: LogKey, offsets: Range<i64>, bytes_max: usize) {
        let log = self.log(log_key);
        let (from, upto) = (offsets.start, offsets.end.min(log.end_offset()));
        let plan = within_a_read(log.read(from, upto, bytes_max, true).unwrap());
        let entry_ref = FetchEntry { request: FetchKey::default(), pass: 0, at: 0 };
        let purpose = ReadPurpose::Fetch { entry_ref, from, upto, bytes_max };
        self.io().read(ColdRead { log_key, purpose, plan });
    }

    /// Whether a read has met a damaged batch.
    pub fn has_found_damage(&self) -> bool {
        self.host.events.iter().any(|event| matches!(event, StoreEvent::Damaged(..)))
    }

    /// The results of the reads that have ended since the last call.
    pub fn take_reads(&mut self) -> Vec<Result<Vec<u8>, ErrorCode>> {
        let mut reads = Vec::new();
        for event in self.host.events.drain(..) {
            let StoreEvent::ReadDone(_, slices) = event else { panic!("unexpected: {event:?}") };
            reads.push(slices.map(concatenate));
        }
        reads
    }
}

fn concatenate(slices: Vec<Slice>) -> Vec<u8> {
    slices.iter().flat_map(|slice| slice.iter().copied()).collect()
}

pub enum Message {
    Step(Box<dyn FnOnce(&mut Turn<'_>) + Send>),
    Completed(Box<CompletedJob>),
}

impl From<CompletedJob> for Message {
    fn from(job: CompletedJob) -> Message {
        Message::Completed(Box::new(job))
    }
}

impl StoreMessage for Message {
    type Event = StoreEvent;
}

/// A shard's store, and all that the store borrows.
struct Host {
    store: LogStore<Message>,
    dirs: Arc<LogDirs>,
    account: MemoryAccount,
    turn: TurnBudget,
    descriptors: ConnectionQuotas,
    downloads: RemoteReadCache<Slice>,
    events: VecDeque<StoreEvent>,
    counters: ShardCounters,
    log_limiter: LogLimiter,
}

impl Host {
    fn new(dirs: Arc<LogDirs>, settings: StoreSettings) -> Host {
        let overrides = Default::default();
        let limits = ConnectionLimits { all: 0, descriptors: 1024, per_address: 0, overrides };
        let no_downloads =
            CacheLimits { chunk_bytes: 0, index_bytes: 0, in_flight_bytes: 0, weight: |_| 0 };
        Host {
            store: LogStore::new(Arc::clone(&dirs), settings),
            dirs,
            account: MemoryAccount::new(POOL_BYTES),
            turn: TurnBudget::default(),
            descriptors: ConnectionQuotas::new(limits),
            downloads: RemoteReadCache::new(no_downloads),
            events: VecDeque::new(),
            counters: ShardCounters::default(),
            log_limiter: LogLimiter::default(),
        }
    }

    fn io<'a>(&'a mut self, reactor: &'a mut Reactor<Message>) -> StoreIo<'a, Message> {
        self.store.io(StoreHost {
            reactor,
            account: &self.account,
            turn: &mut self.turn,
            descriptors: &self.descriptors,
            downloads: &mut self.downloads,
            events: &mut self.events,
            counters: &mut self.counters,
            log_limiter: &mut self.log_limiter,
            is_stopping: false,
        })
    }

    /// The group commit, with its steps in the same order as in a broker.
    fn commit(&mut self, reactor: &mut Reactor<Message>) {
        self.io(reactor).begin_commit();
        loop {
            if let Some(log_key) = self.store.next_touched() {
                if let Some(replica) = self.store.get_mut(log_key) {
                    replica.partition_mut().advance(&mut PartitionProgress::default());
                    self.io(reactor).commit(log_key);
                }
            } else if self.io(reactor).write_journals() {
                continue;
            } else if !self.io(reactor).start_queued(|_| true) {
                break;
            }
        }
    }
}

impl Service for Host {
    type Message = Message;

    fn start(&mut self, reactor: &mut Reactor<Message>) {
        let dir = &self.dirs.open[DirIndex::FIRST];
        let mut journals = Vec::new();
        if dir.journal_size > 0 {
            for name in journal_names(reactor.shard().index()) {
                let is_buffered = name.kind == JournalKind::Cached;
                let file = journal_files::open(&dir.data, &name.path(0), is_buffered).unwrap();
                journals.push((DirIndex::FIRST, name, file));
            }
        }
        self.io(reactor).start(0, journals);
    }

    fn message(&mut self, reactor: &mut Reactor<Message>, _: ShardId, message: Message) {
        match message {
            Message::Step(step) => {
                step(&mut Turn { host: self, reactor });
                self.check_invariants();
            }
            Message::Completed(job) => self.io(reactor).job_done(*job),
        }
    }

    fn disk_done(
        &mut self,
        reactor: &mut Reactor<Message>,
        token: u64,
        result: io::Result<u32>,
        buffer: Option<ReadBuf>,
    ) {
        self.io(reactor).disk_done(token, result, buffer);
    }

    fn turn_end(&mut self, reactor: &mut Reactor<Message>) {
        self.commit(reactor);
        self.io(reactor).open_waiting_segments();
        self.store.end_turn();
        self.turn.end_turn();
        reactor.wake_at(self.store.deadline(reactor.now()));
    }

    fn check_invariants(&self) {
        self.store.check_invariants();
    }

    fn timer(&mut self, _: &mut Reactor<Message>) {}

    fn accepted(&mut self, _: &mut Reactor<Message>, _: ConnId, _: usize, _: SocketAddr) -> bool {
        false
    }

    fn received(&mut self, _: &mut Reactor<Message>, _: ConnId, _: &[u8]) {}
    fn drained(&mut self, _: &mut Reactor<Message>, _: ConnId) {}
    fn closed(&mut self, _: &mut Reactor<Message>, _: ConnId, _: CloseReason) {}
}
