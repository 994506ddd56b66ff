//! A client of one broker. It sends one request at a time, in the newest version that both sides
//! support, and explains failures to the user of a command.

use std::io::{self, BufRead, BufReader, Read};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use ringlog_shard::MaybeTlsStream;
use ringlog_shard::tls::ClientTls;
use ringlog_wire::Address;
use ringlog_wire::api::{Api, api_versions};
use ringlog_wire::message::Message;
use ringlog_wire::sasl::login::SaslCredentials;

use crate::connection::{CallError, Connection, FailureCause, open_stream};
use crate::error::{Error, ErrorKind, Result, check};
use crate::security::SecurityConfig;

/// The default of [`BootstrapServers::with_timeout`].
const TIMEOUT: Duration = Duration::from_secs(30);
/// The size in bytes of the buffer through which a response is read.
const BUFFER_BYTES: usize = 64 << 10;
const NOT_KAFKA: &str = "the response is not in Kafka's protocol";

/// The addresses of some brokers, and what their listener demands of a client.
#[derive(Clone, Debug)]
pub struct BootstrapServers {
    /// `HOST:PORT,HOST:PORT`.
    pub(crate) addresses: String,
    pub(crate) timeout: Duration,
    tls: Option<ClientTls>,
    credentials: Option<Arc<SaslCredentials>>,
    client_id: String,
    shortcut: Option<(String, SocketAddr)>,
    /// The most bytes and array elements of a response, if the brokers are not trusted.
    response_limits: Option<(u32, usize)>,
}

impl BootstrapServers {
    /// The brokers at `HOST:PORT,HOST:PORT`, without TLS and without a login.
    pub fn new(addresses: &str) -> BootstrapServers {
        BootstrapServers {
            addresses: addresses.into(),
            timeout: TIMEOUT,
            tls: None,
            credentials: None,
            client_id: "ringlog".into(),
            shortcut: None,
            response_limits: None,
        }
    }

    /// Sets whether connections use TLS, and whom they trust.
    #[must_use]
    pub fn with_tls(self, tls: Option<ClientTls>) -> BootstrapServers {
        BootstrapServers { tls, ..self }
    }

    /// Sets what each connection logs in with.
    #[must_use]
    pub fn with_credentials(self, credentials: Option<Arc<SaslCredentials>>) -> BootstrapServers {
        BootstrapServers { credentials, ..self }
    }

    /// Sets how long a broker may stay silent, and for how long an operation is tried again while
    /// a leader or a coordinator moves. The default is 30 seconds.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> BootstrapServers {
        BootstrapServers { timeout, ..self }
    }

    /// Sets the client id, by which brokers apply quotas. The default is `ringlog`.
    #[must_use]
    pub fn with_client_id(self, client_id: &str) -> BootstrapServers {
        BootstrapServers { client_id: client_id.into(), ..self }
    }

    /// Makes connections to the advertised `HOST:PORT` go to `socket`. TLS still checks the host.
    #[must_use]
    pub fn with_shortcut(self, advertised: String, socket: SocketAddr) -> BootstrapServers {
        BootstrapServers { shortcut: Some((advertised, socket)), ..self }
    }

    /// Sets the most bytes and array elements of a response, for brokers that are not trusted.
    #[must_use]
    pub fn with_response_limits(self, bytes_max: u32, elements_max: usize) -> BootstrapServers {
        BootstrapServers { response_limits: Some((bytes_max, elements_max)), ..self }
    }

    /// The TLS and the login of each connection.
    pub fn security(&self) -> SecurityConfig {
        SecurityConfig { tls: self.tls.clone(), credentials: self.credentials.clone() }
    }

    /// What [`BootstrapServers::with_timeout`] has set.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// These brokers, and `others` of the same cluster if none of these answers.
    #[must_use]
    pub fn or_at(&self, others: impl Iterator<Item = String>) -> BootstrapServers {
        self.at(others.fold(self.addresses.clone(), |all, other| format!("{all},{other}")))
    }

    /// Another broker of the same cluster.
    #[must_use]
    pub fn at(&self, address: String) -> BootstrapServers {
        BootstrapServers { addresses: address, ..self.clone() }
    }
}

/// Writes a host and a port from a response as `HOST:PORT`.
pub(crate) fn address(host: &str, port: i32) -> String {
    Address { host: host.into(), port: port as u16 }.to_string()
}

/// Whether a connection can take another request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnectionState {
    Usable,
    /// The broker has closed the connection, as it does after an idle time or a login's lifetime.
    Closed,
    /// A response is late or unreadable, so the next one could not be found.
    Broken,
}

