//! [`Reactor`]: the interface through which a service uses its shard.
//!
//! Invariant: nothing here calls back into the service. Effects of a call, such as a closed
//! connection, are queued and delivered later in the turn.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlog_ids::WallTime;

use crate::buf::{BufferPool, ReadBuf, ReceiveChunk, Slice, WriteRange};
use crate::bus::Bus;
use crate::clock::Clock;
use crate::config::{ShardConfig, ZeroCopy};
use crate::congestion::HostCongestionControl;
use crate::conn::{Conn, ConnPhase, Conns, ReceiveState, SendPath};
use crate::fs::File;
use crate::helper::{JobQueue, JobRunners};
use crate::mailbox::Mailbox;
use crate::output::SpareBuffers;
use crate::seam::{Ring, Socket};
use crate::service::{CloseReason, ConnId, ShardId};
use crate::stats::{self, IoCounts, ReactorStats};
use crate::tls::channel;
use crate::tls::channel::TlsStage;
use crate::tls::handshakes::Handshakes;
use crate::uring::{BufferGroupId, LentBuffer};

/// The size in bytes of a request's first receive, when the rest of the request is likely to go
/// into a [`ReceiveChunk`].
const HEAD_BYTES: usize = 4 << 10;
/// After this many receives without a receive chunk, the connection returns to normal receives.
const HEADS_MAX: u8 = 4;
/// A turn starts receives into receive chunks for about this many bytes, which is what the large
/// receive buffers hold. The kernel copies them while it submits, so more would delay the disk's
/// writes and all responses, and push the records out of the CPU's cache.
const CHUNK_BYTES_PER_TURN: usize = 2 << 20;
/// The most sockets whose waiting input is counted at a time, which takes about 100 µs.
const COUNTED_SOCKETS_MAX: usize = 256;

/// One end of a connection between two threads of this process. It has no address, so no other
/// process can reach it. See [`Reactor::adopt`].
#[derive(Debug)]
pub struct Pipe(pub(crate) Socket);

impl Pipe {
    /// Both ends of a new connection.
    ///
    /// # Errors
    /// The process has no file descriptors left.
    pub fn pair() -> io::Result<[Pipe; 2]> {
        Ok(Socket::pair()?.map(Pipe))
    }
}

/// A listening socket of this shard.
pub(crate) struct ListeningSocket {
    /// Its index in the configuration.
    pub(crate) index: usize,
    pub(crate) socket: Socket,
    pub(crate) address: SocketAddr,
    pub(crate) congestion: HostCongestionControl,
}

impl ListeningSocket {
    /// Listens again after [another thread](crate::clients) has shut the socket down.
    pub(crate) fn listen_again(&self) -> io::Result<()> {
        let Some(socket) = self.socket.in_kernel() else { return Ok(()) };
        // The socket has lost its port if the kernel had chosen that. Otherwise this call fails.
        match socket.bind(&self.address.into()) {
            Err(error) if error.kind() != io::ErrorKind::InvalidInput => Err(error),
            _ => socket.listen(crate::net::LISTEN_BACKLOG),
        }
    }
}

/// The settings from `ShardConfig` that the running loop needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ShardLimits {
    pub(crate) connections_max: usize,
    pub(crate) small_buffer_bytes: usize,
    pub(crate) large_buffers: usize,
    pub(crate) zero_copy: ZeroCopy,
    pub(crate) spin: Duration,
    pub(crate) coalesce: Duration,
}

impl ShardLimits {
    pub(crate) fn of(config: &ShardConfig) -> ShardLimits {
        ShardLimits {
            connections_max: config.connections_max,
            small_buffer_bytes: config.receive_small_buffer_bytes,
            large_buffers: usize::from(config.receive_buffers),
            zero_copy: config.zero_copy,
            spin: config.spin,
            coalesce: config.coalesce,
        }
    }
}

