//! The two ways into the registry: an HTTP request, and a [`RegistrySession`] of the console.
//!
//! Invariant: no body is read before the login. Large bodies and answers share a budget of memory.

use std::net::IpAddr;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use hyper::body::{Body, Bytes, Incoming};
use hyper::header::{AUTHORIZATION, HeaderValue, WWW_AUTHENTICATE};
use hyper::{Method, StatusCode};
use ringlog_config::tls::ListenerTls;
use ringlog_config::{ConsoleAccess, RegistryAccess};
use ringlog_metadata::access::{AclOperation, AclSubject, ClientRights, Principal, Resource};
use ringlog_registry::{BODY_BYTES_MAX, Error, MEDIA_TYPE, RegistryErrorCode, RegistryRequest};
use ringlog_wire::sasl::login::SaslCredentials;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::logins::{log_in, unauthorized};
use super::node::RegistryClient;
use super::threads::stopping;
use super::{ConnectionLogin, PendingRequest, RegistryService};
use crate::body::{BODY_TIMEOUT, BodyError, OnBody, SMALL_BYTES, read_body};
use crate::certificates::Chain;
use crate::guard;
use crate::response::{CHALLENGE, HttpResponse, build_response};

/// For how long a request is tried again while the topic is not available.
const RETRY_TIME: Duration = Duration::from_secs(10);
/// The same for the console, which has few threads.
const CONSOLE_RETRY_TIME: Duration = Duration::from_secs(3);

/// An answer that keeps its part of the budget until it has been sent.
struct ChargedBody {
    text: String,
    _charge: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for ChargedBody {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

/// What a body of this size takes from a budget.
fn cost(bytes: usize) -> u32 {
    u32::try_from(bytes.saturating_sub(SMALL_BYTES)).unwrap_or(u32::MAX)
}

impl RegistryService {
    /// Answers a request of the REST API.
    pub(crate) async fn respond(
        self: &Arc<Self>,
        request: hyper::Request<Incoming>,
        peer: IpAddr,
        chain: Chain,
    ) -> HttpResponse {
        let result = self.try_respond(request, peer, chain).await;
        let status = result.as_ref().map_or_else(Error::status, |_| 200);
        match status {
            200 => self.node.status.lock().registry.answered += 1,
            500.. => self.node.status.lock().registry.failed += 1,
            _ => self.node.status.lock().registry.refused += 1,
        }
        let status = StatusCode::from_u16(status).expect("each code begins with an HTTP status");
        let mut response =
            build_response(status, MEDIA_TYPE, result.unwrap_or_else(|it| it.body().into()));
        if status == StatusCode::UNAUTHORIZED {
            let challenge = HeaderValue::from_static(CHALLENGE);
            response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
        }
        response
    }

    async fn try_respond(
        self: &Arc<Self>,
        request: hyper::Request<Incoming>,
        peer: IpAddr,
        chain: Chain,
    ) -> Result<Bytes, Error> {
        self.require_on()?;
        let headers = request.headers();
        guard::check_browser(headers, &self.node.config.console.hosts)
            .map_err(|why| Error::new(RegistryErrorCode::Forbidden, why))?;
        if guard::is_from_other_site(headers) {
            return Err(Error::new(
                RegistryErrorCode::Forbidden,
                "Other sites' pages may not call this API.",
            ));
        }
        if !self.node.config.is_broker {
            let why = "This node is only a controller. Use the schema registry of a broker.";
            return Err(Error::new(RegistryErrorCode::Unavailable, why));
        }
        if headers.contains_key(AUTHORIZATION)
            && let Some(OnBody(begin_response)) = request.extensions().get()
        {
            // The login may have to wait for longer than a client may take for its body.
            begin_response();
        }
        let connection = ConnectionLogin::of(&request);
        let principal = self.logins.principal(headers, peer, chain, connection).await?;
        let may_change = match self.node.config.console.registry {
            _ if principal != Principal::ANONYMOUS => true,
            RegistryAccess::Open => true,
            RegistryAccess::OpenLocally => !guard::is_proxied(headers),
            RegistryAccess::Login | RegistryAccess::Off => false,
        };
        let user = RegistryClient { subject: AclSubject { principal, host: peer }, may_change };

        let announced = request.body().size_hint().upper().unwrap_or(u64::MAX);
        let bytes = announced.min(BODY_BYTES_MAX as u64) as usize;
        let why = "Too many large requests are being received. Try again soon.";
        let _charge = timeout(BODY_TIMEOUT, self.body_budget.acquire_many(cost(bytes)))
            .await
            .map_err(|_| Error::new(RegistryErrorCode::Unavailable, why))?;
        let method = request.method().clone();
        let uri = request.uri().clone();
        let body = read_body(request, BODY_BYTES_MAX).await.map_err(|error| match error {
            BodyError::TooLarge { .. } => {
                Error::new(RegistryErrorCode::TooLarge, error.to_string())
            }
            BodyError::Late => Error::new(RegistryErrorCode::BadRequest, error.to_string()),
        })?;
        let is_small = body.len() <= SMALL_BYTES;
        let parse = move || -> Result<_, Error> {
            let query = uri.query().unwrap_or_default();
            let request = RegistryRequest::parse(method.as_str(), uri.path(), query, &body)?;
            Ok(PendingRequest::new(request, method, uri.path(), user))
        };
        let call =
            if is_small { parse() } else { self.queries.run(self.node.contained(parse)).await }?;

        let text = self.run(call, RETRY_TIME).await?;
        let charge = self.response_budget.clone().try_acquire_many_owned(cost(text.len()));
        let why = "Too many large answers are being sent. Try again soon.";
        let _charge = charge.map_err(|_| Error::new(RegistryErrorCode::Unavailable, why))?;
        Ok(Bytes::from_owner(ChargedBody { text, _charge }))
    }

    fn require_on(&self) -> Result<(), Error> {
        if self.node.config.console.registry == RegistryAccess::Off {
            let why = "This broker has no schema registry, because it runs with --registry off.";
            return Err(Error::new(RegistryErrorCode::Forbidden, why));
        }
        Ok(())
    }

    /// The listeners that judge the certificates of the registry's clients.
    pub(crate) fn tls_listeners(&self) -> impl Iterator<Item = &ListenerTls> {
        self.logins.tls_listeners()
    }

    /// Whether this node can check a login now.
    pub(crate) fn knows_users(&self) -> bool {
        self.node.config.is_broker && self.node.image().is_ok()
    }

    /// Whether a client at this address may describe the cluster, which tells it the names of all
    /// topics and groups.
    pub(crate) fn may_describe_cluster(&self, principal: &Principal, peer: IpAddr) -> bool {
        let Some(authorizer) = self.node.config.authorizer.as_deref() else { return true };
        self.node.image().is_ok_and(|image| {
            let host = peer.to_canonical();
            let rights = ClientRights { authorizer, acls: &image.acls, principal, host };
            rights.allows(AclOperation::Describe, Resource::CLUSTER)
        })
    }

    /// The cluster's id, by which a command knows that it has reached the right registry.
    pub(crate) fn cluster_id(&self) -> Result<String, Error> {
        Ok(self.node.image()?.cluster_id.to_string())
    }

    /// The registry for the user of the console who has these credentials and this address.
    pub(crate) fn session<'a>(
        self: &'a Arc<Self>,
        credentials: Option<&'a Arc<SaslCredentials>>,
        peer: IpAddr,
    ) -> RegistrySession<'a> {
        RegistrySession { service: self, credentials, peer }
    }
}

