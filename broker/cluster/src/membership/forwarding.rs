//! Forwards clients' administrative requests to the active controller (`broker/KRAFT.md` F4).
//!
//! Invariants:
//! - Requests are sent one at a time, and repeated when the controller changes. Principals take
//!   turns, and the requests of each keep their order.
//! - Each is answered once, with the controller's response or with the reason why there is none.
//! - A response of a Ringlog controller waits until every shard has applied the change, or until
//!   the request's deadline. So the client finds its change on any connection to this broker.

use std::time::{Duration, Instant};

use ringlog_api::forward::{CREATE_TOPICS_VERSION, ForwardFailure};
use ringlog_api::frame_response;
use ringlog_api::outcome::{EnvelopedRequest, OwnRequest};
use ringlog_metadata::cluster::fair_queue::FairQueue;
use ringlog_net::link::OutgoingLink;
use ringlog_net::resolver::AddressResolver;
use ringlog_shard::ShardSender;
use ringlog_wire::api::Api;
use ringlog_wire::api::create_topics::{self, CreateTopicsResponse};
use ringlog_wire::api::envelope::{self, EnvelopeResponse};
use ringlog_wire::message::Message;
use ringlog_wire::mirror::{self, AlterMirrorResponse};
use ringlog_wire::{ErrorCode, frame};

use super::requests::RETRY_PAUSE;
use crate::membership::handle::{ClusterNotice, ForwardedRequest, MembershipReactor};

/// How long the connection may be silent before it is closed. Each request's own deadline is
/// earlier.
const TIMEOUT: Duration = Duration::from_secs(30);

/// How long an optional request waits for a controller that the network may have cut off.
const OPTIONAL_WAIT: Duration = Duration::from_millis(500);

/// The bytes of held responses at which no further request is sent.
const HELD_BYTES_MAX: usize = 32 << 20;

/// A request in the queue.
struct QueuedRequest {
    request: ForwardedRequest,
    deadline: Instant,
}

/// A response that waits until the shards have applied the metadata record at `offset`.
struct HeldResponse {
    queued: QueuedRequest,
    offset: i64,
    response: Vec<u8>,
}

/// The queue of forwarded requests, and the connection for it.
pub struct ForwardingManager {
    pub link: OutgoingLink,
    /// The first request may be in flight. The requests in `held` still count in this queue.
    queue: FairQueue<QueuedRequest>,
    held: Vec<HeldResponse>,
    /// No queued request is overdue before this time. The request that set it may be gone.
    search_at: Option<Instant>,
}

fn respond(
    shards: &ShardSender<ClusterNotice>,
    request: ForwardedRequest,
    result: Result<Vec<u8>, ForwardFailure>,
) {
    let ForwardedRequest { shard, key, wrapped } = request;
    shards.post(shard, ClusterNotice::Forwarded(key, Box::new(wrapped), result));
}

/// Turns the response to an [`EnvelopedRequest::own`] request into that of an envelope.
fn as_if_wrapped(
    api: &Api,
    version: i16,
    correlation_id: i32,
    response: impl Message,
) -> EnvelopeResponse {
    if response.errors().contains(&ErrorCode::NotController) {
        return EnvelopeResponse { error_code: ErrorCode::NotController, ..Default::default() };
    }
    let mut framed =
        frame_response(api, version, correlation_id, |out| response.write(version, out));
    let response_data = Some(framed.split_off(frame::SIZE_BYTES));
    EnvelopeResponse { response_data, ..Default::default() }
}

impl ForwardingManager {
    pub fn new(node_id: i32) -> ForwardingManager {
        let link = OutgoingLink::to_controller("forwarding", node_id);
        ForwardingManager { link, queue: FairQueue::default(), held: Vec::new(), search_at: None }
    }

    /// Queues a request. `is_remote` says that the active controller is in another process.
    pub fn push(
        &mut self,
        now: Instant,
        shards: &ShardSender<ClusterNotice>,
        request: ForwardedRequest,
        is_remote: bool,
    ) {
        if !self.queue.has_capacity(&request.wrapped.principal, request.wrapped.bytes) {
            return respond(shards, request, Err(ForwardFailure::Backlog));
        }
        let principal = request.wrapped.principal.clone();
        let bytes = request.wrapped.bytes;
        let is_brief = is_remote && request.wrapped.is_optional;
        let deadline = now + if is_brief { OPTIONAL_WAIT } else { request.wrapped.wait };
        self.search_at = Some(self.search_at.map_or(deadline, |at| at.min(deadline)));
        self.queue.push(principal, bytes, QueuedRequest { deadline, request });
    }

    /// When the next request may have to be answered, whatever the controller does.
    pub fn deadline(&self) -> Option<Instant> {
        self.held.iter().map(|it| it.queued.deadline).chain(self.search_at).min()
    }

    /// Takes the request at `index` out of the queue and answers it.
    fn fail(&mut self, shards: &ShardSender<ClusterNotice>, index: usize, failure: ForwardFailure) {
        let Some(QueuedRequest { request, .. }) = self.queue.remove(index) else { return };
        self.queue.release(&request.wrapped.principal, request.wrapped.bytes);
        respond(shards, request, Err(failure));
    }

