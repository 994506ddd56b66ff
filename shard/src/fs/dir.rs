//! A data directory: small blocking operations by paths relative to it.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};
use std::sync::Mutex;

use rustix::fs::{Advice, CWD, FlockOperation, RenameFlags};

use super::{File, FileOpenMode};
use crate::probe;
use crate::seam::simulated;

/// Added to the name of a file that is about to replace another.
pub const REPLACEMENT_SUFFIX: &str = ".tmp";

/// The bytes that [`DataDir::remove_gradually`] frees per step, about the size of a few large
/// writes.
const REMOVAL_STEP_BYTES: u64 = 4 << 20;

/// From this version on, Linux's `syncfs` reports failed writes of metadata as well as of data.
const SYNCFS_KERNEL_MIN: [u32; 2] = [5, 17];

/// A directory entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirEntry {
    /// Its name, without the directory.
    pub name: String,
    /// Whether it is a directory.
    pub is_dir: bool,
    /// The file's size in bytes.
    pub bytes: u64,
    /// When it was last changed, in milliseconds since 1970.
    pub modified_ms: i64,
}

/// How large a volume is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VolumeSpace {
    /// The volume's total size in bytes.
    pub total: u64,
    /// The free bytes that this process may use.
    pub usable: u64,
}

/// The file system that holds a directory.
#[derive(Debug)]
pub struct Volume {
    /// `None` in a simulation.
    dir: Option<fs::File>,
    path: PathBuf,
    /// The file system's device number.
    device: u64,
    /// A flush has failed.
    failed: Mutex<bool>,
}

impl Volume {
    /// Whether [`Volume::sync`] is known to promise as much as a flush of each file. On FUSE, for
    /// example, it may never reach the disk. After a failure, it flushes nothing.
    pub fn is_sync_reliable(&self) -> bool {
        simulated!(true);
        let release = probe::kernel_release();
        let version = release.split(['.', '-']).map_while(|part| part.parse::<u32>().ok());
        let has_failed = *self.failed.lock().expect("nobody panics while holding this");
        !has_failed
            && version.ge(SYNCFS_KERNEL_MIN)
            && self.dir.as_ref().is_some_and(probe::is_on_local_disk)
    }

    /// Whether the subdirectory `dir` and its files are known to lie on this volume. A link or a
    /// mount can lead to another one, which [`Volume::sync`] does not flush.
    pub fn contains(&self, dir: impl AsRef<Path>) -> bool {
        simulated!(true);
        let dir = self.path.join(dir);
        let is_here = |path: &Path| fs::metadata(path).is_ok_and(|it| it.dev() == self.device);
        let is_entry_here = |entry: fs::DirEntry| {
            entry.file_type().is_ok_and(|it| !it.is_symlink()) || is_here(&entry.path())
        };
        is_here(&dir)
            && fs::read_dir(dir).is_ok_and(|mut all| all.all(|it| it.is_ok_and(is_entry_here)))
    }

    /// How many writes the volume's block device has completed for all processes, if it has such a
    /// device. This does not wait for the disk.
    pub fn completed_writes(&self) -> Option<u64> {
        simulated!(None);
        let major = rustix::fs::major(self.device);
        let minor = rustix::fs::minor(self.device);
        let counts = fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat")).ok()?;
        // The first 4 numbers describe the reads.
        counts.split_whitespace().nth(4)?.parse().ok()
    }

    /// Makes all earlier writes to the volume durable, including those of other processes.
    ///
    /// # Errors
    /// The OS error of any write that failed since [`DataDir::volume`] was called (Linux 5.8). The
    /// kernel reports each error only once, so this function remembers it and fails all later
    /// calls.
    pub fn sync(&self) -> io::Result<()> {
        simulated!(sim::disk::at(&self.path, |disk| disk.sync_volume()));
        let dir = self.dir.as_ref().expect("a real volume has a directory");
        let mut failed = self.failed.lock().expect("nobody panics while holding this");
        if *failed {
            return Err(io::Error::from_raw_os_error(libc::EIO));
        }
        rustix::fs::syncfs(dir).inspect_err(|_| *failed = true)?;
        // An ext4 without a journal writes some metadata after it has flushed the device's cache.
        dir.sync_all().inspect_err(|_| *failed = true)
    }
}

/// An exclusive lock on a whole file, held until dropped. Other processes cannot take it meanwhile.
#[derive(Debug)]
pub struct FileLock {
    _file: File,
}

/// A directory whose methods take relative paths. The paths must stay inside the directory.
#[derive(Clone, Debug)]
pub struct DataDir(PathBuf);

