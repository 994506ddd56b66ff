//! Decompresses batches, and decodes the records that a broker writes itself.

use ringlog_metadata::internal_topics::CoordinatorKind as InternalTopic;
use ringlog_metadata::names::METADATA_TOPIC;
use ringlog_wire::DecodeError;
use ringlog_wire::batch::{Batch, BatchError, BatchHeader, Codecs, Record, STREAMED_BYTES_MAX};
use ringlog_wire::records::share::ShareRecord;
use ringlog_wire::records::{ControlRecord, GroupRecord, MetadataRecord, TransactionRecord};
use ringlog_wire::value::Fields;

use super::files::{LogFile, LogFileKind, partition_of};
use super::output::fields;

/// How keys and values are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum RecordDecoder {
    /// Do not decode them
    Raw,
    /// Decode them as records of __cluster_metadata
    Metadata,
    /// Decode them as records of __consumer_offsets
    Groups,
    /// Decode them as records of __transaction_state
    Transactions,
    /// Decode them as records of __share_group_state
    Shares,
}

impl RecordDecoder {
    /// The decoder that a file's name and directory call for.
    pub fn of(file: &LogFile) -> RecordDecoder {
        let (topic, _) = file.path.parent().and_then(partition_of).unwrap_or_default();
        if topic == METADATA_TOPIC || file.kind == LogFileKind::MetadataSnapshot {
            return RecordDecoder::Metadata;
        }
        match InternalTopic::of_topic(&topic) {
            Some(InternalTopic::Groups) => RecordDecoder::Groups,
            Some(InternalTopic::Transactions) => RecordDecoder::Transactions,
            Some(InternalTopic::Shares) => RecordDecoder::Shares,
            None => RecordDecoder::Raw,
        }
    }

    /// Decodes a record. A type or version that is newer than this build stays raw.
    ///
    /// # Errors
    /// The record's key or value is malformed.
    pub fn decode(
        self,
        of: &BatchHeader,
        record: &Record<'_>,
    ) -> Result<RecordContent, DecodeError> {
        let key = record.key.unwrap_or_default();
        let value = record.value.unwrap_or_default();
        let decoded = match self {
            _ if of.is_control() => ControlRecord::decode(key, value).map(RecordContent::Control),
            RecordDecoder::Raw => Ok(RecordContent::Raw),
            RecordDecoder::Metadata => MetadataRecord::decode_value(value)
                .map(|(record, _)| RecordContent::Metadata(record)),
            RecordDecoder::Groups => {
                GroupRecord::decode(key, record.value).map(RecordContent::Group)
            }
            RecordDecoder::Transactions => {
                TransactionRecord::decode(key, record.value).map(RecordContent::Transaction)
            }
            RecordDecoder::Shares => {
                ShareRecord::decode(key, record.value).map(RecordContent::Share)
            }
        };
        match decoded {
            Err(DecodeError::Unknown { .. }) => Ok(RecordContent::Raw),
            decoded => decoded,
        }
    }
}

/// What a record means.
pub enum RecordContent {
    Raw,
    Control(ControlRecord),
    Metadata(MetadataRecord),
    Group(GroupRecord),
    Transaction(TransactionRecord),
    Share(ShareRecord),
}

impl RecordContent {
    /// The type, key and value of `record`, which this was decoded from.
    pub fn describe<'a>(&'a self, record: &Record<'a>) -> Fields<'a> {
        match self {
            RecordContent::Raw => fields![key: record.key, value: record.value],
            RecordContent::Control(record) => record.describe(),
            RecordContent::Metadata(record) => record.describe(),
            RecordContent::Group(record) => record.describe(),
            RecordContent::Transaction(record) => record.describe(),
            RecordContent::Share(record) => record.describe(),
        }
    }
}

/// The batch without compression. The framing of its records is checked on the way.
///
/// # Errors
/// The records are corrupt, or too large once decompressed.
pub fn decompress<'a>(batch: &Batch<'_>, codecs: &'a mut Codecs) -> Result<Batch<'a>, BatchError> {
    let header = batch.header();
    // A batch that compaction has emptied may still name a compression codec.
    if header.records_count == 0 && batch.body().is_empty() {
        return Ok(Batch::from_parts(BatchHeader { attributes: 0, ..*header }, &[]));
    }
    let header = batch.open(codecs, STREAMED_BYTES_MAX as usize)?;
    Ok(Batch::from_parts(header, codecs.body()))
}
