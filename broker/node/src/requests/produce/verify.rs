//! Transaction verification: a transaction's first batch in a partition waits until the coordinator
//! confirms that the partition was added (rules 33 and 34 of `wire/PROTOCOL.md`).
//!
//! Invariants: a producer's batches for one partition are appended in arrival order, because later
//! batches wait for the same verification. [`crate::memory::congestion`] bounds the waiting
//! batches. Every waiting batch is answered exactly once.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringlog_budgets::account::{MemoryCategory, MemoryCharge};
use ringlog_coordinators::{CoordinatorResponse, TypedRequest, txn};
use ringlog_metadata::TopicPartition;
use ringlog_partition::replica::{AckWaiter, VerificationGuard};
use ringlog_partition::slab::{LogKey, VerificationKey, next_key};
use ringlog_partition::validate::ProduceError;
use ringlog_storage::producer::AppendOrigin;
use ringlog_wire::batch::Batch;
use ringlog_wire::error::ErrorCode;

use super::{
    AppendParams, BatchStage, IncomingBatch, PendingProduces, count_refusal, fail_unacked, slow,
};
use crate::context::Context;
use crate::message::event::TxnVerification;
use crate::message::{BusMessage, CoordinatorCaller, ProduceOrigin, ProducedPartition};

/// The first Produce version whose transactions are of version 2 (KIP-890).
const VERSION_2_FROM: i16 = 12;
/// The first Produce version whose clients know TRANSACTION_ABORTABLE.
const ABORTABLE_FROM: i16 = 11;

/// A batch that waits for its transaction to be verified.
#[derive(Debug)]
pub struct UnverifiedBatch {
    log_key: LogKey,
    topic_partition: TopicPartition,
    waiter: AckWaiter,
    guard: VerificationGuard,
    producer: (i64, i16),
    /// The checked batch, as it will be stored.
    records: Vec<u8>,
    memory: MemoryCharge,
}

impl UnverifiedBatch {
    /// Copies a checked batch, and charges the copy to the shard's account.
    pub(super) fn new(
        cx: &Context<'_>,
        log_key: LogKey,
        incoming: IncomingBatch,
        guard: VerificationGuard,
        batch: &Batch<'_>,
    ) -> UnverifiedBatch {
        let header = batch.header();
        let records = slow::copy(batch);
        let memory = cx
            .account
            .charge(MemoryCategory::Batches, records.len() + size_of::<UnverifiedBatch>());
        UnverifiedBatch {
            log_key,
            topic_partition: incoming.to,
            waiter: incoming.waiter,
            guard,
            producer: (header.producer_id, header.producer_epoch),
            records,
            memory,
        }
    }
}

/// A verification in flight, and the batches that wait for its result.
#[derive(Debug)]
pub struct PendingVerification {
    transactional_id: Arc<str>,
    /// In ascending order.
    asked: Vec<TopicPartition>,
    waiting: Vec<(UnverifiedBatch, BatchOwner)>,
}

impl PendingVerification {
    /// Whether batches for this partition wait for the result.
    pub(super) fn concerns(&self, partition: TopicPartition) -> bool {
        self.asked.binary_search(&partition).is_ok()
    }
}

/// The request that a waiting batch belongs to.
#[derive(Clone, Copy, Debug)]
struct BatchOwner {
    on_behalf: ProduceOrigin,
    version: i16,
}

/// The checks that apply to the batches of a Produce request of this version.
pub fn origin_of(version: i16) -> AppendOrigin {
    if version >= VERSION_2_FROM { AppendOrigin::ClientOfVersion2 } else { AppendOrigin::Client }
}

/// The error for a producer whose transaction was not verified. Clients from before KIP-890 know
/// only a few codes. Among those, NOT_ENOUGH_REPLICAS makes them retry without refreshing metadata.
fn refusal_of(code: ErrorCode, version: i16) -> ProduceError {
    use ErrorCode::*;
    match code {
        NetworkException | CoordinatorLoadInProgress | CoordinatorNotAvailable | NotCoordinator => {
            ProduceError::new(NotEnoughReplicas, "The transaction could not be verified yet.")
        }
        // Clients with transaction version 2 expect this error while the previous transaction ends.
        ConcurrentTransactions if version < VERSION_2_FROM => ProduceError::new(
            NotEnoughReplicas,
            "The previous transaction is still being completed.",
        ),
        ProducerFenced => ProduceError::new(InvalidProducerEpoch, "The producer is fenced."),
        TransactionAbortable if version < ABORTABLE_FROM => {
            ProduceError::new(InvalidTxnState, "The transaction must be aborted.")
        }
        InvalidTxnState => {
            ProduceError::new(InvalidTxnState, "The partition is not part of the transaction.")
        }
        code => ProduceError::new(code, "The transaction was not verified."),
    }
}

