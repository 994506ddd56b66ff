//! Rate-limits log lines about client errors, so that a hostile client cannot fill the disk.

/// The most log lines about client errors that a shard writes per tick (1 second).
const LINES_PER_TICK_MAX: u32 = 20;

/// Rate-limits log lines and counts the suppressed ones.
#[derive(Debug, Default)]
pub struct LogLimiter {
    written: u32,
    suppressed: u64,
}

impl LogLimiter {
    /// Whether one more line may be written now.
    pub fn allow(&mut self) -> bool {
        if self.written < LINES_PER_TICK_MAX {
            self.written += 1;
            return true;
        }
        self.suppressed += 1;
        false
    }

    /// Begins a new tick, and says how many lines the last one withheld.
    pub fn report(&mut self) {
        if self.suppressed > 0 {
            tracing::warn!(
                suppressed = self.suppressed,
                "log lines were suppressed by the rate limit"
            );
        }
        *self = LogLimiter::default();
    }
}
