//! One attempt to recover a log from its directory, without changing any file.
//!
//! Data below the offset `trusted` is accepted without being read. That is the whole log after a
//! clean stop, and the part below the recovery point after a crash. Producer state is replayed from
//! the newest snapshot at or below `trusted`, so the scan begins at the lower of the two offsets.
//! If an attempt finds that trusted data is wrong, another attempt follows that trusts less.

use std::collections::VecDeque;
use std::path::Path;

use super::EPOCHS_NAME;
use super::append::note_producer;
use super::look_back::LookBack;
use super::open::{
    OpenError, PartitionDirListing, RecoveryHint, RecoveryReport, SegmentFiles, TruncatedTail,
    TruncationReason, at, flushed, next_file, remove_if_there,
};
use super::scan::{ScanEnd, ScanStart, SegmentScanner};
use crate::config::LogConfig;
use crate::epochs::EpochCache;
use crate::index::{OffsetIndex, SegmentIndexes, TIME_ENTRY_BYTES, TimeIndex};
use crate::ops::{Chunk, Disk, DiskError, DiskErrorKind};
use crate::producer::ProducerTable;
use crate::segment::{AbortedTxnIndex, LazyIndexes, SEGMENT_SUFFIXES, Segment, file_name};
use crate::tail::TailCache;
use crate::transaction::{AbortedTxn, TXN_ENTRY_BYTES, TxnMarker, check_index_size, decode_index};
use ringlog_wire::batch::{BatchHeader, HEADER_BYTES};

/// The memory limit, in bytes, for the producer snapshots that an attempt creates at segment base
/// offsets. Beyond the limit, the oldest snapshot is dropped.
const BASE_SNAPSHOTS_BYTES_MAX: usize = 32 << 20;

/// Everything an attempt has found out.
pub(super) struct RecoveryOutcome<C: Chunk> {
    pub segments: VecDeque<Segment<C>>,
    pub end: i64,
    pub epochs: EpochCache,
    pub epochs_changed: bool,
    pub producers: ProducerTable,
    pub report: RecoveryReport,
    /// Whether files must be written before the next opening can trust this result.
    pub dirty: bool,
    /// The base offsets of the scanned segments, which must be flushed before those files are
    /// written.
    pub scanned: Vec<i64>,
    pub snapshots: Vec<i64>,
    pub kept_snapshots: VecDeque<i64>,
    /// Encoded producer snapshots for the segment base offsets that have no snapshot file yet.
    pub base_snapshots: VecDeque<(i64, Vec<u8>)>,
    /// The segments whose `.txnindex` file differs from what the scan found.
    pub aborted_changed: Vec<i64>,
    /// The base offset of the first segment with an invalid `.txnindex`. Nothing from there on is
    /// trusted.
    distrusted: Option<i64>,
    /// The last offset at which the scan saw that compaction has removed records.
    pub compacted_at: Option<i64>,
    pub files: u32,
}

/// See the module.
pub(super) struct RecoveryAttempt<'a> {
    pub(super) scanner: SegmentScanner<'a>,
    pub(super) dir: &'a Path,
    pub(super) config: &'a LogConfig,
    pub(super) listing: &'a PartitionDirListing,
    clean: bool,
    trusted: i64,
    recovery_point: i64,
    anchor: Option<i64>,
    base_snapshots: VecDeque<(i64, Vec<u8>)>,
    epochs: EpochCache,
    pub(super) producers: ProducerTable,
    /// The batches below this offset are covered by the loaded snapshot.
    pub(super) producers_from: i64,
    pub(super) look_back: LookBack<'a>,
    /// Whether a saved history supplied the batches that the loaded snapshot omits.
    pub(super) has_history: bool,
    pub(super) report: RecoveryReport,
    scanned: Vec<i64>,
    aborted_changed: Vec<i64>,
    distrusted: Option<i64>,
    compacted_at: Option<i64>,
    files: u32,
}

/// Whether the stop was clean, the offset `trusted`, and the offset of the [`anchor`].
struct TrustedOffsets {
    clean: bool,
    trusted: i64,
    anchor: Option<i64>,
}

/// What became of a segment.
enum SegmentRecovery<C: Chunk> {
    /// The segment is kept, possibly truncated. The number is its end offset.
    Kept(Box<Segment<C>>, i64),
    /// The segment and all later segments are discarded.
    Gone(TruncationReason),
}

