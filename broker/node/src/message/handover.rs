//! The messages that move a partition to another shard. `components/handover.rs` has their order.

use std::sync::Arc;

use ringlog_ids::ShardId;
use ringlog_metadata::{MetadataImage, TopicPartition};
use ringlog_partition::refused::ProducerOrder;
use ringlog_store::PortableLog;

/// One attempt to move a partition.
#[derive(Clone, Copy, Debug)]
pub struct ShardMove {
    /// Later attempts have higher numbers, from 1.
    pub number: u64,
    pub partition: TopicPartition,
    pub from: ShardId,
    pub to: ShardId,
}

/// All that goes from one shard to another with a partition.
pub struct HandedLog {
    pub log: PortableLog,
    /// The batches that the old shard has refused, which no later batch may overtake.
    pub refusals: ProducerOrder,
}

/// A step of a handover.
pub enum HandoverMessage {
    /// For shard 0: these partitions should move to these shards.
    Wanted(Vec<(TopicPartition, ShardId)>),
    /// For every shard: hold the partition's new requests.
    Pause(ShardMove),
    /// For the old owner: the sender's earlier requests have all arrived. The new owner adds its
    /// metadata, unless it is stopping.
    Paused { number: u64, image: Option<Arc<MetadataImage>> },
    /// For shard 0: the old owner has given the log up.
    Released(Box<HandedLog>),
    /// For the new owner: the log.
    TakeOver(Box<HandedLog>),
    /// For shard 0: the sender owns the partition, whether or not that has moved.
    Ended,
    /// For every shard: send the held requests to this owner.
    Resume(ShardId),
}
