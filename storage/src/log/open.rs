//! Opens a log from its directory, after a clean stop or a crash.
//!
//! After a clean stop, only the last batch headers are checked and the rest is trusted. Indexes
//! stay on disk until they are needed. After a crash, the log is scanned from the recovery point
//! and truncated after the last whole batch. Below the recovery point, the indexes and the newest
//! producer snapshot are trusted if they decode.
//!
//! Invariants: a recovery attempt changes nothing on disk. After an attempt succeeds, the log is
//! truncated, then the data is flushed, and then the indexes, leader epochs and snapshot are
//! replaced. So the log can be opened again after a crash during opening, and the recovery point is
//! valid once opening returns.
//!
//! A slowly written log usually [resumes](RecoveryOutcome::may_resume) instead: it is flushed, and
//! keeps its files and its old recovery point. Another crash then finds what it would have found if
//! the log had never stopped.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};

use ringlog_wire::Uuid;

use super::look_back::LookBack;
use super::recover::{RecoveryAttempt, RecoveryOutcome};
use super::recover_swap::recover_swaps;
use super::retire::trim_epochs_file;
pub use super::scan::TruncationReason;
use super::{EPOCHS_NAME, FileRemovals, Log, RecoveryCheckpoints};
use crate::checkpoint::partition::{PARTITION_METADATA, PartitionMetadata};
use crate::config::LogConfig;
use crate::epochs::EpochCache;
use crate::ops::{Chunk, ChunkAllocator, Disk, DiskError, DiskErrorKind, FileId};
use crate::segment::{
    LazyIndexes, SEGMENT_SUFFIXES, Segment, SegmentWriter, file_name, parse_name,
};
use crate::tail::TailCache;
use crate::transaction::encode_index;

/// What the files at the root of the data directory say about this log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecoveryHint {
    /// Whether the clean shutdown marker was present.
    pub clean: bool,
    /// From `recovery-point-offset-checkpoint`; 0 when absent.
    pub recovery_point: i64,
    /// From `log-start-offset-checkpoint`; 0 when absent.
    pub log_start: i64,
    /// From `replication-offset-checkpoint`; 0 when absent. For the log's owner: recovery never
    /// truncates to it (KIP-101).
    pub high_watermark: i64,
    /// From `cleaner-offset-checkpoint`; 0 when absent.
    pub cleaner_offset: i64,
}

/// Why a log is built from its files.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LogOpenReason {
    /// The process starts, or the log has failed. What the scan has checked gets a recovery point
    /// at once, unless it is little, so that a crash loop never repeats a long scan.
    Recovery,
    /// A follower has cut the log, and producers may be waiting for it. The files of a recovery
    /// point cost eight flushes, so they are left to the next regular checkpoint.
    Truncation,
}

/// What was cut off a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TruncatedTail {
    /// The new log end offset.
    pub offset: i64,
    /// The base offset of the truncated segment.
    pub base_offset: i64,
    /// The segment's new length in bytes.
    pub position: u64,
    /// The number of bytes removed from the segment.
    pub bytes: u64,
    /// What recovery found at that position.
    pub reason: TruncationReason,
}

/// What opening found and did.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// Whether the clean shutdown marker was present and the files were consistent with it.
    pub clean: bool,
    /// Bytes of batches that were read and checked.
    pub scanned_bytes: u64,
    /// Batches that were checked.
    pub scanned_batches: u64,
    /// Where the last segment was cut. [`TruncationReason::Unwritten`] loses nothing.
    pub cut: Option<TruncatedTail>,
    /// The base offsets of the segments that were removed because they lay after a cut.
    pub removed_segments: Vec<i64>,
    /// The log ends below its recovery point: what had been flushed is gone.
    pub lost_below_recovery_point: bool,
    /// The saved log start offset, if the log had records and ended before it. They were deleted.
    pub restarted_at: Option<i64>,
    /// The offsets of the batches whose damaged base offset was written again.
    pub corrected_offsets: Vec<i64>,
    /// Segments whose indexes were rebuilt.
    pub rebuilt_indexes: Vec<i64>,
    /// The offset of the producer snapshot that was loaded.
    pub snapshot: Option<i64>,
    /// `leader-epoch-checkpoint` was rebuilt from the batches.
    pub epochs_rebuilt: bool,
    /// A segment before the last one is empty, or only its indexes were left.
    pub may_lack_segment: bool,
    /// The base offsets of compacted segments of which only the indexes were left. They cannot be
    /// fetched again, because another replica's copy could bring deleted keys back.
    pub lost_compacted_segments: Vec<i64>,
}

