//! Reads a sealed segment for the bucket, one part at a time, on a helper thread.
//!
//! Invariants: only flushed batches below the last stable offset are uploaded, so the outcome of
//! each of their transactions is known. A damaged batch is never uploaded.

use std::ops::Range;
use std::path::{Path, PathBuf};

use super::Log;
use super::transactions::AbortedTxnSearch;
use super::walk::{BatchParseResult, damage, look};
use crate::ops::{ChunkAllocator, Disk, DiskError, DiskErrorKind};
use crate::producer::ProducerTable;
use crate::remote_index::{RemoteChunk, RemoteIndex};
use crate::segment::file_name;
use crate::transaction::{AbortedTxn, decode_index};

/// How many chunks a part is divided into, if its batches are small enough.
const CHUNKS_PER_PART: usize = 8;

/// The aborted transactions whose markers lie in one local segment.
#[derive(Debug)]
enum SegmentAbortedTxns {
    Loaded(Vec<AbortedTxn>),
    OnDisk,
}

/// The upload of one segment, or of its rest. It does not borrow the log.
#[derive(Debug)]
pub struct SegmentUpload {
    dir: PathBuf,
    /// The local segment's base offset. Replicas roll at different offsets, so the offsets to
    /// upload may begin later.
    segment: i64,
    size: u64,
    offsets: Range<i64>,
    /// Where the next batch begins in the file, and the lowest offset that it may have.
    position: u64,
    next_offset: i64,
    /// See [`Log::is_gap_suspect`].
    is_gap_suspect: bool,
    chunks: Vec<RemoteChunk>,
    /// By the base offset of this segment, and of the later ones that have aborted transactions.
    aborted: Vec<(i64, SegmentAbortedTxns)>,
    age_timestamp: i64,
}

/// The result of one step of a [`SegmentUpload`].
#[derive(Debug)]
pub enum UploadPiece {
    /// The step has only passed batches that the bucket has already.
    Skipped,
    /// The number of a part, and its batches.
    Part(u32, Vec<u8>),
    /// All parts have been returned.
    End(UploadEnd),
}

/// What describes an uploaded segment.
#[derive(Debug)]
pub struct UploadEnd {
    /// Its index.
    pub index: RemoteIndex,
    /// The producer snapshot at its end, unless that file is missing or damaged.
    pub producers: Option<Vec<u8>>,
    /// The time from which retention counts its age, in milliseconds since 1970.
    pub age_timestamp: i64,
}

/// Why a segment cannot be uploaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UploadError {
    /// A file cannot be read.
    Disk(PathBuf, DiskError),
    /// A file is damaged.
    Damaged(PathBuf),
    /// These offsets are missing before the next segment. Another replica may have them.
    Gap(Range<i64>),
}

impl std::fmt::Display for UploadError {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            UploadError::Disk(path, error) => write!(out, "{}: {error}", path.display()),
            UploadError::Damaged(path) => write!(out, "{} is damaged", path.display()),
            UploadError::Gap(offsets) => write!(out, "the offsets {offsets:?} are missing"),
        }
    }
}

impl<M: ChunkAllocator> Log<M> {
    /// The index of the segment that holds `from`, if it is sealed and ends at or below `stable`.
    fn uploadable(&self, from: i64, stable: i64) -> Option<usize> {
        let index = self.segment_for(from);
        let is_final = self.segments[index].writer.is_none() && self.segment_end(index) <= stable;
        // A round of compaction from before the topic was tiered could still replace the file.
        (is_final && from >= self.local_start && !self.is_cleaning()).then_some(index)
    }

    /// Plans the upload of the offsets from `from` to the end of their segment. Returns `None`
    /// until that segment is sealed and lies below `stable`, the last stable offset.
    pub fn plan_upload(&self, from: i64, stable: i64) -> Option<SegmentUpload> {
        let index = self.uploadable(from, stable)?;
        let segment = &self.segments[index];
        let offsets = from..self.segment_end(index);
        let aborted = self.segments.range(index..).filter_map(|later| {
            let Some(loaded) = later.aborted() else {
                return Some((later.base_offset, SegmentAbortedTxns::OnDisk));
            };
            (!loaded.is_empty())
                .then(|| (later.base_offset, SegmentAbortedTxns::Loaded(loaded.to_vec())))
        });
        Some(SegmentUpload {
            dir: self.dir.clone(),
            segment: segment.base_offset,
            size: segment.size,
            aborted: aborted.collect(),
            is_gap_suspect: self.is_gap_suspect(offsets.end),
            offsets,
            position: 0,
            next_offset: segment.base_offset,
            chunks: Vec::new(),
            age_timestamp: segment.largest_timestamp(),
        })
    }

    /// The bytes of the segments that begin at or after `offset`.
    pub fn bytes_from(&self, offset: i64) -> u64 {
        let later = self.segments.iter().rev().take_while(|it| it.base_offset >= offset);
        later.map(|segment| segment.size).sum()
    }

    /// The number and the bytes of the sealed segments that reach beyond `offset`.
    pub fn sealed_beyond(&self, offset: i64) -> (usize, u64) {
        let sealed = self.segments.range(self.segment_for(offset)..self.segments.len() - 1);
        (sealed.len(), sealed.map(|segment| segment.size).sum())
    }
}

