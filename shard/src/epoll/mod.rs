//! The operations of [`crate::uring::Ring`] for machines without io_uring. Sockets, timers and
//! wake-ups use epoll, and helper threads run the file operations.
//!
//! Invariants:
//! - As with io_uring, each operation has exactly one final completion, even if it is cancelled.
//!   File operations complete in any order.
//! - Sockets are read only in [`Ring::submit`], never while a turn handles completions. The order
//!   of messages and requests depends on that (see `turn`).
//! - Every descriptor is edge-triggered, so one that nobody reads wakes the shard only once.

mod files;
mod sockets;
#[cfg(all(test, not(miri)))]
mod tests;

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::time::Duration;

use rustix::buffer::spare_capacity;
use rustix::event::Timespec;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags};
use rustix::time::{timerfd_create, timerfd_settime};

use crate::buf::{ReadBuf, ReceiveChunk, WriteRange};
use crate::fs::File;
use crate::uring::{
    self, BufferGroupId, EventFd, RingConfig, SendBatch, SubmitWait, with_descriptor,
};

use files::FileOps;
pub(crate) use files::FileThreads;
pub(crate) use sockets::ReceivedBuffer;
use sockets::{Completion, SocketRead, SocketWrite, Sockets};

/// The most events that one wait returns. The next wait returns the rest.
const EVENTS_MAX: usize = 1024;
/// The longest sleep. Longer ones do not fit into the timeout of `epoll_wait`.
const SLEEP_MAX: Duration = Duration::from_secs(3600);

/// `epoll_wait` rounds its timeout up to whole milliseconds, so a timer ends the sleeps that are
/// shorter than this.
const SHORT_SLEEP: Duration = Duration::from_millis(10);

/// One shard's epoll instance, with its operations in flight.
pub(crate) struct Ring {
    epoll: OwnedFd,
    /// Ends a [`SHORT_SLEEP`]. It is never cancelled, because a needless wake-up does no harm.
    timer: OwnedFd,
    events: Vec<Event>,
    sockets: Sockets,
    files: FileOps,
    /// Calls of `epoll_wait`.
    submissions: u64,
}

impl Ring {
    /// Makes a ring that also wakes up when `mailbox` is signalled.
    pub(crate) fn new(
        config: RingConfig,
        threads: FileThreads,
        mailbox: &EventFd,
    ) -> io::Result<Ring> {
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        let files = FileOps::new(threads)?;
        let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?;
        for bell in [mailbox.as_fd(), files.bell().as_fd(), timer.as_fd()] {
            let data = EventData::new_u64(bell.as_raw_fd() as u64);
            epoll::add(&epoll, bell, data, EventFlags::IN | EventFlags::ET)?;
        }
        let events = Vec::with_capacity(EVENTS_MAX);
        let sockets = Sockets::new(config);
        Ok(Ring { epoll, timer, events, sockets, files, submissions: 0 })
    }