impl RecoveryReport {
    /// Whether recovery found signs that appended records were lost.
    pub fn is_loss(&self) -> bool {
        let torn = self.cut.is_some_and(|cut| cut.reason != TruncationReason::Unwritten);
        torn || self.lost_below_recovery_point || !self.removed_segments.is_empty()
    }
}

/// Why a log cannot be opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// The disk failed.
    #[error("{path}: {error}")]
    Disk {
        /// The file or directory that was accessed.
        path: PathBuf,
        /// The error from the disk.
        error: DiskError,
    },
    /// A flush failed. Earlier writes may be lost without any further error, and a second flush
    /// would succeed without them. The log is not opened again until the process restarts.
    #[error("{path}: a flush failed: {error}")]
    Flush {
        /// The file that was being flushed.
        path: PathBuf,
        /// The error from the disk.
        error: DiskError,
    },
    /// `partition.metadata` names another topic.
    #[error("{PARTITION_METADATA} says {found}, expected topic id {expected}")]
    TopicId {
        /// The expected topic id.
        expected: Uuid,
        /// What the file holds.
        found: String,
    },
    /// There is data, but no readable `partition.metadata`.
    #[error("there are segments but no readable {PARTITION_METADATA}")]
    NoTopicId,
    /// Durable records are lost to damage, or would be lost if the log were truncated at the
    /// damage.
    #[error("records are missing: the log ends at offset {end}, but had reached {expected}")]
    RecordsLost {
        /// The offset at which the log ends now.
        end: i64,
        /// Where it should end.
        expected: i64,
    },
    /// The first segment begins at this offset, and without the leader epochs nothing tells whether
    /// earlier segments have expired or are lost.
    #[error(
        "{EPOCHS_NAME} is missing or damaged, so segments before offset {0} may be lost too: move \
         this replica to another broker. If those records have expired, create an empty file of \
         that name and restart the broker"
    )]
    UnknownStart(i64),
    /// A journal has records of this log that could not be written to its segments.
    #[error("the newest records are only in the journal")]
    Stranded,
    /// This segment holds messages of format 0 or 1. It is left as it is.
    #[error("{0} has messages of format 0 or 1: keep this partition on Apache Kafka")]
    OldFormat(PathBuf),
    /// A segment's name does not fit its first batch. Nothing is cut.
    #[error(
        "{path} begins with offset {first_offset}, so it was copied or renamed: move a copy out of \
         the directory, or give the segment its old name"
    )]
    MisnamedSegment {
        /// The segment's file.
        path: PathBuf,
        /// The base offset of its first batch.
        first_offset: i64,
    },
    /// Two segments claim the same offsets. Nothing is cut.
    #[error(
        "{path} overlaps {previous}, which ends at offset {previous_end}: if one was renamed, give \
         it its old name. Otherwise move the one that is a copy or empty out of the directory"
    )]
    OverlappingSegment {
        /// The later segment's file.
        path: PathBuf,
        /// The earlier segment's file.
        previous: PathBuf,
        /// The offset after the earlier segment's last batch.
        previous_end: i64,
    },
    /// An intact batch has an older leader epoch than the log had reached. Nothing is cut.
    #[error(
        "the batch at byte {position} of {path} has leader epoch {found}, but follows epoch \
         {latest}: empty the file {EPOCHS_NAME}, so that it is rebuilt. If that does not help, a \
         batch is damaged: restore its segment, or move this replica to another broker"
    )]
    EpochOrder {
        /// The segment's file.
        path: PathBuf,
        /// The batch's byte position.
        position: u64,
        /// The leader epoch before the batch.
        latest: i32,
        /// The batch's leader epoch.
        found: i32,
    },
    /// A log that was closed cleanly ends before its saved start. Nothing is deleted.
    #[error(
        "log-start-offset-checkpoint has offset {start} for this log, which ends at offset {end}: \
         stop the broker, and write 0 there to keep the records, or {end} to delete them"
    )]
    StartAfterEnd {
        /// The saved log start offset.
        start: i64,
        /// The offset at which the log ends.
        end: i64,
    },
    /// The file that an interrupted compaction was putting in place is corrupt.
    #[error("{name} of an interrupted compaction is corrupt at byte {position}")]
    Swap {
        /// Its name.
        name: String,
        /// The byte position of the damage.
        position: u64,
    },
}

