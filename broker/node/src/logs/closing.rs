//! A blocking disk implementation for closing a shard's logs. Closing 10,000 logs with 6 flushes
//! each would take minutes, so the volume is flushed as a whole instead.
//!
//! Invariant: a file is renamed into place only when it, and all data that it describes, is
//! durable.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ringlog_dirs::blocking::{BlockingDisk, disk_error, partition_dir};
use ringlog_dirs::log_dirs::LogDir;
use ringlog_partition::datadir::PartitionEnd;
use ringlog_shard::fs::{DataDir, REPLACEMENT_SUFFIX, Volume};
use ringlog_storage::{DirEntry, Disk, DiskError, DiskErrorKind};

use crate::context::logs::Hosted;
use crate::context::shared::ClosedLog;

/// A disk that defers flushes. Its changes are durable only once [`ClosingDisk::finish`] succeeds.
struct ClosingDisk {
    disk: BlockingDisk,
    volume: Arc<Volume>,
    replaced: Vec<PathBuf>,
    removed: Vec<PathBuf>,
    /// Whether no operation has been requested yet.
    is_untouched: bool,
}

impl ClosingDisk {
    /// Starts closing. Write-back errors since the volume was opened are reported at the end.
    pub fn new(data: DataDir, volume: Arc<Volume>) -> ClosingDisk {
        let disk = BlockingDisk(data);
        let replaced = Vec::new();
        let removed = Vec::new();
        ClosingDisk { disk, volume, replaced, removed, is_untouched: true }
    }

