//! Copies a journal's entries into their segments, before the logs are opened.
//!
//! Invariant: the replay writes only bytes that the logs themselves would have written, and only
//! into files that exist. So recovery finds nothing that a crash could not have left without a
//! journal, and an interrupted replay can be repeated.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use ringlog_wire::batch::{BatchHeader, HEADER_BYTES};

use super::{JournalEntry, JournalFence};
use crate::ops::{BLOCK_BYTES, Disk, DiskError, DiskErrorKind};
use crate::segment::{file_name, parse_name};

/// Adjacent entries are joined until a write has this many bytes.
const WRITE_BYTES: usize = 1 << 20;
/// A smaller write is not worth the read that could show it to be unnecessary.
const COMPARED_BYTES_MIN: usize = 16 << 10;

/// Keeps the `entries` that a replay has to write into the log whose directory has the files
/// `names`. Returns the base offsets of the segments that such entries need, and that have no file.
/// The saved `recovery_point` counts only if somebody has removed the log's snapshots.
pub fn select<'n>(
    entries: &mut Vec<JournalEntry<'_>>,
    names: impl Iterator<Item = &'n str> + Clone,
    recovery_point: i64,
) -> Vec<i64> {
    let flushed = flushed_offset(names.clone(), recovery_point);
    select_above(entries, names, flushed)
}

/// The offset below which a log with the files `names` claims to be flushed.
fn flushed_offset<'n>(names: impl Iterator<Item = &'n str>, recovery_point: i64) -> i64 {
    names.filter_map(|name| parse_name(name, "snapshot")).max().unwrap_or(recovery_point)
}

fn select_above<'n>(
    entries: &mut Vec<JournalEntry<'_>>,
    names: impl Iterator<Item = &'n str>,
    flushed: i64,
) -> Vec<i64> {
    entries.retain(|entry| entry.end_offset > flushed);
    // A power loss can take a new file whose records were only promised to survive a crash.
    let mut missing: BTreeSet<_> = entries.iter().map(|entry| entry.base_offset).collect();
    names.filter_map(|name| parse_name(name, "log")).for_each(|base| _ = missing.remove(&base));
    entries.retain(|entry| !missing.contains(&entry.base_offset));
    missing.into_iter().collect()
}

/// Whether the segment ends, or has only zeros, from some byte of `entry` on.
fn is_unwritten(
    disk: &mut dyn Disk,
    dir: &Path,
    entry: &JournalEntry<'_>,
) -> Result<bool, DiskError> {
    let mut found = vec![0; entry.bytes.len()];
    let path = dir.join(file_name(entry.base_offset, "log"));
    let read = disk.read_at(&path, entry.position.into(), &mut found)?;
    let same =
        found[..read].iter().zip(entry.bytes).take_while(|(one, other)| one == other).count();
    Ok(same < found.len() && found[same..].iter().all(|byte| *byte == 0))
}

/// Writes `bytes` at the position `at`, except for the beginning that the segment has already. A
/// journal keeps all entries from its oldest needed one on, so the logs have stored many of them.
fn write_what_is_missing(
    disk: &mut dyn Disk,
    path: &Path,
    at: u64,
    bytes: &[u8],
) -> Result<(), DiskError> {
    let mut present = 0;
    if bytes.len() >= COMPARED_BYTES_MIN {
        let mut found = vec![0; bytes.len()];
        // A write may cure a block that cannot be read.
        let read = disk.read_at(path, at, &mut found).unwrap_or(0);
        let block_bytes = BLOCK_BYTES as usize;
        let blocks = found[..read].chunks(block_bytes).zip(bytes.chunks(block_bytes));
        present = blocks
            .take_while(|(found, wanted)| found == wanted)
            .map(|(found, _)| found.len())
            .sum();
    }
    if present == bytes.len() {
        return Ok(());
    }
    disk.write_at(path, at + present as u64, &bytes[present..])
}

/// Gives the `entries` of a segment that somebody has renamed to the file that begins with its base
/// offset. That log will not open, and has all its records once the file has its old name.
fn follow_renames(
    disk: &mut dyn Disk,
    dir: &Path,
    files: &BTreeSet<i64>,
    entries: &mut [JournalEntry<'_>],
) -> Result<(), DiskError> {
    let wanted = BTreeSet::from_iter(entries.iter().map(|entry| entry.base_offset));
    if wanted.is_subset(files) {
        return Ok(());
    }
    for &file in files.difference(&wanted) {
        let mut head = [0; HEADER_BYTES];
        disk.read_at(&dir.join(file_name(file, "log")), 0, &mut head)?;
        if let Ok(BatchHeader { base_offset, .. }) = BatchHeader::parse(&head)
            && !files.contains(&base_offset)
        {
            let own = entries.iter_mut().filter(|entry| entry.base_offset == base_offset);
            own.for_each(|entry| entry.base_offset = file);
        }
    }
    Ok(())
}

/// What has become of one log's entries that were not flushed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RestoredEntries {
    /// Whether bytes that a segment has already are not written again. That is not safe after a
    /// failed flush, because the device may then return bytes that it has not stored.
    pub skips_stored: bool,
    /// The bytes that were written, or were found to be there.
    pub bytes: u64,
    /// The base offsets of the segments that were written.
    pub written: BTreeSet<i64>,
    /// The base offsets of the segments that have entries and no file.
    pub missing: BTreeSet<i64>,
}

