//! Fetch sessions (KIP-227): the broker remembers a consumer's partitions, so that requests and
//! responses carry only changes (rule 49 of `wire/PROTOCOL.md`).
//!
//! A session's partitions are *active* or idle. A fetch examines only the active ones. A partition
//! with nothing to report becomes idle until it changes ([`FetchSessionCache::activate`]), so the
//! cost of a fetch depends on the changed partitions, not on the size of the session.
//!
//! Invariants: a session is on one shard at a time, and keeps its id when it moves to another. The
//! number of sessions and their memory are bounded; beyond a bound, consumers fetch without a
//! session. Epochs are used once, in order, and wrap around to 1.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use ringlog_ids::ShardId;
use ringlog_metadata::access::AclSubject;
use ringlog_metadata::names::TOPIC_NAME_BYTES_MAX;
use ringlog_wire::Uuid;
use ringlog_wire::api::fetch::next_session_epoch;
use ringlog_wire::error::ErrorCode;

use crate::replica::TopicName;
use crate::slab::{FetchKey, SessionKey, Slab, next_key};

/// The most fetch sessions that one shard caches (`max.incremental.fetch.session.cache.slots`).
pub const SESSIONS_MAX: usize = 1000;
/// The memory of a cached partition, and of a cached topic without its name, in bytes.
const PARTITION_BYTES: usize = 200;
const TOPIC_BYTES: usize = 256;
/// Milliseconds until a session may be evicted. A session idle for this long may be evicted for any
/// new session. A session this old may be evicted for a larger new session.
pub const EVICT_AFTER_MS: i64 = 120_000;

/// The session epoch with which a client asks for a new session.
pub const EPOCH_FIRST: i32 = 0;
/// The session epoch with which a client ends its session, or fetches without a session.
pub const EPOCH_LAST: i32 = -1;

/// The cached high watermark of a partition that no response has included yet.
const NEVER_SENT: i64 = -1;

/// How a fetch request identifies a topic.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum TopicNameOrId {
    /// By name, up to Fetch version 12.
    Name(Arc<str>),
    /// By topic id, from Fetch version 13.
    Id(Uuid),
}

/// The consumer's fetch parameters for a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionFetchParams {
    /// The leader epoch that the client believes is current, or -1 for none.
    pub leader_epoch: i32,
    /// The offset to fetch from.
    pub offset: i64,
    /// The epoch of the last record read, -1 = none.
    pub last_fetched_epoch: i32,
    /// A follower's log start offset, -1 for a consumer.
    pub log_start: i64,
    /// The most bytes to return for this partition.
    pub bytes_max: usize,
}

/// The result of reading a partition for a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionReadState {
    /// Whether the read returned records.
    pub has_records: bool,
    /// Whether there is an error, or the reader's log has diverged.
    pub must_be_sent: bool,
    /// Whether the reader is a follower that lags or is not in the ISR. Its partition must stay
    /// active, so that the leader sees each fetch.
    pub is_catching_up: bool,
    /// The high watermark.
    pub high_watermark: i64,
    /// The log's first offset.
    pub log_start: i64,
}

/// One partition of a session.
#[derive(Clone, Debug)]
pub struct CachedPartition {
    /// The partition's topic, as it was resolved when the client added the topic to the session.
    pub topic: Arc<TopicName>,
    /// The partition index.
    pub index: i32,
    /// The client's latest fetch parameters for the partition.
    pub wanted: PartitionFetchParams,
    /// The high watermark and log start offset of the last response.
    sent_high_watermark: i64,
    sent_log_start: i64,
    /// Whether the partition is still as the last response has described it, and is watched.
    is_unchanged: bool,
    /// The partition's position in the order of a response. Lower values come first.
    turn: u64,
}

impl CachedPartition {
    /// Whether the response must include this partition.
    pub fn has_changed(&self, seen: &PartitionReadState) -> bool {
        let known = self.sent_high_watermark == seen.high_watermark
            && self.sent_log_start == seen.log_start;
        seen.has_records || seen.must_be_sent || !known
    }

