//! Removes members that leave or time out.

use std::collections::{BTreeMap, BTreeSet};

use super::member::Member;
use super::step::Context;
use super::{Answer, ConsumerGroup, GroupError, records};
use crate::group::deadlines::{TOMBSTONE_BYTES, TimerKind};
use crate::group::rules;

impl ConsumerGroup {
    /// Takes members out of the group. When only members of the classic protocol are left, and
    /// settings allow it, the group becomes a classic group.
    pub(super) fn fence(
        &mut self,
        at: &Context<'_>,
        ids: &BTreeSet<String>,
    ) -> Result<Answer<()>, GroupError> {
        if ids.is_empty() {
            return Ok(Answer::only(()));
        }
        if self.becomes_classic_without(at, ids) {
            let records = self.tombstones();
            if let Some(downgrade) = self.downgraded(at, ids, None, &records) {
                return Ok(Answer { records, response: (), downgrade: Some(downgrade) });
            }
        }
        let members: Vec<&Member> = ids.iter().map(|id| &self.members[id]).collect();
        let mut records = Vec::new();
        for member in &members {
            records::remove_member(&self.id, &member.id, &mut records);
        }
        let regexes = self.regexes_of_only(&members);
        for regex in &regexes {
            records.push(records::regex_tombstone(&self.id, regex));
        }
        let after = self.subscriptions_without(&members, &regexes);
        self.write_epoch(at, &after, true, &mut records);
        rules::check_batch(&records, at.config.batch_bytes_max)?;
        self.apply(&records);
        Ok(Answer { records, response: (), downgrade: None })
    }

    fn regexes_of_only(&self, members: &[&Member]) -> BTreeSet<String> {
        let mut leaving: BTreeMap<&str, usize> = BTreeMap::new();
        for regex in members.iter().filter_map(|member| member.regex()) {
            *leaving.entry(regex).or_default() += 1;
        }
        let only = leaving.into_iter().filter(|(regex, count)| *count == self.regex_members(regex));
        only.map(|(regex, _)| regex.to_string()).collect()
    }

    /// Starts every member's session timer after the replay, and the rebalance timer of those that
    /// must revoke partitions.
    pub fn loaded(&mut self, now_ms: i64, session_timeout_ms: i32) {
        let members: Vec<Member> = self.members.values().cloned().collect();
        for member in members {
            let session_ms = now_ms + i64::from(session_timeout_ms);
            self.timers.set(&member.id, TimerKind::Session, session_ms);
            self.expect_rebalance(now_ms, &member);
            // If compaction removed the record by which a former owner released a partition, that
            // member's later records have erased the present owner from the index. Restore it.
            self.put_member(member);
        }
    }

    /// Whether regular expressions are being resolved, which can make the next
    /// [`ConsumerGroup::timer`] call slow.
    pub fn is_resolving(&self) -> bool {
        self.resolving.is_some()
    }

    /// The time at which [`ConsumerGroup::timer`] must be called next.
    pub fn next_deadline_ms(&self) -> Option<i64> {
        let resolving = self.resolving.as_ref().map(|resolving| resolving.since_ms);
        [resolving, self.timers.next_ms()].into_iter().flatten().min()
    }

    /// Fences all members whose timers have expired, with a single new group epoch. If none has
    /// expired, continues to resolve regular expressions. Members whose records do not fit into one
    /// batch stay due for the next call.
    pub fn timer(&mut self, at: &Context<'_>) -> Answer<()> {
        let ConsumerGroup { id: group, members, timers, .. } = self;
        let due = timers.pop_due(at.now_ms, at.config.batch_bytes_max, |id, kind| {
            members.get(id).filter(|it| is_due(it, kind)).map(|it| tombstone_bytes(group, it))
        });
        if due.is_empty() {
            return Answer { records: self.resolve_turn(at), response: (), downgrade: None };
        }
        self.fence(at, &due.keys().cloned().collect()).unwrap_or_else(|_| {
            self.timers.retry(at.now_ms, &due);
            Answer::only(())
        })
    }
}

/// The maximum size of the tombstones that remove a member and its regular expression.
fn tombstone_bytes(group: &str, member: &Member) -> usize {
    let key = TOMBSTONE_BYTES + group.len();
    3 * (key + member.id.len()) + member.regex().map_or(0, |regex| key + regex.len())
}

fn is_due(member: &Member, kind: TimerKind) -> bool {
    match kind {
        TimerKind::Rebalance { epoch } => member.epoch == epoch,
        TimerKind::Session => true,
        TimerKind::Join | TimerKind::Sync => member.is_classic(),
    }
}
