//! The requests that a broker forwards to the active controller (KIP-590). A single node forwards
//! them to its own controller.

pub(crate) mod refusals;

use std::net::IpAddr;
use std::time::Duration;

use ringlog_coordinators::group::streams::TopicCreation;
use ringlog_metadata::MetadataError;
use ringlog_metadata::access::{AclSubject, Principal};
use ringlog_metadata::internal_topics::CoordinatorKind;
use ringlog_shard::buf::Slice;
use ringlog_wire::api::Api;
use ringlog_wire::api::create_topics::{
    self, CreatableTopic, CreateTopicsRequest, CreateTopicsResponse,
};
use ringlog_wire::api::envelope::EnvelopeRequest;
use ringlog_wire::codec::Writer;
use ringlog_wire::header::{self, RequestHeader};
use ringlog_wire::message::Message;
use ringlog_wire::{ErrorCode, frame};

use self::refusals::ForwardableRequest;
use super::{BadRequest, ELEMENTS_MAX, EncodedResponse, HandlerOutcome, MetadataCache, Request};
use crate::outcome::{EnvelopedRequest, OwnRequest};

pub use crate::outcome::ForwardFailure;
/// The shortest wait for the controller, whatever the request's timeout is. It covers an election.
const WAIT_MIN: Duration = Duration::from_secs(5);
/// The longest wait. The error has to arrive before clients give up, which is after 30 s by default
/// (`request.timeout.ms`).
const WAIT_MAX: Duration = Duration::from_secs(25);

/// The largest request that a controller receives in an envelope. [`crate::cost`] has lower limits.
pub const REQUEST_BYTES_MAX: usize = 15 << 20;

/// The version in which a broker asks for topics on behalf of a client. Every KRaft controller
/// serves it.
pub const CREATE_TOPICS_VERSION: i16 = 7;

/// Forwards a request as it is, and passes the controller's response on.
pub fn handle(request: &Request<'_>) -> HandlerOutcome {
    decode(request)
        .map_or_else(HandlerOutcome::from, |forwardable| handle_decoded(request, forwardable))
}

/// Like [`handle`], for a caller that has decoded the request and knows that it is not too large.
pub(crate) fn handle_decoded(
    request: &Request<'_>,
    forwardable: ForwardableRequest,
) -> HandlerOutcome {
    let ForwardableRequest { timeout_ms, errors, .. } = forwardable;
    let to = request.response_target();
    let timeout_ms = timeout_ms.and_then(|ms| u64::try_from(ms).ok());
    let wait =
        timeout_ms.map_or(WAIT_MAX, |ms| Duration::from_millis(ms).clamp(WAIT_MIN, WAIT_MAX));
    let after = move |_: &MetadataCache,
                      sent: &EnvelopedRequest,
                      result: Result<Vec<u8>, ForwardFailure>| {
        match result.map_err(explain) {
            Ok(response) => {
                // The request counts too, because the audit goes through all of its entries.
                let bytes = sent.bytes + response.len();
                HandlerOutcome::respond_by_size(bytes, move || {
                    let parsed = header::parse_response(to.api, to.version, &response);
                    let errors = parsed.map_or(Vec::new(), |(_, body)| errors(to.version, body));
                    EncodedResponse { errors, ..framed(&response) }
                })
            }
            // On a new connection the client asks for the API versions again.
            Err(MetadataError { code: code @ ErrorCode::UnsupportedVersion, .. }) => {
                HandlerOutcome::Close(format!("{} cannot be forwarded: {code}", to.api.name))
            }
            Err(MetadataError { code, message }) => {
                let parsed = RequestHeader::parse(to.api, &sent.envelope.request_data);
                let (_, body) = parsed.expect("this broker has encoded the header");
                let decoded = ForwardableRequest::decode(to.api, to.version, body);
                let refuse = decoded.expect("it was decoded before").refuse;
                HandlerOutcome::Respond(refuse(to, code, Some(message)))
            }
        }
    };
    HandlerOutcome::Forward(Box::new(EnvelopedRequest { wait, ..wrap(request) }), Box::new(after))
}

/// Sends the controller `body` on behalf of the client of `request`. `then` builds the client's
/// reply from the controller's response, or from the error that explains why there is none.
pub fn call<R: Message>(
    request: &Request<'_>,
    api: &'static Api,
    version: i16,
    body: &impl Message,
    then: impl FnOnce(&MetadataCache, Result<R, MetadataError>) -> HandlerOutcome + 'static,
) -> HandlerOutcome {
    let mut bytes = Vec::new();
    body.write(version, &mut bytes);
    let mut wrapped = wrap(&Request { api, version, body: &bytes, ..*request });
    wrapped.bytes += request.body.len();
    let after = move |metadata: &MetadataCache,
                      _: &EnvelopedRequest,
                      result: Result<Vec<u8>, ForwardFailure>| {
        then(metadata, decoded(api, version, result))
    };
    HandlerOutcome::Forward(Box::new(wrapped), Box::new(after))
}

