//! How fast a log grows, and how far retention lets it. Operators get the time at which a disk
//! will be full from this.

use ringlog_ids::WallTime;
use ringlog_wire::api::describe_log_dirs::ReplicaGrowth;

use super::Log;
use crate::ops::ChunkAllocator;
use crate::segment::Segment;

/// The weight of a gain falls to 1/e in this many milliseconds. It is long enough to even out
/// bursts, and short enough to show a new producer within minutes.
const MEMORY_MS: f64 = 15.0 * 60_000.0;

/// The moving average of a log's gain in size. Times are milliseconds since the broker's start.
#[derive(Clone, Copy, Debug, Default)]
pub struct GrowthMeter {
    /// The log's size at the last sample.
    size_bytes: u64,
    sampled_ms: i64,
    /// The sum of the gains, each with its weight at `sampled_ms`.
    weighted_bytes: f64,
}

impl GrowthMeter {
    /// The meter of a log that is opened with this size.
    pub fn new(size_bytes: u64) -> GrowthMeter {
        GrowthMeter { size_bytes, ..GrowthMeter::default() }
    }

    /// Notes the log's size. A loss counts only if the log `is_compacted`, because the forecast
    /// knows by itself what retention will do.
    pub fn sample(&mut self, now_ms: i64, size_bytes: u64, is_compacted: bool) {
        let gain = size_bytes as f64 - self.size_bytes as f64;
        let counted = if is_compacted { gain } else { gain.max(0.0) };
        let weighted_bytes = self.weighted_at(now_ms) + counted;
        *self = GrowthMeter { size_bytes, sampled_ms: now_ms, weighted_bytes };
    }

    /// Leaves the gain up to this size out. A replica that catches up gains much more than its
    /// producers write.
    pub fn skip_to(&mut self, size_bytes: u64) {
        self.size_bytes = size_bytes;
    }

    fn weighted_at(&self, now_ms: i64) -> f64 {
        self.weighted_bytes * weight(now_ms - self.sampled_ms)
    }

    /// The average at `now_ms`, up to which all gains were sampled.
    pub fn bytes_per_second(&self, now_ms: i64) -> f64 {
        // The time since the start is weighted in the same way. So a steady rate is right at once.
        let weighted_seconds = MEMORY_MS / 1000.0 * (1.0 - weight(now_ms));
        (self.weighted_at(now_ms) / weighted_seconds.max(1.0)).max(0.0)
    }
}

fn weight(age_ms: i64) -> f64 {
    (-(age_ms.max(0) as f64) / MEMORY_MS).exp()
}

impl<M: ChunkAllocator> Log<M> {
    /// What retention will do to this log's files, if it goes on gaining `bytes_per_second`.
    pub fn growth(&self, wall_time: WallTime, bytes_per_second: f64) -> ReplicaGrowth {
        let config = &self.config;
        let (bytes_max, age_ms_max) = match config.tiering {
            Some(tiering) if !tiering.is_paused => (tiering.local_bytes, tiering.local_ms),
            _ if config.cleanup.delete => (config.retention.bytes, config.retention.ms),
            _ => (None, None),
        };
        let mut growth = ReplicaGrowth { bytes_per_second, ..ReplicaGrowth::default() };
        // Only whole segments expire, so a log exceeds each limit by up to one segment.
        if let Some(bytes) = bytes_max {
            let bytes = bytes.saturating_add(config.segment_bytes);
            growth.bytes_max = i64::try_from(bytes).unwrap_or(i64::MAX);
        }
        if let Some(limit_ms) = age_ms_max {
            let filling_ms = (1000.0 * config.segment_bytes as f64 / bytes_per_second) as i64;
            let expiry_ms = |segment: &Segment<M::Chunk>| {
                limit_ms.saturating_sub(segment.age_ms(wall_time)).max(0)
            };
            growth.kept_ms = limit_ms.saturating_add(filling_ms.min(config.segment_ms));
            growth.first_expiry_ms = expiry_ms(&self.segments[0]);
            let newest = self.segments.iter().rev().find(|segment| segment.size > 0);
            growth.last_expiry_ms = newest.map_or(0, expiry_ms).max(growth.first_expiry_ms);
        }
        growth
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE_MS: i64 = 60_000;

    /// The meter of a log that has gained 1,000 bytes in each second until `until_ms`.
    fn steady(until_ms: i64) -> GrowthMeter {
        let mut meter = GrowthMeter::new(5_000_000);
        for now_ms in (2500..=until_ms).step_by(2500) {
            meter.sample(now_ms, 5_000_000 + now_ms as u64, false);
        }
        meter
    }

    #[test]
    fn a_steady_rate_is_right_from_the_start_and_fades_after_its_end() {
        for now_ms in [5000, MINUTE_MS, 600 * MINUTE_MS] {
            let rate = steady(now_ms).bytes_per_second(now_ms);
            assert!((995.0..1005.0).contains(&rate), "{rate} at {now_ms}");
        }
        assert!(steady(60 * MINUTE_MS).bytes_per_second(120 * MINUTE_MS) < 20.0);
    }

    #[test]
    fn retention_and_a_catch_up_do_not_count_but_compaction_does() {
        let before = steady(MINUTE_MS);
        let rate_after = |change: fn(&mut GrowthMeter)| {
            let mut meter = before;
            change(&mut meter);
            meter.bytes_per_second(MINUTE_MS)
        };
        let rate = before.bytes_per_second(MINUTE_MS);
        assert_eq!(rate_after(|meter| meter.sample(MINUTE_MS, 0, false)), rate);
        assert_eq!(rate_after(|meter| meter.sample(MINUTE_MS, 0, true)), 0.0);
        let catch_up = |meter: &mut GrowthMeter| {
            meter.skip_to(1 << 40);
            meter.sample(MINUTE_MS, 1 << 40, false);
        };
        assert_eq!(rate_after(catch_up), rate);
    }
}
