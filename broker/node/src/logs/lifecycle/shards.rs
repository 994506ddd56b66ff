//! Takes an open log out of one shard's table, and puts it into that of another.

use std::sync::Arc;

use ringlog_metadata::{TopicPartition, names};
use ringlog_partition::refused::ProducerOrder;
use ringlog_partition::replica::PartitionProgress;
use ringlog_partition::slab::LogKey;
use ringlog_partition::tier::replica::{ManifestReconciliation, TieringState};
use ringlog_partition::topics::PartitionLocation;
use ringlog_storage::journal::JournalFences;

use super::{LogManager, lead_or_follow, remove_from_table};
use crate::context::Context;
use crate::context::log_state::{LogMoveStep, LogState};
use crate::context::logs::LocalReplica;
use crate::files::segment_file::SegmentFile;
use crate::message::event::ShardEvent;
use crate::message::handover::{HandedLog, PortableReplica};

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
        let partition = &replica.partition;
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
            (replica.state.is_removing(), "its log is being closed"),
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
        let is_first_call = replica.state != CHANGING_SHARD;
        replica.state.advance_move(LogMoveStep::ChangingShard);
        if !replica.has_stored_for_move() || !replica.partition.is_quiet() {
            // The next commit sees the new state, and writes what the log had left to its journal.
            if is_first_call {
                cx.logs.touch(log_key);
            }
            return None;
        }
        // Only this shard could give the memory of the chunks back to its pool.
        replica.partition.log.evict(u64::MAX);
        assert!(replica.partition.log.oldest_chunk().is_none(), "stored chunks can be evicted");
        // Until the handover ends, this shard's reads miss the log here, like those of the others.
        let nowhere = PartitionLocation::OtherShard(cx.metadata.shard);
        let mut replica = remove_from_table(cx, log_key, nowhere)?.into_portable();
        let mut woken = PartitionProgress::default();
        replica.partition.leave_shard(&mut woken);
        cx.emit(ShardEvent::Advanced(log_key, woken));
        let dirs = cx.disk.dirs.iter_mut();
        let fences = dirs.map(|dir| dir.fences.hand_over(replica.topic_partition)).collect();
        Some(HandedLog { replica, fences, refusals: ProducerOrder::default() })
    }

    /// Lets a log go on whose move was given up.
    pub fn keep(cx: &mut Context<'_>, log_key: LogKey) {
        if let Some(replica) = cx.logs.get_mut(log_key)
            && replica.state == CHANGING_SHARD
        {
            replica.state.abandon_move();
            resume(cx, log_key);
        }
    }

    /// Puts a log into service that a shard with the same metadata has released, and returns its
    /// new key. `fences` has an entry for each log directory.
    pub fn take_over(
        cx: &mut Context<'_>,
        replica: PortableReplica,
        fences: Vec<JournalFences>,
    ) -> LogKey {
        let PortableReplica { mut partition, topic_partition, dir, files, portable } = replica;
        for (state, fences) in cx.disk.dirs.iter_mut().zip(fences) {
            state.fences.take_over(fences);
        }
        let (rules, config) = cx.metadata.settings_of(&partition.topic.name);
        partition.reconfigure(rules, config);
        let mut replica = LocalReplica::new(topic_partition, dir, partition, portable);
        replica.files.extend(files.into_iter().map(|(id, handle)| {
            (id, SegmentFile { handle, _lease: Arc::clone(&cx.disk.handles.writing) })
        }));
        let log_key = cx.logs.insert(replica);
        cx.reserve_descriptors(cx.logs.len());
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
    if let Some(leader) = replica.partition.followed() {
        cx.emit(ShardEvent::Follow(replica.topic_partition, leader));
    }
}
