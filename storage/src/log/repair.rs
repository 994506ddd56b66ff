//! Finds damaged batches in a segment, and overwrites them with another replica's copies.
//!
//! A [`SegmentCheck`] reads one segment in short blocking steps, and stops before the first damaged
//! batch. The caller fetches batches from that offset from another replica, and passes them to
//! [`SegmentCheck::patch`].
//!
//! Invariants: a patch moves no intact batch, so the indexes stay valid. It changes the segment's
//! size only to complete a last batch that was cut off. It writes only bytes that differ from the
//! good copy, so a crash during a patch loses nothing that was intact. Only sealed segments are
//! patched.

use std::ops::Range;
use std::path::{Path, PathBuf};

use ringlog_wire::batch::{Batch, HEADER_BYTES};

use super::Log;
use super::walk::{BatchParseResult, damage, look};
use crate::ops::{ChunkAllocator, Disk, DiskError, FileId};
use crate::tail::TailCache;

/// How many bytes one step of a check reads, unless a batch is larger.
pub const CHECK_STEP_BYTES: usize = 1 << 20;

/// A batch that claims more bytes than this counts as damaged: no request could have carried it.
const BATCH_BYTES_MAX: usize = ringlog_wire::frame::FRAME_BYTES_MAX as usize;

/// The progress of reading one segment's written batches.
#[derive(Clone, Debug)]
pub struct SegmentCheck {
    file: FileId,
    /// The segment's file, relative to the data directory.
    path: PathBuf,
    /// The offsets and the bytes that were written when the check was planned.
    offsets: Range<i64>,
    size: u64,
    /// The position of the next batch to check.
    position: u64,
    /// The offset after the batch before `position`. It is `None` while a check that began in the
    /// middle of the segment has not passed a batch yet.
    next_offset: Option<i64>,
    has_begun: bool,
}

/// What a step of a check has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SegmentCheckResult {
    /// The batches so far are intact, and more follow.
    More,
    /// The rest of the segment is intact.
    Intact,
    /// The batch at [`SegmentCheck::offset`] is damaged.
    Damaged,
}

impl SegmentCheck {
    /// The segment's file, relative to the data directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The position in the file up to which the check has come.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// The offset up to which the check has come.
    pub fn offset(&self) -> i64 {
        self.next_offset.unwrap_or(self.offsets.start)
    }

    /// The offset at which the checked part of the segment ends.
    pub fn end_offset(&self) -> i64 {
        self.offsets.end
    }

    /// The offsets between the last batch and the next segment, if the check is at such a gap.
    pub fn gap(&self) -> Option<Range<i64>> {
        Some(self.offset()..self.offsets.end)
            .filter(|it| self.position == self.size && !it.is_empty())
    }

    /// Checks about [`CHECK_STEP_BYTES`] more bytes. This blocks.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn step(&mut self, disk: &mut impl Disk) -> Result<SegmentCheckResult, DiskError> {
        if !self.has_begun {
            self.has_begun = true;
            disk.forget(&self.path)?;
        }
        let mut bytes = self.read(disk, CHECK_STEP_BYTES)?;
        if let BatchParseResult::Batch(first) | BatchParseResult::Part(first) = look(&bytes, 0)
            && (bytes.len()..=BATCH_BYTES_MAX).contains(&(first.size() + HEADER_BYTES))
        {
            bytes = self.read(disk, first.size() + HEADER_BYTES)?;
        }
        // A batch's offset is judged by the next header too, so that header must have been read.
        let is_last_step = self.position + bytes.len() as u64 == self.size;
        let usable =
            if is_last_step { bytes.len() } else { bytes.len().saturating_sub(HEADER_BYTES) };
        let mut at = 0;
        while let BatchParseResult::Batch(header) = look(&bytes, at)
            && at + header.size() <= usable
            && damage(&bytes, at, self.offset()..self.offsets.end).is_none()
        {
            at += header.size();
            self.next_offset = Some(header.next_offset());
        }
        self.position += at as u64;
        if self.position == self.size {
            disk.forget(&self.path)?;
            return Ok(SegmentCheckResult::Intact);
        }
        if at == 0 && self.next_offset.is_none() {
            // The damaged batch's own offset cannot be trusted, so it needs its predecessor.
            self.position = 0;
            self.next_offset = Some(self.offsets.start);
            return Ok(SegmentCheckResult::More);
        }
        Ok(if at == 0 { SegmentCheckResult::Damaged } else { SegmentCheckResult::More })
    }

    /// Reads up to `bytes_max` bytes from the current position.
    fn read(&self, disk: &mut impl Disk, bytes_max: usize) -> Result<Vec<u8>, DiskError> {
        let mut bytes = vec![0; (self.size - self.position).min(bytes_max as u64) as usize];
        let count = disk.read_at(&self.path, self.position, &mut bytes)?;
        bytes.truncate(count);
        Ok(bytes)
    }

    /// Overwrites the damage with batches from the front of `copy`, and flushes the file. This
    /// blocks. Call it between [`Log::begin_patch`] and [`Log::end_patch`].
    ///
    /// Returns false, and changes nothing, unless the batches fill the damaged bytes exactly. They
    /// may not if the two replicas are compacted differently.
    ///
    /// # Errors
    /// The file cannot be read, written or flushed.
    pub fn patch(&mut self, disk: &mut impl Disk, copy: &[u8]) -> Result<bool, DiskError> {
        let own = self.read(disk, copy.len() + HEADER_BYTES)?;
        let Some(length) = self.replacement_bytes(&own, copy) else { return Ok(false) };
        let differs = |at: &usize| own.get(*at) != Some(&copy[*at]);
        let (Some(first), Some(last)) = ((0..length).find(differs), (0..length).rfind(differs))
        else {
            return Ok(false);
        };
        disk.write_at(&self.path, self.position + first as u64, &copy[first..=last])?;
        disk.sync(&self.path)?;
        self.size = self.size.max(self.position + length as u64);
        // The next step must read what the disk really has.
        self.has_begun = false;
        Ok(true)
    }

    /// How many bytes from the front of `copy` replace the damage at the front of `own`. The
    /// replacement ends where both replicas continue with the same offset, or with the segment.
    fn replacement_bytes(&self, own: &[u8], copy: &[u8]) -> Option<usize> {
        let base_offset_at = |bytes, at| match look(bytes, at) {
            BatchParseResult::Batch(header) | BatchParseResult::Part(header) => {
                Some(header.base_offset)
            }
            BatchParseResult::Short(_) | BatchParseResult::Corrupt => None,
        };
        let mut end = 0;
        let mut next_offset = self.offset();
        loop {
            let BatchParseResult::Batch(header) = look(copy, end) else { return None };
            if damage(copy, end, next_offset..self.offsets.end).is_some() {
                return None;
            }
            end += header.size();
            next_offset = header.next_offset();
            let successor = base_offset_at(copy, end).unwrap_or(next_offset);
            let position = self.position + end as u64;
            if position >= self.size {
                let is_last = position == self.size && successor >= self.offsets.end;
                // If the file was cut off in this batch, the batches after it are a gap.
                let own_header = &own[..own.len().min(HEADER_BYTES)];
                let is_cut_off = end == header.size() && copy.starts_with(own_header);
                return (is_last || is_cut_off).then_some(end);
            }
            if base_offset_at(own, end) == Some(successor) {
                return Some(end);
            }
        }
    }
}

