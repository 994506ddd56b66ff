//! The operations of [`crate::uring::Ring`] on the simulated network and disk.
//!
//! Invariant: as with io_uring, each operation has exactly one final completion, even if it is
//! cancelled. File operations complete in any order.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Deref;
use std::os::fd::RawFd;

use super::disk::{Disk, DiskFault};
use super::net::{Reader, Socket, SocketId};
use super::{Micros, NOW, World, current, error, with};
use crate::buf::{ReadBuf, ReceiveChunk, WriteRange};
use crate::fs::File;
use crate::seam;
use crate::uring::{self, BufferGroupId, SendBatch, ZeroCopyNotification};

/// How long the network keeps the memory of a zero-copy send.
const RELEASE_DELAY: Micros = 200;

pub(super) type Completion = uring::RingCompletion<Accepted, Buffer>;

/// An accepted connection that its shard has not taken yet.
pub(crate) struct Accepted(SocketId);

impl From<Accepted> for seam::Socket {
    fn from(accepted: Accepted) -> seam::Socket {
        seam::Socket::Simulated(Socket(accepted.0))
    }
}

/// Received bytes.
pub(crate) struct Buffer(Vec<u8>, BufferGroupId);

impl Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl seam::RingBuffer for Buffer {
    fn group(&self) -> BufferGroupId {
        self.1
    }

    fn recycle(self, _ring: &mut seam::Ring) {}
}

/// The shard that submitted an operation, and its key for the connection or listener.
#[derive(Clone, Copy)]
pub(super) struct Owner {
    shard: usize,
    key: u64,
}

/// A receive in flight.
pub(super) enum Receive {
    Buffers { group: BufferGroupId, bytes_max: usize, multishot: bool },
    ReceiveChunk(ReceiveChunk),
}

/// A file operation that has not taken effect yet.
pub(super) struct FileOp {
    file: File,
    token: u64,
    kind: FileOpKind,
}

enum FileOpKind {
    Write { at: u64, range: Submitted },
    Read { at: u64, buf: ReadBuf, bytes: usize },
    Sync,
    Allocate { to: u64 },
}

/// A range, and the bytes that it had when its write began.
struct Submitted {
    range: WriteRange,
    bytes: Vec<u8>,
}

impl Submitted {
    /// Reads the memory a second time, as a device with checksums does.
    fn into_bytes(self) -> Vec<u8> {
        assert!(self.range.parts().concat() == self.bytes, "a buffer has changed during its write");
        self.bytes
    }
}

impl FileOp {
    pub(super) fn execute(self, disks: &mut [Disk]) -> Completion {
        let file = self.file.simulated();
        let mut read = None;
        let disk = &mut disks[file.disk];
        let result = match self.kind {
            FileOpKind::Write { at, range } => {
                let bytes = range.into_bytes();
                disk.write(file, at, &bytes).map(|()| bytes.len())
            }
            FileOpKind::Read { at, mut buf, bytes } => {
                let mut bytes = vec![0; bytes];
                let result = disk.read(file, at, &mut bytes);
                buf.fill_with(&bytes[..*result.as_ref().unwrap_or(&0)]);
                read = Some(buf);
                result
            }
            FileOpKind::Sync => disk.sync(file).map(|()| 0),
            FileOpKind::Allocate { to } => disk.allocate(file, to).map(|()| 0),
        };
        Completion::Disk { token: self.token, result: result.map(|bytes| bytes as u32), read }
    }

    /// Abandons the operation because the process died. A write may still be partly done.
    pub(super) fn abandon(self, disks: &mut [Disk]) {
        if let FileOpKind::Write { at, range } = self.kind {
            let file = self.file.simulated();
            disks[file.disk].write_part(file, at, &range.into_bytes());
        }
    }
}

/// The ring of one simulated shard.
pub(crate) struct Ring {
    shard: usize,
    /// The size of a receive buffer, by [`BufferGroupId`].
    buffer_bytes: [usize; 2],
    /// The socket of each connection that has received into buffers.
    sockets: BTreeMap<u64, SocketId>,
}

impl Ring {
    pub(super) fn new(shard: usize, buffer_bytes: [usize; 2]) -> Ring {
        Ring { shard, buffer_bytes, sockets: BTreeMap::new() }
    }

    fn owner(&self, key: u64) -> Owner {
        Owner { shard: self.shard, key }
    }

    pub(crate) fn has_completions(&mut self) -> bool {
        with(|world| !world.shard(self.shard).completions.is_empty())
    }

    pub(crate) fn reap(&mut self) -> Vec<Completion> {
        with(|world| std::mem::take(&mut world.shard(self.shard).completions))
    }

    pub(crate) fn accept(&mut self, listener: usize, fd: RawFd) {
        with(|world| {
            let found = world.net.listeners.get_mut(&(fd as SocketId)).expect("it listens");
            found.accepts.push(self.owner(listener as u64));
            world.continue_accept(fd as SocketId);
        });
    }

