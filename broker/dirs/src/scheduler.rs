//! The disk scheduler. [`VolumeLoad`], which all shards share, keeps the disk's queue short; each
//! shard's [`IoScheduler`] decides which request goes next. Both are pure: time is an argument.
//!
//! Requests wait in order within their [`IoClass`]. As in Seastar's fair queue, a class is charged
//! its bytes divided by its share, and the ready class with the lowest charge goes first. Ordering
//! alone does not protect a commit that arrives behind a large read. So a class that has exceeded
//! its share pauses after each request that overlapped a more urgent request.
//!
//! Invariant: no request waits for ever. It is released by a completion on its own shard, or at
//! [`IoScheduler::deadline`].

mod meter;
mod volume;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use ringlog_ids::DirIndex;

use self::meter::WriteMeter;
pub use self::volume::VolumeLoad;
use self::volume::{BandwidthClaim, PORTION_BYTES_MAX};

/// The most commits that previously idle logs may have in flight. This is half of a SATA queue,
/// which leaves room for busy logs and reads. Other logs accumulate records meanwhile, so their
/// writes become fewer and larger.
const COMMITS_MAX: usize = 16;
/// In the volume's queue, a request counts with at least this many bytes.
const REQUEST_BYTES_MIN: u64 = 32 << 10;
/// A shard that waits for the volume looks this many times within the volume's latency goal.
const POLLS_PER_GOAL: u32 = 4;
/// At least 1/8 of the time until a shard sees a completion counts as the volume's latency.
const LATE_LOOK_SHARE: u32 = 8;
/// Nothing has ended for this many goals in a *standstill*. Each shard then starts one request
/// anyway, because the cause may be a single file, or another shard that is stuck.
const STANDSTILL_GOALS: u32 = 8;
/// A volume is behind once writes have waited for this long. Many logs can be due at the same time
/// even if it keeps up.
const BEHIND_AFTER: Duration = Duration::from_millis(500);
/// Beside commits, no read starts once this many bytes are being read. A commit then waits for
/// about one fetch of Kafka's default size, and small reads still overlap.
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

/// What a request is for, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IoClass {
    /// A write that producers wait for, and that must not go through the page cache.
    Commit,
    /// A write of records that a journal or the page cache has, or could take instead.
    Behind,
    /// A write of a replica that catches up with its leader.
    CatchUp,
    /// A read that loads a coordinator.
    Load,
    /// A read for a consumer, or ahead of one.
    Read,
    /// A step of compaction, or the removal of a file.
    Background,
}

const CLASSES: [IoClass; 6] = [
    IoClass::Commit,
    IoClass::Behind,
    IoClass::CatchUp,
    IoClass::Load,
    IoClass::Read,
    IoClass::Background,
];

impl IoClass {
    /// The class's weight, in bytes relative to the others.
    fn share(self) -> u64 {
        match self {
            // Whole consumer groups wait for a coordinator to load.
            IoClass::Load => 32,
            // Twice the share of writes lets readers catch up. They yield if the volume is full.
            IoClass::Read | IoClass::CatchUp => 8,
            IoClass::Commit | IoClass::Behind => 4,
            IoClass::Background => 1,
        }
    }

    /// Whether the class waits in the volume's queue.
    fn is_bulk(self) -> bool {
        !matches!(self, IoClass::Commit | IoClass::Background)
    }

    /// Whether the class uses what the producers leave of the volume.
    fn yields(self) -> bool {
        matches!(self, IoClass::CatchUp | IoClass::Read)
    }
}

/// A request in flight, from [`IoScheduler::begin`] to [`IoScheduler::end`].
#[derive(Clone, Copy, Debug)]
pub struct IoTicket {
    /// The log directory whose scheduler has issued the ticket.
    pub dir: DirIndex,
    class: IoClass,
    units: usize,
    /// What the request has claimed in the volume's queue.
    claimed_bytes: u64,
    was_unqueued: bool,
    begun_at: Instant,
}

/// A claim that the volume has not admitted yet.
#[derive(Clone, Copy)]
struct PendingClaim {
    claim: BandwidthClaim,
    /// The volume's released bytes at the last look, and when they were first seen.
    released: u64,
    moved_at: Instant,
}

#[derive(Clone, Copy, Default)]
struct IoClassAccount {
    /// Bytes moved, divided by the share.
    charge: u64,
    /// The capacity units that the class's requests in flight use.
    in_flight: usize,
    begun_at: Option<Instant>,
    ended_at: Option<Instant>,
    paused_until: Option<Instant>,
}

