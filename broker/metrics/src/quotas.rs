//! Kafka's series for the users and client ids that have a quota (KIP-13, KIP-124).
//!
//! As in Kafka, all clients that share a quota share a series. Its label `user` or `client_id` is
//! empty if the quota does not depend on that.

use std::collections::BTreeMap;
use std::ops::AddAssign;
use std::sync::Arc;

use ringlog_ids::ShardId;
use ringlog_metadata::quota::QuotaType;

use crate::activity::ByClient;
use crate::text::{MetricKind, OTHER, PrometheusText};

/// The quotas that a broker enforces on requests. Their numbers are the indexes of [`QuotaUsage`].
pub const METERED: [QuotaType; 3] = [QuotaType::Produce, QuotaType::Fetch, QuotaType::Request];
/// How many clients get their own series for one kind of quota. See [`ByClient`] for the others.
const SERIES_MAX: usize = 1000;

/// The use of one quota.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct QuotaUse {
    /// Bytes, or nanoseconds of request time.
    pub amount: u64,
    /// The requests that were throttled.
    pub throttles: u64,
    /// The sum of their throttle times.
    pub throttle_ms: u64,
}

impl AddAssign<&QuotaUse> for QuotaUse {
    fn add_assign(&mut self, other: &QuotaUse) {
        self.amount += other.amount;
        self.throttles += other.throttles;
        self.throttle_ms += other.throttle_ms;
    }
}

/// The use of all quotas on one shard, in one measurement.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct QuotaUsage {
    /// How many milliseconds the measurement took.
    pub length_ms: i64,
    /// A table for each of [`METERED`].
    pub by_quota: [ByClient<QuotaUse, SERIES_MAX>; METERED.len()],
}

/// The two families of one kind of quota.
struct QuotaFamilies {
    quota: QuotaType,
    rate: &'static str,
    rate_help: &'static str,
    /// Turns an amount per second into the unit of the quota.
    scale: f64,
    throttle_time: &'static str,
}

const FAMILIES: [QuotaFamilies; METERED.len()] = [
    QuotaFamilies {
        quota: QuotaType::Produce,
        rate: "kafka_server_produce_byte_rate",
        rate_help: "The bytes per second that count against a producer_byte_rate, over 10 seconds.",
        scale: 1.0,
        throttle_time: "kafka_server_produce_throttle_time",
    },
    QuotaFamilies {
        quota: QuotaType::Fetch,
        rate: "kafka_server_fetch_byte_rate",
        rate_help: "The bytes per second that count against a consumer_byte_rate, over 10 seconds.",
        scale: 1.0,
        throttle_time: "kafka_server_fetch_throttle_time",
    },
    QuotaFamilies {
        quota: QuotaType::Request,
        rate: "kafka_server_request_request_time",
        rate_help: "The percent of a core that counts as request_percentage, over 10 seconds.",
        scale: 100.0 / 1e9,
        throttle_time: "kafka_server_request_throttle_time",
    },
];

/// Writes the series of all quotas.
pub(crate) fn families(text: &mut PrometheusText, shards: &BTreeMap<ShardId, Arc<QuotaUsage>>) {
    // The shards measure over the same seconds.
    let length_ms = shards.values().map(|usage| usage.length_ms).max().unwrap_or(0).max(1);
    for family in FAMILIES {
        let mut sums = ByClient::<QuotaUse, SERIES_MAX>::default();
        let tables = shards.values().map(|usage| &usage.by_quota[family.quota as usize]);
        // A fixed order keeps the same clients in their own series from one scrape to the next.
        let mut entries = Vec::from_iter(tables.flat_map(ByClient::iter));
        entries.sort_by_key(|(key, _)| *key);
        for (key, used) in entries {
            sums.add(key.clone(), used);
        }
        // A client may call itself `(other)`, and must not cause a second series with these labels.
        let mut series = BTreeMap::<_, QuotaUse>::new();
        for ((user, client_id), used) in sums.iter() {
            let labels = [
                ("user", user.as_deref().unwrap_or(OTHER)),
                ("client_id", client_id.as_deref().unwrap_or(OTHER)),
            ];
            *series.entry(labels).or_default() += used;
        }
        text.family(family.rate, MetricKind::Gauge, family.rate_help);
        for (labels, used) in &series {
            text.sample(labels, family.scale * 1000.0 * used.amount as f64 / length_ms as f64);
        }
        let help = "The average milliseconds for which this quota has throttled a request, over 10 \
                    seconds. It is 0 if it has throttled none.";
        text.family(family.throttle_time, MetricKind::Gauge, help);
        for (labels, used) in &series {
            text.sample(labels, used.throttle_ms / used.throttles.max(1));
        }
    }
}
