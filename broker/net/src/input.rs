//! Backpressure on the memory that a shard's connections hold for unhandled request bytes.
//!
//! A client is charged for the bytes that have arrived, and nothing is reserved for the rest.
//! [`rule`] decides whether a connection goes on receiving, or in which [line](InputLine) it waits.
//! This file keeps the charges and the lines.
//!
//! Load alone never closes a connection. The broker closes one only if it sends slowly while others
//! wait for its memory. A connection that has not logged in never waits: it is closed.
//!
//! A paused connection cannot show whether its sender is still there, and a failed network leaves
//! many at once. So when one falls silent, the waiting ones of its client become
//! [doubtful](Pace::Doubtful). They get a deadline, and a line in which the newest goes first.
//!
//! A broker's shards and the controller listener apply these rules alike.

mod pace;
mod rule;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ringlog_metadata::fair_share::FairShare;
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_metrics::waits::{ClientIdentity, WaitQueue, WaitingRequests};
use ringlog_shard::buf::Slice;
use ringlog_shard::{ConnId, Reactor};
use rustc_hash::FxHashMap;

use self::pace::Pace;
pub use self::pace::PaceMeter;
use self::rule::InputFacts;
pub use self::rule::{INPUT_SMALL, InputLine, NextInput};
use crate::session::{ClientSession, InputProgress, StallReason};

/// A client that sends fewer bytes of an incomplete request per second is too slow.
const SLOW_BYTES: usize = 16 << 10;
/// An oversized request is too slow if it would take more seconds than this. By default, its
/// client would have given up by then.
const OVERSIZED_SECONDS: usize = 60;
/// A doubtful request is given up when it has waited for this long, for the same reason.
const DOUBTFUL_WAIT_MAX: Duration = Duration::from_secs(OVERSIZED_SECONDS as u64);
/// A client's rate is measured over this many seconds.
const SLOW_TICKS: u32 = 5;
/// Clients that are too slow are disconnected once another one has waited this long for memory.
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
    /// [`RequestMemory::admit`] removes the empty lines.
    paused: BTreeMap<InputLine, PausedConnections>,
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

