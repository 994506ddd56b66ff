//! The handle of a segment that is open for writing.

use std::io;
use std::path::Path;
use std::sync::Arc;

use ringlog_config::IoMode;
use ringlog_shard::fs::{DataDir, File, FileOpenMode};

/// A shard counts one file descriptor as open for each clone of its lease.
pub type Lease = Arc<()>;

/// An open segment.
#[derive(Debug)]
pub struct SegmentFile {
    pub handle: File,
    pub _lease: Lease,
}

/// Opens a segment as the configuration says.
pub fn open_segment(
    data: &DataDir,
    path: &Path,
    io: IoMode,
    mode: FileOpenMode,
) -> io::Result<File> {
    match io {
        IoMode::Auto => data.open_direct(path, mode),
        IoMode::Buffered => data.open_buffered(path, mode),
    }
}
