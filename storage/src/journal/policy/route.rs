//! The two ways that a log's new records can take, and every reason for bypassing the journal.

use crate::journal::{JournalKind, JournalSizes};

/// A journal takes as many records as the disk can store in this many seconds. So its files are
/// empty before Linux writes them back, and a stop or a replay takes about twice that time.
const BACKLOG_SECONDS_MAX: u64 = 12;
/// The backlog may take 1/4 of the disk's spare space, which it needs twice.
const BACKLOG_SPACE_SHARE: u64 = 4;
/// Unwritten records may take 1/2 of the buffer pool. They cannot be evicted, and requests and
/// reads need the other half.
const HELD_MEMORY_SHARE: u64 = 2;

/// The write for which the acknowledgements of a log's new records wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteRoute {
    /// The journal takes the records, and the log writes its segment later.
    Journal,
    /// The log writes its segment at once.
    Segment(BypassReason),
}

/// Why a log's records do not go into a journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BypassReason {
    /// The journal is turned off, could not be created, or has not begun its first turn.
    NoJournal,
    /// The broker stops. Closing the logs writes the records that the journals already have.
    Stopping,
    /// A closed log has records only in a journal. No pin keeps them from being overwritten.
    StrandedLog,
    /// The disk is too full for preallocation, so another process could take the space that
    /// acknowledged records need in their segments.
    DiskNearlyFull,
    /// Memory was needed, and no cache had any to give.
    NoMemory,
    /// Unwritten records take too much of the shard's memory, or of their directory's part of it.
    TooMuchUnwritten,
    /// The journal has no room until older records are stored in their segments.
    JournalFull,
    /// A write to the page cache waits for the disk, so the journal saves no time.
    JournalSlow,
    /// The journal has met a disk error.
    JournalFailed,
    /// No producer waits for the log. It catches up with its leader, or it is about to be removed,
    /// moved or truncated, for which its segments must be complete.
    NotAwaited,
    /// The log has failed, and acknowledges nothing more.
    LogFailed,
    /// A power loss could still take the segment's file, and the replay creates no file.
    NewSegment,
    /// Unflushed records have left the memory, because the topic was not `synced` until now.
    Evicted,
    /// The log has enough records for an efficient write of its own.
    LargeWrite,
}

impl BypassReason {
    /// Whether the reason ends by itself as the disk stores older records.
    pub(super) fn is_passing(self) -> bool {
        use BypassReason::{JournalFull, JournalSlow, NoMemory, TooMuchUnwritten};
        matches!(self, JournalFull | JournalSlow | NoMemory | TooMuchUnwritten)
    }
}

/// The state of a shard and of one log directory in a turn.
#[derive(Clone, Copy, Debug)]
pub struct JournalConditions {
    /// Whether the broker stops.
    pub is_stopping: bool,
    /// Whether the directory has [stranded logs](crate::journal::JournalFences::stranded).
    pub has_stranded_logs: bool,
    /// The bytes by which the disk can fill up before segments are no longer preallocated.
    pub spare_disk_bytes: u64,
    /// The bytes that the directory may have in the page cache before Linux writes them back.
    pub dirty_bytes_max: u64,
    /// How fast the disk has lately stored this shard's records, while some were due.
    pub stored_bytes_per_second: u64,
    /// How many shards have their journals on the disk.
    pub shards: u64,
    /// Whether memory was needed since the last turn, and no cache had any to give.
    pub is_short_of_memory: bool,
    /// The shard's buffer pool.
    pub shard_memory: UnwrittenMemoryUsage,
    /// The directory's part of that pool.
    pub dir_memory: UnwrittenMemoryUsage,
}

/// How much of a budget of memory is held by unwritten records.
#[derive(Clone, Copy, Debug)]
pub struct UnwrittenMemoryUsage {
    /// The bytes that cannot be evicted until they are written.
    pub held_bytes: u64,
    /// The budget.
    pub budget_bytes: u64,
}

impl UnwrittenMemoryUsage {
    #[inline]
    fn is_excessive(self) -> bool {
        self.held_bytes > self.budget_bytes / HELD_MEMORY_SHARE
    }
}

impl JournalConditions {
    /// How large a journal may grow now. Linux would write a larger one to the disk, which then has
    /// less time for the backlog.
    #[inline]
    pub(super) fn journal_bytes_max(&self, sizes: JournalSizes) -> u64 {
        (self.dirty_bytes_max / self.shards).clamp(sizes.usual, sizes.burst)
    }

    /// The most bytes that should depend on the cached journal.
    #[inline]
    pub(super) fn backlog_bytes_max(&self) -> u64 {
        let by_space = self.spare_disk_bytes / (BACKLOG_SPACE_SHARE * self.shards);
        by_space.min(self.stored_bytes_per_second * BACKLOG_SECONDS_MAX)
    }

    /// Why a journal of `journal_bytes` has to be emptied, if it has to.
    #[inline]
    pub(super) fn reason_to_drain(&self, journal_bytes: u64) -> Option<BypassReason> {
        // The files of all journals may still have to grow to their usual size.
        let growth_bytes = JournalKind::ALL.len() as u64 * journal_bytes * self.shards;
        if self.has_stranded_logs {
            Some(BypassReason::StrandedLog)
        } else if self.spare_disk_bytes <= growth_bytes {
            Some(BypassReason::DiskNearlyFull)
        } else if self.is_short_of_memory {
            Some(BypassReason::NoMemory)
        } else if self.shard_memory.is_excessive() || self.dir_memory.is_excessive() {
            Some(BypassReason::TooMuchUnwritten)
        } else {
            None
        }
    }
}
