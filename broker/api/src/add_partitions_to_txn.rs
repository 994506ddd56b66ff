//! AddPartitionsToTxn · key 24 · v0–5.  v2: PRODUCER_FENCED.  v3: flexible; the last for clients.
//! v4: several transactions, for brokers that verify them.
//!
//! Adds either all of the requested partitions to the transaction or none (rule 37 of
//! `wire/PROTOCOL.md`).

use std::collections::BTreeMap;

use ringlog_coordinators::txn::{self, Refused};
use ringlog_metadata::access::AclOperation::{ClusterAction, Write};
use ringlog_metadata::access::Resource;
use ringlog_metadata::names::is_internal;
use ringlog_wire::api::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult, AddPartitionsToTxnTransaction,
    VERSION_OF_CLIENTS_MAX,
};
use ringlog_wire::error::ErrorCode;

use super::{AuthorizedView, HandlerOutcome, PARTITIONS_MAX, Request};
use crate::coordinators::{IDS_MAX, TypedResponses};
use crate::outcome::CoordinatorCallWeight;

/// Answers an AddPartitionsToTxn request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: AddPartitionsToTxnRequest,
) -> HandlerOutcome {
    let version = request.version;
    let view = &if version > VERSION_OF_CLIENTS_MAX {
        match view.guard.check(ClusterAction, Resource::CLUSTER) {
            Ok(()) => view.lifted_by(ClusterAction).expect("the client has this right"),
            Err(error_code) => {
                let refusal = AddPartitionsToTxnResponse { error_code, ..Default::default() };
                return HandlerOutcome::Respond(request.response_target().respond(&refusal));
            }
        }
    } else {
        *view
    };
    let transactions = transactions(version, body);
    let topics = transactions.iter().flat_map(|transaction| &transaction.topics);
    let partitions: usize = topics.map(|topic| topic.partitions.len()).sum();
    if transactions.len() > IDS_MAX || partitions > PARTITIONS_MAX {
        return HandlerOutcome::too_many_partitions(request.api);
    }
    let unheard = transactions.clone();
    let subrequests = transactions.into_iter().map(|transaction| {
        let id = transaction.transactional_id.clone();
        let refused = refusals(view, &transaction);
        (id, txn::AddPartitions { version, transaction, refused })
    });
    let respond = move |_: &AuthorizedView<'_>, responses: TypedResponses<txn::AddPartitions>| {
        let results = unheard
            .into_iter()
            .zip(responses)
            .map(|(asked, outcome)| outcome.unwrap_or_else(|code| refused(asked, code)));
        response(version, results.collect())
    };
    request.call_coordinators(view, Write, subrequests, CoordinatorCallWeight::Light, respond)
}

/// Up to version 3 a request has one transaction, in fields of its own.
fn transactions(
    version: i16,
    request: AddPartitionsToTxnRequest,
) -> Vec<AddPartitionsToTxnTransaction> {
    if version > VERSION_OF_CLIENTS_MAX {
        return request.transactions;
    }
    vec![AddPartitionsToTxnTransaction {
        transactional_id: request.v3_and_below_transactional_id,
        producer_id: request.v3_and_below_producer_id,
        producer_epoch: request.v3_and_below_producer_epoch,
        verify_only: false,
        topics: request.v3_and_below_topics,
    }]
}

/// The requested partitions that the client may not write to, or that do not exist.
fn refusals(view: &AuthorizedView<'_>, transaction: &AddPartitionsToTxnTransaction) -> Refused {
    let mut refused = Refused::new();
    if !view.guard.allows(Write, Resource::transactional_id(&transaction.transactional_id)) {
        return refused;
    }
    for topic in &transaction.topics {
        let metadata = if view.guard.is_on() && is_internal(&topic.name) {
            Err(ErrorCode::TopicAuthorizationFailed)
        } else {
            view.open(Write, Resource::topic(&topic.name))
        };
        let error =
            |index| Some((index, metadata.and_then(|it| it.placed(&topic.name, index)).err()?));
        let mut errors = topic.partitions.iter().copied().filter_map(error).peekable();
        if errors.peek().is_some() {
            refused.entry(topic.name.clone()).or_default().extend(errors);
        }
    }
    refused
}

/// The result for a transaction whose coordinator could not answer.
fn refused(asked: AddPartitionsToTxnTransaction, code: ErrorCode) -> AddPartitionsToTxnResult {
    let result = |partition_index| AddPartitionsToTxnPartitionResult {
        partition_index,
        partition_error_code: code,
    };
    let mut topics: BTreeMap<String, Vec<_>> = BTreeMap::new();
    for topic in asked.topics {
        topics.entry(topic.name).or_default().extend(topic.partitions.into_iter().map(result));
    }
    let topic =
        |(name, results_by_partition)| AddPartitionsToTxnTopicResult { name, results_by_partition };
    AddPartitionsToTxnResult {
        transactional_id: asked.transactional_id,
        topic_results: topics.into_iter().map(topic).collect(),
    }
}

fn response(version: i16, results: Vec<AddPartitionsToTxnResult>) -> AddPartitionsToTxnResponse {
    if version > VERSION_OF_CLIENTS_MAX {
        let results_by_transaction = results;
        return AddPartitionsToTxnResponse { results_by_transaction, ..Default::default() };
    }
    let only = results.into_iter().next().unwrap_or_default();
    let results_by_topic_v3_and_below = only.topic_results;
    AddPartitionsToTxnResponse { results_by_topic_v3_and_below, ..Default::default() }
}
