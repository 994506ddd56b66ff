//! The registry's state, together with the place in `_schemas` that it stands for.

use ringlog_config::Config;
use ringlog_metadata::internal_topics::SCHEMAS_TOPIC as TOPIC;
use ringlog_metrics::limiter::LogLimiter;
use ringlog_registry::Registry;
use ringlog_tools::log::apply_schema_record;
use ringlog_wire::batch::{Batch, BatchError, Codecs, Compression, INFLATED_BYTES_MAX};

use super::brokers::SchemasTopicLeader;

/// How far the topic has been read.
#[derive(Clone, Copy, Default)]
pub(super) struct ReplayPosition {
    /// The last leader that is known to have all these records. It is absent without a topic.
    pub leader: Option<SchemasTopicLeader>,
    /// The offset of the next record.
    pub end: i64,
    /// The leader epoch of the last batch.
    pub last_epoch: Option<i32>,
}

pub(super) struct ReplayedRegistry {
    pub registry: Registry,
    pub position: ReplayPosition,
}

impl ReplayedRegistry {
    pub fn new(config: &Config) -> ReplayedRegistry {
        let registry = Registry::new(config.registry_bytes_max());
        ReplayedRegistry { registry, position: ReplayPosition::default() }
    }

    /// Applies the next batch. Like other registries, this takes no account of transactions.
    ///
    /// # Errors
    /// The batch's CRC is wrong, or its records cannot be decompressed or read.
    pub fn apply(&mut self, batch: &Batch<'_>, lines: &mut LogLimiter) -> Result<(), BatchError> {
        batch.verify_crc()?;
        let header = batch.header();
        match header.compression()? {
            _ if header.is_control() => {}
            Compression::None => self.apply_records(batch, lines)?,
            _ => {
                let mut codecs = Codecs::default();
                let opened = batch.open(&mut codecs, INFLATED_BYTES_MAX as usize)?;
                self.apply_records(&Batch::from_parts(opened, codecs.body()), lines)?;
            }
        }
        self.position.end = header.next_offset();
        self.position.last_epoch = Some(header.partition_leader_epoch);
        Ok(())
    }

    fn apply_records(
        &mut self,
        batch: &Batch<'_>,
        lines: &mut LogLimiter,
    ) -> Result<(), BatchError> {
        for record in batch.records() {
            let record = record?;
            let offset = batch.header().base_offset + i64::from(record.offset_delta);
            if offset >= self.position.end
                && let Err(why) = apply_schema_record(&mut self.registry, offset, &record)
                && lines.allow()
            {
                tracing::warn!(offset, why = why.to_string(), "a record of {TOPIC} was skipped");
            }
        }
        Ok(())
    }

    /// Whether `batch` continues this state, and compaction has removed nothing up to its end.
    pub fn is_continued_by(&self, batch: &Batch<'_>) -> bool {
        let header = batch.header();
        header.next_offset() - self.position.end == i64::from(header.records_count)
    }
}

/// The whole batches of a fetch. A broker may cut the last one off.
pub(super) fn batches(mut bytes: &[u8]) -> impl Iterator<Item = Batch<'_>> {
    std::iter::from_fn(move || {
        let (batch, rest) = Batch::parse(bytes).ok()?;
        bytes = rest;
        Some(batch)
    })
}
