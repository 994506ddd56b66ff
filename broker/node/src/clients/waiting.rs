//! Holds a complete request on its connection until it has what it [needs](Need).
//!
//! Invariant: there is one [`Line`] for each need, and no request with that need passes it. So
//! small requests cannot starve a large one.

use std::collections::BTreeMap;
use std::time::Instant;

use ringlog_api::table::Row;
use ringlog_metrics::waits::{Line, Wait, Waiting};
use ringlog_net::session::{Need, Session};
use ringlog_shard::ConnId;
use ringlog_shard::buf::{CHUNK_BYTES_MAX, Slice};
use ringlog_wire::api::{add_partitions_to_txn, join_group, metadata, write_txn_markers};

use crate::components::Components;
use crate::context::Context;
use crate::memory::account::Use;
use crate::requests::long_requests;
use crate::requests::produce::congested_topic;

/// A connection may always have one request of this many bytes in flight, such as a heartbeat.
const CALL_BYTES_SMALL: usize = 1 << 10;

/// The connections of a shard whose requests lack something.
#[derive(Default)]
pub struct Lines {
    /// No line in here is empty.
    pub by_need: BTreeMap<Need, Line<ConnId>>,
    /// The connection that is having its turn.
    pub resumed: Option<ConnId>,
}

/// Whether a request holds little memory while it is being answered.
fn is_modest(row: &Row, frame: &[u8]) -> bool {
    // These two responses are not gathered from parts, however large they are.
    let is_sent_at_once = [metadata::API.key, join_group::API.key].contains(&row.api.key);
    frame.len() <= CALL_BYTES_SMALL && (!row.has_large_response || is_sent_at_once)
}

/// Whether other calls wait for requests of this API, so that it must not wait for them.
fn completes_calls(row: &Row) -> bool {
    [add_partitions_to_txn::API.key, write_txn_markers::API.key].contains(&row.api.key)
}

/// Whether the next request with this `need` can begin.
pub fn is_available(cx: &mut Context<'_>, components: &Components, need: Need) -> bool {
    match need {
        Need::Records => components.produces.admits(cx, CHUNK_BYTES_MAX),
        Need::Call => cx.account.has_room(Use::Calls, 0),
        Need::LongCall => long_requests::has_room(cx),
        Need::Topic(topic) => cx.shared.pressure.congestion.first_of([topic]).is_none(),
    }
}

impl Lines {
    /// What the request in `frame` has to wait for, if anything.
    pub(super) fn unmet_need(
        &self,
        cx: &mut Context<'_>,
        components: &Components,
        conn: ConnId,
        session: &Session<Slice>,
        row: &Row,
        frame: &[u8],
    ) -> Option<Need> {
        let need = if row.waits_for_memory() {
            if cx.shared.pressure.congestion.exists()
                && let Some(id) = congested_topic(cx, frame, session.landed_body())
            {
                return Some(Need::Topic(id));
            }
            Need::Records
        } else if row.reads_records()
            || row.is_link()
            || completes_calls(row)
            || (is_modest(row, frame) && session.inflight() == 0)
        {
            return None;
        } else if row.is_long_at(frame.len()) {
            Need::LongCall
        } else {
            Need::Call
        };
        let has_others_ahead = self.by_need.contains_key(&need) && self.resumed != Some(conn);
        (has_others_ahead || !is_available(cx, components, need)).then_some(need)
    }

    /// What the connections wait for.
    pub fn waits(&self, now: Instant) -> impl Iterator<Item = Waiting> {
        self.by_need.iter().filter_map(move |(need, line)| {
            let reason = match need {
                Need::Records => Wait::RecordMemory,
                Need::Call => Wait::CallMemory,
                Need::LongCall => Wait::OversizedRequest,
                Need::Topic(_) => Wait::Topic,
            };
            line.describe(now, reason)
        })
    }
}