/// The facts of a connection without an overdraft, whose request could begin.
fn facts_of(
    session: &ClientSession<Slice>,
    by_client: &FairShare<ClientIdentity>,
    free: usize,
    limit: InputLimit,
) -> InputFacts {
    InputFacts {
        arrived: session.input_bytes(),
        missing: session.missing_bytes(),
        pace: session.pace.pace(),
        can_begin: true,
        overdraft: None,
        held_by_client: by_client.held_by(&session.client()),
        free,
        limit: limit.bytes,
    }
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
        if session.input_bytes() > INPUT_SMALL && self.overdraft_of(conn).is_none() {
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

    /// The line whose overdraft `conn` has.
    fn overdraft_of(&self, conn: ConnId) -> Option<InputLine> {
        let mut lines = self.paused.iter();
        lines.find(|(_, paused)| paused.overdraft == Some(conn)).map(|(line, _)| *line)
    }

    /// Whether any connection waits.
    pub fn has_waiting(&self) -> bool {
        self.paused.values().any(|it| !it.waiting.is_empty())
    }

    /// Decides what a connection does next. Call it when its input has grown, and say whether its
    /// first request [can begin](InputFacts::can_begin). A connection that has to await memory is
    /// queued here, and the caller pauses it.
    pub fn review(
        &mut self,
        now: Instant,
        conn: ConnId,
        session: &mut ClientSession<Slice>,
        can_begin: bool,
        limit: InputLimit,
    ) -> NextInput {
        // Most receives end in the middle of a small request, for which nothing has to be decided.
        let is_small = session.input_bytes() + session.missing_bytes() <= INPUT_SMALL;
        if is_small || session.stalled.is_some() || session.closing {
            return NextInput::Receive;
        }
        session.pace.observe(now, session.missing_bytes());
        let facts = facts_of(session, &self.by_client, self.free(limit), limit);
        let next =
            InputFacts { can_begin, overdraft: self.overdraft_of(conn), ..facts }.next_input();
        if let NextInput::AwaitMemory(line) = next {
            // Without an overdraft, the connection is charged for its bytes.
            self.end_overdraft(conn);
            self.count(conn, session, session.input_bytes());
            session.pace.pause();
            let since = *session.paused_at.get_or_insert(now);
            self.paused.entry(line).or_default().waiting.insert(
                now,
                session.client(),
                (since, conn),
            );
            self.too_few_bytes = 0;
        }
        next
    }

    /// The connections that others wait for in a line of fast requests. They need a
    /// [review](RequestMemory::review) from time to time, because their clients may fall silent.
    pub fn awaited_as_fast(&self) -> Vec<ConnId> {
        let mut awaited = Vec::new();
        for (line, paused) in &self.paused {
            if matches!(line, InputLine::Fast(_)) && !paused.waiting.is_empty() {
                awaited.extend(paused.overdraft);
            }
        }
        awaited
    }

    /// The connections that wait, for `/health` and `/metrics`.
    pub fn waits(
        &self,
        now: Instant,
        sessions: &Sessions,
    ) -> impl Iterator<Item = WaitingRequests> {
        self.paused.iter().filter_map(move |(line, paused)| {
            let (reason, holder) = if *line == InputLine::Oversized {
                let holder = paused.overdraft.map(|conn| sessions[&conn].client());
                (ExhaustedResource::OversizedRequest, holder)
            } else {
                (ExhaustedResource::RequestMemory, self.by_client.largest().map(|it| it.0.clone()))
            };
            Some(paused.waiting.describe(now, reason)?.held_by(holder))
        })
    }

    /// Takes back the overdraft of `conn`, if it has one. Call it when a request has been handled.
    #[inline]
    pub fn end_overdraft(&mut self, conn: ConnId) {
        for paused in self.paused.values_mut() {
            paused.overdraft.take_if(|it| *it == conn);
        }
    }

    /// Releases the input accounting of a closed connection.
    pub fn left(&mut self, conn: ConnId, session: &mut ClientSession<Slice>) {
        self.bytes -= session.input_bytes();
        self.receive_chunks -= usize::from(session.pooled.is_some());
        self.discharge(session);
        self.end_overdraft(conn);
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
        self.paused.retain(|line, paused| {
            if may_have_room {
                let taken = paused.waiting.take_if(now, |(_, conn)| {
                    let Some(session) = sessions.get(&conn) else { return true };
                    let facts = facts_of(session, &self.by_client, free, limit);
                    let has_room = facts.next_input() == NextInput::Receive;
                    // Otherwise all would go on at once, and none would get far.
                    if has_room {
                        free = free.saturating_sub(session.missing_bytes());
                    }
                    has_room
                });
                admitted.extend(taken.into_iter().map(|(_, conn)| conn));
            }
            if paused.overdraft.is_none() {
                let next = match line {
                    // The later a request has begun, the likelier its sender is still there.
                    InputLine::Doubtful => paused.waiting.pop_newest(now),
                    _ => paused.waiting.pop(now),
                };
                let next = next.map(|(_, conn)| conn);
                paused.overdraft = next.filter(|it| sessions.contains_key(it));
                admitted.extend(paused.overdraft);
            }
            paused.overdraft.is_some() || !paused.waiting.is_empty()
        });
        self.too_few_bytes = free;
        admitted
    }

    /// The connections that send a request too slowly, and so keep others waiting: those that have
    /// an overdraft, those of the client that holds most, and the doubtful ones that have waited
    /// too long. To be called every second.
    pub fn slow_writers(&mut self, now: Instant, sessions: &mut Sessions) -> Vec<ConnId> {
        let has_waited = |paused: &PausedConnections| paused.waiting.longest(now) >= LONG_WAIT;
        let mut lines_with_room = self.paused.range(..InputLine::Oversized);
        let is_short = lines_with_room.any(|(_, paused)| has_waited(paused));
        let largest = self.by_client.largest().map(|(client, _)| client);
        let mut slow = Vec::new();
        let mut silent_clients = Vec::new();
        for (conn, session) in &mut *sessions {
            let bytes = session.input_bytes();
            let overdraft = self.paused.iter().find(|(_, it)| it.overdraft == Some(*conn));
            // A client can also keep an overdraft behind responses that it does not read.
            let keeps_overdraft =
                overdraft.is_some() && session.stalled == Some(StallReason::Responses);
            let is_up_to_client = session.stalled.is_none() || keeps_overdraft;
            let rate = match overdraft {
                Some((InputLine::Oversized, _)) => {
                    (bytes + session.missing_bytes()) / OVERSIZED_SECONDS
                }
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
                let is_silent = bytes == seen.bytes;
                if is_silent && !silent_clients.contains(&session.client()) {
                    silent_clients.push(session.client());
                }
            } else if session.pace.pace() == Pace::Doubtful
                && session.stalled == Some(StallReason::Input)
                && session.paused_at.is_some_and(|since| now - since >= DOUBTFUL_WAIT_MAX)
            {
                slow.push(*conn);
            }
        }
        if !silent_clients.is_empty() {
            self.doubt_waiting(now, sessions, &silent_clients);
        }
        slow
    }

    /// Moves the waiting connections of these clients out of the way of their new ones.
    fn doubt_waiting(&mut self, now: Instant, sessions: &mut Sessions, clients: &[ClientIdentity]) {
        let mut doubted = Vec::new();
        for (_, paused) in self.paused.range_mut(..InputLine::Doubtful) {
            doubted.extend(paused.waiting.take_if(now, |(since, conn)| {
                let is_old = now - since >= Duration::from_secs(SLOW_TICKS.into());
                is_old && sessions.get(&conn).is_some_and(|it| clients.contains(&it.client()))
            }));
        }
        for (since, conn) in doubted {
            let session = sessions.get_mut(&conn).expect("it was just found");
            session.pace.doubt();
            let line = self.paused.entry(InputLine::Doubtful).or_default();
            line.waiting.insert(now, session.client(), (since, conn));
        }
    }
}
