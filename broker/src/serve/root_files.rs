//! Reads the files at the root of a data directory. The copy of `meta.properties` takes the place
//! of that file if it is lost.
//!
//! Invariant: a directory that was emptied never gets its former id back. With that id, it would
//! vouch for votes and records that it no longer has.

use std::io;
use std::path::Path;

use anyhow::anyhow;
use ringlog_config::{Config, random_uuid};
use ringlog_metadata::ids;
use ringlog_partition::datadir::several::DIRECTORIES;
use ringlog_partition::datadir::{
    self, BOOTSTRAP_CHECKPOINT, DataDirEntry, IDENTITY, LOST_AND_FOUND, OwnedFiles, RootFiles,
};
use ringlog_shard::fs::DataDir;
use ringlog_storage::checkpoint::meta::META_PROPERTIES;
use ringlog_storage::checkpoint::{clean_shutdown, offsets, quorum};

/// Reads and parses the files at the root of a formatted directory.
pub(super) fn read_root(data: &DataDir, config: &Config) -> anyhow::Result<RootFiles> {
    parse_root(config, &read_root_files(data)?)
}

pub(super) fn read_root_files(data: &DataDir) -> anyhow::Result<OwnedFiles> {
    Ok(OwnedFiles {
        meta: read_meta(data)?,
        marker: read(data, clean_shutdown::CLEAN_SHUTDOWN)?,
        recovery_points: read(data, offsets::RECOVERY_POINT)?,
        log_starts: read(data, offsets::LOG_START)?,
        cleaner_offsets: read(data, offsets::CLEANER_OFFSET)?,
        high_watermarks: read(data, offsets::HIGH_WATERMARK)?,
        quorum_state: read(data, &format!("{}/{}", datadir::METADATA_DIR, quorum::QUORUM_STATE))?,
    })
}

pub(super) fn parse_root(config: &Config, files: &OwnedFiles) -> anyhow::Result<RootFiles> {
    let spare_id = Some(ids::draw(&mut random_uuid, |_| false));
    Ok(datadir::open(config.node_id, files, spare_id)?)
}

/// Whether a node has run on a directory with these entries, and has left its state there.
pub(super) fn was_used(entries: &[DataDirEntry]) -> bool {
    let has = |name: &str| entries.iter().any(|entry| entry.name == name);
    let has_logs = entries.iter().any(|entry| entry.is_dir && entry.name != LOST_AND_FOUND);
    // A node that was killed early has written no recovery points.
    has(offsets::RECOVERY_POINT)
        || has_logs && [BOOTSTRAP_CHECKPOINT, DIRECTORIES, IDENTITY].into_iter().any(has)
}

/// Whether a directory with these entries has a copy that can take the place of `meta.properties`.
fn has_copy(entries: &[DataDirEntry]) -> bool {
    entries.iter().any(|entry| entry.name == IDENTITY) && was_used(entries)
}

/// The content of `meta.properties`, or of its copy if the file says nothing.
pub(super) fn read_meta(data: &DataDir) -> anyhow::Result<Option<Vec<u8>>> {
    let meta = read(data, META_PROPERTIES)?;
    // After a power loss, a file can have its size but only zeros.
    let is_empty = meta.iter().flatten().all(|byte| *byte == 0 || byte.is_ascii_whitespace());
    if is_empty && list(data).is_ok_and(|entries| has_copy(&entries)) {
        return read(data, IDENTITY);
    }
    Ok(meta)
}

/// The entries at the root of the directory. `meta.properties` is among them if its copy counts.
pub(super) fn list(data: &DataDir) -> io::Result<Vec<DataDirEntry>> {
    let mut entries = Vec::new();
    for entry in data.list("")? {
        entries.push(DataDirEntry { name: entry.name, is_dir: entry.is_dir });
    }
    let meta = DataDirEntry { name: META_PROPERTIES.into(), is_dir: false };
    if has_copy(&entries) && !entries.contains(&meta) {
        entries.push(meta);
    }
    Ok(entries)
}

/// The content of a file, or `None` if there is no such file.
pub(super) fn read(data: &DataDir, path: &str) -> anyhow::Result<Option<Vec<u8>>> {
    match data.read_file(Path::new(path)) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(anyhow!(error).context(format!("{path} cannot be read"))),
    }
}
