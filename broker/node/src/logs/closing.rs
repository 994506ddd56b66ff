//! Closes the logs of a stopped broker. Closing 10,000 logs with 6 flushes each would take minutes,
//! so all logs of a directory take each step together, and the volume is flushed between the steps:
//!
//! 1. Write and trim the segments, and write the new small files under temporary names.
//! 2. Put the indexes and the leader epochs in place.
//! 3. Put the producer snapshots in place. Recovery starts from them, and trusts the files of 2.
//! 4. Remove the old snapshots. They are still valid if a power cut brings them back.
//!
//! A log that is linked to another volume takes no part in this, and flushes each of its files.
//!
//! The journals are removed, and the recovery points move, only afterwards. So a power cut at any
//! point leads to a replay, and to a scan from the old recovery point. Only the cached journals,
//! which promise nothing in a power cut, are emptied before the first flush could write them.
//!
//! Invariant: a file is put in place only when all data that it describes is durable, and it is
//! renamed only when it is durable itself.
//!
//! Replacing a file costs several times as much as overwriting it. So a file that has not changed
//! stays, and a small index that has only grown is overwritten. A power cut can tear that write,
//! but the entries below the old recovery point get the bytes that they had. Recovery uses no other
//! entry, and rebuilds an index that does not decode.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use ringlog_dirs::blocking::{BlockingDisk, disk_error, partition_dir};
use ringlog_dirs::journal_files;
use ringlog_dirs::log_dirs::{LogDir, LogDirs};
use ringlog_partition::datadir::PartitionEnd;
use ringlog_shard::fs::{DataDir, REPLACEMENT_SUFFIX, Volume};
use ringlog_shard::threads;
use ringlog_storage::index::TIME_ENTRY_BYTES;
use ringlog_storage::{DirEntry, Disk, DiskError, DiskErrorKind};
use ringlog_store::LocalReplica;

use crate::context::shared::{ClosedLog, StoppedShard};

/// How many logs of a directory are closed at a time. A thread may wait for the disk whenever it
/// frees a block.
const THREADS: usize = 16;
/// The largest index that is overwritten, in bytes. If it is torn, recovery scans its whole
/// segment, which has about 32 MiB if its batches are small.
const OVERWRITE_BYTES_MAX: usize = 64 << 10;

/// The steps that each follow a flush of the volume.
const STEPS: [LogClosingStep; 3] =
    [ClosingDisk::place_indexes, ClosingDisk::place_snapshots, ClosingDisk::remove_old_files];

type LogClosingStep = fn(&mut ClosingDisk) -> Result<(), DiskError>;

/// The disk through which one log is closed. It leaves a part of the work to the [`STEPS`].
struct ClosingDisk {
    disk: BlockingDisk,
    /// Whether the flush of the volume can stand for the flush of a segment and of its name.
    trusts_volume: bool,
    /// The segments that have got records from the memory.
    written: BTreeSet<PathBuf>,
    replaced: Vec<PathBuf>,
    overwritten: Vec<(PathBuf, Vec<u8>)>,
    removed: Vec<PathBuf>,
    /// Whether the log has asked for anything to be durable.
    needs_flush: bool,
}

impl ClosingDisk {
    fn new(data: DataDir, trusts_volume: bool) -> ClosingDisk {
        ClosingDisk {
            disk: BlockingDisk(data),
            trusts_volume,
            written: BTreeSet::new(),
            replaced: Vec::new(),
            overwritten: Vec::new(),
            removed: Vec::new(),
            needs_flush: false,
        }
    }

    fn place_indexes(&mut self) -> Result<(), DiskError> {
        for (path, bytes) in &self.overwritten {
            self.disk.write_at(path, 0, bytes)?;
        }
        let mut paths = self.replaced.iter().filter(|path| suffix(path) != Some("snapshot"));
        paths.try_for_each(|path| self.disk.rename(&replacement(path), path))
    }

    fn place_snapshots(&mut self) -> Result<(), DiskError> {
        let mut paths = self.replaced.iter().filter(|path| suffix(path) == Some("snapshot"));
        paths.try_for_each(|path| self.disk.rename(&replacement(path), path))
    }

