//! DescribeProducers · key 61 · v0.
//!
//! Lists a partition's idempotent producers (rule 43 of `wire/PROTOCOL.md`). Each shard reports a
//! bounded number per request (`node/requests/partition_calls.rs`); further partitions get
//! UNKNOWN_SERVER_ERROR and must be queried separately.

use ringlog_metadata::access::AclOperation::Read;
use ringlog_metadata::access::Resource;
use ringlog_metadata::names::check_topic_name;
use ringlog_wire::api::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, PartitionResponse, ProducerState,
    TopicResponse,
};
use ringlog_wire::error::ErrorCode;

use super::{AuthorizedView, HandlerOutcome, Request};
use crate::partitions::{ListProducers, PartitionOperationList, Results};

/// Answers a DescribeProducers request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: DescribeProducersRequest,
) -> HandlerOutcome {
    let mut subrequests = PartitionOperationList::new();
    for topic in &body.topics {
        let metadata = match check_topic_name(&topic.name) {
            Ok(()) => view.open(Read, Resource::topic(&topic.name)),
            Err(_) => Err(ErrorCode::InvalidTopicException),
        };
        for index in &topic.partition_indexes {
            let placed = metadata.and_then(|it| it.placed(&topic.name, *index));
            subrequests.push(placed, ListProducers);
        }
    }
    request.call_partitions(subrequests, move |responses| response(&body, responses))
}

fn response(
    request: &DescribeProducersRequest,
    responses: Results<ListProducers>,
) -> DescribeProducersResponse {
    let mut responses = responses.into_iter();
    let topics = request.topics.iter().map(|topic| TopicResponse {
        name: topic.name.clone(),
        partitions: topic
            .partition_indexes
            .iter()
            .zip(responses.by_ref())
            .map(|(index, outcome)| producers(*index, outcome))
            .collect(),
    });
    DescribeProducersResponse { throttle_time_ms: 0, topics: topics.collect() }
}

fn producers(
    partition_index: i32,
    response: Result<Vec<ProducerState>, ErrorCode>,
) -> PartitionResponse {
    let none = PartitionResponse { partition_index, ..PartitionResponse::default() };
    match response {
        Ok(found) => PartitionResponse { active_producers: found, ..none },
        Err(error_code) => PartitionResponse { error_code, ..none },
    }
}
