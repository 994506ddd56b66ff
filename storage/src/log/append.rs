//! Appends a batch to the log in memory. The batch is checked and then copied once, or not at all
//! if it arrived in a chunk of its own. Nothing here touches a disk.

use ringlog_ids::WallTime;
use ringlog_wire::batch::{Batch, BatchHeader, HEADER_BYTES, TimestampType};

use super::Log;
use crate::index::NO_TIMESTAMP;
use crate::ops::{BLOCK_BYTES, ChunkAllocator};
use crate::producer::{AppendOrigin, ProducerBatch, ProducerError, ProducerTable, SequenceVerdict};
use crate::tail::{BatchPosition, TailCache};
use crate::transaction::{CompletedTxn, TxnMarker};

/// The maximum number of unsealed segments in one log. Each holds an open file and a producer
/// snapshot in memory, and a client could choose timestamps that make every batch roll the log.
const OPEN_SEGMENTS_MAX: usize = 64;

/// Where a batch went.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendInfo {
    /// The first record's offset.
    pub base_offset: i64,
    /// The last record's offset.
    pub last_offset: i64,
    /// The broker's timestamp if the batch uses `LogAppendTime`, otherwise -1. For a duplicate it
    /// is the original batch's timestamp of either type, as in Kafka.
    pub log_append_time: i64,
    /// The batch was in the log already: nothing was appended, answer with these offsets.
    pub duplicate: bool,
}

/// Why a batch was not appended. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// The producer's sequence or epoch does not fit.
    #[error(transparent)]
    Producer(ProducerError),
    /// The batch's leader epoch is older than the log's.
    #[error("the leader epoch is older than the log's, {latest}")]
    StaleEpoch {
        /// The newest epoch in the log.
        latest: i32,
    },
    /// A leader's batch does not begin where the follower's log ends.
    #[error("the batch begins at offset {found}, the log ends at {expected}")]
    UnexpectedOffset {
        /// The log's end.
        expected: i64,
        /// The batch's base offset.
        found: i64,
    },
    /// The batch is larger than a segment may be.
    #[error("the batch is larger than segment.bytes = {segment_bytes}")]
    TooLarge {
        /// `segment.bytes`.
        segment_bytes: u64,
    },
    /// The header is impossible: for example, a count or delta is negative, or an offset overflows.
    #[error("the batch's header is invalid")]
    Malformed,
    /// No chunk memory is left, or too many segments are unsealed. Try again later.
    #[error("the memory for log chunks is exhausted")]
    NoMemory,
    /// An operation failed; see [`Log::failure`].
    #[error("the log failed and must be reopened")]
    Failed,
}

/// Extracts the fields of a batch that the producer table needs.
pub(crate) fn producer_batch(header: &BatchHeader, base_offset: i64) -> ProducerBatch {
    ProducerBatch {
        producer_id: header.producer_id,
        epoch: header.producer_epoch,
        first_sequence: header.base_sequence,
        offset_delta: header.last_offset_delta,
        base_offset,
        timestamp: header.max_timestamp,
        transactional: header.is_transactional(),
    }
}

/// Records a batch of the log in the producer table. `marker` is the decoded content if the batch
/// is a transaction marker. Returns the transaction that the marker ends.
pub(crate) fn note_producer(
    table: &mut ProducerTable,
    header: &BatchHeader,
    marker: Option<&TxnMarker>,
) -> Option<CompletedTxn> {
    if header.producer_id < 0 || header.producer_epoch < 0 || header.last_offset_delta < 0 {
        return None;
    }
    if header.is_control() {
        return table.update_marker(marker?, header.base_offset, header.max_timestamp);
    }
    // Coordinators' records have no sequences, but may be part of a transaction.
    if header.base_sequence >= 0 || header.is_transactional() {
        table.update(&producer_batch(header, header.base_offset));
    }
    None
}

impl<M: ChunkAllocator> Log<M> {
    /// Appends one batch whose CRC and records the caller has checked. Its bytes are copied once,
    /// with the base offset and `leader_epoch` stamped in. After an error nothing has changed.
    pub fn append(
        &mut self,
        wall_time: WallTime,
        memory: &mut impl ChunkAllocator<Chunk = M::Chunk>,
        batch: &Batch<'_>,
        leader_epoch: i32,
    ) -> Result<AppendInfo, AppendError> {
        self.append_from(AppendOrigin::Client, wall_time, memory, batch, leader_epoch)
    }

