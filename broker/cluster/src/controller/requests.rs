//! Runs the requests of the controller listener, and holds each response back until it may be sent.

use std::net::IpAddr;
use std::sync::Arc;

use ringlog_api::controller::{ControllerCall, ControllerOutcome};
use ringlog_api::guard::{AccessPolicy, AuthorizationAudit};
use ringlog_api::right::{AuthorizedPart, RequiredRight};
use ringlog_api::table::{ApiSpec, ControllerHandler, ForwardingMode, ListenerKind};
use ringlog_api::{BadRequest, HandlerOutcome, Request, ResponseTarget, forward, table};
use ringlog_config::random_uuid;
use ringlog_controller::decisions::ControllerNode;
use ringlog_metadata::access::{Authorizer, Principal};
use ringlog_metadata::cluster::admission;
use ringlog_metadata::{MetadataImage, MetadataPosition};
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_net::link::OutgoingLink;
use ringlog_shard::ConnId;
use ringlog_wire::api::alter_user_scram_credentials;
use ringlog_wire::api::envelope::{EnvelopeRequest, EnvelopeResponse};
use ringlog_wire::api::fetch::{self, FetchRequest};
use ringlog_wire::message::Message;
use ringlog_wire::{ErrorCode, frame};
use rustc_hash::FxHashMap;

use super::ControllerReactor;
use super::inbound::{ControllerListener, HeaderError, ParsedRequest, RequestFrame};
use super::probes::{LivenessProbes, ProbeReason};

/// The longest time that a fetch of the metadata log is held, in milliseconds.
const FETCH_WAIT_MS_MAX: i64 = 30_000;

/// The largest Fetch request. A real one names a single partition, and is kept while it waits.
const FETCH_BYTES_MAX: usize = 4096;

/// Why a request ends its connection.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error(transparent)]
    Header(#[from] HeaderError),
    #[error(transparent)]
    Body(#[from] BadRequest),
    #[error("a Fetch request has more than {FETCH_BYTES_MAX} bytes")]
    FetchTooLong,
    #[error("the controller has not loaded the ACLs yet, and {0:?} is not in its super.users")]
    AclsNotLoaded(String),
    /// The check of the rights has closed the connection for this reason.
    #[error("{0}")]
    Denied(String),
}

/// What a request in progress waits for.
enum DelayedRequest {
    /// This response is sent as soon as the quorum may send.
    Ready(Vec<u8>),
    /// This response is sent when the log is committed up to this record.
    Commit(MetadataPosition, Vec<u8>),
    /// This fetch is answered when there is news, or at this time.
    Fetch(ResponseTarget, Box<FetchRequest>, i64),
}

impl DelayedRequest {
    fn response_bytes(&self) -> usize {
        match self {
            DelayedRequest::Ready(response) | DelayedRequest::Commit(_, response) => response.len(),
            DelayedRequest::Fetch(..) => 0,
        }
    }
}

pub struct ControllerRequests {
    pub inbound: ControllerListener,
    waiting: FxHashMap<ConnId, DelayedRequest>,
    /// The broker whose heartbeats arrive on each connection.
    heartbeats: FxHashMap<ConnId, i32>,
    authorizer: Option<Arc<Authorizer>>,
    /// Whether ACLs that this controller does not enforce have to be reported.
    pub reports_acls: bool,
    /// The report, while the cluster has such ACLs.
    pub unenforced_acls: Option<String>,
    pub audit: AuthorizationAudit,
}

fn spec_of(key: i16) -> Option<&'static ApiSpec> {
    table::find(ListenerKind::Controller, key)
}

impl ControllerRequests {
    pub fn new(
        inbound: ControllerListener,
        authorizer: Option<Arc<Authorizer>>,
    ) -> ControllerRequests {
        ControllerRequests {
            inbound,
            waiting: FxHashMap::default(),
            heartbeats: FxHashMap::default(),
            authorizer,
            reports_acls: false,
            unenforced_acls: None,
            audit: AuthorizationAudit::default(),
        }
    }

