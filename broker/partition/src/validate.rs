//! Validates a partition's produced records as Kafka does, before they are appended.
//!
//! The checks implement rules 14, 15 and 17-20 of `wire/PROTOCOL.md`, which Kafka has in
//! `ProduceRequest.validateRecords`, `UnifiedLog.analyzeAndValidateRecords` and `LogValidator`.
//!
//! First, the data must be exactly one batch that is valid for the request's version. Then its
//! header, size and CRC are checked. Then its records are checked, decompressed if necessary
//! (`ringlog.validation=header` skips compressed records). Finally, the batch gets new timestamps
//! or is recompressed if the topic asks for it.
//!
//! Invariants: a batch that needs no change is not copied, and a valid uncompressed batch is
//! scanned only once. Memory is bounded by [`Codecs`]. A batch is accepted or refused as a whole.

use ringlog_ids::WallTime;
use ringlog_metadata::rules::{BatchValidation, RecompressionMode, TopicRules};
use ringlog_wire::batch::{
    Batch, BatchError, BatchHeader, Codecs, Compression, HEADER_BYTES, INFLATED_BYTES_MAX, MAGIC,
    NO_PRODUCER_ID, OVERHEAD_BYTES, ScannedRecord, TimestampType, WalkSummary,
};
use ringlog_wire::error::ErrorCode;

use crate::condition::AppendCondition;
use crate::replica::READ_ONLY;

/// The most invalid records of one batch that a refusal lists.
pub const RECORD_PROBLEMS_MAX: usize = 100;
/// The timestamp of a record without a timestamp. The topic's timestamp limits do not apply to it.
const NO_TIMESTAMP: i64 = -1;
/// The byte positions of a batch's length and magic, which are the same in every message format.
const LENGTH_AT: usize = 8;
const MAGIC_AT: usize = 16;
/// The byte and the bits of a batch's attributes that name its codec.
const CODEC_AT: usize = 22;
const CODEC_BITS: u8 = 7;
/// The smallest valid length field of a batch in any message format, in bytes.
const LENGTH_MIN_ANY: usize = 14;
const _: () = assert!(LENGTH_AT + size_of::<i32>() == OVERHEAD_BYTES);
/// The first Produce version that may carry zstd.
const ZSTD_VERSION_MIN: i16 = 7;

/// Why a batch is refused: the error code, and the details that Produce v8+ returns (KIP-467).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProduceError {
    /// The error code of the response.
    pub code: ErrorCode,
    /// The error message, which may be empty.
    pub why: &'static str,
    /// The records that caused the refusal, at most [`RECORD_PROBLEMS_MAX`].
    pub records: Vec<RecordProblem>,
}

impl ProduceError {
    /// A refusal that names no records.
    pub fn new(code: ErrorCode, why: &'static str) -> ProduceError {
        ProduceError { code, why, records: Vec::new() }
    }

    /// Whether the records decompress to more than [`Codecs::allow`] or a fixed limit allows.
    pub fn is_over_allowance(&self) -> bool {
        *self == refuse(BatchError::Inflated { bytes_max: 0 })
    }
}

/// A record that caused its batch to be refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordProblem {
    /// The record's index in the batch.
    pub index: i32,
    /// What is wrong with the record.
    pub why: String,
}

/// The context in which a batch is validated.
#[derive(Clone, Copy, Debug)]
pub struct BatchContext<'a> {
    /// The settings of the batch's topic.
    pub rules: &'a TopicRules,
    /// The version of the Produce request that carries the batch.
    pub produce_version: i16,
    /// The current time.
    pub wall_time: WallTime,
    /// The most records that a refusal may list. [`RECORD_PROBLEMS_MAX`] applies as well.
    pub problems_max: usize,
}

/// Validates `records`, and returns its single batch in the form in which it must be stored.
///
/// # Errors
/// Kafka's code for the first rule that is broken.
pub fn check<'a>(
    records: Option<&'a [u8]>,
    context: BatchContext<'_>,
    codecs: &'a mut Codecs,
) -> Result<Batch<'a>, ProduceError> {
    let batch = only_batch(records.unwrap_or_default(), context.produce_version)?;
    check_header(&batch, context.rules)?;
    batch.verify_crc().map_err(refuse)?;
    check_header_fields(batch.header())?;
    let compression = batch.header().compression().map_err(refuse)?;
    match context.rules.recompress {
        RecompressionMode::To(to, level) if to != compression => {
            recompressed(&batch, context, codecs, to, level)
        }
        _ if compression == Compression::None => {
            let summary = batch.walk().map_err(refuse)?;
            check_records(&batch, &summary, context, codecs)?;
            Ok(stamped(batch, context, summary.max_timestamp))
        }
        _ => {
            let max_timestamp = compressed(&batch, context, codecs)?;
            Ok(stamped(batch, context, max_timestamp))
        }
    }
}

