//! A blocking connection to one broker. It sends one request at a time, in the newest version that
//! both sides support.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use ringlog_shard::tls::ClientTls;
use ringlog_shard::{Stream, fs, net};
use ringlog_wire::api::api_versions::{ApiVersion, ApiVersionsRequest, ApiVersionsResponse};
use ringlog_wire::api::{self, Api};
use ringlog_wire::client::encode_request;
use ringlog_wire::message::Message;
use ringlog_wire::sasl::login::{self, Credentials, Login};
use ringlog_wire::{Address, DecodeError, Reader, header};

use crate::error::{Error, ErrorKind, Result, check};

/// The default of [`Bootstrap::with_timeout`].
const TIMEOUT: Duration = Duration::from_secs(30);
/// The largest response that is held in memory, in bytes. A response with 100,000 partitions takes
/// about 1/10 of this.
const ANSWER_BYTES_MAX: u64 = 100 << 20;
/// The size in bytes of the buffer through which a response is read.
const BUFFER_BYTES: usize = 64 << 10;

/// The addresses of some brokers, and what their listener demands of a client.
#[derive(Clone, Debug)]
pub struct Bootstrap {
    /// `HOST:PORT,HOST:PORT`.
    pub(crate) addresses: String,
    pub(crate) timeout: Duration,
    tls: Option<ClientTls>,
    credentials: Option<Arc<Credentials>>,
    client_id: String,
    shortcut: Option<(String, SocketAddr)>,
}

impl Bootstrap {
    /// The brokers at `HOST:PORT,HOST:PORT`, without TLS and without a login.
    pub fn new(addresses: &str) -> Bootstrap {
        Bootstrap {
            addresses: addresses.into(),
            timeout: TIMEOUT,
            tls: None,
            credentials: None,
            client_id: "ringlog".into(),
            shortcut: None,
        }
    }

    /// Sets whether connections use TLS, and whom they trust.
    #[must_use]
    pub fn with_tls(self, tls: Option<ClientTls>) -> Bootstrap {
        Bootstrap { tls, ..self }
    }

    /// Sets what each connection logs in with.
    #[must_use]
    pub fn with_credentials(self, credentials: Option<Arc<Credentials>>) -> Bootstrap {
        Bootstrap { credentials, ..self }
    }

    /// Sets how long a broker may stay silent, and for how long an operation is tried again while
    /// a leader or a coordinator moves. The default is 30 seconds.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Bootstrap {
        Bootstrap { timeout, ..self }
    }

    /// Sets the client id, by which brokers apply quotas. The default is `ringlog`.
    #[must_use]
    pub fn with_client_id(self, client_id: &str) -> Bootstrap {
        Bootstrap { client_id: client_id.into(), ..self }
    }

    /// Makes connections to the advertised `HOST:PORT` go to `socket`. TLS still checks the host.
    #[must_use]
    pub fn with_shortcut(self, advertised: String, socket: SocketAddr) -> Bootstrap {
        Bootstrap { shortcut: Some((advertised, socket)), ..self }
    }

    /// These brokers, and `others` of the same cluster if none of these answers.
    #[must_use]
    pub fn or_at(&self, others: impl Iterator<Item = String>) -> Bootstrap {
        self.at(others.fold(self.addresses.clone(), |all, other| format!("{all},{other}")))
    }

    /// Another broker of the same cluster.
    #[must_use]
    pub fn at(&self, address: String) -> Bootstrap {
        Bootstrap { addresses: address, ..self.clone() }
    }
}

/// Writes a host and a port from a response as `HOST:PORT`.
pub(crate) fn address(host: &str, port: i32) -> String {
    Address { host: host.into(), port: port as u16 }.to_string()
}

/// Whether a connection can take another request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Usable,
    /// The broker has closed the connection, as it does after an idle time or a login's lifetime.
    Closed,
    /// A response is late or unreadable, so the next one could not be found.
    Broken,
}

/// A connection to a broker, with the API versions that it supports.
#[derive(Debug)]
pub struct Client {
    stream: BufReader<Stream<TcpStream>>,
    /// This broker alone.
    broker: Bootstrap,
    versions: Vec<ApiVersion>,
    correlation_id: i32,
    pub(crate) state: State,
}

