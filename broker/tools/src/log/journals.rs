//! The journals of a broker that runs or has crashed. They have records that the segments lack.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use ringlog_storage::checkpoint::partition::PARTITION_METADATA;
use ringlog_storage::checkpoint::{OffsetCheckpoint, PartitionMetadata};
use ringlog_storage::journal::{self, DIR, JournalContents, JournalEntry, JournalFiles, LIST};
use ringlog_wire::Uuid;

use super::files::{files_in, name_of, parse, partition_of};
use super::output::{ReportWriter, fields};

/// Adds a note if `path` is in a data directory that has journals.
pub fn note(out: &mut ReportWriter, path: &Path) {
    let path = path.canonicalize().unwrap_or_default();
    if let Some(dir) = path.ancestors().take(3).map(|it| it.join(DIR)).find(|it| it.exists()) {
        let what =
            "the broker runs or has crashed, so its newest records may be only in this journal";
        out.note(&dir, None, what);
    }
}

/// Verifies the journals of the data directory `data`, which has the directories `partitions`.
///
/// # Errors
/// The journals' directory or list cannot be read. Damage is reported to `out` instead.
pub fn verify(
    out: &mut ReportWriter,
    data: &Path,
    partitions: &[PathBuf],
    recovery_points: &OffsetCheckpoint,
) -> io::Result<()> {
    let dir = data.join(DIR);
    let list = data.join(LIST);
    let mut names = Vec::new();
    if dir.exists() {
        for entry in fs::read_dir(&dir)? {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
    }
    names.sort();
    let files = JournalFiles::of(names, &if list.exists() { read(&list)? } else { Vec::new() });
    for it in &files.missing {
        out.damage(&data.join(it), None, "the journal is missing");
    }
    for it in &files.unknown {
        out.damage(&dir.join(it), None, "it is no known journal");
    }
    for (name, paths) in files.journals {
        let path = data.join(name.path("*"));
        let paths = paths.iter().map(|it| data.join(it));
        let bytes: Vec<_> = paths.filter_map(|it| out.check(&it, read(&it))).collect();
        let JournalContents { logs, lost_bytes, is_torn } =
            JournalContents::parse(name, &bytes, &files.fences);
        if lost_bytes > 0 && files.is_listed {
            out.damage(&path, None, format!("{lost_bytes} bytes of the journal are unreadable"));
        } else if is_torn {
            out.note(&path, None, "the last write is incomplete or damaged: a start leaves it out");
        }
        let bytes: u64 = logs.values().flatten().map(|entry| entry.bytes.len() as u64).sum();
        out.line("journal", &fields![path: path.display().to_string(), bytes: bytes]);
        for dir in partitions {
            check_segments(out, dir, &logs, recovery_points);
        }
    }
    Ok(())
}

/// Reports the missing segments of the partition in `dir` for which a journal has records. Files
/// that cannot be read are left to the check of the partition.
fn check_segments(
    out: &mut ReportWriter,
    dir: &Path,
    logs: &BTreeMap<(Uuid, i32), Vec<JournalEntry<'_>>>,
    recovery_points: &OffsetCheckpoint,
) -> Option<()> {
    let partition = partition_of(dir)?;
    let metadata = parse(&dir.join(PARTITION_METADATA), PartitionMetadata::parse).ok()?;
    let mut entries = logs.get(&(metadata.topic_id.parse().ok()?, partition.1))?.clone();
    let files = files_in(dir).ok()?;
    let flushed = recovery_points.offsets.get(&partition);
    let names = files.iter().map(|file| name_of(&file.path));
    for offset in journal::select(&mut entries, names, flushed.copied().unwrap_or(0)) {
        let what = format!("the journal has records for segment {offset}, which is missing");
        out.damage(dir, None, what);
    }
    Some(())
}

/// Reads a whole file. No journal is as large as the limit.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    super::files::open(path)?.0.take(2 << 30).read_to_end(&mut bytes)?;
    Ok(bytes)
}
