//! Counts and latencies of one engine, with the warm-up kept apart.
//!
//! Invariant: `total` counts everything; the measured figures count what was answered after
//! `begin` was called.

use std::sync::mpsc::Sender;
use std::time::{Duration, Instant, SystemTime};

use hdrhistogram::Histogram;
use serde::Serialize;

use crate::report::Latency;

/// The highest latency that can be recorded. Higher latencies are clamped to it.
pub const LATENCY_MAX: Duration = Duration::from_secs(3600);

const SECOND: Duration = Duration::from_secs(1);

/// An empty histogram of nanoseconds up to `LATENCY_MAX`, with 3 significant digits.
pub fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_MAX.as_nanos() as u64, 3)
        .expect("the bounds are constants that fit")
}

/// What was counted during one stretch of time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Count {
    /// Messages answered.
    pub messages: u64,
    /// Requests answered.
    pub requests: u64,
    /// Bytes of record batches in them.
    pub bytes: u64,
}

impl Count {
    fn add(&mut self, messages: u64, bytes: u64) {
        self.messages += messages;
        self.requests += 1;
        self.bytes += bytes;
    }

    fn plus(self, other: Count) -> Count {
        Count {
            messages: self.messages + other.messages,
            requests: self.requests + other.requests,
            bytes: self.bytes + other.bytes,
        }
    }
}

/// What was counted during about one second.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Second {
    /// The interval's end, in seconds since measuring began (or since the start, during the
    /// warm-up).
    pub t: f64,
    /// The interval's length in seconds. The last interval of a run is shorter than 1 second.
    pub seconds: f64,
    /// Messages answered.
    pub messages: u64,
    /// Bytes of record batches in them.
    pub bytes: u64,
    /// The median latency, in microseconds.
    pub p50_us: f64,
    /// The 99th percentile of latency, in microseconds.
    pub p99_us: f64,
    /// The 99.9th percentile of latency, in microseconds.
    pub p999_us: f64,
    /// The highest latency, in microseconds.
    pub max_us: f64,
    /// Errors of any kind.
    pub errors: u64,
}

/// The intended send time of a request, or the evenly spaced intended send times of its messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Intended {
    /// The first send time.
    pub first: Instant,
    /// The interval between send times.
    pub step: Duration,
    /// The number of send times. Each gives one latency sample.
    pub count: u32,
}

impl Intended {
    /// A single send time for a whole request, however many messages it holds.
    pub fn at(first: Instant) -> Intended {
        Intended { first, step: Duration::ZERO, count: 1 }
    }

    /// The intended send times of the `count` messages that start at `index`.
    pub fn part(&self, index: u32, count: u32) -> Intended {
        if self.count == 1 {
            return *self;
        }
        Intended { first: self.of(index), count, ..*self }
    }

    /// The intended send time of message `index`.
    pub fn of(&self, index: u32) -> Instant {
        self.first + self.step * index.min(self.count - 1)
    }
}

/// The place of a second in a run. The warm-up's seconds sort before the measured ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// Whether the warm-up is over.
    pub is_measured: bool,
    /// How many seconds of the warm-up, or of the measurement, came before.
    pub number: u64,
}

/// A second that a meter has closed, with all its latencies.
#[derive(Clone, Debug)]
pub struct Closed {
    /// The kind of latency.
    pub tag: &'static str,
    /// Which second this is.
    pub position: Position,
    /// When the second began.
    pub opened: Instant,
    /// How long the second lasted.
    pub length: Duration,
    /// Whether the end of the run cut the second short.
    pub is_last: bool,
    /// The latencies, in nanoseconds.
    pub latencies: Histogram<u64>,
    /// The time from the beginning of the warm-up, or of the measurement, to the second's end.
    end: Duration,
    count: Count,
    errors: u64,
}

impl Closed {
    /// Adds the same second of another worker.
    pub fn plus(mut self, other: Closed) -> Closed {
        self.latencies.add(&other.latencies).expect("both have the same bounds");
        Closed {
            opened: self.opened.min(other.opened),
            length: self.length.max(other.length),
            is_last: self.is_last && other.is_last,
            end: self.end.max(other.end),
            count: self.count.plus(other.count),
            errors: self.errors + other.errors,
            ..self
        }
    }

    /// The second's figures, for reports.
    pub fn second(&self) -> Second {
        let at = |quantile: f64| self.latencies.value_at_quantile(quantile) as f64 / 1e3;
        Second {
            t: self.end.as_secs_f64(),
            seconds: self.length.as_secs_f64(),
            messages: self.count.messages,
            bytes: self.count.bytes,
            p50_us: at(0.5),
            p99_us: at(0.99),
            p999_us: at(0.999),
            max_us: self.latencies.max() as f64 / 1e3,
            errors: self.errors,
        }
    }
}

