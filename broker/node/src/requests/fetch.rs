//! Runs Fetch requests.
//!
//! A *pass* reads the available records of each partition: from memory, from files, or from the
//! owning shard. If that is not enough, the fetch watches its partitions, and another pass runs
//! when a high watermark rises (rule 45 of `wire/PROTOCOL.md`). [`state`] makes these decisions,
//! and this module carries them out. A connection has one fetch in progress at a time. A fetch on
//! behalf of another shard works the same way with a different [`FetchOrigin`]. An incremental
//! fetch (KIP-227) reads only its session's active partitions ([`sessions`]).
//!
//! ```text
//! begin ──► fetch_pass ──► read_entries ─┬─ from memory ─────────────────────┐
//!              ▲                         ├─ from a file ────► fetch_read_done ┤
//!              │                         └─ on another shard ───────► fetched ┤
//!          run_woken ◄── notify ◄── watch ◄── too little ── end_pass_if_complete ──► respond
//! ```
//!
//! An *entry* is one partition of a fetch. Each pass has a number, so that the late results of an
//! earlier pass can be ignored.
//!
//! A fetch does not wait for a slow disk beyond its deadline; see [`PendingFetches::cut_short`].
//! A pass never waits for the bucket: the end of the download wakes the fetch, as new records do.

mod aborted;
mod enough;
mod handover;
mod long_reads;
mod replicas;
mod response;
mod sessions;
mod shares;
mod state;

use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlog_api::fetch::{
    FetchPrincipal, FetchQuotaGrant, FetchRequester, FetchedPartition, Groups, PartitionFetch,
    RecordTier,
};
use ringlog_api::{Request, ResponseTarget, fetch};
use ringlog_ids::ShardId;
use ringlog_metadata::IsolationLevel;
use ringlog_metrics::snapshot::FetchMetrics;
use ringlog_partition::fetch_session::FetchSessionCache;
use ringlog_partition::gather::{ByShard, FanOutRequests};
use ringlog_partition::replica::{FetchWatcher, PartitionProgress, SessionWatcher, TopicName};
use ringlog_partition::slab::{FetchKey, HandoverKey, LogKey, SessionKey, SharePartitionKey, Slab};
use ringlog_partition::topics::PartitionLocation;
use ringlog_shard::ConnId;
use ringlog_shard::buf::Slice;
use ringlog_storage::ReadPlan;
use ringlog_store::{ColdRead, FetchEntry, ReadPurpose, within_a_read};
use ringlog_wire::api::fetch::RequestView;
use ringlog_wire::error::ErrorCode;
use rustc_hash::{FxHashMap, FxHashSet};

use self::handover::{FetchClient, ParkedFetch};
use self::long_reads::{LongRead, LongReadProgress};
use self::response::{bytes_per_shard, count_fetched};
pub use self::state::PASS_WAIT_MIN;
use self::state::{BACKOFF, FetchDecision, FetchMachine, FetchQueues};
use crate::context::{Context, LogStore, work};
use crate::message::event::ShardEvent;
use crate::message::{BusMessage, FetchPart};
use crate::replication::pushing::leader_throttle;
use crate::requests::PARTS_WAIT_MAX;
use crate::tier::reads;
use crate::tier::reads::{RemoteReadObstacle, RemoteReadResult};
use ringlog_budgets::account::MemoryCharge;

/// The upper limit on a fetch's `max_wait_ms`. Longer waits are shortened to this.
pub const FETCH_WAIT_MAX: Duration = Duration::from_secs(300);

/// A follower can add a partition to its session only when its last fetch is answered, and the
/// producers of that partition wait meanwhile. So a broker that has just gained a leadership holds
/// followers' fetches for only this long, in place of their usual 500 ms.
const NEW_LEADER_WAIT_MAX: Duration = Duration::from_millis(25);
/// How long the shorter wait applies after this broker gains a leadership. This gives the followers
/// time to get the same metadata and to open or truncate their logs.
const NEW_LEADER_PERIOD: Duration = Duration::from_secs(2);

/// The requester of a fetch.
#[derive(Clone, Copy, Debug)]
enum FetchOrigin {
    Client(ResponseTarget),
    /// Part of a fetch on another shard. That shard is notified once when there is more data.
    Shard {
        shard: ShardId,
        request: FetchKey,
        pass: u32,
        session: Option<SessionKey>,
        timeout_at: Option<Instant>,
    },
    /// The share partition with this key, on this shard.
    Share(SharePartitionKey),
}

/// Which partitions the response includes (rule 49 of `wire/PROTOCOL.md`).
#[derive(Clone, Copy, Debug)]
enum FetchSessionMode {
    /// All requested partitions.
    Sessionless,
    /// All requested partitions; the client also asks for a new session.
    New { by_id: bool },
    /// Only the partitions that changed in this session.
    Session(SessionKey),
}

/// Where an entry's log is, or the error with which the entry is answered.
type EntryLocation = Result<PartitionLocation, ErrorCode>;

