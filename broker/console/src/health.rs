//! Decides what `/health` and `/ready` answer. `broker/docs/operating/monitoring.md` explains the
//! answers.
//!
//! `/health` is for people and alerts: it reports everything that makes clients fail. `/ready` is
//! for probes that restart the broker: it must not fail for a problem elsewhere in the cluster.
//!
//! To add a problem, put its facts into [`ShardSnapshot`] or [`ProcessStatus`], write a [`Check`],
//! and list that in [`HEALTH_CHECKS`]. Its text must have [no path](crate::paths). A stranger gets
//! only the name of its function.

mod saturation;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;
use std::time::Duration;

use ringlog_metadata::cluster::availability::{PartitionList, ReplicaShortage};
use ringlog_metadata::cluster::write_health::WriteHealth;
use ringlog_metrics::ShardSnapshot;
use ringlog_metrics::offline::OfflineCause;
use ringlog_metrics::outcomes::{FailingRequests, FailureSymptom, LATE};
use ringlog_metrics::refusals::ResponsibleParty;
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_metrics::snapshot::{LogDirMetrics, shortages};
use ringlog_metrics::status::{ControllerOutage, HealthFindings, NewAddress, ProcessStatus};
use ringlog_metrics::waits::{LONG_WAIT, WaitingRequests};
use ringlog_partition::tier::replica::TierProblem;
use serde_json::{Value, json};

use self::saturation::saturated_shards;

/// Everything that is known about the broker at one moment.
#[derive(Clone, Debug, Default)]
pub struct BrokerSnapshot {
    /// How many shards run. It is 0 while the broker starts.
    pub shards: usize,
    /// The snapshots of the shards that have answered.
    pub snapshots: Vec<ShardSnapshot>,
    /// What the process knows outside its shards.
    pub status: ProcessStatus,
    /// Whether `/ready` has answered 200 before.
    pub was_ready: bool,
}

impl BrokerSnapshot {
    /// Whether the broker has not begun to serve. This is false on a pure controller.
    fn is_starting(&self) -> bool {
        self.shards == 0 && !self.status.controller.as_ref().is_some_and(|it| it.is_alone)
    }

    fn log_dirs(&self) -> &[LogDirMetrics] {
        self.snapshots.first().map_or(&[], |shard| &shard.log_dirs)
    }

    /// The message about one recent refusal for each resource.
    fn refusals(&self, fault: ResponsibleParty) -> BTreeMap<ExhaustedResource, String> {
        let all = shortages(&self.snapshots, &self.status).filter(|it| it.fault == fault);
        all.filter_map(|it| Some((it.resource, it.recent.clone()?))).collect()
    }

    fn run(&self, checks: &[Check]) -> Vec<String> {
        self.find(checks).into_iter().map(|finding| finding.text).collect()
    }

    fn find(&self, checks: &[Check]) -> Vec<Finding> {
        let mut findings = Vec::new();
        for &Check { name, find } in checks {
            let texts = find(self).into_iter().map(|text| ringlog_bucket::without_message(&text));
            findings.extend(texts.map(|text| Finding { check: name, text }));
        }
        findings
    }

    fn any_shard(&self, test: impl Fn(&ShardSnapshot) -> bool) -> bool {
        self.snapshots.iter().any(test)
    }

    fn sum(&self, count: impl Fn(&ShardSnapshot) -> usize) -> usize {
        self.snapshots.iter().map(count).sum()
    }
}

/// Looks for one kind of problem.
#[derive(Clone, Copy)]
struct Check {
    name: &'static str,
    /// Each text that this returns says what is wrong and what to do.
    find: fn(&BrokerSnapshot) -> Vec<String>,
}

/// The checks with these functions, each under its function's name.
macro_rules! checks {
    ($($find:ident),* $(,)?) => { &[$(Check { name: stringify!($find), find: $find }),*] };
}

/// A problem, and the check that has found it.
#[derive(Clone, Debug, PartialEq)]
struct Finding {
    check: &'static str,
    text: String,
}

const NAMELESS: &str = "The details name topics and groups, so they need the login of a user who \
    has Describe on the cluster. `ringlog cluster status` and the node's log have them too.";

/// The problems that make `/health` answer 503.
const HEALTH_CHECKS: &[Check] = checks![
    silent_shards,
    stalled_or_failed,
    own_controller,
    missing_controller,
    fenced,
    damaged_objects,
    offline_log_dirs,
    offline_replicas,
    damaged_replicas,
    outdated_leaders,
    stalled_tiers,
    stalled_shares,
    internal_errors,
    failing_waits,
    full_disk,
    lacking_journal,
    configuration_problems,
    tls_stores,
    missing_signing_keys,
    unusable_bucket,
    failing_backups,
    stopped_mirrors,
    missing_topics,
    refused_schemas_topic,
    leaderless_partitions,
    partitions_under_min_isr,
    hanging_transactions,
    refused_clients,
    failing_requests,
];