/// Where a meter sends its seconds.
#[derive(Clone, Debug)]
pub struct Track {
    /// The kind of latency, without commas and spaces.
    pub tag: &'static str,
    /// The number of the meter's worker.
    pub worker: usize,
    /// The queue of the run's collector.
    pub collector: Sender<(usize, Option<Closed>)>,
}

/// Counts and latencies. Latencies go into a histogram for the current second, which is added to
/// the run's histogram when that second ends.
#[derive(Debug)]
pub struct Meter {
    /// The counts since the first request, including the warm-up.
    pub total: Count,
    /// What was answered since `begin`.
    pub measured: Count,
    /// Where the closed seconds go.
    pub track: Option<Track>,
    begun: Option<Instant>,
    /// The CPU time that was used before the measurement began, in seconds.
    cpu_seconds_before: f64,
    last: Option<Instant>,
    latencies: Histogram<u64>,
    open: Histogram<u64>,
    open_count: Count,
    opened: Instant,
    started: Instant,
    errors: u64,
    position: Position,
}

impl Default for Meter {
    fn default() -> Meter {
        let now = Instant::now();
        Meter {
            total: Count::default(),
            measured: Count::default(),
            track: None,
            begun: None,
            cpu_seconds_before: 0.0,
            last: None,
            latencies: histogram(),
            open: histogram(),
            open_count: Count::default(),
            opened: now,
            started: now,
            errors: 0,
            position: Position::default(),
        }
    }
}

impl Meter {
    /// The warm-up is over: what is answered from now on is measured.
    pub fn begin(&mut self, now: Instant) {
        self.begun = Some(now);
        self.cpu_seconds_before = cpu_seconds();
        self.measured = Count::default();
        self.position = Position { is_measured: true, number: 0 };
        self.open.reset();
        self.open_count = Count::default();
        self.opened = now;
    }

    /// Whether the warm-up is over.
    pub fn is_measuring(&self) -> bool {
        self.begun.is_some()
    }

    /// One request was answered.
    pub fn answered(&mut self, now: Instant, intended: &Intended, messages: u64, bytes: u64) {
        self.count(now, messages, bytes);
        for index in 0..intended.count {
            self.open.saturating_record(nanos(now, intended.of(index)));
        }
    }

    /// Records the arrival of one batch, with one latency sample per message.
    pub fn arrived(&mut self, now: Instant, intended: &Intended, messages: u64, bytes: u64) {
        self.count(now, messages, bytes);
        if intended.count == 1 {
            self.open.saturating_record_n(nanos(now, intended.first), messages);
            return;
        }
        for index in 0..intended.count {
            self.open.saturating_record(nanos(now, intended.of(index)));
        }
    }

    /// Records a request that is unanswered at the end of the run, with its latency so far.
    pub fn unanswered(&mut self, now: Instant, intended: &Intended) {
        for index in 0..intended.count {
            self.open.saturating_record(nanos(now, intended.of(index)));
        }
        if self.begun.is_some() {
            self.last = Some(now);
        }
    }

    fn count(&mut self, now: Instant, messages: u64, bytes: u64) {
        self.total.add(messages, bytes);
        self.open_count.add(messages, bytes);
        if self.begun.is_some() {
            self.measured.add(messages, bytes);
            self.last = Some(now);
        }
    }

    /// Closes the current second if it is over. `errors` is the total number of errors so far.
    pub fn tick(&mut self, now: Instant, errors: u64) {
        if now.saturating_duration_since(self.opened) >= SECOND {
            self.close(now, errors);
        }
    }

    /// Ends the second that is open, if anything was counted in it.
    pub fn end(&mut self, now: Instant, errors: u64) {
        if !self.open.is_empty() || self.open_count != Count::default() || errors > self.errors {
            self.close(now, errors);
        }
    }

    fn close(&mut self, now: Instant, errors: u64) {
        if self.begun.is_some() {
            self.latencies.add(&self.open).expect("both have the same bounds");
        }
        if let Some(Track { tag, worker, collector }) = &self.track {
            let length = now.saturating_duration_since(self.opened);
            let since = self.begun.unwrap_or(self.started);
            let closed = Closed {
                tag,
                position: self.position,
                opened: self.opened,
                length,
                is_last: length < SECOND,
                latencies: self.open.clone(),
                end: now.saturating_duration_since(since),
                count: self.open_count,
                errors: errors.saturating_sub(self.errors),
            };
            // The collector outlives the workers.
            let _ = collector.send((*worker, Some(closed)));
        }
        self.position.number += 1;
        self.open.reset();
        self.open_count = Count::default();
        (self.opened, self.errors) = (now, errors);
    }

    /// Seconds from `begin` to the last response, or to the run's end if a request is unanswered.
    pub fn seconds(&self) -> f64 {
        match (self.begun, self.last) {
            (Some(begun), Some(last)) => (last - begun).as_secs_f64(),
            _ => 0.0,
        }
    }

