//! OffsetFetch · key 9 · v1–10.  v2: null = all topics; the group's error.  v5: leader epochs.
//! v6: flexible.  v7: only stable offsets (KIP-447).  v8: many groups at once.  v9: member epochs
//! (KIP-848).  v10: topic ids.
//!
//! Offsets that are not known are -1 without an error (rule 73 of `wire/PROTOCOL.md`).

use ringlog_coordinators::group;
use ringlog_metadata::access::AclOperation::Describe;
use ringlog_metadata::access::Resource;
use ringlog_wire::api::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics, OffsetFetchResponse,
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use ringlog_wire::error::ErrorCode;

use super::{AuthorizedView, HandlerOutcome, PARTITIONS_MAX, Request};
use crate::coordinators::TypedResponses;
use crate::outcome::CoordinatorCallWeight;

/// Answers an OffsetFetch request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: OffsetFetchRequest,
) -> HandlerOutcome {
    let version = request.version;
    let require_stable = body.require_stable;
    let mut groups = match version {
        ..8 => vec![only_group(body)],
        _ => body.groups,
    };
    let topics = groups.iter().flat_map(|group| group.topics.iter().flatten());
    if topics.map(|topic| topic.partition_indexes.len()).sum::<usize>() > PARTITIONS_MAX {
        return HandlerOutcome::too_many_partitions(request.api);
    }
    let unheard: Vec<_> =
        groups.iter().map(|group| RequestedOffsets::of(version, require_stable, group)).collect();
    let forbidden: Vec<_> = groups.iter_mut().map(|it| take_forbidden(view, version, it)).collect();
    let subrequests = groups.into_iter().map(|group| {
        let id = group.group_id.clone();
        (id, group::FetchCommittedOffsets { version, require_stable, group })
    });
    let respond = move |view: &AuthorizedView<'_>,
                        responses: TypedResponses<group::FetchCommittedOffsets>| {
        let groups = unheard.into_iter().zip(responses).map(|(group, outcome)| match outcome {
            // Version 1 has no group-level error code, so each partition gets the error.
            Ok(told) if version == 1 => match told.error_code {
                ErrorCode::None => told,
                code => group.refused(version, code),
            },
            Ok(told) => told,
            Err(code) => group.refused(version, code),
        });
        let groups = groups.zip(forbidden).map(|(it, forbidden)| merge(view, it, forbidden));
        response(version, groups.collect())
    };
    request.call_coordinators(
        view,
        Describe,
        subrequests,
        CoordinatorCallWeight::LargeResponses,
        respond,
    )
}

/// Takes the topics that the client may not describe out of a group's request, and returns their
/// results. Returns `None` if the request is for all topics.
fn take_forbidden(
    view: &AuthorizedView<'_>,
    version: i16,
    group: &mut OffsetFetchRequestGroup,
) -> Option<Vec<OffsetFetchResponseTopics>> {
    let topics = group.topics.as_mut()?;
    if !view.guard.allows(Describe, Resource::group(&group.group_id)) {
        return Some(Vec::new());
    }
    let refused = view.take_refused(Describe, topics, |it| match version {
        ..10 => Ok(&it.name),
        _ => Err(it.topic_id),
    });
    Some(refused.into_iter().map(|(topic, code)| refused_topic(topic, code)).collect())
}

/// Adds the `forbidden` topics to a group's result. A result for all topics is filtered instead.
fn merge(
    view: &AuthorizedView<'_>,
    mut group: OffsetFetchResponseGroup,
    forbidden: Option<Vec<OffsetFetchResponseTopics>>,
) -> OffsetFetchResponseGroup {
    match forbidden {
        Some(topics) if group.error_code.is_none() => group.topics.extend(topics),
        Some(_) => {}
        None => group.topics.retain(|it| {
            if it.name.is_empty() {
                view.may_describe_id(it.topic_id)
            } else {
                view.may_describe(&it.name)
            }
        }),
    }
    group
}

fn refused_topic(topic: OffsetFetchRequestTopics, code: ErrorCode) -> OffsetFetchResponseTopics {
    let partition = |partition_index| OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: -1,
        error_code: code,
        ..OffsetFetchResponsePartitions::default()
    };
    let partitions = topic.partition_indexes.into_iter().map(partition).collect();
    OffsetFetchResponseTopics { name: topic.name, topic_id: topic.topic_id, partitions }
}

/// Up to version 7 a request has one group, in fields of its own.
fn only_group(request: OffsetFetchRequest) -> OffsetFetchRequestGroup {
    let topics = request.topics.map(|topics| {
        let topics = topics.into_iter().map(|topic| OffsetFetchRequestTopics {
            name: topic.name,
            partition_indexes: topic.partition_indexes,
            ..OffsetFetchRequestTopics::default()
        });
        topics.collect()
    });
    OffsetFetchRequestGroup { group_id: request.group_id, topics, ..Default::default() }
}

/// The parts of a group's request that a refusal repeats.
struct RequestedOffsets {
    group_id: String,
    /// Empty if no refusal of this request names its partitions.
    topics: Vec<OffsetFetchRequestTopics>,
}

impl RequestedOffsets {
    fn of(version: i16, require_stable: bool, group: &OffsetFetchRequestGroup) -> RequestedOffsets {
        let topics = if version == 1 || require_stable { group.topics.clone() } else { None };
        RequestedOffsets { group_id: group.group_id.clone(), topics: topics.unwrap_or_default() }
    }

    /// The result for a group whose coordinator could not answer.
    fn refused(self, version: i16, error_code: ErrorCode) -> OffsetFetchResponseGroup {
        let partition_code = match error_code {
            _ if version == 1 => Some(error_code),
            // librdkafka asks again only for an unstable partition. With the group's error alone,
            // its consumer would stay stopped until the next rebalance.
            ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::NotCoordinator => Some(ErrorCode::UnstableOffsetCommit),
            _ => None,
        };
        let topics =
            self.topics.into_iter().filter_map(|it| Some(refused_topic(it, partition_code?)));
        OffsetFetchResponseGroup { group_id: self.group_id, topics: topics.collect(), error_code }
    }
}

fn response(version: i16, mut groups: Vec<OffsetFetchResponseGroup>) -> OffsetFetchResponse {
    if version >= 8 {
        return OffsetFetchResponse { groups, ..OffsetFetchResponse::default() };
    }
    let group = groups.pop().unwrap_or_default();
    let topics = group.topics.into_iter().map(|topic| OffsetFetchResponseTopic {
        name: topic.name,
        partitions: topic
            .partitions
            .into_iter()
            .map(|partition| OffsetFetchResponsePartition {
                partition_index: partition.partition_index,
                committed_offset: partition.committed_offset,
                committed_leader_epoch: partition.committed_leader_epoch,
                metadata: partition.metadata,
                // Version 1 has no code for the group.
                error_code: match (version, partition.error_code) {
                    (1, ErrorCode::None) => group.error_code,
                    (_, code) => code,
                },
            })
            .collect(),
    });
    OffsetFetchResponse {
        topics: topics.collect(),
        error_code: group.error_code,
        ..OffsetFetchResponse::default()
    }
}
