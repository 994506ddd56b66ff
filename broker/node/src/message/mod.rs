//! The messages that reach a shard from other threads: from other shards over the bus, and from
//! helper threads when its jobs complete.
//!
//! Invariant: except for the one-way messages of peer links, every request between shards is
//! answered exactly once, with the key that it carried. An answer whose key is no longer in use is
//! ignored. The number of such messages in flight is bounded by connections × requests in flight.

pub mod event;
pub mod handover;
pub mod share;

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use ringlog_api::fetch::{FetchRequester, FetchedPartition, PartitionFetch};
use ringlog_api::off_shard::BuiltResponse;
use ringlog_api::outcome::EnvelopedRequest;
use ringlog_api::partitions::{
    OffsetLookup, OffsetLookupResult, PartitionRequest, PartitionResponse,
};
use ringlog_cluster::membership::handle::ClusterNotice;
use ringlog_config::InvalidValue;
use ringlog_coordinators::group::OffsetsCursor;
use ringlog_coordinators::txn;
use ringlog_ids::DirIndex;
use ringlog_metadata::access::AclSubject;
use ringlog_metadata::placement::balance::{BalanceDecision, BalancePlanner};
use ringlog_metadata::{IsolationLevel, TopicPartition};
use ringlog_metrics::ShardQuery;
use ringlog_net::resolver::ListenerSecurity;
use ringlog_partition::datadir::PartitionEnd;
use ringlog_partition::datadir::several::LogMoveNames;
use ringlog_partition::fetch_session::FetchSession;
use ringlog_partition::replica::Acks;
use ringlog_partition::replica::pusher::{LinkId, SharedLink};
use ringlog_partition::slab::{
    CoordinatorCallKey, FetchKey, ForwardKey, HandoverKey, LogKey, OffsetCommitKey,
    OffsetLookupKey, PartitionCallKey, ProduceKey, SessionKey, ShareOffsetsKey, SharePartitionKey,
    StateCallKey, VerificationKey,
};
use ringlog_partition::tier::backup::{BackupDraft, SealedBackup};
use ringlog_partition::tier::read_cache::{DownloadFault, DownloadedContent, RemoteDownload};
use ringlog_partition::tier::{bucket, replica};
use ringlog_partition::validate::ProduceError;
use ringlog_shard::ConnId;
use ringlog_shard::buf::Slice;
use ringlog_shard::panics::CaughtPanic;
use ringlog_storage::cleaner::{CleanError, Cleaner, CleanerTraffic, SegmentSwap};
use ringlog_storage::{
    AbortedTxnSearch, CopyError, DiskError, GapRefill, Log, LogCopy, OpenError, RecoveryReport,
    SegmentCheck, SegmentCheckResult, SegmentUpload, StoredBatches, TxnIndexReadPlan, UploadError,
    UploadPiece,
};
use ringlog_store::{CompletedJob, FetchEntry, LogIdentity, LogMemory, ReadQueue, StoreMessage};
use ringlog_wire::error::ErrorCode;
use ringlog_wire::link::{LeaderPush, LinkTerms, ReportEntry};

use crate::message::event::ShardEvent;
use crate::message::handover::HandoverMessage;
use crate::message::share::ShareMessage;

/// A shard's reactor with our messages.
pub type ShardReactor = ringlog_shard::Reactor<ShardMessage>;

/// Anything that reaches a shard from another thread.
pub enum ShardMessage {
    /// A part of another shard has a request or an answer.
    Part(BusMessage),
    /// A job of this shard on a helper thread has ended.
    Completed(Box<JobCompletion>),
    /// The membership thread has news of the cluster.
    Cluster(ClusterNotice),
    /// Someone asks for this shard's figures.
    Query(ShardQuery),
}

impl StoreMessage for ShardMessage {
    type Event = ShardEvent;
}

impl From<CompletedJob> for ShardMessage {
    fn from(job: CompletedJob) -> ShardMessage {
        ShardMessage::Completed(Box::new(JobCompletion::Store(job)))
    }
}

/// The recipient of a produce request's results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProduceOrigin {
    /// The request under this key, with acks = 1 or all.
    Request(ProduceKey, Acks),
    /// The request has acks = 0, so no response is sent. This connection is closed if any part is
    /// refused (rule 11 of `wire/PROTOCOL.md`).
    AcksZero(ConnId),
}

