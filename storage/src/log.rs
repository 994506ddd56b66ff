//! One partition's log: what is in it, and how far each part of it has come.
//!
//! ```text
//! append ──► memory chunks ──► Write ops ──► written ──► Sync ──► flushed
//!            end_offset                      written_offset       flushed_offset
//! ```
//!
//! One file per verb: [`append`](append), [`roll`](roll), [`write`](write) (group commit),
//! [`settle`](settle) (what an op's end means), [`read`](read), [`time`](time),
//! [`transactions`](transactions), [`open`](open) and [`scan`](scan) (recovery), [`close`](close),
//! [`truncate`](truncate) (the end), [`retire`](retire) (the start), [`follow`](follow),
//! [`retention`](retention), [`compact`](compact), [`flush`](flush).
//!
//! Invariants: there is always a last segment, the active one, and it alone is appended to;
//! segments are dense: each ends where the next begins (a compacted log may have gaps); segments
//! with a [`Writer`](crate::segment::Writer) are the newest ones, and all but the active one are
//! being sealed.

mod append;
mod close;
mod compact;
mod flush;
mod follow;
mod look_back;
mod memory;
mod open;
mod read;
mod recover;
mod recover_swap;
mod retention;
mod retire;
mod roll;
mod scan;
mod settle;
mod time;
mod transactions;
mod truncate;
mod walk;
mod write;

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

pub use append::{AppendError, Appended};
pub use look_back::LookBack;
pub use open::{Cut, CutReason, OpenError, RecoveryHint, RecoveryReport};
pub use read::{Batches, DiskPlan, IndexPlan, ReadError, ReadPlan, SEALED_INDEXES_MAX};
pub use retention::Expired;
pub use time::{OpenBatch, TimeAnswer, TimePlan, TimeStep};
pub use transactions::{AbortedPlan, AbortedSearch};
pub use truncate::Truncation;

use crate::config::{Durability, LogConfig};
use crate::epochs::{EpochCache, EpochEnd};
use crate::ops::{DiskError, DiskErrorKind, FileId, Memory};
use crate::producer::{ProducerHistory, ProducerTable};
use crate::segment::Segment;
use ringlog_wire::Uuid;
use transactions::Decided;

/// Mid-segment producer snapshots kept: the newest, and the one that the recovery point on disk
/// may still name.
const MID_SNAPSHOTS_MAX: usize = 2;

/// The name of the leader epochs' file.
pub(crate) const EPOCHS_NAME: &str = "leader-epoch-checkpoint";

/// What an op in flight was for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Create,
    Allocate { to: u64 },
    Write,
    Sync { mark: crate::tail::BatchAt },
    SealTruncate,
    SealSync,
    SealFile,
    SealClose,
    CheckpointFile,
    Epochs,
    Remove,
    Retire,
}

/// An op that was handed out and is not answered yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pending {
    pub id: u64,
    pub file: FileId,
    pub purpose: Purpose,
}

/// Why the log takes nothing more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failure {
    /// What was being done.
    pub what: &'static str,
    /// The segment it was done to.
    pub base_offset: i64,
    /// What the disk said.
    pub error: DiskError,
}

/// What a failed flush was doing.
pub(crate) const A_FLUSH: &str = "a flush";

impl Failure {
    /// Whether it was a flush: what was written before it may be gone without another error.
    pub fn is_flush(&self) -> bool {
        self.what == A_FLUSH && self.error.kind != DiskErrorKind::NoDescriptors
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Failure { what, base_offset, error } = self;
        write!(out, "{what} of segment {base_offset:020} failed: {error}")
    }
}

/// One partition's log. See the module.
pub struct Log<M: Memory> {
    config: LogConfig,
    dir: PathBuf,
    topic_id: Uuid,
    segments: VecDeque<Segment<M::Chunk>>,
    epochs: EpochCache,
    producers: ProducerTable,
    /// In the order of their markers.
    decided: VecDeque<Decided>,
    log_start: i64,
    end: i64,
    written: i64,
    flushed: i64,
    /// The files are as a clean stop leaves them.
    as_closed: bool,
    checkpoints: Checkpoints,
    removals: Removals,
    cleaning: compact::Cleaning,
    pending: Vec<Pending>,
    next_id: u64,
    next_file: u32,
    failure: Option<Failure>,
}