impl<'a> RecoveryAttempt<'a> {
    /// Runs attempts, each trusting less than the previous one, until the result is consistent
    /// or ends at a [`TruncationReason::Misplaced`] batch.
    pub fn settle<C: Chunk>(
        disk: &mut dyn Disk,
        dir: &Path,
        config: &LogConfig,
        hint: RecoveryHint,
        look_back: LookBack<'_>,
        listing: &PartitionDirListing,
    ) -> Result<RecoveryOutcome<C>, OpenError> {
        let last_base = listing.segments.last().map_or(0, |last| last.base_offset);
        let mut clean = hint.clean;
        let mut trusted = hint.recovery_point.max(0);
        if clean {
            trusted = i64::MAX;
        }
        let mut anchor = anchor(listing);
        let mut is_first = true;
        loop {
            let trust = TrustedOffsets { clean, trusted, anchor };
            let outcome = RecoveryAttempt::run(disk, dir, config, trust, hint, look_back, listing)?;
            if outcome.report.cut.is_some_and(|cut| cut.reason == TruncationReason::Misplaced) {
                return Ok(outcome);
            }
            // The recovery point was outdated. Compacted batches are already flushed, and cannot be
            // replayed onto an older snapshot: the marker of its open transaction may be gone.
            if std::mem::take(&mut is_first)
                && let Some(offset) = outcome.compacted_at
                && let Some(&later) = listing.snapshots.iter().find(|&&it| it > offset)
                && later > trusted
            {
                trusted = later;
                continue;
            }
            if let Some(base) = outcome.distrusted {
                // Rebuilding the transaction index needs the producer state before that segment.
                clean = false;
                trusted = trusted.min(base);
                anchor = None;
                continue;
            }
            let snapshot_is_ahead = outcome.report.snapshot > Some(outcome.end);
            if clean && (outcome.report.cut.is_some() || snapshot_is_ahead) {
                // The clean shutdown marker was wrong. Trust only what was flushed earlier.
                clean = false;
                trusted = hint.recovery_point.clamp(0, last_base);
                continue;
            }
            if snapshot_is_ahead {
                trusted = outcome.end;
                anchor = None;
                continue;
            }
            let mut outcome = outcome;
            let lost = outcome.end < hint.recovery_point && !listing.segments.is_empty();
            outcome.report.lost_below_recovery_point = lost;
            if outcome.end < hint.log_start && outcome.segments.iter().any(|it| it.size > 0) {
                outcome.report.restarted_at = Some(hint.log_start);
            }
            return Ok(outcome);
        }
    }

    fn run<C: Chunk>(
        disk: &mut dyn Disk,
        dir: &Path,
        config: &LogConfig,
        trust: TrustedOffsets,
        hint: RecoveryHint,
        look_back: LookBack<'_>,
        listing: &PartitionDirListing,
    ) -> Result<RecoveryOutcome<C>, OpenError> {
        let TrustedOffsets { clean, trusted, anchor } = trust;
        let mut attempt = RecoveryAttempt {
            scanner: SegmentScanner::new(disk),
            dir,
            config,
            listing,
            clean,
            trusted,
            recovery_point: hint.recovery_point,
            anchor,
            base_snapshots: VecDeque::new(),
            epochs: EpochCache::new(),
            producers: ProducerTable::new(config.producers_max),
            producers_from: 0,
            look_back,
            has_history: false,
            report: RecoveryReport { clean, ..RecoveryReport::default() },
            scanned: Vec::new(),
            aborted_changed: Vec::new(),
            distrusted: None,
            compacted_at: None,
            files: 0,
        };
        let first_base = listing.segments.first().map_or(0, |first| first.base_offset);
        attempt.load_snapshot(first_base)?;
        let epochs_found = attempt.load_epochs(first_base.max(hint.log_start))?;
        let mut scan_from = attempt.producers_from.min(trusted);
        if attempt.report.epochs_rebuilt {
            scan_from = first_base;
        }
        if !clean {
            // The scan cannot rebuild the epochs of the records that are only in the bucket.
            attempt.epochs.truncate_from_end(scan_from.max(first_base));
        }
        let (segments, end) = attempt.segments(scan_from)?;
        attempt.epochs.truncate_from_end(end);
        attempt.look_back()?;
        let RecoveryAttempt { epochs, producers, mut report, scanned, files, scanner, .. } =
            attempt;
        let RecoveryAttempt { base_snapshots, aborted_changed, distrusted, .. } = attempt;
        report.scanned_bytes = scanner.scanned_bytes;
        report.scanned_batches = scanner.scanned_batches;
        let epochs_changed = epochs_found.as_ref() != Some(&epochs);
        let unsnapped = report.snapshot != Some(end) && end > first_base;
        let rebuilt = !report.rebuilt_indexes.is_empty();
        Ok(RecoveryOutcome {
            dirty: !clean || unsnapped || rebuilt || epochs_changed || !aborted_changed.is_empty(),
            kept_snapshots: report.snapshot.into_iter().collect(),
            snapshots: listing.snapshots.clone(),
            base_snapshots,
            aborted_changed,
            distrusted,
            compacted_at: attempt.compacted_at,
            segments,
            end,
            epochs,
            epochs_changed,
            producers,
            report,
            scanned,
            files,
        })
    }

