//! `ringlog log verify`: reports damage, and distinguishes it from these normal conditions:
//!
//! - Compaction leaves gaps in the offsets and empty batches. So a segment that is missing between
//!   two others shows only in the partition's count of `absent_offsets`.
//! - A crash leaves zeros, a torn write and incomplete indexes, but only after the recovery point.
//!   The recovery point is known only for files that are inside their data directory.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::path::Path;

use ringlog_controller::quorum::recovery;
use ringlog_controller::quorum::recovery::FLUSHED_FILE;
use ringlog_partition::datadir::METADATA_DIR;
use ringlog_storage::EPOCHS_NAME;
use ringlog_storage::checkpoint::clean_shutdown::CLEAN_SHUTDOWN;
use ringlog_storage::checkpoint::meta::META_PROPERTIES;
use ringlog_storage::checkpoint::offsets::{HIGH_WATERMARK, LOG_START, RECOVERY_POINT};
use ringlog_storage::checkpoint::partition::PARTITION_METADATA;
use ringlog_storage::checkpoint::{MetaProperties, OffsetCheckpoint, PartitionMetadata};
use ringlog_storage::epochs::EpochCache;
use ringlog_wire::batch::{Batch, BatchHeader, Codecs};
use ringlog_wire::records::ControlKey;

use super::files::{self, LogFile, LogFileKind, TargetPath, invalid};
use super::indexes::CheckedIndexes;
use super::output::{ReportWriter, fields};
use super::records::{RecordDecoder, decompress};
use super::segment::{BatchReader, SegmentItem, is_zero};

/// The most open transactions that are tracked in one log. For further transactions, a missing
/// entry in the transaction index is not detected.
const TRANSACTIONS_MAX: usize = 1 << 20;
/// Half a sector, in bytes. An unwritten sector inside a batch always covers one whole piece of
/// this size, wherever the batch starts.
const HOLE_BYTES: usize = 256;

/// Verifies all files under `path`.
pub fn run(out: &mut ReportWriter, path: &Path) -> io::Result<()> {
    let parent = |path: &Path| path.parent().unwrap_or(path).to_owned();
    match TargetPath::of(path)? {
        TargetPath::File(file) => {
            let dir = parent(&file.path);
            let mut log = DataDirCheckpoints::read(&parent(&dir)).log(&dir);
            log.file(out, &if is_index(&file) { file.segment() } else { file });
        }
        TargetPath::Partition(dir) => {
            partition(out, &DataDirCheckpoints::read(&parent(&dir)), &dir)
        }
        TargetPath::Data(data, dirs) => {
            text_file(out, &data.join(META_PROPERTIES), MetaProperties::parse);
            for name in [RECOVERY_POINT, LOG_START, HIGH_WATERMARK, "cleaner-offset-checkpoint"] {
                text_file(out, &data.join(name), OffsetCheckpoint::parse);
            }
            for file in
                files::files_in(&data)?.iter().filter(|it| it.kind == LogFileKind::MetadataSnapshot)
            {
                LogCheck::default().file(out, file);
            }
            let root = DataDirCheckpoints::read(&data);
            let journals = super::journals::verify(out, &data, &dirs, &root.recovery_points);
            out.check(&data, journals);
            for dir in &dirs {
                partition(out, &root, dir);
            }
            for ((topic, index), offset) in &root.recovery_points.offsets {
                let dir = data.join(format!("{topic}-{index}"));
                if *offset > 0 && !dir.exists() {
                    root.missing(
                        out,
                        &dir,
                        &format!("it is missing, but was flushed up to offset {offset}"),
                    );
                }
            }
        }
    }
    Ok(())
}

fn is_index(file: &LogFile) -> bool {
    matches!(
        file.kind,
        LogFileKind::OffsetIndex | LogFileKind::TimeIndex | LogFileKind::TransactionIndex
    )
}

