//! Writes batches to one partition and remembers them, so that every later answer can be checked.
//!
//! Every third batch has no transaction. The others come from two producers whose transactions
//! overlap each other and the ends of segments. Every third transaction is aborted.

use std::ops::Range;

use fastrand::Rng;
use ringlog_loadgen::options::IsolationLevel;
use ringlog_testkit::{Failure, eventually, now_ms};
use ringlog_wire::batch::{Batch, BatchBuilder, BatchHeader, BatchOptions};

use crate::connection::{Connection, keep_committed};

/// The broker setting that a stream needs, because its transactions have no coordinator.
pub const SETTING: &str = "transaction.partition.verification.enable=false";
/// The size of a record's value.
pub const VALUE_BYTES: usize = 1000;
/// The batches in a transaction of each producer.
const TRANSACTION_BATCHES: [usize; 2] = [5, 29];
/// The values are pieces of this many random bytes.
const NOISE_BYTES: usize = 1 << 20;
/// The default of a consumer's `max.partition.fetch.bytes`.
const FETCH_BYTES: i32 = 1 << 20;

/// A batch that the broker has acknowledged.
struct Written {
    offsets: Range<i64>,
    /// The timestamp of the first half of its records. The others are 1 ms later.
    timestamp: i64,
    crc: u32,
    is_aborted: bool,
}

#[derive(Default)]
struct Producer {
    sequence: i32,
    transactions: u32,
    /// The positions in [`Stream::written`] of the open transaction's batches.
    open: Vec<usize>,
}

/// The writer of one topic.
pub struct Stream {
    pub topic: &'static str,
    batch_records: i32,
    noise: Vec<u8>,
    random: Rng,
    producers: [Producer; 2],
    written: Vec<Written>,
    /// The size of all batches, without the markers.
    pub bytes: u64,
    /// How often the broker has refused a batch, which was then sent again.
    pub refusals: u64,
}

impl Stream {
    /// A stream of batches with `batch_records` records each. Each stream has the same values.
    pub fn new(topic: &'static str, batch_records: i32) -> Self {
        let mut random = Rng::with_seed(1);
        let mut noise = vec![0; NOISE_BYTES];
        random.fill(&mut noise);
        let (producers, written) = Default::default();
        Self { topic, batch_records, noise, random, producers, written, bytes: 0, refusals: 0 }
    }

    /// Writes the next batches of the mix, and ends the transactions that they complete.
    pub fn write(&mut self, connection: &mut Connection, batches: usize) -> Result<(), Failure> {
        for _ in 0..batches {
            let producer = (self.written.len() % 3).checked_sub(1);
            self.write_as(connection, producer)?;
            if let Some(at) = producer
                && self.producers[at].open.len() == TRANSACTION_BATCHES[at]
            {
                self.end_transaction(connection, at)?;
            }
        }
        Ok(())
    }

    /// Writes one batch, in the transaction of producer 0 or 1, or without one.
    pub fn write_as(
        &mut self,
        connection: &mut Connection,
        producer: Option<usize>,
    ) -> Result<(), Failure> {
        let options = producer.map_or(BatchOptions::default(), |at| {
            BatchOptions::transactional(at as i64, 0, self.producers[at].sequence)
        });
        // Markers have the broker's time, and must be older than all records behind them.
        let timestamp = now_ms().max(self.written.last().map_or(0, |it| it.timestamp + 1)) + 1;
        let records = self.batch_records;
        let mut batch = BatchBuilder::with_capacity(options, records as usize * (VALUE_BYTES + 16));
        for index in 0..records {
            let value =
                &self.noise[self.random.usize(..NOISE_BYTES - VALUE_BYTES)..][..VALUE_BYTES];
            batch.push(timestamp + i64::from(index >= records / 2), None, Some(value), &[]);
        }
        let batch = batch.finish();
        // A full disk refuses the batch until uploads have made room, and clients then retry.
        let base = eventually(|| {
            connection.append(self.topic, batch.clone()).inspect_err(|_| self.refusals += 1)
        })?;
        if let Some(producer) = producer.map(|at| &mut self.producers[at]) {
            producer.sequence += records;
            producer.open.push(self.written.len());
        }
        let offsets = base..base + i64::from(records);
        let crc = BatchHeader::parse(&batch)?.crc;
        self.written.push(Written { offsets, timestamp, crc, is_aborted: false });
        self.bytes += batch.len() as u64;
        Ok(())
    }

    fn end_transaction(&mut self, connection: &mut Connection, at: usize) -> Result<(), Failure> {
        let producer = &mut self.producers[at];
        let is_aborted = producer.transactions.is_multiple_of(3);
        producer.transactions += 1;
        for batch in producer.open.drain(..) {
            self.written[batch].is_aborted = is_aborted;
        }
        connection.end_transaction(self.topic, at as i64, 0, !is_aborted)
    }

    /// Ends the open transactions.
    pub fn finish(&mut self, connection: &mut Connection) -> Result<(), Failure> {
        for at in 0..self.producers.len() {
            if !self.producers[at].open.is_empty() {
                self.end_transaction(connection, at)?;
            }
        }
        Ok(())
    }

    /// Reads the log from its start. Returns the number of batches, or fails at the first one that
    /// differs from what a consumer with this isolation must get.
    pub fn check(
        &self,
        connection: &mut Connection,
        isolation: IsolationLevel,
    ) -> Result<u64, Failure> {
        let start = connection.start_offset(self.topic)?;
        let is_committed = isolation == IsolationLevel::ReadCommitted;
        let visible = |it: &&Written| it.offsets.end > start && !(is_committed && it.is_aborted);
        let mut expected = self.written.iter().filter(visible).map(|it| (it.offsets.start, it.crc));
        let mut count = 0;
        let mut compare = |found: Option<&Batch<'_>>| -> Result<(), Failure> {
            let found = found.map(|it| (it.header().base_offset, it.header().crc));
            let expected = expected.next();
            count += u64::from(found.is_some());
            if found == expected {
                Ok(())
            } else {
                Err(format!("read the offset and CRC {found:?}, not {expected:?}").into())
            }
        };
        connection.read(self.topic, isolation, FETCH_BYTES, |batches, aborted| {
            keep_committed(batches, aborted).into_iter().try_for_each(|it| compare(Some(it)))
        })?;
        compare(None)?;
        Ok(count)
    }

    /// Looks up the times of the first and the middle record of about `batches` batches, all over
    /// the log. Returns the number of look-ups, or fails at the first wrong answer.
    pub fn check_times(&self, connection: &mut Connection, batches: usize) -> Result<u64, Failure> {
        let start = connection.start_offset(self.topic)?;
        let mut count = 0;
        let chosen = self.written.iter().rev().step_by(self.written.len().div_ceil(batches));
        for batch in chosen.filter(|it| it.offsets.start >= start) {
            for half in [0, 1] {
                let expected = batch.offsets.start + half * i64::from(self.batch_records / 2);
                let found = connection.offset_at(self.topic, batch.timestamp + half)?;
                if found != expected {
                    return Err(format!("the time of offset {expected} gives {found}").into());
                }
                count += 1;
            }
        }
        Ok(count)
    }
}
