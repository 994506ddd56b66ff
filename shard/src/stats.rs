//! Counters of a shard's event loop. Only its thread updates them; readers get a copy.

use std::time::Duration;

/// The bytes that a shard has sent, by the way in which they reached the network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SentBytes {
    /// Bytes of ordinary sends, which the kernel copies.
    pub copy: u64,
    /// Bytes that the kernel has sent directly from the shard's memory.
    pub zero_copy: u64,
    /// Bytes of zero-copy sends that the kernel has copied anyway.
    pub zero_copy_copied: u64,
    /// Bytes of sends that have given the socket the shard's own pages. That includes the headers
    /// between them, which are copied.
    pub spliced: u64,
}

/// Counts since the shard started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct IoCounts {
    /// Turns of the loop.
    pub(crate) turns: u64,
    /// Turns that found something to do.
    pub(crate) turns_busy: u64,
    /// Messages taken from other shards, from outside, and from its own helper.
    pub(crate) messages: u64,
    /// Times that this shard woke another one, which slept when it was sent a message.
    pub(crate) wakeups: u64,
    /// Connections that were accepted and closed without being reported to the service.
    pub(crate) connections_refused: u64,
    /// The bytes of all finished sends.
    pub(crate) sent: SentBytes,
    /// Received bytes that were copied before the service got them.
    pub(crate) copied: u64,
}

/// A shard's figures, as [`crate::Reactor::stats`] gives them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReactorStats {
    /// Processor time that the shard's thread has used.
    pub cpu: Duration,
    /// Turns of the loop.
    pub turns: u64,
    /// Turns that found something to do.
    pub turns_busy: u64,
    /// System calls that handed work to the ring or waited for it.
    pub submissions: u64,
    /// Messages taken from other shards, from outside, and from its own helper.
    pub messages: u64,
    /// Times that this shard woke another one, which slept when it was sent a message.
    pub wakeups: u64,
    /// Messages of other shards that wait to be taken.
    pub messages_waiting: usize,
    /// The number of connections, including those that are still closing.
    pub connections: usize,
    /// Connections that were accepted and closed without being reported to the service.
    pub connections_refused: u64,
    /// The bytes of all finished sends.
    pub sent: SentBytes,
    /// See [`BufferPool::held_bytes`](crate::buf::BufferPool::held_bytes).
    pub held_bytes: usize,
    /// See [`BufferPool::retired_bytes`](crate::buf::BufferPool::retired_bytes).
    pub retired_bytes: usize,
    /// Received bytes that were copied before the service got them: into a receive chunk, or into
    /// the buffer of a paused connection.
    pub copied: u64,
}

/// Processor time of the calling thread.
#[cfg(not(miri))]
pub(crate) fn thread_cpu() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    let secs = u64::try_from(time.tv_sec);
    let nanos = u32::try_from(time.tv_nsec);
    Duration::new(secs.unwrap_or(0), nanos.unwrap_or(0))
}

/// Miri has no clock for processor time.
#[cfg(miri)]
pub(crate) fn thread_cpu() -> Duration {
    Duration::ZERO
}