impl PendingProduces {
    /// Asks the coordinator to verify a request's waiting batches. A batch joins a verification
    /// that is already in flight for its partition, if there is one.
    pub(super) fn verify(&mut self, cx: &mut Context<'_>, params: &mut AppendParams) {
        let owner = BatchOwner { on_behalf: params.on_behalf, version: params.version };
        let Some(transactional_id) = params.transactional_id.clone() else { return };
        let key = next_key(&mut self.verifications);
        let mut asked = BTreeSet::new();
        let mut waiting = Vec::new();
        let mut producer = None;
        for batch in params.unverified.drain(..) {
            self.queues.backlog.add(&batch.topic_partition.topic, batch.memory.bytes());
            self.queues.unverified_bytes += batch.memory.bytes();
            let replica = cx.logs.get(batch.log_key);
            let (producer_id, epoch) = batch.producer;
            let known =
                replica.and_then(|it| it.partition().verifying(producer_id, epoch, batch.guard));
            if let Some(earlier) = known.filter(|other| *other != key)
                && let Some(pending) = self.verifications.get_mut(earlier)
                && pending.transactional_id == transactional_id
            {
                pending.waiting.push((batch, owner));
                continue;
            }
            if let Some(replica) = cx.logs.get_mut(batch.log_key) {
                replica.partition_mut().set_verifying(producer_id, epoch, batch.guard, Some(key));
            }
            asked.insert(batch.topic_partition);
            producer = Some(batch.producer);
            waiting.push((batch, owner));
        }
        let Some(producer) = producer else { return };
        let asked = Vec::from_iter(asked);
        let named = |topic_partition: &TopicPartition| {
            let topic = cx.metadata.topics.with_id(topic_partition.topic);
            (
                topic.map_or_else(String::new, |topic| topic.name.name.to_string()),
                topic_partition.index,
            )
        };
        let verification = TxnVerification {
            caller: CoordinatorCaller::Produce(key),
            transactional_id: transactional_id.to_string(),
            producer,
            partitions: asked.iter().map(named).collect(),
            add: owner.version >= VERSION_2_FROM,
        };
        let inserted =
            self.verifications.insert(PendingVerification { transactional_id, asked, waiting });
        assert!(inserted == key, "nothing else was asked meanwhile");
        cx.verify_transaction(verification);
    }

    /// Handles the coordinator's result for each partition: appends or refuses the waiting batches.
    pub fn transaction_verified(
        &mut self,
        cx: &mut Context<'_>,
        key: VerificationKey,
        response: Result<CoordinatorResponse, ErrorCode>,
    ) {
        let Some(pending) = self.verifications.remove(key) else { return };
        let responses = match response.map(txn::VerifyPartitions::response) {
            Ok(codes) => codes.into_iter().map(|(_, _, code)| code).collect(),
            Err(code) => vec![code; pending.asked.len()],
        };
        assert!(responses.len() == pending.asked.len(), "a code for each partition");
        for (batch, owner) in pending.waiting {
            self.queues.backlog.remove(&batch.topic_partition.topic, batch.memory.bytes());
            self.queues.unverified_bytes -= batch.memory.bytes();
            let location = pending.asked.binary_search(&batch.topic_partition);
            let mut code = responses[location.expect("the partition was asked about")];
            let (producer_id, epoch) = batch.producer;
            if code.is_none() && cx.must_settle_first(batch.log_key, producer_id, epoch) {
                code = ErrorCode::ConcurrentTransactions;
            }
            if let Some(replica) = cx.logs.get_mut(batch.log_key) {
                replica.partition_mut().set_verifying(producer_id, epoch, batch.guard, None);
            }
            let stage = BatchStage::Verified(batch.log_key, batch.guard);
            let incoming = IncomingBatch { to: batch.topic_partition, waiter: batch.waiter, stage };
            let appended = match code {
                ErrorCode::None => {
                    let id = Some(Arc::clone(&pending.transactional_id));
                    let mut params = AppendParams::new(owner.on_behalf, owner.version, id);
                    let location = cx.metadata.location(batch.topic_partition);
                    self.append_or_queue(cx, incoming, location, &mut params, Some(&batch.records))
                }
                code => {
                    let refusal = refusal_of(code, owner.version);
                    // The log remembers the refused sequence too, but forgets it when it moves.
                    let now_ms = cx.reactor.steady_ms();
                    Err(self.order.on_refused(incoming.to, &batch.records, refusal, None, now_ms))
                }
            };
            if let Err(refusal) = appended {
                self.refuse_later(cx, owner.on_behalf, incoming, refusal);
            }
        }
    }

    /// Refuses a batch that has waited.
    pub(super) fn refuse_later(
        &mut self,
        cx: &mut Context<'_>,
        on_behalf: ProduceOrigin,
        incoming: IncomingBatch,
        refusal: ProduceError,
    ) {
        count_refusal(cx, incoming.to);
        let AckWaiter { shard, entry, .. } = incoming.waiter;
        let error = refusal.code;
        let is_here = shard == cx.metadata.shard;
        match on_behalf {
            ProduceOrigin::Request(request, _) => {
                let result = ProducedPartition::failed(entry, error, Some(Box::new(refusal)));
                self.respond(cx, shard, request, result);
            }
            ProduceOrigin::AcksZero(conn) if is_here => fail_unacked(cx, conn, error),
            ProduceOrigin::AcksZero(conn) => {
                cx.post(shard, BusMessage::UnackedFailed { conn, error })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rule_33_what_a_coordinator_says_is_told_in_words_that_clients_know() {
        use ErrorCode::*;
        let cases = [
            (InvalidTxnState, 11, InvalidTxnState),
            (ConcurrentTransactions, 11, NotEnoughReplicas),
            (ConcurrentTransactions, 12, ConcurrentTransactions),
            (NetworkException, 12, NotEnoughReplicas),
            (CoordinatorLoadInProgress, 9, NotEnoughReplicas),
            (CoordinatorNotAvailable, 9, NotEnoughReplicas),
            (NotCoordinator, 9, NotEnoughReplicas),
            (ProducerFenced, 12, InvalidProducerEpoch),
            (InvalidProducerEpoch, 12, InvalidProducerEpoch),
            (TransactionAbortable, 10, InvalidTxnState),
            (TransactionAbortable, 11, TransactionAbortable),
            (InvalidProducerIdMapping, 12, InvalidProducerIdMapping),
        ];
        for (code, version, told) in cases {
            assert_eq!(refusal_of(code, version).code, told, "{code} to v{version}");
        }
    }
}