impl RestoredEntries {
    /// Writes the [selected](select) `entries` of the log in `dir` into its segments. Those must be
    /// flushed before any entry is removed or fenced.
    ///
    /// # Errors
    /// The disk fails. The journal must be kept then, and the log must not be opened.
    pub fn write(
        &mut self,
        disk: &mut dyn Disk,
        dir: &Path,
        recovery_point: i64,
        mut entries: Vec<JournalEntry<'_>>,
    ) -> Result<(), DiskError> {
        let files = disk.list(dir)?;
        let names = files.iter().map(|it| it.name.as_str());
        let mut flushed = flushed_offset(names.clone(), recovery_point);
        // Only appends change the active segment, so its content can refute a snapshot's name.
        let segments = BTreeSet::from_iter(names.clone().filter_map(|it| parse_name(it, "log")));
        let active = segments.last().copied();
        let skipped = entries.iter().filter(|it| it.end_offset <= flushed);
        if let Some(last) = skipped.max_by_key(|it| (it.base_offset, it.position))
            && Some(last.base_offset) == active
            && is_unwritten(disk, dir, last)?
        {
            flushed = last.base_offset;
        }
        entries.retain(|entry| entry.end_offset > flushed);
        follow_renames(disk, dir, &segments, &mut entries)?;
        self.missing.extend(select_above(&mut entries, names, flushed));
        entries.sort_by_key(|entry| (entry.base_offset, entry.position));
        let mut joined = Vec::new();
        for entries in entries.chunk_by(|one, next| one.base_offset == next.base_offset) {
            let path = dir.join(file_name(entries[0].base_offset, "log"));
            if self.written.insert(entries[0].base_offset) && self.skips_stored {
                // After a failed write-back, the page cache has bytes that the disk lacks. A write
                // would keep its neighbours there, so they are dropped before the first one.
                self.skips_stored = disk.forget(&path).is_ok();
            }
            for (index, entry) in entries.iter().enumerate() {
                joined.extend_from_slice(entry.bytes);
                let end = u64::from(entry.position) + entry.bytes.len() as u64;
                let next = entries.get(index + 1).map(|it| u64::from(it.position));
                if next != Some(end) || joined.len() >= WRITE_BYTES {
                    let at = end - joined.len() as u64;
                    if self.skips_stored {
                        write_what_is_missing(disk, &path, at, &joined)?;
                    } else {
                        disk.write_at(&path, at, &joined)?;
                    }
                    self.bytes += joined.len() as u64;
                    joined.clear();
                }
            }
        }
        Ok(())
    }

    /// Flushes the segments that were written.
    ///
    /// # Errors
    /// As for [`RestoredEntries::write`].
    pub fn flush(&self, disk: &mut dyn Disk, dir: &Path) -> Result<(), DiskError> {
        self.segments(dir).try_for_each(|path| disk.sync(&path))
    }

    /// The paths of the segments that were written, for the log in `dir`.
    pub fn segments(&self, dir: &Path) -> impl Iterator<Item = PathBuf> {
        self.written.iter().map(move |base| dir.join(file_name(*base, "log")))
    }
}

/// A copy of one log's entries, which the replay could not write.
#[derive(Debug, Default)]
pub struct LeftoverEntries {
    entries: Vec<(JournalEntry<'static>, Vec<u8>)>,
    memory_bytes: u64,
}

impl LeftoverEntries {
    /// The bytes of memory that the copies take.
    pub fn memory_bytes(&self) -> u64 {
        self.memory_bytes
    }

    /// Adds copies of `entries`.
    pub fn extend(&mut self, entries: &[JournalEntry<'_>]) {
        for entry in entries {
            let copy = (JournalEntry { bytes: &[], ..*entry }, entry.bytes.to_vec());
            self.memory_bytes += (size_of_val(&copy) + entry.bytes.len()) as u64;
            self.entries.push(copy);
        }
    }

    /// Tries the replay again, and then makes the entries void for later starts.
    ///
    /// # Errors
    /// The disk still fails. The log must not be opened.
    pub fn restore(
        &self,
        disk: &mut dyn Disk,
        dir: &Path,
        recovery_point: i64,
    ) -> Result<(), DiskError> {
        let Some((JournalEntry { topic, partition, .. }, _)) = self.entries.first() else {
            return Ok(());
        };
        let entries =
            self.entries.iter().map(|(entry, bytes)| JournalEntry { bytes, ..*entry }).collect();
        let mut restored = RestoredEntries::default();
        restored.write(disk, dir, recovery_point, entries)?;
        if !restored.missing.is_empty() {
            // An operator may be repairing the file.
            return Err(DiskError::new(DiskErrorKind::NotFound));
        }
        restored.flush(disk, dir)?;
        JournalFence::last(*topic, *partition).write(disk, None)
    }
}
