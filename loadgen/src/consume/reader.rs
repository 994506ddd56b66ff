//! A consumer's position in one partition, and the processing of its batches.
//!
//! Without `--verify`, only batch headers are parsed. With it, the reader checks every batch's CRC
//! and every message's stamp, and that offsets are consecutive.

use ringlog_wire::api::fetch::AbortedTransaction;
use ringlog_wire::batch::{Batch, BatchError, BatchHeader, Codecs, Compression};

use crate::measure::meter::{NEVER, Nanos, TrafficMeter};
use crate::verify::ack_log::AckCheck;
use crate::verify::checker::{SequenceChecker, VerificationResult};
use crate::verify::stamp;

/// What one group's messages are checked with.
pub struct MessageChecks {
    checker: SequenceChecker,
    /// The acknowledgement log to compare the messages with.
    acks: Option<AckCheck>,
    codecs: Codecs,
}

impl MessageChecks {
    /// `from_the_start` says that the group sees the first message of every producer.
    pub fn new(from_the_start: bool, acks: Option<AckCheck>) -> MessageChecks {
        MessageChecks { checker: SequenceChecker::new(from_the_start), acks, codecs: Codecs::new() }
    }

    /// What the checks have found.
    pub fn finish(self) -> VerificationResult {
        let mut verdict = VerificationResult::default();
        // An interrupted run has not read everything, so it cannot report messages as missing.
        if let Some(acks) = self.acks
            && !crate::interrupt::was_asked()
        {
            acks.finish(&self.checker, &mut verdict);
        }
        verdict.add(self.checker.finish());
        verdict
    }
}

/// One partition's position.
#[derive(Clone, Debug)]
pub struct PartitionReader {
    /// The partition's number.
    pub partition: usize,
    /// Where reading began.
    pub start: i64,
    /// The next offset to read.
    pub position: i64,
    /// The offset at which reading ends, if there is one.
    pub end: Option<i64>,
    /// When the reader first reached the high watermark.
    pub caught_up_at: Nanos,
}

impl PartitionReader {
    pub fn new(partition: usize, start: i64, end: Option<i64>) -> PartitionReader {
        PartitionReader { partition, start, position: start, end, caught_up_at: NEVER }
    }

    /// Whether the reader has reached its end offset.
    pub fn is_done(&self) -> bool {
        self.end.is_some_and(|end| self.position >= end)
    }

    /// Processes this partition's batches from one response. A truncated last batch is left for the
    /// next fetch, and batches of `aborted` transactions are skipped. Fails on a malformed batch.
    pub fn take(
        &mut self,
        mut records: &[u8],
        mut aborted: Vec<AbortedTransaction>,
        mut checks: Option<&mut MessageChecks>,
        meter: &mut TrafficMeter,
    ) -> Result<(), BatchError> {
        while !records.is_empty() {
            let (batch, rest) = match Batch::parse(records) {
                Ok(parsed) => parsed,
                Err(BatchError::Truncated { .. }) => break,
                Err(error) => {
                    if let Some(checks) = checks {
                        self.corrupt(checks, &error);
                    }
                    return Err(error);
                }
            };
            records = rest;
            let header = batch.header();
            if header.next_offset() <= self.position {
                continue;
            }
            meter.bytes += header.size() as u64;
            if !is_aborted(header, &mut aborted) {
                if !header.is_control() {
                    let skipped = (self.position - header.base_offset).max(0) as u64;
                    meter.messages += (header.records_count.max(0) as u64).saturating_sub(skipped);
                    meter.batches += 1;
                }
                if let Some(checks) = &mut checks
                    && let Err(error) = self.check(batch, checks)
                {
                    self.corrupt(checks, &error);
                }
            }
            self.position = header.next_offset();
        }
        Ok(())
    }

    fn corrupt(&self, checks: &mut MessageChecks, error: &BatchError) {
        let partition = self.partition;
        let position = self.position;
        checks.checker.corrupt(|| format!("partition {partition} offset {position}: {error}"));
    }

    fn check(&self, batch: Batch<'_>, checks: &mut MessageChecks) -> Result<(), BatchError> {
        let header = batch.header();
        let partition = self.partition as i32;
        // Only the first batch may begin before the position.
        if header.base_offset > self.position
            || header.base_offset < self.position && self.position != self.start
        {
            checks.checker.offset_gap(partition, self.position, header.base_offset);
        }
        batch.verify_crc()?;
        let plain = match header.compression()? {
            _ if header.is_control() => return Ok(()),
            Compression::None => batch,
            _ => {
                let codecs = &mut checks.codecs;
                let (_, header) = batch.recompress(codecs, Compression::None, 0, usize::MAX)?;
                Batch::from_parts(header, codecs.body())
            }
        };
        for record in plain.records() {
            let record = record?;
            let offset = header.base_offset + i64::from(record.offset_delta);
            if offset < self.position {
                continue;
            }
            let read = stamp::read(record.value.unwrap_or_default());
            if let (Ok(stamp), Some(acks)) = (&read, &mut checks.acks) {
                acks.message(partition, offset, stamp.producer, stamp.sequence);
            }
            checks.checker.message(partition, offset, read);
        }
        Ok(())
    }
}

/// Whether a batch holds records of an aborted transaction. A marker removes its transaction from
/// `aborted`.
fn is_aborted(header: &BatchHeader, aborted: &mut Vec<AbortedTransaction>) -> bool {
    let offset = header.base_offset;
    let is_it = |transaction: &AbortedTransaction| {
        transaction.producer_id == header.producer_id && transaction.first_offset <= offset
    };
    if header.is_control() {
        aborted.retain(|transaction| !is_it(transaction));
        return false;
    }
    header.is_transactional() && aborted.iter().any(is_it)
}