    /// Gives up the requests that must not wait any longer. `outage` says why there is no active
    /// controller, if there is none.
    pub fn expire(
        &mut self,
        reactor: &mut MembershipReactor,
        shards: &ShardSender<ClusterNotice>,
        outage: Option<ForwardFailure>,
    ) {
        // A search after each response would make a long queue take quadratic time.
        if outage.is_none() && self.search_at.is_none_or(|at| reactor.now() < at) {
            return;
        }
        let count = self.queue.iter().len();
        for index in (0..count).rev() {
            let Some(&mut QueuedRequest { deadline, ref request }) = self.queue.get_mut(index)
            else {
                continue;
            };
            let was_sent = request.wrapped.times_sent > 0;
            let failure = match &outage {
                Some(ForwardFailure::ControllerFailed) => ForwardFailure::ControllerFailed,
                Some(failure) if request.wrapped.is_optional => failure.clone(),
                _ if deadline > reactor.now() => continue,
                _ if was_sent => ForwardFailure::NoResponse,
                None if index > 0 => ForwardFailure::Backlog,
                _ => ForwardFailure::NoController,
            };
            if was_sent {
                // Close the connection, or a late response would be mistaken for the next
                // request's.
                self.link.abort(reactor, None);
            }
            self.fail(shards, index, failure);
        }
        self.search_at = self.queue.iter().map(|it| it.deadline).min();
    }

    /// Passes on the responses that need no record after `applied_offset`, or whose time is up.
    pub fn release(
        &mut self,
        now: Instant,
        shards: &ShardSender<ClusterNotice>,
        applied_offset: i64,
    ) {
        let is_due =
            |it: &mut HeldResponse| it.offset <= applied_offset || it.queued.deadline <= now;
        for HeldResponse { queued, response, .. } in self.held.extract_if(.., is_due) {
            let EnvelopedRequest { principal, bytes, .. } = &queued.request.wrapped;
            self.queue.release(principal, bytes + response.len());
            respond(shards, queued.request, Ok(response));
        }
    }

    /// Sends the next request, if there is one and the connection is free.
    pub fn poll(
        &mut self,
        reactor: &mut MembershipReactor,
        resolver: &AddressResolver,
        has_controller: bool,
    ) {
        // Send nothing without a controller: an unsent request is known to have changed nothing.
        // The link stays connected when idle, because the process may run out of descriptors.
        let has_capacity =
            self.held.iter().map(|it| it.response.len()).sum::<usize>() < HELD_BYTES_MAX;
        if self.link.poll(reactor, resolver, has_controller)
            && has_capacity
            && let Some(next) = self.queue.get_mut(0)
        {
            next.request.wrapped.times_sent += 1;
            let EnvelopedRequest { envelope, own, .. } = &next.request.wrapped;
            match own {
                Some(OwnRequest::CreateTopics(body)) => {
                    self.link.send(reactor, &create_topics::API, TIMEOUT, |_| body.clone())
                }
                Some(OwnRequest::AlterMirror { body, .. }) => {
                    self.link.send(reactor, &mirror::ALTER, TIMEOUT, |_| body.clone())
                }
                None => self.link.send(reactor, &envelope::API, TIMEOUT, |_| envelope.clone()),
            }
        }
    }

    /// Takes bytes from the controller.
    pub fn received(
        &mut self,
        reactor: &mut MembershipReactor,
        shards: &ShardSender<ClusterNotice>,
        bytes: &[u8],
    ) {
        let Some(frame) = self.link.received(reactor, bytes) else { return };
        let response =
            match self.queue.get_mut(0).and_then(|sent| sent.request.wrapped.own.as_ref()) {
                None => self.link.decode(reactor, &frame),
                Some(OwnRequest::CreateTopics(_)) => {
                    let response = self.link.decode::<_, CreateTopicsResponse>(reactor, &frame);
                    response.map(|body| as_if_wrapped(&frame.api, CREATE_TOPICS_VERSION, 0, body))
                }
                Some(OwnRequest::AlterMirror { correlation_id, .. }) => {
                    let response = self.link.decode::<_, AlterMirrorResponse>(reactor, &frame);
                    response
                        .map(|body| as_if_wrapped(&frame.api, frame.version, *correlation_id, body))
                }
            };
        let Some(EnvelopeResponse { response_data, error_code, metadata_offset }) = response else {
            return;
        };
        match (error_code, response_data) {
            (ErrorCode::NotController, _) => self.link.pause(reactor.now() + RETRY_PAUSE),
            (ErrorCode::None, Some(response)) => {
                let Some(queued) = self.queue.remove(0) else { return };
                self.queue.grow(&queued.request.wrapped.principal, response.len());
                self.held.push(HeldResponse { queued, offset: metadata_offset, response });
            }
            (code, _) => self.fail(shards, 0, ForwardFailure::Refused(code)),
        }
    }
}
