//! Bounds the memory of the responses that a shard's clients have not read yet.
//!
//! Records do not count here, because [`crate::memory::readers`] bounds them. A response's size is
//! known only once it exists. If it is large, and its client has had its [`FairShare`], the shard
//! drops it, and handles the request again when that client has read earlier ones.
//!
//! A client without large responses never waits, and a response that coordinators have put together
//! cannot be made again. If those exceed the budget, the client that holds most loses connections.
//!
//! Invariant: apart from the connection that holds most, and from those that hold at most
//! [`OUTPUT_SMALL`], the connections exceed the budget by at most 1/32 of the shard's memory.

use std::cmp::Reverse;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use ringlog_api::table::ApiSpec;
use ringlog_budgets::account::MemoryCategory;
use ringlog_metadata::fair_share::FairShare;
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_metrics::waits::{ClientIdentity, WaitQueue, WaitingRequests};
use ringlog_net::session::ClientSession;
use ringlog_shard::ConnId;
use ringlog_shard::buf::Slice;
use ringlog_store::{MEMORY_RESERVE, ReadDemand};

use crate::clients::ClientConnections;
use crate::components::Components;
use crate::context::Context;

/// A connection that holds at most this many bytes is never closed for the budget.
pub const OUTPUT_SMALL: usize = 64 << 10;
/// How often the responses are counted while requests wait for them.
const RECOUNT_INTERVAL: Duration = Duration::from_millis(20);

/// What a shard knows about its unread responses.
#[derive(Default)]
pub struct UnreadResponses {
    /// Their bytes at the last count.
    held: usize,
    /// The bytes of the replies since then.
    uncounted: usize,
    /// The large ones by client: those of the last count, and all since then.
    large: FairShare<ClientIdentity>,
    /// The connections whose requests are to be handled again.
    line: WaitQueue<ConnId>,
    /// When the line is looked at next.
    resume_at: Option<Instant>,
    /// Whether this shard is counted in `ResourcePressure::short_shards`.
    is_short: bool,
    /// The same for `ResourcePressure::starved_shards`.
    is_starved: bool,
}

impl UnreadResponses {
    /// Lets `conn` wait for its `client` to read.
    pub fn queue(&mut self, now: Instant, client: ClientIdentity, conn: ConnId) {
        self.line.push(now, client, conn);
        self.resume_at.get_or_insert(now);
    }

    /// The line's entry in a list of waits, unless it is empty. Clients wait for themselves here.
    pub fn waits(&self, now: Instant) -> Option<WaitingRequests> {
        let waits = self.line.describe(now, ExhaustedResource::ResponseMemory)?;
        Some(WaitingRequests { holder: Some(waits.who.clone()), ..waits })
    }
}

/// Whether `client` may have one more large response.
fn has_room(cx: &Context<'_>, large: &FairShare<ClientIdentity>, client: &ClientIdentity) -> bool {
    large.held_by(client) == 0
        || large.available_to(client, cx.account.limit(MemoryCategory::Responses)) > 0
}

/// Adds this shard to a `count` of shards, or takes it out.
fn set_counted(is_counted: &mut bool, should_be: bool, count: &AtomicUsize) {
    match (std::mem::replace(is_counted, should_be), should_be) {
        (false, true) => _ = count.fetch_add(1, Relaxed),
        (true, false) => _ = count.fetch_sub(1, Relaxed),
        _ => {}
    }
}

/// The bytes of a connection's replies that are not sent yet, with their records.
pub(super) fn unsent(cx: &Context<'_>, conn: ConnId, session: &ClientSession<Slice>) -> usize {
    cx.reactor.queued_bytes(conn) + cx.reactor.lent_bytes(conn) + session.ready_bytes()
}

fn held(cx: &Context<'_>, conn: ConnId, session: &ClientSession<Slice>) -> usize {
    if session.closing { 0 } else { session.encoded.held(unsent(cx, conn, session)) }
}

impl ClientConnections {
    /// The bytes of the unread responses at their last count.
    pub fn output_held(&self) -> usize {
        self.output.held
    }

    /// The most bytes that a handler's response to `conn` may have now.
    #[inline]
    pub(super) fn response_max(&self, cx: &Context<'_>, conn: ConnId, spec: &ApiSpec) -> usize {
        let UnreadResponses { line, large, .. } = &self.output;
        let is_limited =
            spec.has_large_response && !self.sessions[&conn].has_waited_for_output && {
                let client = self.sessions[&conn].client();
                line.contains(&client) || !has_room(cx, large, &client)
            };
        if is_limited { OUTPUT_SMALL } else { usize::MAX }
    }

    /// When [`ClientConnections::resume_outputs`] has something to do.
    pub fn output_deadline(&self) -> Option<Instant> {
        self.output.resume_at
    }

