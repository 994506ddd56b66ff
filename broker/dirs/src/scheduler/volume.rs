//! The one queue in which all shards wait for the volume of a log directory.
//!
//! The file system's own commits stand in the device's queue, and a shard that writes can have to
//! sleep until they end. So the device gets only a *window* of bytes, and the rest waits here. Two
//! counters keep the order, as in Seastar: a shard *claims* the next bytes, and may use them once
//! no more than a window of earlier claims is still to be *released*.
//!
//! The window follows the latency. It grows while requests are faster than a goal, and shrinks
//! while they are slower. The goal is a multiple of the latency without a queue, so a distant
//! device keeps its bandwidth. A busy shard sees its completions late, so only the time counts in
//! which it has seen a request unfinished.

use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize};
use std::time::{Duration, Instant};

/// The smallest window and the smallest portion. Smaller writes would waste operations.
const PORTION_BYTES_MIN: u64 = 256 << 10;
/// The largest portion, which is the largest request.
pub(super) const PORTION_BYTES_MAX: u64 = 1 << 20;
/// The goal is this many times the latency without a queue.
const GOAL_FACTOR: u32 = 2;
/// The goal rises by 1/128 of each slow request's time. So it takes seconds to reach that of a
/// distant device, and a passing load of others hardly moves it.
const GOAL_RISE_SHARE: u32 = 128;
/// The lowest goal. A waiting shard polls, and the device must not run dry meanwhile.
const GOAL_MIN: Duration = Duration::from_millis(8);
/// A higher goal is measured again after this time, for which the device's queue has to run empty.
const GOAL_AGE_MAX: Duration = Duration::from_secs(10);
/// While producers' records wait, other requests move 1/8 as many bytes as those.
const YIELDING_SHARE: i64 = 8;
/// The estimate of a commit's latency falls by 1/1000 of the elapsed time.
const LATENCY_DECAY: u32 = 1000;

/// A shard's place in the queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct BandwidthClaim {
    position: u64,
    pub bytes: u64,
}

/// The load on the volume of a log directory, shared by all shards.
#[derive(Debug)]
pub struct VolumeLoad {
    claimed: AtomicU64,
    released: AtomicU64,
    window: AtomicU64,
    goal_micros: AtomicU64,
    /// When the goal is too old, in microseconds since `epoch`.
    goal_expires_at: AtomicU64,
    /// How many shards wait with producers' records.
    pub(super) waiting_writers: AtomicUsize,
    /// How many shards have done so for most of the last seconds.
    pub(super) saturated_shards: AtomicUsize,
    /// How many shards have requests in flight, and have seen none of them end for a while.
    pub(super) stalled_shards: AtomicUsize,
    /// The bytes that other requests may move ahead of those records.
    yielding_credit: AtomicI64,
    epoch: OnceLock<Instant>,
    /// When the latency estimate will have fallen to zero, in microseconds since `epoch`.
    calm_at: AtomicU64,
}

impl Default for VolumeLoad {
    fn default() -> VolumeLoad {
        VolumeLoad {
            claimed: 0.into(),
            released: 0.into(),
            window: PORTION_BYTES_MAX.into(),
            goal_micros: (GOAL_MIN.as_micros() as u64).into(),
            goal_expires_at: 0.into(),
            waiting_writers: 0.into(),
            saturated_shards: 0.into(),
            stalled_shards: 0.into(),
            yielding_credit: 0.into(),
            epoch: OnceLock::new(),
            calm_at: 0.into(),
        }
    }
}

impl VolumeLoad {
    /// Whether the volume works, but producers' records have had to wait for it for some seconds.
    pub fn is_saturated(&self) -> bool {
        self.saturated_shards.load(Relaxed) > 0
    }

    /// How many bytes the device may have in flight.
    pub fn window_bytes(&self) -> u64 {
        self.window.load(Relaxed)
    }

