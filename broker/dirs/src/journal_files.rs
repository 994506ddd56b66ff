//! Opens and empties the files of a [journal]. Everything here blocks.

use std::io;
use std::path::PathBuf;

use ringlog_shard::fs::{DataDir, File, FileOpenMode};
use ringlog_shard::threads;
use ringlog_storage::journal::{self, FileJob, JournalFileAction, JournalKind, JournalName};

use crate::blocking::BlockingDisk;

/// How many segments are written back at a time. Each thread mostly waits for the device.
const WRITE_BACK_THREADS: usize = 16;

/// Opens an existing file of a journal for writing.
///
/// # Errors
/// The file is missing, or the disk fails.
pub fn open(data: &DataDir, path: &str, is_buffered: bool) -> io::Result<File> {
    if is_buffered {
        data.open_buffered(path, FileOpenMode::Write)
    } else {
        data.open_direct(path, FileOpenMode::Write)
    }
}

/// Runs a job of the journal `name`, and returns the file if the job opens it. Nothing is flushed,
/// because old frames that a power loss brings back do no harm.
///
/// # Errors
/// As for [`open`].
pub fn run(
    data: &DataDir,
    name: JournalName,
    job: FileJob,
    is_buffered: bool,
) -> io::Result<Option<File>> {
    let path = name.path(job.index);
    if job.action != JournalFileAction::Reuse {
        data.truncate(&path, 0)?;
    }
    if job.action == JournalFileAction::Renew && name.kind == JournalKind::Cached {
        // Linux remembers when an inode became dirty, even if it is emptied. So a new inode takes
        // the name. If the disk is too full for that, the old one does the same job.
        let new = name.path("new");
        let _ = data.write_at(&new, 0, &[]).and_then(|()| data.rename(&new, &path));
    }
    (job.action != JournalFileAction::Empty).then(|| open(data, &path, is_buffered)).transpose()
}

/// Keeps the next flush of the volume from writing the cached journals. All their records must have
/// been written into these `segments`, or have been on the device before.
///
/// # Errors
/// A segment cannot be written back, which counts as a failed flush. The journals are whole then.
pub fn spare_next_flush(data: &DataDir, segments: Vec<PathBuf>) -> io::Result<()> {
    let mut disk = BlockingDisk(data.clone());
    if !journal::is_worth_emptying(&mut disk, segments.len()).unwrap_or(false) {
        return Ok(());
    }
    // If the device refuses the records, the journals have their only good copy.
    let written = threads::map(WRITE_BACK_THREADS, segments, |segment| data.write_back(segment));
    written.into_iter().collect::<io::Result<()>>()?;
    // This begins with a flush of its own, which empties the device's cache. If anything fails, the
    // next flush only writes more.
    let _ = journal::empty_cached(&mut disk);
    Ok(())
}
