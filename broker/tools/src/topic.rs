//! The commands of `ringlog topic`.

use std::collections::BTreeMap;

use clap::{ArgGroup, Args, Subcommand};
use ringlog_client::{
    Admin, ConfigScope, ConsumingGroup, Error, ErrorKind, NewTopic, PartitionDescription,
    PartitionHealth, RecordsToDelete, Result, StartPosition, TopicDescription, TopicSummary,
    counted, trim_remarks,
};
use ringlog_metadata::internal_topics::dependents_of;
use ringlog_wire::ErrorCode;
use serde_json::{Value, json};

use crate::connect::ConnectArgs;
use crate::names::{TopicName, TopicNames};
use crate::output::{
    check_complete, confirm, each, json_with_gaps, numbers, or_dash, printable, say, size, warn,
};
use crate::settings::{self, pairs};
use crate::{table, time};

/// Which broker, and what to do.
#[derive(Args, Clone, Debug)]
pub struct TopicArgs {
    /// How to reach the cluster.
    #[command(flatten)]
    pub connect: ConnectArgs,
    /// Print JSON
    #[arg(long, global = true)]
    pub json: bool,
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
        /// Also show the partitions, offsets, size and health of each topic
        #[arg(long, short)]
        long: bool,
    },
    /// Show the replicas, offsets, size and health of each partition of the named topics, or of all
    /// topics
    Describe {
        /// The topics.
        #[command(flatten)]
        topics: TopicNames,
        /// Show only the partitions that are not healthy. The exit code is 1 if there are any
        #[arg(long)]
        unhealthy: bool,
    },
    /// Add partitions to a topic, or change its settings
    Alter(AlterArgs),
    /// Delete a topic and all its records
    Delete {
        /// The topics.
        #[command(flatten)]
        topics: TopicNames,
        /// Do not fail if the topic does not exist
        #[arg(long)]
        if_exists: bool,
        /// Do not ask. Without a terminal, the command never asks
        #[arg(long)]
        yes: bool,
    },
    /// List the groups that read a topic, with their lag
    Consumers(TopicName),
    /// Delete the oldest messages of a topic, after showing how many these are
    DeleteRecords(TrimArgs),
}

/// The arguments of `ringlog topic delete-records`.
#[derive(Args, Clone, Debug)]
#[command(group = ArgGroup::new("limit").required(true))]
pub struct TrimArgs {
    #[command(flatten)]
    topic: TopicName,
    /// Delete only in this partition. You can repeat this flag
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(i32).range(0..))]
    partition: Vec<i32>,
    /// Delete the messages below this offset in each partition
    #[arg(long, group = "limit", value_name = "OFFSET")]
    #[arg(value_parser = clap::value_parser!(i64).range(0..))]
    before_offset: Option<i64>,
    /// Delete the messages before this time: 2026-12-24T18:00:00Z, or 7d for 7 days ago
    #[arg(long, group = "limit", value_name = "TIME", value_parser = time::parse)]
    before: Option<i64>,
    /// Delete all messages that the topic has now
    #[arg(long, group = "limit")]
    all: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

