//! The loop's turn: *take messages → reap completions → call the service → `turn_end` → submit*.
//!
//! Invariants:
//! - With io_uring, a turn makes one system call, or none if there is nothing to submit or reap.
//!   Only [splicing](crate::uring::splice) takes more.
//! - If another shard sends a message and then answers a client, the message is delivered before
//!   that client's next request. This holds because the kernel fills the completion queue only
//!   during the system call that ends a turn, and the next turn takes messages before completions.

use std::io;
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use crate::buf::ReceiveChunk;
use crate::conn::{Conn, ConnPhase, ReceiveState, SendPath};
use crate::load::{LoadMeter, ShardActivity};
use crate::output_first::OutputFirst;
use crate::reactor::{ListeningSocket, Reactor};
use crate::seam::{self, Ring, RingBuffer, Socket};
use crate::secure::{self, PlaintextSink};
use crate::service::{CloseReason, ConnId, Service, ShardId};
use crate::uring::{BufferGroupId, RawCompletion, RingCompletion, SendBatch, ZeroCopyNotification};

/// The most connections accepted per listener and turn, so that existing ones are not starved.
const ACCEPTS_ARMED: usize = 8;
/// How long accepting pauses when the process has no descriptors or memory left.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The minimum interval between log lines about refused connections.
const REFUSAL_LOG_EVERY: Duration = Duration::from_secs(10);

/// A connection moves to the small buffers after this many consecutive receives that each fill at
/// most half of a small buffer.
const SMALL_RECEIVES_TO_MOVE: u8 = 64;

/// What a turn found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TurnOutcome {
    /// There was something to do.
    Busy,
    /// There was nothing.
    Idle,
    /// The shard is to stop.
    Stop,
}

/// A shard: a service and its reactor, and the turn that drives them. The *service* is the program
/// on the shard, such as the broker. It uses the *reactor* for sockets, files and messages.
pub(crate) struct Shard<S: Service> {
    pub(crate) service: S,
    pub(crate) reactor: Reactor<S::Message>,
    /// Buffers for one turn's completions and messages. Only their capacity is kept.
    raw: Vec<RawCompletion>,
    messages: Vec<(ShardId, S::Message)>,
    /// Listeners that stopped accepting for lack of resources, until `resume_accept_at`.
    paused_listeners: Vec<usize>,
    resume_accept_at: Option<Instant>,
    refused: u64,
    refusal_logged: Option<Instant>,
    pub(crate) meter: LoadMeter,
    /// The bytes that all connections have received in this turn.
    received_bytes: usize,
    output_first: OutputFirst,
    /// Whether the last receives into receive chunks were as many as one turn may start.
    are_chunk_receives_queued: bool,
}

impl<S: Service> Shard<S> {
    pub(crate) fn new(service: S, reactor: Reactor<S::Message>) -> Shard<S> {
        Shard {
            meter: LoadMeter::new(seam::now()),
            service,
            reactor,
            raw: Vec::new(),
            messages: Vec::new(),
            paused_listeners: Vec::new(),
            resume_accept_at: None,
            refused: 0,
            refusal_logged: None,
            received_bytes: 0,
            output_first: OutputFirst::default(),
            are_chunk_receives_queued: false,
        }
    }

    /// Starts the service and begins to accept connections. Call it before the first turn.
    pub(crate) fn start(&mut self) {
        self.reactor.clock.tick();
        self.service.start(&mut self.reactor);
        for listening in &self.reactor.listening {
            self.reactor.bus.clients().listeners.insert(&listening.socket);
            for _ in 0..ACCEPTS_ARMED {
                self.reactor.ring.accept(listening.index, listening.socket.descriptor());
            }
        }
    }

    /// Arms the ring to wake the shard when another thread posts to its mailbox. An epoll ring
    /// does that from its start.
    pub(crate) fn watch_mailbox(&mut self) {
        if let Ring::Uring(ring) = &mut self.reactor.ring {
            ring.poll(self.reactor.mailbox.bell.as_raw_fd());
        }
    }

