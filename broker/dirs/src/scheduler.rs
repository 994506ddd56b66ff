//! The disk scheduler. [`VolumeLoad`], which all shards share, knows how slow the disk is; each
//! shard's [`Scheduler`] decides which request goes next. Both are pure: time is an argument.
//!
//! Requests wait in order within their [`Class`]. As in Seastar's fair queue, a class is charged
//! its bytes divided by its share, and the ready class with the lowest charge goes first. Ordering
//! alone does not protect a commit that arrives behind a large read. So a class that has exceeded
//! its share pauses after each request that overlapped a more urgent request.
//!
//! Invariant: no request waits for ever. It is released by a completion on its own shard, or at
//! [`Scheduler::deadline`].

use std::collections::VecDeque;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use ringlog_ids::DirIndex;

/// The most commits that previously idle logs may have in flight. This is half of a SATA queue,
/// which leaves room for busy logs and reads. Other logs accumulate records meanwhile, so their
/// writes become fewer and larger.
const COMMITS_MAX: usize = 16;
/// The most bytes in flight behind a journal. A shard sees completions only once in a turn, so this
/// must be more than it can receive in a turn.
const BEHIND_BYTES_MAX: usize = 8 << 20;
/// Such a write counts with at least this many bytes, which bounds the number of writes.
pub const BEHIND_BYTES_MIN: usize = 64 << 10;
/// While a shard writes, no read starts once this many bytes are being read. A commit then waits
/// for about one fetch of Kafka's default size, and small reads still overlap.
const READING_BYTES_MAX: usize = 512 << 10;
/// A shard counts as writing for this long after a write: more than a steady producer's linger.
const WRITING_SPAN: Duration = Duration::from_millis(100);
/// A class pauses for this many times the delay that its request may have caused. Then 5 of 6
/// urgent requests find the disk free.
const PAUSE_FACTOR: u32 = 5;
/// The longest pause, so that one disk stall is not multiplied. It is 1/10 of Kafka's default fetch
/// wait.
const PAUSE_MAX: Duration = Duration::from_millis(50);
/// A request that has waited this long stops yielding to other classes; clients time out at 30 s.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// The most credit, in bytes per share, that a class can accumulate while it is idle. It equals a
/// few of the largest requests, so that shares hold across bursts but old history does not count.
const CREDIT_BYTES_MAX: u64 = 2 << 20;
/// The latency estimate falls by 1/1000 of the elapsed time.
const LATENCY_DECAY: u32 = 1000;

/// What a request is for, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// A write that producers wait for.
    Commit,
    /// A write of records that a journal has.
    Behind,
    /// A read that loads a coordinator.
    Load,
    /// A read for a consumer, or ahead of one.
    Read,
    /// A step of compaction, or the removal of a file.
    Background,
}

const CLASSES: [Class; 5] =
    [Class::Commit, Class::Behind, Class::Load, Class::Read, Class::Background];

impl Class {
    /// The class's weight, in bytes relative to the others.
    fn share(self) -> u64 {
        match self {
            // Whole consumer groups wait for a coordinator to load.
            Class::Load => 32,
            // Reads get twice the share of writes, so that consumers can catch up on any disk.
            Class::Read => 8,
            Class::Commit | Class::Behind => 4,
            Class::Background => 1,
        }
    }
}

/// The load on the volume of a log directory, shared by all shards.
#[derive(Debug, Default)]
pub struct VolumeLoad {
    epoch: OnceLock<Instant>,
    /// When the latency estimate will have fallen to zero, in microseconds since `epoch`.
    calm_at: AtomicU64,
}

impl VolumeLoad {
    /// The latency estimate for a direct write: the slowest write so far, minus the decay since
    /// then.
    pub fn latency(&self, now: Instant) -> Duration {
        let left = self.calm_at.load(Relaxed).saturating_sub(self.micros(now, Duration::ZERO));
        Duration::from_micros(left) / LATENCY_DECAY
    }

    fn observe(&self, now: Instant, took: Duration) {
        // Most writes change nothing, and then leave the cache line shared.
        if took > self.latency(now) {
            self.calm_at.fetch_max(self.micros(now, took * LATENCY_DECAY), Relaxed);
        }
    }

    fn micros(&self, now: Instant, later: Duration) -> u64 {
        (now.saturating_duration_since(*self.epoch.get_or_init(|| now)) + later).as_micros() as u64
    }
}

/// A request in flight, from [`Scheduler::begin`] to [`Scheduler::end`].
#[derive(Clone, Copy, Debug)]
pub struct Ticket {
    /// The log directory whose scheduler has issued the ticket.
    pub dir: DirIndex,
    class: Class,
    units: usize,
    begun_at: Instant,
}

#[derive(Clone, Copy, Default)]
struct Account {
    /// Bytes moved, divided by the share.
    charge: u64,
    /// The capacity units that the class's requests in flight use.
    in_flight: usize,
    ended_at: Option<Instant>,
    paused_until: Option<Instant>,
}

/// One shard's queue for one log directory. It is bounded by the logs and the clients' requests.
pub struct Scheduler<T> {
    dir: DirIndex,
    /// By class: requests with their arrival times, oldest first.
    waiting: [VecDeque<(Instant, T)>; CLASSES.len()],
    accounts: [Account; CLASSES.len()],
    written_at: Option<Instant>,
}

