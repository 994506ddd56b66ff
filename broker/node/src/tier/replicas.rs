//! Runs the [`TieringState`] of each tiered replica of a shard: it sends their requests to the
//! bucket, and reads the parts of their uploads in the background.
//!
//! A replica can move to another shard while its jobs run. Each job ends on the shard that has
//! begun it, and counts against that shard's limits. Its result then follows the replica.
//!
//! Invariant: the requests in flight and the parts in memory are bounded, however many partitions
//! the shard has. No client's write waits for any of them.

use std::collections::VecDeque;
use std::path::Path;

use ringlog_config::random_uuid;
use ringlog_metadata::TopicPartition;
use ringlog_metrics::limiter::CommonProblem;
use ringlog_partition::replica::PartitionProgress;
use ringlog_partition::slab::LogKey;
use ringlog_partition::tier::bucket::{BucketError, BucketRequest, BucketResult};
use ringlog_partition::tier::replica::{
    ManifestReconciliation, TierContext, TierProblem, TierRequestPurpose, TierRequestTicket,
    TieringState,
};
use ringlog_partition::tier::settings::TierSettings;
use ringlog_partition::topics::PartitionLocation;
use ringlog_storage::{UploadError, UploadPiece};
use ringlog_store::{LogIdentity, LogSet, PoolMemory};
use rustc_hash::FxHashMap;

use crate::context::{Context, LogStore};
use crate::logs::gaps::must_fill;
use crate::message::event::ShardEvent;
use crate::message::{BusMessage, JobCompletion, TierJob};
use ringlog_budgets::turn::TurnTask;

/// No replica begins a task while the shard's replicas have this many requests in flight.
const REQUESTS_MAX: usize = 32;
/// The most deletions in flight, and the most checks. Each kind has a limit of its own, because a
/// shorter retention can cause hours of them, and the other work must go on meanwhile.
const BACKGROUND_REQUESTS_MAX: usize = 16;
/// How long a best-effort reconciliation waits for a silent bucket, in milliseconds.
const BEST_EFFORT_MS_MAX: i64 = 3000;
/// Failures are reported when they have lasted for this many milliseconds. Shorter ones are normal
/// during a change of leaders.
const STALLED_AFTER_MS: i64 = 5000;
/// The pause between two log lines about stalled replicas, in milliseconds.
const REMINDER_MS: i64 = 60_000;

/// The requests of one [`TierRequestPurpose`] that may be put off.
#[derive(Default)]
struct RequestQueue {
    in_flight: usize,
    waiting: VecDeque<(LogIdentity, TierRequestTicket, BucketRequest)>,
}

/// The tiered replicas of one shard.
#[derive(Default)]
pub struct TieredReplicas {
    /// The replicas that wait to be polled.
    due: VecDeque<LogKey>,
    /// The leaders that upload a segment, in the order in which they began.
    uploading: VecDeque<LogKey>,
    /// When each best-effort reconciliation began, in steady milliseconds.
    best_effort: FxHashMap<LogKey, i64>,
    /// When the bucket last answered one of those leaders. The others may only be queued behind it.
    last_response_ms: i64,
    /// How many requests the bucket had answered at the last tick, until its owner is known.
    early_responses: u64,
    knows_owner: bool,
    /// The requests in flight, apart from deletions and checks.
    requests: usize,
    deletions: RequestQueue,
    checks: RequestQueue,
    /// The parts that are being read or sent.
    parts: usize,
    /// When the log last said that replicas are stalled, if they still are.
    warned_ms: Option<i64>,
    /// The results for the partition that is changing its shard, until its owner is certain.
    held: Vec<(LogIdentity, TierJob)>,
}

