//! OffsetDelete · key 47 · v0
//!
//! Deletes committed offsets of partitions that no member of the group reads (KIP-496).

use ringlog_coordinators::group;
use ringlog_metadata::access::AclOperation::{Delete, Read};
use ringlog_metadata::access::Resource;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteRequestTopic, OffsetDeleteResponse,
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};

use super::{AuthorizedView, HandlerOutcome, Request};

/// Answers an OffsetDelete request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    mut body: OffsetDeleteRequest,
) -> HandlerOutcome {
    let id = body.group_id.clone();
    let forbidden = if view.guard.allows(Delete, Resource::group(&id)) {
        view.take_refused(Read, &mut body.topics, |it| Ok(&it.name))
    } else {
        Vec::new()
    };
    let subrequest = group::DeleteOffsets { request: body };
    request.call_coordinator(view, Delete, &id, subrequest, |outcome| match outcome {
        Ok(mut response) => {
            if response.error_code.is_none() {
                let topics = forbidden.into_iter().map(|(topic, code)| refused(topic, code));
                response.topics.extend(topics);
            }
            response
        }
        Err(error_code) => OffsetDeleteResponse { error_code, ..Default::default() },
    })
}

fn refused(topic: OffsetDeleteRequestTopic, error_code: ErrorCode) -> OffsetDeleteResponseTopic {
    let indexes = topic.partitions.iter().map(|it| it.partition_index);
    let partitions = indexes
        .map(|partition_index| OffsetDeleteResponsePartition { partition_index, error_code });
    OffsetDeleteResponseTopic { name: topic.name, partitions: partitions.collect() }
}
