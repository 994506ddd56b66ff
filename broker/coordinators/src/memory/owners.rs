//! Counts the coordinators' state by principal.
//!
//! A group or a transactional id belongs to the first principal whose request makes it grow.
//! Kafka's records name no principal, so loaded state counts as that of the anonymous clients.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use ringlog_metadata::fair_share::FairShare;

use super::tree_entry_bytes;

/// The bytes of memory that it takes to know one name's owner.
const ENTRY_BYTES: usize = tree_entry_bytes::<(u64, Ownership)>();

/// A principal that has logged in, as `KIND:NAME`.
pub type Owner = Arc<str>;

#[derive(Debug)]
struct Ownership {
    owner: Owner,
    bytes: usize,
}

/// The owners of one coordinator's names. A name would take more memory than its digest.
#[derive(Debug, Default)]
pub(super) struct Owners(BTreeMap<u64, Ownership>);

fn digest(name: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(name)
}

impl Owners {
    pub fn of(&self, name: &str) -> Option<&Owner> {
        self.0.get(&digest(name)).map(|it| &it.owner)
    }

    /// The memory of this table, in bytes.
    pub fn bytes(&self) -> usize {
        self.0.len() * ENTRY_BYTES
    }

    /// Charges the difference between two sizes to the owner of `name`, or else to the `requester`.
    pub fn resize(
        &mut self,
        all: &mut FairShare<Owner>,
        requester: Option<&Owner>,
        name: &str,
        before: usize,
        after: usize,
    ) {
        let mut entry = match (self.0.entry(digest(name)), requester) {
            (Entry::Occupied(entry), _) => entry,
            (Entry::Vacant(entry), Some(requester)) => {
                all.add(requester, ENTRY_BYTES);
                // All names of one owner share one allocation.
                let owner = all.stored(requester).expect("it was just added").clone();
                entry.insert_entry(Ownership { owner, bytes: 0 })
            }
            (Entry::Vacant(_), None) => return,
        };
        let Ownership { owner, bytes } = entry.get_mut();
        all.remove(owner, *bytes);
        *bytes = (*bytes + after).saturating_sub(before);
        all.add(owner, *bytes);
        if *bytes == 0 {
            all.remove(&entry.remove().owner, ENTRY_BYTES);
        }
    }

    /// Gives everything back.
    pub fn clear(&mut self, all: &mut FairShare<Owner>) {
        for Ownership { owner, bytes } in std::mem::take(&mut self.0).into_values() {
            all.remove(&owner, bytes + ENTRY_BYTES);
        }
    }
}
