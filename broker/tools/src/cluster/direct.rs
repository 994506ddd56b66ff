//! Moves partitions with Kafka's own requests, in a cluster whose controller takes no plans because
//! it or a broker is Apache Kafka. The command then has to run until the end.
//!
//! Only the receiving side is throttled. Kafka's throttle for leaders cannot tell a new replica
//! from one that catches up after a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ringlog_client::view::{ClusterView, address_of};
use ringlog_client::{
    Admin, BootstrapServers, BrokerClient, ClusterStatus, ConfigScope, Error, Result,
    SettingSource, check, counted,
};
use ringlog_controller::plan::{PartitionMove, ReassignmentRound};
use ringlog_metadata::cluster::balance::{self, BalancingJob, BalancingTask};
use ringlog_metadata::image::{RESOURCE_BROKER, RESOURCE_TOPIC};
use ringlog_metadata::topic_config::MIN_INSYNC_REPLICAS;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::alter_partition_reassignments::{
    self as alter, AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    ReassignablePartition, ReassignableTopic,
};
use ringlog_wire::api::elect_leaders::{
    self, ElectLeadersRequest, ElectLeadersResponse, TopicPartitions,
};
use ringlog_wire::api::incremental_alter_configs::{
    self, AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};
use ringlog_wire::api::list_partition_reassignments::{
    self as list, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use super::usage;
use crate::output::say;

/// The pause between two looks at the moves.
pub const POLL: Duration = Duration::from_millis(250);
/// For how many polls a broker may lag behind the controller after the moves have ended.
const CATCH_UP_POLLS: u32 = 40;
/// The most topics or partitions that one request changes. Each takes up to 2 records, and a
/// controller refuses a request that needs more than 10,000.
const CHANGES_MAX: usize = 2000;
/// The most partitions that move at a time. A topic's list of throttled replicas has to fit into
/// the 32,767 bytes of a setting.
const MOVES_MAX: usize = 1000;
/// How long `cluster status` waits for a broker's settings.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(3);

/// Partitions by topic and index, each with its target replicas, or `None` to cancel its move.
type Targets = BTreeMap<(String, i32), Option<Vec<i32>>>;

/// Carries out a job, beginning with a `round` that was planned for `view`.
pub fn carry_out(
    bootstrap: &BootstrapServers,
    view: &ClusterView,
    job: BalancingJob,
    mut round: ReassignmentRound,
) -> Result<()> {
    // A Ringlog controller would otherwise take its own plan up again later.
    remove_defaults(bootstrap, &balance::STATE)?;
    // The first signal cancels the moves. Afterwards, a signal ends the command as usual, except
    // that a dropped connection may send SIGHUP twice.
    let interrupted = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register_conditional_default(signal, Arc::clone(&interrupted))
            .map_err(|it| it.to_string())?;
    }
    for signal in [SIGHUP, SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&interrupted))
            .map_err(|it| it.to_string())?;
    }
    loop {
        for moves in round.moves.chunks(MOVES_MAX) {
            run_moves(bootstrap, view, moves, job.rate, &interrupted)?;
        }
        let now = await_view(bootstrap, |now| has_arrived(now, &round.moves))?;
        if round.is_last {
            break;
        }
        round = usage::plan(bootstrap, &now, &job.task)?;
    }
    interrupted.store(true, Ordering::Relaxed);
    let topic_partitions = match &job.task {
        BalancingTask::Move { topic, index, .. } => {
            Some(vec![TopicPartitions { topic: topic.clone(), partitions: vec![*index] }])
        }
        BalancingTask::Replicate { .. } => return Ok(()),
        _ => None,
    };
    let request = ElectLeadersRequest { topic_partitions, ..Default::default() };
    let elected: ElectLeadersResponse =
        BrokerClient::connect(bootstrap)?.call(&elect_leaders::API, &request)?;
    check(elected.error_code, &None)?;
    if let BalancingTask::Balance { min_isr: count @ 1.., .. } = job.task {
        set_min_isr(bootstrap, view, count)?;
    }
    Ok(())
}

