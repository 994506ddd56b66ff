//! Moves a partition to another shard while it is in use. Shard 0 runs one handover at a time.
//!
//! ```text
//! shard 0          every shard              the old owner              the new owner
//!    │── Pause ──────►│ hold new writes           │                          │
//!    │                │── Paused ────────────────►│ append what has arrived, │
//!    │                │                           │ and store it             │
//!    │◄──────────────────────── Released ─────────│                          │
//!    │───────────────────────── TakeOver ───────────────────────────────────►│
//!    │◄──────────────────────── Ended ───────────────────────────────────────│
//!    │── Resume ─────►│── the held writes ──────────────────────────────────►│
//! ```
//!
//! The log stays open, and takes its leader's state and its unacknowledged writes along. So a
//! handover waits for no follower and for no flush. Reads go on until the log is released. A read
//! that misses it then is repeated.
//!
//! Invariants:
//! - Both owners have the same metadata, and no shard applies a delta or begins to stop while it
//!   is paused. So a deletion, an election or a stop comes before or after a handover.
//! - The old owner may give up until it releases the log. After that nothing can fail.
//! - The log passes through shard 0, which therefore gets the old owner's checkpoints first.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlog_dirs::blocking::partition_dir;
use ringlog_ids::ShardId;
use ringlog_metadata::{MetadataImage, TopicPartition};
use ringlog_partition::slab::LogKey;
use ringlog_partition::topics::PartitionLocation;

use super::Components;
use crate::context::Context;
use crate::logs::lifecycle::LogManager;
use crate::message::BusMessage;
use crate::message::handover::{HandedLog, HandoverMessage, ShardMove};

/// How long the old owner waits for the other shards and for its disk, before it gives up.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// One shard's part in the handovers.
#[derive(Default)]
pub struct ShardHandover {
    /// On shard 0: the partitions that are still to move.
    wanted: BTreeMap<TopicPartition, ShardId>,
    /// On shard 0: the steady clock's milliseconds when the last partition has moved.
    pub moved_ms: Option<i64>,
    /// The last move for which this shard has paused, and when.
    last: Option<(ShardMove, Instant)>,
    /// On the old owner: the log, until it is released or kept.
    leaving: Option<LogKey>,
    barrier: PauseBarrier,
}

/// The shards that have paused. Their messages can arrive before that of shard 0.
#[derive(Default)]
struct PauseBarrier {
    number: u64,
    shards: usize,
    /// The metadata of the new owner.
    image: Option<Arc<MetadataImage>>,
}

impl ShardHandover {
    /// Has these partitions moved to these shards. Only shard 0 may call this.
    pub fn request(&mut self, moves: Vec<(TopicPartition, ShardId)>) {
        self.wanted.extend(moves);
    }

    /// Whether a partition is moving, or is still to move.
    pub fn is_active(&self, cx: &Context<'_>) -> bool {
        cx.metadata.moving.is_some() || !self.wanted.is_empty()
    }

    /// When [`Components::continue_handover`] has something to do, even if nothing happens.
    pub fn deadline(&self, cx: &Context<'_>) -> Option<Instant> {
        if cx.metadata.moving.is_none() && !self.wanted.is_empty() {
            return Some(cx.reactor.now());
        }
        self.leaving.and(self.last).map(|(_, paused_at)| paused_at + PAUSE_MAX)
    }

    fn current(&self) -> (ShardMove, Instant) {
        self.last.expect("a handover begins with a pause")
    }
}

fn post(cx: &mut Context<'_>, to: ShardId, message: HandoverMessage) {
    cx.post(to, BusMessage::ShardMove(message));
}

fn name_of(cx: &Context<'_>, partition: TopicPartition) -> Option<String> {
    let topic = cx.metadata.topics.with_id(partition.topic)?;
    Some(partition_dir(&topic.name.name, partition.index))
}

