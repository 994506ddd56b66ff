//! Judges one run of a search.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::measure::summary::DISK_LAG_SECONDS_MAX;
use crate::report::{RunReport, grouped, time};

/// The producers' queues count as growing if they end this many seconds above the median latency.
/// In a run of 120 s, that reveals an overload of about 0.5 %, however generous the goal is.
const QUEUE_GROWTH_SECONDS_MAX: f64 = 0.25;

/// Why a rate does not count.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum RateMissReason {
    /// The p99 was above the goal.
    Latency,
    /// Messages piled up in the producers.
    Producers,
    /// The consumers fell behind.
    Consumers,
    /// The disks fell behind.
    Disks,
    /// One of those happened, but the generator may have caused it.
    Generator,
    /// One of those happened, but the emulated volume or network may have caused it.
    Emulation,
}

impl RateMissReason {
    /// Whether the miss says something about the broker.
    pub fn is_of_broker(self) -> bool {
        !matches!(self, RateMissReason::Generator | RateMissReason::Emulation)
    }

    /// What may have limited a run, other than the broker.
    pub fn outside_broker(report: &RunReport) -> Option<RateMissReason> {
        if report.is_generator_saturated || report.is_generator_late() {
            Some(RateMissReason::Generator)
        } else {
            report.is_emulation_late.then_some(RateMissReason::Emulation)
        }
    }
}

impl fmt::Display for RateMissReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RateMissReason::Latency => "the p99 was too high",
            RateMissReason::Producers => "messages piled up in the producers",
            RateMissReason::Consumers => "the consumers fell behind",
            RateMissReason::Disks => "unwritten data piled up",
            RateMissReason::Generator => "the generator was the limit",
            RateMissReason::Emulation => "the emulation was the limit",
        })
    }
}

/// One run of a search.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct RateAttempt {
    /// The messages per second that were asked for.
    pub rate: u64,
    /// How long the run has measured. One that could no longer meet the goal was cut short.
    pub seconds: f64,
    /// The median of [`RunReport::longest_latency`], in the whole run or in the window that missed.
    pub p50_ms: f64,
    /// Its p99.
    pub p99_ms: f64,
    /// The mean size of a batch.
    pub messages_per_batch: f64,
    /// It is `None` if the rate has met the goal and can last.
    pub miss: Option<RateMissReason>,
}

impl RateAttempt {
    /// The headings of the [cells](RateAttempt::cells) after the rate.
    pub(super) const COLUMNS: [&str; 5] =
        ["seconds", "messages in a batch", "p50", "p99", "result"];

    /// Judges a successful run against a p99 of `goal_ms`.
    pub fn of(report: &RunReport, goal_ms: f64) -> RateAttempt {
        let latency = report.longest_latency();
        let p50_ms = latency.map_or(0.0, |it| it.p50_us / 1e3);
        let p99_ms = latency.map_or(0.0, |it| it.p99_us / 1e3);
        let usual_seconds = report.work.latency.map_or(0.0, |it| it.p50_us / 1e6);
        let queue_seconds = report.counts.overdue as f64 / report.rate as f64;
        let blame = |miss| Some(RateMissReason::outside_broker(report).unwrap_or(miss));
        let miss = if report.are_disks_behind {
            // Neither a late generator nor one short delay can overload a disk.
            let was_delayed = report.emulation_delay_seconds > DISK_LAG_SECONDS_MAX;
            Some(if was_delayed { RateMissReason::Emulation } else { RateMissReason::Disks })
        } else if p99_ms > goal_ms || latency.is_none() {
            blame(RateMissReason::Latency)
        } else if queue_seconds - usual_seconds > QUEUE_GROWTH_SECONDS_MAX {
            blame(RateMissReason::Producers)
        } else if report.are_consumers_behind {
            blame(RateMissReason::Consumers)
        } else {
            None
        };
        RateAttempt {
            rate: report.rate,
            seconds: report.work.duration,
            p50_ms,
            p99_ms,
            messages_per_batch: report.work.messages as f64 / report.work.batches.max(1) as f64,
            miss,
        }
    }

    fn result(&self) -> String {
        self.miss.map_or("the goal was met".into(), |miss| miss.to_string())
    }

    pub(super) fn cells(&self) -> [String; 6] {
        [
            grouped(self.rate),
            format!("{:.0}", self.seconds),
            format!("{:.1}", self.messages_per_batch),
            time(self.p50_ms * 1e3),
            time(self.p99_ms * 1e3),
            self.result(),
        ]
    }
}

impl fmt::Display for RateAttempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [_, seconds, _, p50, p99, result] = self.cells();
        write!(f, "p50 {p50}, p99 {p99} after {seconds} s: {result}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::meter::{MILLISECOND, histogram};
    use crate::report::LatencyPercentiles;

    fn latency(milliseconds: u64) -> Option<LatencyPercentiles> {
        let mut latencies = histogram();
        latencies.record(milliseconds * MILLISECOND).unwrap();
        LatencyPercentiles::of(&latencies)
    }

    #[test]
    fn a_rate_counts_only_if_it_is_quick_and_can_last() {
        let miss = |milliseconds, change: fn(&mut RunReport)| {
            let mut report = RunReport { rate: 1000, ..RunReport::default() };
            report.work.latency = latency(milliseconds);
            change(&mut report);
            RateAttempt::of(&report, 1000.0).miss
        };
        assert_eq!(miss(900, |it| it.counts.overdue = 900), None);
        assert_eq!(miss(400, |it| it.counts.overdue = 800), Some(RateMissReason::Producers));
        assert_eq!(miss(1100, |it| it.own_delay = latency(50)), Some(RateMissReason::Latency));
        assert_eq!(
            miss(9, |it| it.end_to_end_latency = latency(1100)),
            Some(RateMissReason::Latency)
        );
        assert_eq!(miss(9, |it| it.are_consumers_behind = true), Some(RateMissReason::Consumers));
        assert_eq!(miss(9, |it| it.are_disks_behind = true), Some(RateMissReason::Disks));
        assert_eq!(miss(900, |it| it.own_delay = latency(800)), None);
        assert_eq!(miss(1100, |it| it.own_delay = latency(800)), Some(RateMissReason::Generator));
        assert_eq!(miss(1100, |it| it.is_emulation_late = true), Some(RateMissReason::Emulation));
    }
}
