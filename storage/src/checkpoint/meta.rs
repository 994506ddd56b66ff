//! `meta.properties`, which names the cluster and node that own a data directory. The format is
//! Java properties text, with keys in any order.
//!
//! A duplicate key is refused, because Kafka never writes one here. Unknown keys are kept, so that
//! a rewrite loses nothing.

use std::collections::BTreeMap;

use ringlog_wire::properties;

use super::{CheckpointError, utf8};

/// The file's name at the root of the data directory.
pub const META_PROPERTIES: &str = "meta.properties";
/// The version Ringlog reads and writes.
const VERSION: &str = "1";

/// The file's content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetaProperties {
    /// The cluster's id, usually 22 characters of base64url.
    pub cluster_id: String,
    /// The node's id.
    pub node_id: i32,
    /// This directory's id; absent in directories formatted by old versions.
    pub directory_id: Option<String>,
    /// Unknown keys, which are preserved when the file is rewritten.
    pub others: BTreeMap<String, String>,
}

impl MetaProperties {
    /// The file's bytes. Java's timestamp comment is left empty, because this crate has no clock.
    pub fn render(&self) -> String {
        let mut out = String::from("#\n");
        let mut line = |key: &str, value: &str| {
            escape(&mut out, key, true);
            out.push('=');
            escape(&mut out, value, false);
            out.push('\n');
        };
        line("cluster.id", &self.cluster_id);
        if let Some(id) = &self.directory_id {
            line("directory.id", id);
        }
        line("node.id", &self.node_id.to_string());
        line("version", VERSION);
        for (key, value) in &self.others {
            line(key, value);
        }
        out
    }

    /// Reads a file's bytes.
    ///
    /// # Errors
    /// The text is malformed, the version is not 1, or an id is missing or invalid.
    pub fn parse(bytes: &[u8]) -> Result<Self, CheckpointError> {
        let mut keys = unique_keys(utf8(bytes)?)?;
        let mut take = |key: &'static str, what: &'static str| {
            keys.remove(key).ok_or(CheckpointError::at(0, what, key))
        };
        let (at, version) = take("version", "the version is missing")?;
        if version != VERSION {
            return Err(CheckpointError::at(at, "the version must be 1", &version));
        }
        let (at, cluster_id) = take("cluster.id", "the cluster id is missing")?;
        if cluster_id.is_empty() {
            return Err(CheckpointError::at(at, "the cluster id is empty", ""));
        }
        let (at, node_id) = take("node.id", "the node id is missing")?;
        let node_id = super::text::number::<i32>(at, "node id", &node_id)?;
        let directory_id = keys.remove("directory.id").map(|(_, id)| id);
        if let Some(id) = &directory_id
            && !super::partition::is_id(id)
        {
            let what = "a directory id is 22 characters of base64url";
            return Err(CheckpointError::at(0, what, id));
        }
        let others = keys.into_iter().map(|(key, (_, value))| (key, value)).collect();
        Ok(Self { cluster_id, node_id, directory_id, others })
    }
}

/// The value of each key, with the number of its line.
type Properties = BTreeMap<String, (usize, String)>;

fn unique_keys(text: &str) -> Result<Properties, CheckpointError> {
    let mut keys = Properties::new();
    for (at, pair) in properties::parse_text(text) {
        let error = |what| CheckpointError::at(at, what, text.lines().nth(at - 1).unwrap_or(""));
        let (key, value) = pair.map_err(|_| error("unsupported escape sequence"))?;
        if keys.insert(key, (at, value)).is_some() {
            return Err(error("duplicate key"));
        }
    }
    Ok(keys)
}

fn escape(out: &mut String, text: &str, is_key: bool) {
    for (at, c) in text.char_indices() {
        match c {
            '\t' => out.push_str("\\t"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\x0c' => out.push_str("\\f"),
            ' ' if is_key || at == 0 => out.push_str("\\ "),
            '\\' | '=' | ':' | '#' | '!' => out.extend(['\\', c]),
            _ => out.push(c),
        }
    }
}
