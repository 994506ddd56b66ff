//! Applies the [budget for unfinished requests](ringlog_net::input) to a shard's connections.

use ringlog_metrics::resources::ExhaustedResource;
use ringlog_net::input::INPUT_SMALL;
use ringlog_net::session::{ClientSession, StallReason};
use ringlog_shard::ConnId;

use crate::clients::ClientConnections;
use crate::components::Components;
use crate::context::Context;
use crate::memory::account::MemoryCategory;

/// The bytes of input that a shard's connections may hold before some are paused. The rest of the
/// memory for requests is for completing them, and for an oversized one.
pub fn budget(cx: &Context<'_>) -> usize {
    cx.account.limit(MemoryCategory::Requests) / 4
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
        let now = session.input_bytes();
        self.input.bytes = self.input.bytes + now - before;
        if now > before
            && self.input.must_wait(&self.sessions, conn, cx.reactor.stashed_bytes(), budget(cx))
        {
            self.close_unauthenticated_with_input(cx);
            self.stall(cx, conn, StallReason::Input);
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

    /// Releases the memory that was reserved for the request of `conn` that was just handled.
    pub fn input_handled(&mut self, conn: ConnId) {
        if self.input.has_reservations()
            && let Some(session) = self.sessions.get_mut(&conn)
        {
            self.input.handled(conn, session);
        }
    }

    /// See [`ringlog_net::input::RequestMemory::throttle`].
    pub fn throttle_inputs(&self, cx: &mut Context<'_>) {
        let budget = budget(cx);
        self.input.throttle(cx.reactor, &self.sessions, budget);
    }

    /// Resumes connections that were paused by the input budget.
    pub fn resume_inputs(&mut self, cx: &mut Context<'_>, components: &mut Components) {
        let budget = budget(cx);
        while !cx.metadata.stopping
            && let Some(conn) = self.input.admit_next(
                cx.reactor.now(),
                &mut self.sessions,
                cx.reactor.stashed_bytes(),
                budget,
            )
        {
            self.unstall(cx, components, conn);
        }
    }

    /// Closes the [`ringlog_net::input::RequestMemory::slow_writers`]. To be called every second.
    pub fn close_slow_writers(&mut self, cx: &mut Context<'_>) {
        for conn in self.input.slow_writers(cx.reactor.now(), &mut self.sessions, budget(cx)) {
            self.evict(cx, conn, ExhaustedResource::RequestMemory, "sends its request too slowly");
        }
    }
}
