//! The keys of a shard's tables. A stale key never matches a later value in the same slot.

use slotmap::{KeyData, SlotMap};

/// Values in reusable slots. Their keys depend only on the order of insertions and removals.
pub type Slab<T> = SlotMap<Key, T>;

slotmap::new_key_type! {
    /// Identifies a value in a [`Slab`]. The default key identifies nothing.
    pub struct Key;
}

impl Key {
    /// The key as a number, for tokens that pass through the ring.
    pub fn to_u64(self) -> u64 {
        self.0.as_ffi()
    }

    /// The key that [`Key::to_u64`] gave.
    pub const fn from_u64(number: u64) -> Key {
        Key(KeyData::from_ffi(number))
    }

    /// The slot's index, which later values may reuse.
    pub fn place(self) -> usize {
        self.to_u64() as u32 as usize
    }

    /// Whether this key was issued after `other`, which has the same slot. The generation of a busy
    /// slot wraps around within a day.
    pub fn is_later_than(self, other: Key) -> bool {
        self.to_u64().wrapping_sub(other.to_u64()).cast_signed() > 0
    }

    /// The key that the next insertion into `slab` returns. The slab stays as it is.
    pub fn next_of<T>(slab: &mut Slab<T>) -> Key {
        slab.try_insert_with_key(Err).expect_err("the closure declines the insertion")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_names_one_thing_for_ever() {
        let mut slab = Slab::default();
        let next = Key::next_of(&mut slab);
        let a = slab.insert("a");
        assert_eq!(next, a);
        assert_eq!(slab.remove(a), Some("a"));
        let next = Key::next_of(&mut slab);
        let b = slab.insert("b");
        assert_eq!(next, b);
        assert!(b.is_later_than(a) && !a.is_later_than(b) && a.place() == b.place());
        let before_wrap = Key::from_u64(a.to_u64() | u64::MAX << 32);
        assert!(a.is_later_than(before_wrap));
        assert_eq!((slab.get(a), slab.get(b), slab.len()), (None, Some(&"b"), 1));
        assert_eq!(slab.remove(a), None);
        assert_eq!(slab.keys().collect::<Vec<_>>(), [b]);
        assert_eq!(slab.get_mut(Key::from_u64(b.to_u64())), Some(&mut "b"));
    }
}
