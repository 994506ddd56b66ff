//! A partition's log as a state machine: segments, indexes, appends, rolling, recovery and producer
//! state.
//!
//! A partition's directory contains the same files as in Kafka (`broker/KRAFT.md` A3), and no
//! others:
//!
//! ```text
//! partition.metadata            topic id
//! leader-epoch-checkpoint       text: epoch, start offset
//! 00000000000000000000.log      record batches v2, dense, exactly as on the wire
//! 00000000000000000000.index    8 bytes an entry:  last offset - base i32 | position i32
//! 00000000000000000000.timeindex  12 bytes:        timestamp i64 | last offset - base i32
//! 00000000000000000000.txnindex 34 bytes:  an aborted transaction; absent where there is none
//! 00000000000000118202.log      the next segment; its name is its base offset
//! 00000000000000118202.snapshot producer state before that offset
//! ```
//!
//! Invariants of the whole crate:
//! - The crate has no I/O, no clock and no lock. The log requests disk work as a [`DiskOp`]. Time
//!   is an argument, and functions that may block take a [`Disk`].
//! - The order of batches is fixed when they are appended, not when their writes complete.
//! - `log_start <= local_start <= flushed <= written <= end`, and each only grows between
//!   truncations.
//! - After the first failed operation, the log neither accepts nor writes anything until it is
//!   reopened.
#![forbid(unsafe_code)]

pub mod checkpoint;
pub mod cleaner;
mod config;
pub mod epochs;
pub mod index;
pub mod journal;
mod log;
mod ops;
pub mod producer;
pub mod remote_index;
mod segment;
#[cfg(any(test, feature = "sim"))]
pub mod sim;
mod tail;
pub mod transaction;

pub use config::{
    CleanupPolicy, CompactionConfig, Durability, FlushPolicy, LogConfig, RetentionConfig,
    SEGMENT_BYTES_DEFAULT, SEGMENT_BYTES_MAX, TieringConfig,
};
pub use log::{
    AbortedTxnSearch, AppendError, AppendInfo, CHECK_STEP_BYTES, CopyError, DiskReadPlan,
    EPOCHS_NAME, ExpiredSegments, FailedOperation, GapRefill, GrowthMeter, IndexLoadPlan, Log,
    LogCopy, LogCursor, LogFailure, LookBack, OpenBatch, OpenError, PrefetchStage, ReadBatches,
    ReadError, ReadPlan, RecoveryHint, RecoveryReport, RemoteLogState, SEALED_INDEXES_MAX,
    SegmentCheck, SegmentCheckResult, SegmentExtent, SegmentUpload, StoredBatches,
    TimestampAndOffset, TimestampLookupStep, TimestampReadPlan, TruncatedTail, Truncation,
    TruncationReason, TxnIndexReadPlan, UnstoredRecords, UploadEnd, UploadError, UploadPiece,
    WrittenBatches, mark_lost_start,
};
pub use ops::*;
