//! Runs log compaction on a shard: one round at a time, the dirtiest log first.
//!
//! The steps of a round are background jobs, so the shard itself neither reads nor hashes records.
//! A swap runs on the shard's ordered helper thread, like every read that opens a file by name. So
//! such a read either opens the old file, or completes after the log has declared its plan stale.
//!
//! Steps yield to clients: they wait in the disk scheduler, and pause while the shard writes. The
//! steps that [`CleanerPace`] calls urgent do neither, but keep their low CPU priority.
//!
//! Invariant: a log is not removed, reopened or closed during its round. The round is cancelled
//! after the step in flight.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use ringlog_api::MetadataCache;
use ringlog_config::random_uuid;
use ringlog_dirs::blocking::BlockingDisk;
use ringlog_dirs::space::DiskSpace;
use ringlog_ids::ShardId;
use ringlog_metadata::TopicPartition;
use ringlog_metadata::rules::CleanerSettings;
use ringlog_partition::slab::LogKey;
use ringlog_shard::JobQueue;
use ringlog_storage::cleaner::{CleanError, Cleaner, CleanerBacklog, CleanerPace, CleanerProgress};
use ringlog_storage::cleaner::{CleanerTraffic, STEP_READ_BYTES_MAX, SegmentSwap};
use ringlog_storage::{DiskError, DiskErrorKind};
use ringlog_store::{LocalReplica, LogSet};
use rustc_hash::FxHashMap;

use crate::context::{Context, LogStore};
use crate::message::event::ShardEvent;
use crate::message::{BusMessage, CleanerJob, JobCompletion};
use ringlog_budgets::account::{MemoryCategory, MemoryCharge};

/// How often a pending swap checks whether its log has been flushed. This is about the duration of
/// one flush.
const FLUSH_POLL: Duration = Duration::from_millis(10);
/// How often a round that lacks disk space checks whether removing deleted files has freed some.
const SPACE_POLL: Duration = Duration::from_millis(250);
/// The longest pause after a step, so that a tiny rate limit can be corrected at run time.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The compaction of one shard's logs.
#[derive(Default)]
pub struct LogCleaner {
    round: Option<CleaningRound>,
    /// When the cleaner last looked for a log to compact, in steady-clock milliseconds.
    idle_since_ms: Option<i64>,
    /// Logs with a corrupt file. They are skipped until they are repaired or opened again.
    uncleanable: BTreeSet<LogKey>,
    /// Logs whose last round failed with a disk error, with the time of the failure in steady-clock
    /// milliseconds. Such a log is skipped for `log.cleaner.backoff.ms`. It is also never retried
    /// directly after a failed round, because failing logs could otherwise starve the healthy ones.
    postponed: FxHashMap<LogKey, i64>,
    /// The sizes of the compacted logs at the last tick, less what swaps have removed since, bytes.
    sizes: BTreeMap<LogKey, u64>,
    /// The value of `log.cleaner.dedupe.buffer.size` about which the shard has warned.
    reported_map_size: Option<String>,
}

struct CleaningRound {
    log_key: LogKey,
    began: Instant,
    traffic: CleanerTraffic,
    /// The cleaner and its pending swap, if any. This is `None` while a job is running with them.
    paused: Option<(Box<Cleaner>, Option<SegmentSwap>)>,
    /// When the next job may begin; while one runs, when it began.
    resumes_at: Instant,
    /// The memory that the cleaner had before its last job.
    memory: MemoryCharge,
    /// A round that directly follows this one takes it over.
    pace: CleanerPace,
}

impl LogCleaner {
    /// Looks for work, if `log.cleaner.backoff.ms` has passed. Call it once a second.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        self.uncleanable.retain(|log_key| is_compacted(cx, *log_key));
        cx.counters.cleanup.uncleanable = self.uncleanable.len() as u64;
        self.check_pace(cx);
        let now_ms = cx.reactor.steady_ms();
        let idle_ms = now_ms - *self.idle_since_ms.get_or_insert(now_ms);

