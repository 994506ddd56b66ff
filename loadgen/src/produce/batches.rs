//! Turns the description of a batch into its bytes, much faster than a real client could.
//!
//! A few full batches, the *templates*, are encoded before the run. The records of a smaller batch
//! are the first ones of a template. Keys and stamps have a fixed width, and are overwritten in
//! place. Compressed records are kept for reuse, unless they have to differ each time.

use std::collections::HashMap;
use std::ops::Range;

use fastrand::Rng;
use ringlog_client::Identity;
use ringlog_wire::batch::{
    Batch, BatchBuilder, BatchHeader, BatchOptions, Codecs, Compression, HEADER_BYTES,
};

use super::keys::Sampler;
use super::payload::Payload;
use crate::error::Error;
use crate::options::Options;
use crate::verify::stamp::{self, STAMP_BYTES, Stamp};

/// The templates have about this many bytes together, so that they stay in the CPU's cache.
const TEMPLATE_BYTES: usize = 256 << 10;
/// The most bytes of compressed records that are kept.
const KEPT_BYTES_MAX: usize = 64 << 20;
/// The most bytes of one batch before compression.
const BATCH_BYTES_MAX: usize = 100_000_000;
/// The bytes of a batch before the end of its length field.
const UNCOUNTED_BYTES: usize = 12;
/// Kafka's producer assumes that compression is this much worse than it was so far.
const COMPRESSION_MARGIN: f64 = 1.05;

/// The description of one batch.
pub struct Order {
    pub messages: usize,
    /// The idempotent producer, and its sequence number of the first message.
    pub sequence: Option<(Identity, i32)>,
    /// The stamp of the first message. Its time is also the timestamp of the records.
    pub stamp: Stamp,
    /// The partitions that share the keys. They include the stamp's.
    pub partitions: Range<usize>,
}

struct Template {
    header: BatchHeader,
    records: Vec<u8>,
    /// Where the parts of each record lie in `records`.
    places: Vec<Places>,
}

struct Places {
    key: Range<usize>,
    value: Range<usize>,
}