    fn remove_old_files(&mut self) -> Result<(), DiskError> {
        self.removed.iter().try_for_each(|path| match self.disk.remove(path) {
            Err(error) if error.kind == DiskErrorKind::NotFound => Ok(()),
            removed => removed,
        })
    }
}

fn suffix(path: &Path) -> Option<&str> {
    path.extension()?.to_str()
}

/// Whether the file is a small index whose `new` content only adds entries to the `old` one.
fn may_overwrite(path: &Path, old: &[u8], new: &[u8]) -> bool {
    let kept_bytes = match suffix(path) {
        Some("index") => Some(old.len()),
        // The entry that the last stop has added is dropped when the log is opened. An empty file
        // is replaced, because the zeros of a torn write would pass for a first entry.
        Some("timeindex") => old.len().checked_sub(TIME_ENTRY_BYTES),
        _ => None,
    };
    (old.len()..=OVERWRITE_BYTES_MAX).contains(&new.len())
        && kept_bytes.is_some_and(|count| new.starts_with(&old[..count]))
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
        if !bytes.is_empty() {
            self.written.insert(path.to_owned());
        }
        self.disk.write_at(path, at, bytes)
    }

    fn sync(&mut self, path: &Path) -> Result<(), DiskError> {
        self.needs_flush = true;
        if self.trusts_volume { Ok(()) } else { self.disk.sync(path) }
    }

    fn truncate(&mut self, path: &Path, size: u64) -> Result<(), DiskError> {
        self.disk.truncate(path, size)
    }

    fn replace(&mut self, path: &Path, bytes: &[u8]) -> Result<(), DiskError> {
        self.needs_flush = true;
        match self.disk.read_file(path) {
            // Also if nothing is added: after a failed flush, only the page cache may have it.
            Ok(old) if may_overwrite(path, &old, bytes) => {
                self.overwritten.push((path.to_owned(), bytes.to_vec()));
            }
            Ok(old) if old == bytes => {}
            _ => {
                self.disk.0.write_file(replacement(path), bytes).map_err(|it| disk_error(&it))?;
                // A log that has just rolled asks for the same snapshot twice.
                self.replaced.retain(|earlier| earlier != path);
                self.replaced.push(path.to_owned());
            }
        }
        Ok(())
    }

    fn rename(&mut self, from: &Path, to: &Path) -> Result<(), DiskError> {
        self.disk.rename(from, to)
    }

    fn remove(&mut self, path: &Path) -> Result<(), DiskError> {
        self.disk.size(path)?;
        self.removed.push(path.to_owned());
        Ok(())
    }

    fn create_dir(&mut self, dir: &Path) -> Result<(), DiskError> {
        self.disk.create_dir(dir)
    }

    fn sync_dir(&mut self, dir: &Path) -> Result<(), DiskError> {
        self.needs_flush = true;
        if self.trusts_volume { Ok(()) } else { self.disk.sync_dir(dir) }
    }
}

/// A log on its way through the steps.
struct ClosingLog {
    disk: ClosingDisk,
    /// The log as it is reported if all steps succeed, except for its need of a journal.
    log: ClosedLog,
    old_recovery_point: i64,
    result: Result<(), DiskError>,
}

impl ClosingLog {
    /// Takes the first step.
    fn begin(mut replica: LocalReplica, volume: &Volume, mut disk: ClosingDisk) -> ClosingLog {
        let (topic_partition, end) = replica.report_offsets();
        let open = replica.into_partition().log;
        let old_recovery_point = open.recovery_point();
        let log = ClosedLog {
            topic_partition,
            end: PartitionEnd { flushed: open.end_offset(), ..end },
            clean: true,
            needs_journal: open.needs_journal(),
            history: open.producer_history(),
        };
        let result = if volume.contains(open.dir()) {
            open.close(&mut disk)
        } else {
            open.close(&mut disk.disk)
        };
        ClosingLog { disk, log, old_recovery_point, result }
    }