/// Work that the service's calls have queued for later in the turn.
#[derive(Default)]
pub(crate) struct DeferredWork {
    /// Connections with something new to send.
    pub(crate) dirty: Vec<ConnId>,
    /// Closed connections that have not been reported to the service yet.
    pub(crate) closed: Vec<(ConnId, CloseReason)>,
    /// Resumed connections with bytes waiting.
    pub(crate) replay: Vec<ConnId>,
    /// Connections paused in this turn, whose receive is to be stopped unless they are resumed.
    pub(crate) pausing: Vec<ConnId>,
    /// Connections that wait to receive into their receive chunks, the oldest first.
    pub(crate) chunk_receives: VecDeque<ConnId>,
}

/// A shard, as its service sees it.
pub struct Reactor<M> {
    pub(crate) ring: Ring,
    pub(crate) conns: Conns,
    pub(crate) spares: SpareBuffers,
    pub(crate) bus: Bus<M>,
    pub(crate) mailbox: Arc<Mailbox<M>>,
    pub(crate) listening: Vec<ListeningSocket>,
    pub(crate) limits: ShardLimits,
    pub(crate) counts: IoCounts,
    pub(crate) wake_at: Option<Instant>,
    pub(crate) stopping: bool,
    pub(crate) deferred: DeferredWork,
    /// Bytes that arrived for paused connections.
    pub(crate) stashed: usize,
    /// See [`Reactor::throttle_receives`].
    is_throttled: bool,
    /// Connections that wait for receive buffers, ordered by the turn since which they wait.
    pub(crate) starved: VecDeque<(u64, ConnId)>,
    /// Sockets of ended connections, closed once every operation that uses them is submitted.
    pub(crate) sockets_to_close: Vec<Socket>,
    pool: BufferPool,
    pub(crate) helpers: JobRunners,
    pub(crate) handshakes: Handshakes<ConnId>,
    pub(crate) clock: Clock,
}

/// The parts a [`Reactor`] is made of.
pub(crate) struct ReactorComponents<M> {
    pub(crate) ring: Ring,
    pub(crate) bus: Bus<M>,
    pub(crate) mailbox: Arc<Mailbox<M>>,
    pub(crate) helpers: JobRunners,
    pub(crate) pool: BufferPool,
    pub(crate) listening: Vec<ListeningSocket>,
    pub(crate) limits: ShardLimits,
}

