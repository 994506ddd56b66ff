//! `ringlog cluster status`: what a cluster consists of, what is wrong, and what to do about it.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use ringlog_wire::api::describe_quorum::ReplicaState;
use serde_json::json;

use super::view::{Partition, Quorum, View, address_of, say};
use crate::tool::client::{Bootstrap, Client};
use crate::tool::table;

/// A voter counts as unreachable if it has not fetched for this many milliseconds.
const SILENT_MS: i64 = 3000;
/// The most partitions that one sentence names.
const NAMED_MAX: usize = 5;
/// The pause between two looks at the cluster while the command waits.
const POLL: Duration = Duration::from_millis(250);

/// The options of `ringlog cluster status`.
#[derive(Args, Clone, Debug)]
pub struct StatusArgs {
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    /// Wait until the cluster is healthy, for at most this many seconds
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "120")]
    wait: Option<u32>,
    /// Count the cluster as healthy only if at least this many brokers are running
    #[arg(long, value_name = "COUNT", default_value_t = 1)]
    brokers: usize,
}

struct Status {
    view: View,
    quorum: Option<Quorum>,
    problems: Vec<String>,
}

fn is_offline(partition: &&Partition) -> bool {
    partition.leader < 0
}

fn is_under_replicated(partition: &&Partition) -> bool {
    partition.leader >= 0 && partition.isr.len() < partition.replicas.len()
}

impl Quorum {
    /// The leader's clock, in milliseconds since 1970.
    fn now_ms(&self) -> i64 {
        self.state.current_voters.iter().map(|it| it.last_fetch_timestamp).max().unwrap_or(0)
    }

    /// Whether a replica has fetched recently.
    fn is_heard(&self, replica: &ReplicaState) -> bool {
        replica.last_fetch_timestamp >= self.now_ms() - SILENT_MS
    }

    /// Reads the quorum until each voter has fetched again or counts as unreachable. Otherwise a
    /// voter that has just died would look healthy.
    fn read_confirmed(client: &mut Client) -> Result<Quorum, String> {
        let mut quorum = Quorum::read(client)?;
        let began_ms = quorum.now_ms();
        for _ in 0..=SILENT_MS as u128 / POLL.as_millis() {
            let is_unconfirmed =
                |it: &ReplicaState| quorum.is_heard(it) && it.last_fetch_timestamp < began_ms;
            if !quorum.state.current_voters.iter().any(is_unconfirmed) {
                break;
            }
            std::thread::sleep(POLL);
            quorum = Quorum::read(client)?;
        }
        quorum.state.current_voters.sort_by_key(|it| it.replica_id);
        Ok(quorum)
    }

    fn problems(&self) -> impl Iterator<Item = String> {
        let silent = self.state.current_voters.iter().filter(|it| !self.is_heard(it));
        let silent = silent.map(|it| {
            format!("Controller {} does not answer. Start it, or look at its log.", it.replica_id)
        });
        let running = self.state.observers.iter().filter(|it| self.is_heard(it));
        let voteless = running.filter(|it| self.address(it.replica_id).is_some()).map(|it| {
            let id = it.replica_id;
            format!(
                "A controller with id {id} runs without a vote. If that lasts, see its /health."
            )
        });
        let is_behind = |it: &&ReplicaState| {
            it.log_end_offset < self.state.high_watermark
                && it.last_caught_up_timestamp < self.now_ms() - SILENT_MS
        };
        let behind = self.state.current_voters.iter().filter(|it| self.is_heard(it));
        let behind = behind.filter(is_behind).map(|it| {
            format!("Controller {} has not caught up. If that lasts, see its log.", it.replica_id)
        });
        silent.chain(behind).chain(voteless)
    }
}

