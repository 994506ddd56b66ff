//! The connections of a shard: a table of slots with generations.
//!
//! Invariant: a slot is freed, and its descriptor closed, only when the connection has no operation
//! left in the ring. So a completion always finds the connection that it belongs to.

use std::os::fd::RawFd;

use crate::buf::ReceiveChunk;
use crate::config::ZeroCopy;
use crate::output::OutputQueue;
use crate::seam::{Ring, Socket};
use crate::service::ConnId;
use crate::tls::channel::TlsChannel;
use crate::uring::{BufferGroupId, SendBatch};

/// How many bits of a slot's generation go into a ring key. The key's 56 bits also hold the 32-bit
/// slot index.
const KEY_GENERATION_BITS: u32 = 24;

/// After the kernel has copied a zero-copy send, this many bytes go in other ways. The cause may
/// pass, as a packet capture does.
const COPIED_PAUSE_BYTES: u64 = 256 << 20;

/// A connection's lifecycle state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnPhase {
    /// Being connected.
    Connecting,
    /// In use.
    Open,
    /// The service has closed the connection, but its remaining output is still being sent.
    Flushing,
    /// The connection is closed, but still has operations in the ring.
    Dead,
}

/// The state of a connection's receive operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReceiveState {
    /// No receive is in flight.
    Off,
    /// A receive is in flight.
    On,
    /// The receive was cancelled, and its last completion is pending.
    Stopping,
    /// The receive waits in a queue: for buffers, or for its turn to fill a receive chunk.
    Starved,
}

/// How a batch reaches its socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SendPath {
    /// The kernel copies it.
    Copy,
    /// The ring's zero-copy send lends its memory to a network card.
    ZeroCopy,
    /// The socket gets its pages for good, which also works for a receiver on this host.
    Splice,
}

/// One connection.
#[derive(Debug)]
pub(crate) struct Conn {
    pub(crate) socket: Socket,
    pub(crate) phase: ConnPhase,
    pub(crate) receiving: ReceiveState,
    pub(crate) group: BufferGroupId,
    /// Consecutive receives that suited the other buffer size better.
    pub(crate) misfits: u8,
    /// The turn since which the connection has found no receive buffer.
    pub(crate) starved_since: Option<u64>,
    /// The buffer for the next received bytes, if any. It is `None` while the ring owns the buffer.
    pub(crate) receive_chunk: Option<ReceiveChunk>,
    /// The bytes of the last receive into the receive chunk, if that emptied the socket.
    pub(crate) partial_receive_bytes: Option<usize>,
    /// How many more receives are single-shot, because the service is likely to request a receive
    /// chunk.
    pub(crate) heads: u8,
    /// True if a listener accepted the connection, false if this shard initiated it.
    pub(crate) is_accepted: bool,
    pub(crate) paused: bool,
    pub(crate) ended: bool,
    /// Bytes that arrived while paused.
    pub(crate) stash: Vec<u8>,
    pub(crate) output: OutputQueue,
    /// The size of the send in flight; 0 if there is none.
    pub(crate) sending: usize,
    /// The bytes of the zero-copy sends whose memory the kernel has not released yet.
    pub(crate) lent: usize,
    /// The bytes of all sends that the kernel has finished with.
    pub(crate) sent: u64,
    /// The value of `sent` from which on zero-copy sends are worth a try, once that is known.
    zero_copy_from: Option<u64>,
    pub(crate) connecting: bool,
    /// Whether the connection is in the list of connections with new output.
    pub(crate) dirty: bool,
    /// Present if the connection uses TLS. `stash` and `output` hold plaintext even then.
    pub(crate) tls: Option<Box<TlsChannel>>,
}

impl Conn {
    pub(crate) fn new(socket: Socket, phase: ConnPhase) -> Conn {
        Conn {
            socket,
            phase,
            receiving: ReceiveState::Off,
            group: BufferGroupId::Small,
            misfits: 0,
            starved_since: None,
            receive_chunk: None,
            partial_receive_bytes: None,
            heads: 0,
            is_accepted: phase == ConnPhase::Open,
            paused: false,
            ended: false,
            stash: Vec::new(),
            output: OutputQueue::default(),
            sending: 0,
            lent: 0,
            sent: 0,
            zero_copy_from: None,
            connecting: phase == ConnPhase::Connecting,
            dirty: false,
            tls: None,
        }
    }

    pub(crate) fn descriptor(&self) -> RawFd {
        self.socket.descriptor()
    }

    /// The cheapest way to send `batch` without TLS.
    pub(crate) fn send_path(&mut self, policy: ZeroCopy, batch: &SendBatch) -> SendPath {
        match policy {
            ZeroCopy::Always if batch.is_worth_lending() => SendPath::ZeroCopy,
            ZeroCopy::Auto if batch.is_worth_lending() && self.may_save_copy() => {
                SendPath::ZeroCopy
            }
            // Splicing costs new pages, so it is only for receivers that are known to be local.
            ZeroCopy::Auto if batch.is_worth_splicing() && !self.may_save_copy() => {
                SendPath::Splice
            }
            ZeroCopy::Never | ZeroCopy::Always | ZeroCopy::Auto => SendPath::Copy,
        }
    }

