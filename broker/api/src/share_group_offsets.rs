//! AlterShareGroupOffsets · key 91 · v0, and DeleteShareGroupOffsets · key 92 · v0 (KIP-932)
//!
//! Both need a group without members. This module resolves the topics' names and checks the rights.
//! The group coordinator then has the share coordinator change the state of each partition.

use std::collections::BTreeMap;

use ringlog_coordinators::group::share::StateResults;
use ringlog_coordinators::group::{GroupError, share};
use ringlog_coordinators::share::state::{NO_START_OFFSET, StateError};
use ringlog_metadata::TopicPartition;
use ringlog_metadata::access::AclOperation::{Delete, Read};
use ringlog_metadata::access::{AclOperation, Resource};
use ringlog_wire::api::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsResponse, AlterShareGroupOffsetsResponsePartition,
    AlterShareGroupOffsetsResponseTopic,
};
use ringlog_wire::api::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse,
    DeleteShareGroupOffsetsResponseTopic,
};
use ringlog_wire::{ErrorCode, Uuid};

use super::{AuthorizedView, ELEMENTS_MAX, HandlerOutcome, PARTITIONS_MAX, Request};
use crate::coordinators::each_once;
use crate::guard::message_of;

/// An error with the message that Kafka gives it in the responses about a share group's offsets.
pub(crate) fn explained(code: ErrorCode) -> StateError {
    let message = match code {
        ErrorCode::TopicAuthorizationFailed | ErrorCode::GroupAuthorizationFailed => {
            Some(message_of(code))
        }
        ErrorCode::UnknownTopicOrPartition => {
            Some("This server does not host this topic-partition.")
        }
        ErrorCode::InvalidGroupId => Some("The group id is invalid."),
        _ => None,
    };
    StateError { code, message: message.map(str::to_owned) }
}

fn code_and_message(result: Result<(), StateError>) -> (ErrorCode, Option<String>) {
    result.map_or_else(|error| (error.code, error.message), |()| (ErrorCode::None, None))
}

fn check_group(
    view: &AuthorizedView<'_>,
    operation: AclOperation,
    id: &str,
) -> Result<(), StateError> {
    if !view.has_share_groups() {
        return Err(explained(ErrorCode::UnsupportedVersion));
    }
    view.guard.check(operation, Resource::group(id)).map_err(explained)?;
    if id.is_empty() { Err(explained(ErrorCode::InvalidGroupId)) } else { Ok(()) }
}

