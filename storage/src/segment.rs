//! One segment: a file of batches, its indexes, its cached tail and the progress of its writes.
//!
//! Invariants of a [`SegmentWriter`]: `synced <= written <= submitted <= size`. The pending writes
//! are in position order and cover exactly `written..submitted`. Two writes in flight never share a
//! block. `marks` holds the batch ends above `written` at which a write can leave the file.

use std::collections::VecDeque;
use std::ops::Range;
use std::path::PathBuf;

use ringlog_ids::WallTime;
use ringlog_wire::batch::BatchHeader;

use crate::index::{IndexError, OffsetIndex, SegmentIndexes, TimeEntry, TimeIndex};
use crate::journal::JournalKind;
use crate::ops::{Chunk, FileId};
use crate::producer::SnapshotTicket;
use crate::tail::{BatchPosition, TailCache, block_ceil, block_floor};
use crate::transaction::{AbortedTxn, encode_index};

/// The suffixes of a segment's files, in the order of their removal. The `.log` file is last.
pub(crate) const SEGMENT_SUFFIXES: [&str; 5] =
    ["index", "timeindex", "txnindex", "snapshot", "log"];

/// The suffixes of the indexes that recovery can rebuild from the segment alone.
pub(crate) const REBUILDABLE_SUFFIXES: [&str; 2] = ["index", "timeindex"];

/// The file names of one segment, as Kafka names them.
pub(crate) fn file_name(base_offset: i64, suffix: &str) -> PathBuf {
    PathBuf::from(format!("{base_offset:020}.{suffix}"))
}

/// The base offset in a segment file's name.
pub(crate) fn parse_name(name: &str, suffix: &str) -> Option<i64> {
    let stem = name.strip_suffix(suffix)?.strip_suffix('.')?;
    let digits = stem.len() == 20 && stem.bytes().all(|byte| byte.is_ascii_digit());
    if !digits {
        return None;
    }
    stem.parse().ok()
}

/// A segment's indexes: in memory, or to be read when first needed.
pub(crate) enum LazyIndexes {
    Loaded(Box<SegmentIndexes>),
    OnDisk,
}

/// The aborted transactions whose markers lie in a segment, in their order.
pub(crate) enum AbortedTxnIndex {
    /// The index is in memory, as it always is for an open segment.
    Loaded(Vec<AbortedTxn>),
    OnDisk,
}

/// See the module.
pub(crate) struct Segment<C: Chunk> {
    pub file: FileId,
    pub base_offset: i64,
    /// Bytes of whole batches, in memory or on disk.
    pub size: u64,
    pub indexes: LazyIndexes,
    pub aborted: AbortedTxnIndex,
    /// The largest timestamp, also while the indexes are on disk.
    pub max_timestamp: TimeEntry,
    /// The first batch's largest timestamp, or -1.
    pub first_timestamp: i64,
    /// The wall clock time of the first append. It is unknown after a reopen.
    pub created_ms: Option<i64>,
    /// The wall clock time of the last append. After a reopen, it is the file's modification time.
    pub modified_ms: i64,
    /// Whether a durable producer snapshot exists at the segment's base offset.
    pub has_snapshot: bool,
    pub tail: TailCache<C>,
    /// Present until the file is closed.
    pub writer: Option<SegmentWriter>,
}

impl<C: Chunk> Segment<C> {
    /// A segment with nothing in it.
    pub fn empty(file: FileId, base_offset: i64, index_bytes_max: u64) -> Segment<C> {
        let indexes = SegmentIndexes::new(base_offset, index_bytes_max as usize);
        Segment {
            file,
            base_offset,
            size: 0,
            max_timestamp: indexes.max_timestamp(),
            indexes: LazyIndexes::Loaded(Box::new(indexes)),
            aborted: AbortedTxnIndex::Loaded(Vec::new()),
            first_timestamp: -1,
            created_ms: None,
            modified_ms: 0,
            has_snapshot: false,
            tail: TailCache::new(0, Vec::new()),
            writer: Some(SegmentWriter::new(0, base_offset)),
        }
    }

