//! The follower's side of replication: what to fetch, and what to do with the leader's answer
//! (`broker/KRAFT.md` D1, D2). Carrying requests and answers is the caller's job.
//!
//! Invariants: a fetch acknowledges everything below its offset, so it names only a durable offset.
//! An answer is applied only while leader epoch and log end are those of its request.

use std::fmt;
use std::time::Duration;

use ringlog_ids::WallTime;
use ringlog_metadata::image::NO_LEADER;
use ringlog_storage::epochs::EpochEnd;
use ringlog_storage::{AppendError, ChunkAllocator, Truncation};
use ringlog_wire::api::broker_heartbeat::{self, LogEnd};
use ringlog_wire::batch::{Batch, BatchError, BatchHeader};

use super::{Partition, RoleState};

/// How long the other partitions of a leader wait for one partition's write. After that time they
/// continue without it.
pub const WRITE_WAIT_MAX: Duration = Duration::from_millis(500);

/// The most leader epochs that a [`LogEnd`] lists, which keeps heartbeats small.
const EPOCHS_REPORTED_MAX: usize = 16;

/// A follower's state, for one leader epoch.
#[derive(Debug)]
pub(super) struct FollowerState {
    /// The leader's node id, or [`NO_LEADER`].
    pub(super) leader_id: i32,
    /// Whether this replica is in the ISR according to the metadata.
    pub(super) is_in_sync: bool,
    /// The high watermark in the leader's last answer that found no divergence.
    leader_high_watermark: i64,
    /// The log start offset in the same answer.
    pub(super) leader_log_start: i64,
    /// The truncation that the log needs before this replica can fetch again.
    truncation: Option<Truncation>,
}

impl FollowerState {
    pub(super) fn new(leader_id: i32) -> FollowerState {
        FollowerState {
            leader_id,
            is_in_sync: false,
            leader_high_watermark: 0,
            leader_log_start: 0,
            truncation: None,
        }
    }

    /// The offset below which this replica's durable records are known to be on every in-sync
    /// replica.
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
    /// The follower's log end offset. Everything below it is durable.
    pub offset: i64,
    /// The newest leader epoch in the follower's log, or -1 if there is none.
    pub last_epoch: i32,
    /// The follower's log start offset.
    pub log_start: i64,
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
    /// The log is empty, and its start offset lies inside the leader's first batch or very far
    /// before it. The log must restart at the given base offset, and the fetch must be repeated.
    StartsAt(i64),
}

impl fmt::Display for FollowerError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FollowerError::Stale => out.write_str("the replica has changed since the fetch"),
            FollowerError::Corrupt(error) => write!(out, "the leader sent a bad batch: {error}"),
            FollowerError::NewerEpoch(epoch) => {
                write!(out, "a batch has leader epoch {epoch}, which this broker does not know yet")
            }
            FollowerError::Append(error) => error.fmt(out),
            FollowerError::StartsAt(base) => write!(
                out,
                "the leader's first batch begins at offset {base}, not at this log's start"
            ),
        }
    }
}

impl<M: ChunkAllocator> Partition<M> {
    /// The node to fetch from. `None` if this node leads, nobody does, or the log has to be
    /// truncated or reopened first.
    pub fn followed(&self) -> Option<i32> {
        let RoleState::Follower(FollowerState { leader_id, truncation: None, .. }) = self.state
        else {
            return None;
        };
        (leader_id != NO_LEADER && !self.log.is_failed()).then_some(leader_id)
    }

    /// Whether this node follows, and is not in the ISR according to the metadata.
    pub fn is_catching_up(&self) -> bool {
        matches!(self.state, RoleState::Follower(FollowerState { is_in_sync: false, .. }))
    }

    /// The position of the next fetch. `None` if nobody is followed, or the last append is not
    /// durable yet.
    pub fn next_fetch(&self) -> Option<FetchPosition> {
        self.followed()?;
        Some(self.position()).filter(|end| self.log.durable_offset() >= end.offset)
    }

    /// The position of the log's end, including records that are not durable yet.
    pub fn position(&self) -> FetchPosition {
        let offset = self.log.end_offset();
        let log_start = self.saved_log_start;
        let last_epoch = self.log.epochs().latest().map_or(-1, |latest| latest.epoch);
        FetchPosition { leader_epoch: self.leader_epoch, offset, last_epoch, log_start }
    }

