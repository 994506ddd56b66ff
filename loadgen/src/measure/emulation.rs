//! Reads the log in which `cargo perf emulate` describes its volume and its network, and reports
//! the delays that were not part of its model.
//!
//! ```text
//! setting emulated volume=131 MB/s, 3,000 operations/s, 1 ms, ext4
//! mount /mnt/volume
//! late 1798870000.25 180.5        the end of a delay in seconds since 1970, and its length in ms
//! ```

use std::path::Path;

use super::usage::UsageProbe;
use crate::report::RunReport;

/// The environment variable with the path of the log.
pub const LOG_VARIABLE: &str = "RINGLOG_EMULATION_LOG";
/// One delay matters from this fraction of the run's p99 on.
const DELAY_MAX: f64 = 0.25;
/// All delays together matter from this fraction of the run's length on.
const DELAYS_MAX: f64 = 0.05;

/// Adds to the report of a run what the emulation says about it, if there is an emulation.
pub(crate) fn complete(report: &mut RunReport, probe: &UsageProbe) {
    let log = std::env::var_os(LOG_VARIABLE).and_then(|path| std::fs::read_to_string(path).ok());
    let Some(log) = log else { return };
    let uses_volume = entries(&log, "mount ").any(|path| probe.uses_disk_of(Path::new(path)));
    for (name, value) in entries(&log, "setting ").filter_map(|entry| entry.split_once('=')) {
        if uses_volume || name != "emulated volume" {
            report.settings.set(name, value);
        }
    }
    report.emulation_delay_seconds = delays(&log, report).iter().sum();
    report.is_emulation_late = was_late(&log, report);
    if report.is_emulation_late {
        report.warnings.push("The emulated volume or network was slower than its settings.".into());
    }
}

fn entries<'a>(log: &'a str, kind: &'a str) -> impl Iterator<Item = &'a str> {
    log.lines().filter_map(move |line| line.strip_prefix(kind))
}

/// The seconds of each delay that lie within the run.
fn delays(log: &str, report: &RunReport) -> Vec<f64> {
    let seconds_within_run = |entry: &str| {
        let (end, milliseconds) = entry.split_once(' ')?;
        let end = end.parse::<f64>().ok()? - report.began;
        let start = end - milliseconds.parse::<f64>().ok()? / 1e3;
        Some((end.min(report.counts.seconds) - start.max(0.0)).max(0.0))
    };
    entries(log, "late ").filter_map(seconds_within_run).collect()
}

fn was_late(log: &str, report: &RunReport) -> bool {
    let delays = delays(log, report);
    let p99 = report.longest_latency().map_or(0.0, |latency| latency.p99_us / 1e6);
    delays.iter().any(|delay| *delay > DELAY_MAX * p99)
        || delays.iter().sum::<f64>() > DELAYS_MAX * report.counts.seconds
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::meter::{SECOND, histogram};
    use crate::report::LatencyPercentiles;

    #[test]
    fn only_delays_that_can_explain_a_result_count() {
        let mut latencies = histogram();
        latencies.record(2 * SECOND).unwrap();
        let mut report = RunReport { began: 100.0, ..RunReport::default() };
        report.counts.seconds = 20.0;
        report.work.latency = LatencyPercentiles::of(&latencies);
        assert!(!was_late("late 99 9000\nlate 110 400\nlate 130 9000\nlate 11", &report));
        assert!(was_late("late 110 600", &report));
        assert!(was_late("late 110 400\nlate 111 400\nlate 112 400", &report));
    }
}
