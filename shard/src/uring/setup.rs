//! Making a ring.

use std::io;

use io_uring::{IoUring, Probe};

use super::receive::BufferGroup;
use super::splice::Splicer;
use super::{BufferGroupId, Ring, SubmitWait};
use crate::net::after_predecessor;

/// Completion-queue entries for each submission-queue entry: multishot operations complete many
/// times.
const COMPLETIONS_PER_ENTRY: u32 = 8;

/// The sizes of a ring's queue and receive buffers.
#[derive(Clone, Copy, Debug)]
pub struct RingConfig {
    /// Submission-queue entries, a power of two.
    pub entries: u32,
    /// Receive buffers for busy connections.
    pub large: BufferConfig,
    /// Receive buffers for connections that send little.
    pub small: BufferConfig,
}

/// The size of one group of receive buffers.
#[derive(Clone, Copy, Debug)]
pub struct BufferConfig {
    /// The number of buffers, a power of two.
    pub count: u16,
    /// The bytes of each buffer.
    pub bytes: usize,
}

/// About how many bytes of locked memory a ring with this many `entries` takes.
pub fn ring_bytes(entries: u32) -> usize {
    const SUBMISSION_BYTES: u32 = 64 + 4;
    const COMPLETION_BYTES: u32 = 16;
    let queues = entries * (SUBMISSION_BYTES + COMPLETIONS_PER_ENTRY * COMPLETION_BYTES);
    // The header and the two buffer groups take a page each.
    queues as usize + 3 * rustix::param::page_size()
}

/// Builds the kind of ring that shards use. It has a single issuer, and the kernel defers
/// completion work until that thread enters the kernel.
fn build(entries: u32) -> io::Result<IoUring> {
    IoUring::builder()
        .setup_single_issuer()
        .setup_coop_taskrun()
        .setup_defer_taskrun()
        .setup_taskrun_flag()
        .setup_submit_all()
        .setup_cqsize(entries * COMPLETIONS_PER_ENTRY)
        .setup_clamp()
        .build(entries)
}

/// Whether `count` rings as shards use them can be made and entered, with `entries` each.
pub fn try_out(count: usize, entries: u32) -> io::Result<()> {
    let buffers = BufferConfig { count: 1, bytes: 4096 };
    let config = RingConfig { entries, large: buffers, small: buffers };
    let mut rings = (0..count).map(|_| Ring::new(config)).collect::<io::Result<Vec<_>>>()?;
    rings.iter_mut().try_for_each(|ring| ring.submit(SubmitWait::No))
}

/// Which of these operations the kernel does not have.
///
/// # Errors
/// The kernel refuses to create a ring, or to probe it.
pub fn unsupported(needed: &[(&'static str, u8)]) -> io::Result<Vec<&'static str>> {
    let ring = after_predecessor(io::ErrorKind::OutOfMemory, || build(8))?;
    let mut probe = Probe::new();
    ring.submitter().register_probe(&mut probe)?;
    let missing = needed.iter().filter(|(_, code)| !probe.is_supported(*code));
    Ok(missing.map(|(name, _)| *name).collect())
}

impl Ring {
    /// Lets the kernel use up to `count` threads for this ring's file operations.
    pub fn allow_workers(&self, count: usize) {
        // 0 leaves the limit for sockets as it is.
        if let Err(error) = self.io.submitter().register_iowq_max_workers(&mut [count as u32, 0]) {
            tracing::warn!(%error, "io_uring has few workers: a hanging disk can stop others");
        }
    }

    /// Makes a ring that belongs to the calling thread.
    ///
    /// # Errors
    /// The kernel refuses the ring or its buffer groups.
    pub fn new(config: RingConfig) -> io::Result<Ring> {
        after_predecessor(io::ErrorKind::OutOfMemory, || Ring::try_new(config))
    }

    fn try_new(config: RingConfig) -> io::Result<Ring> {
        let io = build(config.entries)?;
        let small = config.small;
        let large = config.large;
        let groups = [
            BufferGroup::new(&io, BufferGroupId::Small, 0, small.count, small.bytes)?,
            BufferGroup::new(&io, BufferGroupId::Large, small.count, large.count, large.bytes)?,
        ];
        Ok(Ring {
            io,
            writing_bytes: 0,
            ops: slab::Slab::new(),
            groups,
            splicer: Splicer::default(),
            outstanding: 0,
            submissions: 0,
            _here: std::marker::PhantomData,
        })
    }
}
