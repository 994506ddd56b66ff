//! Copies this shard's groups for the metrics, one bounded page at a time.

use std::ops::Bound;

use super::Coordinators;
use crate::metrics::groups::{GroupCursor, GroupPage};
use crate::node::context::Context;

/// A page ends with the group that brings it to this many groups, members and offsets. That bounds
/// how long one page keeps the shard from its clients.
const PAGE_ENTRIES: usize = 2000;

impl Coordinators {
    /// The groups that follow `after`. A coordinator that is still loading is left out.
    pub fn page_of_groups(&self, cx: &Context<'_>, after: Option<&GroupCursor>) -> GroupPage {
        let mut page = GroupPage { groups: Vec::new(), next: None, image: cx.world.image.clone() };
        let (topics, mut entries) = (self.topics(cx), 0);
        let first = after.map_or(Bound::Unbounded, |(slot, _)| Bound::Included(*slot));
        for (slot, coordinator) in self.by_log.range((first, Bound::Unbounded)) {
            let groups = coordinator.machine.groups().filter(|_| coordinator.is_serving());
            let Some(groups) = groups else { continue };
            let after = after.filter(|(at, _)| at == slot).map(|(_, id)| &**id);
            for group in groups.summaries(cx.core.steady_ms(), after, &topics) {
                let offsets: usize = group.topics.iter().map(|topic| topic.offsets.len()).sum();
                entries += 1 + group.members + offsets;
                page.next = (entries >= PAGE_ENTRIES).then(|| (*slot, group.id.clone()));
                page.groups.push(group);
                if page.next.is_some() {
                    return page;
                }
            }
        }
        page
    }
}