    /// Loads the newest trusted producer snapshot that decodes.
    fn load_snapshot(&mut self, first_base: i64) -> Result<(), OpenError> {
        self.producers_from = first_base;
        let listing = self.listing;
        let usable = listing.snapshots.iter().rev().filter(|&&offset| offset >= first_base);
        let anchor = self.anchor;
        let believed = |&&offset: &&i64| offset <= self.trusted || anchor == Some(offset);
        for &offset in usable.filter(believed) {
            let path = self.dir.join(file_name(offset, "snapshot"));
            let bytes = at(&path, self.scanner.disk().read_file(&path))?;
            if let Ok(mut table) = ProducerTable::decode_snapshot(&bytes, self.config.producers_max)
            {
                let history = self.look_back.history.filter(|it| it.is_of(offset, &bytes));
                if let Some(history) = &history {
                    table.remember(history);
                }
                self.has_history = history.is_some();
                self.producers = table;
                self.producers_from = offset;
                self.report.snapshot = Some(offset);
                break;
            }
        }
        Ok(())
    }

    /// Loads the leader epochs and returns the file's content. A missing file gives an empty table.
    /// A malformed file gives `None` and must be replaced, because Kafka would take the whole log
    /// directory offline for it. `local_start` is the first offset that can be read from the disk.
    fn load_epochs(&mut self, local_start: i64) -> Result<Option<EpochCache>, OpenError> {
        let path = self.dir.join(EPOCHS_NAME);
        let found = match self.scanner.disk().read_file(&path) {
            Ok(bytes) => EpochCache::parse(&bytes).ok(),
            Err(DiskError { kind: DiskErrorKind::NotFound, .. }) => Some(EpochCache::new()),
            Err(error) => return Err(OpenError::Disk { path, error }),
        };
        let has_data = self.listing.segments.iter().any(|segment| segment.size > 0);
        // If the log has batches, an empty table is rebuilt, or divergence would go unnoticed.
        // So is that of a tiered log if a crash has undone the deletion for which it was trimmed.
        let first = found.as_ref().and_then(|epochs| epochs.entries().first());
        let is_doubtful =
            first.is_none_or(|it| self.config.tiering.is_some() && it.start_offset > local_start);
        self.report.epochs_rebuilt = is_doubtful && has_data;
        self.epochs = found.clone().filter(|_| !is_doubtful).unwrap_or_default();
        Ok(found)
    }

    /// Goes through the segments, oldest first, until one ends the log.
    fn segments<C: Chunk>(
        &mut self,
        scan_from: i64,
    ) -> Result<(VecDeque<Segment<C>>, i64), OpenError> {
        let listing = self.listing;
        let mut kept: VecDeque<Segment<C>> = VecDeque::new();
        let mut end = listing.segments.first().map_or(0, |first| first.base_offset);
        let mut whole = true;
        for (index, files) in listing.segments.iter().enumerate() {
            let next_base = listing.segments.get(index + 1).map(|next| next.base_offset);
            self.note_base(index, files.base_offset);
            match self.segment(*files, next_base, end, whole, scan_from)? {
                SegmentRecovery::Kept(segment, next) => {
                    end = next;
                    whole = segment.size == files.size;
                    kept.push_back(*segment);
                }
                SegmentRecovery::Gone(reason) => {
                    self.base_snapshots.retain(|(base, _)| *base != files.base_offset);
                    let from = &listing.segments[index..];
                    self.report.removed_segments = from.iter().map(|s| s.base_offset).collect();
                    if let (None, Some(last)) = (self.report.cut, kept.back()) {
                        let base_offset = last.base_offset;
                        let position = last.size;
                        let cut =
                            TruncatedTail { offset: end, base_offset, position, bytes: 0, reason };
                        self.report.cut = Some(cut);
                    }
                    break;
                }
            }
        }
        Ok((kept, end))
    }

