//! What a cluster consists of, what is wrong with it, and what to do about that.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringlog_shard::threads;
use ringlog_wire::api::describe_cluster::{
    self, DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};
use ringlog_wire::api::describe_log_dirs::{
    self, DescribeLogDirsRequest, DescribeLogDirsResponse, ShardLoad, WriteHealth,
};
use ringlog_wire::api::describe_quorum::ReplicaState;
use ringlog_wire::api::list_partition_reassignments::PlanStatus;
use serde::Serialize;

use crate::client::{BootstrapServers, BrokerClient};
use crate::error::{ErrorKind, Result, check};
use crate::gaps::{GapKind, NO_CONTROLLER};
use crate::handle::{Admin, now};
use crate::health::PartitionHealth;
use crate::topics::{PartitionDescription, TopicDescription};
use crate::view::{QuorumInfo, address_of, describe_brokers, read_plan};

/// A voter counts as unreachable if it has not fetched for this many milliseconds.
const SILENT_MS: i64 = 3000;
/// How long a broker may take to say how it is.
const WRITE_HEALTH_TIMEOUT: Duration = Duration::from_secs(3);
/// The bit of Describe among the authorized operations. Kafka's `AclOperation` gives its number.
const MAY_DESCRIBE: i32 = 1 << 8;
/// The most partitions that one sentence names.
const NAMED_MAX: usize = 5;
/// The pause between two looks at the quorum.
const POLL: Duration = Duration::from_millis(250);

/// The state of a cluster.
#[derive(Clone, Debug, Serialize)]
pub struct ClusterStatus {
    /// The cluster's id.
    pub cluster_id: String,
    /// Whether there are no problems.
    pub is_healthy: bool,
    /// What is wrong and what to do, in whole sentences.
    pub problems: Vec<String>,
    /// The warnings of the brokers' `/health`. They do not make the cluster unhealthy.
    pub warnings: Vec<String>,
    /// The controllers, if one of them is active and the user may see them.
    pub quorum: Option<QuorumStatus>,
    /// Whether the user lacks Describe on the cluster, so that nothing is known of the controllers.
    pub is_quorum_hidden: bool,
    /// All registered brokers, by ascending id.
    pub brokers: Vec<BrokerStatus>,
    /// The running brokers that have not answered all the others yet, by ascending id. That is
    /// normal for a few seconds after a start.
    pub unreached_brokers: Vec<i32>,
    /// The number of partitions in the topics that the user may describe.
    pub partitions: usize,
    /// The partitions that are not healthy.
    pub unhealthy_partitions: Vec<UnhealthyPartition>,
    /// The plan for moving replicas that the controller carries out, if any.
    pub plan: Option<PlanProgress>,
}

/// How far the controller has come with a plan.
#[derive(Clone, Debug, Serialize)]
pub struct PlanProgress {
    /// What the plan is for, such as `decommission 3`.
    pub task: String,
    /// How many partitions are being moved. It is 0 while the controller prepares moves.
    pub moving_partitions: i32,
    /// What those moves still have to copy.
    pub bytes_left: i64,
    /// The throttle of each broker, or 0.
    pub bytes_per_second: i64,
    /// A warning, if the plan makes no progress.
    pub problem: Option<String>,
}

impl PlanProgress {
    /// The plan in the controller's answer, if it has one.
    pub fn of(status: &PlanStatus) -> Option<PlanProgress> {
        Some(PlanProgress {
            task: status.task.clone()?,
            moving_partitions: status.moving_partitions,
            bytes_left: status.bytes_left,
            bytes_per_second: status.bytes_per_second,
            problem: status.problem.clone(),
        })
    }
}

/// The state of the controller quorum.
#[derive(Clone, Debug, Serialize)]
pub struct QuorumStatus {
    /// The id of the active controller.
    pub leader: i32,
    /// The quorum's epoch, which rises with each election.
    pub epoch: i32,
    /// The end of the committed part of the metadata log.
    pub high_watermark: i64,
    /// The voters, by ascending id.
    pub voters: Vec<VoterStatus>,
}

