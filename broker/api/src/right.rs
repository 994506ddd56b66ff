//! The right that an API needs, and the check that runs before the API's handler.

use std::fmt;

use ringlog_metadata::Image;
use ringlog_metadata::access::{Operation, Resource};
use ringlog_shard::buf::Slice;
use ringlog_wire::DecodeError;

use super::{EncodedResponse, Outcome, Request};
use crate::guard::Guard;

/// Answers a request whose client lacks the right on the cluster.
pub type Refuse = fn(&Request<'_>) -> Outcome;

/// Takes the resources on which the client lacks the right out of a request that brokers forward.
pub type Screen = fn(&Guard<'_>, &Image, &Request<'_>) -> Result<Screened, DecodeError>;

/// Adds the refused resources to the handler's response, which is a whole frame.
pub type Complete = Box<dyn FnOnce(Vec<u8>) -> EncodedResponse<Slice>>;

/// The part of a request that its handler may see.
pub struct Screened {
    /// The request's body without the refused resources.
    pub body: Vec<u8>,
    /// Makes the client's reply.
    pub complete: Complete,
}

/// What a client needs for the requests of an API. The texts are for the reference page.
#[derive(Clone, Copy, Debug)]
pub enum Right {
    /// Every client may send them.
    Nothing,
    /// One of these operations on the cluster. Without it, the handler does not run.
    Cluster(&'static [Operation], Refuse),
    /// A right on each resource of the request. The handler sees only the allowed resources.
    Screened(&'static str, Screen),
    /// A right on each resource of the request. The handler gets a [`View`](crate::View).
    Viewed(&'static str),
    /// A right on a controller that depends on the request's body. The handler checks it.
    Checked(&'static str),
}

impl Right {
    /// Runs the check that comes before the handler. Returns the part of the request that the
    /// handler may see, or `None` if it may see all of it.
    ///
    /// # Errors
    /// What to do in place of running the handler.
    #[inline]
    pub fn admit(
        &self,
        guard: &Guard<'_>,
        image: &Image,
        request: &Request<'_>,
    ) -> Result<Option<Screened>, Outcome> {
        match *self {
            _ if !guard.is_on() => Ok(None),
            Right::Nothing | Right::Viewed(_) | Right::Checked(_) => Ok(None),
            Right::Cluster(operations, refuse) => {
                let is_allowed =
                    operations[1..].iter().any(|it| guard.allows(*it, Resource::CLUSTER))
                        || guard.check(operations[0], Resource::CLUSTER).is_ok();
                if is_allowed { Ok(None) } else { Err(refuse(request)) }
            }
            Right::Screened(_, screen) => {
                let malformed = |error| Outcome::malformed(request.api, error);
                screen(guard, image, request).map(Some).map_err(malformed)
            }
        }
    }
}

impl fmt::Display for Right {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Right::Nothing => out.write_str("none"),
            Right::Cluster(operations, _) => {
                let names: Vec<_> = operations.iter().map(|it| format!("{it:?}")).collect();
                write!(out, "{} on the cluster", names.join(" or "))
            }
            Right::Screened(text, _) | Right::Viewed(text) | Right::Checked(text) => {
                out.write_str(text)
            }
        }
    }
}

/// Applies [`Screened::complete`] to the reply that a broker's handler makes, now or later.
pub fn completed(outcome: Outcome, complete: Complete) -> Outcome {
    match outcome {
        Outcome::Respond(reply) => Outcome::Respond(complete(reply.bytes)),
        Outcome::Forward(wrapped, after) => Outcome::Forward(
            wrapped,
            Box::new(|metadata, envelope, result| {
                completed(after(metadata, envelope, result), complete)
            }),
        ),
        Outcome::Close(_) | Outcome::TooLarge(_) => outcome,
        Outcome::CallCoordinators(_)
        | Outcome::RespondAndCreate(..)
        | Outcome::CallPartitions(_)
        | Outcome::FindOffsets(..)
        | Outcome::ReadShareOffsets(_)
        | Outcome::Diagnose(_)
        | Outcome::TakeProducerId(_) => {
            unreachable!("a request that is screened is answered or forwarded")
        }
    }
}