impl<M: Send + 'static> Reactor<M> {
    pub(crate) fn new(parts: ReactorComponents<M>) -> Reactor<M> {
        Reactor {
            ring: parts.ring,
            conns: Conns::default(),
            spares: SpareBuffers::default(),
            bus: parts.bus,
            mailbox: parts.mailbox,
            listening: parts.listening,
            limits: parts.limits,
            counts: IoCounts::default(),
            wake_at: None,
            stopping: false,
            deferred: DeferredWork::default(),
            stashed: 0,
            is_throttled: false,
            starved: VecDeque::new(),
            sockets_to_close: Vec::new(),
            pool: parts.pool,
            helpers: parts.helpers,
            handshakes: Handshakes::new(),
            clock: Clock::new(),
        }
    }

    /// This shard.
    pub fn shard(&self) -> ShardId {
        self.bus.me()
    }

    /// How many shards there are.
    pub fn shards(&self) -> usize {
        self.bus.shards()
    }

    /// The percentage of its time in which a shard has had work lately. It is renewed twice a
    /// second while that shard takes turns.
    pub fn busy_percent(&self, shard: ShardId) -> u32 {
        self.bus.load_of(shard).busy_percent()
    }

    /// When this turn began.
    pub fn now(&self) -> Instant {
        self.clock.now
    }

    /// Reads the clock again, to measure work within a turn. [`Reactor::now`] is cheaper.
    pub fn read_clock(&self) -> Instant {
        crate::seam::now()
    }

    /// When this turn began, on the clock for timestamps.
    pub fn wall_time(&self) -> WallTime {
        WallTime::from_millis(self.clock.wall_ms)
    }

    /// When this turn began, on the clock for timeouts. It matched the wall clock when the shard
    /// started and does not jump when that is set. It includes long suspensions of the machine.
    pub fn steady_ms(&self) -> i64 {
        self.clock.steady_ms()
    }

    /// Chunk memory of this shard.
    pub fn pool(&mut self) -> &mut BufferPool {
        &mut self.pool
    }

    /// The number of connections of this shard, including those that are still closing.
    pub fn connections(&self) -> usize {
        self.conns.len()
    }

    /// The shard's counters. This costs a system call.
    pub fn stats(&self) -> ReactorStats {
        let IoCounts { turns, turns_busy, messages, wakeups, connections_refused, sent, copied } =
            self.counts;
        ReactorStats {
            cpu: stats::thread_cpu(),
            turns,
            turns_busy,
            submissions: self.ring.submissions(),
            messages,
            wakeups,
            messages_waiting: self.bus.waiting(),
            connections: self.connections(),
            connections_refused,
            sent,
            held_bytes: self.pool.held_bytes(),
            retired_bytes: self.pool.retired_bytes(),
            copied,
        }
    }

    /// Copies `bytes` to the connection's output queue, which is sent at the end of the turn.
    pub fn send(&mut self, conn: ConnId, bytes: &[u8]) {
        if let Some(found) = self.conns.get_mut(conn).filter(|found| found.is_open()) {
            found.output.push(bytes, &mut self.spares);
            self.mark_dirty(conn);
        }
    }

    /// Like [`Reactor::send`], but a large vector is queued without a copy.
    pub fn send_owned(&mut self, conn: ConnId, bytes: Vec<u8>) {
        if let Some(found) = self.conns.get_mut(conn).filter(|found| found.is_open()) {
            found.output.push_owned(bytes, &mut self.spares);
            self.mark_dirty(conn);
        }
    }

    /// Sends bytes without copying them, in order with [`Reactor::send`]; they are kept until sent.
    pub fn send_slice(&mut self, conn: ConnId, slice: Slice) {
        if let Some(found) = self.conns.get_mut(conn).filter(|found| found.is_open()) {
            found.output.push_slice(slice);
            self.mark_dirty(conn);
        }
    }

    /// Exempts a connection from [`ShardConfig::socket_unsent_bytes`], because its own protocol
    /// bounds its output.
    pub fn lift_unsent_limit(&self, conn: ConnId) {
        if let Some(found) = self.conns.get(conn) {
            found.socket.lift_unsent_limit();
        }
    }

    /// Bytes of a connection's output that the kernel has not taken yet.
    pub fn queued_bytes(&self, conn: ConnId) -> usize {
        self.conns.get(conn).map_or(0, |found| found.output.bytes() + found.sending)
    }

    /// Bytes of a connection's zero-copy sends whose memory the kernel still holds. The kernel
    /// releases them when the peer has acknowledged them.
    pub fn lent_bytes(&self, conn: ConnId) -> usize {
        self.conns.get(conn).map_or(0, |found| found.lent)
    }

    /// A number that changes whenever the peer takes some of the connection's output. It includes
    /// the kernel's send buffer, which a slow peer needs many seconds to empty. That costs a system
    /// call while output is waiting.
    pub fn output_progress(&self, conn: ConnId) -> u64 {
        self.conns.get(conn).map_or(0, |found| {
            if found.is_flushed() {
                found.sent
            } else {
                found.sent.wrapping_sub(found.socket.unacknowledged_bytes() as u64)
            }
        })
    }

    /// Receives a connection's next bytes into `receive_chunk`, without a copy if possible, and
    /// then calls [`crate::Service::chunk_received`], even if the connection is paused meanwhile.
    /// Call it while handling received bytes.
    pub fn receive_into(&mut self, conn: ConnId, receive_chunk: ReceiveChunk) {
        let Some(found) = self.conns.get_mut(conn).filter(|found| found.is_open()) else { return };
        found.receive_chunk = Some(receive_chunk);
        // The kernel cannot decrypt, so with TLS the receive goes on and its plaintext is copied.
        if found.tls.is_none() {
            found.heads = HEADS_MAX;
            self.stop_receive(conn);
        }
    }

    /// Keeps a part of the bytes that [`crate::Service::received`] is handling, without a copy.
    /// Returns `None` if the caller has to copy them: when they do not lie in a receive buffer of
    /// io_uring, or when too many buffers are lent already.
    pub fn lend(&mut self, bytes: &[u8]) -> Option<LentBuffer> {
        let Ring::Uring(ring) = &mut self.ring else { return None };
        ring.lend(bytes)
    }

    /// Pauses receiving. `received` is not called until [`Reactor::resume`]. Bytes that the kernel
    /// still delivers are buffered until then.
    pub fn pause(&mut self, conn: ConnId) {
        let Some(found) = self.conns.get_mut(conn).filter(|found| !found.paused) else { return };
        found.paused = true;
        if found.receiving == ReceiveState::On {
            self.deferred.pausing.push(conn);
        }
    }

    /// The total bytes buffered for all paused connections, and for incomplete TLS records and
    /// handshakes.
    pub fn stashed_bytes(&self) -> usize {
        self.stashed + self.handshakes.held_bytes
    }

    /// The bytes in the sockets of the connections that wait for their turn to receive. Each socket
    /// takes a system call, so the count ends at `enough`, or after [`COUNTED_SOCKETS_MAX`].
    pub fn waiting_input_bytes(&self, enough: u64) -> u64 {
        let starved = self.starved.iter().map(|(_, conn)| conn);
        let mut bytes = 0;
        for conn in self.deferred.chunk_receives.iter().chain(starved).take(COUNTED_SOCKETS_MAX) {
            if bytes >= enough {
                break;
            }
            let found = self.conns.get(*conn).filter(|found| found.is_open() && !found.paused);
            bytes += found.map_or(0, |found| found.socket.unread_bytes());
        }
        bytes
    }

    /// Turns throttling on or off. While throttled, each accepted connection receives one small
    /// buffer at a time, so a pause takes effect at once. Otherwise the kernel may fill every
    /// receive buffer for a connection before it can be paused. Receive chunks are not limited.
    /// Turning throttling on visits every connection.
    pub fn throttle_receives(&mut self, is_throttled: bool) {
        let was_throttled = self.is_throttled;
        self.is_throttled = is_throttled;
        if is_throttled && !was_throttled {
            for conn in self.conns.ids() {
                if self.conns.get(conn).is_some_and(|found| found.is_accepted && found.is_open()) {
                    self.stop_receive(conn);
                }
            }
        }
    }

    /// Resumes receiving after a pause.
    pub fn resume(&mut self, conn: ConnId) {
        let Some(found) = self.conns.get_mut(conn).filter(|found| found.paused) else { return };
        found.paused = false;
        if found.ended || !found.stash.is_empty() {
            self.deferred.replay.push(conn);
        } else {
            self.arm(conn);
        }
    }

    /// Closes the connection once all output queued so far has been sent. Nothing more is received,
    /// and output queued after this call is dropped. A connection that is still connecting, or in
    /// its TLS handshake, is closed at once.
    pub fn close(&mut self, conn: ConnId) {
        let Some(found) = self.conns.get_mut(conn).filter(|found| found.is_open()) else { return };
        if let Some(tls) = found.tls.as_mut().filter(|tls| tls.stage == TlsStage::Established) {
            tls.stage = TlsStage::Closing;
        }
        let is_handshaking = found.tls.as_ref().is_some_and(|tls| tls.is_handshaking());
        if !found.is_flushed() && found.phase == ConnPhase::Open && !is_handshaking {
            found.phase = ConnPhase::Flushing;
            self.mark_dirty(conn);
        } else {
            self.end(conn, CloseReason::Local);
        }
    }

    /// Closes at once. Output that is not sent yet, or still lent to the kernel, is dropped.
    pub fn abort(&mut self, conn: ConnId) {
        self.end(conn, CloseReason::Local);
    }

    /// Like [`Reactor::abort`], but also takes back the output that the kernel has not delivered.
    /// The kernel would otherwise go on trying for minutes.
    pub fn revoke(&mut self, conn: ConnId) {
        if let Some(found) = self.conns.get(conn)
            && found.socket.unacknowledged_bytes() > 0
        {
            found.socket.reset();
        }
        self.abort(conn);
    }

    /// Connects to a peer. [`crate::Service::connected`] or [`crate::Service::closed`] reports the
    /// outcome. Output that is queued before then is sent once the connection is established.
    ///
    /// # Errors
    /// The socket cannot be created.
    pub fn connect(&mut self, to: SocketAddr) -> io::Result<ConnId> {
        let conn = self.conns.insert(Conn::new(Socket::outgoing(to)?, ConnPhase::Connecting));
        let fd = self.conns.get(conn).map(Conn::descriptor).expect("just inserted");
        self.ring.connect(Conns::key(conn), fd, to);
        Ok(conn)
    }

    /// Whether the peer's machine has yet to answer a [`Reactor::connect`].
    pub fn is_connecting(&self, conn: ConnId) -> bool {
        self.conns.get(conn).is_some_and(|found| found.phase == ConnPhase::Connecting)
    }

    /// Makes one end of a [`Pipe`] a connection of this shard. It is established at once.
    pub fn adopt(&mut self, Pipe(socket): Pipe) -> ConnId {
        let conn = self.conns.insert(Conn::new(socket, ConnPhase::Open));
        self.arm(conn);
        conn
    }

    /// Writes whole blocks to a file; see [`crate::Service::disk_done`].
    pub fn write(&mut self, file: &File, at: u64, range: WriteRange, token: u64) {
        self.ring.write(file.clone(), at, range, token);
    }

    /// Reads up to `bytes` into the start of the buffer.
    pub fn read(&mut self, file: &File, at: u64, buf: ReadBuf, bytes: usize, token: u64) {
        self.ring.read(file.clone(), at, buf, bytes, token);
    }

    /// Flushes a file's data (fdatasync).
    pub fn sync(&mut self, file: &File, token: u64) {
        self.ring.sync(file.clone(), token);
    }

    /// Allocates `from..to` of a file and extends its size.
    pub fn allocate(&mut self, file: &File, from: u64, to: u64, token: u64) {
        self.ring.allocate(file.clone(), from, to, token);
    }

    /// Sends a message to a shard. Returns the message as an error if the lane is full.
    pub fn post(&mut self, to: ShardId, message: M) -> Result<(), M> {
        self.bus.post(to, message)
    }

    /// Runs a job on a helper thread, after this shard's earlier jobs. The result arrives as a
    /// message from this shard itself. A job must not panic.
    pub fn blocking(&mut self, job: Box<dyn FnOnce() -> M + Send>) {
        self.helpers.ordered.give(&self.mailbox, job);
    }

    /// Returns a function with which any thread can send this shard one message. The message
    /// arrives as one from this shard itself. If the shard has stopped by then, the message is
    /// dropped.
    pub fn return_address(&self) -> impl FnOnce(M) + Send + use<M> {
        let mailbox = Arc::clone(&self.mailbox);
        move |message| {
            if !mailbox.is_stopped() {
                mailbox.post(message);
            }
        }
    }

    /// Like [`Reactor::blocking`], but on a pool that all shards share: jobs run concurrently, in
    /// any order. They never wait for the jobs of a disk.
    pub fn blocking_unordered(&mut self, job: Box<dyn FnOnce() -> M + Send>) {
        self.helpers.unordered.give(&self.mailbox, job);
    }

    /// Like [`Reactor::blocking`], but on a thread of low CPU priority. It is for long computations
    /// that must not take half of a shard's core.
    pub fn blocking_in_background(&mut self, job: Box<dyn FnOnce() -> M + Send>) {
        self.helpers.background.give(&self.mailbox, job);
    }

    /// Like [`Reactor::blocking`], but on the threads of one of the [disks](ShardConfig::disks).
    pub fn blocking_on_disk(
        &mut self,
        disk: usize,
        queue: JobQueue,
        job: Box<dyn FnOnce() -> M + Send>,
    ) {
        self.helpers.disks[disk][queue as usize].give(&self.mailbox, job);
    }

    /// Sets the time at which [`crate::Service::timer`] is called, replacing any earlier setting.
    pub fn wake_at(&mut self, at: Option<Instant>) {
        self.wake_at = at;
    }

    /// Ends this shard's loop after this turn. Connections are dropped; file operations in flight
    /// complete, but are not reported.
    pub fn stop(&mut self) {
        self.stopping = true;
    }
}

