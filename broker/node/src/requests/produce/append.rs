//! Validates a batch and appends it, on the shard that owns its partition.

use ringlog_dirs::log_dirs::LogDir;
use ringlog_dirs::space::SpaceAccount;
use ringlog_ids::WallTime;
use ringlog_metrics::refusals::ResponsibleParty;
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_partition::condition::AppendCondition;
use ringlog_partition::refused::Overflow;
use ringlog_partition::replica::{AckWaiter, Acks, Partition, ReplicaRole};
use ringlog_partition::slab::LogKey;
use ringlog_partition::topics::PartitionLocation;
use ringlog_partition::validate;
use ringlog_partition::validate::ProduceError;
use ringlog_shard::buf::ReceiveChunk;
use ringlog_storage::AppendInfo;
use ringlog_store::{LogChunk, LogMemory, LogState, PoolMemory};
use ringlog_wire::batch::{Batch, HEADER_BYTES};
use ringlog_wire::error::ErrorCode;

use super::verify::{UnverifiedBatch, origin_of};
use super::{AppendOutcome, AppendParams, BatchStage, IncomingBatch, PendingProduces};
use crate::context::{Context, work};
use crate::requests::opening::will_lead;

/// What a batch of `bytes` has to wait for before the log `log_key` can take it. This first
/// tries to free memory for the batch.
pub(super) fn transient_wait(
    cx: &mut Context<'_>,
    log_key: LogKey,
    stage: BatchStage,
    bytes: usize,
) -> Option<ExhaustedResource> {
    // Each partition of a request may begin a chunk, however small its batch is.
    let has_memory = cx.store().reclaim_for_records(bytes) || cx.reactor.pool().free_bytes() > 0;
    let replica = cx.logs.get(log_key)?;
    let is_moving = match stage {
        // A verification holds only for this opening of the log.
        BatchStage::Verified(..) => replica.state().is_switching(),
        BatchStage::Received | BatchStage::Checked => {
            matches!(replica.state(), LogState::Moving(_))
        }
    };
    let reason = if is_moving {
        ExhaustedResource::OpenLog
    } else if replica.partition().log.has_many_unsealed_segments() {
        ExhaustedResource::SegmentRoll
    } else if !has_memory {
        ExhaustedResource::RecordMemory
    } else {
        return None;
    };
    let is_lasting =
        replica.state().is_removing() || replica.is_failed() || cx.log_dir(log_key).is_down();
    // Waiting would not help such a log, so the batch goes on and is refused.
    (!is_lasting).then_some(reason)
}

/// Queues the answer for an appended batch until the partition has what `acks` asks for.
fn wait_for_acks(
    partition: &mut Partition<LogMemory>,
    acks: Acks,
    appended: &AppendInfo,
    waiter: AckWaiter,
) {
    let AppendInfo { base_offset, last_offset, log_append_time, .. } = *appended;
    partition.wait(acks, last_offset + 1, AckWaiter { base_offset, log_append_time, ..waiter });
}

/// Whether a batch was received into a separate chunk at exactly the position that its log needs,
/// so that the log can adopt the chunk without a copy.
fn was_received_in_place(
    partition: &Partition<LogMemory>,
    wall_time: WallTime,
    batch: &Batch<'_>,
    pooled: Option<&ReceiveChunk>,
) -> bool {
    pooled.is_some_and(|chunk| {
        std::ptr::eq(batch.body(), &chunk[HEADER_BYTES..])
            // Copy a batch that fits the log's last chunk, or that chunk would be cached mostly
            // empty.
            && partition.log.chunk_space() < batch.header().size()
            && partition.log.position_in_block(wall_time, batch.header()) == Some(chunk.start())
    })
}

/// Refuses a conditional batch unless the log is as its producer has seen it.
#[cold]
fn check_condition(
    partition: &Partition<LogMemory>,
    condition: AppendCondition,
) -> Result<(), ProduceError> {
    partition.check_epoch(condition.leader_epoch).map_err(|code| ProduceError::new(code, ""))?;
    if partition.log.end_offset() != condition.end_offset {
        return Err(ProduceError::new(AppendCondition::UNMET, "The log ends at another offset."));
    }
    Ok(())
}

/// Makes room for `bytes` in `account`, or says why the log directory does not take it.
fn reserve_disk_space(
    dir: &LogDir,
    account: &mut SpaceAccount,
    bytes: usize,
) -> Result<(), &'static str> {
    if dir.is_down() {
        return Err("The broker's disk hangs or fails.");
    }
    if !account.admit(&dir.space, bytes as u64) {
        return Err("The broker's disk is nearly full.");
    }
    Ok(())
}

