//! EndTxn · key 26 · v0–5
//!
//! v1: the broker responds before it throttles.  v2: PRODUCER_FENCED.  v3: flexible. v4:
//! TRANSACTION_ABORTABLE.  v5: each transaction has an epoch of its own (KIP-890).

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 26, name: "EndTxn", min: 0, max: 5, advertised_min: 0, flexible_from: 3 };

/// The first EndTxn version in which every transaction increments the producer epoch.
pub const VERSION_OF_EPOCHS_MIN: i16 = 5;

messages! {
    /// Ends a transaction.
    EndTxnRequest, flexible 3 {
        /// The transactional id.
        transactional_id: String => 0+;
        /// The producer id.
        producer_id: i64 => 0+;
        /// The producer epoch.
        producer_epoch: i16 => 0+;
        /// True to commit the transaction, false to abort it.
        committed: bool => 0+;
    }

    /// The response to an EndTxn request.
    EndTxnResponse, flexible 3 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// The error code of the whole request.
        error_code: ErrorCode => 0+;
        /// The producer id for the next transaction, or -1 on an error.
        producer_id: i64 => 5+ ignorable, default -1;
        /// The producer epoch for the next transaction, or -1 on an error.
        producer_epoch: i16 => 5+ ignorable, default -1;
    }
}
