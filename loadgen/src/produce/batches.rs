//! Turns the description of a batch into its bytes, much faster than a real client could.
//!
//! Some batches, the *templates*, are encoded before the run: a set of full ones, and one for each
//! smaller power of two. A batch has the first records of a template from the next larger set. Keys
//! and stamps have a fixed width, and are overwritten in place. Compressed records are kept for
//! reuse, unless they have keys or stamps.

use std::collections::HashMap;
use std::ops::Range;

use fastrand::Rng;
use ringlog_client::ProducerIdentity;
use ringlog_wire::batch::{
    Batch, BatchBuilder, BatchHeader, BatchOptions, Codecs, Compression, HEADER_BYTES,
};

use super::keys::KeySampler;
use crate::error::Error;
use crate::options::RunOptions;
use crate::verify::stamp::{self, MessageStamp, STAMP_BYTES};

/// The templates of a set have about this many bytes, so that they stay in the CPU's cache.
const TEMPLATE_BYTES: usize = 256 << 10;
/// The most bytes of compressed records that are kept.
const KEPT_BYTES_MAX: usize = 64 << 20;
/// The most bytes of one batch before compression.
const BATCH_BYTES_MAX: f64 = 1e8;
/// The bytes of a batch before the end of its length field.
const UNCOUNTED_BYTES: usize = 12;
/// Kafka's producer assumes that compression is this much worse than it was so far.
const COMPRESSION_MARGIN: f64 = 1.05;

/// The description of one batch.
pub struct BatchSpec {
    pub messages: usize,
    /// The idempotent producer, and its sequence number of the first message.
    pub sequence: Option<(ProducerIdentity, i32)>,
    /// The stamp of the first message. Its time is also the timestamp of the records.
    pub stamp: MessageStamp,
    /// The partitions that share the keys. They include the stamp's.
    pub partitions: Range<usize>,
}

struct BatchTemplate {
    header: BatchHeader,
    records: Vec<u8>,
    /// Where the parts of each record lie in `records`.
    places: Vec<FieldRanges>,
}

struct FieldRanges {
    key: Range<usize>,
    value: Range<usize>,
}

impl BatchTemplate {
    fn new(
        options: BatchOptions,
        key: Option<&[u8]>,
        values: impl Iterator<Item = Vec<u8>>,
    ) -> Self {
        let mut builder = BatchBuilder::new(options);
        for value in values {
            builder.push(0, key, Some(&value), &[]);
        }
        let bytes = builder.finish();
        let (batch, _) = Batch::parse(&bytes).expect("the batch was just built");
        let place = |part: Option<&[u8]>| {
            let start = part.map_or(0, |part| part.as_ptr().addr() - batch.body().as_ptr().addr());
            start..start + part.map_or(0, <[u8]>::len)
        };
        let records = batch.records().map(|record| record.expect("the batch was just built"));
        let places = records.map(|it| FieldRanges { key: place(it.key), value: place(it.value) });
        BatchTemplate {
            header: *batch.header(),
            places: places.collect(),
            records: batch.body().into(),
        }
    }

    /// A batch of the first `count` records, without a valid checksum.
    fn first(&self, count: usize) -> Batch<'_> {
        // After the value, a record has one byte that counts its headers.
        let body = &self.records[..self.places[count - 1].value.end + 1];
        let header = BatchHeader {
            batch_length: (HEADER_BYTES - UNCOUNTED_BYTES + body.len()) as i32,
            last_offset_delta: count as i32 - 1,
            records_count: count as i32,
            ..self.header
        };
        Batch::from_parts(header, body)
    }
}

/// Compresses at the default levels of Kafka's producer.
fn compress<'a>(batch: Batch<'a>, to: Compression, codecs: &'a mut Codecs) -> Batch<'a> {
    if to == Compression::None {
        return batch;
    }
    let level = if to == Compression::Gzip { 6 } else { 3 };
    let (_, header) = batch.recompress(codecs, to, level, usize::MAX).expect("it was just built");
    Batch::from_parts(header, codecs.body())
}

/// The position of the set of templates for batches of this size.
fn set_for(messages: usize) -> usize {
    messages.next_power_of_two().ilog2() as usize
}

/// Makes the batches of one worker.
pub struct BatchGenerator {
    /// The most messages in a batch.
    pub capacity: usize,
    /// The mean size of a record in a full batch, after compression.
    pub record_bytes: f64,
    /// The sets of templates. Set N serves batches of up to 2^N messages.
    sets: Vec<Vec<BatchTemplate>>,
    keys: Option<KeySampler>,
    random: Rng,
    has_stamps: bool,
    compression: Compression,
    codecs: Codecs,
    /// Compressed batches, by their template and their number of messages.
    kept: HashMap<(usize, usize), (BatchHeader, Vec<u8>)>,
    /// How many more bytes `kept` may take.
    available: usize,
}

