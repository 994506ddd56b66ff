//! A controller's count of the partitions that clients create and delete (KIP-599).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ringlog_wire::ErrorCode;

use super::bucket::{QuotaWindow, TokenBucket};
use super::buckets::{QuotaBuckets, QuotaLimit};
use crate::MetadataError;

/// The least time between two sweeps of the buckets, in milliseconds.
const SWEEP_INTERVAL_MS: i64 = 1000;

/// The request that the controller is deciding.
#[derive(Debug)]
struct CurrentMutation {
    bucket: Arc<TokenBucket>,
    now_ms: i64,
    may_refuse: bool,
    has_refused: AtomicBool,
}

/// The use of `controller_mutation_rate` by all clients.
#[derive(Debug)]
pub struct MutationQuotas {
    buckets: QuotaBuckets,
    swept_ms: i64,
    current: Option<CurrentMutation>,
}

impl MutationQuotas {
    /// Starts without any recorded mutations. Rates are measured over `window`.
    pub fn new(window: QuotaWindow) -> MutationQuotas {
        MutationQuotas { buckets: QuotaBuckets::new(window), swept_ms: 0, current: None }
    }

    /// Counts mutations against `limit` until [`MutationQuotas::end`], and returns its bucket.
    pub fn begin(&mut self, now_ms: i64, limit: QuotaLimit, may_refuse: bool) -> Arc<TokenBucket> {
        if now_ms >= self.swept_ms + SWEEP_INTERVAL_MS {
            self.swept_ms = now_ms;
            self.buckets.sweep(now_ms);
        }
        let bucket = self.buckets.get(limit);
        let has_refused = AtomicBool::new(false);
        self.current =
            Some(CurrentMutation { bucket: bucket.clone(), now_ms, may_refuse, has_refused });
        bucket
    }

    /// Ends the current request. Returns whether one of its topics was refused.
    pub fn end(&mut self) -> bool {
        self.current.take().is_some_and(|current| current.has_refused.into_inner())
    }

    /// Counts the `partitions` of one topic. A client that is within its quota may exceed it by
    /// any amount, so a topic of any size can be created.
    ///
    /// # Errors
    /// THROTTLING_QUOTA_EXCEEDED if the client is already over its quota. Nothing is counted then.
    pub fn admit(&self, partitions: usize) -> Result<(), MetadataError> {
        let Some(current) = &self.current else { return Ok(()) };
        if current.may_refuse && current.bucket.wait_ms(current.now_ms) > 0 {
            current.has_refused.store(true, Ordering::Relaxed);
            let text = "The client has exceeded its quota controller_mutation_rate.";
            return Err(MetadataError::new(ErrorCode::ThrottlingQuotaExceeded, text));
        }
        current.bucket.record(current.now_ms, partitions as u64);
        Ok(())
    }
}
