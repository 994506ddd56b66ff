//! Keeps the replicas that catch up from filling the network's queues.
//!
//! All shards of a leader share one [`CatchUpWindow`] for each follower. It limits the bytes that
//! the follower has not received yet, and it follows their delay, as LEDBAT does (RFC 6817). So the
//! network stays busy, but the records that producers wait for find only a short queue. The
//! follower's disk does not count, because the follower reports a push when that arrives.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

/// The first window and the smallest one, in bytes.
const WINDOW_BYTES_MIN: usize = 64 << 10;
/// One push takes 1/4 of the window.
const PUSHES_PER_WINDOW: usize = 4;
/// Each round adds this many bytes, so that several leaders come to share a link evenly.
const ROUND_BYTES: usize = 8 << 10;
/// The milliseconds that pushes may spend in queues, or half a round trip if that is more. It is
/// well above the turn of a busy shard.
const QUEUE_MS: i64 = 30;
/// A push that has not left stops counting after this many milliseconds, so that a hung disk or a
/// stuck shard does not hold up the other streams.
const CLAIM_MS_MAX: i64 = 1000;
/// After this many milliseconds without a receipt, a push stops counting, and the network is
/// measured anew.
const IDLE_MS: i64 = 10_000;

/// The window of each follower that has a link.
#[derive(Debug, Default)]
pub struct CatchUpWindows(Mutex<BTreeMap<i32, Weak<CatchUpWindow>>>);

impl CatchUpWindows {
    /// The window of the follower with this node id.
    pub fn of(&self, node_id: i32) -> Arc<CatchUpWindow> {
        let mut windows = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        windows.retain(|_, window| window.strong_count() > 0);
        let window = windows.get(&node_id).and_then(Weak::upgrade).unwrap_or_default();
        windows.insert(node_id, Arc::downgrade(&window));
        window
    }
}

/// Sizes the window, once in each *round* of a little more than a round trip.
#[derive(Debug)]
struct DelayController {
    window_bytes: usize,
    /// The shortest delay so far.
    round_trip_ms: i64,
    round_began_ms: i64,
    /// The shortest delay in this round. Only a standing queue raises it, and no late wake-up.
    round_delay_ms: i64,
    /// Whether the window has delayed or shortened a push in this round.
    was_full: bool,
}

impl DelayController {
    fn new(now_ms: i64) -> DelayController {
        DelayController {
            window_bytes: WINDOW_BYTES_MIN,
            round_trip_ms: i64::MAX,
            round_began_ms: now_ms,
            round_delay_ms: i64::MAX,
            was_full: false,
        }
    }

    fn note_delay(&mut self, now_ms: i64, delay_ms: i64) {
        self.round_trip_ms = self.round_trip_ms.min(delay_ms);
        self.round_delay_ms = self.round_delay_ms.min(delay_ms);
        let goal_ms = self.round_trip_ms + QUEUE_MS.max(self.round_trip_ms / 2);
        if now_ms - self.round_began_ms < goal_ms.max(self.round_delay_ms) {
            return;
        }
        // A change shows only a round later, so the root takes half a step.
        let factor = (goal_ms as f64 / self.round_delay_ms as f64).sqrt().clamp(0.5, 2.0);
        let next = (self.window_bytes as f64 * factor) as usize + ROUND_BYTES;
        let highest = if self.was_full { u32::MAX as usize } else { self.window_bytes };
        *self = DelayController {
            window_bytes: next.clamp(WINDOW_BYTES_MIN, highest),
            round_trip_ms: self.round_trip_ms,
            ..DelayController::new(now_ms)
        };
    }
}

/// What an admitted claim holds of the window.
#[derive(Clone, Copy, Debug)]
struct Grant {
    bytes: usize,
    expires_ms: i64,
}

#[derive(Debug)]
struct WindowState {
    controller: DelayController,
    /// The most bytes that each waiting claim can use, by its ticket.
    waiting: BTreeMap<u64, usize>,
    grants: BTreeMap<u64, Grant>,
    granted_bytes: usize,
    next_ticket: u64,
}

