//! `ringlog cluster shards` shows the load of each broker's shards, and `move-to-shard` moves a
//! partition between them.

use std::time::Duration;

use ringlog_client::view::{ClusterView, address_of};
use ringlog_client::{BootstrapServers, BrokerClient, Error, Result, check, requests};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::alter_replica_log_dirs::{self, AlterReplicaLogDirsResponse};
use ringlog_wire::api::describe_log_dirs::{
    self, DescribeLogDirsRequest, DescribeLogDirsResponse, NamedWork, ShardLoad,
};
use serde_json::{Value, json};

use crate::output::say;
use crate::table;

/// The milliseconds between the attempts at a move. Most moves end within the first pause, but a
/// compaction or an election can hold one up. The broker logs each attempt that fails.
const MOVE_PAUSES_MS: [u64; 5] = [20, 80, 400, 1500, 3000];

/// The id and the address of each running broker.
fn brokers(bootstrap: &BootstrapServers) -> Result<Vec<(i32, String)>> {
    let view = ClusterView::read(&mut BrokerClient::connect(bootstrap)?)?;
    Ok(view.running().map(|it| (it.broker_id, address_of(it))).collect())
}

fn row(broker: i32, load: &ShardLoad) -> Vec<String> {
    let percent = |work: i64| work * 100 / load.work.max(1);
    let named = |it: &NamedWork| format!("{} ({} %)", it.name, percent(it.work));
    let busiest = Vec::from_iter(load.partitions.iter().map(named));
    vec![
        broker.to_string(),
        load.shard.to_string(),
        load.busy_percent.to_string(),
        (load.work / 1000).to_string(),
        percent(load.connections_work).to_string(),
        busiest.join(", "),
    ]
}

fn object(broker: i32, load: &ShardLoad) -> Value {
    let named = |it: &NamedWork| json!({ "name": it.name, "work_micros": it.work });
    json!({
        "broker": broker,
        "shard": load.shard,
        "busy_percent": load.busy_percent,
        "work_micros": load.work,
        "connections_work_micros": load.connections_work,
        "busiest_partitions": Value::from_iter(load.partitions.iter().map(named)),
        "busiest_connection": named(&load.connection),
    })
}

/// Prints each shard's last measurement. Apache brokers have no shards.
pub fn list(bootstrap: &BootstrapServers, as_json: bool) -> Result<()> {
    let mut loads = Vec::new();
    for (id, address) in brokers(bootstrap)? {
        let response: DescribeLogDirsResponse = BrokerClient::connect(&bootstrap.at(address))?
            .call(&describe_log_dirs::API, &DescribeLogDirsRequest::default())?;
        check(response.error_code, &None)?;
        loads.extend(response.shards.into_iter().map(|load| (id, load)));
    }
    if as_json {
        say(&Value::from_iter(loads.iter().map(|(id, load)| object(*id, load))).to_string());
    } else if loads.is_empty() {
        say("No broker reports its shards. Only Ringlog 0.5 and newer does.");
    } else {
        let head =
            ["BROKER", "SHARD", "BUSY %", "WORK MS/S", "CONNECTIONS %", "BUSIEST PARTITIONS"];
        let rows = Vec::from_iter(loads.iter().map(|(id, load)| row(*id, load)));
        say(table::render(&head, &rows).trim_end());
    }
    Ok(())
}

/// Moves the replica that `broker` has of a partition to one of its shards, and waits for that.
pub fn move_replica(
    bootstrap: &BootstrapServers,
    topic: &str,
    index: i32,
    broker: i32,
    shard: u16,
) -> Result<()> {
    let found = brokers(bootstrap)?.into_iter().find(|(id, _)| *id == broker);
    let (_, address) = found.ok_or(Error::refused(format!("broker {broker} is not running")))?;
    let mut client = BrokerClient::connect(&bootstrap.at(address))?;
    let request = requests::move_to_shard(topic, index, shard.into());
    let mut pauses = MOVE_PAUSES_MS.into_iter();
    let why = loop {
        let response: AlterReplicaLogDirsResponse =
            client.call(&alter_replica_log_dirs::API, &request)?;
        let result = response.results.iter().flat_map(|it| &it.partitions).next();
        match result.map_or(ErrorCode::UnknownServerError, |it| it.error_code) {
            ErrorCode::ReassignmentInProgress => match pauses.next() {
                Some(ms) => std::thread::sleep(Duration::from_millis(ms)),
                None => break "the log of that broker says why",
            },
            ErrorCode::InvalidRequest => break "that broker has no such shard",
            ErrorCode::ReplicaNotAvailable => break "that broker has no replica of it",
            ErrorCode::UnknownTopicOrPartition => break "there is no such partition",
            ErrorCode::LogDirNotFound => break "only Ringlog 0.5 and newer can do that",
            code => {
                check(code, &None)?;
                say(&format!("Broker {broker} has {topic}-{index} on shard {shard}."));
                return Ok(());
            }
        }
    };
    Err(Error::refused(format!("{topic}-{index} cannot move to shard {shard}: {why}")))
}
