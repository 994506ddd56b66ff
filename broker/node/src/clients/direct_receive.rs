//! Zero-copy receive for large produce requests, which go directly into pool memory (a *receive
//! chunk*).
//!
//! If the request has one partition, and this shard leads it, the receive chunk gets the records.
//! The log can then adopt it ([`ringlog_storage::Log::append_in_place`]). Otherwise the receive
//! chunk gets the whole body, of which other shards can hold slices.
//!
//! The request's first bytes stay in the session, rewritten as a request without the pooled part.
//! [`ClientConnections::take_pooled`] supplies that part when the request is handled.
//!
//! Invariants: these chunks use at most 1/16 of the pool, however slow the clients are. A request
//! that gets no chunk is received normally. Only a client that may write to its first topic gets
//! one.

use ringlog_metadata::access::{AclOperation, Resource};
use ringlog_net::session::PooledRequestPart;
use ringlog_partition::slab::LogKey;
use ringlog_partition::topics::PartitionLocation;
use ringlog_shard::ConnId;
use ringlog_shard::buf::{CHUNK_BYTES_MAX, CHUNK_SIZES, ReceiveChunk};
use ringlog_store::MEMORY_RESERVE;
use ringlog_wire::api::produce::{self, Opening};
use ringlog_wire::frame::{self, frame_size};
use ringlog_wire::header::{self, RequestHeader};

use crate::clients::ClientConnections;
use crate::components::Components;
use crate::context::Context;
use crate::requests::produce::PooledProduceData;

/// A request with fewer missing bytes is received normally.
const MISSING_BYTES_MIN: usize = 64 << 10;
/// The most bytes that may precede the records (names) or follow them (tagged fields). A request
/// with more is received normally.
const AROUND_BYTES_MAX: usize = 4 << 10;

/// Where the pooled part of a request is in its frame.
struct DirectReceivePlan<'a> {
    /// The frame up to the part, without the length of the records.
    head: &'a [u8],
    /// What takes the part's place in the frame.
    stub: &'static [u8],
    /// The bytes of the part that have already arrived.
    begun: &'a [u8],
    part_bytes: usize,
    after_bytes: usize,
    /// The log that may adopt the part. Without one, the part is the whole body.
    log_key: Option<LogKey>,
}

impl ClientConnections {
    /// Receives the rest of the frame that begins with `bytes` directly into pool memory, if that
    /// is worthwhile. Returns true if so; `bytes` is then consumed.
    pub fn receive_into(&mut self, cx: &mut Context<'_>, conn: ConnId, bytes: &[u8]) -> bool {
        // An unauthenticated client gets none of the logs' memory.
        if self.logins.frame_bytes_max(conn).is_some() {
            return false;
        }
        let Some(plan) = self.plan_direct_receive(cx, conn, bytes) else { return false };
        let Some(receive_chunk) = self.receive_chunk_for(cx, &plan) else { return false };
        let Some(session) = self.sessions.get_mut(&conn) else { return false };
        let mut head = [plan.head, plan.stub].concat();
        frame::end(&mut head, 0, plan.after_bytes);
        session.keep(&head);
        session.copied += plan.begun.len();
        let is_body = plan.log_key.is_none();
        let bytes = plan.part_bytes;
        session.pooled = Some(PooledRequestPart { is_body, bytes, receive_chunk: None });
        self.input.receive_chunks += 1;
        cx.reactor.receive_into(conn, receive_chunk);
        true
    }

