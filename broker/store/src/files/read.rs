//! The state of a multi-step disk read.

use std::io;

use ringlog_budgets::account::MemoryCharge;
use ringlog_partition::replica::pusher::LinkId;
use ringlog_partition::slab::{FetchKey, LogKey, OffsetLookupKey};
use ringlog_shard::JobQueue;
use ringlog_shard::buf::{ReadBuf, Slice};
use ringlog_shard::fs::File;
use ringlog_storage::{DiskReadPlan, FileId, Log, ReadPlan, TimestampAndOffset};
use ringlog_wire::batch::BatchError;
use ringlog_wire::link::StreamId;

use crate::files::read_cache::{SegmentKey, SegmentOffset};
use crate::pool::LogMemory;

/// Read buffers, including those of the read cache, may use 1/2 of the pool. So clients that fetch
/// a lot and never read their responses cannot block producers, and the records that were written
/// last stay cached whatever is read.
pub const READING_SHARE: usize = 2;

/// The most bytes in one disk read, which is the capacity of a read buffer.
pub const READ_BYTES_MAX: usize = 1 << 20;

/// One partition of a fetch, in one of the fetch's passes over its partitions.
#[derive(Clone, Copy, Debug)]
pub struct FetchEntry {
    /// The fetch.
    pub request: FetchKey,
    /// A result for an earlier pass than the current one is ignored.
    pub pass: u32,
    /// The partition's position in the fetch.
    pub at: usize,
}

/// A coordinator, from the start of its load until it is unloaded. A late result for an earlier
/// coordinator of the same log does not match it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CoordinatorIncarnation {
    /// The coordinator's log.
    pub log_key: LogKey,
    /// Counts the loads of the shard.
    pub number: u64,
}

/// The request that a read serves. The read covers the offsets `from..upto`.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs, reason = "each variant says what its fields are for")]
pub enum ReadPurpose {
    /// One partition of a fetch.
    Fetch { entry_ref: FetchEntry, from: i64, upto: i64, bytes_max: usize },
    /// The load of a coordinator.
    Load { incarnation: CoordinatorIncarnation, from: i64, upto: i64, bytes_max: usize },
    /// The next push of a stream on a peer link.
    Push {
        link: LinkId,
        stream: StreamId,
        /// The log that the stream replicates.
        log_key: LogKey,
        from: i64,
        upto: i64,
        bytes_max: usize,
    },
    /// The last batch of a mirror's partition, which its leader compares with the source's.
    LastBatch { log_key: LogKey, from: i64, upto: i64 },
    /// The next piece of a log's backup in the bucket.
    Backup { log_key: LogKey, from: i64, upto: i64 },
    /// A search by time.
    Offsets { request: OffsetLookupKey, at: usize, target: i64, from: i64, upto: i64 },
}

impl ReadPurpose {
    /// The start offset, end offset and byte limit of the read. Returns `None` for a timestamp
    /// search.
    pub fn range(&self) -> Option<(i64, i64, usize)> {
        match *self {
            ReadPurpose::Fetch { from, upto, bytes_max, .. }
            | ReadPurpose::Push { from, upto, bytes_max, .. }
            | ReadPurpose::Load { from, upto, bytes_max, .. } => Some((from, upto, bytes_max)),
            // A read returns at least one batch.
            ReadPurpose::LastBatch { from, upto, .. } => Some((from, upto, 1)),
            ReadPurpose::Backup { from, upto, .. } => Some((from, upto, READ_BYTES_MAX)),
            ReadPurpose::Offsets { .. } => None,
        }
    }
}

/// A read in progress.
#[derive(Clone, Debug)]
pub struct ColdRead {
    /// The log.
    pub log_key: LogKey,
    /// The request that the read serves.
    pub purpose: ReadPurpose,
    /// The next step of the read.
    pub plan: ReadPlan<Slice>,
}

impl ColdRead {
    /// Where the wanted records begin. Returns `None` for a timestamp search, and if the plan needs
    /// no file.
    pub fn start(&self) -> Option<SegmentOffset> {
        let segment = SegmentKey { log_key: self.log_key, file: self.file()? };
        Some(SegmentOffset { segment, offset: self.purpose.range()?.0 })
    }

    /// The segment that the plan reads, if it needs a file.
    pub fn file(&self) -> Option<FileId> {
        match &self.plan {
            ReadPlan::Disk(plan) => Some(plan.file),
            ReadPlan::Index(plan) => Some(plan.file),
            ReadPlan::Memory { .. } | ReadPlan::Empty => None,
        }
    }
}

/// The recipient of a disk read.
#[derive(Debug)]
pub enum ReadRecipient {
    /// A request is waiting for the read.
    Request(ColdRead),
    /// A read-ahead that no request has asked for yet.
    Ahead(SegmentOffset, DiskReadPlan),
}

impl ReadRecipient {
    /// The key of the log that is read.
    pub fn log_key(&self) -> LogKey {
        match self {
            ReadRecipient::Request(read) => read.log_key,
            ReadRecipient::Ahead(start, _) => start.segment.log_key,
        }
    }

    /// See [`ColdRead::start`].
    pub fn start(&self) -> Option<SegmentOffset> {
        match self {
            ReadRecipient::Request(read) => read.start(),
            ReadRecipient::Ahead(start, _) => Some(*start),
        }
    }
}

/// Where a helper thread reads a log's file by its name.
///
/// The cleaner and a repair give a segment's name to another file, on the ordered helper. While one
/// of them is at work, a read must keep its order with their jobs. At other times it need not wait
/// behind that helper's flushes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadQueue(pub JobQueue);

impl ReadQueue {
    /// The queue for a read of `log` that begins now, and that would like to use `preferred`.
    pub fn choose(log: &Log<LogMemory>, preferred: JobQueue) -> ReadQueue {
        ReadQueue(if log.is_cleaning() { JobQueue::Ordered } else { preferred })
    }

    /// Whether a read that has just ended may have found another file under the name. A round that
    /// has ended too has retired the old file, which the log notices by itself.
    pub fn has_raced(self, log: &Log<LogMemory>) -> bool {
        self.0 != JobQueue::Ordered && log.is_cleaning()
    }
}

/// The result of a read step on the helper thread.
#[derive(Debug)]
pub enum BlockingRead {
    /// A handle to a segment.
    File(FileId, io::Result<File>),
    /// The two index files of a segment.
    Index(FileId, io::Result<(Vec<u8>, Vec<u8>)>),
    /// Records of a backlog from the page cache, or a batch that takes several read buffers.
    Records(io::Result<Vec<ReadBuf>>),
    /// A large batch in one piece on the heap, with the charge for it.
    OnHeap { plan: DiskReadPlan, bytes: io::Result<Vec<u8>>, _charge: MemoryCharge },
    /// The result of a timestamp search in a compressed batch: a match, or the offset at which to
    /// continue.
    Searched(Result<Result<TimestampAndOffset, i64>, BatchError>),
}

/// Limits a first read to the size of one read buffer; the whole batches in that range are a valid
/// result. If not even one batch fits, the log asks for a larger read, which runs on the helper
/// thread.
pub fn within_a_read(mut plan: ReadPlan<Slice>) -> ReadPlan<Slice> {
    if let ReadPlan::Disk(plan) = &mut plan {
        plan.bytes = plan.bytes.min(READ_BYTES_MAX);
    }
    plan
}
