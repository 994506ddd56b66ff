//! Creates, lists and removes the journals and fences of a data directory. Everything here blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use ringlog_wire::Uuid;

use super::JournalKind;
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
    /// Whether [`LIST`] exists. Without it, a gap in a journal is no damage: a removal was cut
    /// short, or the operator has given a file up.
    pub is_listed: bool,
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
        let mut files = JournalFiles { is_listed: !listed.is_empty(), ..JournalFiles::default() };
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