    /// Whether the partition can become idle after this response. A partition with records that did
    /// not fit into the response stays active.
    pub fn may_become_idle(&self, seen: &PartitionReadState) -> bool {
        let is_behind = self.wanted.offset < seen.high_watermark || seen.is_catching_up;
        !seen.has_records && !seen.must_be_sent && !is_behind
    }
}

/// A topic's partitions in a session.
#[derive(Debug)]
struct CachedTopic {
    name: Arc<TopicName>,
    places: HashMap<i32, u32>,
}

/// The kind of client that owns a session.
#[derive(Clone, Copy, Debug)]
pub struct SessionOwner {
    /// Whether the client identifies topics by id.
    pub by_id: bool,
    /// Whether the client is a follower. A follower may evict a consumer's session, because
    /// producers wait for the follower's fetches.
    pub is_follower: bool,
}

/// One consumer's cached partitions and session epoch.
#[derive(Debug)]
pub struct FetchSession {
    id: i32,
    epoch: i32,
    owner: SessionOwner,
    created_ms: i64,
    used_ms: i64,
    topics: HashMap<TopicNameOrId, CachedTopic>,
    entries: Vec<Option<CachedPartition>>,
    free: Vec<u32>,
    active: BTreeSet<(u64, u32)>,
    turns: u64,
    /// The memory of `topics` and `entries`. The slots of forgotten partitions stay allocated.
    bytes: usize,
    /// The fetch request that is in progress on this session, if any.
    pub waiting: Option<FetchKey>,
    /// The only client that may use the session, if the broker has an authorizer.
    pub subject: Option<AclSubject>,
}

impl FetchSession {
    /// The session id that requests and responses carry.
    pub fn id(&self) -> i32 {
        self.id
    }

    /// Whether the session identifies topics by id.
    pub fn is_by_id(&self) -> bool {
        self.owner.by_id
    }

    /// The number of partitions in the session.
    pub fn count(&self) -> usize {
        self.entries.len() - self.free.len()
    }

    /// The partition in slot `session_index` of the session.
    pub fn entry(&self, session_index: u32) -> Option<&CachedPartition> {
        self.entries.get(session_index as usize)?.as_ref()
    }

    /// The slot that holds the given partition.
    pub fn session_index_of(&self, named: &TopicNameOrId, index: i32) -> Option<u32> {
        self.topics.get(named)?.places.get(&index).copied()
    }

    /// The active partitions and their slots, in the order of the response.
    pub fn active(&self) -> impl Iterator<Item = (u32, &CachedPartition)> {
        self.active
            .iter()
            .filter_map(|&(_, session_index)| Some((session_index, self.entry(session_index)?)))
    }

    /// Adds a partition, or updates its fetch parameters.
    fn put(
        &mut self,
        named: &TopicNameOrId,
        name: &Arc<TopicName>,
        index: i32,
        wanted: PartitionFetchParams,
    ) {
        if !self.topics.contains_key(named) {
            let member = CachedTopic { name: Arc::clone(name), places: HashMap::new() };
            self.topics.insert(named.clone(), member);
            self.bytes += topic_bytes(name);
        }
        let member = self.topics.get_mut(named).expect("it is there now");
        if let Some(&session_index) = member.places.get(&index) {
            let entry =
                self.entries[session_index as usize].as_mut().expect("a place that is named");
            // A consumer that has only moved on to the end has nothing to read. The leader must
            // see a follower's new offset, because that acknowledges records.
            let at_end = PartitionFetchParams { offset: entry.sent_high_watermark, ..entry.wanted };
            entry.wanted = wanted;
            if entry.is_unchanged && wanted == at_end && !self.owner.is_follower {
                self.active.remove(&(entry.turn, session_index));
            } else {
                entry.is_unchanged = false;
                self.active.insert((entry.turn, session_index));
            }
            return;
        }
        let topic = Arc::clone(&member.name);
        let turn = self.turns;
        self.turns += 1;
        let sent_high_watermark = NEVER_SENT;
        let sent_log_start = NEVER_SENT;
        let entry = Some(CachedPartition {
            topic,
            index,
            wanted,
            sent_high_watermark,
            sent_log_start,
            is_unchanged: false,
            turn,
        });
        let session_index = match self.free.pop() {
            Some(session_index) => session_index,
            None => {
                self.entries.push(None);
                self.bytes += PARTITION_BYTES;
                (self.entries.len() - 1) as u32
            }
        };
        self.entries[session_index as usize] = entry;
        member.places.insert(index, session_index);
        self.active.insert((turn, session_index));
    }

