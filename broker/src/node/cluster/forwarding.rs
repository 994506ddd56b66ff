//! Forwards clients' administrative requests to the active controller (`broker/KRAFT.md` F4).
//!
//! Invariants: requests are sent in order, one at a time, and repeated when the controller changes.
//! Each is answered once, with the controller's response or with the reason why there is none.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use ringlog_shard::{Remote, ShardId};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::envelope::{self, EnvelopeResponse};

use super::requests::RETRY_PAUSE;
use crate::api::forward::Failure;
use crate::node::cluster::handle::{ControlCore, Forward};
use crate::node::message::Message;
use crate::node::peers::link::Link;
use crate::node::peers::resolver::Resolver;

/// How long the connection may be silent before it is closed. Each request's own deadline is
/// earlier.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The most requests that may be queued, and the queued bytes at which new requests are refused.
const REQUESTS_MAX: usize = 4096;
const BYTES_MAX: usize = 32 << 20;

/// A request in the queue.
struct Queued {
    request: Forward,
    deadline: Instant,
    /// Whether a controller may have acted on it.
    was_sent: bool,
}

/// The queue of forwarded requests, and the connection for it.
pub struct Forwarding {
    pub link: Link,
    /// The first request may be in flight.
    queue: VecDeque<Queued>,
    bytes: usize,
}

fn answer(shards: &Remote<Message>, request: Forward, result: Result<Vec<u8>, Failure>) {
    let message = match result {
        Ok(response) => Message::Forwarded(request.to, response),
        Err(failure) => Message::ForwardFailed(request.to, Box::new(request.envelope), failure),
    };
    shards.post(ShardId(request.shard as u16), message);
}

impl Forwarding {
    pub fn new(node_id: i32) -> Forwarding {
        Forwarding { link: Link::new("forwarding", node_id), queue: VecDeque::new(), bytes: 0 }
    }

    /// Queues a request.
    pub fn push(&mut self, now: Instant, shards: &Remote<Message>, request: Forward) {
        if self.queue.len() >= REQUESTS_MAX || self.bytes >= BYTES_MAX {
            return answer(shards, request, Err(Failure::Backlog));
        }
        self.bytes += request.envelope.request_data.len();
        self.queue.push_back(Queued { deadline: now + request.wait, request, was_sent: false });
    }

    /// Takes the request at `index` out of the queue and answers it.
    fn finish(&mut self, shards: &Remote<Message>, index: usize, result: Result<Vec<u8>, Failure>) {
        let Some(Queued { request, .. }) = self.queue.remove(index) else { return };
        self.bytes -= request.envelope.request_data.len();
        answer(shards, request, result);
    }

    /// Gives up the requests that have waited too long. Call it about once a second.
    pub fn expire(
        &mut self,
        core: &mut ControlCore,
        shards: &Remote<Message>,
        has_controller: bool,
    ) {
        for index in (0..self.queue.len()).rev() {
            let Queued { deadline, was_sent, .. } = self.queue[index];
            if deadline > core.now() {
                continue;
            }
            let failure = if was_sent {
                // Close the connection, or a late response would be mistaken for the next
                // request's.
                self.link.abort(core, None);
                Failure::NoResponse
            } else if index > 0 && has_controller {
                Failure::Backlog
            } else {
                Failure::NoController
            };
            self.finish(shards, index, Err(failure));
        }
    }

    /// Sends the next request, if there is one and the connection is free.
    pub fn poll(&mut self, core: &mut ControlCore, resolver: &Resolver, has_controller: bool) {
        // Send nothing without a controller: an unsent request is known to have changed nothing.
        if self.link.poll(core, resolver, has_controller && !self.queue.is_empty()) {
            let next = &mut self.queue[0];
            next.was_sent = true;
            self.link.send(core, &envelope::API, TIMEOUT, |_| next.request.envelope.clone());
        }
    }

    /// Takes bytes from the controller.
    pub fn received(&mut self, core: &mut ControlCore, shards: &Remote<Message>, bytes: &[u8]) {
        let response = self.link.received(core, bytes).and_then(|it| self.link.decode(core, &it));
        let Some(EnvelopeResponse { response_data, error_code }) = response else { return };
        match (error_code, response_data) {
            (ErrorCode::NotController, _) => self.link.pause(core.now() + RETRY_PAUSE),
            (ErrorCode::None, Some(response)) => self.finish(shards, 0, Ok(response)),
            (code, _) => self.finish(shards, 0, Err(Failure::Refused(code))),
        }
    }
}
