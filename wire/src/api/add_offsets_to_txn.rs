//! AddOffsetsToTxn · key 25 · v0–4
//!
//! v1: the broker responds before it throttles.  v2: PRODUCER_FENCED.  v3: flexible. v4:
//! TRANSACTION_ABORTABLE.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 25, name: "AddOffsetsToTxn", min: 0, max: 4, advertised_min: 0, flexible_from: 3 };

messages! {
    /// Adds a group's offsets to a transaction, before they are committed with TxnOffsetCommit.
    AddOffsetsToTxnRequest, flexible 3 {
        /// The transactional id.
        transactional_id: String => 0+;
        /// The producer id.
        producer_id: i64 => 0+;
        /// The producer epoch.
        producer_epoch: i16 => 0+;
        /// The group id.
        group_id: String => 0+;
    }

    /// The response to an AddOffsetsToTxn request.
    AddOffsetsToTxnResponse, flexible 3 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// The error code of the whole request.
        error_code: ErrorCode => 0+;
    }
}
