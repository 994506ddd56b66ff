//! `kafka-get-offsets`.

use std::ops::Range;

use anyhow::Context;
use clap::Args;
use regex::Regex;
use ringlog_client::{Error, Result};
use ringlog_wire::api::list_offsets::{
    EARLIEST, EARLIEST_LOCAL, LATEST, LATEST_TIERED, MAX_TIMESTAMP,
};

use super::connect::ServerArgs;
use super::topics::whole_names;
use crate::output::{each, printable};

/// The flags of `kafka-get-offsets`.
#[derive(Args)]
#[command(mut_arg("bootstrap_server", |flag| flag.alias("broker-list")))]
pub struct OffsetsArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// A regular expression for the names of the topics
    #[arg(long)]
    topic: Option<String>,
    /// The indexes of the partitions
    #[arg(long, value_delimiter = ',')]
    partitions: Vec<i32>,
    /// Topics with partitions, such as `orders:0,refunds.*:1-3`. A range excludes its end
    #[arg(long, value_delimiter = ',', value_parser = partition_filter)]
    #[arg(conflicts_with_all = ["topic", "partitions"])]
    topic_partitions: Vec<PartitionFilter>,
    /// earliest, latest, max-timestamp, earliest-local, latest-tiered, or milliseconds since 1970
    #[arg(long, default_value = "latest", value_parser = time, allow_negative_numbers = true)]
    time: i64,
    /// Leave out internal topics, such as __consumer_offsets
    #[arg(long)]
    exclude_internal_topics: bool,
}

/// One item of `--topic-partitions`.
#[derive(Clone)]
struct PartitionFilter {
    topics: Regex,
    indexes: Range<i32>,
}

impl PartitionFilter {
    fn matches(&self, topic: &str, index: i32) -> bool {
        self.topics.is_match(topic) && self.indexes.contains(&index)
    }
}

/// Reads `TOPIC`, `TOPIC:INDEX` or `TOPIC:FIRST-END`, in which each part may be empty.
fn partition_filter(text: &str) -> anyhow::Result<PartitionFilter> {
    let (topics, indexes) = text.split_once(':').unwrap_or((text, "-"));
    let indexes = match indexes.split_once('-') {
        Some((first, end)) => number_or(first, 0)?..number_or(end, i32::MAX)?,
        None => {
            let index: i32 = indexes.parse()?;
            index..index.saturating_add(1)
        }
    };
    let topics = whole_names(if topics.is_empty() { ".*" } else { topics })?;
    Ok(PartitionFilter { topics, indexes })
}

fn number_or(text: &str, default: i32) -> anyhow::Result<i32> {
    if text.is_empty() { Ok(default) } else { Ok(text.parse()?) }
}

/// Reads `--time` as a timestamp of ListOffsets.
fn time(text: &str) -> anyhow::Result<i64> {
    match text {
        "earliest" => Ok(EARLIEST),
        "latest" => Ok(LATEST),
        "max-timestamp" => Ok(MAX_TIMESTAMP),
        "earliest-local" => Ok(EARLIEST_LOCAL),
        "latest-tiered" => Ok(LATEST_TIERED),
        _ => text.parse().context("expected a name such as earliest, or milliseconds since 1970"),
    }
}

impl OffsetsArgs {
    fn selects(&self, topic: &str, index: i32) -> bool {
        let filters = &self.topic_partitions;
        (self.partitions.is_empty() || self.partitions.contains(&index))
            && (filters.is_empty() || filters.iter().any(|filter| filter.matches(topic, index)))
    }
}

/// Runs `kafka-get-offsets`.
pub fn run(args: &OffsetsArgs, out: &mut String) -> Result<()> {
    let pattern = whole_names(args.topic.as_deref().unwrap_or(".*"))?;
    let admin = &mut args.server.admin()?;
    let mut selected = ringlog_client::Assignment::new();
    for topic in admin.layout(&[])? {
        if !pattern.is_match(&topic.name) || topic.is_internal && args.exclude_internal_topics {
            continue;
        }
        for index in topic.partitions.iter().map(|partition| partition.partition) {
            if args.selects(&topic.name, index) {
                selected.entry(topic.name.clone()).or_default().push(index);
            }
        }
    }
    if selected.is_empty() {
        return Err(Error::not_found("no partition matches"));
    }
    let offsets = admin.list_offsets_of(&selected, args.time);
    each(&Vec::from_iter(selected.into_keys()), |topic| {
        for (index, offset) in offsets[topic].clone()? {
            // Kafka leaves out a partition without a message of that time.
            if offset >= 0 {
                *out += &format!("{}:{index}:{offset}\n", printable(topic));
            }
        }
        Ok(())
    })
}
