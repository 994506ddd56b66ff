//! The token bucket that measures the use of one quota.
//!
//! The bucket stores a single time: when it will be full again. Each use moves that time forward
//! by as long as the quota needs to grant it. A client is over its quota while that time is further
//! away than the burst. For a client that has been quiet, this gives the throttle times of Kafka's
//! sampled windows: 400 kB at 10 kB/s take 40 s, so the client is throttled for 30 s.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};

use super::entity::QuotaType;
use crate::broker_config;
use crate::config_value::trim;

const NS_PER_MS: i64 = 1_000_000;

/// A use adds nothing to a wait of more than this many milliseconds, and of more than
/// [`DEBT_USES_MAX`] such uses. The first request of a connection is always served, so a client
/// that keeps reconnecting could otherwise run up hours of waiting for all who share its quota.
const DEBT_MS_MAX: i64 = 300_000;
const DEBT_USES_MAX: i64 = 100;

/// How much of a quota a client may save up, derived from Kafka's settings for sampled windows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaWindow {
    /// The length of one sample, in milliseconds.
    pub sample_ms: i64,
    /// How many milliseconds' worth of the quota pass at once.
    pub burst_ms: i64,
}

impl QuotaWindow {
    /// The window of a broker's quotas, from its static settings. Kafka measures over all samples
    /// but the current one, so the default is 10 s.
    pub fn of_broker(statics: &BTreeMap<String, String>) -> QuotaWindow {
        let (samples, sample_ms) = samples(statics, "quota.window");
        QuotaWindow { sample_ms, burst_ms: (samples - 1).saturating_mul(sample_ms) }
    }

    /// The window of `controller_mutation_rate`. Kafka uses a token bucket of all samples there, so
    /// the default is 11 s.
    pub fn of_controller(statics: &BTreeMap<String, String>) -> QuotaWindow {
        let (samples, sample_ms) = samples(statics, "controller.quota.window");
        QuotaWindow { sample_ms, burst_ms: samples.saturating_mul(sample_ms) }
    }
}

/// The number of samples and the milliseconds of each, from the settings that begin with `prefix`.
fn samples(statics: &BTreeMap<String, String>, prefix: &str) -> (i64, i64) {
    let number = |name: String| -> i64 {
        let default = || broker_config::find(&name)?.default;
        let text = statics.get(&name).map(String::as_str).or_else(default);
        text.and_then(|text| trim(text).parse().ok()).expect("the setting was checked at the start")
    };
    (number(format!("{prefix}.num")), number(format!("{prefix}.size.seconds")) * 1000)
}

/// The use of one quota by the clients that share it. Times are milliseconds of the steady clock.
#[derive(Debug)]
pub struct TokenBucket {
    /// When the bucket will be full again, in nanoseconds.
    full_at_ns: AtomicI64,
    /// The nanoseconds in which the quota grants one unit.
    unit_ns: f64,
    window: QuotaWindow,
    /// The most nanoseconds by which `full_at_ns` may be ahead of the clock.
    ahead_ns_max: i64,
}

impl TokenBucket {
    /// A full bucket for a quota of `value`, which is greater than 0. The units of use are bytes,
    /// nanoseconds of request time, partitions or connections.
    pub fn new(quota: QuotaType, value: f64, window: QuotaWindow) -> TokenBucket {
        let (unit_ns, ahead_ns_max) = match quota {
            // Throttling for request time is short, so it cannot hold back every client. The
            // excess is forgotten after one window, as in Kafka, or it could grow for ever.
            QuotaType::Request => {
                let ahead_ms = window.burst_ms.saturating_mul(2).saturating_add(window.sample_ms);
                (100.0 / value, ahead_ms.saturating_mul(NS_PER_MS))
            }
            _ => (1e9 / value, i64::MAX),
        };
        TokenBucket { full_at_ns: AtomicI64::new(0), unit_ns, window, ahead_ns_max }
    }

    /// The window with which the bucket was made.
    pub fn window(&self) -> QuotaWindow {
        self.window
    }

    /// Records the use of `units`. Returns the milliseconds for which the client must now wait.
    pub fn record(&self, now_ms: i64, units: u64) -> i64 {
        self.record_within(now_ms, units, i64::MAX).unwrap_or(i64::MAX)
    }

    /// Like [`TokenBucket::record`], but records nothing and returns `None` if the client would
    /// have to wait for more than `wait_ms_max`.
    pub fn record_within(&self, now_ms: i64, units: u64, wait_ms_max: i64) -> Option<i64> {
        let now_ns = now_ms.saturating_mul(NS_PER_MS);
        let cost_ns = (units as f64 * self.unit_ns) as i64;
        let latest_ns = now_ns.saturating_add(self.ahead_ns_max);
        let debt_ms_max = DEBT_MS_MAX.max((cost_ns / NS_PER_MS).saturating_mul(DEBT_USES_MAX));
        let mut wait_ms = 0;
        let update = |full_at_ns: i64| {
            let is_capped = self.excess_ms(now_ms, full_at_ns) > debt_ms_max;
            let added_ns = if is_capped { 0 } else { cost_ns };
            let next_ns = full_at_ns.max(now_ns).saturating_add(added_ns).min(latest_ns);
            wait_ms = self.excess_ms(now_ms, next_ns).max(0);
            (wait_ms <= wait_ms_max).then_some(next_ns)
        };
        self.full_at_ns.try_update(Ordering::Relaxed, Ordering::Relaxed, update).ok()?;
        Some(wait_ms)
    }

    /// The milliseconds until the clients are within their quota again, or 0 if they are.
    pub fn wait_ms(&self, now_ms: i64) -> i64 {
        self.excess_ms(now_ms, self.full_at_ns.load(Ordering::Relaxed)).max(0)
    }

    /// The units that are left in the bucket, but at least those of one sample.
    pub fn grant(&self, now_ms: i64) -> u64 {
        let left_ms = -self.excess_ms(now_ms, self.full_at_ns.load(Ordering::Relaxed));
        (left_ms.max(self.window.sample_ms) as f64 * NS_PER_MS as f64 / self.unit_ns) as u64
    }

    /// Whether the bucket equals a new one.
    pub fn is_full(&self, now_ms: i64) -> bool {
        self.full_at_ns.load(Ordering::Relaxed) / NS_PER_MS <= now_ms
    }

    /// By how many milliseconds the use exceeds the burst. It is negative while tokens are left.
    fn excess_ms(&self, now_ms: i64, full_at_ns: i64) -> i64 {
        (full_at_ns / NS_PER_MS - now_ms).max(0) - self.window.burst_ms
    }
}