/// The replicas whose work with the bucket keeps failing, each with the cause and its directory.
pub fn stalled_tiers<'a>(cx: &'a Context<'_>) -> impl Iterator<Item = (&'a TierProblem, &'a Path)> {
    cx.logs.reviewed_in(LogSet::Tiered).filter_map(|replica| {
        let partition = replica.partition();
        let (problem, since_ms) = partition.tier.as_ref()?.problem()?;
        let has_lasted = cx.reactor.steady_ms().saturating_sub(since_ms) >= STALLED_AFTER_MS;
        has_lasted.then(|| (problem, partition.log.dir()))
    })
}

/// The keys that readers have found missing or damaged, and the prefixes that the leaders'
/// listings have lacked.
pub fn damaged_objects(cx: &Context<'_>) -> Vec<String> {
    let replica = cx.logs.reviewed_in(LogSet::Tiered);
    let tiers = replica.filter_map(|replica| replica.partition().tier.as_ref());
    let missing = tiers.flat_map(|tier| tier.missing()).cloned();
    cx.downloads.damaged().map(String::from).chain(missing).collect()
}

fn tier_in(logs: &mut LogStore, log_key: LogKey) -> Option<&mut TieringState> {
    logs.live_mut(log_key)?.partition_mut().tier.as_deref_mut()
}

/// The address for the results of a replica's jobs. The replica must be in the table.
fn identity_of(cx: &mut Context<'_>, log_key: LogKey) -> LogIdentity {
    let replica = cx.logs.get_mut(log_key).expect("only an open log begins jobs");
    replica.identity((cx.metadata.shard, log_key))
}

/// Returns `None` until the broker knows that the bucket belongs to its cluster.
fn tier_context(cx: &Context<'_>) -> Option<TierContext> {
    Some(TierContext {
        generation: cx.shared.tier.generation()?,
        now_ms: cx.reactor.steady_ms(),
        wall_time: cx.reactor.wall_time(),
        metadata_offset: cx.metadata.image.applied.offset,
        interval_ms: TierSettings::of(cx.metadata.config_sources()).interval_ms,
        page_segments: cx.shared.config.tier.page_segments,
        random: u128::from_be_bytes(random_uuid().0) as u64,
    })
}

