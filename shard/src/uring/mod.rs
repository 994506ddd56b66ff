//! A safe wrapper of io_uring: an operation takes ownership of everything that the kernel will
//! access, and its completion returns it.
//!
//! Invariants:
//! - Memory and files of an operation are owned by the [`Ring`] from its submission to its last
//!   completion. A ring that cannot be drained when it is dropped leaks them instead.
//! - No operation is ever dropped: a full submission queue is submitted, then filled again.
//! - A ring is used by the thread that made it (SINGLE_ISSUER); it is not `Send`.

mod receive;
mod send;
mod setup;
pub(crate) mod splice;
mod sys;

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::time::{Duration, Instant};

use io_uring::types::{CancelBuilder, Fd, FsyncFlags};
use io_uring::{IoUring, cqueue, opcode, squeue};

use crate::buf::{BLOCK_BYTES, ReadBuf, ReceiveChunk, WriteRange};
use crate::fs::File;

pub use receive::{LentBuffer, ReceivedBuffer};
pub use send::{SendBatch, SendBuffer, ZeroCopyNotification};
pub use setup::{BufferConfig, RingConfig, ring_bytes, try_out, unsupported};
pub use sys::{EventFd, SubmitWait, disconnect, forbid, run_in_background, write_back};
pub(crate) use sys::{signal, unacknowledged_bytes, with_descriptor};

use receive::BufferGroup;
use splice::Splicer;

/// How long a dropped ring waits for its operations to complete. After that, it leaks their memory.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// With more bytes than this in flight, the kernel's workers issue the further writes. Otherwise
/// the shard itself can sleep in the submission for as long as the device's queue is full.
const INLINE_WRITE_BYTES_MAX: usize = 16 << 20;

/// An operation's user data holds its kind in the top byte, above this bit position. The lower bits
/// identify the operation.
const KIND_SHIFT: u32 = 56;
const ACCEPT: u64 = 1;
const RECEIVE: u64 = 2;
const OPERATION: u64 = 3;
const POLL: u64 = 4;
const DOORBELL: u64 = 5;
const IGNORED: u64 = 6;
const PAYLOAD_MASK: u64 = (1 << KIND_SHIFT) - 1;

/// Which receive buffers a connection draws from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BufferGroupId {
    /// Many small buffers, for connections that send little.
    Small = 0,
    /// A few large buffers, for busy connections.
    Large = 1,
}

/// A completed ring operation. The simulated ring uses its own socket and buffer types.
#[derive(Debug)]
pub enum RingCompletion<Socket = OwnedFd, Buffer = ReceivedBuffer> {
    /// A connection arrived, or accepting failed.
    Accepted {
        /// The key given to [`Ring::accept`].
        listener: usize,
        /// The connection.
        result: io::Result<Socket>,
    },
    /// Bytes arrived on a connection. `Ok(None)` is the end of the stream. If `more` is false, the
    /// receive must be submitted again.
    Received {
        /// The key given to [`Ring::receive`].
        conn: u64,
        /// The bytes, to be given back by [`Ring::recycle`].
        result: io::Result<Option<Buffer>>,
        /// The receive is still armed.
        more: bool,
    },
    /// Bytes arrived directly in a `ReceiveChunk`.
    ChunkReceived {
        /// The key given to [`Ring::receive_into`].
        conn: u64,
        /// The number of bytes received. 0 is the end of the stream.
        result: io::Result<usize>,
        /// The buffer with the received bytes. It may not be full yet.
        receive_chunk: ReceiveChunk,
    },
    /// A send has ended.
    Sent {
        /// The key given to [`Ring::send`].
        conn: u64,
        /// Bytes sent.
        result: io::Result<usize>,
        /// The batch that was sent, or `None` for a complete zero-copy send.
        batch: Option<Box<SendBatch>>,
    },
    /// A batch was spliced. If only a part was, the socket has room again or has failed.
    Spliced {
        /// The key given to [`Ring::splice`].
        conn: u64,
        /// Bytes sent.
        bytes: usize,
        /// The batch.
        batch: Box<SendBatch>,
        /// Whether the rest can be spliced. Otherwise only an ordinary send can wait or fail.
        is_writable: bool,
    },
    /// The last completion of every zero-copy send, whether the send has succeeded or not.
    Released {
        /// The key given to [`Ring::send`].
        conn: u64,
        /// The batch, and what became of it.
        released: ZeroCopyNotification,
    },
    /// A connection attempt has ended.
    Connected {
        /// The key given to [`Ring::connect`].
        conn: u64,
        /// Whether the attempt succeeded.
        result: io::Result<()>,
    },
    /// A file operation has ended.
    Disk {
        /// The token given with it.
        token: u64,
        /// Bytes written or read.
        result: io::Result<u32>,
        /// The buffer of a read.
        read: Option<ReadBuf>,
    },
    /// The polled descriptor is readable.
    Readable {
        /// The poll is still armed.
        more: bool,
    },
    /// Another shard woke this one through `ring_doorbell`.
    Doorbell,
}

