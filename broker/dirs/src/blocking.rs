//! Implements storage's blocking disk interface with the shard crate's file functions. It opens,
//! closes and removes logs on helper threads, never on a shard's thread.

use std::io;
use std::path::Path;

use ringlog_partition::datadir::{FileOperation, SPARE};
use ringlog_shard::fs::DataDir;
use ringlog_storage::{DirEntry, Disk, DiskError, DiskErrorKind, FileStep, deleted_name};

/// The data directory, as an implementation of the storage crate's `Disk` trait.
#[derive(Clone, Debug)]
pub struct BlockingDisk(pub DataDir);

/// Ignores a full disk during preallocation, since the writes themselves may still fit.
pub fn ignore_no_space<T: Default>(taken: io::Result<T>) -> io::Result<T> {
    match taken {
        Err(error) if disk_error(&error).kind == DiskErrorKind::NoSpace => Ok(T::default()),
        taken => taken,
    }
}

/// Converts an operating system error to the storage crate's error type.
pub fn disk_error(error: &io::Error) -> DiskError {
    let kind = match error.kind() {
        io::ErrorKind::NotFound => DiskErrorKind::NotFound,
        io::ErrorKind::AlreadyExists => DiskErrorKind::Exists,
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge => {
            DiskErrorKind::NoSpace
        }
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
            DiskErrorKind::Denied
        }
        _ if ringlog_shard::fs::is_out_of_descriptors(error) => DiskErrorKind::NoDescriptors,
        _ => DiskErrorKind::Io,
    };
    DiskError { kind, os_code: error.raw_os_error() }
}

fn disk_result<T>(result: io::Result<T>) -> Result<T, DiskError> {
    result.map_err(|error| disk_error(&error))
}

impl Disk for BlockingDisk {
    fn list(&mut self, dir: &Path) -> Result<Vec<DirEntry>, DiskError> {
        let entries = disk_result(self.0.list(dir))?;
        let entry = |e: ringlog_shard::fs::DirEntry| DirEntry {
            name: e.name,
            is_dir: e.is_dir,
            size: e.bytes,
            modified_ms: e.modified_ms,
        };
        Ok(entries.into_iter().map(entry).collect())
    }

    fn size(&mut self, path: &Path) -> Result<u64, DiskError> {
        disk_result(self.0.size(path))
    }

    fn read_at(&mut self, path: &Path, at: u64, into: &mut [u8]) -> Result<usize, DiskError> {
        disk_result(self.0.read_at(path, at, into))
    }

    fn read_file(&mut self, path: &Path) -> Result<Vec<u8>, DiskError> {
        disk_result(self.0.read_file(path))
    }

    fn write_at(&mut self, path: &Path, at: u64, bytes: &[u8]) -> Result<(), DiskError> {
        disk_result(self.0.write_at(path, at, bytes))
    }

    fn forget(&mut self, path: &Path) -> Result<(), DiskError> {
        disk_result(self.0.forget(path))
    }

    fn write_back(&mut self, path: &Path) -> Result<(), DiskError> {
        disk_result(self.0.write_back(path))
    }

    fn sync(&mut self, path: &Path) -> Result<(), DiskError> {
        disk_result(self.0.sync_file(path))
    }

    fn set_modified(&mut self, path: &Path, modified_ms: i64) -> Result<(), DiskError> {
        disk_result(self.0.set_modified(path, modified_ms))
    }

    fn truncate(&mut self, path: &Path, size: u64) -> Result<(), DiskError> {
        disk_result(self.0.truncate(path, size))
    }

    fn replace(&mut self, path: &Path, bytes: &[u8]) -> Result<(), DiskError> {
        disk_result(self.0.replace(path, bytes))
    }

    fn rename(&mut self, from: &Path, to: &Path) -> Result<(), DiskError> {
        disk_result(self.0.rename(from, to))
    }

    fn remove(&mut self, path: &Path) -> Result<(), DiskError> {
        disk_result(self.0.remove(path))
    }

    fn create_dir(&mut self, dir: &Path) -> Result<(), DiskError> {
        match self.0.create_dir(dir) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            created => disk_result(created),
        }
    }

    fn sync_dir(&mut self, dir: &Path) -> Result<(), DiskError> {
        disk_result(self.0.sync_dir(dir))
    }
}

/// Carries out one step of [`ringlog_storage::DiskOpKind::Files`] in the partition directory `dir`.
///
/// # Errors
/// Any I/O error of the step.
pub fn run_file_step(data: &DataDir, dir: &Path, step: &FileStep) -> io::Result<()> {
    let removed = match step {
        FileStep::Replace(name, bytes) => return data.replace_unsynced(dir.join(name), bytes),
        FileStep::SyncDir => return data.sync_dir(dir),
        FileStep::Remove(name) => data.remove(dir.join(name)),
        FileStep::MarkDeleted(name) => {
            let path = dir.join(name);
            match data.rename(&path, deleted_name(&path)) {
                // The disk is too full for the new name.
                Err(error) if disk_error(&error).kind == DiskErrorKind::NoSpace => {
                    data.remove(path)
                }
                renamed => renamed,
            }
        }
    };
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Runs one step on the data directory and makes it durable.
///
/// # Errors
/// Any I/O error of the step.
pub fn carry_out(data: &DataDir, step: &FileOperation) -> std::io::Result<()> {
    match step {
        FileOperation::CreateDir(dir) => {
            match data.create_dir(dir) {
                Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
                created => created?,
            }
            data.sync_dir("")
        }
        FileOperation::Replace(path, bytes) => data.replace_with_spare(path, bytes, SPARE),
        FileOperation::Remove(path) => match data.remove(path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| data.sync_dir("")),
        },
        FileOperation::Rename(from, to) => data.rename(from, to).and_then(|()| data.sync_dir("")),
    }
}

/// The name of a partition's directory.
pub fn partition_dir(topic: &str, index: i32) -> String {
    format!("{topic}-{index}")
}
