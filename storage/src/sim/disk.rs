//! A simulated [`Volume`] behind the blocking `Disk` trait, with faults at chosen operations.

use std::path::{Path, PathBuf};

use ringlog_simulation::{Inode, NameOrder, Volume};

use super::Random;
use crate::ops::{DirEntry, Disk, DiskError, DiskErrorKind};

/// Where a fault strikes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultPoint {
    /// The i-th op of a running log, counted from 0 as they complete.
    Op(u64),
    /// The i-th call of the blocking `Disk` trait, counted from 0.
    Call(u64),
}

/// The effect of an injected fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The operation fails after doing part of its work. Later operations succeed again.
    Fail(DiskErrorKind),
    /// The machine stops: nothing is done from here on until [`SimDisk::crash`].
    Stop,
}

/// How the machine, or the process, ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// The process dies. Completed operations survive, and so may any part of those in flight.
    Process,
    /// The power fails. Synced data survives, and so may any part of the unsynced data.
    Power,
}

/// A simulated disk that tracks which data is durable. See [`super`].
#[derive(Debug)]
pub struct SimDisk {
    pub(super) volume: Volume,
    pub(super) random: Random,
    pub(super) queue: super::queue::Queue,
    pub(super) stale: bool,
    pub(super) stopped: bool,
    faults: Vec<(FaultPoint, Fault)>,
    calls: u64,
    ops: u64,
    faults_struck: u64,
    lost_flush: bool,
    /// The modification time that is reported for every file, in milliseconds.
    pub modified_ms: i64,
}

impl SimDisk {
    /// Creates an empty disk. `seed` determines all of its random choices.
    pub fn new(seed: u64) -> Self {
        Self {
            volume: Volume::default(),
            random: Random::new(seed),
            queue: super::queue::Queue::default(),
            stale: false,
            stopped: false,
            faults: Vec::new(),
            calls: 0,
            ops: 0,
            faults_struck: 0,
            lost_flush: false,
            modified_ms: 0,
        }
    }

    /// Makes newly allocated space hold another log file's bytes instead of zeros, as recycled disk
    /// blocks would.
    pub fn fill_with_stale(&mut self, stale: bool) {
        self.stale = stale;
    }

    /// Simulates a crash. Afterwards no op is in flight, no file is open, and the disk works again.
    pub fn crash(&mut self, crash: Crash) {
        self.stopped = false;
        self.heal();
        self.abandon();
        if crash == Crash::Power {
            self.volume.lose_power(NameOrder::Any, &mut self.random);
        }
    }

    /// Adds a fault.
    pub fn inject(&mut self, point: FaultPoint, fault: Fault) {
        self.faults.push((point, fault));
    }

    /// Removes the injected faults that have not occurred yet.
    pub fn heal(&mut self) {
        self.faults.clear();
    }

    /// The number of calls of the blocking `Disk` trait so far.
    pub fn calls_count(&self) -> u64 {
        self.calls
    }

    /// Ops completed so far.
    pub fn ops_count(&self) -> u64 {
        self.ops
    }

    /// The number of injected faults that have occurred.
    pub fn faults_count(&self) -> u64 {
        self.faults_struck
    }

    /// Whether the machine has stopped: only [`SimDisk::crash`] brings it back.
    pub fn is_stopped(&self) -> bool {
        self.stopped
    }

    /// Whether a flush has failed since the previous call. If so, unflushed writes may be lost.
    pub fn take_lost_flush(&mut self) -> bool {
        std::mem::take(&mut self.lost_flush)
    }

    /// The names and sizes of all files, for inspection by tests.
    pub fn files(&self) -> Vec<(PathBuf, u64)> {
        let files = self.files_below(Path::new(""), 0).into_iter();
        files.map(|(path, node)| (path, self.volume.files[node].size() as u64)).collect()
    }

