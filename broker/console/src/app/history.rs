//! The last hour of this node's rates and latencies.
//!
//! The charts have to be there when someone first opens the page, so the samples are taken while
//! nobody looks. For one sample, each shard copies about 1 KiB of sums that it keeps anyway.

use std::collections::VecDeque;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use ringlog_metrics::clocks::Clocks;
use ringlog_metrics::histogram::BOUNDS;
use ringlog_metrics::{Histogram, ShardQuery, ShardTotals};
use ringlog_shard::{ShardId, ShardSender};
use serde_json::{Value, json};

/// The most samples: one hour, at one sample in 5 seconds. They take about 450 KiB.
const SAMPLES_MAX: usize = 720;
/// How often, and how many times, the sampler looks for the shards' answers.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);
const LOOKS_MAX: usize = 20;
/// The names of [`ShardTotals::latencies`].
const LATENCIES: [&str; 3] = ["produce", "fetch", "disk"];

/// The number of durations in each bucket of a [`Histogram`].
type Counts = [u32; BOUNDS + 1];

/// What has happened between two readings of the shards.
pub(super) struct MetricsSample {
    at_ms: i64,
    /// Messages in, bytes in and bytes out, per second.
    rates: [f64; 3],
    latencies: [Counts; 3],
    /// The state of each shard. Only the newest sample keeps it.
    shards: Vec<Value>,
}

/// Reads the shards, and remembers the last reading.
#[derive(Default)]
pub(super) struct MetricsSampler(Option<(Instant, Vec<ShardTotals>)>);

impl MetricsSampler {
    /// There is no sample at the first call, or if a shard does not answer within a second.
    pub async fn sample(
        &mut self,
        remote: &ShardSender<ShardQuery>,
        clocks: Clocks,
    ) -> Option<MetricsSample> {
        let (to, responses) = channel();
        let now = (clocks.now)();
        for shard in ShardId::all(remote.shards()) {
            remote.post(shard, ShardQuery::Totals(to.clone()));
        }
        let mut new = Vec::new();
        for _ in 0..LOOKS_MAX {
            tokio::time::sleep(LOOK_INTERVAL).await;
            new.extend(responses.try_iter());
            if new.len() == remote.shards() {
                new.sort_by_key(|it: &ShardTotals| it.shard);
                let (before, old) = self.0.replace((now, new.clone()))?;
                return Some(MetricsSample::between(&old, &new, now - before, (clocks.wall_ms)()));
            }
        }
        None
    }
}

impl MetricsSample {
    fn between(
        old: &[ShardTotals],
        new: &[ShardTotals],
        elapsed: Duration,
        at_ms: i64,
    ) -> MetricsSample {
        let seconds = elapsed.as_secs_f64().max(0.001);
        let latencies = [[0; BOUNDS + 1]; 3];
        let mut sample = MetricsSample { at_ms, rates: [0.0; 3], latencies, shards: Vec::new() };
        for (old, new) in old.iter().zip(new) {
            let [before, after] =
                [old.traffic, new.traffic].map(|it| [it.messages_in, it.bytes_in, it.bytes_out]);
            let rates = [0, 1, 2].map(|at| after[at].saturating_sub(before[at]) as f64 / seconds);
            for (sum, rate) in sample.rates.iter_mut().zip(rates) {
                *sum += rate;
            }
            for (kind, sums) in sample.latencies.iter_mut().enumerate() {
                let counts = old.latencies[kind].counts().iter().zip(new.latencies[kind].counts());
                for (sum, (before, after)) in sums.iter_mut().zip(counts) {
                    *sum = sum.saturating_add(after.saturating_sub(*before) as u32);
                }
            }
            sample.shards.push(json!({
                "cpu": new.cpu.saturating_sub(old.cpu).as_secs_f64() / seconds,
                "messages_in": rates[0],
                "bytes_in": rates[1],
                "connections": new.connections,
                "busiest": Value::from_iter(new.load.partitions.iter().map(|it| {
                    let share = it.work as f64 / new.load.work.max(1) as f64;
                    json!({ "name": it.name, "share": share })
                })),
                "memory_used": new.memory_used,
                "memory_budget": new.memory_budget,
            }));
        }
        sample
    }
}

