//! Who may add state when the coordinators' memory is short.
//!
//! Anybody may fill the memory up to the *line*, at 90 % of the limit. Growth beyond the line draws
//! on a *reserve*, of which a holder gets a part of what the others leave:
//!
//! | state    | reserve           | a holder's part | the largest holder |
//! |----------|-------------------|-----------------|--------------------|
//! | new      | 10 % of the limit | a quarter       | is refused         |
//! | existing | 40 % of the limit | half            | goes on            |
//!
//! Loaded state draws nothing. So the reserve is there even if a load has exceeded the limit. Each
//! load thereby renews the reserve, and only the *ceiling*, at twice the limit, ends all growth.

use std::collections::BTreeMap;
use std::fmt;

use super::Held;
use super::holder::Slot;

/// The members of one group, and also its offsets, may take a quarter of the limit, and at least
/// this many bytes. That bounds the cost of a request that describes or rebalances the group.
const GROUP_BYTES_MIN: usize = 8 << 20;

/// What more memory is wanted for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Claim {
    /// A group, transactional id or share partition that does not exist yet.
    New,
    /// One that exists. The part of it that grows has this many bytes so far.
    Existing(usize),
}

/// Why state may not grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// One group would be too large.
    GroupTooLarge,
    /// Memory is short, and this holder has more of it than any other.
    LargestHolder,
    /// The largest holder has also had its part of the reserve for existing state.
    OwnReserveUsedUp,
    /// Others have filled the memory, and this holder has had its part of the reserve.
    ReserveUsedUp,
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Reason::GroupTooLarge => "one of them is too large",
            Reason::LargestHolder => "they hold the most memory",
            Reason::OwnReserveUsedUp => "they hold so much that even existing ones cannot grow",
            Reason::ReserveUsedUp => "others have filled the memory",
        })
    }
}

/// The sizes that admission depends on, in bytes.
#[derive(Debug)]
pub(super) struct Policy {
    limit: usize,
    used: usize,
    held: BTreeMap<Slot, Held>,
    /// By how much each holder has grown since `used` has passed the line.
    drawn: BTreeMap<Slot, usize>,
}

impl Default for Policy {
    fn default() -> Policy {
        Policy { limit: usize::MAX, used: 0, held: BTreeMap::new(), drawn: BTreeMap::new() }
    }
}

impl Policy {
    pub fn set_limit(&mut self, bytes: usize) {
        self.limit = bytes;
    }

    fn line(&self) -> usize {
        self.limit / 10 * 9
    }

    fn ceiling(&self) -> usize {
        self.limit.saturating_mul(2)
    }

    pub fn largest(&self) -> Option<(Slot, Held)> {
        let all = self.held.iter().map(|(slot, held)| (*slot, *held));
        all.filter(|(_, held)| held.bytes > 0).max_by_key(|(_, held)| held.bytes)
    }

    /// How many of `bytes` more would have to come from the reserve.
    pub fn beyond_line(&self, bytes: usize) -> usize {
        bytes.saturating_sub(self.line().saturating_sub(self.used))
    }

    /// Decides whether a holder may take `bytes` more.
    pub fn admit(&self, slot: Slot, claim: Claim, bytes: usize) -> Result<(), Reason> {
        let size = match claim {
            Claim::New => bytes,
            Claim::Existing(size) => size + bytes,
        };
        if bytes > 0 && size > (self.limit / 4).max(GROUP_BYTES_MIN) {
            return Err(Reason::GroupTooLarge);
        }
        let wanted = self.beyond_line(bytes);
        if wanted == 0 {
            return Ok(());
        }
        let drawn = |slot| self.drawn.get(&slot).copied().unwrap_or(0);
        let others = self.drawn.values().sum::<usize>() - drawn(slot);
        let held = self.held.get(&slot).map_or(0, |held| held.bytes) + bytes;
        let larger = self.largest().filter(|(_, other)| other.bytes > held);
        let part = match (claim, larger) {
            (Claim::New, None) => return Err(Reason::LargestHolder),
            // The largest holder's existing state must not keep everybody's new state out.
            (Claim::New, Some((largest, _))) => {
                (self.limit / 10).saturating_sub(others - drawn(largest)) / 4
            }
            (Claim::Existing(_), _) => (self.limit / 5 * 2).saturating_sub(others) / 2,
        };
        match larger {
            _ if drawn(slot) + wanted <= part && self.used + bytes <= self.ceiling() => Ok(()),
            Some(_) => Err(Reason::ReserveUsedUp),
            None => Err(Reason::OwnReserveUsedUp),
        }
    }

    /// Counts a change of a holder's state.
    pub fn count(&mut self, slot: Slot, before: Held, after: Held) {
        self.held.entry(slot).or_default().replace(before, after);
        self.used = self.used + after.bytes - before.bytes;
        if self.used <= self.line() {
            self.drawn.clear();
        }
    }

    /// Takes a change that was just counted from the reserve, or gives it back.
    pub fn draw(&mut self, slot: Slot, before: usize, after: usize) {
        let excess = self.used.saturating_sub(self.line());
        if excess > 0 {
            let drawn = self.drawn.entry(slot).or_default();
            *drawn = (*drawn + after).saturating_sub(before).min(excess);
        }
    }
}
