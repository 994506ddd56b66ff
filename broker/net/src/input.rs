//! Backpressure on the memory that a shard's connections hold for unhandled request bytes.
//!
//! A client is charged for the bytes that have arrived, and nothing is reserved for the rest. A
//! connection goes on receiving while its client's [`FairShare`] leaves [enough room](room_needed)
//! for its request. A request needs less room the smaller and the more complete it is. So large
//! requests stop first, and begun ones end before new ones fill the memory.
//!
//! Waiting requests of a similar size take turns at an *overdraft*, with which one of them is
//! completed outside the limit. That prevents deadlock, and no request waits for a much larger one.
//! *Oversized* requests would never find room, and all share one overdraft.
//!
//! Load alone never closes a connection. The broker closes one only if it sends slowly while others
//! wait for its memory. A connection that has not logged in never waits: it is closed.
//!
//! A broker's shards and the controller listener apply these rules alike.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ringlog_metadata::fair_share::FairShare;
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_metrics::waits::{ClientIdentity, WaitQueue, WaitingRequests};
use ringlog_shard::buf::Slice;
use ringlog_shard::{ConnId, Reactor};
use rustc_hash::FxHashMap;

use crate::session::{ClientSession, InputProgress, StallReason};

/// A connection that holds at most this many bytes of input is never paused.
pub const INPUT_SMALL: usize = 16 << 10;
/// When the memory is full, this many equal requests still go on, if they fit into a quarter of it.
const PARALLEL_REQUESTS: usize = 8;
/// A client that sends fewer bytes of an incomplete request per second counts as slow.
const SLOW_BYTES: usize = 16 << 10;
/// An oversized request is slow if it would take more seconds than this. By default, its client
/// would have given up by then.
const OVERSIZED_SECONDS: usize = 60;
/// A client's rate is measured over this many seconds.
const SLOW_TICKS: u32 = 5;
/// The [`size_class`] of all oversized requests.
const OVERSIZED: u32 = u32::MAX;
/// Slow clients are disconnected once another connection has waited this long for memory.
const LONG_WAIT: Duration = Duration::from_secs(1);

/// The memory of a shard's unfinished requests.
#[derive(Debug, Default)]
pub struct RequestMemory {
    /// Bytes that sessions hold.
    pub bytes: usize,
    /// The number of requests whose records have a separate receive chunk.
    pub receive_chunks: usize,
    /// The sum of the sessions' [charges](ClientSession::charge).
    by_client: FairShare<ClientIdentity>,
    /// The first [`INPUT_SMALL`] bytes of each charge. A connection receives that much before it
    /// can be paused, so those bytes count against its own client, and not against the others.
    unavoidable_bytes: usize,
    /// By their [`size_class`]. [`RequestMemory::admit`] removes the empty classes.
    paused: BTreeMap<u32, PausedConnections>,
    /// No waiting connection has room while at most this many bytes are free.
    too_few_bytes: usize,
}

/// The connections that wait, and the one that has their overdraft.
#[derive(Debug, Default)]
struct PausedConnections {
    /// A request that is paused again keeps its place, by [`ClientSession::paused_at`].
    waiting: WaitQueue<(Instant, ConnId)>,
    overdraft: Option<ConnId>,
}

/// The limit for the charged bytes, and what counts against it beside them.
#[derive(Clone, Copy)]
pub struct InputLimit {
    /// The limit in bytes.
    pub bytes: usize,
    /// The bytes that have arrived for connections that are paused.
    pub stashed: usize,
}

type Sessions = FxHashMap<ConnId, ClientSession<Slice>>;

/// The spare bytes without which a connection has to wait, or `None` if its request is oversized.
fn room_needed(session: &ClientSession<Slice>, limit: InputLimit) -> Option<usize> {
    let size = session.input_bytes() + session.missing_bytes();
    let parallel = (limit.bytes / 4 / size.max(1)).min(PARALLEL_REQUESTS);
    (parallel > 0).then_some(parallel * (size + session.missing_bytes()))
}

