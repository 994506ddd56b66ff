//! File operations as blocking system calls on helper threads.
//!
//! Invariants:
//! - A job owns its file and its buffer, so neither is closed or reused while the job runs. It
//!   lets go of them before its completion is posted.
//! - An operation is never cancelled. The last shard that stops waits for all of them.

use std::io;
use std::sync::Arc;

use super::sockets::Completion;
use crate::buf::{ReadBuf, WriteRange};
use crate::config::ShardConfig;
use crate::fs::File;
use crate::helper::ThreadPool;
use crate::mailbox::Mailbox;
use crate::uring::EventFd;

/// The most threads of each pool for each shard. A thread has one operation in flight, so this is
/// the queue depth that a shard can give the disk. Further operations wait in the pool's queue.
const THREADS_PER_SHARD: usize = 16;
/// The most threads of each pool, however many shards there are.
const THREADS_MAX: usize = 256;

/// The two pools of threads that all shards share. With one pool, slow flushes could take all
/// threads and hold up every read and write.
#[derive(Clone)]
pub(crate) struct FileThreads {
    /// For reads and writes.
    transfers: Arc<ThreadPool>,
    /// For flushes, write-back and allocations, which wait for the file system's journal.
    flushes: Arc<ThreadPool>,
}

impl FileThreads {
    /// Starts the pools for all shards. Call this from a thread that is not pinned.
    pub(crate) fn start(config: &ShardConfig) -> io::Result<FileThreads> {
        let usual = THREADS_MAX.min(THREADS_PER_SHARD * config.shards);
        let threads_max = config.file_threads_max().map_or(usual, |count| count * config.shards);
        let pool = |name| ThreadPool::start(name, threads_max, || {});
        Ok(FileThreads { transfers: pool("ringlog-disk")?, flushes: pool("ringlog-flush")? })
    }
}

/// The outcome of an operation, and the buffer of a read.
type Outcome = (io::Result<usize>, Option<ReadBuf>);

/// The file operations of one shard.
pub(super) struct FileOps {
    threads: FileThreads,
    /// The operations that have ended, with their tokens.
    ended: Arc<Mailbox<(u64, Outcome)>>,
}

impl FileOps {
    pub(super) fn new(threads: FileThreads) -> io::Result<FileOps> {
        Ok(FileOps { threads, ended: Arc::new(Mailbox::new()?) })
    }

    /// Is signalled when an operation has ended.
    pub(super) fn bell(&self) -> &EventFd {
        &self.ended.bell
    }

    pub(super) fn has_completions(&self) -> bool {
        self.ended.is_waiting()
    }

    pub(super) fn take_completions(&self) -> impl Iterator<Item = Completion> {
        let ended = if self.has_completions() { self.ended.take() } else { Default::default() };
        ended.into_iter().map(|(token, (result, read))| Completion::Disk {
            token,
            result: result.map(|bytes| bytes as u32),
            read,
        })
    }

    pub(super) fn write(&self, file: File, at: u64, range: WriteRange, token: u64) {
        let bytes = range.len();
        let job = move || (WriteRange::write_all(&[range], &file, at).map(|()| bytes), None);
        self.start(&self.threads.transfers, token, job);
    }

    pub(super) fn read(&self, file: File, at: u64, mut buf: ReadBuf, bytes: usize, token: u64) {
        let job = move || (buf.read_from(&file, at, bytes), Some(buf));
        self.start(&self.threads.transfers, token, job);
    }

    /// Starts an operation that transfers no bytes of ours. It runs once, whatever its result.
    pub(super) fn flush(&self, token: u64, job: impl FnOnce() -> io::Result<()> + Send + 'static) {
        self.start(&self.threads.flushes, token, move || (job().map(|()| 0), None));
    }

    fn start(&self, pool: &ThreadPool, token: u64, job: impl FnOnce() -> Outcome + Send + 'static) {
        let ended = Arc::clone(&self.ended);
        pool.push(Box::new(move || ended.post((token, job()))));
    }
}
