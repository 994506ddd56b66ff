//! Backpressure on the memory that a shard's connections hold for unhandled request bytes.
//!
//! Invariants: the budget is 1/8 of the shard's memory. Above the budget, each receive is limited
//! to a small buffer, and a connection that holds more than [`INPUT_SMALL`] is paused. Paused
//! connections resume in order, each until its request is complete, as long as their missing bytes
//! fit into twice the budget. One connection always resumes, which prevents deadlock. Load alone
//! never closes a connection. The broker closes a connection only if it sends slowly while others
//! wait, or if it starts a second concurrent request that is larger than twice the budget. A
//! connection that has not logged in never waits: it is closed.
//!
//! The controller listener applies the same rules through [`Input`].

use std::collections::VecDeque;

use ringlog_config::Config;
use ringlog_shard::buf::Slice;
use ringlog_shard::{ConnId, Core};
use rustc_hash::FxHashMap;

use crate::clients::Clients;
use crate::clients::session::{Session, Stall};
use crate::context::Context;
use crate::parts::Parts;

/// A connection that holds at most this many bytes of input is never paused for the budget.
pub const INPUT_SMALL: usize = 16 << 10;
/// A client that sends fewer bytes of an incomplete request per second counts as slow.
const SLOW_BYTES: usize = 16 << 10;
/// The consecutive slow seconds after which a client is disconnected.
const SLOW_TICKS: u32 = 5;

/// The memory of a shard's unfinished requests.
#[derive(Debug, Default)]
pub struct Input {
    /// Bytes that sessions hold.
    pub bytes: usize,
    /// Connections that wait for room.
    pub waiting: VecDeque<ConnId>,
    /// The number of requests whose records have a separate receive chunk; see [`super::landing`].
    pub landings: usize,
    /// Bytes reserved for resumed connections to complete their requests.
    reserved: usize,
}

impl Clients {
    /// The bytes of input that all connections together may hold before some are paused.
    pub fn input_budget(&self, cx: &Context<'_>) -> usize {
        Input::budget(&cx.shared.config)
    }

    /// The bytes of input that all connections hold, including bytes that arrived after a pause.
    pub fn input_held(&self, cx: &Context<'_>) -> usize {
        self.input.bytes + cx.core.stashed_bytes()
    }

    /// Bytes that `conn` holds.
    pub fn input_of(&self, conn: ConnId) -> usize {
        self.sessions.get(&conn).map_or(0, Session::input_bytes)
    }

    /// Accounts for a change of `conn`'s buffered input from `before` bytes, and enforces the
    /// budget.
    pub fn input_changed(&mut self, cx: &mut Context<'_>, conn: ConnId, before: usize) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        cx.counters.copied.to_buffer += std::mem::take(&mut session.copied) as u64;
        let now = session.input_bytes();
        self.input.bytes = self.input.bytes + now - before;
        let budget = Input::budget(&cx.shared.config);
        if now <= before || !self.input.must_wait(session, cx.core.stashed_bytes(), budget) {
            return;
        }
        self.close_unauthenticated_with_input(cx);
        let Some(session) = self.sessions.get(&conn).filter(|it| !it.closing) else { return };
        match self.input.check_wait(session, budget) {
            Ok(()) => self.stall(cx, conn, Stall::Input),
            Err(why) => self.refuse(cx, conn, why),
        }
    }

    /// Closes the connections that hold much input and have not logged in. Otherwise the clients
    /// that have logged in would queue behind them.
    fn close_unauthenticated_with_input(&mut self, cx: &mut Context<'_>) {
        let large = self.logins.unauthenticated().filter(|conn| self.input_of(*conn) > INPUT_SMALL);
        for conn in large.collect::<Vec<_>>() {
            self.refuse(cx, conn, "the client has not logged in, and memory for requests is low");
        }
    }

    /// Releases the memory that was reserved for the request of `conn` that was just handled.
    pub fn input_handled(&mut self, conn: ConnId) {
        if self.input.reserved > 0
            && let Some(session) = self.sessions.get_mut(&conn)
        {
            self.input.handled(session);
        }
    }

    /// See [`Input::throttle`].
    pub fn throttle_inputs(&self, cx: &mut Context<'_>) {
        let budget = self.input_budget(cx);
        self.input.throttle(cx.core, budget);
    }