impl<M> Reactor<M> {
    pub(crate) fn mark_dirty(&mut self, conn: ConnId) {
        if let Some(found) = self.conns.get_mut(conn)
            && !found.dirty
        {
            found.dirty = true;
            self.deferred.dirty.push(conn);
        }
    }

    /// Submits a receive, unless one is in flight or the connection should not receive now.
    pub(crate) fn arm(&mut self, conn: ConnId) {
        let Some(found) = self.conns.get_mut(conn) else { return };
        let stage = found.tls.as_ref().map(|tls| tls.stage);
        let is_held = match stage {
            Some(TlsStage::Handshaking) => false,
            Some(TlsStage::Computing) => true,
            _ => found.paused && found.receive_chunk.is_none(),
        };
        if found.phase != ConnPhase::Open
            || is_held
            || found.ended
            || found.receiving != ReceiveState::Off
        {
            return;
        }
        found.receiving = ReceiveState::On;
        let key = Conns::key(conn);
        let fd = found.descriptor();
        if stage.is_some_and(|stage| stage == TlsStage::Handshaking || found.paused) {
            // The next bytes may end the handshake's step or the receive chunk, and then none may
            // follow.
            self.ring.receive_once(key, fd, BufferGroupId::Small, self.limits.small_buffer_bytes);
        } else if found.receive_chunk.is_some() && stage.is_none() {
            found.receiving = ReceiveState::Starved;
            self.deferred.chunk_receives.push_back(conn);
        } else if found.heads > 0 {
            found.heads -= 1;
            self.ring.receive_once(key, fd, BufferGroupId::Small, HEAD_BYTES);
        } else if self.is_throttled && found.is_accepted {
            self.ring.receive_once(key, fd, BufferGroupId::Small, self.limits.small_buffer_bytes);
        } else {
            self.ring.receive(key, fd, found.group);
        }
    }