/// A controller with a vote.
#[derive(Clone, Debug, Serialize)]
pub struct VoterStatus {
    /// The node id.
    pub id: i32,
    /// The id of its data directory.
    pub directory_id: String,
    /// The `HOST:PORT` of its controller listener, if the broker tells it.
    pub address: Option<String>,
    /// The end of its metadata log, or -1 if the active controller does not know it.
    pub log_end_offset: i64,
    /// Whether it has fetched from the active controller in the last 3 seconds.
    pub is_reachable: bool,
}

/// A registered broker.
#[derive(Clone, Debug, Serialize)]
pub struct BrokerStatus {
    /// The node id.
    pub id: i32,
    /// The advertised `HOST:PORT`.
    pub address: String,
    /// The broker's rack.
    pub rack: Option<String>,
    /// Whether the broker is stopped, starting or cut off.
    pub is_fenced: bool,
    /// Whether it has answered this client just now. Without an active controller, a dead broker is
    /// never fenced.
    pub is_answering: bool,
    /// How many partitions it leads.
    pub leaders: usize,
    /// How many replicas it has.
    pub replicas: usize,
    /// What it has done in the last 10 seconds, if it says so. An Apache broker does not.
    pub load: Option<BrokerLoad>,
}

/// The traffic of a broker's clients, and how busy it is.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct BrokerLoad {
    /// Records from producers, per second.
    pub messages_in: i64,
    /// Bytes from producers, per second.
    pub bytes_in: i64,
    /// Bytes to consumers, per second.
    pub bytes_out: i64,
    /// The share of its time in which the busiest shard has had work, from 0 to 100.
    pub busiest_shard_percent: i32,
}

impl BrokerLoad {
    fn of(shards: &[ShardLoad]) -> Option<BrokerLoad> {
        let sum =
            |rate: fn(&ShardLoad) -> i64| shards.iter().map(rate).fold(0, i64::saturating_add);
        Some(BrokerLoad {
            messages_in: sum(|it| it.messages_in),
            bytes_in: sum(|it| it.bytes_in),
            bytes_out: sum(|it| it.bytes_out),
            busiest_shard_percent: shards.iter().map(|it| it.busy_percent).max()?,
        })
    }
}

/// A partition that is not healthy.
#[derive(Clone, Debug, Serialize)]
pub struct UnhealthyPartition {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// How bad it is.
    pub health: PartitionHealth,
    /// The effect, the cause and the remedy.
    pub problem: String,
}

impl QuorumInfo {
    /// The leader's clock, in milliseconds since 1970.
    fn wall_ms(&self) -> i64 {
        self.state.current_voters.iter().map(|it| it.last_fetch_timestamp).max().unwrap_or(0)
    }

    /// Whether a replica has fetched recently.
    fn is_heard(&self, replica: &ReplicaState) -> bool {
        replica.last_fetch_timestamp >= self.wall_ms() - SILENT_MS
    }

    /// Reads the quorum until each voter has fetched again or counts as unreachable. Otherwise a
    /// voter that has just died would look healthy.
    fn read_confirmed(client: &mut BrokerClient) -> Result<QuorumInfo> {
        let mut quorum = QuorumInfo::read(client)?;
        let began_ms = quorum.wall_ms();
        for _ in 0..=SILENT_MS as u128 / POLL.as_millis() {
            let is_unconfirmed =
                |it: &ReplicaState| quorum.is_heard(it) && it.last_fetch_timestamp < began_ms;
            if !quorum.state.current_voters.iter().any(is_unconfirmed) {
                break;
            }
            crate::sleep(POLL);
            quorum = QuorumInfo::read(client)?;
        }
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
                && it.last_caught_up_timestamp < self.wall_ms() - SILENT_MS
        };
        let behind = self.state.current_voters.iter().filter(|it| self.is_heard(it));
        let behind = behind.filter(is_behind).map(|it| {
            format!("Controller {} has not caught up. If that lasts, see its log.", it.replica_id)
        });
        silent.chain(behind).chain(voteless)
    }

    fn status(&self) -> QuorumStatus {
        let voter = |it: &ReplicaState| VoterStatus {
            id: it.replica_id,
            directory_id: it.replica_directory_id.to_string(),
            address: self.address(it.replica_id),
            log_end_offset: it.log_end_offset,
            is_reachable: self.is_heard(it),
        };
        let mut voters: Vec<VoterStatus> = self.state.current_voters.iter().map(voter).collect();
        voters.sort_by_key(|it| it.id);
        QuorumStatus {
            leader: self.state.leader_id,
            epoch: self.state.leader_epoch,
            high_watermark: self.state.high_watermark,
            voters,
        }
    }
}

