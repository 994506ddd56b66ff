//! The share coordinator's APIs (KIP-932), which only brokers use:
//!
//! - InitializeShareGroupState · key 83 · v0
//! - ReadShareGroupState · key 84 · v0
//! - WriteShareGroupState · key 85 · v0–1.  v1: the count of completed deliveries (KIP-1226).
//! - DeleteShareGroupState · key 86 · v0
//! - ReadShareGroupStateSummary · key 87 · v0–1.  v1: the same count.
//!
//! Each request names one group and some of its partitions, and each partition has its own
//! coordinator. [`ShareStateApi`] converts the messages in both directions, because this broker
//! also sends them.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;

use ringlog_coordinators::share::state::{
    ShareKey, StateError, StateRequest, StateResult, StoredState, converted,
};
use ringlog_coordinators::{CoordinatorRequest, CoordinatorResponse};
use ringlog_metadata::internal_topics::CoordinatorKind;
use ringlog_wire::api::{
    Api, delete_share_group_state as delete, initialize_share_group_state as initialize,
    read_share_group_state as read, read_share_group_state_summary as summary,
    write_share_group_state as write,
};
use ringlog_wire::message::Message;
use ringlog_wire::{ErrorCode, Uuid};

use super::{HandlerOutcome, MetadataCache, PARTITIONS_MAX, Request, denied};
use crate::guard::message_of;
use crate::outcome::{CoordinatorCall, CoordinatorCallWeight, CoordinatorResponses};

/// The most bytes of group ids in the keys of one request. The id is hashed and written once for
/// each partition.
const KEY_BYTES_MAX: usize = 32 << 20;

/// A topic id, a partition index, and the request or result for that partition.
pub type Entry<T> = (Uuid, i32, T);

/// One of the five APIs.
pub trait ShareStateApi {
    /// Its key and versions.
    const API: &'static Api;
    /// Its request.
    type Request: Message + Debug;
    /// Its response.
    type Response: Message + Debug;

    /// Builds the request. All entries must be requests of this API.
    fn of(group: &str, entries: Vec<Entry<StateRequest>>) -> Self::Request;
    /// The group and the entries. As in Kafka, a request without a group id has no entries.
    fn entries(request: Self::Request) -> (String, Vec<Entry<StateRequest>>);
    /// Builds the response.
    fn response(results: impl Iterator<Item = Entry<StateResult>>) -> Self::Response;
    /// The results in a response.
    fn results(response: Self::Response) -> Vec<Entry<StateResult>>;
}

/// Appends a default element and returns it.
fn pushed<T: Default>(list: &mut Vec<T>) -> &mut T {
    list.push(T::default());
    list.last_mut().expect("it was just pushed")
}

/// Appends an entry for a partition to a message's list of topics, and returns the entry.
macro_rules! push_partition {
    ($topics:expr, $topic:expr, $index:expr) => {{
        if $topics.last().is_none_or(|it| it.topic_id != $topic) {
            let topic = pushed(&mut $topics);
            topic.topic_id = $topic;
            // The first push would make room for four partitions, and many topics have only one.
            topic.partitions.reserve_exact(1);
        }
        let partition = pushed(&mut $topics.last_mut().expect("there is one").partitions);
        partition.partition = $index;
        partition
    }};
}

