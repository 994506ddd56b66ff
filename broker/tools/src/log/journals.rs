//! The journals of a broker that runs or has crashed. They have records that the segments lack.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use ringlog_storage::checkpoint::partition::PARTITION_METADATA;
use ringlog_storage::checkpoint::{OffsetCheckpoint, PartitionMetadata};
use ringlog_storage::journal::{self, DIR, JournalDamage, JournalEntry, JournalFiles, LIST};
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
    let logs: Vec<_> = partitions.iter().filter_map(|it| identify(it, recovery_points)).collect();
    for (name, paths) in files.journals {
        let path = data.join(name.path("*"));
        let mut bytes = 0;
        let mut missing = BTreeSet::new();
        let read_at = |file: &str, at, into: &mut [u8]| {
            let (mut file, _) = super::files::open(&data.join(file))?;
            file.seek(SeekFrom::Start(at))?;
            io::copy(&mut file.take(into.len() as u64), &mut &mut *into).map(|it| it as usize)
        };
        let damage = journal::read(name, &paths, &files.fences, read_at, |portion| {
            bytes += portion.values().flatten().map(|entry| entry.bytes.len() as u64).sum::<u64>();
            for (log, dir, flushed) in &logs {
                let offsets = portion.get(log).and_then(|it| missing_segments(dir, *flushed, it));
                missing.extend(offsets.into_iter().flatten().map(|offset| (*dir, offset)));
            }
            Ok(())
        });
        let Some(JournalDamage { lost_bytes, is_torn }) = out.check(&path, damage) else {
            continue;
        };
        if lost_bytes > 0 && files.listed.contains(&name) {
            out.damage(&path, None, format!("{lost_bytes} bytes of the journal are unreadable"));
        } else if is_torn {
            out.note(&path, None, "the last write is incomplete or damaged: a start leaves it out");
        }
        out.line("journal", &fields![path: path.display().to_string(), bytes: bytes]);
        for (dir, offset) in missing {
            let what = format!("the journal has records for segment {offset}, which is missing");
            out.damage(dir, None, what);
        }
    }
    Ok(())
}

/// The topic id and index of the partition in `dir`, that directory, and its recovery point. Files
/// that cannot be read are left to the check of the partition.
fn identify<'a>(
    dir: &'a Path,
    recovery_points: &OffsetCheckpoint,
) -> Option<((Uuid, i32), &'a Path, i64)> {
    let partition = partition_of(dir)?;
    let metadata = parse(&dir.join(PARTITION_METADATA), PartitionMetadata::parse).ok()?;
    let flushed = recovery_points.offsets.get(&partition).copied().unwrap_or(0);
    Some(((metadata.topic_id.parse().ok()?, partition.1), dir, flushed))
}

/// The base offsets of the segments that `entries` need, and that `dir` lacks.
fn missing_segments(dir: &Path, flushed: i64, entries: &[JournalEntry<'_>]) -> Option<Vec<i64>> {
    let files = files_in(dir).ok()?;
    let names = files.iter().map(|file| name_of(&file.path));
    Some(journal::select(&mut entries.to_vec(), names, flushed))
}

/// Reads a whole file. No list of journals is as large as the limit.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    super::files::open(path)?.0.take(64 << 20).read_to_end(&mut bytes)?;
    Ok(bytes)
}
