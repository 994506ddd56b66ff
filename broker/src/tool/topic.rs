//! The commands of `ringlog topic`.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use ringlog_wire::Uuid;
use ringlog_wire::api::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic,
};
use ringlog_wire::api::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, CreateTopicsResponse,
};
use ringlog_wire::api::delete_topics::{
    DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse,
};
use ringlog_wire::api::describe_log_dirs::{self, DescribeLogDirsRequest, DescribeLogDirsResponse};
use ringlog_wire::api::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseTopic,
};
use ringlog_wire::api::{create_partitions, create_topics, delete_topics, metadata};
use ringlog_wire::error::ErrorCode;

use super::connect::ConnectArgs;
use super::settings::{self, setting};
use super::table;
use crate::admin::{Client, refusal};

/// How long the broker may take over a change, in milliseconds. The connection waits longer, so
/// that the broker's explanation of a timeout arrives.
const TIMEOUT_MS: i32 = 15_000;

/// Which broker, and what to do.
#[derive(Args, Clone, Debug)]
pub struct TopicArgs {
    /// How to reach the cluster.
    #[command(flatten)]
    pub connect: ConnectArgs,
    /// What to do
    #[command(subcommand)]
    pub command: TopicCommand,
}

/// The subcommands of `ringlog topic`.
#[derive(Subcommand, Clone, Debug)]
pub enum TopicCommand {
    /// Create a topic
    Create(CreateArgs),
    /// List the names of all topics
    List {
        /// Leave out internal topics, such as __consumer_offsets
        #[arg(long)]
        exclude_internal: bool,
    },
    /// Show which brokers hold the partitions of the named topics, or of all topics
    Describe {
        /// The name of a topic. You can repeat this flag
        #[arg(long)]
        topic: Vec<String>,
    },
    /// Add partitions to a topic, or change its settings
    Alter(AlterArgs),
    /// Delete a topic and all its records
    Delete {
        /// The name of a topic. You can repeat this flag
        #[arg(long, required = true)]
        topic: Vec<String>,
        /// Do not fail if the topic does not exist
        #[arg(long)]
        if_exists: bool,
    },
}

/// The arguments of `ringlog topic create`.
#[derive(Args, Clone, Debug)]
pub struct CreateArgs {
    /// The name of the topic
    #[arg(long)]
    pub topic: String,
    /// The number of partitions [default: the broker's num.partitions]
    #[arg(long, value_parser = clap::value_parser!(i32).range(1..))]
    pub partitions: Option<i32>,
    /// The number of replicas of each partition [default: the broker's default.replication.factor]
    #[arg(long, value_parser = clap::value_parser!(i16).range(1..))]
    pub replication_factor: Option<i16>,
    /// A setting of the topic, such as retention.ms=60000. You can repeat this flag
    #[arg(id = "setting", long = "config", value_name = "KEY=VALUE")]
    pub settings: Vec<String>,
    /// Do not fail if the topic already exists
    #[arg(long)]
    pub if_not_exists: bool,
}

/// The arguments of `ringlog topic alter`.
#[derive(Args, Clone, Debug)]
pub struct AlterArgs {
    /// The name of the topic
    #[arg(long)]
    pub topic: String,
    /// The new number of partitions, which must be larger than the present one
    #[arg(long, value_parser = clap::value_parser!(i32).range(1..))]
    pub partitions: Option<i32>,
    /// Change a setting of the topic, such as retention.ms=60000. You can repeat this flag
    #[arg(id = "setting", long = "config", value_name = "KEY=VALUE")]
    pub settings: Vec<String>,
    /// Remove a setting from the topic, so that the broker's default applies. You can repeat this
    /// flag
    #[arg(long, value_name = "KEY")]
    pub delete_config: Vec<String>,
}

/// Runs a command; what it did and found goes to `out`, also when not all could be done.
///
/// # Errors
/// One sentence that says what is wrong, and what to do where that is known.
pub fn run(args: &TopicArgs, out: &mut String) -> Result<(), String> {
    let mut client = Client::connect(&args.connect.bootstrap()?)?;
    match &args.command {
        TopicCommand::Create(args) => create(&mut client, args, out),
        TopicCommand::List { exclude_internal } => list(&mut client, !exclude_internal, out),
        TopicCommand::Describe { topic } => describe(&mut client, topic, out),
        TopicCommand::Alter(args) => alter(&mut client, args, out),
        TopicCommand::Delete { topic, if_exists } => delete(&mut client, topic, *if_exists, out),
    }
}

