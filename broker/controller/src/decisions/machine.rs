//! The state of the active controller, and how it writes records. [`super::ControllerNode`]
//! replicates them.
//!
//! Invariants:
//! - Decisions use the image after every record that was written, whether it is committed or not.
//! - That image is the replay of the encoded batches, so it equals the image of every follower.
//! - Batches are returned in offset order. A crash keeps all records of a batch or none.

use std::collections::BTreeMap;
use std::ops::Range;

use ringlog_metadata::access::tokens::{TokenIds, TokenSettings};
use ringlog_metadata::batches::{BATCH_BYTES_MAX, BATCH_RECORDS_MAX, BatchStamp};
use ringlog_metadata::bootstrap::NodeIdentity;
use ringlog_metadata::fold::ImageBuilder;
use ringlog_metadata::image::{BrokerImage, MetadataImage, MetadataPosition};
use ringlog_metadata::quota::{MutationQuotas, QuotaWindow};
use ringlog_metadata::topic_config::MIN_INSYNC_REPLICAS;
use ringlog_metadata::{batches, bootstrap};
use ringlog_wire::ErrorCode;
use ringlog_wire::records::{
    AbortTransactionRecord, ControlRecord, MetadataRecord, PartitionChangeRecord, ProducerIdsRecord,
};

use super::sessions::BrokerSessions;

/// The number of producer ids that one ProducerIds record allocates.
pub const PRODUCER_IDS_BLOCK: i64 = 1000;

/// The encoded batches that a decision appends to the metadata log.
pub type Batches = Vec<Vec<u8>>;

/// What the node's configuration says about topics and tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControllerSettings {
    /// `num.partitions`.
    pub num_partitions: i32,
    /// `default.replication.factor`.
    pub replication_factor: i16,
    /// `delete.topic.enable`.
    pub delete_topic_enable: bool,
    /// The static broker configuration, which gives topics their defaults.
    pub statics: BTreeMap<String, String>,
    /// Present if delegation tokens are enabled.
    pub tokens: Option<TokenSettings>,
}

/// The active controller, which validates metadata changes and writes the metadata log.
pub struct Controller {
    pub(super) node: NodeIdentity,
    pub(crate) settings: ControllerSettings,
    pub(crate) staged: ImageBuilder,
    pub(super) sessions: BrokerSessions,
    pub(super) mutations: MutationQuotas,
    /// All records below this offset are committed.
    pub(super) committed_end: i64,
    /// When expired delegation tokens are next removed, on the steady clock.
    pub(super) next_token_check_ms: i64,
    /// The delegation tokens of the image, by their secrets.
    pub(crate) token_ids: TokenIds,
    epoch: i32,
}

/// A batch over [`BATCH_BYTES_MAX`] or [`BATCH_RECORDS_MAX`].
pub(super) struct TooLarge;

impl Controller {
    /// A controller that continues the log after the records in `fold`, which are all committed.
    pub(crate) fn new(
        node: NodeIdentity,
        settings: ControllerSettings,
        fold: ImageBuilder,
        epoch: i32,
    ) -> Controller {
        let fenced = fold.staged().brokers.values().filter(|it| it.fenced);
        let long_absent = fenced.map(|it| it.epoch).collect();
        let sessions = BrokerSessions { long_absent, ..BrokerSessions::default() };
        let committed_end = fold.staged().applied.offset + 1;
        let mutations = MutationQuotas::new(QuotaWindow::of_controller(&settings.statics));
        let mut token_ids = TokenIds::default();
        if let Some(TokenSettings { key, .. }) = &settings.tokens {
            for it in fold.staged().security.tokens() {
                token_ids.insert(key, &it.token_id);
            }
        }
        Controller {
            next_token_check_ms: 0,
            token_ids,
            node,
            settings,
            sessions,
            mutations,
            staged: fold,
            committed_end,
            epoch,
        }
    }

    /// The metadata on which the controller decides. It includes uncommitted records.
    pub fn image(&self) -> &MetadataImage {
        self.staged.staged()
    }

