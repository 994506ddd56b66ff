//! Pre-faults pool memory on a background thread. The kernel allocates memory at the first write,
//! one huge page (2 MiB) at a time. On a virtual machine that takes one to two milliseconds, which
//! would stall the shard.
//!
//! Invariant: only the background thread writes to a megabyte until it has returned it.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use super::pool::Shared;
use super::{BLOCK_BYTES, CHUNK_BYTES_MAX};

/// The thread's stack size; it runs only a small loop.
const STACK_BYTES: usize = 64 << 10;

/// An unused megabyte of a pool, handed to the thread to be faulted in.
struct Loan {
    shared: Arc<Shared>,
    at: u32,
}

/// The pool's handle to the pre-faulting thread, which ends with the pool.
#[derive(Debug)]
pub(super) struct Prefaulter {
    loans: Sender<Loan>,
    touched: Receiver<u32>,
    on_loan: usize,
}

impl Prefaulter {
    /// Starts the thread on the caller's core, so that the memory lies near it. It runs while that
    /// core has nothing else to do.
    pub(super) fn start() -> io::Result<Prefaulter> {
        let (loans, queue) = channel::<Loan>();
        let (done, touched) = channel();
        let thread = std::thread::Builder::new().name("ringlog-memory".into());
        thread.stack_size(STACK_BYTES).spawn(move || {
            lower_priority();
            for loan in queue {
                loan.touch();
                if done.send(loan.at).is_err() {
                    return;
                }
            }
        })?;
        Ok(Prefaulter { loans, touched, on_loan: 0 })
    }

    /// How many megabytes the thread still holds.
    pub(super) fn on_loan(&self) -> usize {
        self.on_loan
    }

    /// Hands an unused megabyte to the thread.
    pub(super) fn lend(&mut self, shared: &Arc<Shared>, at: u32) {
        let loan = Loan { shared: shared.clone(), at };
        assert!(self.loans.send(loan).is_ok(), "the thread takes loans as long as its pool lives");
        self.on_loan += 1;
    }

    /// Takes a megabyte that has been faulted in, if one is ready.
    pub(super) fn take_back(&mut self) -> Option<u32> {
        let at = (self.on_loan > 0).then(|| self.touched.try_recv().ok())??;
        self.on_loan -= 1;
        Some(at)
    }

    /// Blocks until the thread returns a megabyte; blocking frees the core for the thread.
    pub(super) fn wait_for_one(&mut self) -> Option<u32> {
        let at = (self.on_loan > 0).then(|| self.touched.recv().ok())??;
        self.on_loan -= 1;
        Some(at)
    }
}

impl Loan {
    fn touch(&self) {
        let from = self.at as usize * CHUNK_BYTES_MAX;
        for offset in (from..from + CHUNK_BYTES_MAX).step_by(BLOCK_BYTES) {
            // SAFETY: the megabyte is within the region, and on loan: nobody else looks at it.
            unsafe { self.shared.region.at(offset).write_volatile(0) };
        }
    }
}

/// Lowers this thread's priority so that any other thread preempts it.
#[cfg(not(miri))]
fn lower_priority() {
    let priority = libc::sched_param { sched_priority: 0 };
    // The system call itself: musl's function of that name refuses to make it.
    // SAFETY: it reads the structure and changes how this thread is scheduled. If it fails, the
    // thread competes with its shard for some milliseconds.
    unsafe {
        libc::syscall(libc::SYS_sched_setscheduler, 0, libc::SCHED_IDLE, &raw const priority)
    };
}

/// Miri has no scheduler.
#[cfg(miri)]
fn lower_priority() {}