    /// Takes a producer snapshot at the next segment's base offset, if there is none and the state
    /// is known. Earlier segments can be deleted only when such a snapshot exists.
    fn note_base(&mut self, index: usize, base: i64) {
        let first = self.listing.segments.first().map_or(0, |first| first.base_offset);
        let is_known = first == 0 || self.report.snapshot.is_some();
        let is_wanted = index > 0 && !self.listing.snapshots.contains(&base);
        if self.clean || !is_wanted || !is_known || self.producers_from > base {
            return;
        }
        self.base_snapshots.push_back((base, self.producers.encode_snapshot()));
        let bytes: usize = self.base_snapshots.iter().map(|(_, bytes)| bytes.len()).sum();
        if bytes > BASE_SNAPSHOTS_BYTES_MAX {
            self.base_snapshots.pop_front();
        }
    }

    fn segment<C: Chunk>(
        &mut self,
        files: SegmentFiles,
        next_base: Option<i64>,
        end: i64,
        whole: bool,
        scan_from: i64,
    ) -> Result<SegmentRecovery<C>, OpenError> {
        let base_offset = files.base_offset;
        // Compaction leaves gaps, but never after a segment that had to be truncated.
        let gap_is_allowed = whole
            && match self.listing.snapshots.last() {
                _ if base_offset < self.trusted => true,
                // All compacted data lies below a snapshot, whatever the cleanup policy is now.
                Some(&newest) => base_offset <= newest,
                None => self.config.cleanup.compact,
            };
        if base_offset < end || (base_offset > end && !gap_is_allowed) {
            return Ok(SegmentRecovery::Gone(TruncationReason::Gap {
                expected: end,
                found: base_offset,
            }));
        }
        if base_offset > end {
            self.compacted_at = Some(base_offset - 1);
        }
        let file = next_file(&mut self.files);
        let mut segment = Segment::empty(file, base_offset, self.config.segment_index_bytes);
        segment.writer = None;
        segment.modified_ms = files.modified_ms;
        segment.has_snapshot = self.listing.snapshots.contains(&base_offset);
        // A recovery point past the next base offset proves that this segment was sealed. One
        // exactly at that offset does not, and the file may still have preallocated space.
        let is_below = next_base.is_some_and(|next| next < scan_from);
        if let (true, Some(next), true) = (is_below, next_base, indexes_are_there(&files))
            && self.adopt(&mut segment, &files, next)?
        {
            return Ok(SegmentRecovery::Kept(Box::new(segment), next));
        }
        let on_disk = self.believed_aborted(&mut segment, &files)?;
        let ended = self.scan_segment(&mut segment, &files, scan_from)?;
        if segment.aborted() != on_disk.as_deref() {
            self.aborted_changed.push(base_offset);
        }
        let next = ended.next.unwrap_or(base_offset);
        segment.tail = TailCache::closed(segment.size);
        if let Some(reason) = ended.cut {
            let position = segment.size;
            let bytes = files.size - segment.size;
            let cut = TruncatedTail { offset: next, base_offset, position, bytes, reason };
            self.report.cut = Some(cut);
        }
        Ok(SegmentRecovery::Kept(Box::new(segment), next))
    }

    /// Keeps the aborted transactions whose markers lie below the producer snapshot, because those
    /// markers are not scanned again. Returns the file's whole content, or `None` if it is invalid.
    fn believed_aborted<C: Chunk>(
        &mut self,
        segment: &mut Segment<C>,
        files: &SegmentFiles,
    ) -> Result<Option<Vec<AbortedTxn>>, OpenError> {
        let base = files.base_offset;
        if files.txnindex_size.is_none() {
            return Ok(Some(Vec::new()));
        }
        let path = self.dir.join(file_name(base, "txnindex"));
        let size = files.txnindex_size.unwrap_or(0);
        let found = match check_index_size(size) {
            Ok(()) => decode_index(base, &at(&path, self.scanner.disk().read_file(&path))?),
            Err(error) => Err(error),
        };
        let Ok(found) = found else {
            if base < self.producers_from {
                self.distrusted = self.distrusted.or(Some(base));
            }
            return Ok(None);
        };
        let believed = found.partition_point(|txn| txn.last_offset < self.producers_from);
        segment.aborted = AbortedTxnIndex::Loaded(found[..believed].to_vec());
        Ok(Some(found))
    }

