//! A machine's file systems: the system calls under [`crate::fs`], and their failures.
//!
//! Invariant: once a planned crash strikes at an operation, nothing changes the disk any more. The
//! process runs to the end of its current event, sees only errors, and is then removed.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use ringlog_simulation::{DirNode, FileNode, Inode, NameOrder, SECTOR_BYTES, Volume};

use super::{Crash, Micros, NOW, Random, Trace, current, error};
use crate::buf::BLOCK_BYTES;
use crate::fs::{DirEntry, FileOpenMode, VolumeSpace};

/// The size in bytes that the simulated volume reports.
const VOLUME_BYTES: u64 = 1 << 40;

/// With more dirty blocks than this in the page cache, writing into it is as slow as the device.
const DIRTY_BLOCKS_MAX: usize = (32 << 20) / BLOCK_BYTES;

/// A way in which operations fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFault {
    /// EIO from reading files and listing directories.
    Read,
    /// EIO from writes, which may be partly done, and from changes of size.
    Write,
    /// EIO from flushes and write-backs. A file loses some of its unflushed writes.
    Flush,
    /// EIO from creating, renaming and removing.
    Directory,
    /// ENOSPC from writing, allocating and creating.
    NoSpace,
    /// ENOSPC from creating files and directories only.
    NoInodes,
    /// EMFILE from opening files and directories, accepting and connecting.
    NoDescriptors,
}

/// The faults that keep a file or a directory from being created.
const CREATION_FAULTS: &[DiskFault] =
    &[DiskFault::Directory, DiskFault::NoSpace, DiskFault::NoInodes];

/// A file that a simulated process has opened.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OpenFile {
    /// The position of the file's disk among those of its machine.
    pub(super) disk: usize,
    index: usize,
    is_writable: bool,
    is_direct: bool,
}

/// The number of changes to a machine's disks that are left before a crash. At 0 it has happened.
pub(super) type PlannedCrash = Rc<Cell<Option<(u64, Crash)>>>;

pub(crate) struct Disk {
    /// The position among the disks of its machine.
    number: usize,
    /// The disk has all paths below this one, while it is mounted. Disk 0 has all other paths.
    pub(super) mount_point: PathBuf,
    pub(super) is_mounted: bool,
    volume: Volume,
    random: Random,
    pub(super) latency: Micros,
    /// A flush has failed while this process ran: flushing the volume reports that too.
    has_lost_writes: bool,
    /// The files that have lost writes in a flush of the volume. As on Linux, the next flush of
    /// such a file reports that again.
    unreported_losses: BTreeSet<usize>,
    /// The blocks that only the page cache has, by their file and their number.
    dirty: BTreeSet<(usize, u64)>,
    /// How many flushes of a file, a directory or the volume were asked for.
    pub(super) flushes: u64,
    /// Until then, no operation of a ring and no job of a helper ends.
    pub(super) stalled_until: Micros,
    /// Until then, even a write into the page cache blocks.
    pub(super) frozen_until: Micros,
    /// Until then, the device takes one write or flush at a time, and needs `service_time` for it.
    pub(super) slow_until: Micros,
    pub(super) service_time: Micros,
    /// When the slow device will have worked off its queue.
    busy_until: Micros,
    /// The current fault, the percentage of operations that it fails, and when it ends.
    pub(super) fault: Option<(DiskFault, u64, Micros)>,
    /// A limit on the total bytes of all files, and when the limit ends.
    capacity: Option<(u64, Micros)>,
    pub(super) errors: u64,
    pub(super) planned_crash: PlannedCrash,
    pub(super) trace: Trace,
}

/// Calls `act` with the disk of the executing machine that has `path`.
pub(crate) fn at<R>(path: &Path, act: impl FnOnce(&mut Disk) -> R) -> R {
    super::with(|world| {
        let mut disks = world.machine(current()).disks.iter_mut();
        let found = disks.rfind(|disk| disk.is_mounted && path.starts_with(&disk.mount_point));
        act(found.expect("every path is below the empty one"))
    })
}

