//! The disk error that has stopped a log.

use std::fmt;

use crate::ops::{DiskError, DiskErrorKind};

/// The operation on a segment that has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailedOperation {
    /// Creating the segment's file.
    CreateFile,
    /// Allocating disk space ahead of the writes.
    Allocate,
    /// Writing batches.
    Write,
    /// Flushing to the disk, or writing the page cache back. This must never be retried.
    Flush,
    /// Cutting the file to the length of its batches.
    TruncateFile,
    /// Replacing an index or a producer snapshot.
    ReplaceIndex,
    /// Closing the file.
    CloseFile,
    /// Replacing the file of leader epochs.
    ReplaceEpochs,
    /// Removing a producer snapshot.
    RemoveSnapshot,
    /// Removing the segment's files.
    RemoveFiles,
    /// Replacing the segment's files with compacted ones.
    ReplaceFiles,
}

impl fmt::Display for FailedOperation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            FailedOperation::CreateFile => "creating the file",
            FailedOperation::Allocate => "allocating space",
            FailedOperation::Write => "a write",
            FailedOperation::Flush => "a flush",
            FailedOperation::TruncateFile => "truncating the file",
            FailedOperation::ReplaceIndex => "replacing an index or snapshot",
            FailedOperation::CloseFile => "closing the file",
            FailedOperation::ReplaceEpochs => "replacing leader-epoch-checkpoint",
            FailedOperation::RemoveSnapshot => "removing a snapshot",
            FailedOperation::RemoveFiles => "removing the files",
            FailedOperation::ReplaceFiles => "replacing the files",
        })
    }
}

/// Why a log accepts no more records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogFailure {
    /// The operation that has failed.
    pub operation: FailedOperation,
    /// The base offset of the segment that the operation was for.
    pub base_offset: i64,
    /// The error that the disk returned.
    pub error: DiskError,
}

impl LogFailure {
    /// Whether a flush has failed. The kernel may then have dropped earlier writes, and a second
    /// flush would not report that. A flush that never began for lack of file descriptors does not
    /// count.
    pub fn is_flush(&self) -> bool {
        self.operation == FailedOperation::Flush && self.error.kind != DiskErrorKind::NoDescriptors
    }
}

impl fmt::Display for LogFailure {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LogFailure { operation, base_offset, error } = self;
        write!(out, "{operation} of segment {base_offset:020} failed: {error}")
    }
}
