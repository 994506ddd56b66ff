//! What reaches a shard from other threads: messages of other shards over the bus, and completions
//! of its own jobs on helper threads.
//!
//! Invariant: every question that is sent is answered exactly once, with the key it came with; a
//! key that no longer names anything makes the answer void. Questions in flight are bounded by
//! connections × requests in flight.

use std::io;
use std::ops::Deref;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Weak};

use ringlog_machines::cluster::holds::Holds;
use ringlog_machines::coordinator;
use ringlog_machines::datadir::PartitionEnd;
use ringlog_machines::metadata::Delta;
use ringlog_machines::metadata::request::{ControlAnswer, ControlAsk};
use ringlog_machines::metadata::snapshot_schedule::SnapshotFile;
use ringlog_machines::partition::{Acks, Isolation, IsrChange, TopicPartition};
use ringlog_machines::slab::Key;
use ringlog_machines::validate::Refusal;
use ringlog_shard::ConnId;
use ringlog_storage::cleaner::{CleanError, Cleaner, Swap, Traffic};
use ringlog_storage::{AbortedPlan, AbortedSearch, DiskError, Log, OpenError, RecoveryReport};
use ringlog_wire::api::envelope::EnvelopeRequest;
use ringlog_wire::error::ErrorCode;
use ringlog_wire::records::PartitionChangeRecord;

use crate::api::fetch::{FetchAsk, Fetched, Requester};
use crate::api::partitions::{Answer, OffsetAsk, OffsetFound, Question};
use crate::api::{ReplyTo, forward};
use crate::metrics::{Detail, Snapshot};
use crate::node::disk::handles::FileJob;
use crate::node::disk::read::{BlockingRead, ColdRead};
use crate::node::disk::scheduler::Ticket;
use crate::node::disk::segment_file::SegmentFile;
use crate::node::memory::LogMemory;

/// A shard's core with our messages.
pub type ShardCore = ringlog_shard::Core<Message>;

/// The recipient of a produce request's results.
#[derive(Clone, Copy, Debug)]
pub enum ProduceFor {
    /// The request under this key, with acks = 1 or all.
    Request(Key, Acks),
    /// No response is sent, but this connection is closed if any part is refused: acks = 0 (rule 11
    /// of `wire/PROTOCOL.md`).
    Nobody(ConnId),
}

/// The parts of a produce request whose partitions another shard owns.
pub struct Forwarded {
    pub on_behalf: ProduceFor,
    /// The request's version.
    pub version: i16,
    pub transactional_id: Option<Arc<str>>,
    pub parts: Vec<ProducePart>,
}

/// One partition's part of a produce request, on its way to the owner.
#[derive(Debug)]
pub struct ProducePart {
    /// Its place in the request.
    pub entry: u32,
    /// Where it goes.
    pub to: TopicPartition,
    /// The records as the client sent them.
    pub records: OnBus,
    /// Whether their predecessors were refused because the partition was not known yet.
    pub is_overtaking: bool,
}

/// Records on their way from one shard to another: memory that the sender answers for until the
/// owner has dropped them.
#[derive(Debug)]
pub struct OnBus {
    records: Box<[u8]>,
    sum: Arc<AtomicUsize>,
}

impl OnBus {
    /// A copy, which counts in `sum` as long as it lives.
    pub fn new(records: &[u8], sum: &Arc<AtomicUsize>) -> OnBus {
        sum.fetch_add(records.len(), Ordering::Relaxed);
        OnBus { records: records.into(), sum: Arc::clone(sum) }
    }
}

impl Deref for OnBus {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.records
    }
}

impl Drop for OnBus {
    fn drop(&mut self) {
        self.sum.fetch_sub(self.records.len(), Ordering::Relaxed);
    }
}

/// What became of one partition's part of a produce request.
#[derive(Clone, Debug)]
pub struct Produced {
    /// Its place in the request.
    pub entry: u32,
    /// None, or why not.
    pub error: ErrorCode,
    /// What goes with an error; its records are bounded.
    pub refusal: Option<Box<Refusal>>,
    /// The first record's offset, -1 on error.
    pub base_offset: i64,
    /// The broker's time, where the topic takes it, else -1.
    pub log_append_time: i64,
    /// The log's first offset, -1 on error.
    pub log_start: i64,
}

