//! Lets requests wait for a leader's log that is being opened, because it is new or has moved to
//! another directory. The client has come to the right broker, so it should get no error.

use std::time::Duration;

use ringlog_metadata::TopicPartition;
use ringlog_partition::replica::Role;
use ringlog_partition::topics::Place;
use ringlog_wire::ErrorCode;

use crate::context::Context;

/// How long a consumer's request waits for a log. Its other partitions wait too, and its retry does
/// no harm, so this is much less than a produced batch may wait.
pub const READ_WAIT_MAX: Duration = Duration::from_secs(4);

/// Whether a log that is being opened can be expected to serve clients soon.
pub fn will_lead(cx: &Context<'_>, topic_partition: TopicPartition) -> bool {
    let dirs = &cx.shared.dirs;
    let home = dirs.homes().get(topic_partition);
    cx.metadata.role(topic_partition) == Role::Leader
        && cx.shared.offline.cause(topic_partition.topic, topic_partition.index).is_none()
        && home.is_some_and(|home| !dirs.open[home.dir].is_down())
}

/// Brings the `place` of one of this shard's leaders up to date. Says whether a request that has
/// failed at the old place is worth another attempt.
pub fn refresh_place(
    cx: &Context<'_>,
    topic_partition: TopicPartition,
    place: &mut Result<Place, ErrorCode>,
) -> bool {
    let Ok(old @ (Place::Opening | Place::Leader(_))) = *place else { return false };
    *place = cx.metadata.place(topic_partition).unwrap_or(Place::NoReplica).if_owned();
    (*place == Ok(Place::Opening) || *place != Ok(old)) && will_lead(cx, topic_partition)
}
