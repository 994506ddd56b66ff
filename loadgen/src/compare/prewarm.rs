//! Loads a running broker until it has stopped getting faster. A JVM that shares a core with its
//! own compiler needs minutes for that, so no fixed time suits all machines.

use super::spread::DIFFERENCE_MIN;
use crate::error::Error;
use crate::interrupt;
use crate::options::{DURATION_DEFAULT, RunOptions};
use crate::report::{grouped, time};

/// The shortest warm-up has this many runs, so that no single run decides.
const RUNS_MIN: usize = 6;
/// The warm-up is given up after this multiple of its shortest length.
const EXTENSION_MAX: usize = 5;

/// Warms a broker up for at least `seconds`. Returns whether its speed has become level.
///
/// Full load makes few and large requests, which leave cold the code that lower rates need most. So
/// half of its time goes to small requests.
pub fn warm_up(options: &RunOptions, seconds: f64) -> Result<bool, Error> {
    let producing = &options.producing;
    if producing.rate > 0 || producing.batch_messages.is_some() || !options.has_producers() {
        return until_level(options, seconds);
    }
    let mut small = options.clone();
    let two_fit = 2 * producing.message_bytes < producing.batch_bytes;
    small.producing.batch_messages = Some(if two_fit { 2 } else { 1 });
    small.producing.partitions_per_request = 2;
    let is_level = until_level(&small, seconds / 2.0)?;
    Ok(until_level(options, seconds / 2.0)? && is_level)
}

/// Repeats a run for at least `seconds`. Returns whether the broker's speed has become level.
fn until_level(options: &RunOptions, seconds: f64) -> Result<bool, Error> {
    // Each run deletes its topics, so a long warm-up needs no more disk space than a short one.
    let runs = RUNS_MIN.max((seconds / DURATION_DEFAULT).ceil() as usize);
    let options = RunOptions {
        duration: Some(seconds / runs as f64),
        warmup: 0.0,
        sync_disks: false,
        ..options.clone()
    };
    let mut speeds = Vec::new();
    while speeds.len() < EXTENSION_MAX * runs {
        let report = crate::run::run(&options)?;
        interrupt::check()?;
        if let Some(failure) = report.counts.failure {
            return Err(Error::Broker(format!("during --prewarm: {failure}")));
        }
        let rate = report.work.messages_per_second;
        let p90 = report.work.latency.map_or(f64::INFINITY, |latency| latency.p90_us);
        say!("  warming up: {} msg/s, p90 {}", grouped(rate as u64), time(p90));
        // At a fixed rate, only the latency can improve.
        speeds.push(if report.rate == 0 { rate } else { 1.0 / p90 });
        if speeds.len() >= runs && is_level(&speeds) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the last third of the runs was no faster than the third before it. The thirds grow with
/// the warm-up, so that a slow rise still shows.
fn is_level(speeds: &[f64]) -> bool {
    let third = speeds.len() / 3;
    let last: f64 = speeds.iter().rev().take(third).sum();
    let before: f64 = speeds.iter().rev().skip(third).take(third).sum();
    last <= before * DIFFERENCE_MIN
}

/// Whether each of three or more rounds was faster than the one before it.
pub fn kept_rising(rates: &[f64]) -> bool {
    rates.len() >= 3 && rates.is_sorted_by(|one, next| *next > one * DIFFERENCE_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_a_slow_rise_nor_one_bad_run_counts_as_level() {
        assert!(is_level(&[20.0, 60.0, 101.0, 98.0, 97.0, 104.0]));
        assert!(!is_level(&[20.0, 40.0, 60.0, 80.0, 100.0, 70.0]));
        assert!(!is_level(&(100..115).map(f64::from).collect::<Vec<_>>()));
    }

    #[test]
    fn rounds_kept_rising_only_if_each_was_faster() {
        assert!(kept_rising(&[114.0, 160.0, 176.0]));
        assert!(!kept_rising(&[114.0, 176.0, 160.0]));
        assert!(!kept_rising(&[114.0, 160.0]));
    }
}