/// The batch in `stored`, which [`check`] has returned earlier, with the present time if its topic
/// has LogAppendTime.
pub fn checked_earlier<'a>(stored: &'a [u8], context: BatchContext<'_>) -> Batch<'a> {
    let (batch, _) = Batch::parse(stored).expect("the batch was checked");
    let max_timestamp = batch.header().max_timestamp;
    stamped(batch, context, max_timestamp)
}

/// About how many times longer [`check`] can take for each decompressed byte of `records` than the
/// decompression alone. Returns `None` if the check needs no codec.
#[inline]
pub fn effort(records: &[u8], rules: &TopicRules) -> Option<u64> {
    let is_compressed = records.get(CODEC_AT)? & CODEC_BITS != 0;
    let from = || BatchHeader::parse(records).and_then(|it| it.compression());
    match rules.recompress {
        RecompressionMode::To(to, level) if from() != Ok(to) => Some(match (to, level) {
            (Compression::Zstd, ..=3) => 4,
            (Compression::Zstd, ..=8) | (Compression::Gzip, ..=6) => 16,
            (Compression::Gzip, _) => 256,
            // These levels take milliseconds to prepare their tables, however small the batch is.
            (Compression::Zstd, _) => u32::MAX.into(),
            _ => 2,
        }),
        _ => (is_compressed && rules.validation == BatchValidation::Records).then_some(1),
    }
}

/// Checks that `records` is exactly one batch, in a format and compression that the request's
/// version allows (rule 14 of `wire/PROTOCOL.md`). As in Kafka, trailing bytes that are not a whole
/// batch are ignored.
pub fn only_batch(records: &[u8], produce_version: i16) -> Result<Batch<'_>, ProduceError> {
    let Some((first, rest)) = next_batch(records)? else {
        return Err(ProduceError::new(
            ErrorCode::InvalidRecord,
            "Expected one record batch, found none.",
        ));
    };
    if first[MAGIC_AT] != MAGIC as u8 {
        return Err(ProduceError::new(
            ErrorCode::InvalidRecord,
            "Expected a record batch of magic 2.",
        ));
    }
    let (batch, _) = Batch::parse(first).map_err(refuse)?;
    let is_zstd = batch.header().compression() == Ok(Compression::Zstd);
    if is_zstd && produce_version < ZSTD_VERSION_MIN {
        return Err(ProduceError::new(
            ErrorCode::UnsupportedCompressionType,
            "zstd needs Produce v7.",
        ));
    }
    if !rest.is_empty() && next_batch(rest)?.is_some() {
        return Err(ProduceError::new(
            ErrorCode::InvalidRecord,
            "Expected exactly one record batch.",
        ));
    }
    Ok(batch)
}

type BatchAndRest<'a> = (&'a [u8], &'a [u8]);

/// Splits `bytes` into the first batch, in any format, and the rest. Kafka does this in
/// `ByteBufferLogInputStream`.
fn next_batch(bytes: &[u8]) -> Result<Option<BatchAndRest<'_>>, ProduceError> {
    let Some(&[a, b, c, d]) = bytes.get(LENGTH_AT..OVERHEAD_BYTES) else { return Ok(None) };
    let length = i32::from_be_bytes([a, b, c, d]);
    let corrupt = |why| Err(ProduceError::new(ErrorCode::CorruptMessage, why));
    let Some(length) = usize::try_from(length).ok().filter(|it| *it >= LENGTH_MIN_ANY) else {
        return corrupt("The batch's length field is invalid.");
    };
    match bytes.get(MAGIC_AT) {
        None => return Ok(None),
        Some(0..=2) => {}
        Some(_) => return corrupt("The batch's magic is unknown."),
    }
    Ok(bytes.split_at_checked(OVERHEAD_BYTES + length))
}

