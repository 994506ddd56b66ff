//! Keeps the replicas that catch up from filling the network's queues.
//!
//! All shards of a leader share one [`CatchUpWindow`] for each follower. It limits the bytes that
//! the follower has not received yet to a floor, plus what it has received within the last round
//! trip and [`QUEUE_MS`]. So the records that producers wait for find a short queue at any speed.
//! Another sender's queue does not shrink the window below the floor, and TCP divides the link. The
//! follower's disk does not count, because the follower reports a push when that arrives.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

/// The smallest window, in bytes. It also makes several leaders share a link evenly.
const FLOOR_BYTES: usize = 256 << 10;
/// One push takes 1/8 of the window.
const PUSHES_PER_WINDOW: usize = 8;
/// The milliseconds that pushes may spend in queues. Other TCP senders keep a router's queue full,
/// so this has to be above the length of a usual one.
const QUEUE_MS: i64 = 120;
/// After this many milliseconds, the window begins again at its floor. That empties its own queue,
/// and shows the present round trip with the queues of other senders.
const MEASUREMENT_MS: i64 = 20_000;
/// A push that has not left stops counting after this many milliseconds, so that a hung disk or a
/// stuck shard does not hold up the other streams.
const CLAIM_MS_MAX: i64 = 1000;
/// After this many milliseconds without a receipt, a push stops counting.
const RECEIPT_MS_MAX: i64 = 10_000;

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

/// What the follower has received lately, of the pushes that have left since `began_ms`.
#[derive(Debug, Default)]
struct RecentReceipts {
    began_ms: i64,
    /// The shortest time from a push to its receipt.
    round_trip_ms: Option<i64>,
    /// The time and the bytes of each receipt, oldest first.
    receipts: VecDeque<(i64, usize)>,
    bytes: usize,
}

impl RecentReceipts {
    fn add(&mut self, now_ms: i64, sent_ms: i64, bytes: usize) {
        if sent_ms >= self.began_ms {
            self.round_trip_ms = Some(self.round_trip_ms.unwrap_or(i64::MAX).min(now_ms - sent_ms));
            self.receipts.push_back((now_ms, bytes));
            self.bytes += bytes;
        }
    }

    fn expire(&mut self, now_ms: i64) {
        if now_ms - self.began_ms > MEASUREMENT_MS {
            *self = RecentReceipts { began_ms: now_ms, ..RecentReceipts::default() };
        }
        let from_ms = now_ms - self.round_trip_ms.unwrap_or(0) - QUEUE_MS;
        let old = self.receipts.partition_point(|(at_ms, _)| *at_ms < from_ms);
        self.bytes -= self.receipts.drain(..old).map(|(_, bytes)| bytes).sum::<usize>();
    }
}

/// What an admitted claim holds of the window.
#[derive(Clone, Copy, Debug)]
struct Grant {
    bytes: usize,
    expires_ms: i64,
}

#[derive(Debug, Default)]
struct WindowState {
    recent: RecentReceipts,
    /// The size of the last push. A batch is sent whole, so the next push may be as large. The
    /// first one leaves alone, or a queue of large batches would pass for the round trip.
    last_push_bytes: Option<usize>,
    /// About how many bytes each waiting claim has to send, by its ticket.
    waiting: BTreeMap<u64, usize>,
    grants: BTreeMap<u64, Grant>,
    granted_bytes: usize,
    next_ticket: u64,
}

impl WindowState {
    fn window_bytes(&self) -> usize {
        FLOOR_BYTES + self.recent.bytes
    }

    fn push_bytes(&self) -> usize {
        self.window_bytes() / PUSHES_PER_WINDOW
    }

    fn admit(&mut self, now_ms: i64) -> u64 {
        self.recent.expire(now_ms);
        while let Some(oldest) = self.grants.first_entry()
            && oldest.get().expires_ms < now_ms
        {
            self.granted_bytes -= oldest.remove().bytes;
        }
        while self.granted_bytes < self.window_bytes()
            && let Some((ticket, backlog_bytes)) = self.waiting.pop_first()
        {
            let expected = self.push_bytes().max(self.last_push_bytes.unwrap_or(FLOOR_BYTES));
            let bytes = expected.min(backlog_bytes);
            self.grants.insert(ticket, Grant { bytes, expires_ms: now_ms + CLAIM_MS_MAX });
            self.granted_bytes += bytes;
        }
        self.waiting.keys().next().copied().unwrap_or(self.next_ticket)
    }
}

/// The queue in which the streams to one follower wait while they catch up. In-sync replicas never
/// take its lock. All times are milliseconds of the steady clock.
#[derive(Debug, Default)]
pub struct CatchUpWindow(Mutex<WindowState>);

impl CatchUpWindow {
    fn lock(&self) -> MutexGuard<'_, WindowState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Joins the queue for one push of a stream that has about `backlog_bytes` to send.
    pub(super) fn claim(self: &Arc<Self>, backlog_bytes: usize) -> CatchUpClaim {
        let mut state = self.lock();
        let ticket = state.next_ticket;
        state.next_ticket += 1;
        state.waiting.insert(ticket, backlog_bytes);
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
        state.last_push_bytes = Some(bytes);
        if let Some(grant) = state.grants.get_mut(&self.ticket) {
            state.granted_bytes = state.granted_bytes - grant.bytes + bytes;
            *grant = Grant { bytes, expires_ms: now_ms + RECEIPT_MS_MAX };
        }
    }

