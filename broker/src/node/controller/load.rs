//! Loads the metadata at a start, blocking: the newest snapshot, then the log from its end on.
//!
//! Invariant: a damaged snapshot is skipped only if an older snapshot and the log cover all of its
//! contents. The log is truncated only where a write may have been torn. Otherwise the broker does
//! not start, because with outdated metadata it would treat topics as stray and expire records by
//! old settings.

use std::fmt::Display;
use std::path::Path;

use ringlog_machines::datadir::METADATA_DIR;
use ringlog_machines::metadata::names::METADATA_TOPIC_ID;
use ringlog_machines::metadata::snapshot::{self, SnapshotError, SnapshotId};
use ringlog_machines::metadata::snapshot_schedule::{
    SnapshotFile, SnapshotSchedule, SnapshotSettings,
};
use ringlog_machines::metadata::{Fold, Image};
use ringlog_shard::fs::{DataDir, Entry};
use ringlog_storage::{Durability, Log, LogConfig, OpenError, RecoveryHint};

use crate::config::Config;
use crate::node::disk::blocking::BlockingDisk;
use crate::node::memory::LogMemory;

/// Recovers the metadata log. Returns the log, the metadata that it contains, and its snapshots.
///
/// # Errors
/// Names the file that cannot be read or is missing.
pub fn load_metadata(
    config: &Config,
    data: &DataDir,
    cluster_id: &str,
) -> Result<(Log<LogMemory>, Fold, SnapshotSchedule), String> {
    let entries = data.list(METADATA_DIR).map_err(|error| in_file("", error))?;
    let file = |entry: &Entry| {
        let id = SnapshotId::parse(&entry.name)?;
        Some(SnapshotFile { id, bytes: entry.bytes, written_ms: entry.modified_ms })
    };
    let mut files: Vec<_> = entries.iter().filter_map(file).collect();
    files.sort();
    let image = newest_intact(data, cluster_id, &files)?;
    let end = SnapshotId::of(&image).end_offset;
    let damaged = files.split_off(files.partition_point(|file| file.id.end_offset <= end));
    // What follows the snapshot is always scanned, whatever the marker of a clean stop says.
    let hint = RecoveryHint { recovery_point: end, ..RecoveryHint::default() };
    let mut log = open_metadata_log(config, data, hint)?;
    let (first, log_end) = (log.first_segment_offset(), log.end_offset());
    if first > end || damaged.last().is_some_and(|file| file.id.end_offset > log_end) {
        return Err(format!(
            "{METADATA_DIR} has only the offsets from {first} to {log_end}, and no intact snapshot \
             covers the rest; restore it from a backup"
        ));
    }
    if log_end < end {
        // As in Kafka, a log that ends before its snapshot begins anew there.
        log = open_metadata_log(config, data, RecoveryHint { log_start: end, ..hint })?;
    }
    let mut fold = Fold::new(image);
    let mut schedule = SnapshotSchedule::new(snapshot_settings(config), files);
    let first_needed = log.segment_offsets().filter(|base| *base <= end).last().unwrap_or(end);
    for base in log.segment_offsets().filter(|base| (first_needed..log_end).contains(base)) {
        let name = format!("{base:020}.log");
        let bytes = read(data, &name)?;
        schedule.appended(bytes.len() as u64);
        fold.apply_batches(&bytes).map_err(|error| in_file(&name, error))?;
    }
    let unfinished =
        entries.into_iter().map(|it| it.name).filter(|it| it.ends_with(".checkpoint.part"));
    for name in damaged.iter().map(|file| file.id.file_name()).chain(unfinished) {
        data.remove(Path::new(METADATA_DIR).join(&name)).map_err(|error| in_file(&name, error))?;
    }
    Ok((log, fold, schedule))
}

/// The image of the newest snapshot that is not damaged, or an empty one. The bootstrap snapshot is
/// left out, because the log repeats it.
fn newest_intact(
    data: &DataDir,
    cluster_id: &str,
    files: &[SnapshotFile],
) -> Result<Image, String> {
    for file in files.iter().rev().filter(|file| file.id.end_offset > 0) {
        let name = file.id.file_name();
        match snapshot::decode(cluster_id, file.id, &read(data, &name)?) {
            Ok(image) => return Ok(image),
            Err(SnapshotError::Records(error)) => return Err(in_file(&name, error)),
            Err(error) => {
                tracing::error!(name, %error, "a damaged metadata snapshot: check the disk")
            }
        }
    }
    Ok(Image::new(cluster_id))
}

/// Opens the metadata log. Only snapshots move its start, so it has no retention of its own.
///
/// # Errors
/// Names the file that cannot be read.
pub fn open_metadata_log(
    config: &Config,
    data: &DataDir,
    hint: RecoveryHint,
) -> Result<Log<LogMemory>, String> {
    let log_config = LogConfig {
        durability: Durability::Synced,
        segment_bytes: config.defaults.number("metadata.log.segment.bytes") as u64,
        segment_ms: config.defaults.number("metadata.log.segment.ms"),
        // Segments rarely fill, so space is taken in small pieces.
        allocate_bytes: 1 << 20,
        refuses_loss: true,
        ..LogConfig::default()
    };
    let mut disk = BlockingDisk(data.clone());
    let (log, report) = Log::open(&mut disk, METADATA_DIR, log_config, hint, METADATA_TOPIC_ID)
        .map_err(|error| match error {
            OpenError::RecordsLost { .. } => format!(
                "{METADATA_DIR} is damaged: {error}; `ringlog log verify` shows where; restore it \
                 from a backup"
            ),
            _ => format!("{METADATA_DIR}: {error}"),
        })?;
    if report.is_loss() {
        tracing::warn!(
            end_offset = log.end_offset(),
            cut = ?report.cut,
            "the metadata log was truncated after its last valid batch. Either a crash interrupted \
             a write, or the newest changes are damaged. The directories of topics that were lost \
             this way are renamed to *-stray"
        );
    }
    Ok(log)
}

/// When the metadata log gets snapshots, and for how long they are kept.
pub fn snapshot_settings(config: &Config) -> SnapshotSettings {
    let number = |name| config.defaults.number(name);
    SnapshotSettings {
        bytes_between: number("metadata.log.max.record.bytes.between.snapshots") as u64,
        interval_ms: number("metadata.log.max.snapshot.interval.ms"),
        retention_bytes: number("metadata.max.retention.bytes"),
        retention_ms: number("metadata.max.retention.ms"),
    }
}

fn read(data: &DataDir, name: &str) -> Result<Vec<u8>, String> {
    data.read_file(Path::new(METADATA_DIR).join(name)).map_err(|error| in_file(name, error))
}

fn in_file(name: &str, error: impl Display) -> String {
    format!("{METADATA_DIR}/{name}: {error}")
}