/// Says which file an error is about.
pub(super) fn at<T>(path: &Path, result: Result<T, DiskError>) -> Result<T, OpenError> {
    result.map_err(|error| OpenError::Disk { path: path.to_owned(), error })
}

/// Says which file could not be flushed. If it could not even be opened, no flush has failed.
pub(super) fn flushed(path: &Path, result: Result<(), DiskError>) -> Result<(), OpenError> {
    result.map_err(|error| match error.kind {
        DiskErrorKind::NoDescriptors => OpenError::Disk { path: path.to_owned(), error },
        _ => OpenError::Flush { path: path.to_owned(), error },
    })
}

/// Drops unflushed segments from the page cache after a crash, so that recovery reads the disk.
/// After a failed write, the cache still holds the unwritten data, and the next flush reports no
/// error for it.
fn forget_unflushed(
    disk: &mut dyn Disk,
    dir: &Path,
    listing: &PartitionDirListing,
    recovery_point: i64,
) -> Result<(), OpenError> {
    for (index, files) in listing.segments.iter().enumerate() {
        let next = listing.segments.get(index + 1);
        if next.is_none_or(|next| next.base_offset > recovery_point) {
            let path = dir.join(file_name(files.base_offset, "log"));
            at(&path, disk.forget(&path))?;
        }
    }
    Ok(())
}

/// Like [`RecoveryAttempt::settle`], but first writes the right base offset into each misplaced
/// batch.
fn settle<C: Chunk>(
    disk: &mut dyn Disk,
    dir: &Path,
    config: &LogConfig,
    hint: RecoveryHint,
    look_back: LookBack<'_>,
    listing: &PartitionDirListing,
) -> Result<RecoveryOutcome<C>, OpenError> {
    let mut corrected = Vec::new();
    loop {
        let mut outcome = RecoveryAttempt::settle(disk, dir, config, hint, look_back, listing)?;
        let Some(cut) = outcome.report.cut.filter(|it| it.reason == TruncationReason::Misplaced)
        else {
            outcome.report.corrected_offsets = corrected;
            return Ok(outcome);
        };
        let path = dir.join(file_name(cut.base_offset, "log"));
        if corrected.contains(&cut.offset) {
            // The disk has not kept the correction.
            return Err(OpenError::Disk { path, error: DiskError::new(DiskErrorKind::Io) });
        }
        at(&path, disk.write_at(&path, cut.position, &cut.offset.to_be_bytes()))?;
        flushed(&path, disk.sync(&path))?;
        corrected.push(cut.offset);
    }
}

/// A segment's files as listed.
#[derive(Clone, Copy, Debug)]
pub(super) struct SegmentFiles {
    pub base_offset: i64,
    pub size: u64,
    pub modified_ms: i64,
    pub index_size: Option<u64>,
    pub timeindex_size: Option<u64>,
    pub txnindex_size: Option<u64>,
}

/// A partition directory as listed.
pub(super) struct PartitionDirListing {
    /// Oldest first.
    pub segments: Vec<SegmentFiles>,
    /// Offsets of producer snapshots, oldest first.
    pub snapshots: Vec<i64>,
    /// Leftover files to remove.
    pub strays: Vec<String>,
}

impl<M: ChunkAllocator> Log<M> {
    /// Opens the log in `dir`, creating it when absent. Blocks; takes no chunk memory.
    pub fn open(
        disk: &mut dyn Disk,
        dir: &str,
        config: LogConfig,
        hint: RecoveryHint,
        topic_id: Uuid,
    ) -> Result<(Log<M>, RecoveryReport), OpenError> {
        Log::open_with(disk, dir, config, hint, topic_id, LookBack::default())
    }

    /// Like `open`, with an explicit `look_back`. It is used when many logs are opened at startup.
    pub fn open_with(
        disk: &mut dyn Disk,
        dir: &str,
        config: LogConfig,
        hint: RecoveryHint,
        topic_id: Uuid,
        look_back: LookBack<'_>,
    ) -> Result<(Log<M>, RecoveryReport), OpenError> {
        Log::open_for(LogOpenReason::Recovery, disk, dir.into(), config, hint, topic_id, look_back)
    }

