//! Counts the state of a shard's coordinators by its holders, and decides who may add more.
//!
//! The logs do not say which client wrote a record. So a *holder* is what a load can find again: a
//! kind of state and a family of names, such as the transactional ids `flink-job-*`.
//!
//! Invariant: counting never fails. Only [`Meter::admit`] refuses, and a load does not call it.

mod holder;
mod policy;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use ringlog_metadata::internal_topics::Kind;

pub use holder::Holder;
use holder::{Grain, Slot};
pub(crate) use policy::Claim;
use policy::Policy;
pub use policy::Reason;

/// The bytes that the allocator takes for a block of `bytes`, with its header and its rounding.
pub(crate) fn heap_bytes(bytes: usize) -> usize {
    if bytes == 0 { 0 } else { (bytes + 8).next_multiple_of(16).max(32) }
}

/// The bytes that an `Arc<str>` with this text takes on the heap.
pub(crate) fn name_bytes(name: &str) -> usize {
    heap_bytes(2 * size_of::<usize>() + name.len())
}

/// The bytes that an entry takes in a large B-tree. Ascending keys leave its nodes half full.
pub(crate) const fn tree_entry_bytes<T>() -> usize {
    2 * size_of::<T>() + 4
}

/// Frees the memory that a collection keeps after its last entry has gone.
pub(crate) fn release_if_empty<C: Default>(collection: &mut C)
where
    for<'a> &'a C: IntoIterator,
{
    if (&*collection).into_iter().next().is_none() {
        *collection = C::default();
    }
}

/// The most bytes that one holder can reach under `limit`, with its part of the reserve.
#[cfg(test)]
pub(crate) fn with_reserve(limit: usize) -> usize {
    limit + limit / 10
}

/// How much state a holder has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Held {
    /// The bytes of memory.
    pub bytes: usize,
    /// The number of groups, transactional ids or share partitions.
    pub count: usize,
}

impl Held {
    fn replace(&mut self, before: Held, after: Held) {
        self.bytes = self.bytes + after.bytes - before.bytes;
        self.count = self.count + after.count - before.count;
    }
}

/// Growth that was not admitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// Whose state would have grown.
    pub holder: Holder,
    /// Why it may not.
    pub reason: Reason,
}

#[derive(Debug, Default)]
struct Ledger {
    /// All state is counted once for each [`Grain`].
    policies: [Policy; 2],
    refusal: Option<Refusal>,
    /// For each slot in use, the holder that has last added a name to it.
    holders: BTreeMap<Slot, Holder>,
}

impl Ledger {
    /// The grain that shows who holds most. Fine families do, unless they are mere fragments.
    fn grain(&self) -> Grain {
        let largest = |policy: &Policy| policy.largest().map_or(0, |(_, held)| held.bytes);
        let [fine, coarse] = self.policies.each_ref().map(largest);
        if fine >= coarse / 10 { Grain::Fine } else { Grain::Coarse }
    }

    fn admit(&self, kind: Kind, name: &str, claim: Claim, bytes: usize) -> Result<(), Refusal> {
        let is_short = self.policies[0].beyond_line(bytes) > 0;
        let grain = if is_short { self.grain() } else { Grain::Fine };
        let verdict =
            self.policies[grain as usize].admit(Slot::of(kind, name, grain), claim, bytes);
        verdict.map_err(|reason| Refusal { holder: Holder::of(kind, name, grain), reason })
    }
}

/// The memory of all coordinators of one shard. A clone refers to the same memory, and the default
/// has no limit.
#[derive(Clone, Debug, Default)]
pub struct Memory(Rc<RefCell<Ledger>>);

impl Memory {
    /// Sets the limit in bytes. State that exceeds it is kept.
    pub fn set_limit(&self, bytes: usize) {
        for policy in &mut self.0.borrow_mut().policies {
            policy.set_limit(bytes);
        }
    }

    /// Who holds most, and how much.
    pub fn largest(&self) -> Option<(Holder, Held)> {
        let ledger = self.0.borrow();
        let (slot, held) = ledger.policies[ledger.grain() as usize].largest()?;
        Some((ledger.holders.get(&slot)?.clone(), held))
    }

    /// The last refusal since the previous call.
    pub fn take_refusal(&self) -> Option<Refusal> {
        self.0.borrow_mut().refusal.take()
    }
}

/// One coordinator's part of a [`Memory`], which it gives back when it is dropped.
#[derive(Debug)]
pub(crate) struct Meter {
    pub memory: Memory,
    kind: Kind,
    bytes: usize,
    held: BTreeMap<Slot, Held>,
    is_loading: bool,
}

impl Meter {
    /// The meter of a coordinator that begins to load.
    pub fn new(kind: Kind, memory: &Memory) -> Meter {
        Meter { memory: memory.clone(), kind, bytes: 0, held: BTreeMap::new(), is_loading: true }
    }

    /// Ends the load. From now on, growth can use up the reserve.
    pub fn loaded(&mut self) {
        self.is_loading = false;
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether the state with this name may grow by `bytes`.
    pub fn has_room(&self, name: &str, claim: Claim, bytes: usize) -> bool {
        self.memory.0.borrow().admit(self.kind, name, claim, bytes).is_ok()
    }

    /// Like [`Meter::has_room`], and keeps a refusal for [`Memory::take_refusal`].
    pub fn admit(&self, name: &str, claim: Claim, bytes: usize) -> bool {
        let ledger = &mut *self.memory.0.borrow_mut();
        let Err(refusal) = ledger.admit(self.kind, name, claim, bytes) else { return true };
        ledger.refusal = Some(refusal);
        false
    }

    /// Counts a new group, transactional id or share partition.
    pub fn insert(&mut self, name: &str, bytes: usize) {
        let holder = |grain| (Slot::of(self.kind, name, grain), Holder::of(self.kind, name, grain));
        self.memory.0.borrow_mut().holders.extend(Grain::ALL.map(holder));
        self.replace(name, Held::default(), Held { bytes, count: 1 });
    }

    /// Undoes [`Meter::insert`].
    pub fn remove(&mut self, name: &str, bytes: usize) {
        self.replace(name, Held { bytes, count: 1 }, Held::default());
    }

    /// Counts the difference between two sizes for the state with this name.
    pub fn resize(&mut self, name: &str, before: usize, after: usize) {
        if before != after {
            let held = |bytes| Held { bytes, count: 0 };
            self.replace(name, held(before), held(after));
        }
    }

    fn replace(&mut self, name: &str, before: Held, after: Held) {
        self.bytes = self.bytes + after.bytes - before.bytes;
        for slot in Grain::ALL.map(|grain| Slot::of(self.kind, name, grain)) {
            self.held.entry(slot).or_default().replace(before, after);
            let policy = &mut self.memory.0.borrow_mut().policies[slot.grain as usize];
            policy.count(slot, before, after);
            if !self.is_loading {
                policy.draw(slot, before.bytes, after.bytes);
            }
        }
    }

    /// Gives everything back.
    pub fn clear(&mut self) {
        self.bytes = 0;
        for (slot, held) in std::mem::take(&mut self.held) {
            let policy = &mut self.memory.0.borrow_mut().policies[slot.grain as usize];
            policy.count(slot, held, Held::default());
        }
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        self.clear();
    }
}
