//! ListTransactions · key 66 · v0–2.  v1: by duration.  v2: by a regular expression over the
//! transactional id (KIP-994, KIP-1152).
//!
//! Lists the transactions that this broker coordinates (rule 43 of `wire/PROTOCOL.md`).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ringlog_coordinators::group::consumer::regex;
use ringlog_coordinators::txn::settle::OpenTxnFinding;
use ringlog_coordinators::txn::{self, TransactionalIdFilter, TxnFilters};
use ringlog_metadata::access::AclOperation::{ClusterAction, Describe};
use ringlog_metadata::access::{Resource, RightsSnapshot};
use ringlog_metadata::internal_topics::CoordinatorKind;
use ringlog_wire::api::list_transactions::{
    ListTransactionsRequest, ListTransactionsResponse, QUESTIONS_MAX,
};
use ringlog_wire::error::ErrorCode;

use super::{AuthorizedView, HandlerOutcome, Request};
use crate::coordinators::{TypedResponses, available};

/// The steps of matching that each id has for free. They suffice for a small expression and an id
/// of 127 bytes, so that ordinary requests work with any number of ids.
const STEPS_PER_ID: usize = 8 << 10;
/// The further steps that one request may take. In the worst case, that is about 0.1 seconds.
const STEPS_PER_REQUEST: usize = 25_000_000;

/// The steps that the coordinators have charged to one request.
#[derive(Default)]
struct RegexBudget(AtomicUsize);

impl RegexBudget {
    /// Charges a match, and returns whether it may run.
    fn spend(&self, steps: usize) -> bool {
        self.0.fetch_add(steps.saturating_sub(STEPS_PER_ID), Ordering::Relaxed);
        !self.is_exceeded()
    }

    fn is_exceeded(&self) -> bool {
        self.0.load(Ordering::Relaxed) > STEPS_PER_REQUEST
    }
}

/// Answers a ListTransactions request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: ListTransactionsRequest,
) -> HandlerOutcome {
    if !body.questions.is_empty() {
        return inquire(view, request, body).unwrap_or_else(|error_code| {
            let response = ListTransactionsResponse { error_code, ..Default::default() };
            HandlerOutcome::Respond(request.response_target().respond(&response))
        });
    }
    let to = request.response_target();
    let budget = Arc::new(RegexBudget::default());
    let (filters, unknown) = match filters(body, view.guard.kept(), Arc::clone(&budget)) {
        Ok((filters, unknown)) => (Arc::new(filters), unknown),
        Err(error_code) => {
            let response = ListTransactionsResponse { error_code, ..Default::default() };
            return HandlerOutcome::Respond(to.respond(&response));
        }
    };
    // All coordinators share one copy of the filters, because the filters can be as large as a
    // request.
    let subrequest = move || txn::ListTransactions { filters: Arc::clone(&filters) };
    let respond = move |view: &AuthorizedView<'_>,
                        responses: TypedResponses<txn::ListTransactions>| {
        if budget.is_exceeded() {
            let error_code = ErrorCode::InvalidRegularExpression;
            return ListTransactionsResponse { error_code, ..Default::default() };
        }
        let mut response = together(responses, unknown);
        let may_see = |id: &str| view.guard.allows(Describe, Resource::transactional_id(id));
        response.transaction_states.retain(|it| may_see(&it.transactional_id));
        response
    };
    request.call_each_coordinator(view, subrequest, respond)
}

/// Answers the questions of a partition's leader. Unlike a list, the answer leaves out no
/// coordinator and no transactional id.
fn inquire(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: ListTransactionsRequest,
) -> Result<HandlerOutcome, ErrorCode> {
    view.guard.check(ClusterAction, Resource::CLUSTER)?;
    let ListTransactionsRequest { questions, coordinators, .. } = body;
    let count = questions.len();
    // Each coordinator gets a copy, so the size of the questions is limited too.
    if count > QUESTIONS_MAX || questions.iter().any(|it| it.topic.len() > u8::MAX.into()) {
        return Err(ErrorCode::InvalidRequest);
    }
    let own = view.own_coordinators(CoordinatorKind::Transactions);
    if !own.iter().map(|it| it.index).eq(coordinators) {
        return Err(ErrorCode::NotCoordinator);
    }
    let subrequest = move || txn::QueryTxnOutcomes::new(questions.clone());
    let respond = move |_: &AuthorizedView<'_>,
                        responses: TypedResponses<txn::QueryTxnOutcomes>| {
        let responses: Vec<_> = responses.collect();
        let greatest = |at| responses.iter().map(|it| OpenTxnFinding::in_response(it, at)).max();
        let findings =
            (0..count).map(|at| greatest(at).unwrap_or(OpenTxnFinding::NoResponse) as i8);
        ListTransactionsResponse { findings: findings.collect(), ..Default::default() }
    };
    Ok(request.call_each_coordinator(view, subrequest, respond))
}