    pub(super) fn open_for(
        why: LogOpenReason,
        disk: &mut dyn Disk,
        dir: PathBuf,
        config: LogConfig,
        hint: RecoveryHint,
        topic_id: Uuid,
        look_back: LookBack<'_>,
    ) -> Result<(Log<M>, RecoveryReport), OpenError> {
        config.assert_valid();
        let listing = list_or_create(disk, &dir, topic_id)?;
        // A tiered log trims its epochs before it retires segments, and keeps those of its bucket.
        if config.tiering.is_none() {
            at(&dir.join(EPOCHS_NAME), trim_epochs_file(disk, &dir, &listing))?;
        }
        // Remove deleted files first, because recovery may need their space.
        for name in listing.strays.iter().filter(|name| name.ends_with(".deleted")) {
            let path = dir.join(name);
            at(&path, remove_if_there(disk, &path))?;
        }
        if !hint.clean && why == LogOpenReason::Recovery {
            forget_unflushed(disk, &dir, &listing, hint.recovery_point)?;
        }
        let outcome = settle(disk, &dir, &config, hint, look_back, &listing)?;
        outcome.check_cut(disk, &dir, &listing, hint)?;
        let resumes = why == LogOpenReason::Recovery && outcome.may_resume(&config, hint);
        outcome.make_cut(disk, &dir, &listing, if resumes { config.rescan_bytes } else { 0 })?;
        let wants_checkpoint = why == LogOpenReason::Recovery && !resumes;
        let (log, mut report) =
            Log::assemble(wants_checkpoint, disk, dir, config, hint, topic_id, outcome)?;
        if resumes {
            // The zeros of thousands of logs would fill gigabytes of the page cache.
            let path = log.dir.join(log.active().log_name());
            at(&path, disk.forget(&path))?;
        }
        let strays = |kind| listing.strays.iter().filter_map(move |name| parse_name(name, kind));
        let orphans = strays("index").filter(|base| (log.local_start..log.end).contains(base));
        let (suspect, mut compacted): (Vec<_>, Vec<_>) =
            orphans.partition(|base| log.is_gap_suspect(base + 1));
        report.may_lack_segment =
            !suspect.is_empty() || (0..log.segments.len()).any(|it| log.is_emptied(it));
        // A compaction that a crash has interrupted leaves such indexes too.
        compacted.retain(|base| strays("log.deleted").all(|deleted| deleted != *base));
        report.lost_compacted_segments = compacted;
        for name in &listing.strays {
            let path = log.dir.join(name);
            // A temporary file from a crash is already gone if recovery rewrote its target.
            at(&path, remove_if_there(disk, &path))?;
        }
        Ok((log, report))
    }

    fn assemble(
        wants_checkpoint: bool,
        disk: &mut dyn Disk,
        dir: PathBuf,
        config: LogConfig,
        hint: RecoveryHint,
        topic_id: Uuid,
        outcome: RecoveryOutcome<M::Chunk>,
    ) -> Result<(Log<M>, RecoveryReport), OpenError> {
        let first_base = outcome.segments.front().map_or(0, |first| first.base_offset);
        let local_start = hint.log_start.max(first_base);
        // The start of a tiered log decides what is deleted from the bucket, so it is never taken
        // from the files (KAFKA-15351). If it is too low, the manifest corrects it.
        let log_start = if config.tiering.is_some() { hint.log_start } else { local_start };
        let mut log = Log {
            config,
            dir,
            topic_id,
            segments: outcome.segments,
            epochs: outcome.epochs,
            producers: outcome.producers,
            decided: VecDeque::new(),
            log_start,
            local_start,
            end: outcome.end,
            written: outcome.end,
            flushed: outcome.end,
            as_closed: !outcome.dirty,
            checkpoints: RecoveryCheckpoints {
                recovery_point: outcome.end,
                mid_snapshots: outcome.kept_snapshots,
                ..RecoveryCheckpoints::default()
            },
            removals: FileRemovals::default(),
            cleaning: Default::default(),
            pending: Vec::new(),
            next_id: 1,
            next_file: outcome.files,
            failure: None,
        };
        log.as_closed &= !log.segments.is_empty();
        log.begin_active(disk, &outcome.snapshots)?;
        log.trim_epochs();
        log.as_closed &= !log.checkpoints.epochs_dirty;
        if (0..=log.end).contains(&hint.cleaner_offset) {
            log.cleaning.offset = hint.cleaner_offset;
        }
        log.load_tail(disk)?;
        let report = outcome.report;
        // Recovery accepts a gap in the offsets only below a recovery point. And a compacted log
        // writes to its second segment only when it has a recovery point.
        let is_checkpointed = wants_checkpoint
            || outcome.compacted_at.is_some()
            || (report.snapshot.is_none() && log.segments.len() > 1);
        if outcome.dirty {
            log.write_aborted(disk, &outcome.aborted_changed)?;
            log.write_base_snapshots(disk, outcome.base_snapshots)?;
            log.write_rebuilt_indexes(disk, &report, is_checkpointed)?;
            if is_checkpointed {
                log.write_checkpoint(disk, outcome.epochs_changed)?
            } else {
                log.postpone_checkpoint(&report, outcome.epochs_changed)
            }
        }
        log.sort_snapshots(disk, &outcome.snapshots, is_checkpointed)?;
        let active = log.active().file;
        log.keep_aborted(active);
        Ok((log, report))
    }

