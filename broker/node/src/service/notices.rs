//! Applies what the membership thread tells a shard about the cluster.

use ringlog_api::MetadataCache;
use ringlog_cluster::membership::handle::ClusterNotice;

use crate::clients::ClientConnections;
use crate::components::Components;
use crate::components::publish::MetadataPublisher;
use crate::context::Context;
use crate::replication::upkeep;
use crate::service::shutdown::Shutdown;

/// Whether a notice would disturb the handover of a partition that is under way.
pub fn must_wait(metadata: &MetadataCache, notice: &ClusterNotice) -> bool {
    metadata.moving.is_some() && matches!(notice, ClusterNotice::Delta(_) | ClusterNotice::Stop)
}

/// Passes a notice on to the components that it concerns.
pub fn apply(
    cx: &mut Context<'_>,
    clients: &mut ClientConnections,
    components: &mut Components,
    notice: ClusterNotice,
) {
    match notice {
        ClusterNotice::Ready => clients.begin_serving(cx, components),
        ClusterNotice::Stop => Shutdown::begin(cx, clients, components),
        ClusterNotice::Delta(delta) => {
            components.apply_delta(cx, &delta);
            clients.throttles.follow_metadata(cx);
        }
        ClusterNotice::Holds(holds) => MetadataPublisher::apply_holds(cx, holds),
        ClusterNotice::ProducerIds(block) => {
            components.coordinators.producer_ids.refilled(cx, block);
            components.coordinators.resume_initialising(cx);
        }
        ClusterNotice::IsrChangeRefused(topic_partition, change) => {
            upkeep::isr_change_refused(cx, topic_partition, &change)
        }
        ClusterNotice::Forwarded(key, sent, result) => {
            components.forwarding_ended(cx, key, &sent, result)
        }
    }
}