/// What the parts of a produce request have in common.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardedProduce {
    pub on_behalf: ProduceOrigin,
    /// The request's version.
    pub version: i16,
    pub transactional_id: Option<Arc<str>>,
}

/// One partition's records from a produce request, on their way to the owning shard.
#[derive(Debug)]
pub struct ProducePart {
    pub request: ForwardedProduce,
    /// The partition's position in the request.
    pub entry: u32,
    /// The partition to append to.
    pub to: TopicPartition,
    /// The records as the client sent them.
    pub records: Bytes,
    /// Whether earlier records were refused because the partition was not known yet.
    pub is_overtaking: bool,
}

impl ProducePart {
    /// Whether `next` is a later part of the same request. Requests with acks = 0 have no key, so
    /// two of them can pass for one, which does no harm.
    pub fn is_continued_by(&self, next: &ProducePart) -> bool {
        self.request == next.request && self.entry < next.entry
    }
}

/// The result for one partition of a produce request.
#[derive(Clone, Debug)]
pub struct ProducedPartition {
    /// The partition's position in the request.
    pub entry: u32,
    /// The error code, or `ErrorCode::None` on success.
    pub error: ErrorCode,
    /// Details of the error. The number of records that they list is bounded.
    pub refusal: Option<Box<ProduceError>>,
    /// The first record's offset, -1 on error.
    pub base_offset: i64,
    /// The broker's timestamp if the topic uses `LogAppendTime`, otherwise -1.
    pub log_append_time: i64,
    /// The log's first offset, -1 on error.
    pub log_start: i64,
}

impl ProducedPartition {
    /// The result for records that were not appended, or whose fate is unknown.
    pub fn failed(
        entry: u32,
        error: ErrorCode,
        refusal: Option<Box<ProduceError>>,
    ) -> ProducedPartition {
        let none = -1;
        ProducedPartition {
            entry,
            error,
            refusal,
            base_offset: none,
            log_append_time: none,
            log_start: none,
        }
    }
}

/// A shard's part of a fetch that another shard serves.
#[derive(Debug)]
pub struct FetchPart {
    /// The fetch's key on the shard that received it.
    pub request: FetchKey,
    /// The fetch's current pass over its partitions. Results of an earlier pass are ignored.
    pub pass: u32,
    /// When the shard must answer, even if some of its disk reads have not ended.
    pub timeout_at: Option<std::time::Instant>,
    /// The most bytes to return for all partitions together.
    pub bytes_max: usize,
    /// The isolation level of the fetch.
    pub isolation: IsolationLevel,
    /// Who sent the fetch.
    pub requester: FetchRequester,
    /// The fetch session, if any. With a session, each partition that changes is reported once, by
    /// its position in the session. Without a session, the fetch is woken once when there is more
    /// data.
    pub session: Option<SessionKey>,
    /// The partitions to read.
    pub fetches: Vec<PartitionFetch>,
}

/// A message that moves a fetch session to the shard of its client's new connection.
#[derive(Debug)]
pub enum FetchSessionHandover {
    /// Asks for the session `id`, if `subject` may use it. Without a `request`, the client has
    /// closed the session, and there is no answer.
    Ask { request: Option<HandoverKey>, id: i32, subject: Option<AclSubject> },
    /// The answer, with the session if the shard had it.
    Response { request: HandoverKey, session: Option<Box<FetchSession>> },
}

/// A request to one partition.
#[derive(Clone, Copy, Debug)]
pub struct RequestEntry {
    /// The position of this entry in the client's request.
    pub entry: u32,
    /// The partition that is addressed.
    pub topic_partition: TopicPartition,
    /// The operation to perform.
    pub subrequest: PartitionRequest,
}

/// One partition's response, on its way back to the requesting shard.
#[derive(Clone, Debug)]
pub struct RoutedPartitionResponse {
    /// The position of the entry that this response belongs to.
    pub entry: u32,
    /// The result, or a Kafka error code.
    pub result: Result<PartitionResponse, ErrorCode>,
}

/// What waits for the checkpoint files to be written.
#[derive(Debug)]
pub enum AfterCheckpoint {
    /// The given entries of a DeleteRecords request, and the log start offsets of their logs.
    Deletions { request: PartitionCallKey, entries: Vec<u32>, starts: Vec<(LogKey, i64)> },
    /// The truncation of a follower's log in this directory.
    Truncation(DirIndex, TopicPartition),
    /// The last step of the move of the log that had this key.
    Move(LogKey),
    /// The replicas with these keys and log start offsets. Followers then report those.
    LogStarts(Vec<(LogKey, i64)>),
}

