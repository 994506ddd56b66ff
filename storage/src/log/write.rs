//! Decides which disk ops to issue next: group commit, preallocation, flushes, checkpoints and
//! sealing.
//!
//! A log that [writes behind a journal](super::behind) waits until it has `gather_bytes` to write.
//!
//! Otherwise, if a segment has no write in flight, all its unwritten data is written at once,
//! with the partial last block padded. While a write is in flight, new batches accumulate, and
//! further writes start only for `gather_bytes` or more of whole blocks. So a single batch never
//! waits, and under load the writes grow to match the device. With `synced` durability, large
//! writes alternate with their flushes.
//!
//! A block that was written partially is later rewritten by a separate op. If the block's earlier
//! write is still in flight, the rewrite waits for it, while the following new blocks go ahead.

use super::backlog::{may_write_back, may_write_directly};
use super::{DiskOpPurpose, EPOCHS_NAME, Log, MID_SNAPSHOTS_MAX, PendingDiskOp};
use crate::config::{Durability, LogConfig};
use crate::journal::JournalKind;
use crate::ops::{BLOCK_BYTES, Chunk, ChunkAllocator, DiskOp, DiskOpKind, FileId, FileStep};
use crate::producer::{ProducerTable, SnapshotTicket};
use crate::segment::{
    CheckpointState, FileState, PendingWrite, PendingWriteState, REBUILDABLE_SUFFIXES, SealStep,
    Segment, SegmentWriter, file_name,
};
use crate::tail::{BatchPosition, block_ceil, block_floor};

pub(super) type WriteOf<M> = <<M as ChunkAllocator>::Chunk as Chunk>::Write;

/// Up to this size, each preallocation doubles a file.
const DOUBLING_BYTES_MAX: u64 = 1 << 20;

/// A log that writes behind a journal may have this many times `inflight_writes_max` in flight.
/// Such a log has waited for its turn, so it writes its small chunks all at once.
const WRITE_BEHIND_FACTOR: usize = 4;

/// What one call of [`Log::take_ops_within`] may write, in bytes.
pub(super) struct WriteQuota {
    /// No write begins when this is 0. The last one is not cut, because that costs an operation.
    pub left: u64,
    /// The largest write.
    pub piece: u64,
}

/// Assigns ids to disk ops and records the purpose of each.
struct DiskOpSubmitter<'a, W> {
    next_id: &'a mut u64,
    pending: &'a mut Vec<PendingDiskOp>,
    out: &'a mut Vec<DiskOp<W>>,
}

impl<W> DiskOpSubmitter<'_, W> {
    fn hand_out(&mut self, file: FileId, purpose: DiskOpPurpose, kind: DiskOpKind<W>) -> u64 {
        let id = *self.next_id;
        *self.next_id += 1;
        self.pending.push(PendingDiskOp { id, file, purpose });
        self.out.push(DiskOp { id, file, kind });
        id
    }
}

impl<M: ChunkAllocator> Log<M> {
    /// Adds all disk ops that can be issued now to `out`. Call it once per turn of the shard's
    /// loop, after the appends and the calls of [`Log::done`], so that their writes are grouped.
    pub fn take_ops(&mut self, out: &mut Vec<DiskOp<WriteOf<M>>>) {
        self.take_ops_within(u64::MAX, out);
    }

    /// Like [`Log::take_ops`], but the new writes to the device end soon after they have
    /// `write_bytes` together.
    pub fn take_ops_within(&mut self, write_bytes: u64, out: &mut Vec<DiskOp<WriteOf<M>>>) {
        if self.failure.is_some() {
            return;
        }
        self.producers.continue_snapshots(self.config.snapshot_slice);
        let first_open = self.first_open();
        let mut quota = WriteQuota { left: write_bytes, piece: write_bytes };
        for index in first_open..self.segments.len() {
            self.begin_checkpoint(index);
            let oldest = index == first_open;
            self.take_segment_ops(index, oldest, &mut quota, out);
        }
        self.take_epochs(first_open, out);
        if !self.removals.immediate.is_empty() {
            let steps = self.removals.immediate.drain(..).map(FileStep::Remove);
            let kind = DiskOpKind::Files(steps.collect());
            self.hand_out(self.segments.len() - 1, DiskOpPurpose::Remove, kind, out);
        }
        self.take_retirement(out);
    }

