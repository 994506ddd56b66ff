//! Lets busy logs do without the cached journal while producers queue up in front of the shard.
//!
//! The journal costs a third of a full shard's time, and only makes acknowledgements earlier. That
//! is worth nothing while requests wait in the sockets for longer than a log takes to fill a piece.
//! Those logs then *gather*: their acknowledgements wait for the large write that they would make
//! anyway. The shard gets through its queue sooner, and Linux has no journal to write back.
//!
//! ```text
//!      enough input waits, and the volume is free
//! off ───────────────────────────────────────────▶ on
//!  ▲ ◀─────────────────────────────────────────────┤ neither input nor writes wait
//!  └────────────── paused ◀────────────────────────┘ a write takes too long
//! ```
//!
//! Invariant: a log that gathers is in the list of busy logs. When it may no longer gather, it is
//! woken, and so gets another route. Quiet logs never gather.

use std::time::Instant;

use super::limits::{
    GATHERING_INPUT_BYTES_MIN, GATHERING_PAUSE, GATHERING_REVIEW, GATHERING_WAIT_MAX,
    PIECE_TIME_MAX,
};
use super::logs::{LogMut, LogPace, LogTable};
use super::route::JournalConditions;
use crate::journal::JournalKind;
use crate::{ChunkAllocator, Log};

/// The gathering logs of one cached journal.
pub struct Gathering<T: LogTable> {
    is_on: bool,
    /// The logs that have lately filled a piece in time.
    busy: Vec<T::Key>,
    /// The input that would fill the pieces of all busy logs, if each is half full.
    input_bytes: u64,
    now: Option<Instant>,
    review_at: Option<Instant>,
    paused_until: Option<Instant>,
}

impl<T: LogTable> Gathering<T> {
    pub fn new() -> Gathering<T> {
        Gathering {
            is_on: false,
            busy: Vec::new(),
            input_bytes: 0,
            now: None,
            review_at: None,
            paused_until: None,
        }
    }

    pub fn is_on(&self) -> bool {
        self.is_on
    }

    /// When [`Gathering::begin_turn`] has to be called even if nothing happens.
    pub fn deadline(&self) -> Option<Instant> {
        self.review_at.filter(|_| self.is_on)
    }

    /// How much waiting input makes gathering worthwhile, if this turn needs to know. The owner has
    /// to ask the kernel, so it is rarely needed while gathering is off.
    #[inline]
    pub fn input_bytes_wanted(&self, now: Instant) -> Option<u64> {
        let is_needed = self.is_on || (!self.busy.is_empty() && self.review_at <= Some(now));
        is_needed.then(|| self.input_bytes.max(GATHERING_INPUT_BYTES_MIN))
    }

    /// Decides whether busy logs gather in this turn. They do only while the journal is open, and
    /// has room to take over.
    #[inline]
    pub fn begin_turn(
        &mut self,
        now: Instant,
        logs: &mut T,
        conditions: &JournalConditions,
        is_journal_ready: bool,
    ) {
        self.now = Some(now);
        let Some(wanted) = self.input_bytes_wanted(now) else { return };
        if self.review_at <= Some(now) {
            self.review_at = Some(now + GATHERING_REVIEW);
            self.review(now, logs);
        }
        let has_input = conditions.waiting_input_bytes >= wanted;
        // Input that waits for the shard turns into writes that wait for the volume, if the volume
        // is a little slower than the shard. But a volume that is busy from the start is too slow.
        let is_worthwhile = if self.busy.is_empty() {
            false
        } else if self.is_on {
            has_input || conditions.has_queued_writes
        } else {
            has_input && !conditions.has_queued_writes
        };
        let is_allowed =
            is_journal_ready && !conditions.is_volume_behind && self.paused_until <= Some(now);
        let was_on = std::mem::replace(&mut self.is_on, is_worthwhile && is_allowed);
        if was_on && !self.is_on {
            self.busy.iter().for_each(|key| release(logs, *key));
        }
    }

    /// Takes the logs off the list that are no longer busy, and pauses if the volume is too slow.
    fn review(&mut self, now: Instant, logs: &mut T) {
        self.input_bytes = 0;
        self.busy.retain(|key| {
            let Some(LogMut { log, usage, .. }) = logs.log_mut(*key, JournalKind::Cached) else {
                return false;
            };
            let pace = &mut usage.pace;
            if let Some((offset, since)) = pace.awaited {
                if log.durable_offset() >= offset {
                    pace.awaited = Some((log.end_offset(), now));
                } else if since + GATHERING_WAIT_MAX <= now {
                    self.paused_until = Some(now + GATHERING_PAUSE);
                }
            }
            // The producers of a log whose pieces wait for the volume may send nothing meanwhile.
            let has_pieces = pace.awaited.is_some() && log.has_pending_pieces();
            if has_pieces || pace.busy_until > Some(now) {
                self.input_bytes += log.config().gather_bytes / 2;
                return true;
            }
            pace.busy_until = None;
            release(logs, *key);
            false
        });
    }

    /// Notes how far a log with new records has got, and returns whether it gathers them.
    #[inline]
    pub(super) fn takes<M: ChunkAllocator>(
        &mut self,
        key: T::Key,
        log: &Log<M>,
        pace: &mut LogPace,
    ) -> bool {
        let Some(now) = self.now else { return false };
        let piece = log.current_piece();
        if pace.piece.is_none_or(|(earlier, _)| earlier != piece) {
            let earlier = pace.piece.replace((piece, now));
            let is_in_time = earlier.is_some_and(|(_, since)| now <= since + PIECE_TIME_MAX);
            if is_in_time && pace.busy_until.replace(now + PIECE_TIME_MAX).is_none() {
                self.busy.push(key);
            }
        }
        let gathers = self.is_on && pace.busy_until.is_some();
        if gathers && pace.awaited.is_none() {
            pace.awaited = Some((log.end_offset(), now));
        }
        gathers
    }

    /// Asserts that somebody will wake a log if it gathers.
    pub(super) fn check_log(&self, pace: &LogPace) {
        let is_listed = self.is_on && pace.busy_until.is_some();
        assert!(pace.awaited.is_none() || is_listed, "a log that gathers is watched");
    }
}

/// Has a log's records routed again, if it gathers.
fn release<T: LogTable>(logs: &mut T, key: T::Key) {
    let log = logs.log_mut(key, JournalKind::Cached);
    if log.is_some_and(|log| log.usage.pace.awaited.take().is_some()) {
        logs.wake(key);
    }
}