    /// Rewrites the transaction indexes of the `changed` segments that still exist.
    fn write_aborted(&mut self, disk: &mut dyn Disk, changed: &[i64]) -> Result<(), OpenError> {
        for base in changed {
            let Ok(index) = self.segments.binary_search_by_key(base, |s| s.base_offset) else {
                continue;
            };
            let path = self.dir.join(file_name(*base, "txnindex"));
            let written = match self.segments[index].aborted() {
                None | Some([]) => remove_if_there(disk, &path),
                Some(aborted) => disk.replace(&path, &encode_index(aborted)),
            };
            at(&path, written)?;
        }
        Ok(())
    }

    /// Ensures that there is an active segment. A log can end before its start offset if records
    /// were deleted up to that offset and a crash then lost its tail. Such a log restarts empty
    /// there.
    fn begin_active(&mut self, disk: &mut dyn Disk, snapshots: &[i64]) -> Result<(), OpenError> {
        if self.segments.is_empty() || self.end < self.local_start {
            self.end = self.local_start;
            self.producers.clear();
            self.checkpoints.mid_snapshots.clear();
            for &offset in snapshots {
                let path = self.dir.join(file_name(offset, "snapshot"));
                at(&path, remove_if_there(disk, &path))?;
            }
            if self.end > 0 || !self.epochs.entries().is_empty() {
                self.epochs = EpochCache::new();
                let path = self.dir.join(EPOCHS_NAME);
                at(&path, disk.replace(&path, self.epochs.render().as_bytes()))?;
            }
            while let Some(old) = self.segments.pop_back() {
                for suffix in SEGMENT_SUFFIXES {
                    let path = self.dir.join(file_name(old.base_offset, suffix));
                    at(&path, remove_if_there(disk, &path))?;
                }
            }
            if self.end > 0 {
                // From here on only the file's name says where the log starts.
                let path = self.dir.join(file_name(self.end, "log"));
                at(&path, disk.replace(&path, &[]))?;
            }
            let file = self.new_file();
            let index_bytes = self.config.segment_index_bytes;
            self.segments.push_back(Segment::empty(file, self.end, index_bytes));
        }
        let end = self.end;
        self.written = end;
        self.flushed = end;
        self.checkpoints.recovery_point = end;
        // Only an empty log may lack its file. Any other file was found in the directory, which the
        // last stop or this recovery flushes.
        let is_dir_entry_synced = self.segments.len() > 1 || self.active().size > 0;
        let active = self.active_mut();
        active.writer =
            Some(SegmentWriter { is_dir_entry_synced, ..SegmentWriter::new(active.size, end) });
        Ok(())
    }

    /// Reads the active segment's unfinished block, which the first append continues.
    fn load_tail(&mut self, disk: &mut dyn Disk) -> Result<(), OpenError> {
        let path = self.dir.join(self.active().log_name());
        let size = self.active().size;
        let mut head = vec![0; (size % crate::ops::BLOCK_BYTES) as usize];
        if !head.is_empty() {
            let from = size - head.len() as u64;
            let read = at(&path, disk.read_at(&path, from, &mut head))?;
            if read < head.len() {
                let error = DiskError::new(DiskErrorKind::Io);
                return Err(OpenError::Disk { path, error });
            }
        }
        self.active_mut().tail = TailCache::new(size, head);
        Ok(())
    }