    /// Whether [`Log::take_ops`] has records for the device: a direct write or a write-back.
    pub fn has_writes(&self) -> bool {
        let has_writes = |(it, writer): (_, &SegmentWriter)| {
            if may_write_directly(writer) {
                write_end(&self.config, it, writer) > writer.submitted
            } else {
                may_write_back(&self.config, writer)
            }
        };
        self.failure.is_none() && self.open_segments().any(has_writes)
    }

    /// Writes `leader-epoch-checkpoint`, when segments were deleted or the recovery point is about
    /// to move. Until then, recovery finds the epochs in the batches, and a new log's first write
    /// need not compete with this file for the disk.
    fn take_epochs(&mut self, first_open: usize, out: &mut Vec<DiskOp<WriteOf<M>>>) {
        let mut writers = self.segments.range(first_open..).filter_map(|it| it.writer.as_ref());
        let is_wanted =
            |writer: &SegmentWriter| writer.checkpoint.is_some() || writer.seal.is_some();
        if !self.checkpoints.epochs_dirty || self.checkpoints.epochs_in_flight {
            return;
        }
        // Each retired segment trims the epochs again, so the file waits for the last one.
        let is_trimmed = self.checkpoints.epochs_trimmed && !self.is_retiring();
        if !is_trimmed && !writers.any(is_wanted) {
            return;
        }
        self.checkpoints.epochs_dirty = false;
        self.checkpoints.epochs_in_flight = true;
        let trims = self.checkpoints.epochs_trimmed || self.checkpoints.epochs_failed;
        self.checkpoints.epochs_trimmed = false;
        self.checkpoints.epochs_failed = false;
        let replace = FileStep::Replace(EPOCHS_NAME.into(), self.epochs.render().into_bytes());
        let kind = DiskOpKind::Files(vec![replace, FileStep::SyncDir]);
        self.hand_out(self.segments.len() - 1, DiskOpPurpose::Epochs { trims }, kind, out);
    }

    fn take_segment_ops(
        &mut self,
        index: usize,
        oldest: bool,
        quota: &mut WriteQuota,
        out: &mut Vec<DiskOp<WriteOf<M>>>,
    ) {
        // Files are created in order, so a process crash never leaves a segment missing in between.
        let before = index.checked_sub(1).and_then(|at| self.segments[at].writer.as_ref());
        let follows_open = before.is_none_or(|before| before.state == FileState::Open);
        let follows_sealed = index > 0 && before.is_none();
        // Recovery would take the loss of only the first segment for the work of retention.
        let ordered = index == 1 && before.is_some_and(|before| !before.is_dir_entry_synced);
        let may_create = follows_open && !self.awaits_first_snapshot(index);
        let size_before = index.checked_sub(1).map_or(0, |at| self.segments[at].size);
        let segment = &mut self.segments[index];
        let writer = segment.writer.as_mut().expect("an open segment has a writer");
        if writer.state == FileState::Absent && !may_create {
            return;
        }
        if segment.size == 0 && follows_sealed && !writer.is_dir_entry_synced {
            // The log has rolled without a batch. Once the earlier segments are deleted, only the
            // name of this file says where the log ends.
            writer.state = FileState::Opening;
            writer.is_dir_entry_synced = true;
            let kind =
                DiskOpKind::Create { path: segment.log_name(), size: 0, durable: true, ordered };
            return self.hand_out(index, DiskOpPurpose::Create, kind, out);
        }
        let is_absent = writer.state == FileState::Absent;
        if segment.size == 0 || (is_absent && !is_wanted(&self.config, segment)) {
            return;
        }
        let writer = segment.writer.as_mut().expect("an open segment has a writer");
        if writer.state == FileState::Absent {
            writer.state = FileState::Opening;
            let size = match writer.seal {
                Some(_) => block_ceil(segment.size),
                None => allocation_for(&self.config, segment.size, size_before),
            };
            writer.allocated = size;
            // Flushing the directory here would stall the log behind all I/O in flight. It is
            // skipped where recovery can detect a missing segment and cut there. Recovery cannot do
            // that in a compacted log, or if only this file's name says where the log starts. And a
            // new `synced` log can share the flushes of a journal only once its file is durable.
            let is_synced = self.config.durability == Durability::Synced;
            let needs_entry = self.config.cleanup.compact
                || (index == 0 && (segment.base_offset > 0 || is_synced));
            let durable = needs_entry && !writer.is_dir_entry_synced;
            writer.is_dir_entry_synced |= durable;
            let kind = DiskOpKind::Create { path: segment.log_name(), size, durable, ordered };
            return self.hand_out(index, DiskOpPurpose::Create, kind, out);
        }
        if writer.state == FileState::Opening {
            return;
        }
        if let Some(to) = next_allocation(&self.config, segment.size, writer) {
            writer.allocating = true;
            let kind = DiskOpKind::Allocate { from: writer.allocated, to };
            self.hand_out(index, DiskOpPurpose::Allocate { to }, kind, out);
        }
        self.take_sync(index, out);
        self.take_writes(index, quota, out);
        self.take_checkpoint_files(index, oldest, out);
        self.take_seal_step(index, oldest, out);
    }

