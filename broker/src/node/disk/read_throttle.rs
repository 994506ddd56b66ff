//! Throttles disk reads so that lagging consumers do not delay producers.
//!
//! Concurrent large reads starve small writes: a write took 0.5 ms beside one 1 MiB read at a time
//! (p99.9: 3 ms), and 13 ms beside two (30 ms). So while a shard issues direct writes, its read
//! bytes in flight are bounded, and each read is followed by a pause proportional to the delay that
//! writes suffered. Reads pause only while they get more than twice the write throughput; otherwise
//! consumers could never catch up on a slow disk. `perf/DECISIONS.md` has the figures.
//!
//! Loading a coordinator has priority and never pauses, because whole groups wait for it. A read
//! that has waited long also skips the pause, before its client times out.
//!
//! Invariant: a waiting read is always resumed, by the completion of another read or by the timer
//! that ends the pause.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use ringlog_storage::{DiskPlan, ReadPlan};

use crate::node::disk::read::{ColdRead, ReadFor};

/// Most bytes that are read at a time while records are written; a single read may be larger.
const BYTES_BESIDE_WRITES: usize = 1 << 20;
/// A shard counts as writing for so long after each write.
const WRITES_LAST: Duration = Duration::from_millis(100);
/// The pause after a read, as a multiple of the slowest write's duration or the read's own,
/// whichever is shorter.
const PAUSE_FACTOR: u32 = 5;
/// The longest pause after a read.
const PAUSE_MAX: Duration = Duration::from_millis(50);
/// A read that has waited this long skips pauses; clients time out after 30 s.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// The bytes that reads are guaranteed for each byte written.
const READ_PER_WRITTEN: i64 = 2;
/// The bound on the reads' credit or debt in bytes, so that old history does not count.
const AHEAD_MAX: i64 = 64 << 20;
const BEHIND_MAX: i64 = 8 << 20;

/// A read that has its turn.
#[derive(Debug)]
struct First {
    /// Whether the read must respect the current pause.
    obeys_pause: bool,
}

/// Admission control for reads from the disk.
#[derive(Debug, Default)]
pub struct ReadThrottle {
    bytes_in_flight: usize,
    /// Waiting reads with their arrival times, oldest first.
    waiting: VecDeque<(Instant, ColdRead)>,
    /// Set while the oldest waiting read is being started.
    first: Option<First>,
    written_at: Option<Instant>,
    /// The longest write since the last read completed.
    slowest_write: Duration,
    /// The end of the current pause.
    paused_until: Option<Instant>,
    /// The reads' unused guaranteed bytes; negative if they have had more.
    behind: i64,
}

impl ReadThrottle {
    /// Records are written now.
    pub fn written(&mut self, now: Instant) {
        self.written_at = Some(now);
    }

    /// A write past the page cache has ended.
    pub fn write_ended(&mut self, took: Duration, bytes: usize) {
        self.slowest_write = self.slowest_write.max(took);
        self.behind = (self.behind + bytes as i64 * READ_PER_WRITTEN).min(BEHIND_MAX);
    }

    /// When the pause ends, if reads are waiting for that.
    pub fn resumes_at(&self) -> Option<Instant> {
        self.paused_until.filter(|_| !self.waiting.is_empty())
    }

    fn is_written(&self, now: Instant) -> bool {
        self.written_at.is_some_and(|at| now < at + WRITES_LAST)
    }

    fn has_room(&self, now: Instant, bytes: usize) -> bool {
        let in_flight = self.bytes_in_flight;
        !self.is_written(now) || in_flight == 0 || in_flight + bytes <= BYTES_BESIDE_WRITES
    }

    fn is_resting(&self, now: Instant) -> bool {
        self.is_written(now) && self.paused_until.is_some_and(|until| now < until)
    }

    fn is_free(&self, now: Instant, bytes: usize, obeys_pause: bool) -> bool {
        self.has_room(now, bytes) && !(obeys_pause && self.is_resting(now))
    }

    /// Whether a read-ahead may start.
    pub fn is_idle(&self, now: Instant, bytes: usize) -> bool {
        self.waiting.is_empty() && self.is_free(now, bytes, true)
    }

