//! `ringlog schema list` and `show`.

use clap::Args;
use ringlog_client::{Error, Result};
use ringlog_registry::{RegisteredSchema, SchemaReference, SubjectVersion};

use crate::output::{json_line, numbers, printable, say};
use crate::registry::{RegistryReader, RestClient, if_found};
use crate::table;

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
    // A subject may be deleted meanwhile.
    let latest = || -> Result<Vec<RegisteredSchema>> {
        subjects.iter().filter_map(|it| if_found(registry.version(it, None)).transpose()).collect()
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