impl Admin {
    /// The state of the cluster. A controller that has died shows after 3 seconds. Each broker is
    /// asked for its health, which takes up to 3 seconds.
    ///
    /// # Errors
    /// No broker answers.
    pub fn cluster_status(&mut self) -> Result<ClusterStatus> {
        let quorum = self.with_any(QuorumInfo::read);
        self.status_with(quorum)
    }

    /// Like [`Admin::cluster_status`], but waits for a new sign of life from each controller,
    /// which takes up to 3 seconds more.
    ///
    /// # Errors
    /// No broker answers.
    pub fn confirmed_cluster_status(&mut self) -> Result<ClusterStatus> {
        let quorum = self.with_any(QuorumInfo::read_confirmed);
        self.status_with(quorum)
    }

    /// Whether the user has the right Describe on the cluster (KIP-700).
    ///
    /// # Errors
    /// No broker answers.
    pub fn may_describe_cluster(&mut self) -> Result<bool> {
        let request = DescribeClusterRequest {
            include_cluster_authorized_operations: true,
            ..Default::default()
        };
        let cluster: DescribeClusterResponse = self.call(&describe_cluster::API, &request)?;
        check(cluster.error_code, &cluster.error_message)?;
        Ok(cluster.cluster_authorized_operations & MAY_DESCRIBE != 0)
    }

    /// A sentence about each running broker that other brokers cannot reach. An Apache broker does
    /// not tell whom it cannot reach.
    ///
    /// # Errors
    /// No broker answers.
    pub fn unreachable_brokers(&mut self) -> Result<Vec<String>> {
        let cluster = self.with_any(describe_brokers)?;
        let brokers =
            Vec::from_iter(cluster.brokers.iter().map(|described| broker(described, &[])));
        Ok(unreachable_brokers(&self.ask_running(&brokers)))
    }

    /// The reports of the `brokers` that are not fenced, by ascending id.
    fn ask_running(&self, brokers: &[BrokerStatus]) -> Vec<BrokerReport> {
        let running = Vec::from_iter(brokers.iter().filter(|broker| !broker.is_fenced));
        let bootstrap = &self.bootstrap;
        let mut reports =
            threads::map(running.len(), running, |broker| BrokerReport::ask(bootstrap, broker));
        reports.sort_by_key(|report| report.id);
        reports
    }