/// The arguments of `ringlog topic create`.
#[derive(Args, Clone, Debug)]
pub struct CreateArgs {
    /// The topic.
    #[command(flatten)]
    pub topic: TopicName,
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
    /// The topic.
    #[command(flatten)]
    pub topic: TopicName,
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
/// What is wrong, and what to do where that is known.
pub fn run(args: &TopicArgs, out: &mut String) -> Result<()> {
    let admin = &mut args.connect.admin()?;
    let mut results = Vec::new();
    let done = run_command(admin, args, &mut |text, object| results.push((text, object)));
    for (text, object) in results {
        *out += &if args.json { json_with_gaps(&object, &admin.gaps) } else { text };
    }
    done?;
    match args.command {
        TopicCommand::List { .. } | TopicCommand::Describe { .. } | TopicCommand::Consumers(_) => {
            check_complete(&admin.gaps)
        }
        _ => Ok(()),
    }
}

fn run_command(admin: &mut Admin, args: &TopicArgs, tell: Tell<'_>) -> Result<()> {
    match &args.command {
        TopicCommand::Create(args) => create(admin, args, tell),
        TopicCommand::List { exclude_internal, long } if *long || args.json => {
            let mut topics = admin.list_topics()?;
            topics.retain(|topic| !(*exclude_internal && topic.is_internal));
            tell(list(&topics), json!(topics));
            Ok(())
        }
        TopicCommand::List { exclude_internal, .. } => {
            let names = admin.topic_names(!exclude_internal)?;
            tell(names.iter().map(|name| printable(name) + "\n").collect(), json!(names));
            Ok(())
        }
        TopicCommand::Describe { topics, unhealthy } => {
            describe(admin, &topics.get(), *unhealthy, tell)
        }
        TopicCommand::Alter(args) => alter(admin, args, tell),
        TopicCommand::Delete { topics, .. } if topics.get().is_empty() => {
            Err(Error::invalid("name the topics to delete"))
        }
        TopicCommand::Delete { topics, if_exists, yes } => {
            let mut is_needed = false;
            for name in topics.get() {
                if let Some(dependents) = dependents_of(&name) {
                    warn(&format!("{name} holds {dependents}"));
                    is_needed = true;
                }
            }
            // As with Kafka's tool, a script deletes an ordinary topic without --yes.
            let is_script = !std::io::IsTerminal::is_terminal(&std::io::stdin());
            let question = format!("Delete {} with all records?", topics.get().join(", "));
            confirm(&question, *yes || is_script && !is_needed)?;
            let deleted = admin.delete_topics(&topics.get());
            each(&topics.get(), |name| tell_deleted(name, &deleted[name], *if_exists, tell))
        }
        TopicCommand::Consumers(topic) => {
            let readers = admin.readers_of(topic.get())?;
            tell(consumers(&readers), json!(readers));
            Ok(())
        }
        TopicCommand::DeleteRecords(trim) => delete_records(admin, trim, args.json, tell),
    }
}

/// Takes a result as text and as JSON, and prints the form that the user has chosen.
type Tell<'a> = &'a mut dyn FnMut(String, Value);

fn consumers(readers: &[ConsumingGroup]) -> String {
    let row = |ConsumingGroup { name, state, kind, members, lag }: &ConsumingGroup| {
        vec![name.clone(), kind.clone(), state.clone(), members.to_string(), lag.to_string()]
    };
    let head = ["GROUP", "TYPE", "STATE", "MEMBERS", "LAG"];
    table::render(&head, &readers.iter().map(row).collect::<Vec<_>>())
}

fn delete_records(admin: &mut Admin, args: &TrimArgs, is_json: bool, tell: Tell<'_>) -> Result<()> {
    if is_json && !args.yes {
        return Err(Error::invalid("with --json the command cannot ask, so it needs --yes"));
    }
    let first_kept =
        args.before_offset.map(StartPosition::Offset).or(args.before.map(StartPosition::Time));
    let first_kept = first_kept.unwrap_or(StartPosition::End);
    let name = args.topic.get();
    let plan = admin.plan_trim(name, &args.partition, first_kept.clone())?;
    let offsets = plan.iter().map(|it| it.before - it.start).sum::<i64>();
    let offsets = counted(offsets, "offset", "offsets");
    if !plan.is_empty() && !is_json {
        let row = |it: &RecordsToDelete| {
            let [start, before, end] = [it.start, it.before, it.end].map(Some);
            vec![it.partition.to_string(), span(start, before), span(before, end)]
        };
        let rows: Vec<_> = plan.iter().map(row).collect();
        let head = ["PARTITION", "OFFSETS TO DELETE", "OFFSETS TO KEEP"];
        say(table::render(&head, &rows).trim_end());
        trim_remarks(&plan, &first_kept).iter().for_each(|remark| say(remark));
    }
    confirm(&format!("Delete {offsets} for good?"), args.yes || plan.is_empty())?;
    admin.trim(name, &plan)?;
    tell(format!("deleted {offsets} of topic {name}\n"), json!(plan));
    Ok(())
}

fn create(admin: &mut Admin, args: &CreateArgs, tell: Tell<'_>) -> Result<()> {
    let name = args.topic.get();
    let settings = pairs(&args.settings)?;
    let CreateArgs { partitions, replication_factor, .. } = *args;
    let new = NewTopic {
        name: name.into(),
        partitions,
        replication_factor,
        settings,
        ..NewTopic::default()
    };
    match admin.create_topic(&new) {
        Ok(created) => {
            let counts = created.partitions.zip(created.replication_factor);
            let counts = counts.map(|(partitions, replicas)| {
                let partitions = counted(partitions, "partition", "partitions");
                format!(" with {partitions} of {}", counted(replicas, "replica", "replicas"))
            });
            let mut object = json!(created);
            object["is_created"] = true.into();
            tell(format!("created topic {name}{}\n", counts.unwrap_or_default()), object);
        }
        Err(error) if args.if_not_exists && error.code == Some(ErrorCode::TopicAlreadyExists) => {
            tell(
                format!("topic {name} exists already\n"),
                json!({"name": name, "is_created": false}),
            );
        }
        Err(error) => return Err(error),
    }
    Ok(())
}

fn in_words(health: PartitionHealth) -> &'static str {
    match health {
        PartitionHealth::Healthy => "healthy",
        PartitionHealth::UnderReplicated => "under-replicated",
        PartitionHealth::Unknown => "unknown",
        PartitionHealth::PartlyUnreadable => "partly unreadable",
        PartitionHealth::BelowMinIsr => "below min.insync.replicas",
        PartitionHealth::Offline => "offline",
    }
}