    fn files_below(&self, path: &Path, dir: usize) -> Vec<(PathBuf, usize)> {
        let below = |(name, inode): (&String, &Inode)| match *inode {
            Inode::File(node) => vec![(path.join(name), node)],
            Inode::Dir(inner) => self.files_below(&path.join(name), inner),
        };
        self.volume.dirs[dir].visible.iter().flat_map(below).collect()
    }

    /// A file's content, for inspection by tests.
    pub fn content(&self, path: &Path) -> Option<&[u8]> {
        self.node(path).ok().map(|node| self.volume.files[node].bytes())
    }

    pub(super) fn op_fault(&mut self) -> Option<Fault> {
        let at = FaultPoint::Op(self.ops);
        self.ops += 1;
        self.strike(at)
    }

    /// Counts a blocking call. Fails if a fault is injected at it or the machine has stopped.
    fn call(&mut self) -> Result<(), DiskError> {
        let at = FaultPoint::Call(self.calls);
        self.calls += 1;
        match self.strike(at) {
            Some(Fault::Fail(kind)) => Err(DiskError::new(kind)),
            Some(Fault::Stop) => Err(DiskError::new(DiskErrorKind::Io)),
            None if self.stopped => Err(DiskError::new(DiskErrorKind::Io)),
            None => Ok(()),
        }
    }

    fn strike(&mut self, at: FaultPoint) -> Option<Fault> {
        let index = self.faults.iter().position(|&(point, _)| point == at)?;
        let (_, fault) = self.faults.swap_remove(index);
        self.faults_struck += 1;
        self.stopped |= fault == Fault::Stop;
        Some(fault)
    }

    pub(super) fn node(&self, path: &Path) -> Result<usize, DiskError> {
        match self.volume.find(path) {
            Ok(Inode::File(node)) => Ok(node),
            other => Err(not_found(other)),
        }
    }

    fn locate<'a>(&self, path: &'a Path) -> Result<(usize, &'a str), DiskError> {
        self.volume.locate(path).map_err(not_found)
    }

    /// Returns the file at `path`, and creates it if it does not exist.
    pub(super) fn create(&mut self, path: &Path) -> Result<usize, DiskError> {
        let (dir, name) = self.locate(path)?;
        Ok(self.node(path).unwrap_or_else(|_| self.volume.add_file(dir, name)))
    }

    pub(super) fn move_file(&mut self, from: &Path, to: &Path) -> Result<(), DiskError> {
        self.node(from)?;
        let (source, old) = self.locate(from)?;
        let (target, new) = self.locate(to)?;
        self.volume.rename(source, old, target, new);
        Ok(())
    }

    pub(super) fn unlink(&mut self, path: &Path) -> Result<(), DiskError> {
        self.node(path)?;
        let (dir, name) = self.locate(path)?;
        self.volume.dirs[dir].change(&[(name, None)]);
        Ok(())
    }

    pub(super) fn resize(&mut self, node: usize, size: usize) {
        let from = self.volume.files[node].size();
        self.volume.files[node].resize(size);
        if self.stale
            && size > from
            && let Some(donor) = self.other_log(node)
        {
            let mut stale = vec![0; size - from];
            let count = self.volume.files[donor].read(from, &mut stale);
            self.volume.files[node].write(from, &stale[..count]);
        }
    }

    /// If `node` is a log file, picks another one.
    fn other_log(&mut self, node: usize) -> Option<usize> {
        let mut logs = self.files_below(Path::new(""), 0);
        logs.retain(|(path, _)| path.extension().is_some_and(|suffix| suffix == "log"));
        logs.remove(logs.iter().position(|(_, it)| *it == node)?);
        (!logs.is_empty()).then(|| self.random.pick(&logs).1)
    }

    /// Some changes reach the disk. The others are lost without any later flush reporting it, and
    /// the next read shows that, as with direct I/O.
    pub(super) fn fail_flush(&mut self, node: usize) {
        self.volume.files[node].lose_unflushed(50, &mut self.random);
        self.lost_flush = true;
    }

    /// Replaces a file atomically. Its new name is not durable yet.
    pub(super) fn put(&mut self, path: &Path, bytes: &[u8]) -> Result<(), DiskError> {
        let (dir, name) = self.locate(path)?;
        let node = self.volume.add_file(dir, name);
        self.volume.files[node].write(0, bytes);
        self.volume.files[node].flush();
        Ok(())
    }

    /// Simulates a file replacement that is interrupted while writing the temporary file.
    pub(super) fn put_partly(&mut self, path: &Path, bytes: &[u8]) {
        if let Ok(node) = self.create(&path.with_added_extension("tmp")) {
            let part = self.random.index(bytes.len() + 1);
            self.volume.files[node].write(0, &bytes[..part]);
        }
    }

    pub(super) fn sync_names(&mut self, dir: &Path) {
        if let Ok(dir) = self.volume.find_dir(dir) {
            self.volume.dirs[dir].flush();
        }
    }
}

