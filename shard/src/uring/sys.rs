//! The few system calls that none of our dependencies wraps safely.

use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::time::Duration;

use io_uring::types::{SubmitArgs, Timespec};
use io_uring::{EnterFlags, IoUring};

/// How long to wait for a completion when submitting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubmitWait {
    /// Not at all.
    No,
    /// Until there is one.
    Forever,
    /// Until there is one or this time is over.
    AtMost(Duration),
}

/// Enters the kernel: submits, runs deferred work, and waits if asked to.
pub(super) fn enter(ring: &IoUring, queued: u32, wait: SubmitWait) -> io::Result<()> {
    let submitter = ring.submitter();
    let flags = EnterFlags::GETEVENTS.bits();
    let entered = match wait {
        // SAFETY: no argument is passed, and the ring is alive for the call.
        SubmitWait::No => unsafe { submitter.enter::<libc::sigset_t>(queued, 0, flags, None) },
        // SAFETY: as above.
        SubmitWait::Forever => unsafe { submitter.enter::<libc::sigset_t>(queued, 1, flags, None) },
        SubmitWait::AtMost(time) => {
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
/// almost none, and put its disk requests into a class that can starve. A killed process would
/// also keep its ports for many seconds on busy cores, because each thread must run to exit.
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
        signal(self.as_fd());
    }

    /// Sets the counter back to zero.
    pub fn clear(&self) {
        let _ = rustix::io::read(&self.0, &mut [0; 8]);
    }
}

/// [`EventFd::signal`] for a descriptor of an eventfd.
pub(crate) fn signal(eventfd: BorrowedFd<'_>) {
    // The counter cannot overflow in practice, and a full one wakes just as well.
    let _ = rustix::io::write(eventfd, &1_u64.to_ne_bytes());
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

/// Writes the dirty pages in a range of a file to the device and waits for that, without flushing
/// the device.
pub fn write_back(file: BorrowedFd<'_>, range: Range<u64>) -> io::Result<()> {
    let (at, bytes) = (range.start as i64, (range.end - range.start) as i64);
    let flags = libc::SYNC_FILE_RANGE_WAIT_BEFORE
        | libc::SYNC_FILE_RANGE_WRITE
        | libc::SYNC_FILE_RANGE_WAIT_AFTER;
    // SAFETY: the descriptor is open, and the call takes no pointer.
    match unsafe { libc::sync_file_range(file.as_raw_fd(), at, bytes, flags) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Lends out the descriptor of a ring operation, so that `epoll` can make system calls on it.
pub(crate) fn with_descriptor<T>(fd: RawFd, call: impl FnOnce(BorrowedFd<'_>) -> T) -> T {
    // SAFETY: a shard keeps a socket open while the ring has an operation of it (see `conn`), and
    // the bus keeps every doorbell open. The borrow ends with the call.
    call(unsafe { BorrowedFd::borrow_raw(fd) })
}

/// Installs a seccomp filter that makes the 3 system calls of io_uring fail with `errno`, for
/// tests. It applies to the calling thread, and to the threads and processes that it starts later.
pub fn forbid(errno: i32) -> io::Result<()> {
    use libc::{BPF_ABS, BPF_JGE, BPF_JGT, BPF_JMP, BPF_LD, BPF_RET, BPF_W, c_ulong};

    // A jump skips `jt` instructions if its comparison is true, and `jf` otherwise.
    let step = |code: u32, k, jt, jf| libc::sock_filter { code: code as u16, jt, jf, k };
    let mut steps = [
        // Load the number of the system call. Those of io_uring are consecutive.
        step(BPF_LD | BPF_W | BPF_ABS, 0, 0, 0),
        step(BPF_JMP | BPF_JGE, libc::SYS_io_uring_setup as u32, 0, 2),
        step(BPF_JMP | BPF_JGT, libc::SYS_io_uring_register as u32, 1, 0),
        step(BPF_RET, libc::SECCOMP_RET_ERRNO | errno as u32, 0, 0),
        step(BPF_RET, libc::SECCOMP_RET_ALLOW, 0, 0),
    ];
    let program = libc::sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
    let on: c_ulong = 1;
    let unused: c_ulong = 0;
    let mode: c_ulong = libc::SECCOMP_MODE_FILTER.into();
    // SAFETY: the kernel copies the program, which lives until the call returns.
    let has_failed = unsafe {
        libc::prctl(libc::PR_SET_NO_NEW_PRIVS, on, unused, unused, unused) != 0
            || libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const program) != 0
    };
    if has_failed { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Resets a TCP connection and frees its queues, but keeps the descriptor open. On Linux, this is
/// what connecting to `AF_UNSPEC` does. It fails only for other sockets, which lend no memory.
pub fn disconnect(socket: RawFd) {
    let nowhere = libc::sockaddr { sa_family: libc::AF_UNSPEC as _, sa_data: [0; 14] };
    // SAFETY: the kernel reads the address, which has this size, and nothing else of ours.
    unsafe { libc::connect(socket, &raw const nowhere, size_of_val(&nowhere) as libc::socklen_t) };
}

/// The bytes in a socket's send buffer that its peer has not acknowledged, or 0 if that is unknown.
pub(crate) fn unacknowledged_bytes(socket: &impl AsRawFd) -> usize {
    let mut bytes: libc::c_int = 0;
    // SAFETY: this request (SIOCOUTQ) writes one int, and `bytes` outlives the call.
    unsafe { libc::ioctl(socket.as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) };
    bytes.max(0) as usize
}
