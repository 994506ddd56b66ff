//! Repairs damaged segments with batches from other replicas.
//!
//! When a read or a compaction finds damage, the shard checks the segment around that place
//! ([`SegmentCheck`]), fetches the damaged offsets from the other replicas, and overwrites the
//! damaged bytes. It then checks the whole log in the background, and asks the other replicas to
//! check theirs. The replica keeps its role meanwhile, and its readers wait.
//!
//! A gap between two segments that compaction does not explain is [refilled](GapRefill)
//! in the same way. Readers skip it only when all other replicas have said that they lack it too.
//!
//! The other replicas are asked with a consumer's Fetch request. So they send only committed
//! records, and they may be Apache brokers.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use ringlog_metadata::TopicPartition;
use ringlog_net::link::{LinkDestination, OutgoingLink};
use ringlog_partition::slab::LogKey;
use ringlog_shard::{CloseReason, ConnId, JobQueue};
use ringlog_storage::{
    CHECK_STEP_BYTES, DiskError, GapRefill, Log, SegmentCheck, SegmentCheckResult,
};
use ringlog_store::LogMemory;
use ringlog_wire::api::fetch::{self, FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use ringlog_wire::link::{self, FollowerReport, ReportEntry, StreamAction};

use crate::context::Context;
use crate::logs::gaps::{give_up, other_replicas};
use crate::message::event::ShardEvent;
use crate::message::{JobCompletion, RepairJob};

/// For how many milliseconds readers wait for a repair. After that they get CORRUPT_MESSAGE.
const READERS_WAIT_MS: i64 = 30_000;
/// How many milliseconds pass before a failed repair is tried again.
const RETRY_MS: i64 = 5000;
/// How long another replica may take to answer.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// After this many attempts (about a second), a broker whose name does not resolve is skipped.
const LOOKUPS_MAX: u32 = 8;
/// How many bytes of batches are fetched for one repair. Longer damage cannot be repaired.
const COPY_BYTES_MAX: i32 = 1 << 20;
/// How often a repair looks whether its connection is ready, or its segment is sealed.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Damage in one log that is not repaired yet.
struct LogDamage {
    offset: i64,
    /// When it was found, in steady-clock milliseconds.
    since_ms: i64,
    /// When to look at it again. It is `None` while a task for it is waiting or running.
    retry_ms: Option<i64>,
    /// Whether a reader or a check has met it since the last retry. If not, it is forgotten.
    is_confirmed: bool,
    /// Whether a repair has failed.
    has_failed: bool,
    /// Whether the other replicas still have to be asked to check their logs.
    must_warn: bool,
}

/// The check of one log.
struct RepairTask {
    log_key: LogKey,
    /// The offset that a reader waits for. It is `None` if the whole log is checked.
    wanted: Option<i64>,
    /// Whether the other replicas are asked to check their logs if damage is found.
    warns_others: bool,
    check: SegmentCheck,
    /// The offset that this task has patched last.
    patched: Option<i64>,
}

/// The batches that another replica has sent.
struct FetchedBatches {
    broker: i32,
    batches: Vec<u8>,
    /// The producer id and the first offset of their aborted transactions, if they are for a gap.
    aborted: Vec<(i64, i64)>,
}

enum RepairStage {
    /// A helper thread is checking or patching.
    Job,
    /// The replicas in `brokers` are asked for their batches, the last one first.
    Fetching { brokers: Vec<i32>, copies: Vec<FetchedBatches> },
    /// The patch waits until its segment is sealed and no compaction runs.
    Sealing { copies: Vec<FetchedBatches> },
}

/// The repairs of one shard. It runs one task at a time.
#[derive(Default)]
pub struct LogRepairs {
    damaged: BTreeMap<LogKey, LogDamage>,
    /// A log has at most one task for a reader, and one for the whole log.
    waiting: VecDeque<RepairTask>,
    running: Option<(RepairTask, RepairStage)>,
    /// The connection to the replica that is being asked. It is made when first needed.
    link: Option<OutgoingLink>,
    /// How often a connection could not begin since the last request.
    lookups: u32,
}

/// The log `log_key`, if it is in service and its partition has other replicas.
fn repairable<'a>(cx: &'a Context<'_>, log_key: LogKey) -> Option<&'a Log<LogMemory>> {
    let replica = cx.logs.live(log_key).filter(|_| !cx.metadata.stopping)?;
    let replicas = &cx
        .metadata
        .image
        .partition(replica.topic_partition().topic, replica.topic_partition().index)?
        .replicas;
    Some(&replica.partition().log).filter(|log| replicas.len() > 1 && !log.is_failed())
}

impl LogRepairs {
    /// Whether a log has known damage, or is being checked.
    pub fn concerns(&self, log_key: LogKey) -> bool {
        let mut tasks = self.waiting.iter().chain(self.running.iter().map(|(task, _)| task));
        self.damaged.contains_key(&log_key) || tasks.any(|task| task.log_key == log_key)
    }

    /// A read at `offset` has found damage. Returns whether the reader should wait for the repair.
    pub fn found(&mut self, cx: &Context<'_>, log_key: LogKey, offset: i64) -> bool {
        if repairable(cx, log_key).is_none() {
            return false;
        }
        if !self.damaged.contains_key(&log_key) {
            let damage = self.note(cx, log_key, offset);
            damage.retry_ms = None;
            damage.must_warn = true;
            self.begin(cx, log_key, Some(offset), true);
            self.verify(cx, log_key);
        }
        cx.reactor.steady_ms() - self.note(cx, log_key, offset).since_ms < READERS_WAIT_MS
    }

    fn note(&mut self, cx: &Context<'_>, log_key: LogKey, offset: i64) -> &mut LogDamage {
        let since_ms = cx.reactor.steady_ms();
        let retry_ms = Some(since_ms + RETRY_MS);
        let new = LogDamage {
            offset,
            since_ms,
            retry_ms,
            is_confirmed: true,
            has_failed: false,
            must_warn: false,
        };
        let damage = self.damaged.entry(log_key).or_insert(new);
        damage.offset = offset;
        damage.is_confirmed = true;
        damage
    }

    /// Checks a whole log in the background, unless that is happening already.
    pub fn verify(&mut self, cx: &Context<'_>, log_key: LogKey) {
        let mut tasks = self.waiting.iter().chain(self.running.iter().map(|(task, _)| task));
        if !tasks.any(|task| task.log_key == log_key && task.wanted.is_none()) {
            self.begin(cx, log_key, None, false);
        }
    }

    fn begin(
        &mut self,
        cx: &Context<'_>,
        log_key: LogKey,
        wanted: Option<i64>,
        warns_others: bool,
    ) {
        match repairable(cx, log_key).and_then(|log| log.check_from(wanted.unwrap_or(0))) {
            Some(check) => {
                self.queue(RepairTask { log_key, wanted, warns_others, check, patched: None })
            }
            None if wanted.is_some() => drop(self.damaged.remove(&log_key)),
            None => {}
        }
    }

    fn queue(&mut self, task: RepairTask) {
        match task.wanted {
            Some(_) => self.waiting.push_front(task),
            None => self.waiting.push_back(task),
        }
    }

    /// Continues a task at `offset` with a new check, or ends it if nothing is left to check.
    fn continue_at(&mut self, cx: &Context<'_>, task: RepairTask, offset: i64) {
        let is_wanted = task.wanted.is_none_or(|wanted| offset <= wanted);
        match repairable(cx, task.log_key).and_then(|log| log.check_from(offset)) {
            Some(check) if is_wanted => self.queue(RepairTask { check, ..task }),
            _ => self.end(cx, &task),
        }
    }

    /// Ends a task. If it has repaired nothing for its reader, it is repeated later.
    fn end(&mut self, cx: &Context<'_>, task: &RepairTask) {
        if task.wanted.is_none() {
            return;
        }
        let Some(damage) = self.damaged.get_mut(&task.log_key) else { return };
        damage.retry_ms = Some(cx.reactor.steady_ms() + RETRY_MS);
        if task.patched.is_some() && !damage.has_failed {
            self.damaged.remove(&task.log_key);
        }
    }

    /// Retries failed repairs, and forgets damage that is gone. Call it once a second.
    pub fn tick(&mut self, cx: &Context<'_>) {
        let now_ms = cx.reactor.steady_ms();
        let mut due = Vec::new();
        self.damaged.retain(|log_key, damage| {
            if damage.retry_ms.take_if(|at_ms| *at_ms <= now_ms).is_none() {
                return true;
            }
            if damage.is_confirmed {
                due.push((*log_key, damage.offset, damage.must_warn));
            }
            std::mem::take(&mut damage.is_confirmed)
        });
        for (log_key, offset, must_warn) in due {
            self.begin(cx, log_key, Some(offset), must_warn);
        }
    }

    /// The directories of the logs whose repair has failed, for `/health`.
    pub fn unrepaired(&self, cx: &Context<'_>) -> Vec<String> {
        let failed = self.damaged.iter().filter(|(_, damage)| damage.has_failed);
        let logs = failed.filter_map(|(log_key, _)| cx.logs.get(*log_key));
        logs.map(|replica| replica.partition().log.dir().display().to_string()).collect()
    }

    /// When [`LogRepairs::poll`] has something to do even if nothing arrives.
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        match &self.running {
            Some((_, RepairStage::Job)) => None,
            Some(_) => Some(now + POLL_INTERVAL),
            None => (!self.waiting.is_empty()).then_some(now),
        }
    }

    /// Takes the next step, at the end of a turn.
    pub fn poll(&mut self, cx: &mut Context<'_>) {
        let next = match self.running {
            Some((_, RepairStage::Job)) => None,
            Some(_) => self.running.take(),
            None => self.waiting.pop_front().map(|task| (task, RepairStage::Job)),
        };
        let Some((task, stage)) = next else { return };
        if repairable(cx, task.log_key).is_none_or(|log| log.is_check_stale(&task.check)) {
            if let Some(link) = &mut self.link {
                link.set_address(cx.reactor, None);
            }
            let offset = task.wanted.unwrap_or(task.check.offset());
            return self.continue_at(cx, task, offset);
        }
        let stage = match stage {
            RepairStage::Fetching { brokers, copies } => self.fetch(cx, &task, brokers, copies),
            RepairStage::Sealing { copies } if task.check.gap().is_some() => {
                return self.refill(cx, task, copies);
            }
            RepairStage::Sealing { copies } if copies.is_empty() => {
                return self.fail(cx, task, &"no other replica has sent the damaged batch");
            }
            RepairStage::Sealing { copies } => patch(cx, &task, copies),
            RepairStage::Job => check(cx, &task),
        };
        self.running = Some((task, stage));
    }

    /// Asks the last of `brokers` for the damaged batches, once the connection is ready.
    fn fetch(
        &mut self,
        cx: &mut Context<'_>,
        task: &RepairTask,
        mut brokers: Vec<i32>,
        copies: Vec<FetchedBatches>,
    ) -> RepairStage {
        let link = self
            .link
            .get_or_insert_with(|| OutgoingLink::to_broker("repair", cx.shared.config.node_id));
        while brokers.pop_if(|id| cx.metadata.address_of(*id).is_none()).is_some() {}
        link.set_destination(
            cx.reactor,
            brokers.last().and_then(|id| LinkDestination::broker(cx.metadata, *id)),
        );
        if brokers.is_empty() {
            return RepairStage::Sealing { copies };
        }
        let Some(replica) = cx.logs.get(task.log_key) else {
            return RepairStage::Sealing { copies };
        };
        let failures = link.failures();
        if link.poll(cx.reactor, &cx.shared.cluster.resolver, true) {
            self.lookups = 0;
            let TopicPartition { topic: topic_id, index } = replica.topic_partition();
            if task.warns_others && link.version(&link::API).is_some() {
                let entries = vec![ReportEntry {
                    stream: replica.topic_partition().stream(0),
                    action: StreamAction::Verify,
                }];
                let report = FollowerReport { entries, ..FollowerReport::default() };
                link.post(cx.reactor, &link::API, |out| report.encode(out));
                self.damaged.entry(task.log_key).and_modify(|damage| damage.must_warn = false);
            }
            let partitions = vec![FetchPartition {
                partition: index,
                fetch_offset: task.check.offset().max(replica.partition().log.log_start_offset()),
                partition_max_bytes: COPY_BYTES_MAX,
                ..FetchPartition::default()
            }];
            let topics = vec![FetchTopic { topic: String::new(), topic_id, partitions }];
            // The wait lets the replica read from its disk, if it is short of memory for a moment.
            let max_wait_ms = 500;
            let min_bytes = 1;
            // The cluster's id exempts the request from the quotas of consumers.
            let cluster_id = Some(cx.metadata.image.cluster_id.to_string());
            // Only read_committed lists the aborted transactions, which a new segment needs.
            let isolation_level = i8::from(task.check.gap().is_some());
            let request = FetchRequest {
                cluster_id,
                isolation_level,
                topics,
                max_wait_ms,
                min_bytes,
                ..Default::default()
            };
            link.send(cx.reactor, &fetch::API, FETCH_TIMEOUT, |_| request);
        } else if link.failures() > failures {
            // The broker's host name is not resolved yet.
            self.lookups += 1;
            if self.lookups.is_multiple_of(LOOKUPS_MAX) {
                brokers.pop();
            }
        }
        RepairStage::Fetching { brokers, copies }
    }

    /// Whether `conn` is the connection to the replica that is being asked.
    pub fn owns(&self, conn: ConnId) -> bool {
        self.link.as_ref().is_some_and(|link| link.owns(conn))
    }

    /// Takes bytes from the replica that is being asked.
    pub fn received(&mut self, cx: &mut Context<'_>, bytes: &[u8]) {
        let Some(response) = self.link.as_mut().and_then(|it| it.received(cx.reactor, bytes))
        else {
            return;
        };
        let Some((task, RepairStage::Fetching { brokers, copies })) = &mut self.running else {
            return;
        };
        let (Some(broker), Some(log)) = (brokers.pop(), repairable(cx, task.log_key)) else {
            return;
        };
        let Ok(response) = FetchResponse::decode(response.version, response.body()) else { return };
        let Some(data) = response.responses.first().and_then(|it| it.partitions.first()) else {
            return;
        };
        let batches = log.shared_batches(data.records.as_deref().unwrap_or_default()).to_vec();
        let aborted = data.aborted_transactions.iter().flatten();
        let aborted = aborted.map(|it| (it.producer_id, it.first_offset)).collect();
        if !batches.is_empty() {
            copies.push(FetchedBatches { broker, batches, aborted });
        }
    }

    /// Starts to write the best of `copies` into the task's gap, if the log allows that now.
    fn refill(&mut self, cx: &mut Context<'_>, task: RepairTask, copies: Vec<FetchedBatches>) {
        let gap = task.check.offset()..task.check.end_offset();
        let others = other_replicas(cx, task.log_key);
        let partition = cx.logs.get_mut(task.log_key).expect("it is repairable").partition_mut();
        let start = gap.start.max(partition.log.log_start_offset());
        let kept_from = partition.followers().iter().map(|it| it.log_start).min().unwrap_or(0);
        let kept_from = kept_from.min(gap.end).min(partition.high_watermark());
        if start == partition.log.log_start_offset() && start < kept_from {
            // All followers have deleted these records too, so they have expired and are not lost.
            partition.log.advance_log_start(kept_from);
            cx.logs.touch(task.log_key);
            return self.continue_in_gap(cx, task, kept_from);
        }
        let plan =
            |it: &FetchedBatches| partition.log.plan_refill(gap.clone(), &it.batches, &it.aborted);
        let best = copies.iter().filter_map(plan).min_by_key(|it| it.first_offset());
        let absent = start..best.as_ref().map_or(gap.end, |it| it.first_offset());
        let lacks_them = |id: &i32| {
            // A new follower has nothing to send, and waits at this very gap.
            let mut followers = partition.followers().iter();
            followers.any(|it| it.id == *id && (0..=start).contains(&it.durable_offset))
                || copies.iter().any(|it| it.broker == *id)
        };
        if !absent.is_empty() && !others.iter().all(lacks_them) {
            return self.fail(
                cx,
                task,
                &format_args!("no other replica has sent the missing offsets {absent:?}"),
            );
        }
        if best.is_some() && !partition.log.begin_patch(&task.check) {
            self.running = Some((task, RepairStage::Sealing { copies }));
            return;
        }
        if !absent.is_empty() {
            give_up(cx, task.log_key, absent);
        }
        let Some(refill) = best else { return self.continue_in_gap(cx, task, gap.end) };
        let check = task.check.clone();
        let mut disk = cx.log_dir(task.log_key).blocking();
        cx.spawn(cx.logs.dir_of(task.log_key), JobQueue::Ordered, move || {
            let written = refill.write(&mut disk).map(|()| Box::new(refill));
            JobCompletion::Repair(check, RepairJob::Refilled(written))
        });
        self.running = Some((task, RepairStage::Job));
    }

    /// Continues a task that has made progress with its gap. The readers' wait begins anew.
    fn continue_in_gap(&mut self, cx: &Context<'_>, task: RepairTask, offset: i64) {
        if let Some(damage) = self.damaged.get_mut(&task.log_key) {
            damage.has_failed = false;
            damage.since_ms = cx.reactor.steady_ms();
        }
        let wanted = task.wanted.map(|_| task.check.end_offset() - 1);
        let patched = Some(task.check.offset());
        self.continue_at(cx, RepairTask { wanted, warns_others: false, patched, ..task }, offset);
    }

    fn refilled(&mut self, cx: &mut Context<'_>, task: RepairTask, refill: &GapRefill) {
        let log = &mut cx
            .logs
            .get_mut(task.log_key)
            .expect("a log stays during its patch")
            .partition_mut()
            .log;
        log.finish_refill(refill);
        cx.counters.replication.repairs += 1;
        let partition = log.dir().display();
        let offset = task.check.offset();
        if cx.log_limiter.allow() {
            let what = "fetched missing records from another replica: check this disk";
            tracing::warn!(%partition, offset, "{what}");
        }
        self.continue_in_gap(cx, task, offset);
    }

    /// The connection has ended. If that was a failure, the next replica is asked.
    pub fn closed(&mut self, now: Instant, why: CloseReason) {
        if self.link.as_mut().and_then(|link| link.closed(now, why)).is_some()
            && let Some((_, RepairStage::Fetching { brokers, .. })) = &mut self.running
        {
            brokers.pop();
        }
    }

    /// A job on a helper thread has ended.
    pub fn job_done(&mut self, cx: &mut Context<'_>, mut check: SegmentCheck, job: RepairJob) {
        let (task, _) = self.running.take().expect("a job belongs to the running task");
        if let RepairJob::Patched(_) | RepairJob::Refilled(_) = job {
            let replica = cx.logs.get_mut(task.log_key).expect("a log stays during its patch");
            replica.partition_mut().log.end_patch(&mut check);
            cx.logs.close_readers(task.log_key);
            cx.logs.touch(task.log_key);
        }
        let task = RepairTask { check, ..task };
        let offset = task.check.offset();
        let end_offset = task.check.end_offset();
        let is_at_gap = task.check.gap().is_some()
            && repairable(cx, task.log_key).is_some_and(|log| log.is_gap_suspect(end_offset));
        match job {
            RepairJob::Refilled(Ok(refill)) => self.refilled(cx, task, &refill),
            // The next poll finds that the check is stale, and plans a new one.
            _ if repairable(cx, task.log_key).is_none_or(|it| it.is_check_stale(&task.check)) => {
                self.queue(task)
            }
            RepairJob::Checked(Ok(SegmentCheckResult::Damaged)) if task.patched == Some(offset) => {
                self.fail(cx, task, &"the disk does not keep the repaired bytes")
            }
            RepairJob::Checked(Ok(SegmentCheckResult::Intact)) if !is_at_gap => {
                self.continue_at(cx, task, end_offset)
            }
            RepairJob::Checked(Ok(SegmentCheckResult::Damaged | SegmentCheckResult::Intact)) => {
                let brokers = other_replicas(cx, task.log_key);
                self.running = Some((task, RepairStage::Fetching { brokers, copies: Vec::new() }));
            }
            RepairJob::Checked(Ok(SegmentCheckResult::More))
                if task.wanted.is_some_and(|it| it < offset) =>
            {
                self.end(cx, &task)
            }
            RepairJob::Checked(Ok(SegmentCheckResult::More)) => self.queue(task),
            RepairJob::Patched(Ok(true)) => self.repaired(cx, task),
            RepairJob::Patched(Ok(false)) => {
                self.fail(cx, task, &"the other replicas' batches do not fit the damaged place")
            }
            RepairJob::Checked(Err(error))
            | RepairJob::Patched(Err(error))
            | RepairJob::Refilled(Err(error)) => self.fail(cx, task, &error),
        }
    }

    fn repaired(&mut self, cx: &mut Context<'_>, task: RepairTask) {
        let file = cx.log_dir(task.log_key).data.path(task.check.path());
        let position = task.check.position();
        tracing::warn!(
            file = %file.display(),
            position,
            "repaired a damaged segment from another replica: check this disk"
        );
        cx.counters.replication.repairs += 1;
        cx.emit(ShardEvent::Repaired(task.log_key));
        if let Some(damage) = self.damaged.get_mut(&task.log_key) {
            damage.has_failed = false;
        }
        // The task goes on at the same place, so it reads the patch back.
        let patched = Some(task.check.offset());
        self.queue(RepairTask { warns_others: false, patched, ..task });
    }

    fn fail(&mut self, cx: &mut Context<'_>, task: RepairTask, why: &dyn std::fmt::Display) {
        cx.counters.replication.repairs_failed += 1;
        let damage = self.note(cx, task.log_key, task.wanted.unwrap_or(task.check.offset()));
        if !damage.has_failed {
            damage.has_failed = true;
            let file = cx.log_dir(task.log_key).data.path(task.check.path());
            let position = task.check.position();
            let file = file.display();
            tracing::error!(%file, position, %why, "cannot repair a damaged segment: retrying");
        }
        let end_offset = task.check.end_offset();
        self.continue_at(cx, task, end_offset);
    }
}

