//! Recovers the batches that a producer snapshot omits. Kafka's format stores only each producer's
//! last batch, but a producer may have 5 in flight. After a crash between the writes and the
//! replies, the producer resends all of them, and each must be recognised as a duplicate.
//!
//! After a clean stop, a [file](crate::producer::history) has these batches. Otherwise a bounded
//! part of the log before the loaded snapshot is read again. This read only completes the producer
//! table: damaged batches are left out and never truncate the log.

use super::append::note_producer;
use super::open::{OpenError, at};
use super::recover::RecoveryAttempt;
use super::scan::ScanStart;
use crate::producer::{ProducerHistory, ProducerTable};
use crate::segment::file_name;
use crate::transaction::TxnMarker;
use ringlog_wire::batch::BatchHeader;

/// Where to find the producers' earlier batches, which their snapshot omits.
#[derive(Clone, Copy, Debug)]
pub struct LookBack<'a> {
    /// The maximum number of bytes to read before a snapshot.
    pub bytes_max: u64,
    /// The history that a clean stop saved for this log. If it matches the snapshot, nothing is
    /// read.
    pub history: Option<&'a ProducerHistory>,
}

impl Default for LookBack<'_> {
    /// The settings for a log that is opened alone, rather than with many others at startup.
    fn default() -> Self {
        Self { bytes_max: 32 << 20, history: None }
    }
}

/// The maximum number of segments to read before a snapshot, since segments may be tiny.
const LOOK_BACK_SEGMENTS: usize = 64;
/// Bytes to read past the last index entry below the snapshot. This must cover one index interval
/// and one batch.
const PAST_INDEX_BYTES: u64 = 2 << 20;

/// A part of a segment that is read again.
struct RereadRange {
    base_offset: i64,
    /// Bytes from the segment's start.
    from: u64,
    upto: u64,
}

impl RecoveryAttempt<'_> {
    /// Completes the producers that came from a snapshot with the batches before it.
    pub(super) fn look_back(&mut self) -> Result<(), OpenError> {
        if self.report.snapshot.is_none() || self.has_history || self.producers.count() == 0 {
            return Ok(());
        }
        let upto = self.producers_from;
        let mut earlier = ProducerTable::new(self.config.producers_max);
        let counted = (self.scanner.scanned_bytes, self.scanner.scanned_batches);
        for part in self.parts_before(upto)?.into_iter().rev() {
            let from = ScanStart {
                base_offset: part.base_offset,
                position: part.from,
                size: part.upto,
                expected: None,
                gaps_below: i64::MAX,
                epoch: -1,
                crc_from: i64::MIN,
                recovery_point: 0,
                are_gaps_flushed: false,
            };
            let found = |header: &BatchHeader, _, marker: Option<&TxnMarker>| {
                if header.base_offset < upto {
                    note_producer(&mut earlier, header, marker);
                }
            };
            let path = self.dir.join(file_name(part.base_offset, "log"));
            at(&path, self.scanner.scan(&path, from, found))?;
        }
        // The report counts only what recovery had to check, so this scan is left out.
        (self.scanner.scanned_bytes, self.scanner.scanned_batches) = counted;
        self.producers.extend_back(&earlier);
        Ok(())
    }

    /// The parts of segments to read again before offset `upto`, newest first.
    fn parts_before(&mut self, upto: i64) -> Result<Vec<RereadRange>, OpenError> {
        let mut left = self.look_back.bytes_max;
        let mut parts = Vec::new();
        let listing = self.listing;
        let before = listing.segments.iter().rev().filter(|files| files.base_offset < upto);
        for files in before.take(LOOK_BACK_SEGMENTS) {
            let (from, end) = match self.restore(files, upto)? {
                Some((indexes, last)) => {
                    let from = u32::try_from(last.saturating_sub(left)).unwrap_or(0);
                    let from = u64::from(indexes.offset.lookup_position(from).position);
                    (from, files.size.min(last + PAST_INDEX_BYTES))
                }
                // Without an index, a segment can be read only from its start.
                None if files.size <= left => (0, files.size),
                None => break,
            };
            parts.push(RereadRange { base_offset: files.base_offset, from, upto: end });
            left = left.saturating_sub(end - from);
            if left == 0 {
                break;
            }
        }
        Ok(parts)
    }
}
