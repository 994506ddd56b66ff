//! Plans moves in the CLI instead of on the controller. It measures the size and the traffic of
//! each partition, and the disks of each broker, with DescribeLogDirs. Apache brokers answer that
//! request too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringlog_client::view::{ClusterView, address_of};
use ringlog_client::{BootstrapServers, BrokerClient, Error, Result, check, now};
use ringlog_controller::plan::{
    BYTES_MIN, BrokerModel, PartitionModel, PartitionMove, ReassignmentPlanner, ReassignmentRound,
    TopicModel,
};
use ringlog_metadata::cluster::balance::{BalancingTask, DiskCapacity};
use ringlog_shard::threads;
use ringlog_wire::api::describe_log_dirs::{
    self, DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeLogDirsResult,
};

use crate::output::say;

/// How long the growth of the partitions is watched.
const WATCH: Duration = Duration::from_secs(5);

/// The directories of each running broker.
type LogDirsByBroker = BTreeMap<i32, Vec<DescribeLogDirsResult>>;

/// What is known about a cluster's load. Each list is empty, or has an entry for each partition.
#[derive(Default)]
struct ClusterUsage {
    bytes: Vec<i64>,
    traffic: Vec<i64>,
    disks: BTreeMap<i32, DiskCapacity>,
}

/// Measures the cluster, and plans the next round of `task`.
///
/// # Errors
/// A partition that must be copied has no leader, or the planner refuses the task.
pub fn plan(
    bootstrap: &BootstrapServers,
    view: &ClusterView,
    task: &BalancingTask,
) -> Result<ReassignmentRound> {
    let mut leaderless = view.partitions.iter().filter(|it| it.leader < 0);
    if let Some(lost) = leaderless.find(|it| task.demands_change(&it.topic, it.index, &it.replicas))
    {
        return Err(Error::refused(format!(
            "{} has no leader, so it cannot be copied. Start its brokers first. If its records \
             are lost for good, delete the topic, or start its node with an empty directory and \
             --lost-dirs",
            lost.name()
        )));
    }
    // The traffic takes seconds to measure, and hardly matters for the replicas of one topic.
    let is_chosen = task.chosen_count().is_some();
    let usage = match measure(bootstrap, view, !is_chosen) {
        Ok(usage) => usage,
        Err(why) if is_chosen => return Err(why.about("the room on the disks cannot be checked")),
        Err(why) => {
            say(&format!("The sizes are not known, so the plan only counts replicas: {why}"));
            ClusterUsage::default()
        }
    };
    let brokers = view.brokers.iter().map(|it| BrokerModel {
        id: it.broker_id,
        rack: it.rack.clone(),
        is_running: !it.is_fenced,
        // Only the controller knows that.
        has_bucket: true,
        disks: usage.disks.get(&it.broker_id).copied(),
    });
    let mut topics = BTreeMap::<&str, Vec<PartitionModel>>::new();
    for (at, it) in view.partitions.iter().enumerate() {
        topics.entry(&it.topic).or_default().push(PartitionModel {
            index: it.index,
            replicas: it.replicas.clone(),
            lagging: it.replicas.iter().copied().filter(|id| !it.isr.contains(id)).collect(),
            bytes: usage.bytes.get(at).copied().unwrap_or(0),
            bytes_per_second: usage.traffic.get(at).copied().unwrap_or(0),
            is_fixed: it.leader < 0,
        });
    }
    let topics = topics.into_iter().map(|(name, partitions)| TopicModel {
        name: name.into(),
        is_tiered: false,
        partitions,
    });
    let plan = ReassignmentPlanner::new(task, &Vec::from_iter(brokers), topics.collect());
    plan.complete().map_err(|why| Error::refused(why.to_string()))
}

/// Checks that each broker which would get a replica answers at its advertised address.
///
/// # Errors
/// One of them does not.
pub fn check_receivers(
    bootstrap: &BootstrapServers,
    view: &ClusterView,
    round: &ReassignmentRound,
) -> Result<()> {
    let receivers = BTreeSet::from_iter(round.moves.iter().flat_map(PartitionMove::added));
    for broker in view.running().filter(|broker| receivers.contains(&broker.broker_id)) {
        let (id, address) = (broker.broker_id, address_of(broker));
        if let Err(why) = BrokerClient::connect(&bootstrap.at(address.clone())) {
            return Err(Error::refused(format!(
                "broker {id} would get replicas, but cannot be reached at {address}: {}. Check the \
                 address that it advertises. Nothing was moved",
                why.reason
            )));
        }
    }
    Ok(())
}

fn measure(
    bootstrap: &BootstrapServers,
    view: &ClusterView,
    wants_traffic: bool,
) -> Result<ClusterUsage> {
    let began = now();
    let first = ask_all(bootstrap, view)?;
    let bytes = sizes(view, &first);
    let mut traffic = Vec::new();
    if wants_traffic && bytes.iter().copied().fold(0, i64::saturating_add) >= BYTES_MIN {
        say(&format!("Measuring the traffic for {} seconds.", WATCH.as_secs()));
        std::thread::sleep(WATCH);
        let later = sizes(view, &ask_all(bootstrap, view)?);
        let seconds = (now() - began).as_secs() as i64;
        // Retention can hide the growth of a partition, which then counts as idle.
        traffic.extend(later.iter().zip(&bytes).map(|(new, old)| (new - old).max(0) / seconds));
    }
    let disks = first.iter().filter_map(|(id, dirs)| Some((*id, disks(dirs)?))).collect();
    Ok(ClusterUsage { bytes, traffic, disks })
}

fn ask_all(bootstrap: &BootstrapServers, view: &ClusterView) -> Result<LogDirsByBroker> {
    let ask = |(id, address)| {
        let everything = DescribeLogDirsRequest { topics: None, include_growth: false };
        let response: DescribeLogDirsResponse = BrokerClient::connect(&bootstrap.at(address))?
            .call(&describe_log_dirs::API, &everything)?;
        check(response.error_code, &None).map(|()| (id, response.results))
    };
    let brokers: Vec<_> = view.running().map(|it| (it.broker_id, address_of(it))).collect();
    threads::map(brokers.len(), brokers, ask).into_iter().collect()
}

/// The bytes of the largest replica of each partition.
fn sizes(view: &ClusterView, responses: &LogDirsByBroker) -> Vec<i64> {
    let mut largest = BTreeMap::<_, i64>::new();
    for topic in responses.values().flatten().flat_map(|dir| &dir.topics) {
        for replica in &topic.partitions {
            let bytes = largest.entry((topic.name.as_str(), replica.partition_index)).or_default();
            *bytes = replica.partition_size.max(*bytes);
        }
    }
    let size = |topic, index| largest.get(&(topic, index)).copied().unwrap_or(0);
    view.partitions.iter().map(|it| size(it.topic.as_str(), it.index)).collect()
}

/// The directories that take new replicas, or `None` if the broker does not tell their sizes.
fn disks(dirs: &[DescribeLogDirsResult]) -> Option<DiskCapacity> {
    let usable = dirs.iter().filter(|dir| dir.error_code.is_none() && !dir.is_cordoned);
    DiskCapacity::together(
        usable.map(|it| DiskCapacity { total_bytes: it.total_bytes, free_bytes: it.usable_bytes }),
    )
}
