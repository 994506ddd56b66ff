//! The blocking requests that prepare a run, with their failures in this program's words.
//!
//! Every data connection also starts as a [`ControlConnection`], which connects, negotiates the API
//! versions, logs in, and then hands over its stream.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use mio::{Registry, Token};
use ringlog_client::{
    CallError, FailureCause, ProducerIdentity, ResponseLimits, SecurityConfig, login, open_stream,
    requests,
};
use ringlog_client_core::{ClientConnection, Failure, Greeting, advertised_address};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::describe_configs::{DescribeConfigsResourceResult, DescribeConfigsResponse};
use ringlog_wire::api::init_producer_id::InitProducerIdResponse;
use ringlog_wire::api::list_offsets::{ListOffsetsRequest, ListOffsetsResponse};
use ringlog_wire::api::{self, Api, find_coordinator};
use ringlog_wire::message::Message;

use super::connection::Connection;
use crate::error::Error;
use crate::options::IsolationLevel;

/// The client id in this program's requests.
pub const CLIENT_ID: &str = "ringlog-loadgen";
/// The time limit for connecting, and for each read and write on a blocking connection.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause between retries while a broker is not ready yet.
const SETTLE_PAUSE: Duration = Duration::from_millis(50);

/// The time after which the coordinator aborts a transaction. It is the default of Kafka's
/// producer.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(60);

/// A blocking connection to one broker.
#[derive(Debug)]
pub struct ControlConnection {
    connection: ringlog_client::Connection,
    peer: String,
}

impl ControlConnection {
    /// Connects, asks for the versions, and logs in if `security` has credentials.
    ///
    /// # Errors
    /// The broker cannot be reached, or it refuses ApiVersions or the login.
    pub fn connect(address: &str, security: &SecurityConfig) -> Result<ControlConnection, Error> {
        let stream = open_stream(address, address, security.tls.as_ref(), CONTROL_TIMEOUT)
            .map_err(|error| Error::io(format!("connect to {address}"), error))?;
        let greeting = Greeting {
            client_id: CLIENT_ID.into(),
            software: CLIENT_ID,
            version: api::api_versions::API.max,
            login: security.credentials.clone().map(login),
            ..Greeting::default()
        };
        let connection =
            ringlog_client::Connection::open(stream, greeting, ResponseLimits::default())
                .map_err(|error| explain(error, address))?;
        Ok(ControlConnection { connection, peer: address.to_owned() })
    }

    /// The level of a feature that is in force in the cluster; 0 when it is not known.
    pub fn feature(&self, name: &str) -> i16 {
        self.connection.protocol.feature(name)
    }

    /// Waits up to `timeout` for each response from now on.
    pub fn with_timeout(self, timeout: Duration) -> Result<ControlConnection, Error> {
        let set = self.connection.stream.socket.set_read_timeout(Some(timeout));
        set.map(|()| self).map_err(|error| Error::io("set a timeout", error))
    }

    /// The highest version of `api` that both sides know.
    ///
    /// # Errors
    /// The two sides have no version of `api` in common.
    pub fn negotiate(&self, api: &Api) -> Result<i16, Error> {
        let Api { name, min, max, .. } = api;
        self.connection.protocol.version(api).ok_or_else(|| {
            Error::Broker(format!("{} serves no version of {name} from {min} to {max}", self.peer))
        })
    }

    /// The address that it is connected to.
    pub fn peer(&self) -> &str {
        &self.peer
    }

    /// Turns this connection into a non-blocking one, and registers it with the poll.
    pub(super) fn attach(
        self,
        registry: &Registry,
        token: Token,
    ) -> Result<(Connection, ClientConnection), Error> {
        let ringlog_client::Connection { stream, protocol, .. } = self.connection;
        Ok((Connection::new(stream, &self.peer, registry, token)?, protocol))
    }

    /// Requests a producer id and epoch. An idempotent producer gets a new id. A transactional
    /// producer keeps its id, and its open transaction is aborted.
    ///
    /// # Errors
    /// The request fails, or the response has an error code.
    pub fn init_producer_id(&mut self, id: Option<&str>) -> Result<ProducerIdentity, Error> {
        let request = requests::init_producer_id(id, TRANSACTION_TIMEOUT.as_millis() as i32);
        let response: InitProducerIdResponse = self.call(&api::init_producer_id::API, &request)?;
        check(response.error_code, || format!("InitProducerId at {}", self.peer))?;
        Ok(ProducerIdentity { id: response.producer_id, epoch: response.producer_epoch })
    }