    /// Logs it when the cluster gets ACLs that this controller does not enforce.
    pub fn watch_acls(&mut self, image: &MetadataImage) {
        let problem = admission::unenforced_acls(image, !self.reports_acls);
        if let (None, Some(problem)) = (&self.unenforced_acls, &problem) {
            tracing::error!("{problem}");
        }
        self.unenforced_acls = problem;
    }

    /// Runs the requests that have arrived.
    pub fn serve(
        &mut self,
        reactor: &mut ControllerReactor,
        node: &mut ControllerNode,
        probes: &mut LivenessProbes,
    ) {
        let now_ms = reactor.steady_ms();
        self.inbound.logins.follow(node.image());
        if node.is_loaded() {
            // Peers log in again at once, so this is no fault.
            for conn in self.inbound.logins.take_outdated() {
                self.inbound.forget(conn);
                reactor.abort(conn);
            }
        }
        for frame in self.inbound.take_frames(reactor) {
            let parsed = frame.parse(|key| spec_of(key).map(|spec| spec.api));
            let waiting = parsed.map_err(RequestError::from).and_then(|parsed| {
                let request = match parsed {
                    ParsedRequest::Request(request) => request,
                    ParsedRequest::Answered(response) => {
                        return Ok(DelayedRequest::Ready(response));
                    }
                };
                let authorizer = self.authorizer.as_ref();
                let acls = &Arc::clone(&node.image().acls);
                let policy = AccessPolicy { authorizer, acls, audit: &self.audit };
                let users = || self.inbound.logins.node_users(|conn| self.inbound.is_node(conn));
                let mut call = ControllerCall::new(
                    node,
                    policy,
                    &users,
                    now_ms,
                    reactor.wall_time(),
                    random_uuid,
                );
                let outcome = if self.inbound.trusted.contains(&frame.conn) {
                    run(&mut call, &request)
                } else {
                    run_if_allowed(&mut call, &request)
                }?;
                let ControllerCall { alive, suspect, errors, .. } = call;
                // The only policy protects the nodes' logins. All other cases are fixed limits.
                if let Some((api, codes)) = errors
                    && *api != alter_user_scram_credentials::API
                    && codes.contains(&ErrorCode::PolicyViolation)
                {
                    let why = format_args!("{} with POLICY_VIOLATION", api.name);
                    self.inbound.report(now_ms, frame.conn, ExhaustedResource::FixedLimit, &why);
                }
                self.heartbeats.extend(alive.map(|broker| (frame.conn, broker)));
                let client_id = request.client_id.filter(|_| self.inbound.is_node(frame.conn));
                probes.identify(frame.conn, alive.or(client_id.and_then(OutgoingLink::node_of)));
                probes.locate(alive, Some(frame.peer));
                probes.acquit(alive);
                probes.suspect(node, suspect, ProbeReason::Replaced);
                Ok(match outcome {
                    ControllerOutcome::Now(response) => DelayedRequest::Ready(response),
                    ControllerOutcome::WhenCommitted(response) => {
                        DelayedRequest::Commit(node.quorum.log().last(), response)
                    }
                    ControllerOutcome::NotActive => {
                        DelayedRequest::Ready(forward::not_controller(&request)?)
                    }
                    ControllerOutcome::Fetch(fetch) => {
                        let until_ms = now_ms + i64::from(fetch.max_wait_ms).min(FETCH_WAIT_MS_MAX);
                        DelayedRequest::Fetch(request.response_target(), fetch, until_ms)
                    }
                })
            });
            match waiting {
                Ok(it) if !self.may_hold(frame.conn, &it) => {
                    let why = "too many responses wait for the disk";
                    self.inbound.refuse_for_memory(reactor, frame.conn, why);
                }
                Ok(waiting) => drop(self.waiting.insert(frame.conn, waiting)),
                Err(RequestError::Body(why)) if why.is_too_large() => {
                    self.inbound.refuse_for(
                        reactor,
                        frame.conn,
                        ExhaustedResource::FixedLimit,
                        &why.to_string(),
                    );
                }
                Err(why) => self.inbound.refuse(reactor, frame.conn, &why),
            }
        }
    }

