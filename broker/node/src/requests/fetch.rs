//! Runs Fetch requests.
//!
//! A *pass* reads the available records of each partition: from memory, from files, or from the
//! owning shard. If that is not enough, the fetch watches its partitions, and another pass runs
//! when a high watermark moves (rule 45 of `wire/PROTOCOL.md`). Nothing polls. A connection has one
//! fetch in progress at a time, and a fetch with many partitions pauses between passes. A fetch on
//! behalf of another shard works the same way with a different [`Origin`]. An incremental fetch
//! (KIP-227) reads only its session's active partitions ([`sessions`]).
//!
//! A fetch does not wait for a slow disk beyond its deadline; see [`Fetches::cut_short`].
//! A pass never waits for the bucket: the end of the download wakes the fetch, as new records do.

mod aborted;
mod enough;
mod handover;
mod long_reads;
mod replicas;
mod response;
mod sessions;
mod shares;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlog_api::fetch::{Claimant, Fetched, Grant, Groups, PartitionFetch, Requester, Tiered};
use ringlog_api::{ReplyTo, Request, fetch};
use ringlog_ids::ShardId;
use ringlog_metadata::Isolation;
use ringlog_metrics::snapshot::FetchFigures;
use ringlog_partition::fetch_session::Sessions;
use ringlog_partition::gather::{ByShard, Gathers};
use ringlog_partition::replica::{Advanced, SessionWatcher, TopicName, Watcher};
use ringlog_partition::slab::{FetchKey, HandoverKey, LogKey, SessionKey, SharePartitionKey};
use ringlog_partition::topics::Place;
use ringlog_shard::ConnId;
use ringlog_shard::buf::Slice;
use ringlog_storage::ReadPlan;
use ringlog_wire::api::fetch::RequestView;
use ringlog_wire::error::ErrorCode;
use rustc_hash::{FxHashMap, FxHashSet};

use self::handover::{Client, Parked};
use self::long_reads::{LongRead, Step};
use self::response::{bytes_per_shard, count_fetched};
use crate::context::Context;
use crate::files::read::{ColdRead, FetchEntry, ReadFor, within_a_read};
use crate::memory::account::Charge;
use crate::message::event::Event;
use crate::message::{FetchPart, Message};
use crate::replication::pushing::leader_throttle;
use crate::requests::{PARTS_WAIT_MAX, opening};
use crate::tier::reads;
use crate::tier::reads::{Blocked, Read};

/// The upper limit on a fetch's `max_wait_ms`. Longer waits are shortened to this.
pub const FETCH_WAIT_MAX: Duration = Duration::from_secs(300);
/// A fetch with more partitions than this pauses after each pass, for [`REST_PER_PARTITION`] per
/// partition. Otherwise it would read all partitions whenever one of them changes.
const PARTITIONS_AT_ONCE: usize = 1000;
/// The pause per partition between two passes of a large fetch. It is several times what a pass
/// takes per partition.
const REST_PER_PARTITION: Duration = Duration::from_micros(1);

/// The least time that a pass gets for its disk reads and other shards, even after the fetch's
/// deadline. Without it, a fetch with `max_wait_ms` = 0 would never get records from the disk.
pub const PASS_WAIT_MIN: Duration = Duration::from_millis(500);

/// How much longer than for its own disk reads a pass waits for the answers of other shards.
const SHARD_WAIT_MAX: Duration = Duration::from_secs(5);
const _: () = assert!(SHARD_WAIT_MAX.as_secs() > opening::READ_WAIT_MAX.as_secs());

/// How long a fetch that lacks memory or an open log waits before it tries again.
const BACKOFF: Duration = Duration::from_millis(20);
/// A fetch whose records found no room waits 1 ms longer for every this many bytes of them, which
/// is several times what it takes to read them again.
const REREAD_BYTES_PER_MS: usize = 100_000;

/// A follower can add a partition to its session only when its last fetch is answered, and the
/// producers of that partition wait meanwhile. So a broker that has just gained a leadership holds
/// followers' fetches for only this long, in place of their usual 500 ms.
const NEW_LEADER_WAIT_MAX: Duration = Duration::from_millis(25);
/// How long the shorter wait applies after this broker gains a leadership. This gives the followers
/// time to get the same metadata and to open or truncate their logs.
const NEW_LEADER_PERIOD: Duration = Duration::from_secs(2);

/// The requester of a fetch.
#[derive(Clone, Copy, Debug)]
enum Origin {
    Client(ReplyTo),
    /// Part of a fetch on another shard. That shard is notified once when there is more data.
    Shard {
        shard: ShardId,
        request: FetchKey,
        pass: u32,
        session: Option<SessionKey>,
    },
    /// The share partition with this key, on this shard.
    Share(SharePartitionKey),
}

/// Which partitions the response includes (rule 49 of `wire/PROTOCOL.md`).
#[derive(Clone, Copy, Debug)]
enum Reader {
    /// All requested partitions.
    Sessionless,
    /// All requested partitions; the client also asks for a new session.
    New { by_id: bool },
    /// Only the partitions that changed in this session.
    Session(SessionKey),
}

/// The data that a pass still has to read from the disk for one entry.
enum Cold {
    Records(ReadPlan<Slice>),
    /// The records are in memory, but the list of their aborted transactions is not.
    Aborted(aborted::Next),
}

