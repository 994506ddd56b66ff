//! The operations of the page "Schemas". They read the built-in registry with the user's rights.

use std::collections::BTreeMap;

use ringlog_client::{Admin, ErrorKind};
use ringlog_registry::RegisteredSchema;
use ringlog_tools::registry::{RegistryReader, refusal};
use serde_json::Value;

use super::{ConsoleCall, OperationResult, json};
use crate::registry::RegistrySession;

/// The most subjects whose latest version the list describes.
const DESCRIBED_SUBJECTS_MAX: usize = 1000;

impl RegistryReader for RegistrySession<'_> {
    fn get_text(&self, target: &str) -> ringlog_client::Result<String> {
        self.respond(target).map_err(|it| refusal(it.status(), it.code as u32, it.message))
    }
}

pub(super) fn subjects(_: &mut Admin, call: &ConsoleCall<'_>) -> OperationResult {
    let target = format!("/schemas?latestOnly=true&limit={DESCRIBED_SUBJECTS_MAX}");
    let latest: Vec<RegisteredSchema> = match call.registry.get(&target) {
        // The schemas are too large for one answer, but their subjects can still be listed.
        Err(error) if error.kind == ErrorKind::InvalidInput => Vec::new(),
        latest => latest?,
    };
    let latest = BTreeMap::from_iter(latest.iter().map(|it| (&it.subject, it)));
    let describe = |name: &String| match latest.get(name) {
        Some(RegisteredSchema { version, id, schema, .. }) => {
            json!({ "name": name, "version": version, "id": id, "format": schema.format })
        }
        None => json!({ "name": name }),
    };
    json(Value::from_iter(call.registry.subjects(false)?.iter().map(describe)))
}

pub(super) fn subject(_: &mut Admin, call: &ConsoleCall<'_>) -> OperationResult {
    let name: String = call.parameter("name")?;
    let versions = call.registry.versions(&name)?;
    json(json!({ "versions": versions, "level": call.registry.level(Some(&name))? }))
}

pub(super) fn version(_: &mut Admin, call: &ConsoleCall<'_>) -> OperationResult {
    let name: String = call.parameter("name")?;
    json(call.registry.version(&name, Some(call.parameter("version")?))?)
}
