//! DescribeShareGroupOffsets · key 90 · v0–1 (KIP-932).  v1: the lag (KIP-1226).
//!
//! The start offsets come from the share coordinators, and the ends of the logs from the
//! partitions' leaders. Only a request for all topics needs the group's coordinator. As in Kafka, a
//! partition whose state is missing or cannot be read has the start offset -1 and no error.

use std::collections::HashSet;
use std::sync::Arc;

use ringlog_coordinators::share::state::{NO_START_OFFSET, StateError};
use ringlog_metadata::TopicPartition;
use ringlog_metadata::access::AclOperation::Describe;
use ringlog_metadata::access::Resource;
use ringlog_metadata::internal_topics::CoordinatorKind;
use ringlog_wire::api::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup as AskedGroup,
    DescribeShareGroupOffsetsResponse, DescribeShareGroupOffsetsResponseGroup as Group,
    DescribeShareGroupOffsetsResponsePartition as Partition,
    DescribeShareGroupOffsetsResponseTopic as Topic,
};
use ringlog_wire::{ErrorCode, Uuid};

use super::{AuthorizedView, HandlerOutcome, PARTITIONS_MAX, Request};
use crate::outcome::Respond;
use crate::share_group_offsets::explained;

/// The partitions of one group whose offsets are to be read.
pub enum RequestedShareOffsets {
    /// All that have a state, according to the group coordinator of this partition.
    All(TopicPartition),
    /// These partitions, each once and in order.
    These(Vec<TopicPartition>),
}

/// How far a share group has come in one partition.
#[derive(Clone, Copy, Debug)]
pub struct ShareOffset {
    /// The partition.
    pub partition: TopicPartition,
    /// The start offset, or [`NO_START_OFFSET`].
    pub start_offset: i64,
    /// The leader epoch in the state.
    pub leader_epoch: i32,
    /// The number of records that are not done yet, or -1 if the state does not tell. An error
    /// means that the end of the log is unknown.
    pub lag: Result<i64, ErrorCode>,
}

/// The offsets of each group, in the order of the groups.
pub type ShareOffsets = Vec<Result<Vec<ShareOffset>, ErrorCode>>;

/// The groups whose offsets are to be read, with the function that builds the client's reply.
pub struct ShareOffsetsCall {
    /// Each group's id, with its partitions or the error that it gets.
    pub groups: Vec<(Arc<str>, Result<RequestedShareOffsets, ErrorCode>)>,
    /// Makes the reply.
    pub respond: Respond<ShareOffsets>,
}

/// Answers a DescribeShareGroupOffsets request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    mut body: DescribeShareGroupOffsetsRequest,
) -> HandlerOutcome {
    let topics = body.groups.iter().flat_map(|group| group.topics.iter().flatten());
    if topics.map(|it| it.partitions.len().max(1)).sum::<usize>() > PARTITIONS_MAX {
        return HandlerOutcome::too_many_partitions(request.api);
    }
    // A group that is named twice is answered once, as in the other APIs that describe groups.
    let mut seen = HashSet::new();
    body.groups.retain(|it| seen.insert(it.group_id.clone()));

    let mut groups = Vec::new();
    let mut responses = Vec::new();
    for asked in body.groups {
        let mut response = Group { group_id: asked.group_id.clone(), ..Group::default() };
        groups.push((asked.group_id.as_str().into(), wanted(view, asked, &mut response.topics)));
        responses.push(response);
    }
    let respond = request.respond_in(view, move |view, offsets: ShareOffsets| {
        let groups = responses.into_iter().zip(offsets).map(|(it, read)| completed(view, it, read));
        DescribeShareGroupOffsetsResponse { throttle_time_ms: 0, groups: groups.collect() }
    });
    HandlerOutcome::ReadShareOffsets(ShareOffsetsCall { groups, respond })
}

/// What is to be read for a group. Unknown topics and then forbidden ones are added to `answered`.
fn wanted(
    view: &AuthorizedView<'_>,
    asked: AskedGroup,
    answered: &mut Vec<Topic>,
) -> Result<RequestedShareOffsets, ErrorCode> {
    if !view.has_share_groups() {
        return Err(ErrorCode::UnsupportedVersion);
    }
    let Some(topics) = asked.topics else {
        return view
            .coordinator_of(Describe, CoordinatorKind::Groups, &asked.group_id)
            .map(RequestedShareOffsets::All);
    };
    view.guard.check(Describe, Resource::group(&asked.group_id))?;
    let mut partitions = Vec::new();
    let mut forbidden = Vec::new();
    for topic in topics {
        let indexes = topic.partitions.into_iter();
        let (list, error) = match view.topic(&topic.topic_name) {
            Ok(Some((_, known))) => {
                partitions.extend(indexes.map(|index| TopicPartition { topic: known.id, index }));
                continue;
            }
            Ok(None) => (&mut *answered, ErrorCode::None),
            Err(code) => (&mut forbidden, code),
        };
        let partitions =
            indexes.map(|it| Partition { start_offset: NO_START_OFFSET, ..failed(it, error) });
        let topic_name = topic.topic_name;
        let partitions = partitions.collect();
        list.push(Topic { topic_name, topic_id: Uuid::ZERO, partitions });
    }
    answered.append(&mut forbidden);
    partitions.sort_unstable();
    partitions.dedup();
    Ok(RequestedShareOffsets::These(partitions))
}

fn failed(partition_index: i32, code: ErrorCode) -> Partition {
    let StateError { code: error_code, message: error_message } = explained(code);
    Partition { partition_index, error_code, error_message, ..Partition::default() }
}

/// Puts the offsets that were read in front of the topics that `group` already has.
fn completed(
    view: &AuthorizedView<'_>,
    mut group: Group,
    read: Result<Vec<ShareOffset>, ErrorCode>,
) -> Group {
    let allowed =
        read.and_then(|it| Ok((view.open(Describe, Resource::group(&group.group_id))?, it)));
    let (metadata, offsets) = match allowed {
        Ok(allowed) => allowed,
        Err(error_code) => return Group { error_code, topics: Vec::new(), ..group },
    };
    let described = |it: &ShareOffset| match it.lag {
        Ok(lag) => Partition {
            partition_index: it.partition.index,
            start_offset: it.start_offset,
            leader_epoch: it.leader_epoch,
            lag,
            ..Partition::default()
        },
        Err(code) => failed(it.partition.index, code),
    };
    let topics =
        offsets.chunk_by(|a, b| a.partition.topic == b.partition.topic).filter_map(|offsets| {
            let topic = metadata.image.topic(offsets[0].partition.topic)?;
            view.may_describe(&topic.name).then(|| Topic {
                topic_name: topic.name.to_string(),
                topic_id: topic.id,
                partitions: offsets.iter().map(described).collect(),
            })
        });
    group.topics.splice(..0, topics);
    group
}