fn has_arrived(view: &ClusterView, moves: &[PartitionMove]) -> bool {
    let now: BTreeMap<_, _> =
        view.partitions.iter().map(|it| ((&it.topic, it.index), &it.replicas)).collect();
    moves.iter().all(|it| now.get(&(&it.topic, it.index)).is_none_or(|now| **now == it.to))
}

/// Makes moves under a throttle. If that fails, it cancels them. It always removes the throttle.
fn run_moves(
    bootstrap: &BootstrapServers,
    view: &ClusterView,
    moves: &[PartitionMove],
    rate: i64,
    interrupted: &AtomicBool,
) -> Result<()> {
    let targets: Targets =
        moves.iter().map(|it| ((it.topic.clone(), it.index), Some(it.to.clone()))).collect();
    let moved = set_throttle(bootstrap, view, moves, rate)
        .and_then(|()| reassign(&mut BrokerClient::connect(bootstrap)?, targets.clone()))
        .and_then(|()| watch(bootstrap, interrupted))
        .or_else(|why| cancel_moves(bootstrap, Some(&targets)).and(Err(why)));
    remove_throttle(bootstrap, view, moves.iter().map(|it| &it.topic).collect()).and(moved)
}

/// Waits until no move is left. A broker that is away for a while does not end it.
fn watch(bootstrap: &BootstrapServers, interrupted: &AtomicBool) -> Result<()> {
    let mut shown = None;
    while !interrupted.load(Ordering::Relaxed) {
        match BrokerClient::connect(bootstrap)
            .and_then(|mut it| in_progress(&mut it))
            .map(|it| it.len())
        {
            Ok(0) => return Ok(()),
            Ok(count) if shown.replace(count) != Some(count) => {
                say(&format!("{} being moved.", counted(count, "partition is", "partitions are")));
            }
            _ => {}
        }
        std::thread::sleep(POLL);
    }
    Err("the command was interrupted, and has cancelled the moves that had not ended".into())
}

/// Cancels the running moves, or `only` some of them. Returns their number.
pub fn cancel_moves(bootstrap: &BootstrapServers, only: Option<&Targets>) -> Result<usize> {
    let mut client = BrokerClient::connect(bootstrap)?;
    let mut targets: Targets = in_progress(&mut client)?.into_iter().map(|it| (it, None)).collect();
    targets.retain(|it, _| only.is_none_or(|only| only.contains_key(it)));
    let count = targets.len();
    reassign(&mut client, targets).map(|()| count)
}

/// Fails if partitions are being moved.
pub fn check_at_rest(client: &mut BrokerClient) -> Result<()> {
    match in_progress(client)?.len() {
        0 => Ok(()),
        count => Err(Error::refused(format!(
            "{} being moved. Wait for that, or run `ringlog cluster cancel`",
            counted(count, "partition is", "partitions are")
        ))),
    }
}

/// Waits until a broker shows the result of the moves that have just ended.
///
/// # Errors
/// No broker can be asked, or `is_done` is still false after the last poll.
pub fn await_view(
    bootstrap: &BootstrapServers,
    is_done: impl Fn(&ClusterView) -> bool,
) -> Result<ClusterView> {
    for _ in 0..CATCH_UP_POLLS {
        match ClusterView::read(&mut BrokerClient::connect(bootstrap)?)? {
            view if is_done(&view) => return Ok(view),
            _ => std::thread::sleep(POLL),
        }
    }
    Err("the partitions are not where the plan wants them. Somebody has cancelled a move or \
         changed a topic in the meantime. Run the command again"
        .into())
}

