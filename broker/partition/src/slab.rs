//! The keys of a shard's tables. Each table has its own type of key.
//!
//! A stale key never matches a later value in the same slot, and the default key matches nothing.

use slotmap::{KeyData, SlotMap};

/// Values in reusable slots. Their keys depend only on the order of insertions and removals.
pub type Slab<K, T> = SlotMap<K, T>;

/// The key that the next insertion into `slab` returns. The slab stays as it is.
pub fn next_key<K: slotmap::Key, T>(slab: &mut Slab<K, T>) -> K {
    slab.try_insert_with_key(Err).expect_err("the closure declines the insertion")
}

macro_rules! keys {
    ($($(#[$doc:meta])* $name:ident;)*) => {$(
        slotmap::new_key_type! { $(#[$doc])* pub struct $name; }

        impl $name {
            /// The key as a number, for tokens and tickets.
            pub fn to_u64(self) -> u64 {
                self.0.as_ffi()
            }

            /// The key that [`Self::to_u64`] gave.
            pub const fn from_u64(number: u64) -> Self {
                Self(KeyData::from_ffi(number))
            }
        }
    )*};
}

keys! {
    /// An open log.
    LogKey;
    /// A produce request that waits for its acknowledgements.
    ProduceKey;
    /// Produced records that wait for the verification of their transaction.
    VerificationKey;
    /// A fetch in progress.
    FetchKey;
    /// A fetch session.
    SessionKey;
    /// A fetch that waits for its session to arrive from another shard.
    HandoverKey;
    /// A lookup of offsets, such as a ListOffsets request.
    OffsetLookupKey;
    /// A request to many partitions, such as the markers of a transaction.
    PartitionCallKey;
    /// A client's request on its way through coordinators.
    CoordinatorCallKey;
    /// A request that a coordinator of this shard has not answered yet.
    CallerKey;
    /// Offsets that wait for the verification of their transaction.
    OffsetCommitKey;
    /// A request that waits for the controller.
    ForwardKey;
    /// A disk operation in flight.
    DiskWorkKey;
    /// A share partition.
    SharePartitionKey;
    /// A ShareFetch or ShareAcknowledge request.
    ShareRequestKey;
    /// A call to a share coordinator.
    StateCallKey;
    /// A share group's initialization or deletion of the state of its partitions.
    GroupCallKey;
    /// A question of the metrics about the progress of share partitions.
    ProgressCallKey;
    /// A DescribeShareGroupOffsets request.
    ShareOffsetsKey;
}

/// The index of a key's slot, which later values may reuse.
pub fn place_of(key: impl slotmap::Key) -> usize {
    key.data().as_ffi() as u32 as usize
}

/// Whether `key` was issued after `other`, which has the same slot. The generation of a busy slot
/// wraps around within a day.
pub fn is_later<K: slotmap::Key>(key: K, other: K) -> bool {
    key.data().as_ffi().wrapping_sub(other.data().as_ffi()).cast_signed() > 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_names_one_thing_for_ever() {
        let mut slab = Slab::<LogKey, _>::default();
        let next = next_key(&mut slab);
        let a = slab.insert("a");
        assert_eq!(next, a);
        assert_eq!(slab.remove(a), Some("a"));
        let next = next_key(&mut slab);
        let b = slab.insert("b");
        assert_eq!(next, b);
        assert!(is_later(b, a) && !is_later(a, b) && place_of(a) == place_of(b));
        let before_wrap = LogKey::from_u64(a.to_u64() | u64::MAX << 32);
        assert!(is_later(a, before_wrap));
        assert_eq!((slab.get(a), slab.get(b), slab.len()), (None, Some(&"b"), 1));
        assert_eq!(slab.remove(a), None);
        assert_eq!(slab.keys().collect::<Vec<_>>(), [b]);
        assert_eq!(slab.get_mut(LogKey::from_u64(b.to_u64())), Some(&mut "b"));
    }
}
