//! What a round of cleaning starts from, and how it can fail.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use ringlog_ids::WallTime;
use ringlog_wire::batch::BatchHeader;

use crate::config::LogConfig;
use crate::ops::{Disk, DiskError};
use crate::segment::file_name;
use crate::transaction::{AbortedTxn, check_index_size, decode_index};

/// A snapshot of a log, from [`Log::begin_cleaning`](crate::Log::begin_cleaning).
pub struct CleaningPlan {
    pub(crate) dir: PathBuf,
    pub(crate) config: LogConfig,
    pub(crate) wall_time: WallTime,
    /// The offsets whose keys are to be mapped. The end is a segment's base offset.
    pub(crate) dirty: Range<i64>,
    /// All segments: a transaction's marker may lie behind the dirty range.
    pub(crate) segments: Vec<SourceSegment>,
    pub(crate) producers: BTreeMap<i64, LastBatch>,
    /// See [`CleaningPlan::keep_tombstones`].
    pub(crate) keeps_tombstones: bool,
}

/// A segment as the cleaner sees it.
pub(crate) struct SourceSegment {
    /// From its base offset to that of the next segment.
    pub offsets: Range<i64>,
    pub size: u64,
    pub modified_ms: i64,
    /// Its transaction index; `None` if that is to be read from its file.
    pub aborted: Option<Vec<AbortedTxn>>,
}

/// The batch from which a replica would learn a producer's state, so the cleaner must keep its
/// header (KIP-360).
#[derive(Clone, Copy)]
pub(crate) enum LastBatch {
    /// The batch with its last sequence number.
    Data { last_offset: i64 },
    /// The producer has no sequence number in its current epoch, so its markers carry the epoch.
    Marker { epoch: i16 },
}

/// Why a round was abandoned. The log is intact.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CleanError {
    /// The disk is full or failed; a later round may succeed.
    #[error(transparent)]
    Disk(DiskError),
    /// A file cannot be cleaned, and later rounds would fail at the same place.
    #[error("{path} at byte {position}: {reason}")]
    Uncleanable {
        /// The file, relative to the data directory.
        path: PathBuf,
        /// Bytes from its start.
        position: u64,
        /// What is wrong there.
        reason: String,
    },
}

impl CleanError {
    pub(super) fn at(path: &Path, position: u64, reason: impl ToString) -> CleanError {
        CleanError::Uncleanable { path: path.to_owned(), position, reason: reason.to_string() }
    }
}

impl From<DiskError> for CleanError {
    fn from(error: DiskError) -> CleanError {
        CleanError::Disk(error)
    }
}

impl CleaningPlan {
    /// Makes this round keep all tombstones and transaction markers, however old they are. A
    /// replica that lacks them still has the records that they delete or abort.
    pub fn keep_tombstones(&mut self) {
        self.keeps_tombstones = true;
    }

    /// The offset below which this round may remove tombstones and transaction markers.
    pub fn purges_below(&self) -> i64 {
        if self.keeps_tombstones { 0 } else { self.dirty.end }
    }

    /// Whether a batch's header stays even without records: it carries a producer's state, or it is
    /// the last of the round, by which consumers advance to the end of the cleaned range.
    pub(super) fn keeps_header(&self, header: &BatchHeader) -> bool {
        let is_producers_last = match self.producers.get(&header.producer_id) {
            Some(&LastBatch::Data { last_offset }) => header.last_offset() == last_offset,
            Some(&LastBatch::Marker { epoch }) => {
                header.is_control() && header.producer_epoch == epoch
            }
            None => false,
        };
        is_producers_last || header.next_offset() == self.dirty.end
    }

    /// The aborted transactions that have records or their marker in a segment.
    pub(super) fn aborted_in(
        &self,
        disk: &mut dyn Disk,
        segment: usize,
    ) -> Result<Vec<AbortedTxn>, CleanError> {
        let Range { start, end } = self.segments[segment].offsets;
        let mut found = Vec::new();
        for source in &self.segments[segment..] {
            let index = match &source.aborted {
                Some(index) => index,
                None => &self.read_aborted(disk, source.offsets.start)?,
            };
            found.extend(index.iter().filter(|txn| txn.overlaps(start, end)));
            if index.last().is_some_and(|txn| txn.last_stable_offset >= end) {
                break;
            }
        }
        Ok(found)
    }

    fn read_aborted(&self, disk: &mut dyn Disk, base: i64) -> Result<Vec<AbortedTxn>, CleanError> {
        let path = self.dir.join(file_name(base, "txnindex"));
        let corrupt = |error| CleanError::at(&path, 0, error);
        check_index_size(disk.size(&path)?).map_err(corrupt)?;
        decode_index(base, &disk.read_file(&path)?).map_err(corrupt)
    }

    /// How many segments, starting at `first` and all beginning below `end_offset`, are merged into
    /// one. As in Kafka, their sizes before cleaning count. `sizes` has the index files' sizes.
    pub(super) fn group_length(
        &self,
        first: usize,
        end_offset: i64,
        sizes: &BTreeMap<PathBuf, u64>,
    ) -> usize {
        let base_offset = self.segments[first].offsets.start;
        let mut log = 0;
        let mut index = 0;
        let mut timeindex = 0;
        let fits = |source: &&SourceSegment| {
            let size = |suffix| sizes.get(&file_name(source.offsets.start, suffix)).unwrap_or(&0);
            log += source.size;
            index += size("index");
            timeindex += size("timeindex");
            let span = source.offsets.end - 1 - base_offset;
            source.offsets.start < end_offset
                && log <= self.config.segment_bytes
                && u64::max(index, timeindex) <= self.config.segment_index_bytes
                && (source.size == 0 || span <= i64::from(i32::MAX))
        };
        self.segments[first..].iter().take_while(fits).count().max(1)
    }
}