impl Components {
    /// Checks that a partition can leave this shard, and returns the key of its log.
    ///
    /// # Errors
    /// Why the partition has to stay.
    pub fn check_movable(
        &self,
        cx: &Context<'_>,
        partition: TopicPartition,
    ) -> Result<LogKey, &'static str> {
        match self.lifecycle.check_movable(cx, partition)? {
            // The locks of its records would be lost, and the records would be delivered again.
            log_key if self.shares.partitions.reads(log_key) => Err("a share group reads it"),
            log_key if self.replication.repairs.concerns(log_key) => Err("it is being repaired"),
            log_key => Ok(log_key),
        }
    }

    /// Once a turn: shard 0 begins the next handover, and an old owner releases its log if it can.
    pub fn continue_handover(&mut self, cx: &mut Context<'_>) {
        if cx.metadata.moving.is_none()
            && let Some((partition, to)) = self.handover.wanted.pop_first()
        {
            self.begin_handover(cx, partition, to);
        }
        if let Some(log_key) = self.handover.leaving
            && let Err(why) = self.try_release(cx, log_key)
        {
            LogManager::keep(cx, log_key);
            self.give_up(cx, why);
        }
    }

    fn begin_handover(&mut self, cx: &mut Context<'_>, partition: TopicPartition, to: ShardId) {
        let owner = cx.shared.cluster.placement.shard_of(partition.topic, partition.index);
        let Some(from) = owner.filter(|from| *from != to) else { return };
        let mut balance = cx.shared.balance();
        if balance.is_stopping {
            return self.handover.wanted.clear();
        }
        balance.is_moving = true;
        drop(balance);
        let number = self.handover.last.map_or(0, |(it, _)| it.number) + 1;
        self.broadcast(cx, || HandoverMessage::Pause(ShardMove { number, partition, from, to }));
    }

    /// Shard 0 gives itself its own message at once, so that it never begins two handovers.
    fn broadcast(&mut self, cx: &mut Context<'_>, message: impl Fn() -> HandoverMessage) {
        for shard in ShardId::all(cx.shared.config.shards).skip(1) {
            post(cx, shard, message());
        }
        self.handover_message(cx, ShardId::FIRST, message());
    }

    /// Handles a message from the shard `sender`.
    pub(super) fn handover_message(
        &mut self,
        cx: &mut Context<'_>,
        sender: ShardId,
        message: HandoverMessage,
    ) {
        match message {
            HandoverMessage::Wanted(moves) => self.handover.request(moves),
            HandoverMessage::Pause(attempt) => self.pause(cx, attempt),
            HandoverMessage::Paused { number, image } => {
                let barrier = &mut self.handover.barrier;
                if number > barrier.number {
                    *barrier = PauseBarrier { number, ..PauseBarrier::default() };
                }
                if number == barrier.number {
                    barrier.shards += 1;
                    barrier.image = image.or(barrier.image.take());
                }
            }
            HandoverMessage::Released(log) => {
                post(cx, self.handover.current().0.to, HandoverMessage::TakeOver(log));
            }
            HandoverMessage::TakeOver(log) => {
                let HandedLog { replica, fences, mut refusals } = *log;
                refusals.transfer(replica.topic_partition, &mut self.produces.order);
                let log_key = LogManager::take_over(cx, replica, fences);
                self.flushes.adopt(cx, log_key);
                cx.counters.balance.moves += 1;
                post(cx, ShardId::FIRST, HandoverMessage::Ended);
            }
            HandoverMessage::Ended => self.end_handover(cx, sender),
            HandoverMessage::Resume(owner) => self.resume(cx, owner),
        }
    }

    fn pause(&mut self, cx: &mut Context<'_>, attempt: ShardMove) {
        let ShardMove { number, partition, from, to } = attempt;
        self.handover.last = Some((attempt, cx.reactor.now()));
        cx.metadata.moving = Some(partition);
        let takes_it = cx.metadata.shard == to && !cx.metadata.stopping;
        let image = takes_it.then(|| Arc::clone(&cx.metadata.image));
        post(cx, from, HandoverMessage::Paused { number, image });
        if cx.metadata.shard == from {
            match self.check_movable(cx, partition) {
                Ok(log_key) => self.handover.leaving = Some(log_key),
                Err(why) => self.give_up(cx, why),
            }
        }
    }

    /// Takes the next steps towards the release of a log. The error says why it has to stay.
    fn try_release(&mut self, cx: &mut Context<'_>, log_key: LogKey) -> Result<(), &'static str> {
        let (ShardMove { number, partition, .. }, paused_at) = self.handover.current();
        if self.check_movable(cx, partition)? != log_key {
            return Err("its log was opened again");
        }
        let wait = if cx.reactor.now() < paused_at + PAUSE_MAX { Ok(()) } else { Err(()) };
        let barrier = &self.handover.barrier;
        if barrier.number != number || barrier.shards < cx.shared.config.shards {
            return wait.or(Err("a shard does not answer in time"));
        }
        if !barrier.image.as_ref().is_some_and(|it| Arc::ptr_eq(it, &cx.metadata.image)) {
            return Err("the cluster is changing");
        }
        let is_drained = self.produces.is_drained(partition)
            && self.offsets.is_drained(partition)
            && self.partition_calls.is_drained(log_key);
        if !is_drained {
            return wait.or(Err("its requests take too long"));
        }
        let Some(mut log) = LogManager::release(cx, log_key) else {
            return wait.or(Err("its disk is too slow"));
        };
        self.handover.leaving = None;
        self.produces.order.transfer(partition, &mut log.refusals);
        self.replication.pushing.partition_left(partition);
        post(cx, ShardId::FIRST, HandoverMessage::Released(Box::new(log)));
        Ok(())
    }

    fn give_up(&mut self, cx: &mut Context<'_>, why: &str) {
        let ShardMove { partition, from, .. } = self.handover.current().0;
        self.handover.leaving = None;
        cx.counters.balance.moves_failed += 1;
        let partition = name_of(cx, partition);
        tracing::info!(partition, shard = %from, why, "a partition stays on its shard");
        post(cx, ShardId::FIRST, HandoverMessage::Ended);
    }

    fn end_handover(&mut self, cx: &mut Context<'_>, owner: ShardId) {
        let (ShardMove { partition, from, to, .. }, paused_at) = self.handover.current();
        if owner == to {
            self.handover.moved_ms = Some(cx.reactor.steady_ms());
            let partition = name_of(cx, partition);
            let pause_ms = (cx.reactor.now() - paused_at).as_millis() as u64;
            tracing::info!(partition, %from, %to, pause_ms, "moved a partition to another shard");
        }
        cx.shared.balance().is_moving = false;
        self.broadcast(cx, || HandoverMessage::Resume(owner));
    }

    fn resume(&mut self, cx: &mut Context<'_>, owner: ShardId) {
        let ShardMove { partition, to, .. } = self.handover.current().0;
        cx.metadata.moving = None;
        if owner == to && owner != cx.metadata.shard {
            cx.metadata.set_location(partition, PartitionLocation::OtherShard(owner));
        }
        self.produces.resume_held(cx, owner);
        self.partition_calls.resume_held(cx, owner);
        self.offsets.resume_postponed(cx);
        self.fetches.logs_changed(cx);
    }
}
