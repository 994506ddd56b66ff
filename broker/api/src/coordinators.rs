//! Helpers shared by the APIs that a coordinator answers.

use std::collections::{HashMap, HashSet};
use std::marker::PhantomData;

use ringlog_coordinators::group::ClientInfo;
use ringlog_coordinators::{CoordinatorRequest, CoordinatorResponse, TypedRequest};
use ringlog_metadata::TopicPartition;
use ringlog_metadata::access::{AclOperation, Principal};
use ringlog_metadata::internal_topics::CoordinatorKind;
use ringlog_wire::error::ErrorCode;
use ringlog_wire::message::Message;

use super::{AuthorizedView, HandlerOutcome, Request};
use crate::outcome::{CoordinatorCall, CoordinatorCallWeight, CoordinatorResponses, Respond};

/// The most group ids or transactional ids in a request that is not cut into pieces.
pub const IDS_MAX: usize = 10_000;
/// How often one request may name an id whose answer can be large. Further mentions get
/// UNKNOWN_SERVER_ERROR, so that a small group cannot fill a large response.
const MENTIONS_MAX: usize = 10;
/// The estimated bytes of memory that an offset commit holds per byte of its request, until it is
/// answered. The request is kept twice (for the coordinator and for an error response), and a
/// decoded partition is larger than its wire form.
const OFFSETS_HELD: usize = 6;

/// Removes duplicate ids, keeping each first occurrence. Kafka answers duplicates twice, but
/// removing them here keeps a response from growing beyond the state that it describes.
pub(crate) fn each_once(mut ids: Vec<String>) -> Vec<String> {
    let mut seen = HashSet::with_capacity(ids.len());
    let mut is_first = Vec::from_iter(ids.iter().map(|id| seen.insert(id))).into_iter();
    ids.retain(|_| is_first.next().expect("each id has an entry"));
    ids
}

/// Gives every topic of a request the same error.
pub(crate) fn with_code<T>(topics: Vec<T>, code: ErrorCode) -> Vec<(T, ErrorCode)> {
    topics.into_iter().map(|topic| (topic, code)).collect()
}

/// The answers of all coordinators that can list their groups or transactions.
///
/// A partition that has moved away, or whose log has failed, is left out, so that it does not hide
/// the others.
///
/// # Errors
/// COORDINATOR_LOAD_IN_PROGRESS, after which the client asks again and gets a complete list.
pub(crate) fn available<T>(
    responses: impl IntoIterator<Item = Result<T, ErrorCode>>,
) -> Result<Vec<T>, ErrorCode> {
    let is_absent = |response: &Result<_, _>| {
        matches!(response, Err(ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable))
    };
    responses.into_iter().filter(|response| !is_absent(response)).collect()
}

/// Each coordinator's response to a request of type `Q`, or the error that kept it from answering,
/// in the order of the requests.
pub struct TypedResponses<Q> {
    responses: std::vec::IntoIter<Result<CoordinatorResponse, ErrorCode>>,
    request: PhantomData<Q>,
}

impl<Q> TypedResponses<Q> {
    fn new(responses: CoordinatorResponses) -> TypedResponses<Q> {
        TypedResponses { responses: responses.into_iter(), request: PhantomData }
    }
}

impl<Q: TypedRequest> Iterator for TypedResponses<Q> {
    type Item = Result<Q::Response, ErrorCode>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(self.responses.next()?.map(Q::response))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.responses.size_hint()
    }
}

/// Finds the coordinator's partition for each request. This is not generic, so that all handlers
/// share one copy of it.
fn addressed(
    view: &AuthorizedView<'_>,
    operation: AclOperation,
    kind: CoordinatorKind,
    weight: CoordinatorCallWeight,
    subrequests: &mut dyn Iterator<Item = (String, CoordinatorRequest)>,
) -> Vec<(Result<TopicPartition, ErrorCode>, CoordinatorRequest)> {
    let mut mentions = HashMap::<String, usize>::new();
    let mut partition = |id: String| {
        let topic_partition = view.coordinator_of(operation, kind, &id)?;
        if weight == CoordinatorCallWeight::LargeResponses {
            let count = mentions.entry(id).or_insert(0);
            *count += 1;
            if *count > MENTIONS_MAX {
                return Err(ErrorCode::UnknownServerError);
            }
        }
        Ok(topic_partition)
    };
    subrequests.map(|(id, subrequest)| (partition(id), subrequest)).collect()
}