/// Sets the cluster's default, and the values that internal topics have of their own.
fn set_min_isr(bootstrap: &BootstrapServers, view: &ClusterView, count: u16) -> Result<()> {
    let resource = |resource_type, name: &str| AlterConfigsResource {
        resource_type,
        resource_name: name.into(),
        configs: vec![change(MIN_INSYNC_REPLICAS.into(), Some(count.to_string()))],
    };
    let exists = |name: &&str| view.partitions.iter().any(|it| it.topic == *name);
    let logs =
        balance::OWN_MIN_ISR.into_iter().filter(exists).map(|name| resource(RESOURCE_TOPIC, name));
    configure(bootstrap, logs.chain([resource(RESOURCE_BROKER, "")]).collect())
}

/// Sets a setting, or deletes it if there is no value.
fn change(name: String, value: Option<String>) -> AlterableConfig {
    const SET: i8 = 0;
    const DELETE: i8 = 1;
    AlterableConfig { name, config_operation: if value.is_some() { SET } else { DELETE }, value }
}

/// Changes settings through `broker`. A topic that is gone is no error.
fn configure(broker: &BootstrapServers, resources: Vec<AlterConfigsResource>) -> Result<()> {
    let mut client = BrokerClient::connect(broker)?;
    resources.chunks(CHANGES_MAX).try_for_each(|some| {
        let request =
            IncrementalAlterConfigsRequest { resources: some.to_vec(), validate_only: false };
        let response: IncrementalAlterConfigsResponse =
            client.call(&incremental_alter_configs::API, &request)?;
        let results = response.responses.iter();
        let mut results = results.filter(|it| it.error_code != ErrorCode::UnknownTopicOrPartition);
        results.try_for_each(|it| check(it.error_code, &it.error_message))
    })
}

/// Removes defaults of the cluster.
pub fn remove_defaults(bootstrap: &BootstrapServers, names: &[&str]) -> Result<()> {
    let names = Vec::from_iter(names.iter().map(ToString::to_string));
    Admin::connect(bootstrap)?.change_settings(&ConfigScope::Cluster, &BTreeMap::new(), &names)
}

fn in_progress(client: &mut BrokerClient) -> Result<Vec<(String, i32)>> {
    let listed: ListPartitionReassignmentsResponse =
        client.call(&list::API, &ListPartitionReassignmentsRequest::default())?;
    check(listed.error_code, &listed.error_message)?;
    let of_topic = |topic: list::OngoingTopicReassignment| {
        topic.partitions.into_iter().map(move |it| (topic.name.clone(), it.partition_index))
    };
    Ok(listed.topics.into_iter().flat_map(of_topic).collect())
}

pub fn reassign(client: &mut BrokerClient, targets: Targets) -> Result<()> {
    let mut targets = targets.into_iter().peekable();
    while targets.peek().is_some() {
        reassign_at_once(client, targets.by_ref().take(CHANGES_MAX).collect())?;
    }
    Ok(())
}

fn reassign_at_once(client: &mut BrokerClient, targets: Targets) -> Result<()> {
    let mut by_topic = BTreeMap::<String, Vec<_>>::new();
    for ((topic, partition_index), replicas) in targets {
        by_topic
            .entry(topic)
            .or_default()
            .push(ReassignablePartition { partition_index, replicas });
    }
    let topics =
        by_topic.into_iter().map(|(name, partitions)| ReassignableTopic { name, partitions });
    let request =
        AlterPartitionReassignmentsRequest { topics: topics.collect(), ..Default::default() };
    let response: AlterPartitionReassignmentsResponse = client.call(&alter::API, &request)?;
    check(response.error_code, &response.error_message)?;
    // A move may end just before it is cancelled.
    let results = response.responses.iter().flat_map(|topic| &topic.partitions);
    let mut results = results.filter(|it| it.error_code != ErrorCode::NoReassignmentInProgress);
    results.try_for_each(|it| check(it.error_code, &it.error_message))
}

