//! The thin shell of one shard: it takes the shard's events, hands them to the state machines, and
//! carries out what they decide. Everything that decides is in [`crate::session`],
//! [`ringlog_machines::partition`], [`crate::api`], [`ringlog_machines::metadata`] and `storage`.
//!
//! Where a produce request goes: [`Service::received`] → `frames.rs` (whole frames) →
//! `api/produce.rs` (check, append, wait) → `logs.rs` at the turn's end (group commit) →
//! [`Service::disk_done`] → `logs.rs` (acknowledge) → the reply.

mod ahead;
mod cache;
mod checkpoints;
mod closing;
mod control;
mod control_queue;
mod coordinators;
mod files;
mod frames;
mod handles;
mod hold_ups;
mod input;
mod landing;
mod lifecycle;
mod logs;
mod metrics;
mod outages;
mod producers;
mod read_turns;
mod reads;
mod segment_file;
pub mod topology;
mod write_turns;

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

pub use checkpoints::carry_out;
pub use control::{ControlAnswer, ControlAsk, Seat, append_batch, random_uuid};
pub use files::BlockingDisk;
use files::none_ahead;
pub use handles::FileJob;
pub use hold_ups::DiskUse;
use hold_ups::{HoldUps, Part};
pub(crate) use lifecycle::say_what_stays;
pub use lifecycle::{ClosedLog, ClosedShard, METADATA_TOPIC_ID, OpenedLog, partition_dir};
pub use logs::Hosted;
use read_turns::ReadTurns;
use reads::Reader;
pub use reads::{BlockingRead, ColdRead, ReadFor};
pub(crate) use reads::{Searches, within_a_read};
use ringlog_machines::datadir::PartitionEnd;
use ringlog_machines::metadata::{Controller, Image};
use ringlog_machines::partition::Advanced;
use ringlog_machines::partition::early::EarlyProducers;
use ringlog_machines::slab::{Key, Slab};
use ringlog_machines::topics::Topics;
use ringlog_shard::buf::{Landing, Pool, ReadBuf, Slice};
use ringlog_shard::fs::{DataDir, Volume};
use ringlog_shard::{CloseReason, ConnId, Core, Service, ShardId};
use ringlog_storage::{DiskOp, FileId, Log};
use ringlog_wire::batch::Codecs;
use rustc_hash::FxHashMap;
pub use segment_file::SegmentFile;
use write_turns::WriteTurns;

use crate::api::fetch::PendingFetch;
use crate::api::produce::PendingProduce;
use crate::api::produce::verify::PendingVerification;
use crate::api::{PendingAsks, PendingControl, PendingOffsets, ReplyTo};
use crate::config::Config;
use crate::connections::Connections;
use crate::fair::Rotation;
use crate::limiter::LineLimiter;
use crate::memory::{LogMemory, LogWrite};
use crate::message::{Message, TopicPartition};
use crate::metrics::{Counters, DiskBegun, DiskKindOf, Refused};
use crate::session::Session;

/// A shard's core with our messages.
pub type ShardCore = Core<Message>;

/// How often produce timeouts, idle connections and checkpoints are looked at.
const TICK: Duration = Duration::from_secs(1);

/// How soon it is looked again for room, in lanes and in memory, of which nobody tells.
const LOOK_AGAIN: Duration = Duration::from_millis(1);

/// What all shards of a process share; nothing in it changes while they run, but how many of them
/// are short of memory, and what they leave behind at the end.
pub struct Shared {
    /// The configuration.
    pub config: Config,
    /// The data directory.
    pub data: DataDir,
    /// What it is on, from before the first write: it tells of all that failed since.
    pub volume: Arc<Volume>,
    /// Whether its file system allocates space ahead (fallocate).
    pub allocates: bool,
    /// The connections of all shards, and their limits.
    pub connections: Connections,
    /// How many shards are short of memory.
    pub short_shards: AtomicUsize,
    /// What they do on the disk that others have to know.
    pub disk_use: DiskUse,
    /// The partitions that take no writes.
    pub offline: crate::offline::Offline,
    /// How many shards may still have records for others: none is through with a stop before that.
    pub answering: AtomicUsize,
    /// Directories that nobody uses any more go to a thread that removes them.
    pub sweeper: Sender<String>,
    /// Each shard adds what it leaves behind.
    pub closed: std::sync::Mutex<Vec<ClosedShard>>,
}

