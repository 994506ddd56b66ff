//! A client of one broker. It sends one request at a time, in the newest version that both sides
//! support, and explains failures to the user of a command.

use std::io::{self, BufRead};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ringlog_client_core::{Failure, Greeting, advertised_address};
use ringlog_shard::blocking::{self, Socket};
use ringlog_shard::tls::ClientTls;
use ringlog_shard::{HandshakeError, MaybeTlsStream, Pipe};
use ringlog_wire::activity::COMMAND_CLIENT_ID;
use ringlog_wire::api::{Api, api_versions};
use ringlog_wire::message::Message;
use ringlog_wire::sasl::login::SaslCredentials;

use crate::connection::{CallError, Connection, FailureCause, ResponseLimits, login, open_first};
use crate::error::{Advice, Error, ErrorKind, Result};
use crate::security::SecurityConfig;

/// The default of [`BootstrapServers::with_timeout`].
const TIMEOUT: Duration = Duration::from_secs(30);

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
    response_limits: ResponseLimits,
}

impl BootstrapServers {
    /// The brokers at `HOST:PORT,HOST:PORT`, without TLS and without a login.
    pub fn new(addresses: &str) -> BootstrapServers {
        BootstrapServers {
            addresses: addresses.into(),
            timeout: TIMEOUT,
            tls: None,
            credentials: None,
            client_id: COMMAND_CLIENT_ID.into(),
            shortcut: None,
            response_limits: ResponseLimits::default(),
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
        let response_limits = ResponseLimits { bytes_max, elements_max: Some(elements_max) };
        BootstrapServers { response_limits, ..self }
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

    /// Each `HOST:PORT`.
    pub(crate) fn each_address(&self) -> impl Iterator<Item = &str> {
        self.addresses.split(',').map(str::trim).filter(|address| !address.is_empty())
    }

    /// Another broker of the same cluster.
    #[must_use]
    pub fn at(&self, address: String) -> BootstrapServers {
        BootstrapServers { addresses: address, ..self.clone() }
    }
}

/// Writes a host and a port from a response as `HOST:PORT`.
pub(crate) fn address(host: &str, port: i32) -> String {
    advertised_address(host, port).to_string()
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
    connection: Connection<Socket>,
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
        let mut failures = Vec::new();
        for address in bootstrap.each_address() {
            match BrokerClient::connect_to(bootstrap.at(address.into())) {
                Err(error) if error.kind == ErrorKind::CannotConnect => failures.push(error),
                done => return done,
            }
        }
        if failures.is_empty() {
            return Err(Error::invalid("--bootstrap-server: expected HOST:PORT, found nothing"));
        }
        let reasons = Vec::from_iter(failures.iter().map(|error| error.reason.as_str())).join("; ");
        // Advice about an address at which something listens helps more than the general one.
        let advice = failures.iter().find_map(|error| error.advice);
        let error = match advice {
            Some(Advice::CheckTls) => cannot_connect(reasons),
            _ => cannot_connect(format!("no broker answers ({reasons})")),
        };
        Err(error.with_advice(advice.unwrap_or(Advice::StartBroker)))
    }

    /// A connection to the only address of `broker`.
    pub(crate) fn connect_to(broker: BootstrapServers) -> Result<BrokerClient> {
        let stream = open(&broker).map_err(|error| error.about(&broker.addresses))?;
        BrokerClient::begin(stream, broker)
    }

    /// A connection to the broker of this process, to which `hand_over` gives the other end. It has
    /// the timeout and the client id of `bootstrap`, but no TLS and no login.
    ///
    /// # Errors
    /// The broker does not answer.
    pub fn within_process(
        bootstrap: &BootstrapServers,
        hand_over: impl FnOnce(Pipe),
    ) -> Result<BrokerClient> {
        let (socket, pipe) =
            Socket::pair(bootstrap.timeout).map_err(|error| cannot_connect(error.to_string()))?;
        hand_over(pipe);
        let broker = bootstrap.at("this node".into()).with_credentials(None);
        BrokerClient::begin(MaybeTlsStream::plain(socket), broker)
    }

    /// Asks for the API versions, and logs in.
    fn begin(stream: MaybeTlsStream<Socket>, broker: BootstrapServers) -> Result<BrokerClient> {
        let greeting = Greeting {
            client_id: broker.client_id.clone(),
            login: broker.credentials.clone().map(login),
            ..Greeting::default()
        };
        let connection = Connection::open(stream, greeting, broker.response_limits)
            .map_err(|error| explain(error, &broker))?;
        Ok(BrokerClient { connection, broker, state: ConnectionState::Usable })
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

    /// The highest version of an API that both sides have.
    ///
    /// # Errors
    /// They have none in common.
    pub fn version(&self, api: &Api) -> Result<i16> {
        self.connection.protocol.version(api).ok_or_else(|| {
            let address = self.address();
            let name = api.name;
            let why = format!("{address} supports no version of {name} that Ringlog can use");
            Error { code: Some(ringlog_wire::ErrorCode::UnsupportedVersion), ..Error::refused(why) }
        })
    }

    /// Sends a request, and passes what follows the response's throttle time to `read` while it
    /// arrives. What `read` leaves is skipped.
    pub(crate) fn stream<T>(
        &mut self,
        api: &Api,
        request: &impl Message,
        read: impl FnOnce(&mut dyn BufRead) -> io::Result<T>,
    ) -> Result<T> {
        let version = self.version(api)?;
        self.connection.stream(api, version, request, read).map_err(|error| self.fail(error))
    }

    /// Notes what a failure means for the connection.
    fn fail(&mut self, error: CallError) -> Error {
        self.state = match &error.cause {
            FailureCause::Io(error) if is_closed(error) => ConnectionState::Closed,
            FailureCause::Throttled(_) => ConnectionState::Usable,
            FailureCause::Io(_) | FailureCause::Peer(_) => ConnectionState::Broken,
        };
        explain(error, &self.broker)
    }
}

fn is_closed(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), UnexpectedEof | ConnectionReset | BrokenPipe)
}