    /// Moves a connection to another buffer group by stopping its receive, which then restarts.
    pub(crate) fn move_to(&mut self, conn: ConnId, group: BufferGroupId) {
        let Some(found) = self.conns.get_mut(conn) else { return };
        found.misfits = 0;
        found.group = group;
        self.stop_receive(conn);
    }

    /// Cancels the receive in flight. Its last completion starts the next receive, if one is
    /// wanted. A receive into a receive chunk is not cancelled, because its memory is already
    /// reserved.
    fn stop_receive(&mut self, conn: ConnId) {
        if let Some(found) = self.conns.get_mut(conn)
            && found.receiving == ReceiveState::On
        {
            found.receiving = ReceiveState::Stopping;
            self.ring.cancel_receive(Conns::key(conn), found.descriptor());
        }
    }

    /// Closes the connection and invalidates its id. The service is notified later.
    pub(crate) fn end(&mut self, conn: ConnId, why: CloseReason) {
        self.take_down(conn, Some(why));
    }

    /// Drops a connection without notifying the service.
    pub(crate) fn forget(&mut self, conn: ConnId) {
        self.take_down(conn, None);
    }

    fn take_down(&mut self, conn: ConnId, mut why: Option<CloseReason>) {
        let Some(found) = self.conns.get_mut(conn) else { return };
        if found.phase == ConnPhase::Dead {
            return;
        }
        found.phase = ConnPhase::Dead;
        found.receive_chunk = None;
        self.stashed -= std::mem::take(&mut found.stash).len();
        found.output.clear(&mut self.spares);
        if let Some(tls) = found.tls.take() {
            self.handshakes.held_bytes -= tls.held_bytes();
            if let TlsStage::Failed(failure) = tls.stage {
                why = why.and(Some(CloseReason::Tls(failure)));
            }
        }
        if found.in_ring() {
            self.ring.cancel_all_of(found.descriptor());
            // Cancellation can miss a send whose peer has hung up and reads nothing (seen on Linux
            // 6.18). Shutting the socket down ends that send.
            found.socket.shut_down();
        }
        if found.lent > 0 {
            // A closed socket would keep the lent memory for minutes if its peer reads nothing.
            found.socket.reset();
        }
        if let Some(why) = why {
            self.deferred.closed.push((conn, why));
        }
        self.free_if_done(conn);
    }

