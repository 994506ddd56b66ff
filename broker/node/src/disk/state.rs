//! The disk state that a shard's read path and write path share.

use ringlog_partition::slab::{Key, Slab};
use ringlog_storage::FileId;

use crate::disk::handles::Handles;
use crate::disk::journal::fences::Fences;
use crate::disk::read::{ColdRead, ReadOwner};
use crate::disk::read_cache::ReadCache;
use crate::disk::scheduler::{Class, Scheduler, Ticket};
use crate::disk::space::SpaceAccount;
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
    /// Present for a write.
    pub ticket: Option<Ticket>,
}

/// A request that waits in the scheduler.
pub enum Queued {
    /// The pending writes of the log in this slot, as they are when the scheduler starts the
    /// commit.
    Commit(Key, Class),
    /// A read whose next step is a range of a segment.
    Read(ColdRead),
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
    /// A write or a flush of the flushed journal.
    Journal(DiskBegun, Ticket),
}

/// The disk as one shard sees it.
#[derive(Default)]
pub struct DiskState {
    /// Operations by the token that their completion carries.
    pub in_flight: Slab<DiskWork>,
    pub handles: Handles,
    pub space: SpaceAccount,
    pub fences: Fences,
    /// Since the last commit, memory was needed and no cache had any to give.
    pub is_short_of_memory: bool,
    pub scheduler: Scheduler<Queued>,
    pub read_cache: ReadCache,
    /// A read was refused for lack of memory since the last tick.
    pub has_refused_reads: bool,
}
