//! Tells a streams group what has become of its request for internal topics.

use ringlog_api::forward;
use ringlog_api::forward::ForwardFailure;
use ringlog_coordinators::group::streams;
use ringlog_coordinators::group::streams::TopicCreation;
use ringlog_coordinators::{CoordinatorEvent, group};
use ringlog_partition::slab::LogKey;

use super::Coordinators;
use crate::context::Context;

/// The topics that a group has asked the controller for.
pub struct RequestedTopics {
    /// The key of the log of the group's coordinator.
    log_key: LogKey,
    group_id: String,
    names: Vec<String>,
}

impl RequestedTopics {
    pub fn new(log_key: LogKey, creation: &TopicCreation) -> RequestedTopics {
        let names = creation.topics.iter().map(|topic| topic.name.clone()).collect();
        RequestedTopics { log_key, group_id: creation.group_id.clone(), names }
    }
}

impl Coordinators {
    /// Passes the controller's response on, if the group's coordinator is still here.
    pub fn topics_created(
        &mut self,
        cx: &mut Context<'_>,
        RequestedTopics { log_key, group_id, names }: RequestedTopics,
        result: Result<Vec<u8>, ForwardFailure>,
    ) {
        let failures = forward::not_created(names, result);
        if let Some((topic, reason)) = failures.first()
            && cx.log_limiter.allow()
        {
            tracing::warn!(
                group = group_id,
                topics = failures.len(),
                first = topic,
                reason,
                "internal topics of a streams group cannot be created, so it gets no tasks"
            );
        }
        let event = group::GroupEvent::Streams(streams::StreamsGroupEvent::TopicsCreated {
            group_id,
            failures,
        });
        self.decide(cx, log_key, |machine, context| {
            machine.step(CoordinatorEvent::Group(event), context)
        });
    }
}
