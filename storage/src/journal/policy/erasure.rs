//! Decides when a journal is emptied, so that it keeps no copy of deleted records.
//!
//! A busy journal overwrites its entries, but a quiet one would keep them for months. So once a
//! segment with entries is gone, for whatever reason, the journal is closed until the logs have
//! stored all its records. The owner then cuts the file to nothing and flushes it. No entry is
//! needed at that time, so a crash may leave either the old file or the empty one.

use super::logs::{LogMut, LogTable, Usage};
use crate::FileId;
use crate::journal::Kind;

/// The seconds between two searches for deleted segments. Producers are slower during an erasure,
/// so many deletions should share one.
const SEARCH_TICKS: u32 = 60;
/// After this many rolls, a segment is assumed to be gone. A search takes quadratic time in the
/// segments of a log.
const ROLLS_MAX: u32 = 500;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The journal is not known to have deleted records.
    Clean,
    /// It has some, and is erased after the next quiet interval.
    Due,
    /// It is closed, and the logs store their records.
    Draining,
    /// The owner empties the file.
    Truncating,
}

/// What one journal knows about its deleted records.
pub struct Erasure<T: LogTable> {
    pub stage: Stage,
    /// The segments that have had entries since the last erasure.
    segments: Vec<(T::Key, FileId)>,
    /// How many of them are not the first of their log.
    rolls: u32,
    ticks: u32,
    /// The journal's sequence number at the last search.
    searched_head: u64,
}

impl<T: LogTable> Erasure<T> {
    pub fn new() -> Erasure<T> {
        Erasure { stage: Stage::Clean, segments: Vec::new(), rolls: 0, ticks: 0, searched_head: 0 }
    }

    /// Whether the journal has to be closed.
    #[inline]
    pub fn is_under_way(&self) -> bool {
        matches!(self.stage, Stage::Draining | Stage::Truncating)
    }

    /// Notes that the journal gets an entry for a segment.
    #[inline]
    pub fn note_entry(&mut self, key: T::Key, usage: &mut Usage, file: FileId) {
        if self.stage == Stage::Clean && usage.last_file != Some(file) {
            self.rolls += u32::from(usage.last_file.is_some());
            usage.last_file = Some(file);
            self.segments.push((key, file));
        }
    }

    /// Notes that the file is empty, and that the journal goes on at the sequence number `head`.
    pub fn finish(&mut self, head: u64) {
        self.stage = Stage::Clean;
        self.searched_head = head;
    }

    /// Once a second, with the journal's next sequence number and its size.
    pub fn tick(&mut self, logs: &mut T, kind: Kind, head: u64, size: u64) {
        self.ticks = (self.ticks + 1) % SEARCH_TICKS;
        if self.ticks > 0 {
            return;
        }
        let is_gone =
            |&(key, file)| logs.log(key, kind).is_none_or(|(log, _)| log.is_retired(file));
        if self.rolls > ROLLS_MAX || self.segments.iter().any(is_gone) {
            self.rolls = 0;
            self.stage = Stage::Due;
            for (key, _) in self.segments.drain(..) {
                if let Some(LogMut { usage, .. }) = logs.log_mut(key, kind) {
                    usage.last_file = None;
                }
            }
        }
        let is_quiet = head - std::mem::replace(&mut self.searched_head, head) < size;
        if self.stage == Stage::Due && is_quiet {
            self.stage = Stage::Draining;
        }
    }
}