    /// Writes the indexes that the scan has rebuilt; those of the active segment only if
    /// `with_active` is true.
    fn write_rebuilt_indexes(
        &mut self,
        disk: &mut dyn Disk,
        report: &RecoveryReport,
        with_active: bool,
    ) -> Result<(), OpenError> {
        for index in 0..self.segments.len() {
            let is_last = index + 1 == self.segments.len();
            let segment = &mut self.segments[index];
            let base = segment.base_offset;
            let is_wanted = report.rebuilt_indexes.contains(&base) && (with_active || !is_last);
            if segment.size == 0 || !is_wanted {
                continue;
            }
            let mut indexes = segment.indexes_mut().clone();
            if !is_last {
                indexes.close();
            }
            let files = [("index", indexes.offset.encode()), ("timeindex", indexes.time.encode())];
            for (suffix, bytes) in files {
                let path = self.dir.join(file_name(base, suffix));
                at(&path, disk.replace(&path, &bytes))?;
            }
            if !is_last {
                segment.indexes = LazyIndexes::OnDisk;
            }
        }
        Ok(())
    }

    /// Leaves the recovery point at the producer snapshot from which the scan began. The next
    /// checkpoint then writes the indexes, the leader epochs and a snapshot, as it would anyway.
    fn postpone_checkpoint(&mut self, report: &RecoveryReport, epochs_changed: bool) {
        let first = self.first_segment_offset();
        self.checkpoints.recovery_point = report.snapshot.unwrap_or(first).clamp(first, self.end);
        self.checkpoints.epochs_dirty |= epochs_changed;
        let size = self.active().size;
        let writer = self.writer_mut(self.segments.len() - 1);
        writer.checkpointed = size.saturating_sub(report.scanned_bytes);
    }

    /// Writes the leader epochs and the producer snapshot of a recovery point at the log's end.
    fn write_checkpoint(
        &mut self,
        disk: &mut dyn Disk,
        epochs_changed: bool,
    ) -> Result<(), OpenError> {
        if epochs_changed {
            let path = self.dir.join(EPOCHS_NAME);
            at(&path, disk.replace(&path, self.epochs.render().as_bytes()))?;
        }
        if self.size_bytes() > 0 {
            let path = self.dir.join(file_name(self.end, "snapshot"));
            at(&path, disk.replace(&path, &self.producers.encode_snapshot()))?;
        }
        Ok(())
    }

    /// Writes producer snapshots at the base offsets of the segments that still exist.
    fn write_base_snapshots(
        &mut self,
        disk: &mut dyn Disk,
        snapshots: VecDeque<(i64, Vec<u8>)>,
    ) -> Result<(), OpenError> {
        for (base, bytes) in snapshots {
            let Ok(index) = self.segments.binary_search_by_key(&base, |s| s.base_offset) else {
                continue;
            };
            let path = self.dir.join(file_name(base, "snapshot"));
            at(&path, disk.replace(&path, &bytes))?;
            self.segments[index].has_snapshot = true;
        }
        Ok(())
    }

    /// Snapshots at segment bases stay, as do the one that was loaded and the one at the end.
    /// `is_checkpointed` says that the one at the end was just written.
    fn sort_snapshots(
        &mut self,
        disk: &mut dyn Disk,
        found: &[i64],
        is_checkpointed: bool,
    ) -> Result<(), OpenError> {
        let is_base = |offset: i64| self.segments.iter().any(|s| s.base_offset == offset);
        for &offset in found {
            let kept = self.checkpoints.mid_snapshots.contains(&offset) || offset == self.end;
            if is_base(offset) || kept {
                continue;
            }
            let path = self.dir.join(file_name(offset, "snapshot"));
            at(&path, remove_if_there(disk, &path))?;
        }
        let end = self.end;
        // If a power loss restored a snapshot past the end, it would describe the wrong batches.
        if found.iter().any(|&offset| offset > end) {
            at(&self.dir, disk.sync_dir(&self.dir))?;
        }
        let has_end = is_checkpointed || found.contains(&end);
        if has_end && self.checkpoints.mid_snapshots.back() != Some(&end) {
            self.checkpoints.mid_snapshots.push_back(end);
        }
        self.checkpoints
            .mid_snapshots
            .retain(|&offset| !self.segments.iter().any(|s| s.base_offset == offset));
        Ok(())
    }
}

