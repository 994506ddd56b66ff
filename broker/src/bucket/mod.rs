//! The bucket of tiered storage, behind one small interface. The rules for its use are in
//! [`ringlog_machines::tier`].

use std::fmt::Debug;

use ringlog_machines::tier::bucket::{Answer, Request};

/// Receives the answer to one request, on any thread. It must not block.
pub type Done = Box<dyn FnOnce(Answer) + Send>;

/// Something that answers requests to a bucket.
pub trait Store: Debug + Send + Sync {
    /// Begins a request and returns at once. Each request is answered exactly once and within a
    /// bounded time. Requests run concurrently and end in any order.
    fn send(&self, request: Request, done: Done);
}
