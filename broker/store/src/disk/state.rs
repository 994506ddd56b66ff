//! The disk state that a shard's read path and write path share.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use ringlog_dirs::log_dirs::LogDir;
use ringlog_dirs::scheduler::{IoClass, IoScheduler, IoTicket};
use ringlog_dirs::space::SpaceAccount;
use ringlog_ids::DirIndex;
use ringlog_metrics::StartedDiskOp;
use ringlog_partition::slab::{DiskWorkKey, LogKey, Slab};
use ringlog_storage::FileId;
use ringlog_storage::journal::{self, JournalFences};

use crate::files::deleted_files::DeletedFiles;
use crate::files::handles::FileHandles;
use crate::files::misses::CacheMisses;
use crate::files::read::{ColdRead, ReadRecipient};
use crate::files::read_cache::ReadCache;
use crate::message::CompletedJob;
use crate::table::OpenLogs;

/// An operation of a log, in flight.
#[derive(Clone, Copy, Debug)]
pub struct LogOp {
    pub log_key: LogKey,
    /// The log's id of the operation.
    pub id: u64,
    pub file: FileId,
    pub begun: StartedDiskOp,
    /// The bytes that the operation writes.
    pub bytes: u64,
    /// Present for a write to the device.
    pub ticket: Option<IoTicket>,
}

/// A request that waits in the scheduler.
pub enum QueuedIo<M> {
    /// The pending writes of the log with this key, as they are when the scheduler starts the
    /// commit.
    Commit(LogKey, IoClass),
    /// A read whose next step is a range of a segment.
    Read(ColdRead),
    /// A background job, with an estimate of the bytes that it reads and writes.
    Background(u64, Box<dyn FnOnce(CompletedJob) -> M + Send>),
}

/// The owner of a disk operation in flight.
#[derive(Debug)]
pub enum DiskWork {
    /// An operation of a log.
    Log(LogOp),
    /// A read of records.
    Read { by: ReadRecipient, ticket: IoTicket, begun: StartedDiskOp },
    /// A write or a flush of a journal. The ticket names its directory.
    Journal(journal::JournalKind, StartedDiskOp, IoTicket),
}

impl DiskWork {
    /// The operation's ticket, if it counts in a scheduler.
    fn ticket(&self) -> Option<IoTicket> {
        match self {
            DiskWork::Log(op) => op.ticket,
            DiskWork::Read { ticket, .. } | DiskWork::Journal(_, _, ticket) => Some(*ticket),
        }
    }
}

/// One log directory as one shard sees it.
pub struct DirState<M> {
    pub scheduler: IoScheduler<QueuedIo<M>>,
    pub space: SpaceAccount,
    pub fences: JournalFences,
    /// Files of deleted segments that wait for their removal.
    pub deleted_files: DeletedFiles,
    /// This shard's part of [`ringlog_dirs::log_dirs::DiskCondition::backlog_bytes`].
    pub backlog_bytes: u64,
    /// The disk has completed a direct write, a write-back or a flush since the last pulse. A write
    /// to the page cache does not count, because it also succeeds while the device hangs.
    pub has_written: bool,
}

/// The disks as one shard sees them.
pub struct DiskState<M> {
    /// Operations by the token that their completion carries.
    pub in_flight: Slab<DiskWorkKey, DiskWork>,
    pub handles: FileHandles,
    pub dirs: Vec<DirState<M>>,
    /// Since the last commit, memory was needed and no cache had any to give.
    pub is_short_of_memory: bool,
    pub read_cache: ReadCache,
    /// What has lately been read from the disk.
    pub misses: CacheMisses,
    /// When records were last read from a disk again, although the pool could have kept them.
    pub reread_at: Option<Instant>,
    /// A read has found no memory since the last tick.
    pub has_delayed_reads: bool,
    /// A read has found memory since the last tick.
    pub has_begun_reads: bool,
}

impl<M> DiskState<M> {
    /// Asserts that the schedulers agree with the operations in flight, and with the `logs` that
    /// believe they are queued. A log that is wrong about that would never be written again.
    pub fn check_invariants(&self, logs: &OpenLogs) {
        let mut queued = BTreeSet::new();
        for (dir, state) in DirIndex::enumerate(&self.dirs) {
            let tickets = self.in_flight.values().filter_map(DiskWork::ticket);
            state.scheduler.check_invariants(tickets.filter(|ticket| ticket.dir == dir));
            for class in [IoClass::Commit, IoClass::Behind, IoClass::CatchUp] {
                for request in state.scheduler.queued(class) {
                    if let QueuedIo::Commit(log_key, _) = request {
                        assert!(queued.insert((*log_key, class as usize)), "a log is queued once");
                    }
                }
            }
        }
        for log_key in logs.keys() {
            let replica = logs.get(log_key).expect("the key is listed");
            for (class, waits) in replica.waits_to_write.into_iter().enumerate() {
                assert_eq!(waits, queued.contains(&(log_key, class)), "a log knows its queues");
            }
        }
    }

    /// The state for these log directories.
    pub fn new(dirs: &[LogDir]) -> DiskState<M> {
        let state = |(index, dir): (DirIndex, &LogDir)| DirState {
            scheduler: IoScheduler::new(index, Arc::clone(&dir.condition.load)),
            space: SpaceAccount::default(),
            fences: JournalFences::default(),
            deleted_files: DeletedFiles::default(),
            backlog_bytes: 0,
            has_written: false,
        };
        DiskState {
            in_flight: Slab::default(),
            handles: FileHandles::default(),
            dirs: DirIndex::enumerate(dirs).map(state).collect(),
            is_short_of_memory: false,
            read_cache: ReadCache::default(),
            misses: CacheMisses::default(),
            reread_at: None,
            has_delayed_reads: false,
            has_begun_reads: false,
        }
    }

    /// Takes a request that is to start now, with its directory.
    pub fn pop_queued(&mut self, now: Instant) -> Option<(DirIndex, QueuedIo<M>)> {
        let mut dirs = DirIndex::enumerate(&mut self.dirs);
        dirs.find_map(|(dir, state)| Some((dir, state.scheduler.pop(now)?)))
    }

    /// When to call [`DiskState::pop_queued`] again even if nothing completes.
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        self.dirs.iter().filter_map(|state| state.scheduler.deadline(now)).min()
    }
}
