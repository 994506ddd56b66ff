//! A blocking connection to one broker: frames, correlation ids, API versions and the login.

use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use ringlog_shard::tls::ClientTls;
use ringlog_shard::{MaybeTlsStream, fs, net};
use ringlog_wire::api::api_versions::{self, ApiVersionsRequest, ApiVersionsResponse};
use ringlog_wire::api::{Api, sasl_authenticate};
use ringlog_wire::client::encode_request;
use ringlog_wire::frame::{self, FrameError};
use ringlog_wire::message::Message;
use ringlog_wire::sasl::login::{self, ClientLogin, SaslCredentials};
use ringlog_wire::{DecodeError, ErrorCode, header};

/// The default of [`Connection::response_bytes_max`]. A response with 100,000 partitions takes
/// about 1/10 of this.
const RESPONSE_BYTES_MAX: u32 = 100 << 20;

/// Why a request has failed. Each program puts that in words for its own users.
#[derive(Debug)]
pub struct CallError {
    /// The name of the request's API.
    pub api: &'static str,
    /// The request's version.
    pub version: i16,
    /// What has gone wrong.
    pub cause: FailureCause,
}

/// What has gone wrong with a request.
#[derive(Debug)]
pub enum FailureCause {
    /// The socket has failed, has timed out or was closed.
    Io(io::Error),
    /// The size of the response is negative or too large.
    Size(FrameError),
    /// The response belongs to another request.
    OutOfOrder {
        /// The correlation id of the request.
        sent: i32,
        /// The correlation id of the response.
        received: i32,
    },
    /// The response cannot be decoded.
    Decode(DecodeError),
    /// The login has failed for this reason.
    Login(String),
}

impl FailureCause {
    pub(crate) fn of(self, api: &Api, version: i16) -> CallError {
        CallError { api: api.name, version, cause: self }
    }
}

/// Reads a frame of at most `bytes_max` bytes, and returns it without its size. An invalid size is
/// an error that wraps a [`FrameError`].
pub fn read_frame(input: &mut impl Read, bytes_max: u32) -> io::Result<Vec<u8>> {
    let mut head = [0; frame::SIZE_BYTES];
    input.read_exact(&mut head)?;
    let size = frame::frame_size(&head, bytes_max).map_err(io::Error::other)?;
    let mut content = vec![0; size.expect("the head is whole") - frame::SIZE_BYTES];
    input.read_exact(&mut content).map(|()| content)
}

/// A connection that sends only what it is told to, and never tries again.
#[derive(Debug)]
pub struct Connection {
    /// The stream. The connection does not read ahead, so its owner may use the stream directly.
    pub stream: MaybeTlsStream<TcpStream>,
    /// The client id of the next requests.
    pub client_id: String,
    /// The size in bytes of the largest response that is accepted.
    pub response_bytes_max: u32,
    /// The most array elements that [`Connection::call`] decodes, if the broker is not trusted.
    pub response_elements_max: Option<usize>,
    correlation_id: i32,
    versions: ApiVersionsResponse,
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
    let mut refusal = io::Error::other("the name has no address");
    for to in to.to_socket_addrs()? {
        match net::connect(to, timeout)
            .and_then(|socket| MaybeTlsStream::open(socket, address, tls))
        {
            Ok(stream) => return Ok(stream),
            Err(error) => refusal = error,
        }
    }
    Err(refusal)
}

impl Connection {
    /// Takes over a stream on which no request is in flight.
    pub fn new(stream: MaybeTlsStream<TcpStream>, client_id: &str) -> Connection {
        Connection {
            stream,
            client_id: client_id.into(),
            response_bytes_max: RESPONSE_BYTES_MAX,
            response_elements_max: None,
            correlation_id: 0,
            versions: ApiVersionsResponse::default(),
        }
    }

    /// Sends the request whose body `write` writes, and returns its correlation id.
    pub fn send(
        &mut self,
        api: &Api,
        version: i16,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> Result<i32, CallError> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let frame = encode_request(api, version, self.correlation_id, Some(&self.client_id), write);
        self.stream.write_all(&frame).map_err(|error| FailureCause::Io(error).of(api, version))?;
        Ok(self.correlation_id)
    }