/// An operation in flight, with all that the kernel uses.
#[derive(Debug)]
enum InFlightOp {
    Send {
        conn: u64,
        batch: Box<SendBatch>,
        zero_copy: bool,
    },
    /// A zero-copy send that has ended, but whose memory the kernel still uses.
    Lent {
        conn: u64,
        released: ZeroCopyNotification,
    },
    /// A batch of which `bytes` were spliced. For a rest, the operation waits for room.
    Spliced {
        conn: u64,
        batch: Box<SendBatch>,
        bytes: usize,
    },
    ReceiveInto {
        conn: u64,
        receive_chunk: ReceiveChunk,
    },
    Connect {
        conn: u64,
        _address: Box<socket2::SockAddr>,
    },
    Write {
        token: u64,
        file: File,
        at: u64,
        range: WriteRange,
        written: u32,
        _vectors: Option<Box<[libc::iovec; 2]>>,
    },
    Read {
        token: u64,
        file: File,
        at: u64,
        buf: ReadBuf,
        wanted: usize,
        filled: usize,
    },
    Plain {
        token: u64,
        _file: File,
    },
}

/// One io_uring instance.
pub struct Ring {
    io: IoUring,
    /// The bytes of the writes in flight.
    writing_bytes: usize,
    ops: slab::Slab<InFlightOp>,
    groups: [BufferGroup; 2],
    splicer: Splicer,
    /// Submissions whose last completion has not come.
    outstanding: usize,
    /// System calls that submitted or waited.
    submissions: u64,
    /// Makes the ring neither `Send` nor `Sync`.
    _here: std::marker::PhantomData<*const ()>,
}

impl Ring {
    /// Submits the queued operations and waits as `wait` specifies. An interruption or a temporary
    /// lack of memory is not an error: operations that were not submitted stay queued.
    pub fn submit(&mut self, wait: SubmitWait) -> io::Result<()> {
        let queued = {
            let mut queue = self.io.submission();
            queue.sync();
            queue.len() as u32
        };
        self.submissions += 1;
        sys::enter(&self.io, queued, wait)
    }

    /// How often [`Ring::submit`] was called.
    pub fn submissions(&self) -> u64 {
        self.submissions
    }

    /// Whether there is something to reap, seen without a system call.
    pub fn has_completions(&mut self) -> bool {
        let deferred = {
            let queue = self.io.submission();
            queue.taskrun() || queue.cq_overflow()
        };
        deferred || !self.io.completion().is_empty()
    }

    /// Whether something is queued or the kernel has work to do on this thread.
    pub fn needs_submit(&mut self) -> bool {
        let queue = self.io.submission();
        !queue.is_empty() || queue.taskrun() || queue.cq_overflow()
    }

    /// A duplicate of the ring's file descriptor, which stays valid after the original is closed.
    ///
    /// # Errors
    /// The process has no free file descriptor.
    pub fn duplicate_descriptor(&self) -> io::Result<OwnedFd> {
        // SAFETY: the descriptor is open as long as `self.io`, and borrowed for this call.
        unsafe { BorrowedFd::borrow_raw(self.io.as_raw_fd()) }.try_clone_to_owned()
    }

    /// Moves the available completions into `raw`.
    pub fn reap(&mut self, raw: &mut Vec<RawCompletion>) {
        raw.extend(self.io.completion().map(RawCompletion));
    }

    /// Accepts one connection from a listening socket. Multishot accept is avoided, because a flood
    /// of connections could keep the kernel accepting for milliseconds.
    pub fn accept(&mut self, listener: usize, fd: RawFd) {
        let no_address = std::ptr::null_mut();
        let entry =
            opcode::Accept::new(Fd(fd), no_address, std::ptr::null_mut()).flags(libc::SOCK_CLOEXEC);
        self.push(entry.build().user_data(user_data(ACCEPT, listener as u64)));
    }

