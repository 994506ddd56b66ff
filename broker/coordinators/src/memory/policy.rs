//! Decides by sizes alone whether the coordinators' state may grow.
//!
//! New groups, transactional ids and share partitions are admitted up to the limit. Those that
//! exist may then grow into a *reserve* of 30 % of the limit, so that running applications go on.
//!
//! A principal that holds little also has a *floor*. The floors share a further 50 % of the limit,
//! of which each principal has to leave as much free as it holds. So the only principal of a
//! cluster gets the whole limit and the reserve, and cannot shut a second one out.
//!
//! Loaded state draws nothing. So the reserve is there even if a load has exceeded the limit. Each
//! load thereby renews the reserve and the floors, and only the *ceiling*, at twice the limit, ends
//! all growth.
//!
//! A load also forgets who holds what, so a greedy principal looks small after each one. Therefore
//! a principal gets only a small part of the last room below the ceiling. Some of that room is left
//! for the others even after dozens of restarts.

use std::fmt;

/// The members of one group, and also its offsets, may take a quarter of the limit, and at least
/// this many bytes. That bounds the cost of a request that describes or rebalances the group.
const GROUP_BYTES_MIN: usize = 8 << 20;
/// The last room below the ceiling is one in this many parts of the limit.
const LAST_ROOM_DIVISOR: usize = 5;
/// In that room, a principal has to leave this many times as much free as it holds.
const LAST_ROOM_FACTOR: usize = 15;

/// What more memory is wanted for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AllocationPurpose {
    /// A group, transactional id or share partition that does not exist yet.
    New,
    /// One that exists. The part of it that grows has this many bytes so far.
    Existing(usize),
}

/// Why state may not grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalReason {
    /// One group would be too large.
    GroupTooLarge,
    /// The record of one transaction would be too large, however much memory is free.
    TooManyPartitions,
    /// The record of a classic group would not fit into a batch of its coordinator's topic.
    BatchTooLarge,
    /// The limit is reached, so nothing new is admitted.
    Full,
    /// The reserve for existing state is used up too.
    ReserveUsedUp,
}

impl fmt::Display for RefusalReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RefusalReason::GroupTooLarge => "it is too large",
            RefusalReason::TooManyPartitions => "its transaction has too many partitions",
            RefusalReason::BatchTooLarge => {
                "raise max.message.bytes of __consumer_offsets, or set \
                 offsets.topic.compression.codec"
            }
            RefusalReason::Full => "no new one fits",
            RefusalReason::ReserveUsedUp => "even existing ones cannot grow",
        })
    }
}

/// The sizes that admission depends on, in bytes.
#[derive(Debug)]
pub(super) struct MemoryAdmissionPolicy {
    limit: usize,
    pub used: usize,
    /// By how much the state has grown into the reserve since `used` has passed the limit.
    drawn: usize,
    /// The same for the floors.
    in_floors: usize,
}

impl Default for MemoryAdmissionPolicy {
    fn default() -> MemoryAdmissionPolicy {
        MemoryAdmissionPolicy { limit: usize::MAX, used: 0, drawn: 0, in_floors: 0 }
    }
}

impl MemoryAdmissionPolicy {
    pub fn set_limit(&mut self, bytes: usize) {
        self.limit = bytes;
    }

    /// Decides whether the state may grow by `bytes`, for a principal that has `held` bytes.
    ///
    /// # Errors
    /// The group would be too large, or the limit (plus reserve, if it exists) is exceeded.
    pub fn admit(
        &self,
        claim: AllocationPurpose,
        bytes: usize,
        held: usize,
    ) -> Result<(), RefusalReason> {
        let size = match claim {
            AllocationPurpose::New => bytes,
            AllocationPurpose::Existing(size) => size + bytes,
        };
        if bytes > 0 && size > (self.limit / 4).max(GROUP_BYTES_MIN) {
            return Err(RefusalReason::GroupTooLarge);
        }
        let beyond_limit = bytes.saturating_sub(self.limit.saturating_sub(self.used));
        let fits_reserve =
            self.drawn + beyond_limit <= reserve(self.limit) && self.fits_ceiling(bytes, held);
        match claim {
            _ if beyond_limit == 0 || self.fits_floor(bytes, held) => Ok(()),
            AllocationPurpose::New => Err(RefusalReason::Full),
            AllocationPurpose::Existing(_) if fits_reserve => Ok(()),
            AllocationPurpose::Existing(_) => Err(RefusalReason::ReserveUsedUp),
        }
    }

    fn fits_floor(&self, bytes: usize, held: usize) -> bool {
        self.in_floors + held + 2 * bytes <= self.limit / 2 && self.fits_ceiling(bytes, held)
    }

    fn fits_ceiling(&self, bytes: usize, held: usize) -> bool {
        let to_leave = (LAST_ROOM_FACTOR * (held + bytes)).min(self.limit / LAST_ROOM_DIVISOR);
        self.used + bytes + to_leave <= self.limit.saturating_mul(2)
    }

    /// Counts a change of the state of a principal that had `held` bytes.
    pub fn count(&mut self, before: usize, after: usize, held: usize, is_loading: bool) {
        let is_in_floor = self.fits_floor(after.saturating_sub(before), held);
        self.used = self.used + after - before;
        if !is_loading {
            let part = if is_in_floor { &mut self.in_floors } else { &mut self.drawn };
            *part = (*part + after).saturating_sub(before);
        }
        let beyond_limit = self.used.saturating_sub(self.limit);
        self.drawn = self.drawn.min(beyond_limit);
        self.in_floors = self.in_floors.min(beyond_limit);
    }
}

/// The bytes by which existing state may grow beyond `limit`.
pub(super) fn reserve(limit: usize) -> usize {
    limit / 10 * 3
}