impl Client {
    /// A connection to the first broker of `bootstrap` that answers.
    ///
    /// # Errors
    /// No broker answered, and the message gives the reason for each address. Or the login failed.
    pub fn connect(bootstrap: &Bootstrap) -> Result<Client> {
        let mut reasons = Vec::new();
        for address in bootstrap.addresses.split(',').map(str::trim).filter(|part| !part.is_empty())
        {
            match Client::connect_to(bootstrap.at(address.into())) {
                Err(error) if error.kind == ErrorKind::CannotConnect => reasons.push(error.message),
                done => return done,
            }
        }
        if reasons.is_empty() {
            return Err(Error::invalid("--bootstrap-server: expected HOST:PORT, found nothing"));
        }
        let reasons = reasons.join("; ");
        Err(cannot_connect(match reasons.contains("the TLS handshake failed") {
            true => format!(
                "{reasons}; check that the listener has TLS, that the trust store in \
                 --command-config covers its certificate, and that the certificate names this host"
            ),
            false => format!(
                "no broker answers ({reasons}); start one with `ringlog`, or give its address with \
                 --bootstrap-server"
            ),
        }))
    }

    /// A connection to the only address of `broker`.
    pub(crate) fn connect_to(broker: Bootstrap) -> Result<Client> {
        let stream = open(&broker).map_err(|why| cannot_connect(why).about(&broker.addresses))?;
        let stream = BufReader::with_capacity(BUFFER_BYTES, stream);
        let (versions, state) = (Vec::new(), State::Usable);
        let mut client = Client { stream, broker, versions, correlation_id: 0, state };
        client.ask_versions()?;
        client.log_in()?;
        Ok(client)
    }

    /// The `HOST:PORT` of the broker.
    pub(crate) fn address(&self) -> &str {
        &self.broker.addresses
    }

    fn ask_versions(&mut self) -> Result<()> {
        let ask = ApiVersionsRequest::default();
        let answer: ApiVersionsResponse =
            self.exchange(&api::api_versions::API, 0, &ask).map_err(|why| {
                cannot_connect(format!(
                    "{why}; check that this is a Kafka broker's port. If it has TLS, give \
                     --command-config"
                ))
            })?;
        check(answer.error_code, &None).map_err(|error| error.about(self.address()))?;
        self.versions = answer.api_keys;
        Ok(())
    }

    fn log_in(&mut self) -> Result<()> {
        let Some(credentials) = self.broker.credentials.clone() else { return Ok(()) };
        let mut nonce = login::Nonce::default();
        fs::random(&mut nonce).map_err(|error| error.to_string())?;
        let address = self.address().to_string();
        let exchange =
            |api, body: &[u8]| self.round_trip(api, login::VERSION, |out| out.extend(body));
        let refused = |why| Error::new(ErrorKind::LoginFailed, why).about(&address);
        Login::run(&credentials, nonce, exchange, refused)
    }

    /// Sends one request and reads its response.
    ///
    /// # Errors
    /// The connection broke, or the two have no version in common.
    pub fn call<Q: Message, R: Message>(&mut self, api: &Api, request: &Q) -> Result<R> {
        let version = self.version(api, api.versions())?;
        self.exchange(api, version, request)
    }

    /// The newest of the `usable` versions that the broker supports.
    pub(crate) fn version(&self, api: &Api, usable: RangeInclusive<i16>) -> Result<i16> {
        let theirs = self.versions.iter().find(|entry| entry.api_key == api.key);
        let is_common = |version: &i16| {
            theirs.is_some_and(|it| (it.min_version..=it.max_version).contains(version))
        };
        usable.rev().find(is_common).ok_or_else(|| {
            let (address, name) = (self.address(), api.name);
            let why = format!("{address} supports no version of {name} that Ringlog can use");
            Error { code: Some(ringlog_wire::ErrorCode::UnsupportedVersion), ..Error::refused(why) }
        })
    }

    fn exchange<Q: Message, R: Message>(
        &mut self,
        api: &Api,
        version: i16,
        request: &Q,
    ) -> Result<R> {
        let body = self.round_trip(api, version, |out| request.write(version, out))?;
        let response = R::read_from(version, &mut Reader::new(&body));
        response.map_err(|error| self.fail(api, &unreadable(error)))
    }

