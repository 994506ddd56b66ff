//! Carries out a plan: it sets a throttle, starts the moves, shows their progress, and removes the
//! throttle again. The controller does the moving, so the moves go on if this command is killed.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::Args;
use ringlog_client::view::{Partition, Quorum, View, address_of};
use ringlog_client::{Bootstrap, Client, Error, Result, check, counted};
use ringlog_config::parse_bytes;
use ringlog_controller::plan::Plan;
use ringlog_metadata::cluster::balance;
use ringlog_metadata::image::{RESOURCE_BROKER, RESOURCE_TOPIC};
use ringlog_metadata::topic_config::MIN_INSYNC_REPLICAS;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::alter_partition_reassignments::{
    self as alter, AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    ReassignablePartition, ReassignableTopic,
};
use ringlog_wire::api::elect_leaders::{self, ElectLeadersRequest, ElectLeadersResponse};
use ringlog_wire::api::incremental_alter_configs::{
    self, AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};
use ringlog_wire::api::list_partition_reassignments::{
    self as list, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use ringlog_wire::api::quorum::StatusResponse;
use ringlog_wire::api::remove_raft_voter::{self, RemoveRaftVoterRequest};
use ringlog_wire::api::unregister_broker::{self, UnregisterBrokerRequest};
use ringlog_wire::api::unregister_controller::{self, UnregisterControllerRequest};
use signal_hook::consts::{SIGINT, SIGTERM};

use super::usage;
use crate::output::{is_confirmed, numbers, say};
use crate::table;

/// How many moves of a plan are listed.
pub const SHOWN_MAX: usize = 20;
/// The replicas that the internal topics should have, as in Kafka's defaults.
const INTERNAL_REPLICAS: usize = 3;
/// The internal topics that are created with their own `min.insync.replicas`.
const OWN_MIN_ISR: [&str; 2] = ["__transaction_state", "__share_group_state"];
/// For how many polls a broker may lag behind the controller after the moves have ended.
const CATCH_UP_POLLS: u32 = 40;
const POLL: Duration = Duration::from_millis(250);
/// The most topics or partitions that one request changes. Each takes up to 2 records, and a
/// controller refuses a request that needs more than 10,000.
const CHANGES_MAX: usize = 2000;
const BAR_WIDTH: usize = 30;

/// The options of the commands that move partitions.
#[derive(Args, Clone, Debug)]
pub struct MoveArgs {
    /// Carry the plan out without asking
    #[arg(long)]
    yes: bool,
    /// The bytes per second that each broker may send, and may receive, for the moves
    #[arg(long, value_name = "SIZE", default_value = "50M")]
    throttle: String,
}

/// Partitions by topic and index, each with its target replicas, or `None` to cancel its move.
type Targets = BTreeMap<(String, i32), Option<Vec<i32>>>;

/// Reads the cluster, which must not be moving partitions.
fn read_at_rest(client: &mut Client) -> Result<View> {
    check_at_rest(client).and_then(|()| View::read(client))
}

fn check_at_rest(client: &mut Client) -> Result<()> {
    match in_progress(client)?.len() {
        0 => Ok(()),
        count => Err(Error::refused(format!(
            "{} being moved. Wait for that, or run `ringlog cluster cancel`",
            counted(count, "partition is", "partitions are")
        ))),
    }
}

/// Measures the cluster, and begins a plan for its running brokers, except for a `leaving` one.
fn begin_plan(bootstrap: &Bootstrap, view: &View, leaving: Option<i32>) -> Plan {
    let staying = view.running().filter(|it| Some(it.broker_id) != leaving);
    let racks = staying.map(|it| (it.broker_id, it.rack.clone())).collect();
    let replicas = view.partitions.iter().map(|it| it.replicas.clone()).collect();
    Plan::new(replicas, racks, &usage::measure(bootstrap, view))
}

pub fn balance(
    bootstrap: &Bootstrap,
    factor: Option<usize>,
    min_isr: Option<u16>,
    args: &MoveArgs,
) -> Result<()> {
    let view = read_at_rest(&mut Client::connect(bootstrap)?)?;
    let bootstrap = &bootstrap.or_at(view.running().map(address_of));
    if let Some(id) = view.brokers.iter().find(|it| it.is_fenced).map(|it| it.broker_id) {
        return Err(Error::refused(format!(
            "broker {id} is not running. Start it, or run `ringlog cluster decommission {id}`"
        )));
    }
    let factor = factor.unwrap_or(0);
    let in_sync = min_isr.map_or(0, usize::from);
    for (flag, count) in [("--replication-factor", factor), ("--min-insync-replicas", in_sync)] {
        if count > view.brokers.len() {
            let brokers = counted(view.brokers.len(), "broker", "brokers");
            return Err(Error::invalid(format!("{flag}: the cluster has only {brokers}")));
        }
    }
    let mut plan = begin_plan(bootstrap, &view, None);
    let factor_of =
        |it: &Partition| if it.is_internal { factor.max(INTERNAL_REPLICAS) } else { factor };
    plan.replicate(|at| factor_of(&view.partitions[at])).map_err(|at| {
        let name = view.partitions[at].name();
        Error::refused(format!("no broker has room for a replica of {name}"))
    })?;
    plan.spread(usize::MAX);
    let mut last_step = "At the end, all partitions get their preferred leaders".to_string();
    last_step.extend(min_isr.map(|it| format!(", and min.insync.replicas becomes {it}")));
    if carry_out(bootstrap, &view, (plan, true), Some(&last_step), args)? {
        let everything = ElectLeadersRequest { topic_partitions: None, ..Default::default() };
        let elected: ElectLeadersResponse =
            Client::connect(bootstrap)?.call(&elect_leaders::API, &everything)?;
        check(elected.error_code, &None)?;
        min_isr.map_or(Ok(()), |count| set_min_isr(bootstrap, &view, count))?;
        say("The cluster is balanced.");
    }
    Ok(())
}

/// Sets the cluster's default, and the values that internal topics have of their own.
fn set_min_isr(bootstrap: &Bootstrap, view: &View, count: u16) -> Result<()> {
    let resource = |resource_type, name: &str| AlterConfigsResource {
        resource_type,
        resource_name: name.into(),
        configs: vec![change(MIN_INSYNC_REPLICAS.into(), Some(count.to_string()))],
    };
    let exists = |name: &&str| view.partitions.iter().any(|it| it.topic == *name);
    let logs = OWN_MIN_ISR.into_iter().filter(exists).map(|name| resource(RESOURCE_TOPIC, name));
    configure(bootstrap, logs.chain([resource(RESOURCE_BROKER, "")]).collect())
}

/// Sets a setting, or deletes it if there is no value.
fn change(name: String, value: Option<String>) -> AlterableConfig {
    const SET: i8 = 0;
    const DELETE: i8 = 1;
    AlterableConfig { name, config_operation: if value.is_some() { SET } else { DELETE }, value }
}

/// Changes settings through `broker`. A topic that is gone is no error.
fn configure(broker: &Bootstrap, resources: Vec<AlterConfigsResource>) -> Result<()> {
    let mut client = Client::connect(broker)?;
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

pub fn decommission(bootstrap: &Bootstrap, id: i32, args: &MoveArgs) -> Result<()> {
    let view = read_at_rest(&mut Client::connect(bootstrap)?)?;
    let bootstrap = &bootstrap.or_at(view.running().map(address_of));
    let broker = view.brokers.iter().find(|it| it.broker_id == id);
    let is_voter = |it: Quorum| it.state.current_voters.iter().any(|it| it.replica_id == id);
    if broker.is_none() && !is_voter(Quorum::read(&mut Client::connect(bootstrap)?)?) {
        return Err(Error::not_found(format!("the cluster has no node {id}")));
    }
    if let Some(lost) = view.partitions.iter().find(|it| it.leader < 0 && it.replicas.contains(&id))
    {
        return Err(Error::refused(format!(
            "{} has no leader, so it cannot be copied. Start its brokers first. If its records \
             are lost for good, delete the topic, or start node {id} with an empty directory",
            lost.name()
        )));
    }
    let mut plan = begin_plan(bootstrap, &view, Some(id));
    plan.evacuate(id).map_err(|at| {
        let (name, count) = (view.partitions[at].name(), view.partitions[at].replicas.len());
        Error::refused(format!(
            "{name} has {count} replicas, and the other running brokers are too few, too full or \
             cordoned. Add a broker first"
        ))
    })?;
    // A pending balancing would fill a running broker again. For a stopped one, it waits.
    let is_running = broker.is_some_and(|it| !it.is_fenced);
    if !carry_out(bootstrap, &view, (plan, is_running), None, args)? {
        return Ok(());
    }
    let is_gone = |view: &View| view.partitions.iter().all(|it| !it.replicas.contains(&id));
    if await_view(bootstrap, is_gone)?.running().any(|it| it.broker_id == id) {
        say(&format!(
            "Broker {id} has no replicas. Stop it, and run this command again to remove it."
        ));
    } else if is_confirmed(&format!("Remove node {id} from the cluster?"), args.yes) {
        remove(bootstrap, id)?;
        say(&format!(
            "Node {id} is removed. Take it out of --voters on the other nodes, if it is listed \
             there."
        ));
    }
    Ok(())
}

/// Removes a stopped node from the voters and from the brokers.
fn remove(bootstrap: &Bootstrap, id: i32) -> Result<()> {
    let quorum = Quorum::read(&mut Client::connect(bootstrap)?)?;
    // This comes first, because it may be refused.
    if let Some(voter) = quorum.state.current_voters.iter().find(|it| it.replica_id == id) {
        let request = RemoveRaftVoterRequest {
            cluster_id: None,
            voter_id: id,
            voter_directory_id: voter.replica_directory_id,
        };
        let status: StatusResponse =
            Client::connect(bootstrap)?.call(&remove_raft_voter::API, &request)?;
        check(status.error_code, &status.error_message)?;
        // Clusters before metadata version 4.4-IV2 keep the registration. The vote is gone anyway.
        let request = UnregisterControllerRequest { controller_id: id };
        let _: Result<StatusResponse> =
            Client::connect(bootstrap)?.call(&unregister_controller::API, &request);
    }
    let status: StatusResponse = Client::connect(bootstrap)?
        .call(&unregister_broker::API, &UnregisterBrokerRequest { broker_id: id })?;
    match status.error_code {
        ErrorCode::BrokerIdNotRegistered => Ok(()),
        code => check(code, &status.error_message),
    }
}

/// Waits until a broker shows the result of the moves that have just ended.
fn await_view(bootstrap: &Bootstrap, is_done: impl Fn(&View) -> bool) -> Result<View> {
    for _ in 0..CATCH_UP_POLLS {
        match View::read(&mut Client::connect(bootstrap)?)? {
            view if is_done(&view) => return Ok(view),
            _ => std::thread::sleep(POLL),
        }
    }
    Err("the partitions are not where the plan wants them. Somebody has cancelled a move or \
         changed a topic in the meantime. Run the command again"
        .into())
}

/// Removes one of the settings in which the controller keeps its own balancing.
fn remove_default(bootstrap: &Bootstrap, name: &str) -> Result<()> {
    let (resource_name, configs) = (String::new(), vec![change(name.into(), None)]);
    let cluster = AlterConfigsResource { resource_type: RESOURCE_BROKER, resource_name, configs };
    configure(bootstrap, vec![cluster])
}

pub fn cancel(bootstrap: &Bootstrap) -> Result<()> {
    let dismissed = remove_default(bootstrap, balance::PENDING);
    let view = View::read(&mut Client::connect(bootstrap)?)?;
    cancel_moves(bootstrap, &view, &view.partitions.iter().collect::<Vec<_>>())?;
    remove_default(bootstrap, balance::THROTTLE).and(dismissed)
}

/// Cancels the moves of these partitions, and removes their throttle even if that fails.
fn cancel_moves(bootstrap: &Bootstrap, view: &View, partitions: &[&Partition]) -> Result<()> {
    let wanted: BTreeSet<_> = partitions.iter().map(|it| (it.topic.clone(), it.index)).collect();
    let cancelled = Client::connect(bootstrap).and_then(|mut client| {
        let moving = in_progress(&mut client)?.into_iter().filter(|it| wanted.contains(it));
        let targets: Targets = moving.map(|it| (it, None)).collect();
        let count = targets.len();
        reassign(&mut client, targets).map(|()| count)
    });
    let count = remove_throttle(bootstrap, view, partitions).and(cancelled)?;
    let moves = counted(count, "move is", "moves are");
    say(&format!("{moves} cancelled. Finished moves stay."));
    Ok(())
}

fn show(moves: &[(&Partition, Vec<i32>)], args: &MoveArgs) {
    let rows = moves
        .iter()
        .take(SHOWN_MAX)
        .map(|(it, to)| vec![it.name(), numbers(&it.replicas), numbers(to)]);
    let copies =
        moves.iter().flat_map(|(it, to)| to.iter().filter(|id| !it.replicas.contains(id))).count();
    say(&format!(
        "{}The plan changes {} and copies {}, at up to {} per second for each broker.",
        table::render(&["PARTITION", "FROM", "TO"], &rows.collect::<Vec<_>>()),
        counted(moves.len(), "partition", "partitions"),
        counted(copies, "replica", "replicas"),
        args.throttle
    ));
    if moves.iter().any(|(it, _)| it.replicas.len() == 1) {
        say(
            "While a partition with one replica is copied, it refuses writes with acks=all unless \
             its min.insync.replicas is 1.",
        );
    }
}

/// Shows the moves and the caller's `last_step`, and makes the moves if the user agrees. Returns
/// whether they are done. With `overrules`, the controller gives up a balancing that is pending.
fn carry_out(
    bootstrap: &Bootstrap,
    view: &View,
    (plan, overrules): (Plan, bool),
    last_step: Option<&str>,
    args: &MoveArgs,
) -> Result<bool> {
    let rate =
        parse_bytes(&args.throttle).map_err(|why| Error::invalid(format!("--throttle: {why}")))?;
    let moves = plan.into_moves().into_iter();
    let moves: Vec<_> = moves.map(|(at, target)| (&view.partitions[at], target)).collect();
    match (moves.is_empty(), last_step) {
        (true, None) => {}
        (true, Some(_)) => say("No replica has to move."),
        (false, _) => show(&moves, args),
    }
    last_step.into_iter().for_each(|step| say(&format!("{step}.")));
    let has_steps = !moves.is_empty() || last_step.is_some();
    if has_steps && !is_confirmed("Carry it out?", args.yes) {
        return Ok(false);
    }
    if overrules {
        remove_default(bootstrap, balance::PENDING)?;
    }
    // The controller or another operator may have begun moves since the plan was made.
    check_at_rest(&mut Client::connect(bootstrap)?)?;
    if moves.is_empty() {
        return Ok(true);
    }
    // The first signal cancels the moves. Afterwards, a signal ends the command as usual.
    let interrupted = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register_conditional_default(signal, Arc::clone(&interrupted))
            .and_then(|_| signal_hook::flag::register(signal, Arc::clone(&interrupted)))
            .map_err(|it| it.to_string())?;
    }
    let partitions: Vec<_> = moves.iter().map(|(partition, _)| *partition).collect();
    let targets = moves.iter().map(|(it, to)| ((it.topic.clone(), it.index), Some(to.clone())));
    let moved = set_throttle(bootstrap, view, &partitions, rate)
        .and_then(|()| reassign(&mut Client::connect(bootstrap)?, targets.collect()))
        .and_then(|()| watch(bootstrap, moves.len(), &interrupted));
    let ended = match moved {
        Ok(()) => remove_throttle(bootstrap, view, &partitions),
        Err(why) => cancel_moves(bootstrap, view, &partitions).and(Err(why)),
    };
    // Until here, a first signal must not end the command, because the throttle would stay.
    interrupted.store(true, Ordering::Relaxed);
    ended?;
    await_view(bootstrap, |now| {
        let now: BTreeMap<_, _> =
            now.partitions.iter().map(|it| (it.name(), &it.replicas)).collect();
        moves.iter().all(|(it, to)| now.get(&it.name()).is_none_or(|replicas| *replicas == to))
    })
    .map(|_| true)
}

/// Shows a progress bar until no move is left. A broker that is away for a while does not end it.
fn watch(bootstrap: &Bootstrap, total: usize, interrupted: &AtomicBool) -> Result<()> {
    let (end, mut shown) = (if std::io::stderr().is_terminal() { '\r' } else { '\n' }, None);
    while !interrupted.load(Ordering::Relaxed) {
        if let Ok(moving) = Client::connect(bootstrap).and_then(|mut it| in_progress(&mut it)) {
            let done = total.saturating_sub(moving.len());
            if shown.replace(done) != Some(done) {
                let (bar, end) =
                    ("#".repeat(BAR_WIDTH * done / total), if done == total { '\n' } else { end });
                eprint!(
                    "[{bar:<BAR_WIDTH$}] {done} of {total} partitions; Ctrl-C cancels the rest{end}"
                );
            }
            if moving.is_empty() {
                return Ok(());
            }
        }
        std::thread::sleep(POLL);
    }
    Err("the command was interrupted".into())
}

fn in_progress(client: &mut Client) -> Result<Vec<(String, i32)>> {
    let listed: ListPartitionReassignmentsResponse =
        client.call(&list::API, &ListPartitionReassignmentsRequest::default())?;
    check(listed.error_code, &listed.error_message)?;
    let of_topic = |topic: list::OngoingTopicReassignment| {
        topic.partitions.into_iter().map(move |it| (topic.name.clone(), it.partition_index))
    };
    Ok(listed.topics.into_iter().flat_map(of_topic).collect())
}

pub fn reassign(client: &mut Client, targets: Targets) -> Result<()> {
    let mut targets = targets.into_iter().peekable();
    while targets.peek().is_some() {
        reassign_at_once(client, targets.by_ref().take(CHANGES_MAX).collect())?;
    }
    Ok(())
}

fn reassign_at_once(client: &mut Client, targets: Targets) -> Result<()> {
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

/// The change that sets the throttle of a broker or of a topic, or removes it without a `value`.
fn throttle(resource_type: i8, name: String, value: Option<&str>) -> AlterConfigsResource {
    let setting = if resource_type == RESOURCE_BROKER { "rate" } else { "replicas" };
    let config =
        |side| change(format!("{side}.replication.throttled.{setting}"), value.map(String::from));
    let configs = ["leader", "follower"].map(config).into();
    AlterConfigsResource { resource_type, resource_name: name, configs }
}

fn throttles_of_topics(
    partitions: &[&Partition],
    value: Option<&str>,
) -> Vec<AlterConfigsResource> {
    let topics: BTreeSet<&String> = partitions.iter().map(|it| &it.topic).collect();
    topics.into_iter().map(|it| throttle(RESOURCE_TOPIC, it.clone(), value)).collect()
}

/// Throttles the replicas of the partitions' topics that are not in sync, on all running brokers.
fn set_throttle(
    bootstrap: &Bootstrap,
    view: &View,
    partitions: &[&Partition],
    rate: u64,
) -> Result<()> {
    configure(bootstrap, throttles_of_topics(partitions, Some("*")))?;
    // Only a broker itself accepts a new value for its own settings.
    view.running().try_for_each(|it| {
        let own = throttle(RESOURCE_BROKER, it.broker_id.to_string(), Some(&rate.to_string()));
        configure(&bootstrap.at(address_of(it)), vec![own])
    })
}

/// Removes the throttle from the partitions' topics and from all brokers. A failure does not keep
/// it from trying the rest.
fn remove_throttle(bootstrap: &Bootstrap, view: &View, partitions: &[&Partition]) -> Result<()> {
    let mut result = configure(bootstrap, throttles_of_topics(partitions, None));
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
