//! `ringlog schema register` and `check`, which send a schema from a file.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args;
use ringlog_client::{Error, Result};
use ringlog_registry::{
    BODY_BYTES_MAX, CompatibilityVerdict, RegisteredSchema, Schema, SchemaFormat, SchemaReference,
};
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use crate::output::{json_line, printable, say};
use crate::registry::{RegistryReader, RestClient, if_found, path, versions_path};

#[derive(Args, Clone, Debug)]
pub(super) struct SchemaProposal {
    /// The subject, such as orders-value for the values of the topic orders
    subject: String,
    /// The file with the schema, or - for standard input
    file: PathBuf,
    /// The schema's language: avro, protobuf or json [default: by the file's ending, which is
    /// .avsc, .proto or .json]
    #[arg(long, value_parser = format)]
    format: Option<SchemaFormat>,
    /// A schema that this one uses. NAME is an Avro type, a Protobuf import or a `$ref`. You can
    /// repeat this flag
    #[arg(long, value_name = "NAME=SUBJECT:VERSION", value_parser = reference)]
    reference: Vec<SchemaReference>,
    /// Normalise the schema first
    #[arg(long)]
    normalize: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// The format with this name or this ending of a file.
fn format(word: &str) -> anyhow::Result<SchemaFormat> {
    match word.to_lowercase().as_str() {
        "avro" | "avsc" => Ok(SchemaFormat::Avro),
        "protobuf" | "proto" => Ok(SchemaFormat::Protobuf),
        "json" => Ok(SchemaFormat::Json),
        _ => anyhow::bail!("expected avro, protobuf or json"),
    }
}

fn reference(text: &str) -> anyhow::Result<SchemaReference> {
    const EXPECTED: &str = "expected NAME=SUBJECT:VERSION, such as shop.Address=address:1";
    let (name, target) = text.split_once('=').context(EXPECTED)?;
    let (subject, version) = target.rsplit_once(':').context(EXPECTED)?;
    let version = version.parse().context(EXPECTED)?;
    Ok(SchemaReference { name: name.into(), subject: subject.into(), version })
}

#[allow(clippy::disallowed_methods, reason = "this command runs no shard")]
fn read(file: &Path) -> io::Result<String> {
    let input: Box<dyn Read> =
        if file == Path::new("-") { Box::new(io::stdin()) } else { Box::new(File::open(file)?) };
    let mut input = input.take(BODY_BYTES_MAX as u64);
    // A schema is known by its text, so the same file from Windows must not become a new version.
    let text = ringlog_wire::text::read(&mut input).map(|text| text.replace("\r\n", "\n"));
    if input.limit() == 0 { Err(io::Error::other("it is too large for a schema")) } else { text }
}

impl SchemaProposal {
    fn body(&self) -> Result<Value> {
        let invalid = |why: &str| Error::invalid(why).about(self.file.display());
        let by_ending = || format(self.file.extension()?.to_str()?).ok();
        let Some(format) = self.format.or_else(by_ending) else {
            return Err(invalid("the name does not tell the schema's language; give --format"));
        };
        let text = read(&self.file).map_err(|why| invalid(&why.to_string()))?;
        // An empty text is a valid Protobuf file, and would replace a subject's latest version.
        if text.trim().is_empty() {
            return Err(invalid("it is empty"));
        }
        Ok(json!(Schema { format, text, references: self.reference.clone(), ..Schema::default() }))
    }

    fn target(&self, path: &str) -> String {
        format!("{path}?normalize={}", self.normalize)
    }

    pub fn register(&self, registry: &RestClient) -> Result<()> {
        let body = self.body()?;
        registry.post::<IgnoredAny>(&self.target(&versions_path(&self.subject)), &body)?;
        // Other registries answer a registration with the id alone.
        let found: RegisteredSchema =
            registry.post(&self.target(&path("subjects", Some(&self.subject))), &body)?;
        if self.json {
            say(json_line(&found).trim_end());
        } else {
            let RegisteredSchema { subject, version, id, .. } = found;
            let subject = printable(&subject);
            say(&format!("the schema is version {version} of subject {subject}, with id {id}"));
        }
        Ok(())
    }

    pub fn check(&self, registry: &RestClient) -> Result<()> {
        let target = self.target(&versions_path(&self.subject));
        let verdict: CompatibilityVerdict =
            registry.post(&format!("/compatibility{target}&verbose=true"), &self.body()?)?;
        let level = registry.level(Some(&self.subject))?;
        let subject = printable(&self.subject);
        if self.json {
            say(json_line(&verdict).trim_end());
        } else if if_found(registry.version(&self.subject, None))?.is_none() {
            say(&format!("subject {subject} has no version yet, so the schema is compatible"));
        } else if verdict.is_compatible {
            say(&format!("the schema is compatible with subject {subject} at the level {level}"));
        }
        if verdict.is_compatible {
            return Ok(());
        }
        Err(Error::refused(format!(
            "the schema is incompatible with subject {subject} at the level {level}\n{}",
            verdict.messages.join("\n")
        )))
    }
}