fn check_header(batch: &Batch<'_>, rules: &TopicRules) -> Result<(), ProduceError> {
    let header = batch.header();
    assert!(header.size() >= HEADER_BYTES, "parse() checked it");
    let is_conditional = || rules.takes_conditions && AppendCondition::of(header).is_some();
    let (code, why) = if rules.is_read_only {
        (
            READ_ONLY,
            "The topic is a mirror of another cluster, and is read-only until it is promoted.",
        )
    } else if header.base_offset != 0 && !is_conditional() {
        (ErrorCode::InvalidRecord, "The base offset of a produced batch must be 0.")
    } else if header.size() > rules.message_bytes_max {
        (ErrorCode::MessageTooLarge, "The batch is larger than max.message.bytes.")
    } else {
        return Ok(());
    };
    Err(ProduceError::new(code, why))
}

/// Validates the header's record and producer fields.
fn check_header_fields(header: &BatchHeader) -> Result<(), ProduceError> {
    let count = header.records_count;
    let is_idempotent = header.producer_id >= 0;
    let why = if count <= 0 || header.last_offset_delta.checked_add(1) != Some(count) {
        "The batch's record count does not match its last offset delta."
    } else if header.is_control() {
        "Clients may not write control records."
    } else if header.producer_id < NO_PRODUCER_ID || is_idempotent && header.producer_epoch < 0 {
        "The batch has an invalid producer id or producer epoch."
    } else if is_idempotent && header.base_sequence < 0 {
        "An idempotent batch needs a base sequence."
    } else {
        return Ok(());
    };
    Err(ProduceError::new(ErrorCode::InvalidRecord, why))
}

/// Validates a compressed batch that is stored unchanged. Returns its largest timestamp.
#[cold]
fn compressed(
    batch: &Batch<'_>,
    context: BatchContext<'_>,
    codecs: &mut Codecs,
) -> Result<i64, ProduceError> {
    if context.rules.validation == BatchValidation::Header {
        check_stated_timestamps(batch.header(), context)?;
        return Ok(batch.header().max_timestamp);
    }
    let summary = batch.walk_opened(codecs).map_err(refuse)?;
    check_records(batch, &summary, context, codecs)?;
    Ok(summary.max_timestamp)
}

/// Recompresses a batch with the topic's codec and validates its records (rule 20 of
/// `wire/PROTOCOL.md`).
#[cold]
fn recompressed<'a>(
    batch: &Batch<'_>,
    context: BatchContext<'_>,
    codecs: &'a mut Codecs,
    to: Compression,
    level: i32,
) -> Result<Batch<'a>, ProduceError> {
    let bytes_max = context.rules.message_bytes_max.saturating_sub(HEADER_BYTES);
    // With a generous `max.message.bytes`, a tiny batch could otherwise take that much memory.
    let held_max = bytes_max.min(INFLATED_BYTES_MAX as usize);
    let (summary, header) = match batch.recompress(codecs, to, level, held_max) {
        Err(BatchError::Deflated { .. }) if held_max < bytes_max => {
            return Err(refuse(BatchError::Inflated { bytes_max: INFLATED_BYTES_MAX }));
        }
        converted => converted.map_err(refuse)?,
    };
    check_records(batch, &summary, context, codecs)?;
    Ok(stamped(Batch::from_parts(header, codecs.body()), context, summary.max_timestamp))
}

/// Sets the header's timestamp type and largest timestamp as Kafka does (rule 17 of
/// `wire/PROTOCOL.md`). The largest timestamp comes from the records, or is the broker's time with
/// LogAppendTime.
#[inline]
fn stamped<'a>(batch: Batch<'a>, context: BatchContext<'_>, max_timestamp: i64) -> Batch<'a> {
    let kind = context.rules.timestamp_type;
    let max_timestamp = match kind {
        TimestampType::CreateTime => max_timestamp.max(NO_TIMESTAMP),
        TimestampType::LogAppendTime => context.wall_time.millis(),
    };
    let header = batch.header();
    if header.timestamp_type() == kind && header.max_timestamp == max_timestamp {
        return batch;
    }
    let header = header.stamped(kind, max_timestamp).sealed(batch.body());
    Batch::from_parts(header, batch.body())
}