impl Produced {
    /// It was not appended, or is not known to be.
    pub fn failed(entry: u32, error: ErrorCode, refusal: Option<Box<Refusal>>) -> Produced {
        let none = -1;
        Produced {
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
    /// The fetch on the asking shard.
    pub request: Key,
    /// Its pass: an answer to an earlier one is void.
    pub pass: u32,
    /// Most bytes of all asks together.
    pub bytes_max: usize,
    /// Which records its reader wants to see.
    pub isolation: Isolation,
    /// Who that is.
    pub requester: Requester,
    /// The session of the reader: whatever moves is told under its place there, once. Without one,
    /// the fetch is told once when there is more.
    pub session: Option<Key>,
    /// What it wants.
    pub asks: Vec<FetchAsk>,
}

/// One question for a partition.
#[derive(Clone, Copy, Debug)]
pub struct Query {
    /// Its place among the request's questions.
    pub entry: u32,
    /// About which partition.
    pub of: TopicPartition,
    /// What.
    pub question: Question,
}

/// An answer on its way.
#[derive(Clone, Debug)]
pub struct Answered {
    /// The question's place.
    pub entry: u32,
    /// The answer, or Kafka's code.
    pub result: Result<Answer, ErrorCode>,
}

/// What waits for the checkpoint files to be written.
#[derive(Debug)]
pub enum AfterCheckpoint {
    /// These entries of a DeleteRecords query.
    Deletions { request: Key, entries: Vec<u32> },
    /// The truncation of a follower's log.
    Truncation(TopicPartition),
}

/// Which part of the asking shard gets a coordinator's answer.
#[derive(Clone, Copy, Debug)]
pub enum CoordinatorCaller {
    /// A client's request, and the place of the question in it.
    Client(Key, usize),
    /// Records that wait for their transaction to be verified.
    Produce(Key),
    /// Offsets that wait for their transaction to be verified.
    OffsetCommit(Key),
}

/// Which part of the asking shard gets the controller's answer.
#[derive(Clone, Copy, Debug)]
pub enum ControllerCaller {
    /// A client's request.
    Client(Key),
    /// The pool of producer ids.
    ProducerIds,
    /// A failed log that needs a new leader epoch.
    FailedLog(Key),
    /// Nobody waits for the answer.
    Nobody,
}

/// The end of an attempt to open a partition's log.
pub type Opened = Result<(Log<LogMemory>, RecoveryReport), OpenError>;

/// A message for a shard.
#[allow(missing_docs, reason = "each variant says what its fields are for")]
pub enum Message {
    /// Append these; answer with [`Message::Produced`] as each is acknowledged, or say with
    /// [`Message::UnackedFailed`] that one is refused.
    Produce(Forwarded),
    /// A part of a produce request with acks = 0 of this connection was refused.
    UnackedFailed { conn: ConnId, error: ErrorCode },
    /// Answers to [`Message::Produce`].
    Produced { request: Key, results: Vec<Produced> },
    /// Read these; answer with [`Message::Fetched`], then say once with [`Message::Wake`] or
    /// [`Message::Moved`] when any of them has more.
    Fetch(FetchPart),
    /// The answer to [`Message::Fetch`].
    Fetched { request: Key, pass: u32, results: Vec<Fetched> },
    /// A fetch's partitions have more.
    Wake { request: Key },
    /// The partitions at these positions of a fetch session have changed.
    Moved { session: Key, places: Vec<u32> },
    /// Find these offsets, for as long as somebody holds `wanted`.
    Offsets { request: Key, asks: Vec<OffsetAsk>, wanted: Weak<()> },
    /// The answer to [`Message::Offsets`].
    OffsetsFound { request: Key, results: Vec<OffsetFound> },
    /// Answer these questions about partitions.
    Ask { request: Key, asks: Vec<Query> },
    /// The answers to [`Message::Ask`], in any order.
    Answers { request: Key, answers: Vec<Answered> },
    /// For the coordinator of that partition; answer with [`Message::Coordinated`].
    Coordinate { caller: CoordinatorCaller, of: TopicPartition, ask: coordinator::Ask },
    /// The coordinator's answer.
    Coordinated { caller: CoordinatorCaller, answer: Result<coordinator::Answer, ErrorCode> },
    /// For the controller on shard 0.
    Control { caller: ControllerCaller, ask: ControlAsk, bytes: usize },
    /// From outside the shards: a change for the controller to write.
    ChangePartition(Box<PartitionChangeRecord>),
    /// The controller's answer.
    Controlled { caller: ControllerCaller, answer: ControlAnswer },
    /// The cluster's metadata has changed.
    Delta(Arc<Delta>),
    /// The sender has applied the last [`Message::Delta`].
    DeltaApplied,
    /// The survey of the other brokers' settings has changed which deletions are held back.
    Holds(Arc<Holds>),
    /// Recovery points have moved.
    RecoveryPoints(Vec<(TopicPartition, PartitionEnd)>),
    /// Write the offsets that were just reported, and answer then.
    SaveCheckpoints(AfterCheckpoint),
    /// Whether the files were written that a truncation waits for.
    CheckpointsSaved(TopicPartition, bool),
    /// The controller has refused a leader's proposal.
    IsrChangeRefused(TopicPartition, IsrChange),
    /// The controller's response to a forwarded request.
    Forwarded(ReplyTo, Vec<u8>),
    /// A forwarded request has no response from the controller.
    ForwardFailed(ReplyTo, Box<EnvelopeRequest>, forward::Failure),
    /// A job of this shard on a helper thread has ended.
    Completed(Box<Completion>),
    /// The HTTP thread asks for health or metrics.
    Snapshot { detail: Detail, to: Sender<Snapshot> },
    /// Write what is dirty, close the logs, and stop.
    Stop,
}

/// The result of a job on a helper thread.
pub enum Completion {
    /// An operation of a log; a segment that was created comes open.
    LogOp { token: u64, job: FileJob, result: Result<Option<SegmentFile>, DiskError> },
    /// A job that was counted as a flush of the volume.
    Flushed(Box<Completion>),
    /// A background job that has moved about `bytes`.
    Background { ticket: Ticket, bytes: u64, result: Box<Completion> },
    /// A step of a read from the disk.
    Read(ColdRead, BlockingRead),
    /// An index of aborted transactions of the log in `slot`, for (fetch, pass, entry).
    AbortedIndex {
        entry_ref: (Key, u32, usize),
        slot: Key,
        step: (AbortedSearch, AbortedPlan),
        bytes: io::Result<Vec<u8>>,
    },
    /// A job of log compaction.
    Cleaner(CleanerJob),
    /// An attempt to open a partition's log.
    LogOpened(TopicPartition, Box<Opened>),
    /// A step in removing the files of deleted segments, with those that are left.
    FilesRemoved(Vec<PathBuf>, io::Result<()>),
    /// A deleted partition's directory is on its way out.
    LogRemoved,
    /// An attempt to close the log of a replica that has become tiered.
    LogClosed(TopicPartition, Result<(), DiskError>),
    /// The free space has been measured.
    SpaceMeasured,
    /// An attempt to write the checkpoint files.
    CheckpointsWritten(io::Result<()>),
    /// An attempt to write a snapshot of the metadata.
    SnapshotWritten(io::Result<SnapshotFile>),
    /// The size of the volume, for that query.
    VolumeMeasured(Key, Answered),
}

/// The result of a job in a round of log compaction.
pub enum CleanerJob {
    /// A step was taken, which may have completed a segment.
    Stepped(Box<Cleaner>, Traffic, Option<Swap>),
    /// No step was taken: the disk lacks room, and deleted files are still there.
    NoRoom(Box<Cleaner>),
    /// A segment was put in place, leaving these `.deleted` files.
    Swapped(Box<Cleaner>, Swap, Result<Vec<PathBuf>, DiskError>),
    /// The round has cleaned the log up to this offset, was cancelled (`None`), or has failed.
    Ended(Result<Option<i64>, CleanError>),
}