fn text_file<T, E: Display>(out: &mut ReportWriter, path: &Path, parse: fn(&[u8]) -> Result<T, E>) {
    if path.exists() {
        out.check(path, files::parse(path, parse));
    }
}

/// How the broker of a data directory ended.
#[derive(Clone, Copy, Default, PartialEq)]
enum ShutdownKind {
    /// The files are not in a data directory.
    #[default]
    Unknown,
    Clean,
    Crash,
}

/// What a data directory says about its logs.
struct DataDirCheckpoints {
    stop: ShutdownKind,
    recovery_points: OffsetCheckpoint,
}

impl DataDirCheckpoints {
    fn read(dir: &Path) -> DataDirCheckpoints {
        let stop = match [CLEAN_SHUTDOWN, META_PROPERTIES].map(|name| dir.join(name).exists()) {
            [true, _] => ShutdownKind::Clean,
            [false, true] => ShutdownKind::Crash,
            [false, false] => ShutdownKind::Unknown,
        };
        let recovery_points = files::parse(&dir.join(RECOVERY_POINT), OffsetCheckpoint::parse);
        DataDirCheckpoints { stop, recovery_points: recovery_points.unwrap_or_default() }
    }

    /// Reports something that is missing. After a crash, a deletion may have been under way.
    fn missing(&self, out: &mut ReportWriter, path: &Path, what: &str) {
        match self.stop {
            ShutdownKind::Clean => out.damage(path, None, what),
            ShutdownKind::Crash | ShutdownKind::Unknown => out.note(path, None, what),
        }
    }

    fn log(&self, dir: &Path) -> LogCheck {
        let known = files::partition_of(dir).and_then(|it| self.recovery_points.offsets.get(&it));
        let recovery_point = known.copied().or_else(|| metadata_flushed(dir)).unwrap_or(0);
        let epochs = files::parse(&dir.join(EPOCHS_NAME), EpochCache::parse).ok();
        LogCheck { stop: self.stop, recovery_point, epochs, ..LogCheck::default() }
    }
}

/// No checkpoint file names the metadata log. Ringlog's own mark says how far it was flushed, or
/// else its newest producer snapshot.
fn metadata_flushed(dir: &Path) -> Option<i64> {
    let mark = |bytes: &[u8]| recovery::parse_flushed(bytes).ok_or("it is damaged");
    if let Ok(last) = files::parse(&dir.join(FLUSHED_FILE), mark) {
        return Some(last.offset + 1);
    }
    let files = dir.ends_with(METADATA_DIR).then(|| files::files_in(dir).ok())??;
    let newest = |kind| files.iter().filter(|it| it.kind == kind).map(|it| it.offset).max();
    newest(LogFileKind::Segment).and(newest(LogFileKind::ProducerSnapshot))
}

fn partition(out: &mut ReportWriter, root: &DataDirCheckpoints, dir: &Path) {
    let Some(files) = out.check(dir, files::files_in(dir)) else { return };
    text_file(out, &dir.join(PARTITION_METADATA), PartitionMetadata::parse);
    text_file(out, &dir.join(EPOCHS_NAME), EpochCache::parse);
    let mut log = root.log(dir);
    for file in &files {
        if !is_index(file) {
            log.file(out, file);
        } else if !file.segment().path.exists() {
            root.missing(out, &file.path, "its segment is missing");
        }
    }
    let LogCheck { end, recovery_point, .. } = log;
    if end < recovery_point {
        let what = format!("the log ends at offset {end}, but was flushed up to {recovery_point}");
        out.damage(dir, None, what);
    }
    let start =
        files.iter().find(|file| file.kind == LogFileKind::Segment).map_or(0, |file| file.offset);
    let fields = fields![
        path: dir.display().to_string(),
        start_offset: start,
        end_offset: end,
        records: log.records,
        absent_offsets: end.abs_diff(start).saturating_sub(log.records),
    ];
    out.line("partition", &fields);
}

