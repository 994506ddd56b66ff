//! Keeps a replica closed if its topic has segments in a remote store that this broker cannot read.
//! [`tiering`] gives the reasons.
//!
//! Invariant: the files of such a replica and its lines in the checkpoint files stay as they are.
//! Its directory is removed only when its topic is deleted or it is reassigned to another broker.

use std::sync::Arc;

use ringlog_ids::DirIndex;
use ringlog_metadata::image::RESOURCE_TOPIC;
use ringlog_metadata::{MetadataDelta, TopicPartition, tiering};
use ringlog_metrics::offline::OfflineCause;
use ringlog_partition::topics::PartitionLocation;
use ringlog_shard::JobQueue;
use ringlog_storage::RecoveryHint;
use ringlog_store::LocalReplica;
use ringlog_wire::ErrorCode;

use super::LogManager;
use crate::context::Context;
use crate::message::JobCompletion;

/// Whether the partition's topic has tiered storage that this broker cannot use.
pub(super) fn is_withheld(cx: &Context<'_>, topic_partition: TopicPartition) -> bool {
    let image = &cx.metadata.image;
    image.topic(topic_partition.topic).is_some_and(|topic| {
        tiering::is_withheld(image, &topic.name, cx.shared.config.has_bucket())
    })
}

impl LogManager {
    /// Takes a replica offline without opening its log. `hint` describes its files.
    pub(super) fn withhold(
        &mut self,
        cx: &mut Context<'_>,
        dir: DirIndex,
        topic_partition: TopicPartition,
        hint: RecoveryHint,
    ) {
        if self.moves.decided(topic_partition).is_none() {
            self.moves.abandon(cx, topic_partition);
        }
        self.closed[dir].withhold(topic_partition, hint);
        self.outages.went_offline(
            cx,
            topic_partition,
            OfflineCause::Tiered,
            &"Ringlog cannot read remote segments",
        );
        cx.metadata.set_location(topic_partition, PartitionLocation::Failed);
    }

    /// Follows the topics for which `delta` switches tiered storage on or off. A broker that cannot
    /// read their remote segments closes their logs, and opens them when the segments are given up.
    pub fn apply_tiering(&mut self, cx: &mut Context<'_>, delta: &MetadataDelta) {
        if !tiering::is_configured(&delta.old) && !tiering::is_configured(&delta.new) {
            return;
        }
        for (_, name) in delta.changed_configs().iter().filter(|(kind, _)| *kind == RESOURCE_TOPIC)
        {
            let Some(topic) = cx.metadata.topics.named(name).map(Arc::clone) else { continue };
            let is_withheld = tiering::is_withheld(&delta.new, name, cx.shared.config.has_bucket());
            let is_switched =
                tiering::is_enabled(&delta.old, name) != tiering::is_enabled(&delta.new, name);
            let is_given_up = tiering::is_given_up(&delta.new, name);
            for (index, &location) in (0..).zip(&topic.locations) {
                let topic_partition = TopicPartition { topic: topic.name.id, index };
                let Some(dir) = cx.shared.dirs.dir_of(topic_partition) else { continue };
                match location {
                    PartitionLocation::Leader(log_key) | PartitionLocation::Follower(log_key)
                        if is_withheld =>
                    {
                        let Some(replica) = cx.logs.get_mut(log_key) else { continue };
                        let hint = replica.report_offsets().1.lower_to(i64::MAX);
                        let code = ErrorCode::NotLeaderOrFollower;
                        self.drop_log(cx, dir, topic_partition, &topic.name, location, code);
                        self.withhold(cx, dir, topic_partition, hint);
                    }
                    PartitionLocation::Leader(_) | PartitionLocation::Follower(_)
                        if is_switched =>
                    {
                        self.apply_role(cx, topic_partition)
                    }
                    PartitionLocation::Failed
                        if is_given_up && self.closed[dir].release(topic_partition) =>
                    {
                        cx.metadata.set_location(topic_partition, PartitionLocation::Opening);
                        self.open_next(cx, dir);
                    }
                    _ => {}
                }
            }
        }
    }

    /// Closes the log of a withheld replica as a clean stop does. Nothing of it is in flight.
    pub(super) fn close_withheld(cx: &mut Context<'_>, replica: LocalReplica) {
        let dir = replica.dir();
        let topic_partition = replica.topic_partition();
        let log = replica.into_partition().log;
        let mut disk = cx.shared.dirs.open[dir].blocking();
        cx.spawn(dir, JobQueue::Ordered, move || {
            JobCompletion::LogClosed(dir, topic_partition, log.close(&mut disk))
        });
    }

    /// The log of a withheld replica is closed.
    pub fn log_closed(&mut self, dir: DirIndex, topic_partition: TopicPartition, is_clean: bool) {
        self.closed[dir].end_closing(topic_partition, is_clean);
    }
}
