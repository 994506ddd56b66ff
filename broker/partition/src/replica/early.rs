//! Keeps an idempotent producer's batches in order after a log has refused a batch because the log
//! was not open, had no memory or disk space, or had failed.
//!
//! As in Kafka, a log accepts any sequence number from an unknown producer, because the producer's
//! earlier batches may have been deleted. With two batches in flight, the first could be refused
//! while the log opens and the second accepted just afterwards. The first would then never be
//! accepted, yet librdkafka would report it as delivered because a later batch was. This module
//! makes the second batch wait for the first.
//!
//! Invariant: at most [`PRODUCERS_MAX`] refusals are remembered, each for at most
//! [`REMEMBERED_MS`].

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use ringlog_metadata::TopicPartition;
use ringlog_metadata::access::Principal;
use ringlog_storage::producer::ProducerTable;
use ringlog_wire::Uuid;
use ringlog_wire::batch::BatchHeader;

/// Milliseconds for which a refusal is remembered. This is longer than clients retry by default
/// (`delivery.timeout.ms`).
const REMEMBERED_MS: i64 = 300_000;
/// The most refusals to remember, which take 6 MiB. The limit is high because a full disk refuses
/// every new producer of every partition at once.
const PRODUCERS_MAX: usize = 100_000;

/// A producer's first refused batch.
#[derive(Clone, Copy, Debug)]
struct Refused {
    epoch: i16,
    sequence: i32,
    at_ms: i64,
}

/// The first refused batch of each producer, by partition and producer id.
#[derive(Debug, Default)]
pub struct EarlyProducers(HashMap<(TopicPartition, i64), Refused>);

impl EarlyProducers {
    /// Notes that the log of `topic_partition` refused the batch with this header.
    pub fn refused(&mut self, topic_partition: TopicPartition, header: &BatchHeader, now_ms: i64) {
        if header.producer_id >= 0 {
            let epoch = header.producer_epoch;
            let sequence = header.base_sequence;
            self.remember(
                topic_partition,
                header.producer_id,
                Refused { epoch, sequence, at_ms: now_ms },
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
                let epoch = producer.epoch;
                let sequence = batch.first_sequence();
                self.remember(topic_partition, id, Refused { epoch, sequence, at_ms: now_ms });
            }
        }
    }

    fn remember(&mut self, topic_partition: TopicPartition, producer_id: i64, refused: Refused) {
        let key = (topic_partition, producer_id);
        let is_first = match self.0.get(&key) {
            Some(known) => known.epoch != refused.epoch || refused.sequence < known.sequence,
            None => self.0.len() < PRODUCERS_MAX,
        };
        if is_first {
            self.0.insert(key, refused);
        }
    }

    /// Whether a batch must wait because an earlier batch of its producer was refused and has not
    /// been retried yet.
    pub fn must_wait(&mut self, topic_partition: TopicPartition, header: &BatchHeader) -> bool {
        if self.0.is_empty() || header.producer_id < 0 {
            return false;
        }
        let Some(known) = self.0.get(&(topic_partition, header.producer_id)) else { return false };
        let must_wait =
            known.epoch == header.producer_epoch && header.base_sequence > known.sequence;
        if !must_wait {
            self.0.remove(&(topic_partition, header.producer_id));
        }
        must_wait
    }

    /// Forgets refusals that their producers no longer retry.
    pub fn expire(&mut self, now_ms: i64) {
        self.0.retain(|_, known| now_ms - known.at_ms < REMEMBERED_MS);
    }
}

/// Like `EarlyProducers`, for partitions that are not in this broker's metadata yet. In a cluster,
/// a client may learn of a partition before the broker does. Such a partition has no owning shard
/// yet, so the connection's shard remembers the refusal.
///
/// Nobody checks the rights to an unknown topic id. So each principal has its own table, and can
/// neither make another's batches wait nor take all the room.
#[derive(Debug, Default)]
pub struct UnknownPartitions {
    by_principal: BTreeMap<Principal, EarlyProducers>,
    /// The refusals in all tables.
    count: usize,
}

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

    /// Notes that `records` were refused, unless their principal already has as many refusals as
    /// there is room left.
    pub fn refused(&mut self, topic: RequestedTopic<'_>, index: i32, records: &[u8], now_ms: i64) {
        let Ok(header) = BatchHeader::parse(records) else { return };
        let before = self.by_principal.get(topic.principal).map_or(0, |own| own.0.len());
        if header.has_producer_id() && before < PRODUCERS_MAX - self.count {
            let own = self.by_principal.entry(topic.principal.clone()).or_default();
            own.refused(Self::key(topic, index), &header, now_ms);
            self.count += own.0.len() - before;
        }
    }

    /// Whether `records` follow a refused batch that has not been retried on this shard yet.
    #[inline]
    pub fn is_overtaking(&mut self, topic: RequestedTopic<'_>, index: i32, records: &[u8]) -> bool {
        let Some(own) = self.by_principal.get_mut(topic.principal) else { return false };
        let Ok(header) = BatchHeader::parse(records) else { return false };
        let before = own.0.len();
        let must_wait = own.must_wait(Self::key(topic, index), &header);
        self.count -= before - own.0.len();
        must_wait
    }

    /// Forgets refusals that their producers no longer retry.
    pub fn expire(&mut self, now_ms: i64) {
        self.by_principal.retain(|_, own| {
            own.expire(now_ms);
            own.0.shrink_to(2 * own.0.len());
            !own.0.is_empty()
        });
        self.count = self.by_principal.values().map(|own| own.0.len()).sum();
    }
}

#[cfg(test)]
mod tests {

    use ringlog_wire::batch::{BatchBuilder, BatchOptions};

    use super::*;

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
        for index in 0..PRODUCERS_MAX as i32 {
            unknown.refused(of_eve, index, &first, 0);
        }
        assert_eq!(unknown.count, PRODUCERS_MAX / 2);
        unknown.refused(of_bob, 0, &first, 1);
        assert!(unknown.is_overtaking(of_bob, 0, &batch(7, 0, 1)));
        unknown.expire(REMEMBERED_MS);
        assert_eq!((unknown.count, unknown.by_principal.len()), (1, 1));
        assert!(!unknown.is_overtaking(of_bob, 0, &first));
        assert_eq!(unknown.count, 0);
    }

    #[test]
    fn what_follows_a_refused_batch_waits_until_that_came_again() {
        let mut early = EarlyProducers::default();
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
    fn a_new_epoch_and_time_end_the_wait() {
        let mut early = EarlyProducers::default();
        early.refused(OF, &header(7, 0, 5), 0);
        assert!(!early.must_wait(OF, &header(7, 1, 9)));
        early.refused(OF, &header(7, 0, 5), 0);
        early.expire(REMEMBERED_MS);
        assert!(!early.must_wait(OF, &header(7, 0, 9)));
        early.refused(OF, &header(-1, -1, -1), 0);
        assert!(early.0.is_empty());
    }
}
