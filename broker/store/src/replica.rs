//! One entry of the store: an open log, and what its shard knows about it.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Instant;

use ringlog_ids::{DirIndex, ShardId};
use ringlog_metadata::image::NO_LEADER;
use ringlog_metadata::{PartitionImage, TopicPartition};
use ringlog_metrics::TopicCounters;
use ringlog_metrics::activity::Traffic;
use ringlog_partition::datadir::PartitionEnd;
use ringlog_partition::replica::Partition;
use ringlog_partition::slab::LogKey;
use ringlog_shard::fs::File;
use ringlog_storage::journal::{JournalFences, JournalUsage};
use ringlog_storage::{FileId, GrowthMeter};

use crate::files::scan::ScannedRange;
use crate::files::segment_file::{Lease, SegmentFile};
use crate::log_sets::CachedLogSummary;
use crate::log_state::{LogMoveStep, LogState};
use crate::pool::LogMemory;

/// Tells an open log apart from all others of this process, on whichever shard it is. A log that is
/// opened again gets another identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogIdentity {
    /// The log's partition.
    pub partition: TopicPartition,
    /// A shard that has had the log, and the log's key there. Keys are not used twice.
    pub origin: (ShardId, LogKey),
}

/// What a shard knows about a log, and what must still be known after a move to another shard.
#[derive(Debug, Default)]
pub(crate) struct PortableState {
    /// Whether recovery has missed flushed records, and the partition has had no leader since.
    pub is_damaged: bool,
    /// When `flush.ms` demands the next flush, in milliseconds of the steady clock.
    pub flush_due_ms: Option<i64>,
    /// When the log was last read from the disk.
    pub read_at: Option<Instant>,
    /// What was read from the disk.
    pub scanned: ScannedRange,
    /// The address for the answers of the bucket, from the log's first request on.
    pub identity: Option<LogIdentity>,
    /// How fast the log grows.
    pub growth: GrowthMeter,
}

/// An open log between two shards. It has no chunk, and no operation in flight.
pub struct PortableLog {
    partition: Partition<LogMemory>,
    topic_partition: TopicPartition,
    dir: DirIndex,
    files: Vec<(FileId, File)>,
    portable: PortableState,
    /// By log directory, because the log may have been in others.
    fences: Vec<JournalFences>,
}

impl PortableLog {
    /// The log's partition.
    pub fn topic_partition(&self) -> TopicPartition {
        self.topic_partition
    }

    /// The replica for the new shard, whose `lease` counts the open segments, and its fences.
    pub(crate) fn unpack(self, lease: &Lease) -> (LocalReplica, Vec<JournalFences>) {
        let PortableLog { partition, topic_partition, dir, files, portable, fences } = self;
        let mut replica = LocalReplica::new(topic_partition, dir, partition, false);
        replica.portable = portable;
        for (id, handle) in files {
            replica.files.push((id, SegmentFile { handle, _lease: Arc::clone(lease) }));
        }
        (replica, fences)
    }
}

/// The offsets of a log that the checkpoint files have, or will get.
#[derive(Default)]
pub(crate) struct CheckpointedOffsets {
    pub recovery_point: i64,
    pub log_start: i64,
    pub high_watermark: i64,
}