/// The disk read that the entry `at` of a fetch needs.
struct ColdEntry {
    at: usize,
    bytes_max: usize,
    cold: Cold,
}

/// What one pass over a fetch's entries has found.
struct Pass {
    /// Each entry's result, as far as it could be read from memory.
    results: Vec<Fetched>,
    /// The pending disk reads.
    colds: Vec<ColdEntry>,
    /// Entries that other shards own.
    remote: ByShard<PartitionFetch>,
}

/// A fetch in progress.
#[derive(Debug)]
pub struct PendingFetch {
    origin: Origin,
    reader: Reader,
    requester: Requester,
    /// Present if the client's rights have to be checked.
    claimant: Option<Box<Claimant>>,
    /// Each topic, with the number of requested partitions that belong to it.
    topics: Groups,
    fetches: Vec<(PartitionFetch, Result<Place, ErrorCode>)>,
    results: Vec<Fetched>,
    /// The entries whose disk reads are still open in this pass.
    reading: BTreeMap<usize, Option<LongRead>>,
    pass: u32,
    bytes_min: usize,
    bytes_max: usize,
    /// The isolation level. A read_committed fetch also gets the list of aborted transactions.
    isolation: Isolation,
    began: Instant,
    deadline: Instant,
    /// How long after `deadline` the fetch still waits for memory. It extends a consumer's short
    /// `max_wait_ms` to [`PASS_WAIT_MIN`], so that the consumer does not retry in a busy loop.
    memory_grace: Duration,
    /// No pass starts before this time, except at the deadline.
    rests_until: Instant,
    /// When this pass stops waiting for the disk, if it has parts.
    cut_at: Option<Instant>,
    /// When the fetch first met a log that was being opened.
    met_opening_at: Option<Instant>,
    /// Whether a watched partition has changed since this pass began.
    woken: bool,
    /// Whether this pass skipped a read for lack of read memory, on any shard.
    is_short: bool,
}

impl PendingFetch {
    /// A fetch for another shard or for a share partition. It does not wait for new records.
    fn part(
        cx: &Context<'_>,
        origin: Origin,
        requester: Requester,
        isolation: Isolation,
        fetches: Vec<(PartitionFetch, Result<Place, ErrorCode>)>,
        bytes_max: usize,
    ) -> PendingFetch {
        PendingFetch {
            origin,
            requester,
            claimant: None,
            reader: Reader::Sessionless,
            topics: Vec::new(),
            bytes_max,
            isolation,
            fetches,
            results: Vec::new(),
            reading: BTreeMap::new(),
            pass: 0,
            bytes_min: 0,
            began: cx.core.now(),
            deadline: cx.core.now() + BACKOFF,
            memory_grace: Duration::ZERO,
            rests_until: cx.core.now(),
            cut_at: None,
            met_opening_at: None,
            woken: false,
            is_short: false,
        }
    }

    /// Whether this pass has to be repeated, because a leader's log was being [opened](opening).
    fn waits_for_log(&mut self, cx: &Context<'_>) -> bool {
        let mut is_opening = false;
        for ((fetch, place), result) in self.fetches.iter_mut().zip(&self.results) {
            is_opening |= result.error == ErrorCode::NotLeaderOrFollower
                && opening::refresh_place(cx, fetch.from, place);
        }
        // Producers of other partitions wait for a follower's fetch.
        let is_of_consumer =
            self.isolation != Isolation::Replica && !matches!(self.origin, Origin::Share(_));
        let now = cx.core.now();
        is_opening
            && is_of_consumer
            && !cx.world.stopping
            && now < *self.met_opening_at.get_or_insert(now) + opening::READ_WAIT_MAX
    }

    /// When the fetch stops waiting for memory.
    fn memory_deadline(&self) -> Instant {
        self.deadline + self.memory_grace
    }

    /// Whether the fetch can be answered now (rules 45 and 46 of `wire/PROTOCOL.md`). The cheap
    /// checks come first.
    fn is_enough(&self, now: Instant) -> bool {
        let bytes: usize = self.results.iter().map(Fetched::bytes).sum();
        if bytes >= self.bytes_min
            || self.deadline <= now
            || self.results.iter().any(Fetched::is_urgent)
        {
            return true;
        }
        if self.isolation == Isolation::Replica {
            // Bytes that a throttle holds back do not count towards `min_bytes`.
            return false;
        }
        let counted = self.fetches.iter().zip(&self.results);
        let bytes: usize = counted
            .map(|((fetch, _), it)| enough::bytes_available(fetch, it, self.isolation))
            .sum();
        bytes >= self.bytes_min
    }
}