/// Starts one step of a check. It has a low priority unless a reader waits for it.
fn check(cx: &mut Context<'_>, task: &RepairTask) -> RepairStage {
    let mut check = task.check.clone();
    let mut disk = cx.log_dir(task.log_key).blocking();
    let job = move || {
        let job = RepairJob::Checked(check.step(&mut disk));
        JobCompletion::Repair(check, job)
    };
    let dir = cx.logs.dir_of(task.log_key);
    match task.wanted {
        Some(_) => cx.spawn(dir, JobQueue::Unordered, job),
        None => cx.run_background(dir, CHECK_STEP_BYTES as u64, job),
    }
    RepairStage::Job
}

/// Starts to patch the segment with the first of `copies` that fits, if the log allows that now.
fn patch(cx: &mut Context<'_>, task: &RepairTask, copies: Vec<FetchedBatches>) -> RepairStage {
    cx.logs.touch(task.log_key);
    let log = cx.logs.get_mut(task.log_key).map(|replica| &mut replica.partition_mut().log);
    if !log.is_some_and(|log| log.begin_patch(&task.check)) {
        return RepairStage::Sealing { copies };
    }
    let mut check = task.check.clone();
    let mut disk = cx.log_dir(task.log_key).blocking();
    cx.spawn(cx.logs.dir_of(task.log_key), JobQueue::Ordered, move || {
        let mut results = copies.iter().map(|copy| check.patch(&mut disk, &copy.batches));
        let result: Option<Result<bool, DiskError>> = results.find(|it| *it != Ok(false));
        JobCompletion::Repair(check, RepairJob::Patched(result.unwrap_or(Ok(false))))
    });
    RepairStage::Job
}