/// A partition and the handles of its open segments.
pub struct LocalReplica {
    /// The partition.
    pub(crate) partition: Partition<LogMemory>,
    /// The partition's topic id and index.
    pub(crate) topic_partition: TopicPartition,
    /// The log directory.
    pub(crate) dir: DirIndex,
    pub(crate) files: Vec<(FileId, SegmentFile)>,
    /// Whether the log serves, moves, has failed or is being removed.
    pub(crate) state: LogState,
    /// What the log takes along to another shard. The fields below stay behind.
    pub(crate) portable: PortableState,
    /// Whether the log is marked for the commit at the end of the turn.
    pub(crate) is_dirty: bool,
    /// Whether the log waits for the next `OpenLogs::review`.
    pub(crate) is_changed: bool,
    /// Whether `OpenLogs::check_changed` has seen the log since its last change.
    pub(crate) is_checked: Cell<bool>,
    pub(crate) reviewed: CachedLogSummary,
    /// The log's key in the eviction queue, if it is queued.
    pub(crate) eviction_key: Option<u64>,
    /// Whether the log is queued in the disk scheduler, for each of the three classes of writes.
    pub(crate) waits_to_write: [bool; 3],
    /// The partition epoch of the metadata last applied.
    pub(crate) partition_epoch: i32,
    /// The traffic counters since the log came to this shard.
    pub(crate) counts: TopicCounters,
    /// The bytes and the batches of `counts` that [`LocalReplica::take_appended`] has returned.
    pub(crate) appended_taken: (u64, u64),
    /// The log's estimated work since `OpenLogs::take_work`.
    pub(crate) work: u64,
    /// The log's place in each kind of journal.
    pub(crate) journals: [JournalUsage; 2],
    /// The log's part of `OpenLogs::held_bytes`.
    pub(crate) shard_held_bytes: u64,
    /// The log's part of `LogDirTotals::held_bytes`, which is 0 if the log has failed.
    pub(crate) dir_held_bytes: u64,
    /// The number of producers in the log's producer state at the last count.
    pub(crate) producers_counted: usize,
    /// The offsets that were last reported to shard 0.
    pub(crate) reported: CheckpointedOffsets,
}

impl LocalReplica {
    /// A serving replica that has no open segment, and is in no store yet. It `is_damaged` if
    /// recovery has missed flushed records.
    pub fn new(
        topic_partition: TopicPartition,
        dir: DirIndex,
        partition: Partition<LogMemory>,
        is_damaged: bool,
    ) -> LocalReplica {
        let growth = GrowthMeter::new(partition.log.size_bytes());
        LocalReplica {
            partition,
            topic_partition,
            dir,
            files: Vec::new(),
            state: LogState::Serving,
            portable: PortableState { is_damaged, growth, ..PortableState::default() },
            is_dirty: false,
            is_changed: true,
            is_checked: Cell::new(false),
            reviewed: CachedLogSummary::default(),
            eviction_key: None,
            waits_to_write: [false; 3],
            partition_epoch: -1,
            counts: TopicCounters::default(),
            appended_taken: (0, 0),
            work: 0,
            journals: Default::default(),
            shard_held_bytes: 0,
            dir_held_bytes: 0,
            producers_counted: 0,
            reported: CheckpointedOffsets::default(),
        }
    }

    /// The replica's log, its role and its followers.
    #[inline]
    pub fn partition(&self) -> &Partition<LogMemory> {
        &self.partition
    }

    /// Like [`LocalReplica::partition`], for a change.
    #[inline]
    pub fn partition_mut(&mut self) -> &mut Partition<LogMemory> {
        &mut self.partition
    }

    /// The partition of a replica that has left its store. This closes its segments.
    pub fn into_partition(self) -> Partition<LogMemory> {
        self.partition
    }

    /// The partition's topic id and index.
    #[inline]
    pub fn topic_partition(&self) -> TopicPartition {
        self.topic_partition
    }

    /// The log directory.
    #[inline]
    pub fn dir(&self) -> DirIndex {
        self.dir
    }

    /// Whether the log serves, moves, recovers or is being removed.
    #[inline]
    pub fn state(&self) -> LogState {
        self.state
    }

    /// Whether a disk operation has failed, so that the log takes no records.
    #[inline]
    pub fn is_failed(&self) -> bool {
        self.partition.log.is_failed()
    }

    /// A move has come to `step`. A log that recovers or is being removed does not move, and its
    /// mover finds that out by itself.
    pub fn advance_move(&mut self, step: LogMoveStep) {
        self.state.advance_move(step);
    }

    /// A move was given up.
    pub fn abandon_move(&mut self) {
        self.state.abandon_move();
    }

    /// The log is to go for good.
    pub fn begin_removal(&mut self) {
        self.state.begin_removal();
    }

    /// Closes the files of a failed log when it can, and begins its recovery. Returns whether that
    /// is news.
    pub fn begin_recovery(&mut self, now_ms: i64) -> bool {
        if self.partition.log.ops_in_flight() == 0 {
            self.files.clear();
        }
        let is_news = !self.state.is_recovering();
        self.state.begin_recovery(now_ms);
        is_news
    }

