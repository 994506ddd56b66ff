//! A blocking connection to one broker. It sends one request at a time, in the newest version that
//! both sides support.

use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use ringlog_shard::tls::ClientTls;
use ringlog_shard::{Stream, fs, net};
use ringlog_wire::api::api_versions::{ApiVersion, ApiVersionsRequest, ApiVersionsResponse};
use ringlog_wire::api::{self, Api};
use ringlog_wire::client::encode_request;
use ringlog_wire::error::ErrorCode;
use ringlog_wire::message::Message;
use ringlog_wire::sasl::login::{self, Credentials, Login};
use ringlog_wire::security::ClientProperties;
use ringlog_wire::{DecodeError, Reader, header};

/// The timeout for connecting, for sending a request, and for reading a response.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The largest response that is accepted, in bytes. A response with 100,000 partitions takes about
/// 1/10 of this.
const ANSWER_BYTES_MAX: usize = 100 << 20;
const CLIENT_ID: &str = "ringlog-topic";

/// The options with which a command reaches a cluster.
#[derive(Args, Clone, Debug)]
pub struct ConnectArgs {
    /// The address of a broker, or several separated by commas. The command uses the first one that
    /// answers
    #[arg(
        long,
        visible_alias = "bootstrap",
        env = "RINGLOG_BOOTSTRAP_SERVER",
        default_value = "127.0.0.1:9092",
        global = true
    )]
    bootstrap_server: String,
    #[command(flatten)]
    security: SecurityArgs,
}

impl ConnectArgs {
    /// The brokers that these options name.
    ///
    /// # Errors
    /// As for [`SecurityArgs::bootstrap`].
    pub fn bootstrap(&self) -> Result<Bootstrap, String> {
        self.security.bootstrap(&self.bootstrap_server)
    }
}

/// The option with which a command passes a secured listener.
#[derive(Args, Clone, Debug)]
pub struct SecurityArgs {
    /// A Kafka client's properties file with the settings for TLS and SASL
    #[arg(long, env = "RINGLOG_COMMAND_CONFIG", value_name = "FILE", global = true)]
    command_config: Option<String>,
}

impl SecurityArgs {
    /// Reads the properties file, if there is one, and warns of its settings that have no effect.
    ///
    /// # Errors
    /// The file or a store that it names cannot be used.
    #[allow(clippy::disallowed_methods, reason = "the commands run no shard")]
    pub fn bootstrap(&self, addresses: &str) -> Result<Bootstrap, String> {
        let plain = Bootstrap { addresses: addresses.into(), tls: None, credentials: None };
        let Some(path) = &self.command_config else { return Ok(plain) };
        let in_file = |why: String| format!("{path}: {why}");
        let read = |path: &str| std::fs::read(path);
        let bytes = read(path).map_err(|error| in_file(error.to_string()))?;
        let file = ClientProperties::parse(&bytes, read).map_err(in_file)?;
        if let Some(warning) = file.warning() {
            eprintln!("ringlog: {}", in_file(warning));
        }
        let tls = file.protocol.has_tls().then(|| ClientTls::from_settings(&|name| file.get(name)));
        let tls = tls.transpose().map_err(in_file)?;
        Ok(Bootstrap { tls, credentials: file.credentials, ..plain })
    }
}

/// The addresses of some brokers, and what their listener demands of a client.
#[derive(Clone, Debug)]
pub struct Bootstrap {
    /// `HOST:PORT,HOST:PORT`.
    addresses: String,
    tls: Option<ClientTls>,
    credentials: Option<Arc<Credentials>>,
}

impl Bootstrap {
    /// Another broker of the same cluster.
    pub fn at(&self, address: String) -> Bootstrap {
        Bootstrap { addresses: address, ..self.clone() }
    }
}

/// A connection to a broker, with the API versions that it supports.
#[derive(Debug)]
pub struct Client {
    stream: Stream<TcpStream>,
    address: String,
    versions: Vec<ApiVersion>,
    correlation_id: i32,
}

impl Client {
    /// A connection to the first broker of `bootstrap` that answers.
    ///
    /// # Errors
    /// No broker answered, and the message gives the reason for each address. Or the login failed.
    pub fn connect(bootstrap: &Bootstrap) -> Result<Client, String> {
        let mut reasons = Vec::new();
        for address in bootstrap.addresses.split(',').map(str::trim).filter(|part| !part.is_empty())
        {
            match Client::connect_to(address, bootstrap.tls.as_ref()) {
                Ok(client) => return client.logged_in(bootstrap.credentials.as_ref()),
                Err(why) => reasons.push(format!("{address}: {why}")),
            }
        }
        if reasons.is_empty() {
            return Err("--bootstrap-server: expected HOST:PORT, found nothing".into());
        }
        Err(format!(
            "no broker answers ({}); start one with `ringlog`, or give its address with \
             --bootstrap-server",
            reasons.join("; ")
        ))
    }

