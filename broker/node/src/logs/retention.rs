//! Applies retention to a shard's logs every `log.retention.check.interval.ms`, and removes the
//! files of deleted segments when their delay is over.
//!
//! Invariant: no request waits for either. A check is spread over many turns, and files are removed
//! by background jobs, a few megabytes at a time.

use std::io;
use std::path::PathBuf;

use ringlog_budgets::turn::TurnTask;
use ringlog_ids::DirIndex;
use ringlog_partition::replica::PartitionProgress;
use ringlog_partition::slab::LogKey;
use ringlog_shard::JobQueue;
use ringlog_storage::ExpiredSegments;

use crate::context::{Context, LogStore};
use crate::message::JobCompletion;
use crate::message::event::ShardEvent;

/// The pause for each expired segment, milliseconds. Rolling and renaming take a few flushes, and
/// requests would wait for the disk and the core while thousands of segments expire together.
const PAUSE_MS: u64 = 5;
/// The longest pause after one log, milliseconds, so that a check keeps up with tiny segments.
const PAUSE_MS_MAX: u64 = 100;
/// The bytes that the disk scheduler charges for one step of a removal. They stand for the file
/// system's metadata writes.
const REMOVAL_COST_BYTES: u64 = 256 << 10;
/// The delay before a failed removal is tried again, milliseconds.
const RETRY_MS: i64 = 10_000;

/// Removals become urgent when they are late by a whole retention check interval, and by at least
/// this many milliseconds.
const OVERDUE_MS_MIN: i64 = 10_000;

/// The retention checks of one shard. Times are steady milliseconds.
#[derive(Debug, Default)]
pub struct RetentionChecks {
    next_check_ms: i64,
    /// The logs that the current check has not reached yet.
    unchecked: Vec<LogKey>,
    paused_until_ms: i64,
}

impl RetentionChecks {
    /// Schedules the first check.
    pub fn start(&mut self, cx: &Context<'_>) {
        self.schedule_check(cx, "log.initial.task.delay.ms");
    }

    fn schedule_check(&mut self, cx: &Context<'_>, delay_setting: &str) {
        let delay_ms = cx.shared.config.defaults.number(delay_setting);
        self.next_check_ms = cx.reactor.steady_ms().saturating_add(delay_ms);
    }

    /// When [`RetentionChecks::step`] has something to do.
    pub fn next_due_ms(&self, logs: &LogStore) -> i64 {
        let check =
            if self.unchecked.is_empty() { self.next_check_ms } else { self.paused_until_ms };
        logs.next_removal_ms().map_or(check, |removal| removal.min(check))
    }

    /// Once a turn: goes on with the check and with the removals.
    pub fn step(&mut self, cx: &mut Context<'_>) {
        let now_ms = cx.reactor.steady_ms();
        let mut hurries = DirIndex::all(cx.shared.dirs.open.len())
            .map(|dir| cx.logs.deleted_files(dir).take_hurry());
        if self.unchecked.is_empty() && (hurries.any(|it| it) || self.next_check_ms <= now_ms) {
            self.unchecked = cx.logs.keys().collect();
            self.schedule_check(cx, "log.retention.check.interval.ms");
        }
        while self.paused_until_ms <= now_ms
            && cx.turn.try_spend(TurnTask::Retention)
            && let Some(log_key) = self.unchecked.pop()
        {
            let pause_ms = (check_log(cx, log_key) * PAUSE_MS).min(PAUSE_MS_MAX);
            self.paused_until_ms = now_ms + pause_ms as i64;
        }
        for dir in DirIndex::all(cx.shared.dirs.open.len()) {
            let files = cx.logs.deleted_files(dir);
            if !files.is_removing()
                && let Some(paths) = files.take_due(now_ms)
            {
                self.remove(cx, dir, paths);
            }
        }
    }

    /// Takes the next step in removing `paths`. If removals are overdue or producers wait for
    /// space, whole files are removed at normal priority.
    fn remove(&mut self, cx: &mut Context<'_>, dir: DirIndex, mut paths: Vec<PathBuf>) {
        let interval_ms = cx.shared.config.defaults.number("log.retention.check.interval.ms");
        let late_ms =
            cx.logs.deleted_files(dir).next_due_ms().map(|due_ms| cx.reactor.steady_ms() - due_ms);
        let is_urgent = late_ms > Some(interval_ms.max(OVERDUE_MS_MIN))
            || cx.shared.dirs.open[dir].space.is_full();
        let data = cx.shared.dirs.open[dir].data.clone();
        let step = move || {
            while let Some(path) = paths.last() {
                let is_gone = if is_urgent {
                    data.remove(path).map(|()| true)
                } else {
                    data.remove_gradually(path)
                };
                match is_gone {
                    Ok(false) => break,
                    Err(error) if error.kind() != io::ErrorKind::NotFound => {
                        return JobCompletion::FilesRemoved(dir, paths, Err(error));
                    }
                    _ => paths.pop(),
                };
            }
            JobCompletion::FilesRemoved(dir, paths, Ok(()))
        };
        cx.logs.deleted_files(dir).set_removing(true);
        if is_urgent {
            cx.spawn(dir, JobQueue::Unordered, step)
        } else {
            cx.run_background(dir, REMOVAL_COST_BYTES, step)
        }
    }

    /// Queues the files that the log `log_key` has renamed to `.deleted`.
    pub fn after_commit(cx: &mut Context<'_>, log_key: LogKey) {
        let Some(replica) = cx.logs.get_mut(log_key) else { return };
        let log = &mut replica.partition_mut().log;
        let due_ms =
            cx.reactor.steady_ms().saturating_add(log.config().retention.file_delete_delay_ms);
        let paths = log.take_deleted_files();
        let dir = replica.dir();
        cx.logs.deleted_files(dir).schedule(paths, due_ms);
    }

    /// A step of a removal has ended; `paths` are still there.
    pub fn removed(
        &mut self,
        cx: &mut Context<'_>,
        dir: DirIndex,
        paths: Vec<PathBuf>,
        result: io::Result<()>,
    ) {
        cx.logs.deleted_files(dir).set_removing(false);
        let error = match result {
            Ok(()) if paths.is_empty() => return,
            Ok(()) => return self.remove(cx, dir, paths),
            Err(error) => error,
        };
        if cx.log_limiter.allow() {
            tracing::warn!(?paths, %error, "deleted files cannot be removed: retrying");
        }
        cx.logs.deleted_files(dir).schedule(paths, cx.reactor.steady_ms() + RETRY_MS);
    }
}

/// Applies retention to one log, and returns how many segments have expired.
fn check_log(cx: &mut Context<'_>, log_key: LogKey) -> u64 {
    let Some(replica) = cx.logs.live_mut(log_key) else {
        return 0;
    };
    let mut advanced = PartitionProgress::default();
    let expired = replica.partition_mut().apply_retention(cx.reactor.wall_time(), &mut advanced);
    let Some(ExpiredSegments { by_size, by_time, bytes }) = expired else { return 0 };
    let log = &replica.partition().log;
    let partition = log.dir().display();
    let log_start = log.log_start_offset();
    tracing::info!(%partition, by_size, by_time, bytes, log_start, "segments have expired");
    let total = &mut cx.counters.cleanup.expired;
    total.by_size += by_size;
    total.by_time += by_time;
    total.bytes += bytes;
    cx.emit(ShardEvent::Advanced(log_key, advanced));
    cx.logs.touch(log_key);
    by_size + by_time
}