fn list(topics: &[TopicSummary]) -> String {
    let row = |it: &TopicSummary| {
        vec![
            it.name.clone(),
            it.partitions.to_string(),
            it.replication_factor.to_string(),
            or_dash(it.messages),
            or_dash(it.size_bytes.map(size)),
            in_words(it.health).into(),
        ]
    };
    let head = ["TOPIC", "PARTITIONS", "REPLICAS", "OFFSETS", "SIZE", "HEALTH"];
    table::render(&head, &topics.iter().map(row).collect::<Vec<_>>())
}

fn describe(
    admin: &mut Admin,
    names: &[String],
    only_unhealthy: bool,
    tell: Tell<'_>,
) -> Result<()> {
    let mut topics = admin.describe_topics(names)?;
    let mut text = String::new();
    let mut unhealthy = BTreeMap::<PartitionHealth, usize>::new();
    topics.retain_mut(|topic| {
        let whole = topic.summary();
        for partition in topic.partitions.iter().filter(|it| it.health != PartitionHealth::Healthy)
        {
            *unhealthy.entry(partition.health).or_default() += 1;
        }
        topic.partitions.retain(|it| !only_unhealthy || it.health != PartitionHealth::Healthy);
        text.extend((!topic.partitions.is_empty()).then(|| description(topic, &whole)));
        !topic.partitions.is_empty()
    });
    let counts = unhealthy.iter().rev().map(|(it, count)| format!("{count} {}", in_words(*it)));
    let counts = counts.collect::<Vec<_>>().join(", ");
    match (unhealthy.is_empty(), only_unhealthy) {
        (true, true) if admin.gaps.is_empty() => text += "All partitions are healthy.\n",
        (false, false) => text += &format!("Some partitions are not healthy: {counts}.\n"),
        _ => {}
    }
    tell(text, json!(topics));
    if only_unhealthy && !unhealthy.is_empty() {
        Err(format!("some partitions are not healthy: {counts}").into())
    } else {
        Ok(())
    }
}

