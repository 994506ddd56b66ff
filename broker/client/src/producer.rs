//! Writes messages with `acks=all` as an idempotent producer (KIP-98), so that a retry after a lost
//! response writes nothing twice.
//!
//! Invariant: a partition has one batch in flight, and a retry sends the same bytes. After a
//! failure whose outcome is unknown, the producer takes a new producer id.

use std::collections::{BTreeMap, VecDeque};

use ringlog_wire::ErrorCode;
use ringlog_wire::api::Api;
use ringlog_wire::api::init_producer_id::{self, InitProducerIdResponse};
use ringlog_wire::api::produce::{self, PartitionProduceResponse, ProduceResponse};
use ringlog_wire::batch::{Batch, BatchBuilder, BatchOptions, Codecs, Compression};
use ringlog_wire::frame::FRAME_BYTES_MAX;
use serde::Serialize;

use crate::error::{Error, ErrorKind, Result, check, only};
use crate::handle::{Admin, wall_ms};
use crate::requests;

/// The versions that take the names of topics.
const PRODUCE: Api = Api { max: 12, ..produce::API };
/// The size in bytes up to which messages share a batch: half of Kafka's `max.message.bytes`.
const BATCH_BYTES_MAX: usize = 512 << 10;
/// The bytes that a request needs besides its one message, with room to spare.
const ENVELOPE_BYTES: usize = 1 << 10;
/// Sequence numbers wrap around at this number.
const SEQUENCES: i64 = 1 << 31;

/// A message to write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewMessage {
    /// The partition. Without one, the key chooses it as in Kafka's Java client.
    pub partition: Option<i32>,
    /// The key, or `None` for null.
    pub key: Option<Vec<u8>>,
    /// The value, or `None` for a tombstone.
    pub value: Option<Vec<u8>>,
    /// The names and values of the headers.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
    /// The time in milliseconds since 1970. The default is the present.
    pub timestamp: Option<i64>,
}

impl NewMessage {
    /// An upper limit for the bytes that the message takes in a batch.
    pub fn size(&self) -> usize {
        /// The most bytes that the lengths and deltas of a record, or of a header, take.
        const FRAMING_BYTES: usize = 36;
        let size = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
        let headers = self.headers.iter().map(|(name, it)| FRAMING_BYTES + name.len() + size(it));
        FRAMING_BYTES + size(&self.key) + size(&self.value) + headers.sum::<usize>()
    }
}

/// Where a message was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct RecordMetadata {
    /// The partition's index.
    pub partition: i32,
    /// The message's offset, or -1 if the broker no longer knows it after a retry.
    pub offset: i64,
}

/// How the brokers know an idempotent producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIdentity {
    /// The producer id.
    pub id: i64,
    /// The epoch. A producer with a higher epoch fences this one.
    pub epoch: i16,
}

/// A writer of one topic.
pub struct Producer {
    topic: String,
    partitions: i32,
    compression: Compression,
    codecs: Codecs,
    /// The producer id and epoch. There are none at first, and after a failure.
    identity: Option<ProducerIdentity>,
    /// The next sequence number of each partition that has been written.
    sequences: BTreeMap<i32, i32>,
    /// The present size limit of a batch in bytes. It shrinks if the topic's limit is lower.
    batch_bytes_max: usize,
    /// The partition that gets the messages without a key. Each call of `send` takes the next.
    sticky: i32,
}

/// A batch that is not acknowledged yet.
struct PendingBatch {
    /// The places of its messages in the caller's slice.
    places: Vec<usize>,
    bytes: Vec<u8>,
}

/// MurmurHash2 with the seed of Kafka's Java client.
fn murmur2(bytes: &[u8]) -> u32 {
    const SEED: u32 = 0x9747_b28c;
    const FACTOR: u32 = 0x5bd1_e995;
    let (words, tail) = bytes.as_chunks::<4>();
    let mut hash = words.iter().fold(SEED ^ bytes.len() as u32, |hash, word| {
        let word = u32::from_le_bytes(*word).wrapping_mul(FACTOR);
        hash.wrapping_mul(FACTOR) ^ (word ^ (word >> 24)).wrapping_mul(FACTOR)
    });
    if !tail.is_empty() {
        let rest = tail.iter().rev().fold(0, |word, byte| (word << 8) | u32::from(*byte));
        hash = (hash ^ rest).wrapping_mul(FACTOR);
    }
    hash = (hash ^ (hash >> 13)).wrapping_mul(FACTOR);
    hash ^ (hash >> 15)
}

