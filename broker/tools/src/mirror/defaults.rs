//! `ringlog mirror release-defaults`. A copy has the source's defaults as settings of its own, so
//! that its data keeps its meaning. Those would ignore this cluster's defaults for ever.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use ringlog_client::{Admin, Error, Result, check, counted, requests};
use ringlog_metadata::mirror::{FLUSH_SETTINGS, FOLLOWED_SETTINGS, TopicPhase};
use ringlog_mirror::cluster;
use ringlog_mirror::status::MirrorStatus;
use ringlog_wire::api::describe_configs::RESOURCE_TOPIC;
use ringlog_wire::api::incremental_alter_configs::{self, IncrementalAlterConfigsResponse};

use super::check::Scope;
use super::chosen::ChosenTopics;
use crate::output::{confirm, say};
use crate::table;

const TOPICS_PER_REQUEST_MAX: usize = 500;

#[derive(Args, Clone, Debug)]
pub(super) struct ReleaseArgs {
    #[command(flatten)]
    chosen: ChosenTopics,
    /// Keep the source's value of this setting, such as retention.ms. You can repeat this flag
    #[arg(long, value_name = "SETTING", value_parser = copied_setting)]
    keep: Vec<String>,
}

fn copied_setting(text: &str) -> Result<String> {
    if FOLLOWED_SETTINGS.contains(&text) || FLUSH_SETTINGS.contains(&text) {
        return Ok(text.into());
    }
    Err(Error::invalid("expected a setting that a mirror copies, such as retention.ms"))
}

/// Tells the operator of the command, if a promoted topic has a default of the source.
pub(super) fn mention(status: &MirrorStatus) {
    if status.topics_in(TopicPhase::Promoted).any(|(_, it)| !it.entry.state.defaults.is_empty()) {
        say(&format!(
            "They keep the source's defaults as their own settings. `ringlog mirror \
             release-defaults {}` lists those.",
            status.name
        ));
    }
}

pub(super) fn release(admin: &mut Admin, args: &ReleaseArgs) -> Result<()> {
    let scope = Scope::new(args.chosen.topics.as_deref(), &[])?;
    let status = cluster::status(admin, &args.chosen.name)?;
    scope.check_topics(&status)?;
    let mut topics_by_names = BTreeMap::<BTreeSet<&str>, Vec<&str>>::new();
    let mut topics_by_value = BTreeMap::<(&str, &str), Vec<&str>>::new();
    let mut has_copies = false;
    for (name, topic) in status.topics.iter().filter(|(name, _)| scope.has(name)) {
        let mut pinned = BTreeSet::new();
        for (setting, value) in &topic.entry.settings {
            if topic.entry.state.defaults.contains(setting) && !args.keep.contains(setting) {
                topics_by_value.entry((setting, value)).or_default().push(name);
                pinned.insert(setting.as_str());
            }
        }
        if !pinned.is_empty() {
            has_copies |= topic.phase() != TopicPhase::Promoted;
            topics_by_names.entry(pinned).or_default().push(name);
        }
    }
    if topics_by_names.is_empty() {
        say("No setting of these topics is only a default of the source.");
        return Ok(());
    }
    show(&topics_by_value, &status.defaults);
    if has_copies {
        return Err(Error::refused("a copy follows its source. Promote the topics first"));
    }
    say("The topics lose these settings, and follow this cluster's defaults. A shorter retention \
         or\nanother cleanup.policy deletes records. --keep spares a setting.");
    confirm("Release them?", args.chosen.yes)?;

    for (names, topics) in &topics_by_names {
        for topics in topics.chunks(TOPICS_PER_REQUEST_MAX) {
            let deletions = names.iter().map(|name| (*name, None));
            let request = requests::alter_configs(RESOURCE_TOPIC, topics, deletions);
            let response: IncrementalAlterConfigsResponse =
                admin.call(&incremental_alter_configs::API, &request)?;
            for result in response.responses {
                check(result.error_code, &result.error_message)
                    .map_err(|error| error.about(format_args!("topic {}", result.resource_name)))?;
            }
        }
    }
    let count: usize = topics_by_value.values().map(Vec::len).sum();
    say(&format!("released {}", counted(count, "setting", "settings")));
    Ok(())
}

fn show(topics_by_value: &BTreeMap<(&str, &str), Vec<&str>>, defaults: &BTreeMap<String, String>) {
    let mut rows = Vec::new();
    for ((setting, value), topics) in topics_by_value {
        let default = defaults.get(*setting).cloned().unwrap_or("-".into());
        let topics = match topics[..] {
            [only] => only.into(),
            _ => counted(topics.len(), "topic", "topics"),
        };
        rows.push(vec![setting.to_string(), value.to_string(), default, topics]);
    }
    say(table::render(&["SETTING", "IN THE SOURCE", "DEFAULT HERE", "TOPICS"], &rows).trim_end());
}