/// Whose rights the controller checks when a topic is created on its first use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutoTopicCreator {
    /// Those of the client that needs the topic.
    Client,
    /// The broker needs the topic for its coordinators.
    Broker,
}

/// Has the `topic` of a coordinator created, and then replies with the response that `respond`
/// builds. As with Kafka, the client retries until the topic exists. The shard reports a refusal.
pub fn create_on_first_use<R: Message>(
    request: &Request<'_>,
    creator: AutoTopicCreator,
    topic: CreatableTopic,
    respond: impl FnOnce(&MetadataCache) -> R + 'static,
) -> HandlerOutcome {
    let to = request.response_target();
    let creates = CoordinatorKind::of_topic(&topic.name);
    let create = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    let api = &create_topics::API;
    let response = move |metadata: &MetadataCache, _: Result<CreateTopicsResponse, _>| {
        HandlerOutcome::Respond(to.respond(&respond(metadata)))
    };
    let mut outcome = call(request, api, CREATE_TOPICS_VERSION, &create, response);
    if let HandlerOutcome::Forward(wrapped, _) = &mut outcome {
        wrapped.is_optional = true;
        wrapped.creates = creates;
        wrapped.own =
            (creator == AutoTopicCreator::Broker).then_some(OwnRequest::CreateTopics(create));
    }
    outcome
}

/// Passes on a request of the broker's own process. It gets no envelope, so the controller judges
/// it by the broker's login. The response names no topic if the controller has not answered.
pub fn create_as_broker(request: &Request<'_>, create: CreateTopicsRequest) -> HandlerOutcome {
    let to = request.response_target();
    let respond = move |_: &MetadataCache, result: Result<CreateTopicsResponse, MetadataError>| {
        HandlerOutcome::Respond(to.respond(&result.unwrap_or_default()))
    };
    let mut outcome = call(request, &create_topics::API, CREATE_TOPICS_VERSION, &create, respond);
    if let HandlerOutcome::Forward(wrapped, _) = &mut outcome {
        wrapped.wait = Duration::from_millis(create.timeout_ms.unsigned_abs().into());
        wrapped.own = Some(OwnRequest::CreateTopics(create));
    }
    outcome
}

/// Topics that a client has caused to be created, without waiting for them.
pub struct AutoTopicCreation {
    /// The topics.
    pub topics: Vec<CreatableTopic>,
    subject: AclSubject,
    client_id: String,
}

impl AutoTopicCreation {
    pub(crate) fn new(request: &Request<'_>, topics: Vec<CreatableTopic>) -> AutoTopicCreation {
        let subject = AclSubject { principal: request.principal.clone(), host: request.peer };
        AutoTopicCreation {
            topics,
            subject,
            client_id: request.client_id.unwrap_or_default().into(),
        }
    }
}

/// The request that creates a streams group's internal topics as if its member had sent it.
pub fn for_streams_group(creation: TopicCreation) -> EnvelopedRequest {
    let TopicCreation { subject, client_id, topics, .. } = creation;
    for_client(AutoTopicCreation { topics, subject, client_id })
}

/// The request that creates topics as if their client had sent it.
pub fn for_client(creation: AutoTopicCreation) -> EnvelopedRequest {
    let AutoTopicCreation { topics, subject, client_id } = creation;
    let api = &create_topics::API;
    let version = CREATE_TOPICS_VERSION;
    let mut body = Vec::new();
    CreateTopicsRequest { topics, ..Default::default() }.write(version, &mut body);
    let client_id = Some(client_id.as_str());
    let header = RequestHeader { key: api.key, version, correlation_id: 0, client_id };
    wrap_parts(api, header, &body, &subject.principal, subject.host)
}

/// The request with which the broker creates a topic for its own use, with its own rights.
pub fn for_broker(topic: CreatableTopic) -> EnvelopedRequest {
    EnvelopedRequest {
        envelope: Default::default(),
        principal: Principal::ANONYMOUS,
        wait: WAIT_MIN,
        is_optional: false,
        own: Some(OwnRequest::CreateTopics(CreateTopicsRequest {
            topics: vec![topic],
            ..Default::default()
        })),
        creates: None,
        check: None,
        bytes: 0,
        times_sent: 0,
    }
}

/// The topics that [`for_client`] or [`for_broker`] asked for by these `names` and that do
/// not exist now, each with the reason.
pub fn not_created(
    names: Vec<String>,
    result: Result<Vec<u8>, ForwardFailure>,
) -> Vec<(String, String)> {
    match decoded::<CreateTopicsResponse>(&create_topics::API, CREATE_TOPICS_VERSION, result) {
        Ok(response) => (response.topics.into_iter())
            .filter(|it| ![ErrorCode::None, ErrorCode::TopicAlreadyExists].contains(&it.error_code))
            .map(|it| (it.name, it.error_message.unwrap_or_else(|| it.error_code.to_string())))
            .collect(),
        Err(error) => names.into_iter().map(|name| (name, error.to_string())).collect(),
    }
}

