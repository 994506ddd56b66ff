//! The TLS state of one connection of a shard.
//!
//! Invariant: output stays plaintext, and so stays a list of slices, until it is next to be sent.
//! A connection has at most one batch of encrypted bytes, which is the send in flight.

use std::io::{self, BufRead, Write};

use rustls::Connection;

use super::failure::explain;
use super::server::ServerTls;
use crate::output::{OutputQueue, SpareBuffers};
use crate::uring::SendBatch;

/// The least and the most plaintext, in bytes, that one send may take. The least takes about 50 µs
/// to encrypt, for which the shard's other connections wait.
const BATCH_BYTES_MIN: usize = 128 << 10;
const BATCH_BYTES_MAX: usize = 1 << 20;
/// The plaintext that all larger sends of a turn may take together.
const TURN_BYTES: usize = 8 << 20;
/// The plaintext that is encrypted at a time. Its copies stay in the CPU's cache.
const STEP_BYTES: usize = 32 << 10;
/// The size of a record's header. Its last 2 bytes are the length of the rest.
const HEADER_BYTES: usize = 5;

/// The plaintext that each connection may encrypt in a turn, given what each has `queued`.
///
/// A connection has one send in a turn. That send takes as many bytes as the shard has `received`,
/// so that a reader can keep up with all writers. Many readers get smaller sends.
pub(crate) fn batch_bytes(received: usize, queued: impl Iterator<Item = usize>) -> usize {
    let readers = queued.filter(|bytes| *bytes > BATCH_BYTES_MIN).count();
    received.min(TURN_BYTES / readers.max(1)).clamp(BATCH_BYTES_MIN, BATCH_BYTES_MAX)
}

/// How far a connection is with TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TlsStage {
    /// The handshake waits for bytes from the peer.
    Handshaking,
    /// A helper thread has the session. Nothing is received until it is back.
    Computing,
    /// The service's bytes flow.
    Established,
    /// The service has closed the connection. The peer is told so after the remaining output.
    Closing,
    /// The peer has been told.
    Closed,
    /// The handshake has failed for this reason. Only the alert is still sent.
    Failed(&'static str),
}

/// The TLS state of one connection.
pub(crate) struct TlsChannel {
    pub(crate) stage: TlsStage,
    /// `None` while a helper has it, or while the service reads its plaintext.
    pub(crate) session: Option<Box<Connection>>,
    /// All bytes that the handshake has received. It is 0 after the handshake.
    pub(crate) handshake_bytes: usize,
    /// The listener's side, which counts handshakes. `None` for an outgoing connection.
    server: Option<ServerTls>,
    /// The header of the incomplete record, and how many bytes of that record have arrived.
    header: [u8; HEADER_BYTES],
    record_bytes: usize,
    /// The batch that is being encrypted. It is empty between calls.
    sealed: OutputQueue,
}

impl TlsChannel {
    pub(crate) fn new(mut session: Connection, server: Option<ServerTls>) -> Box<TlsChannel> {
        session.set_buffer_limit(None);
        Box::new(TlsChannel {
            stage: TlsStage::Handshaking,
            session: Some(Box::new(session)),
            handshake_bytes: 0,
            server,
            header: [0; HEADER_BYTES],
            record_bytes: 0,
            sealed: OutputQueue::default(),
        })
    }

    pub(crate) fn is_handshaking(&self) -> bool {
        matches!(self.stage, TlsStage::Handshaking | TlsStage::Computing)
    }

    /// Ends the handshake with `stage`, and counts it.
    pub(crate) fn end_handshake(&mut self, stage: TlsStage) {
        self.stage = stage;
        if let Some(server) = self.server.take() {
            server.count_handshake(stage == TlsStage::Established);
        }
    }

    /// The received bytes that rustls holds at most.
    pub(crate) fn held_bytes(&self) -> usize {
        self.handshake_bytes.max(self.record_bytes)
    }

