//! Passes the records of a log's files to a caller that rebuilds a state from them.

use std::io;
use std::path::Path;

use ringlog_wire::DecodeError;
use ringlog_wire::batch::{BatchHeader, Codecs, Record};
use ringlog_wire::records::MetadataRecord;

use super::files::{self, LogFileKind};
use super::records::decompress;
use super::segment::{BatchReader, SegmentItem};

const METADATA_LOG: &str = "__cluster_metadata-0";

/// How a file of batches ends.
pub(super) struct FileEnd {
    last_batch: Option<BatchHeader>,
    /// Whether a part of a further batch follows, as a running or crashed broker can leave it.
    is_torn: bool,
}

/// Calls `each` with the offset and each record of a file, apart from control records.
pub(super) fn each_record(
    path: &Path,
    mut each: impl FnMut(i64, &Record<'_>) -> io::Result<()>,
) -> io::Result<FileEnd> {
    let mut reader = BatchReader::open(path)?;
    let mut codecs = Codecs::default();
    let mut last_batch = None;
    loop {
        let batch = match reader.read()?.1 {
            SegmentItem::Batch(batch) => batch,
            SegmentItem::Broken { error, is_torn: false } => return Err(files::invalid(error)),
            SegmentItem::Broken { is_torn: true, .. } => {
                return Ok(FileEnd { last_batch, is_torn: true });
            }
            SegmentItem::End | SegmentItem::Zeros(_) => {
                return Ok(FileEnd { last_batch, is_torn: false });
            }
        };
        last_batch = Some(*batch.header());
        if batch.header().is_control() {
            continue;
        }
        batch.verify_crc().map_err(files::invalid)?;
        for record in decompress(&batch, &mut codecs).map_err(files::invalid)?.records() {
            let record = record.map_err(files::invalid)?;
            each(batch.header().base_offset.wrapping_add(record.offset_delta.into()), &record)?;
        }
    }
}

/// Calls `each` with the records of the newest snapshot of a metadata log, and then with the later
/// ones. `dir` is the log's directory, or the data directory around it. Returns the time of the
/// last batch after the snapshot, in milliseconds since 1970.
pub(crate) fn replay_metadata(
    dir: &Path,
    mut each: impl FnMut(MetadataRecord),
) -> io::Result<Option<i64>> {
    let inner = dir.join(METADATA_LOG);
    let files = files::files_in(if inner.is_dir() { &inner } else { dir })?;
    let mut decode = |record: &Record<'_>| {
        match MetadataRecord::decode_value(record.value.unwrap_or_default()) {
            Ok((record, _)) => each(record),
            // A later release of Kafka may have further kinds.
            Err(DecodeError::Unknown { .. }) => {}
            Err(error) => return Err(files::invalid(format!("this is no metadata log: {error}"))),
        }
        Ok(())
    };
    let snapshots = files.iter().filter(|file| file.kind == LogFileKind::MetadataSnapshot);
    // A snapshot's name has the offset after its last record, and an epoch.
    let newest = snapshots.rev().find_map(|file| {
        Some((&file.path, files::name_of(&file.path).split_once('-')?.0.parse().ok()?))
    });
    // What a cut file lacks may be just the change that matters.
    let whole = |end: FileEnd| match end.is_torn {
        true => Err(files::invalid("a file ends in the middle of a batch. Copy it again")),
        false => Ok(end.last_batch),
    };
    let mut time = None;
    let mut next = 0;
    if let Some((path, end)) = newest {
        whole(each_record(path, |_, record| decode(record))?)?;
        next = end;
    }
    for segment in files.iter().filter(|file| file.kind == LogFileKind::Segment) {
        if segment.offset > next {
            let why = format!("the files lack the offsets from {next} to {}", segment.offset - 1);
            return Err(files::invalid(why));
        }
        let is_new = |offset| offset >= next;
        let end = each_record(
            &segment.path,
            |offset, record| {
                if is_new(offset) { decode(record) } else { Ok(()) }
            },
        )?;
        if let Some(last) = whole(end)? {
            next = next.max(last.next_offset());
            time = Some(last.max_timestamp);
        }
    }
    Ok(time)
}
