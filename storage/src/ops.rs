//! The log's interfaces to the outside: memory, asynchronous disk operations and blocking I/O.
//!
//! A running log is a state machine that never waits. It issues [`DiskOp`]s ("ops") and receives a
//! [`DiskOpCompletion`] when each completes. Opening, clean closing and truncation may block, so
//! they run on a helper thread through the [`Disk`] trait. The simulated disk implements both
//! interfaces, so the crash tests run the production code.
//!
//! The code that executes the ops may rely on these rules, which the simulator checks:
//! - No op for a file is issued before its `Create` has completed, or after its `Close`. After
//!   [`Log::release_file`](crate::Log::release_file), another `Create` comes first.
//! - Two `Write`s in flight never touch the same [`BLOCK_BYTES`] block.
//! - A `Write` never runs past the size that `Create` and `Allocate` have set.
//! - A `Write` over a block that was written before covers only that block.
//! - A segment gets no `Write` from its first `BufferedWrite` until all such bytes are written back
//!   or flushed, and no `BufferedWrite` while another write is in flight. So the page cache and
//!   direct I/O never meet in one page, however large the kernel's pages are.
//! - A `WriteBack` and a `Sync` of one file are never in flight together, because only one of them
//!   would learn of an error.
//! - A log never reuses an id. Every op must be completed exactly once.

use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The block size in bytes. Writes start and end at block boundaries, and two writes in flight
/// never share a block.
pub const BLOCK_BYTES: u64 = 4096;

/// The chunk sizes, in bytes, that a log requests from its [`ChunkAllocator`]. A busy log uses
/// larger ones.
pub const CHUNK_SIZES: [usize; 4] = [16 << 10, 64 << 10, 256 << 10, 1 << 20];

const _: () = assert!((CHUNK_SIZES[0] as u64).is_multiple_of(BLOCK_BYTES));
const _: () = assert!((CHUNK_SIZES[1] as u64).is_multiple_of(BLOCK_BYTES));
const _: () = assert!((CHUNK_SIZES[2] as u64).is_multiple_of(BLOCK_BYTES));
const _: () = assert!((CHUNK_SIZES[3] as u64).is_multiple_of(BLOCK_BYTES));

/// Where a log gets its chunks.
pub trait ChunkAllocator {
    /// The type of the chunks.
    type Chunk: Chunk;

    /// A fresh, empty chunk of exactly `bytes` (one of [`CHUNK_SIZES`]), or `None` when the
    /// budget is exhausted.
    fn take(&mut self, bytes: usize) -> Option<Self::Chunk>;
}

/// An append-only, block-aligned piece of memory.
///
/// Bytes below `len()` are frozen: they never change again. Slices of them are reference-counted
/// and may outlive the log.
pub trait Chunk: Send {
    /// A counted reference to frozen bytes.
    type Slice: Clone + AsRef<[u8]> + Send;
    /// A block-aligned range on its way to the disk; keeps the memory alive.
    type Write: Send;

    /// How many bytes fit.
    fn capacity(&self) -> usize;
    /// How many bytes have been appended.
    fn len(&self) -> usize;
    /// True before the first append.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }
    /// Adds bytes at the end. Panics past the capacity.
    fn append(&mut self, bytes: &[u8]);
    /// Frozen bytes; `range.end <= len()`.
    fn slice(&self, range: Range<usize>) -> Self::Slice;
    /// Returns a range for a disk write. Both ends are block-aligned. The range may run past
    /// `len()` to the end of that block, and has zeros there. Later appends do not change it.
    fn write(&self, range: Range<usize>) -> Self::Write;
    /// Hints that `bytes` are about to be appended. With 0, only the chunk's own state is meant.
    fn prefetch_end(&self, _bytes: usize) {}
    /// Hints that `value` is about to be used.
    fn prefetch<T>(_value: &T) {}
}

/// Names one segment's file; unique in one log for as long as the log is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileId(pub u32);

