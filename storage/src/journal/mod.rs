//! A shard's journal: its format, [`JournalPolicy`] and replay
//! (`broker/docs/reference/journal.md`).
//!
//! A journal holds a copy of the bytes that logs have appended and not yet written to their
//! segments. Each [`JournalEntry`] says at which position of which segment its bytes belong.
//! Appends never change a segment's bytes, so it does no harm to replay an entry twice or out of
//! order. Two things do change them, and each makes the older entries void:
//!
//! - Compaction, repair and retention touch only flushed segments. The replay skips the entries
//!   below a log's newest producer snapshot, which is written after such a flush.
//! - A truncation, a reopening and a new replica reuse positions. Each begins with a
//!   [`JournalFence`].
//!
//! A log that leaves for another log directory also gets a fence. So if a start finds entries of a
//! log that lies in another directory, somebody has moved that log by hand.
//!
//! ```text
//! ringlog.journals                        the names of the journals, so that a loss is noticed
//! ringlog.journal-do-not-move/
//!     <shard>.<salt>.<number>.cached      frames; the files of a journal take turns
//!     <shard>.<salt>.<number>.flushed
//!     <shard>.<salt>.<word>.cached        a scratch file without frames
//!     <topic id>.<partition>.<era>.fence  empty
//! ```
//!
//! Apache Kafka and older versions of Ringlog refuse to start beside that directory.

mod fences;
mod files;
mod frame;
mod policy;
mod read;
mod replay;
#[cfg(test)]
mod tests;

pub use fences::JournalFences;
pub use files::{
    DIR, FILES, JournalFence, JournalFiles, JournalName, LIST, create, empty_cached,
    is_worth_emptying, remove,
};
pub use frame::{ENTRY_HEADER_BYTES, FRAME_HEADER_BYTES, FrameBuilder, FrameHeader, JournalEntry};
pub use policy::{
    BypassReason, FRAME_BYTES_MAX, FileJob, FramePlacement, JournalConditions, JournalFileAction,
    JournalGroupProgress, JournalPolicy, JournalUsage, JournalWriteMode, LogMut, LogTable,
    WriteRoute,
};
pub use read::{JournalDamage, JournalPortion, read};
pub use replay::{LeftoverEntries, RestoredEntries, select};

use crate::ops::BLOCK_BYTES;

/// Each shard has one journal of each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum JournalKind {
    /// This journal is written through the page cache, so it survives a crash of the process.
    Cached,
    /// This journal is written with direct I/O and flushed, so it also survives a power loss.
    Flushed,
}

impl JournalKind {
    /// Both kinds, in the order of their numbers.
    pub const ALL: [JournalKind; 2] = [JournalKind::Cached, JournalKind::Flushed];

    /// The bytes from the start of a frame of `bytes` bytes to the start of the next frame. Flushed
    /// frames share no block, so that a torn write cannot damage an acknowledged frame.
    pub fn span(self, bytes: usize) -> u64 {
        (bytes as u64).next_multiple_of(match self {
            JournalKind::Cached => 8,
            JournalKind::Flushed => BLOCK_BYTES,
        })
    }

    /// The suffix of the journal's file.
    pub fn name(self) -> &'static str {
        match self {
            JournalKind::Cached => "cached",
            JournalKind::Flushed => "flushed",
        }
    }
}