    /// The address of the broker that coordinates a group or a transactional id.
    ///
    /// # Errors
    /// The request fails, or the response has an error code.
    pub fn find_coordinator(&mut self, key_type: i8, key: &str) -> Result<String, Error> {
        let response: find_coordinator::FindCoordinatorResponse =
            self.call(&find_coordinator::API, &requests::find_coordinator(key_type, key))?;
        // Up to version 3 the answer is about one key.
        let (code, host, port) = match response.coordinators.first() {
            Some(one) => (one.error_code, &one.host, one.port),
            None => (response.error_code, &response.host, response.port),
        };
        check(code, || format!("FindCoordinator of {key} at {}", self.peer))?;
        Ok(advertised_address(host, port).to_string())
    }

    /// The offset of each partition at a timestamp, under the given isolation level.
    ///
    /// # Errors
    /// The request fails, or a partition has an error code or is missing from the answer.
    pub fn offsets(
        &mut self,
        topic: &str,
        partitions: &[i32],
        timestamp: i64,
        isolation: IsolationLevel,
    ) -> Result<BTreeMap<i32, i64>, Error> {
        let request = ListOffsetsRequest {
            isolation_level: isolation.code(),
            timeout_ms: CONTROL_TIMEOUT.as_millis() as i32,
            ..requests::list_offsets(topic, partitions.iter().map(|index| (*index, timestamp)))
        };
        let response: ListOffsetsResponse = self.call(&api::list_offsets::API, &request)?;
        let mut offsets = BTreeMap::new();
        for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
            let index = partition.partition_index;
            check(partition.error_code, || format!("ListOffsets of {topic}-{index}"))?;
            offsets.insert(index, partition.offset);
        }
        match partitions.iter().find(|partition| !offsets.contains_key(partition)) {
            None => Ok(offsets),
            Some(partition) => Err(Error::protocol(format!(
                "ListOffsets of {topic}: asked for partition {partition}, the answer lacks it"
            ))),
        }
    }

    /// The effective settings of a topic or a broker, each with the settings that it overrides.
    ///
    /// # Errors
    /// The request fails, or its result is missing or has an error code.
    pub fn settings(
        &mut self,
        resource_type: i8,
        name: &str,
    ) -> Result<Vec<DescribeConfigsResourceResult>, Error> {
        let mut request = requests::describe_configs(resource_type, &[name], None);
        request.include_synonyms = true;
        let mut response: DescribeConfigsResponse =
            self.call(&api::describe_configs::API, &request)?;
        let result = response
            .results
            .pop()
            .ok_or_else(|| Error::protocol("DescribeConfigs has no result"))?;
        check(result.error_code, || format!("DescribeConfigs of {name} at {}", self.peer))?;
        Ok(result.configs)
    }

    /// Sends a request in the highest version that both sides support, and returns the response.
    ///
    /// # Errors
    /// There is no common version, the connection fails, or the response is malformed.
    pub fn call<R: Message>(&mut self, api: &Api, request: &impl Message) -> Result<R, Error> {
        let version = self.negotiate(api)?;
        self.connection.call(api, version, request).map_err(|error| explain(error, &self.peer))
    }
}

fn explain(CallError { api, cause }: CallError, peer: &str) -> Error {
    let what = format!("{api} at {peer}");
    match cause {
        FailureCause::Io(error) => Error::io(what, error),
        FailureCause::Peer(failure) => explain_failure(failure, what),
        FailureCause::Throttled(_) => Error::io(what, std::io::Error::other(cause)),
    }
}

/// The error for a `failure` during `what`.
pub(super) fn explain_failure(failure: Failure, what: String) -> Error {
    match failure {
        Failure::Refused(code) => Error::Refused(what, code),
        Failure::Login(why) => Error::Broker(format!("{what}: {why}")),
        failure => Error::Protocol(format!("{what}: {failure}")),
    }
}

/// Reads the file of `--command-config`, and warns of the settings that have no effect.
pub fn read_security(path: &str) -> ringlog_client::Result<SecurityConfig> {
    SecurityConfig::read(path, |warning| say!("ringlog-loadgen: {path}: {warning}"))
}

/// Turns every error code except NONE into an `Error`.
pub fn check(code: ErrorCode, what: impl FnOnce() -> String) -> Result<(), Error> {
    if code.is_none() { Ok(()) } else { Err(Error::Refused(what(), code)) }
}

/// Repeats `attempt` while its error is temporary, for at most `timeout` or until Ctrl-C.
pub fn retry<T>(
    timeout: Duration,
    mut attempt: impl FnMut() -> Result<T, Error>,
) -> Result<T, Error> {
    let deadline = Instant::now() + timeout;
    loop {
        let result = attempt();
        let may_repeat = Instant::now() < deadline && !crate::interrupt::was_asked();
        match result {
            Err(error) if error.is_temporary() && may_repeat => std::thread::sleep(SETTLE_PAUSE),
            result => return result,
        }
    }
}
