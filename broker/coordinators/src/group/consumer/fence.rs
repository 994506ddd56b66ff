//! Removes members that leave or time out.

use std::collections::BTreeSet;

use super::step::ConsumerGroupContext;
use super::{ConsumerGroup, GroupError, GroupOutcome, records};
use crate::group::any::AnyGroup;
use crate::group::counts::NameCounts;
use crate::group::membership::GroupMember;
use crate::group::rules;

impl ConsumerGroup {
    /// Takes members out of the group. When only members of the classic protocol are left, and
    /// settings allow it, the group becomes a classic group.
    pub(super) fn fence(
        &mut self,
        at: &ConsumerGroupContext<'_>,
        ids: &BTreeSet<String>,
    ) -> Result<GroupOutcome<()>, GroupError> {
        if ids.is_empty() {
            return Ok(GroupOutcome::only(()));
        }
        if self.becomes_classic_without(at, ids) {
            let records = self.tombstones();
            if let Some(downgrade) = self.downgraded(at, ids, None, &records) {
                return Ok(GroupOutcome { records, response: (), downgrade: Some(downgrade) });
            }
        }
        let mut records = Vec::new();
        let mut regexes = NameCounts::default();
        let mut after = self.own.topics.clone();
        for id in ids {
            records.extend(records::remove_member(&self.id, id));
            after.remove(&self.members[id].topics);
            regexes.add(self.members[id].regex());
        }
        // A regular expression is deleted with its last member.
        for regex in regexes.names().filter(|it| regexes.of(it) == self.own.regexes.of(it)) {
            records.push(records::regex(&self.id, regex, None));
            after.remove(self.matched_by(regex));
        }
        self.write_epoch(at, &after, true, &mut records);
        rules::check_batch(&records, at.config.batch_bytes_max)?;
        self.apply(&records);
        self.compared_version = Some(at.topics.version());
        Ok(GroupOutcome { records, response: (), downgrade: None })
    }

    /// Whether regular expressions are being resolved, which can make the next
    /// [`ConsumerGroup::timer`] call slow.
    pub fn is_resolving(&self) -> bool {
        self.own.resolving.is_some()
    }

    /// The time at which [`ConsumerGroup::timer`] must be called next.
    pub fn next_deadline_ms(&self) -> Option<i64> {
        let resolving = self.own.resolving.as_ref().map(|resolving| resolving.since_ms);
        [resolving, self.deadlines.next_ms()].into_iter().flatten().min()
    }

    /// Fences all members whose timers have expired, with a single new group epoch. If none has
    /// expired, continues to resolve regular expressions. Members whose records do not fit into one
    /// batch stay due for the next call.
    pub fn timer(&mut self, at: &ConsumerGroupContext<'_>) -> GroupOutcome<()> {
        let due = self.expired(at.now_ms, at.config.batch_bytes_max);
        if due.is_empty() {
            return GroupOutcome { records: self.resolve_turn(at), response: (), downgrade: None };
        }
        self.fence(at, &due.keys().cloned().collect()).unwrap_or_else(|_| {
            self.deadlines.retry(at.now_ms, &due);
            GroupOutcome::only(())
        })
    }
}
