//! A follower's side of the log: appending the leader's batches, and finding where the two logs
//! diverge (`broker/KRAFT.md` D1 and D2).
//!
//! Invariant: a batch is stored byte for byte as the leader has it. Leader epochs, producers and
//! transactions are updated as recovery would, so that the follower can take over at any time.

use ringlog_wire::batch::Batch;

use super::{AppendError, Appended, Log};
use crate::epochs::EpochEnd;
use crate::ops::Memory;
use crate::transaction::Marker;

impl<M: Memory> Log<M> {
    /// Appends a batch at the offset and in the leader epoch that its header gives. The caller has
    /// checked the CRC. Sequence numbers and producer epochs are not checked: the leader did that.
    ///
    /// # Errors
    /// [`AppendError::UnexpectedOffset`] unless the batch begins at the log's end. Only a compacted
    /// log may skip offsets, because recovery cuts any other log at a gap. After an error nothing
    /// has changed.
    pub fn append_as_follower(
        &mut self,
        now_ms: i64,
        memory: &mut impl Memory<Chunk = M::Chunk>,
        batch: &Batch<'_>,
    ) -> Result<Appended, AppendError> {
        let header = batch.header();
        self.check_batch(header, header.partition_leader_epoch)?;
        let next = header.base_offset.checked_add(i64::from(header.last_offset_delta) + 1);
        let next = next.ok_or(AppendError::Malformed)?;
        // A new segment begins at the log's end, and indexes hold 32-bit distances from there.
        let is_allowed_gap = self.config.cleanup.compact
            && header.base_offset > self.end
            && next - self.end <= i64::from(i32::MAX);
        if header.base_offset != self.end && !is_allowed_gap {
            let found = header.base_offset;
            return Err(AppendError::UnexpectedOffset { expected: self.end, found });
        }
        // Compaction may leave a control batch empty: it then ends no transaction.
        let marker = header.is_control().then(|| Marker::decode(batch)).flatten();
        #[cfg(test)]
        let marker = marker.filter(|_| !self.config.planted(crate::Planted::FollowerSkipsMarkers));
        self.append_checked(now_ms, memory, header, batch.body(), marker.as_ref())
    }

    /// The offset to give to [`Log::truncate_to`] when the leader reports `diverging`: the end, in
    /// its log, of its newest epoch that is not above our last one (KIP-101, KIP-279). If this log
    /// lacks that epoch, the next fetch may find a divergence further back.
    pub fn truncation_offset(&self, diverging: EpochEnd) -> i64 {
        #[cfg(test)]
        if self.config.planted(crate::Planted::TruncateToLeadersEnd) {
            return diverging.end_offset.min(self.end);
        }
        match self.end_offset_for_epoch(diverging.epoch) {
            Some(own) if own.epoch != diverging.epoch => own.end_offset,
            Some(own) => own.end_offset.min(diverging.end_offset),
            None => self.end.min(diverging.end_offset),
        }
    }
}
