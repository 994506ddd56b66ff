//! Writes recovery points and log start offsets to the checkpoint files at the root of the data
//! directory.
//!
//! Each shard tells shard 0 when the offsets of its logs have changed. Shard 0 writes the files on
//! its helper thread, at most once a second. A late checkpoint only costs a longer scan after a
//! crash. DeleteRecords forces an immediate write, and its response waits for that write. A
//! follower tells its leader of a new log start offset only after the write.
//!
//! Invariant: a topic's deletion counts as applied only once the files no longer list it. They
//! identify partitions by name, so a new topic of that name would inherit the old log start offset.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use ringlog_metadata::TopicPartition;
use ringlog_partition::datadir;
use ringlog_partition::datadir::{PartitionEnd, Step};
use ringlog_partition::replica::Role;
use ringlog_partition::slab::Key;
use ringlog_wire::ErrorCode;

use crate::cluster::handle::MembershipMessage;
use crate::context::Context;
use crate::disk::blocking::carry_out;
use crate::message::{AfterCheckpoint, Answered, Completion, Message};

/// A broker in a cluster stops if failing checkpoint writes keep it from applying metadata for this
/// many milliseconds. The value is Kafka's `log.dir.failure.timeout.ms`.
const BLOCKED_MS_MAX: i64 = 30_000;

/// What shard 0 knows of every partition's recovery point.
#[derive(Debug, Default)]
pub struct Checkpoints {
    ends: HashMap<TopicPartition, PartitionEnd>,
    dirty: bool,
    writing: bool,
    /// The time since which every write has failed, in steady-clock milliseconds.
    failing_since_ms: Option<i64>,
    /// Topics were deleted since the last write began.
    has_deletions: bool,
    /// The write in flight removes deleted topics.
    writes_deletions: bool,
    /// The operations that wait for the next write, each with the shard to notify.
    waiting: Vec<(usize, AfterCheckpoint)>,
    /// The operations that wait for the write in flight.
    in_write: Vec<(usize, AfterCheckpoint)>,
}

impl Checkpoints {
    /// Starts from the files' current contents. Every write must include them, or a log that has
    /// not reported yet would lose its start offset in a crash.
    pub fn begin(&mut self, ends: Vec<(TopicPartition, PartitionEnd)>) {
        // A new broker has no files yet. It creates them while there are inodes for them.
        self.dirty = ends.is_empty();
        self.ends = ends.into_iter().collect();
    }

    /// Tells shard 0 of recovery points and log starts that have moved since it was last told.
    pub fn report(cx: &mut Context<'_>, unopened: Vec<(TopicPartition, PartitionEnd)>) {
        let (mut ends, mut unsaved) = (unopened, Vec::new());
        for slot in cx.logs.keys().collect::<Vec<Key>>() {
            let Some(hosted) = cx.logs.get_mut(slot) else { continue };
            let log = &hosted.partition.log;
            let (flushed, log_start) = (log.recovery_point(), log.log_start_offset());
            if hosted.partition.followed().is_some() && hosted.partition.saved_log_start < log_start
            {
                unsaved.push((slot, log_start));
            }
            let told = (hosted.reported_recovery_point, hosted.reported_log_start);
            if hosted.deleted || told == (flushed, log_start) {
                continue;
            }
            ends.push(hosted.report_offsets());
        }

        if !ends.is_empty() {
            cx.post(0, Message::RecoveryPoints(ends));
        }
        if !unsaved.is_empty() {
            cx.post(0, Message::SaveCheckpoints(AfterCheckpoint::LogStarts(unsaved)));
        }
    }

    /// Stores the offsets that a shard has reported.
    pub fn reported(&mut self, ends: Vec<(TopicPartition, PartitionEnd)>) {
        self.dirty = true;
        self.ends.extend(ends);
    }

    /// Writes the offsets that shard `from` has just reported, and answers that shard after the
    /// write.
    pub fn save(&mut self, cx: &mut Context<'_>, from: usize, of: AfterCheckpoint) {
        self.waiting.push((from, of));
        self.dirty = true;
        self.write(cx);
    }