fn plan(
    cx: &Context<'_>,
    to: ReplyTo,
    view: &RequestView<'_>,
    reader: Reader,
    claimant: Option<Box<Claimant>>,
) -> PendingFetch {
    let at_least_0 = |n: i32| usize::try_from(n).unwrap_or(0);
    let wait = Duration::from_millis(at_least_0(view.max_wait_ms()) as u64).min(FETCH_WAIT_MAX);
    let bytes_max =
        at_least_0(view.max_bytes()).min(cx.shared.config.defaults.fetch_max_bytes as usize);
    let (requester, isolation) = Requester::of(cx.world, view, to.listener);
    let mut pending = PendingFetch {
        origin: Origin::Client(to),
        requester,
        claimant,
        reader,
        topics: Vec::new(),
        fetches: Vec::new(),
        results: Vec::new(),
        reading: BTreeMap::new(),
        pass: 0,
        bytes_min: at_least_0(view.min_bytes()).min(bytes_max),
        bytes_max,
        isolation,
        began: cx.core.now(),
        deadline: cx.core.now() + wait,
        memory_grace: match isolation {
            Isolation::Replica => Duration::ZERO,
            _ => PASS_WAIT_MIN.saturating_sub(wait),
        },
        rests_until: cx.core.now(),
        cut_at: None,
        met_opening_at: None,
        woken: false,
        is_short: false,
    };
    // With a session, each pass takes its partitions from the session.
    if !matches!(reader, Reader::Session(_)) {
        (pending.topics, pending.fetches) =
            fetch::plan(cx.world, view, pending.claimant.as_deref());
    }
    pending
}

/// Answers a fetch without any topics.
fn reply_empty(cx: &mut Context<'_>, to: ReplyTo, error: ErrorCode, session: i32) {
    let isolation = Isolation::Uncommitted;
    let reply = fetch::reply(to, error, session, isolation, &[], Vec::new(), cx.world);
    cx.reply(to, reply);
}

/// How long a fetch rests after a pass over `count` partitions.
fn rest_after(count: usize) -> Duration {
    if count > PARTITIONS_AT_ONCE { REST_PER_PARTITION * count as u32 } else { Duration::ZERO }
}

/// The most bytes that a planned disk read can return, given the limit `bytes_max`.
fn bytes_at_most(plan: &ReadPlan<Slice>, bytes_max: usize) -> usize {
    match plan {
        ReadPlan::Disk(plan) => plan.bytes.min(bytes_max),
        _ => bytes_max,
    }
}

/// Groups consecutive entries of the same topic.
fn group(names: impl Iterator<Item = Arc<TopicName>>) -> Groups {
    let mut groups: Groups = Vec::new();
    for name in names {
        match groups.last_mut() {
            Some((last, count)) if Arc::ptr_eq(last, &name) => *count += 1,
            _ => groups.push((name, 1)),
        }
    }
    groups
}

/// The fetches in progress on one shard.
#[derive(Default)]
pub struct Fetches {
    /// The parts of a fetch are the disk reads and other shards of its current pass.
    pending: Gathers<FetchKey, PendingFetch>,
    /// The connections whose last fetch was cut short.
    slow: FxHashSet<ConnId>,
    /// When each connection last got an answer about records that are only in the bucket.
    bucket_readers: FxHashMap<ConnId, Instant>,
    /// The fetch of each connection that has one.
    by_connection: FxHashMap<ConnId, FetchKey>,
    /// When fetches make their next pass at the latest.
    deadlines: BTreeSet<(Instant, FetchKey)>,
    /// The fetches that have more to read, and make their next pass at the end of this turn.
    woken: BTreeSet<FetchKey>,
    /// The end of the [`NEW_LEADER_PERIOD`].
    is_new_leader_until: Option<Instant>,
    sessions: Sessions,
    /// The memory of `sessions`.
    sessions_charge: Option<Charge>,
    /// How many requests have come from followers.
    of_followers: u64,
    /// The fetches that wait for their session. Their parts are the other shards.
    parked: Gathers<HandoverKey, Parked>,
}

impl Fetches {
    /// The metrics.
    pub fn figures(&self) -> FetchFigures {
        let sessions = self.sessions.count() as u64;
        let evictions = self.sessions.evictions;
        FetchFigures { sessions, evictions, of_followers: self.of_followers }
    }

    /// The earliest time by which a consumer that is still waiting has asked for its response.
    pub fn oldest_deadline(&self) -> Option<Instant> {
        let waiting = self.by_connection.values().filter_map(|key| self.pending.get(*key));
        waiting.filter(|it| it.isolation != Isolation::Replica).map(|it| it.deadline).min()
    }

    /// Begins a client's fetch.
    pub fn begin(
        &mut self,
        cx: &mut Context<'_>,
        request: &Request<'_>,
        view: &RequestView<'_>,
        grant: Grant,
    ) {
        let to = request.reply_to();
        let claimant = Claimant::of(cx.world, request, view).map(Box::new);
        self.of_followers += u64::from(view.replica_id() >= 0);
        let client = Client { to, claimant, grant };
        if view.session_id() == 0 || self.sessions.contains(view.session_id()) {
            self.begin_here(cx, client, view)
        } else {
            self.ask_for_session(cx, client, view, request.body)
        }
    }

    /// Begins a client's fetch with the sessions that this shard has.
    fn begin_here(&mut self, cx: &mut Context<'_>, client: Client, view: &RequestView<'_>) {
        let Client { to, claimant, grant } = client;
        let reader = match self.reader_of(cx, view, claimant.as_ref().map(|it| &it.subject)) {
            Ok(reader) => reader,
            Err(code) => return reply_empty(cx, to, code, 0),
        };
        let Grant::Bytes(bytes_granted) = grant else {
            // The session has taken the request's changes, and reports its partitions next time.
            let session = if let Reader::Session(_) = reader { view.session_id() } else { 0 };
            return reply_empty(cx, to, ErrorCode::None, session);
        };
        let mut pending = plan(cx, to, view, reader, claimant);
        let now = cx.core.now();
        pending.bytes_max = pending.bytes_max.min(bytes_granted);
        pending.bytes_min = pending.bytes_min.min(bytes_granted);
        if pending.isolation == Isolation::Replica && self.is_new_leader_until > Some(now) {
            pending.deadline = pending.deadline.min(now + NEW_LEADER_WAIT_MAX);
        }
        let key = self.pending.insert(pending);
        if let Reader::Session(session) = reader
            && let Some(session) = self.sessions.get_mut(session)
        {
            session.waiting = Some(key);
        }
        self.by_connection.insert(to.conn, key);
        self.fetch_pass(cx, key);
    }

