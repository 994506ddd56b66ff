//! The ShareFetch and ShareAcknowledge requests of one shard's connections, and their sessions.
//!
//! Invariants: a connection has one such request in progress at a time. A request is answered when
//! all its acknowledgements are answered and its fetch has ended. A fetch leaves every queue that
//! it has joined, also when its connection ends.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlog_api::fetch::FetchQuotaGrant;
use ringlog_api::share_fetch::{FetchBudget, ShareRequest, ShareResult};
use ringlog_api::{Request, ResponseTarget, share_fetch};
use ringlog_coordinators::share::partition::{Acknowledgement, Refusal};
use ringlog_coordinators::share::session::{
    SessionMemory, SessionUpdate, ShareSession, UpdatedPartitions,
};
use ringlog_ids::ShardId;
use ringlog_metadata::TopicPartition;
use ringlog_metadata::group_config::ShareSettings;
use ringlog_metrics::refusals::ResponsibleParty;
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_partition::gather::ByShard;
use ringlog_partition::slab::{SharePartitionKey, ShareRequestKey, Slab, next_key};
use ringlog_partition::tier::read_cache::EXPECTED_MS;
use ringlog_partition::topics::PartitionLocation;
use ringlog_shard::ConnId;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::share_acknowledge::{SESSION_CLOSE, SESSION_OPEN};
use rustc_hash::FxHashMap;

use super::memory::{ShareMemoryByClient, ShareMemoryCharge};
use crate::context::Context;
use crate::message::share::{
    AcquireAttempt, PartitionAcquisition, ShareMessage, SharePartitionChange,
};
use crate::requests::fetch::{FETCH_WAIT_MAX, PASS_WAIT_MIN};

/// How many more partitions a session may have than the cluster has. A client may know of new
/// topics before this broker does, and may not know yet that others are deleted.
const UNKNOWN_PARTITIONS_MAX: usize = 10_000;
/// The memory of a waiting fetch for each of its partitions, in bytes.
const ENTRY_BYTES: usize = 256;
/// A fetch with at most this many partitions may always wait. A connection has only one.
const FEW_ENTRIES: usize = 64;

/// One partition of a request or of its session.
struct PartitionEntry {
    result: ShareResult,
    /// Whether the response has the partition even without records or errors. As in Kafka, these
    /// are the new partitions of the session, and all that a request with acknowledgements names.
    is_listed: bool,
    /// The shard that owns the partition.
    shard: ShardId,
    /// See [`PartitionAcquisition::sent_to`].
    sent_to: i64,
    /// See [`PartitionAcquisition::queue`].
    queue: Option<SharePartitionKey>,
    /// See [`PartitionAcquisition::awaits_backlog`].
    awaits_backlog: bool,
}

/// The part of a request that fetches.
struct FetchProgress {
    session: Arc<ShareSession>,
    budget: FetchBudget,
    /// The entries that are to be visited, in this order.
    to_visit: VecDeque<u32>,
    /// The entry with which the fetch has begun.
    first: u32,
    is_visiting: bool,
    /// When [`FetchBudget::is_slow`] is cleared.
    slow_wait_end: Instant,
}

struct PendingShareRequest {
    to: ResponseTarget,
    /// The time for which records are locked, in milliseconds.
    lock_ms: i32,
    /// They are in the order of their partitions.
    entries: Vec<PartitionEntry>,
    open_acknowledgements: usize,
    /// Present until the fetch has ended.
    fetch: Option<FetchProgress>,
    /// Until when the request may wait for records.
    deadline: Instant,
    /// The error of the whole request, which is sent at the deadline.
    refusal: Option<Refusal>,
    /// Present if there are more than [`FEW_ENTRIES`].
    memory: Option<ShareMemoryCharge>,
}

/// The requests in progress on one shard.
#[derive(Default)]
pub struct ShareRequests {
    pending: Slab<ShareRequestKey, PendingShareRequest>,
    by_connection: FxHashMap<ConnId, ShareRequestKey>,
    deadlines: BTreeSet<(Instant, ShareRequestKey)>,
    /// The sessions that each connection has opened. They end with the connection.
    opened: FxHashMap<ConnId, Vec<Arc<ShareSession>>>,
}

