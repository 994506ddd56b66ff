//! Reads the segments of a controller's metadata log at its start, and finds where they are
//! damaged.
//!
//! The log is usable up to its first damaged batch. A voter can fetch the rest again. Until then,
//! the mark of what it had flushed keeps it from voting for a candidate that lacks those records.

use ringlog_metadata::MetadataPosition;

use super::{CommitMode, CommitState, LogEntry, MemoryLog};

/// The file in the metadata log's directory that holds [`super::StoredRaftState::flushed`] and
/// [`super::StoredRaftState::commits`]. Kafka ignores it.
pub const FLUSHED_FILE: &str = "ringlog.flushed";

/// One line of [`FLUSHED_FILE`]: a label, a position and a checksum.
fn render_line(label: &str, last: MetadataPosition) -> String {
    let text = format!("{label}{:020} {:010}", last.offset + 1, last.epoch);
    let checksum = twox_hash::XxHash32::oneshot(0, text.as_bytes());
    format!("{text} {checksum:08x}\n")
}

/// The position in the intact line that has this label, if there is such a line.
fn find_line(bytes: &[u8], label: &str) -> Option<MetadataPosition> {
    String::from_utf8_lossy(bytes).split_inclusive('\n').find_map(|line| {
        let mut words = line.strip_prefix(label)?.split(' ');
        let offset = words.next()?.parse::<i64>().ok()?.checked_sub(1)?;
        let last = MetadataPosition { offset, epoch: words.next()?.parse().ok()? };
        (render_line(label, last) == line).then_some(last)
    })
}

/// The content of [`FLUSHED_FILE`]. Its length depends only on the commit mode, so that it can be
/// overwritten in place.
pub fn render_flushed(last: MetadataPosition, commits: CommitState) -> Vec<u8> {
    let commit_mode = match commits.commit_mode {
        CommitMode::Shared => String::new(),
        CommitMode::AloneAfter(record) => render_line("alone ", record),
        CommitMode::Superseded => render_line("superseded ", last),
    };
    [render_line("", last), render_line("committed ", commits.last), commit_mode]
        .concat()
        .into_bytes()
}

/// Reads the last flushed record from [`FLUSHED_FILE`]. Returns `None` if its line is damaged.
pub fn parse_flushed(bytes: &[u8]) -> Option<MetadataPosition> {
    find_line(bytes, "")
}

/// Reads the other lines of [`FLUSHED_FILE`], which earlier versions did not write.
pub fn parse_commits(bytes: &[u8]) -> CommitState {
    let commit_mode = match find_line(bytes, "superseded ") {
        Some(_) => CommitMode::Superseded,
        None => find_line(bytes, "alone ").map_or(CommitMode::Shared, CommitMode::AloneAfter),
    };
    CommitState {
        last: find_line(bytes, "committed ").unwrap_or(MetadataPosition::START),
        commit_mode,
    }
}

/// Collects the batches that continue a snapshot, from segments in ascending order.
pub struct RecoveryScan {
    /// The batches after the snapshot that were found so far.
    pub log: MemoryLog,
    /// The last record that was read, which may be before the snapshot's end.
    previous: Option<MetadataPosition>,
    /// The epoch in `quorum-state`. No batch can have a higher one.
    epoch_max: i32,
    /// The mark of what was flushed. No batch up to its offset can have a higher epoch.
    flushed: MetadataPosition,
}

impl RecoveryScan {
    /// Starts after the snapshot whose last record is at `start`.
    pub fn new(
        start: MetadataPosition,
        epoch_max: Option<i32>,
        flushed: Option<MetadataPosition>,
    ) -> RecoveryScan {
        RecoveryScan {
            log: MemoryLog::after(start),
            previous: None,
            epoch_max: epoch_max.unwrap_or(i32::MAX),
            flushed: flushed.unwrap_or(MetadataPosition::START),
        }
    }

    /// Reads a segment, and returns how many of its bytes are intact and continue the log. If that
    /// is not all of them, later segments must not be read.
    pub fn segment(&mut self, base_offset: i64, bytes: &[u8]) -> usize {
        let mut previous =
            self.previous.unwrap_or(MetadataPosition { offset: base_offset - 1, epoch: 0 });
        let start = self.log.start();
        let mut intact = 0;
        // The CRC covers neither a batch's offset nor its epoch, so both are checked here.
        while let Ok(entry) = LogEntry::parse(&bytes[intact..])
            && entry.follows(previous)
            && entry.last.epoch <= self.epoch_max
            && (entry.last.offset > self.flushed.offset || entry.last.epoch <= self.flushed.epoch)
        {
            let size = entry.bytes.len();
            let last = entry.last;
            if entry.follows(self.log.last())
                && self.previous.is_none_or(|it| it == self.log.last())
            {
                self.log.push(entry);
            } else if last.offset > start.offset || last.offset == start.offset && last != start {
                break;
            }
            intact += size;
            previous = last;
            self.previous = Some(last);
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
    let has_batch_at = |at: usize| rest[at + MAGIC_AT] == 2 && LogEntry::parse(&rest[at..]).is_ok();
    !(0..rest.len().saturating_sub(MAGIC_AT)).any(has_batch_at)
}
