//! Copies of the groups' states and committed offsets, for the metrics.

use std::ops::Bound;
use std::sync::Arc;

use ringlog_metadata::TopicPartition;
use ringlog_wire::Uuid;

use super::GroupCoordinator;
use super::fetch::is_of_deleted_topic;
use super::kind::Group;
use crate::TopicsView;

/// A group without members counts as active for this many milliseconds after its last commit. That
/// is long enough for an operator to notice that its consumers have died.
const ACTIVE_MS: i64 = 24 * 60 * 60 * 1000;

/// One group at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSummary {
    /// The group id.
    pub id: Arc<str>,
    /// Kafka's name of the group's type.
    pub kind: &'static str,
    /// Kafka's name of the group's state.
    pub state: &'static str,
    /// The number of members.
    pub members: usize,
    /// The generation of a classic group, or the epoch of another kind of group.
    pub epoch: i32,
    /// Whether the group has members, or has committed an offset in the last 24 hours. A share
    /// group commits nothing, and is active while it has partitions.
    pub is_active: bool,
    /// The existing topics in which the group has committed offsets.
    pub topics: Vec<TopicOffsets>,
    /// The partitions for which a share group has state, in order.
    /// The share coordinators know how far the group has come in them.
    pub share_partitions: Vec<TopicPartition>,
}

/// The offsets that a group has committed in one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicOffsets {
    /// The topic's name.
    pub name: Arc<str>,
    /// The topic's id.
    pub id: Uuid,
    /// Pairs of a partition index and its offset, which is never negative. There is at least one.
    pub offsets: Vec<(i32, i64)>,
}

impl GroupCoordinator {
    /// The groups whose ids come after `after`, in order. Each is copied only when it is taken.
    pub fn summaries<'a>(
        &'a self,
        now_ms: i64,
        after: Option<&str>,
        topics: &'a dyn TopicsView,
    ) -> impl Iterator<Item = GroupSummary> + use<'a> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let groups = self.groups.range::<str, _>((start, Bound::Unbounded));
        groups.map(move |(id, group)| self.summary(now_ms, id, group, topics))
    }

    fn summary(
        &self,
        now_ms: i64,
        id: &Arc<str>,
        group: &Group,
        view: &dyn TopicsView,
    ) -> GroupSummary {
        let (members, epoch) = match group {
            Group::Streams(group) => (group.members.len(), group.epoch),
            Group::Classic(group) => (group.members().count(), group.generation()),
            Group::Consumer(group) => (group.members.len(), group.epoch),
            Group::Share(group) => (group.members.len(), group.epoch),
        };
        let share_partitions = match group {
            Group::Share(group) => group.partitions(view),
            _ => Vec::new(),
        };
        let mut topics = Vec::new();
        let mut is_active = members > 0 || !share_partitions.is_empty();
        for (name, partitions) in self.offsets.of_group(id).into_iter().flatten() {
            let Some((topic_id, _)) = view.named(name) else { continue };
            let mut offsets = Vec::with_capacity(partitions.len());
            for (index, committed) in partitions {
                if committed.offset >= 0 && !is_of_deleted_topic(committed, Some(topic_id)) {
                    offsets.push((*index, committed.offset));
                    is_active |= now_ms.saturating_sub(committed.commit_ms) < ACTIVE_MS;
                }
            }
            if !offsets.is_empty() {
                topics.push(TopicOffsets { name: name.clone(), id: topic_id, offsets });
            }
        }
        let kind = group.any().kind();
        let state = group.any().state_name();
        GroupSummary {
            id: id.clone(),
            kind,
            state,
            members,
            epoch,
            is_active,
            topics,
            share_partitions,
        }
    }
}
