//! Holds a complete request on its connection until it has the memory and the time that it needs.
//!
//! Invariant: there is one [`WaitQueue`] for each need, and no request with that need passes it. So
//! small requests cannot starve a large one.

use std::collections::BTreeMap;
use std::time::Instant;

use ringlog_api::table::ApiSpec;
use ringlog_budgets::account::MemoryCategory;
use ringlog_budgets::turn::TurnTask;
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_metrics::waits::{WaitQueue, WaitingRequests};
use ringlog_net::session::{ClientSession, StallReason};
use ringlog_shard::ConnId;
use ringlog_shard::buf::{CHUNK_BYTES_MAX, Slice};
use ringlog_wire::api::{add_partitions_to_txn, join_group, metadata, write_txn_markers};

use crate::components::Components;
use crate::context::Context;
use crate::requests::long_requests;
use crate::requests::produce::congested_topic;

/// A connection may always have one request of this many bytes in flight, such as a heartbeat.
const CALL_BYTES_SMALL: usize = 1 << 10;

/// The connections of a shard whose requests lack something.
#[derive(Default)]
pub struct WaitQueues {
    /// No line in here is empty.
    pub by_cause: BTreeMap<StallReason, WaitQueue<ConnId>>,
    /// The connection that is having its turn, and the line that it has left.
    pub resumed: Option<(ConnId, StallReason)>,
}

/// Whether a request holds little memory while it is being answered.
fn is_modest(spec: &ApiSpec, frame: &[u8]) -> bool {
    // These two responses are not gathered from parts, however large they are.
    let is_sent_at_once = [metadata::API.key, join_group::API.key].contains(&spec.api.key);
    frame.len() <= CALL_BYTES_SMALL && (!spec.has_large_response || is_sent_at_once)
}

/// Whether other calls wait for requests of this API, so that it must not wait for them.
fn completes_calls(spec: &ApiSpec) -> bool {
    [add_partitions_to_txn::API.key, write_txn_markers::API.key].contains(&spec.api.key)
}

/// The memory that the request in `frame` needs, or the congested topic that it has to wait for.
pub fn need_of(
    cx: &mut Context<'_>,
    session: &ClientSession<Slice>,
    spec: &ApiSpec,
    frame: &[u8],
) -> Option<StallReason> {
    let resource = if spec.waits_for_memory() {
        if cx.shared.pressure.congestion.exists()
            && let Some(id) = congested_topic(cx, frame, session.pooled_body())
        {
            return Some(StallReason::Topic(id));
        }
        ExhaustedResource::RecordMemory
    } else if spec.reads_records()
        || spec.is_link()
        || completes_calls(spec)
        || (is_modest(spec, frame) && session.inflight() == 0)
    {
        return None;
    } else if spec.is_long_at(frame.len()) {
        ExhaustedResource::OversizedRequest
    } else {
        ExhaustedResource::CallMemory
    };
    Some(StallReason::Resource(resource))
}

/// Whether the next request in the line for `need` can begin.
pub fn is_available(cx: &mut Context<'_>, components: &Components, need: StallReason) -> bool {
    use ExhaustedResource::{CallMemory, OversizedRequest, RecordMemory};
    match need {
        StallReason::Resource(RecordMemory) => components.produces.admits(cx, CHUNK_BYTES_MAX),
        StallReason::Resource(CallMemory) => cx.account.has_capacity(MemoryCategory::Calls, 0),
        StallReason::Resource(OversizedRequest) => long_requests::has_capacity(cx),
        StallReason::Topic(topic) => cx.shared.pressure.congestion.first_of([topic]).is_none(),
        StallReason::TurnBudget => cx.turn.has_time(TurnTask::Requests),
        _ => unreachable!("{need:?} has no line"),
    }
}

/// Whether a connection that has just `left` one line may skip the line for `need`. A request that
/// needs two things could otherwise move between their lines for ever.
fn passes(left: StallReason, need: StallReason) -> bool {
    let of_records = need == StallReason::Resource(ExhaustedResource::RecordMemory);
    match left {
        StallReason::Topic(_) => of_records,
        StallReason::TurnBudget => !of_records,
        _ => left == need,
    }
}

impl WaitQueues {
    /// Whether a request of `conn` has to join the line for `need`.
    pub fn must_wait(
        &self,
        cx: &mut Context<'_>,
        components: &Components,
        conn: ConnId,
        need: StallReason,
    ) -> bool {
        let has_others_ahead = self.by_cause.contains_key(&need)
            && !self.resumed.is_some_and(|(resumed, left)| resumed == conn && passes(left, need));
        // A request that waits for its topic has not asked for memory yet.
        has_others_ahead
            || matches!(need, StallReason::Topic(_))
            || !is_available(cx, components, need)
    }

    /// What the connections wait for.
    pub fn waits(&self, now: Instant) -> impl Iterator<Item = WaitingRequests> {
        self.by_cause.iter().filter_map(move |(need, line)| {
            let reason = match need {
                StallReason::Resource(resource) => *resource,
                StallReason::Topic(_) => ExhaustedResource::TopicBacklog,
                _ => return None,
            };
            line.describe(now, reason)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_cannot_use_one_line_to_starve_another() {
        let time = StallReason::TurnBudget;
        let records = StallReason::Resource(ExhaustedResource::RecordMemory);
        let calls = StallReason::Resource(ExhaustedResource::CallMemory);
        for (left, need) in [(records, time), (calls, time), (time, records), (calls, records)] {
            assert!(!passes(left, need), "from {left:?} to {need:?}");
        }
        assert!([time, records, calls].into_iter().all(|line| passes(line, line)));
        assert!(passes(time, calls), "a call that has waited for time keeps its place");
    }
}
