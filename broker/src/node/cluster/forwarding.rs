//! Forwards clients' administrative requests to the active controller (`broker/KRAFT.md` F4).
//!
//! Invariants: requests are sent in order, one at a time, and repeated when the controller changes.
//! Each is answered once, with a response or with the end of its client's connection.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use ringlog_shard::{Remote, ShardId};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::envelope::{self, EnvelopeResponse};

use super::requests::RETRY_PAUSE;
use crate::node::cluster::handle::{ControlCore, Forward};
use crate::node::message::Message;
use crate::node::peers::link::Link;
use crate::node::peers::resolver::Resolver;

/// How long a request waits for a controller: as long as clients do (`request.timeout.ms`).
const TIMEOUT: Duration = Duration::from_secs(30);

/// The most requests that wait, and the most bytes of all but the last.
const REQUESTS_MAX: usize = 4096;
const BYTES_MAX: usize = 32 << 20;

/// The queue of forwarded requests, and the connection for it.
pub struct Forwarding {
    pub link: Link,
    /// Each with its deadline. The first may be in flight.
    queue: VecDeque<(Instant, Forward)>,
    bytes: usize,
}

fn answer(shards: &Remote<Message>, request: &Forward, result: Result<Vec<u8>, ErrorCode>) {
    shards.post(ShardId(request.shard as u16), Message::Forwarded(request.to, result));
}

impl Forwarding {
    pub fn new(node_id: i32) -> Forwarding {
        Forwarding { link: Link::new("forwarding", node_id), queue: VecDeque::new(), bytes: 0 }
    }

    /// Queues a request.
    pub fn push(&mut self, now: Instant, shards: &Remote<Message>, request: Forward) {
        if self.queue.len() >= REQUESTS_MAX || self.bytes >= BYTES_MAX {
            return answer(shards, &request, Err(ErrorCode::RequestTimedOut));
        }
        self.bytes += request.envelope.request_data.len();
        self.queue.push_back((now + TIMEOUT, request));
    }

    fn finish(&mut self, shards: &Remote<Message>, result: Result<Vec<u8>, ErrorCode>) {
        let Some((_, request)) = self.queue.pop_front() else { return };
        self.bytes -= request.envelope.request_data.len();
        answer(shards, &request, result);
    }

    /// Gives up requests that have waited too long, and sends the next one.
    pub fn poll(&mut self, core: &mut ControlCore, resolver: &Resolver, shards: &Remote<Message>) {
        while self.queue.front().is_some_and(|(deadline, _)| *deadline <= core.now()) {
            // Its response must not be taken for the next one's.
            self.link.abort(core, None);
            self.finish(shards, Err(ErrorCode::RequestTimedOut));
        }
        if self.link.poll(core, resolver, !self.queue.is_empty()) {
            self.link.send(core, &envelope::API, TIMEOUT, |_| self.queue[0].1.envelope.clone());
        }
    }

    /// Takes bytes from the controller.
    pub fn received(&mut self, core: &mut ControlCore, shards: &Remote<Message>, bytes: &[u8]) {
        let response = self.link.received(core, bytes).and_then(|it| self.link.decode(core, &it));
        let Some(EnvelopeResponse { response_data, error_code }) = response else { return };
        match error_code {
            ErrorCode::NotController => self.link.pause(core.now() + RETRY_PAUSE),
            code => self.finish(shards, response_data.filter(|_| code.is_none()).ok_or(code)),
        }
    }
}