impl BatchGenerator {
    /// Builds the templates for a run with this many `partitions`.
    ///
    /// # Errors
    /// The sample file is unusable, or the payload varies too little for compression.
    pub fn new(options: &RunOptions, partitions: usize) -> Result<BatchGenerator, Error> {
        let producing = &options.producing;
        let compression = options.producing.compression;
        let is_compressed = compression != Compression::None;
        let payload = producing.payload();
        let mut values = payload.values(producing.message_bytes)?.map(|mut value| {
            value.resize(value.len().max(if options.verify { STAMP_BYTES } else { 0 }), b' ');
            value
        });
        let keys = KeySampler::new(producing.keys);
        let key = keys.as_ref().map(|keys| (keys.count.max(partitions as u64) - 1).to_string());
        let transactional = producing.transactional.is_some();
        let mut set = |count: usize| {
            let options = BatchOptions { transactional, ..BatchOptions::default() };
            let key = key.as_ref().map(String::as_bytes);
            let mut set = Vec::new();
            let mut bytes = 0;
            while bytes < TEMPLATE_BYTES {
                let template = BatchTemplate::new(options, key, values.by_ref().take(count));
                bytes += template.header.size();
                set.push(template);
            }
            set
        };
        let mut codecs = Codecs::new();
        let mut capacity = producing.batch_messages.unwrap_or(1);
        let mut mean_bytes = |set: &[BatchTemplate], to| {
            let count = set[0].places.len();
            let sample = set.iter().step_by(set.len().div_ceil(64));
            let sizes = sample.map(|it| compress(it.first(count), to, &mut codecs).body().len());
            let records = sizes.len() * count;
            sizes.sum::<usize>() as f64 / records as f64
        };
        let mut full = set(capacity);
        let is_fixed = producing.batch_messages.is_some();
        // The capacity and the gain of compression depend on each other, and settle quickly.
        let rounds = if is_fixed { 0 } else { 3 };
        for _ in 0..rounds {
            let margin = if is_compressed { COMPRESSION_MARGIN } else { 1.0 };
            let available = producing.batch_bytes.saturating_sub(HEADER_BYTES) as f64 / margin;
            let most = BATCH_BYTES_MAX / mean_bytes(&full, Compression::None);
            capacity = (available / mean_bytes(&full, compression)).min(most).max(1.0) as usize;
            full = set(capacity);
        }
        let broker_compresses = options.topics.topic_config.iter().any(|(key, value)| {
            key == "compression.type" && !matches!(value.as_str(), "producer" | "uncompressed")
        });
        if is_compressed || broker_compresses {
            payload.check_variety(capacity)?;
        }
        let record_bytes = mean_bytes(&full, compression);
        let smaller =
            (0..set_for(capacity)).map(|it| if is_fixed { Vec::new() } else { set(1 << it) });
        let is_reused = is_compressed && keys.is_none() && !options.verify;
        Ok(BatchGenerator {
            capacity,
            record_bytes,
            sets: smaller.chain([full]).collect(),
            keys,
            random: Rng::new(),
            has_stamps: options.verify,
            compression,
            codecs,
            kept: HashMap::new(),
            available: if is_reused { KEPT_BYTES_MAX } else { 0 },
        })
    }

    /// The bytes that a message takes in a log, if the batches are full.
    pub fn bytes_per_message(&self) -> f64 {
        self.record_bytes + HEADER_BYTES as f64 / self.capacity as f64
    }

    /// Makes a batch of 1 to `capacity` messages.
    pub fn make(&mut self, order: &BatchSpec) -> Batch<'_> {
        let set = set_for(order.messages);
        let template = self.random.usize(..self.sets[set].len());
        let key = (template, order.messages);
        let batch = if self.kept.contains_key(&key) {
            let (header, body) = &self.kept[&key];
            Batch::from_parts(*header, body)
        } else {
            self.overwrite(template, order);
            let plain = self.sets[set][template].first(order.messages);
            let batch = compress(plain, self.compression, &mut self.codecs);
            if let Some(available) = self.available.checked_sub(batch.header().size()) {
                self.available = available;
                self.kept.insert(key, (*batch.header(), batch.body().into()));
            }
            batch
        };
        let mut header = *batch.header();
        header.base_timestamp = (order.stamp.timestamp_ns / 1_000_000) as i64;
        header.max_timestamp = header.base_timestamp;
        if let Some((ProducerIdentity { id, epoch }, sequence)) = order.sequence {
            header.producer_id = id;
            header.producer_epoch = epoch;
            header.base_sequence = sequence;
        }
        Batch::from_parts(header.sealed(batch.body()), batch.body())
    }

    /// Writes new keys and stamps into the template at this position of the order's set.
    fn overwrite(
        &mut self,
        template: usize,
        BatchSpec { messages, stamp, partitions, .. }: &BatchSpec,
    ) {
        let BatchTemplate { records, places, .. } = &mut self.sets[set_for(*messages)][template];
        if let Some(keys) = &mut self.keys {
            let position = u64::from(stamp.partition) - partitions.start as u64;
            for FieldRanges { key, .. } in &places[..*messages] {
                let mut number = keys.draw_for(&mut self.random, position, partitions.len() as u64);
                for digit in records[key.clone()].iter_mut().rev() {
                    *digit = b'0' + (number % 10) as u8;
                    number /= 10;
                }
            }
        }
        if self.has_stamps {
            for (FieldRanges { value, .. }, sequence) in
                places[..*messages].iter().zip(stamp.sequence..)
            {
                stamp::write(&mut records[value.clone()], &MessageStamp { sequence, ..*stamp });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_batches_have_many_different_values() {
        let options = crate::workload::resolve(&["--batch-bytes=1000000"], &[]).unwrap();
        let stamp = MessageStamp { producer: 0, sequence: 0, timestamp_ns: 0, partition: 0 };
        let order = BatchSpec { messages: 1, sequence: None, stamp, partitions: 0..1 };
        let mut batches = BatchGenerator::new(&options, 1).unwrap();
        let bodies = (0..200).map(|_| batches.make(&order).body().to_vec());
        assert!(bodies.collect::<std::collections::BTreeSet<_>>().len() > 150);
    }
}
