//! The simulated disk's queue. It checks each op of a running log against the rules in `ops.rs`,
//! and completes the ops in an order that the seed decides.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use ringlog_simulation::SECTOR_BYTES;

use super::disk::{Fault, SimDisk};
use super::memory::SimWrite;
use crate::ops::{
    BLOCK_BYTES, DiskError, DiskErrorKind, DiskOp, DiskOpCompletion, DiskOpKind, FileId, FileStep,
    deleted_name,
};

/// A file the log has opened.
#[derive(Debug)]
struct OpenFile {
    node: usize,
    /// The size that `Create`, `Allocate` and `Truncate` have set.
    size: u64,
    /// The blocks below this byte position have been written before.
    written: u64,
    /// The blocks that were submitted to the page cache, and to no write-back or flush since.
    dirty: BTreeSet<u64>,
}

#[derive(Debug)]
struct Queued {
    op: DiskOp<SimWrite>,
    /// For a flush, the number of unsynced changes at its submission. It must cover these.
    covers: usize,
}

/// The pending ops and open files of one running log.
#[derive(Debug, Default)]
pub(super) struct Queue {
    dir: PathBuf,
    waiting: Vec<Queued>,
    open: BTreeMap<FileId, OpenFile>,
    closed: BTreeSet<FileId>,
    /// Files whose handles the log has given up for now.
    released: BTreeMap<FileId, OpenFile>,
    ids: BTreeSet<u64>,
    broken: Option<String>,
}

impl SimDisk {
    /// Attaches the disk to a log in `dir`. The paths in later ops are relative to `dir`.
    pub fn attach(&mut self, dir: &Path) {
        assert!(self.queue.waiting.is_empty(), "the log before was closed or has crashed");
        self.queue = Queue { dir: dir.to_owned(), ..Queue::default() };
    }

    /// The log has given up its handle of `file`.
    pub fn release(&mut self, file: FileId) {
        let open = self.queue.open.remove(&file).expect("only an open file is released");
        self.queue.released.insert(file, open);
    }

    /// The number of ops that were submitted and have not completed.
    pub fn in_flight(&self) -> usize {
        self.queue.waiting.len()
    }

    /// The first rule of `ops.rs` that the log broke, if any.
    pub fn broken_rule(&self) -> Option<&str> {
        self.queue.broken.as_deref()
    }

    /// Returns a short description of an op.
    pub fn describe(op: &DiskOp<SimWrite>) -> String {
        describe(&op.kind)
    }

    /// Checks an op against the rules and queues it.
    pub fn submit(&mut self, op: DiskOp<SimWrite>) {
        if let Err(rule) = self.queue.check(&op)
            && self.queue.broken.is_none()
        {
            self.queue.broken = Some(format!("op {} {:?}: {rule}", op.id, describe(&op.kind)));
        }
        let covers = self
            .queue
            .open
            .get(&op.file)
            .map_or(0, |f| self.volume.files[f.node].unflushed_count());
        self.queue.waiting.push(Queued { op, covers });
    }

    /// Completes a randomly chosen op. Returns `None` if there is none or the machine has stopped.
    pub fn step(&mut self) -> Option<DiskOpCompletion> {
        if self.stopped || self.queue.waiting.is_empty() {
            return None;
        }
        let fault = self.op_fault();
        if self.stopped {
            return None;
        }
        let at = self.random.index(self.queue.waiting.len());
        let Queued { op, covers } = self.queue.waiting.swap_remove(at);
        let id = op.id;
        let result = match fault {
            Some(Fault::Fail(kind)) => {
                self.fail(op);
                Err(DiskError::new(kind))
            }
            _ => self.perform(op, covers),
        };
        Some(DiskOpCompletion { id, result })
    }

    /// Simulates the end of the process. Each op in flight is skipped, partly done or completed.
    pub(super) fn abandon(&mut self) {
        while !self.queue.waiting.is_empty() {
            let at = self.random.index(self.queue.waiting.len());
            let Queued { op, covers } = self.queue.waiting.swap_remove(at);
            match self.random.below(3) {
                0 => {}
                1 => self.partly(op),
                _ => drop(self.perform(op, covers)),
            }
        }
        self.queue.open.clear();
    }

