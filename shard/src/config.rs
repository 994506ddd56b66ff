//! The configuration of a set of shards.

use std::net::SocketAddr;
use std::time::Duration;

/// The maximum number of shards in one process.
pub const SHARDS_MAX: usize = 256;
/// The most messages that fit into all lanes to one shard together. There is a lane for each pair
/// of shards, so lanes of a fixed size would take memory by the square of the number of shards.
/// Up to 8 shards get lanes of the default size, and [`SHARDS_MAX`] shards get 32 messages a lane.
const INBOUND_MESSAGES_MAX: usize = 8192;

/// The kernel interface through which shards use sockets and files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReactorBackend {
    /// Each shard has an io_uring.
    IoUring,
    /// Each shard has an epoll instance, and helper threads run the file operations. The shards
    /// run on [`EventLoopHost::Bare`], with [`ZeroCopy::Never`].
    Epoll,
}

impl ReactorBackend {
    /// The name in log lines and metrics.
    pub fn name(self) -> &'static str {
        match self {
            ReactorBackend::IoUring => "io_uring",
            ReactorBackend::Epoll => "epoll",
        }
    }
}

/// What the loop of a shard runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventLoopHost {
    /// A task of a pinned glommio executor. Falls back to [`EventLoopHost::Bare`], with one line in
    /// the log, where glommio cannot start.
    Glommio,
    /// A plain thread.
    Bare,
}

/// When large sends lend their memory to the kernel, so that the kernel need not copy it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ZeroCopy {
    /// The kernel copies every send.
    Never,
    /// A connection over loopback splices. Others use the ring's zero-copy sends. If the kernel
    /// reports that it has copied one, as it does for a container on this host, the connection
    /// splices its next 256 MiB.
    Auto,
    /// Every connection uses the ring's zero-copy sends, whatever the kernel reports.
    Always,
}

/// The startup configuration of a set of shards.
#[derive(Clone, Debug)]
pub struct ShardConfig {
    /// How many shards.
    pub shards: usize,
    /// The name of the shards' threads, to which each adds a hyphen and its number. Linux shows
    /// only the first 15 bytes of a thread's name, so this should be short.
    pub thread_name: &'static str,
    /// The CPUs to pin shards to, assigned round-robin. `None` disables pinning.
    pub cpus: Option<Vec<usize>>,
    /// The addresses to listen on. Every shard has its own socket for each address (SO_REUSEPORT).
    /// Port 0 selects a free port, which [`crate::ShardsHandle::local_addrs`] reports.
    pub listeners: Vec<SocketAddr>,
    /// About the most bytes that wait in the socket of an accepted connection until its peer can
    /// take them (`TCP_NOTSENT_LOWAT`). Bytes on their way do not count. `None` allows megabytes.
    pub socket_unsent_bytes: Option<u32>,
    /// The receive buffer of an accepted connection (`SO_RCVBUF`). With `None`, Linux adapts it.
    pub socket_receive_bytes: Option<usize>,
    /// How long an idle shard polls for work before it sleeps.
    pub spin: Duration,
    /// How long a shard whose poll has found no work lets new work accumulate. Only its timers end
    /// that pause early. With zero, new work wakes the shard at once.
    pub coalesce: Duration,
    /// Bytes of chunk memory of each shard ([`crate::Reactor::pool`]); taken from the system as
    /// used.
    pub memory: usize,
    /// The number of large receive buffers per shard, which busy connections use.
    pub receive_buffers: u16,
    /// The size of each large receive buffer, in bytes.
    pub receive_buffer_bytes: usize,
    /// The number of small receive buffers per shard, for connections that send little.
    pub receive_small_buffers: u16,
    /// The size of each small receive buffer, in bytes.
    pub receive_small_buffer_bytes: usize,
    /// Entries of the ring's submission queue (a power of two); the completion queue has eight
    /// times as many.
    pub ring_entries: u32,
    /// The backend. `None` means io_uring if it works, and otherwise epoll. The process then logs
    /// one warning, and its later shards go straight to epoll.
    pub backend: Option<ReactorBackend>,
    /// What the loop runs on.
    pub host: EventLoopHost,
    /// When to send without a copy.
    pub zero_copy: ZeroCopy,
    /// The maximum number of connections per shard. Further ones are accepted and closed at once.
    pub connections_max: usize,
    /// The most messages that fit into one lane between two shards, a power of two. Lanes are
    /// smaller if there are many shards.
    pub lane_messages: usize,
    /// The most threads for a disk's unordered jobs of one kind, for all shards together. They
    /// mostly wait for flushes, and a file system completes concurrent flushes together.
    pub unordered_helpers: usize,
    /// How many disks the shards use. Each disk gets helper threads of its own.
    pub disks: usize,
}

impl ShardConfig {
    /// The most threads that may wait in the file operations of one shard, if there are several
    /// disks. The usual limits are so low that one hanging disk would take all threads.
    pub(crate) fn file_threads_max(&self) -> Option<usize> {
        const THREADS_PER_DISK: usize = 512;
        (self.disks > 1).then_some(self.disks * THREADS_PER_DISK)
    }

    /// The messages that fit into each lane, a power of two.
    pub(crate) fn lane_capacity(&self) -> usize {
        self.lane_messages.min(INBOUND_MESSAGES_MAX / self.shards.next_power_of_two())
    }
}

impl Default for ShardConfig {
    fn default() -> Self {
        ShardConfig {
            shards: 1,
            thread_name: "shard",
            cpus: None,
            listeners: Vec::new(),
            socket_unsent_bytes: None,
            socket_receive_bytes: None,
            spin: Duration::from_micros(30),
            coalesce: Duration::ZERO,
            memory: 256 << 20,
            receive_buffers: 8,
            receive_buffer_bytes: 256 << 10,
            receive_small_buffers: 256,
            receive_small_buffer_bytes: 16 << 10,
            ring_entries: 1024,
            backend: None,
            host: if cfg!(feature = "glommio") {
                EventLoopHost::Glommio
            } else {
                EventLoopHost::Bare
            },
            zero_copy: ZeroCopy::Never,
            connections_max: 16_384,
            lane_messages: 1024,
            unordered_helpers: 16,
            disks: 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_of_all_lanes_grows_no_faster_than_the_number_of_shards() {
        let capacity = |shards| ShardConfig { shards, ..ShardConfig::default() }.lane_capacity();
        assert_eq!([2, 8, 9, 64, SHARDS_MAX].map(capacity), [1024, 1024, 512, 128, 32]);
    }
}
