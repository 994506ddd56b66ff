//! Requests that wait for the controller.
//!
//! Invariant: at most [`REQUESTS_MAX`] requests wait, and they hold at most [`BYTES_MAX`] together.
//! A larger request is accepted only if the queue is empty.

use std::collections::VecDeque;

use ringlog_machines::controller::request::ControllerRequest;

use crate::node::message::ControllerCaller;

/// The most requests that may wait for the controller. Further requests get REQUEST_TIMED_OUT.
pub const REQUESTS_MAX: usize = 4096;
/// The most bytes of memory that the waiting requests may hold.
pub const BYTES_MAX: usize = 32 << 20;

/// A request that waits for the controller.
#[derive(Debug)]
pub struct QueuedRequest {
    /// The shard that sent the request.
    pub from: usize,
    /// The component of that shard that gets the response.
    pub caller: ControllerCaller,
    /// The request itself.
    pub request: ControllerRequest,
    /// The approximate size of the request, in bytes.
    pub bytes: usize,
}

/// A bounded queue of requests.
#[derive(Debug, Default)]
pub struct Queue {
    requests: VecDeque<QueuedRequest>,
    bytes: usize,
}

impl Queue {
    /// Adds a request at the end; false if there is no room for it.
    pub fn push(&mut self, queued: QueuedRequest) -> bool {
        let is_full = self.requests.len() >= REQUESTS_MAX || self.bytes + queued.bytes > BYTES_MAX;
        if is_full && !self.requests.is_empty() {
            return false;
        }
        self.bytes += queued.bytes;
        self.requests.push_back(queued);
        true
    }

    /// Takes the request that waits longest.
    pub fn pop(&mut self) -> Option<QueuedRequest> {
        let queued = self.requests.pop_front()?;
        self.bytes -= queued.bytes;
        Some(queued)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queued(bytes: usize) -> QueuedRequest {
        QueuedRequest {
            from: 0,
            caller: ControllerCaller::ProducerIds,
            request: ControllerRequest::ProducerIds,
            bytes,
        }
    }

    #[test]
    fn requests_are_bounded_in_number_and_bytes() {
        let mut queue = Queue::default();
        assert!((0..REQUESTS_MAX).all(|_| queue.push(queued(0))));
        assert!(!queue.push(queued(0)));
        assert!(queue.pop().is_some() && queue.push(queued(0)));

        let mut queue = Queue::default();
        assert!(
            queue.push(queued(BYTES_MAX - 1)) && queue.push(queued(1)) && !queue.push(queued(1))
        );
        assert!(queue.pop().is_some() && queue.push(queued(BYTES_MAX - 1)));
        while queue.pop().is_some() {}
        // However large it is, it need not wait for ever.
        assert!(queue.push(queued(BYTES_MAX + 1)) && !queue.push(queued(0)));
    }
}
