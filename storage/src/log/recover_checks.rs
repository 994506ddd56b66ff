//! Keeps recovery from cutting off what no crash can have left.
//!
//! A crash leaves zeros, torn batches and later segments behind them. It does not leave intact
//! batches that contradict a file's name, a checkpoint or each other. Nothing tells which side of
//! such a contradiction is right, so the log stays closed and keeps its records.

use std::path::{Path, PathBuf};

use ringlog_wire::batch::legacy;

use super::open::{OpenError, PartitionDirListing, RecoveryHint, TruncationReason, at};
use super::recover::RecoveryOutcome;
use super::scan::SegmentScanner;
use crate::ops::{Chunk, Disk};
use crate::segment::{file_name, parse_name};

/// The empty file that makes [`OpenError::StartAfterEnd`] last, because a broker with an offline
/// log does not stop cleanly. Like every temporary file, it is removed once the log has opened.
const REFUSED_START: &str = "start-after-end.tmp";

impl<C: Chunk> RecoveryOutcome<C> {
    /// Checks that opening the log would remove only what a crash or a damaged byte explains.
    ///
    /// # Errors
    /// The contradiction, or an error of the disk.
    pub fn check_cut(
        &self,
        disk: &mut dyn Disk,
        dir: &Path,
        listing: &PartitionDirListing,
        hint: RecoveryHint,
    ) -> Result<(), OpenError> {
        let path_of = |base_offset| dir.join(file_name(base_offset, "log"));
        // Old messages are the first of their log, unless its format was ever set back.
        if let Some(first) = listing.segments.iter().find(|it| it.size > 0) {
            refuse_old_format(disk, path_of(first.base_offset), 0)?;
        }
        if let Some(start) = self.report.restarted_at
            && (hint.clean || listing.strays.iter().any(|name| name == REFUSED_START))
        {
            at(dir, disk.replace(&dir.join(REFUSED_START), &[]))?;
            return Err(OpenError::StartAfterEnd { start, end: self.end });
        }
        let Some(cut) = self.report.cut else { return Ok(()) };
        let path = path_of(cut.base_offset);
        let position = cut.position;
        refuse_old_format(disk, path.clone(), position)?;
        let mut scanner = SegmentScanner::new(disk);
        if cut.reason != TruncationReason::Unwritten
            && let Some(header) = at(&path, scanner.intact_batch(&path, position))?
        {
            if position == 0 && self.is_misnamed(listing, hint, cut.base_offset, header.base_offset)
            {
                return Err(OpenError::MisnamedSegment { path, first_offset: header.base_offset });
            }
            if let TruncationReason::Epoch { latest, found } = cut.reason {
                return Err(OpenError::EpochOrder { path, position, latest, found });
            }
        }
        let removed = &self.report.removed_segments;
        for &base_offset in removed {
            let path = path_of(base_offset);
            let Some(header) = at(&path, scanner.intact_batch(&path, 0))? else { continue };
            if self.is_misnamed(listing, hint, base_offset, header.base_offset) {
                return Err(OpenError::MisnamedSegment { path, first_offset: header.base_offset });
            }
            if removed[0] < self.end {
                let path = path_of(removed[0]);
                let previous = path_of(self.segments.back().map_or(0, |it| it.base_offset));
                return Err(OpenError::OverlappingSegment {
                    path,
                    previous,
                    previous_end: self.end,
                });
            }
        }
        Ok(())
    }

    /// Whether no crash explains why the segment at `base_offset` begins with `first_offset`. An
    /// unflushed segment can show the old blocks of another one, and a follower's can begin late.
    fn is_misnamed(
        &self,
        listing: &PartitionDirListing,
        hint: RecoveryHint,
        base_offset: i64,
        first_offset: i64,
    ) -> bool {
        let files_at = |offset| listing.segments.iter().find(|it| it.base_offset == offset);
        let flushed = hint.recovery_point.max(listing.snapshots.last().copied().unwrap_or(0));
        let was_flushed = hint.clean
            || self.end < flushed
            || files_at(base_offset).is_some_and(|it| it.timeindex_size > Some(0));
        let has_left_index =
            listing.strays.iter().any(|it| parse_name(it, "index") == Some(first_offset));
        let is_missed = files_at(first_offset).is_none()
            && (first_offset == self.end || has_left_index && base_offset > self.end);
        first_offset < base_offset && (was_flushed || is_missed)
    }
}

fn refuse_old_format(disk: &mut dyn Disk, path: PathBuf, position: u64) -> Result<(), OpenError> {
    let mut read = |size| {
        let mut bytes = vec![0; size];
        at(&path, disk.read_at(&path, position, &mut bytes)).map(|_| bytes)
    };
    match legacy::size(&read(legacy::HEAD_BYTES)?) {
        Some(size) if legacy::is_message(&read(size)?) => Err(OpenError::OldFormat(path)),
        _ => Ok(()),
    }
}