    /// Accepts a closed segment without scanning it. Its indexes stay on disk, and only the largest
    /// timestamp is loaded. The first and last time index entries must be consistent and lie below
    /// `next_base`, which detects a zeroed, truncated or misnamed file. Returns whether the segment
    /// was accepted.
    fn adopt<C: Chunk>(
        &mut self,
        segment: &mut Segment<C>,
        files: &SegmentFiles,
        next_base: i64,
    ) -> Result<bool, OpenError> {
        const ENTRY: u64 = TIME_ENTRY_BYTES as u64;
        let base = files.base_offset;
        let size = files.timeindex_size.unwrap_or(0);
        if size == 0 || !size.is_multiple_of(ENTRY) {
            return Ok(false);
        }
        let path = self.dir.join(file_name(base, "timeindex"));
        let mut ends = [0; 2 * TIME_ENTRY_BYTES];
        let (first, last) = ends.split_at_mut(TIME_ENTRY_BYTES);
        let mut read = at(&path, self.scanner.disk().read_at(&path, 0, first))?;
        if size > ENTRY {
            read += at(&path, self.scanner.disk().read_at(&path, size - ENTRY, last))?;
        }
        let decoded = TimeIndex::decode(base, &ends[..read], ends.len(), next_base);
        let Ok(decoded) = decoded else { return Ok(false) };
        match self.adopt_aborted(files)? {
            Some(aborted) => segment.aborted = aborted,
            None => return Ok(false),
        }
        if self.config.cleanup.compact {
            segment.first_timestamp = self.first_timestamp(files)?;
        }
        segment.max_timestamp = decoded.last();
        segment.size = files.size;
        segment.tail = TailCache::closed(files.size);
        segment.indexes = LazyIndexes::OnDisk;
        Ok(true)
    }

    /// Accepts a closed segment's `.txnindex` if its size and last entry are valid, which detects a
    /// zeroed or truncated file. Returns `None` if the file is invalid.
    fn adopt_aborted(
        &mut self,
        files: &SegmentFiles,
    ) -> Result<Option<AbortedTxnIndex>, OpenError> {
        let size = match files.txnindex_size {
            None | Some(0) => return Ok(Some(AbortedTxnIndex::Loaded(Vec::new()))),
            Some(size) if check_index_size(size).is_err() => return Ok(None),
            Some(size) => size,
        };
        let base = files.base_offset;
        let path = self.dir.join(file_name(base, "txnindex"));
        let mut last = [0; TXN_ENTRY_BYTES];
        let from = size - last.len() as u64;
        let read = at(&path, self.scanner.disk().read_at(&path, from, &mut last))?;
        let is_good = read == last.len() && decode_index(base, &last).is_ok();
        Ok(is_good.then_some(AbortedTxnIndex::OnDisk))
    }

    /// Scans a segment from the last trusted position to its end.
    fn scan_segment<C: Chunk>(
        &mut self,
        segment: &mut Segment<C>,
        files: &SegmentFiles,
        scan_from: i64,
    ) -> Result<ScanEnd, OpenError> {
        self.scanned.push(files.base_offset);
        let base = files.base_offset;
        if let Some((indexes, start)) = self.restore(files, scan_from)? {
            segment.first_timestamp = self.first_timestamp(files)?;
            segment.max_timestamp = indexes.max_timestamp();
            segment.indexes = LazyIndexes::Loaded(Box::new(indexes));
            segment.size = start;
            let ended = self.scan_from(segment, files, start)?;
            if ended.position > start || start == 0 {
                if !self.clean {
                    self.report.rebuilt_indexes.push(base);
                }
                return Ok(ended);
            }
            // The batch that the index points to is invalid, so the index is discarded.
            let fresh = SegmentIndexes::new(base, self.config.segment_index_bytes as usize);
            segment.max_timestamp = fresh.max_timestamp();
            segment.indexes = LazyIndexes::Loaded(Box::new(fresh));
            segment.size = 0;
        }
        if files.size > 0 {
            self.report.rebuilt_indexes.push(base);
        }
        self.scan_from(segment, files, 0)
    }

