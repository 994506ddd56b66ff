//! The scripts with which health checks ask whether a cluster runs.

use std::time::Duration;

use clap::{Args, Subcommand};
use ringlog_client::view::{QuorumInfo, address_of, describe_brokers};
use ringlog_client::{BootstrapServers, BrokerClient, Result};
use ringlog_wire::activity;
use ringlog_wire::api::api_versions::{self, ApiVersion, ApiVersionsRequest, ApiVersionsResponse};
use ringlog_wire::api::describe_quorum::ReplicaState;
use ringlog_wire::api::{self, Api};
use ringlog_wire::{Address, Uuid};

use super::connect::{ServerArgs, wait_for_brokers};
use crate::output::printable;

/// The subcommands of `kafka-cluster`.
#[derive(Subcommand)]
pub enum ClusterCommand {
    /// Print the id of the cluster
    #[command(mut_arg("command_config", |flag| flag.alias("config")))]
    ClusterId(ServerArgs),
}

/// The subcommands of `cub`.
#[derive(Subcommand)]
pub enum CubCommand {
    /// Wait until enough brokers are running
    #[command(mut_arg("command_config", |flag| flag.alias("config")))]
    KafkaReady {
        #[command(flatten)]
        server: ServerArgs,
        /// How many brokers must run
        brokers: usize,
        /// How long to wait
        #[arg(value_parser = clap::value_parser!(u32).range(1..))]
        seconds: u32,
    },
}

/// The arguments of `kafka-metadata-quorum`.
#[derive(Args)]
pub struct QuorumArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// What to do
    #[arg(value_parser = ["describe"])]
    command: String,
    /// Print a summary
    #[arg(long, required = true)]
    status: bool,
}

/// Runs `kafka-cluster`.
pub fn id(command: &ClusterCommand, out: &mut String) -> Result<()> {
    let ClusterCommand::ClusterId(server) = command;
    let cluster = server.admin()?.with_any(describe_brokers)?;
    *out += &format!("Cluster ID: {}\n", printable(&cluster.cluster_id));
    Ok(())
}

/// Runs `cub`.
///
/// # Errors
/// The login is refused, or too few brokers are running when the time is up.
pub fn wait_until_ready(command: &CubCommand) -> Result<()> {
    let CubCommand::KafkaReady { server, brokers, seconds } = command;
    let timeout = Duration::from_secs(u64::from(*seconds));
    wait_for_brokers(&server.bootstrap()?, *brokers, timeout).map(drop)
}

/// Runs `kafka-broker-api-versions`. As in Kafka, it does not wait for the first broker, and an
/// advertised address that does not answer is no failure: it may work only outside the container.
pub fn api_versions(server: &ServerArgs, out: &mut String) -> Result<()> {
    let bootstrap = server.bootstrap()?;
    let mut brokers = describe_brokers(&mut BrokerClient::connect(&bootstrap)?)?.brokers;
    brokers.retain(|broker| !broker.is_fenced);
    if brokers.is_empty() {
        return Err("no broker is ready yet".into());
    }
    for broker in &brokers {
        let address = address_of(broker);
        let id = broker.broker_id;
        let rack = broker.rack.as_deref().unwrap_or("null");
        *out += &printable(&format!("{address} (id: {id} rack: {rack} isFenced: false) -> "));
        *out += &match api_lines(&bootstrap.at(address)) {
            Ok(lines) => format!("(\n{}\n)\n", lines.join(",\n")),
            Err(error) => format!("ERROR: {}\n", printable(&error.to_string())),
        };
    }
    Ok(())
}

fn api_lines(broker: &BootstrapServers) -> Result<Vec<String>> {
    // Every broker answers version 0, which needs no fields.
    let oldest = Api { max: 0, ..api_versions::API };
    let response: ApiVersionsResponse =
        BrokerClient::connect(broker)?.call(&oldest, &ApiVersionsRequest::default())?;
    let line = |ApiVersion { api_key: key, min_version: min, max_version: max }| {
        let range = if min == max { min.to_string() } else { format!("{min} to {max}") };
        match api::find(key) {
            Some(api) => format!("\t{}({key}): {range} [usable: {}]", api.name, api.max.min(max)),
            None => format!("\tUNKNOWN({key}): {range}"),
        }
    };
    // Kafka's script would not be told of the API that only Ringlog's commands use.
    let for_all = response.api_keys.into_iter().filter(|api| api.api_key != activity::API.key);
    Ok(for_all.map(line).collect())
}

/// Runs `kafka-metadata-quorum`.
///
/// # Errors
/// The cluster cannot be asked, or no voter is the active controller.
pub fn quorum(args: &QuorumArgs, out: &mut String) -> Result<()> {
    let mut admin = args.server.admin()?;
    let cluster = admin.with_any(describe_brokers)?;
    let quorum = admin.with_any(QuorumInfo::read)?;
    let state = &quorum.state;
    let leader = state.current_voters.iter().find(|it| it.replica_id == state.leader_id);
    let leader = leader.ok_or("no voter is the active controller")?;
    let last = state.current_voters.iter().min_by_key(|it| it.log_end_offset).unwrap_or(leader);
    let lag_ms = match last.last_caught_up_timestamp {
        ..0 => -1,
        time => leader.last_caught_up_timestamp - time,
    };
    let rows = [
        ("ClusterId:", cluster.cluster_id),
        ("LeaderId:", state.leader_id.to_string()),
        ("LeaderEpoch:", state.leader_epoch.to_string()),
        ("HighWatermark:", state.high_watermark.to_string()),
        ("MaxFollowerLag:", (leader.log_end_offset - last.log_end_offset).to_string()),
        ("MaxFollowerLagTimeMs:", lag_ms.to_string()),
        ("CurrentVoters:", replica_list(&quorum, &state.current_voters)),
        ("CurrentObservers:", replica_list(&quorum, &state.observers)),
    ];
    out.extend(rows.map(|(label, value)| format!("{label:24}{}\n", printable(&value))));
    Ok(())
}

/// JSON with Kafka's spaces and order of fields, because scripts search it as text.
fn replica_list(quorum: &QuorumInfo, replicas: &[ReplicaState]) -> String {
    let object = |replica: &ReplicaState| {
        let mut fields = format!("\"id\": {}", replica.replica_id);
        if replica.replica_directory_id != Uuid::ZERO {
            fields += &format!(", \"directoryId\": \"{}\"", replica.replica_directory_id);
        }
        let mut endpoints = Vec::new();
        let nodes = quorum.nodes.iter().filter(|node| node.node_id == replica.replica_id);
        for listener in nodes.flat_map(|node| &node.listeners) {
            let address = Address { host: listener.host.clone(), port: listener.port };
            endpoints.push(format!("\"{}://{address}\"", listener.name));
        }
        if !endpoints.is_empty() {
            fields += &format!(", \"endpoints\": [{}]", endpoints.join(", "));
        }
        format!("{{{fields}}}")
    };
    format!("[{}]", replicas.iter().map(object).collect::<Vec<_>>().join(", "))
}
