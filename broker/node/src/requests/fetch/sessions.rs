//! Runs fetches that use a session ([`ringlog_partition::fetch_session`]).
//!
//! A pass reads only the session's active partitions. The session itself watches the idle ones, on
//! this shard or their owner's, so the watches outlive each fetch.

use std::sync::Arc;

use ringlog_api::MetadataCache;
use ringlog_api::fetch::{FetchedPartition, Groups, PartitionFetch, Planned, topic_name};
use ringlog_budgets::account::MemoryCategory;
use ringlog_metadata::access::AclSubject;
use ringlog_metadata::names::TOPIC_NAME_BYTES_MAX;
use ringlog_metadata::{IsolationLevel, TopicPartition};
use ringlog_partition::fetch_session::{
    EPOCH_FIRST, EPOCH_LAST, PartitionFetchParams, PartitionReadState, RequestedPartition,
    SessionOwner, TopicNameOrId,
};
use ringlog_partition::replica::SessionWatcher;
use ringlog_partition::slab::{FetchKey, SessionKey};
use ringlog_partition::topics::PartitionLocation;
use ringlog_wire::api::fetch::RequestView;
use ringlog_wire::error::ErrorCode;

use super::{FetchSessionMode, PendingFetch, PendingFetches, group};
use crate::context::{Context, LogStore};

/// Converts a partition's fetch result into the summary that the session tracks.
fn seen(fetched: &FetchedPartition) -> PartitionReadState {
    PartitionReadState {
        has_records: fetched.bytes() > 0,
        must_be_sent: fetched.is_urgent(),
        is_catching_up: fetched.is_catching_up,
        high_watermark: fetched.high_watermark,
        log_start: fetched.log_start,
    }
}

fn named(by_id: bool, name: &str, id: ringlog_wire::Uuid) -> TopicNameOrId {
    if by_id { TopicNameOrId::Id(id) } else { TopicNameOrId::Name(name.into()) }
}

impl PendingFetches {
    /// Charges the sessions to the account, and sets their limit. Consumers can do without a
    /// session, so these take only half of what share groups leave.
    pub fn count_sessions(&mut self, cx: &Context<'_>) {
        let charge = self
            .sessions_charge
            .get_or_insert_with(|| cx.account.charge(MemoryCategory::Sessions, 0));
        charge.set(self.sessions.bytes());
        let others = cx.account.used(MemoryCategory::Sessions) - charge.bytes();
        self.sessions.bytes_max =
            cx.account.limit(MemoryCategory::Sessions).saturating_sub(others) / 2;
    }

    /// Closes or continues the session that a request names.
    ///
    /// # Errors
    /// The top-level error code for the response.
    pub(super) fn session_mode_of(
        &mut self,
        cx: &mut Context<'_>,
        view: &RequestView<'_>,
        subject: Option<&AclSubject>,
    ) -> Result<FetchSessionMode, ErrorCode> {
        // A name that no topic can have is not cached in a session.
        let is_odd = view.topics().any(|topic| topic.name.len() > TOPIC_NAME_BYTES_MAX);
        Ok(match view.session_epoch() {
            epoch if is_odd || matches!(epoch, EPOCH_FIRST | EPOCH_LAST) => {
                // Close the client's previous session, if any.
                if self.sessions.is_of(view.session_id(), subject) {
                    self.sessions.close(view.session_id());
                }
                match epoch {
                    EPOCH_FIRST if !is_odd => FetchSessionMode::New { by_id: view.version() >= 13 },
                    _ => FetchSessionMode::Sessionless,
                }
            }
            _ => self
                .update_session(cx, view, subject)?
                .map_or(FetchSessionMode::Sessionless, FetchSessionMode::Session),
        })
    }