/// The offsets from `start` up to but without `end`, as the first and the last one.
fn span(start: Option<i64>, end: Option<i64>) -> String {
    let text = |(start, end): (i64, i64)| {
        if start < end { format!("{start}-{}", end - 1) } else { "none".into() }
    };
    or_dash(start.zip(end).map(text))
}

/// The lines about one topic. `whole` also counts the partitions that are not shown.
fn description(topic: &TopicDescription, whole: &TopicSummary) -> String {
    let row = |it: &PartitionDescription| {
        let mut row = vec![
            it.partition.to_string(),
            or_dash(it.leader),
            numbers(&it.replicas),
            numbers(&it.isr),
            or_dash(it.start_offset),
            or_dash(it.end_offset),
        ];
        if topic.is_tiered {
            row.push(span(it.start_offset, it.remote_end_offset));
            row.push(span(it.local_start_offset, it.end_offset));
        }
        row.extend([or_dash(it.size_bytes.map(size)), in_words(it.health).into()]);
        row
    };
    let mut head = vec!["PARTITION", "LEADER", "REPLICAS", "IN SYNC", "START", "END"];
    if topic.is_tiered {
        head.extend(["IN BUCKET", "ON DISK", "DISK SIZE", "HEALTH"]);
    } else {
        head.extend(["SIZE", "HEALTH"]);
    }
    let table = table::render(&head, &topic.partitions.iter().map(row).collect::<Vec<_>>());
    let mut problems = BTreeMap::<&String, Vec<i32>>::new();
    for (problem, it) in topic.partitions.iter().filter_map(|it| Some((it.problem.as_ref()?, it))) {
        problems.entry(problem).or_default().push(it.partition);
    }
    let TopicSummary { name, id, partitions, replication_factor: replicas, .. } = whole;
    let tiered = if topic.is_tiered { "  tiered" } else { "" };
    let mut lines = vec![format!(
        "topic {name}  id {id}  partitions {partitions}  replicas {replicas}{tiered}"
    )];
    lines.extend(topic.settings.iter().map(|(key, value)| format!("  {key}={value}")));
    lines.extend(table.lines().map(|line| format!("  {line}")));
    lines.extend(problems.iter().map(|(why, of)| format!("  partition {}: {why}", numbers(of))));
    lines.iter().map(|line| printable(line) + "\n").collect()
}

fn alter(admin: &mut Admin, args: &AlterArgs, tell: Tell<'_>) -> Result<()> {
    let name = args.topic.get();
    let set = pairs(&args.settings)?;
    let delete = &args.delete_config;
    if args.partitions.is_none() && set.is_empty() && delete.is_empty() {
        return Err(Error::invalid(
            "nothing to alter: give --partitions, --config or --delete-config",
        ));
    }
    let scope = ConfigScope::Topic(name.into());
    let has_settings = !set.is_empty() || !delete.is_empty();
    // New partitions cannot be taken back, so nothing may be refused after them.
    if has_settings {
        settings::check_change(admin, &scope, &set, delete)?;
    }
    if let Some(count) = args.partitions {
        admin.add_partitions(name, count)?;
        let object = json!({"name": name, "partitions": count});
        tell(format!("topic {name} has {}\n", counted(count, "partition", "partitions")), object);
    }
    if has_settings {
        admin.change_settings(&scope, &set, delete)?;
        let object = json!({"name": name, "set": set, "deleted": delete});
        tell(format!("updated the settings of topic {name}\n"), object);
    }
    Ok(())
}

fn tell_deleted(name: &str, result: &Result<()>, if_exists: bool, tell: Tell<'_>) -> Result<()> {
    let (text, is_deleted) = match result {
        Ok(()) => (format!("deleted topic {name}"), true),
        Err(error) if if_exists && error.kind == ErrorKind::NotFound => {
            (format!("topic {name} does not exist"), false)
        }
        Err(error) => return Err(error.clone()),
    };
    tell(printable(&text) + "\n", json!({"name": name, "is_deleted": is_deleted}));
    Ok(())
}
