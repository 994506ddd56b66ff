//! Zero-copy receive for large produce requests with one partition. The records are received
//! directly into a chunk (a *landing*) that the partition's log can adopt
//! ([`ringlog_storage::Log::append_landed`]).
//!
//! The request's first bytes name the partition. They stay in the session, rewritten as a request
//! without records. [`Clients::take_landed`] supplies the records when the request is handled.
//!
//! Invariants: these chunks use at most 1/16 of the pool, however slow the clients are. A request
//! that gets no chunk is received normally. Only a client that may write to the topic gets one.

use ringlog_metadata::access::{Operation, Resource};
use ringlog_partition::topics::Place;
use ringlog_shard::ConnId;
use ringlog_shard::buf::{CHUNK_BYTES_MAX, CHUNK_SIZES, Landing};
use ringlog_wire::api::produce::{self, Opening};
use ringlog_wire::frame::{self, frame_size};
use ringlog_wire::header::{self, RequestHeader};

use crate::clients::Clients;
use crate::clients::session::LandedRecords;
use crate::context::{Context, MEMORY_RESERVE};
use crate::parts::Parts;

/// A request with fewer missing bytes is received normally.
const MISSING_BYTES_MIN: usize = 64 << 10;
/// The most bytes that may precede the records (names) or follow them (tagged fields). A request
/// with more is received normally.
const AROUND_BYTES_MAX: usize = 4 << 10;

/// Where a request's records are in its frame, and where they go.
struct Plan<'a> {
    /// The frame up to the records' length.
    head: &'a [u8],
    version: i16,
    /// The bytes of the records that have already arrived.
    begun: &'a [u8],
    records_bytes: usize,
    after_bytes: usize,
    place: Place,
}

impl Clients {
    /// Receives the rest of the frame that begins with `bytes` directly into log memory, if that is
    /// worthwhile. Returns true if so; `bytes` is then consumed.
    pub fn land(&mut self, cx: &mut Context<'_>, conn: ConnId, bytes: &[u8]) -> bool {
        // An unauthenticated client gets none of the logs' memory.
        if self.logins.frame_bytes_max(conn).is_some() {
            return false;
        }
        let Some(plan) = self.plan_landing(cx, conn, bytes) else { return false };
        let Some(landing) = self.landing_for(cx, &plan) else { return false };
        let Some(session) = self.sessions.get_mut(&conn) else { return false };
        let mut head = plan.head.to_vec();
        head.extend_from_slice(Opening::no_records(plan.version));
        frame::end(&mut head, 0, plan.after_bytes);
        session.keep(&head);
        session.landed_records = Some(LandedRecords::Receiving(plan.records_bytes));
        self.input.landings += 1;
        cx.core.land(conn, landing);
        true
    }

    fn plan_landing<'a>(
        &self,
        cx: &Context<'_>,
        conn: ConnId,
        bytes: &'a [u8],
    ) -> Option<Plan<'a>> {
        let size = frame_size(bytes, self.frame_bytes_max(cx, conn)).ok()??;
        if size < bytes.len() + MISSING_BYTES_MIN {
            return None;
        }
        let frame = &bytes[frame::SIZE_BYTES..];
        let prefix = header::parse_prefix(frame).ok()?;
        if prefix.key != produce::API.key || !produce::API.serves(prefix.version) {
            return None;
        }
        let (_, body) = RequestHeader::parse(&produce::API, frame).ok()?;
        let opening = Opening::parse(prefix.version, body).ok()??;
        let Opening { index, length, records_bytes, .. } = opening;
        let topic = match prefix.version {
            13.. => cx.world.topics.with_id(opening.topic_id),
            _ => cx.world.topics.named(opening.topic_name),
        }?;
        let session = self.sessions.get(&conn)?;
        let guard =
            cx.world.policy().guard_of(&produce::API, &session.principal, session.peer.ip());
        if !guard.allows(Operation::Write, Resource::topic(&topic.name.name)) {
            return None;
        }
        let body_at = bytes.len() - body.len();
        let records_at = body_at + length.end;
        Some(Plan {
            head: &bytes[..body_at + length.start],
            version: prefix.version,
            begun: &bytes[records_at..],
            records_bytes,
            after_bytes: size.checked_sub(records_at + records_bytes)?,
            place: topic.place(index)?,
        })
    }

    /// Allocates memory for the records, aligned as the log will need them unless another append
    /// comes first.
    fn landing_for(&mut self, cx: &mut Context<'_>, plan: &Plan<'_>) -> Option<Landing> {
        let Place::Leader(slot) = plan.place else { return None };
        let start = cx.logs.get(slot)?.partition.log.last_block_bytes();
        let end = start + plan.records_bytes + plan.after_bytes;
        // Chunks are cached whole: one that is mostly empty is a waste.
        let size = CHUNK_SIZES.into_iter().find(|size| *size >= end)?;
        let is_full = end >= size / 2 && plan.head.len().max(plan.after_bytes) <= AROUND_BYTES_MAX;
        let budget = cx.core.pool().budget_bytes();
        let has_room = (self.input.landings + 1) * CHUNK_BYTES_MAX <= budget / 16
            && cx.make_room(2 * MEMORY_RESERVE);
        if !is_full || !has_room {
            return None;
        }
        let mut landing = cx.core.pool().landing(start..end)?;
        landing.fill(plan.begun);
        Some(landing)
    }

    /// Handles more bytes that were received into the chunk of `conn`: records, and the fields
    /// after them.
    pub fn on_landed(
        &mut self,
        cx: &mut Context<'_>,
        parts: &mut Parts,
        conn: ConnId,
        mut landing: Landing,
    ) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        let Some(LandedRecords::Receiving(records_bytes)) = session.landed_records else { return };
        if landing.missing() > 0 {
            session.active_ms = cx.core.steady_ms();
            return cx.core.land(conn, landing);
        }
        let after = landing[records_bytes..].to_vec();
        landing.truncate(records_bytes);
        session.landed_records = Some(LandedRecords::Here(landing));
        self.on_bytes(cx, parts, conn, &after);
    }

    /// The records of the request that is being handled, if they were received into a separate
    /// chunk.
    pub fn take_landed(&mut self, conn: ConnId) -> Option<Landing> {
        if self.input.landings == 0 {
            return None; // as for most requests: without a look for the session
        }
        let landed_records = self.sessions.get_mut(&conn)?.landed_records.take()?;
        self.input.landings -= 1;
        match landed_records {
            LandedRecords::Here(landing) => Some(landing),
            LandedRecords::Receiving(_) => None,
        }
    }
}
