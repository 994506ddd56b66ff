//! The records of a dead-letter topic (KIP-1191), with the headers that Kafka 4.4.0 writes.
//!
//! A *letter* says which record a share group has given up, and why. If the group asks for copies,
//! it also has the record's key and value. A record that cannot be copied, because it is gone or
//! too large for the topic, still gets its letter.

use ringlog_ids::WallTime;
use ringlog_wire::batch::{
    Batch, BatchBuilder, BatchOptions, Codecs, Compression, INFLATED_BYTES_MAX, Record,
};

/// The most bytes in a batch of several letters, however large the topic's batches may be. This is
/// the smallest `segment.bytes`.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// Why a record is not delivered again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadLetterCause {
    /// A member has rejected it.
    Rejected,
    /// It has reached `share.delivery.count.limit`.
    Exhausted,
}

/// A record whose dead letter is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    /// The record's offset.
    pub offset: i64,
    /// How often the record was delivered.
    pub delivery_count: i16,
    /// Why the group has given it up.
    pub cause: DeadLetterCause,
}

/// The letters of one share partition, and all that is needed to write them as a batch.
#[derive(Clone, Debug)]
pub struct DeadLetterBatch {
    /// The group id.
    pub group: String,
    /// The name of the records' topic.
    pub topic: String,
    /// The index of the records' partition.
    pub partition: i32,
    /// The letters in ascending order. There is at least one.
    pub all: Vec<DeadLetter>,
    /// Their timestamp.
    pub wall_time: WallTime,
    /// The largest batch that the dead-letter topic takes, in bytes.
    pub batch_bytes_max: usize,
}

impl DeadLetterBatch {
    /// Builds a batch of the first letters, as many as fit, and returns it with their offsets.
    /// `originals` are whole batches of the log, from which keys and values are copied. This can
    /// decompress up to 100 MiB at a time, so it must not run on a shard.
    pub fn batch(&self, mut originals: &[u8]) -> (Vec<u8>, Vec<i64>) {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        let mut codecs = Codecs::new();
        let mut waiting = self.all.iter().peekable();
        let mut has_capacity = true;
        while has_capacity && let Ok((stored, rest)) = Batch::parse(originals) {
            originals = rest;
            let header = *stored.header();
            if waiting.peek().is_none_or(|letter| letter.offset >= header.next_offset()) {
                continue;
            }
            let Some(opened) = opened(stored, &mut codecs) else { continue };
            for record in opened.records().map_while(Result::ok) {
                let offset = header.base_offset + i64::from(record.offset_delta);
                while has_capacity && let Some(letter) = waiting.next_if(|it| it.offset <= offset) {
                    let original = (letter.offset == offset).then_some(&record);
                    has_capacity = self.push(&mut batch, letter, original);
                }
            }
        }
        while has_capacity && let Some(letter) = waiting.next() {
            has_capacity = self.push(&mut batch, letter, None);
        }
        let offsets = self.all[..batch.count() as usize].iter().map(|it| it.offset).collect();
        (batch.finish(), offsets)
    }

    /// Adds a letter, and returns whether it had room. The first letter is always added.
    fn push(
        &self,
        batch: &mut BatchBuilder,
        letter: &DeadLetter,
        copied: Option<&Record<'_>>,
    ) -> bool {
        let numbers = [self.partition.into(), letter.offset, letter.delivery_count.into()];
        let [partition, offset, delivery_count] = numbers.map(|number| number.to_string());
        let message = match letter.cause {
            DeadLetterCause::Rejected => "Offset rejected by client.",
            DeadLetterCause::Exhausted => "Offset delivery count exceeded the threshold.",
        };
        let headers = [
            ("__dlq.errors.topic", self.topic.as_str()),
            ("__dlq.errors.partition", &partition),
            ("__dlq.errors.offset", &offset),
            ("__dlq.errors.group", &self.group),
            ("__dlq.errors.delivery.count", &delivery_count),
            ("__dlq.errors.message", message),
        ]
        .map(|(name, value)| (name, Some(value.as_bytes())));
        let size_with = |batch: &BatchBuilder, (key, value)| {
            batch.size_with(self.wall_time.millis(), key, value, &headers)
        };
        let empty = BatchBuilder::new(BatchOptions::default());
        let (key, value) = copied
            .map(|record| (record.key, record.value))
            .filter(|copy| size_with(&empty, *copy) <= self.batch_bytes_max)
            .unwrap_or_default();
        let bytes_max = self.batch_bytes_max.min(BATCH_BYTES_MAX);
        let has_capacity = batch.count() == 0 || size_with(batch, (key, value)) <= bytes_max;
        if has_capacity {
            batch.push(self.wall_time.millis(), key, value, &headers);
        }
        has_capacity
    }
}

/// The batch without compression, unless it cannot be decompressed.
fn opened<'a>(batch: Batch<'a>, codecs: &'a mut Codecs) -> Option<Batch<'a>> {
    if batch.header().compression().ok()? == Compression::None {
        return Some(batch);
    }
    let header = batch.open(codecs, INFLATED_BYTES_MAX as usize).ok()?;
    Some(Batch::from_parts(header, codecs.body()))
}