    fn perform(&mut self, op: DiskOp<SimWrite>, covers: usize) -> Result<(), DiskError> {
        let node = self.queue.open.get(&op.file).map(|file| file.node);
        let node = node.ok_or(DiskError::new(DiskErrorKind::NotFound));
        match op.kind {
            DiskOpKind::Create { path, size, durable, ordered } => {
                if ordered {
                    self.sync_names(&self.queue.dir.clone());
                }
                self.perform_create(op.file, &path, size)?;
                if durable {
                    self.sync_names(&self.queue.dir.clone());
                }
            }
            DiskOpKind::Allocate { to, .. } => {
                let node = node?;
                let size = self.volume.files[node].size().max(to as usize);
                self.resize(node, size);
                self.queue.set_size(op.file, to);
            }
            DiskOpKind::Write { at, data: bytes } => {
                self.volume.files[node?].write(at as usize, &bytes);
            }
            DiskOpKind::BufferedWrite { at, parts, .. } => {
                self.volume.files[node?].write(at as usize, &parts.concat());
            }
            // The bytes are no more durable in the device's cache than in the kernel's.
            DiskOpKind::WriteBack { .. } => _ = node?,
            DiskOpKind::Sync { entry } => {
                let node = node?;
                if entry {
                    self.sync_names(&self.queue.dir.clone());
                }
                let unsynced = self.volume.files[node].unflushed_count();
                // The flush may or may not cover writes that completed while it was in flight.
                let extra = self.random.index(unsynced.saturating_sub(covers) + 1);
                self.volume.files[node].flush_first((covers + extra).min(unsynced));
                self.shrink_covers(op.file, covers + extra);
            }
            DiskOpKind::Truncate { size } => {
                self.resize(node?, size as usize);
                self.queue.set_size(op.file, size);
            }
            DiskOpKind::Close => {
                self.queue.open.remove(&op.file);
                self.queue.closed.insert(op.file);
            }
            DiskOpKind::Files(steps) => steps.iter().try_for_each(|it| self.perform_step(it))?,
        }
        Ok(())
    }

    fn perform_step(&mut self, step: &FileStep) -> Result<(), DiskError> {
        let dir = self.queue.dir.clone();
        match step {
            FileStep::Replace(path, bytes) => self.put(&dir.join(path), bytes)?,
            FileStep::Remove(path) => _ = self.unlink(&dir.join(path)),
            FileStep::MarkDeleted(path) => {
                _ = self.move_file(&dir.join(path), &deleted_name(&dir.join(path)));
            }
            FileStep::SyncDir => self.sync_names(&dir),
        }
        Ok(())
    }

    fn perform_create(&mut self, file: FileId, path: &Path, size: u64) -> Result<(), DiskError> {
        let path = self.queue.dir.join(path);
        let node = self.create(&path)?;
        // Recovery may have left preallocated space, which was never written.
        let last = self.volume.files[node].bytes().iter().rposition(|byte| *byte != 0);
        let written = last.map_or(0, |at| at as u64 + 1).next_multiple_of(BLOCK_BYTES);
        let written = self.queue.released.remove(&file).map_or(written, |file| file.written);
        let size = size.max(self.volume.files[node].size() as u64);
        self.resize(node, size as usize);
        self.queue.open.insert(file, OpenFile { node, size, written, dirty: BTreeSet::new() });
        Ok(())
    }

    /// Lowers the number of changes that other in-flight flushes of `file` have to cover.
    fn shrink_covers(&mut self, file: FileId, by: usize) {
        for queued in self.queue.waiting.iter_mut().filter(|queued| queued.op.file == file) {
            queued.covers = queued.covers.saturating_sub(by);
        }
    }

    fn fail(&mut self, op: DiskOp<SimWrite>) {
        match (&op.kind, self.queue.open.get(&op.file)) {
            (DiskOpKind::Sync { .. } | DiskOpKind::WriteBack { .. }, Some(file)) => {
                self.fail_flush(file.node);
                self.shrink_covers(op.file, usize::MAX);
            }
            _ => self.partly(op),
        }
    }

