//! Keeps the volume's data in a file, behind a queue of writes that hides the real disk's stalls.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Condvar, Mutex};

/// Direct I/O needs memory at a multiple of this many bytes.
const ALIGNMENT: usize = 4096;

/// A range of the volume with its data, in aligned memory.
pub struct Extent {
    range: Range<usize>,
    memory: Vec<u8>,
    padding: usize,
}

impl Extent {
    fn zeroed(offset: u64, length: usize) -> Self {
        let memory = vec![0; length + ALIGNMENT];
        let padding = memory.as_ptr().align_offset(ALIGNMENT);
        Self { range: offset as usize..offset as usize + length, memory, padding }
    }

    /// The bytes of the range.
    pub fn data(&self) -> &[u8] {
        &self.memory[self.padding..][..self.range.len()]
    }

    fn data_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.padding..][..self.range.len()]
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.range.start < other.range.end && other.range.start < self.range.end
    }

    fn covers(&self, other: &Self) -> bool {
        self.range.start <= other.range.start && other.range.end <= self.range.end
    }

    fn copy_overlap_from(&mut self, other: &Self) {
        let start = self.range.start.max(other.range.start);
        let length = self.range.end.min(other.range.end) - start;
        let from = start - other.range.start;
        let to = start - self.range.start;
        self.data_mut()[to..][..length].copy_from_slice(&other.data()[from..][..length]);
    }
}

#[derive(Default)]
struct WriteQueue {
    /// The oldest write comes first. It leaves the queue only when it is in the file.
    writes: VecDeque<Arc<Extent>>,
    memory_bytes: usize,
}

/// A file with a write-behind queue.
pub struct BackingFile {
    file: File,
    capacity: usize,
    queue: Mutex<WriteQueue>,
    has_writes: Condvar,
    has_capacity: Condvar,
}

impl BackingFile {
    /// The queue is full when it takes `capacity` bytes of memory.
    pub fn new(file: File, capacity: usize) -> Self {
        let queue = Mutex::default();
        Self { file, capacity, queue, has_writes: Condvar::new(), has_capacity: Condvar::new() }
    }

    /// Reads from the file and the queue. Fails if the file does.
    pub fn read(&self, offset: u64, length: usize) -> io::Result<Extent> {
        let mut extent = Extent::zeroed(offset, length);
        // The queue comes first. Otherwise a write could move from it to the file unseen.
        let queue = self.queue.lock().unwrap();
        let newer: Vec<_> =
            queue.writes.iter().filter(|it| it.overlaps(&extent)).cloned().collect();
        drop(queue);
        if !newer.iter().any(|write| write.covers(&extent)) {
            self.file.read_exact_at(extent.data_mut(), offset)?;
        }
        for write in &newer {
            extent.copy_overlap_from(write);
        }
        Ok(extent)
    }

    /// Queues a write. If the queue is full, this waits until a quarter of it is free. So a disk
    /// that is always a little too slow causes delays that are long enough to be logged.
    pub fn write(&self, offset: u64, data: &[u8]) {
        let mut extent = Extent::zeroed(offset, data.len());
        extent.data_mut().copy_from_slice(data);
        let mut queue = self.queue.lock().unwrap();
        while queue.memory_bytes >= self.capacity {
            queue = self.has_capacity.wait(queue).unwrap();
        }
        queue.memory_bytes += extent.memory.len();
        queue.writes.push_back(Arc::new(extent));
        self.has_writes.notify_one();
    }

    /// Waits for a write, and moves it to the file. Only one thread may call this. Fails if the
    /// file does.
    pub fn flush_oldest(&self) -> io::Result<()> {
        let queue = self.queue.lock().unwrap();
        let queue = self.has_writes.wait_while(queue, |queue| queue.writes.is_empty()).unwrap();
        let oldest = Arc::clone(&queue.writes[0]);
        drop(queue);
        self.file.write_all_at(oldest.data(), oldest.range.start as u64)?;
        let mut queue = self.queue.lock().unwrap();
        queue.writes.pop_front();
        queue.memory_bytes -= oldest.memory.len();
        if queue.memory_bytes <= self.capacity / 4 * 3 {
            self.has_capacity.notify_all();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use rustix::fs::{MemfdFlags, memfd_create};

    use super::*;

    fn ten_dots(capacity: usize) -> BackingFile {
        let file = File::from(memfd_create("test", MemfdFlags::CLOEXEC).unwrap());
        file.write_all_at(b"..........", 0).unwrap();
        BackingFile::new(file, capacity)
    }

    #[test]
    fn every_read_sees_the_newest_data_at_every_stage_of_the_flush() {
        let backing = ten_dots(usize::MAX);
        backing.write(1, b"aaaaa");
        backing.write(4, b"bbbb");
        backing.write(2, b"c");
        let check = || {
            for start in 0..10 {
                for end in start + 1..=10 {
                    let extent = backing.read(start as u64, end - start).unwrap();
                    assert_eq!(extent.data(), &b".acabbbb.."[start..end]);
                }
            }
        };
        check();
        for _ in 0..3 {
            backing.flush_oldest().unwrap();
            check();
        }
    }

    #[test]
    fn a_full_queue_makes_the_writer_wait() {
        let backing = ten_dots(2 * ALIGNMENT);
        let mut longest = 0;
        std::thread::scope(|scope| {
            scope.spawn(|| (0..=255).for_each(|byte| backing.write(0, &[byte])));
            for _ in 0..=255 {
                longest = longest.max(backing.queue.lock().unwrap().writes.len());
                backing.flush_oldest().unwrap();
            }
        });
        assert!(longest <= 2, "{longest}");
        assert_eq!(backing.read(0, 1).unwrap().data(), [255]);
    }
}
