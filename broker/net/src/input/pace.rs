//! Tells the requests that arrive slowly from those that will soon be complete.
//!
//! A request is *late* once it falls behind a schedule that would complete it within
//! [`START_DELAY`] and [`TRANSFER_TIME`]. The schedule begins anew after each pause, because the
//! client is not to blame for that.

use std::time::{Duration, Instant};

/// The schedule demands nothing for this long. That covers TCP's slow start over an ocean. With
/// more, slow clients would take more memory before they are noticed.
const START_DELAY: Duration = Duration::from_millis(250);
/// The schedule then demands the whole request within this time, at an even rate.
const TRANSFER_TIME: Duration = Duration::from_millis(500);

/// How a connection's request arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// Nothing has shown that it is slow.
    Fast,
    /// This request is late, or the one before it was.
    Slow,
    /// The request was already waiting when another one of its client turned out to be dead.
    Doubtful,
}

/// Watches the requests of one connection.
#[derive(Clone, Copy, Debug, Default)]
pub struct PaceMeter {
    /// When the running schedule began, and the bytes that the request lacked then.
    schedule: Option<(Instant, usize)>,
    is_late: bool,
    /// Without this, each request of a slow client would count as fast for a while.
    was_last_late: bool,
    is_doubtful: bool,
}

impl PaceMeter {
    /// Notes that the connection is receiving a request that lacks `missing` bytes.
    pub fn observe(&mut self, now: Instant, missing: usize) {
        let (began, missing_then) = *self.schedule.get_or_insert((now, missing));
        let due_share = (now - began).saturating_sub(START_DELAY).div_duration_f64(TRANSFER_TIME);
        let arrived = missing_then.saturating_sub(missing);
        self.is_late |= missing > 0 && (arrived as f64) < due_share * missing_then as f64;
    }

    /// The broker has paused the connection.
    pub fn pause(&mut self) {
        self.schedule = None;
    }

    /// Makes the request [`Pace::Doubtful`] until it is complete.
    pub fn doubt(&mut self) {
        self.is_doubtful = true;
    }

    /// The request is complete, and the next one begins.
    #[inline]
    pub fn end_request(&mut self) {
        *self = PaceMeter { was_last_late: self.is_late, ..PaceMeter::default() };
    }

    /// The pace of the request that is arriving.
    pub fn pace(&self) -> Pace {
        if self.is_doubtful {
            Pace::Doubtful
        } else if self.is_late || self.was_last_late {
            Pace::Slow
        } else {
            Pace::Fast
        }
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test needs one instant to count from")]
mod tests {
    use super::*;

    /// A meter that has seen these milliseconds and missing bytes.
    fn meter(start: Instant, observations: &[(u64, usize)]) -> PaceMeter {
        let mut meter = PaceMeter::default();
        for &(ms, missing) in observations {
            meter.observe(start + Duration::from_millis(ms), missing);
        }
        meter
    }

    #[test]
    fn a_request_is_slow_once_it_falls_behind_its_schedule() {
        for (observations, expected) in [
            (&[(0, 1000), (250, 1000)][..], Pace::Fast),
            (&[(0, 1000), (500, 400), (740, 10)], Pace::Fast),
            (&[(0, 1000), (500, 600)], Pace::Slow),
            (&[(0, 1000), (500, 600), (510, 1)], Pace::Slow),
            (&[(0, 1000), (1, 1), (800, 1)], Pace::Slow),
        ] {
            assert_eq!(meter(Instant::now(), observations).pace(), expected, "{observations:?}");
        }
    }

    #[test]
    fn a_pause_is_not_the_fault_of_the_client() {
        let start = Instant::now();
        let mut meter = meter(start, &[(0, 1000)]);
        meter.pause();
        meter.observe(start + Duration::from_secs(60), 1000);
        assert_eq!(meter.pace(), Pace::Fast);
    }

    #[test]
    fn a_slow_client_counts_as_fast_again_after_one_request_in_time() {
        let mut meter = meter(Instant::now(), &[(0, 1000), (900, 1000)]);
        meter.end_request();
        assert_eq!(meter.pace(), Pace::Slow);
        meter.end_request();
        assert_eq!(meter.pace(), Pace::Fast);
    }
}
