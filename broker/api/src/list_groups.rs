//! ListGroups · key 16 · v0–5.  v3: flexible.  v4: filtered by state.  v5: filtered by type.
//!
//! Lists the groups that this broker coordinates (rule 74 of `wire/PROTOCOL.md`).

use std::sync::Arc;

use ringlog_coordinators::group::{self, GroupFilters};
use ringlog_metadata::access::AclOperation::Describe;
use ringlog_metadata::access::Resource;
use ringlog_wire::api::list_groups::{ListGroupsRequest, ListGroupsResponse};
use ringlog_wire::error::ErrorCode;

use super::{AuthorizedView, HandlerOutcome, Request};
use crate::coordinators::{TypedResponses, available};

/// Answers a ListGroups request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: ListGroupsRequest,
) -> HandlerOutcome {
    // All coordinators share one copy of the filters, because the filters can be as large as a
    // request.
    let filters = Arc::new(GroupFilters::of(&body));
    let subrequest = move || group::ListGroups { filters: Arc::clone(&filters) };
    let respond = move |view: &AuthorizedView<'_>, responses: TypedResponses<group::ListGroups>| {
        let mut response = together(responses);
        let view = view.lifted_by(Describe).unwrap_or(*view);
        response.groups.retain(|it| view.guard.allows(Describe, Resource::group(&it.group_id)));
        response
    };
    request.call_each_coordinator(view, subrequest, respond)
}

/// Merges the lists of all coordinators.
fn together(
    responses: impl IntoIterator<Item = Result<ListGroupsResponse, ErrorCode>>,
) -> ListGroupsResponse {
    match available(responses) {
        Ok(lists) => {
            let mut groups = Vec::with_capacity(lists.iter().map(|list| list.groups.len()).sum());
            for list in lists {
                groups.extend(list.groups);
            }
            ListGroupsResponse { groups, ..Default::default() }
        }
        Err(error_code) => ListGroupsResponse { error_code, ..Default::default() },
    }
}

#[cfg(test)]
mod tests {
    use ringlog_wire::api::list_groups::ListedGroup;

    use super::*;

    fn list(group_id: &str) -> Result<ListGroupsResponse, ErrorCode> {
        let group = ListedGroup { group_id: group_id.into(), ..Default::default() };
        let groups = vec![group];
        Ok(ListGroupsResponse { groups, ..Default::default() })
    }

    fn told(responses: Vec<Result<ListGroupsResponse, ErrorCode>>) -> (ErrorCode, Vec<String>) {
        let told = together(responses);
        (told.error_code, told.groups.into_iter().map(|group| group.group_id.into()).collect())
    }

    #[test]
    fn rule_74_a_log_that_failed_hides_only_its_own_groups() {
        for code in [ErrorCode::NotCoordinator, ErrorCode::CoordinatorNotAvailable] {
            let responses = vec![list("a"), Err(code), list("b")];
            assert_eq!(told(responses), (ErrorCode::None, vec!["a".to_owned(), "b".to_owned()]));
        }
    }

    #[test]
    fn rule_74_while_one_is_loading_the_client_is_to_ask_again() {
        let code = ErrorCode::CoordinatorLoadInProgress;
        assert_eq!(told(vec![list("a"), Err(code), list("b")]), (code, Vec::new()));
    }
}