    /// Whether a compacted log's second file has to wait. Until there is a producer snapshot,
    /// recovery cannot tell a first segment that a power loss has emptied from a cleaned one.
    fn awaits_first_snapshot(&self, index: usize) -> bool {
        let first = &self.segments[0];
        let has_snapshot = first.has_snapshot || self.recovery_point() > first.base_offset;
        self.config.cleanup.compact && index == 1 && !has_snapshot
    }

    fn take_writes(
        &mut self,
        index: usize,
        quota: &mut WriteQuota,
        out: &mut Vec<DiskOp<WriteOf<M>>>,
    ) {
        self.take_buffered_write(index, out);
        self.take_write_backs(index, quota, out);
        let Log { config, segments, next_id, pending, .. } = self;
        let mut submitter = DiskOpSubmitter { next_id, pending, out };
        take_waiting(&mut segments[index], &mut submitter);
        take_fresh(config, &mut segments[index], quota, &mut submitter);
    }

    fn take_sync(&mut self, index: usize, out: &mut Vec<DiskOp<WriteOf<M>>>) {
        let config = &self.config;
        let writer = self.segments[index].writer.as_ref().expect("an open segment has a writer");
        // A flush would put a whole backlog into the device's queue, so a checkpoint waits.
        let checkpoint_waits = writer.checkpoint.as_ref().is_some_and(|checkpoint| {
            checkpoint.is_waiting()
                && !writer.has_backlog()
                && checkpoint.at.position <= writer.written_mark.position
                && checkpoint.at.position > writer.synced_mark.position
        });
        let wanted = checkpoint_waits || is_flush_wanted(config, writer);
        // Once the segment is being cut, sealing brings its own flush.
        let cutting = writer.seal.as_ref().is_some_and(|seal| seal.step != SealStep::Draining);
        let writing = !writer.flights.is_empty() && must_flush_first(config, writer);
        if writer.syncing || !writer.write_backs.is_empty() || cutting || writing || !wanted {
            return;
        }
        let mark = writer.written_mark;
        let entry = !writer.is_dir_entry_synced;
        self.writer_mut(index).syncing = true;
        self.hand_out(index, DiskOpPurpose::Sync { mark }, DiskOpKind::Sync { entry }, out);
    }

