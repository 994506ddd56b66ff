//! The controller on shard 0: requests queue here and go to the state machine one at a time, its
//! records go to the metadata log, and committed changes go to the shards as deltas.
//!
//! Invariants:
//! - The next request starts when the previous one's records are durable. The controller does not
//!   wait for the shards, unless they are so far behind that [`PendingReplies`] is full.
//! - A change is answered only after every shard has applied it.

pub mod load;
pub mod producer_ids;
mod queue;
mod replies;
mod snapshots;

use std::sync::Arc;

use ringlog_machines::controller::request::ControllerRequest;
use ringlog_machines::controller::{Append, Command, Controller, Reply};
use ringlog_machines::metadata::names::METADATA_TOPIC_ID;
use ringlog_machines::metadata::snapshot_schedule::SnapshotSchedule;
use ringlog_machines::metadata::{Delta, DeltaQueue, Image, PartitionImage, names};
use ringlog_machines::partition::{Advanced, Partition, TopicName, TopicPartition};
use ringlog_machines::rules::TopicRules;
use ringlog_machines::slab::Key;
use ringlog_shard::buf::Pool;
use ringlog_storage::Log;
use ringlog_wire::ErrorCode;
use ringlog_wire::batch::Batch;

use self::queue::{Queue, QueuedRequest};
use self::replies::{Origin, PendingReplies};
use self::snapshots::Snapshots;
use crate::metrics::snapshot::ControllerFigures;
use crate::node::context::{Context, random_uuid};
use crate::node::logs::table::Hosted;
use crate::node::memory::{LogMemory, PoolMemory};
use crate::node::message::{ControllerCaller, Message};
use crate::planted::Bug;

/// What shard 0 is started with.
pub struct ControllerStart {
    /// The controller.
    pub controller: Controller,
    /// The metadata log.
    pub log: Log<LogMemory>,
    /// The memory pool for the metadata log's records.
    pub pool: Pool,
    /// Its snapshots.
    pub snapshots: SnapshotSchedule,
}

/// The controller that runs in this process.
pub struct LocalController {
    machine: Controller,
    /// Where the metadata log is in the shard's table of logs.
    slot: Key,
    /// A separate pool for metadata records, so that the controller keeps working when the shard's
    /// pool is exhausted.
    pool: Pool,
    queue: Queue,
    /// The request whose records are being written.
    current: Option<Origin>,
    deltas: DeltaQueue,
    replies: PendingReplies,
    failed: bool,
    /// The snapshots of its log.
    pub snapshots: Snapshots,
}

impl LocalController {
    /// Starts running an active controller, and adds its log to the shard's logs.
    pub fn start(
        cx: &mut Context<'_>,
        machine: Controller,
        log: Log<LogMemory>,
        pool: Pool,
        snapshots: SnapshotSchedule,
    ) -> LocalController {
        let name = TopicName { name: names::METADATA_TOPIC.into(), id: METADATA_TOPIC_ID };
        let of = TopicPartition { topic: METADATA_TOPIC_ID, index: 0 };
        let voters = PartitionImage::single(cx.shared.config.node_id, machine.epoch());
        let mut partition = Partition::new(Arc::new(name), 0, TopicRules::default(), log, 0);
        partition.apply_metadata(voters.leader, &voters, &mut Advanced::default());
        let slot = cx.logs.insert(Hosted::new(of, partition));
        cx.logs.metadata = Some(slot);
        LocalController {
            machine,
            slot,
            pool,
            queue: Queue::default(),
            current: None,
            deltas: DeltaQueue::new(cx.shared.config.shards, cx.world.image.applied.offset),
            replies: PendingReplies::default(),
            failed: false,
            snapshots: Snapshots::new(cx, slot, snapshots),
        }
    }

    /// The controller's metrics.
    pub fn figures(&self, image: &Image) -> ControllerFigures {
        ControllerFigures {
            is_serving: self.machine.is_serving(),
            is_failed: self.failed,
            topics: image.topics.len(),
            partitions: image.partition_count(),
            snapshot_bytes: self.snapshots.newest_bytes(),
        }
    }

    /// The used bytes and the budget of the metadata log's pool.
    pub fn memory(&mut self) -> (u64, u64) {
        (self.pool.used_bytes() as u64, self.pool.budget_bytes() as u64)
    }

    /// Gives the state machine back, for the stop.
    pub fn into_machine(self) -> Controller {
        self.machine
    }

    /// Handles a request from shard `from` to the controller.
    pub fn asked(
        &mut self,
        cx: &mut Context<'_>,
        from: usize,
        caller: ControllerCaller,
        request: ControllerRequest,
        bytes: usize,
    ) {
        let asked = QueuedRequest { from, caller, request, bytes };
        let refusal = match () {
            () if self.failed => Some(ErrorCode::KafkaStorageError),
            () if cx.world.stopping => Some(ErrorCode::NotController),
            () if !self.queue.push(asked) => Some(ErrorCode::RequestTimedOut),
            () => None,
        };
        if let Some(code) = refusal {
            return cx.post(from, Message::Controlled { caller, answer: Err(code) });
        }
        self.run_queued(cx);
    }