    fn plan_direct_receive<'a>(
        &self,
        cx: &Context<'_>,
        conn: ConnId,
        bytes: &'a [u8],
    ) -> Option<DirectReceivePlan<'a>> {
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
        let Opening { index, length, records_bytes, is_only, .. } = opening;
        let topic = match prefix.version {
            13.. => cx.metadata.topics.with_id(opening.topic_id),
            _ => cx.metadata.topics.named(opening.topic_name),
        }?;
        // A request that cannot begin would keep its chunk for as long as its client likes.
        let session = self.sessions.get(&conn).filter(|it| !it.waits_for_earlier_requests())?;
        let guard =
            cx.metadata.policy().guard_of(&produce::API, &session.principal, session.peer.ip());
        if !guard.allows(AclOperation::Write, Resource::topic(&topic.name.name)) {
            return None;
        }
        let body_at = bytes.len() - body.len();
        let (PartitionLocation::Leader(log_key), true) = (topic.location(index)?, is_only) else {
            let head = &bytes[..body_at];
            let part_bytes = size - body_at;
            return Some(DirectReceivePlan {
                head,
                stub: &[],
                begun: body,
                part_bytes,
                after_bytes: 0,
                log_key: None,
            });
        };
        let records_at = body_at + length.end;
        Some(DirectReceivePlan {
            head: &bytes[..body_at + length.start],
            stub: Opening::no_records(prefix.version),
            begun: &bytes[records_at..],
            part_bytes: records_bytes,
            after_bytes: size.checked_sub(records_at + records_bytes)?,
            log_key: Some(log_key),
        })
    }

    /// Allocates memory for the part. Records are aligned as their log will need them, unless
    /// another append comes first.
    fn receive_chunk_for(
        &mut self,
        cx: &mut Context<'_>,
        plan: &DirectReceivePlan<'_>,
    ) -> Option<ReceiveChunk> {
        let start = match plan.log_key {
            Some(log_key) => cx.logs.get(log_key)?.partition().log.last_block_bytes(),
            None => 0,
        };
        let end = start + plan.part_bytes + plan.after_bytes;
        let size = CHUNK_SIZES.into_iter().find(|size| *size >= end)?;
        // A log caches its chunks whole, so one that is mostly empty would be a waste.
        let fits = (end >= size / 2 || plan.log_key.is_none())
            && plan.head.len().max(plan.after_bytes) <= AROUND_BYTES_MAX;
        let budget = cx.reactor.pool().budget_bytes();
        let has_capacity = (self.input.receive_chunks + 1) * CHUNK_BYTES_MAX <= budget / 16
            && cx.store().reclaim_memory(2 * MEMORY_RESERVE);
        if !fits || !has_capacity {
            return None;
        }
        let mut receive_chunk = cx.reactor.pool().receive_chunk(start..end)?;
        receive_chunk.fill(plan.begun);
        Some(receive_chunk)
    }

    /// Handles more bytes that were received into the chunk of `conn`: records, and the fields
    /// after them.
    pub fn on_chunk_received(
        &mut self,
        cx: &mut Context<'_>,
        components: &mut Components,
        conn: ConnId,
        mut receive_chunk: ReceiveChunk,
    ) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        let Some(part) = session.pooled.as_mut().filter(|it| it.receive_chunk.is_none()) else {
            return;
        };
        if receive_chunk.missing() > 0 {
            session.active_ms = cx.reactor.steady_ms();
            return cx.reactor.receive_into(conn, receive_chunk);
        }
        let after = receive_chunk[part.bytes..].to_vec();
        receive_chunk.truncate(part.bytes);
        part.receive_chunk = Some(receive_chunk);
        self.on_bytes(cx, components, conn, &after);
    }

    /// The part of the request that is being handled that was received into pool memory, with its
    /// size.
    pub fn take_pooled(
        &mut self,
        cx: &Context<'_>,
        conn: ConnId,
    ) -> Option<(PooledProduceData, usize)> {
        if self.input.receive_chunks == 0 {
            return None; // as for most requests: without a look for the session
        }
        let PooledRequestPart { is_body, bytes, receive_chunk } =
            self.sessions.get_mut(&conn)?.pooled.take()?;
        self.input.receive_chunks -= 1;
        let pooled = if is_body {
            PooledProduceData::body(cx, receive_chunk?)
        } else {
            PooledProduceData::Records(receive_chunk?)
        };
        Some((pooled, bytes))
    }
}
