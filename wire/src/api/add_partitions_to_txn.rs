//! AddPartitionsToTxn · key 24 · v0–5
//!
//! v1: the broker responds before it throttles.  v2: PRODUCER_FENCED.  v3: flexible. v4: several
//! transactions at once and `verify_only`, both for brokers (KIP-890). v5: TRANSACTION_ABORTABLE.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api = Api {
    key: 24,
    name: "AddPartitionsToTxn",
    min: 0,
    max: 5,
    advertised_min: 0,
    flexible_from: 3,
};

/// The last version that clients use. Up to it, the request's top-level fields describe a single
/// transaction.
pub const VERSION_OF_CLIENTS_MAX: i16 = 3;

messages! {
    /// Adds partitions to transactions, before producers write to them.
    AddPartitionsToTxnRequest, flexible 3 {
        /// The transactions.
        transactions: Vec<AddPartitionsToTxnTransaction> => 4+;
        /// The transactional id.
        v3_and_below_transactional_id: String => 0-3;
        /// The producer id.
        v3_and_below_producer_id: i64 => 0-3;
        /// The producer epoch.
        v3_and_below_producer_epoch: i16 => 0-3;
        /// One entry for each topic.
        v3_and_below_topics: Vec<AddPartitionsToTxnTopic> => 0-3;
    }

    /// A transaction.
    AddPartitionsToTxnTransaction, flexible 3 {
        /// The transactional id.
        transactional_id: String => 4+;
        /// The producer id.
        producer_id: i64 => 4+;
        /// The producer epoch.
        producer_epoch: i16 => 4+;
        /// Whether to only check that the partitions are in the transaction, without adding them.
        verify_only: bool => 4+;
        /// One entry for each topic.
        topics: Vec<AddPartitionsToTxnTopic> => 4+;
    }

    /// A topic.
    AddPartitionsToTxnTopic, flexible 3 {
        /// The topic's name.
        name: String => 0+;
        /// The topic's partitions.
        partitions: Vec<i32> => 0+;
    }

    /// The response to an AddPartitionsToTxn request.
    AddPartitionsToTxnResponse, flexible 3 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// The error code of the whole request.
        error_code: ErrorCode => 4+ ignorable;
        /// One result for each transaction.
        results_by_transaction: Vec<AddPartitionsToTxnResult> => 4+;
        /// One entry for each topic.
        results_by_topic_v3_and_below: Vec<AddPartitionsToTxnTopicResult> => 0-3;
    }

    /// The result for one transaction.
    AddPartitionsToTxnResult, flexible 3 {
        /// The transactional id.
        transactional_id: String => 4+;
        /// One entry for each topic.
        topic_results: Vec<AddPartitionsToTxnTopicResult> => 4+;
    }

    /// The result for one topic.
    AddPartitionsToTxnTopicResult, flexible 3 {
        /// The topic's name.
        name: String => 0+;
        /// One entry for each partition.
        results_by_partition: Vec<AddPartitionsToTxnPartitionResult> => 0+;
    }

    /// The result for one partition.
    AddPartitionsToTxnPartitionResult, flexible 3 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// The partition's error.
        partition_error_code: ErrorCode => 0+;
    }
}
