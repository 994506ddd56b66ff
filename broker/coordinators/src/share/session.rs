//! Share sessions (KIP-932). A session holds the partitions from which one member fetches at this
//! broker, and an epoch that puts the member's requests in order.
//!
//! A client may use its session on any of its connections, so all shards share the table. A shard
//! keeps the sessions that its own connections have opened, and finds those without the table's
//! lock.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringlog_metadata::TopicPartition;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::share_acknowledge::SESSION_OPEN;

use super::partition::AcquisitionLockHolder;

/// The memory of an empty session without its group's id, and of each partition in it, in bytes.
const SESSION_BYTES: usize = 1 << 10;
const PARTITION_BYTES: usize = 48;

/// Counts the memory of one session until it is dropped.
pub trait SessionMemory: std::fmt::Debug + Send {
    /// Changes the counted bytes. Returns false, and changes nothing, if they may not grow so far.
    fn try_set(&mut self, bytes: usize) -> bool;
}

/// One share session.
#[derive(Debug)]
pub struct ShareSession {
    /// The group id.
    pub group: Arc<str>,
    /// The member, and the number of this session.
    pub holder: AcquisitionLockHolder,
    /// The client that has opened the session, and to which its memory is charged.
    pub client: Arc<str>,
    /// `None` once the session is closed.
    state: Mutex<Option<ShareSessionState>>,
}

#[derive(Debug)]
struct ShareSessionState {
    /// The epoch that the next request must have.
    epoch: i32,
    partitions: BTreeSet<TopicPartition>,
    fetches: SessionFetches,
    memory: Box<dyn SessionMemory>,
}

/// The requests of a session that have asked for records.
#[derive(Clone, Copy, Debug, Default)]
pub struct SessionFetches {
    /// How many there were.
    pub count: u64,
    /// When the last one began, on the steady clock, in milliseconds.
    pub last_ms: Option<i64>,
}

/// How a request changes the partitions of its session.
#[derive(Clone, Copy, Debug, Default)]
pub struct SessionUpdate<'a> {
    /// The partitions that the request names.
    pub named: &'a [TopicPartition],
    /// The partitions that leave the session, even if they are named too.
    pub forgotten: &'a [TopicPartition],
    /// The most partitions that the session may have afterwards.
    pub partitions_max: usize,
}