    /// Writes the checkpoint files, if something has moved.
    pub fn write(&mut self, cx: &mut Context<'_>) {
        if self.writing || !self.dirty {
            return;
        }
        self.dirty = false;
        self.writes_deletions = std::mem::take(&mut self.has_deletions);
        self.writing = true;
        self.in_write = std::mem::take(&mut self.waiting);
        // A shard may have reported a topic before it learned of its deletion.
        self.ends.retain(|of, _| cx.world.role(*of) != Role::NoReplica);
        let ends: Vec<_> = self.ends.values().cloned().collect();
        let data = cx.shared.data.clone();
        // Unchanged files are left alone, unless a failed attempt may have left one unflushed.
        let is_trusted = self.failing_since_ms.is_none();
        // Deleting topics and records must work on a full disk.
        let frees_space = self.writes_deletions || !self.in_write.is_empty();
        let space = frees_space.then(|| Arc::clone(&cx.shared.space));
        cx.spawn(move || {
            let is_current = |step: &Step| match step {
                Step::Replace(path, bytes) if is_trusted => {
                    data.read_file(path).is_ok_and(|found| found == *bytes)
                }
                _ => false,
            };
            let mut steps =
                datadir::checkpoint_steps(&ends).into_iter().filter(|it| !is_current(it));
            Completion::CheckpointsWritten(steps.try_for_each(|step| match &space {
                Some(space) => space.with_reserve(|| carry_out(&data, &step)),
                None => carry_out(&data, &step),
            }))
        });
    }

    /// Rewrites the files without the deleted topics. This must finish before their names are
    /// reused.
    pub fn forget_deleted(&mut self, cx: &mut Context<'_>) {
        (self.dirty, self.has_deletions) = (true, true);
        self.write(cx);
    }

    /// Whether the files may still name a deleted topic.
    pub fn names_deleted(&self) -> bool {
        self.has_deletions || self.writes_deletions
    }

    /// Handles the end of a write. A failed write is retried at the next tick.
    pub fn written(&mut self, cx: &mut Context<'_>, result: io::Result<()>) {
        self.writing = false;
        for (shard, waiter) in self.in_write.drain(..) {
            let refusal = |entry| Answered { entry, result: Err(ErrorCode::KafkaStorageError) };
            let message = match waiter {
                AfterCheckpoint::Deletions { request, entries } => {
                    let refused = entries.into_iter().filter(|_| result.is_err());
                    Message::Answers { request, answers: refused.map(refusal).collect() }
                }
                AfterCheckpoint::Truncation(of) => Message::CheckpointsSaved(of, result.is_ok()),
                // The shard asks again at its next tick.
                AfterCheckpoint::LogStarts(_) if result.is_err() => continue,
                AfterCheckpoint::LogStarts(starts) => Message::LogStartsSaved(starts),
            };
            cx.post(shard, message);
        }
        let had_deletions = std::mem::take(&mut self.writes_deletions);
        let (now_ms, failing_since_ms) = (cx.core.steady_ms(), self.failing_since_ms.take());
        if let Err(error) = result {
            let since_ms = *self.failing_since_ms.insert(failing_since_ms.unwrap_or(now_ms));
            // Only if there is another broker can a stop make the partitions usable again.
            let has_peers = cx.world.image.brokers.len() > 1;
            if has_peers && had_deletions && now_ms - since_ms > BLOCKED_MS_MAX {
                cx.shared.cluster.post(MembershipMessage::Fail(format!(
                    "the checkpoint files cannot be written, so metadata cannot be applied: {error}"
                )));
            }
            if failing_since_ms.is_none() {
                tracing::warn!(%error, "the checkpoint files cannot be written: retrying");
            }
            self.dirty = true;
            self.has_deletions |= had_deletions;
        } else if self.has_deletions || !self.waiting.is_empty() {
            self.write(cx);
        }
    }
}