/// The key of an entry's log, if that is open on this shard.
fn local_log(location: EntryLocation) -> Option<LogKey> {
    match location {
        Ok(PartitionLocation::Leader(log_key) | PartitionLocation::Follower(log_key)) => {
            Some(log_key)
        }
        _ => None,
    }
}

/// The data that a pass still has to read from the disk for one entry.
enum PendingDiskRead {
    Records(ReadPlan<Slice>),
    /// The records are in memory, but the list of their aborted transactions is not.
    Aborted(aborted::Next),
}

/// The disk read that the entry `at` of a fetch needs.
struct DiskEntry {
    at: usize,
    bytes_max: usize,
    disk_read: PendingDiskRead,
}

/// What one pass over a fetch's entries has found.
struct FetchPassResults {
    /// Each entry's result, as far as it could be read from memory.
    results: Vec<FetchedPartition>,
    /// The pending disk reads.
    disk_entries: Vec<DiskEntry>,
    /// Entries that other shards own.
    remote: ByShard<PartitionFetch>,
}

/// A fetch in progress.
#[derive(Debug)]
pub struct PendingFetch {
    origin: FetchOrigin,
    session_mode: FetchSessionMode,
    requester: FetchRequester,
    /// Present if the client's rights have to be checked.
    principal: Option<Box<FetchPrincipal>>,
    /// Each topic, with the number of requested partitions that belong to it.
    topics: Groups,
    fetches: Vec<(PartitionFetch, EntryLocation)>,
    /// What this pass has found for each entry of `fetches`.
    results: Vec<FetchedPartition>,
    /// The entries whose disk reads are still open in this pass.
    reading: FxHashMap<usize, Option<LongRead>>,
    /// The number of the last pass that has begun.
    pass: u32,
    /// The fetch waits until it has this many bytes of records, or until its deadline.
    bytes_min: usize,
    bytes_max: usize,
    /// The isolation level. A read_committed fetch also gets the list of aborted transactions.
    isolation: IsolationLevel,
    /// Events that change its state go through [`FetchQueues::apply`].
    machine: FetchMachine,
}

impl PendingFetch {
    /// A fetch for another shard or for a share partition. It does not wait for new records.
    fn part(
        cx: &Context<'_>,
        origin: FetchOrigin,
        requester: FetchRequester,
        isolation: IsolationLevel,
        fetches: Vec<(PartitionFetch, EntryLocation)>,
        bytes_max: usize,
    ) -> PendingFetch {
        PendingFetch {
            origin,
            requester,
            principal: None,
            session_mode: FetchSessionMode::Sessionless,
            topics: Vec::new(),
            bytes_max,
            isolation,
            fetches,
            results: Vec::new(),
            reading: FxHashMap::default(),
            pass: 0,
            bytes_min: 0,
            machine: FetchMachine::new(cx.reactor.now(), BACKOFF, false),
        }
    }
}

/// A client's fetch. If the client is a follower, it waits for at most `follower_wait_max`.
fn plan(
    cx: &Context<'_>,
    to: ResponseTarget,
    view: &RequestView<'_>,
    session_mode: FetchSessionMode,
    principal: Option<Box<FetchPrincipal>>,
    follower_wait_max: Duration,
) -> PendingFetch {
    let at_least_0 = |n: i32| usize::try_from(n).unwrap_or(0);
    let bytes_max =
        at_least_0(view.max_bytes()).min(cx.shared.config.defaults.fetch_max_bytes as usize);
    let (requester, isolation) = FetchRequester::of(cx.metadata, view, to.listener);
    let is_consumer = isolation != IsolationLevel::Replica;
    let wait_max = if is_consumer { FETCH_WAIT_MAX } else { follower_wait_max };
    let wait = Duration::from_millis(at_least_0(view.max_wait_ms()) as u64).min(wait_max);
    let mut pending = PendingFetch {
        origin: FetchOrigin::Client(to),
        requester,
        principal,
        session_mode,
        topics: Vec::new(),
        fetches: Vec::new(),
        results: Vec::new(),
        reading: FxHashMap::default(),
        pass: 0,
        bytes_min: at_least_0(view.min_bytes()).min(bytes_max),
        bytes_max,
        isolation,
        machine: FetchMachine::new(cx.reactor.now(), wait, is_consumer),
    };
    // With a session, each pass takes its partitions from the session.
    if !matches!(session_mode, FetchSessionMode::Session(_)) {
        (pending.topics, pending.fetches) =
            fetch::plan(cx.metadata, view, pending.principal.as_deref());
    }
    pending
}

