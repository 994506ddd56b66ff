//! The conditional append, by which the leader of `_schemas` is the schema registry's only writer.
//!
//! A produced batch carries the condition in the two fields that the leader overwrites anyway:
//!
//! ```text
//! baseOffset            -1 - the expected end offset, so it is never 0
//! partitionLeaderEpoch  the expected leader epoch
//! ```
//!
//! Apache Kafka and Ringlog 0.2.0 answer INVALID_RECORD to every base offset but 0. So a leader
//! that does not know conditions cannot ignore one.

use ringlog_wire::ErrorCode;
use ringlog_wire::batch::{BatchHeader, BatchOptions};

/// What must hold at the moment when a batch is appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendCondition {
    /// The offset that the batch must get.
    pub end_offset: i64,
    /// The epoch that the leader must have.
    pub leader_epoch: i32,
}

impl AppendCondition {
    /// The leader's answer if its log ends at another offset.
    pub const UNMET: ErrorCode = ErrorCode::OffsetOutOfRange;

    /// The condition of a produced batch, if it has one.
    #[inline]
    pub fn of(header: &BatchHeader) -> Option<AppendCondition> {
        (header.base_offset < 0).then(|| AppendCondition {
            end_offset: -1 - header.base_offset,
            leader_epoch: header.partition_leader_epoch,
        })
    }

    /// The header fields of a batch with this condition.
    pub fn batch_options(self) -> BatchOptions {
        BatchOptions {
            base_offset: -1 - self.end_offset,
            partition_leader_epoch: self.leader_epoch,
            ..BatchOptions::default()
        }
    }
}
