//! An open file that can be shared for writing, reading and syncing.

use std::fs::OpenOptions;
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{Advice, AtFlags, FallocateFlags, FlockOperation, OFlags, StatxFlags};

use crate::buf::BLOCK_BYTES;
use crate::seam::simulated;
#[cfg(feature = "sim")]
use crate::sim::disk::OpenFile;

/// How to open a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileOpenMode {
    /// Open an existing file for reading.
    Read,
    /// Open an existing file for reading and writing.
    Write,
    /// Open for reading and writing, and create the file if it is missing.
    Create,
    /// Create a new file for reading and writing. The file must not exist yet.
    CreateNew,
}

/// The alignment that direct I/O on a file requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirectAlignment {
    /// The alignment of buffer addresses, in bytes.
    pub memory: u32,
    /// The alignment of file offsets and lengths, in bytes.
    pub offset: u32,
}

/// An open file. Clones share the descriptor, which is closed when the last clone is dropped. The
/// ring holds a clone for each operation in flight.
#[derive(Clone, Debug)]
pub struct File {
    inner: FileHandle,
    direct: bool,
}

#[derive(Clone, Debug)]
enum FileHandle {
    Kernel(Arc<std::fs::File>),
    #[cfg(feature = "sim")]
    Simulated(OpenFile),
}

#[cfg(feature = "sim")]
impl File {
    fn open_simulated(path: &Path, mode: FileOpenMode, direct: bool) -> io::Result<File> {
        let file = crate::sim::disk::at(path, |disk| disk.open(path, mode, direct))?;
        Ok(File { inner: FileHandle::Simulated(file), direct })
    }

    pub(crate) fn simulated(&self) -> OpenFile {
        match self.inner {
            FileHandle::Simulated(file) => file,
            FileHandle::Kernel(_) => unreachable!("a simulated process has only simulated files"),
        }
    }
}

impl File {
    fn kernel(&self) -> &std::fs::File {
        match &self.inner {
            FileHandle::Kernel(file) => file,
            #[cfg(feature = "sim")]
            FileHandle::Simulated(_) => unreachable!("a simulated file has no descriptor"),
        }
    }

