//! Buffers that the kernel picks from when bytes arrive (a provided-buffer ring).
//!
//! Invariants:
//! - A buffer belongs to the kernel from [`BufferGroup::recycle`] to the completion that names it,
//!   and to its [`ReceivedBuffer`] from then until it is recycled: never to both.
//! - The kernel never gets a buffer of which a part is [`LentBuffer`]. It gets a spare one instead.
//!   The spare buffers are a fixed number, which bounds the memory that other threads can hold.

use std::io;
use std::ops::{Deref, Range};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use io_uring::IoUring;
use io_uring::types::BufRingEntry;

use super::BufferGroupId;
use crate::buf::{BLOCK_BYTES, MemoryRegion};

/// A group has this many spare buffers, or as many as the kernel has if that is more. It covers the
/// receives of several turns. A spare buffer takes memory only once it has been used.
const SPARES_MIN: usize = 32;

/// Keeps a group's memory mapped. Each buffer wraps this in a reference count of its own, which
/// shows whether that buffer is lent.
#[derive(Debug)]
struct RegionRef(Arc<MemoryRegion>);

impl Deref for RegionRef {
    type Target = MemoryRegion;

    fn deref(&self) -> &MemoryRegion {
        &self.0
    }
}

/// Received bytes that stay valid, on any thread, until this is dropped.
#[derive(Debug)]
pub struct LentBuffer {
    /// The group sees from this handle's count that the buffer is in use.
    buffer: Arc<RegionRef>,
    range: Range<usize>,
}

impl AsRef<[u8]> for LentBuffer {
    fn as_ref(&self) -> &[u8] {
        let start = self.buffer.at(self.range.start).as_ptr();
        // SAFETY: `lend` has got these bytes as a slice, so the kernel had finished with them. It
        // does not get the buffer again while `buffer` lives, which also keeps the bytes mapped.
        unsafe { std::slice::from_raw_parts(start, self.range.len()) }
    }
}

/// A buffer that the kernel has filled.
#[derive(Debug)]
pub struct ReceivedBuffer {
    memory: Rc<RegionRef>,
    offset: usize,
    len: usize,
    id: u16,
    group: BufferGroupId,
}

impl ReceivedBuffer {
    /// The group that the buffer belongs to.
    pub fn group(&self) -> BufferGroupId {
        self.group
    }
}

impl Deref for ReceivedBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: the kernel has written these bytes and, until this value is recycled (which
        // consumes it), does not touch the buffer again; `memory` keeps it mapped.
        unsafe { std::slice::from_raw_parts(self.memory.at(self.offset).as_ptr(), self.len) }
    }
}

/// The buffers of one group.
#[derive(Debug)]
pub(super) struct BufferGroup {
    group: BufferGroupId,
    first_id: u16,
    count: u16,
    bytes: usize,
    entries: MemoryRegion,
    memory: Rc<RegionRef>,
    /// A handle for each buffer in `memory`. It has no clones unless the buffer is lent.
    buffers: Vec<Arc<RegionRef>>,
    /// The buffer that each id stands for, from `first_id` on.
    by_id: Vec<usize>,
    /// The buffers without an id. The first free one is used, so that few are ever touched.
    spares: Vec<usize>,
    tail: u16,
}

