//! `ringlog cluster status`: what a cluster consists of, what is wrong, and what to do about it.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use ringlog_client::{
    Admin, BootstrapServers, Capacity, ClusterStatus, ErrorKind, GapKind, Gaps, PartitionHealth,
    Result, VoterStatus, counted, now,
};
use serde_json::json;

use super::{direct, disks, moves};
use crate::output::{json_with_gaps, numbers, say};
use crate::{table, time};

/// The pause between two looks at the cluster while the command waits.
const POLL: Duration = Duration::from_millis(250);

/// The options of `ringlog cluster status`.
#[derive(Args, Clone, Debug)]
pub struct StatusArgs {
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    /// Wait until the cluster is healthy and its brokers have reached each other, for at most this
    /// long, such as 90s or 5m
    #[arg(long, value_name = "DURATION", num_args = 0..=1, default_missing_value = "120")]
    #[arg(value_parser = time::parse_seconds)]
    wait: Option<u32>,
    /// Count the cluster as healthy only if at least this many brokers are running
    #[arg(long, value_name = "COUNT", default_value_t = 1)]
    brokers: usize,
}

/// What a healthy cluster must have, besides no problems.
#[derive(Clone, Copy)]
struct Demands {
    brokers_min: usize,
    /// A broker with a wrong address looks healthy until the others have tried it.
    all_are_reached: bool,
}

/// Also returns the handle, which knows what the status lacks.
fn read(bootstrap: &BootstrapServers, demands: Demands) -> Result<(ClusterStatus, Admin)> {
    let Demands { brokers_min, all_are_reached } = demands;
    let mut admin = Admin::connect(bootstrap)?;
    let mut status = admin.confirmed_cluster_status()?;
    if status.is_quorum_hidden {
        let hidden = "The state of the controllers is not known. It needs Describe on the cluster.";
        status.problems.push(hidden.into());
    }
    let running = status.brokers.iter().filter(|it| !it.is_fenced).count();
    if running < brokers_min {
        status.problems.push(format!("Only {running} of {brokers_min} brokers are running."));
    }
    if all_are_reached && status.problems.is_empty() && !status.unreached_brokers.is_empty() {
        let ids = numbers(&status.unreached_brokers);
        status.problems.push(format!("These brokers have not answered all the others yet: {ids}."));
    }
    status.is_healthy = status.problems.is_empty();
    Ok((status, admin))
}

fn text(status: &ClusterStatus, capacity: Option<&Capacity>, gaps: &Gaps) -> String {
    let mut text = format!("cluster {}\n", status.cluster_id);
    if let Some(quorum) = &status.quorum {
        let row = |it: &VoterStatus| {
            let role = match (it.id == quorum.leader, it.is_reachable) {
                (true, _) => format!("active in epoch {}", quorum.epoch),
                (false, true) => "standby".into(),
                (false, false) => "unreachable".into(),
            };
            let lag = (quorum.high_watermark - it.log_end_offset.max(0)).max(0);
            vec![it.id.to_string(), it.address.clone().unwrap_or_default(), role, lag.to_string()]
        };
        let rows: Vec<_> = quorum.voters.iter().map(row).collect();
        let head = ["CONTROLLER", "ADDRESS", "STATE", "RECORDS BEHIND"];
        text += &format!("\n{}", table::render(&head, &rows));
    }
    let rows = status.brokers.iter().map(|it| {
        vec![
            it.id.to_string(),
            it.address.clone(),
            match (it.is_fenced, it.is_answering) {
                (true, _) => "fenced".into(),
                (false, true) => "running".into(),
                (false, false) => "no answer".into(),
            },
            it.rack.clone().unwrap_or("-".into()),
            it.leaders.to_string(),
            it.replicas.to_string(),
        ]
    });
    let head = ["BROKER", "ADDRESS", "STATE", "RACK", "LEADERS", "REPLICAS"];
    text += &format!("\n{}\n", table::render(&head, &rows.collect::<Vec<_>>()));
    text.extend(capacity.map(disks::capacity_text));
    text.extend(gaps.texts().map(|gap| format!("Incomplete: {gap}\n")));
    text.extend(status.plan.iter().map(|plan| moves::progress(plan) + "\n"));
    text.extend(status.warnings.iter().map(|warning| format!("Warning: {warning}\n")));
    if status.is_healthy {
        format!(
            "{text}The cluster is healthy. It has {}.",
            counted(status.partitions, "partition", "partitions")
        )
    } else {
        text + &status.problems.join("\n")
    }
}

fn json(status: &ClusterStatus, capacity: Option<&Capacity>, gaps: &Gaps) -> String {
    let names = |is_offline: bool| -> Vec<String> {
        let all = status.unhealthy_partitions.iter();
        let chosen = all.filter(|it| (it.health == PartitionHealth::Offline) == is_offline);
        chosen.map(|it| format!("{}-{}", it.topic, it.partition)).collect()
    };
    let mut object = json!(status);
    object["offline_partitions"] = json!(names(true));
    object["under_replicated_partitions"] = json!(names(false));
    object["disks"] = json!(capacity.map(|capacity| &capacity.disks));
    object["losses"] = json!(capacity.map(|capacity| &capacity.losses));
    json_with_gaps(&object, gaps).trim_end().into()
}

/// Looks at the cluster until it is healthy, `seconds` have passed, or `goes_on` returns false.
fn wait(
    bootstrap: &BootstrapServers,
    demands: Demands,
    seconds: u32,
    mut goes_on: impl FnMut() -> bool,
) -> Result<(ClusterStatus, Admin)> {
    let deadline = now() + Duration::from_secs(seconds.into());
    loop {
        let status = read(bootstrap, demands);
        let is_final = match &status {
            Ok((status, _)) => status.is_healthy,
            Err(error) => error.kind == ErrorKind::LoginFailed,
        };
        if is_final || now() >= deadline || !goes_on() {
            return status;
        }
        std::thread::sleep(POLL);
    }
}

/// Waits until a cluster with this many brokers is healthy. Returns false if `goes_on` has returned
/// false before that.
pub fn wait_until_healthy(
    bootstrap: &BootstrapServers,
    brokers: usize,
    goes_on: impl FnMut() -> bool,
) -> bool {
    let demands = Demands { brokers_min: brokers, all_are_reached: false };
    wait(bootstrap, demands, u32::MAX, goes_on).is_ok_and(|(status, _)| status.is_healthy)
}

pub fn run(bootstrap: &BootstrapServers, args: &StatusArgs) -> Result<ExitCode> {
    let demands = Demands { brokers_min: args.brokers, all_are_reached: args.wait.is_some() };
    let (mut status, mut admin) = wait(bootstrap, demands, args.wait.unwrap_or(0), || true)?;
    status.warnings.extend(direct::forgotten_throttle(bootstrap, &status));
    let capacity = match admin.capacity(&status) {
        Ok(capacity) => Some(capacity),
        Err(why) => {
            admin.gaps.note(GapKind::Rights, format!("The disks are not known: {}.", why.reason));
            None
        }
    };
    status.warnings.extend(capacity.iter().flat_map(|capacity| capacity.warnings.clone()));
    let show = if args.json { json } else { text };
    say(&show(&status, capacity.as_ref(), &admin.gaps));
    Ok(if status.is_healthy { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
