//! Writes recovery points and log start offsets to the checkpoint files at the root of each log
//! directory.
//!
//! Each shard tells shard 0 when the offsets of its logs have changed. Shard 0 writes the files on
//! its helper threads, at most once a second, and less often if they are long. A late checkpoint
//! only costs a longer scan after a crash. DeleteRecords forces an immediate write, and its
//! response waits for that write. A follower tells its leader of a new log start offset only after
//! the write.
//!
//! Invariant: a topic's deletion counts as applied only once the files no longer list it. They
//! identify partitions by name, so a new topic of that name would inherit the old log start offset.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use ringlog_cluster::membership::handle::MembershipMessage;
use ringlog_dirs::blocking::carry_out;
use ringlog_dirs::log_dirs::LogDir;
use ringlog_ids::{DirIndex, ShardId};
use ringlog_metadata::TopicPartition;
use ringlog_partition::datadir;
use ringlog_partition::datadir::{FileOperation, PartitionEnd};
use ringlog_partition::replica::ReplicaRole;
use ringlog_partition::slab::LogKey;
use ringlog_shard::JobQueue;
use ringlog_store::LogSet;
use ringlog_wire::ErrorCode;

use crate::context::Context;
use crate::message::{AfterCheckpoint, BusMessage, JobCompletion, RoutedPartitionResponse};

/// A broker in a cluster stops if failing checkpoint writes keep it from applying metadata for this
/// many milliseconds. The value is Kafka's `log.dir.failure.timeout.ms`.
const BLOCKED_MS_MAX: i64 = 30_000;
/// Each write of the files visits all partitions. So the writes that nobody waits for are one tick
/// further apart for every this many partitions.
const PARTITIONS_PER_TICK: usize = 5000;

/// What shard 0 knows of every partition's recovery point.
#[derive(Debug, Default)]
pub struct OffsetCheckpoints {
    ends: Ends,
    dirs: Vec<CheckpointFiles>,
    ticks_since_write: usize,
}

/// Sorted like the tables in which a write looks up each partition, which saves cache misses.
type Ends = BTreeMap<TopicPartition, Arc<PartitionEnd>>;

/// The checkpoint files of one log directory.
#[derive(Debug, Default)]
struct CheckpointFiles {
    dir: DirIndex,
    dirty: bool,
    writing: bool,
    /// The time since which every write has failed, in steady-clock milliseconds.
    failing_since_ms: Option<i64>,
    /// Topics were deleted since the last write began.
    has_deletions: bool,
    /// The write in flight removes deleted topics.
    writes_deletions: bool,
    /// The operations that wait for the next write, each with the shard to notify.
    waiting: Vec<(ShardId, AfterCheckpoint)>,
    /// The operations that wait for the write in flight.
    in_write: Vec<(ShardId, AfterCheckpoint)>,
}

impl OffsetCheckpoints {
    /// Starts from the files' current contents. Every write must include them, or a log that has
    /// not reported yet would lose its start offset in a crash.
    pub fn begin(&mut self, cx: &Context<'_>, ends: Vec<(TopicPartition, PartitionEnd)>) {
        let assignments = cx.shared.dirs.assignments();
        // A new directory has no files yet. It gets them while there are inodes for them.
        let files = |dir| CheckpointFiles {
            dir,
            dirty: assignments.count(dir) == 0,
            ..CheckpointFiles::default()
        };
        self.dirs = DirIndex::all(cx.shared.dirs.open.len()).map(files).collect();
        self.store(ends);
    }

    fn store(&mut self, ends: Vec<(TopicPartition, PartitionEnd)>) {
        for (topic_partition, end) in ends {
            self.ends.insert(topic_partition, Arc::new(end));
        }
    }

