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
//! handover waits for no follower, for no flush and for no upload to the bucket. Reads go on until
//! the log is released. A read that misses it then is repeated.
//!
//! Invariants:
//! - Both owners have the same metadata, and no shard applies a delta or begins to stop while it
//!   is paused. So a deletion, an election or a stop comes before or after a handover.
//! - The old owner may give up until it releases the log. After that nothing can fail.
//! - The log passes through shard 0, which therefore gets the old owner's checkpoints first.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlog_api::MetadataCache;
use ringlog_dirs::blocking::partition_dir;
use ringlog_ids::ShardId;
use ringlog_metadata::{MetadataImage, TopicPartition};
use ringlog_partition::slab::LogKey;
use ringlog_partition::topics::PartitionLocation;
use ringlog_store::{LogMoveStep, LogState};

use super::Components;
use crate::context::Context;
use crate::context::LogStore;
use crate::logs::lifecycle::LogManager;
use crate::message::BusMessage;
use crate::message::handover::{HandedLog, HandoverMessage, ShardMove};

/// How long the old owner waits for the other shards and for its disk, before it gives up. The
/// partition's producers wait for this long too.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// One shard's part in the handovers.
#[derive(Default)]
pub struct ShardHandover {
    /// On shard 0: the partitions that are still to move.
    wanted: BTreeMap<TopicPartition, (ShardId, MoveOrigin)>,
    /// On shard 0: who has asked for the last move.
    origin: Option<MoveOrigin>,
    /// On shard 0: the steady clock's milliseconds when the last partition has moved.
    pub moved_ms: Option<i64>,
    /// The last move for which this shard has paused, and when.
    last: Option<(ShardMove, Instant)>,
    /// On the old owner: the log, until it is released or kept.
    leaving: Option<LogKey>,
    barrier: PauseBarrier,
}

/// Who has asked for a move.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum MoveOrigin {
    Operator,
    Balancer,
}

/// On the old owner: the shards that have paused. Their messages can arrive before that of shard 0.
#[derive(Default)]
struct PauseBarrier {
    /// The number of the newest move of which a shard has told.
    number: u64,
    /// How many shards have paused for that move.
    shards: usize,
    /// The metadata of the new owner.
    image: Option<Arc<MetadataImage>>,
}

impl PauseBarrier {
    /// A shard has paused for the move `number`. Only the new owner sends its `image`.
    fn add(&mut self, number: u64, image: Option<Arc<MetadataImage>>) {
        if number > self.number {
            *self = PauseBarrier { number, ..PauseBarrier::default() };
        }
        // A slow shard's message can be about a move that was given up long ago.
        if number == self.number {
            self.shards += 1;
            self.image = image.or(self.image.take());
        }
    }
}