    /// Returns the read if it may start now; otherwise queues it.
    pub fn take(&mut self, now: Instant, read: ColdRead, plan: &DiskPlan) -> Option<ColdRead> {
        let is_urgent = is_urgent(&read);
        // Small ones must not overtake a large one for ever.
        let (is_next, obeys_pause) = match self.first.take() {
            Some(First { obeys_pause }) => (true, obeys_pause),
            None => (is_urgent || self.waiting.is_empty(), !is_urgent),
        };
        if is_next && self.is_free(now, plan.bytes, obeys_pause) {
            return Some(read);
        }
        match is_urgent {
            true => self.waiting.push_front((now, read)),
            false => self.waiting.push_back((now, read)),
        }
        None
    }

    /// The next read that waits, if it is its turn. Those that are not wanted any more are dropped.
    pub fn next(&mut self, now: Instant, is_wanted: impl Fn(&ReadFor) -> bool) -> Option<ColdRead> {
        while let Some((since, read)) = self.waiting.front() {
            if is_wanted(&read.purpose) {
                let ReadPlan::Disk(plan) = &read.plan else {
                    unreachable!("it waits for the disk")
                };
                let obeys_pause = !is_urgent(read) && now < *since + WAIT_MAX;
                if !self.is_free(now, plan.bytes, obeys_pause) {
                    return None;
                }
                self.first = Some(First { obeys_pause });
                return self.waiting.pop_front().map(|(_, read)| read);
            }
            self.waiting.pop_front();
        }
        None
    }

    /// The disk is given a read.
    pub fn begun(&mut self, bytes: usize) {
        self.bytes_in_flight += bytes;
    }

    /// The read that [`ReadThrottle::next`] returned has been started, on the disk or otherwise.
    pub fn started(&mut self) {
        self.first = None;
    }

    /// Ends the pause after a read if its time is over; says whether it did.
    pub fn end_pause(&mut self, now: Instant) -> bool {
        self.paused_until.take_if(|until| *until <= now).is_some()
    }

    /// The disk has completed a read.
    pub fn ended(&mut self, now: Instant, took: Duration, bytes: usize) {
        self.bytes_in_flight -= bytes;
        let waited = std::mem::take(&mut self.slowest_write).min(took);
        self.behind = (self.behind - bytes as i64).max(-AHEAD_MAX);
        let rest = if self.behind >= 0 { Duration::ZERO } else { waited * PAUSE_FACTOR };
        // A read that completes during a pause does not shorten it.
        self.paused_until = self.paused_until.max(Some(now + rest.min(PAUSE_MAX)));
    }
}

fn is_urgent(read: &ColdRead) -> bool {
    matches!(read.purpose, ReadFor::Load { .. })
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "any moment will do")]
mod tests {
    use ringlog_machines::slab::Key;
    use ringlog_storage::FileId;

    use super::*;

    const KEY: Key = Key::from_u64(0);
    const FETCH: ReadFor =
        ReadFor::Fetch { request: KEY, pass: 0, at: 0, from: 0, upto: 1, bytes_max: 1 };
    const LOAD: ReadFor =
        ReadFor::Load { slot: KEY, incarnation: 0, from: 0, upto: 1, bytes_max: 1 };

    fn is_free(turns: &ReadThrottle, now: Instant, bytes: usize) -> bool {
        turns.is_free(now, bytes, true)
    }

    fn read(purpose: ReadFor) -> (ColdRead, DiskPlan) {
        let path = "00000000000000000000.log".into();
        let plan = DiskPlan {
            file: FileId(0),
            path,
            at: 0,
            bytes: BYTES_BESIDE_WRITES,
            skip: 0,
            end_position: 0,
            end_offset: 0,
        };
        let read = ColdRead { slot: KEY, purpose, plan: ReadPlan::Disk(plan.clone()) };
        (read, plan)
    }

