//! Copies a log to another disk while it is in use, for a move between log directories (KIP-113).
//!
//! The copy proceeds in steps, each of which takes what the log [has stored](Log::stored_segments)
//! by then. The caller closes the log before [`LogCopy::finish`], which copies the rest.
//!
//! Invariants:
//! - The stored bytes of a segment change only together with its [`FileId`], after a compaction or
//!   a repair. That segment is then copied again.
//! - Every batch passes its checksum before it is written.
//! - After `finish`, the copy has the same files as the log, and all of them are durable.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use ringlog_wire::batch::{Batch, BatchHeader};

use super::Log;
use crate::ops::{ChunkAllocator, DirEntry, Disk, DiskError, DiskErrorKind, FileId};
use crate::segment::{Segment, file_name, parse_name};

/// The files that belong to a segment beside its batches. They are final once it is closed.
const COMPANIONS: [&str; 4] = ["index", "timeindex", "txnindex", "snapshot"];
/// Files with these endings are of no use to the log, and are not copied.
const LEFTOVERS: [&str; 3] = [".deleted", ".cleaned", ".tmp"];
/// The most bytes that [`LogCopy::finish`] reads at a time.
const FINISH_STEP_BYTES: u64 = 4 << 20;

/// The whole batches that a segment's file has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredBatches {
    /// Identifies its file.
    pub file: FileId,
    base_offset: i64,
    bytes: u64,
    /// Whether the segment and its indexes are complete.
    is_closed: bool,
}

/// Why a log cannot be copied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CopyError {
    /// One of the two disks has failed.
    Disk(DiskError),
    /// This file of the log is damaged, or is not what a log consists of.
    Unusable(String),
}

impl From<DiskError> for CopyError {
    fn from(error: DiskError) -> CopyError {
        CopyError::Disk(error)
    }
}

impl fmt::Display for CopyError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CopyError::Disk(error) => error.fmt(out),
            CopyError::Unusable(name) => write!(out, "the file {name} is damaged or unknown"),
        }
    }
}

impl<M: ChunkAllocator> Log<M> {
    /// What the files of the segments have now.
    pub fn stored_segments(&self) -> Vec<StoredBatches> {
        let stored = |segment: &Segment<M::Chunk>| StoredBatches {
            file: segment.file,
            base_offset: segment.base_offset,
            bytes: segment.writer.as_ref().map_or(segment.size, |it| it.written_mark.position),
            is_closed: segment.writer.is_none(),
        };
        self.segments.iter().map(stored).collect()
    }

    /// What the files of the segments will have after [`Log::close`].
    pub fn segments_when_closed(&self) -> Vec<StoredBatches> {
        let sizes = self.segments.iter().map(|segment| segment.size);
        self.stored_segments()
            .into_iter()
            .zip(sizes)
            .map(|(it, bytes)| StoredBatches { bytes, ..it })
            .collect()
    }
}

/// The progress of one copy.
#[derive(Clone, Debug)]
pub struct LogCopy {
    from: PathBuf,
    to: PathBuf,
    /// What the copy has, by base offset.
    copied: BTreeMap<i64, StoredBatches>,
    /// The offset after the batch that was copied last.
    pub end_offset: i64,
}

impl LogCopy {
    /// Prepares to copy the log in the directory `from` into the empty directory `to`.
    pub fn new(from: PathBuf, to: PathBuf) -> LogCopy {
        LogCopy { from, to, copied: BTreeMap::new(), end_offset: 0 }
    }

    fn of(&self, segment: &StoredBatches) -> Option<&StoredBatches> {
        self.copied.get(&segment.base_offset).filter(|it| it.file == segment.file)
    }

    /// The first of the log's `segments` of which the copy lacks something.
    pub fn next(&self, segments: &[StoredBatches]) -> Option<StoredBatches> {
        segments.iter().find(|segment| self.of(segment) != Some(segment)).copied()
    }

    /// How many bytes of the log's `segments` the copy has.
    pub fn bytes(&self, segments: &[StoredBatches]) -> u64 {
        segments.iter().filter_map(|segment| self.of(segment)).map(|it| it.bytes).sum()
    }

    /// Whether the copy lacks only the end of the last of the log's `segments`, and at most
    /// `bytes_max` of it.
    pub fn is_nearly_complete(&self, segments: &[StoredBatches], bytes_max: u64) -> bool {
        self.next(segments).is_none_or(|next| {
            let missing = next.bytes - self.of(&next).map_or(0, |it| it.bytes);
            segments.last() == Some(&next) && missing <= bytes_max
        })
    }

    /// Whether a failed step is of no consequence, because the log's `segments` no longer include
    /// the one that it has read.
    pub fn is_outdated(segment: StoredBatches, segments: &[StoredBatches]) -> bool {
        segments.iter().all(|it| it.file != segment.file)
    }

