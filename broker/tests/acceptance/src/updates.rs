//! Random updates of a fixed set of keys, and the check that a topic holds their latest values.

use fastrand::Rng;
use ringlog_loadgen::options::IsolationLevel;
use ringlog_testkit::Failure;
use ringlog_wire::batch::{BatchBuilder, BatchOptions};

use crate::connection::Connection;

/// The topic that is updated.
pub const TOPIC: &str = "updates";

/// A key's latest record. Its value is `stamp`, repeated to 32 bytes.
#[derive(Clone, Copy, PartialEq)]
struct Latest {
    offset: i64,
    stamp: [u8; 8],
}

/// The only writer of [`TOPIC`].
pub struct Updates {
    random: Rng,
    /// The latest record of each key, indexed by key.
    latest: Vec<Option<Latest>>,
}

/// What a consumer found in the topic.
pub struct Checked {
    /// Keys whose last record is missing, or is not the one that was last acknowledged.
    pub wrong_keys: u64,
    /// Records that compaction should have removed, because a later record has the same key.
    pub superseded: u64,
}

impl Updates {
    /// A writer that draws from `keys` keys.
    pub fn new(seed: u64, keys: u64) -> Self {
        Self { random: Rng::with_seed(seed), latest: vec![None; keys as usize] }
    }

    /// Appends a batch of `count` updates and returns its base offset.
    pub fn append(
        &mut self,
        connection: &mut Connection,
        count: u64,
        timestamp_ms: i64,
    ) -> Result<i64, Failure> {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        let mut sent = Vec::new();
        for _ in 0..count {
            let key = self.random.u64(..self.latest.len() as u64);
            let stamp = self.random.u64(..).to_be_bytes();
            let value = [stamp; 4];
            builder.push(timestamp_ms, Some(&key.to_be_bytes()), Some(value.as_flattened()), &[]);
            sent.push((key, stamp));
        }
        let base_offset = connection.append(TOPIC, builder.finish())?;
        for (offset, (key, stamp)) in (base_offset..).zip(sent) {
            self.latest[key as usize] = Some(Latest { offset, stamp });
        }
        Ok(base_offset)
    }

    /// Reads and checks the whole topic. A record counts as replaced only if a newer record with
    /// its key lies below `cleaned_offset`.
    pub fn check(
        &self,
        connection: &mut Connection,
        cleaned_offset: i64,
    ) -> Result<Checked, Failure> {
        let mut found = vec![None; self.latest.len()];
        let mut superseded = 0;
        connection.read(TOPIC, IsolationLevel::ReadUncommitted, 1 << 20, |batches, _| {
            for batch in batches {
                for record in batch.records() {
                    let record = record?;
                    let offset = batch.header().base_offset + i64::from(record.offset_delta);
                    let damaged = || format!("the record at offset {offset} was never written");
                    let key = u64::from_be_bytes(record.key.unwrap_or_default().try_into()?);
                    let value = record.value.unwrap_or_default();
                    let stamp = value.first_chunk().filter(|it| [**it; 4].as_flattened() == value);
                    let latest = Latest { offset, stamp: *stamp.ok_or_else(damaged)? };
                    let before = found.get_mut(key as usize).ok_or_else(damaged)?.replace(latest);
                    superseded += u64::from(before.is_some() && offset < cleaned_offset);
                }
            }
            Ok(())
        })?;
        let wrong = found.iter().zip(&self.latest).filter(|(found, latest)| found != latest);
        Ok(Checked { wrong_keys: wrong.count() as u64, superseded })
    }
}