    fn scan_from<C: Chunk>(
        &mut self,
        segment: &mut Segment<C>,
        files: &SegmentFiles,
        position: u64,
    ) -> Result<ScanEnd, OpenError> {
        let base_offset = files.base_offset;
        let gaps_below = if self.config.cleanup.compact || self.clean {
            i64::MAX
        } else {
            self.trusted.max(self.listing.snapshots.last().copied().unwrap_or(0))
        };
        let from = ScanStart {
            base_offset,
            position,
            size: files.size,
            expected: (position == 0).then_some(base_offset),
            gaps_below,
            epoch: self.epoch_before(segment, position),
            crc_from: self.crc_from(),
            recovery_point: self.recovery_point,
            are_gaps_flushed: self.listing.snapshots.last() == Some(&self.recovery_point),
        };
        let path = self.dir.join(file_name(base_offset, "log"));
        let interval = self.config.index_interval_bytes;
        let RecoveryAttempt { scanner, producers, producers_from, epochs, compacted_at, .. } = self;
        let mut expected = from.expected;
        let found = |header: &BatchHeader, found_at: u64, marker: Option<&TxnMarker>| {
            assert!(segment.size == found_at, "batches follow one another");
            let follows = expected.replace(header.next_offset());
            if header.records_count == 0 || follows.is_some_and(|it| it < header.base_offset) {
                *compacted_at = Some(header.base_offset);
            }
            if position > 0 && found_at == position {
                segment.size += header.size() as u64; // the index knows this one
            } else {
                segment.note(header, interval);
            }
            if header.base_offset >= *producers_from
                && let Some(ended) = note_producer(producers, header, marker)
                && !ended.committed
            {
                segment.aborted_mut().push(ended.txn);
            }
            let epoch = header.partition_leader_epoch;
            if epoch >= 0 && epochs.latest().is_none_or(|latest| latest.epoch < epoch) {
                epochs.assign(epoch, header.base_offset);
            }
        };
        at(&path, scanner.scan(&path, from, found))
    }

    /// The offset from which CRCs are checked. A clean stop leaves no torn write below its producer
    /// snapshot, so a wrong CRC there is bit rot, and is reported when the batch is read.
    /// Truncating the log would lose the good batches after it.
    fn crc_from(&self) -> i64 {
        if self.clean { self.producers_from } else { i64::MIN }
    }

    fn epoch_before<C: Chunk>(&self, segment: &Segment<C>, position: u64) -> i32 {
        let start = match segment.loaded() {
            Some(indexes) if position > 0 => indexes.offset.last().offset,
            _ => segment.base_offset - 1,
        };
        self.epochs.epoch_for_offset(start).unwrap_or(-1)
    }

    /// Loads a segment's index entries below `scan_from`, and returns them with the position at
    /// which the scan can begin.
    pub(super) fn restore(
        &mut self,
        files: &SegmentFiles,
        scan_from: i64,
    ) -> Result<Option<(SegmentIndexes, u64)>, OpenError> {
        let base = files.base_offset;
        if !indexes_are_there(files) || base >= scan_from {
            return Ok(None);
        }
        let mut bytes = Vec::new();
        for suffix in ["index", "timeindex"] {
            let path = self.dir.join(file_name(base, suffix));
            bytes.push(at(&path, self.scanner.disk().read_file(&path))?);
        }
        let bytes_max = self.config.segment_index_bytes as usize;
        let offset = OffsetIndex::decode(base, &bytes[0], bytes_max, i64::MAX, files.size);
        let time = TimeIndex::decode(base, &bytes[1], bytes_max, i64::MAX);
        let (Ok(mut offset), Ok(mut time)) = (offset, time) else { return Ok(None) };
        offset.truncate_to(scan_from);
        let start = offset.last();
        if start.position == 0 {
            return Ok(Some((SegmentIndexes::new(base, bytes_max), 0)));
        }
        time.truncate_to(start.offset + 1);
        let path = self.dir.join(file_name(base, "log"));
        let header = self.header_at(&path, u64::from(start.position))?;
        if header.is_none_or(|header| header.last_offset() != start.offset) {
            return Ok(None);
        }
        Ok(Some((SegmentIndexes::restored(offset, time), u64::from(start.position))))
    }

