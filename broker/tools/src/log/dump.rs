//! `ringlog log dump`: prints the contents of files. It continues past a batch whose CRC is wrong.

use std::io;
use std::path::Path;

use ringlog_wire::batch::{Batch, BatchHeader, Codecs, Record, TimestampType};
use ringlog_wire::value::{Fields, Value};

use super::files::{self, LogFile, LogFileKind, TargetPath};
use super::indexes::IndexEntries;
use super::output::{ReportWriter, fields};
use super::records::{RecordContent, RecordDecoder, decompress};
use super::segment::{BatchReader, SegmentItem};

/// The most headers that are printed for one record. Each header takes about 100 times its size in
/// memory.
const HEADERS_MAX: usize = 100_000;

/// Prints all files under `path`.
pub fn run(
    out: &mut ReportWriter,
    path: &Path,
    records: bool,
    decode: Option<RecordDecoder>,
) -> io::Result<()> {
    let mut list = |dir: &Path| out.check(dir, files::files_in(dir)).unwrap_or_default();
    let files = match TargetPath::of(path)? {
        TargetPath::File(file) => vec![file],
        TargetPath::Partition(dir) => list(&dir),
        TargetPath::Data(root, dirs) => {
            [root].iter().chain(&dirs).flat_map(|dir| list(dir)).collect()
        }
    };
    for file in files {
        out.line("file", &fields![path: file.path.display().to_string()]);
        if !out.is_open() {
            break;
        }
        let decoder = decode.or(records.then(|| RecordDecoder::of(&file)));
        let done = match file.kind {
            LogFileKind::Segment | LogFileKind::MetadataSnapshot => {
                batches(out, &file.path, decoder)
            }
            LogFileKind::OffsetIndex => index(out, &file, "index", "position"),
            LogFileKind::TimeIndex => index(out, &file, "timeindex", "timestamp"),
            LogFileKind::TransactionIndex => aborted(out, &file),
            LogFileKind::ProducerSnapshot => producers(out, &file),
        };
        out.check(&file.path, done);
    }
    Ok(())
}

fn batches(out: &mut ReportWriter, path: &Path, decoder: Option<RecordDecoder>) -> io::Result<()> {
    let mut batches = BatchReader::open(path)?;
    let mut codecs = Codecs::new();
    while out.is_open() {
        let (position, next) = batches.read()?;
        let SegmentItem::Batch(batch) = next else {
            match next {
                SegmentItem::Zeros(bytes) => {
                    out.line("zeros", &fields![position: position, size: bytes])
                }
                SegmentItem::Broken { error, .. } => out.damage(path, Some(position), error),
                SegmentItem::Batch(_) | SegmentItem::End => {}
            }
            break;
        };
        out.line("batch", &batch_fields(position, batch.header()));
        let printed = decoder.map_or(Ok(()), |it| records(out, &batch, it, &mut codecs));
        if let Err(error) = batch.verify_crc().map_err(files::invalid).and(printed) {
            out.damage(path, Some(position), error);
        }
    }
    Ok(())
}

fn batch_fields(position: u64, header: &BatchHeader) -> Fields<'static> {
    fields![
        base_offset: header.base_offset,
        last_offset: header.last_offset(),
        count: header.records_count,
        position: position,
        size: header.size() as u64,
        leader_epoch: header.partition_leader_epoch,
        producer_id: header.producer_id,
        producer_epoch: header.producer_epoch,
        base_sequence: header.base_sequence,
        transactional: header.is_transactional(),
        control: header.is_control(),
        compression: header.compression().ok().map(|it| format!("{it:?}").to_lowercase()),
        timestamp_type: format!("{:?}", header.timestamp_type()),
        max_timestamp: header.max_timestamp,
        delete_horizon: header.has_delete_horizon().then_some(header.base_timestamp),
        crc: header.crc,
    ]
}

/// Prints a batch's records. One that cannot be decoded is printed raw, and is an error.
fn records(
    out: &mut ReportWriter,
    batch: &Batch<'_>,
    decoder: RecordDecoder,
    codecs: &mut Codecs,
) -> io::Result<()> {
    let mut result = Ok(());
    for record in decompress(batch, codecs).map_err(files::invalid)?.records() {
        let record = record.map_err(files::invalid)?;
        let content = decoder.decode(batch.header(), &record).unwrap_or_else(|error| {
            result = Err(files::invalid(format!("a record cannot be decoded: {error}")));
            RecordContent::Raw
        });
        out.line("record", &record_fields(batch.header(), &record, &content));
    }
    result
}

fn record_fields<'a>(
    of: &BatchHeader,
    record: &Record<'a>,
    content: &'a RecordContent,
) -> Fields<'a> {
    let timestamp = match of.timestamp_type() {
        TimestampType::CreateTime => of.base_timestamp.wrapping_add(record.timestamp_delta),
        TimestampType::LogAppendTime => of.max_timestamp,
    };
    let offset = of.base_offset.wrapping_add(record.offset_delta.into());
    let mut fields = fields![offset: offset, timestamp: timestamp];
    fields.extend(content.describe(record));
    if record.headers_count > 0 {
        let headers = record.headers().take(HEADERS_MAX);
        let headers = headers.map(|(key, value)| Value::Struct(fields![key: key, value: value]));
        let headers = Value::List(headers.collect());
        fields.extend(fields![header_count: record.headers_count, headers: headers]);
    }
    fields
}

fn index(out: &mut ReportWriter, file: &LogFile, kind: &str, value_name: &str) -> io::Result<()> {
    let mut entries = IndexEntries::open(&file.path, file.kind, file.offset)?;
    while let Some(entry) = entries.read()?.filter(|_| out.is_open()) {
        out.line(kind, &[("offset", entry.offset.into()), (value_name, entry.value.into())]);
    }
    Ok(())
}

fn aborted(out: &mut ReportWriter, file: &LogFile) -> io::Result<()> {
    for txn in files::read_aborted(&file.path, file.offset)? {
        let fields = fields![
            producer_id: txn.producer_id,
            first_offset: txn.first_offset,
            last_offset: txn.last_offset,
            last_stable_offset: txn.last_stable_offset,
        ];
        out.line("aborted", &fields);
    }
    Ok(())
}

fn producers(out: &mut ReportWriter, file: &LogFile) -> io::Result<()> {
    for (id, producer) in files::read_producers(&file.path)?.iter() {
        let fields = fields![
            producer_id: id,
            producer_epoch: producer.epoch,
            coordinator_epoch: producer.coordinator_epoch,
            transaction_first_offset: producer.transaction_first_offset,
            timestamp: producer.timestamp,
            last_sequence: producer.last().map(|batch| batch.last_sequence),
            last_offset: producer.last().map(|batch| batch.last_offset),
            offset_delta: producer.last().map(|batch| batch.offset_delta),
        ];
        out.line("producer", &fields);
    }
    Ok(())
}