/// Files that the log no longer needs.
#[derive(Debug, Default)]
struct Removals {
    /// Small files that the log removes itself, relative to its directory.
    immediate: Vec<PathBuf>,
    /// See [`Log::take_deleted_files`].
    delayed: Vec<PathBuf>,
}

/// The points from which recovery can start after a crash.
#[derive(Debug)]
struct Checkpoints {
    recovery_point: i64,
    /// Whether a checkpoint of the active segment was requested and has not begun yet.
    requested: bool,
    /// From the first to the last gap in a follower's offsets that recovery could still take for
    /// damage. It allows gaps only below a checkpoint.
    gaps: std::ops::Range<i64>,
    /// Offsets of producer snapshots that are not segment bases, oldest first.
    mid_snapshots: VecDeque<i64>,
    /// The leader epochs have changed since their file was last written.
    epochs_dirty: bool,
    /// That file is being written.
    epochs_in_flight: bool,
}

impl<M: Memory> Log<M> {
    /// The first offset that can be read.
    pub fn log_start_offset(&self) -> i64 {
        self.log_start
    }

    /// The offset that the next record gets.
    pub fn end_offset(&self) -> i64 {
        self.end
    }

    /// Everything below it has been written: it survives the death of the process.
    pub fn written_offset(&self) -> i64 {
        self.written
    }

    /// Everything below it has been flushed: it survives the loss of power.
    pub fn flushed_offset(&self) -> i64 {
        self.flushed
    }

    /// Everything below it is durable in the configured sense: what may be acknowledged.
    pub fn durable_offset(&self) -> i64 {
        let durable = match self.config.durability {
            Durability::Memory => self.end,
            Durability::Written => self.written,
            Durability::Synced => self.flushed,
        };
        let before_gap = self.awaits_checkpoint().then_some(self.checkpoints.gaps.start);
        before_gap.into_iter().chain(self.first_awaiting_flush()).fold(durable, i64::min)
    }

    /// Whether [`Log::durable_offset`] stands before a gap until the recovery point has passed it.
    /// If that checkpoint fails, the owner has to call [`Log::checkpoint`] again.
    pub fn awaits_checkpoint(&self) -> bool {
        self.checkpoints.recovery_point < self.checkpoints.gaps.end
    }

    /// Everything below it need not be scanned after an unclean stop: what belongs into
    /// `recovery-point-offset-checkpoint`.
    pub fn recovery_point(&self) -> i64 {
        self.checkpoints.recovery_point
    }

    /// Whether an operation failed: the log takes and writes nothing more, but answers reads.
    pub fn is_failed(&self) -> bool {
        self.failure.is_some()
    }

    /// What failed.
    pub fn failure(&self) -> Option<&Failure> {
        self.failure.as_ref()
    }

    /// The topic's identity, as in `partition.metadata`.
    pub fn topic_id(&self) -> Uuid {
        self.topic_id
    }

    /// The partition's directory, relative to the data directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The settings.
    pub fn config(&self) -> &LogConfig {
        &self.config
    }

    /// The base offset of the first segment: at or before the log's start.
    pub fn first_segment_offset(&self) -> i64 {
        self.segments.front().map_or(self.log_start, |first| first.base_offset)
    }

    /// New settings from now on: for the next append, roll, flush and index entry. What the log was
    /// opened with stays for the rest ([`LogConfig::taking`]). With a stronger durability
    /// [`Log::durable_offset`] may go back: what was acknowledged under the old one is not taken
    /// back by whoever acknowledged it.
    pub fn reconfigure(&mut self, config: LogConfig) {
        let config = self.config.taking(config);
        config.assert_valid();
        self.config = config;
    }