    /// Runs one turn.
    ///
    /// # Errors
    /// The kernel refuses the submission, so the shard cannot go on.
    pub(crate) fn turn(&mut self) -> io::Result<TurnOutcome> {
        // All of the turn uses this one reading of the clock, unless it asks for another.
        self.reactor.clock.tick();
        let Reactor { bus, conns, clock, .. } = &self.reactor;
        self.meter.begin_turn(clock.now, bus.load_of(bus.me()), conns.len());

        let busy = self.deliver_events();
        self.service.turn_end(&mut self.reactor);
        self.submit()?;

        if self.reactor.stopping || self.reactor.mailbox.is_stopped() {
            return Ok(TurnOutcome::Stop);
        }
        self.reactor.counts.turns += 1;
        self.reactor.counts.turns_busy += u64::from(busy);
        if !busy {
            return Ok(TurnOutcome::Idle);
        }
        self.meter.activity = ShardActivity::Working(self.reactor.now());
        Ok(TurnOutcome::Busy)
    }

    /// Tells the service all that has happened since the last turn. Returns whether anything has.
    #[inline]
    fn deliver_events(&mut self) -> bool {
        // Messages come before completions. The second invariant of this module depends on that.
        let mut busy = self.deliver_messages();
        // Other shards have accepted these connections, and have passed them on.
        for (listener, socket) in self.reactor.bus.take_arrivals() {
            self.admit(listener, socket);
            busy = true;
        }
        busy |= self.completions();
        busy |= secure::finish_steps(self);
        busy |= self.timers();
        // The calls above can resume and close connections. The service hears of that only now, so
        // that none of its callbacks runs inside another.
        busy |= self.deliver_replays();
        busy |= self.deliver_closed();
        busy
    }

    /// Hands all that the service has asked for in this turn to the kernel, in one system call.
    #[inline]
    fn submit(&mut self) -> io::Result<()> {
        self.reactor.run_handshakes();
        self.reactor.stop_paused();
        self.reactor.flush_output(std::mem::take(&mut self.received_bytes));
        self.start_receives();
        let Reactor { bus, ring, counts, sockets_to_close, .. } = &mut self.reactor;
        // A sleeping shard is woken once for all messages of this turn.
        bus.wake_receivers(|descriptor| {
            counts.wakeups += 1;
            ring.ring_doorbell(descriptor);
        });
        ring.submit()?;
        // An operation names its socket by a descriptor, which must stay valid up to the submit.
        while let Some(socket) = sockets_to_close.pop() {
            ring.close(socket);
        }
        Ok(())
    }

    /// Starts the receives that have waited for their turn, unless output comes first.
    #[inline]
    fn start_receives(&mut self) {
        let defers = self.output_first.defers_input();
        if !defers {
            self.reactor.rearm_starved();
        }
        if !defers || !self.are_chunk_receives_queued {
            self.are_chunk_receives_queued = self.reactor.start_chunk_receives();
        }
    }

    /// Whether the next turn would find something; no system call.
    pub(crate) fn has_work(&mut self) -> bool {
        let reactor = &mut self.reactor;
        reactor.ring.has_completions()
            || !reactor.bus.is_empty()
            || reactor.mailbox.is_waiting()
            || !reactor.deferred.closed.is_empty()
            || !reactor.deferred.replay.is_empty()
            || !reactor.starved.is_empty()
            || !reactor.deferred.chunk_receives.is_empty()
            || !reactor.deferred.dirty.is_empty()
    }

    /// How long the shard may sleep. `None` means that there is no deadline.
    pub(crate) fn until_next_deadline(&self) -> Option<Duration> {
        let deadlines =
            [self.reactor.wake_at, self.resume_accept_at, self.reactor.handshakes.next_deadline()];
        let next = deadlines.into_iter().flatten().min()?;
        Some(next.saturating_duration_since(seam::now()))
    }

    /// Sets the shard's sleep flag. Returns `false`, and clears the flag, if there is work after
    /// all.
    pub(crate) fn fall_asleep(&mut self) -> bool {
        // The flag comes first. A sender then either sees it and wakes this shard, or has sent its
        // message before the look below.
        self.reactor.bus.set_sleeping(true);
        let sleeps = !self.has_work() && !self.reactor.mailbox.is_stopped();
        if !sleeps {
            self.reactor.bus.set_sleeping(false);
        }
        sleeps
    }

    pub(crate) fn wake_up(&mut self) {
        self.reactor.bus.set_sleeping(false);
    }

    /// Cleans up after the last turn, without calling the service.
    pub(crate) fn finish(mut self) {
        for conn in self.reactor.conns.ids() {
            self.reactor.forget(conn);
        }
    }

