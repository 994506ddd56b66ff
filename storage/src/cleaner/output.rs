//! The `.cleaned` files of the segment that will replace a group of segments.

use std::ops::Range;
use std::path::PathBuf;

use ringlog_wire::batch::BatchHeader;

use super::plan::{CleanError, CleaningPlan};
use super::swap::{CLEANED, SegmentSwap, staged};
use crate::config::SEGMENT_BYTES_MAX;
use crate::index::SegmentIndexes;
use crate::ops::Disk;
use crate::transaction::{AbortedTxn, encode_index};

/// A segment that is being written.
pub(super) struct OutputSegment {
    /// The segments that it replaces, as indexes into the plan.
    pub group: Range<usize>,
    /// Its transaction index.
    pub aborted: Vec<AbortedTxn>,
    /// Batches that are not written yet.
    pub buffer: Vec<u8>,
    path: PathBuf,
    written: u64,
    /// From its base offset to the end of its last batch.
    offsets: Range<i64>,
    first_timestamp: Option<i64>,
    indexes: SegmentIndexes,
    index_interval_bytes: u32,
}

impl OutputSegment {
    pub fn new(plan: &CleaningPlan, group: Range<usize>) -> OutputSegment {
        let base = plan.segments[group.start].offsets.start;
        OutputSegment {
            group,
            aborted: Vec::new(),
            buffer: Vec::new(),
            path: staged(&plan.dir, base, "log", CLEANED),
            written: 0,
            offsets: base..base,
            first_timestamp: None,
            indexes: SegmentIndexes::new(base, plan.config.segment_index_bytes as usize),
            index_interval_bytes: plan.config.index_interval_bytes.try_into().unwrap_or(u32::MAX),
        }
    }

    pub fn push(&mut self, header: &BatchHeader, body: &[u8]) {
        // A position that is too large makes the next write fail.
        if let Ok(position) = u32::try_from(self.written + self.buffer.len() as u64) {
            let last = header.last_offset();
            let interval = self.index_interval_bytes;
            // A full index only makes lookups scan further.
            let _ = self.indexes.batch(position, last, header.max_timestamp, interval);
        }
        self.first_timestamp.get_or_insert(header.max_timestamp);
        self.offsets.end = header.next_offset();
        self.buffer.extend_from_slice(&header.encode());
        self.buffer.extend_from_slice(body);
    }

    /// Writes the buffer. Writing back in small pieces keeps the device's queue short for
    /// producers. Returns the bytes written.
    ///
    /// # Errors
    /// The segment would grow past 2 GiB, or the write fails.
    pub fn write(&mut self, disk: &mut dyn Disk) -> Result<u64, CleanError> {
        let bytes = self.buffer.len() as u64;
        if self.written + bytes > SEGMENT_BYTES_MAX {
            return Err(CleanError::at(&self.path, self.written, "the segment grows past 2 GiB"));
        }
        disk.write_at(&self.path, self.written, &self.buffer)?;
        disk.write_back(&self.path)?;
        self.written += bytes;
        self.buffer.clear();
        Ok(bytes)
    }

    /// Adds the indexes to a written segment, and makes all of its files durable.
    pub fn finish(
        mut self,
        disk: &mut dyn Disk,
        plan: &CleaningPlan,
    ) -> Result<SegmentSwap, CleanError> {
        assert!(self.buffer.is_empty(), "the batches were written");
        disk.sync(&self.path)?;
        self.indexes.close();
        let mut files = vec![
            ("index", self.indexes.offset.encode()),
            ("timeindex", self.indexes.time.encode()),
        ];
        if !self.aborted.is_empty() {
            files.push(("txnindex", encode_index(&self.aborted)));
        }
        for (kind, bytes) in files {
            let path = staged(&plan.dir, self.offsets.start, kind, CLEANED);
            disk.write_at(&path, 0, &bytes)?;
            disk.sync(&path)?;
        }
        let modified_ms = plan.segments[self.group.end - 1].modified_ms;
        disk.set_modified(&self.path, modified_ms)?;
        disk.sync_dir(&plan.dir)?;
        let replaced = &plan.segments[self.group];
        Ok(SegmentSwap {
            dir: plan.dir.clone(),
            replaced: replaced.iter().map(|old| old.offsets.start).collect(),
            replaced_bytes: replaced.iter().map(|old| old.size).sum(),
            offsets: self.offsets,
            size: self.written,
            first_timestamp: self.first_timestamp.unwrap_or(-1),
            max_timestamp: self.indexes.max_timestamp(),
            modified_ms,
            has_aborted: !self.aborted.is_empty(),
            needs_flushed: plan.segments.last().map_or(0, |active| active.offsets.end),
        })
    }
}