/// Checks rules 15 and 18 of `wire/PROTOCOL.md` against the `summary` of the records. Only a batch
/// that seems to break a rule is scanned again, record by record.
#[inline]
fn check_records(
    batch: &Batch<'_>,
    summary: &WalkSummary,
    context: BatchContext<'_>,
    codecs: &mut Codecs,
) -> Result<(), ProduceError> {
    let rules = context.rules;
    if summary.inflated_record_bytes_max > rules.inflated_record_bytes_max {
        let why = "A decompressed record is larger than max.decompressed.message.bytes.";
        return Err(ProduceError::new(ErrorCode::InvalidRecord, why));
    }
    let is_ours = is_marked(batch.header(), rules);
    let lacks_keys = rules.compacted && summary.null_keys > 0;
    // If timestamps overflowed, the summary is useless, so check each record.
    let has_wrapped = summary.min_timestamp > summary.max_timestamp;
    let is_off = rules.timestamp_type == TimestampType::CreateTime
        && (has_wrapped
            || summary.min_timestamp
                < context.wall_time.millis().saturating_sub(rules.timestamp_before_max_ms)
            || summary.max_timestamp
                > context.wall_time.millis().saturating_add(rules.timestamp_after_max_ms));
    if lacks_keys || is_off || is_ours { find_problems(batch, context, codecs) } else { Ok(()) }
}

/// Fails with a list of the records that break a rule, if there are any.
#[cold]
fn find_problems(
    batch: &Batch<'_>,
    context: BatchContext<'_>,
    codecs: &mut Codecs,
) -> Result<(), ProduceError> {
    let mut records = Vec::new();
    let mut code = None;
    let is_ours = is_marked(batch.header(), context.rules);
    let records_max = context.problems_max.min(RECORD_PROBLEMS_MAX);
    let note = |seen: &ScannedRecord| {
        if let Some(problem) = problem_of(seen, is_ours, context) {
            // A timestamp error takes precedence over other errors.
            if code != Some(ErrorCode::InvalidTimestamp) {
                code = Some(problem.code());
            }
            if records.len() < records_max {
                records.push(RecordProblem { index: seen.index as i32, why: problem.why() });
            }
        }
        false
    };
    // These bytes were already charged to the budget. Keep the buffers of `codecs`: a recompressed
    // body is stored from there.
    let left = codecs.left();
    codecs.allow(u64::MAX);
    let found = batch.find(codecs, note).map_err(refuse);
    codecs.allow(left);
    found?;
    let why = match code {
        None => return Ok(()),
        Some(ErrorCode::InvalidTimestamp) => "One or more records have an invalid timestamp.",
        Some(_) => "Records without a key cannot be written to a compacted topic.",
    };
    Err(ProduceError { code: code.expect("it was just matched"), why, records })
}

/// Whether a client has marked its batch as LogAppendTime on a LogAppendTime topic, which rule 15
/// of `wire/PROTOCOL.md` forbids. On other topics, [`stamped`] removes the mark instead.
fn is_marked(header: &BatchHeader, rules: &TopicRules) -> bool {
    let ours = TimestampType::LogAppendTime;
    rules.timestamp_type == ours && header.timestamp_type() == ours
}

/// A record's defect. Its message is built only if the response lists the record.
enum RecordDefect {
    NoKey,
    Marked,
    TimestampOutOfRange { timestamp: i64, low: i64, high: i64 },
}

impl RecordDefect {
    fn code(&self) -> ErrorCode {
        match self {
            RecordDefect::NoKey => ErrorCode::InvalidRecord,
            RecordDefect::Marked | RecordDefect::TimestampOutOfRange { .. } => {
                ErrorCode::InvalidTimestamp
            }
        }
    }

    fn why(&self) -> String {
        match self {
            RecordDefect::NoKey => "The record has no key.".into(),
            RecordDefect::Marked => "Clients may not set the log append time.".into(),
            RecordDefect::TimestampOutOfRange { timestamp, low, high } => {
                format!("The record's timestamp {timestamp} is not within {low} to {high}.")
            }
        }
    }
}

fn problem_of(
    seen: &ScannedRecord,
    is_ours: bool,
    context: BatchContext<'_>,
) -> Option<RecordDefect> {
    let BatchContext { rules, wall_time, .. } = context;
    if rules.compacted && !seen.has_key {
        return Some(RecordDefect::NoKey);
    }
    if is_ours {
        return Some(RecordDefect::Marked);
    }
    let limits = rules.timestamp_type == TimestampType::CreateTime;
    if !limits || seen.timestamp == NO_TIMESTAMP || is_timestamp_in_range(seen.timestamp, context) {
        return None;
    }
    let timestamp = seen.timestamp;
    let low = wall_time.millis().saturating_sub(rules.timestamp_before_max_ms);
    let high = wall_time.millis().saturating_add(rules.timestamp_after_max_ms);
    Some(RecordDefect::TimestampOutOfRange { timestamp, low, high })
}

