//! The outgoing queues of a shard: replies to clients, messages to shards, and events between its
//! components. The number of requests in flight bounds each queue.

use std::collections::VecDeque;

use ringlog_api::outcome::Respond;
use ringlog_api::{EncodedResponse, ResponseTarget};
use ringlog_metrics::DisconnectReason;
use ringlog_metrics::status::HealthFindings;
use ringlog_partition::gather::ByShard;
use ringlog_partition::slab::{ProduceKey, SessionKey};
use ringlog_shard::buf::Slice;
use ringlog_shard::{ConnId, ShardId};

use crate::message::event::ShardEvent;
use crate::message::{BusMessage, ProducedPartition, ShardMessage, ShardReactor};

/// A connection's next request is not processed while more than this many bytes of replies are
/// queued for sending or wait for an earlier reply.
pub const OUTPUT_PER_CONNECTION_MAX: usize = 4 << 20;

/// A client's request that waits for an `A`, and the function that turns it into the reply.
pub struct Responder<A> {
    pub to: ResponseTarget,
    pub respond: Respond<A>,
}

/// Something for a client's connection.
pub enum ConnectionAction {
    /// The reply to the request of that sequence; `None` for Produce with acks = 0.
    Respond(u64, Option<EncodedResponse<Slice>>),
    /// Close it, count the reason, and log the text.
    Close(DisconnectReason, String),
}

/// The outgoing queues of one shard.
pub struct Outbox {
    /// For this shard's connections.
    pub to_clients: VecDeque<(ConnId, ConnectionAction)>,
    /// For other parts of this shard.
    pub events: VecDeque<ShardEvent>,
    /// Messages of this shard to itself, delivered at the end of the turn.
    pub local: VecDeque<BusMessage>,
    /// The entries of this turn's [`BusMessage::Moved`] for each other shard.
    pub moved: ByShard<(SessionKey, u32)>,
    /// The entries of this turn's [`BusMessage::Produced`] for each other shard.
    pub produced: ByShard<(ProduceKey, ProducedPartition)>,
    /// The requests that wait for the broker's health.
    pub undiagnosed: Vec<Responder<HealthFindings>>,
    /// Messages that found their lane of the bus full, by shard.
    overflow: Vec<VecDeque<ShardMessage>>,
}

impl Outbox {
    /// Creates empty queues for a node with `shards` shards.
    pub fn new(shards: usize) -> Outbox {
        Outbox {
            to_clients: VecDeque::new(),
            events: VecDeque::new(),
            local: VecDeque::new(),
            moved: ByShard::default(),
            produced: ByShard::default(),
            undiagnosed: Vec::new(),
            overflow: (0..shards).map(|_| VecDeque::new()).collect(),
        }
    }

    /// Sends `message` to shard `to`, in order: at once, or as soon as its lane has room.
    pub fn post(&mut self, core: &mut ShardReactor, to: ShardId, message: BusMessage) {
        if to == core.shard() {
            self.local.push_back(message);
        } else {
            self.post_to_other(core, to, ShardMessage::Part(message));
        }
    }

    /// Like [`Outbox::post`], for any kind of message. `to` must be another shard.
    pub fn post_to_other(&mut self, core: &mut ShardReactor, to: ShardId, message: ShardMessage) {
        if !self.overflow[to].is_empty() {
            self.overflow[to].push_back(message);
        } else if let Err(message) = core.post(to, message) {
            self.overflow[to].push_back(message);
        }
    }

    /// At the end of a turn: sends what was collected for each shard as one message, and moves
    /// waiting messages into the lanes that have room again.
    pub fn flush(&mut self, core: &mut ShardReactor) {
        // Consumers are woken first, so that an acknowledged record can be read on any connection.
        for (to, locations) in std::mem::take(&mut self.moved).into_groups() {
            self.post(core, to, BusMessage::Moved(locations));
        }
        for (to, results) in std::mem::take(&mut self.produced).into_groups() {
            self.post(core, to, BusMessage::Produced(results));
        }
        for (to, queue) in ShardId::enumerate(&mut self.overflow) {
            while let Some(message) = queue.pop_front() {
                if let Err(message) = core.post(to, message) {
                    queue.push_front(message);
                    break;
                }
            }
        }
    }

    /// The number of messages that are not on their way yet.
    pub fn messages_held(&self) -> usize {
        self.local.len() + self.overflow.iter().map(VecDeque::len).sum::<usize>()
    }
}