    /// Copies about `bytes_max` more bytes of `segment`. This blocks.
    ///
    /// # Errors
    /// A disk has failed, or a batch is damaged. The copy must be given up, unless the segment [is
    /// outdated](LogCopy::is_outdated).
    pub fn step(
        &mut self,
        source: &mut dyn Disk,
        target: &mut dyn Disk,
        segment: StoredBatches,
        bytes_max: u64,
    ) -> Result<(), CopyError> {
        let name = file_name(segment.base_offset, "log");
        let from = self.from.join(&name);
        let to = self.to.join(&name);
        let at = self.of(&segment).map_or(0, |it| it.bytes);
        if at == 0 {
            self.copied.remove(&segment.base_offset);
            target.write_at(&to, 0, &[])?;
            target.truncate(&to, 0)?;
        }
        let mut batches = Vec::new();
        if at < segment.bytes {
            let read = read_batches(source, &from, at..segment.bytes, bytes_max)?;
            (batches, self.end_offset) =
                read.ok_or_else(|| CopyError::Unusable(name.display().to_string()))?;
            target.write_at(&to, at, &batches)?;
            target.write_back(&to)?;
        }
        let bytes = at + batches.len() as u64;
        let is_closed = segment.is_closed && bytes == segment.bytes;
        if is_closed {
            target.sync(&to)?;
            for name in COMPANIONS.map(|suffix| file_name(segment.base_offset, suffix)) {
                let copied = self.copy_file(source, target, &name.to_string_lossy());
                // A file of an earlier segment with this name may remain, until `finish`.
                copied.or_else(|it| {
                    if it.kind == DiskErrorKind::NotFound { Ok(()) } else { Err(it) }
                })?;
            }
        }
        self.copied.insert(segment.base_offset, StoredBatches { bytes, is_closed, ..segment });
        Ok(())
    }

    fn copy_file(
        &self,
        source: &mut dyn Disk,
        target: &mut dyn Disk,
        name: &str,
    ) -> Result<(), DiskError> {
        let bytes = source.read_file(&self.from.join(name))?;
        let to = self.to.join(name);
        target.write_at(&to, 0, &bytes)?;
        target.truncate(&to, bytes.len() as u64)?;
        target.sync(&to)
    }

    /// Completes the copy of a log that has been closed with these `segments`. This blocks.
    ///
    /// # Errors
    /// A disk has failed, or the log's files are not as expected. The copy must be given up.
    pub fn finish(
        &mut self,
        source: &mut dyn Disk,
        target: &mut dyn Disk,
        segments: &[StoredBatches],
    ) -> Result<(), CopyError> {
        // The closing may have changed the companions of the last segment, even a closed one.
        let is_final = |it: &&StoredBatches| it.is_closed && self.of(it) == Some(it);
        let earlier = segments.split_last().map_or(segments, |(_, earlier)| earlier);
        let finals: Vec<_> = earlier.iter().filter(is_final).map(|it| it.base_offset).collect();
        while let Some(segment) = self.next(segments) {
            self.step(source, target, segment, FINISH_STEP_BYTES)?;
        }
        let sizes = target.list(&self.to)?.into_iter().map(|it| (it.name, it.size));
        let mut surplus: BTreeMap<_, _> = sizes.collect();
        let files = source.list(&self.from)?;
        for file in files.iter().filter(|it| !LEFTOVERS.iter().any(|end| it.name.ends_with(end))) {
            let DirEntry { name, is_dir, size, modified_ms } = file;
            let has_size = surplus.remove(name) == Some(*size);
            let segment = parse_name(name, "log");
            let base = segment.or(COMPANIONS.iter().find_map(|suffix| parse_name(name, suffix)));
            let is_copied = has_size && base.is_some_and(|it| finals.binary_search(&it).is_ok());
            if *is_dir || name.ends_with(".swap") || (segment.is_some() && !has_size) {
                return Err(CopyError::Unusable(name.clone()));
            } else if segment.is_some() {
                self.finish_segment(target, Path::new(name), *modified_ms, is_copied)?;
            } else if !is_copied {
                self.copy_file(source, target, name)?;
            }
        }
        surplus.keys().try_for_each(|name| target.remove(&self.to.join(name)))?;
        Ok(target.sync_dir(&self.to)?)
    }

    fn finish_segment(
        &self,
        target: &mut dyn Disk,
        name: &Path,
        modified_ms: i64,
        is_flushed: bool,
    ) -> Result<(), DiskError> {
        // Retention goes by this time if the batches have no timestamps.
        target.set_modified(&self.to.join(name), modified_ms)?;
        if is_flushed { Ok(()) } else { target.sync(&self.to.join(name)) }
    }
}

/// Reads whole batches from the start of `range`: about `bytes_max` bytes, and at least one batch.
/// Also returns the offset after them. Returns `None` if one of them is damaged.
fn read_batches(
    disk: &mut dyn Disk,
    path: &Path,
    range: std::ops::Range<u64>,
    bytes_max: u64,
) -> Result<Option<(Vec<u8>, i64)>, DiskError> {
    // The page cache may have a block from before a direct write completed it.
    disk.forget(path)?;
    let mut read = |bytes: u64| {
        let mut buffer = vec![0; bytes.min(range.end - range.start) as usize];
        let count = disk.read_at(path, range.start, &mut buffer)?;
        buffer.truncate(count);
        Ok::<_, DiskError>(buffer)
    };
    let mut bytes = read(bytes_max)?;
    match BatchHeader::parse(&bytes) {
        Ok(first) if first.size() > bytes.len() => bytes = read(first.size() as u64)?,
        _ => {}
    }
    let mut rest = &bytes[..];
    let mut end_offset = None;
    while let Ok((batch, after)) = Batch::parse(rest) {
        if batch.verify_crc().is_err() {
            return Ok(None);
        }
        rest = after;
        end_offset = Some(batch.header().last_offset().wrapping_add(1));
    }
    bytes.truncate(bytes.len() - rest.len());
    Ok(end_offset.map(|end_offset| (bytes, end_offset)))
}