    /// Describes the log to a controller that has to choose a leader among crashed replicas.
    pub fn log_end(&self, is_damaged: bool) -> LogEnd {
        let epochs = self.log.epochs();
        let end_offset = self.log.end_offset();
        // A log that retention has emptied still knows the epoch of its last record.
        let emptied = epochs.latest().filter(|_| end_offset > 0).map(|it| it.epoch);
        let committed_epoch = epochs.epoch_for_offset(self.high_watermark - 1).unwrap_or(-1);
        let ends = epochs.entries().windows(2).map(|pair| broker_heartbeat::EpochEnd {
            epoch: pair[0].epoch,
            end_offset: pair[1].start_offset,
        });
        let ends = ends.rev().take_while(|it| it.epoch >= committed_epoch);
        LogEnd {
            topic_id: self.topic.id,
            partition_index: self.index,
            leader_epoch: self.leader_epoch,
            last_epoch: epochs.epoch_for_offset(end_offset - 1).or(emptied).unwrap_or(-1),
            end_offset,
            is_damaged,
            committed_epoch,
            epoch_ends: ends.take(EPOCHS_REPORTED_MAX).collect(),
        }
    }

    /// The records between this log's end and the high watermark that its leader last sent.
    pub fn follower_lag(&self) -> u64 {
        let RoleState::Follower(follower) = &self.state else { return 0 };
        follower.leader_high_watermark.saturating_sub(self.log.end_offset()).max(0) as u64
    }

    /// Whether the leader's records after `position` still continue this log. An empty log may have
    /// asked for an offset after its end: see [`FollowerError::StartsAt`].
    pub fn is_at(&self, position: FetchPosition) -> bool {
        let now = self.position();
        let is_ahead = now.offset < position.offset && now.offset == self.log.local_start_offset();
        self.followed().is_some()
            && (now.leader_epoch, now.last_epoch) == (position.leader_epoch, position.last_epoch)
            && (now.offset == position.offset || is_ahead)
    }

    /// Notes the leader's offsets from its answer to the fetch at `position`, which found no
    /// divergence. [`Partition::advance`] then moves this replica's own offsets.
    pub fn leader_answered(
        &mut self,
        position: FetchPosition,
        high_watermark: i64,
        log_start: i64,
    ) {
        if let RoleState::Follower(follower) = &mut self.state
            && position.leader_epoch == self.leader_epoch
        {
            follower.leader_high_watermark = high_watermark;
            follower.leader_log_start = log_start;
            self.is_recovered &= self.log.end_offset() < high_watermark;
        }
    }

    /// Takes the leader's log start offset alone, after the leader has accepted `position`.
    pub fn leader_starts_at(&mut self, position: FetchPosition, log_start: i64) {
        if !self.truncate_to_leaders_start(position, log_start)
            && let RoleState::Follower(follower) = &self.state
        {
            // A leader deletes only committed records.
            let high_watermark = follower.leader_high_watermark.max(log_start);
            self.leader_answered(position, high_watermark, log_start);
        }
    }

    /// Appends the batches that answer the fetch at `position`. The last one may be cut short.
    ///
    /// # Errors
    /// See [`FollowerError`]. Batches before a refused one stay in the log.
    pub fn append_as_follower(
        &mut self,
        wall_time: WallTime,
        memory: &mut impl ChunkAllocator<Chunk = M::Chunk>,
        position: FetchPosition,
        batches: &[u8],
    ) -> Result<(), FollowerError> {
        if !self.is_at(position) {
            return Err(FollowerError::Stale);
        }
        for batch in checked_batches(batches, position.leader_epoch) {
            let batch = batch?;
            let base = batch.header().base_offset;
            let is_empty = self.log.end_offset() == self.log.local_start_offset();
            self.log.append_as_follower(wall_time, memory, &batch).map_err(
                |error| match error {
                    AppendError::UnexpectedOffset { .. } if is_empty && base >= 0 => {
                        FollowerError::StartsAt(base)
                    }
                    error => FollowerError::Append(error),
                },
            )?;
        }
        Ok(())
    }