    pub(crate) fn connect(&mut self, conn: u64, fd: RawFd, to: SocketAddr) {
        with(|world| {
            world.net.sockets[fd as SocketId].connector = Some(self.owner(conn));
            world.connect(fd as SocketId, to);
        });
    }

    pub(crate) fn receive(&mut self, conn: u64, fd: RawFd, group: BufferGroupId) {
        let bytes_max = self.buffer_bytes[group as usize];
        self.start_receive(conn, fd, Receive::Buffers { group, bytes_max, multishot: true });
    }

    pub(crate) fn receive_once(
        &mut self,
        conn: u64,
        fd: RawFd,
        group: BufferGroupId,
        bytes: usize,
    ) {
        let bytes_max = self.buffer_bytes[group as usize].min(bytes);
        self.start_receive(conn, fd, Receive::Buffers { group, bytes_max, multishot: false });
    }

    pub(crate) fn receive_into(&mut self, conn: u64, fd: RawFd, receive_chunk: ReceiveChunk) {
        self.start_receive(conn, fd, Receive::ReceiveChunk(receive_chunk));
    }

    fn start_receive(&mut self, conn: u64, fd: RawFd, receive: Receive) {
        let id = fd as SocketId;
        let reader = Reader::Shard(self.owner(conn), receive);
        self.sockets.insert(conn, id);
        with(|world| {
            let before = world.net.sockets[id].reader.replace(reader);
            assert!(before.is_none(), "a connection has one receive in flight");
            world.continue_receive(id);
        });
    }

    pub(crate) fn send(&mut self, conn: u64, fd: RawFd, batch: Box<SendBatch>, zero_copy: bool) {
        let owner = self.owner(conn);
        let machine = current();
        let send = move |world: &mut World| {
            // A process that has crashed, even earlier in this turn, sends nothing more.
            let has_crashed = world.machine(machine).disks[0].crashed().is_some();
            if !has_crashed && world.shards[owner.shard].is_some() {
                world.net.sockets[fd as SocketId].sender = Some((owner, batch, zero_copy));
                world.continue_send(fd as SocketId);
            }
        };
        with(|world| {
            let blocked_until = world.shard(owner.shard).blocked_until;
            if blocked_until > NOW.get() {
                world.at(blocked_until, move || with(send));
            } else {
                send(world);
            }
        });
    }

    /// Cancels a receive. Like the real ring, it does not cancel a receive into a `ReceiveChunk`.
    pub(crate) fn cancel_receive(&mut self, conn: u64) {
        with(|world| {
            let reader = &mut world.net.sockets[self.sockets[&conn]].reader;
            let found =
                reader.take_if(|it| matches!(it, Reader::Shard(_, Receive::Buffers { .. })));
            if let Some(Reader::Shard(owner, receive)) = found {
                world.fail_receive(owner, receive, libc::ECANCELED);
            }
        });
    }

    pub(crate) fn cancel_all_of(&mut self, fd: RawFd) {
        with(|world| {
            let socket = &mut world.net.sockets[fd as SocketId];
            socket.failure = Some(libc::ECANCELED);
            if let Some(Reader::Shard(owner, receive)) = socket.reader.take() {
                world.fail_receive(owner, receive, libc::ECANCELED);
            }
            world.finish_connect(fd as SocketId);
            world.continue_send(fd as SocketId);
        });
    }

    pub(crate) fn write(&mut self, file: File, at: u64, range: WriteRange, token: u64) {
        let range = Submitted { bytes: range.parts().concat(), range };
        self.start(FileOp { file, token, kind: FileOpKind::Write { at, range } });
    }

    pub(crate) fn read(&mut self, file: File, at: u64, buf: ReadBuf, bytes: usize, token: u64) {
        assert!(bytes <= buf.capacity(), "a read fits its buffer");
        self.start(FileOp { file, token, kind: FileOpKind::Read { at, buf, bytes } });
    }

    pub(crate) fn sync(&mut self, file: File, token: u64) {
        self.start(FileOp { file, token, kind: FileOpKind::Sync });
    }

    pub(crate) fn allocate(&mut self, file: File, from: u64, to: u64, token: u64) {
        assert!(from < to, "an allocation has bytes");
        self.start(FileOp { file, token, kind: FileOpKind::Allocate { to } });
    }

    /// The operation takes effect at some moment between its submission and its completion.
    fn start(&mut self, op: FileOp) {
        let shard = self.shard;
        let machine = current();
        with(|world| {
            let disk = &mut world.machine(machine).disks[op.file.simulated().disk];
            let done = match op.kind {
                FileOpKind::Write { .. } if !op.file.is_direct() => {
                    disk.buffered_write_times(false).1
                }
                FileOpKind::Write { .. } | FileOpKind::Sync => {
                    disk.occupy();
                    disk.completion_time(NOW.get())
                }
                FileOpKind::Read { .. } | FileOpKind::Allocate { .. } => {
                    disk.completion_time(NOW.get())
                }
            };
            let effect = world.random.range(NOW.get()..done);
            let key = world.scheduled;
            world.shard(shard).file_ops.insert(key, op);
            world.at(effect, move || {
                with(|world| {
                    let state = world.shards[shard].as_mut();
                    let Some(op) = state.and_then(|it| it.file_ops.remove(&key)) else { return };
                    let completion = op.execute(&mut world.machine(machine).disks);
                    world.at(done, move || with(|world| world.complete(shard, completion)));
                });
                machine.crash_if_due();
            });
        });
    }
}