/// Whether a connection may go on while `free` bytes are left. The only request of a client needs
/// half the room, so that clients with many connections stop first.
fn has_room(
    by_client: &FairShare<ClientIdentity>,
    session: &ClientSession<Slice>,
    limit: InputLimit,
    free: usize,
) -> bool {
    let client = session.client();
    let is_only = by_client.held_by(&client) <= session.input_bytes();
    let spare = by_client.spare_for(&client, free) * if is_only { 2 } else { 1 };
    room_needed(session, limit).is_some_and(|room| room <= spare)
}

/// The sizes of each class are 4 times those of the one before. So apart from the oversized
/// request, the overdrafts together take little more than half of the limit.
fn size_class(session: &ClientSession<Slice>, limit: InputLimit) -> u32 {
    let size = session.input_bytes() + session.missing_bytes();
    room_needed(session, limit).map_or(OVERSIZED, |_| size.max(1).ilog(4))
}

impl RequestMemory {
    /// Asserts that the sums are those of the sessions. This visits every session, so it is for
    /// the simulators.
    pub fn check_invariants(&self, sessions: &Sessions) {
        let sum = |part: fn(&_) -> usize| sessions.values().map(part).sum::<usize>();
        assert_eq!(self.bytes, sum(ClientSession::input_bytes), "all input is counted");
        assert_eq!(self.receive_chunks, sum(|it| it.pooled.iter().len()), "all chunks are counted");
        let charged = sum(|it| it.charge.as_ref().map_or(0, |(_, bytes)| *bytes));
        assert_eq!(self.by_client.total(), charged, "all charges are counted");
    }

    /// Counts a change of a connection's input from `before` bytes.
    pub fn count(&mut self, conn: ConnId, session: &mut ClientSession<Slice>, before: usize) {
        self.bytes = self.bytes + session.input_bytes() - before;
        self.discharge(session);
        if session.input_bytes() > INPUT_SMALL && !self.has_overdraft(conn) {
            let bytes = session.input_bytes() - INPUT_SMALL;
            self.by_client.add(&session.client(), bytes);
            self.unavoidable_bytes += bytes.min(INPUT_SMALL);
            session.charge = Some((session.client(), bytes));
        }
    }

    fn discharge(&mut self, session: &mut ClientSession<Slice>) {
        if let Some((client, bytes)) = session.charge.take() {
            self.by_client.remove(&client, bytes);
            self.unavoidable_bytes -= bytes.min(INPUT_SMALL);
        }
    }

    fn free(&self, limit: InputLimit) -> usize {
        limit.bytes.saturating_sub(self.by_client.total() - self.unavoidable_bytes + limit.stashed)
    }

    fn has_overdraft(&self, conn: ConnId) -> bool {
        self.paused.values().any(|it| it.overdraft == Some(conn))
    }

    /// Whether any connection waits.
    pub fn has_waiting(&self) -> bool {
        self.paused.values().any(|it| !it.waiting.is_empty())
    }

    /// Whether a connection whose input has grown must be paused.
    pub fn must_wait(
        &self,
        conn: ConnId,
        session: &ClientSession<Slice>,
        limit: InputLimit,
    ) -> bool {
        let is_exempt = self.has_overdraft(conn) || session.stalled.is_some() || session.closing;
        session.input_bytes() > INPUT_SMALL
            && !is_exempt
            && !has_room(&self.by_client, session, limit, self.free(limit))
    }

    /// Lets a paused connection wait for room.
    pub fn queue(
        &mut self,
        now: Instant,
        conn: ConnId,
        session: &mut ClientSession<Slice>,
        limit: InputLimit,
    ) {
        let since = *session.paused_at.get_or_insert(now);
        let paused = self.paused.entry(size_class(session, limit)).or_default();
        paused.waiting.insert(now, session.client(), (since, conn));
        self.too_few_bytes = 0;
    }

    /// The connections that wait, for `/health` and `/metrics`.
    pub fn waits(
        &self,
        now: Instant,
        sessions: &Sessions,
    ) -> impl Iterator<Item = WaitingRequests> {
        self.paused.iter().filter_map(move |(class, paused)| {
            let (reason, holder) = if *class == OVERSIZED {
                let holder = paused.overdraft.map(|conn| sessions[&conn].client());
                (ExhaustedResource::OversizedRequest, holder)
            } else {
                (ExhaustedResource::RequestMemory, self.by_client.largest().map(|it| it.0.clone()))
            };
            Some(paused.waiting.describe(now, reason)?.held_by(holder))
        })
    }

