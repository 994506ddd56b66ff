//! The few system calls that none of our dependencies wraps safely.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::time::Duration;

use io_uring::types::{SubmitArgs, Timespec};
use io_uring::{EnterFlags, IoUring};

use super::Wait;

/// Enters the kernel: submits, runs deferred work, and waits if asked to.
pub(super) fn enter(ring: &IoUring, queued: u32, wait: Wait) -> io::Result<()> {
    let submitter = ring.submitter();
    let flags = EnterFlags::GETEVENTS.bits();
    let entered = match wait {
        // SAFETY: no argument is passed, and the ring is alive for the call.
        Wait::No => unsafe { submitter.enter::<libc::sigset_t>(queued, 0, flags, None) },
        // SAFETY: as above.
        Wait::Forever => unsafe { submitter.enter::<libc::sigset_t>(queued, 1, flags, None) },
        Wait::AtMost(time) => {
            let time = Timespec::from(time.max(Duration::from_nanos(1)));
            let args = SubmitArgs::new().timespec(&time);
            let flags = flags | EnterFlags::EXT_ARG.bits();
            // SAFETY: `args` is the structure that EXT_ARG asks for, and it and the time it
            // points to live until the call returns.
            unsafe { submitter.enter(queued, 1, flags, Some(&args)) }
        }
    };
    match entered {
        Ok(_) => Ok(()),
        Err(error) => match error.raw_os_error() {
            Some(libc::EINTR | libc::ETIME | libc::EBUSY | libc::EAGAIN) => Ok(()),
            _ => Err(error),
        },
    }
}

/// Gives the calling thread a low priority, and keeps it from preempting others when it
/// wakes. Beside a busy shard it still gets a tenth of the core. `SCHED_IDLE` would give it
/// almost none, and put its disk requests into a class that can starve.
pub fn run_in_background() {
    let priority = libc::sched_param { sched_priority: 0 };
    // SAFETY: the calls read the structure and change how this thread is scheduled (on Linux a nice
    // value belongs to a thread). If they fail, the thread keeps its normal priority.
    unsafe {
        libc::syscall(libc::SYS_sched_setscheduler, 0, libc::SCHED_BATCH, &raw const priority);
        libc::setpriority(libc::PRIO_PROCESS, 0, 10);
    }
}

/// An eventfd: a counter that wakes the thread that polls it.
#[derive(Debug)]
pub struct EventFd(OwnedFd);

impl EventFd {
    /// A counter at zero.
    pub fn new() -> io::Result<EventFd> {
        // SAFETY: takes no pointers; the result is checked.
        let fd = unsafe { libc::eventfd(0, libc::EFD_CLOEXEC | libc::EFD_NONBLOCK) };
        if fd < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: a new descriptor that nobody else owns.
        Ok(EventFd(unsafe { OwnedFd::from_raw_fd(fd) }))
    }

    /// Adds 1 to the counter, which wakes the poller.
    pub fn signal(&self) {
        // The counter cannot overflow in practice, and a full one wakes just as well.
        let _ = rustix::io::write(&self.0, &1_u64.to_ne_bytes());
    }

    /// Sets the counter back to zero.
    pub fn clear(&self) {
        let _ = rustix::io::read(&self.0, &mut [0; 8]);
    }
}

impl AsFd for EventFd {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl AsRawFd for EventFd {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }
}

/// Writes a file's dirty pages to the device and waits for that, without flushing the device.
pub fn write_back(file: BorrowedFd<'_>) -> io::Result<()> {
    let flags = libc::SYNC_FILE_RANGE_WAIT_BEFORE
        | libc::SYNC_FILE_RANGE_WRITE
        | libc::SYNC_FILE_RANGE_WAIT_AFTER;
    // SAFETY: the descriptor is open, and the call takes no pointer.
    match unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, flags) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Resets a TCP connection and frees its queues, but keeps the descriptor open. On Linux, this is
/// what connecting to `AF_UNSPEC` does. It fails only for other sockets, which lend no memory.
pub fn disconnect(socket: RawFd) {
    let nowhere = libc::sockaddr { sa_family: libc::AF_UNSPEC as _, sa_data: [0; 14] };
    // SAFETY: the kernel reads the address, which has this size, and nothing else of ours.
    unsafe { libc::connect(socket, &raw const nowhere, size_of_val(&nowhere) as libc::socklen_t) };
}
