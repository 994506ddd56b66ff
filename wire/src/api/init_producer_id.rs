//! InitProducerId · key 22 · v0–5
//!
//! v2: flexible.  v3: a producer may keep its id.  v4: PRODUCER_FENCED.  v5: TRANSACTION_ABORTABLE.
//! Not done: v6 (two-phase commit), unstable in Kafka itself.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 22, name: "InitProducerId", min: 0, max: 5, advertised_min: 0, flexible_from: 2 };

messages! {
    /// Asks for a producer id.
    InitProducerIdRequest, flexible 2 {
        /// The transactional id, or null for a producer that is only idempotent.
        transactional_id: Option<String> => 0+, null 0+, default Some(String::new());
        /// Milliseconds after which an open transaction is aborted.
        transaction_timeout_ms: i32 => 0+;
        /// The producer's current id, or -1.
        producer_id: i64 => 3+, default -1;
        /// The producer's current epoch, or -1.
        producer_epoch: i16 => 3+, default -1;
    }

    /// The producer's new id and epoch.
    InitProducerIdResponse, flexible 2 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+ ignorable;
        /// The error code of the whole request.
        error_code: ErrorCode => 0+;
        /// The producer id.
        producer_id: i64 => 0+, default -1;
        /// The producer epoch.
        producer_epoch: i16 => 0+;
    }
}
