//! A sorted map that wastes no memory while it has few entries. A B-tree allocates room for 11
//! entries at a time, which would triple the size of a typical group's offsets.

use std::borrow::Borrow;
use std::collections::{BTreeMap, btree_map};
use std::ops::Bound;

use crate::memory::{heap_bytes, tree_entry_bytes};

/// The most entries in a vector. It bounds what an insertion or a removal has to move.
const FEW_MAX: usize = 64;

/// A map whose methods mean the same as those of [`BTreeMap`].
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum SmallMap<K, V> {
    /// Up to [`FEW_MAX`] entries, sorted, and without spare capacity.
    Few(Vec<(K, V)>),
    /// More entries than that.
    Many(BTreeMap<K, V>),
}

impl<K, V> Default for SmallMap<K, V> {
    fn default() -> Self {
        SmallMap::Few(Vec::new())
    }
}

fn search<K: Borrow<Q>, V, Q: Ord + ?Sized>(few: &[(K, V)], key: &Q) -> Result<usize, usize> {
    few.binary_search_by(|(it, _)| it.borrow().cmp(key))
}

impl<K: Ord, V> SmallMap<K, V> {
    pub fn len(&self) -> usize {
        match self {
            SmallMap::Few(few) => few.len(),
            SmallMap::Many(many) => many.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The map's memory on the heap in bytes, without what its keys and values point to.
    pub fn bytes(&self) -> usize {
        match self {
            SmallMap::Few(few) => heap_bytes(size_of_val(&**few)),
            SmallMap::Many(many) => many.len() * tree_entry_bytes::<(K, V)>(),
        }
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        match self {
            SmallMap::Few(few) => search(few, key).ok().map(|at| &few[at].1),
            SmallMap::Many(many) => many.get(key),
        }
    }

    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        match self {
            SmallMap::Few(few) => search(few, key).ok().map(|at| &mut few[at].1),
            SmallMap::Many(many) => many.get_mut(key),
        }
    }

    /// The value of `key`. If there is none, the default is inserted under the key from `owned`.
    pub fn get_or_default<Q: Ord + ?Sized>(&mut self, key: &Q, owned: impl FnOnce() -> K) -> &mut V
    where
        K: Borrow<Q>,
        V: Default,
    {
        if self.get(key).is_none() {
            self.insert(owned(), V::default());
        }
        self.get_mut(key).expect("it was inserted")
    }

    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let few = match self {
            SmallMap::Few(few) => few,
            SmallMap::Many(many) => return many.insert(key, value),
        };
        let at = match search(few, &key) {
            Ok(at) => return Some(std::mem::replace(&mut few[at].1, value)),
            Err(at) => at,
        };
        few.reserve_exact(1);
        few.insert(at, (key, value));
        if few.len() > FEW_MAX {
            *self = SmallMap::Many(BTreeMap::from_iter(std::mem::take(few)));
        }
        None
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        match self {
            SmallMap::Few(few) => {
                let (_, value) = few.remove(search(few, key).ok()?);
                few.shrink_to_fit();
                Some(value)
            }
            SmallMap::Many(many) => {
                let value = many.remove(key);
                if many.len() == FEW_MAX {
                    *self = SmallMap::Few(Vec::from_iter(std::mem::take(many)));
                }
                value
            }
        }
    }

    /// The entries from `start` on.
    pub fn iter_from<Q: Ord + ?Sized>(&self, start: Bound<&Q>) -> Iter<'_, K, V>
    where
        K: Borrow<Q>,
    {
        match self {
            SmallMap::Few(few) => {
                let first = few.partition_point(|(key, _)| match start {
                    Bound::Included(start) => key.borrow() < start,
                    Bound::Excluded(start) => key.borrow() <= start,
                    Bound::Unbounded => false,
                });
                Iter::Few(few[first..].iter())
            }
            SmallMap::Many(many) => Iter::Many(many.range::<Q, _>((start, Bound::Unbounded))),
        }
    }

    pub fn iter(&self) -> Iter<'_, K, V> {
        self.iter_from::<K>(Bound::Unbounded)
    }

    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }
}

/// The entries of a [`SmallMap`], in order.
pub(crate) enum Iter<'a, K, V> {
    Few(std::slice::Iter<'a, (K, V)>),
    Many(btree_map::Range<'a, K, V>),
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        match self {
            Iter::Few(few) => few.next().map(|(key, value)| (key, value)),
            Iter::Many(many) => many.next(),
        }
    }
}

impl<'a, K: Ord, V> IntoIterator for &'a SmallMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_behaves_like_a_tree_on_both_sides_of_the_threshold() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut map = SmallMap::default();
        let mut model = BTreeMap::new();
        for value in 0..5_000 {
            let key = random.usize(..2 * FEW_MAX);
            assert_eq!(map.get(&key), model.get(&key));
            if random.bool() {
                assert_eq!(map.insert(key, value), model.insert(key, value));
            } else {
                assert_eq!(map.remove(&key), model.remove(&key));
            }
            for start in [Bound::Unbounded, Bound::Included(&key), Bound::Excluded(&key)] {
                assert!(
                    map.iter_from(start).eq(model.range::<usize, _>((start, Bound::Unbounded)))
                );
            }
            assert_eq!(matches!(map, SmallMap::Few(_)), model.len() <= FEW_MAX);
        }
    }
}