    /// The headers of the whole batches in `bytes`, which answer the fetch at `position` and begin
    /// `start` bytes into a chunk. Returns `None` unless
    /// [`Log::adopt_as_follower`](ringlog_storage::Log::adopt_as_follower) can take the batches
    /// without a copy.
    pub fn adoptable(
        &self,
        wall_time: WallTime,
        position: FetchPosition,
        bytes: &[u8],
        start: usize,
    ) -> Option<Vec<BatchHeader>> {
        let headers =
            checked_batches(bytes, position.leader_epoch).map(|it| Some(*it.ok()?.header()));
        let headers = headers.collect::<Option<Vec<_>>>()?;
        (self.is_at(position) && self.log.can_adopt(wall_time, &headers, start)).then_some(headers)
    }

    /// Requests the truncation that follows from the leader's report that the logs diverge.
    pub fn truncate_diverged(&mut self, diverging: EpochEnd) {
        self.request_truncation(self.log.truncation_for(diverging));
    }

    /// Handles OFFSET_OUT_OF_RANGE for `position`, given the leader's log start offset. A log that
    /// ends before that offset restarts there. Returns whether a truncation was requested.
    pub fn truncate_to_leaders_start(&mut self, position: FetchPosition, start: i64) -> bool {
        let is_behind = start > position.offset;
        if is_behind {
            self.request_truncation(Truncation::RestartAt(start));
        }
        is_behind
    }

    /// Handles OFFSET_OUT_OF_RANGE for `position`, given the leader's log end offset. A longer log
    /// without an epoch that locates the divergence is cut there. Returns whether a truncation was
    /// requested.
    pub fn truncate_to_leaders_end(&mut self, position: FetchPosition, end: i64) -> bool {
        let is_ahead = (0..position.offset).contains(&end);
        if is_ahead {
            self.request_truncation(Truncation::To(end));
        }
        is_ahead
    }

    /// Requests the truncation after which the batch that failed with `error` can be appended.
    /// Returns false if no truncation helps.
    pub fn truncate_for(&mut self, error: &FollowerError) -> bool {
        self.request_truncation(match *error {
            FollowerError::StartsAt(base_offset) => Truncation::RestartAt(base_offset),
            // An empty segment cannot index a batch after such a wide offset gap. Truncation
            // removes the segment together with the last batch, which is fetched again.
            FollowerError::Append(AppendError::UnexpectedOffset { expected, found })
                if found > expected =>
            {
                Truncation::To(expected - 1)
            }
            _ => return false,
        });
        true
    }

    /// Stops following until the log is truncated. A new leader epoch withdraws the request.
    pub(super) fn request_truncation(&mut self, truncation: Truncation) {
        if let RoleState::Follower(follower) = &mut self.state {
            follower.truncation = Some(truncation);
        }
    }

    /// The truncation that the caller must pass to
    /// [`Log::truncate`](ringlog_storage::Log::truncate), which blocks. The truncated log gets a
    /// new `Partition`.
    pub fn requested_truncation(&self) -> Option<Truncation> {
        match &self.state {
            RoleState::Follower(follower) => follower.truncation.clone(),
            RoleState::Leader(leader) => leader.restart_at.map(Truncation::RestartAt),
        }
    }
}

/// The whole batches of a leader's answer, up to the first that is damaged or too new.
fn checked_batches(
    mut bytes: &[u8],
    leader_epoch: i32,
) -> impl Iterator<Item = Result<Batch<'_>, FollowerError>> {
    std::iter::from_fn(move || {
        let parsed = Batch::parse(std::mem::take(&mut bytes));
        match parsed.and_then(|(batch, rest)| batch.verify_crc().map(|()| (batch, rest))) {
            Err(BatchError::Truncated { .. }) => None,
            Err(error) => Some(Err(FollowerError::Corrupt(error))),
            Ok((batch, _)) if batch.header().partition_leader_epoch > leader_epoch => {
                Some(Err(FollowerError::NewerEpoch(batch.header().partition_leader_epoch)))
            }
            Ok((batch, rest)) => {
                bytes = rest;
                Some(Ok(batch))
            }
        }
    })
}