/// Whether `timestamp` is within the topic's limits. As in Kafka, the subtraction wraps on
/// overflow.
fn is_timestamp_in_range(timestamp: i64, context: BatchContext<'_>) -> bool {
    let age = context.wall_time.millis().wrapping_sub(timestamp);
    age <= context.rules.timestamp_before_max_ms
        && age.wrapping_neg() <= context.rules.timestamp_after_max_ms
}

/// Checks the header's timestamps, for a batch whose records are not decompressed.
fn check_stated_timestamps(
    header: &BatchHeader,
    context: BatchContext<'_>,
) -> Result<(), ProduceError> {
    let limits = context.rules.timestamp_type == TimestampType::CreateTime;
    let is_off =
        |timestamp| timestamp != NO_TIMESTAMP && !is_timestamp_in_range(timestamp, context);
    if limits && (is_off(header.max_timestamp) || is_off(header.base_timestamp)) {
        let why = "The batch's timestamps are outside the topic's range.";
        return Err(ProduceError::new(ErrorCode::InvalidTimestamp, why));
    }
    Ok(())
}

/// Maps the errors of an unreadable batch to Kafka's error codes.
fn refuse(error: BatchError) -> ProduceError {
    let (code, why) = match error {
        BatchError::Crc { .. } => (ErrorCode::CorruptMessage, "The batch's CRC does not match."),
        BatchError::Compression(_) => {
            (ErrorCode::UnsupportedCompressionType, "Unknown compression type.")
        }
        BatchError::Truncated { .. } | BatchError::Length(_) => (
            ErrorCode::CorruptMessage,
            "The batch's length field does not match the size of the data.",
        ),
        BatchError::Magic(_) => (ErrorCode::InvalidRecord, "Expected a record batch of magic 2."),
        // The CRC was valid, so a retry would send the same bytes. Avoid CORRUPT_MESSAGE, which
        // clients retry.
        BatchError::Corrupt(_) => (ErrorCode::InvalidRecord, "The records cannot be decompressed."),
        BatchError::Inflated { .. } => (
            ErrorCode::MessageTooLarge,
            "The batch decompresses to more than 1 GiB, or to more than 100 MiB that the broker \
             would have to hold at once.",
        ),
        BatchError::Deflated { .. } => {
            let why = "The batch exceeds max.message.bytes after conversion to the topic's \
                compression.type.";
            (ErrorCode::MessageTooLarge, why)
        }
        _ => {
            (ErrorCode::InvalidRecord, "A record is malformed or does not match the batch header.")
        }
    };
    ProduceError::new(code, why)
}

#[cfg(test)]
mod tests {
    use ringlog_wire::batch::{BatchBuilder, BatchOptions};

    use super::*;

    fn rules() -> TopicRules {
        TopicRules { message_bytes_max: 1000, ..TopicRules::default() }
    }

    fn code(records: Option<&[u8]>, rules: &TopicRules, produce_version: i16) -> ErrorCode {
        let problems_max = RECORD_PROBLEMS_MAX;
        let context = BatchContext {
            rules,
            produce_version,
            wall_time: WallTime::from_millis(1000),
            problems_max,
        };
        let mut codecs = Codecs::new();
        let checked = check(records, context, &mut codecs);
        checked.map_or_else(|refusal| refusal.code, |_| ErrorCode::None)
    }
    const COUNT_AT: usize = HEADER_BYTES - 4;

    fn batch(options: BatchOptions) -> Vec<u8> {
        let mut builder = BatchBuilder::new(options);
        builder.push(1000, Some(b"key"), Some(b"value"), &[]);
        builder.push(1001, None, None, &[("header", None)]);
        builder.finish()
    }

    fn good() -> Vec<u8> {
        batch(BatchOptions::default())
    }

    /// A good batch with one byte changed, and its CRC made right again.
    fn sealed(at: usize, byte: u8) -> Vec<u8> {
        let mut bytes = good();
        bytes[at] = byte;
        let step = |crc: u32, byte: &u8| {
            (0..8).fold(crc ^ u32::from(*byte), |crc, _| (crc >> 1) ^ (0x82f6_3b78 * (crc & 1)))
        };
        let crc = !bytes[21..].iter().fold(!0, step);
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
        bytes
    }