    /// Whether there is room for one more response. Nodes and clients each have their own limit.
    fn may_hold(&self, conn: ConnId, waiting: &DelayedRequest) -> bool {
        let is_node = self.inbound.is_node(conn);
        let alike = self.waiting.iter().filter(|(it, _)| self.inbound.is_node(**it) == is_node);
        let held = || alike.map(|(_, it)| it.response_bytes()).sum();
        self.inbound.has_capacity_for(conn, waiting.response_bytes(), held)
    }

    /// Sends the responses that may be sent now.
    pub fn release(&mut self, reactor: &mut ControllerReactor, node: &ControllerNode) {
        if !node.quorum.may_send() {
            return;
        }
        self.waiting.retain(|conn, waiting| {
            match waiting {
                DelayedRequest::Ready(response) => self.inbound.respond(reactor, *conn, response),
                DelayedRequest::Commit(last, response) => match node.is_committed(*last) {
                    Some(true) => self.inbound.respond(reactor, *conn, response),
                    Some(false) => return true,
                    // The outcome is unknown. The sender repeats its request at the next leader.
                    None => reactor.abort(*conn),
                },
                DelayedRequest::Fetch(to, request, until_ms) => {
                    let may_wait = reactor.steady_ms() < *until_ms;
                    let Some(response) =
                        node.quorum.respond_to_fetch(reactor.steady_ms(), request, may_wait)
                    else {
                        return true;
                    };
                    self.inbound.respond(reactor, *conn, &to.respond(&response).bytes);
                }
            }
            false
        });
    }

    /// The times at which held fetches, failed logins and queued requests have to be answered.
    pub fn deadlines_ms(&self, now_ms: i64) -> impl Iterator<Item = i64> {
        let fetches = self.waiting.values().filter_map(move |waiting| match waiting {
            DelayedRequest::Fetch(.., until_ms) if *until_ms > now_ms => Some(*until_ms),
            _ => None,
        });
        let backlog = self.inbound.has_backlog().then_some(now_ms + 1);
        fetches.chain(self.inbound.logins.deadline_ms()).chain(backlog)
    }

    /// A connection has ended. Returns the broker whose heartbeats it carried.
    pub fn closed(&mut self, conn: ConnId) -> Option<i32> {
        self.inbound.forget(conn);
        self.waiting.remove(&conn);
        self.heartbeats.remove(&conn)
    }

    pub fn close_all(&mut self, reactor: &mut ControllerReactor) {
        self.inbound.close_all(reactor);
        self.waiting.clear();
    }
}

/// Like [`run`], but only as far as the client's rights go.
fn run_if_allowed(
    call: &mut ControllerCall<'_>,
    request: &Request<'_>,
) -> Result<ControllerOutcome, RequestError> {
    let spec = spec_of(request.api.key).expect("the request's header was checked");
    if spec.forwarding != ForwardingMode::Never && call.policy.authorizer.is_some() {
        // The check of the rights decodes such a request.
        spec.limit.check(request)?;
    }
    let right = spec.controller_right;
    let is_ordinary = |it: &Arc<Authorizer>| !it.is_super_user(request.principal);
    if !call.node.is_loaded()
        && !matches!(right, RequiredRight::Nothing)
        && call.policy.authorizer.is_some_and(is_ordinary)
    {
        // A closed connection makes the peer try again, which an error code would not.
        return Err(RequestError::AclsNotLoaded(request.principal.to_string()));
    }
    // The handler resolves topic ids in the metadata that is not committed yet.
    let image = call.node.active().map_or(call.node.image(), |active| active.image());
    match right.admit(&call.policy.guard(request), image, request) {
        Ok(None) => run(call, request),
        Ok(Some(AuthorizedPart { body, complete })) => {
            Ok(match run(call, &Request { body: &body, ..*request })? {
                ControllerOutcome::Now(response) => {
                    ControllerOutcome::Now(complete(response).bytes)
                }
                ControllerOutcome::WhenCommitted(response) => {
                    ControllerOutcome::WhenCommitted(complete(response).bytes)
                }
                other => other,
            })
        }
        Err(HandlerOutcome::Respond(refusal)) => Ok(ControllerOutcome::Now(refusal.bytes)),
        Err(HandlerOutcome::Close(why) | HandlerOutcome::TooLarge(why)) => {
            Err(RequestError::Denied(why))
        }
        Err(_) => unreachable!("a refusal is a reply or closes the connection"),
    }
}