    /// Performs a random part of an op.
    fn partly(&mut self, op: DiskOp<SimWrite>) {
        let node = self.queue.open.get(&op.file).map(|file| file.node);
        match op.kind {
            DiskOpKind::Create { path, size, ordered, .. } => {
                if ordered {
                    self.sync_names(&self.queue.dir.clone());
                }
                let path = self.queue.dir.join(path);
                if let Ok(node) = self.create(&path) {
                    let before = self.volume.files[node].size();
                    let size = before.max(self.random.index(size as usize + 1));
                    self.resize(node, size);
                }
            }
            DiskOpKind::Allocate { from, to } => {
                if let Some(node) = node {
                    let size = self.volume.files[node].size();
                    let part = self.random.range(from..to + 1) as usize;
                    self.resize(node, size.max(part));
                }
            }
            DiskOpKind::Write { at, data: bytes } => {
                // A random run of the write's sectors is stored.
                let sectors: Vec<_> = bytes.chunks(SECTOR_BYTES).collect();
                let first =
                    if self.random.chance(1, 2) { 0 } else { self.random.index(sectors.len()) };
                let end = sectors.len().min(first + 1 + self.random.index(sectors.len()));
                if let Some(node) = node {
                    let at = at as usize + first * SECTOR_BYTES;
                    self.volume.files[node].write(at, &sectors[first..end].concat());
                }
            }
            DiskOpKind::BufferedWrite { at, parts, .. } => {
                let bytes = parts.concat();
                let mut count = self.random.index(bytes.len() + 1);
                // The kernel copies whole pages, so no page has both new bytes and those of a
                // recycled block. Such a page could join a new base offset to an old batch, whose
                // CRC does not cover the offset. Zeros cannot look like a batch, so a disk without
                // recycled blocks may cut the write at any byte.
                if self.stale {
                    count -= count % BLOCK_BYTES as usize;
                }
                if let Some(node) = node {
                    self.volume.files[node].write(at as usize, &bytes[..count]);
                }
            }
            DiskOpKind::Files(steps) => {
                let (done, rest) = steps.split_at(self.random.index(steps.len() + 1));
                for step in done {
                    _ = self.perform_step(step);
                }
                if let Some(FileStep::Replace(path, bytes)) = rest.first() {
                    self.put_partly(&self.queue.dir.join(path), bytes);
                }
            }
            DiskOpKind::Sync { .. } => {
                if let Some(node) = node {
                    let unsynced = self.volume.files[node].unflushed_count();
                    let part = self.random.index(unsynced + 1);
                    self.volume.files[node].flush_first(part);
                }
            }
            DiskOpKind::WriteBack { .. } | DiskOpKind::Truncate { .. } | DiskOpKind::Close => {}
        }
    }
}

impl Queue {
    fn set_size(&mut self, file: FileId, size: u64) {
        if let Some(file) = self.open.get_mut(&file) {
            file.size = size;
            file.written = file.written.min(size);
        }
    }

