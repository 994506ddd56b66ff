//! Counts names, such as the topics that a group's members subscribe to.

use std::collections::BTreeMap;

use crate::memory::release_if_empty;

/// How often each name occurs. No count is 0.
#[derive(Clone, Debug, Default)]
pub(super) struct NameCounts(BTreeMap<String, usize>);

impl NameCounts {
    pub fn add(&mut self, names: impl IntoIterator<Item: AsRef<str>>) {
        for name in names {
            *self.0.entry(name.as_ref().to_owned()).or_default() += 1;
        }
    }

    pub fn remove(&mut self, names: impl IntoIterator<Item: AsRef<str>>) {
        for name in names {
            let count = self.0.get_mut(name.as_ref()).expect("the name was added");
            *count -= 1;
            if *count == 0 {
                self.0.remove(name.as_ref());
                release_if_empty(&mut self.0);
            }
        }
    }

    pub fn of(&self, name: &str) -> usize {
        self.0.get(name).copied().unwrap_or(0)
    }

    /// The distinct names, sorted.
    pub fn names(&self) -> impl Iterator<Item = &str> + Clone {
        self.0.keys().map(String::as_str)
    }

    /// The first of the names that occur most often.
    pub fn most_common(&self) -> Option<&str> {
        self.0.iter().rev().max_by_key(|(_, count)| **count).map(|(name, _)| name.as_str())
    }
}
