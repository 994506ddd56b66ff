//! How the requests of one connection are counted and throttled (rules 50, 77 and 78 of
//! `wire/PROTOCOL.md`).
//!
//! Every request but a fetch is served first, and its response tells the client how long to wait.
//! A fetch is judged before it reads. It gets either records or a throttle time, and never both.

use std::sync::Arc;

use super::bucket::Bucket;
use super::buckets::Limit;
use super::entity::Quota;
use super::table::Quotas;

/// A time for which a connection is not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Throttle {
    /// Milliseconds, at least 1.
    pub ms: i32,
    /// The quota that was exceeded.
    pub quota: Quota,
}

impl Throttle {
    /// The throttle for a wait of `wait_ms`, or `None` if there is nothing to wait for.
    pub fn of(quota: Quota, wait_ms: i64) -> Option<Throttle> {
        (wait_ms > 0).then(|| Throttle { ms: wait_ms.try_into().unwrap_or(i32::MAX), quota })
    }
}

/// The buckets that apply to one user and client id, on one connection.
#[derive(Debug)]
pub struct Meter {
    produce: Option<Arc<Bucket>>,
    fetch: Option<Arc<Bucket>>,
    request: Option<Arc<Bucket>>,
    /// Whether the last fetch was throttled. The next one is then served even if other connections
    /// have emptied the bucket again, so that no consumer starves.
    has_waited: bool,
}

impl Meter {
    /// Looks up a client's quotas. `bucket` returns the bucket of a limit.
    pub fn new(
        quotas: &Quotas,
        user: &str,
        client_id: &str,
        mut bucket: impl FnMut(Limit) -> Arc<Bucket>,
    ) -> Meter {
        let mut of = |quota| quotas.of_client(quota, user, client_id).map(&mut bucket);
        Meter {
            produce: of(Quota::Produce),
            fetch: of(Quota::Fetch),
            request: of(Quota::Request),
            has_waited: false,
        }
    }

    /// Whether the client has no quota that the broker enforces on requests.
    pub fn is_unlimited(&self) -> bool {
        self.buckets() == [None; 3]
    }

    /// Whether both meters have the same quotas.
    pub fn has_same_quotas(&self, other: &Meter) -> bool {
        self.buckets() == other.buckets()
    }

    fn buckets(&self) -> [Option<*const Bucket>; 3] {
        [&self.produce, &self.fetch, &self.request].map(|it| it.as_ref().map(Arc::as_ptr))
    }

    /// Whether the time spent on requests has to be measured.
    pub fn limits_time(&self) -> bool {
        self.request.is_some()
    }

    /// Records a Produce request of `bytes`.
    pub fn produced(&self, now_ms: i64, bytes: usize) -> Option<Throttle> {
        Throttle::of(Quota::Produce, self.produce.as_ref()?.record(now_ms, bytes as u64))
    }

    /// Records that a request took `nanoseconds`.
    pub fn worked(&self, now_ms: i64, nanoseconds: u64) -> Option<Throttle> {
        let bucket = self.request.as_ref()?;
        for_time(bucket, bucket.record(now_ms, nanoseconds))
    }

    /// Decides on a fetch before it reads. Returns the most bytes of records that it may get. Its
    /// first batch may be larger, as always, so a small quota still lets a consumer make progress.
    ///
    /// # Errors
    /// The client is over a quota, and the fetch gets an empty response.
    pub fn admit_fetch(&mut self, now_ms: i64) -> Result<usize, Throttle> {
        let bytes =
            self.fetch.as_ref().and_then(|it| Throttle::of(Quota::Fetch, it.wait_ms(now_ms)));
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
fn for_time(bucket: &Bucket, wait_ms: i64) -> Option<Throttle> {
    Throttle::of(Quota::Request, wait_ms.min(bucket.window().sample_ms))
}
