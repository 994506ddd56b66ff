//! Expiration of old offsets, of empty groups without offsets, and of deleted topics' offsets.
//!
//! The sweep visits groups in id order, a bounded number per step, to limit the size of each batch
//! and the delay to other requests. The periodic sweep visits all groups. The one that follows a
//! deletion visits only the groups that may know the deleted topics.

use std::collections::{BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use ringlog_wire::Uuid;

use super::any::RetentionStart;
use super::event::{DeletedTopic, GroupOutput};
use super::kind::Group;
use super::offsets::CommittedOffset;
use super::records::{self, GroupRecord};
use super::timers::GroupTimer;
use super::{EventContext, GroupCoordinator};

/// The most groups that one step of a sweep visits.
const GROUPS_PER_STEP: usize = 2_000;
/// The most deleted topics that may wait for a sweep. The offsets of further deleted topics stay
/// until they expire.
const DELETED_TOPICS_MAX: usize = 10_000;

/// The deleted topics that had the same name.
#[derive(Debug, Default)]
struct DeletedTopics {
    /// The ids of the deleted topics.
    ids: Vec<Uuid>,
    /// The log position at the latest of these deletions. A new topic may reuse the name, so an
    /// offset without a topic id counts as deleted only if it was committed up to this position.
    position: i64,
}

impl DeletedTopics {
    fn has(&self, committed: &CommittedOffset) -> bool {
        if committed.topic_id.is_zero() {
            committed.position <= self.position
        } else {
            self.ids.contains(&committed.topic_id)
        }
    }
}

/// The groups that a sweep visits.
#[derive(Debug)]
enum SweepScope {
    AllGroups,
    Groups(BTreeSet<Arc<str>>),
}

/// The progress of the expiration sweep.
#[derive(Debug, Default)]
pub(super) struct ExpirationSweep {
    /// The scope of the sweep that is in progress, if there is one.
    scope: Option<SweepScope>,
    /// When all groups are to be visited next, in milliseconds.
    periodic_ms: i64,
    /// The sweep resumes after this group.
    after: Option<Arc<str>>,
    /// The deleted topics whose offsets the current sweep removes, by name.
    topics: HashMap<String, DeletedTopics>,
    /// The deleted topics for the next sweep, each with the log position of its deletion.
    topics_next: Vec<(i64, DeletedTopic)>,
}

impl GroupCoordinator {
    /// Queues deleted topics for the next sweep, and makes [`GroupTimer::Sweep`] due immediately.
    pub(super) fn topics_deleted(&mut self, now_ms: i64, topics: Vec<DeletedTopic>) {
        let available = DELETED_TOPICS_MAX.saturating_sub(self.sweep.topics_next.len());
        let topics = topics.into_iter().map(|topic| (self.position, topic));
        self.sweep.topics_next.extend(topics.take(available));
        self.timers.set(GroupTimer::Sweep, now_ms);
    }

    /// Sets the timer for the next sweep of all groups.
    pub(super) fn schedule_sweep(&mut self, now_ms: i64) {
        let interval_ms = self.config.offsets_retention_check_ms.max(1);
        self.sweep.periodic_ms = now_ms.saturating_add(interval_ms);
        self.timers.set(GroupTimer::Sweep, self.sweep.periodic_ms);
    }

    /// Takes the deleted topics that wait, and chooses the groups to visit.
    fn begin_sweep(&mut self, now_ms: i64) -> SweepScope {
        self.sweep.topics.clear();
        for (position, topic) in std::mem::take(&mut self.sweep.topics_next) {
            let deleted = self.sweep.topics.entry(topic.name).or_default();
            deleted.ids.push(topic.id);
            deleted.position = position;
        }
        if now_ms >= self.sweep.periodic_ms {
            return SweepScope::AllGroups;
        }
        let readers = self.sweep.topics.keys().flat_map(|topic| self.offsets.readers_of(topic));
        let affected = readers.chain(self.offsets.open_groups()).chain(&self.share_groups);
        SweepScope::Groups(affected.cloned().collect())
    }

    /// Runs the next step of the sweep.
    pub(super) fn sweep(&mut self, context: EventContext<'_>, out: &mut GroupOutput) {
        let now_ms = context.now_ms;
        let scope = self.sweep.scope.take().unwrap_or_else(|| self.begin_sweep(now_ms));
        let after = self.sweep.after.take();
        let rest = (after.as_deref().map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let ids: Vec<Arc<str>> = match &scope {
            SweepScope::AllGroups => {
                let ids = self.groups.range::<str, _>(rest).map(|(id, _)| id);
                ids.take(GROUPS_PER_STEP).cloned().collect()
            }
            SweepScope::Groups(ids) => {
                ids.range::<str, _>(rest).take(GROUPS_PER_STEP).cloned().collect()
            }
        };
        let mut more = ids.len() == GROUPS_PER_STEP;
        let available = self.config.batch_bytes_max.saturating_sub(records::BATCH_OVERHEAD);
        let mut bytes: usize = out.records.iter().map(records::bytes).sum();
        let mut tombstones = Vec::new();
        let mut last = None;
        for id in ids {
            let mut full = false;
            let expired = match self.groups.get(&id) {
                // A share group never expires.
                Some(Group::Share(group)) => group.forget_deleted_topics(context.topics),
                _ => self.expired_records(now_ms, &id),
            };
            for record in expired {
                bytes += records::bytes(&record);
                if bytes > available && !tombstones.is_empty() {
                    full = true;
                    break;
                }
                tombstones.push(record);
            }
            if full {
                // The next step starts with the rest of this group.
                more = true;
                break;
            }
            last = Some(id);
        }
        self.decide(tombstones, out);
        if more {
            self.sweep.scope = Some(scope);
            self.sweep.after = last.or(after);
            return self.timers.set(GroupTimer::Sweep, now_ms);
        }
        if matches!(scope, SweepScope::AllGroups) {
            self.schedule_sweep(now_ms);
        }
        let due_ms =
            if self.sweep.topics_next.is_empty() { self.sweep.periodic_ms } else { now_ms };
        self.timers.set(GroupTimer::Sweep, due_ms);
    }

    /// The tombstones of a group's expired offsets, followed by the group's own if nothing remains.
    fn expired_records(&self, now_ms: i64, id: &Arc<str>) -> Vec<GroupRecord> {
        let Some(group) = self.groups.get(id) else { return Vec::new() };
        let group = group.any();
        let retention = group.retention();
        let mut tombstones = Vec::new();
        let mut left = 0;
        for (topic, partitions) in self.offsets.of_group(id).into_iter().flatten() {
            let reads = group.reads(topic);
            for (at, committed) in partitions {
                let expired = retention.is_some_and(|retention| {
                    !reads && self.is_expired(now_ms, committed, retention)
                });
                let open = self.offsets.is_open(id, topic, *at);
                let deleted = self.sweep.topics.get(&**topic).is_some_and(|deleted| {
                    deleted.has(committed) && self.is_pending_of(deleted, id, topic, *at)
                });
                if (expired && !open) || deleted {
                    tombstones.push(records::offset(id, topic, *at, None));
                } else {
                    left += 1;
                }
            }
        }
        self.pending_of_deleted(id, &mut tombstones);
        let ends_too = retention.is_some() || self.offsets.of_group(id).is_none();
        if left == 0 && ends_too && group.is_empty() && !self.offsets.is_group_open(id) {
            tombstones.extend(group.tombstones());
        }
        tombstones
    }

    fn is_expired(
        &self,
        now_ms: i64,
        committed: &CommittedOffset,
        retention: RetentionStart,
    ) -> bool {
        if committed.expire_ms != -1 {
            return now_ms >= committed.expire_ms;
        }
        let since_ms = match retention {
            RetentionStart::SinceCommit => committed.commit_ms,
            RetentionStart::Since(since_ms) => since_ms,
        };
        !self.is_expiration_suspended
            && now_ms.saturating_sub(since_ms) >= self.config.offsets_retention_ms
    }

    /// Whether all pending transactional offsets of a partition belong to deleted topics. A
    /// tombstone removes all of them, so none is written if any belongs to a live topic.
    fn is_pending_of(&self, deleted: &DeletedTopics, id: &str, topic: &str, at: i32) -> bool {
        self.offsets.pending(id, topic, at).all(|committed| deleted.has(committed))
    }

    /// Adds tombstones for offsets of deleted topics that exist only in open transactions.
    fn pending_of_deleted(&self, id: &str, tombstones: &mut Vec<GroupRecord>) {
        let open = self.offsets.open_of_group(id).into_iter().flatten();
        for (topic, partitions) in open {
            let Some(deleted) = self.sweep.topics.get(&**topic) else { continue };
            for at in partitions.keys() {
                let only = self.offsets.get(id, topic, *at).is_none();
                if only && self.is_pending_of(deleted, id, topic, *at) {
                    tombstones.push(records::offset(id, topic, *at, None));
                }
            }
        }
    }
}
