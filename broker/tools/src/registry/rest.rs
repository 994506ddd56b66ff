//! Sends requests to a registry, and repeats them while it has no leader.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use ringlog_client::{BootstrapServers, ErrorKind, Result, now};
use ringlog_shard::tls::ClientTls;
use serde::de::DeserializeOwned;
use serde_json::Value;
use ureq::http::Method;

use super::endpoint::RegistryEndpoint;
use super::{RegistryReader, parse};

/// The pause before a request is sent again.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// A client of a registry's HTTP port.
pub struct RestClient {
    place: RegistryAddress,
    timeout: Duration,
}

enum RegistryAddress {
    Given(RegistryEndpoint),
    /// The brokers are asked for the port at the first request, and again after it has failed.
    BuiltIn {
        brokers: BootstrapServers,
        found: Mutex<Option<RegistryEndpoint>>,
    },
}

impl RestClient {
    /// A client of the registry at `url`, which logs in only with what that address holds. It
    /// trusts `tls` and the system's authorities.
    ///
    /// # Errors
    /// The address is malformed.
    pub fn at(url: &str, tls: Option<ClientTls>, timeout: Duration) -> Result<RestClient> {
        Ok(RestClient {
            place: RegistryAddress::Given(RegistryEndpoint::at(url, tls, timeout)?),
            timeout,
        })
    }

    /// A client of the brokers' own registry, with their TLS and login.
    pub(super) fn built_in(brokers: BootstrapServers) -> RestClient {
        let timeout = brokers.timeout();
        RestClient { place: RegistryAddress::BuiltIn { brokers, found: Mutex::default() }, timeout }
    }

    pub(crate) fn post<T: DeserializeOwned>(&self, target: &str, body: &Value) -> Result<T> {
        parse(&self.send(&Method::POST, target, Some(body))?)
    }

    pub(crate) fn put(&self, target: &str, body: &Value) -> Result<()> {
        self.send(&Method::PUT, target, Some(body)).map(drop)
    }

    /// This is not repeated, because the first attempt may have had its effect.
    pub(crate) fn delete(&self, target: &str) -> Result<()> {
        self.send_once(&Method::DELETE, target, None).map(drop)
    }

    fn send(&self, method: &Method, target: &str, body: Option<&Value>) -> Result<String> {
        let until = now() + self.timeout;
        loop {
            match self.send_once(method, target, body) {
                Err(error) if error.kind == ErrorKind::Unavailable && now() < until => {
                    std::thread::sleep(RETRY_PAUSE);
                }
                response => return response,
            }
        }
    }

    fn send_once(&self, method: &Method, target: &str, body: Option<&Value>) -> Result<String> {
        match &self.place {
            RegistryAddress::Given(endpoint) => endpoint.send(method, target, body),
            RegistryAddress::BuiltIn { brokers, found } => {
                let mut found = found.lock().unwrap_or_else(PoisonError::into_inner);
                let endpoint = found.take().map_or_else(|| RegistryEndpoint::find(brokers), Ok)?;
                let response = endpoint.send(method, target, body);
                if !response.as_ref().is_err_and(|error| error.kind == ErrorKind::CannotConnect) {
                    *found = Some(endpoint);
                }
                response
            }
        }
    }
}

impl RegistryReader for RestClient {
    fn get_text(&self, target: &str) -> Result<String> {
        self.send(&Method::GET, target, None)
    }
}