/// The component of the requesting shard that gets a coordinator's response.
#[derive(Clone, Copy, Debug)]
pub enum CoordinatorCaller {
    /// A client's request, and the position of the entry within that request.
    Client(CoordinatorCallKey, usize),
    /// Records that wait for their transaction to be verified.
    Produce(VerificationKey),
    /// Offsets that wait for their transaction to be verified.
    OffsetCommit(OffsetCommitKey),
    /// The round of questions about open transactions that has this number.
    Inquiry(u64),
    /// A call of this node to a share coordinator.
    ShareState(StateCallKey),
    /// A DescribeShareGroupOffsets request, and the position of the group within that request.
    ShareOffsets(ShareOffsetsKey, usize),
}

impl BusMessage {
    /// The answer to questions about open transactions. A missing finding counts as no answer.
    pub fn findings(
        caller: CoordinatorCaller,
        findings: Vec<txn::settle::OpenTxnFinding>,
    ) -> BusMessage {
        let response = ringlog_coordinators::CoordinatorResponse::Transaction(
            txn::TxnResponse::Findings(findings),
        );
        BusMessage::Coordinated { caller, response: Ok(response) }
    }
}

/// The high watermark of each partition, or why its leader has not told it.
pub type Ends = Vec<(TopicPartition, Result<i64, ErrorCode>)>;

/// The end of an attempt to open a partition's log.
pub type Opened = Result<(Log<LogMemory>, RecoveryReport), OpenError>;

/// The entries of a follower's report that concern the partitions of one shard.
pub struct ForwardedReport {
    /// The follower's terms, within this broker's limits.
    pub terms: LinkTerms,
    pub entries: Vec<ReportEntry>,
    pub shared: Arc<SharedLink>,
}

/// A message between the shard that has a peer link's connection and a shard that owns some of its
/// partitions.
pub enum LinkMessage {
    /// For an owner: its part of a follower's report.
    Report(ForwardedReport),
    /// For the connection's shard: headers to send, each with its records.
    Pushes(Vec<(LeaderPush, Vec<Slice>)>),
    /// For an owner: the connection has ended.
    Closed,
}