    /// The time by which the segment ages: its largest timestamp or, if no batch has one, the time
    /// of its last change (Kafka's `LogSegment.largestTimestamp`).
    pub fn largest_timestamp(&self) -> i64 {
        match self.max_timestamp.timestamp {
            ..0 => self.modified_ms,
            timestamp => timestamp,
        }
    }

    /// The age by which retention judges the segment.
    pub fn age_ms(&self, wall_time: WallTime) -> i64 {
        wall_time.millis().saturating_sub(self.largest_timestamp())
    }

    pub fn log_name(&self) -> PathBuf {
        file_name(self.base_offset, "log")
    }

    /// The indexes of a segment that is being appended to or sealed.
    pub fn indexes_mut(&mut self) -> &mut SegmentIndexes {
        match &mut self.indexes {
            LazyIndexes::Loaded(indexes) => indexes,
            LazyIndexes::OnDisk => panic!("the indexes of an open segment are in memory"),
        }
    }

    /// The indexes, if they are in memory.
    pub fn loaded(&self) -> Option<&SegmentIndexes> {
        match &self.indexes {
            LazyIndexes::Loaded(indexes) => Some(indexes),
            LazyIndexes::OnDisk => None,
        }
    }

    /// The aborted transactions of a segment that is being appended to or sealed.
    pub fn aborted_mut(&mut self) -> &mut Vec<AbortedTxn> {
        match &mut self.aborted {
            AbortedTxnIndex::Loaded(aborted) => aborted,
            AbortedTxnIndex::OnDisk => panic!("what an open segment aborts is in memory"),
        }
    }

    /// The aborted transactions, if they are in memory.
    pub fn aborted(&self) -> Option<&[AbortedTxn]> {
        match &self.aborted {
            AbortedTxnIndex::Loaded(aborted) => Some(aborted),
            AbortedTxnIndex::OnDisk => None,
        }
    }

    /// The names and current contents of an open segment's index files.
    pub fn index_files(&self) -> Vec<(PathBuf, Vec<u8>)> {
        let base = self.base_offset;
        let indexes = self.loaded().expect("the indexes of an open segment are in memory");
        let mut files = vec![
            (file_name(base, "index"), indexes.offset.encode()),
            (file_name(base, "timeindex"), indexes.time.encode()),
        ];
        let aborted = self.aborted().expect("what an open segment aborts is in memory");
        if !aborted.is_empty() {
            files.push((file_name(base, "txnindex"), encode_index(aborted)));
        }
        files
    }

    /// Updates the size and indexes for a batch at the segment's end. Appends and recovery use
    /// this.
    pub fn note(&mut self, header: &BatchHeader, index_interval_bytes: u64) {
        let position = u32::try_from(self.size).expect("segments stay below 2 GiB");
        if self.size == 0 {
            self.first_timestamp = header.max_timestamp;
        }
        let interval = u32::try_from(index_interval_bytes).unwrap_or(u32::MAX);
        let indexes = self.indexes_mut();
        let noted = indexes.batch(position, header.last_offset(), header.max_timestamp, interval);
        // Appending rolls before an index is full, but another broker may have written this segment
        // with larger indexes. Lookups then scan further, and nothing is lost.
        let _full_means_sparser = noted;
        self.max_timestamp = self.indexes_mut().max_timestamp();
        self.size += header.size() as u64;
    }

    /// Everything below this position is on disk in whole batches, and may leave the memory.
    pub fn clean_position(&self) -> u64 {
        match &self.writer {
            Some(writer) if writer.synced_mark.position < writer.held => {
                writer.synced_mark.position
            }
            Some(writer) if writer.written == self.size => self.size,
            Some(writer) => writer.written_mark.position,
            None => self.size,
        }
    }
}

