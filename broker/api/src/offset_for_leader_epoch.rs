//! OffsetForLeaderEpoch · key 23 · v2–4.  v3: replica id.  v4: flexible.
//!
//! Returns the end offset of the largest known epoch at or below the requested one; for the current
//! epoch that is the log end. If there is none, the result is (-1, -1) without an error (rule 52 of
//! `wire/PROTOCOL.md`). The current leader epoch is checked first (rule 51). The replica id is
//! ignored.

use ringlog_metadata::access::AclOperation::{ClusterAction, Describe};
use ringlog_metadata::access::Resource;
use ringlog_storage::epochs::EpochEnd;
use ringlog_wire::api::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    OffsetForLeaderTopicResult,
};
use ringlog_wire::error::ErrorCode;

use super::{AuthorizedView, HandlerOutcome, Request};
use crate::partitions::{FindEpochEnd, PartitionOperationList, Results};

/// Answers an OffsetForLeaderEpoch request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: OffsetForLeaderEpochRequest,
) -> HandlerOutcome {
    let mut subrequests = PartitionOperationList::new();
    let view = view.lifted_by(ClusterAction).unwrap_or(*view);
    for topic in &body.topics {
        let metadata = view.open(Describe, Resource::topic(&topic.topic));
        for partition in &topic.partitions {
            let subrequest = FindEpochEnd {
                current_epoch: partition.current_leader_epoch,
                epoch: partition.leader_epoch,
            };
            let placed = metadata.and_then(|it| it.placed(&topic.topic, partition.partition));
            subrequests.push(placed, subrequest);
        }
    }
    request.call_partitions(subrequests, move |responses| response(body, responses))
}

fn response(
    request: OffsetForLeaderEpochRequest,
    responses: Results<FindEpochEnd>,
) -> OffsetForLeaderEpochResponse {
    let mut responses = responses.into_iter();
    let topics = request.topics.into_iter().map(|topic| OffsetForLeaderTopicResult {
        topic: topic.topic,
        partitions: topic
            .partitions
            .iter()
            .zip(responses.by_ref())
            .map(|(asked, outcome)| epoch_end(asked.partition, outcome))
            .collect(),
    });
    OffsetForLeaderEpochResponse { throttle_time_ms: 0, topics: topics.collect() }
}

fn epoch_end(partition: i32, response: Result<Option<EpochEnd>, ErrorCode>) -> EpochEndOffset {
    let none = EpochEndOffset { partition, ..EpochEndOffset::default() };
    match response {
        Ok(Some(end)) => {
            EpochEndOffset { leader_epoch: end.epoch, end_offset: end.end_offset, ..none }
        }
        Ok(None) => none,
        Err(error_code) => EpochEndOffset { error_code, ..none },
    }
}
