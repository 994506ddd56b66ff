//! Sends the Kafka requests of steps to one broker.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use ringlog_client::SecurityConfig;
use ringlog_testkit::Failure;
use ringlog_wire::ErrorCode;
use ringlog_wire::sasl::SaslMechanism;
use ringlog_wire::sasl::login::SaslCredentials;
use ringlog_wire::sasl::scram::ScramHash;

use super::broker::Addresses;
use super::connection::{Connection, PASSWORD, Versions};
use super::request;
use super::response::Response;
use super::scenario::{Call, ConnectionUse, ErrorName, Listener, Route};
use super::template::Variables;

/// The errors that end by themselves once a coordinator or a leader is ready. Only steps that are
/// not timed wait for that.
const NOT_READY: [ErrorCode; 8] = [
    ErrorCode::CoordinatorLoadInProgress,
    ErrorCode::CoordinatorNotAvailable,
    ErrorCode::NotCoordinator,
    ErrorCode::ConcurrentTransactions,
    ErrorCode::LeaderNotAvailable,
    ErrorCode::NotLeaderOrFollower,
    ErrorCode::UnknownTopicOrPartition,
    ErrorCode::UnknownTopicId,
];
/// The first pause before a request is sent again. Each further pause is twice as long.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(100);
const RETRY_TIME_MAX: Duration = Duration::from_secs(30);

/// The connections of one run to one broker.
pub struct Client {
    addresses: Addresses,
    tls: SecurityConfig,
    /// The lasting connections of each listener and user.
    pools: BTreeMap<(Listener, Option<String>), Vec<Connection>>,
}

/// The requests of one step, with the connections that they use.
pub struct Conversation<'a> {
    address: SocketAddr,
    security: SecurityConfig,
    connections: &'a mut Vec<Connection>,
    connection_use: ConnectionUse,
    calls: &'a [Call],
    /// The version of each call, once it is chosen. A later call may need the values of an earlier
    /// one, so its version is chosen when it is first sent.
    versions: Vec<i16>,
    served: Versions,
    waits_until_ready: bool,
}

impl Client {
    pub fn new(addresses: Addresses, tls: SecurityConfig) -> Self {
        Self { addresses, tls, pools: BTreeMap::new() }
    }

    /// Closes all connections.
    pub fn disconnect(&mut self) {
        self.pools.clear();
    }

    /// Opens the connections that `times` repetitions need, so that a case does not pay for them.
    pub fn prepare<'a>(
        &'a mut self,
        route: &Route,
        calls: &'a [Call],
        times: i64,
        variables: &Variables,
    ) -> Result<Conversation<'a>, Failure> {
        let user = route.user.as_ref().map(|user| user.text(variables)).transpose()?;
        let (address, mut security) = match route.listener {
            Listener::Plain => (self.addresses.plain, SecurityConfig::default()),
            Listener::Sasl => (self.addresses.sasl, SecurityConfig::default()),
            Listener::Tls => (self.addresses.tls, self.tls.clone()),
        };
        if let Some(user) = &user {
            let password = PASSWORD.to_string().into();
            let login = SaslCredentials::of_password(
                SaslMechanism::Scram(ScramHash::Sha256),
                user,
                password,
            );
            security.credentials = Some(Arc::new(login));
        }
        let count = if route.connection == ConnectionUse::Each { times.max(1) } else { 1 };
        let connections = self.pools.entry((route.listener, user)).or_default();
        while connections.len() < count as usize {
            let mut connection = Connection::open(address, &security)?;
            // A response shows that the broker has accepted the connection.
            connection.versions()?;
            connections.push(connection);
        }
        Ok(Conversation {
            address,
            security,
            served: connections[0].versions()?,
            connections,
            connection_use: route.connection,
            calls,
            versions: Vec::new(),
            waits_until_ready: false,
        })
    }
}

impl Conversation<'_> {
    /// Makes the requests wait for coordinators and leaders.
    pub fn wait_until_ready(&mut self) {
        self.waits_until_ready = true;
    }

    /// Sends all requests `times` times, and checks each response.
    pub fn run(&mut self, times: i64, variables: &mut Variables) -> Result<(), Failure> {
        if self.connection_use == ConnectionUse::Each {
            return (0..self.calls.len()).try_for_each(|call| self.at_once(call, times, variables));
        }
        for i in 0..times {
            variables.i = i;
            if self.connection_use == ConnectionUse::New {
                self.connections[0] = Connection::open(self.address, &self.security)?;
            }
            for call in 0..self.calls.len() {
                self.exchange(call, variables)?;
            }
        }
        Ok(())
    }

    /// Sends a request on each connection, and then reads all responses.
    fn at_once(
        &mut self,
        index: usize,
        times: i64,
        variables: &mut Variables,
    ) -> Result<(), Failure> {
        let call = &self.calls[index];
        let api = call.api.0.api;
        for i in 0..times {
            variables.i = i;
            let (version, body) = self.encode(index, variables)?;
            self.connections[i as usize].send(api, version, &body)?;
        }
        for i in 0..times {
            variables.i = i;
            let version = self.versions[index];
            let body = self.connections[i as usize].receive(api, version)?;
            Response::read(call, version, &body).accept(variables)?;
        }
        Ok(())
    }

    fn exchange(&mut self, index: usize, variables: &mut Variables) -> Result<(), Failure> {
        let call = &self.calls[index];
        let (version, request) = self.encode(index, variables)?;
        let deadline = Instant::now() + RETRY_TIME_MAX;
        let mut pause = RETRY_PAUSE_MIN;
        loop {
            let body = self.connections[0].call(call.api.0.api, version, &request)?;
            let response = Response::read(call, version, &body);
            let is_retried = response.errors.iter().any(|code| self.is_retried(call, *code));
            if !is_retried || Instant::now() > deadline {
                return response.accept(variables);
            }
            sleep(pause);
            pause = RETRY_PAUSE_MAX.min(pause * 2);
        }
    }

    fn is_retried(&self, call: &Call, code: ErrorCode) -> bool {
        if call.error == Some(ErrorName(code)) {
            return false;
        }
        call.retry.contains(&ErrorName(code)) || self.waits_until_ready && NOT_READY.contains(&code)
    }

    fn encode(
        &mut self,
        index: usize,
        variables: &mut Variables,
    ) -> Result<(i16, Vec<u8>), Failure> {
        let call = &self.calls[index];
        let schema = call.api.0;
        let tree = call.request.expand(variables)?;
        if index == self.versions.len() {
            let mut versions = self.served.of(schema.api)?;
            if let Some(version) = call.version {
                versions = version.max(*versions.start())..=version.min(*versions.end());
            }
            self.versions.push(request::highest_version(schema, versions, &tree)?);
        }
        let version = self.versions[index];
        Ok((version, request::encode(schema, version, &tree)?))
    }
}