    fn forget(&mut self, named: &TopicNameOrId, index: i32) {
        let Some(member) = self.topics.get_mut(named) else { return };
        let Some(session_index) = member.places.remove(&index) else { return };
        if member.places.is_empty() {
            self.bytes -= topic_bytes(&member.name);
            self.topics.remove(named);
        } else if member.places.len() < member.places.capacity() / 4 {
            member.places.shrink_to_fit();
        }
        if let Some(entry) = self.entries[session_index as usize].take() {
            self.active.remove(&(entry.turn, session_index));
            self.free.push(session_index);
        }
    }

    fn activate(&mut self, session_index: u32) {
        if let Some(Some(entry)) = self.entries.get_mut(session_index as usize) {
            entry.is_unchanged = false;
            self.active.insert((entry.turn, session_index));
        }
    }

    /// Notes that a partition is as [`FetchSession::mark_sent`] has left it, and that the caller
    /// watches it. It becomes idle when its consumer asks for the high watermark.
    pub fn mark_unchanged(&mut self, session_index: u32) {
        if let Some(Some(entry)) = self.entries.get_mut(session_index as usize) {
            entry.is_unchanged = true;
        }
    }

    /// Marks a partition idle until it changes.
    pub fn mark_idle(&mut self, session_index: u32) {
        if let Some(turn) = self.entry(session_index).map(|entry| entry.turn) {
            self.active.remove(&(turn, session_index));
        }
    }

    /// Records what the response says of a partition. A partition with records or an error moves to
    /// the back of the order, so that none is starved.
    pub fn mark_sent(&mut self, session_index: u32, seen: &PartitionReadState) {
        let Some(Some(entry)) = self.entries.get_mut(session_index as usize) else { return };
        entry.sent_high_watermark = seen.high_watermark;
        entry.sent_log_start = seen.log_start;
        entry.is_unchanged = false;
        if seen.must_be_sent {
            // Report the partition again when the error clears.
            entry.sent_high_watermark = NEVER_SENT;
        }
        if seen.has_records || seen.must_be_sent {
            let was_active = self.active.remove(&(entry.turn, session_index));
            entry.turn = self.turns;
            self.turns += 1;
            if was_active {
                self.active.insert((entry.turn, session_index));
            }
        }
    }
}

/// The sessions of a shard.
#[derive(Debug)]
pub struct FetchSessionCache {
    table: Slab<SessionKey, FetchSession>,
    by_id: HashMap<i32, SessionKey>,
    /// The memory of all sessions.
    bytes: usize,
    sessions_max: usize,
    /// The memory that all sessions may take. If it shrinks, sessions end at their next fetch.
    pub bytes_max: usize,
    /// How many sessions were evicted for others.
    pub evictions: u64,
}

impl Default for FetchSessionCache {
    fn default() -> FetchSessionCache {
        FetchSessionCache::new(SESSIONS_MAX, usize::MAX)
    }
}

/// A partition as a request names it.
pub type RequestedPartition = (TopicNameOrId, Arc<TopicName>, i32, PartitionFetchParams);

impl FetchSessionCache {
    /// An empty cache with limits on the number of sessions and on their memory.
    pub fn new(sessions_max: usize, bytes_max: usize) -> FetchSessionCache {
        FetchSessionCache {
            table: Slab::default(),
            by_id: HashMap::new(),
            bytes: 0,
            sessions_max,
            bytes_max,
            evictions: 0,
        }
    }

    /// About the bytes of memory that the sessions take.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of sessions.
    pub fn count(&self) -> usize {
        self.table.len()
    }