/// One shard's queue for one log directory. It is bounded by the logs and the clients' requests.
pub struct IoScheduler<T> {
    dir: DirIndex,
    /// For each class: the requests in their order, each with the time of its arrival.
    waiting: [VecDeque<(Instant, T)>; CLASSES.len()],
    accounts: [IoClassAccount; CLASSES.len()],
    written_at: Option<Instant>,
    volume: Arc<VolumeLoad>,
    /// When the last two turns began, the newer one first.
    turns: [Option<Instant>; 2],
    pending: Option<PendingClaim>,
    /// The bytes of an admitted claim that no request has used yet.
    granted_bytes: u64,
    /// The bytes that the requests in flight have claimed.
    claimed_bytes: u64,
    /// When one of those last ended, or when the first one began.
    progress_at: Option<Instant>,
    /// Whether they are at a standstill. The volume counts such shards.
    is_stalled: bool,
    /// Whether the shard has started a request in a standstill, and nothing has ended since.
    has_probed: bool,
    /// Since when writes behind a journal have been waiting without a break. The shard counts among
    /// the volume's waiting writers meanwhile.
    writes_wait_since: Option<Instant>,
    meter: WriteMeter,
}

/// Keeps a count of the shards that have some property up to date.
fn recount(count: &AtomicUsize, had: bool, has: bool) {
    match (had, has) {
        (false, true) => _ = count.fetch_add(1, Relaxed),
        (true, false) => _ = count.fetch_sub(1, Relaxed),
        _ => {}
    }
}

impl<T> IoScheduler<T> {
    /// An empty queue for the log directory `dir`, which lies on `volume`.
    pub fn new(dir: DirIndex, volume: Arc<VolumeLoad>) -> IoScheduler<T> {
        IoScheduler {
            dir,
            waiting: Default::default(),
            accounts: Default::default(),
            written_at: None,
            volume,
            turns: [None; 2],
            pending: None,
            granted_bytes: 0,
            claimed_bytes: 0,
            progress_at: None,
            is_stalled: false,
            has_probed: false,
            writes_wait_since: None,
            meter: WriteMeter::default(),
        }
    }

    /// Asserts the invariants. `tickets` are those of all requests in flight that wait in the
    /// volume's queue, and may include others.
    ///
    /// # Panics
    /// An invariant is broken.
    pub fn check_invariants(&self, tickets: impl Iterator<Item = IoTicket>) {
        let claimed_bytes: u64 = tickets.map(|ticket| ticket.claimed_bytes).sum();
        assert_eq!(self.claimed_bytes, claimed_bytes, "each claim ends with its request");
        assert_eq!(self.progress_at.is_some(), claimed_bytes > 0, "a standstill is noticed");
        assert!(self.pending.is_none() || self.granted_bytes == 0, "a shard has one claim");
    }

    /// Whether a write or a consumer's read may start without being queued.
    pub fn is_free(&mut self, now: Instant, class: IoClass) -> bool {
        let is_empty = |class: IoClass| self.waiting[class as usize].is_empty();
        let is_first = is_empty(class) && (class != IoClass::Read || is_empty(IoClass::Load));
        is_first
            && self.ready_at(now, class, now).is_some_and(|at| at <= now)
            && (!class.is_bulk() || self.acquire(now, class == IoClass::Read))
    }

    /// Queues a request.
    pub fn push(&mut self, now: Instant, class: IoClass, request: T) {
        self.waiting[class as usize].push_back((now, request));
    }

    /// The queued requests of a class.
    pub fn queued(&self, class: IoClass) -> impl Iterator<Item = &T> {
        self.waiting[class as usize].iter().map(|(_, request)| request)
    }

    /// Whether the volume stands still, or has not kept up with this shard's writes for a while.
    #[inline]
    pub fn is_behind(&self, now: Instant) -> bool {
        self.writes_wait_since.is_some_and(|since| since + BEHIND_AFTER <= now)
            || self.volume.stalled_shards.load(Relaxed) > 0
    }

    /// Notes that producers wait for the queued writes. Those cannot pile up, so the time so far
    /// does not show that the volume is behind.
    pub fn note_backpressure(&mut self, now: Instant) {
        self.writes_wait_since = self.writes_wait_since.and(Some(now));
    }