/// What a disk operation in flight belongs to.
#[derive(Debug)]
pub(crate) enum DiskWork {
    /// An operation of the log in that place.
    Log { slot: Key, id: u64, file: FileId, begun: DiskBegun, has_turn: bool, part: Part },
    /// Records are read.
    Read { by: Reader, bytes: usize, begun: DiskBegun },
    /// The kernel begins to write back what it has cached of that segment.
    WriteBack { slot: Key, file: FileId },
}

/// One shard of the broker.
pub struct Shell {
    pub(crate) shared: Arc<Shared>,
    pub(crate) shard: usize,
    pub(crate) image: Arc<Image>,
    pub(crate) topics: Topics,
    /// The image in which topics last changed, and in which one was last created: offsets of the
    /// metadata log.
    topics_version: i64,
    topics_created_version: i64,
    /// The machine's name as a rack.
    rack: String,
    pub(crate) logs: Slab<Hosted>,
    pub(crate) sessions: FxHashMap<ConnId, Session<Slice>>,
    pub(crate) produces: Slab<PendingProduce>,
    /// What is asked of transactions' coordinators before records are appended.
    pub(crate) verifications: Slab<PendingVerification>,
    /// Bytes of records that wait for that.
    pub(crate) verifying_bytes: usize,
    /// What requests hold whose offsets wait for the disk, bytes.
    pub(crate) offsets_bytes: usize,
    /// What compressed batches are opened with, one at a time.
    pub(crate) codecs: Codecs,
    pub(crate) fetches: Slab<PendingFetch>,
    pub(crate) fetch_sessions: ringlog_machines::fetch_session::Sessions,
    pub(crate) offsets: Slab<PendingOffsets>,
    pub(crate) searches: Searches,
    ahead: ahead::Ahead,
    read_turns: ReadTurns,
    write_turns: WriteTurns,
    hold_ups: HoldUps,
    handles: handles::Handles,
    outages: outages::Outages,
    pub(crate) asks: Slab<PendingAsks>,
    pub(crate) controls: Slab<PendingControl>,
    pub(crate) disk_works: Slab<DiskWork>,
    /// Empty between two logs; its room is kept.
    ops: Vec<DiskOp<LogWrite>>,
    /// Logs with something to write or to tell, looked at once at the turn's end.
    pub(crate) dirty: Vec<Key>,
    /// How much they take.
    pub(crate) pace: segment_file::Pace,
    patience: segment_file::Patience,
    /// Connections whose next request waits, in the order in which they get their turn.
    pub(crate) stalled: VecDeque<ConnId>,
    /// Connections that have had their share of the turn and have more, or whose next request has
    /// waited for replies that are out.
    pub(crate) rotation: Rotation<ConnId>,
    /// The number of the shard's turn.
    pub(crate) turn: u64,
    /// Messages for other shards that found their lane full, by shard. Bounded by requests in
    /// flight.
    outbox: Vec<VecDeque<Message>>,
    /// Fetches by deadline.
    pub(crate) deadlines: BTreeSet<(Instant, Key)>,
    /// Producer ids that may be given out.
    pub(crate) producer_ids: std::ops::Range<i64>,
    /// InitProducerId requests that wait for a block of ids.
    pub(crate) waiting_for_ids: Vec<ReplyTo>,
    pub(crate) asked_for_ids: bool,
    /// The coordinators whose partitions are here.
    pub(crate) coordinators: coordinators::Coordinators,
    /// The controller, on shard 0.
    pub(crate) seat: Option<Seat>,
    /// Logs being opened or removed since the last image; when none is left, the image is applied.
    pub(crate) changing: usize,
    /// Logs that are being opened, or that the disk refused to open.
    pub(crate) opening: FxHashMap<TopicPartition, lifecycle::OpeningLog>,
    /// Those of them whose turn has not come, and how many the helper thread has.
    to_open: VecDeque<TopicPartition>,
    opens: usize,
    /// It is counted among those that are short of memory.
    is_short: bool,
    /// Since the last tick somebody was told nothing, for others hold what was read for them.
    has_refused_reads: bool,
    pub(crate) stopping: bool,
    ending: lifecycle::Ending,
    pub(crate) lines: LineLimiter,
    pub(crate) counters: Counters,
    /// Memory for unfinished requests.
    input: input::Input,
    /// Bytes of records that were sent to other shards and are not in their logs yet.
    pub(crate) bus_bytes: Arc<AtomicUsize>,
    pub(crate) early: EarlyProducers,
    /// Chunks that are written and stay for readers.
    pub(crate) cache: cache::Cache,
    checkpoints: checkpoints::Checkpoints,
    producers: producers::Producers,
    pub(crate) advanced: Advanced,
    next_tick: Option<Instant>,
    last_checkpoint_ms: i64,
    /// What was opened before the start, and is taken in at the start.
    opened: Vec<OpenedLog>,
    /// Of shard 0, until the start.
    office: Option<Office>,
}