impl DataDir {
    /// Opens a directory, and creates it and its parents if they are missing. The parents of a new
    /// directory are flushed, or a power loss could remove it together with its flushed files.
    pub fn create(path: impl Into<PathBuf>) -> io::Result<DataDir> {
        let dir = DataDir(path.into());
        create_dir_all(&dir.0)?;
        // An earlier process may have created the empty directory and died before flushing it.
        if dir.list("")?.is_empty() {
            for parent in std::path::absolute(&dir.0)?.ancestors().skip(1) {
                use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem};
                sync_dir(parent).or_else(|error| match error.kind() {
                    // This process may not open the parent, or its file system cannot flush it.
                    InvalidInput | PermissionDenied | ReadOnlyFilesystem => Ok(()),
                    _ => Err(error),
                })?;
            }
        }
        Ok(dir)
    }

    /// Names a directory that may not exist. This touches nothing.
    pub fn at(path: PathBuf) -> DataDir {
        DataDir(path)
    }

    /// The directory's path.
    pub fn root(&self) -> &Path {
        &self.0
    }

    /// The size of the volume that holds the directory.
    ///
    /// # Errors
    /// The OS error.
    pub fn space(&self) -> io::Result<VolumeSpace> {
        simulated!(sim::disk::at(&self.0, |disk| Ok(disk.space())));
        let volume = rustix::fs::statvfs(&self.0)?;
        let bytes = |blocks: u64| blocks.saturating_mul(volume.f_frsize);
        Ok(VolumeSpace { total: bytes(volume.f_blocks), usable: bytes(volume.f_bavail) })
    }

    /// The volume that holds the directory.
    ///
    /// # Errors
    /// The OS error.
    pub fn volume(&self) -> io::Result<Volume> {
        let volume =
            |dir, device| Volume { dir, device, path: self.0.clone(), failed: Mutex::new(false) };
        simulated!(Ok(volume(None, 0)));
        let dir = fs::File::open(&self.0)?;
        let device = dir.metadata()?.dev();
        Ok(volume(Some(dir), device))
    }

    /// Whether both are the same directory, also if they were reached through a link or a mount.
    pub fn is_same_as(&self, other: &DataDir) -> bool {
        simulated!(self.0 == other.0);
        let identity = |dir: &DataDir| fs::metadata(&dir.0).ok().map(|it| (it.dev(), it.ino()));
        identity(self).is_some_and(|own| Some(own) == identity(other))
    }

    /// The full path of something inside; "" is the directory itself.
    pub fn path(&self, relative: impl AsRef<Path>) -> PathBuf {
        let relative = relative.as_ref();
        let inside = relative
            .components()
            .all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
        assert!(inside, "{} stays inside the data directory", relative.display());
        if relative.as_os_str().is_empty() { self.0.clone() } else { self.0.join(relative) }
    }

    /// Lists a directory, sorted by name. Names that are not UTF-8 are skipped.
    pub fn list(&self, dir: impl AsRef<Path>) -> io::Result<Vec<DirEntry>> {
        simulated!(sim::disk::at(&self.0, |disk| disk.list(&self.path(dir))));
        let mut entries = Vec::new();
        for entry in fs::read_dir(self.path(dir))? {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            let found = match fs::metadata(entry.path()) {
                Ok(found) => found,
                // It vanished between the two calls.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(error),
            };
            let since_1970 = found.modified()?.duration_since(std::time::UNIX_EPOCH);
            let modified_ms = since_1970.map_or(0, |span| span.as_millis() as i64);
            entries.push(DirEntry {
                name,
                is_dir: found.is_dir(),
                bytes: found.len(),
                modified_ms,
            });
        }
        entries.sort();
        Ok(entries)
    }

    /// Whether there is a file or directory of this name.
    pub fn exists(&self, path: impl AsRef<Path>) -> io::Result<bool> {
        simulated!(Ok(self.size(path).is_ok()));
        self.path(path).try_exists()
    }

    /// A file's size in bytes.
    pub fn size(&self, path: impl AsRef<Path>) -> io::Result<u64> {
        simulated!(sim::disk::at(&self.0, |disk| disk.size_at(&self.path(path))));
        Ok(fs::metadata(self.path(path))?.len())
    }

    /// Reads a whole file.
    pub fn read_file(&self, path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
        simulated!(sim::disk::at(&self.0, |disk| disk.read_file(&self.path(path))));
        fs::read(self.path(path))
    }

    /// Reads part of a file. Returns fewer bytes than requested only at the end of the file.
    pub fn read_at(&self, path: impl AsRef<Path>, at: u64, bytes: &mut [u8]) -> io::Result<usize> {
        File::open_buffered(&self.path(path), FileOpenMode::Read)?.read_at(at, bytes)
    }

    /// Drops a file's clean pages from the page cache, so that later reads come from the disk.
    /// Dirty pages stay.
    pub fn forget(&self, path: impl AsRef<Path>) -> io::Result<()> {
        let file = File::open_buffered(&self.path(path), FileOpenMode::Read)?;
        simulated!(sim::disk::of(file.simulated(), |disk| disk.drop_clean_pages(file.simulated())));
        Ok(rustix::fs::fadvise(&file, 0, None, Advice::DontNeed)?)
    }

    /// Writes into a file (made if missing) and does not flush it.
    pub fn write_at(&self, path: impl AsRef<Path>, at: u64, bytes: &[u8]) -> io::Result<()> {
        File::open_buffered(&self.path(path), FileOpenMode::Create)?.write_at(at, bytes)
    }

    /// Makes `bytes` the whole content of a file (made if missing), and does not flush it.
    pub fn write_file(&self, path: impl AsRef<Path>, bytes: &[u8]) -> io::Result<()> {
        write_file(&self.path(path), bytes).map(drop)
    }

    /// Replaces a file atomically and durably. After a crash the file has either the old content or
    /// the new content.
    pub fn replace(&self, path: impl AsRef<Path>, bytes: &[u8]) -> io::Result<()> {
        self.replace_unsynced(&path, bytes)?;
        sync_dir(self.path(path).parent().unwrap_or(&self.0))
    }

    /// Like [`DataDir::replace`], but a power loss can bring the old content back until the file's
    /// directory is flushed.
    pub fn replace_unsynced(&self, path: impl AsRef<Path>, bytes: &[u8]) -> io::Result<()> {
        let path = self.path(path);
        let mut replacement = path.clone().into_os_string();
        replacement.push(REPLACEMENT_SUFFIX);
        let replacement = PathBuf::from(replacement);
        let write = || {
            write_file(&replacement, bytes)?.sync_all()?;
            rename(&replacement, &path)
        };
        if let Err(error) = write() {
            // On a full disk, the temporary file would hold space that other writes need.
            let _ = remove_file(&replacement);
            return Err(error);
        }
        Ok(())
    }

    /// Like [`DataDir::replace`], but also works on a volume without free inodes if the file's
    /// directory has a file named `spare`. That file then gets the bytes, and the two swap their
    /// names. Only one thread at a time may use a spare.
    pub fn replace_with_spare(
        &self,
        path: impl AsRef<Path>,
        bytes: &[u8],
        spare: &str,
    ) -> io::Result<()> {
        use io::ErrorKind::{QuotaExceeded, StorageFull};
        let error = match self.replace(&path, bytes) {
            Err(error) if matches!(error.kind(), QuotaExceeded | StorageFull) => error,
            result => return result,
        };
        let path = self.path(path);
        let dir = path.parent().unwrap_or(&self.0);
        let spare = path.with_file_name(spare);
        // Until an earlier swap is durable, a crash could give the spare its old name back.
        sync_dir(dir)?;
        let swap = || {
            let file = File::open_buffered(&spare, FileOpenMode::Write)?;
            file.write_at(0, bytes)?;
            file.set_size(bytes.len() as u64)?;
            file.sync_all()?;
            exchange(&spare, &path)
        };
        swap().map_err(|_| error)?;
        sync_dir(dir)
    }

    /// Sets a file's modification time, in milliseconds since 1970.
    pub fn set_modified(&self, path: impl AsRef<Path>, modified_ms: i64) -> io::Result<()> {
        simulated!(Ok(()));
        let since_1970 = std::time::Duration::from_millis(modified_ms.max(0) as u64);
        fs::File::open(self.path(path))?.set_modified(std::time::UNIX_EPOCH + since_1970)
    }

    /// Cuts or extends a file.
    pub fn truncate(&self, path: impl AsRef<Path>, bytes: u64) -> io::Result<()> {
        File::open_buffered(&self.path(path), FileOpenMode::Write)?.set_size(bytes)
    }

    /// Flushes a file's bytes.
    pub fn sync_file(&self, path: impl AsRef<Path>) -> io::Result<()> {
        File::open_buffered(&self.path(path), FileOpenMode::Read)?.sync_data()
    }

    /// [`File::write_back`] for a whole file. This shortens the next flush.
    pub fn write_back(&self, path: impl AsRef<Path>) -> io::Result<()> {
        let file = File::open_buffered(&self.path(path), FileOpenMode::Write)?;
        file.write_back(0..file.size()?)
    }

    /// Flushes a directory: the names in it.
    pub fn sync_dir(&self, dir: impl AsRef<Path>) -> io::Result<()> {
        sync_dir(&self.path(dir))
    }

    /// Removes a file.
    pub fn remove(&self, path: impl AsRef<Path>) -> io::Result<()> {
        remove_file(&self.path(path))
    }

    /// Takes one step towards removing a file, and returns whether the file is gone. A large file
    /// is truncated by 4 MiB per step, because other writes stall while a file system discards
    /// freed blocks. A file with another hard link, such as a backup, is never truncated.
    pub fn remove_gradually(&self, path: impl AsRef<Path>) -> io::Result<bool> {
        simulated!(self.remove(path).map(|()| true));
        let file = fs::symlink_metadata(self.path(&path))?;
        // A cut within a page would zero its end, which a socket may still be sending.
        let rest = file.len().saturating_sub(1) / REMOVAL_STEP_BYTES * REMOVAL_STEP_BYTES;
        if rest > 0 && file.is_file() && file.nlink() == 1 && self.truncate(&path, rest).is_ok() {
            return Ok(false);
        }
        self.remove(path).map(|()| true)
    }

    /// Removes a directory and all in it.
    pub fn remove_dir_all(&self, dir: impl AsRef<Path>) -> io::Result<()> {
        let path = self.path(dir);
        assert!(path != self.0, "the data directory itself is never removed");
        simulated!(sim::disk::at(&path, |disk| disk.remove_dir_all(&path)));
        fs::remove_dir_all(path)
    }

    /// Gives a file or directory another name.
    pub fn rename(&self, from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
        rename(&self.path(from), &self.path(to))
    }

    /// Makes a directory, with its parents; one that is there is left as it is.
    pub fn create_dir(&self, dir: impl AsRef<Path>) -> io::Result<()> {
        create_dir_all(&self.path(dir))
    }

    /// Opens a file for direct I/O; see [`File::open_direct`].
    pub fn open_direct(&self, path: impl AsRef<Path>, mode: FileOpenMode) -> io::Result<File> {
        File::open_direct(&self.path(path), mode)
    }

    /// Whether a file is open for direct writes. That lasts until its last write has landed, even
    /// if the writer has died before, because each operation in flight keeps the open file and its
    /// `flock` alive.
    pub fn has_direct_writer(&self, path: impl AsRef<Path>) -> bool {
        simulated!(false);
        let try_lock = |file| rustix::fs::flock(file, FlockOperation::NonBlockingLockExclusive);
        let file = self.open_buffered(path, FileOpenMode::Write);
        file.is_ok_and(|file| try_lock(file) == Err(rustix::io::Errno::WOULDBLOCK))
    }

    /// Opens a file for I/O through the page cache.
    pub fn open_buffered(&self, path: impl AsRef<Path>, mode: FileOpenMode) -> io::Result<File> {
        File::open_buffered(&self.path(path), mode)
    }

    /// Locks a file against other processes, creating it if it is missing. Returns `None` if
    /// another process holds the lock. This is the kind of lock that Java's `FileChannel.lock`
    /// takes. It belongs to the process, so closing the file anywhere in this process releases it.
    pub fn lock(&self, path: impl AsRef<Path>) -> io::Result<Option<FileLock>> {
        let file = self.open_buffered(path, FileOpenMode::Create)?;
        // A simulated machine has one process.
        simulated!(Ok(Some(FileLock { _file: file })));
        match rustix::fs::fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Some(FileLock { _file: file })),
            Err(rustix::io::Errno::ACCESS | rustix::io::Errno::AGAIN) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