impl ShareRequests {
    /// Begins a client's request.
    pub fn begin(
        &mut self,
        cx: &mut Context<'_>,
        holders: &ShareMemoryByClient,
        request: &Request<'_>,
        parsed: ShareRequest,
        settings: &ShareSettings,
        grant: FetchQuotaGrant,
    ) {
        let mut wait = Duration::from_millis(parsed.wait_ms).min(FETCH_WAIT_MAX);
        let mut pending = PendingShareRequest {
            to: request.response_target(),
            lock_ms: settings.record_lock_duration_ms,
            entries: Vec::new(),
            open_acknowledgements: 0,
            fetch: None,
            deadline: cx.reactor.now() + wait,
            refusal: None,
            memory: None,
        };
        match self.advance_session(cx, holders, request, &parsed, settings) {
            Ok((session, updated)) => {
                let is_last = parsed.epoch == SESSION_CLOSE;
                let plan = ShareRequestPlan {
                    key: next_key(&mut self.pending),
                    session: &session,
                    updated,
                    grant,
                };
                plan.carry_out(cx, request, parsed, &mut pending);
                if pending.entries.len() > FEW_ENTRIES {
                    let memory = pending.memory.insert(holders.holding(cx, &session.client));
                    // Without room to wait, the fetch takes only the records that are ready.
                    if !memory.try_set(pending.entries.len() * ENTRY_BYTES) {
                        wait = Duration::ZERO;
                        pending.deadline = cx.reactor.now();
                    }
                }
                if is_last {
                    close(cx, &session);
                }
            }
            // As in Kafka, this refusal waits, so that the client does not ask again at once.
            Err(code @ ErrorCode::ShareSessionLimitReached) => {
                pending.refusal = Some((code, "The broker has no room for this share session."));
            }
            Err(code) => return cx.respond(pending.to, share_fetch::refuse(pending.to, code, "")),
        }
        if pending.fetch.as_ref().is_some_and(|it| it.budget.is_satisfied()) {
            // This fetch waits only for the backlog, and needs the time to read it.
            pending.deadline = cx.reactor.now() + wait.max(PASS_WAIT_MIN);
        }
        let deadline = pending.deadline;
        let key = self.pending.insert(pending);
        self.by_connection.insert(request.conn, key);
        self.deadlines.insert((deadline, key));
        self.proceed(cx, key);
    }

    /// Opens or finds the request's session, and applies the request to it.
    fn advance_session(
        &mut self,
        cx: &mut Context<'_>,
        holders: &ShareMemoryByClient,
        request: &Request<'_>,
        ShareRequest { group, member, epoch, named, forgotten, .. }: &ShareRequest,
        settings: &ShareSettings,
    ) -> Result<(Arc<ShareSession>, UpdatedPartitions), ErrorCode> {
        let conn = request.conn;
        let sessions = &cx.shared.share_sessions;
        let session = match *epoch {
            SESSION_OPEN => {
                let client: Arc<str> = format!("{} at {}", request.principal, request.peer).into();
                let memory = Box::new(holders.holding(cx, &client));
                let limit = settings.max_share_sessions;
                let session = sessions.open(group, member, limit, client, memory);
                if session.is_err() {
                    cx.refused(
                        ExhaustedResource::ShareSessions,
                        ResponsibleParty::Broker,
                        &format_args!("the group {group}"),
                    );
                }
                let session = session?;
                let opened = self.opened.entry(conn).or_default();
                opened.retain(|session| session.is_open());
                opened.push(Arc::clone(&session));
                session
            }
            _ => {
                let mut own = self.opened.get(&conn).into_iter().flatten();
                let own = own.find(|session| session.is_of(group, member)).cloned();
                own.or_else(|| sessions.find(group, member))
                    .ok_or(ErrorCode::ShareSessionNotFound)?
            }
        };
        if *epoch == SESSION_CLOSE {
            return Ok((session, UpdatedPartitions::default()));
        }
        let named: Vec<_> = named.keys().copied().collect();
        let partitions_max = cx.metadata.image.partition_count() + UNKNOWN_PARTITIONS_MAX;
        let update = forgotten.as_deref().map(|forgotten| SessionUpdate {
            named: &named,
            forgotten,
            partitions_max,
        });
        let updated = session.advance(*epoch, update);
        if updated == Err(ErrorCode::ShareSessionLimitReached) {
            holders.refused(cx, &session.client);
            if *epoch == SESSION_OPEN {
                sessions.close(&session);
            }
        }
        Ok((session, updated?))
    }

