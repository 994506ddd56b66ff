//! The metrics of the requests to the bucket. Their answers arrive on other threads than the
//! shards, so the counters are atomic.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use ringlog_partition::tier::bucket::{BucketError, BucketRequest, BucketResponse, BucketResult};

use crate::status::{BucketMetrics, BucketStatus};
use crate::text::{MetricKind, PrometheusText};

/// The kinds of request, as labels.
const KINDS: [&str; 4] = ["get", "put", "list", "delete"];

/// What the counters need to know of a request when it has ended.
#[derive(Clone, Copy, Debug)]
pub struct BucketRequestInfo {
    kind: usize,
    bytes: usize,
}

impl BucketRequestInfo {
    /// Describes a request.
    pub fn of(request: &BucketRequest) -> BucketRequestInfo {
        let (kind, bytes) = match request {
            BucketRequest::Get { .. } => (0, 0),
            BucketRequest::Put { bytes, .. } => (1, bytes.len()),
            BucketRequest::List { .. } => (2, 0),
            BucketRequest::Delete { .. } | BucketRequest::DeleteAll { .. } => (3, 0),
        };
        BucketRequestInfo { kind, bytes }
    }
}

/// Counts the requests of all shards to the bucket.
#[derive(Debug, Default)]
pub struct BucketTraffic {
    requests: [AtomicU64; KINDS.len()],
    errors: [AtomicU64; KINDS.len()],
    sent_bytes: AtomicU64,
    received_bytes: AtomicU64,
}

impl BucketTraffic {
    /// Counts a request that has ended. A missing key or a failed condition is not an error.
    pub fn count(&self, asked: BucketRequestInfo, response: &BucketResult) {
        self.requests[asked.kind].fetch_add(1, Relaxed);
        let (counter, amount) = match response {
            Ok(BucketResponse::Object(bytes, _)) => (&self.received_bytes, bytes.len()),
            Err(BucketError::Failed(_)) => (&self.errors[asked.kind], 1),
            _ => (&self.sent_bytes, asked.bytes),
        };
        counter.fetch_add(amount as u64, Relaxed);
    }

    /// The present counts.
    pub fn metrics(&self) -> BucketMetrics {
        BucketMetrics {
            requests: self.requests.each_ref().map(|counter| counter.load(Relaxed)),
            errors: self.errors.each_ref().map(|counter| counter.load(Relaxed)),
            sent_bytes: self.sent_bytes.load(Relaxed),
            received_bytes: self.received_bytes.load(Relaxed),
        }
    }
}

pub(crate) fn families(text: &mut PrometheusText, status: Option<&BucketStatus>) {
    let help = "1 while the bucket answers and belongs to this cluster. Absent without a bucket.";
    text.family("ringlog_bucket_usable", MetricKind::Gauge, help);
    if let Some(status) = &status {
        text.sample(&[], u8::from(status.is_usable));
    }
    let traffic = status.map(|status| status.traffic).unwrap_or_default();
    let by_kind = [
        (
            "ringlog_bucket_requests_total",
            "Requests to the bucket. Retries and the pages of a listing count as one request.",
            traffic.requests,
        ),
        (
            "ringlog_bucket_request_errors_total",
            "Requests to the bucket that have failed after their retries.",
            traffic.errors,
        ),
    ];
    for (name, help, counts) in by_kind {
        text.family(name, MetricKind::Counter, help);
        for (kind, count) in KINDS.into_iter().zip(counts) {
            text.sample(&[("kind", kind)], count);
        }
    }
    let help = "Bytes of the objects that were sent to the bucket.";
    text.counter("ringlog_bucket_sent_bytes_total", help, traffic.sent_bytes);
    let help = "Bytes of the objects that were read from the bucket.";
    text.counter("ringlog_bucket_received_bytes_total", help, traffic.received_bytes);
}
