//! The one list of the work that a shard does without being asked.
//!
//! A row says when its work runs. If the work cannot wait for the next request or tick, the row
//! also says when it is due, and the shard sleeps no longer than that.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use ringlog_api::MetadataCache;
use ringlog_cluster::membership::handle::ClusterNotice;
use ringlog_ids::ShardId;

use crate::clients::ClientConnections;
use crate::components::Components;
use crate::context::{Context, LogStore};
use crate::logs::checkpoints::OffsetCheckpoints;
use crate::replication::upkeep;
use crate::service::activity::ActivityMeter;
use crate::service::diagnosis::HealthDiagnosis;
use crate::service::notices;
use crate::service::pool_size::{MemoryLevels, PoolSize};
use crate::service::shutdown::Shutdown;
use crate::service::waits::WaitLog;
use crate::tier::downloads;

/// How often the shard polls for resources that send no signal when they become free: room on the
/// bus, memory and file descriptors.
pub const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The rows run from top to bottom. Each finds out by itself whether it has anything to do.
const WORK: &[PeriodicWork] = &[
    on_timer(|cx, shard| shard.components.fetches.timer(cx))
        .due(|_, shard| shard.components.fetches.deadline()),
    on_timer(|cx, shard| shard.components.shares.timer(cx))
        .due(|cx, shard| shard.components.shares.deadline(cx)),
    on_timer(|cx, shard| shard.components.replication.pushing.timer(cx))
        .due(|_, shard| shard.components.replication.pushing.deadline()),
    on_timer(|cx, shard| shard.components.coordinators.timer(cx))
        .due(|cx, shard| shard.components.coordinators.deadline(cx)),
    on_timer(retry_share_state_calls)
        .due(|_, shard| shard.components.coordinator_calls.share_state.deadline()),
    on_timer(|cx, shard| shard.components.cleaner.resume(cx))
        .due(|cx, shard| shard.components.cleaner.deadline(cx)),
    on_timer(|cx, shard| shard.components.lifecycle.resume_moves(cx))
        .due(|_, shard| shard.components.lifecycle.moves_deadline()),
    on_timer(|cx, shard| shard.clients.end_throttles(cx, &mut shard.components))
        .due(|_, shard| shard.clients.throttles.deadline()),
    on_timer(|cx, shard| shard.activity.timer(cx, &mut shard.clients))
        .due(|cx, shard| at_steady_ms(cx, shard.activity.due_ms())),
    on_timer(measure_work).due(|cx, shard| at_steady_ms(cx, shard.components.balancer.due_ms())),
    // Housekeeping, once a second.
    each_tick(|cx, shard| shard.clients.observe(cx, &shard.components)),
    each_tick(|cx, shard| shard.wait_log.tick(cx, &shard.clients, &shard.components)),
    each_tick(|cx, shard| shard.clients.tick(cx)),
    each_tick(|cx, shard| shard.components.produces.expire(cx)),
    each_tick(|cx, shard| shard.components.balance_shards(cx)).until_shutdown(),
    each_tick(|cx, shard| shard.components.offsets.tick(cx)),
    each_tick(|cx, shard| shard.components.shares.partitions.tick(cx)),
    each_tick(|_, shard| shard.components.shares.post.tick()),
    each_tick(|cx, shard| shard.components.fetches.count_sessions(cx)),
    // No event reports a log that has failed to open.
    each_tick(|cx, shard| shard.components.fetches.logs_changed(cx)),
    each_tick(|cx, shard| {
        shard.components.partition_calls.tick(cx, &mut shard.components.coordinators)
    }),
    each_tick(|cx, shard| shard.components.replication.lag_checks.tick(cx)),
    each_tick(|cx, shard| shard.components.replication.growing_lag.tick(cx)),
    each_tick(|cx, _| upkeep::report_high_watermarks(cx)),
    each_tick(|cx, shard| shard.components.replication.links.tick(cx)),
    each_tick(|cx, shard| shard.components.replication.repairs.tick(cx)),
    each_tick(|cx, shard| shard.components.pulse.tick(cx)),
    each_tick(|cx, shard| shard.components.usage.tick(cx)),
    each_tick(|cx, shard| shard.components.tier.upkeep.poll(cx)),
    each_tick(|cx, shard| shard.components.mirroring.tick(cx)),
    each_tick(|cx, shard| count_outgoing_connections(cx.logs, shard)),
    each_tick(|cx, _| {
        let is_cpu_throttled = cx.shared.status.lock().cpu_limit.is_throttled;
        cx.store().tick(is_cpu_throttled);
    }),
    each_tick(|cx, shard| shard.components.producers.tick(cx)),
    each_tick(|cx, shard| {
        OffsetCheckpoints::report(cx, shard.components.lifecycle.take_unreported(cx))
    }),
    each_tick(|cx, shard| shard.components.checkpoints.tick(cx)),
    each_tick(|cx, shard| shard.components.coordinators.tick(cx)),
    each_tick(|cx, shard| shard.components.coordinators.producer_ids.tick(cx)),
    each_tick(|cx, shard| shard.components.coordinators.resume_initialising(cx)),
    each_tick(|cx, shard| shard.components.tier.backups.tick(cx, &shard.components.coordinators)),
    each_tick(|cx, shard| shard.components.cleaner.tick(cx)),
    each_tick(|cx, shard| shard.components.tier.replicas.tick(cx)),
    each_tick(|cx, _| downloads::tick(cx)),
    each_tick(|cx, shard| shard.components.lifecycle.tick(cx)),
    each_tick(|cx, shard| shard.components.lifecycle.outages.tick(cx)),
    each_tick(|_, shard| shard.components.publisher.change_log.tick()),
    each_tick(|cx, _| cx.log_limiter.report()),
    each_tick(|cx, _| cx.metadata.audit.tick()),
    each_tick(|cx, _| {
        if cx.metadata.shard == ShardId::FIRST {
            cx.shared.status.tick_audit_log();
        }
    }),
    // The end of a turn begins with one step of each long task.
    each_turn(|cx, shard| shard.clients.end_failed_logins(cx))
        .due(|_, shard| shard.clients.login_deadline()),
    each_turn(|cx, shard| shard.components.coordinator_calls.resume(cx))
        .due(|cx, shard| now_if(cx, shard.components.coordinator_calls.has_paused())),
    each_turn(|cx, shard| {
        shard.components.partition_calls.resume(cx, &mut shard.components.coordinators)
    })
    .due(|cx, shard| now_if(cx, shard.components.partition_calls.has_postponed())),
    each_turn(|cx, shard| shard.components.publisher.refresh_outdated(cx))
        .due(|cx, shard| now_if(cx, shard.components.publisher.has_outdated())),
    each_turn(|cx, shard| shard.components.continue_long_request(cx))
        .due(|cx, shard| now_if(cx, shard.components.long_requests.has_work(cx))),
    each_turn(|cx, shard| shard.clients.rotate(cx, &mut shard.components))
        .due(|cx, shard| now_if(cx, !cx.metadata.stopping && shard.clients.has_backlog())),
    each_turn(|cx, shard| shard.components.coordinators.continue_responses(cx))
        .due(|cx, shard| now_if(cx, shard.components.coordinators.has_unsent())),
    each_turn(continue_coordinators).due(|cx, shard| {
        now_if(cx, !cx.metadata.stopping && shard.components.coordinators.has_work())
    }),
    each_turn(|cx, shard| shard.components.producers.step(cx)).due(|cx, shard| {
        shard.components.producers.deadline(cx.reactor.now()).filter(|_| !cx.metadata.stopping)
    }),
    each_turn(|cx, shard| shard.components.retention.step(cx))
        .due(|cx, shard| at_steady_ms(cx, shard.components.retention.next_due_ms(cx.logs)))
        .until_shutdown(),
    each_turn(|cx, shard| shard.components.flushes.step(cx))
        .due(|cx, shard| at_steady_ms(cx, shard.components.flushes.next_due_ms()?))
        .until_shutdown(),
    each_turn(|cx, shard| shard.components.tier.replicas.step(cx))
        .due(|cx, shard| now_if(cx, shard.components.tier.replicas.has_work()))
        .until_shutdown(),
    each_turn(|cx, shard| shard.components.replication.repairs.poll(cx))
        .due(|cx, shard| shard.components.replication.repairs.deadline(cx.reactor.now())),
    // The group commit writes what this turn has appended.
    each_turn(|cx, shard| shard.components.commit(cx))
        .due(|cx, shard| shard.components.commit_deadline(cx)),
    each_turn(|cx, shard| shard.clients.send_responses(cx)),
    // The commit may have freed memory and descriptors. Those who waited for them go on, and a
    // second commit writes their records.
    each_turn(|cx, _| cx.store().open_waiting_segments())
        .due(|cx, _| soon_if(cx, cx.logs.has_waiting_segments())),
    each_turn(|cx, shard| shard.components.produces.resume_queues(cx)),
    each_turn(|cx, shard| shard.components.produces.resume_backlog(cx))
        .due(|cx, shard| soon_if(cx, shard.components.produces.has_backlog())),
    each_turn(|cx, shard| shard.clients.resume_outputs(cx, &mut shard.components))
        .due(|_, shard| shard.clients.output_deadline())
        .until_shutdown(),
    each_turn(resume_clients)
        .due(|cx, shard| soon_if(cx, !cx.metadata.stopping && shard.clients.has_lines())),
    each_turn(|cx, shard| shard.components.commit(cx)),
    // The news that has waited for one handover goes before the next one.
    each_turn(|cx, shard| shard.apply_notices(cx)),
    each_turn(|cx, shard| shard.components.continue_handover(cx))
        .due(|cx, shard| shard.components.handover.deadline(cx)),
    each_turn(|cx, _| downloads::start(cx)).due(|cx, _| downloads::deadline(cx)),
    each_turn(|cx, shard| shard.components.peers.poll(cx))
        .due(|cx, shard| shard.components.peers.deadline(cx.reactor.now())),
    each_turn(|cx, shard| shard.components.mirroring.poll(cx))
        .due(|cx, shard| shard.components.mirroring.deadline(cx.reactor.now())),
    each_turn(|cx, shard| shard.components.producers.evict_producers(cx)),
    each_turn(|cx, _| cx.store().watch_space()),
    // Replies and messages leave last.
    each_turn(|cx, shard| shard.clients.send_responses(cx)),
    each_turn(|cx, shard| shard.diagnosis.poll(cx, &mut shard.clients, &mut shard.components))
        .due(|cx, _| soon_if(cx, !cx.outbox.undiagnosed.is_empty())),
    each_turn(|cx, shard| shard.clients.observer.end_turn(cx)),
    each_turn(|cx, _| cx.outbox.flush(cx.reactor))
        .due(|cx, _| soon_if(cx, cx.outbox.messages_held() > 0)),
    each_turn(|cx, _| cx.logs.end_turn()),
    each_turn(adjust_pool).due(|_, shard| shard.pool_size.deadline()),
    each_turn(continue_shutdown),
    each_turn(|cx, _| cx.turn.end_turn()).due(|cx, _| now_if(cx, cx.turn.was_exhausted())),
];

