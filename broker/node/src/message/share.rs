//! The messages between the shard that has a share group member's connection and the shards that
//! own its partitions. A shard sends them to itself too. `shares/mod.rs` shows their order.
//!
//! `request` is always the request's key on the connection's shard, and `entry` is the position of
//! a partition in that request.

use std::sync::Arc;

use ringlog_api::share_fetch::FetchBudget;
use ringlog_coordinators::share::partition::{Acknowledgement, AcquiredOffsets, Refusal};
use ringlog_coordinators::share::session::ShareSession;
use ringlog_metadata::TopicPartition;
use ringlog_partition::slab::{SharePartitionKey, ShareRequestKey};
use ringlog_shard::buf::Slice;
use ringlog_wire::ErrorCode;

/// What a member does to a share partition, other than fetching.
#[derive(Debug)]
pub enum SharePartitionChange {
    /// Its session has added the partition.
    Join,
    /// It acknowledges records. The owner answers with [`ShareMessage::Acknowledged`].
    Acknowledge { request: ShareRequestKey, entry: u32, acknowledgements: Vec<Acknowledgement> },
    /// Its session has ended.
    Release,
}

/// One partition's part in a visit. The owner fills it in, and sends it back.
#[derive(Debug)]
pub struct PartitionAcquisition {
    pub entry: u32,
    pub topic_partition: TopicPartition,
    /// Whether the fetch has begun with this partition.
    pub is_first: bool,
    /// The end of the last batch that the fetch has from this partition. A response must not have a
    /// batch twice, or out of order.
    pub sent_to: i64,
    pub error: ErrorCode,
    /// The batches that this visit adds.
    pub slices: Vec<Slice>,
    /// The offsets in them that the member has acquired.
    pub acquired: Vec<AcquiredOffsets>,
    /// The share partition's key on the owner, if the fetch now waits in its queue.
    pub queue: Option<SharePartitionKey>,
    /// Whether the fetch waits there only for records that the log may have already.
    pub awaits_backlog: bool,
}

/// A fetch's attempt to acquire records on one shard.
#[derive(Debug)]
pub struct AcquireAttempt {
    pub request: ShareRequestKey,
    pub session: Arc<ShareSession>,
    pub budget: FetchBudget,
    pub portions: Vec<PartitionAcquisition>,
}

/// A message about a share partition.
#[derive(Debug)]
pub enum ShareMessage {
    /// For the owner: what a member does to these partitions.
    Changes(Arc<ShareSession>, Vec<(TopicPartition, SharePartitionChange)>),
    /// The acknowledgements are stored, or have failed.
    Acknowledged { request: ShareRequestKey, entry: u32, refusal: Option<Refusal> },
    /// For the owner, which answers with [`ShareMessage::Visited`].
    Visit(AcquireAttempt),
    /// The visit with its results.
    Visited(AcquireAttempt),
    /// It is this fetch's turn. It must answer with a visit, or leave the queue.
    Wake { request: ShareRequestKey, entry: u32 },
    /// For the owner: the fetch leaves these queues.
    Leave { request: ShareRequestKey, queues: Vec<SharePartitionKey> },
}
