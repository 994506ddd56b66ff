//! Lets requests wait for a leader's log that is being opened, because it is new or has moved to
//! another directory, and follow a log to another shard. The client has come to the right broker,
//! so it should get no error.

use std::time::Duration;

use ringlog_api::MetadataCache;
use ringlog_metadata::TopicPartition;
use ringlog_partition::replica::ReplicaRole;
use ringlog_partition::topics::PartitionLocation;
use ringlog_wire::ErrorCode;

use crate::context::Context;

/// How long a consumer's request waits for a log. Its other partitions wait too, and its retry does
/// no harm, so this is much less than a produced batch may wait.
pub const READ_WAIT_MAX: Duration = Duration::from_secs(4);

/// Whether a log that is being opened can be expected to serve clients soon.
pub fn will_lead(cx: &Context<'_>, topic_partition: TopicPartition) -> bool {
    let dirs = &cx.shared.dirs;
    let assignment = dirs.assignments().get(topic_partition);
    cx.metadata.role(topic_partition) == ReplicaRole::Leader
        && cx.shared.offline.cause(topic_partition.topic, topic_partition.index).is_none()
        && assignment.is_some_and(|assignment| !dirs.open[assignment.dir].is_down())
}

/// Brings the `location` of one of this shard's leaders up to date. Says whether a request that has
/// failed at the old place is worth another attempt.
pub fn refresh_location(
    cx: &Context<'_>,
    topic_partition: TopicPartition,
    location: &mut Result<PartitionLocation, ErrorCode>,
) -> bool {
    let Ok(old @ (PartitionLocation::Opening | PartitionLocation::Leader(_))) = *location else {
        return false;
    };
    *location =
        cx.metadata.location(topic_partition).unwrap_or(PartitionLocation::NoReplica).if_owned();
    (*location == Ok(PartitionLocation::Opening) || *location != Ok(old))
        && will_lead(cx, topic_partition)
}

/// Brings the `location` of a partition up to date that has changed its shard. Says whether it has,
/// or is about to. Only the shard that has received a request may send it to another one.
pub fn follow_move(
    metadata: &MetadataCache,
    topic_partition: TopicPartition,
    location: &mut Result<PartitionLocation, ErrorCode>,
) -> bool {
    let (Ok(old), Some(new)) = (*location, metadata.location(topic_partition)) else {
        return false;
    };
    let is_elsewhere = |it| matches!(it, PartitionLocation::OtherShard(_));
    let has_moved = old != new && (is_elsewhere(old) || is_elsewhere(new));
    if has_moved {
        *location = Ok(new);
    }
    has_moved || metadata.moving == Some(topic_partition)
}