/// What `/health` mentions without failing, because ordinary clients are still served.
const WARNINGS: &[Check] = checks![
    new_address,
    maintenance,
    unreachable_brokers,
    throttled_cpu,
    lowered_limits,
    long_waits,
    filling_coordinators,
    many_partitions,
    lagging_compaction,
    growing_lag,
    incomplete_mirrors,
    stuck_letters,
    settled_transactions,
    saturated_shards,
    saturated_volumes,
    waiting_balancing,
    restricted_registry,
    failing_logins,
    many_connections,
    low_space,
    clients_at_their_limit,
];

/// The states in which `/ready` answers 503.
const READINESS_CHECKS: &[Check] =
    checks![starting, silent_shards, failed_only_controller, no_usable_log, out_of_service];

/// The answer of `/health` or `/ready`.
#[derive(Clone, Debug, PartialEq)]
pub struct HealthVerdict {
    /// Whether the HTTP status is 200. Otherwise it is 503.
    pub is_good: bool,
    /// The JSON body.
    pub body: Value,
    /// The names of the checks that have found something, by the body's field for their texts.
    checks: BTreeMap<&'static str, Vec<&'static str>>,
}

impl HealthVerdict {
    /// Runs the checks. `word` is the status if none of them finds anything.
    fn of(broker: &BrokerSnapshot, checks: &[Check], word: &str) -> HealthVerdict {
        let mut reasons = broker.find(checks);
        reasons.dedup_by(|one, other| one.text == other.text);
        let is_good = reasons.is_empty();
        let opening = broker.status.opening;
        let mut body = match broker.shards {
            0 => json!({
                "logs": opening.logs,
                "logs_opening": opening.logs - opening.logs_done,
                "bytes_read": opening.bytes_read,
            }),
            shards => json!({
                "shards": shards,
                "logs_opening": broker.sum(|shard| shard.logs_opening),
                "logs_failed": broker.sum(|shard| shard.logs_failed),
            }),
        };
        body["status"] = if is_good { word } else { "unavailable" }.into();
        HealthVerdict { is_good, body, checks: BTreeMap::new() }.with("reasons", reasons)
    }

    /// Adds the `findings` to the body as this `field`, if there are any.
    fn with(mut self, field: &'static str, findings: Vec<Finding>) -> HealthVerdict {
        if !findings.is_empty() {
            let (mut checks, texts): (Vec<_>, Vec<_>) =
                findings.into_iter().map(|Finding { check, text }| (check, text)).unzip();
            checks.dedup();
            self.checks.insert(field, checks);
            self.body[field] = texts.into();
        }
        self
    }

    /// The same verdict for a stranger. Each text gives way to the name of its check.
    pub(crate) fn nameless(mut self) -> HealthVerdict {
        for (field, checks) in &self.checks {
            self.body[field] = json!(checks);
            self.body["note"] = NAMELESS.into();
        }
        self
    }

    /// The body as one line.
    pub fn line(&self) -> String {
        format!("{}\n", self.body)
    }
}

/// Whether everything works. A long start is not a problem by itself.
pub fn health(broker: &BrokerSnapshot) -> HealthVerdict {
    let word = if broker.is_starting() { "starting" } else { "healthy" };
    HealthVerdict::of(broker, HEALTH_CHECKS, word).with("warnings", broker.find(WARNINGS))
}

/// The reasons and the warnings of [`health`].
pub fn findings(broker: &BrokerSnapshot) -> HealthFindings {
    let shards = broker.snapshots.iter().map(|it| it.load.clone()).collect();
    HealthFindings {
        problems: broker.run(HEALTH_CHECKS),
        warnings: broker.run(WARNINGS),
        unreachable_brokers: broker.status.unreachable_brokers.clone(),
        reached_brokers: broker.status.reached_brokers.clone(),
        shards,
    }
}

/// Like [`findings`], for a shard that has surveyed the broker itself.
pub fn diagnose(
    shards: usize,
    snapshots: Vec<ShardSnapshot>,
    status: ProcessStatus,
) -> HealthFindings {
    findings(&BrokerSnapshot { shards, snapshots, status, was_ready: true })
}

/// Whether this process serves clients, if only with reads.
pub fn ready(broker: &BrokerSnapshot) -> HealthVerdict {
    HealthVerdict::of(broker, READINESS_CHECKS, "ready")
}

/// Whether this process is ready, its replicas are in sync, its controller has its vote, and the
/// others can find it. Then the next node may restart.
pub fn caught_up(broker: &BrokerSnapshot) -> HealthVerdict {
    let checks = [READINESS_CHECKS, checks![new_address, replicas_behind, missing_vote]].concat();
    HealthVerdict::of(broker, &checks, "caught up")
}

fn missing_vote(broker: &BrokerSnapshot) -> Vec<String> {
    problem_if(
        broker.status.controller.as_ref().is_some_and(|it| it.is_vote_missing),
        "This controller has not caught up with the metadata log, or is not a voter yet. Do not \
         stop another controller. If this lasts, see /health.",
    )
}

