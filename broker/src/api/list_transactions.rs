//! ListTransactions · key 66 · v0–2.  v1: by duration.  v2: by a regular expression over the
//! transactional id (KIP-994, KIP-1152).
//!
//! Lists the transactions that this broker coordinates (rule 43 of `wire/PROTOCOL.md`).

use std::sync::Arc;

use ringlog_machines::access::Operation::Describe;
use ringlog_machines::access::{KeptRights, Resource};
use ringlog_machines::coordinator::{Answer, CoordinatorRequest, Kind};
use ringlog_machines::group::consumer::regex;
use ringlog_machines::txn::{self, Event, Filters, IdFilter, Response};
use ringlog_wire::api::list_transactions::{ListTransactionsRequest, ListTransactionsResponse};
use ringlog_wire::error::ErrorCode;

use super::coordinators::available;
use super::{Outcome, Request, View};

/// Answers a ListTransactions request.
pub fn handle(view: &View<'_>, request: &Request<'_>) -> Outcome {
    let body = match ListTransactionsRequest::decode(request.version, request.body) {
        Ok(body) => body,
        Err(error) => return Outcome::malformed(request.api, error),
    };
    let to = request.reply_to();
    let (filters, unknown) = match filters(body, view.guard.kept()) {
        Ok((filters, unknown)) => (Arc::new(filters), unknown),
        Err(error_code) => {
            let response = ListTransactionsResponse { error_code, ..Default::default() };
            return Outcome::Reply(to.answer(&response));
        }
    };
    // All coordinators share one copy of the filters, because the filters can be as large as a
    // request.
    let subrequest = move || {
        let filters = Arc::clone(&filters);
        CoordinatorRequest::Transaction(Box::new(move |to| Event::List { to, filters }))
    };
    let respond = move |view: &View<'_>, answers: Vec<_>| {
        let mut response = together(answers, unknown);
        let may_see = |id: &str| view.guard.allows(Describe, Resource::transactional_id(id));
        response.transaction_states.retain(|it| may_see(&it.transactional_id));
        response
    };
    request.call_each_coordinator(view, Kind::Transactions, subrequest, respond)
}

/// Parses the request's filters. Also returns the state names that are unknown.
fn filters(
    request: ListTransactionsRequest,
    rights: Option<Arc<KeptRights>>,
) -> Result<(Filters, Vec<String>), ErrorCode> {
    let pattern = request.transactional_id_pattern.filter(|pattern| !pattern.is_empty());
    let id = pattern.map(|pattern| {
        let regex = regex::compile(&pattern).map_err(|_| ErrorCode::InvalidRegularExpression)?;
        Ok(IdFilter(Arc::new(move |id| {
            // The rights come first, or the time of the match would tell about a hidden id.
            let resource = Resource::transactional_id(id);
            rights.as_ref().is_none_or(|it| it.allows(Describe, resource)) && regex.is_match(id)
        })))
    });
    let (states, unknown) = txn::states_named(request.state_filters);
    let filters = Filters {
        states,
        producer_ids: request.producer_id_filters.into_iter().collect(),
        duration_ms: (request.duration_filter >= 0).then_some(request.duration_filter),
        id: id.transpose()?,
    };
    Ok((filters, unknown))
}

/// Merges the lists of all coordinators, and adds the unknown state filters.
fn together(
    answers: Vec<Result<Answer, ErrorCode>>,
    unknown_state_filters: Vec<String>,
) -> ListTransactionsResponse {
    let transactions = |answer: Answer| match answer.into_transaction() {
        Response::List(list) => list.transaction_states,
        _ => unreachable!("a coordinator answers what it is asked"),
    };
    match available(answers) {
        Ok(lists) => ListTransactionsResponse {
            unknown_state_filters,
            transaction_states: lists.into_iter().flat_map(transactions).collect(),
            ..Default::default()
        },
        Err(error_code) => ListTransactionsResponse { error_code, ..Default::default() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_that_has_failed_or_moved_does_not_hide_the_others() {
        let transaction_states = vec![Default::default()];
        let list = ListTransactionsResponse { transaction_states, ..Default::default() };
        for code in [ErrorCode::NotCoordinator, ErrorCode::CoordinatorNotAvailable] {
            let answers = vec![Err(code), Ok(Answer::Transaction(Response::List(list.clone())))];
            assert_eq!(together(answers, Vec::new()), list, "{code}");
        }
    }
}