/// The change that sets the followers' throttle of a broker or of a topic, or removes it without a
/// `value`. It always removes the leaders' throttle.
fn throttle(resource_type: i8, name: String, value: Option<String>) -> AlterConfigsResource {
    let setting = if resource_type == RESOURCE_BROKER { "rate" } else { "replicas" };
    let config = |side, value| change(format!("{side}.replication.throttled.{setting}"), value);
    let configs = vec![config("leader", None), config("follower", value)];
    AlterConfigsResource { resource_type, resource_name: name, configs }
}

/// The changes that throttle the new replicas of `moves`, which are sorted by topic.
fn throttles_of_topics(moves: &[PartitionMove]) -> Vec<AlterConfigsResource> {
    let of_topic = |moves: &[PartitionMove]| {
        let added = moves.iter().flat_map(|it| it.added().map(|id| format!("{}:{id}", it.index)));
        throttle(RESOURCE_TOPIC, moves[0].topic.clone(), Some(Vec::from_iter(added).join(",")))
    };
    moves.chunk_by(|one, other| one.topic == other.topic).map(of_topic).collect()
}

fn set_throttle(
    bootstrap: &BootstrapServers,
    view: &ClusterView,
    moves: &[PartitionMove],
    rate: i64,
) -> Result<()> {
    configure(bootstrap, throttles_of_topics(moves))?;
    // Only a broker itself accepts a new value for its own settings.
    view.running().try_for_each(|it| {
        let own = throttle(RESOURCE_BROKER, it.broker_id.to_string(), Some(rate.to_string()));
        configure(&bootstrap.at(address_of(it)), vec![own])
    })
}

/// Removes the throttle from these topics and from all brokers. A failure does not keep it from
/// trying the rest.
pub fn remove_throttle(
    bootstrap: &BootstrapServers,
    view: &ClusterView,
    topics: BTreeSet<&String>,
) -> Result<()> {
    let of_topics = topics.into_iter().map(|it| throttle(RESOURCE_TOPIC, it.clone(), None));
    let mut result = configure(bootstrap, of_topics.collect());
    for broker in &view.brokers {
        let own = vec![throttle(RESOURCE_BROKER, broker.broker_id.to_string(), None)];
        // A Ringlog broker does this for any other broker, and an Apache broker only for itself.
        if configure(bootstrap, own.clone()).is_err() && !broker.is_fenced {
            result = result.and(configure(&bootstrap.at(address_of(broker)), own));
        }
    }
    result
        .map_err(|why| why.about("a throttle is still set until you run `ringlog cluster cancel`"))
}

/// A warning if Kafka's throttle is set although nothing moves, as after a command that was killed.
/// That command has set it on all brokers, so one of them is asked.
pub fn forgotten_throttle(bootstrap: &BootstrapServers, status: &ClusterStatus) -> Option<String> {
    const RATE: &str = "follower.replication.throttled.rate";
    status.quorum.as_ref()?;
    let id = status.brokers.iter().find(|it| !it.is_fenced)?.id;
    let mut admin = Admin::connect(&bootstrap.clone().with_timeout(SETTINGS_TIMEOUT)).ok()?;
    let settings = admin.settings(&ConfigScope::Broker(id)).ok()?;
    settings.iter().find(|it| it.name == RATE && it.source == SettingSource::Broker)?;
    admin.with_any(check_at_rest).ok()?;
    Some(format!(
        "Broker {id} has {RATE}, although no partition is being moved. That can keep replicas out \
         of sync. `ringlog cluster cancel` removes all such throttles."
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_new_replicas_are_throttled() {
        let moved = |index, to| PartitionMove { topic: "t".into(), index, from: vec![1, 2], to };
        let moves = [moved(0, vec![1, 3]), moved(1, vec![2, 1]), moved(7, vec![4, 3])];
        let expected = [
            change("leader.replication.throttled.replicas".into(), None),
            change("follower.replication.throttled.replicas".into(), Some("0:3,7:4,7:3".into())),
        ];
        assert_eq!(throttles_of_topics(&moves)[0].configs, expected);
    }
}
