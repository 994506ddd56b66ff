//! The leader's side of replication: how far each follower has come (`broker/KRAFT.md` D2, D4, D5).
//!
//! Invariants: a follower's offset counts only if it was reported in this leader epoch, by a log
//! that has not diverged. The in-sync replicas (ISR) are those of the metadata: the leader does not
//! yet ask the controller to change them, nor does it enforce `min.insync.replicas`.

use ringlog_storage::epochs::EpochEnd;
use ringlog_storage::{Memory, ReadPlan};
use ringlog_wire::error::ErrorCode;

use super::{Advanced, FetchPosition, Partition, SliceOf, State, read_error};
use crate::metadata::PartitionImage;

/// The offset of a follower that has not fetched in this epoch: below every high watermark.
const OFFSET_UNKNOWN: i64 = -1;

/// What the leader knows of one follower.
#[derive(Clone, Copy, Debug)]
struct Replica {
    id: i32,
    is_in_sync: bool,
    /// The follower holds everything below this offset durably.
    durable_offset: i64,
}

/// A leader's state, for one leader epoch.
#[derive(Debug, Default)]
pub(super) struct Leader {
    followers: Vec<Replica>,
    /// Followers may have been sent everything below this offset.
    pub(super) sent_offset: i64,
}

impl Leader {
    /// Takes the replicas and the ISR from the metadata. Followers that stay keep their offsets.
    pub(super) fn set_replicas(&mut self, metadata: &PartitionImage) {
        let replica = |&id: &i32| {
            let known = self.followers.iter().find(|follower| follower.id == id);
            let durable_offset = known.map_or(OFFSET_UNKNOWN, |known| known.durable_offset);
            Replica { id, is_in_sync: metadata.isr.contains(&id), durable_offset }
        };
        let followers = metadata.replicas.iter().filter(|id| **id != metadata.leader);
        self.followers = followers.map(replica).collect();
    }

    /// The smallest durable offset in the ISR, given the leader's own.
    #[inline]
    pub(super) fn replicated_offset(&self, own_durable: i64) -> i64 {
        let in_sync = self.followers.iter().filter(|follower| follower.is_in_sync);
        in_sync.map(|follower| follower.durable_offset).fold(own_durable, i64::min)
    }
}

/// The leader's answer to a follower's fetch.
pub enum ReplicaRead<S> {
    /// The logs agree: these batches come next.
    Records(ReadPlan<S>),
    /// The follower has records that the leader has not, and must truncate.
    Diverging(EpochEnd),
}

impl<M: Memory> Partition<M> {
    /// Serves the fetch of follower `replica_id`, which acknowledges everything below its offset.
    /// Unlike a consumer, a follower reads past the high watermark, up to what is durable here:
    /// `bytes_max` at most, but at least one batch.
    ///
    /// # Errors
    /// Those of [`Partition::check_epoch`]; NOT_LEADER_OR_FOLLOWER; UNKNOWN_LEADER_EPOCH for a node
    /// that is no replica; OFFSET_OUT_OF_RANGE for an offset or last epoch outside the log;
    /// KAFKA_STORAGE_ERROR.
    pub fn read_for_follower(
        &mut self,
        replica_id: i32,
        position: FetchPosition,
        bytes_max: usize,
        out: &mut Advanced,
    ) -> Result<ReplicaRead<SliceOf<M>>, ErrorCode> {
        let FetchPosition { leader_epoch, offset, last_epoch } = position;
        self.check_epoch(leader_epoch)?;
        let is_epoch_unknown = last_epoch >= 0 && self.end_of_epoch(last_epoch).is_none();
        let diverging = self.diverging(last_epoch, offset);
        let State::Leader(leader) = &mut self.state else {
            return Err(ErrorCode::NotLeaderOrFollower);
        };
        let follower = leader.followers.iter_mut().find(|follower| follower.id == replica_id);
        let follower = follower.ok_or(ErrorCode::UnknownLeaderEpoch)?;
        if self.log.is_failed() {
            return Err(ErrorCode::KafkaStorageError);
        }
        if is_epoch_unknown || offset < self.log.log_start_offset() {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        if let Some((epoch, end_offset)) = diverging {
            return Ok(ReplicaRead::Diverging(EpochEnd { epoch, end_offset }));
        }
        let durable = self.log.durable_offset();
        let plan = self.log.read(offset, durable, bytes_max, true).map_err(read_error)?;
        follower.durable_offset = offset;
        leader.sent_offset = leader.sent_offset.max(durable);
        self.advance(out);
        Ok(ReplicaRead::Records(plan))
    }

    /// Where a follower whose last record is of `epoch` must cut its log before it fetches `offset`
    /// (KIP-595): (epoch, end offset). -1 is not checked.
    pub fn diverging(&self, epoch: i32, offset: i64) -> Option<(i32, i64)> {
        if epoch < 0 {
            return None;
        }
        let end = self.end_of_epoch(epoch)?;
        (end.epoch < epoch || end.end_offset < offset).then_some((end.epoch, end.end_offset))
    }

    /// Where the largest epoch at or below `epoch` ends; `None` when there is none, or none that
    /// new (rule 52 of `wire/PROTOCOL.md`). The present epoch is known from its first moment,
    /// before its first batch.
    pub fn end_of_epoch(&self, epoch: i32) -> Option<EpochEnd> {
        let end_offset = self.log.end_offset();
        let written = self.log.epochs().latest().map_or(-1, |latest| latest.epoch);
        match epoch {
            e if e == self.leader_epoch => Some(EpochEnd { epoch, end_offset }),
            // The present one has no batch yet: the one before it ends where the log does.
            e if (written + 1..self.leader_epoch).contains(&e) => {
                Some(EpochEnd { epoch: if written < 0 { e } else { written }, end_offset })
            }
            e => self.log.end_offset_for_epoch(e),
        }
    }
}