    fn completions(&mut self) -> bool {
        match &mut self.reactor.ring {
            Ring::Uring(ring) => ring.reap(&mut self.raw),
            Ring::Epoll(ring) => {
                let completions = ring.reap();
                return self.complete_all(completions);
            }
            #[cfg(feature = "sim")]
            Ring::Simulated(ring) => {
                let completions = ring.reap();
                return self.complete_all(completions);
            }
        }
        let mut raw = std::mem::take(&mut self.raw);
        let busy = !raw.is_empty();
        for entry in raw.drain(..) {
            if let Some(completion) = self.reactor.ring.uring().interpret(entry) {
                self.complete(completion);
            }
        }
        self.raw = raw;
        busy
    }

    /// Returns whether there were any. This stays out of line, and so out of io_uring's loop.
    #[inline(never)]
    fn complete_all(
        &mut self,
        all: Vec<RingCompletion<impl Into<Socket>, impl RingBuffer>>,
    ) -> bool {
        let busy = !all.is_empty();
        for completion in all {
            self.complete(completion);
        }
        busy
    }

    fn complete(&mut self, completion: RingCompletion<impl Into<Socket>, impl RingBuffer>) {
        match completion {
            RingCompletion::Received { conn, result, more } => {
                let conn = self.reactor.conns.by_key(conn);
                self.received(conn, result, more);
            }
            RingCompletion::ChunkReceived { conn, result, receive_chunk } => {
                let conn = self.reactor.conns.by_key(conn);
                self.chunk_received(conn, result, receive_chunk);
            }
            RingCompletion::Sent { conn, result, batch } => {
                let conn = self.reactor.conns.by_key(conn);
                if let (Ok(bytes), Some(_)) = (&result, &batch) {
                    self.reactor.counts.sent.copy += *bytes as u64;
                    self.reactor.conns.get_mut(conn).expect("it was just found").sent +=
                        *bytes as u64;
                }
                self.sent(conn, result, batch, SendPath::Copy);
            }
            RingCompletion::Spliced { conn, bytes, batch, is_writable } => {
                let conn = self.reactor.conns.by_key(conn);
                self.reactor.counts.sent.spliced += bytes as u64;
                self.reactor.conns.get_mut(conn).expect("it was just found").sent += bytes as u64;
                let path = if is_writable { SendPath::Splice } else { SendPath::Copy };
                self.sent(conn, Ok(bytes), Some(batch), path);
            }
            RingCompletion::Released { conn, released } => {
                let conn = self.reactor.conns.by_key(conn);
                self.released(conn, released);
            }
            RingCompletion::Disk { token, result, read } => {
                self.service.disk_done(&mut self.reactor, token, result, read);
            }
            RingCompletion::Accepted { listener, result } => {
                self.accepted(listener, result.map(Into::into));
            }
            RingCompletion::Connected { conn, result } => {
                let conn = self.reactor.conns.by_key(conn);
                self.connected(conn, result);
            }
            RingCompletion::Readable { more } => {
                if !more {
                    self.watch_mailbox();
                }
            }
            RingCompletion::Doorbell => {}
        }
    }

    fn received(&mut self, conn: ConnId, result: io::Result<Option<impl RingBuffer>>, more: bool) {
        let found = self.reactor.conns.get_mut(conn).expect("kept until the ring is done");
        if !more {
            found.receiving = ReceiveState::Off;
        }
        let has_tls = found.tls.is_some();
        match result {
            Ok(Some(buffer)) => {
                found.starved_since = None;
                self.received_bytes += buffer.len();
                if has_tls {
                    secure::received(self, conn, &buffer);
                } else {
                    self.bytes(conn, &buffer);
                }
                self.fit_group(conn, &buffer);
                buffer.recycle(&mut self.reactor.ring);
            }
            Ok(None) => {
                self.reactor.hung_up(conn);
                self.input_ended(conn);
            }
            Err(error) => self.receive_failed(conn, &error),
        }
        if !more {
            self.reactor.arm(conn);
            self.reactor.free_if_done(conn);
        }
    }

