//! The command line of `ringlog`. This one definition gives the parser, `--help`, the shell
//! completions and `docs/reference/flags.md`.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use clap_complete::Shell;
use ringlog_config::Flags;
use ringlog_tools::acl::AclArgs;
use ringlog_tools::cluster::ClusterArgs;
use ringlog_tools::consume::ConsumeArgs;
use ringlog_tools::group::GroupArgs;
use ringlog_tools::kafka_script::KafkaScriptArgs;
use ringlog_tools::local::LocalArgs;
use ringlog_tools::log::LogArgs;
use ringlog_tools::mirror::MirrorArgs;
use ringlog_tools::probe::ProbeArgs;
use ringlog_tools::produce::ProduceArgs;
use ringlog_tools::quota::QuotaArgs;
use ringlog_tools::schema::SchemaArgs;
use ringlog_tools::settings::{LogLevelArgs, SettingsArgs};
use ringlog_tools::topic::TopicArgs;
use ringlog_tools::traffic::{ClientArgs, TopArgs};
use ringlog_tools::transaction::TransactionArgs;
use ringlog_tools::user::UserArgs;

/// What `--version` prints after the program's name.
const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (commit ", env!("RINGLOG_COMMIT"), ")");

/// Ringlog stores streams of events and serves them to Kafka clients.
///
/// Without a command, it runs the broker until you press Ctrl-C or send SIGTERM. A flag overrides
/// its environment variable, and the variable overrides the file given with --config. Ringlog also
/// reads Kafka's broker settings from KAFKA_* variables, as Kafka's container image does.
#[derive(Parser)]
#[command(name = "ringlog", version = VERSION, args_conflicts_with_subcommands = true)]
pub struct Cli {
    /// The options with which the broker runs if there is no command.
    #[command(flatten)]
    pub broker: BrokerArgs,
    /// What to do instead of running the broker.
    #[command(subcommand)]
    pub command: Option<Command>,
}

/// The options of the broker, which `check` takes too.
#[derive(Args)]
pub struct BrokerArgs {
    /// Read the configuration from this file. It is either Kafka's server.properties, or a TOML
    /// file whose keys are the names of these flags, with Kafka's broker settings under `[kafka]`
    #[arg(long, env = "RINGLOG_CONFIG", value_name = "FILE", help_heading = "Configuration")]
    pub config: Option<PathBuf>,
    /// Also read the files that are mounted for the container images of Apache, Confluent or
    /// Bitnami, such as their server.properties, at their usual paths below DIR. Ringlog's image
    /// sets this to /
    #[arg(long, env = "RINGLOG_KAFKA_IMAGE_ROOT", value_name = "DIR")]
    #[arg(help_heading = "Configuration")]
    pub kafka_image_root: Option<PathBuf>,
    /// Take Kafka's settings only from --config and --set. The image's `kafka-server-start` gives
    /// this
    #[arg(long, hide = true)]
    pub as_kafka_server_start: bool,
    /// Stop cleanly when the parent process ends. `ringlog local` gives this to its nodes
    #[arg(long, hide = true)]
    pub stop_with_parent: bool,
    /// The options that the file can give too.
    #[command(flatten)]
    pub flags: Flags,
}

/// The commands of `ringlog`.
#[derive(Subcommand)]
pub enum Command {
    /// Check whether the broker can start, and whether the kernel, the resource limits and the
    /// disk suit Ringlog. This command takes the same options as the broker
    Check(Box<BrokerArgs>),
    /// Ask a running broker whether it is ready or healthy. The exit code is 0 only if it is
    Probe(ProbeArgs),
    /// Create, list, describe, alter and delete topics on Ringlog or any other Kafka broker
    Topic(TopicArgs),
    /// Write the lines of standard input to a topic. The broker creates a missing topic if its
    /// settings allow that
    Produce(Box<ProduceArgs>),
    /// Print the messages of a topic. This joins no group, and creates no topic
    Consume(ConsumeArgs),
    /// List, describe, reset and delete consumer groups
    Group(GroupArgs),
    /// Show the busiest users, client ids, topics and partitions of the last seconds
    Top(TopArgs),
    /// List the connections of clients
    Client(ClientArgs),
    /// List, show, register and check schemas, or import another schema registry
    Schema(SchemaArgs),
    /// Show and change the settings of a broker, the cluster, a topic or a group
    Settings(SettingsArgs),
    /// Show or change how much the running brokers log
    LogLevel(LogLevelArgs),
    /// List open transactions, and abort those that hang
    Transaction(TransactionArgs),
    /// Add, list and delete the users who log in with SCRAM, and change their passwords
    User(UserArgs),
    /// Add, list and delete the ACLs that say who may do what
    Acl(Box<AclArgs>),
    /// Set, list and delete the quotas of users, client ids and addresses
    Quota(QuotaArgs),
    /// The child process in which schemas are parsed and applied
    #[command(hide = true, name = ringlog_schemas::COMMAND)]
    SchemaWorker,
    /// Show the health and the capacity of a cluster, move partitions, or take a broker out of it
    Cluster(ClusterArgs),
    /// Keep a live copy of another Kafka cluster with the same offsets, and switch to it
    Mirror(Box<MirrorArgs>),
    /// Run a cluster on this machine until you press Ctrl-C
    Local(LocalArgs),
    /// Make this stopped controller the only voter, after a majority of the voters is lost for
    /// good. This command takes the same options as the broker
    ForceQuorum {
        /// Really do it. Without this flag, the command only shows where the metadata log ends
        #[arg(long)]
        yes: bool,
        /// The options with which the controller is started.
        #[command(flatten)]
        node: Box<BrokerArgs>,
    },
    /// Rebuild a lost cluster from its bucket, in the empty data directory of the new cluster's
    /// first node. This command takes the same options as the broker
    Restore {
        /// What to restore.
        #[command(flatten)]
        args: ringlog_tools::restore::RestoreArgs,
        /// The options with which the node is started.
        #[command(flatten)]
        node: Box<BrokerArgs>,
    },
    /// Print or verify the files in a data directory of Ringlog or Apache Kafka, or verify a bucket
    Log(LogArgs),
    /// Stand in for one of Kafka's scripts, in the forms that health checks and init containers
    /// commonly use
    KafkaScript(KafkaScriptArgs),
    /// Print a script that lets a shell complete the commands and flags of ringlog
    Completions {
        /// The shell that will run the script
        shell: Shell,
    },
}