    fn end(self) -> ClosedLog {
        let ClosingLog { mut log, old_recovery_point, result, .. } = self;
        let Err(error) = result else { return ClosedLog { needs_journal: false, ..log } };
        let partition = partition_dir(&log.end.topic, log.end.partition);
        tracing::error!(partition, %error, "the log could not be closed cleanly");
        // The high watermark stays, so that the next start can tell which records it lacks.
        log.end.flushed = old_recovery_point;
        ClosedLog { clean: false, ..log }
    }
}

/// Closes the logs that the `shards` have left. `is_complete` says that no shard is missing. It
/// blocks, and starts threads, so the calling thread should not be pinned.
pub fn close_logs(dirs: &LogDirs, shards: Vec<StoppedShard>, is_complete: bool) -> Vec<ClosedLog> {
    let mut closed = Vec::new();
    let mut by_dir: Vec<_> = dirs.open.iter().map(|dir| (dir, Vec::new())).collect();
    for StoppedShard { open, unopened } in shards {
        closed.extend(unopened);
        for replica in open {
            by_dir[replica.dir().index()].1.push(replica);
        }
    }
    let others_need_journal = !is_complete || closed.iter().any(|log| log.needs_journal);
    let of_dirs =
        threads::map(by_dir.len(), by_dir, |(dir, logs)| close_dir(dir, logs, others_need_journal));
    closed.extend(of_dirs.into_iter().flatten());
    closed
}

/// `others_need_journal` says that a journal may have the only copy of records of another log.
fn close_dir(dir: &LogDir, logs: Vec<LocalReplica>, others_need_journal: bool) -> Vec<ClosedLog> {
    dir.space.release_if_short();
    let trusts_volume = dir.volume.is_sync_reliable();
    let begin = |replica| {
        ClosingLog::begin(replica, &dir.volume, ClosingDisk::new(dir.data.clone(), trusts_volume))
    };
    let mut logs = threads::map(THREADS, logs, begin);
    if logs.iter().any(|log| log.disk.needs_flush) {
        let mut spared = Ok(());
        if !others_need_journal && logs.iter().all(|log| log.result.is_ok()) {
            let segments = logs.iter().flat_map(|log| log.disk.written.iter().cloned()).collect();
            spared = journal_files::spare_next_flush(&dir.data, segments)
                .map_err(|error| disk_error(&error));
        }
        for step in STEPS {
            let flushed = spared.and(dir.volume.sync().map_err(|error| disk_error(&error)));
            threads::map(THREADS, logs.iter_mut().collect(), |log: &mut ClosingLog| {
                log.result = log.result.and(flushed).and_then(|()| step(&mut log.disk));
            });
        }
    }
    logs.into_iter().map(ClosingLog::end).collect()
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
        let mut disk = ClosingDisk::new(data.clone(), true);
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
        let mut disk = ask(&data);
        assert_eq!(found(&data).1, b"before", "nothing has its name yet");
        STEPS.iter().try_for_each(|step| step(&mut disk)).expect("finished");
        assert_eq!(found(&data), (vec!["5.snapshot".to_owned()], b"after".to_vec()));
        std::fs::remove_dir_all(data.root()).expect("removed");
    }

    #[test]
    fn only_files_that_have_changed_and_are_no_grown_index_are_replaced() {
        let data = folder("kept");
        for (name, old, new, replacements) in [
            ("leader-epoch-checkpoint", "same", "same", 0),
            ("leader-epoch-checkpoint", "same", "same and more", 1),
            ("0.index", "entry 1.", "entry 1.entry 2.", 0),
            ("0.index", "entry 1.", "entry 2.entry 3.", 1),
            ("0.timeindex", "first entry.of the stop.", "first entry.later entry.", 0),
            ("0.timeindex", "first entry.of the stop.", "first entry.", 1),
            ("0.timeindex", "", "first entry.", 1),
        ] {
            data.write_file(name, old.as_bytes()).expect("written");
            let mut disk = ClosingDisk::new(data.clone(), true);
            for _ in 0..2 {
                disk.replace(name.as_ref(), new.as_bytes()).expect("asked");
            }
            assert_eq!(disk.replaced.len(), replacements, "{name}: {new}");
            assert_eq!(data.read_file(name).expect("read"), old.as_bytes());
            disk.place_indexes().expect("placed");
            assert_eq!(data.read_file(name).expect("read"), new.as_bytes());
        }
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
