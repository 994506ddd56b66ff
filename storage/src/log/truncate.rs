//! Cutting the log back to an offset, as a follower does when its history has diverged.
//!
//! A truncation blocks, and it is a reopening: the batches go to the disk, the files are cut there,
//! and the log is built anew from them by the same code that recovers one. So there is no second
//! way to get memory, indexes, epochs and producers into agreement.
//!
//! A change of leader can truncate thousands of logs at once, while their producers wait. The usual
//! truncation therefore flushes only twice: the segment that was cut, and its directory.

use std::path::Path;
use std::sync::Arc;

use super::look_back::LookBack;
use super::open::{LogOpenReason, OpenError, RecoveryHint, RecoveryReport};
use super::open::{at, flushed, remove_if_there};
use super::scan::{ScanStart, SegmentScanner};
use super::{EPOCHS_NAME, Log};
use crate::epochs::EpochCache;
use crate::ops::{ChunkAllocator, Disk};
use crate::segment::{SEGMENT_SUFFIXES, file_name};

/// What a follower does to its log when the log has diverged from the leader's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Truncation {
    /// Drop every batch that holds this offset or a later one.
    To(i64),
    /// Drop everything, and continue at this offset.
    RestartAt(i64),
    /// Drop everything, and continue where the bucket's part of the log ends.
    Resume(Arc<RemoteLogState>),
}

impl Truncation {
    /// The offset to which the log's checkpoints have to be lowered first.
    pub fn offset(&self) -> i64 {
        match self {
            Truncation::To(offset) | Truncation::RestartAt(offset) => *offset,
            Truncation::Resume(resume) => resume.offsets.start,
        }
    }
}

/// What a log has to know about its records in the bucket, in order to continue after them.
#[derive(Clone, PartialEq, Eq)]
pub struct RemoteLogState {
    /// The offsets in the bucket.
    pub offsets: std::ops::Range<i64>,
    /// Their leader epochs.
    pub epochs: EpochCache,
    /// The producer snapshot at their end, if the bucket has one.
    pub producers: Option<Vec<u8>>,
}

impl std::fmt::Debug for RemoteLogState {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.offsets.fmt(out)
    }
}

impl<M: ChunkAllocator> Log<M> {
    /// Truncates the log and reopens it, without open files. No op may be in flight. The caller
    /// must first lower the log's checkpointed offsets to the truncation offset. A crash during
    /// truncation leaves a prefix of the log.
    ///
    /// # Errors
    /// A disk error, or [`OpenError::RecordsLost`]. The log must then be opened as after a crash.
    pub fn truncate(
        mut self,
        disk: &mut dyn Disk,
        truncation: Truncation,
    ) -> Result<(Log<M>, RecoveryReport), OpenError> {
        let resume = match truncation {
            Truncation::To(offset) if offset >= self.local_start => {
                let report = self.cut_and_reopen(disk, offset.min(self.end))?;
                return Ok((self, report));
            }
            Truncation::To(offset) | Truncation::RestartAt(offset) => {
                // The bucket keeps its records, whatever happens to those on this disk.
                let start = self.config.tiering.map_or(offset, |_| self.log_start.min(offset));
                Arc::new(RemoteLogState {
                    offsets: start..offset,
                    epochs: EpochCache::new(),
                    producers: None,
                })
            }
            Truncation::Resume(resume) => resume,
        };
        let Log { dir, config, topic_id, .. } = self;
        remove_segments(disk, &dir)?;
        let mut write = |name: &Path, bytes: &[u8]| {
            let path = dir.join(name);
            at(&path, disk.replace(&path, bytes))
        };
        // Even an empty table tells `mark_lost_start` that no earlier segment is lost.
        write(EPOCHS_NAME.as_ref(), resume.epochs.render().as_bytes())?;
        if let Some(producers) = &resume.producers {
            write(&file_name(resume.offsets.end, "snapshot"), producers)?;
        }
        // Only the name of its segment tells where an empty log begins. It is written last, because
        // a log without a segment discards the other files.
        write(&file_name(resume.offsets.end, "log"), &[])?;
        let hint = RecoveryHint { log_start: resume.offsets.start, ..RecoveryHint::default() };
        Log::open(disk, dir.to_str().expect("it came as text"), config, hint, topic_id)
    }

    /// Drops every batch that holds `offset` or more. No op may be in flight. Slices handed out
    /// before stay valid; plans do not. The caller replaces `recovery-point-offset-checkpoint`
    /// before it appends anything.
    pub fn truncate_to(
        &mut self,
        disk: &mut dyn Disk,
        offset: i64,
    ) -> Result<RecoveryReport, OpenError> {
        assert!(offset >= self.local_start, "what is before the start is gone already");
        if offset >= self.end {
            // An epoch without batches goes too: the leader may send more of an older one.
            self.checkpoints.epochs_dirty |= self.epochs.truncate_from_end(self.end);
            return Ok(RecoveryReport::default());
        }
        self.cut_and_reopen(disk, offset)
    }

