//! The group coordinator's timers, ordered by deadline.
//!
//! Invariant: a timer is in both maps at the same time, or in neither.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// Identifies a timer by the action that is due when it expires.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum GroupTimer {
    /// The next search for expired offsets, empty groups and offsets of deleted topics.
    Sweep,
    /// The deadline for a group's members to rejoin.
    Join(Arc<str>),
    /// The deadline for a group's members to send SyncGroup.
    Sync(Arc<str>),
    /// The session timeout of a member or a pending member id: group id, member id.
    Member(Arc<str>, Arc<str>),
    /// The earliest of the own timers of a consumer, share or streams group.
    Group(Arc<str>),
}

/// The timers of a partition's groups.
#[derive(Debug, Default)]
pub(crate) struct GroupTimers {
    due: BTreeSet<(i64, GroupTimer)>,
    at: HashMap<GroupTimer, i64>,
}

impl GroupTimers {
    /// Sets a timer, replacing its earlier deadline if it has one.
    pub fn set(&mut self, timer: GroupTimer, at_ms: i64) {
        match self.at.insert(timer.clone(), at_ms) {
            Some(old_ms) if old_ms == at_ms => return,
            Some(old_ms) => {
                let entry = (old_ms, timer);
                assert!(self.due.remove(&entry), "a timer is in both maps");
                self.due.insert((at_ms, entry.1));
            }
            None => {
                self.due.insert((at_ms, timer));
            }
        }
        assert!(self.due.len() == self.at.len(), "a timer is in both maps");
    }

    /// Makes [`GroupTimer::Group`] follow the earliest deadline of a group, if it has one.
    pub fn follow(&mut self, id: &Arc<str>, deadline_ms: Option<i64>) {
        match deadline_ms {
            Some(at_ms) => self.set(GroupTimer::Group(id.clone()), at_ms),
            None => self.cancel(GroupTimer::Group(id.clone())),
        }
    }

    /// Cancels a timer if it is set.
    pub fn cancel(&mut self, timer: GroupTimer) {
        if let Some(at_ms) = self.at.remove(&timer) {
            assert!(self.due.remove(&(at_ms, timer)), "a timer is in both maps");
        }
    }

    /// Removes and returns the earliest expired timer.
    pub fn pop(&mut self, now_ms: i64) -> Option<GroupTimer> {
        if self.next_ms()? > now_ms {
            return None;
        }
        let (_, timer) = self.due.pop_first()?;
        self.at.remove(&timer);
        Some(timer)
    }

    /// The earliest deadline.
    pub fn next_ms(&self) -> Option<i64> {
        self.due.first().map(|(at_ms, _)| *at_ms)
    }

    /// The number of timers that are set.
    #[cfg(test)]
    pub fn count(&self) -> usize {
        self.due.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timer_is_due_once_at_its_last_time() {
        let mut timers = GroupTimers::default();
        let join = |group: &str| GroupTimer::Join(Arc::from(group));
        timers.set(join("a"), 10);
        timers.set(join("b"), 20);
        timers.set(join("a"), 30);
        timers.set(GroupTimer::Sweep, 20);
        timers.cancel(GroupTimer::Sweep);
        timers.cancel(GroupTimer::Sweep);
        assert_eq!((timers.next_ms(), timers.count()), (Some(20), 2));
        assert_eq!(timers.pop(19), None);
        assert_eq!(timers.pop(30), Some(join("b")));
        assert_eq!(timers.pop(30), Some(join("a")));
        assert_eq!((timers.pop(i64::MAX), timers.next_ms()), (None, None));
    }
}
