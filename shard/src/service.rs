//! The [`Service`] trait that a shard runs, and the ids of connections and shards.

use std::net::SocketAddr;
use std::{fmt, io};

pub use ringlog_ids::ShardId;

use crate::buf::{ReadBuf, ReceiveChunk};
use crate::reactor::Reactor;

/// Identifies one connection of one shard. A reused slot gets a new generation, so a stale id never
/// refers to another connection. Calls with a stale id do nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ConnId {
    pub(crate) index: u32,
    pub(crate) generation: u32,
}

impl ConnId {
    /// The id as one number, for logs and tables.
    pub fn as_u64(self) -> u64 {
        u64::from(self.generation) << 32 | u64::from(self.index)
    }
}

/// Why a connection ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// The peer closed its side.
    Peer,
    /// [`Reactor::close`] or [`Reactor::abort`] of this shard.
    Local,
    /// The socket failed; the operating system's error code.
    Error(i32),
    /// [`Reactor::connect`] did not succeed; the operating system's error code.
    ConnectFailed(i32),
    /// TLS has failed, usually in the handshake; the reason, as a clause for a log line.
    Tls(&'static str),
}

impl CloseReason {
    /// Whether the peer has shown a kind of certificate that only Java accepts.
    pub fn is_unsupported_certificate(self) -> bool {
        matches!(self, CloseReason::Tls(why) if crate::tls::UNSUPPORTED.contains(&why))
    }

    /// The error, where there is one.
    pub fn error(self) -> Option<io::Error> {
        match self {
            CloseReason::Peer | CloseReason::Local => None,
            CloseReason::Error(code) | CloseReason::ConnectFailed(code) => {
                Some(io::Error::from_raw_os_error(code))
            }
            CloseReason::Tls(why) => Some(io::Error::other(format!("TLS has failed: {why}"))),
        }
    }
}

impl fmt::Display for CloseReason {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.error() {
            Some(error) => write!(out, "{error}"),
            None if *self == CloseReason::Peer => out.write_str("the peer closed the connection"),
            None => out.write_str("this side closed the connection"),
        }
    }
}

/// The application that a shard runs. Every function is called on the shard's own thread, within a
/// turn of its loop, and must not block.
pub trait Service: Sized + 'static {
    /// The type of the messages that this service's shards exchange.
    type Message: Send + 'static;

    /// Called once, before the first turn.
    fn start(&mut self, reactor: &mut Reactor<Self::Message>);

    /// A peer has connected. `listener` is an index into the configured listeners. Returning
    /// `false` closes the connection without any further callback.
    fn accepted(
        &mut self,
        reactor: &mut Reactor<Self::Message>,
        conn: ConnId,
        listener: usize,
        peer: SocketAddr,
    ) -> bool;

    /// A connection made by [`Reactor::connect`] is established. Its TLS handshake, if it has one,
    /// begins now.
    fn connected(&mut self, _core: &mut Reactor<Self::Message>, _conn: ConnId) {}

    /// The TLS handshake of a connection has succeeded, and none of its bytes has been delivered
    /// yet. `_subject` is that of the peer's verified certificate, if it has shown one; see
    /// [`crate::tls::Certificate::subject`].
    fn secured(
        &mut self,
        _core: &mut Reactor<Self::Message>,
        _conn: ConnId,
        _subject: Option<&str>,
    ) {
    }

    /// Bytes have arrived on a connection, in order. The service must copy any that it keeps.
    fn received(&mut self, reactor: &mut Reactor<Self::Message>, conn: ConnId, bytes: &[u8]);

    /// Bytes have arrived in the buffer given to [`Reactor::receive_into`]. If the buffer is not
    /// full yet, call `receive_into` again.
    fn chunk_received(
        &mut self,
        _core: &mut Reactor<Self::Message>,
        _conn: ConnId,
        _receive_chunk: ReceiveChunk,
    ) {
    }

    /// All output queued so far has been handed to the kernel.
    fn drained(&mut self, reactor: &mut Reactor<Self::Message>, conn: ConnId);

    /// The connection is gone, and its id dead. Called exactly once for each connection that was
    /// accepted with `true` or made by [`Reactor::connect`], also when this side closed it.
    fn closed(&mut self, reactor: &mut Reactor<Self::Message>, conn: ConnId, why: CloseReason);

    /// A write, read, sync or allocation has ended. For a read, `result` is the number of bytes
    /// now in `read`, less than asked for only at the end of the file.
    fn disk_done(
        &mut self,
        reactor: &mut Reactor<Self::Message>,
        token: u64,
        result: io::Result<u32>,
        read: Option<ReadBuf>,
    );

    /// A message has arrived. `from` is this shard itself if the message came from outside the
    /// shards ([`crate::ShardsHandle::post`]) or from one of this shard's blocking jobs.
    fn message(
        &mut self,
        reactor: &mut Reactor<Self::Message>,
        from: ShardId,
        message: Self::Message,
    );

    /// The deadline set by [`Reactor::wake_at`] has passed (and is cleared).
    fn timer(&mut self, reactor: &mut Reactor<Self::Message>);

    /// Called once per turn, after the turn's other callbacks and before the submission to the
    /// kernel.
    fn turn_end(&mut self, reactor: &mut Reactor<Self::Message>);

    /// Asserts the invariants that cost too much for a real loop. The simulation calls this after
    /// every turn.
    fn check_invariants(&self) {}
}