/// A message between the parts of two shards. A shard also sends these to itself.
#[allow(missing_docs, reason = "each variant says what its fields are for")]
pub enum BusMessage {
    /// Asks the owner to append records. The owner answers each part in a
    /// [`BusMessage::Produced`]. With acks = 0 it only reports a refusal, with
    /// [`BusMessage::UnackedFailed`].
    Produce(Vec<ProducePart>),
    /// A part of a produce request with acks = 0 of this connection was refused.
    UnackedFailed { conn: ConnId, error: ErrorCode },
    /// All answers to [`BusMessage::Produce`] of one turn, each with the key of its request.
    Produced(Vec<(ProduceKey, ProducedPartition)>),
    /// Asks the owner to read partitions. The owner answers with [`BusMessage::Fetched`], and later
    /// sends [`BusMessage::Wake`] or [`BusMessage::Moved`] once when a partition has more data.
    Fetch(FetchPart),
    /// The answer to [`BusMessage::Fetch`]. `lacks_memory` says that a read has lacked memory.
    Fetched { request: FetchKey, pass: u32, results: Vec<FetchedPartition>, lacks_memory: bool },
    /// A partition that this fetch waits for has more data.
    Wake { request: FetchKey },
    /// The partitions that have changed in one turn, each as a fetch session and a position in it.
    Moved(Vec<(SessionKey, u32)>),
    /// A fetch session moves between shards.
    Handover(Box<FetchSessionHandover>),
    /// A partition moves between shards.
    ShardMove(HandoverMessage),
    /// A job has ended that a tiered replica had begun before it moved to this shard.
    TierJobEnded(LogIdentity, Box<TierJob>),
    /// A partition that has moved here has acknowledged a marker of the request with this key.
    MarkerWritten { request: PartitionCallKey, entry: u32, error: ErrorCode },
    /// Something that concerns a share partition.
    Share(Box<ShareMessage>),
    /// Something that concerns a peer link.
    Link(LinkId, LinkMessage),
    /// Asks the owner to look up offsets. The lookup is abandoned once `wanted` has no holder.
    Offsets { request: OffsetLookupKey, lookups: Vec<OffsetLookup>, wanted: Weak<()> },
    /// The answer to [`BusMessage::Offsets`].
    OffsetsFound { request: OffsetLookupKey, results: Vec<OffsetLookupResult> },
    /// The one answer to `ShardEvent::FindEnds`. A shard sends it only to itself.
    EndsFound { request: ShareOffsetsKey, ends: Ends },
    /// Requests to partitions that the receiving shard owns.
    Subrequests { request: PartitionCallKey, entries: Vec<RequestEntry> },
    /// The answers to [`BusMessage::Subrequests`], in any order.
    PartitionResponses { request: PartitionCallKey, responses: Vec<RoutedPartitionResponse> },
    /// A request to the coordinator of `topic_partition`, which answers with
    /// [`BusMessage::Coordinated`].
    Coordinate {
        caller: CoordinatorCaller,
        requester: Option<ringlog_coordinators::memory::Owner>,
        topic_partition: TopicPartition,
        subrequest: ringlog_coordinators::CoordinatorRequest,
    },
    /// The coordinator's answer.
    Coordinated {
        caller: CoordinatorCaller,
        response: Result<ringlog_coordinators::CoordinatorResponse, ErrorCode>,
    },
    /// Recovery points have moved.
    RecoveryPoints(Vec<(TopicPartition, PartitionEnd)>),
    /// Asks for the reported offsets to be written to the checkpoint files of a log directory, and
    /// for an answer after the write.
    SaveCheckpoints(DirIndex, AfterCheckpoint),
    /// The answer to an [`AfterCheckpoint::Truncation`], with whether the files were written.
    CheckpointsSaved(DirIndex, TopicPartition, bool),
    /// The same for an [`AfterCheckpoint::Move`].
    MovePrepared(LogKey, bool),
    /// The checkpoint files have these log start offsets.
    LogStartsSaved(Vec<(LogKey, i64)>),
}

impl From<ShareMessage> for BusMessage {
    fn from(message: ShareMessage) -> BusMessage {
        BusMessage::Share(Box::new(message))
    }
}

/// A helper thread's verdict on the first waiting batch of a partition.
pub struct CheckedBatch {
    pub topic_partition: TopicPartition,
    /// The batch as it must be stored.
    pub stored: Result<Vec<u8>, ProduceError>,
}

/// The result of a job on a helper thread.
pub enum JobCompletion {
    /// The planner has decided on a measurement of the shards, and comes back.
    BalancePlanned(BalanceDecision, BalancePlanner),
    /// The file with the partitions' shards was written, or not.
    PlacementSaved(io::Result<()>),
    /// The file was read that has the TLS and the login of the mirror `name`.
    MirrorSecurity {
        name: String,
        mirror: Box<ringlog_metadata::mirror::Mirror>,
        security: Result<ListenerSecurity, String>,
    },
    /// The allocator has returned its free pages to the system.
    HeapTrimmed,
    /// A job of the store.
    Store(CompletedJob),
    /// The result of [`ringlog_storage::UnstoredRecords::run`] for the log with this key.
    Rescued(LogKey, Result<Result<(), DiskError>, DiskError>),
    /// A background job: what the store's scheduler has to learn, and the job's own result.
    Background(CompletedJob, Box<JobCompletion>),
    /// The check of the request under this key has ended, and it may be forwarded if that passed.
    Checked(ForwardKey, EnvelopedRequest, Result<(), InvalidValue>),
    /// A helper thread has built a large response.
    ResponseBuilt(Result<BuiltResponse, CaughtPanic>),
    /// A produced batch has been checked.
    BatchChecked(CheckedBatch),
    /// The batch of dead letters for a share partition, with the offsets of their records.
    DeadLetters(SharePartitionKey, Vec<u8>, Vec<i64>),
    /// An index of aborted transactions was read for the log `log_key`.
    AbortedIndex {
        entry_ref: FetchEntry,
        log_key: LogKey,
        search: AbortedTxnSearch,
        plan: TxnIndexReadPlan,
        queue: ReadQueue,
        bytes: io::Result<Vec<u8>>,
    },
    /// A job of a backup of the metadata or of committed offsets.
    Backup(BackupJob),
    /// A job of log compaction.
    Cleaner(CleanerJob),
    /// A request to the bucket that belongs to no partition.
    Bucket(BucketJob),
    /// A job of a repair, with the check as the job has left it.
    Repair(SegmentCheck, RepairJob),
    /// A job of a tiered replica, which may have moved to another shard since.
    Tier(LogIdentity, TierJob),
    /// The bucket's answer to a download, or `None` if it has no such object.
    Download(Box<RemoteDownload>, Option<Downloaded>),
    /// An attempt to open a partition's log.
    LogOpened(DirIndex, TopicPartition, Box<Opened>),
    /// A step in removing the files of deleted segments has ended. The paths are the files that
    /// remain.
    FilesRemoved(DirIndex, Vec<PathBuf>, io::Result<()>),
    /// A deleted partition's directory was handed over for removal.
    LogRemoved(DirIndex),
    /// A job of a move between two log directories.
    Move(Box<MoveJob>),
    /// An attempt to close the log of a replica that has become tiered.
    LogClosed(DirIndex, TopicPartition, Result<(), DiskError>),
    /// An attempt to write the checkpoint files.
    CheckpointsWritten(DirIndex, io::Result<()>),
}

