//! Each shard gives out producer ids from a block that the controller has reserved for it, so no
//! id is given out twice, even after a crash.

use std::ops::Range;

use ringlog_cluster::membership::handle::MembershipMessage;
use ringlog_wire::ErrorCode;

use crate::context::Context;
use crate::context::outbox::Responder;

type Waiting = Responder<Result<i64, ErrorCode>>;

/// How long a client waits for the controller to allocate producer ids, in milliseconds. After
/// that, the client gets a retriable error.
const WAIT_MS_MAX: i64 = 3000;
/// The next block is requested when fewer ids than this are left, which is half a block.
const IDS_LEFT_MIN: i64 = 500;

/// The unused producer ids of one shard.
#[derive(Default)]
pub struct ProducerIdPool {
    block: Range<i64>,
    /// The block that is used after `block`. It is empty until it has arrived.
    next_block: Range<i64>,
    /// InitProducerId requests that wait for the next block, each with its time of arrival.
    waiting: Vec<(i64, Waiting)>,
    /// When the next block was requested, while that request is in flight.
    requested_ms: Option<i64>,
}

impl ProducerIdPool {
    /// The next id, if one is left. Ids below `floor` are dropped, because the source of a new
    /// mirror may have used them.
    pub fn take(&mut self, floor: i64) -> Option<i64> {
        for block in [&mut self.block, &mut self.next_block] {
            if block.start < floor {
                *block = 0..0;
            }
        }
        if self.block.is_empty() {
            self.block = std::mem::take(&mut self.next_block);
        }
        self.block.next()
    }

    /// Whether no id is left, but more should arrive soon. If the controller does not answer, this
    /// ends, so that known transactional ids can go on with the producer ids that they have.
    pub fn awaits_block(&self, cx: &Context<'_>) -> bool {
        self.block.is_empty()
            && self.next_block.is_empty()
            && self.requested_ms.is_some_and(|at_ms| cx.reactor.steady_ms() < at_ms + WAIT_MS_MAX)
    }

    /// Answers a client with an id, at once or when the next block has come.
    pub fn serve(&mut self, cx: &mut Context<'_>, client: Waiting) {
        match self.take(cx.metadata.image.producer_id_floor()) {
            Some(id) => cx.build_and_respond(client, Ok(id)),
            None => self.waiting.push((cx.reactor.steady_ms(), client)),
        }
        self.refill(cx);
    }

    /// Answers the clients that have waited too long.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        let before_ms = cx.reactor.steady_ms() - WAIT_MS_MAX;
        for (_, client) in self.waiting.extract_if(.., |(since_ms, _)| *since_ms <= before_ms) {
            cx.build_and_respond(client, Err(ErrorCode::CoordinatorLoadInProgress));
        }
    }

    /// Asks for the next block if this one is running out.
    pub fn refill(&mut self, cx: &mut Context<'_>) {
        let is_low = self.next_block.is_empty() && self.block.end - self.block.start < IDS_LEFT_MIN;
        if is_low && self.requested_ms.is_none() {
            self.requested_ms = Some(cx.reactor.steady_ms());
            cx.shared.cluster.post(MembershipMessage::WantProducerIds(cx.metadata.shard));
        }
    }

    /// The controller has allocated a block.
    pub fn refilled(&mut self, cx: &mut Context<'_>, mut block: Range<i64>) {
        // A log would take the batches of a second producer with such an id for retries, and drop
        // them. The earlier ids of the block were given out too, because ids go out in order.
        if let Some(taken) = cx.shared.taken_producer_ids.range(..block.end).next_back() {
            block.start = block.start.max(taken + 1);
        }
        self.next_block = block;
        self.requested_ms = None;
        for (_, client) in std::mem::take(&mut self.waiting) {
            self.serve(cx, client);
        }
    }
}