/// Parses the request's filters. Also returns the state names that are unknown.
fn filters(
    request: ListTransactionsRequest,
    rights: Option<Arc<RightsSnapshot>>,
    budget: Arc<RegexBudget>,
) -> Result<(TxnFilters, Vec<String>), ErrorCode> {
    let pattern = request.transactional_id_pattern.filter(|pattern| !pattern.is_empty());
    let id = pattern.map(|pattern| {
        let regex = regex::compile(&pattern).map_err(|_| ErrorCode::InvalidRegularExpression)?;
        Ok(TransactionalIdFilter(Arc::new(move |id| {
            // The rights come first, or the time of the match would tell about a hidden id.
            let resource = Resource::transactional_id(id);
            rights.as_ref().is_none_or(|it| it.allows(Describe, resource))
                && budget.spend(regex.steps(id))
                && regex.is_match(id)
        })))
    });
    let (states, unknown) = txn::states_named(request.state_filters);
    let filters = TxnFilters {
        states,
        producer_ids: request.producer_id_filters.into_iter().collect(),
        duration_ms: (request.duration_filter >= 0).then_some(request.duration_filter),
        id: id.transpose()?,
    };
    Ok((filters, unknown))
}

/// Merges the lists of all coordinators, and adds the unknown state filters.
fn together(
    responses: impl IntoIterator<Item = Result<ListTransactionsResponse, ErrorCode>>,
    unknown_state_filters: Vec<String>,
) -> ListTransactionsResponse {
    match available(responses) {
        Ok(lists) => ListTransactionsResponse {
            unknown_state_filters,
            transaction_states: lists
                .into_iter()
                .flat_map(|list| list.transaction_states)
                .collect(),
            ..Default::default()
        },
        Err(error_code) => ListTransactionsResponse { error_code, ..Default::default() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_costly_matches_use_up_the_budget() {
        let matches = |pattern: &str, id: &str, times: usize| {
            let transactional_id_pattern = Some(pattern.into());
            let request =
                ListTransactionsRequest { transactional_id_pattern, ..Default::default() };
            let budget = Arc::new(RegexBudget::default());
            let filter = filters(request, None, Arc::clone(&budget)).unwrap().0.id.unwrap();
            ((0..times).all(|_| (filter.0)(id)), budget.is_exceeded())
        };
        assert_eq!(matches("a.*", &"a".repeat(127), 4000), (true, false));
        assert_eq!(matches("[ab]*a[ab]{1000}", &"a".repeat(32_000), 1), (false, true));
    }

    #[test]
    fn a_pattern_matches_the_characters_of_an_id_and_not_its_bytes() {
        for (pattern, is_match) in [("tx-.", true), (r"tx-\xE4", true), ("tx-..", false)] {
            let transactional_id_pattern = Some(pattern.into());
            let request =
                ListTransactionsRequest { transactional_id_pattern, ..Default::default() };
            let filter = filters(request, None, Arc::default()).unwrap().0.id.unwrap();
            assert_eq!((filter.0)("tx-ä"), is_match, "{pattern}");
        }
    }

    #[test]
    fn a_partition_that_has_failed_or_moved_does_not_hide_the_others() {
        let transaction_states = vec![Default::default()];
        let list = ListTransactionsResponse { transaction_states, ..Default::default() };
        for code in [ErrorCode::NotCoordinator, ErrorCode::CoordinatorNotAvailable] {
            let responses = vec![Err(code), Ok(list.clone())];
            assert_eq!(together(responses, Vec::new()), list, "{code}");
        }
    }
}
