//! Socket operations as non-blocking system calls. An operation waits here until its socket is
//! ready.
//!
//! Invariants:
//! - A socket counts as ready until a system call shows that it is not. Only then will epoll
//!   report it again.
//! - A socket that is ready for one of its operations is in the queue `due`.
//! - Each socket gets one receive and one send in a pass, so that no connection starves the others.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::ops::Deref;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd, RawFd};

use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::io::Errno;
use rustix::net::{RecvFlags, SocketFlags};

use crate::buf::ReceiveChunk;
use crate::uring::{self, BufferConfig, BufferGroupId, RingConfig, SendBatch, with_descriptor};

pub(super) type Completion = uring::RingCompletion<OwnedFd, ReceivedBuffer>;

/// The events after which a short receive no longer proves that nothing is left to read: the end of
/// the stream, an error, or the mark of urgent data may have stopped it.
const INTERRUPTIONS: EventFlags =
    EventFlags::RDHUP.union(EventFlags::HUP).union(EventFlags::ERR).union(EventFlags::PRI);

/// A receive buffer with received bytes.
#[derive(Debug)]
pub(crate) struct ReceivedBuffer {
    memory: Box<[u8]>,
    len: usize,
    group: BufferGroupId,
}

impl ReceivedBuffer {
    pub(crate) fn group(&self) -> BufferGroupId {
        self.group
    }
}

impl Deref for ReceivedBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.memory[..self.len]
    }
}

/// The receive buffers of one group that are not in use. Each is allocated when first needed.
struct FreeBuffers {
    free: Vec<Box<[u8]>>,
    unallocated: u16,
    bytes: usize,
}

impl FreeBuffers {
    fn new(BufferConfig { count, bytes }: BufferConfig) -> FreeBuffers {
        FreeBuffers { free: Vec::new(), unallocated: count, bytes }
    }

    fn take(&mut self) -> Option<Box<[u8]>> {
        self.free.pop().or_else(|| {
            self.unallocated = self.unallocated.checked_sub(1)?;
            Some(vec![0; self.bytes].into())
        })
    }
}

/// An operation that needs a readable socket.
pub(super) enum SocketRead {
    Accept { count: usize },
    Receive { group: BufferGroupId, bytes_max: usize, is_multishot: bool },
    ReceiveInto(ReceiveChunk),
}

/// An operation that needs a writable socket.
pub(super) enum SocketWrite {
    Connect(SocketAddr),
    Send(Box<SendBatch>),
}

/// One socket and its operations in flight.
struct WatchedSocket {
    /// The key of the connection or of the listener.
    key: u64,
    input: Option<SocketRead>,
    output: Option<SocketWrite>,
    is_readable: bool,
    is_writable: bool,
    /// Whether one of the [`INTERRUPTIONS`] has happened.
    is_interrupted: bool,
    is_registered: bool,
    is_due: bool,
}

/// The sockets of one shard.
pub(super) struct Sockets {
    watched: HashMap<RawFd, WatchedSocket>,
    /// The sockets that the next pass serves, in this order.
    due: Vec<RawFd>,
    /// By [`BufferGroupId`].
    buffers: [FreeBuffers; 2],
    done: Vec<Completion>,
}

impl Sockets {
    pub(super) fn new(config: RingConfig) -> Sockets {
        let buffers = [config.small, config.large].map(FreeBuffers::new);
        Sockets { watched: HashMap::new(), due: Vec::new(), buffers, done: Vec::new() }
    }

    pub(super) fn has_work(&self) -> bool {
        !self.done.is_empty() || !self.due.is_empty()
    }

    pub(super) fn take_completions(&mut self) -> Vec<Completion> {
        std::mem::take(&mut self.done)
    }

    pub(super) fn recycle(&mut self, buffer: ReceivedBuffer) {
        self.buffers[buffer.group as usize].free.push(buffer.memory);
    }

    pub(super) fn accept(&mut self, listener: usize, fd: RawFd) {
        self.start(listener as u64, fd, |socket| match &mut socket.input {
            Some(SocketRead::Accept { count }) => *count += 1,
            input => *input = Some(SocketRead::Accept { count: 1 }),
        });
    }

    pub(super) fn start_input(&mut self, conn: u64, fd: RawFd, input: SocketRead) {
        self.start(conn, fd, |socket| {
            assert!(socket.input.replace(input).is_none(), "one receive is in flight");
        });
    }

    pub(super) fn start_output(&mut self, conn: u64, fd: RawFd, output: SocketWrite) {
        self.start(conn, fd, |socket| {
            assert!(socket.output.replace(output).is_none(), "one send is in flight");
        });
    }

    fn start(&mut self, key: u64, fd: RawFd, add: impl FnOnce(&mut WatchedSocket)) {
        let socket = self.watched.entry(fd).or_insert_with(|| WatchedSocket::new(key));
        assert!(socket.key == key, "a socket is forgotten before its number is used again");
        add(socket);
        socket.enqueue(fd, &mut self.due);
    }

