//! DeleteRecords · key 21 · v0–2.  v2: flexible.
//!
//! The log start offset moves at once (rule 64 of `wire/PROTOCOL.md`), and is returned when it is
//! in `log-start-offset-checkpoint`, so that no crash undoes it. If that file cannot be written the
//! answer is KAFKA_STORAGE_ERROR, though the deletion goes on. Segments entirely below the offset
//! are deleted right away; Kafka waits for its next retention check. In a cluster the answer also
//! waits, up to the timeout, until all live followers have deleted.

use ringlog_metadata::access::AclOperation::Delete;
use ringlog_metadata::access::Resource;
use ringlog_metadata::names::is_internal;
use ringlog_wire::api::delete_records::{
    DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsResponse,
    DeleteRecordsTopicResult,
};
use ringlog_wire::error::ErrorCode;

use super::{AuthorizedView, HandlerOutcome, Request};
use crate::partitions::{DeleteRecords, PartitionOperationList, Results};

/// Deletes the oldest records of partitions.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: DeleteRecordsRequest,
) -> HandlerOutcome {
    let mut subrequests = PartitionOperationList::new();
    for topic in &body.topics {
        let metadata = view.open(Delete, Resource::topic(&topic.name));
        for partition in &topic.partitions {
            let subrequest =
                DeleteRecords { before: partition.offset, timeout_ms: body.timeout_ms };
            let placed = metadata.and_then(|it| it.placed(&topic.name, partition.partition_index));
            let placed = match placed {
                Ok(_) if is_internal(&topic.name) => Err(ErrorCode::InvalidTopicException),
                placed => placed,
            };
            subrequests.push(placed, subrequest);
        }
    }
    request.call_partitions(subrequests, move |responses| response(&body, responses))
}

fn response(
    request: &DeleteRecordsRequest,
    responses: Results<DeleteRecords>,
) -> DeleteRecordsResponse {
    let mut responses = responses.into_iter();
    let topics = request.topics.iter().map(|topic| DeleteRecordsTopicResult {
        name: topic.name.clone(),
        partitions: topic
            .partitions
            .iter()
            .zip(responses.by_ref())
            .map(|(asked, outcome)| low_watermark(asked.partition_index, outcome))
            .collect(),
    });
    DeleteRecordsResponse { throttle_time_ms: 0, topics: topics.collect() }
}

fn low_watermark(
    partition_index: i32,
    response: Result<i64, ErrorCode>,
) -> DeleteRecordsPartitionResult {
    let (low_watermark, error_code) = match response {
        Ok(low) => (low, ErrorCode::None),
        Err(code) => (-1, code),
    };
    DeleteRecordsPartitionResult { partition_index, low_watermark, error_code }
}