    /// The follower has reported the push, which left at `sent_ms` with this many bytes.
    pub fn received(self, now_ms: i64, sent_ms: i64, bytes: usize) {
        self.window.lock().recent.add(now_ms, sent_ms, bytes);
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
    use super::*;

    const PUSH_BYTES_MAX: usize = 1 << 20;

    /// Lets leaders with 8 endless streams each share a link for 50 s. Its round trip changes after
    /// 5 s. Returns the bytes that each has moved per millisecond of the last 25 s, and the longest
    /// delay of all.
    fn share_link(
        leaders: usize,
        bytes_per_ms: usize,
        round_trips_ms: [i64; 2],
    ) -> (Vec<usize>, i64) {
        let windows = Vec::from_iter((0..leaders).map(|_| Arc::<CatchUpWindow>::default()));
        let claim = |stream: usize| windows[stream % leaders].claim(PUSH_BYTES_MAX);
        let mut streams = Vec::from_iter((0..8 * leaders).map(claim));
        let mut link = VecDeque::<(i64, i64, usize, CatchUpClaim)>::new();
        let mut free_at_ms = 0.0_f64;
        let mut moved = vec![0; leaders];
        let mut longest_ms = 0;
        for now_ms in 0..50_000 {
            while link.front().is_some_and(|(due_ms, ..)| *due_ms <= now_ms) {
                let (_, sent_ms, bytes, claim) = link.pop_front().unwrap();
                // Later, each leader adds to the others' queue, which has no end here.
                if leaders == 1 || now_ms < MEASUREMENT_MS {
                    longest_ms = longest_ms.max(now_ms - sent_ms);
                }
                claim.received(now_ms, sent_ms, bytes);
            }
            for (stream, next) in streams.iter_mut().enumerate() {
                let Some(bytes) = next.granted_bytes(now_ms) else { continue };
                let bytes = bytes.min(PUSH_BYTES_MAX);
                next.sent(now_ms, bytes);
                free_at_ms = free_at_ms.max(now_ms as f64) + bytes as f64 / bytes_per_ms as f64;
                let due_ms = free_at_ms as i64 + round_trips_ms[usize::from(now_ms > 5000)];
                link.push_back((due_ms, now_ms, bytes, std::mem::replace(next, claim(stream))));
                moved[stream % leaders] += if now_ms < 25_000 { 0 } else { bytes };
            }
        }
        (moved.iter().map(|bytes| bytes / 25_000).collect(), longest_ms)
    }

    #[test]
    fn leaders_fill_any_link_together_and_each_adds_a_short_queue() {
        for (leaders, bytes_per_ms, round_trips_ms, delay_ms_max) in [
            (1, 5000, [30, 30], 350),
            (2, 5000, [30, 30], 550),
            (5, 125_000, [1, 1], 750),
            (1, 1_000_000, [1, 1], 250),
            (2, 50_000, [200, 200], 750),
            (1, 12_500, [2, 80], 350),
            (1, 12_500, [30, 130], 400),
            (1, 12_500, [2, 300], 650),
        ] {
            let (rates, longest_ms) = share_link(leaders, bytes_per_ms, round_trips_ms);
            assert!(rates.iter().sum::<usize>() >= bytes_per_ms * 8 / 10, "{rates:?}");
            assert!(rates.iter().all(|it| *it >= bytes_per_ms / leaders / 4), "{rates:?}");
            assert!(longest_ms <= delay_ms_max, "{longest_ms} ms at {rates:?}");
        }
    }

    #[test]
    fn a_claim_takes_as_much_of_the_window_as_it_will_send() {
        let window = CatchUpWindows::default().of(1);
        let admitted = |backlog_bytes| {
            let claims = [(); 100].map(|()| window.claim(backlog_bytes));
            claims.iter().filter_map(|claim| claim.granted_bytes(0)).count()
        };
        assert_eq!(admitted(1000), 100);
        assert_eq!(admitted(PUSH_BYTES_MAX), 1);
        window.claim(PUSH_BYTES_MAX).sent(0, 1000);
        assert_eq!(admitted(PUSH_BYTES_MAX), PUSHES_PER_WINDOW);
        window.claim(PUSH_BYTES_MAX).sent(0, PUSH_BYTES_MAX);
        assert_eq!(admitted(PUSH_BYTES_MAX), 1);
    }

    #[test]
    fn claims_that_hang_hold_up_the_others_only_for_a_second() {
        let window = CatchUpWindows::default().of(1);
        let claims = [(); 2].map(|()| window.claim(PUSH_BYTES_MAX));
        assert_eq!(claims[1].granted_bytes(0), None);
        assert!(claims[1].granted_bytes(CLAIM_MS_MAX + 1).is_some());
        drop(claims);
        assert_eq!(window.lock().granted_bytes, 0);
    }
}