impl Producer {
    /// Prepares to write to a topic. With `may_create`, a broker with `auto.create.topics.enable`
    /// creates the topic if it is missing.
    ///
    /// # Errors
    /// The topic does not exist, or the user lacks Describe on it.
    pub fn open(
        admin: &mut Admin,
        topic: &str,
        compression: Compression,
        may_create: bool,
    ) -> Result<Producer> {
        let found = match admin.topic_metadata(topic, false) {
            Err(error) if error.kind == ErrorKind::NotFound && may_create => create(admin, topic),
            found => found.map(|found| found.partitions.len()),
        };
        let partitions = i32::try_from(found?).ok().filter(|count| *count > 0);
        let partitions = partitions.ok_or_else(Error::incomplete)?;
        Ok(Producer {
            topic: topic.into(),
            partitions,
            compression,
            codecs: Codecs::new(),
            identity: None,
            sequences: BTreeMap::new(),
            batch_bytes_max: BATCH_BYTES_MAX,
            sticky: (wall_ms() % i64::from(partitions)) as i32,
        })
    }

    /// Writes messages, and waits until all replicas in sync have them. Each partition keeps their
    /// order. `written` is called with the place in `messages` of each one that is acknowledged.
    ///
    /// # Errors
    /// A broker has refused a message, or a partition had no leader for as long as the timeout. In
    /// the second case, the messages that were not acknowledged may still have been written.
    pub fn send(
        &mut self,
        admin: &mut Admin,
        messages: &[NewMessage],
        written: &mut dyn FnMut(usize, RecordMetadata),
    ) -> Result<()> {
        let mut queues = self.partition(admin, messages)?;
        while !queues.is_empty() {
            let identity = self.identity(admin)?;
            let mut pending = BTreeMap::new();
            for (index, queue) in &queues {
                pending.insert(*index, self.batch(identity, *index, queue, messages)?);
            }
            let mut is_retry = false;
            let done = admin.retrying(|admin| {
                if is_retry {
                    admin.topic_metadata(&self.topic, false)?;
                }
                is_retry = true;
                self.attempt(admin, &mut pending, &mut |place, at| {
                    queues.entry(at.partition).or_default().pop_front();
                    written(place, at);
                })
            });
            done.inspect_err(|_| self.identity = None)?;
            queues.retain(|_, queue| !queue.is_empty());
        }
        Ok(())
    }

    /// The places of the messages, by partition.
    fn partition(
        &mut self,
        admin: &Admin,
        messages: &[NewMessage],
    ) -> Result<BTreeMap<i32, VecDeque<usize>>> {
        let mut next = (1..=self.partitions).map(|step| (self.sticky + step) % self.partitions);
        self.sticky = next.find(|it| admin.leader(&self.topic, *it).is_ok()).unwrap_or(self.sticky);
        let mut queues = BTreeMap::<i32, VecDeque<usize>>::new();
        for (place, message) in messages.iter().enumerate() {
            if message.size() + ENVELOPE_BYTES > FRAME_BYTES_MAX as usize {
                return Err(Error::invalid("a message must be smaller than 100 MiB"));
            }
            let of_key = |key: &Vec<u8>| (murmur2(key) & i32::MAX as u32) as i32 % self.partitions;
            let index = message.partition.or(message.key.as_ref().map(of_key));
            queues.entry(index.unwrap_or(self.sticky)).or_default().push_back(place);
        }
        let mut errors = queues.keys().filter_map(|it| admin.leader(&self.topic, *it).err());
        if let Some(error) = errors.find(|error| !error.is_transient()) {
            return Err(error);
        }
        Ok(queues)
    }

    fn identity(&mut self, admin: &mut Admin) -> Result<ProducerIdentity> {
        if let Some(identity) = self.identity {
            return Ok(identity);
        }
        self.sequences.clear();
        let request = requests::init_producer_id(None, 0);
        let identity = admin.retrying(|admin| {
            let response: InitProducerIdResponse = admin.call(&init_producer_id::API, &request)?;
            let subject = Some(format!("cannot begin to write to topic {}", self.topic));
            check(response.error_code, &subject)?;
            Ok(ProducerIdentity { id: response.producer_id, epoch: response.producer_epoch })
        });
        Ok(*self.identity.insert(identity?))
    }

