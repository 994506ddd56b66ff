//! Fills a gap between two segments with another replica's batches.
//!
//! Only compaction makes a segment end before the next one begins. Any other such gap means that a
//! file was lost, emptied or cut short. The files do not always tell the two apart, because a topic
//! may have been compacted in the past. So the log's owner asks the other replicas.
//!
//! The loss of the first segments would look like the work of retention, and a leader would pass it
//! on to the other replicas as its log start offset. [`mark_lost_start`] turns it into a gap.
//!
//! Invariant: a refill only adds a segment or replaces an empty one. Its `.log` file appears last
//! and atomically, so a crash leaves either the gap or the whole segment.

use std::ops::Range;
use std::path::{Path, PathBuf};

use ringlog_wire::Uuid;
use ringlog_wire::batch::Batch;

use super::open::{OpenError, RecoveryHint, at, list_or_create, remove_if_there};
use super::walk::damage;
use super::{EPOCHS_NAME, Log};
use crate::epochs::EpochCache;
use crate::index::SegmentIndexes;
use crate::ops::{ChunkAllocator, Disk, DiskError, DiskErrorKind};
use crate::segment::{AbortedTxnIndex, LazyIndexes, Segment, file_name, parse_name};
use crate::tail::TailCache;
use crate::transaction::{AbortedTxn, TxnMarker, encode_index};

/// Creates an empty first segment if the leader epochs show that the log in `dir` has lost its
/// first segments, and returns the lost offsets. Call this before opening a log that has other
/// replicas and is not tiered. It blocks.
///
/// A crash right after retention can leave the same traces. The records are then fetched and expire
/// again, or the log adopts the start of the other replicas.
///
/// # Errors
/// The disk fails, the directory belongs to another topic, or the leader epochs are lost too.
pub fn mark_lost_start(
    disk: &mut dyn Disk,
    dir: &Path,
    topic_id: Uuid,
    hint: RecoveryHint,
) -> Result<Option<Range<i64>>, OpenError> {
    let listing = list_or_create(disk, dir, topic_id)?;
    let first_base = listing.segments.first().map_or(0, |first| first.base_offset);
    // Recovery accepts a gap only below a producer snapshot.
    if first_base <= hint.log_start || listing.snapshots.last() < Some(&first_base) {
        return Ok(None);
    }
    let path = dir.join(EPOCHS_NAME);
    let epochs = match disk.read_file(&path) {
        Err(DiskError { kind: DiskErrorKind::NotFound, .. }) => None,
        // With an empty file, the operator accepts the log as it is.
        Ok(bytes) if bytes.is_empty() => return Ok(None),
        bytes => EpochCache::parse(&at(&path, bytes)?).ok(),
    };
    // Every log writes that file before its first producer snapshot.
    let epochs = epochs.ok_or(OpenError::UnknownStart(first_base))?;
    let lost = epochs.entries().first().map_or(first_base, |it| it.start_offset)..first_base;
    let mut retired = listing.strays.iter().filter_map(|name| parse_name(name, "log.deleted"));
    if lost.is_empty() || retired.any(|base| lost.contains(&base)) {
        return Ok(None);
    }
    let path = dir.join(file_name(lost.start, "log"));
    at(&path, disk.replace(&path, &[]))?;
    Ok(Some(lost))
}

/// A new segment for the front of a gap.
pub struct GapRefill {
    dir: PathBuf,
    base_offset: i64,
    /// Whether an empty segment has this base offset.
    replaces: bool,
    first_offset: i64,
    first_timestamp: i64,
    batches: Vec<u8>,
    indexes: SegmentIndexes,
    aborted: Vec<AbortedTxn>,
}

impl GapRefill {
    /// The offset of the first batch.
    pub fn first_offset(&self) -> i64 {
        self.first_offset
    }

    /// Writes the segment's files durably. This blocks. Call it between [`Log::begin_patch`] and
    /// [`Log::end_patch`] of the segment before the gap.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn write(&self, disk: &mut impl Disk) -> Result<(), DiskError> {
        let path = |suffix| self.dir.join(file_name(self.base_offset, suffix));
        if self.aborted.is_empty() {
            remove_if_there(disk, &path("txnindex"))?;
        } else {
            disk.replace(&path("txnindex"), &encode_index(&self.aborted))?;
        }
        disk.replace(&path("index"), &self.indexes.offset.encode())?;
        disk.replace(&path("timeindex"), &self.indexes.time.encode())?;
        let written = disk.replace(&path("log"), &self.batches);
        if written.is_err() && !self.replaces {
            // Retention would never delete a file that the log does not know.
            remove_if_there(disk, &path("log"))?;
        }
        written
    }
}