/// Runs one request.
fn run(
    call: &mut ControllerCall<'_>,
    request: &Request<'_>,
) -> Result<ControllerOutcome, RequestError> {
    let malformed = |error| BadRequest::Malformed { api: request.api.name, error };
    let spec = spec_of(request.api.key).expect("the request's header was checked");
    spec.limit.check(request)?;
    if spec.forwarding != ForwardingMode::Never {
        forward::check_size(request)?;
    } else if *request.api == fetch::API && request.body.len() > FETCH_BYTES_MAX {
        return Err(RequestError::FetchTooLong);
    }
    match spec.controller.expect("a controller serves this API") {
        ControllerHandler::Plain(handle) => Ok(handle(call, request).map_err(malformed)?),
        ControllerHandler::Envelope => {
            let envelope =
                EnvelopeRequest::read(request.version, request.body).map_err(malformed)?;
            Ok(unwrap(call, request, envelope))
        }
    }
}

/// Runs the request in an envelope, and wraps its response (`broker/KRAFT.md` F4).
fn unwrap(
    call: &mut ControllerCall<'_>,
    outer: &Request<'_>,
    envelope: EnvelopeRequest,
) -> ControllerOutcome {
    let to = outer.response_target();
    let refuse = |error_code| {
        ControllerOutcome::Now(
            to.respond(&EnvelopeResponse { error_code, ..Default::default() }).bytes,
        )
    };
    let wrap = |response: Vec<u8>, metadata_offset| {
        let response_data = response.get(frame::SIZE_BYTES..).map(<[u8]>::to_vec);
        to.respond(&EnvelopeResponse {
            response_data,
            error_code: ErrorCode::None,
            metadata_offset,
        })
        .bytes
    };
    if call.node.active().is_none() {
        return refuse(ErrorCode::NotController);
    }
    let Some(principal) = envelope.request_principal.as_deref().and_then(Principal::decode) else {
        return refuse(ErrorCode::PrincipalDeserializationFailure);
    };
    let Some(peer) = address_of(&envelope.client_host_address) else {
        return refuse(ErrorCode::InvalidRequest);
    };
    let inner = RequestFrame { conn: outer.conn, principal, peer, bytes: envelope.request_data };
    let forwardable =
        |key| spec_of(key).filter(|spec| spec.may_be_forwarded()).map(|spec| spec.api);
    let Ok(ParsedRequest::Request(request)) = inner.parse(forwardable) else {
        return refuse(ErrorCode::UnsupportedVersion);
    };
    match run_if_allowed(call, &request) {
        Ok(ControllerOutcome::Now(response)) => ControllerOutcome::Now(wrap(response, -1)),
        Ok(ControllerOutcome::WhenCommitted(response)) => {
            ControllerOutcome::WhenCommitted(wrap(response, call.node.quorum.log().last().offset))
        }
        Ok(ControllerOutcome::NotActive) => refuse(ErrorCode::NotController),
        Ok(ControllerOutcome::Fetch(_)) | Err(_) => refuse(ErrorCode::InvalidRequest),
    }
}

/// Reads the client's address from an envelope.
fn address_of(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}
