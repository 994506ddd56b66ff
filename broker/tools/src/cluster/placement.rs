//! `ringlog cluster move` and `replication-factor`, with which an operator chooses replicas. They
//! check that choice, and leave the rest to [`super::moves`].

use std::collections::BTreeSet;

use ringlog_client::view::{ClusterView, PartitionInfo, address_of};
use ringlog_client::{Admin, BootstrapServers, BrokerClient, Error, ErrorKind, Result, counted};
use ringlog_metadata::cluster::balance::{BalancingTask, check_min_isr};

use super::direct::await_view;
use super::maintenance::is_in_maintenance;
use super::moves::{self, MoveArgs};
use crate::output::{numbers, say};

pub fn move_partition(
    bootstrap: &BootstrapServers,
    topic: &str,
    index: i32,
    to: &[i32],
    args: &MoveArgs,
) -> Result<()> {
    if BTreeSet::from_iter(to).len() < to.len() {
        return Err(Error::invalid("--to names a broker twice"));
    }
    let view = ClusterView::read(&mut BrokerClient::connect(bootstrap)?)?;
    let is_registered = |id: i32| view.brokers.iter().any(|broker| broker.broker_id == id);
    if let Some(id) = to.iter().find(|id| !is_registered(**id)) {
        return Err(Error::not_found(format!("the cluster has no broker {id}")));
    }
    let task = BalancingTask::Move { topic: topic.into(), index, to: to.to_vec() };
    carry_out(bootstrap, &view, &task, args)?;
    say(&format!("{topic}-{index} has the replicas {}.", numbers(to)));
    Ok(())
}

pub fn change_factor(
    bootstrap: &BootstrapServers,
    topic: &str,
    replicas: u16,
    args: &MoveArgs,
) -> Result<()> {
    let view = ClusterView::read(&mut BrokerClient::connect(bootstrap)?)?;
    if usize::from(replicas) > view.brokers.len() {
        let brokers = counted(view.brokers.len(), "broker", "brokers");
        return Err(Error::invalid(format!("the cluster has only {brokers}")));
    }
    carry_out(bootstrap, &view, &BalancingTask::Replicate { topic: topic.into(), replicas }, args)?;
    say(&format!("Each partition of {topic} has {}.", counted(replicas, "replica", "replicas")));
    Ok(())
}

fn carry_out(
    bootstrap: &BootstrapServers,
    view: &ClusterView,
    task: &BalancingTask,
    args: &MoveArgs,
) -> Result<()> {
    let (topic, wanted) = task.chosen_count().expect("the operator has chosen replicas");
    let bootstrap = &bootstrap.or_at(view.running().map(address_of));
    let mut admin = Admin::connect(bootstrap)?;
    // This also says whether the topic is missing or hidden.
    admin.layout(&[topic.into()])?;
    let is_concerned = |it: &&PartitionInfo| task.concerns(&it.topic, it.index, &it.replicas);
    let concerned = Vec::from_iter(view.partitions.iter().filter(is_concerned));
    if concerned.is_empty() {
        return Err(Error::not_found(format!("topic {topic} has no such partition")));
    }
    let is_done = |view: &ClusterView| {
        !view.partitions.iter().any(|it| task.demands_change(&it.topic, it.index, &it.replicas))
    };
    if is_done(view) {
        return Ok(());
    }
    let Some(min_isr) = admin.min_insync_replicas(&[topic])?.remove(topic) else {
        let why = format!("checking min.insync.replicas needs DescribeConfigs on topic {topic}");
        return Err(Error::new(ErrorKind::NotAuthorized, why));
    };
    for partition in concerned {
        check_min_isr(topic, min_isr, partition.replicas.len(), wanted).map_err(Error::refused)?;
        if let BalancingTask::Move { to, .. } = task {
            check_in_sync(partition, to, min_isr)?;
        }
    }
    // The plan names a broker that is stopped.
    if let BalancingTask::Move { to, .. } = task
        && let Some(&first) = to.first()
        && is_in_maintenance(&mut admin, first).unwrap_or(false)
    {
        say(&format!("Broker {first} is in maintenance, and leads only if no other replica can."));
    }
    moves::run(bootstrap, view, task.clone(), args)?;
    await_view(bootstrap, is_done).map(drop)
}

/// A move ends only when enough of its replicas are in sync, so one that keeps too many lagging
/// replicas would wait for ever.
fn check_in_sync(partition: &PartitionInfo, to: &[i32], min_isr: usize) -> Result<()> {
    let is_lagging = |id: &i32| partition.replicas.contains(id) && !partition.isr.contains(id);
    let lagging = Vec::from_iter(to.iter().copied().filter(is_lagging));
    let needed = min_isr.min(to.len());
    if to.len() - lagging.len() >= needed {
        return Ok(());
    }
    Err(Error::refused(format!(
        "{} needs {} in sync for min.insync.replicas, but is not in sync on these brokers: {}. \
         Choose others, or wait for them",
        partition.name(),
        counted(needed, "replica", "replicas"),
        numbers(&lagging)
    )))
}
