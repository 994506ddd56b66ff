//! Reads the segments of a controller's metadata log at its start, and finds where they are
//! damaged.
//!
//! The log is usable up to its first damaged batch. A voter can fetch the rest again. Until then,
//! the mark of what it had flushed keeps it from voting for a candidate that lacks those records.

use super::{Entry, MemoryLog};
use crate::metadata::Position;

/// The file in the metadata log's directory that holds [`super::Stored::flushed`]. Kafka ignores
/// it.
pub const FLUSHED_FILE: &str = "ringlog.flushed";

/// The content of [`FLUSHED_FILE`]. Its length is fixed, so that it can be overwritten in place.
pub fn render_flushed(last: Position) -> Vec<u8> {
    let text = format!("{:020} {:010}", last.offset + 1, last.epoch);
    let checksum = twox_hash::XxHash32::oneshot(0, text.as_bytes());
    format!("{text} {checksum:08x}\n").into_bytes()
}

/// Reads [`FLUSHED_FILE`]. Returns `None` if it is damaged.
pub fn parse_flushed(bytes: &[u8]) -> Option<Position> {
    let mut words = str::from_utf8(bytes).ok()?.split(' ');
    let offset = words.next()?.parse::<i64>().ok()?.checked_sub(1)?;
    let last = Position { offset, epoch: words.next()?.parse().ok()? };
    (render_flushed(last) == bytes).then_some(last)
}

/// Collects the batches that continue a snapshot, from segments in ascending order.
pub struct Scan {
    /// The batches after the snapshot that were found so far.
    pub log: MemoryLog,
    /// The last record that was read, which may be before the snapshot's end.
    previous: Option<Position>,
    /// The epoch in `quorum-state`. No batch can have a higher one.
    epoch_max: i32,
    /// The mark of what was flushed. No batch up to its offset can have a higher epoch.
    flushed: Position,
}

impl Scan {
    /// Starts after the snapshot whose last record is at `start`.
    pub fn new(start: Position, epoch_max: Option<i32>, flushed: Option<Position>) -> Scan {
        Scan {
            log: MemoryLog::after(start),
            previous: None,
            epoch_max: epoch_max.unwrap_or(i32::MAX),
            flushed: flushed.unwrap_or(Position::START),
        }
    }

    /// Reads a segment, and returns how many of its bytes are intact and continue the log. If that
    /// is not all of them, later segments must not be read.
    pub fn segment(&mut self, base_offset: i64, bytes: &[u8]) -> usize {
        let mut previous = self.previous.unwrap_or(Position { offset: base_offset - 1, epoch: 0 });
        let (start, mut intact) = (self.log.start(), 0);
        // The CRC covers neither a batch's offset nor its epoch, so both are checked here.
        while let Ok(entry) = Entry::parse(&bytes[intact..])
            && entry.follows(previous)
            && entry.last.epoch <= self.epoch_max
            && (entry.last.offset > self.flushed.offset || entry.last.epoch <= self.flushed.epoch)
        {
            let (size, last) = (entry.bytes.len(), entry.last);
            if entry.follows(self.log.last())
                && self.previous.is_none_or(|it| it == self.log.last())
            {
                self.log.push(entry);
            } else if last.offset > start.offset || last.offset == start.offset && last != start {
                break;
            }
            (intact, previous, self.previous) = (intact + size, last, Some(last));
        }
        intact
    }

    /// Whether a segment with this base offset continues the batches that were read.
    pub fn continues_at(&self, base_offset: i64) -> bool {
        self.previous.is_some_and(|last| last.offset + 1 == base_offset)
    }

    /// Whether the batches that were read reach the snapshot's end, so that appends can continue
    /// the files.
    pub fn reaches_snapshot(&self) -> bool {
        self.previous == Some(self.log.last())
    }
}

/// Whether the bytes after the last intact batch can be the remains of an interrupted write: no
/// intact batch follows in them.
pub fn may_be_torn(rest: &[u8]) -> bool {
    const MAGIC_AT: usize = 16;
    let has_batch_at = |at: usize| rest[at + MAGIC_AT] == 2 && Entry::parse(&rest[at..]).is_ok();
    !(0..rest.len().saturating_sub(MAGIC_AT)).any(has_batch_at)
}