    /// Whether that fetch is still in progress.
    pub fn contains(&self, key: FetchKey) -> bool {
        self.pending.get(key).is_some()
    }

    /// When [`Fetches::timer`] has something to do.
    pub fn deadline(&self) -> Option<Instant> {
        let next_pass = self.deadlines.first().map(|(at, _)| *at);
        [next_pass, self.pending.due_at(), self.parked.due_at()].into_iter().flatten().min()
    }

    /// Runs the passes that are due.
    pub fn timer(&mut self, cx: &mut Context<'_>) {
        while let Some(&(at, key)) = self.deadlines.first()
            && at <= cx.core.now()
        {
            self.deadlines.pop_first();
            self.resume_fetch(cx, key);
        }
        for key in self.pending.overdue(cx.core.now()) {
            self.cut_short(cx, key);
        }
        for key in self.parked.overdue(cx.core.now()) {
            self.unpark(cx, key);
        }
    }

    /// Answers a fetch whose pass is still open at its deadline. A partition whose disk read is
    /// open gets no records. Other shards cut their own parts short. If one of them does not answer
    /// within [`SHARD_WAIT_MAX`], its partitions get REPLICA_NOT_AVAILABLE.
    ///
    /// The open reads no longer serve this fetch. So that a consumer still makes progress on a disk
    /// that is always this slow, the next fetch of the connection waits for [`PARTS_WAIT_MAX`].
    fn cut_short(&mut self, cx: &mut Context<'_>, key: FetchKey) {
        let Some(pending) = self.pending.get_mut(key) else { return };
        let now = cx.core.now();
        let lacks_shard =
            pending.results.iter().any(|it| it.error == ErrorCode::ReplicaNotAvailable);
        if lacks_shard && pending.cut_at.is_some_and(|at| now < at + SHARD_WAIT_MAX) {
            return self.pending.set_deadline(key, now + BACKOFF);
        }
        // These entries may have records whose list of aborted transactions is still missing.
        for at in pending.reading.keys() {
            pending.results[*at].clear();
        }
        match pending.origin {
            Origin::Shard { shard, request, pass, session } => {
                self.answer_shard(cx, key, shard, request, pass, session)
            }
            Origin::Client(_) | Origin::Share(_) => self.answer_fetch(cx, key),
        }
    }

    /// At shutdown, answers every waiting fetch with the data that is available.
    pub fn stop(&mut self, cx: &mut Context<'_>) {
        for key in self.parked.keys_where(|_| true) {
            self.unpark(cx, key);
        }
        for key in self.pending.keys_where(|_| true) {
            self.resume_fetch(cx, key);
        }
    }

    /// This broker has gained a leadership, on any shard. Answers the followers' waiting fetches,
    /// so that they can ask for the new partition; see [`NEW_LEADER_WAIT_MAX`].
    pub fn expect_new_partitions(&mut self, cx: &mut Context<'_>) {
        self.is_new_leader_until = Some(cx.core.now() + NEW_LEADER_PERIOD);
        for key in self.pending.keys_where(|pending| pending.isolation == Isolation::Replica) {
            self.hurry_fetch(cx, key);
        }
    }

    /// The ACLs have changed. Has all waiting fetches and idle partitions of sessions judged anew.
    pub fn rights_changed(&mut self, cx: &mut Context<'_>) {
        self.sessions.activate_all();
        for key in self.pending.keys_where(|pending| pending.claimant.is_some()) {
            self.wake_fetch(cx, key);
        }
    }

    /// A partition has more: wakes the fetches and sessions that watch it, on any shard.
    pub fn notify(&mut self, cx: &mut Context<'_>, advanced: &mut Advanced) {
        for Watcher { shard, request } in advanced.woken.drain(..) {
            if shard == cx.world.shard {
                self.wake_fetch(cx, request)
            } else {
                cx.post(shard, Message::Wake { request })
            }
        }
        for SessionWatcher { shard, session, place } in advanced.moved.drain(..) {
            if shard == cx.world.shard {
                self.session_moved(cx, session, place)
            } else {
                cx.outbox.moved.push(shard, (session, place))
            }
        }
    }