    /// Reads the next response, which must have the correlation id `sent`, and returns its body.
    ///
    /// # Errors
    /// The read fails, or the response has a bad size, header or correlation id.
    pub fn receive(&mut self, api: &Api, version: i16, sent: i32) -> Result<Vec<u8>, CallError> {
        let failed = |cause: FailureCause| cause.of(api, version);
        let mut content =
            read_frame(&mut self.stream, self.response_bytes_max).map_err(|error| {
                failed(error.downcast().map_or_else(FailureCause::Io, FailureCause::Size))
            })?;
        let (received, body) = header::parse_response(api, version, &content)
            .map_err(|error| failed(FailureCause::Decode(error)))?;
        if received != sent {
            return Err(failed(FailureCause::OutOfOrder { sent, received }));
        }
        let header_bytes = content.len() - body.len();
        content.drain(..header_bytes);
        Ok(content)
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
        let id = self.send(api, version, |out| request.write(version, out))?;
        let body = self.receive(api, version, id)?;
        match self.response_elements_max {
            None => decode(api, version, &body),
            Some(elements_max) => R::read_at_most(version, &body, elements_max)
                .map_err(|error| FailureCause::Decode(error).of(api, version)),
        }
    }

    /// Asks which API versions and features the broker supports, and returns its error code. The
    /// request has this `version`, or a lower one if the broker needs that.
    pub fn ask_versions(&mut self, mut version: i16) -> Result<ErrorCode, CallError> {
        let api = &api_versions::API;
        let request = ApiVersionsRequest {
            client_software_name: self.client_id.clone(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            ..Default::default()
        };
        loop {
            let id = self.send(api, version, |out| request.write(version, out))?;
            let body = self.receive(api, version, id)?;
            // A broker that does not know this version answers in version 0 and lists its own.
            let is_refused = body.starts_with(&ErrorCode::UnsupportedVersion.code().to_be_bytes());
            self.versions = decode(api, if is_refused { 0 } else { version }, &body)?;
            if !is_refused || version == 0 {
                return Ok(self.versions.error_code);
            }
            version = self.served(api).map_or(0, |served| (*served.end()).clamp(0, version - 1));
        }
    }

    /// The versions of `api` that the broker has named to [`Connection::ask_versions`].
    pub fn served(&self, api: &Api) -> Option<RangeInclusive<i16>> {
        let entry = self.versions.api_keys.iter().find(|entry| entry.api_key == api.key)?;
        Some(entry.min_version..=entry.max_version)
    }

    /// The newest version of `api` that both sides support.
    pub fn newest_version(&self, api: &Api) -> Option<i16> {
        let served = self.served(api)?;
        api.versions().rev().find(|version| served.contains(version))
    }

    /// The level of a feature that is in force in the cluster, or 0 if the broker has named none.
    pub fn feature(&self, name: &str) -> i16 {
        let found = self.versions.finalized_features.iter().find(|feature| feature.name == name);
        found.map_or(0, |feature| feature.max_version_level)
    }

    /// Logs in with SASL.
    ///
    /// # Errors
    /// The login is refused, or the connection fails during the exchange.
    pub fn log_in(&mut self, credentials: &Arc<SaslCredentials>) -> Result<(), CallError> {
        let refused = |why| FailureCause::Login(why).of(&sasl_authenticate::API, login::VERSION);
        let mut nonce = login::Nonce::default();
        fs::random(&mut nonce).map_err(|error| refused(error.to_string()))?;
        let exchange = |api, body: &[u8]| {
            let id = self.send(api, login::VERSION, |out| out.extend(body))?;
            self.receive(api, login::VERSION, id)
        };
        ClientLogin::run(credentials, nonce, exchange, |error| refused(error.to_string()))
    }
}

fn decode<R: Message>(api: &Api, version: i16, body: &[u8]) -> Result<R, CallError> {
    R::read(version, body).map_err(|error| FailureCause::Decode(error).of(api, version))
}
