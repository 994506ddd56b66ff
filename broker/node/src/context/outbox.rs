//! The outgoing queues of a shard: replies to clients, messages to shards, and events between its
//! components. The number of requests in flight bounds each queue.

use std::collections::VecDeque;

use ringlog_api::outcome::Respond;
use ringlog_api::{EncodedResponse, ResponseTarget};
use ringlog_metrics::DisconnectReason;
use ringlog_metrics::status::HealthFindings;
use ringlog_partition::slab::{ProduceKey, SessionKey};
use ringlog_shard::buf::Slice;
use ringlog_shard::{ConnId, ShardId};
use ringlog_store::prefetch::APPENDS_MAX;
use rustc_hash::FxHashMap;

use crate::message::event::ShardEvent;
use crate::message::{BusMessage, ProducePart, ProducedPartition, ShardMessage, ShardReactor};

/// A connection's next request is not processed while more than this many bytes of replies are
/// queued for sending or wait for an earlier reply.
pub const OUTPUT_PER_CONNECTION_MAX: usize = 4 << 20;
/// Once this many batches of records wait for a shard, they leave before the end of the turn. That
/// shard's core can then begin with them, and it can prefetch them all.
const BATCH_ENTRIES: usize = APPENDS_MAX;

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

/// Collects entries for other shards, so that each shard gets one message for many of them.
pub struct MessageBatches<E> {
    by_shard: Vec<Vec<E>>,
    /// The shards that may have entries.
    pending: Vec<ShardId>,
}

impl<E> MessageBatches<E> {
    fn new(shards: usize) -> MessageBatches<E> {
        MessageBatches { by_shard: (0..shards).map(|_| Vec::new()).collect(), pending: Vec::new() }
    }

    /// Adds an entry for the shard `to`, which gets its entries in this order.
    pub fn push(&mut self, to: ShardId, entry: E) {
        if self.by_shard[to].is_empty() {
            self.pending.push(to);
        }
        self.by_shard[to].push(entry);
    }

    fn take(&mut self, to: ShardId) -> Option<Vec<E>> {
        let entries = &mut self.by_shard[to];
        // The next batch is likely to be as large, and need not grow step by step.
        let capacity = entries.len().min(BATCH_ENTRIES);
        (capacity > 0).then(|| std::mem::replace(entries, Vec::with_capacity(capacity)))
    }

    fn pop(&mut self) -> Option<(ShardId, Vec<E>)> {
        loop {
            let to = self.pending.pop()?;
            if let Some(entries) = self.take(to) {
                return Some((to, entries));
            }
        }
    }
}

/// The outgoing queues of one shard.
pub struct Outbox {
    /// For this shard's connections.
    pub to_clients: VecDeque<(ConnId, ConnectionAction)>,
    /// For other parts of this shard.
    pub events: VecDeque<ShardEvent>,
    /// Messages of this shard to itself, delivered at the end of the turn.
    pub local: VecDeque<BusMessage>,
    /// The entries of the next [`BusMessage::Produce`] for each other shard.
    forwarded: MessageBatches<ProducePart>,
    /// The entries of this turn's [`BusMessage::Moved`] for each other shard.
    pub moved: MessageBatches<(SessionKey, u32)>,
    /// The entries of this turn's [`BusMessage::Produced`] for each other shard.
    pub produced: MessageBatches<(ProduceKey, ProducedPartition)>,
    /// The requests that wait for the broker's health.
    pub undiagnosed: Vec<Responder<HealthFindings>>,
    /// Messages that found their lane of the bus full, by shard. No queue is empty.
    overflow: FxHashMap<ShardId, VecDeque<ShardMessage>>,
}

impl Outbox {
    /// Creates empty queues for a node with `shards` shards.
    pub fn new(shards: usize) -> Outbox {
        Outbox {
            to_clients: VecDeque::new(),
            events: VecDeque::new(),
            local: VecDeque::new(),
            forwarded: MessageBatches::new(shards),
            moved: MessageBatches::new(shards),
            produced: MessageBatches::new(shards),
            undiagnosed: Vec::new(),
            overflow: FxHashMap::default(),
        }
    }

    /// Sends `message` to shard `to`, in order: at once, or as soon as its lane has room.
    pub fn post(&mut self, reactor: &mut ShardReactor, to: ShardId, message: BusMessage) {
        if to == reactor.shard() {
            self.local.push_back(message);
        } else {
            self.post_to_other(reactor, to, ShardMessage::Part(message));
        }
    }

    /// Like [`Outbox::post`], for any kind of message. `to` must be another shard.
    pub fn post_to_other(
        &mut self,
        reactor: &mut ShardReactor,
        to: ShardId,
        message: ShardMessage,
    ) {
        self.send_forwarded(reactor, to);
        self.send(reactor, to, message);
    }

    /// Sends records to another shard, together with those of other requests. They leave by the
    /// end of the turn, and no later message overtakes them.
    pub fn forward(&mut self, reactor: &mut ShardReactor, to: ShardId, part: ProducePart) {
        let batch = &self.forwarded.by_shard[to];
        if batch.len() >= BATCH_ENTRIES && !batch[batch.len() - 1].is_continued_by(&part) {
            self.send_forwarded(reactor, to);
        }
        self.forwarded.push(to, part);
    }

    fn send_forwarded(&mut self, reactor: &mut ShardReactor, to: ShardId) {
        if let Some(parts) = self.forwarded.take(to) {
            self.send(reactor, to, ShardMessage::Part(BusMessage::Produce(parts)));
        }
    }

    fn send(&mut self, reactor: &mut ShardReactor, to: ShardId, message: ShardMessage) {
        if let Some(queue) = self.overflow.get_mut(&to) {
            queue.push_back(message);
        } else if let Err(message) = reactor.post(to, message) {
            self.overflow.insert(to, [message].into());
        }
    }

    /// At the end of a turn: sends what was collected for each shard as one message, and moves
    /// waiting messages into the lanes that have room again.
    pub fn flush(&mut self, reactor: &mut ShardReactor) {
        while let Some(to) = self.forwarded.pending.pop() {
            self.send_forwarded(reactor, to);
        }
        // Consumers are woken first, so that an acknowledged record can be read on any connection.
        while let Some((to, locations)) = self.moved.pop() {
            self.post(reactor, to, BusMessage::Moved(locations));
        }
        while let Some((to, results)) = self.produced.pop() {
            self.post(reactor, to, BusMessage::Produced(results));
        }
        self.overflow.retain(|to, queue| {
            while let Some(message) = queue.pop_front() {
                if let Err(message) = reactor.post(*to, message) {
                    queue.push_front(message);
                    break;
                }
            }
            !queue.is_empty()
        });
    }

    /// The number of messages that are not on their way yet.
    pub fn messages_held(&self) -> usize {
        let overflowed: usize = self.overflow.values().map(VecDeque::len).sum();
        self.local.len() + self.forwarded.pending.len() + overflowed
    }
}
