//! An admin client that creates, grows, deletes and recreates topics, deletes records, and moves
//! replicas between log directories and between shards.

use std::time::Duration;

use ringlog_client::requests;
use ringlog_shard::sim;
use ringlog_wire::api::alter_replica_log_dirs::{self, AlterReplicaLogDirsResponse};
use ringlog_wire::api::create_partitions::{self, CreatePartitionsResponse};
use ringlog_wire::api::create_topics::{self, CreateTopicsResponse};
use ringlog_wire::api::delete_records::{self, DeleteRecordsResponse};
use ringlog_wire::api::delete_topics::{
    self, DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse,
};

use super::{Client, Failure, Outcome, TOPICS};
use crate::cluster::broker::log_dir;
use crate::history::{Partition, RecordDeletion};
use crate::node::PORT;

const TIMEOUT_MS: i32 = 30_000;
const PARTITIONS_MAX: i32 = 3;

pub async fn act(client: &mut Client) -> Outcome {
    create_missing(client).await?;
    let any = client.pick_partition(&TOPICS).await?;
    match client.random.range(0..10) {
        0..2 => grow(client, any).await,
        2..6 => delete_records(client, any, 2).await,
        _ => recreate(client).await,
    }
}

pub async fn create_missing(client: &mut Client) -> Outcome {
    client.forget_routes();
    for topic in TOPICS {
        if client.leaders().await?.keys().all(|partition| partition.topic != topic) {
            send_create(client, topic);
            receive_created(client).await?;
        }
    }
    Ok(())
}

fn send_create(client: &mut Client, name: &str) {
    let num_partitions = client.random.pick(&[1, 2]);
    let settings = client.target.topic_settings();
    let settings = settings.iter().map(|(name, value)| (*name, value.as_str()));
    let request = requests::create_topic(name, num_partitions, -1, settings);
    client.send(PORT, &create_topics::API, 7, &request);
}

async fn receive_created(client: &mut Client) -> Outcome {
    let response: CreateTopicsResponse = client.receive(PORT, &create_topics::API, 7).await?;
    let topic = &response.topics[0];
    tracing::debug!(topic.name, %topic.topic_id, %topic.error_code, "create topic");
    Failure::of(topic.error_code)?;
    client.history().saw_topic(topic.topic_id, topic.num_partitions);
    client.forget_routes();
    Ok(())
}

/// Deletes a topic and creates one of the same name, without waiting in between.
pub async fn recreate(client: &mut Client) -> Outcome {
    let Partition { topic, topic_id, .. } = client.pick_partition(&TOPICS[1..]).await?;
    tracing::debug!(topic, %topic_id, "delete topic");
    client.history().topics.entry(topic_id).or_default().delete_requested = true;
    let topics = vec![DeleteTopicState { topic_id, ..Default::default() }];
    let request = DeleteTopicsRequest { topics, timeout_ms: TIMEOUT_MS, ..Default::default() };
    client.send(PORT, &delete_topics::API, 6, &request);
    send_create(client, topic);
    let response: DeleteTopicsResponse = client.receive(PORT, &delete_topics::API, 6).await?;
    if response.responses[0].error_code.is_none() {
        client.history().topics.entry(topic_id).or_default().delete_acknowledged = true;
    }
    receive_created(client).await
}

async fn grow(client: &mut Client, of: Partition) -> Outcome {
    let count = PARTITIONS_MAX.min(client.history().topics[&of.topic_id].partitions + 1);
    let request = requests::create_partitions(of.topic, count, TIMEOUT_MS);
    let response: CreatePartitionsResponse =
        client.call(PORT, &create_partitions::API, 3, &request).await?;
    Failure::of(response.results[0].error_code)?;
    client.history().saw_topic(of.topic_id, count);
    Ok(())
}

/// Deletes records up to at most the last stable offset that consumers have seen, divided by
/// `divisor`.
pub async fn delete_records(client: &mut Client, partition: Partition, divisor: u64) -> Outcome {
    let port = client.leader(partition).await?;
    let seen = client.history().reads.get(&partition).and_then(|it| Some(it.last()?.last_stable));
    let before = client.random.range(0..seen.unwrap_or(0).max(0) as u64 / divisor + 1) as i64;
    let request =
        requests::delete_records(partition.topic, [(partition.index, before)], TIMEOUT_MS);
    // Record the deletion first: the records may be gone long before the response arrives.
    let deletion =
        RecordDeletion { partition, before, is_topic_certain: false, acknowledged: None };
    let index = client.history().record_deletions.len();
    client.history().record_deletions.push(deletion);
    let response: Outcome<DeleteRecordsResponse> =
        client.call(port, &delete_records::API, 2, &request).await;
    let mut history = client.history();
    let is_topic_certain =
        response.is_ok() && !history.topics[&partition.topic_id].delete_requested;
    let is_done = response.as_ref().is_ok_and(|it| it.topics[0].partitions[0].error_code.is_none());
    let acknowledged = is_done.then(sim::elapsed);
    history.record_deletions[index] =
        RecordDeletion { partition, before, is_topic_certain, acknowledged };
    response.map(drop)
}

/// Asks the node to move any replica, also a coordinator's, to one of its `disks`.
pub async fn move_replica(client: &mut Client, disks: usize) -> Outcome {
    let Partition { topic, index, .. } = client.pick_partition(&TOPICS).await?;
    let others = [(topic, index), ("__consumer_offsets", 0), ("__transaction_state", 0)];
    let (topic, index) = others[client.random.pick(&[0, 0, 0, 0, 1, 2])];
    let request = requests::move_replica(topic, index, &log_dir(client.random.index(disks)));
    let response: AlterReplicaLogDirsResponse =
        client.call(PORT, &alter_replica_log_dirs::API, 2, &request).await?;
    Failure::of(response.results[0].partitions[0].error_code)
}

/// Has any broker move a partition to another shard, several times, and close to a beat.
pub async fn move_between_shards(client: &mut Client) -> Outcome {
    let Partition { topic, index, .. } = client.pick_partition(&TOPICS).await?;
    let ports = Vec::from_iter(client.target.brokers().iter().map(|it| it.address.port()));
    let port = if ports.len() == 1 { PORT } else { client.random.pick(&ports) };
    for shard in [1, 0, 2, 1, 0] {
        let request = requests::move_to_shard(topic, index, shard);
        let _: AlterReplicaLogDirsResponse =
            client.call(port, &alter_replica_log_dirs::API, 2, &request).await?;
        sim::sleep(Duration::from_micros(client.random.pick(&[0, 500, 5000, 20_000]))).await;
    }
    Ok(())
}
