//! The right that an API needs, and the check that runs before the API's handler.

use std::fmt;

use ringlog_metadata::MetadataImage;
use ringlog_metadata::access::{AclOperation, Resource};
use ringlog_shard::buf::Slice;
use ringlog_wire::DecodeError;

use super::{EncodedResponse, HandlerOutcome, Request};
use crate::guard::AccessGuard;

/// Answers a request whose client lacks the right on the cluster.
pub type Refuse = fn(&Request<'_>) -> HandlerOutcome;

/// Takes the resources on which the client lacks the right out of a request that brokers forward.
pub type Screen =
    fn(&AccessGuard<'_>, &MetadataImage, &Request<'_>) -> Result<AuthorizedPart, DecodeError>;

/// Adds the refused resources to the handler's response, which is a whole frame.
pub type Complete = Box<dyn FnOnce(Vec<u8>) -> EncodedResponse<Slice> + Send>;

/// The part of a request that its handler may see.
pub struct AuthorizedPart {
    /// The request's body without the refused resources.
    pub body: Vec<u8>,
    /// Makes the client's reply.
    pub complete: Complete,
}

/// What a client needs for the requests of an API. The texts are for the reference page.
#[derive(Clone, Copy, Debug)]
pub enum RequiredRight {
    /// Every client may send them.
    Nothing,
    /// One of these operations on the cluster. Without it, the handler does not run.
    Cluster(&'static [AclOperation], Refuse),
    /// A right on each resource of the request. The handler sees only the allowed resources.
    Screened(&'static str, Screen),
    /// A right on each resource of the request. The handler gets a
    /// [`AuthorizedView`](crate::AuthorizedView).
    Viewed(&'static str),
    /// A right on a controller that depends on the request's body. The handler checks it.
    Checked(&'static str),
}

impl RequiredRight {
    /// Runs the check that comes before the handler. Returns the part of the request that the
    /// handler may see, or `None` if it may see all of it.
    ///
    /// # Errors
    /// What to do in place of running the handler.
    #[inline]
    pub fn admit(
        &self,
        guard: &AccessGuard<'_>,
        image: &MetadataImage,
        request: &Request<'_>,
    ) -> Result<Option<AuthorizedPart>, HandlerOutcome> {
        match *self {
            _ if !guard.is_on() => Ok(None),
            RequiredRight::Nothing | RequiredRight::Viewed(_) | RequiredRight::Checked(_) => {
                Ok(None)
            }
            RequiredRight::Cluster(operations, refuse) => {
                let is_allowed =
                    operations[1..].iter().any(|it| guard.allows(*it, Resource::CLUSTER))
                        || guard.check(operations[0], Resource::CLUSTER).is_ok();
                if is_allowed { Ok(None) } else { Err(refuse(request)) }
            }
            RequiredRight::Screened(_, screen) => {
                let malformed = |error| HandlerOutcome::malformed(request.api, error);
                screen(guard, image, request).map(Some).map_err(malformed)
            }
        }
    }
}

impl fmt::Display for RequiredRight {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RequiredRight::Nothing => out.write_str("none"),
            RequiredRight::Cluster(operations, _) => {
                let names: Vec<_> = operations.iter().map(|it| format!("{it:?}")).collect();
                write!(out, "{} on the cluster", names.join(" or "))
            }
            RequiredRight::Screened(text, _)
            | RequiredRight::Viewed(text)
            | RequiredRight::Checked(text) => out.write_str(text),
        }
    }
}

/// Applies [`AuthorizedPart::complete`] to the reply that a broker's handler makes, now or later.
pub fn completed(outcome: HandlerOutcome, complete: Complete) -> HandlerOutcome {
    match outcome {
        HandlerOutcome::Respond(response) => HandlerOutcome::Respond(complete(response.bytes)),
        HandlerOutcome::RespondOffShard(job) => {
            HandlerOutcome::RespondOffShard(job.then(|response| complete(response.bytes)))
        }
        HandlerOutcome::Forward(wrapped, after) => HandlerOutcome::Forward(
            wrapped,
            Box::new(|metadata, envelope, result| {
                completed(after(metadata, envelope, result), complete)
            }),
        ),
        HandlerOutcome::Close(_) | HandlerOutcome::TooLarge(_) => outcome,
        HandlerOutcome::CallCoordinators(_)
        | HandlerOutcome::RespondAndCreate(..)
        | HandlerOutcome::RespondAndMove(..)
        | HandlerOutcome::CallPartitions(_)
        | HandlerOutcome::FindOffsets(..)
        | HandlerOutcome::ReadShareOffsets(_)
        | HandlerOutcome::Diagnose(_)
        | HandlerOutcome::TakeProducerId(_) => {
            unreachable!("a request that is screened is answered or forwarded")
        }
    }
}
