//! Replays the journals that a crash has left, creates those of this run, and removes them at a
//! clean stop. [`ringlog_storage::journal`] explains their files.
//!
//! After a crash, one flush of the volume follows the replay. It stands for a flush of every
//! segment and directory, both here and when the logs are opened. The journals are removed only
//! after it, so a power cut before it leads to the same replay. If that flush fails, it does not
//! say which file has lost writes. The replay is then repeated with a flush of each file, as it is
//! done from the beginning on a system whose flush of a volume is not reliable, and for a log that
//! is linked to another volume.
//!
//! The cached journals promise nothing in a power cut. So they are emptied before that flush, as
//! soon as the device has their records, and the flush does not write them. A repeated replay then
//! has only the flushed journals.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, anyhow, bail};
use ringlog_config::{Config, IoMode, random_uuid};
use ringlog_dirs::blocking::{BlockingDisk, partition_dir};
use ringlog_dirs::journal_files;
use ringlog_dirs::log_dirs::LogDir;
use ringlog_metadata::{MetadataImage, TopicPartition};
use ringlog_partition::datadir::RootFiles;
use ringlog_shard::fs::{DataDir, File, Volume};
use ringlog_shard::threads;
use ringlog_storage::DiskError;
use ringlog_storage::journal::{
    self, DIR, JournalDamage, JournalEntry, JournalFence, JournalFiles, JournalKind, JournalName,
    JournalPortion, LIST, LeftoverEntries, RestoredEntries,
};
use ringlog_wire::Uuid;

use super::copies::LogDirListing;
use super::progress::DISK_THREADS;

/// The journals of one kind together take at most one in this many bytes of the volume.
const VOLUME_BYTES_PER_BYTE: u64 = 64;

/// Lists the journals of an earlier run.
///
/// # Errors
/// The broker must not start, because acknowledged records may be missing.
pub(super) fn find(data: &DataDir) -> anyhow::Result<JournalFiles> {
    let files = JournalFiles::find(&mut BlockingDisk(data.clone()));
    let files = files.with_context(|| format!("{DIR} cannot be read"))?;
    if let Some(name) = files.unknown.first() {
        bail!(
            "{DIR}/{name} is no journal of this version: start the version that wrote it, and \
             stop it cleanly. Nothing was touched."
        );
    }
    if let Some(path) = files.missing.first() {
        bail!(
            "the journal {path} is missing, and may have held acknowledged records: put it back. \
             To start without those records, remove the file {LIST}. Nothing was touched."
        );
    }
    Ok(files)
}

/// Where the logs of this node's replicas are. They are named by their topic id and partition.
pub(super) struct ReplicaLocations<'a> {
    /// The log directories that have each log, with the name of the log's own directory.
    places: BTreeMap<(Uuid, i32), Vec<(&'a LogDir, String)>>,
    image: &'a MetadataImage,
    node_id: i32,
    /// Whether a log directory is absent, so that a log without a place may still exist.
    has_absent: bool,
}

impl<'a> ReplicaLocations<'a> {
    /// Finds them in the `listings` of `dirs`.
    pub fn find(
        dirs: &'a [LogDir],
        listings: &[LogDirListing],
        has_absent: bool,
        image: &'a MetadataImage,
        node_id: i32,
    ) -> Self {
        let mut all = ReplicaLocations { places: BTreeMap::new(), image, node_id, has_absent };
        for (dir, LogDirListing { found, ids }) in dirs.iter().zip(listings) {
            for (name, _, index) in &found.partitions {
                if let Some(&topic) = ids.get(name)
                    && all.is_own(topic, *index)
                {
                    all.places.entry((topic, *index)).or_default().push((dir, name.clone()));
                }
            }
        }
        all
    }

    fn is_own(&self, topic: Uuid, index: i32) -> bool {
        self.image.partition(topic, index).is_some_and(|it| it.replicas.contains(&self.node_id))
    }