    /// Starts a multishot receive into the buffers of `group`.
    pub fn receive(&mut self, conn: u64, fd: RawFd, group: BufferGroupId) {
        let entry = opcode::RecvMulti::new(Fd(fd), group as u16).build();
        self.push(entry.user_data(user_data(RECEIVE, conn)));
    }

    /// Receives once from a connection, at most `bytes`, into a buffer of a group.
    pub fn receive_once(&mut self, conn: u64, fd: RawFd, group: BufferGroupId, bytes: usize) {
        let entry = opcode::Recv::new(Fd(fd), std::ptr::null_mut(), bytes as u32);
        let entry = entry.buf_group(group as u16).build().flags(squeue::Flags::BUFFER_SELECT);
        self.push(entry.user_data(user_data(RECEIVE, conn)));
    }

    /// Receives once into a receive chunk. The receive does not wait until the receive chunk is
    /// full: io_uring moves a receive that has waited often enough to a worker thread, which it
    /// then occupies.
    pub fn receive_into(&mut self, conn: u64, fd: RawFd, mut receive_chunk: ReceiveChunk) {
        let entry =
            opcode::Recv::new(Fd(fd), receive_chunk.address(), receive_chunk.missing() as u32)
                .build();
        self.start(entry, InFlightOp::ReceiveInto { conn, receive_chunk });
    }

    /// Cancels a connection's receive, which then produces its last completion.
    pub fn cancel_receive(&mut self, conn: u64) {
        let entry = opcode::AsyncCancel::new(user_data(RECEIVE, conn)).build();
        self.push(entry.user_data(user_data(IGNORED, 0)));
    }

    /// Ends everything in flight on a descriptor; each operation still completes.
    pub fn cancel_all_of(&mut self, fd: RawFd) {
        let entry = opcode::AsyncCancel2::new(CancelBuilder::fd(Fd(fd)).all()).build();
        self.push(entry.user_data(user_data(IGNORED, 0)));
    }

    /// See [`crate::Reactor::lend`].
    pub fn lend(&mut self, bytes: &[u8]) -> Option<LentBuffer> {
        self.groups.iter_mut().find_map(|group| group.lend(bytes))
    }

    /// Gives a receive buffer back to the kernel.
    pub fn recycle(&mut self, buffer: ReceivedBuffer) {
        self.groups[buffer.group() as usize].recycle(buffer);
    }

    /// Sends a batch. With `zero_copy` the kernel sends from its memory in place.
    pub fn send(&mut self, conn: u64, fd: RawFd, batch: Box<SendBatch>, zero_copy: bool) {
        let entry = batch.entry(fd, zero_copy);
        self.start(entry, InFlightOp::Send { conn, batch, zero_copy });
    }

    /// [Splices](splice) as much of a batch as the socket takes now. If that is not possible, it
    /// starts an ordinary send.
    pub fn splice(&mut self, conn: u64, fd: RawFd, batch: Box<SendBatch>) {
        let Some(bytes) = with_descriptor(fd, |socket| self.splicer.send(&batch, socket)) else {
            return self.send(conn, fd, batch, false);
        };
        let entry = if bytes == batch.bytes() {
            opcode::Nop::new().build()
        } else {
            opcode::PollAdd::new(Fd(fd), libc::POLLOUT as u32).build()
        };
        self.start(entry, InFlightOp::Spliced { conn, batch, bytes });
    }

    /// Connects a socket.
    pub fn connect(&mut self, conn: u64, fd: RawFd, to: SocketAddr) {
        let address = Box::new(socket2::SockAddr::from(to));
        let entry = opcode::Connect::new(Fd(fd), address.as_ptr().cast(), address.len()).build();
        self.start(entry, InFlightOp::Connect { conn, _address: address });
    }

    /// Writes a range to a file. A partial write is continued.
    pub fn write(&mut self, file: File, at: u64, range: WriteRange, token: u64) {
        self.start_write(token, file, at, range, 0);
    }

    /// Reads `bytes` into the start of a buffer; fewer come only at the end of the file.
    pub fn read(&mut self, file: File, at: u64, buf: ReadBuf, bytes: usize, token: u64) {
        assert!(bytes <= buf.capacity(), "a read fits its buffer");
        self.start_read(token, file, at, buf, bytes, 0);
    }

