//! Copies a journal's entries into their segments, before the logs are opened.
//!
//! Invariant: the replay writes only bytes that the logs themselves would have written, and only
//! into files that exist. So recovery finds nothing that a crash could not have left without a
//! journal, and an interrupted replay can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use ringlog_wire::Uuid;

use super::frame::JournalFrame;
use super::{JournalEntry, JournalFence, JournalName};
use crate::ops::{Disk, DiskError, DiskErrorKind};
use crate::segment::{file_name, parse_name};

/// Adjacent entries are joined until a write has this many bytes.
const WRITE_BYTES: usize = 1 << 20;

/// What a journal holds that its segments may lack.
#[derive(Debug, Default)]
pub struct JournalContents<'a> {
    /// The entries, by topic id and partition.
    pub logs: BTreeMap<(Uuid, i32), Vec<JournalEntry<'a>>>,
    /// The bytes of needed frames that are unreadable, although a later frame is intact.
    pub lost_bytes: u64,
    /// Whether a torn or damaged frame follows the last intact one.
    pub is_torn: bool,
}

impl<'a> JournalContents<'a> {
    /// Reads all `files` of the journal `name`, in any order. Any bytes are accepted.
    pub fn parse(
        name: JournalName,
        files: &'a [Vec<u8>],
        fences: &BTreeMap<(Uuid, i32), u64>,
    ) -> Self {
        let mut frames = Vec::new();
        let mut broken = Vec::new();
        for mut rest in files.iter().map(Vec::as_slice) {
            while !rest.is_empty() {
                let has_salt = rest.first_chunk() == Some(&name.salt.to_be_bytes());
                let frame = has_salt.then(|| JournalFrame::parse(rest)).flatten();
                if has_salt && frame.is_none() {
                    broken.extend(JournalFrame::claimed_sequence(rest));
                }
                let step = name.kind.span(frame.as_ref().map_or(1, |frame| frame.size));
                rest = rest.get(step as usize..).unwrap_or_default();
                frames.extend(frame.map(|frame| (frame, rest)));
            }
        }
        frames.sort_by_key(|(frame, _)| frame.header.sequence);
        let needed_from = frames.last().map_or(0, |(frame, _)| frame.header.needed_from);
        let after_last = frames.last().map(|(_, rest)| *rest);
        let mut contents = JournalContents::default();
        let mut expected = needed_from;
        for (mut frame, _) in frames.into_iter().filter(|(it, _)| it.header.sequence >= needed_from)
        {
            contents.lost_bytes += frame.header.sequence.saturating_sub(expected);
            expected = frame.header.sequence + name.kind.span(frame.size);
            while let Some(entry) = frame.next_entry() {
                let log = (entry.topic, entry.partition);
                if fences.get(&log).is_none_or(|era| frame.header.era >= *era) {
                    contents.logs.entry(log).or_default().push(entry);
                }
            }
        }
        // The damage may be in the salt or in the sequence number, so either one shows a frame.
        let is_torn = |next: &[u8]| {
            (expected > 0 && JournalFrame::claimed_sequence(next) == Some(expected))
                || (next.starts_with(&name.salt.to_be_bytes())
                    && JournalFrame::parse(next).is_none())
        };
        contents.is_torn = broken.contains(&expected)
            || files.iter().map(Vec::as_slice).chain(after_last).any(is_torn);
        contents
    }
}

/// What became of a log's entries that were not flushed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RestoredEntries {
    /// The bytes that were written.
    pub bytes: u64,
    /// The base offsets of the segments that have entries and no file.
    pub missing: Vec<i64>,
}

/// Keeps the `entries` that a replay has to write into the log whose directory has the files
/// `names`. Returns the base offsets of the segments that such entries need, and that have no file.
/// The saved `recovery_point` counts only if somebody has removed the log's snapshots.
pub fn select<'n>(
    entries: &mut Vec<JournalEntry<'_>>,
    names: impl Iterator<Item = &'n str> + Clone,
    recovery_point: i64,
) -> Vec<i64> {
    let offsets = |suffix| names.clone().filter_map(move |name| parse_name(name, suffix));
    let flushed = offsets("snapshot").max().unwrap_or(recovery_point);
    entries.retain(|entry| entry.end_offset > flushed);
    // A power loss can take a new file whose records were only promised to survive a crash.
    let mut missing: BTreeSet<_> = entries.iter().map(|entry| entry.base_offset).collect();
    offsets("log").for_each(|base| _ = missing.remove(&base));
    entries.retain(|entry| !missing.contains(&entry.base_offset));
    missing.into_iter().collect()
}

/// How the writes of a replay become durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplayFlush {
    /// [`restore`] flushes each segment that it has written.
    EachFile,
    /// The caller flushes the whole volume, before it removes or fences any entry.
    Volume,
}

/// Writes the [selected](select) `entries` of the log in `dir` into its segments.
///
/// # Errors
/// The disk fails. The journal must be kept then, and the log must not be opened.
pub fn restore(
    disk: &mut dyn Disk,
    dir: &Path,
    recovery_point: i64,
    mut entries: Vec<JournalEntry<'_>>,
    flush: ReplayFlush,
) -> Result<RestoredEntries, DiskError> {
    let files = disk.list(dir)?;
    let missing = select(&mut entries, files.iter().map(|it| it.name.as_str()), recovery_point);
    entries.sort_by_key(|entry| (entry.base_offset, entry.position));
    let mut joined = Vec::new();
    let mut restored = RestoredEntries { bytes: 0, missing };
    for entries in entries.chunk_by(|one, next| one.base_offset == next.base_offset) {
        let path = dir.join(file_name(entries[0].base_offset, "log"));
        for (index, entry) in entries.iter().enumerate() {
            joined.extend_from_slice(entry.bytes);
            let end = u64::from(entry.position) + entry.bytes.len() as u64;
            let continues = entries.get(index + 1).is_some_and(|it| u64::from(it.position) == end);
            if !continues || joined.len() >= WRITE_BYTES {
                disk.write_at(&path, end - joined.len() as u64, &joined)?;
                restored.bytes += joined.len() as u64;
                joined.clear();
            }
        }
        if flush == ReplayFlush::EachFile {
            disk.sync(&path)?;
        }
    }
    Ok(restored)
}

/// A copy of one log's entries, which [`restore`] could not write.
#[derive(Debug, Default)]
pub struct LeftoverEntries(Vec<(JournalEntry<'static>, Vec<u8>)>);

impl LeftoverEntries {
    /// Adds copies of `entries`.
    pub fn extend(&mut self, entries: &[JournalEntry<'_>]) {
        self.0.extend(
            entries.iter().map(|it| (JournalEntry { bytes: &[], ..*it }, it.bytes.to_vec())),
        );
    }

    /// Tries [`restore`] again, and then makes the entries void for later starts.
    ///
    /// # Errors
    /// The disk still fails. The log must not be opened.
    pub fn restore(
        &self,
        disk: &mut dyn Disk,
        dir: &Path,
        recovery_point: i64,
    ) -> Result<(), DiskError> {
        let Some((JournalEntry { topic, partition, .. }, _)) = self.0.first() else {
            return Ok(());
        };
        let entries =
            self.0.iter().map(|(entry, bytes)| JournalEntry { bytes, ..*entry }).collect();
        match restore(disk, dir, recovery_point, entries, ReplayFlush::EachFile) {
            // An operator may be repairing the file.
            Ok(it) if !it.missing.is_empty() => {
                return Err(DiskError::new(DiskErrorKind::NotFound));
            }
            restored => restored?,
        };
        JournalFence::last(*topic, *partition).write(disk, None)
    }
}
