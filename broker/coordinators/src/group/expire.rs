//! Expiration of old offsets, of empty groups without offsets, and of deleted topics' offsets.
//!
//! The sweep visits groups in id order, a bounded number per step, to limit the size of each batch
//! and the delay to other requests.

use std::collections::HashMap;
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

/// The progress of the expiration sweep.
#[derive(Debug, Default)]
pub(super) struct ExpirationSweep {
    /// Whether a sweep is in progress.
    in_progress: bool,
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

    /// Runs the next step of the sweep.
    pub(super) fn sweep(&mut self, context: EventContext<'_>, out: &mut GroupOutput) {
        let now_ms = context.now_ms;
        if !self.sweep.in_progress {
            self.sweep.in_progress = true;
            self.sweep.topics.clear();
            for (position, topic) in std::mem::take(&mut self.sweep.topics_next) {
                let deleted = self.sweep.topics.entry(topic.name).or_default();
                deleted.ids.push(topic.id);
                deleted.position = position;
            }
        }
        let after = self.sweep.after.take();
        let from = match after.clone() {
            Some(after) => (std::ops::Bound::Excluded(after), std::ops::Bound::Unbounded),
            None => (std::ops::Bound::Unbounded, std::ops::Bound::Unbounded),
        };
        let ids = self.groups.range::<Arc<str>, _>(from).map(|(id, _)| id.clone());
        let ids: Vec<Arc<str>> = ids.take(GROUPS_PER_STEP).collect();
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
            self.sweep.after = last.or(after);
            return self.timers.set(GroupTimer::Sweep, now_ms);
        }
        self.sweep.in_progress = false;
        let again_ms = self.config.offsets_retention_check_ms.max(1);
        let due_ms = if self.sweep.topics_next.is_empty() { now_ms + again_ms } else { now_ms };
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