fn new_address(broker: &BrokerSnapshot) -> Vec<String> {
    let Some(NewAddress { ip, .. }) = broker.status.new_address else { return Vec::new() };
    vec![format!(
        "This node has started at {ip}, and DNS caches may still have an older address. Do not \
         stop another node until --new-address-wait-seconds have passed."
    )]
}

/// This is only a warning, because the fault is probably the other broker's.
fn unreachable_brokers(broker: &BrokerSnapshot) -> Vec<String> {
    broker.status.unreachable_brokers.iter().map(|other| other.problem()).collect()
}

fn replicas_behind(broker: &BrokerSnapshot) -> Vec<String> {
    let behind = broker.snapshots.iter().map(|shard| &shard.unavailable.behind);
    let problem = |all| format!("This broker's replicas are not in sync yet: {all}.");
    behind.filter(|it| it.count() > 0).map(problem).collect()
}

fn missing_topics(broker: &BrokerSnapshot) -> Vec<String> {
    let problems = broker.snapshots.iter().flat_map(|shard| shard.missing_topics.clone());
    Vec::from_iter(BTreeSet::from_iter(problems))
}

fn refused_schemas_topic(broker: &BrokerSnapshot) -> Vec<String> {
    Vec::from_iter(broker.status.registry.problem.clone())
}

fn restricted_registry(broker: &BrokerSnapshot) -> Vec<String> {
    broker.status.registry.warnings.clone()
}

fn failing_logins(broker: &BrokerSnapshot) -> Vec<String> {
    Vec::from_iter(broker.status.http_login_failures.warning())
}

fn problem_if(is_present: bool, text: &str) -> Vec<String> {
    Vec::from_iter(is_present.then(|| text.to_string()))
}

fn starting(broker: &BrokerSnapshot) -> Vec<String> {
    let opening = broker.status.opening;
    let text = match opening.logs {
        0 => "The node is starting: it is reading the metadata.".to_string(),
        logs => format!("The broker is starting: {} of {logs} logs are open.", opening.logs_done),
    };
    problem_if(broker.is_starting(), &text)
}

fn silent_shards(broker: &BrokerSnapshot) -> Vec<String> {
    let silent = (0..broker.shards).filter(|shard| !broker.any_shard(|it| it.shard == *shard));
    let problem = |shard| {
        format!(
            "Shard {shard} does not answer. Check whether the machine is overloaded, and restart \
             the broker if this lasts."
        )
    };
    silent.map(problem).collect()
}

fn throttled_cpu(broker: &BrokerSnapshot) -> Vec<String> {
    Vec::from_iter(broker.status.cpu_limit.warning())
}

fn lowered_limits(broker: &BrokerSnapshot) -> Vec<String> {
    broker.status.limit_warnings.clone()
}

/// A throttled node cannot tell how fast its volumes are.
fn saturated_volumes(broker: &BrokerSnapshot) -> Vec<String> {
    let is_throttled = broker.status.cpu_limit.is_throttled;
    let saturated = broker.log_dirs().iter().filter(|dir| dir.is_saturated && !is_throttled);
    saturated.map(|dir| ringlog_metrics::log_dirs::saturation_warning(&dir.path)).collect()
}

fn filling_coordinators(broker: &BrokerSnapshot) -> Vec<String> {
    broker.snapshots.iter().flat_map(|shard| shard.coordinator_warning.clone()).collect()
}

fn many_partitions(broker: &BrokerSnapshot) -> Vec<String> {
    Vec::from_iter(broker.snapshots.iter().find_map(|shard| shard.partitions_warning.clone()))
}

fn lagging_compaction(broker: &BrokerSnapshot) -> Vec<String> {
    broker.snapshots.iter().filter_map(|shard| shard.compaction_warning.clone()).collect()
}

fn growing_lag(broker: &BrokerSnapshot) -> Vec<String> {
    Vec::from_iter(broker.snapshots.iter().find_map(|shard| shard.lag_warning.clone()))
}

fn waiting_balancing(broker: &BrokerSnapshot) -> Vec<String> {
    Vec::from_iter(
        broker.status.controller.as_ref().and_then(|it| it.balancing.as_ref()?.problem()),
    )
}

fn stalled_or_failed(broker: &BrokerSnapshot) -> Vec<String> {
    let what = match broker.status.write_health {
        WriteHealth::Stalled => "writes do not complete, or one of its shards is stuck",
        WriteHealth::Failed => "disk answers with errors",
        WriteHealth::Fit | WriteHealth::Doubtful | WriteHealth::Full => return Vec::new(),
    };
    vec![format!(
        "This broker's {what}. It hands its partitions to the replicas that can write, and returns \
         by itself. Check whether the disk is frozen or failing (dmesg)."
    )]
}

fn failed_only_controller(broker: &BrokerSnapshot) -> Vec<String> {
    Vec::from_iter(broker.status.final_failure().map(str::to_string))
}

