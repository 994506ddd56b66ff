//! Decides what the monitoring paths tell the sender of a request.
//!
//! Invariant: a broker with logins or ACLs tells names and ids only to a user who could also get
//! them with a Kafka client, unless the operator has given `--metrics open`.

use std::net::IpAddr;

use hyper::header::{AUTHORIZATION, HeaderValue, WWW_AUTHENTICATE};
use hyper::{HeaderMap, StatusCode};
use ringlog_config::{ConsoleAccess, ConsoleConfig};
use ringlog_metadata::access::Principal;
use ringlog_registry::RegistryErrorCode;

use crate::certificates::Chain;
use crate::guard::{check_host, is_proxied};
use crate::registry::{ConnectionLogin, RegistryService};
use crate::response::{self, HttpResponse};

const NO_LOGIN: &str = "This port cannot check a login, because it would be more open than the \
    broker's listeners for clients. If those have TLS, write https:// before --http-listen.";
const NO_RIGHT: &str = "This user lacks Describe on the cluster.";

/// Who gets an answer of the HTTP port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Audience {
    /// Somebody who could see the machine's paths in the console anyway.
    Operator,
    /// Somebody who may see the names of topics and groups, but no [paths](crate::paths).
    Monitor,
    /// Somebody who may see no name and no id.
    Stranger,
}

/// The sender of a request.
pub(crate) struct Visitor<'a> {
    pub headers: &'a HeaderMap,
    pub peer: IpAddr,
    pub chain: Chain,
    pub connection: ConnectionLogin,
}

/// Why a request that has a login gets no answer.
pub(crate) enum LoginRefusal {
    Wrong(String),
    Forbidden(&'static str),
}

impl Audience {
    /// The number of audiences.
    pub const COUNT: usize = 3;

    /// The audience that the `visitor` belongs to.
    ///
    /// # Errors
    /// The visitor has sent a login that does not help. A page without names would look complete to
    /// a scraper that has asked for all of them.
    pub async fn of(
        visitor: Visitor<'_>,
        console: &ConsoleConfig,
        registry: &RegistryService,
    ) -> Result<Audience, LoginRefusal> {
        let Visitor { headers, peer, chain, connection } = visitor;
        if !console.hides_names {
            return Ok(Audience::without_login(console, headers));
        }
        let has_login = headers.contains_key(AUTHORIZATION);
        // A node that is only a controller, or that is starting, does not know its users.
        if !has_login && chain.is_empty() || !registry.knows_users() {
            return Ok(Audience::Stranger);
        }
        let refusal = match registry.logins.principal(headers, peer, chain, connection).await {
            Ok(principal) if principal == Principal::ANONYMOUS => LoginRefusal::Forbidden(NO_LOGIN),
            Ok(principal) if registry.may_describe_cluster(&principal, peer) => {
                return Ok(Audience::Monitor);
            }
            Ok(_) => LoginRefusal::Forbidden(NO_RIGHT),
            Err(error) if error.code == RegistryErrorCode::Unauthorized => {
                LoginRefusal::Wrong(error.message)
            }
            Err(_) => LoginRefusal::Forbidden(NO_LOGIN),
        };
        // A probe may have to show a certificate, only to get through the port's TLS.
        if has_login { Err(refusal) } else { Ok(Audience::Stranger) }
    }

    fn without_login(console: &ConsoleConfig, headers: &HeaderMap) -> Audience {
        let is_open = matches!(console.access, ConsoleAccess::Open(_));
        // With `--console auto`, the console is open only to this machine, and not behind a proxy.
        let is_closed_for_proxy = console.is_automatic && is_proxied(headers);
        let knows_host = check_host(headers, &console.hosts).is_ok();
        if is_open && knows_host && !is_closed_for_proxy {
            Audience::Operator
        } else {
            Audience::Monitor
        }
    }
}

impl From<LoginRefusal> for HttpResponse {
    fn from(refusal: LoginRefusal) -> HttpResponse {
        match refusal {
            LoginRefusal::Forbidden(why) => response::text(StatusCode::FORBIDDEN, why),
            LoginRefusal::Wrong(why) => {
                let mut response = response::text(StatusCode::UNAUTHORIZED, &why);
                let challenge = HeaderValue::from_static(response::CHALLENGE);
                response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
                response
            }
        }
    }
}