    /// The session with this key.
    pub fn get(&self, key: SessionKey) -> Option<&FetchSession> {
        self.table.get(key)
    }

    /// Mutable access to the session with this key.
    pub fn get_mut(&mut self, key: SessionKey) -> Option<&mut FetchSession> {
        self.table.get_mut(key)
    }

    /// Creates a session with the `asked` partitions, if there is room. `draw` supplies random
    /// numbers. The session id modulo `shards` equals `shard`, so no two shards draw the same id.
    pub fn create(
        &mut self,
        now_ms: i64,
        draw: &mut dyn FnMut() -> u32,
        shard: ShardId,
        shards: usize,
        owner: SessionOwner,
        asked: Vec<RequestedPartition>,
    ) -> Option<SessionKey> {
        let topics = asked.chunk_by(|a, b| a.0 == b.0).map(|run| topic_bytes(&run[0].1));
        let bytes = topics.sum::<usize>() + asked.len() * PARTITION_BYTES;
        if has_overlong_name(&asked)
            || !self.reclaim_memory(now_ms, owner, bytes)
            || !self.free_slot(now_ms, owner, asked.len())
        {
            return None;
        }
        let id = loop {
            let drawn = draw() as usize % (i32::MAX as usize / shards) * shards + shard.index();
            let id = i32::try_from(drawn).expect("below the largest");
            if id != 0 && !self.by_id.contains_key(&id) {
                break id;
            }
        };
        let mut session = FetchSession {
            id,
            epoch: next_session_epoch(EPOCH_FIRST),
            owner,
            created_ms: now_ms,
            used_ms: now_ms,
            topics: HashMap::new(),
            entries: Vec::new(),
            free: Vec::new(),
            active: BTreeSet::new(),
            turns: 0,
            bytes: 0,
            waiting: None,
            subject: None,
        };
        for (named, name, index, wanted) in &asked {
            session.put(named, name, *index, *wanted);
        }
        Some(self.insert(session))
    }

    fn insert(&mut self, session: FetchSession) -> SessionKey {
        self.bytes += session.bytes;
        self.by_id.insert(session.id, next_key(&mut self.table));
        self.table.insert(session)
    }

    /// Whether this shard has the session with this id.
    pub fn contains(&self, id: i32) -> bool {
        self.by_id.contains_key(&id)
    }

    /// Takes over a session from another shard, if there is room. All its partitions become active,
    /// because they do not report their changes to this shard yet.
    pub fn adopt(&mut self, now_ms: i64, mut session: FetchSession) {
        if !self.contains(session.id)
            && self.reclaim_memory(now_ms, session.owner, session.bytes)
            && self.free_slot(now_ms, session.owner, session.count())
        {
            for session_index in 0..session.entries.len() as u32 {
                session.activate(session_index);
            }
            self.insert(session);
        }
    }

    /// Evicts idle sessions to make room for `size` more bytes.
    fn reclaim_memory(&mut self, now_ms: i64, owner: SessionOwner, size: usize) -> bool {
        while self.bytes + size > self.bytes_max {
            let freed: usize = self.yielding(now_ms, owner).map(|(_, it)| it.bytes).sum();
            match self.evictable(now_ms, owner) {
                Some(key) if self.bytes - freed + size <= self.bytes_max => self.evict(key),
                _ => return false,
            }
        }
        true
    }

    /// The sessions that may be evicted for a session of `owner`: idle sessions, and all consumers'
    /// sessions if `owner` is a follower.
    fn yielding(
        &self,
        now_ms: i64,
        owner: SessionOwner,
    ) -> impl Iterator<Item = (SessionKey, &FetchSession)> {
        let all = self.by_id.values().filter_map(|key| Some((*key, self.table.get(*key)?)));
        all.filter(move |(_, it)| {
            now_ms - it.used_ms > EVICT_AFTER_MS || (owner.is_follower && !it.owner.is_follower)
        })
    }