impl PendingProduces {
    /// Validates and appends one partition's records, now or after they have waited. Records whose
    /// transaction needs verification are stored in `params` instead.
    pub(super) fn append_or_queue(
        &mut self,
        cx: &mut Context<'_>,
        incoming: IncomingBatch,
        location: Option<PartitionLocation>,
        params: &mut AppendParams,
        records: Option<&[u8]>,
    ) -> Result<(), ProduceError> {
        // A batch never overtakes those that wait for the same partition.
        let outcome = match self.queues.reason(incoming.to) {
            Some(reason) => AppendOutcome::Wait(reason),
            None => self.append_if_leader(cx, incoming, location, params, records)?,
        };
        match outcome {
            AppendOutcome::Appended => Ok(()),
            AppendOutcome::NeedsVerification(batch) => {
                // The caller asks the coordinator once for all batches of the request.
                params.unverified.push(batch);
                Ok(())
            }
            AppendOutcome::Wait(reason) => {
                let pooled = params.pooled.take();
                let records = records.or(pooled.as_deref()).unwrap_or_default();
                self.hold(cx, incoming, params, records, reason)
            }
        }
    }

    /// Tries to append records that no earlier batch is ahead of. Each refusal is noted in
    /// `ProducerOrder`, so that the producer's next batch cannot overtake the refused one.
    pub(super) fn append_if_leader(
        &mut self,
        cx: &mut Context<'_>,
        incoming: IncomingBatch,
        location: Option<PartitionLocation>,
        params: &mut AppendParams,
        records: Option<&[u8]>,
    ) -> Result<AppendOutcome, ProduceError> {
        let now_ms = cx.reactor.steady_ms();
        let log_key = match location {
            Some(PartitionLocation::Leader(log_key)) if incoming.stage.holds_for(log_key) => {
                log_key
            }
            Some(PartitionLocation::Opening) if will_lead(cx, incoming.to) => {
                return Ok(AppendOutcome::Wait(ExhaustedResource::OpenLog));
            }
            _ => {
                let has_failed_as_leader = location == Some(PartitionLocation::Failed)
                    && cx.metadata.role(incoming.to) == ReplicaRole::Leader;
                let code = if has_failed_as_leader {
                    ErrorCode::KafkaStorageError
                } else {
                    ErrorCode::NotLeaderOrFollower
                };
                // This node may be the leader by the time that the next batch arrives.
                let records = params.records(records).unwrap_or_default();
                let refusal = ProduceError::new(code, "");
                return Err(self.order.on_refused(incoming.to, records, refusal, None, now_ms));
            }
        };
        let allowance_before = params.allowance.work;
        let outcome = self.check_and_append(cx, incoming, log_key, params, records);
        params.allowance.settle(&self.codecs);
        // A valid batch without compression has used no codec, and needs none of this.
        let codec_work = allowance_before - params.allowance.work;
        if codec_work > 0 || matches!(outcome, Ok(AppendOutcome::Wait(_)) | Err(_)) {
            cx.logs.add_work(log_key, codec_work);
            self.codecs.trim();
        }
        let Err(refusal) = outcome else { return outcome };
        params.problems_left -= refusal.records.len();
        let records = params.records(records).unwrap_or_default();
        // A failed log may have lost batches that its producer state still knows.
        let log = cx.logs.get(log_key).map(|replica| &replica.partition().log);
        let producers = log.filter(|log| !log.is_failed()).map(|log| log.producers());
        Err(self.order.on_refused(incoming.to, records, refusal, producers, now_ms))
    }