/// Calls `act` with the disk of the executing machine that has `file`.
pub(crate) fn of<R>(file: OpenFile, act: impl FnOnce(&mut Disk) -> R) -> R {
    super::with(|world| act(&mut world.machine(current()).disks[file.disk]))
}

/// Writes on the calling thread. If that is a shard, a frozen disk blocks it.
pub(crate) fn write_blocking(file: OpenFile, at: u64, bytes: &[u8]) -> io::Result<()> {
    let until = of(file, |disk| disk.frozen_until);
    super::with(|world| world.block_turning_shard(until));
    of(file, |disk| disk.write(file, at, bytes))
}

/// The numbers of the blocks that a range of bytes touches.
fn blocks(range: Range<u64>) -> Range<u64> {
    range.start / BLOCK_BYTES as u64..range.end.div_ceil(BLOCK_BYTES as u64)
}

impl OpenFile {
    fn check_alignment(self, at: u64, bytes: usize) {
        let is_aligned = (at as usize | bytes).is_multiple_of(BLOCK_BYTES);
        assert!(is_aligned || !self.is_direct, "direct I/O is in whole blocks");
    }
}

impl Disk {
    pub(super) fn new(mut random: Random, number: usize, planned_crash: PlannedCrash) -> Disk {
        Disk {
            number,
            mount_point: PathBuf::new(),
            is_mounted: true,
            volume: Volume::default(),
            latency: random.pick(&[50, 1000, 10_000]),
            random,
            has_lost_writes: false,
            unreported_losses: BTreeSet::new(),
            dirty: BTreeSet::new(),
            flushes: 0,
            stalled_until: 0,
            frozen_until: 0,
            slow_until: 0,
            service_time: 0,
            busy_until: 0,
            fault: None,
            capacity: None,
            errors: 0,
            planned_crash,
            trace: Trace::default(),
        }
    }

    /// Returns the completion time of an operation that starts at `begin`.
    pub(super) fn completion_time(&mut self, begin: Micros) -> Micros {
        begin.max(self.stalled_until).max(self.busy_until) + self.random.latency(self.latency)
    }

    /// Adds a write or a flush to the device's queue, behind which all later operations wait.
    pub(super) fn occupy(&mut self) {
        self.busy_until = (self.busy_until.max(NOW.get()) + self.service_time).min(self.slow_until);
    }

    /// When a write into the page cache takes effect, and when it ends. Linux slows down only a
    /// thread that `writes_much`.
    pub(super) fn buffered_write_times(&mut self, writes_much: bool) -> (Micros, Micros) {
        let mut runs = NOW.get().max(self.frozen_until);
        if writes_much && self.dirty.len() > DIRTY_BLOCKS_MAX {
            self.occupy();
            runs = self.completion_time(runs);
        }
        runs += self.random.latency(50);
        (runs, runs + self.random.latency(50))
    }

    /// When a read from the page cache takes place, and when it ends. No fault delays it.
    pub(super) fn cached_read_times(&mut self) -> (u64, u64) {
        let runs = NOW.get() + self.random.latency(50);
        (runs, runs + self.random.latency(50))
    }

    /// Takes the blocks in a range of a file out of the dirty ones, and returns their number.
    fn clean(&mut self, file: OpenFile, range: Range<u64>) -> usize {
        let Range { start, end } = blocks(range);
        self.dirty.extract_if((file.index, start)..(file.index, end), |_| true).count()
    }

    pub(super) fn crashed(&self) -> Option<Crash> {
        self.planned_crash.get().filter(|(left, _)| *left == 0).map(|(_, how)| how)
    }

    pub(super) fn crash(&mut self, how: Crash) {
        self.planned_crash.set(None);
        self.has_lost_writes = false;
        self.unreported_losses.clear();
        if how == Crash::PowerLoss {
            self.dirty.clear();
            self.volume.lose_power(NameOrder::PerName, &mut self.random);
        }
    }

