//! Runs retention, and compares the result with the segments that the model expects to expire.

use anyhow::{Result, bail};

use ringlog_ids::WallTime;

use super::World;

impl World {
    /// Runs a retention check. The deletions that follow are left to later actions and their
    /// faults, or are stepped through here, with a crash somewhere among them.
    pub(super) fn check_retention(&mut self) -> Result<()> {
        if self.random.chance(1, 2) {
            self.drain()?;
            self.remove_deleted_files();
        }
        if self.has_damaged_snapshot() || self.log().is_failed() {
            return Ok(());
        }
        let now_ms = self.now_ms;
        let high_watermark = self.log().written_offset();
        let wanted = self.start_after_retention(high_watermark);
        let expired = self.log().apply_retention(WallTime::from_millis(now_ms), high_watermark);
        let start = self.log().log_start_offset();
        self.trace(|| format!("retention: {expired:?}, log start {start}"));
        if start != wanted {
            bail!("retention: the log starts at {start}, not at {wanted}");
        }
        let Some(expired) = expired else { return Ok(()) };
        self.counts.expired += expired.by_size + expired.by_time;
        self.model.log_start = start;
        self.model.retired = self.model.retired.max(start);
        if self.plan.chaos && self.random.chance(1, 3) {
            for _ in 0..self.random.below(14) {
                self.take_ops();
                self.step_disk()?;
            }
            self.take_ops();
            let crash = self.random.pick(&[super::Crash::Process, super::Crash::Power]);
            self.crash(crash)?;
        }
        Ok(())
    }

    /// The expected log start offset after retention by size and time.
    fn start_after_retention(&mut self, high_watermark: i64) -> i64 {
        let mut bounds: Vec<i64> = self.log().segment_offsets().collect();
        let model = &self.model;
        let limits = self.config.retention;
        bounds.push(model.end());
        let has_expired = |segment: &&[i64]| {
            let base = segment[0];
            let end = segment[1];
            let after: usize = model.between(end, i64::MAX).iter().map(|it| it.bytes.len()).sum();
            let mut times = model.between(base, end).iter().map(|it| it.header.max_timestamp);
            let is_old = limits.ms.is_some_and(|ms| times.all(|time| time + ms < self.now_ms));
            let is_surplus = limits.bytes.is_some_and(|bytes| after as u64 >= bytes);
            end <= model.log_start || (end <= high_watermark && (is_old || is_surplus))
        };
        let ends = bounds.windows(2).take_while(has_expired).map(|segment| segment[1]);
        ends.fold(model.log_start, i64::max)
    }

    /// Removes deleted segments' files, as the broker does after `file.delete.delay.ms`.
    pub(super) fn remove_deleted_files(&mut self) {
        for path in self.log().take_deleted_files() {
            _ = self.disk.unlink(&path);
        }
    }
}
