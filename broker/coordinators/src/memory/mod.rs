//! Counts the state of a shard's coordinators, and decides whether it may grow.
//!
//! To tell the operator what fills the memory, the state is also counted by *holder*: a kind of
//! state and a family of names, such as the transactional ids `flink-job-*`.
//!
//! Invariants: a name never decides what is admitted. Counting never fails. Only
//! [`MemoryMeter::admit`] refuses, and a load does not call it.

mod holder;
mod owners;
mod policy;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use ringlog_metadata::fair_share::FairShare;
use ringlog_metadata::internal_topics::CoordinatorKind;

pub use holder::MemoryHolder;
use holder::{MemoryHolderKey, PrefixGranularity};
pub use owners::Owner;
use owners::Owners;
pub(crate) use policy::AllocationPurpose;
use policy::MemoryAdmissionPolicy;
pub use policy::RefusalReason;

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

/// The most bytes that the state can reach under `limit`, with the reserve.
#[cfg(test)]
pub(crate) fn with_reserve(limit: usize) -> usize {
    limit + policy::reserve(limit)
}

/// How much state a holder has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryHolderUsage {
    /// The bytes of memory.
    pub bytes: usize,
    /// The number of groups, transactional ids or share partitions.
    pub count: usize,
}

impl MemoryHolderUsage {
    fn replace(&mut self, before: MemoryHolderUsage, after: MemoryHolderUsage) {
        self.bytes = self.bytes + after.bytes - before.bytes;
        self.count = self.count + after.count - before.count;
    }
}

/// Growth that was not admitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemoryRefusal {
    /// The kind of state that would have grown.
    pub kind: CoordinatorKind,
    /// Its group id or transactional id.
    pub name: String,
    /// Why it may not.
    pub reason: RefusalReason,
}

#[derive(Debug, Default)]
struct MemoryLedger {
    policy: MemoryAdmissionPolicy,
    refusal: Option<MemoryRefusal>,
    by_owner: FairShare<Owner>,
    requester: Option<Owner>,
    /// All state is counted once for each [`PrefixGranularity`].
    held: BTreeMap<MemoryHolderKey, MemoryHolderUsage>,
    /// For each slot in use, the holder that has last added a name to it.
    holders: BTreeMap<MemoryHolderKey, MemoryHolder>,
}

impl MemoryLedger {
    fn largest(&self, grain: PrefixGranularity) -> Option<(MemoryHolder, MemoryHolderUsage)> {
        let all = self.held.iter().filter(|(slot, held)| slot.grain == grain && held.bytes > 0);
        let (slot, held) = all.max_by_key(|(_, held)| held.bytes)?;
        Some((self.holders.get(slot)?.clone(), *held))
    }
}

/// The memory of all coordinators of one shard. A clone refers to the same memory, and the default
/// has no limit.
#[derive(Clone, Debug, Default)]
pub struct CoordinatorMemory(Rc<RefCell<MemoryLedger>>);

impl CoordinatorMemory {
    /// Sets the limit in bytes. State that exceeds it is kept.
    pub fn set_limit(&self, bytes: usize) {
        self.0.borrow_mut().policy.set_limit(bytes);
    }

    /// Says whose request the coordinators handle from now on. `None` stands for an anonymous
    /// client, and for the broker itself.
    pub fn set_requester(&self, requester: Option<Owner>) {
        self.0.borrow_mut().requester = requester;
    }

    /// The principal that has added most since the coordinators were loaded, with its bytes.
    pub fn largest_owner(&self) -> Option<(Owner, usize)> {
        self.0.borrow().by_owner.largest().map(|(owner, bytes)| (owner.clone(), bytes))
    }

    /// Who holds most, and how much. That is a fine family, unless those are mere fragments.
    pub fn largest(&self) -> Option<(MemoryHolder, MemoryHolderUsage)> {
        let ledger = self.0.borrow();
        let (coarse, whole) = ledger.largest(PrefixGranularity::Coarse)?;
        let fine = ledger
            .largest(PrefixGranularity::Fine)
            .filter(|(_, part)| part.bytes >= whole.bytes / 10);
        fine.or(Some((coarse, whole)))
    }

    /// The last refusal since the previous call.
    pub fn take_refusal(&self) -> Option<MemoryRefusal> {
        self.0.borrow_mut().refusal.take()
    }
}

/// One coordinator's part of a [`CoordinatorMemory`], which it gives back when it is dropped.
#[derive(Debug)]
pub(crate) struct MemoryMeter {
    pub memory: CoordinatorMemory,
    kind: CoordinatorKind,
    bytes: usize,
    held: BTreeMap<MemoryHolderKey, MemoryHolderUsage>,
    owners: Owners,
    is_loading: bool,
}