/// The partitions of a session after a [`SessionUpdate`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UpdatedPartitions {
    /// All of them, in ascending order.
    pub all: Vec<TopicPartition>,
    /// Those that the update has added.
    pub added: Vec<TopicPartition>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ShareSession {
    /// Whether this is the open session of that member.
    pub fn is_of(&self, group: &str, member: &str) -> bool {
        *self.holder.member == *member && *self.group == *group && self.is_open()
    }

    /// Whether the session was neither closed nor replaced.
    pub fn is_open(&self) -> bool {
        lock(&self.state).is_some()
    }

    /// Notes a request for records, and returns what is known of the earlier ones.
    pub fn note_fetch(&self, now_ms: i64) -> SessionFetches {
        lock(&self.state).as_mut().map_or_else(
            SessionFetches::default,
            |ShareSessionState { fetches, .. }| {
                let next = SessionFetches { count: fetches.count + 1, last_ms: Some(now_ms) };
                std::mem::replace(fetches, next)
            },
        )
    }

    /// Takes the request with this epoch. Without an `update`, the result lists no partitions.
    ///
    /// # Errors
    /// SHARE_SESSION_NOT_FOUND if the session is closed, INVALID_SHARE_SESSION_EPOCH for another
    /// epoch than the next, and SHARE_SESSION_LIMIT_REACHED for too many partitions or bytes.
    pub fn advance(
        &self,
        epoch: i32,
        update: Option<SessionUpdate<'_>>,
    ) -> Result<UpdatedPartitions, ErrorCode> {
        let mut state = lock(&self.state);
        let state = state.as_mut().ok_or(ErrorCode::ShareSessionNotFound)?;
        if epoch != state.epoch {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        let mut updated = UpdatedPartitions::default();
        if let Some(SessionUpdate { named, forgotten, partitions_max }) = update {
            let is_new =
                |topic_partition: &&TopicPartition| !state.partitions.contains(topic_partition);
            updated.added = named.iter().filter(is_new).copied().collect();
            let count = state.partitions.len() + updated.added.len();
            let bytes = SESSION_BYTES + self.group.len() + count * PARTITION_BYTES;
            let has_too_many = !updated.added.is_empty() && count > partitions_max;
            if has_too_many || !state.memory.try_set(bytes) {
                return Err(ErrorCode::ShareSessionLimitReached);
            }
            state.partitions.extend(&updated.added);
            for topic_partition in forgotten {
                state.partitions.remove(topic_partition);
            }
            updated.added.retain(|topic_partition| state.partitions.contains(topic_partition));
            updated.all = state.partitions.iter().copied().collect();
        }
        state.epoch = epoch.checked_add(1).unwrap_or(1);
        Ok(updated)
    }
}

/// The share sessions of a broker.
#[derive(Debug, Default)]
pub struct ShareSessions(Mutex<SessionTable>);

#[derive(Debug, Default)]
struct SessionTable {
    by_member: BTreeMap<(Arc<str>, Arc<str>), Arc<ShareSession>>,
    /// How many sessions were ever opened.
    opened: u64,
}

impl ShareSessions {
    /// Opens a session that expects [`SESSION_OPEN`]. It replaces the member's earlier session,
    /// whose records stay locked.
    ///
    /// # Errors
    /// SHARE_SESSION_LIMIT_REACHED if there are `sessions_max` other sessions.
    pub fn open(
        &self,
        group: &str,
        member: &str,
        sessions_max: usize,
        client: Arc<str>,
        memory: Box<dyn SessionMemory>,
    ) -> Result<Arc<ShareSession>, ErrorCode> {
        let mut table = lock(&self.0);
        let key = (Arc::from(group), Arc::from(member));
        if let Some(earlier) = table.by_member.remove(&key) {
            *lock(&earlier.state) = None;
        }
        if table.by_member.len() >= sessions_max {
            return Err(ErrorCode::ShareSessionLimitReached);
        }
        table.opened += 1;
        let session = Arc::new(ShareSession {
            group: Arc::clone(&key.0),
            holder: AcquisitionLockHolder { member: Arc::clone(&key.1), session: table.opened },
            client,
            state: Mutex::new(Some(ShareSessionState {
                epoch: SESSION_OPEN,
                partitions: BTreeSet::new(),
                fetches: SessionFetches::default(),
                memory,
            })),
        });
        table.by_member.insert(key, Arc::clone(&session));
        Ok(session)
    }

    /// The open session of a member.
    pub fn find(&self, group: &str, member: &str) -> Option<Arc<ShareSession>> {
        lock(&self.0).by_member.get(&(group.into(), member.into())).cloned()
    }

    /// Closes a session, and returns its partitions. A session that is closed already has none.
    pub fn close(&self, session: &ShareSession) -> BTreeSet<TopicPartition> {
        let mut table = lock(&self.0);
        let Some(state) = lock(&session.state).take() else { return BTreeSet::new() };
        table.by_member.remove(&(Arc::clone(&session.group), Arc::clone(&session.holder.member)));
        state.partitions
    }

    /// The number of open sessions.
    pub fn count(&self) -> usize {
        lock(&self.0).by_member.len()
    }
}

#[cfg(test)]
mod tests {
    use ringlog_wire::Uuid;

    use super::*;

    #[derive(Debug)]
    struct Unlimited;

    impl SessionMemory for Unlimited {
        fn try_set(&mut self, _: usize) -> bool {
            true
        }
    }

    fn open(sessions: &ShareSessions, member: &str) -> Result<Arc<ShareSession>, ErrorCode> {
        sessions.open("g", member, 1, "client".into(), Box::new(Unlimited))
    }

    fn of(index: i32) -> TopicPartition {
        TopicPartition { topic: Uuid([1; 16]), index }
    }

    #[test]
    fn a_session_takes_its_requests_in_order() {
        let session = open(&ShareSessions::default(), "m").unwrap();
        let update = |named, forgotten| Some(SessionUpdate { named, forgotten, partitions_max: 3 });
        let first = [of(1), of(0)];
        let second = [of(1), of(2)];
        assert_eq!(session.advance(0, update(&first, &[])).unwrap().all, [of(0), of(1)]);
        assert_eq!(session.advance(0, None), Err(ErrorCode::InvalidShareSessionEpoch));
        let updated = session.advance(1, update(&second, &first[1..])).unwrap();
        assert_eq!((updated.all, updated.added), (second.to_vec(), vec![of(2)]));
        let too_many = [of(7), of(8)];
        let refused = session.advance(2, update(&too_many, &[]));
        assert_eq!(refused, Err(ErrorCode::ShareSessionLimitReached));
        assert_eq!(session.advance(2, None), Ok(UpdatedPartitions::default()));
    }

    #[test]
    fn closing_a_replaced_session_leaves_its_successor_alone() {
        let sessions = ShareSessions::default();
        let [old, new] = [(); 2].map(|()| open(&sessions, "m").unwrap());
        assert!(old.holder.session < new.holder.session);
        assert_eq!(old.advance(0, None), Err(ErrorCode::ShareSessionNotFound));
        assert_eq!(open(&sessions, "other").err(), Some(ErrorCode::ShareSessionLimitReached));
        sessions.close(&old);
        assert!(sessions.find("g", "m").is_some_and(|found| Arc::ptr_eq(&found, &new)));
        sessions.close(&new);
        assert_eq!(sessions.count(), 0);
    }
}
