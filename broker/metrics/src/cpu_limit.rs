//! Finds out whether the CPU limit of the node's container throttles it.
//!
//! Linux stops all threads of a group that has used its quota up, until the next period begins. To
//! the shards, that looks like a slow disk.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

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
    /// How many CPUs the limit allows.
    pub cpus: f64,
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
                self.cpus
            )
        })
    }
}

/// The recent readings of a group's throttled periods.
#[derive(Default)]
pub struct ThrottleMeter(VecDeque<(Instant, Duration)>);

impl ThrottleMeter {
    /// Updates `status` with the sum of all `throttled` periods up to `now`.
    pub fn observe(&mut self, now: Instant, throttled: Duration, status: &mut CpuLimitStatus) {
        self.0.retain(|(at, _)| now <= *at + WINDOW);
        self.0.push_back((now, throttled));
        let percent = if status.is_throttled { RELIEVED_PERCENT } else { THROTTLED_PERCENT };
        status.is_throttled = throttled.saturating_sub(self.0[0].1) >= WINDOW * percent / 100;
        status.throttled = throttled;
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

    #[test]
    #[allow(clippy::disallowed_methods, reason = "any instant will do")]
    fn only_lasting_throttling_counts() {
        let start = Instant::now();
        let mut meter = ThrottleMeter::default();
        let mut status = CpuLimitStatus::default();
        let mut throttled = Duration::from_secs(100);
        let mut verdicts = String::new();
        let milliseconds = [0, 1000, 0, 0, 0, 0, 0, 1000, 1000, 200, 200, 200, 200, 200, 0, 0, 0];
        for (second, ms) in (0..).zip(milliseconds) {
            throttled += Duration::from_millis(ms);
            meter.observe(start + Duration::from_secs(second), throttled, &mut status);
            verdicts.push(if status.is_throttled { 'T' } else { '.' });
        }
        assert_eq!(verdicts, "........TTTTTTTT.");
    }
}
