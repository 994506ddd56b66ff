//! `ringlog cluster balance`, `decommission` and `cancel`. A command shows what a plan would do,
//! asks the controller for it, and watches. The plan and its throttle belong to the controller, so
//! the command may end at any time. Clusters with Apache Kafka are left to [`direct`].

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use clap::Args;
use ringlog_client::view::{ClusterView, QuorumInfo, address_of, read_plan};
use ringlog_client::{
    Admin, BootstrapServers, BrokerClient, ConfigScope, Error, ErrorKind, PlanProgress, Result,
    check, counted,
};
use ringlog_controller::plan::{PartitionMove, ReassignmentRound};
use ringlog_metadata::cluster::balance::{self, BalancingJob, BalancingTask};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::quorum::StatusResponse;
use ringlog_wire::api::remove_raft_voter::{self, RemoveRaftVoterRequest};
use ringlog_wire::api::unregister_broker::{self, UnregisterBrokerRequest};
use ringlog_wire::api::unregister_controller::{self, UnregisterControllerRequest};
use ringlog_wire::text::parse_size;

use super::direct::{self, POLL, await_view, check_at_rest};
use super::usage;
use crate::output::{confirm, numbers, say, size};
use crate::table;

/// How many moves of a plan are listed.
pub const SHOWN_MAX: usize = 20;

/// The options of the commands that move partitions.
#[derive(Args, Clone, Debug)]
pub struct MoveArgs {
    /// Carry the plan out without asking
    #[arg(long)]
    yes: bool,
    /// The bytes per second that each broker may copy for the moves
    #[arg(long, value_name = "SIZE", default_value = "50M")]
    throttle: String,
}

/// How a plan has ended for the command.
#[derive(PartialEq, Eq)]
pub enum BalancingOutcome {
    /// All goals are met.
    Complete,
    /// The plan is carried out, but the command does not know that the racks and disks are fine.
    CarriedOut,
}

pub fn balance(
    bootstrap: &BootstrapServers,
    replicas: u16,
    min_isr: u16,
    args: &MoveArgs,
) -> Result<()> {
    let view = ClusterView::read(&mut BrokerClient::connect(bootstrap)?)?;
    let bootstrap = &bootstrap.or_at(view.running().map(address_of));
    if let Some(id) = view.brokers.iter().find(|it| it.is_fenced).map(|it| it.broker_id) {
        return Err(Error::refused(format!(
            "broker {id} is not running. Start it, or run `ringlog cluster decommission {id}`"
        )));
    }
    if let Some(problem) = Admin::connect(bootstrap)?.unreachable_brokers()?.first() {
        return Err(Error::refused(format!("{problem} Nothing was moved")));
    }
    for (flag, count) in [("--replication-factor", replicas), ("--min-insync-replicas", min_isr)] {
        if usize::from(count) > view.brokers.len() {
            let brokers = counted(view.brokers.len(), "broker", "brokers");
            return Err(Error::invalid(format!("{flag}: the cluster has only {brokers}")));
        }
    }
    match run(bootstrap, &view, BalancingTask::Balance { replicas, min_isr }, args)? {
        BalancingOutcome::Complete => say("The cluster is balanced."),
        BalancingOutcome::CarriedOut => say("The plan is carried out."),
    }
    Ok(())
}

pub fn decommission(bootstrap: &BootstrapServers, id: i32, args: &MoveArgs) -> Result<()> {
    let view = ClusterView::read(&mut BrokerClient::connect(bootstrap)?)?;
    let bootstrap = &bootstrap.or_at(view.running().map(address_of));
    let broker = view.brokers.iter().find(|it| it.broker_id == id);
    let is_voter = |it: QuorumInfo| it.state.current_voters.iter().any(|it| it.replica_id == id);
    if broker.is_none() && !is_voter(QuorumInfo::read(&mut BrokerClient::connect(bootstrap)?)?) {
        return Err(Error::not_found(format!("the cluster has no node {id}")));
    }
    let is_gone = |view: &ClusterView| view.partitions.iter().all(|it| !it.replicas.contains(&id));
    if is_gone(&view) {
        if broker.is_some_and(|it| !it.is_fenced) {
            // The controller may be about to fill a broker that has just joined.
            direct::remove_defaults(bootstrap, &[balance::PENDING])?;
        }
    } else {
        run(bootstrap, &view, BalancingTask::Decommission(id), args)?;
    }
    if await_view(bootstrap, is_gone)?.running().any(|it| it.broker_id == id) {
        say(&format!(
            "Broker {id} has no replicas. Stop it, and run this command again to remove it."
        ));
    } else {
        confirm(&format!("Remove node {id} from the cluster?"), args.yes)?;
        remove(bootstrap, id)?;
        say(&format!(
            "Node {id} is removed. Take it out of --voters on the other nodes, if it is listed \
             there."
        ));
    }
    Ok(())
}

