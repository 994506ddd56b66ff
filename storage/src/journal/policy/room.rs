//! Decides which part of a journal may be overwritten, and which logs must write to free more.
//!
//! Positions here are sequence numbers: they count the journal's bytes over all laps.
//! A *lap* is one pass through the file, which is a ring buffer. A *pin* keeps a log's entries from
//! being overwritten. To *demand* a pin is to tell its log to store those records in its segment.
//!
//! Invariant: for every entry whose bytes are not stored in their segment, there is a pin at or
//! before the entry's frame. The journal is never overwritten from its oldest pin on.

use std::collections::VecDeque;
use std::time::Duration;

use super::logs::{LogMut, LogTable, Usage};
use crate::journal::Kind;
use crate::{Extent, FileId};

/// New records leave 1/16 of the journal free. A failed log cannot store its records, so its pin
/// moves only if there is room for a new copy of them.
const RESERVE_SHARE: u64 = 16;
/// Logs keep pace with the producers once 1/4 of the journal is not stored. Their entries then span
/// half of the journal, which is where they would become overdue all at once.
const PACING_SHARE: u64 = 4;
/// When logs take turns, their entries span twice as many bytes as are not stored, because the
/// average log is halfway to its next write.
const SPAN_PER_UNSTORED_BYTE: u64 = 2;
/// Writes are delayed once the entries span 5/8 of the journal. A disk that keeps up needs 4/8, and
/// some more for its writes in flight.
const DELAY_FROM_EIGHTHS: u64 = 5;
/// A pin covers a log's entries in 1/16 of the journal, which bounds the number of pins.
const PINS_PER_LAP: u64 = 16;
/// The delay for each byte when the journal is 78 % full, in nanoseconds. The value only decides
/// how full the journal of a slow disk becomes, and not how fast its producers are.
const DELAY_NS_PER_BYTE: u64 = 4;
/// The longest delay after one write.
const DELAY_MAX: Duration = Duration::from_millis(250);

/// Keeps the journal from `sequence` on, until a segment is stored up to `position`.
struct Pin<Key> {
    sequence: u64,
    key: Key,
    file: FileId,
    position: u64,
}

/// The space of one journal.
pub struct Room<T: LogTable> {
    /// The log directory.
    dir: T::Dir,
    kind: Kind,
    /// The bytes of one lap.
    size: u64,
    /// Where the next frame begins.
    head: u64,
    /// Oldest first. Pins are numbered in the order in which they are made.
    pins: VecDeque<Pin<T::Key>>,
    /// The number of the oldest pin.
    first: u64,
    /// The logs of the pins before this number have been told to write.
    demanded: u64,
    /// The bytes that [`Room::pace`] has demanded beyond those that have come in.
    lead: u64,
}

impl<T: LogTable> Room<T> {
    pub fn new(dir: T::Dir, kind: Kind, size: u64) -> Room<T> {
        Room { dir, kind, size, head: 0, pins: VecDeque::new(), first: 0, demanded: 0, lead: 0 }
    }

    #[inline]
    pub fn size(&self) -> u64 {
        self.size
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

    /// Lets the next frame begin a lap.
    pub fn rewind(&mut self) {
        assert!(self.pins.is_empty(), "a replay would take the gap for damage");
        self.head = self.head.next_multiple_of(self.size);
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
        self.free().saturating_sub(self.size / RESERVE_SHARE)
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
    pub fn pin(&mut self, key: T::Key, usage: &mut Usage, extent: &Extent) {
        let sequence = self.head;
        let file = extent.file;
        let position = extent.positions.end;
        let last = usage.last_pin.filter(|number| *number >= self.demanded);
        match last.map(|number| &mut self.pins[(number - self.first) as usize]) {
            Some(pin) if pin.file == file && sequence < pin.sequence + self.size / PINS_PER_LAP => {
                pin.position = position;
            }
            _ => {
                usage.last_pin = Some(self.next_pin());
                self.pins.push_back(Pin { sequence, key, file, position });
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
        assert!(self.demanded <= self.next_pin(), "only pins that exist are demanded");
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
    /// together take turns after the first lap.
    #[inline]
    pub fn pace(&mut self, logs: &mut T, bytes: u64) {
        let unstored = self.unstored(logs);
        let slack = self.size / PACING_SHARE;
        if unstored > slack {
            while self.lead < bytes
                && let Some(demanded) = self.demand_next(logs, self.head.saturating_sub(slack))
            {
                self.lead += demanded;
            }
            self.lead = self.lead.saturating_sub(bytes);
        }
    }

    /// How long the next write has to wait after one of `bytes`.
    ///
    /// The delay begins when the entries reach [`DELAY_FROM_EIGHTHS`], or are about to. It grows
    /// until the producers are as slow as the disk. Without it, they would alternate between full
    /// speed and a standstill.
    #[inline]
    pub fn delay(&self, logs: &T, bytes: u64) -> Duration {
        let span = self.used().max(SPAN_PER_UNSTORED_BYTE * self.unstored(logs));
        let excess = span.saturating_sub(self.size / 8 * DELAY_FROM_EIGHTHS);
        let left = (self.spare() + self.used()).saturating_sub(span).max(1);
        Duration::from_nanos((bytes * DELAY_NS_PER_BYTE).saturating_mul(excess) / left)
            .min(DELAY_MAX)
    }
}
