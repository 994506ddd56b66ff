//! Decides which part of a journal may be overwritten, and which logs must write to free more.
//!
//! Positions here are sequence numbers: they count all bytes that the journal has ever had. A *pin*
//! keeps a log's entries from being overwritten. To *demand* a pin is to tell its log to store
//! those records in its segment.
//!
//! Invariant: for every entry whose bytes are not stored in their segment, there is a pin at or
//! before the entry's frame. The journal is never overwritten from its oldest pin on.

use std::collections::VecDeque;

use super::limits::{RESERVE, STRIDE};
use super::logs::{JournalUsage, LogMut, LogTable};
use crate::journal::JournalKind;
use crate::{FileId, Log, SegmentExtent};

/// Keeps the journal from `sequence` on, until a segment is stored up to `position`.
struct JournalPin<Key> {
    sequence: u64,
    key: Key,
    file: FileId,
    position: u64,
}

/// The space of one journal.
pub struct JournalSpace<T: LogTable> {
    kind: JournalKind,
    /// The journal's size in bytes.
    pub size: u64,
    /// Where the next frame begins.
    head: u64,
    /// Oldest first. Pins are numbered in the order in which they are made.
    pins: VecDeque<JournalPin<T::Key>>,
    /// The number of the oldest pin.
    first: u64,
    /// The logs of the pins before this number have been told to write.
    demanded: u64,
}

impl<T: LogTable> JournalSpace<T> {
    pub fn new(kind: JournalKind, size: u64) -> JournalSpace<T> {
        JournalSpace { kind, size, head: 0, pins: VecDeque::new(), first: 0, demanded: 0 }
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
        self.size - self.used()
    }

    /// The free bytes that new records may use. The rest is kept for copies of failed logs.
    #[inline]
    pub fn spare(&self) -> u64 {
        self.free().saturating_sub(RESERVE.of(self.size))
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
        let reach = STRIDE.of(self.size);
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
        assert!(self.used() <= self.size, "the needed frames fit into the journal");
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

    /// Has logs store what they have pinned before `sequence`, for at most `count` needed pins.
    /// Returns how many there were.
    #[inline]
    pub fn demand(&mut self, logs: &mut T, sequence: u64, count: usize) -> usize {
        let mut needed = 0;
        while needed < count
            && let Some(pin) = self.pins.get((self.demanded - self.first) as usize)
            && pin.sequence < sequence
        {
            if self.is_needed(logs, self.demanded)
                && let Some(LogMut { log, .. }) = logs.log_mut(pin.key, self.kind)
            {
                log.demand(self.kind, pin.file, pin.position);
                logs.wake(pin.key);
                needed += 1;
            }
            self.demanded += 1;
        }
        needed
    }
}