    /// Validates a batch, admits it to the disk, and appends it.
    fn check_and_append(
        &mut self,
        cx: &mut Context<'_>,
        incoming: IncomingBatch,
        log_key: LogKey,
        params: &mut AppendParams,
        records: Option<&[u8]>,
    ) -> Result<AppendOutcome, ProduceError> {
        let stage = incoming.stage;
        let records = records.or(params.pooled.as_deref()).unwrap_or_default();
        if let Some(reason) = transient_wait(cx, log_key, stage, records.len()) {
            return Ok(AppendOutcome::Wait(reason));
        }
        let found = cx.logs.for_append(log_key);
        let Some((replica, space)) = found.filter(|(it, _)| !it.state().is_removing()) else {
            let why = "The partition is being closed.";
            return Err(ProduceError::new(ErrorCode::NotLeaderOrFollower, why));
        };
        let wall_time = cx.reactor.wall_time();
        let context = params.context(&replica.partition().rules, wall_time);
        let batch = match stage {
            BatchStage::Received => {
                match params.allowance.check(records, context, &mut self.codecs)? {
                    Some(checked) => checked,
                    // Decompressing this batch would hold the shard up, so a helper does it.
                    None => return Ok(AppendOutcome::Wait(ExhaustedResource::CodecThread)),
                }
            }
            BatchStage::Checked | BatchStage::Verified(..) => {
                validate::checked_earlier(records, context)
            }
        };
        let header = *batch.header();
        // A batch that has to wait passes here again, so the log cannot change before the append.
        if let Some(condition) = AppendCondition::of(&header) {
            check_condition(replica.partition(), condition)?;
        }

        let log_dir = &cx.shared.dirs.open[replica.dir()];
        let reserved = reserve_disk_space(log_dir, space, header.size());
        if reserved.is_err() && log_dir.space.is_full() {
            let whom = format_args!("the producers of {}", replica.partition().topic.name);
            cx.counters.refusals.note(
                cx.reactor.steady_ms(),
                ExhaustedResource::DiskSpace,
                ResponsibleParty::Broker,
                &whom,
            );
        }
        reserved.map_err(|why| ProduceError::new(ErrorCode::KafkaStorageError, why))?;
        // The log checks a producer's sequences. This also covers batches that it has never seen.
        let producers = replica.partition().log.producers();
        self.order.admit(incoming.to, &header, params.is_overtaking, producers)?;

        let partition = replica.partition_mut();
        let origin = origin_of(params.version);
        let claim = cx.metadata.claim(params.transactional_id.as_deref().unwrap_or_default());
        let memory = &mut PoolMemory(cx.reactor.pool());
        let mut copied = header.size();
        let appended = if params.acks == Acks::All && partition.is_under_min_isr() {
            Err(ErrorCode::NotEnoughReplicas)
        } else if let BatchStage::Verified(_, guard) = stage {
            partition.append_verified(guard, origin, wall_time, memory, &batch)
        } else if partition.needs_verification(&header, origin, claim) {
            let why = "Too many transactions are being verified.";
            let guard = partition
                .begin_verification(&header, claim)
                .map_err(|code| ProduceError::new(code, why))?;
            let unverified = UnverifiedBatch::new(cx, log_key, incoming, guard, &batch);
            return Ok(AppendOutcome::NeedsVerification(unverified));
        } else if was_received_in_place(partition, wall_time, &batch, params.pooled.as_ref()) {
            partition.append_in_place(wall_time, &header, |before, head| {
                copied = before.len() + head.len();
                LogChunk::adopt(
                    params.pooled.take().expect("the batch is in pool memory"),
                    before,
                    head,
                )
            })
        } else {
            partition.append(wall_time, memory, &batch)
        };
        let appended = appended
            .map_err(|error| ProduceError::new(error, "The log did not take the batch."))?;

        if !appended.duplicate {
            space.appended(header.size() as u64);
        }
        let record_count = (appended.last_offset + 1 - appended.base_offset) as u64;
        cx.counters.traffic.messages_in += record_count;
        cx.counters.traffic.bytes_in += header.size() as u64;
        cx.counters.copied.to_log += copied as u64;
        // A duplicate waits too, because its original may not be committed yet.
        wait_for_acks(partition, params.acks, &appended, incoming.waiter);
        replica.counts_mut().appended(record_count, header.size());
        cx.logs.add_work(log_key, work::of_append(header.size(), record_count));
        // The commit at the end of the turn writes the batches of all requests together.
        cx.logs.touch(log_key);
        Ok(AppendOutcome::Appended)
    }

    /// The log `log_key` has failed: the retries of its unacknowledged batches must not be
    /// overtaken.
    pub fn log_failed(&mut self, cx: &Context<'_>, log_key: LogKey) {
        let Some(replica) = cx.logs.get(log_key) else {
            return;
        };
        let partition = replica.partition();
        let producers = partition.log.producers();
        let now_ms = cx.reactor.steady_ms();
        self.order.on_log_failed(
            replica.topic_partition(),
            producers,
            partition.high_watermark(),
            now_ms,
        );
    }

    /// Forgets old refusals, and reports who has made their tables overflow.
    pub(super) fn expire_refusals(&mut self, cx: &mut Context<'_>) {
        for overflow in self.order.expire(cx.reactor.steady_ms()) {
            let whom = match overflow {
                Overflow::Topic(id) => {
                    let topic = cx.metadata.topics.with_id(id);
                    format!(
                        "the producers of {}",
                        topic.map_or("a deleted topic", |topic| &topic.name.name)
                    )
                }
                Overflow::Principal(principal) => principal.to_string(),
            };
            cx.refused(ExhaustedResource::RefusedBatches, ResponsibleParty::Client, &whom);
        }
    }
}
