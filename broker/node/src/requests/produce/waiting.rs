//! Holds a partition's batches while a transient condition keeps them from its log.
//!
//! Invariants: a producer's batches are appended in arrival order, because new ones join their
//! partition's queue for as long as it has one. Each batch is answered exactly once. The partitions
//! take turns, also at the helper thread. [`crate::memory::congestion`] bounds the memory.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ringlog_api::MetadataCache;
use ringlog_budgets::account::{MemoryCategory, MemoryCharge};
use ringlog_budgets::turn::TurnTask;
use ringlog_metadata::TopicPartition;
use ringlog_metadata::fair_share::FairShare;
use ringlog_metrics::outcomes::LATE;
use ringlog_metrics::refusals::ResponsibleParty;
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_metrics::waits;
use ringlog_metrics::waits::WaitingRequests;
use ringlog_partition::topics::PartitionLocation;
use ringlog_partition::validate;
use ringlog_partition::validate::{BatchContext, ProduceError};
use ringlog_wire::Uuid;
use ringlog_wire::batch::{Codecs, INFLATED_BYTES_MAX};
use ringlog_wire::error::ErrorCode;

use super::append::transient_wait;
use super::{AppendOutcome, AppendParams, BatchStage, IncomingBatch, PendingProduces, slow};
use crate::context::Context;
use crate::memory::congestion;
use crate::message::{CheckedBatch, JobCompletion};

/// The most checks of all shards at a time. The other unordered helpers stay free for the logs.
const CHECKS_MAX: usize = 8;
/// A partition that takes no batch for this long refuses all that wait. This is twice the time
/// after which producers give up on a request by default.
const STANDSTILL_MAX: Duration = Duration::from_secs(60);

/// A batch that waits.
struct HeldBatch {
    incoming: IncomingBatch,
    records: Bytes,
    params: AppendParams,
    since: Instant,
    memory: MemoryCharge,
}

/// The batches that wait for one partition.
struct AppendQueue {
    /// What the first batch waits for.
    reason: ExhaustedResource,
    /// When the queue began, or when a batch last left it.
    moved_at: Instant,
    /// The batches that have already waited for their transaction. They are older than their
    /// producers' other batches, so they go first.
    verified: VecDeque<HeldBatch>,
    others: VecDeque<HeldBatch>,
}

impl AppendQueue {
    fn queue_for(&mut self, stage: BatchStage) -> &mut VecDeque<HeldBatch> {
        match stage {
            BatchStage::Verified(..) => &mut self.verified,
            BatchStage::Received | BatchStage::Checked => &mut self.others,
        }
    }

    fn pop(&mut self) -> Option<HeldBatch> {
        self.verified.pop_front().or_else(|| self.others.pop_front())
    }
}

/// The waiting batches of one shard. Each queue is in `blocked`, in `unchecked` or at the helper.
#[derive(Default)]
pub struct AppendQueues {
    by_partition: BTreeMap<TopicPartition, AppendQueue>,
    /// The partitions that are tried again and again.
    blocked: VecDeque<TopicPartition>,
    /// The partitions whose first batch waits for the helper.
    unchecked: VecDeque<TopicPartition>,
    is_checking: bool,
    /// The bytes in the queues, and those that wait for their transaction.
    pub backlog: FairShare<Uuid>,
    /// The part of the backlog that waits for transactions, in bytes.
    pub unverified_bytes: usize,
    /// The topics that this shard has declared congested.
    congested: BTreeSet<Uuid>,
}

impl AppendQueues {
    /// What the batches of a partition wait for, if any do.
    #[inline]
    pub fn reason(&self, topic_partition: TopicPartition) -> Option<ExhaustedResource> {
        self.by_partition.get(&topic_partition).map(|queue| queue.reason)
    }

    /// Whether no batch waits.
    pub fn is_empty(&self) -> bool {
        self.by_partition.is_empty()
    }

    /// Whether something waits that sends no signal when it can go on.
    pub fn needs_polling(&self) -> bool {
        !self.blocked.is_empty() || self.needs_helper() || !self.congested.is_empty()
    }

    /// Whether some batches wait only because their producers ask for so much work.
    pub fn has_client_caused_wait(&self, now: Instant) -> bool {
        let mut queues = self.by_partition.values();
        self.is_checking
            || queues
                .any(|it| it.reason == ExhaustedResource::SegmentRoll && now < it.moved_at + LATE)
    }

    /// Whether the queues have to wait until transactions are verified. Their batches may grow a
    /// thousandfold when they are converted to the topic's codec.
    fn awaits_verifications(&self, cx: &Context<'_>) -> bool {
        self.unverified_bytes > cx.account.limit(MemoryCategory::Batches)
    }

    fn needs_helper(&self) -> bool {
        !self.is_checking && !self.unchecked.is_empty()
    }

    fn insert(&mut self, topic_partition: TopicPartition, queue: AppendQueue) {
        let turns = if queue.reason == ExhaustedResource::CodecThread {
            &mut self.unchecked
        } else {
            &mut self.blocked
        };
        turns.push_back(topic_partition);
        self.by_partition.insert(topic_partition, queue);
    }