/// The two directories of a log's move, and the names that it uses there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogMovePaths {
    pub topic_partition: TopicPartition,
    pub source: DirIndex,
    pub target: DirIndex,
    pub names: LogMoveNames,
}

/// The result of a job of a move.
pub enum MoveJob {
    /// A step has ended that has copied from this segment, or has only made the directories.
    Copied(LogMovePaths, Option<StoredBatches>, Result<LogCopy, CopyError>),
    /// The log was closed, or could not be. The inner result says whether its copy replaces it.
    /// The outer error says whether the log may be opened again without a restart.
    Switched(LogMovePaths, Result<Result<(), CopyError>, (DiskError, bool)>),
    /// What a move has left was handed over for removal.
    Discarded,
}

/// The result of a job in a round of a backup.
pub enum BackupJob {
    /// The bucket has answered a request.
    Answered(bucket::BucketResult),
    /// A page of offsets was added to the body, and more follow after the cursor.
    Paged { draft: Box<BackupDraft>, body: Vec<u8>, after: OffsetsCursor },
    /// The offsets have passed the limit of a backup.
    TooLarge,
    /// The backup is encoded.
    Sealed(Box<SealedBackup>),
}

/// The result of a job in a round of log compaction.
pub enum CleanerJob {
    /// A step has ended. If it completed a cleaned segment, the swap for that segment is included.
    Stepped(Box<Cleaner>, CleanerTraffic, Option<SegmentSwap>),
    /// No step was taken, because the disk is too full until deleted files have been removed.
    NoSpace(Box<Cleaner>),
    /// A segment was put in place, leaving these `.deleted` files.
    Swapped(Box<Cleaner>, SegmentSwap, Result<Vec<PathBuf>, DiskError>),
    /// The round has cleaned the log up to this offset, was cancelled (`None`), or has failed.
    Ended(Result<Option<i64>, CleanError>),
}

/// The result of a job that checks or repairs a segment.
pub enum RepairJob {
    /// A step of the check has ended.
    Checked(Result<SegmentCheckResult, DiskError>),
    /// Whether the damage was overwritten.
    Patched(Result<bool, DiskError>),
    /// The segment that was written into a gap.
    Refilled(Result<Box<GapRefill>, DiskError>),
}

/// The bucket's answer to a request that belongs to no partition.
pub enum BucketJob {
    /// The request was about the bucket's owner.
    Owner(bucket::BucketResult),
    /// The request was the janitor's.
    Janitor(bucket::BucketResult),
}

/// The result of a download from the bucket.
pub type Downloaded = Result<DownloadedContent<Slice>, DownloadFault>;

/// The result of a job of a tiered replica.
pub enum TierJob {
    /// The bucket has answered a request, which has carried `part_bytes` of records.
    Answered {
        ticket: replica::TierRequestTicket,
        part_bytes: usize,
        response: bucket::BucketResult,
    },
    /// A step of an upload has read from the disk.
    Read {
        ticket: replica::TierRequestTicket,
        upload: Box<SegmentUpload>,
        piece: Result<UploadPiece, UploadError>,
    },
}