impl BufferGroup {
    /// Makes `count` buffers (a power of two) of `bytes` and gives all of them to the kernel.
    /// Their ids start at `first_id`.
    pub(super) fn new(
        io: &IoUring,
        group: BufferGroupId,
        first_id: u16,
        count: u16,
        bytes: usize,
    ) -> io::Result<BufferGroup> {
        assert!(count.is_power_of_two(), "a buffer ring has a power of two of entries");
        let entry_bytes = usize::from(count) * size_of::<BufRingEntry>();
        let entries = MemoryRegion::new(entry_bytes.next_multiple_of(BLOCK_BYTES))?;
        let ids = usize::from(count);
        let all = ids + ids.max(SPARES_MIN);
        let memory = Arc::new(MemoryRegion::new((all * bytes).next_multiple_of(BLOCK_BYTES))?);
        // SAFETY: `entries` is zeroed, page-aligned, has room for `count` entries, and lives (or
        // is leaked) until the ring is closed: the fields of `Ring` are dropped after it drained.
        unsafe {
            io.submitter().register_buf_ring_with_flags(
                entries.at(0).as_ptr() as u64,
                count,
                group as u16,
                0,
            )?;
        }
        let mut made = BufferGroup {
            group,
            first_id,
            count,
            bytes,
            entries,
            buffers: (0..all).map(|_| Arc::new(RegionRef(Arc::clone(&memory)))).collect(),
            memory: Rc::new(RegionRef(memory)),
            by_id: (0..ids).collect(),
            spares: (ids..all).collect(),
            tail: 0,
        };
        for index in 0..count {
            made.offer(index);
        }
        made.publish();
        Ok(made)
    }

    pub(super) fn first_id(&self) -> u16 {
        self.first_id
    }

    /// The buffer that a completion names.
    pub(super) fn filled(&mut self, id: u16, len: usize) -> ReceivedBuffer {
        assert!(id >= self.first_id && id - self.first_id < self.count, "an id of this group");
        assert!(len <= self.bytes, "the kernel fills no more than the buffer");
        let offset = self.by_id[usize::from(id - self.first_id)] * self.bytes;
        ReceivedBuffer { memory: self.memory.clone(), offset, len, id, group: self.group }
    }

    /// Lends `bytes` if they lie in one of this group's buffers, and a spare one can replace it.
    pub(super) fn lend(&mut self, bytes: &[u8]) -> Option<LentBuffer> {
        let start = bytes.as_ptr().addr().checked_sub(self.memory.at(0).as_ptr().addr())?;
        let at = start / self.bytes;
        let range = start..start + bytes.len();
        if at >= self.buffers.len() || range.end > (at + 1) * self.bytes {
            return None;
        }
        self.free_spare()?;
        Some(LentBuffer { buffer: Arc::clone(&self.buffers[at]), range })
    }

    /// The position of a spare buffer that is not lent.
    fn free_spare(&mut self) -> Option<usize> {
        self.spares.iter().position(|at| Arc::get_mut(&mut self.buffers[*at]).is_some())
    }

    /// Gives a buffer to the kernel again, or a spare one if it is lent.
    pub(super) fn recycle(&mut self, buffer: ReceivedBuffer) {
        assert!(buffer.group == self.group, "a buffer returns to its group");
        let index = buffer.id - self.first_id;
        if Arc::get_mut(&mut self.buffers[self.by_id[usize::from(index)]]).is_none() {
            let spare = self.free_spare().expect("a buffer is lent only if a spare one is free");
            std::mem::swap(&mut self.by_id[usize::from(index)], &mut self.spares[spare]);
        }
        self.offer(index);
        self.publish();
    }

    /// Leaks the buffers' memory, because the kernel may still write into it.
    pub(super) fn leak(&mut self) {
        std::mem::forget(self.memory.clone());
    }

    fn offer(&mut self, index: u16) {
        let slot = usize::from(self.tail & (self.count - 1));
        let base = self.entries.at(0).as_ptr().cast::<BufRingEntry>();
        // SAFETY: `slot < count`, so the entry is within `entries`; the kernel reads it only
        // after `publish` has moved the tail past it.
        let entry = unsafe { &mut *base.add(slot) };
        let offset = self.by_id[usize::from(index)] * self.bytes;
        entry.set_addr(self.memory.at(offset).as_ptr() as u64);
        entry.set_len(self.bytes as u32);
        entry.set_bid(self.first_id + index);
        self.tail = self.tail.wrapping_add(1);
    }

    fn publish(&mut self) {
        let base = self.entries.at(0).as_ptr().cast::<BufRingEntry>();
        // SAFETY: the tail lies in the unused field of the first entry, aligned for u16, and is
        // only ever accessed through this atomic and by the kernel.
        let tail = unsafe { &*BufRingEntry::tail(base).cast::<AtomicU16>() };
        tail.store(self.tail, Ordering::Release);
    }
}
