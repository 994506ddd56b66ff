//! Counts and logs the panics that a node has survived.

use std::time::{Duration, Instant};

use ringlog_shard::panics::CaughtPanic;

use crate::text::PrometheusText;

/// For how long `/health` reports an internal error. This is longer than the pause before a failed
/// part is loaded again, so an error that keeps coming back is always reported.
const RECENT: Duration = Duration::from_secs(60);
/// The shortest time between two lines about requests, because a client can repeat its request.
const LINE_INTERVAL: Duration = Duration::from_secs(1);

/// The internal errors of all threads of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InternalErrors {
    /// How many there have been since the start.
    pub count: u64,
    /// The time of the last one, until [`InternalErrors::expire`] forgets it.
    last_at: Option<Instant>,
    /// When the last line about a request was written.
    logged_at: Option<Instant>,
}

impl InternalErrors {
    /// Counts an error that the caller logs.
    pub fn add(&mut self, now: Instant) {
        self.count += 1;
        self.last_at = Some(now);
    }

    /// Counts and logs a panic in the code that answers a request of the API with this name.
    pub fn add_request(&mut self, now: Instant, api: &str, panic: &CaughtPanic) {
        self.add(now);
        if self.logged_at.is_none_or(|logged_at| now >= logged_at + LINE_INTERVAL) {
            self.logged_at = Some(now);
            let why = format!("{:.1000}", panic.message);
            tracing::error!(api, why, "internal error in a request. Please report this");
        }
    }

    /// Forgets the last error if `/health` has reported it for long enough.
    pub fn expire(&mut self, now: Instant) {
        self.last_at.take_if(|last_at| now >= *last_at + RECENT);
    }

    /// Whether `/health` still reports the last error.
    pub fn is_recent(&self) -> bool {
        self.last_at.is_some()
    }
}

/// Writes the metric.
pub(crate) fn report(text: &mut PrometheusText, errors: &InternalErrors) {
    let help = "Failures of a request, a coordinator or a share partition because of a defect in \
                Ringlog.";
    text.counter("ringlog_internal_errors_total", help, errors.count);
}