    /// Cuts the files before the batch that holds `offset`. Returns where the log then ends.
    fn cut_files(&mut self, disk: &mut dyn Disk, offset: i64) -> Result<i64, OpenError> {
        let active = self.segments.len() - 1;
        let written = self.write_out(disk, active).and_then(|()| self.write_batches(disk, active));
        at(&self.dir, written)?;
        let index = self.segment_for(offset);
        let (end, position) = self.cut_point(disk, index, offset)?;
        for segment in self.segments.iter().skip(index + 1).rev() {
            for suffix in SEGMENT_SUFFIXES {
                let path = self.dir.join(file_name(segment.base_offset, suffix));
                at(&path, remove_if_there(disk, &path))?;
            }
        }
        if index < active {
            // If a power loss brought those segments back, the log would have a hole.
            at(&self.dir, disk.sync_dir(&self.dir))?;
        }
        let segment = &mut self.segments[index];
        let path = self.dir.join(segment.log_name());
        at(&path, disk.truncate(&path, position))?;
        // Indexes that are only on the disk are emptied. The reopening builds them anew.
        let (mut offset_index, mut time_index) = (Vec::new(), Vec::new());
        if segment.loaded().is_some() {
            let indexes = segment.indexes_mut();
            indexes.truncate_to(end);
            (offset_index, time_index) = (indexes.offset.encode(), indexes.time.encode());
        }
        for (suffix, bytes) in [("index", offset_index), ("timeindex", time_index)] {
            // An entry behind the cut would make recovery read the whole segment again, or take
            // the segment's next bytes for flushed ones.
            let path = self.dir.join(file_name(segment.base_offset, suffix));
            if disk.size(&path).is_ok_and(|size| size > bytes.len() as u64) {
                at(&path, disk.replace(&path, &bytes))?;
            }
        }
        Ok(end)
    }

    /// Cuts the log at `offset`, which is at most its end. Opening it again flushes the cut.
    fn cut_and_reopen(
        &mut self,
        disk: &mut dyn Disk,
        offset: i64,
    ) -> Result<RecoveryReport, OpenError> {
        assert!(self.failure.is_none(), "a failed log is reopened first");
        assert!(!self.is_cleaning(), "a round of cleaning is ended first");
        let end = self.cut_files(disk, offset)?;
        let recovery_point = self.checkpoints.recovery_point.min(end);
        let hint = RecoveryHint {
            recovery_point,
            log_start: self.log_start,
            cleaner_offset: self.cleaning.offset.min(end),
            ..RecoveryHint::default()
        };
        let dir = self.dir.clone();
        let config = self.config.clone();
        let look_back = LookBack::default();
        let (mut log, report) = Log::open_for(
            LogOpenReason::Truncation,
            disk,
            dir,
            config,
            hint,
            self.topic_id,
            look_back,
        )?;
        let expected = end.min(self.durable_offset());
        if log.end < expected {
            return Err(OpenError::RecordsLost { end: log.end, expected });
        }
        // Continue the ids, so that a handle or plan from before the cut never names another file.
        log.next_id = self.next_id;
        log.next_file += self.next_file;
        for segment in &mut log.segments {
            segment.file.0 += self.next_file;
        }
        *self = log;
        Ok(report)
    }

    /// The end offset of the batches below `offset`, and the file position after them. If the scan
    /// stops at damage first, returns `offset` itself and the position of the damage.
    fn cut_point(
        &self,
        disk: &mut dyn Disk,
        index: usize,
        offset: i64,
    ) -> Result<(i64, u64), OpenError> {
        let segment = &self.segments[index];
        let position =
            segment.loaded().map_or(0, |i| u64::from(i.offset.lookup(offset - 1).position));
        let from = ScanStart {
            base_offset: segment.base_offset,
            position,
            size: segment.size,
            expected: None,
            gaps_below: i64::MAX,
            epoch: -1,
            crc_from: i64::MIN,
            recovery_point: 0,
            are_gaps_flushed: false,
        };
        let path = self.dir.join(segment.log_name());
        let mut end = segment.base_offset;
        let mut cut = None;
        let scanned = SegmentScanner::new(disk).scan(&path, from, |header, at, _| {
            if header.last_offset() < offset {
                end = header.next_offset();
            } else {
                cut = cut.or(Some(at));
            }
        });
        let ended = at(&path, scanned)?;
        let is_damaged = cut.is_none() && ended.cut.is_some();
        Ok((if is_damaged { offset } else { end }, cut.unwrap_or(ended.position)))
    }
}

/// Removes all segments, newest first, with their indexes, snapshots and leader epochs.
fn remove_segments(disk: &mut dyn Disk, dir: &Path) -> Result<(), OpenError> {
    let mut names: Vec<_> = at(dir, disk.list(dir))?.into_iter().map(|entry| entry.name).collect();
    names.retain(|name| name.starts_with(|first: char| first.is_ascii_digit()));
    names.sort();
    for name in names.iter().rev().map(String::as_str).chain([EPOCHS_NAME]) {
        at(dir, remove_if_there(disk, &dir.join(name)))?;
        if name.ends_with(".log") || name == EPOCHS_NAME {
            flushed(dir, disk.sync_dir(dir))?;
        }
    }
    Ok(())
}
