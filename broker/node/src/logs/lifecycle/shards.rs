//! Takes an open log out of one shard's table, and puts it into that of another.

use std::sync::Arc;

use ringlog_metadata::{TopicPartition, names};
use ringlog_partition::refused::ProducerOrder;
use ringlog_partition::replica::PartitionProgress;
use ringlog_partition::slab::LogKey;
use ringlog_partition::topics::PartitionLocation;

use super::{LogManager, lead_or_follow, remove_from_table};
use crate::context::Context;
use crate::context::logs::{LocalReplica, LogMoveStep};
use crate::files::segment_file::SegmentFile;
use crate::message::event::ShardEvent;
use crate::message::handover::HandedLog;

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
        let partition = &replica.partition;
        let log = &partition.log;
        let assignment = cx.shared.dirs.assignments().get(topic_partition);
        let obstacles = [
            (names::is_internal(&partition.topic.name), "it belongs to a coordinator"),
            (partition.tier.is_some() || log.config().tiering.is_some(), "its topic is tiered"),
            (cx.metadata.stopping, "the broker is stopping"),
            // The metadata that another shard would apply still makes this replica the leader.
            (partition.is_leader() != leads, "the broker has resigned"),
            (log.is_failed() || self.outages.contains(topic_partition), "its log is offline"),
            (replica.deleted, "its log is being closed"),
            (log.is_cleaning(), "it is being compacted"),
            (partition.requested_truncation().is_some(), "it is being truncated"),
            (log.awaits_checkpoint(), "it waits for a checkpoint"),
            (
                assignment.is_none_or(|it| it.wanted != it.dir || it.future.is_some()),
                "it is moving to another log directory",
            ),
        ];
        obstacles.into_iter().find(|(applies, _)| *applies).map_or(Ok(log_key), |it| Err(it.1))
    }

    /// Has a [movable](LogManager::check_movable) log store its records. Once it has, this takes
    /// it out.
    pub fn release(cx: &mut Context<'_>, log_key: LogKey) -> Option<HandedLog> {
        let replica = cx.logs.get_mut(log_key)?;
        let is_new = replica.move_step.replace(LogMoveStep::ChangingShard).is_none();
        if !replica.has_stored_for_move() || !replica.partition.is_quiet() {
            if is_new {
                cx.logs.touch(log_key);
            }
            return None;
        }
        // Only this shard could give their memory back to its pool.
        replica.partition.log.evict(u64::MAX);
        assert!(replica.partition.log.oldest_chunk().is_none(), "stored chunks can be evicted");
        // Until the handover ends, this shard's reads miss the log here, like those of the others.
        let nowhere = PartitionLocation::OtherShard(cx.metadata.shard);
        let LocalReplica { mut partition, topic_partition, dir, files, is_damaged, .. } =
            remove_from_table(cx, log_key, nowhere)?;
        let mut woken = PartitionProgress::default();
        partition.leave_shard(&mut woken);
        cx.emit(ShardEvent::Advanced(log_key, woken));
        let fences = cx.disk.dirs.iter_mut().map(|it| it.fences.hand_over(topic_partition));
        Some(HandedLog {
            partition,
            dir,
            files: files.into_iter().map(|(id, file)| (id, file.handle)).collect(),
            is_damaged,
            fences: fences.collect(),
            refusals: ProducerOrder::default(),
        })
    }

    /// Lets a log go on whose move was given up.
    pub fn keep(cx: &mut Context<'_>, log_key: LogKey) {
        if let Some(replica) = cx.logs.get_mut(log_key)
            && replica.move_step.take_if(|it| *it == LogMoveStep::ChangingShard).is_some()
        {
            resume(cx, log_key);
        }
    }

    /// Puts a log into service that a shard with the same metadata has released.
    pub fn take_over(cx: &mut Context<'_>, topic_partition: TopicPartition, log: HandedLog) {
        let HandedLog { mut partition, dir, files, is_damaged, fences, .. } = log;
        for (state, fences) in cx.disk.dirs.iter_mut().zip(fences) {
            state.fences.take_over(fences);
        }
        let (rules, config) = cx.metadata.settings_of(&partition.topic.name);
        partition.reconfigure(rules, config);
        let mut replica = LocalReplica::new(topic_partition, dir, partition);
        replica.is_damaged = is_damaged;
        replica.files.extend(files.into_iter().map(|(id, handle)| {
            (id, SegmentFile { handle, _lease: Arc::clone(&cx.disk.handles.writing) })
        }));
        let log_key = cx.logs.insert(replica);
        cx.reserve_descriptors(cx.logs.len());
        cx.shared.cluster.placement.moved(topic_partition, cx.metadata.shard);
        cx.shared.dirs.assignments().set_shard(topic_partition, cx.metadata.shard);
        lead_or_follow(cx, log_key);
        resume(cx, log_key);
    }
}

/// Has a log write again, and a follower ask its leader again.
fn resume(cx: &mut Context<'_>, log_key: LogKey) {
    cx.logs.touch(log_key);
    let replica = cx.logs.get(log_key).expect("the log is in the table");
    if let Some(leader) = replica.partition.followed() {
        cx.emit(ShardEvent::Follow(replica.topic_partition, leader));
    }
}
