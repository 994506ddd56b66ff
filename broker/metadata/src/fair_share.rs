//! The one rule by which the holders of a scarce resource share it.
//!
//! Anybody may use the first four fifths of the resource. Beyond that, a holder has to leave as
//! much free as it holds. So a single large application gets most of the resource, the largest
//! holders are the first to get no more, and a small one still finds room.

use std::collections::BTreeMap;

/// The last 1/5 of a resource is for small holders.
const RESERVE_DIVISOR: usize = 5;

/// How many bytes of one resource each holder has.
#[derive(Debug)]
pub struct FairShare<Holder> {
    /// No amount in here is 0.
    by_holder: BTreeMap<Holder, usize>,
    total: usize,
}

impl<Holder> Default for FairShare<Holder> {
    fn default() -> Self {
        FairShare { by_holder: BTreeMap::new(), total: 0 }
    }
}

impl<Holder: Ord + Clone> FairShare<Holder> {
    /// How many more bytes `holder` may take, if all together may have `limit` bytes.
    pub fn available_to(&self, holder: &Holder, limit: usize) -> usize {
        let free = limit.saturating_sub(self.total);
        let unreserved = free.saturating_sub(limit / RESERVE_DIVISOR);
        unreserved.max(self.spare_for(holder, free) / 2)
    }

    /// What is left of `free` bytes if `holder` leaves as much free as it holds.
    pub fn spare_for(&self, holder: &Holder, free: usize) -> usize {
        free.saturating_sub(self.held_by(holder))
    }

    /// Counts `bytes` for `holder`, whether or not they are available.
    pub fn add(&mut self, holder: &Holder, bytes: usize) {
        if bytes > 0 {
            *self.by_holder.entry(holder.clone()).or_default() += bytes;
            self.total += bytes;
        }
    }

    /// Takes back `bytes` that [`FairShare::add`] has counted for `holder`.
    pub fn remove(&mut self, holder: &Holder, bytes: usize) {
        if bytes > 0 {
            let held = self.by_holder.get_mut(holder).expect("the bytes were counted");
            *held -= bytes;
            self.total -= bytes;
            if *held == 0 {
                self.by_holder.remove(holder);
            }
        }
    }

    /// The bytes of one holder.
    pub fn held_by(&self, holder: &Holder) -> usize {
        self.by_holder.get(holder).copied().unwrap_or(0)
    }

    /// This table's own copy of a holder that has any bytes.
    pub fn stored(&self, holder: &Holder) -> Option<&Holder> {
        self.by_holder.get_key_value(holder).map(|(stored, _)| stored)
    }

    /// The bytes of all holders.
    pub fn total(&self) -> usize {
        self.total
    }

    /// The holder that has most, with its bytes.
    pub fn largest(&self) -> Option<(&Holder, usize)> {
        self.holders().max_by_key(|(_, bytes)| *bytes)
    }

    /// Each holder with its bytes.
    pub fn holders(&self) -> impl Iterator<Item = (&Holder, usize)> {
        self.by_holder.iter().map(|(holder, bytes)| (holder, *bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn greedy_holders_get_less_and_less() {
        let mut share = FairShare::default();
        for (holder, expected) in [("first", 800), ("second", 100), ("third", 50)] {
            assert_eq!(share.available_to(&holder, 1000), expected);
            share.add(&holder, expected);
            assert_eq!(share.available_to(&holder, 1000), 0);
        }
        share.remove(&"first", 800);
        assert_eq!(share.holders().count(), 2);
        assert_eq!(share.available_to(&"third", 1000), 650);
    }

    #[test]
    fn many_large_holders_leave_room_for_a_small_one() {
        let mut share = FairShare::default();
        for holder in (1..200).cycle().take(1000) {
            if share.available_to(&holder, 1000) >= 10 {
                share.add(&holder, 10);
            }
        }
        assert_eq!(share.available_to(&0, 1000), 5);
        assert_eq!(share.available_to(&0, 500), 0, "the limit can fall below what is held");
    }
}
