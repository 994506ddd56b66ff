//! What each second of a run had beside its latencies: errors, lag and the brokers' CPU time.

use std::time::Instant;

use serde::{Deserialize, Serialize};

use super::usage::UsageProbe;

/// The seconds between two readings that make work for the brokers, and so raise the figure.
const SCRAPE_SECONDS: usize = 5;

/// One second. A figure is `None` if the run cannot know it.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct SecondConditions {
    /// The errors that the clients have retried.
    pub errors: Option<u64>,
    /// The acknowledged messages that a group had not read at the second's end, on average.
    pub lag: Option<u64>,
    /// The CPU time of all brokers, in seconds for each second.
    pub broker_cores: Option<f64>,
}

impl SecondConditions {
    /// Adds the same second of another load machine, which has seen the same brokers.
    pub(crate) fn add(&mut self, other: SecondConditions) {
        let sum =
            |one: Option<u64>, other| one.into_iter().chain(other).reduce(u64::saturating_add);
        self.errors = sum(self.errors, other.errors);
        self.lag = sum(self.lag, other.lag);
        self.broker_cores = self.broker_cores.or(other.broker_cores);
    }
}

/// Reads the brokers' CPU time while the seconds pass.
pub(crate) struct CpuSampler<'a> {
    probe: &'a UsageProbe,
    /// The latest reading, and its time.
    last: (Option<f64>, Instant),
    /// How many seconds lie before that reading.
    filled: usize,
}

impl<'a> CpuSampler<'a> {
    /// Begins at a reading of `cpu_seconds` that has just been made.
    pub fn new(probe: &'a UsageProbe, cpu_seconds: Option<f64>) -> CpuSampler<'a> {
        CpuSampler { probe, last: (cpu_seconds, Instant::now()), filled: 0 }
    }

    /// Gives the latest of all `seconds` their CPU time, if a reading is due.
    pub fn fill(&mut self, seconds: &mut [SecondConditions]) {
        let step = if self.probe.asks_brokers() { SCRAPE_SECONDS } else { 1 };
        if seconds.len() < self.filled + step {
            return;
        }
        let now = (self.probe.read().broker_cpu_seconds, Instant::now());
        let used = now.0.zip(self.last.0).map(|(now, last)| now - last);
        // A counter that has fallen belongs to a broker that was restarted.
        let cores = used.filter(|it| *it >= 0.0).map(|it| it / (now.1 - self.last.1).as_secs_f64());
        for second in &mut seconds[self.filled..] {
            second.broker_cores = cores.map(|cores| (cores * 100.0).round() / 100.0);
        }
        self.filled = seconds.len();
        self.last = now;
    }
}