    /// The logs that are in more than one directory, each with the name of its own directory.
    fn duplicates(&self) -> impl Iterator<Item = (&(Uuid, i32), &str)> {
        let duplicates = self.places.iter().filter(|(_, places)| places.len() > 1);
        duplicates.map(|(log, places)| (log, places[0].1.as_str()))
    }

    /// Checks that a `log` with these `entries` in the journals of `source` has not been moved by
    /// hand to another directory, where it would lack them.
    fn check_not_moved(
        &self,
        source: &LogDir,
        topic_id: Uuid,
        index: i32,
        entries: &[JournalEntry<'_>],
    ) -> anyhow::Result<()> {
        let place = match self.places.get(&(topic_id, index)) {
            Some(places) if places.iter().any(|(dir, _)| dir.id == source.id) => return Ok(()),
            Some(places) => {
                let (dir, name) = &places[0];
                if !needs_entries(dir, name, entries)? {
                    return Ok(());
                }
                format!("is in {}", dir.path)
            }
            None if self.has_absent && self.is_own(topic_id, index) => {
                "may be in an absent directory".into()
            }
            None => return Ok(()),
        };
        let topic = self.image.topic(topic_id).expect("it has a replica here");
        Err(anyhow!(
            "{name} {place}, but the journals here have records of it from before a crash. Move \
             it back to {source} if it came from here. After a clean stop, you can move it. If \
             you have set another log of it aside here, that one may be newer. To start without \
             those records, create the empty file {source}/{fence}",
            name = partition_dir(&topic.name, index),
            source = source.path,
            fence = JournalFence::last(topic_id, index).path().display(),
        ))
    }
}

/// Whether some of the `entries` lie beyond what the log `name` in `dir` is known to have flushed.
fn needs_entries(dir: &LogDir, name: &str, entries: &[JournalEntry<'_>]) -> anyhow::Result<bool> {
    let files = dir.data.list(name).with_context(|| format!("{}/{name}", dir.path))?;
    let mut needed = entries.to_vec();
    let missing = journal::select(&mut needed, files.iter().map(|it| it.name.as_str()), 0);
    Ok(!needed.is_empty() || !missing.is_empty())
}

/// The outcome of a replay. Logs are named by their topic id and partition.
#[derive(Default)]
pub(super) struct ReplayedJournals {
    /// The logs that had entries.
    pub logs: BTreeSet<(Uuid, i32)>,
    /// The segments into which entries were written.
    segments: BTreeSet<PathBuf>,
    /// The logs whose segments could not be written. They stay closed until that succeeds with the
    /// copy of their entries. If there was no memory for a copy, they wait for the next start.
    pub stranded: BTreeMap<(Uuid, i32), Option<Arc<LeftoverEntries>>>,
    /// Whether flushed records are missing. A power cut explains a torn last frame, and any loss in
    /// a journal that is never flushed.
    pub is_damaged: bool,
    /// The directory's volume, if all files and directories on it are known to be durable.
    pub flushed_volume: Option<Arc<Volume>>,
}

/// How the writes of a replay become durable.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReplayFlush {
    EachFile,
    /// The caller flushes the whole volume, before it removes or fences any entry.
    Volume,
}

/// [`journal::read`] for one of the journals in `files`.
fn read(
    data: &DataDir,
    files: &JournalFiles,
    name: JournalName,
    visit: impl FnMut(JournalPortion<'_>) -> anyhow::Result<()>,
) -> anyhow::Result<JournalDamage> {
    let read_at = |path: &str, at, into: &mut [u8]| {
        data.read_at(path, at, into).map_err(|error| {
            anyhow!(
                "{path} cannot be read: {error}. Check the disk. To start without its records, \
                 remove it and the file {LIST}"
            )
        })
    };
    journal::read(name, &files.journals[&name], &files.fences, read_at, visit)
}

/// The replay of one journal into one log.
struct LogReplay<'a> {
    /// The name of the log's directory.
    name: &'a str,
    recovery_point: i64,
    restored: RestoredEntries,
    result: Result<(), DiskError>,
}

/// Writes the content of all journals into the segments, and keeps the journals.
fn restore(
    dir: &LogDir,
    root: &RootFiles,
    LogDirListing { found, ids }: &LogDirListing,
    replicas: &ReplicaLocations<'_>,
    flush: ReplayFlush,
) -> anyhow::Result<ReplayedJournals> {
    let files = find(&dir.data)?;
    let mut replayed = ReplayedJournals::default();
    let mut places = BTreeMap::<_, Vec<_>>::new();
    for (name, topic, index) in &found.partitions {
        let recovery_point = root.recovery_points.offsets.get(&(topic.clone(), *index));
        if let Some(id) = ids.get(name) {
            let place = (name.as_str(), recovery_point.copied().unwrap_or(0));
            places.entry((*id, *index)).or_default().push(place);
        }
    }
    for &name in files.journals.keys() {
        let mut logs = BTreeMap::<_, Vec<LogReplay<'_>>>::new();
        // A repeated replay, and that of records which must survive a power cut, write every byte.
        let skips_stored = flush == ReplayFlush::Volume && name.kind == JournalKind::Cached;
        let damage = read(&dir.data, &files, name, |portion| {
            for (&log, entries) in &portion {
                replicas.check_not_moved(dir, log.0, log.1, entries)?;
                let places = places.get(&log).into_iter().flatten();
                logs.entry(log).or_insert_with(|| {
                    places.map(|place| LogReplay::new(place, skips_stored)).collect()
                });
            }
            let work = logs.iter_mut().filter_map(|(log, it)| Some((it, portion.get(log)?)));
            threads::map(DISK_THREADS, work.collect(), |(replays, entries)| {
                replays.iter_mut().for_each(|it| it.write(dir, entries));
            });
            Ok(())
        })?;
        let needs_flush = |it: &&mut LogReplay<'_>| {
            flush == ReplayFlush::EachFile || !dir.volume.contains(it.name)
        };
        let work = logs.values_mut().flatten().filter(needs_flush).collect();
        threads::map(DISK_THREADS, work, |it: &mut LogReplay<'_>| it.flush(dir));
        replayed.note(
            name,
            &logs,
            JournalDamage {
                lost_bytes: if files.listed.contains(&name) { damage.lost_bytes } else { 0 },
                ..damage
            },
        );
    }
    Ok(replayed)
}

impl<'a> LogReplay<'a> {
    fn new(&(name, recovery_point): &(&'a str, i64), skips_stored: bool) -> Self {
        let restored = RestoredEntries { skips_stored, ..RestoredEntries::default() };
        LogReplay { name, recovery_point, restored, result: Ok(()) }
    }

    fn write(&mut self, dir: &LogDir, entries: &[JournalEntry<'_>]) {
        let LogReplay { name, recovery_point, restored, result } = self;
        *result = result.and_then(|()| {
            restored.write(&mut dir.blocking(), name.as_ref(), *recovery_point, entries.to_vec())
        });
    }

    fn flush(&mut self, dir: &LogDir) {
        self.result =
            self.result.and_then(|()| self.restored.flush(&mut dir.blocking(), self.name.as_ref()));
    }
}

impl ReplayedJournals {
    /// Takes the outcome of the journal `name`, and logs it.
    fn note(
        &mut self,
        name: JournalName,
        logs: &BTreeMap<(Uuid, i32), Vec<LogReplay<'_>>>,
        JournalDamage { lost_bytes, is_torn }: JournalDamage,
    ) {
        let journal = name.path("*");
        if lost_bytes > 0 {
            let what = "a journal is damaged, and logs end where their records are missing: \
                        unless the machine has lost power, check the disk";
            tracing::error!(journal, lost_bytes, "{what}");
        } else if is_torn {
            tracing::warn!(journal, "the last write to a journal is incomplete, and is left out");
        }
        let mut has_loss = lost_bytes > 0;
        let mut bytes = 0;
        self.logs.extend(logs.keys());
        for (log, replay) in logs.iter().flat_map(|(log, all)| all.iter().map(move |it| (log, it)))
        {
            let LogReplay { name: partition, restored, result, .. } = replay;
            bytes += restored.bytes;
            self.segments.extend(restored.segments(Path::new(partition)));
            if let Err(error) = result {
                tracing::error!(partition, %error, "the journal cannot be replayed");
                self.stranded.insert(*log, None);
            } else if !restored.missing.is_empty() {
                let what = "segments are missing, so their records in the journal are dropped";
                tracing::error!(partition, missing = ?restored.missing, "{what}");
                has_loss = true;
            }
        }
        self.is_damaged |= has_loss && name.kind == JournalKind::Flushed;
        if bytes > 0 {
            tracing::info!(journal, bytes, "replayed a journal");
        }
    }

    /// Copies the entries of the stranded logs, as far as they fit into `bytes_max` of memory.
    fn copy_stranded(&mut self, data: &DataDir, mut bytes_max: u64) -> anyhow::Result<()> {
        let files = find(data)?;
        let mut copies: BTreeMap<_, _> =
            self.stranded.keys().map(|log| (*log, LeftoverEntries::default())).collect();
        for &name in files.journals.keys() {
            read(data, &files, name, |portion| {
                for (log, entries) in &portion {
                    let Some(mut copy) = copies.remove(log) else { continue };
                    bytes_max += copy.memory_bytes();
                    copy.extend(entries);
                    if let Some(left) = bytes_max.checked_sub(copy.memory_bytes()) {
                        bytes_max = left;
                        copies.insert(*log, copy);
                    }
                }
                Ok(())
            })?;
        }
        self.stranded.extend(copies.into_iter().map(|(log, copy)| (log, Some(Arc::new(copy)))));
        Ok(())
    }
}

/// Like [`restore`], with as few flushes as the volume allows.
fn restore_durably(
    dir: &LogDir,
    root: &RootFiles,
    listing: &LogDirListing,
    replicas: &ReplicaLocations<'_>,
) -> anyhow::Result<ReplayedJournals> {
    let has_crashed = root.clean.is_none() && !listing.found.partitions.is_empty();
    if has_crashed && dir.volume.is_sync_reliable() {
        let replayed = restore(dir, root, listing, replicas, ReplayFlush::Volume)?;
        let spared = if replayed.stranded.is_empty() {
            journal_files::spare_next_flush(&dir.data, Vec::from_iter(replayed.segments.clone()))
        } else {
            Ok(())
        };
        match spared.and_then(|()| dir.volume.sync()) {
            Ok(()) => {
                return Ok(ReplayedJournals {
                    flushed_volume: Some(Arc::clone(&dir.volume)),
                    ..replayed
                });
            }
            Err(error) => {
                let what = "the volume cannot be flushed, so each log is flushed: check the disk";
                tracing::error!(dir = dir.path, %error, "{what}");
            }
        }
    }
    restore(dir, root, listing, replicas, ReplayFlush::EachFile)
}

/// If a replica has two logs, gives the logs in `dir` all their records before one is set aside.
/// The journals stay, because their records may belong to the other log.
///
/// # Errors
/// As for [`replay`].
pub(super) fn complete_duplicates(
    dir: &LogDir,
    root: &RootFiles,
    listing: &LogDirListing,
    replicas: &ReplicaLocations<'_>,
) -> anyhow::Result<()> {
    if replicas.duplicates().next().is_none() {
        return Ok(());
    }
    let ReplayedJournals { stranded, .. } =
        restore(dir, root, listing, replicas, ReplayFlush::EachFile)?;
    match replicas.duplicates().find(|(log, _)| stranded.contains_key(log)) {
        None => Ok(()),
        Some((_, name)) => Err(anyhow!(
            "{name} has two logs, and the journal cannot be replayed into this one. Check the \
             disk and its free space"
        )),
    }
}

/// Makes the entries of a log in `dir` void, after [`complete_duplicates`] has written them.
pub(super) fn forget(dir: &LogDir, topic_partition: TopicPartition) -> anyhow::Result<()> {
    if find(&dir.data)?.journals.is_empty() {
        return Ok(());
    }
    let written = JournalFence::last(topic_partition.topic, topic_partition.index)
        .write(&mut dir.blocking(), None);
    written.with_context(|| format!("{}/{DIR} cannot be written", dir.path))
}

/// Writes the content of all journals into the segments, and removes the journals unless a log is
/// stranded.
///
/// # Errors
/// The disk fails, or a log that needs these journals has been moved to another directory.
pub(super) fn replay(
    config: &Config,
    dir: &LogDir,
    root: &RootFiles,
    listing: &LogDirListing,
    replicas: &ReplicaLocations<'_>,
) -> anyhow::Result<ReplayedJournals> {
    let data = &dir.data;
    let mut replayed = restore_durably(dir, root, listing, replicas)?;
    // The directory of a replica that is no longer here is set aside, and its name is used again.
    replayed.stranded.retain(|log, _| replicas.places.contains_key(log));
    if replayed.stranded.is_empty() {
        return remove(data).map(|()| replayed);
    }
    // That is the most that the journals of the default size can have.
    let memory = config.memory_per_shard * config.shards as u64;
    replayed.copy_stranded(data, memory / 4 / config.log_dirs.len() as u64)?;
    // The other logs go on, so the next start must not replay their entries again.
    let fence = |&(topic, partition)| JournalFence::last(topic, partition);
    let fences: Vec<_> = replayed
        .logs
        .iter()
        .filter(|log| !replayed.stranded.contains_key(log))
        .map(fence)
        .collect();
    if let Err(error) = JournalFence::write_all(&mut BlockingDisk(data.clone()), &fences) {
        bail!("the replay is incomplete, and {DIR} cannot be written: {error}");
    }
    Ok(replayed)
}

/// Removes the journals and their directory.
pub(super) fn remove(data: &DataDir) -> anyhow::Result<()> {
    let remove = || -> anyhow::Result<()> {
        journal::remove(&mut BlockingDisk(data.clone()))?;
        if data.exists(DIR)? {
            data.remove_dir_all(DIR)?;
            data.sync_dir("")?;
        }
        Ok(())
    };
    remove().with_context(|| format!("{DIR} cannot be removed"))
}

/// The size of each journal in a directory, in bytes. It is smaller on a small disk.
pub(super) fn fit_to_volume(config: &Config, data: &DataDir) -> u64 {
    let total = data.space().ok().map(|space| space.total).filter(|total| *total > 0);
    let bytes = total.map_or(u64::MAX, |it| {
        (it / VOLUME_BYTES_PER_BYTE / config.shards as u64).next_multiple_of(64 << 10)
    });
    if bytes < config.journal_size {
        let dir = data.root().display();
        tracing::info!(%dir, bytes, "the disk is small, so the journals are below --journal-size");
    }
    config.journal_size.min(bytes)
}

/// Creates and opens the journals of all shards, unless the old ones were kept. A broker also works
/// without journals, so it can start on a full disk.
pub(super) fn create(data: &DataDir, config: &Config) -> Vec<(JournalName, File)> {
    if config.journal_size == 0 || data.exists(DIR).unwrap_or(true) {
        return Vec::new();
    }
    let salt = u128::from_be_bytes(random_uuid().0) as u64;
    let of_shard = |shard| JournalKind::ALL.map(|kind| JournalName { shard, salt, kind });
    let names: Vec<_> = (0..config.shards).flat_map(of_shard).collect();
    let open = |name: &JournalName| {
        let is_buffered = name.kind == JournalKind::Cached || config.io == IoMode::Buffered;
        journal_files::open(data, &name.path(0), is_buffered)
    };
    let create = || -> anyhow::Result<_> {
        journal::create(&mut BlockingDisk(data.clone()), &names)?;
        names.iter().map(|name| Ok((*name, open(name)?))).collect()
    };
    create().unwrap_or_else(|error| {
        let what = "no journal can be created: producers are slower until a restart";
        tracing::error!(dir = %data.root().display(), %error, "{what}");
        Vec::new()
    })
}
