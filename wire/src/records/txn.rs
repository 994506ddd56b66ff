//! What the transaction coordinators write to `__transaction_state`; see [`super::coordinator`] for
//! the framing.

use super::coordinator::coordinator_records;
use crate::message::messages;

/// The status of a transactional id whose producer has not begun a transaction yet.
pub const STATUS_EMPTY: i8 = 0;
/// The status of an open transaction.
pub const STATUS_ONGOING: i8 = 1;
/// The status of a transaction whose commit is decided and whose markers are being written.
pub const STATUS_PREPARE_COMMIT: i8 = 2;
/// The status of a transaction whose abort is decided and whose markers are being written.
pub const STATUS_PREPARE_ABORT: i8 = 3;
/// The status of a committed transaction after every marker is written.
pub const STATUS_COMPLETE_COMMIT: i8 = 4;
/// The status of an aborted transaction after every marker is written.
pub const STATUS_COMPLETE_ABORT: i8 = 5;
/// The status of a transactional id that has expired and is about to be deleted.
pub const STATUS_DEAD: i8 = 6;
/// The status of a transaction whose producer is being fenced.
pub const STATUS_PREPARE_EPOCH_FENCE: i8 = 7;

coordinator_records! {
    /// One record of `__transaction_state`.
    TransactionRecord {
        /// A transactional id's state.
        0 TransactionLog(TransactionLogKey, TransactionLogValue) 0-1, written |_| 1;
    }
}

messages! {
    /// Identifies a transactional id.
    TransactionLogKey, flexible 32767 {
        /// The transactional id.
        transactional_id: String => 0+;
    }

    /// A transactional id's state. v1: flexible, with what KIP-890 needs.
    TransactionLogValue, flexible 1 {
        /// The producer id.
        producer_id: i64 => 0+;
        /// The producer epoch.
        producer_epoch: i16 => 0+;
        /// Milliseconds after which an open transaction is aborted.
        transaction_timeout_ms: i32 => 0+;
        /// The transaction's status: one of the `STATUS_*` constants.
        transaction_status: i8 => 0+;
        /// The transaction's partitions. Kafka writes null when the status is [`STATUS_EMPTY`].
        transaction_partitions: Option<Vec<PartitionsSchema>> => 0+, null 0+;
        /// When the state last changed, in milliseconds since 1970.
        transaction_last_update_timestamp_ms: i64 => 0+;
        /// When the transaction began, in milliseconds since 1970, or -1.
        transaction_start_timestamp_ms: i64 => 0+;
        /// The previous producer id, or -1. It differs from `producer_id` after the epochs ran out.
        previous_producer_id: i64 => 1+, tag 0, default -1;
        /// The producer id of the next transaction if the epochs have run out, or else -1.
        next_producer_id: i64 => 1+, tag 1, default -1;
        /// The client's transaction version. Version 2 bumps the epoch with every transaction.
        client_transaction_version: i16 => 1+, tag 2;
        /// The epoch of the next transaction, or -1.
        next_producer_epoch: i16 => 1+, tag 3, default -1;
        /// Ringlog's own field, which Kafka ignores (KIP-915): the fingerprints with which the
        /// leaders have acknowledged the markers of a completed transaction.
        fingerprints: Vec<i64> => 1+ ignorable, tag 10042;
    }

    /// The partitions of one topic in a transaction.
    PartitionsSchema, flexible 1 {
        /// The topic's name.
        topic: String => 0+;
        /// The partition indexes.
        partition_ids: Vec<i32> => 0+;
    }
}
