//! Recognises the gaps in a producer's sequence numbers that this broker has caused itself.
//!
//! A producer has several batches in flight. If the broker refuses one of them for a reason that
//! passes, such as too few replicas, the next one does not follow the log's last batch. Kafka
//! answers OUT_OF_ORDER_SEQUENCE_NUMBER. librdkafka then sends all unacknowledged batches again
//! under a new epoch, so those that a log already has are stored twice (its issue 4953). Ringlog
//! repeats the error of the refused batch instead, and the producer retries in the same epoch.
//!
//! Invariant: a gap is excused only for the batch right behind the latest refused one. So a
//! producer whose earlier batch never comes learns of the gap at its next attempt.

use ringlog_metadata::TopicPartition;
use ringlog_storage::producer::sequence_after;
use ringlog_wire::batch::BatchHeader;
use ringlog_wire::{ErrorCode, Uuid};

use super::RefusalTable;

/// Milliseconds for which a refusal is repeated. `/health` reports only errors that last longer, so
/// a client cannot turn one refusal into a problem of the broker.
const REMEMBERED_MS: i64 = 10_000;

/// A producer's latest refused batch.
#[derive(Debug)]
pub(super) struct RefusedBatch {
    epoch: i16,
    /// The first sequence number of the batch behind it.
    next_sequence: i32,
    code: ErrorCode,
}

/// The latest refusal of each idempotent producer in each partition. Its owner is the topic.
#[derive(Debug, Default)]
pub struct SequenceGaps(pub(super) RefusalTable<Uuid, RefusedBatch>);

impl SequenceGaps {
    /// Notes that a batch was refused with a `code` after which its producer sends it again.
    pub fn refused(
        &mut self,
        to: TopicPartition,
        batch: &BatchHeader,
        code: ErrorCode,
        now_ms: i64,
    ) {
        // A transactional producer aborts before it changes its epoch, so it repeats nothing.
        if batch.producer_id < 0 || batch.is_transactional() {
            return;
        }
        let next_sequence = sequence_behind(batch);
        let refusal = RefusedBatch { epoch: batch.producer_epoch, next_sequence, code };
        self.0.insert(&to.topic, (to, batch.producer_id), refusal, now_ms);
    }

    /// The error of the producer's latest refused batch, if `batch` is right behind that one. The
    /// caller refuses `batch` with it, which makes it the latest.
    pub fn excuse(&mut self, to: TopicPartition, batch: &BatchHeader) -> Option<ErrorCode> {
        let refusal = self.0.get_mut(&to.topic, (to, batch.producer_id))?;
        if refusal.epoch != batch.producer_epoch || refusal.next_sequence != batch.base_sequence {
            return None;
        }
        refusal.next_sequence = sequence_behind(batch);
        Some(refusal.code)
    }

    /// Forgets old refusals, however often they were repeated. After an overflow, this returns the
    /// topic that had the most.
    pub fn expire(&mut self, now_ms: i64) -> Option<Uuid> {
        self.0.expire(now_ms - REMEMBERED_MS)
    }
}

fn sequence_behind(batch: &BatchHeader) -> i32 {
    let last = sequence_after(batch.base_sequence, batch.last_offset_delta);
    sequence_after(last, 1)
}
