//! Files and directories, each with a visible state and a state that would survive a power loss.
//!
//! Invariant: the durable state with all unflushed changes applied in order is the visible state,
//! except after a failed flush: then the page cache still shows what the disk has lost.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::Random;

/// The size in bytes of a sector, which a device writes atomically.
pub const SECTOR_BYTES: usize = 512;
/// The size in bytes of a page of the cache, which is written back as a whole.
const BLOCK_BYTES: usize = 4096;

type Block = Rc<[u8; BLOCK_BYTES]>;

/// The bytes of a sparse file. Bytes beyond the file's size are zero.
#[derive(Clone, Debug, Default)]
struct Content {
    blocks: BTreeMap<usize, Block>,
    size: usize,
    /// All bytes in one piece, if they were asked for since the last change.
    joined: OnceCell<Vec<u8>>,
}

#[derive(Debug)]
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
        self.joined.take();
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

/// A file.
#[derive(Debug, Default)]
pub struct FileNode {
    visible: Content,
    durable: Content,
    unflushed: Vec<Change>,
}

impl FileNode {
    /// The size in bytes.
    pub fn size(&self) -> usize {
        self.visible.size
    }

    /// Reads from position `at`, and returns the number of bytes read.
    pub fn read(&self, at: usize, into: &mut [u8]) -> usize {
        let wanted = into.len().min(self.size().saturating_sub(at));
        let mut done = 0;
        while done < wanted {
            let from = &self.visible.block((at + done) / BLOCK_BYTES)[(at + done) % BLOCK_BYTES..];
            let count = from.len().min(wanted - done);
            into[done..done + count].copy_from_slice(&from[..count]);
            done += count;
        }
        wanted
    }

    /// The whole content.
    pub fn bytes(&self) -> &[u8] {
        self.visible.joined.get_or_init(|| {
            let mut bytes = vec![0; self.size()];
            self.read(0, &mut bytes);
            bytes
        })
    }

    /// Writes at position `at`. Each block is a change of its own.
    pub fn write(&mut self, mut at: usize, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let index = at / BLOCK_BYTES;
            let within = at % BLOCK_BYTES;
            let count = bytes.len().min(BLOCK_BYTES - within);
            let mut block = Rc::new(*self.visible.block(index));
            Rc::make_mut(&mut block)[within..within + count].copy_from_slice(&bytes[..count]);
            at += count;
            bytes = &bytes[count..];
            let end = self.size().clamp(at, (index + 1) * BLOCK_BYTES);
            self.change(Change::Write { index, block, end });
        }
    }

    /// Truncates the file, or extends it with zeros.
    pub fn resize(&mut self, size: usize) {
        self.change(Change::Resize(size));
    }

    fn change(&mut self, change: Change) {
        self.visible.apply(&change);
        self.unflushed.push(change);
    }

    /// Makes all changes durable.
    pub fn flush(&mut self) {
        self.flush_first(self.unflushed_count());
    }

    /// The number of changes that are not durable.
    pub fn unflushed_count(&self) -> usize {
        self.unflushed.len()
    }

    /// Makes the oldest `count` unflushed changes durable.
    pub fn flush_first(&mut self, count: usize) {
        for change in self.unflushed.drain(..count) {
            self.durable.apply(&change);
        }
    }

    /// As on Linux, pages that could not be written back count as clean: no later flush writes
    /// them, and they are read from the cache until it is dropped.
    pub fn fail_flush(&mut self, random: &mut Random) {
        self.unflushed.retain(|change| matches!(change, Change::Resize(_)) || random.percent(50));
    }

    /// Drops the cache, so that reads show what a failed flush has lost.
    pub fn drop_clean_pages(&mut self) {
        let size = self.size();
        self.visible = self.durable.clone();
        for change in &self.unflushed {
            self.visible.apply(change);
        }
        if self.size() != size {
            self.resize(size);
        }
    }

    /// Keeps `kept_percent` of the unflushed changes. The others are lost, or torn between sectors.
    pub fn lose_unflushed(&mut self, kept_percent: u64, random: &mut Random) {
        for mut change in self.unflushed.drain(..) {
            if !random.percent(kept_percent) {
                let Change::Write { index, block, end } = &mut change else { continue };
                match random.below(100) {
                    ..70 => continue,
                    // The file grows only up to one of the block's sectors.
                    roll @ 92.. => {
                        let sectors = roll as usize - 91;
                        *end = (*end).min(*index * BLOCK_BYTES + sectors * SECTOR_BYTES);
                    }
                    _ => {}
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
        // A torn block may have left bytes beyond the file's size.
        self.durable.apply(&Change::Resize(self.durable.size));
        self.visible = self.durable.clone();
    }
}

/// The target of a directory entry: an index into a disk's files or directories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Inode {
    /// A file.
    File(usize),
    /// A directory.
    Dir(usize),
}

/// An atomic change of directory entries. A rename changes two entries, other operations one.
type NameChange = Vec<(String, Option<Inode>)>;

/// The order in which the changes of a directory reach the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameOrder {
    /// Losing a change also loses the later changes of the same names.
    PerName,
    /// Each change is kept or lost by itself.
    Any,
}

/// A directory. As in POSIX, its entries become durable only when the directory itself is flushed.
#[derive(Debug, Default)]
pub struct DirNode {
    /// The entries that a process sees.
    pub visible: BTreeMap<String, Inode>,
    durable: BTreeMap<String, Inode>,
    unflushed: Vec<NameChange>,
}

impl DirNode {
    /// Points each name at an inode or removes it, all in one atomic change.
    pub fn change(&mut self, names: &[(&str, Option<Inode>)]) {
        let change: NameChange = names.iter().map(|&(name, to)| (name.into(), to)).collect();
        apply(&mut self.visible, change.clone());
        self.unflushed.push(change);
    }

    /// Makes all changes durable.
    pub fn flush(&mut self) {
        for change in self.unflushed.drain(..) {
            apply(&mut self.durable, change);
        }
    }

    /// Keeps `kept_percent` of the unflushed changes, as far as `order` allows.
    pub(crate) fn lose_unflushed(
        &mut self,
        kept_percent: u64,
        order: NameOrder,
        random: &mut Random,
    ) {
        let mut lost = BTreeSet::new();
        for change in self.unflushed.drain(..) {
            let follows_loss = change.iter().any(|(name, _)| lost.contains(name));
            if random.percent(kept_percent) && (order == NameOrder::Any || !follows_loss) {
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
