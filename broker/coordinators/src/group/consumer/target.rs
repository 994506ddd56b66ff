//! Bumps the group epoch and computes the target assignment for it.

use std::collections::BTreeMap;

use ringlog_wire::records::group::GroupRecord;

use super::member::Member;
use super::step::Context;
use super::subscription::After;
use super::{ConsumerGroup, records};
use crate::group::assignor::{Assignor, GroupSpec, MemberSpec, Partitions};
use crate::group::rules;

/// A member's state before and after a change.
#[derive(Clone, Copy)]
pub(super) struct Change<'a> {
    pub before: &'a Member,
    pub after: &'a Member,
}

impl ConsumerGroup {
    /// Whether the topic metadata has changed since the group's hash was last checked.
    pub(super) fn is_hash_old(&self, at: &Context<'_>) -> bool {
        self.compared_version != Some(at.topics.version())
    }

    /// Starts a new group epoch if the subscription or a subscribed topic has changed. Returns the
    /// group's epoch.
    pub(super) fn bump_epoch(
        &self,
        at: &Context<'_>,
        change: Change<'_>,
        subscription_changed: bool,
        records: &mut Vec<GroupRecord>,
    ) -> i32 {
        if !subscription_changed && !self.is_hash_old(at) {
            return self.epoch;
        }
        let after = self.subscriptions_with(change.before, change.after);
        let epoch = self.write_epoch(at, &after, subscription_changed, records);
        if self.has_partition_metadata {
            records.push(records::partition_metadata_tombstone(&self.id));
        }
        epoch
    }

    /// Writes the next group epoch if `bump` is set or the topic hash has changed. Returns the
    /// group's epoch.
    pub(super) fn write_epoch(
        &self,
        at: &Context<'_>,
        after: &After,
        bump: bool,
        records: &mut Vec<GroupRecord>,
    ) -> i32 {
        let hash = after.hash(at.topics);
        if !bump && hash == self.metadata_hash {
            return self.epoch;
        }
        // Overflow takes 60 years in practice, but a log may hold any epoch, so saturate.
        let epoch = self.epoch.saturating_add(1);
        records.push(records::group_epoch(&self.id, epoch, hash));
        epoch
    }

    /// Whether the assignment interval has not yet passed since the target was computed.
    pub(super) fn is_target_fresh(&self, at: &Context<'_>) -> bool {
        rules::is_target_fresh(at.now_ms, self.target_ms, at.config.assignment_interval_ms)
    }

    /// Returns the target epoch and the changing member's target. The target is recomputed if the
    /// group epoch is newer and the assignment interval has passed.
    pub(super) fn update_target(
        &self,
        at: &Context<'_>,
        group_epoch: i32,
        change: Change<'_>,
        records: &mut Vec<GroupRecord>,
    ) -> (i32, Partitions) {
        if self.target_epoch >= group_epoch || self.is_target_fresh(at) {
            return (self.target_epoch, self.target_of(change.after));
        }
        let spec = self.group_spec(at, change.after);
        let assignor = self.preferred_assignor(at, change);
        let mut assignment = assignor.assign(&spec);
        // A member that replaces another inherited its target earlier in this step.
        let is_new = |id: &String| *id == change.after.id && self.replaced_by(change.after);
        for (id, partitions) in &assignment {
            if self.target.get(id) != Some(partitions) || is_new(id) {
                records.push(records::target(&self.id, id, partitions));
            }
        }
        records.push(records::target_epoch(&self.id, group_epoch, at.now_ms));
        let own = assignment.remove(&change.after.id).expect("every member is in the target");
        (group_epoch, own)
    }

    /// Whether `member` is a static member that replaces a member with the same instance id.
    fn replaced_by(&self, member: &Member) -> bool {
        let instance = member.instance_id.as_ref();
        let holder = instance.and_then(|instance| self.static_members.get(instance));
        holder.is_some_and(|holder| *holder != member.id)
    }

    /// The target of a member. A static member that replaces another inherits that member's target.
    pub(super) fn target_of(&self, member: &Member) -> Partitions {
        let id = match &member.instance_id {
            None => Some(&member.id),
            Some(instance) => self.static_members.get(instance),
        };
        id.and_then(|id| self.target.get(id)).cloned().unwrap_or_default()
    }

    fn group_spec(&self, at: &Context<'_>, changed: &Member) -> GroupSpec {
        let replaced =
            changed.instance_id.as_ref().and_then(|instance| self.static_members.get(instance));
        let others = self
            .members
            .values()
            .filter(|member| member.id != changed.id && Some(&member.id) != replaced);
        let mut spec = GroupSpec::default();
        for member in others.chain([changed]) {
            let topics = self.subscribed_topics(member, at.topics);
            let assigned = if member.id == changed.id {
                let id = replaced.unwrap_or(&member.id);
                self.target.get(id).cloned().unwrap_or_default()
            } else {
                self.target.get(&member.id).cloned().unwrap_or_default()
            };
            let instance_id = member.instance_id.clone();
            let subscribed = topics.keys().copied().collect();
            spec.topics.extend(topics);
            spec.members
                .insert(member.id.clone(), MemberSpec { instance_id, subscribed, assigned });
        }
        spec
    }

    /// The assignor that most members prefer. Falls back to the default if no member has a
    /// preference or the preferred assignor is not configured.
    fn preferred_assignor(&self, at: &Context<'_>, change: Change<'_>) -> Assignor {
        let mut wanted: BTreeMap<&str, usize> =
            self.assignors.iter().map(|(name, count)| (name.as_str(), *count)).collect();
        if let Some(count) = change.before.assignor.as_deref().and_then(|a| wanted.get_mut(a)) {
            *count = count.saturating_sub(1);
        }
        if let Some(assignor) = change.after.assignor.as_deref() {
            *wanted.entry(assignor).or_default() += 1;
        }
        wanted.retain(|_, count| *count > 0);
        let default = *at.config.assignors.first().expect("there is at least one assignor");
        let most = wanted.iter().rev().max_by_key(|(_, count)| **count);
        let preferred = most.and_then(|(name, _)| Assignor::named(name));
        preferred.filter(|assignor| at.config.assignors.contains(assignor)).unwrap_or(default)
    }

    /// The assignor name that ConsumerGroupDescribe reports.
    pub(super) fn assignor_name(&self, default: Assignor) -> &str {
        let most = self.assignors.iter().rev().max_by_key(|(_, count)| **count);
        most.map_or(default.name(), |(name, _)| name)
    }
}
