//! Opens and empties the files of a [journal](ringlog_storage::journal). Everything here blocks.

use std::io;

use ringlog_shard::fs::{DataDir, File, FileOpenMode};
use ringlog_storage::journal::{FileJob, JournalFileAction, JournalKind, JournalName};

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