    /// Gives the machine its next requests, until one has to wait for its records.
    fn run_queued(&mut self, cx: &mut Context<'_>) {
        // Loop instead of recursing, so that thousands of immediate answers cannot overflow the
        // stack.
        while self.current.is_none()
            && !self.replies.is_full()
            && let Some(QueuedRequest { from, caller, request, bytes }) = self.queue.pop()
        {
            self.current = Some(Origin { shard: from, caller, bytes });
            // Only one request is in progress at a time, so the token is always 0.
            let commands =
                request.submit(&mut self.machine, cx.core.wall_ms(), 0, &mut random_uuid);
            self.run_commands(cx, commands);
        }
    }

    fn run_commands(&mut self, cx: &mut Context<'_>, commands: Vec<Command>) {
        for command in commands {
            match command {
                Command::Append(append) => self.append_metadata(cx, &append),
                Command::Publish(delta) => broadcast(cx, self.deltas.publish(delta)),
                Command::Reply(_, reply) => self.reply(cx, reply),
                Command::Stopped(_) => {}
            }
        }
    }

    fn append_metadata(&mut self, cx: &mut Context<'_>, append: &Append) {
        let now_ms = cx.core.wall_ms();
        self.snapshots.appended(now_ms, append.batch.len());
        let slot = self.slot;
        let Some(hosted) = cx.logs.get_mut(slot) else { return };
        let log = &mut hosted.partition.log;
        // Nothing reads the metadata log's written chunks, so do not cache them.
        log.evict(u64::MAX);
        match append_batch(log, now_ms, &mut PoolMemory(&mut self.pool), append) {
            Ok(()) => cx.logs.touch(slot),
            Err(why) => self.fail(cx, &why),
        }
    }

    /// Tells the state machine how much of the metadata log is durable now.
    pub fn progress(&mut self, cx: &mut Context<'_>) {
        let Some(hosted) = cx.logs.get(self.slot) else { return };
        if let Some(failure) = hosted.partition.log.failure() {
            let why = failure.to_string();
            return self.fail(cx, &why);
        }
        let log = &hosted.partition.log;
        let durable = Bug::PublishEarly.corrupt(log.durable_offset(), log.written_offset());
        let commands = self.machine.committed(durable);
        self.run_commands(cx, commands);
        self.run_queued(cx);
    }

    /// The metadata log cannot be written: topics stay as they are until the process starts anew.
    fn fail(&mut self, cx: &mut Context<'_>, why: &str) {
        if std::mem::replace(&mut self.failed, true) {
            return;
        }
        tracing::error!(
            why,
            "the metadata log failed: repair the disk and restart the broker. Until then, topics \
             and settings cannot change, and no new blocks of producer ids can be allocated"
        );
        self.machine.failed();
        let current = self.current.take().map(|origin| (origin.shard, origin.caller));
        let waiting = std::iter::from_fn(|| self.queue.pop());
        let waiting: Vec<_> = waiting.map(|asked| (asked.from, asked.caller)).collect();
        for (from, caller) in current.into_iter().chain(waiting) {
            let answer = Err(ErrorCode::KafkaStorageError);
            cx.post(from, Message::Controlled { caller, answer });
        }
    }

    /// A shard has applied the delta in flight.
    pub fn delta_applied(&mut self, cx: &mut Context<'_>) {
        broadcast(cx, self.deltas.shard_applied());
        while let Some((origin, reply)) = self.replies.pop_ready(self.deltas.applied_offset()) {
            send_reply(cx, origin, reply);
        }
        self.run_queued(cx);
    }

    /// Completes the current request. Even a rejection waits for the shards: a client that is told
    /// that a topic already exists expects to find it.
    fn reply(&mut self, cx: &mut Context<'_>, reply: Reply) {
        let Some(origin) = self.current.take() else { return };
        let offset = self.deltas.published_offset();
        let needs_shards = !matches!(reply, Reply::ProducerIds(_) | Reply::DescribeQuorum(_));
        if needs_shards && self.deltas.applied_offset() < offset {
            self.replies.push(offset, origin, reply);
        } else {
            send_reply(cx, origin, reply);
        }
    }
}

fn send_reply(cx: &mut Context<'_>, origin: Origin, reply: Reply) {
    cx.post(origin.shard, Message::Controlled { caller: origin.caller, answer: Ok(reply) });
}

fn broadcast(cx: &mut Context<'_>, delta: Option<Arc<Delta>>) {
    let Some(delta) = delta else { return };
    for shard in 0..cx.shared.config.shards {
        cx.post(shard, Message::Delta(Arc::clone(&delta)));
    }
}

/// Appends one of the controller's batches at the offset that the controller has assigned.
///
/// # Errors
/// Says why the log did not take it.
pub fn append_batch(
    log: &mut Log<LogMemory>,
    now_ms: i64,
    memory: &mut PoolMemory<'_>,
    append: &Append,
) -> Result<(), String> {
    assert!(log.end_offset() == append.base_offset, "the controller is the log's only writer");
    let (batch, _) = Batch::parse(&append.batch).map_err(|error| error.to_string())?;
    let appended =
        log.append(now_ms, memory, &batch, append.epoch).map_err(|error| error.to_string())?;
    assert!(appended.last_offset + 1 == append.next_offset, "as many records as were staged");
    Ok(())
}