    /// Fails with the current fault's probability, if that fault is among `faults`.
    pub(super) fn inject(&mut self, faults: &[DiskFault]) -> io::Result<()> {
        let Some((fault, percent, until)) = self.fault else { return Ok(()) };
        if NOW.get() >= until || !faults.contains(&fault) || !self.random.percent(percent) {
            return Ok(());
        }
        tracing::trace!(?fault, "the operation fails");
        self.errors += 1;
        error(match fault {
            DiskFault::NoSpace | DiskFault::NoInodes => libc::ENOSPC,
            DiskFault::NoDescriptors => libc::EMFILE,
            _ => libc::EIO,
        })
    }

    /// Counts an operation that changes the disk. Fails once the planned crash has happened.
    fn count_change(&mut self) -> io::Result<()> {
        let Some((left, how)) = self.planned_crash.get() else { return Ok(()) };
        self.planned_crash.set(Some((left.saturating_sub(1), how)));
        if left <= 1 { error(libc::EIO) } else { Ok(()) }
    }

    fn begin_change(&mut self, faults: &[DiskFault]) -> io::Result<()> {
        self.count_change()?;
        self.inject(faults)
    }

    fn bytes_of(&self, inode: Inode) -> u64 {
        match inode {
            Inode::File(index) => self.volume.files[index].size() as u64,
            Inode::Dir(_) => BLOCK_BYTES as u64,
        }
    }

    pub(crate) fn space(&self) -> VolumeSpace {
        let is_full = matches!(self.fault, Some((DiskFault::NoSpace, _, end)) if NOW.get() < end);
        VolumeSpace { total: VOLUME_BYTES, usable: if is_full { 0 } else { self.free_bytes() } }
    }

    /// Limits the free space to `free` bytes until the time `until`. Holes count as used space.
    pub(super) fn fill(&mut self, free: u64, until: Micros) {
        self.capacity = Some((self.used_bytes(Inode::Dir(0)) + free, until));
    }

    fn used_bytes(&self, inode: Inode) -> u64 {
        match inode {
            Inode::File(_) => self.bytes_of(inode),
            Inode::Dir(dir) => {
                self.volume.dirs[dir].visible.values().map(|it| self.used_bytes(*it)).sum()
            }
        }
    }

    fn free_bytes(&self) -> u64 {
        match self.capacity.filter(|(_, until)| NOW.get() < *until) {
            Some((bytes, _)) => bytes.saturating_sub(self.used_bytes(Inode::Dir(0))),
            None => VOLUME_BYTES / 2,
        }
    }

    /// Fails unless the file can grow to `size`.
    fn check_capacity(&mut self, file: OpenFile, size: u64) -> io::Result<()> {
        if size <= self.size(file) + self.free_bytes() {
            return Ok(());
        }
        self.errors += 1;
        error(libc::ENOSPC)
    }

    pub(crate) fn size_at(&self, path: &Path) -> io::Result<u64> {
        self.volume.find(path).map(|inode| self.bytes_of(inode))
    }

    pub(crate) fn list(&mut self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.inject(&[DiskFault::NoDescriptors, DiskFault::Read])?;
        let entry = |(name, inode): (&String, &Inode)| DirEntry {
            name: name.clone(),
            is_dir: matches!(inode, Inode::Dir(_)),
            bytes: self.bytes_of(*inode),
            // This disk keeps no times: every file looks just written.
            modified_ms: super::EPOCH_MS + (NOW.get() / 1000) as i64,
        };
        Ok(self.volume.dirs[self.volume.find_dir(path)?].visible.iter().map(entry).collect())
    }

    pub(crate) fn create_dir_all(&mut self, path: &Path) -> io::Result<()> {
        tracing::trace!(?path, "create directory");
        let mut dir = 0;
        for name in Volume::names(path) {
            dir = match self.volume.entry(dir, name) {
                Some(Inode::Dir(inner)) => inner,
                Some(Inode::File(_)) => return error(libc::EEXIST),
                None => {
                    self.begin_change(CREATION_FAULTS)?;
                    self.volume.add_dir(dir, name)
                }
            };
        }
        Ok(())
    }

