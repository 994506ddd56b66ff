//! The input and the result of one step of a consumer group.

use ringlog_wire::records::group::GroupRecord;

use super::config::ConsumerGroupConfig;
use super::snapshot::DowngradedGroup;
use crate::TopicsView;

/// The time, metadata and settings that a step works with.
#[derive(Clone, Copy)]
pub struct ConsumerGroupContext<'a> {
    /// The time, in milliseconds since 1970.
    pub now_ms: i64,
    /// The current topic metadata.
    pub topics: &'a dyn TopicsView,
    /// The settings of this group.
    pub config: &'a ConsumerGroupConfig,
}

/// The result of a step. Unless `downgrade` is set, the group has already applied the records.
#[derive(Clone, Debug, PartialEq)]
pub struct GroupOutcome<R> {
    /// Records to append, as one batch.
    pub records: Vec<GroupRecord>,
    /// The response to send once the records are durable.
    pub response: R,
    /// The classic group that replaces this group, if any. `records` then delete the consumer
    /// group.
    pub downgrade: Option<DowngradedGroup>,
}

impl<R> GroupOutcome<R> {
    /// An answer with no records.
    pub(crate) fn only(response: R) -> GroupOutcome<R> {
        GroupOutcome { records: Vec::new(), response, downgrade: None }
    }
}
