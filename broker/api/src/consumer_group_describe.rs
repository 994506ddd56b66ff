//! ConsumerGroupDescribe · key 69 · v0–1
//!
//! v1: which protocol each member speaks (KIP-848, KIP-1099; rule 75 of `wire/PROTOCOL.md`).

use ringlog_coordinators::group;
use ringlog_metadata::access::AclOperation::Describe;
use ringlog_metadata::access::Resource;
use ringlog_wire::api::consumer_group_describe::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribedGroup,
};
use ringlog_wire::error::ErrorCode;

use super::{AuthorizedView, HandlerOutcome, Request};
use crate::coordinators::{TypedResponses, each_once};
use crate::outcome::CoordinatorCallWeight;

/// Answers a ConsumerGroupDescribe request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: ConsumerGroupDescribeRequest,
) -> HandlerOutcome {
    let with_operations = body.include_authorized_operations;
    let ids = each_once(body.group_ids);
    if !view.has_consumer_groups() {
        let groups = ids.into_iter().map(|id| refused(id, ErrorCode::UnsupportedVersion)).collect();
        let refusal = ConsumerGroupDescribeResponse { throttle_time_ms: 0, groups };
        return HandlerOutcome::Respond(request.response_target().respond(&refusal));
    }
    let subrequests =
        ids.clone().into_iter().map(|id| (id.clone(), group::ConsumerDescribe { group_id: id }));
    let respond = move |view: &AuthorizedView<'_>,
                        responses: TypedResponses<group::ConsumerDescribe>| {
        let each = ids.into_iter().zip(responses).map(|(id, response)| match response {
            Ok(told) => unless_hidden(view, told),
            Err(code) => refused(id, code),
        });
        let mut groups: Vec<DescribedGroup> = each.collect();
        if with_operations {
            let known = groups.iter_mut().filter(|group| group.error_code.is_none());
            for group in known {
                group.authorized_operations =
                    view.guard.operations(Resource::group(&group.group_id));
            }
        }
        ConsumerGroupDescribeResponse { throttle_time_ms: 0, groups }
    };
    request.call_coordinators(
        view,
        Describe,
        subrequests,
        CoordinatorCallWeight::LargeResponses,
        respond,
    )
}

/// Refuses a whole group if it is assigned a topic that the client may not describe.
fn unless_hidden(view: &AuthorizedView<'_>, group: DescribedGroup) -> DescribedGroup {
    let assignments = group.members.iter().flat_map(|it| [&it.assignment, &it.target_assignment]);
    let allowed = (assignments.flat_map(|it| &it.topic_partitions))
        .try_for_each(|it| view.guard.check(Describe, Resource::topic(&it.topic_name)));
    match allowed {
        Ok(()) => group,
        Err(code) => DescribedGroup {
            error_message: Some("The group reads topics that the client may not describe.".into()),
            ..refused(group.group_id, code)
        },
    }
}

/// The result for a group whose coordinator could not answer.
fn refused(group_id: String, error_code: ErrorCode) -> DescribedGroup {
    DescribedGroup { group_id, error_code, ..DescribedGroup::default() }
}
