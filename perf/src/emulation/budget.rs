//! The limits of a cloud volume: token buckets for bytes and for operations.

use std::time::{Duration, Instant};

/// A larger request counts as several operations, as on Amazon's gp3.
const OPERATION_BYTES_MAX: usize = 256 << 10;
/// An idle volume saves up its budget for this long.
const BURST: Duration = Duration::from_millis(100);

/// The budget that reads and writes share.
pub struct Budget {
    bytes: TokenBucket,
    operations: TokenBucket,
}

impl Budget {
    /// A budget with nothing saved up. Both rates must be positive.
    pub fn new(now: Instant, bytes_per_second: u64, operations_per_second: u64) -> Self {
        let bucket = |per_second| TokenBucket { per_second, spent_until: now };
        Self { bytes: bucket(bytes_per_second), operations: bucket(operations_per_second) }
    }

    /// Charges a request, and returns the time at which both limits admit it.
    pub fn admit(&mut self, now: Instant, bytes: usize) -> Instant {
        let by_bytes = self.bytes.spend(now, bytes);
        let by_operations = self.operations.spend(now, bytes.div_ceil(OPERATION_BYTES_MAX));
        now.max(by_bytes).max(by_operations)
    }
}

struct TokenBucket {
    per_second: u64,
    spent_until: Instant,
}

impl TokenBucket {
    fn spend(&mut self, now: Instant, tokens: usize) -> Instant {
        let cost = Duration::from_secs_f64(tokens as f64 / self.per_second as f64);
        self.spent_until = self.spent_until.max(now - BURST) + cost;
        self.spent_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The milliseconds that simultaneous requests need at 100 MB/s, after a pause.
    fn wait_ms(iops: u64, idle_seconds: u64, requests: usize, bytes: usize) -> u128 {
        let start = Instant::now();
        let mut budget = Budget::new(start, 100_000_000, iops);
        let now = start + Duration::from_secs(idle_seconds);
        let last = (0..requests).map(|_| budget.admit(now, bytes)).max().unwrap();
        (last - now).as_millis()
    }

    #[test]
    fn the_tighter_limit_applies() {
        assert_eq!(wait_ms(1000, 0, 500, 4096), 500);
        assert_eq!(wait_ms(1000, 0, 500, 200_000), 1000);
    }

    #[test]
    fn a_large_request_counts_as_several_operations() {
        assert_eq!(wait_ms(10, 0, 1, OPERATION_BYTES_MAX), 100);
        assert_eq!(wait_ms(10, 0, 1, OPERATION_BYTES_MAX + 1), 200);
    }

    #[test]
    fn a_long_pause_earns_only_a_short_burst() {
        assert_eq!(wait_ms(1000, 60, 100, 4096), 0);
        assert_eq!(wait_ms(1000, 60, 500, 4096), 400);
        assert_eq!(wait_ms(1000, 60, 500, 200_000), 900);
    }
}