    /// Sends the next visit, ends the fetch or answers the request, whichever is due.
    fn proceed(&mut self, cx: &mut Context<'_>, key: ShareRequestKey) {
        let Some(pending) = self.pending.get_mut(key) else { return };
        let is_late = pending.deadline <= cx.reactor.now() || cx.metadata.stopping;
        if let Some(fetch) = &mut pending.fetch {
            if fetch.is_visiting {
                return;
            }
            let is_woken = |entry: &u32| pending.entries[*entry as usize].queue.is_some();
            fetch.budget.awaits_disk &= !fetch.to_visit.front().is_some_and(is_woken);
            if fetch.budget.is_slow && (is_late || fetch.slow_wait_end <= cx.reactor.now()) {
                fetch.budget.is_slow = false;
                fetch.budget.awaits_disk = false;
            } else if fetch.budget.is_slow && fetch.budget.awaits_disk {
                // An entry that outlives its request is harmless.
                self.deadlines.insert((fetch.slow_wait_end, key));
            }
            let may_visit = !fetch.budget.is_full() && !fetch.budget.stops_for_disk();
            if may_visit && !fetch.to_visit.is_empty() {
                return fetch.visit_next_shard(cx, key, &pending.entries);
            }
            let waits = !fetch.budget.is_satisfied()
                || (!fetch.budget.is_served()
                    && pending.entries.iter().any(|it| it.awaits_backlog));
            if waits && !is_late {
                return;
            }
            pending.fetch = None;
            leave_queues(cx, key, pending.entries.iter().map(|it| (it.shard, it.queue)));
        }
        if pending.open_acknowledgements > 0 || (pending.refusal.is_some() && !is_late) {
            return;
        }
        let Some(PendingShareRequest { to, lock_ms, entries, refusal, .. }) = self.remove(key)
        else {
            return;
        };
        let has_news = |it: &PartitionEntry| {
            !it.result.error.is_none()
                || it.result.refusal.is_some()
                || !it.result.acquired.is_empty()
        };
        let results = entries.into_iter().filter(|entry| entry.is_listed || has_news(entry));
        let results: Vec<_> = results.map(|entry| entry.result).collect();
        let response = match refusal {
            Some((code, message)) => share_fetch::refuse(to, code, message),
            None => share_fetch::build_response(to, cx.metadata, lock_ms, &results),
        };
        cx.respond(to, response);
    }

    fn remove(&mut self, key: ShareRequestKey) -> Option<PendingShareRequest> {
        let pending = self.pending.remove(key)?;
        self.deadlines.remove(&(pending.deadline, key));
        self.by_connection.remove(&pending.to.conn);
        Some(pending)
    }

    /// The acknowledgements of an entry are stored, or have failed.
    pub fn acknowledged(
        &mut self,
        cx: &mut Context<'_>,
        key: ShareRequestKey,
        entry: u32,
        refusal: Option<Refusal>,
    ) {
        let Some(pending) = self.pending.get_mut(key) else { return };
        pending.entries[entry as usize].result.refusal = refusal;
        pending.open_acknowledgements -= 1;
        self.proceed(cx, key);
    }

    /// Takes the results of a visit to shard `from`.
    pub fn visited(&mut self, cx: &mut Context<'_>, from: ShardId, visit: AcquireAttempt) {
        let AcquireAttempt { request: key, budget, portions, .. } = visit;
        let Some(PendingShareRequest { entries, fetch: Some(fetch), .. }) =
            self.pending.get_mut(key)
        else {
            return leave_queues(cx, key, portions.iter().map(|it| (from, it.queue)));
        };
        fetch.budget = budget;
        fetch.is_visiting = false;
        for mut portion in portions {
            let entry = &mut entries[portion.entry as usize];
            entry.sent_to = portion.sent_to;
            entry.queue = portion.queue;
            entry.awaits_backlog = portion.awaits_backlog;
            if budget.stops_for_disk() && portion.queue.is_none() {
                fetch.to_visit.push_back(portion.entry);
            }
            entry.result.slices.append(&mut portion.slices);
            entry.result.acquired.append(&mut portion.acquired);
            // A client ignores records that come with an error. The next fetch meets it again.
            if entry.result.acquired.is_empty() {
                entry.result.error = portion.error;
            }
        }
        self.proceed(cx, key);
    }

    /// It is the fetch's turn at the partition of this entry.
    pub fn wake(&mut self, cx: &mut Context<'_>, key: ShareRequestKey, entry: u32) {
        if let Some(PendingShareRequest { fetch: Some(fetch), .. }) = self.pending.get_mut(key) {
            fetch.to_visit.push_front(entry);
            self.proceed(cx, key);
        }
    }

