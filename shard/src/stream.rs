//! A client's connection with or without TLS, for threads other than shards. The command line tools
//! use it with a blocking socket, and the load generator with a non-blocking one.

use std::io::{self, ErrorKind, IoSlice, Read, Write};

use rustls::ClientConnection;

use crate::tls::ClientTls;

/// The most bytes that are read from the socket at once, and that are encrypted ahead of it.
const BUFFER_BYTES: usize = 256 << 10;

/// A socket that encrypts if it has been [opened](MaybeTlsStream::open) with TLS.
///
/// If a non-blocking socket is full, a write may leave encrypted bytes behind. The owner has to
/// call `flush` when the socket is writable again.
#[derive(Debug)]
pub struct MaybeTlsStream<S> {
    /// The socket, for its options. Reads and writes must go through the stream.
    pub socket: S,
    tls: Option<Box<TlsSession>>,
}

#[derive(Debug)]
struct TlsSession {
    session: ClientConnection,
    /// Bytes from the socket. Those in `unread` have not been decrypted yet.
    input: Vec<u8>,
    unread: std::ops::Range<usize>,
}

/// What an error of [`MaybeTlsStream::open`] wraps if the socket was connected, but TLS has failed.
#[derive(Debug, thiserror::Error)]
#[error("the TLS handshake failed: {0}")]
pub struct HandshakeError(io::Error);

impl<S: Read + Write> MaybeTlsStream<S> {
    /// A stream without TLS.
    pub fn plain(socket: S) -> MaybeTlsStream<S> {
        MaybeTlsStream { socket, tls: None }
    }

    /// Takes a blocking socket that is connected to `address` (`HOST:PORT`). With `tls`, it runs
    /// the handshake first.
    ///
    /// # Errors
    /// The socket has failed, or one side has refused the handshake.
    pub fn open(
        mut socket: S,
        address: &str,
        tls: Option<&ClientTls>,
    ) -> io::Result<MaybeTlsStream<S>> {
        let Some(tls) = tls else { return Ok(MaybeTlsStream::plain(socket)) };
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let mut session = tls.connection(host.trim_matches(['[', ']']))?;
        session.set_buffer_limit(Some(BUFFER_BYTES));
        while session.is_handshaking() {
            session
                .complete_io(&mut socket)
                .map_err(|error| io::Error::new(error.kind(), HandshakeError(error)))?;
        }
        let tls = TlsSession { session, input: vec![0; BUFFER_BYTES], unread: 0..0 };
        Ok(MaybeTlsStream { socket, tls: Some(Box::new(tls)) })
    }

    /// Whether the stream encrypts. A short read then does not mean that the socket is empty.
    pub fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Continues the stream on another type of handle for the same socket.
    pub fn map<T>(self, convert: impl FnOnce(S) -> T) -> MaybeTlsStream<T> {
        MaybeTlsStream { socket: convert(self.socket), tls: self.tls }
    }
}

impl<S: Read> Read for MaybeTlsStream<S> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return self.socket.read(bytes) };
        loop {
            match tls.session.reader().read(bytes) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                done => return done,
            }
            if tls.unread.is_empty() {
                tls.unread = 0..self.socket.read(&mut tls.input)?;
            }
            if tls.unread.is_empty() {
                return Ok(0);
            }
            tls.unread.start += tls.session.read_tls(&mut &tls.input[tls.unread.clone()])?;
            let decrypted = tls.session.process_new_packets();
            decrypted.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        }
    }
}

impl<S: Write> Write for MaybeTlsStream<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.flush()?;
        let Some(tls) = &mut self.tls else { return self.socket.write_vectored(slices) };
        let taken = tls.session.writer().write_vectored(slices)?;
        match self.flush() {
            Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
            _ => Ok(taken),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        while let Some(tls) = self.tls.as_mut().filter(|tls| tls.session.wants_write()) {
            match tls.session.write_tls(&mut self.socket) {
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}