    /// Gives the next batch to a helper, if one is free.
    fn start_check(&mut self, cx: &mut Context<'_>) {
        if self.is_checking || self.awaits_verifications(cx) {
            return;
        }
        let Some(&topic_partition) = self.unchecked.front() else { return };
        let replica = match cx.metadata.location(topic_partition) {
            // A converted batch may be far larger, so none is made while its log cannot take it.
            Some(PartitionLocation::Leader(log_key))
                if transient_wait(cx, log_key, BatchStage::Received, 0).is_none() =>
            {
                cx.logs.get(log_key)
            }
            _ => None,
        };
        let Some(rules) = replica.map(|it| it.partition().rules) else {
            self.unchecked.pop_front();
            self.blocked.push_back(topic_partition);
            return;
        };
        let take = |checks| (checks < CHECKS_MAX).then_some(checks + 1);
        if cx.shared.pressure.checks.try_update(Relaxed, Relaxed, take).is_err() {
            return;
        }
        self.is_checking = true;
        self.unchecked.pop_front();
        let first = &self.by_partition[&topic_partition].others[0];
        let records = first.records.clone();
        let wall_time = cx.reactor.wall_time();
        let AppendParams { version: produce_version, problems_left: problems_max, .. } =
            first.params;
        cx.spawn_unordered(move || {
            let context = BatchContext { rules: &rules, produce_version, wall_time, problems_max };
            let mut codecs = Codecs::new();
            if rules.compacted {
                // The cleaner holds a whole decompressed batch in memory.
                codecs.allow(INFLATED_BYTES_MAX);
            }
            let checked = validate::check(Some(&records), context, &mut codecs);
            let stored = checked.map(|batch| slow::copy(&batch));
            JobCompletion::BatchChecked(CheckedBatch { topic_partition, stored })
        });
    }
}

fn name_of(metadata: &MetadataCache, topic_partition: TopicPartition) -> String {
    match metadata.topics.with_id(topic_partition.topic) {
        Some(topic) => format!("the partition {}-{}", topic.name.name, topic_partition.index),
        None => "a deleted partition".into(),
    }
}

impl PendingProduces {
    /// Puts a batch into its partition's queue.
    ///
    /// # Errors
    /// The records are no batch, or the slow batches of their topic have used up its share. Clients
    /// choose how slow their batches are, so with all the memory they could hold up everybody.
    #[cold]
    pub(super) fn hold(
        &mut self,
        cx: &mut Context<'_>,
        incoming: IncomingBatch,
        params: &mut AppendParams,
        records: &[u8],
        reason: ExhaustedResource,
    ) -> Result<(), ProduceError> {
        let topic_partition = incoming.to;
        if matches!(incoming.stage, BatchStage::Received) {
            validate::only_batch(records, params.version)?;
        }
        // A queue grows by doubling, so an entry may take twice its size.
        let bytes = records.len() + 2 * size_of::<HeldBatch>();
        let limit = cx.account.limit(MemoryCategory::Batches);
        if reason == ExhaustedResource::CodecThread
            && !congestion::has_share(&self.queues.backlog, topic_partition.topic, bytes, limit)
        {
            cx.refused(
                ExhaustedResource::BatchMemory,
                ResponsibleParty::Client,
                &name_of(cx.metadata, topic_partition),
            );
            let why = "Too many batches are waiting to be decompressed or compressed.";
            let refusal = ProduceError::new(ErrorCode::RequestTimedOut, why);
            let now_ms = cx.reactor.steady_ms();
            return Err(self.order.on_refused(topic_partition, records, refusal, None, now_ms));
        }
        let since = cx.reactor.now();
        if self.queues.reason(topic_partition).is_none() {
            let queue =
                AppendQueue { reason, moved_at: since, verified: [].into(), others: [].into() };
            self.queues.insert(topic_partition, queue);
        }
        let memory = cx.account.charge(MemoryCategory::Batches, bytes);
        self.queues.backlog.add(&topic_partition.topic, memory.bytes());
        let records = Bytes::copy_from_slice(records);
        let held = HeldBatch { incoming, records, params: params.for_later(), since, memory };
        let queue = self
            .queues
            .by_partition
            .get_mut(&topic_partition)
            .expect("the partition has a queue now");
        queue.queue_for(incoming.stage).push_back(held);
        Ok(())
    }

    /// Once a turn: appends the batches that can go on, and gives a slow one to a helper.
    pub fn resume_queues(&mut self, cx: &mut Context<'_>) {
        for _ in 0..self.queues.blocked.len() {
            if !cx.turn.has_time(TurnTask::QueuedBatches)
                || !cx.turn.try_spend(TurnTask::AppendRetries)
            {
                break;
            }
            let Some(topic_partition) = self.queues.blocked.pop_front() else { break };
            self.resume_queue(cx, topic_partition);
        }
        self.queues.start_check(cx);
        self.publish_congestion(cx);
    }