fn own_controller(broker: &BrokerSnapshot) -> Vec<String> {
    broker.status.controller.iter().filter_map(|it| it.problem.clone()).collect()
}

fn missing_controller(broker: &BrokerSnapshot) -> Vec<String> {
    let problem = |ControllerOutage { last_tried, why }: &ControllerOutage| {
        format!(
            "No active controller can be reached (last tried {last_tried}: {why}). Leaders, \
             in-sync replicas, topics and settings cannot change, and no broker can start. Check \
             that a majority of the controllers is running and that this broker can reach them."
        )
    };
    let has_other_cause = broker.status.final_failure().is_some();
    broker.status.controller_outage.iter().filter(|_| !has_other_cause).map(problem).collect()
}

fn fenced(broker: &BrokerSnapshot) -> Vec<String> {
    problem_if(
        broker.any_shard(|shard| shard.is_fenced && !shard.is_leaving)
            && !broker.status.write_health.is_down()
            && broker.status.new_address.is_none(),
        "This broker is fenced, so it leads no partitions. That is normal for a moment after a \
         start. If it lasts, the controller does not get this broker's heartbeats: check the \
         network and the broker's log.",
    )
}

/// One problem for each cause, with the replicas that it has taken offline.
fn offline_replicas(broker: &BrokerSnapshot) -> Vec<String> {
    let mut offline: Vec<_> = broker.snapshots.iter().flat_map(|shard| &shard.offline).collect();
    offline.sort_unstable();
    let mut by_cause = BTreeMap::<OfflineCause, PartitionList>::new();
    for (cause, partition) in offline {
        by_cause.entry(*cause).or_default().push(partition);
    }
    let problem = |(cause, partitions): (OfflineCause, PartitionList)| {
        format!("{} ({} offline: {partitions})", cause.advice(), partitions.count())
    };
    by_cause.into_iter().map(problem).collect()
}

fn damaged_objects(broker: &BrokerSnapshot) -> Vec<String> {
    let keys = broker.snapshots.iter().flat_map(|shard| &shard.damaged_objects);
    let mut damaged = PartitionList::default();
    for key in BTreeSet::from_iter(keys) {
        damaged.push(key);
    }
    let text = format!(
        "Objects in the bucket are missing or damaged (at least {}: {damaged}). Readers who \
         need their records get CORRUPT_MESSAGE. Put the objects back if the bucket keeps old \
         versions, or delete their records.",
        damaged.count()
    );
    problem_if(damaged.count() > 0, &text)
}

fn damaged_replicas(broker: &BrokerSnapshot) -> Vec<String> {
    let mut damaged = PartitionList::default();
    for it in broker.snapshots.iter().flat_map(|shard| &shard.unrepaired) {
        damaged.push(it);
    }
    let text = format!(
        "Replicas have damaged records that could not be repaired from another replica ({} in all: \
         {damaged}). Start the other replicas' brokers, and the repair is tried again. If the log \
         shows another cause, move these replicas to other brokers.",
        damaged.count()
    );
    problem_if(damaged.count() > 0, &text)
}

fn outdated_leaders(broker: &BrokerSnapshot) -> Vec<String> {
    let mut logs = PartitionList::default();
    for it in broker.snapshots.iter().flat_map(|shard| &shard.outdated_leaders) {
        logs.push(it);
    }
    let text = format!(
        "Logs take no writes, because they are ahead of the metadata's leader epochs ({} in all: \
         {logs}). The metadata may be an older copy. Restore the newer one, or restart the broker \
         until this ends, because each restart raises the epochs. If somebody has changed the \
         log's leader-epoch-checkpoint, stop the broker and empty that file.",
        logs.count()
    );
    problem_if(logs.count() > 0, &text)
}

/// One problem for each kind of cause, in the words of the first replica that has it.
fn stalled_tiers(broker: &BrokerSnapshot) -> Vec<String> {
    let mut by_cause: Vec<(&TierProblem, PartitionList)> = Vec::new();
    for (cause, partition) in broker.snapshots.iter().flat_map(|shard| &shard.stalled_tiers) {
        let known = by_cause.iter().position(|(it, _)| discriminant(*it) == discriminant(cause));
        let at = known.unwrap_or_else(|| {
            by_cause.push((cause, PartitionList::default()));
            by_cause.len() - 1
        });
        by_cause[at].1.push(partition);
    }
    let problem = |(cause, partitions): (&TierProblem, PartitionList)| {
        let which = format!("{} in all: {partitions}", partitions.count());
        format!("Tiered storage is stalled, so the disk may fill up ({which}). {cause}.")
    };
    by_cause.into_iter().map(problem).collect()
}

/// From this time on, a wait is a problem. Clients give up on a request after 30 seconds.
const FAILING_WAIT: Duration = Duration::from_secs(15);

