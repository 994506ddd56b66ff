//! Counts the panics that were contained in a coordinator or a share partition.

use crate::text::PrometheusText;

/// For how many milliseconds `/health` reports an internal error. This is longer than the pause
/// before a failed part is loaded again, so an error that keeps coming back is always reported.
const RECENT_MS: i64 = 60_000;

/// The internal errors of one shard.
#[derive(Clone, Copy, Debug, Default)]
pub struct InternalErrors {
    /// How many there have been since the start.
    pub count: u64,
    /// The time of the last one on the steady clock, in milliseconds.
    last_ms: Option<i64>,
}

impl InternalErrors {
    /// Counts an error.
    pub fn add(&mut self, now_ms: i64) {
        self.count += 1;
        self.last_ms = Some(now_ms);
    }

    /// Whether `/health` still reports the last error.
    pub fn is_recent(&self, now_ms: i64) -> bool {
        self.last_ms.is_some_and(|at| now_ms - at < RECENT_MS)
    }
}

/// Writes the sum of the shards' counts.
pub(crate) fn report(text: &mut PrometheusText, counts: impl Iterator<Item = u64>) {
    let help = "Failures of a coordinator or a share partition because of a defect in Ringlog.";
    text.counter("ringlog_internal_errors_total", help, counts.sum::<u64>());
}