    /// Resumes connections that were paused by the input budget.
    pub fn resume_inputs(&mut self, cx: &mut Context<'_>, parts: &mut Parts) {
        let budget = self.input_budget(cx);
        while !cx.world.stopping
            && let Some(conn) =
                self.input.admit_next(&mut self.sessions, cx.core.stashed_bytes(), budget)
        {
            self.unstall(cx, parts, conn);
        }
    }

    /// Closes the [`Input::slow_writers`]. To be called every second.
    pub fn close_slow_writers(&mut self, cx: &mut Context<'_>) {
        for (conn, why) in self.input.slow_writers(&mut self.sessions) {
            self.refuse(cx, conn, why);
        }
    }
}

type Sessions = FxHashMap<ConnId, Session<Slice>>;

impl Input {
    /// The budget of one thread's clients, in bytes.
    pub fn budget(config: &Config) -> usize {
        (config.memory_per_shard / 8) as usize
    }

    /// Whether a connection whose input has grown must be paused. `stashed` bytes have arrived for
    /// connections that are paused already.
    pub fn must_wait(&self, session: &Session<Slice>, stashed: usize, budget: usize) -> bool {
        let (own, held) = (session.input_bytes(), self.bytes + stashed);
        let is_exempt = session.reserved > 0 || session.stalled.is_some() || session.closing;
        // A connection may exceed the budget if it is the only one that holds input.
        own > INPUT_SMALL && held > budget && held != own && !is_exempt
    }

    /// Checks that a connection may wait for room.
    ///
    /// # Errors
    /// Why it has to be closed instead.
    pub fn check_wait(&self, session: &Session<Slice>, budget: usize) -> Result<(), &'static str> {
        // Only one such huge request is received at a time: a queue of them would block all others.
        if session.missing_bytes().min(self.reserved) > 2 * budget {
            return Err("the shard's memory for unfinished requests is used up");
        }
        Ok(())
    }

    /// Releases the memory that was reserved for a request that has been handled.
    pub fn handled(&mut self, session: &mut Session<Slice>) {
        self.reserved -= std::mem::take(&mut session.reserved);
    }

    /// Releases the input accounting of a closed connection.
    pub fn left(&mut self, session: &Session<Slice>) {
        self.bytes -= session.input_bytes();
        self.landings -= usize::from(session.landed.is_some());
        self.reserved -= session.reserved;
    }

    /// Throttles receives from when the budget is exceeded until half of it is free again.
    pub fn throttle<M: Send + 'static>(&self, core: &mut Core<M>, budget: usize) {
        let held = self.bytes + core.stashed_bytes();
        if held > budget || held <= budget / 2 {
            core.throttle_receives(held > budget);
        }
    }

    /// Reserves room for the next connection that waits, if there is room. The caller resumes it.
    pub fn admit_next(
        &mut self,
        sessions: &mut Sessions,
        stashed: usize,
        budget: usize,
    ) -> Option<ConnId> {
        let conn = *self.waiting.front()?;
        let missing = sessions.get(&conn).map_or(0, Session::missing_bytes);
        if self.reserved > 0 && self.bytes + stashed + self.reserved + missing > 2 * budget {
            return None;
        }
        if let Some(session) = sessions.get_mut(&conn) {
            // At least 1, because a nonzero value marks a connection that has waited.
            session.reserved = missing.max(1);
            self.reserved += session.reserved;
        }
        self.waiting.pop_front()
    }

    /// The connections that send a request slowly while others wait for the memory, each with the
    /// reason for closing it. To be called every second.
    pub fn slow_writers(&self, sessions: &mut Sessions) -> Vec<(ConnId, &'static str)> {
        let somebody_waits = !self.waiting.is_empty();
        let mut slow = Vec::new();
        for (conn, session) in sessions {
            let now = session.input_bytes();
            let seen = &mut session.input_seen;
            let is_slow = session.stalled.is_none()
                && now > INPUT_SMALL
                && (seen.bytes..seen.bytes + SLOW_BYTES).contains(&now);
            seen.slow_ticks = if is_slow { seen.slow_ticks + 1 } else { 0 };
            seen.bytes = now;
            if somebody_waits && seen.slow_ticks >= SLOW_TICKS {
                slow.push((*conn, "the client sends its request too slowly while others wait"));
            }
        }
        slow
    }
}