/// A connection to a broker, with the API versions that it supports.
#[derive(Debug)]
pub struct BrokerClient {
    connection: Connection,
    /// This broker alone.
    broker: BootstrapServers,
    pub(crate) state: ConnectionState,
}

impl BrokerClient {
    /// A connection to the first broker of `bootstrap` that answers.
    ///
    /// # Errors
    /// No broker answered, and the message gives the reason for each address. Or the login failed.
    pub fn connect(bootstrap: &BootstrapServers) -> Result<BrokerClient> {
        let mut reasons = Vec::new();
        for address in bootstrap.addresses.split(',').map(str::trim).filter(|part| !part.is_empty())
        {
            match BrokerClient::connect_to(bootstrap.at(address.into())) {
                Err(error) if error.kind == ErrorKind::CannotConnect => reasons.push(error.message),
                done => return done,
            }
        }
        if reasons.is_empty() {
            return Err(Error::invalid("--bootstrap-server: expected HOST:PORT, found nothing"));
        }
        let reasons = reasons.join("; ");
        Err(cannot_connect(if reasons.contains("the TLS handshake failed") {
            format!(
                "{reasons}; check that the listener has TLS, that the trust store in \
                 --command-config covers its certificate, and that the certificate names this host"
            )
        } else {
            format!(
                "no broker answers ({reasons}); start one with `ringlog`, or give its address with \
                 --bootstrap-server"
            )
        }))
    }

    /// A connection to the only address of `broker`.
    pub(crate) fn connect_to(broker: BootstrapServers) -> Result<BrokerClient> {
        let stream = open(&broker).map_err(|error| error.about(&broker.addresses))?;
        BrokerClient::begin(stream, broker)
    }

    /// A connection to the broker of this process, which serves the other end of `socket`. It has
    /// the timeout and the client id of `bootstrap`, but no TLS and no login.
    ///
    /// # Errors
    /// The broker does not answer.
    pub fn within_process(
        socket: UnixStream,
        bootstrap: &BootstrapServers,
    ) -> Result<BrokerClient> {
        let timeout = Some(bootstrap.timeout);
        let limited = socket.set_read_timeout(timeout).and(socket.set_write_timeout(timeout));
        limited.map_err(|error| cannot_connect(error.to_string()))?;
        // A client only reads and writes, which is the same for both kinds of socket.
        let stream = MaybeTlsStream::plain(TcpStream::from(OwnedFd::from(socket)));
        BrokerClient::begin(stream, bootstrap.at("this node".into()).with_credentials(None))
    }

    /// Asks for the API versions, and logs in.
    fn begin(stream: MaybeTlsStream<TcpStream>, broker: BootstrapServers) -> Result<BrokerClient> {
        let mut connection = Connection::new(stream, &broker.client_id);
        if let Some((bytes_max, elements_max)) = broker.response_limits {
            connection.response_bytes_max = bytes_max;
            connection.response_elements_max = Some(elements_max);
        }
        let mut client = BrokerClient { connection, broker, state: ConnectionState::Usable };
        let code = client.connection.ask_versions(0).map_err(|error| {
            let why = client.fail(error);
            cannot_connect(format!(
                "{why}; check that this is a Kafka broker's port. If it has TLS, give \
                 --command-config"
            ))
        })?;
        check(code, &None).map_err(|error| error.about(client.address()))?;
        if let Some(credentials) = client.broker.credentials.clone() {
            client.connection.log_in(&credentials).map_err(|error| client.fail(error))?;
        }
        Ok(client)
    }

    /// The `HOST:PORT` of the broker.
    pub fn address(&self) -> &str {
        &self.broker.addresses
    }

    /// Sends one request and reads its response.
    ///
    /// # Errors
    /// The connection broke, or the two have no version in common.
    pub fn call<Q: Message, R: Message>(&mut self, api: &Api, request: &Q) -> Result<R> {
        let version = self.version(api)?;
        self.connection.call(api, version, request).map_err(|error| self.fail(error))
    }

    fn version(&self, api: &Api) -> Result<i16> {
        self.connection.newest_version(api).ok_or_else(|| {
            let address = self.address();
            let name = api.name;
            let why = format!("{address} supports no version of {name} that Ringlog can use");
            Error { code: Some(ringlog_wire::ErrorCode::UnsupportedVersion), ..Error::refused(why) }
        })
    }

