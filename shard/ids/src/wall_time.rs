//! The time of day, which must not be confused with the monotonic time of timeouts.

/// A reading of the wall clock, for the timestamps in records and tokens.
///
/// The wall clock can jump in both directions, so this type has no arithmetic and no order.
/// Timeouts use the monotonic clock, either as an `Instant` or as plain milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WallTime(i64);

impl WallTime {
    /// The time `ms` milliseconds after the start of 1970.
    #[inline]
    pub const fn from_millis(ms: i64) -> WallTime {
        WallTime(ms)
    }

    /// The milliseconds since 1970, which is the unit of Kafka's timestamps.
    #[inline]
    pub const fn millis(self) -> i64 {
        self.0
    }
}