impl TieredReplicas {
    /// Once a second, queues all replicas for a poll.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        if cx.shared.config.tier.store.is_none() {
            return;
        }
        if self.due.is_empty() {
            self.due = cx.logs.in_set(LogSet::Tiered).into();
        }
        let now_ms = cx.reactor.steady_ms();
        self.follow_check_of_owner(cx);
        self.best_effort.retain(|&log_key, since_ms| {
            let is_waiting = tier_in(cx.logs, log_key)
                .is_some_and(|tier| *tier.reconciliation() == ManifestReconciliation::BestEffort);
            if is_waiting && now_ms - self.last_response_ms.max(*since_ms) >= BEST_EFFORT_MS_MAX {
                finish_reconciliation(cx, log_key);
            }
            is_waiting
        });
        self.log_stalls(cx);
    }

    /// No leader asks the bucket before the broker has checked its owner, which takes several
    /// requests. So the answers to those requests count for the waiting leaders too.
    fn follow_check_of_owner(&mut self, cx: &Context<'_>) {
        if self.knows_owner {
            return;
        }
        self.knows_owner = cx.shared.tier.generation().is_some();
        let responses = cx.shared.tier.traffic.metrics().requests.iter().sum();
        let goes_well = cx.shared.status.lock().bucket.iter().all(|it| it.problem.is_none());
        let answers_before = std::mem::replace(&mut self.early_responses, responses);
        if answers_before < responses && goes_well {
            self.last_response_ms = cx.reactor.steady_ms();
        }
    }

    fn log_stalls(&mut self, cx: &Context<'_>) {
        let mut stalled = stalled_tiers(cx);
        let now_ms = cx.reactor.steady_ms();
        match stalled.next() {
            Some(_) if self.warned_ms.is_some_and(|at_ms| now_ms - at_ms < REMINDER_MS) => {}
            Some(_) if !cx.reports(CommonProblem::StalledTier) => {}
            Some((problem, dir)) => {
                let partition = dir.display();
                let others = stalled.count();
                tracing::warn!(%partition, others, "tiered storage is stalled. {problem}");
                self.warned_ms = Some(now_ms);
            }
            None if self.warned_ms.take().is_some() => tracing::info!("tiered storage works again"),
            None => {}
        }
    }

    /// A replica has got a role in the metadata. Clients may be waiting for its claim.
    pub fn role_applied(&mut self, cx: &mut Context<'_>, log_key: LogKey) {
        let now_ms = cx.reactor.steady_ms();
        let Some(tier) = tier_in(cx.logs, log_key).filter(|tier| tier.is_new()) else { return };
        match tier.reconciliation() {
            ManifestReconciliation::Done => return self.due.push_back(log_key),
            ManifestReconciliation::BestEffort => {
                _ = self.best_effort.entry(log_key).or_insert(now_ms)
            }
            ManifestReconciliation::Required | ManifestReconciliation::Finishing(_) => {}
        }
        self.due.push_front(log_key);
    }

    /// Whether [`TieredReplicas::step`] has replicas to poll.
    pub fn has_work(&self) -> bool {
        !self.due.is_empty() && self.requests < REQUESTS_MAX
    }

    /// Once a turn, polls some of the queued replicas, and reads the next parts of the uploads.
    pub fn step(&mut self, cx: &mut Context<'_>) {
        if self.has_work() {
            let Some(mut context) = tier_context(cx) else { return self.due.clear() };
            while cx.turn.try_spend(TurnTask::TierPolls) {
                let Some(log_key) = self.due.pop_front() else { break };
                context.random = context.random.wrapping_add(1);
                self.run(cx, &context, log_key, None);
                if self.requests >= REQUESTS_MAX {
                    break;
                }
            }
        }
        if !self.uploading.is_empty() {
            self.read_parts(cx);
        }
    }

    fn run(
        &mut self,
        cx: &mut Context<'_>,
        context: &TierContext,
        log_key: LogKey,
        response: Option<(TierRequestTicket, BucketResult)>,
    ) {
        let Some(tier) = tier_in(cx.logs, log_key) else { return };
        let was_uploading = tier.is_uploading();
        let was_whole = tier.missing().is_empty();
        let Some(partition) = cx.logs.get_mut(log_key).map(|it| it.partition_mut()) else { return };
        let marks = |log: &ringlog_storage::Log<_>| {
            (log.log_start_offset(), log.local_start_offset(), log.segments_count())
        };
        let before = marks(&partition.log);
        let has_response = response.is_some();
        let mut advanced = PartitionProgress::default();
        let requests = partition.run_tier(context, response, &mut advanced);
        if has_response || marks(&partition.log) != before {
            cx.emit(ShardEvent::Advanced(log_key, advanced));
            cx.logs.touch(log_key);
        }
        let log = identity_of(cx, log_key);
        for (ticket, request) in requests {
            self.send(cx, log, ticket, request, 0);
        }
        let Some(tier) = tier_in(cx.logs, log_key) else { return };
        if tier.is_uploading() && !was_uploading && !self.uploading.contains(&log_key) {
            self.uploading.push_back(log_key);
        }
        let newly_missing = tier.missing().first().filter(|_| was_whole).cloned();
        if matches!(tier.reconciliation(), ManifestReconciliation::Finishing(_)) {
            finish_reconciliation(cx, log_key);
        }
        if let Some(object) = newly_missing
            && cx.log_limiter.allow()
        {
            tracing::error!(
                object,
                "an object has vanished from the bucket; check the bucket's lifecycle rules"
            );
        }
    }

    fn send(
        &mut self,
        cx: &mut Context<'_>,
        log: LogIdentity,
        ticket: TierRequestTicket,
        request: BucketRequest,
        part_bytes: usize,
    ) {
        match self.queue_for(ticket) {
            None => self.requests += 1,
            Some(queue) if queue.in_flight < BACKGROUND_REQUESTS_MAX => queue.in_flight += 1,
            Some(queue) => return queue.waiting.push_back((log, ticket, request)),
        }
        cx.ask_bucket(request, move |response| {
            JobCompletion::Tier(log, TierJob::Answered { ticket, part_bytes, response })
        });
    }

    fn queue_for(&mut self, ticket: TierRequestTicket) -> Option<&mut RequestQueue> {
        match ticket.purpose {
            TierRequestPurpose::Task => None,
            TierRequestPurpose::Deletion => Some(&mut self.deletions),
            TierRequestPurpose::Check => Some(&mut self.checks),
        }
    }

    fn end_request(&mut self, cx: &mut Context<'_>, ticket: TierRequestTicket) {
        let Some(queue) = self.queue_for(ticket) else {
            self.requests -= 1;
            return;
        };
        queue.in_flight -= 1;
        // A broker that has lost the bucket to a restore never gets it back.
        let may_send = cx.shared.tier.generation().is_some() && !cx.metadata.stopping;
        if may_send && let Some((log, ticket, request)) = queue.waiting.pop_front() {
            self.send(cx, log, ticket, request, 0);
        }
    }

    /// The memory of the parts that are being uploaded.
    pub fn upload_bytes(&self, cx: &Context<'_>) -> usize {
        if self.parts == 0 { 0 } else { self.parts * cx.shared.config.upload_parts().0 }
    }

    /// Lets the oldest uploads read their next parts, as far as memory and the throttle allow.
    fn read_parts(&mut self, cx: &mut Context<'_>) {
        let (part_bytes, parts_max) = cx.shared.config.upload_parts();
        let mut at = 0;
        while self.parts < parts_max
            && let Some(&log_key) = self.uploading.get(at)
        {
            let Some(tier) = tier_in(cx.logs, log_key).filter(|tier| tier.is_uploading()) else {
                self.uploading.remove(at);
                continue;
            };
            at += 1;
            if !tier.has_part_to_read() {
                continue;
            }
            let rate = TierSettings::of(cx.metadata.config_sources()).upload_rate;
            let throttle = &cx.shared.tier.upload_throttle;
            let now_ms = cx.reactor.steady_ms();
            if rate.is_some_and(|rate| throttle.is_exceeded(now_ms, rate)) {
                return;
            }
            let Some((ticket, mut upload)) =
                tier_in(cx.logs, log_key).and_then(TieringState::take_upload)
            else {
                continue;
            };
            // The throttle forgives a debt after a few seconds, so a low rate needs small parts.
            let part_bytes = rate.map_or(part_bytes, |it| part_bytes.min(it.max(4096) as usize));
            let mut disk = cx.log_dir(log_key).blocking();
            let log = identity_of(cx, log_key);
            self.parts += 1;
            cx.run_background(cx.logs.dir_of(log_key), part_bytes as u64, move || {
                let piece = upload.step(&mut disk, part_bytes);
                JobCompletion::Tier(log, TierJob::Read { ticket, upload, piece })
            });
        }
    }

    /// A request or a read that this shard has begun has ended. Its replica may be gone.
    pub fn job_done(&mut self, cx: &mut Context<'_>, log: LogIdentity, job: TierJob) {
        match &job {
            TierJob::Answered { ticket, part_bytes, response } => {
                self.end_request(cx, *ticket);
                self.parts -= usize::from(*part_bytes > 0);
                match response {
                    Ok(_) => cx.counters.tier.uploaded_bytes += *part_bytes as u64,
                    Err(BucketError::Failed(_)) => cx.counters.tier.errors += 1,
                    Err(BucketError::NotFound | BucketError::ConditionFailed) => {}
                }
            }
            TierJob::Read { piece, .. } => {
                self.parts -= 1;
                cx.counters.tier.errors += u64::from(piece.is_err());
            }
        }
        self.deliver(cx, log, job);
    }

    /// Gives the result of a job to its replica, on this shard or on another one. A lost result
    /// would leave the replica waiting for ever.
    pub fn deliver(&mut self, cx: &mut Context<'_>, log: LogIdentity, job: TierJob) {
        if cx.metadata.moving == Some(log.partition) {
            return self.held.push((log, job));
        }
        let TopicPartition { topic, index } = log.partition;
        if let Some(PartitionLocation::Leader(log_key) | PartitionLocation::Follower(log_key)) =
            cx.metadata.location(log.partition)
        {
            // A log that has been opened again knows nothing of its earlier jobs.
            if cx.logs.get(log_key).is_some_and(|open| open.has_identity(log)) {
                self.take_result(cx, log_key, job);
            }
        } else if let Some(owner) = cx.shared.cluster.placement.shard_of(topic, index)
            && owner != cx.metadata.shard
        {
            cx.post(owner, BusMessage::TierJobEnded(log, Box::new(job)));
        }
    }

    /// A handover has ended, so the results that it has held up can go to the partition's owner.
    pub fn resume_held(&mut self, cx: &mut Context<'_>) {
        for (log, job) in std::mem::take(&mut self.held) {
            self.deliver(cx, log, job);
        }
    }

    /// A log has come from another shard. If it is uploading a segment, it goes on with that.
    pub fn adopt(&mut self, logs: &mut LogStore, log_key: LogKey) {
        if tier_in(logs, log_key).is_some_and(|tier| tier.is_uploading()) {
            self.uploading.push_back(log_key);
        }
    }

    fn take_result(&mut self, cx: &mut Context<'_>, log_key: LogKey, job: TierJob) {
        let Some(context) = tier_context(cx).filter(|_| !cx.metadata.stopping) else { return };
        let (ticket, upload, piece) = match job {
            TierJob::Answered { ticket, response, .. } => {
                if self.best_effort.contains_key(&log_key)
                    && !matches!(response, Err(BucketError::Failed(_)))
                {
                    self.last_response_ms = context.now_ms;
                }
                return self.run(cx, &context, log_key, Some((ticket, response)));
            }
            TierJob::Read { ticket, upload, piece } => (ticket, upload, piece),
        };
        let part_bytes = if let Ok(UploadPiece::Part(_, bytes)) = &piece { bytes.len() } else { 0 };
        if let Some(rate) = TierSettings::of(cx.metadata.config_sources()).upload_rate {
            cx.shared.tier.upload_throttle.record(context.now_ms, part_bytes, rate);
        }
        let needs_repair = match &piece {
            Err(UploadError::Gap(gap)) => must_fill(cx, log_key, gap.clone()),
            other => matches!(other, Err(UploadError::Damaged(_))),
        };
        if needs_repair {
            cx.emit(ShardEvent::Verify(log_key));
        }
        let log = identity_of(cx, log_key);
        let Some(tier) = tier_in(cx.logs, log_key) else { return };
        for request in tier.stepped(&context, ticket, upload, piece) {
            self.parts += usize::from(part_bytes > 0);
            self.send(cx, log, ticket, request, part_bytes);
        }
    }
}

/// Lets the leader in `log_key` serve. If it lacks the memory for its markers, the next poll tries
/// again.
fn finish_reconciliation(cx: &mut Context<'_>, log_key: LogKey) {
    cx.store().reclaim_for_records(0);
    let wall_time = cx.reactor.wall_time();
    let Some(replica) = cx.logs.get_mut(log_key) else { return };
    if replica
        .partition_mut()
        .finish_reconciliation(wall_time, &mut PoolMemory(cx.reactor.pool()))
        .is_ok()
    {
        let topic_partition = replica.topic_partition();
        cx.emit(ShardEvent::Reconciled(topic_partition));
    }
    cx.logs.touch(log_key);
}