    #[test]
    fn reads_are_bounded_beside_writes_only_and_one_always_goes() {
        let (mut turns, start) = (ReadThrottle::default(), Instant::now());
        let half = BYTES_BESIDE_WRITES / 2;
        turns.begun(8 * half);
        assert!(is_free(&turns, start, half), "nobody writes");
        turns.written(start);
        assert!(!is_free(&turns, start, half));
        assert!(is_free(&turns, start + WRITES_LAST, half), "nobody writes any more");
        turns.bytes_in_flight = 0;
        assert!(is_free(&turns, start, 8 * half), "the largest batch gets through");
        turns.begun(half);
        assert!(is_free(&turns, start, half));
        assert!(!is_free(&turns, start, half + 1));
    }

    #[test]
    fn reads_rest_in_proportion_to_what_writes_waited() {
        let (mut turns, start) = (ReadThrottle::default(), Instant::now());
        let millis = Duration::from_millis;
        turns.written(start);
        turns.begun(1);
        turns.ended(start, millis(900), 1);
        assert!(is_free(&turns, start, 1), "no write had to wait");

        let of = |wrote, read, rest| (millis(wrote), millis(read), rest);
        for (wrote, read, rest) in
            [of(2, 900, millis(10)), of(900, 2, millis(10)), of(900, 900, PAUSE_MAX)]
        {
            turns.begun(1);
            turns.write_ended(wrote, 0);
            turns.write_ended(millis(1), 0);
            turns.ended(start, read, 1);
            assert!(!is_free(&turns, start + rest - millis(1), 1));
            assert!(is_free(&turns, start + rest, 1));
        }
        turns.begun(1);
        turns.ended(start, millis(1), 1);
        assert!(!is_free(&turns, start, 1), "the rest goes on");
        turns.written_at = None;
        assert!(is_free(&turns, start, 1), "nobody writes any more");
    }

    #[test]
    fn on_the_slowest_disk_more_is_read_than_written() {
        let (mut turns, start) = (ReadThrottle::default(), Instant::now());
        let slow = Duration::from_secs(1);
        turns.written(start);
        for without_rest in [true, true, false] {
            turns.write_ended(slow, if without_rest { 500 } else { 499 });
            turns.begun(1000);
            turns.ended(start, slow, 1000);
            assert_eq!(is_free(&turns, start, 1), without_rest);
        }
    }

    #[test]
    fn who_has_waited_long_and_coordinators_do_not_rest() {
        let (mut turns, start) = (ReadThrottle::default(), Instant::now());
        let end = |turns: &mut ReadThrottle, now| {
            turns.written(now);
            turns.begun(1);
            turns.write_ended(PAUSE_MAX, 0);
            turns.ended(now, PAUSE_MAX, 1);
        };
        end(&mut turns, start);
        let (fetch, plan) = read(FETCH);
        assert!(turns.take(start, fetch, &plan).is_none(), "the disk is left to writers");
        let (load, plan) = read(LOAD);
        assert!(turns.take(start, load, &plan).is_some(), "a group waits for it");

        turns.begun(plan.bytes);
        let (load, plan) = read(LOAD);
        assert!(turns.take(start, load, &plan).is_none(), "one large read at a time");
        turns.ended(start, PAUSE_MAX, plan.bytes);
        let next = turns.next(start, |_| true).expect("before the other, and at once");
        assert!(matches!(next.purpose, ReadFor::Load { .. }));
        assert!(turns.take(start, next, &plan).is_some());
        assert!(turns.next(start, |_| true).is_none());

        let late = start + WAIT_MAX;
        end(&mut turns, late - Duration::from_millis(1));
        assert!(turns.next(late - Duration::from_millis(1), |_| true).is_none());
        let next = turns.next(late, |_| true).expect("it has waited for long");
        assert!(turns.take(late, next, &plan).is_some());
        assert!(turns.waiting.is_empty());
    }

    #[test]
    fn reads_that_nobody_wants_any_more_are_dropped() {
        let (mut turns, start) = (ReadThrottle::default(), Instant::now());
        turns.written(start);
        turns.begun(1);
        for purpose in [FETCH, LOAD, FETCH] {
            let (read, plan) = read(purpose);
            assert!(turns.take(start, read, &plan).is_none());
        }
        assert!(turns.next(start, |_| false).is_none());
        assert!(turns.waiting.is_empty());
    }
}
