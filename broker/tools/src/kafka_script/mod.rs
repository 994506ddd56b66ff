//! `ringlog kafka-script` stands in for the scripts of Kafka's container images, as far as health
//! checks, init containers and everyday work commonly use them.
//!
//! Invariants: a result has the layout that Kafka's script prints, and a failure has the exit
//! code 1. A form that is not served changes nothing, and names the `ringlog` command to use.

mod acls;
mod cluster;
mod configs;
mod connect;
mod consumer;
mod formatter;
mod groups;
mod offsets;
mod producer;
mod scram;
mod storage;
mod topics;

use clap::{ArgMatches, Args, CommandFactory, FromArgMatches, Parser};
use ringlog_client::{Error, ErrorKind, Result};
use ringlog_config::Config;

use self::connect::ServerArgs;

/// Reads the value of a property that is true or false.
fn parse_bool(name: &str, value: &str) -> Result<bool> {
    let parsed = value.trim().to_lowercase().parse();
    parsed.map_err(|_| Error::invalid(format!("{name} must be true or false")))
}

/// The arguments of `ringlog kafka-script`.
#[derive(Args, Clone, Debug)]
pub struct KafkaScriptArgs {
    /// The name or the path of the script, such as kafka-topics.sh, followed by its arguments
    #[arg(value_name = "SCRIPT", required = true, trailing_var_arg = true)]
    words: Vec<String>,
}

/// The forms that are served. Like Kafka's scripts, they accept abbreviated flags.
#[derive(Parser)]
#[command(multicall = true, infer_long_args = true, propagate_version = true)]
#[command(version = concat!("of Ringlog ", env!("CARGO_PKG_VERSION")))]
enum KafkaScript {
    /// List, create, describe, grow or delete topics
    KafkaTopics(topics::TopicsArgs),
    /// Change or show the settings of topics and brokers, passwords, and quotas
    KafkaConfigs(configs::ConfigsArgs),
    /// Add or list ACLs
    KafkaAcls(acls::AclsArgs),
    /// Write each line of standard input to a topic
    KafkaConsoleProducer(producer::ProducerArgs),
    /// Print the messages of topics, optionally as a member of a group
    KafkaConsoleConsumer(consumer::ConsumerArgs),
    /// List, describe, reset or delete consumer groups
    KafkaConsumerGroups(groups::GroupsArgs),
    /// Print an offset of each partition
    KafkaGetOffsets(offsets::OffsetsArgs),
    /// Show the running brokers and the API versions that they support
    KafkaBrokerApiVersions(ServerArgs),
    /// Show the id of the cluster
    #[command(subcommand)]
    KafkaCluster(cluster::ClusterCommand),
    /// Show the state of the controllers
    KafkaMetadataQuorum(cluster::QuorumArgs),
    /// Make an id for a cluster, or give a new cluster its first users
    #[command(subcommand)]
    KafkaStorage(storage::StorageCommand),
    /// Wait for brokers, as the tool in Confluent's images does
    #[command(subcommand)]
    Cub(cluster::CubCommand),
}

/// Resolves the configuration of a broker in this environment, optionally with a file.
pub type ConfigReader = fn(Option<&str>) -> anyhow::Result<Config>;

/// Runs a script, and writes its result to `out`.
///
/// # Errors
/// The script has failed, or this form of it is not served.
pub fn run(args: &KafkaScriptArgs, read_config: ConfigReader, out: &mut String) -> Result<()> {
    let (path, arguments) = args.words.split_first().expect("clap demands a script");
    let name = path.rsplit('/').next().unwrap_or(path).trim_end_matches(".sh");
    let advice = format!("Use {}.", replacement(name));
    if KafkaScript::command().find_subcommand(name).is_none() {
        return Err(format!("Ringlog does not have {name}. {advice}").into());
    }
    let words = std::iter::once(name).chain(arguments.iter().map(String::as_str));
    match KafkaScript::command().try_get_matches_from(words) {
        // An error without a kind has the exit code 1.
        Ok(matches) => serve(&matches, read_config, out).map_err(|error| match error.kind {
            ErrorKind::InvalidInput => format!("{error}\n{advice}").into(),
            _ => Error::from(error.to_string()),
        }),
        Err(help) if !help.use_stderr() => {
            *out += &help.to_string();
            Ok(())
        }
        Err(error) => {
            let text = error.to_string();
            let reason = text.trim_start_matches("error: ").split("\n\n").next().unwrap_or(&text);
            let limit = format!("Ringlog has only the forms that `{name} --help` shows.");
            Err(format!("{name}: {reason}\n{limit} {advice}").into())
        }
    }
}

fn serve(matches: &ArgMatches, read_config: ConfigReader, out: &mut String) -> Result<()> {
    let script = KafkaScript::from_arg_matches(matches).expect("clap has checked the arguments");
    let (_, flags) = matches.subcommand().expect("each script is a subcommand");
    match &script {
        KafkaScript::KafkaTopics(args) => topics::run(args, out),
        KafkaScript::KafkaConfigs(args) => configs::run(args, flags, out),
        KafkaScript::KafkaAcls(args) => acls::run(args, out),
        KafkaScript::KafkaConsoleProducer(args) => producer::run(args),
        KafkaScript::KafkaConsoleConsumer(args) => consumer::run(args),
        KafkaScript::KafkaConsumerGroups(args) => groups::run(args, out),
        KafkaScript::KafkaGetOffsets(args) => offsets::run(args, out),
        KafkaScript::KafkaBrokerApiVersions(server) => cluster::api_versions(server, out),
        KafkaScript::KafkaCluster(command) => cluster::id(command, out),
        KafkaScript::KafkaMetadataQuorum(args) => cluster::quorum(args, out),
        KafkaScript::KafkaStorage(command) => storage::run(command, read_config, out),
        KafkaScript::Cub(command) => cluster::wait_until_ready(command),
    }
}

/// What does the work of a script.
fn replacement(script: &str) -> &'static str {
    match script {
        "cub" => "`ringlog cluster status --wait`",
        "kafka-acls" => "`ringlog acl`",
        "kafka-broker-api-versions" => "`ringlog probe`",
        "kafka-cluster" | "kafka-metadata-quorum" => "`ringlog cluster`",
        "kafka-configs" => "`ringlog settings`, `ringlog user` or `ringlog quota`",
        "kafka-console-consumer" => "`ringlog consume TOPIC --follow`",
        "kafka-console-producer" => "`ringlog produce TOPIC`",
        "kafka-consumer-groups" | "kafka-share-groups" | "kafka-streams-groups" => {
            "`ringlog group`"
        }
        "kafka-consumer-perf-test" | "kafka-producer-perf-test" => "`ringlog-loadgen`",
        "kafka-delete-records" => "`ringlog topic delete-records`",
        "kafka-dump-log" => "`ringlog log dump`",
        "kafka-get-offsets" | "kafka-log-dirs" => "`ringlog topic describe`",
        "kafka-leader-election" => "`ringlog cluster balance` or `ringlog cluster force-leaders`",
        "kafka-reassign-partitions" => "`ringlog cluster balance`",
        "kafka-server-start" => "`ringlog --config FILE`",
        "kafka-storage" => {
            "`ringlog`, which formats an empty directory itself, with --cluster-id, --voters or \
             --add-user"
        }
        "kafka-topics" => "`ringlog topic`",
        "kafka-transactions" => "`ringlog transaction`",
        _ => "a command from `ringlog --help`, or run the script from an image of Kafka",
    }
}