    /// Makes all deferred changes durable.
    pub fn finish(mut self) -> Result<(), DiskError> {
        if self.is_untouched {
            return Ok(());
        }
        self.volume.sync().map_err(|error| disk_error(&error))?;
        // Recovery starts from a producer snapshot, so the indexes must be in place before the
        // snapshot.
        let is_snapshot = |path: &PathBuf| path.extension().is_some_and(|it| it == "snapshot");
        let replaced = std::mem::take(&mut self.replaced);
        let (snapshots, others): (Vec<_>, Vec<_>) = replaced.into_iter().partition(is_snapshot);
        for paths in [others, snapshots] {
            for path in &paths {
                self.disk.rename(&replacement(path), path)?;
            }
            self.volume.sync().map_err(|error| disk_error(&error))?;
        }
        // These files are still valid if a crash undoes their removal.
        for path in &self.removed {
            match self.disk.remove(path) {
                Err(error) if error.kind != DiskErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

fn replacement(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(REPLACEMENT_SUFFIX);
    name.into()
}

impl Disk for ClosingDisk {
    fn list(&mut self, dir: &Path) -> Result<Vec<DirEntry>, DiskError> {
        self.disk.list(dir)
    }

    fn size(&mut self, path: &Path) -> Result<u64, DiskError> {
        self.disk.size(path)
    }

    fn read_at(&mut self, path: &Path, at: u64, into: &mut [u8]) -> Result<usize, DiskError> {
        self.disk.read_at(path, at, into)
    }

    fn write_at(&mut self, path: &Path, at: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.is_untouched = false;
        self.disk.write_at(path, at, bytes)
    }

    fn sync(&mut self, _path: &Path) -> Result<(), DiskError> {
        self.is_untouched = false;
        Ok(())
    }

    fn truncate(&mut self, path: &Path, size: u64) -> Result<(), DiskError> {
        self.disk.truncate(path, size)
    }

    fn replace(&mut self, path: &Path, bytes: &[u8]) -> Result<(), DiskError> {
        self.is_untouched = false;
        let replacement = replacement(path);
        self.disk.write_at(&replacement, 0, bytes)?;
        self.disk.truncate(&replacement, bytes.len() as u64)?;
        self.replaced.push(path.to_owned());
        Ok(())
    }

    fn rename(&mut self, from: &Path, to: &Path) -> Result<(), DiskError> {
        self.disk.rename(from, to)
    }

    fn remove(&mut self, path: &Path) -> Result<(), DiskError> {
        self.is_untouched = false;
        self.disk.size(path)?;
        self.removed.push(path.to_owned());
        Ok(())
    }

    fn create_dir(&mut self, dir: &Path) -> Result<(), DiskError> {
        self.disk.create_dir(dir)
    }

    fn sync_dir(&mut self, _dir: &Path) -> Result<(), DiskError> {
        Ok(())
    }
}

/// Closes the logs of one directory, with a few flushes of the volume shared among all of them.
pub fn close_logs(dir: &LogDir, logs: Vec<Hosted>) -> Vec<ClosedLog> {
    dir.space.release_if_short();
    let mut disk = ClosingDisk::new(dir.data.clone(), dir.volume.clone());
    let mut closed = Vec::with_capacity(logs.len());
    for hosted in logs {
        let high_watermark = hosted.partition.high_watermark();
        let topic = hosted.partition.topic.name.to_string();
        let log = hosted.partition.log;
        let recovery_point = log.recovery_point();
        let end = PartitionEnd {
            topic,
            partition: hosted.topic_partition.index,
            high_watermark,
            flushed: log.end_offset(),
            log_start: log.log_start_offset(),
            implied_start: log.implied_start_offset(),
            cleaner_offset: log.cleaner_offset(),
        };
        let history = log.producer_history();
        let needs_journal = log.needs_journal();
        let outcome = ClosedLog {
            topic_partition: hosted.topic_partition,
            end,
            clean: true,
            needs_journal,
            history,
        };
        closed.push((outcome, recovery_point, log.close(&mut disk)));
    }
    let finished = disk.finish();
    let told = closed.into_iter().map(|(mut outcome, recovery_point, closing)| {
        let end = &mut outcome.end;
        let closing = closing.and(finished);
        if let Err(error) = &closing {
            let dir = partition_dir(&end.topic, end.partition);
            tracing::error!(partition = dir, %error, "the log could not be closed cleanly");
            end.high_watermark = end.high_watermark.min(recovery_point);
            end.flushed = recovery_point;
        }
        let needs_journal = outcome.needs_journal && closing.is_err();
        ClosedLog { clean: closing.is_ok(), needs_journal, ..outcome }
    });
    told.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder(name: &str) -> DataDir {
        let path =
            std::env::temp_dir().join(format!("ringlog-closing-{name}-{}", std::process::id()));
        DataDir::create(path).expect("a folder")
    }

    /// What a log that stops asks for: a snapshot in place of another, and one that goes.
    fn ask(data: &DataDir) -> ClosingDisk {
        data.replace("5.snapshot", b"before").expect("written");
        data.replace("4.snapshot", b"old").expect("written");
        let volume = Arc::new(data.volume().expect("a volume"));
        let mut disk = ClosingDisk::new(data.clone(), volume);
        disk.replace(Path::new("5.snapshot"), b"after").expect("asked");
        disk.remove(Path::new("4.snapshot")).expect("asked");
        assert!(disk.remove(Path::new("3.snapshot")).is_err(), "there is none");
        disk
    }

    fn found(data: &DataDir) -> (Vec<String>, Vec<u8>) {
        let names = data.list("").expect("listed").into_iter().map(|entry| entry.name);
        (names.collect(), data.read_file("5.snapshot").expect("read"))
    }

    #[test]
    fn what_a_stop_asks_for_is_there_when_all_of_it_is() {
        let data = folder("whole");
        let disk = ask(&data);
        assert_eq!(found(&data).1, b"before", "nothing has its name yet");
        disk.finish().expect("flushed");
        assert_eq!(found(&data), (vec!["5.snapshot".to_owned()], b"after".to_vec()));
        std::fs::remove_dir_all(data.root()).expect("removed");
    }

    #[test]
    fn a_stop_that_is_cut_short_leaves_what_was_there() {
        let data = folder("cut");
        drop(ask(&data));
        let names = ["4.snapshot", "5.snapshot", "5.snapshot.tmp"].map(str::to_owned);
        assert_eq!(found(&data), (names.to_vec(), b"before".to_vec()));
        std::fs::remove_dir_all(data.root()).expect("removed");
    }
}