/// The duration in microseconds below which `share` of the durations lie, if there are any. Within
/// a bucket, the durations are taken to be evenly spread.
fn percentile(counts: &Counts, share: f64) -> Option<u64> {
    let mut left = share * counts.iter().map(|count| f64::from(*count)).sum::<f64>();
    for (index, count) in counts.iter().enumerate().filter(|(_, count)| **count > 0) {
        let count = f64::from(*count);
        if left <= count {
            let low = index.checked_sub(1).map_or(0, Histogram::bound_micros);
            let width = Histogram::bound_micros(index) - low;
            return Some(low + (width as f64 * left / count) as u64);
        }
        left -= count;
    }
    None
}

#[derive(Default)]
pub(super) struct MetricsHistory(VecDeque<MetricsSample>);

impl MetricsHistory {
    pub fn push(&mut self, sample: MetricsSample) {
        if let Some(last) = self.0.back_mut() {
            last.shards = Vec::new();
        }
        if self.0.len() == SAMPLES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(sample);
    }

    /// The samples from `since_ms` on, as one column for each curve. Latencies are in microseconds.
    pub fn since(&self, since_ms: i64) -> Value {
        let samples: Vec<_> = self.0.iter().filter(|it| it.at_ms >= since_ms).collect();
        let column = |of: &dyn Fn(&MetricsSample) -> Value| {
            Value::from_iter(samples.iter().map(|it| of(it)))
        };
        let rate = |at: usize| column(&|it| ((it.rates[at] * 10.0).round() / 10.0).into());
        let mut columns = json!({
            "at_ms": column(&|it| it.at_ms.into()),
            "messages_in": rate(0),
            "bytes_in": rate(1),
            "bytes_out": rate(2),
            "bounds": Value::from_iter((0..=BOUNDS).map(Histogram::bound_micros)),
            "shards": self.0.back().map_or(&[][..], |it| &it.shards),
        });
        for (kind, name) in LATENCIES.into_iter().enumerate() {
            let curve = |share| column(&|it| percentile(&it.latencies[kind], share).into());
            let sum =
                |at: usize| samples.iter().map(|it| u64::from(it.latencies[kind][at])).sum::<u64>();
            let counts = Value::from_iter((0..=BOUNDS).map(sum));
            columns[name] = json!({
                "p50": curve(0.5), "p99": curve(0.99), "p999": curve(0.999), "counts": counts,
            });
        }
        columns
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_has_only_what_happened_between_two_readings() {
        let mut old = ShardTotals::default();
        old.traffic.messages_in = 1000;
        old.latencies[0].record(Duration::from_secs(9));
        let mut new = old.clone();
        new.traffic.messages_in += 50;
        for _ in 0..100 {
            new.latencies[0].record(Duration::from_micros(1000));
        }
        let mut history = MetricsHistory::default();
        let [old, new] = [old, new].map(|it| vec![it; 2]);
        for at_ms in 0..2 * SAMPLES_MAX as i64 {
            history.push(MetricsSample::between(&old, &new, Duration::from_secs(5), at_ms));
        }
        let columns = history.since(0);
        assert_eq!(columns["at_ms"][0], SAMPLES_MAX);
        assert_eq!(columns["messages_in"][0], 20.0);
        // The bucket of 1,000 µs reaches from 768 to 1,024 µs.
        assert_eq!(columns["produce"]["p50"][0], 896);
        assert_eq!(columns["produce"]["p999"][0], 1023);
        assert_eq!(columns["fetch"]["p50"][0], Value::Null);
    }
}
