//! The input and the result of one step of a consumer group.

use ringlog_wire::ErrorCode;
use ringlog_wire::records::group::GroupRecord;

use super::config::ConsumerGroupConfig;
use super::snapshot::Downgrade;
use crate::coordinator::TopicsView;

/// When and where a step happens.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    /// The time, in milliseconds since 1970.
    pub now_ms: i64,
    /// The topics.
    pub topics: &'a dyn TopicsView,
    /// The settings of this group.
    pub config: &'a ConsumerGroupConfig,
}

/// Why a request is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The code.
    pub code: ErrorCode,
    /// The reason in words, where the protocol has room for it.
    pub message: String,
}

impl Refusal {
    pub(crate) fn new(code: ErrorCode, message: impl Into<String>) -> Refusal {
        Refusal { code, message: message.into() }
    }
}

/// What a step decided. Without `downgrade` the group has applied the records already.
#[derive(Clone, Debug, PartialEq)]
pub struct Answer<R> {
    /// Records to append, as one batch.
    pub records: Vec<GroupRecord>,
    /// To be sent once the records are durable.
    pub response: R,
    /// The group becomes a classic group: `records` end it, what is here takes its place.
    pub downgrade: Option<Downgrade>,
}

impl<R> Answer<R> {
    /// An answer with no records.
    pub(crate) fn only(response: R) -> Answer<R> {
        Answer { records: Vec::new(), response, downgrade: None }
    }
}