    /// Takes the request that is to start now, if there is one. Call it in each turn until there is
    /// none, so that the volume gets back what the shard has claimed and not used.
    pub fn pop(&mut self, now: Instant) -> Option<T> {
        if self.turns[0] != Some(now) {
            self.turns = [Some(now), self.turns[0]];
        }
        let ready = CLASSES.map(|it| self.next_at(now, it).filter(|at| *at <= now).map(|_| it));
        let ready = ready.into_iter().flatten();
        let wants_volume = ready.clone().any(IoClass::is_bulk);
        let may_read = ready.clone().any(|class| matches!(class, IoClass::Load | IoClass::Read));
        let has_volume = wants_volume && self.acquire(now, may_read);
        let ready = ready.filter(|class| has_volume || !class.is_bulk());
        if let Some(class) = ready.min_by_key(|class| self.accounts[*class as usize].charge) {
            return self.waiting[class as usize].pop_front().map(|(_, request)| request);
        }
        if !wants_volume && self.has_claim() {
            self.release_unused_claim();
        }
        let [has_commits, has_behind] = [IoClass::Commit, IoClass::Behind]
            .map(|class| !self.waiting[class as usize].is_empty());
        recount(&self.volume.waiting_writers, self.writes_wait_since.is_some(), has_behind);
        self.writes_wait_since = has_behind.then(|| self.writes_wait_since.unwrap_or(now));
        let is_stalled =
            self.progress_at.is_some_and(|at| at + self.volume.goal() * STANDSTILL_GOALS <= now);
        recount(&self.volume.stalled_shards, self.is_stalled, is_stalled);
        self.is_stalled = is_stalled;
        self.meter.update(now, has_commits || has_behind);
        None
    }

    fn release_unused_claim(&mut self) {
        let pending = self.pending.take().map_or(0, |it| it.claim.bytes);
        self.volume.release(pending + std::mem::take(&mut self.granted_bytes));
    }

    /// The shard has written everything and stops, without waiting for its reads. Their claims go
    /// back to the other shards, which may still have a backlog to write.
    pub fn leave_volume(&mut self) {
        self.release_unused_claim();
        self.volume.release(self.claimed_bytes);
        recount(&self.volume.waiting_writers, self.writes_wait_since.take().is_some(), false);
        recount(&self.volume.stalled_shards, std::mem::take(&mut self.is_stalled), false);
        self.volume = Arc::default();
    }

    fn has_claim(&self) -> bool {
        self.pending.is_some() || self.granted_bytes > 0
    }

    /// Joins the volume's queue, and returns whether it is this shard's turn. Unlike a write, a
    /// read is not cut to the size of a portion.
    fn acquire(&mut self, now: Instant, may_read: bool) -> bool {
        if self.granted_bytes > 0 {
            return true;
        }
        let volume = &self.volume;
        let released = volume.released();
        let pending = self.pending.get_or_insert_with(|| PendingClaim {
            claim: volume.claim(if may_read { PORTION_BYTES_MAX } else { volume.portion_bytes() }),
            released,
            moved_at: now,
        });
        if std::mem::replace(&mut pending.released, released) != released {
            pending.moved_at = now;
        }
        let probes = !self.has_probed && now >= pending.moved_at + volume.goal() * STANDSTILL_GOALS;
        if probes || volume.admits(pending.claim) {
            self.granted_bytes = pending.claim.bytes;
            self.has_probed |= probes;
            self.pending = None;
        }
        self.pending.is_none()
    }

