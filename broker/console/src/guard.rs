//! Keeps the pages of other sites away from the console and the schema registry.
//!
//! A page of another site can make a browser send requests to the console's address. It cannot add
//! a header of its own to them, because the console approves no CORS preflight. It can also let its
//! own host name resolve to the console's address (DNS rebinding). The browser then treats it as
//! the console's own page, but still sends that host name.

use std::net::{IpAddr, Ipv6Addr};

use hyper::HeaderMap;
use hyper::header::{ACCEPT_LANGUAGE, HOST, HeaderName, ORIGIN, USER_AGENT};
use hyper::http::uri::Authority;

/// The header that the console's pages add to every call.
const OWN_HEADER: &str = "x-ringlog-console";

/// The header with the session's second secret.
const KEY_HEADER: &str = "x-ringlog-key";

/// The headers that proxies add, apart from those that begin with `x-forwarded-`.
const PROXY_HEADERS: [&str; 4] = ["forwarded", "via", "x-real-ip", "cf-connecting-ip"];

/// Checks that the request names an IP address or one of `hosts`.
pub(crate) fn check_host(headers: &HeaderMap, hosts: &[String]) -> Result<(), &'static str> {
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
    // Node's `fetch` sends a language and a mode. A browser never sends the mode without the site,
    // and a page can add neither.
    let is_node = headers.contains_key("sec-fetch-mode") && !headers.contains_key("sec-fetch-site");
    let is_browser = headers.contains_key(ACCEPT_LANGUAGE) && !is_node
        || headers.get(USER_AGENT).is_some_and(|it| it.as_bytes().starts_with(b"Mozilla/"));
    if is_browser { check_host(headers, hosts) } else { Ok(()) }
}

/// Whether a proxy says that it has passed the request on.
pub(crate) fn is_proxied(headers: &HeaderMap) -> bool {
    let mut names = headers.keys().map(HeaderName::as_str);
    names.any(|name| name.starts_with("x-forwarded-") || PROXY_HEADERS.contains(&name))
}

/// The client for which the last proxy says that it has passed the request on. Anybody can send
/// this header, so it may only divide what the request's own address is entitled to.
pub(crate) fn forwarded_for(headers: &HeaderMap) -> Option<IpAddr> {
    let list = headers.get_all("x-forwarded-for").iter().next_back()?.to_str().ok()?;
    list.rsplit(',').next()?.trim().parse().ok().map(source)
}

/// The second secret of the session that the request claims.
pub(crate) fn session_key(headers: &HeaderMap) -> Option<&str> {
    headers.get(KEY_HEADER)?.to_str().ok()
}

/// Whether one of the console's own pages has sent the request.
pub(crate) fn is_from_console(headers: &HeaderMap) -> bool {
    headers.contains_key(OWN_HEADER) && !is_from_other_site(headers)
}

/// Whether a browser says that another site's page has sent the request. Browsers say so for every
/// request that could change something, or whose response the page could read.
pub(crate) fn is_from_other_site(headers: &HeaderMap) -> bool {
    // A proxy may have added TLS, so the scheme can be either.
    let is_own = |origin: &[u8]| {
        let authority = origin.strip_prefix(b"http://").or(origin.strip_prefix(b"https://"));
        authority.zip(headers.get(HOST)).is_some_and(|(it, host)| it == host.as_bytes())
    };
    // The site is `none` if the user has typed the address.
    headers.get(ORIGIN).is_some_and(|origin| !is_own(origin.as_bytes()))
        || headers.get("sec-fetch-site").is_some_and(|it| it != "same-origin" && it != "none")
}

/// Whether a page has sent the request by itself, to bring what it shows up to date.
pub(crate) fn is_refresh(headers: &HeaderMap) -> bool {
    headers.get(OWN_HEADER).is_some_and(|value| value == "refresh")
}

/// The address under which a client is counted. One machine can use a whole IPv6 network.
pub(crate) fn source(peer: IpAddr) -> IpAddr {
    match peer.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}