/// Reads the registry with the rights of one user of the console.
#[derive(Clone, Copy)]
pub(crate) struct RegistrySession<'a> {
    service: &'a Arc<RegistryService>,
    credentials: Option<&'a Arc<SaslCredentials>>,
    peer: IpAddr,
}

impl RegistrySession<'_> {
    /// Whether this broker has a registry.
    pub fn is_on(&self) -> bool {
        self.service.require_on().is_ok()
    }

    /// The API's answer to a GET request for a percent-encoded path and query. This blocks.
    pub fn respond(&self, target: &str) -> Result<String, Error> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        self.service.require_on()?;
        let subject = AclSubject { principal: self.principal()?, host: self.peer };
        let user = RegistryClient { subject, may_change: false };
        let call = PendingRequest::new(
            RegistryRequest::parse("GET", path, query, &[])?,
            Method::GET,
            path,
            user,
        );
        let service = self.service.clone();
        let (to, response) = mpsc::channel();
        self.service.runtime.spawn(async move {
            let result = service.run(call, CONSOLE_RETRY_TIME).await;
            let _ = to.send(result);
        });
        response.recv().map_err(|_| stopping())?
    }

    /// The principal that the console's listener gives to the user.
    fn principal(&self) -> Result<Principal, Error> {
        let node = &self.service.node;
        let settings = match node.config.console.access {
            ConsoleAccess::Open(_) => return Ok(Principal::ANONYMOUS),
            ConsoleAccess::Login(listener) => node.config.logins.of(listener),
            ConsoleAccess::Closed(_) | ConsoleAccess::Off => None,
        };
        let (settings, credentials) = settings.zip(self.credentials).ok_or_else(unauthorized)?;
        let checked = log_in(node, &*node.image()?, settings, credentials);
        checked.map(|it| it.principal).ok_or_else(unauthorized)
    }
}
