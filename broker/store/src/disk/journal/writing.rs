//! Copies records into the frames of one journal, and writes them where its policy says.

use std::io;

use ringlog_dirs::journal_files;
use ringlog_dirs::log_dirs::{LogDir, LogDirs};
use ringlog_dirs::scheduler::IoClass;
use ringlog_ids::DirIndex;
use ringlog_metrics::DiskOpCategory;
use ringlog_partition::slab::LogKey;
use ringlog_shard::JobQueue;
use ringlog_shard::buf::WriteRange;
use ringlog_shard::fs::File;
use ringlog_storage::SegmentExtent;
use ringlog_storage::journal::{
    ENTRY_HEADER_BYTES, FRAME_BYTES_MAX, FRAME_HEADER_BYTES, FileJob, FrameBuilder, FramePlacement,
    JournalEntry, JournalFileAction, JournalGroupProgress, JournalKind, JournalName, JournalPolicy,
    JournalWriteMode,
};

use crate::context::Context;
use crate::disk::state::DiskWork;
use crate::message::{StoreJob, StoreMessage};
use crate::pool::piece_sizes;
use crate::table::OpenLogs;

/// One journal of a shard.
pub struct Journal {
    pub policy: JournalPolicy<OpenLogs>,
    /// The log directory.
    dir: DirIndex,
    name: JournalName,
    /// The active file.
    file: File,
    /// The next file once it is open, and until then the previous one.
    other_file: Option<File>,
    frame: FrameBuilder,
    /// A buffer for one log's extents; only its capacity is kept.
    extents: Vec<SegmentExtent>,
}

impl Journal {
    pub fn new(dirs: &LogDirs, dir: DirIndex, name: JournalName, file: File) -> Journal {
        let LogDir { journal_size, journal_dirty_bytes_max, .. } = dirs.open[dir];
        let policy = JournalPolicy::new(dir, name.kind, journal_size, journal_dirty_bytes_max);
        if policy.has_early_writes() && name.shard == 0 {
            let what = "Linux allows few dirty pages, so segments are written in smaller pieces";
            tracing::info!(dir = dirs.open[dir].path, "{what}");
        }
        let frame = FrameBuilder::default();
        Journal { policy, dir, name, file, other_file: None, frame, extents: Vec::new() }
    }

    /// Writes the next group, if one is due. Returns whether it did.
    pub fn write(&mut self, cx: &mut Context<'_, impl StoreMessage>) -> bool {
        let now = cx.reactor.now();
        if !self.policy.begin_group(now) {
            return false;
        }
        let mut extents = std::mem::take(&mut self.extents);
        for index in 0..self.policy.waiting().len() {
            cx.logs.prefetch_ahead(self.policy.waiting()[index..].iter());
            let log_key = self.policy.waiting()[index];
            self.policy.add_log(cx.logs, &mut cx.disk.dirs[self.dir].fences, log_key, &mut extents);
            for extent in extents.drain(..) {
                self.add_extent(cx, log_key, &extent);
            }
        }
        self.extents = extents;
        self.end_frame(cx);
        cx.disk.dirs[self.dir].scheduler.note_write(now);
        self.policy.seal_group(cx.reactor.now(), cx.logs);
        true
    }

    fn add_extent(
        &mut self,
        cx: &mut Context<'_, impl StoreMessage>,
        log_key: LogKey,
        extent: &SegmentExtent,
    ) {
        let SegmentExtent { file, base_offset, end_offset, .. } = *extent;
        let mut left = extent.positions.clone();
        while !left.is_empty() && !self.policy.has_setback() {
            let available = FRAME_BYTES_MAX.saturating_sub(self.frame.size() + ENTRY_HEADER_BYTES);
            if available == 0 {
                self.end_frame(cx);
                continue;
            }
            let replica = cx.logs.get(log_key).expect("no log leaves while a group is built");
            let slice = replica.partition.log.slice_at(file, left.start);
            let bytes = &slice[..slice.len().min(available).min((left.end - left.start) as usize)];
            let topic = replica.topic_partition.topic;
            let partition = replica.topic_partition.index;
            let position = left.start as u32;
            self.frame.push(&JournalEntry {
                topic,
                partition,
                base_offset,
                end_offset,
                position,
                bytes,
            });
            left.start += bytes.len() as u64;
        }
    }

    fn end_frame(&mut self, cx: &mut Context<'_, impl StoreMessage>) {
        if self.frame.size() > FRAME_HEADER_BYTES || self.policy.wants_frame() {
            self.write_frame(cx);
            self.frame.clear();
        }
    }