    /// Tells all shards which topics are congested on this one.
    pub fn publish_congestion(&mut self, cx: &Context<'_>) {
        if cx.account.used(MemoryCategory::Batches) == 0 && self.queues.congested.is_empty() {
            return;
        }
        let limit = cx.account.limit(MemoryCategory::Batches);
        let congested = congestion::congested_topics(&self.queues.backlog, limit);
        if congested != self.queues.congested {
            cx.shared.pressure.congestion.set(cx.metadata.shard, congested.clone());
            self.queues.congested = congested;
        }
    }

    /// Appends a partition's batches until one has to wait, or the turn's budget is spent.
    fn resume_queue(&mut self, cx: &mut Context<'_>, topic_partition: TopicPartition) {
        let mut queue =
            self.queues.by_partition.remove(&topic_partition).expect("a listed partition waits");
        let location = cx.metadata.location(topic_partition);
        while let Some(mut held) = queue.pop() {
            let work = cx.turn.units_left(TurnTask::QueuedBatches) as u64;
            if work == 0 || self.queues.awaits_verifications(cx) {
                queue.queue_for(held.incoming.stage).push_front(held);
                self.queues.by_partition.insert(topic_partition, queue);
                self.queues.blocked.push_back(topic_partition);
                return;
            }
            held.params.allowance.work = work;
            let tried = self.append_if_leader(
                cx,
                held.incoming,
                location,
                &mut held.params,
                Some(&held.records),
            );
            cx.turn.spend(TurnTask::QueuedBatches, (work - held.params.allowance.work) as usize);
            let result = match tried {
                Ok(AppendOutcome::Appended) => Ok(()),
                Ok(AppendOutcome::NeedsVerification(batch)) => {
                    held.params.unverified.push(batch);
                    Ok(())
                }
                Err(refusal) => Err(refusal),
                Ok(AppendOutcome::Wait(reason)) => {
                    queue.reason = reason;
                    queue.queue_for(held.incoming.stage).push_front(held);
                    return if cx.reactor.now() < queue.moved_at + STANDSTILL_MAX {
                        self.queues.insert(topic_partition, queue)
                    } else {
                        self.give_up(cx, topic_partition, queue)
                    };
                }
            };
            cx.turn.spend(TurnTask::QueuedBatches, held.memory.bytes());
            queue.moved_at = cx.reactor.now();
            self.finish(cx, held, result);
        }
    }

    /// Refuses all batches of a queue together, so that none of them overtakes another.
    fn give_up(
        &mut self,
        cx: &mut Context<'_>,
        topic_partition: TopicPartition,
        mut queue: AppendQueue,
    ) {
        cx.refused(
            ExhaustedResource::DiskTime,
            ResponsibleParty::Broker,
            &name_of(cx.metadata, topic_partition),
        );
        let why = queue.reason.description().remedy;
        while let Some(held) = queue.pop() {
            let refusal = ProduceError::new(ErrorCode::RequestTimedOut, why);
            let now_ms = cx.reactor.steady_ms();
            let refusal =
                self.order.on_refused(topic_partition, &held.records, refusal, None, now_ms);
            self.finish(cx, held, Err(refusal));
        }
    }

    fn finish(
        &mut self,
        cx: &mut Context<'_>,
        mut held: HeldBatch,
        result: Result<(), ProduceError>,
    ) {
        self.queues.backlog.remove(&held.incoming.to.topic, held.memory.bytes());
        self.verify(cx, &mut held.params);
        if let Err(refusal) = result {
            self.refuse_later(cx, held.params.on_behalf, held.incoming, refusal);
        }
    }

    /// Takes a helper's verdict on a batch. Its queue goes on at the end of the turn.
    pub fn batch_checked(&mut self, cx: &mut Context<'_>, checked: CheckedBatch) {
        let CheckedBatch { topic_partition, stored } = checked;
        cx.shared.pressure.checks.fetch_sub(1, Relaxed);
        self.queues.is_checking = false;
        self.queues.blocked.push_front(topic_partition);
        let queue =
            self.queues.by_partition.get_mut(&topic_partition).expect("the batch has waited");
        queue.moved_at = cx.reactor.now();
        let mut held = queue.others.pop_front().expect("the batch has waited");
        match stored {
            Ok(stored) => {
                held.records = stored.into();
                held.incoming.stage = BatchStage::Checked;
                queue.others.push_front(held);
            }
            Err(refusal) => {
                if refusal.is_over_allowance() {
                    let name = name_of(cx.metadata, topic_partition);
                    let what = format_args!("a batch for {name} that decompresses to too much");
                    cx.refused(ExhaustedResource::FixedLimit, ResponsibleParty::Client, &what);
                }
                self.finish(cx, held, Err(refusal));
            }
        }
    }

    /// What the partitions' batches wait for.
    pub fn waits(&self, cx: &Context<'_>) -> Vec<WaitingRequests> {
        let mut list = Vec::new();
        for (topic_partition, queue) in &self.queues.by_partition {
            if let Some(first) = queue.verified.front().or(queue.others.front()) {
                let waited = cx.reactor.now() - first.since;
                waits::tally(&mut list, queue.reason, waited, || {
                    name_of(cx.metadata, *topic_partition)
                });
            }
        }
        list
    }
}