    /// Tells shard 0 of recovery points and log starts that have moved since it was last told.
    pub fn report(cx: &mut Context<'_>, unopened: Vec<(TopicPartition, PartitionEnd)>) {
        let mut ends = unopened;
        let mut unsaved = BTreeMap::<_, Vec<_>>::new();
        for log_key in cx.logs.in_set(LogSet::Unreported) {
            let Some(replica) = cx.logs.get_mut(log_key) else { continue };
            if replica.has_unsaved_start() {
                let log_start = replica.partition().log.log_start_offset();
                unsaved.entry(replica.dir()).or_default().push((log_key, log_start));
            }
            if !replica.state().is_removing() && replica.has_unreported_offsets() {
                ends.push(replica.report_offsets());
            }
        }

        if !ends.is_empty() {
            cx.post(ShardId::FIRST, BusMessage::RecoveryPoints(ends));
        }
        for (dir, starts) in unsaved {
            cx.post(
                ShardId::FIRST,
                BusMessage::SaveCheckpoints(dir, AfterCheckpoint::LogStarts(starts)),
            );
        }
    }

    /// Tells shard 0 of the high watermarks that have moved, among these logs.
    pub fn report_high_watermarks(cx: &mut Context<'_>, log_keys: Vec<LogKey>) {
        let mut ends = Vec::new();
        for log_key in log_keys {
            if let Some(replica) = cx.logs.live_mut(log_key)
                && replica.has_unreported_high_watermark()
            {
                ends.push(replica.report_offsets());
            }
        }
        if !ends.is_empty() {
            cx.post(ShardId::FIRST, BusMessage::RecoveryPoints(ends));
        }
    }

    /// Stores the offsets that a shard has reported.
    pub fn reported(&mut self, cx: &Context<'_>, ends: Vec<(TopicPartition, PartitionEnd)>) {
        let assignments = cx.shared.dirs.assignments();
        for assignment in
            ends.iter().filter_map(|(topic_partition, _)| assignments.get(*topic_partition))
        {
            self.dirs[assignment.dir].dirty = true;
        }
        self.store(ends);
    }

    /// Writes the offsets that shard `from` has just reported to the files of `dir`, and answers
    /// that shard after the write.
    pub fn save(
        &mut self,
        cx: &mut Context<'_>,
        from: ShardId,
        dir: DirIndex,
        after: AfterCheckpoint,
    ) {
        let files = &mut self.dirs[dir];
        files.waiting.push((from, after));
        files.dirty = true;
        files.write(cx, &mut self.ends);
    }

    /// Once a second: writes the checkpoint files if that is due, or if a write has failed.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        self.ticks_since_write += 1;
        let is_due = self.ticks_since_write >= self.ends.len() / PARTITIONS_PER_TICK;
        if is_due || self.dirs.iter().any(|files| files.failing_since_ms.is_some()) {
            self.write(cx);
        }
    }

    /// Writes the checkpoint files in which something has moved.
    fn write(&mut self, cx: &mut Context<'_>) {
        self.ticks_since_write = 0;
        for files in &mut self.dirs {
            files.write(cx, &mut self.ends);
        }
    }

    /// Rewrites the files without the deleted topics. This must finish before their names are
    /// reused.
    pub fn forget_deleted(&mut self, cx: &mut Context<'_>) {
        for files in &mut self.dirs {
            files.dirty = true;
            files.has_deletions = true;
        }
        self.write(cx);
    }

    /// Whether the files of `dir` may still name a deleted topic.
    pub fn names_deleted(&self, dir: DirIndex) -> bool {
        self.dirs
            .get(dir.index())
            .is_some_and(|files| files.has_deletions || files.writes_deletions)
    }

    /// Handles the end of a write. A failed write is retried at the next tick.
    pub fn written(&mut self, cx: &mut Context<'_>, dir: DirIndex, result: io::Result<()>) {
        let files = &mut self.dirs[dir];
        files.respond(cx, result.is_ok());
        match result {
            Err(error) => files.failed(cx, &error),
            Ok(()) => {
                files.writes_deletions = false;
                files.failing_since_ms = None;
                if files.has_deletions || !files.waiting.is_empty() {
                    files.write(cx, &mut self.ends);
                }
            }
        }
    }
}