fn is_failing(broker: &BrokerSnapshot, waiting: &WaitingRequests) -> bool {
    let is_backpressure = matches!(
        waiting.reason,
        ExhaustedResource::RecordMemory | ExhaustedResource::RequestMemory
    ) && broker.log_dirs().iter().any(|dir| dir.is_saturated);
    waiting.reason.is_fault_of_broker() && waiting.longest >= FAILING_WAIT && !is_backpressure
}

fn failing_waits(broker: &BrokerSnapshot) -> Vec<String> {
    describe_waits(broker, |it| is_failing(broker, it))
}

fn long_waits(broker: &BrokerSnapshot) -> Vec<String> {
    describe_waits(broker, |it| it.longest >= LONG_WAIT && !is_failing(broker, it))
}

/// One text for each reason whose longest wait passes the `test`.
fn describe_waits(broker: &BrokerSnapshot, test: impl Fn(&WaitingRequests) -> bool) -> Vec<String> {
    let describe = |reason: ExhaustedResource| {
        let all = broker.snapshots.iter().flat_map(|shard| &shard.waits);
        let first = all.filter(|it| it.reason == reason).max_by_key(|it| it.longest)?;
        test(first).then(|| first.to_string())
    };
    ExhaustedResource::AWAITED.into_iter().filter_map(describe).collect()
}

fn stalled_shares(broker: &BrokerSnapshot) -> Vec<String> {
    let count = broker.sum(|shard| shard.stalled_shares);
    let problem = format!(
        "Share groups stand still on {count} partitions, because their share coordinator is not \
         available. Look at the leaders and replicas of the topic __share_group_state."
    );
    problem_if(count > 0, &problem)
}

fn stuck_letters(broker: &BrokerSnapshot) -> Vec<String> {
    let stuck = broker.snapshots.iter().find_map(|shard| shard.stuck_letters.as_ref());
    Vec::from_iter(stuck.map(|(group, why)| {
        format!(
            "The share group {group} cannot write dead letters, because {why}. Its partitions \
             stand still when too many records wait. Correct that, or delete the group's setting \
             errors.deadletterqueue.topic.name."
        )
    }))
}

fn lacking_journal(broker: &BrokerSnapshot) -> Vec<String> {
    let problem = "A journal cannot be written, so producers are slower. Check the disk and its \
                   free space. If this remains, restart the broker.";
    problem_if(broker.any_shard(|it| it.lacks_journal), problem)
}

fn internal_errors(broker: &BrokerSnapshot) -> Vec<String> {
    let problem = "A request, a coordinator or a share partition has had an internal error in the \
                   last minute. The node goes on by itself. Please report the error in its log.";
    problem_if(broker.status.internal_errors.is_recent(), problem)
}

fn configuration_problems(broker: &BrokerSnapshot) -> Vec<String> {
    broker.snapshots.first().map(|shard| shard.configuration_problems.clone()).unwrap_or_default()
}

fn tls_stores(broker: &BrokerSnapshot) -> Vec<String> {
    broker.status.tls.iter().flat_map(|listener| listener.problems.clone()).collect()
}

fn missing_signing_keys(broker: &BrokerSnapshot) -> Vec<String> {
    broker.status.key_problems.values().cloned().collect()
}

fn unusable_bucket(broker: &BrokerSnapshot) -> Vec<String> {
    broker.status.bucket.iter().filter_map(|bucket| bucket.problem.clone()).collect()
}

/// The backups of all shards usually fail for the same reason, so one of them stands for all.
fn failing_backups(broker: &BrokerSnapshot) -> Vec<String> {
    Vec::from_iter(broker.status.backups.values().find_map(|shard| shard.problem.clone()))
}

fn stopped_mirrors(broker: &BrokerSnapshot) -> Vec<String> {
    broker.status.mirrors.problems()
}

fn maintenance(broker: &BrokerSnapshot) -> Vec<String> {
    problem_if(
        broker.any_shard(|shard| shard.is_in_maintenance),
        "This broker is in maintenance, so it leads only the partitions that no other broker can. \
         `ringlog cluster maintenance ID --end` ends that.",
    )
}

fn incomplete_mirrors(broker: &BrokerSnapshot) -> Vec<String> {
    broker.status.mirrors.warnings()
}

fn full_disk(broker: &BrokerSnapshot) -> Vec<String> {
    let advice = OfflineCause::DiskFull.advice();
    let full = broker.log_dirs().iter().filter(|dir| dir.space.is_full);
    full.map(|dir| format!("producers are refused: {advice} ({})", dir.path)).collect()
}

fn offline_log_dirs(broker: &BrokerSnapshot) -> Vec<String> {
    let problem = |LogDirMetrics { path, problem, .. }: &LogDirMetrics| {
        Some(format!("The log directory {path} is offline: {}.", problem.as_ref()?))
    };
    broker.log_dirs().iter().filter_map(problem).collect()
}