    /// Cancels a receive. Like io_uring's, it does not cancel a receive into a `ReceiveChunk`.
    pub(super) fn cancel_receive(&mut self, fd: RawFd) {
        if let Some(socket) = self.watched.get_mut(&fd)
            && matches!(socket.input, Some(SocketRead::Receive { .. }))
        {
            socket.fail_input(Errno::CANCELED, &mut self.done);
        }
    }

    pub(super) fn cancel_all_of(&mut self, fd: RawFd) {
        if let Some(socket) = self.watched.get_mut(&fd) {
            socket.fail(Errno::CANCELED, &mut self.done);
        }
    }

    /// Closing the socket also removes it from the epoll instance.
    pub(super) fn forget(&mut self, fd: RawFd) {
        let Some(socket) = self.watched.remove(&fd) else { return };
        assert!(socket.input.is_none() && socket.output.is_none(), "nothing is in flight");
    }

    /// Notes an event of epoll. Events of other descriptors have only ended the wait.
    pub(super) fn note(&mut self, fd: RawFd, flags: EventFlags) {
        let Some(socket) = self.watched.get_mut(&fd) else { return };
        socket.is_interrupted |= flags.intersects(INTERRUPTIONS);
        socket.is_readable |= flags.intersects(EventFlags::IN | INTERRUPTIONS);
        socket.is_writable |= flags.intersects(EventFlags::OUT | EventFlags::HUP | EventFlags::ERR);
        socket.enqueue(fd, &mut self.due);
    }

    /// Makes one pass over the sockets that are due. Those that found no receive buffer come first
    /// in the next pass.
    pub(super) fn advance(&mut self, epoll: BorrowedFd<'_>) {
        let Sockets { watched, due, buffers, done } = self;
        let mut served = Vec::new();
        due.retain(|fd| {
            let Some(socket) = watched.get_mut(fd) else { return false };
            let is_starved = with_descriptor(*fd, |fd| socket.advance(fd, epoll, buffers, done));
            if !is_starved {
                socket.is_due = false;
                socket.enqueue(*fd, &mut served);
            }
            is_starved
        });
        due.append(&mut served);
    }
}

impl WatchedSocket {
    fn new(key: u64) -> WatchedSocket {
        WatchedSocket {
            key,
            input: None,
            output: None,
            is_readable: true,
            is_writable: true,
            is_interrupted: false,
            is_registered: false,
            is_due: false,
        }
    }

    /// Adds the socket to `due`, if one of its operations can run.
    fn enqueue(&mut self, fd: RawFd, due: &mut Vec<RawFd>) {
        let can_run = (self.is_readable && self.input.is_some())
            || (self.is_writable && self.output.is_some());
        if can_run && !self.is_due {
            self.is_due = true;
            due.push(fd);
        }
    }

    /// Runs the operations that the socket is ready for. Returns whether a receive found no buffer.
    fn advance(
        &mut self,
        fd: BorrowedFd<'_>,
        epoll: BorrowedFd<'_>,
        buffers: &mut [FreeBuffers; 2],
        done: &mut Vec<Completion>,
    ) -> bool {
        if !self.is_registered && register(fd, epoll).is_err() {
            // The kernel is out of memory or of `fs.epoll.max_user_watches`.
            self.fail(Errno::NOMEM, done);
            return false;
        }
        self.is_registered = true;
        match self.output.take_if(|_| self.is_writable) {
            Some(SocketWrite::Connect(to)) => done.extend(self.connect(fd, to)),
            Some(SocketWrite::Send(batch)) => done.extend(self.send(fd, batch)),
            None => {}
        }
        match self.input.take_if(|_| self.is_readable) {
            Some(SocketRead::Accept { count }) => self.accept(fd, count, done),
            Some(SocketRead::ReceiveInto(receive_chunk)) => {
                done.extend(self.receive_into(fd, receive_chunk))
            }
            Some(input @ SocketRead::Receive { group, bytes_max, is_multishot }) => {
                self.input = Some(input);
                let buffers = &mut buffers[group as usize];
                let Some(mut memory) = buffers.take() else { return true };
                let result = match self.receive(fd, &mut memory[..bytes_max.min(buffers.bytes)]) {
                    Some(Ok(len @ 1..)) => Some(Ok(Some(ReceivedBuffer { memory, len, group }))),
                    without_bytes => {
                        buffers.free.push(memory);
                        without_bytes.map(|result| result.map(|_| None))
                    }
                };
                if let Some(result) = result {
                    let more = is_multishot && matches!(result, Ok(Some(_)));
                    self.input.take_if(|_| !more);
                    done.push(Completion::Received { conn: self.key, result, more });
                }
            }
            None => {}
        }
        false
    }

