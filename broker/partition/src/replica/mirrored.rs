//! A replica of a [mirror](ringlog_metadata::mirror) topic. Its leader appends another cluster's
//! batches, which [`crate::mirror`] has checked. Its followers are like any others.
//!
//! Invariants:
//! - Until its promotion, the log has only the source's batches, and the markers that end the
//!   source's open transactions.
//! - Afterwards, a producer of this cluster is never taken for the source's producer with the same
//!   id. Only a producer that has run here since before the mirror can have such an id.

use ringlog_ids::WallTime;
use ringlog_metadata::mirror::EPOCH_GAP_MIN;
use ringlog_storage::transaction::TxnMarker;
use ringlog_storage::{AppendError, AppendInfo, ChunkAllocator, ReadPlan};
use ringlog_wire::batch::{BatchHeader, TimestampType};
use ringlog_wire::error::ErrorCode;

use super::{Partition, RoleState};

/// The error for a write to a mirror topic. Clients do not retry it.
pub const READ_ONLY: ErrorCode = ErrorCode::PolicyViolation;

/// The most markers that one call appends, so that the shard is not held up.
const ABORTS_PER_CALL: usize = 1000;

impl<M: ChunkAllocator> Partition<M> {
    /// The offset below which the log has another cluster's batches, or 0 if it has none.
    pub(super) fn find_copied_end(&self) -> i64 {
        if self.rules.producer_id_floor == 0 {
            return 0;
        }
        let epochs = self.log.epochs().entries();
        match epochs.partition_point(|entry| entry.epoch <= self.leader_epoch - EPOCH_GAP_MIN) {
            0 => 0,
            copied => epochs.get(copied).map_or(self.log.end_offset(), |own| own.start_offset),
        }
    }

    /// Whether the log knows this producer id only from another cluster's batches.
    fn is_copied_producer(&self, producer_id: i64) -> bool {
        // After a restart, the log may not know where a producer's last marker was. The floor
        // keeps that from fencing a producer whose id a new start would not replace.
        let entry = self.log.producers().get(producer_id);
        entry.filter(|_| producer_id < self.rules.producer_id_floor).is_some_and(|entry| {
            entry.last().map_or(entry.heard_at, |batch| batch.last_offset) < self.copied_end
        })
    }

    /// Checks that this node leads, and that a client may append this batch.
    #[inline]
    pub(super) fn check_writable(&self, header: &BatchHeader) -> Result<(), ErrorCode> {
        self.check_leader()?;
        if self.rules.is_read_only {
            return Err(READ_ONLY);
        }
        // The epochs of the source's producer and coordinator could keep this cluster's
        // coordinator from ending the transaction. A fenced producer starts again, with a new id.
        if self.copied_end > 0
            && header.is_transactional()
            && self.is_copied_producer(header.producer_id)
        {
            return Err(ErrorCode::InvalidProducerEpoch);
        }
        Ok(())
    }

    /// Whether a batch that looks like a retry only shares its producer id and its sequence with
    /// a copied batch. A real retry has the same timestamp too.
    pub(super) fn is_false_duplicate(&self, header: &BatchHeader, original: &AppendInfo) -> bool {
        original.base_offset < self.copied_end
            && original.log_append_time != header.max_timestamp
            && !self.has_stamped_copy(header, original.base_offset)
    }

    /// Whether the batch at `offset` is this one, with the time at which the source appended it.
    /// That time replaces only the highest timestamp. A batch that has left the memory is not read,
    /// because its producer can write it again.
    fn has_stamped_copy(&self, header: &BatchHeader, offset: i64) -> bool {
        let Ok(ReadPlan::Memory { slices, .. }) = self.log.read(offset, offset + 1, 1, true) else {
            return false;
        };
        BatchHeader::parse_slices(&slices).is_ok_and(|stored| {
            stored.timestamp_type() == TimestampType::LogAppendTime
                && stored.base_timestamp == header.base_timestamp
        })
    }

    /// Whether a coordinator's marker for this producer counts as written, although the log takes
    /// none. The log has refused all batches of that transaction, so there is nothing to end.
    pub fn ignores_marker(&self, producer_id: i64) -> bool {
        let is_copied = self.copied_end > 0
            && self.is_copied_producer(producer_id)
            && self.log.open_transaction(producer_id).is_none();
        self.is_leader() && (self.rules.is_read_only || is_copied)
    }

    /// Asks that this leader's log drop all its records and continue at `offset`, which lies after
    /// its end. The followers then do the same.
    pub(crate) fn restart_copy_at(&mut self, offset: i64) {
        assert!(offset > self.log.end_offset(), "no offset is used twice");
        if let RoleState::Leader(leader) = &mut self.state {
            leader.restart_at = Some(offset);
        }
    }

    /// Notes whether the source has more records than its last response could carry.
    pub(crate) fn set_behind_source(&mut self, is_behind: bool) {
        if let RoleState::Leader(leader) = &mut self.state {
            leader.is_behind_source = is_behind;
        }
    }

    /// Whether this leader copies a backlog of its source, for which no client waits.
    pub fn is_behind_source(&self) -> bool {
        matches!(&self.state, RoleState::Leader(leader) if leader.is_behind_source)
    }

    /// Whether every in-sync replica has confirmed `offset` to this very leader. The high watermark
    /// does not tell that: a follower may still have records of an earlier leader beyond it.
    pub(crate) fn is_confirmed_by_all(&self, offset: i64) -> bool {
        let RoleState::Leader(leader) = &self.state else { return false };
        leader.replicated_offset(self.log.durable_offset(), self.rules.min_isr) >= offset
    }

    /// Aborts some of the source's open transactions, whose markers will not be copied any more.
    /// Adds the producer id and the first offset of each to `aborted`.
    ///
    /// # Errors
    /// The log takes no batch now. Call this again later.
    pub(crate) fn abort_copied_transactions(
        &mut self,
        wall_time: WallTime,
        memory: &mut impl ChunkAllocator<Chunk = M::Chunk>,
        aborted: &mut Vec<(i64, i64)>,
    ) -> Result<(), AppendError> {
        let open = Vec::from_iter(self.log.producers().open_transactions().take(ABORTS_PER_CALL));
        for (first_offset, producer_id) in open {
            let producer = self.log.producers().get(producer_id).expect("it has a transaction");
            let marker = TxnMarker {
                producer_id,
                producer_epoch: producer.epoch,
                coordinator_epoch: producer.coordinator_epoch.max(0),
                committed: false,
            };
            // Transaction version 1 allows a marker with the producer's present epoch.
            self.log.append_marker(wall_time, memory, &marker, 1, self.leader_epoch)?;
            aborted.push((producer_id, first_offset));
        }
        Ok(())
    }
}