impl Status {
    fn read(bootstrap: &Bootstrap, brokers_min: usize) -> Result<Status, String> {
        let mut client = Client::connect(bootstrap)?;
        let quorum = Quorum::read_confirmed(&mut client);
        let view = View::read(&mut client)?;
        let mut problems = match &quorum {
            Ok(quorum) => quorum.problems().collect(),
            Err(why) => vec![format!(
                "There is no active controller, so the rest of this report may be out of date. The \
                 broker says: {why}"
            )],
        };
        problems.extend(view.brokers.iter().filter(|it| it.is_fenced).map(|it| {
            let id = it.broker_id;
            format!(
                "Broker {id} is stopped, starting or cut off. Start it, or if it is gone for good, \
                 run `ringlog cluster decommission {id}`."
            )
        }));
        if view.running().count() < brokers_min {
            problems.push(format!(
                "Only {} of {brokers_min} brokers are running.",
                view.running().count()
            ));
        }
        problems.extend(shortage(view.partitions.iter().filter(is_offline), "have no leader"));
        problems.extend(view.partitions.iter().any(|it| is_offline(&it)).then(|| {
            "If the stopped brokers are gone for good, run `ringlog cluster force-leaders`.".into()
        }));
        let lacking = view.partitions.iter().filter(is_under_replicated);
        problems.extend(shortage(lacking, "have replicas that are not in sync"));
        Ok(Status { view, quorum: quorum.ok(), problems })
    }

    fn text(&self) -> String {
        let mut text = format!("cluster {}\n", self.view.cluster_id);
        if let Some(quorum) = &self.quorum {
            let state = &quorum.state;
            let row = |it: &ReplicaState| {
                let role = match (it.replica_id == state.leader_id, quorum.is_heard(it)) {
                    (true, _) => format!("active in epoch {}", state.leader_epoch),
                    (false, true) => "standby".into(),
                    (false, false) => "unreachable".into(),
                };
                let lag = (state.high_watermark - it.log_end_offset.max(0)).max(0);
                let address = quorum.address(it.replica_id).unwrap_or_default();
                vec![it.replica_id.to_string(), address, role, lag.to_string()]
            };
            let rows: Vec<_> = state.current_voters.iter().map(row).collect();
            text += &format!(
                "\n{}",
                table::render(&["CONTROLLER", "ADDRESS", "STATE", "RECORDS BEHIND"], &rows)
            );
        }
        let rows = self.view.brokers.iter().map(|it| {
            let (leaders, replicas) = self.load_of(it.broker_id);
            let state = if it.is_fenced { "fenced" } else { "running" }.to_string();
            let rack = it.rack.clone().unwrap_or("-".into());
            vec![
                it.broker_id.to_string(),
                address_of(it),
                state,
                rack,
                leaders.to_string(),
                replicas.to_string(),
            ]
        });
        let head = ["BROKER", "ADDRESS", "STATE", "RACK", "LEADERS", "REPLICAS"];
        text += &format!("\n{}\n", table::render(&head, &rows.collect::<Vec<_>>()));
        match &self.problems[..] {
            [] => {
                text + &format!(
                    "The cluster is healthy. It has {} partitions.",
                    self.view.partitions.len()
                )
            }
            problems => text + &problems.join("\n"),
        }
    }

    /// How many partitions a broker leads, and how many replicas it has.
    fn load_of(&self, id: i32) -> (usize, usize) {
        let own = self.view.partitions.iter().filter(|it| it.replicas.contains(&id));
        (own.clone().filter(|it| it.leader == id).count(), own.count())
    }

    fn json(&self) -> String {
        let names = |test: fn(&&Partition) -> bool| -> Vec<String> {
            self.view.partitions.iter().filter(test).map(Partition::name).collect()
        };
        let quorum = self.quorum.as_ref().map(|quorum| {
            let voters = quorum.state.current_voters.iter().map(|it| {
                json!({
                    "id": it.replica_id,
                    "directory_id": it.replica_directory_id.to_string(),
                    "address": quorum.address(it.replica_id),
                    "log_end_offset": it.log_end_offset,
                    "is_reachable": quorum.is_heard(it),
                })
            });
            json!({
                "leader": quorum.state.leader_id,
                "epoch": quorum.state.leader_epoch,
                "high_watermark": quorum.state.high_watermark,
                "voters": voters.collect::<Vec<_>>(),
            })
        });
        let brokers = self.view.brokers.iter().map(|it| {
            json!({
                "id": it.broker_id,
                "address": address_of(it),
                "rack": it.rack,
                "is_fenced": it.is_fenced,
                "leaders": self.load_of(it.broker_id).0,
                "replicas": self.load_of(it.broker_id).1,
            })
        });
        let status = json!({
            "cluster_id": self.view.cluster_id,
            "is_healthy": self.problems.is_empty(),
            "problems": self.problems,
            "quorum": quorum,
            "brokers": brokers.collect::<Vec<_>>(),
            "partitions": self.view.partitions.len(),
            "offline_partitions": names(is_offline),
            "under_replicated_partitions": names(is_under_replicated),
        });
        status.to_string()
    }
}