    /// Writes a checkpoint's indexes and then its snapshot, once its data is flushed.
    fn take_checkpoint_files(
        &mut self,
        index: usize,
        oldest: bool,
        out: &mut Vec<DiskOp<WriteOf<M>>>,
    ) {
        let epochs_are_on_disk = self.checkpoints.epochs_are_on_disk();
        let Log { segments, producers, .. } = self;
        let segment = &mut segments[index];
        let writer = segment.writer.as_mut().expect("an open segment has a writer");
        let synced = writer.synced_mark.position;
        let Some(checkpoint) = writer.checkpoint.as_mut() else { return };
        let BatchPosition { offset, position } = checkpoint.at;
        if position > synced || !oldest || !epochs_are_on_disk {
            return;
        }
        let Some(snapshot) = take_snapshot(producers, &mut checkpoint.snapshot) else { return };
        let indexes = segment.index_files().into_iter();
        let indexes = indexes.map(|(path, bytes)| FileStep::Replace(path, bytes));
        let kind = recovery_point_files(indexes, offset, snapshot);
        self.hand_out(index, DiskOpPurpose::CheckpointFiles, kind, out);
    }

    fn take_seal_step(&mut self, index: usize, oldest: bool, out: &mut Vec<DiskOp<WriteOf<M>>>) {
        let Log { segments, producers, .. } = self;
        let segment = &mut segments[index];
        let size = segment.size;
        let writer = segment.writer.as_mut().expect("an open segment has a writer");
        let is_idle = writer.written == size
            && writer.flights.is_empty()
            && !writer.allocating
            && !writer.syncing
            && !writer.has_backlog()
            && writer.checkpoint.is_none();
        let Some(seal) = writer.seal.as_mut() else { return };
        match seal.step {
            SealStep::Draining if is_idle => {
                seal.step = SealStep::Truncating;
                self.hand_out(
                    index,
                    DiskOpPurpose::SealTruncate,
                    DiskOpKind::Truncate { size },
                    out,
                );
            }
            SealStep::Truncated => {
                seal.step = SealStep::Syncing;
                let entry = !writer.is_dir_entry_synced;
                self.hand_out(index, DiskOpPurpose::SealSync, DiskOpKind::Sync { entry }, out);
            }
            // Oldest first, because a recovery point after this segment covers all earlier
            // segments.
            SealStep::Synced if oldest && self.checkpoints.epochs_are_on_disk() => {
                let Some(snapshot) = take_snapshot(producers, &mut seal.snapshot) else { return };
                seal.step = SealStep::Filing;
                let next_base = seal.next_base;
                let indexes = sealed_indexes(segment, next_base <= self.local_start);
                let kind = recovery_point_files(indexes, next_base, snapshot);
                self.hand_out(index, DiskOpPurpose::SealFiles, kind, out);
            }
            SealStep::Filed => {
                seal.step = SealStep::Closing;
                self.hand_out(index, DiskOpPurpose::SealClose, DiskOpKind::Close, out);
            }
            _ => {}
        }
    }

    /// If the log is idle, releases the active segment's handle and returns the file that the owner
    /// may close. The log issues a new `Create` when it has something to write or flush.
    pub fn release_file(&mut self) -> Option<FileId> {
        let active = self.segments.len() - 1;
        let is_idle = self.pending.is_empty() && self.first_open() == active;
        let segment = &mut self.segments[active];
        let is_wanted = is_wanted(&self.config, segment);
        let writer = segment.writer.as_mut()?;
        if !is_idle || writer.state != FileState::Open || is_wanted {
            return None;
        }
        writer.state = FileState::Absent;
        Some(segment.file)
    }

    /// Requests a checkpoint that moves [`Log::recovery_point`] to the current end of the log.
    pub fn checkpoint(&mut self) {
        self.checkpoints.requested =
            self.checkpoints.recovery_point < self.end && self.failure.is_none();
    }

    /// Whether an op has failed that [`Log::retry`] repeats.
    pub fn needs_retry(&self) -> bool {
        self.awaits_checkpoint() || self.checkpoints.epochs_failed
    }

    /// Repeats the failed ops that cannot wait for the next regular checkpoint.
    pub fn retry(&mut self) {
        self.checkpoints.epochs_trimmed |= self.checkpoints.epochs_failed;
        if self.awaits_checkpoint() {
            self.checkpoint();
        }
    }