    /// When the next request stops waiting.
    pub fn deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Ends the waits whose time is up.
    pub fn timer(&mut self, cx: &mut Context<'_>) {
        while let Some(&(at, key)) = self.deadlines.first()
            && at <= cx.reactor.now()
        {
            self.deadlines.pop_first();
            self.proceed(cx, key);
        }
    }

    /// Ends all fetches with what they have. Call it at a shutdown, and when the ACLs have changed:
    /// the next request of each client is judged anew.
    pub fn end_fetches(&mut self, cx: &mut Context<'_>) {
        for key in self.pending.keys().collect::<Vec<_>>() {
            let Some(pending) = self.pending.get_mut(key) else { continue };
            self.deadlines.remove(&(pending.deadline, key));
            pending.deadline = cx.reactor.now();
            if let Some(fetch) = &mut pending.fetch {
                fetch.to_visit.clear();
            }
            self.proceed(cx, key);
        }
    }

    /// A connection has ended. The records of the sessions that it has opened are released.
    pub fn disconnected(&mut self, cx: &mut Context<'_>, conn: ConnId) {
        if let Some(&key) = self.by_connection.get(&conn)
            && let Some(PendingShareRequest { entries, fetch: Some(_), .. }) = self.remove(key)
        {
            leave_queues(cx, key, entries.iter().map(|it| (it.shard, it.queue)));
        }
        for session in self.opened.remove(&conn).unwrap_or_default() {
            close(cx, &session);
        }
    }
}

/// What a request needs in order to make its entries.
struct ShareRequestPlan<'a> {
    key: ShareRequestKey,
    session: &'a Arc<ShareSession>,
    updated: UpdatedPartitions,
    grant: FetchQuotaGrant,
}

impl ShareRequestPlan<'_> {
    /// Lists the partitions of the request and of its session, and sends their changes.
    fn carry_out(
        self,
        cx: &mut Context<'_>,
        request: &Request<'_>,
        parsed: ShareRequest,
        pending: &mut PendingShareRequest,
    ) {
        let budget = parsed.budget.and_then(|budget| match self.grant {
            FetchQuotaGrant::Bytes(bytes) => {
                Some(FetchBudget { bytes_left: budget.bytes_left.min(bytes.max(1)), ..budget })
            }
            FetchQuotaGrant::Throttled => None,
        });
        let fetched = if budget.is_some() { &self.updated.all[..] } else { &[] };
        let has_acknowledgements = parsed.named.values().any(|it| it.as_ref() != Ok(&Vec::new()));
        let mut all: BTreeMap<_, Option<Result<Vec<Acknowledgement>, Refusal>>> =
            fetched.iter().map(|topic_partition| (*topic_partition, None)).collect();
        all.extend(
            parsed.named.into_iter().map(|(topic_partition, named)| (topic_partition, Some(named))),
        );
        let guard = cx.metadata.policy().guard(request);
        let mut changes = ByShard::default();
        let mut to_visit = VecDeque::new();
        for (entry, (topic_partition, named)) in (0..).zip(all) {
            let shard = share_fetch::shard_of(cx.metadata, &guard, topic_partition);
            let error = ErrorCode::None;
            let slices = Vec::new();
            let acquired = Vec::new();
            let mut result =
                ShareResult { topic_partition, error, refusal: None, slices, acquired };
            let is_added = self.updated.added.binary_search(&topic_partition).is_ok();
            let is_listed = is_added || (named.is_some() && has_acknowledgements);
            match (named.unwrap_or(Ok(Vec::new())), shard) {
                (Err(refusal), _) => result.refusal = Some(refusal),
                // A ShareAcknowledge has no other place for the error.
                (Ok(none), _) if none.is_empty() && parsed.forgotten.is_some() => {}
                (Ok(_), Err(code)) => result.refusal = Some((code, "")),
                (Ok(none), _) if none.is_empty() => {}
                (Ok(acknowledgements), Ok(shard)) => {
                    pending.open_acknowledgements += 1;
                    let change = SharePartitionChange::Acknowledge {
                        request: self.key,
                        entry,
                        acknowledgements,
                    };
                    changes.push(shard, (topic_partition, change));
                }
            }
            if is_added && let Ok(shard) = shard {
                changes.push(shard, (topic_partition, SharePartitionChange::Join));
            }
            match shard {
                _ if fetched.binary_search(&topic_partition).is_err() => {}
                Ok(_) => to_visit.push_back(entry),
                Err(code) => result.error = code,
            }
            let shard = shard.unwrap_or(cx.metadata.shard);
            pending.entries.push(PartitionEntry {
                result,
                is_listed,
                shard,
                sent_to: 0,
                queue: None,
                awaits_backlog: false,
            });
        }
        send_changes(cx, self.session, changes);
        if let Some(budget) = budget.filter(|_| !to_visit.is_empty()) {
            pending.fetch = Some(FetchProgress::new(cx, self.session, budget, to_visit));
        }
    }
}