    fn header_at(&mut self, path: &Path, from: u64) -> Result<Option<BatchHeader>, OpenError> {
        let mut head = [0; HEADER_BYTES];
        let read = at(path, self.scanner.disk().read_at(path, from, &mut head))?;
        Ok(BatchHeader::parse(&head[..read]).ok())
    }

    fn first_timestamp(&mut self, files: &SegmentFiles) -> Result<i64, OpenError> {
        let path = self.dir.join(file_name(files.base_offset, "log"));
        Ok(self.header_at(&path, 0)?.map_or(-1, |header| header.max_timestamp))
    }
}

impl<C: Chunk> RecoveryOutcome<C> {
    /// Whether a crash has left the log as a running log has it: intact, with its recovery point in
    /// the active segment, and with so little above that point that it needs no new one.
    pub fn may_resume(&self, config: &LogConfig, hint: RecoveryHint) -> bool {
        let Some(active) = self.segments.back() else { return false };
        let report = &self.report;
        let scanned_from = report.snapshot.unwrap_or(0);
        let has_sound_checkpoint = report.snapshot == self.snapshots.last().copied()
            && scanned_from >= hint.recovery_point.max(active.base_offset)
            && (report.snapshot.is_none() || !report.epochs_rebuilt);
        !hint.clean
            && !report.is_loss()
            && hint.log_start <= self.end
            && has_sound_checkpoint
            && report.scanned_bytes < config.rescan_bytes
    }

    /// Removes the invalid data, newest first, and flushes the scanned segments that remain. The
    /// active segment keeps up to `kept_bytes_max` of preallocated space, if that has only zeros.
    pub fn make_cut(
        &self,
        disk: &mut dyn Disk,
        dir: &Path,
        listing: &PartitionDirListing,
        kept_bytes_max: u64,
    ) -> Result<(), OpenError> {
        let active = self.segments.back().map(|segment| segment.file);
        for base in self.report.removed_segments.iter().rev() {
            for suffix in SEGMENT_SUFFIXES {
                let path = dir.join(file_name(*base, suffix));
                at(&path, remove_if_there(disk, &path))?;
            }
        }
        for segment in &self.segments {
            let path = dir.join(segment.log_name());
            let files = listing.segments.iter().find(|f| f.base_offset == segment.base_offset);
            let excess = files.map_or(0, |files| files.size.saturating_sub(segment.size));
            let may_stay = Some(segment.file) == active && excess <= kept_bytes_max;
            if excess > 0 && !(may_stay && has_only_zeros(disk, &path, segment.size, excess)?) {
                at(&path, disk.truncate(&path, segment.size))?;
            }
            if self.dirty && self.scanned.contains(&segment.base_offset) {
                flushed(&path, disk.sync(&path))?;
            }
        }
        if self.dirty && !listing.segments.is_empty() {
            at(dir, disk.sync_dir(dir))?;
        }
        Ok(())
    }
}

/// Writes land in any order, so a crash can leave batches behind a range of zeros. They must not
/// stay, or a later recovery could take them for the continuation of newer batches.
fn has_only_zeros(
    disk: &mut dyn Disk,
    path: &Path,
    from: u64,
    count: u64,
) -> Result<bool, OpenError> {
    let mut bytes = vec![0; count as usize];
    at(path, disk.read_at(path, from, &mut bytes))?;
    // Unlike a search, this compiles to vector instructions.
    Ok(bytes.iter().fold(0, |bits, byte| bits | byte) == 0)
}

/// If older segments were deleted, returns the first base offset that has a producer snapshot. Such
/// a snapshot is written after all earlier data is flushed, so it is valid even if the saved
/// recovery point lags. It is also the only record of the producers of the deleted segments.
fn anchor(listing: &PartitionDirListing) -> Option<i64> {
    let mut bases = listing.segments.iter().map(|files| files.base_offset);
    let is_cut = listing.segments.first().is_some_and(|first| first.base_offset > 0);
    if is_cut { bases.find(|base| listing.snapshots.contains(base)) } else { None }
}

/// Whether the segment has both index files, and its time index is not empty.
fn indexes_are_there(files: &SegmentFiles) -> bool {
    files.index_size.is_some() && files.timeindex_size.is_some_and(|size| size > 0)
}