    /// Reads everything the fetch asks for, once.
    fn fetch_pass(&mut self, cx: &mut Context<'_>, key: FetchKey) {
        let Some(reader) = self.pending.get(key).map(|pending| pending.reader) else { return };
        let fetches = match reader {
            Reader::Session(session) => Some(self.session_fetches(cx, session).unwrap_or_default()),
            _ => None,
        };
        let Some(pending) = self.pending.get_mut(key) else { return };
        if let Some(fetches) = fetches {
            (pending.topics, pending.fetches) = fetches;
        }
        if let Some(claimant) = &pending.claimant {
            claimant.refuse_forbidden(cx.world, &pending.topics, &mut pending.fetches);
        }
        pending.pass = pending.pass.wrapping_add(1);
        pending.woken = false;
        pending.is_short = false;
        let pass = pending.pass;
        let fetches = std::mem::take(&mut pending.fetches);
        if pending.isolation == Isolation::Replica {
            cx.counters.replication.partition_reads += fetches.len() as u64;
        }
        let PendingFetch { bytes_max: whole, bytes_min, isolation, requester, .. } = *pending;
        let bytes_max = bytes_per_shard(&fetches, whole).max(bytes_min.min(whole));
        let Pass { results, colds, remote } =
            self.read_fetches(cx, &fetches, bytes_max, whole, requester, isolation);
        let Some(pending) = self.pending.get_mut(key) else { return };
        pending.rests_until = cx.core.now() + rest_after(fetches.len());
        pending.fetches = fetches;
        pending.results = results;
        if colds.is_empty() && remote.shards() == 0 {
            pending.cut_at.take_if(|_| matches!(pending.origin, Origin::Client(_)));
            return self.fetch_pass_done(cx, key);
        }
        pending.reading.extend(colds.iter().map(|it| (it.at, None)));
        if let Origin::Client(to) = pending.origin {
            let wait = if self.slow.contains(&to.conn) { PARTS_WAIT_MAX } else { PASS_WAIT_MIN };
            pending.cut_at = Some(pending.deadline.max(cx.core.now() + wait));
        }
        let cut_at = pending.cut_at;
        if let Some(at) = cut_at {
            self.pending.set_deadline(key, at);
        }
        self.pending.add_parts(key, colds.len() + remote.shards());
        let session = match reader {
            Reader::Session(session) => Some(session),
            _ => None,
        };
        for (shard, fetches) in remote.into_groups() {
            let part = FetchPart {
                request: key,
                pass,
                cut_at,
                bytes_max,
                requester,
                isolation,
                session,
                fetches,
            };
            cx.post(shard, Message::Fetch(part));
        }
        for ColdEntry { at, bytes_max, cold } in colds {
            self.begin_cold(cx, FetchEntry { request: key, pass, at }, bytes_max, cold);
        }
    }

    /// Reads each entry from memory, and lists the entries that need the disk or another shard.
    /// This shard may read its `share` of the `whole` limit, in bytes.
    fn read_fetches(
        &mut self,
        cx: &mut Context<'_>,
        fetches: &[(PartitionFetch, Result<Place, ErrorCode>)],
        share: usize,
        whole: usize,
        requester: Requester,
        isolation: Isolation,
    ) -> Pass {
        let mut left = share;
        let mut results = Vec::with_capacity(fetches.len());
        let mut colds = Vec::new();
        let mut remote = ByShard::default();
        let mut found = false;
        for (at, (fetch, place)) in fetches.iter().enumerate() {
            let result = match *place {
                Ok(Place::OtherShard(shard)) => {
                    let bytes_max = fetch.bytes_max.min(whole - (share - left));
                    let fetch = PartitionFetch { bytes_max, ..*fetch };
                    remote.push(shard, fetch);
                    // This result stands only if the shard does not answer in time.
                    Fetched::error(&fetch, ErrorCode::ReplicaNotAvailable)
                }
                place => {
                    let bytes_max = fetch.bytes_max.min(left);
                    let (result, cold) = self
                        .fetch_partition(cx, fetch, place, requester, isolation, bytes_max, !found);
                    // Skip the disk read if the response is already full.
                    let cold = cold.filter(|_| bytes_max > 0 || !found);
                    left = left.saturating_sub(result.bytes());
                    found |= result.bytes() > 0 || cold.is_some();
                    if let Some(Cold::Records(plan)) = &cold {
                        left = left.saturating_sub(bytes_at_most(plan, bytes_max));
                    }
                    colds.extend(cold.map(|cold| ColdEntry { at, bytes_max, cold }));
                    result
                }
            };
            results.push(result);
        }
        Pass { results, colds, remote }
    }

    /// Reads what an entry of a pass wants from files.
    fn begin_cold(
        &mut self,
        cx: &mut Context<'_>,
        entry_ref: FetchEntry,
        bytes_max: usize,
        cold: Cold,
    ) {
        let FetchEntry { request, pass, at } = entry_ref;
        let Some(pending) = self.pending.get_mut(request).filter(|p| p.pass == pass) else {
            return;
        };
        let (_, place) = pending.fetches[at];
        let result = &pending.results[at];
        let Tiered::Local(from) = result.tiered else { unreachable!("it is read from the disk") };
        let upto = result.readable(pending.isolation);
        let Ok(Place::Leader(log_key) | Place::Follower(log_key)) = place else { return };
        match cold {
            Cold::Records(plan) => {
                let purpose = ReadFor::Fetch { entry_ref, from, upto, bytes_max };
                let read = ColdRead { log_key, purpose, plan: within_a_read(plan) };
                pending.reading.insert(at, LongRead::of(&read));
                cx.emit(Event::Read(read));
            }
            Cold::Aborted(next) => {
                aborted::read_index(cx, entry_ref, log_key, next);
            }
        }
    }