impl FetchProgress {
    fn new(
        cx: &Context<'_>,
        session: &Arc<ShareSession>,
        mut budget: FetchBudget,
        mut to_visit: VecDeque<u32>,
    ) -> FetchProgress {
        let now_ms = cx.reactor.steady_ms();
        let slow_wait_end = cx.reactor.now() + PASS_WAIT_MIN;
        let earlier = session.note_fetch(now_ms);
        budget.is_slow = earlier.last_ms.is_none_or(|at| at + EXPECTED_MS <= now_ms);
        // Each session and each fetch begins with another partition, so that a full one starves no
        // others. The epoch would not do, because acknowledgements use epochs too.
        to_visit.rotate_left((session.holder.session + earlier.count) as usize % to_visit.len());
        FetchProgress {
            session: Arc::clone(session),
            budget,
            first: to_visit[0],
            to_visit,
            is_visiting: false,
            slow_wait_end,
        }
    }

    /// Visits the shard of the next entry, for all entries that are due there.
    fn visit_next_shard(
        &mut self,
        cx: &mut Context<'_>,
        request: ShareRequestKey,
        entries: &[PartitionEntry],
    ) {
        let shard = entries[self.to_visit[0] as usize].shard;
        let mut portions: Vec<PartitionAcquisition> = Vec::new();
        // An entry may have been woken twice.
        let mut seen = BTreeSet::new();
        self.to_visit.retain(|&entry| {
            let PartitionEntry { result, shard: owner, sent_to, queue, .. } =
                &entries[entry as usize];
            if *owner == shard && (queue.is_none() || seen.insert(entry)) {
                let topic_partition = result.topic_partition;
                let sent_to = *sent_to;
                let queue = *queue;
                let error = ErrorCode::None;
                let slices = Vec::new();
                let acquired = Vec::new();
                portions.push(PartitionAcquisition {
                    entry,
                    topic_partition,
                    is_first: entry == self.first,
                    sent_to,
                    error,
                    slices,
                    acquired,
                    queue,
                    awaits_backlog: false,
                });
            }
            *owner != shard
        });
        self.is_visiting = true;
        let session = Arc::clone(&self.session);
        let budget = self.budget;
        cx.post(
            shard,
            ShareMessage::Visit(AcquireAttempt { request, session, budget, portions }).into(),
        );
    }
}

/// Takes a fetch out of the queues in which it waits. Each is given with its shard.
fn leave_queues(
    cx: &mut Context<'_>,
    request: ShareRequestKey,
    queues: impl Iterator<Item = (ShardId, Option<SharePartitionKey>)>,
) {
    let mut by_shard = ByShard::default();
    for (shard, queue) in queues {
        if let Some(queue) = queue {
            by_shard.push(shard, queue);
        }
    }
    for (shard, queues) in by_shard.into_groups() {
        cx.post(shard, ShareMessage::Leave { request, queues }.into());
    }
}

/// Closes a session, and releases its member's records.
fn close(cx: &mut Context<'_>, session: &Arc<ShareSession>) {
    let mut changes = ByShard::default();
    for topic_partition in cx.shared.share_sessions.close(session) {
        match cx.metadata.location(topic_partition) {
            Some(PartitionLocation::OtherShard(shard)) => {
                changes.push(shard, (topic_partition, SharePartitionChange::Release))
            }
            Some(_) => {
                changes.push(cx.metadata.shard, (topic_partition, SharePartitionChange::Release))
            }
            None => {}
        }
    }
    send_changes(cx, session, changes);
}

fn send_changes(
    cx: &mut Context<'_>,
    session: &Arc<ShareSession>,
    changes: ByShard<(TopicPartition, SharePartitionChange)>,
) {
    for (shard, changes) in changes.into_groups() {
        cx.post(shard, ShareMessage::Changes(Arc::clone(session), changes).into());
    }
}