    fn changed(at: usize, byte: u8) -> Vec<u8> {
        let mut bytes = good();
        bytes[at] = byte;
        bytes
    }

    #[test]
    fn what_is_good_is_taken_whole() {
        let idempotent = BatchOptions {
            producer_id: 7,
            producer_epoch: 0,
            base_sequence: 0,
            ..BatchOptions::default()
        };
        for bytes in [good(), batch(idempotent)] {
            assert_eq!(code(Some(&bytes), &rules(), 9), ErrorCode::None);
        }
        // The header's word is taken for what cannot be opened, if the topic says so.
        let trusting = TopicRules { validation: BatchValidation::Header, ..rules() };
        for bytes in [sealed(22, 1), sealed(22, 2), sealed(22, 3), sealed(22, 4)] {
            assert_eq!(code(Some(&bytes), &trusting, 9), ErrorCode::None);
            assert_eq!(code(Some(&bytes), &rules(), 9), ErrorCode::InvalidRecord);
        }
    }

    #[test]
    fn each_refusal_has_its_code() {
        use ErrorCode::{
            CorruptMessage, InvalidRecord, InvalidTimestamp, MessageTooLarge,
            UnsupportedCompressionType,
        };
        let transactional = batch(BatchOptions { transactional: true, ..BatchOptions::default() });
        let control = batch(BatchOptions { control: true, ..BatchOptions::default() });
        let stamped = batch(BatchOptions {
            timestamp_type: TimestampType::LogAppendTime,
            ..BatchOptions::default()
        });
        let offset = batch(BatchOptions { base_offset: 5, ..BatchOptions::default() });
        let no_sequence = batch(BatchOptions { producer_id: 7, ..BatchOptions::default() });
        let empty = BatchBuilder::new(BatchOptions::default()).finish();
        let last = good().len() - 1;
        let cases = [
            ("nothing", vec![], InvalidRecord),
            ("an old magic", changed(16, 1), InvalidRecord),
            ("a new magic", changed(16, 3), CorruptMessage),
            ("half a header", good()[..40].to_vec(), InvalidRecord),
            ("half a batch", good()[..last].to_vec(), InvalidRecord),
            ("a short length", changed(11, 10), CorruptMessage),
            ("two batches", [good(), good()].concat(), InvalidRecord),
            ("more behind it", [good(), vec![0]].concat(), ErrorCode::None),
            ("garbage behind it", [good(), vec![0xff; 20]].concat(), CorruptMessage),
            ("a length below any header", changed(11, 48), CorruptMessage),
            ("a flipped bit", changed(last, 0), CorruptMessage),
            ("an unknown compression", sealed(22, 7), UnsupportedCompressionType),
            ("a compression that never was", sealed(22, 5), UnsupportedCompressionType),
            ("a base offset", offset, InvalidRecord),
            ("no records", empty, InvalidRecord),
            ("a wrong count", sealed(COUNT_AT + 3, 3), InvalidRecord),
            ("a negative count", sealed(COUNT_AT, 0xff), InvalidRecord),
            ("a wrong last offset", sealed(26, 9), InvalidRecord),
            ("a control batch", control, InvalidRecord),
            ("a broker's timestamp", stamped.clone(), ErrorCode::None),
            ("no sequence", no_sequence, InvalidRecord),
            ("a transaction", transactional, ErrorCode::None),
            ("a record's length", sealed(HEADER_BYTES, 0x7e), InvalidRecord),
            ("a record's offset", sealed(HEADER_BYTES + 3, 2), InvalidRecord),
        ];
        for (what, bytes, expected) in cases {
            assert_eq!(code(Some(&bytes), &rules(), 9), expected, "{what}");
        }
        let ours = TopicRules { timestamp_type: TimestampType::LogAppendTime, ..rules() };
        assert_eq!(code(Some(&stamped), &ours, 9), InvalidTimestamp);
        let small = TopicRules { message_bytes_max: good().len() - 1, ..rules() };
        assert_eq!(code(Some(&good()), &small, 9), MessageTooLarge);
        let exact = TopicRules { message_bytes_max: good().len(), ..rules() };
        assert_eq!(code(Some(&good()), &exact, 9), ErrorCode::None);
        assert_eq!(code(Some(&sealed(22, 4)), &rules(), 6), UnsupportedCompressionType);
        assert_eq!(code(None, &rules(), 9), InvalidRecord);
    }