    fn connect_to(address: &str, tls: Option<&ClientTls>) -> Result<Client, String> {
        let found = address
            .to_socket_addrs()
            .map_err(|error| format!("expected HOST:PORT of a broker: {error}"))?;
        let mut refusal = "the name has no address".to_string();
        for to in found {
            match net::connect(to, TIMEOUT).and_then(|it| Stream::open(it, address, tls)) {
                Ok(stream) => {
                    let (address, versions) = (address.to_string(), Vec::new());
                    let mut client = Client { stream, address, versions, correlation_id: 0 };
                    client.ask_versions()?;
                    return Ok(client);
                }
                Err(error) => refusal = error.to_string(),
            }
        }
        Err(refusal)
    }

    fn logged_in(mut self, credentials: Option<&Arc<Credentials>>) -> Result<Client, String> {
        let Some(credentials) = credentials else { return Ok(self) };
        let mut nonce = login::Nonce::default();
        fs::random(&mut nonce).map_err(|error| error.to_string())?;
        let exchange =
            |api, body: &[u8]| self.round_trip(api, login::VERSION, |out| out.extend(body));
        let done = Login::run(credentials, nonce, exchange, |why| why);
        done.map_err(|why| format!("{}: {why}", self.address))?;
        Ok(self)
    }

    fn ask_versions(&mut self) -> Result<(), String> {
        let ask = ApiVersionsRequest::default();
        let answer: ApiVersionsResponse =
            self.exchange(&api::api_versions::API, 0, &ask).map_err(|why| {
                format!(
                    "{why}; check that this is a Kafka broker's port. If it has TLS, give \
                     --command-config"
                )
            })?;
        if !answer.error_code.is_none() {
            return Err(format!(
                "its ApiVersions response has the error {}",
                answer.error_code.name()
            ));
        }
        self.versions = answer.api_keys;
        Ok(())
    }

    /// Sends one request and reads its response.
    ///
    /// # Errors
    /// The connection broke, or the two have no version in common.
    pub fn call<Q: Message, R: Message>(&mut self, api: &Api, request: &Q) -> Result<R, String> {
        let theirs = self.versions.iter().find(|entry| entry.api_key == api.key);
        let version = theirs
            .map(|theirs| (theirs.min_version.max(api.min), theirs.max_version.min(api.max)))
            .filter(|(low, high)| low <= high)
            .map(|(_, high)| high)
            .ok_or_else(|| {
                format!(
                    "{} supports no version of {} that this tool can use",
                    self.address, api.name
                )
            })?;
        self.exchange(api, version, request).map_err(|why| format!("{}: {why}", self.address))
    }

    fn exchange<Q: Message, R: Message>(
        &mut self,
        api: &Api,
        version: i16,
        request: &Q,
    ) -> Result<R, String> {
        let body = self.round_trip(api, version, |out| request.write(version, out))?;
        R::read_from(version, &mut Reader::new(&body)).map_err(unreadable)
    }

    /// Sends the request whose body `write` writes, and returns the body of the response.
    fn round_trip(
        &mut self,
        api: &Api,
        version: i16,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> Result<Vec<u8>, String> {
        self.correlation_id += 1;
        let id = self.correlation_id;
        let frame = encode_request(api, version, id, Some(CLIENT_ID), write);
        let broken = |error: io::Error| connection_failure(api, &error);
        self.stream.write_all(&frame).map_err(broken)?;
        let mut size = [0; 4];
        self.stream.read_exact(&mut size).map_err(broken)?;
        let size = usize::try_from(i32::from_be_bytes(size)).ok();
        let size = size
            .filter(|size| *size <= ANSWER_BYTES_MAX)
            .ok_or("the response is not in Kafka's protocol")?;
        let mut body = Vec::new();
        let got = Read::by_ref(&mut self.stream)
            .take(size as u64)
            .read_to_end(&mut body)
            .map_err(broken)?;
        if got < size {
            return Err("the connection closed in the middle of a response".into());
        }
        let (found, body) = header::parse_response(api, version, &body).map_err(unreadable)?;
        if found != id {
            return Err("the response has the wrong correlation id".into());
        }
        Ok(body.to_vec())
    }
}

fn unreadable(error: DecodeError) -> String {
    format!("the response cannot be decoded: {error}")
}

/// Says in plain words why a request got no response.
fn connection_failure(api: &Api, error: &io::Error) -> String {
    let request = api.name;
    let what = match error.kind() {
        io::ErrorKind::UnexpectedEof => {
            format!("closed the connection without answering {request}")
        }
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => {
            format!("has not answered {request} within {} s", TIMEOUT.as_secs())
        }
        _ => return format!("the connection broke: {error}"),
    };
    match *api {
        api::api_versions::API => format!("it {what}"),
        _ => format!(
            "the broker {what}; check its log, and that its controllers are running. If it needs a \
             login, give --command-config"
        ),
    }
}

/// Formats an error as the broker's message, if there is one, and the name of the error code.
pub fn refusal(code: ErrorCode, message: Option<&str>) -> String {
    match message.filter(|message| !message.is_empty()) {
        Some(message) => format!("{message} ({})", code.name()),
        None => code.name().to_string(),
    }
}