/// One piece of work for the disk.
#[derive(Debug)]
pub struct DiskOp<W> {
    /// The op's id, which is returned in the [`DiskOpCompletion`].
    pub id: u64,
    /// The segment it belongs to.
    pub file: FileId,
    /// What to do.
    pub kind: DiskOpKind<W>,
}

/// The kinds of disk operation. Paths are relative to the partition's directory.
#[derive(Debug)]
pub enum DiskOpKind<W> {
    /// Open a file for writing, and create it if it is absent. Allocate space so that it has at
    /// least `size` bytes. Never truncate it.
    Create {
        /// The file.
        path: PathBuf,
        /// The minimum size afterwards, in bytes.
        size: u64,
        /// Whether the directory entry must be durable when the op completes.
        durable: bool,
        /// Whether the directory's other entries must be durable before the file exists.
        ordered: bool,
    },
    /// Extend the file and allocate its space ahead of the writer.
    Allocate {
        /// The current size in bytes.
        from: u64,
        /// The new size in bytes.
        to: u64,
    },
    /// Write a block-aligned range.
    Write {
        /// Where in the file.
        at: u64,
        /// The bytes to write.
        data: W,
    },
    /// Write a block-aligned range into the page cache. The kernel may block this for a long time.
    BufferedWrite {
        /// The file, which is open.
        path: PathBuf,
        /// Where in the file.
        at: u64,
        /// The bytes to write, one part after the other.
        parts: Vec<W>,
    },
    /// Send a range from the page cache to the device, and wait for that. Nothing becomes durable.
    WriteBack {
        /// Whole blocks of the file.
        range: Range<u64>,
    },
    /// Make every write that is done durable (fdatasync).
    Sync {
        /// Whether to flush the directory entry too, because it is not durable yet.
        entry: bool,
    },
    /// Truncate the file.
    Truncate {
        /// The new size in bytes.
        size: u64,
    },
    /// Close the file's handle.
    Close,
    /// Carry out these steps one after the other, and stop at the first error. They may be repeated
    /// from the start.
    Files(Vec<FileStep>),
}

impl<W> DiskOpKind<W> {
    /// Whether the op takes segments away, so that their files need not stay open for reading.
    pub fn deletes_segments(&self) -> bool {
        let is_deletion = |step: &FileStep| matches!(step, FileStep::MarkDeleted(_));
        matches!(self, DiskOpKind::Files(steps) if steps.iter().any(is_deletion))
    }
}

/// A change to the files in a partition's directory. After a power loss, any of the changes since
/// the last [`FileStep::SyncDir`] may be undone.
#[derive(Debug)]
pub enum FileStep {
    /// Put a small file with this content in place atomically: temporary file, fsync, rename.
    Replace(PathBuf, Vec<u8>),
    /// Remove a file, if it is there.
    Remove(PathBuf),
    /// Give a file its [`deleted_name`], if it is there.
    MarkDeleted(PathBuf),
    /// Make the directory's entries durable.
    SyncDir,
}

/// The name under which a file of a deleted segment waits for its removal, as in Kafka.
pub fn deleted_name(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".deleted");
    name.into()
}

/// The completion of a [`DiskOp`].
#[derive(Clone, Debug)]
pub struct DiskOpCompletion {
    /// The op's id.
    pub id: u64,
    /// The result. A short write is an error.
    pub result: Result<(), DiskError>,
}

/// What kind of trouble the disk reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskErrorKind {
    /// No such file or directory.
    NotFound,
    /// Already there.
    Exists,
    /// No space, or over quota.
    NoSpace,
    /// Not permitted, or a read-only file system.
    Denied,
    /// The file could not be opened for lack of file descriptors. No I/O was attempted.
    NoDescriptors,
    /// The medium failed (EIO and whatever else has no better name).
    Io,
}

/// An error of the disk: its kind, and the system's number where there is one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskError {
    /// The category of the error.
    pub kind: DiskErrorKind,
    /// The system's error number.
    pub os_code: Option<i32>,
}

