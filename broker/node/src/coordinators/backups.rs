//! Gives the backups access to this shard's committed offsets.

use ringlog_coordinators::group::OffsetsCursor;
use ringlog_metadata::TopicPartition;
use ringlog_metadata::internal_topics::{CommittedOffsets, CoordinatorKind};
use ringlog_shard::panics::contain;
use ringlog_store::CoordinatorIncarnation;

use super::{Coordinators, panics};
use crate::context::Context;

/// A page ends with the topic that brings it to this many offsets. That bounds how long one page
/// keeps the shard from its clients.
const PAGE_OFFSETS: usize = 2000;

impl Coordinators {
    /// The key, the incarnation and the partition of each group coordinator that has read its
    /// whole log.
    pub fn serving_groups(&self) -> impl Iterator<Item = (CoordinatorIncarnation, TopicPartition)> {
        let serving = self.by_log.iter().filter(|(_, it)| it.is_serving());
        let of_groups = serving.filter(|(_, it)| it.machine.kind() == CoordinatorKind::Groups);
        of_groups.map(|(_, it)| (it.incarnation, it.topic_partition))
    }

    /// The offsets that follow `after`, and the cursor for the next page if there is one. Returns
    /// `None` if this incarnation of the coordinator is gone, or panics.
    pub fn page_of_offsets(
        &self,
        cx: &mut Context<'_>,
        incarnation: CoordinatorIncarnation,
        after: Option<&OffsetsCursor>,
    ) -> Option<(Vec<CommittedOffsets>, Option<OffsetsCursor>)> {
        let coordinator =
            self.by_log.get(&incarnation.log_key).filter(|it| it.incarnation == incarnation)?;
        let groups = coordinator.machine.groups()?;
        let topics = self.topics(cx);
        let page = contain(|| groups.page_of_offsets(after, PAGE_OFFSETS, &topics));
        page.inspect_err(|why| panics::report(cx, incarnation.log_key, why)).ok()
    }
}