/// The logs that were opened for a shard before its start.
pub type Startup = (Vec<OpenedLog>, Option<Office>);

/// What only shard 0 has.
pub struct Office {
    /// The controller.
    pub controller: Controller,
    /// The metadata log.
    pub log: Log<LogMemory>,
    /// Memory for its records.
    pub pool: Pool,
    /// What the checkpoint files say.
    pub ends: Vec<(TopicPartition, PartitionEnd)>,
}

impl Shell {
    /// A shard whose logs are open already.
    pub fn new(shared: Arc<Shared>, shard: usize, image: Arc<Image>, logs: Startup) -> Shell {
        let (opened, office) = logs;
        let shards = shared.config.shards;
        Shell {
            topics_version: image.applied.offset,
            topics_created_version: image.applied.offset,
            rack: topology::rack(&shared.config),
            shared,
            shard,
            image,
            topics: Topics::default(),
            logs: Slab::default(),
            sessions: FxHashMap::default(),
            produces: Slab::default(),
            verifications: Slab::default(),
            verifying_bytes: 0,
            offsets_bytes: 0,
            codecs: Codecs::new(),
            fetches: Slab::default(),
            fetch_sessions: ringlog_machines::fetch_session::Sessions::default(),
            offsets: Slab::default(),
            searches: Searches::default(),
            ahead: ahead::Ahead::default(),
            read_turns: ReadTurns::default(),
            write_turns: WriteTurns::default(),
            hold_ups: HoldUps::new(),
            handles: handles::Handles::default(),
            outages: outages::Outages::default(),
            asks: Slab::default(),
            controls: Slab::default(),
            disk_works: Slab::default(),
            ops: Vec::new(),
            dirty: Vec::new(),
            pace: segment_file::Pace::default(),
            patience: segment_file::Patience::default(),
            stalled: VecDeque::new(),
            rotation: Rotation::default(),
            turn: 1,
            outbox: (0..shards).map(|_| VecDeque::new()).collect(),
            deadlines: BTreeSet::new(),
            producer_ids: 0..0,
            waiting_for_ids: Vec::new(),
            asked_for_ids: false,
            coordinators: coordinators::Coordinators::default(),
            seat: None,
            changing: 0,
            opening: FxHashMap::default(),
            to_open: VecDeque::new(),
            opens: 0,
            is_short: false,
            has_refused_reads: false,
            stopping: false,
            ending: lifecycle::Ending::default(),
            lines: LineLimiter::default(),
            counters: Counters::default(),
            input: input::Input::default(),
            bus_bytes: Arc::default(),
            early: EarlyProducers::default(),
            cache: cache::Cache::default(),
            checkpoints: checkpoints::Checkpoints::default(),
            producers: producers::Producers::default(),
            advanced: Advanced::default(),
            next_tick: None,
            last_checkpoint_ms: 0,
            opened,
            office,
        }
    }

    /// Sends `message` to shard `to`, this one included, at once or as soon as the lane has room.
    pub(crate) fn post(&mut self, core: &mut ShardCore, to: usize, message: Message) {
        let queue = &mut self.outbox[to];
        let held = match to == self.shard || !queue.is_empty() {
            true => Err(message),
            false => core.post(ShardId(to as u16), message),
        };
        if let Err(message) = held {
            queue.push_back(message);
        }
    }

    fn flush_outbox(&mut self, core: &mut ShardCore) {
        for to in 0..self.outbox.len() {
            if to == self.shard {
                // What it says to itself is heard in the same turn; an answer may bring another
                // message.
                while let Some(message) = self.outbox[to].pop_front() {
                    self.handle_message(core, to, message);
                }
                continue;
            }
            while let Some(message) = self.outbox[to].pop_front() {
                if let Err(message) = core.post(ShardId(to as u16), message) {
                    self.outbox[to].push_front(message);
                    break;
                }
            }
        }
    }

