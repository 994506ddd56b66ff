//! Bounds the memory of the responses that a shard's clients have not read yet.
//!
//! Records do not count here, because they stay in the buffer pool. A response's size is known only
//! once it exists, and making requests wait for room would let one client stop all others. So the
//! shard closes connections of the client that holds most.
//!
//! Invariant: apart from the connection that holds most, and from those that hold at most
//! [`OUTPUT_SMALL`], the connections exceed the budget by at most 1/8.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ringlog_shard::ConnId;
use ringlog_shard::buf::Slice;

use crate::clients::Clients;
use crate::clients::session::Session;
use crate::context::Context;
use crate::metrics::snapshot::MemoryUse;

/// A connection that holds at most this many bytes is never closed for the budget.
const OUTPUT_SMALL: usize = 64 << 10;

fn budget(cx: &Context<'_>) -> usize {
    (cx.shared.config.memory_per_shard as usize / 8).max(32 << 20)
}

/// The bytes of a connection's replies that are not sent yet, with their records.
pub(super) fn unsent(cx: &Context<'_>, conn: ConnId, session: &Session<Slice>) -> usize {
    cx.core.queued_bytes(conn) + cx.core.lent_bytes(conn) + session.ready_bytes()
}

fn held(cx: &Context<'_>, conn: ConnId, session: &Session<Slice>) -> usize {
    if session.closing { 0 } else { session.encoded.held(unsent(cx, conn, session)) }
}

impl Clients {
    /// The memory use and budget of unread responses.
    pub fn output_memory(&self, cx: &Context<'_>) -> MemoryUse {
        let used: usize = self.sessions.iter().map(|(conn, it)| held(cx, *conn, it)).sum();
        MemoryUse { name: "responses", used: used as u64, budget: budget(cx) as u64 }
    }

    /// Notes that `bytes` were encoded for a reply, and enforces the budget now and then.
    #[inline]
    pub(super) fn output_grew(&mut self, cx: &mut Context<'_>, bytes: usize) {
        self.unchecked_output += bytes;
        if self.unchecked_output > budget(cx) / 8 {
            self.unchecked_output = 0;
            while let Some(conn) = self.over_budget(cx) {
                self.refuse(cx, conn, "the shard's memory for unread responses is used up");
            }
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
        let mut by_client = BTreeMap::<_, usize>::new();
        for (_, it, bytes) in counted {
            *by_client.entry((&it.principal, it.peer.ip())).or_default() += bytes;
        }
        if by_client.values().sum::<usize>() <= budget(cx) {
            return None;
        }
        let worst = counted.iter().max_by_key(|(_, it, _)| {
            let stuck_ticks = it.output_seen.stuck_ticks;
            (by_client[&(&it.principal, it.peer.ip())], stuck_ticks, it.active_ms)
        });
        worst.map(|(conn, ..)| *conn)
    }
}