fn leaderless_partitions(broker: &BrokerSnapshot) -> Vec<String> {
    let problem = |ReplicaShortage { partitions, brokers }: &ReplicaShortage| {
        format!(
            "Partitions of the cluster have no leader and cannot be read or written ({} in all: \
             {partitions}). They wait for {}. Start each broker that is down, and look at the \
             health of those that run. If a broker is lost for good, run `ringlog cluster \
             force-leaders`.",
            partitions.count(),
            named(brokers),
        )
    };
    let found = broker.snapshots.iter().map(|shard| &shard.unavailable.leaderless);
    found.filter(|it| it.partitions.count() > 0).map(problem).collect()
}

fn partitions_under_min_isr(broker: &BrokerSnapshot) -> Vec<String> {
    let problem = |ReplicaShortage { partitions, brokers }: &ReplicaShortage| {
        format!(
            "Partitions that this broker leads are below min.insync.replicas and refuse writes \
             with acks=all ({} in all: {partitions}). They wait for {}. Start each broker that is \
             down, and look at the health of those that run.",
            partitions.count(),
            named(brokers),
        )
    };
    let found = broker.snapshots.iter().map(|shard| &shard.unavailable.under_min_isr);
    found.filter(|it| it.partitions.count() > 0).map(problem).collect()
}

fn hanging_transactions(broker: &BrokerSnapshot) -> Vec<String> {
    let mut held = PartitionList::default();
    for it in broker.snapshots.iter().flat_map(|it| &it.hanging_transactions) {
        held.push(it);
    }
    let text = format!(
        "Transactions stay open and cannot be settled yet, so read_committed consumers stand still \
         ({} in all: {held}). Check that all partitions of __transaction_state take writes.",
        held.count()
    );
    problem_if(held.count() > 0, &text)
}

fn settled_transactions(broker: &BrokerSnapshot) -> Vec<String> {
    let partition = broker.snapshots.iter().find_map(|it| it.recently_settled.as_ref());
    let settled = partition.map(|partition| {
        format!(
            "Hanging transactions were settled, for example in {partition}. Consumers may have \
             seen only a part of them. The log names each one."
        )
    });
    let partition = broker.snapshots.iter().find_map(|it| it.recently_forgotten.as_ref());
    let forgotten = partition.map(|partition| {
        format!(
            "Transactions were aborted because their outcome is unknown, for example in \
             {partition}. Their producers may have committed them. The log names each one."
        )
    });
    settled.into_iter().chain(forgotten).collect()
}

fn refused_clients(broker: &BrokerSnapshot) -> Vec<String> {
    broker.refusals(ResponsibleParty::Broker).into_values().collect()
}

fn clients_at_their_limit(broker: &BrokerSnapshot) -> Vec<String> {
    broker.refusals(ResponsibleParty::Client).into_values().collect()
}

fn failing_requests(broker: &BrokerSnapshot) -> Vec<String> {
    let excuses = broker.refusals(ResponsibleParty::Client);
    let failing = broker.snapshots.iter().flat_map(|shard| &shard.failing);
    let failing =
        failing.filter(|it| !excuses.keys().any(|resource| it.symptom.may_come_from(*resource)));
    let named = Vec::from_iter(failing.map(|FailingRequests { api, symptom }| match symptom {
        FailureSymptom::Error(code) => format!("{api} gets {}", code.name()),
        FailureSymptom::Late => format!("{api} is more than {} s late", LATE.as_secs()),
    }));
    let text = format!(
        "Requests keep failing or waiting: {}. If no other reason explains that, read this \
         broker's log, and check its disk and the health of the other brokers.",
        named.join(", ")
    );
    problem_if(!named.is_empty(), &text)
}

fn many_connections(broker: &BrokerSnapshot) -> Vec<String> {
    broker.snapshots.iter().flat_map(|shard| shard.connection_warnings.clone()).collect()
}

fn low_space(broker: &BrokerSnapshot) -> Vec<String> {
    let low = broker.log_dirs().iter().enumerate().filter(|(_, dir)| dir.space.is_low());
    let warnings = low.map(|(index, LogDirMetrics { path, space, .. })| {
        let mut topics = BTreeMap::<&str, u64>::new();
        let replicas = broker.snapshots.iter().flat_map(|shard| &shard.on_low_space);
        for replica in replicas.filter(|it| it.dir.index() == index) {
            *topics.entry(&replica.topic.name).or_default() += replica.bytes;
        }
        let largest = match topics.into_iter().max_by_key(|(_, bytes)| *bytes) {
            Some((name, bytes)) => {
                format!("Its largest topic is {name}, with {} MiB.", bytes >> 20)
            }
            None => "It has no topics.".into(),
        };
        format!(
            "The log directory {path} has only {} of {} MiB left for producers. {largest} {}",
            space.available_bytes >> 20,
            space.total_bytes >> 20,
            ExhaustedResource::DiskSpace.description().remedy
        )
    });
    warnings.collect()
}

