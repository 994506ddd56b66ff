//! Runs the log as a follower, which appends a leader's batches and truncates after a divergence.

use anyhow::Result;
use ringlog_ids::WallTime;
use ringlog_wire::batch::{Batch, encode_offset_and_epoch};

use super::World;
use crate::epochs::EpochEnd;
use crate::{AppendError, AppendInfo};

impl World {
    /// Appends a batch as a leader stored it. Sometimes a copy at a wrong offset comes first.
    pub(super) fn replicate(&mut self, bytes: &[u8]) -> Result<AppendInfo, AppendError> {
        let end = self.model.end();
        if self.random.chance(1, 8) {
            let wrong = end - self.random.pick(&[1, 2]);
            assert!(self.replicate_at(bytes, wrong).is_err(), "appended at {wrong}, not {end}");
        }
        self.replicate_at(bytes, end)
    }

    fn replicate_at(&mut self, bytes: &[u8], offset: i64) -> Result<AppendInfo, AppendError> {
        let mut bytes = bytes.to_vec();
        let head = bytes.first_chunk_mut().expect("a batch has a header");
        encode_offset_and_epoch(head, offset, self.model.epoch);
        let (batch, _) = Batch::parse(&bytes).expect("built here");
        let log = self.log.as_mut().expect("the log is open");
        log.append_as_follower(WallTime::from_millis(self.now_ms), &mut self.memory, &batch)
    }

    /// Simulates a new leader that shares only a prefix of the log. The rest must be truncated.
    pub(super) fn diverge(&mut self) -> Result<()> {
        self.drain()?;
        if self.log().is_failed() || self.model.batches.len() < 2 {
            return Ok(());
        }
        let at = self.random.index(self.model.batches.len() - 1);
        let shared = self.model.batches[at].header;
        let dropped = self.model.batches[at + 1].header;
        if shared.base_offset < self.model.log_start {
            return Ok(());
        }
        // If this log continued in a newer epoch, the leader's shared epoch may end later.
        let epoch = shared.partition_leader_epoch;
        let more = if dropped.partition_leader_epoch > epoch { self.random.below(9) } else { 0 };
        let diverging = EpochEnd { epoch, end_offset: dropped.base_offset + more as i64 };
        let offset = self.log().truncation_offset(diverging);
        self.recovery_point = self.recovery_point.min(dropped.base_offset);
        self.trace(|| format!("{diverging:?}: truncate to {offset}"));
        self.truncate_log(offset, dropped.base_offset)
    }
}
