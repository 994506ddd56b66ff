//! Runs one request of the controller listener: its rights, its limits, its handler and its audit
//! lines. A request in an envelope takes the same way as the envelope itself.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use ringlog_api::audit::AuditedRequest;
use ringlog_api::controller::{ControllerCall, ControllerOutcome};
use ringlog_api::right::{AuthorizedPart, RequiredRight};
use ringlog_api::table::{ApiSpec, ControllerHandler, ForwardingMode, ListenerKind};
use ringlog_api::{BadRequest, HandlerOutcome, Request, forward, table};
use ringlog_controller::decisions::ControllerNode;
use ringlog_metadata::access::{Authorizer, Principal};
use ringlog_metadata::{MetadataImage, MetadataPosition};
use ringlog_metrics::audit::{Actor, Entrance};
use ringlog_metrics::status::SharedStatus;
use ringlog_wire::api::envelope::{EnvelopeRequest, EnvelopeResponse};
use ringlog_wire::api::fetch;
use ringlog_wire::message::Message;
use ringlog_wire::{ErrorCode, frame};

use super::inbound::{HeaderError, ParsedRequest, RequestFrame};

/// The largest Fetch request. A real one names a single partition, and is kept while it waits.
const FETCH_BYTES_MAX: usize = 4096;

/// Why a request ends its connection.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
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
    #[error("its {0} request has met a defect")]
    Panicked(&'static str),
}

/// Where a request comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Sender {
    /// The broker of this process has sent it for itself, and needs no rights.
    OwnBroker,
    /// Another node or a client has sent it.
    Peer,
    /// The broker at this address has forwarded it for a client.
    Forwarded {
        broker: IpAddr,
        /// Whether that broker writes the audit lines.
        is_audited: bool,
    },
}

/// The row of an API that controllers serve.
pub fn spec_of(key: i16) -> Option<&'static ApiSpec> {
    table::find(ListenerKind::Controller, key)
}

/// What a request needs besides the controller.
pub struct RequestRunner<'a> {
    pub status: &'a SharedStatus,
    /// Gets the changes that are not committed yet, each with its last record and its response.
    pub unaudited: &'a mut Vec<(MetadataPosition, AuditedRequest, Vec<u8>)>,
    pub now: Instant,
}