fn create(client: &mut Client, args: &CreateArgs, out: &mut String) -> Result<(), String> {
    let settings: BTreeMap<_, _> =
        args.settings.iter().map(|text| setting(text)).collect::<Result<_, _>>()?;
    let configs = settings
        .into_iter()
        .map(|(name, value)| CreatableTopicConfig { name, value: Some(value) })
        .collect();
    let topic = CreatableTopic {
        name: args.topic.clone(),
        num_partitions: args.partitions.unwrap_or(-1),
        replication_factor: args.replication_factor.unwrap_or(-1),
        assignments: Vec::new(),
        configs,
    };
    let request =
        CreateTopicsRequest { topics: vec![topic], timeout_ms: TIMEOUT_MS, validate_only: false };
    let answer: CreateTopicsResponse = client.call(&create_topics::API, &request)?;
    let name = &args.topic;
    let result = answer.topics.first().ok_or("the broker's answer names no topic")?;
    match result.error_code {
        ErrorCode::None if result.num_partitions > 0 => out.push_str(&format!(
            "created topic {name} with {} partitions of {} replicas\n",
            result.num_partitions, result.replication_factor
        )),
        ErrorCode::None => out.push_str(&format!("created topic {name}\n")),
        ErrorCode::TopicAlreadyExists if args.if_not_exists => {
            out.push_str(&format!("topic {name} exists already\n"));
        }
        code => {
            let why = refusal(code, result.error_message.as_deref());
            return Err(format!("topic {name} was not created: {why}"));
        }
    }
    Ok(())
}

/// What Metadata says of `names`, or of all topics if there are none; sorted by name.
fn metadata_of(
    client: &mut Client,
    names: &[String],
) -> Result<(MetadataResponse, Vec<MetadataResponseTopic>), String> {
    let named =
        |name: &String| MetadataRequestTopic { topic_id: Uuid::ZERO, name: Some(name.clone()) };
    let topics = (!names.is_empty()).then(|| names.iter().map(named).collect());
    let request =
        MetadataRequest { topics, allow_auto_topic_creation: false, ..MetadataRequest::default() };
    let mut answer: MetadataResponse = client.call(&metadata::API, &request)?;
    if !answer.error_code.is_none() {
        return Err(format!("cannot read the topics' metadata: {}", answer.error_code.name()));
    }
    let mut topics = std::mem::take(&mut answer.topics);
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    Ok((answer, topics))
}

fn list(client: &mut Client, with_internal: bool, out: &mut String) -> Result<(), String> {
    let (_, topics) = metadata_of(client, &[])?;
    let wanted = topics.iter().filter(|topic| with_internal || !topic.is_internal);
    for name in wanted.filter_map(|topic| topic.name.as_ref()) {
        out.push_str(&format!("{name}\n"));
    }
    Ok(())
}

fn numbers(numbers: &[i32]) -> String {
    let words: Vec<String> = numbers.iter().map(i32::to_string).collect();
    words.join(",")
}

fn describe(client: &mut Client, names: &[String], out: &mut String) -> Result<(), String> {
    let (cluster, topics) = metadata_of(client, names)?;
    for topic in &topics {
        let name = topic.name.as_deref().unwrap_or("?");
        if !topic.error_code.is_none() {
            return Err(missing(name, topic.error_code));
        }
        let replicas =
            topic.partitions.first().map_or(0, |partition| partition.replica_nodes.len());
        out.push_str(&format!(
            "topic {name}  id {}  partitions {}  replicas {replicas}\n",
            topic.topic_id,
            topic.partitions.len(),
        ));
        for (key, value) in settings::own(client, name)? {
            out.push_str(&format!("  {key}={value}\n"));
        }
        let mut partitions: Vec<_> = topic.partitions.iter().collect();
        partitions.sort_by_key(|partition| partition.partition_index);
        let address = |id: i32| {
            let broker = cluster.brokers.iter().find(|broker| broker.node_id == id);
            broker.map_or("none".to_string(), |broker| format!("{}:{}", broker.host, broker.port))
        };
        let rows: Vec<Vec<String>> = partitions
            .into_iter()
            .map(|partition| {
                vec![
                    partition.partition_index.to_string(),
                    partition.leader_id.to_string(),
                    address(partition.leader_id),
                    numbers(&partition.replica_nodes),
                    numbers(&partition.isr_nodes),
                    numbers(&partition.offline_replicas),
                ]
            })
            .collect();
        let head = ["PARTITION", "LEADER", "ADDRESS", "REPLICAS", "IN SYNC", "OFFLINE"];
        for line in table::render(&head, &rows).lines() {
            out.push_str(&format!("  {line}\n"));
        }
    }
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    // An offline follower does not stop a partition.
    let offline = partitions
        .filter(|it| it.leader_id < 0 || it.offline_replicas.contains(&it.leader_id))
        .count();
    if offline > 0 {
        explain_offline(client, offline, out);
    }
    Ok(())
}