/// The check of one log, from segment to segment.
#[derive(Default)]
pub(super) struct LogCheck {
    stop: ShutdownKind,
    recovery_point: i64,
    epochs: Option<EpochCache>,
    /// The lowest offset that the next batch may have.
    end: i64,
    pub records: u64,
    /// The first offset of each producer's open transaction.
    transactions: BTreeMap<i64, i64>,
    codecs: Codecs,
}

impl LogCheck {
    /// The check of batches that are known to be complete, and to have these leader epochs.
    pub fn with_epochs(epochs: EpochCache) -> LogCheck {
        LogCheck { stop: ShutdownKind::Clean, epochs: Some(epochs), ..LogCheck::default() }
    }

    /// Checks a snapshot, or a segment with its indexes.
    fn file(&mut self, out: &mut ReportWriter, file: &LogFile) {
        let done = match file.kind {
            LogFileKind::ProducerSnapshot => producer_snapshot(file),
            LogFileKind::MetadataSnapshot => LogCheck::default().metadata_snapshot(&file.path),
            _ => self.segment(out, file),
        };
        out.check(&file.path, done);
    }

    /// Whether the next batch is known to have been flushed.
    fn is_flushed(&self) -> bool {
        self.stop == ShutdownKind::Clean || self.end < self.recovery_point
    }

    fn segment(&mut self, out: &mut ReportWriter, file: &LogFile) -> io::Result<()> {
        let path = &file.path;
        let decoder = RecordDecoder::of(file);
        if file.offset < self.end {
            out.damage(
                path,
                None,
                format!("it overlaps the previous segment, which reaches offset {}", self.end),
            );
        }
        self.end = file.offset;
        let mut batches = BatchReader::open(path)?;
        let mut indexes = Some(CheckedIndexes::open(out, file));
        loop {
            let (position, next) = batches.read()?;
            let at = Some(position);
            let is_flushed = self.is_flushed();
            let may_be_torn = self.stop == ShutdownKind::Crash && !is_flushed;
            let torn = "a partly written batch: a start completes it from the journal, or cuts it";
            match next {
                SegmentItem::Batch(batch) if may_be_torn && is_torn(&batch) => {
                    out.note(path, at, torn)
                }
                SegmentItem::Batch(batch) => {
                    if let Err(error) = self.batch(&batch, decoder) {
                        out.damage(path, at, error);
                        // The batch's header cannot be trusted, so the indexes cannot be checked
                        // against it.
                        indexes = None;
                        self.transactions.clear();
                        continue;
                    }
                    let first_offset = self.follow_transaction(batch.header());
                    if let Some(indexes) = &mut indexes {
                        indexes.batch(out, position, &batch, first_offset.filter(|_| is_flushed));
                    }
                    continue;
                }
                SegmentItem::Broken { is_torn: true, .. } if may_be_torn => {
                    out.note(path, at, torn)
                }
                SegmentItem::Broken { error, .. } => out.damage(path, at, error),
                SegmentItem::Zeros(bytes) if is_flushed => {
                    out.damage(path, at, format!("{bytes} zero bytes in place of batches"));
                }
                SegmentItem::Zeros(_) => {}
                SegmentItem::End => {
                    if let Some(indexes) = indexes.filter(|_| is_flushed) {
                        indexes.finish(out, self.end);
                    }
                    return Ok(());
                }
            }
            // The markers of open transactions may be in the part that could not be read.
            self.transactions.clear();
            return Ok(());
        }
    }