#[cfg(test)]
mod tests {
    use ringlog_wire::batch::{self, BatchBuilder, BatchOptions};

    use super::*;
    use crate::produce::batches::{BatchGenerator, BatchSpec};
    use crate::verify::stamp::MessageStamp;

    fn stamped(base_offset: i64, first: u64) -> Vec<u8> {
        made(Compression::None, base_offset, first)
    }

    fn made(compression: Compression, base_offset: i64, first: u64) -> Vec<u8> {
        let mut options = crate::workload::resolve(&["--verify"], &[]).unwrap();
        options.producing.compression = compression;
        let stamp = MessageStamp { producer: 5, sequence: first, timestamp_ns: 1, partition: 0 };
        let mut batches = BatchGenerator::new(&options, 1).unwrap();
        let batch =
            batches.make(&BatchSpec { messages: 4, sequence: None, stamp, partitions: 0..1 });
        let mut bytes = [&batch.header().encode(), batch.body()].concat();
        let head: &mut [u8; 16] = bytes.first_chunk_mut().unwrap();
        batch::encode_offset_and_epoch(head, base_offset, 0);
        bytes
    }

    fn read(
        start: i64,
        responses: &[&[u8]],
    ) -> (PartitionReader, TrafficMeter, VerificationResult) {
        let mut reader = PartitionReader::new(0, start, None);
        let mut meter = TrafficMeter::default();
        let mut checks = MessageChecks::new(start == 0, None);
        for response in responses {
            let _ = reader.take(response, Vec::new(), Some(&mut checks), &mut meter);
        }
        (reader, meter, checks.finish())
    }

    #[test]
    fn whole_batches_are_taken_and_a_cut_one_is_left() {
        let bytes = [stamped(0, 0), stamped(4, 4), stamped(8, 8)].concat();
        let cut = bytes.len() - 1;
        let (reader, taken, verdict) = read(0, &[&bytes[..cut]]);
        assert_eq!((reader.position, taken.messages, verdict.verified), (8, 8, 8));
        assert!(verdict.is_clean(), "{verdict:?}");
        let (reader, taken, verdict) = read(0, &[&bytes[..cut], &bytes[2 * bytes.len() / 3..]]);
        assert_eq!((reader.position, taken.messages, verdict.verified), (12, 12, 12));
        assert!(verdict.is_clean(), "{verdict:?}");
    }

    #[test]
    fn aborted_transactions_are_passed_over_up_to_their_markers() {
        let batch = |base_offset, producer_id, control| {
            let options = BatchOptions {
                control,
                base_offset,
                ..BatchOptions::transactional(producer_id, 0, 0)
            };
            let mut builder = BatchBuilder::new(options);
            builder.push(0, None, Some(b"value"), &[]);
            builder.finish()
        };
        let records = [
            batch(0, 7, false),
            batch(1, 8, false),
            batch(2, 7, true),
            batch(3, 7, false),
            batch(4, 7, true),
            batch(5, 8, true),
        ]
        .concat();
        let aborted = [AbortedTransaction { producer_id: 7, first_offset: 0 }];
        let mut reader = PartitionReader::new(0, 0, None);
        let mut taken = TrafficMeter::default();
        reader.take(&records, aborted.into(), None, &mut taken).unwrap();
        assert_eq!((reader.position, taken.messages), (6, 2));
    }

    #[test]
    fn compressed_messages_are_checked_like_others() {
        let batch = |base_offset, first| made(Compression::Lz4, base_offset, first);
        let (reader, taken, verdict) = read(0, &[&[batch(0, 0), batch(4, 4)].concat()]);
        assert_eq!((reader.position, taken.messages, verdict.verified), (8, 8, 8));
        assert!(verdict.is_clean(), "{verdict:?}");
        assert_eq!(read(0, &[&[batch(0, 0), batch(4, 8)].concat()]).2.lost, 4);
        let mut flipped = batch(0, 0);
        *flipped.last_mut().unwrap() ^= 1;
        assert_eq!(read(0, &[&flipped]).2.corrupt, 1);
    }

    #[test]
    fn reading_may_begin_inside_a_batch() {
        let bytes = [stamped(0, 0), stamped(4, 4)].concat();
        let (reader, taken, verdict) = read(2, &[&bytes]);
        assert_eq!((reader.position, taken.messages, verdict.verified), (8, 6, 6));
        assert!(verdict.is_clean(), "{verdict:?}");
    }

    #[test]
    fn damage_is_found() {
        let gap = [stamped(0, 0), stamped(5, 4)].concat();
        assert_eq!(read(0, &[&gap]).2.offset_gaps, 1);
        let again = [stamped(0, 0), stamped(4, 0)].concat();
        assert_eq!(read(0, &[&again]).2.duplicated, 4);
        let lost = [stamped(0, 0), stamped(4, 8)].concat();
        assert_eq!(read(0, &[&lost]).2.lost, 4);
        let swapped = [stamped(0, 4), stamped(4, 0)].concat();
        assert_eq!(read(0, &[&swapped]).2.reordered, 4);
        let mut flipped = stamped(0, 0);
        *flipped.last_mut().unwrap() ^= 1;
        assert_eq!(read(0, &[&flipped]).2.corrupt, 1);
        flipped[16] = 1;
        assert_eq!(read(0, &[&flipped]).2.corrupt, 1);
    }
}