/// The controller's response, or the error that explains why there is none.
fn decoded<R: Message>(
    api: &'static Api,
    version: i16,
    result: Result<Vec<u8>, ForwardFailure>,
) -> Result<R, MetadataError> {
    let decode = |response: Vec<u8>| {
        let (_, body) = header::parse_response(api, version, &response).ok()?;
        R::read(version, body).ok()
    };
    result.and_then(|it| decode(it).ok_or(ForwardFailure::NoResponse)).map_err(explain)
}

/// Wraps a request, with its client's principal and address.
fn wrap(request: &Request<'_>) -> EnvelopedRequest {
    let &Request { api, version, correlation_id, client_id, .. } = request;
    let header = RequestHeader { key: api.key, version, correlation_id, client_id };
    wrap_parts(api, header, request.body, request.principal, request.peer)
}

fn wrap_parts(
    api: &Api,
    header: RequestHeader<'_>,
    body: &[u8],
    principal: &Principal,
    peer: IpAddr,
) -> EnvelopedRequest {
    let mut request_data = Vec::new();
    header.encode(api.is_flexible(header.version), &mut request_data);
    request_data.put(body);
    let client_host_address = match peer {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let request_principal = Some(principal.encode());
    let bytes = request_data.len();
    let envelope =
        EnvelopeRequest { request_data, request_principal, client_host_address, is_audited: false };
    // A token does not give its owner a second share of the queue.
    let principal = Principal { is_token: false, ..principal.clone() };
    EnvelopedRequest {
        envelope,
        principal,
        wait: WAIT_MAX,
        is_optional: false,
        creates: None,
        check: None,
        own: None,
        bytes,
        times_sent: 0,
    }
}

/// The error that tells a client why its request has no response from the controller.
fn explain(failure: ForwardFailure) -> MetadataError {
    let (code, message) = match failure {
        ForwardFailure::Invalid(why) => return MetadataError::new(ErrorCode::InvalidRequest, why),
        ForwardFailure::ControllerFailed => (
            ErrorCode::KafkaStorageError,
            "The controller has stopped after an error, so topics and settings cannot change. \
             Look at the node's log, and restart it.",
        ),
        ForwardFailure::NoController => (
            ErrorCode::RequestTimedOut,
            "The broker cannot reach an active controller, so nothing was changed. Check that a \
             majority of the controllers is running and that the broker can reach them.",
        ),
        ForwardFailure::Backlog => (
            ErrorCode::RequestTimedOut,
            "Too many other requests wait for the controller, so nothing was changed. Try again.",
        ),
        ForwardFailure::NoResponse => (
            ErrorCode::RequestTimedOut,
            "The controller has not answered in time. The request may still take effect. Check \
             that a majority of the controllers is running and that the broker can reach them.",
        ),
        ForwardFailure::Refused(code) => (
            if code == ErrorCode::UnsupportedVersion {
                code
            } else {
                ErrorCode::UnknownServerError
            },
            &*format!("The controller refuses requests that this broker forwards: {code}."),
        ),
    };
    MetadataError::new(code, message)
}

/// Checks that a request which brokers forward is well-formed and not too large.
///
/// # Errors
/// Why its connection has to be closed.
pub fn check_size(request: &Request<'_>) -> Result<(), BadRequest> {
    decode(request).map(drop)
}

/// The response of a controller that is not the active one to a request that brokers forward.
///
/// # Errors
/// As [`check_size`].
pub fn not_controller(request: &Request<'_>) -> Result<Vec<u8>, BadRequest> {
    Ok(refusal(request, ErrorCode::NotController, "This node is not the active controller.")?.bytes)
}

/// The reply in which all that a forwardable request asks for fails.
///
/// # Errors
/// As [`check_size`].
pub fn refusal(
    request: &Request<'_>,
    code: ErrorCode,
    text: &str,
) -> Result<EncodedResponse<Slice>, BadRequest> {
    Ok((decode(request)?.refuse)(request.response_target(), code, Some(text.into())))
}

fn decode(request: &Request<'_>) -> Result<ForwardableRequest, BadRequest> {
    let api = request.api.name;
    match ForwardableRequest::decode(request.api, request.version, request.body) {
        Ok(it) if it.elements > ELEMENTS_MAX => Err(BadRequest::TooManyElements { api }),
        decoded => decoded.map_err(|error| BadRequest::Malformed { api, error }),
    }
}

/// Frames the controller's response, which has its header already.
fn framed(response: &[u8]) -> EncodedResponse<Slice> {
    let mut out = Vec::with_capacity(frame::SIZE_BYTES + response.len());
    let start = frame::begin(&mut out);
    out.put(response);
    frame::end(&mut out, start, 0);
    out.into()
}
