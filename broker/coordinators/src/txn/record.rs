//! Converts the state of a transactional id to and from a record of `__transaction_state`.
//!
//! The previous and next producer id and the client's transaction version are tagged fields,
//! written only when set. `next_producer_epoch` (two-phase commit) is ignored and never written, as
//! Kafka 4.3 does it.

use ringlog_wire::records::TransactionRecord;
use ringlog_wire::records::txn::{PartitionsSchema, TransactionLogKey, TransactionLogValue};

use super::state::{NO_PRODUCER_EPOCH, TopicPartitions, Transaction, TxnState};

/// Why a replayed record is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplayError {
    /// The record has a state number that this build does not know.
    #[error("transactional id {transactional_id:?} has the unknown state {id}")]
    UnknownState {
        /// The transactional id.
        transactional_id: String,
        /// The unknown state number.
        id: i8,
    },
}

/// The tombstone that deletes a transactional id.
pub(super) fn tombstone(id: &str) -> TransactionRecord {
    let key = TransactionLogKey { transactional_id: id.to_owned() };
    TransactionRecord::TransactionLog { key, value: None }
}

/// The record that stores a transactional id's state.
pub(super) fn record_of(id: &str, transaction: &Transaction) -> TransactionRecord {
    record_with_fingerprints(id, transaction, Vec::new())
}

/// The same, with what the markers of a completed transaction have ended.
pub(super) fn record_with_fingerprints(
    id: &str,
    transaction: &Transaction,
    fingerprints: Vec<i64>,
) -> TransactionRecord {
    let key = TransactionLogKey { transactional_id: id.to_owned() };
    let value = TransactionLogValue { fingerprints, ..value_of(transaction) };
    TransactionRecord::TransactionLog { key, value: Some(value) }
}

/// Reads a transactional id's state from a record's value.
pub(super) fn transaction_of(
    transactional_id: &str,
    value: &TransactionLogValue,
) -> Result<Transaction, ReplayError> {
    let id = value.transaction_status;
    let Some(state) = TxnState::from_id(id) else {
        let transactional_id = transactional_id.to_owned();
        return Err(ReplayError::UnknownState { transactional_id, id });
    };
    let mut partitions = TopicPartitions::new();
    if state != TxnState::Empty {
        for schema in value.transaction_partitions.iter().flatten() {
            let topic = partitions.entry(schema.topic.clone()).or_default();
            topic.extend(&schema.partition_ids);
        }
    }
    Ok(Transaction {
        state,
        producer_id: value.producer_id,
        previous_producer_id: value.previous_producer_id,
        next_producer_id: value.next_producer_id,
        producer_epoch: value.producer_epoch,
        last_producer_epoch: NO_PRODUCER_EPOCH,
        timeout_ms: value.transaction_timeout_ms,
        partitions,
        start_ms: value.transaction_start_timestamp_ms,
        update_ms: value.transaction_last_update_timestamp_ms,
        client_version: value.client_transaction_version,
    })
}

fn value_of(transaction: &Transaction) -> TransactionLogValue {
    let schema = |(topic, indexes): (&String, &std::collections::BTreeSet<i32>)| PartitionsSchema {
        topic: topic.clone(),
        partition_ids: indexes.iter().copied().collect(),
    };
    // As in Kafka, the partition list is null in the state Empty.
    let partitions = transaction.partitions.iter().map(schema).collect();
    TransactionLogValue {
        producer_id: transaction.producer_id,
        previous_producer_id: transaction.previous_producer_id,
        next_producer_id: transaction.next_producer_id,
        producer_epoch: transaction.producer_epoch,
        transaction_timeout_ms: transaction.timeout_ms,
        transaction_status: transaction.state as i8,
        transaction_partitions: (transaction.state != TxnState::Empty).then_some(partitions),
        transaction_last_update_timestamp_ms: transaction.update_ms,
        transaction_start_timestamp_ms: transaction.start_ms,
        client_transaction_version: transaction.client_version,
        ..TransactionLogValue::default()
    }
}