impl DiskError {
    /// An error without a system number.
    pub const fn new(kind: DiskErrorKind) -> DiskError {
        DiskError { kind, os_code: None }
    }
}

impl fmt::Display for DiskError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self.kind {
            DiskErrorKind::NotFound => "no such file",
            DiskErrorKind::Exists => "already exists",
            DiskErrorKind::NoSpace => "no space (a full disk, a quota, or a file size limit)",
            DiskErrorKind::Denied => "not permitted",
            DiskErrorKind::NoDescriptors => "too many open files",
            DiskErrorKind::Io => "input/output error",
        };
        match self.os_code {
            Some(code) => write!(out, "{text} (os error {code})"),
            None => out.write_str(text),
        }
    }
}

impl std::error::Error for DiskError {}

/// One entry of a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirEntry {
    /// Its name, without the directory.
    pub name: String,
    /// Whether it is a directory itself.
    pub is_dir: bool,
    /// A file's size.
    pub size: u64,
    /// When it was last changed, in milliseconds since 1970.
    pub modified_ms: i64,
}

/// Blocking disk access, used by opening, recovery, clean closing, truncation and the cleaner.
///
/// Paths are relative to the data directory. Only `replace`, `sync` and `sync_dir` promise that
/// something survives a loss of power.
pub trait Disk {
    /// What is in a directory, in any order. `NotFound` when it is absent.
    fn list(&mut self, dir: &Path) -> Result<Vec<DirEntry>, DiskError>;
    /// A file's size.
    fn size(&mut self, path: &Path) -> Result<u64, DiskError>;
    /// Fills `into` from position `at`; returns fewer bytes only at the end of the file.
    fn read_at(&mut self, path: &Path, at: u64, into: &mut [u8]) -> Result<usize, DiskError>;
    /// The whole of a small file.
    fn read_file(&mut self, path: &Path) -> Result<Vec<u8>, DiskError> {
        let size = self.size(path)?;
        let mut bytes = vec![0; usize::try_from(size).expect("64-bit")];
        let read = self.read_at(path, 0, &mut bytes)?;
        bytes.truncate(read);
        Ok(bytes)
    }
    /// Writes at a position, creating the file when absent and extending it when needed.
    fn write_at(&mut self, path: &Path, at: u64, bytes: &[u8]) -> Result<(), DiskError>;
    /// Drops a file's clean pages from the page cache, so that later reads return what is really on
    /// the disk. Dirty pages stay.
    fn forget(&mut self, _path: &Path) -> Result<(), DiskError> {
        // A disk without a cache has nothing to drop.
        Ok(())
    }
    /// Sends a file's dirty pages to the device without flushing it: nothing becomes durable.
    fn write_back(&mut self, _path: &Path) -> Result<(), DiskError> {
        Ok(())
    }
    /// Makes a file's content and size durable.
    fn sync(&mut self, path: &Path) -> Result<(), DiskError>;
    /// Sets a file's modification time, in milliseconds since 1970, on a disk that keeps one.
    fn set_modified(&mut self, _path: &Path, _modified_ms: i64) -> Result<(), DiskError> {
        Ok(())
    }
    /// Cuts a file.
    fn truncate(&mut self, path: &Path, size: u64) -> Result<(), DiskError>;
    /// Puts a small file in place atomically and durably.
    fn replace(&mut self, path: &Path, bytes: &[u8]) -> Result<(), DiskError>;
    /// Renames within the data directory.
    fn rename(&mut self, from: &Path, to: &Path) -> Result<(), DiskError>;
    /// Removes a file. `NotFound` when it is absent.
    fn remove(&mut self, path: &Path) -> Result<(), DiskError>;
    /// Creates a directory; one that is there already is success.
    fn create_dir(&mut self, dir: &Path) -> Result<(), DiskError>;
    /// Makes a directory's entries durable.
    fn sync_dir(&mut self, dir: &Path) -> Result<(), DiskError>;
}