impl RequestRunner<'_> {
    /// Runs a request.
    ///
    /// # Errors
    /// Why its connection has to be closed.
    pub fn run(
        &mut self,
        call: &mut ControllerCall<'_>,
        request: &Request<'_>,
        sender: Sender,
    ) -> Result<ControllerOutcome, RequestError> {
        let audited = self.begin_audit(call.node(), request, sender);
        let result = call.contain(|call| match sender {
            Sender::OwnBroker => self.handle(call, request),
            Sender::Peer | Sender::Forwarded { .. } => self.handle_if_allowed(call, request),
        });
        let result = result.unwrap_or_else(|panic| {
            self.status.lock().internal_errors.add_request(self.now, request.api.name, &panic);
            Err(RequestError::Panicked(request.api.name))
        });
        match (audited, &result) {
            (Some(audited), Ok(ControllerOutcome::Now(response))) => audited.finish(Some(response)),
            (Some(audited), Ok(ControllerOutcome::WhenCommitted(response))) => {
                self.unaudited.push((call.node().quorum.log().last(), audited, response.clone()));
            }
            // No decision was made. A sender that has missed the active controller tries again.
            (Some(audited), _) => audited.discard(),
            (None, _) => {}
        }
        result
    }

    /// Prepares the audit lines of an administrative request, unless a broker writes them.
    fn begin_audit(
        &self,
        node: &ControllerNode,
        request: &Request<'_>,
        sender: Sender,
    ) -> Option<AuditedRequest> {
        if !AuditedRequest::applies_to(request.api) {
            return None;
        }
        let (principal, via) = match sender {
            Sender::OwnBroker => (&Principal::OWN_NODE, Entrance::Controller),
            Sender::Peer => (request.principal, Entrance::Controller),
            Sender::Forwarded { is_audited: true, .. } => return None,
            Sender::Forwarded { broker, .. } => (request.principal, Entrance::OtherBroker(broker)),
        };
        let actor = Actor::new(principal, request.peer, request.client_id, via);
        let before = Arc::new(newest_image(node).clone());
        AuditedRequest::new(self.status.audit_log.auditor(actor), request, before)
    }

    /// Like [`RequestRunner::handle`], but only as far as the client's rights go.
    fn handle_if_allowed(
        &mut self,
        call: &mut ControllerCall<'_>,
        request: &Request<'_>,
    ) -> Result<ControllerOutcome, RequestError> {
        let spec = spec_of(request.api.key).expect("the request's header was checked");
        if spec.forwarding != ForwardingMode::Never && call.policy.authorizer.is_some() {
            // The check of the rights decodes such a request.
            spec.limit.check(request)?;
        }
        let right = spec.controller_right;
        let is_ordinary =
            |authorizer: &Arc<Authorizer>| !authorizer.is_super_user(request.principal);
        if !call.node().is_loaded()
            && !matches!(right, RequiredRight::Nothing)
            && call.policy.authorizer.is_some_and(is_ordinary)
        {
            // A closed connection makes the peer try again, which an error code would not.
            return Err(RequestError::AclsNotLoaded(request.principal.to_string()));
        }
        // The handler resolves topic ids in the metadata that is not committed yet.
        match right.admit(&call.policy.guard(request), newest_image(call.node()), request) {
            Ok(None) => self.handle(call, request),
            Ok(Some(AuthorizedPart { body, complete })) => {
                Ok(match self.handle(call, &Request { body: &body, ..*request })? {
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

    /// Checks the size of a request, and calls its handler.
    fn handle(
        &mut self,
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
                Ok(self.unwrap(call, request, envelope))
            }
        }
    }

    /// Runs the request in an envelope, and wraps its response (`broker/KRAFT.md` F4).
    fn unwrap(
        &mut self,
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
        if call.node().active().is_none() {
            return refuse(ErrorCode::NotController);
        }
        let Some(principal) = envelope.request_principal.as_deref().and_then(Principal::decode)
        else {
            return refuse(ErrorCode::PrincipalDeserializationFailure);
        };
        let Some(peer) = address_of(&envelope.client_host_address) else {
            return refuse(ErrorCode::InvalidRequest);
        };
        let sender = Sender::Forwarded { broker: outer.peer, is_audited: envelope.is_audited };
        let inner =
            RequestFrame { conn: outer.conn, principal, peer, bytes: envelope.request_data };
        let forwardable =
            |key| spec_of(key).filter(|spec| spec.may_be_forwarded()).map(|spec| spec.api);
        let Ok(ParsedRequest::Request(request)) = inner.parse(forwardable) else {
            return refuse(ErrorCode::UnsupportedVersion);
        };
        match self.run(call, &request, sender) {
            Ok(ControllerOutcome::Now(response)) => ControllerOutcome::Now(wrap(response, -1)),
            Ok(ControllerOutcome::WhenCommitted(response)) => {
                let last = call.node().quorum.log().last();
                ControllerOutcome::WhenCommitted(wrap(response, last.offset))
            }
            Ok(ControllerOutcome::NotActive) => refuse(ErrorCode::NotController),
            // A closed connection would make the broker send the same request again.
            Err(RequestError::Panicked(_)) => refuse(ErrorCode::UnknownServerError),
            Ok(ControllerOutcome::Fetch(_)) | Err(_) => refuse(ErrorCode::InvalidRequest),
        }
    }
}

/// The metadata on which the next decision is made. It may not be committed yet.
fn newest_image(node: &ControllerNode) -> &MetadataImage {
    node.active().map_or(node.image(), |active| active.image())
}

/// Reads the client's address from an envelope.
fn address_of(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}
