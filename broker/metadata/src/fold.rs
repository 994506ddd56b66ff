//! Replays the metadata log into a [`MetadataImage`], batch by batch in log order
//! (`broker/KRAFT.md` B4, B5). Applying a record to the image is called folding it.
//!
//! Invariants:
//! - Offsets only grow. A record that this build does not know is an error, never skipped.
//! - Between BeginTransaction and EndTransaction, the published image does not change.
//!   AbortTransaction restores the image from before the transaction.
//! - An error leaves the fold unusable: the log and this build disagree, and the node must not go
//!   on.

use std::sync::Arc;

use ringlog_wire::batch::{Batch, BatchError};
use ringlog_wire::records::MetadataRecord;
use ringlog_wire::records::control::ControlRecord;
use ringlog_wire::{DecodeError, Uuid};

use crate::delta::{ChangedKeys, MetadataDelta};
use crate::features;
use crate::image::{MetadataImage, MetadataPosition, Voter};

/// Why the metadata log cannot be replayed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum FoldError {
    /// The bytes at this offset are not a record that this build knows.
    #[error(
        "metadata record {offset} is unknown to this version of Ringlog ({error}); a newer \
         version wrote it"
    )]
    Record {
        /// The record's offset.
        offset: i64,
        /// The decoding error.
        error: DecodeError,
    },
    /// The batch at this offset is corrupt.
    #[error("metadata batch at offset {offset}: {error}")]
    Batch {
        /// The batch's base offset, or the one expected there.
        offset: i64,
        /// What is wrong with the batch.
        error: BatchError,
    },
    /// A record's offset is not greater than the previous record's offset.
    #[error("metadata record {offset} is out of order: it follows record {applied}")]
    Order {
        /// The record's offset.
        offset: i64,
        /// The offset of the last applied record.
        applied: i64,
    },
    /// A record refers to a topic that does not exist.
    #[error("metadata record {offset}: no topic has the id {topic}")]
    NoTopic {
        /// The record's offset.
        offset: i64,
        /// The topic's id.
        topic: Uuid,
    },
    /// A ClearElr record names a topic that does not exist.
    #[error("metadata record {offset}: no topic has the name {topic}")]
    NoTopicNamed {
        /// The record's offset.
        offset: i64,
        /// The topic's name.
        topic: String,
    },
    /// A record changes a partition that does not exist.
    #[error("metadata record {offset}: topic {topic} has no partition {partition}")]
    NoPartition {
        /// The record's offset.
        offset: i64,
        /// The topic's id.
        topic: Uuid,
        /// The partition index.
        partition: i32,
    },
    /// A change to a broker that is not registered under that epoch.
    #[error("metadata record {offset}: broker {broker} is not registered with epoch {epoch}")]
    NoBroker {
        /// The record's offset.
        offset: i64,
        /// The broker's id.
        broker: i32,
        /// The broker epoch in the record.
        epoch: i64,
    },
    /// A partition has different numbers of replicas and directories.
    #[error("metadata record {offset}: {replicas} replicas but {directories} directories")]
    Directories {
        /// The record's offset.
        offset: i64,
        /// The number of replicas.
        replicas: usize,
        /// The number of directories.
        directories: usize,
    },
    /// A ProducerIds record would lower the next producer id.
    #[error("metadata record {offset}: next producer id goes back from {next} to {found}")]
    ProducerIds {
        /// The record's offset.
        offset: i64,
        /// The next producer id before this record.
        next: i64,
        /// The next producer id according to this record.
        found: i64,
    },
    /// A topic created twice under one name or id.
    #[error("metadata record {offset}: topic {topic} already exists")]
    TopicTwice {
        /// The record's offset.
        offset: i64,
        /// The topic's name.
        topic: String,
    },
    /// A record sets a `metadata.version` that this build cannot replay.
    #[error(
        "metadata record {offset}: metadata.version {level} is not known to this version of \
         Ringlog (up to {})",
        features::METADATA_VERSION_LEVEL
    )]
    MetadataVersion {
        /// The record's offset.
        offset: i64,
        /// The level.
        level: i16,
    },
    /// BeginTransaction appears inside a metadata transaction, or EndTransaction or
    /// AbortTransaction outside one.
    #[error("metadata record {offset}: unexpected begin or end of a metadata transaction")]
    Transaction {
        /// The record's offset.
        offset: i64,
    },
}

/// Replays metadata records into an image. Inside a metadata transaction it also keeps the image
/// from before the transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct ImageBuilder {
    image: MetadataImage,
    before: Option<Box<MetadataImage>>,
    /// The image at which the next delta starts; `None` if this fold makes no deltas.
    delta_base: Option<Arc<MetadataImage>>,
    /// The keys written since `delta_base`.
    changed: ChangedKeys,
}

impl ImageBuilder {
    /// Starts from an image: an empty one, or a snapshot's.
    pub fn new(image: MetadataImage) -> ImageBuilder {
        ImageBuilder { image, before: None, delta_base: None, changed: ChangedKeys::default() }
    }

    /// Starts to record changes to the published image, for [`ImageBuilder::take_delta`].
    pub fn with_deltas(mut self) -> ImageBuilder {
        self.delta_base = Some(Arc::new(self.published().clone()));
        self
    }

    /// What changed since the last delta. `None` if no record was applied since, while a metadata
    /// transaction is open, and without [`ImageBuilder::with_deltas`].
    pub fn take_delta(&mut self) -> Option<MetadataDelta> {
        let base = self.delta_base.as_mut()?;
        if self.before.is_some() || base.applied == self.image.applied {
            return None;
        }
        let new = Arc::new(self.image.clone());
        let old = std::mem::replace(base, Arc::clone(&new));
        Some(MetadataDelta { old, new, keys: std::mem::take(&mut self.changed) })
    }

