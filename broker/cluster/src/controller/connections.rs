//! A set of connections that share a memory budget, under the rules of the brokers' listeners. The
//! controller has one such set for the cluster's nodes and one for all other clients.

use ringlog_net::input::{INPUT_SMALL, InputLimit, NextInput, RequestMemory};
use ringlog_net::session::{ClientSession, StallReason};
use ringlog_shard::buf::Slice;
use ringlog_shard::{ConnId, Reactor};
use ringlog_wire::frame::SIZE_BYTES;
use rustc_hash::FxHashMap;

/// The connections and their budget.
pub struct ConnectionGroup {
    pub sessions: FxHashMap<ConnId, ClientSession<Slice>>,
    pub input: RequestMemory,
    /// The bytes of input above which large requests wait. All together may take 4 times as much.
    pub budget: usize,
    /// The size limit of a request in bytes.
    pub frame_bytes_max: usize,
}

/// Whether a connection holds a whole request and much input, and so must receive no more.
fn is_full(session: &ClientSession<Slice>) -> bool {
    session.missing_bytes() == 0 && session.input_bytes() > INPUT_SMALL
}

impl ConnectionGroup {
    pub fn new(budget: usize, frame_bytes_max: usize) -> ConnectionGroup {
        ConnectionGroup {
            sessions: FxHashMap::default(),
            input: RequestMemory::default(),
            budget,
            frame_bytes_max,
        }
    }

    pub fn input_limit(&self, stashed: usize) -> InputLimit {
        InputLimit { bytes: 4 * self.budget, stashed }
    }

    /// Takes a connection that is new, or that comes from the other set.
    pub fn insert<M: Send + 'static>(
        &mut self,
        reactor: &mut Reactor<M>,
        conn: ConnId,
        mut session: ClientSession<Slice>,
    ) {
        if session.stalled.take().is_some() {
            reactor.resume(conn);
        }
        self.input.count(conn, &mut session, 0);
        self.sessions.insert(conn, session);
    }

    pub fn remove(&mut self, conn: ConnId) -> Option<ClientSession<Slice>> {
        let mut session = self.sessions.remove(&conn)?;
        self.input.left(conn, &mut session);
        Some(session)
    }

    /// Pauses a connection whose input has grown, if it holds too much. `stashed` further bytes
    /// count against the budget.
    pub fn limit<M: Send + 'static>(
        &mut self,
        reactor: &mut Reactor<M>,
        conn: ConnId,
        stashed: usize,
    ) {
        let limit = self.input_limit(stashed);
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        // The controller takes a complete request only when the one before it is answered.
        let can_begin = session.missing_bytes() > 0;
        let stall = match self.input.review(reactor.now(), conn, session, can_begin, limit) {
            NextInput::Receive => return,
            NextInput::AwaitEarlierRequests => StallReason::Responses,
            NextInput::AwaitMemory(_) => StallReason::Input,
        };
        session.stalled = Some(stall);
        reactor.pause(conn);
    }

    /// Resumes the connections for which the budget has room again.
    pub fn resume<M: Send + 'static>(&mut self, reactor: &mut Reactor<M>, stashed: usize) {
        let limit = self.input_limit(stashed);
        for conn in self.input.admit(reactor.now(), &self.sessions, limit) {
            self.sessions.entry(conn).and_modify(|session| session.stalled = None);
            reactor.resume(conn);
        }
    }

    /// Takes the connection's first frame, which has `size` bytes. Returns it without its size.
    pub fn take_frame<M: Send + 'static>(
        &mut self,
        reactor: &mut Reactor<M>,
        conn: ConnId,
        size: usize,
    ) -> Option<(Vec<u8>, &mut ClientSession<Slice>)> {
        let session = self.sessions.get_mut(&conn)?;
        let (input, from) = session.take_input();
        let frame = input[from + SIZE_BYTES..from + size].to_vec();
        // A copy of the rest frees the buffer, of which the budget no longer counts the frame.
        session.keep(&input[from + size..]);
        session.end_arrival();
        self.input.end_overdraft(conn);
        self.input.count(conn, session, input.len() - from);
        if !is_full(session)
            && session.stalled.take_if(|why| *why == StallReason::Responses).is_some()
        {
            reactor.resume(conn);
        }
        Some((frame, session))
    }

    /// The bytes of all responses that have not left yet.
    pub fn unsent_bytes<M: Send + 'static>(&self, reactor: &Reactor<M>) -> usize {
        self.sessions.keys().map(|conn| reactor.queued_bytes(*conn)).sum()
    }

    /// The connections that hold memory which others need, each with the reason. Call it once a
    /// second.
    pub fn overdue<M: Send + 'static>(
        &mut self,
        reactor: &Reactor<M>,
    ) -> Vec<(ConnId, &'static str)> {
        let is_short = self.input.has_waiting() || self.unsent_bytes(reactor) > self.budget;
        let slow = self.input.slow_writers(reactor.now(), &mut self.sessions);
        let why = "the client sends its request too slowly while others wait";
        let mut overdue = Vec::from_iter(slow.into_iter().map(|conn| (conn, why)));
        for (conn, session) in &mut self.sessions {
            let held = reactor.queued_bytes(*conn);
            if session.is_stuck(reactor.steady_ms(), held, reactor.output_progress(*conn))
                && is_short
            {
                overdue.push((*conn, "the client does not read its responses, and memory is low"));
            }
        }
        overdue
    }
}