    fn status_with(&mut self, quorum: Result<QuorumInfo>) -> Result<ClusterStatus> {
        let cluster = self.with_any(describe_brokers)?;
        let topics = self.layout(&[])?;
        let is_quorum_hidden = quorum.as_ref().is_err_and(|it| it.kind == ErrorKind::NotAuthorized);
        let mut problems = match &quorum {
            Ok(quorum) => quorum.problems().collect(),
            Err(_) if is_quorum_hidden => Vec::new(),
            Err(why) => vec![format!(
                "There is no active controller, so the rest of this report may be out of date. The \
                 broker says: {}",
                why.reason
            )],
        };
        problems.extend(cluster.brokers.iter().filter(|it| it.is_fenced).map(|it| {
            let id = it.broker_id;
            format!(
                "Broker {id} is stopped, starting or cut off. Start it, or if it is gone for good, \
                 run `ringlog cluster decommission {id}`. If it runs, its disk may be frozen: see \
                 its /health."
            )
        }));
        problems.extend(shortage(&topics, "no leader", |it| it.leader.is_none()));
        problems.extend(partitions(&topics).any(|(_, it)| it.leader.is_none()).then(|| {
            "If the stopped brokers are gone for good, run `ringlog cluster force-leaders`.".into()
        }));
        problems.extend(shortage(&topics, "a leader that cannot use its log", |it| {
            it.leader.is_some() && it.health == PartitionHealth::Offline
        }));
        problems.extend(shortage(&topics, "replicas that are not in sync", |it| {
            matches!(it.health, PartitionHealth::UnderReplicated | PartitionHealth::BelowMinIsr)
        }));
        let unhealthy = partitions(&topics).filter_map(|(topic, it)| {
            let problem = it.problem.clone()?;
            let topic = topic.into();
            Some(UnhealthyPartition { topic, partition: it.partition, health: it.health, problem })
        });
        let mut brokers = Vec::from_iter(cluster.brokers.iter().map(|it| broker(it, &topics)));
        let reports = self.ask_running(&brokers);
        for broker in &mut brokers {
            let report = reports.iter().find(|it| it.id == broker.id);
            broker.load = report.and_then(|it| it.load);
            broker.is_answering = report.is_some_and(|it| it.has_answered);
            if !broker.is_fenced && !broker.is_answering {
                self.note_silent(broker.id);
            }
        }
        if quorum.is_err() && !is_quorum_hidden {
            self.gaps.note(GapKind::Controller, NO_CONTROLLER);
        }
        // The causes come first. The partitions' problems name the brokers that suffer from them.
        problems.splice(..0, reports.iter().filter_map(|it| it.write_problem.clone()));
        problems.splice(..0, unreachable_brokers(&reports));
        problems.extend(merged(&reports, |it| &it.problems));
        let plan = quorum.as_ref().ok().and_then(|_| self.with_any(read_plan).ok());
        let plan = plan.as_ref().and_then(PlanProgress::of);
        let mut warnings = merged(&reports, |it| &it.warnings);
        // A controller that is also a broker has already said it.
        let stall = plan.as_ref().and_then(|it| it.problem.clone());
        warnings.extend(stall.filter(|stall| !warnings.iter().any(|it| it.ends_with(stall))));
        Ok(ClusterStatus {
            cluster_id: cluster.cluster_id,
            is_healthy: problems.is_empty(),
            problems,
            warnings,
            plan,
            quorum: quorum.ok().map(|it| it.status()),
            is_quorum_hidden,
            brokers,
            unreached_brokers: unreached_brokers(&reports),
            partitions: partitions(&topics).count(),
            unhealthy_partitions: unhealthy.collect(),
        })
    }
}

/// What one broker says about itself.
struct BrokerReport {
    id: i32,
    has_answered: bool,
    /// A sentence, if the broker cannot write.
    write_problem: Option<String>,
    /// The reasons of its `/health`. An Apache broker has none.
    problems: Vec<String>,
    warnings: Vec<String>,
    /// A sentence about each other broker that it cannot reach.
    unreachable_brokers: Vec<String>,
    /// Its own id, and those of the brokers that have answered it. An Apache broker names none.
    reached_brokers: Vec<i32>,
    load: Option<BrokerLoad>,
}

impl BrokerReport {
    fn ask(
        bootstrap: &BootstrapServers,
        BrokerStatus { id, address, .. }: &BrokerStatus,
    ) -> BrokerReport {
        let direct = bootstrap.at(address.clone()).with_timeout(WRITE_HEALTH_TIMEOUT);
        let began = now();
        let request = DescribeLogDirsRequest::default();
        let outcome: Result<DescribeLogDirsResponse> = BrokerClient::connect_to(direct)
            .and_then(|mut it| it.call(&describe_log_dirs::API, &request));
        let what = match &outcome {
            Ok(response) => write_problem(response),
            Err(_) if now() >= began + WRITE_HEALTH_TIMEOUT => Some(format!(
                "does not answer at {address}. Its disk may be frozen, or a shard stuck"
            )),
            // The advertised address may not be meant for this machine.
            Err(_) => None,
        };
        let is_silent = outcome.as_ref().is_err_and(|error| error.kind == ErrorKind::CannotConnect);
        let DescribeLogDirsResponse {
            problems,
            mut warnings,
            unreachable_brokers,
            reached_brokers,
            shards,
            ..
        } = outcome.unwrap_or_default();
        warnings.retain(|warning| !unreachable_brokers.contains(warning));
        if is_silent && what.is_none() {
            warnings.push(format!(
                "This machine cannot connect to its address {address}, so clients here cannot use \
                 its partitions."
            ));
        }
        let write_problem = what.map(|what| format!("Broker {id} {what}. See its /health."));
        let load = BrokerLoad::of(&shards);
        BrokerReport {
            id: *id,
            has_answered: !is_silent,
            write_problem,
            problems,
            warnings,
            unreachable_brokers,
            reached_brokers,
            load,
        }
    }
}