    /// Reads one partition from memory. Also returns a plan if data must be read from the disk.
    fn fetch_partition(
        &self,
        cx: &mut Context<'_>,
        fetch: &PartitionFetch,
        place: Result<Place, ErrorCode>,
        requester: Requester,
        isolation: Isolation,
        bytes_max: usize,
        min_one: bool,
    ) -> (Fetched, Option<Cold>) {
        let error = |code| (Fetched::error(fetch, code), None);
        let log_key = match place {
            Ok(Place::Leader(log_key) | Place::Follower(log_key)) => log_key,
            Ok(Place::Failed) => return error(ErrorCode::KafkaStorageError),
            Ok(Place::Opening | Place::OtherShard(_) | Place::NoReplica) => {
                return error(ErrorCode::NotLeaderOrFollower);
            }
            Err(code) => return error(code),
        };
        let mut result = replicas::admit(cx, log_key, fetch, requester)
            .unwrap_or_else(|code| Fetched::error(fetch, code));
        let Some(hosted) = cx.logs.get(log_key).filter(|_| !result.is_urgent()) else {
            return (result, None);
        };
        let throttle = match requester {
            Requester::Follower(id, _) => leader_throttle(cx, &hosted.partition, id),
            _ => None,
        };
        if throttle.is_some_and(|(throttle, rate)| throttle.is_exceeded(cx.core.steady_ms(), rate))
        {
            return (result, None);
        }
        let offsets = fetch.offset..result.readable(isolation);
        let plan = match reads::read(cx, log_key, offsets, bytes_max, min_one) {
            Ok(Read::Local(from)) => {
                result.tiered = Tiered::Local(from);
                let hosted = cx.logs.get(log_key).expect("it was just admitted");
                hosted.partition.read(from, isolation, bytes_max, min_one)
            }
            Ok(Read::Records(slices, aborted)) => {
                result.tiered = Tiered::Bucket;
                result.aborted = aborted;
                Ok(ReadPlan::Memory { bytes: slices.iter().map(|it| it.len()).sum(), slices })
            }
            Err(Blocked::Loading | Blocked::Unavailable) => {
                result.tiered = Tiered::Awaited;
                Ok(ReadPlan::Empty)
            }
            Err(Blocked::Refused(code)) => Err(code),
        };
        let (bytes, cold) = match plan {
            Ok(ReadPlan::Empty) => (0, None),
            Ok(ReadPlan::Memory { slices, .. }) => {
                result.slices = slices;
                let next = self.add_aborted(cx, fetch, place, isolation, &mut result);
                (result.bytes(), next.map(Cold::Aborted))
            }
            Ok(plan) => (bytes_at_most(&plan, bytes_max), Some(Cold::Records(plan))),
            Err(code) => return error(code),
        };
        if let Some((throttle, rate)) = throttle {
            throttle.record(cx.core.steady_ms(), bytes, rate);
        }
        (result, cold)
    }

    /// Whether a read is for another broker's repair.
    pub fn is_for_repair(&self, purpose: ReadFor) -> bool {
        let ReadFor::Fetch { entry_ref: FetchEntry { request, .. }, .. } = purpose else {
            return false;
        };
        self.pending.get(request).is_some_and(|it| it.requester == Requester::Repairer)
    }

    /// A read from files, for a fetch, has ended.
    pub fn fetch_read_done(
        &mut self,
        cx: &mut Context<'_>,
        entry_ref: FetchEntry,
        slices: Result<Vec<Slice>, ErrorCode>,
    ) {
        let FetchEntry { request, pass, at } = entry_ref;
        let Some(pending) = self.pending.get_mut(request).filter(|p| p.pass == pass) else {
            return;
        };
        let step = match pending.reading.get_mut(&at).and_then(Option::take) {
            // On a slow disk, the pass must end before it is cut short.
            Some(read) => read.advance(cx, slices, pending.rests_until + PASS_WAIT_MIN / 2),
            None => Step::Done(slices),
        };
        match step {
            Step::Read(read, next) => {
                pending.reading.insert(at, Some(read));
                return cx.emit(Event::Read(*next));
            }
            Step::Done(Ok(slices)) => {
                // No memory to read into, or the log has changed.
                pending.is_short |= slices.is_empty();
                pending.results[at].slices = slices;
                return self.search_aborted(cx, entry_ref);
            }
            Step::Done(Err(code)) => {
                pending.results[at] = Fetched::error(&pending.fetches[at].0, code)
            }
        }
        self.entry_read(cx, request, at);
    }

    /// All disk reads of entry `at` have ended.
    fn entry_read(&mut self, cx: &mut Context<'_>, request: FetchKey, at: usize) {
        let Some(pending) = self.pending.get_mut(request) else { return };
        pending.reading.remove(&at);
        if self.pending.part_done(request) {
            self.fetch_pass_done(cx, request);
        }
    }