impl MemoryMeter {
    /// The meter of a coordinator that begins to load.
    pub fn new(kind: CoordinatorKind, memory: &CoordinatorMemory) -> MemoryMeter {
        MemoryMeter {
            memory: memory.clone(),
            kind,
            bytes: 0,
            held: BTreeMap::new(),
            owners: Owners::default(),
            is_loading: true,
        }
    }

    /// Ends the load. From now on, growth can use up the reserve.
    pub fn loaded(&mut self) {
        self.is_loading = false;
    }

    pub fn bytes(&self) -> usize {
        self.bytes + self.owners.bytes()
    }

    /// The bytes of the principal that is charged for the state with this name.
    fn held_by_owner(&self, name: &str) -> usize {
        let ledger = self.memory.0.borrow();
        match self.owners.of(name).or(ledger.requester.as_ref()) {
            Some(owner) => ledger.by_owner.held_by(owner),
            None => ledger.policy.used.saturating_sub(ledger.by_owner.total()),
        }
    }

    /// Whether the state with this name may grow by `bytes`.
    pub fn has_capacity(&self, name: &str, claim: AllocationPurpose, bytes: usize) -> bool {
        self.memory.0.borrow().policy.admit(claim, bytes, self.held_by_owner(name)).is_ok()
    }

    /// Like [`MemoryMeter::has_capacity`], and keeps a refusal for
    /// [`CoordinatorMemory::take_refusal`].
    pub fn admit(&self, name: &str, claim: AllocationPurpose, bytes: usize) -> bool {
        let verdict = self.memory.0.borrow().policy.admit(claim, bytes, self.held_by_owner(name));
        verdict.inspect_err(|reason| self.note_refusal(name, *reason)).is_ok()
    }

    /// Keeps a refusal for [`CoordinatorMemory::take_refusal`].
    pub fn note_refusal(&self, name: &str, reason: RefusalReason) {
        let refusal = MemoryRefusal { kind: self.kind, name: name.into(), reason };
        self.memory.0.borrow_mut().refusal = Some(refusal);
    }

    /// Counts a new group, transactional id or share partition.
    pub fn insert(&mut self, name: &str, bytes: usize) {
        let holder = |grain| {
            (MemoryHolderKey::of(self.kind, name, grain), MemoryHolder::of(self.kind, name, grain))
        };
        self.memory.0.borrow_mut().holders.extend(PrefixGranularity::ALL.map(holder));
        self.replace(name, MemoryHolderUsage::default(), MemoryHolderUsage { bytes, count: 1 });
    }

    /// Undoes [`MemoryMeter::insert`].
    pub fn remove(&mut self, name: &str, bytes: usize) {
        self.replace(name, MemoryHolderUsage { bytes, count: 1 }, MemoryHolderUsage::default());
    }

    /// Counts the difference between two sizes for the state with this name.
    pub fn resize(&mut self, name: &str, before: usize, after: usize) {
        if before != after {
            let held = |bytes| MemoryHolderUsage { bytes, count: 0 };
            self.replace(name, held(before), held(after));
        }
    }

    fn replace(&mut self, name: &str, before: MemoryHolderUsage, after: MemoryHolderUsage) {
        let held = self.held_by_owner(name);
        let bytes_before = self.bytes();
        self.bytes = self.bytes + after.bytes - before.bytes;
        let ledger = &mut *self.memory.0.borrow_mut();
        let requester = ledger.requester.as_ref().filter(|_| !self.is_loading);
        self.owners.resize(&mut ledger.by_owner, requester, name, before.bytes, after.bytes);
        ledger.policy.count(bytes_before, self.bytes(), held, self.is_loading);
        for slot in PrefixGranularity::ALL.map(|grain| MemoryHolderKey::of(self.kind, name, grain))
        {
            self.held.entry(slot).or_default().replace(before, after);
            ledger.held.entry(slot).or_default().replace(before, after);
        }
    }

    /// Gives everything back.
    pub fn clear(&mut self) {
        let ledger = &mut *self.memory.0.borrow_mut();
        ledger.policy.count(self.bytes(), 0, self.bytes(), self.is_loading);
        self.bytes = 0;
        self.owners.clear(&mut ledger.by_owner);
        for (slot, held) in std::mem::take(&mut self.held) {
            ledger.held.entry(slot).or_default().replace(held, MemoryHolderUsage::default());
        }
    }
}

impl Drop for MemoryMeter {
    fn drop(&mut self) {
        self.clear();
    }
}
