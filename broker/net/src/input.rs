//! Backpressure on the memory that a shard's connections hold for unhandled request bytes.
//!
//! Invariants: above the budget, each receive is limited to a small buffer, and a connection that
//! holds more than [`INPUT_SMALL`] is paused. Paused connections resume in turn, each until its
//! request is complete, as long as their missing bytes fit into twice the budget. A further budget
//! is kept for one connection of each client. So a client whose complete requests wait for their
//! topic does not hold up the others. One connection always resumes, which prevents deadlock.
//!
//! A request that is larger than the budget is *oversized*. Such requests are received one at a
//! time and outside the budget, so they do not hold up the others.
//!
//! Load alone never closes a connection. The broker closes one only if it sends slowly while others
//! wait for its memory. A connection that has not logged in never waits: it is closed.
//!
//! A broker's shards and the controller listener apply these rules alike.

use std::time::{Duration, Instant};

use ringlog_metadata::fair_share::FairShare;
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_metrics::waits::{ClientIdentity, WaitQueue, WaitingRequests};
use ringlog_shard::buf::Slice;
use ringlog_shard::{ConnId, Reactor};
use rustc_hash::FxHashMap;

use crate::session::{ClientSession, StallReason};

/// A connection that holds at most this many bytes of input is never paused for the budget.
pub const INPUT_SMALL: usize = 16 << 10;
/// A client that sends fewer bytes of an incomplete request per second counts as slow.
const SLOW_BYTES: usize = 16 << 10;
/// An oversized request is slow if it would take more seconds than this. By default, its client
/// would have given up by then.
const OVERSIZED_SECONDS: usize = 60;
/// The consecutive slow seconds after which a client is disconnected.
const SLOW_TICKS: u32 = 5;
/// Slow clients are disconnected once another connection has waited this long for memory.
const LONG_WAIT: Duration = Duration::from_secs(1);

/// The memory of a shard's unfinished requests.
#[derive(Debug, Default)]
pub struct RequestMemory {
    /// Bytes that sessions hold.
    pub bytes: usize,
    /// Connections that wait for room.
    waiting: WaitQueue<ConnId>,
    /// The connection whose oversized request is being received or handled.
    oversized: Option<ConnId>,
    /// The other connections that have begun an oversized request.
    waiting_oversized: WaitQueue<ConnId>,
    /// The number of requests whose records have a separate receive chunk.
    pub receive_chunks: usize,
    /// Bytes reserved for resumed connections to complete their requests.
    reserved: FairShare<ClientIdentity>,
}

type Sessions = FxHashMap<ConnId, ClientSession<Slice>>;

fn is_oversized(session: &ClientSession<Slice>, budget: usize) -> bool {
    session.input_bytes() + session.missing_bytes() > budget
}

/// In these methods, `stashed` bytes have arrived for connections that are paused.
impl RequestMemory {
    /// Whether any connection has memory reserved to complete its request.
    pub fn has_reservations(&self) -> bool {
        self.reserved.total() > 0 || self.oversized.is_some()
    }

    /// Asserts that the sums are those of the sessions. This visits every session, so it is for
    /// the simulators.
    pub fn check_invariants(&self, sessions: &Sessions) {
        let sum = |part: fn(&_) -> usize| sessions.values().map(part).sum::<usize>();
        assert_eq!(self.bytes, sum(ClientSession::input_bytes), "all input is counted");
        assert_eq!(self.receive_chunks, sum(|it| it.pooled.iter().len()), "all chunks are counted");
        assert_eq!(self.reserved.total(), sum(|it| it.reserved), "all reservations are counted");
    }

    /// The bytes that count against the budget.
    fn held(&self, sessions: &Sessions, stashed: usize) -> usize {
        let oversized = self.oversized.and_then(|conn| sessions.get(&conn));
        self.bytes + stashed - oversized.map_or(0, ClientSession::input_bytes)
    }

    /// Whether a connection whose input has grown must be paused.
    pub fn must_wait(
        &self,
        sessions: &Sessions,
        conn: ConnId,
        stashed: usize,
        budget: usize,
    ) -> bool {
        let session = &sessions[&conn];
        let has_turn = session.reserved > 0 || self.oversized == Some(conn);
        let is_exempt = has_turn || session.stalled.is_some() || session.closing;
        session.input_bytes() > INPUT_SMALL
            && !is_exempt
            && (self.held(sessions, stashed) > budget || is_oversized(session, budget))
    }

    /// Lets a paused connection wait for its turn.
    pub fn queue(
        &mut self,
        now: Instant,
        conn: ConnId,
        session: &ClientSession<Slice>,
        budget: usize,
    ) {
        if is_oversized(session, budget) {
            self.waiting_oversized.push(now, session.client(), conn)
        } else {
            self.waiting.push(now, session.client(), conn)
        }
    }

