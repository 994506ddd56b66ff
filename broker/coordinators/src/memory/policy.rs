//! Decides by sizes alone whether the coordinators' state may grow.
//!
//! New groups, transactional ids and share partitions are admitted up to the limit. Those that
//! exist may then grow into a *reserve* of 30 % of the limit, so that running applications go on.
//!
//! Loaded state draws nothing. So the reserve is there even if a load has exceeded the limit. Each
//! load thereby renews the reserve, and only the *ceiling*, at twice the limit, ends all growth.

use std::fmt;

/// The members of one group, and also its offsets, may take a quarter of the limit, and at least
/// this many bytes. That bounds the cost of a request that describes or rebalances the group.
const GROUP_BYTES_MIN: usize = 8 << 20;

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
            RefusalReason::Full => "no new one fits",
            RefusalReason::ReserveUsedUp => "even existing ones cannot grow",
        })
    }
}

/// The sizes that admission depends on, in bytes.
#[derive(Debug)]
pub(super) struct MemoryAdmissionPolicy {
    limit: usize,
    used: usize,
    /// By how much the state has grown since `used` has passed the limit.
    drawn: usize,
}

impl Default for MemoryAdmissionPolicy {
    fn default() -> MemoryAdmissionPolicy {
        MemoryAdmissionPolicy { limit: usize::MAX, used: 0, drawn: 0 }
    }
}

impl MemoryAdmissionPolicy {
    pub fn set_limit(&mut self, bytes: usize) {
        self.limit = bytes;
    }

    /// Decides whether the state may grow by `bytes`.
    ///
    /// # Errors
    /// The group would be too large, or the limit (plus reserve, if it exists) is exceeded.
    pub fn admit(&self, claim: AllocationPurpose, bytes: usize) -> Result<(), RefusalReason> {
        let size = match claim {
            AllocationPurpose::New => bytes,
            AllocationPurpose::Existing(size) => size + bytes,
        };
        if bytes > 0 && size > (self.limit / 4).max(GROUP_BYTES_MIN) {
            return Err(RefusalReason::GroupTooLarge);
        }
        let beyond_limit = bytes.saturating_sub(self.limit.saturating_sub(self.used));
        let fits_reserve = self.drawn + beyond_limit <= reserve(self.limit)
            && self.used + bytes <= self.limit.saturating_mul(2);
        match claim {
            _ if beyond_limit == 0 => Ok(()),
            AllocationPurpose::New => Err(RefusalReason::Full),
            AllocationPurpose::Existing(_) if fits_reserve => Ok(()),
            AllocationPurpose::Existing(_) => Err(RefusalReason::ReserveUsedUp),
        }
    }

    /// Counts a change of the state.
    pub fn count(&mut self, before: usize, after: usize, is_loading: bool) {
        self.used = self.used + after - before;
        if !is_loading {
            self.drawn = (self.drawn + after).saturating_sub(before);
        }
        self.drawn = self.drawn.min(self.used.saturating_sub(self.limit));
    }
}

/// The bytes by which existing state may grow beyond `limit`.
pub(super) fn reserve(limit: usize) -> usize {
    limit / 10 * 3
}
