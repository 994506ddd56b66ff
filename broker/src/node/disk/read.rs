//! The state of a multi-step disk read.

use std::io;

use ringlog_machines::slab::Key;
use ringlog_shard::buf::Slice;
use ringlog_shard::fs::File;
use ringlog_storage::{DiskPlan, FileId, ReadPlan, TimeAnswer};
use ringlog_wire::batch::BatchError;

/// The part of the pool that read buffers may have: clients that ask for much and read nothing must
/// not hold up those who write.
pub const READING_SHARE: usize = 2;

/// Most bytes of one read: a read buffer holds no more.
pub const READ_BYTES_MAX: usize = 1 << 20;

/// The request that a read serves.
#[derive(Clone, Copy, Debug)]

pub enum ReadFor {
    /// The fetch's entry `at`, in that pass.
    Fetch { request: Key, pass: u32, at: usize, from: i64, upto: i64, bytes_max: usize },
    /// A coordinator's log, read from its beginning, for that coordinator of it.
    Load { slot: Key, incarnation: u64, from: i64, upto: i64, bytes_max: usize },
    /// A search by time.
    Offsets { request: Key, at: usize, target: i64, from: i64, upto: i64 },
}

impl ReadFor {
    /// What batches it wants: from, up to, most bytes. `None` for a search.
    pub fn range(&self) -> Option<(i64, i64, usize)> {
        match *self {
            ReadFor::Fetch { from, upto, bytes_max, .. }
            | ReadFor::Load { from, upto, bytes_max, .. } => Some((from, upto, bytes_max)),
            ReadFor::Offsets { .. } => None,
        }
    }
}

/// A read in progress.
#[derive(Clone, Debug)]
pub struct ColdRead {
    /// The log.
    pub slot: Key,
    /// The request that the read serves.
    pub purpose: ReadFor,
    /// The next step.
    pub plan: ReadPlan<Slice>,
}

/// The recipient of a disk read.
#[derive(Debug)]
pub enum ReadOwner {
    /// A request is waiting for the read.
    Asking(ColdRead),
    /// A read-ahead that no request has asked for yet.
    Ahead(Key),
}

/// What a read on the helper thread brought.
#[derive(Debug)]
pub enum BlockingRead {
    /// A handle to a segment.
    File(FileId, io::Result<File>),
    /// The two index files of a segment.
    Index(FileId, io::Result<(Vec<u8>, Vec<u8>)>),
    /// More bytes than a read buffer holds.
    Large(DiskPlan, io::Result<Vec<u8>>),
    /// What a compressed batch says to a search by time: an answer, or where to go on.
    Searched(Result<Result<TimeAnswer, i64>, BatchError>),
}

/// Cuts a first attempt to what one read buffer holds: whole batches of it are an answer. A batch
/// that does not fit makes the log ask for more, and that is read on the helper thread.
pub fn within_a_read(mut plan: ReadPlan<Slice>) -> ReadPlan<Slice> {
    if let ReadPlan::Disk(plan) = &mut plan {
        plan.bytes = plan.bytes.min(READ_BYTES_MAX);
    }
    plan
}