    /// Like `append`, for a batch of the given origin. The caller must verify with the transaction
    /// coordinator that the batch may begin a transaction.
    pub fn append_from(
        &mut self,
        origin: AppendOrigin,
        wall_time: WallTime,
        memory: &mut impl ChunkAllocator<Chunk = M::Chunk>,
        batch: &Batch<'_>,
        leader_epoch: i32,
    ) -> Result<AppendInfo, AppendError> {
        match self.admit(origin, batch.header(), leader_epoch)? {
            Some(duplicate) => Ok(duplicate),
            None => {
                let header = self.stamped(batch.header(), leader_epoch);
                self.append_checked(wall_time, memory, &header, batch.body(), None)
            }
        }
    }

    /// Whether clients' batches should wait until some segments are sealed. The log still has room
    /// for the markers of their transactions then.
    pub fn has_many_unsealed_segments(&self) -> bool {
        const MANY: usize = OPEN_SEGMENTS_MAX / 4 * 3;
        self.segments.len() >= MANY && self.segments.len() - self.first_open() >= MANY
    }

    /// The bytes used in the log's partial last block. A batch that begins this far into a chunk
    /// can be appended without a copy; see [`Log::position_in_block`].
    pub fn last_block_bytes(&self) -> usize {
        (self.active().size % BLOCK_BYTES) as usize
    }

    /// The position in its chunk at which a client's batch must begin for [`Log::append_in_place`].
    /// Returns `None` if the batch would begin a new segment, in which case it must be copied.
    pub fn position_in_block(&self, wall_time: WallTime, header: &BatchHeader) -> Option<usize> {
        let header = &BatchHeader { base_offset: self.end, ..*header };
        (!self.must_roll(header, wall_time)).then(|| self.last_block_bytes())
    }

    /// Like [`Log::append`], but without a copy, for a batch that is already in a chunk at the
    /// position given by [`Log::position_in_block`]. `make` receives the bytes that the chunk must
    /// begin with and the header to store. It is called only if the batch is appended.
    pub fn append_in_place(
        &mut self,
        wall_time: WallTime,
        header: &BatchHeader,
        leader_epoch: i32,
        make: impl FnOnce(&[u8], &[u8; HEADER_BYTES]) -> M::Chunk,
    ) -> Result<AppendInfo, AppendError> {
        let header = &self.stamped(header, leader_epoch);
        assert!(!self.must_roll(header, wall_time), "the caller has asked for its position");
        if let Some(duplicate) = self.admit(AppendOrigin::Client, header, leader_epoch)? {
            return Ok(duplicate);
        }
        let put = |tail: &mut TailCache<M::Chunk>, offset, head: &[u8; HEADER_BYTES]| {
            tail.adopt(offset, header.size(), wall_time, |before| make(before, head));
        };
        Ok(self.place(wall_time, header, None, put))
    }

    /// Checks whether a batch may be appended. For a duplicate, returns the original's offsets.
    fn admit(
        &self,
        origin: AppendOrigin,
        header: &BatchHeader,
        leader_epoch: i32,
    ) -> Result<Option<AppendInfo>, AppendError> {
        self.check_batch(header, leader_epoch)?;
        // Only a leader refuses this. A follower has to copy whatever an earlier setting allowed.
        if header.size() as u64 > self.config.segment_bytes {
            return Err(AppendError::TooLarge { segment_bytes: self.config.segment_bytes });
        }
        if header.producer_id < -1 {
            return Err(AppendError::Malformed);
        }
        assert!(
            !header.is_control() || !header.has_producer_id(),
            "control batches must use append_marker"
        );
        if !header.has_producer_id() {
            return Ok(None);
        }
        if header.base_sequence < 0 && origin != AppendOrigin::Coordinator {
            return Err(AppendError::Malformed);
        }
        let known = producer_batch(header, self.end);
        match self.producers.check(&known, origin).map_err(AppendError::Producer)? {
            SequenceVerdict::Append => Ok(None),
            SequenceVerdict::Duplicate(entry) => Ok(Some(AppendInfo {
                base_offset: entry.base_offset(),
                last_offset: entry.last_offset,
                log_append_time: entry.timestamp,
                duplicate: true,
            })),
        }
    }