/// For example "broker 2" or "brokers 2, 3".
fn named(brokers: &BTreeSet<i32>) -> String {
    let ids: Vec<String> = brokers.iter().map(i32::to_string).collect();
    format!("{} {}", if ids.len() == 1 { "broker" } else { "brokers" }, ids.join(", "))
}

/// Reports that no log is usable. Only a restart reopens a log whose flush has failed.
fn no_usable_log(broker: &BrokerSnapshot) -> Vec<String> {
    let usable = broker.sum(|shard| shard.logs_open + shard.logs_opening);
    problem_if(
        usable == 0 && broker.sum(|shard| shard.logs_lost) > 0,
        "No partition can be used, because flushes have failed. Check the disk, then restart the \
         broker.",
    )
}

fn out_of_service(broker: &BrokerSnapshot) -> Vec<String> {
    // Only a controller can unfence a broker, and without a controller a restart would never end.
    let waits_for_controller = broker.was_ready && broker.status.controller_outage.is_some();
    if broker.any_shard(|shard| shard.stopping || shard.is_leaving) {
        vec!["The broker is stopping.".into()]
    } else if waits_for_controller {
        Vec::new()
    } else if broker.status.new_address.is_some() && broker.any_shard(|shard| shard.is_fenced) {
        new_address(broker)
    } else if broker.any_shard(|shard| shard.is_fenced) {
        fenced(broker)
    } else {
        // The shards learn of the unfencing a moment before the broker takes logins and requests.
        let is_early = broker.shards > 0 && !broker.status.has_served;
        problem_if(is_early, "The broker is starting: it is about to serve its clients.")
    }
}

#[cfg(test)]
mod tests {
    use ringlog_metrics::status::{ControllerStatus, OpeningProgress};

    use super::*;

    fn shard(shard: usize) -> ShardSnapshot {
        ShardSnapshot { shard, logs_open: 3, ..ShardSnapshot::default() }
    }

    fn fenced() -> ShardSnapshot {
        ShardSnapshot { is_fenced: true, ..shard(1) }
    }

    fn serving() -> ProcessStatus {
        ProcessStatus { has_served: true, ..ProcessStatus::default() }
    }

    fn without_controller() -> ProcessStatus {
        let outage = ControllerOutage { last_tried: "host:9093".into(), why: "refused".into() };
        ProcessStatus { controller_outage: Some(outage), ..ProcessStatus::default() }
    }

    #[test]
    fn an_unfenced_broker_is_ready_only_once_it_takes_requests() {
        let early = BrokerSnapshot { shards: 1, snapshots: vec![shard(0)], ..Default::default() };
        assert_eq!([health, ready].map(|probe| probe(&early).is_good), [true, false]);
        assert!(ready(&early).line().contains("starting"));
        assert!(ready(&BrokerSnapshot { status: serving(), ..early }).is_good);
    }

    #[test]
    fn each_reason_is_told() {
        let stopping = ShardSnapshot { stopping: true, ..shard(1) };
        let offline = |cause, number| ShardSnapshot {
            offline: vec![(cause, format!("orders-{number}"))],
            ..shard(number)
        };
        let full = |number| offline(OfflineCause::DiskFull, number);
        let dead = |number| ShardSnapshot {
            logs_lost: 2,
            logs_open: 0,
            ..offline(OfflineCause::FlushFailed, number)
        };
        // Healthy, ready, and a word of why not.
        let cases = [
            (vec![shard(0), shard(1)], true, true, ""),
            (vec![shard(0), offline(OfflineCause::Io, 1)], false, true, "disk error"),
            (vec![full(0), full(1)], false, true, "by itself (2 offline: orders-0, orders-1)"),
            (vec![dead(0), dead(1)], false, false, "No partition can be used"),
            (vec![shard(0)], false, false, "Shard 1 does not answer"),
            (vec![], false, false, "Shard 0 does not answer"),
            (vec![shard(0), stopping], true, false, "stopping"),
            (vec![shard(0), fenced()], false, false, "This broker is fenced"),
            (
                vec![shard(0), ShardSnapshot { is_leaving: true, ..fenced() }],
                true,
                false,
                "stopping",
            ),
        ];
        for (snapshots, healthy, is_ready, why) in cases {
            let broker =
                BrokerSnapshot { shards: 2, snapshots, status: serving(), was_ready: false };
            let health = health(&broker);
            let ready = ready(&broker);
            assert_eq!((health.is_good, ready.is_good), (healthy, is_ready), "{broker:?}");
            let text = health.line() + &ready.line();
            assert!(text.contains(why), "{text}");
            assert_eq!(ready.line().lines().count(), 1);
        }
    }

    #[test]
    fn a_failed_controller_makes_a_node_unready_only_if_no_other_voter_can_lead() {
        for voters in [1, 3] {
            let problem = Some("The controller has stopped.".to_string());
            let own = ControllerStatus {
                has_failed: true,
                is_voter: true,
                voters,
                problem,
                ..Default::default()
            };
            let status = ProcessStatus { controller: Some(own), ..serving() };
            let broker =
                BrokerSnapshot { shards: 1, snapshots: vec![shard(0)], status, was_ready: true };
            assert!(health(&broker).line().contains("The controller has stopped."));
            assert_eq!(ready(&broker).is_good, voters > 1);
        }
    }