    /// The rescue of a failed log has begun, or has ended.
    pub fn set_rescue(&mut self, is_running: bool) {
        self.state.set_rescue(is_running);
    }

    /// The partition epoch of the metadata last applied.
    pub fn partition_epoch(&self) -> i32 {
        self.partition_epoch
    }

    /// Notes that the partition's `metadata` is being applied.
    pub fn note_metadata(&mut self, metadata: &PartitionImage) {
        self.partition_epoch = metadata.partition_epoch;
        self.portable.is_damaged &= metadata.leader == NO_LEADER;
    }

    /// Whether recovery has missed flushed records, and the partition has had no leader since.
    pub fn is_damaged(&self) -> bool {
        self.portable.is_damaged
    }

    /// When `flush.ms` demands the next flush, in milliseconds of the steady clock.
    pub fn flush_due_ms(&self) -> Option<i64> {
        self.portable.flush_due_ms
    }

    /// Changes [`LocalReplica::flush_due_ms`].
    pub fn set_flush_due_ms(&mut self, due_ms: Option<i64>) {
        self.portable.flush_due_ms = due_ms;
    }

    /// The address for answers that may arrive after a move. `here` is the log's shard and key.
    pub fn identity(&mut self, here: (ShardId, LogKey)) -> LogIdentity {
        let new = LogIdentity { partition: self.topic_partition, origin: here };
        *self.portable.identity.get_or_insert(new)
    }

    /// Whether this is the log that has got that [identity](LocalReplica::identity).
    pub fn has_identity(&self, identity: LogIdentity) -> bool {
        self.portable.identity == Some(identity)
    }

    /// The traffic counters since the log came to this shard.
    pub fn counts(&self) -> &TopicCounters {
        &self.counts
    }

    /// Like [`LocalReplica::counts`], for a change.
    #[inline]
    pub fn counts_mut(&mut self) -> &mut TopicCounters {
        &mut self.counts
    }

    /// What producers have appended since the last call.
    pub fn take_appended(&mut self) -> Traffic {
        let TopicCounters { bytes_in, produce_requests, produce_failed, .. } = self.counts;
        let batches = produce_requests - produce_failed;
        let (bytes_taken, batches_taken) = self.appended_taken;
        self.appended_taken = (bytes_in, batches);
        Traffic {
            bytes_in: bytes_in - bytes_taken,
            requests: batches - batches_taken,
            ..Traffic::default()
        }
    }

    /// How fast the log grows.
    pub fn growth(&self) -> &GrowthMeter {
        &self.portable.growth
    }

    /// Adds the log's present size to [`LocalReplica::growth`].
    pub fn sample_growth(&mut self, uptime_ms: i64, is_in_sync: bool) {
        let log = &self.partition.log;
        if is_in_sync {
            let cleanup = log.config().cleanup;
            self.portable.growth.sample(uptime_ms, log.size_bytes(), !cleanup.delete);
        } else {
            self.portable.growth.skip_to(log.size_bytes());
        }
    }

    /// The log's part of [`LogStore::producers_count`](crate::LogStore::producers_count).
    pub fn producers_counted(&self) -> usize {
        self.producers_counted
    }

    /// Whether the high watermark has moved since the last report.
    pub fn has_unreported_high_watermark(&self) -> bool {
        self.reported.high_watermark != self.partition.high_watermark()
    }

    /// Whether anything of the log waits for the disk, or is in flight.
    pub(crate) fn has_disk_work(&self) -> bool {
        self.waits_to_write.contains(&true)
            || self.state.is_being_rescued()
            || !self.partition.is_quiet()
    }

