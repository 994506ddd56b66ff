//! Measures by how much the cache of written records has lately been too small.

use std::time::{Duration, Instant};

/// How long a read from the disk counts as a sign that the cache is too small.
pub const MISS_COUNTS_FOR: Duration = Duration::from_secs(60);

/// The reads that have needed the disk, since the last time of [`MISS_COUNTS_FOR`] without any.
#[derive(Clone, Copy, Debug, Default)]
pub struct CacheMisses {
    bytes: usize,
    last_at: Option<Instant>,
}

impl CacheMisses {
    /// Notes a read of `bytes`.
    pub fn note(&mut self, now: Instant, bytes: usize) {
        self.bytes = self.bytes(now).saturating_add(bytes);
        self.last_at = Some(now);
    }

    /// How many bytes those reads have asked for.
    pub fn bytes(&self, now: Instant) -> usize {
        if self.last_at.is_some_and(|at| now < at + MISS_COUNTS_FOR) { self.bytes } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[allow(clippy::disallowed_methods)]
    fn misses_add_up_until_a_minute_has_none() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut misses = CacheMisses::default();
        assert_eq!(misses.bytes(at(0)), 0);
        misses.note(at(0), 100);
        misses.note(at(59), 20);
        assert_eq!([118, 119].map(|seconds| misses.bytes(at(seconds))), [120, 0]);
        misses.note(at(119), 3);
        assert_eq!(misses.bytes(at(119)), 3);
    }
}
