//! Walks batch headers, either in memory, where a header may span 2 chunks, or in bytes that were
//! read from a file.

use std::ops::Range;

use ringlog_wire::batch::{Batch, BatchHeader, HEADER_BYTES, has_valid_crc, parts_in};

use crate::ops::Chunk;
use crate::tail::TailCache;

/// Reads headers out of a tail, holding on to one chunk's slice at a time.
pub(super) struct TailWalk<'a, C: Chunk> {
    tail: &'a TailCache<C>,
    slice: Option<(u64, C::Slice)>,
}

impl<'a, C: Chunk> TailWalk<'a, C> {
    pub fn new(tail: &'a TailCache<C>) -> TailWalk<'a, C> {
        TailWalk { tail, slice: None }
    }

    /// The header of the batch that begins at `position`, which is in memory.
    pub fn header(&mut self, position: u64) -> BatchHeader {
        if !self.holds(position) {
            self.slice = Some((position, self.tail.slice_from(position)));
        }
        let (start, slice) = self.slice.as_ref().expect("it was just set");
        let from = (position - start) as usize;
        if let Some(head) = slice.as_ref().get(from..from + HEADER_BYTES) {
            return parse_own(head);
        }
        let mut head = [0; HEADER_BYTES];
        self.tail.gather(position, &mut head);
        parse_own(&head)
    }

    fn holds(&self, position: u64) -> bool {
        self.slice.as_ref().is_some_and(|(start, slice)| {
            *start <= position && position < start + slice.as_ref().len() as u64
        })
    }
}

fn parse_own(head: &[u8]) -> BatchHeader {
    BatchHeader::parse(head).expect("what was appended has a header that parses")
}

/// The result of parsing at a position in bytes that were read from a file.
pub(super) enum BatchParseResult {
    /// A whole batch.
    Batch(BatchHeader),
    /// The header of a batch that extends past the available bytes.
    Part(BatchHeader),
    /// The header is incomplete. It needs this many bytes from the position.
    Short(usize),
    /// No batch begins here.
    Corrupt,
}

/// Looks at `bytes[at..]`.
pub(super) fn look(bytes: &[u8], at: usize) -> BatchParseResult {
    let Some(rest) = bytes.get(at..) else { return BatchParseResult::Short(HEADER_BYTES) };
    if rest.len() < HEADER_BYTES {
        return BatchParseResult::Short(HEADER_BYTES);
    }
    match BatchHeader::parse(rest) {
        Err(_) => BatchParseResult::Corrupt,
        Ok(header) if header.last_offset_delta < 0 || header.base_offset < 0 => {
            BatchParseResult::Corrupt
        }
        Ok(header) if header.size() <= rest.len() => BatchParseResult::Batch(header),
        Ok(header) => BatchParseResult::Part(header),
    }
}

/// Describes the damage in the batch at `at`, whose offsets must lie within `offsets`. Returns
/// `None` if the batch is intact or `bytes` holds only part of it.
pub(super) fn damage(bytes: &[u8], at: usize, offsets: Range<i64>) -> Option<&'static str> {
    let (batch, _) = Batch::parse(bytes.get(at..)?).ok()?;
    let next = || look(bytes, at + batch.header().size());
    judge(batch.header(), batch.verify_crc().is_ok(), next, offsets)
}

/// Like [`damage`], for a batch with this `header` that `slices` hold in whole.
pub(super) fn damage_in_slices(
    slices: &[impl AsRef<[u8]>],
    at: usize,
    header: &BatchHeader,
    offsets: Range<i64>,
) -> Option<&'static str> {
    let next = || {
        let start = at + header.size();
        let parts = parts_in(slices, start..start + HEADER_BYTES);
        look(&Vec::from_iter(parts.flat_map(|(slice, part)| &slice.as_ref()[part]).copied()), 0)
    };
    judge(header, has_valid_crc(slices, at, header), next, offsets)
}

/// Describes the damage in a batch. `next` looks at what follows it.
fn judge(
    header: &BatchHeader,
    is_crc_valid: bool,
    next: impl FnOnce() -> BatchParseResult,
    offsets: Range<i64>,
) -> Option<&'static str> {
    if !is_crc_valid {
        return Some("the batch's CRC does not match");
    }
    // The CRC does not cover the base offset. Compaction leaves gaps, so a batch behind a gap is
    // out of place only if it also overlaps the next one.
    let overlaps_next = || match next() {
        BatchParseResult::Batch(next) | BatchParseResult::Part(next) => {
            (offsets.start..=header.last_offset()).contains(&next.base_offset)
        }
        BatchParseResult::Short(_) | BatchParseResult::Corrupt => false,
    };
    let is_within =
        offsets.contains(&header.base_offset) && offsets.contains(&header.last_offset());
    let is_misplaced = !is_within || (header.base_offset > offsets.start && overlaps_next());
    is_misplaced.then_some("the batch's offset is out of order")
}