    /// Waits as `wait` specifies, and then runs the operations of all sockets that are ready. An
    /// interruption is not an error.
    pub(crate) fn submit(&mut self, wait: SubmitWait) -> io::Result<()> {
        let time = match wait {
            _ if self.has_completions() => Duration::ZERO,
            SubmitWait::No => Duration::ZERO,
            SubmitWait::Forever => SLEEP_MAX,
            SubmitWait::AtMost(time) => time.min(SLEEP_MAX),
        };
        let timeout = Timespec::try_from(time).expect("an hour fits");
        if !time.is_zero() && time < SHORT_SLEEP {
            let once = Itimerspec { it_interval: Timespec::default(), it_value: timeout };
            timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &once)?;
        }
        self.submissions += 1;
        match epoll::wait(&self.epoll, spare_capacity(&mut self.events), Some(&timeout)) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        for Event { flags, data, .. } in self.events.drain(..) {
            self.sockets.note(data.u64() as RawFd, flags);
        }
        self.sockets.advance(self.epoll.as_fd());
        Ok(())
    }

    pub(crate) fn submissions(&self) -> u64 {
        self.submissions
    }

    /// Whether there is something to reap or to submit, as far as the last wait has shown.
    pub(crate) fn has_completions(&mut self) -> bool {
        self.sockets.has_work() || self.files.has_completions()
    }

    /// Takes the available completions.
    pub(crate) fn reap(&mut self) -> Vec<Completion> {
        let mut completions = self.sockets.take_completions();
        completions.extend(self.files.take_completions());
        completions
    }

    /// The descriptor through which [`Ring::ring_doorbell`] of another shard wakes this one.
    pub(crate) fn doorbell(&self) -> BorrowedFd<'_> {
        self.files.bell().as_fd()
    }

    pub(crate) fn ring_doorbell(&mut self, doorbell: RawFd) {
        with_descriptor(doorbell, uring::signal);
    }

    pub(crate) fn accept(&mut self, listener: usize, fd: RawFd) {
        self.sockets.accept(listener, fd);
    }

    pub(crate) fn connect(&mut self, conn: u64, fd: RawFd, to: SocketAddr) {
        self.sockets.start_output(conn, fd, SocketWrite::Connect(to));
    }

    pub(crate) fn receive(&mut self, conn: u64, fd: RawFd, group: BufferGroupId) {
        let receive = SocketRead::Receive { group, bytes_max: usize::MAX, is_multishot: true };
        self.sockets.start_input(conn, fd, receive);
    }

    pub(crate) fn receive_once(
        &mut self,
        conn: u64,
        fd: RawFd,
        group: BufferGroupId,
        bytes: usize,
    ) {
        let receive = SocketRead::Receive { group, bytes_max: bytes, is_multishot: false };
        self.sockets.start_input(conn, fd, receive);
    }

    pub(crate) fn receive_into(&mut self, conn: u64, fd: RawFd, receive_chunk: ReceiveChunk) {
        self.sockets.start_input(conn, fd, SocketRead::ReceiveInto(receive_chunk));
    }

    pub(crate) fn send(&mut self, conn: u64, fd: RawFd, batch: Box<SendBatch>, zero_copy: bool) {
        assert!(!zero_copy, "only io_uring sends without a copy");
        self.sockets.start_output(conn, fd, SocketWrite::Send(batch));
    }

    pub(crate) fn recycle(&mut self, buffer: ReceivedBuffer) {
        self.sockets.recycle(buffer);
    }

    pub(crate) fn cancel_receive(&mut self, fd: RawFd) {
        self.sockets.cancel_receive(fd);
    }

    pub(crate) fn cancel_all_of(&mut self, fd: RawFd) {
        self.sockets.cancel_all_of(fd);
    }

    /// Forgets a socket that is about to be closed, because a new socket may get its number.
    pub(crate) fn forget(&mut self, fd: RawFd) {
        self.sockets.forget(fd);
    }

    pub(crate) fn write(&mut self, file: File, at: u64, range: WriteRange, token: u64) {
        self.files.write(file, at, range, token);
    }

    pub(crate) fn read(&mut self, file: File, at: u64, buf: ReadBuf, bytes: usize, token: u64) {
        assert!(bytes <= buf.capacity(), "a read fits its buffer");
        self.files.read(file, at, buf, bytes, token);
    }

    pub(crate) fn sync(&mut self, file: File, token: u64) {
        self.files.flush(token, move || file.sync_data());
    }

    pub(crate) fn allocate(&mut self, file: File, from: u64, to: u64, token: u64) {
        assert!(from < to, "an allocation has bytes");
        // `File::allocate` may set the size instead, which could cut off a concurrent write.
        let flags = rustix::fs::FallocateFlags::empty();
        let allocate = move || rustix::fs::fallocate(&file, flags, from, to - from);
        self.files.flush(token, move || Ok(rustix::io::retry_on_intr(allocate)?));
    }
}