    /// How many bytes of scanning after a crash a checkpoint would save. Returns `None` if the
    /// recovery point cannot move.
    pub fn bytes_since_checkpoint(&self) -> Option<u64> {
        let active = self.active();
        let can_move = self.checkpoints.recovery_point < self.end && self.failure.is_none();
        can_move.then_some(active.size - active.writer.as_ref()?.checkpointed)
    }

    /// Starts a requested checkpoint at the log's end, and begins its producer snapshot.
    fn begin_checkpoint(&mut self, index: usize) {
        if !self.checkpoints.requested || index + 1 != self.segments.len() {
            return;
        }
        let at = BatchPosition { offset: self.end, position: self.active().size };
        if self.writer_mut(index).checkpoint.is_some() {
            return;
        }
        self.checkpoints.requested = false;
        if self.writer_mut(index).checkpointed == at.position {
            return;
        }
        let snapshot = Some(self.producers.begin_snapshot(self.config.snapshot_slice));
        let writer = self.writer_mut(index);
        writer.checkpointed = at.position;
        writer.due.write = at.position;
        writer.checkpoint = Some(CheckpointState { at, snapshot });
    }

    /// Records that a mid-segment snapshot is durable, and removes the older ones that are no
    /// longer needed.
    pub(super) fn keep_snapshot(&mut self, offset: i64) {
        if self.checkpoints.mid_snapshots.back() != Some(&offset) {
            self.checkpoints.mid_snapshots.push_back(offset);
        }
        while self.checkpoints.mid_snapshots.len() > MID_SNAPSHOTS_MAX
            && let Some(old) = self.checkpoints.mid_snapshots.pop_front()
        {
            self.remove_snapshot(old);
        }
    }

    /// Removes the snapshot that a failed checkpoint may have left. It stays if its offset is
    /// `newest`, because a later snapshot then has the same file name.
    pub(super) fn remove_failed_snapshot(&mut self, newest: i64) {
        if let Some(offset) = self.checkpoints.failed_at.take()
            && offset != newest
            && !self.checkpoints.mid_snapshots.contains(&offset)
        {
            self.remove_snapshot(offset);
        }
    }

    /// Removes a snapshot unless a segment starts there.
    pub(super) fn remove_snapshot(&mut self, offset: i64) {
        if !self.segments.iter().any(|segment| segment.base_offset == offset) {
            self.removals.immediate.push(file_name(offset, "snapshot"));
        }
    }

    pub(super) fn writer_mut(&mut self, index: usize) -> &mut SegmentWriter {
        self.segments[index].writer.as_mut().expect("an open segment has a writer")
    }

    pub(super) fn hand_out(
        &mut self,
        index: usize,
        purpose: DiskOpPurpose,
        kind: DiskOpKind<WriteOf<M>>,
        out: &mut Vec<DiskOp<WriteOf<M>>>,
    ) {
        let Log { segments, next_id, pending, .. } = self;
        DiskOpSubmitter { next_id, pending, out }.hand_out(segments[index].file, purpose, kind);
    }
}

/// The op that makes `offset` a recovery point. Recovery takes a producer snapshot as proof that
/// the indexes below it are complete, so those must be durable first.
fn recovery_point_files<W>(
    indexes: impl Iterator<Item = FileStep>,
    offset: i64,
    snapshot: Vec<u8>,
) -> DiskOpKind<W> {
    let snapshot = FileStep::Replace(file_name(offset, "snapshot"), snapshot);
    DiskOpKind::Files(indexes.chain([FileStep::SyncDir, snapshot, FileStep::SyncDir]).collect())
}

/// The steps that give a segment its final indexes. If its records are deleted already, only the
/// transaction index is written, because recovery can rebuild the other two. Their files from an
/// earlier checkpoint are outdated, so they are removed.
fn sealed_indexes<C: Chunk>(
    segment: &Segment<C>,
    is_deleted: bool,
) -> impl Iterator<Item = FileStep> + use<C> {
    let rebuildable = REBUILDABLE_SUFFIXES.map(|suffix| file_name(segment.base_offset, suffix));
    segment.index_files().into_iter().map(move |(path, bytes)| {
        if is_deleted && rebuildable.contains(&path) {
            FileStep::Remove(path)
        } else {
            FileStep::Replace(path, bytes)
        }
    })
}