fn retry_share_state_calls(cx: &mut Context<'_>, shard: &mut ShardState) {
    let Components { coordinator_calls, coordinators, .. } = &mut shard.components;
    coordinator_calls.share_state.timer(cx, |caller| coordinators.has_abandoned(caller));
}

/// Keeps file descriptors in reserve for the connections that this shard makes.
fn count_outgoing_connections(logs: &mut LogStore, shard: &mut ShardState) {
    let Components { peers, mirroring, .. } = &shard.components;
    logs.spare_descriptors(peers.connection_count() + mirroring.connection_count());
}

fn measure_work(cx: &mut Context<'_>, shard: &mut ShardState) {
    if shard.components.balancer.due_ms() <= cx.reactor.steady_ms() {
        let connections = shard.clients.take_work(&cx.shared.config);
        shard.components.measure_work(cx, connections);
    }
}

fn continue_coordinators(cx: &mut Context<'_>, shard: &mut ShardState) {
    shard.components.coordinators.continue_loads(cx);
    shard.components.coordinators.continue_requests(cx);
    shard.components.coordinators.continue_lists(cx);
}

fn resume_clients(cx: &mut Context<'_>, shard: &mut ShardState) {
    shard.clients.resume_lines(cx, &mut shard.components);
    shard.clients.resume_inputs(cx, &mut shard.components);
}