impl<T> Scheduler<T> {
    /// An empty queue for the log directory `dir`.
    pub fn new(dir: DirIndex) -> Scheduler<T> {
        Scheduler {
            dir,
            waiting: Default::default(),
            accounts: Default::default(),
            written_at: None,
        }
    }

    /// Whether a commit or a consumer's read may start without being queued.
    pub fn is_free(&self, now: Instant, class: Class) -> bool {
        let is_empty = |class: Class| self.waiting[class as usize].is_empty();
        let is_first = is_empty(class) && (class != Class::Read || is_empty(Class::Load));
        is_first && self.ready_at(now, class, now).is_some_and(|at| at <= now)
    }

    /// Queues a request.
    pub fn push(&mut self, now: Instant, class: Class, request: T) {
        self.waiting[class as usize].push_back((now, request));
    }

    /// Takes the request that is to start now, if there is one.
    pub fn pop(&mut self, now: Instant) -> Option<T> {
        let is_ready = |class: &Class| self.next_at(now, *class).is_some_and(|at| at <= now);
        let ready = CLASSES.into_iter().filter(is_ready);
        let class = ready.min_by_key(|class| self.accounts[*class as usize].charge)?;
        self.waiting[class as usize].pop_front().map(|(_, request)| request)
    }

    /// When to call [`Scheduler::pop`] again even if nothing completes.
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        CLASSES.into_iter().filter_map(|class| self.next_at(now, class)).min()
    }

    fn next_at(&self, now: Instant, class: Class) -> Option<Instant> {
        let (since, _) = self.waiting[class as usize].front()?;
        self.ready_at(now, class, *since)
    }

    /// When a request that arrived at `since` may start; `None` if only after a completion.
    fn ready_at(&self, now: Instant, class: Class, since: Instant) -> Option<Instant> {
        let in_flight = |class: Class| self.accounts[class as usize].in_flight;
        let has_room = match class {
            Class::Commit => in_flight(class) < COMMITS_MAX,
            Class::Behind => in_flight(class) < BEHIND_BYTES_MAX,
            Class::Load | Class::Read => {
                in_flight(Class::Load) + in_flight(Class::Read) < READING_BYTES_MAX
                    || !self.is_writing(now)
            }
            // The background thread may be starved of CPU, so its jobs use no capacity that other
            // classes wait for.
            Class::Background => in_flight(class) == 0,
        };
        let paused_until = self.accounts[class as usize].paused_until;
        has_room.then(|| paused_until.map_or(now, |until| until.min(since + WAIT_MAX)))
    }

    /// Notes that the shard writes records, to a segment or to a journal.
    pub fn note_write(&mut self, now: Instant) {
        self.written_at = Some(now);
    }

    fn is_writing(&self, now: Instant) -> bool {
        self.written_at.is_some_and(|at| now < at + WRITING_SPAN)
    }

    /// The pause after background work that `took` so long on the shard's CPU. A low priority alone
    /// does not protect producers from a thread that is always runnable.
    pub fn cpu_pause(&self, now: Instant, took: Duration) -> Duration {
        if self.is_writing(now) { (took * PAUSE_FACTOR).min(PAUSE_MAX) } else { Duration::ZERO }
    }

    /// Records that a request starts and uses `units` of its class's capacity. Reads and writes
    /// behind a journal use their bytes, a write that has skipped the queue 0, and anything else 1.
    pub fn begin(&mut self, now: Instant, class: Class, units: usize) -> Ticket {
        self.accounts[class as usize].in_flight += units;
        Ticket { dir: self.dir, class, units, begun_at: now }
    }

    /// A request has ended after it has moved `bytes`.
    pub fn end(&mut self, now: Instant, volume: &VolumeLoad, ticket: Ticket, bytes: u64) {
        let class = ticket.class;
        let took = now - ticket.begun_at;
        let mut own = self.accounts[class as usize];
        own.in_flight -= ticket.units;
        own.ended_at = Some(now);
        own.charge += (bytes / class.share()).min(CREDIT_BYTES_MAX);
        let yields_to = |other: Class| {
            let other = &self.accounts[other as usize];
            let has_overlapped = other.in_flight > 0 || other.ended_at > Some(ticket.begun_at);
            has_overlapped && other.charge < own.charge
        };
        let delay = match class {
            Class::Background if yields_to(Class::Load) || yields_to(Class::Read) => took,
            Class::Read | Class::Background if yields_to(Class::Commit) => {
                took.min(volume.latency(now))
            }
            Class::Background if yields_to(Class::Behind) => took,
            _ => Duration::ZERO,
        };
        own.paused_until = own.paused_until.max(Some(now + (delay * PAUSE_FACTOR).min(PAUSE_MAX)));
        self.accounts[class as usize] = own;
        for other in &mut self.accounts {
            other.charge = other.charge.max(own.charge.saturating_sub(CREDIT_BYTES_MAX));
        }
        if class == Class::Commit {
            volume.observe(now, took);
        }
    }
}

#[cfg(test)]
mod tests;
