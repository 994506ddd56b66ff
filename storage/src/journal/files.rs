//! Creates, lists and removes the journals and fences of a data directory. Everything here blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use ringlog_wire::Uuid;

use super::JournalKind;
use super::policy::WORTHWHILE_BYTES;
use crate::ops::{Disk, DiskError, DiskErrorKind};

/// The directory of the journals. Older versions advise moving an unknown directory away, so its
/// name has to contradict them.
pub const DIR: &str = "ringlog.journal-do-not-move";
/// The file at the root that lists the journals, one path in each line.
pub const LIST: &str = "ringlog.journals";

/// Each journal has this many files, most of them empty. They always exist, so a loss is noticed.
pub const FILES: usize = 16;

/// Identifies a journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct JournalName {
    /// The shard that writes the journal. The replay does not depend on it.
    pub shard: usize,
    /// The random number with which every frame begins.
    pub salt: u64,
    /// How the journal is written.
    pub kind: JournalKind,
}

impl JournalName {
    /// The path of the file with this number, relative to the data directory.
    pub fn path(&self, number: impl std::fmt::Display) -> String {
        format!("{DIR}/{}.{:016x}.{number}.{}", self.shard, self.salt, self.kind.name())
    }

    /// The journal that has a file with this [path](JournalName::path).
    fn of_path(path: &str) -> Option<JournalName> {
        let name = path.rsplit('/').next()?;
        JournalName::parse(&Vec::from_iter(name.split('.')))
    }

    fn parse(parts: &[&str]) -> Option<JournalName> {
        // In version 0.3, a journal had one file without a number.
        let ([shard, salt, kind] | [shard, salt, _, kind]) = parts else { return None };
        let kind = JournalKind::ALL.into_iter().find(|it| it.name() == *kind)?;
        Some(JournalName {
            shard: shard.parse().ok()?,
            salt: u64::from_str_radix(salt, 16).ok()?,
            kind,
        })
    }
}

/// A fence makes a partition's entries void in all frames of earlier eras.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalFence {
    /// The topic's id.
    pub topic: Uuid,
    /// The partition's index.
    pub partition: i32,
    /// The first [era](super::FrameHeader::era) whose entries are valid.
    pub era: u64,
}

impl JournalFence {
    /// The fence that makes all entries of a partition void, whatever their era.
    pub fn last(topic: Uuid, partition: i32) -> JournalFence {
        JournalFence { topic, partition, era: u64::MAX }
    }

    /// The path of the fence's empty file in its log directory.
    pub fn path(&self) -> PathBuf {
        format!("{DIR}/{}.{}.{}.fence", self.topic, self.partition, self.era).into()
    }

    fn parse(parts: &[&str]) -> Option<JournalFence> {
        let [topic, partition, era, "fence"] = parts else { return None };
        let topic = topic.parse().ok()?;
        let partition = partition.parse().ok()?;
        Some(JournalFence { topic, partition, era: era.parse().ok()? })
    }

    /// Makes `fences` durable. The segments must already have all acknowledged bytes that they make
    /// void.
    ///
    /// # Errors
    /// The disk fails. The caller must not change the logs then.
    pub fn write_all(disk: &mut dyn Disk, fences: &[JournalFence]) -> Result<(), DiskError> {
        fences.iter().try_for_each(|fence| disk.write_at(&fence.path(), 0, &[]))?;
        disk.sync_dir(DIR.as_ref())
    }

    /// Like [`JournalFence::write_all`], and then removes the partition's fence of the `previous`
    /// era.
    ///
    /// # Errors
    /// The new fence cannot be written. A failure to remove the old one is ignored.
    pub fn write(self, disk: &mut dyn Disk, previous: Option<u64>) -> Result<(), DiskError> {
        JournalFence::write_all(disk, &[self])?;
        if let Some(era) = previous {
            // An outdated fence does no harm, and is removed together with the journals.
            let _ = disk.remove(&JournalFence { era, ..self }.path());
        }
        Ok(())
    }
}

/// What an earlier process has left.
#[derive(Debug, Default)]
pub struct JournalFiles {
    /// The journals that exist, with the paths of their files.
    pub journals: BTreeMap<JournalName, Vec<String>>,
    /// The era of each partition's newest fence, by topic id and index.
    pub fences: BTreeMap<(Uuid, i32), u64>,
    /// The journals that [`LIST`] names. In any other, a gap is no damage: a removal was cut short,
    /// or the operator has given a file up.
    pub listed: BTreeSet<JournalName>,
    /// The paths of the journals that are listed and do not exist.
    pub missing: Vec<String>,
    /// The names in [`DIR`] that this version does not know.
    pub unknown: Vec<String>,
}

