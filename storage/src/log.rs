//! One partition's log: its segments, and how far they are appended, written and flushed.
//!
//! ```text
//! append ──► memory chunks ──► Write ops ──► written ──► Sync ──► flushed
//!            end_offset                      written_offset       flushed_offset
//! ```
//!
//! Each operation has its own file: `append`, `roll`, `write` (group commit),
//! `behind` (late writes beside a journal), `backlog` (writes through the page cache), `settle`
//! (completed disk operations), `read`, `time`, `transactions`, `open` and `scan` (recovery),
//! `close`, `truncate` (cutting the end), `retire` (deleting from the start),
//! `follow`, `retention`, `compact`, `repair`, `flush`, `upload` (for tiered storage).
//!
//! Invariants: there is always a last segment, the active one, and only it is appended to. Each
//! segment ends where the next begins, although a compacted log may have gaps. The segments with a
//! [`SegmentWriter`] are the newest ones. All of these except the active one are
//! being sealed (flushed, indexed and closed). [`Log::check_invariants`] asserts this, and more.

mod append;
mod backlog;
mod behind;
mod close;
mod compact;
mod copy;
mod failure;
mod flush;
mod follow;
mod gaps;
mod growth;
mod invariants;
mod look_back;
mod memory;
mod open;
mod prefetch;
mod read;
mod recover;
mod recover_checks;
mod recover_swap;
mod repair;
mod retention;
mod retire;
mod roll;
mod scan;
mod settle;
mod time;
mod transactions;
mod truncate;
mod upload;
mod walk;
mod write;

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

pub use self::growth::GrowthMeter;
pub use append::{AppendError, AppendInfo};
pub use behind::{SegmentExtent, UnstoredRecords};
pub use copy::{CopyError, LogCopy, StoredBatches};
pub use failure::{FailedOperation, LogFailure};
pub use gaps::{GapRefill, mark_lost_start};
pub use look_back::LookBack;
pub use memory::WrittenBatches;
pub use open::{OpenError, RecoveryHint, RecoveryReport, TruncatedTail, TruncationReason};
pub use prefetch::PrefetchStage;
pub use read::{
    DiskReadPlan, IndexLoadPlan, LogCursor, ReadBatches, ReadError, ReadPlan, SEALED_INDEXES_MAX,
};
pub use repair::{CHECK_STEP_BYTES, SegmentCheck, SegmentCheckResult};
pub use retention::ExpiredSegments;
pub use time::{OpenBatch, TimestampAndOffset, TimestampLookupStep, TimestampReadPlan};
pub use transactions::{AbortedTxnSearch, TxnIndexReadPlan};
pub use truncate::{RemoteLogState, Truncation};
pub use upload::{SegmentUpload, UploadEnd, UploadError, UploadPiece};

use crate::config::{Durability, LogConfig};
use crate::epochs::{EpochCache, EpochEnd};
use crate::ops::{ChunkAllocator, FileId};
use crate::producer::{ProducerHistory, ProducerTable};
use crate::segment::{Segment, SegmentWriter};
use ringlog_ids::WallTime;
use ringlog_wire::Uuid;
use transactions::UnreplicatedTxn;

/// How many producer snapshots are kept that are not at a segment's base offset: the newest one,
/// and the one that the recovery point on disk may still refer to.
const MID_SNAPSHOTS_MAX: usize = 2;

/// The name of the leader epochs' file.
pub const EPOCHS_NAME: &str = "leader-epoch-checkpoint";

/// The purpose of a disk operation in flight, which decides how its completion is handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskOpPurpose {
    Create,
    Allocate { to: u64 },
    Write,
    WriteBack { start: u64 },
    Sync { mark: crate::tail::BatchPosition },
    SealTruncate,
    SealSync,
    SealFiles,
    SealClose,
    CheckpointFiles,
    Epochs { trims: bool },
    Remove,
    Retire { count: usize },
}

