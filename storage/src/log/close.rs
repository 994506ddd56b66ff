//! Closes a log cleanly, leaving exactly the files that a stopped Kafka leaves.
//!
//! First the data is written, and the file is truncated to its true length and flushed. Then the
//! indexes, snapshot and leader epochs are written, and then the directory is flushed. The caller
//! writes the data directory's clean shutdown marker last.

use super::open::remove_if_there;
use super::{EPOCHS_NAME, Log};
use crate::ops::{ChunkAllocator, Disk, DiskError};
use crate::segment::{SealState, file_name};
use crate::tail::{block_ceil, block_floor};

/// The maximum size in bytes of one write while closing.
const CLOSE_WRITE_BYTES: u64 = 1 << 20;

impl<M: ChunkAllocator> Log<M> {
    /// Stops cleanly; blocks. No op may be in flight; what is dirty is written here. A log that
    /// has failed is left as it is: the directory must then not be marked as cleanly stopped.
    pub fn close(mut self, disk: &mut dyn Disk) -> Result<(), DiskError> {
        self.try_close(disk)
    }

    /// Like [`Log::close`]. Afterwards the log may only be asked for its [`Log::failure`], which
    /// tells whether a flush has failed.
    pub fn try_close(&mut self, disk: &mut dyn Disk) -> Result<(), DiskError> {
        if let Some(failure) = self.failure {
            return Err(failure.error);
        }
        if self.as_closed {
            return Ok(());
        }
        self.write_out(disk, self.segments.len())?;
        if self.size_bytes() > 0 || self.producers.count() > 0 {
            let path = self.dir.join(file_name(self.end, "snapshot"));
            disk.replace(&path, &self.producers.encode_snapshot())?;
        }
        disk.replace(&self.dir.join(EPOCHS_NAME), self.epochs.render().as_bytes())?;
        self.remove_failed_snapshot(self.end);
        self.checkpoints.mid_snapshots.retain(|&offset| offset != self.end);
        while let Some(offset) = self.checkpoints.mid_snapshots.pop_front() {
            self.remove_snapshot(offset);
        }
        for path in std::mem::take(&mut self.removals.immediate) {
            remove_if_there(disk, &self.dir.join(path))?;
        }
        disk.sync_dir(&self.dir)
    }

    /// Writes the batches of the open segment at `index` that are only in memory, without a flush.
    /// It writes whole blocks, which the kernel need not read first, so zeros may follow the end.
    pub(super) fn write_batches(&self, disk: &mut dyn Disk, index: usize) -> Result<(), DiskError> {
        assert!(self.pending.is_empty(), "ops in flight are answered before a blocking operation");
        let segment = &self.segments[index];
        let path = self.dir.join(segment.log_name());
        let mut at = segment.writer.as_ref().expect("an open segment has a writer").written;
        if segment.size == 0 {
            disk.write_at(&path, 0, &[])?; // Kafka has the file from the first moment
        }
        while at < segment.size {
            at = block_floor(at);
            let bytes = (segment.size - at).min(CLOSE_WRITE_BYTES);
            let mut piece = vec![0; block_ceil(bytes) as usize];
            segment.tail.gather(at, &mut piece[..bytes as usize]);
            disk.write_at(&path, at, &piece)?;
            at += bytes;
        }
        Ok(())
    }

    /// Completes the files of the open segments before index `end`: all batches are written and
    /// flushed, and each file has its true length and its indexes.
    pub(super) fn write_out(&mut self, disk: &mut dyn Disk, end: usize) -> Result<(), DiskError> {
        for index in self.first_open()..end {
            self.write_batches(disk, index)?;
            let segment = &mut self.segments[index];
            let path = self.dir.join(segment.log_name());
            disk.truncate(&path, segment.size)?;
            let file = segment.file;
            disk.sync(&path).inspect_err(|error| self.flush_failed(file, *error))?;
            let segment = &mut self.segments[index];
            let writer = segment.writer.as_mut().expect("an open segment has a writer");
            let seal = writer.seal.take();
            segment.indexes_mut().close();
            for (name, bytes) in segment.index_files() {
                disk.replace(&self.dir.join(name), &bytes)?;
            }
            if let Some(SealState { next_base, snapshot: Some(ticket), .. }) = seal {
                let path = self.dir.join(file_name(next_base, "snapshot"));
                disk.replace(&path, &self.producers.finish_snapshot(&ticket))?;
            }
        }
        Ok(())
    }
}
