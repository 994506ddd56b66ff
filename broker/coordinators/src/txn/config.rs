//! The coordinator's settings, by Kafka's names, and its limits.

/// The most partitions that one transaction may have.
pub const PARTITIONS_PER_TRANSACTION_MAX: usize = 50_000;
/// The maximum size in bytes of a transaction's record, which lists its topics and partitions.
pub const RECORD_BYTES_MAX: usize = 384 * 1024;
/// The approximate limit in bytes on the records of one timer call. They form one batch, which must
/// stay below `max.message.bytes`.
pub const TIMER_BYTES_MAX: usize = 512 * 1024;
/// The most transactional ids that one timer call handles.
pub const TIMER_IDS_MAX: usize = 1024;
/// The most produce requests that may wait for one transaction's markers.
pub const PARKED_PER_TRANSACTION_MAX: usize = 64;
/// Milliseconds until a marker that could not be written is retried.
pub const MARKER_RETRY_MS: i64 = 50;
/// Milliseconds until the abort of a timed-out transaction is retried, if the abort needs a new
/// producer id and none is available.
pub const PRODUCER_ID_RETRY_MS: i64 = 100;
/// The bytes of past decisions that a coordinator remembers: about 1,000 small transactions.
pub(super) const DECISIONS_BYTES_MAX: usize = 64 * 1024;
/// The approximate memory of a transaction in progress in bytes, excluding its id and partitions.
pub(super) const ENTRY_BYTES: usize = 1_200;
/// The approximate memory of a transaction's topic in bytes, excluding the topic's name.
pub(super) const TOPIC_BYTES: usize = 192;
/// The approximate memory of one partition of a transaction, in bytes.
pub(super) const PARTITION_BYTES: usize = 16;

// At 4 bytes per partition, the largest transaction leaves room in its record for topic names.
const _: () = assert!(8 * PARTITIONS_PER_TRANSACTION_MAX < 2 * RECORD_BYTES_MAX);
// A timer call can exceed its limit by one record, and must still fit the default
// max.message.bytes.
const _: () = assert!(RECORD_BYTES_MAX + TIMER_BYTES_MAX < 1_000_000);
// The same holds for a completed transaction's record, with a fingerprint for each partition.
const _: () = assert!(8 * PARTITIONS_PER_TRANSACTION_MAX + TIMER_BYTES_MAX < 950_000);

/// The transaction coordinator's settings. Times are in milliseconds and at least 1.
#[derive(Clone, Debug)]
pub struct TxnConfig {
    /// `transaction.max.timeout.ms`: the longest transaction timeout that a producer may request.
    pub transaction_max_timeout_ms: i32,
    /// `transactional.id.expiration.ms`: a transactional id that is idle for this long is deleted.
    pub transactional_id_expiration_ms: i64,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`: timed-out transactions are
    /// aborted at multiples of this interval.
    pub transaction_abort_timed_out_transaction_cleanup_interval_ms: i64,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`: idle ids are deleted at
    /// multiples of this interval.
    pub transaction_remove_expired_transaction_cleanup_interval_ms: i64,
    /// `add.partitions.to.txn.retry.backoff.max.ms`: how long a produce request that adds its
    /// partition waits for the markers of the previous transaction.
    pub add_partitions_to_txn_retry_backoff_max_ms: i64,
    /// The finalized level of the feature `transaction.version`, 0 to 2. It applies to the
    /// coordinator's own aborts. For a client's request, the request's API version decides instead.
    pub transaction_version: i16,
    /// A transactional id with a lower producer id gets a new one at its next InitProducerId,
    /// because a mirror's source may have used that id too.
    pub producer_id_floor: i64,
}

impl Default for TxnConfig {
    fn default() -> TxnConfig {
        TxnConfig {
            transaction_max_timeout_ms: 15 * 60 * 1000,
            transactional_id_expiration_ms: 7 * 24 * 60 * 60 * 1000,
            transaction_abort_timed_out_transaction_cleanup_interval_ms: 10_000,
            transaction_remove_expired_transaction_cleanup_interval_ms: 60 * 60 * 1000,
            add_partitions_to_txn_retry_backoff_max_ms: 100,
            transaction_version: 2,
            producer_id_floor: 0,
        }
    }
}
