//! `ringlog cluster …` shows the health of a cluster, and moves partitions between its brokers. It
//! also works with Apache Kafka.

mod direct;
mod disks;
mod forced;
mod maintenance;
mod moves;
mod placement;
mod shards;
mod status;
mod usage;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use ringlog_client::Result;

pub use self::status::wait_until_healthy;
use crate::connect::ConnectArgs;

/// Which cluster, and what to do.
#[derive(Args, Clone, Debug)]
pub struct ClusterArgs {
    /// How to reach the cluster.
    #[command(flatten)]
    pub connect: ConnectArgs,
    /// What to do
    #[command(subcommand)]
    pub command: ClusterCommand,
}

/// The subcommands of `ringlog cluster`.
#[derive(Subcommand, Clone, Debug)]
pub enum ClusterCommand {
    /// Show the controllers, the brokers, their disks, what the cluster can lose, and everything
    /// that is wrong. The exit code is 0 only if the cluster is healthy
    Status(status::StatusArgs),
    /// Spread the replicas over the racks, make room on full disks, and even out each topic and
    /// the load. This also gives the internal topics up to 3 replicas
    Balance {
        /// Also add replicas to every topic that has fewer than this many
        #[arg(long, value_name = "COUNT")]
        replication_factor: Option<u16>,
        /// Afterwards, set min.insync.replicas to this count as the default of the cluster, and for
        /// the logs of transactions and share groups
        #[arg(long, value_name = "COUNT")]
        min_insync_replicas: Option<u16>,
        /// How the moves are carried out.
        #[command(flatten)]
        moves: moves::MoveArgs,
    },
    /// Move all replicas off a broker. If the broker has been stopped, also remove it from the
    /// cluster and from the voters
    Decommission {
        /// The broker's node id
        node_id: i32,
        /// How the moves are carried out.
        #[command(flatten)]
        moves: moves::MoveArgs,
    },
    /// Move one partition to other brokers, or give it another preferred leader
    Move {
        /// The topic's name
        topic: String,
        /// The partition's index
        partition: i32,
        /// All brokers that are to have it, such as 2,3,4. The first is the preferred leader
        #[arg(long, value_name = "IDS", value_delimiter = ',', required = true)]
        to: Vec<i32>,
        /// How the move is carried out.
        #[command(flatten)]
        moves: moves::MoveArgs,
    },
    /// Give each partition of a topic more or fewer replicas
    ReplicationFactor {
        /// The topic's name
        topic: String,
        /// The new number of replicas
        #[arg(value_parser = clap::value_parser!(u16).range(1..))]
        count: u16,
        /// How the moves are carried out.
        #[command(flatten)]
        moves: moves::MoveArgs,
    },
    /// Let a broker hand over all partitions that it leads, and take none back until you end that.
    /// Its replicas stay in sync
    Maintenance {
        /// The broker's node id
        node_id: i32,
        /// End the maintenance, and give the broker its partitions back
        #[arg(long)]
        end: bool,
    },
    /// List the replicas on each disk, with their sizes
    Replicas {
        /// List only those of this broker
        #[arg(long, value_name = "ID")]
        broker: Option<i32>,
        /// Print one JSON array
        #[arg(long)]
        json: bool,
    },
    /// Move a broker's replica of a partition to another of its log directories
    MoveToDisk {
        /// The topic's name
        topic: String,
        /// The partition's index
        partition: i32,
        /// The directory, as `ringlog cluster status` shows it
        path: String,
        /// The broker's node id
        #[arg(long, value_name = "ID", default_value_t = 1)]
        broker: i32,
    },
    /// Cancel the controller's plan and all moves of partitions that are in progress, and remove
    /// all replication throttles of topics and brokers
    Cancel,
    /// Show how busy each broker's shards have been in the last 10 seconds, and their busiest
    /// partitions
    Shards {
        /// Print one JSON array
        #[arg(long)]
        json: bool,
    },
    /// Move a broker's replica of a partition to another of its shards. The broker may move it
    /// again, unless it runs with --shard-balancing off
    MoveToShard {
        /// The topic's name
        topic: String,
        /// The partition's index
        partition: i32,
        /// The shard's number, from 0
        shard: u16,
        /// The broker's node id
        #[arg(long, value_name = "ID", default_value_t = 1)]
        broker: i32,
    },
    /// Give each partition without a leader the running replica with the newest records as its
    /// leader. Records that this replica lacks are then lost
    ForceLeaders {
        /// Do not ask
        #[arg(long)]
        yes: bool,
    },
}

/// Runs the command, and prints its result.
///
/// # Errors
/// What went wrong, and what to do about it.
pub fn run(args: &ClusterArgs) -> Result<ExitCode> {
    let bootstrap = &args.connect.bootstrap()?;
    let done = match &args.command {
        ClusterCommand::Status(args) => return status::run(bootstrap, args),
        ClusterCommand::Balance { replication_factor, min_insync_replicas, moves } => {
            let replicas = replication_factor.unwrap_or(0);
            moves::balance(bootstrap, replicas, min_insync_replicas.unwrap_or(0), moves)
        }
        ClusterCommand::Decommission { node_id, moves } => {
            moves::decommission(bootstrap, *node_id, moves)
        }
        ClusterCommand::Move { topic, partition, to, moves } => {
            placement::move_partition(bootstrap, topic, *partition, to, moves)
        }
        ClusterCommand::ReplicationFactor { topic, count, moves } => {
            placement::change_factor(bootstrap, topic, *count, moves)
        }
        ClusterCommand::Maintenance { node_id, end: false } => {
            maintenance::begin(bootstrap, *node_id)
        }
        ClusterCommand::Maintenance { node_id, end: true } => maintenance::end(bootstrap, *node_id),
        ClusterCommand::Replicas { broker, json } => {
            disks::list_replicas(&mut *args.connect.admin()?, *broker, *json)
        }
        ClusterCommand::MoveToDisk { topic, partition, path, broker } => {
            disks::move_replica(&mut *args.connect.admin()?, topic, *partition, *broker, path)
        }
        ClusterCommand::ForceLeaders { yes } => forced::force_leaders(bootstrap, *yes),
        ClusterCommand::Shards { json } => shards::list(bootstrap, *json),
        ClusterCommand::MoveToShard { topic, partition, shard, broker } => {
            shards::move_replica(bootstrap, topic, *partition, *broker, *shard)
        }
        ClusterCommand::Cancel => moves::cancel(bootstrap),
    };
    done.map(|()| ExitCode::SUCCESS)
}
