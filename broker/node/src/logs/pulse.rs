//! A shard's part in handing over the partitions of a
//! [stalled](ringlog_metadata::cluster::write_health) broker.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringlog_cluster::membership::handle::MembershipMessage;
use ringlog_ids::DirIndex;
use ringlog_metadata::TopicPartition;
use ringlog_metadata::cluster::write_health::WriteProgress;
use ringlog_partition::replica::PartitionProgress;
use ringlog_partition::slab::LogKey;
use ringlog_partition::topics::PartitionLocation;
use ringlog_shard::process::ThreadInfo;
use ringlog_store::LogSet;
use ringlog_wire::ErrorCode;
use rustc_hash::FxHashMap;

use crate::context::Context;
use crate::message::event::ShardEvent;

/// Watches whether a shard's logs get their records onto the disk.
#[derive(Default)]
pub struct WriteProgressMonitor {
    /// The durable offsets of the logs that had further records at the last tick.
    waiting: FxHashMap<LogKey, i64>,
}

impl WriteProgressMonitor {
    /// Sends the membership thread a pulse.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        let waiting = cx.logs.in_set(LogSet::NotDurable).into_iter().filter_map(|log_key| {
            let log = &cx.logs.get(log_key)?.partition().log;
            // The errors of one log are no reason to give up the others.
            let may_have_error = log.is_failed() || log.awaits_checkpoint();
            (!may_have_error).then_some((log_key, log.durable_offset()))
        });
        let before = std::mem::replace(&mut self.waiting, waiting.collect());
        let stuck =
            self.waiting.iter().filter(|(log_key, durable)| before.get(log_key) == Some(durable));
        let stuck: BTreeSet<_> = stuck.map(|(log_key, _)| cx.logs.dir_of(*log_key)).collect();
        let writes = DirIndex::all(cx.shared.dirs.open.len()).map(|dir| {
            if cx.logs.take_proof_of_life(dir) {
                WriteProgress::Completed
            } else if stuck.contains(&dir) {
                WriteProgress::Waiting
            } else {
                WriteProgress::Idle
            }
        });
        cx.shared.cluster.post(MembershipMessage::Pulse {
            shard: cx.metadata.shard,
            thread: ThreadInfo::current(),
            writes: writes.collect(),
        });
        cx.metadata.stalled_image = cx.shared.cluster.stalled_image().clone();
        resign_where_replaced(cx);
    }
}

/// Refuses the requests for partitions that have another leader by now. The delta that says so may
/// wait for a stuck shard, and all records with acks=1 would be lost until it arrives.
fn resign_where_replaced(cx: &mut Context<'_>) {
    let Some(newest) = cx.metadata.stalled_image.clone() else { return };
    let node_id = cx.shared.config.node_id;
    for topic in Arc::clone(&cx.metadata.image).topics.values() {
        for (&index, known) in topic.partitions.iter().filter(|(_, it)| it.leader == node_id) {
            let partition = newest.partition(topic.id, index);
            if partition
                .is_some_and(|it| it.leader_epoch > known.leader_epoch && it.leader != node_id)
            {
                resign(cx, TopicPartition { topic: topic.id, index });
            }
        }
    }
}

/// Ends a leadership ahead of the delta, which then sets the partition's location again.
fn resign(cx: &mut Context<'_>, topic_partition: TopicPartition) {
    match cx.metadata.location(topic_partition) {
        Some(PartitionLocation::Leader(log_key)) => {
            let Some(replica) = cx.logs.get_mut(log_key) else { return };
            let mut advanced = PartitionProgress::default();
            replica.partition_mut().fail(ErrorCode::NotLeaderOrFollower, &mut advanced);
            cx.metadata.set_location(topic_partition, PartitionLocation::Follower(log_key));
            cx.emit(ShardEvent::Resigned(log_key));
            cx.emit(ShardEvent::Advanced(log_key, advanced));
        }
        // The owner may be the stuck shard. Its requests would only time out, and a timeout does
        // not make librdkafka look for another leader.
        Some(PartitionLocation::OtherShard(_)) => {
            cx.metadata.set_location(topic_partition, PartitionLocation::NoReplica)
        }
        _ => {}
    }
}
