//! The ways that a log's new records can take, and every reason for bypassing the journal.

use crate::journal::JournalKind;

/// The write for which the acknowledgements of a log's new records wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteRoute {
    /// The journal takes the records, and the log writes its segment later.
    Journal,
    /// The log writes its segment when it has a large piece. Until then it may get another route.
    Gathering,
    /// The log writes its segment at once.
    Segment(BypassReason),
}

impl WriteRoute {
    /// The argument for [`Log::write_behind`](crate::Log::write_behind).
    #[inline]
    pub fn is_write_behind(self) -> bool {
        match self {
            WriteRoute::Journal | WriteRoute::Gathering => true,
            WriteRoute::Segment(_) => false,
        }
    }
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
    /// Memory is short, and records cannot be evicted until they are written.
    NoMemory,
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

/// How the owner writes a journal's frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JournalWriteMode {
    /// The shard writes each frame itself, and waits for the write.
    Blocking,
    /// The shard submits the writes, and they complete in any order.
    Submitted,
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
    /// Whether the disk does not keep up, so that the logs write through the page cache.
    pub is_volume_behind: bool,
    /// Whether logs of this shard wait for their turn to write.
    pub has_queued_writes: bool,
    /// The bytes that have arrived in sockets, and wait until the shard has time for them. It is
    /// enough to count up to [`input_bytes_wanted`](super::JournalPolicy::input_bytes_wanted).
    pub waiting_input_bytes: u64,
    /// Whether the broker has other disks too.
    pub has_other_disks: bool,
    /// How many shards have their journals on the disk.
    pub shards: u64,
    /// Whether the shard needs the memory that unwritten records hold.
    pub is_short_of_memory: bool,
}

impl JournalConditions {
    /// How a journal of this kind is written. A submitted write to the page cache wakes a thread.
    /// That pays only if the write may well block, or if a block would keep the shard from its
    /// other disks.
    #[inline]
    pub(super) fn write_mode(&self, kind: JournalKind) -> JournalWriteMode {
        if kind == JournalKind::Flushed || self.is_volume_behind || self.has_other_disks {
            JournalWriteMode::Submitted
        } else {
            JournalWriteMode::Blocking
        }
    }

    /// Why a journal of `journal_bytes` has to be emptied, if it has to.
    #[inline]
    pub(super) fn reason_to_drain(&self, journal_bytes: u64) -> Option<BypassReason> {
        // The files of all journals may still have to grow to their full size.
        let growth_bytes = JournalKind::ALL.len() as u64 * journal_bytes * self.shards;
        if self.has_stranded_logs {
            Some(BypassReason::StrandedLog)
        } else if self.spare_disk_bytes <= growth_bytes {
            Some(BypassReason::DiskNearlyFull)
        } else if self.is_short_of_memory {
            Some(BypassReason::NoMemory)
        } else {
            None
        }
    }
}