    /// Accounts for received bytes. rustls does not tell how much it holds, so this follows the
    /// boundaries of the records.
    pub(crate) fn note_received(&mut self, mut bytes: &[u8]) {
        if self.is_handshaking() {
            self.handshake_bytes += bytes.len();
        }
        while !bytes.is_empty() {
            let header_rest = self.header.iter_mut().skip(self.record_bytes);
            for (to, from) in header_rest.zip(bytes) {
                *to = *from;
            }
            // With half a header, the length is stale, but all of `bytes` is taken anyway.
            let length = u16::from_be_bytes([self.header[3], self.header[4]]);
            let size = HEADER_BYTES + usize::from(length);
            let taken = bytes.len().min(size - self.record_bytes);
            self.record_bytes = (self.record_bytes + taken) % size;
            bytes = &bytes[taken..];
        }
    }

    /// Whether TLS itself has something to send.
    pub(crate) fn wants_send(&self) -> bool {
        self.stage == TlsStage::Closing || self.session.as_ref().is_some_and(|it| it.wants_write())
    }

    /// Encrypts up to about `bytes_max` of `output`, and returns that with the records of TLS
    /// itself. `None` means that nothing can be sent now.
    ///
    /// # Errors
    /// The session can encrypt no more.
    pub(crate) fn seal(
        &mut self,
        output: &mut OutputQueue,
        spares: &mut SpareBuffers,
        bytes_max: usize,
    ) -> Result<Option<Box<SendBatch>>, &'static str> {
        const EXHAUSTED: &str = "the connection's keys are used up";
        let Some(session) = &mut self.session else { return Ok(None) };
        let is_open = matches!(self.stage, TlsStage::Established | TlsStage::Closing);
        while is_open && output.bytes() > 0 && self.sealed.bytes() < bytes_max {
            let written = session.writer().write_vectored(&output.front(STEP_BYTES));
            output.advance(written.ok().filter(|bytes| *bytes > 0).ok_or(EXHAUSTED)?, spares);
            CiphertextSink(&mut self.sealed, spares).drain(session);
        }
        if self.stage == TlsStage::Closing && output.bytes() == 0 {
            session.send_close_notify();
            self.stage = TlsStage::Closed;
        }
        CiphertextSink(&mut self.sealed, spares).drain(session);
        Ok(self.sealed.take(spares))
    }
}

impl std::fmt::Debug for TlsChannel {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "Channel({:?})", self.stage)
    }
}

struct CiphertextSink<'a>(&'a mut OutputQueue, &'a mut SpareBuffers);

impl CiphertextSink<'_> {
    /// Takes the records that `session` has ready.
    fn drain(&mut self, session: &mut Connection) {
        while session.wants_write() {
            session.write_tls(self).expect("a sink takes all");
        }
    }
}

impl Write for CiphertextSink<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.push(bytes, self.1);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Gives `session` received bytes, and `deliver` the plaintext of each complete record. Returns
/// whether the peer has said that it sends no more.
///
/// # Errors
/// Why the connection cannot go on. The session may then have an alert to send.
pub(crate) fn open(
    session: &mut Connection,
    mut bytes: &[u8],
    mut deliver: impl FnMut(&[u8]),
) -> Result<bool, &'static str> {
    while !bytes.is_empty() {
        session.read_tls(&mut bytes).map_err(|_| "the peer has sent too large a message")?;
        let state = session.process_new_packets().map_err(|error| {
            tracing::debug!(%error, "TLS has failed");
            explain(&error)
        })?;
        let mut reader = session.reader();
        while let Ok(plaintext @ [_, ..]) = reader.fill_buf() {
            let length = plaintext.len();
            deliver(plaintext);
            reader.consume(length);
        }
        if state.peer_has_closed() {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_send_follows_the_input_unless_there_are_many_readers() {
        for (received, readers, bytes) in [
            (1000, 1, BATCH_BYTES_MIN),
            (500_000, 8, 500_000),
            (5_000_000, 1, BATCH_BYTES_MAX),
            (500_000, 100, BATCH_BYTES_MIN),
        ] {
            let queued = std::iter::repeat_n(10 << 20, readers).chain([60; 1000]);
            assert_eq!(batch_bytes(received, queued), bytes, "{readers} readers");
        }
    }
}
