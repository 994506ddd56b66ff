//! Pre-faults pool memory on a background thread. The kernel allocates memory at the first write,
//! one huge page (2 MiB) at a time. On a virtual machine that takes one to two milliseconds, which
//! would stall the shard.
//!
//! Invariant: the pool and the thread claim unused megabytes from one list, so each has one
//! owner, and the thread holds at most one at a time.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, channel, sync_channel};
use std::time::{Duration, Instant};

use super::shared::SharedPoolState;
use super::{BLOCK_BYTES, CHUNK_BYTES_MAX};
use crate::stats::thread_cpu;

/// The thread's stack size; it runs only a small loop.
const STACK_BYTES: usize = 64 << 10;

/// The pool's handle to the pre-faulting thread. The thread ends when the pool is dropped.
#[derive(Debug)]
pub(super) struct Prefaulter {
    wake: SyncSender<()>,
    /// How many megabytes should have pages.
    target: Arc<AtomicUsize>,
    /// Receives the index of each megabyte that has been faulted in.
    pub(super) touched: Receiver<u32>,
}

impl Prefaulter {
    /// Starts the thread on the caller's core, so that the memory is local to that core.
    pub(super) fn start(
        shared: Arc<SharedPoolState>,
        lower_priority: fn(),
    ) -> io::Result<Prefaulter> {
        let (wake, queue) = sync_channel(1);
        let target = Arc::new(AtomicUsize::new(0));
        let wanted = Arc::clone(&target);
        let (done, touched) = channel();
        let thread = std::thread::Builder::new().name("ringlog-memory".into());
        thread.stack_size(STACK_BYTES).spawn(move || {
            lower_priority();
            let mut meter = CpuShareMeter::start();
            loop {
                if queue.try_recv().is_err() {
                    let Ok(()) = queue.recv() else { return };
                    // The time without work does not count as time without a core.
                    meter = CpuShareMeter::start();
                }
                while let Some(at) = touch_next(&shared, wanted.load(Relaxed)) {
                    if done.send(at).is_err() {
                        return;
                    }
                    meter.yield_to_busy_shard();
                }
            }
        })?;
        Ok(Prefaulter { wake, target, touched })
    }

    /// Asks the thread to go on until `target` megabytes have pages. `resident` have them now.
    pub(super) fn touch_up_to(&mut self, target: usize, resident: usize) {
        self.target.store(target, Relaxed);
        if target > resident {
            // A full queue means that the thread will look anyway.
            _ = self.wake.try_send(());
        }
    }
}

fn touch_next(shared: &SharedPoolState, target: usize) -> Option<u32> {
    let at = shared.claim_below(target)?;
    let from = at as usize * CHUNK_BYTES_MAX;
    for offset in (from..from + CHUNK_BYTES_MAX).step_by(BLOCK_BYTES) {
        // SAFETY: the megabyte is within the region, and claimed: nobody else looks at it.
        unsafe { shared.region.at(offset).write_volatile(0) };
    }
    Some(at)
}

/// Measures which share of its core the thread gets.
struct CpuShareMeter {
    since: Instant,
    cpu: Duration,
}

impl CpuShareMeter {
    /// The CPU time of one measurement. It covers several of the scheduler's time slices.
    const SAMPLE: Duration = Duration::from_millis(10);

    const PAUSE_MAX: Duration = Duration::from_secs(10);

    fn start() -> CpuShareMeter {
        CpuShareMeter { since: Instant::now(), cpu: thread_cpu() }
    }

    /// Pauses if the core has no idle time. Despite its low priority, the thread would take a tenth
    /// of the core from a shard that can reuse its memory instead. The pause grows with the
    /// competition, or the threads of many shards on one core would add up.
    fn yield_to_busy_shard(&mut self) {
        let used = thread_cpu() - self.cpu;
        if used >= CpuShareMeter::SAMPLE {
            let elapsed = self.since.elapsed();
            if elapsed > used * 6 {
                std::thread::sleep((elapsed * 10).min(CpuShareMeter::PAUSE_MAX));
            }
            *self = CpuShareMeter::start();
        }
    }
}
