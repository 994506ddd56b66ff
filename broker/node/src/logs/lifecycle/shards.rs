//! Takes an open log out of one shard's table, and puts it into that of another.

use ringlog_metadata::{TopicPartition, names};
use ringlog_partition::refused::ProducerOrder;
use ringlog_partition::replica::PartitionProgress;
use ringlog_partition::slab::LogKey;
use ringlog_partition::tier::replica::{ManifestReconciliation, TieringState};
use ringlog_partition::topics::PartitionLocation;
use ringlog_store::{LogMoveStep, LogState, PortableLog};

use super::{LogManager, lead_or_follow, remove_from_table};
use crate::context::Context;
use crate::message::event::ShardEvent;
use crate::message::handover::HandedLog;

const CHANGING_SHARD: LogState = LogState::Moving(LogMoveStep::ChangingShard);

impl LogManager {
    /// Checks that the log of a partition can leave this shard, and returns its key.
    ///
    /// # Errors
    /// Why the log has to stay.
    pub fn check_movable(
        &self,
        cx: &Context<'_>,
        topic_partition: TopicPartition,
    ) -> Result<LogKey, &'static str> {
        let (log_key, leads) = match cx.metadata.location(topic_partition) {
            Some(PartitionLocation::Leader(log_key)) => (log_key, true),
            Some(PartitionLocation::Follower(log_key)) => (log_key, false),
            _ => return Err("its log is not open"),
        };
        let replica = cx.logs.get(log_key).ok_or("its log is not open")?;
        let partition = replica.partition();
        let log = &partition.log;
        let assignment = cx.shared.dirs.assignments().get(topic_partition);
        let reconciliation = partition.tier.as_deref().map(TieringState::reconciliation);
        let is_reconciling =
            reconciliation.is_some_and(|step| *step != ManifestReconciliation::Done);
        let obstacles = [
            (names::is_internal(&partition.topic.name), "it belongs to a coordinator"),
            (cx.metadata.stopping, "the broker is stopping"),
            // The metadata that another shard would apply still makes this replica the leader.
            (partition.is_leader() != leads, "the broker has resigned"),
            (log.is_failed() || self.outages.contains(topic_partition), "its log is offline"),
            (replica.state().is_removing(), "its log is being closed"),
            (is_reconciling, "its log is being compared with the bucket"),
            (log.is_cleaning(), "it is being compacted"),
            (partition.requested_truncation().is_some(), "it is being truncated"),
            (log.awaits_checkpoint(), "it waits for a checkpoint"),
            (
                assignment.is_none_or(|place| place.wanted != place.dir || place.future.is_some()),
                "it is moving to another log directory",
            ),
        ];
        match obstacles.into_iter().find(|(applies, _)| *applies) {
            Some((_, why)) => Err(why),
            None => Ok(log_key),
        }
    }

    /// Has a [movable](LogManager::check_movable) log store its records. Returns `None` until it
    /// has, and then takes the log out.
    pub fn release(cx: &mut Context<'_>, log_key: LogKey) -> Option<HandedLog> {
        let replica = cx.logs.get_mut(log_key)?;
        let is_first_call = replica.state() != CHANGING_SHARD;
        replica.advance_move(LogMoveStep::ChangingShard);
        if !replica.has_stored_for_move() || !replica.partition().is_quiet() {
            // The next commit sees the new state, and writes what the log had left to its journal.
            if is_first_call {
                cx.logs.touch(log_key);
            }
            return None;
        }
        // Until the handover ends, this shard's reads miss the log here, like those of the others.
        let nowhere = PartitionLocation::OtherShard(cx.metadata.shard);
        let mut replica = remove_from_table(cx, log_key, nowhere)?;
        let mut woken = PartitionProgress::default();
        replica.partition_mut().leave_shard(&mut woken);
        cx.emit(ShardEvent::Advanced(log_key, woken));
        Some(HandedLog { log: cx.store().pack(replica), refusals: ProducerOrder::default() })
    }

    /// Lets a log go on whose move was given up.
    pub fn keep(cx: &mut Context<'_>, log_key: LogKey) {
        if let Some(replica) = cx.logs.get_mut(log_key)
            && replica.state() == CHANGING_SHARD
        {
            replica.abandon_move();
            resume(cx, log_key);
        }
    }

    /// Puts a log into service that a shard with the same metadata has released, and returns its
    /// new key.
    pub fn take_over(cx: &mut Context<'_>, log: PortableLog) -> LogKey {
        let log_key = cx.store().take_over(log);
        let replica = cx.logs.get_mut(log_key).expect("the log was just added");
        let topic_partition = replica.topic_partition();
        let (rules, config) = cx.metadata.settings_of(&replica.partition().topic.name);
        replica.partition_mut().reconfigure(rules, config);
        cx.shared.cluster.placement.moved(topic_partition, cx.metadata.shard);
        cx.shared.dirs.assignments().set_shard(topic_partition, cx.metadata.shard);
        lead_or_follow(cx, log_key);
        resume(cx, log_key);
        log_key
    }
}

/// Has a log write again, and a follower ask its leader again.
fn resume(cx: &mut Context<'_>, log_key: LogKey) {
    cx.logs.touch(log_key);
    let replica = cx.logs.get(log_key).expect("the log is in the table");
    if let Some(leader) = replica.partition().followed() {
        cx.emit(ShardEvent::Follow(replica.topic_partition(), leader));
    }
}
