//! A client of plain HTTP.

use std::net::SocketAddr;
use std::time::Duration;

use ureq::http::{Request, Response};
use ureq::{Agent, Body};

use crate::Failure;

/// How long a request may take. A worker of Kafka Connect may wait 90 s for the other workers.
const TIMEOUT: Duration = Duration::from_secs(95);

/// Sends a GET request, and returns the status code and the body.
pub fn get(to: SocketAddr, path: &str) -> Result<(u16, String), Failure> {
    query(to, path, &[])
}

/// Like [`get`], for a server that may be paused or cut off.
pub fn get_within(to: SocketAddr, path: &str, timeout: Duration) -> Result<(u16, String), Failure> {
    let request = agent().get(format!("http://{to}{path}"));
    read(request.config().timeout_global(Some(timeout)).build().call()?)
}

/// Like [`get`], with parameters in the URL.
pub fn query(
    to: SocketAddr,
    path: &str,
    parameters: &[(&str, &str)],
) -> Result<(u16, String), Failure> {
    read(agent().get(format!("http://{to}{path}")).query_pairs(parameters.to_vec()).call()?)
}

/// Sends JSON in a PUT request, and returns the status code and the body.
pub fn put(to: SocketAddr, path: &str, json: &str) -> Result<(u16, String), Failure> {
    send(to, "PUT", path, json)
}

/// Like [`put`], with any method.
pub fn send(
    to: SocketAddr,
    method: &str,
    path: &str,
    json: &str,
) -> Result<(u16, String), Failure> {
    let request = Request::builder().method(method).uri(format!("http://{to}{path}"));
    if json.is_empty() {
        return read(agent().run(request.body(())?)?);
    }
    read(agent().run(request.header("Content-Type", "application/json").body(json)?)?)
}

fn agent() -> Agent {
    let config = Agent::config_builder().proxy(None).max_redirects(0).http_status_as_error(false);
    config.timeout_global(Some(TIMEOUT)).build().new_agent()
}

fn read(response: Response<Body>) -> Result<(u16, String), Failure> {
    Ok((response.status().as_u16(), std::io::read_to_string(response.into_body().into_reader())?))
}