    /// Handles the requests again whose clients have read enough.
    pub fn resume_outputs(&mut self, cx: &mut Context<'_>, components: &mut Components) {
        let now = cx.reactor.now();
        if self.output.resume_at.is_none_or(|at| at > now) {
            return;
        }
        self.count_output(cx);
        loop {
            let UnreadResponses { line, large, .. } = &mut self.output;
            let Some(conn) = line.pop_if(now, |client| has_room(cx, large, client)) else { break };
            let Some(session) = self.sessions.get_mut(&conn) else { continue };
            session.has_waited_for_output = true;
            self.unstall(cx, components, conn);
            // The request may have to wait for something else first. Its room is not counted yet.
            if self.sessions.get(&conn).is_some_and(|it| it.has_waited_for_output) {
                break;
            }
        }
        self.output.resume_at = (!self.output.line.is_empty()).then(|| now + RECOUNT_INTERVAL);
    }

    /// Notes that `bytes` were encoded for a reply to `conn`, and enforces the budget now and then.
    #[inline]
    pub(super) fn output_grew(&mut self, cx: &mut Context<'_>, conn: ConnId, bytes: usize) {
        if bytes > OUTPUT_SMALL {
            self.output.large.add(&self.sessions[&conn].client(), bytes);
        }
        self.output.uncounted += bytes;
        if self.output.uncounted > cx.account.total() / 32 {
            while let Some(conn) = self.over_budget(cx) {
                self.evict(
                    cx,
                    conn,
                    ExhaustedResource::ResponseMemory,
                    "has the most unread responses",
                );
            }
            self.count_output(cx);
        }
    }

    fn count_output(&mut self, cx: &Context<'_>) {
        let output = &mut self.output;
        (output.held, output.uncounted, output.large) = Default::default();
        for (conn, session) in &self.sessions {
            let bytes = held(cx, *conn, session);
            output.held += bytes;
            if bytes > OUTPUT_SMALL {
                output.large.add(&session.client(), bytes);
            }
        }
    }

    /// Notes that `conn` asks for records, and stops counting those that it has read.
    pub(super) fn begin_reading(&self, cx: &mut Context<'_>, conn: ConnId) {
        if let Some(session) = self.sessions.get(&conn) {
            cx.readers.register(conn, || session.client());
            cx.readers.settle(conn, unsent(cx, conn, session));
        }
    }

    /// Once a tick: counts what the clients have not read. Closes the connections that read nothing
    /// at all, if others wait for their memory. Records can pin the memory of any shard.
    pub(super) fn review_output(&mut self, cx: &mut Context<'_>) {
        self.count_output(cx);
        let reads = cx.logs.take_read_demand();
        // If unwritten records fill the pool, the readers are not to blame.
        let is_pinned = !cx.store().reclaim_memory(MEMORY_RESERVE + (1 << 20))
            && (cx.logs.held_bytes() as usize) < cx.reactor.pool().budget_bytes() / 2;
        let is_short = is_pinned || reads != ReadDemand::Met;
        let is_starved = is_pinned || reads == ReadDemand::Starved;
        let pressure = &cx.shared.pressure;
        set_counted(&mut self.output.is_short, is_short, &pressure.short_shards);
        set_counted(&mut self.output.is_starved, is_starved, &pressure.starved_shards);
        let are_records_short =
            cx.readers.take_shortage() || pressure.starved_shards.load(Relaxed) > 0;
        let mut stuck = Vec::new();
        for (&conn, session) in &mut self.sessions {
            cx.readers.settle(conn, unsent(cx, conn, session));
            // A few small replies behind a slow write hold too little memory to matter.
            let ready = Some(session.ready_bytes()).filter(|bytes| *bytes > OUTPUT_SMALL);
            let held =
                cx.reactor.queued_bytes(conn) + cx.reactor.lent_bytes(conn) + ready.unwrap_or(0);
            let sent = cx.reactor.output_progress(conn);
            // Unread records do not count against the budget for which the line waits.
            let is_in_the_way = are_records_short
                || !self.output.line.is_empty() && self::held(cx, conn, session) > OUTPUT_SMALL;
            if session.is_stuck(cx.reactor.steady_ms(), held, sent) && is_in_the_way {
                stuck.push(conn);
            }
        }
        for conn in stuck {
            self.evict(cx, conn, ExhaustedResource::ResponseMemory, "does not read its responses");
        }
    }

    /// The connection to close, if the budget is exceeded. A client is a principal at an address.
    /// Its stuck connections go first, and then its newest, so that begun transfers can end.
    #[cold]
    fn over_budget(&self, cx: &Context<'_>) -> Option<ConnId> {
        let all = self.sessions.iter().map(|(conn, it)| (*conn, it, held(cx, *conn, it)));
        let mut large: Vec<_> = all.filter(|(.., bytes)| *bytes > OUTPUT_SMALL).collect();
        large.sort_by_key(|(.., bytes)| Reverse(*bytes));
        let counted = large.get(1..)?;
        let mut share = FairShare::default();
        for (_, it, bytes) in counted {
            share.add(&it.client(), *bytes);
        }
        if share.total() <= cx.account.limit(MemoryCategory::Responses) {
            return None;
        }
        let worst = counted.iter().max_by_key(|(_, it, _)| {
            let stuck_ticks = it.output_seen.stuck_ticks;
            (share.held_by(&it.client()), stuck_ticks, it.active_ms)
        });
        worst.map(|(conn, ..)| *conn)
    }
}