    pub(crate) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        tracing::trace!(?from, ?to, "rename");
        let inode = self.volume.find(from)?;
        let (source, old) = self.volume.locate(from)?;
        let (target, new) = self.volume.locate(to)?;
        match (inode, self.volume.entry(target, new)) {
            (Inode::File(_), Some(Inode::Dir(_))) => return error(libc::EISDIR),
            (Inode::Dir(_), Some(Inode::File(_))) => return error(libc::ENOTDIR),
            (_, Some(Inode::Dir(dir))) if !self.volume.dirs[dir].visible.is_empty() => {
                return error(libc::ENOTEMPTY);
            }
            _ => self.begin_change(&[DiskFault::Directory])?,
        }
        self.volume.rename(source, old, target, new);
        Ok(())
    }

    /// Swaps the names of two files in the same directory.
    pub(crate) fn exchange(&mut self, one: &Path, other: &Path) -> io::Result<()> {
        let (dir, first) = self.volume.locate(one)?;
        let (_, second) = self.volume.locate(other)?;
        let swapped =
            [(first, Some(self.volume.find(other)?)), (second, Some(self.volume.find(one)?))];
        self.begin_change(&[DiskFault::Directory])?;
        self.volume.dirs[dir].change(&swapped);
        Ok(())
    }

    pub(crate) fn remove_file(&mut self, path: &Path) -> io::Result<()> {
        match self.volume.find(path)? {
            Inode::File(_) => self.unlink(path),
            Inode::Dir(_) => error(libc::EISDIR),
        }
    }

    pub(crate) fn remove_dir_all(&mut self, path: &Path) -> io::Result<()> {
        for entry in self.list(path)? {
            let inner = path.join(entry.name);
            if entry.is_dir { self.remove_dir_all(&inner) } else { self.unlink(&inner) }?;
        }
        self.unlink(path)
    }

    fn unlink(&mut self, path: &Path) -> io::Result<()> {
        tracing::trace!(?path, "remove");
        let (dir, name) = self.volume.locate(path)?;
        self.begin_change(&[DiskFault::Directory])?;
        self.volume.dirs[dir].change(&[(name, None)]);
        Ok(())
    }

    pub(crate) fn sync_dir(&mut self, path: &Path) -> io::Result<()> {
        tracing::trace!(?path, "flush directory");
        self.flushes += 1;
        let dir = self.volume.find_dir(path)?;
        self.begin_change(&[DiskFault::NoDescriptors, DiskFault::Flush])?;
        self.volume.dirs[dir].flush();
        Ok(())
    }

    pub(crate) fn sync_volume(&mut self) -> io::Result<()> {
        tracing::trace!("flush the volume");
        self.flushes += 1;
        self.count_change()?;
        self.dirty.clear();
        if self.inject(&[DiskFault::Flush]).is_err() {
            for (index, file) in self.volume.files.iter_mut().enumerate() {
                let changes = file.unflushed_count();
                file.fail_flush(&mut self.random);
                if file.unflushed_count() < changes {
                    self.unreported_losses.insert(index);
                }
            }
            self.has_lost_writes = true;
        }
        self.volume.files.iter_mut().for_each(FileNode::flush);
        self.volume.dirs.iter_mut().for_each(DirNode::flush);
        if self.has_lost_writes { error(libc::EIO) } else { Ok(()) }
    }

    pub(crate) fn open(
        &mut self,
        path: &Path,
        mode: FileOpenMode,
        direct: bool,
    ) -> io::Result<OpenFile> {
        self.inject(&[DiskFault::NoDescriptors])?;
        let (dir, name) = self.volume.locate(path)?;
        let index = match (self.volume.entry(dir, name), mode) {
            (Some(_), FileOpenMode::CreateNew) => return error(libc::EEXIST),
            (Some(Inode::Dir(_)), _) => return error(libc::EISDIR),
            (Some(Inode::File(index)), _) => index,
            (None, FileOpenMode::Read | FileOpenMode::Write) => return error(libc::ENOENT),
            (None, FileOpenMode::Create | FileOpenMode::CreateNew) => {
                self.begin_change(CREATION_FAULTS)?;
                self.volume.add_file(dir, name)
            }
        };
        tracing::trace!(?path, ?mode, file = index, "open");
        let is_writable = mode != FileOpenMode::Read;
        Ok(OpenFile { disk: self.number, index, is_writable, is_direct: direct })
    }

    pub(crate) fn size(&self, file: OpenFile) -> u64 {
        self.volume.files[file.index].size() as u64
    }

    pub(crate) fn read(&mut self, file: OpenFile, at: u64, into: &mut [u8]) -> io::Result<usize> {
        file.check_alignment(at, into.len());
        self.inject(&[DiskFault::Read])?;
        Ok(self.volume.files[file.index].read(at as usize, into))
    }

    pub(crate) fn read_file(&mut self, path: &Path) -> io::Result<Vec<u8>> {
        let file = self.open(path, FileOpenMode::Read, false)?;
        let mut bytes = vec![0; self.size(file) as usize];
        self.read(file, 0, &mut bytes).map(|_| bytes)
    }

    pub(crate) fn write(&mut self, file: OpenFile, at: u64, bytes: &[u8]) -> io::Result<()> {
        tracing::trace!(file = file.index, at, bytes = bytes.len(), "write");
        assert!(file.is_writable, "a file is opened for writing before it is written");
        file.check_alignment(at, bytes.len());
        self.check_capacity(file, at + bytes.len() as u64)?;
        let range = at..at + bytes.len() as u64;
        if file.is_direct {
            assert_eq!(self.clean(file, range), 0, "direct I/O never meets a dirty page");
        } else {
            self.dirty.extend(blocks(range).map(|block| (file.index, block)));
        }
        let was_alive = self.crashed().is_none();
        let result = self.begin_change(&[DiskFault::Write, DiskFault::NoSpace]);
        self.trace.add_bytes(bytes);
        if result.is_ok() {
            self.volume.files[file.index].write(at as usize, bytes);
        } else if was_alive {
            self.write_part(file, at, bytes);
        }
        result
    }

    /// Simulates an interrupted write, which stores a random number of its leading sectors.
    pub(super) fn write_part(&mut self, file: OpenFile, at: u64, bytes: &[u8]) {
        let sectors = self.random.index(bytes.len().div_ceil(SECTOR_BYTES) + 1);
        let part = &bytes[..bytes.len().min(sectors * SECTOR_BYTES)];
        self.volume.files[file.index].write(at as usize, part);
    }

    pub(crate) fn set_size(&mut self, file: OpenFile, bytes: u64) -> io::Result<()> {
        tracing::trace!(file = file.index, bytes, "set size");
        self.begin_change(&[DiskFault::Write])?;
        self.volume.files[file.index].resize(bytes as usize);
        self.clean(file, bytes.next_multiple_of(BLOCK_BYTES as u64)..u64::MAX);
        Ok(())
    }

    pub(crate) fn allocate(&mut self, file: OpenFile, to: u64) -> io::Result<()> {
        self.inject(&[DiskFault::NoSpace])?;
        self.check_capacity(file, to)?;
        self.set_size(file, to.max(self.size(file)))
    }

    pub(crate) fn sync(&mut self, file: OpenFile) -> io::Result<()> {
        tracing::trace!(file = file.index, "flush");
        self.flushes += 1;
        self.send_to_device(file, 0..u64::MAX)?;
        self.volume.files[file.index].flush();
        if self.unreported_losses.remove(&file.index) { error(libc::EIO) } else { Ok(()) }
    }

    /// The bytes stay in the device's cache, where a power loss can still take them.
    pub(crate) fn write_back(&mut self, file: OpenFile, range: Range<u64>) -> io::Result<()> {
        tracing::trace!(file = file.index, ?range, "write back");
        self.send_to_device(file, range)?;
        if self.unreported_losses.remove(&file.index) { error(libc::EIO) } else { Ok(()) }
    }

    fn send_to_device(&mut self, file: OpenFile, range: Range<u64>) -> io::Result<()> {
        self.count_change()?;
        self.clean(file, range);
        self.inject(&[DiskFault::Flush]).inspect_err(|_| {
            self.volume.files[file.index].fail_flush(&mut self.random);
            self.has_lost_writes = true;
        })
    }

    pub(crate) fn drop_clean_pages(&mut self, file: OpenFile) -> io::Result<()> {
        self.volume.files[file.index].drop_clean_pages();
        Ok(())
    }
}
