//! The result of an API handler: the action that the shard has to take for the request.

use std::time::Duration;

use ringlog_config::InvalidValue;
use ringlog_metadata::TopicPartition;
use ringlog_metadata::access::Principal;
use ringlog_metadata::internal_topics::CoordinatorKind;
use ringlog_metrics::status::HealthFindings;
use ringlog_partition::topics::PartitionLocation;
use ringlog_shard::buf::Slice;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::Api;
use ringlog_wire::api::create_topics::CreateTopicsRequest;
use ringlog_wire::api::envelope::EnvelopeRequest;
use ringlog_wire::codec::DecodeError;
use ringlog_wire::message::Message;
use ringlog_wire::mirror::AlterMirrorRequest;

use crate::describe_share_group_offsets::ShareOffsetsCall;
use crate::forward::AutoTopicCreation;
use crate::metadata_cache::MetadataCache;
use crate::off_shard::{ON_SHARD_BYTES_MAX, ResponseJob};
use crate::partitions::{
    OffsetLookup, OffsetLookupResult, PartitionOperation, PartitionOperationList,
    PartitionRequests, PartitionResponses, Results,
};
use crate::request::{ELEMENTS_MAX, EncodedResponse, PARTITIONS_MAX, Request};

/// Builds the reply from the gathered results, using the broker's state at the time when they have
/// all arrived.
pub type Respond<A> = Box<dyn FnOnce(&MetadataCache, A) -> EncodedResponse<Slice>>;

/// Each coordinator's response or error, in the order of the requests.
pub type CoordinatorResponses = Vec<Result<ringlog_coordinators::CoordinatorResponse, ErrorCode>>;

/// A check that may block, and so runs on a helper thread. Its error is a message for the user.
pub type Check = Box<dyn FnOnce() -> Result<(), InvalidValue> + Send>;

/// The result of a handler.
pub enum HandlerOutcome {
    /// Send this reply.
    Respond(EncodedResponse<Slice>),
    /// Send this reply, and then have these topics created.
    RespondAndCreate(EncodedResponse<Slice>, Box<AutoTopicCreation>),
    /// Send this reply, and then have these partitions moved to this shard.
    RespondAndMove(EncodedResponse<Slice>, Vec<TopicPartition>, ringlog_ids::ShardId),
    /// Have a helper thread build the reply.
    RespondOffShard(ResponseJob),
    /// Close the connection, and log this reason.
    Close(String),
    /// The same for a request that exceeds a limit of Ringlog's. `/health` shows the reason too.
    TooLarge(String),
    /// Send requests to coordinators.
    CallCoordinators(CoordinatorCall),
    /// Send requests to partitions, on whichever shards own them.
    CallPartitions(PartitionCall),
    /// Look up offsets in partitions, which may take reads from the disk.
    FindOffsets(
        Vec<(OffsetLookup, Result<PartitionLocation, ErrorCode>)>,
        Respond<Vec<OffsetLookupResult>>,
    ),
    /// Read the offsets and the lag of share groups.
    ReadShareOffsets(ShareOffsetsCall),
    /// Send a request to the active controller.
    Forward(Box<EnvelopedRequest>, AfterForward),
    /// Find out what `/health` says, which needs all shards.
    Diagnose(Respond<HealthFindings>),
    /// Take an unused producer id.
    TakeProducerId(Respond<Result<i64, ErrorCode>>),
}

/// Requests to coordinators, with the function that builds the client's reply.
pub struct CoordinatorCall {
    /// The requests. Each has its coordinator's partition, or the error from looking that partition
    /// up.
    pub subrequests:
        Vec<(Result<TopicPartition, ErrorCode>, ringlog_coordinators::CoordinatorRequest)>,
    /// Who is charged for the state that the requests add, unless the client is anonymous.
    pub requester: Option<ringlog_coordinators::memory::Owner>,
    /// How the call's memory is bounded.
    pub weight: CoordinatorCallWeight,
    /// Makes the reply.
    pub respond: Respond<CoordinatorResponses>,
}

/// How much memory and time a [`CoordinatorCall`] can use, which decides how it is limited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CoordinatorCallWeight {
    /// The requests and responses are small and need no limit.
    Light,
    /// Each response may be large, because it describes a whole group or transaction.
    LargeResponses,
    /// Each response lists all that a coordinator has. The request has this many bytes.
    Listing(usize),
    /// A commit holds this many bytes while its offsets wait for the disk.
    Commit(usize),
    /// Like [`CoordinatorCallWeight::Commit`], and each of many entries may keep its coordinator
    /// busy for milliseconds.
    SlowCommit(usize),
}