    fn chunk_received(
        &mut self,
        conn: ConnId,
        result: io::Result<usize>,
        receive_chunk: ReceiveChunk,
    ) {
        let found = self.reactor.conns.get_mut(conn).expect("kept until the ring is done");
        found.receiving = ReceiveState::Off;
        match result {
            _ if found.phase != ConnPhase::Open => {}
            Ok(0) => self.reactor.end(conn, CloseReason::Peer),
            Ok(bytes) => {
                self.received_bytes += bytes;
                found.partial_receive_bytes = (receive_chunk.missing() > 0).then_some(bytes);
                self.service.chunk_received(&mut self.reactor, conn, receive_chunk);
            }
            Err(error) => {
                found.receive_chunk = Some(receive_chunk);
                self.receive_failed(conn, &error);
            }
        }
        self.reactor.arm(conn);
        self.reactor.free_if_done(conn);
    }

    /// Copies into a receive chunk the bytes that arrived before its own receive began; returns the
    /// rest.
    fn fill_receive_chunk<'a>(&mut self, conn: ConnId, mut bytes: &'a [u8]) -> &'a [u8] {
        while let Some(found) = self.reactor.conns.get_mut(conn)
            && found.phase == ConnPhase::Open
            && let Some(receive_chunk) = found.receive_chunk.as_mut()
        {
            let copied = receive_chunk.fill(bytes);
            self.reactor.counts.copied += copied as u64;
            bytes = &bytes[copied..];
            if receive_chunk.missing() > 0 {
                break;
            }
            if let Some(receive_chunk) = found.receive_chunk.take() {
                self.service.chunk_received(&mut self.reactor, conn, receive_chunk);
            }
        }
        bytes
    }

    fn receive_failed(&mut self, conn: ConnId, error: &io::Error) {
        match error.raw_os_error() {
            Some(libc::ENOBUFS) => {
                let Some(found) = self.reactor.conns.get_mut(conn) else { return };
                if found.phase == ConnPhase::Open {
                    found.receiving = ReceiveState::Starved;
                    // A connection that finds no buffer again keeps its place in the queue.
                    let since = *found.starved_since.get_or_insert(self.reactor.counts.turns);
                    let place = self.reactor.starved.partition_point(|(other, _)| *other <= since);
                    self.reactor.starved.insert(place, (since, conn));
                }
            }
            Some(libc::ECANCELED | libc::EINTR | libc::EAGAIN) => {}
            code => {
                self.reactor.hung_up(conn);
                self.reactor.end(conn, CloseReason::Error(code.unwrap_or(libc::EIO)));
            }
        }
    }

    /// Moves a connection between the large and small receive buffers, based on its receive sizes.
    fn fit_group(&mut self, conn: ConnId, buffer: &impl RingBuffer) {
        let small = self.reactor.limits.small_buffer_bytes;
        let Some(found) = self.reactor.conns.get_mut(conn) else { return };
        if found.phase != ConnPhase::Open || found.group != buffer.group() {
            return;
        }
        match found.group {
            BufferGroupId::Small if buffer.len() == small => {
                self.reactor.move_to(conn, BufferGroupId::Large)
            }
            BufferGroupId::Large if buffer.len() <= small / 2 => {
                found.misfits += 1;
                if found.misfits >= SMALL_RECEIVES_TO_MOVE {
                    self.reactor.move_to(conn, BufferGroupId::Small);
                }
            }
            _ => found.misfits = 0,
        }
    }

    /// A send has ended. If a part of its batch is left, that takes `path`.
    fn sent(
        &mut self,
        conn: ConnId,
        result: io::Result<usize>,
        batch: Option<Box<SendBatch>>,
        path: SendPath,
    ) {
        let reactor = &mut self.reactor;
        let found = reactor.conns.get_mut(conn).expect("kept until the ring is done");
        let dead = found.phase == ConnPhase::Dead;
        if let (Ok(bytes), Some(mut rest)) = (&result, batch) {
            rest.advance(*bytes);
            if rest.bytes() > 0 || found.has_output() {
                self.output_first.note_continued(*bytes);
            }
            if rest.bytes() > 0 && !dead {
                return found.send(&mut reactor.ring, conn, rest, path);
            }
            reactor.spares.put_back(rest);
        }
        found.sending = 0;
        match result {
            _ if dead => reactor.free_if_done(conn),
            Err(error) => {
                let code = error.raw_os_error().unwrap_or(libc::EIO);
                reactor.end(conn, CloseReason::Error(code));
            }
            Ok(_) if found.has_output() => reactor.mark_dirty(conn),
            Ok(_) if found.phase != ConnPhase::Flushing => self.service.drained(reactor, conn),
            Ok(_) if found.is_flushed() => reactor.end(conn, CloseReason::Local),
            // The connection is closed when the kernel has released the lent memory.
            Ok(_) => {}
        }
    }

    /// The kernel has finished with the memory of a zero-copy send.
    fn released(&mut self, conn: ConnId, released: ZeroCopyNotification) {
        let ZeroCopyNotification { batch, result, was_copied, is_reported } = released;
        let reactor = &mut self.reactor;
        let found = reactor.conns.get_mut(conn).expect("kept until the ring is done");
        // A lack of lockable memory passes, so the next send tries again.
        if result.as_ref().map_or_else(|it| !out_of_resources(it), |_| was_copied) {
            found.pause_zero_copy();
        }
        let bytes = result.unwrap_or(0);
        found.lent -= batch.bytes();
        found.sent += bytes as u64;
        if was_copied {
            reactor.counts.sent.zero_copy_copied += bytes as u64;
        } else {
            reactor.counts.sent.zero_copy += bytes as u64;
        }
        if !is_reported {
            // An ordinary send takes the rest. It fails too if the connection is broken.
            return self.sent(conn, Ok(bytes), Some(batch), SendPath::Copy);
        }
        reactor.spares.put_back(batch);
        if found.phase == ConnPhase::Flushing && found.is_flushed() {
            reactor.end(conn, CloseReason::Local);
        }
        reactor.free_if_done(conn);
    }

    fn connected(&mut self, conn: ConnId, result: io::Result<()>) {
        let reactor = &mut self.reactor;
        let found = reactor.conns.get_mut(conn).expect("kept until the ring is done");
        found.connecting = false;
        if found.phase == ConnPhase::Dead {
            return reactor.free_if_done(conn);
        }
        if let Err(error) = result {
            let code = error.raw_os_error().unwrap_or(libc::EIO);
            return reactor.end(conn, CloseReason::ConnectFailed(code));
        }
        found.phase = ConnPhase::Open;
        if found.tls.is_some() {
            reactor.handshakes.begin(reactor.clock.now, conn);
        }
        reactor.mark_dirty(conn);
        self.start_receiving(conn);
        self.service.connected(&mut self.reactor, conn);
    }

    fn accepted(&mut self, listener: usize, result: io::Result<Socket>) {
        match result {
            Ok(socket) => {
                self.accept_again(listener);
                self.listening(listener).congestion.restore_if_remote(&socket);
                self.reactor.bus.clients().connections.insert(&socket);
                if let Some((listener, socket)) = self.reactor.bus.pass_on((listener, socket)) {
                    self.admit(listener, socket);
                }
            }
            Err(error) if out_of_resources(&error) => {
                self.pause_listener(listener, "the process is out of file descriptors or memory");
            }
            // Another thread has shut the listener down while this shard was stuck.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                self.reactor.bus.clients().note_running();
                match self.listening(listener).listen_again() {
                    Ok(()) => self.accept_again(listener),
                    Err(_) => self.pause_listener(listener, "another process has taken the port"),
                }
            }
            // The peer went away before it was accepted.
            Err(_) => self.accept_again(listener),
        }
    }

    fn listening(&self, listener: usize) -> &ListeningSocket {
        let found = self.reactor.listening.iter().find(|listening| listening.index == listener);
        found.expect("a listener of this shard")
    }

    fn accept_again(&mut self, listener: usize) {
        let descriptor = self.listening(listener).socket.descriptor();
        self.reactor.ring.accept(listener, descriptor);
    }

    fn pause_listener(&mut self, listener: usize, why: &str) {
        self.paused_listeners.push(listener);
        self.resume_accept_at = Some(self.reactor.now() + ACCEPT_BACKOFF);
        self.refuse(why);
    }

    fn admit(&mut self, listener: usize, socket: Socket) {
        if self.reactor.conns.len() >= self.reactor.limits.connections_max {
            return self.refuse("connections_max is reached");
        }
        let Some(peer) = socket.peer() else { return };
        let conn = self.reactor.conns.insert(Conn::new(socket, ConnPhase::Open));
        if self.service.accepted(&mut self.reactor, conn, listener, peer) {
            self.start_receiving(conn);
        } else {
            self.reactor.forget(conn);
        }
    }

    /// Starts receiving. While the shard has few connections, new ones start with the large
    /// buffers.
    fn start_receiving(&mut self, conn: ConnId) {
        let few = self.reactor.conns.len() <= self.reactor.limits.large_buffers;
        if let Some(found) = self.reactor.conns.get_mut(conn) {
            found.group = if few { BufferGroupId::Large } else { BufferGroupId::Small };
        }
        self.reactor.arm(conn);
    }

    fn refuse(&mut self, why: &str) {
        self.refused += 1;
        self.reactor.counts.connections_refused += 1;
        let now = self.reactor.now();
        if self.refusal_logged.is_none_or(|last| now - last >= REFUSAL_LOG_EVERY) {
            self.refusal_logged = Some(now);
            let shard = self.reactor.shard();
            tracing::warn!(%shard, refused = self.refused, "connections are refused: {why}");
        }
    }

    fn deliver_messages(&mut self) -> bool {
        let mut messages = std::mem::take(&mut self.messages);
        if self.reactor.mailbox.is_waiting() {
            let me = self.reactor.shard();
            let posted = self.reactor.mailbox.take();
            messages.extend(posted.into_iter().map(|message| (me, message)));
        }
        self.reactor.bus.take(&mut messages);
        let busy = !messages.is_empty();
        self.reactor.counts.messages += messages.len() as u64;
        for (from, message) in messages.drain(..) {
            self.service.message(&mut self.reactor, from, message);
        }
        self.messages = messages;
        busy
    }

    fn timers(&mut self) -> bool {
        let now = self.reactor.now();
        let mut busy = self.reactor.expire_handshakes();
        if self.resume_accept_at.is_some_and(|at| at <= now) {
            self.resume_accept_at = None;
            for listener in std::mem::take(&mut self.paused_listeners) {
                self.accept_again(listener);
            }
            busy = true;
        }
        if self.reactor.wake_at.is_some_and(|at| at <= now) {
            self.reactor.wake_at = None;
            self.service.timer(&mut self.reactor);
            busy = true;
        }
        busy
    }

    /// Gives resumed connections what arrived while they were paused.
    fn deliver_replays(&mut self) -> bool {
        let replay = std::mem::take(&mut self.reactor.deferred.replay);
        let busy = !replay.is_empty();
        for conn in replay {
            let Some(found) = self.reactor.conns.get_mut(conn) else { continue };
            if found.paused || found.phase != ConnPhase::Open {
                continue;
            }
            let stash = std::mem::take(&mut found.stash);
            self.reactor.stashed -= stash.len();
            let rest = self.fill_receive_chunk(conn, &stash);
            if !rest.is_empty() {
                self.service.received(&mut self.reactor, conn, rest);
            }
            let Some(found) = self.reactor.conns.get_mut(conn) else { continue };
            if found.paused {
                continue;
            }
            if found.ended {
                self.reactor.end(conn, CloseReason::Peer);
            } else {
                self.reactor.arm(conn);
            }
        }
        busy
    }

    fn deliver_closed(&mut self) -> bool {
        if self.reactor.deferred.closed.is_empty() {
            return false;
        }
        for (conn, why) in std::mem::take(&mut self.reactor.deferred.closed) {
            self.service.closed(&mut self.reactor, conn, why);
        }
        true
    }
}

