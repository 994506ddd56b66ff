//! The deadlines of the members of a consumer, share or streams group.

use std::collections::{BTreeMap, BTreeSet};

use crate::memory::release_if_empty;

/// The action that a member must take before a deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MemberTimerKind {
    /// The member must send a heartbeat.
    Session,
    /// The member must revoke partitions or tasks, and leave this epoch.
    Rebalance {
        /// The epoch that the member must leave.
        epoch: i32,
    },
    /// A classic-protocol member must rejoin.
    Join,
    /// A classic-protocol member must send SyncGroup.
    Sync,
}

const KINDS: usize = 4;
/// Milliseconds until fencing is retried after its records did not fit into a batch.
const RETRY_MS: i64 = 1_000;

impl MemberTimerKind {
    fn slot(self) -> usize {
        match self {
            MemberTimerKind::Session => 0,
            MemberTimerKind::Rebalance { .. } => 1,
            MemberTimerKind::Join => 2,
            MemberTimerKind::Sync => 3,
        }
    }
}

/// At most one timer of each kind for each member.
#[derive(Debug, Default)]
pub(super) struct MemberDeadlines {
    due: BTreeSet<MemberDeadline>,
    of_member: BTreeMap<String, [Option<(i64, MemberTimerKind)>; KINDS]>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct MemberDeadline {
    at_ms: i64,
    member: String,
    kind: MemberTimerKind,
}

impl MemberDeadlines {
    /// Sets a timer, replacing the member's earlier timer of the same kind.
    pub fn set(&mut self, member: &str, kind: MemberTimerKind, at_ms: i64) {
        self.cancel(member, kind);
        self.of_member.entry(member.to_string()).or_default()[kind.slot()] = Some((at_ms, kind));
        self.due.insert(MemberDeadline { at_ms, member: member.to_string(), kind });
    }

    /// Sets a timer unless the member already has a timer of this kind.
    pub fn set_if_absent(&mut self, member: &str, kind: MemberTimerKind, at_ms: i64) {
        let slots = self.of_member.get(member);
        if slots.is_none_or(|slots| slots[kind.slot()].is_none()) {
            self.set(member, kind, at_ms);
        }
    }

    /// Cancels the member's timer of this kind.
    pub fn cancel(&mut self, member: &str, kind: MemberTimerKind) {
        let Some(slots) = self.of_member.get_mut(member) else { return };
        if let Some((at_ms, kind)) = slots[kind.slot()].take() {
            let deadline = MemberDeadline { at_ms, member: member.to_string(), kind };
            assert!(self.due.remove(&deadline), "what is set is due");
        }
        if slots.iter().all(Option::is_none) {
            self.of_member.remove(member);
        }
    }

    /// Cancels all of a member's timers.
    pub fn cancel_all(&mut self, member: &str) {
        let slots = self.of_member.remove(member).unwrap_or_default();
        for (at_ms, kind) in slots.into_iter().flatten() {
            let deadline = MemberDeadline { at_ms, member: member.to_string(), kind };
            assert!(self.due.remove(&deadline), "what is set is due");
        }
        release_if_empty(&mut self.due);
        release_if_empty(&mut self.of_member);
    }

    /// The earliest deadline.
    pub fn next_ms(&self) -> Option<i64> {
        self.due.first().map(|deadline| deadline.at_ms)
    }

    /// Sets the timers again whose members could not be fenced, because the batch limit is too
    /// small for their records.
    pub fn retry(&mut self, now_ms: i64, due: &BTreeMap<String, MemberTimerKind>) {
        for (id, kind) in due {
            self.set(id, *kind, now_ms + RETRY_MS);
        }
    }

    /// Removes and returns the earliest expired timer.
    pub fn pop(&mut self, now_ms: i64) -> Option<(String, MemberTimerKind)> {
        if self.next_ms()? > now_ms {
            return None;
        }
        let MemberDeadline { member, kind, .. } = self.due.first().cloned()?;
        self.cancel(&member, kind);
        Some((member, kind))
    }
}