/// Returns the producer snapshot once it is fully encoded, and clears `ticket`.
fn take_snapshot(
    producers: &mut ProducerTable,
    ticket: &mut Option<SnapshotTicket>,
) -> Option<Vec<u8>> {
    let snapshot = producers.take_snapshot(ticket.as_ref()?)?;
    *ticket = None;
    Some(snapshot)
}

/// Whether an open segment has work that needs its file to be open.
fn is_wanted<C: Chunk>(config: &LogConfig, segment: &Segment<C>) -> bool {
    let writer = segment.writer.as_ref().expect("an open segment has a writer");
    write_end(config, segment, writer) > writer.written
        // A new file is created at once, and space is reserved for records that wait.
        || segment.size > writer.allocated.max(writer.written)
        || writer.seal.is_some()
        || writer.checkpoint.is_some()
        // Only an open handle is sure to learn that the kernel's own write-back has failed.
        || writer.has_backlog()
        || is_flush_wanted(config, writer)
}

/// Whether a flush was requested or is awaited, and its records are written.
pub(super) fn is_flush_wanted(config: &LogConfig, writer: &SegmentWriter) -> bool {
    writer.is_flush_due() || awaited_flush_bytes(config, writer) > 0
}

/// The position up to which a segment is to be written now. Nothing is to be written if the result
/// is at most `writer.submitted`.
pub(super) fn write_end<C: Chunk>(
    config: &LogConfig,
    segment: &Segment<C>,
    writer: &SegmentWriter,
) -> u64 {
    let is_busy = !writer.flights.is_empty();
    let blocks_end = block_floor(segment.size);
    let if_larger = |end, bytes| if end >= block_ceil(writer.submitted) + bytes { end } else { 0 };
    if !writer.is_write_behind {
        return if is_busy { if_larger(blocks_end, config.gather_bytes) } else { segment.size };
    }
    let is_due = writer.due.write > writer.submitted;
    if !is_due {
        return if_larger(segment.tail.pieces_end(config.gather_bytes), config.gather_bytes);
    }
    if is_busy {
        return if_larger(blocks_end, BLOCK_BYTES);
    }
    // A partial block has to be written a second time, so it stays back unless it is due.
    if writer.due.write <= blocks_end { blocks_end } else { segment.size }
}

/// The written but unflushed bytes that block an acknowledgement or the release of a journal.
fn awaited_flush_bytes(config: &LogConfig, writer: &SegmentWriter) -> u64 {
    let is_promised = config.durability == Durability::Synced || writer.needs(JournalKind::Flushed);
    let unflushed = writer.written_mark.position - writer.synced_mark.position;
    if is_promised && !writer.is_write_behind { unflushed } else { 0 }
}

/// The file's largest size: what a full segment's last block needs.
fn size_max(config: &LogConfig) -> u64 {
    block_ceil(config.segment_bytes)
}

/// The next preallocation step, in bytes, for a segment of `size` bytes. A small file doubles, and
/// a larger one grows by a quarter, so that thousands of partitions do not fill the disk.
fn piece_for(config: &LogConfig, size: u64) -> u64 {
    let first = config.allocate_first_bytes.min(config.allocate_bytes);
    block_ceil(size.min(DOUBLING_BYTES_MAX).max(size / 4)).clamp(first, config.allocate_bytes)
}

/// The initial preallocation for a segment of `size` bytes. The previous segment's size,
/// `size_before`, predicts how large this one will get.
fn allocation_for(config: &LogConfig, size: u64, size_before: u64) -> u64 {
    let pieces = (size + 1).next_multiple_of(piece_for(config, size.max(size_before)));
    pieces.min(size_max(config).max(block_ceil(size)))
}