impl Request<'_> {
    /// Sends a request to the coordinator of each id, and replies with the response that `respond`
    /// builds from the results. An id on which the client lacks `operation` gets that error.
    pub fn call_coordinators<Q: TypedRequest, R: Message>(
        &self,
        view: &AuthorizedView<'_>,
        operation: AclOperation,
        subrequests: impl Iterator<Item = (String, Q)>,
        weight: CoordinatorCallWeight,
        respond: impl FnOnce(&AuthorizedView<'_>, TypedResponses<Q>) -> R + 'static,
    ) -> HandlerOutcome {
        let mut untyped = subrequests.map(|(id, subrequest)| (id, subrequest.untyped()));
        let subrequests = addressed(view, operation, Q::KIND, weight, &mut untyped);
        let respond =
            self.respond_in(view, |view, responses| respond(view, TypedResponses::new(responses)));
        self.coordinator_call(subrequests, weight, respond)
    }

    /// Sends a request to every coordinator of its kind whose partition this broker leads.
    /// `respond` must leave out what the client may not describe.
    pub fn call_each_coordinator<Q: TypedRequest, R: Message>(
        &self,
        view: &AuthorizedView<'_>,
        subrequest: impl Fn() -> Q,
        respond: impl FnOnce(&AuthorizedView<'_>, TypedResponses<Q>) -> R + 'static,
    ) -> HandlerOutcome {
        let here = view.own_coordinators(Q::KIND).into_iter();
        let subrequests =
            here.map(|topic_partition| (Ok(topic_partition), subrequest().untyped())).collect();
        let respond =
            self.respond_in(view, |view, responses| respond(view, TypedResponses::new(responses)));
        let weight = CoordinatorCallWeight::Listing(self.body.len());
        self.coordinator_call(subrequests, weight, respond)
    }

    /// A call whose new state is charged to this request's principal.
    fn coordinator_call(
        &self,
        subrequests: Vec<(Result<TopicPartition, ErrorCode>, CoordinatorRequest)>,
        weight: CoordinatorCallWeight,
        respond: Respond<CoordinatorResponses>,
    ) -> HandlerOutcome {
        let is_known = *self.principal != Principal::ANONYMOUS;
        let requester = is_known.then(|| self.principal.to_string().into());
        let call = CoordinatorCall { subrequests, requester, weight, respond };
        HandlerOutcome::CallCoordinators(call)
    }

    /// Like [`Request::call_coordinators`], for one group id or transactional id.
    pub fn call_coordinator<Q: TypedRequest, R: Message>(
        &self,
        view: &AuthorizedView<'_>,
        operation: AclOperation,
        id: &str,
        subrequest: Q,
        respond: impl FnOnce(Result<Q::Response, ErrorCode>) -> R + 'static,
    ) -> HandlerOutcome {
        let topic_partition = view.coordinator_of(operation, Q::KIND, id);
        self.call_one(topic_partition, subrequest, CoordinatorCallWeight::Light, respond)
    }

    /// Like [`Request::call_coordinator`], for a commit: its memory is counted while it waits.
    pub fn commit_offsets<Q: TypedRequest, R: Message>(
        &self,
        view: &AuthorizedView<'_>,
        id: &str,
        subrequest: Q,
        respond: impl FnOnce(Result<Q::Response, ErrorCode>) -> R + 'static,
    ) -> HandlerOutcome {
        let topic_partition = view.coordinator_of(AclOperation::Read, Q::KIND, id);
        self.call_one(
            topic_partition,
            subrequest,
            CoordinatorCallWeight::Commit(OFFSETS_HELD * self.body.len()),
            respond,
        )
    }

    fn call_one<Q: TypedRequest, R: Message>(
        &self,
        topic_partition: Result<TopicPartition, ErrorCode>,
        subrequest: Q,
        weight: CoordinatorCallWeight,
        respond: impl FnOnce(Result<Q::Response, ErrorCode>) -> R + 'static,
    ) -> HandlerOutcome {
        let subrequests = vec![(topic_partition, subrequest.untyped())];
        let respond = self.respond_later(|mut responses: CoordinatorResponses| {
            respond(responses.remove(0).map(Q::response))
        });
        self.coordinator_call(subrequests, weight, respond)
    }

    /// Who sent the request, as groups remember it; the host is written as Java writes it.
    pub fn client(&self, view: &AuthorizedView<'_>) -> ClientInfo {
        let id = self.client_id.unwrap_or_default().into();
        let host = format!("/{}", self.peer);
        ClientInfo { id, host, rights: view.guard.kept() }
    }

    /// Like [`Request::respond_later`], for a response that depends on the client's rights.
    pub(crate) fn respond_in<A: 'static, R: Message>(
        &self,
        view: &AuthorizedView<'_>,
        respond: impl FnOnce(&AuthorizedView<'_>, A) -> R + 'static,
    ) -> Respond<A> {
        let to = self.response_target();
        Box::new(view.later(self, move |view, responses| to.respond(&respond(view, responses))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_named_often_is_asked_for_once() {
        let ids = |ids: &[&str]| ids.iter().map(|&id| id.to_owned()).collect::<Vec<_>>();
        assert_eq!(each_once(ids(&["b", "a", "b", "", "a", "b"])), ids(&["b", "a", ""]));
    }
}
