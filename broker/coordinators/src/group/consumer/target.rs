//! Bumps the group epoch and computes the target assignment for it.

use std::collections::BTreeMap;

use ringlog_wire::Uuid;
use ringlog_wire::records::group::GroupRecord;

use super::member::ConsumerGroupMember;
use super::step::ConsumerGroupContext;
use super::{ConsumerGroup, records};
use crate::TopicsView;
use crate::group::assignor::{Assignor, GroupSpec, MemberSpec, Partitions};
use crate::group::counts::NameCounts;
use crate::group::membership::GroupMember;

/// A member's state before and after a change.
#[derive(Clone, Copy)]
pub(super) struct MemberChange<'a> {
    pub before: &'a ConsumerGroupMember,
    pub after: &'a ConsumerGroupMember,
}

impl ConsumerGroup {
    /// Starts a new group epoch if the subscription or a subscribed topic has changed. Returns the
    /// group's epoch.
    pub(super) fn bump_epoch(
        &self,
        at: &ConsumerGroupContext<'_>,
        change: MemberChange<'_>,
        subscription_changed: bool,
        records: &mut Vec<GroupRecord>,
    ) -> i32 {
        if !subscription_changed && self.is_compared(at.topics) {
            return self.epoch;
        }
        let mut after = self.own.topics.clone();
        after.remove(&change.before.topics);
        after.add(&change.after.topics);
        if let Some(regex) = change.before.regex()
            && change.after.regex() != Some(regex)
            && self.own.regexes.of(regex) <= 1
        {
            after.remove(self.matched_by(regex));
        }
        let epoch = self.write_epoch(at, &after, subscription_changed, records);
        if self.own.has_partition_metadata {
            records.push(records::partition_metadata_tombstone(&self.id));
        }
        epoch
    }

    /// Writes the next group epoch if `bump` is set or the topic hash has changed. Returns the
    /// group's epoch.
    pub(super) fn write_epoch(
        &self,
        at: &ConsumerGroupContext<'_>,
        topics: &NameCounts,
        bump: bool,
        records: &mut Vec<GroupRecord>,
    ) -> i32 {
        let hash = self.topics_hash(&self.own.topics, topics.names(), at.topics);
        if !bump && hash == self.metadata_hash {
            return self.epoch;
        }
        let epoch = self.next_epoch();
        records.push(records::group_epoch(&self.id, Some((epoch, hash))));
        epoch
    }

    /// Returns the target epoch and the changing member's target. The target is recomputed if the
    /// group epoch is newer and the assignment interval has passed.
    pub(super) fn update_target(
        &self,
        at: &ConsumerGroupContext<'_>,
        group_epoch: i32,
        change: MemberChange<'_>,
        records: &mut Vec<GroupRecord>,
    ) -> (i32, Partitions) {
        if self.target_epoch >= group_epoch
            || self.is_target_fresh(at.now_ms, at.config.assignment_interval_ms)
        {
            return (self.target_epoch, self.target_of(change.after));
        }
        let spec = self.group_spec(at, change.after);
        let assignor = self.preferred_assignor(at, change);
        let mut assignment = assignor.assign(&spec);
        // A member that replaces another inherited its target earlier in this step.
        let is_new = |id: &String| *id == change.after.id && self.replaced_by(change.after);
        for (id, partitions) in &assignment {
            if self.target.get(id) != Some(partitions) || is_new(id) {
                records.push(records::target(&self.id, id, Some(partitions)));
            }
        }
        records.push(records::target_epoch(&self.id, Some((group_epoch, at.now_ms))));
        let own = assignment.remove(&change.after.id).expect("every member is in the target");
        (group_epoch, own)
    }

    /// Whether `member` is a static member that replaces a member with the same instance id.
    fn replaced_by(&self, member: &ConsumerGroupMember) -> bool {
        let instance = member.instance_id.as_ref();
        let holder = instance.and_then(|instance| self.own.static_members.get(instance));
        holder.is_some_and(|holder| *holder != member.id)
    }

    /// The target of a member. A static member that replaces another inherits that member's target.
    pub(super) fn target_of(&self, member: &ConsumerGroupMember) -> Partitions {
        let id = match &member.instance_id {
            None => Some(&member.id),
            Some(instance) => self.own.static_members.get(instance),
        };
        id.and_then(|id| self.target.get(id)).cloned().unwrap_or_default()
    }

    /// The existing topics that a member subscribes to, with their partition counts. A regular
    /// expression that is not resolved yet matches no topic.
    pub(super) fn subscribed_topics(
        &self,
        member: &ConsumerGroupMember,
        view: &dyn TopicsView,
    ) -> BTreeMap<Uuid, i32> {
        let by_regex = member.regex().into_iter().flat_map(|regex| self.matched_by(regex));
        member.topics.iter().chain(by_regex).filter_map(|name| view.named(name)).collect()
    }

    /// The topics that a regular expression matched when it was last resolved.
    pub(super) fn matched_by(&self, regex: &str) -> impl Iterator<Item = &String> {
        self.own.resolved.get(regex).into_iter().flat_map(|resolved| &resolved.topics)
    }

    fn group_spec(
        &self,
        at: &ConsumerGroupContext<'_>,
        changed: &ConsumerGroupMember,
    ) -> GroupSpec {
        let replaced =
            changed.instance_id.as_ref().and_then(|instance| self.own.static_members.get(instance));
        let others = self
            .members
            .values()
            .filter(|member| member.id != changed.id && Some(&member.id) != replaced);
        let mut spec = GroupSpec::default();
        for member in others.chain([changed]) {
            let topics = self.subscribed_topics(member, at.topics);
            let id = replaced.filter(|_| member.id == changed.id).unwrap_or(&member.id);
            let assigned = self.target.get(id).cloned().unwrap_or_default();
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
    fn preferred_assignor(
        &self,
        at: &ConsumerGroupContext<'_>,
        change: MemberChange<'_>,
    ) -> Assignor {
        let mut wanted = self.own.assignors.clone();
        wanted.remove(&change.before.assignor);
        wanted.add(&change.after.assignor);
        let default = *at.config.assignors.first().expect("there is at least one assignor");
        let preferred = wanted.most_common().and_then(Assignor::named);
        preferred.filter(|assignor| at.config.assignors.contains(assignor)).unwrap_or(default)
    }

    /// The assignor name that ConsumerGroupDescribe reports.
    pub(super) fn assignor_name(&self, default: Assignor) -> &str {
        self.own.assignors.most_common().unwrap_or(default.name())
    }
}
