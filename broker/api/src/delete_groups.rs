//! DeleteGroups · key 42 · v0–3
//!
//! v2: flexible.  v3: error messages.
//!
//! Only empty groups are deleted; others get NON_EMPTY_GROUP.

use ringlog_coordinators::group;
use ringlog_metadata::access::Operation::Delete;
use ringlog_wire::api::delete_groups::{
    DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse,
};
use ringlog_wire::error::ErrorCode;

use super::{Outcome, Request, View};
use crate::coordinators::{Responses, each_once};
use crate::outcome::Weight;

/// Answers a DeleteGroups request.
pub fn handle(view: &View<'_>, request: &Request<'_>, body: DeleteGroupsRequest) -> Outcome {
    let ids = each_once(body.groups_names);
    let subrequests =
        ids.clone().into_iter().map(|id| (id.clone(), group::Delete { group_id: id }));
    let respond = move |_: &View<'_>, answers: Responses<group::Delete>| {
        let each = ids
            .into_iter()
            .zip(answers)
            .map(|(id, answer)| answer.unwrap_or_else(|code| refused(id, code)));
        let results = each.collect();
        DeleteGroupsResponse { throttle_time_ms: 0, results }
    };
    request.call_coordinators(view, Delete, subrequests, Weight::Light, respond)
}

/// The result for a group whose coordinator could not answer.
fn refused(group_id: String, error_code: ErrorCode) -> DeletableGroupResult {
    DeletableGroupResult { group_id, error_code, ..DeletableGroupResult::default() }
}