    /// Writes the frame, or submits its write.
    fn write_frame(&mut self, cx: &mut Context<'_, impl StoreMessage>) {
        let size = self.frame.size();
        let placement = self.policy.place_frame(&cx.disk.dirs[self.dir].fences, size);
        let Some(FramePlacement { at, header, padding }) = placement else { return };
        let bytes = self.frame.finish(self.name.salt, header, padding);
        match self.policy.mode() {
            JournalWriteMode::Blocking => {
                let begun =
                    cx.counters.disk_begun(DiskOpCategory::Journal, cx.reactor.read_clock());
                let result = self.file.write_at(at, bytes);
                let written = result.is_ok().then_some(size as u64);
                cx.counters.disk_ended(begun, cx.reactor.read_clock(), written);
                if let Err(error) = result {
                    return self.failed(cx, &error);
                }
            }
            JournalWriteMode::Submitted => {
                cx.reclaim_memory(bytes.len());
                let chunk =
                    piece_sizes(bytes.len()).next().and_then(|it| cx.reactor.pool().take(it));
                let Some(mut chunk) = chunk else { return self.policy.frame_lacks_memory() };
                chunk.append(bytes);
                let token = self.begin_operation(cx, DiskOpCategory::Journal);
                self.submit(cx, at, chunk.into(), token);
            }
        }
        self.policy.frame_issued(size);
    }

    /// Starts the write of a frame. Its completion carries the `token`.
    fn submit(
        &self,
        cx: &mut Context<'_, impl StoreMessage>,
        at: u64,
        frame: WriteRange,
        token: u64,
    ) {
        match self.name.kind {
            JournalKind::Flushed => cx.reactor.write(&self.file, at, frame, token),
            // This write needs no disk, so it must not share its workers with operations that do.
            JournalKind::Cached => {
                let file = self.file.clone();
                cx.spawn(self.dir, JobQueue::Journal, move || {
                    let bytes = frame.len() as u32;
                    let result = WriteRange::write_all(&[frame], &file, at);
                    StoreJob::JournalWritten(token, result.map(|()| bytes))
                });
            }
        }
    }

    fn begin_operation(
        &self,
        cx: &mut Context<'_, impl StoreMessage>,
        kind: DiskOpCategory,
    ) -> u64 {
        let begun = cx.counters.disk_begun(kind, cx.reactor.read_clock());
        let ticket = cx.disk.dirs[self.dir].scheduler.begin(cx.reactor.now(), IoClass::Commit, 0);
        cx.disk.in_flight.insert(DiskWork::Journal(self.name.kind, begun, ticket)).to_u64()
    }

    /// A submitted write or a flush has ended.
    pub fn disk_done(&mut self, cx: &mut Context<'_, impl StoreMessage>, result: io::Result<()>) {
        if let Err(error) = result {
            self.failed(cx, &error);
        }
        match self.policy.operation_done(cx.reactor.now(), cx.logs) {
            JournalGroupProgress::Flush => {
                let token = self.begin_operation(cx, DiskOpCategory::Flush);
                cx.reactor.sync(&self.file, token);
            }
            JournalGroupProgress::Wait | JournalGroupProgress::Ended => {}
        }
    }

    /// Changes to the next file if that is due, and has helper threads open and empty the others.
    pub fn rotate(&mut self, cx: &mut Context<'_, impl StoreMessage>) {
        if self.policy.rotate(cx.reactor.now()) {
            std::mem::swap(&mut self.file, self.other_file.as_mut().expect("a job has opened it"));
        }
        while let Some(job) = self.policy.next_file_job(cx.reactor.now()) {
            let Journal { dir, name, .. } = *self;
            let data = cx.dirs.open[dir].data.clone();
            let is_buffered = !self.file.is_direct();
            let previous = self.other_file.take_if(|_| job.action != JournalFileAction::Empty);
            cx.spawn(dir, JobQueue::Urgent, move || {
                // Closing a file can wait for the file system too.
                drop(previous);
                let result = journal_files::run(&data, name, job, is_buffered);
                StoreJob::JournalFile(dir, name.kind, job, result)
            });
        }
    }

    /// A job has ended, with the file that it has opened.
    pub fn file_job_done(
        &mut self,
        cx: &Context<'_, impl StoreMessage>,
        job: FileJob,
        result: io::Result<Option<File>>,
    ) {
        let is_first = !self.policy.has_failed();
        self.policy.file_job_done(job, result.is_ok());
        match result {
            Ok(Some(file)) => self.other_file = Some(file),
            Err(error) if is_first => self.report(cx, &error),
            Ok(None) | Err(_) => {}
        }
    }

    fn failed(&mut self, cx: &Context<'_, impl StoreMessage>, error: &io::Error) {
        if self.policy.operation_failed() {
            self.report(cx, error);
        }
    }

    fn report(&self, cx: &Context<'_, impl StoreMessage>, error: &io::Error) {
        let what = "a journal cannot be written, so producers are slower: check the disk";
        let dir = &cx.dirs.open[self.dir].path;
        let JournalName { shard, kind, .. } = self.name;
        tracing::error!(dir, shard, kind = kind.name(), %error, "{what}");
    }
}
