//! ListTransactions · key 66 · v0–2
//!
//! v1: by duration (KIP-994).  v2: by a pattern of the transactional id (KIP-1152).

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;
use crate::{CompactString, Uuid};

/// The API's key and versions.
pub const API: Api =
    Api { key: 66, name: "ListTransactions", min: 0, max: 2, advertised_min: 0, flexible_from: 0 };

/// The most questions in one request.
pub const QUESTIONS_MAX: usize = 128;

messages! {
    /// Lists the transactional ids that a broker coordinates.
    ListTransactionsRequest, flexible 0 {
        /// The states wanted; empty for all.
        state_filters: Vec<String> => 0+;
        /// The producers wanted; empty for all.
        producer_id_filters: Vec<i64> => 0+;
        /// Only transactions open for longer than this, in milliseconds; negative for all.
        duration_filter: i64 => 1+, default -1;
        /// The regular expression of the transactional ids wanted; null or empty for all.
        transactional_id_pattern: Option<String> => 2+, null 2+;
        /// Ringlog's own field, which Kafka ignores: what a partition's leader wants to know.
        questions: Vec<Question> => 0+ ignorable, tag 10042;
        /// Ringlog's own field: the partitions of `__transaction_state` that have to answer.
        coordinators: Vec<i32> => 0+ ignorable, tag 10043;
    }

    /// A leader's question about a transaction that is open in its partition.
    Question, flexible 0 {
        /// The topic's name.
        topic: String => 0+;
        /// The topic's id.
        topic_id: Uuid => 0+;
        /// The partition's index.
        partition: i32 => 0+;
        /// The epoch in which the sender leads the partition.
        leader_epoch: i32 => 0+;
        /// The producer id.
        producer_id: i64 => 0+;
        /// The epoch of the transaction's records.
        producer_epoch: i16 => 0+;
        /// A hash of the transaction's position in the log, as in a WriteTxnMarkers response.
        fingerprint: i64 => 0+;
        /// Whether all coordinators have said that they do not run the transaction.
        is_abandoned: bool => 0+;
        /// Whether the transaction was still open after its coordinator had confirmed that.
        may_fence: bool => 0+;
    }

    /// The transactional ids.
    ListTransactionsResponse, flexible 0 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// The error code of the whole request.
        error_code: ErrorCode => 0+;
        /// The requested state names that the broker does not know.
        unknown_state_filters: Vec<String> => 0+;
        /// The ids that this broker coordinates.
        transaction_states: Vec<TransactionState> => 0+;
        /// Ringlog's own field: the answer to each question, in place of the ids.
        findings: Vec<i8> => 0+ ignorable, tag 10042;
    }

    /// A transactional id.
    TransactionState, flexible 0 {
        /// The transactional id.
        transactional_id: CompactString => 0+;
        /// The producer id.
        producer_id: i64 => 0+;
        /// The name of the transaction's state.
        transaction_state: CompactString => 0+;
    }
}