/// Requests to partitions, with the function that builds the client's reply.
pub struct PartitionCall {
    /// The operation for each partition.
    pub subrequests: PartitionRequests,
    /// Makes the reply.
    pub respond: Respond<PartitionResponses>,
}

/// A request that a broker sends with its own rights, and so without an envelope.
pub enum OwnRequest {
    /// The broker needs a topic.
    CreateTopics(CreateTopicsRequest),
    /// A mirror's agent on this broker asks for a change.
    AlterMirror {
        /// The agent's request.
        body: AlterMirrorRequest,
        /// The correlation id that the agent expects in the response.
        correlation_id: i32,
    },
}

/// A request for the active controller, in its envelope.
pub struct EnvelopedRequest {
    /// The request, with its client's principal and address.
    pub envelope: EnvelopeRequest,
    /// The client, whose share of the queue the request uses.
    pub principal: Principal,
    /// How long the client waits for the controller.
    pub wait: Duration,
    /// Whether the client can be answered without the controller. Such a request waits only
    /// briefly for a controller in another process, and not at all if there is none.
    pub is_optional: bool,
    /// A request that the broker sends under its own principal, in place of the envelope.
    pub own: Option<OwnRequest>,
    /// The kind of coordinator whose topic the request creates, if it does.
    pub creates: Option<CoordinatorKind>,
    /// What must pass before the request is forwarded. Otherwise it is [`ForwardFailure::Invalid`].
    pub check: Option<Check>,
    /// The approximate bytes of memory that the request holds while it waits.
    pub bytes: usize,
    /// How often it was sent to a controller. Each of them may have acted on it.
    pub times_sent: u32,
}

/// Why a forwarded request has no response from the controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ForwardFailure {
    /// The request has failed its [`Check`] for this reason, so the controller has not seen it.
    Invalid(String),
    /// No active controller could be reached in time, so none has seen the request.
    NoController,
    /// The only controller runs in this process, and has stopped after an error.
    ControllerFailed,
    /// Too many other requests were waiting for the controller, so it has not seen this one.
    Backlog,
    /// The request was sent, but no response came in time.
    NoResponse,
    /// The controller has refused the envelope with this error.
    Refused(ErrorCode),
}

/// Decides what a client gets, from the request that was forwarded and the controller's response
/// with its header.
pub type AfterForward = Box<
    dyn FnOnce(
        &MetadataCache,
        &EnvelopedRequest,
        Result<Vec<u8>, ForwardFailure>,
    ) -> HandlerOutcome,
>;