fn adjust_pool(cx: &mut Context<'_>, shard: &mut ShardState) {
    let levels = MemoryLevels {
        requests: shard.clients.input_held(cx),
        responses: shard.clients.output_held(),
        uploads: shard.components.tier.replicas.upload_bytes(cx),
    };
    shard.pool_size.adjust(cx, levels);
}

fn continue_shutdown(cx: &mut Context<'_>, shard: &mut ShardState) {
    if cx.metadata.stopping {
        shard.shutdown.try_to_finish(cx, &shard.clients, &mut shard.components);
    }
}

/// All components of a shard.
pub struct ShardState {
    pub clients: ClientConnections,
    pub components: Components,
    pub pool_size: PoolSize,
    pub diagnosis: HealthDiagnosis,
    pub activity: ActivityMeter,
    pub shutdown: Shutdown,
    pub wait_log: WaitLog,
    /// The news of the cluster. Some of it waits here while a partition is changing its shard.
    pub notices: VecDeque<ClusterNotice>,
}

impl ShardState {
    /// Applies the news of the cluster, unless it has to wait.
    pub fn apply_notices(&mut self, cx: &mut Context<'_>) {
        while self.notices.front().is_some_and(|it| !notices::must_wait(cx.metadata, it))
            && let Some(notice) = self.notices.pop_front()
        {
            notices::apply(cx, &mut self.clients, &mut self.components, notice);
            self.deliver(cx);
        }
    }

