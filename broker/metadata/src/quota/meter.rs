//! How the requests of one connection are counted and throttled (rules 50, 77 and 78 of
//! `wire/PROTOCOL.md`).
//!
//! Every request but a fetch is served first, and its response tells the client how long to wait.
//! A fetch is judged before it reads. It gets either records or a throttle time, and never both.

use std::sync::Arc;

use super::bucket::TokenBucket;
use super::buckets::QuotaLimit;
use super::entity::QuotaType;
use super::table::ClientQuotas;

/// A time for which a connection is not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ThrottleTime {
    /// Milliseconds, at least 1.
    pub ms: i32,
    /// The quota that was exceeded.
    pub quota: QuotaType,
}

impl ThrottleTime {
    /// The throttle for a wait of `wait_ms`, or `None` if there is nothing to wait for.
    pub fn of(quota: QuotaType, wait_ms: i64) -> Option<ThrottleTime> {
        (wait_ms > 0).then(|| ThrottleTime { ms: wait_ms.try_into().unwrap_or(i32::MAX), quota })
    }
}

/// The buckets that apply to one user and client id, on one connection.
#[derive(Debug)]
pub struct QuotaMeter {
    produce: Option<Arc<TokenBucket>>,
    fetch: Option<Arc<TokenBucket>>,
    request: Option<Arc<TokenBucket>>,
    /// Whether the last fetch was throttled. The next one is then served even if other connections
    /// have emptied the bucket again, so that no consumer starves.
    has_waited: bool,
}

impl QuotaMeter {
    /// Looks up a client's quotas. `bucket` returns the bucket of a limit.
    pub fn new(
        quotas: &ClientQuotas,
        user: &str,
        client_id: &str,
        mut bucket: impl FnMut(QuotaLimit) -> Arc<TokenBucket>,
    ) -> QuotaMeter {
        let mut of = |quota| quotas.of_client(quota, user, client_id).map(&mut bucket);
        QuotaMeter {
            produce: of(QuotaType::Produce),
            fetch: of(QuotaType::Fetch),
            request: of(QuotaType::Request),
            has_waited: false,
        }
    }

    /// Whether the client has no quota that the broker enforces on requests.
    pub fn is_unlimited(&self) -> bool {
        self.buckets() == [None; 3]
    }

    /// Whether both meters have the same quotas.
    pub fn has_same_quotas(&self, other: &QuotaMeter) -> bool {
        self.buckets() == other.buckets()
    }

    fn buckets(&self) -> [Option<*const TokenBucket>; 3] {
        [&self.produce, &self.fetch, &self.request].map(|it| it.as_ref().map(Arc::as_ptr))
    }

    /// Whether the time spent on requests has to be measured.
    pub fn limits_time(&self) -> bool {
        self.request.is_some()
    }

    /// Records a Produce request of `bytes`.
    pub fn produced(&self, now_ms: i64, bytes: usize) -> Option<ThrottleTime> {
        ThrottleTime::of(QuotaType::Produce, self.produce.as_ref()?.record(now_ms, bytes as u64))
    }

    /// Records that a request took `nanoseconds`.
    pub fn worked(&self, now_ms: i64, nanoseconds: u64) -> Option<ThrottleTime> {
        let bucket = self.request.as_ref()?;
        for_time(bucket, bucket.record(now_ms, nanoseconds))
    }

    /// Decides on a fetch before it reads. Returns the most bytes of records that it may get. Its
    /// first batch may be larger, as always, so a small quota still lets a consumer make progress.
    ///
    /// # Errors
    /// The client is over a quota, and the fetch gets an empty response.
    pub fn admit_fetch(&mut self, now_ms: i64) -> Result<usize, ThrottleTime> {
        let bytes = self
            .fetch
            .as_ref()
            .and_then(|it| ThrottleTime::of(QuotaType::Fetch, it.wait_ms(now_ms)));
        let time = self.request.as_ref().and_then(|it| for_time(it, it.wait_ms(now_ms)));
        let throttle = bytes.max(time).filter(|_| !self.has_waited);
        self.has_waited = throttle.is_some();
        let grant = self.fetch.as_ref().map_or(u64::MAX, |bucket| bucket.grant(now_ms));
        throttle.map_or(Ok(grant.try_into().unwrap_or(usize::MAX)), Err)
    }

    /// Records the response of `bytes` to a fetch that was admitted.
    pub fn fetched(&self, now_ms: i64, bytes: usize) {
        if let Some(bucket) = &self.fetch {
            bucket.record(now_ms, bytes as u64);
        }
    }
}

/// As in Kafka, request time throttles for at most one sample. A pause of the broker would
/// otherwise lock a client out for long.
fn for_time(bucket: &TokenBucket, wait_ms: i64) -> Option<ThrottleTime> {
    ThrottleTime::of(QuotaType::Request, wait_ms.min(bucket.window().sample_ms))
}
