//! ShareGroupDescribe · key 77 · v1 (KIP-932)

use ringlog_coordinators::group::share;
use ringlog_metadata::access::AclOperation::Describe;
use ringlog_metadata::access::Resource;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::share_group_describe::{
    DescribedGroup, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
};

use super::{AuthorizedView, HandlerOutcome, Request};
use crate::coordinators::{TypedResponses, each_once};
use crate::outcome::CoordinatorCallWeight;

/// Answers a ShareGroupDescribe request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: ShareGroupDescribeRequest,
) -> HandlerOutcome {
    let ids = each_once(body.group_ids);
    let with_operations = body.include_authorized_operations;
    if !view.has_share_groups() {
        let groups = ids.into_iter().map(|id| refused(id, ErrorCode::UnsupportedVersion)).collect();
        let refusal = ShareGroupDescribeResponse { throttle_time_ms: 0, groups };
        return HandlerOutcome::Respond(request.response_target().respond(&refusal));
    }
    let subrequests = ids.clone().into_iter().map(|id| {
        let group_id = id.clone();
        (id, share::DescribeShareGroup { group_id })
    });
    let respond = move |view: &AuthorizedView<'_>,
                        responses: TypedResponses<share::DescribeShareGroup>| {
        let groups = ids.into_iter().zip(responses).map(|(id, response)| match response {
            Ok(group) => shown(view, group, with_operations),
            Err(code) => refused(id, code),
        });
        ShareGroupDescribeResponse { throttle_time_ms: 0, groups: groups.collect() }
    };
    request.call_coordinators(
        view,
        Describe,
        subrequests,
        CoordinatorCallWeight::LargeResponses,
        respond,
    )
}

/// The group as the client may see it: not at all, if it is assigned a topic that is hidden.
fn shown(
    view: &AuthorizedView<'_>,
    mut group: DescribedGroup,
    with_operations: bool,
) -> DescribedGroup {
    let allowed = (group.members.iter().flat_map(|it| &it.assignment.topic_partitions))
        .try_for_each(|it| view.guard.check(Describe, Resource::topic(&it.topic_name)));
    if let Err(code) = allowed {
        let error_message = Some("The group reads topics that the client may not describe.".into());
        return DescribedGroup { error_message, ..refused(group.group_id, code) };
    }
    if with_operations && group.error_code.is_none() {
        group.authorized_operations = view.guard.operations(Resource::group(&group.group_id));
    }
    group
}

fn refused(group_id: String, error_code: ErrorCode) -> DescribedGroup {
    DescribedGroup { group_id, error_code, ..DescribedGroup::default() }
}