impl<M: ChunkAllocator> Log<M> {
    /// Whether records may be lost if there is a gap before the segment that begins at `end`.
    pub fn is_gap_suspect(&self, end: i64) -> bool {
        !self.config.cleanup.compact
            && end > self.cleaning.offset
            && !self.cleaning.accepted_gaps.contains(&end)
    }

    /// Notes that no replica has records for the gap before `end`, until the log is opened again.
    pub fn accept_gap(&mut self, end: i64) {
        self.cleaning.accepted_gaps.push(end);
    }

    /// Whether a segment is empty although it should have records.
    pub(super) fn is_emptied(&self, index: usize) -> bool {
        let segment = &self.segments[index];
        segment.size == 0
            && segment.writer.is_none()
            && self.is_gap_suspect(self.segment_end(index))
    }

    /// Plans a segment with the batches at the front of `copy` that lie within `gap`, if there are
    /// any. `aborted` has the producer id and the first offset of their aborted transactions.
    pub fn plan_refill(
        &self,
        gap: Range<i64>,
        copy: &[u8],
        aborted: &[(i64, i64)],
    ) -> Option<GapRefill> {
        let first = *Batch::parse(copy).ok()?.0.header();
        let mut indexes = SegmentIndexes::new(gap.start, self.config.segment_index_bytes as usize);
        let interval = self.config.index_interval_bytes.try_into().unwrap_or(u32::MAX);
        // Indexes hold 32-bit distances from their segment's base.
        let mut left = gap.start..gap.end.min(gap.start.saturating_add(i32::MAX.into()));
        let mut size = 0;
        let mut open = aborted.to_vec();
        let mut ended = Vec::new();
        while let Ok((batch, _)) = Batch::parse(&copy[size..])
            && damage(copy, size, left.clone()).is_none()
        {
            let header = batch.header();
            let last_offset = batch.header().last_offset();
            // A full index only makes lookups scan further.
            let _ = indexes.batch(size as u32, last_offset, header.max_timestamp, interval);
            let is_own =
                |(id, first): &(i64, i64)| *id == header.producer_id && *first < last_offset;
            if header.is_control()
                && TxnMarker::decode(&batch).is_some_and(|marker| !marker.committed)
                && let Some(at) = open.iter().position(is_own)
            {
                let (producer_id, first_offset) = open.remove(at);
                // A last stable offset that is too low only makes searches look further.
                ended.push(AbortedTxn {
                    producer_id,
                    first_offset,
                    last_offset,
                    last_stable_offset: 0,
                });
            }
            size += header.size();
            left.start = header.next_offset();
        }
        indexes.close();
        (size > 0).then(|| GapRefill {
            dir: self.dir.clone(),
            base_offset: gap.start,
            replaces: self.segments[self.segment_for(gap.start)].base_offset == gap.start,
            first_offset: first.base_offset,
            first_timestamp: first.max_timestamp,
            batches: copy[..size].to_vec(),
            indexes,
            aborted: ended,
        })
    }

    /// Adds a segment that has been written. Call it right after [`Log::end_patch`].
    pub fn finish_refill(&mut self, refill: &GapRefill) {
        let index = self.segment_for(refill.base_offset);
        let size = refill.batches.len() as u64;
        let segment = Segment {
            size,
            indexes: LazyIndexes::OnDisk,
            aborted: if refill.aborted.is_empty() {
                AbortedTxnIndex::Loaded(Vec::new())
            } else {
                AbortedTxnIndex::OnDisk
            },
            max_timestamp: refill.indexes.max_timestamp(),
            first_timestamp: refill.first_timestamp,
            modified_ms: self.segments[index + 1].modified_ms,
            has_snapshot: refill.replaces && self.segments[index].has_snapshot,
            tail: TailCache::closed(size),
            writer: None,
            ..Segment::empty(self.new_file(), refill.base_offset, self.config.segment_index_bytes)
        };
        if refill.replaces {
            self.segments[index] = segment;
        } else {
            self.segments.insert(index + 1, segment)
        }
    }
}
