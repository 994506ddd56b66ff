//! How the store reaches the rest of its shard, and how its helper threads reach the store.

use std::io;

use ringlog_dirs::scheduler::IoTicket;
use ringlog_ids::DirIndex;
use ringlog_partition::slab::{LogKey, OffsetLookupKey};
use ringlog_shard::JobQueue;
use ringlog_shard::buf::Slice;
use ringlog_shard::fs::File;
use ringlog_storage::{DiskError, journal};
use ringlog_wire::ErrorCode;

use crate::files::handles::FileJob;
use crate::files::read::{BlockingRead, ColdRead, ReadPurpose, ReadQueue};
use crate::files::segment_file::SegmentFile;

/// The type of a shard's messages. It carries the results of the store's jobs, which the shard
/// gives to [`StoreIo::job_done`](crate::StoreIo::job_done).
pub trait StoreMessage: From<CompletedJob> + Send + 'static {
    /// The type of the shard's events. Those of the store keep their order among the others.
    type Event: From<StoreEvent>;
}

/// Something that the rest of the shard has to act on.
#[derive(Debug)]
pub enum StoreEvent {
    /// A read from the disk has ended. No slices mean that there was no memory for them.
    ReadDone(ReadPurpose, Result<Vec<Slice>, ErrorCode>),
    /// A read of the log with this key has found a damaged batch at this offset. The read has
    /// ended.
    Damaged(LogKey, i64, ReadPurpose),
    /// A read has found no records before the next segment, which begins at this offset.
    Gap(ColdRead, i64),
    /// Asks for the next step of a timestamp search, if its client is still connected.
    Search(ColdRead),
    /// A search by time has ended.
    SearchDone {
        /// The lookup that has asked.
        request: OffsetLookupKey,
        /// The entry's position in that lookup.
        at: usize,
        /// The record's offset, timestamp and leader epoch.
        found: Option<(i64, i64, i32)>,
    },
}

/// The result of a job of the store. Only the store can look inside.
pub struct CompletedJob(pub(crate) StoreJob);

#[allow(clippy::large_enum_variant, reason = "a shard boxes the message that carries it")]
pub(crate) enum StoreJob {
    /// A file operation of a log has ended. If it created a segment, the result is the open file.
    LogOp {
        dir: DirIndex,
        queue: JobQueue,
        token: u64,
        job: FileJob,
        result: Result<Option<SegmentFile>, DiskError>,
    },
    /// A step of a read from the disk.
    Read(ColdRead, ReadQueue, BlockingRead),
    /// A job on a file of a journal, with the file that it has opened.
    JournalFile(DirIndex, journal::JournalKind, journal::FileJob, io::Result<Option<File>>),
    /// The write of a frame to the cached journal, with its token and its bytes.
    JournalWritten(u64, io::Result<u32>),
    /// The free space has been measured.
    SpaceMeasured(DirIndex),
    /// A background job has moved about this many bytes.
    Background(IoTicket, u64),
}
