//! A blocking connection to one broker, which runs a [`ClientConnection`] on a socket.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use ringlog_client_core::{ClientConnection, Failure, Greeting, Login, Readiness, Received};
use ringlog_shard::tls::ClientTls;
use ringlog_shard::{MaybeTlsStream, blocking, fs, net};
use ringlog_wire::api::Api;
use ringlog_wire::frame;
use ringlog_wire::message::Message;
use ringlog_wire::sasl::login::SaslCredentials;

use crate::handle::now;
use crate::reading::{array, skip};

/// The size in bytes of the buffer through which a response is read as it arrives.
const BUFFER_BYTES: usize = 64 << 10;

/// What a response may have.
#[derive(Clone, Copy, Debug)]
pub struct ResponseLimits {
    /// Its size in bytes.
    pub bytes_max: u32,
    /// Its array elements, if the broker is not trusted.
    pub elements_max: Option<usize>,
}

impl Default for ResponseLimits {
    fn default() -> ResponseLimits {
        // A response with 100,000 partitions takes about 1/10 of this.
        ResponseLimits { bytes_max: 100 << 20, elements_max: None }
    }
}

/// Why a request has failed. Each program puts that in words for its own users.
#[derive(Debug)]
pub struct CallError {
    /// The name of the request's API.
    pub api: &'static str,
    /// What has gone wrong.
    pub cause: FailureCause,
}

/// What has gone wrong with a request.
#[derive(Debug, thiserror::Error)]
pub enum FailureCause {
    /// The socket has failed, has timed out or was closed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The broker has broken the protocol, or has refused the connection.
    #[error(transparent)]
    Peer(#[from] Failure),
    /// The request was not sent, because the broker's quota demands a pause that is longer than the
    /// socket's timeout. The connection can still be used.
    #[error("a quota throttles this client for another {} s", .0.as_secs_f32().ceil())]
    Throttled(Duration),
}

/// Reads a frame of at most `bytes_max` bytes, and returns it without its size. An invalid size is
/// an error that wraps a [`FrameError`](frame::FrameError).
pub fn read_frame(input: &mut impl Read, bytes_max: u32) -> io::Result<Vec<u8>> {
    let mut content = vec![0; read_size(input, bytes_max)?];
    input.read_exact(&mut content).map(|()| content)
}

fn read_size(input: &mut impl Read, bytes_max: u32) -> io::Result<usize> {
    let head: [u8; frame::SIZE_BYTES] = array(input)?;
    let size = frame::frame_size(&head, bytes_max).map_err(io::Error::other)?;
    Ok(size.expect("the head is whole") - frame::SIZE_BYTES)
}

/// Connects to the first address of `to` that accepts. `timeout` also bounds each later read and
/// write. With `tls`, the broker's certificate must name the host of `address`.
///
/// # Errors
/// The name does not resolve, or no address accepts the connection.
pub fn open_stream(
    to: impl ToSocketAddrs,
    address: &str,
    tls: Option<&ClientTls>,
    timeout: Duration,
) -> io::Result<MaybeTlsStream<TcpStream>> {
    open_first(to.to_socket_addrs()?, address, tls, |to| net::connect(to, timeout))
}

/// Like [`open_stream`], for the sockets that `connect` makes.
pub(crate) fn open_first<S: Read + Write>(
    candidates: impl IntoIterator<Item = SocketAddr>,
    address: &str,
    tls: Option<&ClientTls>,
    connect: impl Fn(SocketAddr) -> io::Result<S>,
) -> io::Result<MaybeTlsStream<S>> {
    let mut refusal = io::Error::other("the name has no address");
    for to in candidates {
        match connect(to).and_then(|socket| MaybeTlsStream::open(socket, address, tls)) {
            Ok(stream) => return Ok(stream),
            Err(error) => refusal = error,
        }
    }
    Err(refusal)
}

/// A login with these credentials.
pub fn login(credentials: Arc<SaslCredentials>) -> Login {
    Login { credentials, random: fs::random }
}

/// A blocking socket.
pub trait TimedSocket: Read + Write {
    /// How long a read may block, if that is limited.
    fn read_limit(&self) -> Option<Duration>;
}

impl TimedSocket for TcpStream {
    fn read_limit(&self) -> Option<Duration> {
        self.read_timeout().ok().flatten()
    }
}

impl TimedSocket for blocking::Socket {
    fn read_limit(&self) -> Option<Duration> {
        Some(self.timeout())
    }
}

/// A connection with one request in flight, which never tries again. It does not read ahead, so its
/// owner may take it apart between two requests.
#[derive(Debug)]
pub struct Connection<S = TcpStream> {
    /// The stream.
    pub stream: MaybeTlsStream<S>,
    /// The state of the protocol.
    pub protocol: ClientConnection,
    limits: ResponseLimits,
    /// The bytes that are still to be sent.
    output: Vec<u8>,
}

impl<S: TimedSocket> Connection<S> {
    /// Takes over a new stream, agrees on the versions and logs in.
    ///
    /// # Errors
    /// The connection fails, or the broker refuses it.
    pub fn open(
        stream: MaybeTlsStream<S>,
        greeting: Greeting,
        limits: ResponseLimits,
    ) -> Result<Connection<S>, CallError> {
        let mut output = Vec::new();
        let protocol = ClientConnection::open(greeting, now(), &mut output);
        let mut connection = Connection { stream, protocol, limits, output };
        connection.finish_handshake().map(|()| connection)
    }