    /// The first call of `connect` begins the attempt, and a later one returns its outcome.
    fn connect(&mut self, fd: BorrowedFd<'_>, to: SocketAddr) -> Option<Completion> {
        let result = match rustix::net::connect(fd, &to) {
            Err(Errno::INPROGRESS | Errno::ALREADY | Errno::INTR) => {
                self.is_writable = false;
                self.output = Some(SocketWrite::Connect(to));
                return None;
            }
            Ok(()) | Err(Errno::ISCONN) => Ok(()),
            Err(error) => Err(error.into()),
        };
        Some(Completion::Connected { conn: self.key, result })
    }

    /// A partial send completes too. The shard then sends the rest.
    fn send(&mut self, fd: BorrowedFd<'_>, batch: Box<SendBatch>) -> Option<Completion> {
        let Some(result) = attempt(&mut self.is_writable, batch.send_to(fd)) else {
            self.output = Some(SocketWrite::Send(batch));
            return None;
        };
        Some(Completion::Sent { conn: self.key, result, batch: Some(batch) })
    }

    fn accept(&mut self, fd: BorrowedFd<'_>, mut count: usize, done: &mut Vec<Completion>) {
        let accept = || Ok(rustix::net::accept_with(fd, SocketFlags::CLOEXEC)?);
        while count > 0
            && let Some(result) = attempt(&mut self.is_readable, accept())
        {
            count -= 1;
            done.push(Completion::Accepted { listener: self.key as usize, result });
        }
        self.input = (count > 0).then_some(SocketRead::Accept { count });
    }

    fn receive(&mut self, fd: BorrowedFd<'_>, into: &mut [u8]) -> Option<io::Result<usize>> {
        let wanted = into.len();
        let result = rustix::net::recv(fd, into, RecvFlags::empty());
        self.received(wanted, result.map(|(bytes, _)| bytes).map_err(Into::into))
    }

    fn receive_into(
        &mut self,
        fd: BorrowedFd<'_>,
        mut receive_chunk: ReceiveChunk,
    ) -> Option<Completion> {
        let Some(result) = self.received(receive_chunk.missing(), receive_chunk.receive_from(fd))
        else {
            self.input = Some(SocketRead::ReceiveInto(receive_chunk));
            return None;
        };
        Some(Completion::ChunkReceived { conn: self.key, result, receive_chunk })
    }

    /// A short receive has emptied the socket, which saves the system call that would show it.
    fn received(&mut self, wanted: usize, result: io::Result<usize>) -> Option<io::Result<usize>> {
        if matches!(result, Ok(bytes @ 1..) if bytes < wanted) && !self.is_interrupted {
            self.is_readable = false;
        }
        attempt(&mut self.is_readable, result)
    }

    /// Ends all operations with `error`.
    fn fail(&mut self, error: Errno, done: &mut Vec<Completion>) {
        self.fail_input(error, done);
        let conn = self.key;
        done.extend(self.output.take().map(|output| match output {
            SocketWrite::Connect(_) => Completion::Connected { conn, result: Err(error.into()) },
            SocketWrite::Send(batch) => {
                Completion::Sent { conn, result: Err(error.into()), batch: Some(batch) }
            }
        }));
    }

    fn fail_input(&mut self, error: Errno, done: &mut Vec<Completion>) {
        let conn = self.key;
        let listener = self.key as usize;
        match self.input.take() {
            Some(SocketRead::Accept { count }) => {
                let failure = |_| Completion::Accepted { listener, result: Err(error.into()) };
                done.extend((0..count).map(failure));
            }
            Some(SocketRead::Receive { .. }) => {
                done.push(Completion::Received { conn, result: Err(error.into()), more: false });
            }
            Some(SocketRead::ReceiveInto(receive_chunk)) => {
                done.push(Completion::ChunkReceived {
                    conn,
                    result: Err(error.into()),
                    receive_chunk,
                });
            }
            None => {}
        }
    }
}

/// Makes a socket non-blocking, and has epoll report every change of its readiness.
fn register(fd: BorrowedFd<'_>, epoll: BorrowedFd<'_>) -> rustix::io::Result<()> {
    rustix::io::ioctl_fionbio(fd, true)?;
    let events = EventFlags::IN | EventFlags::OUT | EventFlags::ET | INTERRUPTIONS;
    epoll::add(epoll, fd, EventData::new_u64(fd.as_raw_fd() as u64), events)
}

/// The result of a system call, or `None` if the call must be repeated. Clears `is_ready` if the
/// repetition must wait for an event.
fn attempt<T>(is_ready: &mut bool, result: io::Result<T>) -> Option<io::Result<T>> {
    match result.as_ref().map_err(io::Error::kind) {
        Err(ErrorKind::WouldBlock) => *is_ready = false,
        Err(ErrorKind::Interrupted) => {}
        _ => return Some(result),
    }
    None
}
