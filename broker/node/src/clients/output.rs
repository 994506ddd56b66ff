//! Bounds the memory of the responses that a shard's clients have not read yet.
//!
//! Records do not count here, because [`crate::memory::readers`] bounds them. A response's size is
//! known only once it exists, and making requests wait for room would let one client stop all
//! others. So the shard closes connections of the client that holds most.
//!
//! Invariant: apart from the connection that holds most, and from those that hold at most
//! [`OUTPUT_SMALL`], the connections exceed the budget by at most 1/32 of the shard's memory.

use std::cmp::Reverse;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use ringlog_metadata::fair_share::FairShare;
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_net::session::ClientSession;
use ringlog_shard::ConnId;
use ringlog_shard::buf::Slice;

use crate::clients::ClientConnections;
use crate::context::{Context, MEMORY_RESERVE};
use crate::memory::account::MemoryCategory;

/// A connection that holds at most this many bytes is never closed for the budget.
pub const OUTPUT_SMALL: usize = 64 << 10;

/// What a shard knows about its unread responses.
#[derive(Default)]
pub struct UnreadResponses {
    /// Their bytes at the last count.
    held: usize,
    /// The bytes of the replies since then.
    uncounted: usize,
    /// Whether this shard is counted in `ResourcePressure::short_shards`.
    is_short: bool,
    /// The same for `ResourcePressure::starved_shards`.
    is_starved: bool,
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

    /// Notes that `bytes` were encoded for a reply, and enforces the budget now and then.
    #[inline]
    pub(super) fn output_grew(&mut self, cx: &mut Context<'_>, bytes: usize) {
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
        self.output.held = self.sessions.iter().map(|(conn, it)| held(cx, *conn, it)).sum();
        self.output.uncounted = 0;
    }

    /// Notes that `conn` asks for records. Returns how many bytes of them it should get.
    pub(super) fn begin_reading(&self, cx: &mut Context<'_>, conn: ConnId) -> usize {
        if let Some(session) = self.sessions.get(&conn) {
            cx.readers.register(conn, || session.client());
            cx.readers.settle(conn, unsent(cx, conn, session));
        }
        let pinnable = cx.pinnable_bytes();
        cx.readers.bytes_max(conn, pinnable)
    }

    /// Once a tick: counts what the clients have not read. Closes the connections that read nothing
    /// at all, if others wait for their memory. Records can pin the memory of any shard.
    pub(super) fn review_output(&mut self, cx: &mut Context<'_>) {
        self.count_output(cx);
        let has_delayed_reads = std::mem::take(&mut cx.disk.has_delayed_reads);
        let has_begun_reads = std::mem::take(&mut cx.disk.has_begun_reads);
        // If unwritten records fill the pool, the readers are not to blame.
        let is_pinned = !cx.reclaim_memory(MEMORY_RESERVE + (1 << 20))
            && (cx.logs.held_bytes as usize) < cx.reactor.pool().budget_bytes() / 2;
        let is_short = is_pinned || has_delayed_reads;
        let is_starved = is_pinned || (has_delayed_reads && !has_begun_reads);
        let pressure = &cx.shared.pressure;
        set_counted(&mut self.output.is_short, is_short, &pressure.short_shards);
        set_counted(&mut self.output.is_starved, is_starved, &pressure.starved_shards);
        let others_wait = cx.readers.take_shortage() || pressure.starved_shards.load(Relaxed) > 0;
        let mut stuck = Vec::new();
        for (&conn, session) in &mut self.sessions {
            cx.readers.settle(conn, unsent(cx, conn, session));
            // A few small replies behind a slow write hold too little memory to matter.
            let ready = Some(session.ready_bytes()).filter(|bytes| *bytes > OUTPUT_SMALL);
            let held =
                cx.reactor.queued_bytes(conn) + cx.reactor.lent_bytes(conn) + ready.unwrap_or(0);
            let sent = cx.reactor.output_progress(conn);
            if session.is_stuck(cx.reactor.steady_ms(), held, sent) && others_wait {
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