    /// CPU seconds that this thread has used since `begin`.
    pub fn cpu_seconds(&self) -> f64 {
        self.begun.map_or(0.0, |_| cpu_seconds() - self.cpu_seconds_before)
    }

    /// The measured latencies of the seconds that have ended.
    pub fn latency(&self) -> Option<Latency> {
        (!self.latencies.is_empty()).then(|| Latency::of(&self.latencies))
    }
}

fn nanos(now: Instant, since: Instant) -> u64 {
    now.saturating_duration_since(since).as_nanos() as u64
}

/// A clock that never goes back and whose readings other processes can compare with theirs.
#[derive(Clone, Copy, Debug)]
pub struct WallClock {
    at: Instant,
    unix: Duration,
}

impl WallClock {
    /// A clock that starts at the current wall clock time and then follows the monotonic clock.
    pub fn start() -> WallClock {
        let unix = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        WallClock { at: Instant::now(), unix }
    }

    /// Nanoseconds since the Unix epoch at `now`.
    pub fn nanos(&self, now: Instant) -> u64 {
        (self.unix + now.saturating_duration_since(self.at)).as_nanos() as u64
    }
}

/// The CPU seconds that this thread has used, read from `/proc`.
fn cpu_seconds() -> f64 {
    std::fs::read_to_string("/proc/thread-self/schedstat")
        .ok()
        .and_then(|text| text.split_whitespace().next()?.parse::<u64>().ok())
        .map_or(0.0, |nanos| nanos as f64 / 1e9)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warm_up_is_not_measured() {
        let start = Instant::now();
        let after = |millis| start + Duration::from_millis(millis);
        let mut meter = Meter::default();
        let at = |millis| Intended::at(after(millis));
        meter.answered(after(1_000), &at(0), 10, 1_000);
        meter.begin(after(1_000));
        meter.answered(after(1_010), &at(1_008), 10, 1_000);
        meter.answered(after(1_500), &at(1_498), 10, 1_000);
        meter.end(after(1_500), 0);
        assert_eq!(meter.total, Count { messages: 30, requests: 3, bytes: 3_000 });
        assert_eq!(meter.measured, Count { messages: 20, requests: 2, bytes: 2_000 });
        assert_eq!(meter.seconds(), 0.5);
        let latency = meter.latency().unwrap();
        assert_eq!(latency.count, 2);
        assert!((latency.max_us - 2_000.0).abs() < 20.0, "{latency:?}");
    }

    #[test]
    fn seconds_add_up_to_the_run() {
        let start = Instant::now();
        let after = |millis| start + Duration::from_millis(millis);
        let (collector, closed) = std::sync::mpsc::channel::<(usize, Option<Closed>)>();
        let closed = || closed.try_iter().filter_map(|it| it.1).map(|it| it.second());
        let track = Some(Track { tag: "produce", worker: 0, collector });
        let mut meter = Meter { track, ..Meter::default() };
        meter.answered(after(500), &Intended::at(start), 7, 70);
        meter.begin(after(1_000));
        meter.answered(after(1_100), &Intended::at(after(1_090)), 1, 10);
        meter.tick(after(1_999), 0);
        assert!(closed().next().is_none());
        meter.tick(after(2_000), 2);
        meter.answered(after(2_500), &Intended::at(after(2_400)), 2, 20);
        meter.end(after(2_500), 3);
        let seconds: Vec<_> = closed().collect();
        let of = |second: &Second| (second.t, second.seconds, second.messages, second.errors);
        assert_eq!(of(&seconds[0]), (1.0, 1.0, 1, 2));
        assert_eq!(of(&seconds[1]), (1.5, 0.5, 2, 1));
        assert!((seconds[1].max_us - 100_000.0).abs() < 100.0, "{:?}", seconds[1]);
        assert_eq!(seconds.len(), 2);
        assert_eq!(meter.latency().unwrap().count, 2);
        // Nothing has happened since: nothing more to end.
        meter.end(after(2_600), 3);
        assert!(closed().next().is_none());
    }

    #[test]
    fn each_message_of_a_spread_counts_from_its_own_time() {
        let start = Instant::now();
        let mut meter = Meter::default();
        meter.begin(start);
        let spread = Intended { first: start, step: Duration::from_millis(10), count: 10 };
        assert_eq!(spread.of(9), start + Duration::from_millis(90));
        assert_eq!(spread.of(99), start + Duration::from_millis(90));
        meter.answered(start + Duration::from_millis(100), &spread, 10, 100);
        meter.end(start + Duration::from_millis(100), 0);
        let latency = meter.latency().unwrap();
        assert_eq!((latency.count, meter.measured.requests), (10, 1));
        assert!((latency.max_us - 100_000.0).abs() < 100.0, "{latency:?}");
        assert!((latency.p50_us - 50_000.0).abs() < 100.0, "{latency:?}");
    }
}