    /// Sends a request, and passes what follows the response's correlation id to `read` while it
    /// arrives. What `read` leaves is skipped.
    pub(crate) fn stream<T>(
        &mut self,
        api: &Api,
        request: &impl Message,
        read: impl FnOnce(&mut dyn BufRead) -> io::Result<T>,
    ) -> Result<T> {
        let version = self.version(api)?;
        let sent = self.connection.send(api, version, |out| request.write(version, out));
        let id = sent.map_err(|error| self.fail(error))?;
        let stream = &mut self.connection.stream;
        let done = array(stream).and_then(|size| {
            let size = u64::try_from(i32::from_be_bytes(size)).or(Err(invalid_data(NOT_KAFKA)))?;
            // The inner limit keeps the buffer from reading past the response.
            let mut body = BufReader::with_capacity(BUFFER_BYTES, stream.take(size)).take(size);
            if array(&mut body)? != id.to_be_bytes() {
                return Err(invalid_data(NOT_KAFKA));
            }
            let result = read(&mut body)?;
            let left = body.limit();
            skip(&mut body, left).map(|()| result)
        });
        done.map_err(|error| self.fail(FailureCause::Io(error).of(api, version)))
    }

    /// Gives the connection up, and says in plain words why a request got no response.
    fn fail(&mut self, CallError { api, cause, .. }: CallError) -> Error {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, TimedOut, UnexpectedEof, WouldBlock};
        let error = match cause {
            FailureCause::Io(error) => error,
            FailureCause::Size(_) => {
                invalid_data("the response is too large, or not in Kafka's protocol")
            }
            FailureCause::OutOfOrder { .. } => invalid_data(NOT_KAFKA),
            FailureCause::Decode(error) => {
                invalid_data(format!("the response cannot be decoded: {error}"))
            }
            FailureCause::Login(why) => {
                return Error::new(ErrorKind::LoginFailed, why).about(self.address());
            }
        };
        let is_closed = matches!(error.kind(), UnexpectedEof | ConnectionReset | BrokenPipe);
        self.state = if is_closed { ConnectionState::Closed } else { ConnectionState::Broken };
        let seconds = self.broker.timeout.as_secs_f32();
        let what = match error.kind() {
            _ if is_closed => format!("closed the connection without answering {api}"),
            WouldBlock | TimedOut => format!("has not answered {api} within {seconds} s"),
            _ => {
                return cannot_connect(format!("the connection broke: {error}"))
                    .about(self.address());
            }
        };
        let why = if api == api_versions::API.name {
            format!("it {what}")
        } else {
            format!(
                "the broker {what}; check its log, and that its controllers are running. If it \
                 needs a login, give --command-config"
            )
        };
        cannot_connect(why).about(self.address())
    }
}

fn open(broker: &BootstrapServers) -> Result<MaybeTlsStream<TcpStream>> {
    let BootstrapServers { addresses: address, timeout, tls, shortcut, .. } = broker;
    let found = match shortcut {
        Some((advertised, socket)) if advertised == address => Ok(vec![*socket].into_iter()),
        _ => address.to_socket_addrs(),
    };
    let found = found
        .map_err(|error| cannot_connect(format!("expected HOST:PORT of a broker: {error}")))?;
    open_stream(found.as_slice(), address, tls.as_ref(), *timeout)
        .map_err(|error| cannot_connect(error.to_string()))
}

fn cannot_connect(why: String) -> Error {
    Error::new(ErrorKind::CannotConnect, why)
}

/// The error for bytes that are not what the protocol demands.
pub(crate) fn invalid_data(why: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.to_string())
}

/// Reads exactly `N` bytes.
pub(crate) fn array<const N: usize>(input: &mut dyn Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes).map(|()| bytes)
}

/// Passes over exactly `bytes` bytes, without keeping them.
pub(crate) fn skip(input: &mut dyn BufRead, bytes: u64) -> io::Result<()> {
    read_pieces(input, bytes, |_| {})
}

/// Reads exactly `bytes` bytes, and passes them to `each` in the pieces in which they arrive.
pub(crate) fn read_pieces(
    input: &mut dyn BufRead,
    mut bytes: u64,
    mut each: impl FnMut(&[u8]),
) -> io::Result<()> {
    while bytes > 0 {
        let found = match input.fill_buf() {
            Ok([]) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(found) => found,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        };
        let count = bytes.min(found.len() as u64);
        each(&found[..count as usize]);
        input.consume(count as usize);
        bytes -= count;
    }
    Ok(())
}