/// A sentence about partitions that lack replicas, if there are any.
fn shortage<'a>(partitions: impl Iterator<Item = &'a Partition>, what: &str) -> Option<String> {
    let partitions: Vec<_> = partitions.collect();
    let missing =
        partitions.iter().flat_map(|it| it.replicas.iter().filter(|id| !it.isr.contains(id)));
    let brokers: Vec<String> =
        missing.collect::<BTreeSet<_>>().iter().map(ToString::to_string).collect();
    let names: Vec<String> = partitions.iter().take(NAMED_MAX).map(|it| it.name()).collect();
    (!partitions.is_empty()).then(|| {
        let (count, names, brokers) = (partitions.len(), names.join(", "), brokers.join(", "));
        format!(
            "{count} partitions {what}, among them {names}. They wait for these brokers: {brokers}."
        )
    })
}

/// Looks at the cluster until it is healthy, `seconds` have passed, or `goes_on` returns false.
fn wait(
    bootstrap: &Bootstrap,
    brokers_min: usize,
    seconds: u32,
    mut goes_on: impl FnMut() -> bool,
) -> Result<Status, String> {
    let (deadline, mut status) = (
        crate::tool::now() + Duration::from_secs(seconds.into()),
        Status::read(bootstrap, brokers_min),
    );
    while !status.as_ref().is_ok_and(|it| it.problems.is_empty())
        && crate::tool::now() < deadline
        && goes_on()
    {
        std::thread::sleep(POLL);
        status = Status::read(bootstrap, brokers_min);
    }
    status
}

/// Waits until a cluster with this many brokers is healthy. Returns false if `goes_on` has returned
/// false before that.
pub fn wait_until_healthy(
    bootstrap: &Bootstrap,
    brokers: usize,
    goes_on: impl FnMut() -> bool,
) -> bool {
    wait(bootstrap, brokers, u32::MAX, goes_on).is_ok_and(|status| status.problems.is_empty())
}

pub fn run(bootstrap: &Bootstrap, args: &StatusArgs) -> Result<ExitCode, String> {
    let status = wait(bootstrap, args.brokers, args.wait.unwrap_or(0), || true)?;
    say(&if args.json { status.json() } else { status.text() });
    Ok(if status.problems.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voter_that_is_silent_or_stays_behind_is_a_problem() {
        let voter = |replica_id, log_end_offset, (fetched, caught_up)| ReplicaState {
            replica_id,
            log_end_offset,
            last_fetch_timestamp: fetched,
            last_caught_up_timestamp: caught_up,
            ..ReplicaState::default()
        };
        let mut quorum = Quorum { state: Default::default(), nodes: Vec::new() };
        quorum.state.high_watermark = 100;
        quorum.state.current_voters = vec![
            voter(1, 100, (10_000, 10_000)),
            voter(2, 99, (9900, 9800)),
            voter(3, 100, (5000, 5000)),
            voter(4, 50, (9900, 1000)),
        ];
        let problems: Vec<String> = quorum.problems().collect();
        assert!(problems[0].starts_with("Controller 3 does not answer"), "{problems:?}");
        assert!(problems[1].starts_with("Controller 4 has not caught up"), "{problems:?}");
        assert_eq!(problems.len(), 2);
    }
}
