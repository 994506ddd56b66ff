//! What the reads and the writes of a shard know of each other.

use ringlog_machines::slab::{Key, Slab};
use ringlog_storage::FileId;

use crate::metrics::DiskBegun;
use crate::node::disk::flush_gate::OpClass;
use crate::node::disk::handles::Handles;
use crate::node::disk::read::ReadOwner;
use crate::node::disk::read_ahead::ReadAhead;
use crate::node::disk::read_throttle::ReadThrottle;
use crate::node::disk::segment_file::WriteRates;

/// An operation of a log, in flight.
#[derive(Clone, Copy, Debug)]
pub struct LogOp {
    pub slot: Key,
    /// The log's id of the operation.
    pub id: u64,
    pub file: FileId,
    pub begun: DiskBegun,
    /// It counts towards the write throttle.
    pub is_throttled: bool,
    pub class: OpClass,
}

/// What a disk operation in flight belongs to.
#[derive(Debug)]
pub enum DiskWork {
    /// An operation of a log.
    Log(LogOp),
    /// Records are read.
    Read { by: ReadOwner, bytes: usize, begun: DiskBegun },
    /// The kernel begins to write back what it has cached of that segment.
    WriteBack { slot: Key, file: FileId },
}

/// The disk as one shard sees it.
#[derive(Default)]
pub struct DiskState {
    /// Operations by the token that their completion carries.
    pub in_flight: Slab<DiskWork>,
    pub handles: Handles,
    pub rates: WriteRates,
    pub read_throttle: ReadThrottle,
    pub read_ahead: ReadAhead,
    /// A read was refused for lack of memory since the last tick.
    pub has_refused_reads: bool,
}