impl WindowState {
    fn push_bytes(&self) -> usize {
        self.controller.window_bytes / PUSHES_PER_WINDOW
    }

    fn admit(&mut self, now_ms: i64) -> u64 {
        if now_ms - self.controller.round_began_ms > IDLE_MS {
            self.controller = DelayController::new(now_ms);
        }
        while let Some(oldest) = self.grants.first_entry()
            && oldest.get().expires_ms < now_ms
        {
            self.granted_bytes -= oldest.remove().bytes;
        }
        while self.granted_bytes < self.controller.window_bytes
            && let Some((ticket, bytes_max)) = self.waiting.pop_first()
        {
            let bytes = self.push_bytes().min(bytes_max);
            self.grants.insert(ticket, Grant { bytes, expires_ms: now_ms + CLAIM_MS_MAX });
            self.granted_bytes += bytes;
        }
        self.controller.was_full |= !self.waiting.is_empty();
        self.waiting.keys().next().copied().unwrap_or(self.next_ticket)
    }
}

/// The queue in which the streams to one follower wait while they catch up. In-sync replicas never
/// take its lock. All times are milliseconds of the steady clock.
#[derive(Debug)]
pub struct CatchUpWindow(Mutex<WindowState>);

impl Default for CatchUpWindow {
    fn default() -> CatchUpWindow {
        CatchUpWindow(Mutex::new(WindowState {
            controller: DelayController::new(0),
            waiting: BTreeMap::new(),
            grants: BTreeMap::new(),
            granted_bytes: 0,
            next_ticket: 0,
        }))
    }
}

impl CatchUpWindow {
    fn lock(&self) -> MutexGuard<'_, WindowState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Joins the queue for one push of at most `bytes_max`.
    pub(super) fn claim(self: &Arc<Self>, bytes_max: usize) -> CatchUpClaim {
        let mut state = self.lock();
        let ticket = state.next_ticket;
        state.next_ticket += 1;
        state.waiting.insert(ticket, bytes_max);
        CatchUpClaim { window: Arc::clone(self), ticket }
    }

    /// Admits the claims that fit. Returns the ticket below which all are admitted.
    pub(super) fn admit(&self, now_ms: i64) -> u64 {
        self.lock().admit(now_ms)
    }
}

/// The place of one push in a [`CatchUpWindow`], until this is dropped.
#[derive(Debug)]
pub(super) struct CatchUpClaim {
    window: Arc<CatchUpWindow>,
    pub ticket: u64,
}

impl CatchUpClaim {
    /// The bytes that the push may have, or `None` while it has to wait.
    pub fn granted_bytes(&self, now_ms: i64) -> Option<usize> {
        let mut state = self.window.lock();
        (self.ticket < state.admit(now_ms)).then(|| state.push_bytes())
    }

    /// The push has left with this many bytes. A large batch can exceed the grant.
    pub fn sent(&self, now_ms: i64, bytes: usize) {
        let state = &mut *self.window.lock();
        // A throttled stream has one push at a time, so it never has to wait.
        state.controller.was_full |= 2 * bytes > state.push_bytes();
        if let Some(grant) = state.grants.get_mut(&self.ticket) {
            state.granted_bytes = state.granted_bytes - grant.bytes + bytes;
            *grant = Grant { bytes, expires_ms: now_ms + IDLE_MS };
        }
    }

    /// The follower has reported the push, which left at `sent_ms`.
    pub fn received(self, now_ms: i64, sent_ms: i64) {
        self.window.lock().controller.note_delay(now_ms, (now_ms - sent_ms).max(1));
    }
}

