//! Calls Ringlog's HTTP port over connections that stay open.

use std::io::Read;
use std::net::SocketAddr;

use ringlog_testkit::Failure;
use ringlog_wire::text::prefix;
use ureq::Agent;
use ureq::http::Request;

use super::connection::TIMEOUT;
use super::scenario::HttpCall;
use super::template::Variables;

/// How many bytes of an unexpected response an error shows.
const SHOWN_BYTES_MAX: usize = 300;

/// A client without connections.
pub fn agent() -> Agent {
    let config = Agent::config_builder().proxy(None).max_redirects(0).http_status_as_error(false);
    // A global timeout would start a thread for each request, to resolve the address.
    config.timeout_recv_response(Some(TIMEOUT)).timeout_recv_body(Some(TIMEOUT)).build().new_agent()
}

/// Sends a request, checks its status, and returns the body of the response.
pub fn call(
    agent: &Agent,
    to: SocketAddr,
    call: &HttpCall,
    variables: &Variables,
) -> Result<String, Failure> {
    let line = call.http.text(variables)?;
    let (method, path) = line.split_once(' ').ok_or("`http` has the form `METHOD /path`")?;
    let mut request = Request::builder().method(method).uri(format!("http://{to}{path}"));
    for (name, value) in &call.headers {
        request = request.header(name, value.text(variables)?);
    }
    let response = match &call.body {
        Some(body) => {
            if !call.headers.keys().any(|name| name.eq_ignore_ascii_case("Content-Type")) {
                request = request.header("Content-Type", "application/json");
            }
            agent.run(request.body(body.text(variables)?)?)?
        }
        None => agent.run(request.body(())?)?,
    };
    let status = response.status().as_u16();
    let mut body = Vec::new();
    response.into_body().into_reader().read_to_end(&mut body)?;
    let body = String::from_utf8_lossy_owned(body);
    if status != call.status.unwrap_or(200) {
        let shown = prefix(&body, SHOWN_BYTES_MAX);
        return Err(format!("`{line}` has the status {status}: {shown}").into());
    }
    Ok(body)
}
