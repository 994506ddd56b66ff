//! Keeps the pages of other sites away from the console.
//!
//! A page of another site can make a browser send requests to the console's address. It cannot add
//! a header of its own to them, because the console approves no CORS preflight. It can also let its
//! own host name resolve to the console's address (DNS rebinding). The browser then treats it as
//! the console's own page, but still sends that host name.

use std::net::IpAddr;

use hyper::HeaderMap;
use hyper::header::{ACCEPT_LANGUAGE, HOST, ORIGIN, USER_AGENT};
use hyper::http::uri::Authority;

use super::problem::Problem;

/// The header that the console's pages add to every call.
const OWN_HEADER: &str = "x-ringlog-console";

/// The header with the session's second secret.
const KEY_HEADER: &str = "x-ringlog-key";

/// Checks that the request names an IP address or one of `hosts`.
pub(super) fn check_host(headers: &HeaderMap, hosts: &[String]) -> Result<(), &'static str> {
    let authority = headers.get(HOST).and_then(|it| Authority::try_from(it.as_bytes()).ok());
    let is_known = |host: &str| {
        host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || hosts.iter().any(|known| known.eq_ignore_ascii_case(host))
    };
    authority.is_some_and(|it| is_known(it.host())).then_some(()).ok_or(
        "The broker does not know this host name. Open the page by its IP address, or start the \
         broker with --console-hosts NAME.",
    )
}

/// Like [`check_host`], but only for a browser's request. Scrapers and probes may use any name.
pub(crate) fn check_browser(headers: &HeaderMap, hosts: &[String]) -> Result<(), &'static str> {
    let is_browser = headers.contains_key(ACCEPT_LANGUAGE)
        || headers.get(USER_AGENT).is_some_and(|it| it.as_bytes().starts_with(b"Mozilla/"));
    if is_browser { check_host(headers, hosts) } else { Ok(()) }
}

/// Whether a proxy says that it has passed the request on.
pub(super) fn is_proxied(headers: &HeaderMap) -> bool {
    ["forwarded", "x-forwarded-for", "x-real-ip"].iter().any(|it| headers.contains_key(*it))
}

/// The second secret of the session that the request claims.
pub(super) fn session_key(headers: &HeaderMap) -> Option<&str> {
    headers.get(KEY_HEADER)?.to_str().ok()
}

/// Checks that one of the console's own pages has sent the request.
pub(super) fn check_site(headers: &HeaderMap) -> Result<(), Problem> {
    // A proxy may have added TLS, so the scheme can be either.
    let is_own = |origin: &[u8]| {
        let authority = origin.strip_prefix(b"http://").or(origin.strip_prefix(b"https://"));
        authority.zip(headers.get(HOST)).is_some_and(|(it, host)| it == host.as_bytes())
    };
    let is_allowed = headers.contains_key(OWN_HEADER)
        && headers.get(ORIGIN).is_none_or(|origin| is_own(origin.as_bytes()))
        && headers.get("sec-fetch-site").is_none_or(|site| site == "same-origin");
    is_allowed.then_some(()).ok_or_else(Problem::other_site)
}

/// Whether a page has sent the request by itself, to bring what it shows up to date.
pub(super) fn is_refresh(headers: &HeaderMap) -> bool {
    headers.get(OWN_HEADER).is_some_and(|value| value == "refresh")
}
