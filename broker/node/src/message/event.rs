//! Events, which let one component of a shard notify another without depending on it. `components`
//! delivers all events before the shard takes its next request, message or completion.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlog_api::EncodedResponse;
use ringlog_api::fetch::FetchedPartition;
use ringlog_api::outcome::EnvelopedRequest;
use ringlog_api::partitions::OffsetLookupResult;
use ringlog_coordinators::TxnMarkers;
use ringlog_coordinators::group::streams::TopicCreation;
use ringlog_coordinators::share::state::{ShareKey, StateRequest, StateResult};
use ringlog_metadata::TopicPartition;
use ringlog_partition::replica::PartitionProgress;
use ringlog_partition::slab::{
    GroupCallKey, LogKey, PartitionCallKey, ProgressCallKey, ShareOffsetsKey, SharePartitionKey,
    StateCallKey,
};
use ringlog_shard::ConnId;
use ringlog_shard::buf::Slice;
use ringlog_store::{ColdRead, CoordinatorIncarnation, StoreEvent};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::create_topics::CreatableTopic;
use ringlog_wire::api::list_transactions::{Question, TransactionState};

use crate::message::CoordinatorCaller;

/// A leader's request to a transaction coordinator to confirm that these partitions belong to the
/// transaction.
pub struct TxnVerification {
    /// Who gets the answer.
    pub caller: CoordinatorCaller,
    pub transactional_id: String,
    /// The producer's id and epoch.
    pub producer: (i64, i16),
    pub partitions: Vec<(String, i32)>,
    /// Whether missing partitions are added to the transaction (KIP-890).
    pub add: bool,
}

/// A transaction's markers for the partitions that one other broker leads.
pub struct RemoteMarker {
    /// The key of the pending request that gets a result for each partition.
    pub call_key: PartitionCallKey,
    pub markers: TxnMarkers,
}

/// A leader's questions about open transactions, for the coordinators of one other broker.
pub struct TxnInquiry {
    pub caller: CoordinatorCaller,
    pub broker: i32,
    /// The partitions of `__transaction_state` that the broker is believed to lead.
    pub coordinators: Vec<i32>,
    pub questions: Vec<Question>,
}

/// An inquiry for which an Apache broker has listed the producers' transactional ids.
pub struct ListedInquiry {
    pub inquiry: TxnInquiry,
    pub listed: Vec<TransactionState>,
}

/// The part of this shard that gets the answer of a share coordinator.
#[derive(Clone, Copy, Debug)]
pub enum ShareStateCaller {
    /// The share partition with this key.
    Partition(SharePartitionKey),
    /// The question of the metrics that has this key.
    Metrics(ProgressCallKey),
    /// The call of a share group with this key, for one of its partitions.
    Group(GroupCallKey, TopicPartition),
    /// A DescribeShareGroupOffsets request, with the positions of a group and of its partition.
    Offsets(ShareOffsetsKey, usize, usize),
}

/// Asks the leader of some partitions for their high watermarks.
pub struct EndOffsetLookup {
    /// The key of the DescribeShareGroupOffsets request that gets the answer.
    pub call: ShareOffsetsKey,
    /// The partitions with the names of their topics, sorted by topic.
    pub partitions: Vec<(Arc<str>, TopicPartition)>,
}

/// A request to a share coordinator that runs on another broker.
pub struct RemoteStateCall {
    /// The key of the call that gets the answer.
    pub call: StateCallKey,
    pub key: ShareKey,
    pub request: StateRequest,
    /// When the request fails if it has not been sent.
    pub expires_at: Instant,
}

/// How long the broker waits for the replication of dead letters.
pub const DEAD_LETTERS_TIMEOUT: Duration = Duration::from_secs(8);

/// A batch of dead letters on its way to their topic (KIP-1191).
pub struct DeadLetters {
    /// The key of the share partition that gets [`ShareEvent::DeadLettersWritten`].
    pub sender: SharePartitionKey,
    /// The name of the dead-letter topic.
    pub topic: String,
    pub to: TopicPartition,
    pub batch: Vec<u8>,
}