impl SegmentUpload {
    /// Reads the next part, which has at most `part_bytes` unless one batch is larger. Blocks.
    ///
    /// # Errors
    /// See [`UploadError`]. The upload cannot go on.
    pub fn step(
        &mut self,
        disk: &mut dyn Disk,
        part_bytes: usize,
    ) -> Result<UploadPiece, UploadError> {
        let path = self.dir.join(file_name(self.segment, "log"));
        if self.position == self.size {
            if self.is_gap_suspect && self.next_offset < self.offsets.end {
                return Err(UploadError::Gap(self.next_offset..self.offsets.end));
            }
            return self.end(disk).map(UploadPiece::End);
        }
        let mut bytes = self.read(disk, &path, part_bytes)?;
        if let BatchParseResult::Part(large) = look(&bytes, 0) {
            bytes = self.read(disk, &path, large.size())?;
        }
        let part = self.chunks.last().map_or(0, |chunk| chunk.part + 1);
        let kept = self.divide(&bytes, part, part_bytes / CHUNKS_PER_PART);
        let kept = kept.ok_or(UploadError::Damaged(path))?;
        self.position += kept.end as u64;
        bytes.truncate(kept.end);
        bytes.drain(..kept.start);
        for chunk in self.chunks.iter_mut().rev().take_while(|chunk| chunk.part == part) {
            chunk.crc =
                crc_fast::crc32_iscsi(&bytes[chunk.position as usize..][..chunk.bytes as usize]);
        }
        Ok(if bytes.is_empty() { UploadPiece::Skipped } else { UploadPiece::Part(part, bytes) })
    }

    fn read(&self, disk: &mut dyn Disk, path: &Path, most: usize) -> Result<Vec<u8>, UploadError> {
        let mut bytes = vec![0; (self.size - self.position).min(most as u64) as usize];
        let read = disk.read_at(path, self.position, &mut bytes);
        bytes.truncate(read.map_err(|error| UploadError::Disk(path.into(), error))?);
        Ok(bytes)
    }

    /// Verifies the whole batches in `bytes`, and adds those that have to be uploaded to the chunks
    /// of `part`. Returns where they lie in `bytes`, or `None` if a batch is damaged.
    fn divide(&mut self, bytes: &[u8], part: u32, chunk_bytes: usize) -> Option<Range<usize>> {
        let mut kept = 0..0;
        while let BatchParseResult::Batch(header) = look(bytes, kept.end) {
            if damage(bytes, kept.end, self.next_offset..self.offsets.end).is_some() {
                return None;
            }
            let has_capacity = |it: &RemoteChunk| {
                it.part == part && it.bytes as usize + header.size() <= chunk_bytes
            };
            if header.last_offset() < self.offsets.start {
                kept.start += header.size();
            } else if let Some(chunk) = self.chunks.last_mut().filter(|it| has_capacity(it)) {
                chunk.bytes += header.size() as u32;
                chunk.max_timestamp = chunk.max_timestamp.max(header.max_timestamp);
            } else {
                self.chunks.push(RemoteChunk {
                    base_offset: self.next_offset.max(self.offsets.start),
                    max_timestamp: header.max_timestamp.max(-1),
                    part,
                    position: kept.len() as u32,
                    bytes: header.size() as u32,
                    crc: 0,
                });
            }
            kept.end += header.size();
            self.next_offset = header.next_offset();
        }
        (kept.end > 0).then_some(kept)
    }

    fn end(&mut self, disk: &mut dyn Disk) -> Result<UploadEnd, UploadError> {
        let mut search = AbortedTxnSearch::new(self.offsets.start, self.offsets.end);
        for (base_offset, aborted) in std::mem::take(&mut self.aborted) {
            let aborted = match aborted {
                SegmentAbortedTxns::Loaded(aborted) => aborted,
                SegmentAbortedTxns::OnDisk => {
                    let path = self.dir.join(file_name(base_offset, "txnindex"));
                    let bytes = disk.read_file(&path);
                    let bytes = bytes.map_err(|error| UploadError::Disk(path.clone(), error))?;
                    decode_index(base_offset, &bytes).map_err(|_| UploadError::Damaged(path))?
                }
            };
            if search.take(base_offset, &aborted) {
                break;
            }
        }
        let path = self.dir.join(file_name(self.offsets.end, "snapshot"));
        let producers = match disk.read_file(&path) {
            Ok(bytes) => Some(bytes).filter(|it| ProducerTable::decode_snapshot(it, 1).is_ok()),
            Err(DiskError { kind: DiskErrorKind::NotFound, .. }) => None,
            Err(error) => return Err(UploadError::Disk(path, error)),
        };
        // Nobody needs the pages that the upload has read. Keeping them is only a waste.
        let _ = disk.forget(&self.dir.join(file_name(self.segment, "log")));
        let offsets = self.offsets.clone();
        let chunks = std::mem::take(&mut self.chunks);
        let index = RemoteIndex { offsets, chunks, aborted: search.found() };
        Ok(UploadEnd { index, producers, age_timestamp: self.age_timestamp })
    }
}