    /// The least recently used session that may be evicted for a session of `owner`.
    fn evictable(&self, now_ms: i64, owner: SessionOwner) -> Option<SessionKey> {
        self.yielding(now_ms, owner).min_by_key(|(_, it)| (it.used_ms, it.id)).map(|(key, _)| key)
    }

    /// Frees a slot by Kafka's rule: evict an idle session, or else an old session that is smaller
    /// than the new session.
    fn free_slot(&mut self, now_ms: i64, owner: SessionOwner, size: usize) -> bool {
        if self.table.len() < self.sessions_max {
            return true;
        }
        let all = || self.by_id.values().filter_map(|key| Some((*key, self.table.get(*key)?)));
        let old = all().filter(|(_, session)| now_ms - session.created_ms > EVICT_AFTER_MS);
        let old = old.filter(|(_, session)| owner.is_follower || !session.owner.is_follower);
        let small = old.min_by_key(|(_, session)| (session.count(), session.id));
        let small = small.filter(|(_, session)| session.count() < size);
        let small = small.map(|(key, _)| key);
        let Some(key) = self.evictable(now_ms, owner).or(small) else { return false };
        self.evict(key);
        true
    }

    fn evict(&mut self, key: SessionKey) {
        self.evictions += 1;
        self.remove(key);
    }

    /// Removes the session with this key.
    pub fn remove(&mut self, key: SessionKey) {
        if let Some(id) = self.table.get(key).map(FetchSession::id) {
            self.close(id);
        }
    }

    /// Removes and returns the session with this id, if it exists.
    pub fn close(&mut self, id: i32) -> Option<FetchSession> {
        let session = self.table.remove(self.by_id.remove(&id)?)?;
        self.bytes -= session.bytes;
        Some(session)
    }