    /// Sends the request whose body `write` writes, and returns the body of the response.
    fn round_trip(
        &mut self,
        api: &Api,
        version: i16,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> Result<Vec<u8>> {
        self.stream(api, version, write, |response, size| {
            if size > ANSWER_BYTES_MAX {
                return Err(invalid_data("the response is too large, or not in Kafka's protocol"));
            }
            let mut body = Vec::new();
            response.read_to_end(&mut body)?;
            if (body.len() as u64) < size {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let mut rest = Reader::new(&body);
            if header::response_is_flexible(api, version) {
                rest.skip_tags().map_err(unreadable)?;
            }
            Ok(rest.rest().to_vec())
        })
    }

    /// Sends a request, and passes what follows the response's correlation id to `read` while it
    /// arrives, together with its size in bytes. What `read` leaves is skipped.
    pub(crate) fn stream<T>(
        &mut self,
        api: &Api,
        version: i16,
        write: impl FnOnce(&mut Vec<u8>),
        read: impl FnOnce(&mut dyn BufRead, u64) -> io::Result<T>,
    ) -> Result<T> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let id = self.correlation_id;
        let frame = encode_request(api, version, id, Some(&self.broker.client_id), write);
        let stream = &mut self.stream;
        let done = stream.get_mut().write_all(&frame).and_then(|()| {
            let size = i32::from_be_bytes(array(stream)?);
            let size = u64::try_from(i64::from(size) - size_of::<i32>() as i64).ok();
            let is_ours = array(stream)? == id.to_be_bytes();
            let size = size.filter(|_| is_ours);
            let size = size.ok_or(invalid_data("the response is not in Kafka's protocol"))?;
            let mut body = stream.take(size);
            let result = read(&mut body, size)?;
            let left = body.limit();
            skip(&mut body, left).map(|()| result)
        });
        done.map_err(|error| self.fail(api, &error))
    }

    /// Gives the connection up, and says in plain words why a request got no response.
    fn fail(&mut self, api: &Api, error: &io::Error) -> Error {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, TimedOut, UnexpectedEof, WouldBlock};
        let is_closed = matches!(error.kind(), UnexpectedEof | ConnectionReset | BrokenPipe);
        self.state = if is_closed { State::Closed } else { State::Broken };
        let (request, seconds) = (api.name, self.broker.timeout.as_secs_f32());
        let what = match error.kind() {
            _ if is_closed => format!("closed the connection without answering {request}"),
            WouldBlock | TimedOut => format!("has not answered {request} within {seconds} s"),
            _ => {
                return cannot_connect(format!("the connection broke: {error}"))
                    .about(self.address());
            }
        };
        let why = match *api {
            api::api_versions::API => format!("it {what}"),
            _ => format!(
                "the broker {what}; check its log, and that its controllers are running. If it \
                 needs a login, give --command-config"
            ),
        };
        cannot_connect(why).about(self.address())
    }
}

fn open(broker: &Bootstrap) -> std::result::Result<Stream<TcpStream>, String> {
    let Bootstrap { addresses: address, timeout, tls, shortcut, .. } = broker;
    let found = match shortcut {
        Some((advertised, socket)) if advertised == address => Ok(vec![*socket].into_iter()),
        _ => address.to_socket_addrs(),
    };
    let mut refusal = "the name has no address".to_string();
    for to in found.map_err(|error| format!("expected HOST:PORT of a broker: {error}"))? {
        match net::connect(to, *timeout).and_then(|it| Stream::open(it, address, tls.as_ref())) {
            Ok(stream) => return Ok(stream),
            Err(error) => refusal = error.to_string(),
        }
    }
    Err(refusal)
}

fn cannot_connect(why: String) -> Error {
    Error::new(ErrorKind::CannotConnect, why)
}

fn unreadable(error: DecodeError) -> io::Error {
    invalid_data(format!("the response cannot be decoded: {error}"))
}

/// The error for bytes that are not what the protocol demands.
pub(crate) fn invalid_data(why: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.to_string())
}

/// Reads exactly `N` bytes.
pub(crate) fn array<const N: usize>(input: &mut dyn BufRead) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes).map(|()| bytes)
}

/// Passes over exactly `bytes` bytes, without keeping them.
pub(crate) fn skip(input: &mut dyn BufRead, mut bytes: u64) -> io::Result<()> {
    while bytes > 0 {
        let count = match input.fill_buf() {
            Ok([]) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(found) => bytes.min(found.len() as u64),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => 0,
            Err(error) => return Err(error),
        };
        input.consume(count as usize);
        bytes -= count;
    }
    Ok(())
}
