//! A non-blocking connection that sends bytes and receives frames. It does not interpret them.
//!
//! Polling is edge-triggered, so a receive continues until the socket would block or a read is
//! short. Once the poll has reported that the peer closed, a receive also continues after a short
//! read, because the close would not be reported again.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream as BlockingStream;

use mio::event::Event;
use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use ringlog_client_core::FrameBuffer;
use ringlog_shard::MaybeTlsStream;

use crate::error::Error;

/// The largest response accepted, in bytes. It is the highest value of --fetch-max-bytes.
const FRAME_BYTES_MAX: u32 = i32::MAX as u32;

/// The events that the poll reported for a connection.
#[derive(Clone, Copy, Debug)]
pub struct SocketReadiness {
    /// Data, the end of the stream or an error can be read.
    pub readable: bool,
    /// Writing may make progress again.
    pub writable: bool,
    /// The peer has closed its side, or the socket has failed.
    pub ended: bool,
}

impl From<&Event> for SocketReadiness {
    fn from(event: &Event) -> SocketReadiness {
        let ended = event.is_read_closed() || event.is_error();
        let readable = event.is_readable() || ended;
        SocketReadiness { readable, writable: event.is_writable(), ended }
    }
}

/// One connection to a broker.
#[derive(Debug)]
pub struct Connection {
    stream: MaybeTlsStream<TcpStream>,
    peer: String,
    incoming: FrameBuffer,
    is_writable: bool,
    has_ended: bool,
}

impl Connection {
    /// Takes over a connected stream and registers it with the poll.
    pub fn new(
        stream: MaybeTlsStream<BlockingStream>,
        peer: &str,
        registry: &Registry,
        token: Token,
    ) -> Result<Connection, Error> {
        let what = || format!("prepare the connection to {peer}");
        stream.socket.set_nonblocking(true).map_err(|error| Error::io(what(), error))?;
        let mut stream = stream.map(TcpStream::from_std);
        registry
            .register(&mut stream.socket, token, Interest::READABLE | Interest::WRITABLE)
            .map_err(|error| Error::io(what(), error))?;
        Ok(Connection {
            stream,
            peer: peer.to_owned(),
            incoming: FrameBuffer::new(FRAME_BYTES_MAX),
            is_writable: true,
            has_ended: false,
        })
    }

    /// Whether writing may make progress.
    pub fn is_writable(&self) -> bool {
        self.is_writable
    }

    /// Records the events that the poll reported.
    pub fn note(&mut self, ready: SocketReadiness) {
        self.is_writable |= ready.writable;
        self.has_ended |= ready.ended;
        if ready.writable {
            // This sends what TLS has left behind. A broken socket fails the next read too.
            let _ = self.stream.flush();
        }
    }

    /// Writes as much as the socket accepts without blocking, and returns the number of bytes.
    ///
    /// # Errors
    /// The connection is broken. A full socket is no error, and gives 0.
    pub fn send(&mut self, bytes: &[u8]) -> Result<usize, Error> {
        loop {
            return match self.stream.write(bytes) {
                Ok(written) => Ok(written),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.is_writable = false;
                    Ok(0)
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => Err(Error::io(format!("send to {}", self.peer), error)),
            };
        }
    }

    /// Reads the available bytes, and calls `each` with every whole frame, without its size prefix.
    ///
    /// # Errors
    /// The connection is closed or broken, a frame is refused, or `each` fails.
    pub fn receive(
        &mut self,
        mut each: impl FnMut(&[u8]) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let refused = |error| Error::protocol(format!("{} sent a frame: {error}", self.peer));
        loop {
            let room = self.incoming.room().map_err(refused)?;
            let available = room.len();
            match self.stream.read(room) {
                Ok(0) => return Err(self.closed()),
                Ok(read) => {
                    self.incoming.filled(read);
                    while let Some(frame) = self.incoming.next_frame().map_err(refused)? {
                        each(frame)?;
                    }
                    if read < available && !self.has_ended && !self.stream.has_tls() {
                        return Ok(());
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(Error::io(format!("receive from {}", self.peer), error)),
            }
        }
    }

    fn closed(&self) -> Error {
        let error = io::Error::new(ErrorKind::UnexpectedEof, "the broker closed the connection");
        Error::io(format!("receive from {}", self.peer), error)
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::time::{Duration, Instant};

    use mio::{Events, Poll};

    use super::*;

    #[test]
    fn an_end_that_comes_with_the_last_frame_is_seen() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream =
            MaybeTlsStream::plain(BlockingStream::connect(listener.local_addr().unwrap()).unwrap());
        let (mut peer, _) = listener.accept().unwrap();
        let mut poll = Poll::new().unwrap();
        let mut connection = Connection::new(stream, "it", poll.registry(), Token(0)).unwrap();
        peer.write_all(&[0, 0, 0, 4, 1, 2, 3, 4]).unwrap();
        drop(peer);
        let mut frames = Vec::new();
        let mut events = Events::with_capacity(8);
        let until = Instant::now() + Duration::from_secs(5);
        let end = loop {
            assert!(Instant::now() < until, "the end goes unseen");
            poll.poll(&mut events, Some(Duration::from_millis(100))).unwrap();
            let Some(event) = events.iter().next() else { continue };
            connection.note(SocketReadiness::from(event));
            let received = connection.receive(|content| {
                frames.push(content.to_vec());
                Ok(())
            });
            if let Err(error) = received {
                break error;
            }
        };
        assert_eq!(frames, [[1, 2, 3, 4]]);
        assert!(end.is_temporary(), "{end}");
    }
}
