//! Charges requests to the [turn's budget](ringlog_budgets::turn).
//!
//! [`ringlog_api::cost`] bounds one request, and the budget bounds many of them together. Produce,
//! peer links and fetches of an ordinary size are not paced.
//!
//! A request that costs a whole turn is *heavy*: until it is answered, but at most until the next
//! tick, the other large requests of its client wait. Otherwise they could pile up on the shard of
//! their coordinator.

use std::collections::BTreeMap;

use ringlog_api::cost::SMALL_BYTES;
use ringlog_api::table::ApiSpec;
use ringlog_api::{BadRequest, Request};
use ringlog_budgets::turn::{TurnBudget, TurnTask};
use ringlog_metrics::waits::ClientIdentity;
use ringlog_net::session::ClientSession;
use ringlog_shard::ConnId;
use ringlog_shard::buf::Slice;

/// The cost of a heavy request. It stands for 16,000 elements.
const HEAVY_COST: usize = TurnTask::Requests.units_per_turn();
/// The least cost of a request whose response can be large, which is not known in advance.
const LARGE_RESPONSE_COST: usize = HEAVY_COST / 4;
/// A fetch of up to this many bytes, or about 2,000 partitions, is not paced.
const FETCH_BYTES: usize = 64 << 10;

/// Whether a request whose frame has `bytes` is checked and paced.
#[inline]
pub fn applies(spec: &ApiSpec, bytes: usize) -> bool {
    !spec.waits_for_memory() && !spec.is_link() && (!spec.reads_records() || bytes > FETCH_BYTES)
}

/// Checks an admitted request, and charges it to the turn. Returns whether it is heavy.
///
/// # Errors
/// The request exceeds a limit of its API, so its connection has to be closed.
pub fn charge(
    turn: &mut TurnBudget,
    spec: &ApiSpec,
    request: &Request<'_>,
) -> Result<bool, BadRequest> {
    if spec.long_list(request).is_some() {
        // This turn only copies the request. Its pieces have their own checks and turns.
        turn.spend(TurnTask::Requests, request.body.len());
        return Ok(false);
    }
    let cost =
        spec.limit.check(request).inspect_err(|_| turn.spend(TurnTask::Requests, HEAVY_COST))?;
    let least = if spec.has_large_response { LARGE_RESPONSE_COST } else { 0 };
    turn.spend(TurnTask::Requests, cost.max(least));
    Ok(cost >= HEAVY_COST && !spec.reads_records())
}

struct HeavyRequest {
    conn: ConnId,
    sequence: u64,
    /// The connections that wait for its response.
    waiting: Vec<ConnId>,
}

/// The heavy requests of one shard that are not answered yet.
#[derive(Default)]
pub struct HeavyRequests(BTreeMap<ClientIdentity, HeavyRequest>);

impl HeavyRequests {
    /// Notes a heavy request of `client`.
    pub fn begin(&mut self, client: ClientIdentity, request: &Request<'_>) {
        let Request { conn, sequence, .. } = *request;
        self.0.entry(client).or_insert(HeavyRequest { conn, sequence, waiting: Vec::new() });
    }

    /// Whether a request of `bytes` has to wait for a heavy one. If so, this remembers `conn`.
    pub fn hold(&mut self, conn: ConnId, session: &ClientSession<Slice>, bytes: usize) -> bool {
        if bytes > SMALL_BYTES
            && let Some(heavy) = self.0.get_mut(&session.client())
        {
            heavy.waiting.push(conn);
            return true;
        }
        false
    }

    /// Notes the response to any request. Returns the connections that have waited for it.
    #[inline]
    pub fn end(
        &mut self,
        conn: ConnId,
        session: &ClientSession<Slice>,
        sequence: u64,
    ) -> Vec<ConnId> {
        let is_it = |it: &HeavyRequest| it.conn == conn && it.sequence == sequence;
        if self.0.is_empty() || !self.0.get(&session.client()).is_some_and(is_it) {
            return Vec::new();
        }
        self.0.remove(&session.client()).map_or_else(Vec::new, |it| it.waiting)
    }

    /// Stops waiting for the heavy requests, because some take minutes, such as a JoinGroup.
    pub fn end_all(&mut self) -> impl Iterator<Item = ConnId> {
        std::mem::take(&mut self.0).into_values().flat_map(|it| it.waiting)
    }
}
