//! The replication side of Fetch. A follower's fetch acknowledges records. A
//! consumer's fetch may be redirected to a nearer replica.

use ringlog_api::fetch::{FetchRequester, FetchedPartition, PartitionFetch};
use ringlog_metadata::MetadataImage;
use ringlog_partition::replica::{FetchPosition, FollowerFetch, RemoteReplica};
use ringlog_partition::slab::LogKey;
use ringlog_wire::ErrorCode;

use crate::context::Context;
use crate::replication::upkeep;

/// Checks a fetch against the replica `log_key`, and returns its answer without records.
pub(super) fn admit(
    cx: &mut Context<'_>,
    log_key: LogKey,
    ask: &PartitionFetch,
    requester: FetchRequester,
) -> Result<FetchedPartition, ErrorCode> {
    let replica = cx.logs.live_mut(log_key);
    let replica = replica.ok_or(ErrorCode::NotLeaderOrFollower)?;
    let partition_epoch = replica.partition_epoch();
    let partition = replica.partition_mut();
    let mut result = FetchedPartition {
        partition_epoch,
        high_watermark: partition.high_watermark(),
        last_stable: partition.last_stable_offset(),
        log_start: partition.log.log_start_offset(),
        durable: partition.log.durable_offset(),
        bucket_wakes: partition.bucket_wakes(),
        ..FetchedPartition::error(ask, ErrorCode::None)
    };
    let &PartitionFetch { leader_epoch, offset, last_fetched_epoch: last_epoch, log_start, .. } =
        ask;
    let image = &cx.metadata.image;
    match (requester, partition.check_epoch(leader_epoch)) {
        (FetchRequester::Follower(replica_id, broker_epoch), _) => {
            let position = FetchPosition { leader_epoch, offset, last_epoch, log_start };
            let broker = image.brokers.get(&replica_id);
            let fetch = FollowerFetch { replica_id, broker_epoch, broker, position };
            result.diverging = partition.follower_fetched(cx.reactor.steady_ms(), &fetch)?;
            result.is_catching_up = offset < result.durable || !partition.is_in_sync(replica_id);
            if result.diverging.is_some() {
                upkeep::check_divergence(cx, log_key, replica_id, last_epoch);
            }
            cx.logs.touch(log_key);
        }
        (
            FetchRequester::Consumer(_) | FetchRequester::Repairer,
            Err(ErrorCode::NotLeaderOrFollower),
        ) if is_readable(cx.metadata, ask) => {}
        (_, checked) => {
            checked?;
            result.diverging = partition.diverging(last_epoch, offset);
            if let FetchRequester::Consumer(Some((neighbour, listener))) = requester {
                let leader = cx.shared.config.node_id;
                let followers = partition.followers().iter();
                let reachable = followers.filter(|it| !cx.metadata.lacks_listener(it.id, listener));
                result.preferred_replica = nearest(image, reachable, [leader, neighbour], offset);
            }
        }
    }
    Ok(result)
}

/// Whether this follower serves consumers: one that is not in sync would keep them waiting.
fn is_readable(metadata: &ringlog_api::MetadataCache, fetch: &PartitionFetch) -> bool {
    let partition = metadata.image.partition(fetch.from.topic, fetch.from.index);
    metadata
        .remote_leader(fetch.from)
        .and(partition)
        .is_some_and(|it| it.isr.contains(&metadata.config.node_id))
}

/// The most advanced in-sync follower that has `offset` and is in the rack of `neighbour`, unless
/// the leader is in that rack too.
fn nearest<'a>(
    image: &MetadataImage,
    followers: impl Iterator<Item = &'a RemoteReplica>,
    [leader, neighbour]: [i32; 2],
    offset: i64,
) -> Option<i32> {
    let rack = |id| image.brokers.get(&id).and_then(|broker| broker.rack.as_deref());
    let near =
        followers.filter(|it| rack(it.id) == rack(neighbour) && rack(leader) != rack(neighbour));
    let able =
        near.filter(|it| it.is_in_sync && (it.log_start..=it.durable_offset).contains(&offset));
    able.max_by_key(|it| it.durable_offset).map(|it| it.id)
}
