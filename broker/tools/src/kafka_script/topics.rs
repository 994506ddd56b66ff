//! `kafka-topics`.

use clap::{ArgGroup, Args};
use regex::Regex;
use ringlog_client::{
    Admin, Error, NewTopic, PartitionDescription, Result, Setting, SettingSource, TopicDescription,
};
use ringlog_wire::ErrorCode;

use ringlog_metadata::internal_topics::dependents_of;

use super::connect::ServerArgs;
use crate::output::{each, printable};
use crate::settings::pairs;

/// The flags of `kafka-topics`.
#[derive(Args)]
#[command(group = ArgGroup::new("action").required(true))]
pub struct TopicsArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// Print the names of the topics
    #[arg(long, group = "action")]
    list: bool,
    /// Create a topic
    #[arg(long, group = "action", requires = "topic")]
    create: bool,
    /// Show the settings and the partitions of the topics
    #[arg(long, group = "action")]
    describe: bool,
    /// Add partitions to the topics
    #[arg(long, group = "action", requires_all = ["topic", "partitions"])]
    alter: bool,
    /// Delete the topics
    #[arg(long, group = "action", requires = "topic")]
    delete: bool,
    /// The name of a new topic, or a regular expression for the names of existing topics
    #[arg(long)]
    topic: Option<String>,
    /// The number of partitions
    #[arg(long, conflicts_with_all = actions_except(&["create", "alter"]))]
    partitions: Option<i32>,
    /// The number of replicas of each partition
    #[arg(long, conflicts_with_all = actions_except(&["create"]))]
    replication_factor: Option<i16>,
    /// The brokers of each partition of the new topic, as in 1:2,2:3
    #[arg(long, value_name = "ID:ID,...", value_delimiter = ',', value_parser = replicas)]
    #[arg(conflicts_with_all = actions_except(&["create"]))]
    #[arg(conflicts_with_all = ["partitions", "replication_factor"])]
    replica_assignment: Vec<Replicas>,
    /// A setting of the new topic. You can repeat this flag
    #[arg(long, value_name = "KEY=VALUE", conflicts_with_all = actions_except(&["create"]))]
    config: Vec<String>,
    /// Do not fail if the topic already exists
    #[arg(long, conflicts_with_all = actions_except(&["create"]))]
    if_not_exists: bool,
    /// Do not fail if no topic matches
    #[arg(long, conflicts_with = "create")]
    if_exists: bool,
    /// Leave out internal topics, such as __consumer_offsets
    #[arg(long, conflicts_with = "create")]
    exclude_internal: bool,
    /// Show only the partitions with a replica that is not in sync
    #[arg(long, conflicts_with_all = actions_except(&["describe"]))]
    under_replicated_partitions: bool,
    /// Show only the partitions without a leader
    #[arg(long, conflicts_with_all = actions_except(&["describe"]))]
    unavailable_partitions: bool,
    /// Show only the partitions with fewer replicas in sync than min.insync.replicas
    #[arg(long, conflicts_with_all = actions_except(&["describe"]))]
    under_min_isr_partitions: bool,
    /// Show only the partitions with exactly that many replicas in sync
    #[arg(long, conflicts_with_all = actions_except(&["describe"]))]
    at_min_isr_partitions: bool,
    /// Show only the first line of each topic that has settings other than the defaults
    #[arg(long, conflicts_with_all = actions_except(&["describe"]))]
    topics_with_overrides: bool,
}

/// The ids of the brokers that hold one partition.
#[derive(Clone)]
struct Replicas(Vec<i32>);

fn replicas(text: &str) -> anyhow::Result<Replicas> {
    let ids: std::result::Result<_, _> = text.split(':').map(|id| id.trim().parse()).collect();
    Ok(Replicas(ids?))
}

impl TopicsArgs {
    fn filters_partitions(&self) -> bool {
        self.under_replicated_partitions
            || self.unavailable_partitions
            || self.under_min_isr_partitions
            || self.at_min_isr_partitions
    }

    fn shows(&self, partition: &PartitionDescription, min_isr: usize) -> bool {
        let in_sync = partition.isr.len();
        let has_no_leader = partition.leader.is_none();
        !self.filters_partitions() && !self.topics_with_overrides
            || self.under_replicated_partitions && in_sync < partition.replicas.len()
            || self.unavailable_partitions && has_no_leader
            || self.under_min_isr_partitions && (has_no_leader || in_sync < min_isr)
            || self.at_min_isr_partitions && in_sync == min_isr
    }
}

fn actions_except(allowed: &[&str]) -> impl Iterator<Item = &'static str> {
    ["list", "create", "describe", "alter", "delete"].into_iter().filter(|it| !allowed.contains(it))
}