    /// Whether any connection waits.
    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty() || !self.waiting_oversized.is_empty()
    }

    /// The connections that wait, for `/health` and `/metrics`.
    pub fn waits(&self, now: Instant) -> impl Iterator<Item = WaitingRequests> {
        let ordinary = self.waiting.describe(now, ExhaustedResource::RequestMemory);
        ordinary
            .into_iter()
            .chain(self.waiting_oversized.describe(now, ExhaustedResource::OversizedRequest))
    }

    /// Releases the memory that was reserved for a request that has been handled.
    pub fn handled(&mut self, conn: ConnId, session: &mut ClientSession<Slice>) {
        self.end_turn(conn, session);
        session.reserved = 0;
    }

    fn end_turn(&mut self, conn: ConnId, session: &ClientSession<Slice>) {
        self.oversized.take_if(|it| *it == conn);
        self.reserved.remove(&session.client(), session.reserved);
    }

    /// Releases the input accounting of a closed connection.
    pub fn left(&mut self, conn: ConnId, session: &ClientSession<Slice>) {
        self.bytes -= session.input_bytes();
        self.receive_chunks -= usize::from(session.pooled.is_some());
        self.end_turn(conn, session);
        self.waiting.remove(&session.client(), conn);
        self.waiting_oversized.remove(&session.client(), conn);
    }

    /// Throttles receives from when the budget is exceeded until half of it is free again.
    pub fn throttle<M: Send + 'static>(
        &self,
        reactor: &mut Reactor<M>,
        sessions: &Sessions,
        budget: usize,
    ) {
        let held = self.held(sessions, reactor.stashed_bytes());
        if held > budget || held <= budget / 2 {
            reactor.throttle_receives(held > budget);
        }
    }

    /// Reserves room for the next connection that waits, if there is room. The caller resumes it.
    pub fn admit_next(
        &mut self,
        now: Instant,
        sessions: &mut Sessions,
        stashed: usize,
        budget: usize,
    ) -> Option<ConnId> {
        if self.oversized.is_none()
            && let Some(conn) = self.waiting_oversized.pop(now)
        {
            self.oversized = sessions.contains_key(&conn).then_some(conn);
            return Some(conn);
        }
        // A client without a resumed connection goes first.
        let is_first = self.waiting.prefer(|client| self.reserved.held_by(client) == 0);
        let conn = self.waiting.front()?;
        let missing = sessions.get(&conn).map_or(0, ClientSession::missing_bytes);
        let reserved = self.reserved.total();
        let has_capacity = if is_first {
            reserved + missing <= 3 * budget
        } else {
            self.held(sessions, stashed) + reserved + missing <= 2 * budget
        };
        if reserved > 0 && !has_capacity {
            return None;
        }
        if let Some(session) = sessions.get_mut(&conn) {
            // At least 1, because a nonzero value marks a connection that has waited.
            session.reserved = missing.max(1);
            self.reserved.add(&session.client(), session.reserved);
        }
        self.waiting.pop(now)
    }

    /// The connections that send a request slowly, and so keep others waiting. To be called every
    /// second.
    pub fn slow_writers(
        &self,
        now: Instant,
        sessions: &mut Sessions,
        budget: usize,
    ) -> Vec<ConnId> {
        let mut slow = Vec::new();
        let mut slow_bytes = 0;
        for (conn, session) in sessions {
            let bytes = session.input_bytes();
            let is_oversized = self.oversized == Some(*conn);
            // A client can also keep its turn behind a long fetch, or behind unread responses.
            let keeps_turn = (session.reserved > 0 || is_oversized)
                && session.stalled == Some(StallReason::Responses)
                && (session.is_held() || !session.is_saturated());
            let is_up_to_client = session.stalled.is_none() || keeps_turn;
            let expected = if is_oversized {
                SLOW_BYTES.max((bytes + session.missing_bytes()) / OVERSIZED_SECONDS)
            } else {
                SLOW_BYTES
            };
            let seen = &mut session.input_seen;
            let is_slow = is_up_to_client
                && bytes > INPUT_SMALL
                && (seen.bytes..seen.bytes + expected).contains(&bytes);
            seen.slow_ticks = if is_slow { seen.slow_ticks + 1 } else { 0 };
            seen.bytes = bytes;
            if seen.slow_ticks >= SLOW_TICKS {
                slow.push(*conn);
                slow_bytes += bytes + session.reserved;
            }
        }
        let are_in_the_way = !self.waiting.is_empty()
            && (slow_bytes > budget / 2 || self.waiting.longest(now) >= LONG_WAIT);
        slow.retain(|conn| {
            if self.oversized == Some(*conn) {
                !self.waiting_oversized.is_empty()
            } else {
                are_in_the_way
            }
        });
        slow
    }
}