/// Answers a fetch without any topics.
fn respond_empty(cx: &mut Context<'_>, to: ResponseTarget, error: ErrorCode, session: i32) {
    let isolation = IsolationLevel::Uncommitted;
    let response =
        fetch::build_response(to, error, session, isolation, &[], Vec::new(), cx.metadata);
    cx.respond(to, response);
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
pub struct PendingFetches {
    pending: Slab<FetchKey, PendingFetch>,
    queues: FetchQueues,
    /// The connections whose last fetch was cut short.
    slow: FxHashSet<ConnId>,
    /// When each connection last got an answer about records that are only in the bucket.
    bucket_readers: FxHashMap<ConnId, Instant>,
    /// The fetch of each connection that has one.
    by_connection: FxHashMap<ConnId, FetchKey>,
    /// The end of the [`NEW_LEADER_PERIOD`].
    is_new_leader_until: Option<Instant>,
    sessions: FetchSessionCache,
    /// The memory of `sessions`.
    sessions_charge: Option<MemoryCharge>,
    /// How many requests have come from followers.
    of_followers: u64,
    /// The fetches that wait for their session. Their parts are the other shards.
    parked: FanOutRequests<HandoverKey, ParkedFetch>,
}

impl PendingFetches {
    /// The metrics.
    pub fn metrics(&self) -> FetchMetrics {
        let sessions = self.sessions.count() as u64;
        let evictions = self.sessions.evictions;
        FetchMetrics { sessions, evictions, of_followers: self.of_followers }
    }

    /// The earliest time by which a consumer that is still waiting has asked for its response.
    pub fn oldest_deadline(&self) -> Option<Instant> {
        let waiting = self.by_connection.values().filter_map(|key| self.pending.get(*key));
        waiting
            .filter(|pending| pending.isolation != IsolationLevel::Replica)
            .map(|pending| pending.machine.deadline())
            .min()
    }

    /// Begins a client's fetch.
    pub fn begin(
        &mut self,
        cx: &mut Context<'_>,
        request: &Request<'_>,
        view: &RequestView<'_>,
        grant: FetchQuotaGrant,
    ) {
        let to = request.response_target();
        let principal = FetchPrincipal::of(cx.metadata, request, view).map(Box::new);
        self.of_followers += u64::from(view.replica_id() >= 0);
        let bytes_min = view.min_bytes().max(0) as usize;
        let grant = grant.at_most(cx.response_records_max(to.conn, bytes_min));
        let client = FetchClient { to, principal, grant };
        if view.session_id() == 0 || self.sessions.contains(view.session_id()) {
            self.begin_here(cx, client, view)
        } else {
            // A client that has connected again may have left its session on another shard.
            self.ask_for_session(cx, client, view, request.body)
        }
    }

    /// Begins a client's fetch with the sessions that this shard has.
    fn begin_here(&mut self, cx: &mut Context<'_>, client: FetchClient, view: &RequestView<'_>) {
        let FetchClient { to, principal, grant } = client;
        let session_mode =
            match self.session_mode_of(cx, view, principal.as_ref().map(|known| &known.subject)) {
                Ok(session_mode) => session_mode,
                Err(code) => return respond_empty(cx, to, code, 0),
            };
        let FetchQuotaGrant::Bytes(bytes_granted) = grant else {
            // The client is over its quota, and gets an empty response as from Kafka.
            // The session has taken the request's changes, and reports its partitions next time.
            let session =
                if let FetchSessionMode::Session(_) = session_mode { view.session_id() } else { 0 };
            return respond_empty(cx, to, ErrorCode::None, session);
        };
        let is_new_leader = self.is_new_leader_until > Some(cx.reactor.now());
        let follower_wait_max = if is_new_leader { NEW_LEADER_WAIT_MAX } else { FETCH_WAIT_MAX };
        let mut pending = plan(cx, to, view, session_mode, principal, follower_wait_max);
        pending.bytes_max = pending.bytes_max.min(bytes_granted);
        pending.bytes_min = pending.bytes_min.min(bytes_granted);
        let key = self.pending.insert(pending);
        if let FetchSessionMode::Session(session) = session_mode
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

    fn keys_where(&self, filter: impl Fn(&PendingFetch) -> bool) -> Vec<FetchKey> {
        self.pending.iter().filter(|(_, pending)| filter(pending)).map(|(key, _)| key).collect()
    }

    fn remove(&mut self, key: FetchKey) -> Option<PendingFetch> {
        let pending = self.pending.remove(key)?;
        self.queues.remove(key, &pending.machine);
        Some(pending)
    }

    /// When [`PendingFetches::timer`] has something to do.
    pub fn deadline(&self) -> Option<Instant> {
        let timer = self.queues.timers.first().map(|(at, _)| *at);
        timer.into_iter().chain(self.parked.due_at()).min()
    }

    /// Begins the passes that are due, and ends those that are overdue.
    pub fn timer(&mut self, cx: &mut Context<'_>) {
        while let Some(&(at, key)) = self.queues.timers.first()
            && at <= cx.reactor.now()
        {
            match self.pending[key].machine.pass() {
                Some(_) => self.cut_short(cx, key),
                None => self.fetch_pass(cx, key),
            }
        }
        for key in self.parked.overdue(cx.reactor.now()) {
            self.unpark(cx, key);
        }
    }

    /// Answers a fetch whose pass is still open at its deadline. A partition whose disk read is
    /// open gets no records. Other shards cut their own parts short. If one of them does not answer
    /// in time either, its partitions get REPLICA_NOT_AVAILABLE.
    ///
    /// The open reads no longer serve this fetch. So that a consumer still makes progress on a disk
    /// that is always this slow, the next fetch of the connection waits for [`PARTS_WAIT_MAX`].
    fn cut_short(&mut self, cx: &mut Context<'_>, key: FetchKey) {
        let Some(pending) = self.pending.get_mut(key) else { return };
        // These entries may have records whose list of aborted transactions is still missing.
        for at in pending.reading.keys() {
            pending.results[*at].clear();
        }
        self.respond(cx, key);
    }

    fn respond(&mut self, cx: &mut Context<'_>, key: FetchKey) {
        match self.pending[key].origin {
            FetchOrigin::Client(to) => self.respond_to_fetch(cx, key, to),
            FetchOrigin::Shard { shard, request, pass, session, .. } => {
                self.respond_to_shard(cx, key, shard, request, pass, session)
            }
            FetchOrigin::Share(share) => self.respond_to_share(cx, key, share),
        }
    }

    /// At shutdown, answers every waiting fetch with the data that is available.
    pub fn stop(&mut self, cx: &mut Context<'_>) {
        for key in self.parked.keys_where(|_| true) {
            self.unpark(cx, key);
        }
        for key in self.keys_where(|_| true) {
            self.resume_fetch(cx, key);
        }
    }

    /// This broker has gained a leadership, on any shard. Answers the followers' waiting fetches,
    /// so that they can ask for the new partition; see [`NEW_LEADER_WAIT_MAX`].
    pub fn expect_new_partitions(&mut self, cx: &mut Context<'_>) {
        self.is_new_leader_until = Some(cx.reactor.now() + NEW_LEADER_PERIOD);
        for key in self.keys_where(|pending| pending.isolation == IsolationLevel::Replica) {
            self.hurry_fetch(cx, key);
        }
    }

    /// The ACLs have changed. Has all waiting fetches and idle partitions of sessions judged anew.
    pub fn rights_changed(&mut self, cx: &mut Context<'_>) {
        self.sessions.activate_all();
        for key in self.keys_where(|pending| pending.principal.is_some()) {
            self.wake_fetch(cx, key);
        }
    }

    /// A log may have opened, failed or lost its leadership. Wakes the fetches that wait for one.
    pub fn logs_changed(&mut self, cx: &mut Context<'_>) {
        for key in std::mem::take(&mut self.queues.awaiting_log) {
            self.wake_fetch(cx, key);
        }
    }

    /// A partition has more: wakes the fetches and sessions that watch it, on any shard.
    pub fn notify(&mut self, cx: &mut Context<'_>, advanced: &mut PartitionProgress) {
        for FetchWatcher { shard, request } in advanced.woken.drain(..) {
            if shard == cx.metadata.shard {
                self.wake_fetch(cx, request)
            } else {
                cx.post(shard, BusMessage::Wake { request })
            }
        }
        for SessionWatcher { shard, session, session_index } in advanced.moved.drain(..) {
            if shard == cx.metadata.shard {
                self.session_moved(cx, session, session_index)
            } else {
                cx.outbox.moved.push(shard, (session, session_index))
            }
        }
    }

    /// Reads everything the fetch asks for, once.
    fn fetch_pass(&mut self, cx: &mut Context<'_>, key: FetchKey) {
        let Some(session_mode) = self.pending.get(key).map(|pending| pending.session_mode) else {
            return;
        };
        let session = match session_mode {
            FetchSessionMode::Session(session) => Some(session),
            FetchSessionMode::Sessionless | FetchSessionMode::New { .. } => None,
        };
        // A session's active partitions change while its fetch waits, so each pass asks anew.
        let fetches =
            session.map(|session| self.session_fetches(cx.metadata, session).unwrap_or_default());
        let Some(pending) = self.pending.get_mut(key) else { return };
        if let Some(fetches) = fetches {
            (pending.topics, pending.fetches) = fetches;
        }
        // Each pass checks the rights, because an ACL can go while the fetch waits.
        if let Some(principal) = &pending.principal {
            principal.refuse_forbidden(cx.metadata, &pending.topics, &mut pending.fetches);
        }
        pending.pass = pending.pass.wrapping_add(1);
        let pass = pending.pass;
        let fetches = std::mem::take(&mut pending.fetches);
        if pending.isolation == IsolationLevel::Replica {
            cx.counters.replication.partition_reads += fetches.len() as u64;
        }
        let PendingFetch { bytes_max: whole, bytes_min, isolation, requester, .. } = *pending;
        // The shards read at the same time, so each gets a share of the limit. One share must be
        // enough for `bytes_min`, or a fetch whose records are all on one shard would wait in vain.
        let bytes_max = bytes_per_shard(&fetches, whole).max(bytes_min.min(whole));
        let FetchPassResults { results, disk_entries, remote } =
            self.read_entries(cx, &fetches, bytes_max, whole, requester, isolation);
        let Some(pending) = self.pending.get_mut(key) else { return };
        let now = cx.reactor.now();
        let is_complete = disk_entries.is_empty() && remote.shards() == 0;
        let timeout_at = match pending.origin {
            _ if is_complete => None,
            FetchOrigin::Client(to) => {
                let wait =
                    if self.slow.contains(&to.conn) { PARTS_WAIT_MAX } else { PASS_WAIT_MIN };
                Some(pending.machine.deadline().max(now + wait))
            }
            FetchOrigin::Shard { timeout_at, .. } => timeout_at,
            FetchOrigin::Share(_) => None,
        };
        self.queues.apply(key, &mut pending.machine, |machine| {
            machine.begin_pass(now, fetches.len(), remote.shards(), timeout_at)
        });
        pending.fetches = fetches;
        pending.results = results;
        pending.reading.extend(disk_entries.iter().map(|entry| (entry.at, None)));
        if is_complete {
            return self.end_pass_if_complete(cx, key);
        }
        for (shard, fetches) in remote.into_groups() {
            let part = FetchPart {
                request: key,
                pass,
                timeout_at,
                bytes_max,
                requester,
                isolation,
                session,
                fetches,
            };
            cx.post(shard, BusMessage::Fetch(part));
        }
        for DiskEntry { at, bytes_max, disk_read } in disk_entries {
            self.begin_disk_read(cx, FetchEntry { request: key, pass, at }, bytes_max, disk_read);
        }
    }

    /// Reads each entry from memory, and lists the entries that need the disk or another shard.
    /// This shard may read its `share` of the `whole` limit, in bytes.
    fn read_entries(
        &mut self,
        cx: &mut Context<'_>,
        fetches: &[(PartitionFetch, EntryLocation)],
        share: usize,
        whole: usize,
        requester: FetchRequester,
        isolation: IsolationLevel,
    ) -> FetchPassResults {
        let mut left = share;
        let mut results = Vec::with_capacity(fetches.len());
        let mut disk_entries = Vec::new();
        let mut remote = ByShard::default();
        // Until an entry has records, a batch is returned even if it exceeds the limits. So a
        // consumer gets past a large batch (KIP-74).
        let mut found = false;
        for (at, (fetch, location)) in fetches.iter().enumerate() {
            let result = match *location {
                Ok(PartitionLocation::OtherShard(shard)) => {
                    let bytes_max = fetch.bytes_max.min(whole - (share - left));
                    let fetch = PartitionFetch { bytes_max, ..*fetch };
                    remote.push(shard, fetch);
                    // This result stands only if the shard does not answer in time.
                    FetchedPartition::error(&fetch, ErrorCode::ReplicaNotAvailable)
                }
                location => {
                    let bytes_max = fetch.bytes_max.min(left);
                    let (result, disk_read) = self.fetch_partition(
                        cx, fetch, location, requester, isolation, bytes_max, !found,
                    );
                    // Skip the disk read if the response is already full.
                    let disk_read = disk_read.filter(|_| bytes_max > 0 || !found);
                    left = left.saturating_sub(result.bytes());
                    found |= result.bytes() > 0 || disk_read.is_some();
                    if let Some(PendingDiskRead::Records(plan)) = &disk_read {
                        left = left.saturating_sub(bytes_at_most(plan, bytes_max));
                    }
                    if let Some(disk_read) = disk_read {
                        disk_entries.push(DiskEntry { at, bytes_max, disk_read });
                    }
                    result
                }
            };
            results.push(result);
        }
        FetchPassResults { results, disk_entries, remote }
    }

    /// Reads what an entry of a pass wants from files.
    fn begin_disk_read(
        &mut self,
        cx: &mut Context<'_>,
        entry_ref: FetchEntry,
        bytes_max: usize,
        disk_read: PendingDiskRead,
    ) {
        let FetchEntry { request, pass, at } = entry_ref;
        let Some(pending) = self.pending.get_mut(request).filter(|pending| pending.pass == pass)
        else {
            return;
        };
        let (_, location) = pending.fetches[at];
        let result = &pending.results[at];
        let RecordTier::Local(from) = result.tiered else {
            unreachable!("it is read from the disk")
        };
        let upto = result.readable(pending.isolation);
        let Some(log_key) = local_log(location) else { return };
        match disk_read {
            PendingDiskRead::Records(plan) => {
                let purpose = ReadPurpose::Fetch { entry_ref, from, upto, bytes_max };
                let read = ColdRead { log_key, purpose, plan: within_a_read(plan) };
                pending.reading.insert(at, LongRead::of(&read));
                cx.emit(ShardEvent::Read(read));
            }
            PendingDiskRead::Aborted(next) => {
                aborted::read_index(cx, entry_ref, log_key, next);
            }
        }
    }

    /// Reads one partition from memory. Also returns a plan if data must be read from the disk.
    fn fetch_partition(
        &self,
        cx: &mut Context<'_>,
        fetch: &PartitionFetch,
        location: EntryLocation,
        requester: FetchRequester,
        isolation: IsolationLevel,
        bytes_max: usize,
        min_one: bool,
    ) -> (FetchedPartition, Option<PendingDiskRead>) {
        let error = |code| (FetchedPartition::error(fetch, code), None);
        let log_key = match location {
            Ok(PartitionLocation::Leader(log_key) | PartitionLocation::Follower(log_key)) => {
                log_key
            }
            Ok(PartitionLocation::Failed) => return error(ErrorCode::KafkaStorageError),
            Ok(
                PartitionLocation::Opening
                | PartitionLocation::OtherShard(_)
                | PartitionLocation::NoReplica,
            ) => {
                return error(ErrorCode::NotLeaderOrFollower);
            }
            Err(code) => return error(code),
        };
        cx.logs.add_work(log_key, work::OF_READ);
        let mut result = replicas::admit(cx, log_key, fetch, requester)
            .unwrap_or_else(|code| FetchedPartition::error(fetch, code));
        // An urgent result, such as an error, is sent at once and has no records.
        let Some(replica) = cx.logs.get(log_key).filter(|_| !result.is_urgent()) else {
            return (result, None);
        };
        let throttle = match requester {
            FetchRequester::Follower(id, _) => leader_throttle(cx, replica.partition(), id),
            _ => None,
        };
        if throttle
            .is_some_and(|(throttle, rate)| throttle.is_exceeded(cx.reactor.steady_ms(), rate))
        {
            return (result, None);
        }
        let offsets = fetch.offset..result.readable(isolation);
        let plan = match reads::read(cx, log_key, offsets, bytes_max, min_one) {
            Ok(RemoteReadResult::Local(from)) => {
                result.tiered = RecordTier::Local(from);
                let replica = cx.logs.get(log_key).expect("it was just admitted");
                replica.partition().read(from, isolation, bytes_max, min_one)
            }
            Ok(RemoteReadResult::Records(slices, aborted)) => {
                result.tiered = RecordTier::Bucket;
                result.aborted = aborted;
                Ok(ReadPlan::Memory { bytes: slices.iter().map(|slice| slice.len()).sum(), slices })
            }
            Err(RemoteReadObstacle::Loading | RemoteReadObstacle::Unavailable) => {
                result.tiered = RecordTier::Awaited;
                Ok(ReadPlan::Empty)
            }
            Err(RemoteReadObstacle::Refused(code)) => Err(code),
        };
        let (bytes, disk_read) = match plan {
            Ok(ReadPlan::Empty) => (0, None),
            Ok(ReadPlan::Memory { slices, .. }) => {
                result.slices = slices;
                let next = self.add_aborted(cx.logs, fetch, location, isolation, &mut result);
                (result.bytes(), next.map(PendingDiskRead::Aborted))
            }
            Ok(plan) => (bytes_at_most(&plan, bytes_max), Some(PendingDiskRead::Records(plan))),
            Err(code) => return error(code),
        };
        if let Some((throttle, rate)) = throttle {
            throttle.record(cx.reactor.steady_ms(), bytes, rate);
        }
        (result, disk_read)
    }

    /// Whether a read is for another broker's repair.
    pub fn is_for_repair(&self, purpose: ReadPurpose) -> bool {
        let ReadPurpose::Fetch { entry_ref: FetchEntry { request, .. }, .. } = purpose else {
            return false;
        };
        self.pending
            .get(request)
            .is_some_and(|pending| pending.requester == FetchRequester::Repairer)
    }

    /// A read from files, for a fetch, has ended.
    pub fn fetch_read_done(
        &mut self,
        cx: &mut Context<'_>,
        entry_ref: FetchEntry,
        slices: Result<Vec<Slice>, ErrorCode>,
    ) {
        let FetchEntry { request, pass, at } = entry_ref;
        let Some(pending) = self.pending.get_mut(request).filter(|pending| pending.pass == pass)
        else {
            return;
        };
        let step = match pending.reading.get_mut(&at).and_then(Option::take) {
            Some(read) => read.advance(cx, slices, pending.machine.last_read_at()),
            None => LongReadProgress::Done(slices),
        };
        match step {
            LongReadProgress::Read(read, next) => {
                pending.reading.insert(at, Some(read));
                return cx.emit(ShardEvent::Read(*next));
            }
            LongReadProgress::Done(Ok(slices)) => {
                // No memory to read into, or the log has changed.
                if slices.is_empty() {
                    pending.machine.read_lacked_memory();
                }
                pending.results[at].slices = slices;
                return self.search_aborted(cx, entry_ref);
            }
            LongReadProgress::Done(Err(code)) => {
                pending.results[at] = FetchedPartition::error(&pending.fetches[at].0, code)
            }
        }
        self.entry_read(cx, request, at);
    }

    /// All disk reads of entry `at` have ended.
    fn entry_read(&mut self, cx: &mut Context<'_>, request: FetchKey, at: usize) {
        let Some(pending) = self.pending.get_mut(request) else { return };
        pending.reading.remove(&at);
        self.end_pass_if_complete(cx, request);
    }

    /// If everything was read once: responds, or waits for more.
    fn end_pass_if_complete(&mut self, cx: &mut Context<'_>, key: FetchKey) {
        let pending = &self.pending[key];
        if !pending.reading.is_empty()
            || pending.machine.pass().is_none_or(|pass| pass.open_shards > 0)
        {
            return;
        }
        if cx.metadata.stopping {
            return self.respond(cx, key);
        }
        let now = cx.reactor.now();
        let summary = self.summarize(cx, key);
        let pending = &mut self.pending[key];
        match self
            .queues
            .apply(key, &mut pending.machine, |machine| machine.after_pass(now, summary))
        {
            FetchDecision::Respond => return self.respond(cx, key),
            FetchDecision::Watch => match pending.session_mode {
                FetchSessionMode::Session(session) => self.watch_session(cx, key, session),
                FetchSessionMode::Sessionless | FetchSessionMode::New { .. } => self.watch_all(
                    cx.logs,
                    key,
                    FetchWatcher { shard: cx.metadata.shard, request: key },
                    true,
                ),
            },
            FetchDecision::Retry => {}
        }
        // The next pass reads the records again, so that a waiting fetch holds no memory.
        self.pending[key].results.iter_mut().for_each(FetchedPartition::clear);
    }

    /// What [`FetchedPartition::marks`] would be now. If they differ, a new read would find more.
    fn marks(&self, logs: &LogStore, log_key: LogKey) -> Option<(i64, i64, i64, i32, u32)> {
        let replica = logs.get(log_key)?;
        let partition = replica.partition();
        let log_start = partition.log.log_start_offset();
        let durable = partition.log.durable_offset();
        let high_watermark = partition.high_watermark();
        Some((
            high_watermark,
            log_start,
            durable,
            replica.partition_epoch(),
            partition.bucket_wakes(),
        ))
    }

    /// Begins or ends watching the partitions of fetch `key` that are here.
    fn watch_all(
        &mut self,
        logs: &mut LogStore,
        key: FetchKey,
        watcher: FetchWatcher,
        begin: bool,
    ) {
        let Some(pending) = self.pending.get(key) else { return };
        for (_, location) in &pending.fetches {
            let Some(log_key) = local_log(*location) else { continue };
            let Some(replica) = logs.get_mut(log_key) else { continue };
            if begin {
                replica.partition_mut().watch(watcher)
            } else {
                replica.partition_mut().unwatch(watcher)
            }
        }
    }

    /// A watched partition has more. The fetch reads it in [`PendingFetches::run_woken`].
    pub fn wake_fetch(&mut self, cx: &mut Context<'_>, key: FetchKey) {
        if let Some(pending) = self.pending.get_mut(key) {
            self.queues.apply(key, &mut pending.machine, |machine| machine.wake(cx.reactor.now()));
        }
    }

    /// Whether [`PendingFetches::run_woken`] has something to do.
    pub fn has_woken(&self) -> bool {
        !self.queues.ready.is_empty()
    }

    /// Runs one pass of each fetch that was woken.
    pub fn run_woken(&mut self, cx: &mut Context<'_>) {
        for key in std::mem::take(&mut self.queues.ready) {
            self.resume_fetch(cx, key);
        }
    }

    /// Runs a pass of a waiting fetch. Does nothing if a pass is already in progress.
    fn resume_fetch(&mut self, cx: &mut Context<'_>, key: FetchKey) {
        if self.pending.get(key).is_some_and(|pending| pending.machine.pass().is_none()) {
            self.fetch_pass(cx, key);
        }
    }

    /// Answers a waiting fetch early, with what there is.
    fn hurry_fetch(&mut self, cx: &mut Context<'_>, key: FetchKey) {
        let Some(pending) = self.pending.get_mut(key) else { return };
        pending.machine.hurry(cx.reactor.now());
        self.resume_fetch(cx, key);
    }

    /// A connection has ended: nobody waits for its fetch any more.
    pub fn disconnected(&mut self, cx: &mut Context<'_>, conn: ConnId) {
        self.drop_parked(conn);
        self.slow.remove(&conn);
        self.bucket_readers.remove(&conn);
        let Some(key) = self.by_connection.remove(&conn) else { return };
        self.leave_session(key);
        self.watch_all(
            cx.logs,
            key,
            FetchWatcher { shard: cx.metadata.shard, request: key },
            false,
        );
        self.remove(key);
    }

    /// Answers a client's fetch, unless its records have to wait for room.
    fn respond_to_fetch(&mut self, cx: &mut Context<'_>, key: FetchKey, to: ResponseTarget) {
        let Some(pending) = self.pending.get_mut(key) else { return };
        let now = cx.reactor.now();
        // If unread responses fill the memory, another pass runs later. A stop cannot wait.
        if let Err(bytes) = pending.fit(cx, to.conn)
            && !cx.metadata.stopping
        {
            let event = |machine: &mut FetchMachine| machine.response_lacked_memory(now, bytes);
            if self.queues.apply(key, &mut pending.machine, event) == FetchDecision::Retry {
                return;
            }
        }
        self.watch_all(
            cx.logs,
            key,
            FetchWatcher { shard: cx.metadata.shard, request: key },
            false,
        );
        let Some(mut pending) = self.remove(key) else { return };
        let results = std::mem::take(&mut pending.results);
        self.by_connection.remove(&to.conn);
        if pending.machine.pass().is_some_and(|pass| pass.is_late(now)) {
            self.slow.insert(to.conn);
        } else {
            self.slow.remove(&to.conn);
        };
        if results.iter().any(|result| !matches!(result.tiered, RecordTier::Local(_))) {
            self.bucket_readers.insert(to.conn, cx.reactor.now());
        }
        count_fetched(cx, pending.requester, &pending.fetches, &results);
        let (topics, results, session) = match pending.session_mode {
            FetchSessionMode::Sessionless => (pending.topics, results, 0),
            FetchSessionMode::New { by_id } => {
                let session = self.begin_session(cx, &pending, &results, by_id);
                (pending.topics, results, session)
            }
            FetchSessionMode::Session(session) => {
                self.incremental_response(cx, session, key, &pending, results)
            }
        };
        // The session may have been evicted while the fetch waited.
        let gone = session == 0 && matches!(pending.session_mode, FetchSessionMode::Session(_));
        let error = if gone { ErrorCode::FetchSessionIdNotFound } else { ErrorCode::None };
        let has_failed_partition = results.iter().any(|result| !result.error.is_none());
        let mut response = fetch::build_response(
            to,
            error,
            session,
            pending.isolation,
            &topics,
            results,
            cx.metadata,
        );
        response.has_failed_partition = has_failed_partition;
        cx.respond(to, response);
    }

    /// Another shard's fetch wants these partitions of this shard.
    pub fn serve_shard(&mut self, cx: &mut Context<'_>, shard: ShardId, part: FetchPart) {
        let FetchPart {
            request,
            pass,
            timeout_at,
            bytes_max,
            requester,
            isolation,
            session,
            fetches,
        } = part;
        let location = |fetch: &PartitionFetch| {
            let topic =
                cx.metadata.topics.with_id(fetch.from.topic).ok_or(ErrorCode::UnknownTopicId)?;
            topic.location(fetch.from.index).ok_or(ErrorCode::UnknownTopicOrPartition)?.if_owned()
        };
        let locations: Vec<_> = fetches.iter().map(location).collect();
        let origin = FetchOrigin::Shard { shard, request, pass, session, timeout_at };
        let fetches = fetches.into_iter().zip(locations).collect();
        let pending = PendingFetch::part(cx, origin, requester, isolation, fetches, bytes_max);
        let key = self.pending.insert(pending);
        self.fetch_pass(cx, key);
    }

    fn respond_to_shard(
        &mut self,
        cx: &mut Context<'_>,
        key: FetchKey,
        shard: ShardId,
        request: FetchKey,
        pass: u32,
        session: Option<SessionKey>,
    ) {
        let Some(pending) = self.pending.get(key) else { return };
        // The partitions are watched only from now on. One that has got more records since it was
        // read would wake nobody, so the asking shard is told of it right behind the results.
        let mut moved = Vec::new();
        for ((fetch, location), result) in pending.fetches.iter().zip(&pending.results) {
            if let Some(log_key) = local_log(*location)
                && result.high_watermark >= 0
                && self.marks(cx.logs, log_key) != Some(result.marks())
            {
                moved.push(fetch.session_index);
            }
        }
        match session {
            None => self.watch_all(cx.logs, key, FetchWatcher { shard, request }, true),
            Some(session) => self.watch_partitions(cx.logs, key, shard, session),
        }
        let Some(PendingFetch { results, machine, .. }) = self.remove(key) else { return };
        let lacks_memory = machine.pass().is_some_and(|pass| pass.lacks_memory);
        cx.post(shard, BusMessage::Fetched { request, pass, results, lacks_memory });
        if let Some(session) = session {
            for session_index in moved {
                cx.outbox.moved.push(shard, (session, session_index));
            }
        } else if !moved.is_empty() {
            cx.post(shard, BusMessage::Wake { request });
        }
    }

    /// Registers another shard's session as a watcher of the partitions that fetch `key` has read
    /// here.
    fn watch_partitions(
        &mut self,
        logs: &mut LogStore,
        key: FetchKey,
        shard: ShardId,
        session: SessionKey,
    ) {
        let Some(pending) = self.pending.get(key) else { return };
        for (fetch, location) in &pending.fetches {
            let Some(log_key) = local_log(*location) else { continue };
            let Some(replica) = logs.get_mut(log_key) else { continue };
            let watcher = SessionWatcher { shard, session, session_index: fetch.session_index };
            replica.partition_mut().watch_session(watcher);
        }
    }

    /// Another shard has read its part of a fetch of this one.
    pub fn fetched(
        &mut self,
        cx: &mut Context<'_>,
        request: FetchKey,
        pass: u32,
        results: Vec<FetchedPartition>,
        lacks_memory: bool,
    ) {
        let Some(pending) = self.pending.get_mut(request).filter(|pending| pending.pass == pass)
        else {
            return;
        };
        if lacks_memory {
            pending.machine.read_lacked_memory();
        }
        for result in results {
            let entry = result.entry as usize;
            pending.results[entry] = result;
        }
        self.queues.apply(request, &mut pending.machine, FetchMachine::shard_responded);
        self.end_pass_if_complete(cx, request);
    }
}