impl World {
    fn complete(&mut self, shard: usize, completion: Completion) {
        if let Some(state) = &mut self.shards[shard] {
            state.completions.push(completion);
            self.wake_shard(shard);
        }
    }

    pub(super) fn continue_accept(&mut self, id: SocketId) {
        while let Some(listener) = self.net.listeners.get_mut(&id)
            && !listener.backlog.is_empty()
            && let Some(Owner { shard, key }) = listener.accepts.pop()
        {
            let machine = self.shards[shard].as_ref().expect("it listens while it runs").machine;
            let result = self.machines[machine.0].disks[0].inject(&[DiskFault::NoDescriptors]);
            let result = result.map(|()| Accepted(listener.backlog.pop_front().expect("checked")));
            self.complete(shard, Completion::Accepted { listener: key as usize, result });
        }
    }

    pub(super) fn finish_connect(&mut self, id: SocketId) {
        let socket = &mut self.net.sockets[id];
        if let Some(Owner { shard, key: conn }) = socket.connector.take() {
            let result = socket.failure.map_or(Ok(()), error);
            self.complete(shard, Completion::Connected { conn, result });
        }
    }

    /// Sends as much of the pending batch as fits into the send window.
    pub(super) fn continue_send(&mut self, id: SocketId) {
        let socket = &mut self.net.sockets[id];
        let available = self.net.window_bytes.saturating_sub(socket.unread_bytes);
        let goes_on = available > 0 || socket.failure.is_some();
        let Some((owner, batch, zero_copy)) = socket.sender.take_if(|_| goes_on) else { return };
        let result = socket.failure.map_or(Ok(available.min(batch.bytes())), error);
        if let Ok(bytes) = result {
            self.send(id, batch.copy_front(bytes));
        }
        let Owner { shard, key: conn } = owner;
        if !zero_copy {
            return self.complete(shard, Completion::Sent { conn, result, batch: Some(batch) });
        }
        // Like a network card, the simulated network copies nothing and releases the memory later.
        let is_reported = result.as_ref().is_ok_and(|bytes| *bytes == batch.bytes());
        if is_reported {
            self.complete(shard, Completion::Sent { conn, result: Ok(batch.bytes()), batch: None });
        }
        let released = ZeroCopyNotification { batch, result, was_copied: false, is_reported };
        self.at(NOW.get() + RELEASE_DELAY, move || {
            with(|world| world.complete(shard, Completion::Released { conn, released }));
        });
    }

    /// Delivers a socket's received bytes to the task or shard that waits for them.
    pub(super) fn continue_receive(&mut self, id: SocketId) {
        while let Some(reader) = self.net.sockets[id].reader.take() {
            let (owner, receive) = match reader {
                Reader::Shard(owner, receive) => (owner, receive),
                Reader::Task(task) => {
                    self.wake_task(task, NOW.get());
                    return;
                }
            };
            let bytes_max = match &receive {
                Receive::Buffers { .. } if self.random.percent(1) => {
                    return self.fail_receive(owner, receive, libc::ENOBUFS);
                }
                Receive::Buffers { bytes_max, .. } => *bytes_max,
                Receive::ReceiveChunk(receive_chunk) => receive_chunk.missing(),
            };
            let Some(read) = self.read(id, bytes_max) else {
                self.net.sockets[id].reader = Some(Reader::Shard(owner, receive));
                return;
            };
            let completion = match receive {
                Receive::ReceiveChunk(mut receive_chunk) => {
                    let result = read.map(|bytes| receive_chunk.fill(&bytes));
                    Completion::ChunkReceived { conn: owner.key, result, receive_chunk }
                }
                Receive::Buffers { group, multishot, .. } => {
                    let result = read.map(|it| (!it.is_empty()).then_some(Buffer(it, group)));
                    let more = multishot && matches!(result, Ok(Some(_)));
                    self.net.sockets[id].reader = more.then_some(Reader::Shard(owner, receive));
                    Completion::Received { conn: owner.key, result, more }
                }
            };
            self.complete(owner.shard, completion);
        }
    }

    fn fail_receive(&mut self, Owner { shard, key: conn }: Owner, receive: Receive, code: i32) {
        let completion = match receive {
            Receive::ReceiveChunk(receive_chunk) => {
                Completion::ChunkReceived { conn, result: error(code), receive_chunk }
            }
            Receive::Buffers { .. } => {
                Completion::Received { conn, result: error(code), more: false }
            }
        };
        self.complete(shard, completion);
    }
}