impl<S: Service> PlaintextSink<S> for Shard<S> {
    fn parts(&mut self) -> (&mut S, &mut Reactor<S::Message>) {
        (&mut self.service, &mut self.reactor)
    }

    fn bytes(&mut self, conn: ConnId, bytes: &[u8]) {
        let bytes = self.fill_receive_chunk(conn, bytes);
        if bytes.is_empty() {
            return;
        }
        let Some(found) = self.reactor.conns.get_mut(conn) else { return };
        if found.phase != ConnPhase::Open {
            return;
        }
        if found.paused || !found.stash.is_empty() {
            found.stash.extend_from_slice(bytes);
            self.reactor.stashed += bytes.len();
            self.reactor.counts.copied += bytes.len() as u64;
        } else {
            self.service.received(&mut self.reactor, conn, bytes);
        }
    }

    fn input_ended(&mut self, conn: ConnId) {
        let Some(found) = self.reactor.conns.get_mut(conn) else { return };
        if found.paused || !found.stash.is_empty() {
            found.ended = true;
        } else {
            self.reactor.end(conn, CloseReason::Peer);
        }
    }
}

fn out_of_resources(error: &io::Error) -> bool {
    let code = error.raw_os_error();
    matches!(code, Some(libc::EMFILE | libc::ENFILE | libc::ENOBUFS | libc::ENOMEM))
}