/// Implements [`ShareStateApi`]. The five APIs differ only in the fields of a partition, which the
/// four clauses write and read.
macro_rules! state_api {
    (
        $name:ident in $module:ident: $request:ident, $response:ident;
        put request $asked:pat => |$out:pat_param| $put:expr;
        get request |$input:pat_param| $get:expr;
        put result $state:pat => |$told:pat_param| $tell:expr;
        get result |$heard:pat_param| $hear:expr;
    ) => {
        #[doc = concat!("The API of `", stringify!($request), "`.")]
        pub struct $name;

        impl ShareStateApi for $name {
            const API: &'static Api = &$module::API;
            type Request = $module::$request;
            type Response = $module::$response;

            fn of(group: &str, entries: Vec<Entry<StateRequest>>) -> Self::Request {
                let mut request = $module::$request { group_id: group.into(), topics: Vec::new() };
                for (topic, index, entry) in entries {
                    let $asked = entry else { unreachable!("{entry:?} belongs to another API") };
                    let $out = push_partition!(request.topics, topic, index);
                    $put;
                }
                request
            }

            fn entries(request: Self::Request) -> (String, Vec<Entry<StateRequest>>) {
                // Kafka ignores a request with an empty topic, unless it initializes.
                let is_ignored = request.group_id.is_empty()
                    || (Self::API.key != initialize::API.key
                        && request.topics.iter().any(|it| it.partitions.is_empty()));
                let mut entries = Vec::new();
                for topic in request.topics.into_iter().filter(|_| !is_ignored) {
                    for partition in &topic.partitions {
                        let $input = partition;
                        entries.push((topic.topic_id, partition.partition, $get));
                    }
                }
                (request.group_id, entries)
            }

            fn response(results: impl Iterator<Item = Entry<StateResult>>) -> Self::Response {
                let mut response = $module::$response::default();
                for (topic, index, result) in results {
                    match (push_partition!(response.results, topic, index), result) {
                        ($told, Ok($state)) => $tell,
                        (partition, Err(StateError { code, message })) => {
                            (partition.error_code, partition.error_message) = (code, message);
                        }
                    }
                }
                response
            }

            fn results(response: Self::Response) -> Vec<Entry<StateResult>> {
                let mut results = Vec::new();
                for topic in response.results {
                    for partition in topic.partitions {
                        let $heard = &partition;
                        let result = match partition.error_code {
                            ErrorCode::None => Ok($hear),
                            code => Err(StateError { code, message: partition.error_message }),
                        };
                        results.push((topic.topic_id, partition.partition, result));
                    }
                }
                results
            }
        }
    };
}

state_api! {
    Initialize in initialize: InitializeShareGroupStateRequest, InitializeShareGroupStateResponse;
    put request StateRequest::Initialize { state_epoch, start_offset } =>
        |out| (out.state_epoch, out.start_offset) = (state_epoch, start_offset);
    get request |it| StateRequest::Initialize {
        state_epoch: it.state_epoch,
        start_offset: it.start_offset,
    };
    put result _ => |_| {};
    get result |_| StoredState::default();
}

state_api! {
    Read in read: ReadShareGroupStateRequest, ReadShareGroupStateResponse;
    put request StateRequest::Read { leader_epoch } => |out| out.leader_epoch = leader_epoch;
    get request |it| StateRequest::Read { leader_epoch: it.leader_epoch };
    put result state => |out| {
        (out.state_epoch, out.start_offset) = (state.state_epoch, state.start_offset);
        out.state_batches = converted(&state.batches);
    };
    get result |it| StoredState {
        state_epoch: it.state_epoch,
        leader_epoch: 0,
        start_offset: it.start_offset,
        delivery_complete_count: -1,
        batches: converted(&it.state_batches),
    };
}

state_api! {
    Write in write: WriteShareGroupStateRequest, WriteShareGroupStateResponse;
    put request StateRequest::Write(state) => |out| {
        (out.state_epoch, out.leader_epoch) = (state.state_epoch, state.leader_epoch);
        out.start_offset = state.start_offset;
        out.delivery_complete_count = state.delivery_complete_count;
        out.state_batches = converted(&state.batches);
    };
    get request |it| StateRequest::Write(StoredState {
        state_epoch: it.state_epoch,
        leader_epoch: it.leader_epoch,
        start_offset: it.start_offset,
        delivery_complete_count: it.delivery_complete_count,
        batches: converted(&it.state_batches),
    });
    put result _ => |_| {};
    get result |_| StoredState::default();
}

state_api! {
    Delete in delete: DeleteShareGroupStateRequest, DeleteShareGroupStateResponse;
    put request StateRequest::Delete => |_| {};
    get request |_| StateRequest::Delete;
    put result _ => |_| {};
    get result |_| StoredState::default();
}

