//! The recovery scan, which goes batch by batch through one segment, using large reads.
//!
//! Invariant: no value from the file is used before it is checked, or decides how much memory is
//! allocated. A batch larger than the buffer is checked piece by piece. A batch is valid if its
//! header is sane, its CRC is right, its offset follows the previous batch, and its leader epoch
//! does not decrease.

use std::path::Path;

use ringlog_wire::batch::{Batch, BatchHeader, HEADER_BYTES};

use crate::ops::{Disk, DiskError};
use crate::tail::{block_ceil, block_floor};
use crate::transaction::{MARKER_BYTES_MAX, TxnMarker};

/// The size in bytes of the scan's buffer, and so of its largest read.
const SCAN_BYTES: usize = 1 << 20;
/// The size in bytes of a scan's first read. Each further read is twice as large, so a short scan
/// reads little of the preallocated space behind the batches.
const FIRST_READ_BYTES: usize = 64 << 10;
/// The byte position in a batch at which the CRC's coverage begins, right after the CRC field.
const CRC_FROM: usize = 21;

/// Why a scan ended before the end of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TruncationReason {
    /// Zeros: space that was allocated and not written.
    Unwritten,
    /// The file ends inside a batch.
    Partial,
    /// The bytes are not a valid batch header.
    Header,
    /// The batch's CRC is wrong.
    Crc,
    /// The batch's offset does not follow the previous batch.
    Gap {
        /// The expected offset.
        expected: i64,
        /// The batch's base offset.
        found: i64,
    },
    /// The batch's base offset is damaged, and its neighbours show what it must be. Opening a log
    /// corrects such a batch, and never reports this.
    Misplaced,
    /// The leader epoch is older than the one before.
    Epoch {
        /// The previous leader epoch.
        latest: i32,
        /// The batch's leader epoch.
        found: i32,
    },
}

/// Where a scan starts, and which checks it applies.
#[derive(Clone, Copy, Debug)]
pub(super) struct ScanStart {
    pub base_offset: i64,
    pub position: u64,
    /// The file's length.
    pub size: u64,
    /// The offset that must come first, when it is known.
    pub expected: Option<i64>,
    /// Gaps in the offsets are allowed before this offset.
    pub gaps_below: i64,
    /// The leader epoch before the first batch.
    pub epoch: i32,
    /// Batches that end below this offset are taken whatever their CRC.
    pub crc_from: i64,
    /// The log's recovery point. A batch below it may be found [`TruncationReason::Misplaced`].
    pub recovery_point: i64,
    /// Whether no batch that follows a gap can end after the recovery point. A saved recovery point
    /// may be older than a compaction, which leaves gaps anywhere below the newest snapshot.
    pub are_gaps_flushed: bool,
}

/// Where a scan ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ScanEnd {
    pub position: u64,
    pub next: Option<i64>,
    pub cut: Option<TruncationReason>,
}

/// A window over a file.
pub(super) struct SegmentScanner<'a> {
    disk: &'a mut dyn Disk,
    buffer: Vec<u8>,
    start: u64,
    pub scanned_bytes: u64,
    pub scanned_batches: u64,
}