    /// When to call [`IoScheduler::pop`] again even if nothing completes.
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        let classes = CLASSES.into_iter().filter(|it| !it.is_bulk() || self.pending.is_none());
        let is_in_flight = |it: IoClass| it.is_bulk() && self.accounts[it as usize].in_flight > 0;
        let poll = (self.has_claim() || CLASSES.into_iter().any(is_in_flight))
            .then(|| self.next_poll(now));
        classes.filter_map(|class| self.next_at(now, class)).chain(poll).min()
    }

    fn next_poll(&self, now: Instant) -> Instant {
        now + (self.volume.goal() / POLLS_PER_GOAL).min(PAUSE_MAX)
    }

    /// Once a second. Returns whether the volume has just become
    /// [saturated](VolumeLoad::is_saturated).
    pub fn tick(&mut self) -> bool {
        let was_known = self.volume.is_saturated();
        let was_saturated = self.meter.is_saturated;
        self.meter.tick();
        recount(&self.volume.saturated_shards, was_saturated, self.meter.is_saturated);
        // A probe is also repeated, because the first one may have gone to a file that hangs.
        self.has_probed = false;
        self.meter.is_saturated && !was_known
    }

    fn next_at(&self, now: Instant, class: IoClass) -> Option<Instant> {
        let (since, _) = self.waiting[class as usize].front()?;
        self.ready_at(now, class, *since)
    }

    /// When a request that arrived at `since` may start; `None` if only after a completion.
    fn ready_at(&self, now: Instant, class: IoClass, since: Instant) -> Option<Instant> {
        let in_flight = |class: IoClass| self.accounts[class as usize].in_flight;
        let has_capacity = match class {
            IoClass::Commit => in_flight(class) < COMMITS_MAX,
            IoClass::Behind | IoClass::CatchUp => true,
            IoClass::Load | IoClass::Read => {
                in_flight(IoClass::Load) + in_flight(IoClass::Read) < self.reading_bytes_max(now)
                    || !self.is_writing(now)
            }
            // The background thread may be starved of CPU, so its jobs use no capacity that other
            // classes wait for.
            IoClass::Background => in_flight(class) == 0,
        };
        let IoClassAccount { begun_at, paused_until, .. } = self.accounts[class as usize];
        // However many requests wait, only one in each `WAIT_MAX` stops yielding.
        let yields = class.yields()
            && self.volume.must_yield()
            && begun_at.is_some_and(|at| now < at + WAIT_MAX);
        let earliest = if yields { self.next_poll(now) } else { now };
        has_capacity.then(|| earliest.max(paused_until.map_or(now, |it| it.min(since + WAIT_MAX))))
    }

    /// The limit for the bytes of reads in flight while the shard writes. A full shard sees results
    /// only once in a long turn, in which it starts many writes. With one read in each turn, a
    /// consumer that has left the cache would never catch up.
    fn reading_bytes_max(&self, now: Instant) -> usize {
        let commits = &self.accounts[IoClass::Commit as usize];
        if commits.in_flight > 0 || commits.ended_at.is_some_and(|at| now < at + WRITING_SPAN) {
            return READING_BYTES_MAX;
        }
        let factor = (IoClass::Read.share() / IoClass::Behind.share()) as usize;
        READING_BYTES_MAX.max(factor * self.accounts[IoClass::Behind as usize].in_flight)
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

    /// Records that a request starts and uses `units` of its class's capacity. A commit that has
    /// skipped the queue uses 0, other commits and background jobs 1, and the rest their bytes.
    pub fn begin(&mut self, now: Instant, class: IoClass, units: usize) -> IoTicket {
        self.accounts[class as usize].in_flight += units;
        self.accounts[class as usize].begun_at = Some(now);
        let was_unqueued = class.is_bulk() && self.volume.is_unqueued();
        let mut claimed_bytes = 0;
        if class.is_bulk() {
            claimed_bytes = REQUEST_BYTES_MIN.max(units as u64);
            // What exceeds the grant delays later claims.
            self.volume.claim(claimed_bytes.saturating_sub(self.granted_bytes));
            self.granted_bytes = self.granted_bytes.saturating_sub(claimed_bytes);
            self.claimed_bytes += claimed_bytes;
            self.progress_at.get_or_insert(now);
            self.volume.share_out(claimed_bytes, class.yields());
        }
        IoTicket { dir: self.dir, class, units, claimed_bytes, was_unqueued, begun_at: now }
    }

    /// A request has ended after it has moved `bytes`.
    pub fn end(&mut self, now: Instant, ticket: IoTicket, bytes: u64) {
        let class = ticket.class;
        let took = now - ticket.begun_at;
        let volume = &self.volume;
        if class.is_bulk() {
            let last_look = self.turns.into_iter().flatten().find(|at| *at < now);
            let unfinished = last_look.map_or(Duration::ZERO, |at| at - ticket.begun_at);
            // A very late look may mean that the shard itself has slept behind the disk's queue.
            let latency = unfinished.max(took / LATE_LOOK_SHARE);
            volume.adapt(now, ticket.claimed_bytes, latency, ticket.was_unqueued);
            volume.release(ticket.claimed_bytes);
            self.claimed_bytes -= ticket.claimed_bytes;
            self.progress_at = (self.claimed_bytes > 0).then_some(now);
            self.has_probed = false;
        }
        if matches!(class, IoClass::Commit | IoClass::Behind) {
            self.meter.written(bytes, took);
        }
        let mut own = self.accounts[class as usize];
        own.in_flight -= ticket.units;
        own.ended_at = Some(now);
        own.charge += (bytes / class.share()).min(CREDIT_BYTES_MAX);
        let yields_to = |other: IoClass| {
            let other = &self.accounts[other as usize];
            let has_overlapped = other.in_flight > 0 || other.ended_at > Some(ticket.begun_at);
            has_overlapped && other.charge < own.charge
        };
        let delay = match class {
            IoClass::Background if yields_to(IoClass::Load) || yields_to(IoClass::Read) => took,
            IoClass::Read | IoClass::Background if yields_to(IoClass::Commit) => {
                took.min(volume.latency(now))
            }
            IoClass::Background if yields_to(IoClass::Behind) => took,
            _ => Duration::ZERO,
        };
        own.paused_until = own.paused_until.max(Some(now + (delay * PAUSE_FACTOR).min(PAUSE_MAX)));
        self.accounts[class as usize] = own;
        for other in &mut self.accounts {
            other.charge = other.charge.max(own.charge.saturating_sub(CREDIT_BYTES_MAX));
        }
        if class == IoClass::Commit {
            volume.observe(now, took);
        }
    }
}

#[cfg(test)]
mod tests;
