//! The ordered map that metadata images are made of.

use std::borrow::Borrow;
use std::fmt;
use std::ops::{Deref, DerefMut};

use rpds::RedBlackTreeMapSync;

/// An ordered map whose clones share their entries: cloning takes constant time, and changing an
/// entry copies O(log n) tree nodes. The wrapper gives `rpds`'s map the method names of `BTreeMap`.
#[derive(Clone, PartialEq)]
pub struct PersistentMap<K: Ord, V>(RedBlackTreeMapSync<K, V>);

impl<K: Ord, V> PersistentMap<K, V> {
    /// The number of entries.
    pub fn len(&self) -> usize {
        self.0.size()
    }

    /// Whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds or replaces an entry.
    pub fn insert(&mut self, key: K, value: V) {
        self.0.insert_mut(key, value);
    }

    /// Removes an entry, if it exists.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q)
    where
        K: Borrow<Q>,
    {
        self.0.remove_mut(key);
    }
}

impl<K: Ord> PersistentMap<K, usize> {
    /// Adds `change` to the count of `key`. A count of 0 has no entry.
    pub fn count(&mut self, key: K, change: isize) {
        match self.get(&key).unwrap_or(&0).strict_add_signed(change) {
            0 => self.remove(&key),
            count => self.insert(key, count),
        }
    }
}

impl<K: Ord, V> Default for PersistentMap<K, V> {
    fn default() -> Self {
        PersistentMap(RedBlackTreeMapSync::new_sync())
    }
}

impl<K: Ord, V> Deref for PersistentMap<K, V> {
    type Target = RedBlackTreeMapSync<K, V>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<K: Ord, V> DerefMut for PersistentMap<K, V> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for PersistentMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        PersistentMap(entries.into_iter().collect())
    }
}

impl<'a, K: Ord, V> IntoIterator for &'a PersistentMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = <&'a RedBlackTreeMapSync<K, V> as IntoIterator>::IntoIter;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}

impl<K: Ord + fmt::Debug, V: fmt::Debug> fmt::Debug for PersistentMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}
