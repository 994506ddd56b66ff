//! The one owner of a shard's refused batches. Times are milliseconds of the steady clock.

use ringlog_metadata::TopicPartition;
use ringlog_metadata::access::Principal;
use ringlog_storage::producer::ProducerTable;
use ringlog_wire::batch::BatchHeader;
use ringlog_wire::{ErrorCode, Uuid};

use super::early::{FirstRefusedBatches, RequestedTopic, UnknownPartitions};
use super::gaps::SequenceGaps;
use crate::validate::ProduceError;

const BEHIND_REFUSED_BATCH: &str =
    "An earlier batch of this producer was refused and must be sent again first.";

/// Whose refusals were so many that some were forgotten.
pub enum Overflow {
    /// The producers of the topic with this id.
    Topic(Uuid),
    /// A principal that writes to unknown partitions.
    Principal(Principal),
}

/// Keeps the batches of idempotent producers in order when some of them are refused.
#[derive(Debug, Default)]
pub struct ProducerOrder {
    first: FirstRefusedBatches,
    unknown: UnknownPartitions,
    gaps: SequenceGaps,
}

impl ProducerOrder {
    /// Reports `records` on the shard of their connection. They count as refused unless their
    /// partition `is_known`. Returns the argument `is_overtaking` for [`ProducerOrder::admit`].
    #[inline]
    pub fn on_received(
        &mut self,
        topic: RequestedTopic<'_>,
        index: i32,
        is_known: bool,
        records: &[u8],
        now_ms: i64,
    ) -> bool {
        if !is_known {
            self.unknown.refused(topic, index, records, now_ms);
        }
        is_known && self.unknown.is_overtaking(topic, index, records)
    }

    /// Decides whether a batch may go to a log that has these `producers`.
    ///
    /// # Errors
    /// The batch would overtake a refused one.
    #[inline]
    pub fn admit(
        &mut self,
        to: TopicPartition,
        header: &BatchHeader,
        is_overtaking: bool,
        producers: &ProducerTable,
    ) -> Result<(), ProduceError> {
        // A log that knows the producer detects sequence gaps itself.
        if (self.first.must_wait(to, header) || is_overtaking)
            && producers.get(header.producer_id).is_none()
        {
            return Err(ProduceError::new(
                ErrorCode::OutOfOrderSequenceNumber,
                BEHIND_REFUSED_BATCH,
            ));
        }
        Ok(())
    }

    /// Reports the `refusal` of `records`, and returns the one that their producer gets. That is
    /// retriable if this broker has caused a gap before them. `producers` are those of a working
    /// log that has refused them.
    #[must_use]
    pub fn on_refused(
        &mut self,
        to: TopicPartition,
        records: &[u8],
        refusal: ProduceError,
        producers: Option<&ProducerTable>,
        now_ms: i64,
    ) -> ProduceError {
        let Ok(header) = BatchHeader::parse(records) else { return refusal };
        match refusal.code {
            ErrorCode::OutOfOrderSequenceNumber => {
                let excuse = self.gaps.excuse(to, &header);
                excuse.map_or(refusal, |code| ProduceError::new(code, BEHIND_REFUSED_BATCH))
            }
            // After these errors, the producer sends the batch again.
            ErrorCode::RequestTimedOut
            | ErrorCode::KafkaStorageError
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::ConcurrentTransactions => {
                // A full disk refuses all producers, and the known ones would crowd out the rest.
                let is_known = producers.is_some_and(|it| it.get(header.producer_id).is_some());
                if !is_known || refusal.code != ErrorCode::KafkaStorageError {
                    self.first.refused(to, &header, now_ms);
                }
                self.gaps.refused(to, &header, refusal.code, now_ms);
                refusal
            }
            _ => refusal,
        }
    }

    /// Reports that the log of `to` has failed, which refuses its batches from `high_watermark` on.
    pub fn on_log_failed(
        &mut self,
        to: TopicPartition,
        producers: &ProducerTable,
        high_watermark: i64,
        now_ms: i64,
    ) {
        self.first.log_failed(to, producers, high_watermark, now_ms);
    }

    /// Moves what is known of the partition `of` into `to`, on its way to another shard.
    pub fn transfer(&mut self, of: TopicPartition, to: &mut ProducerOrder) {
        self.first.0.transfer(of, &mut to.first.0);
        self.gaps.0.transfer(of, &mut to.gaps.0);
    }

    /// Forgets old refusals, and returns the overflows since the last call.
    pub fn expire(&mut self, now_ms: i64) -> Vec<Overflow> {
        let topics = [self.first.expire(now_ms), self.gaps.expire(now_ms)].into_iter().flatten();
        topics
            .map(Overflow::Topic)
            .chain(self.unknown.expire(now_ms).map(Overflow::Principal))
            .collect()
    }
}