    /// The header as a leader stores it. Base offset and leader epoch are outside the CRC.
    pub(super) fn stamped(&self, header: &BatchHeader, leader_epoch: i32) -> BatchHeader {
        BatchHeader { base_offset: self.end, partition_leader_epoch: leader_epoch, ..*header }
    }

    /// Appends a checked batch, whose header has its final base offset and leader epoch.
    pub(super) fn append_checked(
        &mut self,
        wall_time: WallTime,
        memory: &mut impl ChunkAllocator<Chunk = M::Chunk>,
        header: &BatchHeader,
        body: &[u8],
        marker: Option<&TxnMarker>,
    ) -> Result<AppendInfo, AppendError> {
        let bytes = header.size();
        let reserved = if self.must_roll(header, wall_time) {
            if self.segments.len() - self.first_open() >= OPEN_SEGMENTS_MAX {
                return Err(AppendError::NoMemory);
            }
            let next = TailCache::new(0, Vec::new());
            let reserved = next.reserve(memory, bytes, wall_time).ok_or(AppendError::NoMemory)?;
            self.roll();
            reserved
        } else {
            let tail = &self.active().tail;
            tail.reserve(memory, bytes, wall_time).ok_or(AppendError::NoMemory)?
        };
        let put = |tail: &mut TailCache<M::Chunk>, offset, head: &[u8; HEADER_BYTES]| {
            tail.append(reserved, offset, [head, body], wall_time);
        };
        Ok(self.place(wall_time, header, marker, put))
    }

    pub(super) fn check_batch(
        &self,
        header: &BatchHeader,
        leader_epoch: i32,
    ) -> Result<(), AppendError> {
        if self.failure.is_some() {
            return Err(AppendError::Failed);
        }
        if header.last_offset_delta < 0 {
            return Err(AppendError::Malformed);
        }
        if self.end.checked_add(i64::from(header.last_offset_delta) + 1).is_none() {
            return Err(AppendError::Malformed);
        }
        match self.epochs.latest() {
            Some(latest) if leader_epoch < latest.epoch => {
                Err(AppendError::StaleEpoch { latest: latest.epoch })
            }
            _ => Ok(()),
        }
    }

    /// Adds a batch to the active segment. `put` is given its offset, and its header as stored.
    pub(super) fn place(
        &mut self,
        wall_time: WallTime,
        header: &BatchHeader,
        marker: Option<&TxnMarker>,
        put: impl FnOnce(&mut TailCache<M::Chunk>, i64, &[u8; HEADER_BYTES]),
    ) -> AppendInfo {
        let head = header.encode();
        let leader_epoch = header.partition_leader_epoch;
        // This is the base offset unless there is a gap. A read inside a gap must find this batch.
        let previous_end = self.end;
        let index_interval_bytes = self.config.index_interval_bytes;
        let segment = self.active_mut();
        assert!(segment.tail.end() == segment.size, "the tail ends where the segment does");
        put(&mut segment.tail, previous_end, &head);
        segment.note(header, index_interval_bytes);
        assert!(segment.tail.end() == segment.size, "the tail ends where the segment does");
        segment.created_ms.get_or_insert(wall_time.millis());
        segment.modified_ms = wall_time.millis();
        let mark = BatchPosition { offset: header.next_offset(), position: segment.size };
        let writer = segment.writer.as_mut().expect("the active segment has a writer");
        writer.add_mark(mark);
        if leader_epoch >= 0 && self.epochs.latest().is_none_or(|e| e.epoch < leader_epoch) {
            self.checkpoints.epochs_dirty |= self.epochs.assign(leader_epoch, header.base_offset);
        }
        self.end = header.next_offset();
        self.as_closed = false;
        self.flush_by_count(previous_end);
        if let Some(completed) = note_producer(&mut self.producers, header, marker) {
            self.completed(completed);
        }
        AppendInfo {
            base_offset: header.base_offset,
            last_offset: header.last_offset(),
            log_append_time: append_time(header),
            duplicate: false,
        }
    }
}

fn append_time(header: &BatchHeader) -> i64 {
    match header.timestamp_type() {
        TimestampType::LogAppendTime => header.max_timestamp,
        TimestampType::CreateTime => NO_TIMESTAMP,
    }
}