impl JournalFiles {
    /// Lists the files. After a clean stop there are none.
    ///
    /// # Errors
    /// The disk fails.
    pub fn find(disk: &mut dyn Disk) -> Result<JournalFiles, DiskError> {
        let names = or_nothing(disk.list(DIR.as_ref()))?.into_iter().map(|entry| entry.name);
        Ok(JournalFiles::of(names.collect(), &or_nothing(disk.read_file(LIST.as_ref()))?))
    }

    /// Sorts the `names` in [`DIR`]. `listed` is the content of [`LIST`].
    pub fn of(names: Vec<String>, listed: &[u8]) -> JournalFiles {
        let mut files = JournalFiles::default();
        for name in names {
            let parts: Vec<_> = name.split('.').collect();
            if let Some(JournalFence { topic, partition, era }) = JournalFence::parse(&parts) {
                let newest = files.fences.entry((topic, partition)).or_default();
                *newest = era.max(*newest);
            } else if let Some(journal) = JournalName::parse(&parts) {
                files.journals.entry(journal).or_default().push(format!("{DIR}/{name}"));
            } else {
                files.unknown.push(name);
            }
        }
        let found: BTreeSet<_> = files.journals.values().flatten().collect();
        files.missing = String::from_utf8_lossy(listed).lines().map(String::from).collect();
        files.listed = files.missing.iter().filter_map(|path| JournalName::of_path(path)).collect();
        files.missing.retain(|path| !found.contains(path));
        files
    }
}

/// Creates empty journals durably. They grow as they are written.
///
/// # Errors
/// The disk fails. The journals must not be used then.
pub fn create(disk: &mut dyn Disk, names: &[JournalName]) -> Result<(), DiskError> {
    disk.create_dir(DIR.as_ref())?;
    let paths = || names.iter().flat_map(|name| (0..FILES).map(|number| name.path(number)));
    paths().try_for_each(|path| disk.write_at(path.as_ref(), 0, &[]))?;
    disk.sync_dir(DIR.as_ref())?;
    disk.sync_dir("".as_ref())?;
    let list: String = paths().map(|path| path + "\n").collect();
    disk.replace(LIST.as_ref(), list.as_bytes())
}

/// Whether to [empty the cached journals](empty_cached) before a flush of the volume, if that takes
/// a separate write-back of this many `segments`.
///
/// # Errors
/// The disk fails.
pub fn is_worth_emptying(disk: &mut dyn Disk, segments: usize) -> Result<bool, DiskError> {
    let files = or_nothing(disk.list(DIR.as_ref()))?;
    let bytes: u64 = files.iter().filter(|file| is_cached(&file.name)).map(|file| file.size).sum();
    Ok(bytes > WORTHWHILE_BYTES * segments as u64)
}

/// Empties the cached journals of a broker that no longer writes them, so that a flush of the
/// volume does not write their records a second time. The device must have those records in their
/// segments. They need not be flushed, because these journals do not survive a power loss either.
///
/// # Errors
/// The disk fails. What remains can be replayed again.
pub fn empty_cached(disk: &mut dyn Disk) -> Result<(), DiskError> {
    // A start must not take half-emptied journals for damaged ones.
    let listed = or_nothing(disk.read_file(LIST.as_ref()))?;
    let listed = String::from_utf8_lossy(&listed);
    let kept = listed.lines().filter(|path| !is_cached(path));
    disk.replace(LIST.as_ref(), String::from_iter(kept.flat_map(|path| [path, "\n"])).as_bytes())?;
    for file in disk.list(DIR.as_ref())? {
        if is_cached(&file.name) && file.size > 0 {
            disk.truncate(&Path::new(DIR).join(&file.name), 0)?;
        }
    }
    Ok(())
}

fn is_cached(path: &str) -> bool {
    JournalName::of_path(path).is_some_and(|name| name.kind == JournalKind::Cached)
}

/// Removes all journals and fences durably, and leaves [`DIR`] empty if it exists. The segments
/// must have the journals' content, and must be flushed.
///
/// # Errors
/// The disk fails. What remains can be replayed again.
pub fn remove(disk: &mut dyn Disk) -> Result<(), DiskError> {
    let entries = or_nothing(disk.list(DIR.as_ref()))?;
    or_nothing(disk.remove(LIST.as_ref()))?;
    disk.sync_dir("".as_ref())?;
    // A journal must not outlive its fences.
    let (fences, journals): (Vec<_>, _) = entries.iter().partition(|it| it.name.ends_with("fence"));
    for files in [journals, fences] {
        files.iter().try_for_each(|file| disk.remove(&Path::new(DIR).join(&file.name)))?;
        or_nothing(disk.sync_dir(DIR.as_ref()))?;
    }
    Ok(())
}

/// Treats what does not exist as empty.
fn or_nothing<T: Default>(result: Result<T, DiskError>) -> Result<T, DiskError> {
    match result {
        Err(DiskError { kind: DiskErrorKind::NotFound, .. }) => Ok(T::default()),
        result => result,
    }
}