    fn handle_message(&mut self, core: &mut ShardCore, from: usize, message: Message) {
        match message {
            Message::Produce { on_behalf, version, transactional_id, parts } => {
                self.produce_for(core, from, on_behalf, (version, transactional_id), parts);
            }
            Message::Unheard { conn, error } => self.produce_unheard(core, conn, error),
            Message::Produced { request, results } => self.produced(core, request, results),
            Message::Fetch(part) => self.fetch_for(core, from, part),
            Message::Fetched { request, pass, results } => {
                self.fetched(core, request, pass, results);
            }
            Message::Wake { request } => self.wake_fetch(core, request),
            Message::Moved { session, places } => self.session_moved(core, session, &places),
            Message::Offsets { request, asks, wanted } => {
                self.offsets_for(core, from, (request, wanted), asks);
            }
            Message::OffsetsFound { request, results } => {
                self.offsets_found(core, request, results)
            }
            Message::Ask { request, asks } => self.asked(core, from, request, &asks),
            Message::Answers { request, answers } => self.answered(core, request, answers),
            Message::Coordinate { request, of, ask } => {
                self.coordinator_asked(core, from, request, of, ask);
            }
            Message::Coordinated { request, answer } => self.coordinated(core, request, answer),
            Message::Control { request, ask, bytes } => {
                self.control_asked(core, from, request, ask, bytes);
            }
            Message::Controlled { request, answer } => self.controlled(core, request, answer),
            Message::Image(image) => self.apply_image(core, image),
            Message::Applied { offset } => self.image_applied(core, from, offset),
            Message::DiskDone { token, job, result } => {
                self.blocking_done(core, token, job, result)
            }
            Message::BlockingRead { read, result } => self.blocking_read_done(core, *read, result),
            Message::LogOpened { of, opened } => self.log_opened(core, of, *opened),
            Message::RecoveryPoints(ends) => self.recovery_points_came(ends),
            Message::CheckpointsWritten(written) => self.checkpoints_written(core, written),
            Message::LogRemoved { marked } => self.log_removed(core, marked),
            Message::Snapshot { detail, to } => self.answer_snapshot(core, detail, &to),
            Message::Stop => self.begin_stop(core),
        }
    }

    fn tick(&mut self, core: &mut ShardCore) {
        self.expire_produces(core);
        self.close_idle_connections(core);
        self.close_stuck_readers(core);
        self.close_slow_writers(core);
        self.begin_hold_ups_now(core);
        let now_ms = core.steady_ms();
        let interval = self.shared.config.defaults.log_flush_offset_checkpoint_interval_ms;
        if now_ms - self.last_checkpoint_ms >= interval {
            self.last_checkpoint_ms = now_ms;
            self.begin_checkpoints();
        }
        self.schedule_checkpoints(interval);
        self.early.expire(now_ms);
        self.tell_recovery_points(core);
        self.write_checkpoints(core);
        self.tend_coordinators(core);
        self.reopen_failed_logs(core);
        self.tend_handles(core);
        self.tend_outages(core);
        self.ahead.expire(core.now());
        self.lines.report();
    }

    /// The earliest moment at which something must happen by itself.
    fn schedule(&mut self, core: &mut ShardCore) {
        let fetch = self.deadlines.first().map(|(at, _)| *at);
        let tick = self.next_tick;
        // A full lane does not say when it has room again; nor is anybody told when memory is free
        // that readers, other shards or a walk over the cache held.
        let held = self.outbox.iter().any(|queue| !queue.is_empty())
            || !self.handles.waiting.is_empty()
            || (!self.stalled.is_empty() && !self.stopping);
        let again = held.then(|| core.now() + LOOK_AGAIN);
        // Those in rotation go on at once, after what has arrived meanwhile.
        let goes_on = !self.rotation.is_empty() || self.producers.is_busy();
        let turn = (goes_on && !self.stopping).then(|| core.now());
        let coordinator = self.coordinator_deadline(core);
        let disk = self.read_turns.goes_on_at().into_iter().chain(self.write_turns.goes_on_at());
        let own = fetch.into_iter().chain(coordinator).chain(tick).chain(disk);
        core.wake_at(own.chain(again).chain(turn).min());
    }

    /// Whether anything is going on that time alone may end.
    fn needs_tick(&self) -> bool {
        self.stopping
            || self.is_short
            || !self.sessions.is_empty()
            || !self.produces.is_empty()
            || self.lines.is_withholding()
            || self.logs_need_tick()
    }
}

impl Service for Shell {
    type Message = Message;

    fn start(&mut self, core: &mut ShardCore) {
        self.last_checkpoint_ms = core.steady_ms();
        self.reserve_descriptors();
        self.place_all_topics(core);
        if let Some(Office { controller, log, pool, ends }) = self.office.take() {
            self.checkpoints.begin(ends);
            self.take_seat(controller, log, pool);
        }
        self.load_coordinators(core);
    }

