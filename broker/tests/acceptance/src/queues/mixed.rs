//! Two Ringlog brokers join a cluster that Apache Kafka has formatted with its default features.
//! A queue and a Kafka Streams application keep working while three roles move between the brokers.

use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, now_ms};

use super::Arguments;
use super::workers::{self, Workers};
use crate::cluster::harness::{Cluster, Kind, Options, Topology, require};
use crate::cluster::word_count::WordCount;
use crate::cluster::{replicas, tools};
use crate::promises::Promises;

const APACHE: u8 = 1;
const ROLES: [&str; 3] = ["the group coordinator", "the share coordinator", "the leaders"];
/// The broker of each role after each step. One role moves at a time, and each combination of
/// Apache Kafka and Ringlog occurs.
const STEPS: [[u8; 3]; 8] =
    [[2, 1, 1], [2, 3, 1], [1, 3, 1], [1, 3, 2], [3, 3, 2], [3, 1, 2], [1, 1, 2], [1, 1, 1]];
/// Kafka Streams notices a new coordinator soon.
const STREAMS_SETTINGS: [&str; 2] =
    ["group.streams.min.heartbeat.interval.ms=1000", "group.streams.heartbeat.interval.ms=1000"];
/// The workers do at most 1,200 jobs per second, so that they are busy while a role moves.
const WORK_MS: u32 = 1000;

/// Runs the part.
pub fn run(
    workspace: &Workspace,
    arguments: &Arguments,
    promises: &mut Promises,
) -> Result<(), Failure> {
    let settings = [&workers::SETTINGS[..], &STREAMS_SETTINGS].concat();
    let options = Options { settings, ..Options::default() };
    let mut cluster = Cluster::start(workspace, &Topology::of(&[Kind::Kafka]), options)?;
    for id in [2, 3] {
        cluster.start_broker(id, Kind::Ringlog)?;
    }
    let features = cluster.tool(tools::FEATURES, "describe")?;
    for (feature, level) in [("share.version", 2), ("streams.version", 1)] {
        let line = features.lines().find(|line| line.contains(feature)).unwrap_or_default();
        let mut words = line.split_whitespace().skip_while(|it| *it != "FinalizedVersionLevel:");
        promises.exactly(feature, words.nth(1).unwrap_or_default().parse()?, level);
    }
    let mut workers = Workers::start(&cluster, WORK_MS)?;
    let mut words = WordCount::start(&mut cluster, "streams")?;
    let jobs = arguments.size(8000, 24_000);
    for brokers in [[APACHE; 3]].into_iter().chain(STEPS) {
        workers.fill(&cluster, jobs)?;
        workers.await_jobs(&mut cluster, jobs - 1)?;
        let began = now_ms();
        cluster.reassign(|partition| {
            let leader = brokers[role_of(&partition.topic)];
            partition.replicas.sort_by_key(|id| *id != leader);
        })?;
        workers.outage_since(began);
        let waiting = workers.waiting()?;
        workers.fill(&cluster, jobs / 10)?;
        workers.await_jobs(&mut cluster, 0)?;
        words.await_progress()?;
        require_stable(&mut cluster)?;
        let workspace = |(role, id)| format!("{role} on {:?}", cluster.kind(id));
        let places: Vec<_> = ROLES.into_iter().zip(brokers).map(workspace).collect();
        promises.note(
            &places.join(", "),
            format!("both work; {waiting} jobs were left after the move"),
        );
    }
    words.finish(promises)?;
    workers.finish(&mut cluster, promises)?;
    replicas::finish(cluster, promises)
}

/// The index in [`ROLES`] of the role that the leaders of a topic have.
fn role_of(topic: &str) -> usize {
    ["__consumer_offsets", "__share_group_state"].iter().position(|it| *it == topic).unwrap_or(2)
}

/// Waits until the coordinator shows both groups as stable.
fn require_stable(cluster: &mut Cluster<'_>) -> Result<(), Failure> {
    for tool in [tools::SHARE_GROUPS, tools::STREAMS_GROUPS] {
        cluster.wait_until("the group is stable", |cluster| {
            let text = cluster.tool(tool, "--list --state")?;
            require(text.contains("Stable"), text.as_str())
        })?;
    }
    Ok(())
}