/// Runs `kafka-topics`.
pub fn run(args: &TopicsArgs, out: &mut String) -> Result<()> {
    let admin = &mut args.server.admin()?;
    if args.create {
        return create(admin, args, out);
    }
    let mut names = admin.topic_names(!args.exclude_internal)?;
    if let Some(topic) = &args.topic {
        let pattern = whole_names(topic)?;
        names.retain(|name| pattern.is_match(name));
        if names.is_empty() && !args.list && !args.if_exists {
            return Err(Error::not_found(format!("Topic '{topic}' does not exist")));
        }
    }
    if args.list {
        // Without topics, Kafka prints an empty line.
        *out += &(names.iter().map(|it| printable(it)).collect::<Vec<_>>().join("\n") + "\n");
        Ok(())
    } else if args.describe {
        describe(admin, args, &names, out)
    } else if args.delete {
        // A pattern such as `.*` is meant for the topics of applications.
        let is_caught = |name: &&String| args.topic.as_ref() != Some(*name);
        for name in names.iter().filter(is_caught) {
            if let Some(dependents) = dependents_of(name) {
                return Err(Error::refused(format!(
                    "the pattern matches {name}, which holds {dependents}. Nothing was deleted. \
                     Narrow the pattern, and name that topic by itself if you mean it"
                )));
            }
        }
        let deleted = admin.delete_topics(&names);
        each(&names, |name| deleted[name].clone())
    } else {
        let total = args.partitions.expect("clap demands --partitions for --alter");
        each(&names, |name| admin.add_partitions(name, total))
    }
}

/// Reads `--topic` as Kafka does: it matches whole names, and commas separate alternatives.
pub fn whole_names(topic: &str) -> Result<Regex> {
    let alternatives = topic.replace(',', "|").replace(' ', "");
    let alternatives = alternatives.trim_matches(['"', '\'']);
    // The text must be valid by itself, or a stray parenthesis could escape from the anchors.
    Regex::new(alternatives)
        .and_then(|_| Regex::new(&format!("^(?:{alternatives})$")))
        .map_err(|error| Error::invalid(format!("--topic: {error}")))
}

fn create(admin: &mut Admin, args: &TopicsArgs, out: &mut String) -> Result<()> {
    let new = NewTopic {
        name: args.topic.clone().expect("clap demands --topic for --create"),
        partitions: args.partitions,
        replication_factor: args.replication_factor,
        assignment: args.replica_assignment.iter().map(|ids| ids.0.clone()).collect(),
        settings: pairs(&args.config)?,
    };
    match admin.create_topic(&new) {
        Ok(_) => *out += &format!("Created topic {}.\n", new.name),
        Err(error) if args.if_not_exists && error.code == Some(ErrorCode::TopicAlreadyExists) => {}
        Err(error) => return Err(error),
    }
    Ok(())
}

fn describe(
    admin: &mut Admin,
    args: &TopicsArgs,
    names: &[String],
    out: &mut String,
) -> Result<()> {
    // The other filters must work for a user who may not see the settings.
    let needs_settings =
        !args.filters_partitions() || args.under_min_isr_partitions || args.at_min_isr_partitions;
    let mut settings = admin.topic_settings(if needs_settings { names } else { &[] });
    let topics = admin.layout(&[])?;
    each(names, |name| {
        let settings = settings.remove(name).transpose()?.unwrap_or_default();
        let place = topics.binary_search_by(|topic| topic.name.as_str().cmp(name));
        let place =
            place.map_err(|_| Error::not_found(format!("Topic '{name}' does not exist")))?;
        describe_topic(args, &topics[place], settings, out);
        Ok(())
    })
}

fn describe_topic(
    args: &TopicsArgs,
    topic: &TopicDescription,
    mut settings: Vec<Setting>,
    out: &mut String,
) {
    let min_isr = settings.iter().find(|setting| setting.name == "min.insync.replicas");
    let min_isr = min_isr.and_then(|setting| setting.value.as_ref()?.parse().ok()).unwrap_or(1);
    settings.retain(|setting| setting.source != SettingSource::Default);
    let is_left_out = args.topics_with_overrides && settings.is_empty();
    let ids = |ids: &[i32]| ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",");
    if !args.filters_partitions() && !is_left_out {
        *out += &heading(topic, &settings);
    }
    for partition in topic.partitions.iter().filter(|partition| args.shows(partition, min_isr)) {
        *out += &format!(
            "\tTopic: {}\tPartition: {}\tLeader: {}\tReplicas: {}\tIsr: {}\n",
            printable(&topic.name),
            partition.partition,
            partition.leader.map_or("none".into(), |id| id.to_string()),
            ids(&partition.replicas),
            ids(&partition.isr),
        );
    }
}

fn heading(topic: &TopicDescription, settings: &[Setting]) -> String {
    let settings: Vec<String> = settings
        .iter()
        .map(|setting| format!("{}={}", setting.name, setting.value.as_deref().unwrap_or_default()))
        .collect();
    format!(
        "Topic: {}\tTopicId: {}\tPartitionCount: {}\tReplicationFactor: {}\tConfigs: {}\n",
        printable(&topic.name),
        topic.id,
        topic.partitions.len(),
        topic.summary().replication_factor,
        printable(&settings.join(",")),
    )
}
