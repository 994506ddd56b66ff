//! Copies the committed offsets for a backup, one bounded page at a time.

use std::ops::Bound;
use std::sync::Arc;

use ringlog_metadata::internal_topics::CommittedOffsets;

use super::GroupCoordinator;
use super::fetch::is_of_deleted_topic;
use crate::TopicsView;

/// This many bytes of a group's id or of the clients' strings count as one more offset in a page.
const BYTES_PER_OFFSET: usize = 256;

/// The group and the topic after which the next page begins.
pub type OffsetsCursor = (Arc<str>, Arc<str>);

impl GroupCoordinator {
    /// The offsets of existing topics that follow `after`, without those of open transactions. The
    /// page ends with the topic that brings it to `offsets_max`. Then it comes with a cursor.
    pub fn page_of_offsets(
        &self,
        after: Option<&OffsetsCursor>,
        offsets_max: usize,
        view: &dyn TopicsView,
    ) -> (Vec<CommittedOffsets>, Option<OffsetsCursor>) {
        let mut page = Vec::new();
        let mut visited = 0;
        for (group, topics) in self.offsets.groups_from(after.map_or("", |(group, _)| &**group)) {
            let after = after.filter(|(it, _)| it == group);
            let start = after.map_or(Bound::Unbounded, |(_, topic)| Bound::Excluded(&**topic));
            for (topic, committed) in topics.iter_from(start) {
                if let Some((id, _)) = view.named(topic) {
                    let live =
                        committed.iter().filter(|(_, it)| !is_of_deleted_topic(it, Some(id)));
                    let live = live.map(|(index, it)| (*index, it.offset, it.metadata.to_string()));
                    page.push(CommittedOffsets {
                        group: group.to_string(),
                        topic: topic.to_string(),
                        topic_id: id.to_string(),
                        partitions: live.collect(),
                    });
                }
                let strings: usize = committed.values().map(|it| it.metadata.len()).sum();
                visited += committed.len() + (group.len() + strings) / BYTES_PER_OFFSET;
                if visited >= offsets_max {
                    return (page, Some((Arc::clone(group), Arc::clone(topic))));
                }
            }
        }
        (page, None)
    }
}