/// The size to extend the file to, once the data is past the middle of the last preallocation step.
fn next_allocation(config: &LogConfig, size: u64, writer: &SegmentWriter) -> Option<u64> {
    // A log whose `segment.bytes` shrank has to write all of a segment that is larger.
    let size_max = size_max(config).max(block_ceil(size));
    let piece = piece_for(config, writer.allocated);
    let past_middle = size > writer.allocated.saturating_sub(piece / 2);
    if writer.allocating || writer.seal.is_some() && size <= writer.allocated {
        return None;
    }
    if !past_middle || writer.allocated >= size_max {
        return None;
    }
    let needed = size.next_multiple_of(piece);
    Some((writer.allocated + piece).max(needed).min(size_max))
}

/// Issues the waiting rewrites of partial blocks whose earlier write has completed.
fn take_waiting<C: Chunk>(segment: &mut Segment<C>, submitter: &mut DiskOpSubmitter<'_, C::Write>) {
    let writer = segment.writer.as_mut().expect("an open segment has a writer");
    for at in 0..writer.flights.len() {
        let PendingWrite { start, state, .. } = writer.flights[at];
        if state != PendingWriteState::Waiting || writer.block_is_in_flight(start) {
            continue;
        }
        let data = segment.tail.write(start..start + BLOCK_BYTES);
        let kind = DiskOpKind::Write { at: start, data };
        let id = submitter.hand_out(segment.file, DiskOpPurpose::Write, kind);
        writer.flights[at].state = PendingWriteState::InFlight(id);
    }
}

/// Issues writes for the data that has not been submitted yet.
fn take_fresh<C: Chunk>(
    config: &LogConfig,
    segment: &mut Segment<C>,
    quota: &mut WriteQuota,
    submitter: &mut DiskOpSubmitter<'_, C::Write>,
) {
    let writer = segment.writer.as_ref().expect("an open segment has a writer");
    let upto = write_end(config, segment, writer).min(writer.allocated);
    if quota.left == 0 || !may_write_directly(writer) || must_flush_first(config, writer) {
        return;
    }
    let writer = segment.writer.as_mut().expect("an open segment has a writer");
    let fresh_from = block_ceil(writer.submitted);
    let factor = if writer.is_write_behind { WRITE_BEHIND_FACTOR } else { 1 };
    let writes_max = config.inflight_writes_max * factor;
    let has_partial_block = writer.submitted < fresh_from;
    if writer.submitted >= upto
        || writer.flights.len() + usize::from(has_partial_block) >= writes_max
    {
        return;
    }
    if has_partial_block {
        let start = block_floor(writer.submitted);
        let state = if writer.block_is_in_flight(start) {
            PendingWriteState::Waiting
        } else {
            let data = segment.tail.write(start..start + BLOCK_BYTES);
            let kind = DiskOpKind::Write { at: start, data };
            PendingWriteState::InFlight(submitter.hand_out(
                segment.file,
                DiskOpPurpose::Write,
                kind,
            ))
        };
        writer.flights.push_back(PendingWrite { start, end: upto.min(fresh_from), state });
        writer.submitted = upto.min(fresh_from);
    }
    let piece = block_ceil(config.write_bytes_max.min(quota.piece));
    while writer.submitted < upto && writer.flights.len() < writes_max && quota.left > 0 {
        let start = writer.submitted;
        let chunk_end = segment.tail.chunk_full_at(start);
        let end = upto.min(start + piece).min(chunk_end);
        quota.left = quota.left.saturating_sub(end - start);
        let data = segment.tail.write(start..block_ceil(end));
        let kind = DiskOpKind::Write { at: start, data };
        let id = submitter.hand_out(segment.file, DiskOpPurpose::Write, kind);
        writer.flights.push_back(PendingWrite {
            start,
            end,
            state: PendingWriteState::InFlight(id),
        });
        writer.submitted = end;
    }
}

/// Whether so much data awaits a flush that new writes must wait. The flush in turn waits for the
/// writes in flight: without concurrent writes it is faster and covers more data.
fn must_flush_first(config: &LogConfig, writer: &SegmentWriter) -> bool {
    awaited_flush_bytes(config, writer) >= config.flush_alone_bytes
}
