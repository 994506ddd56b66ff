//! Counts and latencies.
//!
//! Invariant: each message is one sample, and its latency counts from the time at which it was due.
//! That time never depends on the broker, so a stall cannot hide the messages that it has delayed.

use hdrhistogram::Histogram;

/// A time in nanoseconds since the start of the run, or a length of time.
pub type Nanos = u64;
/// One millisecond.
pub const MILLISECOND: Nanos = 1_000_000;
/// One second.
pub const SECOND: Nanos = 1000 * MILLISECOND;
/// A time that no run reaches. Adding a timeout to it does not overflow.
pub const NEVER: Nanos = Nanos::MAX / 2;

/// Converts seconds.
pub fn nanos(seconds: f64) -> Nanos {
    (seconds * SECOND as f64) as Nanos
}

/// An empty histogram of nanoseconds, which is exact to 3 digits or half a microsecond.
pub fn histogram() -> Histogram<u64> {
    let mut histogram = Histogram::new_with_bounds(1000, MILLISECOND, 3).expect("valid bounds");
    histogram.auto(true);
    histogram
}

/// When the messages of a batch were due.
#[derive(Clone, Debug)]
pub struct DueTimes {
    /// The time of the first messages.
    pub first: Nanos,
    /// How many messages were due at `first`.
    at_once: u64,
    /// The time of each further message.
    later: Vec<Nanos>,
}

impl DueTimes {
    /// `count` messages that were all due at `first`.
    pub fn at(first: Nanos, count: u64) -> DueTimes {
        DueTimes { first, at_once: count, later: Vec::new() }
    }

    /// Adds a message.
    pub fn push(&mut self, due: Nanos) {
        if due == self.first { self.at_once += 1 } else { self.later.push(due) }
    }

    /// The number of messages.
    pub fn count(&self) -> u64 {
        self.at_once + self.later.len() as u64
    }
}

/// The counts and latencies of one kind of work.
#[derive(Clone, Debug)]
pub struct TrafficMeter {
    /// The messages that were acknowledged or read.
    pub messages: u64,
    /// The bytes of their batches, after compression.
    pub bytes: u64,
    /// The number of their batches.
    pub batches: u64,
    /// The requests that were answered.
    pub requests: u64,
    /// The latencies, which include those of messages that were given up.
    pub latencies: Histogram<u64>,
}

impl Default for TrafficMeter {
    fn default() -> TrafficMeter {
        TrafficMeter { messages: 0, bytes: 0, batches: 0, requests: 0, latencies: histogram() }
    }
}

impl TrafficMeter {
    /// Counts a batch of `bytes` that has arrived at the time `now`.
    pub fn arrived(&mut self, now: Nanos, due: &DueTimes, bytes: u64) {
        self.messages += due.count();
        self.bytes += bytes;
        self.batches += 1;
        self.waited(now, due);
    }

    /// Records how long messages have waited until `now`, without counting them as arrived.
    pub fn waited(&mut self, now: Nanos, due: &DueTimes) {
        let mut record = |due: Nanos, count| {
            self.latencies.record_n(now.saturating_sub(due), count).expect("the histogram grows");
        };
        record(due.first, due.at_once);
        for due in &due.later {
            record(*due, 1);
        }
    }

    fn add(&mut self, other: &TrafficMeter) {
        self.messages += other.messages;
        self.bytes += other.bytes;
        self.batches += other.batches;
        self.requests += other.requests;
        self.latencies.add(&other.latencies).expect("the histogram grows");
    }
}

/// Everything that was measured in one second, or the sum of several seconds.
#[derive(Clone, Debug, Default)]
pub struct IntervalStats {
    /// From the time at which a message was due until its acknowledgement.
    pub produce: TrafficMeter,
    /// From the time at which a message was due until a group has read it, once for each group.
    pub end_to_end: TrafficMeter,
    /// From sending a fetch until its response, once for each message in it.
    pub fetch: TrafficMeter,
    /// From sending EndTxn until the transaction is committed.
    pub commit: TrafficMeter,
    /// From the time at which a message was due until the generator itself got round to it.
    pub own_delay: TrafficMeter,
    /// The number of errors of any kind.
    pub errors: u64,
}

impl IntervalStats {
    /// Adds another worker's second, or a later one.
    pub fn add(&mut self, other: &IntervalStats) {
        self.produce.add(&other.produce);
        self.end_to_end.add(&other.end_to_end);
        self.fetch.add(&other.fetch);
        self.commit.add(&other.commit);
        self.own_delay.add(&other.own_delay);
        self.errors += other.errors;
    }
}
