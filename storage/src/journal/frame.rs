//! A frame is the unit in which a journal is written and checked. Numbers are big-endian.
//!
//! ```text
//! frame  salt u64 | CRC-32C of the rest u32 | size u32 | sequence u64 | needed from u64 | era u64
//!        | entries
//! entry  topic id | partition i32 | base offset i64 | end offset i64 | position u32 | length u32
//!        | bytes
//! ```
//!
//! A reader finds frames by their salt. It is random, so a producer cannot put a forged frame into
//! its records.

use ringlog_wire::Uuid;

/// The bytes of a frame before its first entry.
pub const FRAME_HEADER_BYTES: usize = 40;
/// The bytes of an entry before those that belong into the segment.
pub const ENTRY_HEADER_BYTES: usize = 44;
/// The position in a frame at which the CRC's coverage begins.
const CHECKED_FROM: usize = 12;

/// What a frame says about its journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameHeader {
    /// The bytes that were written to the journal before this frame, in all its files.
    pub sequence: u64,
    /// The segments have the content of all frames before this sequence number.
    pub needed_from: u64,
    /// How many [fences](super::JournalFence) the shard had made before this frame.
    pub era: u64,
}

/// Some bytes of a segment. They need not begin or end with a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalEntry<'a> {
    /// The topic's id.
    pub topic: Uuid,
    /// The partition's index.
    pub partition: i32,
    /// The segment's base offset.
    pub base_offset: i64,
    /// The offset at which the segment ended when the entry was made.
    pub end_offset: i64,
    /// Where the bytes belong in the segment's file.
    pub position: u32,
    /// The bytes.
    pub bytes: &'a [u8],
}

/// Builds one frame after the other in the same buffer.
#[derive(Debug)]
pub struct FrameBuilder(Vec<u8>);

impl Default for FrameBuilder {
    fn default() -> FrameBuilder {
        FrameBuilder(vec![0; FRAME_HEADER_BYTES])
    }
}

impl FrameBuilder {
    /// The size of the frame so far, in bytes.
    #[inline]
    pub fn size(&self) -> usize {
        self.0.len()
    }

    /// Adds an entry.
    #[inline]
    pub fn push(&mut self, entry: &JournalEntry<'_>) {
        self.0.extend_from_slice(&entry.topic.0);
        self.0.extend_from_slice(&entry.partition.to_be_bytes());
        self.0.extend_from_slice(&entry.base_offset.to_be_bytes());
        self.0.extend_from_slice(&entry.end_offset.to_be_bytes());
        self.0.extend_from_slice(&entry.position.to_be_bytes());
        self.0.extend_from_slice(&(entry.bytes.len() as u32).to_be_bytes());
        self.0.extend_from_slice(entry.bytes);
    }

    /// Completes the frame, and returns it followed by `padding` zeros. Call
    /// [`FrameBuilder::clear`] before the next entry.
    pub fn finish(&mut self, salt: u64, header: FrameHeader, padding: usize) -> &[u8] {
        let size = self.size();
        self.0[..8].copy_from_slice(&salt.to_be_bytes());
        self.0[12..16].copy_from_slice(&(size as u32).to_be_bytes());
        let numbers = [header.sequence, header.needed_from, header.era].map(u64::to_be_bytes);
        self.0[16..FRAME_HEADER_BYTES].copy_from_slice(numbers.as_flattened());
        let crc = crc_fast::crc32_iscsi(&self.0[CHECKED_FROM..]);
        self.0[8..CHECKED_FROM].copy_from_slice(&crc.to_be_bytes());
        self.0.resize(size + padding, 0);
        &self.0
    }

    /// Begins the next frame.
    pub fn clear(&mut self) {
        self.0.truncate(FRAME_HEADER_BYTES);
    }
}

/// An intact frame.
pub(super) struct JournalFrame<'a> {
    pub header: FrameHeader,
    pub size: usize,
    entries: &'a [u8],
}

impl<'a> JournalFrame<'a> {
    /// Parses the frame at the start of `bytes`, whose salt the caller has checked.
    pub fn parse(bytes: &'a [u8]) -> Option<JournalFrame<'a>> {
        let rest = &mut bytes.get(size_of::<u64>()..)?;
        let crc = u32::from_be_bytes(take(rest)?);
        let size = u32::from_be_bytes(take(rest)?) as usize;
        let mut number = || take(rest).map(u64::from_be_bytes);
        let header = FrameHeader { sequence: number()?, needed_from: number()?, era: number()? };
        let entries = bytes.get(FRAME_HEADER_BYTES..size)?;
        let is_intact = crc_fast::crc32_iscsi(&bytes[CHECKED_FROM..size]) == crc;
        is_intact.then_some(JournalFrame { header, size, entries })
    }

    /// The sequence number in the header of a frame that is not intact.
    pub fn claimed_sequence(bytes: &[u8]) -> Option<u64> {
        take(&mut bytes.get(16..)?).map(u64::from_be_bytes)
    }

    pub fn next_entry(&mut self) -> Option<JournalEntry<'a>> {
        let rest = &mut self.entries;
        let topic = Uuid(take(rest)?);
        let partition = i32::from_be_bytes(take(rest)?);
        let [base_offset, end_offset] = [take(rest)?, take(rest)?].map(i64::from_be_bytes);
        let [position, length] = [take(rest)?, take(rest)?].map(u32::from_be_bytes);
        let bytes = rest.split_off(..length as usize)?;
        Some(JournalEntry { topic, partition, base_offset, end_offset, position, bytes })
    }
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}
