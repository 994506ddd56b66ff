//! The follower's side of replication: what to fetch, and what to do with the leader's answer
//! (`broker/KRAFT.md` D1, D2). Carrying requests and answers is the caller's job.
//!
//! Invariants: a fetch acknowledges everything below its offset, so it names only a durable offset.
//! An answer is applied only while leader epoch and log end are those of its request.

use ringlog_storage::epochs::EpochEnd;
use ringlog_storage::{AppendError, Disk, Memory, OpenError};
use ringlog_wire::batch::{Batch, BatchError};

use super::{Partition, State};
use crate::metadata::image::NO_LEADER;

/// A follower's state, for one leader epoch.
#[derive(Debug)]
pub(super) struct Follower {
    /// The leader's node id, or [`NO_LEADER`].
    leader_id: i32,
    /// The high watermark in the leader's last answer that found no divergence.
    leader_high_watermark: i64,
}

impl Follower {
    pub(super) fn new(leader_id: i32) -> Follower {
        Follower { leader_id, leader_high_watermark: 0 }
    }

    /// How much of what is durable here is known to be on every in-sync replica.
    #[inline]
    pub(super) fn replicated_offset(&self, own_durable: i64) -> i64 {
        self.leader_high_watermark.min(own_durable)
    }
}

/// Where a follower's log ends: what a fetch tells the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchPosition {
    /// The leader epoch in the follower's metadata.
    pub leader_epoch: i32,
    /// The end of its log. Everything below is durable.
    pub offset: i64,
    /// The newest leader epoch in its log, -1 if there is none.
    pub last_epoch: i32,
}

/// A leader's answer to a follower that has not diverged.
#[derive(Clone, Copy, Debug)]
pub struct LeaderRecords<'a> {
    /// Record batches. The last one may be cut short.
    pub batches: &'a [u8],
    /// The leader's high watermark.
    pub high_watermark: i64,
    /// The leader's log start offset.
    pub log_start_offset: i64,
}

/// Why a leader's answer was not applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FollowerError {
    /// The role, the leader epoch or the log has changed since the request: drop the answer.
    Stale,
    /// A batch is damaged.
    Corrupt(BatchError),
    /// A batch has this leader epoch, newer than the request's: wait for the metadata.
    NewerEpoch(i32),
    /// The log refused a batch.
    Append(AppendError),
    /// The logs diverge at this offset, before the log's start: the replica has to be rebuilt.
    BeforeLogStart(i64),
    /// The disk failed during truncation: the log has to be reopened.
    Truncate(OpenError),
}

impl<M: Memory> Partition<M> {
    /// The node to fetch from, and the position. `None` if this node leads, nobody does, the log
    /// has failed, or the last append is not durable yet.
    pub fn next_fetch(&self) -> Option<(i32, FetchPosition)> {
        let State::Follower(Follower { leader_id, .. }) = self.state else { return None };
        let offset = self.log.end_offset();
        if leader_id == NO_LEADER || self.log.is_failed() || self.log.durable_offset() < offset {
            return None;
        }
        let last_epoch = self.log.epochs().latest().map_or(-1, |latest| latest.epoch);
        Some((leader_id, FetchPosition { leader_epoch: self.leader_epoch, offset, last_epoch }))
    }

    /// Appends the leader's answer to the fetch at `position`. The high watermark follows in
    /// [`Partition::advance`].
    ///
    /// # Errors
    /// See [`FollowerError`]. Batches before a refused one stay in the log.
    pub fn append_as_follower(
        &mut self,
        now_ms: i64,
        memory: &mut impl Memory<Chunk = M::Chunk>,
        position: FetchPosition,
        answer: LeaderRecords<'_>,
    ) -> Result<(), FollowerError> {
        self.follower_at(position)?.leader_high_watermark = answer.high_watermark;
        self.log.advance_log_start(answer.log_start_offset.min(self.high_watermark));
        let mut rest = answer.batches;
        loop {
            let (batch, after) = match Batch::parse(rest) {
                Err(BatchError::Truncated { .. }) => return Ok(()),
                parsed => parsed.map_err(FollowerError::Corrupt)?,
            };
            batch.verify_crc().map_err(FollowerError::Corrupt)?;
            let epoch = batch.header().partition_leader_epoch;
            if epoch > position.leader_epoch {
                return Err(FollowerError::NewerEpoch(epoch));
            }
            self.log.append_as_follower(now_ms, memory, &batch).map_err(FollowerError::Append)?;
            rest = after;
        }
    }

    /// Truncates the log because the leader answered the fetch at `position` with `diverging`.
    /// After an unclean election this lowers the high watermark. It blocks, and the conditions of
    /// [`Log::truncate_to`](ringlog_storage::Log::truncate_to) apply.
    ///
    /// # Errors
    /// See [`FollowerError`].
    pub fn truncate_diverged(
        &mut self,
        disk: &mut dyn Disk,
        position: FetchPosition,
        diverging: EpochEnd,
    ) -> Result<(), FollowerError> {
        self.follower_at(position)?;
        let offset = self.log.truncation_offset(diverging);
        if offset < self.log.log_start_offset() {
            return Err(FollowerError::BeforeLogStart(offset));
        }
        self.log.truncate_to(disk, offset).map_err(FollowerError::Truncate)?;
        self.high_watermark = self.high_watermark.min(self.log.end_offset());
        Ok(())
    }

    fn follower_at(&mut self, position: FetchPosition) -> Result<&mut Follower, FollowerError> {
        let is_current = self.next_fetch().is_some_and(|(_, next)| next == position);
        match &mut self.state {
            State::Follower(follower) if is_current => Ok(follower),
            _ => Err(FollowerError::Stale),
        }
    }
}
