//! What a journal's policy needs from the owner of the logs.

use std::time::Instant;

use ringlog_wire::TopicPartition;

use crate::journal::JournalKind;
use crate::{ChunkAllocator, FileId, Log};

/// The open logs of a shard.
pub trait LogTable {
    /// Identifies an open log. The key of a log that has left must find no other log.
    type Key: Copy;
    /// Identifies a log directory.
    type Dir: Copy;
    /// The memory of the logs.
    type Memory: ChunkAllocator;

    /// A log and its use of the journal of this kind, unless the log has left.
    fn log(&self, key: Self::Key, kind: JournalKind)
    -> Option<(&Log<Self::Memory>, &JournalUsage)>;

    /// Like [`LogTable::log`], for changes.
    fn log_mut(&mut self, key: Self::Key, kind: JournalKind) -> Option<LogMut<'_, Self::Memory>>;

    /// The logs of a directory.
    fn keys_in(&self, dir: Self::Dir) -> impl Iterator<Item = Self::Key>;

    /// Has the owner route a log again in this turn, take its disk operations, and acknowledge its
    /// durable records.
    fn wake(&mut self, key: Self::Key);
}

/// One log of a [`LogTable`].
pub struct LogMut<'a, M: ChunkAllocator> {
    /// The log's partition.
    pub topic_partition: &'a TopicPartition,
    /// The log.
    pub log: &'a mut Log<M>,
    /// The log's use of one journal.
    pub usage: &'a mut JournalUsage,
}

/// What one journal knows about a log. The owner keeps it beside the log, which saves a lookup.
#[derive(Default)]
pub struct JournalUsage {
    /// Whether the log waits for the journal's next group.
    pub(super) is_waiting: bool,
    /// The log's pins before this number are void, because its records were copied again.
    pub(super) first_pin: u64,
    /// The number of the log's newest pin.
    pub(super) last_pin: Option<u64>,
    pub(super) pace: LogPace,
}

/// How fast a log fills its pieces, and since when it gathers.
#[derive(Default)]
pub(super) struct LogPace {
    /// The piece that the log is filling, and when it began.
    pub piece: Option<((FileId, u64), Instant)>,
    /// Present while the log is in the list of busy logs: when the current piece has to be full.
    pub busy_until: Option<Instant>,
    /// Present while the log gathers: an end offset that it had, and when. It stands for all
    /// records that wait, until it is durable.
    pub awaited: Option<(i64, Instant)>,
}