/// Removes a file that may be gone already.
pub(super) fn remove_if_there(disk: &mut dyn Disk, path: &Path) -> Result<(), DiskError> {
    match disk.remove(path) {
        Err(DiskError { kind: DiskErrorKind::NotFound, .. }) => Ok(()),
        removed => removed,
    }
}

/// A new segment's number.
pub(super) fn next_file(files: &mut u32) -> FileId {
    *files += 1;
    FileId(*files)
}

pub(super) fn list_or_create(
    disk: &mut dyn Disk,
    dir: &Path,
    topic_id: Uuid,
) -> Result<PartitionDirListing, OpenError> {
    let entries = match disk.list(dir) {
        Err(DiskError { kind: DiskErrorKind::NotFound, .. }) => {
            at(dir, disk.create_dir(dir))?;
            Vec::new()
        }
        listed => at(dir, listed)?,
    };
    if entries.is_empty() {
        // Also if an earlier attempt made the directory: it may have ended before this flush.
        let parent = dir.parent().unwrap_or(Path::new(""));
        at(parent, disk.sync_dir(parent))?;
    }
    let names = |suffix: &str| -> Vec<(i64, u64)> {
        let files = entries.iter().filter(|entry| !entry.is_dir);
        let mut named: Vec<_> = files
            .filter_map(|entry| Some((parse_name(&entry.name, suffix)?, entry.size)))
            .collect();
        named.sort_unstable();
        named
    };
    let find = |list: &[(i64, u64)], base: i64| {
        list.binary_search_by_key(&base, |&(offset, _)| offset).ok().map(|at| list[at].1)
    };
    let indexes = names("index");
    let timeindexes = names("timeindex");
    let txnindexes = names("txnindex");
    let logs = names("log");
    let modified =
        entries.iter().filter_map(|it| Some((parse_name(&it.name, "log")?, it.modified_ms)));
    let modified: BTreeMap<_, _> = modified.collect();
    let segments = logs.iter().map(|&(base_offset, size)| SegmentFiles {
        base_offset,
        size,
        modified_ms: modified[&base_offset],
        index_size: find(&indexes, base_offset),
        timeindex_size: find(&timeindexes, base_offset),
        txnindex_size: find(&txnindexes, base_offset),
    });
    let segments: Vec<_> = segments.collect();
    let mut strays = Vec::new();
    for entry in entries.iter().filter(|entry| !entry.is_dir) {
        let name = &entry.name;
        let gone = [".deleted", ".cleaned", ".tmp"].iter().any(|suffix| name.ends_with(suffix));
        let orphan = ["index", "timeindex", "txnindex"]
            .iter()
            .any(|suffix| parse_name(name, suffix).is_some_and(|base| find(&logs, base).is_none()));
        if gone || orphan {
            strays.push(name.clone());
        }
    }
    check_metadata(disk, dir, topic_id, segments.is_empty())?;
    if recover_swaps(disk, dir, &entries)? {
        return list_or_create(disk, dir, topic_id);
    }
    let snapshots = names("snapshot").into_iter().map(|(offset, _)| offset).collect();
    Ok(PartitionDirListing { segments, snapshots, strays })
}

fn check_metadata(
    disk: &mut dyn Disk,
    dir: &Path,
    topic_id: Uuid,
    is_empty: bool,
) -> Result<(), OpenError> {
    let path = dir.join(PARTITION_METADATA);
    let own = PartitionMetadata { topic_id: topic_id.to_string() };
    let found = match disk.read_file(&path) {
        Ok(bytes) => PartitionMetadata::parse(&bytes).ok(),
        Err(DiskError { kind: DiskErrorKind::NotFound, .. }) => None,
        Err(error) => return Err(OpenError::Disk { path, error }),
    };
    match found {
        Some(found) if found == own => Ok(()),
        Some(found) => Err(OpenError::TopicId { expected: topic_id, found: found.topic_id }),
        None if !is_empty => Err(OpenError::NoTopicId),
        None => at(&path, disk.replace(&path, own.render().as_bytes())),
    }
}