    /// Checks the next batch and its records.
    ///
    /// # Errors
    /// The CRC, the offsets or the leader epoch are wrong, or a record cannot be decoded.
    pub fn batch(&mut self, batch: &Batch<'_>, decoder: RecordDecoder) -> io::Result<()> {
        batch.verify_crc().map_err(invalid)?;
        let header = batch.header();
        // Like the base offset, the leader epoch is outside the CRC.
        let epochs = self.epochs.as_ref().filter(|_| self.stop == ShutdownKind::Clean);
        let epoch = epochs.and_then(|it| it.epoch_for_offset(header.base_offset));
        let first = header.base_offset;
        let last = header.last_offset();
        let lowest = self.end;
        // Continue from this batch's end, so that one wrong offset does not make all later batches
        // look out of order.
        self.end = header.next_offset().max(0);
        if first < lowest || header.next_offset() <= first {
            return Err(invalid(format!(
                "the batch has offsets {first} to {last}, expected {lowest} or higher"
            )));
        }
        let found = header.partition_leader_epoch;
        if let Some(epoch) = epoch.filter(|epoch| found != -1 && found != *epoch) {
            return Err(invalid(format!(
                "offset {first} in leader epoch {found}, but {EPOCHS_NAME} says {epoch}"
            )));
        }
        let mut previous = -1;
        for record in decompress(batch, &mut self.codecs).map_err(invalid)?.records() {
            let record = record.map_err(invalid)?;
            let delta = record.offset_delta;
            if delta <= previous || delta > header.last_offset_delta {
                return Err(invalid(format!("a record's offset delta, {delta}, is out of order")));
            }
            if let Err(error) = decoder.decode(header, &record) {
                return Err(invalid(format!("a record cannot be decoded: {error}")));
            }
            previous = delta;
            self.records += 1;
        }
        Ok(())
    }

    /// Tracks open transactions. For a marker, returns the first offset that was seen of its
    /// transaction.
    fn follow_transaction(&mut self, header: &BatchHeader) -> Option<i64> {
        if header.is_control() {
            return self.transactions.remove(&header.producer_id);
        }
        let has_capacity = self.transactions.len() < TRANSACTIONS_MAX;
        if header.is_transactional() && header.records_count > 0 && has_capacity {
            self.transactions.entry(header.producer_id).or_insert(header.base_offset);
        }
        None
    }

    /// A snapshot of the metadata log is complete if it has its header and footer (KIP-630).
    fn metadata_snapshot(mut self, path: &Path) -> io::Result<()> {
        let mut batches = BatchReader::open(path)?;
        let mut last = None;
        loop {
            let (position, next) = batches.read()?;
            let fault = |what: &dyn Display| invalid(format!("at byte {position}: {what}"));
            let batch = match next {
                SegmentItem::Batch(batch) => batch,
                SegmentItem::End if last == Some(ControlKey::SnapshotFooter) => return Ok(()),
                SegmentItem::End | SegmentItem::Zeros(_) => {
                    return Err(fault(&"it does not end with a footer"));
                }
                SegmentItem::Broken { error, .. } => return Err(fault(&error)),
            };
            self.batch(&batch, RecordDecoder::Metadata).map_err(|error| fault(&error))?;
            let control = batch.records().next().filter(|_| batch.header().is_control());
            last = control.and_then(|record| ControlKey::decode(record.ok()?.key?).ok());
            if position == 0 && last != Some(ControlKey::SnapshotHeader) {
                return Err(fault(&"it does not begin with a header"));
            }
        }
    }
}

/// Whether a batch is invalid because its end, or a sector of it, was never written.
fn is_torn(batch: &Batch<'_>) -> bool {
    let body = batch.body();
    batch.verify_crc().is_err()
        && (body.ends_with(&[0, 0])
            || body.as_chunks::<HOLE_BYTES>().0.iter().any(|it| is_zero(it)))
}

/// A snapshot holds the state before the offset in its name.
fn producer_snapshot(file: &LogFile) -> io::Result<()> {
    for (id, producer) in files::read_producers(&file.path)?.iter() {
        let last = producer.last().map(|it| it.last_offset).max(producer.transaction_first_offset);
        if let Some(last) = last.filter(|last| *last >= file.offset) {
            return Err(invalid(format!("producer {id} is at offset {last}, past the snapshot")));
        }
    }
    Ok(())
}
