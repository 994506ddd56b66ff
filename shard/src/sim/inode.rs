//! Files and directories, each with a visible state and a state that would survive a power loss.
//!
//! Invariant: the durable state with all unflushed changes applied in order is the visible state,
//! except after a failed flush: then the page cache still shows what the disk has lost.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::Random;
use crate::buf::BLOCK_BYTES;

/// The size in bytes of a sector, which a device writes atomically.
pub(super) const SECTOR_BYTES: usize = 512;

type Block = Rc<[u8; BLOCK_BYTES]>;

/// The bytes of a sparse file. Bytes beyond the file's size are zero.
#[derive(Clone, Default)]
struct Content {
    blocks: BTreeMap<usize, Block>,
    size: usize,
}

enum Change {
    /// A block is replaced, and the file is at least `end` bytes long.
    Write {
        index: usize,
        block: Block,
        end: usize,
    },
    Resize(usize),
}

impl Content {
    fn block(&self, index: usize) -> &[u8; BLOCK_BYTES] {
        self.blocks.get(&index).map_or(&[0; BLOCK_BYTES], |block| block)
    }

    fn apply(&mut self, change: &Change) {
        match *change {
            Change::Write { index, ref block, end } => {
                self.blocks.insert(index, block.clone());
                self.size = self.size.max(end);
            }
            Change::Resize(size) => {
                self.blocks.split_off(&size.div_ceil(BLOCK_BYTES));
                if let Some(last) = self.blocks.get_mut(&(size / BLOCK_BYTES)) {
                    Rc::make_mut(last)[size % BLOCK_BYTES..].fill(0);
                }
                self.size = size;
            }
        }
    }
}

#[derive(Default)]
pub(super) struct FileNode {
    visible: Content,
    durable: Content,
    unflushed: Vec<Change>,
}

impl FileNode {
    pub(super) fn size(&self) -> usize {
        self.visible.size
    }

    pub(super) fn read(&self, at: usize, into: &mut [u8]) -> usize {
        let (wanted, mut done) = (into.len().min(self.size().saturating_sub(at)), 0);
        while done < wanted {
            let from = &self.visible.block((at + done) / BLOCK_BYTES)[(at + done) % BLOCK_BYTES..];
            let count = from.len().min(wanted - done);
            into[done..done + count].copy_from_slice(&from[..count]);
            done += count;
        }
        wanted
    }

    pub(super) fn write(&mut self, mut at: usize, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let (index, within) = (at / BLOCK_BYTES, at % BLOCK_BYTES);
            let count = bytes.len().min(BLOCK_BYTES - within);
            let mut block = Rc::new(*self.visible.block(index));
            Rc::make_mut(&mut block)[within..within + count].copy_from_slice(&bytes[..count]);
            (at, bytes) = (at + count, &bytes[count..]);
            let end = self.size().clamp(at, (index + 1) * BLOCK_BYTES);
            self.change(Change::Write { index, block, end });
        }
    }

    pub(super) fn resize(&mut self, size: usize) {
        self.change(Change::Resize(size));
    }

    fn change(&mut self, change: Change) {
        self.visible.apply(&change);
        self.unflushed.push(change);
    }

    pub(super) fn flush(&mut self) {
        self.unflushed.drain(..).for_each(|change| self.durable.apply(&change));
    }

    /// As on Linux, pages that could not be written back count as clean: no later flush writes
    /// them, and they are read from the cache until it is dropped.
    pub(super) fn fail_flush(&mut self, random: &mut Random) {
        self.unflushed.retain(|change| matches!(change, Change::Resize(_)) || random.percent(50));
    }

    pub(super) fn drop_clean_pages(&mut self) {
        let size = self.size();
        self.visible = self.durable.clone();
        self.unflushed.iter().for_each(|change| self.visible.apply(change));
        if self.size() != size {
            self.resize(size);
        }
    }

    /// Each unflushed change is kept, lost, or torn between sectors.
    pub(super) fn lose_power(&mut self, random: &mut Random) {
        let kept_percent = random.pick(&[0, 50, 90, 100]);
        for mut change in self.unflushed.drain(..) {
            if !random.percent(kept_percent) {
                let Change::Write { index, block, .. } = &mut change else { continue };
                if random.percent(70) {
                    continue;
                }
                let old = self.durable.block(*index).chunks(SECTOR_BYTES);
                for (new, old) in Rc::make_mut(block).chunks_mut(SECTOR_BYTES).zip(old) {
                    if random.percent(50) {
                        new.copy_from_slice(old);
                    }
                }
            }
            self.durable.apply(&change);
        }
        self.visible = self.durable.clone();
    }
}

/// The target of a directory entry: an index into a disk's files or directories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Inode {
    File(usize),
    Dir(usize),
}

/// An atomic change of directory entries. A rename changes two entries, other operations one.
type NameChange = Vec<(String, Option<Inode>)>;

/// A directory. As in POSIX, its entries become durable only when the directory itself is flushed.
#[derive(Default)]
pub(super) struct DirNode {
    pub(super) visible: BTreeMap<String, Inode>,
    durable: BTreeMap<String, Inode>,
    unflushed: Vec<NameChange>,
}

impl DirNode {
    pub(super) fn change(&mut self, names: &[(&str, Option<Inode>)]) {
        let change: NameChange = names.iter().map(|&(name, to)| (name.into(), to)).collect();
        apply(&mut self.visible, change.clone());
        self.unflushed.push(change);
    }

    pub(super) fn flush(&mut self) {
        self.unflushed.drain(..).for_each(|change| apply(&mut self.durable, change));
    }

    /// Each unflushed change is kept or lost. Losing one also loses later changes of the same
    /// names.
    pub(super) fn lose_power(&mut self, random: &mut Random) {
        let (kept_percent, mut lost) = (random.pick(&[0, 50, 90, 100]), BTreeSet::new());
        for change in self.unflushed.drain(..) {
            if random.percent(kept_percent) && change.iter().all(|(name, _)| !lost.contains(name)) {
                apply(&mut self.durable, change);
            } else {
                lost.extend(change.into_iter().map(|(name, _)| name));
            }
        }
        self.visible = self.durable.clone();
    }
}

fn apply(entries: &mut BTreeMap<String, Inode>, change: NameChange) {
    for (name, inode) in change {
        match inode {
            Some(inode) => entries.insert(name, inode),
            None => entries.remove(&name),
        };
    }
}
