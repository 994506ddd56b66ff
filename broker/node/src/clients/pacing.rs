//! Spreads costly requests over the turns of a shard, whichever connections they come from.
//!
//! [`ringlog_api::cost`] bounds one request, and this module bounds many of them together. Produce,
//! peer links and fetches of an ordinary size are not paced.
//!
//! Invariants: no paced request begins in a turn that has spent [`TURN_COST`]. Waiting connections
//! resume in order. A request that costs a whole turn is *heavy*: until it is answered, but at most
//! until the next tick, the other large requests from its address wait. Otherwise they could pile
//! up on the shard of their coordinator.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;

use ringlog_api::cost::SMALL_BYTES;
use ringlog_api::table::Row;
use ringlog_api::{BadRequest, Request};
use ringlog_shard::ConnId;

/// The cost that a turn may spend. It stands for 16,000 elements, or a few milliseconds.
const TURN_COST: usize = 4 << 20;
/// The least cost of a request whose reply can be large, which is not known in advance.
const LARGE_RESPONSE_COST: usize = TURN_COST / 4;
/// A fetch of up to this many bytes, or about 2,000 partitions, is not paced.
const FETCH_BYTES: usize = 64 << 10;

/// Whether a request whose frame has `bytes` is checked and paced.
#[inline]
pub fn applies(row: &Row, bytes: usize) -> bool {
    !row.waits_for_memory() && !row.is_link() && (!row.reads_records() || bytes > FETCH_BYTES)
}

/// A heavy request that is not answered yet.
struct Heavy {
    conn: ConnId,
    sequence: u64,
    /// The connections that wait for its answer.
    waiting: Vec<ConnId>,
}

/// The paced requests of one shard.
#[derive(Default)]
pub struct Pacing {
    spent: usize,
    /// The connections that wait for a later turn.
    waiting: VecDeque<ConnId>,
    /// The connection that has just left `waiting`.
    resumed: Option<ConnId>,
    heavy: BTreeMap<IpAddr, Heavy>,
}

impl Pacing {
    /// Whether a request of `bytes` may begin now. If not, [`Pacing::resume`] returns `conn` later.
    pub fn admit(&mut self, conn: ConnId, peer: IpAddr, bytes: usize) -> bool {
        let is_next = self.resumed == Some(conn) || self.waiting.is_empty();
        match self.heavy.get_mut(&peer) {
            Some(heavy) if bytes > SMALL_BYTES => heavy.waiting.push(conn),
            _ if is_next && self.spent < TURN_COST => return true,
            _ => self.waiting.push_back(conn),
        }
        false
    }

    /// Checks an admitted request, and charges it to the turn. The error says why its connection
    /// has to be closed.
    pub fn begin(&mut self, row: &Row, request: &Request<'_>) -> Result<(), BadRequest> {
        if row.long_list(request).is_some() {
            // This turn only copies the request. Its pieces have their own checks and turns.
            self.spent += request.body.len();
            return Ok(());
        }
        let cost = row.limit.check(request).inspect_err(|_| self.spent += TURN_COST)?;
        self.spent += if row.has_large_response { cost.max(LARGE_RESPONSE_COST) } else { cost };
        if cost >= TURN_COST && !row.reads_records() {
            let Request { conn, sequence, peer, .. } = *request;
            self.heavy.entry(peer).or_insert(Heavy { conn, sequence, waiting: Vec::new() });
        }
        Ok(())
    }

    /// Notes the reply to a request, for which `bytes` were encoded.
    #[inline]
    pub fn answered(&mut self, conn: ConnId, sequence: u64, peer: IpAddr, bytes: usize) {
        // Replies alone never use a turn up, or those to producers could stop all paced requests.
        if self.spent > 0 {
            self.spent += bytes;
        }
        if self.heavy.get(&peer).is_some_and(|it| it.conn == conn && it.sequence == sequence) {
            self.waiting.extend(self.heavy.remove(&peer).into_iter().flat_map(|it| it.waiting));
        }
    }

    /// The next waiting connection, while the turn has room. `None` ends the turn.
    pub fn resume(&mut self) -> Option<ConnId> {
        self.resumed = if self.spent < TURN_COST { self.waiting.pop_front() } else { None };
        if self.resumed.is_none() {
            self.spent = 0;
        }
        self.resumed
    }

    /// Stops waiting for the heavy requests, because some take minutes, such as a JoinGroup.
    pub fn tick(&mut self) {
        let heavy = std::mem::take(&mut self.heavy);
        self.waiting.extend(heavy.into_values().flat_map(|it| it.waiting));
    }

    /// Whether a connection waits for the next turn.
    pub fn has_backlog(&self) -> bool {
        !self.waiting.is_empty()
    }
}