impl Drop for CatchUpClaim {
    fn drop(&mut self) {
        let mut state = self.window.lock();
        state.waiting.remove(&self.ticket);
        state.granted_bytes -= state.grants.remove(&self.ticket).map_or(0, |grant| grant.bytes);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const PUSH_BYTES_MAX: usize = 1 << 20;

    /// Lets leaders with 8 endless streams each share a link for 30 s. Returns the bytes that each
    /// has moved per millisecond of the last 10 s, and the longest delay of all.
    fn share_link(leaders: usize, bytes_per_ms: usize, round_trip_ms: i64) -> (Vec<usize>, i64) {
        let windows = Vec::from_iter((0..leaders).map(|_| Arc::<CatchUpWindow>::default()));
        let claim = |stream: usize| windows[stream % leaders].claim(PUSH_BYTES_MAX);
        let mut streams = Vec::from_iter((0..8 * leaders).map(claim));
        let mut link = VecDeque::<(i64, i64, CatchUpClaim)>::new();
        let mut free_at_ms = 0.0_f64;
        let mut moved = vec![0; leaders];
        let mut longest_ms = 0;
        for now_ms in 0..30_000 {
            while link.front().is_some_and(|(due_ms, ..)| *due_ms <= now_ms) {
                let (_, sent_ms, claim) = link.pop_front().unwrap();
                longest_ms = longest_ms.max(now_ms - sent_ms);
                claim.received(now_ms, sent_ms);
            }
            for (stream, next) in streams.iter_mut().enumerate() {
                let Some(bytes) = next.granted_bytes(now_ms) else { continue };
                let bytes = bytes.min(PUSH_BYTES_MAX);
                next.sent(now_ms, bytes);
                free_at_ms = free_at_ms.max(now_ms as f64) + bytes as f64 / bytes_per_ms as f64;
                let due_ms = free_at_ms as i64 + round_trip_ms;
                link.push_back((due_ms, now_ms, std::mem::replace(next, claim(stream))));
                moved[stream % leaders] += if now_ms < 20_000 { 0 } else { bytes };
            }
        }
        (moved.iter().map(|bytes| bytes / 10_000).collect(), longest_ms)
    }

    #[test]
    fn leaders_fill_any_link_together_with_a_short_queue() {
        for (leaders, bytes_per_ms, round_trip_ms, delay_ms_max) in [
            (1, 5000, 30, 120),
            (2, 5000, 30, 120),
            (5, 125_000, 1, 100),
            (1, 1_000_000, 1, 100),
            (2, 50_000, 200, 500),
        ] {
            let (rates, longest_ms) = share_link(leaders, bytes_per_ms, round_trip_ms);
            assert!(rates.iter().sum::<usize>() >= bytes_per_ms * 95 / 100, "{rates:?}");
            assert!(rates.iter().all(|it| *it >= bytes_per_ms / leaders / 4), "{rates:?}");
            assert!(longest_ms <= delay_ms_max, "{longest_ms} ms at {rates:?}");
        }
    }

    #[test]
    fn a_stream_with_one_push_at_a_time_comes_to_get_full_pushes() {
        let window = CatchUpWindows::default().of(1);
        let mut bytes = 0;
        for sent_ms in (0..6000).step_by(60) {
            let claim = window.claim(PUSH_BYTES_MAX);
            bytes = claim.granted_bytes(sent_ms).unwrap().min(PUSH_BYTES_MAX);
            claim.sent(sent_ms, bytes);
            claim.received(sent_ms + 60, sent_ms);
        }
        assert_eq!(bytes, PUSH_BYTES_MAX);
    }

    #[test]
    fn claims_that_hang_hold_up_the_others_only_for_a_second() {
        let window = CatchUpWindows::default().of(1);
        let claims = [(); PUSHES_PER_WINDOW + 1].map(|()| window.claim(PUSH_BYTES_MAX));
        assert_eq!(claims[PUSHES_PER_WINDOW].granted_bytes(0), None);
        assert!(claims[PUSHES_PER_WINDOW].granted_bytes(CLAIM_MS_MAX + 1).is_some());
        drop(claims);
        assert_eq!(window.lock().granted_bytes, 0);
    }
}