impl<M: ChunkAllocator> Log<M> {
    /// Plans a check of the first segment that has written batches at or after `offset`. The check
    /// begins shortly before that offset if the segment's index is in memory, and otherwise at the
    /// segment's start. Returns `None` if there is no such segment.
    pub fn check_from(&self, offset: i64) -> Option<SegmentCheck> {
        let offset = offset.max(self.local_start);
        (self.segment_for(offset)..self.segments.len()).find_map(|index| {
            let segment = &self.segments[index];
            let written = self.disk_plan(index, 0, 0);
            let position = segment.loaded().map_or(0, |indexes| {
                let entry = indexes.offset.lookup(offset).position;
                u64::from(indexes.offset.lookup_position(entry.saturating_sub(1)).position)
            });
            let position = if position < written.end_position { position } else { 0 };
            let is_wanted = written.end_position > 0 || self.is_emptied(index);
            (is_wanted && written.end_offset > offset).then(|| SegmentCheck {
                file: segment.file,
                path: self.dir.join(written.path),
                offsets: segment.base_offset..written.end_offset,
                size: written.end_position,
                position,
                next_offset: (position == 0).then_some(segment.base_offset),
                has_begun: false,
            })
        })
    }

    /// Whether the segment of `check` has been deleted or replaced since the check was planned.
    /// What the check has found then means nothing.
    pub fn is_check_stale(&self, check: &SegmentCheck) -> bool {
        self.is_retired(check.file)
    }

    /// The batches at the front of another replica's `bytes` that belong to this log too. A leader
    /// epoch and an offset identify a record, so these are the batches whose epochs match.
    pub fn shared_batches<'a>(&self, bytes: &'a [u8]) -> &'a [u8] {
        let mut rest = bytes;
        while let Ok((batch, after)) = Batch::parse(rest)
            && self.epochs.epoch_for_offset(batch.header().base_offset)
                == Some(batch.header().partition_leader_epoch)
        {
            rest = after;
        }
        &bytes[..bytes.len() - rest.len()]
    }

    /// Whether [`SegmentCheck::patch`] may be called now. If so, the log counts as
    /// [cleaning](Log::is_cleaning) until [`Log::end_patch`]. If not, run the log's ops and ask
    /// again: an active segment is rolled first, because its last block is rewritten from memory.
    pub fn begin_patch(&mut self, check: &SegmentCheck) -> bool {
        let Some(index) = self.segment_index(check.file) else { return false };
        if index + 1 == self.segments.len() {
            self.roll_now();
        }
        let is_busy = self.segments[index].writer.is_some()
            || self.pending.iter().any(|op| op.file == check.file)
            || self.has_retirement_in_flight()
            || self.cleaning.is_running
            || self.failure.is_some();
        self.cleaning.is_running |= !is_busy;
        !is_busy
    }

    /// Ends a patch. The segment gets a new [`FileId`], so that bytes which were read before the
    /// patch are not used after it.
    pub fn end_patch(&mut self, check: &mut SegmentCheck) {
        let index = self.segment_index(check.file).expect("segments stay during a patch");
        check.file = self.new_file();
        let segment = &mut self.segments[index];
        segment.file = check.file;
        if segment.size < check.size {
            segment.size = check.size;
            segment.tail = TailCache::closed(check.size);
        }
        self.cleaning.is_running = false;
    }
}
