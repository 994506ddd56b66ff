//! A client's side of an incremental fetch session (KIP-227). A request names only the partitions
//! whose position has changed, so idle partitions cost nothing.

use std::collections::BTreeMap;

use ringlog_wire::api::fetch::next_session_epoch;

/// What a Fetch request has to say about its session.
#[derive(Debug, PartialEq, Eq)]
pub struct SessionRequest<K, P> {
    /// The request's `session_id`.
    pub id: i32,
    /// The request's `session_epoch`.
    pub epoch: i32,
    /// The partitions that the request names, in this order.
    pub named: Vec<(K, P)>,
    /// The partitions that leave the session.
    pub forgotten: Vec<K>,
}

/// The positions that one broker knows of this client. `K` is a partition, and `P` a position.
#[derive(Debug)]
pub struct FetchSession<K, P> {
    id: i32,
    /// The session epoch of the next request. Epoch 0 asks for a new session and closes the session
    /// `id`.
    epoch: i32,
    positions: BTreeMap<K, P>,
    /// The number of full requests so far. Each starts at a different partition, so that no
    /// partition starves if the broker has no room for a session.
    full_requests: usize,
}

impl<K, P> Default for FetchSession<K, P> {
    fn default() -> FetchSession<K, P> {
        FetchSession { id: 0, epoch: 0, positions: BTreeMap::new(), full_requests: 0 }
    }
}

impl<K: Copy + Ord, P: Copy + PartialEq> FetchSession<K, P> {
    /// The position that the last request has stated for a partition.
    pub fn position(&self, partition: K) -> Option<P> {
        self.positions.get(&partition).copied()
    }

    /// Whether it has no partition.
    pub fn is_empty(&self) -> bool {
        self.positions.is_empty()
    }

    /// Makes the next request from `changes`: new positions, or `None` for partitions to leave out
    /// from now on.
    pub fn request(
        &mut self,
        changes: impl IntoIterator<Item = (K, Option<P>)>,
    ) -> SessionRequest<K, P> {
        let changes = changes.into_iter();
        let mut named = Vec::with_capacity(changes.size_hint().0);
        let mut forgotten = Vec::new();
        for (partition, position) in changes {
            match position {
                Some(new) if self.positions.insert(partition, new) != position => {
                    named.push((partition, new));
                }
                None if self.positions.remove(&partition).is_some() => forgotten.push(partition),
                _ => {}
            }
        }
        if self.epoch == 0 {
            named = self.positions.iter().map(|(partition, at)| (*partition, *at)).collect();
            named.rotate_left(self.full_requests % self.positions.len().max(1));
            self.full_requests += 1;
            forgotten.clear();
        }
        SessionRequest { id: self.id, epoch: self.epoch, named, forgotten }
    }

    /// Drops a partition without telling the broker, so the caller has to [reset](Self::reset) the
    /// session before its next request. Returns whether the session had the partition.
    pub fn forget(&mut self, partition: K) -> bool {
        self.positions.remove(&partition).is_some()
    }

    /// Records a successful response. `session_id` is 0 if the broker has created no session.
    pub fn answered(&mut self, session_id: i32) {
        self.id = session_id;
        self.epoch = if session_id == 0 { 0 } else { next_session_epoch(self.epoch) };
    }

    /// Gives the session up after a failed request, and returns its partitions.
    pub fn reset(&mut self) -> impl Iterator<Item = K> + use<K, P> {
        self.epoch = 0;
        std::mem::take(&mut self.positions).into_keys()
    }
}
