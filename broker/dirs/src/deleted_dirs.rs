//! Removes the directories of deleted partitions. As in Kafka, a directory is renamed first, which
//! is atomic and frees its name; its files are deleted in the background. Everything here blocks.
//!
//! Invariant: a failed rename is retried until it succeeds, and no log is opened under the old name
//! before then. If the broker stops first, the next start finds the deletion in the metadata log.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringlog_metadata::MetadataImage;
use ringlog_partition::datadir;
use ringlog_partition::datadir::{FileOperation, FoundDirectories, METADATA_DIR};
use ringlog_shard::fs::DataDir;
use ringlog_shard::threads;
use ringlog_wire::Uuid;

use crate::blocking::carry_out;
use crate::space::DiskSpace;

/// The deleted directories of all shards in one log directory.
pub struct DeletedDirs {
    data: DataDir,
    space: Arc<DiskSpace>,
    /// The new name of each directory that is still to be renamed.
    pending: Mutex<BTreeMap<String, String>>,
    /// Takes renamed directories to the thread that removes them.
    sweeper: Sender<String>,
}

/// Removes a directory in steps between which the writes of other partitions reach the disk.
fn remove_gradually(data: &DataDir, dir: &str) -> io::Result<()> {
    for file in data.list(dir)?.iter().filter(|entry| entry.name.ends_with(".log")) {
        let path = Path::new(dir).join(&file.name);
        while let Ok(false) = data.remove_gradually(&path) {}
    }
    data.remove_dir_all(dir)
}

impl DeletedDirs {
    /// Starts the thread, which ends with the process at the latest.
    pub fn start(data: DataDir, space: Arc<DiskSpace>) -> DeletedDirs {
        let root = data.clone();
        let sweep = move |dir: String| match remove_gradually(&root, &dir) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::error!(
                    dir,
                    %error,
                    "the directory of a deleted partition cannot be removed; it stays until the \
                     next start"
                );
            }
            _ => {}
        };
        let sweeper = threads::background("ringlog-sweep", sweep);
        DeletedDirs { data, space, pending: Mutex::default(), sweeper }
    }

    /// Renames `dir` to `marked` and has it removed.
    pub fn remove(&self, dir: &str, marked: String) {
        self.lock().insert(dir.to_owned(), marked);
        if let Err(error) = self.free_name(dir) {
            tracing::warn!(dir, %error, "a deleted partition cannot be renamed: retrying");
        }
    }

    /// Renames `dir` if it is a deleted partition's.
    ///
    /// # Errors
    /// The rename fails. A missing directory or a failed flush is no error.
    pub fn free_name(&self, dir: &str) -> io::Result<()> {
        let mut pending = self.lock();
        let Some(marked) = pending.get(dir).cloned() else { return Ok(()) };
        match self.space.with_reserve(|| self.data.rename(dir, &marked)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => pending.remove(dir),
        };
        drop(pending);
        if let Err(error) = self.data.sync_dir("") {
            tracing::warn!(dir, %error, "the rename of a deleted partition cannot be flushed");
        }
        self.sweep(marked);
        Ok(())
    }

    /// Repeats the renames that have failed.
    pub fn retry(&self) {
        let dirs: Vec<String> = self.lock().keys().cloned().collect();
        for dir in dirs {
            // The first failure was logged.
            let _ = self.free_name(&dir);
        }
    }

    /// At a start: removes the directories of deleted topics, renamed or not, and takes them out of
    /// `found`. `ids` has each directory's topic. Absence from the image is no proof of a deletion,
    /// because the metadata log may have been damaged. So this reads that log, from `metadata`.
    ///
    /// # Errors
    /// The metadata log cannot be read, or a directory cannot be renamed.
    pub fn finish_deletions(
        &self,
        found: &mut FoundDirectories,
        ids: &BTreeMap<String, Uuid>,
        image: &MetadataImage,
        metadata: &DataDir,
    ) -> io::Result<()> {
        for dir in found.deleted.drain(..) {
            self.sweep(dir);
        }
        let is_unknown = |id: &Uuid| image.topic(*id).is_none();
        if !ids.values().any(is_unknown) {
            return Ok(());
        }
        let mut removed = BTreeSet::new();
        let entries = match metadata.list(METADATA_DIR) {
            // A broker in a cluster has no metadata log.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            entries => entries?,
        };
        for entry in entries.iter().filter(|it| it.name.ends_with(".log")) {
            let segment = match metadata.read_file(Path::new(METADATA_DIR).join(&entry.name)) {
                // The controller has just deleted an expired segment.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                segment => segment?,
            };
            removed.extend(datadir::removed_topics(&segment).into_iter().filter(is_unknown));
        }
        let is_removed = |dir: &String| ids.get(dir).is_some_and(|id| removed.contains(id));
        for (dir, topic, index) in found.partitions.extract_if(.., |(dir, ..)| is_removed(dir)) {
            let marked = datadir::delete_dir(&topic, index, ids[&dir]);
            carry_out(&self.data, &FileOperation::Rename(dir, marked.clone()))?;
            self.sweep(marked);
        }
        Ok(())
    }

    /// Has a directory removed whose name ends with `-delete`.
    pub fn sweep(&self, marked: String) {
        // The next start removes any directory that is left when the process ends.
        let _ = self.sweeper.send(marked);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