/// Prints the broker's free disk space, the only hint that Kafka's protocol gives about why
/// replicas are offline.
fn explain_offline(client: &mut Client, count: usize, out: &mut String) {
    out.push_str(&format!(
        "{count} offline: writes are refused; see /health and the broker's log\n"
    ));
    let request = DescribeLogDirsRequest::default();
    let dirs: DescribeLogDirsResponse =
        client.call(&describe_log_dirs::API, &request).unwrap_or_default();
    for dir in dirs.results.iter().filter(|dir| dir.total_bytes > 0) {
        let (free, total) = (dir.usable_bytes >> 20, dir.total_bytes >> 20);
        let is_full = dir.usable_bytes < dir.total_bytes / 100;
        let verdict = if is_full { "disk full: " } else { "" };
        out.push_str(&format!("{verdict}{} has {free} of {total} MiB free\n", dir.log_dir));
    }
}

fn missing(name: &str, code: ErrorCode) -> String {
    match code {
        ErrorCode::UnknownTopicOrPartition => {
            format!("topic {name} does not exist; `ringlog topic list` shows all topics")
        }
        code => format!("topic {name}: {}", code.name()),
    }
}

fn alter(client: &mut Client, args: &AlterArgs, out: &mut String) -> Result<(), String> {
    let AlterArgs { topic, partitions, settings, delete_config } = args;
    if partitions.is_none() && settings.is_empty() && delete_config.is_empty() {
        return Err("nothing to alter: give --partitions, --config or --delete-config".into());
    }
    if let Some(count) = partitions {
        grow(client, topic, *count, out)?;
    }
    if !settings.is_empty() || !delete_config.is_empty() {
        let set = settings.iter().map(|text| setting(text)).collect::<Result<_, _>>()?;
        settings::change(client, topic, set, delete_config)?;
        out.push_str(&format!("updated the settings of topic {topic}\n"));
    }
    Ok(())
}

fn grow(client: &mut Client, name: &str, count: i32, out: &mut String) -> Result<(), String> {
    let topic = CreatePartitionsTopic { name: name.into(), count, assignments: None };
    let request = CreatePartitionsRequest {
        topics: vec![topic],
        timeout_ms: TIMEOUT_MS,
        validate_only: false,
    };
    let answer: CreatePartitionsResponse = client.call(&create_partitions::API, &request)?;
    let result = answer.results.first().ok_or("the broker's answer names no topic")?;
    match result.error_code {
        ErrorCode::None => {
            out.push_str(&format!("topic {name} has {count} partitions\n"));
            Ok(())
        }
        code @ ErrorCode::UnknownTopicOrPartition => Err(missing(name, code)),
        code => Err(format!(
            "topic {name} was not altered: {}",
            refusal(code, result.error_message.as_deref())
        )),
    }
}

fn delete(
    client: &mut Client,
    names: &[String],
    if_exists: bool,
    out: &mut String,
) -> Result<(), String> {
    let state = |name: &String| DeleteTopicState { name: Some(name.clone()), topic_id: Uuid::ZERO };
    let request = DeleteTopicsRequest {
        topics: names.iter().map(state).collect(),
        topic_names: names.to_vec(),
        timeout_ms: TIMEOUT_MS,
    };
    let answer: DeleteTopicsResponse = client.call(&delete_topics::API, &request)?;
    let mut refused = Vec::new();
    for result in &answer.responses {
        let name = result.name.as_deref().unwrap_or("?");
        match result.error_code {
            ErrorCode::None => out.push_str(&format!("deleted topic {name}\n")),
            ErrorCode::UnknownTopicOrPartition if if_exists => {
                out.push_str(&format!("topic {name} does not exist\n"));
            }
            code @ ErrorCode::UnknownTopicOrPartition => refused.push(missing(name, code)),
            code => refused.push(format!(
                "topic {name} was not deleted: {}",
                refusal(code, result.error_message.as_deref())
            )),
        }
    }
    match refused.is_empty() {
        true => Ok(()),
        false => Err(refused.join("; ")),
    }
}