/// Why a request is not run, and ends its connection. `api` is the name of the request's API.
#[allow(missing_docs, reason = "each variant has its text")]
#[derive(Debug, thiserror::Error)]
pub enum BadRequest {
    #[error("malformed {api} request: {error}")]
    Malformed { api: &'static str, error: DecodeError },
    #[error("{api} request has more than {bytes_max} bytes")]
    TooLong { api: &'static str, bytes_max: usize },
    #[error("{api} request has more than {ELEMENTS_MAX} elements")]
    TooManyElements { api: &'static str },
    #[error(
        "{api} request has more than {elements_max} elements, or too many for the length of its \
         names"
    )]
    TooHeavy { api: &'static str, elements_max: usize },
}

impl BadRequest {
    /// Whether the request is refused only for its size.
    pub fn is_too_large(&self) -> bool {
        !matches!(self, BadRequest::Malformed { .. })
    }
}

impl From<BadRequest> for HandlerOutcome {
    fn from(why: BadRequest) -> HandlerOutcome {
        if why.is_too_large() {
            HandlerOutcome::TooLarge(why.to_string())
        } else {
            HandlerOutcome::Close(why.to_string())
        }
    }
}

impl HandlerOutcome {
    /// Replies with what `build` returns. `bytes` is how much `build` reads and writes. If that is
    /// a lot, `build` runs [off the shard](crate::off_shard).
    pub(crate) fn respond_by_size(
        bytes: usize,
        build: impl FnOnce() -> EncodedResponse<Slice> + Send + 'static,
    ) -> HandlerOutcome {
        match bytes {
            ..=ON_SHARD_BYTES_MAX => HandlerOutcome::Respond(build()),
            _ => HandlerOutcome::RespondOffShard(ResponseJob::new(bytes, build)),
        }
    }

    /// The size of a reply that needs nothing but the metadata and may be made again later, or
    /// else 0.
    pub fn own_response_bytes(&self) -> usize {
        match self {
            HandlerOutcome::Respond(response) | HandlerOutcome::RespondAndCreate(response, _) => {
                response.bytes.len()
            }
            HandlerOutcome::RespondOffShard(job) => job.response_bytes,
            _ => 0,
        }
    }

    /// A request whose body cannot be read ends its connection, as in Kafka.
    pub fn malformed(api: &Api, error: DecodeError) -> HandlerOutcome {
        BadRequest::Malformed { api: api.name, error }.into()
    }

    /// A request with more than [`ELEMENTS_MAX`] elements ends its connection.
    pub fn too_many_elements(api: &Api) -> HandlerOutcome {
        BadRequest::TooManyElements { api: api.name }.into()
    }

    /// A request with more than [`PARTITIONS_MAX`] partitions ends its connection.
    pub fn too_many_partitions(api: &Api) -> HandlerOutcome {
        HandlerOutcome::TooLarge(format!(
            "{} names more than {PARTITIONS_MAX} partitions",
            api.name
        ))
    }
}

impl Request<'_> {
    /// Decodes the request body and replies at once with the response that `respond` builds.
    pub fn respond<Q: Message, R: Message>(&self, respond: impl FnOnce(Q) -> R) -> HandlerOutcome {
        self.respond_bounded(|_| 0, respond)
    }

    /// Like [`Request::respond`], for a response that has a result for each of the request's
    /// `elements`. More than [`ELEMENTS_MAX`] of them close the connection.
    pub fn respond_bounded<Q: Message, R: Message>(
        &self,
        elements: impl FnOnce(&Q) -> usize,
        respond: impl FnOnce(Q) -> R,
    ) -> HandlerOutcome {
        let body = match Q::read(self.version, self.body) {
            Ok(body) => body,
            Err(error) => return HandlerOutcome::malformed(self.api, error),
        };
        if elements(&body) > ELEMENTS_MAX {
            return HandlerOutcome::too_many_elements(self.api);
        }
        HandlerOutcome::Respond(self.response_target().respond(&respond(body)))
    }

    /// Replies with the response that `build` returns, which has about `response_bytes`. A large
    /// one is built [off the shard](crate::off_shard). The API must have a `large_response`.
    pub(crate) fn respond_off_shard<R: Message>(
        &self,
        response_bytes: usize,
        build: impl FnOnce() -> R + Send + 'static,
    ) -> HandlerOutcome {
        let to = self.response_target();
        HandlerOutcome::respond_by_size(response_bytes, move || to.respond(&build()))
    }

    /// Wraps `respond`, which builds a response from results, so that the response is framed as the
    /// reply to this request.
    pub fn respond_later<A, R: Message>(
        &self,
        respond: impl FnOnce(A) -> R + 'static,
    ) -> Respond<A> {
        let to = self.response_target();
        Box::new(move |_, responses| to.respond(&respond(responses)))
    }

    /// Sends requests to partitions, and replies with the response that `respond` builds from their
    /// results.
    pub fn call_partitions<Q: PartitionOperation, R: Message>(
        &self,
        subrequests: PartitionOperationList<Q>,
        respond: impl FnOnce(Results<Q>) -> R + 'static,
    ) -> HandlerOutcome {
        if subrequests.untyped.len() > PARTITIONS_MAX {
            return HandlerOutcome::too_many_partitions(self.api);
        }
        self.call_partitions_unlimited(subrequests, respond)
    }

    /// Like [`Request::call_partitions`], for a request that may concern all partitions.
    pub fn call_partitions_unlimited<Q: PartitionOperation, R: Message>(
        &self,
        subrequests: PartitionOperationList<Q>,
        respond: impl FnOnce(Results<Q>) -> R + 'static,
    ) -> HandlerOutcome {
        let respond = self.respond_later(|responses: PartitionResponses| {
            respond(responses.into_iter().map(|response| response.map(Q::response)).collect())
        });
        HandlerOutcome::CallPartitions(PartitionCall { subrequests: subrequests.untyped, respond })
    }
}