    /// Flushes the data of a file.
    pub fn sync(&mut self, file: File, token: u64) {
        let entry = opcode::Fsync::new(Fd(file.as_raw_fd())).flags(FsyncFlags::DATASYNC).build();
        self.start_plain(entry, file, token);
    }

    /// Allocates `from..to` of a file, extending its size.
    pub fn allocate(&mut self, file: File, from: u64, to: u64, token: u64) {
        assert!(from < to, "an allocation has bytes");
        let entry = opcode::Fallocate::new(Fd(file.as_raw_fd()), to - from).offset(from).build();
        self.start_plain(entry, file, token);
    }

    /// Starts a multishot poll that completes whenever `fd` becomes readable.
    pub fn poll(&mut self, fd: RawFd) {
        let entry = opcode::PollAdd::new(Fd(fd), libc::POLLIN as u32).multi(true).build();
        self.push(entry.user_data(user_data(POLL, 0)));
    }

    /// Puts a [`RingCompletion::Doorbell`] into another ring.
    pub fn ring_doorbell(&mut self, ring: RawFd) {
        let entry = opcode::MsgRingData::new(Fd(ring), 0, user_data(DOORBELL, 0), None).build();
        self.push(entry.user_data(user_data(IGNORED, 0)));
    }

    /// Converts a raw completion into a `Completion`. Returns `None` if there is nothing to report.
    pub fn interpret(&mut self, raw: RawCompletion) -> Option<RingCompletion> {
        let RawCompletion(entry) = raw;
        let kind = entry.user_data() >> KIND_SHIFT;
        let payload = entry.user_data() & PAYLOAD_MASK;
        let more = cqueue::more(entry.flags());
        if !more && kind != DOORBELL {
            assert!(self.outstanding > 0, "a completion belongs to a submission");
            self.outstanding -= 1;
        }
        let result = outcome(entry.result());
        match kind {
            ACCEPT => {
                // SAFETY: a successful accept hands over a new descriptor that nobody else owns.
                let result = result.map(|fd| unsafe { OwnedFd::from_raw_fd(fd as RawFd) });
                Some(RingCompletion::Accepted { listener: payload as usize, result })
            }
            RECEIVE => {
                let result = match (result, cqueue::buffer_select(entry.flags())) {
                    (Ok(bytes), Some(id)) => Ok(self.buffer(id, bytes as usize)),
                    (Ok(_), None) => Ok(None),
                    (Err(error), _) => Err(error),
                };
                Some(RingCompletion::Received { conn: payload, result, more })
            }
            OPERATION => self.operation_done(payload, result, &entry),
            POLL => Some(RingCompletion::Readable { more }),
            DOORBELL => Some(RingCompletion::Doorbell),
            IGNORED => None,
            _ => unreachable!("a completion of a kind we never submitted"),
        }
    }
}

/// A completion queue entry that has not been passed to `Ring::interpret` yet.
#[derive(Debug)]
pub struct RawCompletion(cqueue::Entry);

fn user_data(kind: u64, payload: u64) -> u64 {
    assert!(payload <= PAYLOAD_MASK, "a payload fits its bits");
    kind << KIND_SHIFT | payload
}

/// The result of a completion. For a notification, which has flags there, it is meaningless.
fn outcome(result: i32) -> io::Result<u32> {
    u32::try_from(result).map_err(|_| io::Error::from_raw_os_error(result.wrapping_neg()))
}

impl Ring {
    fn push(&mut self, entry: squeue::Entry) {
        self.outstanding += 1;
        loop {
            // SAFETY: every caller has put what the entry points to into `ops` (which keeps it
            // until the completion), or the entry points to nothing of ours. Receive entries
            // name a buffer group, whose memory lives as long as the ring.
            if unsafe { self.io.submission().push(&entry) }.is_ok() {
                return;
            }
            // The queue is full, so submit it and retry. An error means that the ring is broken.
            if let Err(error) = self.submit(SubmitWait::No) {
                panic!("io_uring_enter failed: {error}");
            }
        }
    }

    /// Submits `entry`, and keeps `op` until the entry's last completion.
    fn start(&mut self, entry: squeue::Entry, op: InFlightOp) {
        let slot = self.ops.insert(op) as u64;
        self.push(entry.user_data(user_data(OPERATION, slot)));
    }

