//! Keeps an idempotent producer's batches in order after a log has refused a batch because the log
//! was not open, had no memory or disk space, or had failed.
//!
//! As in Kafka, a log accepts any sequence number from an unknown producer, because the producer's
//! earlier batches may have been deleted. With two batches in flight, the first could be refused
//! while the log opens and the second accepted just afterwards. The first would then never be
//! accepted, yet librdkafka would report it as delivered because a later batch was. This module
//! makes the second batch wait for the first.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use ringlog_metadata::TopicPartition;
use ringlog_metadata::access::Principal;
use ringlog_storage::producer::ProducerTable;
use ringlog_wire::Uuid;
use ringlog_wire::batch::BatchHeader;

use super::{Key, RefusalTable};

/// Milliseconds for which a refusal is remembered. This is longer than clients retry by default
/// (`delivery.timeout.ms`).
const REMEMBERED_MS: i64 = 300_000;

/// A producer's first refused batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct RefusedSequence {
    epoch: i16,
    sequence: i32,
}

impl RefusedSequence {
    fn of(header: &BatchHeader) -> RefusedSequence {
        RefusedSequence { epoch: header.producer_epoch, sequence: header.base_sequence }
    }

    fn precedes(self, other: RefusedSequence) -> bool {
        self.epoch == other.epoch && self.sequence < other.sequence
    }
}

impl<O: Ord + Clone> RefusalTable<O, RefusedSequence> {
    fn keep_first(&mut self, owner: &O, key: Key, refused: RefusedSequence, now_ms: i64) {
        if !self.get_mut(owner, key).is_some_and(|known| known.precedes(refused)) {
            self.insert(owner, key, refused, now_ms);
        }
    }

    /// Whether a batch follows a refused one. If it is the retry, this forgets the refusal.
    fn must_wait(&mut self, owner: &O, to: TopicPartition, header: &BatchHeader) -> bool {
        let key = (to, header.producer_id);
        let Some(known) = self.get_mut(owner, key) else { return false };
        let must_wait = known.precedes(RefusedSequence::of(header));
        if !must_wait {
            self.remove(owner, key);
        }
        must_wait
    }
}

/// The first refused batch of each producer in each partition. Its owner is the topic.
#[derive(Debug, Default)]
pub struct FirstRefusedBatches(pub(super) RefusalTable<Uuid, RefusedSequence>);

impl FirstRefusedBatches {
    /// Notes that the log of `to` refused the batch with this header.
    pub fn refused(&mut self, to: TopicPartition, header: &BatchHeader, now_ms: i64) {
        if header.has_producer_id() {
            self.0.keep_first(
                &to.topic,
                (to, header.producer_id),
                RefusedSequence::of(header),
                now_ms,
            );
        }
    }

    /// The log of `topic_partition` has failed. Its batches from `high_watermark` on are answered
    /// with an error, and may be gone when it is reopened.
    pub fn log_failed(
        &mut self,
        topic_partition: TopicPartition,
        producers: &ProducerTable,
        high_watermark: i64,
        now_ms: i64,
    ) {
        for (id, producer) in producers.iter() {
            let mut batches = producer.batches().iter();
            if let Some(batch) = batches.find(|batch| batch.last_offset >= high_watermark) {
                let refused =
                    RefusedSequence { epoch: producer.epoch, sequence: batch.first_sequence() };
                self.0.keep_first(&topic_partition.topic, (topic_partition, id), refused, now_ms);
            }
        }
    }

    /// Whether a batch must wait because an earlier batch of its producer was refused and has not
    /// been retried yet.
    pub fn must_wait(&mut self, to: TopicPartition, header: &BatchHeader) -> bool {
        header.has_producer_id() && self.0.must_wait(&to.topic, to, header)
    }

    /// Forgets refusals that their producers no longer retry. After an overflow, this returns the
    /// topic that had the most.
    pub fn expire(&mut self, now_ms: i64) -> Option<Uuid> {
        self.0.expire(now_ms - REMEMBERED_MS)
    }
}

/// Like `FirstRefusedBatches`, for partitions that are not in this broker's metadata yet. In a
/// cluster, a client may learn of a partition before the broker does. Such a partition has no
/// owning shard yet, so the connection's shard remembers the refusal.
///
/// Nobody checks the rights to an unknown topic id. So the owner is the principal, which keeps one
/// from making another's batches wait.
#[derive(Debug, Default)]
pub struct UnknownPartitions(RefusalTable<Principal, RefusedSequence>);

/// A topic's name and id as a request gives them, and the client that sent the request.
#[derive(Clone, Copy, Debug)]
pub struct RequestedTopic<'a> {
    /// The topic's name.
    pub name: &'a str,
    /// The topic's id.
    pub id: Uuid,
    /// The client.
    pub principal: &'a Principal,
}

impl UnknownPartitions {
    /// The table key of a partition. A hash stands in for the topic's name and id.
    fn key(topic: RequestedTopic<'_>, index: i32) -> TopicPartition {
        // No topic has a longer name, and a request may repeat the hashing for 100,000 partitions.
        let name = &topic.name.as_bytes()[..topic.name.len().min(256)];
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one((name, topic.id));
        TopicPartition { topic: Uuid(u128::from(hash).to_be_bytes()), index }
    }

    /// Notes that `records` were refused.
    pub fn refused(&mut self, topic: RequestedTopic<'_>, index: i32, records: &[u8], now_ms: i64) {
        let Ok(header) = BatchHeader::parse(records) else { return };
        if header.has_producer_id() {
            let key = (Self::key(topic, index), header.producer_id);
            self.0.keep_first(topic.principal, key, RefusedSequence::of(&header), now_ms);
        }
    }

