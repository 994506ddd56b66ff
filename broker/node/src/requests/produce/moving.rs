//! Holds the batches for a partition that is changing its shard, on the shard of their connection.
//!
//! Invariant: a shard's batches reach the log in their order. Those that it has sent to the old
//! owner are appended before the log leaves, and the held ones go before any new one.

use ringlog_ids::ShardId;
use ringlog_metadata::TopicPartition;

use super::PendingProduces;
use crate::context::Context;
use crate::message::{BusMessage, ProducePart};

impl PendingProduces {
    /// Sends a batch to the shard `owner`, unless its partition is moving.
    #[inline]
    pub(super) fn forward(&mut self, cx: &mut Context<'_>, owner: ShardId, part: ProducePart) {
        if cx.metadata.moving == Some(part.to) {
            self.held.push(part);
        } else if owner == cx.metadata.shard {
            cx.post(owner, BusMessage::Produce(vec![part]));
        } else {
            cx.outbox.forward(cx.reactor, owner, part);
        }
    }

    /// Whether all batches that have reached this shard for a partition are appended or refused.
    pub fn is_drained(&self, partition: TopicPartition) -> bool {
        let mut forwarded = self.forwarded.iter().flat_map(|(_, parts)| parts.as_slice());
        self.queues.reason(partition).is_none()
            && !forwarded.any(|part| part.to == partition)
            && !self.verifications.values().any(|it| it.concerns(partition))
    }

    /// The move has ended, and `owner` gets the held batches.
    pub fn resume_held(&mut self, cx: &mut Context<'_>, owner: ShardId) {
        for part in std::mem::take(&mut self.held) {
            if owner == cx.metadata.shard {
                // In the queue for other shards' batches, this shard's new ones could overtake it.
                self.append_forwarded(cx, owner, part.request.clone(), [part].into_iter());
            } else {
                self.forward(cx, owner, part);
            }
        }
    }
}
