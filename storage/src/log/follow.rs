//! A follower's side of the log: appending the leader's batches, and finding where the two logs
//! diverge (`broker/KRAFT.md` D1 and D2).
//!
//! Invariant: a batch is stored byte for byte as the leader has it. Leader epochs, producers and
//! transactions are updated as recovery would, so that the follower can take over at any time.

use ringlog_ids::WallTime;
use ringlog_wire::batch::{Batch, BatchHeader};

use super::{AppendError, AppendInfo, Log, Truncation};
use crate::epochs::EpochEnd;
use crate::ops::ChunkAllocator;
use crate::transaction::TxnMarker;

impl<M: ChunkAllocator> Log<M> {
    /// Appends a batch at the offset and in the leader epoch that its header gives. The caller has
    /// checked the CRC. Sequence numbers, producer epochs and the size are not checked: the leader
    /// did that. A batch that is larger than `segment.bytes` gets a segment of its own.
    ///
    /// A leader's log has gaps if it was ever compacted, whatever its policy is now. A batch after
    /// a gap counts as durable only after a checkpoint, which this function requests.
    ///
    /// # Errors
    /// [`AppendError::UnexpectedOffset`] if the batch begins before the log's end, or too far past
    /// the base offset of an empty segment. After an error nothing has changed.
    pub fn append_as_follower(
        &mut self,
        wall_time: WallTime,
        memory: &mut impl ChunkAllocator<Chunk = M::Chunk>,
        batch: &Batch<'_>,
    ) -> Result<AppendInfo, AppendError> {
        let header = batch.header();
        self.check_batch(header, header.partition_leader_epoch)?;
        let next = header.base_offset.checked_add(i64::from(header.last_offset_delta) + 1);
        let next = next.ok_or(AppendError::Malformed)?;
        // Indexes hold 32-bit distances from their segment's base.
        let end = self.end;
        let is_far = next.saturating_sub(self.end) > i64::from(i32::MAX);
        if header.base_offset < end || (is_far && self.active().size == 0) {
            let found = header.base_offset;
            return Err(AppendError::UnexpectedOffset { expected: self.end, found });
        }
        // Compaction may leave a control batch empty: it then ends no transaction.
        let marker = header.is_control().then(|| TxnMarker::decode(batch)).flatten();
        if is_far {
            // The log rolls, and a new segment begins at its end.
            self.end = header.base_offset;
        }
        let appended =
            self.append_checked(wall_time, memory, header, batch.body(), marker.as_ref());
        let appended = appended.inspect_err(|_| self.end = end)?;
        if header.base_offset > end {
            let first = if self.awaits_checkpoint() { self.checkpoints.gaps.start } else { end };
            self.checkpoints.gaps = first..next;
            self.checkpoint();
        }
        Ok(appended)
    }

    /// Whether [`Log::adopt_as_follower`] takes these batches, which begin `start` bytes into their
    /// chunk: they continue the active segment without a gap, a marker or a roll.
    pub fn can_adopt(&self, wall_time: WallTime, headers: &[BatchHeader], start: usize) -> bool {
        let mut end = self.end;
        let mut epoch = i32::MIN;
        let mut size = self.active().size;
        let is_aligned = size > 0 && start == self.last_block_bytes();
        if !is_aligned {
            return false;
        }
        for header in headers {
            if header.base_offset != end || header.partition_leader_epoch < epoch {
                return false;
            }
            epoch = header.partition_leader_epoch;
            end = end.saturating_add(i64::from(header.last_offset_delta) + 1);
            size += header.size() as u64;
            let fits = end < i64::MAX
                && size <= self.config.segment_bytes
                && !header.is_control()
                && self.check_batch(header, epoch).is_ok()
                && !self.must_roll(header, wall_time);
            if !fits {
                return false;
            }
        }
        true
    }

    /// Appends batches without a copy, if [`Log::can_adopt`] allows it. `make` is given the bytes
    /// that their chunk has to begin with; the batches, and nothing else, follow there.
    pub fn adopt_as_follower(
        &mut self,
        wall_time: WallTime,
        headers: &[BatchHeader],
        make: impl FnOnce(&[u8]) -> M::Chunk,
    ) {
        let Some((first, rest)) = headers.split_first() else { return };
        self.place(wall_time, first, None, |tail, offset, _| {
            tail.adopt(offset, first.size(), wall_time, make)
        });
        for header in rest {
            self.place(wall_time, header, None, |tail, offset, _| {
                tail.adopt_next(offset, header.size())
            });
        }
    }

    /// Decides how to truncate when the leader reports `diverging`. Usually the log is cut at
    /// [`Log::truncation_offset`]. If the logs diverge below the log start offset, no cut can
    /// remove the epoch that the leader lacks, so the log restarts empty.
    pub fn truncation_for(&self, diverging: EpochEnd) -> Truncation {
        let offset = self.truncation_offset(diverging);
        if self.epochs.epoch_for_offset(offset - 1) > Some(diverging.epoch) {
            Truncation::RestartAt(offset)
        } else {
            Truncation::To(offset)
        }
    }

    /// The offset to pass to [`Log::truncate_to`] when the leader reports `diverging`. That is the
    /// leader's end offset of its newest epoch at or below this log's last epoch (KIP-101,
    /// KIP-279). If this log lacks that epoch, the next fetch may find a divergence further back.
    pub fn truncation_offset(&self, diverging: EpochEnd) -> i64 {
        match self.end_offset_for_epoch(diverging.epoch) {
            Some(own) if own.epoch != diverging.epoch => own.end_offset,
            Some(own) => own.end_offset.min(diverging.end_offset),
            None => self.end.min(diverging.end_offset),
        }
    }
}
