//! DescribeTransactions and ListTransactions, for one partition's transactional ids (rule 43 of
//! `wire/PROTOCOL.md`).

use ringlog_wire::CompactString;
use ringlog_wire::api::describe_transactions::{TopicData, TransactionState};
use ringlog_wire::api::list_transactions;
use ringlog_wire::api::list_transactions::ListTransactionsResponse;
use ringlog_wire::error::ErrorCode;

use super::command::{TxnOutput, TxnResponse};
use super::event::TxnFilters;
use super::machine::TransactionCoordinator;
use super::markers::PendingMarkers;
use super::state::Transaction;
use crate::RequestTicket;

impl TransactionCoordinator {
    pub(super) fn describe(
        &self,
        to: RequestTicket,
        transactional_id: String,
        out: &mut TxnOutput,
    ) {
        let failed = |error_code, transactional_id| TransactionState {
            error_code,
            transactional_id,
            ..TransactionState::default()
        };
        let described = match self.find(&transactional_id) {
            _ if transactional_id.is_empty() => failed(ErrorCode::InvalidRequest, transactional_id),
            None => failed(ErrorCode::TransactionalIdNotFound, transactional_id),
            Some((id, transaction)) => {
                let markers = self.entries.get(&id).and_then(|entry| entry.markers.as_ref());
                described(transactional_id, &transaction, markers)
            }
        };
        out.respond(to, TxnResponse::Describe(described));
    }

    pub(super) fn list(
        &self,
        now_ms: i64,
        to: RequestTicket,
        filters: &TxnFilters,
        out: &mut TxnOutput,
    ) {
        let passes = |id: &str, transaction: &Transaction| {
            let age_ms = now_ms.saturating_sub(transaction.start_ms);
            (filters.producer_ids.is_empty()
                || filters.producer_ids.contains(&transaction.producer_id))
                && filters.states.as_ref().is_none_or(|all| all.contains(&transaction.state))
                && filters.duration_ms.is_none_or(|least_ms| least_ms < 0 || age_ms > least_ms)
                && filters.id.as_ref().is_none_or(|filter| (filter.0)(id))
        };
        let listed = self.iter().filter(|(id, transaction)| passes(id, transaction));
        let shown = listed.map(|(id, transaction)| list_transactions::TransactionState {
            transactional_id: id.into(),
            producer_id: transaction.producer_id,
            transaction_state: CompactString::const_new(transaction.state.name()),
        });
        let response = ListTransactionsResponse {
            throttle_time_ms: 0,
            error_code: ErrorCode::None,
            // The caller fills this in once, when it merges all coordinators' responses.
            unknown_state_filters: Vec::new(),
            transaction_states: shown.collect(),
            findings: Vec::new(),
        };
        out.respond(to, TxnResponse::List(response));
    }
}

fn described(
    transactional_id: String,
    transaction: &Transaction,
    markers: Option<&PendingMarkers>,
) -> TransactionState {
    // For a decided transaction, list only the partitions that still need a marker.
    let partitions = match markers {
        Some(markers) => &markers.left,
        None => &transaction.partitions,
    };
    let topics = partitions.iter().map(|(topic, indexes)| TopicData {
        topic: topic.clone(),
        partitions: indexes.iter().copied().collect(),
    });
    TransactionState {
        error_code: ErrorCode::None,
        transactional_id,
        transaction_state: transaction.state.name().to_owned(),
        transaction_timeout_ms: transaction.timeout_ms,
        transaction_start_time_ms: transaction.start_ms,
        producer_id: transaction.producer_id,
        producer_epoch: transaction.producer_epoch,
        topics: topics.collect(),
    }
}
