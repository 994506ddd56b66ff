//! StreamsGroupDescribe · key 89 · v0 (KIP-1071)

use ringlog_coordinators::group::streams;
use ringlog_metadata::access::AclOperation::Describe;
use ringlog_metadata::access::Resource;
use ringlog_wire::api::streams_group_describe::{
    DescribedGroup, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};
use ringlog_wire::error::ErrorCode;

use super::{AuthorizedView, HandlerOutcome, Request};
use crate::coordinators::{TypedResponses, each_once};
use crate::outcome::CoordinatorCallWeight;

/// Answers a StreamsGroupDescribe request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: StreamsGroupDescribeRequest,
) -> HandlerOutcome {
    let ids = each_once(body.group_ids);
    let with_operations = body.include_authorized_operations;
    if !view.has_streams_groups() {
        let groups = ids.into_iter().map(|id| refused(id, ErrorCode::UnsupportedVersion)).collect();
        let refusal = StreamsGroupDescribeResponse { throttle_time_ms: 0, groups };
        return HandlerOutcome::Respond(request.response_target().respond(&refusal));
    }
    let subrequests = ids
        .clone()
        .into_iter()
        .map(|id| (id.clone(), streams::DescribeStreamsGroup { group_id: id }));
    let respond =
        move |view: &AuthorizedView<'_>,
              responses: TypedResponses<streams::DescribeStreamsGroup>| {
            let each = ids.into_iter().zip(responses).map(|(id, response)| match response {
                Ok(told) => shown(view, told, with_operations),
                Err(code) => refused(id, code),
            });
            StreamsGroupDescribeResponse { throttle_time_ms: 0, groups: each.collect() }
        };
    request.call_coordinators(
        view,
        Describe,
        subrequests,
        CoordinatorCallWeight::LargeResponses,
        respond,
    )
}

/// A group as this client gets it. The whole group is refused if its topology has a topic that the
/// client may not describe.
fn shown(
    view: &AuthorizedView<'_>,
    mut group: DescribedGroup,
    with_operations: bool,
) -> DescribedGroup {
    let subtopologies = group.topology.iter().flat_map(|it| it.subtopologies.iter().flatten());
    let allowed = subtopologies
        .flat_map(|it| {
            let internal = it.repartition_source_topics.iter().chain(&it.state_changelog_topics);
            let named = it.source_topics.iter().chain(&it.repartition_sink_topics);
            named.chain(internal.map(|topic| &topic.name))
        })
        .try_for_each(|name| view.guard.check(Describe, Resource::topic(name)));
    if let Err(code) = allowed {
        let message = "The group uses topics that the client may not describe.";
        return DescribedGroup {
            error_message: Some(message.into()),
            ..refused(group.group_id, code)
        };
    }
    if with_operations && group.error_code.is_none() {
        group.authorized_operations = view.guard.operations(Resource::group(&group.group_id));
    }
    group
}

fn refused(group_id: String, error_code: ErrorCode) -> DescribedGroup {
    DescribedGroup { group_id, error_code, ..DescribedGroup::default() }
}
