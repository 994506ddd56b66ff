//! Copies this shard's groups for the metrics, one bounded page at a time.

use std::ops::Bound;
use std::sync::mpsc::Sender;

use ringlog_coordinators::share::state::{ShareKey, StateRequest, StateResult};
use ringlog_metrics::groups::{GroupCursor, GroupPage, ShareProgress};
use ringlog_partition::slab::ProgressCallKey;
use ringlog_shard::panics::contain;

use super::{Coordinators, panics};
use crate::context::Context;
use crate::message::event::{ShardEvent, ShareStateCaller};

/// A page ends with the group that brings it to this many groups, members and offsets. That bounds
/// how long one page keeps the shard from its clients.
const PAGE_ENTRIES: usize = 2000;

impl Coordinators {
    /// Asks the share coordinators how far the groups have come in these share partitions.
    pub fn ask_progress(
        &mut self,
        cx: &mut Context<'_>,
        keys: Vec<ShareKey>,
        to: &Sender<ShareProgress>,
    ) {
        for key in keys {
            let caller =
                ShareStateCaller::Metrics(self.progress_calls.insert((key.clone(), to.clone())));
            cx.emit(ShardEvent::AskShareState(caller, key, StateRequest::Summary));
        }
    }

    /// Passes a share coordinator's answer on. The thread that asked may have given up waiting.
    pub fn progress_answered(&mut self, call: ProgressCallKey, result: StateResult) {
        let (Some((key, to)), Ok(state)) = (self.progress_calls.remove(call), result) else {
            return;
        };
        let done = state.start_offset.saturating_add(state.delivery_complete_count.max(0).into());
        let _ = to.send((key, (state.start_offset >= 0).then_some(done)));
    }

    /// The groups that follow `after`. A coordinator that is still loading is left out.
    pub fn page_of_groups(&self, cx: &mut Context<'_>, after: Option<&GroupCursor>) -> GroupPage {
        let image = cx.metadata.image.clone();
        let placement = cx.shared.cluster.placement.clone();
        let mut page = GroupPage { groups: Vec::new(), next: None, image, placement };
        let mut entries = 0;
        let first = after.map_or(Bound::Unbounded, |(log_key, _)| Bound::Included(*log_key));
        for (log_key, coordinator) in self.by_log.range((first, Bound::Unbounded)) {
            if !coordinator.is_serving() {
                continue;
            }
            let Some(groups) = coordinator.machine.groups() else { continue };
            let after = after.filter(|(at, _)| at == log_key).map(|(_, id)| &**id);
            let topics = self.topics(cx);
            let now_ms = cx.reactor.steady_ms();
            let copied = contain(|| {
                for group in groups.summaries(now_ms, after, &topics) {
                    let offsets: usize = group.topics.iter().map(|topic| topic.offsets.len()).sum();
                    entries += 1 + group.members + offsets + group.share_partitions.len();
                    page.next = (entries >= PAGE_ENTRIES).then(|| (*log_key, group.id.clone()));
                    page.groups.push(group);
                    if page.next.is_some() {
                        break;
                    }
                }
            });
            if let Err(why) = copied {
                panics::report(cx, *log_key, &why);
            } else if page.next.is_some() {
                break;
            }
        }
        page
    }
}