    /// Frees a closed connection once it has no operation left in the ring.
    pub(crate) fn free_if_done(&mut self, conn: ConnId) {
        let done = self.conns.get(conn).is_some_and(|c| c.phase == ConnPhase::Dead && !c.in_ring());
        if done {
            self.sockets_to_close.push(self.conns.remove(conn).socket);
        }
    }

    /// Hands new output to the ring, at the end of a turn that has `received` this many bytes.
    pub(crate) fn flush_output(&mut self, received: usize) {
        let mut dirty = std::mem::take(&mut self.deferred.dirty);
        let secured =
            dirty.iter().filter_map(|conn| self.conns.get(*conn)).filter(|it| it.tls.is_some());
        let tls_bytes = channel::batch_bytes(received, secured.map(|it| it.output.bytes()));
        for conn in dirty.drain(..) {
            let Some(found) = self.conns.get_mut(conn) else { continue };
            found.dirty = false;
            let sends = matches!(found.phase, ConnPhase::Open | ConnPhase::Flushing);
            if !sends || found.sending > 0 {
                continue;
            }
            if let Some(tls) = &mut found.tls {
                match tls.seal(&mut found.output, &mut self.spares, tls_bytes) {
                    Ok(Some(batch)) => found.send(&mut self.ring, conn, batch, SendPath::Copy),
                    Ok(None) if found.phase == ConnPhase::Open => {}
                    Ok(None) => self.end(conn, CloseReason::Local),
                    Err(why) => self.end(conn, CloseReason::Tls(why)),
                }
            } else if let Some(batch) = found.output.take(&mut self.spares) {
                let path = found.send_path(self.limits.zero_copy, &batch);
                found.send(&mut self.ring, conn, batch, path);
            }
        }
        self.deferred.dirty = dirty;
    }

