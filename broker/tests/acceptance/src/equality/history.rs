//! Generates the appends to one partition from a seed, so that every broker gets the same bytes.
//!
//! The history controls where segments roll, by advancing its timestamps by more than `segment.ms`.
//! It also acts as the transaction coordinator, so the markers have fixed offsets too.

use fastrand::Rng;
use ringlog_testkit::Failure;
use ringlog_wire::batch::{Batch, BatchBuilder, BatchOptions, Codecs, Compression};

/// `segment.ms` of all topics: an hour.
pub const SEGMENT_MS: i64 = 3_600_000;
/// The jump of timestamps that rolls a segment, milliseconds.
pub const JUMP_MS: i64 = 2 * SEGMENT_MS;
/// How often a round rolls the log. The last roll is just before its last batch.
pub const ROLLS: u64 = 4;
const CODECS: [Compression; 5] = [
    Compression::None,
    Compression::Gzip,
    Compression::Snappy,
    Compression::Lz4,
    Compression::Zstd,
];

/// One append.
pub enum HistoryStep {
    /// A producer's batch.
    Batch(Vec<u8>),
    /// The end of the transaction of a producer.
    Marker { producer_id: i64, epoch: i16, committed: bool },
}

/// What a history contains, besides updates, tombstones, headers and idempotent producers.
#[derive(Clone, Copy, Default)]
pub struct Contents {
    pub transactions: bool,
    /// Records without a key.
    pub keyless: bool,
    /// Values so large that the log needs several segments. They are not compressed, because the
    /// brokers' compressors give different sizes, which would change which segments are merged.
    pub large_values: bool,
}

#[derive(Default)]
struct Producer {
    id: i64,
    epoch: i16,
    sequence: i32,
    is_transactional: bool,
    is_open: bool,
}

impl Producer {
    fn bump_epoch(&mut self) {
        self.epoch += 1;
        self.sequence = 0;
    }
}

/// A generator of appends.
pub struct History {
    pub random: Rng,
    contents: Contents,
    keys: u64,
    time_ms: i64,
    producers: Vec<Producer>,
}

impl History {
    /// Creates a history whose timestamps begin at `time_ms`. With transactions, that time must not
    /// be in the past, or the markers' timestamps would roll segments.
    pub fn new(seed: u64, contents: Contents, time_ms: i64) -> Self {
        let mut random = Rng::with_seed(seed);
        let keys = 4 << random.u64(..5);
        let producer = |index: i64| Producer {
            id: index * 1_000_000,
            is_transactional: contents.transactions && index > 2,
            ..Producer::default()
        };
        Self { random, contents, keys, time_ms, producers: (1..=5).map(producer).collect() }
    }

    /// The appends between two cleanings. Some rounds leave transactions open.
    pub fn round(&mut self) -> Result<Vec<HistoryStep>, Failure> {
        let mut steps = Vec::new();
        for _ in 0..ROLLS {
            for _ in 0..4 + self.random.u64(..12) {
                steps.push(self.step()?);
            }
            for index in 0..self.producers.len() {
                if self.producers[index].is_open && self.random.u64(..3) != 0 {
                    steps.push(self.marker(index));
                }
            }
            self.time_ms += JUMP_MS;
            steps.push(self.batch(BatchOptions::default(), 1)?);
        }
        Ok(steps)
    }

    fn step(&mut self) -> Result<HistoryStep, Failure> {
        let count = 1 + self.random.u64(..6) as i32;
        let index = self.random.usize(..=self.producers.len());
        let Some(producer) = self.producers.get_mut(index) else {
            return self.batch(BatchOptions::default(), count);
        };
        // A transaction may end without having written to this partition.
        if producer.is_transactional
            && self.random.u64(..if producer.is_open { 3 } else { 10 }) == 0
        {
            return Ok(self.marker(index));
        }
        match self.random.u64(..10) {
            _ if producer.is_open => {}
            0 => producer.bump_epoch(),
            // Switch to a new producer id. Compaction must keep the old producer's last batch.
            1 | 2 => {
                producer.id += 1;
                producer.epoch = 0;
                producer.sequence = 0;
            }
            _ => {}
        }
        let options = BatchOptions {
            transactional: producer.is_transactional,
            ..BatchOptions::transactional(producer.id, producer.epoch, producer.sequence)
        };
        producer.sequence += count;
        producer.is_open = producer.is_transactional;
        self.batch(options, count)
    }

    fn marker(&mut self, index: usize) -> HistoryStep {
        let producer = &mut self.producers[index];
        producer.is_open = false;
        // Version 2 of the transaction protocol bumps the epoch with each marker (KIP-890).
        if self.random.bool() {
            producer.bump_epoch();
        }
        HistoryStep::Marker {
            producer_id: producer.id,
            epoch: producer.epoch,
            committed: self.random.u64(..3) != 0,
        }
    }

    fn batch(&mut self, options: BatchOptions, count: i32) -> Result<HistoryStep, Failure> {
        let Self { random, contents, .. } = self;
        let mut builder = BatchBuilder::new(options);
        for _ in 0..count {
            // The empty key is a key like any other.
            let key = vec![b'k'; random.u64(..self.keys) as usize];
            let has_key = !(contents.keyless && random.u64(..10) == 0);
            let words = random.u64(..if contents.large_values { 4000 } else { 8 });
            let value = random.u64(..).to_be_bytes().repeat(words as usize);
            let headers = [("null", None), ("key", Some(&key[..])), ("key", Some(&[][..]))];
            builder.push(
                self.time_ms + random.u64(..60_000) as i64,
                has_key.then_some(&key),
                (random.u64(..5) != 0).then_some(&value),
                &headers[..random.u64(..4) as usize],
            );
        }
        let plain = builder.finish();
        let codec = CODECS[random.usize(..CODECS.len())];
        if codec == Compression::None || contents.large_values {
            return Ok(HistoryStep::Batch(plain));
        }
        let mut codecs = Codecs::new();
        let (_, header) = Batch::parse(&plain)?.0.recompress(&mut codecs, codec, 1, usize::MAX)?;
        Ok(HistoryStep::Batch([&header.encode()[..], codecs.body()].concat()))
    }
}