    /// Finds the session that an incremental fetch continues.
    ///
    /// # Errors
    /// FETCH_SESSION_ID_NOT_FOUND, INVALID_FETCH_SESSION_EPOCH, FETCH_SESSION_TOPIC_ID_ERROR.
    pub fn find(&self, id: i32, epoch: i32, by_id: bool) -> Result<SessionKey, ErrorCode> {
        let key = self.by_id.get(&id).copied().ok_or(ErrorCode::FetchSessionIdNotFound)?;
        let session = self.table.get(key).ok_or(ErrorCode::FetchSessionIdNotFound)?;
        if session.epoch != epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if session.owner.by_id != by_id {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        Ok(key)
    }

    /// Whether the session with this id, if there is one, may be used by `subject`.
    pub fn is_of(&self, id: i32, subject: Option<&AclSubject>) -> bool {
        let session = || self.by_id.get(&id).and_then(|key| self.table.get(*key));
        subject.is_none() || session().is_none_or(|it| it.subject.as_ref() == subject)
    }

    /// Activates every partition of every session, so that the next fetches examine them all.
    pub fn activate_all(&mut self) {
        for key in self.by_id.values() {
            let Some(session) = self.table.get_mut(*key) else { continue };
            for session_index in 0..session.entries.len() as u32 {
                session.activate(session_index);
            }
        }
    }

    /// Applies an incremental fetch's added and forgotten partitions. Returns false and closes the
    /// session if it becomes empty or too large.
    pub fn update(
        &mut self,
        key: SessionKey,
        now_ms: i64,
        asked: &[RequestedPartition],
        forgotten: &[(TopicNameOrId, i32)],
    ) -> bool {
        let Some(session) = self.table.get_mut(key) else { return false };
        let before = session.bytes;
        for (named, name, index, wanted) in asked {
            session.put(named, name, *index, *wanted);
        }
        for (named, index) in forgotten {
            session.forget(named, *index);
        }
        session.used_ms = now_ms;
        session.epoch = next_session_epoch(session.epoch);
        let is_empty = session.count() == 0;
        let owner = session.owner;
        self.bytes = self.bytes + session.bytes - before;
        if is_empty || has_overlong_name(asked) || !self.reclaim_memory(now_ms, owner, 0) {
            self.remove(key);
            return false;
        }
        true
    }

    /// Marks a changed partition active, and returns the fetch that waits on the session.
    pub fn activate(&mut self, key: SessionKey, session_index: u32) -> Option<FetchKey> {
        let session = self.table.get_mut(key)?;
        session.activate(session_index);
        session.waiting
    }
}

/// The memory of a cached topic. A session may hold two copies of the name.
fn topic_bytes(topic: &TopicName) -> usize {
    TOPIC_BYTES + 2 * topic.name.len()
}

/// Whether a name is too long for a topic. Such names are not cached.
fn has_overlong_name(asked: &[RequestedPartition]) -> bool {
    asked.iter().any(|(_, topic, ..)| topic.name.len() > TOPIC_NAME_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONSUMER: SessionOwner = SessionOwner { by_id: true, is_follower: false };
    const NONE: [(TopicNameOrId, i32); 0] = [];

    fn asked(indexes: &[i32]) -> Vec<RequestedPartition> {
        let name = Arc::new(TopicName { name: "t".into(), id: Uuid([1; 16]) });
        let wanted = PartitionFetchParams {
            leader_epoch: -1,
            offset: 0,
            last_fetched_epoch: -1,
            bytes_max: 9,
            log_start: -1,
        };
        let one = |&index: &i32| (TopicNameOrId::Id(name.id), Arc::clone(&name), index, wanted);
        indexes.iter().map(one).collect()
    }

    /// The memory of this many sessions, which have `partitions` together.
    fn bytes(sessions: usize, partitions: usize) -> usize {
        sessions * topic_bytes(&asked(&[0])[0].1) + partitions * PARTITION_BYTES
    }

    fn counter() -> impl FnMut() -> u32 {
        let mut next = 0;
        move || {
            next += 1;
            next
        }
    }

    fn create(
        sessions: &mut FetchSessionCache,
        now_ms: i64,
        indexes: &[i32],
    ) -> Option<SessionKey> {
        sessions.create(now_ms, &mut counter(), ShardId(0), 1, CONSUMER, asked(indexes))
    }

    fn active(sessions: &FetchSessionCache, key: SessionKey) -> Vec<i32> {
        sessions.get(key).expect("a session").active().map(|(_, entry)| entry.index).collect()
    }

    fn seen(records: bool, high_watermark: i64) -> PartitionReadState {
        PartitionReadState {
            has_records: records,
            must_be_sent: false,
            is_catching_up: false,
            high_watermark,
            log_start: 0,
        }
    }

    #[test]
    fn a_consumer_that_moves_to_the_end_of_an_unchanged_partition_needs_no_read() {
        for (is_follower, has_moved, offset, needs_read) in [
            (false, false, 7, false),
            (false, false, 6, true),
            (false, false, 8, true),
            (false, true, 7, true),
            (true, false, 7, true),
        ] {
            let mut sessions = FetchSessionCache::default();
            let owner = SessionOwner { is_follower, ..CONSUMER };
            let mut asked = asked(&[0]);
            let key = sessions.create(0, &mut counter(), ShardId(0), 1, owner, asked.clone());
            let key = key.expect("room");
            let session = sessions.get_mut(key).unwrap();
            session.mark_sent(0, &seen(true, 7));
            session.mark_unchanged(0);
            if has_moved {
                sessions.activate(key, 0);
            }
            asked[0].3.offset = offset;
            sessions.update(key, 0, &asked, &NONE);
            assert_eq!(active(&sessions, key) == [0], needs_read, "{owner:?} at {offset}");
        }
    }

    #[test]
    fn epochs_follow_each_other_and_wrap() {
        let mut sessions = FetchSessionCache::default();
        let key = create(&mut sessions, 0, &[0]).expect("room");
        let id = sessions.get(key).unwrap().id();
        assert_eq!(sessions.find(id + 1, 1, true), Err(ErrorCode::FetchSessionIdNotFound));
        assert_eq!(sessions.find(id, 2, true), Err(ErrorCode::InvalidFetchSessionEpoch));
        assert_eq!(sessions.find(id, 1, false), Err(ErrorCode::FetchSessionTopicIdError));
        for (epoch, next) in [(1, 2), (2, 3), (i32::MAX, 1)] {
            sessions.get_mut(key).unwrap().epoch = epoch;
            assert_eq!(sessions.find(id, epoch, true), Ok(key));
            assert!(sessions.update(key, 0, &[], &NONE));
            assert_eq!(sessions.get(key).unwrap().epoch, next);
        }
        sessions.close(id);
        assert_eq!(sessions.find(id, 1, true), Err(ErrorCode::FetchSessionIdNotFound));
        assert_eq!((sessions.count(), sessions.bytes), (0, 0));
    }

    #[test]
    fn what_has_nothing_to_tell_rests_until_it_moves() {
        let mut sessions = FetchSessionCache::default();
        let key = create(&mut sessions, 0, &[0, 1, 2]).expect("room");
        let session = sessions.get_mut(key).unwrap();
        for session_index in 0..3 {
            assert!(
                session.entry(session_index).unwrap().has_changed(&seen(false, 5)),
                "never told"
            );
            session.mark_sent(session_index, &seen(false, 5));
            assert!(!session.entry(session_index).unwrap().has_changed(&seen(false, 5)));
            assert!(session.entry(session_index).unwrap().has_changed(&seen(false, 6)));
            assert!(session.entry(session_index).unwrap().has_changed(&seen(true, 5)));
            assert!(session.entry(session_index).unwrap().may_become_idle(&seen(false, 0)));
            assert!(
                !session.entry(session_index).unwrap().may_become_idle(&seen(false, 1)),
                "no room, not idle"
            );
            session.mark_idle(session_index);
        }
        assert!(active(&sessions, key).is_empty());
        assert_eq!(sessions.activate(key, 2), None);
        assert_eq!(sessions.activate(key, 9), None);
        assert_eq!(active(&sessions, key), [2]);
        // What is named again is looked at again, in its old place.
        assert!(sessions.update(key, 0, &asked(&[1]), &NONE));
        assert_eq!(active(&sessions, key), [1, 2]);
    }

    #[test]
    fn what_has_records_or_fails_goes_behind_the_others_and_an_error_is_told_again() {
        let mut sessions = FetchSessionCache::default();
        let key = create(&mut sessions, 0, &[0, 1, 2]).expect("room");
        let session = sessions.get_mut(key).unwrap();
        session.mark_sent(0, &seen(true, 5));
        session.mark_sent(1, &PartitionReadState { must_be_sent: true, ..seen(false, -1) });
        assert_eq!(active(&sessions, key), [2, 0, 1]);
        let entry = sessions.get(key).unwrap().entry(1).unwrap();
        assert!(entry.has_changed(&seen(false, 0)), "the error is gone");
    }

    #[test]
    fn forgotten_partitions_leave_and_an_empty_session_is_over() {
        let mut sessions = FetchSessionCache::new(10, bytes(1, 4));
        let key = create(&mut sessions, 0, &[0, 1]).expect("room");
        let topic = TopicNameOrId::Id(Uuid([1; 16]));
        let gone = [(topic.clone(), 0), (topic.clone(), 7), (TopicNameOrId::Name("t".into()), 1)];
        assert!(sessions.update(key, 0, &asked(&[2]), &gone));
        assert_eq!((active(&sessions, key), sessions.bytes), (vec![1, 2], bytes(1, 3)));
        assert!(!sessions.update(key, 0, &[], &[(topic.clone(), 1), (topic, 2)]));
        assert_eq!((sessions.count(), sessions.bytes), (0, 0));
        // Beyond the bound there is no session.
        assert_eq!(create(&mut sessions, 0, &[0, 1, 2, 3, 4]), None);
        let key = create(&mut sessions, 0, &[0, 1]).expect("room");
        assert!(!sessions.update(key, 0, &asked(&[2, 3, 4]), &NONE));
        assert_eq!((sessions.count(), sessions.bytes), (0, 0));
    }

    #[test]
    fn the_stale_and_then_the_small_make_room() {
        let mut sessions = FetchSessionCache::new(2, usize::MAX);
        let small = create(&mut sessions, 0, &[0]).expect("room");
        let large = create(&mut sessions, 0, &[0, 1, 2]).expect("room");
        // Both are young, then both are old and in use: only a larger one gets in.
        assert_eq!(create(&mut sessions, EVICT_AFTER_MS, &[0, 1]), None);
        let later = EVICT_AFTER_MS + 1;
        for key in [small, large] {
            assert!(sessions.update(key, later, &[], &NONE));
        }
        assert_eq!(create(&mut sessions, later, &[0]), None);
        let larger = create(&mut sessions, later, &[0, 1]).expect("the small one goes");
        assert!(sessions.get(small).is_none() && sessions.get(large).is_some());
        // One that nobody uses goes for anybody, and for room.
        assert!(sessions.update(larger, later + 1, &[], &NONE));
        assert!(create(&mut sessions, 2 * later, &[]).is_some());
        assert!(sessions.get(large).is_none() && sessions.get(larger).is_some());
        let mut sessions = FetchSessionCache::new(9, bytes(2, 4));
        let a = create(&mut sessions, 0, &[0, 1]);
        let b = create(&mut sessions, 9, &[0, 1]);
        assert_eq!(create(&mut sessions, EVICT_AFTER_MS, &[0]), None);
        assert_eq!(create(&mut sessions, 9 * EVICT_AFTER_MS, &[0, 1, 2, 3, 4, 5]), None);
        let c = create(&mut sessions, EVICT_AFTER_MS + 1, &[0]).expect("the oldest goes");
        assert!(sessions.get(a.unwrap()).is_none() && sessions.get(b.unwrap()).is_some());
        assert!(sessions.update(c, 2 * EVICT_AFTER_MS, &asked(&[1, 2, 3]), &NONE), "so does b");
        assert_eq!((sessions.count(), sessions.bytes), (1, bytes(1, 4)));
    }

    #[test]
    fn forgotten_partitions_and_long_names_hold_no_uncounted_memory() {
        let mut sessions = FetchSessionCache::new(9, bytes(2, 1500));
        let many = Vec::from_iter(0..1000);
        let key = create(&mut sessions, 0, &many).expect("room");
        let topic = TopicNameOrId::Id(Uuid([1; 16]));
        let forgotten: Vec<_> = (1..1000).map(|index| (topic.clone(), index)).collect();
        assert!(sessions.update(key, 0, &[], &forgotten));
        assert!(sessions.get(key).unwrap().topics[&topic].places.capacity() < 32);
        assert_eq!(create(&mut sessions, 0, &many), None);
        let mut long = asked(&[0]);
        long[0].1 = Arc::new(TopicName { name: "x".repeat(250).into(), id: Uuid::ZERO });
        assert!(!sessions.update(key, 0, &long, &NONE));
    }

    #[test]
    fn a_follower_evicts_a_consumer_but_not_the_reverse() {
        let mut sessions = FetchSessionCache::new(1, usize::MAX);
        let follower = SessionOwner { is_follower: true, ..CONSUMER };
        create(&mut sessions, 0, &[0, 1]).expect("room");
        let key =
            sessions.create(0, &mut counter(), ShardId(0), 1, follower, asked(&[0])).expect("room");
        assert!(sessions.update(key, 2 * EVICT_AFTER_MS, &[], &NONE));
        assert_eq!(create(&mut sessions, 2 * EVICT_AFTER_MS, &[0, 1]), None);
    }

    #[test]
    fn ids_tell_shards_apart() {
        let mut sessions = FetchSessionCache::default();
        for draw in [0, 1, u32::MAX, i32::MAX as u32] {
            let mut draws = [draw, 77].into_iter();
            let mut draw = || draws.next().expect("two are enough");
            let key =
                sessions.create(0, &mut draw, ShardId(2), 3, CONSUMER, asked(&[0])).expect("room");
            let id = sessions.get(key).unwrap().id();
            assert!(id > 0 && id % 3 == 2, "{id}");
        }
    }
}
