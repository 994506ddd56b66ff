//! Passes the records of a log's files to a caller that rebuilds a state from them.

use std::io;
use std::path::Path;

use ringlog_wire::DecodeError;
use ringlog_wire::batch::{Codecs, Record};
use ringlog_wire::records::MetadataRecord;

use super::files::{self, LogFileKind};
use super::records::decompress;
use super::segment::{BatchReader, SegmentItem};

const METADATA_LOG: &str = "__cluster_metadata-0";

/// Calls `each` with the offset and each record of a file, apart from control records. The reading
/// ends with the file, also if a running or crashed broker has left an unfinished batch there.
/// Returns the offset after the last batch, if there is one.
pub(super) fn each_record(
    path: &Path,
    mut each: impl FnMut(i64, &Record<'_>) -> io::Result<()>,
) -> io::Result<Option<i64>> {
    let mut reader = BatchReader::open(path)?;
    let mut codecs = Codecs::default();
    let mut end = None;
    loop {
        let batch = match reader.read()?.1 {
            SegmentItem::Batch(batch) => batch,
            SegmentItem::Broken { error, is_torn: false } => return Err(files::invalid(error)),
            SegmentItem::End | SegmentItem::Zeros(_) | SegmentItem::Broken { .. } => {
                return Ok(end);
            }
        };
        end = Some(batch.header().next_offset());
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
/// ones. `dir` is the log's directory, or the data directory around it.
pub(crate) fn replay_metadata(dir: &Path, mut each: impl FnMut(MetadataRecord)) -> io::Result<()> {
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
    let mut next = 0;
    if let Some((path, end)) = newest {
        each_record(path, |_, record| decode(record))?;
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
        next = next.max(end.unwrap_or_default());
    }
    Ok(())
}
