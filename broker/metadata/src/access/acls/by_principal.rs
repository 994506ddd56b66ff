//! The rules of one resource pattern, by the names of their principals.
//!
//! Most patterns have a few rules, and a list of those is one allocation. A pattern such as `*` can
//! have rules for all users, so a long list becomes a table whose clones share their entries.
//!
//! Only a hash of each name is kept. The caller compares the principals of the rules that it gets.

use std::hash::{BuildHasher, BuildHasherDefault};

use rpds::HashTrieMapSync;
use rustc_hash::{FxBuildHasher, FxHasher};

/// The most rules in a list. Each check scans the list, and each change of it copies it.
const LISTED_MAX: usize = 16;

/// Rules, each with the hash of its principal's name.
type Rules<R> = Vec<(u64, R)>;

#[derive(Clone, Debug)]
pub(super) enum ByPrincipal<R> {
    List(Rules<R>),
    /// The rules by their hash. No entry is empty.
    Table(HashTrieMapSync<u64, Rules<R>, BuildHasherDefault<FxHasher>>),
}

impl<R> Default for ByPrincipal<R> {
    fn default() -> Self {
        ByPrincipal::List(Vec::new())
    }
}

impl<R: Clone> ByPrincipal<R> {
    pub fn is_empty(&self) -> bool {
        match self {
            ByPrincipal::List(rules) => rules.is_empty(),
            ByPrincipal::Table(table) => table.is_empty(),
        }
    }

    /// The rules for the principals with this name, and for those whose names have the same hash.
    pub fn of(&self, name: &str) -> impl Iterator<Item = &R> + use<'_, R> {
        let wanted = FxBuildHasher.hash_one(name);
        let rules = match self {
            ByPrincipal::List(rules) => Some(rules),
            ByPrincipal::Table(table) => table.get(&wanted),
        };
        rules.into_iter().flatten().filter(move |(hash, _)| *hash == wanted).map(|(_, rule)| rule)
    }

    pub fn all(&self) -> Vec<&R> {
        match self {
            ByPrincipal::List(rules) => rules.iter().map(|(_, rule)| rule).collect(),
            ByPrincipal::Table(table) => table.values().flatten().map(|(_, rule)| rule).collect(),
        }
    }

    pub fn add(&mut self, name: &str, rule: R) {
        if let ByPrincipal::List(rules) = self
            && rules.len() == LISTED_MAX
        {
            let listed = std::mem::take(rules);
            *self = ByPrincipal::Table(HashTrieMapSync::default());
            for (hash, rule) in listed {
                self.push(hash, rule);
            }
        }
        self.push(FxBuildHasher.hash_one(name), rule);
    }

    fn push(&mut self, hash: u64, rule: R) {
        match self {
            ByPrincipal::List(rules) => rules.push((hash, rule)),
            ByPrincipal::Table(table) => match table.get_mut(&hash) {
                Some(rules) => rules.push((hash, rule)),
                None => table.insert_mut(hash, vec![(hash, rule)]),
            },
        }
    }

    /// Removes those rules of `name` that `is_removed` selects.
    pub fn remove(&mut self, name: &str, is_removed: impl Fn(&R) -> bool) {
        let wanted = FxBuildHasher.hash_one(name);
        let is_kept = |(hash, rule): &(u64, R)| *hash != wanted || !is_removed(rule);
        match self {
            ByPrincipal::List(rules) => rules.retain(is_kept),
            ByPrincipal::Table(table) => {
                let Some(rules) = table.get_mut(&wanted) else { return };
                rules.retain(is_kept);
                if rules.is_empty() {
                    table.remove_mut(&wanted);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_and_a_table_find_the_same_rules_and_leave_their_clones_alone() {
        for count in [1, LISTED_MAX, LISTED_MAX + 1, 10 * LISTED_MAX] {
            let name = |number: usize| format!("user-{}", number / 2);
            let mut rules = ByPrincipal::default();
            for number in 0..count {
                rules.add(&name(number), number);
            }
            assert_eq!(matches!(rules, ByPrincipal::List(_)), count <= LISTED_MAX);
            let before = rules.clone();
            for number in 0..count {
                let expected =
                    Vec::from_iter((number..count).filter(|other| other / 2 == number / 2));
                assert_eq!(Vec::from_iter(rules.of(&name(number)).copied()), expected);
                assert_eq!(rules.of("stranger").count(), 0);
                rules.remove("stranger", |_| true);
                assert_eq!(rules.all().len(), count - number);
                rules.remove(&name(number), |other| *other == number);
            }
            assert!(rules.is_empty(), "an empty pattern protects no resource");
            assert_eq!(before.all().len(), count);
        }
    }
}