impl CheckpointFiles {
    fn write(&mut self, cx: &mut Context<'_>, ends: &mut Ends) {
        if self.writing || !self.dirty {
            return;
        }
        self.dirty = false;
        self.writes_deletions = std::mem::take(&mut self.has_deletions);
        self.writing = true;
        self.in_write = std::mem::take(&mut self.waiting);
        // A shard may have reported a topic before it learned of its deletion.
        ends.retain(|topic_partition, _| {
            cx.metadata.role(*topic_partition) != ReplicaRole::NoReplica
        });
        let dirs = Arc::clone(&cx.shared.dirs);
        let dir = self.dir;
        let ends: Vec<_> = {
            let assignments = dirs.assignments();
            let here = ends.iter().filter(|(topic_partition, _)| {
                assignments.get(**topic_partition).is_some_and(|it| it.concerns(dir))
            });
            here.map(|(_, end)| Arc::clone(end)).collect()
        };
        // Unchanged files are left alone, unless a failed attempt may have left one unflushed.
        let is_trusted = self.failing_since_ms.is_none();
        // Deleting topics and records must work on a full disk.
        let frees_space = self.writes_deletions || !self.in_write.is_empty();
        cx.spawn(dir, JobQueue::Ordered, move || {
            let log_dir @ LogDir { data, space, .. } = &dirs.open[dir];
            let is_current = |step: &FileOperation| match step {
                FileOperation::Replace(path, bytes) if is_trusted => {
                    data.read_file(path).is_ok_and(|found| found == *bytes)
                }
                _ => false,
            };
            let ends: Vec<_> = ends.into_iter().map(Arc::unwrap_or_clone).collect();
            let mut steps =
                datadir::checkpoint_steps(&ends).into_iter().filter(|it| !is_current(it));
            let write = |step| {
                if frees_space {
                    space.with_reserve(|| carry_out(data, &step))
                } else {
                    carry_out(data, &step)
                }
            };
            let result = log_dir.check_mounted().and_then(|()| steps.try_for_each(write));
            JobCompletion::CheckpointsWritten(dir, result)
        });
    }

    /// Tells those who have waited for the write that has just ended.
    fn respond(&mut self, cx: &mut Context<'_>, is_saved: bool) {
        self.writing = false;
        for (shard, waiter) in self.in_write.drain(..) {
            let refusal = |entry| RoutedPartitionResponse {
                entry,
                result: Err(ErrorCode::KafkaStorageError),
            };
            let message = match waiter {
                AfterCheckpoint::Deletions { request, entries, starts } => {
                    if is_saved {
                        cx.post(shard, BusMessage::LogStartsSaved(starts));
                    }
                    let refused = entries.into_iter().filter(|_| !is_saved);
                    BusMessage::PartitionResponses {
                        request,
                        responses: refused.map(refusal).collect(),
                    }
                }
                AfterCheckpoint::Truncation(dir, topic_partition) => {
                    BusMessage::CheckpointsSaved(dir, topic_partition, is_saved)
                }
                AfterCheckpoint::Move(log_key) => BusMessage::MovePrepared(log_key, is_saved),
                // The shard asks again at its next tick.
                AfterCheckpoint::LogStarts(_) if !is_saved => continue,
                AfterCheckpoint::LogStarts(starts) => BusMessage::LogStartsSaved(starts),
            };
            cx.post(shard, message);
        }
    }

    fn failed(&mut self, cx: &Context<'_>, error: &io::Error) {
        let now_ms = cx.reactor.steady_ms();
        let dir = &cx.shared.dirs.open[self.dir];
        if self.failing_since_ms.is_none() {
            let what = "the checkpoint files cannot be written: retrying";
            tracing::warn!(dir = dir.path, %error, "{what}");
        }
        let since_ms = *self.failing_since_ms.get_or_insert(now_ms);
        let had_deletions = std::mem::take(&mut self.writes_deletions);
        // Only if there is another broker can a stop make the partitions usable again.
        let has_peers = cx.metadata.image.brokers.len() > 1;
        if has_peers && had_deletions && !dir.is_down() && now_ms - since_ms > BLOCKED_MS_MAX {
            cx.shared.cluster.post(MembershipMessage::Fail(format!(
                "the checkpoint files cannot be written, so metadata cannot be applied: {error}"
            )));
        }
        self.dirty = true;
        self.has_deletions |= had_deletions;
    }
}
