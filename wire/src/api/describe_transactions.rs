//! DescribeTransactions · key 65 · v0

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api = Api {
    key: 65,
    name: "DescribeTransactions",
    min: 0,
    max: 0,
    advertised_min: 0,
    flexible_from: 0,
};

messages! {
    /// Asks about transactional ids.
    DescribeTransactionsRequest, flexible 0 {
        /// The transactional ids.
        transactional_ids: Vec<String> => 0+;
    }

    /// The state of each requested transactional id.
    DescribeTransactionsResponse, flexible 0 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// One entry for each transactional id.
        transaction_states: Vec<TransactionState> => 0+;
    }

    /// The state of one transactional id.
    TransactionState, flexible 0 {
        /// The id's error.
        error_code: ErrorCode => 0+;
        /// The transactional id.
        transactional_id: String => 0+;
        /// The name of the transaction's state.
        transaction_state: String => 0+;
        /// Milliseconds after which an open transaction is aborted.
        transaction_timeout_ms: i32 => 0+;
        /// When the open transaction began, in milliseconds since 1970; -1 without one.
        transaction_start_time_ms: i64 => 0+;
        /// The producer id.
        producer_id: i64 => 0+;
        /// The producer epoch.
        producer_epoch: i16 => 0+;
        /// The partitions of the open transaction, by topic.
        topics: Vec<TopicData> => 0+;
    }

    /// A topic that the transaction has written to.
    TopicData, flexible 0 {
        /// The topic's name.
        topic: String => 0+;
        /// The topic's partitions.
        partitions: Vec<i32> => 0+;
    }
}
