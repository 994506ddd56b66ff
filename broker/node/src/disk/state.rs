//! The disk state that a shard's read path and write path share.

use ringlog_partition::slab::{Key, Slab};
use ringlog_storage::{DiskOp, FileId};

use crate::disk::handles::Handles;
use crate::disk::read::{ColdRead, ReadOwner};
use crate::disk::read_cache::ReadCache;
use crate::disk::scheduler::{Class, Scheduler, Ticket};
use crate::disk::segment_file::WriteRates;
use crate::disk::space::SpaceAccount;
use crate::memory::LogWrite;
use crate::message::Completion;
use crate::metrics::DiskBegun;

/// An operation of a log, in flight.
#[derive(Clone, Copy, Debug)]
pub struct LogOp {
    pub slot: Key,
    /// The log's id of the operation.
    pub id: u64,
    pub file: FileId,
    pub begun: DiskBegun,
    /// Present for a direct write.
    pub ticket: Option<Ticket>,
    /// The class under which `VolumeLoad` counts the operation, if any.
    pub class: Option<Class>,
}

/// A request that waits in the scheduler.
pub enum Queued {
    /// The pending writes of the log in this slot, as they are when the scheduler starts the
    /// commit.
    Commit(Key),
    /// An operation of the log in this slot.
    Flush(Key, DiskOp<LogWrite>),
    /// A read whose next step is a range of a segment.
    Read(ColdRead),
    /// A job that flushes files.
    FlushJob(Box<dyn FnOnce() -> Completion + Send>),
    /// A background job, with an estimate of the bytes that it reads and writes.
    Background(u64, Box<dyn FnOnce() -> Completion + Send>),
}

/// The owner of a disk operation in flight.
#[derive(Debug)]
pub enum DiskWork {
    /// An operation of a log.
    Log(LogOp),
    /// A read of records.
    Read { by: ReadOwner, ticket: Ticket, begun: DiskBegun },
    /// A request to the kernel to write back a segment's dirty pages.
    WriteBack { slot: Key, file: FileId },
}

/// The disk as one shard sees it.
#[derive(Default)]
pub struct DiskState {
    /// Operations by the token that their completion carries.
    pub in_flight: Slab<DiskWork>,
    pub handles: Handles,
    pub space: SpaceAccount,
    pub rates: WriteRates,
    pub scheduler: Scheduler<Queued>,
    pub read_cache: ReadCache,
    /// A read was refused for lack of memory since the last tick.
    pub has_refused_reads: bool,
}
