//! The messages that move a partition to another shard. `components/handover.rs` has their order.

use std::sync::Arc;
use std::time::Instant;

use ringlog_ids::{DirIndex, ShardId};
use ringlog_metadata::{MetadataImage, TopicPartition};
use ringlog_partition::refused::ProducerOrder;
use ringlog_partition::replica::Partition;
use ringlog_partition::slab::LogKey;
use ringlog_shard::fs::File;
use ringlog_storage::FileId;
use ringlog_storage::journal::JournalFences;

use crate::memory::pool::LogMemory;

/// One attempt to move a partition.
#[derive(Clone, Copy, Debug)]
pub struct ShardMove {
    /// Later attempts have higher numbers, from 1.
    pub number: u64,
    pub partition: TopicPartition,
    pub from: ShardId,
    pub to: ShardId,
}

/// Tells an open log apart from all others of this process, on whichever shard it is. A log that is
/// opened again gets another identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogIdentity {
    pub partition: TopicPartition,
    /// A shard that has had the log, and the log's key there. Keys are not used twice.
    pub origin: (ShardId, LogKey),
}

/// What a shard knows about a log, and what must still be known after a move to another shard.
#[derive(Debug, Default)]
pub struct PortableState {
    /// Whether recovery has missed flushed records, and the partition has had no leader since.
    pub is_damaged: bool,
    /// When `flush.ms` demands the next flush, in milliseconds of the steady clock.
    pub flush_due_ms: Option<i64>,
    /// When the log was last read from the disk.
    pub read_at: Option<Instant>,
    /// The address for the answers of the bucket, from the log's first request on.
    pub identity: Option<LogIdentity>,
}

/// All of a local replica that goes to another shard.
pub struct PortableReplica {
    pub partition: Partition<LogMemory>,
    pub topic_partition: TopicPartition,
    pub dir: DirIndex,
    /// The handles of the open segments. The new shard counts them against its own limit.
    pub files: Vec<(FileId, File)>,
    pub portable: PortableState,
}

/// An open log between two shards. It has no chunk, and no operation in flight.
pub struct HandedLog {
    pub replica: PortableReplica,
    /// By log directory, because the log may have been in others.
    pub fences: Vec<JournalFences>,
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
