//! Builds HTTP responses.

use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{self, HeaderValue};
use hyper::{Response, StatusCode};

pub(crate) const JSON: &str = "application/json";

/// What a response with the status 401 asks for.
pub(crate) const CHALLENGE: &str = "Basic realm=\"Ringlog\"";

/// A page may load only this server's files, runs no inline script, and cannot be put into another
/// site's frame. With Trusted Types, the browser also refuses every assignment to `innerHTML`.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      font-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; \
                      frame-ancestors 'none'; require-trusted-types-for 'script'";

/// A response. Several responses may share the bytes of one body.
pub(crate) type HttpResponse = Response<Full<Bytes>>;

/// A response that no browser caches, runs as a script of another site, or shows in a frame.
pub(crate) fn build_response(
    status: StatusCode,
    kind: &'static str,
    body: impl Into<Bytes>,
) -> HttpResponse {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    for (name, value) in [
        (header::CONTENT_TYPE, kind),
        (header::CACHE_CONTROL, "no-store"),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// A response with one line of plain text.
pub(crate) fn text(status: StatusCode, line: &str) -> HttpResponse {
    build_response(status, "text/plain; charset=utf-8", format!("{line}\n"))
}

/// The message for a request that has made Ringlog's code panic.
pub(crate) const INTERNAL_ERROR: &str =
    "The request has met a defect of Ringlog. Please report the error in the node's log.";