    /// Stops the receives of connections that were paused in this turn and still are: a pause that
    /// ends within its turn costs nothing.
    pub(crate) fn stop_paused(&mut self) {
        let mut pausing = std::mem::take(&mut self.deferred.pausing);
        for conn in pausing.drain(..) {
            if self.conns.get(conn).is_some_and(|it| it.paused && it.phase != ConnPhase::Dead) {
                self.stop_receive(conn);
            }
        }
        self.deferred.pausing = pausing;
    }

    /// Starts this turn's receives into receive chunks, and returns whether they fill the turn.
    pub(crate) fn start_chunk_receives(&mut self) -> bool {
        let mut expected_bytes = 0;
        while expected_bytes < CHUNK_BYTES_PER_TURN
            && let Some(conn) = self.deferred.chunk_receives.pop_front()
        {
            let Some(found) = self.conns.get_mut(conn) else { continue };
            if let Some(receive_chunk) = found.receive_chunk.take() {
                // A slow sender counts only with what it is likely to have sent.
                let missing = receive_chunk.missing();
                expected_bytes += found.partial_receive_bytes.unwrap_or(missing).min(missing);
                found.receiving = ReceiveState::On;
                self.ring.receive_into(Conns::key(conn), found.descriptor(), receive_chunk);
            } else {
                found.receiving = ReceiveState::Off;
                self.arm(conn);
            }
        }
        expected_bytes >= CHUNK_BYTES_PER_TURN
    }

    /// Restarts receives that ran out of buffers, a few per turn, the oldest first.
    pub(crate) fn rearm_starved(&mut self) {
        for _ in 0..self.starved.len().min(self.limits.large_buffers) {
            let Some((_, conn)) = self.starved.pop_front() else { break };
            let Some(found) = self.conns.get_mut(conn) else { continue };
            if found.receiving == ReceiveState::Starved {
                found.receiving = ReceiveState::Off;
                self.arm(conn);
            }
        }
    }
}