    /// Delivers the events and replies that the components have queued.
    pub fn deliver(&mut self, cx: &mut Context<'_>) {
        self.components.deliver_events(cx);
        self.clients.send_responses(cx);
    }

    /// Runs the rows of [`WORK`] that belong to this occasion.
    pub fn run(&mut self, cx: &mut Context<'_>, when: WorkTrigger) {
        for work in WORK {
            if work.when == when && work.is_active(cx.metadata) {
                (work.run)(cx, self);
            }
        }
    }

    /// The earliest time at which a row of [`WORK`] is due.
    pub fn next_due(&self, cx: &Context<'_>) -> Option<Instant> {
        WORK.iter()
            .filter(|work| work.is_active(cx.metadata))
            .filter_map(|work| work.due.and_then(|due| due(cx, self)))
            .min()
    }
}

/// The occasions on which work runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WorkTrigger {
    /// Any row is due, or a tick is.
    Timer,
    /// A [`TICK`](crate::context::TICK) has passed.
    Tick,
    /// The shard has handled all input of a turn.
    TurnEnd,
}

type Run = fn(&mut Context<'_>, &mut ShardState);
type Due = fn(&Context<'_>, &ShardState) -> Option<Instant>;

/// A row of [`WORK`].
struct PeriodicWork {
    when: WorkTrigger,
    run: Run,
    due: Option<Due>,
    runs_during_shutdown: bool,
}

impl PeriodicWork {
    const fn new(when: WorkTrigger, run: Run) -> PeriodicWork {
        PeriodicWork { when, run, due: None, runs_during_shutdown: true }
    }

    /// Wakes the shard at the time that `due` returns.
    const fn due(self, due: Due) -> PeriodicWork {
        PeriodicWork { due: Some(due), ..self }
    }

    /// Leaves the work undone once the shard has begun to stop.
    const fn until_shutdown(self) -> PeriodicWork {
        PeriodicWork { runs_during_shutdown: false, ..self }
    }

    fn is_active(&self, metadata: &MetadataCache) -> bool {
        self.runs_during_shutdown || !metadata.stopping
    }
}

const fn on_timer(run: Run) -> PeriodicWork {
    PeriodicWork::new(WorkTrigger::Timer, run)
}

const fn each_tick(run: Run) -> PeriodicWork {
    PeriodicWork::new(WorkTrigger::Tick, run)
}

const fn each_turn(run: Run) -> PeriodicWork {
    PeriodicWork::new(WorkTrigger::TurnEnd, run)
}

fn now_if(cx: &Context<'_>, has_work: bool) -> Option<Instant> {
    has_work.then(|| cx.reactor.now())
}

fn soon_if(cx: &Context<'_>, is_waiting: bool) -> Option<Instant> {
    is_waiting.then(|| cx.reactor.now() + POLL_INTERVAL)
}

/// The instant at which the steady clock shows `due_ms`.
fn at_steady_ms(cx: &Context<'_>, due_ms: i64) -> Option<Instant> {
    // Settings may be as large as `i64::MAX`, which no clock can add.
    let wait_ms = u32::try_from((due_ms - cx.reactor.steady_ms()).max(0)).ok()?;
    Some(cx.reactor.now() + Duration::from_millis(wait_ms.into()))
}