    fn release(&mut self, slot: u64) -> InFlightOp {
        self.ops.try_remove(slot as usize).expect("an operation completes once")
    }

    fn start_plain(&mut self, entry: squeue::Entry, file: File, token: u64) {
        self.start(entry, InFlightOp::Plain { token, _file: file });
    }

    fn start_write(&mut self, token: u64, file: File, at: u64, range: WriteRange, written: u32) {
        let fd = file.as_raw_fd();
        let mut vectors = None;
        let mut entry = match range.parts() {
            [bytes, []] | [[], bytes] => {
                opcode::Write::new(Fd(fd), bytes.as_ptr(), bytes.len() as u32).offset(at).build()
            }
            parts => {
                let vector = |part: &[u8]| libc::iovec {
                    iov_base: part.as_ptr().cast_mut().cast(),
                    iov_len: part.len(),
                };
                let vectors = vectors.insert(Box::new(parts.map(vector)));
                opcode::Writev::new(Fd(fd), vectors.as_ptr(), 2).offset(at).build()
            }
        };
        self.writing_bytes += range.len();
        if self.writing_bytes > INLINE_WRITE_BYTES_MAX {
            entry = entry.flags(squeue::Flags::ASYNC);
        }
        self.start(entry, InFlightOp::Write { token, file, at, range, written, _vectors: vectors });
    }

    fn start_read(
        &mut self,
        token: u64,
        file: File,
        at: u64,
        mut buf: ReadBuf,
        wanted: usize,
        filled: usize,
    ) {
        let to = buf.address_at(filled);
        let len = (wanted - filled) as u32;
        let entry =
            opcode::Read::new(Fd(file.as_raw_fd()), to, len).offset(at + filled as u64).build();
        self.start(entry, InFlightOp::Read { token, file, at, buf, wanted, filled });
    }

    fn buffer(&mut self, id: u16, bytes: usize) -> Option<ReceivedBuffer> {
        // A completion does not name the group; the ids of the large one follow the small ones.
        let group = if id >= self.groups[1].first_id() { 1 } else { 0 };
        let buffer = self.groups[group].filled(id, bytes);
        if bytes == 0 {
            self.groups[group].recycle(buffer);
            return None;
        }
        Some(buffer)
    }

    fn operation_done(
        &mut self,
        slot: u64,
        result: io::Result<u32>,
        entry: &cqueue::Entry,
    ) -> Option<RingCompletion> {
        if cqueue::more(entry.flags()) {
            return self.zero_copy_reported(slot, result);
        }
        match self.release(slot) {
            InFlightOp::Send { conn, batch, zero_copy } => {
                let result = result.map(|bytes| bytes as usize);
                if !zero_copy {
                    return Some(RingCompletion::Sent { conn, result, batch: Some(batch) });
                }
                // No notification follows, because the kernel has refused the send.
                let released =
                    ZeroCopyNotification { batch, result, was_copied: false, is_reported: false };
                Some(RingCompletion::Released { conn, released })
            }
            InFlightOp::Lent { conn, mut released } => {
                assert!(cqueue::notif(entry.flags()), "a notification ends a zero-copy send");
                released.was_copied = entry.result() as u32 & send::USAGE_COPIED != 0;
                Some(RingCompletion::Released { conn, released })
            }
            InFlightOp::Spliced { conn, batch, bytes } => {
                // A poll also ends, again and again, if the peer has closed its own direction.
                let is_writable = result.is_ok_and(|events| events == libc::POLLOUT as u32);
                Some(RingCompletion::Spliced { conn, bytes, batch, is_writable })
            }
            InFlightOp::ReceiveInto { conn, mut receive_chunk } => {
                let result = result.map(|bytes| bytes as usize);
                // SAFETY: the kernel has written that many bytes there, and the receive is over.
                unsafe { receive_chunk.advance(*result.as_ref().unwrap_or(&0)) };
                Some(RingCompletion::ChunkReceived { conn, result, receive_chunk })
            }
            InFlightOp::Connect { conn, .. } => {
                Some(RingCompletion::Connected { conn, result: result.map(drop) })
            }
            InFlightOp::Write { token, file, at, range, written, .. } => {
                self.writing_bytes -= range.len();
                self.write_done(token, file, at, range, written, result)
            }
            InFlightOp::Read { token, file, at, buf, wanted, filled } => {
                self.read_done(token, file, at, buf, wanted, filled, result)
            }
            InFlightOp::Plain { token, .. } => {
                Some(RingCompletion::Disk { token, result, read: None })
            }
        }
    }

