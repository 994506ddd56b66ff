//! DescribeTopicPartitions · key 75 · v0 (KIP-966, rule 66 of `wire/PROTOCOL.md`).
//!
//! Topics are sorted by name, without duplicates. A page holds a limited number of partitions and a
//! cursor to the next page; unknown topics do not count. Authorized operations are always included.
//!
//! Unlike in Kafka, an empty name is reported as an invalid topic. Kafka fails the whole request
//! with UNKNOWN_SERVER_ERROR.

use std::borrow::Cow;

use ringlog_config::ListenerId;
use ringlog_metadata::access::Resource;
use ringlog_metadata::{PartitionImage, TopicImage, names};
use ringlog_wire::api::describe_topic_partitions::{
    Cursor, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use ringlog_wire::error::ErrorCode;

use super::{AuthorizedView, HandlerOutcome, MetadataCache, Request};

/// The most partitions in one page of the response (Kafka's `max.request.partition.size.limit`).
const PARTITIONS_PER_PAGE_MAX: i32 = 2000;

/// Answers a DescribeTopicPartitions request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    mut body: DescribeTopicPartitionsRequest,
) -> HandlerOutcome {
    body.topics.sort_by(|a, b| a.name.cmp(&b.name));
    body.topics.dedup();
    let response =
        if is_cursor_sound(&body) { page(view, body, request.listener) } else { refused(body) };
    HandlerOutcome::Respond(request.response_target().respond(&response))
}

/// Whether the cursor, if any, names a requested topic and a non-negative partition.
fn is_cursor_sound(body: &DescribeTopicPartitionsRequest) -> bool {
    let Some(cursor) = &body.cursor else { return true };
    let asked = body.topics.is_empty() || body.topics.iter().any(|t| t.name == cursor.topic_name);
    cursor.partition_index >= 0 && asked
}

fn refused(body: DescribeTopicPartitionsRequest) -> DescribeTopicPartitionsResponse {
    let topic = |name| refused_topic(name, ErrorCode::InvalidRequest);
    DescribeTopicPartitionsResponse {
        topics: body.topics.into_iter().map(|asked| topic(asked.name)).collect(),
        ..DescribeTopicPartitionsResponse::default()
    }
}

/// The number of partitions per page: the client's limit, clamped to the allowed range.
fn page_size(wanted: i32) -> usize {
    wanted.clamp(1, PARTITIONS_PER_PAGE_MAX) as usize
}

/// The page that begins at the cursor. The request's topics must be sorted and distinct.
fn page(
    view: &AuthorizedView<'_>,
    body: DescribeTopicPartitionsRequest,
    listener: ListenerId,
) -> DescribeTopicPartitionsResponse {
    let begin = body.cursor.as_ref().map_or("", |cursor| cursor.topic_name.as_str());
    // When listing all topics, visit only those of this page.
    let all = body.topics.is_empty().then(|| view.topics_from(begin));
    let all = all.into_iter().flatten();
    let all = all.map(|(metadata, topic)| (Cow::Borrowed(&*topic.name), Some((metadata, topic))));
    let mut allowed = Vec::new();
    let mut forbidden = Vec::new();
    for name in body.topics.into_iter().map(|it| it.name).skip_while(|it| it.as_str() < begin) {
        match view.topic(&name) {
            Ok(found) => allowed.push((Cow::Owned(name), found)),
            Err(code) => forbidden.push((name, code)),
        }
    }
    let mut left = page_size(body.response_partition_limit);
    let mut response = DescribeTopicPartitionsResponse::default();
    for (name, found) in all.chain(allowed) {
        let at = |partition_index| Cursor { topic_name: name.to_string(), partition_index };
        if left == 0 {
            response.next_cursor = Some(at(0));
            break;
        }
        let operations = view.guard.operations(Resource::topic(&name));
        let Some((metadata, topic)) = found else {
            response.topics.push(unknown(name.into_owned(), operations));
            continue;
        };
        let cursor = body.cursor.as_ref().filter(|cursor| cursor.topic_name == name);
        let first = cursor.map_or(0, |cursor| cursor.partition_index);
        let mut partitions = topic.partitions.range(first..);
        let told = partitions.by_ref().take(left);
        let told: Vec<_> = told
            .map(|(index, partition)| describe(metadata, topic, *index, partition, listener))
            .collect();
        left -= told.len();
        response.topics.push(topic_of(topic, told, operations));
        if let Some((next, _)) = partitions.next() {
            response.next_cursor = Some(at(*next));
            break;
        }
    }
    let refusals = forbidden.into_iter().map(|(name, code)| refused_topic(name, code));
    response.topics.extend(refusals);
    response
}

fn refused_topic(name: String, error_code: ErrorCode) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic { error_code, name: Some(name), ..Default::default() }
}

fn unknown(name: String, operations: i32) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic {
        error_code: match names::check_topic_name(&name) {
            Ok(()) => ErrorCode::UnknownTopicOrPartition,
            Err(_) => ErrorCode::InvalidTopicException,
        },
        is_internal: names::is_internal(&name),
        name: Some(name),
        topic_authorized_operations: operations,
        ..DescribeTopicPartitionsResponseTopic::default()
    }
}

fn topic_of(
    topic: &TopicImage,
    partitions: Vec<DescribeTopicPartitionsResponsePartition>,
    operations: i32,
) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic {
        error_code: ErrorCode::None,
        name: Some(topic.name.to_string()),
        topic_id: topic.id,
        is_internal: names::is_internal(&topic.name),
        partitions,
        topic_authorized_operations: operations,
    }
}

fn describe(
    metadata: &MetadataCache,
    topic: &TopicImage,
    index: i32,
    partition: &PartitionImage,
    listener: ListenerId,
) -> DescribeTopicPartitionsResponsePartition {
    let (isr_nodes, offline_replicas) =
        metadata.isr_and_offline(topic.id, index, partition, listener);
    DescribeTopicPartitionsResponsePartition {
        error_code: ErrorCode::None,
        partition_index: index,
        leader_id: if metadata.lacks_listener(partition.leader, listener) {
            -1
        } else {
            partition.leader
        },
        leader_epoch: partition.leader_epoch,
        replica_nodes: partition.replicas.clone(),
        isr_nodes,
        eligible_leader_replicas: Some(partition.elr.clone()),
        last_known_elr: Some(partition.last_known_elr.clone()),
        offline_replicas,
    }
}

#[cfg(test)]
mod tests {
    use super::page_size;

    #[test]
    fn a_page_has_one_to_2000_partitions() {
        for (wanted, size) in
            [(i32::MIN, 1), (-1, 1), (0, 1), (1, 1), (2000, 2000), (2001, 2000), (i32::MAX, 2000)]
        {
            assert_eq!(page_size(wanted), size, "{wanted}");
        }
    }
}
