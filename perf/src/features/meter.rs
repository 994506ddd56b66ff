//! Measures one case.

use std::time::{Duration, Instant};

use ringlog_testkit::Failure;
use serde::Serialize;

use super::broker::Broker;
use super::probe::{Latency, Probe};

/// A broker is idle below this share of its core. Kafka's timers take about 1 %.
const IDLE_SHARE: f64 = 0.05;
/// The same beside the probe, which takes up to 10 %.
const IDLE_SHARE_WITH_PROBE: f64 = 0.25;

/// What one case has cost in one run.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Measurement {
    /// The broker's CPU time, until it was idle again.
    pub cpu_ms: f64,
    /// The CPU time of the commands that the case has run.
    pub command_cpu_ms: f64,
    pub wall_ms: f64,
    /// The most resident memory during the case.
    pub peak_bytes: u64,
    /// By how much that peak exceeds the memory at the start of the case.
    pub added_bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub probe: Option<Latency>,
}

/// The readings at the start of a case.
pub struct Meter {
    cpu_time: Duration,
    resident_bytes: u64,
    started: Instant,
    probe: Option<Probe>,
}

impl Meter {
    /// Begins when the broker has finished the work of the earlier steps.
    pub fn start(broker: &Broker<'_>, has_probe: bool) -> Result<Self, Failure> {
        let cpu_time = broker.await_idle(IDLE_SHARE)?;
        Ok(Self {
            cpu_time,
            resident_bytes: broker.reset_peak_bytes()?,
            probe: has_probe.then(|| Probe::start(broker.addresses.plain)).transpose()?,
            started: Instant::now(),
        })
    }

    /// Ends when the broker is idle, so that the work which it has deferred counts too.
    pub fn finish(self, broker: &Broker<'_>, commands: Duration) -> Result<Measurement, Failure> {
        let wall_time = self.started.elapsed();
        let idle_share = if self.probe.is_some() { IDLE_SHARE_WITH_PROBE } else { IDLE_SHARE };
        let cpu_time = broker.await_idle(idle_share)?.saturating_sub(self.cpu_time);
        let peak_bytes = broker.peak_bytes()?.max(self.resident_bytes);
        Ok(Measurement {
            cpu_ms: cpu_time.as_secs_f64() * 1e3,
            command_cpu_ms: commands.as_secs_f64() * 1e3,
            wall_ms: wall_time.as_secs_f64() * 1e3,
            peak_bytes,
            added_bytes: peak_bytes - self.resident_bytes,
            probe: self.probe.map(Probe::finish).transpose()?,
        })
    }
}
