//! Finds out whether the CPU limit of the node's container throttles it.
//!
//! Linux stops all threads of a group that has used its quota up, until the next period begins. To
//! the shards, that looks like a slow disk.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use ringlog_shard::cgroup::CpuLimit;

use crate::text::PrometheusText;

/// The meter looks this far back. A volume counts as saturated only after 5 seconds, so by then the
/// throttling is known.
const WINDOW: Duration = Duration::from_secs(5);
/// The node counts as throttled from this percentage of the window on, as in the usual alert of
/// Kubernetes.
const THROTTLED_PERCENT: u32 = 25;
/// It stays so until the percentage is below this one.
const RELIEVED_PERCENT: u32 = 10;

/// What the CPU limit does to the node.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct CpuLimitStatus {
    /// How many CPUs the limit allows now, or 0 without a limit.
    pub cpus: f64,
    /// The limit that has last throttled the node. It may have been raised or removed since.
    pub throttling_cpus: f64,
    /// The sum of the periods in which the node was throttled.
    pub throttled: Duration,
    /// Whether that has often happened in the last seconds.
    pub is_throttled: bool,
}

impl CpuLimitStatus {
    /// What the log and `/health` say while the node is throttled.
    pub fn warning(&self) -> Option<String> {
        self.is_throttled.then(|| {
            format!(
                "The container's CPU limit of {:.2} throttles this node, so requests wait and the \
                 disks seem slow. Raise or remove the limit, or add brokers.",
                self.throttling_cpus
            )
        })
    }
}

/// Adds up the periods in which the node is throttled, under limits that come, change and go.
#[derive(Default)]
pub struct ThrottleMeter {
    /// The control group of the last reading, and its count of throttled periods.
    last: Option<(PathBuf, u64)>,
    /// The recent values of [`CpuLimitStatus::throttled`].
    sums: VecDeque<(Instant, Duration)>,
}

impl ThrottleMeter {
    /// Updates `status`. The `reading` is the present limit, with the number of periods in which
    /// its control group has ever been throttled.
    pub fn observe(
        &mut self,
        now: Instant,
        reading: Option<(&CpuLimit, u64)>,
        status: &mut CpuLimitStatus,
    ) {
        // Only a rise counts. The kernel's count is older than this process, each group has its
        // own, and the earlier periods may have had another length.
        if let Some((limit, periods)) = reading
            && let Some((group, before)) = &self.last
            && *group == limit.group
            && periods > *before
        {
            status.throttled += limit.period.mul_f64((periods - before) as f64);
            status.throttling_cpus = limit.cpus();
        }
        self.last = reading.map(|(limit, periods)| (limit.group.clone(), periods));
        self.sums.retain(|(at, _)| now <= *at + WINDOW);
        self.sums.push_back((now, status.throttled));
        let percent = if status.is_throttled { RELIEVED_PERCENT } else { THROTTLED_PERCENT };
        status.is_throttled = status.throttled - self.sums[0].1 >= WINDOW * percent / 100;
    }
}

pub(crate) fn report(text: &mut PrometheusText, it: &CpuLimitStatus) {
    text.gauge("ringlog_cpu_limit", "The CPUs that the container's limit allows, or 0.", it.cpus);
    let help = "1 while the container's CPU limit throttles the node.";
    text.gauge("ringlog_cpu_throttled", help, u8::from(it.is_throttled));
    let help = "The sum of the scheduler's periods in which that limit has stopped the node.";
    text.counter("ringlog_cpu_throttled_seconds_total", help, it.throttled.as_secs_f64());
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A limit of half a CPU.
    fn limit(group: &str, period_ms: u64) -> CpuLimit {
        let period = Duration::from_millis(period_ms);
        CpuLimit { quota: period / 2, period, group: group.into() }
    }

    /// Observes one reading in each second. Returns a `T` for each second that counts as throttled.
    #[allow(clippy::disallowed_methods, reason = "any instant will do")]
    fn verdicts(readings: &[Option<(&CpuLimit, u64)>]) -> String {
        let start = Instant::now();
        let mut meter = ThrottleMeter::default();
        let mut status = CpuLimitStatus::default();
        let mut verdicts = String::new();
        for (second, reading) in (0..).zip(readings) {
            meter.observe(start + Duration::from_secs(second), *reading, &mut status);
            assert!(status.warning().is_none_or(|text| text.contains("limit of 0.50")));
            verdicts.push(if status.is_throttled { 'T' } else { '.' });
        }
        verdicts
    }

    #[test]
    fn only_lasting_throttling_counts() {
        let limit = limit("own", 100);
        let counts = [50, 60, 60, 60, 60, 60, 60, 70, 80, 82, 84, 86, 88, 90, 90, 90, 90];
        assert_eq!(verdicts(&counts.map(|count| Some((&limit, count)))), "........TTTTTTTT.");
    }

    #[test]
    fn a_limit_may_come_and_go() {
        let limit = limit("own", 100);
        let counts = [None, Some(500), Some(510), Some(520), None, None, None, None, None];
        assert_eq!(verdicts(&counts.map(|count| Some((&limit, count?)))), "...TTTTT.");
    }

    #[test]
    fn another_period_or_another_group_is_no_throttling() {
        let [first, longer, parent] = [limit("own", 10), limit("own", 1000), limit("parent", 100)];
        let readings = [(&first, 500), (&longer, 500), (&parent, 9000), (&first, 500), (&first, 0)];
        assert_eq!(verdicts(&readings.map(Some)), ".....");
    }
}