    /// Checks an op against the rules of `ops.rs`.
    fn check(&mut self, op: &DiskOp<SimWrite>) -> Result<(), &'static str> {
        if !self.ids.insert(op.id) {
            return Err("its id was used before");
        }
        let in_flight = |kind: fn(&DiskOpKind<SimWrite>) -> bool| {
            self.waiting.iter().any(|w| w.op.file == op.file && kind(&w.op.kind))
        };
        match &op.kind {
            kind if kind.deletes_segments() && self.open.contains_key(&op.file) => {
                return Err("a segment that is open is removed");
            }
            DiskOpKind::Files(_) => return Ok(()),
            DiskOpKind::Create { .. } => {
                if self.open.contains_key(&op.file) || self.closed.contains(&op.file) {
                    return Err("the file was opened before");
                }
                return Ok(());
            }
            DiskOpKind::Truncate { .. } if in_flight(is_write) => {
                return Err("a cut while a write is in flight");
            }
            DiskOpKind::BufferedWrite { .. } if in_flight(has_bytes) => {
                return Err("a buffered write beside another write");
            }
            DiskOpKind::Write { .. } if in_flight(uses_page_cache) => {
                return Err("a direct write beside the page cache");
            }
            DiskOpKind::Sync { .. }
                if in_flight(|it| matches!(it, DiskOpKind::WriteBack { .. })) =>
            {
                return Err("a flush beside a write-back");
            }
            DiskOpKind::WriteBack { .. }
                if in_flight(|it| matches!(it, DiskOpKind::Sync { .. })) =>
            {
                return Err("a write-back beside a flush");
            }
            DiskOpKind::Close if in_flight(|kind| !matches!(kind, DiskOpKind::Files(_))) => {
                return Err("closed while an op is in flight");
            }
            _ => {}
        }
        let buffered_from = self.waiting.iter().find_map(|it| match it.op.kind {
            DiskOpKind::BufferedWrite { at, .. } if it.op.file == op.file => Some(at),
            _ => None,
        });
        if in_flight(|kind| matches!(kind, DiskOpKind::Close | DiskOpKind::Truncate { .. })) {
            return Err("the file is being closed or cut");
        }
        let Some(file) = self.open.get_mut(&op.file) else {
            return Err("the file is not open");
        };
        // An op need not cover the blocks of a buffered write that is still in flight.
        let is_pending = |block: &u64| buffered_from.is_some_and(|at| block * BLOCK_BYTES >= at);
        let (at, bytes) = match &op.kind {
            DiskOpKind::Write { .. } if !file.dirty.is_empty() => {
                return Err("a direct write to a file with dirty pages");
            }
            DiskOpKind::Write { at, data } => (at, data.len()),
            DiskOpKind::BufferedWrite { at, parts, .. } => (at, parts.iter().map(Vec::len).sum()),
            DiskOpKind::WriteBack { range } => {
                file.dirty.retain(|it| !range.contains(&(it * BLOCK_BYTES)) || is_pending(it));
                return Ok(());
            }
            DiskOpKind::Sync { .. } => {
                file.dirty.retain(is_pending);
                return Ok(());
            }
            _ => return Ok(()),
        };
        let end = at + bytes as u64;
        if !at.is_multiple_of(BLOCK_BYTES) || !end.is_multiple_of(BLOCK_BYTES) || *at >= end {
            return Err("a write is in whole blocks");
        }
        if end > file.size {
            return Err("a write past the allocated size");
        }
        if uses_page_cache(&op.kind) {
            file.dirty.extend(at / BLOCK_BYTES..end / BLOCK_BYTES);
        } else if *at < file.written && bytes as u64 != BLOCK_BYTES {
            return Err("a rewrite is an op of its own, one block long");
        }
        file.written = file.written.max(end);
        let overlaps = self.waiting.iter().any(|w| match &w.op.kind {
            DiskOpKind::Write { at: other, data } => {
                w.op.file == op.file && *other < end && *at < other + data.len() as u64
            }
            _ => false,
        });
        if overlaps { Err("two writes in flight over one block") } else { Ok(()) }
    }
}

fn is_write(kind: &DiskOpKind<SimWrite>) -> bool {
    has_bytes(kind) || matches!(kind, DiskOpKind::WriteBack { .. } | DiskOpKind::Allocate { .. })
}

fn has_bytes(kind: &DiskOpKind<SimWrite>) -> bool {
    matches!(kind, DiskOpKind::Write { .. } | DiskOpKind::BufferedWrite { .. })
}

fn uses_page_cache(kind: &DiskOpKind<SimWrite>) -> bool {
    matches!(kind, DiskOpKind::BufferedWrite { .. } | DiskOpKind::WriteBack { .. })
}

fn describe(kind: &DiskOpKind<SimWrite>) -> String {
    match kind {
        DiskOpKind::Write { at, data } => format!("Write {at}..{}", at + data.len() as u64),
        DiskOpKind::BufferedWrite { at, parts, .. } => {
            format!("BufferedWrite {at}..{}", at + parts.concat().len() as u64)
        }
        DiskOpKind::Files(steps) => {
            let describe_step = |step: &FileStep| match step {
                FileStep::Replace(path, _) => format!("Replace({path:?})"),
                other => format!("{other:?}"),
            };
            Vec::from_iter(steps.iter().map(describe_step)).join(", ")
        }
        other => format!("{other:?}"),
    }
}
