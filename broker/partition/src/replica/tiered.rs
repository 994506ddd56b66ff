//! Connects a partition with its [`TieringState`], if its topic uses tiered storage.

use ringlog_ids::WallTime;
use ringlog_metadata::PartitionImage;
use ringlog_metadata::image::RECOVERING;
use ringlog_storage::{AppendError, ChunkAllocator, Truncation};

use super::{Partition, PartitionProgress};
use crate::tier::bucket::{BucketRequest, BucketResult};
use crate::tier::layout::ObjectKeys;
use crate::tier::replica::{
    ManifestReconciliation, ReplicaRole, TierCommand, TierContext, TierRequestTicket, TieringState,
};

/// The transaction version under which a marker may have the epoch of its transaction's records.
const MARKER_VERSION: i8 = 1;

impl<M: ChunkAllocator> Partition<M> {
    /// Gives the [`TieringState`] its role, and creates or drops it as the log's settings say.
    /// Returns whether this replica may serve if it is the leader.
    pub(super) fn apply_tier_role(&mut self, node_id: i32, metadata: &PartitionImage) -> bool {
        let role = ReplicaRole {
            leader_epoch: metadata.leader_epoch,
            leads: metadata.leader == node_id,
            is_in_sync: metadata.isr.contains(&node_id),
        };
        let new = || {
            self.tiers_made += 1;
            Box::new(TieringState::new(ObjectKeys::new(self.topic.id, self.index), self.tiers_made))
        };
        self.tier = self.log.config().tiering.map(|_| self.tier.take().unwrap_or_else(new));
        let Some(mut tier) = self.tier.take() else { return true };
        tier.set_role(role, || self.reconciliation(metadata));
        *self.tier.insert(tier).reconciliation() == ManifestReconciliation::Done
    }

    /// Decides whether a leader must compare its log with the bucket before it serves.
    fn reconciliation(&self, metadata: &PartitionImage) -> ManifestReconciliation {
        let log = &self.log;
        let is_replicated = metadata.replicas.len() > 1;
        let is_unclean = metadata.leader_recovery_state == RECOVERING;
        let is_empty = log.epochs().epoch_for_offset(log.end_offset() - 1).is_none();
        // The transaction's first record is in the bucket, so this log has lost its marker.
        let lacks_marker = log.log_start_offset() < log.local_start_offset()
            && log
                .producers()
                .first_unstable_offset()
                .is_some_and(|it| it < log.local_start_offset());
        if self.is_leader() && self.leader_epoch == metadata.leader_epoch {
            ManifestReconciliation::Done
        } else if (is_replicated && is_unclean)
            // No leader came before that of epoch 0, so a new topic does not wait for the bucket.
            || (is_empty && metadata.leader_epoch > 0)
            || lacks_marker
        {
            ManifestReconciliation::Required
        } else if self.is_recovered || is_unclean {
            ManifestReconciliation::BestEffort
        } else {
            ManifestReconciliation::Done
        }
    }

    /// Whether the record at `offset` must be read from the bucket.
    #[inline]
    pub fn is_only_in_bucket(&self, offset: i64) -> bool {
        (self.log.log_start_offset()..self.log.local_start_offset()).contains(&offset)
    }

    /// The first offset that can be read. The manifest may know of expired records before the log
    /// does.
    pub fn earliest_offset(&self) -> i64 {
        let expired = self.tier.as_ref().and_then(|it| it.manifest()).map_or(0, |it| it.log_start);
        expired.min(self.log.local_start_offset()).max(self.log.log_start_offset())
    }

    /// Wakes the waiting fetches, because something has arrived from the bucket.
    pub fn wake_bucket_readers(&mut self, out: &mut PartitionProgress) {
        self.bucket_wakes = self.bucket_wakes.wrapping_add(1);
        self.wake_all(out);
    }

    /// A number that changes with each [`Partition::wake_bucket_readers`]. It tells a fetch what it
    /// has missed between its read and its wait.
    pub fn bucket_wakes(&self) -> u32 {
        self.bucket_wakes
    }

    /// Passes `response`, if there is one, to the [`TieringState`], and lets it begin what is due.
    /// Returns the requests for the bucket.
    pub fn run_tier(
        &mut self,
        context: &TierContext,
        response: Option<(TierRequestTicket, BucketResult)>,
        out: &mut PartitionProgress,
    ) -> Vec<(TierRequestTicket, BucketRequest)> {
        let Some(tier) = &mut self.tier else { return Vec::new() };
        let seen = |tier: &TieringState| tier.manifest().map(|manifest| manifest.counter);
        let before = (seen(tier), self.log.log_start_offset());
        let mut commands = Vec::new();
        if let Some((ticket, response)) = response {
            tier.answered(
                context,
                &mut self.log,
                self.high_watermark,
                ticket,
                response,
                &mut commands,
            );
        }
        tier.poll(context, &mut self.log, self.high_watermark, &mut commands);
        if before != (seen(tier), self.log.log_start_offset()) {
            // Fetches may wait for the manifest, or for offsets that have expired.
            self.wake_bucket_readers(out);
        }
        let carry_out = |command| match command {
            TierCommand::Ask(ticket, request) => Some((ticket, request)),
            TierCommand::Resume(resume) => {
                self.request_truncation(Truncation::Resume(resume));
                None
            }
        };
        commands.into_iter().filter_map(carry_out).collect()
    }

    /// Ends the reconciliation of a leader that has compared its log with the bucket, or may do
    /// without. The caller must then apply the metadata again, which makes this replica serve.
    ///
    /// # Errors
    /// A marker was not appended. The call may be repeated.
    pub fn finish_reconciliation(
        &mut self,
        wall_time: WallTime,
        memory: &mut impl ChunkAllocator<Chunk = M::Chunk>,
    ) -> Result<(), AppendError> {
        let Some(tier) = &mut self.tier else { return Ok(()) };
        if let ManifestReconciliation::Finishing(markers) = tier.reconciliation() {
            for marker in markers {
                if self.log.open_transaction(marker.producer_id).is_some() {
                    let epoch = self.leader_epoch;
                    self.log.append_marker(wall_time, memory, marker, MARKER_VERSION, epoch)?;
                }
            }
        }
        tier.finish_reconciliation();
        self.is_recovered = false;
        Ok(())
    }
}