/// Removes a stopped node from the voters and from the brokers.
fn remove(bootstrap: &BootstrapServers, id: i32) -> Result<()> {
    let quorum = QuorumInfo::read(&mut BrokerClient::connect(bootstrap)?)?;
    // This comes first, because it may be refused.
    if let Some(voter) = quorum.state.current_voters.iter().find(|it| it.replica_id == id) {
        let request = RemoveRaftVoterRequest {
            cluster_id: None,
            voter_id: id,
            voter_directory_id: voter.replica_directory_id,
        };
        let status: StatusResponse =
            BrokerClient::connect(bootstrap)?.call(&remove_raft_voter::API, &request)?;
        check(status.error_code, &status.error_message)?;
        // Clusters before metadata version 4.4-IV2 keep the registration. The vote is gone anyway.
        let request = UnregisterControllerRequest { controller_id: id };
        let _: Result<StatusResponse> =
            BrokerClient::connect(bootstrap)?.call(&unregister_controller::API, &request);
    }
    let status: StatusResponse = BrokerClient::connect(bootstrap)?
        .call(&unregister_broker::API, &UnregisterBrokerRequest { broker_id: id })?;
    match status.error_code {
        ErrorCode::BrokerIdNotRegistered => Ok(()),
        code => check(code, &status.error_message),
    }
}

pub fn cancel(bootstrap: &BootstrapServers) -> Result<()> {
    // This comes first, or the controller would begin the moves again.
    let dismissed = direct::remove_defaults(bootstrap, &[balance::PLAN, balance::PENDING]);
    let view = ClusterView::read(&mut BrokerClient::connect(bootstrap)?)?;
    let cancelled = direct::cancel_moves(bootstrap, None);
    let topics = view.partitions.iter().map(|it| &it.topic).collect();
    let count = direct::remove_throttle(bootstrap, &view, topics).and(cancelled)?;
    say(&format!("{} cancelled. Finished moves stay.", counted(count, "move is", "moves are")));
    // An Apache controller that has taken over would not remove it.
    direct::remove_defaults(bootstrap, &[balance::THROTTLE]).and(dismissed)
}

/// Shows the plan for `task`, and has it carried out if the user agrees. If the controller is
/// already at that task, only the throttle changes.
pub fn run(
    bootstrap: &BootstrapServers,
    view: &ClusterView,
    task: BalancingTask,
    args: &MoveArgs,
) -> Result<BalancingOutcome> {
    let rate =
        parse_size(&args.throttle).map_err(|why| Error::invalid(format!("--throttle: {why}")))?;
    let job =
        BalancingJob { task: task.clone(), rate: i64::try_from(rate).unwrap_or(i64::MAX).max(1) };
    let status = read_plan(&mut BrokerClient::connect(bootstrap)?)?;
    if status.takes_plans && status.task == Some(task.to_string()) {
        say("The controller is already carrying out this plan.");
        confirm(&format!("Go on at {} per second?", args.throttle), args.yes)?;
        return ask_and_watch(bootstrap, job).map(|()| BalancingOutcome::CarriedOut);
    }
    check_at_rest(&mut BrokerClient::connect(bootstrap)?)?;
    let round = usage::plan(bootstrap, view, &task)?;
    if !status.takes_plans {
        // Nobody but this command checks that the new replicas will be of use.
        usage::check_receivers(bootstrap, view, &round)?;
    }
    show(view, &round, &task, args);
    confirm("Carry it out?", args.yes)?;
    // The controller or another operator may have begun moves in the meantime.
    check_at_rest(&mut BrokerClient::connect(bootstrap)?)?;
    let meets_goals = round.uneven_partitions == 0 && round.crowded_brokers.is_empty();
    if status.takes_plans {
        ask_and_watch(bootstrap, job)?;
    } else {
        say("This cluster's controller cannot carry out plans, so keep this command running. \
             Ctrl-C cancels the moves that have not ended.");
        direct::carry_out(bootstrap, view, job, round)?;
    }
    Ok(if meets_goals { BalancingOutcome::Complete } else { BalancingOutcome::CarriedOut })
}

