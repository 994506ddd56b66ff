//! A group's subscriptions, both current and as they will be after a pending change.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_wire::Uuid;

use super::member::Member;
use super::{ConsumerGroup, Subscribers};
use crate::TopicsView;
use crate::group::hash;

/// The subscriber counts, by topic name.
pub(super) type Subscriptions = BTreeMap<String, Subscribers>;

/// A group's subscriptions as they will be after a pending change.
pub(super) struct After {
    pub topics: Subscriptions,
}

impl After {
    fn add(&mut self, topics: &BTreeSet<String>, which: fn(&mut Subscribers) -> &mut usize) {
        for topic in topics {
            *which(self.topics.entry(topic.clone()).or_default()) += 1;
        }
    }

    fn take(&mut self, topics: &BTreeSet<String>, which: fn(&mut Subscribers) -> &mut usize) {
        for topic in topics {
            let Some(subscribers) = self.topics.get_mut(topic) else { continue };
            *which(subscribers) = which(subscribers).saturating_sub(1);
            if *subscribers == Subscribers::default() {
                self.topics.remove(topic);
            }
        }
    }

    /// Records that a regular expression now matches the topics `new` instead of `old`.
    pub fn resolve(&mut self, old: &BTreeSet<String>, new: &BTreeSet<String>) {
        self.take(old, |subscribers| &mut subscribers.by_regex);
        self.add(new, |subscribers| &mut subscribers.by_regex);
    }

    /// The metadata hash of the subscribed topics that exist.
    pub fn hash(&self, view: &dyn TopicsView) -> i64 {
        hash::of_existing(self.topics.keys().map(|name| &**name), view)
    }
}

impl ConsumerGroup {
    /// The current subscriptions.
    pub(super) fn subscriptions(&self) -> After {
        After { topics: self.topics.clone() }
    }

    /// The subscriptions after `new` replaces `old`. `new` may be an existing or a joining member.
    pub(super) fn subscriptions_with(&self, old: &Member, new: &Member) -> After {
        let mut after = self.subscriptions();
        after.take(&old.topics, |subscribers| &mut subscribers.by_name);
        after.add(&new.topics, |subscribers| &mut subscribers.by_name);
        if let Some(regex) = old.regex()
            && new.regex() != Some(regex)
            && self.regex_members(regex) <= 1
        {
            self.take_resolved(&mut after, regex);
        }
        after
    }

    /// The subscriptions after `members` leave. `regexes` are the expressions that only they use.
    pub(super) fn subscriptions_without(
        &self,
        members: &[&Member],
        regexes: &BTreeSet<String>,
    ) -> After {
        let mut after = self.subscriptions();
        for member in members {
            after.take(&member.topics, |subscribers| &mut subscribers.by_name);
        }
        for regex in regexes {
            self.take_resolved(&mut after, regex);
        }
        after
    }

    fn take_resolved(&self, after: &mut After, regex: &str) {
        if let Some(resolved) = self.resolved.get(regex) {
            after.take(&resolved.topics, |subscribers| &mut subscribers.by_regex);
        }
    }

    pub(super) fn has_static(&self, instance_id: &str) -> bool {
        self.static_members.contains_key(instance_id)
    }

    pub(super) fn regex_members(&self, regex: &str) -> usize {
        self.regexes.get(regex).copied().unwrap_or(0)
    }

    /// The existing topics that a member subscribes to, with their partition counts. A regular
    /// expression that is not resolved yet matches no topic.
    pub(super) fn subscribed_topics(
        &self,
        member: &Member,
        view: &dyn TopicsView,
    ) -> BTreeMap<Uuid, i32> {
        let resolved = member.regex().and_then(|regex| self.resolved.get(regex));
        let by_regex = resolved.into_iter().flat_map(|resolved| &resolved.topics);
        member.topics.iter().chain(by_regex).filter_map(|name| view.named(name)).collect()
    }
}