fn write_problem(response: &DescribeLogDirsResponse) -> Option<String> {
    if let Some(why) = WriteHealth::of_code(response.write_health).problem() {
        return Some(format!("cannot write, because {why}"));
    }
    let offline = response.results.iter().filter(|dir| !dir.error_code.is_none());
    let paths: Vec<_> = offline.map(|dir| dir.log_dir.as_str()).collect();
    (!paths.is_empty())
        .then(|| format!("has log directories that are offline: {}", paths.join(", ")))
}

/// Each of the reports' `texts` once, with the brokers that say it, as in `Brokers 1, 2`.
fn by_text(
    reports: &[BrokerReport],
    texts: fn(&BrokerReport) -> &Vec<String>,
) -> impl Iterator<Item = (&str, String)> {
    let mut by_text = BTreeMap::<&str, Vec<String>>::new();
    for report in reports {
        for text in texts(report) {
            by_text.entry(text).or_default().push(report.id.to_string());
        }
    }
    by_text.into_iter().map(|(text, ids)| {
        (text, format!("{} {}", if ids.len() == 1 { "Broker" } else { "Brokers" }, ids.join(", ")))
    })
}

/// Each of the reports' `texts` once, behind the ids of the brokers that say it.
fn merged(reports: &[BrokerReport], texts: fn(&BrokerReport) -> &Vec<String>) -> Vec<String> {
    by_text(reports, texts).map(|(text, brokers)| format!("{brokers}: {text}")).collect()
}

/// A sentence about each broker that others cannot reach. It begins with that broker, because the
/// fault is probably there.
fn unreachable_brokers(reports: &[BrokerReport]) -> Vec<String> {
    let found = by_text(reports, |report| &report.unreachable_brokers);
    found.map(|(text, brokers)| format!("{text} Seen by: {}.", brokers.to_lowercase())).collect()
}

fn unreached_brokers(reports: &[BrokerReport]) -> Vec<i32> {
    let lists = reports.iter().map(|report| &report.reached_brokers);
    let lists = Vec::from_iter(lists.filter(|reached| !reached.is_empty()));
    let ids = reports.iter().map(|report| report.id);
    ids.filter(|id| lists.iter().any(|reached| !reached.contains(id))).collect()
}

/// All partitions, each with the name of its topic.
fn partitions(topics: &[TopicDescription]) -> impl Iterator<Item = (&str, &PartitionDescription)> {
    topics.iter().flat_map(|topic| topic.partitions.iter().map(|it| (topic.name.as_str(), it)))
}

fn broker(broker: &DescribeClusterBroker, topics: &[TopicDescription]) -> BrokerStatus {
    let id = broker.broker_id;
    BrokerStatus {
        id,
        address: address_of(broker),
        rack: broker.rack.clone(),
        is_fenced: broker.is_fenced,
        is_answering: false,
        leaders: partitions(topics).filter(|(_, it)| it.leader == Some(id)).count(),
        replicas: partitions(topics).filter(|(_, it)| it.replicas.contains(&id)).count(),
        load: None,
    }
}

/// A sentence about the partitions that pass `test`, if there are any. They have `what`.
fn shortage(
    topics: &[TopicDescription],
    what: &str,
    test: fn(&PartitionDescription) -> bool,
) -> Option<String> {
    let found: Vec<_> = partitions(topics).filter(|(_, it)| test(it)).collect();
    let missing = found.iter().flat_map(|(_, it)| {
        it.replicas.iter().filter(|id| !it.isr.contains(id)).chain(&it.offline_replicas)
    });
    let brokers: Vec<String> =
        missing.collect::<BTreeSet<_>>().iter().map(ToString::to_string).collect();
    let names = found.iter().take(NAMED_MAX).map(|(topic, it)| format!("{topic}-{}", it.partition));
    (!found.is_empty()).then(|| {
        let count = found.len();
        let brokers = brokers.join(", ");
        let names = names.collect::<Vec<_>>().join(", ");
        let subject = match count {
            1 => format!("The partition {names} has {what}. It waits"),
            _ => format!("{count} partitions have {what}, among them {names}. They wait"),
        };
        format!("{subject} for the replicas on these brokers: {brokers}.")
    })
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
        let mut quorum = QuorumInfo { state: Default::default(), nodes: Vec::new() };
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
