//! The address of a registry, and the login that it gets.
//!
//! Invariants: the Kafka login goes only to the broker's host, at the port that the broker has
//! named. It crosses a network unencrypted only if it does so on its way to the broker too. No
//! message quotes a password.

use std::net::IpAddr;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;
use ringlog_client::http::{CLUSTER_ID_PATH, HttpPort, agent, system_tls};
use ringlog_client::{
    BootstrapServers, BrokerClient, Error, ErrorKind, Result, SecurityConfig, check,
};
use ringlog_config::web;
use ringlog_registry::MEDIA_TYPE;
use ringlog_shard::tls::ClientTls;
use ringlog_wire::api::describe_cluster::{self, DescribeClusterResponse};
use ringlog_wire::sasl::Secret;
use serde::Deserialize;
use serde_json::Value;
use ureq::Agent;
use ureq::http::header::{AUTHORIZATION, CONTENT_TYPE};
use ureq::http::{Method, Request};

use super::refusal;

/// The longest answer in bytes. The built-in registry sends no longer one.
const RESPONSE_BYTES_MAX: u64 = 32 << 20;

pub(super) struct RegistryEndpoint {
    /// The address, without a login and without a slash at its end.
    url: String,
    authorization: Option<Secret>,
    agent: Agent,
}

/// The body of an error.
#[derive(Deserialize)]
struct ErrorBody {
    error_code: u32,
    message: String,
}

impl RegistryEndpoint {
    /// The registry at an address that may hold a percent-encoded user and password.
    ///
    /// # Errors
    /// The registry's address is not a valid URL.
    pub fn at(url: &str, tls: Option<ClientTls>, timeout: Duration) -> Result<RegistryEndpoint> {
        web::check_url(url).map_err(|why| Error::invalid(why.to_string()))?;
        let (scheme, rest) = url.split_once("://").expect("the address has a scheme");
        let (login, place) = rest.rsplit_once('@').unwrap_or(("", rest));
        let login = STANDARD.encode(Vec::from_iter(percent_decode_str(login)));
        Ok(RegistryEndpoint {
            url: format!("{scheme}://{}", place.trim_end_matches('/')),
            authorization: (!login.is_empty()).then(|| format!("Basic {login}").into()),
            agent: agent(tls.into_iter().chain(system_tls(scheme)).collect(), timeout),
        })
    }

    /// The registry of the first broker that answers.
    ///
    /// # Errors
    /// No registry of this cluster can be reached, or the login would be exposed without TLS.
    pub fn find(brokers: &BootstrapServers) -> Result<RegistryEndpoint> {
        let mut client = BrokerClient::connect(brokers)?;
        let cluster: DescribeClusterResponse =
            client.call(&describe_cluster::API, &HttpPort::request())?;
        check(cluster.error_code, &cluster.error_message)?;
        let broker = client.address();
        let Some(port) = HttpPort::of(broker, cluster) else {
            return Err(needs_address(&format!("the broker {broker} serves no schema registry")));
        };

        let security = brokers.security();
        let HttpPort { host, bound, .. } = &port;
        let url = port.url();
        let agent = port.agent(&security, brokers.timeout());
        let anonymous = RegistryEndpoint { url: url.clone(), authorization: None, agent };
        match anonymous.send(&Method::GET, CLUSTER_ID_PATH, None) {
            Ok(answer) if port.is_own(&answer) => {}
            Ok(_) => return Err(needs_address(&format!("{url} belongs to another cluster"))),
            Err(error) if bound.ip().is_loopback() && !is_local(host) => {
                let advice = format!("change the broker's --http-listen {bound}, which is local");
                return Err(Error::new(ErrorKind::CannotConnect, format!("{error}; {advice}")));
            }
            Err(error) => {
                let why = format!("{error}; the broker has --http-listen {bound}");
                return Err(needs_address(&why));
            }
        }
        if !port.has_tls && would_expose_login(&security, host) {
            let why = format!("{url} has no TLS, so it does not get the login of --command-config");
            return Err(needs_address(&why));
        }
        let authorization = security.credentials.and_then(|it| it.http_authorization());
        Ok(RegistryEndpoint { authorization, ..anonymous })
    }

    /// Sends one request, and returns the body of a successful answer.
    ///
    /// # Errors
    /// The registry cannot be reached, or its answer is too large or not a success.
    pub fn send(&self, method: &Method, target: &str, body: Option<&Value>) -> Result<String> {
        let mut request = Request::builder().method(method).uri(format!("{}{target}", self.url));
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization.expose());
        }
        let sent = match body {
            Some(body) => {
                let request = request.header(CONTENT_TYPE, MEDIA_TYPE);
                request.body(body.to_string()).map(|it| self.agent.run(it))
            }
            None => request.body(()).map(|it| self.agent.run(it)),
        };
        let broken = |why| Error::new(ErrorKind::CannotConnect, web::explain(why)).about(&self.url);
        let response = sent.map_err(|why| Error::invalid(why.to_string()))?.map_err(broken)?;
        let status = response.status();
        let body_text =
            response.into_body().with_config().limit(RESPONSE_BYTES_MAX).read_to_string();
        let body_text = body_text.map_err(broken)?;
        if status.is_success() {
            return Ok(body_text);
        }
        Err(match serde_json::from_str::<ErrorBody>(&body_text) {
            Ok(failure) => refusal(status.as_u16(), failure.error_code, failure.message),
            Err(_) => refusal(status.as_u16(), 0, format!("{} answers {status}", self.url)),
        })
    }
}

fn needs_address(why: &str) -> Error {
    let advice = "give the registry's address with --schema-registry";
    Error::new(ErrorKind::CannotConnect, format!("{why}; {advice}"))
}

fn is_local(host: &str) -> bool {
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback())
}

/// Whether plain HTTP to `host` would show the network a secret that TLS or SCRAM hides from it.
fn would_expose_login(security: &SecurityConfig, host: &str) -> bool {
    let Some(credentials) = &security.credentials else { return false };
    !is_local(host) && (security.tls.is_some() || credentials.scram_user().is_some())
}
