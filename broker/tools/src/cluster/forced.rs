//! `ringlog cluster force-leaders`: an unclean election that loses as few records as possible.
//!
//! The controller elects the first running replica of a partition, however short its log is. The
//! other replicas then delete what that leader lacks. So this command first asks every running
//! replica for the end of its log, and moves the best one to the front of the list.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ringlog_client::view::{ClusterView, PartitionInfo, address_of};
use ringlog_client::{BootstrapServers, BrokerClient, Error, Result, check, counted};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::elect_leaders::{
    self, ELECTION_UNCLEAN, ElectLeadersRequest, ElectLeadersResponse, TopicPartitions,
};
use ringlog_wire::api::list_offsets::{
    self, DEBUGGING_REPLICA, LATEST, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic,
};

use super::direct::reassign;
use super::moves::SHOWN_MAX;
use crate::output::{confirm, say};
use crate::table;

/// The end of one replica's log.
#[derive(Clone, Copy)]
struct LogEnd {
    broker: i32,
    /// The leader epoch of the last record. An Apache broker reports the current epoch instead.
    epoch: i32,
    offset: i64,
}

pub fn force_leaders(bootstrap: &BootstrapServers, is_yes: bool) -> Result<()> {
    let view = ClusterView::read(&mut BrokerClient::connect(bootstrap)?)?;
    let offline: Vec<_> = view.partitions.iter().filter(|it| it.leader < 0).collect();
    say(&format!("{} no leader.", counted(offline.len(), "partition has", "partitions have")));
    let ends = log_ends(bootstrap, &view, &offline)?;
    let choices: Vec<_> =
        offline.iter().zip(ends).filter_map(|(it, ends)| Some((*it, best(it, &ends)?))).collect();
    let mut elected = 0;
    if !choices.is_empty() {
        let row = |(it, end): &(&PartitionInfo, LogEnd)| {
            vec![it.name(), end.broker.to_string(), end.offset.to_string()]
        };
        let rows: Vec<_> = choices.iter().take(SHOWN_MAX).map(row).collect();
        say(&table::render(&["PARTITION", "NEW LEADER", "LOG END"], &rows));
        if choices.len() > rows.len() {
            say(&format!("The election includes {} more.", choices.len() - rows.len()));
        }
        let question =
            "Records that are only on stopped brokers will be lost. Elect these leaders?";
        confirm(question, is_yes)?;
        elected = elect(&mut BrokerClient::connect(bootstrap)?, &choices)?;
        say(&format!("{elected} of them have a leader now."));
    }
    match offline.len().saturating_sub(elected) {
        0 => Ok(()),
        left => Err(Error::refused(format!(
            "{} no running replica. Start the stopped brokers. If the records are lost for good, \
             delete the topics, or start those brokers with empty directories and --lost-dirs",
            counted(left, "partition has", "partitions have")
        ))),
    }
}

/// For each partition, the ends of the logs of its running replicas.
fn log_ends(
    bootstrap: &BootstrapServers,
    view: &ClusterView,
    partitions: &[&PartitionInfo],
) -> Result<Vec<Vec<LogEnd>>> {
    let mut ends = vec![Vec::new(); partitions.len()];
    for broker in view.running() {
        let id = broker.broker_id;
        let own = partitions.iter().enumerate().filter(|(_, it)| it.replicas.contains(&id));
        let places: BTreeMap<_, _> =
            own.map(|(at, it)| ((it.topic.clone(), it.index), at)).collect();
        let topics = places.keys().map(|(name, partition_index)| ListOffsetsTopic {
            name: name.clone(),
            partitions: vec![ListOffsetsPartition {
                partition_index: *partition_index,
                timestamp: LATEST,
                ..Default::default()
            }],
        });
        let replica_id = DEBUGGING_REPLICA;
        let topics = topics.collect();
        let request = ListOffsetsRequest { replica_id, topics, ..Default::default() };
        let response: ListOffsetsResponse =
            BrokerClient::connect(&bootstrap.at(address_of(broker)))?
                .call(&list_offsets::API, &request)?;
        for (name, it) in response
            .topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|it| (&topic.name, it)))
        {
            let place = places.get(&(name.clone(), it.partition_index));
            // A replica whose disk has failed cannot lead.
            let Some(&at) = place.filter(|_| it.error_code != ErrorCode::KafkaStorageError) else {
                continue;
            };
            check(it.error_code, &None).map_err(|why| {
                let name = partitions[at].name();
                format!("broker {id} does not report its log of {name}: {why}. Try again later")
            })?;
            ends[at].push(LogEnd { broker: id, epoch: it.leader_epoch, offset: it.offset });
        }
    }
    Ok(ends)
}

/// The log with the newest last record. A longer log from an older epoch ends with records that
/// were never committed.
fn best(partition: &PartitionInfo, ends: &[LogEnd]) -> Option<LogEnd> {
    let are_epochs_known = ends.iter().all(|it| it.epoch < partition.leader_epoch);
    let place = |id| partition.replicas.iter().position(|it| *it == id);
    let rank =
        |it: &&LogEnd| (are_epochs_known.then_some(it.epoch), it.offset, Reverse(place(it.broker)));
    ends.iter().max_by_key(rank).copied()
}

/// Elects the chosen replicas, and returns how many partitions have a leader now.
fn elect(client: &mut BrokerClient, choices: &[(&PartitionInfo, LogEnd)]) -> Result<usize> {
    let reordered = choices.iter().filter(|(it, end)| it.replicas[0] != end.broker);
    let reordered = reordered.map(|(it, end)| {
        let mut replicas = it.replicas.clone();
        replicas.sort_by_key(|id| *id != end.broker);
        ((it.topic.clone(), it.index), Some(replicas))
    });
    reassign(client, reordered.collect())?;
    let by_topic = choices.chunk_by(|one, other| one.0.topic == other.0.topic);
    let topics = by_topic.map(|all| TopicPartitions {
        topic: all[0].0.topic.clone(),
        partitions: all.iter().map(|(it, _)| it.index).collect(),
    });
    let request = ElectLeadersRequest {
        election_type: ELECTION_UNCLEAN,
        topic_partitions: Some(topics.collect()),
        ..Default::default()
    };
    let response: ElectLeadersResponse = client.call(&elect_leaders::API, &request)?;
    check(response.error_code, &None)?;
    let results = response.replica_election_results.iter().flat_map(|it| &it.partition_result);
    let has_leader = [ErrorCode::None, ErrorCode::ElectionNotNeeded];
    Ok(results.filter(|it| has_leader.contains(&it.error_code)).count())
}