state_api! {
    Summary in summary: ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse;
    put request StateRequest::Summary => |out| out.leader_epoch = -1;
    get request |_| StateRequest::Summary;
    put result state => |out| {
        (out.state_epoch, out.leader_epoch) = (state.state_epoch, state.leader_epoch);
        out.start_offset = state.start_offset;
        out.delivery_complete_count = state.delivery_complete_count;
    };
    get result |it| StoredState {
        state_epoch: it.state_epoch,
        leader_epoch: it.leader_epoch,
        start_offset: it.start_offset,
        delivery_complete_count: it.delivery_complete_count,
        batches: Vec::new(),
    };
}

fn parse<A: ShareStateApi>(
    request: &Request<'_>,
) -> Result<(String, Vec<Entry<StateRequest>>), HandlerOutcome> {
    let body = A::Request::read(request.version, request.body).map(A::entries);
    let (group, entries) = body.map_err(|error| HandlerOutcome::malformed(request.api, error))?;
    if entries.len() > PARTITIONS_MAX {
        return Err(HandlerOutcome::too_many_partitions(request.api));
    }
    if entries.len() * group.len() > KEY_BYTES_MAX {
        let name = request.api.name;
        return Err(HandlerOutcome::TooLarge(format!(
            "the keys in {name} exceed {KEY_BYTES_MAX} bytes"
        )));
    }
    Ok((group, entries))
}

fn has_repeats(partitions: &[(Uuid, i32)]) -> bool {
    BTreeSet::from_iter(partitions).len() < partitions.len()
}

/// Answers a request of API `A`.
pub fn handle<A: ShareStateApi>(metadata: &MetadataCache, request: &Request<'_>) -> HandlerOutcome {
    let (group, entries) = match parse::<A>(request) {
        Ok(parsed) => parsed,
        Err(outcome) => return outcome,
    };
    let named: Vec<_> = entries.iter().map(|(topic, index, _)| (*topic, *index)).collect();
    let weight = match entries.first() {
        Some((_, _, StateRequest::Read { .. })) => CoordinatorCallWeight::LargeResponses,
        // A write may have to visit its partition's whole state. The coordinators' memory bounds
        // that work only if no partition is named twice, which an Apache broker may do.
        Some((_, _, StateRequest::Write(_))) if has_repeats(&named) => {
            CoordinatorCallWeight::SlowCommit(2 * request.body.len())
        }
        Some((_, _, StateRequest::Write(_))) => {
            CoordinatorCallWeight::Commit(2 * request.body.len())
        }
        _ => CoordinatorCallWeight::Light,
    };
    let group: Arc<str> = group.into();
    let subrequest = |(topic, partition, asked)| {
        let key = ShareKey { group: Arc::clone(&group), topic, partition };
        let of = metadata
            .coordinator_of(CoordinatorKind::Shares, &key)
            .or(Err(ErrorCode::NotCoordinator));
        (of, CoordinatorRequest::Share(key, asked))
    };
    let subrequests = entries.into_iter().map(subrequest).collect();
    let respond = request.respond_later(move |responses: CoordinatorResponses| {
        let results = responses.into_iter().map(CoordinatorResponse::state_result);
        A::response(named.into_iter().zip(results).map(|((topic, index), it)| (topic, index, it)))
    });
    HandlerOutcome::CallCoordinators(CoordinatorCall {
        subrequests,
        requester: None,
        weight,
        respond,
    })
}

/// Answers a client that lacks the right on the cluster.
pub fn refuse<A: ShareStateApi>(request: &Request<'_>) -> HandlerOutcome {
    let error = StateError { code: denied::CODE, message: Some(message_of(denied::CODE).into()) };
    match parse::<A>(request) {
        Ok((_, entries)) => {
            let results = entries.into_iter().map(|it| (it.0, it.1, Err(error.clone())));
            HandlerOutcome::Respond(request.response_target().respond(&A::response(results)))
        }
        Err(outcome) => outcome,
    }
}