    fn accepted(
        &mut self,
        core: &mut ShardCore,
        conn: ConnId,
        _listener: usize,
        peer: SocketAddr,
    ) -> bool {
        let entered = match self.stopping {
            true => Err(Refused::Stopping),
            false => self.shared.connections.enter(peer.ip()),
        };
        if let Err(why) = entered {
            self.turned_away(peer, why);
            return false;
        }
        self.counters.connections_opened += 1;
        self.sessions.insert(conn, Session::new(peer, core.steady_ms()));
        true
    }

    fn received(&mut self, core: &mut ShardCore, conn: ConnId, bytes: &[u8]) {
        let before = self.input_of(conn);
        self.on_bytes(core, conn, bytes);
        self.input_changed(core, conn, before);
    }

    fn landed(&mut self, core: &mut ShardCore, conn: ConnId, landing: Landing) {
        let before = self.input_of(conn);
        self.on_landed(core, conn, landing);
        self.input_changed(core, conn, before);
    }

    fn drained(&mut self, core: &mut ShardCore, conn: ConnId) {
        self.on_drained(core, conn);
    }

    fn closed(&mut self, _core: &mut ShardCore, conn: ConnId, why: CloseReason) {
        if let Some(session) = self.sessions.remove(&conn) {
            self.shared.connections.leave(session.peer.ip());
            self.counters.connections_closed.all += 1;
            self.input_left(&session);
            for key in &session.fetches {
                self.drop_fetch(*key);
            }
            for key in &session.searches {
                self.offsets.remove(*key);
            }
            tracing::debug!(peer = %session.peer, ?why, "connection closed");
        }
    }

    fn disk_done(
        &mut self,
        core: &mut ShardCore,
        token: u64,
        result: io::Result<u32>,
        read: Option<ReadBuf>,
    ) {
        match self.disk_works.remove(Key::from_u64(token)) {
            Some(DiskWork::Log { slot, id, begun, has_turn, part, .. }) => {
                self.part_ended(part);
                self.count_disk_end(core, begun, result.as_ref().ok().copied());
                if has_turn {
                    self.write_turns.ended();
                }
                if begun.kind == DiskKindOf::Write {
                    let took = core.now() - begun.at;
                    self.pace.disk_took(took, core.now());
                    let bytes = result.as_ref().map_or(0, |bytes| *bytes as usize);
                    self.read_turns.write_ended(took, bytes);
                }
                // Beside that, only space is taken ahead on the ring: whether there is none is for
                // the write to say that needs it.
                let is_ahead = begun.kind == DiskKindOf::Other;
                self.log_done(slot, id, if is_ahead { none_ahead(result) } else { result });
            }
            Some(DiskWork::Read { by, bytes, begun }) => {
                self.count_disk_end(core, begun, result.as_ref().ok().copied());
                self.read_ended(core, core.now() - begun.at, bytes);
                match by {
                    Reader::Asking(cold) => self.read_done(core, cold, result, read),
                    Reader::Ahead(part) => self.ahead_came(core, part, result, read),
                }
            }
            Some(DiskWork::WriteBack { slot, file }) => self.write_back_done(slot, file, result),
            None => tracing::error!(token, "a disk operation ended that nobody began"),
        }
    }

    fn message(&mut self, core: &mut ShardCore, from: ShardId, message: Message) {
        self.handle_message(core, from.index(), message);
    }

    fn timer(&mut self, core: &mut ShardCore) {
        let now = core.now();
        while let Some(&(at, key)) = self.deadlines.first() {
            if at > now {
                break;
            }
            self.deadlines.pop_first();
            self.expire_fetch(core, key);
        }
        self.coordinator_timers(core);
        self.read_timer(core);
        if self.next_tick.is_some_and(|at| at <= now) {
            self.next_tick = None;
            self.tick(core);
        }
    }

    fn turn_end(&mut self, core: &mut ShardCore) {
        self.rotate(core);
        self.load_coordinators(core);
        self.tend_producers(core);
        self.commit(core);
        self.open_waiting_segments(core);
        self.evict_producers();
        self.resume_stalled(core);
        self.resume_inputs(core);
        self.flush_outbox(core);
        // What a shard says to itself is written now, and what was written may have an answer.
        while !self.dirty.is_empty() {
            self.commit(core);
            self.flush_outbox(core);
        }
        self.trim_cache(core);
        if self.next_tick.is_none() && self.needs_tick() {
            self.next_tick = Some(core.now() + TICK);
        }
        if self.stopping {
            self.try_to_stop(core);
        }
        self.schedule(core);
    }
}
