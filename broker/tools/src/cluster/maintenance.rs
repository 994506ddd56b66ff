//! `ringlog cluster maintenance`. The controller does the work, once a broker has the setting
//! [`MAINTENANCE`].

use std::collections::BTreeMap;

use ringlog_client::view::{ClusterView, PartitionInfo};
use ringlog_client::{
    Admin, BootstrapServers, BrokerClient, ConfigScope, Error, Result, check, counted,
};
use ringlog_metadata::broker_config::MAINTENANCE;
use ringlog_wire::api::elect_leaders::{
    self, ElectLeadersRequest, ElectLeadersResponse, TopicPartitions,
};

use super::direct::await_view;
use crate::output::say;

fn read_view(bootstrap: &BootstrapServers, id: i32) -> Result<ClusterView> {
    let view = ClusterView::read(&mut BrokerClient::connect(bootstrap)?)?;
    match view.brokers.iter().find(|broker| broker.broker_id == id) {
        None => Err(Error::not_found(format!("the cluster has no broker {id}"))),
        Some(broker) if broker.is_fenced => Err(Error::refused(format!(
            "broker {id} is stopped. Its maintenance can begin and end only while it runs"
        ))),
        Some(_) => Ok(view),
    }
}

/// Gives a broker the setting, or removes it. As in Kafka, only that broker takes the request.
fn store(bootstrap: &BootstrapServers, id: i32, is_in_maintenance: bool) -> Result<()> {
    let name = MAINTENANCE.to_string();
    let (set, delete) = match is_in_maintenance {
        true => (BTreeMap::from([(name, "true".to_string())]), Vec::new()),
        false => (BTreeMap::new(), vec![name]),
    };
    Admin::connect(bootstrap)?.change_settings(&ConfigScope::Broker(id), &set, &delete)
}

/// Whether this running broker is in maintenance.
pub fn is_in_maintenance(admin: &mut Admin, id: i32) -> Result<bool> {
    let settings = admin.settings(&ConfigScope::Broker(id))?;
    Ok(settings.iter().any(|it| it.name == MAINTENANCE && it.value.as_deref() == Some("true")))
}

/// The running brokers that are in maintenance.
fn brokers_in_maintenance(bootstrap: &BootstrapServers) -> Result<Vec<i32>> {
    let mut admin = Admin::connect(bootstrap)?;
    let mut ids = Vec::new();
    for id in admin.running_brokers()? {
        if is_in_maintenance(&mut admin, id)? {
            ids.push(id);
        }
    }
    Ok(ids)
}

pub fn begin(bootstrap: &BootstrapServers, id: i32) -> Result<()> {
    let view = read_view(bootstrap, id)?;
    let mut unwilling = brokers_in_maintenance(bootstrap)?;
    let is_new = !unwilling.contains(&id);
    unwilling.push(id);
    let is_stuck = |partition: &&PartitionInfo| {
        partition.leader == id && partition.isr.iter().all(|other| unwilling.contains(other))
    };
    let stuck = Vec::from_iter(view.partitions.iter().filter(is_stuck));
    if let Some(first) = stuck.first() {
        return Err(Error::refused(format!(
            "broker {id} leads {} that no other broker outside maintenance has in sync, such as \
             {}. Wait for the other replicas, or add some with `ringlog cluster \
             replication-factor`",
            counted(stuck.len(), "partition", "partitions"),
            first.name()
        )));
    }
    store(bootstrap, id, true)?;
    let leads_nothing = |view: &ClusterView| view.partitions.iter().all(|it| it.leader != id);
    if await_view(bootstrap, leads_nothing).is_err() {
        if is_new {
            store(bootstrap, id, false)?;
        }
        return Err(Error::refused(format!(
            "broker {id} has kept partitions. Their other replicas have fallen behind, or the \
             active controller is Apache Kafka or Ringlog up to 0.6.0"
        )));
    }
    say(&format!(
        "Broker {id} is in maintenance, and leads nothing. `ringlog cluster status` says whether \
         the cluster can lose it."
    ));
    Ok(())
}

pub fn end(bootstrap: &BootstrapServers, id: i32) -> Result<()> {
    let view = read_view(bootstrap, id)?;
    store(bootstrap, id, false)?;
    let mut preferred = BTreeMap::<&String, Vec<i32>>::new();
    for partition in view.partitions.iter().filter(|it| it.replicas.first() == Some(&id)) {
        preferred.entry(&partition.topic).or_default().push(partition.index);
    }
    let asked = preferred
        .into_iter()
        .map(|(topic, partitions)| TopicPartitions { topic: topic.clone(), partitions });
    let request =
        ElectLeadersRequest { topic_partitions: Some(asked.collect()), ..Default::default() };
    let response: ElectLeadersResponse =
        BrokerClient::connect(bootstrap)?.call(&elect_leaders::API, &request)?;
    check(response.error_code, &None)?;
    let is_due = |it: &PartitionInfo| it.replicas.first() == Some(&id) && it.leader != id;
    let view = await_view(bootstrap, |view| {
        !view.partitions.iter().any(|partition| is_due(partition) && partition.isr.contains(&id))
    })?;
    let led = view.partitions.iter().filter(|partition| partition.leader == id).count();
    let led = counted(led, "partition", "partitions");
    say(&format!("Broker {id} is out of maintenance, and leads {led}."));
    if view.partitions.iter().any(is_due) {
        say("It gets its other partitions back within 5 minutes after it has caught up.");
    }
    Ok(())
}