    /// Aborts a metadata transaction that the previous controller left open. In a new cluster, it
    /// writes the `initial` records.
    pub(crate) fn prepare_log(
        &mut self,
        now_ms: i64,
        initial: Vec<MetadataRecord>,
        out: &mut Batches,
    ) {
        let min_insync = self.settings.statics.get(MIN_INSYNC_REPLICAS);
        let min_insync = min_insync.map_or("1", String::as_str).trim();
        let mut records = Vec::new();
        if self.staged.in_transaction() {
            let reason = Some("a new controller found the transaction open".into());
            records.push(MetadataRecord::AbortTransaction(AbortTransactionRecord { reason }));
        }
        if self.staged.published().metadata_version().is_none() {
            records.extend(bootstrap::bootstrap_transaction(initial, min_insync));
        }
        self.append_split(now_ms, records, out);
    }

    /// The raft epoch.
    pub fn epoch(&self) -> i32 {
        self.epoch
    }

    /// The log end offset.
    pub(crate) fn next_offset(&self) -> i64 {
        self.image().applied.offset + 1
    }

    /// Allocates a block of producer ids to a registered broker.
    ///
    /// # Errors
    /// STALE_BROKER_EPOCH, or UNKNOWN_SERVER_ERROR if all ids are used up.
    pub fn producer_ids(
        &mut self,
        now_ms: i64,
        broker_id: i32,
        broker_epoch: i64,
        out: &mut Batches,
    ) -> Result<Range<i64>, ErrorCode> {
        self.registration(broker_id, broker_epoch)?;
        let first = self.image().next_producer_id;
        let next_producer_id =
            first.checked_add(PRODUCER_IDS_BLOCK).ok_or(ErrorCode::UnknownServerError)?;
        let record = ProducerIdsRecord { broker_id, broker_epoch, next_producer_id };
        self.append_split(now_ms, vec![MetadataRecord::ProducerIds(record)], out);
        Ok(first..next_producer_id)
    }

    /// The broker's registration, if it has this broker epoch.
    pub(super) fn registration(&self, id: i32, epoch: i64) -> Result<&BrokerImage, ErrorCode> {
        self.image()
            .brokers
            .get(&id)
            .filter(|it| it.epoch == epoch)
            .ok_or(ErrorCode::StaleBrokerEpoch)
    }

    /// Writes a partition change that the caller has decided. A change that does not apply to the
    /// image, for example because the partition was deleted, is dropped.
    pub fn change_partition(
        &mut self,
        now_ms: i64,
        change: PartitionChangeRecord,
        out: &mut Batches,
    ) {
        let record = MetadataRecord::PartitionChange(change);
        let at = self.next_position();
        if self.staged.clone().apply(&record, at).is_ok() {
            self.append_split(now_ms, vec![record], out);
        }
    }

    pub(crate) fn append_control(&mut self, now_ms: i64, record: ControlRecord, out: &mut Batches) {
        out.push(batches::control_batch(self.stamp(now_ms), std::slice::from_ref(&record)));
        let at = self.next_position();
        self.staged.apply_control(&record, at).expect("the controller's own record applies");
    }

    /// Appends records that need not be atomic together, in as many batches as it takes.
    pub(crate) fn append_split(
        &mut self,
        now_ms: i64,
        mut records: Vec<MetadataRecord>,
        out: &mut Batches,
    ) {
        while !records.is_empty() {
            let mut count = records.len().min(BATCH_RECORDS_MAX);
            while self.append_atomic(now_ms, records[..count].to_vec(), out).is_err() {
                assert!(count > 1, "the size of a single record was checked");
                count /= 2;
            }
            records.drain(..count);
        }
    }

    /// Appends records as one batch, or not at all.
    pub(super) fn append_atomic(
        &mut self,
        now_ms: i64,
        records: Vec<MetadataRecord>,
        out: &mut Batches,
    ) -> Result<(), TooLarge> {
        if records.len() > BATCH_RECORDS_MAX {
            return Err(TooLarge);
        }
        let at = self.stamp(now_ms);
        let batch = batches::data_batch_at(self.image().written_version(), at, &records);
        if batch.len() > BATCH_BYTES_MAX {
            return Err(TooLarge);
        }
        // The encoding leaves out the fields that the metadata version lacks.
        self.staged.apply_batches(&batch).expect("the controller's own records apply");
        out.push(batch);
        Ok(())
    }

    fn stamp(&self, now_ms: i64) -> BatchStamp {
        BatchStamp { base_offset: self.next_offset(), epoch: self.epoch, timestamp_ms: now_ms }
    }

    fn next_position(&self) -> MetadataPosition {
        MetadataPosition { offset: self.next_offset(), epoch: self.epoch }
    }
}