        self.postponed.retain(|log_key, _| is_compacted(cx, *log_key));
        if self.round.is_none() && idle_ms >= settings(cx).backoff_ms {
            self.begin_round(cx, true, None);
        }
    }

    /// Lets a log be compacted again, because its damage was repaired.
    pub fn repaired(&mut self, log_key: LogKey) {
        self.uncleanable.remove(&log_key);
    }

    /// What an operator must know if compaction does not keep up.
    pub fn warning(&self, cx: &Context<'_>) -> Option<String> {
        self.round.as_ref().filter(|round| round.pace.is_falling_behind())?;
        let dirtiest =
            self.cleanable_logs(cx.logs).max_by_key(|it| it.partition().log.dirty_bytes())?;
        Some(format!(
            "Compaction falls behind on shard {}: {} MiB are not compacted, with the largest part \
             in {}. Check the load on the disk, log.cleaner.io.max.bytes.per.second and \
             log.cleaner.dedupe.buffer.size, or spread the writes over more shards and disks.",
            cx.metadata.shard.index(),
            self.backlog(cx).bytes >> 20,
            dirtiest.partition().log.dir().display(),
        ))
    }

    /// The logs that were compacted at the last tick, except for the corrupt ones.
    fn cleanable_logs<'a>(&self, logs: &'a LogStore) -> impl Iterator<Item = &'a LocalReplica> {
        let log_keys = self.sizes.keys().filter(|&log_key| !self.uncleanable.contains(log_key));
        log_keys.filter_map(|log_key| logs.get(*log_key))
    }

    fn backlog(&self, cx: &Context<'_>) -> CleanerBacklog {
        let bytes = self.cleanable_logs(cx.logs).map(|it| it.partition().log.dirty_bytes()).sum();
        CleanerBacklog { at_ms: cx.reactor.steady_ms(), bytes }
    }

    fn check_pace(&mut self, cx: &mut Context<'_>) {
        let appended_bytes = self.measure_growth(cx);
        let backlog = self.backlog(cx);
        if let Some(round) = &mut self.round {
            round.pace.tick(backlog, appended_bytes);
        }
        let warning = self.warning(cx);
        let counters = &mut cx.counters.cleanup;
        if let Some(warning) = warning.as_ref().filter(|_| !counters.is_falling_behind) {
            tracing::warn!("{warning}");
        }
        counters.is_falling_behind = warning.is_some();
        counters.dirty_bytes = backlog.bytes;
    }

    /// Returns the bytes that were appended to the compacted logs since the last call.
    fn measure_growth(&mut self, cx: &mut Context<'_>) -> u64 {
        let compacted = cx.logs.in_set(LogSet::Compacted).into_iter();
        let size = |log_key| Some((log_key, cx.logs.get(log_key)?.partition().log.size_bytes()));
        let sizes =
            compacted.filter(|&log_key| is_compacted(cx, log_key)).filter_map(size).collect();
        let before = std::mem::replace(&mut self.sizes, sizes);
        let grown = |(log_key, bytes): (&LogKey, &u64)| bytes.checked_sub(*before.get(log_key)?);
        self.sizes.iter().filter_map(grown).sum()
    }

    /// When [`LogCleaner::resume`] has something to do.
    pub fn deadline(&self, cx: &Context<'_>) -> Option<Instant> {
        let round = self.round.as_ref().filter(|round| round.paused.is_some())?;
        Some(if is_compacted(cx, round.log_key) { round.resumes_at } else { cx.reactor.now() })
    }

    fn begin_round(&mut self, cx: &mut Context<'_>, may_retry: bool, pace: Option<CleanerPace>) {
        self.idle_since_ms = Some(cx.reactor.steady_ms());
        let wall_time = cx.reactor.wall_time();
        let retried_ms =
            if may_retry { cx.reactor.steady_ms() - settings(cx).backoff_ms } else { i64::MIN };
        let is_skipped = |log_key| {
            self.uncleanable.contains(&log_key)
                || self.postponed.get(&log_key).is_some_and(|failed_ms| *failed_ms > retried_ms)
        };
        let compacted = cx.logs.in_set(LogSet::Compacted).into_iter();
        let candidates =
            compacted.filter(|&log_key| is_compacted(cx, log_key) && !is_skipped(log_key));
        let due = candidates.filter_map(|log_key| {
            let partition = cx.logs.get(log_key)?.partition();
            Some((log_key, partition.log.needs_cleaning(wall_time, partition.high_watermark())?))
        });
        // Logs that are retried go first, starting with the oldest failure.
        let turn = |log_key| self.postponed.get(&log_key).map(Reverse);
        let dirtiest = due.max_by(|left, right| {
            turn(left.0).cmp(&turn(right.0)).then(left.1.total_cmp(&right.1))
        });
        cx.counters.cleanup.dirty_percent = dirtiest.map_or(0, |(_, ratio)| (ratio * 100.0) as u64);
        if !settings(cx).is_enabled {
            return;
        }
        let Some((log_key, _)) = dirtiest else { return };
        let replica = cx.logs.get_mut(log_key).expect("it was just found");
        let topic_partition = replica.topic_partition();
        let partition = replica.partition_mut();
        let plan = partition.log.begin_cleaning(wall_time, partition.high_watermark());
        let mut plan = plan.expect("a round is due");
        if !is_fully_replicated(cx.metadata, topic_partition) {
            plan.keep_tombstones();
            cx.counters.cleanup.rounds_keeping_tombstones += 1;
        }
        let partition = cx.logs.get_mut(log_key).expect("it was just found").partition_mut();
        partition.purged_below = partition.purged_below.max(plan.purges_below());
        cx.shared.cleaning_shards.fetch_add(1, Relaxed);
        let mut limits = settings(cx).limits;
        // If the keys do not fit, compaction needs more rounds. The other half is for batches.
        limits.map_bytes = limits.map_bytes.min(cx.account.limit(MemoryCategory::Background) / 2);
        let cleaner = Cleaner::new(plan, limits, &random_uuid().0);
        self.report_smaller_map(cx, limits.map_bytes);
        let now = cx.reactor.now();
        let paused = Some((Box::new(cleaner), None));
        let traffic = CleanerTraffic::default();
        let memory = cx.account.charge(MemoryCategory::Background, 0);
        let backlog = self.backlog(cx);
        let mut pace = pace.unwrap_or_else(|| CleanerPace::new(backlog));
        pace.begin_round(backlog);
        self.round = Some(CleaningRound {
            log_key,
            began: now,
            traffic,
            paused,
            resumes_at: now,
            memory,
            pace,
        });
        self.resume(cx);
    }

    /// Warns once if the memory allows only `map_bytes`, although the operator has asked for more.
    fn report_smaller_map(&mut self, cx: &Context<'_>, map_bytes: usize) {
        const NAME: &str = "log.cleaner.dedupe.buffer.size";
        let wanted_bytes = settings(cx).limits.map_bytes;
        if let Some(value) = cx.metadata.config_sources().broker_value(NAME)
            && map_bytes < wanted_bytes
            && self.reported_map_size.replace(value.into()).as_deref() != Some(value)
        {
            let line = format!("--memory limits {NAME}, so compaction may need more rounds");
            tracing::warn!(map_bytes, wanted_bytes, "{line}");
        }
    }

    /// Starts the round's next job, if it is due.
    pub fn resume(&mut self, cx: &mut Context<'_>) {
        let Some(round) = &mut self.round else { return };
        let now = cx.reactor.now();
        let is_cancelled = !is_compacted(cx, round.log_key);
        let is_due = is_cancelled || round.resumes_at <= now;
        let Some((mut cleaner, swap)) = round.paused.take_if(|_| is_due) else { return };
        round.resumes_at = now;
        round.memory.set(cleaner.map_bytes());
        cleaner.set_urgent(round.pace.is_urgent());
        let dir = cx.logs.dir_of(round.log_key);
        let log_dir = cx.log_dir(round.log_key);
        let mut disk = log_dir.blocking();
        let space = Arc::clone(&log_dir.space);
        let may_wait = cx.logs.deleted_files(dir).hold_space();
        let step =
            move |cleaner, disk| JobCompletion::Cleaner(step(cleaner, disk, &space, may_wait));
        let log = &mut cx
            .logs
            .get_mut(round.log_key)
            .expect("it stays for its round")
            .partition_mut()
            .log;
        match swap {
            _ if is_cancelled => cx.spawn(dir, JobQueue::Unordered, move || {
                // Files that cannot be removed now are removed by the next round or when the log is
                // opened.
                let _ = cleaner.remove_unfinished(&mut disk);
                JobCompletion::Cleaner(CleanerJob::Ended(Ok(None)))
            }),
            Some(swap) if log.begin_swap(&swap) => cx.spawn(dir, JobQueue::Ordered, move || {
                let deleted = swap.run(&mut disk);
                JobCompletion::Cleaner(CleanerJob::Swapped(cleaner, swap, deleted))
            }),
            Some(swap) => {
                round.paused = Some((cleaner, Some(swap)));
                round.resumes_at = now + FLUSH_POLL;
                cx.logs.touch(round.log_key);
            }
            None if cleaner.is_segment_complete() => {
                cx.spawn(dir, JobQueue::Ordered, move || step(cleaner, disk))
            }
            None if round.pace.is_urgent() => {
                cx.spawn(dir, JobQueue::Background, move || step(cleaner, disk))
            }
            None => {
                let bytes = settings(cx).limits.step_bytes.min(STEP_READ_BYTES_MAX) as u64;
                cx.run_background(dir, bytes, move || step(cleaner, disk));
            }
        }
    }

    /// A job of the round has ended.
    pub fn job_done(&mut self, cx: &mut Context<'_>, job: CleanerJob) {
        let round = self.round.as_mut().expect("a job belongs to a round");
        let dir = cx.logs.dir_of(round.log_key);
        match job {
            CleanerJob::Stepped(cleaner, CleanerTraffic { read, written }, swap) => {
                for total in [&mut round.traffic, &mut cx.counters.cleanup.traffic] {
                    total.read += read;
                    total.written += written;
                }
                round.pace.note_traffic(read + written);
                let now = cx.reactor.now();
                let pause = if round.pace.is_urgent() {
                    Duration::ZERO
                } else {
                    cx.logs.cpu_pause(dir, now, now - round.resumes_at)
                };
                let seconds = (read + written) as f64 / settings(cx).bytes_per_second;
                let throttle = Duration::from_secs_f64(seconds.min(PAUSE_MAX.as_secs_f64()));
                round.resumes_at = (round.resumes_at + throttle).max(now + pause);
                round.paused = Some((cleaner, swap));
            }
            CleanerJob::NoSpace(cleaner) => {
                cx.logs.deleted_files(dir).hurry();
                round.resumes_at = cx.reactor.now() + SPACE_POLL;
                round.paused = Some((cleaner, None));
            }
            CleanerJob::Swapped(cleaner, swap, deleted) => {
                if let Err(error) = finish_swap(cx.logs, round.log_key, &swap, deleted) {
                    return self.end_round(cx, Err(error.into()));
                }
                if let Some(size) = self.sizes.get_mut(&round.log_key) {
                    *size = size.saturating_sub(swap.removed_bytes());
                }
                round.paused = Some((cleaner, None));
            }
            CleanerJob::Ended(result) => return self.end_round(cx, result),
        }
        self.resume(cx);
    }

    fn end_round(&mut self, cx: &mut Context<'_>, result: Result<Option<i64>, CleanError>) {
        let CleaningRound { log_key, began, traffic, pace, .. } =
            self.round.take().expect("a round ends once");
        cx.shared.cleaning_shards.fetch_sub(1, Relaxed);
        let replica = cx.logs.get_mut(log_key).expect("it stays for its round");
        let log = &mut replica.partition_mut().log;
        log.end_cleaning(result.as_ref().ok().copied().flatten());
        let partition = log.dir().display();
        cx.counters.cleanup.rounds_failed += u64::from(result.is_err());
        let may_retry = result.is_ok();
        self.postponed.remove(&log_key);
        match result {
            Ok(None) => {}
            Ok(Some(offset)) => {
                cx.counters.cleanup.rounds += 1;
                let CleanerTraffic { read, written } = traffic;
                let took = cx.reactor.now() - began;
                tracing::debug!(%partition, offset, read, written, ?took, "compacted");
                let offsets = replica.report_offsets();
                cx.post(ShardId::FIRST, BusMessage::RecoveryPoints(vec![offsets]));
            }
            Err(CleanError::Disk(error)) => {
                self.postponed.insert(log_key, cx.reactor.steady_ms());
                if cx.log_limiter.allow() {
                    tracing::warn!(%partition, %error, "compaction failed and will be retried");
                }
            }
            Err(error) => {
                self.uncleanable.insert(log_key);
                tracing::error!(
                    %partition,
                    %error,
                    "compaction failed: this partition is not compacted again until it is \
                     repaired from another replica, or the broker restarts"
                );
                cx.emit(ShardEvent::Verify(log_key));
            }
        }
        cx.logs.touch(log_key);
        self.begin_round(cx, may_retry, Some(pace));
    }
}