fn show(view: &ClusterView, round: &ReassignmentRound, task: &BalancingTask, args: &MoveArgs) {
    let ReassignmentRound { moves, is_last, uneven_partitions, crowded_brokers } = round;
    let row = |it: &PartitionMove| {
        vec![format!("{}-{}", it.topic, it.index), numbers(&it.from), numbers(&it.to)]
    };
    let rows = Vec::from_iter(moves.iter().take(SHOWN_MAX).map(row));
    if moves.is_empty() {
        say("No replica has to move.");
    } else {
        say(&format!(
            "{}The plan changes {} and copies {}, at {} per second for each broker.",
            table::render(&["PARTITION", "FROM", "TO"], &rows),
            counted(moves.len(), "partition", "partitions"),
            counted(moves.iter().flat_map(PartitionMove::added).count(), "replica", "replicas"),
            args.throttle
        ));
    }
    if moves.iter().any(|it| it.from.len() == 1) {
        say(
            "While a partition with one replica is copied, it refuses writes with acks=all unless \
             its min.insync.replicas is 1.",
        );
    }
    if *uneven_partitions > 0 {
        let partitions = counted(*uneven_partitions, "partition", "partitions");
        say(&format!("Warning: this leaves {partitions} uneven over the racks."));
    }
    // The planner does not count this as uneven, if the rack's last broker is leaving.
    let narrowed = moves.iter().filter(|planned| loses_a_rack(view, planned)).count();
    if narrowed > 0 {
        let partitions = counted(narrowed, "partition", "partitions");
        say(&format!(
            "Warning: this leaves {partitions} in fewer racks than now. The loss of one rack can \
             then stop their writes."
        ));
    }
    if !crowded_brokers.is_empty() {
        let brokers = numbers(crowded_brokers);
        say(&format!("Warning: this leaves a disk over 80 % full on these brokers: {brokers}."));
    }
    if !is_last {
        say("Further moves follow when these have made room for them.");
    }
    if task.chosen_count().is_none() {
        say("At the end, all partitions get their preferred leaders.");
    }
    if let BalancingTask::Balance { min_isr: count @ 1.., .. } = task {
        say(&format!("Then min.insync.replicas becomes {count}."));
    }
}

/// Gives the controller a job, and shows its progress until it is done or stalls.
fn ask_and_watch(bootstrap: &BootstrapServers, job: BalancingJob) -> Result<()> {
    let plan = BTreeMap::from([(balance::PLAN.to_string(), job.to_string())]);
    Admin::connect(bootstrap)?.change_settings(&ConfigScope::Cluster, &plan, &[])?;
    say("The controller goes on if you end this command. `ringlog cluster cancel` stops it.");
    let task = job.task.to_string();
    let mut shown = String::new();
    loop {
        std::thread::sleep(POLL);
        let status = match BrokerClient::connect(bootstrap).and_then(|mut it| read_plan(&mut it)) {
            Ok(status) => status,
            Err(why) if matches!(why.kind, ErrorKind::LoginFailed | ErrorKind::NotAuthorized) => {
                return Err(why);
            }
            // A broker or the controller may be away for a while.
            Err(_) => continue,
        };
        match PlanProgress::of(&status).filter(|it| it.task == task) {
            Some(PlanProgress { problem: Some(problem), .. }) => {
                return Err(Error::refused(format!(
                    "{problem} The controller keeps trying until you run `ringlog cluster cancel`"
                )));
            }
            Some(plan) if progress(&plan) != shown => {
                shown = progress(&plan);
                say(&shown);
            }
            Some(_) => {}
            None if status.completed.as_ref() == Some(&task) => return Ok(()),
            None => {
                return Err(
                    "the plan was cancelled, or a new controller does not know how it has \
                            ended. Run the command again to see what is left"
                        .into(),
                );
            }
        }
    }
}

/// A sentence about how far a plan has come.
pub fn progress(plan: &PlanProgress) -> String {
    match plan.moving_partitions {
        ..=0 => format!("The controller prepares the moves of the plan `{}`.", plan.task),
        count => format!(
            "The plan `{}` moves {}, with {} left to copy, at {} per second for each broker.",
            plan.task,
            counted(count as usize, "partition", "partitions"),
            size(plan.bytes_left),
            size(plan.bytes_per_second)
        ),
    }
}

/// Whether a partition's new replicas are in fewer racks than its present ones.
fn loses_a_rack(view: &ClusterView, planned: &PartitionMove) -> bool {
    let racks_of = |replicas: &[i32]| {
        let brokers = view.brokers.iter().filter(|broker| replicas.contains(&broker.broker_id));
        BTreeSet::from_iter(brokers.filter_map(|broker| broker.rack.as_deref())).len()
    };
    racks_of(&planned.to) < racks_of(&planned.from)
}
