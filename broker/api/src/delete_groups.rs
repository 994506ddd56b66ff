//! DeleteGroups · key 42 · v0–3
//!
//! v2: flexible.  v3: error messages.
//!
//! Only empty groups are deleted; others get NON_EMPTY_GROUP.

use ringlog_coordinators::group;
use ringlog_metadata::access::AclOperation::Delete;
use ringlog_wire::api::delete_groups::{
    DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse,
};
use ringlog_wire::error::ErrorCode;

use super::{AuthorizedView, HandlerOutcome, Request};
use crate::coordinators::{TypedResponses, each_once};
use crate::outcome::CoordinatorCallWeight;

/// Answers a DeleteGroups request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: DeleteGroupsRequest,
) -> HandlerOutcome {
    let ids = each_once(body.groups_names);
    let subrequests =
        ids.clone().into_iter().map(|id| (id.clone(), group::DeleteGroup { group_id: id }));
    let respond = move |_: &AuthorizedView<'_>, responses: TypedResponses<group::DeleteGroup>| {
        let each = ids
            .into_iter()
            .zip(responses)
            .map(|(id, response)| response.unwrap_or_else(|code| refused(id, code)));
        let results = each.collect();
        DeleteGroupsResponse { throttle_time_ms: 0, results }
    };
    request.call_coordinators(view, Delete, subrequests, CoordinatorCallWeight::Light, respond)
}

/// The result for a group whose coordinator could not answer.
fn refused(group_id: String, error_code: ErrorCode) -> DeletableGroupResult {
    DeletableGroupResult { group_id, error_code, ..DeletableGroupResult::default() }
}
