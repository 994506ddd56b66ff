//! Decides when a cleaner must stop yielding to clients, and notices when even that is not enough.

/// The bytes that a busy cleaner has to read and write for each byte that is appended to its logs.
/// With the default dirty ratio, a round reads up to 3 bytes and writes 1 for each dirty byte. A
/// dirtier log needs fewer, so a cleaner that moves this many catches up.
const TRAFFIC_PER_NEW_BYTE: u64 = 4;
/// Dirty bytes are compared over at least this many milliseconds, so that the quick round of a
/// small log does not count as catching up.
const SAMPLE_MS_MIN: i64 = 10_000;
/// For how many milliseconds the dirty bytes must rise before that is more than a burst.
const RISE_MS_MIN: i64 = 120_000;
/// By which factor they must rise. They double during each round of a cleaner that just keeps up.
const RISE_FACTOR_MIN: u64 = 3;

/// The dirty bytes of all of a cleaner's logs at one time.
#[derive(Clone, Copy, Debug)]
pub struct CleanerBacklog {
    /// The time on a steady clock, in milliseconds.
    pub at_ms: i64,
    /// The sum of [`Log::dirty_bytes`](crate::Log::dirty_bytes).
    pub bytes: u64,
}

/// How well a cleaner has kept up since it was last idle.
#[derive(Debug)]
pub struct CleanerPace {
    /// The traffic that was missing at the last tick, in bytes.
    shortfall: u64,
    /// The traffic since the last tick, in bytes.
    moved: u64,
    /// The backlog at the beginning of a recent round.
    sample: CleanerBacklog,
    /// The sample since which each one was larger than the one before.
    low: CleanerBacklog,
    is_falling_behind: bool,
}

impl CleanerPace {
    /// An idle cleaner has found work.
    pub fn new(backlog: CleanerBacklog) -> CleanerPace {
        CleanerPace {
            shortfall: 0,
            moved: 0,
            sample: backlog,
            low: backlog,
            is_falling_behind: false,
        }
    }

    /// A round begins.
    pub fn begin_round(&mut self, backlog: CleanerBacklog) {
        if backlog.at_ms - self.sample.at_ms < SAMPLE_MS_MIN {
            return;
        }
        if backlog.bytes <= self.sample.bytes {
            self.low = backlog;
            self.is_falling_behind = false;
        }
        self.sample = backlog;
    }

    /// A step has read and written this many bytes.
    pub fn note_traffic(&mut self, bytes: u64) {
        self.moved += bytes;
    }

    /// Call this once a second, with the bytes that were appended to the logs meanwhile.
    pub fn tick(&mut self, backlog: CleanerBacklog, appended_bytes: u64) {
        let needed = appended_bytes * TRAFFIC_PER_NEW_BYTE;
        // The limit lets the cleaner yield again as soon as a heavy load has ended.
        self.shortfall = (self.shortfall + needed).saturating_sub(self.moved).min(needed);
        self.moved = 0;
        self.is_falling_behind |= backlog.at_ms - self.low.at_ms >= RISE_MS_MIN
            && backlog.bytes > self.low.bytes * RISE_FACTOR_MIN;
    }

    /// Whether the next step should be large, and begin without a pause.
    pub fn is_urgent(&self) -> bool {
        self.moved < self.shortfall || self.is_falling_behind
    }

    /// Whether the dirty bytes keep rising, although the cleaner is never idle.
    pub fn is_falling_behind(&self) -> bool {
        self.is_falling_behind
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backlog(second: u64, bytes: u64) -> CleanerBacklog {
        CleanerBacklog { at_ms: second as i64 * 1000, bytes }
    }

    #[test]
    fn only_the_traffic_that_pauses_have_prevented_is_urgent() {
        let mut pace = CleanerPace::new(backlog(0, 1 << 40));
        assert!(!pace.is_urgent(), "a backlog alone can wait");
        pace.note_traffic(400);
        pace.tick(backlog(1, 1 << 40), 100);
        assert!(!pace.is_urgent());
        pace.note_traffic(400);
        pace.tick(backlog(2, 1 << 40), 150);
        pace.note_traffic(199);
        assert!(pace.is_urgent());
        pace.note_traffic(1);
        assert!(!pace.is_urgent());
        pace.tick(backlog(3, 1 << 40), 1 << 30);
        pace.tick(backlog(4, 1 << 40), 0);
        assert!(!pace.is_urgent(), "the load has ended");
    }

    /// The seconds of an hour in which the cleaner of a log that gets 100 bytes a second falls
    /// behind. `speed` gives the bytes that it cleans in each second.
    fn seconds_behind(mut dirty: u64, speed: fn(u64) -> u64) -> Vec<u64> {
        let mut pace = CleanerPace::new(backlog(0, dirty));
        let mut planned = dirty;
        let mut cleaned = 0;
        let is_behind = |&second: &u64| {
            dirty += 100;
            cleaned += speed(second);
            pace.tick(backlog(second, dirty), 100);
            if cleaned >= planned {
                dirty -= planned;
                planned = dirty;
                cleaned = 0;
                pace.begin_round(backlog(second, dirty));
            }
            pace.is_falling_behind()
        };
        (1..3600).filter(is_behind).collect()
    }

    #[test]
    fn a_cleaner_falls_behind_only_while_it_is_slower_than_the_producers() {
        assert!(seconds_behind(1000, |_| 100).is_empty());
        assert!(seconds_behind(100_000, |_| 100).is_empty(), "long rounds");
        assert!(seconds_behind(1000, |second| if second < 30 { 0 } else { 100 }).is_empty());
        assert_eq!(seconds_behind(1000, |_| 0), Vec::from_iter(120..3600));
        assert_eq!(seconds_behind(1000, |_| 80), Vec::from_iter(120..3600));
        let recovering = seconds_behind(1000, |second| if second < 200 { 0 } else { 1000 });
        assert_eq!(recovering, Vec::from_iter(120..220));
    }
}