    /// Everything was read once: answer, or wait for more.
    fn fetch_pass_done(&mut self, cx: &mut Context<'_>, key: FetchKey) {
        let now = cx.core.now();
        if let Some(pending) = self.pending.get_mut(key)
            && pending.waits_for_log(cx)
        {
            pending.results.iter_mut().for_each(Fetched::clear);
            self.deadlines.insert((pending.rests_until.max(now + BACKOFF), key));
            return;
        }
        let Some(pending) = self.pending.get(key) else { return };
        if pending.is_short
            && now < pending.memory_deadline()
            && !cx.world.stopping
            && pending.results.iter().all(|result| !result.is_urgent() && result.bytes() == 0)
        {
            // An empty response would only make the client retry immediately.
            let again = pending.rests_until.max(now + BACKOFF);
            self.deadlines.insert((pending.memory_deadline().min(again), key));
            return;
        }
        if let Origin::Shard { shard, request, pass, session } = pending.origin {
            return self.answer_shard(cx, key, shard, request, pass, session);
        }
        if let Origin::Share(share) = pending.origin {
            return self.answer_share(cx, key, share);
        }
        let has_session = match pending.reader {
            Reader::Session(session) => self.sessions.get(session).is_some(),
            _ => false,
        };
        let is_empty = pending.fetches.is_empty() && !has_session;
        let bucket_wait = self.bucket_wait(pending, now);
        if is_empty || cx.world.stopping || (bucket_wait.is_none() && pending.is_enough(now)) {
            return self.answer_fetch(cx, key);
        }
        self.deadlines.extend(bucket_wait.map(|until| (until, key)));
        let deadline = pending.deadline;
        let rests_until = pending.rests_until;
        // Too little data is discarded and read again later, so that a waiting fetch holds no
        // memory.
        let moved = pending.woken
            || pending
                .fetches
                .iter()
                .zip(&pending.results)
                .any(|((_, place), result)| !self.is_as_seen(cx, *place, result));
        if moved && rests_until <= cx.core.now() {
            return self.fetch_pass(cx, key);
        }
        if moved {
            self.deadlines.insert((rests_until, key));
        }
        match pending.reader {
            Reader::Session(session) => self.watch_session(cx, key, session),
            _ => self.watch_all(cx, key, Watcher { shard: cx.world.shard, request: key }, true),
        }
        self.deadlines.insert((deadline, key));
        if let Some(pending) = self.pending.get_mut(key) {
            for result in &mut pending.results {
                result.clear();
            }
        }
    }

    /// What [`Fetched::marks`] would be now.
    fn marks(&self, cx: &Context<'_>, log_key: LogKey) -> Option<(i64, i64, i64, i32, u32)> {
        let (it, epoch) = cx.logs.get(log_key).map(|it| (&it.partition, it.partition_epoch))?;
        let log_start = it.log.log_start_offset();
        let durable = it.log.durable_offset();
        Some((it.high_watermark(), log_start, durable, epoch, it.bucket_wakes()))
    }

    /// Begins or ends watching the partitions of fetch `key` that are here.
    fn watch_all(&mut self, cx: &mut Context<'_>, key: FetchKey, watcher: Watcher, begin: bool) {
        let Some(pending) = self.pending.get(key) else { return };
        for (_, place) in &pending.fetches {
            let Ok(Place::Leader(log_key) | Place::Follower(log_key)) = *place else { continue };
            let Some(hosted) = cx.logs.get_mut(log_key) else { continue };
            if begin { hosted.partition.watch(watcher) } else { hosted.partition.unwatch(watcher) }
        }
    }

    /// A watched partition has more. The fetch reads it in [`Fetches::run_woken`].
    pub fn wake_fetch(&mut self, cx: &mut Context<'_>, key: FetchKey) {
        let is_waiting = self.pending.is_complete(key);
        let Some(pending) = self.pending.get_mut(key) else { return };
        pending.woken = true;
        if is_waiting && pending.rests_until > cx.core.now() {
            // The fetch is pausing, so schedule its next pass. A leftover entry is harmless.
            self.deadlines.insert((pending.rests_until, key));
        } else if is_waiting {
            self.woken.insert(key);
        }
    }

    /// Whether [`Fetches::run_woken`] has something to do.
    pub fn has_woken(&self) -> bool {
        !self.woken.is_empty()
    }

    /// Runs one pass of each fetch that was woken.
    pub fn run_woken(&mut self, cx: &mut Context<'_>) {
        for key in std::mem::take(&mut self.woken) {
            self.resume_fetch(cx, key);
        }
    }

    /// Runs a pass of a waiting fetch. Does nothing if a pass is already in progress.
    fn resume_fetch(&mut self, cx: &mut Context<'_>, key: FetchKey) {
        if self.pending.is_complete(key) {
            self.fetch_pass(cx, key);
        }
    }

    /// Answers a waiting fetch early, with what there is.
    fn hurry_fetch(&mut self, cx: &mut Context<'_>, key: FetchKey) {
        let now = cx.core.now();
        let Some(pending) = self.pending.get_mut(key) else { return };
        self.deadlines.remove(&(pending.deadline, key));
        pending.deadline = now;
        pending.memory_grace = Duration::ZERO;
        self.resume_fetch(cx, key);
    }

    /// A connection has ended: nobody waits for its fetch any more.
    pub fn disconnected(&mut self, cx: &mut Context<'_>, conn: ConnId) {
        self.drop_parked(conn);
        self.slow.remove(&conn);
        self.bucket_readers.remove(&conn);
        let Some(key) = self.by_connection.remove(&conn) else { return };
        self.leave_session(key);
        self.watch_all(cx, key, Watcher { shard: cx.world.shard, request: key }, false);
        if let Some(pending) = self.pending.remove(key) {
            self.deadlines.remove(&(pending.deadline, key));
        }
    }