impl Template {
    fn new(
        options: BatchOptions,
        key: Option<&[u8]>,
        values: impl Iterator<Item = Vec<u8>>,
    ) -> Self {
        let mut builder = BatchBuilder::new(options);
        values.for_each(|value| builder.push(0, key, Some(&value), &[]));
        let bytes = builder.finish();
        let (batch, _) = Batch::parse(&bytes).expect("the batch was just built");
        let place = |part: Option<&[u8]>| {
            let start = part.map_or(0, |part| part.as_ptr().addr() - batch.body().as_ptr().addr());
            start..start + part.map_or(0, <[u8]>::len)
        };
        let records = batch.records().map(|record| record.expect("the batch was just built"));
        let places = records.map(|it| Places { key: place(it.key), value: place(it.value) });
        Template { header: *batch.header(), places: places.collect(), records: batch.body().into() }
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

/// Makes the batches of one worker.
pub struct Batches {
    /// The most messages in a batch.
    pub capacity: usize,
    /// The mean size of a record in a full batch, after compression.
    pub record_bytes: f64,
    templates: Vec<Template>,
    next: usize,
    keys: Option<Sampler>,
    random: Rng,
    has_stamps: bool,
    compression: Compression,
    codecs: Codecs,
    /// Compressed batches, by their template and their number of messages.
    kept: HashMap<(usize, usize), (BatchHeader, Vec<u8>)>,
    /// How many more bytes `kept` may take.
    room: usize,
}

impl Batches {
    /// Builds the templates for a run with this many `partitions`.
    pub fn new(options: &Options, partitions: usize) -> Result<Batches, Error> {
        let (producing, compression) = (&options.producing, options.producing.compression);
        let is_compressed = compression != Compression::None;
        let default = if is_compressed { Payload::Json } else { Payload::Random(1.0) };
        let payload = producing.payload.as_ref().unwrap_or(&default);
        let mut values = payload.values(producing.message_bytes)?.map(|mut value| {
            value.resize(value.len().max(if options.verify { STAMP_BYTES } else { 0 }), b' ');
            value
        });
        let keys = Sampler::new(producing.keys);
        let key = keys.as_ref().map(|keys| (keys.count.max(partitions as u64) - 1).to_string());
        let transactional = producing.transactional.is_some();
        let mut template = |count| {
            let options = BatchOptions { transactional, ..BatchOptions::default() };
            Template::new(options, key.as_ref().map(String::as_bytes), values.by_ref().take(count))
        };
        // The capacity and the gain of compression depend on each other, and settle quickly.
        let (mut codecs, mut capacity, mut record_bytes, mut bytes) = (Codecs::new(), 1, 0.0, 0);
        for _ in 0..4 {
            let trial = template(capacity);
            let compressed = compress(trial.first(capacity), compression, &mut codecs);
            record_bytes = compressed.body().len() as f64 / capacity as f64;
            let estimate = record_bytes * if is_compressed { COMPRESSION_MARGIN } else { 1.0 };
            let fitting = producing.batch_bytes.saturating_sub(HEADER_BYTES) as f64 / estimate;
            let plain_bytes = trial.records.len() / capacity;
            let most = (BATCH_BYTES_MAX / plain_bytes).max(1);
            capacity = producing.batch_messages.unwrap_or(fitting as usize).clamp(1, most);
            bytes = capacity * plain_bytes;
        }
        let is_reused = is_compressed && !producing.fresh && !options.verify;
        Ok(Batches {
            capacity,
            record_bytes,
            templates: (0..TEMPLATE_BYTES.div_ceil(bytes)).map(|_| template(capacity)).collect(),
            next: 0,
            keys,
            random: Rng::new(),
            has_stamps: options.verify,
            compression,
            codecs,
            kept: HashMap::new(),
            room: if is_reused { KEPT_BYTES_MAX } else { 0 },
        })
    }

    /// The bytes that a message takes in a log, if the batches are full.
    pub fn bytes_per_message(&self) -> f64 {
        self.record_bytes + HEADER_BYTES as f64 / self.capacity as f64
    }

    /// Makes a batch of 1 to `capacity` messages.
    pub fn make(&mut self, order: &Order) -> Batch<'_> {
        self.next = (self.next + 1) % self.templates.len();
        let key = (self.next, order.messages);
        let batch = if self.kept.contains_key(&key) {
            let (header, body) = &self.kept[&key];
            Batch::from_parts(*header, body)
        } else {
            self.overwrite(order);
            let plain = self.templates[self.next].first(order.messages);
            let batch = compress(plain, self.compression, &mut self.codecs);
            if let Some(room) = self.room.checked_sub(batch.header().size()) {
                self.room = room;
                self.kept.insert(key, (*batch.header(), batch.body().into()));
            }
            batch
        };
        let mut header = *batch.header();
        header.base_timestamp = (order.stamp.timestamp_ns / 1_000_000) as i64;
        header.max_timestamp = header.base_timestamp;
        if let Some((Identity { id, epoch }, sequence)) = order.sequence {
            (header.producer_id, header.producer_epoch) = (id, epoch);
            header.base_sequence = sequence;
        }
        Batch::from_parts(header.sealed(batch.body()), batch.body())
    }

    /// Writes new keys and stamps into the next template.
    fn overwrite(&mut self, Order { messages, stamp, partitions, .. }: &Order) {
        let Template { records, places, .. } = &mut self.templates[self.next];
        if let Some(keys) = &mut self.keys {
            let position = u64::from(stamp.partition) - partitions.start as u64;
            for Places { key, .. } in &places[..*messages] {
                let mut number = keys.draw_for(&mut self.random, position, partitions.len() as u64);
                for digit in records[key.clone()].iter_mut().rev() {
                    *digit = b'0' + (number % 10) as u8;
                    number /= 10;
                }
            }
        }
        if self.has_stamps {
            for (Places { value, .. }, sequence) in places[..*messages].iter().zip(stamp.sequence..)
            {
                stamp::write(&mut records[value.clone()], &Stamp { sequence, ..*stamp });
            }
        }
    }
}
