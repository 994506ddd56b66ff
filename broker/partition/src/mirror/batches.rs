//! Checks the batches of a source, which is not trusted.

use ringlog_storage::transaction::{MARKER_BYTES_MAX, TxnMarker};
use ringlog_wire::batch::{Batch, BatchError, BatchHeader, MAGIC, OVERHEAD_BYTES};

use super::problem::MirrorProblem;

/// The position of the magic byte, which is the same in every message format.
const MAGIC_AT: usize = 16;
/// No log reaches this offset. Sums of lower offsets cannot overflow.
pub(super) const OFFSET_MAX: i64 = 1 << 62;

/// An entry of a fetch's records.
pub(super) enum SourceEntry<'a> {
    /// A whole batch that has passed the checks.
    Batch(Batch<'a>),
    /// A message in format 0 or 1, whose last record has this offset.
    OldMessage(i64),
}

/// Takes the first entry from `records`. Returns `None` at their end, where the source may have cut
/// a batch off.
///
/// # Errors
/// The entry is damaged.
pub(super) fn next_entry<'a>(
    records: &mut &'a [u8],
) -> Result<Option<SourceEntry<'a>>, MirrorProblem> {
    let (Some(head), Some(magic)) =
        (records.first_chunk::<OVERHEAD_BYTES>(), records.get(MAGIC_AT))
    else {
        return Ok(None);
    };
    let (offset, length) = head.split_first_chunk().expect("an offset has 8 bytes");
    let offset = i64::from_be_bytes(*offset);
    if !(0..OFFSET_MAX).contains(&offset) {
        return Err(MirrorProblem::BadBatch("its offset is invalid"));
    }
    if *magic < MAGIC as u8 {
        let length = u32::from_be_bytes(length.try_into().expect("a length has 4 bytes"));
        *records = records.get(OVERHEAD_BYTES + length as usize..).unwrap_or_default();
        return Ok(Some(SourceEntry::OldMessage(offset)));
    }
    let (batch, rest) = match Batch::parse(records) {
        Ok(parsed) => parsed,
        Err(BatchError::Truncated { .. }) => return Ok(None),
        Err(_) => return Err(MirrorProblem::BadBatch("its format or its length is invalid")),
    };
    check(&batch).map_err(MirrorProblem::BadBatch)?;
    *records = rest;
    Ok(Some(SourceEntry::Batch(batch)))
}

/// Checks all that the log relies on. The records are not unpacked, as on any follower.
fn check(batch: &Batch<'_>) -> Result<(), &'static str> {
    let header = batch.header();
    batch.verify_crc().map_err(|_| "its CRC does not match")?;
    let has_offsets = (0..i32::MAX).contains(&header.last_offset_delta);
    if !has_offsets || header.records_count < 0 || missing_records(header) < 0 {
        return Err("its count of records is invalid");
    }
    if header.compression().is_err() {
        return Err("its compression is unknown");
    }
    if header.is_transactional() && (header.producer_id < 0 || header.producer_epoch < 0) {
        return Err("its transaction has no producer");
    }
    // Compaction may leave a control batch without its record. Recovery reads no large one.
    let is_marker = || header.size() <= MARKER_BYTES_MAX && TxnMarker::decode(batch).is_some();
    if header.is_control() && header.records_count > 0 && !is_marker() {
        return Err("it is a control batch of an unknown kind");
    }
    Ok(())
}

/// How many of a batch's records compaction has removed.
pub(super) fn missing_records(header: &BatchHeader) -> i64 {
    i64::from(header.last_offset_delta) + 1 - i64::from(header.records_count)
}

/// What the source's batch at the copy's last offset says about the two logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Comparison {
    Same,
    Different,
    /// Compaction has rewritten or removed one of the two batches.
    Inconclusive,
}

/// Compares the copy's last batch with the first batch of a fetch from that batch's last offset.
pub(super) fn compare(
    own: &BatchHeader,
    of_source: &BatchHeader,
    is_compacted: bool,
) -> Comparison {
    if of_source.base_offset > own.last_offset() {
        return Comparison::Inconclusive;
    }
    // Compaction keeps these fields.
    let identity = |header: &BatchHeader| {
        (header.base_offset, header.last_offset_delta, header.producer_id, header.base_sequence)
    };
    let is_rewritten =
        |header: &BatchHeader| missing_records(header) > 0 || header.has_delete_horizon();
    // Redpanda's compaction also packs a batch anew from which it removes nothing.
    let times = |header: &BatchHeader| (header.base_timestamp, header.max_timestamp);
    let is_repacked = is_compacted && times(own) == times(of_source);
    if identity(own) != identity(of_source) {
        Comparison::Different
    } else if own.crc == of_source.crc {
        Comparison::Same
    } else if is_rewritten(own) || is_rewritten(of_source) || is_repacked {
        Comparison::Inconclusive
    } else {
        Comparison::Different
    }
}

#[cfg(test)]
mod tests {
    use ringlog_wire::batch::{BatchBuilder, BatchOptions};

    use super::*;

    /// A batch of three records at offset 10.
    fn batch() -> Vec<u8> {
        let mut builder = BatchBuilder::new(BatchOptions { base_offset: 10, ..Default::default() });
        for _ in 0..3 {
            builder.push(1000, None, Some(b"value"), &[]);
        }
        builder.finish()
    }

    #[test]
    fn only_compaction_may_change_the_last_batch() {
        use Comparison::{Different, Inconclusive, Same};
        let own = BatchHeader::parse(&batch()).unwrap();
        let crc = own.crc ^ 1;
        for (of_source, expected) in [
            (own, Same),
            // The copy may have replaced an epoch that was missing.
            (BatchHeader { partition_leader_epoch: 3, ..own }, Same),
            (BatchHeader { crc, ..own }, Different),
            (BatchHeader { base_offset: 11, ..own }, Different),
            (BatchHeader { crc, records_count: 1, producer_id: 7, ..own }, Different),
            (BatchHeader { crc, records_count: 1, ..own }, Inconclusive),
            (BatchHeader { base_offset: 13, ..own }, Inconclusive),
        ] {
            assert_eq!(compare(&own, &of_source, false), expected, "{of_source:?}");
        }
        assert_eq!(compare(&own, &BatchHeader { crc, ..own }, true), Inconclusive);
        assert_eq!(compare(&own, &BatchHeader { crc, max_timestamp: 7, ..own }, true), Different);
    }

    #[test]
    fn a_batch_that_was_cut_off_ends_the_records() {
        let bytes = batch();
        for length in 0..bytes.len() {
            assert!(matches!(next_entry(&mut &bytes[..length]), Ok(None)), "{length}");
        }
    }

    #[test]
    fn an_offset_that_could_overflow_is_refused() {
        for offset in [-1, OFFSET_MAX, i64::MAX] {
            let bytes = [&offset.to_be_bytes()[..], &batch()[8..]].concat();
            assert!(next_entry(&mut &bytes[..]).is_err(), "{offset}");
        }
    }
}
