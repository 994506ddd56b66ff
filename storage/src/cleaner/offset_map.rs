//! The latest offset of each key in the dirty part of a log, in bounded memory.
//!
//! Keys are represented by 128-bit SipHash digests under a secret drawn for each round, so a
//! producer can neither make one key delete another nor build long probe sequences.

use siphasher::sip128::SipHasher13;

/// Stands for a key in the map that has computed it.
#[derive(Clone, Copy)]
pub(super) struct KeyDigest {
    low: u64,
    high: u64,
}

/// The 2 halves of a digest, and the offset plus 1. A slot of all zeros is free.
type Slot = [u64; 3];

/// The factor by which the table grows. The old and new tables coexist during the last step, which
/// briefly needs 25 % more memory than the limit.
const GROWTH: usize = 4;

/// A hash table with linear probing that starts small and grows up to its limit.
pub(super) struct OffsetMap {
    hasher: SipHasher13,
    slots: Vec<Slot>,
    slots_max: usize,
    keys: usize,
    keys_max: usize,
}

impl OffsetMap {
    /// A map of at most `bytes_max`, 24 for each slot as in Kafka. It takes at least one key, so
    /// every round makes progress.
    pub fn new(bytes_max: usize, load_factor: f64, secret: &[u8; 16]) -> OffsetMap {
        let slots_max = (bytes_max / size_of::<Slot>()).max(2);
        let keys_max = ((slots_max as f64 * load_factor) as usize).clamp(1, slots_max - 1);
        let hasher = SipHasher13::new_with_key(secret);
        OffsetMap { hasher, slots: vec![[0; 3]; 2], slots_max, keys: 0, keys_max }
    }

    pub fn bytes(&self) -> usize {
        size_of_val(&self.slots[..])
    }

    pub fn is_full(&self) -> bool {
        self.keys >= self.keys_max
    }

    pub fn digest(&self, key: &[u8]) -> KeyDigest {
        let (low, high) = self.hasher.hash(key).as_u64();
        KeyDigest { low, high }
    }

    /// Loads the slots of these keys into the CPU's cache. A lookup mostly waits for main memory,
    /// and in this loop the waits overlap.
    pub fn prefetch(&self, keys: impl Iterator<Item = KeyDigest>) {
        for key in keys {
            std::hint::black_box(self.slots[self.ideal_slot(key.low)]);
        }
    }

    pub fn insert(&mut self, KeyDigest { low, high }: KeyDigest, offset: i64) {
        assert!(!self.is_full(), "a free slot ends every probe sequence");
        if self.keys >= self.slots.len() / 2 && self.slots.len() < self.slots_max {
            self.grow();
        }
        let at = self.probe(low, high);
        self.keys += usize::from(self.slots[at][2] == 0);
        self.slots[at] = [low, high, offset as u64 + 1];
    }

    pub fn get(&self, KeyDigest { low, high }: KeyDigest) -> Option<i64> {
        self.slots[self.probe(low, high)][2].checked_sub(1).map(|offset| offset as i64)
    }

    /// The latest offsets of all keys, in any order.
    pub fn offsets(&self) -> impl Iterator<Item = i64> {
        self.slots.iter().filter_map(|slot| slot[2].checked_sub(1)).map(|offset| offset as i64)
    }

    /// The slot at which the search for a digest begins.
    fn ideal_slot(&self, low: u64) -> usize {
        ((u128::from(low) * self.slots.len() as u128) >> 64) as usize
    }

    /// The slot that holds a digest, or the free one where it belongs.
    fn probe(&self, low: u64, high: u64) -> usize {
        let mut at = self.ideal_slot(low);
        while self.slots[at][2] != 0 && self.slots[at][..2] != [low, high] {
            at = if at + 1 == self.slots.len() { 0 } else { at + 1 };
        }
        at
    }

    fn grow(&mut self) {
        let mut count = self.slots_max;
        while count / GROWTH > self.slots.len() {
            count /= GROWTH;
        }
        let old = std::mem::replace(&mut self.slots, vec![[0; 3]; count]);
        for slot in old.into_iter().filter(|slot| slot[2] != 0) {
            let at = self.probe(slot[0], slot[1]);
            self.slots[at] = slot;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_follows_the_keys_and_not_the_updates() {
        let mut map = OffsetMap::new(128 << 20, 0.9, &[1; 16]);
        for offset in 0..10_000 {
            map.insert(map.digest(&[(offset % 100) as u8]), offset);
        }
        assert!(map.slots.len() <= 100 * 2 * GROWTH);
        assert_eq!(map.get(map.digest(&[7])), Some(9907));
        assert_eq!(map.get(map.digest(&[100])), None);
    }

    #[test]
    fn absurd_settings_leave_room_for_a_key_and_a_free_slot() {
        for bytes_max in [0, 100, 2400] {
            for load_factor in [f64::NAN, -1.0, 0.9, 7.0] {
                let mut map = OffsetMap::new(bytes_max, load_factor, &[1; 16]);
                while !map.is_full() {
                    map.insert(map.digest(&[map.keys as u8]), map.keys as i64);
                }
                assert_eq!(map.get(map.digest(&[0])), Some(0));
                assert_eq!(map.get(map.digest(b"absent")), None);
                assert!(size_of_val(&map.slots[..]) <= bytes_max.max(48));
            }
        }
    }
}