/// The id and the partition count of a topic that the client may read.
fn readable(view: &AuthorizedView<'_>, name: &str) -> Result<(Uuid, i32), ErrorCode> {
    let metadata = view.open(Read, Resource::topic(name))?;
    let topic = metadata.image.topic_named(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    Ok((topic.id, topic.partitions.len() as i32))
}

fn results_of(
    response: Result<Result<StateResults, GroupError>, ErrorCode>,
) -> Result<StateResults, StateError> {
    let results = response.map_err(explained)?;
    results.map_err(|error| StateError { code: error.code, message: Some(error.message) })
}

/// Answers an AlterShareGroupOffsets request.
pub fn alter(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: AlterShareGroupOffsetsRequest,
) -> HandlerOutcome {
    let AlterShareGroupOffsetsRequest { group_id, topics } = body;
    if topics.iter().map(|it| it.partitions.len().max(1)).sum::<usize>() > PARTITIONS_MAX {
        return HandlerOutcome::too_many_partitions(request.api);
    }
    let refused = |StateError { code, message }| AlterShareGroupOffsetsResponse {
        error_code: code,
        error_message: message,
        ..Default::default()
    };
    if let Err(error) = check_group(view, Read, &group_id) {
        return HandlerOutcome::Respond(request.response_target().respond(&refused(error)));
    }
    // A slow agent must not undo what consumers have acknowledged after a promotion.
    if request.client_id == Some(ringlog_wire::mirror::CLIENT_ID)
        && !topics.iter().all(|topic| view.is_copying(&topic.topic_name))
    {
        let error = StateError { code: ErrorCode::CoordinatorNotAvailable, message: None };
        return HandlerOutcome::Respond(request.response_target().respond(&refused(error)));
    }
    let mut offsets = BTreeMap::new();
    let mut responses = Vec::new();
    for topic in topics {
        let known = readable(view, &topic.topic_name);
        let partitions = topic.partitions.iter().map(|asked| {
            let result = check_offset(known, asked).map(|partition| {
                offsets.insert(partition, asked.start_offset);
            });
            let (error_code, error_message) = code_and_message(result);
            let partition_index = asked.partition_index;
            AlterShareGroupOffsetsResponsePartition { partition_index, error_code, error_message }
        });
        let topic_id = known.map_or(Uuid::ZERO, |it| it.0);
        let partitions = partitions.collect();
        let topic_name = topic.topic_name;
        responses.push(AlterShareGroupOffsetsResponseTopic { topic_name, topic_id, partitions });
    }
    // As in Kafka, the topics that the coordinator does not see come first.
    responses.sort_by_key(|it| !it.topic_id.is_zero());
    let id = group_id.clone();
    let subrequest = share::AlterOffsets { group_id, offsets };
    request.call_coordinator(view, Read, &id, subrequest, move |response| {
        let results = match results_of(response) {
            Ok(results) => results,
            Err(error) => {
                // As in Kafka, the group's error does not hide a forbidden or unknown topic.
                responses.retain(|it| it.topic_id.is_zero());
                return AlterShareGroupOffsetsResponse { responses, ..refused(error) };
            }
        };
        for topic in &mut responses {
            for partition in topic.partitions.iter_mut().filter(|it| it.error_code.is_none()) {
                let topic_partition =
                    TopicPartition { topic: topic.topic_id, index: partition.partition_index };
                if let Some(result) = results.get(&topic_partition) {
                    (partition.error_code, partition.error_message) =
                        code_and_message(result.clone());
                }
            }
        }
        AlterShareGroupOffsetsResponse { responses, ..Default::default() }
    })
}

fn check_offset(
    topic: Result<(Uuid, i32), ErrorCode>,
    asked: &AlterShareGroupOffsetsRequestPartition,
) -> Result<TopicPartition, StateError> {
    let (id, count) = topic.map_err(explained)?;
    if !(0..count).contains(&asked.partition_index) {
        return Err(explained(ErrorCode::UnknownTopicOrPartition));
    }
    if asked.start_offset < NO_START_OFFSET {
        let message = Some("The start offset must be -1 or more.".to_owned());
        return Err(StateError { code: ErrorCode::InvalidRequest, message });
    }
    Ok(TopicPartition { topic: id, index: asked.partition_index })
}

/// Answers a DeleteShareGroupOffsets request.
pub fn delete(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: DeleteShareGroupOffsetsRequest,
) -> HandlerOutcome {
    let DeleteShareGroupOffsetsRequest { group_id, topics } = body;
    if topics.len() > ELEMENTS_MAX {
        return HandlerOutcome::too_many_elements(request.api);
    }
    let refused = |StateError { code, message }| DeleteShareGroupOffsetsResponse {
        error_code: code,
        error_message: message,
        ..Default::default()
    };
    if let Err(error) = check_group(view, Delete, &group_id) {
        return HandlerOutcome::Respond(request.response_target().respond(&refused(error)));
    }
    let names = each_once(topics.into_iter().map(|it| it.topic_name).collect());
    let ids: Vec<_> = names.iter().map(|name| readable(view, name).map(|it| it.0)).collect();
    let id = group_id.clone();
    let topics = ids.iter().flatten().copied().collect();
    let subrequest = share::DeleteOffsets { group_id, topics };
    request.call_coordinator(view, Delete, &id, subrequest, move |response| {
        let topics = names.into_iter().zip(ids);
        let results = match results_of(response) {
            Ok(results) => results,
            Err(error) => {
                // The group's error does not hide a forbidden topic.
                let responses = topics
                    .filter(|(_, id)| *id == Err(ErrorCode::TopicAuthorizationFailed))
                    .map(|(name, id)| deleted(name, id, &StateResults::new()))
                    .collect();
                return DeleteShareGroupOffsetsResponse { responses, ..refused(error) };
            }
        };
        let mut responses: Vec<_> = topics.map(|(name, id)| deleted(name, id, &results)).collect();
        // This is Kafka's order.
        responses.sort_by_key(|it| {
            (it.error_code != ErrorCode::TopicAuthorizationFailed, !it.error_code.is_none())
        });
        DeleteShareGroupOffsetsResponse { responses, ..Default::default() }
    })
}

/// The result of deleting a topic's states, which is the first error of any partition.
fn deleted(
    topic_name: String,
    id: Result<Uuid, ErrorCode>,
    results: &StateResults,
) -> DeleteShareGroupOffsetsResponseTopic {
    let results_for = |topic| {
        let partition = |index| TopicPartition { topic, index };
        results.range(partition(0)..=partition(i32::MAX)).map(|(_, result)| result)
    };
    let (topic_id, result) = match id {
        Ok(id) if results_for(id).next().is_some() => {
            (id, results_for(id).try_for_each(Clone::clone))
        }
        Ok(_) => {
            let message = Some("There is no offset information to delete.".to_owned());
            (Uuid::ZERO, Err(StateError { code: ErrorCode::UnknownTopicOrPartition, message }))
        }
        Err(code) => (Uuid::ZERO, Err(explained(code))),
    };
    let (error_code, error_message) = code_and_message(result);
    DeleteShareGroupOffsetsResponseTopic { topic_name, topic_id, error_code, error_message }
}
