//! ListOffsets · key 2 · v1–11.  v4: leader epochs.  v7: `MAX_TIMESTAMP`.  v8: `EARLIEST_LOCAL`.
//! v9: `LATEST_TIERED`.  v11: `EARLIEST_PENDING_UPLOAD`.
//!
//! Without tiered storage, `EARLIEST_LOCAL` returns the earliest offset. `LATEST_TIERED` and
//! `EARLIEST_PENDING_UPLOAD` then return no offset (rule 55 of `wire/PROTOCOL.md`).
//!
//! A real timestamp returns the first record at or after that time, or -1 without an error (rule
//! 56). A read_committed client is never given a record at or after the last stable offset. A
//! search that needs the disk reads the index and the segment asynchronously, and decompresses
//! batches on the helper thread. A search is cancelled when its client disconnects.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use ringlog_metadata::access::AclOperation::Describe;
use ringlog_metadata::access::Resource;
use ringlog_metadata::{IsolationLevel, TopicPartition};
use ringlog_wire::api::list_offsets::{
    DEBUGGING_REPLICA, EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD, LATEST, LATEST_TIERED,
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopicResponse, MAX_TIMESTAMP,
};
use ringlog_wire::error::ErrorCode;

use super::{AuthorizedView, HandlerOutcome, PARTITIONS_MAX, Request};
use crate::partitions::{OffsetLookup, OffsetLookupResult};

/// Answers a ListOffsets request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: ListOffsetsRequest,
) -> HandlerOutcome {
    if body.topics.iter().map(|topic| topic.partitions.len()).sum::<usize>() > PARTITIONS_MAX {
        return HandlerOutcome::TooLarge(format!(
            "ListOffsets names more than {PARTITIONS_MAX} partitions"
        ));
    }
    let mut topics = Vec::with_capacity(body.topics.len());
    let mut lookups = Vec::new();
    let mut locations = Vec::new();
    let isolation = match body.replica_id {
        -1 => IsolationLevel::of(body.isolation_level),
        _ => IsolationLevel::Replica,
    };
    let timeout = (body.timeout_ms > 0).then(|| Duration::from_millis(body.timeout_ms as u64));
    let twice = named_twice(&body);
    let mut told = HashSet::new();
    for topic in &body.topics {
        let authorized = view.open(Describe, Resource::topic(&topic.name));
        let known = authorized.ok().and_then(|it| it.topics.named(&topic.name));
        let name: Arc<str> = topic.name.as_str().into();
        let mut indexes = Vec::with_capacity(topic.partitions.len());
        for partition in &topic.partitions {
            let index = partition.partition_index;
            let named = (topic.name.as_str(), index);
            // A partition that is listed more than once gets a single error entry.
            if twice.contains(&named) && !told.insert(named) {
                continue;
            }
            indexes.push(index);
            let topic_partition = TopicPartition {
                topic: known.map_or(ringlog_wire::Uuid::ZERO, |topic| topic.name.id),
                index,
            };
            lookups.push(OffsetLookup {
                entry: lookups.len() as u32,
                topic_partition,
                leader_epoch: partition.current_leader_epoch,
                timestamp: partition.timestamp,
                isolation,
                timeout,
                // Only the leader knows how far the uploads are.
                is_for_any_replica: body.replica_id == DEBUGGING_REPLICA
                    && ![LATEST_TIERED, EARLIEST_PENDING_UPLOAD].contains(&partition.timestamp),
            });
            let location = if let Err(code) = authorized {
                Err(code)
            } else if twice.contains(&named) {
                Err(ErrorCode::InvalidRequest)
            } else if !speaks(request.version, partition.timestamp) {
                Err(ErrorCode::UnsupportedVersion)
            } else {
                known
                    .and_then(|topic| topic.location(index))
                    .ok_or(ErrorCode::UnknownTopicOrPartition)
            };
            locations.push(location);
        }
        topics.push((name, indexes));
    }
    let version = request.version;
    let respond = request.respond_later(move |mut found: Vec<OffsetLookupResult>| {
        // Clients from before KIP-207 do not know OFFSET_NOT_AVAILABLE.
        let unknown =
            found.iter_mut().filter(|it| version < 5 && it.error == ErrorCode::OffsetNotAvailable);
        for it in unknown {
            it.error = ErrorCode::LeaderNotAvailable;
        }
        response(&topics, &found)
    });
    HandlerOutcome::FindOffsets(lookups.into_iter().zip(locations).collect(), respond)
}

/// The partitions that a request lists more than once. They get INVALID_REQUEST (rule 57 of
/// `wire/PROTOCOL.md`).
fn named_twice(body: &ListOffsetsRequest) -> HashSet<(&str, i32)> {
    let mut seen = HashSet::new();
    let mut twice = HashSet::new();
    for topic in &body.topics {
        for partition in &topic.partitions {
            let named = (topic.name.as_str(), partition.partition_index);
            if !seen.insert(named) {
                twice.insert(named);
            }
        }
    }
    twice
}

/// Whether a version knows a special timestamp (rule 55 of `wire/PROTOCOL.md`).
fn speaks(version: i16, timestamp: i64) -> bool {
    match timestamp {
        0.. | LATEST | EARLIEST => true,
        MAX_TIMESTAMP => version >= 7,
        EARLIEST_LOCAL => version >= 8,
        LATEST_TIERED => version >= 9,
        EARLIEST_PENDING_UPLOAD => version >= 11,
        _ => false,
    }
}

fn response(
    topics: &[(Arc<str>, Vec<i32>)],
    results: &[OffsetLookupResult],
) -> ListOffsetsResponse {
    let mut results = results.iter();
    let topics = topics.iter().map(|(name, indexes)| ListOffsetsTopicResponse {
        name: name.to_string(),
        partitions: indexes
            .iter()
            .zip(results.by_ref())
            .map(|(index, found)| ListOffsetsPartitionResponse {
                partition_index: *index,
                error_code: found.error,
                timestamp: found.timestamp,
                offset: found.offset,
                leader_epoch: found.leader_epoch,
            })
            .collect(),
    });
    ListOffsetsResponse { throttle_time_ms: 0, topics: topics.collect() }
}