    #[test]
    fn a_long_wait_is_a_problem_unless_a_tenant_can_cause_it_for_itself() {
        // The reason, the seconds, whether the broker is healthy, and whether the wait is named.
        let cases = [
            (ExhaustedResource::RecordMemory, 1, true, false),
            (ExhaustedResource::RecordMemory, 6, true, true),
            (ExhaustedResource::RecordMemory, 20, false, true),
            (ExhaustedResource::CodecThread, 20, true, true),
        ];
        for (reason, seconds, is_good, is_named) in cases {
            let longest = Duration::from_secs(seconds);
            let waits = vec![WaitingRequests {
                reason,
                count: 1,
                longest,
                who: "orders-3".into(),
                holder: None,
            }];
            let snapshots = vec![ShardSnapshot { waits, ..shard(0) }];
            let health =
                health(&BrokerSnapshot { shards: 1, snapshots, ..BrokerSnapshot::default() });
            assert_eq!((health.is_good, health.line().contains("orders-3")), (is_good, is_named));
        }
    }

    #[test]
    fn the_errors_of_a_client_at_its_own_limit_are_only_a_warning() {
        let symptom = FailureSymptom::Error(ringlog_wire::ErrorCode::CoordinatorNotAvailable);
        let failing = vec![FailingRequests { api: "OffsetCommit", symptom }];
        let mut snapshots = vec![ShardSnapshot { failing, ..shard(0) }, shard(1)];
        assert_eq!(diagnose(2, snapshots.clone(), Default::default()).problems.len(), 1);
        let mut refusals = ringlog_metrics::refusals::RefusalCounters::default();
        refusals.note(
            0,
            ExhaustedResource::CoordinatorMemory,
            ResponsibleParty::Client,
            &"the group huge",
        );
        snapshots[1].shortages = refusals.metrics(0);
        let HealthFindings { problems, warnings, .. } = diagnose(2, snapshots, Default::default());
        assert!(problems.is_empty() && warnings[0].contains("the group huge"));
    }

    #[test]
    fn the_words_of_the_buckets_server_are_left_out() {
        let mut broker = BrokerSnapshot::default();
        let problem = r#"It failed (403: Denied (message: "arn (a) is old")). Check it."#;
        broker.status.backups.entry(0).or_default().problem = Some(problem.into());
        assert_eq!(health(&broker).body["reasons"], json!(["It failed (403: Denied). Check it."]));
    }

    #[test]
    fn a_recovery_is_healthy_but_not_ready_and_shows_its_progress() {
        let mut broker = BrokerSnapshot::default();
        broker.status.opening = OpeningProgress { logs: 9, logs_done: 2, bytes_read: 1234 };
        let health = health(&broker);
        let ready = ready(&broker);
        assert_eq!((health.is_good, ready.is_good), (true, false));
        let body = json!({"status": "starting", "logs": 9, "logs_opening": 7, "bytes_read": 1234});
        assert_eq!(health.body, body);
        assert!(ready.line().contains("2 of 9 logs are open"), "{ready:?}");
    }

    #[test]
    fn a_broker_that_cannot_start_without_a_controller_says_so() {
        let health =
            health(&BrokerSnapshot { status: without_controller(), ..BrokerSnapshot::default() });
        assert!(!health.is_good);
        assert!(health.line().contains("(last tried host:9093: refused)"), "{health:?}");
    }

    #[test]
    fn a_broker_that_has_served_stays_ready_while_no_controller_can_unfence_it() {
        let snapshots = vec![shard(0), fenced()];
        let status = without_controller();
        let broker = BrokerSnapshot { shards: 2, snapshots, status, was_ready: true };
        assert!(ready(&broker).is_good);
        assert!(!ready(&BrokerSnapshot { was_ready: false, ..broker.clone() }).is_good);
        assert!(!ready(&BrokerSnapshot { status: ProcessStatus::default(), ..broker }).is_good);
    }

    #[test]
    fn a_node_with_a_new_address_is_healthy_but_holds_up_a_rolling_restart() {
        let address = NewAddress { ip: [10, 0, 0, 7].into(), known_at: ringlog_client::now() };
        let verdicts = |snapshot| {
            let mut broker = BrokerSnapshot {
                shards: 1,
                snapshots: vec![snapshot],
                status: serving(),
                ..BrokerSnapshot::default()
            };
            broker.status.new_address = Some(address);
            [health, ready, caught_up].map(|probe| probe(&broker).is_good)
        };
        assert_eq!(verdicts(ShardSnapshot { is_fenced: true, ..shard(0) }), [true, false, false]);
        assert_eq!(verdicts(shard(0)), [true, true, false]);
    }
}
