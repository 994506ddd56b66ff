//! DescribeTransactions · key 65 · v0
//!
//! Describes the state of each requested transactional id (KIP-664).

use ringlog_coordinators::txn;
use ringlog_metadata::access::AclOperation::Describe;
use ringlog_wire::api::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, TransactionState,
};
use ringlog_wire::error::ErrorCode;

use super::{AuthorizedView, HandlerOutcome, Request};
use crate::coordinators::{TypedResponses, each_once};
use crate::outcome::CoordinatorCallWeight;

/// Answers a DescribeTransactions request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: DescribeTransactionsRequest,
) -> HandlerOutcome {
    let ids = each_once(body.transactional_ids);
    let subrequests = ids
        .clone()
        .into_iter()
        .map(|id| (id.clone(), txn::DescribeTransaction { transactional_id: id }));
    let respond = move |view: &AuthorizedView<'_>,
                        responses: TypedResponses<txn::DescribeTransaction>| {
        let each = ids.into_iter().zip(responses).map(|(id, response)| match response {
            Ok(mut told) => {
                told.topics.retain(|it| view.may_describe(&it.topic));
                told
            }
            Err(code) => refused(id, code),
        });
        let transaction_states = each.collect();
        DescribeTransactionsResponse { throttle_time_ms: 0, transaction_states }
    };
    request.call_coordinators(
        view,
        Describe,
        subrequests,
        CoordinatorCallWeight::LargeResponses,
        respond,
    )
}

/// The result for a transactional id whose coordinator could not answer.
fn refused(transactional_id: String, error_code: ErrorCode) -> TransactionState {
    TransactionState { transactional_id, error_code, ..TransactionState::default() }
}