    /// Continues from a later snapshot's image. Returns the delta to that image, if this fold makes
    /// deltas.
    pub fn skip_to(&mut self, snapshot: MetadataImage) -> Option<MetadataDelta> {
        let old = std::mem::replace(self, ImageBuilder::new(snapshot)).delta_base?;
        let new = self.delta_base.insert(Arc::new(self.published().clone()));
        Some(MetadataDelta::between(old, Arc::clone(new)))
    }

    /// The image that may be published: without the records of an open transaction.
    pub fn published(&self) -> &MetadataImage {
        self.before.as_deref().unwrap_or(&self.image)
    }

    /// The image with every record applied, including an open transaction's. A controller decides
    /// on this image.
    pub fn staged(&self) -> &MetadataImage {
        &self.image
    }

    /// Whether a metadata transaction is open.
    pub fn in_transaction(&self) -> bool {
        self.before.is_some()
    }

    /// Applies every batch in `bytes` that is not applied yet. `bytes` must hold whole batches in
    /// ascending order, whose CRCs the log has already checked.
    ///
    /// # Errors
    /// A batch or record is malformed, or a record cannot be applied to the image.
    pub fn apply_batches(&mut self, mut bytes: &[u8]) -> Result<(), FoldError> {
        while !bytes.is_empty() {
            let offset = self.image.applied.offset + 1;
            let parsed = Batch::parse(bytes).map_err(|error| FoldError::Batch { offset, error })?;
            if parsed.0.header().last_offset() >= offset {
                self.apply_batch(&parsed.0)?;
            }
            bytes = parsed.1;
        }
        Ok(())
    }

    /// Folds one batch.
    ///
    /// # Errors
    /// A batch or record is malformed, or a record cannot be applied to the image.
    pub fn apply_batch(&mut self, batch: &Batch<'_>) -> Result<(), FoldError> {
        let header = *batch.header();
        let corrupt = |error| FoldError::Batch { offset: header.base_offset, error };
        batch.walk().map_err(corrupt)?;
        for record in batch.records() {
            let record = record.map_err(corrupt)?;
            let offset = header.base_offset.saturating_add(record.offset_delta.into());
            let at = MetadataPosition { offset, epoch: header.partition_leader_epoch };
            let fail = |error| FoldError::Record { offset, error };
            let value = record.value.ok_or(fail(DecodeError::Null))?;
            if header.is_control() {
                let key = record.key.ok_or(fail(DecodeError::Null))?;
                self.apply_control(&ControlRecord::decode(key, value).map_err(fail)?, at)?;
            } else {
                let (record, _version) = MetadataRecord::decode_value(value).map_err(fail)?;
                self.apply(&record, at)?;
            }
        }
        Ok(())
    }

    /// Folds a control record.
    pub fn apply_control(
        &mut self,
        record: &ControlRecord,
        at: MetadataPosition,
    ) -> Result<(), FoldError> {
        self.step_to(at)?;
        // The quorum's own records are not part of a metadata transaction.
        let images = std::iter::once(&mut self.image).chain(self.before.as_deref_mut());
        for quorum in images.map(|image| &mut image.quorum) {
            match record {
                ControlRecord::LeaderChange(message) => quorum.leader = Some(message.leader_id),
                ControlRecord::KRaftVersion(message) => {
                    quorum.kraft_version = Some(message.kraft_version);
                }
                ControlRecord::KRaftVoters(message) => {
                    quorum.voters = message.voters.iter().map(Voter::from).collect();
                }
                ControlRecord::SnapshotHeader(_) | ControlRecord::SnapshotFooter(_) => {}
                // Producers' transactions never write to this log, so their markers are ignored.
                ControlRecord::Abort(_) | ControlRecord::Commit(_) => {}
            }
        }
        Ok(())
    }

    /// Folds a metadata record.
    pub fn apply(
        &mut self,
        record: &MetadataRecord,
        at: MetadataPosition,
    ) -> Result<(), FoldError> {
        let applied = self.image.applied;
        self.step_to(at)?;
        let result = match record {
            MetadataRecord::BeginTransaction(_) if self.before.is_none() => {
                self.before = Some(Box::new(MetadataImage { applied, ..self.image.clone() }));
                Ok(())
            }
            MetadataRecord::EndTransaction(_) if self.before.is_some() => {
                self.before = None;
                Ok(())
            }
            MetadataRecord::AbortTransaction(_) => match self.before.take() {
                None => Err(FoldError::Transaction { offset: at.offset }),
                Some(before) => {
                    self.image = MetadataImage { applied: at, ..*before };
                    // A delta lists no partition that only the aborted transaction created.
                    for (id, indexes) in &mut self.changed.topics {
                        indexes.retain(|index| self.image.partition(*id, *index).is_some());
                    }
                    Ok(())
                }
            },
            MetadataRecord::BeginTransaction(_) | MetadataRecord::EndTransaction(_) => {
                Err(FoldError::Transaction { offset: at.offset })
            }
            record => self.image.apply(record, at.offset, &mut self.changed),
        };
        // The keys of an open transaction are kept, because deltas may be enabled before it ends.
        if self.delta_base.is_none() && !self.in_transaction() {
            self.changed = ChangedKeys::default();
        }
        result
    }

    fn step_to(&mut self, at: MetadataPosition) -> Result<(), FoldError> {
        let applied = self.image.applied.offset;
        if at.offset <= applied {
            return Err(FoldError::Order { offset: at.offset, applied });
        }
        self.image.applied = at;
        Ok(())
    }
}