    /// Opens for direct I/O. Where the file system refuses it, or asks for more than
    /// [`BLOCK_BYTES`] of alignment, the file is opened buffered: see [`File::is_direct`].
    ///
    /// A writer gets the lock that [`has_direct_writer`](super::DataDir::has_direct_writer) sees.
    pub fn open_direct(path: &Path, mode: FileOpenMode) -> io::Result<File> {
        simulated!(File::open_simulated(path, mode, true));
        match open(path, mode, OFlags::DIRECT.bits() as i32) {
            Ok(inner) => {
                if mode != FileOpenMode::Read {
                    // Neither a file system without such locks nor a foreign lock may stop a log.
                    let _ = rustix::fs::flock(&inner, FlockOperation::NonBlockingLockShared);
                }
                let file = File { inner: FileHandle::Kernel(Arc::new(inner)), direct: true };
                let suits = file.alignment()?.is_none_or(|found| {
                    let block = BLOCK_BYTES as u32;
                    found.memory <= block && found.offset <= block
                });
                if suits { Ok(file) } else { File::open_buffered(path, after_first(mode)) }
            }
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
                File::open_buffered(path, after_first(mode))
            }
            Err(error) => Err(error),
        }
    }

    /// Opens for I/O through the page cache.
    pub fn open_buffered(path: &Path, mode: FileOpenMode) -> io::Result<File> {
        simulated!(File::open_simulated(path, mode, false));
        Ok(File { inner: FileHandle::Kernel(Arc::new(open(path, mode, 0)?)), direct: false })
    }

    /// Whether I/O bypasses the page cache.
    pub fn is_direct(&self) -> bool {
        self.direct
    }

    /// The alignment that direct I/O on this file requires, or `None` if the kernel does not report
    /// it.
    pub fn alignment(&self) -> io::Result<Option<DirectAlignment>> {
        simulated!(Ok(None));
        let found = rustix::fs::statx(self.kernel(), "", AtFlags::EMPTY_PATH, StatxFlags::DIOALIGN);
        let found = match found {
            Ok(found) => found,
            Err(rustix::io::Errno::NOSYS | rustix::io::Errno::INVAL) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let told = found.stx_mask & StatxFlags::DIOALIGN.bits() != 0;
        let memory = found.stx_dio_mem_align;
        let offset = found.stx_dio_offset_align;
        Ok((told && memory > 0 && offset > 0).then_some(DirectAlignment { memory, offset }))
    }

    /// The file's size in bytes.
    pub fn size(&self) -> io::Result<u64> {
        simulated!(sim::disk::of(self.simulated(), |disk| Ok(disk.size(self.simulated()))));
        Ok(self.kernel().metadata()?.len())
    }

    /// Allocates `from..to` on the disk and makes the file that large if it is smaller. Where
    /// the file system cannot allocate, only the size is set.
    pub fn allocate(&self, from: u64, to: u64) -> io::Result<()> {
        assert!(from < to, "an allocation has bytes");
        simulated!(sim::disk::of(self.simulated(), |disk| disk.allocate(self.simulated(), to)));
        match rustix::fs::fallocate(self.kernel(), FallocateFlags::empty(), from, to - from) {
            Ok(()) => Ok(()),
            Err(rustix::io::Errno::OPNOTSUPP) => {
                if self.size()? < to {
                    self.set_size(to)
                } else {
                    Ok(())
                }
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Cuts or extends the file.
    pub fn set_size(&self, bytes: u64) -> io::Result<()> {
        simulated!(sim::disk::of(self.simulated(), |disk| disk.set_size(self.simulated(), bytes)));
        self.kernel().set_len(bytes)
    }

    /// Flushes the file's bytes, and as much of its metadata as is needed to read them.
    pub fn sync_data(&self) -> io::Result<()> {
        simulated!(sim::disk::of(self.simulated(), |disk| disk.sync(self.simulated())));
        self.kernel().sync_data()
    }

    /// Moves a range of the file from the page cache to the device. This makes nothing durable, but
    /// reports an error of any write-back as a flush does. Falls back to a flush where
    /// `sync_file_range` is not supported.
    pub fn write_back(&self, range: Range<u64>) -> io::Result<()> {
        simulated!(sim::disk::of(self.simulated(), |it| it.write_back(self.simulated(), range)));
        let unsupported = [libc::ENOSYS, libc::EPERM, libc::EINVAL, libc::EOPNOTSUPP].map(Some);
        match crate::uring::write_back(self.as_fd(), range.clone()) {
            Err(error) if unsupported.contains(&error.raw_os_error()) => self.sync_data(),
            written => written,
        }?;
        // Pages that are used again are cheaper than new ones. If they stay, nothing else is lost.
        let bytes = NonZeroU64::new(range.end - range.start);
        let _ = rustix::fs::fadvise(self, range.start, bytes, Advice::DontNeed);
        Ok(())
    }

    /// Flushes the file's bytes and all its metadata.
    pub(super) fn sync_all(&self) -> io::Result<()> {
        simulated!(self.sync_data());
        self.kernel().sync_all()
    }

    /// Reads up to `bytes.len()` bytes; fewer only at the end of the file.
    pub fn read_at(&self, at: u64, bytes: &mut [u8]) -> io::Result<usize> {
        simulated!(sim::disk::of(self.simulated(), |disk| disk.read(self.simulated(), at, bytes)));
        let mut filled = 0;
        while filled < bytes.len() {
            match self.kernel().read_at(&mut bytes[filled..], at + filled as u64) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }

    /// Writes all of `bytes`.
    pub fn write_at(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        simulated!(sim::disk::write_blocking(self.simulated(), at, bytes));
        self.kernel().write_all_at(bytes, at)
    }
}

impl AsFd for File {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.kernel().as_fd()
    }
}

impl AsRawFd for File {
    fn as_raw_fd(&self) -> RawFd {
        self.kernel().as_raw_fd()
    }
}

/// The mode for a second attempt to open a file, which the first attempt may have created.
fn after_first(mode: FileOpenMode) -> FileOpenMode {
    if mode == FileOpenMode::CreateNew { FileOpenMode::Create } else { mode }
}

fn open(path: &Path, mode: FileOpenMode, flags: i32) -> io::Result<std::fs::File> {
    let mut options = OpenOptions::new();
    options.read(true).custom_flags(flags);
    match mode {
        FileOpenMode::Read => {}
        FileOpenMode::Write => _ = options.write(true),
        FileOpenMode::Create => _ = options.write(true).create(true).truncate(false),
        FileOpenMode::CreateNew => _ = options.write(true).create_new(true),
    }
    options.open(path)
}
