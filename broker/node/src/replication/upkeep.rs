//! The upkeep of replicated partitions: leaders' proposals go to the controller, lagging followers
//! are found, and high watermarks are checkpointed.

use ringlog_cluster::membership::handle::MembershipMessage;
use ringlog_metadata::TopicPartition;
use ringlog_partition::replica::IsrChange;
use ringlog_partition::slab::LogKey;
use ringlog_partition::topics::PartitionLocation;
use ringlog_store::LogSet;

use crate::context::Context;
use crate::logs::checkpoints::OffsetCheckpoints;

/// The interval between checkpoints of high watermarks, in seconds: Kafka's
/// `replica.high.watermark.checkpoint.interval.ms`. After a crash, a leader with too few followers
/// lets consumers read only up to the checkpoint.
const CHECKPOINT_SECONDS: i64 = 5;

/// Sends the proposal of the leader in `log_key` on its way, if it has a new one.
pub fn propose_isr(cx: &mut Context<'_>, log_key: LogKey) {
    if let Some(replica) = cx.logs.get_mut(log_key)
        && let Some(change) = replica.partition_mut().take_isr_change()
    {
        let in_sync =
            replica.partition().followers().iter().filter(|it| it.is_in_sync).map(|it| it.id);
        let lagging: Vec<_> =
            in_sync.filter(|id| change.followers.iter().all(|it| it.0 != *id)).collect();
        if !lagging.is_empty() && cx.log_limiter.allow() {
            let partition = replica.partition().log.dir().display();
            tracing::warn!(%partition, ?lagging, "removing lagging followers from the ISR");
        }
        cx.shared.cluster.post(MembershipMessage::ChangeIsr(replica.topic_partition(), change));
    }
}

/// Logs an error if a follower whose last record has `last_epoch` has diverged within the present
/// leader epoch. That must never happen, because this leader has appended all records of its epoch.
pub fn check_divergence(cx: &mut Context<'_>, log_key: LogKey, replica_id: i32, last_epoch: i32) {
    if let Some(partition) = cx.logs.get(log_key).map(|replica| replica.partition())
        && last_epoch == partition.leader_epoch
        && cx.log_limiter.allow()
    {
        let dir = partition.log.dir().display();
        let end = partition.log.end_offset();
        tracing::error!(
            %dir,
            replica_id,
            end,
            "a follower's log diverges from the leader's within the current leader epoch"
        );
    }
}

/// The controller has refused a proposal.
pub fn isr_change_refused(
    cx: &mut Context<'_>,
    topic_partition: TopicPartition,
    change: &IsrChange,
) {
    cx.counters.replication.isr_refusals += 1;
    if let Some(PartitionLocation::Leader(log_key)) = cx.metadata.location(topic_partition)
        && let Some(replica) = cx.logs.get_mut(log_key)
    {
        replica.partition_mut().isr_change_refused(change);
        cx.logs.touch(log_key);
    }
}

/// Looks for lagging followers, and leaves out the partitions whose followers have everything.
#[derive(Default)]
pub struct LagChecks {
    /// When the last check was, in steady-clock milliseconds.
    checked_ms: i64,
}

impl LagChecks {
    /// Call this once a second.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        let now_ms = cx.reactor.steady_ms();
        for log_key in cx.logs.in_set(LogSet::AwaitingFollowers) {
            let Some(replica) = cx.logs.live_mut(log_key) else { continue };
            replica.partition_mut().note_skipped_check(self.checked_ms);
            if replica
                .partition_mut()
                .check_followers(now_ms, cx.shared.cluster.settings.lag_ms_max)
            {
                cx.logs.touch(log_key);
            }
        }
        self.checked_ms = now_ms;
    }
}

/// Once a second: reports the high watermarks that have moved, if their checkpoint is due.
pub fn report_high_watermarks(cx: &mut Context<'_>) {
    if cx.reactor.steady_ms() / 1000 % CHECKPOINT_SECONDS == 0 {
        let moved = cx.logs.in_set(LogSet::UnreportedHighWatermark);
        OffsetCheckpoints::report_high_watermarks(cx, moved);
    }
}
