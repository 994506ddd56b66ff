//! Rebuilds a coordinator's state from its log.
//!
//! Invariant: no record stops the replay. As in Kafka, a client with the id `__admin_client` may
//! write to these topics, so a valid batch can hold an unreadable record. Such a record is skipped
//! and reported, and its key keeps its previous value until compaction removes that. (Kafka stops
//! loading there, so one bad record can cost a whole partition of groups or transactional ids.
//! Skipping is safe because the coordinator never wrote the record, so no response depended on it.)
//! Records of unknown types are skipped, as in Kafka.

use ringlog_storage::transaction::TxnMarker;
use ringlog_wire::DecodeError;
use ringlog_wire::batch::{Batch, BatchError, Codecs, Compression, INFLATED_BYTES_MAX};

use crate::txn;

/// How many unreadable records are reported individually for each replayed range of a log.
const REPORTED_MAX: usize = 8;

/// The outcome of replaying a readable record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplayOutcome {
    /// A record type that this build supports.
    Known,
    /// An unknown record type, which was skipped.
    OfUnknownType,
}

/// Why a record is skipped.
#[derive(Debug, thiserror::Error)]
pub enum UnreadableRecord {
    /// Its key or its value cannot be decoded.
    #[error(transparent)]
    Malformed(#[from] DecodeError),
    /// It describes no valid transaction.
    #[error(transparent)]
    Transaction(#[from] txn::ReplayError),
}

/// The receiver of the records that are replayed from a coordinator's log.
pub trait ReplayTarget {
    /// Applies the next record. For a transactional record, `producer` is the producer's id and
    /// epoch.
    ///
    /// # Errors
    /// The record cannot be read, and has not changed the state.
    fn record(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        producer: Option<(i64, i16)>,
        offset: i64,
    ) -> Result<ReplayOutcome, UnreadableRecord>;

    /// The next marker.
    fn marker(&mut self, producer_id: i64, committed: bool, offset: i64);
}

/// The result of replaying a range of a log.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ReplaySummary {
    /// The offset after the last complete batch that was replayed.
    pub next: i64,
    /// How many records were of types that this build does not know.
    pub unknown: u64,
    /// How many records, or batches as a whole, could not be read and were passed over.
    pub unreadable: u64,
    /// The position and the error of the first few unreadable records.
    pub why: Vec<String>,
}

impl ReplaySummary {
    fn unreadable(&mut self, why: String) {
        self.unreadable += 1;
        if self.why.len() < REPORTED_MAX {
            self.why.push(why);
        }
    }
}

/// Replays into `into` all records of the batches in `bytes`, starting at offset `from`.
///
/// # Errors
/// A batch's framing is corrupt, so the start of the next batch is unknown. Data is lost, and the
/// coordinator cannot serve.
pub fn replay(
    into: &mut dyn ReplayTarget,
    codecs: &mut Codecs,
    mut bytes: &[u8],
    from: i64,
) -> Result<ReplaySummary, BatchError> {
    let mut done = ReplaySummary { next: from, ..ReplaySummary::default() };
    while !bytes.is_empty() {
        let (batch, rest) = Batch::parse(bytes)?;
        bytes = rest;
        let base_offset = batch.header().base_offset;
        if let Err(error) = replay_batch(into, codecs, &batch, &mut done) {
            done.unreadable(format!("the batch at offset {base_offset}: {error}"));
        }
        done.next = done.next.max(batch.header().next_offset());
    }
    Ok(done)
}

fn replay_batch(
    into: &mut dyn ReplayTarget,
    codecs: &mut Codecs,
    batch: &Batch<'_>,
    done: &mut ReplaySummary,
) -> Result<(), BatchError> {
    match batch.header().compression()? {
        Compression::None => replay_records(into, batch, done),
        _ => {
            let opened = batch.open(codecs, INFLATED_BYTES_MAX as usize);
            let replayed = opened.and_then(|header| {
                replay_records(into, &Batch::from_parts(header, codecs.body()), done)
            });
            codecs.trim();
            replayed
        }
    }
}

fn replay_records(
    into: &mut dyn ReplayTarget,
    batch: &Batch<'_>,
    done: &mut ReplaySummary,
) -> Result<(), BatchError> {
    let header = batch.header();
    if header.is_control() {
        // Control records of kinds that are not known end no transaction.
        if let Some(marker) = TxnMarker::decode(batch) {
            into.marker(marker.producer_id, marker.committed, header.base_offset);
        }
        return Ok(());
    }
    let producer = header.is_transactional().then_some((header.producer_id, header.producer_epoch));
    // The lowest valid offset for the next record. Offsets must increase and stay within the batch.
    let mut least = done.next;
    for record in batch.records() {
        let record = record?;
        let offset = header.base_offset.saturating_add(i64::from(record.offset_delta));
        if offset < done.next {
            // It was read before, or deleted.
            continue;
        }
        if offset < least || offset >= header.next_offset() {
            done.unreadable(format!("the record at offset {offset}: it is out of order"));
            continue;
        }
        least = offset + 1;
        let key = record.key.unwrap_or_default();
        match into.record(key, record.value, producer, offset) {
            Ok(ReplayOutcome::Known) => {}
            Ok(ReplayOutcome::OfUnknownType) => done.unknown += 1,
            Err(why) => done.unreadable(format!("the record at offset {offset}: {why}")),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use ringlog_metadata::defaults::BrokerDefaults;
    use ringlog_metadata::internal_topics::CoordinatorKind;
    use ringlog_wire::batch::{BatchBuilder, BatchHeader, BatchOptions};
    use ringlog_wire::records::group::{GroupRecord, OffsetCommitKey, OffsetCommitValue};
    use ringlog_wire::records::txn::{TransactionLogKey, TransactionLogValue, TransactionRecord};

    use super::super::{ClockReadings, CoordinatorMachine};
    use super::*;

    /// The offsets of the records that a coordinator takes.
    struct Taken {
        kind: CoordinatorKind,
        offsets: Vec<i64>,
    }

    impl ReplayTarget for Taken {
        fn record(
            &mut self,
            key: &[u8],
            value: Option<&[u8]>,
            producer: Option<(i64, i16)>,
            offset: i64,
        ) -> Result<ReplayOutcome, UnreadableRecord> {
            let clock = ClockReadings::default();
            let mut machine = CoordinatorMachine::new(
                self.kind,
                &BrokerDefaults::default(),
                clock,
                &Default::default(),
            );
            let read = machine.record(key, value, producer, offset)?;
            if read == ReplayOutcome::Known {
                self.offsets.push(offset);
            }
            Ok(read)
        }

        fn marker(&mut self, _producer_id: i64, _committed: bool, _offset: i64) {}
    }

    type KeyAndValue = (Option<Vec<u8>>, Option<Vec<u8>>);

    fn batch(base_offset: i64, records: &[KeyAndValue]) -> Vec<u8> {
        let options = BatchOptions { base_offset, ..BatchOptions::default() };
        let mut builder = BatchBuilder::new(options);
        for (key, value) in records {
            builder.push(0, key.as_deref(), value.as_deref(), &[]);
        }
        builder.finish()
    }

    fn rebodied(of: &[u8], change: impl FnOnce(&mut BatchHeader), body: &[u8]) -> Vec<u8> {
        let (batch, _) = Batch::parse(of).expect("a good batch");
        let mut header = *batch.header();
        change(&mut header);
        [&header.sealed(body).encode()[..], body].concat()
    }

    /// An offset that group "g" has committed of "t".
    fn commit(offset: i64) -> KeyAndValue {
        let key = OffsetCommitKey { group: "g".into(), topic: "t".into(), partition: 0 };
        let value = Some(OffsetCommitValue { offset, ..OffsetCommitValue::default() });
        let mut written = Vec::new();
        let mut told = Vec::new();
        GroupRecord::OffsetCommit { key, value }.encode(&mut written, &mut told);
        (Some(written), Some(told))
    }

    fn transaction(transaction_status: i8) -> KeyAndValue {
        let key = TransactionLogKey { transactional_id: "t".into() };
        let value = TransactionLogValue { transaction_status, ..TransactionLogValue::default() };
        let mut written = Vec::new();
        let mut told = Vec::new();
        let record = TransactionRecord::TransactionLog { key, value: Some(value) };
        record.encode(&mut written, &mut told);
        (Some(written), Some(told))
    }

    fn of_unknown_type() -> KeyAndValue {
        (Some(b"\x00\x63\x00\x01s".to_vec()), Some(b"\x00\x00whatever".to_vec()))
    }

    /// What is taken of a log, and what is told of the rest.
    fn read(kind: CoordinatorKind, bytes: &[u8]) -> (Vec<i64>, ReplaySummary) {
        let mut taken = Taken { kind, offsets: Vec::new() };
        let done = replay(&mut taken, &mut Codecs::new(), bytes, 0).expect("frames are sound");
        (taken.offsets, done)
    }

    #[test]
    fn what_cannot_be_read_is_passed_over() {
        let (key, good) = commit(7);
        let (id, begun) = transaction(1);
        let bad = |key: &Option<Vec<u8>>, good: &Option<Vec<u8>>| {
            let mut later = good.clone().expect("a value");
            later[1] = 99;
            let mut short = good.clone().expect("a value");
            short.truncate(9);
            [
                (key.clone(), Some(b"?".to_vec())),
                (key.clone(), Some(later)),
                (key.clone(), Some(short)),
                (Some(b"\0".to_vec()), good.clone()),
                (Some(Vec::new()), good.clone()),
                (None, good.clone()),
                (Some(key.clone().expect("a key")[..4].to_vec()), good.clone()),
            ]
        };
        let of_groups = bad(&key, &good).to_vec();
        let of_transactions = [&bad(&id, &begun)[..], &[transaction(99)]].concat();
        for (kind, good, bad) in [
            (CoordinatorKind::Groups, commit(7), of_groups),
            (CoordinatorKind::Transactions, transaction(1), of_transactions),
        ] {
            let all = [&[good.clone(), of_unknown_type()][..], &bad, &[good]].concat();
            let end = all.len() as i64;
            let (taken, done) = read(kind, &batch(0, &all));
            assert_eq!(taken, [0, end - 1], "{kind:?}: {done:?}");
            assert_eq!((done.next, done.unknown), (end, 1));
            assert_eq!(done.unreadable, bad.len() as u64);
            assert_eq!(done.why.len(), bad.len().min(REPORTED_MAX));
            assert!(done.why[0].starts_with("the record at offset 2: "), "{:?}", done.why);
        }
    }

    #[test]
    fn a_batch_that_cannot_be_opened_is_passed_over() {
        let good = batch(0, &[commit(1), commit(2)]);
        let (parsed, _) = Batch::parse(&good).expect("a good batch");
        let at = |base_offset| move |header: &mut BatchHeader| header.base_offset = base_offset;
        let codec = |number| {
            move |header: &mut BatchHeader| {
                header.base_offset = 2;
                header.attributes |= number;
            }
        };
        let body = parsed.body();
        for bad in [
            rebodied(&good, codec(4), body),
            rebodied(&good, codec(7), body),
            rebodied(&good, at(2), b"?"),
        ] {
            let log = [&good[..], &bad, &rebodied(&good, at(4), body)].concat();
            let (taken, done) = read(CoordinatorKind::Groups, &log);
            assert_eq!(taken, [0, 1, 4, 5], "{done:?}");
            assert_eq!((done.next, done.unreadable), (6, 1));
            assert!(done.why[0].starts_with("the batch at offset 2: "), "{:?}", done.why);
        }
        // Offsets beyond what the batch says of itself.
        let short = |header: &mut BatchHeader| header.last_offset_delta = 0;
        let log = [rebodied(&good, short, body), rebodied(&good, at(1), body)].concat();
        let (taken, done) = read(CoordinatorKind::Groups, &log);
        assert_eq!((taken, done.unreadable), (vec![0, 1, 2], 1), "{done:?}");
        // Where the next batch begins, nobody knows.
        let mut taken = Taken { kind: CoordinatorKind::Groups, offsets: Vec::new() };
        let torn = &good[..good.len() - 1];
        assert!(replay(&mut taken, &mut Codecs::new(), torn, 0).is_err());
    }

    /// Kafka compacts, and may compress what it writes.
    #[test]
    fn a_compressed_batch_may_have_gaps() {
        let tombstone = |offset| (commit(offset).0, None);
        let good = batch(0, &[tombstone(1), tombstone(2)]);
        let (parsed, _) = Batch::parse(&good).expect("a good batch");
        let mut body = parsed.body().to_vec();
        // The second record's offset delta, zigzag: 1 becomes 5.
        let delta_at = body.len() / 2 + 3;
        assert_eq!(body[delta_at], 2);
        body[delta_at] = 10;
        assert!(body.len() <= 60, "one literal of snappy");
        let snappy = [&[body.len() as u8, (body.len() as u8 - 1) << 2][..], &body].concat();
        let compressed = rebodied(
            &good,
            |header| {
                header.attributes = 2;
                header.last_offset_delta = 5;
            },
            &snappy,
        );
        let (taken, done) = read(CoordinatorKind::Groups, &compressed);
        assert_eq!((taken, done.next), (vec![0, 5], 6), "{done:?}");
    }

    #[test]
    fn gaps_and_batches_that_compaction_emptied_are_no_errors() {
        let emptied = |base_offset, control| {
            let options = BatchOptions::transactional(1, 0, -1);
            let mut builder = BatchBuilder::new(BatchOptions { base_offset, control, ..options });
            builder.push(0, None, None, &[]);
            rebodied(&builder.finish(), |header| header.records_count = 0, &[])
        };
        let log = [emptied(3, false), batch(10, &[commit(7)]), emptied(20, true)].concat();
        assert_eq!(
            read(CoordinatorKind::Groups, &log),
            (vec![10], ReplaySummary { next: 21, ..ReplaySummary::default() })
        );
    }
}
