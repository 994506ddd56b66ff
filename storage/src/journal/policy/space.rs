//! Decides which part of a journal may be overwritten, and which logs must write to free more.
//!
//! Positions here are sequence numbers: they count all bytes that the journal has ever had. A *pin*
//! keeps a log's entries from being overwritten. To *demand* a pin is to tell its log to store
//! those records in its segment.
//!
//! Invariant: for every entry whose bytes are not stored in their segment, there is a pin at or
//! before the entry's frame. The journal is never overwritten from its oldest pin on.

use std::collections::VecDeque;

use super::logs::{JournalUsage, LogMut, LogTable};
use crate::journal::{JournalKind, JournalSizes};
use crate::{FileId, Log, SegmentExtent};

/// New records leave 1/16 of the journal free. A failed log cannot store its records, so its pin
/// moves only if there is room for a new copy of them.
const RESERVE_SHARE: u64 = 16;
/// Logs keep pace with the producers once 1/4 of the usual size is not stored. Their entries then
/// span half of it, which is where they would become overdue all at once.
const PACING_SHARE: u64 = 4;
/// Busy logs wait once their entries span 13/16 of the journal. Quiet logs use the rest.
const SPAN_SIXTEENTHS_MAX: u64 = 13;
/// They also wait once 11/16 of the journal is not stored. That figure falls with every write,
/// while the span falls in jumps.
const UNSTORED_SIXTEENTHS_MAX: u64 = 11;
/// A pin covers a log's entries in 1/16 of the usual size, which bounds the number of pins.
const PIN_SHARE: u64 = 16;

/// Keeps the journal from `sequence` on, until a segment is stored up to `position`.
struct JournalPin<Key> {
    sequence: u64,
    key: Key,
    file: FileId,
    position: u64,
}

/// The space of one journal.
pub struct JournalSpace<T: LogTable> {
    /// The log directory.
    dir: T::Dir,
    kind: JournalKind,
    pub sizes: JournalSizes,
    /// The most bytes that the needed entries may span before busy logs wait.
    span_max: u64,
    /// The most bytes that may depend on the journal before busy logs wait.
    unstored_max: u64,
    /// The bytes that depended on it when that limit was set.
    last_unstored: u64,
    /// Where the next frame begins.
    head: u64,
    /// Oldest first. Pins are numbered in the order in which they are made.
    pins: VecDeque<JournalPin<T::Key>>,
    /// The number of the oldest pin.
    first: u64,
    /// The logs of the pins before this number have been told to write.
    demanded: u64,
    /// The bytes that [`JournalSpace::pace`] has demanded beyond those that have come in.
    lead: u64,
}

impl<T: LogTable> JournalSpace<T> {
    pub fn new(dir: T::Dir, kind: JournalKind, sizes: JournalSizes) -> JournalSpace<T> {
        let pins = VecDeque::new();
        JournalSpace {
            dir,
            kind,
            sizes,
            span_max: 0,
            unstored_max: 0,
            last_unstored: 0,
            head: 0,
            pins,
            first: 0,
            demanded: 0,
            lead: 0,
        }
    }

    /// Sets the `size` to which busy logs may fill the journal, and how many unstored `bytes` the
    /// disk allows. If more are there already, the limits fall by half of what the disk stores, so
    /// that producers keep the other half.
    #[inline]
    pub fn limit(&mut self, logs: &T, size: u64, bytes: u64) {
        let unstored = self.unstored(logs);
        let before = std::mem::replace(&mut self.last_unstored, unstored);
        let stored = before.saturating_sub(unstored);
        let floor = self.unstored_max.min(before.max(unstored)).saturating_sub(stored / 2);
        self.unstored_max = bytes.min(size / 16 * UNSTORED_SIXTEENTHS_MAX).max(floor);
        self.span_max =
            (size / 16).max(self.unstored_max / UNSTORED_SIXTEENTHS_MAX) * SPAN_SIXTEENTHS_MAX;
    }

    #[inline]
    pub fn head(&self) -> u64 {
        self.head
    }

    /// Takes `bytes` for a frame.
    #[inline]
    pub fn advance(&mut self, bytes: u64) {
        assert!(bytes <= self.free(), "a frame overwrites no pinned entry");
        self.head += bytes;
    }

    /// Where the oldest needed frame begins.
    #[inline]
    pub fn tail(&self) -> u64 {
        self.pins.front().map_or(self.head, |pin| pin.sequence)
    }

    #[inline]
    pub fn used(&self) -> u64 {
        self.head - self.tail()
    }

    #[inline]
    pub fn free(&self) -> u64 {
        self.sizes.burst - self.used()
    }

    /// The free bytes that new records may use. The rest is kept for copies of failed logs.
    #[inline]
    pub fn spare(&self) -> u64 {
        self.free().saturating_sub(self.sizes.burst / RESERVE_SHARE)
    }

    /// The number of the next pin.
    #[inline]
    pub fn next_pin(&self) -> u64 {
        self.first + self.pins.len() as u64
    }