    /// Handles the first completion of a zero-copy send, while the kernel still uses its memory. A
    /// complete send is reported now. A partial send is reported when the memory is released.
    fn zero_copy_reported(&mut self, slot: u64, result: io::Result<u32>) -> Option<RingCompletion> {
        let InFlightOp::Send { conn, batch, .. } = self.release(slot) else {
            unreachable!("only sends complete in two steps")
        };
        let result = result.map(|bytes| bytes as usize);
        let bytes = batch.bytes();
        let is_reported = result.as_ref().is_ok_and(|sent| *sent == bytes);
        let released = ZeroCopyNotification { batch, result, was_copied: false, is_reported };
        let again = self.ops.insert(InFlightOp::Lent { conn, released }) as u64;
        assert!(again == slot, "the slab reuses the slot that it has freed last");
        is_reported.then_some(RingCompletion::Sent { conn, result: Ok(bytes), batch: None })
    }

    fn write_done(
        &mut self,
        token: u64,
        file: File,
        at: u64,
        mut range: WriteRange,
        mut written: u32,
        result: io::Result<u32>,
    ) -> Option<RingCompletion> {
        let result = match result {
            Ok(bytes) if (bytes as usize) < range.len() => {
                let whole = bytes as usize - bytes as usize % BLOCK_BYTES;
                if whole > 0 {
                    range.advance(whole);
                    written += whole as u32;
                    let at = at + whole as u64;
                    self.start_write(token, file, at, range, written);
                    return None;
                }
                Err(io::Error::from(io::ErrorKind::WriteZero))
            }
            Ok(bytes) => Ok(written + bytes),
            Err(error) if error.raw_os_error() == Some(libc::EAGAIN) => {
                self.start_write(token, file, at, range, written);
                return None;
            }
            Err(error) => Err(error),
        };
        Some(RingCompletion::Disk { token, result, read: None })
    }

    #[allow(clippy::too_many_arguments)]
    fn read_done(
        &mut self,
        token: u64,
        file: File,
        at: u64,
        mut buf: ReadBuf,
        wanted: usize,
        mut filled: usize,
        result: io::Result<u32>,
    ) -> Option<RingCompletion> {
        let result = match result {
            Ok(bytes) => {
                filled += bytes as usize;
                assert!(filled <= wanted, "the kernel reads no more than was asked for");
                // A short read that ends inside a block has reached the end of the file.
                let goes_on = bytes > 0 && filled < wanted && filled.is_multiple_of(BLOCK_BYTES);
                if goes_on {
                    self.start_read(token, file, at, buf, wanted, filled);
                    return None;
                }
                // SAFETY: the kernel has filled that many bytes, in one or more reads that are
                // all over.
                unsafe { buf.set_len(filled) };
                Ok(filled as u32)
            }
            Err(error) => Err(error),
        };
        Some(RingCompletion::Disk { token, result, read: Some(buf) })
    }

    /// Cancels what can be cancelled and waits until the kernel has let go of all memory.
    /// File writes run to their end.
    pub fn drain(&mut self, timeout: Duration) -> bool {
        let cancel = opcode::AsyncCancel2::new(CancelBuilder::any()).build();
        self.push(cancel.user_data(user_data(IGNORED, 0)));
        let until = Instant::now() + timeout;
        let mut raw = Vec::new();
        while self.outstanding > 0 {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() || self.submit(SubmitWait::AtMost(left)).is_err() {
                return false;
            }
            self.reap(&mut raw);
            for entry in raw.drain(..) {
                match self.interpret(entry) {
                    Some(RingCompletion::Received { result: Ok(Some(buffer)), .. }) => {
                        self.recycle(buffer);
                    }
                    other => drop(other),
                }
            }
        }
        true
    }
}

impl Drop for Ring {
    fn drop(&mut self) {
        if self.outstanding > 0 && !self.drain(DRAIN_TIMEOUT) {
            tracing::error!(
                operations = self.outstanding,
                "io_uring operations did not complete within {DRAIN_TIMEOUT:?}; their memory is \
                 not freed"
            );
            std::mem::forget(std::mem::take(&mut self.ops));
            self.groups.iter_mut().for_each(BufferGroup::leak);
        }
    }
}
