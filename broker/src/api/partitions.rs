//! Questions that handlers ask of partitions, and their answers.

use ringlog_machines::partition::{Isolation, TopicPartition};
use ringlog_machines::topics::Place;
use ringlog_storage::epochs::EpochEnd;
use ringlog_storage::transaction::Marker;
use ringlog_wire::api::describe_producers::ProducerState;
use ringlog_wire::error::ErrorCode;

/// What is asked of a partition.
#[allow(missing_docs, reason = "each variant says what its fields are for")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Question {
    /// Where leader epoch `epoch` ends, of one who believes in `current_epoch` (-1 = none).
    EpochEnd { current_epoch: i32, epoch: i32 },
    /// Delete everything before this offset, -1 = the high watermark, on all live replicas.
    DeleteRecords { before: i64, timeout_ms: i32 },
    /// The partition's idempotent producers.
    Producers,
    /// Bytes of its segments.
    Size,
    /// End a producer's transaction, for a coordinator of that transaction version: one of this
    /// broker, or of whoever asks.
    WriteMarker { marker: Marker, version: i8, is_own: bool },
}

/// Questions, each with its partition and where that is, or the error that answers it.
pub type Questions = Vec<Result<(TopicPartition, Place, Question), ErrorCode>>;

/// An answer. Which one it is follows from the question.
#[derive(Clone, Debug)]
pub enum Answer {
    /// To [`Question::EpochEnd`]; `None` when no such epoch is known.
    EpochEnd(Option<EpochEnd>),
    /// To [`Question::DeleteRecords`]: the first offset that is left.
    LowWatermark(i64),
    /// To [`Question::Producers`], ascending by id.
    Producers(Vec<ProducerState>),
    /// To [`Question::Size`], bytes.
    Size(u64),
    /// Bytes of the data directory's volume, all and free. Asked of no partition.
    Volume(u64, u64),
    /// To [`Question::WriteMarker`]: it is on every replica.
    Written,
}

/// All answers, in the order of the questions.
pub type Answers = Vec<Result<Answer, ErrorCode>>;

/// What ListOffsets asks of one partition.
#[derive(Clone, Copy, Debug)]
pub struct OffsetAsk {
    /// Its place in the request.
    pub entry: u32,
    /// The partition.
    pub of: TopicPartition,
    /// The leader epoch that the client believes in, -1 = none.
    pub leader_epoch: i32,
    /// A time in milliseconds, or one of Kafka's special values below 0.
    pub timestamp: i64,
    /// Which records it may be answered with.
    pub isolation: Isolation,
}

/// What ListOffsets is told of one partition.
#[derive(Clone, Copy, Debug)]
pub struct OffsetFound {
    /// Its place in the request.
    pub entry: u32,
    /// None, or why not.
    pub error: ErrorCode,
    /// The offset, -1 = none.
    pub offset: i64,
    /// Its record's time, -1 = none.
    pub timestamp: i64,
    /// The leader epoch of that offset, -1 = none.
    pub leader_epoch: i32,
}

/// An answer for an ask: (offset, timestamp, leader epoch); `None` when there is no such record.
pub type Found = Option<(i64, i64, i32)>;

impl OffsetFound {
    /// An error instead of an offset.
    pub fn error(ask: &OffsetAsk, error: ErrorCode) -> OffsetFound {
        OffsetFound { entry: ask.entry, error, offset: -1, timestamp: -1, leader_epoch: -1 }
    }

    /// The result of a lookup.
    pub fn of(ask: &OffsetAsk, found: Found) -> OffsetFound {
        let (offset, timestamp, leader_epoch) = found.unwrap_or((-1, -1, -1));
        OffsetFound { entry: ask.entry, error: ErrorCode::None, offset, timestamp, leader_epoch }
    }
}