/// Says in plain words why a request to `broker` got no response.
fn explain(CallError { api, cause }: CallError, broker: &BootstrapServers) -> Error {
    use io::ErrorKind::{TimedOut, WouldBlock};
    let is_first_request = api == api_versions::API.name;
    let who = if is_first_request { "it" } else { "the broker" };
    let silence = |what: String| {
        let advice = if is_first_request { Advice::CheckPort } else { Advice::CheckBroker };
        cannot_connect(format!("{who} {what}")).with_advice(advice)
    };
    let error = match cause {
        FailureCause::Peer(Failure::Login(why)) => {
            Error::new(ErrorKind::LoginFailed, why.to_string())
        }
        FailureCause::Peer(Failure::Refused(code)) => Error::of_code(code, None),
        FailureCause::Throttled(_) => Error::new(ErrorKind::Unavailable, cause.to_string())
            .with_advice(Advice::Other("raise the quota, or the timeout")),
        FailureCause::Io(error) if is_closed(&error) => {
            silence(format!("closed the connection without answering {api}"))
        }
        FailureCause::Io(error) if matches!(error.kind(), WouldBlock | TimedOut) => {
            silence(format!("has not answered {api} within {} s", broker.timeout.as_secs_f32()))
        }
        cause => Error {
            advice: is_first_request.then_some(Advice::CheckPort),
            ..cannot_connect(format!("the connection broke: {cause}"))
        },
    };
    error.about(&broker.addresses)
}

fn open(broker: &BootstrapServers) -> Result<MaybeTlsStream<Socket>> {
    let BootstrapServers { addresses: address, timeout, tls, shortcut, .. } = broker;
    let found = match shortcut {
        Some((advertised, socket)) if advertised == address => Ok(vec![*socket]),
        _ => blocking::resolve(address),
    };
    let found = found
        .map_err(|error| cannot_connect(format!("expected HOST:PORT of a broker: {error}")))?;
    open_first(found, address, tls.as_ref(), |to| Socket::connect(to, *timeout)).map_err(|error| {
        let is_tls = error.get_ref().is_some_and(|cause| cause.is::<HandshakeError>());
        Error { advice: is_tls.then_some(Advice::CheckTls), ..cannot_connect(error.to_string()) }
    })
}

fn cannot_connect(why: String) -> Error {
    Error::new(ErrorKind::CannotConnect, why)
}