/// Something that another part of the same shard has to act on.
pub enum ShardEvent {
    /// A partition has waiters or watchers to notify, outside of a commit.
    Advanced(LogKey, PartitionProgress),
    /// The reply to a piece of this connection's long request.
    PieceAnswered(ConnId, Box<EncodedResponse<Slice>>),
    /// This node leads the partition with this key, in a new epoch or with a newly opened log.
    Elected(LogKey),
    /// A leadership has ended: its epoch is over, or the log has failed or is being deleted.
    Resigned(LogKey),
    /// This node follows the partition from the given leader, in a new epoch or with a newly opened
    /// log.
    Follow(TopicPartition, i32),
    /// The tiered replica with this key has been given its role.
    TierRole(LogKey),
    /// The leader of a tiered partition has compared its log with the bucket, and may serve now.
    Reconciled(TopicPartition),
    /// A follower cannot append its leader's records, because the disk is nearly full.
    NoSpaceToFollow(TopicPartition),
    /// Markers must be sent to the broker with this id.
    SendMarker(i32, RemoteMarker),
    /// A verification must be sent to the broker with this id.
    SendVerification(i32, TxnVerification),
    /// An inquiry must be sent to its broker.
    SendInquiry(TxnInquiry),
    /// The broker of an inquiry must describe the ids that it has listed.
    DescribeListed(ListedInquiry),
    /// A coordinator has confirmed this epoch, but the log has an earlier transaction open.
    Superseded { log_key: LogKey, producer_id: i64, epoch: i16 },
    /// Asks the share coordinator of a share partition, wherever it runs. Retriable errors are
    /// retried for about 10 seconds.
    AskShareState(ShareStateCaller, ShareKey, StateRequest),
    /// The one answer to [`ShardEvent::AskShareState`].
    ShareStateAnswered(ShareStateCaller, StateResult),
    /// The controller must get this request, which creates `__share_group_state`.
    CreateShareStateTopic(Box<EnvelopedRequest>),
    /// A request to a share coordinator must be sent to the broker with this id.
    SendShareState(i32, RemoteStateCall),
    /// The broker with this id, which may be this one, must be asked for the ends of its logs.
    FindEnds(i32, EndOffsetLookup),
    /// An operation of the log with this key has failed.
    LogFailed(LogKey),
    /// Asks the store to read batches.
    Read(ColdRead),
    /// The store has something to tell.
    Store(StoreEvent),
    /// Something concerns the share partitions.
    Share(ShareEvent),
    /// The log with this key may be damaged, and should be checked.
    Verify(LogKey),
    /// A damaged segment of the log with this key was repaired.
    Repaired(LogKey),
    /// This coordinator has decided a transaction.
    WriteMarkers(CoordinatorIncarnation, TxnMarkers),
    /// The coordinator with this key needs the internal topics of a streams group.
    CreateTopics(LogKey, Box<TopicCreation>),
}

/// An event of the share partitions.
pub enum ShareEvent {
    /// The share partition with this key gets what its read from this offset has found on the disk.
    Read(SharePartitionKey, i64, Box<FetchedPartition>),
    /// The share partition with this key gets the result of its search for a start offset.
    StartFound(SharePartitionKey, OffsetLookupResult),
    /// Some share partition may be able to write dead letters now.
    DeadLettersDue,
    /// Dead letters must be written, on this broker or on another one.
    WriteDeadLetters(DeadLetters),
    /// The write of this share partition's dead letters has ended, with `acks=all`.
    DeadLettersWritten(SharePartitionKey, ErrorCode),
    /// The controller must create a dead-letter topic.
    CreateDeadLetterTopic(CreatableTopic),
}

impl From<StoreEvent> for ShardEvent {
    fn from(event: StoreEvent) -> ShardEvent {
        ShardEvent::Store(event)
    }
}

impl From<ShareEvent> for ShardEvent {
    fn from(event: ShareEvent) -> ShardEvent {
        ShardEvent::Share(event)
    }
}
