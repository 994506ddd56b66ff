//! DescribeGroups · key 15 · v0–6
//!
//! v3: authorized operations.  v4: static members.  v5: flexible.  v6: GROUP_ID_NOT_FOUND instead
//! of the state Dead (rule 74 of `wire/PROTOCOL.md`).

use ringlog_coordinators::group;
use ringlog_metadata::access::AclOperation::Describe;
use ringlog_metadata::access::Resource;
use ringlog_wire::api::describe_groups::{
    DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup,
};
use ringlog_wire::error::ErrorCode;

use super::{AuthorizedView, HandlerOutcome, Request};
use crate::coordinators::{IDS_MAX, TypedResponses, each_once};
use crate::outcome::CoordinatorCallWeight;

/// Answers a DescribeGroups request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: DescribeGroupsRequest,
) -> HandlerOutcome {
    if body.groups.len() > IDS_MAX {
        return HandlerOutcome::TooLarge(format!(
            "DescribeGroups names more than {IDS_MAX} groups"
        ));
    }
    let version = request.version;
    let with_operations = body.include_authorized_operations;
    let ids = each_once(body.groups);
    let subrequests = ids
        .clone()
        .into_iter()
        .map(|id| (id.clone(), group::DescribeGroup { version, group_id: id }));
    let respond = move |view: &AuthorizedView<'_>,
                        responses: TypedResponses<group::DescribeGroup>| {
        let each = ids
            .into_iter()
            .zip(responses)
            .map(|(id, response)| response.unwrap_or_else(|code| refused(id, code)));
        let mut groups: Vec<DescribedGroup> = each.collect();
        if with_operations {
            let known = groups.iter_mut().filter(|group| group.error_code.is_none());
            for group in known {
                group.authorized_operations =
                    view.guard.operations(Resource::group(&group.group_id));
            }
        }
        DescribeGroupsResponse { throttle_time_ms: 0, groups }
    };
    request.call_coordinators(
        view,
        Describe,
        subrequests,
        CoordinatorCallWeight::LargeResponses,
        respond,
    )
}

/// The result for a group whose coordinator could not answer.
fn refused(group_id: String, error_code: ErrorCode) -> DescribedGroup {
    DescribedGroup { group_id, error_code, ..DescribedGroup::default() }
}