    /// A batch of one record per timestamp, with `zeros` bytes each.
    fn at(base: i64, timestamps: &[i64], zeros: usize) -> Vec<u8> {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        let value = vec![0; zeros];
        for at in timestamps {
            builder.push(*at, Some(b"k"), Some(&value), &[]);
        }
        let bytes = builder.finish();
        let (batch, _) = Batch::parse(&bytes).expect("a good batch");
        let base = if base == 0 { batch.header().base_timestamp } else { base };
        let header = BatchHeader { base_timestamp: base, ..*batch.header() }.sealed(batch.body());
        [&header.encode()[..], batch.body()].concat()
    }

    fn compressed(bytes: &[u8], to: Compression) -> Vec<u8> {
        let (batch, _) = Batch::parse(bytes).expect("a good batch");
        let mut codecs = Codecs::new();
        let (_, header) = batch.recompress(&mut codecs, to, 1, usize::MAX).expect("it fits");
        [&header.encode()[..], codecs.body()].concat()
    }

    fn timely() -> TopicRules {
        TopicRules { timestamp_before_max_ms: 100, timestamp_after_max_ms: 100, ..rules() }
    }

    #[test]
    fn a_recompressed_body_outlives_the_second_look() {
        let plain = at(0, &[NO_TIMESTAMP; 9], 1 << 20);
        let rules = TopicRules {
            message_bytes_max: 16 << 20,
            recompress: RecompressionMode::To(Compression::None, 0),
            ..timely()
        };
        let context = BatchContext {
            rules: &rules,
            produce_version: 9,
            wall_time: WallTime::from_millis(1000),
            problems_max: 9,
        };
        let mut codecs = Codecs::new();
        let small = compressed(&plain, Compression::Gzip);
        let checked = check(Some(&small), context, &mut codecs).expect("no time is no problem");
        assert_eq!(checked.body(), &plain[HEADER_BYTES..]);
        codecs.trim();
        assert!(codecs.kept_bytes() < 1 << 20, "it is given back once the log has it");
    }

    #[test]
    fn batches_of_a_request_share_what_they_may_open_to() {
        let rules = TopicRules { message_bytes_max: 1 << 20, ..rules() };
        let context = BatchContext {
            rules: &rules,
            produce_version: 9,
            wall_time: WallTime::from_millis(1000),
            problems_max: 9,
        };
        let plain = at(0, &[1000], 4 << 20);
        for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
            let small = compressed(&plain, codec);
            let mut codecs = Codecs::new();
            codecs.allow(9 << 20);
            let taken = |codecs: &mut Codecs| check(Some(&small), context, codecs).is_ok();
            let took = [(); 4].map(|()| taken(&mut codecs));
            assert_eq!((took, codecs.left() < 1 << 20), ([true, true, false, false], true));
            codecs.allow(9 << 20);
            assert!(taken(&mut codecs), "{codec:?}: another request");
        }
    }

    #[test]
    fn a_refusal_names_no_more_records_than_it_may() {
        let bytes = at(0, &[5000; 300], 1);
        let rules = timely();
        let rules = TopicRules { message_bytes_max: 1 << 20, ..rules };
        for (problems_max, named) in [(0, 0), (7, 7), (1000, RECORD_PROBLEMS_MAX)] {
            let context = BatchContext {
                rules: &rules,
                produce_version: 9,
                wall_time: WallTime::from_millis(1000),
                problems_max,
            };
            let mut codecs = Codecs::new();
            let refusal = check(Some(&bytes), context, &mut codecs).expect_err("the future");
            assert_eq!(refusal.code, ErrorCode::InvalidTimestamp);
            assert_eq!(refusal.records.len(), named);
        }
    }

    #[test]
    fn timestamps_that_wrap_are_no_way_around_the_limits() {
        // The first is the largest there is, and one more is the smallest.
        let bytes = at(i64::MAX, &[1000, 1001], 1);
        assert_eq!(code(Some(&bytes), &timely(), 9), ErrorCode::InvalidTimestamp);
        assert_eq!(code(Some(&at(0, &[1000, 1001], 1)), &timely(), 9), ErrorCode::None);
    }
}