    /// Takes a replica apart for its move to another shard. It has left its table, and its
    /// segments have all its records.
    pub(crate) fn into_portable(self, fences: Vec<JournalFences>) -> PortableLog {
        // Do not write `..` here. Whoever adds a field has to say why it can stay behind, or else
        // has to put it into `PortableState`.
        let LocalReplica {
            mut partition,
            topic_partition,
            dir,
            files,
            portable,
            // The move has ended when the new shard has the log.
            state: _,
            // These are the log's entries in this shard's table, queues and journals.
            is_dirty: _,
            is_changed: _,
            is_checked: _,
            reviewed: _,
            eviction_key: _,
            waits_to_write: _,
            journals: _,
            // These are the log's parts of this shard's sums. The new shard counts anew.
            shard_held_bytes: _,
            dir_held_bytes: _,
            producers_counted: _,
            work: _,
            // This shard has added them to its own counters, which must not fall.
            counts: _,
            appended_taken: _,
            // The new shard reads the epoch in its metadata, and reports the offsets once more.
            partition_epoch: _,
            reported: _,
        } = self;
        let files = files.into_iter().map(|(id, file)| (id, file.handle)).collect();
        // Only this shard could give the memory of the chunks back to its pool.
        partition.log.evict(u64::MAX);
        assert!(partition.log.oldest_chunk().is_none(), "stored chunks can be evicted");
        PortableLog { partition, topic_partition, dir, files, portable, fences }
    }

    /// The partition's offsets for the checkpoint files. The caller sends them to shard 0.
    pub fn report_offsets(&mut self) -> (TopicPartition, PartitionEnd) {
        let log = &self.partition.log;
        let end = PartitionEnd {
            topic: self.partition.topic.name.to_string(),
            partition: self.topic_partition.index,
            high_watermark: self.partition.high_watermark(),
            flushed: log.recovery_point(),
            log_start: log.log_start_offset(),
            implied_start: log.implied_start_offset(),
            cleaner_offset: log.cleaner_offset(),
        };
        self.reported.recovery_point = end.flushed;
        self.reported.log_start = end.log_start;
        self.reported.high_watermark = end.high_watermark;
        (self.topic_partition, end)
    }

    /// Whether the recovery point or the log start offset has moved since the last report.
    pub fn has_unreported_offsets(&self) -> bool {
        let log = &self.partition.log;
        self.reported.recovery_point != log.recovery_point()
            || self.reported.log_start != log.log_start_offset()
    }

    /// Whether this replica waits for its log start offset to reach the checkpoint file.
    pub fn has_unsaved_start(&self) -> bool {
        let partition = &self.partition;
        (partition.is_leader() || partition.followed().is_some())
            && partition.saved_log_start < partition.requested_log_start()
    }

    /// Whether a switching log has stored all that its move needs. Closing a log writes the rest,
    /// but another shard cannot take over any chunk.
    pub fn has_stored_for_move(&self) -> bool {
        let log = &self.partition.log;
        let LogState::Moving(step) = self.state else { return false };
        match step {
            LogMoveStep::Settling => false,
            LogMoveStep::Switching => !log.needs_journal(),
            LogMoveStep::ChangingShard => !log.needs_journal() && log.held_bytes() == 0,
        }
    }

    /// Whether the log leaves the table as soon as its segments have all records.
    pub(crate) fn is_leaving(&self) -> bool {
        self.state.is_removing()
            || self.state.is_switching()
            || self.partition.requested_truncation().is_some()
    }

    /// Whether this replica copies records for which no producer waits: those that its leader has
    /// acknowledged without it, or the backlog of a mirror's source.
    pub(crate) fn is_far_behind(&self) -> bool {
        let partition = &self.partition;
        partition.is_catching_up() && partition.follower_lag() > 0 || partition.is_behind_source()
    }

    /// Asserts the replica's invariants, and that the table has missed none of its changes.
    pub(crate) fn check_invariants(&self) {
        let log = &self.partition.log;
        self.partition.check_invariants();
        assert!(log.is_failed() || !self.state.is_recovering(), "a log does not recover in place");
        if !self.is_dirty {
            // While the flushed journal copies records that are already written, their chunks
            // cannot be evicted. They are counted only when the journal's flush wakes the log.
            let awaits_flush = log.durable_offset() < log.written_offset();
            let is_counted = self.shard_held_bytes == log.held_bytes();
            assert!(is_counted || awaits_flush, "the chunks that cannot be evicted are counted");
            let is_queued = self.eviction_key.is_some();
            assert!(is_queued || log.clean_bytes() == 0, "written chunks can be evicted");
        }
    }

    pub(crate) fn file(&self, id: FileId) -> Option<&File> {
        self.files.iter().find(|(other, _)| *other == id).map(|(_, file)| &file.handle)
    }
}
