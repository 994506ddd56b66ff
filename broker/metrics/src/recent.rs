//! The metrics that Kafka reports as rates, averages and quantiles of the recent past. Ringlog's
//! shards only count, so these are computed from the counters at earlier scrapes.
//!
//! Invariant: "recent" is the time since a scrape that lies at least [`SAMPLE_TIME`] back, or since
//! the start. With frequent scrapes that is 30 to 60 seconds, as in Kafka.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ringlog_wire::api;

use super::{Histogram, ShardSnapshot, connections};
use crate::quorum::QuorumMetrics;
use crate::snapshot::ListenerMetrics;
use crate::status::ProcessStatus;
use crate::text::{MetricKind, PrometheusText, SeriesNames};

/// The default of Kafka's `metrics.sample.window.ms`.
const SAMPLE_TIME: Duration = Duration::from_secs(30);
/// The quantiles of Kafka's histograms, with the labels that the exporter's rules give them.
const QUANTILES: [(&str, f64); 6] = [
    ("0.50", 0.5),
    ("0.75", 0.75),
    ("0.95", 0.95),
    ("0.98", 0.98),
    ("0.99", 0.99),
    ("0.999", 0.999),
];

/// The counters at one scrape.
#[derive(Clone, Default)]
struct CounterSample {
    latencies: BTreeMap<&'static str, Histogram>,
    listeners: BTreeMap<String, ListenerMetrics>,
    quorum: Option<QuorumMetrics>,
}

impl CounterSample {
    fn of(snapshots: &[ShardSnapshot], status: &ProcessStatus) -> CounterSample {
        let shards = || snapshots.iter().filter_map(|shard| shard.metrics.as_deref());
        let mut latencies = BTreeMap::new();
        for api in api::API_LIST {
            let mut sum = Histogram::default();
            for shard in shards() {
                sum.add(&shard.apis[api.key as usize].latency);
            }
            latencies.extend((sum.count() > 0).then_some((api.name, sum)));
        }
        let quorum = status.controller.as_ref().map(|it| it.metrics);
        CounterSample { latencies, listeners: connections::by_listener(shards()), quorum }
    }
}

/// The counters at two earlier scrapes, each with its time.
pub struct RecentSamples {
    older: (Instant, CounterSample),
    newer: (Instant, CounterSample),
    /// The time of the last scrape, and for how long the average shard was idle until then.
    idle: (Instant, Duration),
}

impl RecentSamples {
    /// The state at the start of the process, when all counters are 0.
    pub fn new(started: Instant) -> RecentSamples {
        RecentSamples {
            older: (started, CounterSample::default()),
            newer: (started, CounterSample::default()),
            idle: (started, Duration::ZERO),
        }
    }

    /// Renders these metrics for a scrape that has collected `snapshots` from all shards.
    pub fn page(
        &mut self,
        now: Instant,
        snapshots: &[ShardSnapshot],
        status: &ProcessStatus,
        names: SeriesNames,
    ) -> String {
        let sample = CounterSample::of(snapshots, status);
        if now >= self.newer.0 + SAMPLE_TIME {
            self.older = std::mem::replace(&mut self.newer, (now, sample.clone()));
        }
        let (since, before) = &self.older;
        let seconds = now.saturating_duration_since(*since).as_secs_f64().max(1.0);
        let rate = |now: u64, before: u64| now.saturating_sub(before) as f64 / seconds;
        let mut text = PrometheusText::new(names);
        latencies(&mut text, &sample, before);
        listeners(&mut text, &sample, before, rate);
        if let Some(quorum) = sample.quorum {
            metadata_log(&mut text, quorum, before.quorum.unwrap_or_default(), rate);
        }
        if !snapshots.is_empty() {
            self.idle_time(&mut text, now, snapshots);
        }
        crate::exporter_names::repeat(&mut text);
        text.finish()
    }

    /// A shard does the work of Kafka's network threads and of its request handlers.
    fn idle_time(&mut self, text: &mut PrometheusText, now: Instant, snapshots: &[ShardSnapshot]) {
        let percents = snapshots.iter().map(|it| f64::from((100 - it.load.busy_percent).max(0)));
        let idle = percents.sum::<f64>() / snapshots.len() as f64 / 100.0;
        let help = "The share of its time in which the average shard was recently idle, up to 1.";
        text.gauge("kafka_network_socketserver_networkprocessoravgidle_percent", help, idle);
        let (scraped_at, sum) = self.idle;
        self.idle = (now, sum + now.saturating_duration_since(scraped_at).mul_f64(idle));
        let name = "kafka_server_kafkarequesthandlerpool_requesthandleravgidlepercent_total";
        let help = "The nanoseconds in which the average shard was idle.";
        text.counter(name, help, self.idle.1.as_nanos());
    }
}

fn latencies(text: &mut PrometheusText, now: &CounterSample, before: &CounterSample) {
    const TOTAL: &str = "kafka_network_requestmetrics_totaltimems";
    let help = "Recent quantiles of the milliseconds from reading a request to answering it.";
    text.family(TOTAL, MetricKind::Untyped, help);
    let none = Histogram::default();
    for (request, histogram) in &now.latencies {
        let earlier = before.latencies.get(request).unwrap_or(&none);
        for (label, share) in QUANTILES {
            let labels = [("request", *request), ("quantile", label)];
            text.sample(&labels, histogram.quantile_ms(earlier, share));
        }
    }
    // Nearly all of that time is a wait for a disk, a replica or new records, which Kafka calls the
    // remote time.
    text.repeat(TOTAL, "kafka_network_requestmetrics_remotetimems");
}

fn listeners(
    text: &mut PrometheusText,
    now: &CounterSample,
    before: &CounterSample,
    rate: impl Fn(u64, u64) -> f64,
) {
    let mut family = |name, help, count: fn(&ListenerMetrics) -> u64| {
        text.family(name, MetricKind::Gauge, help);
        for (listener, metrics) in &now.listeners {
            let earlier = before.listeners.get(listener).map_or(0, count);
            text.sample(&[("listener", listener)], rate(count(metrics), earlier));
        }
    };
    let help = "Connections that were accepted recently, per second.";
    family("kafka_server_socketservermetrics_connection_creation_rate", help, |it| it.opened);
    let help = "Connections that have ended recently, per second.";
    family("kafka_server_socketservermetrics_connection_close_rate", help, |it| it.closed);
}

fn metadata_log(
    text: &mut PrometheusText,
    now: QuorumMetrics,
    before: QuorumMetrics,
    rate: impl Fn(u64, u64) -> f64,
) {
    let help = "Metadata records that this node has recently appended as the leader, per second.";
    let appended = rate(now.appended, before.appended);
    text.gauge("kafka_server_raftmetrics_append_records_rate", help, appended);
    let help = "Metadata records that it has recently fetched from the leader, per second.";
    let fetched = rate(now.fetched, before.fetched);
    text.gauge("kafka_server_raftmetrics_fetch_records_rate", help, fetched);
    let help = "The recent average of the milliseconds until a metadata record is committed. It is \
                NaN if this node has appended none.";
    let average = rate(now.commit_ms, before.commit_ms) / rate(now.commits, before.commits);
    text.gauge("kafka_server_raftmetrics_commit_latency_avg", help, average);
}
