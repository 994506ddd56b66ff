//! Applies the [budget for unfinished requests](ringlog_net::input) to a shard's connections.

use ringlog_budgets::account::MemoryCategory;
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_net::input::{INPUT_SMALL, InputLimit, NextInput};
use ringlog_net::session::{ClientSession, StallReason};
use ringlog_shard::ConnId;

use crate::clients::ClientConnections;
use crate::components::Components;
use crate::context::Context;

/// How much input the shard's connections may hold.
fn limit(cx: &Context<'_>) -> InputLimit {
    InputLimit {
        bytes: cx.account.limit(MemoryCategory::Requests),
        stashed: cx.reactor.stashed_bytes(),
    }
}

impl ClientConnections {
    /// The bytes of input that all connections hold, including bytes that arrived after a pause.
    pub fn input_held(&self, cx: &Context<'_>) -> usize {
        self.input.bytes + cx.reactor.stashed_bytes()
    }

    /// Asserts that the account is charged for the input that the connections hold.
    pub fn check_invariants(&self) {
        self.input.check_invariants(&self.sessions);
    }

    /// Bytes that `conn` holds.
    pub fn input_of(&self, conn: ConnId) -> usize {
        self.sessions.get(&conn).map_or(0, ClientSession::input_bytes)
    }

    /// Accounts for a change of `conn`'s buffered input from `before` bytes, and enforces the
    /// budget.
    pub fn input_changed(&mut self, cx: &mut Context<'_>, conn: ConnId, before: usize) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        cx.counters.copied.to_buffer += std::mem::take(&mut session.copied) as u64;
        self.input.count(conn, session, before);
        if session.input_bytes() > before {
            self.review_input(cx, conn);
        }
    }

    /// Pauses a connection that may not receive more of its request.
    pub(super) fn review_input(&mut self, cx: &mut Context<'_>, conn: ConnId) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        let can_begin = !session.waits_for_earlier_requests();
        match self.input.review(cx.reactor.now(), conn, session, can_begin, limit(cx)) {
            NextInput::Receive => {}
            NextInput::AwaitEarlierRequests => self.stall(cx, conn, StallReason::Responses),
            NextInput::AwaitMemory(_) => {
                self.close_unauthenticated_with_input(cx);
                self.stall(cx, conn, StallReason::Input);
            }
        }
    }

    /// Closes the connections that hold much input and have not logged in. Otherwise the clients
    /// that have logged in would queue behind them.
    fn close_unauthenticated_with_input(&mut self, cx: &mut Context<'_>) {
        let large = self.logins.unauthenticated().filter(|conn| self.input_of(*conn) > INPUT_SMALL);
        for conn in large.collect::<Vec<_>>() {
            self.evict(cx, conn, ExhaustedResource::RequestMemory, "has not logged in");
        }
    }

    /// Resumes the paused connections that may go on, and throttles receives if memory is short.
    pub fn resume_inputs(&mut self, cx: &mut Context<'_>, components: &mut Components) {
        for conn in self.input.awaited_as_fast() {
            self.review_input(cx, conn);
        }
        let limit = limit(cx);
        for conn in self.input.admit(cx.reactor.now(), &self.sessions, limit) {
            self.unstall(cx, components, conn);
        }
        self.input.throttle(cx.reactor, limit);
    }

    /// Closes the [`ringlog_net::input::RequestMemory::slow_writers`]. To be called every second.
    pub fn close_slow_writers(&mut self, cx: &mut Context<'_>) {
        for conn in self.input.slow_writers(cx.reactor.now(), &mut self.sessions) {
            self.evict(cx, conn, ExhaustedResource::RequestMemory, "sends its request too slowly");
        }
    }
}