/// Reads both index files of a closed segment.
pub(crate) fn decode_indexes(
    base_offset: i64,
    offset_file: &[u8],
    time_file: &[u8],
    index_bytes_max: u64,
    end_offset: i64,
    size: u64,
) -> Result<SegmentIndexes, IndexError> {
    let bytes_max = index_bytes_max.max(offset_file.len() as u64) as usize;
    let offset = OffsetIndex::decode(base_offset, offset_file, bytes_max, end_offset, size)?;
    let bytes_max = index_bytes_max.max(time_file.len() as u64 + 12) as usize;
    let time = TimeIndex::decode(base_offset, time_file, bytes_max, end_offset)?;
    Ok(SegmentIndexes::restored(offset, time))
}

/// Whether a segment's file is open for writing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileState {
    Absent,
    Opening,
    Open,
}

/// The progress of one write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PendingWriteState {
    /// The write waits, because an earlier write of the same block is in flight.
    Waiting,
    /// The write was issued with this op id.
    InFlight(u64),
    Done,
}

/// A pending write. `start` is block-aligned, but `end` need not be.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingWrite {
    pub start: u64,
    pub end: u64,
    pub state: PendingWriteState,
}

/// The state of a checkpoint, which moves the recovery point within a segment.
pub(crate) struct CheckpointState {
    pub at: BatchPosition,
    /// The producer snapshot at the checkpoint's offset, until its write is issued.
    pub snapshot: Option<SnapshotTicket>,
}

impl CheckpointState {
    /// Whether the write of its indexes and its snapshot has not been issued yet.
    pub fn is_waiting(&self) -> bool {
        self.snapshot.is_some()
    }
}

/// The state of sealing a rolled segment: truncating, flushing, indexing and closing it.
pub(crate) struct SealState {
    pub next_base: i64,
    /// The producer snapshot at `next_base`, until its write is issued.
    pub snapshot: Option<SnapshotTicket>,
    pub step: SealStep,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SealStep {
    Draining,
    Truncating,
    Truncated,
    Syncing,
    Synced,
    /// The indexes and the snapshot are being written.
    Filing,
    Filed,
    Closing,
}

/// What has been asked of a segment although it is behind a journal.
pub(crate) struct WriteDemand {
    /// The position up to which it has to be written now.
    pub write: u64,
    /// The position that the last requested flush has to reach.
    pub flush: u64,
    /// The position up to which it has to be written through the page cache.
    pub buffered: u64,
}

/// The progress of writing and flushing an open segment.
pub(crate) struct SegmentWriter {
    pub state: FileState,
    /// Whether the file's directory entry is durable. If not, the first flush also flushes the
    /// entry.
    pub is_dir_entry_synced: bool,
    /// The file's preallocated size in bytes.
    pub allocated: u64,
    pub allocating: bool,
    pub flights: VecDeque<PendingWrite>,
    pub submitted: u64,
    pub written: u64,
    /// The last batch end at or below `written`.
    pub written_mark: BatchPosition,
    /// Batch ends above `written`, oldest first.
    pub marks: VecDeque<BatchPosition>,
    pub syncing: bool,
    /// Requested flushes, oldest first, of which some may be done. Each must reach the end of its
    /// range, and the offsets in the range are not acknowledged until then.
    pub flushes: VecDeque<Range<i64>>,
    /// The last batch end that is flushed.
    pub synced_mark: BatchPosition,
    /// Bytes of `written` at the last recovery point.
    pub checkpointed: u64,
    pub checkpoint: Option<CheckpointState>,
    pub seal: Option<SealState>,
    /// Whether the file is known to exist.
    pub is_created: bool,
    /// Whether a journal takes care of the records, so that their writes may wait.
    pub is_write_behind: bool,
    pub due: WriteDemand,
    /// The last batch end that each [`JournalKind`] of journal has.
    pub journaled: [BatchPosition; 2],
    /// The position up to which the flushed journal has the bytes, or is about to have them.
    pub held: u64,
    /// The bytes that were submitted to the page cache, and whose write-back has not begun.
    pub dirty: Range<u64>,
    /// Where the write-backs in flight begin, in ascending order.
    pub write_backs: Vec<u64>,
}

impl SegmentWriter {
    /// A writer for a file that is durable up to `size` bytes and whose next offset is `offset`.
    pub fn new(size: u64, offset: i64) -> SegmentWriter {
        let mark = BatchPosition { offset, position: size };
        SegmentWriter {
            state: FileState::Absent,
            is_dir_entry_synced: false,
            allocated: 0,
            allocating: false,
            flights: VecDeque::new(),
            submitted: size,
            written: size,
            written_mark: mark,
            marks: VecDeque::new(),
            syncing: false,
            flushes: VecDeque::new(),
            synced_mark: mark,
            checkpointed: size,
            checkpoint: None,
            seal: None,
            is_created: size > 0,
            is_write_behind: false,
            due: WriteDemand { write: size, flush: size, buffered: size },
            journaled: [mark; 2],
            held: size,
            dirty: size..size,
            write_backs: Vec::new(),
        }
    }