    /// How many bytes one log may write when it has its turn.
    pub fn portion_bytes(&self) -> u64 {
        1 << (self.window_bytes() / 4).clamp(PORTION_BYTES_MIN, PORTION_BYTES_MAX).ilog2()
    }

    pub(super) fn goal(&self) -> Duration {
        Duration::from_micros(self.goal_micros.load(Relaxed))
    }

    pub(super) fn claim(&self, bytes: u64) -> BandwidthClaim {
        BandwidthClaim { position: self.claimed.fetch_add(bytes, Relaxed), bytes }
    }

    pub(super) fn admits(&self, claim: BandwidthClaim) -> bool {
        claim.position < self.released() + self.window_bytes()
    }

    /// Gives claimed bytes back, whether they were used or not.
    pub(super) fn release(&self, bytes: u64) {
        self.released.fetch_add(bytes, Relaxed);
    }

    pub(super) fn released(&self) -> u64 {
        self.released.load(Relaxed)
    }

    fn outstanding(&self) -> u64 {
        self.claimed.load(Relaxed).saturating_sub(self.released())
    }

    /// Whether a request meets next to no queue in the device, because the window is so small.
    pub(super) fn is_unqueued(&self) -> bool {
        self.window_bytes() < 2 * PORTION_BYTES_MIN
    }

    /// Adapts the window to a request of `bytes`, before those are released. Shards can overwrite
    /// each other's updates, which only loses a sample.
    pub(super) fn adapt(&self, now: Instant, bytes: u64, took: Duration, was_unqueued: bool) {
        let goal = self.goal();
        if was_unqueued {
            let highest = goal + took.min(8 * goal) / GOAL_RISE_SHARE;
            let next = (took * GOAL_FACTOR).clamp(goal * 7 / 8, highest).max(GOAL_MIN);
            self.goal_micros.store(next.as_micros() as u64, Relaxed);
            self.goal_expires_at.store(self.micros(now, GOAL_AGE_MAX), Relaxed);
        } else if goal > 2 * GOAL_MIN
            && self.goal_expires_at.load(Relaxed) < self.micros(now, Duration::ZERO)
        {
            return self.window.store(PORTION_BYTES_MIN, Relaxed);
        }
        let window = self.window_bytes();
        let step = (bytes as f64 * took.abs_diff(goal).div_duration_f64(took.max(goal))) as u64 / 2;
        if took > goal {
            self.window.store(window.saturating_sub(step).max(PORTION_BYTES_MIN), Relaxed);
        } else if self.outstanding() >= window {
            self.window.store(window + step, Relaxed);
        }
    }

    /// Whether requests for which no producer waits have to leave the volume to others.
    pub(super) fn must_yield(&self) -> bool {
        self.waiting_writers.load(Relaxed) > 0 && self.yielding_credit.load(Relaxed) <= 0
    }

    /// Counts the bytes of a request that yields, or of one to which such requests yield.
    pub(super) fn share_out(&self, bytes: u64, yields: bool) {
        let change = if yields { -(bytes as i64) } else { bytes as i64 / YIELDING_SHARE };
        let limit = PORTION_BYTES_MAX as i64;
        let credit = self.yielding_credit.load(Relaxed) + change;
        self.yielding_credit.store(credit.clamp(-limit, limit), Relaxed);
    }

    /// The latency estimate for a commit: the slowest one so far, minus the decay since then.
    pub(super) fn latency(&self, now: Instant) -> Duration {
        let left = self.calm_at.load(Relaxed).saturating_sub(self.micros(now, Duration::ZERO));
        Duration::from_micros(left) / LATENCY_DECAY
    }

    pub(super) fn observe(&self, now: Instant, took: Duration) {
        if took > self.latency(now) {
            self.calm_at.fetch_max(self.micros(now, took * LATENCY_DECAY), Relaxed);
        }
    }

    fn micros(&self, now: Instant, later: Duration) -> u64 {
        (now.saturating_duration_since(*self.epoch.get_or_init(|| now)) + later).as_micros() as u64
    }
}