    /// A request of `conn` has been handled.
    #[inline]
    pub fn handled(&mut self, conn: ConnId) {
        for paused in self.paused.values_mut() {
            paused.overdraft.take_if(|it| *it == conn);
        }
    }

    /// Releases the input accounting of a closed connection.
    pub fn left(&mut self, conn: ConnId, session: &mut ClientSession<Slice>) {
        self.bytes -= session.input_bytes();
        self.receive_chunks -= usize::from(session.pooled.is_some());
        self.discharge(session);
        self.handled(conn);
        let Some(since) = session.paused_at else { return };
        for paused in self.paused.values_mut() {
            paused.waiting.remove(&session.client(), (since, conn));
        }
    }

    /// Throttles receives from when 1/4 of the memory is in use until only 1/8 is.
    pub fn throttle<M: Send + 'static>(&self, reactor: &mut Reactor<M>, limit: InputLimit) {
        let used = self.by_client.total() + limit.stashed;
        if used > limit.bytes / 4 || used <= limit.bytes / 8 {
            reactor.throttle_receives(used > limit.bytes / 4);
        }
    }

    /// Takes the waiting connections that may go on. The caller resumes them.
    pub fn admit(&mut self, now: Instant, sessions: &Sessions, limit: InputLimit) -> Vec<ConnId> {
        let mut admitted = Vec::new();
        let mut free = self.free(limit);
        let may_have_room = free > self.too_few_bytes;
        self.paused.retain(|_, paused| {
            if may_have_room {
                let taken = paused.waiting.take_if(now, |(_, conn)| {
                    let Some(session) = sessions.get(&conn) else { return true };
                    let has_room = has_room(&self.by_client, session, limit, free);
                    // Otherwise all would go on at once, and none would get far.
                    if has_room {
                        free = free.saturating_sub(session.missing_bytes());
                    }
                    has_room
                });
                admitted.extend(taken.into_iter().map(|(_, conn)| conn));
            }
            if paused.overdraft.is_none() {
                let next = paused.waiting.pop(now).map(|(_, conn)| conn);
                paused.overdraft = next.filter(|it| sessions.contains_key(it));
                admitted.extend(paused.overdraft);
            }
            paused.overdraft.is_some() || !paused.waiting.is_empty()
        });
        self.too_few_bytes = free;
        admitted
    }

    /// The connections that send a request slowly, and so keep others waiting: those that have an
    /// overdraft, and those of the client that holds most. To be called every second.
    pub fn slow_writers(&self, now: Instant, sessions: &mut Sessions) -> Vec<ConnId> {
        let has_waited = |paused: &PausedConnections| paused.waiting.longest(now) >= LONG_WAIT;
        let is_short = self.paused.range(..OVERSIZED).any(|(_, paused)| has_waited(paused));
        let largest = self.by_client.largest().map(|(client, _)| client);
        let mut slow = Vec::new();
        for (conn, session) in sessions {
            let bytes = session.input_bytes();
            let overdraft = self.paused.iter().find(|(_, it)| it.overdraft == Some(*conn));
            // A client can also keep an overdraft behind responses that it does not read.
            let keeps_overdraft =
                overdraft.is_some() && session.stalled == Some(StallReason::Responses);
            let is_up_to_client = session.stalled.is_none() || keeps_overdraft;
            let rate = match overdraft {
                Some((&OVERSIZED, _)) => (bytes + session.missing_bytes()) / OVERSIZED_SECONDS,
                _ => 0,
            };
            let expected = SLOW_TICKS as usize * rate.max(SLOW_BYTES);
            let seen = &mut session.input_seen;
            seen.slow_ticks += 1;
            if !is_up_to_client || bytes <= INPUT_SMALL || bytes >= seen.bytes + expected {
                *seen = InputProgress { bytes, slow_ticks: 0 };
            }
            let is_in_the_way = match (overdraft, &session.charge) {
                (Some((_, paused)), _) => has_waited(paused),
                (None, Some((client, _))) => is_short && Some(client) == largest,
                (None, None) => false,
            };
            if seen.slow_ticks >= SLOW_TICKS && is_in_the_way {
                slow.push(*conn);
            }
        }
        slow
    }
}