    /// Bytes of all batches, on disk and in memory.
    pub fn size_bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.size).sum()
    }

    /// The number of segments.
    pub fn segments_count(&self) -> usize {
        self.segments.len()
    }

    /// The base offsets of the segments, oldest first.
    pub fn segment_offsets(&self) -> impl Iterator<Item = i64> {
        self.segments.iter().map(|segment| segment.base_offset)
    }

    /// Ops handed out and not answered yet. [`Log::close`] wants none.
    pub fn ops_in_flight(&self) -> usize {
        self.pending.len()
    }

    /// Whether the op of this id is handed out and not answered yet.
    pub fn is_in_flight(&self, id: u64) -> bool {
        self.pending.iter().any(|pending| pending.id == id)
    }

    /// Bytes of batches that are appended and still to be written.
    pub fn unwritten_bytes(&self) -> u64 {
        let open = self.segments.range(self.first_open()..).filter(|_| !self.is_failed());
        open.filter_map(|it| Some(it.size - it.writer.as_ref()?.written)).sum()
    }

    /// The leader epochs.
    pub fn epochs(&self) -> &EpochCache {
        &self.epochs
    }

    /// A new leader epoch begins at the end of the log, even if it never gets a batch.
    pub fn begin_epoch(&mut self, epoch: i32) {
        if self.epochs.latest().is_none_or(|latest| latest.epoch < epoch) {
            self.checkpoints.epochs_dirty |= self.epochs.assign(epoch, self.end);
            self.as_closed = false;
        }
    }

    /// Where the largest known epoch at or below `epoch` ends (OffsetForLeaderEpoch).
    pub fn end_offset_for_epoch(&self, epoch: i32) -> Option<EpochEnd> {
        // Epochs that end before the log starts are as unknown as those before the first.
        match self.epochs.epoch_for_offset(self.log_start) {
            Some(first) if (0..first).contains(&epoch) => {
                Some(EpochEnd { epoch, end_offset: self.log_start })
            }
            _ => self.epochs.end_offset_for_epoch(epoch, self.end),
        }
    }

    /// What is known of the producers.
    pub fn producers(&self) -> &ProducerTable {
        &self.producers
    }

    /// Looks at the next `count` producers, once a minute at all of them, and forgets those silent
    /// for `producer.id.expiration.ms`; says whether that were all.
    pub fn expire_producers(&mut self, now_ms: i64, count: usize) -> bool {
        self.producers.expire(now_ms, self.config.producer_expiration_ms, count)
    }

    /// Forgets the `count` longest silent producers, for lack of memory.
    pub fn evict_producers(&mut self, count: usize) {
        self.producers.evict(count);
    }

    /// How many producers were forgotten for lack of memory since the last call.
    pub fn take_evicted_producers(&mut self) -> u64 {
        self.producers.take_evicted()
    }

    /// Whether a snapshot of many producers is being taken: each call of [`Log::take_ops`] goes on
    /// with it, also when nothing else is to be done.
    pub fn is_taking_snapshot(&self) -> bool {
        self.failure.is_none() && self.producers.is_encoding()
    }

    /// What the producer snapshot of a clean stop leaves out: for [`Log::open_with`], if the next
    /// thing to happen to this log is [`Log::close`].
    pub fn producer_history(&self) -> Option<ProducerHistory> {
        self.producers.history(self.end)
    }

    fn active(&self) -> &Segment<M::Chunk> {
        self.segments.back().expect("there is always an active segment")
    }

    fn active_mut(&mut self) -> &mut Segment<M::Chunk> {
        self.segments.back_mut().expect("there is always an active segment")
    }

    /// The first segment that is still open for writing.
    fn first_open(&self) -> usize {
        let closed = self.segments.iter().rev().take_while(|s| s.writer.is_some()).count();
        self.segments.len() - closed
    }

    fn segment_index(&self, file: FileId) -> Option<usize> {
        self.segments.iter().rposition(|segment| segment.file == file)
    }

    /// The offset after a segment's last batch.
    fn segment_end(&self, index: usize) -> i64 {
        self.segments.get(index + 1).map_or(self.end, |next| next.base_offset)
    }

    fn new_file(&mut self) -> FileId {
        self.next_file += 1;
        FileId(self.next_file)
    }
}
