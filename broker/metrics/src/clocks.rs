//! The clocks of the threads outside the shards.

use std::time::Instant;

/// Clock functions, supplied by `main` so that tests can replace them.
#[derive(Clone, Copy, Debug)]
pub struct Clocks {
    /// Milliseconds since 1970.
    pub wall_ms: fn() -> i64,
    /// A steady clock.
    pub now: fn() -> Instant,
}