/// How an attempt to release the log has ended. The texts are for the broker's log output.
enum Release {
    /// The log is on its way to the new owner.
    Done,
    /// The log cannot leave yet. The text says why it stays if that lasts until [`PAUSE_MAX`].
    Wait(&'static str),
    /// The log stays.
    GiveUp(&'static str),
}

impl ShardHandover {
    /// Asks for the moves of these partitions to these shards. Only shard 0 may call this.
    pub fn request(&mut self, moves: Vec<(TopicPartition, ShardId)>, origin: MoveOrigin) {
        self.wanted.extend(moves.into_iter().map(|(partition, to)| (partition, (to, origin))));
    }

    /// Whether a partition is moving, or is still to move.
    pub fn is_active(&self, metadata: &MetadataCache) -> bool {
        metadata.moving.is_some() || !self.wanted.is_empty()
    }

    /// When [`Components::continue_handover`] has something to do, even if nothing happens.
    pub fn deadline(&self, cx: &Context<'_>) -> Option<Instant> {
        if cx.metadata.moving.is_none() && !self.wanted.is_empty() {
            return Some(cx.reactor.now());
        }
        self.leaving.map(|_| self.gives_up_at())
    }

    /// Asserts that no log and no request is held for a handover that nobody will end.
    pub fn check_invariants(&self, metadata: &MetadataCache, logs: &LogStore) {
        assert!(self.wanted.is_empty() || metadata.shard == ShardId::FIRST, "only shard 0 plans");
        let Some((attempt, _)) = self.last else {
            return assert!(metadata.moving.is_none(), "requests are held only for a handover");
        };
        assert!(metadata.moving.is_none_or(|partition| partition == attempt.partition));
        if self.leaving.is_some() {
            assert_eq!(metadata.shard, attempt.from, "only the old owner has a log to release");
            assert!(metadata.moving.is_some(), "a log does not leave after the shards resume");
        }
        if let Some(PartitionLocation::Leader(log_key) | PartitionLocation::Follower(log_key)) =
            metadata.location(attempt.partition)
            && let Some(replica) = logs.get(log_key)
            && replica.state() == LogState::Moving(LogMoveStep::ChangingShard)
        {
            assert_eq!(self.leaving, Some(log_key), "a log whose move was given up serves again");
        }
    }

    fn current(&self) -> (ShardMove, Instant) {
        self.last.expect("a handover begins with a pause")
    }

    fn gives_up_at(&self) -> Instant {
        self.current().1 + PAUSE_MAX
    }
}

fn post(cx: &mut Context<'_>, to: ShardId, message: HandoverMessage) {
    cx.post(to, BusMessage::ShardMove(message));
}

fn name_of(metadata: &MetadataCache, partition: TopicPartition) -> Option<String> {
    let topic = metadata.topics.with_id(partition.topic)?;
    Some(partition_dir(&topic.name.name, partition.index))
}

impl Components {
    /// Once a turn: shard 0 begins the next handover, and an old owner releases its log if it can.
    pub fn continue_handover(&mut self, cx: &mut Context<'_>) {
        if cx.metadata.moving.is_none()
            && let Some((partition, (to, origin))) = self.handover.wanted.pop_first()
        {
            self.handover.origin = Some(origin);
            self.begin_handover(cx, partition, to);
        }
        let Some(log_key) = self.handover.leaving else { return };
        match self.try_release(cx, log_key) {
            Release::Done => {}
            Release::Wait(_) if cx.reactor.now() < self.handover.gives_up_at() => {}
            Release::Wait(why) | Release::GiveUp(why) => {
                LogManager::keep(cx, log_key);
                self.give_up(cx, why);
            }
        }
    }

    fn begin_handover(&mut self, cx: &mut Context<'_>, partition: TopicPartition, to: ShardId) {
        // The partition may have been deleted or moved since its move was asked for.
        let owner = cx.shared.cluster.placement.shard_of(partition.topic, partition.index);
        let Some(from) = owner.filter(|from| *from != to) else { return };
        // The stop takes the same lock, so either it waits for this handover, or none begins.
        let mut balance = cx.shared.balance();
        if balance.is_stopping {
            self.handover.wanted.clear();
            return;
        }
        balance.is_moving = true;
        drop(balance);
        let number = self.handover.last.map_or(0, |(last, _)| last.number) + 1;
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
            HandoverMessage::Wanted(moves) => self.handover.request(moves, MoveOrigin::Operator),
            HandoverMessage::Pause(attempt) => self.pause(cx, attempt),
            HandoverMessage::Paused { number, image } => self.handover.barrier.add(number, image),
            HandoverMessage::Released(log) => {
                post(cx, self.handover.current().0.to, HandoverMessage::TakeOver(log));
            }
            HandoverMessage::TakeOver(log) => {
                let HandedLog { log, mut refusals } = *log;
                refusals.transfer(log.topic_partition(), &mut self.produces.order);
                let log_key = LogManager::take_over(cx, log);
                self.flushes.adopt(cx.logs, log_key);
                self.tier.replicas.adopt(cx.logs, log_key);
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
        let takes_log = cx.metadata.shard == to && !cx.metadata.stopping;
        let image = takes_log.then(|| Arc::clone(&cx.metadata.image));
        // The bus keeps the order, so this arrives after all writes that this shard has passed on.
        post(cx, from, HandoverMessage::Paused { number, image });
        if cx.metadata.shard == from {
            match self.check_movable(cx, partition) {
                Ok(log_key) => self.handover.leaving = Some(log_key),
                Err(why) => self.give_up(cx, why),
            }
        }
    }

    /// Takes the next steps towards the release of a log.
    fn try_release(&mut self, cx: &mut Context<'_>, log_key: LogKey) -> Release {
        let ShardMove { number, partition, .. } = self.handover.current().0;
        // The log has gone on working since the pause, so any obstacle may have come up.
        match self.check_movable(cx, partition) {
            Ok(current_key) if current_key == log_key => {}
            Ok(_) => return Release::GiveUp("its log was opened again"),
            Err(why) => return Release::GiveUp(why),
        }
        let barrier = &self.handover.barrier;
        if barrier.number != number || barrier.shards < cx.shared.config.shards {
            return Release::Wait("a shard does not answer in time");
        }
        // With other metadata, the new owner could miss a change of the partition, or undo one.
        if !barrier.image.as_ref().is_some_and(|image| Arc::ptr_eq(image, &cx.metadata.image)) {
            return Release::GiveUp("the cluster is changing");
        }
        let is_drained = self.produces.is_drained(partition)
            && self.offsets.is_drained(partition)
            && self.partition_calls.is_drained(log_key);
        if !is_drained {
            return Release::Wait("its requests take too long");
        }
        let Some(mut log) = LogManager::release(cx, log_key) else {
            return Release::Wait("its disk is too slow");
        };
        self.handover.leaving = None;
        self.produces.order.transfer(partition, &mut log.refusals);
        self.replication.pushing.partition_left(partition);
        post(cx, ShardId::FIRST, HandoverMessage::Released(Box::new(log)));
        Release::Done
    }

    fn give_up(&mut self, cx: &mut Context<'_>, why: &str) {
        let ShardMove { partition, from, .. } = self.handover.current().0;
        self.handover.leaving = None;
        cx.counters.balance.moves_failed += 1;
        let partition = name_of(cx.metadata, partition);
        tracing::info!(partition, shard = %from, why, "a partition stays on its shard");
        post(cx, ShardId::FIRST, HandoverMessage::Ended);
    }

    fn end_handover(&mut self, cx: &mut Context<'_>, owner: ShardId) {
        let (ShardMove { partition, from, to, .. }, paused_at) = self.handover.current();
        if owner == to {
            self.handover.moved_ms = Some(cx.reactor.steady_ms());
            let partition = name_of(cx.metadata, partition);
            let pause_ms = (cx.reactor.now() - paused_at).as_millis() as u64;
            tracing::info!(partition, %from, %to, pause_ms, "moved a partition to another shard");
        } else if self.handover.origin == Some(MoveOrigin::Balancer) {
            // The plan's other moves would probably meet the same obstacle, and each of them would
            // hold its partition's producers until then.
            self.handover.wanted.retain(|_, (_, origin)| *origin == MoveOrigin::Operator);
            self.balancer.move_failed();
        }
        cx.shared.balance().is_moving = false;
        self.broadcast(cx, || HandoverMessage::Resume(owner));
    }

    fn resume(&mut self, cx: &mut Context<'_>, owner: ShardId) {
        let ShardMove { partition, to, .. } = self.handover.current().0;
        cx.metadata.moving = None;
        // The new owner has set the location itself, and after a failed move nothing has changed.
        if owner == to && owner != cx.metadata.shard {
            cx.metadata.set_location(partition, PartitionLocation::OtherShard(owner));
        }
        self.produces.resume_held(cx, owner);
        self.partition_calls.resume_held(cx, owner);
        self.offsets.resume_postponed(cx);
        self.tier.replicas.resume_held(cx);
        self.fetches.logs_changed(cx);
    }
}
