//! Opens and empties the files of a [journal](ringlog_storage::journal). Everything here blocks.

use std::io;

use ringlog_shard::fs::{DataDir, File, FileOpenMode};
use ringlog_storage::journal::{FileJob, JournalFileAction, JournalKind, JournalName};

/// See [`keep_dirty_share`].
const WRITE_BACK_SHARE: u64 = 128;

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

/// Has Linux write back some zeros, in proportion to the `previous` file of a cached journal.
///
/// Linux divides its limit of dirty pages among the devices by what each has lately written back,
/// and direct writes do not count. Without this, a few log lines on the system's disk would take
/// most of the limit, and the kernel would begin to write the journal.
pub fn keep_dirty_share(data: &DataDir, name: JournalName, previous: &File) {
    let bytes = previous.size().unwrap_or(0) / WRITE_BACK_SHARE;
    if name.kind == JournalKind::Cached && bytes >= ringlog_storage::BLOCK_BYTES {
        let path = name.path("zeros");
        // A failure only costs speed.
        let _ =
            data.write_at(&path, 0, &vec![0; bytes as usize]).and_then(|()| data.write_back(&path));
    }
}
