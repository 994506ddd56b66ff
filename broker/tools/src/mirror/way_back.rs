//! `ringlog mirror check-back` says whether the source has all that this cluster has got since the
//! promotion.

use std::time::Duration;

use clap::Args;
use ringlog_client::{Admin, Error, Result, counted};
use ringlog_metadata::mirror::TopicPhase;
use ringlog_mirror::status::MirrorStatus;
use ringlog_mirror::{cluster, source, way_back};
use serde_json::json;

use super::access::SourceArgs;
use super::check::Scope;
use super::schemas;
use crate::output::{json_line, printable, say};

#[derive(Args, Clone, Debug)]
pub(super) struct CheckBackArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// A regular expression for the whole names of the topics [default: the mirror's]
    #[arg(long, value_name = "REGEX")]
    topics: Option<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn run(admin: &mut Admin, args: &CheckBackArgs, timeout: Duration) -> Result<()> {
    let status = cluster::status(admin, &args.source.name)?;
    let topics = writable_topics(admin, &status, &Scope::new(args.topics.as_deref(), &[])?)?;
    let source = &mut args.source.connect(&status)?;
    let mut differences = Vec::new();
    let mut partly_compared = Vec::new();
    for (topic, settings) in admin.topic_settings(&topics) {
        let policy = settings?.into_iter().find(|setting| setting.name == "cleanup.policy");
        let is_compacted = policy.and_then(|it| it.value).is_some_and(|it| it.contains("compact"));
        let source_id =
            status.topics.get(&topic).and_then(|it| it.entry.state.source_id.as_deref());
        match way_back::compare(source, admin, &topic, source_id, is_compacted) {
            Ok(found) => {
                differences.extend(found.differences);
                partly_compared.extend(found.partly_compared);
            }
            Err(error) => differences.push(format!("topic {topic} cannot be compared: {error}")),
        }
    }
    match schemas::missing_in_source(source, admin, timeout) {
        Ok(missing) => differences.extend(missing),
        Err(error) => differences.push(format!("the schemas cannot be compared: {error}")),
    }

    if args.json {
        let found = json!({
            "name": status.name,
            "topics": topics,
            "differences": differences,
            "partly_compared": partly_compared,
        });
        say(json_line(&found).trim_end());
    } else if differences.is_empty() {
        let topics = counted(topics.len(), "topic", "topics");
        say(&format!("The source has all new records of {topics}, and all schemas."));
    } else {
        differences.iter().for_each(|text| say(&printable(&format!("- {text}"))));
    }
    if let Some(first) = partly_compared.first().filter(|_| !args.json) {
        let partitions = counted(partly_compared.len(), "partition", "partitions");
        say(&format!(
            "In {partitions}, such as {first}, the source has records that this cluster has \
             deleted. Those were not compared."
        ));
    }
    match differences.len() {
        0 => Ok(()),
        count => Err(format!("found {}", counted(count, "difference", "differences")).into()),
    }
}

/// The promoted topics, and those that match the mirror's pattern and were created here.
fn writable_topics(
    admin: &mut Admin,
    status: &MirrorStatus,
    scope: &Scope<'_>,
) -> Result<Vec<String>> {
    let pattern = source::pattern(&status.mirror.topics)?;
    let mut topics = admin.topic_names(false)?;
    topics.retain(|name| match status.topics.get(name) {
        _ if !scope.has(name) => false,
        Some(topic) => topic.phase() == TopicPhase::Promoted,
        None => pattern.is_match(name) && !source::is_bookkeeping(name),
    });
    if topics.is_empty() {
        scope.check_topics(status)?;
    }
    if topics.is_empty() || status.topics.values().all(|it| it.phase() != TopicPhase::Promoted) {
        return Err(Error::refused(
            "none of these topics is promoted. `ringlog mirror check` compares a copy",
        ));
    }
    // The requests go to the partitions' leaders.
    admin.running_brokers().map(|_| topics)
}
