//! Replays a node's replica of `_schemas`, so that `ringlog check` can tell before a takeover what
//! the schema registry will skip.

use std::io;
use std::path::Path;

use ringlog_registry::{AUTHOR_HEADER, FULL, ParserResults, RecordSkipReason, Registry};
use ringlog_schemas::SchemaWorkers;
use ringlog_wire::batch::Record;

use super::files::{self, LogFileKind};
use super::replay::each_record;

/// Applies the record at `offset` of `_schemas`.
///
/// # Errors
/// The registry has skipped the record.
pub fn apply_schema_record(
    registry: &mut Registry,
    offset: i64,
    record: &Record<'_>,
) -> Result<(), RecordSkipReason> {
    let author = record.headers().find(|(name, _)| *name == AUTHOR_HEADER.as_bytes());
    let author = author.and_then(|(_, value)| value);
    registry.apply(offset, record.key.unwrap_or_default(), record.value, author)
}

/// What a registry of at most `bytes_max` skips or cannot obey in the partition in `dir`. The
/// reading ends with the log, also if a running or crashed broker has left an unfinished batch
/// there.
///
/// # Errors
/// A file cannot be read, a batch is corrupt, or no parser can start.
pub fn schema_limitations(dir: &Path, bytes_max: usize) -> io::Result<Vec<String>> {
    let mut registry = Registry::new(bytes_max);
    for file in files::files_in(dir)?.iter().filter(|it| it.kind == LogFileKind::Segment) {
        each_record(&file.path, |offset, record| {
            // The registry keeps an account of what it skips.
            _ = apply_schema_record(&mut registry, offset, record);
            Ok(())
        })?;
    }
    let mut workers = SchemaWorkers::default();
    let mut findings = ParserResults::default();
    while let Some(question) = registry.audit(&findings) {
        findings.learn(question, &mut workers).map_err(io::Error::other)?;
    }
    let mut limitations = registry.limitations();
    limitations.extend(registry.statistics().is_full.then(|| FULL.into()));
    Ok(limitations)
}