    /// How many pins have logs that have not been told to write. A slow log has one.
    pub fn waiting_pins(&self) -> u64 {
        self.next_pin() - self.demanded
    }

    /// The log that holds the oldest pin.
    pub fn oldest(&self) -> Option<T::Key> {
        self.pins.front().map(|pin| pin.key)
    }

    /// Pins an extent that begins in the next frame.
    #[inline]
    pub fn pin(&mut self, key: T::Key, usage: &mut JournalUsage, extent: &SegmentExtent) {
        let sequence = self.head;
        let file = extent.file;
        let position = extent.positions.end;
        let last = usage.last_pin.filter(|number| *number >= self.demanded);
        let reach = self.sizes.usual / PIN_SHARE;
        match last.map(|number| &mut self.pins[(number - self.first) as usize]) {
            Some(pin) if pin.file == file && sequence < pin.sequence + reach => {
                pin.position = position;
            }
            _ => {
                usage.last_pin = Some(self.next_pin());
                self.pins.push_back(JournalPin { sequence, key, file, position });
            }
        }
    }

    fn is_needed(&self, logs: &T, number: u64) -> bool {
        let pin = &self.pins[(number - self.first) as usize];
        logs.log(pin.key, self.kind).is_some_and(|(log, usage)| {
            number >= usage.first_pin && !log.is_stored(self.kind, pin.file, pin.position)
        })
    }

    /// Drops the oldest pins as far as their segments are stored.
    #[inline]
    pub fn release(&mut self, logs: &T) {
        while !self.pins.is_empty() && !self.is_needed(logs, self.first) {
            self.pins.pop_front();
            self.first += 1;
        }
        self.demanded = self.demanded.max(self.first);
        self.check_bounds();
    }

    /// Asserts the invariants that are cheap enough for every turn.
    #[inline]
    fn check_bounds(&self) {
        assert!(self.tail() <= self.head, "only frames that exist are pinned");
        assert!(self.used() <= self.sizes.burst, "the needed frames fit into the journal");
        assert!(self.demanded <= self.next_pin(), "only pins that exist are demanded");
    }

    /// Asserts the invariants of the pins.
    pub fn check_invariants(&self) {
        self.check_bounds();
        assert!(self.pins.iter().is_sorted_by_key(|pin| pin.sequence), "the oldest pin is first");
    }

    /// Asserts that the journal keeps the records that a log has not stored.
    pub fn check_pinned(&self, log: &Log<T::Memory>, usage: &JournalUsage) {
        if log.dependent_bytes(self.kind) > 0 {
            assert!(usage.last_pin >= Some(self.first), "unstored records have a pin");
        }
    }

    /// Has the log of the next needed pin before `sequence` store its records. Returns how many
    /// bytes that log has in the journal.
    fn demand_next(&mut self, logs: &mut T, sequence: u64) -> Option<u64> {
        loop {
            let number = self.demanded;
            let pin = self
                .pins
                .get((number - self.first) as usize)
                .filter(|it| it.sequence < sequence)?;
            self.demanded += 1;
            if self.is_needed(logs, number) {
                logs.wake(pin.key);
                let LogMut { log, usage, .. } = logs.log_mut(pin.key, self.kind)?;
                log.demand(self.kind, pin.file, pin.position);
                return Some(usage.dependent_bytes);
            }
        }
    }

    /// Has logs store what they have pinned before `sequence`, for at most `count` pins.
    #[inline]
    pub fn demand(&mut self, logs: &mut T, sequence: u64, count: usize) {
        for _ in 0..count {
            if self.demand_next(logs, sequence).is_none() {
                break;
            }
        }
    }

    /// The bytes that depend on this journal.
    fn unstored(&self, logs: &T) -> u64 {
        logs.dependent_bytes(self.dir, self.kind)
    }

    /// Keeps the segments in step with a write of `bytes`.
    ///
    /// Beyond [`PACING_SHARE`], the oldest logs write as much as comes in. So logs that began
    /// together take turns after a while.
    #[inline]
    pub fn pace(&mut self, logs: &mut T, bytes: u64) {
        let unstored = self.unstored(logs);
        let slack = (self.sizes.usual / PACING_SHARE).min(self.unstored_max / 2);
        if unstored > slack {
            while self.lead < bytes
                && let Some(demanded) = self.demand_next(logs, self.head.saturating_sub(slack))
            {
                self.lead += demanded;
            }
            self.lead = self.lead.saturating_sub(bytes);
        }
    }

    /// How many more bytes busy logs may add now.
    #[inline]
    pub fn allowance(&self, logs: &T) -> u64 {
        let by_span = self.span_max.saturating_sub(self.used());
        by_span.min(self.unstored_max.saturating_sub(self.unstored(logs)))
    }

    /// A log with at most this many unstored bytes is quiet: it has a quarter of its fair share.
    pub fn quiet_bytes(&self, logs: &T) -> u64 {
        self.unstored_max / (4 * logs.count().max(1) as u64)
    }
}