    /// Sends a request in this version, and reads its response.
    ///
    /// # Errors
    /// The connection fails, or the response is too large, malformed or out of order.
    pub fn call<R: Message>(
        &mut self,
        api: &Api,
        version: i16,
        request: &impl Message,
    ) -> Result<R, CallError> {
        self.queue(api, version, &mut |out| request.write(version, out))?;
        let body = self.exchange().map_err(|cause| CallError { api: api.name, cause })?;
        let response = match self.limits.elements_max {
            None => R::read(version, &body),
            Some(elements_max) => R::read_at_most(version, &body, elements_max),
        };
        response.map_err(|error| CallError {
            api: api.name,
            cause: Failure::Malformed(api.name, error).into(),
        })
    }

    /// Sends a request whose response begins with its throttle time, and passes the rest to `read`
    /// while it arrives. What `read` leaves is skipped.
    pub(crate) fn stream<T>(
        &mut self,
        api: &Api,
        version: i16,
        request: &impl Message,
        read: impl FnOnce(&mut dyn BufRead) -> io::Result<T>,
    ) -> Result<T, CallError> {
        self.queue(api, version, &mut |out| request.write(version, out))?;
        self.stream_response(read).map_err(|cause| CallError { api: api.name, cause })
    }

    fn stream_response<T>(
        &mut self,
        read: impl FnOnce(&mut dyn BufRead) -> io::Result<T>,
    ) -> Result<T, FailureCause> {
        self.flush()?;
        let size = read_size(&mut self.stream, u32::MAX).map_err(cause_of)? as u64;
        // The inner limit keeps the buffer from reading past the response.
        let limited = (&mut self.stream).take(size);
        let mut frame = BufReader::with_capacity(BUFFER_BYTES, limited).take(size);
        let id_and_throttle: [u8; 8] = array(&mut frame)?;
        self.protocol.receive(now(), &id_and_throttle, &mut self.output)?;
        let result = read(&mut frame)?;
        let left = frame.limit();
        skip(&mut frame, left)?;
        Ok(result)
    }

    /// Queues a request when the connection takes it: after a pause that the broker's quota
    /// demands, and after a login that is due.
    fn queue(
        &mut self,
        api: &Api,
        version: i16,
        body: &mut dyn FnMut(&mut Vec<u8>),
    ) -> Result<(), CallError> {
        let mut readiness = self.protocol.poll(now(), &mut self.output);
        if let Readiness::Throttled(until) = readiness {
            let pause = until.saturating_duration_since(now());
            if self.stream.socket.read_limit().is_some_and(|limit| pause > limit) {
                return Err(CallError { api: api.name, cause: FailureCause::Throttled(pause) });
            }
            crate::sleep(pause);
            readiness = self.protocol.poll(now(), &mut self.output);
        }
        if readiness == Readiness::Busy {
            self.finish_handshake()?;
        }
        self.protocol.send(now(), api, version, &mut self.output, body);
        Ok(())
    }

    fn finish_handshake(&mut self) -> Result<(), CallError> {
        while let Some(api) = self.protocol.awaited().map(|sent| sent.api.name) {
            self.exchange().map_err(|cause| CallError { api, cause })?;
        }
        Ok(())
    }

    /// Sends what is queued, and reads one response. Returns its body if it is for the owner.
    fn exchange(&mut self) -> Result<Vec<u8>, FailureCause> {
        self.flush()?;
        let mut frame = read_frame(&mut self.stream, self.limits.bytes_max).map_err(cause_of)?;
        let body_bytes = match self.protocol.receive(now(), &frame, &mut self.output)? {
            Received::Response(_, body) => body.len(),
            Received::Handshake => 0,
        };
        frame.drain(..frame.len() - body_bytes);
        Ok(frame)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.write_all(&std::mem::take(&mut self.output))
    }
}

/// Tells a bad size from the other failures of [`read_frame`].
fn cause_of(error: io::Error) -> FailureCause {
    error.downcast().map_or_else(FailureCause::Io, |size| Failure::Size(size).into())
}
