//! A connection that sends bodies which are already encoded. Unlike the connection of
//! `ringlog_client`, it can send a request without waiting for the response.

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use ringlog_client::{SecurityConfig, open_stream, read_frame};
use ringlog_testkit::Failure;
use ringlog_wire::api::Api;
use ringlog_wire::api::api_versions::{self, ApiVersionsResponse};
use ringlog_wire::client::encode_request;
use ringlog_wire::header::parse_response;
use ringlog_wire::sasl::login::{self, ClientLogin, ClientLoginStep, SaslCredentials};

/// The password of every user in the scenarios.
pub const PASSWORD: &str = "password";
/// How long one request, command or condition may take.
pub const TIMEOUT: Duration = Duration::from_secs(120);
const CLIENT_ID: &str = "perf";

trait Stream: Read + Write + Send {}

impl<T: Read + Write + Send> Stream for T {}

/// A connection with at most one request in flight.
pub struct Connection(Box<dyn Stream>);

impl Connection {
    /// Connects, and logs in if `security` has credentials.
    pub fn open(address: SocketAddr, security: &SecurityConfig) -> Result<Self, Failure> {
        let stream = open_stream(address, &address.to_string(), security.tls.as_ref(), TIMEOUT)?;
        let mut connection = Self(Box::new(stream));
        if let Some(credentials) = &security.credentials {
            connection.log_in(credentials)?;
        }
        Ok(connection)
    }

    fn log_in(&mut self, credentials: &Arc<SaslCredentials>) -> Result<(), Failure> {
        let (mut conversation, mut step) = ClientLogin::begin(credentials, Default::default());
        while let ClientLoginStep::Call(api, body) = step {
            step = conversation.advance(&self.call(api, login::VERSION, &body)?)?;
        }
        Ok(())
    }

    /// Asks which versions the broker serves.
    pub fn versions(&mut self) -> Result<Versions, Failure> {
        let body = self.call(&api_versions::API, 0, &[])?;
        Ok(Versions(ApiVersionsResponse::decode(0, &body)?))
    }

    /// Sends a request, and returns the body of its response.
    pub fn call(&mut self, api: &Api, version: i16, body: &[u8]) -> Result<Vec<u8>, Failure> {
        self.send(api, version, body)?;
        self.receive(api, version)
    }

    pub fn send(&mut self, api: &Api, version: i16, body: &[u8]) -> Result<(), Failure> {
        let frame =
            encode_request(api, version, 0, Some(CLIENT_ID), |out| out.extend_from_slice(body));
        self.0.write_all(&frame)?;
        Ok(self.0.flush()?)
    }

    pub fn receive(&mut self, api: &Api, version: i16) -> Result<Vec<u8>, Failure> {
        let frame = read_frame(&mut self.0, i32::MAX as u32)
            .map_err(|error| format!("{} got no response: {error}", api.name))?;
        Ok(parse_response(api, version, &frame)?.1.to_vec())
    }
}

/// The versions that a broker serves.
pub struct Versions(ApiVersionsResponse);

impl Versions {
    /// The versions of an API that both the broker and `wire` have.
    pub fn of(&self, api: &Api) -> Result<RangeInclusive<i16>, Failure> {
        let served = self.0.api_keys.iter().find(|served| served.api_key == api.key);
        let served = served.ok_or_else(|| format!("the broker does not serve {}", api.name))?;
        Ok(served.min_version.max(api.min)..=served.max_version.min(api.max))
    }
}