    /// Applies an incremental request to its session. `None` if that ends the session; the request
    /// is then served without one.
    ///
    /// # Errors
    /// The top-level error code for the response.
    fn update_session(
        &mut self,
        cx: &mut Context<'_>,
        view: &RequestView<'_>,
        subject: Option<&AclSubject>,
    ) -> Result<Option<SessionKey>, ErrorCode> {
        if !self.sessions.is_of(view.session_id(), subject) {
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        let by_id = view.version() >= 13;
        let key = self.sessions.find(view.session_id(), view.session_epoch(), by_id)?;
        // A new request supersedes the session's waiting fetch.
        let waiting = self.sessions.get_mut(key).and_then(|session| session.waiting.take());
        if let Some(fetch) = waiting {
            self.hurry_fetch(cx, fetch);
        }
        let mut asked: Vec<RequestedPartition> = Vec::new();
        for topic in view.topics() {
            let named = named(by_id, topic.name, topic.topic_id);
            let name = topic_name(cx.metadata, &topic, by_id);
            for partition in topic.partitions() {
                let wanted = PartitionFetchParams {
                    leader_epoch: partition.current_leader_epoch,
                    offset: partition.fetch_offset,
                    last_fetched_epoch: partition.last_fetched_epoch,
                    log_start: partition.log_start_offset,
                    bytes_max: usize::try_from(partition.max_bytes).unwrap_or(0),
                };
                asked.push((named.clone(), Arc::clone(&name), partition.index, wanted));
            }
        }
        let mut forgotten = Vec::new();
        for topic in view.forgotten_topics() {
            let named = named(by_id, topic.name, topic.topic_id);
            forgotten.extend(topic.partitions().map(|index| (named.clone(), index)));
        }
        let goes_on = self.sessions.update(key, cx.reactor.steady_ms(), &asked, &forgotten);
        Ok(goes_on.then_some(key))
    }

    /// The session's active partitions, which the next pass reads. Returns `None` if the session is
    /// gone.
    pub(super) fn session_fetches(
        &self,
        metadata: &MetadataCache,
        key: SessionKey,
    ) -> Option<Planned> {
        let session = self.sessions.get(key)?;
        let mut names = Vec::new();
        let mut fetches = Vec::new();
        for (session_index, entry) in session.active() {
            let topic = if session.is_by_id() {
                metadata.topics.with_id(entry.topic.id)
            } else {
                metadata.topics.named(&entry.topic.name)
            };
            let found = topic.and_then(|topic| topic.location(entry.index));
            let found = found.ok_or(if topic.is_none() && session.is_by_id() {
                ErrorCode::UnknownTopicId
            } else {
                ErrorCode::UnknownTopicOrPartition
            });
            let id = topic.map_or(entry.topic.id, |topic| topic.name.id);
            let fetch = PartitionFetch {
                entry: fetches.len() as u32,
                from: TopicPartition { topic: id, index: entry.index },
                leader_epoch: entry.wanted.leader_epoch,
                offset: entry.wanted.offset,
                last_fetched_epoch: entry.wanted.last_fetched_epoch,
                log_start: entry.wanted.log_start,
                bytes_max: entry.wanted.bytes_max,
                session_index,
            };
            fetches.push((fetch, found));
            names.push(Arc::clone(&entry.topic));
        }
        Some((group(names.into_iter()), fetches))
    }

    /// Whether the partition is unchanged since the pass read it. A partition on another shard
    /// counts as unchanged, because that shard watches it and reports any change.
    pub(super) fn is_as_seen(
        &self,
        logs: &LogStore,
        location: Result<PartitionLocation, ErrorCode>,
        fetched: &FetchedPartition,
    ) -> bool {
        match location {
            Ok(PartitionLocation::Leader(log_key) | PartitionLocation::Follower(log_key)) => {
                self.marks(logs, log_key) == Some(fetched.marks())
            }
            _ => true,
        }
    }

    /// Waits for more data: watches the partitions and marks the unchanged ones idle.
    pub(super) fn watch_session(
        &mut self,
        cx: &mut Context<'_>,
        fetch: FetchKey,
        session: SessionKey,
    ) {
        let Some(pending) = self.pending.get_mut(fetch) else { return };
        let looked_at = std::mem::take(&mut pending.fetches);
        let results = std::mem::take(&mut pending.results);
        for ((ask, location), fetched) in looked_at.iter().zip(&results) {
            self.watch_partition(cx, session, ask, *location);
            let seen = seen(fetched);
            if let Some(session) = self.sessions.get_mut(session)
                && session
                    .entry(ask.session_index)
                    .is_some_and(|entry| !entry.has_changed(&seen) && entry.may_become_idle(&seen))
            {
                session.mark_idle(ask.session_index);
            }
        }
    }

    fn watch_partition(
        &mut self,
        cx: &mut Context<'_>,
        session: SessionKey,
        fetch: &PartitionFetch,
        location: Result<PartitionLocation, ErrorCode>,
    ) {
        let watcher = SessionWatcher {
            shard: cx.metadata.shard,
            session,
            session_index: fetch.session_index,
        };
        if let Ok(PartitionLocation::Leader(log_key) | PartitionLocation::Follower(log_key)) =
            location
            && let Some(replica) = cx.logs.get_mut(log_key)
        {
            replica.partition_mut().watch_session(watcher);
        }
    }

    /// Activates a partition of the session, because it has changed.
    pub fn session_moved(&mut self, cx: &mut Context<'_>, session: SessionKey, session_index: u32) {
        if let Some(fetch) = self.sessions.activate(session, session_index) {
            self.wake_fetch(cx, fetch);
        }
    }

    /// Reduces an incremental response to the changed partitions, and returns the session's id.
    pub(super) fn incremental_response(
        &mut self,
        cx: &mut Context<'_>,
        key: SessionKey,
        fetch: FetchKey,
        pending: &PendingFetch,
        results: Vec<FetchedPartition>,
    ) -> (Groups, Vec<FetchedPartition>, i32) {
        let mut told = Vec::new();
        let mut names = Vec::new();
        let is_stale = pending.machine.pass().is_some_and(|pass| pass.is_stale);
        for ((ask, location), fetched) in pending.fetches.iter().zip(results) {
            let is_as_seen = !is_stale && self.is_as_seen(cx.logs, *location, &fetched);
            let seen = seen(&fetched);
            let Some(session) = self.sessions.get_mut(key) else { continue };
            let Some(entry) = session.entry(ask.session_index) else { continue };
            let has_changed = entry.has_changed(&seen);
            let may_become_idle = entry.may_become_idle(&seen);
            let name = Arc::clone(&entry.topic);
            session.mark_sent(ask.session_index, &seen);
            if is_as_seen && !seen.must_be_sent {
                session.mark_unchanged(ask.session_index);
                if may_become_idle {
                    session.mark_idle(ask.session_index);
                }
                self.watch_partition(cx, key, ask, *location);
            }
            if has_changed {
                names.push(name);
                told.push(fetched);
            }
        }
        let session = self.sessions.get_mut(key);
        let id = session.map_or(0, |session| {
            // A newer fetch may have replaced this one meanwhile.
            session.waiting.take_if(|waiting| *waiting == fetch);
            session.id()
        });
        (group(names.into_iter()), told, id)
    }

    /// Creates a session from a full response. Returns its id, or 0 if the cache is full.
    pub(super) fn begin_session(
        &mut self,
        cx: &Context<'_>,
        pending: &PendingFetch,
        results: &[FetchedPartition],
        by_id: bool,
    ) -> i32 {
        let names =
            pending.topics.iter().flat_map(|(name, count)| std::iter::repeat_n(name, *count));
        let asked = names.zip(&pending.fetches).map(|(name, (fetch, _))| {
            let wanted = PartitionFetchParams {
                leader_epoch: fetch.leader_epoch,
                offset: fetch.offset,
                last_fetched_epoch: fetch.last_fetched_epoch,
                log_start: fetch.log_start,
                bytes_max: fetch.bytes_max,
            };
            (named(by_id, &name.name, name.id), Arc::clone(name), fetch.from.index, wanted)
        });
        let asked: Vec<RequestedPartition> = asked.collect();
        let partitions: Vec<_> =
            asked.iter().map(|(named, _, index, _)| (named.clone(), *index)).collect();
        let shard = cx.metadata.shard;
        let shards = cx.shared.config.shards;
        let mut draw = || {
            let mut bytes = [0; 4];
            ringlog_shard::fs::random(&mut bytes).expect("the kernel's random source works");
            u32::from_le_bytes(bytes)
        };
        // A follower's session may evict others, so a client must not get one just by asking.
        let is_follower = pending.isolation == IsolationLevel::Replica
            && pending.principal.as_ref().is_none_or(|it| it.may_read(cx.metadata, ""));
        let owner = SessionOwner { by_id, is_follower };
        self.count_sessions(cx);
        let created =
            self.sessions.create(cx.reactor.steady_ms(), &mut draw, shard, shards, owner, asked);
        let Some(session) = created.and_then(|key| self.sessions.get_mut(key)) else {
            return 0;
        };
        session.subject = pending.principal.as_ref().map(|it| it.subject.clone());
        for ((named, index), fetched) in partitions.iter().zip(results) {
            if let Some(session_index) = session.session_index_of(named, *index) {
                session.mark_sent(session_index, &seen(fetched));
            }
        }
        session.id()
    }

    /// Detaches a fetch that will not be answered from its session.
    pub(super) fn leave_session(&mut self, fetch: FetchKey) {
        if let Some(FetchSessionMode::Session(key)) =
            self.pending.get(fetch).map(|pending| pending.session_mode)
            && let Some(session) = self.sessions.get_mut(key)
            && session.waiting == Some(fetch)
        {
            session.waiting = None;
            // A follower begins a new session on its next connection, perhaps on another shard.
            if self.pending.get(fetch).is_some_and(|it| it.isolation == IsolationLevel::Replica) {
                self.sessions.remove(key);
            }
        }
    }
}