    /// Makes a batch of the first messages in a partition's queue.
    fn batch(
        &mut self,
        ProducerIdentity { id: producer_id, epoch: producer_epoch }: ProducerIdentity,
        index: i32,
        queue: &VecDeque<usize>,
        messages: &[NewMessage],
    ) -> Result<PendingBatch> {
        let base_sequence = self.sequences.get(&index).copied().unwrap_or(0);
        let options =
            BatchOptions { producer_id, producer_epoch, base_sequence, ..Default::default() };
        let mut builder = BatchBuilder::new(options);
        let mut places = Vec::new();
        let now = wall_ms();
        for &place in queue {
            let it = &messages[place];
            if !places.is_empty() && builder.size() + it.size() > self.batch_bytes_max {
                break;
            }
            let headers: Vec<_> =
                it.headers.iter().map(|(name, value)| (name.as_str(), value.as_deref())).collect();
            let time = it.timestamp.unwrap_or(now);
            builder.push(time, it.key.as_deref(), it.value.as_deref(), &headers);
            places.push(place);
        }
        let mut bytes = builder.finish();
        if self.compression != Compression::None {
            let compressed = Batch::parse(&bytes).and_then(|(batch, _)| {
                batch.recompress(&mut self.codecs, self.compression, -1, usize::MAX)
            });
            let (_, header) = compressed.map_err(|error| Error::invalid(error.to_string()))?;
            bytes = [&header.encode()[..], self.codecs.body()].concat();
        }
        Ok(PendingBatch { places, bytes })
    }

    /// Sends each pending batch to its leader once. The batches that stay should be sent again.
    fn attempt(
        &mut self,
        admin: &mut Admin,
        pending: &mut BTreeMap<i32, PendingBatch>,
        written: &mut dyn FnMut(usize, RecordMetadata),
    ) -> Result<()> {
        let mut by_leader = BTreeMap::<i32, Vec<_>>::new();
        let mut failures = Vec::new();
        for (index, batch) in &*pending {
            match admin.leader(&self.topic, *index) {
                Ok(leader) => {
                    by_leader.entry(leader).or_default().push((*index, batch.bytes.clone()))
                }
                Err(error) => failures.push(error),
            }
        }
        for (leader, batches) in by_leader {
            let request = requests::produce(&self.topic, batches, -1, admin.broker_timeout_ms());
            let response = admin.call_at(leader, &PRODUCE, &request);
            match response.and_then(|it: ProduceResponse| only(it.responses)) {
                Ok(topic) => {
                    let results = topic.partition_responses.iter();
                    failures
                        .extend(results.filter_map(|it| self.settle(it, pending, written).err()));
                }
                Err(error) => failures.push(error),
            }
        }
        let worst = failures.into_iter().min_by_key(Error::is_transient);
        match worst {
            Some(error) => Err(error),
            None if pending.is_empty() => Ok(()),
            None => Err(Error::incomplete()),
        }
    }

    /// Takes a leader's answer for one partition.
    fn settle(
        &mut self,
        result: &PartitionProduceResponse,
        pending: &mut BTreeMap<i32, PendingBatch>,
        written: &mut dyn FnMut(usize, RecordMetadata),
    ) -> Result<()> {
        let partition = result.index;
        let PendingBatch { places, bytes } =
            pending.get(&partition).ok_or_else(Error::incomplete)?;
        match result.error_code {
            ErrorCode::None | ErrorCode::DuplicateSequenceNumber => {
                let sequence = self.sequences.entry(partition).or_default();
                *sequence = ((i64::from(*sequence) + places.len() as i64) % SEQUENCES) as i32;
                for (delta, place) in (0..).zip(places) {
                    let offset =
                        if result.base_offset < 0 { -1 } else { result.base_offset + delta };
                    written(*place, RecordMetadata { partition, offset });
                }
            }
            // The messages stay in their queue, and the next round makes smaller batches of them.
            ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge if places.len() > 1 => {
                self.batch_bytes_max = self.batch_bytes_max.min(bytes.len()) / 2;
            }
            code => {
                let error = Error::of_leader(code, result.error_message.as_deref());
                return Err(error.about(format_args!("{}-{partition}", self.topic)));
            }
        }
        pending.remove(&partition);
        Ok(())
    }
}

/// Lets the broker create a topic, and returns its number of partitions. A broker gives the
/// same answer while it creates a topic as when it never will, so this waits only for a while.
fn create(admin: &mut Admin, topic: &str) -> Result<usize> {
    /// How many such answers, which come 100 ms apart, mean that the topic will not be created.
    const RESPONSES_MAX: u32 = 30;
    let mut responses = 0;
    admin.retrying(|admin| match admin.topic_metadata(topic, true) {
        Err(error) if error.kind == ErrorKind::NotFound && responses < RESPONSES_MAX => {
            responses += 1;
            Err(Error { kind: ErrorKind::Unavailable, ..error })
        }
        found => found.map(|found| found.partitions.len()),
    })
}

impl Admin {
    /// Writes one message to a topic that exists.
    ///
    /// # Errors
    /// As for [`Producer::open`] and [`Producer::send`].
    pub fn produce(&mut self, topic: &str, message: NewMessage) -> Result<RecordMetadata> {
        let mut producer = Producer::open(self, topic, Compression::None, false)?;
        let mut written = None;
        producer.send(self, &[message], &mut |_, at| written = Some(at))?;
        written.ok_or_else(Error::incomplete)
    }
}