    /// Whether `records` follow a refused batch that has not been retried on this shard yet.
    #[inline]
    pub fn is_overtaking(&mut self, topic: RequestedTopic<'_>, index: i32, records: &[u8]) -> bool {
        if !self.0.by_owner.contains_key(topic.principal) {
            return false;
        }
        let Ok(header) = BatchHeader::parse(records) else { return false };
        self.0.must_wait(topic.principal, Self::key(topic, index), &header)
    }

    /// Forgets refusals that their producers no longer retry. After an overflow, this returns the
    /// principal that had the most.
    pub fn expire(&mut self, now_ms: i64) -> Option<Principal> {
        self.0.expire(now_ms - REMEMBERED_MS)
    }
}

#[cfg(test)]
mod tests {

    use ringlog_wire::batch::{BatchBuilder, BatchOptions};

    use super::*;
    use crate::refused::{REFUSALS_KEPT, REFUSALS_MAX};

    const OF: TopicPartition = TopicPartition { topic: Uuid::ZERO, index: 3 };

    fn batch(producer_id: i64, producer_epoch: i16, base_sequence: i32) -> Vec<u8> {
        let options =
            BatchOptions { producer_id, producer_epoch, base_sequence, ..BatchOptions::default() };
        let mut builder = BatchBuilder::new(options);
        builder.push(1, None, None, &[]);
        builder.finish()
    }

    fn named<'a>(name: &'a str, principal: &'a Principal) -> RequestedTopic<'a> {
        RequestedTopic { name, id: Uuid::ZERO, principal }
    }

    fn header(producer_id: i64, epoch: i16, sequence: i32) -> BatchHeader {
        BatchHeader::parse(&batch(producer_id, epoch, sequence)).expect("a header")
    }

    #[test]
    fn a_refusal_for_an_unknown_topic_is_found_by_its_name_and_its_client() {
        let bob = Principal::user("bob");
        let eve = Principal::user("eve");
        let mut unknown = UnknownPartitions::default();
        let topic = named("new", &bob);
        unknown.refused(topic, 0, &batch(7, 0, 0), 0);
        assert!(unknown.is_overtaking(topic, 0, &batch(7, 0, 1)));
        assert!(!unknown.is_overtaking(named("other", &bob), 0, &batch(7, 0, 1)));
        assert!(!unknown.is_overtaking(named("new", &eve), 0, &batch(7, 0, 1)));
        assert!(!unknown.is_overtaking(topic, 0, &batch(7, 0, 0)));
        assert!(!unknown.is_overtaking(topic, 0, &batch(7, 0, 1)));
    }

    #[test]
    fn one_client_cannot_fill_the_table_of_unknown_partitions() {
        let bob = Principal::user("bob");
        let eve = Principal::user("eve");
        let of_bob = named("new", &bob);
        let of_eve = named("new", &eve);
        let mut unknown = UnknownPartitions::default();
        let first = batch(7, 0, 0);
        unknown.refused(of_bob, 1, &first, 0);
        for index in 0..REFUSALS_MAX as i32 {
            unknown.refused(of_eve, index, &first, 1);
        }
        assert_eq!(unknown.0.count, REFUSALS_KEPT);
        unknown.refused(of_bob, 0, &first, 2);
        assert!(unknown.is_overtaking(of_bob, 0, &batch(7, 0, 1)));
        assert!(unknown.is_overtaking(of_bob, 1, &batch(7, 0, 1)));
        assert_eq!(unknown.expire(1 + REMEMBERED_MS), Some(eve));
        assert_eq!((unknown.0.count, unknown.0.by_owner.len()), (1, 1));
        assert!(!unknown.is_overtaking(of_bob, 0, &first));
        assert_eq!(unknown.0.count, 0);
    }

    #[test]
    fn what_follows_a_refused_batch_waits_until_that_came_again() {
        let mut early = FirstRefusedBatches::default();
        early.refused(OF, &header(7, 0, 0), 0);
        early.refused(OF, &header(7, 0, 1), 0);
        assert!(early.must_wait(OF, &header(7, 0, 2)));
        assert!(early.must_wait(OF, &header(7, 0, 1)));
        assert!(!early.must_wait(OF, &header(8, 0, 2)), "another producer");
        assert!(!early.must_wait(TopicPartition { index: 4, ..OF }, &header(7, 0, 2)));
        assert!(!early.must_wait(OF, &header(7, 0, 0)), "it came again");
        assert!(!early.must_wait(OF, &header(7, 0, 1)), "and is forgotten");
    }

    #[test]
    fn a_refusal_is_remembered_from_the_latest_retry_on() {
        let mut early = FirstRefusedBatches::default();
        early.refused(OF, &header(7, 0, 0), 0);
        early.refused(OF, &header(7, 0, 0), 1);
        early.expire(REMEMBERED_MS);
        assert!(early.must_wait(OF, &header(7, 0, 1)));
    }

    #[test]
    fn a_new_epoch_and_time_end_the_wait() {
        let mut early = FirstRefusedBatches::default();
        early.refused(OF, &header(7, 0, 5), 0);
        assert!(!early.must_wait(OF, &header(7, 1, 9)));
        early.refused(OF, &header(7, 0, 5), 0);
        early.expire(REMEMBERED_MS);
        assert!(!early.must_wait(OF, &header(7, 0, 9)));
        early.refused(OF, &header(-1, -1, -1), 0);
        assert_eq!(early.0.count, 0);
    }
}
