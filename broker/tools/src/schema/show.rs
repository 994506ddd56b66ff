//! `ringlog schema list` and `show`.

use std::collections::BTreeMap;

use clap::Args;
use ringlog_client::{Error, Result};
use ringlog_registry::{RegisteredSchema, SchemaReference, SubjectVersion};

use crate::output::{json_line, numbers, printable, say};
use crate::registry::{RegistryReader, RestClient, if_found};
use crate::table;

/// The most schemas that Confluent's registry sends at once by default.
const SCHEMAS_PER_PAGE: usize = 1000;

#[derive(Args, Clone, Debug)]
pub(super) struct ListArgs {
    /// Also show the latest version of each subject
    #[arg(long)]
    long: bool,
    /// Also list the soft-deleted subjects
    #[arg(long, conflicts_with = "long")]
    deleted: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Args, Clone, Debug)]
pub(super) struct ShowArgs {
    /// The subject
    #[arg(required_unless_present = "id")]
    subject: Option<String>,
    /// The version [default: the latest]
    #[arg(long, value_parser = clap::value_parser!(i32).range(1..))]
    version: Option<i32>,
    /// Show a version that has this schema id
    #[arg(long, conflicts_with_all = ["subject", "version"])]
    id: Option<u32>,
    /// Print JSON, which has the schema's exact text
    #[arg(long)]
    json: bool,
}

pub(super) fn list(registry: &RestClient, args: &ListArgs) -> Result<()> {
    let subjects = registry.subjects(args.deleted)?;
    let latest = || -> Result<Vec<RegisteredSchema>> {
        // Another registry may lack this list, and ours refuses one that is too large.
        let mut listed = latest_versions(registry).unwrap_or_default();
        let mut latest = Vec::new();
        for subject in &subjects {
            match listed.remove(subject) {
                Some(version) => latest.push(version),
                // A subject may be deleted meanwhile.
                None => latest.extend(if_found(registry.version(subject, None))?),
            }
        }
        Ok(latest)
    };
    let row = |it: RegisteredSchema| {
        vec![it.subject, it.schema.format.to_string(), it.version.to_string(), it.id.to_string()]
    };
    let text = match (args.long, args.json) {
        (false, false) => subjects.iter().map(|it| printable(it) + "\n").collect(),
        (false, true) => json_line(&subjects),
        (true, false) => {
            let rows = Vec::from_iter(latest()?.into_iter().map(row));
            table::render(&["SUBJECT", "FORMAT", "VERSION", "ID"], &rows)
        }
        (true, true) => json_line(&latest()?),
    };
    text.lines().for_each(say);
    Ok(())
}

/// The latest version of each subject, with one request for each [`SCHEMAS_PER_PAGE`].
fn latest_versions(registry: &RestClient) -> Result<BTreeMap<String, RegisteredSchema>> {
    let mut latest = BTreeMap::<String, RegisteredSchema>::new();
    let mut offset = 0;
    loop {
        let target = format!("/schemas?latestOnly=true&offset={offset}&limit={SCHEMAS_PER_PAGE}");
        let page: Vec<RegisteredSchema> = registry.get(&target)?;
        offset += page.len();
        // Some registries ignore the options.
        let mut has_news = false;
        for version in page {
            if latest.get(&version.subject).is_none_or(|known| known.version < version.version) {
                latest.insert(version.subject.clone(), version);
                has_news = true;
            }
        }
        if !has_news {
            return Ok(latest);
        }
    }
}

pub(super) fn show(registry: &RestClient, args: &ShowArgs) -> Result<()> {
    let found = match args.id {
        Some(id) => version_with_id(registry, id)?,
        None => registry.version(args.subject.as_deref().unwrap_or_default(), args.version)?,
    };
    if args.json {
        say(json_line(&found).trim_end());
        return Ok(());
    }
    let RegisteredSchema { subject, version, id, schema, .. } = found;
    let level = registry.level(Some(&subject))?;
    let versions = registry.versions(&subject)?;
    let [live, deleted] = [false, true].map(|deleted| {
        let chosen = versions.iter().filter(|it| it.deleted == deleted);
        numbers(&Vec::from_iter(chosen.map(|it| it.version)))
    });
    let subject = printable(&subject);
    say(&format!("subject {subject}  compatibility {level}  versions {live}  deleted {deleted}"));
    say(&format!("version {version}  id {id}  format {}", schema.format));
    for SchemaReference { name, subject, version } in &schema.references {
        say(&printable(&format!("reference {name}={subject}:{version}")));
    }
    for line in indented(&schema.text).unwrap_or(schema.text).lines() {
        say(&printable(&line.replace('\t', "  ")));
    }
    Ok(())
}

fn version_with_id(registry: &RestClient, id: u32) -> Result<RegisteredSchema> {
    let all: Vec<SubjectVersion> =
        registry.get(&format!("/schemas/ids/{id}/versions?deleted=true"))?;
    let first = all.first().ok_or_else(|| Error::not_found(format!("no subject has id {id}")))?;
    registry.version(&first.subject, Some(first.version))
}

/// The text with one value on each line, if it is JSON.
fn indented(text: &str) -> Option<String> {
    let mut input = serde_json::Deserializer::from_str(text);
    let mut output = serde_json::Serializer::pretty(Vec::new());
    serde_transcode::transcode(&mut input, &mut output).ok()?;
    input.end().ok()?;
    String::from_utf8(output.into_inner()).ok()
}