/// A disk operation that was issued and has not completed yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingDiskOp {
    pub id: u64,
    pub file: FileId,
    pub purpose: DiskOpPurpose,
}

/// One partition's log. See the module.
pub struct Log<M: ChunkAllocator> {
    config: LogConfig,
    dir: PathBuf,
    topic_id: Uuid,
    segments: VecDeque<Segment<M::Chunk>>,
    epochs: EpochCache,
    producers: ProducerTable,
    /// Transactions whose marker is appended but may not be replicated yet, in marker order.
    decided: VecDeque<UnreplicatedTxn>,
    log_start: i64,
    /// The first offset that is read from this disk. Only a tiered log has records below it.
    local_start: i64,
    end: i64,
    written: i64,
    flushed: i64,
    /// Whether the files are still exactly as a clean stop leaves them.
    as_closed: bool,
    checkpoints: RecoveryCheckpoints,
    removals: FileRemovals,
    cleaning: compact::CleaningState,
    pending: Vec<PendingDiskOp>,
    next_id: u64,
    next_file: u32,
    failure: Option<LogFailure>,
}

/// Files that the log no longer needs.
#[derive(Debug, Default)]
struct FileRemovals {
    /// Small files that the log removes itself, relative to its directory.
    immediate: Vec<PathBuf>,
    /// See [`Log::take_deleted_files`].
    delayed: Vec<PathBuf>,
}

/// The points from which recovery can start after a crash.
#[derive(Debug, Default)]
struct RecoveryCheckpoints {
    recovery_point: i64,
    /// Whether a checkpoint of the active segment was requested and has not begun yet.
    requested: bool,
    /// The range from the first to the last gap in a follower's offsets that recovery could still
    /// mistake for damage. Recovery allows gaps only below a checkpoint.
    gaps: std::ops::Range<i64>,
    /// Offsets of producer snapshots that are not segment bases, oldest first.
    mid_snapshots: VecDeque<i64>,
    /// The offset of the last checkpoint, if it has failed. Its snapshot may exist all the same.
    failed_at: Option<i64>,
    /// The leader epochs have changed since their file was last written.
    epochs_dirty: bool,
    /// The file still lists epochs from before the first segment; see `Log::trim_epochs`.
    epochs_trimmed: bool,
    /// Whether `leader-epoch-checkpoint` is being written.
    epochs_in_flight: bool,
    /// The file may still list the epochs of deleted segments, because its last write has failed.
    epochs_failed: bool,
}

impl RecoveryCheckpoints {
    /// Whether `leader-epoch-checkpoint` has the current leader epochs.
    fn epochs_are_on_disk(&self) -> bool {
        !self.epochs_dirty && !self.epochs_in_flight
    }
}

impl<M: ChunkAllocator> Log<M> {
    /// The first offset that can be read.
    pub fn log_start_offset(&self) -> i64 {
        self.log_start
    }

    /// The first offset that can be read from the local segments. The records between the log start
    /// offset and this offset are in the bucket.
    pub fn local_start_offset(&self) -> i64 {
        self.local_start
    }

    /// The offset that the next record gets.
    pub fn end_offset(&self) -> i64 {
        self.end
    }

    /// All records below this offset survive a process crash, in a segment or in a journal.
    pub fn written_offset(&self) -> i64 {
        self.written
    }

    /// All records below this offset are flushed in their segments.
    pub fn flushed_offset(&self) -> i64 {
        self.flushed
    }

    /// All records below this offset have the configured durability and may be acknowledged.
    pub fn durable_offset(&self) -> i64 {
        let durable = match self.config.durability {
            Durability::Written => self.written,
            Durability::Synced => self.contiguous(SegmentWriter::synced_offset),
        };
        let before_gap = self.awaits_checkpoint().then_some(self.checkpoints.gaps.start);
        before_gap.into_iter().chain(self.first_awaiting_flush()).fold(durable, i64::min)
    }