fn not_found<E>(_: E) -> DiskError {
    DiskError::new(DiskErrorKind::NotFound)
}

impl Disk for SimDisk {
    fn list(&mut self, dir: &Path) -> Result<Vec<DirEntry>, DiskError> {
        self.call()?;
        let dir = self.volume.find_dir(dir).map_err(not_found)?;
        let entry = |(name, inode): (&String, &Inode)| {
            let (is_dir, size) = match *inode {
                Inode::File(node) => (false, self.volume.files[node].size() as u64),
                Inode::Dir(_) => (true, 0),
            };
            DirEntry { name: name.clone(), is_dir, size, modified_ms: self.modified_ms }
        };
        let mut out: Vec<_> = self.volume.dirs[dir].visible.iter().map(entry).collect();
        self.random.shuffle(&mut out);
        Ok(out)
    }

    fn size(&mut self, path: &Path) -> Result<u64, DiskError> {
        self.call()?;
        Ok(self.volume.files[self.node(path)?].size() as u64)
    }

    fn read_at(&mut self, path: &Path, at: u64, into: &mut [u8]) -> Result<usize, DiskError> {
        self.call()?;
        Ok(self.volume.files[self.node(path)?].read(at as usize, into))
    }

    fn write_at(&mut self, path: &Path, at: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.call()?;
        let node = self.create(path)?;
        self.volume.files[node].write(at as usize, bytes);
        Ok(())
    }

    fn sync(&mut self, path: &Path) -> Result<(), DiskError> {
        let node = self.node(path)?;
        if let Err(error) = self.call() {
            if !self.stopped {
                self.fail_flush(node);
            }
            return Err(error);
        }
        self.volume.files[node].flush();
        Ok(())
    }

    fn truncate(&mut self, path: &Path, size: u64) -> Result<(), DiskError> {
        self.call()?;
        let node = self.node(path)?;
        self.resize(node, size as usize);
        Ok(())
    }

    fn replace(&mut self, path: &Path, bytes: &[u8]) -> Result<(), DiskError> {
        if let Err(error) = self.call() {
            self.put_partly(path, bytes);
            return Err(error);
        }
        self.put(path, bytes)?;
        self.sync_names(path.parent().unwrap_or(Path::new("")));
        Ok(())
    }

    fn rename(&mut self, from: &Path, to: &Path) -> Result<(), DiskError> {
        self.call()?;
        self.move_file(from, to)
    }

    fn remove(&mut self, path: &Path) -> Result<(), DiskError> {
        self.call()?;
        self.unlink(path)
    }

    fn create_dir(&mut self, dir: &Path) -> Result<(), DiskError> {
        self.call()?;
        let (parent, name) = self.locate(dir)?;
        if self.volume.entry(parent, name).is_none() {
            self.volume.add_dir(parent, name);
        }
        Ok(())
    }

    fn sync_dir(&mut self, dir: &Path) -> Result<(), DiskError> {
        self.call()?;
        self.sync_names(dir);
        Ok(())
    }
}