fn settings(cx: &Context<'_>) -> CleanerSettings {
    CleanerSettings::of(
        cx.metadata.config_sources(),
        cx.shared.cleaning_shards.load(Relaxed).max(1),
    )
}

/// Whether every assigned replica is in sync, and so has all records below the high watermark. Only
/// then may tombstones and markers go: a replica that never got them would keep the deleted or
/// aborted records, and serve them when it leads.
fn is_fully_replicated(metadata: &MetadataCache, topic_partition: TopicPartition) -> bool {
    let partition = metadata.image.partition(topic_partition.topic, topic_partition.index);
    partition.is_some_and(|it| it.replicas.iter().all(|replica| it.isr.contains(replica)))
}

/// Whether the log `log_key` is in service and its policy is to compact.
fn is_compacted(cx: &Context<'_>, log_key: LogKey) -> bool {
    cx.logs.get(log_key).is_some_and(|replica| {
        let log = &replica.partition().log;
        log.config().cleanup.compact
            && !log.is_failed()
            && !replica.state().is_removing()
            && !replica.state().is_switching()
            && !cx.log_dir(log_key).is_down()
            && replica.partition().requested_truncation().is_none()
            && !cx.metadata.stopping
    })
}

/// Runs on a helper thread, which also frees the cleaner's memory at the end. Without disk space
/// the round is abandoned, unless it `may_wait` for deleted files, such as those it has replaced.
fn step(
    mut cleaner: Box<Cleaner>,
    mut disk: BlockingDisk,
    space: &DiskSpace,
    may_wait: bool,
) -> CleanerJob {
    if may_wait && !space.has_space_for_cleaner() {
        return CleanerJob::NoSpace(cleaner);
    }
    let mut progress = cleaner.step(&mut disk);
    let traffic = cleaner.take_traffic();
    let will_grow = traffic.written > 0 && !cleaner.is_segment_complete();
    if will_grow && !may_wait && !space.has_space_for_cleaner() {
        progress = Err(DiskError::new(DiskErrorKind::NoSpace).into());
    }
    match progress {
        Ok(CleanerProgress::More) => CleanerJob::Stepped(cleaner, traffic, None),
        Ok(CleanerProgress::Swap(swap)) => CleanerJob::Stepped(cleaner, traffic, Some(swap)),
        Ok(CleanerProgress::Done(offset)) => CleanerJob::Ended(Ok(Some(offset))),
        Err(error) => {
            // The first error is the one to report.
            let _ = cleaner.remove_unfinished(&mut disk);
            CleanerJob::Ended(Err(error))
        }
    }
}

fn finish_swap(
    logs: &mut LogStore,
    log_key: LogKey,
    swap: &SegmentSwap,
    deleted: Result<Vec<PathBuf>, DiskError>,
) -> Result<(), DiskError> {
    let log = &mut logs.get_mut(log_key).expect("it stays for its round").partition_mut().log;
    let result = log.finish_swap(swap, deleted);
    logs.close_readers(log_key);
    logs.touch(log_key);
    result
}