    /// The position up to which the file is as durable as a journal of this kind.
    #[inline]
    pub fn stored(&self, kind: JournalKind) -> u64 {
        match kind {
            JournalKind::Cached => self.written,
            JournalKind::Flushed => self.synced_mark.position,
        }
    }

    /// The position up to which the file and the journal of this kind together have the bytes.
    #[inline]
    pub fn protected(&self, kind: JournalKind) -> u64 {
        self.stored(kind).max(self.journaled[kind as usize].position)
    }

    /// Whether some bytes owe their durability to the journal of this kind.
    #[inline]
    pub fn needs(&self, kind: JournalKind) -> bool {
        self.stored(kind) < self.protected(kind)
    }

    /// Whether the page cache may have bytes that the device lacks.
    #[inline]
    pub fn has_backlog(&self) -> bool {
        !self.dirty.is_empty() || !self.write_backs.is_empty()
    }

    /// The offset below which the segment's records survive a crash of the process.
    #[inline]
    pub fn written_offset(&self) -> i64 {
        self.journaled.iter().map(|end| end.offset).fold(self.written_mark.offset, i64::max)
    }

    /// The offset below which the segment's records survive a power loss.
    #[inline]
    pub fn synced_offset(&self) -> i64 {
        self.synced_mark.offset.max(self.journaled[JournalKind::Flushed as usize].offset)
    }

    /// Notes the end of a new batch. A later write ends with a block or with the last batch, so
    /// one mark in each block is enough.
    #[inline]
    pub fn add_mark(&mut self, mark: BatchPosition) {
        match self.marks.back_mut().filter(|last| last.position > self.submitted) {
            Some(last) if block_ceil(last.position) >= mark.position => *last = mark,
            _ => self.marks.push_back(mark),
        }
    }

    /// Whether a requested flush is pending and all the data that it must cover is written.
    pub fn is_flush_due(&self) -> bool {
        let next = self.flushes.iter().find(|flush| flush.end > self.synced_mark.offset);
        next.is_some_and(|flush| flush.end <= self.written_mark.offset)
    }

    /// Whether a write of this block is in flight.
    pub fn block_is_in_flight(&self, block: u64) -> bool {
        self.flights.iter().any(|flight| {
            matches!(flight.state, PendingWriteState::InFlight(_))
                && flight.start <= block
                && block < flight.end
        })
    }

    /// Marks a write as complete, and advances `written` over the contiguous completed writes.
    pub fn write_done(&mut self, id: u64) {
        let flight = self.flights.iter_mut().find(|f| f.state == PendingWriteState::InFlight(id));
        flight.expect("a write that is done was in flight").state = PendingWriteState::Done;
        while let Some(first) = self.flights.front()
            && first.state == PendingWriteState::Done
        {
            assert!(block_floor(self.written) == first.start, "writes follow one another");
            assert!(first.end > self.written, "a write brings something new");
            self.written = first.end;
            self.flights.pop_front();
        }
        self.settle_marks(self.written);
    }

    pub fn settle_marks(&mut self, written: u64) {
        while let Some(mark) = self.marks.front()
            && mark.position <= written
        {
            self.written_mark = *mark;
            self.marks.pop_front();
        }
    }
}