fn write_file(path: &Path, bytes: &[u8]) -> io::Result<File> {
    let file = File::open_buffered(path, FileOpenMode::Create)?;
    if file.size()? > 0 {
        file.set_size(0)?;
    }
    file.write_at(0, bytes)?;
    Ok(file)
}

fn sync_dir(path: &Path) -> io::Result<()> {
    simulated!(sim::disk::at(path, |disk| disk.sync_dir(path)));
    fs::File::open(path)?.sync_all()
}

fn create_dir_all(path: &Path) -> io::Result<()> {
    simulated!(sim::disk::at(path, |disk| disk.create_dir_all(path)));
    fs::create_dir_all(path)
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    simulated!(sim::disk::at(from, |disk| disk.rename(from, to)));
    fs::rename(from, to)
}

fn exchange(one: &Path, other: &Path) -> io::Result<()> {
    simulated!(sim::disk::at(one, |disk| disk.exchange(one, other)));
    Ok(rustix::fs::renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE)?)
}

fn remove_file(path: &Path) -> io::Result<()> {
    simulated!(sim::disk::at(path, |disk| disk.remove_file(path)));
    fs::remove_file(path)
}

#[cfg(test)]
mod tests {
    use rustix::fs::{Mode, OFlags};

    use super::*;

    #[test]
    fn a_volume_is_not_trusted_after_a_failed_flush() {
        let path = env!("CARGO_MANIFEST_DIR");
        let mut volume = DataDir(path.into()).volume().expect("a volume");
        let unflushable = rustix::fs::open(path, OFlags::PATH, Mode::empty()).expect("opened");
        let sound = volume.dir.replace(unflushable.into());
        assert!(volume.sync().is_err());

        volume.dir = sound;
        assert!(!volume.is_sync_reliable());
        assert!(volume.sync().is_err(), "the failure is remembered");
    }
}