    /// Whether [`Log::durable_offset`] is held before an offset gap until the recovery point has
    /// passed the gap. If that checkpoint fails, the owner has to call [`Log::checkpoint`] again.
    pub fn awaits_checkpoint(&self) -> bool {
        self.checkpoints.recovery_point < self.checkpoints.gaps.end
    }

    /// The offset below which no scan is needed after an unclean stop. It is the log's value in
    /// `recovery-point-offset-checkpoint`.
    pub fn recovery_point(&self) -> i64 {
        self.checkpoints.recovery_point
    }

    /// Whether an operation has failed. A failed log serves reads, but no longer appends or writes.
    pub fn is_failed(&self) -> bool {
        self.failure.is_some()
    }

    /// What failed.
    pub fn failure(&self) -> Option<&LogFailure> {
        self.failure.as_ref()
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
        self.segments.front().map_or(self.local_start, |first| first.base_offset)
    }

    /// The log start offset that this log would have if it were opened without a checkpoint.
    pub fn implied_start_offset(&self) -> i64 {
        // While the file of the epochs is outdated, retired segments could be taken for lost ones.
        let is_implied = self.config.tiering.is_none() && self.checkpoints.epochs_are_on_disk();
        if is_implied { self.first_segment_offset() } else { 0 }
    }

    /// Whether the leader epochs prove that the log has had records before its first segment, and
    /// has left them to the bucket.
    pub fn starts_remotely(&self) -> bool {
        let first = self.epochs.entries().first();
        first.is_some_and(|it| it.start_offset.max(self.log_start) < self.first_segment_offset())
    }

    /// Applies new settings to future appends, rolls, flushes and index entries. Settings that
    /// cannot change on an open log are ignored ([`LogConfig::taking`]). A stronger durability may
    /// move [`Log::durable_offset`] backwards, but earlier acknowledgements remain valid.
    pub fn reconfigure(&mut self, config: LogConfig) {
        let config = self.config.taking(config);
        config.assert_valid();
        self.config = config;
        if self.config.tiering.is_none() {
            // An operator can switch tiering off only by giving up the records in the bucket.
            self.advance_log_start(self.local_start);
        }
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

    /// The number of disk operations in flight. [`Log::close`] requires 0.
    pub fn ops_in_flight(&self) -> usize {
        self.pending.len()
    }

    /// Whether the operation with this id was issued and has not completed yet.
    pub fn is_in_flight(&self, id: u64) -> bool {
        self.pending.iter().any(|pending| pending.id == id)
    }

    /// Bytes of batches that are appended and still to be written.
    pub fn unwritten_bytes(&self) -> u64 {
        if self.is_failed() {
            return 0;
        }
        let open = self.segments.range(self.first_open()..);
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
        // An epoch that ends before the log start is treated like one older than the first entry.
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

    /// Checks the next `count` producers, and removes those that have been idle for
    /// `producer.id.expiration.ms`. Returns whether the pass over all producers is complete. The
    /// owner should make one pass per minute.
    pub fn expire_producers(&mut self, wall_time: WallTime, count: usize) -> bool {
        self.producers.expire(wall_time, self.config.producer_expiration_ms, count)
    }

    /// Evicts the `count` least recently active producers to free memory.
    pub fn evict_producers(&mut self, count: usize) {
        self.producers.evict(count);
    }

    /// How many producers were forgotten for lack of memory since the last call.
    pub fn take_evicted_producers(&mut self) -> u64 {
        self.producers.take_evicted()
    }

    /// Whether a large producer snapshot is being encoded. Each call of [`Log::take_ops`] advances
    /// it, so the owner must keep calling even if the log is otherwise idle.
    pub fn is_taking_snapshot(&self) -> bool {
        self.failure.is_none() && self.producers.is_encoding()
    }

    /// The producers' earlier batches, which the snapshot of a clean stop omits. The result is
    /// valid for [`Log::open_with`] only if the next call on this log is [`Log::close`].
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