    /// Answers a client's fetch, unless its records have to wait for room.
    fn answer_fetch(&mut self, cx: &mut Context<'_>, key: FetchKey) {
        let Some(pending) = self.pending.get_mut(key) else { return };
        let Origin::Client(to) = pending.origin else { return };
        let now = cx.core.now();
        if let Err(bytes) = pending.fit(cx, to.conn)
            && now < pending.memory_deadline()
            && !cx.world.stopping
        {
            let rereading = Duration::from_millis((bytes / REREAD_BYTES_PER_MS) as u64);
            pending.rests_until = now + BACKOFF + rereading;
            self.deadlines.insert((pending.memory_deadline().min(pending.rests_until), key));
            return;
        }
        self.watch_all(cx, key, Watcher { shard: cx.world.shard, request: key }, false);
        let Some(mut pending) = self.pending.remove(key) else { return };
        self.deadlines.remove(&(pending.deadline, key));
        let results = std::mem::take(&mut pending.results);
        self.by_connection.remove(&to.conn);
        if pending.cut_at.is_some_and(|at| at <= now) {
            self.slow.insert(to.conn);
        } else {
            self.slow.remove(&to.conn);
        };
        if results.iter().any(|it| !matches!(it.tiered, Tiered::Local(_))) {
            self.bucket_readers.insert(to.conn, cx.core.now());
        }
        count_fetched(cx, pending.requester, &pending.fetches, &results);
        let (topics, results, session) = match pending.reader {
            Reader::Sessionless => (pending.topics, results, 0),
            Reader::New { by_id } => {
                let session = self.begin_session(cx, &pending, &results, by_id);
                (pending.topics, results, session)
            }
            Reader::Session(session) => {
                self.incremental_response(cx, session, key, &pending, results)
            }
        };
        let gone = session == 0 && matches!(pending.reader, Reader::Session(_));
        let error = if gone { ErrorCode::FetchSessionIdNotFound } else { ErrorCode::None };
        let reply = fetch::reply(to, error, session, pending.isolation, &topics, results, cx.world);
        cx.reply(to, reply);
    }

    /// Another shard's fetch wants these partitions of this shard.
    pub fn serve_shard(&mut self, cx: &mut Context<'_>, shard: ShardId, part: FetchPart) {
        let FetchPart { request, pass, cut_at, bytes_max, requester, isolation, session, fetches } =
            part;
        let place = |fetch: &PartitionFetch| {
            let topic =
                cx.world.topics.with_id(fetch.from.topic).ok_or(ErrorCode::UnknownTopicId)?;
            topic.place(fetch.from.index).ok_or(ErrorCode::UnknownTopicOrPartition)?.if_owned()
        };
        let places: Vec<_> = fetches.iter().map(place).collect();
        let origin = Origin::Shard { shard, request, pass, session };
        let fetches = fetches.into_iter().zip(places).collect();
        let pending = PendingFetch::part(cx, origin, requester, isolation, fetches, bytes_max);
        let key = self.pending.insert(PendingFetch { cut_at, ..pending });
        self.fetch_pass(cx, key);
    }

    fn answer_shard(
        &mut self,
        cx: &mut Context<'_>,
        key: FetchKey,
        shard: ShardId,
        request: FetchKey,
        pass: u32,
        session: Option<SessionKey>,
    ) {
        let Some(pending) = self.pending.get(key) else { return };
        let moved: Vec<u32> = pending
            .fetches
            .iter()
            .zip(&pending.results)
            .filter(|((_, place), result)| {
                let Ok(Place::Leader(log_key) | Place::Follower(log_key)) = *place else {
                    return false;
                };
                result.high_watermark >= 0 && self.marks(cx, log_key) != Some(result.marks())
            })
            .map(|((fetch, _), _)| fetch.place)
            .collect();
        match session {
            None => self.watch_all(cx, key, Watcher { shard, request }, true),
            Some(session) => self.watch_places(cx, key, shard, session),
        }
        let Some(pending) = self.pending.remove(key) else { return };
        let PendingFetch { results, is_short, .. } = pending;
        cx.post(shard, Message::Fetched { request, pass, results, is_short });
        match session {
            _ if moved.is_empty() => {}
            None => cx.post(shard, Message::Wake { request }),
            Some(key) => moved.into_iter().for_each(|it| cx.outbox.moved.push(shard, (key, it))),
        }
    }

    /// Registers another shard's session as a watcher of the partitions that fetch `key` has read
    /// here.
    fn watch_places(
        &mut self,
        cx: &mut Context<'_>,
        key: FetchKey,
        shard: ShardId,
        session: SessionKey,
    ) {
        let Some(pending) = self.pending.get(key) else { return };
        for (fetch, place) in &pending.fetches {
            let Ok(Place::Leader(log_key) | Place::Follower(log_key)) = *place else { continue };
            let Some(hosted) = cx.logs.get_mut(log_key) else { continue };
            let watcher = SessionWatcher { shard, session, place: fetch.place };
            hosted.partition.watch_session(watcher);
        }
    }

    /// Another shard has read its part of a fetch of this one.
    pub fn fetched(
        &mut self,
        cx: &mut Context<'_>,
        request: FetchKey,
        pass: u32,
        results: Vec<Fetched>,
        is_short: bool,
    ) {
        let Some(pending) = self.pending.get_mut(request).filter(|p| p.pass == pass) else {
            return;
        };
        pending.is_short |= is_short;
        for result in results {
            let entry = result.entry as usize;
            pending.results[entry] = result;
        }
        if self.pending.part_done(request) {
            self.fetch_pass_done(cx, request);
        }
    }
}