impl<'a> SegmentScanner<'a> {
    pub fn new(disk: &'a mut dyn Disk) -> SegmentScanner<'a> {
        SegmentScanner { disk, buffer: Vec::new(), start: 0, scanned_bytes: 0, scanned_batches: 0 }
    }

    pub fn disk(&mut self) -> &mut dyn Disk {
        self.disk
    }

    /// Calls `found` for each valid batch with its header, its position and, if it is a transaction
    /// marker, the decoded marker.
    ///
    /// # Errors
    /// The file cannot be read. An invalid batch is no error, and ends the scan with a cut.
    pub fn scan(
        &mut self,
        path: &Path,
        from: ScanStart,
        mut found: impl FnMut(&BatchHeader, u64, Option<&TxnMarker>),
    ) -> Result<ScanEnd, DiskError> {
        self.buffer.clear();
        self.start = 0;
        let mut at = ScanEnd { position: from.position, next: from.expected, cut: None };
        let mut epoch = from.epoch;
        while at.position < from.size {
            let header = match self.header(path, &from, at.position, at.next, epoch)? {
                Ok(header) => header,
                Err(cut) => {
                    at.cut = Some(cut);
                    break;
                }
            };
            if header.last_offset() >= from.crc_from
                && !self.crc_is_right(path, from.size, at.position, &header)?
            {
                at.cut = Some(TruncationReason::Crc);
                break;
            }
            let marker = self.marker(path, &from, at.position, &header)?;
            found(&header, at.position, marker.as_ref());
            self.scanned_batches += 1;
            epoch = epoch.max(header.partition_leader_epoch);
            at.next = Some(header.next_offset());
            at.position += header.size() as u64;
        }
        self.scanned_bytes += at.position - from.position;
        Ok(at)
    }

    fn header(
        &mut self,
        path: &Path,
        from: &ScanStart,
        position: u64,
        next: Option<i64>,
        epoch: i32,
    ) -> Result<Result<BatchHeader, TruncationReason>, DiskError> {
        if position + HEADER_BYTES as u64 > from.size {
            let rest = self.window(path, from.size, position, (from.size - position) as usize)?;
            let zeros = rest.iter().all(|&byte| byte == 0);
            return Ok(Err(if zeros {
                TruncationReason::Unwritten
            } else {
                TruncationReason::Partial
            }));
        }
        let head = self.window(path, from.size, position, HEADER_BYTES)?;
        if head.len() < HEADER_BYTES {
            return Ok(Err(TruncationReason::Partial));
        }
        if head.iter().all(|&byte| byte == 0) {
            return Ok(Err(TruncationReason::Unwritten));
        }
        let Ok(header) = BatchHeader::parse(head) else { return Ok(Err(TruncationReason::Header)) };
        if let Some(expected) = next.filter(|it| *it != header.base_offset)
            && self.belongs_at(
                path,
                from,
                position,
                BatchHeader { base_offset: expected, ..header },
            )?
        {
            return Ok(Err(TruncationReason::Misplaced));
        }
        Ok(check(&header, from, position, next, epoch).map(|()| header))
    }

    /// Whether the batch at `position` must have the base offset in `header`, whatever the file
    /// says. That is so if the batch is intact and was flushed, and if its records fill the offsets
    /// up to the next batch, or up to the recovery point, exactly.
    fn belongs_at(
        &mut self,
        path: &Path,
        from: &ScanStart,
        position: u64,
        header: BatchHeader,
    ) -> Result<bool, DiskError> {
        let next_offset = header.base_offset.saturating_add(header.last_offset_delta.into());
        let next_offset = next_offset.saturating_add(1);
        if next_offset > from.recovery_point || check(&header, from, position, None, 0).is_err() {
            return Ok(false);
        }
        let mut next = [0; size_of::<i64>()];
        let read = self.disk.read_at(path, position + header.size() as u64, &mut next)?;
        let fits = (next_offset == from.recovery_point && from.are_gaps_flushed)
            || (read == next.len() && i64::from_be_bytes(next) == next_offset);
        Ok(fits && self.crc_is_right(path, from.size, position, &header)?)
    }

    /// The header of the batch at `position`, if that batch is whole and has the right CRC.
    pub fn intact_batch(
        &mut self,
        path: &Path,
        position: u64,
    ) -> Result<Option<BatchHeader>, DiskError> {
        self.buffer.clear();
        let size = self.disk.size(path)?;
        let head = self.window(path, size, position, HEADER_BYTES)?;
        let Ok(header) = BatchHeader::parse(head) else { return Ok(None) };
        Ok(self.crc_is_right(path, size, position, &header)?.then_some(header))
    }

    fn crc_is_right(
        &mut self,
        path: &Path,
        size: u64,
        position: u64,
        header: &BatchHeader,
    ) -> Result<bool, DiskError> {
        let end = position + header.size() as u64;
        let mut at = position + CRC_FROM as u64;
        let mut crc = 0;
        while at < end {
            let held = (self.start + self.buffer.len() as u64).saturating_sub(at);
            let piece = if held > 0 { held } else { SCAN_BYTES as u64 / 2 };
            let wanted = (end - at).min(piece) as usize;
            let bytes = self.window(path, size, at, wanted)?;
            if bytes.len() < wanted {
                return Ok(false);
            }
            crc = crc32c::crc32c_append(crc, bytes);
            at += wanted as u64;
        }
        Ok(crc == header.crc)
    }

    /// Decodes the batch if it is a transaction marker.
    fn marker(
        &mut self,
        path: &Path,
        from: &ScanStart,
        position: u64,
        header: &BatchHeader,
    ) -> Result<Option<TxnMarker>, DiskError> {
        let is_marker = header.is_control() && header.has_producer_id();
        if !is_marker || header.size() > MARKER_BYTES_MAX {
            return Ok(None);
        }
        let bytes = self.window(path, from.size, position, header.size())?;
        Ok(Batch::parse(bytes).ok().and_then(|(batch, _)| TxnMarker::decode(&batch)))
    }

    /// `wanted` bytes at `position`; fewer only where the file ends before it should.
    fn window(
        &mut self,
        path: &Path,
        size: u64,
        position: u64,
        wanted: usize,
    ) -> Result<&[u8], DiskError> {
        assert!(wanted <= SCAN_BYTES, "a window is at most the buffer");
        let held = self.start + self.buffer.len() as u64;
        if self.buffer.is_empty() || position < self.start || position + wanted as u64 > held {
            let start = block_floor(position);
            let needed = (block_ceil(position + wanted as u64) - start) as usize;
            let step = needed.max(2 * self.buffer.len()).clamp(FIRST_READ_BYTES, SCAN_BYTES);
            let bytes = (size - start).min(step as u64) as usize;
            if self.buffer.len() < bytes {
                self.buffer = vec![0; bytes];
            }
            self.buffer.truncate(bytes);
            let read = self.disk.read_at(path, start, &mut self.buffer)?;
            self.buffer.truncate(read);
            self.start = start;
        }
        let from = ((position - self.start) as usize).min(self.buffer.len());
        let to = (from + wanted).min(self.buffer.len());
        Ok(&self.buffer[from..to])
    }
}

/// Validates everything in a header except its CRC.
fn check(
    header: &BatchHeader,
    from: &ScanStart,
    position: u64,
    next: Option<i64>,
    epoch: i32,
) -> Result<(), TruncationReason> {
    let base = header.base_offset;
    let last = base.checked_add(i64::from(header.last_offset_delta));
    let in_segment = last.and_then(|last| last.checked_sub(from.base_offset));
    let fits = in_segment.is_some_and(|distance| (0..=i64::from(i32::MAX)).contains(&distance));
    if !fits || header.last_offset_delta < 0 || base < from.base_offset {
        return Err(TruncationReason::Header);
    }
    if position + header.size() as u64 > from.size {
        return Err(TruncationReason::Partial);
    }
    if let Some(expected) = next {
        let gap = base > expected && base >= from.gaps_below;
        if base < expected || gap {
            return Err(TruncationReason::Gap { expected, found: base });
        }
    }
    if (0..epoch).contains(&header.partition_leader_epoch) {
        return Err(TruncationReason::Epoch {
            latest: epoch,
            found: header.partition_leader_epoch,
        });
    }
    Ok(())
}