    /// Starts a send. `id` is this connection's, which has no send in flight.
    pub(crate) fn send(
        &mut self,
        ring: &mut Ring,
        id: ConnId,
        batch: Box<SendBatch>,
        path: SendPath,
    ) {
        let key = Conns::key(id);
        self.sending = batch.bytes();
        match path {
            SendPath::Copy => ring.send(key, self.descriptor(), batch, false),
            SendPath::ZeroCopy => {
                self.lent += batch.bytes();
                ring.send(key, self.descriptor(), batch, true);
            }
            SendPath::Splice => ring.splice(key, self.descriptor(), batch),
        }
    }

    /// Whether a zero-copy send may save the kernel its copy.
    ///
    /// Over loopback it never does, and one attempt can ruin the connection. The receiver is
    /// charged whole pages for the copy, and shrinks its window. If that window ends up below one
    /// segment, it never grows again, and TCP sends only every 200 ms.
    fn may_save_copy(&mut self) -> bool {
        let first = || if self.socket.is_loopback() { u64::MAX } else { 0 };
        self.sent >= *self.zero_copy_from.get_or_insert_with(first)
    }

    /// The kernel has copied or refused a zero-copy send.
    pub(crate) fn pause_zero_copy(&mut self) {
        self.zero_copy_from = Some(self.sent + COPIED_PAUSE_BYTES);
    }

    /// Whether the ring holds an operation of this connection.
    pub(crate) fn in_ring(&self) -> bool {
        let receives = matches!(self.receiving, ReceiveState::On | ReceiveState::Stopping);
        receives || self.sending > 0 || self.lent > 0 || self.connecting
    }

    /// Whether something waits to be handed to the ring.
    pub(crate) fn has_output(&self) -> bool {
        self.output.bytes() > 0 || self.tls.as_ref().is_some_and(|tls| tls.wants_send())
    }

    /// Whether all output is sent, and the kernel has released its memory.
    pub(crate) fn is_flushed(&self) -> bool {
        !self.has_output() && self.sending + self.lent == 0
    }

    /// Whether the service may use it.
    pub(crate) fn is_open(&self) -> bool {
        matches!(self.phase, ConnPhase::Open | ConnPhase::Connecting)
    }
}

#[derive(Debug)]
struct ConnSlot {
    generation: u32,
    conn: Box<Conn>,
}

/// A shard's connections, by id.
#[derive(Debug, Default)]
pub(crate) struct Conns {
    slots: slab::Slab<ConnSlot>,
    /// The generation of the newest connection.
    generation: u32,
}

impl Conns {
    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(crate) fn insert(&mut self, conn: Conn) -> ConnId {
        self.generation = self.generation.wrapping_add(1);
        let index =
            self.slots.insert(ConnSlot { generation: self.generation, conn: Box::new(conn) });
        ConnId { index: index as u32, generation: self.generation }
    }

    pub(crate) fn remove(&mut self, id: ConnId) -> Box<Conn> {
        let ConnSlot { generation, conn } = self.slots.remove(id.index as usize);
        assert!(generation == id.generation, "a connection is removed once");
        assert!(!conn.in_ring(), "nothing of a removed connection is in the ring");
        conn
    }

    pub(crate) fn get_mut(&mut self, id: ConnId) -> Option<&mut Conn> {
        let slot = self.slots.get_mut(id.index as usize)?;
        if slot.generation == id.generation { Some(&mut slot.conn) } else { None }
    }

    pub(crate) fn get(&self, id: ConnId) -> Option<&Conn> {
        let slot = self.slots.get(id.index as usize)?;
        if slot.generation == id.generation { Some(&slot.conn) } else { None }
    }

    /// The key that identifies a connection in ring operations.
    pub(crate) fn key(id: ConnId) -> u64 {
        let generation = id.generation & ((1 << KEY_GENERATION_BITS) - 1);
        u64::from(generation) << 32 | u64::from(id.index)
    }

    /// The connection that a ring key identifies.
    pub(crate) fn by_key(&self, key: u64) -> ConnId {
        let index = key as u32;
        let generation = self.slots[index as usize].generation;
        let id = ConnId { index, generation };
        assert!(Conns::key(id) == key, "a slot is kept until the ring is done with it");
        id
    }

    /// All connections.
    pub(crate) fn ids(&self) -> Vec<ConnId> {
        let taken = self.slots.iter();
        taken.map(|(at, slot)| ConnId { index: at as u32, generation: slot.generation }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn conn() -> Conn {
        let fd: std::os::fd::OwnedFd = std::fs::File::open("/dev/null").unwrap().into();
        Conn::new(fd.into(), ConnPhase::Open)
    }

    #[test]
    fn a_dead_id_names_nothing() {
        let mut conns = Conns::default();
        let first = conns.insert(conn());
        conns.remove(first);
        let second = conns.insert(conn());
        assert_eq!(first.index, second.index);
        assert!(conns.get(first).is_none());
        assert!(conns.get_mut(first).is_none());
        assert!(conns.get(second).is_some());
        assert_eq!(conns.by_key(Conns::key(second)), second);
        assert_eq!((conns.len(), conns.ids()), (1, vec![second]));
    }
}
